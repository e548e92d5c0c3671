// Tests remote storages: the conformance suite that every object store must pass, and the SQL statements for storages.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { promisify } from 'node:util';
import { filesWith } from '../lib/files.js';
import { azureSas, startAzure, startGcs, startS3, type ObjectStore } from '../lib/objectstores.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client, Row } from '../lib/http.js';
import { eventually, long } from '../lib/random.js';
import { build, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const secret = { KALAMDB_STORAGE_CREDENTIALS_SECRET: 'a-secret-of-at-least-32-bytes-for-tests' };
const quote = (value: unknown) =>
  `'${(typeof value === 'string' ? value : JSON.stringify(value)).replaceAll("'", "''")}'`;
const create = (id: string, s: ObjectStore, credentials = s.credentials) =>
  `CREATE STORAGE ${id} TYPE ${s.type} BUCKET ${quote(`${s.bucket}/${id}`)} CREDENTIALS ${quote(credentials)}` +
  ` CONFIG ${quote(s.config)}`;

const check = async (client: Client, id: string): Promise<Row> =>
  (await client.objects(`STORAGE CHECK ${id} EXTENDED`))[0];

// Runs the tests of tests/unit/object_store/test_store.c against this store.
async function runSuite(s: ObjectStore, listsPages = false): Promise<void> {
  const env = {
    ...process.env,
    KALAMDB_TEST_STORAGE_TYPE: s.type,
    KALAMDB_TEST_STORAGE_BASE: `${s.bucket}/deep/folder`,
    KALAMDB_TEST_STORAGE_CREDENTIALS: JSON.stringify(s.credentials),
    KALAMDB_TEST_STORAGE_CONFIG: JSON.stringify(s.config),
    // Skip the pagination test, because the emulators need many seconds for a thousand objects.
    ...(!long && !listsPages && { KALAMDB_TEST_STORAGE_SKIP: 'lists_more_than_a_page' }),
  };
  const done = await promisify(execFile)(join(build, 'tests/unit/unit'), ['object_store/store'], {
    env,
    timeout: 300_000,
  }).catch((e: { stdout: string; stderr: string }) => assert.fail(`${e.stdout}\n${e.stderr}`));
  assert.match(done.stdout + done.stderr, /PASSED/);
}

function assertNowhere(server: Server, text: string): void {
  assert.deepEqual(
    filesWith(server.dataDir, (content) => content.includes(text)),
    [],
  );
  assert.ok(!readFileSync(server.logFile).includes(text), 'the log contains a secret');
}

const kinds = { s3: startS3, azure: startAzure, gcs: startGcs };
for (const [type, start] of Object.entries(kinds)) {
  describe(`storages of type ${type}`, () => {
    let store: ObjectStore;
    let server: Server;
    before(async () => {
      store = await start();
      server = await Server.start({ env: secret });
    });
    after(async () => {
      await server.stop();
      await store.stop();
    });

    test('passes the conformance suite for object stores', { list: 'test-long' }, () => runSuite(store));

    test('can be created, checked, altered and dropped, and never reveals its credentials', async () => {
      const root = server.root();
      await root.ok(create('cold', store));
      const { status, readable, writable, listable, deletable, total_bytes, error } = await check(root, 'cold');
      assert.deepEqual(
        [status, readable, writable, listable, deletable, total_bytes, error],
        ['healthy', true, true, true, true, null, null],
      );

      const rejected = await root.sql(`ALTER STORAGE cold SET CREDENTIALS ${quote(store.wrong)}`);
      assert.match(rejected.error?.message ?? '', /Storage connectivity check failed .*cannot write/);
      assert.ok(!JSON.stringify(rejected).includes(store.wrongSecret));
      await root.ok(`ALTER STORAGE cold SET NAME 'Cold' SET CREDENTIALS ${quote(store.credentials)}`);
      await server.restart();
      assert.equal((await check(root, 'cold')).status, 'healthy');

      const shown = JSON.stringify([
        await root.rows('SHOW STORAGES'),
        await root.rows('SELECT * FROM system.storages'),
        await root.rows('SELECT * FROM system.audit_log'),
      ]);
      assert.ok(shown.includes('***') && !shown.includes(store.secret) && !shown.includes('sealed'));
      assertNowhere(server, store.secret);

      await root.ok('DROP STORAGE cold');
    });

    test('stores a backup that can be restored', { singleGroup: 'exact output' }, async () => {
      const root = server.root();
      const run = async (sql: string) => {
        const job = await awaitJob(root, jobOf(await root.message(sql))!);
        assert.equal(job.status, 'completed', JSON.stringify(job));
      };
      const address = `${{ s3: 's3', gcs: 'gs', azure: 'az' }[store.type]}://${store.bucket}/vault/monday`;
      await root.ok(create('vault', store));
      await root.all(
        "CREATE NAMESPACE b; CREATE TABLE b.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); " +
          'INSERT INTO b.t VALUES (1), (2)',
      );
      await run("BACKUP DATABASE b TO STORAGE 'vault' '/monday'");
      assert.deepEqual(
        (await store.objects('vault/monday/')).map((key) => key.replace(/^.*monday\//, '')),
        ['backup.json', 'data/000001', 'data/000002', 'data/000003', 'data/000004'],
      );
      await root.fail(`BACKUP DATABASE b TO '${address}'`, undefined, /is not empty/);
      await root.fail(
        `BACKUP DATABASE b TO '${address.replace('vault', 'elsewhere')}'`,
        undefined,
        /no storage is registered for/,
      );
      await root.fail("RESTORE DATABASE b FROM STORAGE 'vault' 'tuesday'", undefined, /there is no backup in/);
      await root.ok('DELETE FROM b.t WHERE id > 0');
      await run(`RESTORE DATABASE b FROM '${address}'`);
      assert.equal(await root.value('SELECT count(*) FROM b.t'), '2');
      await root.ok('DELETE FROM b.t WHERE id > 0');
      await run(`RESTORE TABLE b.t FROM '${address}'`);
      assert.equal(await root.value('SELECT count(*) FROM b.t'), '2');
      assert.deepEqual(readdirSync(join(server.dataDir, 'tmp')), []);
      await root.all('DROP NAMESPACE b CASCADE; DROP STORAGE vault');
    });

    // Backup schedules use every kind of storage through the same interface, so `make test` covers only one kind.
    const list = type === 'gcs' ? undefined : 'qualify';

    test('stores scheduled backups, and keeps only the newest', { list, singleGroup: 'earlier test' }, async () => {
      const root = server.root();
      await root.ok(create('vault', store));
      await root.message("CREATE BACKUP SCHEDULE often TO STORAGE 'vault' 'all' EVERY '1 second' KEEP 1");
      const newest = () => root.value('SELECT last_backup FROM system.backup_schedules');
      const first = await eventually(async () => {
        const path = await newest();
        assert.ok(path);
        return path;
      });
      await eventually(async () => assert.notEqual(await newest(), first));
      await root.message('ALTER BACKUP SCHEDULE often PAUSE');
      await eventually(async () => {
        assert.equal(await root.value('SELECT status FROM system.backup_schedules'), 'paused');
        const keys = (await store.objects('vault/all/')).map((key) => key.replace(/^.*vault\/all\//, ''));
        assert.deepEqual(
          [...new Set(keys.map((key) => key.split('/')[0]))],
          [String(await newest()).replace('storage://vault/all/', '')],
        );
      });
      await root.all('DROP BACKUP SCHEDULE often; DROP STORAGE vault');
    });

    test('stores the log between backups for point-in-time restores', {
      list,
      singleGroup: 'earlier test',
    }, async () => {
      const root = server.root();
      await root.ok(create('vault', store));
      await root.all(
        "CREATE NAMESPACE w; CREATE TABLE w.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); " +
          'INSERT INTO w.t VALUES (1)',
      );
      await root.message(
        "CREATE BACKUP SCHEDULE always FOR DATABASE w TO STORAGE 'vault' 'log' EVERY '1 day' WITH LOG",
      );
      const from = await eventually(async () => {
        const path = await root.value('SELECT last_backup FROM system.backup_schedules');
        assert.ok(path);
        return path;
      });
      await root.ok('INSERT INTO w.t VALUES (2)');
      const timestamp = await root.value('SELECT CAST(NOW() AS TEXT)');
      await root.ok('DELETE FROM w.t WHERE TRUE');
      const message = await root.message(`RESTORE TABLE w.t FROM '${from}' TO TIMESTAMP '${timestamp}'`);
      const job = await awaitJob(root, jobOf(message)!);
      assert.equal(job.status, 'completed', JSON.stringify(job));
      assert.deepEqual(await root.rows('SELECT id FROM w.t ORDER BY id'), [[1], [2]]);
      await root.all('DROP BACKUP SCHEDULE always; DROP NAMESPACE w CASCADE; DROP STORAGE vault');
    });

    if (type === 'azure') {
      test('accepts a shared access signature', async () => {
        const credentials = { account_name: 'devstoreaccount1', sas_token: `?${azureSas()}` };
        await server.root().ok(create('signed', store, credentials));
        assert.equal((await check(server.root(), 'signed')).status, 'healthy');
      });
    }

    test('cannot be created with wrong credentials, a missing bucket or an unknown option', async () => {
      const root = server.root();
      const wrong = await root.sql(create('bad', store, store.wrong));
      assert.match(wrong.error?.message ?? '', /Storage connectivity check failed/);
      const nowhere = await root.sql(create('bad', { ...store, bucket: 'no-such-bucket' }));
      assert.match(nowhere.error?.message ?? '', /Create the bucket first/);
      const misspelled = await root.sql(
        create('bad', { ...store, config: { ...store.config, endpiont: 'https://x' } }),
      );
      assert.match(misspelled.error?.message ?? '', /CONFIG has an unknown key "endpiont"/);
      assert.equal((await root.rows("SELECT * FROM system.storages WHERE storage_id = 'bad'")).length, 0);
    });
  });
}

describe('storages', () => {
  test('a GCS storage requests a new token when Google revokes one', { list: 'test-long' }, async () => {
    const store = await startGcs();
    store.gcs.revokeEvery = 500;
    await runSuite(store, true);
    assert.ok(store.gcs.tokensIssued > 4 && store.gcs.tokensIssued < 50, `${store.gcs.tokensIssued} tokens`);
    assert.equal(store.gcs.objects.size, 0);
    await store.stop();
  });

  test('credentials require a secret, and cannot be read with a different one', {
    singleGroup: 'server internals',
  }, async () => {
    const store = await startGcs();
    const server = await Server.start();
    const without = await server.root().sql(create('cold', store));
    assert.match(without.error?.message ?? '', /set storage\.credentials_secret or KALAMDB_STORAGE_CREDENTIALS_SECRET/);
    await server.stop();

    const first = await Server.start({ dir: server.dir, env: secret });
    await first.root().ok(create('cold', store));
    await first.stop();
    const second = await Server.start({
      dir: server.dir,
      env: { KALAMDB_STORAGE_CREDENTIALS_SECRET: 'another-secret-of-at-least-32-bytes' },
    });
    const root = second.root();
    const row = await check(root, 'cold');
    assert.equal(row.status, 'unreachable');
    assert.match(String(row.error), /were not encrypted with the current storage\.credentials_secret/);
    await root.ok(`ALTER STORAGE cold SET CREDENTIALS ${quote(store.credentials)}`);
    assert.equal((await check(root, 'cold')).status, 'healthy');

    await store.stop();
    const gone = await check(root, 'cold');
    assert.equal(gone.status, 'unreachable');
    assert.match(String(gone.error), /3 attempts failed/);
    await second.stop();
  });

  test('insecure endpoints are rejected', async () => {
    const server = await Server.start({ env: secret });
    const root = server.root();
    const credentials = { access_key_id: 'a', secret_access_key: 'b' };
    for (const [endpoint, expected] of [
      ['http://storage.example.com', /allow_http/],
      ['ftp://storage.example.com', /https:\/\//],
      ['https://user:password@storage.example.com', /https:\/\/host/],
    ] as const) {
      const reply = await root.sql(
        `CREATE STORAGE x TYPE s3 BUCKET 'bucket' CREDENTIALS ${quote(credentials)} CONFIG ${quote({ endpoint })}`,
      );
      assert.match(JSON.stringify(reply.error), expected);
    }
    await server.stop();
  });
});
