// The test runner. scripts/test.sh starts it, and tests/README.md describes its use.
import { readFileSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { DURATIONS, findJobs, type Job, matching, prepareJobs, usualSeconds } from './jobs.js';
import { testJobs } from './lists.js';
import { runAll, runJob } from './queue.js';
import { Report } from './report.js';

const SCRATCH_BYTES = 4 * 2 ** 30;

const USAGE = `usage: scripts/test.sh [OPTION...] [PATTERN...]

Runs the jobs whose names begin with one of the regular expressions, such as unit/sql or it/backup/basics$.
A pattern adds their tests that declare list: 'test-long'. Without a pattern, it runs the list of make test.

  --short          run only the tests of make test, even with a pattern
  --long           run all tests, and tests/long and tests/clients, with new seeds and KL_IT_SCALE=10 by default
  --share I/N      run only every Nth job that needs a server, beginning with the Ith
  --jobs N         run N jobs at once, instead of adapting to the load
  --timeout N      kill a job after N seconds (1800, or 14400 with --long)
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
  const [index, shares] = options.share.split('/').map(Number);
  return matching(all, patterns).filter((job, i) => job.source === undefined || i % shares === index - 1);
}

if (options.help) {
  console.log(USAGE);
  process.exit(0);
}
const build = resolve(process.env.KALAMDB_BUILD ?? 'build/release');
const found = findJobs(build, options.long);
const isShort = options.short || (patterns.length === 0 && !options.long);
const jobs = selectJobs(isShort ? testJobs(found) : found);
if (options.list) {
  console.log(jobs.map(({ name }) => name).join('\n'));
  process.exit(0);
}

if (options.long) {
  process.env.KL_IT_SEED ??= 'random';
  process.env.KL_IT_SCALE ??= '10';
}
const settings = {
  logs: join(build, 'tests/logs'),
  scratch: scratchDirectory(),
  timeoutSeconds: Number(options.timeout ?? (options.long ? 14_400 : 1800)),
};
// The jobs that run alone are last, so that the others need not finish before each of them.
jobs.sort((a, b) => Number(a.alone ?? false) - Number(b.alone ?? false) || usualSeconds(b) - usualSeconds(a));

const report = new Report(jobs.length);
const durations = JSON.parse(readFileSync(DURATIONS, 'utf8')) as Record<string, number>;
await prepareJobs(build, jobs);
await runAll(
  jobs,
  async (job) => {
    const outcome = await runJob(job, settings);
    durations[job.name] = Math.round(outcome.seconds);
    report.add(job, outcome);
  },
  { concurrency: options.jobs === undefined ? undefined : Number(options.jobs) },
);

if (options.record) {
  const known = findJobs(build, false).map(({ name }) => [name, durations[name]]);
  writeFileSync(DURATIONS, `${JSON.stringify(Object.fromEntries(known), null, 2)}\n`);
}
report.summarize(settings.logs);
process.exitCode = report.total.failed === 0 && report.total.passed > 0 ? 0 : 1;
