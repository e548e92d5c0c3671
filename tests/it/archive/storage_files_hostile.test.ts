// Tests data files in storages with hostile input: corrupt files, paths that lead to the server's own files, and a
// bucket that becomes unreachable.
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { startS3, type ObjectStore } from '../lib/objectstores.js';
import { Random, scaled } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const env = {
  KALAMDB_STORAGE_CREDENTIALS_SECRET: 'a-secret-of-at-least-32-bytes-for-tests',
};
const quote = (value: unknown) =>
  `'${(typeof value === 'string' ? value : JSON.stringify(value)).replaceAll("'", "''")}'`;

describe('hostile files and paths in storages', { concurrency: false }, () => {
  const dir = makeStorageDir();
  const lake = join(dir, 'lake');
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start({ env });
    root = server.root();
    await root.ok(`CREATE STORAGE lake TYPE filesystem BASE_DIRECTORY '${lake}'`);
  });
  after(() => server.stop());

  const assertNoTempFiles = () =>
    assert.deepEqual(
      readdirSync(join(server.dataDir, 'tmp')).filter((f) => /^files-/.test(f)),
      [],
    );

  test('no path can escape the storage', async () => {
    writeFileSync(join(dir, 'secret.csv'), 'a\n1\n');
    mkdirSync(join(lake, 'deep'), { recursive: true });
    symlinkSync(join(dir, 'secret.csv'), join(lake, 'link.csv'));
    symlinkSync(dir, join(lake, 'out'));
    for (const path of [
      '../secret.csv',
      'deep/../../secret.csv',
      `/${dir}/secret.csv`,
      `${dir}/secret.csv`,
      'link.csv',
      'out/secret.csv',
      './x.csv',
      'a//b.csv',
      'a\\b.csv',
      'x\u0001.csv',
      '',
      '/',
      '//etc/x.csv',
      'deep',
      'deep/.csv/',
      '../*.csv',
      'out/*.csv',
      'link.*',
      `${'x'.repeat(1000)}.csv`,
    ]) {
      await root.fail(`SELECT * FROM read_csv(STORAGE 'lake', ${quote(path)})`);
      if (!/^\/|^link|\*/.test(path)) {
        await root.fail(`COPY (SELECT 1 AS a) TO STORAGE 'lake' ${quote(path)} (OVERWRITE)`);
      }
    }
    writeFileSync(join(lake, `${'x'.repeat(200)}.csv`), 'a\n1\n');
    await root.fail(
      "SELECT * FROM read_csv(STORAGE 'lake', '*x*x*x*x*x*y*.csv')",
      'INVALID_INPUT',
      /too many wildcards/,
    );
    await root.ok("COPY (SELECT 2 AS a) TO STORAGE 'lake' 'link.csv' (OVERWRITE)"); // replaces the link, not its target
    assert.equal(readFileSync(join(dir, 'secret.csv'), 'utf8'), 'a\n1\n');
    assertNoTempFiles();
  });

  test("the server's own files cannot be reached through any storage", async () => {
    const ann = await server.createUser('ann');
    await root.all("CREATE NAMESPACE own; CREATE TABLE own.t (id BIGINT PRIMARY KEY) WITH (TYPE = 'USER')");
    await ann.ok('INSERT INTO own.t VALUES (1)');
    await flush(root, 'own.t');
    const storage = join(server.dataDir, 'storage');
    const [segment] = (readdirSync(storage, { recursive: true }) as string[]).filter((f) => f.endsWith('.parquet'));
    const places: [string, string][] = [
      ['local', segment],
      ['local', 'user/ann/new.parquet'],
      ['local', 'user/x.csv'],
    ];
    for (const [id, base] of [
      ['data', server.dataDir],
      ['above', join(server.dataDir, '..')],
      ['inner', join(storage, 'user/ann')],
    ]) {
      await root.ok(`CREATE STORAGE ${id} TYPE filesystem BASE_DIRECTORY '${base}'`);
      places.push([id, join(storage, segment).slice(base.length + 1)]);
    }
    const system = "CREATE STORAGE system TYPE filesystem BASE_DIRECTORY '/'";
    if (process.getuid!() === 0) {
      await root.ok(system);
      places.push(['system', join(storage, segment).slice(1)], ['system', 'etc/x.csv'], ['system', 'proc/self/x.csv']);
    } else {
      // CREATE STORAGE rejects a directory that the server cannot write to.
      await root.fail(system, undefined, /cannot write/);
    }
    places.push(
      ['data', 'exports/x.csv'],
      ['data', 'rocksdb/x.csv'],
      ['lake', 'user/u/n/t/batch-1.parquet'],
      ['lake', 'x/batch-1.parquet'],
    );
    for (const [id, path] of places) {
      const reader = path.endsWith('.csv') ? 'read_csv' : 'read_parquet';
      await root.fail(`SELECT * FROM ${reader}(STORAGE '${id}', '${path}')`, 'INVALID_INPUT', /server's own/);
      await root.fail(`COPY (SELECT 1 AS a) TO STORAGE '${id}' '${path}' (OVERWRITE)`, 'INVALID_INPUT', /server's own/);
    }
    await root.fail("SELECT * FROM read_parquet(STORAGE 'local', '**/*.parquet')", undefined, /no file in storage/);
    const backup = await root.message("BACKUP DATABASE own TO STORAGE 'lake' 'monday'");
    assert.equal((await awaitJob(root, jobOf(backup)!)).status, 'completed');
    await root.fail("SELECT * FROM read_json(STORAGE 'lake', 'monday/backup.json')", 'INVALID_INPUT', /server's own/);
    await root.fail("SELECT * FROM read_parquet(STORAGE 'lake', 'monday/**')", undefined, /no file in storage/);
    assert.equal(await ann.value('SELECT count(*) FROM own.t'), '1');
    assertNoTempFiles();
  });

  test('a corrupt file causes an error, not a crash', { tier: 'slow' }, async () => {
    const random = new Random(7);
    await root.ok(`COPY (SELECT i AS id, 'name ' || i AS name, ARRAY[i, i + 1] AS l, i * 1.5 AS d FROM
      generate_series(1, 5000) AS g(i)) TO STORAGE 'lake' 'good.parquet'`);
    const good = readFileSync(join(lake, 'good.parquet'));
    const footer = good.readUInt32LE(good.length - 8);
    for (let i = 0; i < scaled(40); i++) {
      const bad = Buffer.from(i % 10 === 0 ? good.subarray(0, random.int(good.length)) : good);
      for (let n = random.int(4) + 1; n > 0 && bad.length > 0; n--) {
        const at = i % 2 ? bad.length - 8 - footer + random.int(footer + 8) : random.int(bad.length);
        bad[Math.max(0, Math.min(at, bad.length - 1))] = random.int(256);
      }
      writeFileSync(join(lake, 'bad.parquet'), bad);
      const sql = "SELECT count(*), max(name), sum(d) FROM read_parquet(STORAGE 'lake', 'bad.parquet')";
      const reply = await root.sql(sql);
      assert.ok(reply.http < 500, JSON.stringify(reply.error));
      assert.ok(!JSON.stringify(reply.error ?? '').includes(server.dataDir), JSON.stringify(reply.error));
    }
    for (const [name, text] of [
      ['x.csv', '\0\0\0'],
      ['x.csv', '"'.repeat(100_000)],
      ['x.csv', ''],
      ['y.csv.gz', 'no'],
      ['x.json', '{"a":'],
      ['x.json', '['.repeat(100_000)],
      ['x.jsonl.zst', 'no'],
      ['x.parquet', 'PAR1PAR1'],
    ]) {
      writeFileSync(join(lake, name), text);
      const format = ['json', 'csv'].find((f) => name.includes(f)) ?? 'parquet';
      const reader = `read_${format}`;
      const reply = await root.sql(`SELECT * FROM ${reader}(STORAGE 'lake', '${name}')`);
      assert.ok(reply.http < 500, `${name} ${JSON.stringify(reply.error)}`);
    }
    assert.equal(await root.value("SELECT count(*) FROM read_parquet(STORAGE 'lake', 'good.parquet')"), '5000');
    assertNoTempFiles();
  });

  test('a bucket can be read and written like a directory, and its credentials are never shown', {
    tier: 'slow',
  }, async () => {
    const store: ObjectStore = await startS3();
    await root.ok(
      `CREATE STORAGE far TYPE s3 BUCKET ${quote(`${store.bucket}/far`)} CREDENTIALS ` +
        `${quote(store.credentials)} CONFIG ${quote(store.config)}`,
    );
    await root.ok("COPY (SELECT i AS id FROM generate_series(1, 1000) AS g(i)) TO STORAGE 'far' 'a/1.parquet'");
    await root.fail(
      "COPY (SELECT 1 AS id) TO STORAGE 'far' 'a/1.parquet'",
      'SQL_EXECUTION_ERROR',
      /already exists in storage/,
    );
    await root.ok("COPY (SELECT 1001 AS id) TO STORAGE 'far' 'a/2.parquet'");
    const sum = "SELECT count(*), sum(id) FROM read_parquet(STORAGE 'far', 'a/*.parquet')";
    assert.deepEqual(await root.rows(sum), [['1001', '501501']]);
    const plan = JSON.stringify(await root.rows(`EXPLAIN ANALYZE ${sum}`));
    await store.stop();
    const gone = await root.sql(`SET statement_timeout = 2000; ${sum}`);
    assert.ok(gone.error);
    for (const secret of Object.values(store.credentials as Record<string, string>)) {
      assert.ok(!(plan + JSON.stringify(gone) + readFileSync(server.logFile, 'utf8')).includes(secret));
    }
    assertNoTempFiles();
  });
});
