// Tests the topic partitions of user shards, inbox records, and consumers on a node of another group.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before, describe, test } from 'node:test';
import { startGroups, stopGroups } from '../lib/groups.js';
import type { Client, Row } from '../lib/http.js';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

const SCHEMA = `CREATE NAMESPACE a;
  CREATE USER TABLE a.own (id INT PRIMARY KEY); CREATE SHARED TABLE a.common (id INT PRIMARY KEY);
  CREATE USER TABLE a.effects (id INT); CREATE SHARED TABLE a.totals (id INT PRIMARY KEY);
  CREATE TOPIC a.t; ALTER TOPIC a.t ADD SOURCE a.own ON INSERT; ALTER TOPIC a.t ADD SOURCE a.common ON INSERT`;

const partitionOf = async (root: Client, user: string) =>
  1024 + Number(await root.value('SELECT shard_id FROM system.users WHERE user_id = $1', [user]));
const positions = (messages: Row[]) => messages.map((m) => `${m.partition_id}:${m.offset}`).sort();
const consume = async (client: Client, rest: string) => positions(await client.objects(`CONSUME FROM ${rest}`));

describe('one server', () => {
  let server: Server;
  let root: Client;
  let own: number;
  const lag = async (group: string) =>
    Number(await root.value('SELECT sum(lag) FROM system.topic_groups WHERE group_id = $1', [group]));

  before(async () => {
    server = await Server.start({ env: { KALAMDB_FAULT: 'inbox.ack:1' } });
    root = server.root();
    own = await partitionOf(root, 'root');
    await root.all(SCHEMA);
  });
  after(() => server.stop());

  test("an existing consumer group receives the messages of a user's new partition", async () => {
    await root.all("CONSUME FROM a.t GROUP 'g'; INSERT INTO a.own VALUES (1)");
    await root.all("CONSUME FROM a.t GROUP 'gone'; ALTER TOPIC a.t DROP GROUP 'gone'");
    assert.match(await root.message('CLUSTER ENABLE SHARDING'), /lagging consumer groups/);
    await root.all('INSERT INTO a.own VALUES (2); INSERT INTO a.common VALUES (1)');
    assert.deepEqual(await consume(root, "a.t GROUP 'g'"), ['0:0', '0:1', `${own}:0`]);
    assert.deepEqual(await consume(root, "a.t GROUP 'late' FROM LATEST"), []);
    assert.deepEqual(await consume(root, "a.t GROUP 'new'"), ['0:0', '0:1', `${own}:0`]);
    assert.deepEqual(await consume(root, "a.t GROUP 'gone'"), []);
    await root.ok("ALTER TOPIC a.t DROP GROUP 'new'");
    assert.deepEqual(await consume(root, "a.t GROUP 'new'"), []);

    const args = [
      '--url',
      server.url,
      '--token',
      root.token,
      '--json',
      '--consume',
      'a.t',
      '--from',
      'earliest',
      '--consume-limit',
      '3',
    ];
    const output = execFileSync(cliBinary, args, { env: cleanEnv(makeTempDir()), timeout: PATIENCE_MS });
    assert.match(output.toString(), new RegExp(`"partition_id": ?${own}`));
  });

  test('a transaction in another shard takes effect once, even if its ACK is lost', async () => {
    const handle = "BEGIN; ACK a.t GROUP 'g' PARTITION 0 OFFSET 0; INSERT INTO a.effects VALUES (1); COMMIT";
    await root.all(handle);
    assert.equal(await lag('g'), 3);
    await root.fail(handle, undefined, /acknowledged already/);
    assert.equal(await lag('g'), 2);
    await root.fail(handle, undefined, /acknowledged already/);
    await root.all(`ALTER TOPIC a.t SET GROUP 'g' EARLIEST; CONSUME FROM a.t GROUP 'g'; ${handle}`);
    assert.equal((await root.rows('SELECT * FROM a.effects')).length, 2);

    await server.restart();
    const total = `BEGIN; SAVEPOINT s; ACK a.t GROUP 'g' PARTITION ${own} OFFSET 0; INSERT INTO a.totals VALUES (1); COMMIT`;
    await root.all(`CONSUME FROM a.t GROUP 'g'; ${total}`);
    assert.equal(await lag('g'), 2);
    await root.fail(total, undefined, /acknowledged already/);
    assert.equal(await lag('g'), 1);
  });

  test("ACK, PUBLISH, sources and dead letters stay in the user's shard", async () => {
    await server.restart();
    await root.all(`CREATE TOPIC a.dead; CREATE TOPIC a.jobs WITH (max_deliveries = 1, dead_letter = 'a.dead');
      CREATE TOPIC a.large; ALTER TOPIC a.large ADD SOURCE a.own ON INSERT WHERE id > 2;
      BEGIN; PUBLISH TO a.jobs VALUE 'x'; PUBLISH TO a.jobs VALUE 'y'; INSERT INTO a.own VALUES (3); COMMIT;
      CONSUME FROM a.jobs GROUP 'j' FROM EARLIEST;
      BEGIN; ACK a.jobs GROUP 'j' PARTITION ${own} OFFSET 0; INSERT INTO a.effects VALUES (1); COMMIT;
      NACK a.jobs GROUP 'j' PARTITION ${own} OFFSET 1; CONSUME FROM a.jobs GROUP 'j'`);
    assert.equal(await lag('j'), 0);
    assert.deepEqual(await consume(root, 'a.dead'), [`${own}:0`]);
    await eventually(async () => assert.deepEqual(await consume(root, 'a.large'), [`${own}:0`]));
    assert.deepEqual(await consume(root, `a.t PARTITION ${own}`), [`${own}:0`, `${own}:1`]);
  });

  test('shard partitions share the size limit, and an empty partition 0 is rejected', async () => {
    await root.all(`CREATE TOPIC a.small WITH (retention_bytes = 2000); ALTER TOPIC a.small ADD SOURCE a.effects ON INSERT;
      INSERT INTO a.effects SELECT * FROM generate_series(1, 500)`);
    const alice = await server.createUser('alice');
    await alice.ok('INSERT INTO a.effects SELECT * FROM generate_series(1, 10)');
    await root.ok('CLEAR TOPIC a.dead'); // also applies the retention limits of all topics
    await eventually(async () => {
      const bytes = Number(
        await root.value("SELECT sum(bytes) FROM system.topic_partitions WHERE topic_id = 'a.small'"),
      );
      assert.ok(bytes > 1800 && bytes <= 2000, `${bytes}`);
    });
    assert.equal((await consume(root, `a.small PARTITION ${await partitionOf(root, 'alice')}`)).length, 10);
    await root.fail("CONSUME FROM a.small GROUP 'g' PARTITION 0", 'INVALID_INPUT', /partitions from 1024 on/);
  });
});

test('consumers use the partitions of all groups through any node', async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const [first, second] = cluster.groups.map(([node]) => node.root());
  await first.all(SCHEMA);
  const own = await partitionOf(first, 'root');
  await first.all(`CREATE USER TABLE a.jobs (id INT); CREATE TOPIC a.fair WITH (fair = true);
    ALTER TOPIC a.fair ADD SOURCE a.jobs ON INSERT`);
  await first.ok('INSERT INTO a.jobs VALUES (0), (1), (2)');
  await consume(first, "a.fair GROUP 'f' FROM EARLIEST LIMIT 2");
  await first.ok(`ACK a.fair GROUP 'f' PARTITION ${own} OFFSET 1`);
  await first.ok(`NACK a.fair GROUP 'f' PARTITION ${own} OFFSET 0`);
  await first.ok(`CLUSTER MOVE SHARD ${own - 1024} TO GROUP 1`);
  // An acknowledgment that is out of order moves with its shard.
  assert.deepEqual(await consume(second, `a.fair GROUP 'f' PARTITION ${own}`), [`${own}:0`, `${own}:2`]);
  await first.ok('DROP TOPIC a.fair');

  for (const [i, client] of [second, first].entries()) {
    const post = async (action: string, body: object) =>
      JSON.parse(
        await (await client.post(`/v1/api/topics/${action}`, { topic_id: 'a.t', group_id: 'g', ...body })).text(),
      );
    const both = [`0:${i}`, `${own}:${i}`];
    assert.deepEqual(await consume(client, "a.t GROUP 'g'"), []);
    const waiting = post('consume', { timeout_seconds: 20 });
    await client.ok(`INSERT INTO a.own VALUES (${i})`);
    assert.deepEqual(positions((await waiting).messages), [both[1]]);
    await first.ok(`INSERT INTO a.common VALUES (${i})`);
    assert.deepEqual(await consume(client, "a.t GROUP 'g'"), [both[0]]);
    assert.deepEqual(await consume(client, 'a.t'), both);
    assert.equal((await consume(client, 'a.t LIMIT 1')).length, 1);

    const messages = [0, own].map((partition_id) => ({ partition_id, offset: i }));
    await client.ok(`NACK a.t GROUP 'g' PARTITION ${own} OFFSET ${i}`);
    assert.deepEqual((await post('renew', { messages })).lost, [messages[1]]);
    assert.equal((await post('nack', messages[0])).success, true);

    const socket = await Socket.open(client);
    socket.send({ type: 'consume', consume: { id: 'w', topic_id: 'a.t', group_id: 'g', max_in_flight: 10 } });
    const pushed = await socket.find((m) => m.type === 'topic_messages');
    assert.deepEqual(positions((pushed as unknown as { messages: Row[] }).messages), both);
    socket.send({ type: 'ack', id: 'w', ...messages[1] });
    await socket.find((m) => m.type === 'ack_done');
    await socket.close();
    await eventually(async () => assert.deepEqual(await consume(client, "a.t GROUP 'g'"), [both[0]]));
    const handle = `BEGIN; ACK a.t GROUP 'g' OFFSET ${i}; INSERT INTO a.effects VALUES (1); COMMIT`;
    await client.all(handle);
    await client.fail(handle, undefined, /acknowledged already/);

    await client.ok("ALTER TOPIC a.t SET GROUP 'g' EARLIEST");
    assert.deepEqual(await consume(client, "a.t GROUP 'g'"), both);
    await client.fail(`ACK a.t GROUP 'g' UPTO OFFSET ${i}`, undefined, /must specify the message's partition/);
    assert.equal((await client.rows(`ACK a.t GROUP 'g' UPTO OFFSET ${i + 1}`)).length, 2);
    await client.ok("ALTER TOPIC a.t DROP GROUP 'g'");
    await client.fail("ALTER TOPIC a.t DROP GROUP 'g'", undefined, /has not consumed/);
    await client.ok('CLEAR TOPIC a.t');
    assert.deepEqual(await consume(client, 'a.t'), []);
  }

  await second.ok("PUBLISH TO a.t VALUE 'x'");
  assert.equal((await second.post('/v1/api/topics/publish', { topic_id: 'a.t', value: 'y' })).status, 200);
  await first.all("BEGIN; PUBLISH TO a.t VALUE 'z'; INSERT INTO a.effects VALUES (1); COMMIT");
  assert.deepEqual(await consume(second, "a.t GROUP 'g' FROM EARLIEST"), ['0:2', '0:3', `${own}:2`]);
  for (const rest of ['OFFSET 2', `PARTITION ${own} OFFSET 2; INSERT INTO a.totals VALUES (1)`]) {
    await second.all(`BEGIN; ACK a.t GROUP 'g' ${rest}; COMMIT`);
    await second.fail(`BEGIN; ACK a.t GROUP 'g' ${rest}; COMMIT`, undefined, /acknowledged already/);
  }

  // A batch in each group is lost, and one group fills the next poll.
  await first.all(`CREATE TOPIC a.lost; ${"PUBLISH TO a.lost VALUE 'x';".repeat(2)}`);
  await first.all("BEGIN; PUBLISH TO a.lost VALUE 'y'; INSERT INTO a.effects VALUES (1); COMMIT");
  assert.equal((await consume(first, "a.lost GROUP 'g' FROM EARLIEST")).length, 3);
  await first.ok("PUBLISH TO a.lost VALUE 'x'");
  await first.all("BEGIN; PUBLISH TO a.lost VALUE 'y'; INSERT INTO a.effects VALUES (1); COMMIT");
  assert.equal((await consume(second, "a.lost GROUP 'g' LIMIT 1")).length, 1);
  await first.ok("ACK a.lost GROUP 'g' UPTO OFFSET 1000");
  assert.equal(Number(await first.value("SELECT sum(lag) FROM system.topic_groups WHERE topic_id = 'a.lost'")), 4);

  // UPTO covers the earlier frames of a socket at another node.
  const socket = await Socket.open(second);
  await first.ok('CREATE TOPIC a.frames');
  socket.send({ type: 'consume', consume: { id: 'w', topic_id: 'a.frames', group_id: 'g', start: 'Earliest' } });
  for (let i = 0; i < 3; i++) {
    const from = socket.messages.length;
    await first.ok("PUBLISH TO a.frames VALUE 'x'");
    await socket.find((m) => m.type === 'topic_messages', from);
  }
  socket.send({ type: 'ack', id: 'w', partition_id: 0, upto_offset: 2 });
  assert.equal((await socket.find((m) => m.type === 'ack_done')).acknowledged_offset, 2);
  await socket.close();

  await second.all('DROP TOPIC a.t; CREATE TOPIC a.t');
  assert.deepEqual(await consume(first, "a.t GROUP 'g' FROM EARLIEST"), []);
  await cluster.groups[1][0].kill();
  await eventually(async () => {
    assert.equal(await first.value('SELECT status FROM system.raft_groups WHERE group_id = 1'), 'offline');
  });
  await first.ok("PUBLISH TO a.t VALUE 'x'");
  assert.deepEqual(await consume(first, "a.t GROUP 'g'"), ['0:0']);
  const error = await first.fail("ACK a.t GROUP 'g' PARTITION 0 UPTO OFFSET 1000", undefined, /did not reach every/);
  assert.match(error.hint ?? '', /highest offset/);
  await first.ok("ACK a.t GROUP 'g' PARTITION 0 UPTO OFFSET 0");
  await first.fail5xx("CONSUME FROM a.t GROUP 'g'", /group 1 is unavailable/);
});

test('each message takes effect once while its partition moves back and forth', async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  const [first, second] = cluster.groups.map(([node]) => node.root());
  await first.all(`${SCHEMA}; CREATE SHARED TABLE a.seen (id INT);
    ALTER TOPIC a.t SET (visibility_timeout_seconds = 1); CONSUME FROM a.t GROUP 'g'`);
  const own = await partitionOf(first, 'root');
  let written = 0;
  let isMoving = true;

  const handle = async () => {
    for (const { offset } of await second.objects("CONSUME FROM a.t GROUP 'g'")) {
      const table = Number(offset) % 2 === 0 ? 'a.effects' : 'a.seen'; // an atomic ACK, or an inbox record
      const { error } = await second.sql(
        `BEGIN; ACK a.t GROUP 'g' PARTITION ${own} OFFSET ${offset}; INSERT INTO ${table} VALUES (${offset}); COMMIT`,
      );
      assert.match(error?.sqlstate ?? 'none', /none|55000|40001/, error?.message);
    }
  };
  const repeat = async (step: () => Promise<unknown>) => {
    while (isMoving) {
      await step();
    }
  };
  const move = async () => {
    for (const group of [1, 0, 1, 0]) {
      const target = written + 20;
      await eventually(() => assert.ok(written >= target));
      await first.ok(`CLUSTER MOVE SHARD ${own - 1024} TO GROUP ${group}`);
    }
  };
  await Promise.all([
    repeat(() => first.ok(`INSERT INTO a.own VALUES (${written++})`)),
    repeat(handle),
    move().finally(() => {
      isMoving = false;
    }),
  ]);
  await eventually(async () => {
    await handle();
    const ids = await first.rows('SELECT id FROM a.effects UNION ALL SELECT id FROM a.seen ORDER BY 1');
    assert.deepEqual(ids.flat(), [...Array(written).keys()]);
  });
});
