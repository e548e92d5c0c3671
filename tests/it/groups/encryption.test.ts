// Tests encryption at rest with several groups. Ann's shard is in group 1.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import type { TestContext } from 'node:test';
import { awaitJob, flush } from '../lib/cold.js';
import { filesWith, masterKey } from '../lib/encryption.js';
import { download, reference, uploadOk } from '../lib/files.js';
import { addGroup, type Sharded, startGroups, stopGroups } from '../lib/groups.js';
import { readKeyring } from '../lib/keyring.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { type Config, makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const CANARY = 'qzvxjcanary',
  OLD = masterKey('a'),
  NEW = masterKey('b');
const keys = (current: string, previous = '') => ({
  'encryption.master_key': current,
  'encryption.previous_master_key': previous,
});
const soon = <T>(check: () => Promise<T>) => eventually(check);
const move = (node: Server, user: string, group: number) =>
  soon(async () => node.root().ok(`CLUSTER MOVE SHARD ${await shardOf(node.root(), user)} TO GROUP ${group}`));

async function run(node: Server, sql: string, status = 'completed'): Promise<string> {
  const id = /\b[A-Z]{2}-\w+/.exec(await node.root().message(sql))![0];
  const job = await awaitJob(node.root(), id);
  assert.equal(job.status, status, JSON.stringify(job));
  return JSON.stringify(job);
}

/** Creates a user in group 1 with an archived row, an upload and a hot row. */
async function fill(zero: Server, name: string) {
  const user = await zero.createUser(name);
  await move(zero, name, 1);
  await uploadOk(user, `INSERT INTO a.t VALUES (1, '${CANARY}', FILE("f"))`, { f: new File([CANARY], 'f') });
  await flush(zero.root(), 'a.t');
  await user.ok(`INSERT INTO a.t VALUES (2, '${CANARY}')`);
}

async function assertReadable(node: Server, name = 'ann') {
  const user = await node.login(name);
  assert.deepEqual((await user.rows('SELECT t.v, s.v FROM a.t, a.s')).flat(), Array(4).fill(CANARY));
  const { sub, id: at } = await reference(user, 'SELECT f FROM a.t WHERE id = 1');
  assert.equal(await (await download(user, node.url, 'a.t', { sub, at })).text(), CANARY);
}

async function start(t: TestContext, sizes: number[], config: Config) {
  const cluster = await startGroups(sizes, { 'jobs.retry_backoff_ms': 200, ...config });
  t.after(() => stopGroups(cluster));
  const [[zero], [one]] = cluster.groups;
  const far = makeTempDir();
  await zero.root().all(`CREATE NAMESPACE a; CREATE STORAGE far TYPE filesystem BASE_DIRECTORY '${far}';
    CREATE USER TABLE a.t (id INT PRIMARY KEY, v TEXT, f FILE);
    CREATE TABLE a.s (v TEXT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'public', STORAGE_ID = 'far');
    CREATE POLICY anyone ON a.s USING (true); INSERT INTO a.s VALUES ('${CANARY}')`);
  await flush(zero.root(), 'a.s');
  await fill(zero, 'ann');
  await assertReadable(one);
  const plaintext = () =>
    [far, String(cluster.config['storage.local_url']), ...cluster.groups.flat().map((node) => node.dataDir)].flatMap(
      (dir) => filesWith(dir, CANARY),
    );
  return { cluster, zero, one, plaintext };
}

async function restart(cluster: Sharded, nodes: Server[], config: Config) {
  Object.assign(cluster.config, config);
  await stopGroups({ ...cluster, groups: [nodes] });
  for (const node of nodes) node.configure(config);
  await Promise.all(nodes.map((node) => node.start()));
  await soon(() => cluster.groups[0][0].root().ok('SELECT * FROM system.exports'));
}

test('a group joins with the master key, and its files stay readable after a move and a restore', async (t) => {
  const { cluster, zero, one, plaintext } = await start(t, [1, 1], keys(OLD));
  const dir = makeTempDir();
  await one.root().ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keys'`);
  await run(zero, `BACKUP DATABASE TO '${dir}/all'`);
  await move(zero, 'ann', 0);
  await assertReadable(zero);
  await zero.root().ok('DROP TABLE a.t');
  await run(zero, `RESTORE DATABASE FROM '${dir}/all'`);
  await assertReadable(zero);
  await stopGroups(cluster);
  assert.deepEqual([...plaintext(), ...filesWith(dir, CANARY)], []);

  for (const options of [[], ['--keyring', `${dir}/keys`]]) {
    const env = { ...process.env, KALAMDB_MASTER_KEY: OLD };
    const result = spawnSync(zero.binary, ['--verify-backup', `${dir}/all`, ...options], { env, encoding: 'utf8' });
    assert.equal(result.status, 0, result.stderr);
    assert.match(result.stdout, /Part of group 1/);
  }
});

test('other clusters restore a backup and its log, without an erased user', { list: 'qualify' }, async (t) => {
  const { zero } = await start(t, [1, 1], keys(OLD));
  const [root, dir] = [zero.root(), makeTempDir()];
  await fill(zero, 'bob');
  await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keys'`);
  await run(zero, `BACKUP DATABASE a TO '${dir}/namespace'`); // only the part of group 1 lists the users' keys
  await root.ok(`CREATE BACKUP SCHEDULE s TO '${dir}/runs' EVERY '30 days' WITH LOG`);
  const last = () => root.value('SELECT last_backup FROM system.backup_schedules');
  await soon(async () => assert.ok(await last()));
  await (await zero.login('ann')).all(`DELETE FROM a.t WHERE id = 2; INSERT INTO a.t VALUES (3, '${CANARY}')`);
  const time = await root.value('SELECT now()::TEXT');
  const before = readKeyring(`${dir}/keys`, OLD).size;
  await run(zero, "DROP USER 'bob' IMMEDIATELY");
  assert.ok(await root.value('SELECT keys_destroyed_at FROM system.erasures'));
  assert.equal(readKeyring(`${dir}/keys`, OLD).size, before - 1);

  const other = await startGroups([1, 1], keys(OLD));
  t.after(() => stopGroups(other));
  const [[first], [second]] = other.groups;
  await first.root().ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
  const keyring = `KEYRING '${dir}/keys'`;
  assert.match(
    await run(first, `RESTORE DATABASE FROM '${await last()}' TO TIMESTAMP '${time}' ${keyring}`),
    /skipped 1 erased/,
  );
  await assertReadable(second);
  assert.deepEqual(await first.root().rows('EXECUTE AS ALL USERS (SELECT id FROM a.t ORDER BY id)'), [[1], [3]]);

  const single = await Server.start({ config: keys(OLD) });
  t.after(() => single.stop());
  await single.createUser('ann');
  await run(single, `RESTORE DATABASE a FROM '${dir}/namespace' ${keyring}`);
  await assertReadable(single);
});

test('existing groups and a restored plaintext backup are encrypted, and the keys are rotated', {
  list: 'qualify',
}, async (t) => {
  const { cluster, zero, one, plaintext } = await start(t, [1, 3], {});
  const [root, backup] = [zero.root(), `${makeTempDir()}/plain`];
  const untilEncrypted = () =>
    soon(async () => {
      const jobs = await root.rows(
        "SELECT status, message, exception_trace FROM system.jobs WHERE job_type = 'encryption'",
      );
      assert.deepEqual(await root.rows('SELECT state FROM system.encryption'), Array(4).fill(['on']), String(jobs));
      assert.deepEqual(plaintext(), []);
    });
  await run(zero, `BACKUP DATABASE TO '${backup}'`);
  assert.match(String(plaintext()), /cache/);
  await restart(cluster, cluster.groups.flat(), keys(OLD));
  await untilEncrypted();
  await assertReadable(one);
  await run(zero, `RESTORE TABLE a.t FROM '${backup}' INTO a.copy`);
  await untilEncrypted();

  await restart(cluster, [zero], keys(NEW, OLD));
  assert.match(await run(zero, 'ALTER ENCRYPTION ROTATE', 'failed'), /master_key is \w+ in group 1/);
  await restart(cluster, cluster.groups[1], keys(NEW, OLD));
  await run(zero, 'ALTER ENCRYPTION ROTATE');
  await restart(cluster, cluster.groups.flat(), keys(NEW));
  const [two] = await addGroup(cluster);
  await move(zero, 'ann', 2);
  await assertReadable(two);
});
