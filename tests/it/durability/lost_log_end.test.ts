// Tests that a server whose newest write-ahead log has lost its end starts only after --accept-log-loss.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { awaitJob, checkServer, flush, jobOf } from '../lib/cold.js';
import { digestFiles, masterKey } from '../lib/encryption.js';
import { uploadOk } from '../lib/files.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, makeTempDir, Server, serverBinary } from '../lib/server.js';
import { newestLog, storeOf, syncedBytes } from '../lib/store_log.js';
import { test } from '../lib/test.js';

function acceptLoss({ dir, dataDir }: Server): string {
  const args = ['--config', join(dir, 'server.toml'), '--data', dataDir, '--accept-log-loss'];
  const { status, stdout, stderr } = spawnSync(serverBinary, args, { encoding: 'utf8' });
  return `${status}: ${stdout}${stderr}`;
}

for (const [isEncrypted, isZeroed, isKilled] of [
  [false, false, false],
  [false, true, true],
  [true, false, true],
  [true, true, false],
]) {
  const kind = `${isZeroed ? 'zeroed' : 'truncated'} ${isEncrypted ? 'encrypted' : 'plain'} log`;
  test(`a ${kind} is detected after a ${isKilled ? 'kill' : 'shutdown'}`, async (t) => {
    const server = await Server.start({
      config: isEncrypted ? { 'encryption.master_key': masterKey('1') } : {},
      dir: makeTempDir(),
    });
    t.after(() => server.kill());
    const root = server.root();
    await root.all(`CREATE NAMESPACE c; CREATE SHARED TABLE c.t (id INT PRIMARY KEY, body TEXT);
      CREATE TOPIC c.events; ALTER TOPIC c.events ADD SOURCE c.t ON INSERT`);
    const insert = (id: number) => root.ok(`INSERT INTO c.t VALUES (${id}, repeat('x', 2000))`);
    await insert(1);
    const log = newestLog(server);
    const cut = syncedBytes(server) + 1000;
    await insert(2);
    assert.match(acceptLoss(server), /^1: .*in use by another server/);
    await (isKilled ? server.kill() : server.stop());
    assert.match(acceptLoss(server), /^0: No loss was found/);

    const size = syncedBytes(server);
    truncateSync(log, cut);
    if (isZeroed) truncateSync(log, size);
    const before = digestFiles(storeOf(server));
    const lost = isZeroed ? '\\d+' : size - cut;
    await assert.rejects(server.start(), new RegExp(`${log}: .* last ${lost} of ${size} .*--accept-log-loss`, 's'));
    assert.deepEqual(digestFiles(storeOf(server)), before);

    assert.match(acceptLoss(server), new RegExp(`^0: Accepted the loss of ${lost} bytes`));
    assert.match(checkServer(server), /no problems/i);
    await server.start();
    await insert(3);
    assert.deepEqual(await root.rows('SELECT id FROM c.t ORDER BY id'), [[1], [3]]);
    // In the new history, the offset of the lost message is not used again.
    assert.equal(await root.value('SELECT max(next_offset) > 1e12 FROM system.topic_partitions'), true);

    await server.stop();
    truncateSync(newestLog(server), 0);
    await assert.rejects(server.start(), new RegExp(`${newestLog(server)}: the write-ahead log has lost`));
  });
}

test('a zeroed sector is detected among the older commits of a server that does not wait for syncs', async (t) => {
  const server = await Server.start({ config: { 'storage.durability': 'async' }, dir: makeTempDir() });
  t.after(() => server.kill());
  await server.root().ok('CREATE SHARED TABLE t (body TEXT)');
  const hole = syncedBytes(server) + 50_000;
  for (let i = 0; i < 100; i++) await server.root().ok("INSERT INTO t VALUES (repeat('x', 1000))");
  await eventually(() => assert.ok(syncedBytes(server) > hole + 10_000));
  await server.kill();
  writeFileSync(newestLog(server), readFileSync(newestLog(server)).fill(0, hole, hole + 1024));
  await assert.rejects(server.start(), /wrong checksum/);
});

test('the loss of a large commit is not accepted, because its table files remain', async (t) => {
  const server = await Server.start({ dir: makeTempDir() });
  t.after(() => server.kill());
  await server.root().ok('CREATE SHARED TABLE t (id INT PRIMARY KEY)');
  await server.root().ok('INSERT INTO t SELECT * FROM generate_series(1, 30000)');
  await server.stop();
  truncateSync(newestLog(server), 0);
  assert.match(acceptLoss(server), /^1: .*the file is truncated/);
  await assert.rejects(server.start(), /the file is truncated/);
});

for (const isReverted of [false, true]) {
  test(`a schedule starts a new backup after ${isReverted ? 'the store is reverted' : 'a loss'}`, async (t) => {
    const server = await Server.start({ dir: makeTempDir() });
    t.after(() => server.kill());
    const root = server.root();
    const location = join(makeTempDir(), 'backups');
    const backupAfter = (previous: unknown) =>
      eventually(async () => {
        const path = await root.value('SELECT last_backup FROM system.backup_schedules');
        assert.notEqual(path, previous);
        return path;
      });
    await root.all(`CREATE SHARED TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1);
      CREATE BACKUP SCHEDULE s TO '${location}' EVERY '1 day' WITH LOG`);
    const first = await backupAfter(null);
    // A shutdown completes the log only if its reader has started.
    await eventually(() => statSync(`${first}/data/log`));
    const snapshot = makeTempDir();
    if (isReverted) {
      await server.stop();
      cpSync(storeOf(server), snapshot, { recursive: true });
      await server.start();
      const isReading = 'SELECT restorable_until > last_success_at FROM system.backup_schedules';
      await eventually(async () => assert.equal(await root.value(isReading), true));
    }
    const cut = syncedBytes(server);
    await root.ok('INSERT INTO t VALUES (2)');
    await server.stop();
    if (isReverted) {
      rmSync(storeOf(server), { recursive: true });
      cpSync(snapshot, storeOf(server), { recursive: true });
    } else {
      truncateSync(newestLog(server), cut);
      assert.match(acceptLoss(server), /^0: Accepted/);
    }

    // The server restarts again before it can read the backup, or complete a new one.
    renameSync(location, `${location}.away`);
    writeFileSync(location, '');
    await server.start();
    for (const id of [3, 4, 5]) await root.ok(`INSERT INTO t VALUES (${id})`);
    await server.stop();
    rmSync(location);
    renameSync(`${location}.away`, location);
    await server.start();
    const second = await backupAfter(first);
    await root.ok('INSERT INTO t VALUES (6)');
    await server.stop();
    for (const [path, ids] of [
      [first, [1, 2]],
      [second, [1, 3, 4, 5, 6]],
    ]) {
      const target = await Server.start();
      t.after(() => target.kill());
      const admin = target.root();
      const job = await awaitJob(admin, jobOf(await admin.message(`RESTORE DATABASE FROM '${path}' TO LATEST`))!);
      assert.equal(job.status, 'completed', JSON.stringify(job));
      assert.deepEqual((await admin.rows('SELECT id FROM t ORDER BY id')).flat(), ids);
    }
  });
}

for (const isMissing of [false, true]) {
  test(`the files of lost commits ${isMissing ? 'remain if another file is missing' : 'are deleted'}`, async (t) => {
    const server = await Server.start({ dir: makeTempDir() });
    t.after(() => server.kill());
    const root = server.root();
    const files = () =>
      readdirSync(join(server.dataDir, 'storage'), { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile() && !/^(\.|manifest)/.test(entry.name))
        .map((entry) => join(entry.parentPath, entry.name))
        .sort();
    async function write(id: number): Promise<void> {
      for (const table of ['c.s', 'c.u']) {
        await uploadOk(root, `INSERT INTO ${table} VALUES (${id}, FILE('f'))`, { f: `content ${id}` });
        await flush(root, table);
      }
    }
    await root.all(`CREATE NAMESPACE c; CREATE SHARED TABLE c.s (id INT PRIMARY KEY, f FILE);
      CREATE USER TABLE c.u (id INT PRIMARY KEY, f FILE)`);
    await write(1);
    await server.stop();
    const needed = files();
    await server.start();
    const cut = syncedBytes(server);
    await write(2);
    await server.stop();
    assert.deepEqual([needed.length, files().length], [4, 8]);
    truncateSync(newestLog(server), cut);

    if (isMissing) {
      rmSync(needed[0]!);
      assert.match(acceptLoss(server), /^0: Accepted.*is missing.*were not deleted/s);
      assert.equal(files().length, 7);
    } else {
      assert.match(acceptLoss(server), /^0: Accepted/);
      assert.deepEqual(files(), needed);
      assert.match(checkServer(server), /no problems/);
    }
    assert.equal(existsSync(join(server.dataDir, 'lost-commits')), isMissing);
  });
}

test('a receipt warns of the files that lost commits may have in another storage', async (t) => {
  const server = await Server.start({ dir: makeTempDir() });
  t.after(() => server.kill());
  const root = server.root();
  await root.ok(`CREATE STORAGE cold TYPE filesystem BASE_DIRECTORY '${makeStorageDir()}'`);
  await server.createUser('ann');
  const cut = syncedBytes(server);
  await root.ok('CREATE NAMESPACE lost');
  await server.stop();
  truncateSync(newestLog(server), cut);
  assert.match(acceptLoss(server), /^0: Accepted.*may remain in storages/s);

  await server.start();
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  await eventually(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  const outstanding = () => root.value('SELECT outstanding FROM system.erasures');
  assert.equal(await outstanding(), 'any files of lost commits');
  rmSync(join(server.dataDir, 'lost-commits'));
  assert.equal(await outstanding(), null);
});
