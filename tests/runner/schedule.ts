// Orders long jobs by their recorded results, runs those that fit into the available time, and records each result.
import { randomInt } from 'node:crypto';
import { availableParallelism } from 'node:os';
import { countExitStatus, type Job } from './jobs.js';
import { isQuiet, runAll, runJob, type Settings } from './queue.js';
import { changesSincePass, currentCommit, previousReleaseMs, readRecord, recordRun, type Run } from './record.js';
import type { Report } from './report.js';

/** A shell command that installs or builds what some jobs need. It runs once, before the first of them. */
export interface Setup {
  command: string;
  /** The estimated duration on a new machine. */
  seconds: number;
}

export interface LongJob extends Job {
  /** The estimated duration. withMeasuredSeconds() corrects it. */
  seconds: number;
  /** True if the job only repeats others with another seed or scale, so that no release owes it a pass. */
  isRepetition?: boolean;
  setup?: Setup;
  /** True if a pass qualifies only the code that it tested, and not that code with a small change. */
  needsSameCode?: boolean;
}

const lacksRoot = (job: Job) => job.needsRoot === true && process.getuid?.() !== 0;

/** Returns the name that similar jobs share, such as `sharding/moving` or `fuzz`. */
const familyOf = ({ name }: Job) => name.split('/').slice(0, -1).slice(0, 2).join('/') || name;

/**
 * Returns `jobs` with the durations that the record suggests. A job that has passed takes as long again. The estimate of
 * any other job is corrected by the error of the estimates for the similar jobs that have passed. A run that has not
 * passed may have ended early, so it only raises an estimate.
 */
export function withMeasuredSeconds(jobs: LongJob[], runs: Map<string, Run>): LongJob[] {
  const families = new Map<string, { estimated: number; measured: number }>();
  for (const job of jobs) {
    const run = runs.get(job.name);
    if (run?.result === 'passed') {
      const { estimated = 0, measured = 0 } = families.get(familyOf(job)) ?? {};
      families.set(familyOf(job), { estimated: estimated + job.seconds, measured: measured + run.seconds });
    }
  }
  return jobs.map((job) => {
    const run = runs.get(job.name);
    if (run?.result === 'passed') {
      return { ...job, seconds: run.seconds };
    }
    const { estimated = 1, measured = 1 } = families.get(familyOf(job)) ?? {};
    return { ...job, seconds: Math.max(Math.ceil((job.seconds * measured) / estimated), run?.seconds ?? 0) };
  });
}

/** Returns the probable duration of a run of all `jobs`, with their setup. */
export function estimateTotalSeconds(jobs: LongJob[]): number {
  const sharedSeconds = (job: LongJob) => job.seconds / (job.alone ? 1 : availableParallelism());
  const setups = [...new Set(jobs.flatMap(({ setup }) => setup ?? []))];
  return [...jobs.map(sharedSeconds), ...setups.map(({ seconds }) => seconds)].reduce((a, b) => a + b, 0);
}

/** Returns the jobs that must still pass before the next release. A repetition is owed only if it has failed. */
export function owedJobs(jobs: LongJob[], runs: Map<string, Run>): LongJob[] {
  const releaseMs = previousReleaseMs();
  return jobs.filter(({ name, isRepetition }) => {
    const run = runs.get(name);
    const hasRecentPass = run?.result === 'passed' && Date.parse(run.date) > releaseMs;
    return run?.result === 'failed' || !(hasRecentPass || isRepetition);
  });
}

/**
 * Returns the jobs that are due: failed ones first, then the other owed ones, then the rest. Within each of these, new
 * jobs are first, from short to long, and the others follow by age. Jobs that have passed on the current code are omitted
 * until all that can pass here have, so that a run resumes after an interruption.
 */
export function dueJobs(jobs: LongJob[], runs: Map<string, Run>): LongJob[] {
  const owed = new Set(owedJobs(jobs, runs));
  const rank = (job: LongJob) => {
    const run = runs.get(job.name);
    return `${Number(run?.result !== 'failed')}${Number(!owed.has(job))}${run?.date ?? ''}`;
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
    return performance.now() + 1000 * (setupSeconds + job.seconds) <= deadlineMs;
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
      console.log(`        starting ${job.name}, which takes about ${job.seconds} s`);
    }
    const outcome = await runJob({ ...job, command: ['env', `KL_IT_SEED=${seed}`, ...job.command] }, settings);
    const date = new Date().toISOString().replace(/\.\d+Z$/, 'Z');
    recordRun(job.name, { result: report.add(job, outcome), commit, date, seed, seconds: Math.ceil(outcome.seconds) });
  };

  await runAll(jobs, run, { canStart: fits });
}
