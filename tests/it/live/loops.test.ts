// Tests results that the viewers on many event loops share, and the early updates of maintained results.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before, beforeEach, type TestContext } from 'node:test';
import { Copy, canonical } from '../lib/copy.js';
import { armRunning, hold, replaceableFaults } from '../lib/faults.js';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { startWithStoppedClock, type StoppedClock } from '../lib/stopped_clock.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const VIEWERS = 12;
const INTERVAL_MS = 50;
const config = {
  'server.workers': 16,
  'execution.query_threads': 8,
  'rate_limit.max_queries_per_sec': 0,
  'rate_limit.max_messages_per_sec': 0,
};

let server: Server;
let root: Client;
let users: Client[];
let rooms = 0;

/** Creates the users and tables on a server, which the following tests use. */
async function use(started: Server): Promise<void> {
  server = started;
  root = server.root();
  users = await Promise.all(Array.from({ length: VIEWERS }, (_, i) => server.createUser(`user${i}`)));
  await root.all(`
    CREATE TABLE members (room INT, user_id TEXT, PRIMARY KEY (room, user_id));
    CREATE TABLE messages (id SERIAL PRIMARY KEY, room INT, body TEXT);
    CREATE INDEX ON messages (room, id);
    CREATE POLICY see ON members FOR SELECT USING (user_id = CURRENT_USER());
    CREATE POLICY see ON messages FOR SELECT USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER()))`);
}
before(async () => use(await Server.start({ config, env: replaceableFaults })));
after(() => server.stop());

const readCounter = async (name: string) => (await scrape(server.url)).get(name)!;
const countRuns = () => readCounter('live_runs_total');

/** Creates a room of all users, with one message. */
async function createRoom(t: TestContext) {
  const id = ++rooms;
  const sql = `SELECT id, body FROM messages WHERE room = ${id} ORDER BY id DESC LIMIT 5`;
  const send = (body: string) => root.ok('INSERT INTO messages (room, body) VALUES ($1, $2)', [id, body]);
  await root.ok(`INSERT INTO members SELECT ${id}, 'user' || i FROM generate_series(0, ${VIEWERS - 1}) i`);
  await send('first');
  t.after(() => armRunning([server], []));

  /** Subscribes on a new connection, which the kernel assigns to any event loop. */
  async function subscribe(user: Client, query = sql): Promise<Copy> {
    const copy = new Copy(user, 'list', query, 'auto');
    copy.attach(await Socket.open(user));
    t.after(() => copy.socket?.drop());
    return copy;
  }
  async function view(user: Client, query = sql): Promise<Copy> {
    const copy = await subscribe(user, query);
    await copy.untilReady();
    return copy;
  }
  return { id, sql, send, subscribe, view };
}

async function assertCurrent(copies: Copy[]): Promise<void> {
  for (const copy of copies) {
    await copy.socket!.sync();
    assert.deepEqual([copy.error, copy.anomalies], [undefined, []]);
    assert.deepEqual(copy.snapshot(), canonical(await copy.client.objects(copy.sql)));
  }
}
const hasReceived = (copy: Copy, text: string) => JSON.stringify(copy.socket!.messages).includes(text);

test('one run serves all event loops, also after the first viewers have left', async (t) => {
  const room = await createRoom(t);
  const copies: Copy[] = [];
  for (const user of users) copies.push(await room.view(user));
  await assertCurrent(copies);

  while (copies.length > 0) {
    const runs = await countRuns();
    await room.send(`for ${copies.length}`);
    await assertCurrent(copies);
    assert.ok((await countRuns()) - runs <= 2, 'a message causes a run, and at most one more for new watches');
    const leaving = copies.shift()!;
    assert.equal(leaving.resyncs, 0);
    await leaving.socket!.close();
  }
});

test('viewers who join between migrations share one result', async (t) => {
  const room = await createRoom(t);
  const copies: Copy[] = [];
  for (const [i, user] of users.slice(0, 5).entries()) {
    copies.push(await room.view(user));
    await root.ok(`CREATE TABLE unrelated${i} (id INT PRIMARY KEY)`);
    await room.send(`after ${i}`);
    await assertCurrent(copies);
  }
  const runs = await countRuns();
  await room.send('last');
  await assertCurrent(copies);
  assert.ok((await countRuns()) - runs <= 2);
});

test('a plan that is bound after a migration is charged', async (t) => {
  const room = await createRoom(t);
  const filter = Array(600).fill('id + id * room > id - room').join(' OR ');
  const before = await readCounter('users_memory_bytes');
  const copy = await room.view(root, `SELECT id FROM messages WHERE room = ${room.id} AND (${filter}) LIMIT 5`);
  const first = (await readCounter('users_memory_bytes')) - before;
  await root.ok('CREATE TABLE unrelated (id INT PRIMARY KEY)');
  await room.send('second');
  await assertCurrent([copy]);
  assert.ok((await readCounter('users_memory_bytes')) - before > 1.5 * first);
});

test('a viewer who joins during a run receives the rows of a later one', async (t) => {
  for (const point of ['live.run', 'live.result']) {
    const { sql, send, subscribe, view } = await createRoom(t);
    const first = await view(root);
    const step = await hold([server], point);
    await send('second');
    await step.reached();
    await send('third');
    const late = await subscribe(root);
    await eventually(async () => {
      assert.equal(await root.value('SELECT count(*)::INT FROM system.live WHERE query = $1', [sql]), 2);
    });
    await step.release();
    await late.untilReady();
    assert.match(JSON.stringify(late.socket!.messages.find(({ type }) => type === 'initial_data_batch')), /third/);
    await assertCurrent([first, late]);
  }
});

test('waiting updates arrive in order, and end at the removal of a viewer', async (t) => {
  const room = await createRoom(t);
  const copies = await Promise.all(users.map((user) => room.view(user)));
  await assertCurrent(copies);
  const runAfter = async (write: () => Promise<unknown>) => {
    const runs = await countRuns();
    await write();
    await eventually(async () => assert.ok((await countRuns()) > runs));
  };

  const step = await hold([server], 'live.notice', '+');
  for (let i = 0; i < 6; i++) await runAfter(() => room.send(`public ${i}`));
  await runAfter(() => root.ok(`DELETE FROM members WHERE room = ${room.id} AND user_id = 'user0'`));
  await runAfter(() => room.send('secret'));
  assert.ok(!copies.some((copy) => hasReceived(copy, 'public')));
  await step.release();

  await assertCurrent(copies);
  assert.deepEqual(
    copies.map((copy) => [hasReceived(copy, 'secret'), copy.resyncs]),
    copies.map((_, i) => [i > 0, 0]),
  );
});

test('an event loop that is far behind receives the newest rows instead of all differences', async (t) => {
  const room = await createRoom(t);
  const copy = await room.view(users[0]);
  const step = await hold([server], 'live.notice', '+');
  for (let i = 0; i < 8; i++) {
    const runs = await countRuns();
    await room.send(`large ${i} `.padEnd(200_000, 'x'));
    await eventually(async () => assert.ok((await countRuns()) > runs));
  }
  await step.release();
  await assertCurrent([copy]);
  assert.deepEqual([copy.resyncs, hasReceived(copy, 'large 0')], [1, false]);
});

test('the differences that wait for an event loop have a common limit, which spares small ones', async (t) => {
  const [room, other] = [await createRoom(t), await createRoom(t)];
  const small = await other.view(users[1]);
  const large = Array.from({ length: 80 }, (_, i) => {
    const sql = `SELECT id, repeat(body, ${900_000 + i}) FROM messages WHERE room = ${room.id} AND length(body) = 1`;
    return new Copy(root, `large${i}`, `${sql} LIMIT 1`, 'auto');
  });
  const socket = await Socket.open(root, { path: '/v1/ws', keep: false });
  t.after(() => socket.drop());
  for (const copy of large) await copy.connect(socket);

  const runs = await countRuns();
  const step = await hold([server], 'live.notice', '+');
  await room.send('x');
  await eventually(async () => assert.ok((await countRuns()) >= runs + large.length));
  await other.send('second');
  const dropped = await readCounter('live_catch_ups_total');
  await step.release();
  await assertCurrent([small]);
  await eventually(() => assert.ok(large.every((copy) => copy.rows.size === 1)));

  // A subscription that has overflowed its socket is counted, but one whose differences were discarded is not.
  const resyncs = large.reduce((sum, copy) => sum + copy.resyncs, 0);
  assert.ok(resyncs > (await readCounter('live_catch_ups_total')) - dropped);
  assert.equal(small.resyncs, 0);
});

test("a blocked event loop delays no other loop's viewers of a result that it has created", async (t) => {
  const [room, other] = [await createRoom(t), await createRoom(t)];
  const creator = await room.view(users[0]);
  const copies = await Promise.all(users.map((user) => room.view(user)));
  await assertCurrent([creator, ...copies]);

  // The creator's loop blocks at its next notice. The second list keeps it there, but lets the other loops pass.
  const step = await hold([server], 'live.notice');
  creator.socket!.subscribe('other', other.sql, {});
  await step.reached();
  await armRunning([server], ['live.notice:1000000=']);

  // Some of these requests can be assigned to the blocked loop.
  const insert = `INSERT INTO messages VALUES (-1, ${room.id}, 'meanwhile') ON CONFLICT DO NOTHING`;
  const inserts = Array.from({ length: 16 }, () => root.ok(insert));
  await eventually(() => assert.ok(copies.filter((copy) => hasReceived(copy, 'meanwhile')).length >= VIEWERS / 3));
  assert.ok(!hasReceived(creator, 'meanwhile'));
  await step.release();
  await Promise.all(inserts);
  await assertCurrent([creator, ...copies]);
});

/** Sends 100 messages, each after the previous one has arrived. With a stopped clock, each must skip the interval. */
async function assertEarly(send: (body: string) => Promise<unknown>, copy: Copy, padding = 0): Promise<void> {
  for (let i = 100; i < 200; i++) {
    await send(`quick ${i}`.padEnd(padding));
    await copy.socket!.sync();
    assert.ok(String(copy.snapshot()).includes(`quick ${i}`), `message ${i} was not sent before the sync`);
  }
  await assertCurrent([copy]);
}

/** Subscribes to `count` different results, which each message of the room changes. */
async function subscribeToResults(t: TestContext, user: Client, room: number, count: number) {
  const socket = await Socket.open(user);
  t.after(() => socket.drop());
  for (let i = 0; i < count; i++) {
    const hash = `md5(repeat(left(body, 5), ${i + 1}))`;
    socket.subscribe(`q${i}`, `SELECT id, ${hash} FROM messages WHERE room = ${room} ORDER BY id DESC LIMIT 1`, {});
  }
  await socket.sync();
  return socket;
}

// No interval ends in these tests, and an update costs only the server's estimate for its delivery.
describe('early updates', () => {
  let clock: StoppedClock;
  before(async () => {
    await server.stop();
    clock = await startWithStoppedClock({ config, env: replaceableFaults });
    await use(clock.server);
  });
  beforeEach(() => clock.advance(1000)); // restores the budgets
  after(() => clock.resume());

  test('cheap updates skip the interval, and complete runs do not', async (t) => {
    const room = await createRoom(t);
    const maintained = await room.view(users[0]);
    const complete = await room.view(
      root,
      `SELECT max(body) FROM messages WHERE room = ${room.id} HAVING stddev(id) > 0`,
    );
    await assertEarly(room.send, maintained, 8000);
    await complete.socket!.ping();
    assert.ok(complete.changes <= 2, `${complete.changes} changes`);
    await clock.advance(2 * INTERVAL_MS);
    await assertCurrent([maintained, complete]);
  });

  test("one account's backlog of runs stops no other's early updates", async (t) => {
    const [room, other] = [await createRoom(t), await createRoom(t)];
    const copy = await room.view(users[0]);
    await subscribeToResults(t, users[1], other.id, 40);
    await clock.advance(2 * INTERVAL_MS);

    // The hostile account's first four runs stay in the pool, so its other ones keep waiting.
    await armRunning([server], ['live.run:1=', 'live.run:4']);
    await other.send('second');
    await eventually(() => assert.match(server.log(), /fault point live\.run:4/));
    await armRunning([server], ['live.run:1000000=']);
    clock.jump(10); // The loop stops waiting for the rest of that batch.
    await assertEarly(room.send, copy);
  });

  test('the results of one account share one budget for early updates', async (t) => {
    const results = 8; // fewer than fill a batch, so no backlog stops their early updates
    const budget = 20_000 / (4 * 10); // 20 ms of saved time, and an update pays four times its 10 µs or more
    const room = await createRoom(t);
    await subscribeToResults(t, users[0], room.id, results);

    const runs = await countRuns();
    for (let i = 0; i < 100; i++) {
      await room.send('again');
      await settle(server); // Otherwise, one run could cover several messages.
    }
    const count = (await countRuns()) - runs;
    assert.ok(count > 2 * results && count <= budget + 2 * results, `${count} runs`);
  });

  test('a client that does not read gets no early updates', async (t) => {
    const room = await createRoom(t);
    const copy = await room.view(users[0]);
    copy.socket!.ws.pause();
    await eventually(async () => {
      await room.send(randomBytes(300_000).toString('base64'));
      await clock.advance(2 * INTERVAL_MS);
      assert.ok(await root.value("SELECT bool_or(status = 'catching_up') FROM system.live"));
    });

    await clock.advance(1000);
    const runs = await countRuns();
    for (let i = 0; i < 100; i++) await room.send('small');
    const count = (await countRuns()) - runs;
    assert.ok(count <= 4, `${count} runs`);
  });
});
