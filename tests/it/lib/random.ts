// Repeatable randomness, test sizes and waiting.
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
  const given = process.env.KL_IT_SEED;
  const seed = given === 'random' ? Math.floor(Math.random() * 2 ** 31) : Number(given || usual);
  console.log(`${label}: KL_IT_SEED=${seed}`);
  return new Random(seed);
}

/** Multiplies the amount of work. It is 1 in `make test` and 10 in `make test-long`. */
export const scale = Number(process.env.KL_IT_SCALE ?? 1);
/** Enables checks of durations, and the tests that are too slow for `make test`. */
export const long = scale >= 10;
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
// Waits until probe() no longer throws; then its value. The last failure when the time is over.
export async function eventually<T>(probe: () => Promise<T> | T, ms = 10_000): Promise<T> {
  const end = Date.now() + ms;
  for (let pause = 1; ; pause = Math.min(2 * pause, 20)) {
    try {
      return await probe();
    } catch (e) {
      if (Date.now() > end) {
        throw e;
      }
    }
    await sleep(pause);
  }
}
