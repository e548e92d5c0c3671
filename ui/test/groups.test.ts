// Tests the Cluster page of a sharded cluster.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addGroup, stopGroups } from '../../tests/it/lib/groups.js';
import { shardOf, startEightShards } from '../../tests/it/lib/moves.js';
import { long } from '../../tests/it/lib/random.js';
import { assertAccessible, logIn, submit, withFiles } from './lib/ui.js';

test('the page shows the shares of the groups and an offline group, and starts and stops moves', async (t) => {
  const cluster = await startEightShards(withFiles({ config: { 'cluster.move_bytes_per_sec': 65536 } }).config);
  t.after(() => stopGroups(cluster));
  const [[home], [other]] = [cluster.groups[0], await addGroup(cluster)];
  const root = home.root();
  const { page, check } = await logIn(home, 'cluster');
  await page.getByText('All 2 servers are healthy').waitFor();
  await page.getByText('No shard is moving').waitFor();
  await page.getByRole('listitem', { name: 'Server 5' }).getByText('Safe to stop').waitFor();
  assert.equal(await page.getByText('· this server').count(), 1);

  // Root's shard is large enough that its move lasts until it is stopped.
  await root.ok('CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT)');
  for (let id = 0; id < 8; id++) {
    await root.ok(`INSERT INTO t VALUES (${id}, repeat('x', 800000))`);
  }
  const shard = await shardOf(root, 'root');
  await submit(page, 'Move', { Shard: String(await shardOf(root, 'alice')) });
  const move = root.sql(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  await page.getByText(`Shard ${shard} from group 0 to group 1: copying`).waitFor();
  await page.getByRole('row', { name: /^1 active 1 .*13 %/ }).waitFor();
  await assertAccessible(page);
  await submit(page, 'Stop');
  await move;

  await root.ok('DROP TABLE t');
  await submit(page, 'Drain');
  await page.getByRole('row', { name: /^1 draining/ }).waitFor();
  await submit(page, 'Resume');
  await submit(page, 'Rebalance');
  await page.getByRole('row', { name: /^1 active [2-4] / }).waitFor();
  check();

  // A group is reported as offline only after several seconds.
  if (long) {
    await other.kill();
    await page.getByText('Server 5 is not responding: reads and writes are unavailable in group 1').waitFor();
    await page.getByRole('row', { name: /^1 offline/ }).waitFor();
  }
});
