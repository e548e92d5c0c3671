// Tests long scans of a cached partition, which read columns as vectors. The results must match those of a server
// without a partition cache while rows change, after schema changes, and with policies.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';

const random = seeded('big scans', 1);
const ROWS = 3500;
let servers: Server[];
let roots: Client[];

// For each column: its type, the expression that generates its values, and the values to compare it with.
const columns: Record<string, [type: string, expr: string, ...values: string[]]> = {
  s: ['SMALLINT', 'i % 7 - 3', '0', '-3', '2', '1.5', '70000'],
  n: ['INT', 'i * 7919 % 1000', '500', '7', "'998'", '499.5', '1e2', 'NULL'],
  b: ['BIGINT', '9223372036854775807 - i', '9223372036854775000', '0'],
  f: ['REAL', '(i % 64) / 4.0', '3.25', '8', '0.1'],
  d: ['DOUBLE', "CASE WHEN i = 2000 THEN 'NaN'::double precision ELSE (i % 512 - 99) / 8.0 END", '0', '-1.5', "'NaN'"],
  m: ['DECIMAL(12, 2)', '(i * 31 % 900 - 200) / 100.0', '1.5', '2', '0.005', '-1.25', '1e0'],
  t: ['TEXT', "repeat('é', i % 9) || i % 5", "'3'", "'ééééé1'", "'éééééé2'", "'éééééééé4'", "''"],
  o: ['BOOLEAN', 'i % 3 = 0', 'true', 'false'],
  dt: ['DATE', "DATE '2026-01-01' + (i % 90)::int", "'2026-02-01'", "TIMESTAMP '2026-02-01 12:00'"],
  ts: ['TIMESTAMP', "TIMESTAMP '2026-01-01' + i * INTERVAL '1 hour'", "'2026-03-01'", "DATE '2026-04-01'"],
  u: ['UUID', "('00000000-0000-0000-0000-00000000000' || i % 10)::uuid", "'00000000-0000-0000-0000-000000000004'"],
};
const names = Object.keys(columns);
const insert = (from: number, to: number) =>
  `INSERT INTO b.t (id, owner, ${names}) SELECT i, 'u' || i % 4, ` +
  names.map((c, k) => `CASE WHEN i % ${11 + k} > 0 OR i < 1100 THEN ${columns[c]![1]} END`) +
  ` FROM generate_series(${from}::bigint, ${to}) g(i)`;
const onBoth = (sql: string) => Promise.all(roots.map((c) => c.ok(sql)));
const bytesInMemory = async () =>
  Number(await roots[0]!.value("SELECT metric_value FROM system.stats WHERE metric_name = 'resident_bytes'"));

before(async () => {
  servers = await Promise.all([Server.start(), Server.start({ config: { 'storage.resident_bytes': 0 } })]);
  roots = servers.map((s) => s.root());
  await onBoth('CREATE NAMESPACE b');
  await onBoth(`CREATE TABLE b.t (id BIGINT PRIMARY KEY, owner TEXT, ${names.map((c) => `${c} ${columns[c]![0]}`)})
    WITH (TYPE = 'SHARED')`);
  await onBoth(insert(1, ROWS));
});
after(() => Promise.all(servers.map((s) => s.stop())));

function condition(depth = 0): string {
  const c = random.pick(names);
  const value = () => random.pick(columns[c]!.slice(2));
  const op = random.pick(['=', '<>', '<', '<=', '>', '>=']);
  const not = random.pick(['', 'NOT']);
  return random.pick([
    () => `${c} ${op} ${value()}`,
    () => `${value()} ${op} ${c}`,
    () => `${c} ${not} BETWEEN ${value()} AND ${value()}`,
    () => `${c} ${not} IN (${value()}, ${value()})`,
    () => `${c} IS ${not} NULL`,
    () => random.pick([`${not} o`, `o IS ${not} TRUE`, `o IS ${not} FALSE`, "t LIKE '%é1'", 'n % 3 = 0', 's < n']),
    ...(depth > 1
      ? []
      : ['AND', 'OR', 'AND'].map((join) => () => `${not} (${condition(depth + 1)} ${join} ${condition(depth + 1)})`)),
  ])();
}

function statement(): string {
  const where = `WHERE ${condition()}`;
  const [c, number] = [random.pick(names), random.pick(['s', 'n', 'b', 'f', 'd', 'm'])];
  const ordered = random.pick(['n', 'b', 'f', 'd', 'm', 't', 'dt', 'ts']);
  const order = `${c} ${random.pick(['', 'DESC'])} ${random.pick(['', 'NULLS FIRST', 'NULLS LAST'])}`;
  return random.pick([
    `SELECT count(*), count(${c}), sum(${number}), avg(${number}), min(${ordered}), max(${ordered}) FROM b.t ${where}`,
    `SELECT count(DISTINCT ${c}), bool_and(o), bool_or(o), max(${number}), min(${number}) FROM b.t ${where}`,
    `SELECT id, t, ${c} AS c FROM b.t ${where} ORDER BY ${order}, id + 0 LIMIT ${random.pick([3, 200])}`,
    `SELECT id, ${c} FROM b.t ${where} ORDER BY _seq ${random.pick(['', 'DESC'])} LIMIT 5 OFFSET 300`,
    `SELECT ${c}, count(*), max(t) FROM b.t ${where} GROUP BY ROLLUP (${c}) ORDER BY 1, 2 LIMIT 20`,
    `SELECT count(*), max(y.t) FROM (SELECT n, s FROM b.t ${where}) x JOIN b.t y ON y.id = x.n`,
  ]);
}

async function compare(clients: Client[], n: number): Promise<void> {
  for (let i = 0; i < scaled(n); i++) {
    const sql = statement();
    const [inMemory, stored] = await Promise.all(clients.map((c) => c.rows(sql)));
    assert.deepEqual(inMemory, stored, sql);
  }
}

test('column vectors are cached and counted in the memory of the partition cache', async () => {
  await eventually(async () => {
    await roots[0]!.ok('SELECT id FROM b.t WHERE n = -1');
    // A partition is counted while it loads, but scans use it only afterward.
    const plan = await roots[0]!.rows('EXPLAIN ANALYZE SELECT id FROM b.t, generate_series(1, 1) WHERE n = -1');
    assert.match(String(plan), /, in memory, /);
    assert.ok((await bytesInMemory()) > ROWS * 100);
  });
  await roots[0]!.ok('SELECT id FROM b.t WHERE n = -1');
  const withoutColumn = await bytesInMemory();
  await roots[0]!.ok("SELECT id FROM b.t WHERE t = 'none'");
  const withColumn = await bytesInMemory();
  assert.ok(withColumn >= withoutColumn + ROWS * 16, `${withoutColumn} bytes, then ${withColumn}`);
  await roots[0]!.ok('SELECT t FROM b.t GROUP BY ROLLUP (t)');
  assert.ok((await bytesInMemory()) < withColumn + ROWS * 8, 'DuckDB reuses the vectors');
});

test('scan results are correct while rows are inserted, updated and deleted', async () => {
  for (let round = 0; round < 3; round++) {
    await compare(roots, 30);
    await onBoth(insert(ROWS + 1 + round * 400, ROWS + (round + 1) * 400));
    await onBoth(`UPDATE b.t SET n = n + 1, t = NULL WHERE id = ${1500 + round}`);
    await onBoth(`DELETE FROM b.t WHERE id % 97 = ${round} AND id > 1100`);
  }
});

test('scan results are correct after schema changes', async () => {
  await onBoth('ALTER TABLE b.t DROP COLUMN s');
  await onBoth('ALTER TABLE b.t ADD COLUMN s SMALLINT DEFAULT 2');
  await compare(roots, 15);
  await onBoth('ALTER TABLE b.t ALTER COLUMN n TYPE BIGINT');
  await compare(roots, 15);
});

test('scan results are correct with row-level security policies', async () => {
  const users = await Promise.all(servers.map((s) => s.createUser('u1')));
  await onBoth('ALTER TABLE b.t ENABLE ROW LEVEL SECURITY');
  await onBoth('CREATE POLICY own ON b.t FOR SELECT USING (owner = CURRENT_USER)');
  await compare(users, 20);
  await onBoth("CREATE POLICY open ON b.t FOR SELECT USING (t LIKE '%3')");
  await compare(users, 20);
});
