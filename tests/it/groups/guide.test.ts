// Runs the examples of docs/operating/scale-out.md in order. Group 1 exists from "Add a group" to "Remove a group".
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addGroup, stopGroups } from '../lib/groups.js';
import { startEightShards } from '../lib/moves.js';
import { readPage, runBlock, sectionsOf } from '../lib/pages.js';
import { eventually } from '../lib/random.js';

test('the examples of the scale-out guide add, fill and remove a group', async (t) => {
  const cluster = await startEightShards();
  t.after(() => stopGroups(cluster));
  const [[home]] = cluster.groups;
  const shares = async () => (await home.root().rows('SELECT shards FROM system.raft_groups ORDER BY group_id')).flat();

  for (const { heading, blocks } of sectionsOf(readPage('scale-out'))) {
    if (heading === 'Add a group') {
      await addGroup(cluster);
    } else if (heading === 'Remove a group') {
      await eventually(async () => assert.deepEqual(await shares(), [8, 0]));
    }
    blocks.forEach((block) => runBlock(home, block));
  }
  assert.deepEqual(await shares(), [8]);
  assert.equal((await cluster.groups[1][0].wait()).code, 0);
});
