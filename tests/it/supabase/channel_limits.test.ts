// Tests that the channels of one user or address cannot exhaust the server or disturb other users.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { eventually } from '../lib/random.js';
import { becomes, openSocket } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { publishableKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';

type Socket = Awaited<ReturnType<typeof openSocket>>;
type Context = { server: Server; ada: string; eve: string; open: (address?: string) => Promise<Socket> };

/** Runs `body` with a new server. With `stopsClock`, its rate limits never refill. */
async function deploy(settings: object, body: (context: Context) => Promise<void>, { stopsClock = false } = {}) {
  const config = { ...supabaseConfig, 'supabase.public_access': true, ...settings };
  await using owner = stopsClock ? await startWithStoppedClock({ config }) : await Server.start({ config });
  const server = owner instanceof Server ? owner : owner.server;
  const sockets: Socket[] = [];
  async function open(localAddress?: string) {
    sockets.push(await openSocket(server, `apikey=${publishableKey}`, { localAddress }));
    return sockets.at(-1)!;
  }
  try {
    await eventually(() => server.root().ok('SELECT * FROM dba.realtime_presences'));
    await server.root().all('CREATE SHARED TABLE t (id INT PRIMARY KEY, body TEXT); CREATE POLICY p ON t USING (true)');
    const [ada, eve] = [await server.createUser('ada'), await server.createUser('eve')];
    await body({ server, open, ada: ada.token, eve: eve.token });
  } finally {
    for (const socket of sockets) {
      socket.ws.terminate();
    }
  }
}

/** Sends a message, and returns 'ok' or the reason for its rejection. */
async function request(socket: Socket, event: string, payload: object, name?: string): Promise<string> {
  const { status, response } = await socket.find('ref', socket.send(event, payload, name));
  return response.reason ?? status;
}

const enter = (socket: Socket, access_token?: string, name?: string, config = {}) =>
  request(socket, 'phx_join', { access_token, config: { broadcast: { ack: true }, ...config } }, name);
const track = (socket: Socket, at: string, name?: string) =>
  request(socket, 'presence', { event: 'track', payload: { at } }, name);
const broadcast = (socket: Socket, length: number, payload = '') =>
  Promise.all(Array.from({ length }, () => request(socket, 'broadcast', { event: 'e', payload })));
const bindings = (...events: string[]) => ({
  postgres_changes: events.map((event) => ({ event, schema: 'public', table: 't' })),
});

test('channels, bindings and broadcasts are limited for each user or address', () =>
  deploy(
    { 'rate_limit.max_subscriptions_per_user': 2, 'rate_limit.max_queries_per_sec': 10 },
    async ({ open, ada, eve }) => {
      for (const [token, otherToken] of [[eve, ada], []]) {
        const [first, second] = [await open(), await open()];
        assert.equal(await enter(first, token, 'room', bindings('INSERT', 'UPDATE')), 'ok');
        assert.match(await enter(second, token, 'a', bindings('DELETE')), /too many subscriptions/);
        assert.equal(await enter(second, token, 'a'), 'ok');
        assert.match(await enter(second, token, 'b'), /at most 2 channels/);
        assert.match(String(await broadcast(first, 100)), /rate limit/);

        const other = await open('127.0.0.2');
        assert.equal(await enter(other, otherToken, 'room', bindings('*')), 'ok');
        assert.deepEqual(await broadcast(other, 1), ['ok']);
        first.ws.close();
        await becomes(() => enter(second, token, 'b', bindings('*')), 'ok');
      }
    },
  ));

test('a broadcast counts as more queries if it is large, or one of several', STOPS_CLOCK, () =>
  deploy(
    { 'rate_limit.max_queries_per_sec': 10 },
    async ({ server, open, ada, eve }) => {
      const socket = await open();
      await enter(socket, eve);
      assert.match(String(await broadcast(socket, 5, 'x'.repeat(20_000))), /^ok,.*rate limit/);

      const headers = { apikey: publishableKey, authorization: `Bearer ${ada}` };
      const body = JSON.stringify({ messages: Array(20).fill({ topic: 'room', event: 'e' }) });
      const post = () => fetch(`${server.url}/realtime/v1/api/broadcast`, { method: 'POST', headers, body });
      assert.match(String((await Promise.all(Array.from({ length: 5 }, post))).map((r) => r.status)), /429/);
    },
    { stopsClock: true },
  ),
);

test('a sender with many recipients delays only its own broadcasts and presences', () =>
  deploy({ 'server.workers': 1 }, async ({ open, ada, eve }) => {
    const [member, honest, sender] = [await open(), await open(), await open()];
    await enter(member, ada, 'room', { presence: {} });
    await enter(honest, ada);
    await enter(sender, eve, 'room', { broadcast: {} });
    const readers = await Promise.all(Array.from({ length: 300 }, () => open()));
    await Promise.all(readers.map((reader) => enter(reader, eve)));
    readers.forEach((reader) => reader.ws.pause());

    const count = 2000;
    for (let i = 0; i < count; i++) {
      sender.send('broadcast', { event: 'e', payload: i });
    }
    for (let round = 0; round < 4; round++) {
      for (let i = 0; i < 100; i++) {
        sender.send('presence', { event: 'track', payload: { at: 'x'.repeat(8000) } });
      }
      assert.equal(await track(sender, `round ${round}`), 'ok');
    }
    const received = () => member.messages.filter((m) => m.event === 'broadcast').map((m) => m.payload.payload);
    await broadcast(honest, 1, 'honest');
    await becomes(() => received().includes('honest'), true);
    assert.ok(received().indexOf('honest') < count, 'the broadcast waited for those of another user');

    readers.forEach((reader) => reader.ws.terminate());
    const numbers = Array.from({ length: count }, (_, i) => i);
    await becomes(() => received().filter((payload) => payload !== 'honest'), numbers);
    await becomes(() => /presence_state.*round 3/.test(JSON.stringify(member.messages.at(-1))), true);
  }));

test('presences are limited when they are tracked, and topics share their subscriptions', () =>
  deploy({}, async ({ server, open, eve }) => {
    const socket = await open();
    const topics = Array.from({ length: 17 }, (_, i) => `${i}`);
    const large = 'x'.repeat(8000);
    await Promise.all(topics.map((name) => enter(socket, eve, name)));
    const results = await Promise.all(topics.map((name) => track(socket, large, name)));
    assert.match(String(results), /^(ok,){16}the presences of this user exceed/);
    assert.equal(await request(socket, 'presence', { event: 'untrack' }, '16'), 'ok');
    socket.send('phx_leave', {}, '0');
    await becomes(() => track(socket, large, '16'), 'ok');
    assert.equal((await server.root().rows('SELECT 1 FROM system.live')).length, 2);

    await server.root().ok(`INSERT INTO dba.realtime_presences
      SELECT i::text, 'room', 'k', '{"at":"${large}"}' FROM generate_series(1, 270) i`);
    const visitor = await open();
    await enter(visitor, undefined, 'room', { presence: {} });
    await becomes(() => visitor.messages.some((m) => JSON.stringify(m).includes(large)), true);
    let at = '';
    await eventually(async () => {
      at += 'x';
      assert.match(await track(visitor, at), /presences of this topic/);
    });
  }));

test('a flood neither ends the channel of a stalled member nor fills the memory of streams', () =>
  deploy({}, async ({ server, open, ada, eve }) => {
    const [member, sender] = [await open(), await open()];
    await enter(member, ada, 'room', { ...bindings('*'), presence: {} });
    await enter(sender, eve, 'room', { presence: { key: 'eve' } });
    await member.find('event', 'presence_state');
    member.ws.pause();
    for (let i = 0; i < 8; i++) {
      assert.deepEqual(await broadcast(sender, 30, 'x'.repeat(60_000)), Array(30).fill('ok'));
    }
    assert.deepEqual(await server.root().rows('SELECT count(*) < 70 FROM dba.realtime_broadcasts'), [[true]]);

    await track(sender, 'home');
    await server.root().ok('INSERT INTO t VALUES (1)');
    member.ws.resume();
    await becomes(member.ids, [1]);
    await becomes(() => member.messages.some((m) => (m.payload.joins ?? m.payload).eve), true);
  }));

test('a slow member misses only the broadcasts of the callers that flood its topic', () =>
  deploy({}, async ({ server, open, ada, eve }) => {
    const [member, honest, first, second] = [await open(), await open(), await open(), await open()];
    await enter(member, ada, 'room', { presence: {} });
    await enter(honest, ada);
    await enter(first, eve);
    await enter(second, (await server.createUser('mallory')).token);
    await member.find('event', 'presence_state');
    member.ws.pause();

    const texts = Array.from({ length: 12 }, (_, i) => `honest ${i} ${'h'.repeat(5000)}`);
    for (const text of texts) {
      await Promise.all([
        broadcast(first, 12, 'x'.repeat(60_000)),
        broadcast(second, 12, 'x'.repeat(60_000)),
        ...Array.from({ length: 20 }, (_, i) => track(second, `${i}`.repeat(3000))),
      ]);
      await broadcast(first, 20, 'x'.repeat(4000));
      assert.deepEqual(await broadcast(honest, 1, text), ['ok']);
    }
    member.ws.resume();
    const received = () => member.messages.filter((m) => m.event === 'broadcast').map((m) => m.payload.payload);
    await becomes(() => received().filter((text) => text.startsWith('honest')), texts);
    assert.ok(received().filter((text) => text.length === 60_000).length < 24 * 12, 'the queue was never full');

    await broadcast(first, 1, 'again');
    await becomes(() => received().at(-1), 'again');
  }));

test("unread changes count toward their user's memory", () =>
  deploy({ 'limits.user_memory_bytes': 3 << 20 }, async ({ server, open, ada, eve }) => {
    const [reader, stalled] = [await open(), await open()];
    await reader.subscribe(ada, 't');
    await stalled.subscribe(eve, 't');
    stalled.ws.pause();
    let id = 0;
    while ((await server.root().rows(`SELECT 1 FROM system.live WHERE user_id = 'eve'`)).length > 0) {
      assert.ok(id < 500);
      await server.root().ok(`INSERT INTO t VALUES (${id++}, repeat('x', 100000))`);
    }
    stalled.ws.resume();
    assert.equal((await once(stalled.ws, 'close'))[0], 1008);
    await becomes(() => reader.ids().length, id);
  }));

test('slow filters end only their own channels when the copies of commits fill their memory', () =>
  deploy({}, async ({ server, open, ada, eve }) => {
    const root = server.root();
    for (const table of ['big', 'other']) {
      await root.all(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, body TEXT, n INT, at TIMESTAMPTZ DEFAULT now());
        CREATE POLICY p ON ${table} USING (at < now() + interval '1 day')`);
    }
    await root.ok(`INSERT INTO big (id, body) SELECT i, repeat('x', 100000) FROM generate_series(1, 18) i`);
    const [honest, slow] = [await open(), await open()];
    await honest.subscribe(ada, 'other');
    const postgres_changes = Array.from({ length: 90 }, (_, i) => ({
      event: 'UPDATE',
      schema: 'public',
      table: 'big',
      filter: `body=ilike.*y${i}*`,
    }));
    assert.equal(await enter(slow, eve, 'room', { postgres_changes }), 'ok');

    const ids = Array.from({ length: 40 }, (_, i) => i);
    for (const id of ids) {
      await root.ok(`UPDATE big SET n = ${id} WHERE true`);
      await root.ok(`INSERT INTO other (id) VALUES (${id})`);
    }
    await becomes(honest.ids, ids);
    await becomes(() => /timed out testing the policies/.test(JSON.stringify(slow.messages)), true);
  }));

test('a connection without an admitted join times out', { list: 'test-long' }, () =>
  deploy({ 'websocket.auth_timeout_secs': 1 }, async ({ open }) => {
    const [joined, idle] = [await open(), await open()];
    await enter(joined);
    await enter(idle, 'invalid');
    assert.equal((await once(idle.ws, 'close'))[0], 1008);
    assert.equal(await request(joined, 'heartbeat', {}), 'ok');
  }),
);
