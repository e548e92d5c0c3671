// Checks how soon a statement stops at a timeout or after its client's disconnect, and how it delays others.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { eventually, sleep } from '../../tests/it/lib/random.js';
import {
  beginRequest,
  endless,
  endlessTransaction,
  slowIndex,
  startWithLargeTables,
  startWithShortTransactions,
  workloads,
} from '../../tests/it/lib/slow_statements.js';
import { durationMs } from './duration.js';

const server = await startWithLargeTables();
const root = server.root();
after(() => server.stop());

const timesOut = (sql: string, ms: number) =>
  root.fail(`SET statement_timeout = ${ms}; ${sql}`, 'SQL_EXECUTION_ERROR', /statement timeout$/);

/** Asserts that the server stops using CPU time within six seconds, and then serves a join in DuckDB within five. */
async function assertStopped(): Promise<void> {
  await eventually(async () => {
    const before = server.cpuMs();
    await sleep(200);
    const ms = server.cpuMs() - before;
    assert.ok(ms < 80, `still ${ms} ms of CPU time in 200 ms`);
  }, 6000);
  const nextMs = await durationMs(() => root.ok('SELECT count(*) FROM c.t a JOIN c.into_me b ON a.id = b.id'));
  assert.ok(nextMs < 5000, `the next statement took ${nextMs} ms`);
}

for (const [name, sql] of [...workloads, ['CREATE INDEX', `CREATE ${slowIndex}`]]) {
  test(`${name} stops within three seconds, and then uses no CPU time`, async () => {
    const ms = await durationMs(() => timesOut(sql, 300));
    assert.ok(ms < 3000, `${ms} ms`);
    await assertStopped();
  });

  test(`${name} stops within six seconds of its client's disconnect`, async () => {
    const request = beginRequest(server, sql);
    await request.reaches(/running|waiting/);
    await sleep(300);
    assert.equal(request.leave(name.length % 2 === 0 ? 'end' : 'reset'), 0, 'the statement has finished');
    await assertStopped();
  });
}

test('a transaction that exceeds its timeout stops within five seconds', async () => {
  await using short = await startWithShortTransactions();
  const ms = await durationMs(() => short.root().fail(endlessTransaction, 'SQL_EXECUTION_ERROR', /time/));
  assert.ok(ms < 5000, `${ms} ms`);
});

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
