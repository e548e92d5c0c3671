// Kills nodes at each fault point of a shard move, a snapshot installation and a change of leader, once for each of two
// groups. The points are read from the source. KL_IT_POINTS is a regular expression that selects some of the tests.
// Also in qualify: scenarios KL_IT_POINTS=group.1$
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { findLeader } from '../it/lib/cluster.js';
import { arm, CrashCluster, TIMEOUT_MS } from '../it/lib/crashes.js';
import { pointsOf } from '../it/lib/faults.js';
import { nodeId } from '../it/lib/groups.js';
import { Links } from '../it/lib/links.js';
import { eventually, seeded } from '../it/lib/random.js';
import type { Server } from '../it/lib/server.js';
import { test } from '../it/lib/test.js';

const ATTEMPTS = 8; // the points that an election reaches depend on timing
const random = seeded('crash points');
const selection = new RegExp(process.env.KL_IT_POINTS ?? '');

/** Omits the point `move.verify`, which only enables a check. */
const crashPointsOf = (prefix: string) => pointsOf(prefix).filter((point) => point !== 'move.verify');

/** Arms a point, and starts the operation. Returns once a node has died, or the operation has ended. */
type Scenario = (c: CrashCluster, group: number, point: string) => Promise<void>;

/** Waits until a node has died, or the assertion holds. */
const untilCrashOr = (c: CrashCluster, assertion: () => unknown) =>
  eventually(() => c.nodes.some((node) => !node.alive()) || assertion(), TIMEOUT_MS);

const logIndex = async (node: Server, column: string) =>
  Number(await node.root().value(`SELECT ${column} FROM system.cluster_groups LIMIT 1`));

async function assertReady(nodes: Server[]): Promise<void> {
  for (const node of nodes) {
    const response = await fetch(`${node.url}/health/ready`);
    assert.equal(response.status, 200, await response.text());
  }
}

const moveShard: Scenario = async (c, group, point) => {
  const { shard } = c.users[0];
  await c.move(shard, 1 - group);
  await c.check(); // all replicas have applied the earlier move
  const needsAbort = /abort|discard/.test(point);
  await arm(c.nodes, [`${point}:1!`, ...(needsAbort ? ['move.ready:1'] : [])]);
  void c.root.sql(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`).catch(() => undefined);
  await untilCrashOr(c, () => assert.fail(`no node has reached ${point}`));
};

const installSnapshot: Scenario = async (c, group, point) => {
  const nodes = c.cluster.groups[group];
  const leader = await findLeader(nodes);
  const lagging = random.pick(nodes.filter((node) => node !== leader));
  await lagging.kill();
  const missed = (await logIndex(leader, 'last_log_index')) + 10; // the reported index can be stale
  await eventually(async () => assert.ok((await logIndex(leader, 'last_log_index')) > missed + 1), TIMEOUT_MS);
  await eventually(async () => {
    const [{ upto }] = await leader.root().objects(`CLUSTER PURGE ${missed}`);
    assert.ok(Number(upto) >= missed, `the log is purged up to ${upto} of ${missed}`);
  }, TIMEOUT_MS);
  await arm(nodes, [`${point}:1!`]);
  await lagging.start().catch((error) => assert.ok(!lagging.alive(), error));
  await untilCrashOr(c, () => assertReady([lagging]));
};

const changeLeader: Scenario = async (c, group, point) => {
  const [nodes, links] = [c.cluster.groups[group], c.cluster.links!];
  const leader = await findLeader(nodes);
  const followers = nodes.filter((node) => node !== leader);
  const ids = (some: Server[]) => some.map((node) => nodeId(group, nodes.indexOf(node)));
  await arm(nodes, [`${point}:1!`]);

  // A new leader appends a barrier only if it has uncommitted entries, so the old one must still be able to send them.
  links.block(ids(followers), ids([leader]));
  if (!point.includes('barrier')) {
    links.block(ids([leader]), ids(followers));
  }
  await untilCrashOr(c, async () => {
    const sql = 'SELECT is_leader FROM system.cluster WHERE is_self';
    assert.ok((await Promise.all(followers.map((node) => node.root().value(sql)))).includes(true));
  });
  links.heal();
  await untilCrashOr(c, async () => {
    await assertReady(nodes);
    await leader.root().rows('SELECT count(*) FROM w.notices');
  });
};

/** Runs the scenario until a node dies at the point. Restarts the dead nodes, and checks the cluster. */
async function crashAt(c: CrashCluster, scenario: Scenario, group: number, point: string): Promise<void> {
  const crashesOf = (node: Server) => readFileSync(node.logFile, 'utf8').split(`fault point ${point}:1\n`).length;
  const before = c.nodes.map(crashesOf);
  let victims: Server[] = [];
  for (let attempt = 0; victims.length === 0; attempt++) {
    assert.ok(attempt < ATTEMPTS, `no node has reached ${point}`);
    await scenario(c, group, point);
    await arm(c.nodes, []);
    victims = c.nodes.filter((node, i) => crashesOf(node) > before[i]);
    for (const node of victims) {
      assert.equal((await node.wait()).signal, 'SIGKILL');
    }
    await Promise.all(victims.map((node) => node.start()));
    await eventually(() => assertReady(c.nodes), TIMEOUT_MS);
    await c.check();
  }
  if (scenario === moveShard) {
    await c.move(c.users[0].shard, group);
  }
}

for (const [prefix, scenario] of Object.entries({ move: moveShard, fill: installSnapshot, election: changeLeader })) {
  test(`no write is lost or repeated after a crash at ${prefix}.*`, async (t) => {
    let c: CrashCluster | undefined;
    t.after(() => c?.stop());
    const crashes = crashPointsOf(prefix).flatMap((point) =>
      [1, 0].map((group) => ({ point, group, name: `${point}, group ${group}` })),
    );
    for (const { point, group, name } of crashes.filter((crash) => selection.test(crash.name))) {
      await t.test(name, async () => {
        c ??= await CrashCluster.start(random, scenario === changeLeader ? new Links() : undefined);
        await crashAt(c, scenario, group, point).catch(async (error) => {
          // The next point gets a new cluster, so that it does not inherit this failure.
          const failed = c!;
          c = undefined;
          failed.nodes.forEach((node) => console.error(`${name}: ${node.logFile}\n${node.log().slice(-1500)}`));
          await failed.stop();
          throw error;
        });
      });
    }
    if (c) {
      await c.check();
      t.diagnostic(await c.verify());
    }
  });
}
