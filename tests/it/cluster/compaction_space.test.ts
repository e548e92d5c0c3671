// Tests a node on which a compaction runs out of disk space. RocksDB 7.8 deadlocks if a flush follows such a failure.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { assertSameData, findLeader, untilHealthy } from '../lib/cluster.js';
import { mib, type SmallDisk, startOnSmallDisks, withoutSmallDisks } from '../lib/disks.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const skip = withoutSmallDisks();

/**
 * Starts a cluster, and makes a follower flush while its compaction runs out of space. RocksDB deletes the failed
 * compaction's output and clears the error within milliseconds, so every flush can miss that moment. In that case, this
 * function stops the cluster and throws.
 */
async function flushDuringFailedCompaction(): Promise<{ nodes: Server[]; node: Server; disk: SmallDisk }> {
  const { nodes, disks } = await startOnSmallDisks(256);
  const leader = await findLeader(nodes);
  const follower = nodes.findIndex((node) => node !== leader);
  const run = (sql: string) => eventually(() => leader.root().ok(sql));
  for (const table of ['kept', 'dropped']) {
    await run(`CREATE TABLE IF NOT EXISTS default.${table} (id BIGINT PRIMARY KEY, v BYTES) WITH (TYPE = 'SHARED')`);
  }
  // The tables share their files, so removing the 11 MB of one table requires copying the 25 MB of the other.
  for (let id = 0; id < 90; id++) {
    const table = id % 10 < 3 ? 'dropped' : 'kept';
    const value = randomBytes(400_000).toString('hex');
    await run(`INSERT INTO default.${table} VALUES (${id}, '\\x${value}') ON CONFLICT DO NOTHING`);
  }
  await assertSameData(nodes);
  await run('CLUSTER SNAPSHOT');
  await disks[follower].fill(20 * mib);
  await run('DROP TABLE IF EXISTS default.dropped');

  const write = () => run("UPDATE default.kept SET v = 'changed' WHERE id = 9");
  try {
    await eventually(async () => {
      await write();
      assert.match(JSON.stringify(await leader.root().sql('CLUSTER SNAPSHOT')), /No space left on device/);
    });
  } catch (error) {
    await Promise.all(nodes.map((node) => node.stop()));
    throw error;
  }
  await write();
  return { nodes, node: nodes[follower], disk: disks[follower] };
}

/** Frees the disk of a follower whose compaction has failed, calls `intervene`, and checks that it catches up. */
async function checkRecovery(intervene?: (node: Server) => Promise<void>): Promise<void> {
  const { nodes, node, disk } = await eventually(flushDuringFailedCompaction);
  disk.removeFiller();
  await intervene?.(node);
  await assertSameData(nodes);
  await untilHealthy(nodes);
  assert.equal(await node.root().value('SELECT count(*) FROM default.kept'), '63');
  await Promise.all(nodes.map((node) => node.stop()));
}

test('a node resumes after a compaction has run out of space', { skip }, () => checkRecovery());

test('a node stops on request after a compaction has run out of space', { skip }, () =>
  checkRecovery((node) => node.restart()),
);
