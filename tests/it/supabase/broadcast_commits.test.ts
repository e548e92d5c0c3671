// Checks that members receive exactly the broadcasts of committed changes, in the order of each row's commits, or else
// an error. Random transactions roll back, return to savepoints and conflict, on one server, three, and two groups.
import assert from 'node:assert/strict';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { armRunning, replaceableFaults } from '../lib/faults.js';
import { groupOf, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { type Channel, chatConfig, createChat, createMember, enter } from '../lib/private_channels.js';
import { eventually, type Random, scaled, seeded, sleep } from '../lib/random.js';
import { becomes } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const ROWS = 4;
const send = (n: number) => `SELECT realtime.send('${n}', 'e', 'room')`;

/** Runs transactions that increment rows. Their errors are conflicts or intended, and the table shows what committed. */
async function write(wire: Wire, random: Random): Promise<void> {
  const update = () => `UPDATE posts SET version = version + 1 WHERE id = ${random.int(ROWS)}`;
  const steps = [
    update,
    update,
    () => `SAVEPOINT s; ${update()}; ROLLBACK TO s`,
    () => `SAVEPOINT s; ${update()}; RELEASE s`,
    () => 'SELECT attempt()',
    () => `UPDATE posts SET version = version + 1 WHERE id >= ${random.int(ROWS)}`,
  ];
  for (let i = 0; i < scaled(40); i++) {
    if (random.int(3) === 0) {
      await wire.exec(update());
      continue;
    }
    await wire.exec(`BEGIN ISOLATION LEVEL ${random.pick(['READ COMMITTED', 'SERIALIZABLE'])}`);
    for (let n = random.int(3); n >= 0; n--) {
      await wire.exec(random.pick(steps)());
    }
    await wire.exec(random.pick(['COMMIT', 'COMMIT', 'ROLLBACK', 'SELECT 1 / 0; COMMIT']));
    await wire.exec('ROLLBACK');
  }
}

const shardOf = (root: Client, { user }: Client) =>
  root.value('SELECT shard_id FROM system.users WHERE user_id = $1', [user]);

async function move(root: Client, user: Client, group: number): Promise<void> {
  const shard = await shardOf(root, user);
  await eventually(async () => {
    await root.sql(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);
    assert.equal(await groupOf(root, user.user), group);
  });
}

const versionsOf = (channel: Channel) =>
  Array.from({ length: ROWS }, (_, id) =>
    channel.received().flatMap(({ record }) => (record.id === id ? [record.version] : [])),
  );

const deployments: Record<string, () => Promise<Server[]>> = {
  'one server': async () => [await Server.start({ config: chatConfig })],
  'three servers': () => startCluster({ config: chatConfig }),
  'two groups': async () => (await startGroups([1, 2], chatConfig)).groups.flat(),
};

for (const [name, start] of Object.entries(deployments)) {
  test(`members receive each commit once: ${name}`, name === 'one server' ? {} : { list: 'test-long' }, async (t) => {
    const nodes = await start();
    t.after(() => Promise.all(nodes.map((node) => node.stop())));
    const [first] = nodes;
    await createChat(first);
    await first.root().all(`INSERT INTO posts SELECT i, 'room' FROM generate_series(0, ${ROWS - 1}) i;
      CREATE FUNCTION attempt() RETURNS void LANGUAGE plpgsql AS $$
        BEGIN UPDATE posts SET version = version + 1 WHERE id = 0; RAISE 'undone'; EXCEPTION WHEN raise_exception THEN END $$`);
    const users = await Promise.all([0, 1, 2, 3].map(() => createMember(first, 'room')));
    for (const user of name === 'two groups' ? users.slice(1, 3) : []) {
      await move(first.root(), user, 1);
    }
    const channels = await Promise.all(users.map((user, i) => enter(nodes[i % nodes.length], user, 'room')));

    const random = seeded('broadcasts');
    await Promise.all(
      users.map(async (user, i) => {
        const wire = await Wire.connect(nodes[i % nodes.length], { user: 'token', password: user.token });
        await write(wire, random);
        wire.close();
      }),
    );
    const versions = await first.root().rows('SELECT version FROM posts ORDER BY id');
    const expected = versions.map(([n]) => Array.from({ length: Number(n) }, (_, i) => i + 1));
    assert.ok(expected.flat().length > 40);
    for (const channel of channels) {
      await becomes(() => [versionsOf(channel), channel.errors()], [expected, []]);
    }

    for (const [i, sender] of channels.entries()) {
      assert.equal((await sender.broadcast({ from: i })).status, 'ok');
      await becomes(
        () =>
          channels
            .at(i - 1)!
            .received()
            .at(-1),
        { from: i },
      );
    }

    // A removal precedes the next message on every server.
    for (const [i, user] of users.entries()) {
      const before = channels[i].received().length;
      await first.root().all(`DELETE FROM members WHERE member = '${user.user}'; ${send(i)}`);
      await becomes(() => channels[i].errors().length, 1);
      assert.ok(!channels[i].received().slice(before).includes(i));
    }
  });
}

test('a failover and a broken relay each cause one error', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster({ config: chatConfig, env: replaceableFaults });
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const followers = nodes.filter((node) => node !== leader);
  await createChat(leader);
  const user = await createMember(leader, 'room');
  const enterAll = (some: Server[]) => Promise.all(some.map((node) => eventually(() => enter(node, user, 'room'))));

  const [broken, healthy] = await enterAll(followers);
  const inPublic = await enter(followers[0], user, 'room', { private: false });
  await armRunning([followers[0]], ['relay.receive:1']);
  await leader.root().all(`${send(1)}; ${send(2)}`);
  await becomes(() => [broken.errors().length, healthy.received()], [1, [1, 2]]);
  assert.deepEqual([healthy.errors(), inPublic.errors()], [[], []]);

  for (const fail of [() => makeLeader(followers[0]), () => followers[0].kill()]) {
    const survivors = [leader, followers[1]];
    const channels = await enterAll(survivors);
    await fail();
    await becomes(() => channels.map((channel) => channel.errors().length), [1, 1]);
    const again = await enterAll(survivors);
    await eventually(() => leader.root().ok(send(3)));
    await becomes(
      () => again.map((channel) => [channel.received(), channel.errors()]),
      [
        [[3], []],
        [[3], []],
      ],
    );
  }
});

test('a group that was cut off learns that it has missed broadcasts', { list: 'test-long' }, async (t) => {
  const links = new Links();
  const cluster = await startGroups([1, 1], chatConfig, { env: replaceableFaults }, links);
  t.after(() => stopGroups(cluster));
  const [[zero], [one]] = cluster.groups;
  await createChat(zero);
  await zero.root().all(`CREATE USER TABLE notes (id INT PRIMARY KEY, room TEXT);
    CREATE TRIGGER announce AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION announce()`);
  const far = through(one, await createMember(zero));
  await move(zero.root(), far, 1);
  const near = await eventually(async () => {
    const user = await createMember(zero, 'room');
    assert.equal(await groupOf(zero.root(), user.user), 0);
    return user;
  });
  const channel = await enter(zero, near, 'room');
  await armRunning([zero], ['notify.response:1']); // the request is repeated
  await far.ok("INSERT INTO notes VALUES (0, 'room')");
  await eventually(() => assert.match(zero.log(), /fault point notify.response/));
  await far.ok("INSERT INTO notes VALUES (1, 'room')");
  await becomes(() => [channel.received().map(({ record }) => record.id), channel.errors()], [[0, 1], []]);

  links.separate([1], [5]);
  await far.ok("INSERT INTO notes VALUES (2, 'room')");
  await eventually(() => assert.match(one.log(), /could not send notifications/));
  links.heal();
  await becomes(() => channel.errors().length, 1);
});

test("a shard's move keeps the order of its rows' broadcasts", { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([1, 1], chatConfig, {}, new Links(20));
  t.after(() => stopGroups(cluster));
  const [[zero], [one]] = cluster.groups;
  const root = zero.root();
  await createChat(zero);
  await root.all(`CREATE USER TABLE notes (id INT PRIMARY KEY, room TEXT, version INT);
    CREATE TRIGGER announce AFTER UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION announce()`);
  const writer = await createMember(zero);
  await writer.ok("INSERT INTO notes VALUES (0, 'room', 0)");
  const reader = await eventually(async () => {
    const user = await createMember(zero, 'room');
    assert.notEqual(await shardOf(root, user), await shardOf(root, writer));
    return user;
  });
  const channel = await enter(one, reader, 'room');

  let isMoving = true;
  const moves = async () => {
    for (const group of [1, 0, 1, 0]) {
      await move(root, writer, group);
    }
  };
  const moving = moves().finally(() => (isMoving = false));
  while (isMoving) {
    await writer.ok('UPDATE notes SET version = version + 1 WHERE id = 0');
    await sleep(2); // stays below the sender's rate limit
  }
  await moving;
  const length = Number(await writer.value('SELECT version FROM notes'));
  await becomes(() => [versionsOf(channel)[0], channel.errors()], [Array.from({ length }, (_, i) => i + 1), []]);
});
