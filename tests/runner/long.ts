// Implements `make test-long` and `make qualify`. scripts/test-long.sh starts it, and tests/README.md describes its use.
import { availableParallelism, tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { findJobs, matching, prepareJobs } from './jobs.js';
import { longJobs, qualifyingJobs } from './lists.js';
import { Report } from './report.js';
import {
  currentCommit,
  inRotation,
  type LongJob,
  RESULTS,
  readResults,
  runRecorded,
  unqualifiedJobs,
  withMeasuredSeconds,
} from './results.js';

const USAGE = `usage: scripts/test-long.sh [OPTION...] [PATTERN...]

Runs the list of make test-long, and writes the results to ${RESULTS}. Failed jobs run first, and then
those that have waited longest. A pattern is a regular expression for the beginning of a name, such as clients.

  --minutes N      start no job that would probably end after N minutes
  --qualify        run the list of make qualify, except the jobs that have passed on this commit
  --list           print the jobs and their estimated durations, and run nothing`;

const { values: options, positionals: patterns } = parseArgs({
  allowPositionals: true,
  options: {
    minutes: { type: 'string', default: 'Infinity' },
    qualify: { type: 'boolean' },
    list: { type: 'boolean' },
    help: { type: 'boolean' },
  },
});

function exitWith(message: string): never {
  console.error(message);
  process.exit(2);
}

/** Prints a heading, and one line for each job. Prints nothing if there is no job. */
function printJobs(heading: string, jobs: LongJob[]): void {
  const runs = readResults();
  const setups = [...new Set(jobs.flatMap(({ setup }) => setup ?? []))].map(({ seconds }) => seconds);
  const shares = jobs.map((job) => job.seconds / (job.alone ? 1 : availableParallelism()));
  const total = [...setups, ...shares].reduce((a, b) => a + b, 0);
  if (jobs.length > 0) {
    console.log(`${heading}: ${jobs.length} jobs, about ${Math.ceil(total / 60)} minutes`);
  }
  for (const job of jobs) {
    const run = runs[job.name];
    const notes = [
      run === undefined ? 'never run' : `${run.result} on ${run.date.slice(0, 10)}`,
      job.needsQuiet && 'needs a quiet machine',
      job.needsRoot && 'needs root',
    ];
    const seconds = String(job.seconds).padStart(5);
    console.log(`  ${job.name.padEnd(48)} ${seconds} s  ${notes.filter(Boolean).join(', ')}`);
  }
}

if (options.help) {
  console.log(USAGE);
  process.exit(0);
}
const limitSeconds = 60 * Number(options.minutes);
if (!(limitSeconds > 0)) {
  exitWith(`the number of minutes must be positive, but is "${options.minutes}"`);
}
if (options.qualify && !options.list && currentCommit() === undefined) {
  exitWith('a result qualifies only committed code: commit or stash your changes first');
}

// A recorded result must mean the same on every machine, so no variable may change a job's work.
for (const name of Object.keys(process.env).filter((key) => /^(KL_(?!IT_KEEP)|MAKEFLAGS$|SHARE$)/.test(key))) {
  delete process.env[name];
}
const build = resolve('build/release');
const list = (options.qualify ? qualifyingJobs : longJobs)(findJobs(build, true));
const selected = withMeasuredSeconds(matching(list, patterns));
const isTooLong = (job: LongJob) => job.seconds + (job.setup?.seconds ?? 0) > limitSeconds;
const short = selected.filter((job) => !isTooLong(job));
const jobs = (options.qualify ? unqualifiedJobs : inRotation)(short);

const report = new Report(jobs.length);
const settings = { logs: join(build, 'tests/logs'), scratch: tmpdir(), timeoutSeconds: 14_400 };
if (!options.list) {
  await prepareJobs(build, jobs);
  await runRecorded(jobs, limitSeconds, settings, report);
}

printJobs(`Too long for ${options.minutes} minutes`, selected.filter(isTooLong));
if (options.qualify) {
  const remaining = unqualifiedJobs(selected);
  const passed = selected.filter((job) => !remaining.includes(job));
  printJobs('Qualified', passed);
  printJobs('Not qualified yet', remaining);
  process.exitCode = options.list || remaining.length === 0 ? 0 : 1;
} else if (options.list) {
  printJobs('In the order of the rotation', jobs);
}
if (!options.list) {
  report.summarize(settings.logs);
  process.exitCode ||= report.total.failed === 0 ? 0 : 1;
}
