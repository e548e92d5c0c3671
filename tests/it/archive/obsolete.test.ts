// Tests the deletion of obsolete files in storages outside the data directory: the grace period, the token that detects
// a server on a snapshot of the disk, and old versions, manifests and cached copies.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { cpSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { adjustableClock, type Clock } from '../lib/clock.js';
import { findLeader, makeLeader, problemSubjects, startCluster } from '../lib/cluster.js';
import { compact, flush, flushAll, objectsIn } from '../lib/cold.js';
import { filesBelow, uploadOk } from '../lib/files.js';
import { addGroup, startGroups } from '../lib/groups.js';
import { runJob } from '../lib/jobs.js';
import { createStorage, startS3, withBuckets } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const NOTES = `CREATE SHARED TABLE notes (id INT PRIMARY KEY, scan FILE)
  WITH (STORAGE_ID = 'cold', DELETED_RETENTION_HOURS = 1)`;
const inDirectory = (dir: string, id = 'cold') => `CREATE STORAGE ${id} TYPE filesystem BASE_DIRECTORY '${dir}'`;
const uploadsIn = (dir: string) => objectsIn(dir).filter((name) => name.endsWith('.bin')).length;
const disputes = (server: Server) => problemSubjects(server, 'storage_disputed');
const addNote = (server: Server, id: number) =>
  uploadOk(server.root(), `INSERT INTO notes VALUES (${id}, FILE('f'))`, { f: `scan ${id}` });

/** Advances the time in steps, so that each kind of periodic work can react to the others. */
async function pass(clock: Clock, servers: Server[], steps: number, hours: number): Promise<void> {
  for (let i = 0; i < steps; i++) {
    await clock.advance({ hours }, servers);
  }
}

/** Starts a server with two archived notes, and returns it stopped, with the directory of a snapshot of its disk. */
async function prepareSnapshot(clock: Clock, dir: string, hoursBefore: number): Promise<[Server, string]> {
  const original = await Server.start({ env: clock.env });
  await original.root().all(`${inDirectory(dir)}; ${NOTES}`);
  await addNote(original, 1);
  await addNote(original, 2);
  await flush(original.root(), 'default.notes');
  await original.root().all(`INSERT INTO notes VALUES (3, NULL); CREATE USER 'ann';
    CREATE USER TABLE diary (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold');
    EXECUTE AS USER 'ann' (INSERT INTO diary VALUES (1))`);
  await flushAll(original.root(), ['default.notes', 'default.diary']);
  await pass(clock, [original], hoursBefore, 1);
  await original.stop();

  const snapshot = makeTempDir();
  cpSync(original.dataDir, join(snapshot, 'data'), { recursive: true });
  rmSync(join(snapshot, 'data/copy-marker')); // A snapshot would preserve the marker's identity.
  return [original, snapshot];
}

async function assertIntact(original: Server, dir: string): Promise<void> {
  assert.equal(uploadsIn(dir), 2);
  assert.equal(await original.root().value('SELECT count(*)::int FROM notes'), 3);
  assert.match(JSON.stringify(await original.root().rows('STORAGE CHECK cold EXTENDED')), /healthy/);
}

test('a snapshot beside its original deletes nothing until ALTER ORIGINAL', async (t) => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  const [original, snapshot] = await prepareSnapshot(clock, dir, 0);
  await using clone = await Server.start({ dir: snapshot, env: clock.env });
  t.after(() => original.kill());
  await clone.root().ok('DELETE FROM notes WHERE id = 1');
  await original.start();
  const both = [original, clone];
  await pass(clock, both, 3, 1);
  assert.deepEqual([await disputes(original), await disputes(clone)], [['cold'], ['cold']]);

  await clone.root().ok("DROP USER 'ann' IMMEDIATELY");
  await pass(clock, both, 5, 6 * 24);
  const manifest = () => readFileSync(join(dir, 'shared/default/notes/manifest.json'), 'utf8');
  const before = manifest();
  await compact(clone.root(), 'default.notes');
  await assertIntact(original, dir);
  assert.equal(manifest(), before);
  assert.deepEqual(await problemSubjects(clone, 'files_overdue'), ['cold']);

  // The dispute returns as long as the other server runs.
  await original.root().ok('ALTER ORIGINAL IS GONE');
  assert.deepEqual(await disputes(original), []);
  await pass(clock, both, 3, 1);
  assert.deepEqual(await disputes(original), ['cold']);

  await clone.root().ok('ALTER ORIGINAL IS RUNNING');
  await original.root().ok('ALTER ORIGINAL IS GONE');
  await pass(clock, both, 3, 24);
  assert.deepEqual([await disputes(original), await disputes(clone)], [[], []]);
  await assertIntact(original, dir);
  await original.root().ok('DELETE FROM notes WHERE id = 2');
  await pass(clock, both, 3, 25);
  assert.equal(uploadsIn(dir), 1);
});

test("a snapshot's rewrite of expired values keeps its original's segment", { list: 'test-long' }, async (t) => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  const [original, snapshot] = await prepareSnapshot(clock, dir, 0);
  await using clone = await Server.start({ dir: snapshot, env: clock.env });
  t.after(() => original.kill());
  const segments = () => filesBelow(join(dir, 'shared')).filter((path) => path.endsWith('.parquet'));
  const [shared] = segments();
  await clone.root().ok('DELETE FROM notes WHERE id = 3');

  // The original starts only after the rewrite, so the clone has found no dispute that could stop it.
  await clone.stop();
  await pass(clock, [clone], 1, 6 * 24);
  await clone.start();
  await pass(clock, [clone], 2, 1);
  assert.deepEqual([segments().length, await disputes(clone)], [2, []]);
  await original.start();
  await pass(clock, [original, clone], 3, 1);
  await pass(clock, [original, clone], 4, 4 * 24);

  assert.ok(segments().includes(shared));
  await original.restart();
  assert.deepEqual((await original.root().rows('SELECT id FROM notes ORDER BY id')).flat(), [1, 2, 3]);
  assert.deepEqual((await clone.root().rows('SELECT id FROM notes ORDER BY id')).flat(), [1, 2]);
  await assertIntact(original, dir);
});

for (const isOriginalRunning of [true, false]) {
  const name = `a snapshot that starts after its grace periods, ${isOriginalRunning ? 'after' : 'before'} the original`;
  test(`${name}, finds the dispute first`, { list: 'test-long' }, async (t) => {
    const [clock, dir] = [adjustableClock(), makeStorageDir()];
    const [original, snapshot] = await prepareSnapshot(clock, dir, 1);
    await using clone = await Server.start({ dir: snapshot, env: clock.env });
    t.after(() => original.kill());
    await clone.root().ok('DELETE FROM notes WHERE id = 1');
    await pass(clock, [clone], 3, 1);
    await clone.stop();
    if (isOriginalRunning) {
      await original.start();
    }
    await pass(clock, [original, clone], 1, 7 * 24);

    await clone.start();
    await pass(clock, [original, clone], 1, 1);
    if (!isOriginalRunning) {
      await original.start();
    }
    await pass(clock, [original, clone], 1, 0.1);
    await pass(clock, [original, clone], 3, 12);
    assert.deepEqual(await disputes(clone), ['cold']);
    await assertIntact(original, dir);
  });
}

test("an erasure does not end the grace period of another user's files", async () => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  await using server = await Server.start({ env: clock.env });
  const root = server.root();
  await root.all(`${inDirectory(dir)}; CREATE USER 'ann'; CREATE USER 'bob';
    CREATE USER TABLE diary (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold', DELETED_RETENTION_HOURS = 1)`);
  for (const user of ['ann', 'bob']) {
    await uploadOk(root, `EXECUTE AS USER '${user}' (INSERT INTO diary VALUES (1, FILE('f')))`, { f: 'scan' });
    await root.ok(`EXECUTE AS USER '${user}' (DELETE FROM diary WHERE TRUE)`);
  }
  await pass(clock, [server], 3, 1);
  assert.equal(uploadsIn(dir), 2);
  await runJob(root, "DROP USER 'ann' IMMEDIATELY");
  assert.deepEqual([uploadsIn(dir), uploadsIn(join(dir, 'user/bob'))], [1, 1]);
  assert.deepEqual(await problemSubjects(server, 'files_overdue'), []);
});

test('a restart removes the files whose grace period ended while the server was down', async () => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  await using server = await Server.start({ env: clock.env });
  await server.root().all(`${inDirectory(dir)}; ${NOTES}`);
  await addNote(server, 1);
  await server.root().ok('DELETE FROM notes WHERE id = 1');
  await pass(clock, [server], 3, 1);
  await pass(clock, [server], 1, 21);
  assert.equal(uploadsIn(dir), 1);

  // A stop of over two hours would make the sweep wait for a possible copy of the data directory.
  await server.kill();
  await pass(clock, [server], 1, 1.9);
  await server.start();
  await clock.advance({ seconds: 1 }, server);
  await eventually(() => assert.equal(uploadsIn(dir), 0));
});

test('crashes, a second storage and another database in the same directory cause no dispute', async (t) => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  const servers = await Promise.all([Server.start({ env: clock.env }), Server.start({ env: clock.env })]);
  t.after(() => Promise.all(servers.map((server) => server.kill())));
  const [server, other] = servers;
  await server.root().all(`${inDirectory(dir)}; ${inDirectory(dir, 'twin')}; ${NOTES}`);
  await other.root().ok(inDirectory(dir));
  await addNote(server, 1);
  await pass(clock, servers, 1, 1);
  for (const fault of ['token.write:1+', 'token.written:1+', '']) {
    await server.kill();
    server.arm(fault);
    await server.start();
    await pass(clock, servers, 2, 1);
  }

  await server.root().ok('DELETE FROM notes WHERE id = 1');
  await pass(clock, servers, 2, 10);
  assert.equal(uploadsIn(dir), 1);
  await pass(clock, servers, 1, 25);
  assert.equal(uploadsIn(dir), 0);
  assert.deepEqual([await disputes(server), await disputes(other)], [[], []]);
});

test('failovers cause no dispute, and every node loses an expired upload', { list: 'test-long' }, async (t) => {
  const clock = adjustableClock();
  const nodes = await startCluster({
    each: () => ({ config: { 'storage.local_url': makeStorageDir() } }),
    env: clock.env,
  });
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const dirs = await Promise.all(
    nodes.map((node) => node.root().value("SELECT value FROM system.settings WHERE name = 'storage.local_url'")),
  );
  const leader = await findLeader(nodes);
  await leader.root().ok(NOTES.replace('cold', 'local'));
  await addNote(leader, 1);
  await leader.root().ok('DELETE FROM notes WHERE id = 1');
  for (const node of [...nodes, ...nodes]) {
    await makeLeader(node);
    await pass(clock, nodes, 1, 10);
    assert.deepEqual(await disputes(node), []);
  }
  assert.deepEqual(
    dirs.map((dir) => uploadsIn(String(dir))),
    [0, 0, 0],
  );
});

test('each Raft group has its own token', { list: 'test-long' }, async () => {
  const [clock, dir] = [adjustableClock(), makeStorageDir()];
  await using cluster = await startGroups([1], {}, { env: clock.env });
  await addGroup(cluster, 1, { env: clock.env });
  const nodes = cluster.groups.flat();
  await nodes[0].root().ok(inDirectory(dir));
  await pass(clock, nodes, 4, 1);
  assert.equal(filesBelow(dir).filter((name) => /^\.kl-storage-token\.\w+$/.test(name)).length, 2);
  for (const node of nodes) {
    assert.deepEqual(await disputes(node), []);
  }
});

test("a deleted file's old versions and cached copy are deleted, or reported", async (t) => {
  const clock = adjustableClock();
  const [store, server] = await Promise.all([
    startS3({ hasConditions: false }),
    Server.start({ config: { ...withBuckets, 'storage.resident_bytes': 0 }, env: clock.env }),
  ]);
  t.after(() => Promise.all([server.kill(), store.stop()]));
  const root = server.root();
  await root.all(`${createStorage('cold', store)}; ${NOTES}`);
  for (const id of [1, 2]) {
    await addNote(server, id);
    await flush(root, 'default.notes');
  }
  assert.deepEqual(store.versions.old('cold/shared/'), ['cold/shared/default/notes/manifest.json']);
  await root.ok('SELECT * FROM notes');
  const cached = () => filesBelow(join(server.dataDir, 'cache'));
  const before = cached();
  assert.equal(before.length, 2);
  await compact(root, 'default.notes');
  await eventually(async () => {
    assert.deepEqual(store.versions.old('cold/shared/'), []);
    assert.ok(!cached().some((name) => before.includes(name)));
  });

  store.versions.mayDelete = false;
  await root.ok('DELETE FROM notes WHERE id = 1');
  await pass(clock, [server], 3, 25);
  assert.match(store.versions.old('cold/shared/').join(), /\.bin/);
  const overdue = "SELECT message FROM system.problems WHERE problem = 'files_overdue'";
  assert.match(String(await root.value(overdue)), /storage cold is overdue: Object Lock or a missing permission/);

  store.versions.mayDelete = true;
  await pass(clock, [server], 1, 25);
  assert.deepEqual([...store.versions.old('cold/shared/'), ...store.versions.old('cold/.kl-')], []);
  assert.deepEqual(await root.rows(overdue), []);
  assert.deepEqual(await disputes(server), []);
});

test('a manifest that could not be rewritten does not keep the bounds of a deleted file', async () => {
  await using server = await Server.start();
  const root = server.root();
  await root.ok('CREATE SHARED TABLE words (id INT PRIMARY KEY, word TEXT)');
  for (const sql of ["INSERT INTO words VALUES (1, 'secret')", "UPDATE words SET word = 'public' WHERE id = 1"]) {
    await root.ok(sql);
    await flush(root, 'default.words');
  }
  const dir = join(server.dataDir, 'storage');
  const manifests = () =>
    filesBelow(dir)
      .filter((path) => path.endsWith('manifest.json'))
      .map((path) => readFileSync(join(dir, path), 'utf8'));
  assert.match(manifests().join(), /secret/);

  server.arm('segment.manifest:1+');
  await server.restart();
  await compact(root, 'default.words');
  await eventually(async () => assert.doesNotMatch(manifests().join(), /secret/));
});
