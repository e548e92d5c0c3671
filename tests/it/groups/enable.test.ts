// Tests CLUSTER ENABLE SHARDING and the shard map on a single server.
import assert from 'node:assert/strict';
import { existsSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import { startGroups, untilActive } from '../lib/groups.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, releaseBinary, Server } from '../lib/server.js';

const enable = async (server: Server) => JSON.stringify(await server.root().ok('CLUSTER ENABLE SHARDING'));

test('sharding stays enabled, and group 0 owns all shards', async () => {
  const server = await Server.start();
  await server.root().all('CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY); INSERT INTO a.t VALUES (1)');
  assert.match(await enable(server), /Sharding is enabled/);
  assert.match(await enable(server), /already enabled/);
  await server.restart();
  assert.match(await enable(server), /already enabled/);

  const root = server.root();
  await root.ok('INSERT INTO a.t VALUES (2)');
  assert.deepEqual(await root.rows('SELECT id FROM a.t ORDER BY id'), [[1], [2]]);
  assert.deepEqual(await root.rows('SELECT group_id, status, nodes, shards FROM system.raft_groups'), [
    [0, 'active', 1, 256],
  ]);
  assert.deepEqual(
    await root.rows(
      "SELECT group_id, state FROM system.shards JOIN system.users USING (shard_id) WHERE user_id = 'root'",
    ),
    [[0, 'active']],
  );
  await root.all('CLUSTER REBALANCE SHARDS; CLUSTER STOP REBALANCE; CLUSTER MOVE SHARD 1 TO GROUP 0');
  for (const [action, message] of [
    ['MOVE SHARD 1 TO GROUP 2', /group 2 does not exist/],
    ['DRAIN GROUP 0', /only active group/],
    ['RESUME GROUP 1', /group 1 does not exist/],
    ['REMOVE GROUP 0', /cannot be removed/],
    ['REMOVE GROUP 1 FORCE', /group 1 does not exist/],
  ] as const) {
    await assert.rejects(root.ok(`CLUSTER ${action}`), message);
  }
  await assert.rejects(root.ok('CLUSTER DRAIN GROUP 256'), /the group ID/);
  await server.stop();
});

test('routines that sharding would break prevent it, and one server rejects what several groups reject', async () => {
  const server = await Server.start({ config: { 'storage.user_shards': 8 } });
  const root = server.root();
  const mixing = (name: string) => `CREATE FUNCTION ${name}() RETURNS void SECURITY DEFINER LANGUAGE sql
    AS $$ UPDATE totals SET n = (SELECT count(*) FROM messages) WHERE id = 1 $$`;
  const trigger = (name: string) =>
    `CREATE TRIGGER ${name} AFTER DELETE ON messages FOR EACH ROW EXECUTE FUNCTION tally()`;
  await root.all(`CREATE USER TABLE messages (id INT PRIMARY KEY, n INT);
    CREATE SHARED TABLE totals (id INT PRIMARY KEY, n INT);
    CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN UPDATE totals SET n = n - OLD.n WHERE id = 1; RETURN NULL; END $$;
    CREATE FUNCTION harmless() RETURNS void LANGUAGE sql AS $$ INSERT INTO messages SELECT * FROM totals $$;
    ${trigger('tally')}; ${mixing('recount')};
    ALTER TABLE messages ALTER n TYPE INT USING n + 1`);
  const { message } = await root.fail('CLUSTER ENABLE SHARDING', 'CROSS_SHARD');
  assert.match(
    message,
    /trigger tally on default.messages writes SHARED table default.totals.*function default.recount/,
  );
  assert.doesNotMatch(message, /harmless/);
  await root.ok('SELECT recount()');

  assert.match(await root.message('CLUSTER ENABLE SHARDING FORCE'), /Warning: 1 transaction.*trigger tally/);
  assert.match(await root.message(trigger('again')), /Warning: trigger again .* fails with CROSS_SHARD/);
  assert.match(await root.message(mixing('second')), /Warning: function default.second .* fails with CROSS_SHARD/);
  await root.fail('ALTER TABLE messages ALTER n TYPE INT USING n + 1', undefined, /sharded database does not support/);
  await root.fail('CLUSTER MOVE SHARD 8 TO GROUP 0', undefined, /shard 8 does not exist/);
  await server.stop();
});

test('cluster.sharding enables sharding at startup', async () => {
  const server = await Server.start({ binary: releaseBinary, config: { 'cluster.sharding': true } });
  assert.match(await enable(server), /already enabled/);
  await server.stop();
});

test('storage.local_url takes over the files of the data directory', async () => {
  const server = await Server.start();
  const root = server.root();
  await root.all('CREATE NAMESPACE a; CREATE SHARED TABLE a.t (id INT PRIMARY KEY); INSERT INTO a.t VALUES (1)');
  await awaitJob(root, jobOf(await root.message('STORAGE FLUSH TABLE a.t'))!);
  server.configure({ 'storage.local_url': `${server.dataDir}/tmp` });
  await assert.rejects(server.restart(), /must be separate from the data directory/);
  server.configure({ 'storage.local_url': makeStorageDir() });
  symlinkSync(makeStorageDir(), `${server.dataDir}/storage/link`);
  await assert.rejects(server.start(), /has a symbolic link/);
  rmSync(`${server.dataDir}/storage/link`);
  await server.start();
  await root.ok('INSERT INTO a.t VALUES (2)');
  await awaitJob(root, jobOf(await root.message('STORAGE FLUSH TABLE a.t'))!);
  assert.deepEqual(await root.rows('SELECT id FROM a.t ORDER BY id'), [[1], [2]]);
  assert.equal(existsSync(`${server.dataDir}/storage`), false);
  await server.stop();
});

test("a cluster does not delete another database's files in storage.local_url", async () => {
  const {
    groups: [[node]],
    config,
  } = await startGroups([1]);
  const foreign = `${config['storage.local_url']}/batch-7.parquet`;
  writeFileSync(foreign, 'x');
  await node.restart();
  // The count is NULL until the scan that deletes unreferenced files has ended.
  await eventually(async () => assert.equal(await node.root().value('SELECT files_missing FROM system.cluster'), '0'));
  assert.ok(existsSync(foreign));
  await node.stop();
});

test('a rejected first start does not tie the data directory to its group', async () => {
  const {
    groups: [[node]],
    config,
  } = await startGroups([1]);
  await node.stop();
  rmSync(node.dataDir, { recursive: true });
  for (const url of ['relative', `${makeStorageDir()}/missing`]) {
    node.configure({ 'cluster.group_id': 1, 'storage.local_url': url });
    await assert.rejects(node.start(), /storage.local_url/);
  }
  node.configure({ ...config, 'cluster.group_id': 0 });
  await node.start();
  await untilActive([node], 0);
  await node.stop();
});

test("a key that a failed write to SHARED tables has reserved cannot write the user's tables", async () => {
  const server = await Server.start({
    config: { 'cluster.sharding': true },
    env: { KALAMDB_FAULT: 'idempotency.reserved:1' },
  });
  const root = server.root();
  await root.all(`CREATE SHARED TABLE s (id INT PRIMARY KEY); CREATE USER TABLE u (id INT PRIMARY KEY);
    CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
      IF EXISTS (SELECT 1 FROM s) THEN INSERT INTO u VALUES (1); ELSE INSERT INTO s VALUES (1); END IF; END $$`);
  const call = async () => (await root.post('/v1/api/sql', { sql: 'SELECT f()' }, { 'idempotency-key': 'k' })).status;
  assert.equal(await call(), 500);
  await root.ok('INSERT INTO s VALUES (1)');
  assert.equal(await call(), 422);
  await root.ok('DELETE FROM s WHERE TRUE');
  assert.deepEqual([await call(), await call(), await root.rows('SELECT id FROM u')], [200, 200, []]);
  await server.stop();
});

test('a late attempt of a call cannot commit after its key was rejected', async (t) => {
  const server = await Server.start({ config: { 'cluster.sharding': true } });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE SHARED TABLE s (id INT); CREATE USER TABLE u (id INT);
    CREATE SHARED TABLE mode (own BOOLEAN, n INT); INSERT INTO mode VALUES (true, 0);
    CREATE FUNCTION f() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
      IF (SELECT own FROM mode) THEN INSERT INTO u VALUES (1); ELSE INSERT INTO s VALUES (1); END IF;
      IF (SELECT n FROM mode) > 1 THEN CREATE TABLE rejected (id INT); END IF; RETURN 'x'; END $$`);
  for (const first of [true, false]) {
    for (const mode of [
      [first, 2],
      [true, 1],
      [false, 1],
    ]) {
      await root.ok('UPDATE mode SET own = $1, n = $2 WHERE true', mode);
      const response = await root.post('/v1/api/sql', { sql: 'SELECT f()' }, { 'idempotency-key': `k-${first}` });
      assert.match(await response.text(), /"key_rejected":true/);
    }
  }
  assert.deepEqual(await root.rows('SELECT id FROM s UNION ALL SELECT id FROM u'), []);
});

test('an account at its limit of stored responses cannot close further keys', async (t) => {
  const server = await Server.start({ config: { 'cluster.sharding': true, 'limits.user_idempotency_bytes': 1000 } });
  t.after(() => server.stop());
  await server.root().all(`CREATE USER TABLE u (id INT);
    CREATE FUNCTION f() RETURNS INT LANGUAGE sql AS $$ INSERT INTO u VALUES (1) RETURNING id $$`);
  const eve = await server.createUser('eve');
  const statuses: number[] = [];
  for (let i = 0; i < 7; i++) {
    const response = await eve.post('/v1/api/sql', { sql: 'SELECT f(); BEGIN' }, { 'idempotency-key': `k${i}` });
    statuses.push(response.status);
  }
  assert.deepEqual(statuses, [400, 400, 400, 400, 400, 429, 429]); // each key has two reservations of 100 bytes
});
