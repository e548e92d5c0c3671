// Serves the built page of a template as in production.
import { execFileSync, spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { cleanEnv, type Server } from '../../../tests/it/lib/server.js';

const root = resolve(import.meta.dirname, '../../..');
const envOf = (project: string) => cleanEnv(project, { PATH: `${process.env.PATH}:${root}/node_modules/.bin` });

/** Builds a project's page for a server that sends no confirmation emails. */
export function buildRelease(project: string): void {
  execFileSync('sed', ['-i', 's/CONFIRMS_EMAIL = .*/CONFIRMS_EMAIL = false;/', join(project, 'web/src/Account.tsx')]);
  execFileSync('npm', ['run', 'build'], { cwd: join(project, 'web'), env: envOf(project), stdio: ['ignore', 2, 2] });
}

/** Starts Caddy with the project's Caddyfile, in which only the addresses differ. */
export function startCaddy(t: TestContext, project: string, port: number, server: Server, backendPort = '8000') {
  execFileSync(join(root, 'scripts/setup-clients.sh'), ['caddy']);
  const site = readFileSync(join(project, 'deploy/Caddyfile'), 'utf8')
    .replace('app.example.com {', `http://127.0.0.1:${port} {\nbind 127.0.0.1`)
    .replaceAll(':8080', `:${server.port}`)
    .replace(':8000', `:${backendPort}`)
    .replace('/opt/assistant/current', project);
  writeFileSync(join(project, 'Caddyfile'), `{\nadmin off\n}\n${site}`);
  const program = join(root, 'build/deps/clients/caddy/usr/bin/caddy');
  const caddy = spawn(program, ['run'], { cwd: project, env: envOf(project), stdio: ['ignore', 2, 2] });
  t.after(() => caddy.kill('SIGKILL'));
  return caddy;
}
