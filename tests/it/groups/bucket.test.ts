// Tests a bucket as storage.local_url.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import { addGroup, stopGroups } from '../lib/groups.js';
import { shardOf, startEightShards } from '../lib/moves.js';
import { type ObjectStore, startGcs, startS3 } from '../lib/objectstores.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { soon } from '../lib/webhooks.js';

const SCHEMA = 'CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, f FILE)';
const READ = 'SELECT id FROM a.t ORDER BY id';
const settingsOf = (store: ObjectStore, scheme: string) => ({
  'storage.local_url': `${scheme}://${store.bucket}/db`,
  'storage.local_credentials': JSON.stringify(store.credentials),
  'storage.local_config': JSON.stringify(store.config),
});

test('a bucket takes over the files of the data directory', async (t) => {
  const store = await startGcs();
  t.after(() => store.stop());
  const server = await Server.start();
  const root = server.root();
  await root.all(`${SCHEMA}; INSERT INTO a.t (id) VALUES (1)`);
  await flush(root, 'a.t');

  const settings = settingsOf(store, 'gs');
  server.configure({ ...settings, 'storage.local_credentials': '' });
  await assert.rejects(server.restart(), /storage.local_url.*CREDENTIALS must have/);
  server.configure({ ...settings, 'storage.local_credentials': JSON.stringify(store.wrong) });
  await assert.rejects(server.start());
  server.configure(settings);
  await server.start();

  await root.ok('INSERT INTO a.t (id) VALUES (2)');
  await flush(root, 'a.t');
  assert.deepEqual(await root.rows(READ), [[1], [2]]);
  assert.equal((await store.objects('db/')).filter((key) => key.endsWith('.parquet')).length, 2);
  assert.equal(existsSync(`${server.dataDir}/storage`), false);
  assert.equal((await root.rows('STORAGE CHECK local EXTENDED'))[0][1], 'healthy');
  assert.equal(await root.value('SELECT base_directory FROM system.storages'), settings['storage.local_url']);
  await root.fail("ALTER STORAGE local SET CONFIG '{}'", undefined, /storage.local_config/);
  await server.stop();
});

test('groups share a bucket', { list: 'qualify' }, async (t) => {
  const store = await startS3();
  const cluster = await startEightShards(settingsOf(store, 's3'));
  t.after(() => stopGroups(cluster).finally(() => store.stop()));
  const [[zero]] = cluster.groups;
  const root = zero.root();
  const ann = await zero.createUser('ann');
  await root.all(SCHEMA);
  await uploadOk(ann, 'INSERT INTO a.t VALUES (1, FILE("f"))', { f: 'content' });
  await flush(root, 'a.t');

  const [one] = await addGroup(cluster);
  await soon(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`));
  const file = await reference(ann, 'SELECT f FROM a.t');
  const response = await download(ann, one.url, 'a.t', { ...file, at: storedName(file) });
  assert.equal(await response.text(), 'content');

  assert.notDeepEqual(await store.objects('db/'), []);
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await soon(async () => assert.deepEqual(await store.objects('db/'), []));
  const backup = jobOf(await root.message("BACKUP DATABASE TO 'storage://local/monday'"))!;
  assert.equal((await awaitJob(root, backup)).status, 'completed');
  assert.notDeepEqual(await store.objects('db/monday'), []);
});
