// Starts an example application that serves a page, using its start.sh as its README describes.
import { spawn } from 'node:child_process';
import { join, resolve } from 'node:path';
import type { Server } from '../../../tests/it/lib/server.js';

export interface Example {
  /** URL of the example's page. */
  url: string;
  isRunning(): boolean;
  stop(): void;
}

export async function startExample(name: string, server: Server, settings: NodeJS.ProcessEnv = {}): Promise<Example> {
  const env = {
    ...process.env,
    HOME: server.dir,
    XDG_RUNTIME_DIR: join(server.dir, 'run'),
    KALAMDB_URL: server.url,
    PORT: '0',
    ...settings,
  };
  const script = resolve(import.meta.dirname, '../../../examples', name, 'start.sh');
  const child = spawn(script, { env, detached: true, stdio: ['ignore', 'pipe', 2] });
  const isRunning = () => child.exitCode === null && !child.signalCode;
  const stop = () => void (isRunning() && process.kill(-child.pid!));
  let text = '';
  const url = await new Promise<string>((done, fail) => {
    child.on('exit', () => fail(new Error(`${name} exited before printing its URL: ${text}`)));
    child.stdout!.setEncoding('utf8').on('data', (more: string) => {
      const [, named] = /^open (\S+) /m.exec((text += more)) ?? [];
      void (named && done(named));
    });
  });
  return { url, isRunning, stop };
}
