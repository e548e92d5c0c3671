// Tests how topics can be inspected: system relations, listings, metrics and the CLI, and the roles that may use them.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { backOff, eventually } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';

let server: Server;
let root: Client;
let beforePublishing: unknown;
before(async () => {
  server = await Server.start({});
  root = server.root();
  await root.message('CREATE NAMESPACE app');
  await root.message('CREATE TOPIC app.jobs PARTITIONS 3');
  beforePublishing = await root.value("SELECT date_trunc('second', now())::TEXT");
  for (let i = 0; i < 30; i++) {
    await root.ok('PUBLISH TO app.jobs KEY $1 VALUE $2', [`k${i}`, `job ${i}`]);
  }
});
after(async () => {
  await server.stop();
});

const groups = () =>
  root.objects(
    `SELECT group_id, count(*) AS partitions, sum(lag) AS lag, sum(in_flight) AS in_flight, max(consumers) AS consumers
     FROM system.topic_groups GROUP BY group_id ORDER BY group_id`,
  );

test("system.topic_groups shows each group's lag, consumers and oldest unacknowledged message", async () => {
  const held = await root.objects("CONSUME FROM app.jobs GROUP 'a' CONSUMER 'one' FROM EARLIEST LIMIT 20");
  await root.ok("CONSUME FROM app.jobs GROUP 'a' CONSUMER 'two' LIMIT 5");
  await root.ok("CONSUME FROM app.jobs GROUP 'b' FROM LATEST");
  const state = Object.fromEntries((await groups()).map((g) => [g.group_id, g]));
  assert.deepEqual([state.a.partitions, state.a.lag, state.a.in_flight].map(Number), [3, 30, 25]);
  assert.deepEqual([state.b.partitions, state.b.lag, state.b.in_flight].map(Number), [3, 0, 0]);
  const first = held[0]!;
  await root.ok(`ACK app.jobs GROUP 'a' CONSUMER 'one' PARTITION ${first.partition_id} UPTO OFFSET 1000`);
  const acked = held.filter((m) => m.partition_id === first.partition_id).length;
  assert.equal(Number((await groups())[0]!.lag), 30 - acked);
  assert.deepEqual(
    await root.objects("SELECT partition_id, last_acked_offset FROM system.topic_offsets WHERE group_id = 'a'"),
    [{ partition_id: first.partition_id, last_acked_offset: String(acked - 1) }],
  );
  const isPlausible = 'SELECT min(oldest_unacknowledged_at) BETWEEN $1::TIMESTAMPTZ AND now() FROM system.topic_groups';
  assert.equal(await root.value(isPlausible, [beforePublishing]), true);
  await server.restart();
  const afterRestart = (await groups())[0]!;
  assert.deepEqual([afterRestart.lag, afterRestart.in_flight].map(Number), [30 - acked, 0], 'only the leases are lost');
});

test('listing topics requires the service role, and system.topic_groups an administrator', async () => {
  await root.message("CREATE USER 'worker' WITH PASSWORD 'Secret123!x' ROLE 'service'");
  await root.message("CREATE USER 'ann' WITH PASSWORD 'Secret123!x' ROLE 'user'");
  const [worker, ann] = [await server.login('worker', 'Secret123!x'), await server.login('ann', 'Secret123!x')];
  const [topic] = await worker.objects('SHOW TOPICS');
  assert.deepEqual([topic.topic_id, topic.partitions, topic.messages], ['app.jobs', 3, '30']);
  assert.deepEqual([topic.groups, Number(topic.lag) > 0], [2, true]);
  assert.equal((await worker.objects('DESCRIBE TOPIC app.jobs'))[0]!.visibility_timeout_seconds, 60);
  for (const [client, sql] of [
    [worker, 'SELECT * FROM system.topic_groups'],
    [ann, 'SHOW TOPICS'],
    [ann, 'DESCRIBE TOPIC app.jobs'],
    [ann, 'SELECT * FROM system.topics'],
  ] as [Client, string][]) {
    assert.equal((await client.sql(sql)).error?.code, 'PERMISSION_DENIED', sql);
  }
});

const kalam = (...args: string[]) =>
  spawn(cliBinary, ['-p', String(server.port), ...args], { env: cleanEnv(server.dir), stdio: 'pipe' });
const ended = async (child: ReturnType<typeof kalam>) => {
  let out = '';
  child.stdout.on('data', (text) => (out += text));
  child.stderr.on('data', (text) => (out += text));
  const [code] = (await once(child, 'close')) as [number | null];
  return { code, out };
};

test('kalam runs the documented statements of a worker', async () => {
  await root.all(`CREATE NAMESPACE chat; CREATE USER 'service_bot' WITH PASSWORD 'Secret123!x' ROLE 'user';
    CREATE TABLE chat.messages (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), conversation_id BIGINT, role_id TEXT,
      content TEXT) WITH (TYPE = 'USER')`);
  const consume = "CONSUME FROM chat.message_events GROUP 'chat-worker-1' FROM LATEST LIMIT 50;";
  const insert = `INSERT INTO chat.messages (conversation_id, role_id, content)
    VALUES (1, 'user', 'Can you check my invoice?');`;
  const { code, out } = await ended(
    kalam(
      '-c',
      `
    CREATE TOPIC chat.message_events PARTITIONS 2;
    ALTER TOPIC chat.message_events ADD SOURCE chat.messages ON INSERT WITH (payload = 'full');
    ${insert}
    ${consume}
    ${insert}
    ${consume}
    EXECUTE AS USER 'service_bot' (
      INSERT INTO chat.messages (conversation_id, role_id, content) VALUES (1, 'assistant', 'I processed your request')
    );
    ACK chat.message_events GROUP 'chat-worker-1' UPTO OFFSET 50;`,
    ),
  );
  assert.equal(code, 0, out);
  assert.equal(out.match(/Can you check my invoice\?/g)?.length, 1, `printed only once: ${out}`);
  assert.match(out, /committed_offset/);
});

test('kalam consumes for a group, and acknowledges what it has printed', async () => {
  await root.message('CREATE TOPIC app.mail');
  await root.all(`PUBLISH TO app.mail VALUE '{"n":1}'; PUBLISH TO app.mail VALUE 'two'; PUBLISH TO app.mail VALUE '3'`);
  const consume = (...more: string[]) => ended(kalam('--consume', 'app.mail', '--group', 'g', ...more));
  const first = await consume('--from', 'earliest', '--consume-limit', '2');
  assert.equal(first.code, 0, first.out);
  assert.match(first.out, /0:0 {2}publish {2}{"n":1}\n.* 0:1 {2}publish {2}two\nConsumed 2 message\(s\)\n$/);
  const rest = await consume('--subscription-timeout', '1', '--jsonl');
  assert.deepEqual([rest.code, JSON.parse(rest.out).payload], [0, 3]);
  assert.equal((await ended(kalam('--consume', 'app.nowhere', '--group', 'g'))).code, 1);
  assert.equal((await ended(kalam('--group', 'g', '-c', 'SELECT 1'))).code, 2);
});

test('kalam follows a topic, and leaves no group behind', async () => {
  await root.message('CREATE TOPIC app.news PARTITIONS 2');
  await root.message('CREATE TOPIC app.one');
  for (const topic of ['app.news', 'app.one']) {
    await root.ok(`PUBLISH TO ${topic} VALUE 'old'`);
    const child = kalam('-c', `\\tail ${topic}`);
    let out = '';
    child.stdout.on('data', (text) => (out += text));
    await eventually(async () => assert.match(out, /old/));
    await root.ok(`PUBLISH TO ${topic} VALUE 'new'`);
    await eventually(async () => assert.match(out, /old\n.*new\n$/));
    await server.restart();
    await root.ok(`PUBLISH TO ${topic} VALUE 'newer'`);
    await eventually(async () => assert.match(out, /new\n.*newer\n$/));
    child.kill('SIGINT');
    assert.deepEqual(await once(child, 'close'), [0, null]);
  }
  assert.deepEqual(
    await root.objects("SELECT * FROM system.topic_groups WHERE topic_id IN ('app.news', 'app.one')"),
    [],
  );
});

test('an HTTP client can read without a group, and wait for new messages', async () => {
  await root.message('CREATE TOPIC app.looked');
  await root.ok("PUBLISH TO app.looked VALUE 'old'");
  const peek = async (more: object) =>
    (await (
      await root.post('/v1/api/topics/consume', { topic_id: 'app.looked', partition_id: 0, ...more })
    ).json()) as { messages: { offset: number }[]; next_offset: number };
  for (let i = 0; i < 2; i++) {
    assert.deepEqual(
      (await peek({ start: 'Earliest' })).messages.map((m) => m.offset),
      [0],
      'it is not leased',
    );
  }
  // The read skips the messages that precede its start, so publish until it returns.
  let hasReturned = false;
  const waiting = peek({ start: 'Latest', timeout_seconds: 20 }).finally(() => (hasReturned = true));
  while (!hasReturned) {
    await root.ok("PUBLISH TO app.looked VALUE 'new'");
    await backOff();
  }
  const { messages, next_offset } = await waiting;
  assert.ok(messages.length > 0 && messages[0]!.offset > 0);
  assert.equal(next_offset, messages.at(-1)!.offset + 1);
});

test('CONSUME without a group returns all partitions in timestamp order', async () => {
  await root.message('CREATE TOPIC app.pages PARTITIONS 4');
  const values = Array.from({ length: 20 }, (_, i) => `v${i}`);
  let middle = '';
  for (const [i, value] of values.entries()) {
    if (i === 10) {
      // Timestamps have a precision of a millisecond, and the earlier messages must precede `middle`.
      middle = (await root.value("SELECT (now() + interval '5 ms')::TEXT")) as string;
      await eventually(async () =>
        assert.ok(await root.value("SELECT now() > $1::TIMESTAMPTZ + interval '1 ms'", [middle])),
      );
    }
    await root.ok('PUBLISH TO app.pages KEY $1 VALUE $2', [`k${i}`, value]);
  }
  const page = async (rest: string) => (await root.objects(`CONSUME FROM app.pages ${rest}`)).map((m) => m.payload);
  const times = async (rest: string) =>
    (await root.objects(`CONSUME FROM app.pages ${rest}`)).map((m) => Number(m.timestamp_ms));
  assert.deepEqual((await page('FROM EARLIEST')).sort(), [...values].sort());
  const all = await times('FROM EARLIEST');
  assert.deepEqual(
    all,
    [...all].sort((a, b) => a - b),
  );
  assert.deepEqual((await page('')).sort(), [...values].sort(), 'the newest messages by default');
  assert.deepEqual(await times('LIMIT 7'), all.slice(13));
  assert.deepEqual((await page(`FROM TIMESTAMP '${middle}'`)).sort(), values.slice(10).sort());
  const one = await root.objects('CONSUME FROM app.pages PARTITION 2 FROM 1 LIMIT 2');
  assert.deepEqual(
    one.map((m) => [m.partition_id, m.offset]),
    [
      [2, '1'],
      [2, '2'],
    ],
  );
  assert.deepEqual(await root.objects("SELECT * FROM system.topic_groups WHERE topic_id = 'app.pages'"), []);
  const parts = await root.objects(
    "SELECT messages, next_offset FROM system.topic_partitions WHERE topic_id = 'app.pages'",
  );
  assert.equal(parts.length, 4);
  assert.equal(
    parts.reduce((n, p) => n + Number(p.messages), 0),
    20,
  );
});

test('metrics count messages and report the lag of groups', async () => {
  const value = async (name: string) => {
    const { families } = await scrape(server.url);
    return families.flatMap((f) => f.samples).filter((s) => s.name === name);
  };
  const counts = async () =>
    await Promise.all(
      ['published', 'consumed', 'acknowledged'].map(
        async (counter) => (await value(`kalamdb_topic_${counter}_total`))[0]!.value,
      ),
    );
  const before = await counts();
  await root.message('CREATE TOPIC app.measured PARTITIONS 2');
  for (let i = 0; i < 4; i++) {
    await root.ok(`PUBLISH TO app.measured VALUE '${i}'`);
  }
  await root.ok(`CONSUME FROM app.measured GROUP 'a "b"' PARTITION 0 FROM EARLIEST`);
  await root.ok(`CONSUME FROM app.measured GROUP 'a "b"' PARTITION 1 FROM EARLIEST`);
  await root.ok(`ACK app.measured GROUP 'a "b"' OFFSET 0`);
  assert.deepEqual(
    (await counts()).map((n, i) => n - before[i]!),
    [4, 4, 1],
  );
  const lag = (await value('kalamdb_topic_lag_messages')).find((s) => s.labels.topic === 'app.measured');
  assert.deepEqual([lag?.labels.group, lag?.value], ['a "b"', 3]);
  assert.ok((await value('kalamdb_topic_bytes'))[0]!.value > 0);
});
