// Scenarios of shard moves, which tests and bench/thresholds/moves.test.ts share.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { addGroup, stopGroups } from './groups.js';
import type { Client } from './http.js';
import { scrape } from './metrics.js';
import { MoveLoad, shardOf, startEightShards, verifying } from './moves.js';
import { eventually } from './random.js';
import type { Server } from './server.js';

/** Waits until each group has its number of shards. */
export const untilShares = (root: Client, shares: number[]) =>
  eventually(async () => {
    assert.deepEqual((await root.rows('SELECT shards FROM system.raft_groups ORDER BY group_id')).flat(), shares);
  });

/** Grows a cluster from one group to three, and shrinks it to two, under a load that verifies all writes. */
export async function growAndShrink(t: TestContext, Load = MoveLoad): Promise<void> {
  const cluster = await startEightShards({ 'cluster.auto_rebalance': true });
  const load = new Load(cluster, false);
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
  t.diagnostic(`longest pause: ${await root.value('SELECT max(last_pause_ms) FROM system.shards')} ms`);
}

/** Creates the user "fay", with 800 rows of 1 kB in the new table `files`. */
export async function createSmallShard(node: Server): Promise<Client> {
  await node.root().ok('CREATE USER TABLE files (id INT PRIMARY KEY, body TEXT)');
  const fay = await node.createUser('fay');
  await fay.ok(`INSERT INTO files SELECT n, (SELECT string_agg(md5(n || '/' || i), '') FROM generate_series(1, 32) i)
    FROM generate_series(1, 800) n`);
  return fay;
}
