// Tests the due list: its work survives crashes and errors, and is found again after an upgrade or a change of policy.
// Also tests the thresholds of the default flush policy.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { type Config, makeStorageDir, Server } from '../lib/server.js';
import { describe, longIf, test } from '../lib/test.js';

const until = (read: () => Promise<unknown>, expected: unknown) =>
  eventually(async () => assert.deepEqual(await read(), expected));
const archived = async (client: Client, table: string) =>
  Number((await client.objects(`SHOW STATS FOR TABLE ${table}`))[0].cold_rows);
const tombstones = async (client: Client) => Number(await client.value('SELECT count(*) FROM d.hot WHERE _deleted'));

async function start(t: TestContext, config: Config = {}, firstFaults = '') {
  const clock = adjustableClock();
  const env = { ...clock.env, KALAMDB_FAULT: firstFaults };
  const server = await Server.start({ env, config: { 'flush.check_interval_seconds': 1, ...config } });
  t.after(() => server.stop());
  await server.root().all(`CREATE NAMESPACE d;
    CREATE TABLE d.aged (id INT PRIMARY KEY) WITH (TYPE = 'USER', FLUSH_POLICY = 'interval:3600');
    CREATE TABLE d.hot (id INT PRIMARY KEY) WITH (TYPE = 'USER', FLUSH_POLICY = 'rows:100000')`);
  const restart = async (faults = '') => {
    env.KALAMDB_FAULT = faults;
    if (server.alive()) {
      await server.kill();
    }
    await server.start();
  };
  return { server, clock, restart };
}

const createWork = (client: Client) =>
  client.all('INSERT INTO d.aged VALUES (1); INSERT INTO d.hot VALUES (1), (2); DELETE FROM d.hot WHERE id = 1');
const untilDone = (server: Server) =>
  until(async () => [await archived(server.root(), 'd.aged'), await tombstones(server.root())], [1, 0]);

describe('the due list', { concurrency: true }, () => {
  for (const fault of ['due.run:2!', 'due.finish:1!', 'flush.begin:1!']) {
    test(`a crash at ${fault} loses no work`, { list: longIf(fault !== 'due.run:2!') }, async (t) => {
      const { server, clock, restart } = await start(t, {}, fault);
      await createWork(server.root());
      clock.set(8 * 24);
      assert.equal((await server.wait()).signal, 'SIGKILL');
      await restart();
      await untilDone(server);
    });
  }

  test('a task that fails does not stop the others, and is retried', async (t) => {
    const { server, clock } = await start(t, {}, 'due.run:1');
    await createWork(server.root());
    clock.set(8 * 24);
    await until(() => tombstones(server.root()), 0);
    await eventually(async () => assert.match(server.log(), /could not check for rows to archive; will retry/));
    clock.set(8 * 24 + 1);
    await untilDone(server);
  });

  test("a user's failure in a shared commit affects no other user, and is retried", async (t) => {
    const { server, clock } = await start(t, { 'storage.user_shards': 1 }, 'due.item:2');
    const root = server.root();
    await root.all(`CREATE USER ann; CREATE USER bob; EXECUTE AS ALL USERS (INSERT INTO d.hot
      SELECT 1 WHERE CURRENT_USER IN ('ann', 'bob'));
      EXECUTE AS ALL USERS (DELETE FROM d.hot WHERE id = 1)`);
    const count = (user: string) => root.value(`EXECUTE AS USER ${user} (SELECT count(*) FROM d.hot WHERE _deleted)`);
    const remaining = async () => Number(await count('ann')) + Number(await count('bob'));
    assert.equal(await remaining(), 2);
    await clock.advance({ days: 8 }, server);
    assert.match(server.log(), /could not remove old tombstones; will retry/);
    clock.set(-8 * 24); // Queries hide the tombstones that have expired, but are still stored.
    assert.equal(await remaining(), 1);
    clock.set(0);
    await clock.advance({ hours: 1 }, server);
    clock.set(-8 * 24);
    assert.equal(await remaining(), 0);
  });

  test('a data directory from before the due list is scanned, even if the first scan crashes', {
    list: 'test-long',
  }, async (t) => {
    // With these faults, the server writes neither keys nor the record of a finished scan.
    const { server, clock, restart } = await start(t, {}, 'due.omit:1+,due.scan:1+');
    await createWork(server.root());
    await server.root().all('CREATE USER gone; DROP USER gone');
    await restart('due.scan:3!').catch(() => undefined);
    assert.equal((await server.wait()).signal, 'SIGKILL');
    await restart();
    clock.set(8 * 24);
    await untilDone(server);
    await restart();
    clock.set(31 * 24);
    await until(() => server.root().value('SELECT count(*) FROM system.erasures'), '1');
  });

  test('settings that are reverted before their scan has finished lose no work', { list: 'test-long' }, async (t) => {
    const { server, clock, restart } = await start(t);
    await createWork(server.root());
    clock.set(8 * 24);
    await untilDone(server);
    server.configure({ 'flush.check_interval_seconds': 0 });
    await restart('due.scan:1+');
    await eventually(async () => assert.match(server.log(), /could not schedule the background work/));
    await server.root().ok('INSERT INTO d.aged VALUES (2)');
    server.configure({ 'flush.check_interval_seconds': 1 });
    await restart();
    clock.set(16 * 24);
    await until(() => archived(server.root(), 'd.aged'), 2);
  });

  test('a changed policy applies to partitions that are not written again', async (t) => {
    const { server, restart } = await start(t);
    await server.root().all(`CREATE USER TABLE d.usual (id INT);
      INSERT INTO d.usual VALUES (1), (2)`);
    server.configure({ 'flush.default_row_limit': 2, 'flush.keep_rows': 0 });
    await restart();
    await until(() => archived(server.root(), 'd.usual'), 2);
  });

  test('an altered flush policy and retention apply to existing rows', async (t) => {
    const { server, clock } = await start(t);
    const root = server.root();
    await root.all(`CREATE USER TABLE d.usual (id INT); INSERT INTO d.usual VALUES (1), (2);
      INSERT INTO d.hot VALUES (1); DELETE FROM d.hot WHERE id = 1`);
    await root.all(`ALTER TABLE d.usual SET (FLUSH_POLICY = 'rows:2');
      ALTER TABLE d.hot SET (DELETED_RETENTION_HOURS = 1)`);
    assert.equal(await tombstones(root), 1);
    clock.set(2);
    await until(() => archived(server.root(), 'd.usual'), 2);
    await until(() => tombstones(server.root()), 0);
  });

  test('the rows that stay hot are limited in bytes', async (t) => {
    const { server, clock } = await start(t, { 'flush.default_time_interval': 3600 });
    await server.root().all(`CREATE USER TABLE d.large (id INT, body TEXT);
      INSERT INTO d.large SELECT i, repeat('x', 300000) FROM generate_series(1, 10) i`);
    clock.set(2);
    await until(() => archived(server.root(), 'd.large'), 7);
  });

  test('the scan of one table survives a crash', async (t) => {
    const { server, clock, restart } = await start(t, {}, 'walk.commit:1!');
    await server.root().all(`CREATE USER TABLE d.logged (id INT PRIMARY KEY) WITH (HISTORY = '90 days');
      INSERT INTO d.logged VALUES (1)`);
    const changes = () => server.root().value('SELECT count(*) FROM system.changes');
    assert.equal(await changes(), '1');
    await server
      .root()
      .ok(`ALTER TABLE d.logged SET (HISTORY = '1 hour')`)
      .catch(() => undefined);
    assert.equal((await server.wait()).signal, 'SIGKILL');
    await restart();
    clock.set(40 * 24);
    await until(changes, '0');
  });

  test('restored rows have due work', async (t) => {
    const { server, clock } = await start(t);
    const run = async (sql: string) => awaitJob(server.root(), jobOf(await server.root().message(sql))!);
    const path = join(makeStorageDir(), 'backup');
    await createWork(server.root());
    await run(`BACKUP DATABASE d TO '${path}'`);
    await server.root().ok('DROP NAMESPACE d CASCADE');
    await run(`RESTORE DATABASE d FROM '${path}'`);
    clock.set(8 * 24);
    await untilDone(server);
  });

  test('a large commit has due work, and so has a write after the clock was set back', async (t) => {
    const { server, clock } = await start(t);
    await server.root().ok('INSERT INTO d.aged SELECT i FROM generate_series(1, 25000) AS g(i)');
    clock.set(2);
    await until(() => archived(server.root(), 'd.aged'), 25000);
    clock.set(0);
    await server.root().ok('INSERT INTO d.aged VALUES (0)');
    clock.set(4);
    await until(() => archived(server.root(), 'd.aged'), 25001);
  });

  test("a new user with an erased user's id has due work", async (t) => {
    const { server, clock } = await start(t, { 'user_management.deletion_grace_period_days': 0 });
    await createWork(await server.createUser('ann'));
    await server.root().ok('DROP USER ann');
    await until(() => server.root().value('SELECT count(done_at) FROM system.erasures'), '1');
    await createWork(await server.recreateUser('ann'));
    clock.set(2);
    await until(async () => (await server.root().rows('SHOW MANIFEST')).some((row) => row[0] === 'd:aged:ann'), true);
  });

  test('the default policy keeps small partitions and the newest rows hot', async (t) => {
    const { server, clock } = await start(t, { 'flush.default_time_interval': 3600 });
    const root = server.root();
    const tables = Object.entries({ tiny: 20, medium: 400, large: 500 });
    for (const [name, rows] of tables) {
      await root.all(`CREATE USER TABLE d.${name} (id INT PRIMARY KEY, body TEXT);
        INSERT INTO d.${name} SELECT i, repeat('x', 1000) FROM generate_series(1, ${rows}) AS g(i)`);
    }
    const counts = () => Promise.all(tables.map(([name]) => archived(root, `d.${name}`)));
    clock.set(2);
    await until(counts, [0, 0, 300]);
    assert.deepEqual(await root.rows('SELECT count(*), count(DISTINCT id) FROM d.large'), [['500', '500']]);
    clock.set(34 * 24);
    await until(counts, [0, 400, 500]);
    await flush(root, 'd.tiny');
    assert.deepEqual(await counts(), [20, 400, 500]);
  });
});
