// Extends test() and describe() of node:test with options that select the runs to which a test belongs. In other runs,
// the test is not declared at all, because the runner treats a skipped test as a missing prerequisite.
import * as node from 'node:test';
import { long, quick, scaled } from './random.js';

const DAY_MS = 86_400_000;

/** True in the jobs `moving/`. */
export const hasMovingShards = process.env.KL_IT_GROUPS === '2';

/** The reasons why a test cannot run on two groups whose shards keep moving. See docs/operating/scale-out.md. */
type SingleGroupReason =
  | 'wide transaction' // A transaction spans users, or a user and SHARED tables or DDL.
  | 'rejected statement' // Sharding or a cluster rejects one of the statements.
  | 'topic order' // The test expects all messages in partition 0, but each shard has its own partition.
  | 'routing' // A request behaves differently, as documented, if another group serves it.
  | 'server internals' // The test inspects one server's process, log, files or counters, or injects a fault into it.
  | 'clock jump' // A group keeps the time of group 0 until it has measured that again.
  | 'exact output' // A message, a plan or a list of files mentions groups, or depends on cold caches.
  | 'timing' // The test outlasts the pause between two moves, or does not expect a cluster's delay of an erasure.
  | 'earlier test'; // The test needs the state that another test with this option leaves.

export interface Options extends node.TestOptions {
  /** Moves the test from `make test` to `make test-long`. With 'qualify', `make qualify` runs it too. */
  list?: 'test-long' | 'qualify';
  /** Omits the test from the jobs `moving/`. */
  singleGroup?: SingleGroupReason;
  /** In the jobs `moving/`, the shards stay in their current groups during the test. Not for suites. */
  pausesMoves?: boolean;
}

function belongsToRun(options: Options): boolean {
  const { list, singleGroup } = options;
  if ('tier' in options || ![undefined, 'test-long', 'qualify'].includes(list)) {
    throw new Error("a test declares its list with list: 'test-long' or list: 'qualify'; see tests/README.md");
  }
  if (singleGroup !== undefined && hasMovingShards) {
    return false;
  }
  return list === undefined || (list === 'test-long' ? !quick : long);
}

/** Returns the options with a timeout that grows with KL_IT_SCALE, as the work of many tests does. */
function scaleTimeout(options: Options): Options {
  const { timeout } = options;
  return timeout === undefined
    ? options
    : { ...options, timeout: Math.min(Math.max(timeout, scaled(timeout)), DAY_MS) };
}

type Arguments<Body> = [Body] | [Options, Body];

/** Declares a test if it belongs to this run. */
export function test(name: string, ...rest: Arguments<(t: node.TestContext) => unknown>): void {
  const [options, body] = rest.length === 2 ? rest : [{}, rest[0]];
  if (belongsToRun(options)) {
    node.test(name, scaleTimeout(options), async (t) => {
      if (options.pausesMoves && hasMovingShards) {
        t.after(await (await import('./moving.js')).pauseMoves());
      }
      await body(t);
    });
  }
}

/** Declares a suite, with its hooks, if it belongs to this run. */
export function describe(name: string, ...rest: Arguments<() => void | Promise<void>>): void {
  const [options, body] = rest.length === 2 ? rest : [{}, rest[0]];
  if (belongsToRun(options)) {
    node.describe(name, scaleTimeout(options), body);
  }
}

/** Returns the list of a test in a loop, of which only some iterations belong to `make test-long`. */
export const longIf = (condition: boolean): Options['list'] => (condition ? 'test-long' : undefined);
