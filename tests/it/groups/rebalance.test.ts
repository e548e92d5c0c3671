// Tests that a cluster grows and shrinks under load, and that moves survive a crash at each of their steps.
// Runs alone: it measures how long a write waits for a move.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { assertSameData, findLeader } from '../lib/cluster.js';
import { addGroup, startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { MoveLoad, shardOf, startEightShards, verifying } from '../lib/moves.js';
import { assertTiming, eventually, sleep } from '../lib/random.js';
import { test } from '../lib/test.js';

const untilShares = (root: Client, shares: number[]) =>
  eventually(async () => {
    assert.deepEqual((await root.rows('SELECT shards FROM system.raft_groups ORDER BY group_id')).flat(), shares);
  }, 240_000);

test('a cluster grows from one group to three and shrinks to two', async (t) => {
  const cluster = await startEightShards({ 'cluster.auto_rebalance': true });
  const load = new MoveLoad(cluster, false);
  t.after(() => load.stop().then(() => stopGroups(cluster)));
  const root = cluster.groups[0][0].root();
  await load.start(8);
  await addGroup(cluster, 1, { env: verifying() });
  await untilShares(root, [4, 4]);
  await addGroup(cluster, 1, { env: verifying() });
  await untilShares(root, [3, 3, 2]);
  await load.progress();

  // The record of a backfill outlives the group that has stored it.
  await root.ok('CREATE USER TABLE partial (a INT, b INT)');
  for (let i = 0; ; i++) {
    const dba = await cluster.groups[0][0].createUser(`dba${i}`, 'dba');
    const shard = await shardOf(root, `dba${i}`);
    if ((await root.value(`SELECT group_id FROM system.shards WHERE shard_id = ${shard}`)) === 1) {
      await dba.all('INSERT INTO partial VALUES (1); UPDATE partial SET b = a WHERE true');
      break;
    }
  }

  await root.fail('CLUSTER REMOVE GROUP 1', undefined, /still has shards/);
  const [[removed]] = cluster.groups.splice(1, 1);
  await root.ok('CLUSTER DRAIN GROUP 1');
  await untilShares(root, [4, 0, 4]);
  await load.progress();
  await root.ok('CLUSTER REMOVE GROUP 1');
  assert.equal((await removed.wait()).code, 0);
  await root.fail('DROP TABLE partial', undefined, /has not covered all users/);
  await untilShares(root, [4, 4]);
  await load.verify();

  const metrics = await scrape(root.url, { authorization: `Bearer ${root.token}` });
  assert.equal(metrics.get('cluster_moves_total{result="completed"}'), 4 + 2 + 3);
  assert.equal(metrics.get('cluster_shards'), 4);
  const pause = await root.value('SELECT max(last_pause_ms) FROM system.shards');
  t.diagnostic(`longest pause ${pause} ms, longest write ${Math.round(load.longestMs)} ms`);
  assertTiming(load.longestMs <= 250, `a write took ${load.longestMs} ms`);
});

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
  const load = new MoveLoad(cluster, true);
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
  const load = new MoveLoad(cluster, true);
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
