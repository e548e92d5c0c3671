// Tests that subscribers that read slowly, receive a flood of changes or never read do not delay other subscribers, and
// use a bounded amount of server memory.
//
// Latencies are printed for manual comparison. The asserted limits are loose enough to hold on a busy machine.
//
// Runs alone: it compares latencies.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { Socket as NodeSocket } from 'node:net';
import { after, before } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { Copy, canonical } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { assertTiming, eventually, scaled } from '../lib/random.js';
import { Server, underTsan } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Throttle } from '../lib/throttle.js';
import { Socket, type Change } from '../lib/ws.js';

const changes = scaled(10_000);
const rows = 1000;
const batchSize = 100;
const MiB = 1 << 20;

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({
    config: {
      'server.workers': 1, // one event loop, shared by all connections
      'storage.durability': 'async',
      'websocket.client_timeout_secs': 4,
      'websocket.heartbeat_interval_secs': 1,
      'websocket.max_subscriptions_per_connection': 0,
      'rate_limit.max_subscriptions_per_user': 0,
    },
  });
  root = server.root();
  await root.message('CREATE NAMESPACE s');
});
after(async () => {
  await server.stop();
});

function memory(): number {
  return Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) * 1024;
}
function percentiles(ms: number[]): { p50: number; p99: number; n: number } {
  const sorted = [...ms].sort((a, b) => a - b);
  const at = (q: number) => Number(sorted[Math.floor((sorted.length - 1) * q)].toFixed(1));
  return { p50: at(0.5), p99: at(0.99), n: sorted.length };
}
async function fill(table: string): Promise<void> {
  await root.all(
    `DROP TABLE IF EXISTS ${table}; CREATE TABLE ${table} (id INT PRIMARY KEY, v INT, text TEXT) ` +
      "WITH (TYPE = 'SHARED')",
  );
  await root.ok(`INSERT INTO ${table} SELECT i, 0, repeat('text ', 400) FROM generate_series(0, ${rows - 1}) AS g(i)`);
}

// A group of subscribers to one row, which is updated between the other writes. Measures the latency from each
// statement to its event, and checks that all events arrive in order.
class Watchers {
  readonly ms: number[] = [];
  private ordered = true;
  private readonly sent = new Map<number, number>();
  private n = 0;
  private constructor(
    readonly table: string,
    readonly sockets: Socket[],
  ) {}
  static async open(table: string, count: number): Promise<Watchers> {
    await root.ok(`INSERT INTO ${table} VALUES (-1, 0, '')`);
    const sockets = await Promise.all(Array.from({ length: count }, () => Socket.open(root, { keep: false })));
    const watchers = new Watchers(table, sockets);
    for (const [i, socket] of sockets.entries()) {
      let last = 0;
      const ready = new Promise<void>((done) => {
        socket.handlers.set(`w${i}`, (m) => {
          if (m.type === 'subscription_ack') {
            return done();
          }
          const v = (m as Change).rows![0].v as number;
          watchers.ordered &&= v === ++last;
          watchers.ms.push(performance.now() - watchers.sent.get(v)!);
        });
      });
      socket.subscribe(`w${i}`, `SELECT id, v FROM ${table} WHERE id = -1`);
      await ready;
    }
    return watchers;
  }
  async write(): Promise<void> {
    this.sent.set(++this.n, performance.now());
    await root.ok(`UPDATE ${this.table} SET v = ${this.n} WHERE id = -1`);
  }
  async close(): Promise<ReturnType<typeof percentiles>> {
    await eventually(() =>
      assert.equal(this.ms.length, this.n * this.sockets.length, 'every watcher saw every change'),
    );
    assert.ok(this.ordered, 'each change once, in order');
    await Promise.all(this.sockets.map((socket) => socket.close()));
    return percentiles(this.ms);
  }
}

// Updates `n` rows in batches of 100, and updates the watched row after each batch. Returns the peak growth of the
// server's resident memory in bytes.
async function write(table: string, watchers: Watchers, n: number): Promise<number> {
  const start = memory();
  let peak = start;
  for (let done = 0; done < n; done += batchSize) {
    const from = done % rows;
    await root.ok(`UPDATE ${table} SET v = v + 1 WHERE id BETWEEN ${from} AND ${from + batchSize - 1}`);
    await watchers.write();
    peak = Math.max(peak, memory());
  }
  return peak - start;
}

test(`a 1 KB/s reader does not delay others during ${changes} changes`, { timeout: 900_000 }, async (t) => {
  const run = async (slow: boolean) => {
    await fill('s.t');
    const throttle = await Throttle.start(root, 1e6);
    const copy = new Copy(
      throttle.client(root),
      'slow',
      'SELECT * FROM s.t',
      'pk',
      {},
      { keep: false, path: '/v1/ws?compress=false' },
    );
    const alive = setInterval(() => copy.socket?.send({ type: 'ping' }), 1000);
    const stop = () => {
      clearInterval(alive);
      copy.disconnect();
      throttle.stop();
    };
    t.after(stop);
    if (slow) {
      await copy.connect();
      throttle.bytesPerSecond = 1024;
    }
    const watchers = await Watchers.open('s.t', 8);
    const grown = await write('s.t', watchers, changes);
    const latency = await watchers.close();
    const read = copy.changes;
    throttle.bytesPerSecond = Infinity;
    if (slow) {
      assert.ok(read < changes / 10, `the slow reader already received ${read} changes`);
      const expected = canonical(await root.objects('SELECT * FROM s.t'));
      // A failing assert.deepEqual would spend seconds on the difference of 2 MB of rows. The client would send no
      // pings during that time, and the server would disconnect it.
      const isDone = () => copy.socket!.closed !== undefined || isDeepStrictEqual(copy.snapshot(), expected);
      await eventually(() => assert.ok(isDone(), 'the slow reader has not caught up'));
      assert.equal(copy.socket!.closed, undefined);
    }
    stop();
    console.log(
      `${slow ? 'with' : 'without'} a slow reader: ${JSON.stringify(latency)} ms, memory ` +
        `+${(grown / MiB).toFixed(0)} MiB${slow ? `; the reader received ${read} changes` : ''}`,
    );
    return { latency, grown };
  };
  await run(false); // warm-up run
  const alone = await run(false);
  const loaded = await run(true);
  assertTiming(loaded.latency.p99 < 10 * alone.latency.p99 + 250, 'others wait for the slow reader');
  // Buffering the unread changes, at 2 KB each, would add tens of MiB.
  assert.ok(loaded.grown < alone.grown + 16 * MiB, 'unread changes are buffered without a limit');
});

test('a connection with 1,000 busy subscriptions does not delay others', { timeout: 300_000 }, async (t) => {
  const run = async (flooded: number) => {
    await fill('s.f');
    const socket = await Socket.open(root, { path: '/v1/ws?compress=false' });
    for (let i = 0; i < flooded; i++) {
      socket.subscribe(`f${i}`, 'SELECT id, v FROM s.f');
    }
    await socket.take(flooded);
    // From here on, the socket is drained without parsing, so that the test process spends no time on the messages.
    const tcp = (socket.ws as unknown as { _socket: NodeSocket })._socket;
    let bytes = 0;
    tcp.removeAllListeners('data').on('data', (chunk: Buffer) => (bytes += chunk.length));
    const alive = setInterval(() => socket.send({ type: 'ping' }), 1000);
    t.after(() => clearInterval(alive));
    const watchers = await Watchers.open('s.f', 8);
    for (let i = 0; i < scaled(50); i++) {
      await root.ok(`UPDATE s.f SET v = v + 1 WHERE id = ${i % rows}`);
      await watchers.write();
    }
    const latency = await watchers.close();
    if (flooded > 0) {
      await eventually(() =>
        assert.ok(bytes > scaled(50) * 1000 * 100, 'the flooded subscriptions received too little'),
      );
    }
    clearInterval(alive);
    socket.drop();
    console.log(
      `with ${flooded} flooded subscriptions: ${JSON.stringify(latency)} ms; they received ` +
        `${(bytes / MiB).toFixed(0)} MiB`,
    );
    return { latency };
  };
  const alone = await run(0);
  const loaded = await run(1000);
  assertTiming(loaded.latency.p99 < 10 * alone.latency.p99 + 500, 'others wait for the flooded connection');
});

test('stalled readers are disconnected, and their memory is released', {
  list: 'qualify',
  timeout: 120_000,
}, async () => {
  // A STREAM table evicts old rows, so any lasting memory growth is caused by the readers.
  await root.message(
    "CREATE TABLE s.n (id INT, text TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600, MAX_BUFFER = 100)",
  );
  const readers = 30;
  const live = async () =>
    Number(await root.value("SELECT count(*) FROM system.live WHERE namespace_id = 's' AND table_name = 'n'"));
  const cycle = async () => {
    const sockets = await Promise.all(
      Array.from({ length: readers }, () => Socket.open(root, { keep: false, path: '/v1/ws?compress=false' })),
    );
    sockets.forEach((socket, i) => socket.subscribe(`deaf${i}`, 'SELECT * FROM s.n')); // Distinct subscription ids keep the server from sharing encoded messages.
    await eventually(async () => assert.equal(await live(), readers));
    const start = memory();
    sockets.forEach((socket) => socket.ws.pause());
    let peak = start;
    for (let i = 0; i < 40; i++) {
      await root.ok(`INSERT INTO s.n SELECT i, repeat('text ', 400) FROM generate_series(1, 100) AS g(i)`);
      peak = Math.max(peak, memory());
    }
    await eventually(async () => assert.equal(await live(), 0));
    sockets.forEach((socket) => socket.drop());
    return { start, peak };
  };
  const cycles = [await cycle(), await cycle(), await cycle(), await cycle()];
  const shown = cycles.map((c) => [c.start, c.peak].map((n) => (n / MiB).toFixed(0)).join(' to '));
  console.log(`${readers} stalled readers, 8 MiB each: server memory rose from ${shown.join(', then ')} MiB`);
  if (underTsan) {
    return; // The remaining assertions measure memory, which ThreadSanitizer inflates.
  }
  assert.ok(cycles[0].peak - cycles[0].start < readers * 3 * MiB, 'a stalled reader uses far more than 1 MiB');
  assert.ok(cycles[3].peak - cycles[0].peak < 16 * MiB, 'later readers do not reuse the released memory');
});
