// Starts a server for which no time passes unless the test advances it. Rate limits, and intervals that no setting can
// lengthen, then have the same effect on every machine. Raft needs a running clock, so a test declares `STOPS_CLOCK`.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { preload } from './preload.js';
import { makeTempDir, Server, type StartOptions } from './server.js';
import { settle } from './settle.js';
import type { Options } from './test.js';

export const STOPS_CLOCK: Options = { singleGroup: 'timing' };

export interface StoppedClock extends AsyncDisposable {
  server: Server;
  /** Settles the server, advances its clocks, and settles it again. */
  advance(ms: number): Promise<void>;
  /** Advances the clocks, and waits for nothing. */
  jump(ms: number): void;
  /** Lets the clock run, which the server needs in order to exit. */
  resume(): void;
}

let library: Record<string, string> | undefined;

/** Starts a server whose monotonic clock is stopped. Disposing of the result stops the server. */
export async function startWithStoppedClock(options: StartOptions = {}): Promise<StoppedClock> {
  const file = join(makeTempDir(), 'offsets');
  let [jumpedNs, isStopped] = [0n, 1n];
  const publish = (flag: string) => writeFileSync(file, BigInt64Array.of(0n, 0n, jumpedNs, isStopped), { flag });
  const jump = (ms: number) => {
    jumpedNs += BigInt(ms) * 1_000_000n;
    publish('r+'); // Overwrite in place, because the server has mapped the file.
  };
  const resume = () => {
    isStopped = 0n;
    publish('r+');
  };
  publish('w');

  library ??= preload('clock.c');
  const env = { ...options.env, ...library, KL_CLOCK: file };
  const server = await Server.start({ ...options, env });
  return {
    server,
    jump,
    resume,
    async advance(ms) {
      await settle(server);
      jump(ms);
      await settle(server);
    },
    async [Symbol.asyncDispose]() {
      resume();
      await server.stop();
    },
  };
}
