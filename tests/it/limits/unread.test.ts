// Tests that unsent output counts against its user's budget, and that it waits without being lost.
// bench/thresholds/unread.test.ts measures the server's memory for every endpoint.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { endpoints, exempt, PAGE, publishNews, ROWS } from '../lib/large_outputs.js';
import { readIds } from '../lib/large_results.js';
import { eventually, sleep } from '../lib/random.js';
import { settle } from '../lib/settle.js';
import {
  assertLarge,
  attack,
  BUDGET,
  closeAll,
  owner,
  RESULT,
  request,
  server,
  subscriptions,
} from '../lib/stalled_clients.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { workOf } from '../lib/work.js';
import { Socket } from '../lib/ws.js';

test('unread results are charged, and use at most twice the budget', async () => {
  await assertLarge(RESULT);
  for (const sockets of [1, 60]) {
    const { peakBytes } = await workOf(server, () => attack(RESULT, { sockets, reads: false, proxied: false }));
    assert.ok(peakBytes > BUDGET / 32 && peakBytes <= 2 * BUDGET, `${peakBytes >> 20} MB for ${sockets} sockets`);
  }
});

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
  await settle(server);

  socket.ws.resume();
  listener.socket.resume();
  for (let i = 0; i < ROWS; i++) assert.equal((await listener.next())?.letter, 'A');
  const count = (id: string) =>
    socket.messages.filter((m) => m.id === id).flatMap((m) => (m.messages ?? []) as unknown[]).length;
  await eventually(() => assert.deepEqual(ids.map(count), Array(ids.length).fill(ROWS)));
  listener.close();
  await socket.close();
});

test("a result that has waited five seconds closes its user's stalled connections", {
  list: 'test-long',
  timeout: 120_000,
}, async () => {
  // The oldest one uses another protocol.
  const [oldest] = await request(endpoints['SQL over HTTP'], server.port, 1, 8);
  await settle(server);
  await sleep(1000); // longer than the interval at which the server notices progress
  const stalled = await request(RESULT, server.port, 30, 8);
  await settle(server);

  const honest = await Socket.open(owner.client);
  honest.subscribe('page', PAGE, {});
  await honest.find((m) => m.type === 'initial_data_batch');
  await eventually(async () => assert.ok((await subscriptions()) < 30 * 8));
  oldest.resume();
  await eventually(() => assert.ok(oldest.destroyed), 3000);
  await honest.close();
  await closeAll(stalled);
});
