// Tests the native execution of joins and subqueries (docs/guides/query-performance.md): how many rows they read, the
// fallback to DuckDB when a query exceeds its work budget, and that all tables are read from one snapshot.
// postgres/access_paths.test.ts compares their results with PostgreSQL's.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';

let server: Server;
let native: Server; // never falls back to DuckDB
let db: Client;

const tables = `
  CREATE TABLE parents (id BIGINT PRIMARY KEY, name TEXT, rank BIGINT);
  CREATE TABLE children (id BIGINT PRIMARY KEY, parent BIGINT, loose BIGINT, kind BIGINT);
  CREATE INDEX by_parent ON children (parent, id);
  CREATE INDEX by_kind ON children (kind);
  INSERT INTO parents VALUES ${Array.from({ length: 1000 }, (_, i) => `(${i + 1}, 'p', ${((i + 1) * 7919) % 1000})`)};
  INSERT INTO children VALUES
    ${Array.from({ length: 5000 }, (_, i) => `(${i + 1}, ${1 + ((i + 1) % 1000)}, ${1 + ((i + 1) % 1000)}, 0)`)}`;

before(async () => {
  [server, native] = await Promise.all([
    Server.start({ config: { 'logging.slow_statement_ms': 1, 'execution.accelerate_untrusted': true } }),
    Server.start({ config: { 'execution.executor': 'native' } }),
  ]);
  db = await server.createUser('ada', 'dba');
  await Promise.all([db.all(tables), native.root().all(tables)]);
});
after(() => Promise.all([server.stop(), native.stop()]));

const analyze = async (sql: string, c = db) => (await c.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n');
const rowsRead = (plan: string) => Number(/Rows read: (\d+)/.exec(plan)![1]);
const fallbackCount = async () =>
  (await scrape(server.url, { authorization: `Bearer ${db.token}` })).get('queries_given_up_total');
const connect = () => Wire.connect(server, { user: 'ada', password: PASSWORD });

const lastChild = (order: string) => `SELECT p.id, c.id AS last FROM parents p JOIN LATERAL
  (SELECT id FROM children WHERE parent = p.id ORDER BY id DESC LIMIT 1) c ON true ORDER BY ${order} LIMIT 5`;

test('EXPLAIN ANALYZE reports the work of each step', async () => {
  const plan = await analyze(lastChild('p.id'));
  assert.match(plan, /Step 1: default\.parents AS p \(5 of 5 rows.*, \d+\.\d{3} ms\)/);
  assert.match(plan, /Step 2: query AS c, for each row \(5 of 5 rows, 5 loops/);
  assert.match(plan, /Access: index by_parent backward: parent = p\.id/);
  assert.match(plan, /Not chosen: DuckDB \(spent \d+ of a budget of \d+\)/);
  assert.equal(rowsRead(plan), 10);
});

test('rows that cannot be within the LIMIT are not joined', async () => {
  assert.deepEqual(await db.rows(lastChild('p.rank')), [
    ['1000', '4999'],
    ['679', '4678'],
    ['358', '4357'],
    ['37', '4036'],
    ['716', '4715'],
  ]);
  const plan = await analyze(lastChild('p.rank'));
  assert.ok(rowsRead(plan) < 1100, plan);
});

test('a table without an index is read a few times, not for each outer row', async () => {
  for (const [sql, expected] of [
    ['SELECT count(*) FROM parents p LEFT JOIN children c ON c.loose = p.id WHERE p.id <= 100', '500'],
    ['SELECT sum((SELECT count(*) FROM children c WHERE c.loose + 1 = p.id)) FROM parents p WHERE id <= 100', '495'],
    ['SELECT count(*) FROM parents p WHERE NOT EXISTS (SELECT FROM children WHERE loose = p.id + 990)', '990'],
  ] as const) {
    assert.equal(await native.root().value(sql), expected);
    const plan = await analyze(sql, native.root());
    assert.match(plan, /materialized/);
    // vectorized scans are cheap, so more of them run before the table is materialized
    assert.ok(rowsRead(plan) <= 100_000, plan);
  }
});

test('materializing a table does not raise an error for a row that the join never uses', async () => {
  assert.equal(
    await native.root().value(`SELECT count(*) FROM parents p LEFT JOIN children c
    ON c.loose = p.id AND 10 / (c.loose - 1000) < 5 WHERE p.id <= 100`),
    '500',
  );
});

test('a subquery that does not reach its LIMIT early is restarted from another table', async () => {
  const sql = `SELECT (SELECT c.id FROM children c JOIN parents p ON p.id = c.parent
    WHERE p.rank + 0 = 0 AND c.id + 0 > 4000 ORDER BY c.id LIMIT 1)`;
  assert.equal(await native.root().value(sql), '4999');
  const plan = await analyze(sql, native.root());
  assert.ok(rowsRead(plan) < 5000, plan);
});

test('grouping over a large table runs natively if few rows pass the filter', async () => {
  await db.all(`CREATE TABLE events (id BIGINT PRIMARY KEY, n BIGINT);
    INSERT INTO events SELECT g, g FROM generate_series(1, 12000) AS t(g)`);
  const upTo = (n: number) => `SELECT n % 2, count(*) FROM events WHERE n <= ${n} GROUP BY 1`;
  // retries until the table is cached
  await eventually(async () => assert.doesNotMatch(await analyze(upTo(10)), /DuckDB/));
  assert.match(await analyze(upTo(12000)), /Fell back to DuckDB/);
  assert.deepEqual(sorted(await db.rows(upTo(12000))), ['0,6000', '1,6000']);
});

// Every row of `children` has the same `kind`, which the planner's estimates do not expect. One result row is found
// early, and one after the native executor's work budget is exceeded.
const skewed = `SELECT p.id, c.id AS child FROM parents p LEFT JOIN children c ON c.kind = p.rank * 0
  WHERE p.id <= 50 AND (c.id + p.id = 2 OR c.id + p.id >= 5050 OR c.id IS NULL)`;
const sorted = (rows: unknown[][]) => rows.map(String).sort();

test('a query that exceeds its budget restarts in DuckDB without returning a row twice', async () => {
  const before = await fallbackCount();
  assert.deepEqual(sorted(await db.rows(skewed)), ['1,1', '50,5000']);
  assert.equal(await fallbackCount(), before + 1);
  assert.match(await analyze(skewed), /Fell back to DuckDB \(spent \d+ of a budget of \d+\)/);
  assert.match(server.log(), /fell back to DuckDB: SELECT p\.id/);
});

test("the fallback to DuckDB sees a transaction's changes, and works inside a write", async () => {
  const c = await connect();
  await c.exec('CREATE TABLE found (id BIGINT PRIMARY KEY, child BIGINT)');
  const before = await fallbackCount();
  await c.exec('BEGIN; INSERT INTO children VALUES (5001, NULL, NULL, 0)');
  assert.deepEqual(sorted(await c.rows(skewed)), ['1,1', '49,5001', '50,5000', '50,5001']);
  await c.exec('ROLLBACK');
  await c.exec(`INSERT INTO found ${skewed}`);
  assert.deepEqual(sorted(await c.rows('SELECT id, child FROM found')), ['1,1', '50,5000']);
  assert.equal(await fallbackCount(), before + 2);
  c.close();
});

test('a deep recursion is not handed to DuckDB, which reads the table for each level', async () => {
  const chain = `WITH RECURSIVE chain(id) AS (SELECT id FROM children WHERE id = 1
    UNION ALL SELECT c.id FROM chain JOIN children c ON c.id = chain.id + 1) SELECT count(*) FROM chain`;
  assert.doesNotMatch(await analyze(chain), /DuckDB/);
});

test('a sequence advances once for each row', async () => {
  await db.ok('CREATE TABLE numbered (id BIGSERIAL PRIMARY KEY)');
  const rows = await db.rows(skewed.replace('p.id, c.id AS child', "nextval('numbered_id_seq')"));
  assert.deepEqual(sorted(rows), ['1', '2']);
});

test('a long join is canceled by the statement timeout', async () => {
  const reply = await db.sql(`SET statement_timeout = 50;
    SELECT nextval('numbered_id_seq') FROM children a, children b, children c WHERE a.id + b.id + c.id < 0`);
  assert.match(JSON.stringify(reply), /timeout|timed out/i);
});

test('all tables are read from one snapshot', { singleGroup: 'routing' }, async () => {
  await db.all(`
    CREATE TABLE here (id BIGINT PRIMARY KEY, n BIGINT) WITH (TYPE = 'USER');
    CREATE TABLE there (id BIGINT PRIMARY KEY, n BIGINT) WITH (TYPE = 'SHARED');
    INSERT INTO here SELECT g, 0 FROM generate_series(1, 200) AS t(g);
    INSERT INTO there SELECT g, 0 FROM generate_series(1, 200) AS t(g)`);
  let moves = true;
  const mover = (async () => {
    for (let i = 0; i < 30; i++) {
      await db.all(`BEGIN; UPDATE here SET n = n + 1 WHERE id = 200;
        UPDATE there SET n = n - 1 WHERE id = 200; COMMIT`);
    }
  })().finally(() => (moves = false));
  while (moves) {
    for (const from of [1, 190]) {
      assert.equal(
        await db.value(`SELECT sum(h.n + (SELECT n FROM there WHERE id = h.id)) FROM here h WHERE id >= ${from}`),
        '0',
      );
    }
  }
  await mover;
});

test('the read set of a transaction includes every table of a join', { singleGroup: 'routing' }, async () => {
  const first = await db.post('/v1/api/sql', {
    keep_transaction: true,
    sql: `BEGIN;
    SELECT (SELECT n FROM there WHERE id = h.id) FROM here h WHERE id = 1; INSERT INTO found VALUES (7, 7)`,
  });
  const { transaction_id } = (await first.json()) as { transaction_id: string };
  await db.ok('UPDATE there SET n = 5 WHERE id = 1');
  const commit = await db.post('/v1/api/sql', { transaction_id, sql: 'COMMIT' });
  assert.match(await commit.text(), /could not serialize access/);
});

test('STREAM and system tables can be joined natively', async () => {
  await db.all(`CREATE TABLE typing (id BIGINT PRIMARY KEY, parent BIGINT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    INSERT INTO typing SELECT g, g * 2 FROM generate_series(1, 50) AS t(g)`);
  const sql = `SELECT count(t.id), count(s.table_name) FROM parents p LEFT JOIN typing t ON t.parent = p.id
    LEFT JOIN system.tables s ON s.table_name = 'typing' AND length(s.table_name) = p.id WHERE p.id <= 20`;
  assert.deepEqual(await db.rows(sql), [['10', '1']]);
  assert.ok(rowsRead(await analyze(sql)) < 500);
});

test('policies apply to every step, and a plan does not reveal how many rows they hide', async () => {
  const bob = await server.createUser('bob');
  await db.all(`CREATE TABLE posts (id BIGINT PRIMARY KEY, owner TEXT, answers BIGINT) WITH (TYPE = 'SHARED');
    CREATE POLICY own ON posts FOR SELECT USING (owner = CURRENT_USER());
    INSERT INTO posts SELECT g, CASE g % 10 WHEN 0 THEN 'bob' ELSE 'eve' END, g - 5 - g % 20 / 2
    FROM generate_series(1, 300) AS t(g)`);
  // Posts 10, 30, ... reply to bob's own posts; posts 20, 40, ... reply to eve's.
  const sql = `SELECT count(*), count(q.id), sum((SELECT count(*) FROM posts WHERE answers = p.id))
    FROM posts p LEFT JOIN posts q ON q.id = p.answers`;
  assert.deepEqual(await bob.rows(sql), [['30', '14', '14']]);
  assert.match((await db.rows(`EXECUTE AS USER 'bob' (EXPLAIN ANALYZE ${sql})`)).join('\n'), /^Not chosen: DuckDB$/m);
});
