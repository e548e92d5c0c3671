// Tests that archived files are skipped if their statistics show that no row can match the WHERE clause. Every result
// must equal that of a table with only hot rows.
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

const parts = 6; // number of archived files, with 100 rows each
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: { 'storage.cold_cache_bytes': 0, 'storage.resident_bytes': 0 } });
  root = server.root();
  await root.ok('CREATE NAMESPACE k');
});
after(async () => {
  await server.stop();
});

// Returns the number of archived files that a SELECT reads.
async function filesRead(sql: string): Promise<number> {
  const text = (await root.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n');
  return Number(/Archived files read: (\d+) of \d+/.exec(text)?.[1] ?? assert.fail(text));
}

describe('skipping archived files that cannot match', { concurrency: false }, () => {
  const tables = ['k.hot', 'k.cold'];
  const long = 'x'.repeat(80);
  before(async () => {
    for (const t of tables) {
      await root.ok(
        `CREATE TABLE ${t} (id BIGINT PRIMARY KEY, at TIMESTAMP, room INT, name TEXT, ratio DOUBLE, ` +
          "price DECIMAL(10,2), old INT, wide INT, gone INT) WITH (TYPE = 'USER')",
      );
      await root.ok(`CREATE INDEX ON ${t} (room)`);
    }
    for (let part = 0; part < parts; part++) {
      const from = part * 100;
      const added = part > 2 ? ', late' : '';
      for (const t of tables) {
        if (part === 3) {
          await root.all(
            `ALTER TABLE ${t} ADD COLUMN late INT DEFAULT 7; ALTER TABLE ${t} DROP COLUMN gone; ALTER TABLE ${t}` +
              ' ALTER COLUMN wide TYPE TEXT',
          );
        }
        await root.ok(
          `INSERT INTO ${t} (id, at, room, name, ratio, price, old, wide${added})
            SELECT i, TIMESTAMP '2026-01-01' + i * INTERVAL '1 hour', i % 3, chr(65 + ${part}) || '${long}' || i,
             CASE WHEN i = 250 THEN 'NaN'::DOUBLE WHEN i % 10 = 0 THEN NULL ELSE i / 4.0 END, i + 0.25,
             ${part % 2 ? 'i' : 'NULL'}, ${part > 2 ? "'w' || i" : 'i'}${part > 2 ? ', i' : ''}
           FROM generate_series(${from}, ${from + 99}) AS g(i)`,
        );
      }
      assert.ok(await flush(root, 'k.cold'));
    }
  });

  // Each case is a condition and the number of the six files that it must read.
  const cases: [string, number][] = [
    ["at > '2026-01-22'", 1],
    ["'2026-01-05' > at", 1],
    // The bound equals the value in the last row of a file.
    ["at > TIMESTAMP '2026-01-01' + 399 * INTERVAL '1 hour'", 2],
    ["at >= TIMESTAMP '2026-01-01' + 399 * INTERVAL '1 hour'", 3],
    ["at BETWEEN '2026-01-06' AND '2026-01-07'", 1],
    ["at > '2026-01-22' AND name LIKE '%5'", 1],
    ["at > '2027-01-01'", 0],
    ["at < '2026-01-05' AND at > '2026-01-22'", 0],
    ["at < '2026-01-05' OR at > '2026-01-22'", 6], // an OR gives no bound that all rows must satisfy
    ["NOT at > '2026-01-05'", 6],
    ['at > NULL', 0],
    ["at = DATE '2026-01-02'", 1],
    ["at > NOW() + INTERVAL '100 years'", 0],
    ['price = 150.25', 1],
    ['price > 550.2', 1],
    ['price < 99.254', 1],
    ['price IN (1.25, 301.25, 9999999999999)', 2],
    ['price > 1e300', 6], // the DECIMAL column is compared as a double, so no file is skipped
    ['ratio > 130', 2], // NaN sorts above all other values
    ["ratio = 'NaN'", 1],
    ['ratio < 10', 1],
    ['old IS NULL', 3],
    ['old IS NOT NULL', 3],
    ['old > 0', 3],
    ['old = 2147483648', 0],
    ['old < 2147483648', 6], // the bound is outside the range of the column's type
    ['ratio IS NULL', 6],
    ['at IS NULL', 0],
    [`name = 'A${long}7'`, 1],
    [`name > 'F${long}'`, 1], // the statistics hold truncated strings
    [`name > 'F${'x'.repeat(60)}y'`, 0],
    [`name < 'A${'x'.repeat(60)}'`, 0],
    [`name < 'B'`, 1],
    ['late = 7', 3], // rows in files that predate the column have its default value
    ['late > 500', 1],
    ['late IS NULL', 0],
    ["wide = 'w5'", 3], // the column had a different type in older files
    ["wide = '5'", 3],
    ['_seq > 0 AND old > 400', 1],
    ["room = 1 AND at > '2026-01-22'", 1], // uses the index
  ];
  const first: [string, number][] = [
    ['ORDER BY at DESC LIMIT 5', 1],
    ['ORDER BY at LIMIT 5 OFFSET 3', 1],
    ['ORDER BY at DESC, id LIMIT 101', 2],
    ['ORDER BY old DESC, id LIMIT 5', 6], // NULLs sort above all other values
    ['ORDER BY old DESC NULLS LAST LIMIT 5', 1],
    ['ORDER BY ratio DESC NULLS LAST LIMIT 2', 2], // NaN sorts above all other values
    ['ORDER BY name DESC LIMIT 3', 1],
    ["ORDER BY at + INTERVAL '1 hour' DESC LIMIT 5", 6],
    ['WHERE room = 1 ORDER BY at DESC LIMIT 5', 1],
  ];
  const columns = 'id, at, room, name, ratio, price, old, wide, late';
  for (const [where, files] of cases) {
    test(where, async () => {
      const [hot, cold] = await Promise.all(
        tables.map((t) => root.rows(`SELECT ${columns} FROM ${t} WHERE ${where} ORDER BY id`)),
      );
      assert.deepEqual(cold, hot);
      assert.equal(await filesRead(`SELECT name FROM k.cold WHERE ${where}`), files);
    });
  }
  for (const [order, files] of first) {
    test(order, async () => {
      const [hot, cold] = await Promise.all(tables.map((t) => root.rows(`SELECT ${columns} FROM ${t} ${order}`)));
      assert.deepEqual(cold, hot);
      assert.equal(await filesRead(`SELECT name FROM k.cold ${order}`), files);
    });
  }
});

describe('a table with many archived rows', { concurrency: false }, () => {
  const each = 12_000;
  const dir = () => join(server.dataDir, 'storage/user/root/k/many');
  before(async () => {
    await root.ok("CREATE TABLE k.many (id BIGINT PRIMARY KEY, day INT, room INT, v TEXT) WITH (TYPE = 'USER')");
    for (let part = 0; part < 3; part++) {
      await root.ok(
        `INSERT INTO k.many SELECT i, i / 1000, i % 4, 'v' || i FROM generate_series(${part * each}, ` +
          `${(part + 1) * each - 1}) AS g(i)`,
      );
      assert.ok(await flush(root, 'k.many'));
    }
  });
  const plain = async (sql: string) => (await root.rows(sql)).map((row) => row.map(Number));

  test('DuckDB also skips files that cannot match', async () => {
    const grouped = 'SELECT room, count(*) FROM k.many WHERE day = 30 GROUP BY room ORDER BY room';
    assert.equal(await filesRead(grouped), 1);
    assert.deepEqual(
      await plain(grouped),
      [0, 1, 2, 3].map((room) => [room, 250]),
    );
    assert.equal(
      await filesRead('SELECT count(*) FROM k.many a JOIN k.many b USING (id) WHERE a.day < 2 AND b.day < 20'),
      2,
    );
    // In an outer join, a wrongly skipped row would appear as NULLs.
    assert.deepEqual(
      await plain('SELECT count(*) FROM k.hot h LEFT JOIN k.many m ON m.id = h.id AND m.day = 30 WHERE m.day IS NULL'),
      [[600]],
    );
    assert.deepEqual(
      await plain('SELECT count(*) FROM k.hot h LEFT JOIN k.many m ON m.id = h.id WHERE m.day IS NULL'),
      [[0]],
    );
  });

  test('statements succeed even if the files that cannot match are missing', async () => {
    const files = readdirSync(dir())
      .filter((f) => f.endsWith('.parquet'))
      .sort();
    assert.equal(files.length, 3);
    files.slice(0, 2).forEach((f) => rmSync(join(dir(), f)));
    await root.fail5xx('SELECT count(v) FROM k.many', /archived file/);
    assert.deepEqual(await plain('SELECT count(v) FROM k.many WHERE day = 30'), [[1000]]);
    assert.equal((await root.ok("UPDATE k.many SET v = 'new' WHERE day = 30 AND room = 1")).row_count, 250);
    assert.equal((await root.ok('DELETE FROM k.many WHERE day > 30 AND room = 1')).row_count, 1250);
    assert.deepEqual(await plain("SELECT count(*), min(id) FROM k.many WHERE day >= 30 AND v <> 'new'"), [
      [4500, 30_000],
    ]);
    const copy = new Copy(root, 'c', 'SELECT id FROM k.many WHERE day >= 35');
    await copy.connect();
    assert.equal(copy.rows.size, 750);
    copy.disconnect();
  });
});
