// Compares the order of enums with PostgreSQL. Results are cast to text, which is the type that clients see here.
//
// Options: { list: 'test-long' }
import { compareNative } from '../lib/pgnative.js';

const tables = [
  "CREATE TYPE priority AS ENUM ('low', 'medium', 'high', 'urgent')",
  'CREATE TABLE t (id INT PRIMARY KEY, team INT, p priority, past priority[])',
  `INSERT INTO t VALUES (1, 1, 'high', '{high,low}'), (2, 1, 'low', '{low,NULL}'), (3, 2, 'urgent', '{}'),
    (4, 2, 'medium', '{low,high}'), (5, 2, 'medium', '{low,medium}'), (6, 3, NULL, NULL)`,
  'CREATE VIEW v AS SELECT id, nullif(p, NULL) AS p FROM t',
  "CREATE TYPE tide AS ENUM ('high', 'low')",
  'CREATE TABLE copied AS SELECT id, p, past, p::text AS label FROM t',
  'CREATE TABLE unfilled AS SELECT max(v.p) AS p FROM t JOIN v USING (id) WITH NO DATA',
];

// Sorts the only column of a query, which shows whether it is still an enum.
const sorted = (query: string) => `SELECT x::text AS label FROM (${query}) q(x) ORDER BY x`;

const queries = {
  comparisons: [
    'p > ALL (SELECT p FROM t WHERE team = 1)',
    'p < ANY (SELECT DISTINCT p FROM t WHERE team = 1)',
    "p < ANY (SELECT p FROM t WHERE id = 1 UNION SELECT 'low')",
    "'medium' < (SELECT p FROM t u WHERE u.id = t.id)",
    '(p, id) > (SELECT p, id FROM t WHERE id = 4)',
    '(p, id) > (SELECT p, id FROM t ORDER BY p LIMIT 1)',
    "p > ALL ('{low,medium}')",
    "p > ALL (ARRAY['low'::priority, 'medium'])",
    "'medium' < ANY (past)",
    "past > '{low,medium}'",
    "'medium' BETWEEN past[1] AND p",
    "p::text > 'low'",
    "(t).p > 'low'",
  ].map((condition) => `SELECT id, ${condition} AS holds FROM t ORDER BY id`),
  expressions: [
    "nullif(p, 'urgent')",
    "nullif('high', p)",
    "coalesce(p, 'high')",
    "coalesce(past, '{high}')",
    "ARRAY[p, 'other']::text[]",
    "CASE WHEN id > 2 THEN p ELSE 'high' END",
    "greatest(p, 'medium')",
    "least(past, '{medium}')",
    'p::text',
    "p || ''",
    'past',
    'past::text[]',
    'past[2]',
    'past[2:]',
    'past || p',
    'ARRAY[p]',
    'unnest(past)',
    'ARRAY(SELECT p FROM t u WHERE u.id = t.id)',
    'lag(p) OVER (ORDER BY id)',
    'min(p) OVER (ORDER BY id)',
  ].map((value) => sorted(`SELECT ${value} FROM t`)),
  aggregates: [
    'max(p)',
    'max(past)',
    '(SELECT max(p))',
    'array_agg(DISTINCT p)',
    'unnest(array_agg(p))',
    'mode() WITHIN GROUP (ORDER BY p)',
    'percentile_disc(0.5) WITHIN GROUP (ORDER BY p DESC)',
  ].map((value) => sorted(`SELECT ${value} FROM t GROUP BY team`)),
  relations: [
    'SELECT p FROM v',
    'SELECT p FROM copied',
    'SELECT past FROM copied',
    'SELECT label FROM copied',
    'SELECT p FROM t GROUP BY ROLLUP (p)',
    'SELECT v.p FROM t LEFT JOIN v ON v.id = t.id - 1',
    'SELECT t.p FROM t FULL JOIN v USING (id)',
    'SELECT p FROM t FULL JOIN v USING (p)',
    'SELECT p FROM t JOIN v USING (p)',
    'SELECT e FROM t, unnest(past) e',
    "SELECT 'low' UNION SELECT p FROM t",
    "SELECT p FROM t EXCEPT SELECT 'urgent'",
    "VALUES ('high'), ('low'::priority)",
    'SELECT (r).p FROM (SELECT v AS r FROM v) s',
    'WITH w AS MATERIALIZED (SELECT p FROM t) SELECT p FROM w',
    `WITH RECURSIVE r(p) AS (SELECT 'low'::priority UNION SELECT 'high'::priority FROM r WHERE p < 'high')
      SELECT p FROM r`,
  ].map(sorted),
  'sort keys': [
    'SELECT id FROM t ORDER BY (team, p), id',
    'SELECT id FROM (SELECT *, 1 FROM t ORDER BY 3 LIMIT 1) s',
    sorted('SELECT DISTINCT past FROM t ORDER BY 1 LIMIT 2'),
    'WITH w AS (UPDATE t SET team = team WHERE id > 0 RETURNING id, p) SELECT id FROM w ORDER BY p, id',
    `WITH w AS (UPDATE t SET team = team WHERE id > 0 RETURNING id, p::text::priority AS p)
      SELECT id FROM w JOIN v USING (id) ORDER BY w.p, id`,
  ],
};

const errors = [
  "SELECT id FROM t WHERE past[1] = 'soon'",
  "SELECT id FROM t WHERE p < ANY ('{soon}')",
  "INSERT INTO copied (p) VALUES ('soon')",
  "INSERT INTO unfilled (p) VALUES ('soon')",
  ...["'soon'", "'low'::tide"].flatMap((other) => [
    ...[
      `p = ${other}`,
      `p < ${other}`,
      `p IN ('low', ${other})`,
      `p BETWEEN 'low' AND ${other}`,
      `p IS DISTINCT FROM ${other}`,
      `(p, id) = (${other}, 1)`,
      `${other} IN (SELECT p FROM t)`,
      `nullif(p, ${other})`,
      `CASE p WHEN ${other} THEN 1 END`,
      `CASE WHEN id > 1 THEN p ELSE ${other} END`,
      `coalesce(${other}, p)`,
      `greatest(p, ${other})`,
      `ARRAY[p, ${other}]`,
      `lag(p, 1, ${other}) OVER ()`,
    ].map((value) => `SELECT ${value} FROM t`),
    `SELECT p FROM t UNION SELECT ${other}`,
    `VALUES ('low'::priority), (${other})`,
    `WITH RECURSIVE r(p) AS (SELECT 'low'::priority UNION SELECT ${other} FROM r) SELECT * FROM r`,
  ]),
];

for (const executor of ['native', 'duckdb']) {
  compareNative(`enums match PostgreSQL with the ${executor} executor`, tables, queries, errors, executor);
}
