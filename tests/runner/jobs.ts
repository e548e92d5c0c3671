// Finds the jobs of a test run. A job is one process: a unit test file, an SQL file, a TypeScript test file or a check.
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { bundlePath, compile } from './compile.js';
import { type Header, readHeader } from './header.js';

export const DURATIONS = 'tests/runner/durations.json';
const UNKNOWN_SECONDS = 10; // The assumed duration of a job that has not been recorded.
const BUNDLES = 'tests/bundles'; // The compiled programs, relative to the build directory.

export interface Counts {
  passed: number;
  failed: number;
  skipped: number;
}

export interface Job extends Header {
  /** The job's name, such as `it/backup/basics`. The arguments of scripts/test.sh select jobs by this name. */
  name: string;
  command: string[];
  /** The job whose tests this one runs in another configuration. */
  repeats?: string;
  /** The TypeScript program that must be compiled first. */
  source?: string;
  /** True if no other job may run concurrently. */
  alone?: boolean;
  /** Extracts the number of tests from the job's output. */
  count(output: string): Counts;
}

/** At the usual scale, a test checks no durations, so it can share the machine. */
export const UNTIMED = { alone: false, needsQuiet: false };

// Most programs finish too soon to benefit from V8's optimizing compiler, so its thresholds are raised tenfold.
const NODE = ['node', '--invocation-count-for-turbofan=30000', '--invocation-count-for-osr=5000'];

const occurrences = (text: string, pattern: RegExp) => text.match(pattern)?.length ?? 0;

/** Counts the tests of a program that prints "N passed, N failed", and before that "N skipped" if it skipped any. */
export function countSummaryLine(output: string): Counts {
  const summaries = [...output.matchAll(/^(?:(\d+) skipped\n)?(\d+) passed, (\d+) failed$/gm)];
  const [, skipped = 0, passed = 0, failed = 0] = summaries.at(-1) ?? [];
  return { passed: Number(passed), failed: Number(failed), skipped: Number(skipped) };
}

/** Counts a program as one test, whose result is the exit status. */
export const countExitStatus = (): Counts => ({ passed: 1, failed: 0, skipped: 0 });

// A program that does not use cmocka, such as the simulator, is one test.
function countCmocka(output: string): Counts {
  if (!output.includes('[==========]')) {
    return countExitStatus();
  }
  const passed = occurrences(output, /^\[ +OK \]/gm);
  const skipped = Number(/^\[ +SKIPPED \] (?:\w+: )?(\d+) test/m.exec(output)?.[1] ?? 0);
  return { passed, failed: occurrences(output, /^\[ RUN +\]/gm) - passed - skipped, skipped };
}

// Node's summary omits skipped suites, so the skips are counted by the mark that begins their lines.
function countNodeTests(output: string): Counts {
  const summaryCount = (name: string) => Number(new RegExp(`^ℹ ${name} (\\d+)$`, 'm').exec(output)?.[1] ?? 0);
  const skipped = occurrences(output, /^ *﹣ /gm) + summaryCount('todo');
  return { passed: summaryCount('pass'), failed: summaryCount('fail') + summaryCount('cancelled'), skipped };
}

function filesIn(directory: string, pattern: RegExp): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((file) => pattern.test(file))
    .sort();
}

interface CtestEntry {
  name: string;
  command?: string[];
  properties?: { name: string; value: string[] }[];
}

// Returns the jobs that CMake registers: the unit tests, the fuzz corpora and the simulator. A job that has no file of
// its own declares its list with a label.
function nativeJobs(build: string): Job[] {
  const listing = execFileSync('ctest', ['--test-dir', build, '--show-only=json-v1'], { encoding: 'utf8' });
  const { tests } = JSON.parse(listing) as { tests: CtestEntry[] };
  return tests.map(({ name, command = ['not-built'], properties = [] }) => {
    const [kind, directory, stem] = name.split('/');
    const isLong = properties.some((property) => property.name === 'LABELS' && property.value.includes('test-long'));
    const header = kind === 'unit' ? readHeader(`tests/unit/${directory}/test_${stem}.c`) : { isLong };
    return { ...header, name, command, count: countCmocka };
  });
}

function sqlJobs(bundles: string): Job[] {
  const source = 'tests/sql/run.ts';
  const program = bundlePath(bundles, source);
  const job = (name: string, argument: string): Job => ({
    name: `sql/${name}`,
    source,
    command: [...NODE, program, argument],
    count: countSummaryLine,
  });
  const files = filesIn('tests/sql', /\.(slt|test)$/).map((file) => ({
    ...readHeader(`tests/sql/${file}`),
    ...job(file.replace(/\.\w+$/, ''), `tests/sql/${file}`),
  }));
  return [job('runner', '--self-test'), ...files];
}

function nodeJobs(bundles: string, suite: string, directory: string, long: boolean): Job[] {
  return filesIn(directory, /\.test\.tsx?$/).map((file) => {
    const source = join(directory, file);
    const header = readHeader(source);
    const needsQuiet = suite === 'thresholds' || (long && header.needsQuiet);
    return {
      ...header,
      name: `${suite}/${file.replace(/\.test\.tsx?$/, '')}`,
      source,
      command: [...NODE, '--enable-source-maps', '--test-reporter=spec', bundlePath(bundles, source)],
      alone: needsQuiet || suite === 'long',
      needsQuiet,
      count: countNodeTests,
    };
  });
}

/** Returns `job` under another name, to run in the configuration that `command` selects. */
function variant(job: Job, name: string, command: string[]): Job {
  return { ...job, name, command, repeats: job.name, alsoIn: undefined };
}

/** Returns jobs such as `sharded/joins`, which repeat the SQL tests with two Raft groups. */
function shardedJobs(jobs: Job[]): Job[] {
  return jobs
    .filter(({ command }) => command.at(-1)!.endsWith('.slt'))
    .map((job) => variant(job, job.name.replace('sql/', 'sharded/'), job.command.toSpliced(-1, 0, '--groups')));
}

/** Returns jobs such as `encrypted/backup/verify`, which repeat a file with a master key. */
function encryptedJobs(jobs: Job[]): Job[] {
  return jobs
    .filter(({ alsoIn }) => alsoIn?.['test: encrypted'] ?? alsoIn?.['test-long: encrypted'])
    .map((job) => ({
      ...variant(job, job.name.replace(/^(it\/)?/, 'encrypted/'), ['env', 'KL_IT_ENCRYPT=1', ...job.command]),
      isLong: !job.alsoIn?.['test: encrypted'],
    }));
}

const FEATURE_DIRECTORIES =
  'agents archive auth files history live pgwire policies query schema search streams topics transactions users';

/** Returns whether a job is a feature test, which the long lists repeat while shards move and as on many cores. */
export const isFeatureTest = ({ name, alsoIn }: Job) =>
  alsoIn?.['test-long and qualify: features'] !== undefined ||
  FEATURE_DIRECTORIES.split(' ').some((directory) => name.startsWith(`it/${directory}/`));

/** Returns jobs such as `moving/live/basics`, which repeat the feature tests on two groups whose shards keep moving. */
function movingJobs(jobs: Job[]): Job[] {
  const env = ['env', '-u', 'KL_IT_SCALE', '-u', 'KL_IT_SEED', 'KL_IT_GROUPS=2'];
  return jobs
    .filter((job) => isFeatureTest(job) && !job.singleGroup)
    .map((job) => ({ ...variant(job, job.name.replace(/^(it\/)?/, 'moving/'), [...env, ...job.command]), ...UNTIMED }));
}

/** Returns the jobs, with `long` including those that exist only in the long run. */
export function findJobs(build: string, long: boolean): Job[] {
  const bundles = join(build, BUNDLES);
  const suites = { it: 'tests/it', sdk: 'sdk/test', ui: 'ui/test' };
  const longSuites = long ? { long: 'tests/long', clients: 'tests/clients', thresholds: 'bench/thresholds' } : {};
  const files = [
    { name: 'check', command: ['node_modules/.bin/tsx', 'scripts/check.ts'], count: countSummaryLine },
    ...nativeJobs(build),
    ...sqlJobs(bundles),
    ...Object.entries({ ...suites, ...longSuites }).flatMap(([suite, path]) => nodeJobs(bundles, suite, path, long)),
  ];
  return [...files, ...encryptedJobs(files), ...(long ? [...shardedJobs(files), ...movingJobs(files)] : [])];
}

/** Returns the jobs whose names begin with one of the regular expressions, or all. Exits if one matches no job. */
export function matching<T extends Job>(all: T[], patterns: string[]): T[] {
  const expressions = patterns.map((pattern) => new RegExp(`^(?:${pattern})`));
  const unused = expressions.findIndex((expression) => !all.some(({ name }) => expression.test(name)));
  if (unused >= 0) {
    console.error(`no job matches "${patterns[unused]}"; --list prints their names`);
    process.exit(2);
  }
  return all.filter(({ name }) => expressions.length === 0 || expressions.some((expression) => expression.test(name)));
}

let durations: Record<string, number> | undefined;

/** Returns the duration of a job in `make test ONLY=.`, or else that of the job that it repeats. */
export function usualSeconds({ name, repeats = name }: Job): number {
  durations ??= JSON.parse(readFileSync(DURATIONS, 'utf8')) as Record<string, number>;
  return durations[name] ?? durations[repeats] ?? UNKNOWN_SECONDS;
}

/** Compiles the programs of `jobs`, and sets the environment variables that all jobs inherit. */
export async function prepareJobs(build: string, jobs: Job[]): Promise<void> {
  process.env.KALAMDB_BUILD = build;
  process.env.NODE_COMPILE_CACHE = join(build, 'tests/node-cache');
  delete process.env.FORCE_COLOR; // Color codes would break the parsing of test counts from the output.
  await compile(join(build, BUNDLES), [...new Set(jobs.flatMap(({ source }) => source ?? []))]);
}
