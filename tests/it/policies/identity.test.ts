// Tests the caller's database role, UUID and metadata, as guards that were written for Supabase use them.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';
import { Socket, type Batch } from '../lib/ws.js';

const [ANN, BEN] = ['a', 'b'].map((last) => `00000000-0000-4000-8000-00000000000${last}`);
const text = async (client: Client | Wire, sql: string) => (await client.rows(sql)).join(' ');
const plpgsql = (header: string, body: string) =>
  `CREATE OR REPLACE FUNCTION ${header} LANGUAGE plpgsql AS $$ ${body} $$`;

async function liveIds(client: Client, sql: string): Promise<string> {
  const socket = await Socket.open(client);
  socket.subscribe('s', sql, {});
  const batch = (await socket.take(2, 's'))[1] as Batch;
  socket.drop();
  return batch.rows.map((row) => row.id).join(' ');
}

/** Conditions that are true for users, and false for backends and owners. */
const IS_CLIENT = [
  "current_user = 'authenticated'",
  "'authenticated'::name = user",
  "current_role::text IN ('anon', 'authenticated', 'other')",
  "current_user NOT IN ('postgres', 'service_role', 'supabase_admin')",
  "current_user = ANY (ARRAY['anon', 'authenticated'])",
  "current_user <> ALL ('{postgres,service_role}')",
  "current_user IS NOT DISTINCT FROM 'authenticated'",
  "(CASE current_user WHEN 'anon' THEN true WHEN 'authenticated' THEN true ELSE false END)",
  "nullif(current_user, 'authenticated') IS NULL",
  "upper(coalesce(current_user, '')) = 'AUTHENTICATED'",
  "(SELECT current_user) = 'authenticated'",
  "ARRAY['authenticated'] @> ARRAY[current_user::text]",
];

/** Conditions that are true for the owner of a room, and false for other users. */
const IS_OWNER = [
  'owner = auth.uid()',
  'NOT (owner <> (SELECT auth.uid()))',
  'auth.uid() IN (owner, owner)',
  'owner IN (auth.uid(), auth.uid())',
  'owner IN (SELECT auth.uid())',
  'auth.uid() = ANY (members)',
  'owner = ANY (ARRAY[auth.uid()])',
  'members @> ARRAY[auth.uid()]',
  'members = ARRAY[auth.uid()]',
  '(owner, 1) = (auth.uid(), 1)',
  `owner = coalesce(auth.uid(), '${BEN}')`,
  'owner = CASE WHEN id > 0 THEN auth.uid() END',
  'CASE auth.uid() WHEN owner THEN true ELSE false END',
  'EXISTS (WITH me AS MATERIALIZED (SELECT auth.uid() AS uid) SELECT FROM me WHERE uid = owner)',
];

for (const executor of ['native', 'duckdb']) {
  describe(executor, () => {
    let server: Server;
    let root: Client, ann: Client, ben: Client, mallory: Client, twin: Client, backend: Client;
    before(async () => {
      server = await Server.start({ config: { 'execution.executor': executor } });
      root = server.root();
      ann = await server.createUser(ANN);
      ben = await server.createUser(BEN);
      twin = await server.createUser(ANN.toUpperCase());
      mallory = await server.createUser('mallory');
      backend = await server.createUser('backend', 'service');
      await root.all(`
        CREATE SHARED TABLE rooms (id INT PRIMARY KEY, owner UUID DEFAULT auth.uid(), members UUID[], plan TEXT);
        CREATE INDEX ON rooms (owner);
        CREATE POLICY open ON rooms USING (true);
        INSERT INTO rooms VALUES (1, '${ANN}', '{${ANN}}', 'authenticated');
        CREATE SHARED TABLE guarded (id INT PRIMARY KEY, flag BOOLEAN);
        CREATE POLICY guard ON guarded USING (true);
        INSERT INTO guarded VALUES (1, NULL)`);
    });
    after(() => server.stop());

    test('current_user is the role in comparisons with role names', async () => {
      await root.ok(plpgsql('note() RETURNS trigger', 'BEGIN RETURN NEW; END'));
      await root.ok('CREATE TRIGGER note BEFORE UPDATE ON guarded FOR EACH ROW EXECUTE FUNCTION note()');
      for (const is of IS_CLIENT) {
        const query = `RETURNS boolean STABLE LANGUAGE sql AS $$ SELECT ${is} FROM rooms WHERE id = 1 $$`;
        const branch = `BEGIN IF ${is} THEN RETURN true; END IF; RETURN false; END`;
        await root.all(`
          CREATE OR REPLACE FUNCTION inlined() ${query};
          CREATE OR REPLACE FUNCTION inlined_definer() ${query} SECURITY DEFINER;
          ${plpgsql('interpreted() RETURNS boolean', branch)};
          ${plpgsql('definer() RETURNS boolean SECURITY DEFINER', 'BEGIN RETURN interpreted(); END')};
          ${plpgsql('note() RETURNS trigger', `BEGIN NEW.flag := ${is}; RETURN NEW; END`)};
          GRANT EXECUTE ON FUNCTION inlined_definer, definer TO PUBLIC;
          ALTER POLICY guard ON guarded USING (${is} AND inlined() AND NOT inlined_definer())`);
        for (const client of [ann, backend, root]) {
          const want = client === ann;
          assert.equal(await client.value(`SELECT bool_and(${is}) FROM rooms`), want, is);
          assert.equal(await client.value('UPDATE guarded SET flag = NULL WHERE id = 1 RETURNING flag'), want, is);
          const calls = await text(client, 'SELECT inlined(), interpreted(), inlined_definer(), definer()');
          assert.equal(calls, `${want},${want},false,false`, is);
        }
        assert.equal(await liveIds(ann, `SELECT id FROM guarded WHERE ${is}`), '1', is);
      }
    });

    test('a trigger has the role of the function that fires it, and a WHEN condition has the same', async () => {
      const update = 'UPDATE guarded SET flag = NULL WHERE id = 1 RETURNING flag';
      const body = "BEGIN NEW.flag := current_user = 'postgres'; RETURN NEW; END";
      await root.all(`${plpgsql('note() RETURNS trigger', body)};
        CREATE FUNCTION touch() RETURNS boolean LANGUAGE sql SECURITY DEFINER AS $$ ${update} $$;
        GRANT EXECUTE ON FUNCTION touch TO PUBLIC`);
      assert.deepEqual([await ann.value('SELECT touch()'), await ann.value(update)], [true, false]);
      await root.all(`${plpgsql('note() RETURNS trigger SECURITY DEFINER', body)};
        CREATE OR REPLACE TRIGGER note BEFORE UPDATE ON guarded FOR EACH ROW
          WHEN (current_user = 'authenticated') EXECUTE FUNCTION note()`);
      assert.deepEqual([await ann.value('SELECT touch()'), await ann.value(update)], [null, true]);
    });

    test('ids, logins and settings keep their meanings', async () => {
      const sql = `SELECT current_user IN ('mallory', 'postgres'), session_user = 'authenticator', plan = current_user,
        current_setting('role', true) = 'authenticated', current_user IN (VALUES ('authenticated')) FROM rooms`;
      const roles = `SELECT current_user = session_user,
        current_user = auth.role(), "current_user"() = 'authenticated'`;
      assert.deepEqual([await text(ann, roles), await text(root, roles)], ['false,true,true', 'true,false,false']);
      assert.equal(await text(mallory, sql), 'true,true,false,true,true');
      assert.equal(await text(ann, sql), 'false,true,false,true,true');
      assert.equal(await text(root, sql), 'true,false,false,false,false');
      assert.equal(await text(root, `EXECUTE AS USER '${ANN}' (${sql})`), await text(ann, sql));
      const body = "BEGIN CASE current_user WHEN 'anon', 'authenticated' THEN RETURN 1; ELSE RETURN 2; END CASE; END";
      await root.ok(plpgsql('branch() RETURNS int', body));
      assert.deepEqual([await ann.value('SELECT branch()'), await root.value('SELECT branch()')], [1, 2]);
      await root.fail('CREATE USER service_role', undefined, /reserved/);
      await server.createUser('postgres', 'dba');
      await root.fail('ALTER USER postgres SET ROLE user', undefined, /reserved/);
    });

    test('indirect comparisons with role names are rejected', async () => {
      await root.all(`CREATE FUNCTION is_me(who text) RETURNS boolean RETURN current_user = who;
        CREATE FUNCTION me() RETURNS text RETURN current_user`);
      for (const sql of [
        plpgsql('f() RETURNS boolean', "DECLARE r text := current_user; BEGIN RETURN r = 'anon'; END"),
        plpgsql('f() RETURNS boolean', "DECLARE r text[] := '{anon}'; BEGIN RETURN current_user = ANY (r); END"),
        plpgsql('f() RETURNS boolean', "BEGIN RETURN is_me('authenticated'); END"),
        "CREATE POLICY p ON rooms USING (me() <> 'authenticated')",
        "CREATE VIEW v AS SELECT (current_user, 1) = ('anon', 1) AS guest",
        "CREATE POLICY p ON rooms USING (current_user = ANY (string_to_array('anon,authenticated', ',')))",
        plpgsql('f(OUT b boolean)', "BEGIN EXECUTE 'SELECT current_user = $1' INTO b USING 'anon'; END"),
        "SELECT current_user LIKE 'supabase%'",
        "DO $$ DECLARE r text := current_user; BEGIN IF r = 'anon' THEN RAISE 'denied'; END IF; END $$",
        "ALLOW STATEMENT s AS $$ WITH me AS (SELECT current_user AS r) SELECT 1 FROM me WHERE r <> 'anon' $$",
        "ALLOW STATEMENT s AS $$ DELETE FROM rooms WHERE NOT is_me('authenticated') $$",
        "CREATE POLICY p ON rooms USING (current_user <> 'an' || 'on')",
        "CREATE POLICY p ON rooms USING (NOT is_me(concat('supabase_', plan)))",
        plpgsql('f() RETURNS boolean', "DECLARE r text := format('service_%s', 1); BEGIN RETURN user = r; END"),
      ]) {
        await root.fail(sql, undefined, /current_user.* role/);
      }
      await root.ok("CREATE POLICY p ON rooms USING (plan = current_user AND plan <> 'anon')");
      await root.ok(`CREATE POLICY r ON rooms
        USING (plan = 'post:' || current_user OR is_me(auth.jwt() -> 'app_metadata' ->> 'role'))`);
      await ann.ok("DO $$ BEGIN IF current_user <> 'authenticated' THEN RAISE 'denied'; END IF; END $$");
      await root.ok("CREATE POLICY q ON rooms USING (is_me(current_user) AND auth.role() = 'authenticated')");
    });

    test('current_user cannot meet the claimed role indirectly, or a role name in a default', async () => {
      const guard = (variables: string, condition: string) =>
        plpgsql('f() RETURNS boolean', `DECLARE ${variables}; BEGIN RETURN ${condition}; END`);
      await root.all(`CREATE FUNCTION guest() RETURNS text RETURN 'x';
        CREATE TABLE trail (who TEXT DEFAULT current_user, kind TEXT DEFAULT 'anon',
          ok BOOLEAN DEFAULT (current_user <> guest()))`);
      for (const sql of [
        guard('r text := auth.role()', 'current_user = r'),
        guard("r text := auth.jwt() ->> 'role'", 'current_user = r'),
        guard("c jsonb := auth.jwt(); r text := c ->> 'role'", 'current_user = r'),
        guard("c jsonb := current_setting('request.jwt.claims'); r text := c #>> '{role}'", 'is_me(r)'),
        guard("r text := jsonb_extract_path_text(auth.jwt(), 'role')", 'current_user = r'),
        guard("r text := auth.jwt() -> 'role' #>> '{}'", 'current_user = r'),
        guard('u text := current_user', 'u = auth.role()'),
        guard('u text := current_user; r text := auth.role()', 'u = r'),
        "SELECT current_user = coalesce(auth.role(), '')",
        "ALTER TABLE trail ALTER ok SET DEFAULT is_me('anon')",
        "CREATE DOMAIN is_guest AS boolean DEFAULT ((current_user, 1) = ('anon', 1))",
        "CREATE DOMAIN members_only AS int CHECK ((current_user, VALUE) <> ('anon', 1))",
        "CREATE OR REPLACE FUNCTION guest() RETURNS text RETURN 'anon'",
      ]) {
        await root.fail(sql, undefined, /current_user.* role/);
      }
      await root.ok(guard('claims jsonb := auth.jwt()', "current_user = claims ->> 'role'"));
      await ann.fail('SELECT f()', undefined, /current_user.* role/);
      for (const body of [
        'IF NEW.who <> NEW.kind THEN INSERT INTO trail VALUES (current_user, auth.role()); END IF',
        'IF NEW.ok <> OLD.ok THEN NEW.who := current_user; NEW.kind := auth.role(); END IF',
        "NEW.kind := auth.role(); NEW.ok := current_user = 'postgres' OR NEW.kind = 'service_role'",
      ]) {
        await root.ok(plpgsql('audit() RETURNS trigger', `BEGIN ${body}; RETURN NEW; END`));
      }
    });

    test('a later function cannot bring a role name to an existing comparison', async () => {
      const define = (name: string, value: string) =>
        `CREATE OR REPLACE FUNCTION ${name}() RETURNS text RETURN '${value}'`;
      await root.all(`${define('banned', 'nobody')}; CREATE FUNCTION relay() RETURNS text RETURN banned();
        CREATE POLICY later ON rooms USING (current_user <> relay() AND false)`);
      await root.ok(plpgsql('early() RETURNS boolean', 'BEGIN RETURN current_user = late(); END'));
      await root.fail(define('banned', 'anon'), undefined, /policy "later" calls.*current_user/);
      await root.fail(define('late', 'anon'), undefined, /function "early" calls.*current_user/);
      await root.ok(define('ban', 'anon'));
      await root.fail('ALTER FUNCTION ban() RENAME TO late', undefined, /function "early" calls/);
      await root.all(`${define('late', 'ann')}; DROP POLICY later ON rooms`);
    });

    test('auth.uid() can be compared with UUIDs, and fails for an id that is not a lowercase UUID', async () => {
      for (const is of IS_OWNER) {
        for (const client of [mallory, twin]) {
          await client.fail(`SELECT bool_and(${is}) FROM rooms`, undefined, /current_user_id\(\)/);
        }
        for (const client of [ann, ben]) {
          assert.equal(await client.value(`SELECT bool_and(${is}) FROM rooms`), client === ann, is);
          assert.equal(await liveIds(client, `SELECT id FROM rooms WHERE ${is}`), client === ann ? '1' : '', is);
        }
      }
      assert.match(await text(root, 'EXPLAIN SELECT id FROM rooms WHERE owner = auth.uid()'), /rooms_owner_idx/);
    });

    test('auth.uid() is a UUID value, which is NULL for a backend', async () => {
      await root.all(`${plpgsql('held() RETURNS uuid', 'DECLARE u uuid := auth.uid(); BEGIN RETURN u; END')};
        ${plpgsql('queried() RETURNS uuid', 'DECLARE u uuid; BEGIN SELECT auth.uid() INTO u LIMIT 1; RETURN u; END')};
        ${plpgsql('listed() RETURNS uuid', 'DECLARE u uuid[] := ARRAY[auth.uid()]; BEGIN RETURN u[1]; END')};
        CREATE FUNCTION head(list uuid[]) RETURNS uuid RETURN list[1];
        CREATE USER TABLE notes (owner UUID DEFAULT auth.uid(), readers UUID[]);
        CREATE USER TABLE lists (readers UUID[] DEFAULT ARRAY[auth.uid()])`);
      for (const sql of [
        'SELECT auth.uid()',
        'SELECT auth.uid()::text',
        'SELECT held()',
        'SELECT listed()',
        'INSERT INTO notes (owner) SELECT DISTINCT auth.uid() FROM rooms ORDER BY 1 RETURNING owner',
        'SELECT queried()',
        'SELECT head(ARRAY[auth.uid()])',
        'SELECT coalesce(NULL::uuid, auth.uid())',
        `SELECT nullif(auth.uid(), '${BEN}'::uuid)`,
        'SELECT (array_append(members, auth.uid()))[2] FROM rooms',
        'SELECT (members || auth.uid())[2] FROM rooms',
        'SELECT (ARRAY[owner, auth.uid()])[2] FROM rooms',
        'SELECT auth.uid() UNION SELECT owner FROM rooms WHERE id = 0',
        'INSERT INTO notes DEFAULT VALUES RETURNING owner',
        'INSERT INTO notes (owner) VALUES (auth.uid()) RETURNING owner',
        'INSERT INTO notes (owner) SELECT auth.uid() FROM rooms RETURNING owner',
        'INSERT INTO notes VALUES (NULL, ARRAY[auth.uid()]) RETURNING readers[1]',
        'INSERT INTO lists DEFAULT VALUES RETURNING readers[1]',
        'UPDATE rooms SET owner = auth.uid() WHERE id = 1 RETURNING owner',
        'UPDATE rooms SET members = ARRAY[auth.uid()] WHERE id = 1 RETURNING members[1]',
      ]) {
        assert.deepEqual([await backend.value(sql), await ann.value(sql)], [null, ANN], sql);
        await twin.fail(sql, undefined, /not a lowercase UUID/);
      }
      for (const sql of ['auth.uid() IS NULL', 'auth.uid() IS NOT DISTINCT FROM NULL', 'count(auth.uid()) = 0']) {
        assert.deepEqual([await backend.value(`SELECT ${sql}`), await ann.value(`SELECT ${sql}`)], [true, false], sql);
        await mallory.fail(`SELECT ${sql}`, undefined, /not a lowercase UUID/);
      }
      await ann.fail('SELECT id FROM rooms WHERE plan = auth.uid()', undefined, /operator does not exist/);
    });

    test('current_user cannot meet a role name in a constraint, or through a view or namesake', async () => {
      const define = (name: string, value: string) =>
        `CREATE OR REPLACE FUNCTION ${name} RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT (${value})::text $$`;
      await root.all(`CREATE SCHEMA v; CREATE SCHEMA w; ${define('v.client()', "'authenticated'")};
        ${define('v.banned()', "'x'")}; CREATE TABLE v.checked (n INT, CHECK (current_user <> v.banned()));
        CREATE VIEW v.clients AS SELECT 'authenticated' AS r; CREATE VIEW v.myself AS SELECT current_user AS u;
        CREATE VIEW v.later AS SELECT 'x' AS r; CREATE VIEW v.nested AS SELECT r FROM v.later;
        ${define('v.is_listed()', 'current_user IN (SELECT r FROM v.nested)')};
        ${define('v.side()', 'current_user')}; ${define('v.side(n int)', "'x'")}; ${define('w.side()', "'x'")};
        ${define('v.compare()', 'v.side() IN (v.side(1), w.side())')}`);
      for (const sql of [
        'CREATE TABLE v.rejected (n INT CHECK (current_user <> v.client()))',
        'ALTER TABLE v.checked ADD CHECK (current_user <> v.client())',
        define('v.banned()', "'authenticated'"),
        define('v.rejected()', 'current_user IN (SELECT r FROM v.clients)'),
        define('v.rejected()', "SELECT u = 'authenticated' FROM v.myself"),
        "CREATE OR REPLACE VIEW v.later AS SELECT 'authenticated' AS r",
        define('v.side(n int)', "'authenticated'"),
        define('w.side()', "'authenticated'"),
      ]) {
        await root.fail(sql, undefined, /comparing current_user with a role name/);
      }
      await root.ok(define('v.side()', "'authenticated'"));

      for (const claim of [
        "auth.jwt() ->> 'role'::text",
        "(SELECT auth.jwt()) #>> '{role}'",
        "coalesce(current_setting('request.jwt.claims', true), '{}')::jsonb ->> 'role'",
        "current_setting('request.jwt.claim.role', true)",
      ]) {
        assert.equal(await text(ann, `SELECT ${claim}, current_user = ${claim}`), 'authenticated,true', claim);
      }
    });

    test('auth.jwt() follows every committed change of the metadata', async () => {
      const level = "auth.jwt() -> 'app_metadata' ->> 'level'";
      const set = (n: string) =>
        `UPDATE auth.users SET raw_app_meta_data = jsonb_build_object('level', ${n}) WHERE id = '${ANN}'`;
      await root.ok('GRANT SELECT ON auth.users TO service_role');
      await root.all(`CREATE SHARED TABLE levels (id INT PRIMARY KEY);
        ${plpgsql('promote() RETURNS trigger', `BEGIN ${set('NEW.id')}; RETURN NEW; END`)};
        CREATE TRIGGER promote AFTER INSERT ON levels FOR EACH ROW EXECUTE FUNCTION promote();
        ALTER POLICY guard ON guarded USING (${level} IS NULL)`);
      const socket = await Socket.open(ann);
      socket.subscribe('s', 'SELECT id FROM guarded', {});
      assert.equal(((await socket.take(2, 's'))[1] as Batch).rows.length, 1);

      const admin = await Wire.connect(server, { user: 'backend' });
      const changes = [
        () => root.ok(set('0')),
        () => root.all(`BEGIN; ${set('1')}; COMMIT`),
        () => root.ok('INSERT INTO levels VALUES (2)'),
        () => root.post('/v1/api/copy?sql=COPY levels FROM STDIN', '3\n'),
        () => admin.rows(`BEGIN; ${set('4')}`).then(() => admin.rows('COMMIT')),
      ];
      for (const [i, change] of changes.entries()) {
        await change();
        assert.equal(await ann.value(`SELECT ${level}`), String(i));
      }
      assert.deepEqual(((await socket.take(4, 's'))[3] as Batch).rows, []);

      await root.all(`BEGIN; ${set('9')}; ROLLBACK`);
      await root.fail(set("repeat('x', 4000)"), undefined, /users_raw_app_meta_data_size/);
      await root.ok(`ALTER USER '${ANN}' SET EMAIL 'ann@example.org'`);
      await root.ok(`UPDATE auth.users SET raw_user_meta_data = '{"name": "Ann"}' WHERE true`);
      const wire = await Wire.connect(server, { user: ANN });
      assert.equal(await text(wire, `SELECT ${level}, auth.jwt() #>> '{user_metadata,name}'`), '4,Ann');
      await root.ok(`UPDATE auth.users SET raw_user_meta_data = '{"name": "Anna"}' WHERE true`);
      assert.equal(await text(wire, "SELECT auth.jwt() #>> '{user_metadata,name}'"), 'Ann');
      await root.ok(set('5'));
      await assert.rejects(wire.rows('SELECT 1'), /app_metadata was changed/);
      socket.drop();
      admin.close();
      wire.close();
    });
  });
}
