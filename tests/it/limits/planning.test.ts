// Tests that planning the subscriptions of hostile callers delays only those callers, in every protocol.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { authOk, clientOf } from '../lib/signup.js';
import { connect, dataOf, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { fieldsOf, query, Wire } from '../lib/wire.js';
import { workOf } from '../lib/work.js';
import { Socket } from '../lib/ws.js';

async function deploy(t: TestContext, more = {}) {
  const config = { ...supabaseConfig, 'supabase.public_access': true, 'supabase.user_sql': true, 'server.workers': 1 };
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env, config: { ...config, 'auth.allow_anonymous': true, ...more } });
  t.after(() => server.stop());
  await eventually(() => server.root().ok('SELECT * FROM dba.realtime_presences'));
  await server.root().all('CREATE SHARED TABLE t (id INT PRIMARY KEY, meta JSONB); CREATE POLICY p ON t USING (true)');
  return { server, clock, ada: await server.createUser('ada'), eve: await server.createUser('eve') };
}

/** Returns a long JSON path that differs for each `n`, so that no plan is cached. */
const path = (n: number, quote: string) =>
  `meta${'->0'.repeat(n % 120)}->${quote}a${quote}${'->0'.repeat(250 - (n % 120) + Math.floor(n / 120))}`;
const costly = (n: number) => ({
  id: `s${n}`,
  sql: `SELECT id FROM t WHERE ${Array.from({ length: 8 }, (_, i) => `${path(n + i, "'")} = '1'`).join(' OR ')}`,
});

for (const attacker of ['a user', 'a visitor'] as const) {
  test(`the joins of ${attacker} delay no other user`, { singleGroup: 'server internals' }, async (t) => {
    const { server, ada, eve } = await deploy(t);
    const access_token = attacker === 'a user' ? eve.token : undefined;
    const [channel, ...hostile] = await Promise.all(Array.from({ length: 17 }, () => openSocket(server)));
    const socket = await Socket.open(ada);
    await Promise.all(hostile.map((s) => s.subscribe(access_token, 't')));

    let n = 0;
    const { sharedSteps } = await workOf(server, async () => {
      for (const s of hostile) {
        for (let i = 0; i < 4; i++) {
          const binding = () => ({ event: '*', schema: 'public', table: 't', filter: `${path(n++, '"')}->"b"=eq.1` });
          s.send(
            'phx_join',
            { access_token, config: { postgres_changes: Array.from({ length: 15 }, binding) } },
            `${i}`,
          );
        }
      }
      socket.subscribe('s', 'SELECT id FROM t');
      await socket.sync();
      assert.equal((await channel.subscribe(ada.token, 't')).status, 'ok');
    });
    assert.ok(sharedSteps < 1e9, `the other user waited for ${sharedSteps} steps`);
    const replies = hostile.flatMap((s) => s.messages.filter((m) => m.event === 'phx_reply' && m.ref !== '1'));
    assert.doesNotMatch(JSON.stringify(replies), /parse/);
    assert.ok(replies.length < 32, `${replies.length} joins were planned first`);
    for (const s of [channel, ...hostile]) {
      s.ws.terminate();
    }
    socket.drop();
  });
}

test('a message has a budget, and later messages wait for it', { singleGroup: 'server internals' }, async (t) => {
  const { server, ada } = await deploy(t);
  const [socket, other] = [await Socket.open(server.root()), await Socket.open(ada)];
  const subscriptions = Array.from({ length: 140 }, (_, i) => costly(i));
  socket.send({ type: 'subscribe', subscriptions });
  socket.unsubscribe('s0');
  const synced = socket.sync();
  await socket.find((m) => m.subscription_id === 's0');
  other.subscribe('s', 'SELECT id FROM t');
  await other.sync();
  assert.ok(!socket.messages.some((m) => m.subscription_id === 's139'));

  await synced;
  const last = await socket.find((m) => m.subscription_id === 's139');
  assert.deepEqual([last.code, last.retryable], ['RATE_LIMIT_EXCEEDED', true]);
  assert.deepEqual(await server.root().rows("SELECT 1 FROM system.live WHERE subscription_id = 's0'"), []);
  socket.drop();
  other.drop();
});

test('SUBSCRIBE and watch have a budget for each user', { singleGroup: 'server internals' }, async (t) => {
  const { server, ada, eve } = await deploy(t);
  const agent = await Agent.create(ada);
  async function subscribe(sql: string): Promise<string> {
    const wire = await Wire.connect(server, { user: 'token', password: eve.token });
    wire.send(query(`SUBSCRIBE TO ${sql}`));
    const first = (await wire.next())!;
    wire.close();
    return first.letter === 'E' ? fieldsOf(first).M : '';
  }
  const watch = async (sql: string) => (await agent.call('watch', { sql, seconds: 0 })).text;

  let n = 0;
  for (const start of [subscribe, watch]) {
    await eventually(async () => {
      const results = await Promise.all(Array.from({ length: 16 }, () => start(costly(n++).sql)));
      assert.match(String(results), /too much time was spent on planning/);
    });
    await eventually(async () => assert.doesNotMatch(await start('SELECT id FROM t'), /too much time/));
  }
});

test('new claims close the sockets that exceed the budget', { singleGroup: 'server internals' }, async (t) => {
  const { server } = await deploy(t);
  const user = clientOf(server, await authOk(server, 'anonymous'));
  await server.root().all(`DROP POLICY p ON t;
    CREATE POLICY p ON t USING (auth.jwt() -> 'app_metadata' ->> 'org' IS NULL)`);
  const sockets = await Promise.all(Array.from({ length: 6 }, () => Socket.open(user)));
  for (const [n, socket] of sockets.entries()) {
    socket.subscribe('all', 'SELECT id FROM t');
    socket.send({ type: 'subscribe', subscriptions: Array.from({ length: 10 }, (_, i) => costly(10 * n + i)) });
  }
  await Promise.all(sockets.map((socket) => socket.sync()));

  await dataOf<unknown>(
    connect(server, secretKey).auth.admin.updateUserById(user.user, { app_metadata: { org: 'none' } }),
  );
  const { code, reason } = await eventually(() => sockets.find((s) => s.closed)?.closed ?? assert.fail('all are open'));
  assert.deepEqual([code, /new claims/.test(reason)], [1013, true]);
  await server.root().ok('INSERT INTO t VALUES (1)');
  await Promise.allSettled(sockets.map((socket) => socket.sync()));
  assert.ok(!sockets.some((socket) => socket.messages.some((m) => m.change_type === 'insert')));
  sockets.forEach((socket) => socket.drop());
});

test('a second token does not extend a stalled change of the caller', {
  singleGroup: 'server internals',
}, async (t) => {
  const { server, clock, ada, eve } = await deploy(t);
  const [channel, ...hostile] = await Promise.all(Array.from({ length: 33 }, () => openSocket(server)));
  const config = (filter: (i: number) => string) => ({
    postgres_changes: Array.from({ length: 15 }, (_, i) => ({
      event: '*',
      schema: 'public',
      table: 't',
      filter: filter(i),
    })),
  });
  const join = channel.send('phx_join', { access_token: ada.token, config: config((i) => `id=eq.${i}`) });
  assert.equal((await channel.find('ref', join)).status, 'ok');

  let n = 0;
  for (const s of [...hostile, ...hostile]) {
    s.send('phx_join', { access_token: eve.token, config: config(() => `${path(n++, '"')}->"b"=eq.1`) }, `${n}`);
  }
  await Promise.all(hostile.map((s) => s.find('ref', s.send('heartbeat', {}))));
  channel.send('access_token', { access_token: eve.token });
  channel.send('access_token', { access_token: ada.token });
  await channel.find('ref', channel.send('heartbeat', {}));
  clock.jump({ seconds: 2.5 }); // longer than the time for which the first caller's subscriptions may remain
  hostile.forEach((s) => s.ws.terminate());
  assert.match((await channel.find('event', 'phx_error')).reason, /could not be applied in time/);
  channel.ws.terminate();
});

test('messages that wait for planning are not counted as a burst', { singleGroup: 'server internals' }, async (t) => {
  const { server, clock, ada } = await deploy(t, { 'rate_limit.max_messages_per_sec': 6 });
  const socket = await Socket.open(ada);
  const isLimited = () => socket.messages.some((m) => m.subscription_id === 'rate_limit');
  socket.send({ type: 'subscribe', subscriptions: Array.from({ length: 140 }, (_, i) => costly(i)) });
  socket.send({ type: 'subscribe', subscriptions: Array.from({ length: 140 }, (_, i) => costly(140 + i)) });
  for (let i = 0; i < 10; i++) {
    clock.jump({ seconds: 0.3 }); // about half of the permitted rate
    socket.send({ type: 'ping' });
    await server.root().ok('SELECT 1'); // The only event loop has then seen the ping.
  }
  await socket.sync();
  assert.ok(!isLimited());

  await eventually(() => {
    Array.from({ length: 50 }, () => socket.send({ type: 'ping' }));
    assert.ok(isLimited());
  });
  socket.drop();
});
