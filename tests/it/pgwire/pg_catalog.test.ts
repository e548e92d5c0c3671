// Tests pg_catalog and information_schema: compares their columns and the syntax of catalog queries with PostgreSQL,
// and checks which rows each user can see.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Wire, query, run, sync } from '../lib/wire.js';

const parameters = { database: 'postgres' };
let server: Server, admin: Wire, alice: Wire, bob: Wire;
const connect = (user: string) => Wire.connect(server, { user, parameters });
const column = async (wire: Wire, sql: string) => (await wire.rows(sql)).map((row) => row[0]);

before(async () => {
  server = await Server.start();
  await Promise.all([server.createUser('admin', 'dba'), server.createUser('alice'), server.createUser('bob')]);
  [admin, alice, bob] = await Promise.all(['admin', 'alice', 'bob'].map(connect));
});
after(() => server.stop());

const schema = `
  CREATE SCHEMA side;
  CREATE TYPE side.size AS ENUM ('s', 'l');
  CREATE TABLE parts (id serial PRIMARY KEY, gone int, code char(3), price numeric(65, 30),
    at timestamp(3) DEFAULT now(),
    size side.size DEFAULT 's', less int DEFAULT -1, day date DEFAULT '2020-01-02', doc json,
    CONSTRAINT once UNIQUE (code, less));
  ALTER TABLE parts DROP COLUMN gone;
  CREATE TABLE side."Uses" (id int GENERATED ALWAYS AS IDENTITY (START WITH 5) PRIMARY KEY, n serial, a int, b char(3),
    CONSTRAINT of_part FOREIGN KEY (a, b) REFERENCES parts (less, code) MATCH FULL ON UPDATE CASCADE);
  CREATE VIEW codes AS WITH codes AS (SELECT code FROM parts) SELECT * FROM codes;
  CREATE VIEW named AS SELECT conrelid::regclass::text AS a FROM pg_constraint WHERE conname = 'once'`;
const index = "FROM pg_index WHERE indexrelid = 'once'::regclass";
const ours = "IN ('public', 'side')";
const statements = [
  `SELECT 'parts'::regclass, 'side."Uses"'::regclass::text, 1259::regclass, 0::regclass, 'a' || 'parts'::regclass,
    format('%s', 'parts'::regclass), 'pg_class'::regclass::oid, to_json('parts'::regclass)::text`,
  "SELECT 'nope'::regclass",
  "SELECT 'nope'::regtype",
  "SELECT 'nope'::regnamespace",
  `SELECT to_regclass('nope'), to_regclass('postgres.public.parts'), to_regtype('int'), to_regtype('varchar(3)[]'),
    '_int4'::regtype, 'char'::regtype, '"char"'::regtype, 'side.size[]'::regtype, to_regnamespace('side')`,
  "SELECT '{int,text}'::regtype[], '{int,text}'::regtype[]::text, 23 = ANY('{int,text}'::regtype[])",
  "SELECT coalesce('parts'::regclass, 0::regclass), (SELECT 'parts'::regclass), x FROM (SELECT 'codes'::regclass x) q",
  "SELECT conname FROM pg_constraint WHERE conrelid::regclass IN ('parts', 'codes') ORDER BY 1",
  'SELECT * FROM named',
  "SELECT 'parts'::regclass, 1247::oid UNION SELECT 1259::oid, 'pg_am'::regclass ORDER BY 1",
  "SELECT (SELECT 'pg_am'::regclass)::oid AS oid, array_agg('parts'::regclass), unnest('{codes}'::regclass[])",
  "SELECT typinput, typinput = 'pg_catalog.array_in'::regproc, typinput::text FROM pg_type WHERE oid = 1007",
  `SELECT indkey, indkey::text, indkey[0], (indkey::int2[])[1], array_lower(indkey, 1), array_upper(indkey, 1),
    array_position(indkey, 7::int2), indkey = '3 7'::int2vector, 3 = ANY(indkey), concat(indkey) ${index}`,
  `SELECT generate_subscripts(indkey, 1), unnest(indkey) ${index}`,
  `SELECT (k).x, (k).n FROM (SELECT information_schema._pg_expandarray(indkey) k ${index}) q`,
  `SELECT u.* FROM (SELECT * ${index}) i, unnest(indkey, indoption) WITH ORDINALITY u(a, b, n) ORDER BY n`,
  "SELECT * FROM ROWS FROM (unnest(ARRAY[1, 2]), unnest(ARRAY['a'])) WITH ORDINALITY t(a, b, n)",
  `SELECT conkey::text, conkey @> ARRAY[3::int2], conkey <@ '{3}', conkey && ARRAY[7::int2], conkey || 1::int2
    FROM pg_constraint WHERE conname = 'once'`,
  `SELECT ARRAY['a b', '', NULL, 'x"\\y']::text[]::text, '{}'::int[]::text, array_to_string('{}'::text[], ','),
    array_to_string(NULL::text[], ','), array_to_string(ARRAY['a', NULL], ',', '-')`,
  'SELECT * FROM current_schema(), current_database()',
  'SELECT * FROM current_catalog',
  'SELECT current_schemas(true)',
  'SELECT FROM pg_am WHERE oid = 403',
  'SELECT count(*) FROM (SELECT FROM postgres.pg_catalog.pg_am WHERE oid = 403) q',
  `SELECT relname FROM pg_class WHERE relname OPERATOR(pg_catalog.~) '^parts' COLLATE pg_catalog.default
    AND relname OPERATOR(pg_catalog.!~~) '%key' ORDER BY 1`,
  `SELECT parse_ident('a."B c".D'), pg_size_pretty(10239::int8), pg_size_pretty(10240::int8),
    pg_size_pretty(-2e7::int8)`,
  `SELECT format_type(1700, 786438), format_type(1184, 3), format_type(1015, 14), format_type(99, NULL),
    format_type(1042, -1), format_type(NULL, NULL)`,
  `SELECT nextval('parts_id_seq'::regclass), has_table_privilege(99, 'select'),
    has_table_privilege('parts', 'SELECT, INSERT')`,
  `SELECT attrelid::regclass::text, attname, attnum, format_type(atttypid, atttypmod), attidentity,
    pg_get_expr(adbin, adrelid)
    FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid IN ('parts'::regclass, 'side."Uses"'::regclass) AND attnum > 0 AND NOT attisdropped ORDER BY 1, 3`,
  `SELECT pg_get_constraintdef(oid), conkey, confkey FROM pg_constraint
    WHERE connamespace::regnamespace::text ${ours} ORDER BY 1`,
  `SELECT DISTINCT ev_class::regclass::text, refobjid::regclass::text FROM pg_depend JOIN pg_rewrite r ON r.oid = objid
    WHERE ev_class = 'codes'::regclass AND refobjid <> ev_class`,
  `SELECT * FROM information_schema.columns WHERE table_name IN ('parts', 'Uses')
    ORDER BY table_name, ordinal_position`,
  `SELECT * FROM information_schema.sequences ORDER BY sequence_name`,
  `SELECT * FROM information_schema.table_constraints WHERE table_schema ${ours}
    AND constraint_type <> 'CHECK' ORDER BY 3`,
  ...['key_column_usage', 'constraint_column_usage', 'constraint_table_usage', 'referential_constraints'].map(
    (view) =>
      `SELECT * FROM information_schema.${view} WHERE constraint_schema ${ours} ORDER BY 1, 2, 3, 4, 5, 6` +
      (view === 'constraint_table_usage' ? '' : ', 7'),
  ),
  `CREATE TEMPORARY TABLE scratch (id int PRIMARY KEY); SELECT relpersistence, pg_table_is_visible(oid),
    relnamespace = pg_my_temp_schema(), oid::regclass FROM pg_class WHERE oid = 'pg_temp.scratch'::regclass;
    DROP TABLE scratch`,
  `SET search_path = side; SELECT 'public.parts'::regclass, '"Uses"'::regclass, current_schemas(false);
    RESET search_path`,
  "SELECT 'nope.x'::regclass",
  "SELECT word, catcode FROM pg_get_keywords() WHERE catcode <> 'U' ORDER BY 1",
];

describe('compared with PostgreSQL', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, theirs: Wire;
  before(async () => {
    postgres = await Postgres.start();
    theirs = await Wire.connect(postgres.socket, { user: 'postgres', parameters });
    for (const statement of schema.split(';')) await Promise.all([theirs.rows(statement), admin.rows(statement)]);
  });
  after(() => postgres.stop());

  test('every relation is readable and has the same columns as in PostgreSQL 15', { list: 'test-long' }, async () => {
    const names = await column(
      admin,
      `SELECT oid::regclass FROM pg_class
      WHERE relnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)`,
    );
    assert.ok(names.length > 100);
    // KalamDB uses text in place of anyarray, pg_lsn, interval and the statistics types. Those columns are NULL or
    // rarely read.
    const heading = async (wire: Wire, name: string) =>
      (await wire.exec(`SELECT * FROM ${name}`))[0].replace(/:(2277|3220|1186)\b/g, ':25');
    for (const name of names) {
      const columns = await heading(admin, name!);
      assert.equal(columns, await heading(theirs, name!), name!);
    }
  });

  test('casts, arrays, functions and information_schema give the same results', async () => {
    for (const sql of statements) assert.deepEqual(await admin.exec(sql), await theirs.exec(sql), sql);
  });

  test('a relation name can be passed as a regclass parameter', async () => {
    const turn = [run('SELECT relname FROM pg_class WHERE oid = $1::regclass', 'side."Uses"'), sync];
    assert.deepEqual(await admin.exec(...turn), await theirs.exec(...turn));
  });
});

test('the nesting of functions that repeat an argument is limited', async () => {
  const nested = 'array_upper(ARRAY['.repeat(14) + '1' + '], 1)'.repeat(14);
  assert.deepEqual(await alice.rows(`SELECT ${nested}`), [['1']]);
  const doubled = 'information_schema._pg_numeric_precision_radix('.repeat(30) + 'pg_backend_pid()' + ', 1)'.repeat(30);
  await assert.rejects(alice.rows(`SELECT ${doubled}`), /expression is too large/);
});

describe('catalog visibility', () => {
  before(async () => {
    for (const sql of [
      'CREATE SCHEMA app',
      'GRANT USAGE ON SCHEMA app TO PUBLIC',
      "CREATE TABLE app.closed (id int PRIMARY KEY, secret_column text) WITH (TYPE = 'SHARED')",
      "CREATE TABLE app.notes (id int PRIMARY KEY) WITH (TYPE = 'USER')",
      `CREATE TABLE app.posts (id int PRIMARY KEY, author text, closed int CONSTRAINT secret_key REFERENCES app.closed)
        WITH (TYPE = 'SHARED')`,
      "CREATE POLICY own ON app.posts FOR SELECT TO authenticated USING (author IN (current_user, 'secret_word'))",
      "CREATE VIEW app.recent AS SELECT id FROM app.notes WHERE id::text <> 'secret_word'",
      "INSERT INTO app.posts VALUES (1, 'bob'), (2, 'bob')",
    ])
      await admin.rows(sql);
    await bob.rows('INSERT INTO app.notes VALUES (1), (2), (3)');
  });

  test('no relation reveals inaccessible tables, hidden definitions or other users', async () => {
    const other = await connect('admin');
    await other.rows('CREATE TEMPORARY TABLE secret_scratch (id int PRIMARY KEY)');
    await bob.rows("SELECT 'secret_query'");
    const names = await column(
      alice,
      `SELECT oid::regclass FROM pg_class
      WHERE relnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)`,
    );
    const everything = async (wire: Wire, of: typeof names) => {
      let all = '';
      for (const name of of) all += JSON.stringify(await wire.rows(`SELECT * FROM ${name}`));
      return all;
    };
    assert.doesNotMatch(await everything(alice, names), /secret_|"bob"|"admin"|pg_temp_|\$2b\$|SCRAM-SHA/);
    const dump = await everything(admin, [
      'pg_attribute',
      'pg_constraint',
      'pg_policy',
      'pg_authid',
      'pg_class',
      'pg_stat_activity',
    ]);
    for (const word of ['secret_column', 'secret_key', 'secret_word', '"bob"']) assert.ok(dump.includes(word), word);
    assert.doesNotMatch(dump, /"secret_scratch"|secret_query|\$2b\$|SCRAM-SHA/);
    other.close();
  });

  test('no function reveals inaccessible tables, hidden definitions or other users', async () => {
    const [closed, role] = (await admin.rows("SELECT 'app.closed'::regclass::oid, 'bob'::regrole::oid"))[0];
    assert.deepEqual(
      await alice.rows(`SELECT ${closed}::regclass, pg_relation_size(${closed}),
      to_regclass('app.closed'),
      ${role}::regrole, to_regrole('bob'), pg_get_viewdef('app.recent')`),
      [[closed, null, null, role, null, null]],
    );
    await assert.rejects(alice.rows("SELECT has_table_privilege('bob', 'app.notes', 'select')"), /does not exist/);
  });

  test("reltuples counts the user's own partition, and is unknown under policies", { pausesMoves: true }, async () => {
    const counts =
      "SELECT reltuples FROM pg_class WHERE oid IN ('app.notes'::regclass, 'app.posts'::regclass) ORDER BY relname";
    for (const [user, expected] of Object.entries({ bob: ['3', '-1'], alice: ['0', '-1'], admin: ['0', '2'] })) {
      const wire = await connect(user); // a new connection is in its user's current group
      assert.deepEqual(await column(wire, counts), expected);
      wire.close();
    }
  });

  test('privilege functions reflect the role and the policies', async () => {
    const may = (of: string) => `SELECT has_table_privilege(${of}'app.notes', 'insert'),
      has_table_privilege(${of}'app.posts', 'select'), has_table_privilege(${of}'app.posts', 'insert'),
      has_schema_privilege(${of}'app', 'create')`;
    assert.deepEqual(await alice.rows(may('')), [['t', 't', 'f', 'f']]);
    assert.deepEqual(await admin.rows(may("'alice', ")), [['t', 't', 'f', 'f']]);
    assert.deepEqual(await admin.rows(may('')), [['t', 't', 't', 't']]);
    assert.deepEqual(await alice.rows('SELECT roles, cmd, qual FROM pg_policies'), [
      ['{authenticated}', 'SELECT', null],
    ]);
  });

  test("pg_cancel_backend cancels only the caller's own statements", { pausesMoves: true }, async () => {
    const [busy, pid] = await connect('bob').then(async (w) => [w, await w.value('SELECT pg_backend_pid()')] as const);
    const peer = await connect('bob'); // is on the same server
    busy.send(query('SELECT count(*) FROM generate_series(1, 1e12::int8) i WHERE i % 7 = 9'));
    while ((await peer.value(`SELECT state FROM pg_stat_activity WHERE pid = ${pid}`)) !== 'active');
    assert.equal(await alice.value(`SELECT pg_cancel_backend(${pid})`), 'f');
    assert.equal(await peer.value(`SELECT pg_cancel_backend(${pid})`), 't');
    assert.ok((await busy.exec()).includes('E 57014'));
    busy.close();
    peer.close();
  });

  test("pg_terminate_backend ends only the caller's own connections, and releases their locks", {
    singleGroup: 'routing',
  }, async () => {
    const holder = await connect('bob');
    const pid = await holder.value('SELECT pg_backend_pid()');
    await holder.rows('SELECT pg_advisory_lock(7)');
    assert.equal(await alice.value(`SELECT pg_terminate_backend(${pid})`), 'f');
    assert.equal(await bob.value('SELECT pg_try_advisory_lock(7)'), 'f');
    assert.equal(await bob.value(`SELECT pg_terminate_backend(${pid})`), 't');
    await bob.rows('SELECT pg_advisory_xact_lock(7)');
    holder.close();
  });

  test('a transaction sees its own uncommitted tables', async () => {
    const listed = "SELECT count(*) FROM pg_tables WHERE tablename = 'draft'";
    await admin.rows("BEGIN; CREATE TABLE app.draft (id int PRIMARY KEY) WITH (TYPE = 'USER')");
    assert.deepEqual([await admin.value(listed), await alice.value(listed)], ['1', '0']);
    const oid = await admin.value("SELECT 'app.draft'::regclass::oid");
    await admin.rows('COMMIT');
    assert.equal(await alice.value(`SELECT ${oid}::regclass`), 'app.draft');
  });

  test('the catalog is readable over HTTP, and is never writable', async () => {
    const client = await server.login('alice');
    assert.deepEqual(
      await client.rows("SELECT indrelid::regclass FROM pg_index WHERE indrelid = 'app.notes'::regclass"),
      [['app.notes']],
    );
    await assert.rejects(admin.rows('DELETE FROM pg_catalog.pg_class'));
    await assert.rejects(admin.rows("CREATE TABLE app.no (id int PRIMARY KEY CHECK (id <> 'pg_class'::regclass))"));
  });

  test('OIDs are stable across a rename and a restart', async () => {
    const oids = `SELECT oid, relnamespace, reltype FROM pg_class WHERE relnamespace = 'app'::regnamespace
      UNION ALL SELECT oid, conrelid, conindid FROM pg_constraint UNION ALL SELECT oid, 0, 0 FROM pg_roles ORDER BY 1`;
    const earlier = await admin.rows(oids);
    await admin.rows('ALTER TABLE app.draft RENAME TO final');
    await server.restart();
    assert.deepEqual(await (await connect('admin')).rows(oids), earlier);
  });
});
