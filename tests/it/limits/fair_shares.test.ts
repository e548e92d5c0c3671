// Tests that a few users cannot take all the memory for queries or STREAM tables, or all the capacity for rerunning
// live queries.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { brief, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const MIB = 1 << 20;
let server: Server;
let root: Client, ben: Client, eve: Client;
before(async () => {
  server = await Server.start({
    config: {
      'limits.memory_bytes': 32 * MIB,
      'stream.max_memory_bytes': MIB,
      'execution.writers': 2,
      'execution.statement_timeout_ms': 0,
      'server.workers': 1,
    },
  });
  root = server.root();
  [ben, eve] = [await server.createUser('ben'), await server.createUser('eve')];
});
after(() => server.kill()); // the last test leaves long-running queries behind

const metric = async (name: string) => (await scrape(server.url)).get(name);

/** Declares cursors until the session's user has no memory left. */
async function fillMemory(wire: Wire): Promise<void> {
  for (let n = 0, rows = 16; rows >= 1; n++) {
    const reply = await wire.exec(
      `DECLARE c${n} CURSOR WITH HOLD FOR SELECT repeat('a', 60000) FROM generate_series(1, ${rows})`,
    );
    rows /= reply[0] === 'C DECLARE CURSOR' ? 1 : 4;
  }
}

test('when STREAM memory is full, small users can insert and the largest user loses its oldest rows', async () => {
  await root.all(`CREATE TABLE typing (id INT, b TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    CREATE TABLE cursors (id INT, b TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600)`);
  for (const from of [1, 601]) {
    await eve.ok(`INSERT INTO typing SELECT i, repeat('a', 1000) FROM generate_series(${from}, ${from + 599}) g(i)`);
  }
  const oldest = Number(await eve.value('SELECT min(id) FROM typing'));
  for (let i = 0; i < 3; i++) {
    await ben.ok(`INSERT INTO cursors VALUES (${i}, repeat('b', 20000))`);
  }
  await eventually(async () => assert.ok((await metric('stream_bytes')) <= MIB));
  assert.deepEqual(await ben.rows('SELECT id FROM cursors ORDER BY id'), [[0], [1], [2]]);
  const [min, max] = (await eve.rows('SELECT min(id), max(id) FROM typing'))[0].map(Number);
  assert.ok(min > oldest && min < oldest + 100 && max === 1200, `rows ${min} to ${max}`);
});

test('idle cursors are evicted when they hold the memory that other users need', async () => {
  const wires: Wire[] = [];
  for (let i = 0; i < 12; i++) {
    await server.createUser(`idle${i}`);
    const wire = await Wire.connect(server, { user: `idle${i}` });
    wires.push(wire);
    await fillMemory(wire);
  }
  assert.ok((await metric('users_memory_refused_total')) > 0);
  await eventually(() => ben.ok("SELECT repeat('b', 50000) FROM generate_series(1, 30)"));
  assert.deepEqual((await wires[0].until('none')).map(brief), ['E 53200']);
  wires.forEach((wire) => wire.close());
});

test('a user without memory does not end the subscriptions of others who share a live query', async () => {
  await root.all('CREATE TABLE board (id INT PRIMARY KEY, b TEXT); CREATE POLICY everyone ON board USING (TRUE)');
  const [first, second] = [await Socket.open(eve), await Socket.open(ben)];
  for (const socket of [first, second]) {
    socket.subscribe('b', 'SELECT id, b FROM board ORDER BY id LIMIT 100');
    await socket.take(1, 'b');
  }
  const wire = await Wire.connect(server, { user: 'eve' });
  await fillMemory(wire);
  await root.ok("INSERT INTO board SELECT i, repeat('a', 20000) FROM generate_series(1, 20) g(i)");
  const received = await second.find((m) => m.type === 'change' || m.type === 'error');
  assert.equal(received.type, 'change', JSON.stringify(received).slice(0, 300));
  wire.close();
  first.drop();
  second.drop();
});

test("the queries of one user's subscriptions have a memory limit", { list: 'test-long' }, async () => {
  await root.ok("CREATE TABLE listed (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  const socket = await Socket.open(eve);
  for (let i = 0, rejected = false; !rejected; i++) {
    assert.ok(i < 200, 'no subscription was rejected');
    socket.subscribe(`l${i}`, `SELECT id FROM listed WHERE id IN (${i}${',3'.repeat(6000)})`);
    const reply = await socket.find((m) => m.subscription_id === `l${i}`);
    rejected = JSON.stringify(reply).includes('exceed 75% of the per-user memory limit');
  }
  socket.drop();
  await eventually(async () => assert.equal(await metric('live_subscriptions'), 0));
});

test("slow live queries of one user do not stall another user's", async () => {
  await root.ok("CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  await eve.ok('INSERT INTO t SELECT i FROM generate_series(1, 1000) g(i)');
  const [slow, quick] = [await Socket.open(eve), await Socket.open(ben)];
  for (let i = 0; i < 32; i++) {
    slow.subscribe(`s${i}`, `SELECT count(*) FROM t a, t b, t c, t d WHERE a.id + b.id + c.id + d.id = -${i}`);
  }
  await eventually(async () => assert.equal(await metric('live_subscriptions'), 32));
  quick.subscribe('q', 'SELECT count(*) FROM t');
  await quick.take(1, 'q');
  await ben.ok('INSERT INTO t VALUES (1)');
  await quick.take(2, 'q');
  assert.deepEqual(
    slow.messages.filter((m) => m.subscription_id !== undefined),
    [],
  );
  slow.drop();
  quick.drop();
});
