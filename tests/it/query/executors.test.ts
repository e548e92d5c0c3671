// Tests that the native executor and DuckDB agree on unusual strings and floating-point values.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const STRINGS = ['x\u00a0', '\u3000x ', '\tx\n', 'Stra\u00dfe', '\u0130\u01c5\u03a3', 'e\u0301a', 'a\r\n', ''];
const NUMBERS = [
  ['0.1', '0.1'],
  ['16777216', '1e308'],
  ['3e38', '-1e308'],
  ['1e-30', '5e-324'],
  ['0', '0'],
  ['-8', '-1000'],
  ['NaN', 'NaN'],
  ['Infinity', '-Infinity'],
];
let servers: Server[], wire: Wire, duckWire: Wire;

before(async () => {
  servers = await Promise.all(
    ['native', 'duckdb'].map((name) => Server.start({ config: { 'execution.executor': name } })),
  );
  [wire, duckWire] = await Promise.all(servers.map((s) => Wire.connect(s, { user: 'token', password: s.rootToken() })));
  const rows = NUMBERS.map(([r, d], id) => `(${id}, '${STRINGS[id]}', '${r}', '${d}', 16777217)`);
  for (const each of [wire, duckWire]) {
    await each.rows(`CREATE TABLE t (id INT PRIMARY KEY, s TEXT, r REAL, d DOUBLE PRECISION, i INT);
      INSERT INTO t VALUES ${rows.join()}`);
  }
});
after(() => Promise.all(servers.map((server) => server.stop())));

/** Returns the rows of a query, or its SQLSTATE. */
const outcome = (sql: string, on = wire) => on.rows(sql).then(String, (e: { fields: { C: string } }) => e.fields.C);

for (const expression of [
  'lower(s)',
  'upper(s)',
  'trim(s)',
  'ltrim(s)',
  'rtrim(s)',
  "btrim(s, 'xe')",
  'reverse(s)',
  'length(s)',
  'left(s, 1)',
  'right(s, -1)',
  'substr(s, 2, 1)',
  'exp(d)',
  'power(d, 2)',
  'pow(r, 0.5)',
  'd ^ -1',
  'sqrt(d)',
  'ln(d)',
  'log(d)',
  'r + 1',
  'r - i',
  'r * 0.1',
  'r / 3',
  'r + r',
  'r * r',
  'd + d',
  '-d - d',
  'd * d',
  'd / 3',
  'd / (i - i)',
  'r = 0.1',
  "r = '0.1'",
  'i > r',
  'r IS DISTINCT FROM i',
  'r BETWEEN 0 AND 0.1',
  'i BETWEEN 0 AND r',
  'r IN (0.1)',
  'r IN (0.1, 2)',
  'r IN (i, 2)',
  'i IN (r, 2)',
  'r = ANY (ARRAY[0.1, 2])',
  'nullif(r, 0.1)',
  'CASE r WHEN 0.1 THEN 1 END',
  'r IN (SELECT i FROM t)',
]) {
  test(`both executors agree on ${expression}`, async () => {
    const native = [],
      duck = [];
    for (const id of NUMBERS.keys()) {
      const sql = `SELECT ${expression} FROM t WHERE id = ${id}`;
      native.push(await outcome(sql));
      duck.push(await outcome(`SELECT * FROM (${sql} OFFSET 0) q`, duckWire));
    }
    assert.deepEqual(duck, native);
    assert.doesNotMatch(native[0], /^(42...|0A000)$/);
  });
}

test('REAL is combined with exact numbers as in PostgreSQL', async () => {
  for (const condition of [
    'r IN (0.1, 0.2)',
    '-r IN (-0.1, -2)',
    'r NOT IN (0.1)',
    'r <> ALL (ARRAY[0.1, 0.2])',
    "r <> ALL ('{0.1,0.2}'::numeric[])",
    'r IN (0.1, 1, 2, 3, 4, 5, 6, 7, 8, 9, NULL)',
    'least(r, 0.1) <> 0.1',
    'coalesce(nullif(r, r), 0.1) = r',
    'greatest(r, i) = 16777216',
    "nullif(r, 0.1)::text = '0.1'",
    'CASE WHEN id = 0 THEN 0.1 ELSE r END = r',
    "greatest(r, 0.7654321) = '0.7654321'",
    '(SELECT count(*) FROM (SELECT r FROM t WHERE id = 0 UNION SELECT 0.1) u) = 1',
  ]) {
    for (const on of [wire, duckWire]) {
      const sql = `SELECT ${condition} FROM t WHERE id = 0 AND ${condition}`;
      assert.equal(await outcome(sql, on), 't', sql);
    }
  }
});

test('a view runs natively after a rejected change of its column type', async () => {
  await wire.rows('CREATE TABLE m (x DOUBLE PRECISION); INSERT INTO m VALUES (0.5)');
  await wire.rows('CREATE VIEW v AS SELECT coalesce(x, 0) AS x FROM m');
  await assert.rejects(wire.rows('ALTER TABLE m ALTER COLUMN x TYPE REAL'), /2BP01/);
  assert.equal(await outcome('SELECT x FROM v FOR UPDATE'), '0.5');
});
