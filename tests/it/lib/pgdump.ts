// The tests of pg_dump, which run with several versions of it. Each dump is loaded into a PostgreSQL of the same
// version, and compared with the original by queries.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { flush } from './cold.js';
import { type PgClient, Postgres } from './pg.js';
import { PATIENCE_MS } from './random.js';
import { Server, cleanEnv, cliBinary } from './server.js';
import { longIf, test } from './test.js';
import { PASSWORD, Wire } from './wire.js';

const VECTORS = `CREATE TABLE points (id INT PRIMARY KEY, a EMBEDDING(3) DEFAULT '[1,2,3]', b VECTOR);
  INSERT INTO points VALUES (1, '[0.1,-2,3.5]', '[1]'), (2, DEFAULT, NULL);
  CREATE INDEX by_angle ON points USING hnsw (a vector_cosine_ops);
  CREATE VIEW near AS SELECT id, vector_dims(b) FROM points WHERE a <-> '[1,2,3]'::vector < 1 AND a <=> a < 1`;
const SUPABASE = `CREATE DOMAIN app.recent AS TEXT CHECK (VALUE::DATETIME > '2020-01-01');
  CREATE TABLE app.chats (id INT PRIMARY KEY, owner UUID DEFAULT auth.uid(), name TEXT DEFAULT current_user_id(),
    editor UUID, guests UUID[], since app.recent, at TEXT CHECK (at::DATETIME > '2020-01-01'));
  CREATE TABLE app.guests (chat INT, guest UUID);
  CREATE FUNCTION app.same(a UUID, b UUID) RETURNS BOOLEAN STABLE LANGUAGE sql AS 'SELECT a = b';
  CREATE FUNCTION app.mine() RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) FROM app.chats WHERE owner = auth.uid()';
  CREATE FUNCTION app.has_any() RETURNS BOOLEAN LANGUAGE plpgsql
    AS 'BEGIN RETURN EXISTS (SELECT 1 FROM app.chats WHERE owner = auth.uid()); END';
  CREATE FUNCTION app.sign() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN IF NEW.owner = auth.uid() THEN NEW.editor := auth.uid(); END IF; RETURN NEW; END';
  CREATE TRIGGER sign BEFORE INSERT ON app.chats FOR EACH ROW EXECUTE FUNCTION app.sign();
  CREATE TRIGGER resign BEFORE UPDATE ON app.chats FOR EACH ROW
    WHEN (new.owner = auth.uid() AND old.name = current_user_id() AND auth.uid() <> old.editor)
    EXECUTE FUNCTION app.sign();
  CREATE FUNCTION app.mixed(who TEXT DEFAULT auth.uid(), key UUID DEFAULT auth.uid()) RETURNS TEXT LANGUAGE plpgsql AS $$
    BEGIN PERFORM FROM app.chats WHERE owner = (SELECT auth.uid()) OR editor = (SELECT auth.uid())
      OR name = (SELECT current_user_id());
    PERFORM FROM app.chats WHERE owner = "auth"."uid"() OR name = current_user_id(); RETURN who || auth.uid(); END $$;
  CREATE FUNCTION app.me() RETURNS UUID LANGUAGE sql AS 'SELECT auth.uid()';
  CREATE FUNCTION app.member() RETURNS UUID LANGUAGE sql AS 'SELECT auth.uid() FROM app.chats';
  CREATE FUNCTION app.named() RETURNS UUID LANGUAGE sql AS 'SELECT owner FROM app.chats WHERE name = current_user_id()';
  ALTER TABLE app.chats ENABLE ROW LEVEL SECURITY;
  CREATE POLICY a ON app.chats USING (owner = auth.uid() OR name = current_user_id())
    WITH CHECK (auth.uid() IS NOT NULL);
  CREATE POLICY b ON app.chats FOR SELECT USING ((SELECT auth.uid()) = editor OR auth.uid() = ANY (guests));
  CREATE POLICY c ON app.chats FOR SELECT USING (auth.uid() IN (SELECT guest FROM app.guests WHERE chat = id));
  CREATE POLICY d ON app.chats FOR SELECT USING (app.same(owner, auth.uid()) AND auth.role() = 'authenticated');
  CREATE POLICY e ON app.chats FOR SELECT USING (auth.jwt() ->> 'email' = auth.email()
    OR EXISTS (SELECT 1 FROM app.guests WHERE guest = auth.uid()) OR auth.uid() IN (owner, editor));
  CREATE VIEW app.own_chats AS SELECT id, auth.uid() AS me FROM app.chats WHERE owner = COALESCE(auth.uid(), editor)`;
const EXPRESSIONS = [
  `SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint
    WHERE connamespace::regnamespace::text IN ('public', 'app') ORDER BY 1, 2`,
  'SELECT adrelid::regclass::text, pg_get_expr(adbin, adrelid) FROM pg_attrdef ORDER BY 1, 2',
  'SELECT * FROM pg_policies ORDER BY 2, 3',
  "SELECT indexdef FROM pg_indexes WHERE schemaname IN ('public', 'app') ORDER BY 1",
];
// The limit must not cut a dump short.
const LIMITS = { 'limits.max_result_bytes': 200_000 };
const IN_APP = ['"Teams"', 'members', 'posts', 'log', 'visible', 'counted', 'a_loud', 'a_position'].map(
  (name) => `app.${name}`,
);
const DEFINITIONS = [
  `SELECT table_name, column_name, replace(udt_name, 'bpchar', 'varchar'), is_nullable, is_identity,
    character_maximum_length
    FROM information_schema.columns WHERE table_name IN ('all_types', 'ids', 'Teams', 'posts') ORDER BY 1, 2`,
  "SELECT indexname FROM pg_indexes WHERE schemaname IN ('public', 'app') ORDER BY 1",
  `SELECT conname, contype, condeferred, confdeltype FROM pg_constraint
    WHERE connamespace::regnamespace::text IN ('public', 'app') AND contype <> 'n' ORDER BY 1`,
  'SELECT policyname, permissive, roles, cmd FROM pg_policies ORDER BY 1',
  'SELECT tgname, tgtype, tgenabled FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1',
  "SELECT description FROM pg_description WHERE classoid = 'pg_class'::regclass AND objoid >= 16384 ORDER BY 1",
  `SELECT proname, provolatile, proisstrict, prosecdef, pg_get_function_identity_arguments(oid),
    pg_get_function_result(oid) FROM pg_proc WHERE pronamespace = 'app'::regnamespace ORDER BY 1, 5`,
];

// Declares the tests for the programs in `bin`, whose server may have pgvector.
export function testPgDump(bin: string, hasVectors: boolean): void {
  let server: Server, postgres: Postgres, kalam: Wire, pg: PgClient;
  const relations = ['all_types', 'ids', 'casts', 'grouped', ...IN_APP, ...(hasVectors ? ['points', 'near'] : [])];

  before(async () => {
    [server, postgres] = await Promise.all([Server.start({ config: LIMITS }), Postgres.start([], bin)]);
    await Promise.all([server.createUser('admin', 'dba'), server.createUser('worker', 'service')]);
    kalam = await Wire.connect(server, { user: 'admin' });
    await kalam.rows(readFileSync(join(import.meta.dirname, 'pgdump.sql'), 'utf8') + (hasVectors ? VECTORS : ''));
    pg = await postgres.connect();
    await pg.ok('CREATE ROLE dba; CREATE ROLE authenticated; CREATE ROLE ann IN ROLE authenticated');
  });
  after(() => Promise.all([server.stop(), postgres.stop()]));

  // The server must recognize pg_dump under any application name.
  const run = (program: string, ...args: string[]) =>
    spawnSync(join(bin, program), args, {
      cwd: server.dir,
      env: { ...cleanEnv(server.dir), PGPASSWORD: PASSWORD, PGAPPNAME: 'nightly' },
      encoding: 'utf8',
      timeout: PATIENCE_MS,
    });
  const dump = (...args: string[]) =>
    run(
      'pg_dump',
      '-h',
      '127.0.0.1',
      '-p',
      `${server.port}`,
      '-U',
      'admin',
      '--no-sync',
      '-f',
      'out',
      ...args,
      'kalam',
    );
  const succeeds = (result: ReturnType<typeof run>) => assert.deepEqual([result.stderr, result.status], ['', 0]);
  const rows = async (sql: string) => (await pg.ok(sql)).rows;
  const clear = () => pg.ok('RESET ROLE; DROP SCHEMA IF EXISTS app, public CASCADE; CREATE SCHEMA public');

  function transfer(...args: string[]): void {
    const target = ['-h', postgres.dir, '-U', 'postgres', '-d', 'postgres'];
    succeeds(dump(...args));
    succeeds(args.includes('-Fc') ? run('pg_restore', ...target, 'out') : run('psql', ...target, '-Xqf', 'out'));
  }
  async function compare(names: string[], queries: string[] = []): Promise<void> {
    for (const sql of [...names.map((name) => `SELECT * FROM ${name} ORDER BY 1`), ...queries]) {
      assert.deepEqual(await rows(sql), await kalam.rows(sql), sql);
    }
  }

  for (const options of [[], ['-Fc', '-O'], ['--inserts', '-Ox']]) {
    const list = longIf(options.length > 0);
    test(`pg_dump ${options.join(' ')} preserves rows, definitions and the positions of sequences`, {
      list,
    }, async () => {
      await clear();
      transfer(...options);
      const sequences = ['tens', 'unused', 'posts_id_seq', '"Teams_id_seq"'];
      await compare(relations, [...DEFINITIONS, ...sequences.map((s) => `SELECT last_value, is_called FROM app.${s}`)]);
    });
  }

  test('defaults, functions, triggers and policies keep their meaning', async () => {
    await clear();
    transfer('-O');
    await pg.ok('INSERT INTO ids (n) SELECT generate_series(251, 5000)');
    assert.deepEqual(await rows('SELECT max(n) FROM (SELECT n FROM ids ORDER BY id LIMIT 250) old'), [['250']]);
    assert.deepEqual(await rows(`INSERT INTO app."Teams" (name) VALUES ('d') RETURNING id`), [['8']]);
    assert.deepEqual(await rows('SELECT id, b, app.twice(2) FROM app.all_posts(), app.pairs()'), [['1', 'x', '4']]);

    await pg.ok(`GRANT ALL ON ALL TABLES IN SCHEMA app TO ann;
      GRANT USAGE ON ALL SEQUENCES IN SCHEMA app TO ann; SET ROLE ann`);
    assert.deepEqual(await rows('SELECT team, how_many, app.caller() FROM app.counted'), [['a', '1', 'ann']]);
    assert.deepEqual(await rows('INSERT INTO app.posts (team) VALUES (5) RETURNING n, author'), [['21', 'ann']]);
    assert.deepEqual(await rows('TABLE app.log'), [['ann3']]);
    for (const sql of ['SELECT app.total()', 'INSERT INTO app.posts (team) VALUES (6)']) {
      assert.equal((await pg.query(sql)).error?.code, '42501', sql);
    }
  });

  test('kalam dump --postgres creates the same objects, and auth.uid() is a UUID', async (t) => {
    const source = await Server.start();
    t.after(() => source.stop());
    await source.createUser('admin', 'dba');
    const wire = await Wire.connect(source, { user: 'admin' });
    await wire.rows(readFileSync(join(import.meta.dirname, 'pgdump.sql'), 'utf8') + (hasVectors ? VECTORS : ''));
    await wire.rows(SUPABASE);
    wire.close();
    async function state() {
      const all = [];
      const tables = relations.map((name) => `SELECT * FROM ${name} ORDER BY 1`);
      for (const sql of [...DEFINITIONS, ...EXPRESSIONS, ...tables]) all.push(await rows(sql));
      return all;
    }

    await clear();
    transfer('-O', '-p', `${source.port}`);
    const expected = await state();
    await clear();
    const args = ['-p', `${source.port}`, 'dump', '--postgres', '-o', join(server.dir, 'out')];
    const result = spawnSync(cliBinary, args, { env: cleanEnv(source.dir), encoding: 'utf8' });
    assert.equal(result.status, 0, result.stderr);
    const load = run('psql', '-h', postgres.dir, '-U', 'postgres', '-Xqf', 'out');
    assert.doesNotMatch(load.stderr, /ERROR/);

    // The script comments out the triggers of SECURITY DEFINER functions.
    const script = readFileSync(join(server.dir, 'out'), 'utf8');
    await pg.ok(script.match(/(?<=^-- )(CREATE TRIGGER|ALTER TABLE) .*/gm)!.join(''));
    assert.deepEqual(await state(), expected);

    const id = '5f0c2f4e-8d1b-4a53-9d0e-0c6f5c1a2b3c';
    const insert = (n: number) => `INSERT INTO app.chats (id) VALUES (${n}) RETURNING owner, editor, name`;
    await pg.ok(`CREATE ROLE "${id}"; GRANT USAGE ON SCHEMA app TO PUBLIC;
      GRANT ALL ON ALL TABLES IN SCHEMA app TO PUBLIC; SET ROLE "${id}"`);
    assert.deepEqual(await rows(insert(1)), [[id, id, id]]);
    assert.deepEqual(await rows('SELECT app.me(), app.member(), app.named()'), [[id, id, id]]);
    assert.deepEqual(await rows('SELECT id, app.mine(), app.has_any() FROM app.own_chats'), [['1', '1', 't']]);
    assert.deepEqual(await rows('SELECT app.mixed() FROM app.own_chats JOIN app.chats ON me = owner'), [[id + id]]);
    await pg.ok('RESET ROLE');
    assert.deepEqual(await rows('SELECT app.me()'), [[null]]);
    await pg.ok(`CREATE ROLE "${id.toUpperCase()}"; SET request.jwt.claims = '{"sub": "${id}"}'`);
    for (const role of ['ann', id.toUpperCase()]) {
      await pg.ok(`SET ROLE "${role}"`);
      assert.equal((await pg.query('SELECT app.me()')).error?.code, '22P02');
    }
    await pg.ok('SET ROLE anon');
    assert.equal((await pg.query(insert(3))).error?.code, '42501');
  });

  test('a table can be larger than a result, and partly archived', { list: 'test-long' }, async () => {
    await kalam.rows('CREATE TABLE large (id INT PRIMARY KEY, body TEXT)');
    await kalam.rows('INSERT INTO large SELECT g, repeat(md5(g::text), 8) FROM generate_series(1, 3000) g');
    await flush(server.root(), 'default.large');
    await kalam.rows("UPDATE large SET body = 'new' WHERE id % 100 = 0; DELETE FROM large WHERE id % 101 = 0");
    await clear();
    transfer('-t', 'large');
    await compare([], ["SELECT id / 100, md5(string_agg(body, '' ORDER BY id)) FROM large GROUP BY 1 ORDER BY 1"]);
  });

  test('the pages of a dump share a snapshot, and a changed definition is an error', async () => {
    await kalam.rows('CREATE TABLE busy (id INT PRIMARY KEY); INSERT INTO busy SELECT generate_series(1, 9)');
    const reader = await Wire.connect(server, { user: 'admin' });
    await reader.rows("SELECT set_config('search_path', '', false); SET synchronize_seqscans = off");
    await reader.rows('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT count(*) FROM public.ids');
    await kalam.rows('TRUNCATE busy');
    assert.match(String(await reader.exec('COPY public.busy (id) TO stdout')), /COPY 9/);
    await kalam.rows('DROP TABLE busy; CREATE TABLE busy (id INT PRIMARY KEY)');
    await assert.rejects(reader.rows('COPY public.busy (id) TO stdout'), /changed during the dump/);
    reader.close();
  });

  test('the statements of pg_dump also work on other connections', async () => {
    await compare(
      [],
      [
        "SELECT n[0], n[1], n[9], n[64] FROM (SELECT '_é'::name AS n) t",
        `SELECT acldefault(k::"char", 'dba'::regrole) FROM unnest('{c,s,d,f,l,L,n,p,t,F,S,T}'::text[]) k`,
      ],
    );
    await server.createUser('bob');
    const bob = await Wire.connect(server, { user: 'bob' });
    await assert.rejects(bob.rows('SELECT * FROM app.posts_id_seq'), /permission denied/);
    await assert.rejects(bob.rows('SELECT * FROM app."Teams_id_seq"'), /not found/);
    bob.close();
  });

  test('a dump that would omit rows fails, and other tables can still be selected', async () => {
    const fails = (result: ReturnType<typeof run>, advice: RegExp) => {
      assert.match(result.stderr, advice);
      assert.equal(result.status, 1);
    };
    fails(dump('-U', 'worker', '--enable-row-security'), /with a dba account/);
    await kalam.rows('CREATE USER TABLE notes (id SERIAL PRIMARY KEY)');
    await server.root().ok("EXECUTE AS USER 'worker' (INSERT INTO notes VALUES (1))");
    await kalam.rows('CREATE STREAM TABLE typing (who TEXT) WITH (TTL_SECONDS = 5)');
    for (const options of [[], ['--inserts', '-t', 'notes']]) {
      fails(dump(...options), /other users have in table default\.notes.*kalam dump --postgres/s);
    }
    fails(dump('-t', 'typing'), /--exclude-table-data/);

    await clear();
    transfer('-n', 'app');
    transfer('-t', 'ids');
    await compare([...IN_APP, 'ids']);
    assert.deepEqual(await rows("SELECT to_regclass('all_types')"), [[null]]);

    await clear();
    transfer('--schema-only');
    await compare([], DEFINITIONS);
    assert.deepEqual(await rows('TABLE ids'), []);
    succeeds(dump('--exclude-table-data=notes|typing'));

    await kalam.rows('CREATE SEQUENCE own PER USER');
    fails(dump('-t', 'own'), /positions that other users have/);
    succeeds(dump('-t', 'own', '--exclude-table-data=own'));
  });

  test('CHAR keys are padded', async () => {
    await kalam.rows("CREATE TABLE codes (code CHAR(3) PRIMARY KEY); INSERT INTO codes VALUES ('a'), ('b ')");
    transfer('-t', 'codes');
    await compare(['codes']);
  });

  test('JSONB accepts only the numbers that PostgreSQL can load', async () => {
    await kalam.rows('CREATE TABLE numbers (j JSONB)');
    for (const n of ['1e131071', '1e131072', '0.01e131073', '0e999999', '1e-16383', '-1.0e-16383', '0e9999999999']) {
      const { error } = await pg.query(`SELECT '[${n}]'::jsonb IS NULL`);
      const insert = kalam.rows(`INSERT INTO numbers VALUES ('[${n}]')`);
      await (error ? assert.rejects(insert, /overflows numeric format/, n) : insert);
    }
  });
}
