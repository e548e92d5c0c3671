// Tests changes of search_path in functions, triggers and DO blocks, by comparison with PostgreSQL and over HTTP.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { compareNative } from '../lib/pgnative.js';
import { Server } from '../lib/server.js';
import { connect, dataOf, secretKey, supabaseConfig } from '../lib/supabase.js';
import { ok, password } from '../lib/supabase_auth.js';
import { post } from '../lib/transaction.js';

const plpgsql = (header: string, body: string, options = '') =>
  `CREATE FUNCTION ${header} RETURNS text LANGUAGE plpgsql ${options} AS $$ DECLARE s text := ''; BEGIN ${body} END $$`;

// Names the schemas of a table, of a function that accesses none, and of the table that another function reads.
const SEEN = 'concat((SELECT v FROM t), which(), public.reads())';
const NOTE = `s := s || ${SEEN}; s := s || which() || ' ';`;

const tables = [
  ...['public', 'a', 'b'].flatMap((schema) => [
    `CREATE SCHEMA IF NOT EXISTS ${schema}`,
    `CREATE TABLE ${schema}.t (id int PRIMARY KEY, v text)`,
    `INSERT INTO ${schema}.t VALUES (1, '${schema[0]}')`,
    plpgsql(`${schema}.which()`, `RETURN '${schema[0]}';`),
  ]),
  plpgsql('b.only_here()', "RETURN 'found';"),
  plpgsql('reads()', 'SELECT v INTO s FROM t; s := s || which(); RETURN s;'),
  plpgsql('computes()', 'RETURN which();'),
  plpgsql('local()', `${NOTE} SET LOCAL search_path = a; ${NOTE} RETURN s;`),
  plpgsql('lasting()', `SET search_path TO b, public; RETURN ${SEEN};`),
  plpgsql('resets()', `SET search_path = a; ${NOTE} RESET search_path; ${NOTE} RETURN s;`),
  plpgsql('moves(path text)', `PERFORM set_config('search_path', path, true); RETURN current_setting('search_path');`),
  plpgsql('calls()', `PERFORM moves('missing, b'); ${NOTE} s := s || only_here(); RETURN s;`),
  plpgsql('dynamic(ns text)', `EXECUTE format('SET LOCAL search_path = %I', ns); RETURN ${SEEN};`),
  plpgsql('empty()', "SET LOCAL search_path = ''; RETURN (SELECT v FROM t);"),
  plpgsql('listed()', `SET LOCAL search_path = "$user", 'No', a, pg_temp; RETURN current_setting('search_path');`),
  plpgsql('scoped()', `${NOTE} SET LOCAL search_path = b; ${NOTE} RETURN s;`, 'SET search_path = a'),
  plpgsql('escapes()', `SET search_path = b; RETURN ${SEEN};`, 'SET search_path = a'),
  plpgsql('definer()', `${NOTE} RETURN s;`, 'SECURITY DEFINER SET search_path = b'),
  plpgsql('nested()', `SET LOCAL search_path = a; s := public.definer() || public.scoped(); ${NOTE} RETURN s;`),
  plpgsql(
    'restores()',
    `DECLARE old text := current_setting('search_path'); BEGIN
      PERFORM moves('b'); ${NOTE} PERFORM set_config('search_path', old, true); ${NOTE} RETURN s; END;`,
  ),
  plpgsql(
    'handles()',
    `BEGIN SET LOCAL search_path = a; ${NOTE} RAISE 'undo'; EXCEPTION WHEN OTHERS THEN ${NOTE} END;
    BEGIN SET LOCAL search_path = b; EXCEPTION WHEN OTHERS THEN NULL; END; ${NOTE} RETURN s;`,
  ),
  plpgsql('loops()', `FOR i IN 1..4 LOOP PERFORM public.moves(chr(97 + i % 2)); ${NOTE} END LOOP; RETURN s;`),
  plpgsql(
    'creates()',
    `SET LOCAL search_path = b; CREATE TABLE made (n int PRIMARY KEY); ${NOTE}
    BEGIN SET LOCAL search_path = public; RAISE 'undo'; EXCEPTION WHEN OTHERS THEN ${NOTE} END; RETURN s;`,
    'SET search_path = a',
  ),
  plpgsql('stable()', 'SET LOCAL search_path = a; RETURN s;', 'STABLE'),
  "CREATE FUNCTION in_sql() RETURNS text LANGUAGE sql AS $$ SELECT set_config('search_path', 'a', true) $$",
  'CREATE TABLE stamped (id int PRIMARY KEY, v text)',
  `CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql SET search_path = public AS $$
    BEGIN NEW.v := which(); SET LOCAL search_path = b; NEW.v := NEW.v || which(); RETURN NEW; END $$`,
  'CREATE TRIGGER stamp BEFORE INSERT ON stamped FOR EACH ROW EXECUTE FUNCTION stamp()',
];

let step = 0; // the comparison keeps one reply for each text
const numbered = (statements: string[]) => statements.map((sql) => `${sql} -- ${step++}`);
const seen = `SELECT ${SEEN} AS seen, current_setting('search_path')`;
const inTransaction = (sql: string) => numbered(['BEGIN', sql, seen, 'COMMIT', seen, 'RESET search_path']);
const calls = ['local()', 'lasting()', 'resets()', 'calls()', 'listed()', 'scoped()', 'escapes()', 'nested()'];
calls.push('restores()', 'handles()', 'loops()', "dynamic('a')", "dynamic('b')", 'in_sql()', 'creates()');

compareNative(
  'search_path in stored code',
  tables,
  {
    ...Object.fromEntries(calls.map((call) => [call, inTransaction(`SELECT ${call}`)])),
    'a new table is in the first schema': ['SELECT count(*) FROM b.made'],
    'later calls of the same statement': inTransaction("SELECT moves('a'), reads(), computes(), definer()"),
    'a rollback': numbered(['BEGIN', 'SELECT lasting()', 'ROLLBACK', seen]),
    'a trigger': inTransaction('INSERT INTO stamped VALUES (1), (2) RETURNING v'),
    'a DO block': inTransaction(
      'DO $$ BEGIN SET LOCAL search_path = b; INSERT INTO public.stamped SELECT ascii(v) FROM t; END $$',
    ).concat('SELECT id FROM stamped ORDER BY id'),
    'a temporary table': ["CREATE TEMP TABLE t AS SELECT 't' AS v", 'SELECT local()', 'DROP TABLE pg_temp.t'],
  },
  ['SELECT empty()', 'SELECT stable()'],
);

test('over HTTP, a change never applies to the later statements of the client', async (t) => {
  const server = await Server.start({ config: supabaseConfig });
  t.after(() => server.stop());
  const root = server.root();
  for (const sql of tables) await root.ok(sql);
  assert.equal(await root.value('SELECT local()'), 'ppppp aaaaa ');
  assert.equal(await root.value('SELECT handles()'), 'aaaaa ppppp bbbbb ');
  assert.equal(await root.value('SELECT lasting()'), 'bbbb');
  assert.equal(await root.value('SELECT creates()'), 'bbbbb bbbbb ');
  const rejected = async (sql: string) => assert.match((await root.sql(sql)).error!.message, /later statements/);
  await rejected('BEGIN; SELECT local(); SELECT v FROM t; COMMIT');
  await rejected('SELECT escapes(); SELECT v FROM t');
  const open = await post(root, { sql: 'BEGIN; SELECT local()', keep_transaction: true });
  assert.match(open.error!.message, /later statements/);
  await rejected('DO $$ BEGIN SET search_path = a; END $$; SELECT v FROM t');
  await root.all('BEGIN; SELECT scoped(); INSERT INTO stamped VALUES (1); INSERT INTO t VALUES (2); COMMIT');
  assert.equal(await root.value('DELETE FROM public.t WHERE id = 2 RETURNING id'), 2);

  const last = async (sql: string) => (await root.all(sql)).at(-1)!.rows![0][0];
  await root.ok(plpgsql('a.moves(path text)', "RETURN set_config('search_path', path, true);"));
  assert.equal(await last('USE a; SELECT public.restores()'), 'bbbbb aaaaa ');
  assert.equal(await last('USE b; SELECT public.resets()'), 'aaaaa bbbbb ');

  await root.ok(plpgsql('own()', `${NOTE} SET LOCAL search_path = b; ${NOTE} RETURN s;`, 'SECURITY DEFINER'));
  await root.ok(plpgsql('misleads()', 'SET LOCAL search_path = a; s := public.own(); RETURN s || which();'));
  await root.ok('GRANT EXECUTE ON FUNCTION own TO service_role');
  assert.equal(await dataOf(connect(server, secretKey).rpc('misleads')), 'ppppp bbbbb a');
});

test('a policy ignores the changed path, and other changes are rejected', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  for (const sql of tables) await root.ok(sql);
  await root.all(`CREATE USER 'ann';
    CREATE SHARED TABLE notes (id text PRIMARY KEY); INSERT INTO notes VALUES ('p'), ('a');
    ${plpgsql('allowed()', 'SELECT v INTO s FROM t; s := lower(s); RETURN s;', 'STABLE')};
    CREATE POLICY reads ON notes FOR SELECT USING (id = allowed());
    ${plpgsql('peeks()', "SET LOCAL search_path = a; RETURN (SELECT string_agg(id, ',') FROM public.notes);")};
    CREATE FUNCTION continues() RETURNS text LANGUAGE sql AS 'SET LOCAL search_path = a; SELECT v FROM public.t'`);
  assert.equal(await root.value("EXECUTE AS USER 'ann' (SELECT peeks())"), 'p');
  assert.match((await root.sql('SELECT continues()')).error!.message, /only the last statement/);
  for (const change of ["SET TimeZone = 'UTC'", "SET app.step = '1'", "PERFORM set_config('role', 'ann', true)"]) {
    assert.match((await root.sql(`DO $$ BEGIN ${change}; END $$`)).error!.message, /SET in PL.pgSQL|cannot change/);
  }
});

test('a trigger can set the path of its session during a sign-up or a REST request', async (t) => {
  const config = { ...supabaseConfig, 'auth.allow_signup': true, 'auth.confirm_email': false };
  const server = await Server.start({ config });
  t.after(() => server.stop());
  await server.root().all(`CREATE SCHEMA a; CREATE SHARED TABLE a.log (id serial PRIMARY KEY, source text);
    CREATE SHARED TABLE notes (id int PRIMARY KEY); CREATE POLICY everyone ON notes USING (true);
    CREATE FUNCTION logs() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
      BEGIN SET search_path = a; INSERT INTO log (source) VALUES (TG_TABLE_NAME); RETURN NULL; END $$;
    CREATE TRIGGER logs AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION logs();
    CREATE TRIGGER logs AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION logs()`);
  const client = connect(server);
  await ok(client.auth.signUp({ email: 'ada@example.org', password }));
  await dataOf(client.from('notes').insert({ id: 1 }));
  assert.deepEqual(await dataOf(client.from('notes').insert({ id: 2 }).select()), [{ id: 2 }]);
  assert.deepEqual(await server.root().rows('SELECT source FROM a.log ORDER BY id'), [['users'], ['notes'], ['notes']]);
});
