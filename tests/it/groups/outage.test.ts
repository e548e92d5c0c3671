// Tests that an offline group affects only the work that needs its data. Ann and the backend are in group 1.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { addGroup, launchGroup, type Sharded, startGroups, stopGroups, through, untilActive } from '../lib/groups.js';
import { type Client, closeConnections, type Reply, type Row } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';
import { type Message, Socket } from '../lib/ws.js';

const clock = adjustableClock();
let cluster: Sharded, zero: Server, one: Server, ann: Client, bob: Client, backend: Client;
const untilOffline = (node: Server, group: number) =>
  eventually(async () => {
    assert.equal(await node.root().value(`SELECT status FROM system.raft_groups WHERE group_id = ${group}`), 'offline');
  });

before(async () => {
  cluster = await startGroups([1], { 'cluster.max_isolation_seconds': 600 }, { env: clock.env });
  await addGroup(cluster, 1, { env: clock.env });
  [[zero], [one]] = cluster.groups;
  await zero.root().all(`CREATE USER TABLE questions (id SERIAL PRIMARY KEY, body TEXT);
    CREATE SHARED TABLE models (name TEXT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    CREATE FUNCTION ask(question TEXT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN
      IF question = 'shared' THEN PERFORM count(*) FROM models; END IF;
      INSERT INTO questions (body) VALUES (question); RETURN question; END $$`);
  [ann, bob, backend] = [
    await one.createUser('ann'),
    await zero.createUser('bob'),
    await one.createUser('backend', 'service'),
  ];
  for (const user of ['ann', 'backend']) {
    await zero.root().ok(`CLUSTER MOVE SHARD ${await shardOf(zero.root(), user)} TO GROUP 1`);
  }
});
after(() => stopGroups(cluster));

test('without group 0, functions work on private tables, and service accounts expire', async () => {
  const wire = await Wire.connect(one, { user: 'ann', password: PASSWORD });
  const service = await eventually(() => Wire.connect(one, { user: 'backend', password: PASSWORD }));
  await zero.kill();
  assert.equal(await ann.value("SELECT ask('own')"), 'own');
  await ann.fail5xx("SELECT ask('shared')", /cannot get the current rows of SHARED tables/);
  const stale = async (sql: string) => (await ann.post('/v1/api/sql', { sql, max_staleness_ms: -1 })).status;
  assert.equal(await stale('SELECT * FROM models'), 200);
  assert.equal(await stale('INSERT INTO questions (body) SELECT name FROM models'), 503);
  await wire.rows("BEGIN; SELECT ask('in a transaction')");
  await assert.rejects(wire.rows("SELECT ask('shared')"), /cannot get the current rows of SHARED tables/);
  wire.close();

  // Only jump() affects the failure detectors. No other node is running, and it also closes idle HTTP connections.
  clock.jump({ minutes: 10 });
  closeConnections();
  await eventually(() => backend.fail5xx('SELECT 1', /lost contact with group 0/));
  await assert.rejects(service.rows('SELECT 1'));
  assert.deepEqual(await ann.rows('SELECT body FROM questions'), [['own']]);
  await one.root().ok('SELECT 1');

  await zero.start();
  await eventually(() => backend.ok('SELECT 1'));
});

test('a group that lacks recent SHARED rows does not replace them with older ones', async (t) => {
  await one.kill();
  const from = String(await zero.root().value("INSERT INTO models VALUES ('seen') RETURNING _seq"));
  await zero.root().ok("INSERT INTO models VALUES ('missed')");
  await zero.kill();
  await one.start();
  const socket = await Socket.open(ann);
  t.after(() => socket.drop());
  const resume = (id: string, sql = 'SELECT name FROM models') =>
    new Promise<Message>((done) => {
      socket.handlers.set(id, (m) => (m.type !== 'subscription_ack' || m.resync) && done(m));
      socket.subscribe(id, sql, { from });
    });

  const queries = ['SELECT name FROM models', 'SELECT count(*) FROM models', 'SELECT id FROM questions, models'];
  const early = await Promise.all(queries.map((sql) => resume(sql, sql)));
  const own = await resume('own', 'SELECT count(*) FROM questions');
  await zero.start();
  for (const [i, { code, retryable }] of early.entries()) {
    assert.deepEqual([code, retryable], ['CLUSTER_UNAVAILABLE', true], queries[i]);
  }
  assert.equal(own.resync, true);
  let attempts = 0;
  await eventually(async () => {
    const { rows } = await resume(`late ${attempts++}`);
    assert.deepEqual(
      (rows as Row[] | undefined)?.map(({ name }) => name),
      ['missed'],
    );
  });
  await zero.root().ok('DELETE FROM models WHERE TRUE');
});

test('while group 0 is silent, SHARED writes fail soon, and the other group reports it', {
  list: 'test-long',
}, async (t) => {
  await zero.root().all('CREATE TABLE votes (n INT); CREATE POLICY vote ON votes FOR INSERT WITH CHECK (true)');
  await ann.ok('INSERT INTO votes VALUES (1)');
  const wire = await Wire.connect(one, { user: 'ann', password: PASSWORD });
  await zero.pause();
  t.after(() => process.kill(zero.pid, 'SIGCONT'));
  for (const limitMs of [5500, 3500]) {
    const [sql, began] = ['INSERT INTO votes VALUES (2)', Date.now()];
    const [response] = await Promise.all([
      ann.post('/v1/api/sql', { sql }, { 'idempotency-key': String(limitMs) }),
      assert.rejects(wire.rows(sql)),
    ]);
    assert.ok(response.status >= 500 && Date.now() - began < limitMs, `${response.status}, ${Date.now() - began} ms`);
  }
  wire.close();
  await ann.ok("INSERT INTO questions (body) VALUES ('private')");
  assert.equal((await fetch(`${one.url}/health/ready`)).status, 200);
  assert.match(String(await one.root().rows('SELECT message FROM system.problems')), /group 0 is not responding/);
});

test('without the group of its own shard, a service account serves other users, and diagnostics are partial', async () => {
  await untilActive([zero], 1);
  await one.kill();
  await untilOffline(zero, 1);
  const send = async (body: object) =>
    (await (await through(zero, backend).post('/g/1/v1/api/sql', body)).json()) as Reply & { transaction_id: string };
  const { transaction_id } = await send({ sql: 'BEGIN', keep_transaction: true });
  await send({ sql: "EXECUTE AS USER 'bob' (INSERT INTO questions (body) VALUES ('reply')); COMMIT", transaction_id });
  assert.deepEqual(await bob.rows('SELECT body FROM questions'), [['reply']]);
  await (await Socket.open(through(zero, backend))).close();

  for (const table of ['queries', 'audit_log', 'jobs']) {
    const { notice } = await zero.root().ok(`SELECT * FROM system.${table}`);
    assert.match(notice ?? '', /omits the rows of group 1/, table);
  }
  assert.deepEqual(await bob.rows('SHOW EXPORT'), []);
  await one.start();
});

test('a joining server asks the client to retry with a valid token, and rejects a forged one', {
  list: 'qualify',
}, async (t) => {
  await zero.pause();
  t.after(() => process.kill(zero.pid, 'SIGCONT'));
  const [joining] = await launchGroup(cluster, 2, 1);
  t.after(() => joining.kill());
  const statusOf = async (token: string) =>
    (await through(joining, bob).post('/v1/api/sql', { sql: 'SELECT 1' }, { authorization: `Bearer ${token}` })).status;
  await eventually(async () => assert.equal(await statusOf(`${bob.token}x`), 401));
  assert.equal(await statusOf(bob.token), 503);
});
