// Starts and measures the servers of a product. `measureIsolated` makes the measuring program the first process of a
// PID namespace, so /proc lists only its own descendants, and none of them can outlive it.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { eventually } from '../../tests/it/lib/random.js';
import { cpuNs, makeTempDir } from '../../tests/it/lib/server.js';

export const INSTALLED = resolve(import.meta.dirname, '../../build/deps/clients');
const TICK_MS = 10;

/**
 * Runs a TypeScript program in new namespaces, with only loopback as its network, because some servers listen on all
 * addresses. Its last argument is a file for its results, which this function returns.
 */
export function measureIsolated<Results>(script: string, ...args: string[]): Results {
  const file = join(makeTempDir(), 'run.json');
  const unprivileged = process.getuid!() === 0 ? [] : ['--map-current-user', '--keep-caps'];
  const namespaces = [...unprivileged, '--net', '--ipc', '--pid', '--mount-proc', '--kill-child'];
  const loopback = ['sh', '-c', 'ip link set lo up && exec "$@"', 'sh'];
  const program = [process.execPath, '--import=tsx', script, ...args, file];
  execFileSync('unshare', [...namespaces, ...loopback, ...program], { stdio: 'inherit' });
  return JSON.parse(readFileSync(file, 'utf8'), (_, v) => (typeof v === 'number' ? Number(v.toFixed(3)) : v));
}

/** Runs a program in `dir`, in a session of its own. The benchmark fails if the program exits. */
export function startProcess([program, ...args]: string[], dir: string, env = {}): void {
  const child = spawn(program, args, {
    cwd: dir,
    env: { PATH: process.env.PATH, HOME: dir, TMPDIR: dir, ...env },
    stdio: ['ignore', 'inherit', 'inherit'],
    detached: true,
  });
  child.on('exit', (code, signal) => assert.fail(`${program} ${args[0]} exited with ${code ?? signal}`));
  // The server's workers must stop before its directory is removed.
  process.prependListener('exit', () => child.exitCode ?? child.signalCode ?? process.kill(-child.pid!, 'SIGKILL'));
}

/** Runs a server in `dir`, and waits until `url` responds. */
export async function startServer(command: string[], dir: string, url: string, env = {}): Promise<void> {
  startProcess(command, dir, env);
  await eventually(async () => assert.ok((await fetch(url)).ok));
}

/**
 * Returns the value of `read` for each process with this name that has not exited meanwhile. Without a name, it reads
 * all but esbuild, which belongs to tsx.
 */
function ofServers<T>(name: string | undefined, read: (dir: string) => T): T[] {
  assert.equal(process.pid, 1);
  return readdirSync('/proc')
    .filter((pid) => Number(pid) > 1)
    .flatMap((pid) => {
      try {
        const actual = readFileSync(`/proc/${pid}/comm`, 'utf8').trimEnd();
        return (name ? actual === name : actual !== 'esbuild') ? [read(`/proc/${pid}`)] : [];
      } catch (error) {
        if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code!)) return [];
        throw error;
      }
    });
}

const sum = (values: number[]) => values.reduce((a, b) => a + b, 0);

function sampleCpu(name?: string) {
  const threads = ofServers(name, (dir) => readdirSync(`${dir}/task`).map((id) => `${dir}/task/${id}`)).flat();
  const stats = ofServers(name, (dir) =>
    readFileSync(`${dir}/stat`, 'utf8')
      .replace(/^.*\) /, '')
      .split(' '),
  );
  const ticks = sum(stats.flatMap((fields) => fields.slice(11, 15).map(Number)));
  return { threads, threadsMs: cpuNs(threads) / 1e6, ticks };
}

/** Returns the CPU time of all server processes, or of those with this name, during `work`, in milliseconds. */
export async function cpuMsOf(work: () => Promise<unknown>, name?: string): Promise<number> {
  const before = sampleCpu(name);
  await work();
  const after = sampleCpu(name);
  // The threads' clocks are exact, but only the coarse ticks include a thread that has exited.
  const haveSurvived = before.threads.every((thread) => after.threads.includes(thread));
  return haveSurvived ? after.threadsMs - before.threadsMs : (after.ticks - before.ticks) * TICK_MS;
}

/** Returns the proportional set size of the same processes, which counts their shared pages once. */
export const memoryMb = (name?: string) =>
  sum(ofServers(name, (dir) => Number(/^Pss: +(\d+)/m.exec(readFileSync(`${dir}/smaps_rollup`, 'utf8'))![1]))) / 1024;
