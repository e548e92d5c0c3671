// Moving rows to cold storage and waiting for it.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import type { Client, Row } from './http.js';
import { sleep } from './random.js';
import { serverBinary } from './server.js';

// What the data directory of a stopped server holds fits together.
export function check(dir: string): string {
  return spawnSync(serverBinary, ['--check', '--data', dir], { encoding: 'utf8' }).stdout.trim();
}

/** Names of the files in a storage's folder, without the storage's mark. */
export const objectsIn = (folder: string): string[] =>
  (existsSync(folder) ? readdirSync(folder, { recursive: true, withFileTypes: true }) : [])
    .filter((f) => f.isFile() && !f.name.startsWith('.')).map((f) => f.name);

export async function ended(root: Client, id: string, ms = 30_000): Promise<Row> {
  const end = Date.now() + ms;
  for (let pause = 1; ; pause = Math.min(pause + 1, 50)) { // a server that is gone is an error at once
    const [job = {}] = await root.objects(`SELECT * FROM system.jobs WHERE job_id = '${id}'`);
    if (job.finished_at) {
      return job;
    }
    assert.ok(Date.now() < end, `the job does not end: ${JSON.stringify(job)}`);
    await sleep(pause); // between two looks: jobs get only the processor time that is left
  }
}
// The job that a statement has started; undefined when there was nothing to do.
export const jobOf = (message: string) => /Job ID: (\S+)$/.exec(message)?.[1];

// What the jobs say at their end, in the order of the statements.
async function run(root: Client, statements: string[], ms?: number): Promise<(string | undefined)[]> {
  const results = await root.all(statements.join(';\n'));
  return await Promise.all(
    results.map(async ({ message }, i) => {
      const id = jobOf(message!);
      if (!id) {
        assert.match(message!, /skipped: no pending/);
        return undefined;
      }
      const job = await ended(root, id, ms);
      assert.ok(job.status === 'completed' || job.status === 'skipped', `${statements[i]}: ${JSON.stringify(job)}`);
      return String(job.message);
    }),
  );
}
export const flushAll = (root: Client, tables: string[], ms?: number) =>
  run(root, tables.map((t) => `STORAGE FLUSH TABLE ${t}`), ms);
export const compactAll = (root: Client, tables: string[], ms?: number) =>
  run(root, tables.map((t) => `STORAGE COMPACT TABLE ${t}`), ms);
export const flush = async (root: Client, table: string, ms?: number) =>
  (await run(root, [`STORAGE FLUSH TABLE ${table}`], ms))[0];
export const compact = async (root: Client, table: string) => (await compactAll(root, [table]))[0];
