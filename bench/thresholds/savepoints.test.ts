// Checks the duration of ROLLBACK TO.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addManySavepoints, beginWithSavepoint, insertManyRows } from '../../tests/it/lib/savepoints.js';
import { Server } from '../../tests/it/lib/server.js';
import { durationMs } from './duration.js';

// The rollback runs on an event loop, and blocks the loop's other connections.
test('ROLLBACK TO is faster than the INSERT that it undoes', async () => {
  await using server = await Server.start();
  await server.root().all(`CREATE NAMESPACE t; CREATE SHARED TABLE t.pool (id BIGINT PRIMARY KEY, v BIGINT);
    CREATE USER TABLE t.own (id BIGINT PRIMARY KEY, v BIGINT, u TEXT UNIQUE)`);
  const open = await beginWithSavepoint(await server.createUser('ann', 'service'));
  const insertMs = await durationMs(() => insertManyRows(open));
  await addManySavepoints(open);
  const rollbackMs = await durationMs(() => open.all('ROLLBACK TO first'));
  assert.ok(rollbackMs < insertMs, `${rollbackMs} ms, and the INSERT took ${insertMs} ms`);
});
