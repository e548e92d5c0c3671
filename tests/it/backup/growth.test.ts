// Tests that a backup visits each key a few times, and that a job for one scope does not cost more with more users.
import assert from 'node:assert/strict';
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { awaitJob, checkData, flush, jobOf, objectsIn } from '../lib/cold.js';
import { Streams } from '../lib/durable.js';
import type { Client } from '../lib/http.js';
import { filesBelow, flipBit, masterKey } from '../lib/encryption.js';
import { runJob } from '../lib/jobs.js';
import { createStorage, startS3, withBuckets } from '../lib/objectstores.js';
import { storeWorkOf } from '../lib/population.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { test } from '../lib/test.js';

delete process.env.KL_IT_ENCRYPT; // these tests set the keyring themselves
const BODY_BYTES = 2000;

async function start(isEncrypted: boolean): Promise<Server> {
  const config = { ...withBuckets, ...(isEncrypted && { 'encryption.master_key': masterKey('a') }) };
  const server = await Server.start({ config });
  if (isEncrypted) await server.root().ok(`ALTER ENCRYPTION SET KEYRING TO '${join(makeTempDir(), 'keys')}'`);
  await server.root().all(`CREATE NAMESPACE app;
    CREATE USER TABLE app.notes (id INT PRIMARY KEY, n INT, body TEXT) WITH (HISTORY = '7 days');
    CREATE INDEX ON app.notes (n);
    CREATE TABLE app.plans (id INT PRIMARY KEY) WITH (HISTORY = '7 days');
    INSERT INTO app.plans VALUES (1), (2)`);
  return server;
}

async function addUsers(server: Server, from: number, to: number): Promise<void> {
  const ids = Array.from({ length: to - from }, (_, i) => `u${from + i}`);
  await server.root().all(ids.map((id) => `CREATE USER '${id}'`).join(';'));
  const rows = ids.map((id) => `('${id}', 1, 1, rpad('<${id}>', ${BODY_BYTES}, 'x'))`);
  await server.root().ok(`EXECUTE AS ALL USERS (INSERT INTO app.notes (_user, id, n, body) VALUES ${rows})`);
}

const as = (user: string, sql: string): string => `EXECUTE AS USER '${user}' (${sql})`;
const bytesRead = (server: Server): number =>
  Number(/rchar: (\d+)/.exec(readFileSync(`/proc/${server.pid}/io`, 'utf8'))![1]);

async function costOf(server: Server, sql: string): Promise<{ keys: number; bytes: number }> {
  const before = bytesRead(server);
  const { keys } = await storeWorkOf(server, () => runJob(server.root(), sql));
  return { keys, bytes: bytesRead(server) - before };
}

for (const isEncrypted of [false, true]) {
  test(`jobs for one scope do not grow with the users${isEncrypted ? ', with encryption' : ''}`, async () => {
    await using server = await start(isEncrypted);
    const [root, dir] = [server.root(), makeTempDir()];
    const costs = [];
    for (const [from, users] of [
      [0, 100],
      [100, 1000],
    ] as const) {
      await addUsers(server, from, users);
      await settle(server); // The due list reads each changed shard, which must not count toward a job.
      const path = join(dir, String(users));
      const backup = await costOf(server, `BACKUP DATABASE TO '${path}'`);
      assert.ok(backup.keys < 30 * users + 1000, `the backup visited ${backup.keys} keys`);

      await root.all(`${as('u7', 'DELETE FROM app.notes WHERE id = 1')}; DELETE FROM app.plans WHERE id = 1`);
      costs.push({
        user: await costOf(server, `RESTORE USER 'u7' FROM '${path}'`),
        shared: await costOf(server, `RESTORE TABLE app.plans FROM '${path}'`),
        copy: await costOf(server, `RESTORE TABLE app.notes FOR USER 'u7' FROM '${path}' INTO app.copy${users}`),
        backup: await costOf(server, `BACKUP USER 'u7' TO '${path}-one'`),
      });
      assert.equal(await root.value(as('u7', 'SELECT left(body, 4) FROM app.notes WHERE n = 1')), '<u7>');
      assert.equal(await root.value('SELECT count(*) FROM app.plans'), '2');
    }

    const [few, many] = costs;
    for (const job of ['user', 'shared', 'copy', 'backup'] as const) {
      const report = `${job}: ${JSON.stringify([few![job], many![job]])}`;
      assert.ok(many![job].keys < few![job].keys + 450, report); // half a key for each new user
      assert.ok(many![job].bytes < few![job].bytes + 900_000, report); // half of the new text
    }
    assert.equal(await root.value("SELECT count(*) FROM system.jobs WHERE job_type = 'cleanup'"), '0');
  });
}

test('a full restore shares its commits between users, and replaces the streams of the few who have any', async () => {
  await using server = await start(false);
  const [root, path] = [server.root(), join(makeTempDir(), 'backup')];
  await addUsers(server, 0, 1000);
  const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
  const stream = async (client: Client, method: string): Promise<number> =>
    (await new Streams(server, client.token!).fetch(method, 'reply')).status;
  assert.equal(await stream(ann, 'PUT'), 201);
  await runJob(root, `BACKUP DATABASE TO '${path}'`);
  assert.deepEqual([await stream(ann, 'DELETE'), await stream(bob, 'PUT')], [204, 201]);
  await runJob(root, `RESTORE DATABASE FROM '${path}'`);
  assert.deepEqual([await stream(ann, 'HEAD'), await stream(bob, 'HEAD')], [200, 404]);

  await using other = await Server.start();
  const { commits } = await storeWorkOf(other, () => runJob(other.root(), `RESTORE DATABASE FROM '${path}'`));
  assert.ok(commits < 1000, `${commits} commits`); // each shard needs several
  assert.equal(await other.root().value('EXECUTE AS ALL USERS (SELECT count(*) FROM app.notes)'), '1000');
});

test('a restore of one user verifies the chunks that it reads', async () => {
  await using server = await start(false);
  const [root, path] = [server.root(), join(makeTempDir(), 'backup')];
  await addUsers(server, 0, 200);
  await runJob(root, `BACKUP DATABASE TO '${path}'`);

  // Corrupts the row that comes first in the table's file.
  const file = filesBelow(join(path, 'data')).find((name) => statSync(name).size > 200 * BODY_BYTES)!;
  const rows = [...readFileSync(file, 'latin1').matchAll(/<(u\d+)>/g)];
  flipBit(file, rows[0]!.index + 100);
  await runJob(root, `RESTORE USER '${rows.at(-1)![1]}' FROM '${path}'`);
  const job = await awaitJob(root, jobOf(await root.message(`RESTORE USER '${rows[0]![1]}' FROM '${path}'`))!);
  assert.match(String(job.exception_trace), /is corrupt: file data\/\d+ has the wrong checksum/);
});

test('a large user is restored from an encrypted bucket, and leaves no files', { list: 'test-long' }, async (t) => {
  const s3 = await startS3();
  t.after(() => s3.stop());
  await using server = await start(true);
  const root = server.root();
  await root.ok(createStorage('offsite', s3));
  await addUsers(server, 0, 50);
  const insert = (from: number): string =>
    `INSERT INTO app.notes SELECT g, g, repeat(md5(g::text), 60) FROM generate_series(${from}, ${from + 199}) g`;
  await root.ok(as('u7', insert(100)));
  await flush(root, 'app.notes');
  await root.all(`${as('u7', insert(300))}; ${as('u8', insert(300))}`);
  await runJob(root, "BACKUP DATABASE TO STORAGE 'offsite' 'all'");

  const content = (user: string) => root.rows(as(user, 'SELECT id, md5(body) FROM app.notes ORDER BY n'));
  const files = () => objectsIn(join(server.dataDir, 'storage')).filter((name) => name.endsWith('.parquet'));
  const [rows, neighbor, before] = [await content('u7'), await content('u8'), files()];
  assert.ok(before.length > 0);
  await root.ok(as('u7', 'DELETE FROM app.notes WHERE id > 1'));
  await runJob(root, "RESTORE USER 'u7' FROM STORAGE 'offsite' 'all'");
  assert.deepEqual([await content('u7'), await content('u8')], [rows, neighbor]);
  await eventually(async () =>
    assert.deepEqual(
      files().filter((name) => !before.includes(name)),
      [],
    ),
  );

  await runJob(root, "RESTORE TABLE app.notes FROM STORAGE 'offsite' 'all' INTO app.copy");
  assert.equal(await root.value('EXECUTE AS ALL USERS (SELECT count(*) FROM app.copy)'), '650');
  await server.stop();
  assert.match(checkData(server.dataDir, { KALAMDB_MASTER_KEY: masterKey('a') }), /no problems found$/);
});
