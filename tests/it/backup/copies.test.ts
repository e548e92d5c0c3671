// Tests that a restored copy and its original never change each other's files, and that an adoption completes erasures.
import assert from 'node:assert/strict';
import { cpSync, readdirSync, renameSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { findLeader, problemSubjects, startCluster } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { digestFiles, filesBelow, masterKey } from '../lib/encryption.js';
import { uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { startAzure, startGcs, startS3 } from '../lib/objectstores.js';
import { eventually, seeded } from '../lib/random.js';
import { type Config, makeStorageDir, Server } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';

const USERS = ['ann', 'ben', 'cid', 'dan'];
const PROBLEM = "SELECT message FROM system.problems WHERE problem = 'inherited_locations'";

async function start(t: TestContext, config: Config = {}): Promise<Server> {
  const server = await Server.start({ config: { 'storage.credentials_secret': 's'.repeat(32), ...config } });
  t.after(() => (server.alive() ? server.kill() : undefined));
  return server;
}

/** Runs a statement, and waits for its job if it starts one. Returns the job as JSON. */
async function run(root: Client, sql: string, status = /completed|skipped/): Promise<string> {
  const id = jobOf(await root.message(sql));
  const job = id ? await awaitJob(root, id) : { status: 'completed' };
  assert.match(String(job.status), status, `${sql}: ${JSON.stringify(job)}`);
  return JSON.stringify(job);
}

/** Returns the clause of a new storage, and a function that describes each of its files, starting with the path. */
async function createLocation(t: TestContext, kind: string): Promise<[string, () => Promise<string[]>]> {
  if (kind === 'directory') {
    const dir = makeStorageDir();
    const list = async () => digestFiles(dir).map((file) => file.slice(dir.length + 1));
    return [`TYPE filesystem BASE_DIRECTORY '${dir}'`, async () => (await list()).filter((file) => file[0] !== '.')];
  }
  const store = await { bucket: startS3, 'GCS bucket': startGcs, container: startAzure }[kind]!();
  t.after(() => store.stop());
  const options = `CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`;
  const scheme = { s3: 's3', gcs: 'gs', azure: 'az' }[store.type];
  return [`TYPE ${store.type} BASE_DIRECTORY '${scheme}://${store.bucket}' ${options}`, () => store.objects('')];
}

/** Creates archived USER and SHARED rows and an upload for each user. */
async function fill(server: Server, storage: string): Promise<void> {
  const root = server.root();
  await root.all(`CREATE STORAGE cold ${storage}; CREATE NAMESPACE chat;
    CREATE USER TABLE chat.notes (id SERIAL PRIMARY KEY, file FILE) WITH (STORAGE_ID = 'cold');
    CREATE TABLE chat.posts (id SERIAL PRIMARY KEY, author TEXT) WITH (STORAGE_ID = 'cold', OWNER_COLUMN = 'author')`);
  for (const user of USERS) {
    await uploadOk(await server.createUser(user), "INSERT INTO chat.notes (file) VALUES (FILE('f'))", { f: user });
    await root.ok(`INSERT INTO chat.posts (author) VALUES ('${user}')`);
  }
  await run(root, 'STORAGE FLUSH TABLE chat.notes');
  await run(root, 'STORAGE FLUSH TABLE chat.posts');
}

const isCopy = (file: string) => file.startsWith('restored..');
const DROP = 'DROP NAMESPACE chat CASCADE';
const COPIES = "SELECT subject FROM system.problems WHERE problem = 'restored_copy'";
const dropCopy = (id: string) => `DROP RESTORED COPY '${id}'`;

/** Declares that the original is running, and returns the id of the copy. */
async function declareRunning(copy: Client): Promise<string> {
  return /has the id '(\w{16})'/.exec(await copy.message('ALTER ORIGINAL IS RUNNING'))![1];
}

for (const kind of ['directory', 'bucket']) {
  for (const isEncrypted of [false, true]) {
    const title = `a ${kind}, ${isEncrypted ? 'with' : 'without'} encryption`;
    const options = { list: longIf(kind === 'bucket' || isEncrypted) };

    async function setUp(t: TestContext) {
      const dir = makeStorageDir();
      const config: Config = isEncrypted ? { 'encryption.master_key': masterKey('a') } : {};
      const [storage, files] = await createLocation(t, kind);
      const servers = await Promise.all([start(t, config), start(t, config)]);
      const [original, copy] = servers.map((server) => server.root());
      await fill(servers[0], storage);
      if (isEncrypted) {
        await original.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keys'`);
      }
      await run(original, `BACKUP DATABASE TO '${dir}/monday'`);
      const restore = `RESTORE DATABASE FROM '${dir}/monday'`;
      const foreignRestore = isEncrypted ? `${restore} KEYRING '${dir}/keys'` : restore;
      assert.match(await run(copy, foreignRestore), /use ALTER ORIGINAL/);
      return { dir, files, servers, original, copy, restore, foreignRestore };
    }

    test(`random changes leave the other database's files alone: ${title}`, options, async (t) => {
      const { files, original, copy, restore, foreignRestore } = await setUp(t);
      const random = seeded('copies');
      const sides = [
        { root: original, restore, users: [...USERS], isOther: isCopy },
        { root: copy, restore: foreignRestore, users: [...USERS], isOther: (file: string) => !isCopy(file) },
      ];
      const isIdle = "SELECT count(*)::INT FROM system.jobs WHERE status IN ('queued', 'running', 'retrying')";
      for (const side of sides) {
        const { root, users } = side;
        const others = async () => (await files()).filter(side.isOther);
        const flush = ['STORAGE FLUSH TABLE chat.notes', 'STORAGE FLUSH TABLE chat.posts'];
        const changes = [
          () => [`DROP USER ${users.splice(random.int(users.length), 1)} IMMEDIATELY`],
          () => [`EXECUTE AS USER '${random.pick(users)}' (INSERT INTO chat.notes DEFAULT VALUES)`, ...flush],
          () => ['UPDATE chat.posts SET author = author WHERE true', ...flush, 'STORAGE COMPACT TABLE chat.posts'],
          () => [DROP, side.restore],
        ];
        const before = await others();
        assert.ok(before.length > 0);
        while (changes.length > 0) {
          for (const sql of changes.splice(random.int(changes.length), 1)[0]()) {
            await run(root, sql);
            if (sql === DROP) {
              await eventually(async () => assert.deepEqual(await files(), await others()));
            }
            if (isEncrypted && sql === foreignRestore) {
              // The original's keyring has lost the keys of the users whom it has erased.
              users.splice(0, users.length, ...users.filter((user) => sides[0].users.includes(user)));
            }
          }
        }
        await eventually(async () => assert.equal(await root.value(isIdle), 0));
        // The original is first, because it may still be deleting its replaced files later. The next test has the reverse.
        if (root === original) {
          assert.deepEqual(await others(), before);
        }
        for (const { root, users } of sides) {
          const owners = await root.rows('EXECUTE AS ALL USERS (SELECT _user FROM chat.notes WHERE id = 1 ORDER BY 1)');
          assert.deepEqual(owners.flat(), users);
          assert.deepEqual((await root.rows('SELECT author FROM chat.posts ORDER BY 1')).flat(), users);
          assert.equal((await root.objects('STORAGE CHECK cold EXTENDED'))[0].status, 'healthy');
        }
      }
      assert.deepEqual(await original.rows(PROBLEM), []);
    });

    test(`erasures reach the original's files only after an adoption: ${title}`, options, async (t) => {
      const { dir, files, servers, copy, foreignRestore } = await setUp(t);
      await servers[0].stop();
      const inherited = async () => (await files()).filter((file) => !isCopy(file));
      const owners = async () => new Set((await inherited()).map((file) => /^shared|^user\/[^/]+/.exec(file)![0]));
      const outstanding = () => copy.value("SELECT outstanding FROM system.erasures WHERE user_id = 'ann'");
      const before = await inherited();
      assert.equal((await owners()).size, USERS.length + 1);

      for (const sql of [
        'DROP USER ann IMMEDIATELY',
        'UPDATE chat.posts SET author = author WHERE true',
        'STORAGE FLUSH TABLE chat.posts',
        'STORAGE COMPACT TABLE chat.posts',
        DROP,
        foreignRestore,
      ]) {
        await run(copy, sql);
        if (sql === DROP) {
          await eventually(async () => assert.deepEqual(await files(), before));
        }
      }
      assert.deepEqual(await inherited(), before);
      assert.match(String(await outstanding()), /(\/tmp|s3:)\/.* the original database may still use/);
      assert.match(String(await copy.value(PROBLEM)), /may still use them: (\/tmp|s3:)\//);

      if (isEncrypted) {
        assert.match(await run(copy, 'ALTER ORIGINAL IS GONE', /failed/), /original's keyring/);
        assert.match(String(await copy.value(PROBLEM)), /adoption of these locations is incomplete/);
        await copy.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}/keys' REPLACE`);
      }
      await run(copy, 'ALTER ORIGINAL IS GONE');
      assert.equal((await owners()).size, USERS.length - 1);
      assert.equal(await outstanding(), null);
      assert.deepEqual(await copy.rows(PROBLEM), []);

      await run(copy, 'DROP USER ben IMMEDIATELY');
      assert.equal((await owners()).size, USERS.length - 2);
      assert.doesNotMatch([...(await owners())].join(), /shared|ann|ben/);
      assert.deepEqual(await copy.rows('SELECT author FROM chat.posts ORDER BY 1'), [['cid'], ['dan']]);
      if (isEncrypted) {
        const third = (await start(t, { 'encryption.master_key': masterKey('a') })).root();
        await run(third, foreignRestore);
        assert.deepEqual(await third.rows('EXECUTE AS ALL USERS (SELECT _user FROM chat.notes ORDER BY 1)'), [
          ['cid'],
          ['dan'],
        ]);
      }
    });
  }
}

test('a tenant that has moved is erased on each server separately', async (t) => {
  const dir = makeStorageDir();
  const [storage, files] = await createLocation(t, 'directory');
  const servers = await Promise.all([start(t), start(t)]);
  const [old, current] = servers.map((server) => server.root());
  await fill(servers[0], `${storage} USER_TABLES_TEMPLATE '{namespace}/{tableName}/{userId}'`);
  await current.ok(`CREATE STORAGE cold ${storage} USER_TABLES_TEMPLATE '{namespace}/{tableName}/{userId}'`);
  await run(old, `BACKUP USER '%n' TO '${dir}/tenant'`);
  await run(current, `RESTORE USER '%n' FROM '${dir}/tenant'`);
  await current.fail(dropCopy(await declareRunning(current)), undefined, /not in a namespace that RESTORE DATABASE/);
  assert.deepEqual(await current.rows(PROBLEM), []);

  await run(old, 'DROP USER ann IMMEDIATELY');
  await run(current, 'DROP USER ben IMMEDIATELY');
  const places = async (user: string) => new Set((await files()).filter((f) => f.includes(`/${user}/`)).map(isCopy));
  assert.deepEqual([await places('ann'), await places('ben')], [new Set([true]), new Set([false])]);
  assert.equal(await current.value('SELECT outstanding FROM system.erasures'), null);

  // An adoption then needs the id, and leaves the SHARED tables alone, which were not restored.
  const id = /"(\w{16})" is recorded as running/.exec((await current.sql('ALTER ORIGINAL IS GONE')).error!.message)![1];
  await current.fail("ALTER ORIGINAL 'other' IS GONE", undefined, /does not exist/);
  await run(current, `ALTER ORIGINAL '${id}' IS GONE`);
  assert.deepEqual(await places('ben'), new Set());
  assert.deepEqual(await old.rows('SELECT author FROM chat.posts ORDER BY 1'), [['ben'], ['cid'], ['dan']]);
});

test('an adopted schedule continues its receipts and its retention', async (t) => {
  const dir = makeStorageDir();
  const servers = await Promise.all([start(t), start(t), start(t)]);
  const [original, recovered, third] = servers.map((server) => server.root());
  const create = `CREATE BACKUP SCHEDULE nightly TO '${dir}' EVERY '30 days' KEEP 2`;
  const backups = () => readdirSync(dir).filter((name) => name.endsWith('Z'));
  async function backUp(root: Client): Promise<string> {
    const last = () => root.value('SELECT last_backup FROM system.backup_schedules');
    const before = await last();
    await root.ok('ALTER BACKUP SCHEDULE nightly RUN');
    await eventually(async () => assert.notEqual(await last(), before));
    return String(await last());
  }
  await original.all(`CREATE USER ann; ${create}`);
  const [oldest, newest] = [await backUp(original), await backUp(original)];
  await servers[0].stop();

  await run(recovered, `RESTORE DATABASE FROM '${newest}'`);
  await run(recovered, 'DROP USER ann IMMEDIATELY');
  await recovered.fail('ALTER BACKUP SCHEDULE nightly RESUME', undefined, /original database may still run/);
  await recovered.ok('DROP BACKUP SCHEDULE nightly');
  await recovered.fail(create.replace(dir, `${dir}/`), undefined, /original database may still run/);
  await recovered.fail(create.replace(dir, `${dir}/.`), undefined, /another database has made the newest backup/);
  await run(recovered, `RESTORE DATABASE FROM '${newest}'`);
  const receipts = () => filesBelow(dir).filter((file) => file.endsWith('.erasures'));
  assert.deepEqual(receipts(), []);

  // A copy of the copy cannot adopt the locations of an original that may still run.
  const elsewhere = makeStorageDir();
  await run(recovered, `BACKUP DATABASE TO '${elsewhere}/copy'`);
  const fourth = (await start(t)).root();
  await run(fourth, `RESTORE DATABASE FROM '${elsewhere}/copy'`);
  await fourth.fail('ALTER ORIGINAL IS GONE', undefined, /recorded as running/);
  await fourth.fail('ALTER BACKUP SCHEDULE nightly RESUME', undefined, /original database may still run/);

  await run(recovered, 'ALTER ORIGINAL IS GONE');
  await eventually(() => assert.equal(receipts().length, 1));
  await run(third, `RESTORE DATABASE FROM '${oldest}'`);
  assert.deepEqual(await third.rows("SELECT user_id FROM system.users WHERE user_id = 'ann'"), []);

  await recovered.ok('ALTER BACKUP SCHEDULE nightly RESUME');
  const own = await backUp(recovered);
  await eventually(() =>
    assert.deepEqual(
      backups().map((name) => `${dir}/${name}`),
      [newest, own],
    ),
  );

  // A second copy must not delete the backups of the first.
  assert.match(await run(third, 'ALTER ORIGINAL IS GONE', /failed/), /another database has made the newest backup/);
  await third.fail('ALTER BACKUP SCHEDULE nightly RESUME', undefined, /another database/);
});

test("a restore pauses an existing schedule only if it is beside the original's backups", async (t) => {
  const dir = makeStorageDir();
  const [original, copy] = (await Promise.all([start(t), start(t)])).map((server) => server.root());
  for (const root of [original, copy]) {
    await root.all(`CREATE BACKUP SCHEDULE common TO '${dir}' EVERY '30 days';
      CREATE BACKUP SCHEDULE separate TO 'backups' EVERY '30 days'`);
  }
  await original.all('ALTER BACKUP SCHEDULE common RUN; ALTER BACKUP SCHEDULE separate RUN');
  const made = 'SELECT count(last_backup)::INT FROM system.backup_schedules';
  await eventually(async () => assert.equal(await original.value(made), 2));
  await run(original, `BACKUP DATABASE TO '${dir}/manual'`);

  await run(copy, `RESTORE DATABASE FROM '${dir}/manual'`);
  await copy.fail('ALTER BACKUP SCHEDULE common RUN', undefined, /is paused/);
  await copy.fail('ALTER BACKUP SCHEDULE common RESUME', undefined, /original database may still run/);
  await copy.ok('ALTER BACKUP SCHEDULE separate RUN');
});

test('an adoption finds the files of earlier templates, and those from before a restore', async (t) => {
  const dir = makeStorageDir();
  const [storage, files] = await createLocation(t, 'directory');
  const servers = await Promise.all([start(t), start(t), start(t)]);
  const [original, other, recovered] = servers.map((server) => server.root());
  const archive = async () => {
    await original.ok("EXECUTE AS USER 'ann' (INSERT INTO chat.notes DEFAULT VALUES)");
    await run(original, 'STORAGE FLUSH TABLE chat.notes');
  };
  await fill(servers[0], storage);
  await original.ok("ALTER STORAGE cold SET USER_TABLES_TEMPLATE '{namespace}/{tableName}/{userId}'");
  await archive();
  await other.ok('CREATE USER tenant');
  await run(other, `BACKUP USER 'ten%' TO '${dir}/tenant'`);
  await run(original, `RESTORE USER 'ten%' FROM '${dir}/tenant'`);
  await archive();
  const layouts = async () => new Set((await files()).filter((f) => f.includes('/ann/')).map((f) => f.split('/')[0]));
  assert.equal((await layouts()).size, 3);
  await run(original, `BACKUP DATABASE TO '${dir}/all'`);
  await servers[0].stop();

  await run(recovered, `RESTORE DATABASE FROM '${dir}/all'`);
  await run(recovered, 'ALTER ORIGINAL IS GONE');
  await run(recovered, 'DROP USER ann IMMEDIATELY');
  assert.deepEqual(await layouts(), new Set());
});

// GCS has the listing format of S3. It is used because s3rver omits directories without files of their own.
for (const kind of ['directory', 'GCS bucket', 'container']) {
  const options = { list: longIf(kind !== 'directory'), singleGroup: 'rejected statement' } as const;
  test(`a recovered database reports a drill until the drill deletes its own files: a ${kind}`, options, async (t) => {
    const dir = makeStorageDir();
    const [storage, files] = await createLocation(t, kind);
    const servers = await Promise.all([start(t), start(t), start(t)]);
    const [lost, production, drill] = servers.map((server) => server.root());
    await fill(servers[0], storage);
    await run(lost, `BACKUP DATABASE TO '${dir}/lost'`);
    await lost.fail(dropCopy(''), undefined, /inherited no location/);
    await servers[0].stop();

    await run(production, `RESTORE DATABASE FROM '${dir}/lost'`);
    await run(production, 'ALTER ORIGINAL IS GONE');
    await run(production, `BACKUP DATABASE TO '${dir}/drill'`);
    const productionId = /\w{16}/.exec((await files()).find(isCopy)!)![0];
    await production.fail(dropCopy(productionId), undefined, /has adopted/);
    await production.fail(dropCopy(await declareRunning(production)), undefined, /has adopted/);

    await run(drill, `RESTORE DATABASE FROM '${dir}/drill'`);
    await run(production, 'DROP USER ann IMMEDIATELY');
    await eventually(async () => assert.equal((await production.rows(COPIES)).length, 1));
    const reported = (await production.rows(COPIES)).flat();
    const outstanding = "SELECT outstanding FROM system.erasures WHERE user_id = 'ann'";
    assert.equal(await production.value(outstanding), `${reported[0]} (a restored copy)`);
    await run(drill, 'DROP USER ben IMMEDIATELY');
    assert.deepEqual(await drill.rows(COPIES), []);

    const id = /restored\.\.(\w{16})\/$/.exec(String(reported[0]))![1];
    const others = (await files()).filter((file) => !file.includes(id));
    await production.fail(dropCopy(id), undefined, /not the id of this database/);
    await drill.fail(dropCopy(id), undefined, /not declared to be running/);
    assert.equal(await declareRunning(drill), id);
    for (const wrong of [productionId, '', `${id}/..`]) {
      await drill.fail(dropCopy(wrong), undefined, /not the id of this database/);
    }
    assert.match(await drill.message(dropCopy(id)), /Deleted [1-9]\d* file/);
    assert.equal((await servers[2].wait()).code, 0);
    assert.deepEqual(await files(), others);

    // STORAGE CHECK starts a round of the health check, and some rounds include the remote storages.
    await eventually(async () => {
      await production.ok('STORAGE CHECK cold');
      assert.deepEqual(await production.rows(COPIES), []);
    });
    assert.equal(await production.value(outstanding), null);
  });
}

test('an interrupted DROP RESTORED COPY can be repeated, but not undone', {
  list: 'test-long',
  singleGroup: 'rejected statement',
}, async (t) => {
  const dir = makeStorageDir();
  const servers = await Promise.all([start(t), start(t)]);
  await fill(servers[0], `TYPE filesystem BASE_DIRECTORY '${dir}/cold'`);
  await run(servers[0].root(), `BACKUP DATABASE TO '${dir}/drill'`);
  const before = digestFiles(`${dir}/cold`);
  await run(servers[1].root(), `RESTORE DATABASE FROM '${dir}/drill'`);
  await servers[0].restart();
  await eventually(async () => assert.equal((await servers[0].root().rows(COPIES)).length, 1));
  await servers[0].stop();

  const drop = dropCopy(await declareRunning(servers[1].root()));
  const marker = `${dir}/cold/.kl-storage-cold`;
  renameSync(marker, `${dir}/marker`); // like an unmounted disk
  assert.match((await servers[1].root().sql(drop)).error!.message, /marker file .* is missing/);
  await servers[1].kill();
  renameSync(`${dir}/marker`, marker);
  await servers[1].start();

  assert.match(servers[1].log(), /WARN.*was dropped with DROP RESTORED COPY/);
  assert.equal((await problemSubjects(servers[1], 'copy_dropped')).length, 1);
  const drill = servers[1].root();
  const original = /'\w{16}'/.exec(await drill.message('ALTER ORIGINAL IS RUNNING'))![0];
  await drill.fail(`ALTER ORIGINAL ${original} IS GONE`, undefined, /was dropped/);
  await drill.ok('INSERT INTO chat.notes DEFAULT VALUES');
  for (const sql of ['STORAGE FLUSH TABLE chat.notes', `BACKUP DATABASE TO '${dir}/incomplete'`]) {
    assert.match(await run(drill, sql, /failed/), /was dropped/);
  }
  await drill.ok(drop);
  assert.equal((await servers[1].wait()).code, 0);
  assert.deepEqual(digestFiles(`${dir}/cold`), before);
});

test('a cluster rejects DROP RESTORED COPY', { list: 'test-long' }, async (t) => {
  const dir = makeStorageDir();
  const original = (await start(t)).root();
  await original.ok(`CREATE STORAGE cold TYPE filesystem BASE_DIRECTORY '${dir}/cold'`);
  await run(original, `BACKUP DATABASE TO '${dir}/drill'`);
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const drill = (await findLeader(nodes)).root();
  await run(drill, `RESTORE DATABASE FROM '${dir}/drill'`);
  await drill.fail(dropCopy(await declareRunning(drill)), undefined, /standalone server/);
});

test('a copied data directory and a server with a received tenant reject DROP RESTORED COPY', {
  singleGroup: 'rejected statement',
}, async (t) => {
  const dir = makeStorageDir();
  const [original, restored] = await Promise.all([start(t), start(t)]);
  await fill(original, `TYPE filesystem BASE_DIRECTORY '${dir}/cold'`);
  await run(original.root(), `BACKUP DATABASE TO '${dir}/seed'`);
  await run(restored.root(), `RESTORE DATABASE FROM '${dir}/seed'`);
  const drop = dropCopy(await declareRunning(restored.root()));

  await (await original.createUser('eve')).ok('INSERT INTO chat.notes DEFAULT VALUES');
  await run(original.root(), `BACKUP USER 'e%' TO '${dir}/tenant'`);
  await run(restored.root(), `RESTORE USER 'e%' FROM '${dir}/tenant'`);
  await restored.restart();
  await restored.root().fail(drop, undefined, /restored individual users/);

  await restored.stop();
  renameSync(restored.dataDir, `${restored.dataDir}.source`);
  cpSync(`${restored.dataDir}.source`, restored.dataDir, { recursive: true });
  await restored.start();
  await restored.restart(); // only the first start detects the copy
  await restored.root().fail(drop, undefined, /data directory was copied/);
});

test("an original that has restored its copy's backup rejects DROP RESTORED COPY", {
  singleGroup: 'rejected statement',
}, async (t) => {
  const dir = makeStorageDir();
  const [original, drill] = await Promise.all([start(t), start(t)]);
  await fill(original, `TYPE filesystem BASE_DIRECTORY '${dir}/cold'`);
  await run(original.root(), `BACKUP DATABASE TO '${dir}/seed'`);
  await run(drill.root(), `RESTORE DATABASE FROM '${dir}/seed'`);
  await run(drill.root(), `BACKUP DATABASE TO '${dir}/repaired'`);
  await run(original.root(), `RESTORE DATABASE chat FROM '${dir}/repaired'`);
  await original.root().fail(dropCopy(await declareRunning(original.root())), undefined, /it is not a copy/);

  await run(original.root(), 'DROP USER ann IMMEDIATELY');
  const copy = `${dir}/cold/restored..${await declareRunning(drill.root())}/`;
  assert.deepEqual(await original.root().rows(COPIES), [[copy]]);
  assert.equal(await original.root().value('SELECT outstanding FROM system.erasures'), `${copy} (a restored copy)`);
});

test("a follower's receipt names a copy that was created just before the erasure", { list: 'test-long' }, async (t) => {
  const dir = makeStorageDir();
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const leader = await findLeader(nodes);
  await fill(leader, `TYPE filesystem BASE_DIRECTORY '${dir}/cold'`);
  const expect = async (user: string, text: string | null) => {
    await run(leader.root(), `DROP USER ${user} IMMEDIATELY`);
    for (const node of nodes) {
      assert.equal(await node.root().value(`SELECT outstanding FROM system.erasures WHERE user_id = '${user}'`), text);
    }
  };
  await expect('ann', null);
  const copy = `${dir}/cold/restored..0123456789abcdef/`;
  cpSync(`${dir}/cold/shared`, copy, { recursive: true });
  await expect('ben', `${copy} (a restored copy)`);
});

test('receipts name a storage that cannot be searched for copies, but never a healthy one', {
  list: 'test-long',
}, async (t) => {
  const dir = makeStorageDir();
  const server = await start(t);
  await fill(server, `TYPE filesystem BASE_DIRECTORY '${dir}/cold'`);
  for (const user of ['eve', 'fay']) {
    await server.createUser(user);
    await run(server.root(), `DROP USER ${user} IMMEDIATELY`);
  }
  const expect = async (text: string | null) =>
    assert.deepEqual(await server.root().rows('SELECT outstanding FROM system.erasures'), [[text], [text]]);
  await server.restart();
  await expect(null);

  const unsearched = 'cold (not searched for restored copies)';
  renameSync(`${dir}/cold`, `${dir}/away`);
  await eventually(() => expect(unsearched));
  await server.restart();
  await expect(unsearched);

  const copy = 'restored..0123456789abcdef/';
  cpSync(`${dir}/away/shared`, `${dir}/away/${copy}`, { recursive: true });
  renameSync(`${dir}/away`, `${dir}/cold`);
  await expect(`${dir}/cold/${copy} (a restored copy)`);
});
