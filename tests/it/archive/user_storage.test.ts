// Tests USE_USER_STORAGE, which archives a user's rows in the storage that is assigned to that user.
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, renameSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { checkData, compact, awaitJob, flush, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';

describe("a user's storage", { concurrency: false }, () => {
  const dir = makeTempDir();
  let server: Server;
  let root: Client;
  let ann: Client;
  let bob: Client;
  // Returns the owner of each archived file in a storage.
  const owners = (storage: string) =>
    (existsSync(join(dir, storage)) ? (readdirSync(join(dir, storage), { recursive: true }) as string[]) : [])
      .filter((f) => f.endsWith('.parquet'))
      .map((f) => /\b(ann|bob)\b/.exec(f)?.[1])
      .sort();
  const manifests = (storage: string) =>
    (readdirSync(join(dir, storage), { recursive: true }) as string[]).filter((f) => f.endsWith('manifest.json'))
      .length;
  const add = (client: Client, id: number) => client.ok(`INSERT INTO h.own VALUES (${id}, 'v${id}')`);
  const rows = (client: Client) => client.rows('SELECT id, v FROM h.own ORDER BY id');

  before(async () => {
    server = await Server.start({ config: { 'jobs.max_retries': 10 } }); // a flush must outlast slow restarts
    root = server.root();
    [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
    await root.all(
      ['usual', 'north', 'south']
        .map((id) => `CREATE STORAGE ${id} TYPE filesystem BASE_DIRECTORY '${join(dir, id)}'`)
        .join(';'),
    );
    await root.all(`CREATE NAMESPACE h; CREATE TABLE h.own (id INT PRIMARY KEY, v TEXT)
      WITH (TYPE = 'USER', STORAGE_ID = 'usual', USE_USER_STORAGE = true);
      CREATE TABLE h.plain (id INT PRIMARY KEY) WITH (TYPE = 'USER', STORAGE_ID = 'usual')`);
  });
  after(async () => {
    await server.stop();
  });

  test('can be set only by administrators, and is shown in system.users', async () => {
    const shown = () => root.rows("SELECT storage_mode, storage_id FROM system.users WHERE user_id = 'ann'");
    assert.deepEqual(await shown(), [['table', null]]);
    assert.equal(await root.message("ALTER USER 'ann' SET STORAGE 'north'"), "User 'ann' updated");
    assert.deepEqual(await shown(), [['region', 'north']]);
    await root.ok("ALTER USER 'ann' SET STORAGE DEFAULT");
    assert.deepEqual(await shown(), [['table', null]]);
    const update = (set: string) => `UPDATE system.users SET ${set} WHERE user_id = 'ann'`;
    await root.ok(update("storage_mode = 'region', storage_id = 'north'"));
    assert.deepEqual(await shown(), [['region', 'north']]);
    await root.ok(update("storage_mode = 'table', storage_id = NULL"));
    assert.deepEqual(await shown(), [['table', null]]);
    await ann.fail(update("storage_id = 'north'"), 'PERMISSION_DENIED');
    await root.fail(update("email = 'a@example.org'"));
    await root.fail("ALTER USER 'ann' SET STORAGE 'nowhere'", undefined, /Storage 'nowhere' does not exist/);
    await ann.fail("ALTER USER 'ann' SET STORAGE 'north'", 'PERMISSION_DENIED');
    await root.ok("ALTER USER 'ann' SET EMAIL 'ann@example.org' STORAGE 'north'");
    assert.equal((await ann.sql('SELECT 1')).http, 200, 'no new login is needed');
    assert.deepEqual(
      await root.rows(
        "SELECT details FROM system.audit_log WHERE action = 'ALTER_USER' ORDER BY timestamp DESC LIMIT 1",
      ),
      [['email, storage north']],
    );
  });

  test('receives later flushes, while older files are read from their original storage', async () => {
    await add(ann, 1);
    await add(bob, 1);
    await ann.ok('INSERT INTO h.plain VALUES (1)');
    await flush(root, 'h.own');
    await flush(root, 'h.plain');
    assert.deepEqual([owners('north'), owners('usual')], [['ann'], ['ann', 'bob']]);
    await root.ok("ALTER USER 'ann' SET STORAGE 'south'");
    await add(ann, 2);
    await flush(root, 'h.own');
    assert.deepEqual([owners('north'), owners('south')], [['ann'], ['ann']]);
    await server.restart();
    assert.deepEqual(await rows(ann), [
      [1, 'v1'],
      [2, 'v2'],
    ]);
    for (const id of ['north', 'south']) {
      assert.equal((await root.objects(`STORAGE CHECK ${id} EXTENDED`))[0]!.status, 'healthy');
    }
  });

  test('cannot be dropped while it is assigned to a user or contains rows', async () => {
    await root.fail('DROP STORAGE south', undefined, /Cannot drop storage 'south': 1 user\(s\) still using it/);
    await root.fail('DROP STORAGE north FORCE', undefined, /still contains archived rows of table h\.own/);
    assert.match((await compact(root, 'h.own'))!, /2 files merged/);
    await eventually(() =>
      assert.deepEqual([owners('north'), manifests('north'), owners('south'), manifests('south')], [[], 0, ['ann'], 1]),
    );
    assert.deepEqual(await rows(ann), [
      [1, 'v1'],
      [2, 'v2'],
    ]);
    await root.ok('DROP STORAGE north');
  });

  test('is restored from a backup, together with its files', async () => {
    const job = async (sql: string) =>
      assert.equal((await awaitJob(root, /Job ID: (\S+?)\.?$/.exec(await root.message(sql))![1]!)).status, 'completed');
    await job("BACKUP DATABASE h TO 'h'");
    await root.ok('DROP NAMESPACE h CASCADE');
    await root.ok("ALTER USER 'ann' SET STORAGE DEFAULT");
    await root.ok('DROP STORAGE south');
    assert.deepEqual(owners('south'), []);
    await job("RESTORE DATABASE h FROM 'h'");
    assert.deepEqual(owners('south'), ['ann']);
    assert.deepEqual(
      [await rows(ann), await rows(bob)],
      [
        [
          [1, 'v1'],
          [2, 'v2'],
        ],
        [[1, 'v1']],
      ],
    );
  });

  test('is emptied when the user is erased', async () => {
    await root.ok("ALTER USER 'ann' SET STORAGE 'south'");
    await root.ok("DROP USER 'ann' IMMEDIATELY");
    await eventually(async () =>
      assert.notEqual(await root.value("SELECT done_at FROM system.erasures WHERE user_id = 'ann'"), null),
    );
    assert.deepEqual([owners('south'), owners('usual')], [[], ['bob']]);
    await root.ok('DROP STORAGE south');
    await server.stop();
    assert.match(checkData(server.dataDir), /: no problems found$/);
    await server.start();
  });

  test('is not mistaken for empty while its disk is not mounted', async () => {
    const [disk, unmounted] = [join(dir, 'disk'), join(dir, 'away')];
    const cat = await server.createUser('cat');
    await root.all(`CREATE STORAGE disk TYPE filesystem BASE_DIRECTORY '${disk}';
      CREATE TABLE h.far (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER', STORAGE_ID = 'disk')`);
    await cat.ok("INSERT INTO h.far VALUES (1, 'one')");
    await bob.ok("INSERT INTO h.far VALUES (1, 'one')");
    await flush(root, 'h.far');
    await bob.ok("INSERT INTO h.far VALUES (2, 'two')");

    renameSync(disk, unmounted);
    mkdirSync(disk);
    const notMounted = /\.kl-storage-disk" is missing from the storage's directory: its disk is probably not mounted/;
    const job = jobOf(await root.message('STORAGE FLUSH TABLE h.far'))!;
    const trace = () => root.value(`SELECT exception_trace FROM system.jobs WHERE job_id = '${job}'`);
    await eventually(async () => assert.match(String(await trace()), notMounted));
    assert.match(String((await root.objects('STORAGE CHECK disk'))[0]!.error), notMounted);
    await server.stop();
    await server.start();
    await root.ok("DROP USER 'cat' IMMEDIATELY");
    await eventually(async () =>
      assert.deepEqual(await root.rows("SELECT outstanding, done_at FROM system.erasures WHERE user_id = 'cat'"), [
        ['disk', null],
      ]),
    );
    assert.deepEqual(readdirSync(disk), [], 'nothing was written below the mount point');

    await server.stop();
    rmdirSync(disk);
    renameSync(unmounted, disk);
    await server.start();
    const ended = await awaitJob(root, job);
    assert.equal(ended.status, 'completed', JSON.stringify(ended));
    assert.deepEqual(await bob.rows("SELECT id, v FROM h.far WHERE v <> '' ORDER BY id"), [
      [1, 'one'],
      [2, 'two'],
    ]);
    await eventually(async () =>
      assert.notEqual(await root.value("SELECT done_at FROM system.erasures WHERE user_id = 'cat'"), null),
    );
    assert.deepEqual(
      (readdirSync(disk, { recursive: true }) as string[]).filter((f) => f.includes('cat')),
      [],
    );
  });
});
