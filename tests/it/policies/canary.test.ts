// Tests that rows hidden by policies leave no trace. Every hidden row contains a canary value, which must not appear in
// any response. A user's responses must also be identical before and after the hidden rows are inserted, so that no
// count, rank or error reveals them.
// Also in test-long: models
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { startOneOrThree } from '../lib/cluster.js';
import { awaitJob, flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { unzip } from '../lib/zip.js';

const canary = /canary|\b777\d{4}\b/i; // matches the canary word or the id of a hidden row
// Number of visible rows, and also of hidden rows. Together they are enough for a vector index to build its graph.
const half = 2100;
const near = "'[0.5, 0.5, 0.5]'";

const queries = [
  'SELECT * FROM c.posts ORDER BY id DESC LIMIT 5',
  'SELECT id FROM c.posts ORDER BY _seq DESC LIMIT 3',
  'SELECT id FROM c.posts WHERE id = 7770001',
  'SELECT 1 FROM c.posts WHERE id IN (1, 7770001, 7770002)',
  'SELECT id FROM c.posts WHERE room = 9',
  "SELECT count(*) FROM c.posts WHERE title >= 'canary' AND title < 'canarz'",
  'SELECT count(*) FROM c.posts',
  'SELECT max(id), min(title), max(room) FROM c.posts',
  'SELECT room, count(*) FROM c.posts GROUP BY room ORDER BY room',
  'SELECT count(*) FROM c.posts a JOIN c.posts b ON b.id = a.id + 7770000',
  'SELECT EXISTS (SELECT FROM c.posts WHERE room = 9), (SELECT max(id) FROM c.posts)',
  'WITH p AS MATERIALIZED (SELECT * FROM c.posts) SELECT max(id) FROM p',
  'WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT id FROM c.posts, r WHERE id = n + 7770000) SELECT * FROM r',
  'SELECT * FROM c.newest',
  'SELECT id, title FROM c.posts WHERE _deleted = true',
  'SELECT count(*) FROM c.posts WHERE _deleted = true AND id = 7770003',
  // Queries whose error would quote a hidden row, or would occur only for a hidden row.
  'SELECT count(*) FROM c.posts WHERE title::int > 0',
  'SELECT sum(title::int) FROM c.posts GROUP BY room ORDER BY room',
  'SELECT count(*) FROM c.posts WHERE 1 / (room - 9) = 0',
  'SELECT 1 / (room - 9) FROM c.posts WHERE id = 7770001',
  'SELECT count(*) FROM c.posts a JOIN c.posts b ON a.title::int = b.id',
  // Text search.
  "SELECT id FROM c.posts WHERE body @@ 'canary'",
  "SELECT count(*) FROM c.posts WHERE body @@ 'garden'",
  "SELECT id, RANK(), HIGHLIGHT(body) FROM c.posts WHERE body @@ 'garden' ORDER BY RANK() DESC, id DESC LIMIT 5",
  "SELECT room, count(*) FROM c.posts WHERE body @@ 'garden OR canary' GROUP BY room ORDER BY room",
  // Statistics, plans and copies of the table.
  'SHOW STATS FOR TABLE c.posts',
  'SHOW MANIFEST',
  'SELECT * FROM system.user_stats',
  'SELECT * FROM system.table_stats',
  'EXPLAIN SELECT * FROM c.posts',
  'EXPLAIN ANALYZE SELECT * FROM c.posts',
  'EXPLAIN (POLICIES) SELECT * FROM c.posts',
  "EXECUTE AS USER 'ann' (EXPLAIN (POLICIES) SELECT * FROM c.posts)",
  'CREATE TABLE c.loot AS SELECT * FROM c.posts',
];
// Write statements, each of which the test rolls back.
const writes = [
  'UPDATE c.posts SET body = title::int::text WHERE id > 2095 RETURNING id',
  "UPDATE c.posts SET body = 'x' WHERE id = 7770001 RETURNING *",
  'UPDATE c.posts p SET body = q.title FROM c.posts q WHERE q.id = p.id + 7770000 RETURNING p.body',
  'DELETE FROM c.posts WHERE room = 9 RETURNING *',
  'WITH gone AS (DELETE FROM c.posts WHERE id > 2095 RETURNING id) SELECT max(id) FROM gone',
  'INSERT INTO c.own SELECT id, title FROM c.posts WHERE id > 2095 RETURNING *',
];
const searches = [
  `SELECT id, title FROM c.posts ORDER BY e <-> ${near} LIMIT 10`,
  `SELECT id, title FROM c.posts WHERE title::int > 0 ORDER BY e <-> ${near} LIMIT 10`,
  `SELECT row_id FROM vector_search('c.posts', 'e', ${near}, 10)`,
  `SELECT id, title FROM c.posts ORDER BY HYBRID(body @@ 'canary garden', e <-> ${near}) LIMIT 10`,
];

let servers: Server[], server: Server, root: Client, ann: Client;
let baseline: string[];

async function response(sql: string): Promise<string> {
  const { results, error } = await ann.sql(sql);
  return JSON.stringify([results.map(({ rows, row_count }) => [rows?.map(String).sort(), row_count]), error]);
}
async function responses(): Promise<string[]> {
  const all = [];
  for (const sql of [...queries, ...writes.map((write) => `BEGIN; ${write}; ROLLBACK`)]) {
    const text = await response(sql);
    assert.doesNotMatch(text, canary, sql);
    all.push(`${sql}: ${text}`);
  }
  return all;
}
async function assertNoTrace(): Promise<void> {
  assert.deepEqual(await responses(), baseline);
  for (const sql of searches) {
    const rows = await ann.rows(sql);
    assert.equal(rows.length, 10, sql);
    assert.doesNotMatch(JSON.stringify(rows), canary, sql);
  }
}
const planOf = async (sql: string) => (await root.rows(`EXECUTE AS USER 'ann' (EXPLAIN ANALYZE ${sql})`)).join('\n');
const point = (spread: number) =>
  `('[' || concat_ws(',', ${[3, 7, 11].map((k) => `0.5 + ${spread} * sin(i * ${k}::float8)`)}) || ']')::embedding(3)`;

before(async () => {
  [server] = servers = await startOneOrThree();
  [root, ann] = [server.root(), await server.createUser('ann')];
  await root.all(`CREATE NAMESPACE c;
    CREATE TABLE c.members (who TEXT, room INT, PRIMARY KEY (who, room));
    CREATE TABLE c.posts (id INT PRIMARY KEY, room INT, title TEXT UNIQUE, body TEXT, e EMBEDDING(3));
    CREATE TABLE c.own (id INT PRIMARY KEY, title TEXT) WITH (TYPE = 'USER');
    CREATE VIEW c.newest WITH (security_invoker) AS SELECT id, title FROM c.posts ORDER BY id DESC LIMIT 3;
    CREATE POLICY members ON c.posts USING (room IN (SELECT room FROM c.members WHERE who = current_user_id()));
    INSERT INTO c.members VALUES ('ann', 1), ('ann', 2), ('canary', 9);
    INSERT INTO c.posts SELECT i, 1 + i % 2, i::text, 'a walk in the garden', ${point(0.5)}
      FROM generate_series(1, ${half}) g(i);
    DELETE FROM c.posts WHERE id = 5`);
  baseline = await responses();
  assert.equal(baseline.filter((text) => text.includes('"sqlstate"')).length, 9, baseline.join('\n'));
  // The hidden rows are the newest, the largest, the nearest and the best matches, so a leak would affect every
  // ordering.
  await root.all(`INSERT INTO c.posts SELECT 7770000 + i, 9, 'canary ' || i, 'garden garden canary', ${point(0.3)}
      FROM generate_series(1, ${half}) g(i);
    DELETE FROM c.posts WHERE id = 7770003`);
});
after(() => Promise.all(servers.map((s) => s.stop())));

test('a role that bypasses the policies finds the canary', async () => {
  for (const sql of [queries[0], ...searches.filter((search) => !search.includes('::int'))]) {
    assert.match(JSON.stringify(await root.rows(sql)), canary, sql);
  }
});

test('hidden rows leave no trace without indexes', assertNoTrace);

test('hidden rows leave no trace with text, vector and ordinary indexes', async () => {
  await root.all(`CREATE INDEX ON c.posts USING text (body);
    CREATE INDEX ON c.posts USING hnsw (e vector_l2_ops) WITH (m = 8, ef_construction = 32)`);
  await eventually(async () => assert.match(await planOf(searches[0]), /vector index[^]*Rows read: \d{1,3}\n/));
  assert.doesNotMatch(await planOf(searches[3]), /text index/);
  const search = "SELECT id FROM c.posts WHERE body @@ 'canary'";
  assert.doesNotMatch(await planOf(search), /text index/);
  await assertNoTrace();
  await root.ok('CREATE INDEX ON c.posts (room, id)');
  await assertNoTrace();
});

test('hidden rows leave no trace after they are archived', async () => {
  await flush(root, 'c.posts');
  await assertNoTrace();
});

test('a key conflict with a hidden row reveals nothing else about that row', async () => {
  for (const sql of [
    'INSERT INTO c.posts (id, room) VALUES (7770001, 1)',
    'INSERT INTO c.posts (id, room) VALUES (7770001, 1) ON CONFLICT (id) DO UPDATE SET body = posts.title::int::text',
    "INSERT INTO c.posts (id, room) VALUES (7770001, 1) ON CONFLICT (id) DO UPDATE SET body = '' " +
      'WHERE posts.title::int > 0 RETURNING *',
    "INSERT INTO c.posts (id, room, title) VALUES (0, 1, 'can' || 'ary 1')",
    "UPDATE c.posts SET title = 'can' || 'ary 1' WHERE id = 1",
  ]) {
    assert.doesNotMatch(JSON.stringify(await ann.fail(sql)), canary, sql);
  }
  assert.deepEqual(
    await ann.rows('INSERT INTO c.posts (id, room) VALUES (7770001, 1) ON CONFLICT DO NOTHING RETURNING *'),
    [],
  );
});

test('COPY obeys the policies', async () => {
  const copy = async (options: string, rows: string) => {
    const sql = encodeURIComponent(`COPY c.posts (id, room) FROM STDIN (FORMAT csv${options})`);
    return await (await ann.post(`/v1/api/copy?sql=${sql}`, rows, { 'content-type': 'text/csv' })).text();
  };
  assert.match(await copy('', '0,9\n'), /row-level security/);
  for (const options of ['', ', ON_ERROR ignore', ', ON_CONFLICT ignore']) {
    assert.doesNotMatch(await copy(options, '7770001,1\n0,9\n'), /canary/);
  }
  assert.deepEqual(await root.rows('SELECT room FROM c.posts WHERE id IN (0, 7770001)'), [[9]]);
});

test('hidden rows leave no trace in system relations and exports', async () => {
  const eve = await server.createUser('eve'); // a new user, whose own statements have never contained the canary
  await root.ok("INSERT INTO c.members VALUES ('eve', 1)");
  await eve.ok('INSERT INTO c.own SELECT id, title FROM c.posts');
  const relations = await root.rows(`SELECT table_schema || '.' || table_name FROM information_schema.tables
    WHERE table_schema IN ('system', 'information_schema')`);
  assert.ok(relations.length > 30);
  for (const [name] of relations) {
    const { results, error } = await eve.sql(`SELECT * FROM ${name}`);
    assert.doesNotMatch(JSON.stringify([results, error]), /canary/, String(name));
  }
  await awaitJob(root, /UE-\w+/.exec(await eve.message('EXPORT USER DATA'))![0]);
  const [{ download_url: url }] = await eve.objects('SHOW EXPORT');
  const reply = await fetch(String(url), { headers: { authorization: `Bearer ${eve.token}` } });
  const files = [...unzip(Buffer.from(await reply.arrayBuffer())).values()].join('\n');
  assert.match(files, /"title": ?"2100"/);
  assert.doesNotMatch(files, /canary/);
});
