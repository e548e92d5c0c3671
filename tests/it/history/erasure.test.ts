// An erasure removes the earlier versions of every row that it changes in a SHARED table, and records no history.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkData, flush } from '../lib/cold.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

test('rows that an erasure reaches through foreign keys lose their history', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  const tables = ['posts', 'files', 'pages', 'replies', 'likes'];
  await root.all(`
    CREATE TABLE posts (id INT PRIMARY KEY, author TEXT, body TEXT)
      WITH (OWNER_COLUMN = 'author', HISTORY = '1 day', SHARE_HISTORY = true);
    CREATE TABLE files (id INT PRIMARY KEY, post INT REFERENCES posts ON DELETE CASCADE, body TEXT)
      WITH (HISTORY = '1 day', SHARE_HISTORY = true);
    CREATE TABLE pages (file INT NOT NULL REFERENCES files ON DELETE CASCADE, body TEXT)
      WITH (HISTORY = '1 day', SHARE_HISTORY = true);
    CREATE TABLE replies (id INT PRIMARY KEY, post INT REFERENCES posts ON DELETE SET NULL, body TEXT)
      WITH (HISTORY = '1 day', SHARE_HISTORY = true);
    CREATE TABLE likes (id INT PRIMARY KEY, post INT REFERENCES posts ON DELETE CASCADE, body TEXT);
    ${tables.map((table) => `CREATE POLICY p ON ${table} USING (TRUE)`).join(';')}`);
  const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
  await root.all(`INSERT INTO posts VALUES (1, 'ann', 'secret'), (2, 'bob', 'open');
    INSERT INTO files VALUES (1, 1, 'secret draft'), (2, 2, 'open draft'), (3, 1, 'secret');
    DELETE FROM files WHERE id = 3; INSERT INTO files VALUES (3, 1, 'secret again');
    UPDATE files SET body = replace(body, 'draft', 'text') WHERE TRUE;
    INSERT INTO pages VALUES (1, 'secret draft'), (2, 'open draft');
    UPDATE pages SET body = replace(body, 'draft', 'text') WHERE TRUE;
    INSERT INTO replies VALUES (1, 1, 'secret quote'); UPDATE replies SET body = 'edited' WHERE TRUE`);
  // A table without HISTORY still records the changes of agents, with gaps where a user wrote directly.
  const agent = await Agent.create(bob, 'bot', "SCOPE = 'read, write:shared'");
  await agent.write("INSERT INTO likes VALUES (1, 1, 'secret')");
  await ann.ok("UPDATE likes SET body = 'secret too' WHERE id = 1");
  await flush(root, 'default.files');
  const changes = () => root.rows('SELECT change_id, changed_at::TEXT FROM system.changes ORDER BY 1');
  const before = await changes();

  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await eventually(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  assert.deepEqual(await changes(), before);
  const seen: unknown[] = [];
  for (const [id, timestamp] of before) {
    seen.push(await root.rows(`SHOW CHANGE ${id}`));
    for (const table of tables.slice(0, 4)) {
      seen.push(await bob.rows(`SELECT body FROM ${table} AS OF $1`, [timestamp]));
    }
  }
  for (const table of tables) {
    seen.push(await root.rows(`SELECT body FROM ${table} WHERE _deleted = TRUE AND _seq > ${before.at(-1)![0]}`));
  }
  assert.doesNotMatch(JSON.stringify(seen), /secret/);
  assert.deepEqual(await bob.rows('SELECT body FROM files AS OF $1', [before[1][1]]), [['open draft']]);
  assert.deepEqual(await bob.rows('SELECT post, body FROM replies'), [[null, 'edited']]);
  await server.stop();
  assert.match(checkData(server.dataDir), /: no problems found$/);
});
