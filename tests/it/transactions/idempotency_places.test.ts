// Tests that a request with an Idempotency-Key runs only once, although its record may be in the user's shard or in the
// shared shard, and the two may belong to different writer threads.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before } from 'node:test';
import { SECRET } from '../lib/cluster.js';
import { masterKey } from '../lib/encryption.js';
import { erase } from '../lib/erasure.js';
import { filesWith } from '../lib/files.js';
import { addGroup, type Sharded, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { eventually, scaled } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const config = { 'execution.writers': 4 };
const SCHEMA = `CREATE SHARED TABLE posts (body TEXT); CREATE POLICY everyone ON posts USING (TRUE);
  CREATE USER TABLE notes (body TEXT)`;
const SWAP = `BEGIN; ALTER TABLE posts RENAME TO old; ALTER TABLE notes RENAME TO posts;
  ALTER TABLE old RENAME TO notes; COMMIT`;
const POST = 'INSERT INTO posts VALUES ($1) RETURNING *';

let server: Server;
let root: Client;
const users: Client[] = []; // one for each writer thread
before(async () => {
  server = await Server.start({ config });
  root = server.root();
  for (let i = 0; users.filter(Boolean).length < 4; i++) {
    const user = await server.createUser(`u${i}`, 'service');
    users[(await shardOf(root, `u${i}`)) % 4] = user;
  }
  await root.all(SCHEMA);
});
after(() => server.stop());

async function send(client: Client, key: string, sql = POST, params: unknown[] = [key]) {
  const reply = await client.post('/v1/api/sql', { sql, params }, { 'idempotency-key': key });
  const { results, error } = (await reply.json()) as { results: unknown; error?: { code: string } };
  return { replayed: reply.headers.get('idempotent-replayed') === 'true', results, error: error?.code };
}
const count = async (client: Client, body: string) =>
  Number(await client.value('SELECT count(*) FROM (TABLE posts UNION ALL TABLE notes) t WHERE body = $1', [body]));

test('a retry gets the original response after a migration has changed the place of the record', async () => {
  for (const [i, user] of [...users, ...users.toReversed()].entries()) {
    const key = `moved ${i}`;
    const first = await send(user, key);
    assert.deepEqual([first.error, first.replayed], [undefined, false]);
    await root.all(`${SWAP}; ALTER TABLE notes ADD COLUMN extra INT; ALTER TABLE notes DROP COLUMN extra`);
    assert.deepEqual(await send(user, key), { ...first, replayed: true });
    assert.equal((await send(user, key, POST, ['other'])).error, 'IDEMPOTENCY_KEY_REUSED');
    assert.equal(await count(user, key), 1);
  }
});

test('a key that has written a SHARED table is rejected for another user', async () => {
  const as = (user: string) => `EXECUTE AS USER '${user}' (INSERT INTO posts VALUES ($1))`;
  assert.equal((await send(root, 'as', as('u0'))).error, undefined);
  assert.equal((await send(root, 'as', as('u0'))).replayed, true);
  for (const sql of [as('u1'), as('u1').replace('posts', 'notes'), POST, POST.replace('posts', 'notes')]) {
    assert.equal((await send(root, 'as', sql)).error, 'IDEMPOTENCY_KEY_REUSED', sql);
  }
});

test('an attempt that has waited finds the record that a later one has stored in the other place', async () => {
  await root.all(`CREATE SHARED TABLE mode (copies BOOLEAN, waits BOOLEAN); INSERT INTO mode VALUES (false, false);
    CREATE SHARED TABLE gate (id INT PRIMARY KEY); INSERT INTO gate VALUES (1);
    CREATE SHARED TABLE events (body TEXT);
    CREATE FUNCTION copy() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
      IF (SELECT waits FROM mode) THEN PERFORM 1 FROM gate FOR UPDATE; END IF;
      IF (SELECT copies FROM mode) THEN INSERT INTO notes VALUES (NEW.body); END IF;
      RETURN NEW; END $$;
    CREATE TRIGGER copy BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION copy()`);
  const setMode = (...mode: boolean[]) => root.ok('UPDATE mode SET copies = $1, waits = $2 WHERE TRUE', mode);
  const run = async (body: object) =>
    (await root.post('/v1/api/sql', body)).json() as Promise<{ transaction_id: string }>;
  const sql = 'INSERT INTO events VALUES ($1)';
  for (const user of users) {
    for (const copies of [false, true]) {
      const key = `waited ${users.indexOf(user)} ${copies}`;
      await setMode(copies, true);
      const { transaction_id } = await run({ sql: 'BEGIN; SELECT 1 FROM gate FOR UPDATE', keep_transaction: true });
      const waiting = send(user, key, sql);
      await eventually(async () => assert.equal(await root.value('SELECT count(*) FROM system.lock_waits'), '1'));
      await setMode(!copies, false);
      const later = await send(user, key, sql);
      await setMode(copies, false);
      await run({ sql: 'ROLLBACK', transaction_id });
      assert.deepEqual([later.error, later.replayed], [undefined, false]);
      assert.deepEqual(await waiting, { ...later, replayed: true });
      assert.equal((await root.rows('SELECT 1 FROM events WHERE body = $1', [key])).length, 1);
    }
  }
});

test('concurrent attempts run once during migrations, and after kill -9', async () => {
  const responses = new Map<string, [Client, unknown]>();
  for (let round = 0; round < scaled(20); round++) {
    const attempts = users.map(async (user, i) => {
      const key = `racing ${round} ${i}`;
      const replies = await Promise.all(Array.from({ length: 6 }, () => send(user, key)));
      assert.equal(replies.filter(({ replayed }) => !replayed).length, 1, JSON.stringify(replies));
      responses.set(key, [user, replies[0].results]);
    });
    await Promise.all([...attempts, root.all(round % 2 ? SWAP : `CREATE SHARED TABLE unrelated${round} (id INT)`)]);
  }
  await server.kill();
  await server.start();
  for (const [key, [user, results]] of responses) {
    assert.deepEqual(await send(user, key), { replayed: true, results, error: undefined });
    assert.equal(await count(user, key), 1);
  }
});

/** Stores a response with a text that no row has, and returns a function that erases its user and checks the nodes. */
async function prepareErasure(first: Server) {
  const marker = randomBytes(24).toString('base64url');
  const request = ['erased', 'INSERT INTO posts VALUES (NULL) RETURNING $1::text', [marker]] as [
    string,
    string,
    string[],
  ];
  const holders = (node: Server) => filesWith(node.dataDir, (content) => content.includes(marker.slice(4)));
  const eve = await first.createUser('eve');
  assert.equal((await send(eve, ...request)).error, undefined);
  const isStored = holders(first).length > 0;
  return async (nodes: Server[], isEncrypted = false) => {
    assert.equal(isStored, !isEncrypted);
    assert.equal((await send(eve, ...request)).replayed, true);
    await erase(first.root(), 'eve');
    assert.deepEqual(nodes.flatMap(holders), []);
    const again = await send(await first.recreateUser('eve'), ...request);
    assert.deepEqual([again.error, again.replayed], [undefined, false]);
  };
}

for (const isEncrypted of [false, true]) {
  test(`an erasure removes the records in the shared shard${isEncrypted ? ', with encryption' : ''}`, async (t) => {
    const node = await Server.start({
      config: { ...config, ...(isEncrypted && { 'encryption.master_key': masterKey('a') }) },
    });
    t.after(() => node.stop());
    await node.root().all(SCHEMA);
    await (await prepareErasure(node))([node], isEncrypted);
  });
}

test('a record from before sharding survives a move of its user, and is erased', { list: 'test-long' }, async (t) => {
  const cluster: Sharded = { groups: [], config: { 'auth.jwt_secret': SECRET, 'storage.local_url': makeStorageDir() } };
  t.after(() => stopGroups(cluster));
  const [first] = await addGroup(cluster);
  await eventually(() => first.root().all(SCHEMA));
  const check = await prepareErasure(first);
  await first.root().ok('CLUSTER ENABLE SHARDING');
  await addGroup(cluster);
  const shard = await shardOf(first.root(), 'eve');
  await eventually(() => first.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`));
  await check(cluster.groups.flat());
});
