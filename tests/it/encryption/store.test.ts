// Tests the master key, and the encryption of RocksDB's files and of the Raft log.
import assert from 'node:assert/strict';
import { chmodSync, mkdirSync, readFileSync, renameSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { assertSameData, findLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { digestFiles, filesBelow, filesWith, flipBit, masterKey } from '../lib/encryption.js';
import { eventually } from '../lib/random.js';
import { type Config, makeTempDir, Server } from '../lib/server.js';
import { syncedBytes } from '../lib/store_log.js';
import { describe, test } from '../lib/test.js';

const CANARY = 'qzvxjcanary';

async function start(t: TestContext, config: Config = { 'encryption.master_key': masterKey('a') }) {
  const env = { KALAMDB_FAULT: '' };
  const server = await Server.start({ config, env }),
    root = server.root(),
    store = join(server.dataDir, 'rocksdb');
  t.after(() => server.kill());
  await root.all(`CREATE USER TABLE t (id INT PRIMARY KEY, v TEXT); INSERT INTO t VALUES (0, '${CANARY}')`);
  return {
    server,
    root,
    store,
    env,
    count: () => root.value('SELECT count(*)::int FROM t WHERE v = $1', [CANARY]),
    newest: (name: RegExp) =>
      filesBelow(store)
        .filter((file) => name.test(file))
        .at(-1)!,
  };
}

describe('an encrypted store', { concurrency: true }, () => {
  test('has no plaintext, and recovers a large commit', async (t) => {
    const { server, root, store, env, count } = await start(t);
    await server.kill();
    assert.deepEqual(filesWith(store, CANARY), []);
    env.KALAMDB_FAULT = 'bulk.take:3!';
    await server.start();
    // If a busy machine takes seconds to write the files, the commit uses the log instead, and misses the fault point.
    let rows = 1;
    await assert.rejects(async () => {
      for (let attempt = 0; attempt < 10; attempt++) {
        const [first, last] = [rows, (rows += 20_000) - 1];
        await root.ok(`INSERT INTO t SELECT i, '${CANARY}' FROM generate_series(${first}, ${last}) g(i)`);
      }
    });
    await server.wait();
    assert.ok(filesBelow(store).some((file) => file.endsWith('.ops')));
    assert.deepEqual(filesWith(store, CANARY), []);
    env.KALAMDB_FAULT = '';
    await server.start();
    assert.equal(await count(), rows);
  });

  test('is unchanged by a start with a wrong key, without a key or without its keyset', async (t) => {
    const { server, store, count } = await start(t);
    await server.kill();
    const before = digestFiles(store);
    server.configure({ 'encryption.master_key': '' });
    await assert.rejects(server.start(), /\(1\).*requires master key \w{16}, but encryption.master_key is not set/s);
    server.configure({ 'encryption.master_key': masterKey('b') });
    await assert.rejects(server.start(), /requires master key \w{16}, but encryption.master_key is \w{16}/);
    renameSync(join(store, 'KEYS'), join(server.dir, 'KEYS'));
    await assert.rejects(server.start(), /KEYS: the file is missing/);
    renameSync(join(server.dir, 'KEYS'), join(store, 'KEYS'));
    assert.deepEqual(digestFiles(store), before);

    server.configure({ 'encryption.previous_master_key': masterKey('a') });
    await server.start();
    assert.equal(await count(), 1);
  });

  test('rejects a modified or unencrypted file, but tolerates a torn write', async (t) => {
    const { server, root, store, count, newest } = await start(t);
    await server.restart();
    await root.all(`INSERT INTO t VALUES (1, '${CANARY}')`);
    await root.all(`INSERT INTO t VALUES (2, '${CANARY}')`);
    await server.kill();
    const log = newest(/rocksdb\/\d+\.log$/),
      contents = readFileSync(log),
      end = syncedBytes(server);
    // All table files are modified together, because some may be left over from an interrupted compaction.
    const tables = filesBelow(store).filter((file) => file.endsWith('.sst'));
    for (const files of [[log], [newest(/MANIFEST/)], tables, [newest(/KEYS$/)]]) {
      files.forEach((file) => flipBit(file, file === log ? end - 20 : -20));
      await assert.rejects(server.start(), new RegExp(`(${files.join('|')}): the encrypted data was modified`));
      files.forEach((file) => flipBit(file, file === log ? end - 20 : -20));
    }
    rmSync(join(store, 'INVENTORY')); // It may list the last write as synced, in which case that cannot be torn.
    writeFileSync(log, Buffer.alloc(100, 'x'));
    await assert.rejects(server.start(), /not encrypted/);
    writeFileSync(log, contents);
    truncateSync(log, end - 1);
    await server.start();
    assert.equal(await count(), 2);
  });

  test('reads the files from before it had a key', async (t) => {
    const { server, root, store, count } = await start(t, { 'encryption.master_key': '' });
    await server.restart();
    await root.ok(`INSERT INTO t VALUES (1, '${CANARY}')`);
    await server.kill();
    assert.notDeepEqual(filesWith(store, CANARY), []);
    server.configure({ 'encryption.master_key': masterKey('a') });
    await server.start();
    await root.ok("INSERT INTO t VALUES (2, 'xkwlater')");
    assert.equal(await count(), 2);
    await server.kill();
    assert.deepEqual(filesWith(store, 'xkwlater'), []);
  });

  test('is replicated, and a node with another key is rejected', { list: 'test-long' }, async (t) => {
    const nodes = await startCluster({ config: { 'encryption.master_key': masterKey('a') } });
    t.after(() => Promise.all(nodes.map((node) => node.kill())));
    const leader = await findLeader(nodes),
      other = nodes.find((node) => node !== leader)!;
    await leader.root().all(`CREATE USER TABLE t (v TEXT); INSERT INTO t VALUES ('${CANARY}')`);
    await assertSameData(nodes);
    await Promise.all(nodes.map((node) => node.kill()));
    assert.deepEqual(
      nodes.flatMap((node) => filesWith(node.dataDir, CANARY)),
      [],
    );

    other.configure({ 'encryption.master_key': masterKey('b'), 'encryption.previous_master_key': masterKey('a') });
    await Promise.all(nodes.map((node) => node.start()));
    await untilHealthy(nodes);
    assert.equal(await other.root().value('SELECT v FROM t'), CANARY);

    await other.kill();
    rmSync(join(other.dataDir, 'raft/KEYS'));
    await assert.rejects(other.start(), /KEYS is missing, but the database is encrypted/);

    for (const [key, error] of [
      [masterKey('b'), /has master key \w{16}, but/],
      ['', /has no master key/],
    ] as const) {
      await other.kill();
      rmSync(other.dataDir, { recursive: true });
      other.configure({ 'encryption.master_key': key, 'encryption.previous_master_key': '' });
      await other.start();
      await eventually(async () => assert.match(other.log(), error));
      const problems = () => other.root().rows('SELECT message FROM system.problems');
      await eventually(async () => assert.match(String(await problems()), error));
    }
  });

  test('requires a private key file outside the data directory', async (t) => {
    const dir = makeTempDir(),
      file = join(dir, 'data.key');
    const withKey = (key: string) => Server.start({ dir, config: { 'encryption.master_key': key } });
    await assert.rejects(withKey('a'.repeat(64)), /must start with "file:"/);
    await assert.rejects(withKey(`file:${file}`), /cannot read/);
    writeFileSync(file, 'abc\n', { mode: 0o600 });
    await assert.rejects(withKey(`file:${file}`), /64 hexadecimal digits.*openssl rand -hex 32/s);
    writeFileSync(file, `${'a'.repeat(64)}\n`);
    await start(t, { 'encryption.master_key': `file:${file}` });
    chmodSync(file, 0o644);
    await assert.rejects(withKey(`file:${file}`), /accessible to other users/);
    mkdirSync(join(dir, 'data'), { recursive: true });
    writeFileSync(join(dir, 'data/key'), 'a'.repeat(64), { mode: 0o600 });
    await assert.rejects(withKey(`file:${dir}/data/key`), /is in the data directory/);
  });

  test('uses a command, and retries it unless it denies access', async (t) => {
    const using = (script: string) => ({
      'encryption.master_key': 'command:k1',
      'encryption.command': ['sh', '-c', script, 'kms'],
    });
    const rot13 = '[ "$2" = k1 ] && tr a-z n-za-m';
    const { server, count } = await start(t, using(rot13));
    server.configure(using('exit 77'));
    await assert.rejects(server.restart(), /denied access to the master key/);
    server.configure(using(`mkdir failed-once && exit 1; ${rot13}`));
    await server.start();
    assert.equal(await count(), 1);
    await assert.rejects(start(t, using('echo AAAA')), /does not return the key that it wrapped/);
    await assert.rejects(start(t, using('yes')), /output of sh exceeds/);
  });
});
