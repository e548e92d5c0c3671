// Tests topics in a cluster. Consumers can use any node, and keep their in-flight messages across leader changes.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Auth, createConsumerClient, runConsumer } from '@kalamdb/consumer';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { eventually, full } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

let nodes: Server[];
let service: Client;

interface Delivery {
  partition_id: number;
  offset: number;
  payload: string;
  key: string | null;
  delivery_count: number;
}
const at = (node: Server) =>
  new Client(
    () => node.url,
    () => service.token,
    'worker',
  );
const text = (m: Delivery) => Buffer.from(m.payload, 'base64').toString();

async function call(node: Server, action: string, body: object): Promise<{ messages: Delivery[]; lost: unknown[] }> {
  const reply = await at(node).post(`/v1/api/topics/${action}`, body);
  const responseText = await reply.text();
  assert.equal(reply.status, 200, responseText);
  return JSON.parse(responseText) as { messages: Delivery[]; lost: unknown[] };
}
async function roles(): Promise<{ leader: Server; others: Server[] }> {
  const leader = await findLeader(nodes);
  return { leader, others: nodes.filter((n) => n !== leader) };
}
const inFlight = (topic: string, n: number) =>
  eventually(async () => {
    for (const node of nodes) {
      const sql = `SELECT in_flight FROM system.topic_groups WHERE topic_id = '${topic}'`;
      assert.equal(Number(await node.root().value(sql)), n);
    }
  });

describe('topics in a cluster', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster({ config: { 'cluster.replication_timeout_ms': 20_000 } });
    await (await findLeader(nodes)).root().ok('CREATE NAMESPACE q');
    service = await nodes[0].createUser('worker', 'service');
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('CONSUME on different nodes delivers each message once', async () => {
    await nodes[0].root().ok('CREATE TOPIC q.sql');
    for (const value of ['a', 'b', 'c']) {
      await call(nodes[1], 'publish', { topic_id: 'q.sql', value });
    }
    const offsets = [];
    for (const node of nodes) {
      const messages = await at(node).objects("CONSUME FROM q.sql GROUP 'g' FROM EARLIEST LIMIT 1");
      offsets.push(...messages.map((m) => m.offset));
    }
    assert.deepEqual(offsets.map(Number), [0, 1, 2]);
    await inFlight('q.sql', 3);
  });

  for (const end of ['stop', 'kill'] as const) {
    test(`in-flight messages survive when the leader is ${end === 'stop' ? 'stopped' : 'killed'}`, async () => {
      const topic_id = `q.${end}_held`,
        first = { topic_id, group_id: 'g', consumer_id: 'first' };
      const { leader, others } = await roles();
      await leader.root().ok(`CREATE TOPIC ${topic_id} WITH (fair = ${end === 'kill'})`);
      for (const value of ['a', 'b', 'c']) {
        await call(others[0], 'publish', { topic_id, value });
      }
      assert.equal((await call(others[0], 'consume', { ...first, start: 'Earliest' })).messages.length, 3);
      await inFlight(topic_id, 3);
      const second = call(others[1], 'consume', { ...first, consumer_id: 'second', timeout_seconds: 20 });
      await leader[end]();
      assert.deepEqual((await call(others[0], 'renew', { ...first, messages: [{ offset: 2 }] })).lost, []);
      await call(others[1], 'ack', { ...first, upto_offset: 1 });
      await call(others[0], 'nack', { ...first, offset: 2 });
      assert.deepEqual(
        (await second).messages.map((m) => [text(m), m.delivery_count]),
        [['c', 2]],
      );
      await leader.start();
      await inFlight(topic_id, 1);
    });
  }

  test('a WebSocket consumer stays on its node across leader changes', { timeout: 120_000 }, async () => {
    const {
      leader,
      others: [home, other],
    } = await roles();
    const topic_id = 'q.pushed',
      received: Delivery[] = [];
    const socket = await Socket.open(at(home));
    socket.onMessage = (m) => void received.push(...(m.type === 'topic_messages' ? (m.messages as Delivery[]) : []));
    await leader.root().ok(`CREATE TOPIC ${topic_id}`);
    const consume = { id: 'w', topic_id, group_id: 'g', start: 'Earliest', max_in_flight: 2 };
    socket.send({ type: 'consume', consume });
    let sent = 0;
    const publish = (through: Server) => call(through, 'publish', { topic_id, key: 'k', value: `m${sent++}` });
    const acknowledge = async () => {
      await eventually(() => assert.equal(received.length, sent));
      socket.send({ type: 'ack', id: 'w', upto_offset: sent - 1 });
      await socket.find((m) => m.type === 'ack_done' && m.acknowledged_offset === sent - 1);
    };
    const transferLeadership = (node: Server) =>
      eventually(async () => {
        await home.root().ok(`CLUSTER TRANSFER LEADER ${nodes.indexOf(node) + 1}`);
        assert.equal(await findLeader(nodes), node);
      });
    for (const change of [() => transferLeadership(home), () => transferLeadership(other), () => other.kill()]) {
      await publish(other);
      await inFlight(topic_id, 1);
      await change();
      await acknowledge();
    }
    await other.start();
    await publish(home);
    await inFlight(topic_id, 1);
    assert.deepEqual(
      socket.messages.filter((m) => m.type === 'error' || m.error),
      [],
    );
    await socket.close(); // the closed consumer's in-flight message goes to the next consumer immediately
    const { messages } = await call(home, 'consume', { topic_id, group_id: 'g', timeout_seconds: 20 });
    assert.deepEqual(
      received.map((m) => [text(m), m.key, m.delivery_count]),
      [0, 1, 2, 3].map((i) => [`m${i}`, 'k', 1]),
    );
    assert.deepEqual(
      messages.map((m) => [text(m), m.delivery_count]),
      [['m3', 2]],
    );
  });

  test("a follower's WebSocket consumer receives the actor and the cause", { timeout: 120_000 }, async () => {
    const {
      leader,
      others: [home],
    } = await roles();
    await leader.root().all(`CREATE USER TABLE q.acted (n INT); CREATE TOPIC q.acts; CREATE USER subject;
      ALTER TOPIC q.acts ADD SOURCE q.acted ON INSERT; EXECUTE AS USER 'subject' (INSERT INTO q.acted VALUES (1))`);
    const socket = await Socket.open(at(home));
    socket.send({ type: 'consume', consume: { id: 'w', topic_id: 'q.acts', group_id: 'g', start: 'Earliest' } });
    const { messages } = await socket.find((m) => m.type === 'topic_messages');
    assert.match(JSON.stringify(messages), /"actor":"root","cause":"write"/);
    await socket.close();
  });

  test('SDK workers survive a rolling restart and a killed leader', { timeout: 600_000 }, async () => {
    await nodes[0].root().all(`CREATE TABLE q.jobs (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');
      CREATE TABLE q.done (id INT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
      CREATE TOPIC q.work WITH (visibility_timeout_seconds = 3); ALTER TOPIC q.work ADD SOURCE q.jobs ON INSERT`);
    const stop = new AbortController(),
      errors: unknown[] = [];
    const recordError = ({ error }: { error: unknown }) => void errors.push(error);
    const clients = nodes.map((_, i) =>
      createConsumerClient({
        url: [...nodes.slice(i), ...nodes.slice(0, i)].map((n) => n.url),
        auth: Auth.jwt(service.token),
      }),
    );
    const workers = clients.map((client, i) =>
      runConsumer<{ id: number }>({
        client,
        name: `worker ${i}`,
        topic: 'q.work',
        groupId: 'g',
        start: 'earliest',
        concurrency: 4,
        stopSignal: stop.signal,
        onRetry: recordError,
        onError: recordError,
        onConnectionRetry: recordError,
        onChange: (ctx, { data }) => ctx.once((tx) => tx.sql`INSERT INTO q.done VALUES (${data.id})`),
      }),
    );
    let n = 0;
    const add = async (count = full ? 2000 : 60) => {
      await clients[0].query(`INSERT INTO q.jobs SELECT i FROM generate_series(${n + 1}, ${(n += count)}) g(i)`, [], {
        idempotencyKey: `up to ${n}`,
      });
    };
    const ready = (node: Server) =>
      eventually(async () => assert.equal((await fetch(`${node.url}/health/ready`)).status, 200));
    for (const node of nodes) {
      await add();
      await node.restart();
      await ready(node);
    }
    const { leader, others } = await roles();
    await add();
    await leader.kill();
    await add();
    const done = 'SELECT COUNT(*), COUNT(DISTINCT id) FROM q.done';
    await eventually(async () => assert.deepEqual(await others[0].root().rows(done), [[`${n}`, `${n}`]]), 300_000);
    stop.abort();
    await Promise.all(workers);
    await Promise.all(clients.map((client) => client.disconnect()));
    // A three-second lease can expire while there is no leader. Another worker then receives the message, which is
    // still processed exactly once.
    assert.deepEqual(
      errors.filter((error) => (error as { sqlstate?: string }).sqlstate !== '55P03'),
      [],
    );
    await leader.start();
  });
});
