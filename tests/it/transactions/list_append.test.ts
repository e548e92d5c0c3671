// Checks that concurrent list-append transactions are strictly serializable (see lib/list_append.ts). The weaker levels
// of PostgreSQL validate the checker. cluster/faults runs the same workload during kills and network partitions.
//
// Options: { singleGroup: 'routing' }
// Also in test-long: checkers
import assert from 'node:assert/strict';
import { startOneOrThree } from '../lib/cluster.js';
import { flush } from '../lib/cold.js';
import { findAnomalies, ListAppend, type Transaction } from '../lib/list_append.js';
import { Postgres } from '../lib/pg.js';
import { eventually, quick, scaled, seeded } from '../lib/random.js';
import { test } from '../lib/test.js';
import { type Address, Wire } from '../lib/wire.js';

const CLIENTS = 6;
const random = seeded('list append');

/** Runs `count` transactions on a new table, and returns the anomalies. One client calls `sometimes` between them. */
async function run(addresses: Address[], level: string, count: number, sometimes?: () => Promise<unknown>) {
  const wire = await Wire.connect(addresses[0], { user: 'postgres' });
  await wire.rows(`DROP TABLE IF EXISTS lists, list_requests; ${ListAppend.SCHEMA}`).finally(() => wire.close());
  const lists = new ListAppend(random, 'postgres', level);
  await Promise.all(
    Array.from({ length: CLIENTS }, async (_, i) => {
      const transact = lists.client(addresses[i % addresses.length]);
      for (let n = 0; n < count / CLIENTS; n++) {
        await transact();
        if (i === 0 && n % 200 === 100) await sometimes?.();
      }
    }),
  );
  const anomalies = await lists.finish(addresses[0]);
  console.log(`${level}: ${lists.count('committed')} of ${lists.history.length} transactions committed`);
  assert.equal(lists.count('unknown'), 0);
  assert.ok(lists.count('committed') > count / 5);
  return anomalies;
}

test('the checker detects stale reads, and lost, aborted and repeated writes', () => {
  const check = (outcome: Transaction['outcome'], read: number[], final: number[]) => {
    const writer: Transaction = { operations: [{ key: 0, append: 1 }], outcome, start: 0, end: 1 };
    const reader: Transaction = { operations: [{ key: 0, read }], outcome: 'committed', start: 2, end: 3 };
    return Object.keys(findAnomalies([writer, reader], new Map([[0, final]]))).join();
  };
  assert.equal(check('committed', [1], [1]), '');
  assert.equal(check('unknown', [], [1]), '');
  assert.equal(check('unknown', [], []), '');
  assert.equal(check('committed', [], [1]), 'real time');
  assert.equal(check('committed', [], []), 'lost write');
  assert.equal(check('aborted', [1], [1]), 'aborted write');
  assert.equal(check('aborted', [1], []), 'read of an uncommitted state');
  assert.equal(check('committed', [1, 1], [1, 1]), 'duplicate or unknown element');
});

test("the checker finds the anomalies of PostgreSQL's isolation levels", { list: 'test-long' }, async (t) => {
  const postgres = await Postgres.start(['deadlock_timeout=10']);
  t.after(() => postgres.stop());
  const names = async (level: string) => Object.keys(await run([postgres.socket], level, 1200));
  await eventually(async () => assert.deepEqual(await names('read committed'), ['G-single']));
  await eventually(async () => assert.deepEqual(await names('repeatable read'), ['G2']));
  // PostgreSQL does not promise the real-time order.
  assert.match((await names('serializable')).join(), /^(real time)?$/);
});

test('list-append histories are strictly serializable', async (t) => {
  const nodes = await startOneOrThree();
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const leader = nodes.at(-1)!;
  await leader.createUser('postgres', 'dba');
  const count = quick ? 1200 : scaled(3000);
  assert.deepEqual(await run(nodes, 'serializable', count), {});
  assert.deepEqual(await run(nodes, 'repeatable read', count, () => flush(leader.root(), 'default.lists')), {});
});
