// Tests that a copy of a data directory changes nothing that its original may still use.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { cpSync, rmSync, truncateSync } from 'node:fs';
import { runJob } from '../lib/group_recovery.js';
import { digestFiles, masterKey } from '../lib/encryption.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const PROBLEM = "SELECT subject FROM system.problems WHERE problem = 'inherited_locations'";
const REJECTED = /the data directory is a copy/;
const options = { singleGroup: 'server internals' } as const;

/** Restarts the server on a copy of its data directory. */
async function startCopy(server: Server): Promise<void> {
  cpSync(server.dataDir, `${server.dataDir}.copy`, { recursive: true });
  rmSync(server.dataDir, { recursive: true });
  cpSync(`${server.dataDir}.copy`, server.dataDir, { recursive: true });
  await server.start();
}

test('a copy changes no storage, schedule or keyring until the original is gone', options, async (t) => {
  const dir = makeStorageDir();
  const server = await Server.start({ config: { 'encryption.master_key': masterKey('a') } });
  t.after(() => server.kill());
  const root = server.root();
  await root.all(`CREATE STORAGE cold TYPE filesystem BASE_DIRECTORY '${dir}/cold';
    ALTER ENCRYPTION SET KEYRING TO '${dir}/keys'; CREATE USER 'ann'`);
  for (const table of ['kept', 'dropped']) {
    await root.all(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold');
      INSERT INTO ${table} VALUES (1)`);
    await runJob(root, `STORAGE FLUSH TABLE default.${table}`);
  }
  await root.all(`CREATE USER TABLE notes (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold');
    EXECUTE AS USER 'ann' (INSERT INTO notes VALUES (1))`);
  await runJob(root, 'STORAGE FLUSH TABLE default.notes');
  await root.ok(`CREATE BACKUP SCHEDULE nightly TO '${dir}/backups' EVERY '1 day' KEEP 1 WITH LOG`);
  const lastBackup = () => root.value('SELECT last_backup FROM system.backup_schedules');
  await eventually(async () => assert.ok(await lastBackup()));
  const backup = await lastBackup();
  await server.stop();
  const before = digestFiles(dir);

  await startCopy(server);
  await root.all('DROP TABLE dropped; INSERT INTO kept VALUES (2)');
  await root.all("STORAGE FLUSH TABLE default.kept; DROP USER 'ann' IMMEDIATELY");
  await root.fail('ALTER BACKUP SCHEDULE nightly RUN', undefined, REJECTED);
  await eventually(async () => {
    const flushes = await root.objects("SELECT * FROM system.jobs WHERE job_type = 'flush'");
    assert.match(JSON.stringify(flushes), REJECTED);
  });
  await server.restart();
  const id = await root.value(PROBLEM);
  await root.ok('ALTER ORIGINAL IS RUNNING');
  assert.deepEqual(await root.rows(PROBLEM), []);
  await root.fail('ALTER BACKUP SCHEDULE nightly RESUME', undefined, REJECTED);
  await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${makeStorageDir()}/keys'`);
  await server.restart(); // a shutdown would complete the log
  assert.deepEqual(digestFiles(dir), before);

  await root.fail('ALTER ORIGINAL IS GONE', undefined, /recorded as running/);
  await root.ok(`ALTER ORIGINAL '${id}' IS GONE`);
  await eventually(async () => assert.notEqual(await lastBackup(), backup));
  assert.deepEqual(await root.rows('SELECT id FROM kept ORDER BY id'), [[1], [2]]);
  await eventually(async () => {
    assert.doesNotMatch(digestFiles(`${dir}/cold`).join(), /notes|dropped/);
    assert.deepEqual(await root.rows('SELECT done_at IS NOT NULL, outstanding FROM system.erasures'), [[true, null]]);
  });
});

test('an emptied marker is not a copy, and a copy can use new locations', options, async (t) => {
  const server = await Server.start();
  t.after(() => server.kill());
  const root = server.root();
  await server.stop();
  truncateSync(`${server.dataDir}/copy-marker`);
  await server.start();
  assert.deepEqual(await root.rows(PROBLEM), []);

  await server.stop();
  await startCopy(server);
  assert.equal((await root.rows(PROBLEM)).length, 1);
  await root.ok(`CREATE STORAGE own TYPE filesystem BASE_DIRECTORY '${makeStorageDir()}'`);
  for (const storage of ['own', 'local']) {
    await root.all(`CREATE SHARED TABLE in_${storage} (id INT PRIMARY KEY) WITH (STORAGE_ID = '${storage}');
      INSERT INTO in_${storage} VALUES (1)`);
    assert.equal((await runJob(root, `STORAGE FLUSH TABLE default.in_${storage}`)).status, 'completed');
  }
  await root.ok('ALTER ORIGINAL IS GONE');
  assert.deepEqual(await root.rows(PROBLEM), []);
});
