// Tests the encryption of segments, uploads, exports and vector graphs, and that queries do not spill plaintext.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import {
  copyFileSync,
  existsSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  statSync,
  watch,
  writeFileSync,
} from 'node:fs';
import { connect } from 'node:net';
import { basename, dirname, join } from 'node:path';
import type { TestContext } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, checkData, compact, flush, flushAll, jobOf } from '../lib/cold.js';
import { filesBelow, filesWith, flipBit, masterKey } from '../lib/encryption.js';
import { download, reference, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { startGcs } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { type Config, makeTempDir, Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const CANARY = 'qzvxjcanary';
const CONTENT = Buffer.concat([Buffer.from(CANARY), randomBytes(700_000)]);
const TABLE = 'CREATE USER TABLE t (id INT PRIMARY KEY, v TEXT, f FILE)';
const AGGREGATE = 'SELECT count(DISTINCT id)::int, max(v), stddev_pop(id) > 0 FROM t';
// The caches are disabled, so that every read uses the files.
const config = { 'encryption.master_key': masterKey('a'), 'storage.resident_bytes': 0, 'storage.cold_cache_bytes': 0 };

async function start(t: TestContext, more: Config = {}, fault = '') {
  const env = { KALAMDB_STORAGE_CREDENTIALS_SECRET: 's'.repeat(32), KALAMDB_FAULT: fault };
  const server = await Server.start({ config: { ...config, ...more }, env }),
    root = server.root();
  t.after(() => server.kill());
  await root.ok(TABLE);
  return { server, root, user: await server.createUser(CANARY) };
}

const stored = (server: Server, ...dirs: string[]) =>
  dirs
    .map((dir) => join(server.dataDir, dir))
    .filter(existsSync)
    .flatMap(filesBelow)
    .filter((file) => !basename(file).startsWith('.'));
const isEncrypted = (bytes: Buffer) => bytes.toString('latin1', 0, 4) === 'KLS1';
const body = async (reply: Promise<Response>) => Buffer.from(await (await reply).arrayBuffer());
const insert = (client: Client, from: number, to: number, table = 't') =>
  client.ok(`INSERT INTO ${table} (id, v) SELECT i, '${CANARY}' FROM generate_series(${from}, ${to}) g(i)`);
const put = (client: Client, id: number, content = CONTENT, table = 't') =>
  uploadOk(client, `INSERT INTO ${table} (id, f) VALUES (${id}, FILE("f"))`, { f: new File([content], CANARY) });

async function get(client: Client, id: number, headers = {}, table = 't') {
  const { sub, id: at } = await reference(client, `SELECT f FROM ${table} WHERE id = ${id}`);
  return await download(client, client.url, `default.${table}`, { sub, at }, { headers });
}

async function runJob(root: Client, sql: string, client = root) {
  const message = await client.message(sql);
  const job = await awaitJob(root, /UE-\w+/.exec(message)?.[0] ?? jobOf(message)!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}

async function getExport(client: Client, edit = (url: string) => url) {
  const url = String((await client.objects('SHOW EXPORT'))[0]!.download_url);
  return await fetch(edit(url), { headers: { authorization: `Bearer ${client.token}` } });
}

async function erase(root: Client, user: string) {
  await root.ok(`DROP USER '${user}' IMMEDIATELY`);
  await eventually(async () =>
    assert.equal(await root.value('SELECT count(*)::int FROM system.erasures WHERE done_at IS NULL'), 0),
  );
}

// Calls `check` while the file is modified, truncated, or replaced with each of the others, and then restores it.
// With `chunkBytes`, the modification affects every chunk, because a reader verifies only those that it needs.
async function tamper(file: string, others: string[], check: () => Promise<unknown>, chunkBytes = Infinity) {
  const original = readFileSync(file);
  for (const change of [
    () => flipBit(file, 30),
    () => {
      for (let at = 20; at < original.length - 56; at += chunkBytes) flipBit(file, -at);
    },
    () => writeFileSync(file, original.subarray(0, -1)),
    () => writeFileSync(file, Buffer.alloc(original.length)),
    ...others.map((other) => () => copyFileSync(other, file)),
  ]) {
    change();
    await check();
    writeFileSync(file, original);
  }
}

describe('encrypted files', { concurrency: 3 }, () => {
  for (const count of [1, 3]) {
    const list = longIf(count > 1);
    test(`reveal no value, file name or user on ${count} server(s), and are erased`, { list }, async (t) => {
      const nodes = count === 1 ? [await Server.start({ config })] : await startCluster({ config });
      t.after(() => Promise.all(nodes.map((node) => node.kill())));
      const leader = count === 1 ? nodes[0]! : await findLeader(nodes),
        root = leader.root();
      const user = await leader.createUser(CANARY);
      const all = (node: Server) => stored(node, 'storage', 'exports', 'vectors');
      await root.all(`${TABLE}; CREATE SHARED TABLE s (id INT PRIMARY KEY, v TEXT, f FILE);
        CREATE USER TABLE e (id INT PRIMARY KEY, e EMBEDDING(2))`);
      await user.ok("INSERT INTO e SELECT i, ('[1,' || i || ']')::EMBEDDING(2) FROM generate_series(1, 4100) g(i)");
      await root.ok('CREATE INDEX ON e USING hnsw (e vector_l2_ops) WITH (m = 4)');
      await put(root, 0, CONTENT, 's');
      await Promise.all([put(user, 1), put(user, 2), put(user, 3, Buffer.alloc(0))]);
      await put(user, 4);
      await flushAll(root, ['default.t', 'default.s']);
      await insert(user, 5, 12000);
      await flush(root, 'default.t');
      await compact(root, 'default.t');
      await runJob(root, 'EXPORT USER DATA', user);

      for (const node of nodes) {
        const client = await node.login(CANARY);
        for (const rows of await Promise.all([1, 2, 3].map(() => client.rows(AGGREGATE)))) {
          assert.deepEqual(rows, [[12000, CANARY, true]]);
        }
        for (const id of [1, 2, 4]) {
          assert.ok(CONTENT.equals(await body(get(client, id))));
        }
        assert.equal((await body(get(client, 3))).length, 0);
        assert.deepEqual(await body(get(client, 1, { range: 'bytes=65470-65489' })), CONTENT.subarray(65470, 65490));
        assert.deepEqual(await body(get(client, 1, { range: 'bytes=-5' })), CONTENT.subarray(-5));
        assert.ok(CONTENT.equals(await body(get(node.root(), 0, {}, 's'))));
        const zip = unzip(await body(getExport(client)));
        assert.match(zip.get('default.t.parquet')!.toString('latin1'), /^PAR1.*qzvxjcanary.*PAR1$/s);
        assert.equal([...zip.values()].filter((entry) => entry.equals(CONTENT)).length, 3);
        assert.equal(await node.root().value('SELECT user_id FROM system.exports'), CANARY);
        await eventually(async () => {
          assert.equal(await client.value("SELECT id FROM e ORDER BY e <-> '[1,7]' LIMIT 1"), 7);
          assert.match(stored(node, 'vectors').join(), /-\w{16}$/);
        });
      }

      if (count === 3) {
        // A node replaces its corrupt copies.
        stored(leader, 'storage').forEach((file) => flipBit(file, 60));
        assert.deepEqual(await user.rows(AGGREGATE), [[12000, CANARY, true]]);
        assert.ok(CONTENT.equals(await body(get(user, 1))));
      }
      await Promise.all(nodes.map((node) => node.kill()));
      for (const node of nodes) {
        assert.deepEqual(filesWith(node.dataDir, CANARY), []);
        assert.deepEqual(
          all(node).filter((file) => !isEncrypted(readFileSync(file))),
          [],
        );
        const keys = new Set(all(node).map((file) => readFileSync(file).toString('hex', 6, 16)));
        assert.equal(keys.size, 3, 'the keys of the user, the database and the store');
      }

      const dir = dirname(stored(leader, 'storage').find((file) => /\.\..*parquet$/.test(file))!);
      writeFileSync(join(dir, 'unreferenced'), '');
      await Promise.all(nodes.map((node) => node.start()));
      await erase((count === 1 ? leader : await findLeader(nodes)).root(), CANARY);
      await eventually(async () =>
        assert.deepEqual(
          nodes.flatMap(all).filter((file) => !file.includes('/default/s/')),
          [],
        ),
      );
    });
  }

  test('are rejected if they were modified or swapped', async (t) => {
    const { server, root, user } = await start(t);
    const added = async (action: () => Promise<unknown>) => {
      const before = stored(server, 'storage', 'exports');
      await action();
      return stored(server, 'storage', 'exports').find((file) => !before.includes(file))!;
    };
    const segments: string[] = [],
      uploads: string[] = [];
    for (const [i, client] of [user, user, root].entries()) {
      uploads.push(await added(() => put(client, -i, randomBytes(100))));
      await insert(client, i * 6000 + 1, i * 6000 + 6000);
      segments.push(await added(() => flush(root, 'default.t')));
    }
    await user.ok(AGGREGATE);
    await tamper(segments[0]!, [], async () => assert.equal((await user.sql(AGGREGATE)).error?.sqlstate, 'XX001'));
    const check = async () => {
      for (const sql of [AGGREGATE, 'SELECT v FROM t WHERE id = 1']) {
        const { error } = await user.sql(sql);
        assert.equal(error?.sqlstate, 'XX001');
        assert.ok((error.message + server.log()).includes(basename(segments[0]!)));
      }
    };
    await tamper(segments[0]!, segments.slice(1), check, 4096);
    await tamper(uploads[0]!, uploads.slice(1), async () => assert.equal((await get(user, 0)).status, 500));

    const own = await added(() => runJob(root, 'EXPORT USER DATA', user));
    const other = await added(() => runJob(root, 'EXPORT USER DATA'));
    await tamper(own, [other], async () => assert.equal((await getExport(user)).status, 500));
    const later = (name: string) => name.replace(/\d{8}-\d{6}/, '20990101-000000');
    copyFileSync(own, later(own));
    assert.equal((await getExport(user, later)).status, 500);

    await server.stop();
    const env = { KALAMDB_MASTER_KEY: masterKey('a') };
    assert.match(checkData(server.dataDir, env), /no problems found/);
    for (const file of [segments[0]!, uploads[0]!]) {
      flipBit(file, -1);
      assert.ok(checkData(server.dataDir, env).includes(basename(file)));
    }
  });

  test('are decrypted for DuckDB only while a statement runs', { list: 'test-long' }, async (t) => {
    const { server, root, user } = await start(t, { 'execution.executor': 'duckdb' });
    await insert(user, 1, 12000);
    await flush(root, 'default.t');
    const names: unknown[] = [],
      watcher = watch(join(server.dataDir, 'tmp'), (_, name) => names.push(name));
    t.after(() => watcher.close());
    for (const sql of [
      AGGREGATE,
      AGGREGATE,
      `${AGGREGATE} HAVING count(*) > 5`,
      'SELECT count(*) FROM t a JOIN t b USING (id)',
      'SELECT sum(v::int) FROM t',
      'SELECT v FROM t UNION ALL SELECT v FROM t LIMIT 1',
    ]) {
      assert.equal((await user.sql(sql)).status, sql.includes('v::int') ? 'error' : 'success');
      await eventually(async () => {
        const fds = readdirSync(`/proc/${server.pid}/fd`).map((fd) => readlinkSync(`/proc/${server.pid}/fd/${fd}`));
        assert.deepEqual(
          fds.filter((target) => target.includes('memfd:plaintext')),
          [],
          sql,
        );
      });
    }
    assert.match(names.join(), /decrypted-/);
    assert.deepEqual(readdirSync(join(server.dataDir, 'tmp')), []);
  });

  test('include staged uploads, objects in a bucket and their cached copies', { list: 'test-long' }, async (t) => {
    const { server, root, user } = await start(t),
      store = await startGcs();
    t.after(() => store.stop());
    await root.all(`CREATE STORAGE far TYPE gcs BUCKET '${store.bucket}'
      CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}';
      DROP TABLE t; ${TABLE} WITH (STORAGE_ID = 'far')`);
    await put(user, 1);
    await insert(user, 2, 12000);
    await flush(root, 'default.t');
    assert.deepEqual(await user.rows(AGGREGATE), [[12000, CANARY, true]]);
    assert.ok(CONTENT.equals(await body(get(user, 1))));
    assert.deepEqual(
      [...store.gcs.objects].map(([name, bytes]) => !name.includes(CANARY) && isEncrypted(bytes)),
      [true, true],
    );
    assert.deepEqual(
      stored(server, 'cache').map((file) => isEncrypted(readFileSync(file))),
      [true],
    );

    const socket = connect(server.port, '127.0.0.1').on('error', () => {});
    socket.write(
      `POST /v1/api/sql HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer ${user.token}\r\n` +
        'content-type: multipart/form-data; boundary=b\r\ncontent-length: 9000000\r\n\r\n' +
        `--b\r\ncontent-disposition: form-data; name="file:f"; filename="f"\r\n\r\n${CANARY.repeat(200_000)}`,
    );
    await eventually(async () => assert.ok(stored(server, 'tmp').some((file) => statSync(file).size > 1000)));
    await server.kill();
    socket.destroy();
    assert.deepEqual(filesWith(server.dataDir, CANARY), []);
  });

  test('coexist with plaintext files', { list: 'test-long' }, async (t) => {
    // The fault point keeps the job from encrypting them.
    const { server, root, user } = await start(t, { 'encryption.master_key': '' }, 'encryption.commit:1+');
    await put(user, 1);
    await insert(user, 3, 6000);
    await flush(root, 'default.t');
    await runJob(root, 'EXPORT USER DATA', user);
    server.configure({ 'encryption.master_key': masterKey('a') });
    await server.restart();
    await put(user, 2);
    await insert(user, 6001, 12000);
    await flush(root, 'default.t');

    // Erasing a user who is named like another user's directory would remove that directory.
    const alias = /\w{16}\.\.\d+/.exec(stored(server, 'storage').join())![0];
    await assert.rejects(server.createUser(alias), /must not contain/);
    assert.deepEqual(await user.rows(AGGREGATE), [[12000, CANARY, true]]);
    await compact(root, 'default.t');
    for (const id of [1, 2]) {
      assert.ok(CONTENT.equals(await body(get(user, id))));
    }
    assert.ok(unzip(await body(getExport(user))).has('default.t.jsonl'));
    await erase(root, CANARY);
    assert.deepEqual(stored(server, 'storage', 'exports'), []);
  });

  test('are restored from a backup and its log', { list: 'test-long' }, async (t) => {
    const { root, user } = await start(t),
      small = Buffer.from(CANARY);
    await put(user, 1);
    await flush(root, 'default.t');
    await root.ok("ALTER ENCRYPTION SET KEYRING TO 'keys'");
    await root.ok("CREATE BACKUP SCHEDULE logged TO 'logged' EVERY '30 days' WITH LOG");
    const from = await eventually(async () => {
      const path = await root.value('SELECT last_backup FROM system.backup_schedules');
      assert.ok(path);
      return path;
    });
    await put(user, 2, small);
    await put(root, 2, small);
    const now = await root.value('SELECT now()::text');
    await runJob(root, `RESTORE DATABASE FROM '${from}' TO TIMESTAMP '${now}'`);
    assert.ok(CONTENT.equals(await body(get(user, 1))));
    assert.deepEqual([await body(get(user, 2)), await body(get(root, 2))], [small, small]);
  });

  test('end a segment at about 64 MiB', { list: 'qualify' }, async (t) => {
    const { server, root, user } = await start(t);
    for (let id = 0; id < 400; id++) {
      await user.ok('INSERT INTO t (id, v) VALUES ($1, $2)', [id, randomBytes(256 << 10).toString('base64')]);
    }
    // A flush leaves half of each file for its row copy, and a compaction may merge two files that have none.
    assert.match((await flush(root, 'default.t'))!, /400 rows, 3 files/);
    await compact(root, 'default.t');
    assert.deepEqual(
      stored(server, 'storage').filter((file) => statSync(file).size >= 80 << 20),
      [],
    );
    assert.equal(await user.value('SELECT count(DISTINCT left(v, 20))::int FROM t'), 400);
  });
});

test('with a master key, a query spills only to encryption.spill_path', async (t) => {
  const { server, root } = await start(t, {
    'limits.user_memory_bytes': 64 << 20,
    'execution.query_memory_bytes': 48 << 20,
    'execution.query_threads': 1,
  });
  const sql = `SELECT sum(length(v)) FROM
    (SELECT repeat('x', 100) || i AS v FROM generate_series(1, 600000) g(i) ORDER BY -i OFFSET 1) d`;
  assert.match(JSON.stringify((await root.sql(sql)).error), /execution.query_memory_bytes.*encryption.spill_path/);
  server.configure({ 'encryption.spill_path': makeTempDir() });
  await server.restart();
  await root.ok(sql);
});
