// Tests access paths: a single-table statement must read about as few rows as necessary, however it is written. Each
// query runs on a table with indexes and on one without, and the results must match. EXPLAIN ANALYZE reports the number
// of rows read.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

const ROWS = 4000;
let server: Server;
let db: Client;

before(async () => {
  server = await Server.start();
  db = server.root();
  await db.message('CREATE NAMESPACE w');
  for (const table of ['t', 'bare']) {
    await db.message(`CREATE TABLE w.${table} (id BIGINT PRIMARY KEY, room INT NOT NULL, at INT NOT NULL, due INT,
      name TEXT NOT NULL, pinned BOOLEAN NOT NULL, v INT NOT NULL) WITH (TYPE = 'USER')`);
    await db.rows(`INSERT INTO w.${table} SELECT i, i % 100, i * 7 % 1000, CASE WHEN i % 400 > 0 THEN i * 13 % 997 END,
      'n' || i, i % 500 = 3, i % 1500 FROM generate_series(1, ${ROWS}) AS g(i) RETURNING id`);
  }
  for (const columns of ['room, at', 'at', 'due', 'name', 'pinned']) {
    await db.message(`CREATE INDEX ON w.t (${columns})`);
  }
});
after(() => server.stop());

async function rowsRead(sql: string): Promise<number> {
  return Number(/Rows read: (\d+)/.exec(String(await db.rows(`EXPLAIN ANALYZE ${sql}`)))![1]);
}

/** Each entry has the text that follows `SELECT`, and the maximum number of rows that the query may read. */
const kinds: [string, number][] = [
  ['id FROM w.t ORDER BY at DESC, id LIMIT 10', 20],
  ['id FROM w.t ORDER BY room, at DESC, id LIMIT 10', 50],
  ['id, rank() OVER (ORDER BY at DESC, id) FROM w.t ORDER BY at DESC, id LIMIT 10', 40],
  [
    'id, lead(id, 9) OVER o, sum(v) OVER o FROM w.t WINDOW o AS (ORDER BY room, v, id) ORDER BY room, v, id LIMIT 75',
    260,
  ],
  ['id, count(*) OVER (PARTITION BY room, pinned) FROM w.t ORDER BY room, pinned, id LIMIT 50', 260],
  ['id FROM w.t ORDER BY due DESC NULLS LAST, id LIMIT 10', 20],
  ['id FROM w.t ORDER BY due NULLS FIRST, id LIMIT 15', 25],
  ['id FROM w.t WHERE (at, id) < (500, 2000) ORDER BY at DESC, id DESC LIMIT 10', 25],
  ['id FROM w.t WHERE at < 500 OR at = 500 AND id > 2000 ORDER BY at DESC, id LIMIT 10', 25],
  ['at FROM w.t WHERE (room, at) > (7, 900) ORDER BY room, at LIMIT 10', 10],
  ['id FROM w.t WHERE at < 900 AND at < 100 ORDER BY at DESC, id LIMIT 10', 20],
  ['at FROM w.t WHERE room IN (1, 2, 3, 50, 51, 99) ORDER BY at DESC LIMIT 10', 10],
  ["at FROM w.t WHERE room = ANY ('{1,2,3}') AND at < 500 ORDER BY at DESC LIMIT 10", 10],
  ['id FROM w.t WHERE (room, at) IN ((1, 7), (2, 14))', 10],
  ["id FROM w.t WHERE at = 7 OR name = 'n1' OR id = 9", 10],
  ["id FROM w.t WHERE 'n5' IS NULL OR name = 'n5'", 1],
  ['id FROM w.t WHERE due IS NULL', 10],
  ['id FROM w.t WHERE pinned', 8],
  ['id FROM w.t WHERE at BETWEEN 6.5 AND 8::double precision', 10],
  ["id FROM w.t WHERE name::text LIKE 'n123%'", 11],
  ["id FROM w.t WHERE room = 5 AND name > 'n2' AND at = 35", 4],
  ["id FROM w.t WHERE NOT pinned AND name > 'n998'", 10],
  ['min(due), max(due), max(id) FROM w.t', 3],
  ['max(at) FROM w.t WHERE room IN (3, 4)', 1],
  ['max(at) FROM w.t WHERE room = 1000', 0],
  ['count(*) FROM w.t', 0],
  ['count(*), count(id) FROM w.t WHERE room = 3 AND at >= 221', 0],
  ['count(*) FROM w.t WHERE at > 998.5', 4],
  ['id FROM w.t ORDER BY id DESC LIMIT 5 OFFSET 3000', 5],
  ['id FROM w.t WHERE NOT pinned LIMIT 5', 10],
  ["id FROM w.t WHERE name = 'n3999' LIMIT 5", 2],
  ['id FROM w.t WHERE v = 1499 ORDER BY at DESC, id LIMIT 5', ROWS * 1.5],
  ["id FROM w.t WHERE name LIKE '%399%'", ROWS],
];

async function checkKinds(): Promise<void> {
  for (const [rest, maxRows] of kinds) {
    const sql = `SELECT ${rest}`;
    assert.deepEqual(await db.rows(sql), await db.rows(sql.replace('w.t', 'w.bare')), sql);
    const read = await rowsRead(sql);
    assert.ok(read <= maxRows, `${sql}: ${read} rows`);
  }
}

test('each kind of query reads few rows, before and after the partition is cached', async () => {
  for (let round = 0; round < 3; round++) {
    await checkKinds();
  }
});

test('a table scan is preferred to an index range that covers nearly every row', async () => {
  await eventually(async () => {
    assert.equal(await rowsRead('SELECT sum(v) FROM w.t WHERE at >= 10'), ROWS);
  });
});

test('EXPLAIN ANALYZE shows the chosen access path and the rejected ones', async () => {
  const plan = async (rest: string) => (await db.rows(`EXPLAIN ANALYZE SELECT ${rest}`)).join('\n');
  assert.match(
    await plan("id FROM w.t WHERE at < 900 AND name < 'n1002'"),
    /Access: index t_name_idx: .*\n +Not chosen: index t_at_idx/,
  );
  assert.match(
    await plan("id FROM w.t WHERE at < 2 AND name < 'n9'"),
    /Access: index t_at_idx: .*\n +Not chosen: index t_name_idx/,
  );
  assert.match(await plan('sum(v) FROM w.t WHERE at >= 10'), /Access: rows by _seq\n +Not chosen: index t_at_idx/);
  assert.match(await plan('count(*) FROM w.t WHERE room = 3'), /room = 3; 40 entries counted from the index only/);
  const rare = 'id FROM w.t WHERE v = 1499 ORDER BY at DESC LIMIT 5';
  assert.match(
    await plan(rare),
    /Access: rows by _seq; sorted\n +Abandoned after \d+ entries: index t_at_idx backward/,
  );
  // In EXPLAIN ANALYZE, the row count of a plan step includes the rows that its table scan filtered out.
  const [, ofStep, all] = /w\.t \(\d+ of (\d+) rows[^]*Rows read: (\d+)/.exec(await plan(`ARRAY(SELECT ${rare})`))!;
  assert.ok(Number(all) > ROWS && ofStep === all, `${ofStep} of ${all}`);
});

test('a skip scan uses the second column of an index if the first has few distinct values', async () => {
  const firsts = {
    kind: "CASE WHEN i % 7 > 0 THEN repeat('k', i % 5) END", // NULL, the empty string, and strings with a common prefix
    flag: 'i % 2 = 0',
    small: 'i % 3 - 1',
    price: 'i % 4 * 1.5',
    many: 'i',
  };
  await db.message(`CREATE TABLE w.s (kind TEXT, flag BOOLEAN, small SMALLINT, price NUMERIC(5, 1), many INT, id INT,
    a INT, b INT, c INT, d INT, PRIMARY KEY (small, id))`);
  await db.rows(`INSERT INTO w.s SELECT ${Object.values(firsts)}, i, i, i, i, i
    FROM generate_series(1, ${ROWS}) AS g(i) RETURNING id`);
  for (const columns of ['kind, a', 'flag, b', 'price, c', 'many, d']) {
    await db.message(`CREATE INDEX ON w.s (${columns})`);
  }
  const plan = async (where: string) => (await db.rows(`EXPLAIN ANALYZE SELECT id FROM w.s WHERE ${where}`)).join('\n');
  // The first round reads from the store, and later rounds read from the partition cache.
  for (let round = 0; round < 3; round++) {
    for (const column of ['a', 'b', 'c', 'id']) {
      assert.deepEqual(await db.rows(`SELECT id FROM w.s WHERE ${column} = 70`), [[70]]);
      assert.deepEqual(await db.rows(`SELECT sum(id)::INT FROM w.s WHERE ${column} BETWEEN 1 AND 100`), [[5050]]);
      assert.match(await plan(`${column} = 70`), /Access: .*: any \w+, \w+ = 70\n[^]*Rows read: 1\n/);
      assert.match(await plan(`${column} > ${ROWS - 35}`), /Rows read: 35\n/);
    }
    assert.match(await plan('d = 70'), /Access: rows by _seq\n +Not chosen: index .*: any many, d = 70\n/);
    assert.match(await plan('a > 70'), /Access: rows by _seq\n/);
  }
  assert.ok((await rowsRead('SELECT id FROM w.s WHERE a = 70 ORDER BY many DESC LIMIT 5')) < ROWS / 10);
  assert.deepEqual(await db.rows('UPDATE w.s SET kind = NULL WHERE a = 71 RETURNING id'), [[71]]);
  assert.deepEqual(await db.rows('DELETE FROM w.s WHERE a = 71 RETURNING id'), [[71]]);
});

test('UPDATE and DELETE find the same rows with and without indexes', async () => {
  for (const table of ['t', 'bare']) {
    await db.rows(`UPDATE w.${table} SET v = -1 WHERE at = 7 OR due IS NULL OR name LIKE 'n77%' RETURNING id`);
    await db.rows(`DELETE FROM w.${table} WHERE (room, at) > (98, 500) OR pinned RETURNING id`);
  }
  assert.deepEqual(await db.rows('SELECT id, v FROM w.t'), await db.rows('SELECT id, v FROM w.bare'));
});

test("an access path that exceeds the user's memory limit is replaced by another", async () => {
  const small = await Server.start({ config: { 'limits.user_memory_bytes': 4 << 20, 'storage.resident_bytes': 0 } });
  const root = small.root();
  await root.all('CREATE TABLE t (id BIGINT PRIMARY KEY, a BIGINT, b BIGINT); CREATE INDEX ON t (a, b)');
  for (let from = 0; from < 10_000; from += 2000) {
    await root.ok(`INSERT INTO t SELECT g, g, -g FROM generate_series(${from}, ${from + 1999}) AS s(g)`);
  }
  const merged = (n: number) =>
    `SELECT id FROM t WHERE a IN (${Array.from({ length: n }, (_, i) => i)}) ORDER BY b LIMIT 2 OFFSET 1`;
  const read = async (sql: string) => /Rows read: (\d+)/.exec((await root.rows(`EXPLAIN ANALYZE ${sql}`)).join())![1];
  assert.ok(Number(await read(merged(1000))) < 10);
  assert.ok(Number(await read(merged(5000))) >= 5000);
  assert.deepEqual(await root.rows(merged(5000)), [['4998'], ['4997']]);
  await small.stop();
});

test('comparisons are evaluated before patterns and functions, which keep their order', async () => {
  const where = "WHERE v <> 0 AND 1500 / v > 1 AND name LIKE '%7%' AND room = 7";
  assert.match(String(await db.rows(`EXPLAIN SELECT id FROM w.bare ${where}`)), /Filter: .*v <> .*room = .*\/ v.*~~/);
  assert.deepEqual(await db.rows('SELECT count(*)::INT FROM w.bare WHERE 1 / (room - 6) = 1 AND room = 7'), [[40]]);
});
