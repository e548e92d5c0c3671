// Starts and measures the servers of a product. The caller is the first process of a PID namespace, so /proc lists
// only its own descendants, and none of them can outlive it.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { eventually } from '../../tests/it/lib/random.js';
import { cpuNs } from '../../tests/it/lib/server.js';

export const INSTALLED = resolve(import.meta.dirname, '../../build/deps/clients');
const TICK_MS = 10;

/** Runs a server in `dir`, and waits until `url` responds. */
export async function startServer([program, ...args]: string[], dir: string, url: string, env = {}): Promise<void> {
  const child = spawn(program, args, {
    cwd: dir,
    env: { PATH: process.env.PATH, HOME: dir, TMPDIR: dir, ...env },
    stdio: ['ignore', 'inherit', 'inherit'],
    detached: true,
  });
  child.on('exit', (code, signal) => assert.fail(`${program} ${args[0]} exited with ${code ?? signal}`));
  // The server's workers must stop before its directory is removed.
  process.prependListener('exit', () => child.exitCode ?? child.signalCode ?? process.kill(-child.pid!, 'SIGKILL'));
  await eventually(async () => assert.ok((await fetch(url)).ok));
}

/** Returns the value of `read` for each server process that has not exited meanwhile. esbuild belongs to tsx. */
function ofServers<T>(read: (dir: string) => T): T[] {
  assert.equal(process.pid, 1);
  return readdirSync('/proc')
    .filter((pid) => Number(pid) > 1)
    .flatMap((pid) => {
      try {
        return readFileSync(`/proc/${pid}/comm`, 'utf8') === 'esbuild\n' ? [] : [read(`/proc/${pid}`)];
      } catch (error) {
        if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code!)) return [];
        throw error;
      }
    });
}

const sum = (values: number[]) => values.reduce((a, b) => a + b, 0);

function sampleCpu() {
  const threads = ofServers((dir) => readdirSync(`${dir}/task`).map((id) => `${dir}/task/${id}`)).flat();
  const stats = ofServers((dir) =>
    readFileSync(`${dir}/stat`, 'utf8')
      .replace(/^.*\) /, '')
      .split(' '),
  );
  const ticks = sum(stats.flatMap((fields) => fields.slice(11, 15).map(Number)));
  return { threads, threadsMs: cpuNs(threads) / 1e6, ticks };
}

/** Returns the CPU time of all server processes during `work`, in milliseconds. */
export async function cpuMsOf(work: () => Promise<unknown>): Promise<number> {
  const before = sampleCpu();
  await work();
  const after = sampleCpu();
  // The threads' clocks are exact, but only the coarse ticks include a thread that has exited.
  const haveSurvived = before.threads.every((thread) => after.threads.includes(thread));
  return haveSurvived ? after.threadsMs - before.threadsMs : (after.ticks - before.ticks) * TICK_MS;
}

/** Returns the proportional set size of all server processes, which counts their shared pages once. */
export const memoryMb = () =>
  sum(ofServers((dir) => Number(/^Pss: +(\d+)/m.exec(readFileSync(`${dir}/smaps_rollup`, 'utf8'))![1]))) / 1024;
