// The test runner. scripts/test.sh starts it, and tests/README.md describes its use.
import { readFileSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { compile } from './compile.js';
import { findJobs, type Job } from './jobs.js';
import { runAll, runJob, type Outcome } from './queue.js';
import { shorten } from './short.js';

const DURATIONS = 'tests/runner/durations.json';
const UNKNOWN_SECONDS = 10; // The assumed duration of a job that has not been recorded.
const SCRATCH_BYTES = 4 * 2 ** 30;
const SHOWN_BYTES = 8000; // The number of bytes that are printed from the end of a failed job's output.
const SUMMARY_LINES = 8;

const USAGE = `usage: scripts/test.sh [OPTION...] [PATTERN...]

Runs the jobs whose names begin with one of the regular expressions, such as unit/sql or it/backup/basics$.
Without a pattern, it runs the tests of make test.

  --short          leave out the tests of the tier "slow", which is the default without a pattern and --long
  --long           add tests/long and tests/clients, use new seeds, and set KL_IT_SCALE to 10 unless it is set
  --share I/N      run only every Nth job that needs a server, beginning with the Ith
  --jobs N         run N jobs at once, instead of adapting to the load
  --timeout N      kill a job after N seconds (600, or 14400 with --long)
  --list           print the names of the jobs
  --record         write the durations to ${DURATIONS}, which orders later runs`;

const { values: options, positionals: patterns } = parseArgs({
  allowPositionals: true,
  options: {
    short: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    share: { type: 'string', default: '1/1' },
    jobs: { type: 'string' },
    timeout: { type: 'string' },
    list: { type: 'boolean' },
    record: { type: 'boolean' },
    help: { type: 'boolean' },
  },
});

// Returns the directory for the tests' data. Syncing files in memory takes far less processor time than on a disk.
function scratchDirectory(): string {
  const memory = '/dev/shm';
  const isUsable = /^\S+ \/dev\/shm tmpfs rw(?!\S*noexec)/m.test(readFileSync('/proc/mounts', 'utf8'));
  if (process.env.TMPDIR || options.long || !isUsable) {
    return tmpdir();
  }
  const { bavail, bsize } = statfsSync(memory);
  return bavail * bsize >= SCRATCH_BYTES ? memory : tmpdir();
}

function selectJobs(all: Job[]): Job[] {
  const expressions = patterns.map((pattern) => new RegExp(`^(?:${pattern})`));
  const unused = expressions.findIndex((expression) => !all.some(({ name }) => expression.test(name)));
  if (unused >= 0) {
    console.error(`no job matches "${patterns[unused]}"; --list prints their names`);
    process.exit(2);
  }
  const [index, shares] = options.share.split('/').map(Number);
  return all
    .filter(({ name }) => expressions.length === 0 || expressions.some((expression) => expression.test(name)))
    .filter((job, i) => job.source === undefined || i % shares === index - 1);
}

const total = { passed: 0, failed: 0, skipped: 0, cpuSeconds: 0, jobs: 0 };
const failures: string[] = [];

// Returns a few lines about a failed job, for a reader who sees only the end of the run. They are the beginning of
// Node's report of failed tests, or the end of the output if there is no such report, as after a timeout.
function excerpt(output: string): string {
  const report: string | undefined = output.split('failing tests:')[1];
  const lines = (report ?? output).split('\n').filter((line) => line.trim() !== '');
  const shown = report === undefined ? lines.slice(-SUMMARY_LINES) : lines.slice(0, SUMMARY_LINES);
  return shown.map((line) => `\n    ${line.slice(0, 200)}`).join('');
}

// Adds a job to the totals and prints its line. A job that exits with an error or runs no test counts as at least one
// failure.
function report(job: Job, outcome: Outcome, jobCount: number): void {
  const counts = job.count(outcome.output);
  let problem = outcome.error;
  if (counts.passed + counts.failed + counts.skipped === 0) {
    problem ??= 'no test ran';
  }
  if (counts.skipped > 0 && process.env.CI) {
    problem ??= 'a skipped test is a failure in CI';
  }
  if (counts.failed > 0) {
    problem = `${counts.failed} failed`;
  }
  total.passed += counts.passed;
  total.failed += problem === undefined ? 0 : Math.max(1, counts.failed);
  total.skipped += counts.skipped;
  total.cpuSeconds += outcome.cpuSeconds;
  total.jobs++;

  const notes = [`${counts.passed} passed`, counts.skipped > 0 && `${counts.skipped} skipped`, problem].filter(Boolean);
  const times = `${outcome.seconds.toFixed(1).padStart(6)} s ${outcome.cpuSeconds.toFixed(1).padStart(6)} s CPU`;
  const progress = `${total.jobs}/${jobCount}`.padStart(7);
  console.log(`${progress} ${problem ? 'FAIL' : 'ok  '} ${job.name.padEnd(32)} ${times}  ${notes.join(', ')}`);
  if (problem !== undefined) {
    failures.push(`${job.name}: ${problem}${excerpt(outcome.output)}`);
    console.log(outcome.output.slice(-SHOWN_BYTES));
  }
}

if (options.help) {
  console.log(USAGE);
  process.exit(0);
}
const build = resolve(process.env.KALAMDB_BUILD ?? 'build/release');
const bundles = join(build, 'tests/bundles');
const found = findJobs(build, bundles, options.long);
const isShort = options.short || (patterns.length === 0 && !options.long);
const jobs = selectJobs(isShort ? shorten(found) : found);
if (options.list) {
  console.log(jobs.map(({ name }) => name).join('\n'));
  process.exit(0);
}

process.env.KALAMDB_BUILD = build;
process.env.NODE_COMPILE_CACHE = join(build, 'tests/node-cache');
delete process.env.FORCE_COLOR; // Color codes would break the parsing of test counts from the output.
if (options.long) {
  process.env.KL_IT_SEED ??= 'random';
  process.env.KL_IT_SCALE ??= '10';
}
const settings = {
  logs: join(build, 'tests/logs'),
  scratch: scratchDirectory(),
  timeoutSeconds: Number(options.timeout ?? (options.long ? 14_400 : 600)),
};
const durations = JSON.parse(readFileSync(DURATIONS, 'utf8')) as Record<string, number>;
jobs.sort((a, b) => (durations[b.name] ?? UNKNOWN_SECONDS) - (durations[a.name] ?? UNKNOWN_SECONDS));

await compile(bundles, [...new Set(jobs.flatMap(({ source }) => source ?? []))]);
await runAll(
  jobs,
  async (job) => {
    const outcome = await runJob(job, settings);
    durations[job.name] = Math.round(outcome.seconds);
    report(job, outcome, jobs.length);
  },
  options.jobs === undefined ? undefined : Number(options.jobs),
);

if (options.record) {
  const known = findJobs(build, bundles, false).map(({ name }) => [name, durations[name]]);
  writeFileSync(DURATIONS, `${JSON.stringify(Object.fromEntries(known), null, 2)}\n`);
}
console.log(
  `\n${jobs.length} jobs took ${Math.round(performance.now() / 1000)} s and ` +
    `${Math.round(total.cpuSeconds)} s of CPU time. Their output is in ${settings.logs}.`,
);
failures.forEach((failure) => console.log(`FAIL ${failure}`));
if (total.skipped > 0) {
  console.log(`${total.skipped} skipped`);
}
console.log(`${total.passed} passed, ${total.failed} failed`);
process.exitCode = total.failed === 0 && total.passed > 0 ? 0 : 1;
