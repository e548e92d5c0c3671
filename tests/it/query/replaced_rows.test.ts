// Tests that the partition cache frees the old versions of a large row, but not while a snapshot can see them.
import assert from 'node:assert/strict';
import { readdirSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, beforeEach } from 'node:test';
import { flush } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const PIECE = 200;
const CACHED_BYTES = "SELECT metric_value FROM system.stats WHERE metric_name = 'resident_bytes'";
const READS = [
  "SELECT body FROM messages WHERE body LIKE 'x%'",
  'SELECT max(body) FROM messages',
  'SELECT body FROM messages WHERE id BETWEEN 0 AND 1',
  'SELECT body FROM messages WHERE id = 1',
];

let server: Server;
let db: Wire;
const connect = () => Wire.connect(server, { user: 'admin' });

/** Returns the size of the caches of all groups, because the reads run in the one that has their user. */
async function cachedBytes(): Promise<number> {
  const sizes = await Promise.all(server.nodes.map((node) => node.root().value(CACHED_BYTES)));
  return sizes.map(Number).reduce((a, b) => a + b);
}

async function append(times: number): Promise<void> {
  for (let i = 0; i < times; i++) {
    await db.rows(`UPDATE messages SET body = body || repeat('x', ${PIECE}) WHERE id = 1`);
  }
}

async function assertPieces(wire: Wire, pieces: number): Promise<void> {
  for (const sql of READS) assert.equal(await wire.value(sql), 'x'.repeat(pieces * PIECE), sql);
}

before(async () => {
  server = await Server.start();
  await server.createUser('admin', 'dba');
  db = await connect();
});
beforeEach(async () => {
  await db.rows('DROP TABLE IF EXISTS messages');
  await eventually(async () => assert.equal(await cachedBytes(), 0));
  await db.rows(`CREATE TABLE messages (id INT PRIMARY KEY, body TEXT);
    INSERT INTO messages SELECT i, '' FROM generate_series(1, 5000) i`);
  await append(1);
  await eventually(async () => {
    await assertPieces(db, 1);
    assert.ok((await cachedBytes()) > 200_000);
  });
});
after(() => server.stop());

test('appending to a value takes linear memory, and the table stays cached', async () => {
  const initial = await cachedBytes();
  await append(400); // The versions have 16 MB in total.
  const growth = (await cachedBytes()) - initial;
  assert.ok(growth > 0 && growth < 2_000_000, `the cache has grown by ${growth} bytes`);
  await assertPieces(db, 401);
});

// After a move, the reads run in a group that has not cached the table, so the snapshot pins nothing.
test('a snapshot keeps its version, even after newer readers have cached columns without it', {
  singleGroup: 'server internals',
}, async () => {
  const reader = await connect();
  await append(49);
  await reader.rows('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT id FROM messages WHERE id = 2');
  await append(200);
  await assertPieces(db, 250);
  await assertPieces(reader, 50);

  const pinned = await cachedBytes();
  await reader.rows('COMMIT');
  await eventually(async () => assert.ok((await cachedBytes()) < pinned / 2)); // No further write is needed.
  assert.ok((await cachedBytes()) > 200_000);
  reader.close();
});

test('concurrent readers see only complete versions', async () => {
  let isWriting = true;
  const readers = READS.map(async (sql) => {
    const wire = await connect();
    while (isWriting) assert.match(String(await wire.value(sql)), /^x+$/, sql);
    wire.close();
  });
  await Promise.all([append(200).finally(() => (isWriting = false)), ...readers]);
});

test('lookups and updates take an updated, archived row from the cache', {
  singleGroup: 'server internals',
}, async () => {
  await db.rows(`UPDATE messages SET body = repeat('x', ${2 * PIECE}) WHERE id <= 3`);
  await flush(server.root(), 'public.messages');
  const storage = join(server.dir, 'data', 'storage');
  const files = readdirSync(storage, { recursive: true, encoding: 'utf8' }).filter((f) => f.endsWith('.parquet'));
  assert.ok(files.length > 0);
  for (const file of files) truncateSync(join(storage, file));

  assert.equal(await db.value('SELECT body FROM messages WHERE id = 1'), 'x'.repeat(2 * PIECE));
  for (const filter of ['id = 1', 'id > 1 AND id < 3']) {
    const body = await db.value(`UPDATE messages SET body = body || 'y' WHERE ${filter} RETURNING body`);
    assert.equal(body, `${'x'.repeat(2 * PIECE)}y`);
  }
});
