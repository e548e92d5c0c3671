// Checks that almost no read on a follower takes as long as the wait for a heartbeat would.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { sleep } from '../../tests/it/lib/random.js';
import type { Server } from '../../tests/it/lib/server.js';

const HEARTBEAT_MS = 600;

/**
 * Waits for `pending` while probing all nodes every 50 ms, and returns the number of probes. Unlike elapsed time, the
 * count grows by only one if the machine stalls.
 */
async function countProbesDuring(nodes: Server[], pending: Promise<unknown>): Promise<number> {
  const settled = pending.then(
    () => true,
    () => true,
  );
  let probes = 0;
  for (; !(await Promise.race([settled, sleep(50)])); probes++) {
    await Promise.all(nodes.map(async (node) => await (await fetch(`${node.url}/health`)).text()));
  }
  return probes;
}

test('a follower promptly reads a row that was just written', async () => {
  const config = { 'cluster.heartbeat_interval_ms': HEARTBEAT_MS, 'cluster.election_timeout_ms': 1500 };
  await using nodes = await startCluster({ config });
  const leader = await findLeader(nodes);
  const others = nodes.filter((node) => node !== leader);
  await leader.root().ok("CREATE TABLE default.fresh (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  let slow = 0;
  for (let id = 0; id < 150; id++) {
    await leader.root().ok(`INSERT INTO default.fresh VALUES (${id})`);
    const begun = performance.now();
    const read = others[id % 2].root().rows(`SELECT id FROM default.fresh WHERE id = ${id}`);
    const probes = await countProbesDuring(nodes, read);
    assert.deepEqual(await read, [[id]]);
    slow += performance.now() - begun > HEARTBEAT_MS / 2 && probes >= 4 ? 1 : 0;
  }
  assert.ok(slow < 2, `${slow} of 150 reads were slow`);
});
