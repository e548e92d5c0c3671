// Tests that three groups of three servers lose and repeat nothing while shards move and servers fail.
// The faults last for KL_IT_CHAOS_SECONDS, which is 900 by default. The seed fixes their order, but not their timing.
// Also in qualify: scenarios KL_IT_CHAOS_SECONDS=120
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertSameData, findLeader, untilHealthy } from '../it/lib/cluster.js';
import { addGroup, nodeId, type Sharded, startGroups, stopGroups } from '../it/lib/groups.js';
import { isNetworkError } from '../it/lib/http.js';
import { Links } from '../it/lib/links.js';
import { MoveLoad, slowClients, verifying } from '../it/lib/moves.js';
import { eventually, Random, seeded, sleep } from '../it/lib/random.js';
import type { Server } from '../it/lib/server.js';

const SECONDS = Number(process.env.KL_IT_CHAOS_SECONDS ?? 900);
const ELECTION_MS = 2000;
const GROUPS = [0, 1, 2];

const log = (text: string) => console.log(`${new Date().toISOString()} ${text}`);

/** Starts a fault, and returns the function that ends it. */
type Fault = (group: number) => Promise<() => unknown>;

/** Injects faults, and counts them and their effects. */
class Faults {
  readonly counts: Record<string, number> = {};

  private readonly kinds: Record<string, Fault> = {
    'kill a leader': async (group) => await this.kill([await this.leader(group)]),
    'separate a group': async (group) => this.separate(this.cluster.groups[group], this.cluster.groups.flat()),
    'pause a leader': async (group) => this.pause(await this.leader(group)),
    'separate a leader': async (group) => this.separate([await this.leader(group)], this.cluster.groups.flat()),
    'kill a follower': async (group) => await this.kill([await this.follower(group)]),
    'separate two groups': async (group) =>
      this.separate(this.cluster.groups[group], this.cluster.groups[(group + 1) % 3]),
    'kill a group': async (group) => await this.kill(this.cluster.groups[group]),
    // The former leader still receives the requests of other groups.
    'separate a leader from its followers': async (group) =>
      this.separate([await this.leader(group)], this.cluster.groups[group]),
    'pause a follower': async (group) => this.pause(await this.follower(group)),
    'separate a follower': async (group) => this.separate([await this.follower(group)], this.cluster.groups.flat()),
  };
  readonly names = Object.keys(this.kinds);

  constructor(
    private readonly cluster: Sharded,
    private readonly links: Links,
    private readonly random: Random,
  ) {}

  /** Injects a fault into a random group, and ends it. Sometimes the leader of another group is killed meanwhile. */
  async inject(name: string): Promise<void> {
    const group = this.random.pick(GROUPS);
    // Most faults outlast an election, and some also outlast the time after which a group counts as offline.
    const ms = this.random.range(ELECTION_MS / 2, 5 * ELECTION_MS);
    const other = this.random.chance(0.25) ? (group + this.random.range(1, 2)) % 3 : undefined;
    const leader = await this.leader(group);
    log(`${name}: group ${group} with leader ${this.idOf(leader)}, for ${ms} ms`);

    const ends = [await this.kinds[name](group)];
    await sleep(ms / 2);
    if (other !== undefined) {
      log(`also kill the leader of group ${other}`);
      ends.push(await this.kinds['kill a leader'](other));
      this.count('kill a second leader');
    }
    await sleep(ms / 2);
    await Promise.all(ends.map((end) => end()));

    this.count(name);
    if ((await this.leader(group)) !== leader) {
      this.count('leader changes');
    }
  }

  /** Restarts each server gracefully, after the cluster has recovered from the previous restart. */
  async restartAll(): Promise<void> {
    const nodes = this.cluster.groups.flat();
    for (const node of nodes) {
      await untilHealthy(nodes);
      log(`restart node ${this.idOf(node)}`);
      await node.stop();
      await node.start();
      this.count('graceful restarts');
    }
  }

  private count(name: string, n = 1): void {
    this.counts[name] = (this.counts[name] ?? 0) + n;
  }

  private idOf(node: Server): number {
    const group = this.cluster.groups.findIndex((nodes) => nodes.includes(node));
    return nodeId(group, this.cluster.groups[group].indexOf(node));
  }

  private leader(group: number): Promise<Server> {
    return findLeader(this.cluster.groups[group]);
  }

  private async follower(group: number): Promise<Server> {
    const leader = await this.leader(group);
    return this.random.pick(this.cluster.groups[group].filter((node) => node !== leader));
  }

  private async kill(nodes: Server[]) {
    await Promise.all(nodes.map((node) => node.kill()));
    this.count('killed servers', nodes.length);
    return () => Promise.all(nodes.map((node) => node.start()));
  }

  private pause(node: Server) {
    process.kill(node.pid, 'SIGSTOP');
    return () => void process.kill(node.pid, 'SIGCONT');
  }

  private separate(some: Server[], from: Server[]) {
    const ids = (nodes: Server[]) => nodes.map((node) => this.idOf(node));
    this.links.separate(ids(some), ids(from.filter((node) => !some.includes(node))));
    return () => {
      this.count('partitions that blocked data', Number(this.links.blockedBytes() > 0));
      this.links.heal();
    };
  }
}

/** Keeps moving the shards of the load's users, and sometimes drains a group or rebalances all shards. */
class Mover {
  /** `moves` counts the observed changes of the owners of the users' shards, so it is a lower bound. */
  readonly counts = { moves: 0, failedStatements: 0, drains: 0, rebalances: 0 };
  isStopping = false;
  private readonly owners = new Map<unknown, unknown>(); // the group of each user's shard

  constructor(
    private readonly cluster: Sharded,
    private readonly random: Random,
  ) {}

  async run(): Promise<void> {
    await eventually(async () => assert.ok(await this.countMoves()));
    for (let turn = 1; !this.isStopping; turn++) {
      const group = this.random.pick(GROUPS);
      if (turn % 50 === 10) {
        this.counts.rebalances += Number(await this.execute('REBALANCE SHARDS'));
        await sleep(3000); // lets some moves complete
        await this.execute('STOP REBALANCE');
      } else if (turn % 50 === 20) {
        this.counts.drains += Number(await this.execute(`DRAIN GROUP ${group}`));
        await sleep(3000); // lets some moves complete
        await eventually(async () => assert.ok(await this.execute(`RESUME GROUP ${group}`)));
      } else {
        const [shard, owner] = this.random.pick([...this.owners]);
        const target = (Number(owner) + this.random.range(1, 2)) % 3;
        await this.execute(`MOVE SHARD ${shard} TO GROUP ${target}`);
      }
      await this.countMoves();
      await sleep(400); // keeps the load light
    }
  }

  /** Returns the rows of a statement at a random node of `nodes`, or undefined if a fault has made it fail. */
  private async query(nodes: Server[], sql: string): Promise<unknown[][] | undefined> {
    const node = this.random.pick(nodes);
    const reply = await (node.alive() ? node.root().sql(sql) : undefined)?.catch((error) =>
      // A server that is starting or stopping has no token file.
      assert.ok(isNetworkError(error) || error.code === 'ENOENT', error),
    );
    if (reply?.error) {
      log(`${sql}: ${reply.http} ${reply.error.message}`);
      assert.notEqual(reply.http, 500, reply.error.message);
    }
    return reply?.http === 200 ? (reply.results[0].rows ?? []) : undefined;
  }

  private async execute(statement: string): Promise<boolean> {
    const hasSucceeded = (await this.query(this.cluster.groups.flat(), `CLUSTER ${statement}`)) !== undefined;
    this.counts.failedStatements += Number(!hasSucceeded);
    return hasSucceeded;
  }

  /** Returns false if group 0 is unavailable. Unlike a query of system.shards alone, the join is never stale. */
  private async countMoves(): Promise<boolean> {
    const sql = 'SELECT shard_id, group_id FROM system.users JOIN system.shards USING (shard_id) ORDER BY 1';
    const rows = await this.query(this.cluster.groups[0], sql);
    for (const [shard, owner] of rows ?? []) {
      this.counts.moves += Number(owner !== (this.owners.get(shard) ?? owner));
      this.owners.set(shard, owner);
    }
    return rows !== undefined;
  }
}

test('nine servers survive moves, kills, pauses, partitions and a rolling restart', async (t) => {
  const random = seeded('chaos');
  const links = new Links();
  const config = { 'cluster.election_timeout_ms': ELECTION_MS, 'cluster.heartbeat_interval_ms': 200 };
  const cluster = await startGroups([3], config, { env: verifying() }, links);
  await addGroup(cluster, 3, { env: verifying() });
  await addGroup(cluster, 3, { env: verifying() });
  const load = new MoveLoad(cluster, true, slowClients(100));
  const faults = new Faults(cluster, links, random);
  const mover = new Mover(cluster, new Random(random.seed + 1));
  t.after(async () => {
    mover.isStopping = true;
    t.diagnostic(JSON.stringify({ ...faults.counts, ...mover.counts, ...load.counts }));
    links.heal();
    await load.stop();
    await stopGroups(cluster);
  });
  await load.start(6);
  await load.startService(2);

  // After each fault, all servers must still run, and every client must make progress.
  const injectFaults = async () => {
    const start = Date.now();
    for (let round = 0; round < faults.names.length || Date.now() < start + SECONDS * 1000; round++) {
      await faults.inject(faults.names[round % faults.names.length]);
      await load.progress();
      cluster.groups.flat().forEach((node) => assert.ok(node.alive(), node.log()));
      if (!faults.counts['graceful restarts'] && Date.now() > start + SECONDS * 500) {
        await faults.restartAll();
      }
    }
    log(`the faults end after ${Math.round((Date.now() - start) / 1000)} s`);
    mover.isStopping = true;
  };
  await Promise.all([injectFaults(), mover.run()]);

  // No move is stuck, and no shard is lost.
  const root = cluster.groups[0][0].root();
  await eventually(() => root.ok('CLUSTER REBALANCE SHARDS'));
  await eventually(async () => {
    const groups = await root.rows('SELECT status, shards FROM system.raft_groups ORDER BY shards');
    assert.deepEqual(groups.flat(), ['active', 85, 'active', 85, 'active', 86]);
    assert.deepEqual(await root.rows("SELECT * FROM system.shards WHERE state <> 'active'"), []);
  }, 300_000);
  await load.verify();
  for (const nodes of cluster.groups) {
    await assertSameData(nodes);
  }

  const { counts } = faults;
  const partitions = faults.names.filter((name) => name.startsWith('separate')).map((name) => counts[name]);
  assert.equal(
    counts['partitions that blocked data'],
    partitions.reduce((a, b) => a + b),
  );
  assert.equal(counts['graceful restarts'], 9);
  assert.ok(counts['leader changes'] >= SECONDS / 90);
  assert.ok(mover.counts.moves >= SECONDS / 15);
  assert.ok(mover.counts.drains > 0 && mover.counts.rebalances > 0);
  assert.ok(load.counts.retries > 0 && load.counts.restarted > 0 && load.counts.transferred > 0);
});
