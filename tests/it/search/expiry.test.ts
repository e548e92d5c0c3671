// Tests that the index entries and vectors of deleted and overwritten rows leave the files, and what that costs.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { copyFileSync, readFileSync, renameSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { checkData, flush } from '../lib/cold.js';
import { filesBelow } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { runJob } from '../lib/jobs.js';
import { eventually, seeded } from '../lib/random.js';
import { Server, type StartOptions } from '../lib/server.js';
import { test } from '../lib/test.js';
import { newMarker, tracesOf } from '../lib/traces.js';

const random = seeded('index expiry');
const markers = (n: number) => Array.from({ length: n }, () => newMarker(random));

async function start(options: StartOptions = {}) {
  const clock = adjustableClock();
  const server = await Server.start({ ...options, env: { ...clock.env, ...options.env } });
  // The work of one step can schedule more, so a deadline is reached in several.
  const pass = async (...steps: number[]) => {
    for (const days of steps) await clock.advance({ days }, server);
  };
  const remaining = (values: string[]) => Object.keys(tracesOf(values, server.dataDir)).sort();
  return { server, root: server.root(), clock, pass, remaining, [Symbol.asyncDispose]: () => server.stop() };
}

const POINTS = 4100;
const pointsTable = (
  name: string,
  options = '',
) => `CREATE TABLE ${name} (id INT PRIMARY KEY, e EMBEDDING(2)) ${options};
  CREATE INDEX ON ${name} USING hnsw (e vector_l2_ops) WITH (m = 4, ef_construction = 16)`;
const point = (id: number) => [id + 0.25, (id % 7) + 0.125];
const pathsIn = (dir: string) => filesBelow(dir).map((name) => join(dir, name));
const graphs = (node: Server) => pathsIn(join(node.dataDir, 'vectors'));
const graphsWith = (node: Server, id: number) =>
  graphs(node).filter((path) => readFileSync(path).includes(Buffer.from(Float32Array.from(point(id)).buffer)));
const version = (path: string) => statSync(path, { bigint: true }).mtimeNs;

const insertPoints = (client: Client, table: string) =>
  client.ok(`INSERT INTO ${table} VALUES ${Array.from({ length: POINTS }, (_, id) => `(${id}, '[${point(id)}]')`)}`);

async function usesGraph(client: Client, table: string): Promise<boolean> {
  const plan = await client.rows(`EXPLAIN ANALYZE SELECT id FROM ${table} ORDER BY e <-> '[9,1]' LIMIT 1`);
  return Number(/Rows read: (\d+)/.exec(plan.join('\n'))![1]) < 400;
}

/** Searches until the node has saved another graph, and returns its path. */
async function buildGraph(node: Server, client: Client, table: string): Promise<string> {
  const before = graphs(node);
  return await eventually(async () => {
    assert.ok(await usesGraph(client, table));
    const path = graphs(node).find((path) => !before.includes(path) && !path.endsWith('.new'));
    assert.ok(path);
    return path;
  });
}

for (const isEncrypted of [false, true]) {
  const name = `only the graphs with dead vectors are replaced${isEncrypted ? ', with encryption' : ''}`;
  test(name, isEncrypted ? { list: 'test-long' } : {}, async () => {
    await using db = await start(
      isEncrypted ? { config: { 'encryption.master_key': `hex:${randomBytes(32).toString('hex')}` } } : {},
    );
    const { server, root } = db;
    const tables = { loaded: '', saved: '', idle: "WITH (TYPE = 'USER')", clean: "WITH (TYPE = 'USER')" };
    const paths: Record<string, string> = {};
    for (const [table, options] of Object.entries(tables)) {
      await root.all(pointsTable(table, options));
      await insertPoints(root, table);
      paths[table] = await buildGraph(server, root, table);
    }
    await flush(root, 'default.saved');
    await flush(root, 'default.clean');
    for (const table of ['loaded', 'saved', 'idle']) {
      await root.all(`DELETE FROM ${table} WHERE id = 1; UPDATE ${table} SET e = '[0,0]' WHERE id = 2`);
    }
    await server.restart();
    await eventually(async () => assert.ok(await usesGraph(root, 'loaded')));
    copyFileSync(paths.idle, `${paths.clean}.new`); // as after a crash during a save
    const versions = () => ['loaded', 'saved', 'clean'].map((table) => version(paths[table]));
    const before = versions();
    assert.equal(graphsWith(server, 1).length, isEncrypted ? 0 : 5);

    await db.pass(7, 5, 1, 1);
    assert.deepEqual(graphs(server).sort(), [paths.loaded, paths.saved, paths.clean].sort());
    assert.deepEqual(
      versions().map((now, i) => now !== before[i]),
      [true, true, false],
    );
    if (!isEncrypted) {
      assert.deepEqual([graphsWith(server, 1), graphsWith(server, 2)], [[paths.clean], [paths.clean]]);
      assert.equal(graphsWith(server, 3).length, 3);
    }
    assert.deepEqual([await usesGraph(root, 'loaded'), await usesGraph(root, 'clean')], [true, false]);
    assert.equal(await root.value("SELECT id FROM loaded ORDER BY e <-> '[1.25,1.125]' LIMIT 1"), 0);
  });
}

test('PURGE TABLE replaces a graph at once, even twice in a cycle', { list: 'test-long' }, async () => {
  await using db = await start();
  await db.root.all(pointsTable('points'));
  await insertPoints(db.root, 'points');
  const path = await buildGraph(db.server, db.root, 'points');
  for (const id of [1, 2]) {
    assert.deepEqual(graphsWith(db.server, id), [path]);
    await db.root.ok(`DELETE FROM points WHERE id = ${id}`);
    await runJob(db.root, 'PURGE TABLE points');
    assert.deepEqual(graphsWith(db.server, id), []);
  }
});

test('a graph is rebuilt once in a cycle, although another table has daily scrubs', { list: 'test-long' }, async () => {
  await using db = await start();
  await db.root.all(`${pointsTable('points')};
    CREATE TABLE brief (id INT PRIMARY KEY) WITH (DELETED_RETENTION_HOURS = 1, PURGE_WITHIN = '1 day')`);
  await insertPoints(db.root, 'points');
  const path = await buildGraph(db.server, db.root, 'points');
  const versions = new Set<bigint>();
  for (let id = 0; id < 10; id++) {
    await db.root.all(
      `DELETE FROM points WHERE id = ${id}; INSERT INTO brief VALUES (1); DELETE FROM brief WHERE TRUE`,
    );
    await db.pass(1);
    versions.add(version(path));
  }
  assert.ok(versions.size >= 2 && versions.size <= 4, 'the original graph, and one in each of three cycles');
});

test('a graph is deleted if the memory budget has no space for its replacement', { list: 'test-long' }, async () => {
  await using db = await start();
  await db.root.all(pointsTable('points'));
  await insertPoints(db.root, 'points');
  await buildGraph(db.server, db.root, 'points');
  await db.root.ok('DELETE FROM points WHERE id = 1');
  db.server.configure({ 'storage.vector_index_bytes': 100_000 });
  await db.server.restart();
  await db.pass(7, 5, 1, 1);
  assert.deepEqual(graphs(db.server), []);
  assert.equal(await db.root.value("SELECT id FROM points ORDER BY e <-> '[3,3]' LIMIT 1"), 3);
});

test('a crash while a rebuilt graph is saved leaves no file', { list: 'test-long' }, async () => {
  await using db = await start({ env: { KALAMDB_FAULT: 'index.save_graph:2!' } });
  await db.root.all(pointsTable('points'));
  await insertPoints(db.root, 'points');
  const path = await buildGraph(db.server, db.root, 'points');
  await db.root.ok('DELETE FROM points WHERE id = 1');
  await assert.rejects(db.pass(7, 5, 1, 1), /a node has ended/);
  await db.server.wait();
  assert.deepEqual(graphs(db.server), [`${path}.new`]);
  db.server.arm('');
  await db.server.start();
  await db.pass(1);
  assert.deepEqual(graphs(db.server), []);
});

const ENTRIES = `CREATE TABLE t (id TEXT PRIMARY KEY, plain TEXT, one TEXT UNIQUE, mixed TEXT, part TEXT, extra TEXT,
    n INT, body TEXT, tags JSONB);
  CREATE INDEX ON t (plain); CREATE INDEX ON t (lower(mixed)); CREATE INDEX ON t (part) WHERE n > 0;
  CREATE INDEX ON t (n) INCLUDE (extra); INSERT INTO t (id) SELECT 'filler ' || g FROM generate_series(1, 300) g`;
const SEARCHES = 'CREATE INDEX ON t USING text (body); CREATE INDEX ON t USING gin (tags)';

/** Inserts a row with a marker in each indexed column, and returns them. The first one is the key. */
async function insertEntries(client: Client): Promise<string[]> {
  const values = markers(8);
  await client.ok(
    'INSERT INTO t VALUES ($1, $2, $3, upper($4), $5, $6, 1, upper($7), jsonb_build_array($8::text))',
    values,
  );
  return values;
}

test('the entries of all kinds of indexes go away, for hot and archived rows', async () => {
  await using db = await start();
  await db.root.all(ENTRIES);
  const rows: string[][] = [];
  for (let i = 0; i < 8; i++) {
    rows.push(await insertEntries(db.root));
    if (i === 3) await flush(db.root, 'default.t');
  }
  await db.root.all(SEARCHES);
  for (const at of [0, 4]) {
    await db.root.ok('DELETE FROM t WHERE id = $1', [rows[at][0]]);
    await db.root.ok('DELETE FROM t WHERE one = $1', [rows[at + 1][2]]);
    await db.root.ok(
      `UPDATE t SET id = 'new ${at}', plain = '', one = NULL, mixed = '', part = '', extra = '', body = '', tags = '[]'
        WHERE id = $1`,
      [rows[at + 2][0]],
    );
  }
  assert.deepEqual(db.remaining(rows.flat()), rows.flat().sort());
  await db.pass(7, 5, 1, 1);
  assert.deepEqual(db.remaining(rows.flat()), [...rows[3], ...rows[7]].sort());
  await db.server.stop();
  assert.match(checkData(db.server.dataDir), /no problems/);
});

test('a document goes away with its row or its column value', { list: 'test-long' }, async () => {
  await using db = await start();
  await db.root.all(`CREATE TABLE common (id INT PRIMARY KEY, content DOCUMENT);
    CREATE USER TABLE own (id INT PRIMARY KEY, content DOCUMENT)`);
  const [removed, kept] = [[] as string[], [] as string[]];
  for (const table of ['common', 'own']) {
    await db.root.ok(`INSERT INTO ${table} (id) SELECT g FROM generate_series(0, 5) g`);
    for (const [id, body] of markers(6).entries()) {
      const url = `${db.server.url}/v1/streams/_documents/default.${table}/content/${id}`;
      const response = await fetch(url, {
        method: 'POST',
        body,
        headers: { authorization: `Bearer ${db.root.token}` },
      });
      assert.equal(response.status, 204, await response.text());
      (id % 3 === 2 ? kept : removed).push(body);
      if (id === 2) await flush(db.root, `default.${table}`);
    }
    await db.root.all(`DELETE FROM ${table} WHERE id = 0; DELETE FROM ${table} WHERE id = 3;
      UPDATE ${table} SET content = NULL WHERE id IN (1, 4)`);
  }
  assert.deepEqual(db.remaining(removed), removed.toSorted());
  await db.pass(...Array.from({ length: 14 }, () => 1));
  assert.deepEqual(db.remaining([...removed, ...kept]), kept.toSorted());
});

for (const key of ['PRIMARY KEY', '']) {
  test(
    `a text index is pruned in several ranges of rows${key ? ', without its archive' : ' without a key'}`,
    key ? {} : { list: 'test-long' },
    async () => {
      const rows = 40_000;
      await using db = await start();
      await db.root.ok(`CREATE TABLE t (id INT ${key}, body TEXT) WITH (FLUSH_POLICY = 'rows:900000')`);
      const values = markers(rows / 5000);
      for (const [i, value] of values.entries()) {
        await db.root.ok(`INSERT INTO t SELECT g * 7919 % ${rows}, CASE WHEN g % 5000 = 0 THEN '${value}' ELSE 'common' END
        FROM generate_series(${i * 5000}, ${i * 5000 + 4999}) g`);
        if (i === 0) await flush(db.root, 'default.t');
      }
      await db.root.ok('CREATE INDEX ON t USING text (body)');
      await db.root.ok('DELETE FROM t WHERE body IN ($1, $2)', [values[1], values[7]]);
      const files = key ? pathsIn(db.server.dataDir).filter((path) => path.endsWith('.parquet')) : [];
      assert.equal(files.length, key ? 1 : 0);
      for (const path of files) renameSync(path, `${path}.hidden`);
      db.server.configure({ 'limits.user_memory_bytes': 1 << 19 }); // for ranges of at most 32,768 rows
      await db.server.restart();
      await db.pass(7, 5, 1, 1);
      for (const path of files) renameSync(`${path}.hidden`, path);
      db.server.configure({ 'limits.user_memory_bytes': 0 });
      await db.server.restart();
      assert.deepEqual(db.remaining(values), values.filter((_, i) => i !== 1 && i !== 7).sort());
      assert.equal(await db.root.value("SELECT count(*) FROM t WHERE body @@ 'common'"), String(rows - values.length));
    },
  );
}

test('a written form goes away although its stem remains, and prefix searches find the other forms', async () => {
  await using db = await start();
  // The marker's last letters are a suffix that the stemmer removes.
  const stem = `a${newMarker(random).slice(0, 7)}orat`;
  const written = `${stem}ionalism`;
  await db.root.all(`CREATE TABLE t (id INT PRIMARY KEY, body TEXT);
    INSERT INTO t SELECT g, 'settings' FROM generate_series(10, 1009) g;
    INSERT INTO t VALUES (1, upper('${written}')), (2, upper('${stem}ional')), (3, 'running'), (4, 'runs');
    CREATE INDEX ON t USING text (body); DELETE FROM t WHERE id = 1`);
  assert.deepEqual(db.remaining([written]), [written]);
  await db.pass(7, 5, 1, 1);
  assert.deepEqual(db.remaining([written]), []);
  const find = async (query: string) =>
    (await db.root.rows('SELECT id FROM t WHERE body @@ $1 ORDER BY id', [query])).flat();
  assert.deepEqual([await find(`${stem}iona*`), await find('runni*'), await find('runs*')], [[2], [3], [4]]);
  assert.equal((await find('settin*')).length, 1000);
});

test('followers remove their vectors and index entries', { list: 'test-long' }, async () => {
  const clock = adjustableClock();
  await using nodes = await startCluster({ env: clock.env });
  const root = (await findLeader(nodes)).root();
  await root.all(`${pointsTable('points')}; ${ENTRIES}`);
  await insertPoints(root, 'points');
  const [removed, kept] = [await insertEntries(root), await insertEntries(root)];
  await root.all(SEARCHES);
  await Promise.all(nodes.map((node) => buildGraph(node, node.root(), 'points')));
  await root.all(`DELETE FROM points WHERE id = 1; DELETE FROM t WHERE id = '${removed[0]}'`);
  for (const days of [7, 5, 1, 1]) await clock.advance({ days }, nodes);
  for (const node of nodes) {
    assert.deepEqual([graphsWith(node, 1).length, graphsWith(node, 3).length], [0, 1]);
    assert.deepEqual(Object.keys(tracesOf([...removed, ...kept], node.dataDir)).sort(), kept.toSorted());
    assert.ok(await usesGraph(node.root(), 'points'));
  }
});
