// Tests a cluster whose disks complete every sync, but slowly. tests/sim covers the timeouts and the lease.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, beforeEach } from 'node:test';
import { assertSameData, findLeader, problemSubjects, readiness, startCluster, untilHealthy } from '../lib/cluster.js';
import { Inserts } from '../lib/inserts.js';
import { preload } from '../lib/preload.js';
import { eventually, sleep } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const TIMEOUT_MS = 60_000;
let nodes: Server[], leader: Server, followers: Server[];
const dir = makeTempDir();
const idOf = (node: Server) => String(nodes.indexOf(node) + 1);
const countYields = () => nodes.map((node) => node.log().split("because of this node's slow disk").length - 1);

function setSyncTime(some: Server[], ms: number): void {
  for (const node of some) {
    writeFileSync(join(dir, idOf(node)), String(ms));
  }
}

/** Waits until `observer` reports exactly the disks of `slow`. */
function untilReported(observer: Server, slow: Server[]): Promise<void> {
  return eventually(async () => {
    assert.deepEqual((await problemSubjects(observer, 'disk_slow')).sort(), slow.map(idOf));
  }, TIMEOUT_MS);
}

before(async () => {
  const env = preload('slow_sync.c');
  nodes = await startCluster({ each: (id) => ({ env: { ...env, KL_DELAY_SYNC: join(dir, String(id)) } }) });
  await untilHealthy(nodes);
  await nodes[0].root().ok('CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, v TEXT)');
});
beforeEach(async () => {
  setSyncTime(nodes, 0);
  await untilHealthy(nodes);
  await Promise.all(nodes.map((node) => untilReported(node, [])));
  leader = await findLeader(nodes);
  followers = nodes.filter((node) => node !== leader);
});
after(() => Promise.all(nodes.map((node) => node.kill())));

test('a slow leader and a slow follower are reported, and the fast node takes over', async (t) => {
  const fast = followers[0];
  const slow = nodes.filter((node) => node !== fast);
  const inserts = new Inserts([fast], 't');
  t.after(() => inserts.stop());
  setSyncTime(slow, 800);
  await untilReported(fast, slow);
  await eventually(async () => assert.equal(idOf(await findLeader(nodes)), idOf(fast)), TIMEOUT_MS);

  setSyncTime(nodes, 0);
  await inserts.awaitMore();
  await inserts.check();
  await assertSameData(nodes);
});

test('a lagging follower is not ready while only its disk is slow', async (t) => {
  const slow = followers[0];
  const untilReadiness = (status: string) =>
    eventually(async () => assert.equal(await readiness(slow), status), TIMEOUT_MS);
  async function assertSteady(status: string): Promise<void> {
    for (let i = 0; i < 30; i++) {
      assert.deepEqual(await Promise.all([slow, leader, followers[1]].map(readiness)), [status, 'ready', 'ready']);
      await sleep(200); // samples a period that is longer than the state outlasts its cause
    }
  }
  const inserts = new Inserts([leader], 't');
  t.after(() => inserts.stop());
  setSyncTime([slow], 800);
  await untilReadiness('disk_slow');
  await inserts.stop();
  await assertSteady('disk_slow'); // although it catches up

  setSyncTime(nodes, 800);
  await untilReadiness('ready');
  await leader.root().ok('DELETE FROM t WHERE TRUE');
  await assertSteady('ready');
});

test('if all disks are slow, the leader does not yield, and its failure is followed by an election', async () => {
  const write = (node: Server) =>
    eventually(
      () => node.root().ok("INSERT INTO t VALUES (-1, '') ON CONFLICT (id) DO UPDATE SET v = t.v || 'x'"),
      TIMEOUT_MS,
    );
  const yields = countYields();
  setSyncTime(followers, 1200); // longer than the longest ordinary election timeout
  setSyncTime([leader], 1500);
  await untilReported(leader, nodes);
  await write(leader);
  assert.deepEqual(countYields(), yields);

  await (await findLeader(nodes)).kill();
  await write(nodes.find((node) => node.alive())!);
});
