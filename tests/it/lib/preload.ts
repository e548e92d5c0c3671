// Builds the small C libraries with which a test replaces functions of the C library in a server.
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { makeTempDir } from './server.js';

/** Compiles a C file of this directory, and returns the environment in which a server loads it. */
export function preload(file: string): Record<string, string> {
  const library = join(makeTempDir(), 'preload.so');
  execFileSync('cc', ['-shared', '-fPIC', '-O1', '-o', library, join(import.meta.dirname, file)]);
  // By default, ASan refuses to start unless its runtime is the first library loaded.
  return { LD_PRELOAD: library, ASAN_OPTIONS: `${process.env.ASAN_OPTIONS ?? ''}:verify_asan_link_order=0` };
}
