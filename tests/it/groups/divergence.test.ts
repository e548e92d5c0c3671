// Groups that start from an earlier copy of their data or with none, without --cluster-recover.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { LOST, READ, recoverNode, saveCopy, start, startNode, untilIds, untilProblem } from '../lib/group_recovery.js';
import { through } from '../lib/groups.js';
import { test } from '../lib/test.js';
import { soon } from '../lib/webhooks.js';

for (const [list, name, nWrites] of [
  [undefined, 'is behind another group', 0],
  ['qualify', 'has reused the feed positions of another group', 30],
] as const) {
  test(`an earlier copy of group 0 is suspended if it ${name}`, { list }, async (t: TestContext) => {
    const { zero, one, root, ann, move } = await start(t);
    await root.ok('CREATE SHARED TABLE a.s (id INT PRIMARY KEY)');
    const rollBack = await saveCopy(zero, startNode);
    await move(1);
    await untilIds(through(one, ann), [1]);
    await one.stop();
    await rollBack();
    for (let id = 0; id < nWrites; id++) {
      await soon(() => root.ok(`INSERT INTO a.s VALUES (${id}) ON CONFLICT DO NOTHING`));
    }

    await one.start();
    await untilProblem(one, /Raft group 0 is suspended/);
    await through(one, ann).ok('INSERT INTO a.t VALUES (2, 2)');
    await one.stop();
    await zero.restart();
    await soon(() => ann.fail5xx(READ, /group 0 is suspended, because it has lost commits/));
  });
}

test('an earlier copy of another group marks a shard as lost that it gains without its data', {
  list: 'qualify',
}, async (t) => {
  const { one, root, ann, shard, move } = await start(t);
  const rollBack = await saveCopy(one, startNode);
  await move(1);
  await rollBack();
  await untilProblem(one, /1 shard\(s\) are lost/);
  await through(one, ann).fail5xx(READ, LOST);
  await soon(() => root.ok(`CLUSTER RESET SHARD ${shard}`));
  await untilIds(ann, []);
});

for (const sql of ['CREATE UNIQUE INDEX by_x ON a.u (x)', 'BEGIN; CREATE UNIQUE INDEX by_x ON a.u (x); COMMIT']) {
  test(`an earlier copy of another group is suspended if it has missed ${sql}`, { list: 'qualify' }, async (t) => {
    const { one, root, ann, move } = await start(t);
    await root.ok('CREATE USER TABLE a.u (id INT PRIMARY KEY, x INT)');
    await ann.ok('INSERT INTO a.u VALUES (1, 5)');
    await move(1);
    const rollBack = await saveCopy(one, startNode);
    await untilIds(ann, [1]);
    await root.all(sql);
    await rollBack();
    await soon(() => through(one, ann).fail5xx(READ, /group 1 is suspended, because it has lost commits/));

    await one.stop();
    await recoverNode(one);
    await untilIds(ann, [1]);
    assert.deepEqual(await ann.rows('SELECT id FROM a.u WHERE x = 5'), [[1]]);
    await ann.fail('INSERT INTO a.u VALUES (2, 5)', undefined, /by_x/);
  });
}

for (const sharding of [true, false]) {
  test(`a new database at the address of group 0 counts as offline, with sharding = ${sharding}`, {
    list: 'qualify',
  }, async (t) => {
    const { zero, one, ann, move } = await start(t);
    await move(1);
    const restore = await saveCopy(zero, startNode);
    await zero.kill();
    rmSync(zero.dataDir, { recursive: true });
    zero.configure({ 'cluster.sharding': sharding });
    await zero.start();

    await untilProblem(one, /Raft group 0 has another database/);
    if (sharding) {
      await untilProblem(zero, /Raft group 1 of another database/);
    }
    await through(one, ann).ok('INSERT INTO a.t VALUES (2, 2)');
    await one.root().fail5xx('CREATE NAMESPACE b', /group 0/);
    assert.deepEqual(await zero.root().rows("SELECT nspname FROM pg_namespace WHERE nspname = 'b'"), []);

    await restore();
    await soon(() => one.root().ok('CREATE NAMESPACE IF NOT EXISTS b'));
    await untilIds(ann, [1, 2]);
  });
}
