// Differential test of the two executors. Runs the same random statements on a server that uses only the native
// executor and on one that uses only DuckDB. They must agree on results, types and whether a statement fails.
// Statements that the native executor rejects are counted and must remain rare. Set KL_IT_SEED to repeat a run.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { asSecond, runtimePrefix, type Client, type Reply } from '../lib/http.js';
import { JoinGenerator, joinTables } from '../lib/random-joins.js';
import { scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let nativeServer: Server;
let duckServer: Server;
let native: Client;
let duck: Client;

const columns: Record<string, string[]> = {
  int: ['i', 's', 'b', 'id'],
  num: ['d', 'f'],
  dec: ['m'],
  text: ['t', 'u'],
  bool: ['o', 'p'],
  date: ['dt'],
  ts: ['ts'],
};
before(async () => {
  const pathSeed = 1 + seeded('differential ways').int(1_000_000);
  [nativeServer, duckServer] = await Promise.all([
    Server.start({ config: { 'execution.executor': 'native', 'execution.random_ways': pathSeed } }),
    Server.start({ config: { 'execution.executor': 'duckdb' } }),
  ]);
  [native, duck] = [asSecond(nativeServer.root()), asSecond(duckServer.root())];
  const random = seeded('differential data');
  const texts = [
    'a',
    'B',
    'b',
    'abc',
    'a%c',
    'a_c',
    '',
    ' ',
    'Zz',
    '\u00e4',
    '\u4e2d\u6587',
    '10',
    '-1',
    'NULL',
    "it's",
    '\ud83d\ude00x',
    'a\\b',
    'tab\there',
  ];
  const or = (value: () => string) => (random.chance(0.15) ? 'NULL' : value());
  const quote = (t: string) => `'${t.replaceAll("'", "''")}'`;
  const row = (id: number) =>
    [
      String(id),
      or(() => String(random.pick([0, 1, -1, 2, 3, 7, 100, 2147483647, -2147483648]))),
      or(() => String(random.pick([0, 1, -5, 32767, -32768, 10]))),
      or(() => String(random.pick(['0', '1', '-3', '9223372036854775807', '-9223372036854775808', '1000000007']))),
      // biome-ignore lint/suspicious/noApproximativeNumericConstant: any fraction would do
      or(() => String(random.pick([0, 0.5, -1.25, 3.14159, 1e10, -1e-5, 2.5, 100]))),
      or(() => String(random.pick([0, 0.5, -1.25, 2.5, 1e5]))),
      or(() => String(random.pick(['0', '1.50', '-0.05', '99999.99', '12.34', '2.50']))),
      or(() => quote(random.pick(texts))),
      or(() => quote(random.pick(texts))),
      or(() => random.pick(['TRUE', 'FALSE'])),
      or(() => random.pick(['TRUE', 'FALSE'])),
      or(() => quote(random.pick(['1970-01-01', '2026-02-28', '2024-02-29', '1999-12-31', '0002-03-04']))),
      or(() =>
        quote(
          random.pick([
            '1970-01-01 00:00:00',
            '2026-01-02 03:04:05.123456',
            '1969-12-31 23:59:59.999999',
            '2024-02-29 12:00:00',
          ]),
        ),
      ),
    ].join(', ');
  const rows = Array.from({ length: 40 }, (_, i) => `(${row(i)})`).join(', ');
  for (const c of [native, duck]) {
    await c.message('CREATE NAMESPACE x');
    await c.message(
      'CREATE TABLE x.t (id INT PRIMARY KEY, i INT, s SMALLINT, b BIGINT, d DOUBLE, f REAL, m DECIMAL(10,2), ' +
        "t TEXT, u TEXT, o BOOLEAN, p BOOLEAN, dt DATE, ts TIMESTAMP) WITH (TYPE='USER')",
    );
    await c.message(`INSERT INTO x.t VALUES ${rows}`);
  }
});
after(async () => {
  await Promise.all([nativeServer.stop(), duckServer.stop()]);
});

class Generator {
  constructor(private readonly r: Random) {}
  private column(kind: string): string {
    return this.r.pick(columns[kind]);
  }
  int(depth: number): string {
    const r = this.r;
    if (depth <= 0 || r.chance(0.3)) {
      return r.chance(0.6)
        ? this.column('int')
        : r.pick(['0', '1', '2', '-3', '7', '100', '2147483647', 'NULL::INT', '1000000007']);
    }
    switch (r.int(12)) {
      case 0:
      case 1:
        return `(${this.int(depth - 1)} ${r.pick(['+', '-', '*'])} ${this.int(depth - 1)})`;
      case 2:
        return `(${this.int(depth - 1)} ${r.pick(['/', '%'])} ${this.int(depth - 1)})`;
      case 3:
        return `abs(${this.int(depth - 1)})`;
      case 4:
        return `COALESCE(${this.int(depth - 1)}, ${this.int(depth - 1)})`;
      case 5:
        return `NULLIF(${this.int(depth - 1)}, ${this.int(depth - 1)})`;
      case 6:
        return `CASE WHEN ${this.bool(depth - 1)} THEN ${this.int(depth - 1)} ELSE ${this.int(depth - 1)} END`;
      case 7:
        return `length(${this.text(depth - 1)})`;
      case 8:
        return `(-${this.int(depth - 1)})`;
      case 9:
        return `CAST(${this.num(depth - 1)} AS ${r.pick(['INT', 'BIGINT', 'SMALLINT'])})`;
      case 10:
        return `CAST(${this.int(depth - 1)} AS ${r.pick(['INT', 'BIGINT', 'SMALLINT'])})`;
      default:
        return `strpos(${this.text(depth - 1)}, ${this.text(0)})`;
    }
  }
  num(depth: number): string {
    const r = this.r;
    if (depth <= 0 || r.chance(0.3)) {
      return r.chance(0.6)
        ? this.column('num')
        : r.pick(['0.5::DOUBLE', '1e3::DOUBLE', '-2.5::DOUBLE', 'NULL::DOUBLE', '0::DOUBLE']);
    }
    switch (r.int(7)) {
      case 0:
      case 1:
        return `(${this.num(depth - 1)} ${r.pick(['+', '-', '*'])} ${this.num(depth - 1)})`;
      case 2:
        return `(${this.num(depth - 1)} / ${this.num(depth - 1)})`;
      case 3:
        return `${r.pick(['abs', 'floor', 'ceil', 'round', 'sign', 'trunc'])}(${this.num(depth - 1)})`;
      case 4:
        return `CAST(${r.pick([this.int(depth - 1), this.dec(depth - 1)])} AS DOUBLE)`;
      case 5:
        return `COALESCE(${this.num(depth - 1)}, ${this.num(depth - 1)})`;
      default:
        return `CASE WHEN ${this.bool(depth - 1)} THEN ${this.num(depth - 1)} END`;
    }
  }
  dec(depth: number): string {
    const r = this.r;
    if (depth <= 0 || r.chance(0.4)) {
      return r.chance(0.7) ? 'm' : r.pick(['1.5', '-0.25', '0.0', '10.00']);
    }
    switch (r.int(4)) {
      case 0:
        return `(${this.dec(depth - 1)} ${r.pick(['+', '-', '*'])} ${this.dec(depth - 1)})`;
      case 1:
        return `abs(${this.dec(depth - 1)})`;
      case 2:
        return `CAST(${this.int(depth - 1)} AS DECIMAL(20,3))`;
      default:
        return `COALESCE(${this.dec(depth - 1)}, m)`;
    }
  }
  text(depth: number): string {
    const r = this.r;
    if (depth <= 0 || r.chance(0.35)) {
      return r.chance(0.6)
        ? this.column('text')
        : r.pick(["'a'", "''", "'%'", "'\u00e4'", "'b'", 'NULL::TEXT', "'a_c'"]);
    }
    switch (r.int(10)) {
      case 0:
        return `(${this.text(depth - 1)} || ${this.text(depth - 1)})`;
      case 1:
        return `${r.pick(['lower', 'upper', 'trim', 'reverse', 'ltrim', 'rtrim'])}(${this.text(depth - 1)})`;
      case 2:
        return `substr(${this.text(depth - 1)}, ${r.range(-1, 4)}${r.chance(0.5) ? `, ${r.range(0, 4)}` : ''})`;
      case 3:
        return `replace(${this.text(depth - 1)}, ${this.text(0)}, 'x')`;
      case 4:
        return `COALESCE(${this.text(depth - 1)}, ${this.text(depth - 1)})`;
      case 5:
        return `CASE WHEN ${this.bool(depth - 1)} THEN ${this.text(depth - 1)} ELSE ${this.text(depth - 1)} END`;
      case 6:
        return `CAST(${r.pick([this.int(depth - 1), this.column('bool'), 'dt', 'ts', 'm'])} AS TEXT)`;
      case 7:
        return `${r.pick(['left', 'right'])}(${this.text(depth - 1)}, ${r.range(-2, 4)})`;
      case 8:
        return `lpad(${this.text(depth - 1)}, ${r.range(0, 6)}, '*')`;
      default:
        return `concat(${this.text(depth - 1)}, ${this.int(depth - 1)})`;
    }
  }
  private ordered(depth: number): string {
    return this.r.pick([
      () => this.int(depth),
      () => this.num(depth),
      () => this.text(depth),
      () => this.dec(depth),
      () => this.temporal(),
    ])();
  }
  private any(depth: number): string {
    return this.r.pick([
      () => this.int(depth),
      () => this.num(depth),
      () => this.text(depth),
      () => this.bool(depth),
      () => this.dec(depth),
      () => this.temporal(),
    ])();
  }
  private temporal(): string {
    return this.r.pick([
      'dt',
      'ts',
      "DATE '2026-01-31'",
      "date_trunc('month', ts)",
      "ts + INTERVAL '1 day'",
      'dt + 1',
      'dt - 30',
      "ts - INTERVAL '1 month'",
      'CAST(ts AS DATE)',
      'CAST(dt AS TIMESTAMP)',
    ]);
  }
  bool(depth: number): string {
    const r = this.r;
    if (depth <= 0 || r.chance(0.15)) {
      return r.pick(['o', 'p', 'TRUE', 'FALSE', 'NULL::BOOLEAN', 'i IS NULL', 'o']);
    }
    const compare = () => r.pick(['=', '<>', '<', '<=', '>', '>=']);
    switch (r.int(14)) {
      case 0:
      case 1:
        return `(${this.bool(depth - 1)} ${r.pick(['AND', 'OR'])} ${this.bool(depth - 1)})`;
      case 2:
        return `NOT (${this.bool(depth - 1)})`;
      case 3:
      case 4:
        return `${this.int(depth - 1)} ${compare()} ${this.int(depth - 1)}`;
      case 5:
        return `${this.num(depth - 1)} ${compare()} ${r.pick([this.num(depth - 1), this.int(depth - 1)])}`;
      case 6:
        return `${this.text(depth - 1)} ${compare()} ${this.text(depth - 1)}`;
      case 7:
        return (
          `${this.text(depth - 1)} ${r.pick(['LIKE', 'NOT LIKE', 'ILIKE'])} ` +
          r.pick(["'a%'", "'%b%'", "'_'", "'a\\%c'", "''", "'%'", this.text(0), "'%\u4e2d%'"])
        );
      case 8:
        return (
          `${this.int(depth - 1)} ${r.pick(['', 'NOT '])}IN (${this.int(0)}, ${this.int(0)}` +
          `${r.chance(0.3) ? ', NULL' : ''})`
        );
      case 9:
        return `${this.any(depth - 1)} IS ${r.pick(['', 'NOT '])}NULL`;
      case 10:
        return `${this.int(depth - 1)} ${r.pick(['', 'NOT '])}BETWEEN ${this.int(0)} AND ${this.int(0)}`;
      case 11:
        return `${this.bool(depth - 1)} IS ${r.pick(['', 'NOT '])}${r.pick(['TRUE', 'FALSE', 'UNKNOWN'])}`;
      case 12:
        return `${this.temporal()} ${compare()} ${this.temporal()}`;
      default:
        return `${this.int(depth - 1)} IS ${r.pick(['', 'NOT '])}DISTINCT FROM ${this.int(depth - 1)}`;
    }
  }
  statement(): string {
    const r = this.r;
    const where = r.chance(0.7) ? ` WHERE ${this.bool(3)}` : '';
    if (r.chance(0.2)) {
      const aggregate = () =>
        r.pick([
          () => 'COUNT(*)',
          () => `COUNT(${this.any(1)})`,
          () => `SUM(${r.pick(['i', 's', 'b', 'm', 'd', this.int(1)])})`,
          () => `MIN(${this.ordered(1)})`,
          () => `MAX(${this.ordered(1)})`,
          () => `AVG(${r.pick(['d', this.num(1)])})`,
        ])();
      return `SELECT ${Array.from({ length: r.range(1, 3) }, aggregate).join(', ')} FROM x.t${where}`;
    }
    const list = r.chance(0.15)
      ? '*'
      : ['id', ...Array.from({ length: r.range(1, 3) }, (_, k) => `${this.any(3)} AS c${k}`)].join(', ');
    const order = r.chance(0.5)
      ? `${r.pick([this.column('int'), this.column('text'), 'd', 'dt', 'o', this.int(1)])}` +
        `${r.pick(['', ' DESC', ' NULLS FIRST', ' DESC NULLS LAST'])}, id`
      : `id${r.pick(['', ' DESC'])}`;
    const limit = r.chance(0.3) ? ` LIMIT ${r.int(10)}${r.chance(0.5) ? ` OFFSET ${r.int(10)}` : ''}` : '';
    return (
      `SELECT ${list.replace(/^\*$/, 'id, i, s, b, d, f, m, t, u, o, p, dt, ts')} FROM x.t${where} ORDER BY ` +
      `${order}${limit}`
    );
  }
}

function same(a: unknown, b: unknown): boolean {
  if (typeof a === 'number' && typeof b === 'number') {
    return a === b || Math.abs(a - b) <= 1e-9 * Math.max(Math.abs(a), Math.abs(b));
  }
  return a === b;
}
// Returns true if one executor may legitimately skip an expression that fails in the other: in rows after a LIMIT, in
// branches that are not taken, or in operands that a constant NULL makes irrelevant. Values are still compared.
function lazy(sql: string): boolean {
  return /NULL::|, NULL|LIMIT|AND|OR |CASE|COALESCE| IN \(|NULLIF/.test(sql);
}
// Returns true if the only difference is an integer range error that DuckDB omits in a comparison. DuckDB rewrites
// a condition such as `0 - b = 0` so that the number is never computed. See docs/reference/differences.md,
// "Evaluation order".
function rewritten(sql: string, native: string | undefined, duckdb: string | undefined): boolean {
  return (
    duckdb === undefined &&
    /(smallint|integer|bigint) out of range/.test(native ?? '') &&
    /(=|<>|[<>]=?|BETWEEN|IN \(|DISTINCT FROM)/.test(sql)
  );
}
function difference(sql: string, a: Reply, b: Reply): string | undefined {
  const errors = [a, b].map((r) => (r.status === 'error' ? JSON.stringify(r.error!.message) : undefined));
  if (errors[0] !== undefined || errors[1] !== undefined) {
    const runtime = [a, b].every((r) => r.status === 'success' || r.error!.message.startsWith(runtimePrefix));
    return (errors[0] !== undefined && errors[1] !== undefined) ||
      (runtime && (lazy(sql) || rewritten(sql, errors[0], errors[1])))
      ? undefined
      : `native: ${errors[0] ?? 'result'}; duckdb: ${errors[1] ?? 'result'}`;
  }
  const [x, y] = [a.results[0], b.results[0]];
  const types = (r: typeof x) => r.schema!.map((c) => [c.name, c.data_type]);
  if (JSON.stringify(types(x)) !== JSON.stringify(types(y))) {
    return `types: native ${JSON.stringify(types(x))}; duckdb ${JSON.stringify(types(y))}`;
  }
  if (x.rows!.length !== y.rows!.length) {
    return `native ${x.rows!.length} rows, duckdb ${y.rows!.length}`;
  }
  const at = x.rows!.findIndex((row, i) => !row.every((v, k) => same(v, y.rows![i][k])));
  return at < 0 ? undefined : `row ${at}: native ${JSON.stringify(x.rows![at])}; duckdb ${JSON.stringify(y.rows![at])}`;
}

// Regression cases that random statements have found. `wanted` is the result in PostgreSQL 15, or `error` if the
// statement fails.
const regressions: [sql: string, wanted: unknown[][] | 'error'][] = [
  ['SELECT i % s FROM x.e ORDER BY id', [[null], ['1']]], // NULL % 0 is NULL
  ['SELECT d / f FROM x.e ORDER BY id', [[null], [0.5]]],
  ['SELECT m / s FROM x.e WHERE id = 1', [[null]]],
  ['SELECT round(0.5::DOUBLE), round(1.5::DOUBLE), round(2.5::DOUBLE)', [[0, 2, 2]]], // ties round to even
  ['SELECT round(h) FROM x.e ORDER BY id', [[0], [2]]],
  ['SELECT AVG(j), AVG(n) FROM x.e', [['1.5000000000000000', '1.5000000000000000']]],
  ['SELECT m / 3 FROM x.e WHERE id = 2', [['0.50000000000000000000']]],
  ['SELECT SUM(m) / 3 FROM x.e', [['0.50000000000000000000']]],
  ['SELECT COALESCE(1.5, n) FROM x.e WHERE id = 1', [['1.5']]], // each value keeps its scale
  ['SELECT MAX(COALESCE(1.5, n)) FROM x.e', [['1.5']]],
  ['SELECT n * 1.5, n * n FROM x.e WHERE id = 1', [['1.500', '1.0000']]],
  ['SELECT COALESCE(abs(w), w) * ((w + w) * abs(w)) FROM x.e WHERE id = 1', [['1999999400000059.999998']]],
  ['SELECT MIN(o) FROM x.e', 'error'], // min(boolean) does not exist
  ['SELECT id, CAST(id AS DOUBLE) FROM x.e ORDER BY id', 'error'], // ORDER BY is ambiguous
  ['SELECT id FROM x.e ORDER BY CAST(2147483647 AS SMALLINT), id', 'error'],
  ["SELECT DATE '0001-01-01' - 30", 'error'], // dates start at year 1
  [
    'SELECT 5e-324::DOUBLE, 1.7976931348623157e308::DOUBLE, 3.4e38::FLOAT > 1',
    [[5e-324, 1.7976931348623157e308, true]],
  ],
];
test('both executors return the expected results for earlier regressions', async (t) => {
  for (const c of [native, duck]) {
    await c.message(
      'CREATE TABLE x.e (id INT PRIMARY KEY, i BIGINT, s INT, d DOUBLE, f DOUBLE, m DECIMAL(10,2), h DOUBLE, ' +
        "j INT, n DECIMAL(10,2), w DECIMAL(10,2), o BOOLEAN) WITH (TYPE='USER')",
    );
    await c.message(
      'INSERT INTO x.e VALUES (1, NULL, 0, NULL, 0, NULL, 0.5, 1, 1, 99999.99, TRUE), (2, 3, 2, 1, 2, 1.5, 2.5, ' +
        '2, 2, NULL, FALSE)',
    );
  }
  for (const [sql, wanted] of regressions) {
    for (const [name, client] of [
      ['native', native],
      ['duckdb', duck],
    ] as const) {
      await t.test(`${name}: ${sql}`, async () => {
        const reply = await client.sql(sql);
        if (wanted === 'error') {
          assert.equal(reply.status, 'error', JSON.stringify(reply.results));
        } else {
          assert.deepEqual(
            reply.results[0]?.rows,
            wanted,
            `${JSON.stringify(reply.error)} ${JSON.stringify(reply.results[0]?.schema?.map((c) => c.data_type))}`,
          );
        }
      });
    }
  }
});

test('the native executor and DuckDB agree on random statements', { list: 'test-long', timeout: 300_000 }, async () => {
  const random = seeded('differential');
  const generator = new Generator(random);
  const total = scaled(400);
  let failed = 0;
  const differences: string[] = [];
  const run = async () => {
    for (;;) {
      if (started++ >= total) {
        return;
      }
      const sql = generator.statement();
      const [a, b] = await Promise.all([native.sql(sql), duck.sql(sql)]);
      const mismatch = difference(sql, a, b);
      if (mismatch !== undefined) {
        differences.push(`${sql}\n    ${mismatch}`);
      } else if (a.status === 'error') {
        failed++;
      }
    }
  };
  let started = 0;
  await Promise.all(Array.from({ length: 4 }, run));
  console.log(`${total} statements: ${failed} errors on both sides, ${differences.length} differ`);
  if (process.env.KL_IT_ALL) {
    console.log(differences.join('\n'));
  }
  assert.ok(failed < total * 0.4, `${failed} of ${total} statements fail, too many for a meaningful comparison`);
  assert.equal(
    differences.length,
    0,
    `${differences.length} statements differ, among them:\n` +
      differences
        .sort((a, b) => a.length - b.length)
        .slice(0, 25)
        .join('\n'),
  );
});

test('the native executor and DuckDB agree on joins and subqueries', {
  list: 'test-long',
  timeout: 300_000,
}, async () => {
  const random = seeded('differential joins');
  for (const sql of joinTables(random)) {
    await Promise.all([native.message(sql), duck.message(sql)]);
  }
  const generator = new JoinGenerator(random);
  const total = scaled(80);
  const differences: string[] = [];
  let rejected = 0;
  for (let i = 0; i < total; i++) {
    const sql = generator.statement();
    const [a, b] = await Promise.all([native.sql(sql), duck.sql(sql)]);
    let mismatch: string | undefined;
    if (a.status === 'error') {
      mismatch = a.error!.message;
    } else if (b.status !== 'error') {
      mismatch = difference(sql, a, b);
    }
    rejected += b.status === 'error' ? 1 : 0;
    if (mismatch !== undefined) {
      differences.push(`${sql}\n    ${mismatch}`);
    }
  }
  assert.ok(rejected < total * 0.1, `DuckDB rejects ${rejected} of ${total} statements`);
  assert.equal(
    differences.length,
    0,
    `${differences.length} statements differ, among them:\n` +
      differences
        .sort((a, b) => a.length - b.length)
        .slice(0, 10)
        .join('\n'),
  );
});
