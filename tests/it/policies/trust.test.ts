// Tests the inputs that policies trust (settings and claims), FORCE ROW LEVEL SECURITY, and the limits of agents' DDL.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, before } from 'node:test';
import { Copy } from '../lib/copy.js';
import { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, query as simpleQuery, Wire } from '../lib/wire.js';

const SECRET = 'a secret that has more than thirty-two bytes';
const TENANT = "current_setting('app.tenant', true)";
let server: Server;
let root: Client, eve: Client, backend: Client;

before(async () => {
  server = await Server.start({ config: { 'auth.jwt_secret': SECRET, 'auth.jwt_trusted_issuers': 'billing' } });
  root = server.root();
  await root.all(`CREATE NAMESPACE t;
    CREATE USER eve WITH PASSWORD '${PASSWORD}' EMAIL 'eve@example.org';
    CREATE USER tenant WITH PASSWORD '${PASSWORD}' ROLE service FOR 'tenant-%'`);
  eve = await server.login('eve');
  backend = await server.createUser('backend', 'service');
});
after(() => server.stop());

/** Creates a table with the rows (1, 'acme') and (2, 'globex') and one policy. Returns a query for its ids. */
async function createTable(name: string, condition: string): Promise<string> {
  await root.all(`CREATE TABLE t.${name} (id INT PRIMARY KEY, tenant TEXT); CREATE INDEX ON t.${name} (tenant);
    INSERT INTO t.${name} VALUES (1, 'acme'), (2, 'globex'); CREATE POLICY p ON t.${name} USING (${condition})`);
  return `SELECT id FROM t.${name} ORDER BY id`;
}

const ids = async (client: Client | Wire, query: string) => (await client.rows(query)).join();

async function runJob(statement: string): Promise<void> {
  const id = /[A-Z]{2}-[0-9a-f]+/.exec(await root.message(statement))![0];
  await eventually(async () =>
    assert.match(String(await root.value(`SELECT status FROM system.jobs WHERE job_id = '${id}'`)), /completed/i),
  );
}

test('the hint names a missing setting as a cause of a failed policy', async () => {
  const { hint } = await eve.fail(await createTable('strict', "lower(tenant) = current_setting('app.tenant')"));
  assert.match(hint!, /current_setting\(\)/);
});

test('with row_security off, a statement fails instead of omitting rows', async () => {
  const query = await createTable('exported', "tenant = 'acme'");
  await root.ok(`CREATE VIEW t.exported_ids WITH (security_invoker) AS ${query}`);
  const wire = await Wire.connect(server, { user: 'backend' });
  await wire.rows('SET row_security = false');
  assert.equal(await ids(wire, query), '1,2');
  await root.ok('ALTER TABLE t.exported FORCE ROW LEVEL SECURITY');
  assert.equal(await ids(wire, `BEGIN; SET LOCAL row_security = true; ${query}; COMMIT`), '1');
  for (const sql of [
    query,
    'COPY t.exported TO STDOUT',
    'COPY t.exported FROM STDIN',
    'SELECT * FROM t.exported_ids',
    'SELECT id * (SELECT 1) FROM t.exported',
    `SELECT EXISTS (${query})`,
    `CREATE TABLE t.copied AS ${query}`,
    "INSERT INTO t.exported VALUES (3, 'acme')",
    "UPDATE t.exported SET tenant = 'acme'",
    'WITH d AS (DELETE FROM t.exported RETURNING id) SELECT * FROM d',
  ]) {
    await assert.rejects(wire.rows(sql), /42501.*would be affected by row-level security/, sql);
  }
  wire.close();
});

test('a policy sees the settings of trusted logins only', async () => {
  await root.ok('CREATE TABLE t.tenants (name TEXT PRIMARY KEY)');
  await root.ok("INSERT INTO t.tenants VALUES ('acme'), ('globex')");
  const queries = [
    await createTable('direct', `tenant = ${TENANT}`),
    await createTable('nested', `tenant IN (SELECT name FROM tenants WHERE name = ${TENANT})`),
    await createTable('built_in', "tenant = current_setting('application_name')"),
  ];
  const parameters = { application_name: 'acme', options: '-c app.tenant=acme' };
  for (const [user, expected] of [
    ['eve', ''],
    ['tenant', ''],
    ['backend', '1'],
  ]) {
    const wire = await Wire.connect(server, { user, parameters });
    await wire.rows(user === 'backend' ? 'SET ROLE eve' : 'RESET ROLE');
    for (const set of ['SELECT 1', "SET app.tenant = 'acme'", "SELECT set_config('app.tenant', 'acme', false)"]) {
      await wire.rows(set);
      for (const query of queries) {
        assert.equal(await ids(wire, query), expected, `${user}: ${set}; ${query}`);
      }
    }
    assert.equal(await wire.value(`SELECT ${TENANT}`), 'acme');
    if (expected === '') {
      await assert.rejects(wire.rows("INSERT INTO t.direct VALUES (3, 'acme')"), /row-level security/);
    }
    wire.close();
  }
});

test('FORCE applies policies to service accounts, in cached plans and in live queries', async () => {
  const query = await createTable('forced', `tenant = ${TENANT}`);
  await backend.ok('ALTER TABLE t.forced NO FORCE ROW LEVEL SECURITY');
  const wire = await Wire.connect(server, { user: 'backend' });
  const flag = "SELECT relforcerowsecurity FROM pg_catalog.pg_class WHERE relname = 'forced'";
  const copies = ['SELECT id FROM t.forced', 'SELECT id, count(*) FROM t.forced GROUP BY id'].map(
    (text) => new Copy(backend, 'c', text, 'auto'),
  );
  const copiesHave = (n: number) =>
    eventually(() =>
      assert.deepEqual(
        copies.map((c) => c.rows.size),
        [n, n],
      ),
    );
  await Promise.all(copies.map((copy) => copy.connect()));
  await copiesHave(2);
  await wire.rows("SET app.tenant = 'acme'");
  assert.deepEqual([await ids(wire, query), await wire.value(flag)], ['1,2', 'f']);

  await backend.ok('ALTER TABLE t.forced FORCE ROW LEVEL SECURITY');
  assert.deepEqual([await ids(wire, query), await wire.value(flag)], ['1', 't']);
  assert.deepEqual([await ids(backend, query), await ids(root, query)], ['', '1,2']);
  await copiesHave(0);
  await assert.rejects(wire.rows("UPDATE t.forced SET tenant = 'globex' WHERE TRUE"), /row-level security/);
  assert.deepEqual(await wire.rows('UPDATE t.forced SET tenant = tenant WHERE TRUE RETURNING id'), [['1']]);

  await root.all(`CREATE POLICY users ON t.forced TO authenticated USING (id = 1);
    CREATE POLICY services ON t.forced TO service_role USING (id = 2)`);
  assert.deepEqual([await ids(eve, query), await ids(backend, query)], ['1', '2']);
  await copiesHave(1);
  await root.ok('ALTER TABLE t.forced NO FORCE ROW LEVEL SECURITY');
  assert.equal(await ids(backend, query), '1,2');
  await copiesHave(2);
  copies.forEach((copy) => copy.disconnect());
  wire.close();
});

test("a policy sees the claims of a trusted issuer's token", async () => {
  const clientWith = (claims: object) => {
    const body = { iss: 'billing', sub: 'eve', role: 'user', token_type: 'access', exp: 2 ** 32, ...claims };
    const encode = (part: object) => Buffer.from(JSON.stringify(part)).toString('base64url');
    const text = `${encode({ alg: 'HS256' })}.${encode(body)}`;
    const token = `${text}.${createHmac('sha256', SECRET).update(text).digest('base64url')}`;
    return new Client(
      () => server.url,
      () => token,
      'eve',
    );
  };
  const query = await createTable('claimed', "tenant = auth.jwt() -> 'org' ->> 'name'");
  const signed = clientWith({ org: { name: 'acme' } });
  const wire = await Wire.connect(server, { user: 'token', password: signed.token });
  assert.deepEqual([await ids(signed, query), await ids(wire, query), await ids(eve, query)], ['1', '1', '']);
  wire.close();

  const copy = new Copy(signed, 'c', 'SELECT id FROM t.claimed', 'auto');
  await copy.connect();
  // Creating a user makes WebSocket connections check their logins again.
  await root.all("CREATE USER another; INSERT INTO t.claimed VALUES (3, 'acme')");
  await eventually(() => assert.equal(copy.rows.size, 2));
  copy.disconnect();

  const shown = "SELECT auth.email(), auth.role(), auth.jwt() ->> 'is_anonymous'";
  for (const [claims, email] of [
    [{}, 'eve'],
    [{ email: 'new@example.org' }, 'new'],
    [{ email: 'new@example.org', email_verified: false }, 'eve'],
  ] as const) {
    assert.deepEqual(await clientWith(claims).rows(shown), [[`${email}@example.org`, 'authenticated', 'false']]);
  }
});

test('CREATE POLICY warns about a negated subquery on a table with policies', async () => {
  await root.all('CREATE TABLE t.rooms (id INT PRIMARY KEY); CREATE TABLE t.posts (room INT)');
  const create = (name: string) => `CREATE POLICY ${name} ON t.posts USING (room NOT IN (SELECT id FROM t.rooms))`;
  const notice = /a policy of t.posts tests for the absence of rows in t.rooms/;
  assert.doesNotMatch(await root.message(create('first')), /Notice/);
  assert.match(await root.message('CREATE POLICY p ON t.rooms USING (id = 1)'), notice);
  const alter = (condition: string) => root.message(`ALTER POLICY first ON t.posts USING (${condition})`);
  assert.doesNotMatch(await alter('EXISTS (SELECT FROM t.rooms)'), /Notice/);
  assert.match(await alter('NOT EXISTS (SELECT FROM t.rooms)'), notice);
  await root.ok(`CREATE FUNCTION t.any_room() RETURNS BOOL LANGUAGE plpgsql
    AS 'BEGIN PERFORM FROM t.rooms; RETURN FOUND; END'`);
  assert.match(await alter('NOT t.any_room()'), notice);
  assert.match(await alter('room <> ALL (SELECT id FROM t.rooms)'), notice);
  assert.match(await alter('(SELECT count(*) FROM t.rooms) < 3'), notice);
  const wire = await Wire.connect(server, { user: 'backend' });
  wire.send(simpleQuery(create('second')));
  assert.match(String((await wire.until()).find((m) => m.letter === 'N')?.body), notice);
  wire.close();
});

test("CREATE POLICY on a private STREAM table mentions SCOPE = 'SHARED'", async () => {
  await root.ok('CREATE STREAM TABLE t.typing (v INT) WITH (TTL_SECONDS = 10)');
  await root.fail('CREATE POLICY p ON t.typing USING (TRUE)', undefined, /SCOPE = 'SHARED'/);
});

test('errors do not reveal the columns of a closed table', async () => {
  await root.ok('CREATE TABLE t.closed (id SERIAL PRIMARY KEY, salary INT)');
  await eve.fail("EXECUTE AS USER 'eve' (SELECT salar FROM t.closed)", 'PERMISSION_DENIED');
  await eve.fail("SELECT pg_get_serial_sequence('t.closed', 'id')", undefined, /not found/);
});

test('durations are rounded under a policy', async () => {
  const query = await createTable('timed', 'id = 1');
  await root.all(`CREATE VIEW t.timed_view WITH (security_invoker) AS ${query}; CREATE USER TABLE t.own (id INT)`);
  const timer = await server.createUser('timer');
  for (const text of [
    query,
    'SELECT * FROM t.timed_view',
    `SELECT 1 WHERE EXISTS (${query})`,
    `INSERT INTO t.own ${query}`,
    'DELETE FROM t.timed WHERE id = 2',
    'SELECT 1 / (id - 1) FROM t.timed',
  ]) {
    const { took } = await timer.sql(text);
    assert.ok(took > 0 && took % 10 === 0, `${text}: ${took}`);
  }
  const logged = (await timer.rows('SELECT duration_ms FROM system.requests')).flat() as number[];
  assert.ok(logged.length > 0 && logged.every((ms) => ms % 10 === 0), String(logged));
});

test("an agent's DDL does not make other users' writes fail", async () => {
  await root.all(`CREATE TYPE t.mood AS ENUM ('calm'); CREATE USER TABLE t.notes
    (id INT PRIMARY KEY, body TEXT, data BYTEA, a VARCHAR(700), b VARCHAR(700), u UUID, mood t.mood)`);
  const agent = await Agent.create(backend, 'builder', "SCOPE = 'read, define'");
  for (const columns of ['(body)', '(id, data)', '(a, b)']) {
    assert.match(await agent.fails('define', { sql: `CREATE INDEX ON t.notes ${columns}` }), /reject long values/);
  }
  for (const column of [
    `TEXT DEFAULT '${'x'.repeat(300)}'`,
    "VARCHAR(2) DEFAULT 'long'",
    "t.mood DEFAULT 'angry'",
    'INT NOT NULL DEFAULT NULL',
    'SMALLINT DEFAULT 100000',
    `FILE DEFAULT '{"id":"1"}'`,
  ]) {
    await agent.fails('define', { sql: `ALTER TABLE t.notes ADD COLUMN c ${column}` });
  }
  for (const sql of [
    'CREATE INDEX ON t.notes (a)',
    'CREATE INDEX ON t.notes (u, mood, id)',
    'CREATE INDEX ON t.notes USING text (body)',
    'CREATE USER TABLE t.child (note INT REFERENCES t.notes)',
  ]) {
    await agent.ok('define', { sql });
  }
  const addDefault = (i: number) => ({ sql: `ALTER TABLE t.child ADD COLUMN c${i} TEXT DEFAULT '${'x'.repeat(240)}'` });
  for (let i = 0; i < 8; i++) {
    await agent.ok('define', addDefault(i));
  }
  assert.match(await agent.fails('define', addDefault(8)), /short constant/);
  await eve.all(`INSERT INTO t.notes (id, body, a) VALUES (1, repeat('x', 5000), repeat('😀', 250));
    TRUNCATE t.notes`);
  await (await server.login('tenant')).fail("CREATE TOKEN 'a' WITH (SCOPE = 'read, define')", 'PERMISSION_DENIED');
});

// This test restarts the server, so it runs last.
test('FORCE survives a restart, a backup and a dump', async () => {
  const query = await createTable('kept', 'id = 1');
  await root.ok('ALTER TABLE t.kept FORCE ROW LEVEL SECURITY');
  const [[, definition]] = (await root.rows('SHOW CREATE TABLE t.kept')) as string[][];
  assert.match(
    String(await root.rows("SELECT postgres_definition FROM kalam_definitions() WHERE name = 'kept'")),
    /FORCE ROW LEVEL SECURITY/,
  );
  await runJob("BACKUP DATABASE t TO 'forced'");
  await root.all(`DROP TABLE t.kept; ${definition}; INSERT INTO t.kept VALUES (1, 'acme'), (2, 'globex')`);
  assert.equal(await ids(backend, query), '1');
  await root.ok('ALTER TABLE t.kept NO FORCE ROW LEVEL SECURITY');
  await runJob("RESTORE DATABASE t FROM 'forced'");
  await server.restart();
  assert.equal(await ids(backend, query), '1');
});

test('an ALTER TABLE that rewrites rows neither changes nor breaks a policy', async () => {
  await root.all("CREATE TABLE t.shares (doc INT, who TEXT); INSERT INTO t.shares VALUES (1, 'eve')");
  const query = await createTable('docs', 'EXISTS (SELECT 1 FROM t.shares WHERE doc = id AND who = current_user)');
  for (const action of [
    'ADD COLUMN id SERIAL',
    'ADD COLUMN id SERIAL PRIMARY KEY',
    'ADD COLUMN id INT DEFAULT (1 + random() / 10)::INT',
    'ADD COLUMN id INT GENERATED ALWAYS AS (doc) STORED',
    'ALTER COLUMN doc TYPE UUID USING gen_random_uuid()',
    'ALTER COLUMN doc TYPE BIGINT',
    'ADD COLUMN share_id SERIAL, ALTER COLUMN who TYPE TEXT USING lower(who)',
  ]) {
    await root.fail(`ALTER TABLE t.shares ${action}`, undefined, /policy "p" on table t.docs depends on/);
    assert.equal(await ids(eve, query), '1');
  }
  await root.ok('ALTER TABLE t.shares ADD COLUMN share_id SERIAL');
  assert.equal(await ids(eve, query), '1');
});

test('a bound service account cannot lock a table that it may not write', async () => {
  await root.all(`CREATE TABLE t.members (doc INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO t.members VALUES (1)`);
  await createTable('guarded', 'id IN (SELECT doc FROM t.members)');
  const tenant = await server.login('tenant');
  assert.equal(await ids(tenant, 'SELECT doc FROM t.members'), '1');
  for (const sql of [
    'SELECT doc FROM t.members FOR UPDATE',
    'SELECT doc FROM t.members FOR KEY SHARE',
    'BEGIN; LOCK t.members IN ROW EXCLUSIVE MODE; COMMIT',
  ]) {
    await backend.all(sql);
    await tenant.fail(sql, 'PERMISSION_DENIED');
  }
});

test('writers do not queue behind a migration that waits for a bound service account', {
  singleGroup: 'routing',
}, async () => {
  await root.ok('CREATE USER TABLE t.busy (id INT PRIMARY KEY)');
  const [tenant, migration] = await Promise.all(['tenant', 'backend'].map((user) => Wire.connect(server, { user })));
  await tenant.rows('BEGIN; INSERT INTO t.busy VALUES (1)');
  const altered = migration.rows('BEGIN; ALTER TABLE t.busy ADD COLUMN body TEXT; COMMIT');
  await eventually(async () =>
    assert.equal(await root.value("SELECT count(*) FROM system.queries WHERE state = 'waiting'"), '1'),
  );

  let isInserted = false;
  const inserted = eve.ok('INSERT INTO t.busy (id) VALUES (1)').then(() => {
    isInserted = true;
  });
  await eventually(async () => {
    await tenant.exec('SELECT id FROM t.busy'); // An idle transaction of any role would lose its locks.
    assert.ok(isInserted);
  });
  await Promise.all([inserted, tenant.rows('ROLLBACK'), altered]);
  tenant.close();
  migration.close();
});

test("a bound service account cannot publish to a connector's topic", async () => {
  await root.all('CREATE TOPIC t.hooked; CREATE TOPIC t.plain');
  await root.ok("CREATE CONNECTOR t.hook FROM TOPIC t.hooked TO WEBHOOK 'https://a.localhost'");
  await root.ok('ALTER CONNECTOR t.hook PAUSE');
  const tenant = await server.login('tenant');
  for (const sql of [
    "PUBLISH TO t.hooked VALUE 'x'",
    "BEGIN; PUBLISH TO t.hooked VALUE 'x'; COMMIT",
    "SELECT pg_notify('t.hooked', 'x')",
  ]) {
    await backend.all(sql);
    await tenant.all(sql.replace('hooked', 'plain'));
    await tenant.fail(sql, 'PERMISSION_DENIED', /a connector uses/);
  }
  const response = await tenant.post('/v1/api/topics/publish', { topic_id: 't.hooked', value: 'x' });
  assert.match(await response.text(), /a connector uses/);
  const agent = await Agent.create(tenant, 'publisher', "SCOPE = 'read, topic'");
  assert.match(await agent.fails('topic', { action: 'send', topic: 't.hooked', value: 'x' }), /a connector uses/);
});
