// Upgrades from real builds of earlier releases, with their team chats. See README.md.
import assert from 'node:assert/strict';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { assertSameData, SECRET, startCluster } from '../it/lib/cluster.js';
import { checkServer, flushAll, verifyBackup } from '../it/lib/cold.js';
import { runJob } from '../it/lib/group_recovery.js';
import { addGroup, groupOf, type Sharded, startGroups, stopGroups } from '../it/lib/groups.js';
import { MoveLoad, shardOf, slowClients } from '../it/lib/moves.js';
import { chatConfig, createChat, createMember, enter } from '../it/lib/private_channels.js';
import { eventually } from '../it/lib/random.js';
import { becomes } from '../it/lib/realtime.js';
import { cliBinary, makeStorageDir, makeTempDir, releaseBinary, Server } from '../it/lib/server.js';
import { describe, test } from '../it/lib/test.js';
import { assertRepaired, createSuspectIndexes, NEEDS_UPGRADE, schemaChanges } from '../it/lib/upgrade.js';
import { buildRelease, Chat } from './upgrade/chat.js';
import { fileOf, migrate, readDefinitions, readTables, templates } from './upgrade/projects.js';

const [previous, baseline] = [buildRelease('previous'), buildRelease('baseline')];
const releases = { 28: previous, 26: baseline };
const previousBinary = previous.binary;
const soon = <T>(attempt: () => T | Promise<T>) => eventually(attempt);

async function assertCompletes(node: Server, sql: string): Promise<void> {
  const job = await runJob(node.root(), sql);
  assert.equal(job.status, 'completed', `${sql}: ${job.message}`);
}

async function restartAs(node: Server, binary: string): Promise<void> {
  await node.stop();
  node.binary = binary;
  await node.start();
}

/** Stops all servers, and then starts them with the new version. */
async function restartAll(nodes: Server[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.stop()));
  for (const node of nodes) {
    node.binary = releaseBinary;
    await node.start();
  }
}

/** Starts an empty server of the new version, and restores a backup in it. */
async function restore(t: TestContext, source: string): Promise<Server> {
  const server = await Server.start({ binary: releaseBinary, config: { 'auth.jwt_secret': SECRET } });
  t.after(() => server.stop());
  await assertCompletes(server, `VERIFY BACKUP FROM ${source}`);
  await assertCompletes(server, `RESTORE DATABASE FROM ${source} TO LATEST`);
  return server;
}

/** Starts a backup with a log in `directory`, and returns its path. */
async function startBackup(server: Server, directory: string): Promise<string> {
  await server.root().ok(`CREATE BACKUP SCHEDULE nightly TO '${directory}' EVERY '30 days' WITH LOG`);
  return await soon(async () => {
    const path = await server.root().value('SELECT last_backup FROM system.backup_schedules');
    assert.ok(path);
    return String(path);
  });
}

/** Starts a server of an earlier release, whose newest messages are only in the log of its backup. */
async function startSingle(t: TestContext, { binary, migrations }: typeof previous) {
  const server = await Server.start({ binary, config: { 'auth.jwt_secret': SECRET } });
  const [chat, backups] = [new Chat([server]), makeStorageDir()];
  t.after(() => chat.stop().then(() => server.stop()));
  await chat.create(migrations);
  const backup = await startBackup(server, backups);
  await chat.send(10);
  await chat.archive(server);
  await chat.send(10);
  return { server, chat, backups, backup };
}

for (const [format, release] of Object.entries(releases)) {
  describe(`a single server of format ${format}`, { concurrency: false }, () => {
    for (const end of ['stop', 'kill'] as const) {
      test(`opens the directory after a ${end} under load`, async (t) => {
        const { server, chat, backups } = await startSingle(t, release);
        chat.start();
        await chat.progress();
        await server[end]();
        server.binary = releaseBinary;
        await server.start();
        await chat.progress();
        await chat.archive(server);
        await chat.finish();
        await chat.assertData(server);
        await chat.assertSessions(server);

        // Both versions have now written to the schedule's log.
        await server.stop();
        checkServer(server);
        await chat.assertData(await restore(t, `SCHEDULE nightly IN '${backups}'`));
        server.binary = release.binary;
        await assert.rejects(server.start(), new RegExp(`has format 29, but the newest format .* is ${format}`));
        server.binary = releaseBinary;
        await server.start();
      });
    }

    test('restores a backup with its log', async (t) => {
      const { server, chat, backup } = await startSingle(t, release);
      await server.stop();
      const copy = `${makeStorageDir()}/backup`;
      cpSync(backup, copy, { recursive: true });
      assert.equal(verifyBackup(copy).status, 0);

      const restored = await restore(t, `'${copy}'`);
      await chat.assertData(restored);
      chat.nodes = [restored];
      await chat.send(5);
      await chat.archive(restored);
      await chat.assertData(restored);
    });
  });
}

for (const [name, { directory, namespace, messages, write }] of Object.entries(templates)) {
  test(`a project of the released ${name} opens, is restored with its log, and migrates`, async (t) => {
    const server = await Server.start({ binary: previousBinary, config: { 'auth.jwt_secret': SECRET } });
    t.after(() => server.stop());
    await server.createUser('backend', 'service');
    const ann = await server.createUser('ann');
    const project = makeTempDir();
    migrate(server, join(previous.dir, 'build/release/kalam'), project, join(previous.dir, 'examples', directory));
    await write(server.root(), ann, 'archived');
    await flushAll(server.root(), Object.keys(await readTables(server.root(), namespace)));
    await write(server.root(), ann, 'hot');
    const [backup, copy] = [await startBackup(server, makeStorageDir()), `${makeStorageDir()}/backup`];
    await write(server.root(), ann, 'logged');
    const contents = await readTables(server.root(), namespace);
    await server.stop();
    cpSync(backup, copy, { recursive: true });
    server.binary = releaseBinary;
    await server.start();

    for (const node of [server, await restore(t, `'${copy}'`)]) {
      assert.deepEqual(await readTables(node.root(), namespace), contents);
      migrate(node, cliBinary, project, join(import.meta.dirname, '../../examples', directory));
      assert.partialDeepStrictEqual(await readTables(node.root(), namespace), contents);
      const user = await node.login('ann');
      await write(node.root(), user, 'new');
      const rows = await user.rows(messages);
      assert.deepEqual(
        rows.map(([text]) => text),
        ['archived', 'hot', 'logged', 'new'],
      );
      for (const [text, link] of rows) {
        assert.deepEqual(Buffer.from(await (await fetch(node.url + link)).arrayBuffer()), fileOf(String(text)));
      }
    }

    const fresh = await Server.start();
    t.after(() => fresh.stop());
    await fresh.createUser('backend', 'service');
    migrate(fresh, cliBinary, project, join(import.meta.dirname, '../../examples', directory));
    assert.deepEqual(await readDefinitions(server.root()), await readDefinitions(fresh.root()));
  });
}

describe('the incomplete indexes of version 0.1.0', { concurrency: false }, () => {
  const old = { binary: baseline.binary };

  test('are rebuilt after a full stop, and by a restore', async (t) => {
    const [cluster, backup] = [await startGroups([1], {}, old), `${makeStorageDir()}/backup`];
    t.after(() => stopGroups(cluster));
    await addGroup(cluster, 1, old);
    const [zero, one] = cluster.groups.flat();
    await createSuspectIndexes(zero, 1);
    const owner = await zero.login('owner');
    assert.deepEqual(await owner.rows('SELECT id FROM public.tasks WHERE n = 1 AND NOT done'), []);
    await assertCompletes(zero, `BACKUP DATABASE TO '${backup}'`);

    await restartAll([one, zero]);
    await assertRepaired(zero);
    await assertCompletes(zero, `RESTORE DATABASE FROM '${backup}'`);
    await assertRepaired(zero);

    const single = await Server.start({ binary: releaseBinary });
    t.after(() => single.stop());
    await assertCompletes(single, `RESTORE DATABASE FROM '${backup}'`);
    await assertRepaired(single);
    await single.stop();
    checkServer(single);
  });

  test('are rebuilt once by a single server', async (t) => {
    const server = await Server.start({ ...old, config: { 'logging.level': 'info' } });
    t.after(() => server.stop());
    await createSuspectIndexes(server, 0);
    for (let i = 0; i < 2; i++) {
      await restartAs(server, releaseBinary);
      await assertRepaired(server);
      assert.equal(readFileSync(server.logFile, 'utf8').match(/restarting the build of index tasks_/g)?.length, 2);
    }
  });
});

const deployments: Record<string, (old: { binary: string }) => Promise<Sharded>> = {
  'a cluster of three': async (old) => ({ groups: [await startCluster({ ...old, config: chatConfig })], config: {} }),
  'two groups of three': async (old) => {
    const cluster = await startGroups([3], chatConfig, old);
    await addGroup(cluster, 3, old);
    return cluster;
  },
};

async function lead(node: Server): Promise<void> {
  await soon(async () => {
    const [[id, isLeader]] = await node.root().rows('SELECT node_id, is_leader FROM system.cluster WHERE is_self');
    if (!isLeader) {
      await node.root().sql(`CLUSTER TRANSFER LEADER ${id}`);
    }
    assert.ok(isLeader);
  });
}

async function untilReady(nodes: Server[]): Promise<void> {
  for (const node of nodes) {
    await soon(async () => assert.equal((await fetch(`${node.url}/health/ready`)).status, 200, node.log()));
  }
}

/** Asserts that a broadcast from each node reaches a channel's members on all nodes. */
async function assertBroadcasts(nodes: Server[], join: (node: Server) => ReturnType<typeof enter>): Promise<void> {
  const channels = await Promise.all(nodes.map((node) => soon(() => join(node))));
  for (const [i, channel] of channels.entries()) {
    assert.equal((await channel.broadcast(i)).status, 'ok');
  }
  for (const [i, channel] of channels.entries()) {
    await becomes(
      () => channel.received().sort(),
      [...channels.keys()].filter((sender) => sender !== i),
    );
  }
  channels.forEach(({ socket }) => socket.ws.close());
}

for (const [name, start] of Object.entries(deployments)) {
  test(`${name} of format 26 upgrades by a full stop under load`, async (t) => {
    const cluster = await start({ binary: baseline.binary });
    const nodes = cluster.groups.flat();
    const chat = new Chat(nodes);
    t.after(() => chat.stop().then(() => stopGroups(cluster)));
    await untilReady(nodes);
    await chat.create(baseline.migrations);
    chat.start();
    await chat.progress();

    chat.expectsCancels = true;
    await restartAll(nodes);
    chat.expectsCancels = false;
    await untilReady(nodes);
    await chat.progress();
    assert.match(await nodes[0].root().message('CLUSTER UPGRADE'), /already uses format 29/);
    await chat.finish();
    for (const node of nodes) {
      await chat.assertData(node);
      await chat.assertSessions(node);
    }
    for (const group of cluster.groups) {
      await assertSameData(group);
    }
  });

  test(`${name} upgrades server by server under load`, async (t) => {
    const cluster = await start({ binary: previousBinary });
    const { groups } = cluster;
    const nodes = groups.flat();
    const [first] = nodes;
    const [chat, load, backups] = [new Chat(nodes), new MoveLoad(cluster, true, slowClients(60)), makeStorageDir()];
    t.after(() => Promise.all([chat.stop(), load.stop()]).then(() => stopGroups(cluster)));
    await untilReady(nodes);
    await chat.create(previous.migrations);
    await createChat(first);
    await load.start(2);
    await load.startService(1);
    const visitor = await first.createUser('visitor');
    const member = await createMember(first, 'room');
    const statements = schemaChanges('team.rooms');
    let rooms = 0;

    /** Moves the shards of a member and of a user of the load to the other group. */
    async function moveShards(): Promise<void> {
      for (const user of groups.length > 1 ? ['ada', 'user0'] : []) {
        const root = first.root();
        const [shard, target] = await soon(async () => [await shardOf(root, user), 1 - (await groupOf(root, user))]);
        await soon(async () => {
          await root.sql(`CLUSTER MOVE SHARD ${shard} TO GROUP ${target}`);
          assert.equal(await groupOf(root, user), target);
        });
      }
    }
    async function assertWorks(): Promise<void> {
      await untilReady(nodes);
      await Promise.all([chat.progress(), load.progress()]);
      const room = `public-${rooms++}`;
      await assertBroadcasts(nodes, (node) => enter(node, visitor, room, { private: false }));
      await assertBroadcasts(nodes, (node) => enter(node, member, 'room'));
    }
    async function assertNeedsUpgrade(): Promise<void> {
      // Only the leader binds the statements of a DO block, and it may run the previous release.
      const isMixed = nodes.some(({ binary }) => binary === previousBinary);
      for (const node of nodes.filter(({ binary }) => binary !== previousBinary)) {
        for (const sql of statements.filter((text) => !(isMixed && text.startsWith('DO')))) {
          await node.root().fail(sql, undefined, NEEDS_UPGRADE);
        }
      }
    }
    async function replace(node: Server, binary: string): Promise<void> {
      t.diagnostic(`server ${nodes.indexOf(node)} starts ${binary} after ${chat.sent.length} messages`);
      await restartAs(node, binary);
      await assertWorks();
    }

    await moveShards();
    chat.start();
    await assertWorks();

    // One server of each group is new. Each version leads the other, and each pair of versions moves shards.
    for (const [node] of groups) {
      await replace(node, releaseBinary);
    }
    for (let round = 0; round < 2 ** groups.length; round++) {
      for (const [group, [upgraded, other]] of groups.entries()) {
        await lead((round >> group) & 1 ? upgraded : other);
      }
      await assertWorks();
      await assertNeedsUpgrade();
      await first.root().fail('CLUSTER UPGRADE', undefined, /node \d runs an older version/);
      await moveShards();
      await chat.archive(first);
      await assertCompletes(first, `BACKUP DATABASE TO '${backups}/mixed-${round}'`);
      for (const group of groups) {
        await assertSameData(group);
      }
    }

    // The previous release reads what the new one has written as the leader.
    await replace(first, previousBinary);
    await lead(first);
    await assertWorks();

    for (const index of [0, 1, 2]) {
      for (const node of groups.map((group) => group[index]).filter(({ binary }) => binary !== releaseBinary)) {
        await replace(node, releaseBinary);
      }
    }
    await assertNeedsUpgrade();
    await soon(async () => assert.match(await first.root().message('CLUSTER UPGRADE'), /from format 28 to 29/));
    await assertWorks();
    await moveShards();

    await soon(() => nodes.at(-1)!.root().rows(`SHOW BACKUPS IN '${backups}'`));
    await assertCompletes(first, `VERIFY BACKUP FROM '${backups}/mixed-0'`);
    for (const sql of statements) {
      await first.root().all(sql);
    }
    const channels = await Promise.all(nodes.map((node) => enter(node, member, 'room')));
    await nodes.at(-1)!.root().ok("SELECT realtime.send('1', 'e', 'room')");
    for (const channel of channels) {
      await becomes(channel.received, [1]);
      channel.socket.ws.close();
    }

    await chat.finish();
    await load.verify();
    for (const node of nodes) {
      await chat.assertData(node);
      await chat.assertSessions(node);
    }
    for (const group of groups) {
      await assertSameData(group);
    }
    t.diagnostic(`${chat.sent.length} messages, and ${JSON.stringify(load.counts)}`);
  });
}
