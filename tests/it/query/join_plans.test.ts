// Tests that joins and subqueries run in the native executor and read about as many rows as their results require,
// regardless of how the query is written.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { workOf } from '../lib/work.js';

let server: Server;
let db: Client;
before(async () => {
  server = await Server.start();
  db = server.root();
  for (const sql of [
    'CREATE NAMESPACE app',
    "CREATE TABLE app.p (id INT PRIMARY KEY, name TEXT, code INT) WITH (TYPE='USER')",
    "CREATE TABLE app.c (id INT PRIMARY KEY, p INT, tag INT, n INT) WITH (TYPE='USER')",
    'CREATE INDEX c_p ON app.c (p, id)',
    'CREATE INDEX c_tag ON app.c (tag)',
    'CREATE VIEW app.named AS SELECT c.id, c.p, p.name FROM app.c JOIN app.p ON p.id = c.p',
    "INSERT INTO app.p SELECT i, 'p' || (i * 7 % 500), i FROM generate_series(0, 499) AS s(i)",
    'INSERT INTO app.c SELECT i, i % 500, i / 2, i % 7 FROM generate_series(0, 4999) AS s(i)',
  ]) {
    await db.message(sql);
  }
});
after(() => server.stop());

const totals = 'SELECT p, COUNT(*) AS n FROM app.c GROUP BY p';
// Each case is a test title, the maximum number of rows that the query may read, and the query. The data has 500 parent
// rows with 10 child rows each.
const kinds: [kind: string, mostRows: number, sql: string][] = [
  ['a join starts at the most selective table', 30, 'SELECT c.id FROM app.c, app.p WHERE p.id = c.p AND p.id = 7'],
  ['a LIMIT stops an ordered join early', 30, 'SELECT * FROM app.c JOIN app.p ON p.id = c.p ORDER BY c.id LIMIT 5'],
  ['WHERE makes a LEFT JOIN an inner join', 30, 'SELECT p.id FROM app.p LEFT JOIN app.c ON c.p = p.id WHERE c.tag = 9'],
  ['an unused LEFT JOIN is removed', 10, 'SELECT c.id FROM app.c LEFT JOIN app.p ON p.id = c.p WHERE c.p = 7'],
  [
    'an anti join stops at the first matching row',
    200,
    'SELECT p.id FROM app.p LEFT JOIN app.c ON c.p = p.id WHERE c.id IS NULL AND p.id < 50',
  ],
  [
    'a LIMIT stops grouping early if the first table supplies the order',
    100,
    'SELECT p.id, COUNT(c.n) FROM app.p LEFT JOIN app.c ON c.p = p.id GROUP BY p.id ORDER BY p.id LIMIT 5',
  ],
  ['conflicting filters end a join', 30, 'SELECT c.id FROM app.c JOIN app.p ON p.id = c.p WHERE c.n = 1 AND c.n = 2'],
  ['a RIGHT JOIN uses an index', 30, 'SELECT c.id FROM app.c RIGHT JOIN app.p ON c.p = p.id WHERE p.id = 7'],
  [
    'a join nested in a LEFT JOIN reads only matching rows',
    50,
    'SELECT q.name FROM app.p LEFT JOIN (app.c JOIN app.p q ON q.id = c.n) ON c.p = p.id WHERE p.id = 7',
  ],
  ['a condition is pushed down into a view', 30, 'SELECT * FROM app.named WHERE p = 7'],
  ['a LIMIT is pushed down into a CTE', 30, 'WITH x AS (SELECT * FROM app.c) SELECT * FROM x ORDER BY id DESC LIMIT 5'],
  [
    'a CTE that is used twice runs once',
    50,
    `WITH x AS (SELECT n, COUNT(*) AS k FROM app.c WHERE p < 4 GROUP BY n)
    SELECT * FROM x WHERE k > (SELECT AVG(k) FROM x)`,
  ],
  ['GROUP BY receives a join key', 30, `SELECT t.n FROM app.p LEFT JOIN (${totals}) t ON t.p = p.id WHERE p.id = 7`],
  ['an IN subquery drives the join', 50, 'SELECT id FROM app.c WHERE id IN (SELECT n FROM app.c WHERE tag = 9)'],
  ['EXISTS drives a join', 50, 'SELECT id FROM app.c WHERE EXISTS (SELECT FROM app.c d WHERE d.p = c.id AND tag = 9)'],
  ['IN is probed for one row', 30, 'SELECT id FROM app.p WHERE id = 7 AND id IN (SELECT p FROM app.c WHERE n > 0)'],
  ['a subquery supplies an index key', 30, 'SELECT id FROM app.c WHERE p = (SELECT code FROM app.p WHERE id = 7)'],
  [
    'subqueries in the select list run after the LIMIT is applied',
    600,
    'SELECT (SELECT SUM(n) FROM app.c WHERE c.p = p.id) FROM app.p ORDER BY name DESC LIMIT 5',
  ],
  ['a VALUES list drives a join', 40, 'SELECT c.id FROM (VALUES (1), (2)) v(p) JOIN app.c USING (p)'],
  ['unnest() drives a join', 40, "SELECT c.id FROM app.c JOIN unnest('{1,2}'::INT[]) x ON x = c.p"],
  ['a LIMIT stops UNION ALL early', 30, 'SELECT id FROM app.p UNION ALL SELECT id FROM app.c ORDER BY id LIMIT 5'],
  ['INTERSECT uses indexes', 40, 'SELECT n FROM app.c WHERE p = 7 INTERSECT SELECT n FROM app.c WHERE tag = 9'],
  [
    'a condition is pushed down into EXCEPT',
    40,
    'SELECT * FROM (SELECT id FROM app.p EXCEPT ALL SELECT p FROM app.c) x WHERE id = 7',
  ],
  [
    'a recursive CTE looks up rows by key',
    30,
    `WITH RECURSIVE up AS (SELECT id, tag FROM app.c WHERE id = 4000
    UNION SELECT c.id, c.tag FROM app.c JOIN up ON c.id = up.tag) SELECT * FROM up`,
  ],
  ['series in a join', 40, 'SELECT g, COUNT(c.id) FROM generate_series(1, 3) g LEFT JOIN app.c ON c.p = g GROUP BY g'],
  ['ARRAY(SELECT) uses an index', 30, 'SELECT ARRAY(SELECT id FROM app.c WHERE c.p = p.id) FROM app.p WHERE id = 7'],
  [
    'a LangGraph checkpoint query reads few rows',
    30,
    `SELECT (SELECT array_agg(ARRAY[c.n::text::bytea, key::bytea])
      FROM jsonb_each_text(jsonb_build_object('a', code, 'b', code + 500))
      JOIN app.c ON c.p = p.id AND c.id = jsonb_each_text.value::int) FROM app.p WHERE id = 7`,
  ],
  [
    'a Drizzle query reads few rows',
    600,
    `SELECT p.id, cs.data FROM app.p LEFT JOIN LATERAL (
    SELECT COALESCE(json_agg(json_build_array(cs.id) ORDER BY cs.id DESC), '[]'::json) AS data
    FROM (SELECT * FROM app.c cs WHERE cs.p = p.id ORDER BY cs.id DESC LIMIT 3) cs) cs ON TRUE
    ORDER BY p.name LIMIT 5`,
  ],
  [
    'a Prisma query reads few rows',
    30,
    `SELECT t1.id, cs.data FROM app.p t1 LEFT JOIN LATERAL (
    SELECT COALESCE(JSONB_AGG(data), '[]') AS data FROM (SELECT t4.data FROM (
      SELECT JSONB_BUILD_OBJECT('id', t3.id) AS data, t3.id FROM (SELECT t2.* FROM app.c t2 WHERE t1.id = t2.p) t3
    ) t4 ORDER BY t4.id DESC LIMIT 3) t5) cs ON TRUE WHERE t1.id = 7`,
  ],
  [
    'a Kysely query reads few rows',
    30,
    `SELECT (SELECT COALESCE(json_agg(agg), '[]')
    FROM (SELECT id, n FROM app.c WHERE c.p = p.id ORDER BY id) agg) AS cs FROM app.p WHERE id = 7`,
  ],
  [
    'a PostgREST query reads few rows',
    30,
    `WITH source AS (SELECT c.id, row_to_json(p1.*)::jsonb AS p FROM app.c
    LEFT JOIN LATERAL (SELECT p.name FROM app.p WHERE p.id = c.p) p1 ON TRUE ORDER BY c.id LIMIT 5 OFFSET 0)
    SELECT pg_catalog.count(t), COALESCE(json_agg(t), '[]') FROM (SELECT * FROM source) t`,
  ],
];
for (const [kind, maxRows, sql] of kinds) {
  test(kind, async () => {
    const plan = (await db.rows(`EXPLAIN ANALYZE ${sql}`)).flat().join('\n');
    assert.match(plan, /^Native select/m);
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) <= maxRows, plan);
  });
}

// Retries until the planner knows the table sizes.
test('sampling selects the most selective table as the start of a join', () =>
  eventually(async () => {
    const plan = (
      await db.rows(`EXPLAIN ANALYZE SELECT c.id FROM app.c JOIN app.p ON p.id = c.p
    WHERE p.name = 'none' ORDER BY c.id LIMIT 5`)
    )
      .flat()
      .join('\n');
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) <= 900, plan);
  }));

test('the number of rows that match a list decides between lookups and a scan', () =>
  eventually(async () => {
    const read = async (list: string, column: string) => {
      const plan = (
        await db.rows(`EXPLAIN ANALYZE SELECT c.id FROM ${list} AS v(x) JOIN app.c ON c.${column} = v.x
      ORDER BY c.id DESC LIMIT 5`)
      )
        .flat()
        .join('\n');
      assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) <= 300, plan);
      assert.doesNotMatch(plan, /Abandoned/);
    };
    for (const list of ["unnest('{1,2,3}'::INT[])", '(VALUES (1), (2), (3))', 'generate_series(1, 4)']) {
      await read(list, 'tag');
      await read(list, 'p');
    }
    // This list matches half of all rows.
    await read(`unnest('{${Array.from({ length: 250 }, (_, i) => 2 * i)}}'::INT[])`, 'p');
  }));

test('the work of binding does not grow exponentially with the nesting depth', async () => {
  const levels = Array.from(
    { length: 28 },
    (_, i) =>
      `w${i + 1} AS (SELECT DISTINCT x.id FROM w${i} x JOIN app.p y ON y.code = x.id JOIN app.p z ON z.code = y.id)`,
  );
  for (const sql of [
    `WITH w0 AS (SELECT id FROM app.p), ${levels.join(', ')} SELECT * FROM w28`,
    ...['app.p', 'app.p JOIN app.c USING (id)'].map(
      (from) => `SELECT id FROM ${from} ORDER BY code${' + 1'.repeat(60)}`,
    ),
  ]) {
    const { steps } = await workOf(server, () => db.rows(`EXPLAIN ${sql}`));
    assert.ok(steps < 2 ** 25, `${steps} steps: ${sql}`);
  }
});

test('execution time does not grow exponentially when each CTE repeats the column of the previous one', async () => {
  const levels = Array.from({ length: 28 }, (_, i) => `w${i + 1} AS (SELECT x + x + x AS x FROM w${i})`);
  const sql = `WITH w0 AS (SELECT 0::BIGINT AS x FROM app.p WHERE id = 7), ${levels.join(', ')} SELECT * FROM w28`;
  assert.deepEqual(await db.rows(sql), [['0']]);
});
