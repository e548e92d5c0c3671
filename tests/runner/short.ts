// Reduces the jobs to those of `make test`, which omits the tier `slow`.
import type { Job } from './jobs.js';

// The SQL files that also run in DuckDB and on archived rows. The others run once, on hot rows.
const ALL_VARIANTS = /^sql\/(aggregates|cte_window|dml|explain_duck|flush|joins|on_conflict|select)$/;

// Returns the environment variable that makes a job omit its slow tests.
function variableFor(job: Job): string {
  if (job.name.startsWith('sql/') && !ALL_VARIANTS.test(job.name)) {
    return `KL_SQL_EXECUTORS=${process.env.KL_SQL_EXECUTORS ?? 'auto'}`;
  }
  return job.name.startsWith('unit/') ? 'CMOCKA_SKIP_FILTER=slow_*' : 'KL_IT_QUICK=1';
}

/** Returns `jobs` without the slow jobs, and without the slow tests of the others. */
export function shorten(jobs: Job[]): Job[] {
  return jobs.filter((job) => !job.slow).map((job) => ({ ...job, command: ['env', variableFor(job), ...job.command] }));
}
