// Tests round-robin delivery to consumer groups and connectors.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Receiver, soon, untilConnector } from '../lib/webhooks.js';

const clock = adjustableClock();
let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({ env: clock.env });
  root = server.root();
  ann = await server.createUser('ann');
  await root.ok('CREATE NAMESPACE f');
});
after(() => server.stop());

const create = (name: string, partitions = 1) =>
  root.all(`CREATE USER TABLE f.${name}_rows (id INT PRIMARY KEY, body TEXT);
    CREATE TOPIC f.${name} PARTITIONS ${partitions} WITH (fair = true);
    ALTER TOPIC f.${name} ADD SOURCE f.${name}_rows ON INSERT`);
const insert = (user: Client, name: string, from: number, to: number) =>
  user.ok(`INSERT INTO f.${name}_rows SELECT i, '' FROM generate_series(${from}, ${to}) AS g(i)`);
const consume = (name: string, limit: number) =>
  root.objects(`CONSUME FROM f.${name} GROUP 'g' FROM EARLIEST LIMIT ${limit}`);
const offsets = async (name: string, limit: number) => (await consume(name, limit)).map((m) => Number(m.offset));

test("a message behind 100,000 of another user's is among the next two, also after a crash", {
  singleGroup: 'topic order',
}, async (t) => {
  await create('a');
  for (let i = 0; i < 100_000; i += 10_000) {
    await insert(root, 'a', i, i + 9999);
  }
  await insert(ann, 'a', 1, 2);
  assert.deepEqual(await offsets('a', 2), [0, 100_000]);
  await root.ok("ACK f.a GROUP 'g' UPTO OFFSET 100000");
  await server.kill();
  await server.start();
  assert.deepEqual([await offsets('a', 1), await offsets('a', 1)], [[1], [100_001]]);

  const receiver = await Receiver.start(t);
  receiver.respond = () => (receiver.requests.length < 2 ? 200 : undefined);
  await root.ok(`CREATE CONNECTOR f.hook FROM TOPIC f.a TO WEBHOOK '${receiver.url}'
    WITH (private = true, start = 'earliest', concurrency = 1)`);
  await soon(() => assert.equal(receiver.requests[1]?.data.user, 'ann'));
  await root.ok('DROP CONNECTOR f.hook');
});

test("a redelivery uses its user's turn, and UPTO does not cover a prefetched batch", {
  singleGroup: 'topic order',
}, async () => {
  await create('b');
  await insert(root, 'b', 0, 4);
  await insert(ann, 'b', 5, 9);
  assert.deepEqual(await offsets('b', 2), [0, 5]);
  assert.deepEqual(await offsets('b', 4), [1, 2, 6, 7]);
  await root.ok("ACK f.b GROUP 'g' UPTO OFFSET 5");
  assert.match(await root.message("ACK f.b GROUP 'g' UPTO OFFSET 5"), /holds no message at offset 5/);
  await root.all("NACK f.b GROUP 'g' OFFSET 2; NACK f.b GROUP 'g' OFFSET 1");
  assert.deepEqual(await offsets('b', 2), [1, 8]);

  await root.fail('ALTER TOPIC f.b SET (fair = 2)', undefined, /true or false/);
  await root.ok('ALTER TOPIC f.b SET (fair = false)');
  assert.deepEqual(await offsets('b', 2), [2, 3]);
  await root.all("ALTER TOPIC f.b SET (fair = true); NACK f.b GROUP 'g' OFFSET 3");
  assert.deepEqual(await offsets('b', 10), [3, 4, 9]);
});

test('UPTO does not cover the batch in which its message has returned to the same consumer', {
  singleGroup: 'topic order',
}, async () => {
  await create('r');
  await root.ok('ALTER TOPIC f.r SET (visibility_timeout_seconds = 3600)');
  const status = (column: string) => root.value(`SELECT ${column} FROM system.topic_groups WHERE topic_id = 'f.r'`);
  await insert(root, 'r', 0, 1);
  await insert(ann, 'r', 2, 2);
  assert.deepEqual(await offsets('r', 2), [0, 2]);
  await clock.advance({ hours: 1 }, server);
  assert.equal(Number(await status('in_flight')), 0);
  assert.deepEqual(await offsets('r', 3), [0, 1, 2]);
  await root.ok("ACK f.r GROUP 'g' UPTO OFFSET 2");
  assert.equal(await status('lag'), '1');
  await clock.advance({ hours: 1 }, server);
  assert.deepEqual(await offsets('r', 3), [1]);
});

test("after a truncated batch, each user's first message is next", { singleGroup: 'topic order' }, async () => {
  await create('e');
  for (let id = 0; id < 7; id++) {
    await root.ok(`INSERT INTO f.e_rows VALUES (${id}, repeat('x', 2000000))`);
  }
  await insert(ann, 'e', 7, 7);
  const take = async () => {
    const body = { topic_id: 'f.e', group_id: 'g', consumer_id: 'c', start: 'Earliest', limit: 100 };
    const response = await root.post('/v1/api/topics/consume', body);
    return ((await response.json()) as { messages: { offset: number }[] }).messages.map((m) => m.offset);
  };
  assert.deepEqual(await take(), [0, 1, 2, 3, 4]);
  await root.ok("NACK f.e GROUP 'g' CONSUMER 'c' OFFSET 0");
  assert.deepEqual(
    [await take(), await take()],
    [
      [0, 7],
      [5, 6],
    ],
  );
});

test('partitions take turns across requests', async () => {
  await create('c', 3);
  await root.all("PUBLISH TO f.c VALUE '1';".repeat(9));
  const partitions = new Set();
  for (let i = 0; i < 3; i++) {
    partitions.add((await consume('c', 1))[0]!.partition_id);
  }
  assert.equal(partitions.size, 3);
  await root.fail("ACK f.c GROUP 'g' UPTO OFFSET 0", undefined, /must specify the message's partition/);
});

test('after a restart, UPTO covers only the message that it names', { singleGroup: 'topic order' }, async () => {
  await create('d');
  await insert(root, 'd', 0, 1);
  await insert(ann, 'd', 2, 2);
  assert.deepEqual([await offsets('d', 2), await offsets('d', 1)], [[0, 2], [1]]);
  await server.restart();
  const identity = { topic_id: 'f.d', group_id: 'g', consumer_id: 'c' };
  const messages = [0, 1, 2].map((offset) => ({ partition_id: 0, offset }));
  await (await root.post('/v1/api/topics/renew', { ...identity, messages })).text();
  await (await root.post('/v1/api/topics/ack', { ...identity, upto_offset: 2 })).text();
  assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'f.d'"), '2');
});

test('a flood evicts only its own messages, and a restore preserves the gaps', async (t) => {
  const receiver = await Receiver.start(t);
  await root.all(`CREATE NAMESPACE e; CREATE USER TABLE e.t (id INT PRIMARY KEY, body TEXT);
    CREATE TOPIC e.log; ALTER TOPIC e.log ADD SOURCE e.t ON INSERT;
    CREATE CONNECTOR e.hook FROM TOPIC e.log TO WEBHOOK '${receiver.url}' WITH (private = true, paused = true)`);
  await ann.ok("INSERT INTO e.t VALUES (0, '')");
  await root.ok("INSERT INTO e.t SELECT i, repeat('x', 10000) FROM generate_series(1, 20) AS g(i)");
  // Dropping a topic starts a sweep.
  await root.all('ALTER TOPIC e.log SET (retention_bytes = 50000); CREATE TOPIC e.other');
  await root.ok('DROP TOPIC e.other');
  await untilConnector(root, 'e.hook', { lost: 16, lag: 5 });

  const totals = () => root.rows("SELECT messages, bytes, lag FROM system.topics WHERE topic_id = 'e.log'");
  const runJob = async (sql: string) =>
    assert.equal((await awaitJob(root, /Job ID: (\S+)$/.exec(await root.message(sql))![1]!)).status, 'completed');
  const [original, backup] = [await totals(), `${makeTempDir()}/backup`];
  await runJob(`BACKUP DATABASE e TO '${backup}'`);
  await root.ok('DROP NAMESPACE e CASCADE');
  await runJob(`RESTORE DATABASE e FROM '${backup}'`);
  assert.deepEqual(await totals(), original);

  await root.ok('ALTER CONNECTOR e.hook RESUME');
  await untilConnector(root, 'e.hook', { done: 5, lag: 0 });
  assert.deepEqual(new Set(receiver.requests.map(({ data }) => data.row.id)), new Set([0, 17, 18, 19, 20]));
  await root.ok("ALTER TOPIC e.log SET GROUP 'connector/e.hook' EARLIEST");
  await untilConnector(root, 'e.hook', { done: 10, lag: 0 });
});

test('after a restart, UPTO does not cover a later batch that has the same message', {
  singleGroup: 'topic order',
}, async () => {
  await create('restarted');
  await insert(root, 'restarted', 0, 1);
  await insert(ann, 'restarted', 2, 2);
  assert.deepEqual(await offsets('restarted', 2), [0, 2]);
  await server.restart();
  assert.deepEqual(await offsets('restarted', 3), [0, 1, 2]);
  await root.ok("ACK f.restarted GROUP 'g' UPTO OFFSET 2");
  await server.restart();
  assert.deepEqual(await offsets('restarted', 3), [0, 1]);
});

test('a batch stays uncertain after the visibility timeout, and UPTO then gets single messages', {
  singleGroup: 'topic order',
  list: 'test-long',
}, async () => {
  await root.all(`CREATE USER TABLE f.late_rows (id INT PRIMARY KEY, body TEXT);
    CREATE TOPIC f.late WITH (fair = true, visibility_timeout_seconds = 1);
    ALTER TOPIC f.late ADD SOURCE f.late_rows ON INSERT`);
  await insert(root, 'late', 0, 1);
  await insert(ann, 'late', 2, 2);
  assert.deepEqual(await offsets('late', 2), [0, 2]);
  await server.restart();
  for (let i = 0; i < 2; i++) {
    await soon(async () => assert.deepEqual(await offsets('late', 3), [0, 1, 2]));
  }

  await root.ok("ACK f.late GROUP 'g' UPTO OFFSET 2");
  for (const offset of [0, 1]) {
    await soon(async () => assert.deepEqual(await offsets('late', 3), [offset]));
    await root.ok(`ACK f.late GROUP 'g' UPTO OFFSET ${offset}`);
  }
  await insert(root, 'late', 3, 4);
  assert.deepEqual(await offsets('late', 3), [3, 4]);
});
