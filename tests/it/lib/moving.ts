// With KL_IT_GROUPS=2, a test that asks for a single server gets group 0 of a sharded cluster. A hidden server forms
// group 1, and the shards of all users keep moving between the two. A test that passes does not depend on placement.
import { setTimeout as sleep } from 'node:timers/promises';
import { SECRET } from './cluster.js';
import { launchGroup, type Sharded, untilActive } from './groups.js';
import { eventually } from './random.js';
import {
  type Companion,
  type Config,
  haveTestsEnded,
  makeStorageDir,
  type Server,
  type StartOptions,
} from './server.js';

const PAUSE_MS = 150;

// A move aborts its users' open transactions and closes their WebSockets, which other tests check. Such users stay.
const MOVABLE = `SELECT DISTINCT shard_id, group_id FROM system.users JOIN system.shards USING (shard_id)
  WHERE state = 'active' AND NOT EXISTS (SELECT 1 FROM system.transactions) AND shard_id NOT IN
    (SELECT shard_id FROM system.users JOIN system.live USING (user_id))
  ORDER BY shard_id`;

/** Group 1 and the client that moves the shards. Both stop and start with the test's server. */
class Mover implements Companion {
  private moving?: Promise<void>;
  private isStopping = false;

  constructor(
    private readonly zero: Server,
    private readonly one: Server,
  ) {}

  configure(config: Config): void {
    this.one.configure(config);
  }

  async start(): Promise<void> {
    await this.stop('SIGKILL');
    await this.one.start();
    await this.begin();
  }

  async begin(): Promise<void> {
    await untilActive([this.zero, this.one], 1);
    await eventually(() => this.one.root().ok('SELECT * FROM system.table_stats LIMIT 0'), 60_000);
    this.isStopping = false;
    this.moving = this.keepMoving();
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.isStopping = true;
    if (this.one.alive()) {
      await (signal === 'SIGKILL' ? this.one.kill() : this.moving!.then(() => this.one.stop()));
    }
    await this.moving;
  }

  private async keepMoving(): Promise<void> {
    const root = this.zero.root();
    for (let turn = 0; !this.isStopping && !haveTestsEnded && this.zero.alive(); turn++) {
      try {
        const shards = await root.rows(MOVABLE);
        const [shard, group] = shards[turn % shards.length];
        await root.sql(`SET statement_timeout = 2000; CLUSTER MOVE SHARD ${shard} TO GROUP ${1 - Number(group)}`);
      } catch {
        // No shard can move now, or the test has stopped the server.
      }
      await sleep(PAUSE_MS);
    }
  }
}

/** Starts both groups with the test's options, and returns the server of group 0. */
export async function startMoving(options: StartOptions): Promise<Server> {
  const config = { 'auth.jwt_secret': SECRET, 'storage.local_url': makeStorageDir(), ...options.config };
  const cluster: Sharded = { groups: [], config: { ...config, 'cluster.sharding': true } };
  const [zero] = await launchGroup(cluster, 0, 1, options);
  await untilActive([zero], 0);
  const [one] = await launchGroup(cluster, 1, 1, { env: options.env, binary: options.binary });
  const mover = new Mover(zero, one);
  await mover.begin();
  zero.companion = mover;
  return zero;
}
