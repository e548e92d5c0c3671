// Tests that a wrong clock, a restore, a loaded dump or a copied directory does not let RETAIN delete live rows.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { adjustableClock, type Clock } from '../lib/clock.js';
import { findLeader, problemSubjects, startCluster } from '../lib/cluster.js';
import { copyByDump } from '../lib/copies.js';
import { addGroup, groupOf, startGroups } from '../lib/groups.js';
import { runJob } from '../lib/jobs.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, makeTempDir, Server } from '../lib/server.js';
import type { Servers } from '../lib/settle.js';
import { test } from '../lib/test.js';

const COLUMNS = "(at TIMESTAMPTZ PRIMARY KEY DEFAULT now()) WITH (RETAIN = '30 days', RETAIN_BY = 'at')";
const SCHEMA = `CREATE NAMESPACE app; CREATE USER 'ann';
  CREATE USER TABLE app.chats ${COLUMNS}; CREATE SHARED TABLE app.events ${COLUMNS}`;
const INSERT = `EXECUTE AS USER 'ann' (INSERT INTO app.chats VALUES (now())); INSERT INTO app.events VALUES (now())`;
const pauses = async (server: Server) => (await problemSubjects(server, 'retention_paused')).sort();

/** Returns the numbers of rows in app.chats and app.events. */
const counts = async (server: Server) => [
  await server.root().value("EXECUTE AS USER 'ann' (SELECT count(*)::int FROM app.chats)"),
  await server.root().value('SELECT count(*)::int FROM app.events'),
];

/** Lets the time pass, and then the hours in which the deletions would follow. */
async function pass(clock: Clock, servers: Servers, days = 0): Promise<void> {
  for (const hours of [days * 24 + 1, 1, 1]) await clock.advance({ hours }, servers);
}

for (const isRunning of [true, false]) {
  test(`a clock that is a year ahead for an hour deletes nothing${isRunning ? '' : ', after a restart'}`, async () => {
    const clock = adjustableClock();
    await using server = await Server.start({ env: clock.env });
    await server.root().all(`${SCHEMA}; ${INSERT}`);
    await pass(clock, server);
    for (const hours of [365 * 24, 0]) {
      await (isRunning ? undefined : server.stop());
      clock.set(hours);
      await (isRunning ? undefined : server.start());
      await pass(clock, server);
      assert.deepEqual([await counts(server), await pauses(server)], [[1, 1], ['clock']]);
    }

    await pass(clock, server, 28);
    assert.deepEqual([await counts(server), await pauses(server)], [[1, 1], []]);
    await pass(clock, server, 2);
    assert.deepEqual(await counts(server), [0, 0]);
  });
}

test('every kind of restore pauses its tables until RESUME RETENTION', async () => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  await using server = await Server.start({ env: clock.env });
  const root = server.root();
  await root.all(`${SCHEMA}; ${INSERT}`);
  await runJob(root, `BACKUP DATABASE TO '${dir}/all'`);
  await runJob(root, `BACKUP USER 'ann' TO '${dir}/ann'`);
  await pass(clock, server, 31);

  const restores: [string, number[], string[]][] = [
    [`RESTORE DATABASE FROM '${dir}/all'`, [1, 1], ['app.chats', 'app.events']],
    [`RESTORE DATABASE app FROM '${dir}/all'`, [1, 1], ['app.chats', 'app.events']],
    [`RESTORE TABLE app.events FROM '${dir}/all'`, [0, 1], ['app.events']],
    [`RESTORE TABLE app.events FROM '${dir}/all' INTO app.copy`, [0, 0], ['app.copy']],
    [`RESTORE USER 'ann' FROM '${dir}/all'`, [1, 0], ['app.chats']],
    [`RESTORE USER 'ann' FROM '${dir}/ann'`, [1, 0], ['app.chats']],
  ];
  for (const [restore, rows, tables] of restores) {
    assert.deepEqual([await counts(server), await pauses(server)], [[0, 0], []]);
    await runJob(root, restore);
    await pass(clock, server, 3);
    assert.deepEqual([await counts(server), await pauses(server)], [rows, tables], restore);
    await root.ok(tables.length > 1 ? 'RESUME RETENTION' : `RESUME RETENTION ON ${tables[0]}`);
    await clock.advance({ hours: 1 }, server);
  }
  for (const period of ['3m', '3 M', '1 day 3 m']) {
    await root.fail(`ALTER TABLE app.events SET (RETAIN = '${period}')`, undefined, /ambiguous/);
  }
  await root.fail('PAUSE RETENTION ON system.users', undefined, /system relation/);
});

test('a loaded dump and a copied directory are paused, also after a restart', async () => {
  const [clock, dir] = [adjustableClock(), makeTempDir()];
  await using server = await Server.start({ env: clock.env });
  await server.root().all(`${SCHEMA}; ${INSERT}`);
  await using loaded = await Server.start({ env: clock.env });
  await copyByDump(server, loaded, []);
  await server.stop();
  cpSync(server.dataDir, join(dir, 'data'), { recursive: true });
  await using copy = await Server.start({ dir, env: clock.env });

  await pass(clock, [copy, loaded], 31);
  for (const node of [copy, loaded]) {
    await node.restart();
    await pass(clock, node);
    assert.deepEqual(
      [await counts(node), await pauses(node)],
      [
        [1, 1],
        ['app.chats', 'app.events'],
      ],
    );
    await node.root().all("RESUME RETENTION ON app.events; ALTER TABLE app.chats SET (RETAIN = 'off')");
    await pass(clock, node);
    assert.deepEqual([await counts(node), await pauses(node)], [[1, 0], []]);
  }
});

test('a new leader continues the pause of a wrong clock', { list: 'test-long' }, async () => {
  const clock = adjustableClock();
  await using nodes = await startCluster({ env: clock.env });
  await (await findLeader(nodes)).root().all(`${SCHEMA}; ${INSERT}`);
  await pass(clock, nodes);
  await Promise.all(nodes.map((node) => node.stop()));
  clock.set(365 * 24);
  await Promise.all(nodes.map((node) => node.start()));
  await pass(clock, nodes);
  await (await findLeader(nodes)).stop();
  await pass(clock, nodes);
  const leader = await findLeader(nodes.filter((node) => node.alive()));
  assert.deepEqual([await counts(leader), await pauses(leader)], [[1, 1], ['clock']]);
  await pass(clock, nodes, 1);
  assert.deepEqual(await counts(leader), [0, 0]);
});

test('a pause and its end reach every group', { list: 'test-long' }, async () => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  await using cluster = await startGroups([1], {}, { env: clock.env });
  const [first] = cluster.groups[0]!;
  await addGroup(cluster, 1, { env: clock.env });
  const root = first!.root();
  await root.all(SCHEMA);
  await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
  await eventually(async () => assert.equal(await groupOf(root, 'ann'), 1));
  await root.all(INSERT);
  await runJob(root, `BACKUP DATABASE TO '${dir}/all'`);
  await pass(clock, cluster);

  const nodes = cluster.groups.flat();
  await Promise.all(nodes.map((node) => node.stop()));
  clock.set(365 * 24);
  await Promise.all(nodes.map((node) => node.start()));
  for (const restore of [`RESTORE USER 'ann' FROM '${dir}/all'`, undefined]) {
    await pass(clock, cluster);
    assert.equal((await counts(first!))[0], 1);
    await root.ok('RESUME RETENTION');
    await pass(clock, cluster);
    assert.deepEqual(await counts(first!), [0, 0]);
    if (restore) await runJob(root, restore);
  }
});
