// Tests that a prepared statement follows every change of the catalog and of its session, although its fingerprint and
// its plan are cached.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { Wire, bind, execute, parse, sync } from '../lib/wire.js';

const EXECUTIONS = 4; // the third one is the first that scans nothing

let server: Server;
let admin: Wire;
const opened: Wire[] = [];

async function connect(user: string): Promise<Wire> {
  const wire = await Wire.connect(server, { user });
  opened.push(wire);
  return wire;
}

let prepared = 0;
/**
 * Prepares a statement. Returns a function that asserts the rows or the error of several executions. Its member `once`
 * is for an error that closes the connection.
 */
async function prepare(wire: Wire, sql: string, ...values: string[]) {
  const name = `s${prepared++}`;
  assert.equal((await wire.exec(parse(sql, name), sync))[0], '1');
  const once = async (...expected: string[]) => {
    const replies = await wire.exec(bind(values, name), execute(), sync);
    assert.deepEqual(
      replies.filter((reply) => /^[DE] /.test(reply)),
      expected,
    );
  };
  const repeatedly = async (...expected: string[]) => {
    for (let i = 0; i < EXECUTIONS; i++) await once(...expected);
  };
  return Object.assign(repeatedly, { once });
}

before(async () => {
  server = await Server.start();
  await Promise.all([server.createUser('admin', 'dba'), server.createUser('alice'), server.createUser('bob')]);
  admin = await Wire.connect(server, { user: 'admin' });
});
afterEach(() => opened.splice(0).forEach((wire) => wire.close()));
after(() => {
  admin.close();
  return server.stop();
});

/** Returns the statements that create a table that all users can read, whose only row contains its namespace's name. */
const marker = (ns: string, table: string) => `CREATE TABLE ${ns}.${table} (id INT PRIMARY KEY, v TEXT);
  INSERT INTO ${ns}.${table} VALUES (1, '${ns}'); CREATE POLICY everybody ON ${ns}.${table} FOR SELECT USING (true)`;

test('a prepared statement follows the schema, also within a transaction and after its rollback', async () => {
  const wire = await connect('admin');
  await admin.rows("CREATE TABLE items (id SERIAL PRIMARY KEY, v TEXT DEFAULT 'old')");
  const insert = await prepare(wire, 'INSERT INTO items DEFAULT VALUES RETURNING v');
  const select = await prepare(wire, 'SELECT v FROM items WHERE id = $1', '1');
  await insert('D old');
  await select('D old');

  await admin.rows("ALTER TABLE items ALTER v SET DEFAULT 'new'");
  await insert('D new');

  await wire.rows(`BEGIN; ALTER TABLE items RENAME v TO former;
    ALTER TABLE items ADD COLUMN v TEXT DEFAULT 'own'; SAVEPOINT s`);
  await select('D own');
  await insert('D own');
  await wire.rows("ALTER TABLE items ALTER v SET DEFAULT 'later'");
  await insert('D later');
  await wire.rows('ROLLBACK TO s');
  await insert('D own');
  await wire.rows('ROLLBACK');
  await select('D old');
  await insert('D new');

  await admin.rows('DROP TABLE items');
  await select('E 42P01');
});

test('a prepared statement follows policies, privileges and roles', async () => {
  await server.createUser('carol', 'dba');
  await admin.rows(`CREATE TABLE posts (id INT PRIMARY KEY, author TEXT);
    INSERT INTO posts VALUES (1, 'alice'), (2, 'bob'); CREATE POLICY own ON posts USING (author = current_user)`);
  const sql = 'SELECT id FROM posts WHERE id > $1 ORDER BY id';
  const wire = await connect('admin');
  const ofAdmin = await prepare(wire, sql, '0');
  const ofAlice = await prepare(await connect('alice'), sql, '0');
  const ofCarol = await prepare(await connect('carol'), sql, '0');
  await ofAdmin('D 1', 'D 2');
  await ofAlice('D 1');
  await ofCarol('D 1', 'D 2');

  await wire.rows('SET ROLE bob');
  await ofAdmin('D 2');
  await wire.rows('BEGIN; SET LOCAL ROLE alice');
  await ofAdmin('D 1');
  await wire.rows('ROLLBACK; RESET ROLE');
  await ofAdmin('D 1', 'D 2');

  await admin.rows('ALTER POLICY own ON posts USING (author <> current_user)');
  await ofAlice('D 2');
  await admin.rows('REVOKE SELECT ON posts FROM user');
  await ofAlice('E 42501');
  await admin.rows('GRANT SELECT ON posts TO user');
  await ofAlice('D 2');

  await admin.rows('ALTER USER carol SET ROLE user');
  await ofCarol.once('E 28000');

  await wire.rows('SET ROLE carol');
  await ofAdmin('D 1', 'D 2');
  await admin.rows('DROP USER carol');
  await ofAdmin('E 42704');
});

test('a prepared statement follows the search path, its namespaces and their USAGE', async () => {
  await admin.rows(`CREATE SCHEMA head; CREATE SCHEMA one; CREATE SCHEMA two;
    GRANT USAGE ON SCHEMA head, one, two TO user; ${marker('one', 'origin')}; ${marker('two', 'origin')}`);
  const sql = 'SELECT v FROM origin WHERE id = $1';
  const [alice, trusted] = await Promise.all([connect('alice'), connect('admin')]);
  await Promise.all([alice, trusted].map((wire) => wire.rows('SET search_path = head, later, one, two')));
  const ofAlice = await prepare(alice, sql, '1');
  const ofAdmin = await prepare(trusted, sql, '1');
  await ofAlice('D one');

  await alice.rows('BEGIN; SET LOCAL search_path = head, two, one');
  await ofAlice('D two');
  await alice.rows('ROLLBACK');
  await ofAlice('D one');

  await admin.rows('REVOKE USAGE ON SCHEMA one FROM user');
  await ofAlice('D two');
  await ofAdmin('D one');
  await admin.rows('GRANT USAGE ON SCHEMA one TO user');
  await ofAlice('D one');

  await admin.rows(`CREATE SCHEMA later; GRANT USAGE ON SCHEMA later TO user; ${marker('later', 'origin')}`);
  await ofAlice('D later');
  await admin.rows('DROP SCHEMA later CASCADE');
  await ofAlice('D one');

  await trusted.rows(`CREATE TEMP TABLE origin (id INT PRIMARY KEY, v TEXT); INSERT INTO origin VALUES (1, 'temp')`);
  await ofAdmin('D temp');
  await trusted.rows('SET search_path = head, one, pg_temp');
  await ofAdmin('D one');

  // These paths are too long for the key of a plan, and differ only at their ends.
  const missing = Array.from({ length: 50 }, (_, i) => `${'x'.repeat(50)}${i}`);
  for (const last of ['two', 'one']) {
    await alice.rows(`SET search_path = head, ${missing}, ${last}`);
    await ofAlice(`D ${last}`);
  }
});

test('a prepared statement follows the settings that affect binding', async () => {
  const wire = await connect('admin');
  const text = await prepare(wire, "SELECT TIMESTAMPTZ '2020-01-01 00:00+00'::text, INTERVAL '1 day'::text");
  await text('D 2020-01-01 00:00:00+00,1 day');
  await wire.rows("SET TimeZone = 'Asia/Tokyo'");
  await text('D 2020-01-01 09:00:00+09,1 day');
  await wire.rows('SET IntervalStyle = iso_8601');
  await text('D 2020-01-01 09:00:00+09,P1D');
});

test('a prepared statement is rejected once its account is restricted to allowed statements', async (t) => {
  const listed = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => listed.stop());
  await listed.createUser('backend', 'service');
  const wire = await Wire.connect(listed, { user: 'backend' });
  opened.push(wire);
  const select = await prepare(wire, 'SELECT $1::int', '1');
  await select('D 1');
  await listed.root().all('ALTER USER backend SET ROLE user');
  await select.once('E 28000');
});
