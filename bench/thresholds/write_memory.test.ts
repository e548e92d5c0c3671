// Measures the resident memory that a large write needs for each row.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { growthMb } from '../../tests/it/lib/large_user.js';
import { empty, filled, numbers, start, type Target, writes } from '../../tests/it/lib/large_writes.js';
import { isSanitized } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';

const BUFFERS_MB = 8; // the block cache of a server of 512 MB, and the buffers of the files that a commit writes

async function wideWithHistory(target: Target): Promise<void> {
  await empty(target, "WITH (HISTORY = '1 day')");
  for (const id of numbers(0, target.rows)) {
    await target.root.ok(`INSERT INTO ${target.table} VALUES ($1, 1, repeat('x', 1000000))`, [id]);
  }
}

for (const [name, create, rows, rowBytes] of [
  ['UPDATE', filled, 80_000, 190],
  ['DELETE', filled, 80_000, 190],
  ['COPY', empty, 80_000, 190],
  ['UPDATE', wideWithHistory, 32, 1e6],
  ['DELETE', wideWithHistory, 32, 1e6],
] as const) {
  const most = 3 * rowBytes + 200;
  test(`${name} needs at most ${most} bytes for a row of ${rowBytes}`, { skip: isSanitized }, async (t) => {
    const server = await start(512); // a new server has no freed memory that the write could reuse
    t.after(() => server.stop());
    const target = { server, root: server.root(), table: 't', rows };
    await create(target);

    const codeMb = () => Number(/RssFile:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) / 1000;
    const codeBefore = codeMb();
    const [mb] = await growthMb([server], async () => assert.equal(await writes[name].run(target), undefined));
    const bytes = Math.round(((mb - (codeMb() - codeBefore) - BUFFERS_MB) * 1e6) / rows);
    t.diagnostic(`${bytes} bytes for each row`);
    assert.ok(bytes <= most, `${bytes} bytes for each row`);
  });
}
