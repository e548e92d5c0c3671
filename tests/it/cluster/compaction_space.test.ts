// Tests a node on which a compaction runs out of disk space. RocksDB 7.8 deadlocks if a flush follows such a failure.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { assertSameData, findLeader, untilHealthy } from '../lib/cluster.js';
import { mib, startOnSmallDisks, withoutSmallDisks } from '../lib/disks.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const skip = withoutSmallDisks();

/** Makes a follower's compaction fail, frees its disk, calls `intervene`, and checks that the follower catches up. */
async function checkRecovery(intervene?: (node: Server) => Promise<void>): Promise<void> {
  const { nodes, disks } = await startOnSmallDisks(256);
  const leader = await findLeader(nodes);
  const follower = nodes.findIndex((node) => node !== leader);
  const run = (sql: string) => eventually(() => leader.root().ok(sql), 30_000);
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
  await eventually(async () => {
    await write();
    assert.match(JSON.stringify(await leader.root().sql('CLUSTER SNAPSHOT')), /No space left on device/);
  }, 60_000);
  await write();

  disks[follower].removeFiller();
  await intervene?.(nodes[follower]);
  await assertSameData(nodes);
  await untilHealthy(nodes);
  assert.equal(await nodes[follower].root().value('SELECT count(*) FROM default.kept'), '63');
  await Promise.all(nodes.map((node) => node.stop()));
}

test('a node resumes after a compaction has run out of space', { skip }, () => checkRecovery());

test('a node stops on request after a compaction has run out of space', { skip }, () =>
  checkRecovery((node) => node.restart()),
);
