// Tests topics: messages that are committed with their rows, consumer groups, and a worker's reply that is committed
// with its acknowledgment.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { untilPending } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { startWithStoppedClock, STOPS_CLOCK } from '../lib/stopped_clock.js';
import { test } from '../lib/test.js';

const clock = adjustableClock();
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ env: clock.env });
  root = server.root();
  await root.message('CREATE NAMESPACE chat');
  await root.message(
    `CREATE TABLE chat.messages (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), conversation_id BIGINT, role_id TEXT,
       content TEXT) WITH (TYPE = 'USER')`,
  );
});
after(async () => {
  await server.stop();
});

test('walkthrough: a worker replies to a message', async () => {
  await root.message('CREATE TOPIC chat.message_events PARTITIONS 2');
  await root.message("ALTER TOPIC chat.message_events ADD SOURCE chat.messages ON INSERT WITH (payload = 'full')");
  const consume = "CONSUME FROM chat.message_events GROUP 'chat-worker-1' FROM LATEST LIMIT 50";
  assert.deepEqual(await root.objects(consume), [], "the first poll sets the group's position");
  await root.message("CREATE USER 'ann' WITH PASSWORD 'Secret123!x' ROLE 'user'");
  await root.message("CREATE USER 'service_bot' WITH PASSWORD 'Secret123!x' ROLE 'user'");
  await root.ok(`EXECUTE AS USER 'ann' (INSERT INTO chat.messages (conversation_id, role_id, content)
    VALUES (1, 'user', 'Can you check my invoice?'))`);
  const [m] = await root.objects(consume);
  assert.equal(m.topic_id, 'chat.message_events');
  assert.equal(m.user_id, 'ann');
  assert.equal(m.op, 'insert');
  assert.equal(JSON.parse(m.payload as string).content, 'Can you check my invoice?');
  assert.equal(JSON.parse(m.payload as string)._table, 'chat:messages');
  await root.ok(`EXECUTE AS USER 'service_bot' (INSERT INTO chat.messages (conversation_id, role_id, content)
    VALUES (1, 'assistant', 'I processed your request'))`);
  const acked = await root.objects(
    `ACK chat.message_events GROUP 'chat-worker-1' PARTITION ${m.partition_id} UPTO OFFSET 50`,
  );
  assert.deepEqual(acked, [
    {
      topic: 'chat.message_events',
      group_id: 'chat-worker-1',
      partition: m.partition_id,
      committed_offset: '0',
    },
  ]);
});

test('a reply and its acknowledgment are committed together', async () => {
  await root.message('CREATE TOPIC chat.tasks');
  const ids = [];
  for (const value of ['one', 'two']) {
    ids.push((await root.objects('PUBLISH TO chat.tasks VALUE $1', [value]))[0].offset);
  }
  assert.deepEqual(ids, ['0', '1']);
  const consume = (consumer: string) =>
    root.objects(`CONSUME FROM chat.tasks GROUP 'g' CONSUMER '${consumer}' FROM EARLIEST LIMIT 1`);
  assert.equal((await consume('a'))[0].payload, 'one');
  assert.equal((await consume('b'))[0].payload, 'two');
  const respond = (consumer: string, offset: number, id: number) =>
    root.sql(`BEGIN; EXECUTE AS USER 'ann' (INSERT INTO chat.messages (id, content) VALUES (${id}, 'done'));
      ACK chat.tasks GROUP 'g' CONSUMER '${consumer}' OFFSET ${offset}; COMMIT`);
  assert.equal((await respond('a', 0, 1)).http, 200);
  const stolen = await respond('a', 1, 2);
  assert.deepEqual([stolen.http, stolen.error!.sqlstate], [400, '55P03'], 'consumer b holds this message');
  assert.equal((await respond('b', 2, 3)).error!.sqlstate, '55P03', 'not handed out yet');
  const rows = await root.objects("EXECUTE AS USER 'ann' (SELECT id FROM chat.messages WHERE id < 10)");
  assert.deepEqual(rows, [{ id: '1' }]);
  const many = await Promise.all(Array.from({ length: 20 }, (_, i) => respond('b', 1, 2 + i)));
  assert.equal(many.filter((reply) => reply.http === 200).length, 1, 'a message gets only one reply');
  const late = many.find((reply) => reply.http !== 200)!.error!;
  assert.match(late.message, /offset 1 is acknowledged already/);
  assert.equal(late.sqlstate, '55000');
  await server.restart();
  assert.deepEqual(await consume('a'), []);
});

test('invalid topic statements return specific errors', { singleGroup: 'topic order' }, async () => {
  const wrong = {
    'CREATE TOPIC events': 'Topic name must be namespace-qualified: <namespace>.<topic>',
    'CREATE TOPIC nowhere.events': "Namespace 'nowhere' does not exist",
    'CREATE TOPIC chat.x PARTITIONS 0': 'PARTITIONS must be a number from 1 to 1024',
    'CREATE TOPIC chat.x PARTITIONS 100000': 'PARTITIONS must be a number from 1 to 1024',
    'CREATE TOPIC chat.tasks': "Topic 'chat.tasks' already exists",
    'ALTER TOPIC chat.message_events ADD SOURCE chat.messages ON INSERT': 'already has a source',
    'ALTER TOPIC chat.tasks ADD SOURCE chat.nothing ON INSERT': 'Table not found: chat.nothing',
    'ALTER TOPIC chat.tasks ADD SOURCE chat.messages ON INSERT WHERE colour = 1': 'column "colour" does not exist',
    "ALTER TOPIC chat.tasks ADD SOURCE chat.messages ON INSERT WITH (payload = 'all')": `payload must be 'key', 'full', 'diff' or 'both', not "all"`,
    "CONSUME FROM chat.gone GROUP 'g'": "Topic 'chat.gone' does not exist",
    "ACK chat.tasks GROUP 'stranger' UPTO OFFSET 3": 'group "stranger" has not consumed any messages yet',
    "ACK chat.tasks GROUP 'g' OFFSET 99": 'offset 99 was not handed out yet',
    "BEGIN; CONSUME FROM chat.tasks GROUP 'g'; COMMIT": 'CONSUME is not allowed inside a transaction',
    "ALTER TOPIC chat.tasks SET GROUP 'g' OFFSET 99":
      'partition 0 of topic "chat.tasks" ends at offset 2, before offset 99',
    [`CONSUME FROM chat.tasks GROUP '${'g'.repeat(10_000)}'`]: 'a group name must be at most 128 bytes long',
  };
  for (const [sql, message] of Object.entries(wrong)) {
    const reply = await root.sql(sql);
    assert.equal(reply.http, 400, sql);
    assert.ok(reply.error!.message.includes(message), `${sql}: ${reply.error!.message}`);
  }
});

interface Message {
  offset: number;
  partition_id: number;
  payload: string;
  user?: string;
  op: string;
  delivery_count: number;
}
interface ConsumeResponse {
  messages: Message[];
  next_offset: number;
  has_more: boolean;
}
const call = async (endpoint: string, body: object, as = root) => {
  const reply = await as.post(`/v1/api/topics/${endpoint}`, body);
  return { status: reply.status, body: (await reply.json()) as ConsumeResponse & Record<string, unknown> };
};
const text = (m: Message) => Buffer.from(m.payload, 'base64').toString();

test('a message that reaches max_deliveries becomes a dead letter, even without a consumer', async () => {
  await root.all(`CREATE TOPIC chat.dead; CREATE TOPIC chat.fragile
    WITH (visibility_timeout_seconds = 3600, max_deliveries = 1, dead_letter = 'chat.dead');
    PUBLISH TO chat.fragile KEY 'k' VALUE '{"n":1}'`);
  assert.equal((await root.objects("CONSUME FROM chat.fragile GROUP 'g' FROM EARLIEST")).length, 1);
  await clock.advance({ minutes: 57 }, server);
  assert.deepEqual(await root.rows('CONSUME FROM chat.dead FROM EARLIEST'), [], 'the lease has not expired');
  await clock.advance({ minutes: 3 }, server);
  const [dead] = await eventually(async () => {
    const found = await root.objects('CONSUME FROM chat.dead FROM EARLIEST');
    assert.equal(found.length, 1);
    return found;
  });
  assert.equal(dead.key, 'k');
  assert.deepEqual(JSON.parse(dead.payload as string), {
    topic_id: 'chat.fragile',
    partition_id: 0,
    offset: 0,
    group_id: 'g',
    deliveries: 1,
    reason: 'not acknowledged',
    payload: { n: 1 },
  });
  assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'chat.fragile'"), '0');
});

test("a dead letter includes the worker's NACK reason", async () => {
  await root.all(`CREATE TOPIC chat.returned;
    CREATE TOPIC chat.post WITH (max_deliveries = 1, dead_letter = 'chat.returned');
    PUBLISH TO chat.post VALUE 'a'; PUBLISH TO chat.post VALUE 'b'; PUBLISH TO chat.post VALUE 'c'`);
  await root.ok("CONSUME FROM chat.post GROUP 'g' FROM EARLIEST");
  await root.all(`NACK chat.post GROUP 'g' OFFSET 0 REASON 'no "such" address';
    NACK chat.post GROUP 'g' OFFSET 1 REASON 'moved away'; NACK chat.post GROUP 'g' OFFSET 2`);
  await clock.advance({ seconds: 10 }, server);
  const reasons = await eventually(async () => {
    const found = await root.objects('CONSUME FROM chat.returned FROM EARLIEST');
    assert.equal(found.length, 3);
    return found.map(({ payload }) => JSON.parse(payload as string).reason);
  });
  assert.deepEqual(reasons, ['no "such" address', 'moved away', 'not acknowledged']);
});

test('a message that always fails becomes a dead letter, even across a restart', async () => {
  await root.all(`CREATE TOPIC chat.grave;
    CREATE TOPIC chat.poison WITH (max_deliveries = 3, dead_letter = 'chat.grave');
    PUBLISH TO chat.poison VALUE 'bad'`);
  const fail = async (deliveries: number) => {
    const [m] = await root.objects("CONSUME FROM chat.poison GROUP 'g' FROM EARLIEST");
    assert.equal(m.delivery_count, deliveries);
    await root.ok("NACK chat.poison GROUP 'g' OFFSET 0");
  };
  await fail(1);
  await fail(2);
  await server.restart();
  await fail(2); // the delivery that was in flight at the restart is not counted
  await fail(3);
  await clock.advance({ seconds: 10 }, server);
  await eventually(async () => {
    const [dead] = await root.objects('CONSUME FROM chat.grave FROM EARLIEST');
    assert.equal(JSON.parse(dead.payload as string).deliveries, 3);
  });
});

test('an HTTP consumer waits for the commit that publishes a message', { singleGroup: 'topic order' }, async () => {
  await using stopped = await startWithStoppedClock(); // Only the commit can end the wait.
  const root = stopped.server.root();
  await root.all('CREATE NAMESPACE chat; CREATE USER TABLE chat.messages (id BIGINT PRIMARY KEY, content TEXT)');
  await root.message('CREATE TOPIC chat.http');
  await root.message("ALTER TOPIC chat.http ADD SOURCE chat.messages ON INSERT WITH (payload = 'key')");
  const poll = (timeout_seconds = 0) =>
    call('consume', { topic_id: 'chat.http', group_id: 'h', start: 'Earliest', limit: 10, timeout_seconds }, root);
  assert.deepEqual((await poll()).body, { messages: [], next_offset: 0, partition_id: 0, has_more: false });
  const waiting = poll(15);
  await untilPending(stopped.server, 1);
  await root.ok('INSERT INTO chat.messages (id, content) VALUES (77, $1)', ['x']);
  const { messages, next_offset } = (await waiting).body;
  assert.deepEqual(
    messages.map((m) => [m.offset, text(m), m.op, m.user]),
    [[0, '{"id":"77"}', 'Insert', 'root']],
  );
  assert.equal(next_offset, 1);
  const back = { topic_id: 'chat.http', group_id: 'h', offset: 0 };
  assert.equal((await call('nack', back, root)).status, 200);
  assert.equal((await poll(5)).body.messages[0].delivery_count, 2);
  const acked = { success: true, acknowledged_offset: 0 };
  const ack = { topic_id: 'chat.http', group_id: 'h', partition_id: 0, upto_offset: 0 };
  assert.deepEqual((await call('ack', ack, root)).body, acked);
  assert.deepEqual((await call('ack', ack, root)).body, acked, 'a repeated ack succeeds');
  assert.deepEqual((await call('publish', { topic_id: 'chat.http', key: 'k', value: 'hi' }, root)).body, {
    partition_id: 0,
    offset: 1,
  });
});

test('a poll ends after two seconds by default, or when its topic is dropped', STOPS_CLOCK, async () => {
  await using stopped = await startWithStoppedClock();
  const owner = stopped.server.root();
  await owner.all('CREATE NAMESPACE chat; CREATE TOPIC chat.idle');
  const poll = () => call('consume', { topic_id: 'chat.idle', group_id: 'g' }, owner);

  const idle = poll();
  await untilPending(stopped.server, 1);
  await stopped.advance(1990);
  await untilPending(stopped.server, 1);
  await stopped.advance(20);
  assert.deepEqual((await idle).body.messages, []);

  const dropped = poll();
  await untilPending(stopped.server, 1);
  await owner.message('DROP TOPIC chat.idle');
  const reply = await dropped;
  assert.deepEqual([reply.status, reply.body.code], [404, 'NOT_FOUND']);
});

test('invalid HTTP requests return errors', async () => {
  await root.all("CREATE TOPIC chat.http; CONSUME FROM chat.http GROUP 'h' FROM EARLIEST");
  const wrong: [string, object | string, number][] = [
    ['consume', { topic_id: 'chat.nowhere', group_id: 'g' }, 404],
    ['consume', { topic_id: 'chat.http', group_id: 'g', start: 'Yesterday' }, 400],
    ['consume', { topic_id: 'chat.http', group_id: 'g', limit: 100_000 }, 400],
    ['consume', { topic_id: 'chat.http' }, 400],
    ['consume', '{', 400],
    ['consume', '{"topic_id": "chat.http", "group_id": "g", "timeout": 5}', 400], // the correct name is timeout_seconds
    ['nack', { topic_id: 'chat.http', group_id: 'g', offset: 0, delay: 5 }, 400],
    ['ack', { topic_id: 'chat.http', group_id: 'nobody', upto_offset: 3 }, 404],
    ['ack', { topic_id: 'chat.http', group_id: 'h', offset: 500 }, 404],
  ];
  for (const [endpoint, body, status] of wrong) {
    assert.equal((await root.post(`/v1/api/topics/${endpoint}`, body)).status, status, JSON.stringify(body));
  }
  const ann = await server.login('ann', 'Secret123!x');
  const denied = await ann.post('/v1/api/topics/consume', { topic_id: 'chat.http', group_id: 'g' });
  assert.deepEqual([denied.status, ((await denied.json()) as Record<string, unknown>).code], [403, 'FORBIDDEN']);
});

test('UPTO acknowledges all messages that a consumer holds, and reports when there are none', async () => {
  await root.all(`CREATE TOPIC chat.halves PARTITIONS 2; ${"PUBLISH TO chat.halves VALUE 'v';".repeat(4)}`);
  const consume = (more: string) => root.rows(`CONSUME FROM chat.halves GROUP 'g' ${more} FROM EARLIEST`);
  assert.equal((await consume("CONSUMER 'a' PARTITION 0 LIMIT 1")).length, 1);
  assert.equal((await consume("CONSUMER 'b'")).length, 3);
  const ack = "ACK chat.halves GROUP 'g' CONSUMER 'b' UPTO OFFSET 50";
  const row = (partition: number, committed_offset: string) => ({
    topic: 'chat.halves',
    group_id: 'g',
    partition,
    committed_offset,
  });
  assert.deepEqual(await root.objects(ack), [row(1, '1')], 'consumer a still holds the first message of partition 0');
  assert.deepEqual(await root.value("SELECT sum(lag) FROM system.topic_groups WHERE topic_id = 'chat.halves'"), '1');
  assert.equal(await root.message(ack), 'Nothing was acknowledged: this consumer holds no message up to offset 50');
  const body = { topic_id: 'chat.halves', group_id: 'g', consumer_id: 'a', upto_offset: 50 };
  assert.deepEqual((await call('ack', body)).body, { success: true, acknowledged_offset: 1 });
  assert.deepEqual(await root.objects(ack), [row(0, '1'), row(1, '1')], 'all messages are acknowledged');
});

test('consumers of different accounts are distinct, even with the same name', async () => {
  await root.all(`CREATE TOPIC chat.mail; ${"PUBLISH TO chat.mail VALUE 'v';".repeat(4)}`);
  const accounts = [await server.createUser('mailer', 'service'), await server.createUser('biller', 'service')];
  const post = async (as: Client, endpoint: string, more: object) =>
    (await (await as.post(`/v1/api/topics/${endpoint}`, { topic_id: 'chat.mail', group_id: 'g', ...more })).json()) as {
      messages: { offset: number }[];
    };
  const got = [];
  for (const [i, consumer_id] of ['1', '1', undefined, 'mailer'].entries()) {
    const { messages } = await post(accounts[i % 2]!, 'consume', { consumer_id, start: 'Earliest', limit: 1 });
    got.push(messages[0]?.offset);
  }
  assert.deepEqual(got, [0, 1, 2, 3]);
  await post(accounts[1]!, 'ack', { consumer_id: '1', upto_offset: 3 });
  await post(accounts[1]!, 'ack', { consumer_id: 'mailer', upto_offset: 3 });
  assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'chat.mail'"), '2');
});

test('a consumer that keeps renewing a lease keeps the message, even across a restart', async () => {
  await root.all(`CREATE TOPIC chat.long WITH (visibility_timeout_seconds = 3600);
    ${"PUBLISH TO chat.long VALUE 'v';".repeat(3)}`);
  const consumer = { topic_id: 'chat.long', group_id: 'g', consumer_id: 'slow' };
  const other = { ...consumer, consumer_id: 'other', timeout_seconds: 0 };
  const held = [0, 1, 2].map((offset) => ({ partition_id: 0, offset }));
  const renew = async (messages = held) => (await call('renew', { ...consumer, messages })).body;
  const none = { visibility_timeout_seconds: 3600, lost: [] };
  assert.equal((await call('consume', { ...consumer, start: 'Earliest' })).body.messages.length, 3);
  const assertKept = async () => assert.deepEqual((await call('consume', other)).body.messages, []);
  for (let i = 0; i < 2; i++) {
    assert.deepEqual(await renew(), none);
    await clock.advance({ minutes: 40 }, server); // The second step passes the end of the first lease.
    await assertKept();
  }
  await server.restart();
  assert.deepEqual(await renew(), none);
  await assertKept();
  await server.restart();
  assert.deepEqual((await call('ack', { ...consumer, offset: 1 })).status, 200, 'the ack is accepted');
  assert.equal((await call('consume', { ...other, limit: 1 })).body.messages[0].offset, 0);
  assert.deepEqual(await renew(), { ...none, lost: held.slice(0, 2) }, 'held by another consumer, or acknowledged');
  assert.equal((await call('renew', { ...consumer, messages: [{ partition_id: 5, offset: 0 }] })).status, 404);
  assert.equal((await call('ack', { ...consumer, offset: 3 })).status, 404, 'not handed out yet');
});

async function abortResponse(path: string, topic: string, request: unknown) {
  await root.message(`CREATE TOPIC ${topic} WITH (visibility_timeout_seconds = 3600)`);
  const large = 'x'.repeat(500_000);
  for (let i = 0; i < 12; i++) {
    await root.ok(`PUBLISH TO ${topic} VALUE $1`, [`${i} ${large}`]);
  }
  const body = JSON.stringify(request);
  const socket = connect(server.port);
  socket.write(
    `POST /v1/api/${path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer ${root.token}\r\n` +
      `content-type: application/json\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
  );
  await once(socket, 'readable'); // part of the response has arrived, and the rest is never read
  const held = async () =>
    Number(await root.value(`SELECT in_flight FROM system.topic_groups WHERE topic_id = '${topic}'`));
  assert.ok((await held()) > 5);
  const waiting = call('consume', {
    topic_id: topic,
    group_id: 'g',
    consumer_id: 'b',
    limit: 1,
    timeout_seconds: 15,
  }).then((reply) => reply.body.messages);
  socket.destroy();
  assert.ok((await waiting).length === 1);
  await eventually(async () => assert.equal(await held(), 1));
}

test('messages whose response cannot be sent go to the next consumer', async () => {
  await abortResponse('topics/consume', 'chat.lost', {
    topic_id: 'chat.lost',
    group_id: 'g',
    start: 'Earliest',
    limit: 12,
  });
  await abortResponse('sql', 'chat.lost_sql', { sql: "CONSUME FROM chat.lost_sql GROUP 'g' FROM EARLIEST LIMIT 12" });
  await root.message("CREATE TABLE chat.zero (v INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  await root.ok('INSERT INTO chat.zero VALUES (0)');
  const failed = await root.sql("CONSUME FROM chat.lost_sql GROUP 'unread' FROM EARLIEST; SELECT 1 / v FROM chat.zero");
  assert.equal(failed.status, 'error');
  assert.equal(await root.value("SELECT in_flight FROM system.topic_groups WHERE group_id = 'unread'"), '0');
});

test('diff payloads show each update, and large messages are split across responses', async () => {
  await root.message("CREATE TABLE chat.t (id INT PRIMARY KEY, v INT, w TEXT) WITH (TYPE = 'SHARED')");
  await root.message('CREATE TOPIC chat.diff WITH (max_deliveries = 2)');
  await root.message("ALTER TOPIC chat.diff ADD SOURCE chat.t ON UPDATE WHERE v > 0 WITH (payload = 'diff')");
  await root.ok("INSERT INTO chat.t VALUES (1, 1, 'a')");
  await root.ok('UPDATE chat.t SET v = 2 WHERE id = 1');
  await root.ok('UPDATE chat.t SET v = 3 WHERE id = 1');
  const diffs = await root.objects("CONSUME FROM chat.diff GROUP 'g' FROM EARLIEST");
  assert.deepEqual(
    diffs.map((m) => JSON.parse(m.payload as string)._changes),
    [{ v: { old: 1, new: 2 } }, { v: { old: 2, new: 3 } }],
  );
  await root.fail('ALTER TABLE chat.t DROP COLUMN v', undefined, /a source of topic "chat.diff" .* depends on/);
  const large = 'x'.repeat(500_000);
  for (let i = 0; i < 30; i++) {
    await root.ok('PUBLISH TO chat.diff VALUE $1', [large]);
  }
  const seen = new Set<number>();
  while (seen.size < 30) {
    const { messages } = (await call('consume', { topic_id: 'chat.diff', group_id: 'g', limit: 100 })).body;
    assert.ok(messages.length > 0, `${seen.size} of 30: no message is skipped because others did not fit`);
    for (const m of messages) {
      assert.equal(m.delivery_count, 1);
      seen.add(m.offset);
    }
  }
});

test("an erased user's messages are removed, and a large CREATE TABLE AS still works", {
  singleGroup: 'topic order',
}, async () => {
  await root.message("CREATE USER 'eve' WITH PASSWORD 'Secret123!x' ROLE 'user'");
  await root.ok("EXECUTE AS USER 'eve' (INSERT INTO chat.messages (id, content) VALUES (5, 'mine'))");
  await root.message("DROP USER 'eve' IMMEDIATELY");
  await eventually(async () => {
    const users = [];
    for (const partition of [0, 1]) {
      const sql = `CONSUME FROM chat.message_events PARTITION ${partition} FROM EARLIEST`;
      users.push(...(await root.objects(sql)).map((m) => m.user_id));
    }
    assert.ok(!users.includes('eve') && users.includes('ann'), users.join());
  });
  await root.ok('CREATE TABLE chat.many AS SELECT i AS id FROM generate_series(1, 5000) AS g(i)');
  assert.equal(await root.value('SELECT COUNT(*) FROM chat.many'), '5000');
});

test('DROP SOURCE removes one operation, or all operations of the table', async () => {
  await root.all(`CREATE TABLE chat.sourced (id INT PRIMARY KEY, n INT); CREATE TOPIC chat.sources`);
  for (const op of ['INSERT', 'UPDATE', 'DELETE']) {
    await root.ok(`ALTER TOPIC chat.sources ADD SOURCE chat.sourced ON ${op}`);
  }
  const write = () =>
    root.all(`INSERT INTO chat.sourced VALUES (1, 1); UPDATE chat.sourced SET n = 2 WHERE id = 1;
    DELETE FROM chat.sourced WHERE id = 1`);
  const operations = async () => (await root.objects('CONSUME FROM chat.sources FROM EARLIEST')).map(({ op }) => op);
  await root.ok('ALTER TOPIC chat.sources DROP SOURCE chat.sourced ON UPDATE');
  await write();
  assert.deepEqual(await operations(), ['insert', 'delete']);
  await root.ok('ALTER TOPIC chat.sources DROP SOURCE chat.sourced');
  await write();
  assert.deepEqual(await operations(), ['insert', 'delete']);
  await root.fail('ALTER TOPIC chat.sources DROP SOURCE chat.sourced', undefined, /source/);
});

test('a topic with an invalid option is not created', async () => {
  await root.fail('CREATE TOPIC chat.invalid WITH (colour = 1)', undefined, /unknown topic option "colour"/);
  await root.fail('CREATE TOPIC chat.invalid WITH (visibility_timeout_seconds = 86401)', undefined, /from 1 to 86400/);
  assert.match(await root.message('DROP TOPIC IF EXISTS chat.invalid'), /does not exist/);
});

test('SKIP OFFSET acknowledges one message that a consumer holds', async () => {
  await root.all(`CREATE TABLE chat.skipped (id INT PRIMARY KEY); CREATE TOPIC chat.skips;
    ALTER TOPIC chat.skips ADD SOURCE chat.skipped ON INSERT; INSERT INTO chat.skipped VALUES (1), (2);
    CONSUME FROM chat.skips GROUP 'g' FROM EARLIEST LIMIT 1`);
  await root.ok("ALTER TOPIC chat.skips SET GROUP 'g' SKIP OFFSET 0");
  await root.fail("ALTER TOPIC chat.skips SET GROUP 'g' SKIP OFFSET 1", undefined, /not handed out yet/);
  assert.deepEqual(
    (await root.objects("CONSUME FROM chat.skips GROUP 'g'")).map(({ offset }) => offset),
    ['1'],
  );
});

test('messages have an actor and a cause, and a source selects its causes', async () => {
  const [user, backend] = [await server.createUser('buyer'), await server.createUser('backend', 'service')];
  await root.all(`CREATE USER TABLE chat.orders (id INT PRIMARY KEY) WITH (HISTORY = '1 day');
    CREATE STREAM TABLE chat.pings (id INT PRIMARY KEY) WITH (TTL_SECONDS = 600);
    CREATE TOPIC chat.placed; ALTER TOPIC chat.placed ADD SOURCE chat.orders ON INSERT;
    ALTER TOPIC chat.placed ADD SOURCE chat.pings ON INSERT; CREATE TOPIC chat.mirror;
    ALTER TOPIC chat.mirror ADD SOURCE chat.orders ON INSERT WITH (causes = 'Undo, write', payload = 'key')`);
  for (const options of ["causes = ''", "causes = 'write,redo'", "causes = 'undo', causes = 'write'"]) {
    await root.fail(`ALTER TOPIC chat.mirror ADD SOURCE chat.orders ON DELETE WITH (${options})`, 'INVALID_SQL');
  }
  await user.all('INSERT INTO chat.orders VALUES (1); DELETE FROM chat.orders WHERE id = 1');
  await user.ok(`UNDO ${await user.value('SELECT max(change_id) FROM system.changes')}`);
  await backend.all(`EXECUTE AS USER 'buyer' (INSERT INTO chat.orders SELECT id + 1 FROM chat.orders);
    EXECUTE AS USER 'buyer' (INSERT INTO chat.pings VALUES (3)); PUBLISH TO chat.placed KEY '4' VALUE 'x'`);

  const read = async (topic: string) =>
    (await root.objects(`CONSUME FROM chat.${topic} FROM EARLIEST`)).map((m) => `${m.key} ${m.actor} ${m.cause}`);
  assert.deepEqual(await read('placed'), ['1 null write', '2 backend write', '3 backend write', '4 null null']);
  assert.deepEqual(await read('mirror'), ['1 null write', '1 null undo', '2 backend write']);
  await root.ok('DROP USER backend IMMEDIATELY');
  await eventually(async () => assert.equal((await read('placed'))[1], '2 null write'));
});
