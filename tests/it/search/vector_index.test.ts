// Tests vector indexes. They must find the same rows as a scan immediately after each change, for hot and archived
// rows, and after a restart or crash. They must also support filters and multiple users, and leave no files behind when
// dropped.
//
// Runs alone: it measures the duration of a search.
import assert from 'node:assert/strict';
import { existsSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { checkData, compact, flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { assertTiming, eventually, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const random = seeded('vector index');
const [dim, n, k] = [24, 5_000, 10];
type Vector = number[];

// The vectors lie close to a low-dimensional subspace, as the embeddings of real models do.
const axes = Array.from({ length: 8 }, () => Array.from({ length: dim }, () => random.next() - 0.5));
function vector(): Vector {
  const at = axes.map(() => random.next() * 2 - 1);
  return Array.from({ length: dim }, (_, i) =>
    Math.fround(axes.reduce((sum, axis, a) => sum + axis[i]! * at[a]!, 0) + (random.next() - 0.5) * 0.02),
  );
}
const dot = (a: Vector, b: Vector) => a.reduce((sum, x, i) => sum + x * b[i]!, 0);
const cosine = (a: Vector, b: Vector) => 1 - dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b));

// A model of the rows that a table must contain.
class Model {
  readonly rows = new Map<number, { v: Vector; kind: number }>();
  next = 0;
  constructor(
    readonly client: Client,
    readonly table: string,
    readonly storedVector = vector,
    readonly queryVector = vector,
  ) {}

  async insert(count: number): Promise<void> {
    for (let i = 0; i < count; i += 1000) {
      const values = Array.from({ length: Math.min(1000, count - i) }, () => this.put(this.next++));
      await this.client.ok(`INSERT INTO ${this.table} VALUES ${values}`);
    }
  }
  private put(id: number): string {
    const row = { v: this.storedVector(), kind: id % 5 };
    this.rows.set(id, row);
    return `(${id}, ${row.kind}, '[${row.v}]')`;
  }
  async change(count: number): Promise<void> {
    const ids = [...this.rows.keys()];
    for (let i = 0; i < count; i++) {
      const id = random.pick(ids);
      if (random.chance(0.5)) {
        await this.client.ok(`DELETE FROM ${this.table} WHERE id = ${id}`);
        this.rows.delete(id);
      } else if (this.rows.has(id)) {
        const v = this.storedVector();
        await this.client.ok(`UPDATE ${this.table} SET e = '[${v}]' WHERE id = ${id}`);
        this.rows.get(id)!.v = v;
      }
    }
  }

  // Returns the average fraction of the ten nearest rows that a search finds. Asserts that each result contains only
  // existing rows, in order of distance.
  async recall(where = '', matches: (row: { kind: number }, id: number) => boolean = () => true): Promise<number> {
    let hits = 0;
    for (let i = 0; i < 20; i++) {
      const q = this.queryVector();
      const want = [...this.rows]
        .filter(([id, r]) => matches(r, id))
        .map(([id, r]) => ({ id, d: cosine(r.v, q) }))
        .sort((a, b) => a.d - b.d)
        .slice(0, k);
      const got = await this.client.rows(
        `SELECT id, e <=> $1 FROM ${this.table} ${where} ORDER BY e <=> $1 LIMIT ${k}`,
        [q],
      );
      assert.equal(got.length, want.length);
      got.forEach(([id, d], at) => {
        const row = this.rows.get(Number(id));
        assert.ok(row && matches(row, Number(id)), `row ${id} exists and meets the condition`);
        assert.ok(Math.abs(Number(d) - cosine(row.v, q)) < 1e-5);
        assert.ok(at === 0 || Number(got[at - 1]![1]) <= Number(d));
      });
      hits += got.filter(([, d]) => Number(d) <= want.at(-1)!.d + 1e-5).length; // ties may be broken arbitrarily
    }
    return hits / 20 / k;
  }
  async rowsRead(near = vector()): Promise<number> {
    const plan = (
      await this.client.rows(`EXPLAIN ANALYZE SELECT id FROM ${this.table} ORDER BY e <=> $1 LIMIT ${k}`, [near])
    ).join('\n');
    assert.match(plan, /vector index/);
    return Number(/Rows read: (\d+)/.exec(plan)![1]);
  }
  // Waits until the vector index's graph has caught up with the table. It is updated in the background after a search
  // encounters unindexed rows.
  async untilIndexed(): Promise<void> {
    await eventually(async () => assert.ok((await this.rowsRead()) < 400));
  }
  async assertRecall(): Promise<void> {
    assert.ok((await this.recall()) >= 0.95);
    assert.ok((await this.recall('WHERE kind = 2', (r) => r.kind === 2)) >= 0.95);
    assert.equal(await this.recall('WHERE id < 60', (_, id) => id < 60), 1, 'a selective filter gives exact results');
  }
}

let server: Server;
let shared: Model;
const files = (node = server) => {
  const dir = join(node.dataDir, 'vectors');
  return existsSync(dir) ? readdirSync(dir) : [];
};
before(async () => {
  server = await Server.start();
  await server.root().all(`CREATE NAMESPACE v;
    CREATE TABLE v.shared (id BIGINT PRIMARY KEY, kind INT, e EMBEDDING(${dim})) WITH (TYPE = 'SHARED');
    CREATE TABLE v.own (id BIGINT PRIMARY KEY, kind INT, e EMBEDDING(${dim})) WITH (TYPE = 'USER')`);
  shared = new Model(server.root(), 'v.shared');
});
after(() => server.stop());

test('an index over many rows is used, and reflects each change immediately', async () => {
  const root = server.root();
  await shared.insert(n);
  assert.match(
    await root.message('CREATE INDEX near ON v.shared USING hnsw (e vector_cosine_ops) WITH (m = 12)'),
    /'near' created/,
  );
  assert.ok((await shared.rowsRead()) < 100);
  await shared.assertRecall();
  // A new row is its own nearest neighbor as soon as it is written, and is no longer found once it is deleted.
  const v = vector();
  const first = async () => Number((await root.rows('SELECT id FROM v.shared ORDER BY e <=> $1 LIMIT 1', [v]))[0]![0]);
  await root.ok(`INSERT INTO v.shared VALUES (-1, 0, '[${v}]')`);
  assert.equal(await first(), -1);
  await root.ok('DELETE FROM v.shared WHERE id = -1');
  assert.notEqual(await first(), -1);
  // A search does not fall back to a scan when all nearby rows have been deleted.
  for (const [id] of await root.rows('SELECT id FROM v.shared ORDER BY e <=> $1 LIMIT 60', [v])) {
    await root.ok('DELETE FROM v.shared WHERE id = $1', [id]);
    shared.rows.delete(Number(id));
  }
  assert.ok((await shared.rowsRead(v)) < 100);
  await shared.change(300);
  await shared.assertRecall();
  // The index is not used for another distance operator or for descending order.
  for (const order of ['e <-> $1', 'e <=> $1 DESC']) {
    const plan = String(await root.rows(`EXPLAIN SELECT id FROM v.shared ORDER BY ${order} LIMIT 5`, [v]));
    assert.doesNotMatch(plan, /vector index/);
  }
});

// Equal embeddings are common, because short strings such as "ok" and "thanks" repeat.
test('rows with equal embeddings do not hide other rows', { list: 'test-long' }, async () => {
  const root = server.root();
  await root.ok(`CREATE TABLE v.same (id BIGINT PRIMARY KEY, kind INT, e EMBEDDING(${dim})) WITH (TYPE = 'SHARED')`);
  const spread = () => Array.from({ length: dim }, () => Math.fround(random.next() + random.next() - 1));
  const few = Array.from({ length: 5 }, spread);
  const same = new Model(root, 'v.same', () => (random.chance(0.2) ? random.pick(few) : spread()), spread);
  await same.insert(n);
  await root.ok('CREATE INDEX same_e ON v.same USING HNSW (e vector_cosine_ops)');
  await same.untilIndexed();
  await same.assertRecall();
  assert.ok((await same.rowsRead(few[0])) < 400);
  await same.change(10);
  await server.restart();
  await same.untilIndexed();
  await same.assertRecall();
  const others = files().length - 1;
  await root.ok('DROP TABLE v.same');
  await eventually(async () => assert.equal(files().length, others));
});

test('the index catches up with many new rows, and finds archived rows', { list: 'test-long' }, async () => {
  await shared.insert(1_500);
  await shared.assertRecall();
  await shared.untilIndexed();
  await flush(server.root(), 'v.shared');
  await shared.change(60);
  await shared.assertRecall();
  await flush(server.root(), 'v.shared');
  await compact(server.root(), 'v.shared');
  await shared.assertRecall();
  assert.ok((await shared.rowsRead()) < 400);
});

test('a search with a slow filter does not block index maintenance', async () => {
  const root = server.root();
  const sql = `SELECT id FROM v.shared WHERE repeat('red blue ' || kind, 40000) @@ 'green' ORDER BY e <=> $1 LIMIT 5`;
  const slow = root.post('/v1/api/sql', { sql, params: [vector()] }, { 'x-request-id': 'slow' });
  await eventually(async () =>
    assert.match(String(await root.rows("SELECT state FROM system.queries WHERE query_id = 'slow'")), /running/),
  );
  await shared.insert(600); // the index's graph is extended while the search runs
  await shared.untilIndexed();
  await root.message("KILL QUERY 'slow'");
  assert.notEqual((await slow).status, 200);
});

test('deleted rows are skipped once, not by every search', { list: 'test-long' }, async () => {
  const root = server.root();
  const plan = async () =>
    (await root.rows(`EXPLAIN ANALYZE SELECT id FROM v.shared ORDER BY e <=> '[${vector()}]' LIMIT ${k}`)).join('\n');
  await root.ok(`INSERT INTO v.shared (id) SELECT i FROM generate_series(1000000, ${1_000_000 + scaled(10_000)}) s(i)`);
  await root.ok('DELETE FROM v.shared WHERE id >= 1000000');
  // Retry until the search is fast. While it still has to skip the deleted rows, it takes at least 50 ms.
  await eventually(async () => {
    const text = await plan();
    assertTiming(Number(/Time: ([\d.]+) ms/.exec(text)![1]) < 5, text);
  });
  await shared.assertRecall();
});

test('the index survives a restart, a crash, and a corrupt or missing file', { list: 'test-long' }, async () => {
  assert.equal(files().length, 1);
  for (const mode of ['restart', 'kill'] as const) {
    if (mode === 'kill') {
      await shared.change(50);
      await server.kill();
      await server.start();
    } else {
      await server.restart();
    }
    await shared.assertRecall();
    await shared.untilIndexed();
    await shared.assertRecall();
  }
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
  const file = join(server.dataDir, 'vectors', files()[0]!);
  const bytes = readFileSync(file);
  bytes[bytes.length >> 1]! ^= 1;
  writeFileSync(file, bytes);
  await server.start();
  await shared.assertRecall();
  await shared.untilIndexed();
  await shared.assertRecall();
});

test('a USER table has a graph for each user who has many rows', { pausesMoves: true }, async () => {
  const [ann, bob] = [await server.createUser('ann', 'dba'), await server.createUser('bob')];
  const mine = new Model(ann, 'v.own'),
    few = new Model(bob, 'v.own');
  await mine.insert(n);
  await few.insert(50);
  assert.equal(
    await server.root().message('ALTER TABLE v.own CREATE VECTOR INDEX e USING COSINE'),
    'Vector index enabled on v.own.e (Cosine)',
  );
  assert.ok((await mine.rowsRead()) < 100);
  await mine.assertRecall();
  assert.equal(await few.recall(), 1);
  assert.equal((await server.root().rows('SELECT id FROM v.own ORDER BY e <=> $1 LIMIT 5', [vector()])).length, 0);
  const countFiles = () => server.nodes.flatMap((node) => files(node)).length;
  const before = countFiles();
  await server.root().ok("DROP USER 'ann' IMMEDIATELY");
  await eventually(() => assert.equal(countFiles(), before - 1));
});

test('an index build that outlasts the statement timeout finishes in the background', {
  list: 'test-long',
}, async () => {
  const brief = await Server.start({ config: { 'execution.statement_timeout_ms': 10_000 } });
  const root = brief.root();
  await root.all(`CREATE NAMESPACE v; CREATE TABLE v.t (id BIGINT PRIMARY KEY, kind INT, e EMBEDDING(${dim}))`);
  const rows = new Model(root, 'v.t');
  await rows.insert(n);
  await root.message('CREATE INDEX ON v.t USING hnsw (e vector_cosine_ops)');
  assert.ok((await rows.recall()) >= 0.95);
  await rows.untilIndexed();
  assert.ok((await rows.recall()) >= 0.95);
  await brief.stop();
});

test('SHOW CREATE TABLE includes the index, and dropping it removes its files', async () => {
  const root = server.root();
  assert.match(
    String(await root.rows('SHOW CREATE TABLE v.shared')),
    /CREATE INDEX near ON v\.shared USING hnsw \(e vector_cosine_ops\) WITH \(m='12'\)/,
  );
  assert.equal(await root.message('ALTER TABLE v.own DROP VECTOR INDEX e'), 'Vector index disabled on v.own.e');
  await root.fail('ALTER TABLE v.own CREATE VECTOR INDEX kind', undefined, /'kind' is not EMBEDDING/);
  await root.fail('CREATE INDEX ON v.own (e)', undefined, /cannot be part of an index/);
  await root.message('DROP INDEX v.near');
  await eventually(() => assert.deepEqual(files(), []));
  assert.ok((await shared.recall()) === 1);
});

test('an index search succeeds if its candidates exceed the byte limit of an event loop', {
  list: 'test-long',
}, async () => {
  const root = server.root();
  await root.ok(`CREATE TABLE v.wide (id BIGINT PRIMARY KEY, kind INT, e EMBEDDING(${dim}))`);
  const wide = new Model(root, 'v.wide');
  await wide.insert(n);
  await root.all(`ALTER TABLE v.wide ADD COLUMN body TEXT; UPDATE v.wide SET body = repeat('x', 4000) WHERE TRUE;
    CREATE INDEX ON v.wide USING hnsw (e vector_cosine_ops)`);
  await wide.untilIndexed();
  const rows = await root.rows('SELECT id FROM v.wide ORDER BY e <=> $1 LIMIT 300', [vector()]);
  assert.equal(rows.length, 300);
});
