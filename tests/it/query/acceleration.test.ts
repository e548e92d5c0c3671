// Runs every function and operator on awkward values, natively and in DuckDB, on hot and archived rows, and requires
// equal results. `make test-long` runs all expressions, and other runs use a sample.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import { long, quick } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { readFunctions } from '../lib/signatures.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const TIMES = ['0001-01-01 00:00', '9999-12-31 23:59:59.999999', '1969-12-31 23:59:59.5', '2024-02-29', '1970-01-01'];
const COLUMNS: Record<string, [type: string, ...values: string[]]> = {
  b: ['BOOLEAN', 't', 'f', 't', 'f', 'f'],
  h: ['SMALLINT', '0', '-1', '2', '32767', '-32768'],
  i: ['INT', '0', '-1', '16777217', '2147483647', '-2147483648'],
  l: ['BIGINT', '2', '-1', '9007199254740993', '9223372036854775807', '-9223372036854775808'],
  k: ['INT', '0', '1', '2', '-3', '12'],
  r: ['REAL', '0.1', '-0', '16777216', 'NaN', '3e38'],
  d: ['DOUBLE PRECISION', '0.5', '-0', '1e308', 'NaN', '-Infinity'],
  n: ['NUMERIC(6,2)', '0.10', '-0.50', '2.00', '9999.99', '0'],
  w: ['NUMERIC(38,10)', '0.1', '-2.5', '2', '99999999.0000000001', '0'],
  t: ['TEXT', '', ' Stra\u00dfe\u00a0', '\u0130e\u0301%\u{1f600} and more', '12', 'month'],
  y: ['BYTEA', '\\x', '\\x00', '\\xff00', '\\x0001', '\\x80'],
  j: ['JSONB', 'null', '{"month": [1.0, null]}', '[1, "12", {}]', '1.50', '"\u00df"'],
  u: ['UUID', ...[...'078f1'].map((digit) => digit.repeat(32))],
  a: ['INET', '::1', '10.0.0.1', '10.0.0.0/8', '255.255.255.255', '::/0'],
  s: ['TIMESTAMP', ...TIMES],
  z: ['TIMESTAMPTZ', ...TIMES],
  e: ['DATE', ...TIMES.map((time) => time.slice(0, 10))],
  c: ['TIME', '00:00', '23:59:59.999999', '12:00', '00:00:00.000001', '01:30'],
  v: ['VECTOR(2)', '[0,0]', '[1,-0]', '[1e30,1]', '[-1,2]', '[0.1,0.2]'],
  f: ['TSVECTOR', '', 'month:1A', 'a:1 b:2', '12', 'more'],
  m: ['TEXT', '1 mon -31 days', '1 day -00:00:01', '24:00:01', '-1 year', '0'],
  g: ['TEXT', '{}', '{NULL,1}', '{{1,2},{3,4}}', '[0:0]={-1}', '{2,12}'],
  x: ['TEXT', '1.50', '-0.001', '2', '-12.5', '0'],
};
/** Operands of types that no column can have. A `#` stands for the column's suffix, which is 0 or 1. */
const COMPUTED: Record<string, string> = { m: 'm#::interval', g: 'g#::int[]', x: 'trim_scale(x#::numeric)' };
const TYPES = Object.keys(COLUMNS);
const operand = (type: string, side: number) => (COMPUTED[type] ?? `${type}#`).replaceAll('#', String(side % 2));
const SIZE = 6; // five values and NULL; the table has every pair of them
const IDS = [...Array(SIZE * SIZE).keys()];

const servers: Server[] = [];
let native: Wire, duck: Wire;

async function start(executor: string): Promise<Wire> {
  const server = await Server.start({ config: { 'execution.executor': executor, 'storage.resident_bytes': 0 } });
  servers.push(server);
  const wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
  const columns = Object.entries(COLUMNS).map(([name, [type]]) => `${name}0 ${type}, ${name}1 ${type}`);
  const rows = IDS.map((id) => {
    const cells = Object.values(COLUMNS).flatMap(([, ...values]) => [values[Math.floor(id / SIZE)], values[id % SIZE]]);
    return `(${id}, ${cells.map((cell) => (cell === undefined ? 'NULL' : `'${cell}'`))})`;
  });
  for (const table of ['hot', 'archived']) {
    await wire.rows(`CREATE TABLE ${table} (id INT, ${columns})`);
    await wire.rows(`INSERT INTO ${table} VALUES ${rows}`);
  }
  // DuckDB reads the files directly only if they have many rows.
  await wire.rows('INSERT INTO archived (id) SELECT 1000 FROM generate_series(1, 10000)');
  await flush(server.root(), 'default.archived');
  return wire;
}

before(async () => {
  native = await start('native');
  duck = await start('duckdb');
});
after(() => Promise.all(servers.map((server) => server.stop())));

/** Returns the rows of a query, or its SQLSTATE. */
const outcome = (wire: Wire, sql: string) => wire.rows(sql).catch((e: { fields: { C: string } }) => e.fields.C);
const fails = async (sql: string) => typeof (await outcome(native, sql)) === 'string';
const rowsOf = (table: string, ids: number[]) => `(SELECT * FROM ${table} WHERE id < 1000 AND id IN (${ids})) t`;
const sample = <T>(all: T[], oneIn: number) => all.filter((_, i) => long || i % oneIn === 0);

/** Compares all ways to run a query whose input is written as `ROWS_`, and returns true if DuckDB ran it. */
async function compare(query: string, ids: number[]): Promise<boolean> {
  const [hot, archived] = ['hot', 'archived'].map((table) => query.replaceAll('ROWS_', rowsOf(table, ids)));
  const expected = { query, result: await outcome(native, hot) };
  assert.deepEqual({ query, result: await outcome(native, archived) }, expected);
  let isAccelerated = true;
  for (const sql of [hot, archived]) {
    assert.deepEqual({ query, result: await outcome(duck, sql) }, expected);
    isAccelerated &&= /Ran in DuckDB/.test(String(await outcome(duck, `EXPLAIN ANALYZE ${sql}`)));
  }
  return isAccelerated;
}

/** Compares an expression on all rows, and returns false if it is not valid for its types. */
async function compareExpression(expression: string): Promise<boolean> {
  // The select list of the outermost query is always evaluated natively, so OFFSET keeps the expression in a subquery.
  const query = `SELECT * FROM (SELECT id, ${expression} AS value FROM ROWS_ OFFSET 0) q ORDER BY id`;
  const on = (ids: number[]) => query.replace('ROWS_', rowsOf('hot', ids));
  if (await fails(on([-1]))) {
    return false;
  }
  const failing: number[] = [];
  for (const id of (await fails(on(IDS))) ? IDS : []) {
    if (await fails(on([id]))) {
      failing.push(id);
      assert.equal(await outcome(duck, on([id])), await outcome(native, on([id])), on([id]));
    }
  }
  const others = [-1, ...IDS.filter((id) => !failing.includes(id))];
  assert.ok(await compare(query, others), `${expression} was not accelerated`);
  return true;
}

test('functions', async () => {
  // The operand types for the letters of lib/signatures.ts.
  const letters: Record<string, string> = {
    ...{ t: 't', i: 'k', I: 'k', S: 'h', b: 'b', B: 'y', y: 'y', d: 'dl', f: 'r', n: 'drlnx', D: 'nwx', N: 'ln' },
    ...{ j: 'j', J: 'j', k: 'tk', s: 'sze', z: 'z', c: 'c', T: 'c', m: 'm', u: 'u', A: 'a', v: 'v', V: 'f' },
    ...{ a: TYPES.join(''), '[': 'g', '.': 'k' },
  };
  const signatures = readFunctions().filter(({ name, args }) => /^[a-z]/.test(name) && args !== '');
  const invalid = [];
  assert.ok(signatures.length > 200);
  for (const { name, args: parameters, flags } of sample(signatures, quick ? 23 : 7)) {
    if (/VOLATILE|STABLE/.test(flags)) {
      continue; // two servers give different results
    }
    const args = [...parameters.replace(/[|*]/g, '')].map((letter, i) =>
      /q/i.test(letter) ? ['plainto_tsquery(t1)'] : [...letters[letter]].map((type) => operand(type, i)),
    );
    let isValid = false;
    for (let n = 0; args.some((choices) => n < choices.length); n++) {
      const call = `"${name}"(${args.map((choices) => choices[n % choices.length])})`;
      isValid = (await compareExpression(call)) || isValid;
    }
    invalid.push(...(isValid ? [] : [`${name}(${parameters})`]));
  }
  assert.deepEqual(invalid, []);
});

test('binary operators and casts', { list: 'test-long' }, async () => {
  const operators =
    `+ - * / % ^ || = <> < <= > >= ~~ !~~ ~~* !~~* ~ !~ ~* !~* -> ->> ? #> #>> @> <@ ?| ?& #- & | # << >>
    <<= >>= && @@ @? <-> <=> <#>`.split(/\s+/);
  const expressions = TYPES.flatMap((left) =>
    TYPES.flatMap((right) => {
      const [x, y] = [operand(left, 0), operand(right, 1)];
      return [
        ...[...operators, 'IS DISTINCT FROM', 'AND', 'OR'].map((operator) => `${x} ${operator} ${y}`),
        ...['coalesce', 'nullif', 'greatest', 'least'].map((name) => `${name}(${x}, ${y})`),
        `${x}::${COLUMNS[right][0]}`,
        `CASE WHEN b1 THEN ${x} WHEN b0 THEN ${y} END`,
        `${x} NOT IN (${y}, ${operand(left, 1)})`,
        `${x} BETWEEN ${y} AND ${operand(left, 1)}`,
      ];
    }),
  );
  let valid = 0;
  for (const expression of sample(expressions, 29)) {
    valid += Number(await compareExpression(expression));
  }
  assert.ok(valid > 50, `${valid} expressions`);
});

test('other operators', { list: 'test-long' }, async () => {
  const tests = ['NULL', 'TRUE', 'FALSE', 'UNKNOWN'].flatMap((what) => [`b0 IS ${what}`, `b0 IS NOT ${what}`]);
  const numbers = [...'hilrdnx'].map((type) => operand(type, 0));
  for (const expression of [
    ...tests,
    ...sample(numbers, 3).flatMap((x) => [`-${x}`, `${x} / 2`, `${x} * 2`, `${x} > 0.1`, `${x} IN (0, 2, NULL)`]),
    ...[
      'NOT b0',
      'l0 % 3',
      '~i0',
      'i0 = i1 OR (i0 IS NULL AND i1 IS NULL)',
      "n0 + '0.125'",
      'd0 IS NOT DISTINCT FROM 0',
    ],
    ...['ARRAY[t0, t1]', '(g0::int[])[k1]', '(g0::int[])[:k1]', 'k0 < ALL (g1::int[])', 'ROW(n0, t1)::text'],
    ...['(i0, t0) < (i1, t1)', 'CASE r0 WHEN 0.1 THEN 1 END', 'CASE WHEN k0 <> 0 THEN 12 / k0 ELSE 0 END'],
  ]) {
    assert.ok(await compareExpression(expression), expression);
  }
});

test('sums of decimals whose scale depends on the row', async () => {
  const term = 'CASE WHEN b0 THEN n0 ELSE 0 END';
  assert.ok(await compare(`SELECT b0, sum(${term}), avg(${term}) FROM ROWS_ GROUP BY 1 ORDER BY 1`, IDS));
});

test('sorting, grouping, joins, aggregates and windows', async () => {
  const queries = TYPES.flatMap((type) => {
    const [x, y] = [operand(type, 0), operand(type, 1)];
    const pairs = `(SELECT id, ${x} AS x, ${y} AS y FROM ROWS_)`;
    const aggregates = ['count(x)', 'count(DISTINCT x)', 'min(x)', 'max(x)', 'sum(x)', 'avg(x)', 'bool_and(x)'];
    return [
      'SELECT x, y FROM PAIRS p ORDER BY x DESC, y NULLS FIRST',
      'SELECT x FROM PAIRS p ORDER BY x LIMIT 20 OFFSET 3',
      'SELECT x, count(*) FROM PAIRS p GROUP BY x ORDER BY x',
      'SELECT x, y, grouping(x, y), count(x) FROM PAIRS p GROUP BY CUBE (x, y) ORDER BY 1, 2, 3',
      'SELECT DISTINCT x, y FROM PAIRS p ORDER BY x, y',
      'SELECT DISTINCT ON (x) x, y FROM PAIRS p ORDER BY x, y',
      'SELECT p.id, q.id, q.y FROM PAIRS p LEFT JOIN PAIRS q ON p.x = q.y AND q.id < 4 ORDER BY 1, 2',
      'SELECT x FROM PAIRS p EXCEPT ALL SELECT y FROM PAIRS q WHERE id < 9 ORDER BY 1',
      'SELECT x > ALL (SELECT y FROM PAIRS q WHERE id IN (1, 5)) FROM PAIRS p ORDER BY id',
      'SELECT (SELECT count(*) FROM PAIRS q WHERE q.y < p.x) FROM PAIRS p ORDER BY id',
      'SELECT x, y, rank() OVER (PARTITION BY x ORDER BY y), lag(x, 2, y) OVER (ORDER BY id) FROM PAIRS p ORDER BY id',
      ...aggregates.flatMap((call) => [
        `SELECT ${call}, ${call} FILTER (WHERE id > 9) FROM PAIRS p GROUP BY id / 12 ORDER BY id / 12`,
        `SELECT ${call} OVER (ORDER BY id ROWS 1 PRECEDING) FROM PAIRS p ORDER BY id`,
      ]),
    ].map((query) => query.replaceAll('PAIRS', pairs));
  });
  let valid = 0;
  let accelerated = 0;
  for (const query of sample(queries, quick ? 23 : 7)) {
    if (!(await fails(query.replaceAll('ROWS_', rowsOf('hot', [-1]))))) {
      valid++;
      accelerated += Number(await compare(query, IDS));
    }
  }
  assert.ok(accelerated > 0.8 * valid, `${accelerated} of ${valid} queries were accelerated`);
});

test('a condition that is always NULL removes the rows of an outer join', async () => {
  const first = (column: string) => `(SELECT ${column} FROM hot ORDER BY id LIMIT 1 OFFSET 3)`;
  const other = `${first('t0')} IS NULL OR EXISTS (SELECT bit_and(id) OVER (ORDER BY id) FROM hot WHERE b0 = b0)`;
  const join = 'hot a LEFT JOIN hot b ON (SELECT max(id) FROM hot) > 0';
  for (const condition of [`${first('l0')} > NULL::int8`, 'a.k0 > CASE WHEN 1 = 2 AND a.b0 THEN a.k1 END']) {
    const query = `SELECT b.id, ${first('t0')} FROM ${join} WHERE ${condition} AND (${other})`;
    assert.ok(await compare(query, IDS), query);
  }
});

test('grouping sets, bitwise aggregates and frames', { list: 'test-long' }, async () => {
  for (const query of [
    'SELECT k0, count(*), sum(k0) FROM ROWS_ GROUP BY GROUPING SETS (k0, k0, (), ()) ORDER BY 1, 2',
    'SELECT b0, upper(t0), grouping(b0), count(*) FROM ROWS_ GROUP BY b0, ROLLUP (upper(t0)) ORDER BY 1, 2, 4',
    'SELECT k0, count(*) FROM ROWS_ GROUP BY ROLLUP (k0) HAVING k0 IS NULL ORDER BY 2',
    'SELECT k0, count(*) FROM ROWS_ WHERE false GROUP BY ROLLUP (k0)',
    'SELECT k0, count(*) FROM ROWS_ GROUP BY ROLLUP (k0) HAVING 1 = 2',
    'SELECT k0, k1, grouping(k0, k1) FROM ROWS_ WHERE k0 = k1 GROUP BY CUBE (k0, k1) ORDER BY 1, 2, 3',
    'SELECT 1 FROM ROWS_ GROUP BY CUBE (k0, b1)',
    'SELECT * FROM (SELECT k0, count(*) n FROM ROWS_ GROUP BY ROLLUP (k0)) q WHERE k0 IS NULL ORDER BY n',
    'SELECT k0, bit_and(h1), bit_or(i1), bit_xor(l1), bit_xor(k0), any_value(k0) FROM ROWS_ GROUP BY k0 ORDER BY 1',
    'SELECT bit_xor(l0) OVER (ORDER BY id ROWS BETWEEN 1 + 2 PRECEDING AND 0 FOLLOWING) FROM ROWS_ ORDER BY id',
    'SELECT k0, (SELECT max(t.id) + count(*) FROM hot) FROM ROWS_ GROUP BY k0 ORDER BY 1',
  ]) {
    assert.ok(await compare(query, IDS), query);
    await compare(query, [-1]);
  }
  for (const frame of ['RANGE 1 PRECEDING', 'GROUPS 1 PRECEDING', 'RANGE CURRENT ROW EXCLUDE TIES']) {
    assert.equal(await compare(`SELECT sum(id) OVER (ORDER BY k0 ${frame}) FROM ROWS_ ORDER BY id`, IDS), false);
  }
});
