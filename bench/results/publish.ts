// Measures the parts of the benchmarks page that have no publishable results yet, or else the named parts. If all parts,
// or all named ones, then have such results, it copies them to this directory.
//
//   make bench-page [ONLY='chat live'] [OPTIMIZE=1]
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, realpathSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, resolve } from 'node:path';
import {
  CONDITIONS_FILE,
  INTERVAL_SECONDS,
  PART_NAMES,
  PARTS,
  type PartName,
  type PartRun,
  problemOf,
  publishedFiles,
} from '../../scripts/docs/benchmark_parts.js';
import { summarize, takeSample } from '../lib/disturbance.js';

const RUNS_DIR = 'build/bench/page';
const TMPFS_MAGIC = 0x01021994;
const optimized = basename(process.env.KALAMDB_BUILD ?? '') === 'optimized';

const runFile = (name: PartName) => `${RUNS_DIR}/${name}.json`;
const readJson = (file: string) => JSON.parse(readFileSync(file, 'utf8'));
const writeJson = (file: string, value: unknown) => writeFileSync(file, `${JSON.stringify(value, null, 2)}\n`);

/** Returns the stored run of a part, unless it measured the other build. */
function readRun(name: PartName): PartRun | undefined {
  if (!existsSync(runFile(name))) return undefined;
  const run: PartRun = readJson(runFile(name));
  return Boolean(run.conditions.optimized) === optimized ? run : undefined;
}

/** Runs a part, and stores its results with their conditions. If the part fails, it has no results afterward. */
async function measure(name: PartName): Promise<void> {
  const { command, output } = PARTS[name];
  console.log(`== ${name}: ${command}`);
  for (const file of [output, runFile(name)]) rmSync(file, { force: true });
  const when = new Date().toISOString();
  const commit = execFileSync('git', ['rev-parse', '--short', 'HEAD'], { encoding: 'utf8' }).trim();

  // The page describes the default workloads, which these variables would change.
  const env = Object.fromEntries(Object.entries(process.env).filter(([key]) => !/^KL_(BENCH|IT)_/.test(key)));
  const dataDir = realpathSync('build/bench');
  const samples = [takeSample(dataDir)];
  const timer = setInterval(() => samples.push(takeSample(dataDir)), INTERVAL_SECONDS * 1000).unref();
  const [program, ...args] = command.split(' ');
  const [status, signal] = await once(spawn(program, args, { env, stdio: 'inherit' }), 'exit');
  clearInterval(timer);
  if (status !== 0) {
    console.log(`== ${name} failed with ${signal ?? `status ${status}`}`);
    return;
  }

  const disturbance = summarize([...samples, takeSample(dataDir)]);
  const run = { conditions: { when, commit, optimized, ...disturbance }, results: readJson(output) };
  writeJson(runFile(name), run);
  console.log(`== ${name} ${problemOf(run) ?? 'can be published'}: ${JSON.stringify(disturbance)}`);
}

try {
  const named = process.argv.slice(2) as PartName[];
  const unknown = named.find((name) => !PART_NAMES.includes(name));
  if (unknown) throw new Error(`unknown part "${unknown}": the parts are ${PART_NAMES.join(', ')}`);
  if (statfsSync(tmpdir()).type === TMPFS_MAGIC) {
    throw new Error(`${tmpdir()} is in memory, where a sync costs nothing: set TMPDIR to a directory on a disk`);
  }
  process.chdir(resolve(import.meta.dirname, '../..'));
  mkdirSync(RUNS_DIR, { recursive: true });

  for (const name of PART_NAMES) {
    const run = readRun(name);
    if (named.length > 0 ? named.includes(name) : problemOf(run)) {
      await measure(name);
    } else if (named.length === 0) {
      console.log(`== ${name}: reusing the run of ${run!.conditions.when} at commit ${run!.conditions.commit}`);
    }
  }
  const runs = Object.fromEntries(PART_NAMES.map((name) => [name, readRun(name)]));
  const files = publishedFiles(runs, named.length > 0 ? named : PART_NAMES, readJson(CONDITIONS_FILE));
  for (const [file, content] of Object.entries(files)) writeJson(file, content);
} catch (error) {
  console.error(`nothing was published:\n${(error as Error).message}`);
  process.exitCode = 1;
}
