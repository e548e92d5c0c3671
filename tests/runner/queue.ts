// Runs jobs as child processes, as many at once as the processors can serve.
import { spawn } from 'node:child_process';
import { chmodSync, closeSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, cpus } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Job } from './jobs.js';

const SAMPLE_MS = 250;
const JOBS_PER_CORE = 3;
const QUIET_SAMPLE_MS = 2000;
const QUIET_BUSY_CORES = 0.3;

export interface Outcome {
  /** The reason why the process failed, or undefined if it succeeded. */
  error?: string;
  output: string;
  seconds: number;
  cpuSeconds: number;
}

export interface Settings {
  /** The directory that receives NAME.log for each job. */
  logs: string;
  /** The parent of the temporary directories of the running jobs. */
  scratch: string;
  timeoutSeconds: number;
}

// Each job is a process group, so that a server that it leaves behind can be killed. Maps the group to its directory.
const groups = new Map<number, string>();

function cleanUp(group: number): void {
  try {
    process.kill(-group, 'SIGKILL');
  } catch (e) {
    if ((e as NodeJS.ErrnoException).code !== 'ESRCH') {
      throw e;
    }
  }
  const directory = groups.get(group)!;
  groups.delete(group);
  if (process.env.KL_IT_KEEP) {
    console.log(`kept ${directory}`);
    return;
  }
  try {
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  } catch (e) {
    console.log(`could not remove ${directory}: ${(e as Error).message}`);
  }
}
process.on('exit', () => [...groups.keys()].forEach(cleanUp));
process.on('SIGINT', () => process.exit(130));
process.on('SIGTERM', () => process.exit(143));

/** Runs one job with a temporary directory of its own, and kills whatever it leaves running. */
export async function runJob(job: Job, { logs, scratch, timeoutSeconds }: Settings): Promise<Outcome> {
  const log = join(logs, `${job.name}.log`);
  mkdirSync(dirname(log), { recursive: true });
  const TMPDIR = mkdtempSync(join(scratch, 'kalamdb-'));
  chmodSync(TMPDIR, 0o755); // Some tests run a program as another user.
  const fd = openSync(log, 'w');
  const start = performance.now();
  // The shell's `times` reports the processor time of the job and its children.
  const child = spawn('sh', ['-c', '"$@" 3>&-; status=$?; times >&3; exit $status', 'sh', ...job.command], {
    detached: true,
    stdio: ['ignore', fd, fd, 'pipe'],
    env: { ...process.env, TMPDIR },
  });
  closeSync(fd);
  groups.set(child.pid!, TMPDIR);

  let times = '';
  let error: string | undefined;
  child.stdio[3]!.on('data', (chunk) => (times += chunk));
  const timer = setTimeout(() => {
    error = `timed out after ${timeoutSeconds} s`;
    process.kill(-child.pid!, 'SIGKILL');
  }, timeoutSeconds * 1000);
  const status = await new Promise((done) => child.on('close', (code, signal) => done(code ?? signal)));
  clearTimeout(timer);
  cleanUp(child.pid!);
  if (status !== 0) {
    error ??= `exit status ${status}`;
  }
  const cpuSeconds = [...times.matchAll(/(\d+)m([\d.]+)s/g)].reduce((sum, [, m, s]) => sum + 60 * +m + +s, 0);
  return { error, output: readFileSync(log, 'utf8'), seconds: (performance.now() - start) / 1000, cpuSeconds };
}

// Returns how many cores were idle, on average, during the next `ms` milliseconds.
async function idleCores(ms: number): Promise<number> {
  const idleMs = () => cpus().reduce((sum, cpu) => sum + cpu.times.idle, 0);
  const [before, start] = [idleMs(), performance.now()];
  await delay(ms);
  return (idleMs() - before) / (performance.now() - start);
}

/** Returns whether the machine is nearly idle. It takes two seconds. */
export async function isQuiet(): Promise<boolean> {
  return cpus().length - (await idleCores(QUIET_SAMPLE_MS)) < QUIET_BUSY_CORES;
}

export interface Schedule<T> {
  /** A fixed number of concurrent jobs, which replaces the adaptation to the load. */
  concurrency?: number;
  /** Returns false to omit a job. It is called before and after the job waits for its turn. */
  canStart?: (job: T) => boolean;
}

/**
 * Calls `run` for each job, in order. One job per core is always running, except around a job that runs alone. Many
 * tests spend their time waiting, so more jobs start while a core is mostly idle.
 */
export async function runAll<T extends Job>(
  jobs: T[],
  run: (job: T) => Promise<void>,
  { concurrency, canStart = () => true }: Schedule<T>,
): Promise<void> {
  const least = concurrency ?? availableParallelism();
  const most = concurrency ?? least * JOBS_PER_CORE;
  const running = new Set<Promise<void>>();
  for (const job of jobs) {
    if (!canStart(job)) {
      continue;
    }
    while (running.size >= (job.alone ? 1 : least)) {
      const idle = await Promise.race([idleCores(SAMPLE_MS), ...running]);
      if (!job.alone && idle !== undefined && idle > 0.4 && running.size < most) {
        break;
      }
    }
    if (canStart(job)) {
      const task = run(job).finally(() => running.delete(task));
      running.add(task);
      if (job.alone) {
        await task;
      }
    }
  }
  await Promise.all(running);
}
