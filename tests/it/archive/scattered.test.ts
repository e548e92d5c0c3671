// Tests ordered reads of archived rows whose keys are unrelated to the order in which they were written.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { countReads, SMALL_CACHES } from '../lib/archived_reads.js';
import { flush } from '../lib/cold.js';
import { Server } from '../lib/server.js';

const ROWS = 20_000;
const PADDING = 130;

test('a LIMIT does not read a block for each scattered row', async (t) => {
  const server = await Server.start({ config: SMALL_CACHES });
  t.after(() => server.kill());
  await server.root().ok('CREATE USER TABLE t (id INT PRIMARY KEY, n INT, body TEXT)');
  const user = await server.createUser('amy');
  for (const from of [0, ROWS / 2]) {
    await user.ok(`INSERT INTO t SELECT i * 7919 % ${ROWS}, i, repeat('x', ${PADDING}) || i * 7919 % ${ROWS}
        FROM generate_series(${from}, ${from + ROWS / 2 - 1}) g(i)`);
    await flush(server.root(), 'default.t');
  }
  await user.all("DELETE FROM t WHERE id % 1000 = 1; UPDATE t SET body = body || '!' WHERE id % 1000 = 2");

  const ids = Array.from({ length: ROWS }, (_, id) => id).filter((id) => id % 1000 !== 1);
  const check = async (rest: string, expected: number[], maxReads: number) => {
    const sql = `SELECT id, substr(body, ${PADDING + 1}) FROM t ${rest}`;
    const { result, reads } = await countReads(server, () => user.rows(sql));
    assert.deepEqual(
      result,
      expected.map((id) => [id, id % 1000 === 2 ? `${id}!` : `${id}`]),
      rest,
    );
    assert.ok(reads < maxReads, `${rest} needed ${reads} reads`);
  };
  const endsWith = (end: string) => ids.filter((id) => id % 1000 !== 2 && `${id}`.endsWith(end));
  await check('LIMIT 15000', ids.slice(0, 15_000), 1000);
  await check('LIMIT 30000', ids, 1000);
  await check('LIMIT 12000 OFFSET 5000', ids.slice(5000, 17_000), 1000);
  await check('WHERE id >= 3000 ORDER BY id DESC LIMIT 19000', ids.filter((id) => id >= 3000).reverse(), 1000);
  await check('WHERE id % 3 = 0 LIMIT 5000', ids.filter((id) => id % 3 === 0).slice(0, 5000), 1500);
  await check("WHERE body LIKE '%77' LIMIT 150", endsWith('77').slice(0, 150), 3000);
  await check("WHERE body LIKE '%none' LIMIT 1", [], 3000);

  // A short page reads no rows beyond its end.
  await check('LIMIT 300', ids.slice(0, 300), 400);
  await check("WHERE body LIKE '%7' LIMIT 10", endsWith('7').slice(0, 10), 200);
});

test('a LIMIT that few scattered rows reach continues with a scan of the files', async (t) => {
  const server = await Server.start({ config: SMALL_CACHES });
  t.after(() => server.kill());
  const root = server.root();
  const amy = await server.createUser('amy');
  await root.ok('CREATE USER TABLE t (id INT PRIMARY KEY, room INT, body TEXT)');
  for (const client of [root, amy]) {
    await client.ok(`INSERT INTO t SELECT i * 7919 % ${ROWS}, i * 7919 % 1000, repeat('x', ${PADDING}) || i * 7919 % ${ROWS}
      FROM generate_series(0, ${ROWS - 1}) g(i)`);
  }
  await flush(root, 'default.t');

  // The first row is found before the scan begins, and must not be returned twice.
  const sql = `SELECT id, substr(body, ${PADDING + 1}) FROM t WHERE room = 7 LIMIT 7`;
  const expected = [7, 1007, 2007, 4007, 5007, 5008, 6007].map((id) => [id, `${id}`]);
  for (const client of [root, amy]) {
    await client.all('DELETE FROM t WHERE id = 3007; UPDATE t SET room = 7 WHERE id = 5008');
    assert.deepEqual(await client.rows(sql), expected);
    assert.deepEqual(
      await client.rows(`${sql} OFFSET 14`),
      await client.rows(sql.replace('LIMIT 7', 'AND id > 14000')),
    );
  }

  const plan = async (explain: string) => (await root.rows(explain)).join();
  assert.match(await plan(`EXPLAIN ANALYZE ${sql}`), /Fell back to DuckDB/);
  assert.match(await plan(`EXECUTE AS USER 'amy' (EXPLAIN ANALYZE ${sql})`), /Abandoned after \d{3} entries/);
  assert.doesNotMatch(await plan('EXPLAIN ANALYZE SELECT * FROM t WHERE room > 7 LIMIT 7'), /DuckDB/);
});

test('a page of a room needs few blocks, and its rows outlive the index', async (t) => {
  const ROOMS = 50;
  const server = await Server.start({ config: SMALL_CACHES });
  t.after(() => server.kill());
  const root = server.root();
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY, room INT, body TEXT); CREATE INDEX by_room ON t (room, id);
    INSERT INTO t SELECT i, i % ${ROOMS}, repeat('x', 60) || i FROM generate_series(0, ${ROWS - 1}) g(i)`);
  await flush(root, 'default.t');

  const check = async (rest: string, ids: number[], maxReads: number) => {
    const sql = `SELECT id, substr(body, 61) FROM t ${rest}`;
    const { result, reads } = await countReads(server, () => root.rows(sql));
    assert.deepEqual(
      result,
      ids.map((id) => [id, `${id}`]),
      rest,
    );
    assert.ok(reads < maxReads, `${rest} needed ${reads} reads`);
  };
  const ids = Array.from({ length: ROWS }, (_, id) => id);
  const page = ids.filter((id) => id % ROOMS === 7).slice(-300);
  await check('WHERE room = 7 ORDER BY id DESC LIMIT 300', page.toReversed(), 100);
  for (let room = 0; room < ROOMS; room++) {
    // After the first few of these pages, the event loop no longer tries to read them.
    await check(`WHERE room = ${room} ORDER BY id LIMIT 20`, ids.filter((id) => id % ROOMS === room).slice(0, 20), 40);
  }
  await check('LIMIT 15000', ids.slice(0, 15_000), 600);
  await root.ok('DROP INDEX by_room');
  await check('WHERE id = 12345', [12_345], 30);
  await check('WHERE id >= 5000 LIMIT 100', ids.slice(5000, 5100), 150);
});

test('runs of consecutive keys keep their order around deleted, updated and late rows', async (t) => {
  const server = await Server.start({ config: SMALL_CACHES });
  t.after(() => server.kill());
  const root = server.root();
  const insert = (from: number, to: number, rest = '') =>
    root.ok(`INSERT INTO t SELECT i, 'row ' || i FROM generate_series(${from}, ${to}) g(i) ${rest}`);
  await root.ok('CREATE TABLE t (id INT PRIMARY KEY, body TEXT)');
  await insert(5000, 12_000, 'WHERE i NOT IN (6000, 9500, 11000)');
  await insert(-4000, 4999);
  await root.ok("UPDATE t SET body = 'changed' WHERE id = -1000");
  await flush(root, 'default.t');
  await insert(6000, 6000);
  await root.all("DELETE FROM t WHERE id IN (-500, 700, 701, 8000); UPDATE t SET body = 'changed' WHERE id = 2500");
  await flush(root, 'default.t');
  await insert(9500, 9500);
  await root.all("DELETE FROM t WHERE id = 3500; UPDATE t SET body = 'changed' WHERE id = 10300");

  const rows = Array.from({ length: 16_001 }, (_, i) => i - 4000)
    .filter((id) => ![-500, 700, 701, 3500, 8000, 11_000].includes(id))
    .map((id) => [id, [-1000, 2500, 10_300].includes(id) ? 'changed' : `row ${id}`] as const);
  for (const [rest, expected] of [
    ['LIMIT 20000', rows],
    ['LIMIT 9000 OFFSET 3333', rows.slice(3333, 12_333)],
    ['WHERE id > -3000 AND id < 7300 LIMIT 20000', rows.filter(([id]) => id > -3000 && id < 7300)],
    ['WHERE id % 5 = 0 LIMIT 3000', rows.filter(([id]) => id % 5 === 0).slice(0, 3000)],
  ] as const) {
    assert.deepEqual(await root.rows(`SELECT id, body FROM t ${rest}`), expected, rest);
  }
});
