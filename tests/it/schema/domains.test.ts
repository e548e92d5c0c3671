// Domains together with private partitions, concurrent writers and copies. routines.test.ts compares domains.sql with
// PostgreSQL.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { erase } from '../lib/erasure.js';
import { flushAll } from '../lib/cold.js';
import { copyByBackup, copyByDump } from '../lib/copies.js';
import { Server } from '../lib/server.js';
import { Wire, bind, execute, parse, sync } from '../lib/wire.js';

let server: Server;
before(async () => {
  server = await Server.start();
  await server.root().all(`
    CREATE NAMESPACE app;
    CREATE DOMAIN app.size AS INT DEFAULT 3 NOT NULL CHECK (VALUE > 0);
    CREATE USER TABLE app.boxes (id INT PRIMARY KEY, size app.size)`);
});
after(() => server.stop());

const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
const state = async (sql: string, client = server.root()) => (await client.sql(sql)).error?.sqlstate;

test('a new constraint is checked against the hot and archived rows of other users', async () => {
  const ann = await server.createUser('ann');
  await ann.ok('INSERT INTO app.boxes VALUES (1, 70)');
  assert.equal(await state('ALTER DOMAIN app.size ADD CHECK (VALUE < 70)'), '23514');
  await flushAll(server.root(), ['app.boxes']);
  assert.equal(await state('ALTER DOMAIN app.size ADD CHECK (VALUE < 70)'), '23514');

  await server.root().ok('ALTER DOMAIN app.size ADD CHECK (VALUE < 100)');
  assert.equal(await state('INSERT INTO app.boxes VALUES (2, 100)', ann), '23514');
  assert.equal(await state('ALTER DOMAIN app.size DROP NOT NULL', ann), '42501');
});

test('a row that is written while a constraint is being added cannot violate it', async () => {
  const admin = await connect();
  await admin.rows('BEGIN; ALTER DOMAIN app.size ADD CONSTRAINT lucky CHECK (VALUE <> 13)');
  const insert = state('INSERT INTO app.boxes VALUES (13, 13)', await server.createUser('bob'));
  await admin.rows('SELECT count(*) FROM generate_series(1, 100000)');
  const isCommitted = (await admin.exec('COMMIT'))[0] === 'C COMMIT';
  assert.equal(await insert, isCommitted ? '23514' : undefined);
  admin.close();
});

test('a prepared cast follows the domain', async () => {
  const wire = await connect();
  await wire.exec(parse('SELECT $1::app.size', 'cast'), sync);
  assert.ok((await wire.exec(bind(['50'], 'cast'), execute(), sync)).includes('D 50'));
  await server.root().ok('ALTER DOMAIN app.size ADD CHECK (VALUE <> 50)');
  assert.ok((await wire.exec(bind(['50'], 'cast'), execute(), sync)).includes('E 23514'));
  wire.close();
});

test('a column definition list checks a domain', async () => {
  await server.root().ok('CREATE DOMAIN app.code AS VARCHAR(3) CHECK (VALUE = lower(VALUE))');
  const read = (code: string) => state(`SELECT * FROM json_to_record('{"c": "${code}"}') AS r (c app.code)`);
  assert.deepEqual(await Promise.all(['ab', 'AB', 'abcd'].map(read)), [undefined, '23514', '22001']);
});

test('an erasure treats a column as NOT NULL if its domain is', async () => {
  const id = '11111111-1111-1111-1111-111111111111';
  await server.createUser(id);
  await server.root().all(`CREATE DOMAIN app.author AS UUID NOT NULL;
    CREATE SHARED TABLE app.posts (id INT PRIMARY KEY, author app.author REFERENCES auth.users ON DELETE SET NULL);
    INSERT INTO app.posts VALUES (1, '${id}')`);
  const owned = "CREATE SHARED TABLE app.t (o app.author) WITH (OWNER_COLUMN = 'o', ON_ERASE = 'SET NULL')";
  assert.match((await server.root().sql(owned)).error!.message, /requires a nullable column/);

  assert.ok((await erase(server.root(), id)).kept.some(({ table }) => table === 'app.posts'));
  assert.deepEqual(await server.root().rows('SELECT author FROM app.posts'), [[id]]);
  await server.root().ok('DROP TABLE app.posts');
});

test('what a domain cannot enforce is rejected', async () => {
  await server.root().all(`
    CREATE TYPE app.mood AS ENUM ('glad');
    CREATE FUNCTION app.is_fine(n INT) RETURNS BOOLEAN LANGUAGE sql AS 'SELECT true'`);
  for (const sql of [
    'CREATE DOMAIN app.d AS app.mood',
    'CREATE DOMAIN app.d AS app.size',
    'CREATE DOMAIN app.d AS INT CHECK (app.is_fine(VALUE))',
    'ALTER DOMAIN app.size ADD CHECK (VALUE > 1) NOT VALID',
    'CREATE SHARED TABLE app.t (sizes app.size[])',
    'CREATE SHARED TABLE app.t (n INT CHECK (n::app.size > 1))',
    "SELECT '{0}'::app.size[]",
    'SELECT ROW(1, 0)::app.boxes',
    "CREATE FUNCTION app.f() RETURNS SETOF app.size LANGUAGE sql AS 'SELECT 0'; SELECT * FROM app.f()",
  ]) {
    assert.equal(await state(sql), '0A000', sql);
  }
  await server.root().ok('DROP FUNCTION IF EXISTS app.f');
});

test('domains survive a restart, a dump and a backup', async (t) => {
  const [loaded, restored] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([loaded.stop(), restored.stop()]));
  await server.restart();
  await copyByDump(server, loaded, ['ann', 'bob']);
  await copyByBackup(server, restored);

  for (const copy of [server, loaded, restored]) {
    assert.deepEqual(await copy.root().rows('INSERT INTO app.boxes (id) VALUES (9) RETURNING size'), [[3]]);
    assert.equal(await state('INSERT INTO app.boxes VALUES (10, 50)', copy.root()), '23514');
    assert.equal(await state('INSERT INTO app.boxes VALUES (10, NULL)', copy.root()), '23502');
  }
});

test('a default is stored without the parentheses that a dump adds', async () => {
  await server.root().ok('CREATE DOMAIN app.sum AS INT DEFAULT ((1 + 2) * (3))');
  const sql = "SELECT domain_default FROM information_schema.domains WHERE domain_name = 'sum'";
  assert.equal(await server.root().value(sql), '(1 + 2) * (3)');
});
