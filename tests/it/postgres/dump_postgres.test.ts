// Tests loading the output of `kalam dump --postgres` into PostgreSQL with psql, and the error of pg_dumpall.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Postgres, pgBin } from '../lib/pg.js';
import { PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';

const skip = Postgres.missing();
let server: Server;
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

const run = (program: string, ...args: string[]) =>
  spawnSync(program, args, { cwd: server.dir, env: cleanEnv(server.dir), encoding: 'utf8', timeout: PATIENCE_MS });

const schema = `CREATE TYPE "Mood" AS ENUM ('sad', 'it''s fine');
  CREATE TABLE all_types (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), small SMALLINT, price DECIMAL(38, 10),
    ratio DOUBLE, part REAL, ok BOOLEAN DEFAULT TRUE, "Body" VARCHAR(50), day DATE DEFAULT CURRENT_DATE,
     at TIMESTAMP(3),
    seen DATETIME DEFAULT NOW(), clock TIME, meta JSON, raw BYTES,
    key UUID DEFAULT UUID_V7(), ip INET, mood "Mood" DEFAULT 'sad' CHECK (mood <= 'it''s fine'::"Mood"), doc FILE);
  INSERT INTO all_types VALUES (5, -32768, -1234567890123456789012345678.0123456789, -1e-300, 0.1, FALSE,
    'it''s\n\\.\n\t"two" \\N :x é', '0001-01-01', '2026-01-31 23:59:59.999', '2026-01-31T23:59:59+02:00',
     '00:00:00.000001',
    '{"a": 1.10}', '\\x00ff0a', '5f0c2f4e-8d1b-4a53-9d0e-0c6f5c1a2b3c', '2001:db8::5/64',
     'it''s fine', NULL);
  INSERT INTO all_types (id, ratio, "Body") VALUES (9007199254740993, 'NaN', ''), (3, 'Infinity', NULL);
  CREATE TABLE dba.codes (code CHAR(3) PRIMARY KEY); INSERT INTO dba.codes VALUES ('a'), ('b ');
  ALTER TABLE all_types ADD moods "Mood"[] DEFAULT '{sad}', ADD days DATE[], ADD texts VARCHAR(50)[];
  UPDATE all_types SET days = ARRAY[day, NULL], texts = ARRAY["Body"] WHERE true;
  CREATE INDEX similar_words ON all_types USING gin ("Body" gin_trgm_ops);
  CREATE INDEX words ON all_types USING text ("Body"); COMMENT ON COLUMN all_types.small IS 'it''s';
  CREATE USER TABLE app.items (id SERIAL PRIMARY KEY, list INT, owner TEXT DEFAULT CURRENT_USER(), n INT DEFAULT 1);
  CREATE USER TABLE app.lists (id INT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name TEXT UNIQUE CHECK (name <> ''));
  ALTER TABLE app.items ADD FOREIGN KEY (list) REFERENCES app.lists ON DELETE SET NULL;
  ALTER TABLE app.lists ADD size INT GENERATED ALWAYS AS (length(name)) STORED;
  CREATE UNIQUE INDEX ON app.lists (upper(name) DESC) WHERE size > 0;
  CREATE TABLE app.posts (id INT PRIMARY KEY, author TEXT DEFAULT current_user_id());
  CREATE POLICY own ON app.posts TO authenticated USING (author = current_user_id());
  CREATE POLICY first ON app.posts FOR SELECT USING (id = 1 AND author <> CURRENT_USER());
  INSERT INTO app.posts VALUES (1, 'root'), (2, 'ann'), (3, 'bob');
  CREATE VIEW app.counted (how_many) AS SELECT count(*) FROM app.items;
  CREATE VIEW app.doubled AS SELECT *, n * 2 AS twice FROM app.items;
  CREATE VIEW app.joined AS SELECT i.*, l.name FROM app.items i JOIN (SELECT * FROM app.lists) l ON l.id = i.list;
  CREATE VIEW app.merged AS SELECT * FROM app.items JOIN app.lists USING (id);
  CREATE VIEW app.ours_alone AS SELECT ULID() AS id, _seq AS version FROM app.posts;
  CREATE STREAM TABLE app.typing (who TEXT) WITH (TTL_SECONDS = 5); CREATE TOPIC app.changes`;

test('PostgreSQL loads the dump and has the same rows, constraints and policies', { skip }, async (t) => {
  const root = server.root();
  await root.all(schema);
  await root.all(`CREATE SEQUENCE tens INCREMENT 10; CREATE SHARED TABLE tenth (id INT DEFAULT nextval('tens'));
    ALTER SEQUENCE tens OWNED BY tenth.id; INSERT INTO tenth VALUES (DEFAULT), (DEFAULT);
    CREATE TABLE loose (a SERIAL); ALTER TABLE loose ALTER a DROP NOT NULL; INSERT INTO loose VALUES (NULL), (DEFAULT)`);
  for (const user of [root, await server.createUser('ann'), await server.createUser('bob')]) {
    await user.all("INSERT INTO app.lists (name) VALUES ('a'), ('b'); INSERT INTO app.items (list) VALUES (1), (2)");
  }
  await root.all(`CREATE FUNCTION app.total() RETURNS bigint SECURITY DEFINER LANGUAGE sql
      AS 'SELECT count(*) FROM items';
    CREATE FUNCTION one() RETURNS int SECURITY DEFINER SET search_path = '' LANGUAGE sql AS 'SELECT 1';
    GRANT EXECUTE ON FUNCTION app.total TO authenticated; GRANT EXECUTE ON FUNCTION one() TO PUBLIC;
    CREATE FUNCTION one(n int) RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1';
    CREATE PROCEDURE app.clear() SECURITY DEFINER LANGUAGE sql AS 'SELECT 1';
    GRANT EXECUTE ON FUNCTION one(int) TO PUBLIC; GRANT EXECUTE ON PROCEDURE app.clear TO PUBLIC;
    CREATE FUNCTION wipe() RETURNS trigger SECURITY DEFINER SET search_path = app LANGUAGE plpgsql
      AS 'BEGIN DELETE FROM items WHERE true; RETURN NULL; END';
    CREATE TRIGGER wipe AFTER INSERT ON app.lists FOR EACH ROW WHEN (NEW.id\n> 0) EXECUTE FUNCTION wipe('all')`);
  await root.all(`CREATE USER TABLE hidden (id SERIAL PRIMARY KEY);
    EXECUTE AS USER 'ann' (INSERT INTO hidden VALUES (DEFAULT), (DEFAULT));
    EXECUTE AS USER 'ann' (DELETE FROM hidden WHERE id = 2);
    CREATE POLICY nothing ON hidden AS RESTRICTIVE USING (false);
    CREATE VIEW v1 AS SELECT id FROM hidden; CREATE VIEW v2 AS SELECT id FROM hidden;
    CREATE OR REPLACE VIEW v1 AS SELECT id FROM v2`);
  await root.all(`CREATE TABLE app.taken (name TEXT);
    CREATE FUNCTION app.is_free(n TEXT) RETURNS BOOLEAN STABLE LANGUAGE sql
      AS 'SELECT NOT EXISTS (SELECT FROM app.taken WHERE name = n)';
    CREATE TABLE app.claims (name TEXT CHECK (app.is_free(name)));
    INSERT INTO app.claims VALUES ('a'); INSERT INTO app.taken VALUES ('a')`);
  const dump = run(cliBinary, '-p', String(server.port), 'dump', '--postgres', '-o', 'all.sql');
  assert.equal(dump.status, 0, dump.stderr);
  const postgres = await Postgres.start();
  t.after(() => postgres.stop());
  const load = run(join(pgBin, 'psql'), '-Xq', '-h', postgres.dir, '-U', 'postgres', '-f', 'all.sql');
  assert.equal(load.status, 3, load.stderr);
  assert.deepEqual(load.stderr.match(/ERROR: .*/g), [
    'ERROR:  column "_seq" does not exist',
    'ERROR:  the rows were loaded, but some objects were not created',
  ]);

  const pg = await postgres.connect();
  const rows = async (sql: string) => (await pg.ok(sql)).rows;
  const state = async (sql: string) => (await pg.query(sql)).error?.code;
  const columns = 'id small price ratio part ok "Body" day at seen clock meta raw key ip mood moods days texts'.split(
    ' ',
  );
  const all = `SELECT ${columns.map((c) => `${c}::text`).join(', ')} FROM all_types ORDER BY mood, all_types.id`;
  assert.deepEqual(await rows(all), await root.rows(all));
  assert.deepEqual(await rows('INSERT INTO tenth DEFAULT VALUES RETURNING id'), [['21']]);
  assert.deepEqual(await rows('INSERT INTO loose DEFAULT VALUES RETURNING a'), [['2']]);
  assert.equal(await state("INSERT INTO app.claims VALUES ('a')"), '23514');
  await pg.ok('INSERT INTO hidden DEFAULT VALUES');
  assert.deepEqual(await rows('SELECT id FROM v1 ORDER BY id'), [['1'], ['3']]);
  const added = await rows('INSERT INTO all_types DEFAULT VALUES RETURNING id > 9007199254740993, ok, mood');
  assert.deepEqual(added, [['t', 't', 'sad']]);
  assert.deepEqual(await rows("SELECT count(*) FROM pg_indexes WHERE indexname = 'words'"), [['1']]);

  await pg.ok(`CREATE ROLE ann IN ROLE authenticated; GRANT USAGE ON SCHEMA app TO ann;
    GRANT ALL ON ALL TABLES IN SCHEMA app TO ann; SET ROLE ann`);
  assert.deepEqual(load.stderr.match(/(?<=WARNING: a )\w+/g), ['grant', 'grant', 'grant', 'grant', 'trigger']);
  assert.deepEqual([await state('CALL app.clear()'), await state('SELECT one(1)')], ['42501', '42501']);
  assert.deepEqual([await state('SELECT app.total()'), await state('SELECT one()')], ['42501', '42501']);
  assert.deepEqual(
    await rows('SELECT proconfig[1] FROM pg_proc WHERE prosecdef ORDER BY proname, pronargs'),
    ['app', 'pg_catalog', 'public', 'app', 'app'].map((path) => [`search_path=${path}, pg_temp`]),
  );
  assert.deepEqual(await rows('SELECT id FROM app.posts ORDER BY id'), [['1'], ['2']]);
  assert.deepEqual(await rows('SELECT how_many FROM app.counted'), [['2']]);
  assert.deepEqual(await rows('SELECT owner, twice FROM app.doubled WHERE id = 1'), [['ann', '2']]);
  assert.deepEqual(await rows("INSERT INTO app.lists (name) VALUES ('c') RETURNING id, _user"), [['3', 'ann']]);
  assert.equal(await state("INSERT INTO app.lists (name) VALUES ('a')"), '23505');
  assert.equal(await state("INSERT INTO app.lists (name) VALUES ('')"), '23514');
  assert.equal(await state('INSERT INTO app.items (list) VALUES (9)'), '23503');
  await pg.ok('DELETE FROM app.lists WHERE id = 1; RESET ROLE');
  assert.deepEqual(await rows('SELECT _user FROM app.items WHERE list IS NULL'), [['ann']]);
  assert.deepEqual(await rows('SELECT count(*) FROM app.items'), [['6']]);
});

test('a vector keeps its type, and the script creates its extension', async () => {
  await server.root().all(`CREATE NAMESPACE ai; CREATE TABLE ai.points (v EMBEDDING(3) DEFAULT '[1,2,3]');
    INSERT INTO ai.points VALUES ('[0.1,-2,3.5]')`);
  const { stdout } = run(cliBinary, '-p', String(server.port), 'dump', '--postgres', 'ai');
  assert.match(stdout, /EXISTS vector .* v public\.vector\(3\).*\n\[0\.1,-2\.0,3\.5\]\n.*'\[1,2,3\]'::public\.vector/s);
});

test('the functions of extensions load, whichever schema qualifies them', { skip }, async (t) => {
  await server.root().all(`CREATE NAMESPACE ext;
    CREATE TABLE ext.teams (a UUID DEFAULT extensions.uuid_generate_v4(), b UUID DEFAULT "extensions"."gen_random_uuid"(),
      c UUID DEFAULT public.uuid_generate_v4(), d BYTEA DEFAULT "extensions"."digest"(random()::text, 'md5'), at TIMESTAMP);
    CREATE TRIGGER touch BEFORE UPDATE ON ext.teams FOR EACH ROW EXECUTE FUNCTION extensions.moddatetime(at)`);
  const postgres = await Postgres.start();
  const pg = await postgres.connect();
  t.after(() => {
    pg.close();
    return postgres.stop();
  });
  const input = run(cliBinary, '-p', String(server.port), 'dump', '--postgres', 'ext').stdout;
  const target = ['-h', postgres.dir, '-U', 'postgres'];
  const load = spawnSync(join(pgBin, 'psql'), ['-Xq', ...target], { input, encoding: 'utf8' });
  assert.doesNotMatch(load.stderr, /ERROR/);
  assert.equal(load.status, 0);
  await pg.ok('INSERT INTO ext.teams DEFAULT VALUES');
  const { rows } = await pg.ok('UPDATE ext.teams SET a = a RETURNING num_nulls(a, b, c, d, at)');
  assert.deepEqual(rows, [['0']]);
});

test('an export and a dump for PostgreSQL fail if they would omit documents', async () => {
  const kalam = (...args: string[]) => run(cliBinary, '-p', String(server.port), ...args);
  const commands = [
    ['dump', '--postgres', 'wiki'],
    ['export', 'wiki.pages', 'pages.csv', '--all-users'],
  ];
  await server.root().all('CREATE USER TABLE wiki.pages (id INT PRIMARY KEY, body DOCUMENT)');
  const writer = await server.createUser('writer');
  await writer.ok('INSERT INTO wiki.pages VALUES (1, NULL)');
  for (const args of commands) assert.equal(kalam(...args).status, 0);

  await writer.ok(`INSERT INTO wiki.pages VALUES (2, '${2n ** 62n}')`);
  for (const args of commands) {
    const { status, stdout, stderr } = kalam(...args);
    assert.deepEqual([status, stdout], [1, '']);
    assert.match(stderr, /would omit the documents of .*--without-files/s);
    assert.equal(kalam(...args, '--without-files').status, 0);
  }
});

test('pg_dumpall gets an error that recommends kalam dump --postgres', { skip }, () => {
  const r = run(join(pgBin, 'pg_dumpall'), '-h', '127.0.0.1', '-p', String(server.port), '-U', 'ann', '-w');
  assert.match(r.stderr, /kalam dump --postgres/);
});
