// Tests the procedure "A lost machine" of docs/operating/backups.md.
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test, type TestContext } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';

delete process.env.KL_IT_ENCRYPT; // these tests choose the encryption themselves
const WAIT_MS = 90_000;

async function start(t: TestContext, config: Record<string, string> = {}): Promise<Server> {
  const server = await Server.start({ config });
  t.after(() => (server.alive() ? server.kill() : undefined));
  return server;
}

async function run(root: Client, sql: string, status = 'completed'): Promise<string> {
  const job = await awaitJob(root, jobOf(await root.message(sql))!, WAIT_MS);
  assert.equal(job.status, status, JSON.stringify(job));
  return JSON.stringify(job);
}

/** Creates a schedule with a log, and returns the path of its first backup. */
async function schedule(root: Client, dir: string): Promise<string> {
  await root.ok(`CREATE BACKUP SCHEDULE nightly TO '${dir}/backups' EVERY '30 days' WITH LOG`);
  return eventually(async () => {
    const path = await root.value('SELECT last_backup FROM system.backup_schedules');
    assert.ok(path);
    return String(path);
  }, WAIT_MS);
}

test('TO LATEST replays the whole log, and a restore reports a log that is unused, absent or incomplete', async (t) => {
  const dir = makeTempDir();
  const [source, target] = (await Promise.all([start(t), start(t)])).map((server) => server.root());
  await source.ok('CREATE SHARED TABLE notes (id INT PRIMARY KEY)');
  const backup = await schedule(source, dir);
  for (const id of [1, 2, 3]) {
    await source.ok(`INSERT INTO notes VALUES (${id})`);
    await run(source, `BACKUP DATABASE TO '${dir}/${id}'`); // also writes a log file
  }
  const count = () => target.value('SELECT count(*)::INT FROM notes');

  assert.match(await run(target, `RESTORE DATABASE FROM '${backup}'`), /log up to 2.* was not used \(add TO LATEST/);
  assert.equal(await count(), 0);
  assert.match(await run(target, `RESTORE TABLE notes FROM '${backup}' TO LATEST`), /replayed the log up to 2/);
  assert.equal(await count(), 3);
  assert.match(await run(target, `RESTORE DATABASE FROM '${dir}/1' TO LATEST`), /no log continues the backup/);
  assert.equal(await count(), 1);
  assert.doesNotMatch(await run(target, `RESTORE DATABASE FROM '${dir}/2'`), /warning/);

  const log = join(backup, 'data/log');
  rmSync(join(log, readdirSync(log).sort()[1]));
  assert.match(await run(target, `RESTORE DATABASE FROM '${backup}' TO LATEST`, 'failed'), /log is missing after 2/);
  assert.equal(await count(), 2);
});
