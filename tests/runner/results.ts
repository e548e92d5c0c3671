// Runs the jobs of `make test-long` and `make qualify`, and keeps the latest result of each, so that the next run
// continues where this one has stopped. Paths are relative to the current directory.
import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { countExitStatus, type Job } from './jobs.js';
import { isQuiet, runAll, runJob, type Settings } from './queue.js';
import type { Report, Result } from './report.js';

export const RESULTS = 'build/test-results.json';

export interface Run {
  result: Result;
  /** The tested commit. Undefined if the working tree had uncommitted changes. */
  commit?: string;
  /** The time at which the job ended, in ISO 8601 format. */
  date: string;
  /** The value of KL_IT_SEED. */
  seed: number;
  seconds: number;
}

/** A shell command that installs or builds what some jobs need. It runs once, before the first of them. */
export interface Setup {
  command: string;
  /** The estimated duration on a new machine. */
  seconds: number;
}

export interface LongJob extends Job {
  /** The estimated duration. */
  seconds: number;
  setup?: Setup;
}

/** Returns the latest run of each job. */
export function readResults(): Record<string, Run | undefined> {
  return existsSync(RESULTS) ? JSON.parse(readFileSync(RESULTS, 'utf8')) : {};
}

/** Saves a job's run. The file is replaced atomically, so that an interruption cannot corrupt it. */
export function saveRun(name: string, run: Run): void {
  writeFileSync(`${RESULTS}.new`, JSON.stringify({ ...readResults(), [name]: run }, null, 2));
  renameSync(`${RESULTS}.new`, RESULTS);
}

/** Returns the commit of the working tree, or undefined if it has uncommitted changes. */
export function currentCommit(): string | undefined {
  const git = (...args: string[]) => spawnSync('git', args, { encoding: 'utf8' });
  const { status, stdout } = git('status', '--porcelain');
  return status === 0 && stdout === '' ? git('rev-parse', 'HEAD').stdout.trim() : undefined;
}

/** Returns `jobs` with their measured durations. A run that has not passed may have ended early. */
export function withMeasuredSeconds(jobs: LongJob[]): LongJob[] {
  const runs = readResults();
  return jobs.map((job) => {
    const { result, seconds = 0 } = runs[job.name] ?? {};
    return { ...job, seconds: result === 'passed' ? seconds : Math.max(job.seconds, seconds) };
  });
}

/** Returns `jobs` in the order of the rotation: failed ones, new ones from short to long, and the others by age. */
export function inRotation(jobs: LongJob[]): LongJob[] {
  const runs = readResults();
  const rank = ({ name }: Job) => `${Number(runs[name]?.result !== 'failed')}${runs[name]?.date ?? ''}`;
  return jobs.toSorted((a, b) => rank(a).localeCompare(rank(b)) || a.seconds - b.seconds);
}

/** Returns the jobs that have not passed on the current commit. */
export function unqualifiedJobs(jobs: LongJob[]): LongJob[] {
  const [runs, commit] = [readResults(), currentCommit()];
  return jobs.filter(({ name }) => !commit || runs[name]?.result !== 'passed' || runs[name].commit !== commit);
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
  const [runs, commit] = [readResults(), currentCommit()];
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
    if (job.needsRoot && process.getuid?.() !== 0) {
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
    const previous = runs[job.name];
    const seed = previous?.result === 'failed' ? previous.seed : randomInt(1, 2 ** 31);
    if (job.alone) {
      console.log(`        starting ${job.name}, which takes about ${job.seconds} s`);
    }
    const outcome = await runJob({ ...job, command: ['env', `KL_IT_SEED=${seed}`, ...job.command] }, settings);
    const result = report.add(job, outcome);
    // The skipped test may be the one that has failed.
    if (result !== 'skipped' || previous?.result !== 'failed') {
      saveRun(job.name, { result, commit, date: new Date().toISOString(), seed, seconds: Math.ceil(outcome.seconds) });
    }
  };

  await runAll(jobs, run, { canStart: fits });
}
