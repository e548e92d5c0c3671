// Tests backups of several Raft groups, and restores on a different number of groups.
import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, rmSync, statSync } from 'node:fs';
import { after, before } from 'node:test';
import { awaitJob, checkData, flush, jobOf, verifyBackup } from '../lib/cold.js';
import { Streams } from '../lib/durable.js';
import { download, filesBelow, reference, storedName, uploadOk } from '../lib/files.js';
import { addGroup, type Sharded, startGroups, stopGroups, untilActive } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { startS3 } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const backups = makeTempDir();
const USERS = ['acme-0', 'acme-1', 'acme-2']; // in the groups 0, 1 and 2
const env = { KALAMDB_FAULT: '' }; // of group 2
const config = { 'storage.credentials_secret': 'secret of this test'.repeat(2) };
let cluster: Sharded;
let zero: Server;
let original: unknown;

const submit = async (server: Server, sql: string) => jobOf(await server.root().message(sql))!;

async function run(server: Server, sql: string, status = 'completed'): Promise<string> {
  const job = await awaitJob(server.root(), await submit(server, sql));
  assert.equal(job.status, status, JSON.stringify(job));
  return JSON.stringify(job);
}

/** Moves a user's shard, once the tasks that pin it have ended. */
async function move(server: Server, user: string, group: number): Promise<void> {
  const shard = await shardOf(zero.root(), user);
  await eventually(() => server.root().ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`));
}

async function asEach(sql: string): Promise<unknown[]> {
  const results = [];
  for (const name of USERS) {
    results.push((await (await zero.login(name)).rows(sql)).flat());
  }
  return results;
}

/** Returns everything that the users see. `homes` has a node of each user's group. */
async function stateOf(homes: Server[]): Promise<unknown> {
  const state = [];
  for (const [i, server] of homes.entries()) {
    const user = await server.login(USERS[i]);
    const file = await reference(user, 'SELECT f FROM a.photos ORDER BY id DESC LIMIT 1');
    const changes = await user.rows("SELECT change_id FROM system.changes WHERE tables LIKE '%notes%' ORDER BY 1");
    state.push({
      notes: await user.rows('SELECT * FROM a.notes ORDER BY id'),
      indexed: await user.rows("SELECT id FROM a.notes WHERE body = 'hot'"),
      shared: await user.rows('SELECT id FROM a.board ORDER BY id'),
      history: await Promise.all(changes.map(([id]) => user.rows(`SHOW CHANGE ${id}`))),
      file: await (await download(user, server.url, 'a.photos', { sub: file.sub, at: storedName(file) })).text(),
      stream: await new Streams(server, user.token!).read('answer'),
    });
  }
  return state;
}
const currentState = () => stateOf(cluster.groups.flat());

const nextBackup = (previous: unknown = null) =>
  eventually(async () => {
    const [row] = await zero.root().objects('SELECT * FROM system.backup_schedules');
    assert.notEqual(row.last_backup, previous, JSON.stringify(row));
    return String(row.last_backup);
  });

before(async () => {
  cluster = await startGroups([1], config);
  zero = cluster.groups[0][0];
  await zero.root().all(`CREATE NAMESPACE a;
    CREATE TABLE a.notes (id INT PRIMARY KEY, body TEXT UNIQUE) WITH (TYPE = 'USER', HISTORY = '1 day');
    CREATE USER TABLE a.photos (id INT PRIMARY KEY, f FILE);
    CREATE SHARED TABLE a.board (id INT PRIMARY KEY); CREATE POLICY p ON a.board USING (TRUE);
    INSERT INTO a.board VALUES (1)`);
  for (const name of USERS) {
    const user = await zero.createUser(name);
    await user.ok(`INSERT INTO a.notes VALUES (1, '${name}'), (2, 'archived')`);
    await uploadOk(user, 'INSERT INTO a.photos VALUES (1, FILE("f"))', { f: `photo of ${name}` });
    await new Streams(zero, user.token!).create('answer', `answer for ${name}`);
  }
  await flush(zero.root(), 'a.notes');
  await addGroup(cluster);
  await addGroup(cluster, 1, { env });
  await move(zero, USERS[1], 1);
  await move(zero, USERS[2], 2);
  await asEach("UPDATE a.notes SET body = 'hot' WHERE id = 2 RETURNING id");
  original = await currentState();
  assert.match(JSON.stringify(original), /archived.*photo of acme-2.*answer for acme-2/);

  const job = await submit(zero, `BACKUP DATABASE TO '${backups}/three'`);
  await asEach("INSERT INTO a.notes VALUES (3, 'after the statement') RETURNING id");
  assert.equal((await awaitJob(zero.root(), job)).status, 'completed', zero.log());
});
after(() => stopGroups(cluster));

test('a backup of three groups restores on two groups', async (t) => {
  const two = await startGroups([1, 1]);
  t.after(() => stopGroups(two));
  const [first, second] = two.groups.flat();
  await move(first, USERS[0], 1);
  await move(first, USERS[2], 1);
  await run(first, `RESTORE DATABASE FROM '${backups}/three'`);
  assert.deepEqual(await stateOf([second, first, second]), original);
});

test('it restores on one server, whose backup restores on three groups', { list: 'test-long' }, async () => {
  const single = await Server.start();
  await run(single, `RESTORE DATABASE FROM '${backups}/three'`);
  assert.deepEqual(await stateOf([single, single, single]), original);
  await run(single, `BACKUP DATABASE TO '${backups}/one'`);
  await single.stop();
  assert.match(checkData(single.dataDir), /no problems/i);

  await run(zero, `RESTORE DATABASE FROM '${backups}/one'`);
  assert.deepEqual(await currentState(), original);
});

test('tables and users are restored in the groups that own them', async () => {
  const from = `FROM '${backups}/three'`;
  const counts = (table = 'notes') => asEach(`SELECT count(*)::INT FROM a.${table}`).then((all) => all.flat());
  await asEach('DELETE FROM a.notes WHERE TRUE RETURNING id');
  assert.match(await run(zero, `RESTORE TABLE a.notes FOR USER 'acme-1' ${from}`), /Restored 2 row/);
  assert.deepEqual(await counts(), [0, 2, 0]);
  await run(zero, `RESTORE USER 'acme-2' ${from}`);
  assert.deepEqual(await counts(), [0, 2, 2]);
  await run(zero, `RESTORE TABLE a.notes ${from} INTO a.found`);
  assert.deepEqual(await counts('found'), [2, 2, 2]);
  await zero.root().ok('DELETE FROM a.board WHERE TRUE');
  await run(zero, `RESTORE TABLE a.board ${from}`);
  assert.deepEqual(await counts('board'), [1, 1, 1]);

  await run(zero, `BACKUP USER 'acme-%' TO '${backups}/tenant'`);
  await asEach("INSERT INTO a.notes VALUES (9, 'later') RETURNING id");
  assert.match(await run(zero, `RESTORE USER 'acme-%' FROM '${backups}/tenant'`), /Restored 3 user/);
  assert.deepEqual(await counts(), [0, 2, 2]);
});

test('a missing or foreign part is detected before anything changes', async () => {
  assert.match(verifyBackup(`${backups}/three`).stdout, /group 2[^]*a.notes: 2 row[^]*3 durable[^]*is complete/);
  const part = `${backups}/broken/data/groups/2`;
  cpSync(`${backups}/three`, `${backups}/broken`, { recursive: true });
  await zero.root().fail(`RESTORE DATABASE FROM '${part}'`, undefined, /only the part of group 2/);
  rmSync(part, { recursive: true });
  assert.match(verifyBackup(`${backups}/broken`).stderr, /part of group 2 is missing/);
  assert.match(await run(zero, `VERIFY BACKUP FROM '${backups}/three'`), /is complete/);
  assert.match(await run(zero, `VERIFY BACKUP FROM '${backups}/broken'`, 'failed'), /part of group 2 is missing/);
  const [listed] = await zero.root().objects(`SHOW BACKUPS IN '${backups}/broken'`);
  assert.equal(listed.status, 'corrupt');

  cpSync(`${backups}/tenant/data/groups/2`, part, { recursive: true });
  const state = await currentState();
  assert.match(await run(zero, `RESTORE DATABASE FROM '${backups}/broken'`, 'failed'), /belongs to another backup/);
  assert.deepEqual(await currentState(), state);
});

test('a backup fails if the groups do not share its directory', async () => {
  assert.match(await run(zero, "BACKUP DATABASE TO 'relative'", 'failed'), /group \d cannot access the backup/);
});

test('the pending messages of all groups and their logs are restored', { list: 'test-long' }, async (t) => {
  const root = zero.root();
  const consume = (server: Server, group: string) =>
    server.root().objects(`CONSUME FROM q.work GROUP '${group}' LIMIT 100`);
  async function receive(server: Server, group: string, count: number) {
    const messages: Awaited<ReturnType<typeof consume>> = [];
    await eventually(async () => {
      messages.push(...(await consume(server, group)));
      assert.equal(messages.length, count);
    });
    return messages;
  }
  await root.all(`CREATE NAMESPACE q; CREATE USER TABLE q.jobs (id INT PRIMARY KEY);
    CREATE TOPIC q.work; ALTER TOPIC q.work ADD SOURCE q.jobs ON INSERT`);
  await consume(zero, 'busy');
  await consume(zero, 'idle');
  await asEach('INSERT INTO q.jobs VALUES (1), (2) RETURNING id');
  await root.ok(`CREATE BACKUP SCHEDULE queue TO '${backups}/queue' EVERY '1 day' WITH LOG`);
  const backup = await nextBackup();
  const restore = `RESTORE DATABASE q FROM '${backup}' TO LATEST`;
  await asEach('INSERT INTO q.jobs VALUES (3), (4) RETURNING id');
  for (const m of (await receive(zero, 'busy', 12)).filter((m) => Number(m.key) % 2 === 1)) {
    await root.ok(`ACK q.work GROUP 'busy' PARTITION ${m.partition_id} OFFSET ${m.offset}`);
  }
  await run(zero, restore); // writes the logs of all groups
  await root.ok('DROP BACKUP SCHEDULE queue');

  const two = await startGroups([1, 1]);
  t.after(() => stopGroups(two));
  const [target] = two.groups[0];
  await move(target, USERS[0], 1);
  await run(target, restore);
  for (const name of USERS) {
    await (await target.createUser(name)).ok('INSERT INTO q.jobs VALUES (5)'); // precedes the groups' first requests
  }
  const pending = (await receive(target, 'busy', 9)).map((m) => `${m.user_id} ${m.key}`);
  assert.deepEqual(
    pending.sort(),
    USERS.flatMap((user) => [`${user} 2`, `${user} 4`, `${user} 5`]),
  );
  await receive(target, 'idle', 15);

  // A group may still write the last file of its log, which would turn the missing log into one with a gap.
  const copy = `${backups}/without_log`;
  await eventually(async () => cpSync(backup, copy, { recursive: true }));
  const files = readdirSync(copy, { recursive: true, encoding: 'utf8' });
  rmSync(`${copy}/${files.find((name) => name.endsWith('/data/log'))}`, { recursive: true });
  const message = await run(target, restore.replace(backup, copy));
  assert.match(message, /logs up to 2.* cannot be used, because that of group [12] is missing/);
  await root.ok('DROP NAMESPACE q CASCADE');
});

test('a restore survives the crashes of groups in each phase, and a backup fails cleanly', {
  list: 'qualify',
}, async () => {
  const [node] = cluster.groups[2];
  const crashDuring = async (sql: string, fault: string, withZero = false) => {
    env.KALAMDB_FAULT = fault;
    await node.restart();
    env.KALAMDB_FAULT = '';
    await untilActive([node], 2);
    const job = await submit(zero, sql);
    assert.equal((await node.wait()).signal, 'SIGKILL');
    if (withZero) {
      await zero.kill();
      await zero.start();
    }
    await node.start();
    return JSON.stringify(await awaitJob(zero.root(), job));
  };
  for (const fault of ['restore.phase:1!', 'restore.activity:1!']) {
    for (const withZero of [false, true]) {
      await asEach('DELETE FROM a.photos WHERE TRUE RETURNING id');
      assert.match(await crashDuring(`RESTORE DATABASE FROM '${backups}/three'`, fault, withZero), /"completed"/);
      assert.deepEqual(await currentState(), original);
    }
  }
  assert.match(await crashDuring(`BACKUP DATABASE TO '${backups}/crash'`, 'backup.write:1!'), /group 2 changed/);
  await run(zero, `BACKUP DATABASE TO '${backups}/crash'`);

  // Every group removes the replaced and the abandoned tables, and nothing else.
  await eventually(async () => {
    const files = filesBelow(String(cluster.config['storage.local_url']));
    assert.equal(files.filter((file) => file.endsWith('.parquet')).length, USERS.length, files.join('\n'));
  });
  assert.deepEqual(await currentState(), original);
});

test('a scheduled backup in a bucket restores', { list: 'qualify' }, async (t) => {
  const store = await startS3();
  t.after(() => store.stop());
  const state = await currentState();
  await zero.root().all(`CREATE STORAGE far TYPE ${store.type} BUCKET '${store.bucket}'
    CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}';
    CREATE BACKUP SCHEDULE far TO 'storage://far/all' EVERY '1 day'`);
  const first = await nextBackup();
  await zero.root().ok('ALTER BACKUP SCHEDULE far RUN');
  const second = await nextBackup(first);
  await zero.root().ok('DROP BACKUP SCHEDULE far');
  await asEach('DELETE FROM a.notes WHERE TRUE RETURNING id');
  const [listed] = await zero.root().objects(`SHOW BACKUPS IN '${second}'`);
  assert.match(await run(zero, `VERIFY BACKUP FROM '${second}'`), new RegExp(` ${listed.bytes} bytes: .* is complete`));
  await run(zero, "RESTORE DATABASE a FROM SCHEDULE far IN STORAGE 'far' 'all' TO LATEST");
  assert.deepEqual(await currentState(), state);
});

test('the logs of all groups restore a point in time, up to the next shard move', { list: 'qualify' }, async (t) => {
  const root = zero.root();
  const now = () => root.value('SELECT now()::TEXT');
  await root.ok(`CREATE BACKUP SCHEDULE logged TO '${backups}/logged' EVERY '1 day' KEEP 2 WITH LOG`);
  const first = await nextBackup();
  const restore = (target: string, time: unknown) => `RESTORE ${target} FROM '${first}' TO TIMESTAMP '${time}'`;
  await root.all('ALTER TABLE a.notes ADD COLUMN n INT; INSERT INTO a.board VALUES (2)');
  await asEach('UPDATE a.notes SET n = 7 WHERE id = 1 RETURNING id');
  await uploadOk(await cluster.groups[1][0].login(USERS[1]), 'INSERT INTO a.photos VALUES (2, FILE("f"))', {
    f: 'new',
  });
  const [state, time] = [await currentState(), await now()];
  await asEach('DELETE FROM a.notes WHERE TRUE RETURNING id');
  await run(zero, restore("USER 'acme-1'", time));
  assert.deepEqual(await asEach('SELECT n FROM a.notes WHERE id = 1'), [[], [7], []]);

  await move(zero, USERS[1], 2);
  assert.match(await run(zero, restore('DATABASE', await now()), 'failed'), /not continue across a shard move/);
  const second = await nextBackup(first);
  const part = `${second}/data/groups/2`;
  assert.ok(filesBelow(part).some((file) => statSync(`${part}/${file}`).nlink === 2));
  assert.match(verifyBackup(first).stdout, /group 2[^]*The log has[^]*is complete/);

  const single = await Server.start({ config });
  t.after(() => single.stop());
  await run(single, restore('DATABASE', time));
  assert.deepEqual(await stateOf([single, single, single]), state);
  await run(zero, restore('DATABASE', time));
  assert.deepEqual(await stateOf([zero, cluster.groups[2][0], cluster.groups[2][0]]), state);

  await nextBackup(second); // the restore added archived rows, which ends the log
  assert.ok(existsSync(first), 'extra backups do not count toward KEEP');
});
