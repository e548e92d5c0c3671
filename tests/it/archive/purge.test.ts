// Tests PURGE TABLE, which removes deleted and overwritten values at once.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { adjustableClock } from '../lib/clock.js';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, checkData, flush, jobOf } from '../lib/cold.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import { uploadOk } from '../lib/files.js';
import { groupOf, startGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { createStorage, startS3, withBuckets } from '../lib/objectstores.js';
import { eventually, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { newMarker, tracesOf } from '../lib/traces.js';

const random = seeded('purge');
const purge = async (root: Client, table: string) =>
  awaitJob(root, jobOf(await root.message(`PURGE TABLE ${table}`))!, 60_000);

/** Creates threads and their replies, and then deletes and overwrites a hot and an archived one of each. */
async function populate(root: Client, type: string, by = root) {
  await root.all(`CREATE NAMESPACE app;
    CREATE ${type} TABLE app.threads (id INT PRIMARY KEY, title TEXT, old TEXT, scan FILE) WITH (HISTORY = '30 days');
    CREATE ${type} TABLE app.replies (id INT PRIMARY KEY, thread INT REFERENCES app.threads ON DELETE CASCADE, body TEXT);
    CREATE ${type} TABLE app.other (id INT PRIMARY KEY, body TEXT); CREATE TOPIC app.events;
    ALTER TOPIC app.events ADD SOURCE app.threads ON INSERT WITH (payload = 'full');
    ALTER TOPIC app.events ADD SOURCE app.threads ON UPDATE WITH (payload = 'both');
    ALTER TOPIC app.events ADD SOURCE app.threads ON DELETE WITH (payload = 'full')`);
  const [removed, kept] = [[] as string[], [] as string[]];
  const marked = (list: string[]) => list[list.push(newMarker(random)) - 1]!;
  await by.ok("INSERT INTO app.replies (id, body) SELECT g, 'filler' FROM generate_series(100, 400) g");
  for (let id = 0; id < 6; id++) {
    const list = id % 3 === 2 ? kept : removed;
    await by.ok('INSERT INTO app.threads (id, title) VALUES ($1, $2)', [id, marked(list)]);
    await by.ok('INSERT INTO app.replies VALUES ($1, $1, $2)', [id, marked(id % 3 === 0 ? removed : kept)]);
    if (id === 2) await Promise.all([flush(root, 'app.threads'), flush(root, 'app.replies')]);
  }
  await uploadOk(by, 'UPDATE app.threads SET scan = FILE("f") WHERE id = 3', { f: marked(removed) });
  await root.ok('CREATE INDEX ON app.replies USING text (body)');
  await by.ok('DELETE FROM app.threads WHERE id IN (0, 3)');
  await by.ok("UPDATE app.threads SET title = 'new' WHERE id IN (1, 4)");
  await by.ok('INSERT INTO app.other VALUES (1, $1)', [marked(kept)]);
  await by.ok('DELETE FROM app.other WHERE id = 1');
  return { removed, kept };
}

for (const type of ['USER', 'SHARED']) {
  test(`PURGE TABLE removes every copy from a ${type} table and its cascades, and nothing else`, async () => {
    await using server = await Server.start();
    const root = server.root();
    const { removed, kept } = await populate(root, type);
    const before = await root.value('SELECT now()::text');
    assert.deepEqual(Object.keys(tracesOf(removed, server.dataDir)).sort(), removed.toSorted());

    const job = await purge(root, 'app.threads');
    assert.equal(job.status, 'completed', JSON.stringify(job));
    assert.match(String(job.message), /^Remaining: the keys in topic messages, .* Purged app.threads, app.replies$/);
    assert.deepEqual(tracesOf(removed, server.dataDir), {});
    assert.deepEqual(Object.keys(tracesOf(kept, server.dataDir)).sort(), kept.toSorted());

    assert.deepEqual((await root.rows('SELECT id FROM app.threads ORDER BY id')).flat(), [1, 2, 4, 5]);
    assert.deepEqual(await root.rows('SELECT id FROM app.replies WHERE _deleted = TRUE'), []);
    assert.deepEqual(await root.rows('SELECT id FROM app.other WHERE _deleted = TRUE'), [[1]]);
    await root.fail(`SELECT * FROM app.threads AS OF '${before}'`, undefined, /snapshot too old/);
    const messages = (await root.objects('CONSUME FROM app.events')).map(({ payload }) => JSON.parse(String(payload)));
    assert.deepEqual(
      messages.map(({ id, title }) => `${id} ${title === 'new' || !title ? title : 'live'}`),
      [0, 1, 2, 3, 4, 5, 3, 0, 3].map((id) => `${id} ${id % 3 === 2 ? 'live' : undefined}`).concat('1 new', '4 new'),
    );

    // The history continues.
    const after = await root.value('SELECT now()::text');
    await root.ok('DELETE FROM app.threads WHERE id = 1');
    assert.equal(await root.value(`SELECT title FROM app.threads WHERE id = 1 AS OF '${after}'`), 'new');
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems/);
  });
}

test('PURGE TABLE covers dropped columns, and resumes after a crash', async () => {
  await using server = await Server.start({ env: { KALAMDB_FAULT: 'purge.rows:1!' } });
  const [root, value] = [server.root(), newMarker(random)];
  await root.all(`CREATE USER TABLE notes (id INT PRIMARY KEY, secret TEXT); INSERT INTO notes VALUES (1, '${value}');
    ALTER TABLE notes DROP COLUMN secret`);
  await root.sql('PURGE TABLE notes').catch(() => undefined); // The crash may precede the response.
  await server.wait();
  server.arm('');
  await server.start();
  const id = await root.value("SELECT job_id FROM system.jobs WHERE job_type = 'purge'");
  assert.equal((await awaitJob(root, String(id))).status, 'completed');
  assert.deepEqual(tracesOf([value], server.dataDir), {});
  assert.deepEqual(await root.rows('SELECT id FROM notes'), [[1]]);
});

test('a purge keeps the uploads of a column that is added while it runs', async () => {
  await using server = await Server.start({ env: replaceableFaults });
  const [root, value] = [server.root(), newMarker(random)];
  await root.ok('CREATE TABLE notes (id INT PRIMARY KEY)');
  const held = await hold([server], 'purge.rows');
  const job = purge(root, 'notes');
  await held.reached();
  await root.ok('ALTER TABLE notes ADD COLUMN scan FILE');
  await uploadOk(root, 'INSERT INTO notes VALUES (1, FILE("f"))', { f: value });
  await held.release();
  assert.equal((await job).status, 'completed');
  assert.deepEqual(Object.keys(tracesOf([value], join(server.dataDir, 'storage'))), [value]);
});

test('PURGE TABLE removes the values that a wrong clock has postponed, which is reported', async () => {
  const [clock, value] = [adjustableClock(), newMarker(random)];
  clock.set(365 * 24);
  await using server = await Server.start({ env: clock.env });
  const root = server.root();
  await root.all(`CREATE TABLE notes (id INT PRIMARY KEY, body TEXT); INSERT INTO notes VALUES (1, '${value}')`);
  clock.set(0);
  await server.restart();
  await root.ok('DELETE FROM notes WHERE id = 1');
  const problem = await root.value("SELECT message FROM system.problems WHERE problem = 'purge_overdue'");
  assert.match(String(problem), /expire 365 day/);
  assert.equal((await purge(root, 'notes')).status, 'completed');
  assert.deepEqual(tracesOf([value], server.dataDir), {});
});

test('the job names a bucket that keeps old versions', { list: 'test-long' }, async (t) => {
  const store = await startS3();
  t.after(() => store.stop());
  await using server = await Server.start({ config: withBuckets });
  const root = server.root();
  await root.all(`${createStorage('cold', store)};
    CREATE TABLE notes (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold'); INSERT INTO notes VALUES (1), (2), (3)`);
  await flush(root, 'default.notes');
  await root.ok('DELETE FROM notes WHERE id = 1');
  assert.match(JSON.stringify(await purge(root, 'notes')), /"completed"/);
  assert.deepEqual(
    store.versions.old().filter((key) => key.includes('notes')),
    [],
  );

  store.versions.mayDelete = false;
  await root.ok('DELETE FROM notes WHERE id = 2');
  assert.match(
    JSON.stringify(await purge(root, 'notes')),
    /"failed".*deleted values may remain in storage cold: Object Lock/,
  );
  await root.ok('CREATE TABLE elsewhere (id INT PRIMARY KEY)');
  assert.match(JSON.stringify(await purge(root, 'elsewhere')), /"completed"/);
  store.versions.mayDelete = true;
  assert.match(JSON.stringify(await purge(root, 'notes')), /"completed"/);
});

test('PURGE TABLE covers the stores and logs of three nodes', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const root = (await findLeader(nodes)).root();
  const { removed } = await populate(root, 'USER');
  const job = await purge(root, 'app.threads');
  assert.equal(job.status, 'completed', JSON.stringify(job));
  assert.deepEqual(tracesOf(removed, ...nodes.map((node) => node.dataDir)), {});
  await assertSameData(nodes);
});

for (const type of ['USER', 'SHARED']) {
  test(`PURGE TABLE covers a ${type} table in all groups`, { list: 'test-long' }, async () => {
    await using cluster = await startGroups([1, 1]);
    const [[first], [second]] = cluster.groups as [[Server], [Server]];
    const [root, ann] = [first.root(), await first.createUser('ann', 'service')];
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
    await eventually(async () => assert.equal(await groupOf(root, 'ann'), 1));
    const { removed } = await populate(root, type, ann);
    await eventually(() => assert.notDeepEqual(tracesOf(removed, second.dataDir), {}));
    const job = await purge(root, 'app.threads');
    assert.equal(job.status, 'completed', JSON.stringify(job));
    assert.deepEqual(tracesOf(removed, first.dataDir, second.dataDir), {});
  });
}
