// Checks the rate of a shard move, and how long a write waits for one.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startGroups } from '../../tests/it/lib/groups.js';
import { MoveLoad, type Series, shardOf } from '../../tests/it/lib/moves.js';
import { createSmallShard, growAndShrink } from '../../tests/it/lib/rebalancing.js';

test('writes pause only briefly while a cluster grows and shrinks', async (t) => {
  let longestMs = 0;
  class TimedLoad extends MoveLoad {
    protected override async insert(series: Series): Promise<number> {
      const began = performance.now();
      const nRows = await super.insert(series);
      longestMs = Math.max(longestMs, performance.now() - began);
      return nRows;
    }
  }
  await growAndShrink(t, TimedLoad);
  t.diagnostic(`longest write: ${Math.round(longestMs)} ms`);
  assert.ok(longestMs <= 250, `a write took ${longestMs} ms`);
});

test('a small shard is moved at the configured rate', async () => {
  const bytesPerSec = 1 << 20;
  await using cluster = await startGroups([1, 1], { 'cluster.move_bytes_per_sec': bytesPerSec });
  const [[zero]] = cluster.groups;
  await createSmallShard(zero);
  const [shard, since] = [await shardOf(zero.root(), 'fay'), performance.now()];
  await zero.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  assert.ok(performance.now() - since >= (1000 * 800 * 1024) / bytesPerSec);
});
