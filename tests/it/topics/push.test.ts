// Tests topic consumers on a WebSocket. Messages are pushed up to a credit limit, and a worker that disconnects
// releases its messages.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({});
  root = server.root();
  await root.message('CREATE NAMESPACE work');
});
after(async () => {
  await server.stop();
});

interface TopicMessage {
  partition_id: number;
  offset: number;
  payload: string;
  delivery_count: number;
}
interface Push {
  type: string;
  messages: TopicMessage[];
}
const text = (m: TopicMessage) => Buffer.from(m.payload, 'base64').toString();

class Worker {
  readonly got: TopicMessage[] = [];
  private constructor(
    readonly socket: Socket,
    readonly id: string,
  ) {}
  static async start(topic_id: string, options: object = {}, as = root): Promise<Worker> {
    const socket = await Socket.open(as, { path: '/v1/ws?compress=false' });
    const worker = new Worker(socket, 'w');
    socket.onMessage = (m) => {
      if (m.type === 'topic_messages') {
        worker.got.push(...(m as unknown as Push).messages);
      }
    };
    socket.send({ type: 'consume', consume: { id: 'w', topic_id, group_id: 'g', start: 'Earliest', ...options } });
    await socket.find((m) => m.type === 'consume_ack' && m.id === 'w');
    return worker;
  }
  async has(n: number): Promise<TopicMessage[]> {
    await eventually(() => assert.ok(this.got.length >= n, `${this.got.length} of ${n} messages`));
    return this.got;
  }
  async ack(m: TopicMessage, target: object = { upto_offset: m.offset }): Promise<Record<string, unknown>> {
    const from = this.socket.messages.length;
    this.socket.send({ type: 'ack', id: 'w', partition_id: m.partition_id, ...target });
    return this.socket.find((a) => a.type === 'ack_done', from);
  }
}
const publish = (topic: string, ...values: string[]) =>
  root.all(values.map((v) => `PUBLISH TO ${topic} VALUE '${v}'`).join(';'));

test("two workers of a group share the messages, and a killed worker's messages go to the other", async () => {
  // The leases outlast the test, so only the disconnection can release the messages.
  await root.message('CREATE TOPIC work.shared PARTITIONS 4 WITH (visibility_timeout_seconds = 3600)');
  const workers = [
    await Worker.start('work.shared', { max_in_flight: 30 }),
    await Worker.start('work.shared', { max_in_flight: 30 }),
  ] as const;
  const values = Array.from({ length: 50 }, (_, i) => `m${i}`);
  for (let i = 0; i < 50; i += 10) {
    await publish('work.shared', ...values.slice(i, i + 10));
  }
  const all = () => workers.flatMap((w) => w.got.map(text));
  await eventually(() => assert.equal(all().length, 50));
  assert.deepEqual(all().sort(), [...values].sort(), 'each message is delivered once');
  const [dead, alive] = workers;
  const lost = dead.got.map(text);
  assert.ok(lost.length >= 20, 'the other worker holds at most 30');
  dead.socket.drop();
  for (const m of [...alive.got]) {
    await alive.ack(m, { offset: m.offset });
  }
  await alive.has(50);
  assert.deepEqual(
    alive.got
      .slice(50 - lost.length)
      .map(text)
      .sort(),
    lost.sort(),
  );
  assert.ok(alive.got.slice(50 - lost.length).every((m) => m.delivery_count === 2));
  await alive.socket.close();
});

test('a worker never holds more than its credit, and acknowledgments survive a restart', async () => {
  await root.message('CREATE TOPIC work.credit');
  const worker = await Worker.start('work.credit', { max_in_flight: 2 });
  await publish('work.credit', 'a', 'b', 'c', 'd', 'e');
  const [a, b] = (await worker.has(2)) as [TopicMessage, TopicMessage];
  await settle(server);
  await worker.socket.ping();
  assert.deepEqual(worker.got.map(text), ['a', 'b']);
  assert.deepEqual(await worker.ack(b, { offset: b.offset }), {
    type: 'ack_done',
    id: 'w',
    partition_id: 0,
    acknowledged_offset: -1,
  });
  await worker.has(3);
  await settle(server);
  await worker.socket.ping();
  assert.deepEqual(worker.got.map(text), ['a', 'b', 'c']);
  assert.equal((await worker.ack(a)).acknowledged_offset, 1);
  await worker.has(4);
  const invalid = await worker.ack({ ...a, partition_id: 7 });
  assert.match(invalid.error as string, /has no partition 7/);
  await server.restart();
  const next = await Worker.start('work.credit');
  assert.deepEqual((await next.has(3)).map(text), ['c', 'd', 'e']);
  await next.socket.close();
});

test('a message whose lease expires is redelivered to a worker that has no credit left', async () => {
  await root.message('CREATE TOPIC work.forgotten WITH (visibility_timeout_seconds = 1)');
  await publish('work.forgotten', 'a', 'b', 'c');
  const gone = await Worker.start('work.forgotten');
  await gone.has(3);
  gone.socket.drop();
  // The dropped worker's messages b and c can be redelivered immediately.
  const worker = await Worker.start('work.forgotten', { max_in_flight: 1 });
  await worker.has(2);
  await worker.socket.close();
});

test('a message is redelivered after a nack, and an unsubscribed consumer receives nothing', async () => {
  await root.message('CREATE TOPIC work.back');
  const worker = await Worker.start('work.back');
  await publish('work.back', 'a');
  await worker.has(1);
  worker.socket.send({ type: 'nack', id: 'w', offset: 0 });
  assert.equal((await worker.has(2))[1]!.delivery_count, 2);
  const other = await Worker.start('work.back');
  worker.socket.unsubscribe('w');
  assert.equal((await other.has(1))[0]!.delivery_count, 3);
  await publish('work.back', 'b');
  await other.has(2);
  assert.equal(worker.got.length, 2);
  await worker.socket.close();
  await other.socket.close();
});

test('a worker that does not read gets no more messages, and loses its leases with its role', async () => {
  await root.message('CREATE TOPIC work.slow');
  await root.message("CREATE USER 'bot' WITH PASSWORD 'Secret123!x' ROLE 'service'");
  const slow = await Worker.start('work.slow', { max_in_flight: 1000 }, await server.login('bot', 'Secret123!x'));
  slow.socket.ws.pause();
  const value = 'x'.repeat(100_000);
  for (let i = 0; i < 200; i++) {
    await root.ok('PUBLISH TO work.slow VALUE $1', [`${i} ${value}`]);
  }
  const other = await Worker.start('work.slow', { max_in_flight: 1000 });
  // Another worker gets messages, although the slow worker's in-flight limit would allow it to take them all.
  await other.has(1);
  await root.message("ALTER USER 'bot' SET ROLE 'user'");
  slow.socket.ws.resume();
  await slow.socket.find((m) => m.type === 'error' && m.code === 'AUTH_REQUIRED');
  await other.has(200);
  slow.socket.drop();
  await other.socket.close();
});

test('a dropped topic, invalid messages and an unauthorized user get errors', async () => {
  await root.message('CREATE TOPIC work.gone');
  const worker = await Worker.start('work.gone');
  await root.message('DROP TOPIC work.gone');
  const end = await worker.socket.find((m) => m.type === 'error');
  assert.deepEqual(
    [end.subscription_id, end.code, end.message],
    ['w', 'NOT_FOUND', "Topic 'work.gone' does not exist"],
  );
  const { socket } = worker;
  const wrong: [object, string][] = [
    [{ type: 'consume', consume: { id: 'x', topic_id: 'work.nowhere', group_id: 'g' } }, 'NOT_FOUND'],
    [{ type: 'consume', consume: { id: 'x', topic_id: 'work.back', group_id: 'g', max_in_flight: 0 } }, 'PROTOCOL'],
    [{ type: 'consume', consume: { id: 'x', topic_id: 'work.back', group_id: 'g', start: 'Then' } }, 'PROTOCOL'],
    [{ type: 'consume', consume: { id: 'x', topic_id: 'work.back' } }, 'PROTOCOL'],
    [{ type: 'consume' }, 'PROTOCOL'],
    [{ type: 'ack', id: 'w', upto_offset: 1 }, 'NOT_FOUND'],
    [{ type: 'ack', id: 'w' }, 'PROTOCOL'],
    [{ type: 'nack', id: 'w' }, 'PROTOCOL'],
  ];
  for (const [message, code] of wrong) {
    const from = socket.messages.length;
    socket.send(message);
    assert.equal((await socket.find((m) => m.type === 'error', from)).code, code, JSON.stringify(message));
  }
  await socket.close();
  await root.message("CREATE USER 'ann' WITH PASSWORD 'Secret123!x' ROLE 'user'");
  const ann = await Socket.open(await server.login('ann', 'Secret123!x'));
  ann.send({ type: 'consume', consume: { id: 'x', topic_id: 'work.back', group_id: 'g' } });
  assert.equal((await ann.find((m) => m.type === 'error')).code, 'UNAUTHORIZED');
  await ann.close();
});

test('a consumer that loses the right to consume receives no more messages', async () => {
  await root.message('CREATE TOPIC work.secret');
  await root.message("CREATE USER 'helper' WITH PASSWORD 'Secret123!x' ROLE 'service'");
  const worker = await Worker.start('work.secret', {}, await server.login('helper', 'Secret123!x'));
  await publish('work.secret', 'before');
  await worker.has(1);
  await root.message("ALTER USER 'helper' SET ROLE 'user'");
  await publish('work.secret', 'after');
  await worker.socket.find((m) => m.type === 'error' && m.code === 'AUTH_REQUIRED');
  assert.deepEqual(worker.got.map(text), ['before']);
  const other = await Worker.start('work.secret');
  assert.deepEqual((await other.has(2)).map(text), ['before', 'after']);
});
