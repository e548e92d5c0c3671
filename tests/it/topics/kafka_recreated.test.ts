// Tests that an incoming connector stops if its Kafka topic was recreated. The mock broker cannot delete a topic, so
// another broker takes its place.
//
// Options: { singleGroup: 'rejected statement' }
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { pipeline } from 'node:stream';
import type { TestContext } from 'node:test';
import { hasTopicIds, MockKafka } from '../lib/kafka.js';
import { Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';
import { untilConnector } from '../lib/webhooks.js';

const RECREATED = { state: 'failed', last_error: /topic was recreated.*RESUME.*SKIP/ };
const LARGE = `0|{"n": 1, "padding": "${'x'.repeat(900_000)}"}`; // the mock broker retains five of these

/** Starts a server, and two brokers whose topic t has two partitions. */
async function setUp(t: TestContext) {
  const [old, recreated, server] = await Promise.all([MockKafka.start(), MockKafka.start(), Server.start()]);
  t.after(() => server.stop().finally(() => [old, recreated].map((kafka) => kafka.stop())));
  await Promise.all([old, recreated].map((kafka) => kafka.call('topic_create', 't', 2, 1)));
  const root = server.root();
  await root.all('CREATE NAMESPACE k; CREATE TOPIC k.dead; CREATE SHARED TABLE k.t (n INT NOT NULL)');
  return {
    old,
    recreated,
    root,
    create: (options: string) =>
      root.ok(`CREATE CONNECTOR k.c FROM KAFKA '${old.address}' TO TABLE k.t WITH (topic = 't', ${options})`),
    use: (kafka: MockKafka) => root.ok(`ALTER CONNECTOR k.c SET (brokers = '${kafka.address}')`),
    until: (expected: Parameters<typeof untilConnector>[2]) => untilConnector(root, 'k.c', expected),
    numbers: async () => (await root.rows('SELECT n FROM k.t ORDER BY n')).join(),
  };
}

/** Appends a message for each number to a partition. */
function send(kafka: MockKafka, partition: number, ...numbers: number[]): Promise<void> {
  return kafka.produce(
    't',
    numbers.map((n) => ({ n })),
    '-p',
    `${partition}`,
  );
}

describe('a recreated Kafka topic', { concurrency: true }, () => {
  for (const [length, numbers] of Object.entries({ shorter: [11], 'as long': [11, 12], longer: [11, 12, 13] })) {
    const list = longIf(length !== 'longer');
    test(`stops the connector if it is ${length}, and SKIP reads all partitions again`, { list }, async (t) => {
      const { old, recreated, root, create, use, until, numbers: stored } = await setUp(t);
      await Promise.all([send(old, 1, 1), send(recreated, 0, ...numbers), send(recreated, 1, 21, 22)]);
      await create("dead_letter = 'k.dead'");
      await until({ done: 1 });
      await send(old, 0, 2, 3);
      await until({ done: 3 });

      await use(recreated);
      await until({ ...RECREATED, done: 3 });
      await root.ok('ALTER CONNECTOR k.c SKIP');
      await until({ state: 'running', done: 5 + numbers.length, lag: 0 });
      assert.equal(await stored(), `1,2,3,${numbers},21,22`);
    });
  }

  test("stops a connector with start = 'latest' that has applied nothing", async (t) => {
    const { old, recreated, root, create, use, until, numbers } = await setUp(t);
    await Promise.all([send(old, 1, 1), send(recreated, 1, 11, 12)]);
    await create("start = 'latest'");
    await use(recreated);
    await until({ ...RECREATED, done: 0 });

    await send(old, 1, 2);
    await use(old);
    await root.ok('ALTER CONNECTOR k.c RESUME');
    await until({ state: 'running', done: 1 });
    assert.equal(await numbers(), '2');
  });

  test('stops a connector that reconnects by itself', { list: 'test-long' }, async (t) => {
    const { old, recreated, create, until, numbers } = await setUp(t);
    await Promise.all([send(old, 0, 1, 2), send(recreated, 0, 11, 12, 13)]);
    await create("start = 'earliest'");
    await until({ done: 2 });

    const portOf = (kafka: MockKafka) => Number(kafka.address.split(':')[1]);
    await old.call('broker_set_down', 1);
    await until({ state: 'retrying' });
    const proxy = createServer((socket) => pipeline(socket, connect(portOf(recreated), '127.0.0.1'), socket, () => {}));
    t.after(() => proxy.close());
    await once(proxy.listen(portOf(old), '127.0.0.1'), 'listening');
    await until({ ...RECREATED, done: 2 });
    assert.equal(await numbers(), '1,2');
  });

  if (hasTopicIds()) {
    test('is recognized by its id if no message can be compared', async (t) => {
      const { recreated, create, use, until } = await setUp(t);
      await send(recreated, 0, 11);
      await create("start = 'latest'");
      await use(recreated);
      await until({ ...RECREATED, done: 0 });
    });
  } else {
    test('stops the connector if its last message is missing, and SKIP keeps the offsets', async (t) => {
      const { old, root, create, until, numbers } = await setUp(t);
      await Promise.all([old.produce('t', [LARGE], '-p', '0'), send(old, 1, 7)]);
      await create("start = 'latest'");
      await root.ok('ALTER CONNECTOR k.c PAUSE');
      await old.produce('t', Array(5).fill(LARGE), '-p', '0');
      await root.ok('ALTER CONNECTOR k.c RESUME');
      await until({ state: 'failed', done: 0, last_error: /cannot verify.*recreate the connector.*RESUME.*SKIP$/ });

      await root.ok('ALTER CONNECTOR k.c SKIP');
      await until({ state: 'running', done: 5, lag: 0 });
      assert.equal(await numbers(), '1,1,1,1,1');
    });
  }

  test('stops the connector if the checked offset has expired in the new topic', { list: 'test-long' }, async (t) => {
    const { old, recreated, create, use, until } = await setUp(t);
    await Promise.all([
      send(old, 1, 1),
      send(recreated, 1, 21),
      recreated.produce('t', Array(6).fill(LARGE), '-p', '0'),
    ]);
    await send(old, 0, 2);
    await create("start = 'latest'");
    await use(recreated);
    await until({ state: 'failed', done: 0, last_error: /topic was recreated/ });
  });

  test('is not suspected if Kafka has deleted only messages that were applied', async (t) => {
    const { old, root, create, until } = await setUp(t);
    await old.produce('t', [LARGE], '-p', '0');
    await create("start = 'earliest'");
    await until({ done: 1 });
    await root.ok('ALTER CONNECTOR k.c PAUSE');
    await old.produce('t', Array(5).fill(LARGE), '-p', '0');
    await root.ok('ALTER CONNECTOR k.c RESUME');
    await until({ state: 'running', done: 6 });
  });
});
