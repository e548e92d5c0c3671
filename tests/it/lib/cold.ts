// Helpers that move rows to cold storage and wait for the jobs to finish.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { keyringOf } from './auto_keyring.js';
import { masterKey } from './encryption.js';
import type { Client, Row } from './http.js';
import { eventually, PATIENCE_MS } from './random.js';
import { serverBinary } from './server.js';

// Runs `kalamdb-server --check` on the data directory of a stopped server, and returns its report.
export function checkData(dir: string, more: Record<string, string> = {}): string {
  const env = { ...process.env, ...(process.env.KL_IT_ENCRYPT && { KALAMDB_MASTER_KEY: masterKey('a') }), ...more };
  return spawnSync(serverBinary, ['--check', '--data', dir], { encoding: 'utf8', env }).stdout.trim();
}

/** Works like checkData, but with the server's configuration, which may locate its files elsewhere. */
export function checkServer({ dir, dataDir }: { dir: string; dataDir: string }): string {
  const args = ['--config', `${dir}/server.toml`, '--check', '--data', dataDir];
  return spawnSync(serverBinary, args, { encoding: 'utf8' }).stdout.trim();
}

/** Runs `kalamdb-server --verify-backup`, with the keyring if the harness has set one. */
export function verifyBackup(path: string, cwd = '/') {
  const keyring = keyringOf(path, cwd),
    env = { ...process.env, KALAMDB_MASTER_KEY: masterKey('a') };
  const args = ['--verify-backup', path, ...(keyring ? ['--keyring', keyring] : [])];
  return spawnSync(serverBinary, args, { cwd, env, encoding: 'utf8' });
}

/**
 * Returns the names of all files in a storage's directory tree, except for hidden files such as the storage's marker.
 */
export const objectsIn = (storageDir: string): string[] =>
  (existsSync(storageDir) ? readdirSync(storageDir, { recursive: true, withFileTypes: true }) : [])
    .filter((f) => f.isFile() && !f.name.startsWith('.'))
    .map((f) => f.name);

/**
 * Waits for a job to finish, and returns its row in system.jobs. Fails at once if the server is down. Only benchmarks and
 * the long lists have jobs that need more than the default patience.
 */
export async function awaitJob(root: Client, id: string, patienceMs = PATIENCE_MS): Promise<Row> {
  const result = await eventually(async () => {
    const rows = await root.objects(`SELECT * FROM system.jobs WHERE job_id = '${id}'`).catch((error: Error) => error);
    assert.ok(!Array.isArray(rows) || rows[0]?.finished_at, `the job has not finished: ${JSON.stringify(rows)}`);
    return rows;
  }, patienceMs);
  return Array.isArray(result) ? result[0] : Promise.reject(result);
}

// Extracts the job ID from a statement's result message. Returns undefined if the statement started no job.
export const jobOf = (message: string) => /Job ID: (\S+)$/.exec(message)?.[1];

// Runs statements that start jobs and waits for the jobs. Returns each job's final message in statement order, or
// undefined for a statement that had nothing to do.
async function run(root: Client, statements: string[], patienceMs?: number): Promise<(string | undefined)[]> {
  const results = await root.all(statements.join(';\n'));
  return await Promise.all(
    results.map(async ({ message }, i) => {
      const id = jobOf(message!);
      if (!id) {
        assert.match(message!, /skipped: no pending/);
        return undefined;
      }
      const job = await awaitJob(root, id, patienceMs);
      assert.ok(job.status === 'completed' || job.status === 'skipped', `${statements[i]}: ${JSON.stringify(job)}`);
      return String(job.message);
    }),
  );
}
export const flushAll = (root: Client, tables: string[], patienceMs?: number) =>
  run(
    root,
    tables.map((t) => `STORAGE FLUSH TABLE ${t}`),
    patienceMs,
  );
export const compactAll = (root: Client, tables: string[], patienceMs?: number) =>
  run(
    root,
    tables.map((t) => `STORAGE COMPACT TABLE ${t}`),
    patienceMs,
  );
export const flush = async (root: Client, table: string, patienceMs?: number) =>
  (await run(root, [`STORAGE FLUSH TABLE ${table}`], patienceMs))[0];
export const compact = async (root: Client, table: string) => (await compactAll(root, [table]))[0];
