// Tests malicious clients of the PostgreSQL protocol. After each test, another user's connection must still work.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, afterEach, before, type TestContext } from 'node:test';
import { scrape } from '../lib/metrics.js';
import { eventually, long, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import {
  Wire,
  bind,
  brief,
  cancelRequest,
  describe,
  execute,
  int32,
  message,
  parse,
  query,
  remoteAddress,
  run,
  sslRequest,
  startup,
  sync,
} from '../lib/wire.js';

const MIB = 1 << 20;
let server: Server;
let neighbor: Wire;
const mallory = () => Wire.connect(server, { user: 'mallory' });
const ending = async (wire: Wire) => (await wire.until('none')).map(brief);
const connections = async () => (await scrape(server.url)).get('connections{protocol="postgres"}');

before(async () => {
  server = await Server.start({
    config: {
      'limits.max_result_bytes': 4 * MIB,
      'limits.user_memory_bytes': 32 * MIB,
      'rate_limit.max_auth_requests_per_ip_per_sec': 20,
      'performance.write_timeout': 0,
      ...(long && { 'postgres.auth_timeout_secs': 3 }), // for the test of incomplete startups
    },
  });
  await Promise.all([server.createUser('mallory'), server.createUser('alice')]);
  neighbor = await Wire.connect(server, { user: 'alice' });
});
afterEach(async () => assert.equal(await neighbor.value('SELECT 1'), '1'));
after(() => server.stop());

/** Restarts the server with a write timeout of one second, until the end of the test. */
async function shortenWriteTimeout(t: TestContext): Promise<void> {
  const restart = async (seconds: number) => {
    neighbor.close();
    server.configure({ 'performance.write_timeout': seconds });
    await server.restart();
    neighbor = await Wire.connect(server, { user: 'alice' });
  };
  await restart(1);
  t.after(() => restart(0));
}

test('an invalid message length or type closes the connection before the body is read', async () => {
  for (const length of [0, 7, 10_001, 0xffffff]) {
    const wire = await Wire.open(server);
    wire.send(int32(length));
    assert.deepEqual(await ending(wire), ['E 08P01']);
  }
  const early = await Wire.open(server);
  early.send(startup({ user: 'alice' }), query('SELECT 1'));
  assert.deepEqual(await ending(early), ['R 10', 'E 08P01']);
  for (const [letter, length] of [
    ['Q', 3],
    ['Q', -1],
    ['B', 1025 * MIB],
    ['S', MIB],
    ['p', 4],
    ['\0', 4],
  ] as const) {
    const wire = await mallory();
    wire.send(Buffer.from(letter), int32(length));
    assert.deepEqual(await ending(wire), ['E 08P01']);
  }
});

test('a session survives randomly corrupted messages', async () => {
  const random = seeded('pgwire messages');
  const good = [
    query("BEGIN; SET a.b = 'c'; SAVEPOINT s; SELECT 1"),
    parse('SELECT $1::int + 1, $2::text', 's', [23]),
    bind([int32(1), 'two'], 's', 'p', [1]),
    describe('P', 'p'),
    execute('p', 1),
    query('PREPARE q (int) AS SELECT $1'),
    query('EXECUTE q (1); COMMIT; DEALLOCATE ALL'),
  ];
  const wire = await mallory();
  for (let i = 0; i < 300; i++) {
    const all = good.map((m) => Buffer.from(m));
    const corrupted = all[random.int(all.length)];
    corrupted[5 + random.int(corrupted.length - 5)] = random.int(2) ? random.int(256) : [0, 255, 128][random.int(3)];
    for (const m of [...all, query('ROLLBACK; DEALLOCATE ALL')]) {
      assert.match((await (m[0] === 0x51 ? wire.exec(m) : wire.exec(m, sync))).at(-1)!, /^Z/);
    }
  }
  wire.close();
});

test('results, portals, prepared statements and settings are limited, with a specific error', async () => {
  const wire = await mallory();
  const rows = (n: number) => `SELECT repeat('x', 100000) FROM generate_series(1, ${n})`;
  await assert.rejects(wire.rows(`SELECT repeat('x', ${5 * MIB})`), /54000 .*limits.max_result_bytes/);
  await wire.exec(parse(rows(20), 's'), sync);
  await wire.rows('BEGIN');
  const replies = await wire.exec(
    ...Array.from({ length: 40 }, (_, i) => [bind([], 's', `p${i}`), execute(`p${i}`, 1)]).flat(),
    sync,
  );
  assert.match(replies.at(-2)!, /^E 5/);
  assert.equal((await neighbor.rows(rows(20))).length, 20);
  assert.equal((await wire.rows(`ROLLBACK; ${rows(20)}`)).length, 20);
  assert.match(
    (await wire.exec(...Array.from({ length: 10_001 }, (_, i) => parse('BEGIN', `s${i}`)), sync)).at(-2)!,
    /^E 54000/,
  );
  await assert.rejects(
    wire.rows(Array.from({ length: 1001 }, (_, i) => `SET a.b${i} = 1`).join(';')),
    /54000 too many settings/,
  );
  wire.close();
});

test('a long batch of session commands does not block the event loop', async () => {
  const others = await Promise.all(Array.from({ length: 8 }, () => Wire.connect(server, { user: 'alice' })));
  const wire = await mallory();
  const watcher = await mallory();
  await assert.rejects(
    wire.rows(`COPY (SELECT 1 a) TO STDOUT (FORMAT csv, FORCE_QUOTE (${'a,'.repeat(2000)}a))`),
    /54011/,
  );
  await wire.rows(Array.from({ length: 480 }, (_, i) => `SET a.b${i} = 1`).join(';'));
  let hasEnded = false;
  void wire.exec('RESET ALL; ROLLBACK;'.repeat(2000)).then(() => (hasEnded = true));
  await eventually(async () =>
    assert.equal(await watcher.value("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'RESET%'"), '1'),
  );
  await Promise.all(others.map((other) => other.rows('SELECT 1')));
  assert.equal(hasEnded, false);
  [wire, watcher, ...others].forEach((one) => one.close());
});

test('a client that sends without reading is throttled and then disconnected', {
  singleGroup: 'server internals',
}, async (t) => {
  await shortenWriteTimeout(t);
  await eventually(async () => assert.equal(await connections(), 1));
  const wire = await mallory();
  const batch = Buffer.concat(Array(1000).fill(Buffer.concat([run("SELECT repeat('x', 100000)"), sync])));
  wire.socket.pause();
  let sent = 0;
  while (await new Promise((done) => wire.socket.write(batch, (e) => done(!e)))) {
    assert.ok((sent += batch.length) < 64 * MIB, 'the server reads input without a limit');
  }
  await eventually(async () => assert.equal(await connections(), 1));
});

// The client must read in every second, which a loaded machine does not guarantee.
test('a client that reads slowly but steadily stays connected', { list: 'qualify' }, async (t) => {
  await shortenWriteTimeout(t);
  const wire = await mallory();
  wire.socket.pause();
  wire.send(...Array(100).fill(run("SELECT repeat('x', 100000)")), sync);
  for (let i = 0; i < 40; i++) {
    await sleep(100); // limits the rate to 500 kB per second
    wire.socket.read(50_000);
  }
  wire.socket.resume();
  assert.equal((await wire.until()).filter((m) => m.letter === 'D').length, 100);
  wire.close();
});

test('wrong cancel keys are rate-limited like logins', {
  skip: !remoteAddress && 'no address but loopback',
}, async () => {
  const wire = await mallory();
  const guess = async (key: number) => {
    const other = await Wire.open(server, remoteAddress);
    other.send(cancelRequest(wire.id, key));
    return await ending(other);
  };
  const responses = await Promise.all(Array.from({ length: 100 }, (_, i) => guess(wire.key + 1 + i)));
  assert.deepEqual(responses.flat(), []);
  assert.ok((await scrape(server.url)).get('postgres_refused_cancels_total') > 0);
  wire.close();
});

test('10,000 incomplete startups use little memory and time out', { list: 'qualify' }, async () => {
  const maxFiles = Number(/^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))?.[1] ?? Infinity);
  const resident = () => Number(/^VmRSS:\s+(\d+)/m.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) * 1024;
  const beginnings = [
    Buffer.from([0]),
    int32(9000),
    sslRequest,
    startup({ user: 'alice' }),
    message('', int32(80877104)),
  ];
  const before = resident();
  const all: Wire[] = [];
  while (all.length < Math.min(10_000, maxFiles / 2)) {
    all.push(
      ...(await Promise.all(
        Array.from({ length: 250 }, async (_, i) => {
          const wire = await Wire.open(server);
          wire.send(beginnings[i % beginnings.length]);
          return wire;
        }),
      )),
    );
  }
  (await mallory()).close();
  assert.ok(resident() - before < all.length * 32_000 || /san/.test(server.binary), `${resident() - before} bytes`);
  await eventually(async () => assert.equal(await connections(), 1));
  all.forEach((wire) => wire.close());
});

test('the query rate limit slows a session down with one notice and no errors', { list: 'test-long' }, async () => {
  server.configure({ 'rate_limit.max_queries_per_sec': 50 });
  await server.restart();
  neighbor = await Wire.connect(server, { user: 'alice' });
  const wire = await mallory();
  const begun = performance.now();
  wire.send(query('SELECT 1;'.repeat(125)));
  const letters = (await wire.until()).map((m) => m.letter).join('');
  assert.deepEqual([letters.match(/D/g)?.length, letters.match(/[NE]/g)], [125, ['N']]);
  assert.ok(performance.now() - begun > 400);
  wire.close();

  await server.createUser('busy_backend', 'service');
  const backend = await Wire.connect(server, { user: 'busy_backend' });
  backend.send(query('SELECT 1;'.repeat(500)));
  assert.doesNotMatch((await backend.until()).map((m) => m.letter).join(''), /[NE]/);
  backend.close();
});
