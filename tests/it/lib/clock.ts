// Lets a test shift the wall clock of a running server, for example to make retention periods and links expire, or to
// make the time jump backward.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { preload } from './preload.js';
import { eventually } from './random.js';
import { makeTempDir, type Server } from './server.js';

export interface Clock {
  /** The environment variables to pass to Server.start(). */
  env: Record<string, string>;
  /** Sets the offset from the real time, in hours. */
  set(hours: number): void;
  /** Raises the offset to `hours`, and waits until the server uses it. In the jobs `moving/`, that takes a second. */
  advanceTo(hours: number, server: Server): Promise<void>;
}

/** Compiles clock.c and returns a clock whose offset is initially zero. */
export function adjustableClock(): Clock {
  const offset = join(makeTempDir(), 'offset');
  const set = (hours: number) => {
    const seconds = Buffer.alloc(8);
    seconds.writeBigInt64LE(BigInt(Math.round(hours * 3600)));
    writeFileSync(offset, seconds, { flag: 'a+' });
    writeFileSync(offset, seconds, { flag: 'r+' }); // Overwrite in place, because the server has mapped the file.
  };
  const advanceTo = async (hours: number, server: Server) => {
    set(hours);
    const seconds = Date.now() / 1000 + hours * 3600 - 1;
    for (const node of server.companion ? server.nodes : []) {
      await eventually(async () => assert.ok(await node.root().value(`SELECT now() > to_timestamp(${seconds})`)));
    }
  };
  set(0);
  return { env: { ...preload('clock.c'), KL_CLOCK: offset }, set, advanceTo };
}
