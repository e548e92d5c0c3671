// Tests queries over STREAM partitions that are larger than one chunk of a cursor.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: { 'stream.max_memory_bytes': 256 << 20 } });
  root = server.root();
});
after(async () => await server.stop());

async function fill(table: string, rows: number, bytes: number): Promise<void> {
  await root.ok(`CREATE TABLE IF NOT EXISTS ${table} (id INT PRIMARY KEY, v TEXT)
    WITH (TYPE = 'STREAM', TTL_SECONDS = 600, MAX_BUFFER = 100000)`);
  for (let i = 0; i < rows; i += 1000) {
    await root.ok(`INSERT INTO ${table} SELECT i, repeat('x', ${bytes})
      FROM generate_series(${i + 1}, ${i + 1000}) AS g(i)`);
  }
}

test('a partition that exceeds the memory of a query is read from either end', { singleGroup: 'timing' }, async () => {
  await fill('wide', 20_000, 4000);
  const ids = async (rest: string) => (await root.rows(`SELECT id FROM wide ${rest}`)).flat();
  assert.deepEqual(await root.rows('SELECT count(*), sum(length(v)) FROM wide'), [['20000', '80000000']]);
  assert.deepEqual(await ids('ORDER BY _seq DESC LIMIT 2'), [20_000, 19_999]);
  assert.deepEqual(await ids('ORDER BY _seq DESC LIMIT 2 OFFSET 255'), [19_745, 19_744]);
  assert.deepEqual(await ids('ORDER BY _seq LIMIT 2 OFFSET 9000'), [9001, 9002]);
  const seq = await root.value('SELECT _seq FROM wide WHERE id = 700');
  assert.deepEqual(await ids(`WHERE _seq < ${seq} ORDER BY _seq DESC OFFSET 697`), [2, 1]);
  assert.deepEqual(await ids(`WHERE _seq > ${seq} ORDER BY _seq LIMIT 1`), [701]);
  await root.ok('DROP TABLE wide');
});

const SLOW = "SELECT count(*), sum(id) FROM busy WHERE md5(repeat(v, 20)) <> ''";

test('a scan returns every key once while rows are replaced', { singleGroup: 'timing' }, async () => {
  await fill('busy', 10_000, 50);
  let isReading = true;
  const writing = (async () => {
    while (isReading) {
      await root.ok(`INSERT INTO busy SELECT i, repeat('y', 50) FROM generate_series(1, 10000, 97) AS g(i)`);
    }
  })();
  try {
    for (let i = 0; i < 10; i++) {
      assert.deepEqual(await root.rows(SLOW), [['10000', '50005000']]);
    }
  } finally {
    isReading = false;
    await writing;
  }
});

test('a scan returns all rows or none while the partition is cleared', async () => {
  await fill('busy', 10_000, 50);
  const clear = () => root.ok('DELETE FROM busy WHERE TRUE');
  const [count] = await Promise.all([root.rows(SLOW), root.ok('SELECT 1').then(clear)]);
  assert.match(String(count[0]![0]), /^(10000|0)$/);
});
