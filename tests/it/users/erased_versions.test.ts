// Tests that an erasure deletes the old versions that buckets keep of a user's files, and no other versions.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { masterKey } from '../lib/encryption.js';
import { erase, outstandingAfterErasure } from '../lib/erasure.js';
import { uploadOk } from '../lib/files.js';
import { startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { createStorage, startAzure, startGcs, startS3, type VersionedStore, withBuckets } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';

const stores: Record<string, () => Promise<VersionedStore>> = { S3: startS3, Google: startGcs, Azure: startAzure };

for (const [name, start] of Object.entries(stores)) {
  describe(`a bucket with versioning in ${name}`, { list: longIf(name === 'Azure'), concurrency: false }, () => {
    let store: VersionedStore, server: Server, root: Client;
    const keys = (prefix: string) => store.versions.below(prefix).map((v) => v.key);

    /** Creates a user with two uploads, of which one also has an old version. */
    async function createUser(id: string): Promise<Client> {
      const user = await server.createUser(id);
      await uploadOk(user, "INSERT INTO notes VALUES (1, FILE('a')), (2, FILE('b'))", { a: 'one', b: 'two' });
      const [key] = await store.objects(`cold/user/${id}/`);
      store.versions.write(key);
      return user;
    }

    before(async () => {
      [store, server] = await Promise.all([start(), Server.start({ config: withBuckets })]);
      root = server.root();
      await root.ok(createStorage('cold', store));
      await root.ok("CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold')");
    });
    after(async () => {
      await server.stop();
      await store.stop();
    });

    test("loses all versions of the user's files, and keeps those of other users and servers", async () => {
      await createUser('ann');
      await createUser('anna');
      await flush(root, 'default.notes');
      for (let i = 0; i < 25; i++) {
        store.versions.write('cold/user/ann/default/dropped/manifest.json'); // several pages of a listing
      }
      store.versions.delete('cold/user/ann/default/dropped/manifest.json');
      const foreign = ['cold/restored..1/user/ann/default/notes/batch-1.parquet', 'other/user/ann/manifest.json'];
      foreign.forEach((key) => store.versions.write(key));
      foreign.forEach((key) => store.versions.delete(key));
      const others = () => [...keys('cold/user/anna/'), ...foreign.flatMap(keys)];
      const kept = others();

      await erase(root, 'ann');
      assert.deepEqual([keys('cold/user/ann/'), others()], [[], kept]);
      assert.notDeepEqual(store.versions.old('cold/user/anna/'), []);
    });

    test('loses the old versions of the SHARED tables that the erasure changes, but not those of backups', async () => {
      await server.createUser('bea');
      for (const [table, author] of Object.entries({ posts: 'bea', news: 'root' })) {
        await root.all(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, author TEXT)
          WITH (STORAGE_ID = 'cold', OWNER_COLUMN = 'author');
          INSERT INTO ${table} VALUES (1, '${author}'), (2, 'root')`);
        await flush(root, `default.${table}`);
      }
      store.versions.write((await store.objects('cold/shared/default/news/batch'))[0]);
      assert.match(String(store.versions.old('cold/shared/default/news/')), /\.parquet/);
      const backup = await awaitJob(root, jobOf(await root.message("BACKUP DATABASE TO STORAGE 'cold' 'monday'"))!);
      assert.equal(backup.status, 'completed');
      store.versions.write('cold/monday/backup.json');
      const others = () => [...keys('cold/monday/'), ...store.versions.old('cold/shared/default/news/')];
      const [kept, [segment]] = [others(), await store.objects('cold/shared/default/posts/batch')];

      await erase(root, 'bea');
      assert.deepEqual([store.versions.old('cold/shared/default/posts/'), keys(segment), others()], [[], [], kept]);
      assert.deepEqual(await root.rows('SELECT id, author FROM posts'), [[2, 'root']]);
      assert.equal((await root.objects('STORAGE CHECK cold EXTENDED'))[0].status, 'healthy');
    });

    const obstacles = { mayDelete: false, mayList: false, ...(name !== 'S3' && { hasSoftDelete: true }) };
    for (const [setting, value] of Object.entries(obstacles)) {
      test(`is named in the complete receipt if ${setting} is ${value}`, async (t) => {
        const id = setting.toLowerCase();
        await createUser(id);
        Object.assign(store.versions, { [setting]: value });
        t.after(() => Object.assign(store.versions, { [setting]: !value }));
        assert.equal(await outstandingAfterErasure(root, id), 'cold');
        assert.deepEqual(await store.objects(`cold/user/${id}/`), []);
        assert.equal(store.versions.old(`cold/user/${id}/`).length, 2);
      });
    }
  });
}

describe('an erasure after a change of layout', { concurrency: false }, () => {
  let store: VersionedStore, server: Server, root: Client;
  const upload = (user: Client) => uploadOk(user, "INSERT INTO notes VALUES (1, FILE('a'))", { a: 'text' });
  before(async () => {
    [store, server] = await Promise.all([startS3(), Server.start({ config: withBuckets })]);
    root = server.root();
    await root.ok(createStorage('cold', store));
    await root.ok('CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (USE_USER_STORAGE = true)');
  });
  after(() => Promise.all([server.stop(), store.stop()]));

  test('deletes the versions in a storage that the user has left', async () => {
    const ann = await server.createUser('ann');
    await root.ok("ALTER USER 'ann' SET STORAGE 'cold'");
    await upload(ann);
    await root.ok("ALTER USER 'ann' SET STORAGE DEFAULT");
    assert.notDeepEqual(store.versions.below('cold/user/ann/'), []);
    assert.deepEqual([await outstandingAfterErasure(root, 'ann'), store.versions.below('cold/user/')], [null, []]);
  });

  test('names an unused storage whose versions cannot be listed', async (t) => {
    await server.createUser('bea');
    store.versions.mayList = false;
    t.after(() => Object.assign(store.versions, { mayList: true }));
    assert.equal(await outstandingAfterErasure(root, 'bea'), 'cold');
  });

  test("deletes the versions in a former layout, but not those of a table with the user's name", async () => {
    await root.ok("ALTER STORAGE cold SET USER_TABLES_TEMPLATE '{namespace}/{tableName}/{userId}'");
    const posts = await server.createUser('posts');
    await root.ok("ALTER USER 'posts' SET STORAGE 'cold'");
    await upload(posts);
    await root.ok("ALTER STORAGE cold SET USER_TABLES_TEMPLATE 'user/{userId}/{namespace}/{tableName}'");
    const foreign = 'cold/shared/other/posts/manifest.json';
    store.versions.write(foreign);
    store.versions.delete(foreign);
    await outstandingAfterErasure(root, 'posts');
    assert.deepEqual([store.versions.below('cold/default/'), store.versions.old('cold/shared/')], [[], [foreign]]);
  });

  test('names a storage that has versions of a SHARED table under a former name', async () => {
    await server.createUser('cem');
    await root.all(`CREATE SHARED TABLE board (id INT PRIMARY KEY, author TEXT)
      WITH (STORAGE_ID = 'cold', OWNER_COLUMN = 'author'); INSERT INTO board VALUES (1, 'cem')`);
    store.versions.write('cold/shared/default/former/batch-1.parquet');
    store.versions.delete('cold/shared/default/former/batch-1.parquet');
    assert.equal(await outstandingAfterErasure(root, 'cem'), 'cold');
  });
});

test('an S3 bucket that never had versioning needs no permission to list versions', async (t) => {
  const [store, server] = await Promise.all([startS3(), Server.start({ config: withBuckets })]);
  t.after(() => Promise.all([server.stop(), store.stop()]));
  Object.assign(store.versions, { isEnabled: false, mayList: false });
  await server.root().ok(createStorage('cold', store));
  await server.root().ok("CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold')");
  await uploadOk(await server.createUser('ann'), "INSERT INTO notes VALUES (1, FILE('a'))", { a: 'text' });
  assert.equal(await outstandingAfterErasure(server.root(), 'ann'), null);
});

test("a key counts as destroyed only if the keyring's bucket has no old version of its page", async (t) => {
  const config = { ...withBuckets, 'encryption.master_key': masterKey('a') };
  const [store, server] = await Promise.all([startS3(), Server.start({ config })]);
  t.after(() => Promise.all([server.stop(), store.stop()]));
  const root = server.root();
  await root.ok(createStorage('vault', store));
  await root.ok("CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'vault')");
  await uploadOk(await server.createUser('ann'), "INSERT INTO notes VALUES (1, FILE('a'))", { a: 'text' });
  await server.createUser('bob');
  await root.ok("ALTER ENCRYPTION SET KEYRING TO STORAGE 'vault' 'keys'");
  const isDestroyed = (user: string) =>
    root.value('SELECT keys_destroyed_at IS NOT NULL FROM system.erasures WHERE user_id = $1', [user]);

  await erase(root, 'ann');
  assert.deepEqual(
    [store.versions.old('vault/keys/').filter((key) => key.endsWith('.keys')), await isDestroyed('ann')],
    [[], true],
  );
  assert.deepEqual(store.versions.below('vault/user/'), []);
  store.versions.mayDelete = false;
  assert.deepEqual([await outstandingAfterErasure(root, 'bob'), await isDestroyed('bob')], ['vault', false]);
});

test('an erasure removes the directories of an Azure account with a hierarchical namespace', async (t) => {
  const [store, server] = await Promise.all([
    startAzure({ isHierarchical: true }),
    Server.start({ config: withBuckets }),
  ]);
  t.after(() => Promise.all([server.stop(), store.stop()]));
  const root = server.root();
  await root.ok(createStorage('cold', store));
  await root.ok("CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold')");
  for (const id of ['ann', 'anna']) {
    await uploadOk(await server.createUser(id), "INSERT INTO notes VALUES (1, FILE('a'))", { a: 'text' });
  }
  await flush(root, 'default.notes');
  const kept = await store.objects('cold/user/anna');
  assert.ok(kept.includes('cold/user/anna/default/notes'), 'the listing has directories');

  await erase(root, 'ann');
  assert.deepEqual(await store.objects('cold/user/'), kept);
  assert.equal((await root.objects('STORAGE CHECK cold EXTENDED'))[0].status, 'healthy');
});

test('an erasure deletes the versions of a user in another group', { list: 'test-long' }, async (t) => {
  const [store, cluster] = await Promise.all([startS3(), startGroups([1, 1], withBuckets)]);
  t.after(() => Promise.all([stopGroups(cluster), store.stop()]));
  const [[zero], [one]] = cluster.groups;
  const root = zero.root();
  await eventually(() => root.ok(createStorage('cold', store)));
  await root.ok("CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold')");
  for (const [id, outstanding] of Object.entries({ ann: null, bob: 'cold' })) {
    const user = through(one, await zero.createUser(id));
    await eventually(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, id)} TO GROUP 1`));
    await eventually(() => uploadOk(user, "INSERT INTO notes VALUES (1, FILE('a'))", { a: 'text' }));
    store.versions.mayDelete = outstanding === null;
    assert.equal(await outstandingAfterErasure(root, id), outstanding);
    assert.equal(store.versions.below(`cold/user/${id}/`).length === 0, outstanding === null);
  }
});
