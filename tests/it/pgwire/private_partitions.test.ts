// Tests default_table_type, users that SET ROLE creates, and migrations of the resulting USER tables.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
const connect = (user: string, options = '') =>
  Wire.connect(server, { user, parameters: { options: `-c search_path=app ${options}` } });
const users = async () => (await server.root().rows('SELECT user_id FROM system.users')).flat();

before(async () => {
  server = await Server.start();
  await Promise.all(['backend', 'plain'].map((name) => server.createUser(name, 'service')));
  await server.root().all("ALTER USER backend CREATEROLE; CREATE SCHEMA app WITH (DEFAULT_TABLE_TYPE = 'user')");
});
after(() => server.stop());

test('default_table_type applies to new tables that name no type', async () => {
  const root = server.root();
  await root.all(`CREATE NAMESPACE n WITH (default_table_type = 'USER'); CREATE TABLE n.a (id INT);
    CREATE TABLE n.b (id INT) WITH (TYPE = 'SHARED'); CREATE TABLE n.c AS SELECT 1 AS id;
    ALTER NAMESPACE n SET OPTIONS (default_table_type = 'SHARED'); CREATE TABLE n.d (id INT)`);
  const types = "SELECT lower(table_type) FROM system.tables WHERE namespace_id = 'n' ORDER BY table_name";
  assert.deepEqual((await root.rows(types)).flat(), ['user', 'shared', 'user', 'shared']);

  assert.match((await root.fail("CREATE SCHEMA x WITH (default_table_type = 'STREAM')")).message, /must be 'USER' or/);
  assert.match((await root.fail("CREATE SCHEMA x WITH (table_type = 'USER')")).message, /has only the option/);
});

test('SET ROLE creates a user only with the setting and CREATEROLE', async () => {
  const [backend, plain] = await Promise.all([connect('backend'), connect('plain', '-c kalam.create_users=on')]);
  assert.match((await backend.exec('SET ROLE ann')).join(), /^E /);
  assert.deepEqual(await plain.exec('SET ROLE ann'), ['E 42501', 'Z I']);
  await assert.rejects(connect('plain', '-c kalam.create_users=on -c role=ann'));
  assert.ok(!(await users()).includes('ann'));

  await backend.rows('SET kalam.create_users = on');
  assert.deepEqual(await backend.rows('BEGIN READ ONLY; SET LOCAL ROLE ann; SELECT current_user; COMMIT'), [['ann']]);
  const bob = await connect('backend', '-c kalam.create_users=on -c role=bob');
  assert.deepEqual(await bob.rows('SELECT current_user'), [['bob']]);
  await assert.rejects(connect('bob'));

  await server.root().ok('DROP USER ann');
  assert.match((await backend.exec('SET ROLE ann')).join(), /^E /);
  [backend, plain, bob].forEach((wire) => wire.close());
});

test('a migration adds a unique index to all partitions, and reports updates that skip other users', {
  singleGroup: 'wide transaction',
}, async () => {
  const wire = await connect('backend', '-c kalam.create_users=on');
  await wire.rows("CREATE TABLE notes (id INT PRIMARY KEY, name TEXT); INSERT INTO notes VALUES (1, 'a')");
  await wire.rows("SET ROLE cy; INSERT INTO notes VALUES (1, 'a'); RESET ROLE");
  await wire.rows('BEGIN; CREATE UNIQUE INDEX ON notes (name); COMMIT');
  assert.ok((await wire.exec("SET ROLE cy; INSERT INTO notes VALUES (2, 'a')")).includes('E 23505'));

  const [update, create] = ["UPDATE notes SET name = name || 'b'", 'CREATE TABLE other (id INT)'];
  const countNotices = async (sql: string) =>
    (await wire.exec(`BEGIN; ${sql}; ROLLBACK`)).filter((message) => message.startsWith('N')).length;
  assert.equal(await countNotices(update), 1);
  assert.equal(await countNotices(`${create}; ${update}`), 1);
  assert.equal(await countNotices(`${update}; ${create}`), 1);
  wire.close();
});
