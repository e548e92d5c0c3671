// A background workload that inserts rows through every node of a cluster while a test disturbs the cluster.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { backOff, eventually } from './random.js';
import type { Server } from './server.js';

let nextId = 1;

/** Starts inserting as soon as it is constructed. The table must have the columns `id BIGINT PRIMARY KEY, v TEXT`. */
export class Inserts {
  readonly acked = new Set<number>();
  /** The IDs of the rows that a node rejected with DISK_FULL, which therefore must not be stored. */
  readonly rejected = new Set<number>();
  private readonly ackedAt = new Map<Server, number>();
  private readonly running: Promise<void>[];
  private stopped = false;

  constructor(
    private readonly nodes: Server[],
    private readonly table: string,
    private readonly bytes = 10,
  ) {
    this.running = nodes.map((node) => this.run(node));
  }

  private async run(node: Server): Promise<void> {
    while (!this.stopped) {
      const id = nextId++;
      const reply = await node
        .root()
        .sql(`INSERT INTO ${this.table} VALUES (${id}, '${randomBytes(this.bytes / 2).toString('hex')}')`)
        .catch(() => undefined);
      if (reply?.status === 'success') {
        this.acked.add(id);
        this.ackedAt.set(node, (this.ackedAt.get(node) ?? 0) + 1);
        continue;
      }
      if (reply?.error?.code === 'DISK_FULL') {
        this.rejected.add(id);
      }
      await backOff();
    }
  }

  /** Waits until every running node has acknowledged `rows` more inserts. */
  async awaitMore(rows = 10): Promise<void> {
    const before = new Map(this.ackedAt);
    const waits = (n: Server) => n.alive() && (this.ackedAt.get(n) ?? 0) < (before.get(n) ?? 0) + rows;
    await eventually(() =>
      assert.deepEqual(
        this.nodes.filter(waits).map((n) => n.log()),
        [],
      ),
    );
  }

  async stop(): Promise<void> {
    this.stopped = true;
    await Promise.all(this.running);
  }

  /** Stops inserting, and asserts that every node returns all acknowledged rows and none of the rejected ones. */
  async check(): Promise<void> {
    await this.stop();
    for (const node of this.nodes) {
      const rows = await eventually(() => node.root().rows(`SELECT id FROM ${this.table}`));
      const there = new Set(rows.map(([id]) => Number(id)));
      assert.deepEqual(
        [...this.acked].filter((id) => !there.has(id)),
        [],
        'acknowledged rows are missing',
      );
      assert.deepEqual(
        [...this.rejected].filter((id) => there.has(id)),
        [],
        'rejected rows were stored',
      );
    }
  }
}
