// Tests the migration of data of outdated formats: on a single server, in a cluster, and by a restore.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { findLeader, readiness, SECRET, startCluster, untilHealthy } from '../lib/cluster.js';
import { armRunning, hold, pointsOf, replaceableFaults } from '../lib/faults.js';
import { runJob } from '../lib/group_recovery.js';
import { addGroup, startGroups, stopGroups } from '../lib/groups.js';
import { eventually } from '../lib/random.js';
import { baselineFormat, makeStorageDir, Server, serverBinary, withNewestFormat } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';
import { assertRepaired, createSuspectIndexes, indexStates } from '../lib/upgrade.js';

const config = { 'auth.jwt_secret': SECRET, 'logging.level': 'info' };
const old = { ...baselineFormat, env: { ...baselineFormat.env, ...replaceableFaults }, config };
const rebuilds = (node: Server) => readFileSync(node.logFile, 'utf8').split('the build of index tasks_').length - 1;

/** Returns a stopped single server of format 26, whose next start uses the current version. */
async function oldServer(): Promise<Server> {
  const server = await Server.start({ ...old, dir: makeStorageDir() });
  await createSuspectIndexes(server, 0);
  await server.stop();
  server.binary = serverBinary;
  return server;
}

for (const fault of [...pointsOf('format').map((point) => `${point}:1!`), 'format.migrate:1']) {
  const list = longIf(fault !== 'format.migrate:1!');
  test(`a single server completes its migration after the fault ${fault}`, { list }, async (t) => {
    const { dir } = await oldServer();
    await assert.rejects(Server.start({ dir, config, env: { KALAMDB_FAULT: fault } }), /fault point format/);

    const server = await Server.start({ dir, config });
    t.after(() => server.stop());
    await assertRepaired(server);
    assert.equal(rebuilds(server), 2);
    assert.equal(readFileSync(join(server.dataDir, 'format'), 'utf8'), '29\n');
    await server.restart();
    assert.equal(rebuilds(server), 2, 'the migration runs once');
  });
}

test('a migration from a later format rebuilds no index', async () => {
  await using server = await Server.start({ ...withNewestFormat(27), config });
  await createSuspectIndexes(server, 0);
  await server.stop();
  server.binary = serverBinary;
  await server.start();
  await assertRepaired(server);
  assert.equal(rebuilds(server), 0);
});

test('a single server whose first start makes it a cluster is migrated', { list: 'test-long' }, async (t) => {
  const { dir } = await oldServer();
  const nodes = await startCluster({ config, each: (id) => (id === 1 ? { dir } : {}) });
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  await assertRepaired(nodes[0]);
  assert.ok(nodes.some((node) => rebuilds(node) >= 2));
  await untilHealthy(nodes); // CLUSTER UPGRADE needs the version of every member
  assert.match(await nodes[0].root().message('CLUSTER UPGRADE'), /already uses format 29/);
});

test('a cluster rejects older peers, and serves nothing before it is migrated', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster(old);
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  await createSuspectIndexes(await findLeader(nodes), 0);
  const [first, second, third] = nodes;
  await first.stop();
  first.binary = serverBinary;
  await first.start();
  await eventually(() => assert.match(first.log(), /format 26 cannot be upgraded one server at a time/));
  const { http, error } = await first.root().sql('SELECT 1');
  assert.equal(http, 503);
  assert.match(error!.hint!, /Stop all servers/);
  assert.equal(await readiness(first), 'starting');

  await Promise.all([second.stop(), third.stop()]);

  // A quorum suffices, and the leader repeats a migration that has failed.
  await armRunning([first, second], ['format.migrate:1']);
  second.binary = serverBinary;
  await second.start();
  await assertRepaired(first);
  assert.match(first.log() + second.log(), /could not migrate the data of format 26/);
  third.binary = serverBinary;
  await third.start();
  await assertRepaired(third);
});

test('the indexes of every group are rebuilt after a full stop, and by a restore', async (t) => {
  const [cluster, backup] = [await startGroups([1], {}, old), `${makeStorageDir()}/old`];
  t.after(() => stopGroups(cluster));
  await addGroup(cluster, 1, old);
  const [zero, one] = cluster.groups.flat();
  await createSuspectIndexes(zero, 1);
  assert.equal((await runJob(zero.root(), `BACKUP DATABASE TO '${backup}'`)).status, 'completed');

  await Promise.all([zero.stop(), one.stop()]);
  const migration = await hold([one], 'index.fill');
  for (const node of [one, zero]) {
    node.binary = serverBinary;
    await node.start();
    // Group 1 can write the encodings of format 28 before group 0 has started, so versions 0.1 and 0.2 are locked out.
    assert.equal(readFileSync(join(node.dataDir, 'format'), 'utf8'), '28\n');
  }
  await migration.reached();
  assert.deepEqual(await indexStates(zero), ['lower,building', 'open,building', 'plain,ready', 'sole,ready']);
  const owner = await zero.login('owner');
  assert.deepEqual(await owner.rows('SELECT id FROM public.tasks WHERE n = 1 AND NOT done'), [[1]]);
  await migration.release();
  await assertRepaired(zero);

  await zero.root().ok('DROP TABLE tasks');
  const build = await hold([one], 'index.fill');
  const restore = runJob(zero.root(), `RESTORE TABLE public.tasks FROM '${backup}'`);
  await build.reached();
  await build.release();
  assert.equal((await restore).status, 'completed');
  assert.doesNotMatch(String(await indexStates(zero)), /building/);
  await assertRepaired(zero);
});
