// Lets a test shift the wall clock of a running server, for example to make retention periods and links expire, or to
// make the time jump backward.
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

export interface Clock {
  /** The environment variables to pass to Server.start(). */
  env: Record<string, string>;
  /** Sets the offset from the real time, in hours. */
  set(hours: number): void;
}

/** Compiles clock.c and returns a clock whose offset is initially zero. */
export function adjustableClock(): Clock {
  const dir = makeTempDir();
  const [library, offset] = [join(dir, 'clock.so'), join(dir, 'offset')];
  execFileSync('cc', ['-shared', '-fPIC', '-O1', '-o', library, join(import.meta.dirname, 'clock.c')]);
  const set = (hours: number) => {
    const seconds = Buffer.alloc(8);
    seconds.writeBigInt64LE(BigInt(Math.round(hours * 3600)));
    writeFileSync(offset, seconds, { flag: 'a+' });
    writeFileSync(offset, seconds, { flag: 'r+' }); // Overwrite in place, because the server has mapped the file.
  };
  set(0);
  // By default, ASan refuses to start unless its runtime is the first library loaded.
  const ASAN_OPTIONS = `${process.env.ASAN_OPTIONS ?? ''}:verify_asan_link_order=0`;
  return { env: { LD_PRELOAD: library, KL_CLOCK: offset, ASAN_OPTIONS }, set };
}
