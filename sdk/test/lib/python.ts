// Runs Python with the SDK's sources and its pinned dependencies.
import { execFile, execFileSync, spawn } from 'node:child_process';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { PATIENCE_MS } from '../../../tests/it/lib/random.js';

const root = resolve(import.meta.dirname, '../../..');
export const sources = join(root, 'sdk/python');

// This does nothing after `setup.sh test`.
execFileSync(join(root, 'scripts/setup-clients.sh'), ['python-sdk', 'python-sdk-oldest']);

const interpreterOf = (set: string) => join(root, 'build/deps/clients', set, 'bin/python');
const interpreter = interpreterOf('python-sdk');
/** The oldest Python that the SDK supports. It has only the SDK's required dependencies and pytest. */
export const oldest = interpreterOf('python-sdk-oldest');

/** Returns the standard output, or rejects with all output. By default, a client logs in as `backend`. */
export async function python(args: string[], env: Record<string, string> = {}, program = interpreter): Promise<string> {
  const { stdout } = await promisify(execFile)(program, args, {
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
