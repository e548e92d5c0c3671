// Tests that the work caused by a commit is bounded for conditions of topic sources, live queries and STREAM tables.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { assertInPool } from '../lib/work.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client, ann: Client;
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 2, 'execution.statement_timeout_ms': 0 } });
  root = server.root();
  ann = await server.createUser('ann');
});
after(() => server.stop());

const metric = async (name: string) => (await scrape(server.url)).get(name);
const series = (n: number) => `FROM generate_series(1, ${n}) g(i)`;

/** Creates the table `t` and the topic `q` in a new namespace. */
async function create(ns: string, type: string): Promise<void> {
  await root.all(`CREATE NAMESPACE ${ns};
    CREATE TABLE ${ns}.t (id INT PRIMARY KEY, n INT, title TEXT) WITH (TYPE = ${type}); CREATE TOPIC ${ns}.q`);
}

test('conditions of topic sources are evaluated by the statement, not by the writer', async () => {
  await create('source', "'USER'");
  await root.ok("ALTER TOPIC source.q ADD SOURCE source.t ON INSERT WHERE title ~* '(help|asap).*(help|now).*!'");
  const rows = Array.from({ length: 400 }, (_, i) => `(${i}, 0, repeat('help ', 800) || '${i === 7 ? '!' : ''}')`);
  await assertInPool(server, () => ann.ok(`INSERT INTO source.t VALUES ${rows.join(', ')}`));
  const messages = await root.objects('CONSUME FROM source.q FROM 0');
  assert.deepEqual(
    messages.map((m) => JSON.parse(m.payload as string).id),
    [7],
  );
});

test('live queries read the rest of a large commit from storage', async () => {
  await create('live', "'USER'");
  const socket = await Socket.open(ann);
  for (let i = 0; i < 60; i++) {
    socket.subscribe(`s${i}`, `SELECT id FROM live.t WHERE id + ${i} = 4000`);
    await socket.take(1, `s${i}`);
  }
  const before = await metric('live_catch_ups_total');
  await ann.ok(`INSERT INTO live.t SELECT i ${series(4000)}`);
  await socket.find((m) => m.subscription_id === 's0' && JSON.stringify(m).includes('"id":4000'));
  assert.ok((await metric('live_catch_ups_total')) > before);
  await socket.close();
});

test('the writer does not encode one large message after another for the same user', async () => {
  await create('wide', "'USER'");
  const socket = await Socket.open(await server.createUser('wide'));
  for (const id of ['a', 'b']) {
    socket.subscribe(id, `SELECT title, title AS ${id} FROM wide.t`);
    await socket.take(1, id);
  }
  const before = await metric('live_catch_ups_total');
  await root.ok("EXECUTE AS USER 'wide' (INSERT INTO wide.t VALUES (1, 1, repeat(chr(1), 3000000)))");
  await eventually(async () => assert.ok((await metric('live_catch_ups_total')) > before));
  socket.drop();
});

test('an INSERT that exceeds the buffer of a STREAM table is rejected before its rows are processed', async () => {
  await root.ok("CREATE TABLE ring (id INT NOT NULL) WITH (TYPE = 'STREAM', TTL_SECONDS = 600, MAX_BUFFER = 10)");
  await ann.fail(`INSERT INTO ring SELECT NULL::INT ${series(11)}`, undefined, /11 rows do not fit in the buffer/);
});

test('a STREAM partition that exceeds the memory of a query can be read, measured and reduced', {
  list: 'test-long',
}, async () => {
  await root.ok("CREATE TABLE wide (id INT NOT NULL, v TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600)");
  for (let id = 0; id < 140; id++) {
    await ann.ok('INSERT INTO wide VALUES ($1, $2)', [id, 'x'.repeat(500_000)]);
  }
  assert.deepEqual(await ann.rows('SELECT count(*), sum(length(v)) FROM wide'), [['140', '70000000']]);
  assert.equal((await ann.objects('SHOW STATS FOR TABLE wide'))[0].logical_rows, '140');
  await ann.ok('DELETE FROM wide WHERE id >= 60');
  assert.equal(await ann.value('SELECT count(*) FROM wide'), '60');
  await root.ok('DROP TABLE wide');
});

test('TRUNCATE and DROP remove a large STREAM partition as a whole', async () => {
  await create('stream', "'STREAM', TTL_SECONDS = 600");
  const fill = () => ann.ok(`INSERT INTO stream.t SELECT i ${series(2500)}`);
  await fill();
  const socket = await Socket.open(ann);
  socket.subscribe('s', 'SELECT id FROM stream.t WHERE id < 3');
  await socket.take(1, 's');
  assert.match(await ann.message('TRUNCATE stream.t'), /2500/);
  const [, ack, batch] = await socket.take(3, 's');
  assert.deepEqual([ack.type, batch.rows], ['subscription_ack', []]);
  await socket.close();
  assert.deepEqual([await ann.rows('SELECT id FROM stream.t'), await metric('stream_bytes')], [[], 0]);
  await fill();
  await root.ok('DROP TABLE stream.t');
  await eventually(async () => assert.deepEqual([await metric('stream_rows'), await metric('stream_bytes')], [0, 0]));
});
