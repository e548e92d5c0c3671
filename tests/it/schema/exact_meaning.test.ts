// Tests that the names, types, casts and routines of a migration have PostgreSQL's meaning, or are rejected.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Wire, fieldsOf, query } from '../lib/wire.js';

const MIGRATION = '\n/* kalam: migration */';
let server: Server;
let root: Client;
let wire: Wire;
before(async () => {
  server = await Server.start();
  root = server.root();
  wire = await Wire.connect(server, { user: 'token', password: server.rootToken() });
});
after(() => server.stop());

/** Runs each statement over the PostgreSQL protocol, and checks its SQLSTATE. */
async function expect(state: string, ...statements: string[]) {
  const differences = [];
  for (const sql of statements) {
    wire.send(query(sql));
    const [error] = (await wire.until()).filter((m) => m.letter === 'E').map(fieldsOf);
    if ((error?.C ?? 'ok') !== state) {
      differences.push(`${sql}: ${error?.C} ${error?.M}`);
    }
  }
  assert.deepEqual(differences, []);
}
const holds = (condition: string) => `DO $$ BEGIN IF (${condition}) IS NOT TRUE THEN RAISE 'false'; END IF; END $$`;
const handled = (sql: string) => `DO $$ BEGIN ${sql}; EXCEPTION WHEN OTHERS THEN NULL; END $$`;
const overHttp = async (sql: string) => (await root.sql(sql)).error?.sqlstate ?? 'ok';

test('handlers catch mistakes, but not missing features', async () => {
  await expect(
    'ok',
    'CREATE TABLE rooms (id INT)',
    "CREATE FUNCTION many() RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN NEXT 1; END'",
  );
  const types = ['TIMETZ', 'TIME(3) WITH TIME ZONE', 'citext', 'BIT(3)', 'tstzrange', 'TEXT COMPRESSION pglz'];
  const missing = [
    ...types.map((type) => `ALTER TABLE rooms ADD c ${type}`),
    ...['0044-03-15 BC', 'today 10:00', 'J2451187.5'].map((text) => `PERFORM '${text}'::timestamp`),
    'CREATE TABLE "two""words" (id INT)',
    'ALTER TABLE rooms NOT OF',
    "PERFORM '09:00+09'::timetz",
    "PERFORM 'NaN'::numeric",
    "PERFORM jsonb_path_exists('[]', '$.datetime()')",
    'PERFORM many() + 1',
  ];
  await expect('0A000', ...missing.map(handled));
  await expect(
    'ok',
    ...['ALTER TABLE rooms ADD c wibble', "PERFORM 'soon'::date", 'RAISE feature_not_supported'].map(handled),
  );
  await expect('42601', 'ALTER TABLE rooms ADD c INT INT', 'ALTER TABLE rooms ADD c INT NULL NOT NULL');
});

test('an enum hides a type name that PostgreSQL lacks', async () => {
  await expect('42704', 'CREATE TABLE places (a message_context)', "SELECT 'a'::query_string");
  for (const name of ['message_context', 'blob']) {
    await expect('ok', `CREATE TYPE ${name} AS ENUM ('a'); CREATE TABLE of_${name} (v ${name})`);
    await expect('22P02', `INSERT INTO of_${name} VALUES ('b')`, `SELECT 'b'::${name}`);
  }
  await expect('0A000', "CREATE TYPE document AS ENUM ('a')", 'ALTER TYPE blob RENAME TO file');
});

test('a function hides one that PostgreSQL lacks', async () => {
  const define = (name: string) => `CREATE FUNCTION ${name}() RETURNS text LANGUAGE sql AS $$ SELECT 'own' $$`;
  await expect(
    'ok',
    'CREATE TABLE earlier (id TEXT DEFAULT ulid(), n INT CHECK (log2(n) > 0))',
    'CREATE SCHEMA own',
    define('own.ulid'),
    define('own.log2'),
    'SET search_path = public, own',
    holds("ulid() = 'own' AND length(pg_catalog.ulid()) = 26"),
    'INSERT INTO earlier (n) VALUES (2)',
    holds('SELECT length(id) = 26 FROM earlier'),
    'CREATE TABLE qualified (id TEXT DEFAULT pg_catalog.ulid())',
  );
  await expect(
    '0A000',
    'CREATE TABLE later (id TEXT DEFAULT ulid())',
    'CREATE POLICY p ON earlier USING (log2(n) > 0)',
    define('auth.uid'),
    define('highlight'),
    'ALTER FUNCTION ulid RENAME TO hybrid',
  );
  await expect('ok', 'RESET search_path', holds('length(ulid()) = 26'));
});

test('over HTTP, DROP and TRUNCATE do not match a name that differs in case', async () => {
  await wire.rows(`CREATE SCHEMA cased; CREATE TYPE cased.e AS ENUM ('x'); CREATE SEQUENCE cased.s;
    CREATE TABLE cased."Notes" (k INT PRIMARY KEY, a cased.e); CREATE TABLE cased.Plain (k INT, userId INT)`);
  for (const sql of [
    'ALTER TABLE cased."Notes" DROP COLUMN IF EXISTS "A"',
    'DROP TABLE cased.notes',
    'TRUNCATE cased.notes',
    'DROP TABLE IF EXISTS cased.notes',
    'DROP TABLE IF EXISTS cased.missing, cased.notes',
    'DROP SEQUENCE IF EXISTS cased."S"',
    'DROP TYPE IF EXISTS cased."E" CASCADE',
    'DROP SCHEMA IF EXISTS "Cased" CASCADE',
  ]) {
    await assert.rejects(root.ok(sql), /differs only in case/, sql);
  }
  await root.ok('ALTER TABLE cased.Plain DROP COLUMN IF EXISTS userId');
  await root.ok('DROP TABLE IF EXISTS cased.PLAIN');
  await root.ok('DROP TABLE cased."Notes"');
  await root.ok('DROP SCHEMA cased CASCADE');
});

test('DDL does not match a name that differs in case', async () => {
  await expect(
    'ok',
    `CREATE SCHEMA "App"; CREATE TYPE "Kind" AS ENUM ('a'); CREATE TABLE kind (k "Kind");
    CREATE TABLE "Session" (id INT PRIMARY KEY, "userId" INT UNIQUE CHECK ("userId" > 0),
      FOREIGN KEY ("userId") REFERENCES "Session");
    CREATE INDEX "ByUser" ON "Session" ("userId"); CREATE INDEX ON "Session" ("userId", id)`,
  );
  await expect(
    '0A000',
    'DROP TABLE IF EXISTS session',
    'TRUNCATE session',
    'CREATE TABLE IF NOT EXISTS session (id INT)',
    'DROP SCHEMA IF EXISTS app CASCADE',
    'CREATE TABLE app.t (id INT)',
    'DROP TYPE IF EXISTS kind CASCADE',
    'DROP INDEX IF EXISTS byuser',
    'CREATE UNIQUE INDEX IF NOT EXISTS byuser ON "Session" (id)',
    ...[
      'DROP IF EXISTS userid',
      'ADD IF NOT EXISTS userid INT',
      'RENAME userid TO u',
      'DROP CONSTRAINT session_pkey',
    ].map((action) => `ALTER TABLE "Session" ${action}`),
  );
  assert.equal(await overHttp(`DROP TABLE IF EXISTS session${MIGRATION}`), '0A000');
  await expect(
    'ok',
    'TRUNCATE "Session", kind',
    'DROP INDEX "ByUser", "Session_userId_id_idx"',
    ...['userId_fkey', 'userId_key', 'userId_check', 'pkey'].map(
      (name) => `ALTER TABLE "Session" DROP CONSTRAINT "Session_${name}"`,
    ),
    'ALTER TABLE "Session" DROP "userId"',
  );
  assert.equal(await overHttp('DROP TABLE session'), '0A000');
});

test('only HTTP creates a missing namespace', async () => {
  await expect('3F000', 'CREATE TABLE typo.t (id INT)', "CREATE TYPE typo.e AS ENUM ('a')");
  assert.equal(await overHttp(`CREATE TABLE typo.t (id INT)${MIGRATION}`), 'ok');
});

test("a migration has PostgreSQL's column types", async () => {
  await root.ok(`CREATE TABLE calls (at TIMESTAMP WITH TIME ZONE, f FLOAT)${MIGRATION}`);
  await expect(
    'ok',
    "INSERT INTO calls VALUES ('2026-05-04 09:00+09', 16777217)",
    holds("SELECT at::text = '2026-05-04 00:00:00+00' AND f::int = 16777217 FROM calls"),
  );
});

test('assignments and type changes apply only assignment casts', async () => {
  await expect('ok', "CREATE TYPE mood AS ENUM ('a'); CREATE TABLE replies (n BIGINT UNIQUE, at TIMESTAMPTZ, s TEXT)");
  const update = 'UPDATE replies SET at = n WHERE TRUE';
  await expect(
    '42804',
    update,
    'UPDATE replies SET at = (SELECT max(n) FROM replies)',
    'INSERT INTO replies VALUES (1, now()), (2, 2)',
    'INSERT INTO replies (at) SELECT n FROM replies',
    'INSERT INTO replies VALUES (1) ON CONFLICT (n) DO UPDATE SET at = excluded.n',
    ...['at SET DEFAULT 0', 'n TYPE DATE', 'n TYPE DATE USING n', 's TYPE INT', 's TYPE mood'].map(
      (action) => `ALTER TABLE replies ALTER ${action}`,
    ),
  );
  await expect('42846', 'ALTER TABLE replies ALTER n TYPE DATE USING n::date');
  assert.equal(await overHttp(update), '42804');
  assert.equal(await overHttp(`${update};${MIGRATION}`), '42804');
  await expect(
    'ok',
    'INSERT INTO replies VALUES (1.5, current_date, 3)',
    'ALTER TABLE replies ALTER at TYPE DATE, ALTER s TYPE INT USING s::int',
  );
});

test('the names in an SQL function must exist', async () => {
  const ask = (body: string) =>
    `CREATE OR REPLACE FUNCTION ask(n INT) RETURNS INT LANGUAGE sql SECURITY DEFINER AS $$ ${body} $$`;
  await root.all(
    `CREATE TABLE questions (id INT); ${ask('INSERT INTO questions VALUES (n) RETURNING id')}; SELECT ask(0)`,
  );
  const misspelled = ask('SELECT 1; INSERT INTO qestions VALUES (n) RETURNING id');
  assert.equal(await overHttp(misspelled), '42P01');
  await expect('42703', ask('SELECT di FROM questions'));
  await expect('42883', ask('SELECT wibble(n)'));
  await expect(
    'ok',
    'SELECT ask(1)',
    'DROP FUNCTION ask',
    ask('SELECT ask(n)'),
    ask('WITH d AS (DELETE FROM questions RETURNING id) SELECT id FROM d'),
    `BEGIN; SET LOCAL check_function_bodies = off; ${misspelled}; COMMIT`,
    misspelled.replace('CREATE', 'CREATE /* kalam: unchecked */'),
  );
});

test('a trigger that cannot run is rejected', async () => {
  const action = (body: string) =>
    `CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${body}; RETURN NEW; END $$`;
  await expect('ok', 'CREATE TABLE notes (id INT); CREATE TABLE log (id INT)');
  for (const [when, body] of [
    ['BEFORE', 'PERFORM 1 FROM pg_class'],
    ['BEFORE', 'DROP TABLE log'],
    ['AFTER', 'COMMIT'],
    ['AFTER', 'PERFORM 1 FROM pg_class'],
  ]) {
    const trigger = `CREATE TRIGGER g ${when} INSERT ON notes FOR EACH ROW EXECUTE FUNCTION act()`;
    assert.equal(await overHttp(`${action(body)}; ${trigger}`), '0A000', body);
    await root.all(`${action('NULL')}; ${trigger}`);
    await expect('0A000', action(body));
    await expect('ok', 'INSERT INTO notes VALUES (1)', 'DROP FUNCTION act CASCADE');
  }
});

test('a type change stores the value of its cast', async () => {
  const create = (type: string, value: string) =>
    wire.rows(`DROP TABLE IF EXISTS cast_once; CREATE TABLE cast_once (a ${type}, b INT);
      INSERT INTO cast_once VALUES ('${value}')`);
  for (const [type, value, change, condition] of [
    ['numeric', '1.555', 'numeric USING a::numeric(9, 2)', 'a = 1.56'],
    ['numeric(9, 3)', '1.555', 'numeric(9, 2) USING a::numeric(9, 0)', 'a = 2'],
    ['text', 'abcdef', 'text USING a::varchar(3)', "a = 'abc'"],
    ['text', '1234', 'int USING a::varchar(3)::int', 'a = 123'],
    ['text', '2020-01-01 10:00+03', 'timestamp USING a::timestamp', "a = '2020-01-01 10:00'"],
    ['text', 'now', 'timestamptz USING a::timestamptz', 'a < now()'],
    ['json', '{"b":1,"a":2,"a":3}', 'jsonb', '(SELECT count(*) FROM jsonb_each(a)) = 2'],
    ['int', '5', 'bigint USING a * 100, ALTER b TYPE bigint USING U&"\\0061"', 'b = 5'],
  ] as const) {
    await create(type, value);
    await expect('ok', `ALTER TABLE cast_once ALTER a TYPE ${change}`, holds(`SELECT ${condition} FROM cast_once`));
  }

  await create('text', 'bad');
  await expect('ok', "CREATE TYPE verdict AS ENUM ('good')");
  await expect('22P02', 'ALTER TABLE cast_once ALTER a TYPE text USING a::verdict');
  await expect('42809', 'DROP INDEX IF EXISTS cast_once');
});

test('policies and constraints cannot compare different enums', async () => {
  await expect(
    'ok',
    "CREATE TYPE lhs AS ENUM ('x')",
    "CREATE TYPE rhs AS ENUM ('x')",
    'CREATE TABLE sides (l lhs, r rhs)',
  );
  await expect('42883', 'CREATE POLICY p ON sides USING (l = r)', 'ALTER TABLE sides ADD CHECK (l = r)');
});
