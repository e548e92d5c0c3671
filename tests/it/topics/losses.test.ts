// Tests that a consumer group receives the messages that waited for it, and that each loss is reported.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Receiver, untilConnector } from '../lib/webhooks.js';

const clock = adjustableClock();
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ env: clock.env });
  root = server.root();
  await root.ok('CREATE NAMESPACE app');
});
after(() => server.stop());

const publish = (topic: string, n: number) => root.all(`PUBLISH TO ${topic} VALUE 'v';`.repeat(n));
const lost = async (topic: string) =>
  Number(await root.value(`SELECT sum(lost) FROM system.topic_groups WHERE topic_id = '${topic}'`));

test('a new group starts at the earliest message, and a dropped one at the end', async () => {
  const poll = async (group_id: string) => {
    const body = { topic_id: 'app.jobs', group_id, timeout_seconds: 0 };
    return ((await (await root.post('/v1/api/topics/consume', body)).json()) as { messages: object[] }).messages.length;
  };
  const consume = async (clauses: string) => (await root.rows(`CONSUME FROM app.jobs ${clauses}`)).length;
  await root.ok('CREATE TOPIC app.jobs');
  await publish('app.jobs', 2);
  assert.deepEqual([await poll('a'), await consume("GROUP 'b'"), await consume("GROUP 'c' FROM LATEST")], [2, 2, 0]);

  await root.all(['a', 'b', 'c'].map((group) => `ALTER TOPIC app.jobs DROP GROUP '${group}'`).join(';'));
  await server.restart();
  assert.deepEqual(await root.rows('SELECT * FROM system.topic_groups'), []);
  assert.deepEqual([await poll('a'), await consume("GROUP 'b'"), await consume("GROUP 'c' FROM EARLIEST")], [0, 0, 2]);
  await publish('app.jobs', 1);
  assert.equal(await poll('a'), 1);
  await root.ok('DROP TOPIC app.jobs');
});

test("a topic's first connector receives the waiting messages, and a later one starts at the end", async (t) => {
  const receiver = await Receiver.start(t);
  /** Creates and drops a connector, and returns the number of messages that were waiting for it. */
  async function backlog(topic: string, options = '', to = `WEBHOOK '${receiver.url}' WITH (private = true`) {
    await root.ok(`CREATE CONNECTOR app.c FROM TOPIC ${topic} TO ${to}, paused = true${options})`);
    const lag = await root.value("SELECT sum(lag)::INT FROM system.topic_groups WHERE group_id = 'connector/app.c'");
    await root.ok('DROP CONNECTOR app.c');
    return lag;
  }
  const topics = ['app.hook', 'app.kafka', 'app.latest', 'app.worked'];
  for (const topic of topics) {
    await root.ok(`CREATE TOPIC ${topic} PARTITIONS 2`);
    await publish(topic, 2);
  }
  await root.ok('CONSUME FROM app.hook');
  await root.ok(`CREATE CONNECTOR app.first FROM TOPIC app.hook TO WEBHOOK '${receiver.url}' WITH (private = true)`);
  await receiver.until(2);
  await untilConnector(root, 'app.first', { done: 2 });
  assert.equal(await backlog('app.hook'), 0);
  await root.ok('DROP CONNECTOR app.first');
  assert.equal(await backlog('app.hook'), 0);
  assert.equal(await backlog('app.hook', ", start = 'earliest'"), 2);

  assert.equal(await backlog('app.kafka', '', `KAFKA '${new URL(receiver.url).host}' WITH (topic = 't'`), 2);
  assert.equal(await backlog('app.latest', ", start = 'latest'"), 0);
  await root.all("CONSUME FROM app.worked GROUP 'g'; ALTER TOPIC app.worked DROP GROUP 'g'");
  assert.equal(await backlog('app.worked'), 0);
  await root.all(topics.map((topic) => `DROP TOPIC ${topic}`).join(';'));
});

test('a message that is abandoned or cleared counts as lost', async () => {
  await root.ok('CREATE TOPIC app.tries WITH (max_deliveries = 1)');
  await publish('app.tries', 1);
  const consume = "CONSUME FROM app.tries GROUP 'g'";
  await root.all(`${consume}; NACK app.tries GROUP 'g' OFFSET 0; ${consume}`);
  assert.equal(await lost('app.tries'), 1);
  await publish('app.tries', 2);
  await root.all("CLEAR TOPIC app.tries; ALTER TOPIC app.tries SET GROUP 'g' OFFSET 0");
  await server.restart();
  assert.equal(await lost('app.tries'), 3);
  assert.equal(
    await root.value("SELECT message FROM system.problems WHERE problem = 'group_lost'"),
    'Group g has lost 3 unacknowledged messages of app.tries',
  );
  await root.ok('DROP TOPIC app.tries');
});

test('only an explicit retention_seconds deletes unacknowledged messages', async () => {
  await root.all(`CREATE TOPIC app.kept; CREATE TOPIC app.week WITH (retention_seconds = 604800);
    CREATE TOPIC app.reset WITH (retention_seconds = 60); ALTER TOPIC app.reset SET (retention_seconds = DEFAULT)`);
  for (const topic of ['app.kept', 'app.reset', 'app.week']) {
    await publish(topic, 3);
    await root.all(`CONSUME FROM ${topic} GROUP 'g' LIMIT 1; ACK ${topic} GROUP 'g' OFFSET 0`);
  }
  const dump = (await root.rows('SELECT definition FROM kalam_definitions()')).join('\n');
  assert.match(dump, /kept"? SET \(retention_seconds = DEFAULT,[^]*week"? SET \(retention_seconds = 604800,/);
  clock.set(8 * 24);
  await server.restart();
  await root.ok('CREATE TOPIC app.other');
  await root.ok('DROP TOPIC app.other'); // starts a sweep
  await eventually(async () =>
    assert.deepEqual((await root.rows('SELECT messages FROM system.topics ORDER BY topic_id')).flat(), ['2', '2', '0']),
  );
  assert.deepEqual([await lost('app.kept'), await lost('app.week')], [0, 2]);
  assert.equal(
    await root.value("SELECT page FROM system.problems WHERE problem = 'group_lost'"),
    'topics/app.week/groups/g',
  );
});

const problems = async () =>
  (await root.rows("SELECT message FROM system.problems WHERE problem = 'topic_lost' ORDER BY subject")).flat();
const report = (name: string, messages: string) => `Topic idle.${name} has lost ${messages} that no group has read`;

test('removing messages from a topic without a group is a problem until that is resolved', async () => {
  await root.all(`CREATE NAMESPACE idle; CREATE TOPIC idle.a PARTITIONS 2; CREATE TOPIC idle.b; CREATE TOPIC idle.c;
    CREATE TOPIC idle.feed WITH (retention_seconds = 604800);
    CREATE TOPIC idle.small WITH (retention_bytes = 1); CREATE TOPIC idle.cleared`);
  for (const name of ['a', 'b', 'c', 'feed', 'small', 'cleared']) {
    await publish(`idle.${name}`, 3);
  }
  await root.all(`CLEAR TOPIC idle.cleared; CONSUME FROM idle.b GROUP 'g'; ACK idle.b GROUP 'g' UPTO OFFSET 1;
    ALTER TOPIC idle.b DROP GROUP 'g'`);
  await clock.advance({ days: 8 }, server);
  const all = [report('a', '3 messages'), report('b', '1 message'), report('c', '3 messages')];
  all.push(report('small', '3 messages'));
  await eventually(async () => assert.deepEqual(await problems(), all));

  const backup = `${makeTempDir()}/backup`;
  const run = async (sql: string) =>
    assert.equal((await awaitJob(root, jobOf(await root.message(sql))!)).status, 'completed');
  await run(`BACKUP DATABASE idle TO '${backup}'`);
  await root.ok('DROP NAMESPACE idle CASCADE');
  await run(`RESTORE DATABASE idle FROM '${backup}'`);
  await server.restart();
  assert.deepEqual(await problems(), all);
  assert.deepEqual(await root.rows("SELECT * FROM system.topic_groups WHERE topic_id LIKE 'idle.%'"), []);

  await root.all(`CONSUME FROM idle.a GROUP 'g'; CLEAR TOPIC idle.b; DROP TOPIC idle.small;
    ALTER TOPIC idle.c SET (retention_seconds = 604800)`);
  assert.deepEqual(await problems(), []);
  await root.ok("ALTER TOPIC idle.a DROP GROUP 'g'");
  assert.deepEqual(await problems(), []);
  await root.ok('DROP NAMESPACE idle CASCADE');
});

test('messages that the only group has skipped are a problem for a day after they expire', async () => {
  await root.ok('CREATE NAMESPACE idle');
  await root.all('CREATE TOPIC idle.skipped; CREATE TOPIC idle.second; CREATE TOPIC idle.rewound');
  await root.all("CONSUME FROM idle.second GROUP 'first'");
  for (const topic of ['idle.skipped', 'idle.second', 'idle.rewound']) {
    await publish(topic, 2);
    await root.ok(`CONSUME FROM ${topic} GROUP 'late' FROM LATEST`);
  }
  await root.all(`ALTER TOPIC idle.rewound SET GROUP 'late' OFFSET 1; CONSUME FROM idle.second GROUP 'first';
    ACK idle.second GROUP 'first' UPTO OFFSET 1`);
  await clock.advance({ days: 8 }, server);
  assert.deepEqual(await problems(), [report('rewound', '1 message'), report('skipped', '2 messages')]);
  await clock.advance({ days: 1 }, server);
  assert.deepEqual(await problems(), []);
});
