// Finds another build, and runs a benchmark with it.
//
// A benchmark finds all programs in KALAMDB_BUILD. Each run therefore gets a directory of links, in which the measured
// programs belong to one of the two builds, and the load generators always to this one.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import type { Metric } from '../lib/metrics.js';

// Maps each link to a measured program. An older build has no test server, so both builds use their real server.
const MEASURED: Record<string, string> = {
  'kalamdb-server': 'kalamdb-server',
  'tests/kalamdb-server': 'kalamdb-server',
  kalam: 'kalam',
  lib: 'lib',
};

/** Returns the build directory that `name` specifies. If `name` is a commit or a release, builds it if necessary. */
export function findBuild(name: string, thisBuild: string): string {
  if (existsSync(name)) {
    assert.ok(existsSync(join(name, 'kalamdb-server')), `"${name}" is not a directory that contains kalamdb-server`);
    return resolve(name);
  }
  assert.ok(
    basename(thisBuild) !== 'optimized',
    'a commit is built without a profile, so OPTIMIZE=1 needs the directory of another optimized build',
  );
  const script = resolve(import.meta.dirname, '../../scripts/build-previous.sh');
  const { status, stdout } = spawnSync(script, [name], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
  assert.ok(status === 0, `"${name}" is neither a build directory nor a commit that can be built`);
  return join(stdout.trim(), 'build/release');
}

/** Creates the directory `links`, which resembles `thisBuild` but has the server and the client of `measured`. */
export function linkBuild(links: string, thisBuild: string, measured: string): void {
  for (const directory of ['.', 'tests']) {
    mkdirSync(join(links, directory), { recursive: true });
    for (const path of readdirSync(join(thisBuild, directory)).map((name) => join(directory, name))) {
      if (path !== 'tests' && !(path in MEASURED)) symlinkSync(join(thisBuild, path), join(links, path));
    }
  }
  for (const [link, program] of Object.entries(MEASURED)) symlinkSync(join(measured, program), join(links, link));
}

/**
 * Runs a benchmark with the directory that linkBuild() has created for `measured`, and sends its output to standard
 * error. Returns its metrics, or undefined if it fails.
 */
export async function runBenchmark(command: string[], links: string, measured: string): Promise<Metric[] | undefined> {
  const file = join(links, 'metrics.jsonl');
  writeFileSync(file, '');
  const tree = dirname(dirname(measured)); // A build is in build/PRESET of its source tree, unless it was copied.
  const source = existsSync(join(tree, 'CMakePresets.json')) ? tree : '';
  const env = { ...process.env, KALAMDB_BUILD: links, KL_BENCH_METRICS: file, KL_BENCH_SOURCE: source };
  const child = spawn(command[0], command.slice(1), { env, stdio: ['ignore', 2, 2] });
  const stop = () => child.kill();
  process.on('exit', stop);
  const [status] = await once(child, 'exit');
  process.off('exit', stop);
  const lines = readFileSync(file, 'utf8').split('\n').filter(Boolean);
  return status === 0 ? lines.map((line) => JSON.parse(line)) : undefined;
}
