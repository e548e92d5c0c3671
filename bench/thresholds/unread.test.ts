// Checks how much the server's resident memory grows while clients leave its output unread, and for how long producing
// that output holds up an event loop.
import assert from 'node:assert/strict';
import type { Socket as TcpSocket } from 'node:net';
import { test } from 'node:test';
import { Raw } from '../../tests/it/lib/frames.js';
import { groupOf, startGroups, stopGroups } from '../../tests/it/lib/groups.js';
import { type Endpoint, endpoints, type Owner, PAGE } from '../../tests/it/lib/large_outputs.js';
import { growthDuring } from '../../tests/it/lib/large_results.js';
import { shardOf } from '../../tests/it/lib/moves.js';
import { eventually, sleep } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { settle } from '../../tests/it/lib/settle.js';
import {
  type Attack,
  assertLarge,
  attack,
  BUDGET,
  closeAll,
  owner,
  RESULT,
  server,
} from '../../tests/it/lib/stalled_clients.js';
import { query, Wire } from '../../tests/it/lib/wire.js';
import { Socket } from '../../tests/it/lib/ws.js';

/** Restarts the server first, because memory that earlier tests have freed would hide the growth. */
async function assertBounded(endpoint: Endpoint, attacks: Attack[]): Promise<number> {
  await server.restart();
  for (const part of endpoint.parts ?? [endpoint]) await assertLarge(part);
  const growth = await growthDuring(server, async () => {
    for (const each of attacks) await attack(endpoint, each);
  });
  assert.ok(growth <= 2 * BUDGET, `the server grew by ${growth >> 20} MB`);
  return growth;
}

test('unread results use at most twice the budget', async () => {
  await assertBounded(RESULT, [
    { sockets: 1, reads: false, proxied: false },
    { sockets: 60, reads: false, proxied: false },
  ]);
});

test('large results on many event loops use at most twice the budget', async (t) => {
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
  assert.ok(growth > budget / 4 && growth <= 2 * budget, `the server grew by ${growth >> 20} MB`);
});

for (const [name, sql] of Object.entries({
  'a row that is large as JSON': 'SELECT * FROM public.escaped',
  'many copies of a large value': `SELECT id, ${Array.from({ length: 100 }, (_, i) => `body AS c${i}`)} FROM public.escaped`,
})) {
  test(`stalled subscriptions to ${name} use at most twice the budget`, async (t) => {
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
      await settle(server);
    }).finally(() => sockets.forEach((socket) => socket.ws.terminate()));
    t.diagnostic(`${growth >> 20} MB`);
    assert.ok(growth <= 2 * BUDGET, `the server grew by ${growth >> 20} MB`);
  });
}

// Each round has a restarted server, because the allocator's free memory and the rows that `provoke` writes add up.
const rounds = [false, true].flatMap((reads) =>
  [false, true].map((proxied) => [1, 100].map((sockets) => ({ sockets, reads, proxied }))),
);
for (const [name, endpoint] of Object.entries(endpoints)) {
  test(`${name}: many stalled clients use at most twice the budget`, async (t) => {
    const growth = await assertBounded(endpoint, [{ sockets: 100, reads: false, proxied: false }]);
    t.diagnostic(`${growth >> 20} MB`);
  });
  test(`${name}: slow and stalled clients use at most twice the budget`, async (t) => {
    for (const round of rounds) t.diagnostic(`${(await assertBounded(endpoint, round)) >> 20} MB`);
  });
}

test('a node that relays WebSockets to another group grows by at most twice the budget', async (t) => {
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
    await settle([home, relay]);
  });
  t.diagnostic(`${growth >> 20} MB`);
  assert.ok(growth <= 2 * BUDGET, `the node grew by ${growth >> 20} MB`);

  sockets.forEach((socket) => socket.destroy());
  await eventually(async () => {
    const honest = await Socket.open(eve);
    honest.subscribe('page', PAGE, {});
    await honest.find((m) => m.type === 'initial_data_batch').finally(() => honest.close());
  });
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
  assert.ok(longestMs < 250, `${longestMs} ms`);
  await closeAll(sockets.map((socket) => socket.tcp));
});

test('the output of COPY is produced only as the client reads it', async () => {
  const wire = await Wire.connect(server, { user: 'admin' });
  await wire.rows('SELECT 1 FROM generate_series(1, 6000)');
  const growth = await growthDuring(server, async () => {
    wire.send(query(`COPY (SELECT NULL FROM generate_series(1, 6000)) TO STDOUT (NULL '${'n'.repeat(24_000)}')`));
    await wire.until('d');
    wire.socket.pause();
    await sleep(500);
  });
  assert.ok(growth < 64 << 20, `the server grew by ${growth >> 20} MB for a result of 144 MB`);
  wire.close();
});
