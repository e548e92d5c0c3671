// Tests the job that encrypts an existing database, and ALTER ENCRYPTION ROTATE.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, test, type TestContext } from 'node:test';
import { assertSameData, findLeader, makeLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { awaitJob, checkData, flushAll } from '../lib/cold.js';
import { filesBelow, filesWith, flipBit, masterKey } from '../lib/encryption.js';
import { download, reference, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { keyringFiles, readKeyring } from '../lib/keyring.js';
import { startGcs } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { type Config, Server } from '../lib/server.js';
import { unzip } from '../lib/zip.js';

const CANARY = 'qzvxjcanary',
  OLD = masterKey('a'),
  NEW = masterKey('b');
const CONTENT = Buffer.concat([Buffer.from(CANARY), randomBytes(100_000)]);
const UPLOADS = [CONTENT, CONTENT, Buffer.alloc(0)];
const COLUMNS = '(id INT PRIMARY KEY, v TEXT, f FILE)',
  ROTATE = 'ALTER ENCRYPTION ROTATE';
const keys = (current: string, previous = '') => ({
  'encryption.master_key': current,
  'encryption.previous_master_key': previous,
});
const config = { ...keys(''), 'jobs.retry_backoff_ms': 200, 'jobs.max_retries': 10, 'storage.cold_cache_bytes': 0 };

const soon = <T>(check: () => Promise<T>) => eventually(check);
const body = async (reply: Promise<Response>) => Buffer.from(await (await reply).arrayBuffer());
const status = (root: Client) =>
  root.rows('SELECT DISTINCT state, plain_files::int, rotated_at IS NOT NULL FROM system.encryption');
const problems = async (root: Client) => String(await root.rows('SELECT * FROM system.problems'));
const lastJob = async (root: Client) =>
  String(
    await root.rows(`SELECT status, message, exception_trace
  FROM system.jobs WHERE job_type = 'encryption' ORDER BY created_at DESC LIMIT 1`),
  );
const finished = (root: Client, isRotated = false) =>
  soon(async () => {
    assert.match(await lastJob(root), /^completed/);
    assert.deepEqual(await status(root), [['on', 0, isRotated]]);
  });
const put = (client: Client, table: string, id: number, content: Buffer) =>
  uploadOk(client, `INSERT INTO ${table} VALUES (${id}, '${CANARY}', FILE("f"))`, {
    f: new File([new Uint8Array(content)], CANARY),
  });

async function get(client: Client, table: string, id: number) {
  const { sub, id: at } = await reference(client, `SELECT f FROM ${table} WHERE id = ${id}`);
  return await body(download(client, client.url, `default.${table}`, { sub, at }));
}

async function runJob(root: Client, sql: string, client = root) {
  const job = await awaitJob(root, /\b(UE|EN|BK|RS|CO)-\w+/.exec(await client.message(sql))![0]);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

// Creates hot rows, index entries, segments, uploads with shared and empty content, and an export.
async function fill(server: Server) {
  const root = server.root(),
    user = await server.createUser(CANARY);
  await root.all(`CREATE USER TABLE t ${COLUMNS}; CREATE INDEX ON t (v); CREATE SHARED TABLE s ${COLUMNS}`);
  for (const [id, content] of UPLOADS.entries()) {
    await put(user, 't', id, content);
  }
  await put(root, 's', 0, CONTENT);
  await flushAll(root, ['default.t', 'default.s']);
  await user.ok(`INSERT INTO t VALUES (9, '${CANARY}')`);
  await runJob(root, 'EXPORT USER DATA', user);
}

async function assertReadable(server: Server) {
  const user = await server.login(CANARY),
    exports = await user.objects('SHOW EXPORT');
  assert.deepEqual(await user.rows('SELECT v, count(*)::int FROM t GROUP BY v'), [[CANARY, 4]]);
  assert.deepEqual(await Promise.all(UPLOADS.map((_, id) => get(user, 't', id))), UPLOADS);
  assert.deepEqual(await get(server.root(), 's', 0), CONTENT);
  assert.equal(exports.length, 1);
  const zip = fetch(String(exports[0]!.download_url), { headers: { authorization: `Bearer ${user.token}` } });
  assert.ok(unzip(await body(zip)).has('default.t.jsonl'));
}

const stored = (server: Server) =>
  filesBelow(server.dataDir).filter((file) => /\/(storage|exports)\//.test(file) && !basename(file).startsWith('.'));

// Checks a stopped server for plaintext, and for files other than the six that fill() creates.
function assertEncrypted(server: Server) {
  assert.deepEqual(filesWith(server.dataDir, CANARY), []);
  assert.doesNotMatch(readdirSync(server.dataDir, { recursive: true }).join(), new RegExp(`${CANARY}|manifest`));
  assert.deepEqual(
    stored(server).map((file) => readFileSync(file).toString('latin1', 0, 4)),
    Array(6).fill('KLS1'),
  );
}

async function start(t: TestContext, more: Config = {}) {
  const env = { KALAMDB_FAULT: '', KALAMDB_STORAGE_CREDENTIALS_SECRET: 's'.repeat(32) };
  const server = await Server.start({ config: { ...config, ...more }, env });
  t.after(() => server.kill());
  await fill(server);
  // Restarts the server with each fault point in turn, and waits until that point has killed it.
  const crashAt = async (points: string[], action: () => Promise<unknown> = async () => {}) => {
    for (const point of points) {
      await server.kill();
      env.KALAMDB_FAULT = `${point}!`;
      await server
        .start()
        .then(action)
        .catch(() => {});
      await soon(async () => assert.ok(!server.alive(), point));
      assert.equal((await server.wait()).signal, 'SIGKILL', server.log());
    }
    env.KALAMDB_FAULT = '';
  };
  return { server, root: server.root(), crashAt };
}

describe('the encryption job', { concurrency: 3 }, () => {
  test('resumes a conversion after each kill, and then rejects plaintext', async (t) => {
    const { server, root, crashAt } = await start(t),
      copy = join(server.dir, 'copy');
    assert.deepEqual(await status(root), [['off', null, false]]);
    await assert.rejects(root.ok(ROTATE), /master_key is not set/);
    await server.kill();
    cpSync(join(server.dataDir, 'exports'), copy, { recursive: true });
    cpSync(copy, join(server.dataDir, 'vectors'), { recursive: true });
    server.configure(keys(OLD));
    await crashAt(['encryption.export:1', 'encryption.retire:1', 'encryption.switch:1', 'encryption.commit:3']);
    await server.start();
    await finished(root);
    assert.match(await lastJob(root), /Older backups and freed disk blocks remain plaintext/);
    await server.stop();
    assertEncrypted(server);
    assert.match(checkData(server.dataDir, { KALAMDB_MASTER_KEY: OLD }), /no problems found/);

    cpSync(copy, join(server.dataDir, 'exports'), { recursive: true });
    await server.start();
    await assertReadable(server);
    await server.kill();
    writeFileSync(
      filesBelow(server.dataDir)
        .filter((file) => /rocksdb\/\d+\.log$/.test(file))
        .at(-1)!,
      'x'.repeat(99),
    );
    rmSync(join(server.dataDir, 'rocksdb/INVENTORY')); // Otherwise, its checksum may reject the log first.
    await assert.rejects(server.start(), /not encrypted/);
  });

  test('reports a corrupt file, and runs again after the restore of a plaintext backup', async (t) => {
    const { server, root } = await start(t, { 'jobs.max_retries': 0 });
    await runJob(root, "BACKUP DATABASE TO 'plain'");
    const file = stored(server).find((path) => path.endsWith('.parquet'))!;
    flipBit(file, 20);
    server.configure(keys(OLD));
    await server.restart();
    await soon(async () => assert.match(await lastJob(root), new RegExp(`^failed.*${basename(file)}.*checksum`)));
    assert.deepEqual(await status(root), [['encrypting', 1, false]]);
    assert.match(await problems(root), /encrypting/);
    const metrics = fetch(`${server.url}/metrics`, { headers: { authorization: `Bearer ${root.token}` } });
    assert.match(String(await body(metrics)), /^kalamdb_encryption_incomplete 1$/m);
    flipBit(file, 20);
    await server.restart();
    await finished(root);

    await runJob(root, "RESTORE DATABASE FROM 'plain'");
    await finished(root);
    await assertReadable(server);
    await server.stop();
    assertEncrypted(server);
  });

  test('converts many files and a bucket during writes, a compaction and an erasure', async (t) => {
    const { server, root } = await start(t),
      bucket = await startGcs(),
      large = randomBytes(9 << 20);
    t.after(() => bucket.stop());
    await root.all(`CREATE STORAGE far TYPE gcs BUCKET '${bucket.bucket}'
      CREDENTIALS '${JSON.stringify(bucket.credentials)}' CONFIG '${JSON.stringify(bucket.config)}';
      CREATE USER TABLE far ${COLUMNS} WITH (STORAGE_ID = 'far'); CREATE SHARED TABLE many ${COLUMNS}`);
    await put(root, 'far', 0, large);
    const ids = Array.from({ length: 140 }, (_, id) => id),
      content = (id: number) => Buffer.from(CANARY + (id % 135));
    for (const id of ids) await put(root, 'many', id, content(id));
    await flushAll(root, ['default.far', 'default.many']);
    await root.all('SELECT * FROM far; DELETE FROM many WHERE id = 0');

    server.configure(keys(OLD));
    await server.restart();
    await root.all(`DROP USER '${CANARY}' IMMEDIATELY; DROP TABLE s; STORAGE COMPACT TABLE default.many`);
    for (const id of ids) await put(root, 'many', -id, content(id));
    await finished(root);
    for (const id of ids) {
      assert.deepEqual([await get(root, 'many', id), await get(root, 'many', -id)], [content(id), content(id)]);
    }
    assert.ok(large.equals(await get(root, 'far', 0)));
    assert.deepEqual(
      [...bucket.gcs.objects.values()].map((bytes) => bytes.toString('latin1', 0, 4)),
      ['KLS1', 'KLS1'],
    );
    await server.stop();
    assert.deepEqual(filesWith(server.dataDir, CANARY), []);
  });

  // A job fails after five crashes in a row, so the fault points are spread over two rotations.
  for (const points of [
    ['encryption.pages:1', 'keyring.page:2', 'encryption.commit:2', 'encryption.store:1'],
    ['encryption.commit:1', 'encryption.retire:1', 'encryption.keyring:1', 'encryption.rotated:1'],
  ]) {
    test(`resumes a rotation after kills at ${points.join(', ')}`, async (t) => {
      const { server, root, crashAt } = await start(t, keys(OLD)),
        ring = join(server.dir, 'ring');
      const keyset = join(server.dataDir, 'rocksdb/KEYS'),
        oldKeyset = readFileSync(keyset);
      assert.deepEqual([await status(root), await lastJob(root)], [[['on', 0, false]], '']);
      server.configure(keys(NEW, OLD));
      await server.restart();
      await root.all(`CREATE USER 'second_page'; ALTER ENCRYPTION SET KEYRING TO '${ring}'`);
      assert.match(await problems(root), /old_master_key/);
      const before = readKeyring(ring, OLD),
        backup = join(server.dir, 'backup');
      await runJob(root, `BACKUP DATABASE TO '${backup}'`);

      await crashAt(points.slice(0, 1), () => root.ok(ROTATE));
      server.configure(keys(NEW));
      await assert.rejects(server.start(), /requires master key/);
      server.configure(keys(NEW, OLD));
      await crashAt(points.slice(1));
      await server.start();
      await finished(root, true);
      assert.doesNotMatch(await problems(root), /old_master_key|encrypting/);
      assert.equal(keyringFiles(ring).filter((name) => name.endsWith('.root')).length, 1);
      assert.deepEqual(readKeyring(ring, NEW), before);
      assert.throws(() => readKeyring(ring, OLD));
      const other = await Server.start({ config: keys(NEW) });
      t.after(() => other.kill());
      await runJob(other.root(), `RESTORE DATABASE FROM '${backup}' KEYRING '${ring}'`);
      assert.deepEqual(await get(await other.login(CANARY), 't', 0), CONTENT);

      await server.kill();
      server.configure(keys(NEW));
      await server.start();
      await assertReadable(server);
      renameSync(ring, `${ring}.away`);
      await root.ok("CREATE USER 'third_page'");
      await soon(async () => assert.match(await problems(root), /keyring_failed/));
      server.configure(keys(OLD));
      await assert.rejects(server.restart(), /requires master key/);
      writeFileSync(keyset, oldKeyset);
      await assert.rejects(server.start(), /unknown key/);
    });
  }

  test('converts and rotates a cluster, and waits for all members', async (t) => {
    const env = { KALAMDB_FAULT: '' },
      nodes: Server[] = await startCluster({ config, env });
    const killAll = () => Promise.all(nodes.map((node) => node.kill()));
    const startWith = (settings: Config, some = nodes) =>
      Promise.all(
        some.map((node) => {
          node.configure(settings);
          return node.start();
        }),
      );
    t.after(killAll);
    await fill(await findLeader(nodes));
    const [first, ...others] = nodes as [Server, Server, Server],
      root = others[0].root();
    await killAll();
    await startWith(keys(OLD), others);
    await soon(async () => assert.match(await lastJob(root), /Waiting for all servers/));
    await startWith(keys(OLD), [first]);
    await finished(root);
    await soon(async () => nodes.forEach((node) => assert.equal(stored(node).length, 6)));
    await killAll();
    nodes.forEach(assertEncrypted);

    await Promise.all([startWith(keys(NEW, OLD), others), startWith(keys(OLD), [first])]);
    await untilHealthy(nodes);
    await assert.rejects(root.ok(ROTATE), /but the leader's is/);
    await first.kill();
    env.KALAMDB_FAULT = 'encryption.log:1!';
    await startWith(keys(NEW, OLD), [first]);
    env.KALAMDB_FAULT = '';
    await untilHealthy(nodes);
    await makeLeader(first);
    const ring = join(first.dir, 'ring');
    const old = nodes.flatMap((node) =>
      readdirSync(join(node.dataDir, 'raft'))
        .filter((name) => name.startsWith('log-'))
        .map((name) => join(node.dataDir, 'raft', name)),
    );
    await root.all(`ALTER ENCRYPTION SET KEYRING TO '${ring}'; ${ROTATE}`);
    await soon(async () => assert.ok(!first.alive()));
    await first.start();
    await finished(root, true);
    await killAll();
    assert.deepEqual(old.filter(existsSync), []);
    assert.ok(readKeyring(ring, NEW).size > 0);

    await startWith(keys(NEW));
    await untilHealthy(nodes);
    for (const node of nodes) await assertReadable(node);
    await assertSameData(nodes);
  });
});
