// Tests PostgreSQL clients in a cluster. Every node accepts connections and keeps them open across leader changes.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, makeLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { assertSeries, readIds, resultFiles } from '../lib/large_results.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { assertUnreadCount, unreadSchema } from '../lib/unread_count.js';
import {
  ENDLESS,
  Wire,
  bind,
  brief,
  copyData,
  copyDone,
  describe,
  execute,
  int32,
  parse,
  run,
  sync,
} from '../lib/wire.js';

const insert = (id: number) => `INSERT INTO t VALUES (${id}, 0)`;
const ids = async (wire: Wire) => (await wire.rows('SELECT id FROM t ORDER BY id')).flat().join();

let nodes: Server[], leader: Server, followers: Server[];
const connect = (to: Server) => Wire.connect(to, { user: 'admin' });
async function findRoles(): Promise<void> {
  leader = await findLeader(nodes);
  followers = nodes.filter((n) => n !== leader && n.alive());
}

before(async () => {
  nodes = await startCluster();
  await untilHealthy(nodes);
  await findRoles();
  await leader.createUser('admin', 'dba');
  await leader.createUser('alice');
});
after(() => Promise.all(nodes.map((n) => n.stop())));

test('a cluster has no test databases', { list: 'test-long' }, async () => {
  const wire = await connect(leader);
  await assert.rejects(wire.rows('CREATE DATABASE test_x'), /0A000.*cluster/);
  await assert.rejects(wire.rows('DROP DATABASE IF EXISTS test_x'), /0A000.*cluster/);
  wire.close();
});

test('a forwarded result can exceed the size of a message between nodes', { list: 'test-long' }, async () => {
  const wire = await connect(followers[0]);
  await wire.rows('BEGIN ISOLATION LEVEL REPEATABLE READ'); // such a transaction runs on the leader
  const { ids, bytes } = await readIds(wire, "SELECT i, repeat('x', 10000) FROM generate_series(1, 7000) g(i)");
  assertSeries(ids, 7000);
  assert.ok(bytes > 64 << 20);
  assert.equal(await leader.root().value('SELECT count(*)::int FROM system.transactions'), 1);
  await wire.rows('COMMIT');
  await eventually(async () => assert.deepEqual(nodes.flatMap(resultFiles), []));
  wire.close();
});

test('forwarded statements and COPY use the time zone of the session', async () => {
  const wire = await connect(followers[0]);
  await wire.rows("SET TIME ZONE 'Asia/Tokyo'; CREATE TABLE times (at TIMESTAMPTZ PRIMARY KEY)");
  assert.equal(await wire.value("INSERT INTO times VALUES ('2024-01-01') RETURNING at"), '2024-01-01 00:00:00+09');
  await wire.exec('COPY times FROM STDIN', copyData('2024-01-02\n'), copyDone);
  assert.deepEqual(await wire.rows('RESET timezone; SELECT at FROM times ORDER BY at'), [
    ['2023-12-31 15:00:00+00'],
    ['2024-01-01 15:00:00+00'],
  ]);
  wire.close();
});

test('a follower relays records', async () => {
  const wire = await connect(followers[0]);
  await wire.rows('CREATE TABLE pairs (a INT PRIMARY KEY, b CHAR(2))');
  assert.deepEqual(await wire.rows("INSERT INTO pairs VALUES (1, 'x') RETURNING (a, b), ARRAY[ROW(a)]"), [
    ['(1,"x ")', '{(1)}'],
  ]);
  wire.close();
});

test('a follower forwards writes and write transactions, and serves reads locally', async () => {
  const [wire, other] = await Promise.all(followers.map(connect));
  await wire.rows('BEGIN; CREATE TABLE t (id INT PRIMARY KEY, n INT)');
  assert.deepEqual(
    await wire.exec(
      parse('INSERT INTO t VALUES ($1, $2) RETURNING id, n'),
      describe('S'),
      bind([int32(1), '0'], '', '', [1, 0]),
      execute(),
      sync,
    ),
    ['1', 't 23,23', 'T id:23,n:23', '2', 'D x00000001,0', 'C INSERT 0 1', 'Z T'],
  );
  assert.deepEqual(await wire.exec(`SAVEPOINT s; ${insert(1)}`), ['C SAVEPOINT', 'E 23505', 'Z E']);
  await wire.rows("ROLLBACK TO s; SET app.a = 'here'");
  await wire.rows("SELECT set_config('app.b', current_setting('app.a') || ' and there', false); COMMIT");
  assert.equal(await wire.value('SHOW app.b'), 'here and there');
  assert.deepEqual((await wire.exec(run(insert(2)), run(insert(1)), sync)).slice(-2), ['E 23505', 'Z I']);
  await wire.rows(insert(3));
  const forwarded = async () => (await scrape(followers[1].url)).get('cluster_forwarded_total{result="answered"}');
  const before = await forwarded();
  await other.rows('BEGIN');
  assert.equal(await ids(other), '1,3');
  await other.rows('COMMIT');
  assert.equal(await forwarded(), before);
  assert.equal(await other.value('SET ROLE alice; SELECT current_user'), 'alice');
});

test('a forwarded statement has the privileges that SET ROLE or kalam.as_user chooses', async () => {
  const wire = await connect(followers[0]);
  await wire.rows('CREATE USER TABLE credits (n INT); REVOKE INSERT ON credits FROM authenticated');
  await wire.rows('SET ROLE alice');
  await assert.rejects(wire.rows('INSERT INTO credits VALUES (1)'), /42501 .*INSERT privilege/);
  await wire.rows("SET kalam.as_user = 'alice'; INSERT INTO credits VALUES (1)");
  await wire.rows('RESET kalam.as_user; SET kalam.create_users = on');
  await assert.rejects(wire.rows('INSERT INTO credits VALUES (1)'), /42501 .*has not chosen a user/);
});

test('a follower forwards DO, and functions and triggers are replicated', async () => {
  const [wire, other] = await Promise.all(followers.map(connect));
  await wire.rows(`DO $$ BEGIN CREATE TABLE doubled (n INT);
    CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n * 2';
    CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n = twice(NEW.n); RETURN NEW; END';
    CREATE TRIGGER f BEFORE INSERT ON doubled FOR EACH ROW EXECUTE FUNCTION f(); END $$`);
  await other.rows('INSERT INTO doubled VALUES (1)');
  assert.equal(await other.value('SELECT twice(n) FROM doubled'), '4');
  assert.equal(await other.value('SELECT count(*) FROM system.routines'), '3');
  assert.deepEqual(await other.exec("DO $$ BEGIN RAISE 'x'; END $$"), ['E P0001', 'Z I']);
  await wire.rows("CREATE FUNCTION put(INT) RETURNS INT LANGUAGE sql AS 'INSERT INTO doubled VALUES ($1) RETURNING n'");
  assert.equal(await other.value('SELECT put(2)'), '4');
  assert.equal(await followers[0].root().value('SELECT * FROM put(3)'), 6);
  await other.rows('BEGIN; SELECT put(4); ROLLBACK');
  assert.equal(await other.value('SELECT sum(n) FROM doubled'), '12');
});

test('an AFTER trigger fires once per write, also after a leader change', async () => {
  await leader.root().all(unreadSchema);
  const reader = await followers[0].createUser('reader');
  await assertUnreadCount(reader, 1);
  await makeLeader(followers[1]);
  await findRoles();
  await assertUnreadCount(reader, 2);
});

test('on a follower, now() is the same before and after the transaction moves to the leader', async () => {
  const wire = await connect(followers[0]);
  await wire.rows('BEGIN');
  const started = await wire.value('SELECT now()');
  await wire.rows('CREATE TABLE started (at TIMESTAMPTZ DEFAULT now())');
  assert.equal(await wire.value('INSERT INTO started VALUES (DEFAULT) RETURNING at'), started);
  await wire.rows('ROLLBACK');
});

test('a connection to a follower keeps lastval() and its temporary tables until it closes', async () => {
  const [stays, leaves] = await Promise.all(followers.map(connect));
  const createTemp = 'CREATE TEMPORARY TABLE own (id SERIAL PRIMARY KEY, v INT); INSERT INTO own (v) VALUES (7), (8)';
  await Promise.all([stays.rows(createTemp), leaves.rows(createTemp)]);
  leaves.close();
  const drops = "SELECT 1 FROM system.jobs WHERE parameters LIKE '%pg_temp%' OR message LIKE '%pg_temp%'";
  await eventually(async () => assert.equal((await leader.root().rows(drops)).length, 1));
  assert.deepEqual(await stays.rows('SELECT v FROM own ORDER BY id; SELECT lastval()'), [['7'], ['8'], ['2']]);
});

test('transactions on all nodes that update the same row are serialized', async () => {
  const clients = await Promise.all(Array.from({ length: 12 }, (_, i) => connect(nodes[i % 3])));
  await Promise.all(
    clients.map(async (wire) => {
      for (const sql of Array(3).fill(['BEGIN', 'UPDATE t SET n = n + 1 WHERE id = 1', 'COMMIT']).flat()) {
        await wire.rows(sql);
      }
    }),
  );
  assert.equal(await clients[0].value('SELECT n FROM t WHERE id = 1'), '36');
});

test('a cancel request sent to a third node cancels a statement that runs on the leader', async () => {
  const wire = await connect(followers[0]);
  await wire.rows(`BEGIN; ${insert(4)}`);
  const response = wire.exec(ENDLESS);
  const running = async () => (await leader.root().rows("SELECT 1 FROM system.queries WHERE user_id = 'admin'")).length;
  await eventually(async () => assert.equal(await running(), 1));
  await wire.cancel(followers[1]);
  assert.deepEqual(await response, ['E 57014', 'Z E']);
  wire.close();
  await eventually(async () => assert.deepEqual(await leader.root().rows('SELECT 1 FROM system.transactions'), []));
});

test('COPY, cursors and LISTEN work on a follower', async () => {
  await findRoles();
  const [wire, other] = await Promise.all(followers.map(connect));
  await wire.rows('CREATE TABLE copied (id INT PRIMARY KEY); CREATE TOPIC default.news');
  await other.rows('LISTEN "default.news"; LISTEN "copied WHERE id = 4999"');
  const lines = copyData(Array.from({ length: 5000 }, (_, i) => `${i}\n`).join(''));
  assert.equal((await wire.exec('COPY copied FROM STDIN', lines, copyData('1\n'), copyDone))[1], 'E 23505');
  assert.equal((await wire.exec('COPY copied FROM STDIN', lines, copyDone))[1], 'C COPY 5000');
  assert.match(brief((await other.until('A'))[0]), /^A copied WHERE id = 4999 {"change":"insert"/);
  await wire.rows('NOTIFY "default.news", \'hello\'');
  assert.equal(brief((await other.until('A'))[0]), 'A default.news hello');
  await other.rows('LISTEN "jobs:insert"');
  await wire.rows('NOTIFY "jobs:insert", \'7\'');
  assert.equal(brief((await other.until('A'))[0]), 'A jobs:insert 7');
  await wire.rows('BEGIN; DELETE FROM copied WHERE id > 1; DECLARE c CURSOR FOR SELECT id FROM copied ORDER BY id');
  assert.deepEqual(await wire.rows('FETCH ALL c'), [['0'], ['1']]);
  assert.deepEqual((await wire.exec('COPY copied TO STDOUT; ROLLBACK')).slice(-3), ['C COPY 2', 'C ROLLBACK', 'Z I']);
  [wire, other].forEach((w) => w.close());
});

test('statements that followers forward wait for row locks', async () => {
  const wires = await Promise.all(Array.from({ length: 9 }, (_, i) => connect(nodes[i % nodes.length])));
  const add = 'UPDATE contended SET n = n + 1';
  await wires[0].rows('CREATE TABLE contended (id INT PRIMARY KEY, n INT); INSERT INTO contended VALUES (1, 0)');
  await Promise.all(
    wires.map(async (wire, i) => {
      for (let round = 0; round < 5; round++) {
        await wire.rows(i % 2 ? add : `BEGIN; SELECT n FROM contended FOR UPDATE; ${add}; COMMIT`);
      }
    }),
  );
  const [holder, waiter] = await Promise.all(followers.map(connect));
  assert.equal(await holder.value('BEGIN; SELECT n FROM contended FOR UPDATE'), '45');
  await waiter.rows('SET lock_timeout = 30');
  assert.deepEqual(await waiter.exec(add), ['E 55P03', 'Z I']);
  assert.deepEqual((await waiter.exec(`BEGIN; SAVEPOINT s; ${add}`)).slice(-2), ['E 55P03', 'Z E']);
  await holder.rows('COMMIT');
  await waiter.rows(`ROLLBACK TO s; ${add}; COMMIT; DROP TABLE contended`);
  [...wires, holder, waiter].forEach((w) => w.close());
});

test('statements that followers forward wait for table locks, and obey lock_timeout', async () => {
  const [a, b] = await Promise.all(followers.map(connect));
  await a.rows('CREATE TABLE locked (id INT); COMMIT; BEGIN; INSERT INTO locked VALUES (1)');
  await b.rows('SET lock_timeout = 100');
  assert.deepEqual(await b.exec('ALTER TABLE locked ADD n INT'), ['E 55P03', 'Z I']);
  assert.deepEqual(await b.exec('BEGIN; LOCK locked'), ['C BEGIN', 'E 55P03', 'Z E']);

  const seen = b.rows('ROLLBACK; RESET lock_timeout; BEGIN; LOCK locked; SELECT id FROM locked; COMMIT');
  await a.rows('INSERT INTO locked VALUES (2); COMMIT');
  assert.equal((await seen).length, 2);
  a.close();
  b.close();
});

test('an advisory lock has at most one holder in the cluster, even if the leader fails', {
  list: 'test-long',
}, async () => {
  const [atLeader, holder, other] = await Promise.all([leader, ...followers].map(connect));
  const tryLock = (wire: Wire, key: number) => wire.value(`SELECT pg_try_advisory_xact_lock(${key})`);
  await holder.rows('SELECT pg_advisory_lock(1)');
  await atLeader.rows('SELECT pg_advisory_lock(2)');
  assert.deepEqual(
    [
      await tryLock(atLeader, 1),
      await tryLock(other, 1),
      await tryLock(other, 2),
      await tryLock(other, 3),
      await tryLock(holder, 3),
    ],
    ['f', 'f', 'f', 't', 't'],
  );
  await leader.pause();
  try {
    await other.rows('SELECT pg_advisory_lock(2)');
  } finally {
    process.kill(leader.pid, 'SIGCONT');
  }
  await assert.rejects(atLeader.rows('SELECT 1'), /57P01|08006/);
  // The lock is free only if the election took longer than the advisory lock's lease.
  const isFree = (await tryLock(other, 1)) === 't';
  assert.equal(
    await holder.rows('SELECT 1').then(
      () => 'holds',
      () => 'ended',
    ),
    isFree ? 'ended' : 'holds',
  );
  [holder, other].forEach((w) => w.close());
  await untilHealthy(nodes);
  await findRoles();
});

test('a function waits for the advisory locks of followers, until they expire', { list: 'qualify' }, async () => {
  const [atLeader, holder, other] = await Promise.all([leader, ...followers].map(connect));
  await atLeader.rows(`CREATE FUNCTION take(k INT) RETURNS INT LANGUAGE plpgsql AS
    $$ BEGIN PERFORM pg_advisory_xact_lock(k); RETURN k; END $$`);
  await atLeader.rows('SELECT take(7)');
  for (const sql of ['SELECT take(7)', 'SELECT take(7) + 0', 'BEGIN; SELECT take(7) + 0; COMMIT']) {
    await holder.rows('BEGIN; SELECT pg_advisory_xact_lock(7); SELECT take(7)');
    const taken = other.value(sql);
    await eventually(async () => assert.notEqual(await atLeader.value('SELECT count(*) FROM system.lock_waits'), '0'));
    await holder.rows('COMMIT');
    assert.equal(await taken, '7');
  }

  await holder.rows('SELECT pg_advisory_lock(7)');
  await followers[0].pause();
  try {
    assert.equal(await atLeader.value('SELECT take(7)'), '7');
  } finally {
    process.kill(followers[0].pid, 'SIGCONT');
  }
  [atLeader, holder, other].forEach((wire) => wire.close());
  await untilHealthy(nodes);
  await findRoles();
});

test("an idle backend keeps its locks until its connection's node fails", { list: 'qualify' }, async () => {
  const [atLeader, survivor] = await Promise.all([leader, followers[1]].map(connect));
  await survivor.rows(`BEGIN; ${insert(900)}`);
  for (const [i, restartsAtOnce] of [false, true].entries()) {
    const orphan = await connect(followers[0]);
    await orphan.rows(`BEGIN; ${insert(901 + i)}`);
    await followers[0].kill();
    const written = atLeader.rows(insert(901 + i));
    if (!restartsAtOnce) await written;
    await followers[0].restart();
    await untilHealthy(nodes);
    const successor = restartsAtOnce ? await connect(followers[0]) : orphan; // reuses the connection's id
    await written;
    successor.close();
  }
  await survivor.rows('COMMIT');
  await atLeader.rows('DELETE FROM t WHERE id BETWEEN 900 AND 902');
  [atLeader, survivor].forEach((wire) => wire.close());
});

test('an idle backend keeps its locks if the clock steps back', { list: 'qualify' }, async (t) => {
  const clock = adjustableClock();
  const cluster = await startCluster({ env: clock.env });
  t.after(() => Promise.all(cluster.map((n) => n.stop())));
  await untilHealthy(cluster);
  const first = await findLeader(cluster);
  await first.createUser('admin', 'dba');
  await first.root().ok('CREATE TABLE t (id INT PRIMARY KEY, n INT)');
  const [waiter, holder] = await Promise.all([first, cluster.find((n) => n !== first)!].map(connect));
  await holder.rows(`BEGIN; ${insert(1)}`);
  clock.set(-4 / 3600);
  await assert.rejects(waiter.rows(`SET lock_timeout = '9s'; ${insert(1)}`), /55P03/);
  await holder.rows('COMMIT');
});

test('a leader change aborts open transactions completely but keeps the connections', async () => {
  const [onOldLeader, continues, commits] = await Promise.all([leader, followers[0], followers[1]].map(connect));
  await Promise.all([onOldLeader, continues, commits].map((wire, i) => wire.rows(`BEGIN; ${insert(10 + i)}`)));
  await makeLeader(followers[0]);
  await findRoles();
  assert.deepEqual(await onOldLeader.exec(insert(13)), ['E 40001', 'Z E']);
  assert.deepEqual(await continues.exec(insert(14)), ['E 40001', 'Z E']);
  assert.deepEqual(await commits.exec('COMMIT'), ['E 40001', 'Z I']);
  assert.deepEqual(await onOldLeader.exec('COMMIT'), ['C ROLLBACK', 'Z I']);
  await onOldLeader.rows(`BEGIN; ${insert(15)}; COMMIT`);
  assert.equal(await ids(commits), '1,3,15');

  await onOldLeader.rows(`BEGIN; ${insert(16)}`);
  await leader.kill();
  assert.deepEqual(await onOldLeader.exec(insert(17)), ['E 40001', 'Z E']);
  await findRoles();
  await onOldLeader.rows(`ROLLBACK; ${insert(18)}`);
  assert.equal(await ids(commits), '1,3,15,18');
});

test("a function's change of search_path reaches the follower's session, but no SECURITY DEFINER function", async () => {
  await findRoles();
  const wire = await connect(followers[0]);
  await wire.rows(`CREATE SCHEMA near; CREATE SCHEMA far;
    CREATE TABLE near.place (v TEXT); INSERT INTO near.place VALUES ('near');
    CREATE TABLE far.place (v TEXT); INSERT INTO far.place VALUES ('far');
    CREATE FUNCTION near.own() RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS 'SELECT v FROM place';
    CREATE FUNCTION near.leave() RETURNS TEXT LANGUAGE plpgsql AS $$
      BEGIN SET search_path = far; UPDATE place SET v = v || '!' WHERE true; RETURN near.own(); END $$`);
  assert.deepEqual(await wire.rows('SELECT near.leave()'), [['near']]);
  assert.deepEqual(await wire.rows('SELECT v, near.own() FROM place'), [['far!', 'near']]);
  wire.close();
});
