// Tests that conditions on a column are pushed down to the scans that feed DuckDB, through equalities, derived tables,
// views, WITH, window functions and set operations. Indexed tables must return the same results as unindexed ones, and
// must read few rows.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const random = seeded('paths of DuckDB', 1);
const ROWS = 60;
let server: Server;
let root: Client;

before(async () => {
  server = await Server.start({ config: { 'execution.executor': 'duckdb', 'storage.resident_bytes': 0 } });
  root = server.root();
  for (const ns of ['indexed', 'plain']) {
    await root.ok(`CREATE NAMESPACE ${ns}`);
    for (const [i, t] of ['a', 'b', 'c'].entries()) {
      await root.all(
        `CREATE TABLE ${t} (id INT PRIMARY KEY, k ${i ? 'INT' : 'BIGINT'}, v INT);
        INSERT INTO ${t} SELECT i, nullif(i % ${20 - i}, ${i + 1}), nullif(i * 7 % 23, 4)
        FROM generate_series(1, ${ROWS}) g(i)
        ${ns === 'indexed' ? `; CREATE INDEX ON ${t} (k); CREATE INDEX ON ${t} (v)` : ''}`,
        undefined,
        ns,
      );
    }
    await root.ok('CREATE VIEW latest (k, v) AS SELECT k, max(v) FROM b GROUP BY k', undefined, ns);
  }
});
after(() => server.stop());

async function assertSameResult(sql: string, params?: unknown[]): Promise<void> {
  const [indexed, plain] = await Promise.all(
    ['indexed', 'plain'].map(async (ns) => (await root.rows(sql, params, ns)).map((row) => JSON.stringify(row)).sort()),
  );
  assert.deepEqual(indexed, plain, sql);
}

const narrowed = [
  'SELECT a.id, b.id FROM a JOIN b ON a.k = b.k JOIN c ON c.k = b.k WHERE a.k = $1',
  'SELECT a.id, b.id FROM a LEFT JOIN b USING (k) WHERE a.k IN ($1, 9)',
  'SELECT a.id, b.id FROM a LEFT JOIN b ON b.v = $1 WHERE a.id = 1',
  'SELECT * FROM (SELECT k, v, rank() OVER (PARTITION BY k ORDER BY v) r FROM a) x WHERE k = $1 AND r = 1',
  'SELECT * FROM (SELECT k, sum(v) OVER w FROM a WINDOW w AS (PARTITION BY k)) x WHERE k BETWEEN $1 AND 8',
  'SELECT * FROM (SELECT DISTINCT ON (k) k, v FROM a ORDER BY k, v) x WHERE k = $1',
  'SELECT * FROM (SELECT k FROM a UNION ALL SELECT v FROM b EXCEPT SELECT k FROM c WHERE id = 1) x (y) WHERE y = $1',
  'WITH x AS (SELECT * FROM a) SELECT x.id, l.v FROM x LEFT JOIN latest l ON l.k = x.k WHERE x.k = $1',
  'SELECT id, (SELECT max(v) FROM b WHERE b.k = a.k) FROM a WHERE k = $1 AND v >= 0',
  'SELECT id FROM a WHERE k = $1 AND k IN (SELECT v FROM b) AND NOT EXISTS (SELECT FROM c WHERE c.v = a.k AND id < 0)',
  "SELECT id FROM a WHERE k = length(CURRENT_USER) + $1 AND now() > '2020-01-01'",
];

test('pushed-down conditions reduce the number of rows read', async () => {
  for (const sql of narrowed) {
    await assertSameResult(sql, [7]);
    const plan = String(await root.rows(`EXPLAIN ANALYZE ${sql}`, [7], 'indexed'));
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) < ROWS / 2, `${sql}\n${plan}`);
  }
});

// Returns a random relation with the columns k and v. The choices include every construct into which a condition must
// not be pushed.
function relation(depth: number): string {
  const from = () => `${relation(depth + 1)} r`;
  const [c, d] = [random.pick(['k', 'v']), random.pick(['k', 'v'])];
  return depth > 1 || random.chance(0.3)
    ? random.pick(['a', 'b', 'c', 'latest', 'shared'])
    : `(${random.pick([
        () => `SELECT v AS k, k AS v FROM ${from()}`,
        () => `SELECT k, v FROM ${from()} ORDER BY v, k LIMIT 30`,
        () => `SELECT k, count(*) AS v FROM ${from()} GROUP BY ${random.pick(['k', 'ROLLUP (k)'])}`,
        () => `SELECT k, count(*) OVER (${random.pick(['', `PARTITION BY ${c}`])}) AS v FROM ${from()}`,
        () => `SELECT k, count(*) OVER w AS v FROM ${from()} WINDOW w AS (PARTITION BY ${c})`,
        () => `SELECT DISTINCT ON (${c}) k, v FROM ${from()} ORDER BY ${c}, k, v`,
        () => `SELECT DISTINCT ON (k) v AS k, k AS v FROM ${from()} ORDER BY 1, 2`,
        () =>
          `SELECT k, v FROM ${from()} ${random.pick(['UNION', 'EXCEPT', 'INTERSECT'])} SELECT ${d}, v FROM ${from()}`,
        () => `SELECT k, (SELECT count(*) FROM b WHERE b.${c} = r.${d}) AS v FROM ${from()}`,
        () => `SELECT k, v FROM ${from()} WHERE ${c} ${random.pick(['IN', 'NOT IN'])} (SELECT ${d} FROM ${from()})`,
        () => `SELECT x.${c} AS k, y.${d} AS v FROM ${joined(depth + 1)}`,
      ])()})`;
}

const column = (of = ['x', 'y']) => `${random.pick(of)}.${random.pick(['k', 'v'])}`;
const comparison = (of?: string[]) => `${column(of)} ${random.pick(['= 3', '= 7', 'IN (2, 5)', '< 3', 'IS NULL'])}`;
const join = () => random.pick(['JOIN', 'LEFT JOIN', 'LEFT JOIN', 'RIGHT JOIN', 'FULL JOIN']);
const joined = (depth: number) =>
  `${relation(depth)} x ${join()} ${relation(depth)} y ` +
  `ON ${column(['x'])} = ${column(['y'])} ${random.chance(0.3) ? `AND ${comparison()}` : ''}`;

// This many statements would also exhaust a DuckDB instance's memory if the state that they leave in it were unbounded.
test('pushdown does not change the results of random joins', { list: 'test-long' }, async () => {
  for (let i = 0; i < scaled(60); i++) {
    await assertSameResult(`WITH shared AS (SELECT k, v FROM c) SELECT x.k, x.v, y.k, y.v, z.k, z.v
      FROM ${joined(0)} ${join()} ${relation(1)} z ON ${column()} = ${column(['z'])}
      WHERE ${comparison(['x', 'y', 'z'])}`);
  }
  await assertSameResult(`WITH RECURSIVE r (k) AS (SELECT k FROM a UNION SELECT k + 1 FROM r WHERE k IN (3, 19))
    SELECT k FROM r WHERE k = 20`);
});
