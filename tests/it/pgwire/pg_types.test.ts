// Compares what a driver receives over the PostgreSQL protocol from KalamDB and from PostgreSQL 15: every type as a
// parameter and as a result in text and binary format, parameter and column types, column names, command tags, and
// errors with their codes and positions. postgres/pg_random.test.ts makes the same comparison with random statements.
// The tests are skipped if PostgreSQL is not installed.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { ServerPair, runQuery, type PgResult, type PgRequest, type Pair, type Value } from '../lib/pgpair.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { parse, query, sync, Wire } from '../lib/wire.js';

const skip = Postgres.missing();
let servers: ServerPair;
before(async () => {
  servers = skip === undefined ? await ServerPair.start() : servers;
});
after(() => servers?.stop());

function format(a: PgResult, binary = false): string {
  const e = a.error;
  return e !== undefined
    ? `${e.C} at ${e.P} t=${e.t} n=${e.n} c=${e.c} ${a.state}`
    : JSON.stringify([
        a.params,
        a.columns?.map((c) => `${c.name}:${c.oid}:${c.length}`),
        a.rows.map((row) => row.map((v) => v && v.toString(binary ? 'hex' : 'utf8'))),
        a.tags,
        a.state,
      ]);
}

// Runs every request on both servers, and then fails with a list of all differences.
async function assertSame(pair: Pair, reqs: (PgRequest | string)[]): Promise<void> {
  const found = new Map<string, string>(); // the first difference for each statement
  for (const a of reqs.map((a): PgRequest => (typeof a === 'string' ? { sql: a } : a))) {
    const [here, there] = await pair.runQuery(a);
    if (here.error !== undefined && there.error?.P === undefined) {
      delete here.error.P; // KalamDB may report a position where PostgreSQL has none.
    }
    if (format(here, a.binary) !== format(there, a.binary) && !found.has(a.sql)) {
      const values = a.values?.map((v) => (Buffer.isBuffer(v) ? `x${v.toString('hex')}` : v)) ?? '';
      found.set(
        a.sql,
        `${a.sql} ${values}\n  here:  ${format(here, a.binary)} ${here.error?.M ?? ''}\n` +
          `  there: ${format(there, a.binary)} ${there.error?.M ?? ''}`,
      );
    }
  }
  assert.ok(found.size === 0, `${found.size} differ:\n${[...found.values()].join('\n')}`);
}
const req = (sql: string, ...values: Value[]): PgRequest => ({ sql, values });

// ---- every type as parameter and result, in both formats ----

const texts = ['', 'a b', 'NULL', 'say "\\hi", {x}', '\u00e4\u4e2d\ud83d\ude00'];
const samples: Record<string, string[]> = {
  bool: ['t', 'f'],
  int2: ['0', '-32768', '32767'],
  int4: ['1', '-2147483648', '2147483647'],
  int8: ['-1', '-9223372036854775808', '9223372036854775807'],
  oid: ['0', '4294967295'],
  float4: ['0.1', '-0', 'NaN', '-Infinity', '3.4028235e+38', '1e-45', '1.6777216e+07'],
  float8: ['0.1', '-0', 'NaN', 'Infinity', '1.7976931348623157e+308', '5e-324', '1e+15', '123456789012345.6'],
  'numeric(38,9)': ['0', '-0.000000001', '10000', '1.5', '99999999999999999999999999999.999999999'],
  'numeric(9,0)': ['0', '100000000', '-12345'],
  text: texts,
  varchar: texts,
  bpchar: ['a', 'b c'],
  name: ['pg_class', ''],
  '"char"': ['r', ''],
  bytea: ['\\x', '\\x00ff5c22'],
  uuid: ['a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'],
  date: ['0001-01-01', '1999-12-31', '2000-01-01', '9999-12-31'],
  time: ['00:00:00', '12:30:15.5', '23:59:59.999999'],
  timestamp: ['0001-01-01 00:00:00', '1969-12-31 23:59:59.999999', '9999-12-31 23:59:59.999999'],
  timestamptz: ['2024-02-29 12:34:56.789+02', '1970-01-01 00:00:00Z'],
  interval: ['0', '1 year 2 mons -3 days 04:05:06.5', '-100:00:00', '-1 mon'],
  inet: ['10.0.0.1', '10.1.2.3/16', '2001:db8::/32'],
  json: ['{"b": [1,  null], "a": "x"}', '"text"', '1.50'],
  jsonb: ['{"a": "x", "b": [1, null]}', '"text"', 'true'],
};
const noColumns = ['oid', 'name', '"char"', 'interval', 'bpchar'];
const inDuckDb = ' FROM (VALUES (1)) AS one';

// Returns four requests that pass the value in text and in binary format, each once with an inferred parameter type and
// text results, and once with a declared type and binary results.
async function asParameter(pair: Pair, sql: string, type: string, text: string | null): Promise<PgRequest[]> {
  const theirs = await runQuery(pair.there, { sql: `SELECT $1::${type}`, values: [text], binary: true });
  return [text, theirs.rows[0][0]].flatMap((value) =>
    [false, true].map((binary) => ({ sql, values: [value], binary, oids: binary ? theirs.params : [] })),
  );
}

test('every type matches PostgreSQL as parameter and result, in text and binary', { skip }, async () => {
  const pair = await servers.connect('every_type');
  const reqs: PgRequest[] = [];
  for (const [i, [type, values]] of Object.entries(samples).entries()) {
    for (const text of [...values, null]) {
      reqs.push(...(await asParameter(pair, `SELECT $1::${type}`, type, text)));
      reqs.push(...(await asParameter(pair, `SELECT $1::${type}${inDuckDb}`, type, text)));
    }
    if (!noColumns.includes(type)) {
      await pair.ok(`CREATE TABLE t${i} (v ${type})`);
      for (const text of [...values, null]) {
        reqs.push(...(await asParameter(pair, `INSERT INTO t${i} VALUES ($1) RETURNING *`, type, text)));
      }
    }
  }
  await assertSame(pair, reqs);
});

test('arrays of every type match PostgreSQL as parameter and result, in text and binary', {
  list: 'test-long',
  skip,
}, async () => {
  const pair = await servers.connect('every_array');
  const reqs: PgRequest[] = [];
  for (const [type, values] of Object.entries(samples)) {
    const array = `{${values.map((v) => `"${v.replace(/["\\]/g, '\\$&')}"`)},NULL}`;
    for (const text of [array, '{}', null]) {
      reqs.push(...(await asParameter(pair, `SELECT $1::${type}[]`, `${type}[]`, text)));
    }
    reqs.push(...(await asParameter(pair, `SELECT v FROM unnest($1::${type}[]) AS v`, `${type}[]`, array)));
    reqs.push(req(`SELECT ARRAY[$1::${type}], array_agg($1::${type})`, values[0]));
    if (type !== 'json') {
      // The json type has no = operator.
      const sql = `SELECT '${values[0]}'::${type} = ANY($1)`;
      reqs.push(...(await asParameter(pair, sql, `${type}[]`, array)).filter((a) => a.binary));
    }
  }
  await assertSame(pair, [
    ...reqs,
    ...[false, true].map((binary) => ({ sql: 'SELECT ARRAY[[1, 2], [3, NULL]]', binary })),
  ]);
});

test('a parameter of any numeric type is accepted for any other numeric type', { skip }, async () => {
  const pair = await servers.connect('numbers');
  await pair.ok('CREATE TABLE t (a int2, b int4, c int8, d float4, e float8, f numeric(10,2))');
  const reqs: PgRequest[] = [];
  for (const type of ['int2', 'int4', 'int8', 'float4', 'float8', 'numeric']) {
    for (const sql of [
      'INSERT INTO t VALUES ($1, $1, $1, $1, $1, $1) RETURNING *',
      'SELECT count(*) FROM t WHERE a = $1 AND c = $1 AND e = $1 AND f = $1',
      'SELECT a FROM t LIMIT $1',
    ]) {
      reqs.push((await asParameter(pair, sql, type, '3')).at(-1)!);
    }
  }
  await assertSame(pair, reqs);
});

test('embeddings use the text and binary formats of pgvector', { skip }, async () => {
  const { here } = await servers.connect('embeddings');
  await here.rows('CREATE TABLE t (id int PRIMARY KEY, e vector(2))');
  const bytes = Buffer.from('000200003f800000c0200000', 'hex');
  const put = await runQuery(here, { sql: 'INSERT INTO t VALUES (1, $1) RETURNING e', values: [bytes], binary: true });
  assert.deepEqual([put.rows, put.params, put.columns![0].modifier], [[[bytes]], [put.columns![0].oid], 2]);
  const near = await runQuery(here, req('SELECT e FROM t ORDER BY e <-> $1 LIMIT 1', bytes));
  assert.equal(String(near.rows), '[1,-2.5]');
});

// ---- statements ----

async function withTables(schema: string): Promise<Pair> {
  const pair = await servers.connect(schema);
  await pair.ok(`CREATE TABLE a (id int PRIMARY KEY, name text NOT NULL UNIQUE, n bigint CHECK (n > 0),
    price numeric(10,2), at timestamptz, doc jsonb, ok bool)`);
  await pair.ok('CREATE TABLE b (id bigint PRIMARY KEY, a_id int, day date, v varchar(20))');
  await pair.ok(`INSERT INTO a VALUES (1, 'one', 10, 1.5, '2024-01-01 10:00Z', '{"k": 1}', true),
    (2, 'two', 20, NULL, NULL, NULL, false)`);
  await pair.ok("INSERT INTO b VALUES (1, 1, '2024-01-01', 'x'), (2, 1, '2024-01-02', 'y')");
  return pair;
}

test('parameter types are inferred from their context as in PostgreSQL', { skip }, async () => {
  const reqs = [
    req('SELECT $1', 'x'),
    req('SELECT $1::int + $2, $1 * 2', '1', '2'),
    req('SELECT * FROM a WHERE id = $1', '1'),
    req('SELECT id FROM a WHERE $1 < n AND name LIKE $2 AND at <= $3 AND ok = $4', '1', 'o%', '2025-01-01', 't'),
    req('SELECT id FROM a WHERE id IN ($1, $2) OR price BETWEEN $3 AND $4 ORDER BY id', '1', '2', '1.25', '2'),
    req('SELECT id FROM a WHERE id = ANY($1) AND name <> ALL($2) ORDER BY id', '{1,2}', '{two}'),
    req('SELECT id FROM a WHERE id = ANY($1)', '{}'),
    ...['{}', '{NULL}', '{2,NULL,2,1}', null].flatMap((list) => [
      req('SELECT n = ANY($1), n <> ALL($1), NULL::int = ANY($1) FROM a ORDER BY id', list),
      req('SELECT count(*) FROM a WHERE id = ANY($1)', list),
      req('SELECT min(id), max(id) FROM a WHERE id <> ALL($1)', list),
      req('UPDATE a SET n = n WHERE id = ANY($1)', list),
    ]),
    req('SELECT id FROM a WHERE id = ANY($1::bigint[]) ORDER BY id DESC', '{1,5000000000,2}'),
    req('SELECT id FROM a WHERE $1 ORDER BY id LIMIT $2 OFFSET $3', 't', '1', '1'),
    req('SELECT id FROM a WHERE n = $1 OR $1 IS NULL ORDER BY id', null),
    req(
      'SELECT coalesce(n, $1), nullif(id, $2), CASE WHEN $3 THEN id ELSE $4 END FROM a ORDER BY id',
      '1',
      '1',
      'f',
      '7',
    ),
    req(
      'SELECT lower($1), name || $2, doc ->> $3, doc @> $4, at + $5 FROM a WHERE id = 1',
      'A',
      'b',
      'k',
      '{}',
      '1 day',
    ),
    req('SELECT doc #> $1, doc ?| $1, jsonb_set(doc, $1, $2) IS NULL, sqrt($3) FROM a WHERE id = 1', '{k}', '2', '4'),
    req(
      'SELECT a.id, b.day FROM a JOIN b ON b.a_id = a.id AND b.day > $1 WHERE a.n >= $2 LIMIT $3',
      '2024-01-01',
      '1',
      '5',
    ),
    req('SELECT a.id FROM a JOIN b ON b.id = a.id WHERE a.id = ANY($1) AND $2 ORDER BY 1', '{1,2}', 't'),
    req('SELECT id FROM a WHERE EXISTS (SELECT 1 FROM b WHERE a_id = a.id AND day = $1)', '2024-01-01'),
    req('SELECT $1 IN (SELECT id FROM b), (SELECT max(day) FROM b) > $2', '1', '2024-01-01'),
    req('SELECT a_id, count(*) FROM b GROUP BY a_id HAVING count(*) > $1', '1'),
    req('WITH q AS (SELECT id, n * $1 AS m FROM a) SELECT m FROM q WHERE m > $2', '2', '30'),
    req('SELECT id FROM a WHERE id = 1 UNION ALL SELECT $1 ORDER BY 1', '5'),
    req('SELECT * FROM (VALUES (1, $1), ($2, true)) AS v(x, y)', 'f', '2'),
    req('SELECT id FROM a WHERE (id, name) > ($1, $2)', '1', 'one'),
    req('SELECT g FROM generate_series(1, $1) AS g', '2'),
    req('SELECT lag(n, $1, $2) OVER (ORDER BY id), $3 FROM a ORDER BY id', '1', '0', 'x'),
    req(
      'SELECT $1::int + $2::int, upper($3), $4::numeric * 2 FROM a JOIN b USING (id) WHERE id = 1',
      null,
      null,
      null,
      null,
    ),
    req('SELECT $1 = $2 FROM a JOIN b USING (id) WHERE id = 1', 'a', 'a'),
    req(
      'INSERT INTO a (id, name, price, doc) VALUES ($1, $2, $3, $4), ($5, $6, NULL, NULL) RETURNING id, price',
      '3',
      'three',
      '1.005',
      '[]',
      '4',
      'four',
    ),
    req('INSERT INTO a (id, name) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET n = $3 RETURNING *', '3', 'x', '5'),
    req('INSERT INTO b (id, day) SELECT id + $1, $2 FROM a WHERE id > $3', '100', '2024-05-05', '2'),
    req('INSERT INTO b (id, a_id) SELECT * FROM unnest($1::bigint[], $2::int[]) AS u(x, y)', '{7,8}', '{1,2}'),
    req('UPDATE a SET n = n + $1, at = $2 WHERE id = $3 RETURNING n, at', '1', '2024-06-01 12:00+02', '1'),
    req('UPDATE a SET n = $1 FROM b WHERE b.a_id = a.id AND b.id = $2', '9', '1'),
    req('DELETE FROM b WHERE id IN (SELECT id + $1 FROM a WHERE n > $2) RETURNING id', '100', '1'),
    req('WITH d AS (DELETE FROM b WHERE id = $1 RETURNING a_id) SELECT a_id + $2 AS x FROM d', '7', '1'),
    req('SELECT percentile_cont($1) WITHIN GROUP (ORDER BY id) FROM b', '0.5'),
    req('SELECT sum(id) OVER (ORDER BY id ROWS $1 PRECEDING) FROM a ORDER BY id', '1'),
    req('SELECT x FROM jsonb_array_elements($1) AS x', '[1]'),
    req('SELECT * FROM jsonb_to_recordset($1) AS x(n int)', '[{"n": 1}]'),
    req('SELECT a.id FROM a, b WHERE price = ANY($1)', '{1.504}'),
    req('SELECT $1::numeric, id::numeric FROM a WHERE id = 1', '0.123456789012345678'),
    req('SELECT $1::numeric, count(*)::numeric FROM a, b', '0.123456789012345678'),
    { sql: 'SELECT $1, $2', values: ['1', '{1,2}'], oids: [21, 1007] },
    { sql: 'SELECT x FROM unnest($1) AS x', values: ['{1,2}'], oids: [1016] },
    { sql: 'SELECT $2::int', values: ['unused', '1'], oids: [25] },
  ];
  await assertSame(await withTables('parameters'), reqs);
});

test('columns have the names and types of PostgreSQL, in both executors', { skip }, async () => {
  const lists = [
    "1, -1, 2147483648, -2147483648, 1.5, 'x', NULL, true, 1 + 1, 7 / 2, 1::int2 + 1, 1 + 1::int8, 2 ^ 3",
    '1 AS x, 2 AS x',
    'a.*, id + 1, n + 1, -id, id % 2, price * 2, name || 1, id::text, 1::int8, name::varchar, CAST(n AS int)',
    "length(name), strpos(name, 'n'), ascii(name), abs(id), sign(price), floor(id), round(id)",
    'round(price, 1), to_hex(-1)',
    "extract(year FROM at), date_part('day', at), date_trunc('day', at), at::date, at - at",
    'at::date - 1, at::date - at::date',
    "coalesce(id, 0), nullif(id, 0), greatest(id, n), CASE WHEN ok THEN 1 END, ok IS NULL, id IN (1), interval '1 day'",
    "doc -> 'k', doc ->> 'k', to_json(id), to_jsonb(id), json_build_array(), jsonb_build_array(), doc::json -> 'k'",
    'count(*), sum(id), sum(n), min(id), max(name), sum(price), count(id)',
    "array_agg(id), array_agg(name), string_agg(name, ','), bool_and(ok), json_agg(id), jsonb_agg(id)",
    "ARRAY[1, 2], ARRAY['a'], ARRAY[n], string_to_array(name, 'n'), cardinality(ARRAY[1]), array_length(ARRAY[1], 1)",
    'row_number() OVER (), ntile(2) OVER (), sum(id) OVER (), (SELECT 1), EXISTS (SELECT 1), ARRAY(SELECT 1)',
    'generate_series(1, 2), unnest(ARRAY[1, 2])',
    'abs(cardinality(ARRAY[1])) / 2, repeat(name, array_length(ARRAY[1], 1))',
  ];
  const reqs = lists.flatMap((list) =>
    ['', ', (VALUES (1)) AS one'].map((more) => `SELECT ${list} FROM a${more} WHERE id = 1`),
  );
  const pair = await withTables('columns');
  await assertSame(pair, [
    ...reqs,
    ...reqs.map((sql) => ({ sql, simple: true })),
    'SELECT * FROM a JOIN b ON b.id = 1 AND a.id = 1',
    'VALUES (1, 2.5)',
    'TABLE b',
    'SELECT v, max(v) FROM b GROUP BY v ORDER BY v',
  ]);
  for (const from of ['a, b', '(SELECT price, v FROM a, b) AS q']) {
    const [here, there] = await pair.runQuery({ sql: `SELECT price, v, price + 1, price::numeric(5,1) FROM ${from}` });
    assert.deepEqual(here.columns, there.columns);
  }
  const [here, there] = await pair.runQuery({ sql: 'SELECT price, price + 1, 1.5 FROM a' });
  assert.deepEqual(here.columns, there.columns);
});

test('the integer columns of a view keep their type', { skip }, async () => {
  const pair = await withTables('view_integers');
  await assertSame(pair, [
    'CREATE TABLE c (id int PRIMARY KEY, n int)',
    'INSERT INTO c VALUES (1, 2)',
    'CREATE VIEW v AS SELECT n, id + 1 AS next, 1 AS one FROM c',
    'CREATE VIEW nested AS SELECT next FROM v UNION ALL SELECT 2',
    'SELECT * FROM nested',
    'ALTER TABLE c ADD COLUMN x int',
    'SELECT * FROM v',
  ]);
  // Both servers reject the change, because a view reads the column.
  await pair.runQuery({ sql: 'ALTER TABLE c ALTER COLUMN n TYPE bigint' });
  await assertSame(pair, ['SELECT * FROM c', 'SELECT * FROM v']);
});

test('command tags match PostgreSQL', { skip }, async () => {
  await assertSame(await withTables('tags'), [
    'UPDATE a SET n = n',
    "UPDATE a SET name = 'one' WHERE id = 1",
    'UPDATE a SET n = 1 WHERE false',
    "INSERT INTO a (id, name) VALUES (1, 'one') ON CONFLICT DO NOTHING",
    "INSERT INTO a (id, name) VALUES (1, 'one') ON CONFLICT (id) DO UPDATE SET name = excluded.name",
    'CREATE TABLE c AS SELECT id FROM a',
    'CREATE TABLE d AS SELECT id FROM a WITH NO DATA',
    'DELETE FROM c',
    'TRUNCATE c',
    'CREATE UNIQUE INDEX i ON c (id)',
    'DROP INDEX i',
    'ALTER TABLE c ADD COLUMN x int',
    'ALTER TABLE c ADD UNIQUE (x)',
    'CREATE OR REPLACE VIEW v AS SELECT 1 AS x',
    'SELECT * FROM v',
    'DROP VIEW v',
    "COMMENT ON TABLE c IS 'x'",
    'DROP TABLE c',
    'DROP TABLE IF EXISTS c',
    'CREATE SCHEMA more_tags',
    'DROP SCHEMA more_tags',
    'START TRANSACTION',
    'SAVEPOINT s',
    'CREATE TABLE e (id int PRIMARY KEY)',
    req('INSERT INTO e VALUES ($1) RETURNING id', '1'),
    req('SELECT e.id FROM e JOIN a USING (id) WHERE e.id = $1', '1'),
    'ROLLBACK TO s',
    'RELEASE s',
    'END',
    'BEGIN',
    'ABORT',
    {
      sql: 'INSERT INTO b VALUES (9); WITH x AS (DELETE FROM b RETURNING id) SELECT count(*) FROM x; DELETE FROM a',
      simple: true,
    },
  ]);
});

test('Describe executes nothing, and reports the columns of KalamDB-specific statements', { skip }, async () => {
  const { here } = await withTables('own');
  const endless = await runQuery(here, req('SELECT count(*) / 0 FROM generate_series(1, 100000000000) WHERE $1'));
  assert.deepEqual([endless.columns?.length, endless.error?.C], [1, '08P01']); // The Bind message has no value for $1.
  await here.rows('CREATE TOPIC own.news');
  for (const a of [
    req('DESCRIBE a'),
    req('SHOW TABLES'),
    req('SHOW STATS FOR TABLE a'),
    req('STORAGE CHECK local'),
    req('EXPLAIN SELECT * FROM a WHERE id = $1', '1'),
    req('PUBLISH TO own.news VALUE $1', '{}'),
    req('CONSUME FROM own.news FROM EARLIEST'),
    req('EXECUTE AS USER $1 (SELECT $2::int)', 'ada', '1'),
  ]) {
    const result = await runQuery(here, a);
    assert.equal(result.error?.M, undefined, a.sql);
    assert.equal(result.columns?.length, result.rows[0].length, a.sql);
  }
});

test('errors have the codes, positions and names of PostgreSQL', { skip }, async () => {
  const wrong = [
    'SELEC 1',
    'SELECT 1 +',
    "SELECT '\u00e4\u00f6', nope",
    "SELECT 'open",
    'SELECT * FROM nope',
    'SELECT * FROM nope.t',
    'SELECT a.nope FROM a',
    'SELECT x.id FROM a',
    'SELECT id FROM a, b',
    'SELECT nope FROM a, b',
    'SELECT 1 FROM a, a',
    'SELECT nope(1)',
    'SELECT lower(1)',
    'SELECT id + name FROM a',
    'SELECT 1 FROM a WHERE name = 1',
    'SELECT 1::nope',
    'SELECT 1 FROM a WHERE id',
    'SELECT ok::date FROM a',
    'SELECT name, count(*) FROM a',
    'SELECT 1 FROM a WHERE count(*) > 1',
    'SELECT sum(count(*)) FROM a',
    'SELECT id FROM a ORDER BY 2',
    'SELECT 1 UNION SELECT 1, 2',
    'SELECT (SELECT id FROM a)',
    'SELECT 1 LIMIT -1',
    'SELECT 1 OFFSET -1',
    'SELECT sum(name) FROM a',
    "SELECT 'x'::int",
    "SELECT '99999'::int2",
    "SELECT 'x'::uuid",
    "SELECT 'x'::date",
    "SELECT '2024-02-30'::date",
    "SELECT 'x'::interval",
    "SELECT '{'::jsonb",
    "SELECT 'x'::bool",
    "SELECT 'x'::numeric",
    "SELECT 1 FROM a WHERE id = 'x'",
    'SELECT name::int FROM a',
    'SELECT name::date FROM a, b',
    'SELECT 2147483647 + id FROM a',
    'SELECT 2147483647 + a.id FROM a, b',
    'SELECT n / 0 FROM a',
    'SELECT n / 0 FROM a, b',
    'SELECT sqrt(-n) FROM a',
    'SELECT ln(n - n) FROM a',
    "SELECT name ~ '(' FROM a",
    'SELECT substr(name, 1, -1) FROM a',
    'SELECT 1000::numeric(3,1)',
    "SELECT name LIKE 'o' ESCAPE 'ab' FROM a",
    "INSERT INTO a (id, name) VALUES (1, 'x')",
    "INSERT INTO a (id, name) VALUES (9, 'one')",
    'INSERT INTO a (id) VALUES (9)',
    "INSERT INTO a (name) VALUES ('x')",
    "INSERT INTO a (id, name, n) VALUES (9, 'x', 0)",
    'UPDATE a SET name = NULL',
    'INSERT INTO nope VALUES (1)',
    'INSERT INTO a (nope) VALUES (1)',
    'INSERT INTO a (id, id) VALUES (1, 1)',
    'INSERT INTO a (id) VALUES (1, 2)',
    "INSERT INTO b (id, v) VALUES (9, repeat('x', 21))",
    'INSERT INTO b (id, a_id) VALUES (9, 1e10)',
    'INSERT INTO b (id) VALUES (1) ON CONFLICT (day) DO NOTHING',
    'UPDATE a SET nope = 1',
    'UPDATE a SET n = 1, n = 2',
    'DELETE FROM a WHERE nope',
    'CREATE TABLE a (id int)',
    'CREATE TABLE c (x int, x int)',
    'DROP TABLE nope',
    'DROP VIEW nope',
    'DROP INDEX nope',
    'DROP SCHEMA nope',
    'DROP SCHEMA errors',
    'CREATE SCHEMA errors',
    'ALTER TABLE nope ADD COLUMN x int',
    'ALTER TABLE a ADD COLUMN n int',
    'ALTER TABLE a DROP COLUMN nope',
    'ALTER TABLE a DROP CONSTRAINT nope',
    'ALTER TABLE a ALTER COLUMN price SET NOT NULL',
    'ALTER TABLE b ADD UNIQUE (a_id)',
    'ALTER TABLE a ADD CONSTRAINT small CHECK (n < 5)',
    'CREATE INDEX i ON a (nope)',
    'CREATE INDEX i ON nope (x)',
    'CREATE VIEW a AS SELECT 1',
    'SAVEPOINT s',
  ];
  const pair = await withTables('errors');
  // Only the SQLSTATE is compared for these statements, because their error positions differ from PostgreSQL's (see
  // docs/reference/differences.md).
  for (const sql of [
    'SELECT coalesce(id, name) FROM a',
    'SELECT name FROM a GROUP BY n',
    'SELECT 1 FROM a WHERE row_number() OVER () = 1',
  ]) {
    const [here, there] = await pair.runQuery({ sql });
    assert.equal(here.error?.C, there.error!.C, sql);
  }
  await assertSame(pair, [
    ...wrong,
    ...wrong.map((sql) => ({ sql: `SET search_path = errors; ${sql}`, simple: true })),
    'SELECT 1; SELECT 2',
    { sql: 'SELECT $1', simple: true },
    req('SELECT $1::int', 'x'),
    req('SELECT $1::int', Buffer.from('12345')),
    req('SELECT $1::text', Buffer.from([0xff])),
    req('SELECT $1::int[]', '{1'),
    req('SELECT $1::int2', '99999'),
  ]);
});

test('a result column identifies the table column that it returns unchanged', { skip }, async () => {
  const origins = async (wire: Wire, sql: string) => {
    wire.send(query(sql));
    const { body } = (await wire.until()).find((m) => m.letter === 'T')!;
    const found = [];
    for (let at = body.indexOf(0, 2) + 1; at > 0; at = body.indexOf(0, at + 18) + 1) {
      const column = `attrelid = ${body.readUInt32BE(at)} AND attnum = ${body.readInt16BE(at + 4)}`;
      found.push(await wire.rows(`SELECT attrelid::regclass, attname FROM pg_attribute WHERE ${column}`));
    }
    return found;
  };
  const pair = await withTables('origins');
  await assertSame(pair, ['CREATE TABLE c (id int PRIMARY KEY, old int, n int)', 'ALTER TABLE c DROP old']);
  for (const sql of [
    'SELECT *, n AS m, n + 1 FROM c',
    'SELECT a.price, x.n FROM a, c x',
    'SELECT n FROM c UNION SELECT n FROM c',
    'INSERT INTO c VALUES (1, 1) RETURNING n, 1',
  ]) {
    assert.deepEqual(await origins(pair.here, sql), await origins(pair.there, sql), sql);
  }
});

test('casts of many untyped parameters stay within the array of inferred types', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().ok('CREATE SHARED TABLE t (id INT PRIMARY KEY, s TEXT)');
  for (const n of [100, 200, 300, 500, 1000]) {
    const conditions = Array.from({ length: n }, (_, i) => `$${i + 1}::int = s`);
    const sql = `SELECT count(*) FROM t WHERE ${conditions.join(' AND ')}`;
    const wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
    assert.deepEqual(await wire.exec(parse(sql), sync), ['1', 'Z I']);
    wire.close();
  }
});
