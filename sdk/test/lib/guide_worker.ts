// Runs the TypeScript of a guide as a worker process.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Server } from '../../../tests/it/lib/server.js';
import { bundle } from './browser.js';
import { blocks } from './documents.js';

/** Starts the worker against `server`, and returns a function that kills it. `edit` can replace other URLs. */
export async function startWorker(guide: string, server: Server, edit = (code: string) => code) {
  const file = join(server.dir, 'worker.mjs');
  const code = edit(blocks(guide, 'ts').replaceAll('http://127.0.0.1:8080', server.url));
  writeFileSync(file, await bundle(code, { platform: 'node' }));
  const child = spawn(process.execPath, [file], { stdio: 'inherit' });
  const exited = once(child, 'exit');
  return async () => {
    child.kill('SIGKILL');
    await exited;
  };
}
