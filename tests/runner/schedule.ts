// Orders long jobs by their recorded results, runs those that fit into the available time, and records each result.
import { randomInt } from 'node:crypto';
import { availableParallelism } from 'node:os';
import { countExitStatus, type Job } from './jobs.js';
import { isQuiet, runAll, runJob, type Settings } from './queue.js';
import { changesSincePass, currentCommit, readRecord, recordRun, type Run } from './record.js';
import type { Report } from './report.js';

/** A shell command that installs or builds what some jobs need. It runs once, before the first of them. */
export interface Setup {
  command: string;
  /** The estimated duration on a new machine. */
  seconds: number;
}

export interface LongJob extends Job {
  /** The estimated duration, which applies until the job has passed. */
  seconds: number;
  setup?: Setup;
  /** True if a pass qualifies only the code that it tested, and not that code with a small change. */
  needsSameCode?: boolean;
}

const lacksRoot = (job: Job) => job.needsRoot === true && process.getuid?.() !== 0;

/** Returns a job's probable duration. A run that has not passed may have ended early, so it only raises the estimate. */
export function estimateSeconds(job: LongJob, run: Run | undefined): number {
  return run?.result === 'passed' ? run.seconds : Math.max(job.seconds, run?.seconds ?? 0);
}

/** Returns the probable duration of a run of all `jobs`, with their setup. */
export function estimateTotalSeconds(jobs: LongJob[], runs: Map<string, Run>): number {
  const sharedSeconds = (job: LongJob) =>
    estimateSeconds(job, runs.get(job.name)) / (job.alone ? 1 : availableParallelism());
  const setups = [...new Set(jobs.flatMap(({ setup }) => setup ?? []))];
  return [...jobs.map(sharedSeconds), ...setups.map(({ seconds }) => seconds)].reduce((a, b) => a + b, 0);
}

/**
 * Returns the jobs that are due: failed ones first, then new ones from short to long, then the others by age. Jobs that
 * have passed on the current code are omitted until all that can pass here have, so that
 * a run resumes after an interruption.
 */
export function dueJobs(jobs: LongJob[], runs: Map<string, Run>): LongJob[] {
  const rank = ({ name }: LongJob) => {
    const run = runs.get(name);
    return run === undefined ? '1' : `${run.result === 'failed' ? 0 : 2} ${run.date}`;
  };
  const changeSince = changesSincePass();
  const due = jobs.filter(({ name }) => changeSince(runs.get(name)) !== 'none');
  const canPass = (job: LongJob) => !lacksRoot(job) && runs.get(job.name)?.result !== 'skipped';
  return (due.some(canPass) ? due : [...jobs]).sort((a, b) => rank(a).localeCompare(rank(b)) || a.seconds - b.seconds);
}

/** Returns the jobs that do not have a pass that qualifies the current code. */
export function unqualifiedJobs(jobs: LongJob[], runs: Map<string, Run>): LongJob[] {
  const changeSince = changesSincePass();
  return jobs.filter(({ name, needsSameCode }) => {
    const change = changeSince(runs.get(name));
    return change !== 'none' && (change !== 'small' || needsSameCode);
  });
}

/**
 * Runs `jobs` in order, and records each result as soon as its job ends. Starts no job that would probably end after
 * `limitSeconds`. A job whose setup fails does not run, and keeps its recorded result.
 */
export async function runRecorded(
  jobs: LongJob[],
  limitSeconds: number,
  settings: Settings,
  report: Report,
): Promise<void> {
  const deadlineMs = performance.now() + limitSeconds * 1000;
  const [runs, commit] = [readRecord(), currentCommit()];
  const setups = new Map<Setup, Promise<boolean>>();

  const fits = (job: LongJob) => {
    const setupSeconds = job.setup === undefined || setups.has(job.setup) ? 0 : job.setup.seconds;
    return performance.now() + 1000 * (setupSeconds + estimateSeconds(job, runs.get(job.name))) <= deadlineMs;
  };

  const prepare = async (setup: Setup, name: string) => {
    const job = { name: `setup/${name}`, command: ['sh', '-c', setup.command], count: countExitStatus };
    console.log(`        setting up for ${name}`);
    const outcome = await runJob(job, settings);
    return outcome.error === undefined || report.add(job, outcome) === 'passed';
  };

  const run = async (job: LongJob) => {
    if (lacksRoot(job)) {
      report.skip(job, 'needs root');
      return;
    }
    if (job.setup !== undefined) {
      setups.set(job.setup, setups.get(job.setup) ?? prepare(job.setup, job.name));
      if (!(await setups.get(job.setup)) || !fits(job)) {
        return;
      }
    }
    if (job.needsQuiet && !(await isQuiet())) {
      report.skip(job, 'needs a quiet machine');
      return;
    }
    // A failure is repeated with its seed, because a pass with another seed would hide the defect.
    const previous = runs.get(job.name);
    const seed = previous?.result === 'failed' ? previous.seed : randomInt(1, 2 ** 31);
    if (job.alone) {
      console.log(`        starting ${job.name}, which takes about ${estimateSeconds(job, previous)} s`);
    }
    const outcome = await runJob({ ...job, command: ['env', `KL_IT_SEED=${seed}`, ...job.command] }, settings);
    const date = new Date().toISOString().replace(/\.\d+Z$/, 'Z');
    recordRun(job.name, { result: report.add(job, outcome), commit, date, seed, seconds: Math.ceil(outcome.seconds) });
  };

  await runAll(jobs, run, { canStart: fits });
}
