// Tests that an erasure removes its values from the responses that other accounts' idempotency keys replay.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { erase } from '../lib/erasure.js';
import { filesWith } from '../lib/files.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const marker = randomBytes(24).toString('base64url');

async function send(client: Client, sql: string) {
  const reply = await client.post('/v1/api/sql', { sql }, { 'idempotency-key': sql });
  const { results, error } = (await reply.json()) as { results: unknown; error: unknown };
  return `${reply.status} ${JSON.stringify(error ?? results)}`;
}

async function checkResponses(nodes: Server[], ben: Client) {
  const root = nodes[0].root();
  await root.all(`CREATE USER 'ann'; CREATE USER TABLE notes (body TEXT);
    CREATE SHARED TABLE posts (author TEXT, body TEXT, likes INT) WITH (OWNER_COLUMN = 'author', ACCESS_LEVEL = 'PUBLIC');
    CREATE SHARED TABLE tags (name TEXT);
    CREATE SHARED TABLE rooms (preview TEXT, n INT) WITH (ACCESS_LEVEL = 'PUBLIC');
    CREATE FUNCTION clear() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
      AS $$ BEGIN UPDATE rooms SET preview = NULL WHERE TRUE; RETURN NULL; END $$;
    CREATE TRIGGER clear AFTER DELETE ON posts FOR EACH ROW EXECUTE FUNCTION clear();
    CREATE FUNCTION visit() RETURNS text LANGUAGE plpgsql
      AS $$ BEGIN INSERT INTO notes VALUES ('visit'); RETURN (SELECT max(body) FROM posts); END $$;
    CREATE FUNCTION quote() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN RAISE NOTICE '%', (SELECT max(body) FROM posts); RETURN NULL; END $$;
    CREATE TRIGGER quote AFTER DELETE ON tags FOR EACH STATEMENT EXECUTE FUNCTION quote();
    GRANT EXECUTE ON FUNCTION visit() TO PUBLIC;
    INSERT INTO posts VALUES ('ann', '${marker}', 0); INSERT INTO rooms VALUES ('${marker}', 0)`);
  const erased: [Client, string][] = [
    [root, 'UPDATE posts SET likes = likes + 1 WHERE TRUE RETURNING body'],
    [root, 'DELETE FROM tags WHERE TRUE'],
    [ben, 'SELECT visit()'],
    [ben, "INSERT INTO notes VALUES ('room'); SELECT preview FROM rooms"],
  ];
  if (nodes.length === 1) {
    // Sharding rejects this request.
    erased.push([
      root,
      `EXECUTE AS ALL USERS (INSERT INTO notes (_user, body) VALUES ('ann', '${marker}') RETURNING body)`,
    ]);
  }
  const kept: [Client, string][] = [
    [root, "INSERT INTO posts VALUES ('ben', NULL, 0)"],
    [root, "INSERT INTO tags VALUES ('news') RETURNING name"],
    [ben, "INSERT INTO notes VALUES ('mine') RETURNING body"],
  ];
  const sendKept = () => Promise.all(kept.map((request) => send(...request)));
  for (const request of [...erased, ...erased]) {
    assert.match(await send(...request), new RegExp(`^200 .*${marker}`));
  }
  const before = await sendKept();
  assert.deepEqual(
    before.filter((response) => !response.startsWith('200')),
    [],
  );

  await erase(root, 'ann');
  for (const request of erased) {
    assert.match(await send(...request), /^422 .*has already committed.*"committed":true/, request[1]);
  }
  assert.deepEqual(await sendKept(), before);
  assert.deepEqual(await root.rows('SELECT author, likes FROM posts'), [['ben', 0]]);
  assert.deepEqual(await ben.rows('SELECT body FROM notes ORDER BY 1'), [['mine'], ['room'], ['visit']]);
  for (const node of nodes) {
    assert.deepEqual(
      filesWith(node.dataDir, (content) => content.includes(marker.slice(4))),
      [],
    );
  }
}

test('a retry neither returns erased values nor runs again', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await checkResponses([server], await server.createUser('ben'));
});

test('an erasure removes the responses in another group', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const nodes = cluster.groups.flat();
  const root = nodes[0].root();
  const ben = await nodes[0].createUser('ben');
  await eventually(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ben')} TO GROUP 1`));
  await checkResponses(nodes, ben);
});
