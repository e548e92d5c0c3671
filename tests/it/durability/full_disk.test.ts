// Tests a full disk, using a small tmpfs. A rejected write reports DISK_FULL and changes nothing. Reads and live
// queries keep working, and writes resume without a restart as soon as there is space. No acknowledged write is lost,
// even after kill -9.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import {
  closeSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statfsSync,
  statSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach } from 'node:test';
import { mib, SmallDisk, withoutSmallDisks } from '../lib/disks.js';
import type { Client, Reply } from '../lib/http.js';
import { upload } from '../lib/files.js';
import { scrape } from '../lib/metrics.js';
import { eventually, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const random = seeded('full disk');
const skip = withoutSmallDisks();
let disk: string;

const free = (): number => statfsSync(disk).bavail * statfsSync(disk).bsize;

/** Fills the disk with an unrelated file until at most `left` bytes are free. */
function fill(left = 0): void {
  const file = openSync(join(disk, 'other'), 'a');
  const piece = Buffer.alloc(mib);
  try {
    while (free() > left) {
      writeSync(file, piece, 0, Math.min(mib, free() - left));
    }
  } catch (e) {
    assert.equal((e as NodeJS.ErrnoException).code, 'ENOSPC');
  } finally {
    closeSync(file);
  }
}
const freeSpace = (): void => rmSync(join(disk, 'other'), { force: true });

let server: Server;
let root: Client;
// Each test has a new server, because the compactions that an earlier test caused would take space at any time.
beforeEach(async () => {
  disk = new SmallDisk(64).path;
  server = await Server.start({ dataDir: join(disk, 'data'), config: { 'storage.write_buffer_bytes': 4 * mib } });
  root = server.root();
  await root.all('CREATE NAMESPACE d; CREATE TABLE d.t (id BIGINT PRIMARY KEY, v BYTES)');
});
afterEach(() => server.stop());

const row = (id: number, bytes: number): string => `(${id}, '\\x${randomBytes(bytes).toString('hex')}')`;

/** Runs a statement, retrying until it succeeds. A compaction can briefly use the last free space of a small disk. */
const runWithRetry = (sql: string): Promise<unknown> => eventually(() => root.ok(sql));

async function assertDiskFull(sql: string): Promise<void> {
  const reply = await root.sql(sql);
  assert.deepEqual(
    [reply.http, reply.error?.code, reply.error?.sqlstate, reply.error?.retryable],
    [507, 'DISK_FULL', '53100', true],
    `${sql.slice(0, 80)}: ${JSON.stringify(reply.error)}`,
  );
  assert.match(reply.error!.message, /the disk is full: \d+ MiB are free, and this write needs \d+ MiB/);
}

async function assertWritable(expected: boolean): Promise<void> {
  const health = await fetch(`${server.url}/health`);
  assert.equal(health.status, expected ? 200 : 503);
  assert.equal(((await health.json()) as { status: string }).status, expected ? 'healthy' : 'unhealthy');
  assert.equal((await fetch(`${server.url}/health/ready`)).status, 200, 'reads still work');
  assert.equal((await scrape(server.url)).get('writable'), expected ? 1 : 0);
}

test('writes fail while another process fills the disk, and resume when space is freed', { skip }, async () => {
  await server.createUser('uma');
  await root.ok('CREATE TOPIC d.news');
  await root.ok("INSERT INTO d.t VALUES (1, 'x')");
  const socket = await Socket.open(root);
  socket.subscribe('s', 'SELECT id FROM d.t');
  await socket.find((m) => m.type === 'subscription_ack');
  fill();
  await assertDiskFull("INSERT INTO d.t VALUES (2, 'y')");
  await assertDiskFull("UPDATE d.t SET v = 'z' WHERE id = 1");
  await assertDiskFull("BEGIN; INSERT INTO d.t VALUES (2, 'y'); COMMIT");
  await assertDiskFull('INSERT INTO d.t SELECT id + 1, v FROM d.t');
  await assertDiskFull("PUBLISH TO d.news VALUE 'no'");
  await assertDiskFull('CREATE TABLE d.no (id BIGINT PRIMARY KEY)');
  await assertWritable(false);
  assert.equal(await root.value('SELECT max(id) FROM d.t'), '1');
  await (await server.login('uma')).ok('SELECT 1');
  freeSpace();
  await root.ok("INSERT INTO d.t VALUES (2, 'y')");
  await assertWritable(true);
  const news = await socket.find((m) => m.type === 'change');
  assert.deepEqual(
    (news as unknown as { rows: { id: unknown }[] }).rows.map((r) => String(r.id)),
    ['2'],
  );
  await root.ok('CREATE TABLE d.no (id BIGINT PRIMARY KEY)');
  await root.ok('DROP TABLE d.no');
  await root.ok('DROP TOPIC d.news');
  await socket.close();

  // Startup needs disk space, which the server has reserved.
  await eventually(() => assert.ok(existsSync(join(disk, 'data/rocksdb.reserve'))));
  for (const end of [() => server.stop(), () => server.kill()]) {
    fill();
    await end();
    fill();
    assert.equal(free(), 0);
    await server.start();
    assert.equal(await root.value('SELECT max(id) FROM d.t'), '2');
    await root.ok('DELETE FROM d.t WHERE id = 1');
    freeSpace();
    await eventually(() => assert.ok(existsSync(join(disk, 'data/rocksdb.reserve'))));
  }
  await root.ok("INSERT INTO d.t VALUES (3, 'z')");
});

test("DELETE and DROP TABLE still work when the server's own rows fill the disk", {
  list: 'test-long',
  skip,
}, async () => {
  let rows = 0;
  const more = (): Promise<Reply> => root.sql(`INSERT INTO d.t VALUES ${row(rows, 200_000)}`);
  let reply = await more();
  for (; reply.status === 'success'; reply = await more()) {
    rows++;
  }
  assert.equal(reply.error!.code, 'DISK_FULL');
  assert.equal(await root.value('SELECT count(*) FROM d.t'), String(rows));
  await runWithRetry('DELETE FROM d.t WHERE id < 10');
  assert.equal(await root.value('SELECT count(*) FROM d.t'), String(rows - 10));
  await runWithRetry('DROP TABLE d.t');
  await eventually(() => assertWritable(true));
  await runWithRetry('CREATE TABLE d.t (id BIGINT PRIMARY KEY)');
});

test('uploads leave free space for rows', { list: 'test-long', skip }, async () => {
  await root.ok('CREATE TABLE d.files (id BIGINT PRIMARY KEY, f FILE, g FILE)');
  let least = free();
  const sampler = setInterval(() => (least = Math.min(least, free())), 1);
  const large = { a: Buffer.alloc(24 * mib), b: Buffer.alloc(24 * mib) };
  const reply = await upload(root, "INSERT INTO d.files VALUES (1, FILE('a'), FILE('b'))", large);
  clearInterval(sampler);
  assert.equal(reply.error!.code, 'DISK_FULL');
  // Uploads stop at 12 MiB of free space. The limit here is lower, because the store may use some of that space in the
  // meantime.
  assert.ok(least > 3 * mib, `${least / mib} MiB`);
  await root.ok('DROP TABLE d.files');
});

test('a large statement is atomic when the disk fills while it runs', { list: 'test-long', skip }, async () => {
  const text = 'md5(i::text) || md5((-i)::text) || md5((2 * i)::text)';
  const rows = 15_000; // enough rows for the commit to ingest them as SST files
  const count = async () => Number(await root.value('SELECT count(*) FROM d.many'));
  const log = () => readFileSync(server.logFile, 'utf8');
  for (let i = 0; i < scaled(3); i++) {
    const logStart = log().length;
    await runWithRetry('CREATE TABLE d.many (id BIGINT PRIMARY KEY, v TEXT)');
    const reply = root.sql(`INSERT INTO d.many SELECT i, ${text} FROM generate_series(1, ${rows}) AS g(i)`);
    await sleep(random.range(0, 300)); // usually fills the disk during the statement
    fill(random.pick([0, mib, 6 * mib]));
    const { status, error } = await reply;
    // If the disk fills between a commit's check and its last write, the server stops writing.
    const hasFailed = /commit failed.*No space left/.test(log().slice(logStart));
    const expected = status === 'success' ? [rows, undefined] : [0, hasFailed ? 'INTERNAL_ERROR' : 'DISK_FULL'];
    assert.deepEqual([await count(), error?.code], expected, server.log());
    freeSpace();
    if (hasFailed) {
      await server.kill();
      await server.start();
      assert.ok((status === 'success' ? [rows] : [0, rows]).includes(await count()), 'the recovery is atomic');
    }
    await runWithRetry('DROP TABLE d.many'); // DELETE would leave tombstones that fill this small disk
  }
  await eventually(() => assert.deepEqual(readdirSync(join(disk, 'data/rocksdb/bulk')), []));
});

/** Inserts rows until `stopped` is set or the server is killed. */
class Writer {
  readonly acked = new Set<number>();
  readonly rejected = new Set<number>();
  stopped = false;
  constructor(private next: number) {}
  async run(): Promise<void> {
    while (!this.stopped) {
      const id = this.next++;
      const reply = await root.sql(`INSERT INTO d.t VALUES ${row(id, random.range(10, 3000))}`).catch(() => undefined);
      if (reply === undefined) {
        return;
      }
      assert.ok(reply.status === 'success' || reply.error?.code === 'DISK_FULL', JSON.stringify(reply.error));
      (reply.status === 'success' ? this.acked : this.rejected).add(id);
    }
  }
}

test('writes survive a repeatedly full disk and kill -9', { list: 'test-long', skip, timeout: 300_000 }, async () => {
  for (let round = 0; round < scaled(2); round++) {
    const writers = [0, 1, 2, 3].map((w) => new Writer((round * 4 + w) * 1_000_000));
    const all = Promise.all(writers.map((w) => w.run()));
    for (let i = 0; i < 6; i++) {
      const before = writers.map((w) => w.rejected.size);
      const left = random.pick([0, 0, mib, 6 * mib]);
      await eventually(() => {
        fill(left); // refill the disk on every attempt, because compactions free space
        assert.ok(
          writers.every((w, k) => w.rejected.size > before[k]! + 3),
          'writes succeed on a full disk',
        );
      });
      const acked = writers.map((w) => w.acked.size);
      freeSpace();
      if (i < 5) {
        const areWriting = (): boolean => writers.every((w, k) => w.acked.size > acked[k]! + 3);
        await eventually(() => assert.ok(areWriting(), 'writes fail although there is free space'));
      }
    }
    await server.kill();
    await all;
    fill(12 * mib); // enough space to start, but not to write
    await server.start();
    const stored = new Set((await root.rows('SELECT id FROM d.t')).map((r) => Number(r[0])));
    for (const w of writers) {
      assert.deepEqual(
        [...w.acked].filter((id) => !stored.has(id)),
        [],
        'acknowledged rows were lost',
      );
      assert.deepEqual(
        [...w.rejected].filter((id) => stored.has(id)),
        [],
        'rejected rows were stored',
      );
    }
    freeSpace();
    await runWithRetry("INSERT INTO d.t VALUES (-1, 'x')");
    await runWithRetry('DROP TABLE d.t');
    await runWithRetry('CREATE TABLE d.t (id BIGINT PRIMARY KEY, v BYTES)');
  }
});

test('small write buffers leave enough reserve to start with a large row in the log', { skip }, async (t) => {
  const large = new SmallDisk(384);
  const small = await Server.start({
    dataDir: join(large.path, 'data'),
    config: { 'storage.write_buffer_bytes': 4 * mib, 'execution.max_parameter_size_bytes': 32 * mib },
  });
  t.after(() => small.stop().finally(() => large.unmount()));
  await small.root().ok('CREATE TABLE t (id INT PRIMARY KEY, v TEXT)');
  await small.root().ok('INSERT INTO t VALUES (1, $1)', [randomBytes(12_400_000).toString('base64')]);
  await small.kill();
  const reserved = statSync(join(large.path, 'data/rocksdb.reserve')).size;
  await large.fill();
  await small.start();
  assert.equal(await small.root().value('SELECT count(*)::INT FROM t'), 1);
  assert.ok(reserved > 16 * mib);
});
