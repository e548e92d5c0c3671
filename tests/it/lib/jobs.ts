// Helpers that wait for background jobs.
import assert from 'node:assert/strict';
import type { Client } from './http.js';
import { eventually } from './random.js';

/** Runs a statement that starts a job, and waits until every job has completed or was skipped. */
export async function runJob(root: Client, sql: string): Promise<void> {
  await root.ok(sql);
  const open = `SELECT job_type, status, message, exception_trace FROM system.jobs
    WHERE lower(status) NOT IN ('completed', 'skipped')`;
  await eventually(async () => assert.deepEqual(await root.rows(open), []));
}
