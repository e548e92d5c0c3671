// Tests tables whose archived rows are in another storage: a second directory, S3, Azure, Google Cloud Storage, and the
// S3 endpoint configured in the environment (as for tests/unit/object_store). Also tests their behavior when the
// storage fails.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { compact, awaitJob, flush, jobOf, objectsIn } from '../lib/cold.js';
import { SmallDisk, withoutSmallDisks } from '../lib/disks.js';
import type { Gcs } from '../lib/gcs.js';
import type { Client } from '../lib/http.js';
import { namedS3, startAzure, startGcs, startS3, type ObjectStore } from '../lib/objectstores.js';
import { eventually, long, PATIENCE_MS } from '../lib/random.js';
import { makeTempDir, Server, type Config } from '../lib/server.js';
import { FaultyStore } from '../lib/faultystore.js';
import { describe, longIf, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const env = { KALAMDB_STORAGE_CREDENTIALS_SECRET: 'a-secret-of-at-least-32-bytes-for-tests' };
const quote = (value: unknown) =>
  `'${(typeof value === 'string' ? value : JSON.stringify(value)).replaceAll("'", "''")}'`;
const plain = (rows: unknown[][]) =>
  rows.map((row) => row.map((v) => (typeof v === 'string' && /^-?\d+$/.test(v) ? Number(v) : v)));

const fromFiles = { 'storage.resident_bytes': 0 }; // disables the partition cache, so that reads use the files

interface Backend {
  create: string; // the part of the statement after CREATE STORAGE id
  objects(): Promise<string[]>;
  corrupt?: Corrupt;
  proxy?: FaultyStore;
  stop(): Promise<void>;
}
// Flips a bit in, or removes, the table's only archived file.
type Corrupt = (table: string, mode: 'flip' | 'remove') => void;

const flip = (bytes: Buffer) => {
  bytes[bytes.length >> 2]! ^= 1; // in a row group, because scans do not read the row copy that follows
  return bytes;
};
const corruptInDirectory =
  (dir: string): Corrupt =>
  (table, mode) => {
    const name = (readdirSync(dir, { recursive: true }) as string[]).find((f) =>
      new RegExp(`/${table}/.*parquet$`).test(f),
    )!;
    const file = join(dir, name);
    mode === 'remove' ? rmSync(file) : writeFileSync(file, flip(readFileSync(file)));
  };

const corruptInBucket =
  (objects: Map<string, Buffer>): Corrupt =>
  (table, mode) => {
    const key = [...objects.keys()].find((k) => new RegExp(`/${table}/.*parquet$`).test(k))!;
    mode === 'remove' ? objects.delete(key) : objects.set(key, flip(Buffer.from(objects.get(key)!)));
  };

function directory(): Promise<Backend> {
  const dir = join(makeTempDir(), 'archive');
  return Promise.resolve({
    create: `TYPE filesystem BASE_DIRECTORY ${quote(dir)}`,
    objects: () => Promise.resolve(objectsIn(dir)),
    corrupt: corruptInDirectory(dir),
    stop: () => Promise.resolve(),
  });
}

async function remote(start: () => Promise<ObjectStore>): Promise<Backend> {
  const store = await start();
  const proxy = await FaultyStore.start(String(store.config.endpoint));
  const below = `it-${Date.now()}/`;
  const config = { ...store.config, endpoint: proxy.endpoint };
  return {
    create:
      `TYPE ${store.type} BUCKET ${quote(`${store.bucket}/${below}`)} CREDENTIALS ${quote(store.credentials)}` +
      ` CONFIG ${quote(config)}`,
    objects: () => store.objects(below),
    corrupt: 'gcs' in store ? corruptInBucket((store.gcs as Gcs).objects) : undefined,
    proxy,
    stop: async () => {
      await proxy.stop();
      await store.stop();
    },
  };
}

const backends: Record<string, () => Promise<Backend>> = {
  'a second directory': directory,
  S3: () => remote(startS3),
  ...(long && { Azure: () => remote(startAzure) }), // The Azure emulator takes seconds to start.
  Google: () => remote(startGcs),
};
const named = namedS3();
if (named) {
  backends[`S3 at ${String(named.config.endpoint)}`] = () => remote(() => Promise.resolve(named));
}

const emptyCache = (server: Server) => rmSync(join(server.dataDir, 'cache'), { recursive: true, force: true });

describe('rows archived in another storage', { singleGroup: 'exact output', concurrency: false }, () => {
  const open: { name: string; table: string; storage: string; backend: Backend }[] = [];
  let server: Server;
  let root: Client;
  let ann: Client;
  before(async () => {
    const [, ...opened] = await Promise.all([
      Server.start({ env, config: fromFiles }).then((s) => (server = s)),
      ...Object.values(backends).map((start) => start()),
    ]);
    Object.keys(backends).forEach((name, i) =>
      open.push({ name, table: `r.t${i}`, storage: `other${i}`, backend: opened[i]! }),
    );
    root = server.root();
    ann = await server.createUser('ann');
    await root.ok('CREATE NAMESPACE r');
  });
  after(async () => {
    await server.stop();
    await Promise.all(open.map(({ backend }) => backend.stop()));
  });

  async function assertContents(table: string, changed: boolean): Promise<void> {
    const sum = 72_006_000 - (changed ? 8 + 7 + 1 : 0);
    assert.deepEqual(plain(await ann.rows(`SELECT room, n FROM ${table} WHERE id = 7`)), [['r7', changed ? -1 : 7]]);
    assert.deepEqual(
      plain(await ann.rows(`SELECT id FROM ${table} ORDER BY _seq DESC LIMIT 2`)),
      changed ? [[7], [12000]] : [[12000], [11999]],
    );
    assert.deepEqual(plain(await ann.rows(`SELECT count(*), sum(n) FROM ${table}`)), [[changed ? 11999 : 12000, sum]]);
    assert.deepEqual(
      plain(await ann.rows(`SELECT room, max(id) FROM ${table} WHERE room < 'r2' GROUP BY room ORDER BY room`)),
      [
        ['r0', 12000],
        ['r1', 11991],
      ],
    );
    assert.deepEqual(plain(await root.rows(`SELECT id FROM ${table}`)), [[1]]);
  }

  for (const [i, name] of Object.keys(backends).entries()) {
    test(`can be read, changed and compacted in ${name}`, async () => {
      const { table, storage, backend } = open[i]!;
      await root.ok(`CREATE STORAGE ${storage} ${backend.create}`);
      await root.ok(
        `CREATE TABLE ${table} (id BIGINT PRIMARY KEY, room TEXT, n INT) WITH (TYPE = 'USER', STORAGE_ID = ` +
          `'${storage}')`,
      );
      await ann.ok(`INSERT INTO ${table} SELECT i, 'r' || (i % 10), i FROM generate_series(1, 12000) AS g(i)`);
      await root.ok(`INSERT INTO ${table} VALUES (1, 'of root', 1)`);
      assert.match((await flush(root, table))!, /12001 rows, 2 files/);
      assert.equal((await backend.objects()).length, 4); // two Parquet files and their manifests
      await assertContents(table, false);
      assert.equal((await ann.ok(`UPDATE ${table} SET n = -1 WHERE id = 7`)).row_count, 1);
      assert.equal((await ann.ok(`DELETE FROM ${table} WHERE id = 8`)).row_count, 1);
      await assertContents(table, true);
      await flush(root, table);
      assert.match((await compact(root, table))!, /2 files merged/);
      assert.equal((await backend.objects()).length, 4);
      await assertContents(table, true);
    });
  }
  test('are read from locally cached files after a restart', async () => {
    await server.restart();
    // Count only reads, because startup repeats the deletion of merged files if the shutdown interrupted it.
    const reads = open.map(({ backend }) => backend.proxy?.reads);
    for (const { table } of open) {
      await assertContents(table, true);
    }
    assert.deepEqual(
      open.map(({ backend }) => backend.proxy?.reads),
      reads,
    );
  });
  test('need at most 3 requests to read the newest rows with an empty cache', async () => {
    await server.stop();
    emptyCache(server);
    await server.start();
    for (const { name, table, backend } of open) {
      const before = backend.proxy?.reads ?? 0;
      assert.deepEqual(await ann.rows(`SELECT room FROM ${table} WHERE n > 12000`), []);
      assert.equal((await ann.ok(`DELETE FROM ${table} WHERE n > 12000`)).row_count, 0);
      assert.equal(backend.proxy?.reads ?? 0, before, `${name}: a file without matching rows must not be fetched`);
      assert.equal((await ann.rows(`SELECT id FROM ${table} ORDER BY _seq DESC LIMIT 50`)).length, 50);
      assert.ok((backend.proxy?.reads ?? 0) - before <= 3, `${name}: ${backend.proxy?.requests.slice(-10).join(', ')}`);
      await assertContents(table, true);
    }
  });
  test('are deleted with their table', async () => {
    for (const { table, storage, backend } of open) {
      await root.fail(
        `DROP STORAGE ${storage}`,
        undefined,
        /Cannot drop storage 'other\d': 1 table\(s\) still using it/,
      );
      await root.message(`DROP TABLE ${table}`);
      await eventually(async () => assert.deepEqual(await backend.objects(), []));
      await root.ok(`DROP STORAGE ${storage}`);
    }
  });
});

describe('a failing storage', { concurrency: false }, () => {
  let backend: Backend;
  let proxy: FaultyStore;
  let server: Server;
  let root: Client;
  const config: Config = {
    'flush.check_interval_seconds': 1,
  };
  before(async () => {
    [backend, server] = await Promise.all([
      remote(startS3),
      Server.start({ env, config: { ...config, ...fromFiles } }),
    ]);
    proxy = backend.proxy!;
    root = server.root();
    await root.ok(`CREATE STORAGE far ${backend.create}`);
    await root.all(
      'CREATE NAMESPACE r; CREATE TABLE r.m (id BIGINT PRIMARY KEY, v TEXT) ' +
        "WITH (TYPE = 'SHARED', STORAGE_ID = 'far'); CREATE TABLE r.near (id BIGINT PRIMARY KEY, v TEXT) " +
        "WITH (TYPE = 'SHARED')",
    );
    await root.all(
      "INSERT INTO r.m SELECT i, 'v' || i FROM generate_series(1, 3000) AS g(i); " +
        "INSERT INTO r.near SELECT i, 'v' || i FROM generate_series(1, 3000) AS g(i)",
    );
    await flush(root, 'r.m');
    await flush(root, 'r.near');
    await root.ok("INSERT INTO r.m VALUES (5000, 'hot'), (5001, 'hot')");
  });
  after(async () => {
    await server.stop();
    await backend.stop();
  });

  async function restartWithEmptyCache(): Promise<void> {
    await server.stop();
    emptyCache(server);
    await server.start();
  }
  const all = async () => Number(await root.value('SELECT count(v) FROM r.m'));

  test('is retried after a transient error', { list: 'test-long' }, async (t) => {
    server.configure({ 'storage.remote_timeouts.request_timeout_secs': 1 }); // ends the stall
    t.after(() => server.configure({ 'storage.remote_timeouts.request_timeout_secs': PATIENCE_MS / 1000 }));
    for (const failure of [
      { kind: 'status', status: 500, code: 'InternalError' },
      { kind: 'stall' },
      { kind: 'truncate' },
    ] as const) {
      await restartWithEmptyCache();
      const { reads } = proxy;
      await proxy.inject(failure, 1);
      assert.equal(await all(), 3002);
      assert.equal(proxy.reads - reads, 2, failure.kind);
      await proxy.heal();
    }
  });

  const failures = [
    ['connection refused', { kind: 'refuse' }, /5 attempts failed.*connect/i],
    ['internal error', { kind: 'status', status: 500, code: 'InternalError' }, /returned status 500 InternalError/],
    ['access denied', { kind: 'status', status: 403, code: 'AccessDenied' }, /returned status 403 AccessDenied/],
    ['clock skew', { kind: 'clock', offMs: 3_600_000 }, /returned status 403 RequestTimeTooSkewed/],
    ['corrupt data', { kind: 'damage' }, /checksum/],
  ] as const;
  for (const [name, failure, pattern] of failures) {
    const list = longIf(name !== 'access denied' && name !== 'corrupt data');
    test(`${name}: the error names the cause, and other data is still served`, { list }, async () => {
      await restartWithEmptyCache();
      await proxy.inject(failure);
      const far = all().then(
        () => assert.fail('the query succeeded'),
        (e: Error) => assert.match(e.message, new RegExp(`storage \\\\"far\\\\".*${pattern.source}`, pattern.flags)),
      );
      assert.equal(Number(await root.value('SELECT count(v) FROM r.near')), 3000);
      assert.deepEqual(await root.rows('SELECT v FROM r.m WHERE id = 5000'), [['hot']]);
      assert.equal((await root.rows('SELECT v FROM r.m ORDER BY _seq DESC LIMIT 2')).length, 2);
      await root.all("UPDATE r.m SET v = 'changed' WHERE id = 5000; UPDATE r.m SET v = 'hot' WHERE id = 5000");
      await far;
      await proxy.heal();
      assert.equal(await all(), 3002);
    });
  }

  test('delays a flush without losing rows', { list: 'test-long' }, async () => {
    await proxy.inject({ kind: 'refuse' });
    const job = jobOf(await root.message('STORAGE FLUSH TABLE r.m'))!;
    await eventually(async () =>
      assert.match(
        String((await root.objects(`SELECT * FROM system.jobs WHERE job_id = '${job}'`))[0]!.exception_trace),
        /storage "far"/,
      ),
    );
    assert.equal(await all(), 3002);
    await flush(root, 'r.near');
    await proxy.heal();
    assert.equal((await awaitJob(root, job)).status, 'completed');
    assert.equal(await all(), 3002);
    assert.equal((await backend.objects()).length, 3);
  });
  test('keeps the files of a dropped table until it works again', { list: 'test-long' }, async () => {
    const warningCount = () =>
      readFileSync(server.logFile, 'utf8').split('could not remove obsolete files: storage').length;
    await proxy.inject({ kind: 'refuse' });
    const before = warningCount();
    await root.message('DROP TABLE r.m');
    await eventually(() => assert.notEqual(warningCount(), before));
    await proxy.heal();
    await eventually(async () => assert.deepEqual(await backend.objects(), []));
  });
});

test("reads of a silent bucket do not block their account's other queries", { singleGroup: 'routing' }, async (t) => {
  const backend = await remote(startGcs);
  const server = await Server.start({ env, config: { ...fromFiles, 'execution.query_threads': 2 } });
  t.after(() => server.stop().then(backend.stop));
  const root = server.root();
  await root.all(`CREATE STORAGE far ${backend.create}; CREATE NAMESPACE r`);
  for (const [table, storage] of Object.entries({ a: 'far', b: 'far', hot: 'local' })) {
    await root.all(`CREATE SHARED TABLE r.${table} (id INT PRIMARY KEY, v TEXT) WITH (STORAGE_ID = '${storage}');
      INSERT INTO r.${table} SELECT i, 'v' || i FROM generate_series(1, 3000) i`);
  }
  await Promise.all([flush(root, 'r.a'), flush(root, 'r.b')]);
  await server.stop();
  emptyCache(server);
  await server.start();

  await backend.proxy!.inject({ kind: 'stall' });
  let waiting = 30;
  const reads = Array.from({ length: waiting }, (_, i) =>
    root.sql(`SELECT max(v) FROM r.${i % 2 ? 'a' : 'b'}`).finally(() => waiting--),
  );
  await eventually(() => assert.ok(waiting <= 6));
  assert.equal(await root.value('SELECT count(v) FROM r.hot'), '3000');
  assert.ok(waiting >= 4, `${waiting} reads still wait`);

  await backend.proxy!.heal();
  const errors = (await Promise.all(reads)).flatMap(({ error }) => error?.message ?? []);
  errors.forEach((message) => assert.match(message, /storage "far".*is not responding/));
  assert.ok(errors.length <= 26, 'the reads that kept waiting succeed');
});

test('a live query retries only the timeouts of downloads', {
  list: 'test-long',
  singleGroup: 'routing',
}, async (t) => {
  const backend = await remote(startGcs);
  const server = await Server.start({ env, config: fromFiles });
  t.after(() => server.stop().then(backend.stop));
  await server.root().all(`CREATE STORAGE far ${backend.create};
    CREATE SHARED TABLE t (id INT PRIMARY KEY, v TEXT) WITH (STORAGE_ID = 'far');
    INSERT INTO t SELECT i, 'v' || i FROM generate_series(1, 3000) i;
    CREATE SHARED TABLE hot (id INT PRIMARY KEY); INSERT INTO hot VALUES (1)`);
  await flush(server.root(), 'default.t');
  await server.stop();
  emptyCache(server);
  server.configure({ 'execution.statement_timeout_ms': 2000 });
  await server.start();

  // One query downloads the file, and the other waits for it.
  await backend.proxy!.inject({ kind: 'stall' });
  const socket = await Socket.open(server.root());
  const ids = ['min', 'max'];
  ids.forEach((id) => socket.subscribe(id, `SELECT ${id}(v) FROM t`, {}));
  for (const id of ids) {
    const { code, sqlstate, retryable } = await socket.find((m) => m.type === 'error' && m.subscription_id === id);
    assert.deepEqual([code, sqlstate, retryable], ['CLUSTER_UNAVAILABLE', '57014', true]);
  }

  const numbers = 'generate_series(1, 100000)';
  socket.subscribe('slow', `SELECT count(*) FROM hot, ${numbers} a, ${numbers} b WHERE a + b < id`, {});
  const slow = await socket.find((m) => m.type === 'error' && m.subscription_id === 'slow');
  assert.match(String(slow.message), /statement timeout/);
  assert.deepEqual([slow.code, slow.retryable], ['SUBSCRIPTION_FAILED', undefined]);
});

describe('cached copies of remote files', { list: 'test-long', concurrency: false }, () => {
  const maxBytes = 200_000;
  const tables = ['a', 'b', 'c', 'd', 'e', 'f'].map((name) => `r.${name}`);
  let backend: Backend;
  let proxy: FaultyStore;
  let server: Server;
  let root: Client;
  before(async () => {
    [backend, server] = await Promise.all([
      remote(startGcs),
      Server.start({ env, config: { 'storage.cache_bytes': maxBytes, 'storage.cold_cache_bytes': 0, ...fromFiles } }),
    ]);
    proxy = backend.proxy!;
    root = server.root();
    await root.ok(`CREATE STORAGE far ${backend.create}`);
    await root.ok('CREATE NAMESPACE r');
    for (const table of tables) {
      await root.all(
        `CREATE TABLE ${table} (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED', STORAGE_ID = 'far'); ` +
          `INSERT INTO ${table} SELECT i, md5(i::text) FROM generate_series(1, 1500) AS g(i)`,
      );
      await flush(root, table);
    }
  });
  after(async () => {
    await server.stop();
    await backend.stop();
  });
  const directory = () => join(server.dataDir, 'cache');
  const copies = () => readdirSync(directory()).map((name) => join(directory(), name));
  const count = async (table: string) => Number(await root.value(`SELECT count(v) FROM ${table}`));

  test('are downloaded only once for concurrent queries', async () => {
    const { reads } = proxy;
    assert.deepEqual(
      await Promise.all(Array.from({ length: 12 }, () => count('r.a'))),
      Array.from({ length: 12 }, () => 1500),
    );
    assert.equal(proxy.reads - reads, 1);
  });
  test('stay within storage.cache_bytes', async () => {
    for (const table of [...tables, ...tables]) {
      assert.equal(await count(table), 1500);
      const bytes = copies().reduce((sum, file) => sum + statSync(file).size, 0);
      assert.ok(bytes > 0 && bytes <= maxBytes, `${bytes} bytes`);
    }
  });
  test('are downloaded again if a crash left them corrupt or incomplete', async () => {
    await server.stop();
    for (const file of copies()) {
      const bytes = readFileSync(file);
      bytes.fill(0, bytes.length >> 1);
      writeFileSync(file, bytes);
    }
    const left = join(directory(), '0123456789abcdef.part');
    writeFileSync(left, 'x');
    await server.start();
    for (const table of tables) {
      assert.equal(await count(table), 1500);
    }
    assert.equal(copies().includes(left), false);
  });
  test('work on a small disk, and report an error if it is full', { skip: withoutSmallDisks() }, async () => {
    await server.stop();
    rmSync(directory(), { recursive: true });
    const disk = new SmallDisk(160 / 1024, directory());
    try {
      await server.start();
      for (const table of tables) {
        assert.equal(await count(table), 1500);
      }
      copies().forEach((file) => rmSync(file));
      writeFileSync(join(directory(), 'other'), Buffer.alloc(140_000));
      await root.fail5xx('SELECT count(v) FROM r.a', /storage "far".*No space left on device/);
      rmSync(join(directory(), 'other'));
      assert.equal(await count('r.a'), 1500);
      await server.stop();
    } finally {
      disk.unmount();
    }
    await server.start();
  });
});

describe('a corrupt or missing archived file', { list: 'test-long', concurrency: false }, () => {
  for (const [name, open] of Object.entries({
    'the data directory': undefined,
    'a second directory': directory,
    Google: () => remote(startGcs),
  })) {
    test(`in ${name} is named in the error, and other data is still served`, async () => {
      const server = await Server.start({ env, config: fromFiles });
      const backend = await open?.();
      const root = server.root();
      const id = backend ? 'other' : 'local';
      if (backend) {
        await root.ok(`CREATE STORAGE other ${backend.create}`);
      }
      await root.ok('CREATE NAMESPACE r');
      for (const [table, rows] of [
        ['few', 1500],
        ['many', 12000],
        ['fine', 1500],
      ]) {
        await root.all(
          `CREATE TABLE r.${table} (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED', STORAGE_ID = '${id}` +
            `'); INSERT INTO r.${table} SELECT i, md5(i::text) FROM generate_series(1, ${rows}) AS g(i)`,
        );
        await flush(root, `r.${table}`);
      }
      const check = async () => (await root.objects(`STORAGE CHECK ${id} EXTENDED`))[0]!;
      assert.equal((await check()).status, 'healthy');
      await server.restart();
      emptyCache(server);
      const corrupt = backend?.corrupt ?? corruptInDirectory(join(server.dataDir, 'storage'));
      for (const kind of ['flip', 'remove'] as const) {
        for (const table of ['few', 'many']) {
          corrupt(table, kind);
          await root.fail5xx(`SELECT max(v) FROM r.${table}`, new RegExp(`${table}/batch-[\\w-]+\\.parquet`));
        }
        assert.equal(await root.value('SELECT count(v) FROM r.fine'), '1500');
        const { status, error } = await check();
        if (kind === 'remove' || !backend?.proxy) {
          assert.equal(status, 'degraded');
          assert.match(
            String(error),
            /^2 of 3 archived files are missing or corrupt; first error: segment \S+\/batch-[\w-]+\.parquet: /,
          );
        }
      }
      await server.stop();
      await backend?.stop();
    });
  }
});
