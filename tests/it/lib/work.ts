// Counts the work that a test server does for a request. tests/servers/work.c is the other end.
import assert from 'node:assert/strict';
import type { Server } from './server.js';
import { ask } from './settle.js';

interface Report {
  peakBytes: number;
  threads: { name: string; steps: number; keys: number }[];
}

export interface Work {
  /** The steps of each kind of thread, such as `loop`, `writer`, `writer-match` or `query`. */
  threads: Record<string, number>;
  /** The steps of all threads but `cache`, which no request waits for. A step takes about a nanosecond. */
  steps: number;
  /** The steps of the event loops and writers, for which other users wait. */
  sharedSteps: number;
  /** The keys of the store that were looked up or stepped over. */
  keys: number;
  /** The most memory that was charged to all users together, beyond the first 64 KiB of each request. */
  peakBytes: number;
}

/** Returns the work that the server, with its companion, does while `action` runs. Calls must not overlap. */
export async function workOf(server: Server, action: () => Promise<unknown>): Promise<Work> {
  const report = () => Promise.all(server.nodes.map((node) => ask<Report>(node, 'work')));
  const before = await report();
  await action();
  const after = await report();

  const work = { threads: {} as Work['threads'], steps: 0, sharedSteps: 0, keys: 0, peakBytes: 0 };
  const add = (reports: Report[], sign: 1 | -1) => {
    for (const { name, steps, keys } of reports.flatMap(({ threads }) => threads)) {
      const kind = name.replace(/-?\d+/g, '');
      work.threads[kind] = (work.threads[kind] ?? 0) + sign * steps;
      if (kind === 'cache') {
        continue; // It loads the tables that earlier statements have read, for seconds on a busy machine.
      }
      work.steps += sign * steps;
      work.sharedSteps += ['loop', 'writer'].includes(kind) ? sign * steps : 0;
      work.keys += sign * keys;
    }
  };
  add(after, 1);
  add(before, -1);
  return { ...work, peakBytes: Math.max(...after.map(({ peakBytes }) => peakBytes)) };
}

/** Asserts that the query pool does more of the work of `action` than the event loops and writers. */
export async function assertInPool(server: Server, action: () => Promise<unknown>): Promise<void> {
  const { threads, sharedSteps } = await workOf(server, action);
  assert.ok(
    sharedSteps < threads.query,
    `${threads.query} steps in the query pool, but ${sharedSteps} on shared threads`,
  );
}
