// Tests what continues after the loss of a machine: scheduled jobs, the sessions of guests, and FROM SCHEDULE.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { cpSync, readFileSync, renameSync } from 'node:fs';
import { basename } from 'node:path';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { awaitRuns, deactivate, schedule } from '../lib/cron.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { authOk, bearer, callAuth, clientOf, type Session } from '../lib/signup.js';
import { authConfig, refreshInSupabase } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

async function start(t: TestContext, options: Parameters<typeof Server.start>[0] = {}): Promise<Server> {
  const server = await Server.start(options);
  t.after(() => (server.alive() ? server.kill() : undefined));
  return server;
}

/** Runs a statement and its job, and returns the messages of both. */
async function run(root: Client, sql: string): Promise<string> {
  const message = await root.message(sql);
  const job = await awaitJob(root, jobOf(message)!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return `${message} ${JSON.stringify(job)}`;
}

/** Runs a statement that makes the only schedule create a backup, and returns its path. */
async function backUp(root: Client, sql: string): Promise<string> {
  const last = async () => (await root.rows('SELECT last_backup FROM system.backup_schedules'))[0]?.[0];
  const previous = await last();
  await root.ok(sql);
  return eventually(async () => {
    const path = await last();
    assert.ok(path && path !== previous);
    return String(path);
  });
}
const createSchedule = (dir: string) => `CREATE BACKUP SCHEDULE nightly TO '${dir}' EVERY '30 days' WITH LOG`;

// ---- scheduled jobs ----

const stoppedJobs = async (root: Client) =>
  (await root.rows("SELECT subject FROM system.problems WHERE problem = 'cron_stopped' ORDER BY 1")).flat();
const activeJobs = async (root: Client) =>
  (await root.rows('SELECT jobname FROM cron.job WHERE active ORDER BY 1')).flat();

test('an adoption resumes the jobs that a restore has stopped, except after TO TIMESTAMP', async (t) => {
  const dir = makeTempDir();
  const [lost, ...targets] = await Promise.all([start(t), start(t), start(t), start(t)]);
  const [recovered, rewound, plain] = targets.map((server) => server.root());
  const source = lost.root();
  await source.ok('CREATE EXTENSION pg_cron');
  const job = await schedule(source, 'reminders', 'SELECT 1');
  await deactivate(source, await schedule(source, 'paused', 'SELECT 1'));
  await schedule(source, 'dismissed', 'SELECT 1', '@yearly');
  for (const name of ['early', 'late']) {
    await schedule(await lost.createUser(name, 'dba'), `of ${name}`, 'SELECT 1', '@yearly');
  }
  await source.ok('DROP USER early');
  assert.deepEqual(await stoppedJobs(source), ['of early']);
  await run(source, `BACKUP DATABASE TO '${dir}/plain'`);
  const backup = await backUp(source, createSchedule(dir));
  const time = await source.value('SELECT now()::TEXT');
  await source.ok('CREATE NAMESPACE later');
  await lost.stop();

  const all = ['dismissed', 'of early', 'of late', 'reminders'];
  assert.match(await run(recovered, `RESTORE DATABASE FROM '${backup}' TO LATEST`), /scheduled jobs are stopped/);
  assert.deepEqual([await activeJobs(recovered), await stoppedJobs(recovered)], [[], all]);
  await recovered.all(`DELETE FROM cron.job_run_details WHERE true; DROP USER late;
    SELECT cron.alter_job(jobid, active => false) FROM cron.job WHERE jobname = 'dismissed'`);
  await run(recovered, 'ALTER ORIGINAL IS GONE');
  assert.deepEqual([await activeJobs(recovered), await stoppedJobs(recovered)], [['reminders'], all.slice(1, 3)]);
  await awaitRuns(recovered, job, 'succeeded');

  await run(rewound, `RESTORE DATABASE FROM '${backup}' TO TIMESTAMP '${time}'`);
  await run(rewound, 'ALTER ORIGINAL IS GONE');
  assert.deepEqual([await activeJobs(rewound), await stoppedJobs(rewound)], [[], all]);
  await rewound.ok(`SELECT cron.alter_job(${job}, active => true)`);
  assert.deepEqual(await stoppedJobs(rewound), all.slice(0, 3));

  // This backup's database has no location that could be inherited.
  await run(plain, `RESTORE DATABASE FROM '${dir}/plain'`);
  await plain.ok('ALTER ORIGINAL IS RUNNING');
  assert.deepEqual(await activeJobs(plain), []);
  const { database } = JSON.parse(readFileSync(`${dir}/plain/backup.json`, 'utf8'));
  await run(plain, `ALTER ORIGINAL '${database}' IS GONE`);
  assert.deepEqual(await activeJobs(plain), ['dismissed', 'of late', 'reminders']);
});
