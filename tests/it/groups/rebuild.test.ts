// Tests "Recover group 0" in docs/operating/scale-out-recovery.md.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { assertSameData, recover } from '../lib/cluster.js';
import { flush } from '../lib/cold.js';
import {
  LOST,
  READ,
  recoverNode,
  runJob,
  saveCopy,
  start,
  startNode,
  untilIds,
  untilProblem,
} from '../lib/group_recovery.js';
import { addGroup, launchGroup, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf, startEightShards } from '../lib/moves.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Receiver, soon } from '../lib/webhooks.js';

const SHARED = 'CREATE SHARED TABLE a.s (id INT PRIMARY KEY, body TEXT); INSERT INTO a.s VALUES (1)';
const untilShared = (node: Server, ids: number[]) =>
  soon(async () => assert.deepEqual((await node.root().rows('SELECT id FROM a.s ORDER BY id')).flat(), ids));
const addressOf = async (node: Server) =>
  String(await soon(() => node.root().value('SELECT rpc_addr FROM system.cluster WHERE is_self')));
const lostShards = async (root: Client) =>
  (await root.rows("SELECT shard_id FROM system.shards WHERE state = 'lost' ORDER BY 1")).flat();

async function lose(node: Server): Promise<void> {
  await node.kill();
  rmSync(node.dataDir, { recursive: true });
}

/** Replaces the only server of group 0 with an empty one, which rebuilds the group. */
async function rebuild(zero: Server, contact: Server): Promise<void> {
  await lose(zero);
  await recoverNode(zero, '--from', await addressOf(contact));
}

/** Starts three groups, of which group 2 has Ann and lacks the second row of the SHARED table. */
async function startWithLag(t: TestContext, faultInTwo = '') {
  const started = await start(t);
  const { cluster, zero, one, root, ann, move } = started;
  const [two] = await addGroup(cluster);
  await root.all(SHARED);
  await root.all('CREATE TOPIC a.wake; ALTER TOPIC a.wake ADD SOURCE a.t ON INSERT');
  await move(2);
  await untilShared(two, [1]);
  await flush(root, 'a.t');
  await ann.ok('INSERT INTO a.t VALUES (2, 2)');
  await two.stop();
  await root.ok('INSERT INTO a.s VALUES (2)');
  await untilShared(one, [1, 2]);
  await zero.kill();
  two.arm(faultInTwo);
  return { ...started, two };
}

test('group 0 is rebuilt from another group after all of its servers are lost', async (t) => {
  const { zero, one, root, ann, shard, move } = await start(t);
  await root.all(SHARED);
  await move(1);
  await untilShared(one, [1]);
  await zero.kill();
  assert.match(recover(zero, '--from', await addressOf(one)).text, /is not empty/);

  await rebuild(zero, one);
  await untilShared(zero, [1]);
  await untilIds(await soon(() => zero.login('ann')), [1]);
  await untilIds(through(one, ann), [1]);
  await soon(() => root.ok('INSERT INTO a.s VALUES (2) ON CONFLICT DO NOTHING'));
  await untilShared(one, [1, 2]);
  assert.deepEqual(
    await lostShards(root),
    [0, 1, 2, 3, 4, 5, 6, 7].filter((n) => n !== shard),
  );
});

test('a rebuilt group 0 restores its shards, runs connectors, and can be rebuilt again', {
  list: 'qualify',
}, async (t) => {
  const { cluster, zero, one, root, ann, move } = await start(t);
  const receiver = await Receiver.start(t);
  const backup = `${makeTempDir()}/all`;
  await (await zero.createUser('bob')).ok('INSERT INTO a.t VALUES (9, 9)');
  await root.all(SHARED);
  await flush(root, 'a.s');
  await root.ok(`CREATE CONNECTOR a.hook FROM TABLE a.s TO WEBHOOK '${receiver.url}' WITH (private = true)`);
  await move(1);
  assert.equal((await runJob(root, `BACKUP DATABASE TO '${backup}'`)).status, 'completed');

  await rebuild(zero, one);
  await untilShared(zero, [1]);
  const bob = await zero.login('bob');
  await bob.fail5xx(READ, LOST);
  assert.equal((await runJob(root, `RESTORE SHARDS FROM '${backup}'`)).status, 'completed');
  await untilIds(bob, [9]);
  await root.ok('INSERT INTO a.s VALUES (2)');
  assert.equal((await receiver.until(1))[0].data.row.id, 2);
  await root.ok('CREATE INDEX by_n ON a.t (n, id)');
  await untilShared(one, [1, 2]);

  await rebuild(zero, one);
  await untilShared(zero, [1, 2]);
  await addGroup(cluster);
  await move(2);
  await untilIds(ann, [1]);
});

test('three servers at new addresses replace group 0', { list: 'qualify' }, async (t) => {
  const cluster = await startGroups([3, 3], { 'cluster.election_timeout_ms': 2000 });
  t.after(() => stopGroups(cluster));
  const [[zero], others] = cluster.groups;
  await zero.root().all(`CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY); ${SHARED}`);
  const ann = await zero.createUser('ann');
  await ann.ok('INSERT INTO a.t VALUES (1)');
  await zero.root().ok(`CLUSTER MOVE SHARD ${await shardOf(zero.root(), 'ann')} TO GROUP 1`);
  await Promise.all(cluster.groups[0].map(lose));

  const nodes = await launchGroup(cluster, 0, 3);
  cluster.groups[0] = nodes;
  await Promise.all(nodes.map(lose));
  await recoverNode(nodes[1], '--from', await addressOf(others[2]));
  await Promise.all([nodes[0].start(), nodes[2].start()]);
  for (const node of [...nodes, ...others]) {
    await untilShared(node, [1]);
    await untilIds(through(node, ann), [1]);
  }
  await soon(() => others[0].root().ok('INSERT INTO a.s VALUES (2) ON CONFLICT DO NOTHING'));
  await untilShared(others[1], [1, 2]);
  await assertSameData(nodes);
});

test('an encrypted group 0 is rebuilt', { list: 'qualify' }, async (t) => {
  const cluster = await startEightShards({ 'encryption.master_key': `hex:${'07'.repeat(32)}` });
  t.after(() => stopGroups(cluster));
  const [[zero]] = cluster.groups;
  const [one] = await addGroup(cluster);
  await zero.root().all(`CREATE NAMESPACE a; ${SHARED}`);
  await flush(zero.root(), 'a.s');
  await untilShared(one, [1]);
  await rebuild(zero, one);
  await untilShared(zero, [1]);
  await zero.createUser('ann');
});

test('a survivor obtains the commits that it lacks, and keeps only the shards that it has', {
  list: 'qualify',
}, async (t) => {
  const { zero, one, root, ann, move } = await start(t);
  const [bob, cy] = [await zero.createUser('bob'), await zero.createUser('cy')];
  const cyShard = await shardOf(root, 'cy');
  await root.ok('CREATE USER TABLE a.u (id INT PRIMARY KEY, x INT)');
  await bob.ok('INSERT INTO a.u VALUES (1, 5)');
  await root.ok(`CLUSTER MOVE SHARD ${cyShard} TO GROUP 1`);
  const rollBack = await saveCopy(zero);
  await move(1);
  await ann.ok('DELETE FROM a.t WHERE true');
  await soon(() => root.ok(`CLUSTER MOVE SHARD ${cyShard} TO GROUP 0`));
  await root.ok('CREATE UNIQUE INDEX by_x ON a.u (x)');
  await root.all(SHARED);
  await untilShared(one, [1]);

  await rollBack();
  await untilShared(zero, [1]);
  assert.deepEqual(await lostShards(root), [cyShard]);
  await through(zero, await zero.login(cy.user!)).fail5xx(READ, LOST);
  await (await zero.login('bob')).fail('INSERT INTO a.u VALUES (2, 5)', undefined, /by_x/);
  await move(0);
  await untilIds(await zero.login('ann'), []);
});

test('a shard of a survivor is lost if it has the rows of an erased user', { list: 'qualify' }, async (t) => {
  const { zero, one, root, shard } = await start(t);
  const rollBack = await saveCopy(zero);
  await soon(() => root.ok("DROP USER 'ann' IMMEDIATELY"));
  await soon(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  await root.all(SHARED);
  await untilShared(one, [1]);
  await rollBack();
  await untilShared(zero, [1]);
  assert.deepEqual(await lostShards(root), [shard]);
  await root.ok(`CLUSTER RESET SHARD ${shard}`);
  await untilIds(await zero.recreateUser('ann'), []);
});

for (const [sql, nLost] of [
  ['INSERT INTO a.s VALUES (3)', 0],
  ["CREATE USER 'bob' WITH PASSWORD 'SecureKey123!' ROLE 'user'", 1],
  ['CREATE USER TABLE a.u (id INT PRIMARY KEY)', 8],
] as const) {
  test(`an earlier copy that has run ${sql} is recovered`, { list: 'qualify' }, async (t) => {
    const { zero, one, root } = await start(t);
    await root.all(SHARED);
    const rollBack = await saveCopy(zero, startNode);
    await soon(() => root.ok('INSERT INTO a.s VALUES (2)'));
    await untilShared(one, [1, 2]);
    await one.stop();
    await rollBack();
    await soon(() => root.ok(sql));
    await one.start();
    await untilProblem(one, /Raft group 0 is suspended/);

    await zero.stop();
    await recoverNode(zero);
    await untilShared(zero, [1, 2]);
    await untilShared(one, [1, 2]);
    assert.equal((await lostShards(root)).length, nLost);
  });
}

for (const [name, fault, faultInTwo] of [
  ['without a crash', '', ''],
  ['after group 0 has crashed in the survey', 'groups.promised:1!', ''],
  ['after both have crashed in their copies', 'groups.copy:1!', 'groups.copy:1!'],
  ['after both have crashed without any global keys', 'groups.cleared:1!', 'groups.cleared:1!'],
] as const) {
  test(`a group that is behind copies the global data again, ${name}`, { list: 'qualify' }, async (t) => {
    const { zero, two, root, ann } = await startWithLag(t, faultInTwo);
    await two.start();
    zero.arm(fault);
    await rebuild(zero, two);
    for (const node of [fault && zero, faultInTwo && two].filter((node) => node !== '')) {
      await soon(() => assert.ok(!node.alive()));
      node.arm('');
      await node.start();
    }
    await untilShared(two, [1, 2]);
    await untilIds(through(two, ann), [1, 2]);
    await root.ok('INSERT INTO a.s VALUES (3)');
    await untilShared(two, [1, 2, 3]);
  });
}

test('the recovery waits for an offline group until it is removed', { list: 'qualify' }, async (t) => {
  const { zero, one, two, root, shard } = await startWithLag(t);
  await rebuild(zero, one);
  await soon(() => assert.match(zero.log(), /group 2 has not responded/));
  await root.fail5xx('SELECT id FROM a.s', /group 0 is suspended/);
  await root.fail('CLUSTER REMOVE GROUP 1 FORCE', undefined, /may be online/);
  await soon(() => root.ok('CLUSTER REMOVE GROUP 2 FORCE'));
  await untilShared(zero, [1, 2]);
  assert.deepEqual(await root.rows('SELECT group_id FROM system.raft_groups ORDER BY 1'), [[0], [1]]);
  assert.ok((await lostShards(root)).includes(shard));
  await two.start();
  await soon(() => two.root().fail5xx('SELECT 1', /suspended, because it was removed/));
});

test('a group 0 that still works is not replaced', { list: 'qualify' }, async (t) => {
  const { cluster, one, root } = await start(t);
  const [other] = await launchGroup(cluster, 0, 1);
  t.after(() => other.stop());
  await rebuild(other, one);
  await soon(() => assert.match(other.log(), /group 1 still reaches the former servers of group 0/));
  await root.all(SHARED);
  await untilShared(one, [1]);
});

test('groups that have followed different histories are not merged', { list: 'qualify' }, async (t) => {
  const { cluster, zero, one, root } = await start(t);
  const [two] = await addGroup(cluster);
  await root.all(SHARED);
  await untilShared(two, [1]);
  await two.stop();
  const rollBack = await saveCopy(zero, startNode);
  await soon(() => root.ok('INSERT INTO a.s VALUES (2)'));
  await untilShared(one, [1, 2]);
  await one.stop();
  await rollBack();
  await two.start();
  await soon(() => root.ok('INSERT INTO a.s VALUES (3)'));
  await untilShared(two, [1, 3]);

  await zero.stop();
  await one.start();
  await recoverNode(zero);
  await soon(() => assert.match(zero.log(), /groups 1 and 2 have conflicting global data/));
  await two.stop();
  await soon(() => root.ok('CLUSTER REMOVE GROUP 2 FORCE'));
  await untilShared(zero, [1, 2]);
});

test('a group from another history does not count as behind', { list: 'qualify' }, async (t) => {
  const { cluster, zero, one, root } = await start(t);
  const [two] = await addGroup(cluster);
  await root.all(SHARED);
  await untilShared(two, [1]);
  await two.stop();
  const rollBack = await saveCopy(zero, startNode);
  await soon(() => root.ok('INSERT INTO a.s VALUES (2) ON CONFLICT DO NOTHING'));
  await untilShared(one, [1, 2]);
  await one.stop();
  await rollBack();
  await two.start();
  const ids = [1];
  for (let id = 3; id < 20; id++) {
    await soon(() => root.ok(`INSERT INTO a.s VALUES (${id}) ON CONFLICT DO NOTHING`));
    ids.push(id);
    await untilShared(two, ids);
  }

  await zero.kill();
  await one.start();
  await rebuild(zero, two);
  await soon(() => assert.match(zero.log(), /group 1 has global data from another history/));
  await one.stop();
  await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
  await untilShared(zero, ids);
});

test('a shard of a survivor is lost if it has missed a restore', { list: 'qualify' }, async (t) => {
  const { zero, one, root, shard } = await start(t);
  const backup = `${makeTempDir()}/all`;
  await runJob(root, `BACKUP DATABASE TO '${backup}'`);
  const rollBack = await saveCopy(zero);
  await soon(() => root.ok(READ));
  assert.equal((await runJob(root, `RESTORE USER 'ann' FROM '${backup}'`)).status, 'completed');
  await root.all(SHARED);
  await untilShared(one, [1]);
  await rollBack();
  await untilShared(zero, [1]);
  assert.deepEqual(await lostShards(root), [shard]);
});

test('a group of three that is behind copies the global data again', { list: 'qualify' }, async (t) => {
  const { cluster, zero, one, root, ann, move } = await start(t);
  const nodes = await addGroup(cluster, 3, { config: { 'cluster.election_timeout_ms': 2000 } });
  await root.all(SHARED);
  await move(2);
  await Promise.all(nodes.map((node) => node.kill()));
  await root.ok('INSERT INTO a.s VALUES (2)');
  await untilShared(one, [1, 2]);
  await rebuild(zero, one);
  await Promise.all(nodes.map(startNode));
  for (const node of nodes) {
    await untilShared(node, [1, 2]);
    await untilIds(through(node, ann), [1]);
  }
  await assertSameData(nodes);
});
