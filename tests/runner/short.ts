// Reduces the jobs to those of `make test`, which leaves slow variations to `make test-long`.
import { readFileSync } from 'node:fs';
import type { Job } from './jobs.js';

const LIST = 'tests/long_only.txt';

// The SQL files that also run in DuckDB and on archived rows. The others run once, on hot rows.
const ALL_VARIANTS = /^sql\/(aggregates|cte_window|dml|explain_duck|flush|joins|on_conflict|select)$/;

// Returns the names that the list contains for each job. Throws if it names a job that does not exist.
function readList(jobs: Job[]): Map<string, string[]> {
  const listed = new Map(jobs.map(({ name }) => [name, [] as string[]]));
  for (const line of readFileSync(LIST, 'utf8').split('\n')) {
    if (line === '' || line.startsWith('#')) {
      continue;
    }
    const [, job, test] = /^(\S+): (.+)$/.exec(line) ?? [];
    if (!listed.has(job)) {
      throw new Error(`${LIST}: no job matches the line "${line}"`);
    }
    listed.get(job)!.push(test);
  }
  return listed;
}

// Returns the command of `job` without `tests`. Node and cmocka omit such tests, and do not count them as skipped.
function commandWithout(job: Job, tests: string[]): string[] {
  if (job.name.startsWith('sql/') && !ALL_VARIANTS.test(job.name)) {
    return ['env', `KL_SQL_EXECUTORS=${process.env.KL_SQL_EXECUTORS ?? 'auto'}`, ...job.command];
  }
  if (tests.length === 0) {
    return job.command;
  }
  if (job.source === undefined) {
    if (tests.length > 1) {
      throw new Error(`${LIST}: ${job.name} has several lines, but cmocka accepts only one pattern`);
    }
    return ['env', `CMOCKA_SKIP_FILTER=${tests[0]}`, ...job.command];
  }
  const options = tests.map((name) => `--test-skip-pattern=^${name.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')}$`);
  return [...job.command.slice(0, -1), ...options, ...job.command.slice(-1)];
}

/** Returns `jobs`, which must be all jobs, without the tests that tests/long_only.txt lists. */
export function shorten(jobs: Job[]): Job[] {
  const listed = readList(jobs);
  return jobs
    .filter(({ name }) => !listed.get(name)!.includes('*'))
    .map((job) => ({ ...job, command: commandWithout(job, listed.get(job.name)!) }));
}
