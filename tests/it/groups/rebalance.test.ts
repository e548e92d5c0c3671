// Tests that a cluster grows and shrinks under load, and that moves survive a crash at each of their steps.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { assertSameData, findLeader } from '../lib/cluster.js';
import { addGroup, startGroups, stopGroups } from '../lib/groups.js';
import { MoveLoad, shardOf, slowClients, startEightShards, verifying } from '../lib/moves.js';
import { eventually, sleep } from '../lib/random.js';
import { growAndShrink, untilShares } from '../lib/rebalancing.js';
import { test } from '../lib/test.js';

test('a cluster grows from one group to three and shrinks to two', (t) => growAndShrink(t));

// The group that passes each fault point while a shard moves from group 1 to group 2.
const POINTS = {
  start: 0,
  pull: 1,
  copy: 2,
  freeze: 1,
  frozen: 1,
  caught_up: 2,
  ready: 2,
  switch: 0,
  switched: 0,
  acquire: 2,
  release: 1,
};

/** Moves a shard once for each fault point, at which the only node of a group is killed and then restarted. */
async function crashAt(t: TestContext, points: (keyof typeof POINTS)[]): Promise<void> {
  const envs = [verifying(), verifying(), verifying()];
  const cluster = await startEightShards({}, envs[0]);
  const load = new MoveLoad(cluster, true, slowClients(10));
  t.after(() => load.stop().then(() => stopGroups(cluster)));
  await load.start(2);
  await addGroup(cluster, 1, { env: envs[1] });
  await addGroup(cluster, 1, { env: envs[2] });
  const root = cluster.groups[0][0].root();
  const shard = await shardOf(root, 'user0');
  const move = (group: number) => eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`));

  for (const point of points) {
    const [victim] = cluster.groups[POINTS[point]];
    const env = envs[POINTS[point]];
    await move(1);
    env.KALAMDB_FAULT += `,move.${point}:1!`;
    await victim.restart();
    await load.progress();
    const moved = move(2);
    assert.equal((await victim.wait()).signal, 'SIGKILL', point);
    if (point === 'caught_up') {
      await load.progress(); // the move is aborted without its target
    }
    Object.assign(env, verifying());
    await victim.start();
    await moved;
    await load.progress();
  }
  await load.verify();
}

test('a move survives a crash of its source while the shard is frozen', { list: 'test-long' }, (t) =>
  crashAt(t, ['frozen']),
);
test('a move survives a crash at each fault point', { list: 'qualify' }, (t) =>
  crashAt(t, Object.keys(POINTS) as (keyof typeof POINTS)[]),
);

test('groups of three nodes rebalance 256 shards while their leaders are killed', { list: 'qualify' }, async (t) => {
  const cluster = await startGroups([3]);
  const load = new MoveLoad(cluster, true, slowClients(10));
  t.after(() => load.stop().then(() => stopGroups(cluster)));
  await load.start(8);
  await addGroup(cluster, 3, { env: verifying() });
  const root = cluster.groups[0][0].root();
  await root.all('CREATE STREAM TABLE w.typing (id INT) WITH (TTL_SECONDS = 600); INSERT INTO w.typing VALUES (1)');
  await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'root')} TO GROUP 1`);
  for (const node of cluster.groups.flat()) {
    assert.deepEqual(await node.root().rows('SELECT id FROM w.typing'), [[1]]);
  }

  for (const [statement, shares] of [
    ['REBALANCE SHARDS', [128, 128]],
    ['DRAIN GROUP 1', [256, 0]],
  ] as const) {
    await root.ok(`CLUSTER ${statement}`);
    for (const nodes of cluster.groups) {
      await sleep(300); // lets some moves complete
      const leader = await findLeader(nodes);
      await leader.kill();
      await load.progress();
      await leader.start();
    }
    await untilShares(root, [...shares]);
  }
  await load.verify();
  for (const nodes of cluster.groups) {
    await assertSameData(nodes);
  }
});
