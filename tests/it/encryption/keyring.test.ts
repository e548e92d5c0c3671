// Tests ALTER ENCRYPTION SET KEYRING, system.encryption, and the destruction of keys by an erasure.
import assert from 'node:assert/strict';
import { cpSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { assertSameData, findLeader, makeLeader, recover, startCluster } from '../lib/cluster.js';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { digestFiles, filesBelow, flipBit, masterKey } from '../lib/encryption.js';
import type { Client } from '../lib/http.js';
import { decrypt, keyIdOf, keyringFiles, objectsOf, readKeyring } from '../lib/keyring.js';
import { startGcs } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const MASTER = masterKey('a'),
  PAGE = 1024;
const config = { 'encryption.master_key': MASTER, 'jobs.retry_backoff_ms': 200, 'jobs.max_retries': 10 };
const soon = <T>(check: () => Promise<T>) => eventually(check);
const setTo = (dir: string) => `ALTER ENCRYPTION SET KEYRING TO '${dir}'`;
const keysIn = (dir: string) => readKeyring(dir, MASTER);
const copied = (root: Client) =>
  soon(async () => assert.equal(await root.value('SELECT sum(pages_not_copied)::int FROM system.encryption'), 0));
const receipt = async (root: Client, user: string) =>
  (
    await root.rows(
      `SELECT done_at IS NOT NULL,
  keys_destroyed_at IS NOT NULL, outstanding FROM system.erasures WHERE user_id = $1 ORDER BY requested_at`,
      [user],
    )
  ).at(-1);
const erased = (root: Client, user: string) =>
  soon(async () => assert.deepEqual(await receipt(root, user), [true, true, null]));

/** Erases a user, checks that exactly one key has left the keyring, and returns its id. */
async function erase(root: Client, dir: string, user: string): Promise<string> {
  await copied(root);
  const before = keysIn(dir);
  await root.ok(`DROP USER '${user}' IMMEDIATELY`);
  await erased(root, user);
  const after = keysIn(dir),
    id = [...before.keys()].find((one) => !after.has(one))!;
  assert.ok(before.delete(id));
  assert.deepEqual(after, before);
  return id;
}

async function start(t: TestContext) {
  const server = await Server.start({ config, env: { KALAMDB_STORAGE_CREDENTIALS_SECRET: 's'.repeat(32) } });
  t.after(() => server.kill());
  const root = server.root(),
    dir = join(server.dir, 'keys');
  await root.all(`CREATE USER 'ann'; ${setTo(dir)}`);
  return { server, root, dir };
}

describe('the keyring', { concurrency: true }, () => {
  test('decrypts old files of the live users, but not of an erased one', async (t) => {
    const { server, root, dir } = await start(t),
      users = ['ann', 'bob', 'cid'];
    await root.all("CREATE USER TABLE t (v TEXT PRIMARY KEY); CREATE USER 'bob'; CREATE USER 'cid'");
    for (const user of users) await root.ok(`EXECUTE AS USER '${user}' (INSERT INTO t VALUES ('secret of ${user}'))`);
    await flush(root, 'default.t');
    const files = filesBelow(join(server.dataDir, 'storage'))
      .filter((file) => file.endsWith('.parquet'))
      .map((file) => readFileSync(file));
    const readable = () => {
      const plain = Buffer.concat(
        [...keysIn(dir).values()].flatMap((key) =>
          files.flatMap((file) => {
            try {
              return [decrypt(key, file)];
            } catch {
              return [];
            }
          }),
        ),
      );
      return users.filter((user) => plain.includes(`secret of ${user}`));
    };
    assert.deepEqual(readable(), users);
    await erase(root, dir, 'bob');
    assert.deepEqual(readable(), ['ann', 'cid']);
  });

  test('gets pages in advance, and a reused name gets a new key', async (t) => {
    const { server, root, dir } = await start(t),
      before = digestFiles(dir);
    await root.all(Array.from({ length: PAGE / 4 }, (_, i) => `CREATE USER 'u${i}'`).join(';'));
    await copied(root);
    assert.equal(keysIn(dir).size, 2 * PAGE);
    assert.deepEqual(
      digestFiles(dir).filter((file) => before.includes(file)),
      before,
    );
    const first = await erase(root, dir, 'ann');
    await root.ok("CREATE USER 'ann' REUSE NAME");
    await server.restart(); // skips the pause after a slow erasure, which lasts 20 times as long as that erasure
    assert.notEqual(await erase(root, dir, 'ann'), first);
  });

  test('delays an erasure while it is unavailable, but not a sign-up', { list: 'test-long' }, async (t) => {
    const { server, root, dir } = await start(t);
    renameSync(dir, `${dir}.unmounted`);
    await root.all("DROP USER 'ann' IMMEDIATELY; CREATE USER 'bob' REUSE NAME");
    await soon(async () =>
      assert.match(
        String(await root.rows('SELECT pages_not_copied, last_error FROM system.encryption')),
        /^1,.*is missing from/,
      ),
    );
    assert.deepEqual(await receipt(root, 'ann'), [false, false, 'keyring']);
    await server.kill();
    assert.deepEqual(keyringFiles(dir), []);
    renameSync(`${dir}.unmounted`, dir);
    await server.start();
    await erased(root, 'ann');
    assert.equal(keysIn(dir).size, PAGE - 1);
  });

  test('keeps its pages and destroyed keys if the data directory is rolled back', { list: 'test-long' }, async (t) => {
    const { server, root, dir } = await start(t),
      old = join(server.dir, 'old');
    await server.stop();
    cpSync(server.dataDir, old, { recursive: true });
    await server.start();
    await root.ok("CREATE USER 'lost'");
    const ann = await erase(root, dir, 'ann'),
      before = keysIn(dir);
    await server.kill();
    rmSync(server.dataDir, { recursive: true });
    renameSync(old, server.dataDir);
    await server.start();
    await root.ok('ALTER ORIGINAL IS GONE');
    await copied(root);
    assert.deepEqual(keysIn(dir), before);
    await root.ok(setTo(`${dir}2`));
    assert.deepEqual([keysIn(`${dir}2`), keyringFiles(dir)], [before, []]);
    await root.ok("CREATE USER 'bob' REUSE NAME");
    assert.ok(![ann, ...before.keys()].includes(await erase(root, `${dir}2`, 'bob')));

    const { message } = await awaitJob(root, jobOf(await root.message("BACKUP DATABASE TO 'b'"))!, 90_000);
    const [, file] = /warning: user "ann" is erased in the keyring's file (\w+\.keys)/.exec(String(message))!;
    rmSync(join(`${dir}2`, file!));
    await soon(async () => assert.equal(await root.value('SELECT last_error FROM system.encryption'), null));
    assert.ok(keysIn(`${dir}2`).has(ann));
  });

  test('is repaired by a backup', async (t) => {
    const { root, dir } = await start(t);
    const before = keysIn(dir);
    flipBit(filesBelow(dir).find((file) => file.endsWith('.keys'))!, 100);
    await awaitJob(root, jobOf(await root.message("BACKUP DATABASE TO 'b'"))!, 90_000);
    assert.deepEqual(keysIn(dir), before);
  });

  test('rejects unsafe locations, and can leave a broken one', { list: 'test-long' }, async (t) => {
    const [{ server, root, dir }, other] = await Promise.all([start(t), start(t)]),
      keys = keysIn(dir);
    await root.fail(setTo(join(server.dataDir, 'keys')), undefined, /cannot be stored in or below/);
    await root.fail(setTo(other.dir), undefined, /keyring of another database/);
    rmSync(dir, { recursive: true });
    writeFileSync(dir, '');
    assert.match(await root.message(`${setTo(other.dir)} REPLACE`), /Warning: /);
    assert.deepEqual(keysIn(other.dir), keys);
    await root.fail(setTo(`${dir}2`), undefined, /has not been deleted yet/);
    assert.match(await root.message(`${setTo(`${dir}2`)} REPLACE`), /was abandoned/);
    assert.deepEqual(await root.rows('SELECT keyring, last_error FROM system.encryption'), [[`${dir}2`, null]]);
    assert.equal(await root.value("SELECT count(*)::int FROM system.audit_log WHERE action = 'ALTER_ENCRYPTION'"), 3);
  });

  test('moves to a bucket, and survives a move to another name of the same location', {
    list: 'test-long',
  }, async (t) => {
    const [{ root, dir }, store] = await Promise.all([start(t), startGcs()]),
      names = keyringFiles(dir);
    t.after(() => store.stop());
    for (const [id, base, prefix] of [
      ['a', 'x', 'y/keys'],
      ['b', 'x/y', 'keys'],
    ]) {
      await root.ok(`CREATE STORAGE ${id} TYPE gcs BUCKET '${store.bucket}/${base}'
        CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`);
      assert.doesNotMatch(await root.message(`ALTER ENCRYPTION SET KEYRING TO STORAGE '${id}' '${prefix}'`), /Warning/);
      assert.deepEqual(
        (await store.objects('x/y/keys/')).map((path) => path.split('/').at(-1)),
        names,
      );
    }
    for (const sql of [
      "BACKUP DATABASE TO STORAGE 'b' 'monday'",
      "RESTORE DATABASE FROM STORAGE 'b' 'monday' KEYRING STORAGE 'b' 'keys'",
    ]) {
      assert.equal((await awaitJob(root, jobOf(await root.message(sql))!)).status, 'completed');
    }
    await root.fail('DROP STORAGE b', undefined, /contains the keyring/);
    await root.all(`${setTo(dir)}; DROP STORAGE b`);
    assert.deepEqual([await store.objects('x/y/keys/'), keyringFiles(dir)], [[], names]);
  });

  test('has the only copy of the pages outside the data directory', async (t) => {
    const { server, root, dir } = await start(t),
      backups = join(server.dir, 'backups');
    await root.all(`CREATE SHARED TABLE t (v TEXT); CREATE BACKUP SCHEDULE s TO '${backups}' EVERY '1 day' WITH LOG`);
    const newest = () => root.value('SELECT last_backup FROM system.backup_schedules');
    await soon(async () => assert.ok(await newest()));
    await server.restart(); // the next account gets a new page
    await root.all("CREATE USER 'newcomer'; INSERT INTO t VALUES ('logged')");
    await copied(root);
    const message = await root.message(
      `RESTORE TABLE t FROM '${String(await newest())}' TO TIMESTAMP '${new Date().toISOString()}' INTO found`,
    );
    const job = await awaitJob(root, jobOf(message)!);
    assert.equal(job.status, 'completed', JSON.stringify(job) + server.log());
    assert.equal(await root.value('SELECT v FROM found'), 'logged');
    await server.stop();
    const keys = keysIn(dir),
      all = Buffer.concat(
        filesBelow(backups)
          .filter((file) => !file.endsWith('.json'))
          .flatMap((file) => objectsOf(readFileSync(file)))
          .map((object) => decrypt(keys.get(keyIdOf(object))!, object)),
      );
    assert.ok(all.includes('newcomer'));
    assert.ok(!all.includes('KLS1'), 'the backup has no encrypted page');
    assert.ok(![...keys.values()].some((key) => all.includes(key)));
  });

  test('is repaired by a new leader, and a recovered cluster assigns no key twice', {
    list: 'test-long',
  }, async (t) => {
    const nodes = await startCluster({ config }),
      dir = join(makeTempDir(), 'keys');
    t.after(() => Promise.all(nodes.map((node) => node.kill())));
    const first = await findLeader(nodes),
      [second, survivor] = nodes.filter((node) => node !== first);
    await second.root().all(`CREATE USER 'ann'; ${setTo(dir)}`);
    await erase(first.root(), dir, 'ann');
    assert.deepEqual(
      await second.root().rows(`SELECT count(keyring), count(DISTINCT master_key),
      count(pages_not_copied) FROM system.encryption`),
      [['3', '1', '1']],
    );
    const keys = keysIn(dir);
    flipBit(join(dir, keyringFiles(dir).find((name) => name.endsWith('.keys'))!), -1);
    await makeLeader(second);
    await soon(async () => assert.deepEqual(keysIn(dir), keys));

    await assertSameData(nodes);
    await survivor.stop();
    await second.root().ok("CREATE USER 'lost'");
    await copied(second.root());
    await Promise.all([first.kill(), second.kill()]);
    const before = keysIn(dir);
    assert.equal(recover(survivor).status, 0);
    await survivor.start();
    await soon(() => survivor.root().ok("CREATE USER 'bob'"));
    for (const lost of [first, second]) await survivor.root().ok(`CLUSTER REMOVE ${nodes.indexOf(lost) + 1}`);
    assert.ok(!before.has(await erase(survivor.root(), dir, 'bob')));
  });
});
