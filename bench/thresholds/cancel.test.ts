// Checks how soon a statement stops at its timeout, and how it delays others until then.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { eventually, sleep } from '../../tests/it/lib/random.js';
import { endless, slowIndex, startWithLargeTables, workloads } from '../../tests/it/lib/slow_statements.js';

const server = await startWithLargeTables();
const root = server.root();
after(() => server.stop());

async function durationMs(action: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await action();
  return performance.now() - start;
}
const timesOut = (sql: string, ms: number) =>
  root.fail(`SET statement_timeout = ${ms}; ${sql}`, 'SQL_EXECUTION_ERROR', /statement timeout$/);

for (const [name, sql] of [...workloads, ['CREATE INDEX', `CREATE ${slowIndex}`]]) {
  test(`${name} stops within three seconds, and then uses no CPU time`, async () => {
    const ms = await durationMs(() => timesOut(sql, 300));
    assert.ok(ms < 3000, `${ms} ms`);
    await eventually(async () => {
      const before = server.cpuMs();
      await sleep(200);
      assert.ok(server.cpuMs() - before < 80);
    }, 10_000);
    const nextMs = await durationMs(() => root.ok('SELECT count(*) FROM c.t a JOIN c.into_me b ON a.id = b.id'));
    assert.ok(nextMs < 5000, `the next statement took ${nextMs} ms`);
  });
}

test('a slow statement times out without blocking other statements', async () => {
  const slow = durationMs(() => timesOut(`SELECT count(*) ${endless}`, 3000));
  let others = 0;
  for (const end = performance.now() + 2000; performance.now() < end; others++) {
    await root.ok('SELECT v FROM c.t WHERE id = 5');
    await sleep(5); // yields the CPU to the slow statement
  }
  assert.ok(others > 100, `only ${others} short statements in two seconds during a slow one`);
  assert.ok((await slow) < 10_000);
});
