// Tests auth.users: its creation, every way in which an account changes, permissions, erasure, restores and dumps.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { randomBytes, randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { mib, SmallDisk, withoutSmallDisks } from '../lib/disks.js';
import { filesWith } from '../lib/files.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Postgres, pgBin } from '../lib/pg.js';
import { FakeProvider, now, tokenClient } from '../lib/providers.js';
import { eventually, sleep } from '../lib/random.js';
import { cleanEnv, cliBinary, makeStorageDir, Server, type StartOptions } from '../lib/server.js';
import { authFails, authOk, bearer, callAuth, clientOf, lastToken } from '../lib/signup.js';
import { test } from '../lib/test.js';
import { run as extended, sync, Wire } from '../lib/wire.js';

const SCHEMA = `
  create table profiles (
    id uuid references auth.users on delete cascade not null primary key,
    name text check (name <> 'bad'), email text, creator uuid default auth.uid());
  alter table profiles enable row level security;
  create policy own on profiles using (id = auth.uid());
  create table teams (id bigserial primary key, owner uuid references auth.users (id) on delete set null)
    with (user_writes = '1 per day');
  create table members (
    team bigint references teams on delete cascade, member uuid references profiles on delete cascade);
  create table events (id uuid, what text);
  create view known with (security_invoker) as select id from profiles;
  create function add_member() returns trigger language plpgsql as $$
    begin insert into public.members values (new.id, new.owner); return new; end $$;
  create trigger add_member after insert on teams for each row execute function add_member();
  create function on_user() returns trigger language plpgsql security definer set search_path = '' as $$
    begin
      insert into public.profiles (id, name, email) values (new.id, new.raw_user_meta_data->>'full_name', new.email);
      insert into public.teams (owner) select id from public.known where id = new.id;
      return new;
    end $$;
  create trigger on_user after insert on auth.users for each row execute procedure on_user();
  create function note() returns trigger language plpgsql security definer as $$
    begin
      if new.email like 'bad@%' then raise exception 'secret reason'; end if;
      insert into events values (new.id, tg_argv[0]);
      return new;
    end $$;
  create trigger a after update of email on auth.users for each row execute function note('email');
  create trigger b after update of raw_user_meta_data, deleted_at on auth.users
    for each row execute function note('data')`;
const password = 'Long-Enough-7!';
const OPEN = { 'auth.allow_signup': true, 'auth.allow_anonymous': true, 'auth.confirm_email': false };

let server: Server, root: Client, provider: FakeProvider;
before(async () => {
  provider = await FakeProvider.start();
  const providers = { ...provider.settings('p'), 'oauth.providers.p.uuid_ids': true };
  server = await Server.start({
    config: { ...OPEN, 'auth.confirm_email': true, 'execution.writers': 2, ...providers },
  });
  root = server.root();
  await root.all(`BEGIN; ${SCHEMA}; COMMIT`);
});
after(() => server.stop());

async function start(t: TestContext, options: StartOptions = {}) {
  const started = await Server.start({ config: OPEN, ...options });
  t.after(() => started.stop());
  return started;
}
const confirm = async (email: string, headers = {}) =>
  callAuth(server, 'confirm', { token: await lastToken(server, email), password }, headers);
async function signUp(email: string, data?: object, headers = {}) {
  await authOk(server, 'signup', { email, data }, headers);
  const session = await confirm(email, headers);
  assert.equal(session.http, 200, session.message);
  return { id: session.user.id, sql: clientOf(server, session), headers: bearer(session.access_token) };
}
const rowOf = async (id: string, columns: string) =>
  (await root.rows(`SELECT ${columns} FROM auth.users WHERE id = $1`, [id]))[0];
const eventsOf = async (id: string) =>
  (await root.rows('SELECT what FROM events WHERE id = $1 ORDER BY _seq', [id])).flat();
const count = async (by: Client, from: string) => Number(await by.value(`SELECT count(*) FROM ${from}`));
const stateOf = async (by: Client, sql: string) => (await by.fail(sql)).sqlstate;
async function runJob(by: Client, sql: string) {
  const job = await awaitJob(by, jobOf(await by.message(sql))!, 90_000);
  assert.equal(job.status, 'completed', JSON.stringify(job));
}
const findWord = (at: Server, word: string) => filesWith(at.dataDir, (content) => content.includes(word));
/** Asserts that exactly the accounts with a UUID have a row, a profile and a team. */
async function assertComplete(by: Client) {
  const ids = (await by.rows('SELECT user_id FROM system.users WHERE length(user_id) = 36')).flat().sort();
  for (const query of ['id FROM auth.users', 'id FROM profiles', 'member FROM members']) {
    assert.deepEqual((await by.rows(`SELECT ${query}`)).flat().sort(), ids, query);
  }
  return ids;
}

test('a confirmed sign-up creates its profile with the metadata, and a failing trigger rejects it', async () => {
  const ann = await signUp('ann@example.org', { full_name: 'Ann' });
  await signUp('ben@example.org');
  assert.deepEqual(await ann.sql.rows('SELECT name, email, creator FROM profiles'), [['Ann', 'ann@example.org', null]]);
  assert.deepEqual(
    await rowOf(ann.id, "raw_app_meta_data->>'provider', is_anonymous, email_confirmed_at = created_at, deleted_at"),
    ['email', false, true, null],
  );

  await authOk(server, 'signup', { email: 'eve@example.org', data: { full_name: 'bad' } });
  const rejected = await confirm('eve@example.org');
  assert.deepEqual([rejected.http, rejected.error], [403, 'signup_rejected']);
  assert.doesNotMatch(rejected.message!, /profiles/);
  await eventually(() => assert.match(server.log(), /profiles_name_check/));
  for (const data of [[], 'x', { a: 'x'.repeat(4096) }, { a: '\u0000' }]) {
    await authFails(callAuth(server, 'signup', { email: 'eve@example.org', data }), 400, 'invalid_input');
  }
  await assertComplete(root);
});

test('an anonymous user keeps the row through a sign-up, a new address and new metadata', async () => {
  const guest = await authOk(server, 'anonymous');
  const { id } = guest.user;
  const headers = bearer(guest.access_token);
  const update = (data: object) => callAuth(server, 'metadata', { data }, headers);
  const state = "email, is_anonymous, email_confirmed_at IS NOT NULL, raw_app_meta_data->>'provider'";
  assert.deepEqual(await rowOf(id, state), [null, true, false, null]);
  await update({ theme: 'dark', 'a"\n,b': 1 });
  await signUp('cy@example.org', { full_name: 'Cy' }, headers);
  assert.deepEqual(await rowOf(id, state), ['cy@example.org', false, true, 'email']);

  const merged = { full_name: 'Cy', theme: 'dark', list: [null] };
  assert.deepEqual(await update({ 'a"\n,b': null, list: [null] }), { http: 200, data: merged });
  await authFails(update({ more: 'x'.repeat(4070) }), 400, 'invalid_input');
  for (const [email, status] of [['bad@example.org', 403] as const, ['cy2@example.org', 200] as const]) {
    await authOk(server, 'email', { email, password }, headers);
    const token = await lastToken(server, email);
    assert.equal((await callAuth(server, 'email/confirm', { token }, headers)).http, status);
    assert.deepEqual(await rowOf(id, 'email'), [await clientOf(server, guest).value('SELECT auth.email()')]);
  }
  assert.deepEqual(await eventsOf(id), ['data', 'email', 'data', 'data', 'email']);
});

test('SQL creates, changes, drops and restores rows, and only the first two fire triggers', async () => {
  const id = randomUUID();
  await root.all(`CREATE USER '${id}' EMAIL 'dee@example.org'; CREATE USER IF NOT EXISTS '${id}';
    CREATE USER '${id.toUpperCase()}x'; ALTER USER '${id}' SET PASSWORD '${password}';
    ALTER USER '${id}' SET EMAIL 'dee2@example.org'`);
  await root.fail(`ALTER USER '${id}' SET EMAIL 'bad@example.org'`, undefined, /secret reason/);
  await root.fail(`CREATE USER '${randomUUID()}' EMAIL 'dee2@example.org'`, undefined, /already has this email/);

  const { access_token } = await authOk(server, 'login', { user: id, password });
  await authOk(server, 'delete', { password }, bearer(access_token));
  assert.deepEqual(await rowOf(id, 'email, deleted_at IS NOT NULL'), ['dee2@example.org', true]);
  await root.all(`CREATE USER 'other' EMAIL 'dee2@example.org'; RESTORE USER '${id}'`);
  assert.deepEqual(await rowOf(id, 'email, deleted_at'), [null, null]);
  assert.deepEqual(await eventsOf(id), ['email']);
  await assertComplete(root);
});

test('concurrent first requests of an identity provider create one row with a derived UUID', async () => {
  const as = (email: string, iat = now()) => tokenClient(server, provider.token('fay', { email, iat }));
  const ids = await Promise.all(
    [1, 2, 3, 4].map((i) => as('fay@example.org', now() - 9 - i).value('SELECT auth.uid()')),
  );
  assert.equal(new Set(ids).size, 1);
  await as('fay2@example.org', now() + 2).ok('SELECT 1');
  assert.deepEqual(await rowOf(String(ids[0]), "email, raw_app_meta_data->>'provider'"), ['fay2@example.org', 'oidc']);
  await assertComplete(root);
});

test('users cannot read the table, and nobody can change more than its metadata', async () => {
  const gil = await signUp('gil@example.org');
  const service = await server.createUser('backend', 'service');
  await root.all(`CREATE USER 'tenant' WITH PASSWORD '${password}' ROLE service FOR 'x%';
    GRANT ALL ON auth.users TO authenticated; CREATE VIEW addresses AS SELECT email FROM auth.users;
    CREATE FUNCTION promote() RETURNS text LANGUAGE sql SECURITY DEFINER AS $$
      UPDATE auth.users SET raw_app_meta_data = '{"plan": "pro"}' WHERE id = auth.uid() RETURNING email $$;
    CREATE FUNCTION quit() RETURNS int LANGUAGE plpgsql SECURITY DEFINER AS $$
      BEGIN DELETE FROM auth.users WHERE id = auth.uid(); RETURN 1; END $$;
    GRANT EXECUTE ON FUNCTION promote, quit TO authenticated`);
  for (const client of [gil.sql, await server.login('tenant')]) {
    for (const sql of [
      'TABLE auth.users',
      'TABLE addresses',
      "UPDATE auth.users SET raw_app_meta_data = '{}' WHERE true",
    ]) {
      assert.equal(await stateOf(client, sql), '42501', sql);
    }
  }
  assert.equal(await gil.sql.value('SELECT promote()'), 'gil@example.org');
  assert.equal(await count(service, `auth.users WHERE raw_app_meta_data->>'plan' = 'pro'`), 1);

  for (const sql of [
    `INSERT INTO auth.users (id) VALUES ('${randomUUID()}')`,
    "UPDATE auth.users SET email = 'x' WHERE true",
    'WITH d AS (DELETE FROM auth.users WHERE true RETURNING id) SELECT * FROM d',
    'MERGE INTO auth.users u USING profiles p ON u.id = p.id WHEN MATCHED THEN DELETE',
    'TRUNCATE auth.users CASCADE',
    'SELECT quit()',
    'SELECT quit() + 1',
    'ALTER TABLE auth.users ADD COLUMN x INT',
    'ALTER TABLE auth.users ENABLE ROW LEVEL SECURITY',
    'ALTER TABLE auth.users RENAME TO people',
    'CREATE POLICY everyone ON auth.users USING (true)',
    'CREATE INDEX ON auth.users (created_at)',
    'DROP INDEX auth.users_email_idx',
    'COMMENT ON TABLE auth.users IS NULL',
  ]) {
    assert.equal(await stateOf(root, sql), '42501', sql);
  }
});

test("a trigger that reaches a missing function is rejected if that is Supabase's, and otherwise warns", async () => {
  await root.all(`CREATE SHARED TABLE announced (id INT PRIMARY KEY, body TEXT);
    CREATE FUNCTION relay(body TEXT) RETURNS void LANGUAGE plpgsql AS $$
      BEGIN PERFORM realtime.send_binary(body::bytea, 'message', 'room', false); END $$`);
  const create =
    'CREATE OR REPLACE TRIGGER announce AFTER INSERT ON announced FOR EACH ROW EXECUTE FUNCTION announce()';
  const defineWith = (call: string) =>
    root.ok(`CREATE OR REPLACE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN PERFORM ${call}; RETURN NULL; END $$`);

  for (const [call, name] of [
    ['relay(NEW.body)', /realtime\.send/],
    ["net.http_post(url := 'https://example.org', body := to_jsonb(NEW))", /http_post/],
    ['FROM created_later(), storage.search(NEW.body)', /storage\.search/],
  ] as const) {
    await defineWith(call);
    const error = await root.fail(create);
    assert.equal(error.sqlstate, '0A000', call);
    assert.match(error.message, name);
  }
  await root.ok("INSERT INTO announced VALUES (1, '')");

  await defineWith('created_later(NEW.id)');
  assert.match((await root.ok(create)).message ?? '', /Warning: .*created_later, which does not exist/);
  await root.ok("CREATE FUNCTION created_later(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n'");
  await defineWith(`public.created_later(1), auth.uid(), extensions.uuid_generate_v4(), row_to_json(NEW), count(*),
    extract(year FROM now()), trim(NEW.body) LIKE 'a' ESCAPE '!', NEW.body SIMILAR TO 'a', now() AT TIME ZONE 'UTC',
    pg_trigger_depth(), current_setting('a.b', true), rank() OVER (), TG_ARGV[0] FROM unnest(ARRAY[1])`);
  assert.doesNotMatch((await root.ok(create)).message ?? '', /Warning/);
});

test('unsupported statements of Supabase schemas name their alternative', async () => {
  for (const [sql, state, hint] of [
    ['CREATE TRIGGER x BEFORE INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION note()', '0A000', /AFTER/],
    ['CREATE TABLE t (owner TEXT REFERENCES auth.users)', '42804', /OWNER_COLUMN/],
    ['CREATE USER TABLE t (owner UUID REFERENCES auth.users)', '0A000', /without REFERENCES/],
    ["INSERT INTO storage.buckets (id) VALUES ('avatars')", '0A000', /FILE/],
    ['CREATE POLICY p ON storage.objects USING (true)', '0A000', /FILE/],
    ["SELECT storage.foldername('a/b')", '0A000', /FILE/],
    [`INSERT INTO auth.users (id) VALUES ('${randomUUID()}')`, '42501', /CREATE USER/],
    [
      `INSERT INTO auth.users (instance_id, id, aud, encrypted_password) VALUES (NULL, '${randomUUID()}', 'a', 'b')`,
      '42703',
      /CREATE USER/,
    ],
    ['SELECT * FROM vault.decrypted_secrets', '0A000', /webhook/],
    ["SELECT net.http_post(url := 'https://example.org')", '0A000', /webhook with CREATE CONNECTOR/],
    ["SELECT * FROM extensions.http_get('https://example.org')", '0A000', /webhook/],
    ['CREATE EXTENSION http WITH SCHEMA extensions', '0A000', /webhook/],
    ['CREATE EXTENSION IF NOT EXISTS pg_net', '0A000', /webhook/],
  ] as const) {
    const error = await root.fail(sql);
    assert.equal(error.sqlstate, state, `${sql}: ${error.message}`);
    assert.match(error.hint ?? '', hint, sql);
  }
});

test('an erasure removes the rows, and leaves no address or metadata on disk', async () => {
  const [address, name] = [randomBytes(15).toString('hex'), randomBytes(15).toString('hex')];
  const hal = await signUp(`${address}@example.org`, { full_name: name });
  await authOk(server, 'metadata', { data: { theme: 'dark' } }, hal.headers);
  await flush(root, 'auth.users');
  assert.notDeepEqual(findWord(server, name), []);
  await runJob(root, `DROP USER '${hal.id}' IMMEDIATELY`);
  assert.deepEqual([findWord(server, address), findWord(server, name)], [[], []]);
  assert.ok(!(await assertComplete(root)).includes(hal.id));
});

const onSmallDisk = { skip: withoutSmallDisks() };
test('a user can be dropped on a nearly full disk, and is erased after the grace period', {
  ...onSmallDisk,
  list: 'qualify',
}, async (t) => {
  const [clock, disk] = [adjustableClock(), new SmallDisk(64)];
  const config = { ...OPEN, 'user_management.deletion_grace_period_days': 1, 'storage.write_buffer_bytes': 4 * mib };
  const at = await start(t, { config, env: clock.env, dataDir: join(disk.path, 'data') });
  await at.root().all(SCHEMA);
  const { user } = await authOk(at, 'anonymous');
  while ((await at.root().sql('INSERT INTO events DEFAULT VALUES')).http === 200) {
    await disk.fill(Math.max(disk.free() - mib, 0));
    await sleep(200); // lets the server measure the disk
  }
  assert.equal((await callAuth(at, 'anonymous')).http, 507);
  await at.root().ok(`DROP USER '${user.id}'`);
  assert.equal(await count(at.root(), 'profiles'), 1);
  disk.removeFiller();
  clock.set(25);
  await at.restart();
  await eventually(async () => assert.deepEqual(await assertComplete(at.root()), []));
});

test('dumps recreate the metadata and the profiles of active and dropped users', { list: 'test-long' }, async (t) => {
  const run = (program: string, ...args: string[]) => {
    const { status, stderr } = spawnSync(program, args, {
      cwd: server.dir,
      env: cleanEnv(server.dir),
      encoding: 'utf8',
    });
    assert.equal(status, 0, stderr);
  };
  await root.ok(`DROP USER '${(await signUp('ivy@example.org', { full_name: "Ivy O'Neil" })).id}'`);
  const query = `SELECT id::text, raw_user_meta_data::text, raw_app_meta_data::text, (deleted_at IS NULL)::text, name
    FROM auth.users JOIN profiles USING (id) ORDER BY id`;
  const other = await start(t);
  run(cliBinary, '-p', String(server.port), 'dump', '-o', 'all.sql');
  run(cliBinary, '-p', String(other.port), '--token', other.rootToken(), '-f', 'all.sql');
  assert.deepEqual(await other.root().rows(query), await root.rows(query));
  assert.equal(await count(other.root(), 'events'), await count(root, 'events'));
  await authOk(other, 'anonymous');
  await assertComplete(other.root());

  if (Postgres.missing() === undefined) {
    const postgres = await Postgres.start();
    t.after(() => postgres.stop());
    run(cliBinary, '-p', String(server.port), 'dump', '--postgres', '-o', 'pg.sql');
    run(join(pgBin, 'psql'), '-Xq', '-h', postgres.dir, '-U', 'postgres', '-f', 'pg.sql');
    const pg = await postgres.connect();
    assert.deepEqual((await pg.ok(query)).rows, await root.rows(query));
    pg.close();
  }
});

test('a restore adds the rows of later accounts without triggers', async () => {
  const [kept, added] = [randomUUID(), randomUUID()];
  await root.ok(`CREATE USER '${kept}' EMAIL 'old@example.org'`);
  await runJob(root, "BACKUP DATABASE TO 'all'");
  await root.ok(`CREATE USER '${added}' EMAIL 'new@example.org'`);
  await runJob(root, "RESTORE DATABASE FROM 'all'");
  assert.deepEqual(await rowOf(added, 'email'), ['new@example.org']);
  assert.equal(await count(root, `profiles WHERE id = '${added}'`), 0);

  await root.ok(`ALTER USER '${kept}' SET EMAIL 'changed@example.org'`);
  await runJob(root, "RESTORE TABLE auth.users FROM 'all'");
  assert.deepEqual(
    [await rowOf(kept, 'email'), await rowOf(added, 'email')],
    [['changed@example.org'], ['new@example.org']],
  );
  assert.deepEqual(await eventsOf(kept), ['email']);
});

test('a restore of auth.users updates the claims, and later accounts keep their metadata', async (t) => {
  const at = await start(t);
  const admin = at.root();
  await admin.ok('GRANT SELECT ON auth.users TO service_role');
  const setPlan = (plan: string) =>
    admin.ok(`UPDATE auth.users SET raw_app_meta_data = '{"plan": "${plan}"}' WHERE true`);
  const users = [clientOf(at, await authOk(at, 'anonymous'))];
  await setPlan('old');
  await runJob(admin, "BACKUP DATABASE TO 'plans'");
  users.push(clientOf(at, await authOk(at, 'anonymous')));
  for (const target of ['DATABASE auth', 'TABLE auth.users']) {
    await setPlan('new');
    await runJob(admin, `RESTORE ${target} FROM 'plans'`);
    const plans = users.map((user) => user.value("SELECT auth.jwt() -> 'app_metadata' ->> 'plan'"));
    assert.deepEqual(await Promise.all(plans), ['old', 'new'], target);
  }
});

test("only DDL creates the table, a failed fill is repeated, and an application's table is ordinary", async (t) => {
  const at = await start(t, { env: { KALAMDB_FAULT: 'accounts.fill:1' } });
  const admin = at.root();
  const user = await at.createUser('kim');
  await authFails(callAuth(at, 'signup', { email: 'a@example.org', password, data: {} }), 403, 'forbidden');
  await user.fail('CREATE TABLE t (id UUID REFERENCES auth.users)');
  await admin.all(`CREATE TABLE t (note TEXT DEFAULT 'auth.users'); DROP TABLE IF EXISTS auth.users;
    CREATE TABLE auth.users (id INT PRIMARY KEY); CREATE TABLE u (id INT REFERENCES auth.users);
    INSERT INTO auth.users VALUES (1)`);
  await authOk(at, 'anonymous');
  assert.equal(await count(admin, 'auth.users'), 1);

  const creations = Array.from({ length: 450 }, () => `CREATE USER '${randomUUID()}';`);
  await admin.all(`DROP TABLE u, auth.users; ${creations.join('')}`);
  const define =
    'CREATE FUNCTION n() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN count(*) FROM "auth".users; END $$';
  assert.equal((await admin.sql(define)).status, 'error');
  await Promise.all([admin.ok(define), ...Array.from({ length: 20 }, () => authOk(at, 'anonymous'))]);
  assert.equal(Number(await admin.value('SELECT n()')), 471);
});

test("a PostgreSQL client's transaction can create the table, and its trigger cannot access USER tables", async (t) => {
  const at = await start(t);
  const guest = await authOk(at, 'anonymous');
  const wire = await Wire.connect(at, { user: 'root', password: at.rootToken() });
  t.after(() => wire.close());
  await wire.rows(`BEGIN; CREATE TABLE posts (author UUID); INSERT INTO posts VALUES ('${guest.user.id}')`);
  const addKey = extended('ALTER TABLE posts ADD FOREIGN KEY (author) REFERENCES auth.users');
  assert.match(String(await wire.exec(addKey, sync)), /C ALTER TABLE/);
  await wire.rows(`COMMIT; CREATE USER TABLE notes (body TEXT);
    CREATE FUNCTION welcome() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
      AS $$ BEGIN INSERT INTO notes VALUES ('hello'); RETURN NEW; END $$;
    CREATE TRIGGER welcome AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION welcome()`);
  await authFails(callAuth(at, 'anonymous'), 403, 'signup_rejected');
  assert.equal(await count(at.root(), 'notes'), 0);

  await wire.rows(`CREATE OR REPLACE FUNCTION welcome() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    BEGIN UPDATE auth.users SET raw_app_meta_data = '{"plan": "free"}' WHERE id = NEW.id; RETURN NEW; END $$`);
  await authOk(at, 'anonymous');
  assert.equal(await count(at.root(), "auth.users WHERE raw_app_meta_data->>'plan' = 'free'"), 1);
});

test('accounts and their profiles commit together across kill -9', { list: 'test-long' }, async (t) => {
  const at = await start(t);
  await at.root().all(SCHEMA);
  const acknowledged: string[] = [];
  for (const limit of [15, 40]) {
    const signUps = Array.from({ length: 6 }, async () => {
      for (let reply; (reply = await callAuth(at, 'anonymous').catch(() => undefined));) {
        assert.equal(reply.http, 200, reply.message);
        acknowledged.push(reply.user.id);
      }
    });
    await eventually(() => assert.ok(acknowledged.length >= limit));
    await at.kill();
    await Promise.all(signUps);
    await at.start();
    const ids = await assertComplete(at.root());
    assert.deepEqual(
      acknowledged.filter((id) => !ids.includes(id)),
      [],
    );
  }
});

test('with two groups, either creates the table and accounts, and an erasure reaches both', {
  list: 'test-long',
}, async (t) => {
  const cluster = await startGroups([1, 1], OPEN);
  t.after(() => stopGroups(cluster));
  const [[zero], [one]] = cluster.groups;
  await one.root().all(SCHEMA);
  const word = randomBytes(15).toString('hex');
  const account = { email: `${word}@example.org`, password };
  await authFails(callAuth(one, 'signup', { ...account, data: { full_name: 'bad' } }), 403, 'signup_rejected');
  const session = (await authOk(one, 'signup', { ...account, data: { full_name: word } })).session!;
  await authOk(one, 'metadata', { data: { a: 1 } }, bearer(session.access_token));
  assert.equal(await clientOf(one, session).value('SELECT name FROM profiles'), word);

  await runJob(zero.root(), `DROP USER '${session.user.id}' IMMEDIATELY`);
  assert.deepEqual(await assertComplete(one.root()), []);
  assert.deepEqual([findWord(zero, word), findWord(one, word)], [[], []]);
});

const LIFECYCLE = `
  CREATE TABLE people (id UUID PRIMARY KEY REFERENCES auth.users ON DELETE CASCADE, email TEXT UNIQUE, events TEXT);
  CREATE FUNCTION track() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO people VALUES (NEW.id, coalesce(NEW.phone, NEW.email), NEW.role)
      ON CONFLICT (id) DO UPDATE SET events = people.events || ' ' || TG_ARGV[0];
    RETURN NULL; END $$;
  CREATE TRIGGER created AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION track('created');
  CREATE TRIGGER confirmed AFTER UPDATE ON auth.users FOR EACH ROW
    WHEN (OLD.email_confirmed_at IS NULL AND NEW.confirmed_at IS NOT NULL) EXECUTE FUNCTION track('confirmed');
  CREATE TRIGGER login AFTER UPDATE OF last_sign_in_at ON auth.users FOR EACH ROW EXECUTE FUNCTION track('login')`;

for (const confirms of [true, false]) {
  test(`only a confirmed sign-up erases a self-deleted account (confirm_email = ${confirms})`, async (t) => {
    const at = await start(t, { config: { ...OPEN, 'auth.confirm_email': confirms } });
    const admin = at.root();
    await admin.all(LIFECYCLE);
    const [leaver, banned] = [randomUUID(), randomUUID()];
    for (const id of [leaver, banned]) {
      await admin.ok(`CREATE USER '${id}' PASSWORD '${password}' EMAIL '${id}@example.org'`);
      const { access_token } = await authOk(at, 'login', { user: id, password });
      await authOk(at, 'delete', { password }, bearer(access_token));
    }
    await admin.all(`RESTORE USER '${banned}'; DROP USER '${banned}'`);

    const signUpAgain = async (id: string) => {
      const email = `${id}@example.org`;
      const response = await callAuth(at, 'signup', { email, password });
      assert.equal(await count(admin, 'system.erasures'), 0);
      return confirms ? callAuth(at, 'confirm', { token: await lastToken(at, email), password }) : response;
    };
    assert.equal((await signUpAgain(banned)).error, 'signup_rejected');
    assert.equal((await signUpAgain(leaver)).http, confirms ? 200 : 403);
    assert.deepEqual(await admin.rows('SELECT user_id FROM system.erasures'), confirms ? [[leaver]] : []);
    assert.deepEqual(await admin.rows('SELECT events FROM people'), Array(2).fill(['authenticated confirmed login']));
    assert.doesNotMatch(at.log(), /@example/);
  });
}

test('a confirmed sign-up erases an account that its user had deleted before the backup', async (t) => {
  const config = { ...OPEN, 'auth.confirm_email': true };
  const [original, restored] = await Promise.all([start(t, { config }), start(t, { config })]);
  const email = 'leaver@example.org';
  const [newer, older, banned] = ['1', '2', '3'].map((digit) => digit + randomUUID().slice(1));
  await original.root().all(LIFECYCLE);
  for (const id of [older, newer, banned]) {
    const address = id === banned ? 'banned@example.org' : email;
    await original.root().ok(`CREATE USER '${id}' PASSWORD '${password}' EMAIL '${address}'`);
    const { access_token } = await authOk(original, 'login', { user: id, password });
    await authOk(original, 'delete', { password }, bearer(access_token));
    await original.root().ok(`DELETE FROM people WHERE id = '${older}'`);
  }
  await original.root().all(`RESTORE USER '${banned}'; DROP USER '${banned}'`);
  const backup = join(makeStorageDir(), 'backup');
  await runJob(original.root(), `BACKUP DATABASE TO '${backup}'`);
  await runJob(restored.root(), `RESTORE DATABASE FROM '${backup}'`);

  const signUpAgain = async (address: string) => {
    await authOk(restored, 'signup', { email: address, password });
    return callAuth(restored, 'confirm', { token: await lastToken(restored, address), password });
  };
  assert.equal((await signUpAgain('banned@example.org')).error, 'signup_rejected');
  assert.equal((await signUpAgain(email)).http, 200);
  assert.deepEqual(await restored.root().rows('SELECT user_id FROM system.erasures'), [[newer]]);
});

test('concurrent logins fire their triggers, and a failing trigger rejects the login', async (t) => {
  const at = await start(t);
  await at.root().all(LIFECYCLE);
  const id = randomUUID();
  await at.root().ok(`CREATE USER '${id}' PASSWORD '${password}'`);
  await Promise.all([1, 2, 3].map(() => at.login(id)));
  assert.equal(await at.root().value('SELECT events FROM people'), 'authenticated login login login');
  await at.root().ok('ALTER TABLE people ADD CHECK (length(events) < 32)');
  await authFails(callAuth(at, 'login', { user: id, password }), 403, 'forbidden');
  assert.equal(await count(at.root(), `system.sessions WHERE user_id = '${id}'`), 3);
});
