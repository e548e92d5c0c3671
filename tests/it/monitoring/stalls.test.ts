// Tests that the server reports what its writes wait for.
//
// Options: { list: 'test-long', singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { problemSubjects, startCluster, untilHealthy } from '../lib/cluster.js';
import { startGroups } from '../lib/groups.js';
import { preload } from '../lib/preload.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const untilLogged = (server: Server, line: RegExp) => eventually(() => assert.match(server.log(), line));
const untilStalledDisks = (server: Server, count: number) =>
  eventually(async () => assert.equal((await problemSubjects(server, 'disk_stalled')).length, count));

test('a writer that waits for the disk or a quorum is logged, and an idle one is not', async (t) => {
  const blocker = join(makeTempDir(), 'block');
  const env = { ...preload('slow_sync.c'), KL_BLOCK_SYNC: blocker };
  const [idle, single] = [await Server.start(), await Server.start({ env })];
  const [[member]] = (await startGroups([1], { 'cluster.replication_timeout_ms': 60_000 }, { env })).groups;
  t.after(() => Promise.all([idle, single, member].map((server) => server.kill())));
  for (const server of [single, member]) {
    await eventually(() => server.root().ok('CREATE SHARED TABLE t (id INT PRIMARY KEY)'));
  }

  writeFileSync(blocker, '');
  const inserts = [single, member].map((server) => server.root().ok('INSERT INTO t VALUES (1)'));
  await untilLogged(single, /stalled for \d+ s, and is writing to the store \(queued tasks: \d+, CPU time: \d+ ms/);
  await untilLogged(member, /stalled for \d+ s, and is waiting for a quorum .*last task: 0x/);
  await untilLogged(single, /the oldest write of writer \d+ has been waiting for at least \d+ s/);
  await untilStalledDisks(single, 1);
  rmSync(blocker);
  await Promise.all(inserts);
  await untilLogged(single, /writer \d+ has resumed after/);
  await untilStalledDisks(single, 0);
  assert.doesNotMatch(idle.log(), /stalled|resumed|oldest write|without a leader/);
});

test('an idle single server reports a stalled disk and a slow disk', async (t) => {
  const [blocker, delay] = [join(makeTempDir(), 'block'), join(makeTempDir(), 'delay')];
  const env = { ...preload('slow_sync.c'), KL_BLOCK_SYNC: blocker, KL_DELAY_SYNC: delay };
  const server = await Server.start({ env });
  t.after(() => server.kill());
  const countSlowDisks = async () => (await problemSubjects(server, 'disk_slow')).length;
  assert.equal(await countSlowDisks(), 0); // logs in while the disk works

  writeFileSync(delay, '300');
  await eventually(async () => assert.equal(await countSlowDisks(), 1));
  rmSync(delay);
  await eventually(async () => assert.equal(await countSlowDisks(), 0));

  writeFileSync(blocker, '');
  await untilStalledDisks(server, 1);
  rmSync(blocker);
  await untilStalledDisks(server, 0);
});

test('the time without a leader is logged', async (t) => {
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  await untilHealthy(nodes);
  await Promise.all([nodes[1].kill(), nodes[2].kill()]);
  await untilLogged(nodes[0], /has been without a leader for about \d+ s/);
  await nodes[1].start();
  await untilLogged(nodes[0], /has a leader again after about \d+ s/);
});
