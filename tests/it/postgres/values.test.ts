// Compares values that are represented by another type, such as rows as JSON, with PostgreSQL.
//
// Options: { list: 'test-long' }
import { compareNative } from '../lib/pgnative.js';

const tables = [
  'CREATE TABLE t (id INT PRIMARY KEY, name TEXT, n NUMERIC, tags TEXT[], j JSONB, at TIMESTAMP)',
  `INSERT INTO t VALUES (1, 'Ann', 1.5, '{a,b}', '{"a": 1.0}', '2024-01-01 10:00:00.56'),
    (2, 'Zoë X', 1.50, '{}', '{"a": 1}', NULL), (3, NULL, 2, NULL, '[2.50]', NULL), (4, '', NULL, NULL, NULL, NULL)`,
  'CREATE VIEW previous AS SELECT id, lag(t) OVER (ORDER BY id) AS r FROM t',
  "CREATE VIEW named AS SELECT 'pg_class'::regclass AS r",
  'CREATE TABLE relations (id BIGINT PRIMARY KEY, name TEXT)',
  'INSERT INTO relations (name, id) SELECT r, r FROM named',
  "INSERT INTO relations SELECT 'pg_type'::regclass",
];

const queries = {
  'fields of computed rows': [
    ...[
      '(lag(t) OVER (ORDER BY id)).n',
      '(first_value(t) OVER (ORDER BY id)).tags[2]',
      '(lead(t) OVER (ORDER BY id)).*',
      '(array_agg(t) OVER (ORDER BY id))[2].name',
      '(SELECT u FROM t u WHERE u.id = t.id - 1).at',
      '(SELECT u FROM t u WHERE u.id = t.id - 1).*',
      '(ARRAY(SELECT u FROM t u ORDER BY id))[id].j',
      '(coalesce(lag(t) OVER (ORDER BY id), lead(t) OVER (ORDER BY id))).name',
      '(CASE WHEN id > 2 THEN lag(t) OVER (ORDER BY id) END).name',
    ].map((value) => `SELECT ${value} FROM t ORDER BY t.id`),
    'SELECT (r).id + 1 FROM previous ORDER BY id',
    'SELECT (r).id FROM (SELECT r FROM previous UNION ALL SELECT NULL) s ORDER BY 1',
    'SELECT ((array_agg(t ORDER BY id DESC))[1]).id FROM t GROUP BY n ORDER BY 1',
    'SELECT (r).name FROM (SELECT unnest(array_agg(t)) AS r FROM t) s ORDER BY (r).id',
    'SELECT (r).id FROM unnest((SELECT array_agg(t) FROM t)) r ORDER BY 1',
  ],
  'equal values with different text': [
    ...['j', 'ROW(n)', 'ROW(n, j)'].flatMap((value) =>
      ['UNION', 'INTERSECT', 'EXCEPT', 'EXCEPT ALL'].map(
        (op) =>
          `SELECT count(*) FROM (SELECT ${value} FROM t WHERE id <> 2 ${op} SELECT ${value} FROM t WHERE id = 2) s`,
      ),
    ),
    'SELECT j, count(*) FROM t WHERE id <> 2 GROUP BY j ORDER BY min(id)',
    "SELECT (j ->> 'a')::float8, count(*) FROM t GROUP BY j ORDER BY min(id)",
    'SELECT count(*), grouping(j) FROM t GROUP BY j, ROLLUP (n) ORDER BY 1',
    'SELECT count(DISTINCT j) FROM t',
    'SELECT count(*) FROM (SELECT DISTINCT j FROM t ORDER BY j) s',
    "SELECT DISTINCT jsonb_array_elements('[1, 1.0]') ORDER BY 1",
    'SELECT DISTINCT ON (j) id FROM t WHERE id < 3 ORDER BY j, id DESC',
    'SELECT count(*) OVER (PARTITION BY j) FROM t ORDER BY id',
    'SELECT count(*) FROM t JOIN t u USING (j)',
    `WITH RECURSIVE r(j) AS (SELECT '1'::jsonb UNION SELECT '1.0'::jsonb FROM r) SELECT * FROM r`,
  ],
  regclass: [
    "SELECT r, r::oid, r::text FROM named WHERE r = 'pg_class'::regclass",
    'SELECT * FROM relations ORDER BY id',
  ],
  'casts that truncate': [
    "'abc'::varchar(1)",
    'name::varchar(3)',
    'name::varchar',
    'name::char',
    "char 'abc'",
    'n::varchar(2)',
    'ROW(id, n)::varchar(4)',
    'ARRAY[name, NULL]::varchar(2)[]',
    "name = 'Anna'::varchar(3)",
  ].map((value) => `SELECT (${value})::text AS x FROM t ORDER BY id`),
};

const errors = ['SELECT (j).a FROM t', 'SELECT (r).missing FROM previous', 'SELECT (json_agg(t)).id FROM t'];

for (const executor of ['native', 'duckdb']) {
  compareNative(`values match PostgreSQL with the ${executor} executor`, tables, queries, errors, executor);
}
