// Passes every type through every coercion and comparison, and compares both executors with PostgreSQL.
//
// KalamDB must return PostgreSQL's rows, or fail if PostgreSQL fails on a value. If PostgreSQL has no such cast or
// operator, KalamDB may have one, as the differences page describes, but its executors must agree.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { Postgres } from '../lib/pg.js';
import { runQuery } from '../lib/pgpair.js';
import { quick } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const STRINGS = ['b', 'a', 'a ', 'é', '1'];
const INSTANTS = ['2024-05-01 10:00:00.25', '1999-12-31 23:59:59.5', '2024-05-01 10:00:00.3', '2024-05-01'];
const TIMES = ['10:00:00.25', '00:00', '10:00:00.3'];
const DOCUMENTS = ['100', '9', '9.0', '-0.05', '-0.5', '[]', 'null', '"a"', '{"aa":1,"b":2}', '{"c":[1],"d":0}', '[2]'];

// The types of a family have a common type. The samples include equal values with different text.
const FAMILIES: Record<string, string[]>[] = [
  {
    int2: ['1', '-3', '0'],
    int4: ['1', '100', '-3'],
    int8: ['1', '9', '-3'],
    float4: ['1', '2.5', '-3'],
    float8: ['1', '2.5', '-0.125'],
    numeric: ['1', '1.00', '2.5', '-0.125'],
    'numeric(6,2)': ['1', '2.5', '-0.125'],
  },
  { text: [...STRINGS, 'abcd'], 'varchar(3)': STRINGS, 'char(2)': STRINGS, 'char(4)': STRINGS, bpchar: STRINGS },
  { date: ['2024-05-01', '1999-12-31'], timestamp: INSTANTS, 'timestamp(0)': INSTANTS, 'timestamptz(1)': INSTANTS },
  { time: TIMES, 'time(1)': TIMES },
  { interval: ['1 day', '24 hours', '-1 mon'] },
  { bool: ['t', 'f'] },
  { mood: ['ok', 'sad', 'glad'] },
  { jsonb: DOCUMENTS },
  { uuid: ['f0000000-0000-0000-0000-000000000000', '00000000-0000-0000-0000-000000000001'] },
  { bytea: ['\\x00ff', '\\x', '\\x61'] },
  { inet: ['10.0.0.0/8', '9.0.0.0/8', '::1/64'] },
  { tsvector: ['b:1', 'a c', 'a', 'a:2'] },
  { 'int4[]': ['{2}', '{10,NULL}', '{}'], 'numeric[]': ['{2}', '{2.0}', '{0.5}'] },
  { 'text[]': ['{a}', '{"a "}', '{abc,NULL}'], 'char(2)[]': ['{a}', '{"a "}', '{b,NULL}'], 'varchar(2)[]': ['{a}'] },
  { 'mood[]': ['{ok,glad}', '{sad}', '{ok,sad}'] },
  { 'jsonb[]': ['{100}', '{9}', '{9.0}'] },
];
const SAMPLES: Record<string, string[]> = Object.assign({ json: ['{"b":1, "a":2,"a":3}', '1e2'] }, ...FAMILIES);
const TYPES = Object.keys(SAMPLES);

const table = (type: string) => `t${TYPES.indexOf(type)}`;
const isColumnType = (type: string) => type !== 'interval';

function definition(type: string): string {
  const rows = [...SAMPLES[type].map((v) => `'${v}'`), 'NULL'].map((v, id) => `(${id}, ${v})`);
  const t = table(type);
  return isColumnType(type)
    ? `CREATE TABLE ${t} (id int PRIMARY KEY, v ${type}); INSERT INTO ${t} VALUES ${rows}`
    : `CREATE TABLE ${t}_text (id int PRIMARY KEY, v text); INSERT INTO ${t}_text VALUES ${rows};
       CREATE VIEW ${t} AS SELECT id, v::${type} FROM ${t}_text`;
}

// A query never returns one of several equal values, because that choice is unspecified.
function oneType(type: string): string[] {
  const t = table(type);
  const [x, y = x] = SAMPLES[type].slice(-2).map((v) => `'${v}'`);
  const expressions = [
    `v, concat(v), to_jsonb(v), ARRAY[v], coalesce(v, ${x}), lag(v, 1, ${x}) OVER (ORDER BY id)`,
    `v = ${x}, v < ${y}, v IN (${x}, ${y}), v BETWEEN SYMMETRIC ${x} AND ${y}, CASE v WHEN ${x} THEN 1 END`,
    `nullif(v, ${x}), rank() OVER (ORDER BY v DESC), count(*) OVER (PARTITION BY v)`,
    `v = ANY (ARRAY[${x}, ${y}]::${type}[]), v < ALL (ARRAY(SELECT v FROM ${t} WHERE id = 0))`,
    `array_position(ARRAY(SELECT v FROM ${t} ORDER BY id), v), array_remove(ARRAY[v, ${x}], v), ARRAY[v] @> ARRAY[${x}::${type}]`,
    `v = (SELECT min(v) FROM ${t}), v = max(v) OVER ()`,
    `v = (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY v) FROM ${t})`,
    `length(v), octet_length(v), v || '|', v LIKE 'a', v ~ 'a $', upper(v)`,
  ];
  return [
    ...expressions.map((list) => `SELECT ${list} FROM ${t} ORDER BY id`),
    `SELECT id FROM ${t} ORDER BY v, id`,
    `SELECT id FROM ${t} ORDER BY v DESC NULLS LAST, id LIMIT 2`,
    `SELECT id FROM ${t} WHERE v >= ${x} ORDER BY id`,
    `SELECT min(id), count(*) FROM ${t} GROUP BY v ORDER BY v`,
    `SELECT min(id), count(*), v IS NULL FROM ${t} GROUP BY ROLLUP (v) ORDER BY 1, 2`,
    `SELECT DISTINCT ON (v) id FROM ${t} ORDER BY v, id`,
    `SELECT count(DISTINCT v) FROM ${t}`,
    `SELECT jsonb_array_length(jsonb_agg(DISTINCT v)), jsonb_agg(v ORDER BY v, id) FROM ${t}`,
    `SELECT array_agg(v ORDER BY id) FROM ${t}`,
    `WITH RECURSIVE r AS (SELECT v FROM ${t} UNION SELECT v FROM r) SELECT count(*) FROM r`,
    `SELECT v FROM json_to_record(json_build_object('v', ${x})) r(v ${type})`,
  ];
}

// OFFSET 0 keeps the records from being replaced with their constructors.
function inRecords(type: string): string[] {
  const r = `(SELECT id, ROW(v, 1) AS r, t FROM ${table(type)} t OFFSET 0)`;
  return [
    `SELECT r, r::text, ROW(r, ARRAY[r]), to_jsonb(r), (t).v, r IS NOT NULL FROM ${r} s ORDER BY id`,
    `SELECT a.r = b.r, a.r < b.r, ARRAY[a.r] <= ARRAY[b.r], nullif(a.r, b.r) FROM ${r} a, ${r} b ORDER BY a.id, b.id`,
    `SELECT a.id, b.id FROM ${r} a JOIN ${r} b USING (r) ORDER BY 1, 2`,
    `SELECT min(id), count(*) FROM ${r} s GROUP BY r ORDER BY r DESC`,
    `SELECT count(*) FROM (SELECT r FROM ${r} a INTERSECT SELECT r FROM ${r} b) s`,
    ...(isColumnType(type)
      ? [`SELECT t::text::${table(type)}, jsonb_populate_record(t, to_jsonb(t)) FROM ${table(type)} t ORDER BY id`]
      : []),
  ];
}

function twoTypes(left: string, right: string): string[] {
  const [a, b] = [table(left), table(right)];
  const expressions = [
    'a.v = b.v, a.v < b.v, a.v IS DISTINCT FROM b.v, a.v BETWEEN b.v AND a.v, (a.v, 1) < (b.v, 2), nullif(a.v, b.v)',
    'coalesce(a.v, b.v), CASE WHEN a.id < b.id THEN a.v ELSE b.v END, greatest(a.v, b.v), least(a.v, b.v)',
    'ARRAY[a.v, b.v]',
  ];
  return [
    ...expressions.map((list) => `SELECT ${list} FROM ${a} a, ${b} b ORDER BY a.id, b.id`),
    `SELECT a.id, b.id FROM ${a} a JOIN ${b} b USING (v) ORDER BY 1, 2`,
    `SELECT v IN (SELECT v FROM ${b}), v > ANY (SELECT v FROM ${b}) FROM ${a} ORDER BY id`,
    `SELECT v, id FROM ${a} UNION ALL SELECT v, id + 20 FROM ${b} ORDER BY 1, 2`,
    `SELECT count(*) FROM (SELECT v FROM ${a} EXCEPT SELECT v FROM ${b}) s`,
    `VALUES ('${SAMPLES[left][0]}'::${left}), ('${SAMPLES[right][0]}'::${right})`,
  ];
}

// The SQLSTATEs for a missing cast, operator or function.
const UNDEFINED = ['42846', '42883', '42804', '42725', '42704', '0A000'];
// The operations that only KalamDB rejects.
const REJECTED = /^ordering values of type tsvector|type character to column|bytes cannot be assigned to type text/;

describe('every type', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, servers: Server[], wires: Wire[];
  before(async () => {
    const start = (executor: string) => Server.start({ config: { 'execution.executor': executor } });
    [postgres, ...servers] = await Promise.all([Postgres.start(), start('native'), start('duckdb')]);
    await Promise.all(servers.map((server) => server.createUser('postgres', 'dba')));
    wires = await Promise.all([postgres.socket, ...servers].map((to) => Wire.connect(to, { user: 'postgres' })));
    for (const sql of ["CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad')", ...TYPES.map(definition)]) {
      await Promise.all(wires.map((wire) => wire.rows(sql)));
    }
  });
  after(async () => {
    wires.forEach((wire) => wire.close());
    await Promise.all([postgres, ...servers].map((server) => server.stop()));
  });

  async function compare(all: string[]) {
    // The stride is a prime, so that the sample does not select the same statement for each type.
    const statements = all.filter((_, i) => !quick || i % 11 === 0);
    const differences: string[] = [];
    let compared = 0;
    for (const sql of statements) {
      const results = await Promise.all(wires.map((wire) => runQuery(wire, { sql, simple: true })));
      if (sql.startsWith('BEGIN')) {
        await Promise.all(wires.map((wire) => wire.rows('ROLLBACK')));
      }
      const outcomes = results.map((r) => (r.error ? ['error'] : r.rows.map((row) => row.map(String).join('|'))));
      const isDefined = !UNDEFINED.includes(results[0].error?.C ?? '') && !REJECTED.test(results[1].error?.M ?? '');
      const wanted = outcomes[isDefined ? 0 : 1];
      const wrong = [1, 2].find((i) => !isDeepStrictEqual(outcomes[i], wanted));
      compared += Number(isDefined);
      if (wrong !== undefined) {
        const row = outcomes[wrong].findIndex((text, i) => text !== wanted[i]);
        const named = sql.replace(/\bt(\d+)\b/g, (_, n) => `<${TYPES[n]}>`);
        differences.push(
          `${named}: row ${row} is ${results[wrong].error?.M ?? outcomes[wrong][row]}, not ${wanted[row]}`,
        );
      }
    }
    assert.ok(differences.length === 0, differences.join('\n'));
    assert.ok(compared > statements.length / 5);
  }

  test('is sorted, grouped and compared with literals', () => compare(TYPES.flatMap(oneType)));

  test('is a field of a record', () => compare(TYPES.flatMap(inRecords)));

  test('is combined and compared with the types of its family', () =>
    compare(FAMILIES.map(Object.keys).flatMap((f) => f.flatMap((a) => f.flatMap((b) => twoTypes(a, b))))));

  test('is cast to every type', () =>
    compare(TYPES.flatMap((from) => TYPES.map((to) => `SELECT v::${to} FROM ${table(from)} ORDER BY id`))));

  test('is assigned to every column type', () =>
    compare(
      TYPES.flatMap((from) =>
        TYPES.filter(isColumnType).map(
          (to) => `BEGIN; INSERT INTO ${table(to)} SELECT id + 20, v FROM ${table(from)} ORDER BY id RETURNING v`,
        ),
      ),
    ));
});
