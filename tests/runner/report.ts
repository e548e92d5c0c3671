// Decides the result of each job, and prints the progress and the summary of a run.
import type { Job } from './jobs.js';
import type { Outcome } from './queue.js';

export type Result = 'passed' | 'failed' | 'skipped';

const SHOWN_BYTES = 8000; // The number of bytes that are printed from the end of a failed job's output.
const SUMMARY_LINES = 8;

// Returns a few lines about a failed job, for a reader who sees only the end of the run. They are the beginning of
// Node's report of failed tests, or the end of the output if there is no such report, as after a timeout.
function excerpt(output: string): string {
  const report: string | undefined = output.split('failing tests:')[1];
  const lines = (report ?? output).split('\n').filter((line) => line.trim() !== '');
  const shown = report === undefined ? lines.slice(-SUMMARY_LINES) : lines.slice(0, SUMMARY_LINES);
  return shown.map((line) => `\n    ${line.slice(0, 200)}`).join('');
}

export class Report {
  readonly total = { passed: 0, failed: 0, skipped: 0, cpuSeconds: 0, jobs: 0 };
  private readonly failures: string[] = [];

  constructor(private readonly jobCount: number) {}

  /**
   * Adds a job to the totals, prints its line, and returns its result. A job that exits with an error or runs no test
   * counts as at least one failure, and a job with a skipped test has not passed.
   */
  add(job: Job, outcome: Outcome): Result {
    const { total } = this;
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

    const notes = [`${counts.passed} passed`, counts.skipped > 0 && `${counts.skipped} skipped`, problem];
    const times = `${outcome.seconds.toFixed(1).padStart(6)} s ${outcome.cpuSeconds.toFixed(1).padStart(6)} s CPU`;
    const line = `${this.progress()} ${problem ? 'FAIL' : 'ok  '} ${job.name.padEnd(32)} ${times}`;
    console.log(`${line}  ${notes.filter(Boolean).join(', ')}`);
    if (problem === undefined) {
      return counts.skipped > 0 ? 'skipped' : 'passed';
    }
    this.failures.push(`${job.name}: ${problem}${excerpt(outcome.output)}`);
    console.log(outcome.output.slice(-SHOWN_BYTES));
    return 'failed';
  }

  /** Reports that a job cannot run on this machine now. */
  skip(job: Job, reason: string): void {
    this.total.skipped++;
    this.total.jobs++;
    console.log(`${this.progress()} skip ${job.name.padEnd(32)} ${reason}`);
  }

  private progress(): string {
    return `${this.total.jobs}/${this.jobCount}`.padStart(7);
  }

  /** Prints the failures, and ends with the line "N passed, N failed". */
  summarize(logs: string): void {
    const { total } = this;
    console.log(
      `\n${total.jobs} jobs took ${Math.round(performance.now() / 1000)} s and ` +
        `${Math.round(total.cpuSeconds)} s of CPU time. Their output is in ${logs}.`,
    );
    this.failures.forEach((failure) => console.log(`FAIL ${failure}`));
    if (total.skipped > 0) {
      console.log(`${total.skipped} skipped`);
    }
    console.log(`${total.passed} passed, ${total.failed} failed`);
  }
}
