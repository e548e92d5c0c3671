// Helpers for the tests of scheduled jobs.
import assert from 'node:assert/strict';
import type { Client } from './http.js';
import { eventually } from './random.js';

/** Schedules a job, by default for every second, and returns its id. */
export const schedule = async (client: Client, name: string, command: string, times = '1 seconds') =>
  Number(await client.value('SELECT cron.schedule($1, $2, $3)', [name, times, command]));

export const deactivate = (client: Client, job: number) => client.ok(`SELECT cron.alter_job(${job}, active => false)`);

/** Waits until the job has `count` runs with this status, and returns the message of the first one. */
export const awaitRuns = (client: Client, job: number, status: string, count = 1) =>
  eventually(async () => {
    const runs = await client.rows(
      `SELECT status, return_message FROM cron.job_run_details WHERE jobid = ${job} ORDER BY runid`,
    );
    const matching = runs.filter(([other]) => other === status);
    assert.ok(matching.length >= count, JSON.stringify(runs));
    return String(matching[0][1]);
  });

export const problemsOf = (client: Client, name: string) =>
  client.rows("SELECT message FROM system.problems WHERE problem = 'cron_failed' AND subject = $1", [name]);

/** Creates the table `starts`, to which SLOW_COMMAND commits a row before it waits. */
export const CREATE_STARTS = 'CREATE EXTENSION pg_cron; CREATE SHARED TABLE starts (at TIMESTAMPTZ)';
export const SLOW_COMMAND = 'BEGIN; INSERT INTO starts VALUES (now()); COMMIT; SELECT pg_sleep(1000)';

/** Returns a daily schedule that is due in two hours, so that it runs only if a test advances the clock. */
export function inTwoHours(): string {
  const due = new Date(Date.now() + 2 * 3600_000);
  return `${due.getUTCMinutes()} ${due.getUTCHours()} * * *`;
}
