// Runs Python with the SDK's sources and its pinned dependencies.
import { execFile, execFileSync, spawn } from 'node:child_process';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { PATIENCE_MS } from '../../../tests/it/lib/random.js';

const root = resolve(import.meta.dirname, '../../..');
export const sources = join(root, 'sdk/python');

execFileSync(join(root, 'scripts/setup-clients.sh'), ['python-sdk']); // does nothing after `setup.sh test`

const interpreter = join(root, 'build/deps/clients/python-sdk/bin/python');

/** Returns the standard output, or rejects with all output. By default, a client logs in as `backend`. */
export async function python(args: string[], env: Record<string, string> = {}): Promise<string> {
  const { stdout } = await promisify(execFile)(interpreter, args, {
    cwd: sources,
    env: {
      KL_IT_PATIENCE_MS: String(PATIENCE_MS),
      KL_IT_SCALE: process.env.KL_IT_SCALE,
      HYPOTHESIS_STORAGE_DIRECTORY: join(root, 'build/python/hypothesis'),
      PYTHONPATH: sources,
      KALAMDB_USER: 'backend',
      KALAMDB_PASSWORD: 'Long-Enough-7!',
      ...env,
    },
  }).catch((error: Error & { stdout: string }) => {
    throw new Error(`${error.message}\n${error.stdout}`);
  });
  return stdout;
}

/** Starts a program with pipes for its standard input and output. */
export const spawnPython = (args: string[], env: Record<string, string> = {}) =>
  spawn(interpreter, args, { cwd: sources, env: { PYTHONPATH: sources, ...env }, stdio: ['pipe', 'pipe', 'inherit'] });
