// Tests a cluster whose disks stop completing writes. It continues without a minority of such nodes, and otherwise
// waits without an election.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before } from 'node:test';
import { assertSameData, findLeader, problemSubjects, readiness, startCluster, untilHealthy } from '../lib/cluster.js';
import { awaitJob } from '../lib/cold.js';
import { filesBelow } from '../lib/files.js';
import { Inserts } from '../lib/inserts.js';
import { scrape } from '../lib/metrics.js';
import { preload } from '../lib/preload.js';
import { eventually, sleep } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

let nodes: Server[], leader: Server, followers: Server[];
const dir = makeTempDir();
const delayFile = join(dir, 'delay');
const idOf = (node: Server) => String(nodes.indexOf(node) + 1);
const stall = (node: Server) => writeFileSync(join(dir, idOf(node)), '');
const resume = (node: Server) => rmSync(join(dir, idOf(node)), { force: true });
const becomes = (actual: () => Promise<unknown>, expected: unknown) =>
  eventually(async () => assert.deepEqual(await actual(), expected));
const term = async (node: Server) =>
  ((await (await fetch(`${node.url}/v1/api/cluster/health`)).json()) as { current_term: number }).current_term;
const stalledDisks = async (node: Server) =>
  (await scrape(node.url)).get('problems{problem="disk_stalled",severity="critical"}');

async function awaitRecovery(): Promise<void> {
  await untilHealthy(nodes);
  await becomes(() => Promise.all(nodes.map(stalledDisks)), [0, 0, 0]);
  leader = await findLeader(nodes);
  followers = nodes.filter((node) => node !== leader);
}

/** Asserts that the running nodes stay ready, and in the same term, until `action` has ended. */
async function assertUndisturbed(action: () => Promise<unknown>): Promise<void> {
  const expected = ['ready', await term(leader)];
  let hasEnded = false;
  const running = action().finally(() => (hasEnded = true));
  while (!hasEnded) {
    for (const node of nodes.filter((n) => n.alive())) {
      assert.deepEqual([await readiness(node), await term(node)], expected);
    }
    await sleep(100); // sampling interval
  }
  await running;
}

before(async () => {
  const env = { ...preload('slow_sync.c'), KL_DELAY_SYNC: delayFile };
  nodes = await startCluster({ each: (id) => ({ env: { ...env, KL_BLOCK_SYNC: join(dir, String(id)) } }) });
  await awaitRecovery();
  await leader.root().ok('CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, v TEXT)');
});
afterEach(async () => {
  nodes.forEach(resume);
  rmSync(delayFile, { force: true });
  await awaitRecovery();
});
after(() => Promise.all(nodes.map((node) => node.stop())));

test('a leader with a stalled disk resigns, and catches up afterward', async (t) => {
  const inserts = new Inserts(followers, 't');
  t.after(() => inserts.stop());
  await inserts.awaitMore();
  const socket = await Socket.open(leader.root());
  stall(leader);
  await becomes(() => readiness(leader), 'disk_stalled');
  assert.equal((await socket.waitClosed()).code, 1013);
  await inserts.awaitMore();

  assert.deepEqual(await problemSubjects(followers[0], 'disk_stalled'), [idOf(leader)]);
  assert.equal(await stalledDisks(leader), 1);
  for (const path of ['/health', '/health/leader']) {
    assert.equal((await fetch(leader.url + path)).status, 503);
  }
  await leader.root().ok('INSERT INTO t VALUES (-1)'); // the node still follows the elections, and forwards writes

  resume(leader);
  await inserts.check();
  await assertSameData(nodes);
});

test('an idle follower with a stalled disk is not ready, and cannot become the leader', async () => {
  stall(followers[0]);
  await becomes(() => readiness(followers[0]), 'disk_stalled');
  await becomes(() => problemSubjects(leader, 'disk_stalled'), [idOf(followers[0])]);
  const { error } = await leader.root().sql(`CLUSTER TRANSFER LEADER ${idOf(followers[0])}`);
  assert.match(error!.message, /cannot become the leader/);
});

test('an export completes without a stalled follower, which fetches it afterward', async () => {
  const ann = await leader.createUser('ann');
  stall(followers[0]); // the leader has not detected this yet when it offers the export
  const job = await awaitJob(leader.root(), /Job ID: ([\w-]+)/.exec(await ann.message('EXPORT USER DATA'))![1]);
  assert.equal(job.status, 'completed');
  resume(followers[0]);
  await becomes(async () => filesBelow(join(followers[0].dataDir, 'exports')).length, 1);
});

test('a node sends no vote that is not on its disk', async () => {
  stall(followers[0]);
  await leader.kill();
  await sleep(4000); // long enough for several elections
  assert.equal((await fetch(`${followers[1].url}/health/leader`)).status, 503);
  assert.equal((await fetch(`${followers[0].url}/health/leader`)).status, 503);
  resume(followers[0]);
  await findLeader(followers);
  await leader.start();
});

test('a stalled leader stays if the others have no quorum', { list: 'qualify' }, async () => {
  await followers[0].stop();
  stall(leader);
  await assertUndisturbed(() => sleep(8000)); // the duration of the fault
  assert.equal(await stalledDisks(leader), 1);
  await followers[0].start();
});

test('a stall of all disks causes no election', { list: 'qualify' }, async (t) => {
  const inserts = new Inserts(nodes, 't');
  t.after(() => inserts.stop());
  await inserts.awaitMore();
  await assertUndisturbed(async () => {
    nodes.forEach(stall);
    await sleep(20_000); // the duration of the stall
    assert.deepEqual(await Promise.all(nodes.map(stalledDisks)), [3, 3, 3]);
    followers.forEach(resume);
    await sleep(500); // the disks do not recover at the same instant
    resume(leader);
    await inserts.awaitMore();
  });
  await inserts.check();
});

test('slow disks cause no election', { list: 'qualify' }, async (t) => {
  writeFileSync(delayFile, '500');
  const inserts = new Inserts(nodes, 't');
  t.after(() => inserts.stop());
  await assertUndisturbed(() => inserts.awaitMore(12));
  await inserts.check();
});

test('a commit of 100 MB causes no election', { list: 'qualify' }, async () => {
  await assertUndisturbed(async () => {
    await leader.root().ok('INSERT INTO t SELECT -i, repeat(md5(i::text), 3200) FROM generate_series(2, 1001) g(i)');
    await assertSameData(nodes);
  });
});
