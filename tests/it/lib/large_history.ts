// Changes every large row of a table with HISTORY in one statement, and checks AS OF and UNDO afterward.
import assert from 'node:assert/strict';
import { flush } from './cold.js';
import type { Client } from './http.js';

const ROWS_PER_INSERT = 10;

/** Creates a table with HISTORY, in which `user` has `rows` rows. The first half of them is archived. */
export async function loadHistoryTable(root: Client, user: Client, table: string, rows: number, bytes: number) {
  await root.ok(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, n INT, body TEXT NOT NULL) WITH (HISTORY = '1 day')`);
  for (let last = ROWS_PER_INSERT; last <= rows; last += ROWS_PER_INSERT) {
    await user.ok(`INSERT INTO ${table} SELECT g, g, repeat(md5(g::TEXT), ${bytes / 32})
      FROM generate_series(${last - ROWS_PER_INSERT + 1}, ${last}) g`);
    if (last === rows / 2) {
      await flush(root, table);
    }
  }
}

/** Returns a query of the table's content that has a small result. */
export const digestOf = (table: string) => `SELECT id, n, md5(body) FROM ${table} ORDER BY id`;

/** Returns the id and the time of the user's newest change. */
export async function lastChange(user: Client): Promise<{ id: unknown; at: unknown }> {
  const [[id, at]] = await user.rows(
    'SELECT change_id, changed_at::TEXT FROM system.changes ORDER BY change_id DESC LIMIT 1',
  );
  return { id, at };
}

/** Runs `change`, which must commit once, and checks that AS OF finds both states and that UNDO restores the first. */
export async function assertUndoable(user: Client, table: string, change: () => Promise<unknown>): Promise<void> {
  const digest = digestOf(table);
  const [before, earlier] = [await user.rows(digest), await lastChange(user)];
  await change();
  const [after, later] = [await user.rows(digest), await lastChange(user)];
  assert.notDeepEqual(after, before);
  assert.deepEqual(await user.rows(`${digest} AS OF $1`, [earlier.at]), before);

  await user.ok(`UNDO ${later.id}`);
  assert.deepEqual(await user.rows(digest), before);
  assert.deepEqual(await user.rows(`${digest} AS OF $1`, [later.at]), after);
}
