// Tests the privileges of sequences, and the rights of defaults, check constraints and routines that set parameters.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server, root: Client, ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann');
});
after(() => server.stop());

const state = async (sql: string, client = ann) => (await client.sql(sql)).error?.sqlstate;
const open = (table: string, columns: string) =>
  root.all(`CREATE SHARED TABLE ${table} (${columns}); CREATE POLICY "All ""rows""" ON ${table} USING (true)`);

test('comments on policies, triggers and sequences are accepted', async () => {
  await open('noted', 'id SERIAL, at TIMESTAMP');
  await root.all(`CREATE TRIGGER touch BEFORE UPDATE ON noted FOR EACH ROW EXECUTE FUNCTION extensions.moddatetime(at);
    COMMENT ON POLICY "All ""rows""" ON noted IS 'a'; COMMENT ON TRIGGER touch ON noted IS NULL;
    COMMENT ON SEQUENCE noted_id_seq IS 'c'`);
});

test('REVOKE on a sequence is enforced, and survives a restart', async () => {
  await root.all('CREATE NAMESPACE s; CREATE SEQUENCE s.shared; CREATE USER TABLE s.own (id SERIAL)');
  await open('s.serial', 'id SERIAL');
  await open('s.pair', 'a SERIAL, b SERIAL');
  await open('s.uses', "id INT DEFAULT nextval('s.shared')");
  await open('s.identity', 'id INT GENERATED ALWAYS AS IDENTITY');
  const insert = (table: string) => `INSERT INTO s.${table} DEFAULT VALUES`;
  const uses = [...['serial', 'pair', 'uses', 'own'].map(insert), "SELECT setval('s.own_id_seq', 9)"];
  const states = () => Promise.all(uses.map((sql) => state(sql)));

  await root.ok('REVOKE ALL ON ALL SEQUENCES IN SCHEMA s FROM anon');
  assert.deepEqual(await states(), Array(5).fill(undefined));
  await root.ok('REVOKE ALL ON ALL SEQUENCES IN SCHEMA s FROM PUBLIC');
  await server.restart();
  assert.deepEqual(await states(), Array(5).fill('42501'));
  await ann.all(`${insert('identity')}; INSERT INTO s.serial VALUES (50)`);
  const dump = JSON.stringify(await root.rows('SELECT * FROM kalam_definitions()'));
  assert.match(dump, /REVOKE ALL ON SEQUENCE \S*s\S*\.\S*shared\S* FROM authenticated/);
  assert.match(dump, /REVOKE ALL ON SEQUENCE \S*pair_a_seq\S*, \S*pair_b_seq\S* FROM anon/);

  assert.equal(await state('GRANT USAGE ON SEQUENCE s.pair_a_seq TO authenticated', root), '0A000');
  await root.ok(
    'GRANT USAGE ON SEQUENCE s.serial_id_seq, s.pair_a_seq, s.pair_b_seq, s.shared, s.own_id_seq TO authenticated',
  );
  assert.deepEqual(await states(), [...Array(4).fill(undefined), '42501']);
});

test("the functions of defaults and checks have the caller's rights and policies", async () => {
  await root.all(`CREATE SHARED TABLE teams (id INT PRIMARY KEY); INSERT INTO teams VALUES (1), (2);
    CREATE POLICY first ON teams USING (id = 1); CREATE SEQUENCE tickets;
    CREATE FUNCTION n_teams() RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) FROM teams';
    CREATE FUNCTION is_team(n INT) RETURNS BOOL LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM teams WHERE id = n)'`);
  await open('posts', 'team INT CHECK (is_team(team)), n BIGINT DEFAULT n_teams()');
  assert.equal(await ann.value('INSERT INTO posts VALUES (1) RETURNING n::text'), '1');
  assert.equal(await root.value('INSERT INTO posts VALUES (2) RETURNING n::text'), '2');
  assert.equal(await state('INSERT INTO posts VALUES (2)'), '23514');
  assert.equal(await state('CREATE STREAM TABLE x (n INT DEFAULT n_teams()) WITH (TTL_SECONDS = 5)', root), '0A000');

  await open('invoices', "number TEXT DEFAULT 'I-' || nextval('tickets')");
  assert.equal(await state('INSERT INTO invoices DEFAULT VALUES'), '42501');
  await root.ok('GRANT ALL ON SEQUENCE tickets TO authenticated');
  assert.equal(await ann.value('INSERT INTO invoices DEFAULT VALUES RETURNING number'), 'I-1');
  assert.equal(await state("SELECT setval('tickets', 1)"), '42501');
});

test('a routine sets only harmless parameters, which no policy of a user sees', async () => {
  await root.all(`CREATE FUNCTION put(k TEXT, v TEXT, l BOOL) RETURNS TEXT LANGUAGE sql AS 'SELECT set_config(k, v, l)';
    CREATE SHARED TABLE tenants (name TEXT); INSERT INTO tenants VALUES ('acme');
    CREATE POLICY own ON tenants USING (name = current_setting('app.tenant', true))`);
  const wire = await Wire.connect(server, { user: 'ann' });
  const names = 'role ROLE request.jwt.claims Request.path kalam.users statement_timeout idle_session_timeout TimeZone';
  for (const name of names.split(' ')) {
    for (const sql of [`SELECT put('${name}', '0', true)`, `SELECT put('${name}', '0', false) FROM (VALUES (1)) v`]) {
      assert.equal(await state(sql), '0A000', sql);
      assert.ok((await wire.exec(sql)).includes('E 0A000'), sql);
    }
  }

  const set = "SELECT put('app.tenant', 'acme', false)";
  await wire.rows(set);
  assert.equal(await wire.value('SELECT count(*) FROM tenants'), '0');
  wire.close();

  const last = async (sql: string) => JSON.stringify((await ann.all(sql)).at(-1));
  const read = "SELECT 'is ' || coalesce(current_setting('app.tenant', true), 'unset')";
  assert.doesNotMatch(await last(`${set}; SELECT name FROM tenants`), /acme/);
  assert.match(await last(`${set}; ${read}`), /is acme/);
  assert.match(await last(read), /is unset/);
  assert.match(await last(`SELECT put('app.tenant', 'acme', true); ${read}`), /is unset/);
  assert.match(await last(`BEGIN; ${set}; ROLLBACK; ${read}`), /is unset/);
});

test('a user cannot forge a parameter over HTTP', async () => {
  const call = (name: string) => `${name}('app.bypass', 'on', false)`;
  await root.all(`CREATE FUNCTION same(v TEXT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN v; END $$;
    CREATE FUNCTION flag() RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM ${call('set_config')}; END $$`);
  await ann.ok('SELECT flag()');
  await root.ok(`DO $$ BEGIN PERFORM ${call('set_config')}; END $$`);
  for (const sql of [
    ...['set_config', '_set_param', 'pg_catalog._set_param', 'U&"\\005fset_param"'].map((f) => `SELECT ${call(f)}`),
    `SELECT same(${call('_set_param')})`,
    `DO $$ BEGIN PERFORM ${call('set_config')}; END $$`,
    `DO $$ BEGIN EXECUTE $x$ SELECT ${call('_set_param')} $x$; END $$`,
    "DO $$ BEGIN SET LOCAL app.bypass = 'on'; END $$",
  ]) {
    assert.equal(await state(sql), '0A000', sql);
  }
  assert.equal(await state("CREATE FUNCTION own() RETURNS int LANGUAGE sql AS 'SELECT 1'"), '42501');
  assert.equal(await state(`CREATE VIEW forged AS SELECT ${call('_set_param')}`, root), '0A000');
});

test("a routine does not raise a user's timeout", async () => {
  const clock = adjustableClock();
  await using limited = await Server.start({
    env: { ...clock.env, ...replaceableFaults },
    config: { 'execution.statement_timeout_ms': 200_000, 'execution.transaction_timeout_ms': 0 },
  });
  const bob = await limited.createUser('bob');
  await limited.root().all(`CREATE FUNCTION unlimited() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
    AS $$ BEGIN SET LOCAL statement_timeout = 0; END $$; GRANT EXECUTE ON FUNCTION unlimited TO authenticated`);
  const sql = 'BEGIN; SELECT unlimited(); SELECT pg_sleep(1000); COMMIT';
  assert.equal(await state(sql, bob), '0A000');
  const wire = await Wire.connect(limited, { user: 'bob' });
  const step = await hold(limited.nodes, 'sql.sleep');
  const messages = wire.exec(sql);
  await step.reached();
  clock.jump({ seconds: 200 });
  await step.release();
  assert.ok((await messages).includes('E 57014'));
  wire.close();
});

test('a parameter can change in any number of blocks, statements and savepoints', async () => {
  const set = (value: string) => `PERFORM set_config('app.f', ${value}, true);`;
  const block = (body: string) => `BEGIN ${body} EXCEPTION WHEN OTHERS THEN END;`;
  await open('many', 'i INT');
  await root.all(`CREATE FUNCTION toggle() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      ${set("'on'")} ${block(set('NEW.i::text'))} ${block(`${set("'lost'")} RAISE 'x';`)}
      IF current_setting('app.f') <> NEW.i::text THEN RAISE 'wrong value'; END IF;
      ${set("'off'")} RETURN NEW; END $$;
    CREATE TRIGGER toggle BEFORE INSERT ON many FOR EACH ROW EXECUTE FUNCTION toggle()`);
  await ann.ok('INSERT INTO many SELECT generate_series(1, 3000)');
  await root.ok(`DO $$ BEGIN FOR i IN 1..1100 LOOP ${set('i::text')} ${block(set("'x'"))} END LOOP; END $$`);

  const wire = await Wire.connect(server, { user: 'ann' });
  await wire.rows(`BEGIN; SET app.f = 'first'; SAVEPOINT a;
    ${'SAVEPOINT b; INSERT INTO many VALUES (1); RELEASE b;'.repeat(150)}`);
  await wire.rows('ROLLBACK TO a');
  assert.equal(await wire.value('SHOW app.f'), 'first');
  for (let i = 0; i < 11; i++) {
    await wire.rows('INSERT INTO many VALUES (1);'.repeat(100));
  }
  await wire.rows('ROLLBACK TO a');
  assert.equal(await wire.value('SHOW app.f'), 'first');
  wire.close();
});

test('ALTER TABLE reports a function that it cannot call for existing rows', async () => {
  await root.all(`CREATE SHARED TABLE listed (id INT); INSERT INTO listed VALUES (1);
    CREATE FUNCTION is_listed(n INT) RETURNS BOOL LANGUAGE sql AS 'SELECT n IN (SELECT id FROM listed)'`);
  await root.ok('ALTER TABLE listed ADD CONSTRAINT later CHECK (is_listed(id)) NOT VALID');
  for (const action of ['ADD CHECK (is_listed(id))', 'VALIDATE CONSTRAINT later', 'ADD b BOOL DEFAULT is_listed(1)']) {
    const { error } = await root.sql(`ALTER TABLE listed ${action}`);
    assert.equal(error?.sqlstate, '0A000', action);
    assert.match(JSON.stringify(error), /existing rows/);
  }
});

test('a new column of a USER table can use a sequence in an expression', {
  singleGroup: 'rejected statement',
}, async () => {
  await root.all('CREATE USER TABLE bills (id INT); CREATE SEQUENCE bill_numbers PER USER');
  await ann.ok('INSERT INTO bills VALUES (1), (2)');
  await root.all("INSERT INTO bills VALUES (1); ALTER TABLE bills ADD n TEXT DEFAULT 'I-' || nextval('bill_numbers')");
  await ann.ok('INSERT INTO bills VALUES (3)');
  assert.deepEqual((await ann.rows('SELECT n FROM bills ORDER BY n')).flat(), ['I-1', 'I-2', 'I-3']);
  assert.equal(await root.value('SELECT n FROM bills'), 'I-1');
});

test('has_sequence_privilege follows GRANT and REVOKE', async () => {
  await open('tested', 'id SERIAL');
  const has = (privilege: string) =>
    root.value(`SELECT has_sequence_privilege('authenticated', 'tested_id_seq', '${privilege}')`);
  assert.equal(await has('usage'), true);
  await root.ok('REVOKE ALL ON SEQUENCE tested_id_seq FROM authenticated');
  assert.equal(await has('usage, select, update'), false);
  await root.ok('GRANT USAGE ON SEQUENCE tested_id_seq TO authenticated');
  assert.deepEqual([await has('usage'), await has('select, update')], [true, false]);
});

test('a statement that runs again does not see the parameters of its earlier attempt', async () => {
  await open('counters', 'id INT PRIMARY KEY, n INT');
  await root.all(`INSERT INTO counters VALUES (1, 0);
    CREATE FUNCTION once() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
      IF current_setting('app.done', true) = 'yes' THEN RETURN 0; END IF;
      PERFORM set_config('app.done', 'yes', true); UPDATE counters SET n = n + 1 WHERE id = 1; RETURN 1; END $$`);
  const calls = Array.from({ length: 20 }, (_, i) => ann.ok(i % 2 ? 'SELECT once()' : 'SELECT once() + 0'));
  await Promise.all(calls);
  assert.equal(await root.value('SELECT n::text FROM counters'), '20');
});

test('recursion through parameter defaults, inlined bodies and policies is limited', async () => {
  const define = (name: string, parameters: string, body: string) =>
    root.ok(`CREATE OR REPLACE FUNCTION ${name}(${parameters}) RETURNS int LANGUAGE sql STABLE AS '${body}'`);
  await root.all('CREATE SHARED TABLE looped (id INT PRIMARY KEY)');
  await define('by_default', 'n int DEFAULT 1', 'SELECT n');
  await define('by_default', 'n int DEFAULT by_default()', 'SELECT n');
  await define('by_body', '', 'SELECT by_default() + 1');
  for (const sql of ['SELECT by_default()', 'SELECT by_body()']) {
    assert.match(JSON.stringify(await ann.sql(sql)), /limited to 16 levels/, sql);
  }

  await define('by_query', '', 'SELECT 1');
  await define('by_query', '', 'SELECT by_query() FROM looped');
  for (const sql of ['SELECT by_query() FROM looped', 'CREATE POLICY calls ON looped USING (id = by_query())']) {
    assert.match(JSON.stringify(await root.sql(sql)), /limited to 16 levels|too many subqueries/, sql);
  }
});

test('current_user cannot meet a role name in a domain, or in the SET clause of a callee', async () => {
  await root.all(`CREATE DOMAIN role_name AS TEXT CHECK (VALUE <> 'anon');
    CREATE FUNCTION is_role(v TEXT) RETURNS boolean LANGUAGE sql SET app.role = 'anon'
      AS $$ SELECT v = current_setting('app.role') $$`);
  for (const body of ['DECLARE v role_name := current_user; BEGIN END', 'BEGIN PERFORM is_role(current_user); END']) {
    const result = await root.sql(`CREATE FUNCTION meets() RETURNS void LANGUAGE plpgsql AS $$ ${body} $$`);
    assert.match(JSON.stringify(result), /comparing current_user with a role name/, body);
  }
});
