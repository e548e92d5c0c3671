// Erases users, and reads their receipts.
import assert from 'node:assert/strict';
import type { Client } from './http.js';
import { eventually, PATIENCE_MS } from './random.js';

export interface Kept {
  table: string;
  rows: number;
  reason: string;
}

/** Waits until the user's last erasure is done. Returns its number of SHARED rows, and the tables that kept some. */
export const untilErased = (root: Client, user: string, patienceMs = PATIENCE_MS) =>
  eventually(async () => {
    const [receipt] = await root.objects(
      `SELECT done_at, outstanding, shared_rows, kept::text AS kept, job_id FROM system.erasures
       WHERE user_id = $1 ORDER BY requested_at DESC`,
      [user],
    );
    if (!receipt.done_at) {
      const job = await root.rows('SELECT message, exception_trace FROM system.jobs WHERE job_id = $1', [
        receipt.job_id,
      ]);
      assert.fail(`the erasure is not done: ${job}`);
    }
    assert.equal(receipt.outstanding, null);
    return { rows: Number(receipt.shared_rows), kept: JSON.parse(String(receipt.kept ?? '[]')) as Kept[] };
  }, patienceMs);

/** Erases a user, and returns the result of untilErased. */
export async function erase(root: Client, user: string) {
  await root.ok(`DROP USER '${user}' IMMEDIATELY`);
  return untilErased(root, user);
}

/** Erases a user, and returns the column `outstanding` of the complete receipt. */
export async function outstandingAfterErasure(root: Client, user: string): Promise<unknown> {
  await root.ok(`DROP USER '${user}' IMMEDIATELY`);
  return eventually(async () => {
    const [[doneAt, outstanding]] = await root.rows(
      'SELECT done_at, outstanding FROM system.erasures WHERE user_id = $1 ORDER BY requested_at DESC',
      [user],
    );
    assert.ok(doneAt, `the erasure is not done, and waits for ${outstanding}`);
    return outstanding;
  });
}

/** Returns the deleted, changed and kept rows of each table that EXPLAIN DROP USER can count. */
export async function preview(root: Client, user: string): Promise<Record<string, number[]>> {
  const rows = (await root.rows(`EXPLAIN DROP USER '${user}'`)).filter(([, deleted]) => deleted !== null);
  return Object.fromEntries(rows.map((row) => [row[0], row.slice(1, 4).map(Number)]));
}
