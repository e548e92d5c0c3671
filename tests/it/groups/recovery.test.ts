// Tests the procedures of docs/operating/scale-out-recovery.md for groups other than 0.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { Streams } from '../lib/durable.js';
import { erase } from '../lib/erasure.js';
import { filesBelow } from '../lib/files.js';
import {
  LOST,
  READ,
  recoverNode,
  runJob,
  runSection,
  saveCopy,
  start,
  startNode,
  untilIds,
} from '../lib/group_recovery.js';
import { addGroup, launchGroup, through, untilActive } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { makeTempDir } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Receiver, soon } from '../lib/webhooks.js';
import { Socket } from '../lib/ws.js';

test('recovered groups serve nothing until they have reached each other', async (t) => {
  const { zero, one, root, ann, move } = await start(t);
  await move(1);
  await root.fail("RESTORE SHARDS FROM 'x'", undefined, /no lost shards/);
  await root.fail('CLUSTER RESET SHARD 1', undefined, /shard 1 is not lost/);
  await root.fail('CLUSTER REMOVE GROUP 1 FORCE', undefined, /may be online/);
  await Promise.all([zero.kill(), one.kill()]);

  await recoverNode(one);
  await through(one, ann).fail5xx(READ, /group 1 is suspended, because it was recovered/);
  for (const probe of ['ready', 'leader']) {
    const response = await fetch(`${one.url}/health/${probe}`);
    assert.deepEqual([response.status, await response.json()], [503, { status: 'suspended' }]);
  }
  await one.kill();
  await recoverNode(zero);
  await root.fail5xx('CREATE NAMESPACE b', /group 0 is suspended, because it was recovered/);

  await one.start();
  await untilIds(ann, [1]);
  await move(0);
  await untilIds(through(one, ann), [1]);
});

test('a group of three is recovered, and receives new members', { list: 'qualify' }, async (t) => {
  const { cluster, one, ann, move } = await start(t, 3);
  await move(1);
  await soon(() => through(one, ann).ok(READ));
  const [, ...lost] = cluster.groups[1];
  await Promise.all(cluster.groups[1].map((node) => node.kill()));
  await recoverNode(one);
  for (const node of lost) {
    rmSync(node.dataDir, { recursive: true });
    await node.start();
    await untilIds(through(node, ann), [1]);
  }
});

test('a shard is lost if the recovery has lost its copy', { list: 'qualify' }, async (t) => {
  const { zero, one, root, ann, shard, move } = await start(t);
  const rollBack = await saveCopy(one);
  await move(1);
  await rollBack();
  await soon(() => ann.fail5xx(READ, LOST));
  assert.deepEqual(await root.rows("SELECT shard_id FROM system.shards WHERE state = 'lost'"), [[shard]]);
  assert.match(String(await root.rows('SELECT * FROM system.problems')), /shards_lost/);
  runSection(zero, 'Reset a lost shard', { 7: String(shard) });
  await untilIds(ann, []);
  await ann.ok('INSERT INTO a.t (n) VALUES (1)');
});

test('a recovered group does not serve a shard that it has given away', { list: 'qualify' }, async (t) => {
  const { one, root, ann, move } = await start(t);
  await move(1);
  const rollBack = await saveCopy(one);
  await move(0);
  await ann.ok('INSERT INTO a.t VALUES (2, 2)');
  await rollBack();
  assert.deepEqual(await soon(() => through(one, ann).rows(READ)), [[1], [2]]);
  await ann.ok('DELETE FROM a.t WHERE id = 1');
  await root.ok('CREATE NAMESPACE b');
  await move(1);
  await untilIds(through(one, ann), [2]);
});

test('a recovered group rebuilds the indexes that it has lost', { list: 'qualify' }, async (t) => {
  const { one, root, ann, move } = await start(t);
  await root.ok('CREATE USER TABLE a.u (id INT PRIMARY KEY, x INT, y INT, z INT)');
  await move(1);
  await ann.ok('INSERT INTO a.u VALUES (1, 1, 1, 0)');
  await flush(root, 'a.u');
  await ann.ok('INSERT INTO a.u VALUES (2, 2, 2, 0)');
  const rollBack = await saveCopy(one);
  await soon(() => ann.ok('UPDATE a.u SET z = 2 WHERE id = 2'));
  await root.ok('CREATE UNIQUE INDEX by_z ON a.u (z)');
  await root.ok('CREATE INDEX by_x ON a.u (x)');
  await root.all('BEGIN; CREATE UNIQUE INDEX by_y ON a.u (y); COMMIT');
  await rollBack();

  await soon(() => assert.match(one.log(), /could not create unique index.*by_z/));
  await one.restart();
  await through(one, ann).fail5xx(READ, /group 1 is suspended/);
  await soon(async () => {
    assert.equal(await root.value('SELECT status FROM system.raft_groups WHERE group_id = 1'), 'suspended');
    assert.match(String(await root.rows('SELECT * FROM system.problems')), /group 1 is suspended/);
  });
  await root.ok('DROP INDEX a.by_z');
  await untilIds(ann, [1]);
  for (const id of [1, 2]) {
    assert.deepEqual(await ann.rows(`SELECT id FROM a.u WHERE x = ${id}`), [[id]]);
    await ann.fail(`INSERT INTO a.u VALUES (3, 3, ${id}, 3)`, undefined, /by_y/);
  }
});

test('a shard is lost if the recovery has lost its part of a restore', { list: 'qualify' }, async (t) => {
  const { one, root, ann, move } = await start(t);
  const backup = `${makeTempDir()}/all`;
  await move(1);
  await runJob(root, `BACKUP DATABASE TO '${backup}'`);
  await ann.ok('INSERT INTO a.t VALUES (2, 2)');
  const rollBack = await saveCopy(one);
  await untilIds(ann, [1, 2]);
  assert.equal((await runJob(root, `RESTORE DATABASE FROM '${backup}'`)).status, 'completed');
  await rollBack();
  await soon(() => ann.fail5xx(READ, LOST));
  await soon(async () => assert.ok(await root.value("SELECT 1 FROM system.shards WHERE state = 'lost'")));
  const attemptedAt = Date.now();
  assert.equal((await runJob(root, `RESTORE SHARDS FROM '${backup}'`)).status, 'completed');
  await untilIds(ann, [1]);

  // The restored shard has lost its idempotency keys.
  const path = `/v1/api/sql?key_age_s=${Math.floor((Date.now() - attemptedAt) / 1000)}`;
  const retry = await ann.post(path, { sql: 'INSERT INTO a.t VALUES (3, 3)' }, { 'idempotency-key': 'earlier' });
  assert.equal((await retry.json()).error?.sqlstate, '25006');
});

test("a recovery that has lost the rows of CREATE TABLE AS keeps the user's other rows", {
  list: 'qualify',
}, async (t) => {
  const { zero, one, root, ann, move } = await start(t);
  const dba = await zero.createUser('bob', 'dba');
  const shard = await shardOf(root, 'bob');
  await move(1);
  await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  await dba.ok('CREATE USER TABLE a.kept AS SELECT 1 AS id');
  const rollBack = await saveCopy(one);
  await untilIds(ann, [1]);
  await dba.ok('CREATE USER TABLE a.copy AS SELECT 1 AS id');
  await rollBack();
  await soon(async () => assert.deepEqual(await dba.rows('SELECT id FROM a.copy'), []));
  assert.deepEqual(await dba.rows('SELECT id FROM a.kept'), [[1]]);
  await untilIds(ann, [1]);
});

test('a recovery keeps the shards of a group that has its part of a restore', { list: 'qualify' }, async (t) => {
  const { one, root, ann, move } = await start(t);
  const backup = `${makeTempDir()}/all`;
  await move(1);
  await runJob(root, `BACKUP DATABASE TO '${backup}'`);
  assert.equal((await runJob(root, `RESTORE DATABASE FROM '${backup}'`)).status, 'completed');
  const rollBack = await saveCopy(one);
  await untilIds(ann, [1]);
  await root.ok('CREATE INDEX by_n ON a.t (n, id)');
  await rollBack();
  await untilIds(ann, [1]);
});

test('a group copies the global data again if it has missed more than the retained feed', {
  list: 'qualify',
}, async (t) => {
  const { one, root, ann, move } = await start(t);
  await root.ok('CREATE SHARED TABLE a.s (id INT PRIMARY KEY, body TEXT)');
  await move(1);
  const rollBack = await saveCopy(one);
  for (let id = 0; id < 140; id++) {
    await root.ok(`INSERT INTO a.s VALUES (${id}, repeat('x', 500000))`);
  }
  await soon(async () => assert.equal(Number(await one.root().value('SELECT count(*) FROM a.s')), 140));
  // The largest row exceeds the retained size again, so group 0 commits it and then a trim of the confirmed entries.
  const commits = async () =>
    Number(await root.value("SELECT metric_value FROM system.stats WHERE metric_name = 'commits_total'"));
  const before = await commits();
  await root.ok("INSERT INTO a.s VALUES (-1, repeat('x', 600000))");
  await soon(async () => assert.ok((await commits()) >= before + 2));
  await rollBack();
  await soon(async () => assert.equal(Number(await one.root().value('SELECT count(*) FROM a.s')), 141));
  assert.match(one.log(), /will copy the global data again/);
  await untilIds(through(one, ann), [1]);
});

test('an erasure removes the rows that a recovery has brought back', { list: 'qualify' }, async (t) => {
  const { cluster, zero, one, root, move } = await start(t);
  await move(1);
  runSection(zero, 'Recover a group');
  const [two] = await addGroup(cluster);
  await two.stop();
  const rollBack = await saveCopy(one);
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await soon(async () => assert.equal(await root.value('SELECT outstanding FROM system.erasures'), 'group 2'));
  await rollBack();
  await untilActive([one], 1);
  await two.start();
  await zero.restart(); // skips the pause between passes
  await soon(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  assert.deepEqual(await (await zero.recreateUser('ann')).rows(READ), []);
});

test('an erasure removes the files of a lost shard', { list: 'qualify' }, async (t) => {
  const { cluster, one, root, move } = await start(t);
  const files = () => filesBelow(String(cluster.config['storage.local_url'])).filter((path) => path.includes('/ann/'));
  await move(1);
  await flush(root, 'a.t');
  await one.kill();
  await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
  assert.notDeepEqual(files(), []);
  await erase(root, 'ann');
  assert.deepEqual(files(), []);
});

/** Loses a shard whose user has files in two storages that no table uses. `storages` lists those that still have some. */
async function loseFiles(t: TestContext) {
  const { one, root, ann, shard, move } = await start(t);
  const dir = makeTempDir();
  const storages = () => [...new Set(filesBelow(dir).flatMap((path) => /(by_\w+)\/.*\/ann\//.exec(path)?.[1] ?? []))];
  await move(1);
  for (const [id, template] of [
    ['by_user', 'user/{userId}/{namespace}/{tableName}'],
    ['by_table', '{namespace}/{tableName}/{userId}'],
  ]) {
    await root.all(`CREATE STORAGE ${id} TYPE filesystem BASE_DIRECTORY '${dir}/${id}' USER_TABLES_TEMPLATE '${template}';
      CREATE USER TABLE a.${id} (id INT PRIMARY KEY) WITH (STORAGE_ID = '${id}')`);
    await ann.ok(`INSERT INTO a.${id} VALUES (1)`);
    await flush(root, `a.${id}`);
  }
  await one.kill();
  await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
  await root.all('ALTER TABLE a.by_user DISMISS BACKFILL; ALTER TABLE a.by_table DISMISS BACKFILL');
  await root.all('DROP TABLE a.by_user; DROP TABLE a.by_table; CREATE USER TABLE a.by_table (id INT)');
  assert.deepEqual(storages().sort(), ['by_table', 'by_user']);
  return { root, shard, storages };
}

test('an erasure searches the unused storages after a lost shard is reset', { list: 'qualify' }, async (t) => {
  const { root, shard, storages } = await loseFiles(t);
  await root.ok(`CLUSTER RESET SHARD ${shard}`);
  await erase(root, 'ann');
  assert.deepEqual(storages(), []);
  assert.equal(await root.value('SELECT outstanding FROM system.erasures'), null);
});

test("an erasure reports a dropped table's files after a lost shard is reset", { list: 'qualify' }, async (t) => {
  const { root, shard } = await loseFiles(t);
  await root.all(`DROP TABLE a.by_table; CLUSTER RESET SHARD ${shard}`);
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await soon(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  assert.equal(await root.value('SELECT outstanding FROM system.erasures'), 'by_table');
});

test('an erasure searches the unused storages for a lost shard, or reports them', { list: 'qualify' }, async (t) => {
  const { root, storages } = await loseFiles(t);
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await soon(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  assert.deepEqual(storages(), []);
  assert.equal(await root.value('SELECT outstanding FROM system.erasures'), 'by_table');
});

test('a group 0 from before its recovery is suspended', { list: 'qualify' }, async (t) => {
  const { zero, one, root, ann, move } = await start(t);
  await move(1);
  const startOldData = await saveCopy(zero, startNode);
  await zero.kill();
  await recoverNode(zero);
  await soon(() => root.ok('CREATE NAMESPACE IF NOT EXISTS b'));
  const namespaces = () => through(one, ann).rows("SELECT nspname FROM pg_namespace WHERE nspname ~ '^[bc]'");
  await soon(async () => assert.deepEqual(await namespaces(), [['b']]));
  await startOldData();
  await soon(() => root.fail5xx('CREATE NAMESPACE c', /group 0 is suspended.*replaced by a recovery/));
  assert.deepEqual(await namespaces(), [['b']]);
  await untilIds(through(one, ann), [1]);
});

// Group 1 crashes at the start of a task. A backup and a restore have two tasks each.
for (const [sql, task, error] of [
  ["BACKUP DATABASE TO '$2'", 4, /group 1 was removed during the backup/],
  ["RESTORE DATABASE FROM '$'", 3, /lost during the restore, so nothing was restored/],
  ["RESTORE USER 'ann' FROM '$'", 4, /lost during the restore, so its users were not restored/],
] as const) {
  test(`${sql} fails if its group is removed`, { list: 'qualify' }, async (t) => {
    const { one, root, ann, move } = await start(t, 1, '', `task.run:${task}!`);
    const backup = `${makeTempDir()}/all`;
    await move(1);
    await runJob(root, `BACKUP DATABASE TO '${backup}'`);
    const id = jobOf(await root.message(sql.replace('$', backup)))!;
    await soon(() => assert.ok(!one.alive()));
    await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
    const job = await awaitJob(root, id);
    assert.equal(job.status, 'failed');
    assert.match(JSON.stringify(job), error);
    await runJob(root, `RESTORE SHARDS FROM '${backup}'`);
    await untilIds(ann, [1]);
  });
}

test('writes for all users and DDL do not treat lost shards as empty', { list: 'qualify' }, async (t) => {
  const { zero, one, root, ann, move } = await start(t);
  const backup = `${makeTempDir()}/all`;
  const bob = await zero.createUser('bob');
  await bob.ok('INSERT INTO a.t VALUES (1, 1)');
  await ann.ok('INSERT INTO a.t VALUES (2, NULL)');
  await move(1);
  await runJob(root, `BACKUP DATABASE TO '${backup}'`);
  await ann.ok('DELETE FROM a.t WHERE id = 2');
  await root.ok('ALTER TABLE a.t ALTER n SET NOT NULL');
  await one.kill();

  // An UPDATE would wait for the group's backfill records before it starts its job.
  const write = root.sql('EXECUTE AS ALL USERS (INSERT INTO a.t SELECT id + 10, n + 1 FROM a.t)');
  const id = await soon(() => root.value("SELECT job_id FROM system.jobs WHERE message = 'Waiting for group 1'"));
  const pinned = await root.sql(
    `SET statement_timeout = 300; CLUSTER MOVE SHARD ${await shardOf(root, 'bob')} TO GROUP 1`,
  );
  assert.match(JSON.stringify(pinned.error), new RegExp(`until job ${id} has ended`));
  await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
  assert.match(String((await write).error?.message), /only the users of other shards were changed/);
  assert.deepEqual(await bob.rows('DELETE FROM a.t WHERE true RETURNING n'), [[1], [2]]);
  await root.ok('ALTER TABLE a.t DISMISS BACKFILL');

  for (const sql of [
    'ALTER TABLE a.t ADD CHECK (n > 5)',
    'BEGIN; ALTER TABLE a.t ADD CHECK (n > 5); COMMIT',
    'CREATE UNIQUE INDEX u ON a.t (n, id)',
    'CREATE USER TABLE a.u (id INT PRIMARY KEY); INSERT INTO a.u SELECT id FROM a.t; DROP TABLE a.t',
  ]) {
    assert.match(String((await root.sql(sql)).error?.message), /lost shards may have rows/, sql);
  }
  const restore = async () => JSON.stringify(await runJob(root, `RESTORE SHARDS FROM '${backup}'`));
  assert.match(await restore(), /table a\.t of user ..ann.*cannot be NULL/);
  await root.all("ALTER TABLE a.t ALTER n DROP NOT NULL; DROP USER 'ann'");
  assert.match(await restore(), /skipped 1 dropped.*activated 1 shard/);
  await root.ok("RESTORE USER 'ann'");
  await runJob(root, `RESTORE USER 'ann' FROM '${backup}'`);
  await untilIds(await zero.login('ann'), [1, 2]);
});

test('the loss of a group does not release the source of its backfill', { list: 'test-long' }, async (t) => {
  const { zero, one, root, move } = await start(t);
  await (await zero.createUser('bob')).ok('INSERT INTO a.t VALUES (1, 1)');
  await root.all("ALTER USER 'ann' SET ROLE dba; ALTER TABLE a.t ADD fresh INT");
  await move(1);
  await (await zero.login('ann')).ok('UPDATE a.t SET fresh = n WHERE true');
  await one.kill();
  await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
  for (const sql of ['ALTER TABLE a.t DROP n', 'DROP TABLE a.t', 'DROP NAMESPACE a CASCADE']) {
    await root.fail(sql, undefined, /may have lost a backfill/);
  }
  await root.all('ALTER TABLE a.t DISMISS BACKFILL; DROP TABLE a.t');
});

for (const heir of [0, 2]) {
  test(`group ${heir} restores the shards of a lost group`, { list: 'qualify' }, async (t) => {
    const { cluster, zero, one, root, ann, shard, move } = await start(t, 1, 'restore.activate:1');
    const home = heir === 0 ? zero : (await addGroup(cluster))[0];
    const streams = new Streams(zero, ann.token!);
    const bob = await zero.createUser('bob');
    const receiver = await Receiver.start(t);
    const backup = `${makeTempDir()}/all`;
    await streams.create('answer', 'text');
    await flush(root, 'a.t');
    await root.all(`CREATE USER TABLE a.child (id INT PRIMARY KEY REFERENCES a.t); CREATE TOPIC a.wake;
      ALTER TOPIC a.wake ADD SOURCE a.t ON INSERT`);
    await move(1);
    await ann.all('INSERT INTO a.t VALUES (2, 2); INSERT INTO a.child VALUES (1)');
    assert.equal((await runJob(root, `BACKUP DATABASE TO '${backup}'`)).status, 'completed');
    await bob.ok('INSERT INTO a.t VALUES (9, 9)');
    await root.ok(`CREATE CONNECTOR a.hook FROM TABLE a.t TO WEBHOOK '${receiver.url}' WITH (private = true)`);

    await one.kill();
    await soon(() => runSection(zero, 'Remove a lost group'));
    assert.deepEqual(await root.rows("SELECT shard_id, group_id FROM system.shards WHERE state = 'lost'"), [
      [shard, heir],
    ]);
    await one.start();
    await soon(() => through(one, ann).fail5xx(READ, /suspended, because it was removed/));
    await one.stop();

    assert.match(JSON.stringify(await runJob(root, `RESTORE SHARDS FROM '${backup}'`)), /restore\.activate/);
    for (const sql of [READ, 'INSERT INTO a.t VALUES (5, 5)', 'SELECT count(*) FROM a.t']) {
      await through(home, ann).fail5xx(sql, LOST);
    }
    await root.fail5xx('EXECUTE AS ALL USERS (SELECT id FROM a.t)', LOST);
    const socket = await Socket.open(through(home, ann));
    socket.send({ type: 'subscribe', subscription: { id: 's', sql: 'SELECT * FROM a.t' } });
    await socket.find((message) => LOST.test(JSON.stringify(message)));
    await socket.close();
    await assert.rejects(streams.create('other', 'text'));
    assert.match(JSON.stringify(await runJob(root, `BACKUP DATABASE TO '${backup}2'`)), /cannot back up shard/);

    runSection(zero, 'Restore lost shards', { '/mnt/backups/monday': backup });
    await untilIds(ann, [1, 2]);
    await untilIds(bob, [9]);
    assert.deepEqual(await ann.rows('SELECT id FROM a.child JOIN a.t USING (id) WHERE n = 1'), [[1]]);
    assert.equal(await streams.read('answer'), 'text');
    await ann.ok('INSERT INTO a.t VALUES (3, 3)');
    assert.equal((await receiver.until(1))[0].data.row.id, 3);

    cluster.groups[1] = await launchGroup(cluster, 1, 1);
    await untilActive(cluster.groups[1], 1);
    await move(1);
    await untilIds(ann, [1, 2, 3]);
  });
}

for (const heir of [0, 2]) {
  test(`RESTORE SHARDS skips a migrated table in group ${heir}, and its rows can be copied back`, {
    list: 'qualify',
  }, async (t) => {
    const { cluster, zero, one, root, ann, shard, move } = await start(t);
    if (heir === 2) {
      await addGroup(cluster);
    }
    const bob = await zero.createUser('bob');
    const backup = `${makeTempDir()}/all`;
    await root.all(`CREATE USER TABLE shop.orders (id SERIAL PRIMARY KEY, price INT);
      CREATE USER TABLE shop.items (id INT PRIMARY KEY REFERENCES shop.orders);
      CREATE USER TABLE shop.extras (id INT REFERENCES shop.items)`);
    await ann.all(
      'INSERT INTO shop.orders (price) VALUES (12); INSERT INTO shop.items VALUES (1); INSERT INTO shop.extras VALUES (1)',
    );
    await bob.ok('INSERT INTO shop.orders (price) VALUES (5)');
    await move(1);
    await runJob(root, `BACKUP DATABASE TO '${backup}'`);
    await bob.ok('DELETE FROM shop.orders WHERE TRUE');
    await root.all('ALTER TABLE shop.orders ADD cents INT; ALTER TABLE shop.orders DROP price');
    await one.kill();
    await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
    assert.equal(await root.value("SELECT group_id FROM system.shards WHERE state = 'lost'"), heir);

    const job = await runJob(root, `RESTORE SHARDS FROM '${backup}'`);
    assert.match(JSON.stringify(job), /3 table\(s\) were NOT restored.*shop\.orders, shop\.items, shop\.extras/);
    assert.match(zero.log(), new RegExp(`shard ${shard} will lack`));
    await untilIds(ann, [1]);
    await ann.ok('INSERT INTO shop.orders (cents) VALUES (7)');

    runSection(zero, 'Recover a skipped table', { '/mnt/backups/monday': backup });
    assert.deepEqual(await ann.rows('SELECT cents FROM shop.orders ORDER BY id'), [[1200], [7]]);
    assert.deepEqual(await bob.rows('SELECT id FROM shop.orders'), []);
    assert.equal((await runJob(root, `RESTORE TABLE shop.items FOR USER 'ann' FROM '${backup}'`)).status, 'completed');
    assert.deepEqual(await ann.rows('SELECT id FROM shop.items'), [[1]]);
  });
}
