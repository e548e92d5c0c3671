// Tests vector searches with filters, joins and policies of any selectivity. They must return the full LIMIT with a high
// recall, and use the graph only if many rows match.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const random = seeded('vector filters');
const [ROWS, DOCS, LIMIT] = [6000, 1000, 10];
const SHARES = [1, 10, 100, 500, 900]; // per thousand rows
const vector = () => Array.from({ length: 4 }, () => Math.floor(random.next() * DOCS));

// A row's document is independent of its vector, but its topic is the first coordinate.
const chunks = Array.from({ length: ROWS }, vector).map((e, id) => ({ id, doc: id % DOCS, topic: e[0], e }));
type Chunk = (typeof chunks)[number];
const queries = Array.from({ length: 6 }, vector).map((q) => {
  const distances = chunks.map((c) => Math.hypot(...c.e.map((x, i) => x - q[i])));
  return { q, ranking: [...chunks].sort((a, b) => distances[a.id] - distances[b.id]) };
});

let server: Server;
let admin: Wire;
let ann: Wire;

const search = (clause: string, q = queries[0].q) =>
  `SELECT c.id FROM chunks c ${clause} ORDER BY c.e <-> '[${q}]' LIMIT ${LIMIT}`;
const analyze = async (sql: string) => (await admin.rows(`EXPLAIN ANALYZE ${sql}`)).join('\n');
const JOIN = 'JOIN docs d ON d.id = c.doc';

async function assertRecall(db: Wire, clause: string, matches: (c: Chunk) => boolean): Promise<void> {
  let [hits, total] = [0, 0];
  for (const { q, ranking } of queries) {
    const expected = ranking.filter(matches).slice(0, LIMIT);
    const found = (await db.rows(search(clause, q))).map(([id]) => chunks[Number(id)]);
    assert.deepEqual([found.length, new Set(found).size], [expected.length, expected.length], clause);
    assert.ok(found.every(matches), clause);
    hits += found.filter((c) => expected.includes(c)).length;
    total += expected.length;
  }
  assert.ok(hits >= 0.95 * total, `${clause}: ${hits} of ${total}`);
}

async function assertSameAsScan(sql: string): Promise<void> {
  assert.deepEqual(await admin.rows(sql), await admin.rows(sql.replace(/(c\.e <-> \S+)/, '0 + ($1)')), sql);
}

before(async () => {
  server = await Server.start();
  await server.createUser('boss', 'dba');
  await server.createUser('ann');
  [admin, ann] = await Promise.all(['boss', 'ann'].map((user) => Wire.connect(server, { user })));
  const values = chunks.map((c) => `(${c.id},${c.doc},${c.topic},'{${SHARES.filter((n) => c.doc < n)}}','[${c.e}]')`);
  for (const sql of [
    'CREATE TABLE docs (id INT PRIMARY KEY, n INT)',
    'CREATE TABLE chunks (id INT PRIMARY KEY, doc INT, topic INT, shares INT[], e vector(4))',
    `INSERT INTO docs SELECT i, i FROM generate_series(0, ${DOCS - 1}) i`,
    `INSERT INTO chunks VALUES ${values}`,
    'CREATE INDEX by_doc ON chunks (doc)',
    'CREATE INDEX ON chunks USING gin (shares)',
    'CREATE INDEX ON chunks USING hnsw (e vector_l2_ops) WITH (ef_construction = 32)',
    'ALTER TABLE chunks ENABLE ROW LEVEL SECURITY',
    'CREATE POLICY visible ON chunks USING (true)',
    'ALTER TABLE docs ENABLE ROW LEVEL SECURITY',
    'CREATE POLICY visible ON docs USING (true)',
  ]) {
    await admin.rows(sql);
  }
});
after(() => server.stop());

test('the graph is used only if many rows match', async () => {
  for (const clause of [
    'WHERE doc < 900',
    `WHERE shares @> '{900}'`,
    `${JOIN} WHERE d.n < 900`,
    'WHERE doc IN (SELECT id FROM docs WHERE n < 900)',
    `${JOIN} JOIN docs x ON x.id = d.n JOIN docs y ON y.id = x.n JOIN docs z ON z.id = y.n WHERE z.n < 900`,
  ]) {
    await eventually(async () => assert.match(await analyze(search(clause)), /Access: vector index/));
  }
  assert.match(await analyze(search('WHERE doc < 10')), /Access: index by_doc.*\n\s*Not chosen: vector index/);
  assert.doesNotMatch(await analyze(search(`${JOIN} WHERE d.id = 7`)), /Access: vector index/);
});

test('joins that repeat, multiply or skip rows return the same rows as a scan', async (t) => {
  t.after(() => admin.rows('ROLLBACK'));
  const added = `BEGIN; INSERT INTO chunks VALUES (-1, 1, 0, NULL, '[${queries[0].q}]'), (-2, 0, 0, NULL, NULL);
    DELETE FROM chunks WHERE id = ${queries[0].ranking[0].id}`;
  for (const change of ['SELECT 1', added]) {
    await admin.rows(change);
    await assertSameAsScan(`${search(JOIN)} OFFSET 7`);
    await assertSameAsScan(search('JOIN docs d ON d.id IN (c.doc, c.topic)'));
    await assertSameAsScan(search(`LEFT ${JOIN} AND d.n > 0 WHERE d.id IS NULL`));
    await assertSameAsScan(search(`FULL ${JOIN}`));
    await assertSameAsScan(`SELECT o.id, near.id FROM chunks o,
      LATERAL (SELECT c.id FROM chunks c ${JOIN} WHERE d.n < 900 ORDER BY c.e <-> o.e LIMIT 3) near
      WHERE o.id BETWEEN 1 AND 5 ORDER BY 1, 2`);
  }
});

test('a filter that calls a function returns the full LIMIT', async () => {
  assert.equal((await admin.rows(search('WHERE random() < 0.5'))).length, LIMIT);
  await admin.rows(`CREATE FUNCTION is_even(n INT) RETURNS BOOLEAN STABLE LANGUAGE plpgsql
    AS 'BEGIN n := n % 2; RETURN n = 0; END'`);
  await assertRecall(admin, 'WHERE is_even(doc)', (c) => c.doc % 2 === 0);
  assert.match(await analyze(search('WHERE is_even(doc)')), /Access: vector index/);
});

test('a trigger can search with a filter or a join', async () => {
  const first = (clause: string) => `(${search(clause).replace(/\d+$/, '1')})`;
  await admin.rows(`CREATE TABLE questions (id INT PRIMARY KEY, a INT, b INT);
    CREATE FUNCTION link() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN NEW.a := ${first('WHERE doc >= 0')}; NEW.b := ${first(JOIN)}; RETURN NEW; END $$;
    CREATE TRIGGER link BEFORE INSERT ON questions FOR EACH ROW EXECUTE FUNCTION link()`);
  const id = String(queries[0].ranking[0].id);
  assert.deepEqual(await admin.rows('INSERT INTO questions VALUES (1) RETURNING a, b'), [[id, id]]);
});

test('hidden rows in an index range do not change which rows a search evaluates', async (t) => {
  t.after(() => admin.rows('ALTER POLICY visible ON chunks USING (true)'));
  await admin.rows('ALTER POLICY visible ON chunks USING (doc + 0 < 250)');
  const farthest = queries[0].ranking.findLast((c) => c.doc < 250)!.id;
  for (const end of [250, 300, 1000]) {
    await assert.rejects(ann.rows(search(`WHERE doc < ${end} AND 1 / (id - ${farthest}) < 5`)), /division by zero/);
  }
});

test('under a policy, a selective join compares only its own rows', async (t) => {
  t.after(() => admin.rows('ALTER POLICY visible ON chunks USING (true)'));
  await admin.rows('ALTER POLICY visible ON chunks USING (topic >= 0)');
  const nearest = queries[0].ranking.find((c) => c.doc >= 3)!.id; // The graph would return this row.
  for (const clause of [`${JOIN} WHERE d.id < 3`, 'WHERE doc IN (SELECT id FROM docs WHERE id < 3)']) {
    const sql = search(clause.replace('WHERE', `WHERE 1 / (c.id - ${nearest}) < 5 AND`));
    assert.equal((await ann.rows(sql)).length, LIMIT);
    assert.equal(await ann.value(`SELECT count(*) FROM (${sql}) s`), `${LIMIT}`);
  }
});

test('a second sort key decides among equal vectors', async () => {
  await admin.rows(
    `CREATE TABLE copies AS SELECT id, doc, CASE WHEN id % 60 = 0 THEN '[0,0,0,0]' ELSE e END::vector(4) AS e FROM chunks`,
  );
  await admin.rows('CREATE INDEX ON copies USING hnsw (e vector_l2_ops) WITH (ef_construction = 16)');
  for (const [clause, key] of [
    ['', 'c.id'],
    [JOIN, 'd.n, c.id'],
    [JOIN, 'c.id DESC'],
  ]) {
    const sql = `SELECT c.id FROM copies c ${clause} ORDER BY c.e <-> '[0,0,0,0]' , ${key} LIMIT 10 OFFSET 10`;
    await eventually(async () => assert.match(await analyze(sql), /Access: vector index/));
    await assertSameAsScan(sql);
  }
});

for (const tier of ['hot', 'archived']) {
  test(`filters, joins and policies return the full LIMIT: ${tier} rows`, {
    list: longIf(tier !== 'hot'),
  }, async () => {
    if (tier === 'archived') await flush(server.root(), 'public.chunks');
    for (const n of SHARES) {
      await assertRecall(admin, `WHERE shares @> '{${n}}'`, (c) => c.doc < n);
      for (const column of ['doc', 'topic'] as const) {
        const matches = (c: Chunk) => c[column] < n;
        const subquery = `${column} IN (SELECT id FROM docs WHERE n < ${n})`;
        await assertRecall(admin, `WHERE ${column} < ${n}`, matches);
        await assertRecall(admin, `WHERE ${subquery}`, matches);
        await assertRecall(admin, `JOIN docs d ON d.id = c.${column} WHERE d.n < ${n}`, matches);

        await admin.rows(`ALTER POLICY visible ON chunks USING (${subquery})`);
        const failsIfHidden = `WHERE 1 / (${column} < ${n})::int = 1`;
        await assertRecall(ann, failsIfHidden, matches);
        await assertRecall(ann, `${JOIN} ${failsIfHidden}`, matches);
      }
    }
  });
}
