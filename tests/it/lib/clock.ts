// Lets a test shift the wall clock of a running server, for example to make retention periods and links expire, or to
// make the time jump backward.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { preload } from './preload.js';
import { makeTempDir } from './server.js';

export interface Clock {
  /** The environment variables to pass to Server.start(). */
  env: Record<string, string>;
  /** Sets the offset from the real time, in hours. */
  set(hours: number): void;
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
  set(0);
  return { env: { ...preload('clock.c'), KL_CLOCK: offset }, set };
}
