// Tests that the state of each feature moves with its shard, and the statements that control moves.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { flush } from '../lib/cold.js';
import { Streams } from '../lib/durable.js';
import { filesWith, upload } from '../lib/files.js';
import { addGroup, type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { shardOf, startEightShards, verifying } from '../lib/moves.js';
import { eventually, sleep } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { fieldsOf, PASSWORD, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

describe('shard moves', { concurrency: false }, () => {
  const [firstEnv, env] = [verifying(), verifying()];
  let cluster: Sharded, first: Server, second: Server, root: Client, ann: Client, shard: number;
  const move = (group: number) => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);
  const untilState = (state: string) =>
    eventually(async () => {
      assert.equal(await root.value(`SELECT state FROM system.shards WHERE shard_id = ${shard}`), state);
    });
  const restartSecond = async (fault: string) => {
    env.KALAMDB_FAULT = `${verifying().KALAMDB_FAULT},${fault}`;
    await second.restart();
  };

  before(async () => {
    cluster = await startEightShards({ 'flush.check_interval_seconds': 1 }, firstEnv);
    [first] = cluster.groups[0];
    root = first.root();
    ann = await first.createUser('ann', 'dba');
    shard = await shardOf(root, 'ann');
    await ann.all(`CREATE NAMESPACE a; CREATE USER TABLE a.t (id SERIAL PRIMARY KEY, body TEXT);
      CREATE USER TABLE a.large (id INT PRIMARY KEY, body TEXT); CREATE INDEX ON a.t (body);
      CREATE STREAM TABLE a.typing (id INT PRIMARY KEY) WITH (TTL_SECONDS = 600); CREATE TOPIC a.alerts;
      CREATE USER TABLE a.notes (id INT PRIMARY KEY, body TEXT, v EMBEDDING(2)) WITH (USER_WRITES = '3 per day');
      CREATE INDEX ON a.notes USING text (body); CREATE INDEX ON a.notes USING HNSW (v vector_l2_ops);
      CREATE USER TABLE a.files (id INT PRIMARY KEY CHECK (id > 0), f FILE);
      INSERT INTO a.t (body) VALUES ('archived'), ('old')`);
    await flush(root, 'a.t');
    [second] = await addGroup(cluster, 1, { env });
  });
  after(() => stopGroups(cluster));

  test('rows, counters, STREAM rows and topic messages move away and back', async () => {
    await ann.ok("ALTER TOPIC a.alerts ADD SOURCE a.t ON INSERT WHERE body = 'new'");
    await ann.ok("INSERT INTO a.large SELECT i, repeat('x', 500000) FROM generate_series(1, 6) i");
    let body = 'old';
    for (const [i, group] of [1, 0, 1, 0].entries()) {
      await ann.all(`DELETE FROM a.typing WHERE TRUE; INSERT INTO a.typing VALUES (${i})`);
      await move(group);
      assert.deepEqual(await ann.rows('SELECT id FROM a.typing'), [[i]]);
      assert.equal(await ann.value("SELECT id FROM a.t WHERE body = 'archived'"), 1);
      assert.equal(await ann.value("INSERT INTO a.t (body) VALUES ('new') RETURNING id"), 3 + i);
      assert.equal((await root.rows('CONSUME FROM a.alerts FROM EARLIEST')).length, i + 1);
      assert.equal(await ann.value('SELECT body FROM a.t WHERE id = 2'), body);
      assert.equal(await ann.value('SELECT count(*) FROM a.large'), `${6 - i}`);
      body = `version ${i}`;
      await ann.all(`UPDATE a.t SET body = '${body}' WHERE id = 2; DELETE FROM a.large WHERE id = ${6 - i}`);
      for (let read = 0; read < 5; read++) {
        assert.equal(await ann.value('SELECT body FROM a.t WHERE id = 2'), body); // fills the caches
      }
    }
  });

  test('a GIN index serves searches in the new group', { list: 'test-long' }, async () => {
    await ann.all(`CREATE USER TABLE a.names (id INT PRIMARY KEY, name TEXT);
      INSERT INTO a.names SELECT i, md5(i::text) FROM generate_series(1, 500) i`);
    await ann.ok('CREATE INDEX ON a.names USING gin (name gin_trgm_ops)');
    const similar = "SELECT id FROM a.names WHERE name % md5('7')";
    for (const group of [1, 0]) {
      await move(group);
      assert.deepEqual(await ann.rows(similar), [[7]]);
      assert.match(`${await ann.rows(`EXPLAIN ANALYZE ${similar}`)}`, /GIN index.*Rows read: 1\b/s);
    }
  });

  test('searches and quotas continue in the new group', async () => {
    const bob = await first.createUser('bob');
    const insert = (id: number) => bob.ok(`INSERT INTO a.notes VALUES (${id}, 'tea', '[${id}, 0]')`);
    await insert(1);
    for (const [i, group] of [1, 0].entries()) {
      await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'bob')} TO GROUP ${group}`);
      await insert(2 + i);
      assert.equal(await bob.value("SELECT count(*) FROM a.notes WHERE body @@ 'tea'"), `${2 + i}`);
      assert.equal(await bob.value("SELECT id FROM a.notes ORDER BY v <-> '[9, 0]' LIMIT 1"), 2 + i);
    }
    await assert.rejects(insert(4), /QUOTA/);
  });

  test("the new owner deletes no file until the old one's snapshots are released", { list: 'qualify' }, async () => {
    const stored = () => filesWith(`${cluster.config['storage.local_url']}`, (bytes) => bytes.includes('unused'));
    const wire = await Wire.connect(first, { user: 'ann', password: PASSWORD });
    await wire.rows('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT count(*) FROM a.t');
    await move(1);
    await upload(ann, 'INSERT INTO a.files VALUES (0, FILE("f"))', { f: 'unused' });
    await sleep(3000); // covers several sweeps
    assert.equal(stored().length, 1);
    wire.close();
    await eventually(() => assert.deepEqual(stored(), []));
    await move(0);
  });

  test('an open transaction fails, even if its shard has returned', async () => {
    const send = async (body: object) =>
      (await (await ann.post('/v1/api/sql', body)).json()) as Reply & { transaction_id: string };
    for (const groups of [[1], [0, 1], [0]]) {
      const { transaction_id } = await send({ sql: "BEGIN; INSERT INTO a.t VALUES (99, '')", keep_transaction: true });
      for (const group of groups) {
        await move(group);
      }
      assert.equal((await send({ sql: 'COMMIT', transaction_id })).error?.sqlstate, '40001');
    }
    assert.deepEqual(await ann.rows('SELECT id FROM a.t WHERE id = 99'), []);
  });

  test('subscribers and readers of durable streams are disconnected', async () => {
    const streams = new Streams(ann, ann.token);
    await streams.create('log', 'a');
    const reader = await streams.follow('log');
    const [own, delegated] = [await Socket.open(ann), await Socket.open(root)];
    own.subscribe('s', 'SELECT id FROM a.t');
    delegated.subscribe('s', "EXECUTE AS USER 'ann' (SELECT count(*) FROM a.t)");
    await Promise.all([own.take(1, 's'), delegated.take(1, 's')]);
    const listener = await Wire.connect(first, { user: 'ann', password: PASSWORD });
    await listener.rows('LISTEN news');
    await move(1);
    assert.equal((await own.waitClosed()).code, 1001);
    assert.equal(fieldsOf((await listener.until('E')).at(-1)!).C, '57P01');
    await delegated.find((m) => m.code === 'WRONG_GROUP' && m.group !== undefined);
    await delegated.close();
    await reader.ended;
    await streams.append('log', 'b');
    assert.equal(await streams.read('log'), 'ab');
    await move(0);
  });

  test('a move to an offline group fails, and a group without the feed reports its lag', {
    list: 'qualify',
  }, async () => {
    const lag = async () =>
      (await scrape(second.url, { authorization: `Bearer ${ann.token}` })).get('cluster_feed_lag_seconds');
    await eventually(async () => assert.equal(await lag(), 0));
    await restartSecond('groups.feed:1+');
    await second.stop();
    await assert.rejects(move(1), /group 1 is offline/);
    await second.start();
    await eventually(async () => assert.ok((await lag()) > 1));
  });

  test('MOVE SHARD fails after three aborts, which leave no copy behind', { list: 'test-long' }, async () => {
    await restartSecond('move.ready:1+');
    await assert.rejects(move(1), /aborted 3 times/);
    await ann.ok('DELETE FROM a.large WHERE id = 1');
    await restartSecond('move.caught_up:2!');
    await move(1);
    assert.deepEqual(await ann.rows('SELECT id FROM a.large'), [[2]]);
    await move(0);
  });

  test('subscriptions wait while a shard is frozen, and continue after STOP REBALANCE', {
    list: 'test-long',
  }, async () => {
    firstEnv.KALAMDB_FAULT += ',move.abort:1+'; // disables the timeout
    await first.restart();
    const socket = await Socket.open(ann);
    const stopped = assert.rejects(move(1), /aborted by CLUSTER STOP REBALANCE/);
    await second.wait();
    socket.subscribe('rows', 'SELECT id FROM a.t');
    socket.subscribe('result', 'SELECT count(*) FROM a.t');
    socket.send({ type: 'sync', id: 1 });
    await untilState('frozen');
    assert.deepEqual(
      socket.messages.filter((m) => m.type !== 'auth_success'),
      [],
    );
    await root.ok('CLUSTER STOP REBALANCE');
    await stopped;
    await socket.find((m) => m.type === 'synced');
    await ann.ok("INSERT INTO a.t (body) VALUES ('')");
    for (const id of ['rows', 'result']) {
      await socket.find((m) => m.type === 'change' && m.subscription_id === id);
    }
    await socket.close();
    Object.assign(env, verifying());
    await second.start();
  });

  test('a draining group accepts no shards', async () => {
    const untilShards = (n: number) =>
      eventually(async () => {
        assert.equal(await root.value('SELECT shards FROM system.raft_groups WHERE group_id = 1'), n);
      });
    await root.ok('CLUSTER DRAIN GROUP 0');
    await untilShards(8);
    await assert.rejects(move(0), /group 0 is draining/);
    await root.fail('CLUSTER DRAIN GROUP 1', undefined, /only active group/);
    await through(second, ann).all('CLUSTER RESUME GROUP 0; CLUSTER REBALANCE SHARDS');
    await untilShards(4);
    await root.ok('CLUSTER DRAIN GROUP 1');
    await untilShards(0);
  });

  test('a group that was removed while it was offline exits', { list: 'qualify' }, async () => {
    await eventually(() => second.root().ok('CREATE NAMESPACE IF NOT EXISTS b')); // waits for the feed
    await second.stop();
    await root.fail('CLUSTER REMOVE GROUP 1', undefined, /cannot copy the audit log of group 1/);
    await root.ok('CLUSTER REMOVE GROUP 1 FORCE');
    await second.start();
    assert.equal((await second.wait()).code, 0);
    assert.equal(await ann.value('SELECT count(*) FROM a.t'), '7');
  });
});

test('cursors from an owner whose clock is ahead stay valid, unless it has purged a deletion', {
  list: 'qualify',
}, async (t) => {
  const [clock, reference] = [adjustableClock(), adjustableClock()];
  const cluster = await startGroups([1], {}, { env: reference.env });
  t.after(() => stopGroups(cluster));
  let owner = (await addGroup(cluster, 1, { env: clock.env }))[0].root();
  const root = cluster.groups[0][0].root();
  const move = `CLUSTER MOVE SHARD ${await shardOf(root, 'root')} TO GROUP`;
  const resyncs = async (from: string) => {
    const socket = await Socket.open(owner);
    socket.subscribe('s', 'SELECT id FROM t', { from });
    const [ack] = await socket.take(1, 's');
    await socket.close();
    return ack.resync === true;
  };
  const insert = async (id: number) => {
    await owner.ok(`INSERT INTO t VALUES (${id})`);
    return String(await owner.value(`SELECT _seq FROM t WHERE id = ${id}`));
  };
  await root.all(`CREATE USER TABLE t (id INT PRIMARY KEY) WITH (DELETED_RETENTION_HOURS = 1); ${move} 1`);
  const old = await insert(1);
  await root.ok('DELETE FROM t WHERE id = 1');
  reference.set(2);
  clock.set(2 + 4 / 3600); // a group corrects a difference of 5 seconds or more
  await eventually(async () => assert.ok(await resyncs(old)));
  const recent = await insert(2);
  await root.ok(`${move} 0`);
  owner = root;
  assert.deepEqual([await resyncs(old), await resyncs(recent)], [true, false]);
  assert.ok(BigInt(await insert(3)) > BigInt(recent));
});

test('history expires in a group other than 0', { list: 'qualify' }, async (t) => {
  const clock = adjustableClock();
  const cluster = await startGroups([1], {}, { env: clock.env });
  t.after(() => stopGroups(cluster));
  await addGroup(cluster, 1, { env: clock.env });
  const root = cluster.groups[0][0].root();
  await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'root')} TO GROUP 1`);
  await root.all("CREATE USER TABLE t (id INT PRIMARY KEY) WITH (HISTORY = '1 hour'); INSERT INTO t VALUES (1)");
  const changes = async () => Number(await root.value('SELECT count(*) FROM system.changes'));
  assert.equal(await changes(), 1);
  let hours = 2;
  await eventually(async () => {
    clock.set((hours += 0.02));
    assert.equal(await changes(), 0);
  });
});
