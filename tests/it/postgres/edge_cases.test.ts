// Compares edge cases with PostgreSQL, of the kinds that tests/regress finds only in the long run.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { ServerPair, same } from '../lib/pgpair.js';
import { copyData, copyDone, query } from '../lib/wire.js';

const cases: Record<string, string[]> = {
  'the position of pg_temp in the search path': [
    "CREATE SCHEMA early; CREATE TABLE early.a AS SELECT 'early' AS v",
    "CREATE SCHEMA late; CREATE TABLE late.b AS SELECT 'late' AS v",
    'SET search_path = early, late, pg_temp',
    "CREATE TEMP TABLE a AS SELECT 'temporary' AS v",
    "CREATE TEMP TABLE b (v TEXT UNIQUE CHECK (v <> 'late')); INSERT INTO pg_temp.b VALUES ('temporary')",
    "INSERT INTO pg_temp.b VALUES ('temporary')",
    ...['early, late', 'missing, pg_temp, early, late', 'early, pg_temp, late', 'early, late, pg_temp'].flatMap(
      (path) => [`SET search_path = ${path}`, 'SELECT * FROM a, b'],
    ),
    'DROP TABLE a',
    'SELECT * FROM a',
  ],
  'PL/pgSQL parses the text of a value that has no assignment cast': [
    ['DATE', '20240229'],
    ['DATE', '5'],
    ['TIMESTAMP', '7'],
    ['BIGINT', "TIMESTAMP '2024-02-29'"],
    ['BOOLEAN', '1'],
    ['BOOLEAN', '2'],
    ['INT', 'true'],
    ['INT', '2.5'],
    ['DATE', 'NULL::INT'],
  ].flatMap(([type, value], i) => [
    `CREATE FUNCTION f${i}() RETURNS ${type} LANGUAGE plpgsql AS $$ BEGIN RETURN ${value}; END $$`,
    `SELECT f${i}()`,
  ]),
  'ALTER COLUMN TYPE reads the column with its old type': [
    ['BPCHAR', 'a ', 'TEXT'],
    ['CHAR(3)', 'a', 'BPCHAR'],
    ['CHAR(3)[]', '{a}', 'TEXT'],
    ['CHAR(3)[]', '{a}', 'BPCHAR[]'],
    ['TEXT', 'a ', 'CHAR(3)'],
    ['TEXT', 'a ', "BPCHAR USING v || 'b'"],
  ].flatMap(([from, value, to], i) => [
    `CREATE TABLE t${i} (v ${from} NOT NULL); INSERT INTO t${i} VALUES ('${value}')`,
    `ALTER TABLE t${i} ALTER v TYPE ${to}`,
    `SELECT v FROM t${i}`,
  ]),
  'an untyped argument of a jsonb function is normalized': [
    `SELECT jsonb_extract_path_text('{"a":{"c":1,"b":1e1}}', 'a')`,
  ],
  'conflicting and short fields of to_timestamp': [
    ['2024-03-09 10:11', 'YYYY-MM-DD HH24:MM'],
    ['2024-03 Mar', 'YYYY-MM Mon'],
    ['2024-03 Apr', 'YYYY-MM Mon'],
    ['2024 2025', 'YYYY YYYY'],
    ['20243', 'YYYYMMDD'],
    ['20243/9', 'YYYYMMDD'],
    ['2024039', 'YYYYMMDD'],
    ['9Mar2024 3PM', 'DDMonYYYY HHAM'],
    ['2024 3+02', 'YYYY HH24TZH'],
    ['2024 3 -02', 'YYYY HH24 TZH'],
    ['2024 3 -02', 'YYYY HH24  TZH'],
    ['2024 3 -02', 'YYYY HH24TZH'],
    ['2024/03/09', 'YYYY MM DD'],
    ['2024/Mar', 'YYYYMon'],
    ['2024 at 3', 'YYYY "at" HH24'],
    ['2024 - 03', 'YYYY-MM'],
  ].map(([text, format]) => `SELECT to_timestamp('${text}', '${format}')`),
  'repeated, meaningless and ambiguous options': [
    'COPY (SELECT 1) TO STDOUT (HEADER, FORMAT csv, HEADER false)',
    "SELECT regexp_split_to_array('a b', ' ', 'g')",
    'CREATE TABLE t (id INT PRIMARY KEY, n INT)',
    'INSERT INTO t AS excluded VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = excluded.n',
  ],
  'RELEASE restores the access mode': [
    'CREATE TABLE t (n INT)',
    ...['READ WRITE', 'READ ONLY'].flatMap((mode) => [
      `BEGIN ${mode}; SAVEPOINT a; SET TRANSACTION READ ONLY; SELECT * FROM t; RELEASE a`,
      'INSERT INTO t VALUES (1)',
      'COMMIT',
    ]),
  ],
  'the result of a void function': [
    "CREATE FUNCTION a() RETURNS void LANGUAGE sql AS 'SELECT 5'",
    "CREATE FUNCTION b() RETURNS void LANGUAGE plpgsql AS 'BEGIN END'",
    'SELECT a(), b()',
  ],
  'current_schema is the first schema that exists': ['public', 'absent', "''", 'absent, pg_catalog, public'].flatMap(
    (path) => [`SET search_path = ${path}`, 'SELECT current_schema'],
  ),
  'Roman months of intervals': ["SELECT to_char(n * INTERVAL '4 months', 'RM') FROM generate_series(-4, 4) n"],
  'comments on indexes': [
    "CREATE TABLE t (n INT); CREATE INDEX by_n ON t (n); COMMENT ON INDEX by_n IS 'for reports'",
    'REINDEX INDEX by_n',
    'ALTER TABLE t ALTER n TYPE BIGINT',
    'COMMENT ON INDEX by_n IS NULL',
  ].flatMap((sql) => [
    sql,
    "SELECT obj_description('by_n'::regclass, 'pg_class'), obj_description('t'::regclass, 'pg_class')",
    "SELECT objsubid, description FROM pg_description WHERE objoid = 'by_n'::regclass",
  ]),
  'repeated negations, and words that share a position': [
    "SELECT websearch_to_tsquery('simple', 'owl --cat ---dog')",
    "SELECT ts_rank_cd('red:1 car:2B cat:2C'::tsvector, 'red <-> ca:*')",
  ],
  'the excerpt of ts_headline': ['fox', 'owl & barn', 'old <-> barn', 'fox & night', 'owl & !fox', 'elk', 'night | red']
    .flatMap((words) => [2, 4, 7, 12, 40].map((max) => [words, `MaxWords=${max}, MinWords=${max >> 1}`]))
    .concat([['fox', 'HighlightAll=true']], [['fox', 'MaxWords=5']])
    .map(
      ([words, options]) => `SELECT ts_headline('english', ' A red fox ran to the <a href="fox">old barn</a>, where an
        owl had slept since 2019. The fox is shy, but the owl is not, and leaves the barn at night.',
        to_tsquery('english', '${words}'), '${options}')`,
    ),
  'a cast to "char"': [`SELECT v::"char", 'xy'::"char" FROM unnest(ARRAY['abc', '', 'é', '\\142', '\\149', NULL]) v`],
  'quotes and separators of to_char': [`SELECT to_char(27, '99\\"FM'), to_char(0.1234, '9.99,99')`],
  'phrases over words without positions': [
    '!cat <-> !dog',
    'dog <-> !cat',
    '(cat | dog) <-> owl',
    '!(cat <-> bee) <-> owl',
    '!(cat <-> dog)',
  ].map((query) => `SELECT 'cat dog:1 owl:2'::tsvector @@ '${query}'::tsquery`),
  'backslashes in a tsquery': ["SELECT 'r\\&d | a\\ b'::tsquery", "SELECT 'r\\\\d'::tsquery"],
  '{1,1} overrides greediness': [
    '(\\d+){1,1}?(\\d*)$',
    '(\\d+?){1,1}(\\d*)',
    '(\\d+?){1}(\\d*)$',
    '(?:(.*?)(\\d+)(.*)){1,1}',
  ].map((pattern) => `SELECT regexp_match('no 4711', '${pattern}')`),
  'command tags of several words': [
    'BEGIN; SET CONSTRAINTS ALL DEFERRED; COMMIT',
    'DROP MATERIALIZED VIEW IF EXISTS v',
  ],
  'UPDATE accepts a set-returning function only in a subquery': [
    'CREATE TABLE t AS SELECT 1 AS n',
    'UPDATE t SET n = 1 + unnest(ARRAY[5, 6])',
    'UPDATE t SET n = (SELECT unnest(ARRAY[5])) RETURNING n',
  ],
  'COPY of a write without RETURNING changes nothing': [
    'CREATE TABLE t (id SERIAL, n INT)',
    'COPY (INSERT INTO t (n) VALUES (1)) TO STDOUT',
    'COPY (WITH w AS (INSERT INTO t (n) VALUES (2) RETURNING n) INSERT INTO t (n) SELECT n FROM w) TO STDOUT',
    'SELECT * FROM t',
  ],
};

describe('edge cases', { skip: Postgres.missing() }, () => {
  let servers: ServerPair;
  before(async () => {
    servers = await ServerPair.start();
  });
  after(() => servers.stop());

  for (const [i, [name, statements]] of Object.entries(cases).entries()) {
    test(name, async () => {
      const pair = await servers.connect(`case${i}`);
      for (const sql of statements) await same(pair, sql);
    });
  }

  test('COPY omits generated columns, and does not run a write that returns no rows', async () => {
    const pair = await servers.connect('copies');
    await pair.ok('CREATE TABLE t (id SERIAL, next INT GENERATED ALWAYS AS (id + 1) STORED, "A b" TEXT)');
    for (const wire of [pair.here, pair.there]) {
      wire.send(query('COPY t FROM STDIN'), copyData('7\tx\n'), copyDone);
      await wire.until();
      wire.send(query('COPY t TO STDOUT CSV HEADER'));
      const lines = (await wire.until()).filter((m) => m.letter === 'd').map((m) => m.body.toString());
      assert.deepEqual(lines, ['id,A b\n', '7,x\n']);
    }
    await same(pair, 'COPY t (next) TO STDOUT');
    await same(pair, 'COPY t (id, next) FROM STDIN');
    await same(pair, 'COPY (INSERT INTO t DEFAULT VALUES) TO STDOUT');
    await same(pair, 'INSERT INTO t DEFAULT VALUES; SELECT * FROM t ORDER BY id');
  });

  test('expressions whose result would differ are rejected', async () => {
    const pair = await servers.connect('rejected');
    for (const sql of [
      "SELECT ARRAY['4 5'::int2vector]",
      "SELECT array_agg('4 5'::oidvector)",
      "SELECT '[]'::jsonb @? '$.datetime()'",
      'SELECT 70::"char"',
      'SET search_path = pg_temp; SELECT current_schema',
    ]) {
      await assert.rejects(pair.here.rows(sql), /0A000/, sql);
    }
  });

  test('no statement puts a BPCHAR without a length into a key', async () => {
    const pair = await servers.connect('bpchar_keys');
    await pair.ok('CREATE TABLE t (v TEXT UNIQUE)');
    for (const sql of [
      'CREATE TABLE u (k BPCHAR PRIMARY KEY)',
      'ALTER TABLE t ALTER v TYPE BPCHAR',
      'CREATE UNIQUE INDEX ON t ((v::BPCHAR))',
    ]) {
      await assert.rejects(pair.here.rows(sql), /of type BPCHAR cannot/, sql);
    }
  });

  test('a change to an enum validates CHECK constraints and partial indexes again', async () => {
    const pair = await servers.connect('enum_checks');
    await pair.ok(`CREATE TYPE level AS ENUM ('low', 'mid', 'high');
      CREATE TABLE a (v TEXT CHECK (v < 'mid')); INSERT INTO a VALUES ('high');
      CREATE TABLE b (v TEXT); INSERT INTO b VALUES ('high'), ('high'); CREATE UNIQUE INDEX ON b (v) WHERE v > 'mid'`);
    await assert.rejects(pair.here.rows('ALTER TABLE a ALTER v TYPE level USING v::level'), /23514/);
    await assert.rejects(pair.here.rows('ALTER TABLE b ALTER v TYPE level USING v::level'), /23505/);
  });

  test('a shorter VARCHAR does not keep excess spaces', async () => {
    const pair = await servers.connect('excess_spaces');
    await pair.ok(`CREATE TABLE t (v VARCHAR(5), a VARCHAR(5)[]); INSERT INTO t VALUES ('a   ', '{"a   "}')`);
    await assert.rejects(pair.here.rows('ALTER TABLE t ALTER v TYPE VARCHAR(2)'), /0A000/);
    await assert.rejects(pair.here.rows('ALTER TABLE t ALTER a TYPE VARCHAR(2)[]'), /0A000/);
    await pair.ok('ALTER TABLE t ALTER v TYPE VARCHAR(2) USING rtrim(v)');
  });

  test('a foreign key rejects trailing spaces that it would have to ignore', async () => {
    const pair = await servers.connect('char_references');
    await pair.ok(`CREATE TABLE p (k CHAR(3) PRIMARY KEY); CREATE TABLE c (v VARCHAR(3) REFERENCES p);
      INSERT INTO p VALUES ('a '); INSERT INTO c VALUES ('a')`);
    await assert.rejects(pair.here.rows("INSERT INTO c VALUES ('a ')"), /0A000/);
    await assert.rejects(pair.here.rows('CREATE TABLE d (v BPCHAR REFERENCES p)'), /0A000/);
    await same(pair, 'DELETE FROM p');
  });

  test('a timestamp that would be rounded beyond the year 9999 is rejected', async () => {
    const pair = await servers.connect('last_second');
    await assert.rejects(pair.here.rows("SELECT '9999-12-31 23:59:59.9'::TIMESTAMP(0)"), /22008/);
  });

  test('a write rejects a * that it cannot expand as PostgreSQL does', async () => {
    const pair = await servers.connect('stars');
    await pair.ok('CREATE TABLE t (a INT, b INT); INSERT INTO t VALUES (1, 2)');
    for (const sql of [
      'UPDATE t SET a = s.*, b = 0 FROM (SELECT 8 x, 9 y) s',
      'UPDATE t SET a = (s).*, b = 0 FROM (SELECT 8 x, 9 y) s',
    ]) {
      await assert.rejects(pair.here.rows(sql), /0A000/, sql);
    }
    await same(pair, 'UPDATE t SET a = a + x FROM (SELECT 8 x) s RETURNING t.*');
    await same(pair, 'UPDATE t SET a = x FROM (SELECT 8 x) s RETURNING *');
    await same(pair, 'DELETE FROM t USING (SELECT 8 x) s RETURNING a, *');
  });
});
