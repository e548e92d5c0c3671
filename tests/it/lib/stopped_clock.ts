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
  /** Settles the server, advances its monotonic clock, and settles it again. */
  advance(ms: number): Promise<void>;
  /** Advances the monotonic clock, and waits for nothing. */
  jump(ms: number): void;
  /** Lets the clock run, which the server needs in order to exit. */
  resume(): void;
}

/** Starts a server whose monotonic clock is stopped. Disposing of the result stops the server. */
export async function startWithStoppedClock(options: StartOptions = {}): Promise<StoppedClock> {
  const file = join(makeTempDir(), 'state');
  const state = new BigInt64Array(2); // see stopped_clock.c
  writeFileSync(file, state);
  const add = (field: number, n: number) => {
    state[field] += BigInt(n);
    writeFileSync(file, state, { flag: 'r+' }); // Overwrite in place, because the server has mapped the file.
  };
  const jump = (ms: number) => add(0, ms);
  const resume = () => add(1, 1);

  const env = { ...options.env, ...preload('stopped_clock.c'), KL_STOPPED_CLOCK: file };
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
