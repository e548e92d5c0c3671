// Tests the `sync` request: when `synced` arrives, the client has received every change that was committed before the
// request, even under load.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { canonical, Copy } from '../lib/copy.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import type { Client, Row } from '../lib/http.js';
import { scaled, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock } from '../lib/stopped_clock.js';
import { test } from '../lib/test.js';
import { Throttle } from '../lib/throttle.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: { 'storage.durability': 'async' } });
  root = server.root();
  await root.all(`CREATE NAMESPACE s;
    CREATE TABLE s.t (id INT PRIMARY KEY, v BIGINT, text TEXT) WITH (TYPE = 'SHARED');
    CREATE TABLE s.quiet (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')`);
});
after(async () => {
  await server.stop();
});

const isSynced = (id: number) => (m: { type: string; id?: unknown }) => m.type === 'synced' && m.id === id;

test('synced arrives after pending changes, and also if there are none', async () => {
  const socket = await Socket.open(root);
  socket.send({ type: 'sync', id: 7 }); // The socket has no subscriptions yet.
  await socket.find(isSynced(7));
  socket.subscribe('q', 'SELECT id FROM s.quiet');
  socket.subscribe('n', 'SELECT count(*) AS n FROM s.quiet');
  await socket.find((m) => m.type === 'subscription_ack' && m.subscription_id === 'n');
  await root.ok('INSERT INTO s.quiet VALUES (1)');
  socket.send({ type: 'sync', id: 8 });
  await socket.find(isSynced(8));
  const before = socket.messages.slice(0, -1);
  assert.ok(before.some((m) => m.subscription_id === 'q' && m.change_type === 'insert'));
  assert.ok(before.some((m) => m.subscription_id === 'n' && JSON.stringify(m).includes('"n":"1"')));
  const length = socket.messages.length;
  socket.send({ type: 'sync', id: 9 });
  socket.send({ type: 'sync', id: '9007199254740993' }); // the smallest integer that a double cannot represent
  await socket.find((m) => m.type === 'synced' && m.id !== 9, length);
  assert.equal(socket.messages.length, length + 2);
  assert.match(socket.raw.at(-1)!.text, /"id":9007199254740993}/);
  await socket.close();
});

test('sync is rejected without authentication, without an id, or if too many are pending', async () => {
  const socket = await Socket.open(root, { header: false });
  socket.send({ type: 'sync', id: 1 });
  await socket.find((m) => m.code === 'AUTH_REQUIRED');
  await socket.close();

  const busy = await Socket.open(root);
  busy.send({ type: 'sync' });
  await busy.find((m) => m.code === 'PROTOCOL' && /"id" is missing/.test(String(m.message)));
  await root.ok('INSERT INTO s.quiet SELECT i FROM generate_series(10, 500) AS g(i)');
  busy.subscribe('slow', 'SELECT count(*) AS n FROM s.quiet a, s.quiet b, s.quiet c WHERE a.id + b.id * c.id = 5');
  for (let id = 1; id <= 1001; id++) {
    busy.send({ type: 'sync', id });
  }
  await busy.find((m) => m.code === 'RATE_LIMIT_EXCEEDED');
  assert.ok(!busy.messages.some((m) => m.type === 'synced'), 'the slow query is still running');
  busy.unsubscribe('slow'); // Ending the slow live query completes the pending sync requests.
  await busy.find(isSynced(1000));
  await busy.close();
});

// Alternates SELECT and sync until `until` returns true, and returns the number of rounds. Values only increase, so a
// subscriber's rows are correct if none has a lower value than in the preceding SELECT. The SELECT sees committed rows
// that may not have been delivered to any subscriber yet.
async function check(copies: Copy[], socket: Socket, pending: Map<number, () => void>, until: () => boolean) {
  let rounds = 0;
  while (!until()) {
    const seen = await root.rows('SELECT id, v FROM s.t');
    const sum = seen.reduce((n, [, v]) => n + Number(v), 0);
    const id = ++rounds;
    // The subscribers' rows are captured inside the `synced` handler, because the next message may start a resync,
    // which discards them.
    const held = await new Promise<Row[][]>((done) => {
      pending.set(id, () => done(copies.map((copy) => [...copy.rows.values()])));
      socket.send({ type: 'sync', id });
    });
    for (const [i, copy] of copies.entries()) {
      const rows = held[i];
      if (copy.id === 'sum') {
        assert.ok(Number(rows[0].n) >= sum, `sync ${id}: the sum is ${JSON.stringify(rows[0])}, was ${sum}`);
        continue;
      }
      const has = new Map(rows.map((row) => [row.id, BigInt(row.v as string)]));
      const late = seen.filter(([row, v]) => (has.get(row) ?? -1n) < BigInt(v as string));
      assert.deepEqual(late, [], `sync ${id}: ${copy.id} is behind`);
    }
    await sleep(1); // varies the timing of the sync requests
  }
  return rounds;
}

test('sync holds under load, including for readers that fall behind', {
  list: 'test-long',
  singleGroup: 'server internals',
}, async () => {
  const text = 'x'.repeat(2000);
  await root.ok(`INSERT INTO s.t SELECT i, 0, '${text}' FROM generate_series(1, 200) AS g(i)`);
  let updatesLeft = scaled(600);
  const over = () => updatesLeft <= 0;
  const writers = Array.from({ length: 4 }, async (_, w) => {
    for (let n = 0; updatesLeft-- > 0; n++) {
      const first = ((n * 7 + w * 50) % 160) + 1;
      await root.ok(`UPDATE s.t SET v = v + 1 WHERE id BETWEEN ${first} AND ${first + 40}`);
    }
  });
  const throttle = await Throttle.start(root, 2 << 20); // slower than the write rate
  const readers = [root, throttle.client(root)].map(async (client) => {
    const socket = await Socket.open(client, { keep: false, path: '/v1/ws?compress=false' });
    const pending = new Map<number, () => void>();
    socket.onMessage = (m) => (m.type === 'synced' ? pending.get(m.id as number)?.() : undefined);
    const copies = [
      new Copy(client, 'rows', 'SELECT id, v, text FROM s.t', 'pk'),
      new Copy(client, 'sum', 'SELECT sum(v) AS n FROM s.t', 'row'),
      new Copy(client, 'top', 'SELECT id, v FROM s.t ORDER BY v DESC LIMIT 200', 'pk'),
    ];
    copies.forEach((copy) => copy.attach(socket)); // The first sync requests arrive during the initial load.
    const rounds = await check(copies, socket, pending, over);
    socket.drop();
    return rounds;
  });
  const rounds = await Promise.all(readers);
  await Promise.all(writers);
  throttle.stop();
  const behind = await root.value("SELECT metric_value FROM system.stats WHERE metric_name = 'live_catch_ups'");
  console.log(`${rounds.join(' and ')} syncs; subscriptions fell behind ${behind} times`);
  assert.ok(Number(behind) > 0, 'no subscription fell behind');
});

test('a subscription can resume from the highest _seq of a SELECT result', async () => {
  await root.all(`DROP TABLE IF EXISTS s.w; CREATE TABLE s.w (id INT PRIMARY KEY, v INT) WITH (TYPE = 'SHARED');
    INSERT INTO s.w SELECT i, 0 FROM generate_series(1, 300) AS g(i)`);
  let writing = true;
  const writers = Array.from({ length: 4 }, async (_, w) => {
    for (let n = w * 1000; writing; n++) {
      const id = (n * 7) % 300;
      await root.all(`UPDATE s.w SET v = v + 1 WHERE id BETWEEN ${id} AND ${id + 9}; DELETE FROM s.w WHERE id = ${id};
        INSERT INTO s.w VALUES (${id}, ${n}) ON CONFLICT DO NOTHING`);
    }
  });
  const socket = await Socket.open(root, { keep: false });
  const copies: Copy[] = [];
  for (let i = 0; i < scaled(12); i++) {
    const copy = new Copy(root, `c${i}`, 'SELECT id, v FROM s.w WHERE v % 3 > 0', 'pk');
    for (const row of await root.objects('SELECT id, v, _seq FROM s.w WHERE v % 3 > 0')) {
      const seq = BigInt(row._seq as string);
      copy.rows.set(JSON.stringify([row.id]), row);
      copy.cursor = copy.cursor !== undefined && copy.cursor > seq ? copy.cursor : seq;
    }
    await copy.connect(socket);
    copies.push(copy);
  }
  writing = false;
  await Promise.all(writers);
  const expected = canonical(await root.objects('SELECT id, v, _seq FROM s.w WHERE v % 3 > 0'));
  await new Promise<void>((done) => {
    socket.handlers.set('', () => done());
    socket.send({ type: 'sync', id: 1 });
  });
  for (const copy of copies) {
    assert.deepEqual(copy.snapshot(), expected, copy.id);
    assert.equal(copy.resyncs, 0);
  }
  socket.drop();
});

test('a ping does not wait for the writer threads, but detects a stuck one', {
  singleGroup: 'server internals',
}, async () => {
  await using clock = await startWithStoppedClock({ env: replaceableFaults });
  const node = clock.server;
  await node.root().ok('CREATE SHARED TABLE t (id INT)');
  const socket = await Socket.open(node.root());
  socket.subscribe('t', 'SELECT id FROM t');

  /** Sends a ping while a writer is stuck in a commit. Returns the types of the messages that follow. */
  async function pingDuringCommit(beforeRelease: (from: number) => Promise<unknown>): Promise<string[]> {
    const from = socket.messages.length;
    const commit = await hold([node], 'store.commit');
    const write = node.root().ok('INSERT INTO t VALUES (1)');
    await commit.reached();
    socket.send({ type: 'sync', id: 0 });
    await beforeRelease(from);
    await commit.release();
    await write;
    return (await socket.take(2, undefined, from)).map((m) => m.type);
  }

  // For one second, a ping relies on the previous request that has reached the writers.
  await socket.sync();
  assert.deepEqual(await pingDuringCommit((from) => socket.find(isSynced(0), from)), ['synced', 'change']);
  await clock.advance(1000);
  assert.deepEqual(await pingDuringCommit(() => socket.ping()), ['change', 'synced']);
  await socket.close();
});
