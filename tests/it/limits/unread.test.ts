// Tests that unsent output counts against its user's budget in every protocol, that it waits without being lost, and
// that producing it does not hold up an event loop.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import type { Socket as TcpSocket } from 'node:net';
import { after, before } from 'node:test';
import { Raw } from '../lib/frames.js';
import { groupOf, startGroups, stopGroups } from '../lib/groups.js';
import { type Endpoint, endpoints, exempt, Owner, PAGE, publishNews, ROWS } from '../lib/large_outputs.js';
import { growthDuring, readIds } from '../lib/large_results.js';
import { shardOf } from '../lib/moves.js';
import { eventually, sleep } from '../lib/random.js';
import { isSanitized, makeTempDir, Server } from '../lib/server.js';
import { supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { Throttle } from '../lib/throttle.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const BUDGET = 32 << 20;
const RESULT = endpoints['the result of a re-run query'];

let server: Server, owner: Owner;
before(async () => {
  const ui = makeTempDir();
  writeFileSync(`${ui}/large.js`, 'let a;'.repeat(500_000));
  server = await Server.start({
    config: {
      ...supabaseConfig,
      'limits.user_memory_bytes': BUDGET,
      'supabase.user_sql': true,
      'performance.write_timeout': 0,
      'server.ui_path': ui,
      'server.workers': 2,
    },
  });
  owner = await Owner.create(server);
  await server.createUser('admin', 'dba');
});
after(() => server.stop());

/** Waits until the server has done what it can for the requests, which shows in its CPU time. */
async function settle(node = server): Promise<void> {
  for (let i = 0, busyMs = Infinity; i < 40 && busyMs > 20; i++) {
    const before = node.threadCpuNs();
    await sleep(200); // the period of one measurement
    busyMs = (node.threadCpuNs() - before) / 1e6;
  }
}

/** Opens the sockets, and causes their output. */
async function request(endpoint: Endpoint, port: number, sockets: number, each: number): Promise<TcpSocket[]> {
  const all: TcpSocket[] = [];
  while (all.length < sockets) all.push(await endpoint.open(port, owner, each));
  if (endpoint.provoke) {
    await settle();
    await endpoint.provoke(owner);
  }
  return all;
}

const subscriptions = async () => Number(await server.root().value('SELECT count(*) FROM system.live'));

async function closeAll(sockets: TcpSocket[]): Promise<void> {
  sockets.forEach((socket) => socket.destroy());
  await eventually(async () => assert.equal(await subscriptions(), 0));
}

/** Asserts that the endpoint sends much to a client that reads. This also fills the server's caches. */
async function assertLarge(endpoint: Endpoint): Promise<void> {
  const [socket] = await request(endpoint, server.port, 1, 4);
  let [bytes, start] = [0, ''];
  socket.on('data', (chunk: Buffer) => {
    bytes += chunk.length;
    start ||= chunk.toString('latin1', 0, 600);
  });
  socket.resume();
  await eventually(() => assert.ok(bytes > 200_000, `only ${bytes} bytes: ${start}`));
  await closeAll([socket]);
}

interface Attack {
  sockets: number;
  reads: boolean; // 50 KB per second, or nothing
  proxied: boolean;
}

async function attack(endpoint: Endpoint, { sockets, reads, proxied }: Attack): Promise<void> {
  const proxy = await Throttle.start(owner.client, Infinity);
  const port = proxied ? Number(new URL(proxy.client(owner.client).url).port) : server.port;
  const all = await request(endpoint, port, sockets, sockets === 1 ? 60 : 8);
  const timer = setInterval(() => reads && all.forEach((socket) => socket.read(5000)), 100);
  try {
    await settle();
    const admin = await Wire.connect({ port }, { user: 'admin' });
    assert.equal(await admin.value('SELECT 1'), '1');
    admin.close();
  } finally {
    clearInterval(timer);
    proxy.stop();
    await closeAll(all);
  }
}

/** Restarts the server first, because memory that earlier tests have freed would hide the growth. */
async function assertBounded(endpoint: Endpoint, attacks: Attack[]): Promise<number> {
  await server.restart();
  for (const part of endpoint.parts ?? [endpoint]) await assertLarge(part);
  const growth = await growthDuring(server, async () => {
    for (const each of attacks) await attack(endpoint, each);
  });
  assert.ok(isSanitized || growth <= 2 * BUDGET, `the server grew by ${growth >> 20} MB`);
  return growth;
}

test('results that nobody reads use at most twice the budget', async () => {
  await assertBounded(RESULT, [
    { sockets: 1, reads: false, proxied: false },
    { sockets: 60, reads: false, proxied: false },
  ]);
});

test('large results on many event loops use at most twice the budget', { list: 'qualify' }, async (t) => {
  // Each event loop and its allocator also keep a few megabytes, so this server has the default budget.
  const budget = 128 << 20;
  const wide = await Server.start({ config: { 'server.workers': 8, 'limits.user_memory_bytes': budget } });
  t.after(() => wide.stop());
  await wide.root().ok('CREATE USER TABLE small (id INT PRIMARY KEY)');
  const eve = await wide.createUser('eve');
  await eve.ok('INSERT INTO small SELECT generate_series(1, 2800)');

  // The names make the encoded result about 40 MB, which is nearly the largest that the budget allows.
  const columns = Array.from({ length: 200 }, (_, i) => `id % 2 AS ${`c${i}`.padEnd(63, 'x')}`);
  const growth = await growthDuring(wide, async () => {
    for (let i = 0; i < 32; i++) {
      const socket = await Socket.open(eve, { path: '/v1/ws?compress=false' });
      t.after(() => socket.ws.terminate());
      socket.ws.pause();
      socket.subscribe('wide', `SELECT id, ${columns} FROM small`, {});
      await sleep(50); // lets the result arrive before the next request
    }
    await settle(wide);
  });
  t.diagnostic(`${growth >> 20} MB`);
  assert.ok(growth > budget / 4 && (isSanitized || growth <= 2 * budget), `the server grew by ${growth >> 20} MB`);
});

for (const [name, sql] of Object.entries({
  'a row that is large as JSON': 'SELECT * FROM public.escaped',
  'many copies of a large value': `SELECT id, ${Array.from({ length: 100 }, (_, i) => `body AS c${i}`)} FROM public.escaped`,
})) {
  test(`stalled subscriptions to ${name} use at most twice the budget`, { list: 'test-long' }, async (t) => {
    await server.root().ok('CREATE USER TABLE IF NOT EXISTS public.escaped (id INT PRIMARY KEY, body TEXT)');
    await owner.client.ok('INSERT INTO public.escaped VALUES (1, repeat(chr(1), 900000)) ON CONFLICT DO NOTHING');
    await server.restart();
    const sockets: Socket[] = [];
    const growth = await growthDuring(server, async () => {
      while (sockets.length < 40) sockets.push(await Socket.open(owner.client, { path: '/v1/ws' }));
      for (const [i, socket] of sockets.entries()) {
        socket.ws.pause();
        socket.subscribe('large', `${sql} WHERE id <> ${-i}`, {});
      }
      await settle();
    }).finally(() => sockets.forEach((socket) => socket.ws.terminate()));
    t.diagnostic(`${growth >> 20} MB`);
    assert.ok(isSanitized || growth <= 2 * BUDGET, `the server grew by ${growth >> 20} MB`);
  });
}

// Each round has a restarted server, because the allocator's free memory and the rows that `provoke` writes add up.
const rounds = [false, true].flatMap((reads) =>
  [false, true].map((proxied) => [1, 100].map((sockets) => ({ sockets, reads, proxied }))),
);
for (const [name, endpoint] of Object.entries(endpoints)) {
  test(`${name}: many stalled clients use at most twice the budget`, { list: 'test-long' }, async (t) => {
    const growth = await assertBounded(endpoint, [{ sockets: 100, reads: false, proxied: false }]);
    t.diagnostic(`${growth >> 20} MB`);
  });
  test(`${name}: slow and stalled clients use at most twice the budget`, {
    list: 'qualify',
    timeout: 240_000,
  }, async (t) => {
    for (const round of rounds) t.diagnostic(`${(await assertBounded(endpoint, round)) >> 20} MB`);
  });
}

test('every route and WebSocket message has an entry, or a reason why it needs none', () => {
  const source = (path: string) => readFileSync(new URL(`../../../src/net/${path}`, import.meta.url), 'utf8');
  const routes = /struct route routes\[\] = \{.*?\n\};/s.exec(source('routes.c'))![0];
  const messages = /\} messages\[\] = \{.*?\n\};/s.exec(source('ws/ws_messages.c'))![0];
  const served = [...routes.matchAll(/ kl_net__(\w+)/g), ...messages.matchAll(/\{"(\w+)",/g)].map((m) => m[1]);
  const listed = [
    ...Object.values(endpoints).flatMap((endpoint) => endpoint.covers ?? []),
    ...Object.values(exempt).flatMap((names) => names.split(/\s+/)),
  ];
  assert.deepEqual(listed.sort(), [...new Set(served)].sort());
});

test('a client that reads late receives every result, and does not delay the other subscribers', async () => {
  const [late, prompt] = [await Socket.open(owner.client, { path: '/v1/ws' }), await Socket.open(owner.client)];
  const ids = Array.from({ length: 12 }, (_, i) => `late${i}`);
  late.ws.pause();
  ids.forEach((id) => late.subscribe(id, PAGE, {}));
  prompt.subscribe('prompt', PAGE, {});
  await prompt.sync();
  await owner.client.ok('UPDATE public.big SET n = -7 WHERE id = 3');
  await prompt.find((m) => m.type === 'change');
  const waiting = "SELECT count(*) FROM system.live WHERE status = 'catching_up'";
  await eventually(async () => assert.ok(Number(await server.root().value(waiting)) > 0));

  late.ws.resume();
  await late.sync();
  for (const id of ids) {
    const rows = late.messages
      .filter((m) => m.subscription_id === id)
      .flatMap((m) => (m.rows ?? []) as Record<string, unknown>[]);
    const latest = new Map(rows.map((row) => [Number(row.id), Number(row.n)]));
    assert.deepEqual([latest.size, latest.get(3)], [50, -7], id);
  }
  await Promise.all([late.close(), prompt.close()]);
});

test('consumers and listeners that have waited for space receive every message', async () => {
  // The budget has space for the reservations of only a few of them.
  const socket = await Socket.open(owner.worker, { path: '/v1/ws' });
  const ids = Array.from({ length: 16 }, (_, i) => `patient${i}`);
  for (const id of ids) {
    socket.send({
      type: 'consume',
      consume: { id, topic_id: 'public.news', group_id: id, start: 'Latest', max_in_flight: ROWS },
    });
    await socket.find((m) => m.type === 'consume_ack' && m.id === id);
  }
  const listener = await Wire.connect(server, { user: 'worker' });
  await readIds(listener, 'LISTEN "public.news"');
  socket.ws.pause();
  listener.socket.pause();
  await publishNews(owner);
  await settle();

  socket.ws.resume();
  listener.socket.resume();
  for (let i = 0; i < ROWS; i++) assert.equal((await listener.next())?.letter, 'A');
  const count = (id: string) =>
    socket.messages.filter((m) => m.id === id).flatMap((m) => (m.messages ?? []) as unknown[]).length;
  await eventually(() => assert.deepEqual(ids.map(count), Array(ids.length).fill(ROWS)));
  listener.close();
  await socket.close();
});

test('a node that relays WebSockets to another group grows by at most twice the budget', {
  list: 'test-long',
  timeout: 120_000,
}, async (t) => {
  // Only the relaying node has a small budget, so that the other one sends a result to every socket.
  const cluster = await startGroups([1, 1], {}, { config: { 'limits.user_memory_bytes': BUDGET } });
  t.after(() => stopGroups(cluster));
  const [[relay], [home]] = cluster.groups;
  const [root, eve] = [relay.root(), await relay.createUser('eve')];
  await root.ok('CREATE USER TABLE public.big (id INT PRIMARY KEY, body TEXT)');
  await eventually(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'eve')} TO GROUP 1`));
  await eventually(async () => assert.equal(await groupOf(root, 'eve'), 1));
  await eve.ok("INSERT INTO public.big SELECT i, repeat('x', 32000) FROM generate_series(1, 50) i");

  const sockets: TcpSocket[] = [];
  const growth = await growthDuring(relay, async () => {
    while (sockets.length < 100) sockets.push(await RESULT.open(relay.port, { client: eve } as Owner, 8));
    await settle(home);
    await settle(relay);
  });
  t.diagnostic(`${growth >> 20} MB`);
  assert.ok(isSanitized || growth <= 2 * BUDGET, `the node grew by ${growth >> 20} MB`);

  sockets.forEach((socket) => socket.destroy());
  await eventually(async () => {
    const honest = await Socket.open(eve);
    honest.subscribe('page', PAGE, {});
    await honest.find((m) => m.type === 'initial_data_batch').finally(() => honest.close());
  });
});

test("a result that has waited five seconds closes its user's stalled connections", {
  list: 'test-long',
  timeout: 120_000,
}, async () => {
  // The oldest one uses another protocol.
  const [oldest] = await request(endpoints['SQL over HTTP'], server.port, 1, 8);
  await settle();
  await sleep(1000); // longer than the interval at which the server notices progress
  const stalled = await request(RESULT, server.port, 30, 8);
  await settle();

  const honest = await Socket.open(owner.client);
  honest.subscribe('page', PAGE, {});
  await honest.find((m) => m.type === 'initial_data_batch');
  await eventually(async () => assert.ok((await subscriptions()) < 30 * 8));
  oldest.resume();
  await eventually(() => assert.ok(oldest.destroyed), 3000);
  await honest.close();
  await closeAll(stalled);
});

test("an event loop serves others while it encodes and compresses one user's results", async () => {
  const sockets: Raw[] = [];
  while (sockets.length < 150)
    sockets.push(await Raw.signedIn(server.port, owner.client.token, '/v1/ws?compress=true'));
  for (const socket of sockets) {
    socket.tcp.removeAllListeners('data').resume();
    socket.json({ type: 'subscribe', subscription: { id: 'a', sql: PAGE, options: {} } });
  }

  // The delay is measured in CPU time of the loops, which does not depend on the load of the machine.
  let longestMs = 0;
  for (const until = Date.now() + 1000; Date.now() < until;) {
    const before = server.threadCpuNs('loop');
    await server.root().ok('SELECT 1');
    longestMs = Math.max(longestMs, (server.threadCpuNs('loop') - before) / 1e6);
  }
  assert.ok(isSanitized || longestMs < 250, `${longestMs} ms`);
  await closeAll(sockets.map((socket) => socket.tcp));
});
