// Compares aggregates, window frames and grouping sets in the native executor with PostgreSQL.
//
// Options: { list: 'test-long' }
import { compareNative } from '../lib/pgnative.js';

const tables = [
  "CREATE TYPE mood AS ENUM ('sad', 'fine', 'happy')",
  'CREATE TABLE t (id INT PRIMARY KEY, a INT, b TEXT, d FLOAT8, m mood, at TIMESTAMP)',
  `INSERT INTO t SELECT i, NULLIF(i % 5, 1), 'k' || NULLIF(i % 3, 0), NULLIF(i * i % 11, 3) / 4.0,
    (ARRAY['sad', 'fine', 'happy'])[i % 3 + 1]::mood, TIMESTAMP '2026-01-30' + i / 2 * INTERVAL '7 hours'
  FROM generate_series(1, 42) g(i)`,
];

const statistics = [
  ...['var_pop', 'var_samp', 'variance', 'stddev', 'stddev_pop', 'stddev_samp'].map((name) => `${name}(d)`),
  ...['corr', 'covar_pop', 'covar_samp'].map((name) => `${name}(d, a)`),
  ...['count', 'avgx', 'avgy', 'sxx', 'syy', 'sxy', 'slope', 'intercept', 'r2'].map((name) => `regr_${name}(d, a)`),
].map((call) => `round(${call} * 99991) + 0`);
const bounds = (n: string) => [
  `${n} PRECEDING AND ${n} FOLLOWING`,
  `UNBOUNDED PRECEDING AND ${n} PRECEDING`,
  `${n} FOLLOWING AND UNBOUNDED FOLLOWING`,
  `CURRENT ROW AND ${n} FOLLOWING`,
];

const queries: Record<string, string[]> = {
  aggregates: [
    ...['id', 'a', 'b', 'd'].map((key) => `SELECT ${statistics} FROM t GROUP BY ${key} ORDER BY ${key}`),
    `SELECT ${statistics} FROM t WHERE id < 0`,
    `SELECT ${statistics} FROM (VALUES (1, 'Infinity'::FLOAT8), (2, 1)) v(a, d)`,
    'SELECT bit_and(id), bit_or(a::SMALLINT), bit_xor(-id::BIGINT), bool_or(NULL) FROM t GROUP BY a ORDER BY a',
    "SELECT string_agg(x, '' ORDER BY n) FROM (VALUES (2, '\\xaa'::BYTEA), (1, '\\xff00')) v(n, x)",
    'SELECT regr_count(DISTINCT a, d), string_agg(DISTINCT b, a::TEXT), array_agg(id ORDER BY (a, -id)) FROM t',
    'SELECT array_agg(DISTINCT m ORDER BY m)::TEXT FROM t',
    'SELECT mode() WITHIN GROUP (ORDER BY b DESC), (mode() WITHIN GROUP (ORDER BY m))::TEXT FROM t',
    'SELECT percentile_cont(ARRAY[0, 0.25, NULL]) WITHIN GROUP (ORDER BY id DESC) FROM t',
    "SELECT percentile_cont(0.25) WITHIN GROUP (ORDER BY id * INTERVAL '1 day') FROM t",
    'SELECT (percentile_disc(a / 4.0) WITHIN GROUP (ORDER BY m))::TEXT FROM t GROUP BY a ORDER BY a',
  ],
  'aggregates of an outer query': [
    'SELECT (SELECT max(t.id)), (SELECT (SELECT count(t.a))) FROM t',
    'SELECT a, (SELECT sum(i.id + min(t.id)) FROM t i WHERE i.id < count(t.b)) FROM t GROUP BY a ORDER BY a',
    'SELECT a FROM t GROUP BY a HAVING EXISTS (SELECT FROM t i WHERE i.id = max(t.id) + 2) ORDER BY a',
    'SELECT (SELECT sum(x)) FROM (SELECT 1 AS x FROM t) q',
    'SELECT (SELECT sum(x) FROM (SELECT t.id AS x FROM t i) q) FROM t ORDER BY id',
  ],
  frames: [
    ...['id ROWS', 'id / 3 GROUPS', 'id / 3 RANGE'].flatMap((order) =>
      ['NO OTHERS', 'CURRENT ROW', 'GROUP', 'TIES'].flatMap((exclude) =>
        bounds('2').map(
          (frame) => `SELECT sum(id) OVER w, array_agg(id / 3) OVER w, first_value(id / 3) OVER w,
            last_value(id / 3) OVER w, nth_value(id / 3, a + 1) OVER w
            FROM t WINDOW w AS (ORDER BY ${order} BETWEEN ${frame} EXCLUDE ${exclude}) ORDER BY id LIMIT 35`,
        ),
      ),
    ),
    ...[
      ['a', '1'],
      ['a NULLS FIRST', '9223372036854775807'],
      ['d DESC', '0.5'],
      ['d::NUMERIC DESC NULLS LAST', '0.75'],
      ['at DESC', "'21 hours'"],
      ['at::DATE', "INTERVAL '2 days'"],
      ['at::TIME', "'5 hours'"],
      ["a * INTERVAL '1 day'", "'24 hours'"],
    ].flatMap(([key, offset]) =>
      bounds(offset).map(
        (frame) => `SELECT sum(id) OVER (PARTITION BY b ORDER BY ${key} RANGE BETWEEN ${frame}) FROM t ORDER BY id`,
      ),
    ),
  ],
  windows: [
    'SELECT sum(id) OVER (v ROWS 1 PRECEDING) FROM t WINDOW w AS (PARTITION BY a), v AS (w ORDER BY id) ORDER BY id',
    'SELECT id FROM t WINDOW w AS (ORDER BY a) ORDER BY id',
    "SELECT string_agg(b, ',') OVER w, (json_agg(a) OVER w) ->> -1 FROM t WINDOW w AS (ORDER BY id) ORDER BY id",
    'SELECT rank() OVER (PARTITION BY (a, b) ORDER BY (d, id)), ntile(id + 2) OVER (ORDER BY id) FROM t ORDER BY id',
    'SELECT row_number() OVER (ORDER BY random()) FROM t ORDER BY 1',
    'SELECT (SELECT sum(id) OVER (ORDER BY id ROWS o.id PRECEDING) FROM t ORDER BY 1 DESC LIMIT 1) FROM t o ORDER BY id',
  ],
  'grouping sets': [
    ...[
      '(a, b)',
      'ROLLUP (a, b)',
      'CUBE (1, 2)',
      'a, ROLLUP (b)',
      'ROLLUP ((a, b), d)',
      'GROUPING SETS (a, a, (), CUBE (b), (b, d))',
      'DISTINCT ROLLUP (a, b), ROLLUP (a, d)',
    ].flatMap((keys) =>
      [0, 99].map(
        (least) => `SELECT a, b, grouping(b, a), sum(a), count(DISTINCT b), coalesce(a + 1, -1)
          FROM t WHERE id > ${least} GROUP BY ${keys} ORDER BY 1, 2, 3, 4, 5`,
      ),
    ),
    'SELECT id, id IS NULL, coalesce(id, 0), count(id) OVER () FROM t GROUP BY ROLLUP (id) ORDER BY id DESC LIMIT 3',
    'SELECT id, a, b FROM t GROUP BY id, ROLLUP (a) ORDER BY id, a LIMIT 5',
    'SELECT id, a FROM t WHERE id = 2 GROUP BY CUBE (id, a) ORDER BY grouping(id), a',
    'SELECT t.id, u.a FROM t JOIN t u ON u.id = t.id GROUP BY t.id, ROLLUP (u.a) ORDER BY 1, 2 LIMIT 5',
    'SELECT 1 FROM t GROUP BY ()',
    'SELECT count(*) FROM t GROUP BY GROUPING SETS ((), ())',
    'SELECT 1 AS x, count(*) + 1 FROM t GROUP BY ROLLUP (x) ORDER BY x',
    'SELECT * FROM (SELECT a, 1 AS x FROM t GROUP BY ROLLUP (a)) q WHERE x = 2',
    'SELECT * FROM (SELECT a, count(*) FROM t GROUP BY ROLLUP (a)) q WHERE a IS NULL ORDER BY 2',
    'SELECT (SELECT t.a), (SELECT grouping(t.a)), rank() OVER (ORDER BY a) FROM t GROUP BY CUBE (a) ORDER BY 1, 2',
    'SELECT DISTINCT a % 2 FROM t GROUP BY ROLLUP (a % 2, b) HAVING b IS NULL ORDER BY 1',
    'SELECT m::TEXT AS label, generate_series(1, 2) FROM t GROUP BY ROLLUP (m) ORDER BY m, 2',
  ],
  keys: [
    ...[
      'id / $1',
      'least(d, $1::FLOAT8)',
      'left(b, $1)',
      'id * $1::NUMERIC > 9',
      'id IN ($1, 3)',
      'b || $1',
      'at + $1',
      'round(id / 7.0, $1) > 1',
    ].map(
      (key) => `PREPARE p AS SELECT DISTINCT (${key})::TEXT AS k FROM t GROUP BY ${key} ORDER BY (${key})::TEXT;
        EXECUTE p('2'); DEALLOCATE p`,
    ),
    `PREPARE p AS SELECT id = ANY ($1), sum(count(*)) OVER (ORDER BY count(*) ROWS $2 PRECEDING)::INT
      FROM t GROUP BY id = ANY ($1) ORDER BY 1; EXECUTE p('{1,2}', 1); DEALLOCATE p`,
    'SELECT floor(random() * 5) FROM generate_series(1, 500) GROUP BY floor(random() * 5) ORDER BY 1',
    'SELECT DISTINCT floor(random() * 5) FROM generate_series(1, 500) ORDER BY 1',
    'SELECT q::TEXT, count(*) FROM (SELECT a, b FROM t) q GROUP BY q ORDER BY q',
    'SELECT (r).a FROM (SELECT DISTINCT q AS r FROM (SELECT a FROM t) q ORDER BY 1) p',
    'SELECT (SELECT b FROM t WHERE id = o.a) FROM t o GROUP BY (SELECT b FROM t WHERE id = o.a) ORDER BY 1',
    'SELECT (SELECT b FROM t WHERE id = o.a + 1) FROM t o GROUP BY (SELECT b FROM t WHERE id = o.a + 1) ORDER BY 1',
    'SELECT DISTINCT ON (a + 1) a + 1, count(*) FROM t GROUP BY a + 1 ORDER BY a + 1',
    'SELECT DISTINCT count(*) FILTER (WHERE id > 5) FROM t GROUP BY a ORDER BY count(*) FILTER (WHERE id > 5)',
    'SELECT DISTINCT rank() OVER (ORDER BY a) FROM t ORDER BY rank() OVER (ORDER BY a)',
    "SELECT c.relname, count(*) FROM pg_class c WHERE relname = 't' GROUP BY c.oid",
  ],
};

const errors = [
  'SELECT a FROM t GROUP BY b',
  'SELECT a FROM t GROUP BY ROLLUP (id)',
  'SELECT a, (SELECT max(t.id)) FROM t',
  'SELECT a FROM t WHERE (SELECT max(t.id)) > 1',
  'SELECT (SELECT max(min(t.id))) FROM t',
  'SELECT grouping(a) FROM t GROUP BY b',
  'SELECT count(*) FROM t GROUP BY 1',
  'SELECT a FROM t GROUP BY 2',
  "SELECT a FROM t GROUP BY 'a'",
  'SELECT a x, b x FROM t GROUP BY x',
  'SELECT DISTINCT a FROM t ORDER BY b',
  'SELECT array_agg(DISTINCT a ORDER BY b) FROM t',
  'SELECT stddev(b) FROM t',
  'SELECT bit_or(d) FROM t',
  'SELECT corr(a) FROM t',
  'SELECT var_pop(d * 1e300::FLOAT8) FROM t',
  'SELECT mode(a) FROM t',
  'SELECT percentile_disc(2) WITHIN GROUP (ORDER BY a) FROM t',
  'SELECT missing(a) FROM t',
  'SELECT abs(DISTINCT a) FROM t',
  'SELECT abs(a) OVER () FROM t',
  'SELECT row_number() FROM t',
  'SELECT ntile(0) OVER () FROM t',
  'SELECT sum(rank() OVER ()) FROM t',
  'SELECT 1 FROM t WHERE rank() OVER () = 1',
  'SELECT 1 FROM t WINDOW w AS (), w AS ()',
  ...[
    'missing',
    'w PARTITION BY a',
    'w ORDER BY b',
    'ROWS -1 PRECEDING',
    'ROWS NULL PRECEDING',
    'ROWS a PRECEDING',
    'GROUPS 1 PRECEDING',
    'RANGE 1 PRECEDING',
    'w RANGE 0.5 PRECEDING',
    'ORDER BY b RANGE 1 PRECEDING',
  ].map((window) => `SELECT sum(a) OVER (${window}) FROM t WINDOW w AS (ORDER BY a)`),
];

compareNative('aggregates, windows and grouping sets match PostgreSQL', tables, queries, errors);
