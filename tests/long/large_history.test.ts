// Tests that a user with default settings can change and restore 160 rows of 1 MiB in a table with HISTORY.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertUndoable, loadHistoryTable } from '../it/lib/large_history.js';
import { growthMb } from '../it/lib/large_user.js';
import { Server } from '../it/lib/server.js';

const ROW_BYTES = 1 << 20;
// A row is in its change, and twice in the batch because of its history entry. A commit through the memtables copies the batch four times.
const MAX_COPIES = 1 + 2 * (1 + 4);

for (const [rows, sql] of [
  [100, 'DELETE FROM app.docs WHERE TRUE'],
  [160, 'UPDATE app.docs SET n = -n WHERE TRUE'],
] as const) {
  test(`${sql} with ${rows} rows`, async (t) => {
    await using server = await Server.start();
    const ann = await server.createUser('ann');
    await server.root().ok('CREATE NAMESPACE app');
    await loadHistoryTable(server.root(), ann, 'app.docs', rows, ROW_BYTES);
    await assertUndoable(ann, 'app.docs', async () => {
      const [growth] = await growthMb([server], () => ann.ok(sql));
      t.diagnostic(`growth: ${growth} MB`);
      assert.ok(growth * 1e6 <= MAX_COPIES * rows * ROW_BYTES, `grew by ${growth} MB`);
    });
  });
}
