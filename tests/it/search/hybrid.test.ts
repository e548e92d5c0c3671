// Tests that HYBRID with a text index and a vector index finds the same rows as a scan while reading far fewer rows.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const random = seeded('hybrid');
const [dim, n] = [8, 9_000];
const vector = () => `[${Array.from({ length: dim }, () => Math.fround(random.next() - 0.5))}]`;
// Returns the text of row `i`. Every 90th text contains 'rare' and every 10th contains 'usual'; some contain a word
// twice.
const text = (i: number) =>
  [
    i % 90 === 0 ? 'rare' : 'none',
    i % 10 === 0 ? 'usual' : 'none',
    'words '.repeat(i % 7),
    i % 180 === 0 ? 'rare' : '',
    i % 30 === 0 ? 'usual' : '',
  ].join(' ');

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  const columns = `(id BIGINT PRIMARY KEY, kind INT, body TEXT, e EMBEDDING(${dim})) WITH (TYPE = 'SHARED')`;
  await root.all(`CREATE NAMESPACE h; CREATE TABLE h.quick ${columns}; CREATE TABLE h.plain ${columns}`);
  for (let i = 0; i < n; i += 1000) {
    const rows = Array.from({ length: 1000 }, (_, k) => `(${i + k}, ${k % 3}, '${text(i + k)}', '${vector()}')`);
    await root.ok(`INSERT INTO h.quick VALUES ${rows}`);
    await root.ok(`INSERT INTO h.plain VALUES ${rows}`);
  }
  await root.message('CREATE INDEX near ON h.quick USING hnsw (e vector_cosine_ops)');
  await root.message('CREATE INDEX words ON h.quick USING text (body)');
});
after(() => server.stop());

const search = (table: string, where = '', output = 'id', limit = 10) =>
  `SELECT ${output} FROM h.${table} ${where} ORDER BY HYBRID(body @@ $1, e <=> $2), id LIMIT ${limit}`;
const probe = vector(); // is constant, so that the number of retries does not affect later random values
const rowsRead = async (...args: Parameters<typeof search>): Promise<number> => {
  const plan = (await root.rows(`EXPLAIN ANALYZE ${search(...args)}`, ['rare', probe])).join('\n');
  return Number(/Rows read: (\d+)/.exec(plan)![1]);
};

// Returns the average fraction of the top ten rows on which the indexed table and the unindexed table agree.
//
// With a filter, the tenth row is often a text match beyond the 1,000 nearest rows, which the indexed search ranks
// directly after those by design. The scan then gets the same candidates, so that the result does not depend on luck.
async function agreement(where = ''): Promise<number> {
  const nearest = `SELECT id FROM h.plain ${where} ORDER BY e <=> $2 LIMIT 1000`;
  const candidates = where && `${where} AND (body ~ replace($1, ' ', '|') OR id IN (${nearest}))`;
  let same = 0;
  for (let i = 0; i < 20; i++) {
    const params = [['rare', 'usual', 'rare usual', 'nowhere'][i % 4], vector()];
    const ids = async (sql: string) => (await root.rows(sql, params)).map(([id]) => String(id));
    const [want, got] = [await ids(search('plain', candidates)), await ids(search('quick', where))];
    assert.equal(got.length, 10);
    same += got.filter((id) => want.includes(id)).length;
  }
  return same / 200;
}

test('an indexed HYBRID search returns the top rows of a scan and reads few others', async () => {
  // Retry, because the searches themselves trigger the indexing of the text.
  await eventually(async () => assert.ok((await rowsRead('quick')) < 1500));
  assert.equal(await rowsRead('plain'), n);
  assert.ok((await agreement()) >= 0.95);
  assert.ok((await agreement('WHERE kind = 1')) >= 0.95);
  assert.ok((await agreement('WHERE id < 20')) === 1, 'a selective filter gives exact results');
});

test('HYBRID runs natively, and uses the indexes in a subquery', { singleGroup: 'exact output' }, async () => {
  for (const sql of [search('quick'), `SELECT sum(id) FROM (${search('quick', 'WHERE kind >= 0')}) best`]) {
    const plan = (await root.rows(`EXPLAIN ANALYZE ${sql}`, ['rare', vector()])).join('\n');
    assert.match(plan, /^Native/m);
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) < 1500, plan);
  }
});

test('a HYBRID search sees inserts and deletes immediately', async () => {
  const at = vector();
  const first = async () => Number((await root.rows(search('quick'), ['unheard', at]))[0]![0]);
  await root.ok(`INSERT INTO h.quick VALUES (-1, 0, 'unheard of', '${at}')`);
  assert.equal(await first(), -1);
  await root.ok('DELETE FROM h.quick WHERE id = -1');
  assert.notEqual(await first(), -1);
});

test('HYBRID works with window functions, large limits and volatile filters', async () => {
  const [row] = await root.rows(search('quick', '', 'count(*) OVER ()'), ['rare', vector()]);
  assert.equal(Number(row![0]), n);
  assert.equal((await root.rows(search('quick', '', 'id', 2000), ['rare', vector()])).length, 2000);
  assert.equal((await root.rows(search('quick', 'WHERE random() >= 0'), ['rare', vector()])).length, 10);
});

test('HYBRID works on archived rows and after a restart', { list: 'test-long' }, async () => {
  await flush(root, 'h.quick');
  assert.ok((await agreement()) >= 0.95);
  await server.restart();
  await eventually(async () => assert.ok((await rowsRead('quick')) < 1500));
  assert.ok((await agreement('WHERE kind = 2')) >= 0.95);
});
