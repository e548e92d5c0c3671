// A consumer that reconstructs the results of standing queries from their topic messages alone.
import assert from 'node:assert/strict';
import type { Client, Row } from './http.js';
import { eventually } from './random.js';

// With KL_IT_GROUPS, each of the eight shards has a partition of its own.
const PARTITIONS = process.env.KL_IT_GROUPS ? [0, ...Array.from({ length: 8 }, (_, shard) => 1024 + shard)] : [0];

export interface QueryMessage {
  op: string;
  user: string;
  query: string;
  key: string;
  row: Row;
}

/**
 * Reads a single-partition topic from its start, and maintains the result of each query. A message that is inconsistent
 * with the earlier ones fails the test, because it indicates a lost or duplicate message.
 */
export class Listener {
  private readonly results = new Map<string, Map<string, Row>>();
  private readonly offsets = new Map<unknown, number>();
  constructor(
    public client: Client,
    private readonly topic: string,
    private toSkip = 0, // number of initial messages to ignore
  ) {}

  /** Consumes and returns the messages that were published since the last call. */
  async poll(): Promise<QueryMessage[]> {
    const all: QueryMessage[] = [];
    for (const partition of PARTITIONS) {
      for (let more = true; more; ) {
        const from = `PARTITION ${partition} FROM ${this.offsets.get(partition) ?? 0}`;
        const messages = await this.client.objects(`CONSUME FROM ${this.topic} ${from} LIMIT 1000`);
        more = messages.length === 1000;
        for (const m of messages) {
          const { _query, ...row } = JSON.parse(m.payload as string) as Row;
          this.offsets.set(partition, Number(m.offset) + 1);
          if (this.toSkip-- > 0) continue;
          all.push(this.apply({ op: m.op, user: m.user_id ?? '', query: _query, key: m.key, row } as QueryMessage));
        }
      }
    }
    return all;
  }

  private apply(m: QueryMessage): QueryMessage {
    const rows = this.resultOf(m.query, m.user);
    const before = rows.get(m.key);
    const where = `${JSON.stringify(m)} after ${JSON.stringify(before)}`;
    assert.equal(before === undefined, m.op === 'insert', where);
    assert.equal(JSON.stringify(before) === JSON.stringify(m.row), m.op === 'delete', where);
    if (m.op === 'delete') {
      rows.delete(m.key);
    } else {
      rows.set(m.key, m.row);
    }
    return m;
  }

  resultOf(query: string, user = ''): Map<string, Row> {
    const name = `${query}/${user}`;
    return this.results.get(name) ?? this.results.set(name, new Map()).get(name)!;
  }

  /** Consumes the new messages like poll(), and formats each as "op key". */
  async brief(): Promise<string[]> {
    return (await this.poll()).map((m) => `${m.op} ${m.key}`);
  }

  /** Waits until the expected number of messages has arrived, and asserts that they match `wanted`. */
  async expect(...wanted: string[]): Promise<void> {
    const got: string[] = [];
    for (const end = Date.now() + 20_000; got.length < wanted.length && Date.now() < end; ) {
      got.push(...(await this.brief()));
    }
    assert.deepEqual([...got, ...(await this.brief())], wanted);
  }
}

export async function untilCurrent(root: Client): Promise<void> {
  const sql = "SELECT name FROM system.topic_queries WHERE state = 'catching up' LIMIT 5";
  await eventually(async () => assert.deepEqual(await root.rows(sql), []), 60_000);
}

/** Waits until every job has completed or was skipped. */
export async function untilJobsDone(root: Client): Promise<void> {
  const open = `SELECT job_type, status, message, exception_trace FROM system.jobs
    WHERE lower(status) NOT IN ('completed', 'skipped')`;
  await eventually(async () => assert.deepEqual(await root.rows(open), []), 60_000);
}

/** Runs a statement that starts a job, and waits for all jobs. */
export async function runJob(root: Client, sql: string): Promise<void> {
  await root.ok(sql);
  await untilJobsDone(root);
}
