// Helpers for tests of results that do not fit into memory.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Server } from './server.js';
import { brief, query, rowOf, type Wire } from './wire.js';

/** Returns the /proc paths of the temporary files of the server's results. Asserts that the files have no names. */
export function resultFiles({ pid }: Server): string[] {
  return readdirSync(`/proc/${pid}/fd`)
    .map((fd) => `/proc/${pid}/fd/${fd}`)
    .filter((path) => {
      let target: string;
      try {
        target = readlinkSync(path);
      } catch {
        return false; // closed in the meantime
      }
      if (!target.includes('/tmp/result-')) return false;
      assert.match(target, /\(deleted\)$/);
      return true;
    });
}

/** Reads up to ReadyForQuery, and keeps only the first column of each row or COPY line. Asserts that nothing fails. */
export async function readIds(wire: Wire, ...messages: (Buffer | string)[]): Promise<{ ids: number[]; bytes: number }> {
  const result = { ids: [] as number[], bytes: 0 };
  wire.send(...messages.map((m) => (typeof m === 'string' ? query(m) : m)));
  for (;;) {
    const m = await wire.next();
    assert.ok(m, 'the connection has closed');
    if (m.letter === 'E') assert.fail(`${brief(m)} ${m.body}`);
    if (m.letter === 'Z') return result;
    if (m.letter === 'D') result.ids.push(Number(rowOf(m)[0]));
    if (m.letter === 'd') result.ids.push(parseInt(m.body.toString('latin1', 0, 12), 10));
    result.bytes += m.body.length;
  }
}

/** Asserts that the ids are 1 to n, in this order. */
export function assertSeries(ids: number[], n: number): void {
  assert.deepEqual([ids.length, ids.findIndex((id, i) => id !== i + 1)], [n, -1]);
}

/** Returns by how many bytes the server's anonymous memory has grown at most while `work` ran. */
export async function growthDuring({ pid }: Server, work: () => Promise<unknown>): Promise<number> {
  const size = () => Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]) * 1024;
  const before = size();
  let peak = before;
  const timer = setInterval(() => (peak = Math.max(peak, size())), 10);
  await work().finally(() => clearInterval(timer));
  return peak - before;
}
