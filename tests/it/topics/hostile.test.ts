// Checks that an account cannot harm the consumers of a topic with rows that are too large to deliver, and that
// consumers who lose their privileges receive nothing more.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann');
  await root.all(`CREATE NAMESPACE h; CREATE TABLE h.own (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER');
    CREATE TOPIC h.failed; CREATE TOPIC h.log WITH (max_deliveries = 3, dead_letter = 'h.failed');
    ALTER TOPIC h.log ADD SOURCE h.own ON INSERT;
    ALTER TOPIC h.log ADD SOURCE h.own ON UPDATE WITH (payload = 'diff')`);
});
after(async () => {
  await server.stop();
});

interface ConsumeResponse {
  messages?: { offset: number; key: string; delivery_count: number }[];
  error?: string;
}
async function consume(as: Client, group_id: string, more: object = {}): Promise<ConsumeResponse & { http: number }> {
  const reply = await as.post('/v1/api/topics/consume', { topic_id: 'h.log', group_id, start: 'Earliest', ...more });
  return { http: reply.status, ...((await reply.json()) as ConsumeResponse) };
}
const keys = (response: ConsumeResponse) => response.messages?.map((m) => m.key);

test('a row that is too large as JSON does not block consumer groups', { singleGroup: 'topic order' }, async () => {
  // Each of these characters takes six bytes in JSON.
  await ann.ok("INSERT INTO h.own VALUES (1, 'a'), (2, repeat(chr(1), 4500000)), (3, 'b')");
  await ann.ok("UPDATE h.own SET v = 'c' WHERE id = 2");
  await ann.ok("INSERT INTO h.own VALUES (4, 'd')");
  assert.deepEqual(keys(await consume(root, 'http')), ['1', '3', '4']);
  assert.deepEqual(
    (await root.rows("CONSUME FROM h.log GROUP 'sql' FROM EARLIEST")).map((r) => r[3]),
    ['1', '3', '4'],
  );
  const failed = await root.objects('CONSUME FROM h.failed FROM EARLIEST');
  const deadLetters = failed.map((m) => ({ user: m.user_id, ...(JSON.parse(m.payload as string) as object) }));
  const expected = {
    user: 'ann',
    topic_id: 'h.log',
    partition_id: 0,
    deliveries: 0,
    reason: 'too large as JSON',
    payload: null,
  };
  assert.deepEqual(
    deadLetters,
    ['http', 'sql'].flatMap((group_id) => [1, 3].map((offset) => ({ ...expected, group_id, offset }))),
  );
});

test('messages that are too large for one response are delivered separately', { pausesMoves: true }, async () => {
  await root.message("ALTER TOPIC h.log SET GROUP 'large' LATEST");
  await ann.ok("INSERT INTO h.own VALUES (10, repeat(chr(1), 1200000)), (11, repeat(chr(1), 3500000)), (12, 'small')");
  assert.deepEqual(keys(await consume(root, 'large')), ['10']);
  assert.deepEqual(keys(await consume(root, 'large')), ['11']);
  assert.deepEqual(keys(await consume(root, 'large')), ['12']);
});

test('a consumer that loses its access while waiting receives no more messages', {
  singleGroup: 'topic order',
}, async () => {
  for (const [name, revoke] of [
    ['bob', "ALTER USER 'bob' SET ROLE 'user'"],
    ['cleo', "DROP USER 'cleo'"],
    ['dora', "ALTER USER 'dora' SET PASSWORD 'Another-Long-8!'"],
  ] as const) {
    const service = await server.createUser(name, 'service');
    const socket = await Socket.open(service, { path: '/v1/ws?compress=false' });
    socket.send({
      type: 'consume',
      consume: { id: 'c', topic_id: 'h.log', group_id: `${name} pushed`, start: 'Latest' },
    });
    await socket.find((m) => m.type === 'consume_ack');
    const polled = consume(service, name, { start: 'Latest', timeout_seconds: 20 });
    const begun = () => root.value('SELECT count(*) FROM system.topic_groups WHERE group_id = $1', [name]);
    await eventually(async () => assert.equal(await begun(), '1'));
    await root.message(revoke);
    await ann.ok(`INSERT INTO h.own VALUES (${name.charCodeAt(0)}, 'secret')`);
    const { http, messages } = await polled;
    assert.deepEqual([http, messages], [401, undefined]);
    await eventually(() => assert.ok(socket.closed ?? socket.messages.some((m) => m.type === 'error')));
    assert.ok(socket.messages.every((m) => m.type !== 'topic_messages'));
    socket.drop();
    const counts = (await consume(root, name)).messages?.map((m) => m.delivery_count);
    assert.deepEqual(counts, [1], 'another consumer receives its first delivery immediately');
  }
});
