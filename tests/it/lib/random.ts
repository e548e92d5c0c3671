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
export function sleep(ms: number): Promise<void> {
  return new Promise((done) => setTimeout(done, ms));
}

/** Slows a loop that only generates background load. In `make test-long` such a loop runs at full speed. */
export async function pace(): Promise<void> {
  if (!long) {
    await sleep(10); // yields the processor to the operation under test
  }
}

/** Calls `probe` until it does not throw, and returns its result. Rethrows its last error after `ms` milliseconds. */
export async function eventually<T>(probe: () => Promise<T> | T, ms = 10_000): Promise<T> {
  const start = Date.now();
  for (let pause = 1; ; pause *= 2) {
    // Check the deadline before the probe, so that a process stall during a probe does not make it the last attempt.
    const isLast = Date.now() > start + ms;
    try {
      return await probe();
    } catch (e) {
      if (isLast) {
        throw e;
      }
    }
    // Polling costs processor time, so a long wait polls less often.
    pause = Math.min(pause, 20 + (Date.now() - start) / 20, 250);
    await sleep(pause);
  }
}
