// Checks that statements use the indexes that apply to them, with cached plans and in transactions, and that
// EXPLAIN ANALYZE reports what ran. Results are compared with those of scans.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { longIf, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { workOf } from '../lib/work.js';

const ROWS = 4500;
let server: Server;
let admin: Wire;
let other: Wire;

// The vectors are points on a line, so the approximate search finds exactly the nearest rows.
const insert = (from: number, to: number) => `INSERT INTO x.t
  SELECT i, 'note', 'parcel tag' || i % 500, ('[' || i || ',1]')::vector(2), i FROM generate_series(${from}, ${to}) i`;
const MATCH = `to_tsvector('english', body) @@ plainto_tsquery('english', 'tag7')`;
const WORDS = `SELECT id, body FROM x.t WHERE ${MATCH} ORDER BY n`;
const NEAREST = `SELECT id FROM x.t ORDER BY (e <-> '[7.1,1]') LIMIT 5`;

const analyze = async (sql: string) => (await admin.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n');
function assertIndexed(plan: string): void {
  assert.match(plan, /Access: .*index /);
  assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) < 100, plan);
}

/** Waits until the indexes contain nearly all rows. Each group has its own indexes, and builds them at its own pace. */
async function untilIndexed(): Promise<void> {
  for (const node of server.nodes) {
    for (const sql of [WORDS, NEAREST]) {
      await eventually(async () => assertIndexed((await node.root().rows(`EXPLAIN ANALYZE ${sql}`)).join('\n')));
    }
  }
}

/** Compares both kinds of search with a scan, as the administrator and as a user who is subject to the policy. */
async function compare(): Promise<void> {
  for (const as of [(sql: string) => sql, (sql: string) => `EXECUTE AS USER 'ann' (${sql})`]) {
    for (const [search, scan] of [
      [WORDS, WORDS.replace(MATCH, `(${MATCH}) IS TRUE`)],
      [NEAREST, NEAREST.replace('LIMIT', '+ 0 LIMIT')],
    ]) {
      const expected = await admin.rows(as(scan));
      assert.deepEqual(await admin.rows(as(search)), expected);
      const plan = (await admin.rows(as(`EXPLAIN ANALYZE ${search}`))).join('\n');
      if (search === WORDS && as(search) !== search) {
        assert.doesNotMatch(plan, /text index/); // it contains the words of hidden rows
      } else {
        assertIndexed(plan);
      }
      assert.match(plan, new RegExp(`Rows returned: ${expected.length}\n`));
    }
  }
}

before(async () => {
  server = await Server.start();
  await server.createUser('boss', 'dba');
  await server.createUser('ann', 'user');
  [admin, other] = await Promise.all([0, 1].map(() => Wire.connect(server, { user: 'boss' })));
  for (const sql of [
    'CREATE NAMESPACE x',
    `CREATE TABLE x.t (id INT PRIMARY KEY, title TEXT, body TEXT, e vector(2), n INT) WITH (TYPE = 'SHARED')`,
    `CREATE TABLE x.log (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'SHARED')`,
    `INSERT INTO x.log VALUES (1, 'hello')`,
    'CREATE POLICY most ON x.t USING (id % 3 <> 0)',
    insert(1, ROWS),
    'CREATE INDEX words ON x.t USING text (title, body)',
    'CREATE INDEX near ON x.t USING hnsw (e vector_l2_ops) WITH (ef_construction = 32)',
    'CREATE INDEX ON x.t (coalesce(n, 0))',
    `CREATE INDEX ON x.t (title) WHERE body = 'parcel tag9'`,
  ]) {
    await admin.rows(sql);
  }
  await untilIndexed();
});
after(() => server.stop());

test('the plan cache keeps the literals that select an index', { singleGroup: 'server internals' }, async () => {
  const cost = async (sql: string) => {
    await admin.rows(sql); // caches the plan
    await settle(server);
    return (await workOf(server, () => admin.rows(sql))).steps;
  };
  const otherLanguage = WORDS.replace('english', 'simple');
  assert.ok((await cost(WORDS)) < (await cost(otherLanguage)) / 2);
  assert.match(await analyze(otherLanguage), /Access: rows by _seq/);

  for (const sql of [
    `SELECT id FROM x.t WHERE to_tsvector('english'::regconfig, coalesce(title, '') || ' ' || body)
      @@ to_tsquery('tag7')`,
    `SELECT id FROM x.t WHERE concat_ws(' ', title, body) @@ 'tag7'`,
    `SELECT t.id FROM x.log l LEFT JOIN x.t ON t.body @@ 'tag7' AND t.n > l.id`,
    'SELECT id FROM x.t WHERE coalesce(n, 0) = 7',
    `SELECT id FROM x.t WHERE body = 'parcel tag9' AND title = 'note'`,
  ]) {
    assertIndexed(await analyze(sql));
  }
});

test("a search of another table's column does not use the index", async () => {
  const sql = `SELECT count(t.body) FROM x.log l LEFT JOIN x.t ON l.body @@ 'hello'`;
  assert.equal(await admin.value(sql), `${ROWS}`);
});

test('EXPLAIN ANALYZE reports a scan that replaced a search', async () => {
  const scanned = /Access: rows by _seq\n\s*Not chosen: (text|vector) index/;
  assert.match(await analyze(`SELECT id FROM x.t WHERE body @@ '-tag7'`), scanned);
  assert.match(await analyze(NEAREST.replace('LIMIT 5', 'LIMIT 2000')), scanned);
});

test('a transaction in one request finds its own rows', async () => {
  const sql = `BEGIN; INSERT INTO x.t VALUES (0, '', 'tag7', '[7.1,1]', 0); DELETE FROM x.t WHERE id = 7;
    ${WORDS} LIMIT 2; ${NEAREST}; ROLLBACK`;
  const ids = (await server.root().all(sql)).slice(3, 5).map((r) => r.rows!.map((row) => row[0]).join());
  assert.deepEqual(ids, ['0,507', '0,8,6,9,5']);
  const explained = await server.root().all(sql.replaceAll('SELECT', 'EXPLAIN ANALYZE SELECT'));
  for (const result of explained.slice(3, 5)) assertIndexed(result.rows!.join('\n'));
});

for (const tier of ['hot', 'archived']) {
  for (const level of ['READ COMMITTED', 'REPEATABLE READ']) {
    const singleGroup = tier === 'hot' && level === 'REPEATABLE READ' ? 'exact output' : undefined;
    test(`searches see the changes of their transaction: ${tier} rows, ${level}`, {
      list: longIf(tier === 'archived'),
      singleGroup,
    }, async (t) => {
      t.after(() => admin.rows('ROLLBACK'));
      if (tier === 'archived') await flush(server.root(), 'x.t');
      for (const sql of [
        `BEGIN ISOLATION LEVEL ${level}`,
        `INSERT INTO x.log VALUES (2, '')`,
        `INSERT INTO x.t VALUES (-1, '', 'tag7', '[7.3,1]', -1), (-3, '', 'tag7 hidden', '[7.4,1]', -3)`,
        `SAVEPOINT s; UPDATE x.t SET body = 'moved', e = '[9000,1]' WHERE id IN (7, -1);
         UPDATE x.t SET body = 'now tag7', e = '[7.2,1]' WHERE id IN (100, 1007)`,
        'DELETE FROM x.t WHERE id IN (8, 100, 507)',
        'ROLLBACK TO s',
      ]) {
        await admin.rows(sql);
        await compare();
      }
      assert.equal((await admin.rows(`UPDATE x.t SET title = 'found' WHERE ${MATCH} RETURNING id`)).length, 11);
      assert.equal((await admin.rows(`DELETE FROM x.t WHERE title @@ 'found' RETURNING id`)).length, 11);
      await compare();
    });
  }
}

test('a snapshot keeps the rows that were deleted before the indexes reached them', async () => {
  await other.rows(`INSERT INTO x.t VALUES (0, '', 'tag7', '[7.1,1]', 0)`);
  await admin.rows('BEGIN ISOLATION LEVEL REPEATABLE READ');
  assertIndexed(await analyze(NEAREST)); // takes the snapshot
  await other.rows(`DELETE FROM x.t WHERE id = 0; ${insert(5001, 5600)}`);
  await untilIndexed();
  for (const sql of [WORDS, NEAREST]) {
    assert.equal(await admin.value(sql), '0');
  }
  assert.match(await analyze(NEAREST), /Not chosen: vector index/);
  await admin.rows('COMMIT');
});

test('repeated searches index a short tail', async () => {
  await admin.rows(insert(6001, 6200));
  await eventually(async () => assertIndexed(await analyze(WORDS)));
});
