// Tests a vector index over rows in a slow storage. Only the searches that need those rows may wait.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { flush } from '../lib/cold.js';
import { startS3 } from '../lib/objectstores.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { FaultyStore } from '../lib/faultystore.js';

const random = seeded('vector remote');
const literal = (value: unknown) => `'${JSON.stringify(value)}'`;

test('a search that waits for a remote file does not block other searches', { timeout: 300_000 }, async () => {
  const store = await startS3();
  const proxy = await FaultyStore.start(String(store.config.endpoint));
  const server = await Server.start({
    env: { KALAMDB_STORAGE_CREDENTIALS_SECRET: 'a-secret-of-at-least-32-bytes-for-tests' },
    config: { 'storage.cache_bytes': 0, 'storage.cold_cache_bytes': 0, 'storage.resident_bytes': 0 },
  });
  const root = server.root();
  let next = 0;
  const insert = async (x: number, y: number, n: number) => {
    const noise = () => Math.fround(random.next() / 100);
    const rows = Array.from({ length: n }, () => `(${next++}, '[${x + noise()}, ${y + noise()}, ${noise()}]')`);
    await root.ok(`INSERT INTO v.t VALUES ${rows}`);
  };
  const nearest = async (at: string) =>
    (await root.rows(`SELECT id FROM v.t ORDER BY e <=> '${at}' LIMIT 5`)).map(([id]) => Number(id));
  await root.ok(
    `CREATE STORAGE far TYPE ${store.type} BUCKET '${store.bucket}/v/' ` +
      `CREDENTIALS ${literal(store.credentials)} CONFIG ${literal({ ...store.config, endpoint: proxy.endpoint })}`,
  );
  await root.all(`CREATE NAMESPACE v;
    CREATE TABLE v.t (id BIGINT PRIMARY KEY, e EMBEDDING(3)) WITH (TYPE = 'SHARED', STORAGE_ID = 'far');
    CREATE TABLE v.other (id BIGINT PRIMARY KEY) WITH (TYPE = 'SHARED', STORAGE_ID = 'far');
    INSERT INTO v.other SELECT i FROM generate_series(1, 1000) s(i)`);
  await flush(root, 'v.other');
  // Evicts the cached file of v.t by reading another table's file.
  const evictCache = () => root.value('SELECT sum(id) FROM v.other');
  await insert(1, 0, 5000);
  await flush(root, 'v.t');
  await insert(0, 1, 500);
  await root.message('CREATE INDEX ON v.t USING hnsw (e vector_cosine_ops)');
  const reads = async (at: string) => {
    const before = proxy.reads;
    assert.equal((await nearest(at)).length, 5);
    return proxy.reads - before;
  };
  await eventually(async () => assert.equal(await reads('[0, 1, 0]'), 0));
  await evictCache();
  assert.ok((await reads('[1, 0, 0]')) > 0);
  await evictCache();

  await proxy.inject({ kind: 'stall' });
  let waits = true;
  const { length: requestsBefore } = proxy.requests;
  const far = nearest('[1, 0, 0]').finally(() => (waits = false));
  await eventually(() => assert.ok(proxy.requests.length > requestsBefore));
  for (let i = 0; i < 5; i++) {
    // inserts enough rows that the index's graph is extended while the storage stalls
    await insert(0, 1, 400);
    assert.ok((await nearest('[0, 1, 0]')).every((id) => id >= 5000));
  }
  assert.ok(waits);
  await proxy.heal();
  assert.ok((await far).every((id) => id < 5000));
  await server.stop();
  await proxy.stop();
  await store.stop();
});
