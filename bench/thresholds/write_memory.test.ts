// Measures the resident memory that a large write needs for each row.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { assertSameData, findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { growthMb } from '../../tests/it/lib/large_user.js';
import { empty, filled, numbers, start, type Target, writes } from '../../tests/it/lib/large_writes.js';
import { isSanitized, type Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';

const BUFFERS_MB = 8; // the block cache of a server of 512 MB, and the buffers of the files that a commit writes
const HISTORY_EXCESS_BYTES = 60; // the entries hold the old rows until the commit, which docs/operating/sizing.md shows
const WRITE_BUFFER_MB = 4; // a cluster's commits pass through the memtables, which have their own limit

async function wideWithHistory(target: Target): Promise<void> {
  await empty(target, "WITH (HISTORY = '1 day')");
  for (const id of numbers(0, target.rows)) {
    await target.root.ok(`INSERT INTO ${target.table} VALUES ($1, 1, repeat('x', 1000000))`, [id]);
  }
}

/** Asserts that the work needs at most `most` bytes for each row on each server, besides `buffersMb`. */
async function assertPeak(
  t: TestContext,
  servers: Server[],
  { rows, most, buffersMb }: { rows: number; most: number; buffersMb: number },
  work: () => Promise<unknown>,
): Promise<void> {
  const codeMb = (s: Server) =>
    Number(/RssFile:\s+(\d+)/.exec(readFileSync(`/proc/${s.pid}/status`, 'utf8'))![1]) / 1000;
  const codeBefore = servers.map(codeMb);
  const growths = await growthMb(servers, work);
  const bytes = growths.map((mb, i) =>
    Math.round(((mb - (codeMb(servers[i]) - codeBefore[i]) - buffersMb) * 1e6) / rows),
  );
  t.diagnostic(`${bytes.join(', ')} bytes for each row`);
  assert.ok(Math.max(...bytes) <= most, `${bytes.join(', ')} bytes for each row`);
}

for (const [name, create, rows, rowBytes] of [
  ['UPDATE', filled, 80_000, 190],
  ['DELETE', filled, 80_000, 190],
  ['COPY', empty, 80_000, 190],
  ['INSERT ... SELECT', empty, 80_000, 190],
  ['HISTORY', writes.HISTORY.create!, 80_000, 190],
  ['UPDATE', wideWithHistory, 32, 1e6],
  ['DELETE', wideWithHistory, 32, 1e6],
] as const) {
  const most = 3 * rowBytes + 200 + (name === 'HISTORY' ? HISTORY_EXCESS_BYTES : 0);
  test(`${name} needs at most ${most} bytes for a row of ${rowBytes}`, { skip: isSanitized }, async (t) => {
    const server = await start(512); // a new server has no freed memory that the write could reuse
    t.after(() => server.stop());
    const target = { server, root: server.root(), table: 't', rows };
    await create(target);
    await assertPeak(t, [server], { rows, most, buffersMb: BUFFERS_MB }, async () =>
      assert.equal(await writes[name].run(target), undefined),
    );
  });
}

for (const [name, rows, rowBytes] of [
  ['INSERT ... SELECT', 160_000, 190],
  ['INSERT of wide rows', 64, 1e6],
] as const) {
  const most = 3 * rowBytes + 200;
  test(`${name} needs at most ${most} bytes for a row on each node of a cluster`, { skip: isSanitized }, async (t) => {
    await using nodes = await startCluster({ config: { 'storage.write_buffer_bytes': WRITE_BUFFER_MB << 20 } });
    const server = await findLeader(nodes);
    const target = { server, root: server.root(), table: 't', rows: rowBytes > 1000 ? rows * 1000 : rows };
    await empty(target);
    await assertPeak(t, nodes, { rows, most, buffersMb: BUFFERS_MB + WRITE_BUFFER_MB }, async () => {
      assert.equal(await writes[name].run(target), undefined);
      await assertSameData(nodes);
    });
  });
}
