// Tests sequences, primary keys and temporary tables in situations that a single request cannot cover: concurrent
// clients, crashes and backups. The statements themselves are tested in tests/sql/migrations.slt and sequences.slt.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { checkData, awaitJob, jobOf } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
const state = (code: string) => (e: { fields: Record<string, string> }) => (assert.equal(e.fields.C, code), true);
const job = async (sql: string) => {
  const done = await awaitJob(server.root(), jobOf(await server.root().message(sql))!);
  assert.equal(done.status, 'completed', JSON.stringify(done));
};
async function crash(): Promise<void> {
  await server.kill();
  checkData(server.dataDir);
  await server.start();
}

before(async () => {
  // Locks expire at once, so that validation has to detect the conflicts.
  server = await Server.start({ config: { 'execution.row_lock_idle_ms': 1 } });
});
after(() => server.stop());

test('concurrent transactions get distinct ids, and no id is reused after a crash', async () => {
  const [a, b] = [await connect(), await connect()];
  const insert = 'INSERT INTO "Counted" DEFAULT VALUES RETURNING id';
  // The table has no primary key, because the sequence of a primary key skips values that already exist as keys.
  await a.rows('CREATE TABLE "Counted" (id SERIAL)');
  await Promise.all([a.rows('BEGIN ISOLATION LEVEL SERIALIZABLE'), b.rows('BEGIN')]);
  assert.deepEqual([await a.value(insert), await b.value(insert), await a.value('SELECT lastval()')], ['1', '2', '1']);
  await b.rows('COMMIT');
  await a.rows('COMMIT'); // The transaction with the lower id commits last.
  await crash();
  assert.equal(await server.root().value('INSERT INTO public.counted DEFAULT VALUES RETURNING id'), 3);
});

test('a sequence is restored from a backup, and erased with its user', async () => {
  const root = server.root(),
    insert = 'INSERT INTO "Kept"."_Own" DEFAULT VALUES RETURNING id';
  await root.ok('CREATE USER TABLE "Kept"."_Own" (id INT GENERATED ALWAYS AS IDENTITY)');
  let ann = await server.createUser('ann');
  await ann.all(`${insert}; ${insert}; DELETE FROM kept._own WHERE id = 2`);
  await job("BACKUP DATABASE kept TO 'kept'");
  await root.ok('DROP NAMESPACE "Kept" CASCADE');
  await job("RESTORE DATABASE kept FROM 'kept'");
  assert.equal(await ann.value(insert), 3);
  await job("RESTORE TABLE kept._own FOR USER 'ann' FROM 'kept'");
  assert.equal(await ann.value(insert), 4);
  await root.ok("DROP USER 'ann' IMMEDIATELY");
  ann = await eventually(() => server.recreateUser('ann'));
  assert.equal(await ann.value(insert), 1);
});

test('a new leader continues a sequence', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster(),
    insert = 'INSERT INTO c.t DEFAULT VALUES RETURNING id';
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const leader = await findLeader(nodes),
    others = nodes.filter((node) => node !== leader);
  await leader.root().all(`CREATE TABLE c.t (id SERIAL, n SERIAL); ${insert}`);
  await others[0].root().ok("SELECT setval('c.t_n_seq', 70)");
  await leader.kill();
  const next = await findLeader(others);
  assert.deepEqual(await eventually(() => next.root().rows(`${insert}, n`)), [[2, 71]]);
});

test('ADD PRIMARY KEY and LOCK conflict with concurrent writes after their locks have expired', {
  singleGroup: 'rejected statement',
}, async () => {
  const a = await connect(),
    bob = await server.createUser('bob');
  await a.rows('CREATE USER TABLE keyed (id INT); CREATE TABLE locked (id INT)');
  await a.rows('BEGIN; ALTER TABLE keyed ADD PRIMARY KEY (id)');
  await bob.ok('INSERT INTO keyed VALUES (1), (1)'); // writes to a partition that the transaction has not read
  await assert.rejects(a.rows('COMMIT'), state('40001'));
  await assert.rejects(a.rows('ALTER TABLE keyed ADD PRIMARY KEY (id)'), state('23505'));
  await a.rows('BEGIN; LOCK locked; INSERT INTO keyed VALUES (1)');
  await server.root().ok('INSERT INTO locked VALUES (1)');
  await assert.rejects(a.rows('COMMIT'), state('40001'));
  await a.rows('ALTER TABLE locked ADD v VARCHAR(1), ADD PRIMARY KEY (id)');
  await assert.rejects(a.rows("INSERT INTO locked VALUES (2, 'ab')"), state('22001'));
  const hinted = (e: { fields: { H: string } }) => /postgres.database_names/.test(e.fields.H);
  await assert.rejects(a.rows('CREATE DATABASE shop'), hinted);
  a.close();
});

test('a migration that replaces a table or column does not discard concurrent writes', async () => {
  const [migration, app] = [await connect(), await connect()];
  const reset = () =>
    app.rows(`DROP SCHEMA IF EXISTS m CASCADE; DROP TABLE IF EXISTS copied; CREATE SCHEMA m;
    CREATE TABLE m.t (id INT PRIMARY KEY, body TEXT); INSERT INTO m.t VALUES (0, 'old'), (1, ''), (2, '')`);
  const copy = (from: string) => `CREATE TABLE copied (id INT, body TEXT); INSERT INTO copied SELECT * FROM ${from}`;
  const fill = 'ALTER TABLE m.t ADD content TEXT; UPDATE m.t SET content = body WHERE id = 0'; // locks only that row
  const insert = "INSERT INTO m.t VALUES (3, 'new')";
  for (const [first, last] of [
    [copy('m.t'), 'DROP TABLE m.t'],
    [copy('m.t'), 'DROP SCHEMA m CASCADE'],
    [`${copy('m.t')}; DROP TABLE m.t`, 'SELECT 1'],
    [`ALTER TABLE m.t RENAME TO previous; ${copy('m.previous')}`, 'SELECT 1'],
    [fill, 'ALTER TABLE m.t DROP body; ALTER TABLE m.t RENAME content TO body'],
    [fill, 'ALTER TABLE m.t RENAME body TO previous'],
    ['SELECT * FROM m.t; ALTER TABLE m.t RENAME TO previous; CREATE TABLE m.t (id INT)', 'DROP TABLE m.previous'],
    ['SELECT * FROM m.t; DROP TABLE m.t', 'CREATE TABLE copied (id INT); INSERT INTO copied VALUES (0)'],
    [fill, 'ALTER TABLE m.t ALTER body TYPE TEXT USING content; ALTER TABLE m.t DROP content'],
    [copy('m.t'), 'TRUNCATE m.t; INSERT INTO m.t SELECT * FROM copied; DROP TABLE copied'],
  ]) {
    await reset();
    for (const write of [insert, "UPDATE m.t SET body = 'new' WHERE id = 2", 'DELETE FROM m.t WHERE id = 1']) {
      await migration.rows(`BEGIN; ${first}`);
      await app.rows(write);
      await assert.rejects(migration.rows(`${last}; COMMIT`), state('40001'), `${first}; ${write}; ${last}`);
      await migration.rows('ROLLBACK');
    }
    assert.deepEqual(await app.rows('SELECT body FROM m.t ORDER BY id'), [['old'], ['new'], ['new']]);
    await migration.rows(`BEGIN; ${first}; ${last}; COMMIT`);
  }
  await reset();
  await migration.rows(`BEGIN; ${fill}`);
  await app.rows(insert);
  await assert.rejects(migration.rows('UPDATE m.t SET body = NULL WHERE TRUE'), state('40001'));
  await migration.rows('ROLLBACK');
  await app.rows(`CREATE TABLE m.child (id INT REFERENCES m.t, body TEXT)`);
  await migration.rows(`BEGIN; ${copy('m.child')}`);
  await app.rows("INSERT INTO m.child VALUES (1, 'new')");
  await assert.rejects(migration.rows('TRUNCATE m.t CASCADE'), state('40001'));
  await migration.rows('ROLLBACK');
  for (const harmless of [
    fill,
    'ALTER TABLE m.t DROP body',
    `${fill}; SAVEPOINT s; DROP TABLE m.t; ROLLBACK TO s`,
    `${copy('m.t')}; TRUNCATE m.t`,
  ]) {
    await reset();
    await migration.rows(`BEGIN; ${harmless}`);
    await app.rows(insert);
    await migration.rows('COMMIT');
  }
  [migration, app].forEach((wire) => wire.close());
});

test('a serializable transaction can add a constraint after a query', async () => {
  const a = await connect();
  await a.rows('CREATE TABLE inspected (n INT)');
  await a.rows('BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT n FROM inspected');
  await a.rows('ALTER TABLE inspected ALTER n SET NOT NULL; COMMIT');
  await assert.rejects(a.rows('INSERT INTO inspected VALUES (NULL)'), state('23502'));
  a.close();
});

test('a temporary table is visible only to its own connection', async () => {
  const [a, b] = [await connect(), await connect()];
  const listed = "SELECT namespace_id FROM system.tables WHERE table_name = 'same'";
  await a.rows('CREATE TABLE same (n INT); INSERT INTO same VALUES (1); CREATE VIEW over AS SELECT n FROM same');
  assert.equal(await a.value('SELECT n FROM same'), '1');
  await a.rows('CREATE TEMPORARY TABLE same AS SELECT n + 1 AS n FROM same; CREATE INDEX ON same (n)');
  for (const [c, name, n] of [
    [a, 'same', '2'],
    [a, 'pg_temp.same', '2'],
    [a, 'public.same', '1'],
    [a, 'over', '1'],
    [b, 'same', '1'],
  ] as const) {
    assert.equal(await c.value(`SELECT n FROM ${name}`), n, name);
  }
  const own = (await a.rows(listed)).flat().find((ns) => ns !== 'default')!;
  assert.equal((await b.rows(listed)).length, 1);
  await assert.rejects(b.rows(`SELECT n FROM ${own}.same`), state('42P01'));
  await server.root().fail(`DROP TABLE ${own}.same`);
  await server.root().fail(`CREATE TABLE ${own}.more (n INT)`);

  await a.rows('BEGIN; CREATE TEMP TABLE brief (n SERIAL) ON COMMIT DROP; INSERT INTO brief DEFAULT VALUES');
  assert.equal(await a.value('SELECT n FROM brief'), '1');
  await a.rows('COMMIT');
  await assert.rejects(a.rows('SELECT n FROM brief'), state('42P01'));
  await a.rows('DISCARD TEMP');
  assert.equal(await a.value('SELECT n FROM same'), '1');

  const cleanups = async () =>
    Number(
      await server
        .root()
        .value("SELECT count(*) FROM system.jobs WHERE parameters LIKE '%pg_temp%' OR message LIKE '%pg_temp%'"),
    );
  await b.rows('CREATE TEMP TABLE left_behind AS SELECT 1 AS n');
  await crash();
  await eventually(async () => assert.equal(await cleanups(), 2));
});
