// Finds the jobs of a test run. A job is one process: a unit test file, an SQL file, a TypeScript test file or a check.
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { bundlePath, compile } from './compile.js';

export const DURATIONS = 'tests/runner/durations.json';
const UNKNOWN_SECONDS = 10; // The assumed duration of a job that has not been recorded.
const BUNDLES = 'tests/bundles'; // The compiled programs, relative to the build directory.

export interface Counts {
  passed: number;
  failed: number;
  skipped: number;
}

export interface Job {
  /** The job's name, such as `it/backup/basics`. The arguments of scripts/test.sh select jobs by this name. */
  name: string;
  command: string[];
  /** The job whose tests this one runs in another configuration. */
  repeats?: string;
  /** The TypeScript program that must be compiled first. */
  source?: string;
  /** True if no other job may run concurrently. */
  alone?: boolean;
  /** True if the job measures time, so that other programs must not load the machine either. Implies `alone`. */
  needsQuiet?: boolean;
  needsRoot?: boolean;
  /** True if the whole job has the tier `slow`. */
  slow?: boolean;
  /** True if none of the job's tests can run while shards move. */
  singleGroup?: boolean;
  /** Extracts the number of tests from the job's output. */
  count(output: string): Counts;
}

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

// Returns the jobs that CMake registers: the unit tests, the fuzz corpora and the simulator.
function nativeJobs(build: string): Job[] {
  const listing = execFileSync('ctest', ['--test-dir', build, '--show-only=json-v1'], { encoding: 'utf8' });
  const { tests } = JSON.parse(listing) as { tests: CtestEntry[] };
  return tests.map(({ name, command = ['not-built'], properties = [] }) => ({
    name,
    command,
    slow: properties.some((property) => property.name === 'LABELS' && property.value.includes('slow')),
    count: countCmocka,
  }));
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
  const files = filesIn('tests/sql', /\.(slt|test)$/);
  return [job('runner', '--self-test'), ...files.map((file) => job(file.replace(/\.\w+$/, ''), `tests/sql/${file}`))];
}

// Returns the options that a file's header declares for all its tests. They are in a comment, so that the runner can
// omit the job without running its setup.
function fileOptions(source: string, text: string): Pick<Job, 'slow' | 'singleGroup'> {
  const options = /^\/\/ Options: (.*)/m.exec(text)?.[1] ?? '{ }';
  if (!/^\{ ((tier: 'slow'|singleGroup: '[a-z ]+'),? )*\}$/.test(options)) {
    throw new Error(`${source}: a file accepts only the options tier: 'slow' and singleGroup, but has ${options}`);
  }
  return { slow: options.includes('tier:'), singleGroup: options.includes('singleGroup:') };
}

function nodeJobs(bundles: string, suite: string, directory: string, long: boolean): Job[] {
  return filesIn(directory, /\.test\.tsx?$/).map((file) => {
    const source = join(directory, file);
    const text = readFileSync(source, 'utf8');
    const needsQuiet = long && /^\/\/ Runs alone/m.test(text);
    return {
      name: `${suite}/${file.replace(/\.test\.tsx?$/, '')}`,
      source,
      command: [...NODE, '--enable-source-maps', '--test-reporter=spec', bundlePath(bundles, source)],
      alone: needsQuiet || basename(directory) === 'long',
      needsQuiet,
      needsRoot: /^\/\/ Needs root/m.test(text),
      ...fileOptions(source, text),
      count: countNodeTests,
    };
  });
}

/** Returns jobs such as `sharded/joins`, which repeat the SQL tests with two Raft groups. */
function shardedJobs(bundles: string): Job[] {
  return sqlJobs(bundles)
    .filter((job) => job.command.at(-1)!.endsWith('.slt'))
    .map((job) => ({
      ...job,
      name: job.name.replace('sql/', 'sharded/'),
      repeats: job.name,
      command: [...job.command.slice(0, -1), '--groups', ...job.command.slice(-1)],
    }));
}

/** Returns jobs such as `encrypted/backup/verify`, which repeat the crash and backup tests with a master key. */
function encryptedJobs(bundles: string, long: boolean): Job[] {
  const repeated = long
    ? /\/(backup\/|durability\/(basics|sql|full_disk)|cluster\/(backups|checkpoint|disks|recover)|\w+\/crash)/
    : /\/(backup\/(user_data|verify)|durability\/(basics|full_disk)|live\/crash)/;
  return nodeJobs(bundles, 'encrypted', 'tests/it', long)
    .filter((job) => repeated.test(job.name))
    .filter((job) => !/^encrypted\/backup\/(lost_machine|finding|copies)$/.test(job.name)) // they choose the encryption
    .map((job) => ({
      ...job,
      repeats: job.name.replace('encrypted/', 'it/'),
      slow: job.name !== 'encrypted/backup/verify',
      command: ['env', 'KL_IT_ENCRYPT=1', ...job.command],
    }));
}

const FEATURES =
  'agents archive auth files history live pgwire policies query schema search streams topics transactions users';
const EXAMPLES = 'assistant chat chat_restarts dashboard templates yjs';

/** Matches the names of the feature tests, which the long run repeats in other configurations. */
export const FEATURE_TESTS = new RegExp(
  `^(it/(${FEATURES.replaceAll(' ', '|')})/|sdk/(${EXAMPLES.replaceAll(' ', '|')})$)`,
);

/** Returns jobs such as `moving/live/basics`, which repeat the feature tests on two groups whose shards keep moving. */
function movingJobs(bundles: string): Job[] {
  return [...nodeJobs(bundles, 'it', 'tests/it', false), ...nodeJobs(bundles, 'sdk', 'sdk/test', false)]
    .filter((job) => FEATURE_TESTS.test(job.name) && !job.singleGroup)
    .map((job) => ({
      ...job,
      name: job.name.replace(/^(it\/)?/, 'moving/'),
      repeats: job.name,
      command: ['env', '-u', 'KL_IT_SCALE', '-u', 'KL_IT_SEED', 'KL_IT_GROUPS=2', ...job.command],
    }));
}

/** Returns the jobs, with `long` including those that exist only in the long run. */
export function findJobs(build: string, long: boolean): Job[] {
  const bundles = join(build, BUNDLES);
  const suites = { it: 'tests/it', sdk: 'sdk/test', ui: 'ui/test' };
  const longSuites = long ? { long: 'tests/long', clients: 'tests/clients' } : {};
  return [
    { name: 'check', command: ['node_modules/.bin/tsx', 'scripts/check.ts'], count: countSummaryLine },
    ...nativeJobs(build),
    ...sqlJobs(bundles),
    ...(long ? [...shardedJobs(bundles), ...movingJobs(bundles)] : []),
    ...encryptedJobs(bundles, long),
    ...Object.entries({ ...suites, ...longSuites }).flatMap(([suite, path]) => nodeJobs(bundles, suite, path, long)),
  ];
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
