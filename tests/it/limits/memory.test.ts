// Tests the per-user memory limit. Requests of a user who reaches the limit wait or are rejected, and other users are
// not affected.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { uploadOk } from '../lib/files.js';
import { encode, op, Raw } from '../lib/frames.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { announce, postWithoutReading, getWithoutReading } from '../lib/unread.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let ana: Client;
let bob: Client;
before(async () => {
  server = await Server.start({ config: { 'limits.memory_bytes': 268435456, 'limits.user_memory_bytes': 67108864 } });
  ana = await server.createUser('ana');
  bob = await server.createUser('bob');
});
after(async () => {
  await server.stop();
});

const LARGE = "SELECT repeat('x', 500000) FROM generate_series(1, 40)";

test("unread responses are buffered up to the user's memory limit", async () => {
  const pending = [];
  for (let i = 0; i < 6; i++) {
    pending.push(await postWithoutReading(ana, LARGE));
  }
  const statuses = pending.map((a) => a.status);
  assert.deepEqual(new Set(statuses), new Set([200, 503]), `${statuses}`);
  const rejected = await ana.sql(LARGE);
  assert.equal(rejected.http, 503);
  assert.equal(rejected.headers.get('retry-after'), '1');
  assert.match(rejected.error!.message, /limits\.user_memory_bytes/);
  await ana.ok('SELECT 1');
  assert.equal((await bob.rows(LARGE)).length, 40, 'other users are not affected');
  pending.forEach((a) => a.socket.destroy());
  while ((await ana.sql(LARGE)).http !== 200) {
    /* Retries until the server has noticed the closed sockets. */
  }
});

test('a large request body needs a login, and counts against the memory limit', async () => {
  assert.equal(await announce(server.url, 9 << 20).status, 401);
  const uploads = Array.from({ length: 9 }, () => announce(server.url, 9 << 20, ana.token));
  assert.equal(await Promise.race(uploads.map((c) => c.status)), 503);
  await bob.ok(LARGE);
  uploads.forEach((c) => c.socket.destroy());
  await eventually(() => ana.ok(LARGE));
});

test('incomplete WebSocket messages count against the memory limit', async () => {
  const sockets = await Promise.all(Array.from({ length: 80 }, () => Raw.signedIn(server.port, ana.token)));
  const partial = encode(op.text, 'x'.repeat(900_000), { length: 1_000_000 });
  sockets.forEach((raw) => raw.write(partial));
  await eventually(async () => assert.equal((await ana.sql(LARGE)).http, 503));
  await bob.ok(LARGE);
  sockets.forEach((raw) => raw.end());
  await eventually(() => ana.ok(LARGE));
});

test('unread downloads use bounded memory, and only slow down the next one', {
  list: 'qualify',
  timeout: 60_000,
}, async () => {
  await server.root().all(`CREATE NAMESPACE files;
    CREATE TABLE files.f (id INT PRIMARY KEY, file FILE) WITH (TYPE = 'USER')`);
  await uploadOk(ana, "INSERT INTO files.f VALUES (1, FILE('a'))", { a: Buffer.alloc(12 << 20, 'x') });
  const url = String(await ana.value('SELECT FILE_URL(file, 600) FROM files.f')); // This signed URL needs no login.
  const rss = () => Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) / 1024;
  const before = rss();
  const sockets = await Promise.all(Array.from({ length: 400 }, () => getWithoutReading(server.url + url)));
  const file = await (await fetch(server.url + url)).arrayBuffer();
  assert.equal(file.byteLength, 12 << 20);
  assert.ok(isSanitized || rss() - before < 128, `${rss() - before} MB more`);
  await bob.ok(LARGE);
  sockets.forEach((socket) => socket.destroy());
});

test('a text search on a long string retains little memory', { list: 'test-long' }, async () => {
  // Each heap of the allocator keeps up to 16 MB of freed memory, and scheduling decides how many heaps the queries use.
  const used = async () => {
    const metrics = await (await fetch(`${server.url}/metrics`)).text();
    const parts = [...metrics.matchAll(/^kalamdb_memory_bytes\{part="(\w+)"\} (\d+)$/gm)];
    assert.ok(parts.some(([, part]) => part === 'unaccounted'));
    return parts.reduce((sum, [, part, bytes]) => sum + (part === 'allocator' ? 0 : Number(bytes)), 0) / (1 << 20);
  };
  const prefixes = Array.from({ length: 20 }, (_, i) => `${'a'.repeat(i + 1)}:*`).join(' & ');
  const before = await used();
  for (let i = 0; i < 10; i++) {
    await ana.ok(`SELECT repeat('${'a'.repeat(20)} ', 100000) @@ to_tsquery('simple', '!b${i} & ${prefixes}')`);
  }
  const grown = (await used()) - before;
  assert.ok(isSanitized || grown < 40, `${grown} MB more`);
});

test("a request that alone exceeds the user's memory limit fails instead of waiting", async () => {
  await ana.fail(
    "SELECT repeat('x', 500000) FROM generate_series(1, 150)",
    'SQL_EXECUTION_ERROR',
    /limits\.(user_memory|max_result)_bytes/,
  );
});

test("materialized live results count against the user's memory limit", async () => {
  await server.root().ok('CREATE NAMESPACE k');
  await server.root().ok("CREATE TABLE k.m (id BIGINT PRIMARY KEY, text TEXT) WITH (TYPE = 'USER')");
  await ana.ok("INSERT INTO k.m SELECT n, repeat('x', 1000) FROM generate_series(1, 3000) g(n)");
  const socket = await Socket.open(ana);
  for (let i = 0; i < 25; i++) {
    socket.subscribe(`s${i}`, `SELECT * FROM k.m ORDER BY id LIMIT ${3000 + i}`);
  }
  const rejected = await socket.find((m) => m.type === 'error');
  assert.match(String(rejected.message), /limits\.user_memory_bytes/);
  await bob.ok(LARGE);
  await socket.close();
});

test('the write timeout closes a stalled client, but not a slow one', {
  list: 'test-long',
  timeout: 60_000,
}, async () => {
  const strict = await Server.start({ config: { 'performance.write_timeout': 1 } });
  try {
    const held = async () =>
      Number(/^kalamdb_users_memory_bytes (\d+)$/m.exec(await (await fetch(`${strict.url}/metrics`)).text())![1]);
    const slow = await postWithoutReading(strict.root(), LARGE);
    let read = 0;
    let closed = false;
    slow.socket.on('data', (bytes: Buffer) => (read += bytes.length)).on('close', () => (closed = true));
    slow.socket.pause();
    const reading = setInterval(() => slow.socket.read(1 << 20) ?? slow.socket.resume(), 100);
    const idle = await postWithoutReading(strict.root(), LARGE);
    await eventually(async () => assert.equal(await held(), 0));
    clearInterval(reading);
    assert.ok(!closed && read > 19e6, `the slow client read ${read} bytes`);
    idle.socket.destroy();
    slow.socket.destroy();
  } finally {
    await strict.stop();
  }
});

// Runs inserts, updates, index scans for the newest messages of a conversation, occasional large reads, and flushes.
// The caches are small, so any continued growth is a leak.
test('memory levels off under a mixed load, and metrics account for it', {
  list: 'qualify',
  timeout: 120_000,
}, async () => {
  const small = await Server.start({
    config: {
      'storage.durability': 'async',
      'storage.write_buffer_bytes': 4194304,
      'storage.cold_cache_bytes': 1048576,
      'storage.resident_bytes': 1048576,
      'storage.row_cache_bytes': 1048576,
      'storage.rocksdb.block_cache_size': 1048576,
    },
  });
  const part = async (name: string) => {
    const text = await (await fetch(`${small.url}/metrics`)).text();
    return Number(new RegExp(`^kalamdb_memory_bytes\\{part="${name}"\\} (\\d+)$`, 'm').exec(text)![1]) / (1 << 20);
  };
  try {
    await small.root().ok('CREATE NAMESPACE c');
    await small.root().ok("CREATE TABLE c.m (id BIGINT PRIMARY KEY, conv INT, text TEXT) WITH (TYPE = 'USER')");
    await small.root().ok('CREATE INDEX by_conv ON c.m (conv, id)');
    const users = await Promise.all(['a', 'b', 'c'].map((u) => small.createUser(u)));
    const round = async (r: number) => {
      await Promise.all(
        users.map(async (u) => {
          for (let i = r * 20; i < r * 20 + 20; i++) {
            await u.ok(
              `INSERT INTO c.m SELECT ${i * 300} + n, n % 20, repeat('some words ', 20) FROM generate_series(0, ` +
                '299) g(n)',
            );
            await u.ok(`UPDATE c.m SET text = text || '!' WHERE id = ${i * 300}`);
            await u.ok(`SELECT * FROM c.m WHERE conv = ${i % 20} ORDER BY id DESC LIMIT 50`);
          }
          await u.ok('SELECT * FROM c.m WHERE id < 6000');
        }),
      );
      await small.root().ok('STORAGE FLUSH TABLE c.m');
      return (await part('unaccounted')) + (await part('allocator'));
    };
    const seen: number[] = [];
    for (let r = 0; r < 4; r++) {
      seen.push(Math.round(await round(r)));
    }
    assert.ok(
      isSanitized || (seen[3] < seen[1] + 25 && seen[3] < 150),
      `MiB unaccounted for after each round: ${seen}`,
    );
    console.log(`MiB unaccounted for: ${seen}`);
  } finally {
    await small.stop();
  }
});
