// Tests the conditions under which a group may join a sharded cluster.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SECRET } from '../lib/cluster.js';
import { masterKey } from '../lib/encryption.js';
import { addGroup, launchGroup, type Sharded, startGroups, stopGroups, untilActive } from '../lib/groups.js';
import { MockKafka } from '../lib/kafka.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';

const untilLogged = (node: Server, text: RegExp) => eventually(() => assert.match(node.log(), text));

test('a former single server accepts a group once it has sharding and no incoming connectors', async (t) => {
  const kafka = await MockKafka.start();
  t.after(() => kafka.stop());
  await kafka.call('topic_create', 't', 1, 1);
  const config = { 'storage.credentials_secret': SECRET };
  const connector = `CREATE CONNECTOR a.source FROM KAFKA '${kafka.address}' TO TABLE a.s WITH (topic = 't')`;
  const single = await Server.start({ config });
  await single
    .root()
    .all('CREATE NAMESPACE a; CREATE SHARED TABLE a.s (id INT PRIMARY KEY); INSERT INTO a.s VALUES (1)');
  await single.root().ok(connector);
  await single.root().ok("CREATE CONNECTOR a.hook FROM TABLE a.s TO WEBHOOK 'https://hook.invalid/'");
  await single.stop();

  const cluster: Sharded = {
    groups: [],
    config: { ...config, 'auth.jwt_secret': SECRET, 'storage.local_url': makeStorageDir() },
  };
  const [first] = await addGroup(cluster, 1, { dataDir: single.dataDir });
  const [second] = await launchGroup(cluster, 1, 1);
  cluster.groups.push([second]);
  await untilLogged(second, /requests of other groups are accepted only after CLUSTER ENABLE SHARDING/);
  await first.root().ok('CLUSTER ENABLE SHARDING');
  await untilLogged(second, /does not support incoming connectors/);
  await first.root().ok('DROP CONNECTOR a.source');
  await untilActive([second], 1);

  assert.deepEqual(await second.root().rows('SELECT id FROM a.s'), [[1]]);
  assert.equal(await second.root().value('SELECT count(*) FROM system.shards'), '256');
  await assert.rejects(first.root().ok(connector), /does not support incoming connectors/);
  await stopGroups(cluster);
});

test('a group cannot join without the same master key', async () => {
  const cluster = await startGroups([1], { 'encryption.master_key': masterKey('a') });
  for (const key of ['', masterKey('b')]) {
    const [node] = await launchGroup(cluster, 1, 1, { config: { 'encryption.master_key': key } });
    await untilLogged(node, /set the same encryption.master_key/);
    await node.stop();
  }
  assert.deepEqual(await cluster.groups[0][0].root().rows('SELECT group_id::int FROM system.raft_groups'), [[0]]);
  await stopGroups(cluster);
});

test('a node of a cluster with several groups does not start without storage.local_url', async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const [[zero]] = cluster.groups;
  zero.configure({ 'storage.local_url': '' });
  await assert.rejects(zero.restart(), /storage.local_url must be set/);
  zero.configure(cluster.config);
  await zero.start();
});
