// Two groups of three nodes under load, in which a test kills the nodes that reach a fault point.
import assert from 'node:assert/strict';
import { assertSameData } from './cluster.js';
import { canonical, Copy } from './copy.js';
import { armRunning, replaceableFaults } from './faults.js';
import { addGroup, type Sharded, startGroups, through } from './groups.js';
import type { Client } from './http.js';
import type { Links } from './links.js';
import { ListAppend } from './list_append.js';
import { MoveLoad, shardOf, slowClients } from './moves.js';
import { eventually, type Random, sleep } from './random.js';
import type { Server } from './server.js';
import { Socket } from './ws.js';

export const TIMEOUT_MS = 60_000;
const PAUSE_MS = 60;
const FILTER = 'SELECT * FROM lists WHERE length(items) % 3 > 0';
const MAINTAINED = [
  'SELECT count(*) AS n, sum(length(items)) AS total FROM lists',
  'SELECT id, items FROM lists ORDER BY id DESC LIMIT 3',
];
const RESUBSCRIBE_CODES: unknown[] = ['CLUSTER_UNAVAILABLE', 'NOT_LEADER', 'OVERLOADED', 'WRONG_GROUP'];

/** Replaces the armed fault points, but keeps the one that verifies each move. */
export async function arm(nodes: Server[], faults: string[]): Promise<void> {
  await armRunning(nodes, ['move.verify:1+', ...faults]);
}

interface User {
  client: Client;
  shard: number;
  lists: ListAppend;
  copies: Copy[];
}

export class CrashCluster {
  /** User N begins in group N. */
  readonly users: User[] = [];
  readonly nodes: Server[];
  readonly root: Client;
  private readonly load: MoveLoad;
  private readonly loops: Promise<unknown>[] = [];
  private readonly failures: unknown[] = [];
  private stage: 'appending' | 'comparing' | 'stopped' = 'appending';
  private nTransactions = 0; // in progress

  private constructor(
    readonly cluster: Sharded,
    private readonly random: Random,
  ) {
    this.nodes = cluster.groups.flat();
    this.root = this.nodes[0].root();
    this.load = new MoveLoad(cluster, true, slowClients(2 * PAUSE_MS));
  }

  static async start(random: Random, links?: Links): Promise<CrashCluster> {
    const env = { KALAMDB_FAULT: 'move.verify:1+', ...replaceableFaults };
    const cluster = await startGroups([3], { 'logging.level': 'info' }, { env }, links);
    await addGroup(cluster, 3, { env });
    const self = new CrashCluster(cluster, random);
    await self.root.all(ListAppend.SCHEMA.replaceAll('CREATE TABLE', 'CREATE USER TABLE'));
    await self.load.start(2);
    await self.load.startService(0);
    await self.addUser(0);
    await self.addUser(1);
    return self;
  }

  /** Moves a shard, and repeats the statement after failures. */
  async move(shard: number, group: number): Promise<void> {
    await eventually(() => this.root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`), TIMEOUT_MS);
  }

  /** Checks that all clients make progress, and that the subscribers and the replicas have the right rows. */
  async check(): Promise<void> {
    const before = this.users.map(({ lists }) => lists.count('committed'));
    await this.load.progress();
    await this.until(() => this.users.forEach(({ lists }, i) => assert.ok(lists.count('committed') > before[i])));

    this.stage = 'comparing';
    await this.until(() => assert.equal(this.nTransactions, 0));
    for (const { client, lists, copies } of this.users) {
      for (const copy of copies) {
        await this.until(async () => assert.deepEqual(copy.snapshot(), canonical(await client.objects(copy.sql))));
        assert.deepEqual(copy.anomalies, [], copy.sql);
        assert.ok(copy.sql !== FILTER || copy.resyncs === 0, 'the filter did not resume from its cursor');
      }
      assert.deepEqual(await eventually(() => lists.anomalies(this.nodes[0]), TIMEOUT_MS), {});
    }
    this.stage = 'appending';
    await Promise.all(this.cluster.groups.map((nodes) => assertSameData(nodes)));
  }

  /** Checks that each insert has reached its table and its topic once. Returns a summary of the load. */
  async verify(): Promise<string> {
    await this.load.verify();
    assert.deepEqual(this.failures, []);
    const count = (outcome: 'committed' | 'unknown') => this.users.reduce((n, u) => n + u.lists.count(outcome), 0);
    return `${count('committed')} transactions on lists, ${count('unknown')} in doubt, ${this.load.counts.rows} inserts`;
  }

  async stop(): Promise<void> {
    this.stage = 'stopped';
    await Promise.all([this.load.stop(), ...this.nodes.map((node) => node.kill()), ...this.loops]);
  }

  private async until(assertion: () => unknown): Promise<void> {
    await eventually(() => this.failures.length > 0 || assertion(), TIMEOUT_MS);
    assert.deepEqual(this.failures, []);
  }

  private repeat(step: () => Promise<void>): void {
    const loop = async () => {
      while (this.stage !== 'stopped') {
        await step();
        await sleep(this.random.int(2 * PAUSE_MS)); // keeps the load light
      }
    };
    this.loops.push(loop().catch((error) => this.failures.push(error)));
  }

  private async addUser(group: number): Promise<void> {
    const client = await this.nodes[0].login(`user${group}`);
    const shard = await shardOf(this.root, client.user);
    await this.move(shard, group);

    const lists = new ListAppend(this.random, client.user);
    for (const nodes of this.cluster.groups) {
      const sessions = nodes.map((node) => lists.client(node));
      this.repeat(async () => {
        if (this.stage === 'appending') {
          this.nTransactions++;
          await this.random.pick(sessions)();
          this.nTransactions--;
        }
      });
    }

    const copies = [new Copy(client, 's', FILTER), ...MAINTAINED.map((sql) => new Copy(client, 's', sql, 'auto'))];
    copies.forEach((copy) => this.repeat(() => this.keepSubscribed(copy)));
    this.users.push({ client, shard, lists, copies });
  }

  private async keepSubscribed(copy: Copy): Promise<void> {
    if (copy.socket && !copy.socket.closed && !copy.error) {
      return;
    }
    assert.ok(!copy.error || RESUBSCRIBE_CODES.includes(copy.error.code), JSON.stringify(copy.error));
    copy.disconnect();
    const client = through(this.random.pick(this.nodes), copy.client);
    const socket = await Socket.open(client, { keep: false }).catch(() => undefined);
    if (socket) {
      copy.attach(socket);
    }
  }
}
