// Compares joins, set operations, WITH and large statements in the native executor with PostgreSQL.
//
// Options: { list: 'test-long' }
import { compareNative } from '../lib/pgnative.js';

const tables = [
  "CREATE TYPE mood AS ENUM ('sad', 'fine', 'happy')",
  'CREATE TABLE a (id INT PRIMARY KEY, k INT, m mood)',
  'CREATE TABLE b (id BIGINT PRIMARY KEY, k INT, doc JSONB)',
  'CREATE TABLE nothing (k INT)',
  "INSERT INTO a VALUES (1, 2, 'happy'), (2, 3, 'sad'), (3, 1, 'fine'), (4, NULL, NULL), (5, 2, 'sad')",
  `INSERT INTO b VALUES (1, 2, '{"x":[1,{"y":2}]}'), (2, 2, '[7]'), (6, NULL, NULL), (7, 9, '{"0":5}')`,
  'CREATE SEQUENCE numbers',
  'CREATE TABLE growing (x INT, k INT)',
  'INSERT INTO growing VALUES (7, 2)',
  'CREATE VIEW older AS SELECT *, 5::INT AS five FROM growing JOIN (SELECT id, k FROM a) a USING (k)',
  'ALTER TABLE growing ADD COLUMN y TEXT',
];

function list(n: number, item: (i: number) => string, separator = ', ') {
  return Array.from({ length: n }, (_, i) => item(i)).join(separator);
}

const conditions = ['a.k = b.k', 'a.k = b.k AND b.id > 1', 'a.id = b.id AND a.k > 2', 'true', 'false'];
const filters = ['true', 'a.id > 1', 'b.id > 1', 'a.id IS NULL', 'b.id IS NULL', 'a.k = 2 AND b.id = 1'];
const counter = (term: string) => `WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL ${term})`;

const queries: Record<string, string[]> = {
  'FULL JOIN': [
    ...conditions.flatMap((on) =>
      filters.map((where) => `SELECT a.id, b.id FROM a FULL JOIN b ON ${on} WHERE ${where} ORDER BY 1, 2`),
    ),
    'SELECT count(*) FROM a FULL JOIN b ON false',
    'SELECT k, count(*) FROM nothing FULL JOIN a USING (k) FULL JOIN b USING (k) GROUP BY k ORDER BY 1',
    'SELECT id, k, a IS NULL, b IS NULL FROM a NATURAL FULL JOIN b ORDER BY 1, 2 LIMIT 6',
    'SELECT * FROM (SELECT 1 x) l FULL JOIN generate_series(2, 3) r ON x = r ORDER BY 1, 2',
    'SELECT c.id, b.id FROM a c LEFT JOIN (a FULL JOIN b USING (k)) ON a.id = c.k WHERE a.id > 1 ORDER BY 1, 2',
    'SELECT (SELECT count(*) FROM a FULL JOIN b ON a.k = b.k AND a.id = o.id) FROM a o ORDER BY id',
    `SELECT o.id, x, y FROM a o, LATERAL (SELECT o.k x) l FULL JOIN LATERAL (SELECT o.id + 1 y) r ON x = y
      ORDER BY 1, 2, 3`,
  ],
  'USING and aliases': [
    'SELECT c, t FROM (SELECT * FROM growing JOIN b USING (k)) u(c, t) ORDER BY 1',
    'SELECT * FROM (SELECT 0 z, 1 x, 2 y) l JOIN (SELECT 2::FLOAT8 y, 1::BIGINT x) r USING (y, x)',
    'SELECT j.key, j.first FROM (a JOIN b USING (k)) j(key, first) ORDER BY 1, 2',
    'SELECT u.*, a.id FROM a LEFT JOIN b USING (k) AS u ORDER BY 2',
    'SELECT to_json(j) FROM a LEFT JOIN (nothing RIGHT JOIN growing USING (k)) j ON j.k = a.k ORDER BY id',
    'SELECT "X", x, "T".y, t.y FROM (SELECT 1 "X", 2 x, 3 y) "T", (SELECT 4 y) t',
    'SELECT * FROM older ORDER BY id',
  ],
  'set operations': [
    "SELECT '7', NULL, NULL UNION SELECT id, DATE '2026-01-01', NULL FROM a ORDER BY 1",
    "SELECT '7', count(*) FROM a GROUP BY k UNION ALL SELECT 1, 2 ORDER BY 1, 2",
    "SELECT DISTINCT 'x', NULL FROM a UNION ALL SELECT 'y', 'z' FROM a GROUP BY 1, 2 ORDER BY 1",
    "SELECT DATE '2026-01-01' UNION SELECT TIMESTAMP '2026-01-01'",
    "SELECT ARRAY[id] FROM a UNION SELECT ARRAY[id] FROM b UNION SELECT '{1}' ORDER BY 1",
    "SELECT m::TEXT FROM (SELECT 'fine' m UNION SELECT m FROM a ORDER BY 1) u",
    'SELECT m::TEXT FROM (SELECT m FROM a UNION SELECT m FROM a ORDER BY m) u',
    "SELECT n FROM (VALUES (1, 'happy'::mood), (2, 'sad')) v(n, m) ORDER BY m",
    'SELECT count(*) FROM (SELECT 2 r UNION SELECT random() FROM a) u WHERE r = r',
    'VALUES (1), (2) ORDER BY -column1',
  ],
  WITH: [
    'WITH x AS (SELECT 1 / (id - id) FROM a), y AS (SELECT * FROM x) SELECT 1',
    'SELECT (WITH x AS (SELECT random() + id r) SELECT r = r FROM x) FROM a',
    `${counter('SELECT n * 2 FROM t')} SELECT * FROM t LIMIT 31`,
    `${counter('SELECT n * 2 FROM t WHERE random() < 2')} SELECT * FROM t WHERE n > 2 LIMIT 3 OFFSET 1`,
    `${counter('SELECT DISTINCT n + 1 FROM t, a WHERE n < 4')} SELECT * FROM t`,
    `${counter('(SELECT n + id FROM t, a ORDER BY 1 DESC LIMIT 2)')} SELECT * FROM t LIMIT 9`,
    `${counter('SELECT n + (count(*) OVER ())::INT FROM t, b WHERE n < 9')} SELECT sum(n) FROM t`,
    `${counter('SELECT s::INT FROM (SELECT sum(n) s FROM (TABLE t) y) x, b WHERE s < 50')} SELECT sum(n) FROM t`,
    `${counter('(WITH p AS (SELECT * FROM t WHERE n < 9) SELECT n * 2 FROM p UNION SELECT n * 3 FROM p)')}
      SELECT n, k FROM t LEFT JOIN a ON id = n ORDER BY 1`,
    `SELECT (${counter('SELECT DISTINCT n + 1 FROM t WHERE n < id')} SELECT sum(n) FROM t) FROM a ORDER BY id`,
    `WITH RECURSIVE t(n, s, z) AS (WITH o AS (SELECT 1::BIGINT) SELECT *, 'x', 1.0 FROM o
      UNION SELECT k, s || 'y', z * 1.05 FROM t JOIN a ON id = n) SELECT * FROM t LIMIT 4`,
  ],
  sequences: [
    "SELECT nextval('numbers') FROM a JOIN b USING (k)",
    "SELECT count(*) FROM (SELECT nextval('numbers') FROM generate_series(1, 3000)) s",
    "WITH unused AS (SELECT nextval('numbers')) SELECT (SELECT nextval('numbers'))",
  ].map((sql) => `SELECT setval('numbers', 1) UNION ALL (${sql}) UNION ALL SELECT nextval('numbers')`),
  'rows and subscripts': [
    'SELECT FROM a WHERE id > 3',
    'SELECT 0, (g).*, (ROW(x, 2)).*, 9 FROM growing g',
    'SELECT (jsonb_each(doc)).* FROM b WHERE id = 7',
    'SELECT (r).* FROM (SELECT g r FROM growing g UNION SELECT g FROM growing g) u',
    'SELECT r::TEXT FROM (VALUES (ROW(1, 2)), (NULL), (ROW(3, NULL))) v(r)',
    'SELECT (CASE k WHEN 1 THEN (id, 0) WHEN 2 THEN (0, id) END)::TEXT FROM a ORDER BY id',
    "SELECT doc['x'][-1]['y'], doc[0], doc['0'], doc[NULL] FROM b ORDER BY id",
    "SELECT m::TEXT LIKE ANY (SELECT 's%'), 'sad' !~ ALL (SELECT m::TEXT) FROM a ORDER BY id",
  ],
  'large statements': [
    `SELECT t35.id FROM ${list(36, (i) => `a t${(i * 7 + 3) % 36}`)}
      WHERE t0.id = 1 AND ${list(35, (i) => `t${i}.k = t${i + 1}.id`, ' AND ')}`,
    `SELECT t63.id FROM a t0 ${list(63, (i) => `JOIN a t${i + 1} ON t${i}.k = t${i + 1}.id`, ' ')} ORDER BY 1`,
    `SELECT sum(n) FROM (${list(500, (i) => `SELECT ${i} n`, ' UNION ALL ')}) u`,
    `SELECT sum(x) FROM (VALUES ${list(9000, (i) => `(${i}, 1)`)}) v(x)`,
    `WITH t0 AS (SELECT id n FROM a), ${list(70, (i) => `t${i + 1} AS (SELECT n + 1 n FROM t${i})`)}
      SELECT * FROM t70 WHERE n = 72`,
    `WITH t0 AS (SELECT id n FROM a), ${list(16, (i) => `t${i + 1} AS (SELECT n + n n FROM t${i})`)}
      SELECT max(n) FROM t16`,
  ],
};

const errors = [
  'SELECT id FROM a, b',
  'SELECT missing FROM a, b',
  'SELECT a.missing FROM a, b',
  'SELECT c.* FROM a, b',
  'SELECT a.id FROM (a JOIN b USING (k)) j',
  'SELECT 1 FROM a, a',
  'SELECT 1 FROM a, nothing n(x, y)',
  'SELECT 1 FROM a JOIN b USING (m)',
  'SELECT 1 FROM a JOIN b USING (k, k)',
  'SELECT 1 FROM a CROSS JOIN b JOIN nothing USING (k)',
  'SELECT 1 FROM a JOIN (SELECT true k) c USING (k)',
  'SELECT 1 FROM a RIGHT JOIN LATERAL (SELECT a.id) l ON true',
  'SELECT 1 FROM a FULL JOIN LATERAL (SELECT a.id) l ON true',
  'SELECT 1 FROM a, b LIMIT a.id',
  'SELECT (SELECT 1, 2)',
  'SELECT (1, 2) IN (SELECT 1)',
  'SELECT 1 UNION SELECT 1, 2',
  'SELECT 1 UNION SELECT true',
  "SELECT 1 UNION SELECT 'x'",
  'SELECT 1 n UNION SELECT 2 ORDER BY -n',
  'VALUES (1), (1, 2)',
  'SELECT doc[1:2] FROM b',
  'WITH x AS (SELECT missing) SELECT 1',
  'WITH x AS (SELECT 1), x AS (SELECT 2) SELECT 1',
  'WITH RECURSIVE t AS (SELECT * FROM t) SELECT 1',
  ...['t.n FROM t, t u', 'n FROM a LEFT JOIN t ON true', 'max(n) FROM t', 'n + 0.5 FROM t', 'n FROM t LIMIT 1'].map(
    (term) => `${counter(`SELECT ${term}`)} SELECT * FROM t LIMIT 3`,
  ),
];

compareNative('joins, set operations and WITH match PostgreSQL', tables, queries, errors);

// DuckDB plans large statements slowly.
const { 'large statements': _large, ...small } = queries;
compareNative(
  'the same queries match with DuckDB',
  tables,
  small,
  ['SELECT 1 / (a.id - 4) FROM a FULL JOIN b USING (k) ORDER BY 1'],
  'duckdb',
);
