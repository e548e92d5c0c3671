// Tests that the log names what a stalled writer thread waits for.
//
// Options: { tier: 'slow', singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startGroups } from '../lib/groups.js';
import { preload } from '../lib/preload.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

test('a writer that waits for the disk or a quorum is logged, and an idle one is not', async (t) => {
  const blocker = join(makeTempDir(), 'block');
  const env = { ...preload('slow_sync.c'), KL_BLOCK_SYNC: blocker };
  const [idle, single] = [await Server.start(), await Server.start({ env })];
  const [[member]] = (await startGroups([1], { 'cluster.replication_timeout_ms': 60_000 }, { env })).groups;
  t.after(() => Promise.all([idle, single, member].map((server) => server.kill())));
  const untilLogged = (server: Server, line: RegExp) => eventually(() => assert.match(server.log(), line), 30_000);
  for (const server of [single, member]) {
    await eventually(() => server.root().ok('CREATE SHARED TABLE t (id INT PRIMARY KEY)'));
  }

  writeFileSync(blocker, '');
  const inserts = [single, member].map((server) => server.root().ok('INSERT INTO t VALUES (1)'));
  await untilLogged(single, /stalled for \d+ s, and is writing to the store \(queued tasks: \d+, CPU time: \d+ ms/);
  await untilLogged(member, /stalled for \d+ s, and is waiting for a quorum .*last task: 0x/);
  rmSync(blocker);
  await Promise.all(inserts);
  await untilLogged(single, /writer \d+ has resumed after/);
  assert.doesNotMatch(idle.log(), /stalled|resumed/);
});
