// Tests query forms that both executors support. Each must return the same rows, column names and column types as
// PostgreSQL.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

const tables = [
  'CREATE TABLE notes (id INT PRIMARY KEY, parent INT, kind TEXT, n BIGINT, price NUMERIC(8, 2), at DATE, doc JSONB)',
  'CREATE INDEX notes_parent ON notes (parent)',
  `INSERT INTO notes SELECT i, NULLIF(i / 3, 0), CASE WHEN i % 5 > 0 THEN 'k' || i % 3 END, NULLIF(i * 7 % 11, 4),
    i * 1.25, DATE '2026-01-01' + i % 6,
    CASE WHEN i % 7 > 0 THEN ('{"n":' || i || ',"tags":["t' || i % 4 || '",null,3,"a\\"b"],"items":[{"id":' || i % 5 ||
      '},{}],"no":null}')::JSONB END
  FROM generate_series(1, 40) g(i)`,
];

const forms: Record<string, string[]> = {
  'INTERSECT and EXCEPT': ['INTERSECT', 'INTERSECT ALL', 'EXCEPT', 'EXCEPT ALL'].flatMap((op) => [
    `SELECT kind, n FROM notes WHERE id < 30 ${op} SELECT kind, parent FROM notes WHERE id > 8 ORDER BY 1, 2`,
    `SELECT kind FROM notes ${op} SELECT kind FROM notes WHERE id IN (3, 5, 6, 10) ORDER BY kind LIMIT 12`,
    `SELECT count(*) FROM (SELECT kind, at FROM notes ${op} SELECT kind, at FROM notes WHERE n > 5) x
      WHERE kind > 'k0'`,
    `SELECT n FROM notes UNION ALL SELECT 1 ${op} SELECT id FROM notes ${op} SELECT 3 ORDER BY 1`,
    `SELECT id, (SELECT count(*) FROM (SELECT n FROM notes WHERE parent = p.id ${op} SELECT p.n - 1) x)
      FROM notes p ORDER BY id`,
  ]),
  'set operations on operands of different types': [
    `SELECT id, NULL AS at, price, NULL AS nothing FROM notes WHERE id < 3
      UNION ALL SELECT id, at, NULL, NULL FROM notes WHERE id > 38 ORDER BY 1`,
    'SELECT NULL AS n UNION SELECT n FROM notes WHERE parent = 3 UNION SELECT 0 ORDER BY 1',
    'SELECT n FROM notes EXCEPT SELECT NULL ORDER BY 1',
    "SELECT 'sum' AS what, sum(n) FROM notes UNION ALL SELECT 'count', count(*) FROM notes ORDER BY 1",
    'SELECT price::FLOAT8 FROM notes WHERE id < 9 UNION SELECT n FROM notes ORDER BY 1',
    'SELECT count(*) FROM (SELECT price FROM notes INTERSECT SELECT id FROM notes) x',
  ],
  'functions that expand JSON arrays and objects': [
    "SELECT id, e FROM notes, jsonb_array_elements_text(doc->'tags') e WHERE parent = 2 ORDER BY 1, 2",
    "SELECT id, e->>'id', value->'id' FROM notes LEFT JOIN jsonb_array_elements(doc->'items') e ON true ORDER BY 1, 2",
    "SELECT e.* FROM notes, jsonb_array_elements(doc->'tags') WITH ORDINALITY e WHERE id = 2 ORDER BY ordinality",
    `SELECT id FROM notes WHERE EXISTS (SELECT FROM jsonb_array_elements_text(doc->'tags') t(x) WHERE x = 't1')
      ORDER BY 1`,
    "SELECT m.* FROM notes, jsonb_each_text(doc) m WHERE id IN (1, 7) AND key LIKE 'n%' ORDER BY 1",
    "SELECT key, value FROM notes, jsonb_each(doc - 'items' - 'tags') WHERE id = 3 ORDER BY 1",
    'SELECT k, count(*) FROM notes, jsonb_object_keys(doc) k GROUP BY k ORDER BY k',
    `SELECT kind FROM jsonb_array_elements('[{"id": 2}, {"id": 4}]') e JOIN notes ON id = (e->>'id')::INT ORDER BY 1`,
  ],
  'set-returning functions in the select list': [
    "SELECT id, jsonb_array_elements_text(doc->'tags') FROM notes WHERE id = 6",
    "SELECT DISTINCT jsonb_array_elements(doc->'items')->>'id' AS item FROM notes ORDER BY item",
    "SELECT upper(jsonb_array_elements_text(doc->'tags')) FROM notes WHERE parent = 1 ORDER BY 1",
    'SELECT id, generate_series(1, parent) AS g FROM notes WHERE id < 10 ORDER BY id, g LIMIT 7',
    'SELECT unnest(ARRAY[id, parent]) FROM notes WHERE id = 9',
    `WITH days AS (SELECT generate_series(TIMESTAMP '2025-12-31', TIMESTAMP '2026-01-03', '1 day')::DATE AS day)
      SELECT day, count(id) FROM days LEFT JOIN notes ON at = day GROUP BY day ORDER BY day`,
  ],
  'WITH queries that are referenced twice': [
    `WITH t AS (SELECT parent, sum(id) AS total FROM notes GROUP BY parent)
      SELECT * FROM t WHERE total > (SELECT avg(total) FROM t) ORDER BY parent`,
    `WITH t(a, b) AS (SELECT id, parent FROM notes ORDER BY n, id LIMIT 9), u AS (SELECT DISTINCT b FROM t)
      SELECT x.a, y.c, count(y.b), (SELECT count(*) FROM u WHERE b < x.b), (SELECT max(b) FROM u)
      FROM t x LEFT JOIN t y(c) ON y.c = x.b GROUP BY x.a, x.b, y.c ORDER BY 1`,
    `WITH RECURSIVE t AS (SELECT 1 AS id UNION ALL SELECT notes.id FROM notes JOIN t ON parent = t.id)
      SELECT id, (SELECT count(*) FROM t) FROM notes WHERE parent IN (SELECT id FROM t) ORDER BY id`,
    `WITH t AS (SELECT id, random() AS r FROM notes ORDER BY random() LIMIT 7)
      SELECT count(*) FROM t JOIN t u USING (id, r)`,
  ],
  'window functions that use the position in the partition': [
    'SELECT id, ntile(7) OVER w, ntile(1) OVER w, ntile(99) OVER w FROM notes WINDOW w AS (ORDER BY id) ORDER BY id',
    `SELECT id, ntile(3) OVER w, percent_rank() OVER w, cume_dist() OVER w, nth_value(kind, 2) OVER w
      FROM notes WINDOW w AS (ORDER BY id) ORDER BY id LIMIT 20`,
    `SELECT id, percent_rank() OVER w, cume_dist() OVER w, nth_value(n, 2) OVER w
      FROM notes WINDOW w AS (PARTITION BY parent ORDER BY n / 4, n) ORDER BY id`,
  ],
  percentiles: [0.25, 0.5, 0.75, 1].map(
    (at) => `SELECT kind, percentile_cont(${at}) WITHIN GROUP (ORDER BY n),
    percentile_cont(${at}) WITHIN GROUP (ORDER BY price DESC) FILTER (WHERE kind <> 'k1'),
    percentile_disc(${at}) WITHIN GROUP (ORDER BY at), percentile_disc(${at}) WITHIN GROUP (ORDER BY 'n' || n DESC)
    FROM notes GROUP BY kind ORDER BY kind`,
  ),
  recursion: [
    `WITH RECURSIVE up AS (SELECT id, parent, price, doc FROM notes WHERE id IN (39, 40)
      UNION SELECT n.id, n.parent, n.price, n.doc FROM notes n JOIN up ON n.id = up.parent)
      SELECT id, price FROM up ORDER BY id`,
    `WITH RECURSIVE ring(n) AS (SELECT 1::BIGINT UNION SELECT notes.n FROM notes JOIN ring ON id = ring.n)
      SELECT n FROM ring ORDER BY n`,
  ],
};

describe('query forms match PostgreSQL', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, servers: Server[], wires: Wire[];
  before(async () => {
    const start = (executor: string) => Server.start({ config: { 'execution.executor': executor } });
    [postgres, ...servers] = await Promise.all([Postgres.start(), start('auto'), start('duckdb')]);
    await Promise.all(servers.map((server) => server.createUser('postgres', 'dba')));
    wires = await Promise.all([postgres.socket, ...servers].map((to) => Wire.connect(to, { user: 'postgres' })));
    for (const sql of tables) {
      await Promise.all(wires.map((wire) => wire.rows(sql)));
    }
  });
  after(async () => {
    wires.forEach((wire) => wire.close());
    await Promise.all([postgres, ...servers].map((one) => one.stop()));
  });

  for (const [name, statements] of Object.entries(forms)) {
    test(name, async () => {
      for (const sql of statements) {
        const [wanted, native, duckdb] = await Promise.all(wires.map((wire) => wire.exec(sql)));
        assert.deepEqual({ sql, native }, { sql, native: wanted });
        assert.deepEqual({ sql, duckdb }, { sql, duckdb: wanted });
        assert.match((await wires[1].value(`EXPLAIN ${sql}`))!, /^Native select/, sql);
      }
    });
  }
});
