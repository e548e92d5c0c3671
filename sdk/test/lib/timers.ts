// Controls the SDK's timers in Node. Unlike the mock timers of node:test, it leaves those of the test's helpers and of
// fetch() running, so a test can still talk to real servers.
import type { TestContext } from 'node:test';
import { getCallSites } from 'node:util';

interface Timer {
  dueMs: number;
  everyMs?: number;
  run(): void;
}

export interface HeldTimers {
  /** The virtual time since the timers were replaced. */
  readonly nowMs: number;
  /** The virtual time at which the earliest timer is due. */
  readonly nextMs: number;
  /** The number of timers that are set. */
  readonly size: number;
  /** Advances the time to the earliest timer and runs it. Returns false if none is due by the time `limitMs`. */
  fireNext(limitMs?: number): boolean;
  /** Advances the time, and runs the timers that become due. Awaits `between` before each of them. */
  advance(ms: number, between?: () => Promise<unknown>): Promise<void>;
}

/** Resolves after all pending microtasks have run. */
export const nextTurn = () => new Promise<void>((done) => setImmediate(done));

/** Until the test ends, the timers that are set by the source files matching `files` run only on virtual time. */
export function holdTimers(t: TestContext, files: RegExp): HeldTimers {
  const timers = new Set<Timer>();
  let nowMs = 0;

  // These are not mocks of node:test, which would record every call and add frames to the stack.
  const originals = { setTimeout, setInterval, clearTimeout, clearInterval };
  t.after(() => void Object.assign(globalThis, originals));
  for (const name of ['setTimeout', 'setInterval'] as const) {
    const replacement = (run: () => void, ms = 0, ...values: []) => {
      const caller = getCallSites(2, { sourceMap: true })[1]; // the test runner bundles the sources
      if (!files.test(caller?.scriptName ?? '')) {
        return originals[name](run, ms, ...values);
      }
      const timer = { dueMs: nowMs + ms, everyMs: name === 'setInterval' ? ms : undefined, run };
      timers.add(timer);
      return timer;
    };
    Object.assign(globalThis, { [name]: replacement });
  }
  const clear = (timer: never) => timers.delete(timer) || originals.clearTimeout(timer);
  Object.assign(globalThis, { clearTimeout: clear, clearInterval: clear });

  function fireNext(limitMs = Infinity): boolean {
    const [first] = [...timers].sort((a, b) => a.dueMs - b.dueMs);
    if (!first || first.dueMs > limitMs) {
      return false;
    }
    nowMs = Math.max(nowMs, first.dueMs);
    if (first.everyMs === undefined) {
      timers.delete(first);
    } else {
      first.dueMs += first.everyMs;
    }
    first.run();
    return true;
  }

  return {
    get nowMs() {
      return nowMs;
    },
    get nextMs() {
      return Math.min(...[...timers].map(({ dueMs }) => dueMs));
    },
    get size() {
      return timers.size;
    },
    fireNext,
    async advance(ms, between = nextTurn) {
      const endMs = nowMs + ms;
      do {
        await between();
      } while (fireNext(endMs));
      nowMs = endMs;
    },
  };
}

/** Works like `holdTimers`, and also makes `Date.now` and `performance.now` follow the virtual time. */
export function holdTime(t: TestContext, files: RegExp): HeldTimers {
  const timers = holdTimers(t, files);
  for (const clock of [Date, performance]) {
    const beganMs = Math.ceil(clock.now());
    t.mock.method(clock, 'now', () => beganMs + timers.nowMs);
  }
  return timers;
}

/** Replaces the delay of each timer that is set until the test ends. */
export function shortenTimers(t: TestContext, shorten: (ms: number) => number): void {
  const { setTimeout } = globalThis;
  t.mock.method(globalThis, 'setTimeout', (run: () => void, ms: number, ...values: []) =>
    // timing: the SDK sets these timers, for deadlines that the test lets pass
    setTimeout(run, shorten(ms), ...values),
  );
}
