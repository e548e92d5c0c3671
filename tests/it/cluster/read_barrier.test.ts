// Tests that a read on a follower completes its read barrier without waiting for the leader's next heartbeat.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { sleep } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const HEARTBEAT_MS = 600;
let nodes: Server[];

async function roles(): Promise<{ leader: Server; others: Server[] }> {
  const leader = await findLeader(nodes);
  return { leader, others: nodes.filter((n) => n !== leader) };
}

/**
 * Waits for `pending` while probing all nodes every 50 ms, and returns the number of probes. Unlike elapsed time, the
 * count grows by only one if the machine stalls.
 */
async function countProbesDuring(pending: Promise<unknown>): Promise<number> {
  const settled = pending.then(
    () => true,
    () => true,
  );
  let probes = 0;
  for (; !(await Promise.race([settled, sleep(50)])); probes++) {
    // probes every 50 ms until `pending` settles
    await Promise.all(nodes.map(async (node) => await (await fetch(`${node.url}/health`)).text()));
  }
  return probes;
}

describe('the read barrier', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster({
      config: { 'cluster.heartbeat_interval_ms': HEARTBEAT_MS, 'cluster.election_timeout_ms': 1500 },
    });
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('a follower reads a row that was just written without waiting for a heartbeat', async () => {
    const { leader, others } = await roles();
    await leader.root().ok("CREATE TABLE default.fresh (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    let slow = 0;
    for (let id = 0; id < 150; id++) {
      await leader.root().ok(`INSERT INTO default.fresh VALUES (${id})`);
      const begun = performance.now();
      const read = others[id % 2].root().rows(`SELECT id FROM default.fresh WHERE id = ${id}`);
      const probes = await countProbesDuring(read);
      assert.deepEqual(await read, [[id]]);
      slow += performance.now() - begun > HEARTBEAT_MS / 2 && probes >= 4 ? 1 : 0;
    }
    assert.ok(slow < 2, `${slow} of 150 reads were slow`);
  });
});
