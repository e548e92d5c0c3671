// Compares set-returning functions and row values in the native executor with PostgreSQL.
import { compareNative } from '../lib/pgnative.js';

const tables = [
  "CREATE TYPE mood AS ENUM ('sad', 'fine', 'happy')",
  'CREATE TABLE notes (id INT PRIMARY KEY, n INT, kind TEXT, doc JSONB)',
  `INSERT INTO notes SELECT i, NULLIF(i % 4, 1), 'k,' || NULLIF(i % 3, 0),
    ('{"n":' || i || ',"tags":["t' || i % 4 || '",null,3],"items":[{"id":' || i % 5 || '},{}]}')::JSONB
  FROM generate_series(1, 12) g(i)`,
];

const queries: Record<string, string[]> = {
  generate_series: [
    'SELECT * FROM generate_series(5, -2, -3) WITH ORDINALITY',
    'SELECT * FROM generate_series(2147483646, 2147483647), generate_series(1, 2::BIGINT) b ORDER BY 1, 2',
    'SELECT * FROM generate_series(9223372036854775806, 9223372036854775807)',
    "SELECT * FROM generate_series(1, NULL) UNION ALL SELECT generate_series(1, '2')",
    'SELECT * FROM generate_series(0.25, 2, 0.5) UNION ALL SELECT generate_series(1.00, 0, -0.75)',
    "SELECT * FROM generate_series(DATE '2026-01-31', DATE '2026-04-30', '1 month')",
    "SELECT * FROM generate_series(TIMESTAMP '2026-01-02', DATE '2026-01-01', '-9 hours')",
    "SELECT * FROM generate_series('2026-01-01', '2026-01-02', INTERVAL '1 day')",
    'SELECT generate_series(1, 1000000000000) LIMIT 3 OFFSET 2',
    'SELECT id, g FROM notes LEFT JOIN generate_series(2, n) g ON g <> id ORDER BY 1, 2',
    'SELECT count(*) FROM generate_series(1, 900) a JOIN generate_series(1, 900, 7) b ON a = b',
    `SELECT count(DISTINCT g) FROM notes,
      generate_series((random() * 1e9)::INT, 2000000000, 2000000000) g WHERE g < 2000000000`,
  ],
  'other functions in FROM': [
    "SELECT * FROM ROWS FROM (generate_series(1, 3), json_each('{\"a\":1}'), upper('x')) WITH ORDINALITY",
    "SELECT * FROM unnest(ARRAY[1, 2], '{a,NULL,c}'::TEXT[]) WITH ORDINALITY t(x)",
    'SELECT u, lower FROM notes, upper(kind) u, lower(u) ORDER BY id',
    "SELECT * FROM regexp_split_to_table('a \"b  c', ' +') WITH ORDINALITY",
    "SELECT id, q FROM notes, jsonb_path_query(doc, '$.items[*].id') q ORDER BY id",
    "SELECT r.* FROM notes, jsonb_to_recordset(doc->'items') r(id BIGINT, other TEXT) ORDER BY 1",
    `SELECT * FROM json_to_record('{"a":"1.5","B":"x","c":null,"d":"2026-01-02"}')
      AS (a NUMERIC(4, 2), "B" JSON, c JSONB, d DATE)`,
    'SELECT * FROM json_to_record(NULL) r(a INT, b INT)',
    `SELECT ordinality FROM ROWS FROM (json_to_recordset('[{"m":"happy"},{"m":"sad"}]') AS (m mood))
      WITH ORDINALITY ORDER BY m`,
  ],
  'functions of arrays': [
    "SELECT i FROM unnest('{happy,sad,fine}'::mood[]) WITH ORDINALITY u(m, i) ORDER BY m",
    "SELECT m > 'fine' FROM (SELECT unnest(ARRAY['happy'::mood, 'sad']) m ORDER BY m) x",
    `SELECT unnest(a), generate_subscripts(a, 1), generate_subscripts(a, 2, true), generate_subscripts(a, 3)
      FROM (VALUES ('[0:1][3:5]={{1,2,3},{4,NULL,6}}'::INT[]), ('{}'), (NULL)) v(a)`,
    'SELECT id, generate_subscripts(ARRAY[1, 2], 1, n > 2) FROM notes ORDER BY id',
    "SELECT * FROM string_to_table('a,,b', ',', 'b') WITH ORDINALITY",
    "SELECT m, m[2] FROM regexp_matches('ab a', '(a)(b)?', 'g') m",
    "SELECT (regexp_matches(kind, ',(1)'))[1] FROM notes",
    'SELECT n, unnest(array_agg(id ORDER BY id DESC)) FROM notes GROUP BY n ORDER BY n',
    "SELECT unnest('{1.5,2.25}'::NUMERIC[])",
  ],
  'the select list': [
    'SELECT generate_series(1, 2), generate_series(1, 4) * 2, generate_series(1, 2) IS NULL',
    'SELECT generate_series(1, generate_series(1, 3)), generate_series(7, 8)',
    "SELECT id, generate_series(1, n), regexp_split_to_table(kind, ',') FROM notes ORDER BY id DESC LIMIT 9",
    'SELECT jsonb_object_keys(doc) FROM notes WHERE id = 1',
    'SELECT id FROM notes ORDER BY generate_series(1, n), id',
    'SELECT DISTINCT generate_series(1, n) FROM notes ORDER BY generate_series(1, n) DESC',
    'SELECT DISTINCT ON (n) id, generate_series(1, 2) FROM notes ORDER BY n, id DESC',
    'SELECT DISTINCT ON (n) id, generate_series(1, 2) g FROM notes ORDER BY n, g DESC, id',
    'SELECT count(DISTINCT u) FROM (SELECT unnest(ARRAY[random()]) u FROM notes) x',
    'SELECT id FROM notes WHERE id IN (SELECT generate_series(n, 6, 2)) ORDER BY 1',
  ],
  'grouped queries and windows': [
    'SELECT generate_series(min(n), max(n)), count(*) FROM notes ORDER BY 1 DESC',
    'SELECT DISTINCT generate_series(1, count(*)) / 5 FROM notes ORDER BY 1',
    'SELECT n + 1, generate_series(1, n + 1), sum(id) FROM notes GROUP BY n + 1 HAVING min(id) > 2 ORDER BY 3, 2',
    "SELECT jsonb_array_elements_text(doc->'tags') tag, count(*) FROM notes GROUP BY tag ORDER BY 1",
    'SELECT generate_series(1, n), generate_series(5, count(*)) FROM notes GROUP BY 1 ORDER BY 1, 2 LIMIT 3',
    'SELECT id, generate_series(10, rank() OVER (ORDER BY id DESC)), count(*) OVER () FROM notes ORDER BY 1, 2',
    'SELECT id, count(*) OVER (PARTITION BY generate_series(1, n)) FROM notes ORDER BY 1, 2',
    'SELECT id, (SELECT generate_series(o.id, max(id)) FROM notes LIMIT 1 OFFSET o.n) FROM notes o ORDER BY 1',
  ],
  'row comparisons': [
    ...['=', '<>', '<', '<=', '>', '>=', 'IS DISTINCT FROM', 'IS NOT DISTINCT FROM'].map(
      (op) => `WITH p AS (SELECT n, kind FROM notes) SELECT a ${op} b, ROW(a.*) ${op} ROW(b.*), (1, a) ${op} (1, b),
        (0, (a.n, (a.kind, 1))) ${op} (0, (b.n, (b.kind, 1))), b ${op} (2, 'k,1'::TEXT), b ${op} NULL
        FROM p a LEFT JOIN p b ON a.n IS DISTINCT FROM 3 ORDER BY a, b DESC`,
    ),
    'SELECT (n, id) BETWEEN (0, 5) AND (2, 6), (n, id) NOT BETWEEN SYMMETRIC (3, 3) AND (0, 8) FROM notes ORDER BY id',
    'SELECT (n, id) IN ((2, 2), (1, 5)), (n, id) NOT IN ((2, 2), (NULL, 3)) FROM notes ORDER BY id',
    'SELECT (n, id) > (SELECT n, id FROM notes ORDER BY id LIMIT 1 OFFSET 5) FROM notes ORDER BY id',
    'SELECT (n, id) = (SELECT n, id FROM notes WHERE n = o.n ORDER BY id LIMIT 1) FROM notes o ORDER BY id',
    `SELECT b IS NULL, b IS NOT NULL, (a.n, a.kind) IS NULL, (b, 1) IS NOT NULL, ROW() IS NULL
      FROM notes a LEFT JOIN notes b ON b.id = a.n ORDER BY a.id`,
  ],
  'rows as values': [
    `SELECT to_json(CASE WHEN n > 0 THEN x END), to_json(CASE WHEN n > 0 THEN NULL ELSE (id, n) END)
      FROM (SELECT id, n FROM notes) x ORDER BY id`,
    "SELECT j -> 0 ->> 'f1', j -> 0 ->> 'f2' FROM (SELECT json_agg((id, kind) ORDER BY id) AS j FROM notes) p",
    'SELECT row_to_json(ROW(id, (n, kind))), (notes).n, (ROW(id, n)).f2 FROM notes ORDER BY (n, (kind, id)) DESC',
    String.raw`SELECT notes::TEXT, (true, '', NULL, ('a"\', n), ROW())::TEXT FROM notes ORDER BY id`,
    'SELECT count(DISTINCT (x, 1)) FROM (VALUES (1.0), (1.00)) v(x)',
    'SELECT count(*) FROM (SELECT DISTINCT (x, 1) FROM (VALUES (1.0), (1.00)) v(x)) d',
    'SELECT count(DISTINCT (n, id % 2)), count((n, kind)), count(DISTINCT notes) FROM notes',
    'SELECT array_to_json(array_agg(x ORDER BY id)) FROM (SELECT id, kind FROM notes) x',
    'SELECT (r).id, (r).doc, r IS NOT NULL FROM (SELECT * FROM (SELECT notes r FROM notes ORDER BY 1 LIMIT 11) x) y',
    `SELECT (r).a, (r).b, (r).c, (r).d, (r).e, (r).f FROM (SELECT r FROM (SELECT 'x'::BYTEA a, ARRAY[1, NULL] b,
      'NaN'::FLOAT8 c, TIMESTAMPTZ '2026-01-01 00:00:00.000001' d, INTERVAL '1 day' e, 1.50 f) r) x`,
    'SELECT (jsonb_each(doc)).key, (jsonb_each(doc)).value FROM notes WHERE id = 1',
    'SELECT (m).key, count(*) FROM (SELECT jsonb_each_text(doc) m FROM notes) x GROUP BY 1 ORDER BY 1',
  ],
};

const errors = [
  'SELECT (1, 2) = (1, 2, 3)',
  'SELECT (notes).missing FROM notes',
  'SELECT (1, 2) = (SELECT id, n FROM notes LIMIT 2)',
  'SELECT generate_series(1, 2, 0)',
  'SELECT generate_series(true, false)',
  'SELECT unnest(ARRAY[1], ARRAY[2])',
  'SELECT 1 FROM notes WHERE generate_series(1, 2) = 1',
  'SELECT 1 FROM notes HAVING generate_series(1, 2) = 1',
  'SELECT sum(generate_series(1, 2))',
  'SELECT sum(generate_series(1, 2)) OVER ()',
  'SELECT CASE WHEN id > 1 THEN generate_series(1, 2) END FROM notes',
  'SELECT coalesce(generate_series(1, 2), 0)',
  'SELECT * FROM generate_series(1, generate_series(1, 2))',
  "SELECT * FROM json_to_record('{}')",
  'SELECT * FROM generate_series(1, 2) g(a INT)',
  'SELECT * FROM json_to_record(\'{"a":"x"}\') r(a INT)',
];

compareNative('set-returning functions and row values match PostgreSQL', tables, queries, errors);
