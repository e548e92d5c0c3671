// A wall clock that a test moves under a running server: retention passes, links end, and the time jumps back.
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

export interface Clock {
  /** For Server.start. */
  env: Record<string, string>;
  /** Hours from the real time. */
  set(hours: number): void;
}

export function movedClock(): Clock {
  const dir = makeTempDir();
  const [library, offset] = [join(dir, 'clock.so'), join(dir, 'offset')];
  execFileSync('cc', ['-shared', '-fPIC', '-O1', '-o', library, join(import.meta.dirname, 'clock.c')]);
  const set = (hours: number) => {
    const seconds = Buffer.alloc(8);
    seconds.writeBigInt64LE(BigInt(Math.round(hours * 3600)));
    writeFileSync(offset, seconds, { flag: 'a+' });
    writeFileSync(offset, seconds, { flag: 'r+' }); // in place: the server has it mapped
  };
  set(0);
  const ASAN_OPTIONS = `${process.env.ASAN_OPTIONS ?? ''}:verify_asan_link_order=0`; // it wants to be loaded first
  return { env: { LD_PRELOAD: library, KL_CLOCK: offset, ASAN_OPTIONS }, set };
}
