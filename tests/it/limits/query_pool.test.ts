// Tests that the long statements of untrusted accounts cannot hold all threads of the query pool.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import type { Client } from '../lib/http.js';
import { backOff, eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { workOf } from '../lib/work.js';
import { Socket } from '../lib/ws.js';

const SHORT = 'SELECT pg_sleep(0.001)'; // always runs in the pool
const LOOP = "DO 'BEGIN LOOP BEGIN LOOP END LOOP; EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; END'";
const JOIN = 'SELECT count(*) FROM t a, t b, t c, t d WHERE a.id + b.id + c.id + d.id = -1';
const STATES = `SELECT count(*) FILTER (WHERE state = 'running'), count(*) FILTER (WHERE state = 'waiting')
  FROM system.queries WHERE user_id = 'backend'`;

async function start(t: TestContext, accounts: number, config = {}) {
  const server = await Server.start({ config });
  t.after(() => server.kill());
  const users: Client[] = [];
  for (let i = 0; i < accounts; i++) users.push(await server.createUser(`user${i}`));
  return { server, root: server.root(), users };
}

for (const { name, threads, accounts, each, sql, options } of [
  { name: 'many accounts', threads: 1, accounts: 24, each: 2, sql: LOOP, options: {} },
  { name: 'accelerated queries', threads: 8, accounts: 3, each: 8, sql: JOIN, options: { list: 'test-long' } as const },
]) {
  test(`${name} leave threads to backends and other users`, options, async (t) => {
    const { root, users } = await start(t, accounts + 1, {
      'execution.query_threads': threads,
      'execution.executor': 'duckdb',
      'execution.statement_timeout_ms': 0,
      'execution.transaction_timeout_ms': 0,
    });
    await root.all(`CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
      INSERT INTO t SELECT generate_series(1, 1000)`);
    const [bob, ...attackers] = users;
    const errors: string[] = [];
    for (const attacker of attackers) {
      for (let i = 0; i < each; i++) attacker.ok(sql).catch((e) => errors.push(e.message));
    }

    await eventually(async () => {
      await root.ok(SHORT);
      await bob.ok(SHORT);
      assert.ok(errors.length > 0);
    });
    for (let i = 0; i < 50; i++) await bob.ok(SHORT);
    for (const error of errors) assert.match(error, /other users are waiting for a query thread/);
    assert.ok(errors.length <= (accounts * each) / 2, `${errors.length} statements were canceled`);
  });
}

test("a backend's slow queries for one user delay none for others, and cannot take all threads", async (t) => {
  const { server, root } = await start(t, 12, { 'execution.query_threads': 1 });
  const backend = await server.createUser('backend', 'service');
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO t SELECT generate_series(1, 1000)`);
  const ended: unknown[] = [];
  const begin = (user: number) =>
    void backend.ok(`EXECUTE AS USER 'user${user}' (${JOIN})`).catch((error) => ended.push(error));
  const untilStates = (running: number, waiting: number) =>
    eventually(async () => assert.deepEqual((await root.rows(STATES))[0].map(Number), [running, waiting]));

  [0, 0, 0, 0, 0, 0].forEach(begin);
  await untilStates(1, 5);
  await backend.ok(`EXECUTE AS USER 'user1' (${SHORT})`);
  await backend.ok(SHORT);

  [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11].forEach(begin);
  await untilStates(5, 12);
  await root.ok(SHORT);
  await untilStates(5, 12);
  assert.deepEqual(ended, []);
});

test('a burst of short statements completes, and users have a shorter timeout', async (t) => {
  const { server, root, users } = await start(t, 24, { 'execution.query_threads': 1 });
  const sql = "DO 'BEGIN FOR i IN 1..200000 LOOP END LOOP; END'";
  await Promise.all([...users, ...users].map((user) => user.ok(sql)));

  await server.createUser('backend', 'service');
  for (const [user, timeout] of [
    ['user0', /100s/],
    ['backend', /5min/],
  ] as const) {
    const wire = await Wire.connect(server, { user });
    assert.match(String(await wire.exec('SHOW statement_timeout')), timeout);
    wire.close();
  }
  await root.ok(SHORT);
});

test('the initial loads of subscriptions leave threads to other users', { list: 'test-long' }, async (t) => {
  const { server, root, users } = await start(t, 7, { 'execution.query_threads': 8 });
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY, n INT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO t SELECT generate_series(1, 100000), 20000`);
  const [bob, ...attackers] = users;
  const sockets = await Promise.all(Array.from({ length: 30 }, (_, i) => Socket.open(attackers[i % 6])));
  for (const [i, socket] of sockets.entries()) {
    socket.subscribe('s', `SELECT id FROM t WHERE md5(repeat('a', n)) = '${i}'`, { last_rows: 1 });
  }
  let steps = 0;
  await eventually(async () => assert.ok((steps += (await workOf(server, backOff)).threads.query) > 1e9));
  await bob.ok(SHORT);
});
