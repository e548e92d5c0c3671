// Tests users whose ids a storage does not distinguish: Azure drops a final dot, and a disk may ignore case.
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { awaitJob, flush, objectsIn } from '../lib/cold.js';
import { erase, outstandingAfterErasure } from '../lib/erasure.js';
import { download, filesBelow, reference, storedName, uploadOk } from '../lib/files.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { createStorage, startAzure, withBuckets } from '../lib/objectstores.js';
import { preload } from '../lib/preload.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server, serverBinary, withNewestFormat } from '../lib/server.js';
import { longIf, test } from '../lib/test.js';

const singleGroup = 'server internals';
const config = { ...withBuckets, 'storage.resident_bytes': 0 };
const withoutSuffix = withNewestFormat(27); // it writes ids into paths as version 0.2.0 did
const TABLE = "CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold')";
const inDirectory = (dir: string) => `CREATE STORAGE cold TYPE filesystem BASE_DIRECTORY '${dir}'`;

const addNote = (user: Client, id: number) =>
  uploadOk(user, `INSERT INTO notes VALUES (${id}, FILE('f'))`, { f: `${user.user} ${id}` });

async function exportData(root: Client, user: Client): Promise<void> {
  assert.equal((await awaitJob(root, /UE-\w+/.exec(await user.message('EXPORT USER DATA'))![0])).status, 'completed');
}

/** Restarts the server with the current format and an empty cache. */
async function restart(server: Server): Promise<void> {
  await server.stop();
  rmSync(join(server.dataDir, 'cache'), { recursive: true, force: true });
  server.binary = serverBinary;
  await server.start();
}

/** Asserts that the user's archived rows and uploads can be read from the storage. */
async function assertNotes(server: Server, id: string, notes: number[]): Promise<void> {
  await restart(server);
  const user = await server.login(id);
  assert.deepEqual((await user.rows('SELECT id FROM notes ORDER BY id')).flat(), notes);
  for (const note of notes) {
    const file = await reference(user, `SELECT scan FROM notes WHERE id = ${note}`);
    const response = await download(user, server.url, 'default.notes', { ...file, at: storedName(file) });
    assert.equal(await response.text(), `${id} ${note}`);
  }
  const [{ status, error }] = await server.root().objects('STORAGE CHECK cold EXTENDED');
  assert.deepEqual([status, error], ['healthy', null]);
}

test('distinct ids have distinct directories, whatever a storage ignores', async (t) => {
  const [server, dir] = [await Server.start(), makeTempDir()];
  t.after(() => server.stop());
  const ids = ['ann', 'Ann', 'ANN', 'ann.', 'ann%~', 'zo\u00eb', 'zoe\u0308', 'ZO\u00cb'];
  await server.root().all(`${inDirectory(dir)}; ${TABLE}`);
  for (const id of ids) {
    await addNote(await server.createUser(id), 1);
  }
  const folded = readdirSync(join(dir, 'user')).map((name) =>
    name
      .normalize()
      .toLowerCase()
      .replace(/[. ]+$/, ''),
  );
  assert.equal(new Set(folded).size, ids.length, String(folded));
  for (const id of ids.slice(1)) {
    await server.root().ok(`DROP USER '${id}' IMMEDIATELY`);
  }
  await eventually(() => assert.deepEqual(readdirSync(join(dir, 'user')), ['ann']));
});

const pairs = { Azure: ['acme inc', 'acme inc.'], 'a disk': ['ann', 'Ann'], 'a Unicode disk': ['weiss', 'wei\u00df'] };
for (const [storage, pair] of Object.entries(pairs)) {
  for (const [erased, kept] of [pair, pair.toReversed()]) {
    test(`in ${storage}, erasing "${erased}" spares the old and new files of "${kept}"`, {
      singleGroup,
      list: longIf(erased === 'acme inc.' || erased === 'weiss'),
    }, async (t) => {
      const [azure, dir] = [storage === 'Azure' ? await startAzure() : undefined, makeTempDir()];
      const env = { ...withoutSuffix.env, ...(azure ? {} : preload('folded_case.c')) };
      const server = await Server.start({ ...withoutSuffix, config, env });
      t.after(() => Promise.all([server.stop(), azure?.stop()]));
      const files = async () =>
        (azure ? await azure.objects('cold/user/') : filesBelow(dir)).filter((path) => /\.(parquet|bin)$/.test(path));
      await server.root().all(`${azure ? createStorage('cold', azure) : inDirectory(dir)}; ${TABLE}`);
      for (const id of pair) {
        await addNote(await server.createUser(id), 1);
        await flush(server.root(), 'default.notes'); // separately, or the files could get the same name
      }
      assert.equal(new Set((await files()).map((path) => /user\/[^/]+/.exec(path)![0])).size, 1);

      await assertNotes(server, erased, [1]);
      for (const id of pair) {
        await addNote(await server.login(id), 2);
      }
      await flush(server.root(), 'default.notes');
      assert.equal((await files()).length, 8);

      // A file loses its old versions with its record, unless Azure has dropped a dot from its path. Nothing then shows
      // whose they are, so the receipt names the storage.
      const keepsVersions = erased === 'acme inc.';
      assert.equal(await outstandingAfterErasure(server.root(), erased), keepsVersions ? 'cold' : null);
      assert.equal(Boolean(azure?.versions.old('cold/user/').length), keepsVersions);
      assert.equal((await files()).length, 4);
      await assertNotes(server, kept, [1, 2]);
    });
  }
}

test('a cluster uses the new paths after its migration, and erases both', async (t) => {
  const [cluster, dir] = [await startGroups([1], config, withoutSuffix), makeTempDir()];
  t.after(() => stopGroups(cluster));
  const [[node]] = cluster.groups;
  await eventually(() => node.root().ok(inDirectory(dir)));
  await node.root().ok(TABLE);
  let ann = await eventually(() => node.createUser('Ann'));
  const directories = () => [join(dir, 'user'), join(node.dataDir, 'exports')].map((path) => readdirSync(path).sort());
  await addNote(ann, 1);
  await exportData(node.root(), ann);
  assert.deepEqual(directories(), [['Ann'], ['Ann']]);

  await restart(node);
  ann = await eventually(() => node.login('Ann'));
  await addNote(ann, 2);
  const [{ download_url: url }] = await ann.objects('SHOW EXPORT');
  assert.equal((await fetch(String(url), { headers: { authorization: `Bearer ${ann.token}` } })).status, 200);
  const [, current] = directories()[0];
  assert.match(current, /^Ann%~[0-9a-f]{16}$/);
  assert.deepEqual(directories(), [['Ann', current], [current]]);

  await erase(node.root(), 'Ann');
  assert.deepEqual([objectsIn(dir), readdirSync(join(node.dataDir, 'exports'))], [[], []]);
});
