// Helpers for seeded random numbers, scaling the size of tests, and waiting for conditions.
import assert from 'node:assert/strict';
import './assert.js';

export class Random {
  private state: number;
  constructor(readonly seed: number) {
    this.state = seed >>> 0;
  }
  next(): number {
    this.state = (this.state + 0x6d2b79f5) >>> 0;
    let t = this.state;
    t = Math.imul(t ^ (t >>> 15), t | 1);
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61);
    return ((t ^ (t >>> 14)) >>> 0) / 4294967296;
  }
  int(below: number): number {
    return Math.floor(this.next() * below);
  }
  range(from: number, to: number): number {
    return from + this.int(to - from + 1);
  }
  chance(p: number): boolean {
    return this.next() < p;
  }
  pick<T>(items: readonly T[]): T {
    return items[this.int(items.length)];
  }
}

/** Returns a generator with the fixed seed `usual`, unless KL_IT_SEED is a number or "random". Prints the seed. */
export function seeded(label: string, usual = 1): Random {
  const setting = process.env.KL_IT_SEED;
  const seed = setting === 'random' ? Math.floor(Math.random() * 2 ** 31) : Number(setting || usual);
  console.log(`${label}: KL_IT_SEED=${seed}`);
  return new Random(seed);
}

/** Multiplies the amount of work. It is 1 in `make test` and 10 in `make test-long`. */
export const scale = Number(process.env.KL_IT_SCALE ?? 1);
/** True in `make test` without a pattern, which omits the other lists' tests and takes smaller samples of generated ones. */
export const quick = process.env.KL_IT_QUICK === '1';
/** Enables checks of durations, and the tests that declare `list: 'qualify'`. */
export const long = scale >= 10 || process.env.KL_IT_LONG === '1';
/** Enables the sizes that need hours and tens of gigabytes. */
export const full = scale >= 100;

/** Asserts a condition on a measured duration, in `make test-long` only. The calling file must run alone. */
export function assertTiming(holds: boolean, message: string): void {
  assert.ok(holds || !long, message);
}

export function scaled(n: number): number {
  return Math.max(1, Math.round(n * scale));
}

/** The time after which a wait for a condition fails. No load on the machine explains such a delay. */
export const PATIENCE_MS = Number(process.env.KL_IT_PATIENCE_MS ?? 180_000);

/** Sleeps for a fixed time, which only the tests of the long lists may do. */
export function sleep(ms: number): Promise<void> {
  return new Promise((done) => setTimeout(done, ms));
}

/** Pauses a loop that retries, polls or samples. The loop must end on a condition, and never on a number of pauses. */
export const backOff = (): Promise<void> => sleep(20); // timing: a busy loop would starve the servers

/** Slows a loop that only generates background load. In `make test-long` such a loop runs at full speed. */
export const pace = (): Promise<void> => (long ? Promise.resolve() : backOff());

/** Varies the order of concurrent events by a random delay. The test must pass for any delay, including none. */
export function jitter(random: Random, maxMs: number): Promise<void> {
  return sleep(random.int(maxMs + 1)); // timing: no condition can choose an arbitrary moment for a crash
}

/** Calls `probe` until it does not throw, and returns its result. Rethrows its last error after `patienceMs`. */
export async function eventually<T>(probe: () => Promise<T> | T, patienceMs = PATIENCE_MS): Promise<T> {
  const patience = AbortSignal.timeout(patienceMs);
  for (let polls = 0; ; polls++) {
    // Check the deadline before the probe, so that a process stall during a probe does not make it the last attempt.
    const isLast = patience.aborted;
    try {
      return await probe();
    } catch (e) {
      if (isLast) {
        throw e;
      }
    }
    // timing: a condition in another process must be polled, and less often in a long wait, to save processor time
    await sleep(Math.min(2 ** polls, 20 * 1.05 ** polls, 250));
  }
}
