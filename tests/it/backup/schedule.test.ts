// Tests scheduled backups. The calculation of run times is tested in tests/unit/engine/test_backup_schedule.c.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import type { Client, Row } from '../lib/http.js';
import type { Gcs } from '../lib/gcs.js';
import { type ObjectStore, startAzure, startGcs, startS3 } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

describe('backup schedules', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    await root.all(
      "CREATE NAMESPACE s; CREATE TABLE s.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); " +
        'INSERT INTO s.t VALUES (1), (2), (3)',
    );
  });
  after(() => server.stop());
  const schedule = async (name: string): Promise<Row> =>
    (await root.objects(`SELECT * FROM system.backup_schedules WHERE name = '${name}'`))[0]!;
  const backups = (path: string) => readdirSync(join(server.dir, path)).sort();
  const restore = async (to: Client, from: string) => {
    const job = await awaitJob(to, /Job ID: (\S+)$/.exec(await to.message(`RESTORE DATABASE FROM '${from}'`))![1]!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
  };

  test('a schedule runs, retains the newest backups, and survives a crash', async () => {
    await root.message("CREATE BACKUP SCHEDULE often FOR DATABASE s TO 'all/often' EVERY '1 second' KEEP 2");
    const first = await eventually(async () => {
      const row = await schedule('often');
      assert.ok(row.last_success_at, JSON.stringify(row));
      return String(row.last_backup);
    });
    mkdirSync(join(server.dir, 'all/often/mine'));
    for (let i = 0; i < 3; i++) {
      await server.kill();
      await server.start();
    }
    root = server.root();
    await eventually(() => assert.ok(!existsSync(join(server.dir, first)), backups('all/often').join()));
    await root.message('ALTER BACKUP SCHEDULE often PAUSE');
    await eventually(async () => {
      assert.equal((await schedule('often')).status, 'paused');
      const left = backups('all/often');
      assert.equal(left.length, 3, left.join());
      assert.equal(left[0], 'mine');
    });
    const row = await schedule('often');
    assert.deepEqual(
      [row.namespace_id, row.path, row.every, row.keep, row.next_run_at, row.failures],
      ['s', 'all/often', '00:00:01', 2, null, 0],
    );
    await root.ok('DELETE FROM s.t WHERE TRUE');
    await restore(root, String(row.last_backup));
    assert.equal(await root.value('SELECT count(*) FROM s.t'), '3');
    const jobs = await root.rows(
      "SELECT count(*) FROM system.jobs WHERE parameters LIKE '%often%' AND status = 'failed'",
    );
    assert.deepEqual(jobs, [['0']]);
  });

  test('a failed backup is reported and retried', async () => {
    await root.message("CREATE BACKUP SCHEDULE fails TO 'full' EVERY '1 day'");
    await eventually(async () => assert.ok((await schedule('fails')).last_success_at));
    writeFileSync(join(server.dir, 'file'), 'x');
    await root.fail("CREATE BACKUP SCHEDULE bad TO 'file' EVERY '1 day'", undefined, /Not a directory/);
    const directory = makeTempDir();
    await root.message(`CREATE STORAGE away TYPE filesystem BASE_DIRECTORY '${directory}'`);
    await root.message("CREATE BACKUP SCHEDULE far TO STORAGE 'away' 'b' EVERY '1 day'");
    await eventually(async () => assert.ok((await schedule('far')).last_success_at));
    await root.message('DROP STORAGE away');
    await root.message('ALTER BACKUP SCHEDULE far RUN');
    await eventually(async () => {
      const row = await schedule('far');
      assert.ok(Number(row.failures) > 1, JSON.stringify(row));
      assert.match(String(row.last_error), /Storage 'away'|no storage/);
    });
    const headers = { authorization: `Bearer ${root.token}` };
    const metrics = await (await fetch(`${server.url}/metrics`, { headers })).text();
    assert.match(metrics, /^kalamdb_backup_schedules_failing 1$/m);
    await root.message(`CREATE STORAGE away TYPE filesystem BASE_DIRECTORY '${directory}'`);
    await eventually(async () => assert.equal((await schedule('far')).failures, 0));
    await root.message('DROP BACKUP SCHEDULE far');
    assert.equal(readdirSync(join(directory, 'b')).length, 2);
  });

  test('schedules that are restored on another server are paused', async () => {
    await root.message("CREATE BACKUP SCHEDULE nightly TO 'n' EVERY '1 day' AT '03:00' KEEP 7");
    assert.equal((await awaitJob(root, jobOf(await root.message("BACKUP DATABASE TO 'whole'"))!)).status, 'completed');
    const newServer = await Server.start();
    try {
      await restore(newServer.root(), join(server.dir, 'whole'));
      assert.deepEqual(
        await newServer
          .root()
          .rows('SELECT name, every, at, keep, status, last_success_at FROM system.backup_schedules ORDER BY name'),
        [
          ['fails', '1 day', null, null, 'paused', null],
          ['nightly', '1 day', '03:00:00', 7, 'paused', null],
          ['often', '00:00:01', null, 2, 'paused', null],
        ],
      );
    } finally {
      await newServer.stop();
    }
    await restore(root, 'whole');
    assert.equal((await schedule('nightly')).status, 'active', 'it stays active on the original server');
  });

  test('invalid schedule statements are rejected', async () => {
    for (const [rest, pattern] of [
      ["TO 'x' EVERY '1 month'", /vary in length/],
      ["TO 'x' EVERY '0 days'", /from '1 second' to '366 days'/],
      ["TO 'x' EVERY '2000000000 days'", /from '1 second' to '366 days'/],
      ["TO 'x' EVERY 'often'", /invalid input syntax for type interval/],
      ["TO 'x' EVERY '6 hours' AT '03:00'", /whole number of days/],
      ["TO 'x' EVERY '1 day' AT 'noon'", /time of day/],
      ["TO 'x' EVERY '1 day' KEEP 0", /KEEP must be a number from 1 to 1000/],
      ["TO '../x' EVERY '1 day'", /"\.\."/],
      ["TO 'x'", /syntax error/],
      ["TO STORAGE 'none' 'x' EVERY '1 day'", /no storage is registered/],
      ["FOR DATABASE nowhere TO 'x' EVERY '1 day'", /does not exist/],
    ] as [string, RegExp][]) {
      await root.fail(`CREATE BACKUP SCHEDULE bad ${rest}`, undefined, pattern);
    }
    await root.fail('ALTER BACKUP SCHEDULE none PAUSE', undefined, /does not exist/);
    const long = 'l'.repeat(80);
    await root.fail(`DROP BACKUP SCHEDULE ${long}`, undefined, /does not exist/);
    await root.message(`DROP BACKUP SCHEDULE IF EXISTS ${long}`);
    const user = await server.createUser('eve');
    await user.fail("CREATE BACKUP SCHEDULE bad TO 'x' EVERY '1 day'", 'PERMISSION_DENIED', /backup operations/);
    assert.equal((await root.rows('SHOW BACKUP SCHEDULES')).length, 3);
  });
});

test('a schedule reuses the archived files of its previous backup, unless they are corrupt', {
  list: 'test-long',
}, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  await root.all('CREATE NAMESPACE r; CREATE USER TABLE r.t (id INT); INSERT INTO r.t VALUES (1), (2)');
  await flush(root, 'r.t');
  await root.ok("CREATE BACKUP SCHEDULE daily FOR DATABASE r TO 'all' EVERY '1 day'");
  const seen: unknown[] = [null];
  const next = async () => {
    if (seen.length > 1) {
      await root.ok('ALTER BACKUP SCHEDULE daily RUN');
    }
    return eventually(async () => {
      const path = await root.value('SELECT last_backup FROM system.backup_schedules');
      assert.ok(!seen.includes(path));
      seen.push(path);
      return join(server.dir, String(path));
    });
  };
  const linked = (backup: string) =>
    readdirSync(join(backup, 'data'))
      .map((name) => join(backup, 'data', name))
      .filter((file) => statSync(file).nlink > 1);

  await next();
  const shared = linked(await next());
  assert.equal(shared.length, 1);
  writeFileSync(shared[0], 'corrupt', { flag: 'r+' });
  const third = await next();
  assert.deepEqual(linked(third), []);
  assert.equal(linked(await next()).length, 1);

  rmSync(third, { recursive: true });
  await root.ok('DROP NAMESPACE r CASCADE');
  await awaitJob(root, jobOf(await root.message(`RESTORE DATABASE FROM '${seen.at(-1)}'`))!);
  assert.equal(await root.value('SELECT sum(id) FROM r.t'), '3');
});

for (const [name, start] of Object.entries({ S3: startS3, GCS: startGcs, Azure: startAzure })) {
  test(`a schedule in ${name} copies archived files from its previous backup`, { list: 'test-long' }, async (t) => {
    const store: ObjectStore & { gcs?: Gcs } = await start();
    const server = await Server.start({ config: { 'storage.credentials_secret': 'secret of this test'.repeat(2) } });
    t.after(() => server.stop().finally(() => store.stop()));
    const root = server.root();
    await root.all(`CREATE STORAGE far TYPE ${store.type} BUCKET '${store.bucket}'
      CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}';
      CREATE NAMESPACE r; CREATE USER TABLE r.t (id INT); INSERT INTO r.t VALUES (1), (2)`);
    await flush(root, 'r.t');
    let last: unknown = null;
    const backUp = async (sql: string) => {
      await root.ok(sql);
      last = await eventually(async () => {
        const path = await root.value('SELECT last_backup FROM system.backup_schedules');
        assert.notEqual(path, last);
        return path;
      });
    };
    await backUp("CREATE BACKUP SCHEDULE daily FOR DATABASE r TO 'storage://far/all' EVERY '1 day'");
    if (store.gcs) {
      // a truncated file is not reused
      store.gcs.objects.forEach((data, key, all) => key.includes('/data/') && all.set(key, data.subarray(1)));
      await backUp('ALTER BACKUP SCHEDULE daily RUN');
    }

    // Without the original, the next backup can succeed only with a copy.
    const files = readdirSync(server.dir, { recursive: true })
      .map(String)
      .filter((file) => file.endsWith('.parquet'));
    assert.equal(files.length, 1);
    rmSync(join(server.dir, files[0]));
    await backUp('ALTER BACKUP SCHEDULE daily RUN');
    await root.ok('DROP NAMESPACE r CASCADE');
    await awaitJob(root, jobOf(await root.message(`RESTORE DATABASE FROM '${last}'`))!);
    assert.equal(await root.value('SELECT sum(id) FROM r.t'), '3');
  });
}
