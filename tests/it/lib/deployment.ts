// The servers on which a checker runs: one server, or with KL_IT_NODES=3 a cluster whose leader the checker can fail.
import assert from 'node:assert/strict';
import { assertSameData, findLeader, startCluster, untilHealthy } from './cluster.js';
import { Links } from './links.js';
import { eventually } from './random.js';
import { Server, type StartOptions } from './server.js';

export const isCluster = process.env.KL_IT_NODES === '3';

export class Deployment {
  leader!: Server;
  private failovers = 0;
  private constructor(
    readonly nodes: Server[],
    private readonly links: Links,
  ) {}

  /** Starts the servers, and creates the administrator `postgres`. */
  static async start(options: StartOptions = {}): Promise<Deployment> {
    const links = new Links();
    const nodes = isCluster ? await startCluster(options, undefined, links) : [await Server.start(options)];
    const deployment = new Deployment(nodes, links);
    await deployment.findLeader();
    await deployment.leader.createUser('postgres', 'dba');
    return deployment;
  }

  /** Updates `leader`. On a busy machine, a cluster can elect another one without a fault. */
  async findLeader(): Promise<void> {
    if (!isCluster) {
      this.leader = this.nodes[0];
      return;
    }
    // A leader that was partitioned reports itself until it learns of its successor, so all nodes must agree.
    await eventually(async () => {
      const query = 'SELECT node_id FROM system.cluster WHERE is_leader';
      const leaders = await Promise.all(this.nodes.map((node) => node.root().value(query)));
      assert.equal(new Set(leaders).size, 1, `the nodes report the leaders ${leaders}`);
    });
    this.leader = await findLeader(this.nodes);
  }

  /** A follower, or the only server. */
  get follower(): Server {
    return this.nodes.find((node) => node !== this.leader) ?? this.leader;
  }

  /** Alternately kills and partitions the leader until another one is elected. Does nothing on a single server. */
  async failOver(): Promise<void> {
    if (!isCluster) return;
    const { leader, nodes, links } = this;
    const isKill = this.failovers++ % 2 === 0;
    await (isKill ? leader.kill() : links.isolate(nodes.indexOf(leader) + 1));
    await findLeader(nodes.filter((node) => node !== leader));
    await (isKill ? leader.start() : links.heal());
    await untilHealthy(nodes);
    await this.findLeader();
  }

  /** Stops the servers. Throws if the nodes of a cluster have different data. */
  async stop(): Promise<void> {
    if (!isCluster) return await this.leader.stop();
    await assertSameData(this.nodes).finally(() => Promise.all(this.nodes.map((node) => node.kill())));
  }
}
