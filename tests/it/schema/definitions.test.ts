// Compares changes of keys, names and triggers, and the clauses that have no effect, with PostgreSQL.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { checkData, flushAll } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import { Postgres } from '../lib/pg.js';
import { ServerPair } from '../lib/pgpair.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

test('schema changes have the same results as in PostgreSQL', { skip: Postgres.missing() }, async (t) => {
  const servers = await ServerPair.start();
  t.after(() => servers.stop());
  const [pair, root] = [await servers.connect('defs'), servers.server.root()];
  const differences = [];
  for (const sql of readFileSync(new URL('definitions.sql', import.meta.url), 'utf8')
    .trim()
    .split('\n')) {
    if (sql === '-- archive') {
      await flushAll(root, ['defs.p', 'defs.c']);
    }
    const results = await pair.runQuery({ sql, simple: true });
    const [here, there] = results.map((a) => JSON.stringify([a.rows.map(String), a.tags, a.error?.C]));
    if (here !== there) {
      differences.push(`${sql}\n  ${here} (${results[0].error?.M})\n  expected ${there}`);
    }
  }
  assert.ok(differences.length === 0, differences.join('\n'));

  await root.fail('ALTER TABLE defs.q ADD COLUMN u INT UNIQUE DEFERRABLE', undefined, /a deferred constraint/);
  await root.fail('ALTER TABLE defs.p ALTER id TYPE REAL', undefined, /foreign key "c_p_fkey"/);
  await root.fail('ALTER TABLE defs.ph ALTER b TYPE INT USING d, ALTER d TYPE INT USING b', undefined, /each other/);
  await servers.server.restart();
  assert.match(String(await root.rows('SHOW CREATE TABLE defs.c')), /ALTER TABLE defs.p DISABLE TRIGGER ALL/);
  assert.deepEqual(await root.rows('INSERT INTO defs.c (p, v) VALUES (1, 11) RETURNING v'), [[11]]);
  await servers.server.stop();
  assert.match(checkData(servers.server.dataDir), /no problems found$/);
});

test("a type change and REINDEX rebuild the keys in every user's partition", {
  singleGroup: 'rejected statement',
}, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  const users = [await server.createUser('ann'), await server.createUser('bob')];
  await root.all(`CREATE NAMESPACE u; CREATE USER TABLE u.t (id TEXT PRIMARY KEY, n INT) WITH (HISTORY = '1 day');
    CREATE INDEX ON u.t (n, id)`);
  for (const [n, user] of users.entries()) {
    await user.all(`INSERT INTO u.t VALUES ('a', 9), ('bb', ${n}), ('c', 9); DELETE FROM u.t WHERE id = 'c'`);
  }
  for (const type of ['INT USING length(id)', 'SMALLINT']) {
    await new Copy(users[0], 'watcher', 'SELECT * FROM u.t').connect(); // receives the changes of the rewrite
    await root.ok(`ALTER TABLE u.t ALTER id TYPE ${type} DISCARD HISTORY`);
    for (const [n, user] of users.entries()) {
      assert.deepEqual(await user.rows('SELECT n FROM u.t WHERE id = 2'), [[n]]);
      assert.deepEqual(await user.rows('SELECT id FROM u.t WHERE n = 9'), [[1]]);
      await user.fail('INSERT INTO u.t VALUES (1, 1)', undefined, /Primary key violation/);
    }
    await flushAll(root, ['u.t']);
  }

  await root.all('ALTER TABLE u.t ADD v EMBEDDING(2); CREATE INDEX near ON u.t USING hnsw (v vector_l2_ops)');
  for (const target of ['INDEX u.near', 'INDEX u.t_pkey', 'TABLE u.t']) {
    assert.match(await root.message(`REINDEX ${target}`), /^Reindexed/);
    assert.deepEqual(await root.rows("SELECT index_name FROM system.indexes WHERE state <> 'ready'"), []);
    assert.deepEqual(await users[1].rows('SELECT id FROM u.t WHERE n = 9'), [[1]]);
    await users[1].fail('INSERT INTO u.t VALUES (1, 1)', undefined, /Primary key violation/);
  }
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found$/);
});
