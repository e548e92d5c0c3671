// Lets a test advance the time of running servers, or shift only their wall clock. See "Advance the time" in
// tests/README.md.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { preload } from './preload.js';
import { eventually } from './random.js';
import { makeTempDir, type Server } from './server.js';
import { runningNodes, type Servers, settle } from './settle.js';

export interface Duration {
  days?: number;
  hours?: number;
  minutes?: number;
  seconds?: number;
}

export interface Clock {
  /** The environment variables to pass to every node. */
  env: Record<string, string>;
  /** Returns the servers' wall-clock time, in milliseconds since 1970. */
  now(): number;
  /**
   * Settles the servers, advances their wall clock and their monotonic clock, and settles them again. Each timer that
   * became due has then run once. Stopped nodes have the new time when they start.
   */
  advance(duration: Duration, servers: Servers): Promise<void>;
  /**
   * Advances all clocks at once, including that of the failure detectors and connection timeouts, as if the machine had
   * been suspended. It waits for nothing, so requests in progress can exceed their deadlines.
   */
  jump(duration: Duration): void;
  /** Sets the offset of the wall clock alone, in hours. It adds to the time that advance() has skipped. */
  set(hours: number): void;
  /** Raises that offset to `hours`, and waits until the server uses it. In the jobs `moving/`, that takes a second. */
  advanceTo(hours: number, server: Server): Promise<void>;
}

const toNs = (ms: number): bigint => BigInt(ms) * 1_000_000n;

function toMs({ days = 0, hours = 0, minutes = 0, seconds = 0 }: Duration): number {
  const ms = Math.round((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000);
  assert.ok(ms >= 0, 'only set() can move the time backward');
  return ms;
}

/** Compiles clock.c and returns a clock that initially has the real time. */
export function adjustableClock(): Clock {
  const file = join(makeTempDir(), 'offsets');
  let [offsetS, skippedMs, jumpedMs] = [0, 0, 0];
  const publish = (flag: string) =>
    writeFileSync(file, BigInt64Array.of(BigInt(offsetS), toNs(skippedMs), toNs(jumpedMs)), { flag });
  const now = () => Date.now() + offsetS * 1000 + skippedMs + jumpedMs;

  const set = (hours: number) => {
    offsetS = Math.round(hours * 3600);
    publish('r+'); // Overwrite in place, because the servers have mapped the file.
  };
  const advanceTo = async (hours: number, server: Server) => {
    set(hours);
    const seconds = now() / 1000 - 1;
    for (const node of server.companion ? server.nodes : []) {
      await eventually(async () => assert.ok(await node.root().value(`SELECT now() > to_timestamp(${seconds})`)));
    }
  };
  const jump = (duration: Duration) => {
    jumpedMs += toMs(duration);
    publish('r+');
  };
  const advance = async (duration: Duration, servers: Servers) => {
    await settle(servers); // Work in progress would exceed its deadline.
    skippedMs += toMs(duration);
    publish('r+');
    await Promise.all(runningNodes(servers).map((node) => node.renewLogins(now())));
    await settle(servers);
  };
  publish('w');
  return { env: { ...preload('clock.c'), KL_CLOCK: file }, now, advance, jump, set, advanceTo };
}
