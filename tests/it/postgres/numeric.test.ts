// Compares decimal columns and expressions whose scale varies with PostgreSQL, with and without acceleration.
//
// Options: { list: 'test-long' }
import { compareNative } from '../lib/pgnative.js';

const tables = [
  'CREATE TABLE prices (id INT PRIMARY KEY, n NUMERIC(10,2), t TEXT, d FLOAT8)',
  `INSERT INTO prices VALUES (1, 1.5, '0.000000000025', 2.5e-11), (2, NULL, '0.000000000026', 0.1),
    (3, -2.25, '1.50', 100), (4, NULL, '-7', 0), (5, 0, NULL, NULL), (6, 9, '1.499999999999', -1e15)`,
  'CREATE TABLE indexed (t TEXT)',
  'CREATE INDEX indexed_t ON indexed ((t::NUMERIC))',
  'INSERT INTO indexed SELECT t FROM prices UNION ALL SELECT i::TEXT FROM generate_series(10, 500) g(i)',
  'CREATE TABLE computed (n NUMERIC, m NUMERIC)',
  'CREATE UNIQUE INDEX ON computed ((n * 2))',
  'CREATE INDEX ON computed ((-n))',
  'CREATE INDEX ON computed ((m * m * m))',
  'INSERT INTO computed VALUES (1e-12, 1000), (2e-12, 15), (1e30, 0), (1.5, 0), (1.50, 1) ON CONFLICT DO NOTHING',
  'INSERT INTO computed SELECT i, 0 FROM generate_series(10, 300) g(i)',
  'CREATE TABLE stored (k NUMERIC PRIMARY KEY, n NUMERIC, i INT)',
  'CREATE INDEX stored_n ON stored (n, i)',
  'INSERT INTO stored SELECT t::NUMERIC, d, id FROM prices WHERE t IS NOT NULL',
  'INSERT INTO stored SELECT i * 0.25, i % 3 * -0.5, i FROM generate_series(10, 3000) g(i)',
  'CREATE TABLE samples (i INT PRIMARY KEY, x DECIMAL, y DEC)',
  `INSERT INTO samples SELECT i, (i * 7919 % 100003 || 'e' || i % 14 - 11)::NUMERIC, (i * 37 % 41 - 20) * 0.1
    FROM generate_series(1, 400) g(i)`,
  'INSERT INTO samples VALUES (401, 1, 0), (402, 0.9, 1), (403, 1.1, 2), (404, 100, 0.5), (405, 1.000001, 1.5)',
  'CREATE TABLE ratios AS SELECT i, y / x AS ratio FROM samples',
  'CREATE INDEX ON samples ((i / 7.0))',
];

const expressions = [
  ...['t::NUMERIC', 'd::NUMERIC', 'id::NUMERIC', 'round(n, 1)::NUMERIC', 't::NUMERIC * n + 1', 't::NUMERIC % 0.4'],
  ...['round(t::NUMERIC, 11)', 'ceil(d::NUMERIC)', 'abs(-t::NUMERIC)', 'round(n, 30) / 7', "n * '1.005'"],
  ...['coalesce(n, 0)', "coalesce(n, '0.125')", 'coalesce(n, t::NUMERIC)', 'greatest(n, 1.125, id)', 'nullif(id, 2.0)'],
  ...['CASE WHEN id < 3 THEN 1 WHEN id < 5 THEN 2.5 ELSE n END', "(ARRAY[n, '0.125'])[2]", '(ARRAY[d]::NUMERIC[])[1]'],
];
const rowsOf = (expression: string) => `(SELECT id, ${expression} AS x FROM prices OFFSET 0) q`;
const interest = `WITH RECURSIVE months (n, balance) AS
  (SELECT 0, 10.0 UNION ALL SELECT n + 1, balance * 1.004 FROM months WHERE n < 12)`;

const variances = ['var_pop', 'var_samp', 'stddev_pop', 'stddev_samp'];

const queries = {
  'computed scales': [
    ...[
      'x',
      'y / x',
      'x / i',
      'sqrt(x)',
      'ln(x)',
      'log(x)',
      'log(i + 1, x)',
      'exp(y * 20)',
      'x ^ y',
      'power(2, y)',
      'y ^ (i % 60)',
      '(1 + y / 1200) ^ -i',
      'round(ln(x), 2)',
      'round((y / 3) * (y / 7), 30)',
    ].map((e) => `SELECT ${e} FROM samples ORDER BY i`),
    ...['avg', ...variances].flatMap((f) => [
      `SELECT ${f}(x), ${f}(i), ${f}(y::NUMERIC(5,2)), round(${f}(y / 7), 30) FROM samples GROUP BY i % 14 ORDER BY i % 14`,
      `SELECT ${f}(i::BIGINT * i) OVER (ORDER BY i ROWS 2 PRECEDING) FROM samples ORDER BY i`,
    ]),
    'SELECT ratio FROM ratios ORDER BY i',
    'SELECT i FROM samples WHERE i / 7.0 = 1 / 7.0',
    "SELECT sqrt(0.0), 0.0 ^ 0, 0.0 ^ 1.5, 0.5 ^ 17, 0.5 ^ 1000, (-1.0) ^ 3000000001, power(1.5, '2'), 2 ^ 3, sqrt(2)",
    'SELECT round(2.0 ^ 126), round(3.0 ^ 79), round(1e37 ^ 1), sqrt(1e-38), ln(9e37), 1e30 / 7',
    'SELECT round(stddev(x)) FROM (VALUES (9e36), (1e-38), (-9e36)) v(x)',
  ],
  expressions: expressions.map((e) => `SELECT x::TEXT AS value FROM ${rowsOf(e)} ORDER BY x, id`),
  aggregates: expressions.flatMap((e) => [
    `SELECT sum(x), sum(x) FILTER (WHERE id < 5), count(DISTINCT x) FROM ${rowsOf(e)} GROUP BY id % 2 ORDER BY id % 2`,
    `SELECT sum(x) OVER (ORDER BY id ROWS 1 PRECEDING) FROM ${rowsOf(e)} ORDER BY id`,
  ]),
  'common types': [
    "VALUES (7::NUMERIC(5,0)), ('2.5'), (1.250)",
    "SELECT n FROM prices UNION ALL SELECT '0.125' ORDER BY 1",
    'SELECT sum(n) FROM (SELECT n FROM prices UNION ALL SELECT t::NUMERIC FROM prices) q',
    'SELECT count(*) FROM (SELECT n FROM prices UNION SELECT 1.5 UNION SELECT 9) q',
    'SELECT a.id, b.id FROM prices a JOIN prices b ON coalesce(a.n, -7.0) = b.t::NUMERIC ORDER BY 1',
    'SELECT lag(n, 1, 0.125) OVER (ORDER BY id) FROM prices ORDER BY id',
    'SELECT sum(coalesce(n, 1)), sum(coalesce(n, 1.0)) FROM prices WHERE n IS NULL',
    'SELECT generate_series(1, 2.125, 0.5)',
    "SELECT generate_series(2.0, 1, '-0.25')",
  ],
  columns: [
    ...['k = 1.5', 'k < 1.5', 'k IN (3, 3.0, -7.00)', 'k > 0 AND k < 0.000000000026', 'n = -1', 'i = 77', 'n > 0'].map(
      (condition) => `SELECT * FROM stored WHERE ${condition} ORDER BY k LIMIT 5`,
    ),
    'SELECT * FROM stored ORDER BY n DESC, i DESC LIMIT 5',
    'SELECT sum(k), min(k), max(k), count(DISTINCT n) FROM stored',
    'SELECT count(*), max(k) FROM stored GROUP BY n ORDER BY n',
    'SELECT k, p.n FROM prices p LEFT JOIN stored ON k = p.n ORDER BY id',
    'SELECT k * k * k * k, round(k * k * k * k / 7, 5) FROM stored WHERE k = 700',
    "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'stored'::regclass AND attnum = 1",
  ],
  recursion: [
    `${interest} SELECT round(balance, 2), round(balance / 3, 12) FROM months ORDER BY n`,
    `${interest} SELECT coalesce(balance, 0.5), CASE WHEN n > 1 THEN balance + 1 ELSE 0.5 END FROM months WHERE n < 9`,
    `${interest} SELECT sum(balance), avg(balance) FROM months WHERE n < 9`,
  ],
  'computed keys': [
    'SELECT n FROM computed ORDER BY n',
    ...['n * 2 = 2e-12', 'n * 2 = 3', '-n < -1e29', '-n > -2e-12', 'm * m * m = 1e9'].map(
      (condition) => `SELECT n FROM computed WHERE ${condition}`,
    ),
    'SELECT (m * m * m / 3)::TEXT FROM computed WHERE m = 15',
    'SELECT avg(m * m * m)::TEXT FROM computed WHERE m = 15',
  ],
  'an index on a cast': [
    ...['= 0.000000000025', '= 0', '= 1.5', '< 1.5', '< 0.000000000026', '> 0 AND t::NUMERIC < 1', '< 1e30', '= 1e30'],
    ...['IN (0.000000000025, 0.000000000026)', "= ANY ('{1.5,0}')", 'IN (SELECT d::NUMERIC FROM prices)'],
  ].map((condition) => `SELECT count(*) FROM indexed WHERE t::NUMERIC ${condition}`),
};

for (const executor of ['native', 'duckdb']) {
  const errors = [
    "SELECT (t || 'x')::NUMERIC FROM prices",
    "SELECT coalesce(n, 'x') FROM prices",
    ...[
      'sqrt(-1.0)',
      'ln(0.0)',
      'log(1.0, 2)',
      '0.0 ^ -1',
      '(-2.0) ^ 0.5',
      "'-inf'::FLOAT8 ^ 0.5",
      'exp(1e30)',
      '4294967296::OID',
    ].map((e) => `SELECT ${e}`),
  ];
  compareNative(`decimals match PostgreSQL with the ${executor} executor`, tables, queries, errors, executor);
}
