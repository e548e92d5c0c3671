// Tests archived rows, uploads and exports in a cluster whose nodes have either separate storage directories or a
// shared one.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { compact, awaitJob, flush, jobOf, objectsIn } from '../lib/cold.js';
import { download, filesBelow, reference, storedName, upload, uploadOk } from '../lib/files.js';
import { Client } from '../lib/http.js';
import { startGcs } from '../lib/objectstores.js';
import { eventually, full, pace, sleep } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { FaultyStore } from '../lib/faultystore.js';
import { describe, test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const [uploadBytes, users, rounds] = full ? [20 << 20, 300, 6] : [1_500_000, 8, 1];
let nodes: Server[];
let ann: Client;

const as = (node: Server) =>
  new Client(
    () => node.url,
    () => ann.token,
    'ann',
  );
const storageDirOf = (node: Server) => join(node.dataDir, 'storage');
const stored = (node: Server) => filesBelow(storageDirOf(node)).filter((path) => !path.startsWith('.'));
const parquetOf = (node: Server) => stored(node).filter((path) => path.endsWith('.parquet'));

async function roles(): Promise<Server[]> {
  const leader = await findLeader(nodes);
  return [leader, ...nodes.filter((n) => n !== leader)];
}

/** Waits until all nodes have the same files and report none as missing. Returns the files. */
async function settled(): Promise<string[]> {
  return await eventually(async () => {
    assert.deepEqual(await nodes[0].root().rows('SELECT files_missing FROM system.cluster'), [['0'], ['0'], ['0']]);
    const [files, ...others] = nodes.map(stored);
    assert.deepEqual(others, [files, files]);
    return files;
  });
}

async function attach(node: Server, id: number, content: Buffer): Promise<void> {
  await uploadOk(as(node), `INSERT INTO f.docs VALUES (${id}, FILE("doc"))`, { doc: content });
}

async function fetchDoc(node: Server, id: number): Promise<Response> {
  const ref = await eventually(() => reference(as(node), `SELECT doc FROM f.docs WHERE id = ${id}`));
  return await download(ann, node.url, 'f.docs', { sub: ref.sub, at: storedName(ref) });
}

async function assertDoc(node: Server, id: number, content: Buffer): Promise<void> {
  const reply = await fetchDoc(node, id);
  assert.equal(reply.status, 200);
  assert.ok(Buffer.from(await reply.arrayBuffer()).equals(content));
}

async function archive(node: Server, table: string, from: number): Promise<void> {
  await as(node).ok(`INSERT INTO ${table} SELECT i, 'row ' || i FROM generate_series(${from}, ${from + 99}) s(i)`);
  await flush(node.root(), table);
}

const total = (node: Server, table: string) => as(node).value(`SELECT COUNT(DISTINCT v) FROM ${table}`);

async function runJob(node: Server, client: Client, sql: string): Promise<void> {
  const job = await awaitJob(node.root(), /Job ID: ([\w-]+)/.exec(await client.message(sql))![1]);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

describe('files in a cluster', { concurrency: false }, () => {
  const first = randomBytes(uploadBytes),
    second = randomBytes(1000);
  before(async () => {
    nodes = await startCluster({
      config: {
        'storage.cold_cache_bytes': 0,
        'storage.resident_bytes': 0,
        'storage.credentials_secret': 'fedcba9876543210'.repeat(4),
        'flush.check_interval_seconds': 1, // also the interval at which obsolete files are deleted
      },
    });
    const [leader] = await roles();
    await leader.root().all(`CREATE NAMESPACE f;
      CREATE TABLE f.notes (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER');
      CREATE TABLE f.docs (id INT PRIMARY KEY, doc FILE) WITH (TYPE = 'USER')`);
    ann = await leader.createUser('ann');
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('an upload through a follower is acknowledged on two disks and served by every node', async () => {
    const [, follower] = await roles();
    await attach(follower, 1, first);
    assert.ok(nodes.filter((n) => stored(n).length === 1).length >= 2);
    for (const node of nodes) {
      await assertDoc(node, 1, first);
    }
  });

  test('archived rows and their manifest are stored on every node', async () => {
    const [, follower] = await roles();
    await archive(follower, 'f.notes', 0);
    await archive(follower, 'f.notes', 100);
    for (const node of nodes) {
      assert.equal(await total(node, 'f.notes'), '200');
      await eventually(() => {
        const manifest = readFileSync(join(storageDirOf(node), dirname(parquetOf(node)[0]), 'manifest.json'), 'utf8');
        assert.equal(JSON.parse(manifest).segments.length, 2);
      });
    }
    assert.equal((await settled()).length, 4);
    await eventually(async () =>
      assert.match(await (await fetch(`${follower.url}/metrics`)).text(), /^kalamdb_cluster_files_missing 0$/m),
    );
  });

  test('a lost file is fetched on demand, and never from a corrupt replica', { list: 'test-long' }, async () => {
    const [leader, a, b] = await roles();
    const lose = (node: Server) =>
      stored(node)
        .filter((path) => !path.endsWith('.json'))
        .forEach((path) => rmSync(join(storageDirOf(node), path)));
    const corruptFile = join(storageDirOf(leader), parquetOf(leader)[0]);
    writeFileSync(corruptFile, Buffer.alloc(readFileSync(corruptFile).length));
    lose(a);
    assert.equal(await total(a, 'f.notes'), '200');
    await assertDoc(a, 1, first);
    lose(leader);
    await runJob(leader, leader.root(), "BACKUP DATABASE TO 'all'");
    lose(leader);
    await runJob(leader, as(b), 'EXPORT USER DATA');
    lose(leader);
    await compact(leader.root(), 'f.notes');
    await assertDoc(leader, 1, first);
    await eventually(() =>
      assert.deepEqual(
        nodes.map((n) => parquetOf(n).length),
        [1, 1, 1],
      ),
    );
    await settled();
  });

  test('a returning node fetches new files and deletes obsolete and orphaned ones', { list: 'test-long' }, async () => {
    const [leader, , offline] = await roles();
    const stray = join(dirname(parquetOf(offline)[0]), 'batch-7.parquet'),
      foreign = 'reports/2026.parquet';
    await offline.stop();
    for (const path of [stray, foreign]) {
      mkdirSync(dirname(join(storageDirOf(offline), path)), { recursive: true });
      writeFileSync(join(storageDirOf(offline), path), 'x');
    }
    rmSync(join(offline.dataDir, 'exports'), { recursive: true });
    await attach(leader, 2, second);
    await as(leader).ok("INSERT INTO f.notes VALUES (-1, 'last')");
    const job = jobOf(await leader.root().message('STORAGE FLUSH TABLE f.notes'))!;
    const status = `SELECT status FROM system.jobs WHERE job_id = '${job}'`;
    const awaitCompleted = (node: Server) =>
      eventually(async () => assert.equal(await node.root().value(status), 'completed'));
    await Promise.all(nodes.filter((node) => node !== offline).map(awaitCompleted));
    await compact(leader.root(), 'f.notes');

    await offline.start();
    await eventually(() => assert.ok(!stored(offline).includes(stray)));
    rmSync(join(storageDirOf(offline), foreign));
    await eventually(() =>
      assert.deepEqual(
        nodes.map((n) => parquetOf(n).length),
        [1, 1, 1],
      ),
    );
    assert.equal((await settled()).length, 4);
    await eventually(() => assert.equal(filesBelow(join(offline.dataDir, 'exports')).length, 1));
    await Promise.all(nodes.map(awaitCompleted));
  });

  test('nothing is written to an unmounted disk, and an upload fails without a quorum', {
    list: 'test-long',
  }, async () => {
    const [leader, ...followers] = await roles();
    for (const node of followers) {
      renameSync(storageDirOf(node), `${storageDirOf(node)}-away`);
      mkdirSync(storageDirOf(node));
    }
    const reply = await upload(as(leader), 'INSERT INTO f.docs VALUES (9, FILE("doc"))', { doc: 'alone' });
    assert.equal(reply.http, 503);
    assert.match(reply.error!.message, /could not replicate .* to a majority.*not mounted/);
    for (const node of followers) {
      assert.deepEqual(filesBelow(storageDirOf(node)), []);
      rmSync(storageDirOf(node), { recursive: true });
      renameSync(`${storageDirOf(node)}-away`, storageDirOf(node));
    }
    assert.equal((await settled()).length, 4);
  });

  test('files and exports survive a leader failure', { list: 'test-long' }, async () => {
    const [oldLeader, ...left] = await roles();
    const last = randomBytes(100_000);
    await attach(oldLeader, 3, last);
    await oldLeader.kill();
    for (const node of left) {
      await assertDoc(node, 3, last);
      assert.equal(await total(node, 'f.notes'), '201');
      const [{ download_url: url }] = await as(node).objects('SHOW EXPORT');
      rmSync(join(node.dataDir, 'exports', node === left[0] ? 'ann' : 'nobody'), { recursive: true, force: true });
      const reply = await fetch(String(url), { headers: { authorization: `Bearer ${ann.token}` } });
      assert.ok(String(url).startsWith(node.url));
      assert.equal(reply.status, 200);
      assert.ok(unzip(Buffer.from(await reply.arrayBuffer())).has('f.notes.jsonl'));
    }
    await oldLeader.start();
    await settled();
  });

  test('a restore replicates its files to every node', { list: 'test-long' }, async () => {
    const [leader] = await roles();
    const backup = join(makeTempDir(), 'b');
    await runJob(leader, leader.root(), `BACKUP DATABASE TO '${backup}'`);
    const old = (await settled()).length;
    await runJob(leader, leader.root(), `RESTORE TABLE f.docs FROM '${backup}' INTO f.docs_again`);
    await eventually(() =>
      assert.deepEqual(
        nodes.map((n) => stored(n).length),
        nodes.map(() => old + 3),
      ),
    );
    await leader.root().ok('DROP TABLE f.docs_again');
    await eventually(() =>
      assert.deepEqual(
        nodes.map((n) => stored(n).length),
        nodes.map(() => old),
      ),
    );
  });

  test('no query fails and no file leaks while files are replaced and leaders are killed', {
    list: 'test-long',
  }, async () => {
    const [leader] = await roles();
    const old = await settled();
    await leader.root().ok("CREATE TABLE f.many (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')");
    const owners = ['ann', ...Array.from({ length: users }, (_, i) => `u${i}`)];
    for (const id of owners.slice(1)) {
      await leader.root().ok(`CREATE USER '${id}' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'`);
    }
    const failures: unknown[] = [];
    let done = false,
      least = 0;
    const readers = nodes.map(async (node) => {
      while (!done) {
        await pace();
        const expected = least;
        const reply = await as(node)
          .sql('SELECT v FROM f.many')
          .catch(() => sleep(20)); // delays the retry
        if (reply && (reply.http === 200 ? reply.results[0].row_count < expected : reply.http !== 503)) {
          failures.push(reply.error ?? 'too few rows');
        }
      }
    });
    const retryOnLeader = (work: (root: Client) => Promise<unknown>) =>
      eventually(async () => await work((await findLeader(nodes)).root()));
    try {
      for (let round = 0; round < rounds; round++) {
        for (const id of owners) {
          await retryOnLeader((root) =>
            root.ok(`EXECUTE AS USER '${id}' (INSERT INTO f.many VALUES (${round}, 'v') ON CONFLICT DO NOTHING)`),
          );
        }
        least++;
        const oldLeader = await findLeader(nodes);
        await oldLeader.root().sql('STORAGE FLUSH TABLE f.many');
        await eventually(() => assert.ok(stored(oldLeader).some((path) => path.includes('/many/'))));
        await oldLeader.kill();
        await oldLeader.start();
        await retryOnLeader((root) => flush(root, 'f.many'));
        await retryOnLeader((root) => compact(root, 'f.many'));
      }
    } finally {
      done = true;
      await Promise.all(readers);
    }
    assert.deepEqual(failures, []);
    const count = (node: Server) => parquetOf(node).filter((path) => path.includes('/many/')).length;
    await eventually(() =>
      assert.deepEqual(
        nodes.map(count),
        nodes.map(() => owners.length),
      ),
    );
    await retryOnLeader((root) => root.ok('DROP TABLE IF EXISTS f.many'));
    await eventually(() => assert.deepEqual(nodes.map(stored), [old, old, old]));
  });

  test('a directory that all nodes share contains each file only once', { list: 'test-long' }, async () => {
    const [leader, follower] = await roles();
    const shared = makeTempDir();
    await leader.root().all(`CREATE STORAGE nfs TYPE filesystem BASE_DIRECTORY '${shared}';
      CREATE TABLE f.wide (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER', STORAGE_ID = 'nfs')`);
    await archive(follower, 'f.wide', 0);
    await archive(follower, 'f.wide', 100);
    await compact(leader.root(), 'f.wide');
    await eventually(() => assert.equal(objectsIn(shared).length, 2));
    assert.deepEqual(await Promise.all(nodes.map((n) => total(n, 'f.wide'))), ['200', '200', '200']);
    await leader.root().all('DROP TABLE f.wide; DROP STORAGE nfs');
    assert.deepEqual(objectsIn(shared), []);
    assert.ok(existsSync(shared));
  });

  test('a file is retained while a query on a follower can still read it', { list: 'test-long' }, async () => {
    const [leader, follower] = await roles();
    const store = await startGcs();
    const proxy = await FaultyStore.start(String(store.config.endpoint));
    try {
      await leader.root().all(`CREATE STORAGE far TYPE gcs BUCKET '${store.bucket}'
        CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify({ endpoint: proxy.endpoint })}';
        CREATE TABLE f.far (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER', STORAGE_ID = 'far')`);
      await archive(leader, 'f.far', 0);
      await archive(leader, 'f.far', 100);
      const reads = proxy.reads;
      await proxy.inject({ kind: 'stall' }, 1);
      // This query stalls while downloading the first of two files.
      const slow = as(follower).rows('SELECT v FROM f.far');
      await eventually(() => assert.ok(proxy.reads > reads));
      await compact(leader.root(), 'f.far');
      assert.equal(store.gcs.objects.size, 4);
      await proxy.heal();
      assert.equal((await slow).length, 200);
      await eventually(() => assert.equal(store.gcs.objects.size, 2));
      await eventually(() => assert.deepEqual(filesBelow(join(follower.dataDir, 'cache')), []));
    } finally {
      await proxy.stop();
      await store.stop();
    }
  });
});
