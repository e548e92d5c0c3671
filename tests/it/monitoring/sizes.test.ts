// Tests system.table_stats and system.user_stats, which are exact where counting is cheap and estimated otherwise.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.all(`CREATE NAMESPACE z; CREATE TABLE z.notes (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE TABLE z.large (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE = 'SHARED');
    CREATE TABLE z.empty (id BIGINT PRIMARY KEY) WITH (TYPE = 'SHARED')`);
  ann = await server.createUser('ann');
  await ann.ok("INSERT INTO z.notes SELECT i, 'note ' || i FROM generate_series(1, 1200) AS g(i)");
  await (await server.createUser('bob')).ok("INSERT INTO z.notes VALUES (1, 'one'), (2, 'two')");
  await root.ok(
    "INSERT INTO z.large SELECT i, md5(i::text) || repeat('x', (i % 50)::int) " +
      'FROM generate_series(1, 120000) AS g(i)',
  );
});
after(async () => await server.stop());

const tables = async () =>
  new Map(
    (await root.objects("SELECT * FROM system.table_stats WHERE namespace_id = 'z'")).map((row) => [
      row.table_name,
      row,
    ]),
  );
const near = (value: unknown, wanted: number, by: number) =>
  assert.ok(Math.abs(Number(value) - wanted) <= wanted * by, `${value} is not about ${wanted}`);

test('statistics of archived rows are exact, and users see only their own', async () => {
  await ann.ok('DELETE FROM z.notes WHERE id > 1000');
  assert.deepEqual(await ann.rows('SELECT user_id, table_name, rows, cold_files FROM system.user_stats'), [
    ['ann', 'notes', '1000', '0'],
  ]);
  await flush(root, 'z.notes');
  const [own] = await ann.objects('SELECT * FROM system.user_stats');
  assert.deepEqual([own.rows, own.hot_bytes, own.cold_files], ['1000', '0', '1']);
  const [notes, empty] = [(await tables()).get('notes')!, (await tables()).get('empty')!];
  assert.deepEqual([notes.partitions, notes.rows, notes.cold_files], ['2', '1002', '2']);
  assert.deepEqual([empty.partitions, empty.rows, empty.hot_bytes, empty.cold_bytes], ['0', '0', '0', '0']);
  assert.deepEqual(await root.rows('SELECT user_id, rows FROM system.user_stats ORDER BY user_id'), [
    ['ann', '1000'],
    ['bob', '2'],
  ]);
  await ann.fail('SELECT * FROM system.table_stats', 'PERMISSION_DENIED');
});

test('the row count of a large table is estimated within 15%', async () => {
  await server.restart(); // writes the rows to RocksDB table files
  const large = (await tables()).get('large')!;
  near(large.rows, 120000, 0.15);
  assert.ok(Number(large.hot_bytes) > 120000 * 16, String(large.hot_bytes));
  await root.ok("INSERT INTO z.notes VALUES (7, 'of root')");
  assert.equal((await tables()).get('notes')!.partitions, '2'); // the previous count is still cached
});
