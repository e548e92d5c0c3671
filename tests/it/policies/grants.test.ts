// Tests who holds a privilege after GRANT and REVOKE. rules.test.ts covers the paths that check table privileges.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { copyByBackup, copyByDump } from '../lib/copies.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client, ann: Client;
let admin: Wire;
before(async () => {
  server = await Server.start({ config: { 'storage.durability': 'async' } });
  root = server.root();
  ann = await server.createUser('ann');
  await server.createUser('migrator', 'dba');
  admin = await Wire.connect(server, { user: 'migrator' });
});
after(() => {
  admin.close();
  return server.stop();
});

test('the grants to PUBLIC and to a role are independent, also after a dump', async (t) => {
  const objects = [
    ['SELECT ON g.t', 'SELECT * FROM g.t'],
    ['INSERT (id) ON g.t', 'INSERT INTO g.t VALUES (1)'],
    ['EXECUTE ON FUNCTION g.f', 'SELECT g.f()'],
  ];
  await root.all(
    'CREATE USER TABLE g.t (id INT); REVOKE ALL ON g.t FROM PUBLIC; CREATE FUNCTION g.f() RETURNS INT RETURN 1',
  );
  await root.ok('REVOKE ALL ON FUNCTION g.f FROM authenticated');
  await ann.fail('SELECT g.f()', 'PERMISSION_DENIED');
  await root.ok('GRANT ALL ON FUNCTION g.f TO PUBLIC');
  assert.match((await admin.exec('REVOKE ALL ON FUNCTION g.f FROM authenticated')).join(), /^N 00000/);
  await ann.ok('SELECT g.f()');
  await root.all(objects.map(([privilege]) => `GRANT ${privilege} TO PUBLIC, authenticated`).join(';'));
  const copy = await Server.start();
  t.after(() => copy.stop());
  await copyByDump(server, copy, ['ann']);

  for (const [each, first, second] of [
    [server, 'authenticated', 'PUBLIC'],
    [copy, 'PUBLIC', 'authenticated'],
  ] as const) {
    const user = await each.login('ann');
    for (const [privilege, use] of objects) {
      await each.root().ok(`REVOKE ${privilege} FROM ${first}`);
      await user.ok(use);
      await each.root().ok(`REVOKE ${privilege} FROM ${second}`);
      await user.fail(use, 'PERMISSION_DENIED');
    }
  }
});

test('a REVOKE that names service_role is enforced, also for a user and after a dump', async (t) => {
  const source = await Server.start({ config: { 'storage.durability': 'async' } });
  const copy = await Server.start({ config: { 'storage.durability': 'async' } });
  t.after(() => Promise.all([source.stop(), copy.stop()]));
  await Promise.all([source.createUser('api', 'service'), source.createUser('bo')]);
  await source.root().all(`CREATE USER TABLE b.ledger (id INT PRIMARY KEY, note TEXT, n INT);
    CREATE SHARED TABLE b.keys (id SERIAL, k TEXT); CREATE USER TABLE b.open (id INT); CREATE USER TABLE shut.t (id INT);
    CREATE FUNCTION b.f() RETURNS INT RETURN 1; CREATE FUNCTION b.g() RETURNS INT RETURN 1; CREATE NAMESPACE later;
    GRANT ALL ON b.ledger TO PUBLIC; REVOKE UPDATE, DELETE ON b.ledger FROM service_role;
    GRANT UPDATE (note) ON b.ledger TO service_role; REVOKE SELECT ON b.keys FROM service_role;
    REVOKE ALL ON SEQUENCE b.keys_id_seq FROM service_role; REVOKE ALL ON b.open FROM PUBLIC;
    REVOKE USAGE ON SCHEMA shut FROM service_role; REVOKE EXECUTE ON FUNCTION b.f FROM service_role;
    REVOKE EXECUTE ON FUNCTION b.g FROM authenticated;
    ALTER DEFAULT PRIVILEGES IN SCHEMA later REVOKE INSERT ON TABLES FROM service_role`);
  await copyByDump(source, copy, ['api', 'bo']);
  await source.restart();

  for (const each of [source, copy]) {
    const [api, bo] = await Promise.all([each.login('api'), each.login('bo')]);
    await each.root().ok('CREATE USER TABLE later.t (id INT)');
    for (const sql of [
      'UPDATE b.ledger SET n = 1 WHERE id = 1',
      'DELETE FROM b.ledger WHERE id = 1',
      'SELECT * FROM shut.t',
      'SELECT b.f()',
      'INSERT INTO later.t VALUES (1)',
    ]) {
      await api.fail(sql, 'PERMISSION_DENIED');
      await api.fail(`EXECUTE AS USER 'bo' (${sql})`, 'PERMISSION_DENIED');
      await bo.ok(sql);
    }
    for (const sql of [
      'SELECT * FROM b.keys',
      'SELECT median(id) FROM b.keys',
      'CREATE TABLE b.copied AS SELECT * FROM b.keys',
      "INSERT INTO b.keys (k) VALUES ('a')",
      'TRUNCATE b.ledger',
      'GRANT SELECT ON b.keys TO service_role',
      'GRANT UPDATE (n) ON b.ledger TO PUBLIC',
      "ALTER TABLE b.keys ALTER COLUMN k TYPE TEXT USING 'overwritten'",
      'CREATE POLICY everyone ON b.keys FOR SELECT USING (true)',
      "ALTER TABLE b.keys ADD CHECK (k <> 'guess')",
      'CREATE UNIQUE INDEX ON b.keys (k)',
      'ALTER SEQUENCE b.keys_id_seq RESTART',
      'ALTER TABLE b.ledger RENAME TO replaced',
      'GRANT SELECT ON b.keys TO anon',
      'CREATE USER TABLE b.probe (id INT REFERENCES b.ledger)',
    ]) {
      await api.fail(sql, 'PERMISSION_DENIED');
    }
    await api.all("UPDATE b.ledger SET note = 'a' WHERE id = 1; SELECT * FROM b.open; SELECT b.g()");
    await api.ok('ALTER TABLE b.open ADD COLUMN note TEXT');
    await bo.fail('SELECT b.g()', 'PERMISSION_DENIED');
    await each.root().all('GRANT SELECT ON b.keys TO service_role; GRANT USAGE ON SCHEMA shut TO service_role');
    await api.all('SELECT * FROM b.keys; SELECT * FROM shut.t');
  }
});

const lacksUsage = (sql: string, user = ann) => user.fail(sql, 'PERMISSION_DENIED', /permission denied for schema/);

test('only CREATE SCHEMA starts without USAGE, unless default privileges grant it', async () => {
  await root.ok('CREATE SCHEMA s1');
  await admin.rows(`CREATE NAMESPACE s2; CREATE SCHEMA IF NOT EXISTS s2; CREATE SCHEMA s3;
    ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO authenticated; CREATE SCHEMA s4;
    ALTER DEFAULT PRIVILEGES REVOKE USAGE ON SCHEMAS FROM authenticated; CREATE SCHEMA s5`);
  const tests = [1, 2, 3, 4, 5].map((i) => `has_schema_privilege('s${i}', 'usage') AS s${i}`);
  assert.deepEqual(await ann.rows(`SELECT ${tests}`), [[false, true, false, true, false]]);
  await (await server.createUser('backend', 'service')).fail('GRANT USAGE ON SCHEMA s3 TO PUBLIC', 'PERMISSION_DENIED');
});

test('revoking USAGE closes every path to the objects of a schema', async (t) => {
  await root.all(`CREATE USER TABLE p.t (id SERIAL PRIMARY KEY, f FILE, content DOCUMENT);
    CREATE VIEW p.v WITH (security_invoker) AS SELECT id FROM p.t;
    CREATE STREAM TABLE p.s (id INT) WITH (TTL_SECONDS = 60);
    CREATE TYPE p.mood AS ENUM ('calm'); CREATE DOMAIN p.n AS INT;
    CREATE FUNCTION p.f() RETURNS INT STABLE RETURN 1; CREATE PROCEDURE p.run() LANGUAGE sql AS 'SELECT 1';
    CREATE FUNCTION relay() RETURNS INT STABLE LANGUAGE sql AS 'SELECT p.f()'; CREATE VIEW relayed AS SELECT relay();
    CREATE TABLE guarded (id INT PRIMARY KEY); CREATE POLICY see ON guarded USING (id >= relay());
    INSERT INTO guarded VALUES (1)`);
  await uploadOk(ann, 'INSERT INTO p.t (f) VALUES (FILE("f"))', { f: 'text' });
  const file = await reference(ann, 'SELECT f FROM p.t');
  const agent = await Agent.create(ann);
  const headers = { authorization: `Bearer ${ann.token}` };
  const endpoints = async () => [
    (await download(ann, server.url, 'p.t', { ...file, at: storedName(file) })).status,
    (await fetch(`${server.url}/v1/streams/_documents/p.t/content/1`, { method: 'POST', body: 'a', headers })).status,
    JSON.stringify(await agent.ok('schema')).includes('"p.t"'),
  ];
  const live = ['p.t', 'p.v', 'p.s', 'guarded'].map((name) => `SELECT id FROM ${name}`);
  const statements = [
    ...live,
    'INSERT INTO p.t DEFAULT VALUES',
    'UPDATE p.t SET f = NULL WHERE id = 2',
    'DELETE FROM p.t WHERE id = 2',
    'DESCRIBE TABLE p.t',
    'SELECT p.f()',
    'SELECT * FROM p.f()',
    'CALL p.run()',
    'SELECT relay()',
    'SELECT * FROM relayed',
    "SELECT nextval('p.t_id_seq')",
    "SELECT 'calm'::p.mood",
    "SELECT '{calm}'::p.mood[]",
    'SELECT 1::p.n',
    'USE p; SELECT id FROM t',
  ];
  const socket = await Socket.open(ann);
  t.after(() => socket.close());
  for (const sql of statements) {
    await ann.all(sql);
  }
  for (const [i, sql] of live.entries()) {
    socket.subscribe(`s${i}`, sql);
    await socket.take(1, `s${i}`);
  }
  assert.deepEqual(await endpoints(), [200, 204, true]);

  await admin.rows('BEGIN; REVOKE ALL ON SCHEMA p FROM PUBLIC; COMMIT');
  await socket.take(2, 's3'); // the subscription restarts, and relay() fails when it runs for the next row
  await root.ok('INSERT INTO guarded VALUES (2)');
  for (const i of live.keys()) {
    await socket.find((m) => m.subscription_id === `s${i}` && m.code === 'UNAUTHORIZED');
  }
  for (const sql of statements) {
    await lacksUsage(sql);
  }
  assert.deepEqual(await endpoints(), [403, 403, false]);
  await root.ok("EXECUTE AS USER 'ann' (SELECT id FROM p.t)");
  await lacksUsage("EXECUTE AS USER 'ann' (SELECT p.f())", root);
});

test('stored definitions can use a closed schema, also after a dump and a restore', async (t) => {
  await admin.rows(`CREATE SCHEMA hid; CREATE TYPE hid.mood AS ENUM ('calm');
    CREATE TABLE hid.ids (id INT PRIMARY KEY); INSERT INTO hid.ids VALUES (1);
    CREATE POLICY see ON hid.ids USING (true);
    CREATE FUNCTION hid.one() RETURNS INT IMMUTABLE RETURN 1;
    CREATE FUNCTION hid.stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.label = NEW.m::text; RETURN NEW; END';
    CREATE TABLE notes (id INT PRIMARY KEY DEFAULT hid.one() CHECK (id = hid.one()) REFERENCES hid.ids,
      m hid.mood, label TEXT);
    CREATE TABLE hid.tags (note INT REFERENCES notes ON DELETE CASCADE);
    CREATE TRIGGER stamp BEFORE INSERT ON notes FOR EACH ROW WHEN (NEW.m = 'calm'::hid.mood)
      EXECUTE FUNCTION hid.stamp();
    CREATE POLICY own ON notes USING (id IN (SELECT id FROM hid.ids) AND id = hid.one() AND m = 'calm'::hid.mood);
    CREATE VIEW ids WITH (security_invoker) AS SELECT id + hid.one() AS id FROM hid.ids;
    CREATE FUNCTION one() RETURNS SETOF hid.ids SECURITY DEFINER LANGUAGE sql AS 'SELECT id + 2 FROM hid.ids';
    GRANT EXECUTE ON FUNCTION one TO authenticated; GRANT USAGE ON SCHEMA hid TO anon`);
  const copies = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all(copies.map((copy) => copy.stop())));
  await copyByDump(server, copies[0], ['ann']);
  await copyByBackup(server, copies[1]);

  for (const each of [server, ...copies]) {
    const user = await Wire.connect(each, { user: 'ann' });
    t.after(() => user.close());
    await user.rows('SET search_path = hid, public');
    assert.equal(await user.value("INSERT INTO notes (m) VALUES ('calm') RETURNING label"), 'calm');
    assert.deepEqual(await user.rows('SELECT * FROM ids, one()'), [['2', '3']]);
    await each.root().ok('INSERT INTO hid.tags VALUES (1)');
    await user.rows("UPDATE notes SET m = 'calm' FROM ids; DELETE FROM notes");
    await assert.rejects(user.rows('SELECT * FROM hid.ids'), /permission denied for schema hid/);
    assert.equal(await user.value("SELECT has_schema_privilege('anon', 'hid', 'usage')"), 't');
  }
});

test('a view has privileges, which its replacements and copies keep', async (t) => {
  const servers = await Promise.all([Server.start(), Server.start(), Server.start()]);
  t.after(() => Promise.all(servers.map((each) => each.stop())));
  const [owner, user] = [servers[0].root(), await servers[0].createUser('ann')];
  await owner.all(`CREATE USER TABLE v.notes (id INT PRIMARY KEY);
    CREATE VIEW v.ids WITH (security_invoker) AS SELECT id, 'secret' AS k FROM v.notes; CREATE VIEW outer_ids AS SELECT * FROM v.ids;
    CREATE FUNCTION first_key() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT min(k) FROM v.ids); END'`);
  const reads = ['SELECT * FROM v.ids', 'SELECT * FROM outer_ids', 'SELECT first_key()'];
  reads.push('DELETE FROM v.notes WHERE id IN (SELECT id FROM v.ids)', 'COPY (SELECT * FROM v.ids) TO STDOUT');
  const [wire, socket] = [await Wire.connect(servers[0], { user: 'ann' }), await Socket.open(user)];
  await wire.rows(`PREPARE ids AS ${reads[0]}`);
  reads.push('EXECUTE ids');
  for (const sql of reads) await wire.rows(sql);

  await owner.all('REVOKE ALL ON ALL TABLES IN SCHEMA v FROM PUBLIC; GRANT ALL ON v.notes TO PUBLIC');
  await user.fail(reads[0], 'PERMISSION_DENIED');
  await owner.ok('GRANT SELECT ON v.ids TO authenticated');
  for (const sql of reads) await wire.rows(sql);
  socket.subscribe('s', reads[0], {});
  await socket.take(2, 's');
  await owner.ok('REVOKE SELECT ON v.ids FROM authenticated');
  await user.ok('INSERT INTO v.notes VALUES (1)');
  assert.match(JSON.stringify((await socket.take(3, 's'))[2]), /permission denied for view ids/);
  for (const sql of reads) await assert.rejects(wire.rows(sql), /permission denied for view ids/, sql);
  await Promise.all([wire.close(), socket.close()]);

  await owner.all(`CREATE OR REPLACE VIEW v.ids WITH (security_invoker) AS SELECT id, 'new' AS k FROM v.notes; ALTER VIEW v.ids RENAME TO keys;
    CREATE VIEW v.early AS SELECT 1::int AS n;
    ALTER DEFAULT PRIVILEGES IN SCHEMA v REVOKE SELECT ON TABLES FROM PUBLIC;
    CREATE VIEW v.late AS SELECT 1 AS n; CREATE OR REPLACE VIEW v.early AS SELECT 2::int AS n`);
  await copyByDump(servers[0], servers[1], ['ann']);
  await copyByBackup(servers[0], servers[2]);
  await servers[0].restart();
  for (const each of servers) {
    const reader = await each.login('ann');
    assert.deepEqual(await reader.rows("SELECT n, has_table_privilege('v.late', 'select') FROM v.early"), [[2, false]]);
    for (const view of ['v.keys', 'v.late']) await reader.fail(`SELECT * FROM ${view}`, 'PERMISSION_DENIED');
  }
});

test('a script of pg_dump keeps its restrictions', async () => {
  const load = async (name: string) =>
    (
      await admin.exec(`SELECT pg_catalog.set_config('search_path', '', false); SET client_min_messages = warning;
      SET row_security = off; CREATE TABLE ${name} (name TEXT, credits INT);
      CREATE POLICY everyone ON ${name} USING (true);
      GRANT SELECT, UPDATE (name) ON TABLE ${name} TO authenticated`)
    ).join();
  assert.doesNotMatch(await load('public.wallets'), /\b[NE] /);
  await admin.rows(`CREATE SCHEMA vault; CREATE TABLE vault.keys (k TEXT); CREATE TABLE public.audit (k TEXT);
    CREATE POLICY everyone ON public.audit USING (true); CREATE FUNCTION vault.pin() RETURNS int RETURN 1;
    CREATE VIEW public.audits WITH (security_invoker) AS SELECT lower(k), auth.uid() FROM public.audit;
    CREATE VIEW public.api_key WITH (security_invoker) AS SELECT 'secret' AS k;
    CREATE VIEW public.own_wallets WITH (security_invoker = 'true') AS SELECT name FROM public.wallets;
    CREATE VIEW public.all_wallets AS SELECT name FROM public.wallets;
    COMMENT ON EXTENSION pgcrypto IS 'cryptographic functions'`);
  await assert.rejects(admin.rows("COMMENT ON EXTENSION missing IS ''"), /does not exist/);
  await admin.rows(`CREATE VIEW public.pins WITH (security_invoker) AS SELECT vault.pin();
    CREATE VIEW public.keys WITH (security_invoker) AS SELECT k FROM vault.keys;
    GRANT SELECT ON public.all_wallets TO authenticated`);
  await admin.rows('RESET ALL; SET kalam.initial_privileges = off');
  await admin.rows('CREATE TABLE public.unshared (k TEXT); CREATE POLICY everyone ON public.unshared USING (true)');
  await admin.rows('RESET ALL');
  await ann.fail('SELECT * FROM audits', 'PERMISSION_DENIED');
  await admin.rows('ALTER TABLE wallets RENAME name TO label; ALTER TABLE wallets RENAME label TO name');
  await admin.rows('SELECT 1 FROM api_key, pins, keys, all_wallets');
  for (const view of ['api_key', 'pins', 'keys']) {
    await ann.fail(`SELECT * FROM ${view}`, 'PERMISSION_DENIED', /view \w+: the SELECT privilege/);
  }
  await ann.fail('SELECT * FROM all_wallets', 'PERMISSION_DENIED', /could not be imported/);
  // Only a comment marks a view. A string or an identifier neither does so, nor prevents the mark of an import.
  const lookalike = `SELECT '/* kalam: private */' AS "/* kalam: private */"`;
  await admin.rows(`CREATE VIEW lookalike AS ${lookalike}`);
  assert.equal(await ann.value('SELECT * FROM lookalike'), '/* kalam: private */');
  await admin.rows(`SET row_security = off; SELECT pg_catalog.set_config('search_path', '', false);
    CREATE VIEW public.imported AS ${lookalike}`);
  await admin.rows('RESET ALL; GRANT SELECT ON imported TO authenticated');
  await ann.fail('SELECT * FROM imported', 'PERMISSION_DENIED', /could not be imported/);
  await admin.rows('CREATE OR REPLACE VIEW all_wallets WITH (security_invoker) AS SELECT name FROM wallets');
  for (const sql of [
    'GRANT INSERT ON own_wallets TO PUBLIC',
    'GRANT ALL ON own_wallets, own_wallets TO anon, service_role',
    'CREATE OR REPLACE VIEW own_wallets WITH (security_invoker) AS SELECT name FROM wallets',
  ]) {
    await admin.rows(`${sql}; SELECT * FROM own_wallets`);
    await ann.fail('SELECT * FROM own_wallets', 'PERMISSION_DENIED', /view own_wallets: the SELECT privilege/);
  }
  await admin.rows('BEGIN; GRANT SELECT ON TABLE own_wallets, audits TO authenticated; COMMIT');
  await ann.fail('SELECT * FROM audits', 'PERMISSION_DENIED', /table audit/);
  await ann.ok('SELECT 1 FROM own_wallets, all_wallets');
  await ann.fail('SELECT * FROM unshared', 'PERMISSION_DENIED');
  await ann.ok("UPDATE wallets SET name = 'a' WHERE credits = 1");
  await ann.fail('UPDATE wallets SET credits = 9 WHERE true', 'PERMISSION_DENIED', /column "credits"/);
});

test('a REVOKE on the schema auth reports that the built-in functions stay available', async () => {
  await root.all('CREATE NAMESPACE IF NOT EXISTS auth; CREATE FUNCTION auth.own() RETURNS INT RETURN 1');
  await root.fail('REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA auth FROM PUBLIC', undefined, /auth\.uid\(\)/);
  assert.match((await admin.exec('REVOKE USAGE ON SCHEMA auth FROM PUBLIC')).join(), /^N 00000/);
  await ann.fail('SELECT auth.own()', undefined, /permission denied for schema auth/);
  assert.equal(await ann.value('SELECT auth.role()'), 'authenticated');
});
