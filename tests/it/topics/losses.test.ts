// Tests that a consumer group receives the messages that waited for it, and that each loss is reported.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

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
