// Tests outgoing connectors in a cluster with two groups. Ann is in group 1, and Bob in group 0.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import { SECRET } from '../lib/cluster.js';
import { addGroup, type Sharded, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { MockKafka } from '../lib/kafka.js';
import { shardOf, startEightShards } from '../lib/moves.js';
import { test } from '../lib/test.js';
import { Receiver, soon, untilConnector } from '../lib/webhooks.js';

let cluster: Sharded;
let root: Client;
let ann: Client;
let bob: Client;
let shard: number;

const move = (group: number) => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);
const write = (table: string, n: number) =>
  Promise.all(
    [ann, bob].map((user) => user.ok(`INSERT INTO ${table} VALUES (1, ${n}) ON CONFLICT (id) DO UPDATE SET n = ${n}`)),
  );

/** Creates the table NAME.t, and a webhook NAME.hook for it. */
async function createHook(t: TestContext, name: string): Promise<Receiver> {
  const receiver = await Receiver.start(t);
  await root.all(`CREATE NAMESPACE ${name}; CREATE USER TABLE ${name}.t (id INT PRIMARY KEY, n INT);
    CREATE CONNECTOR ${name}.hook FROM TABLE ${name}.t TO WEBHOOK '${receiver.url}' WITH (private = true)`);
  return receiver;
}

before(async () => {
  cluster = await startEightShards({ 'storage.credentials_secret': SECRET });
  const [[zero]] = cluster.groups;
  root = zero.root();
  ann = await zero.createUser('ann');
  bob = await zero.createUser('bob');
  shard = await shardOf(root, 'ann');
  assert.notEqual(await shardOf(root, 'bob'), shard);
  await addGroup(cluster);
  await move(1);
});
after(() => stopGroups(cluster));

test('both groups deliver, and share the state of the connector', async (t) => {
  const receiver = await createHook(t, 'a');
  await write('a.t', 0);
  await untilConnector(cluster.groups[1][0].root(), 'a.hook', { done: 2, lag: 0, state: 'running' });

  receiver.respond = (request) => (request.data.user === 'ann' ? 410 : 200);
  await ann.ok('UPDATE a.t SET n = 1 WHERE id = 1');
  await untilConnector(root, 'a.hook', { state: 'paused', last_error: /410/, lag: 1 });
  await bob.ok('UPDATE a.t SET n = 1 WHERE id = 1');
  await untilConnector(root, 'a.hook', { lag: 2 });

  receiver.respond = () => 200;
  await root.ok('ALTER CONNECTOR a.hook RESUME');
  await untilConnector(root, 'a.hook', { done: 4, lag: 0, state: 'running' });
  receiver.assertOrdered(2, 1);
});

test('last_error is the newest error of any group', async (t) => {
  const receiver = await createHook(t, 'newest');
  let done = 0;
  for (const [user, status] of [
    [bob, 502],
    [ann, 503],
    [bob, 502],
  ] as const) {
    let attempts = 0;
    receiver.respond = () => (attempts++ === 0 ? status : 200);
    await user.ok(`INSERT INTO newest.t VALUES (${++done}, 0)`);
    await untilConnector(root, 'newest.hook', { done, state: 'running', last_error: new RegExp(String(status)) });
  }
});

test('a connector on an existing topic starts and ends in both groups', async (t) => {
  await createHook(t, 'b');
  await write('b.t', 0);
  for (const [start, n, expected] of [
    ['latest', 1, [1, 1]],
    ['earliest', 2, [0, 0, 1, 1, 2, 2]],
  ] as const) {
    const receiver = await Receiver.start(t);
    await root.ok(
      `CREATE CONNECTOR b.c FROM TOPIC b.hook TO WEBHOOK '${receiver.url}' WITH (private = true, start = '${start}')`,
    );
    await write('b.t', n);
    await untilConnector(root, 'b.c', { done: expected.length, lag: 0 });
    assert.deepEqual(receiver.accepted.map((request) => request.data.row.n).sort(), expected);
    await root.ok('DROP CONNECTOR b.c');
    await soon(async () =>
      assert.deepEqual(await root.rows("SELECT 1 FROM system.topic_groups WHERE group_id = 'connector/b.c'"), []),
    );
  }
});

test("a topic's first connector receives the waiting messages of both groups, even if it starts paused", async (t) => {
  const receiver = await Receiver.start(t);
  await root.all(`CREATE NAMESPACE first; CREATE USER TABLE first.t (id INT PRIMARY KEY, n INT);
    CREATE TOPIC first.rows; ALTER TOPIC first.rows ADD SOURCE first.t ON INSERT`);
  await write('first.t', 0);
  await root.ok(`CREATE CONNECTOR first.c FROM TOPIC first.rows TO WEBHOOK '${receiver.url}'
    WITH (private = true, paused = true)`);
  await root.ok('ALTER CONNECTOR first.c RESUME');
  assert.deepEqual((await receiver.until(2)).map((request) => request.data.user).sort(), ['ann', 'bob']);
});

test('retries are reported, and a dead letter stays in its shard', { list: 'qualify' }, async (t) => {
  const receiver = await createHook(t, 'c');
  receiver.respond = (request) => (request.data.user === 'ann' ? 500 : 200);
  await write('c.t', 0);
  await untilConnector(root, 'c.hook', { state: 'retrying', last_error: /500/, done: 1 });
  await root.all("CREATE TOPIC c.dead; ALTER CONNECTOR c.hook SET (dead_letter = 'c.dead', retry_seconds = '1')");
  await untilConnector(root, 'c.hook', { given_up: 1, lag: 0 });
  const letters = await root.objects("CONSUME FROM c.dead GROUP 'g' FROM EARLIEST");
  assert.deepEqual(
    letters.map((letter) => letter.partition_id),
    [1024 + shard],
  );
});

test('webhooks and Kafka receive every change in order across moves and a crash', { list: 'qualify' }, async (t) => {
  const receiver = await createHook(t, 'd');
  const kafka = await MockKafka.start();
  t.after(() => kafka.stop());
  await kafka.call('topic_create', 't', 1, 1);
  await root.ok(`CREATE CONNECTOR d.kafka FROM TABLE d.t TO KAFKA '${kafka.address}' WITH (topic = 't')`);

  let n = -1;
  for (const group of [0, 1, 0, 1]) {
    const seen = receiver.requests.length;
    receiver.respond = (request) => (request.data.user === 'ann' ? undefined : 200);
    await write('d.t', ++n);
    await soon(() => assert.ok(receiver.requests.slice(seen).some((request) => request.status === undefined)));
    receiver.respond = () => 200;
    const moved = move(group); // with a request in progress
    for (let i = 0; i < 10; i++) {
      await write('d.t', ++n);
    }
    await moved;
  }
  await cluster.groups[1][0].kill();
  await cluster.groups[1][0].start();
  await untilConnector(root, 'd.hook', { lag: 0 });
  receiver.assertOrdered(2, n);

  await untilConnector(root, 'd.kafka', { lag: 0 });
  const events = (await kafka.consume('t')).map((message) => JSON.parse(message.payload).data);
  for (const user of ['ann', 'bob']) {
    const values = events.filter((event) => event.user === user).map((event) => event.row.n);
    assert.deepEqual([...new Set(values)], [...Array(n + 1).keys()]);
    assert.equal(values.at(-1), n);
  }
});

test('the erasure of a user in another group is forwarded once', { list: 'qualify' }, async (t) => {
  const receiver = await Receiver.start(t);
  await root.ok(`CREATE CONNECTOR a.gone FROM TOPIC auth.erasures TO WEBHOOK '${receiver.url}' WITH (private = true)`);
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await untilConnector(root, 'a.gone', { done: 1, lag: 0 });
  assert.equal((await receiver.until(1))[0].data.user, 'ann');
});
