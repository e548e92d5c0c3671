// Tests the rebuild of indexes that a server of format 10 computed from rounded decimals. See ../data/format10.sql.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { awaitJob, checkData, jobOf } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

const lookups = [
  ['by_product', 's::NUMERIC * 1000 = 123.456789012', [1]],
  ['by_text', "s::NUMERIC::TEXT = '1.5'", [2]],
  ['by_default', "coalesce(d, 0.12345)::TEXT = '1.50'", [2]],
  ['by_positive', "s = '0.00000000001' AND s::NUMERIC > 0", [3]],
  ['by_constant', "s || '1'::NUMERIC = '1.51'", [2]],
  ['by_cast', 's::NUMERIC = 0.123456789012', [1]],
  ['by_cast', 's::NUMERIC = 0', []],
  ['by_cast', 's::NUMERIC > 0 AND s::NUMERIC < 0.123456789012', [3]],
  ['by_varchar', "s::VARCHAR(3) = '0.1'", [1]],
  ['by_char', "s::CHAR = '1'", [2]],
] as const;

test('outdated indexes are rebuilt, and never miss rows or accept duplicates', async (t) => {
  const env: Record<string, string> = { KALAMDB_FAULT: 'index.fill:1+' };
  const server = await Server.start({ env });
  t.after(() => server.stop());
  const root = server.root();
  async function runJob(sql: string): Promise<void> {
    const job = await awaitJob(root, jobOf(await root.message(sql))!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
  }
  const untilRebuilding = (names: string[]) =>
    eventually(async () => {
      const rows = await root.rows("SELECT index_name, state FROM system.indexes WHERE state <> 'ready' ORDER BY 1");
      assert.deepEqual(
        rows,
        names.map((name) => [name, 'rebuilding']),
      );
    }, 60_000);
  async function checkLookups(unused: string[]): Promise<void> {
    for (const [index, condition, ids] of lookups) {
      const sql = `SELECT id FROM old10.t WHERE ${condition}`;
      assert.deepEqual((await root.rows(sql)).flat(), ids, sql);
      assert.equal(String(await root.rows(`EXPLAIN ${sql}`)).includes(index), !unused.includes(index), sql);
    }
  }
  const duplicate = "INSERT INTO old10.t VALUES (4, '0.1234567890120', NULL)";
  const upsert = `${duplicate} ON CONFLICT ((s::NUMERIC * 1000)) DO NOTHING`;

  // No build can finish yet.
  execFileSync('tar', ['-xzf', fileURLToPath(new URL('../data/format10.tar.gz', import.meta.url)), '-C', server.dir]);
  await runJob(`RESTORE DATABASE old10 FROM '${server.dir}/format10'`);
  const outdated = [
    'by_char',
    'by_constant',
    'by_default',
    'by_positive',
    'by_product',
    'by_text',
    'by_tiny',
    'by_varchar',
  ];
  await untilRebuilding(outdated);
  await checkLookups(outdated);
  for (const sql of [duplicate, upsert, "UPDATE old10.t SET s = '1.50' WHERE id = 1"]) {
    await root.fail(sql, undefined, /"by_product" accepts no new keys/);
  }
  await root.all(`UPDATE old10.t SET d = 7 WHERE id = 1; DELETE FROM old10.t WHERE id = 10;
    INSERT INTO old10.t VALUES (5, NULL, 5)`);
  await runJob(`BACKUP DATABASE old10 TO '${server.dir}/rebuilding'`);

  // The builds continue after a restart, and after a restore. The index with duplicates is kept.
  delete env.KALAMDB_FAULT;
  for (const resume of [
    () => server.restart(),
    () => runJob(`RESTORE DATABASE old10 FROM '${server.dir}/rebuilding'`),
  ]) {
    await resume();
    await untilRebuilding(['by_tiny']);
    await eventually(() => assert.match(server.log(), /not built yet: could not create unique index \\?"by_tiny/));
    await checkLookups([]);
    await root.fail(duplicate, undefined, /violates unique constraint "by_product"/);
    await root.ok(upsert);
  }

  await root.ok('DELETE FROM old10.duplicates WHERE id = 1');
  await server.restart(); // instead of waiting for the next attempt
  await untilRebuilding([]);
  await root.fail("INSERT INTO old10.duplicates VALUES (1, '0.00000000001')", undefined, /violates unique/);
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found$/);
});
