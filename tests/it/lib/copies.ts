// Copies a whole database to another server, with a dump or with a backup.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { awaitJob, jobOf } from './cold.js';
import { cleanEnv, cliBinary, makeTempDir, type Server } from './server.js';
import { PASSWORD } from './wire.js';

const kalam = (server: Server, ...args: string[]) =>
  promisify(execFile)(cliBinary, ['-p', String(server.port), ...args], { cwd: server.dir, env: cleanEnv(server.dir) });

/**
 * Loads a dump of `from` into the empty server `to`, and gives `users` the default password there. Returns the list of
 * the dump's omissions.
 */
export async function copyByDump(from: Server, to: Server, users: string[]): Promise<string> {
  const script = join(from.dir, 'all.sql');
  const { stderr } = await kalam(from, 'dump', '--without-files', '-o', script);
  await kalam(to, '-f', script);
  for (const user of users) {
    await to.root().ok(`ALTER USER '${user}' SET PASSWORD '${PASSWORD}'`);
  }
  return stderr;
}

async function runJob(server: Server, sql: string): Promise<void> {
  const job = await awaitJob(server.root(), jobOf(await server.root().message(sql))!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

/** Restores a backup of `from` on `to`. */
export async function copyByBackup(from: Server, to: Server): Promise<void> {
  const path = join(makeTempDir(), 'backup');
  await runJob(from, `BACKUP DATABASE TO '${path}'`);
  await runJob(to, `RESTORE DATABASE FROM '${path}'`);
}
