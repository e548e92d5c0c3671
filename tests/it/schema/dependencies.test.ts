// Tests that a schema change preserves the meaning of stored definitions, or fails with 2BP01.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let db: Wire;
const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
before(async () => {
  server = await Server.start();
  db = await connect();
});
after(() => server.stop());

const tables = `
  CREATE TYPE state AS ENUM ('open', 'done');
  CREATE SEQUENCE counter;
  CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql AS 'SELECT 2 * n';
  CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, s state);
  CREATE TABLE u (k INT PRIMARY KEY, a INT);
  INSERT INTO t VALUES (1, 10, 2, 'open'), (2, 20, 1, 'done');
  INSERT INTO u VALUES (1, 10)`;

const run = (sql: string, wire = db) => wire.rows(sql).catch((error) => assert.fail(`${sql}: ${error.message}`));

async function fails(sql: string, code = '2BP01') {
  const reply = await db.exec(sql);
  assert.ok(reply.includes(`E ${code}`), `${sql}: ${reply}`);
}

let schemas = 0;
async function setUp(definitions: string) {
  const schema = `s${++schemas}`;
  await run(`CREATE SCHEMA ${schema}; SET search_path = ${schema}`);
  await run(`${tables}; ${definitions}`);
  return schema;
}

const changes = [
  'ALTER TABLE u ADD id SERIAL',
  'ALTER TABLE t ADD k INT DEFAULT 7',
  'ALTER TABLE u RENAME a TO c',
  'DO $$ BEGIN ALTER TABLE t RENAME a TO "Old"; ALTER TABLE t RENAME b TO a; END $$',
  'ALTER TABLE t RENAME TO former; CREATE TABLE t (id INT, a INT)',
  "ALTER TYPE state RENAME VALUE 'done' TO 'it''s over'",
  "ALTER TYPE state RENAME VALUE 'open' TO 'done'",
  'ALTER TYPE state RENAME TO phase',
  'ALTER FUNCTION twice RENAME TO doubled',
  'ALTER SEQUENCE counter RENAME TO tally',
  'ALTER VIEW base RENAME TO bottom',
];
for (const query of [
  'SELECT * FROM t',
  'SELECT t.*, k FROM t LEFT JOIN u ON k = id',
  'SELECT * FROM t JOIN base USING (id)',
  'SELECT a::text, CASE WHEN id IS DISTINCT FROM 1 THEN 0 ELSE b END FROM t ORDER BY b LIMIT 1',
  'SELECT id FROM t WHERE a IN (SELECT a FROM u)',
  'SELECT id FROM t WHERE EXISTS (SELECT * FROM u WHERE k = id)',
  'SELECT a, sum(b), rank() OVER (ORDER BY a) FROM t GROUP BY a HAVING min(b) > 0',
  'WITH w AS (SELECT * FROM t) SELECT x.a, y.b FROM w x, w y UNION SELECT * FROM u',
  'SELECT row_to_json(q)::text FROM (SELECT a, b FROM t) q',
  'SELECT x, y FROM t AS r(x, y), LATERAL (SELECT b) l',
  "SELECT id, 'done'::state > s AS early, s IN ('done') AS listed FROM t WHERE s <> 'open'",
  "SELECT id, CASE status WHEN 'done' THEN 1 END, coalesce(status, 'open') = status AS same FROM base",
  "SELECT twice(a), NULL::state, nextval('counter') > 0 AS counts FROM t",
]) {
  test(`a view keeps its rows: ${query}`, async () => {
    await setUp(`CREATE VIEW base AS SELECT id, s AS status FROM t; CREATE VIEW v AS ${query}`);
    // Enum columns are omitted, because they show the renamed labels.
    const read = () => run("SELECT (to_jsonb(v) - 's' - 'status')::text FROM v ORDER BY 1");
    const expected = await read();

    for (const change of changes) {
      await run(change);
      assert.deepEqual(await read(), expected, change);
    }
  });
}

const view = (query: string) => `CREATE VIEW v AS ${query}`;
const policy = (condition: string) => `CREATE POLICY p ON t USING (${condition})`;
const trigger = (columns: string, when: string) =>
  `CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
  CREATE TRIGGER g BEFORE UPDATE ${columns} ON t FOR EACH ROW ${when} EXECUTE FUNCTION pass()`;
const renameLabel = "ALTER TYPE state RENAME VALUE 'done' TO 'closed'";
for (const [definition, ...rejected] of [
  [view('SELECT * FROM t'), 'DROP TABLE t', 'ALTER TABLE t DROP b', 'ALTER TABLE t ALTER b TYPE TEXT USING b::text'],
  [view('SELECT id FROM t NATURAL JOIN u'), 'ALTER TABLE u ADD b INT', 'ALTER TABLE u RENAME a TO c'],
  [view('SELECT id FROM t JOIN u USING (a)'), 'ALTER TABLE u DROP a', 'ALTER TABLE u RENAME a TO c'],
  [view('SELECT y FROM t AS r(w, x, y)'), 'ALTER TABLE t DROP a'],
  [view('SELECT row_to_json(u) FROM u'), 'ALTER TABLE u ADD u JSON'],
  [view("SELECT id FROM t WHERE s = ANY ('{done}')"), renameLabel],
  [view("SELECT twice(1), nextval('counter')"), 'DROP FUNCTION twice', 'DROP SEQUENCE counter'],
  [view('SELECT 1 AS x; CREATE VIEW w AS SELECT x FROM v'), 'DROP VIEW v'],
  [policy('EXISTS (SELECT 1 FROM u WHERE k = id)'), 'ALTER TABLE u ADD id SERIAL', 'DROP TABLE u CASCADE'],
  [view('SELECT (t).a FROM t'), 'ALTER TABLE t ALTER a TYPE TEXT', 'ALTER TABLE t DROP a'],
  [view('SELECT ROW(t.*)::text FROM t'), 'ALTER TABLE t DROP a'],
  [trigger('OF a', ''), 'ALTER TABLE t DROP a'],
  [trigger('', "WHEN (NEW.s = 'done')"), 'ALTER TABLE t DROP s', renameLabel],
  ['CREATE TABLE g (a INT, b INT GENERATED ALWAYS AS (a + 1) STORED)', 'ALTER TABLE g DROP a'],
  ["ALTER TABLE t ADD CHECK (a > '0')", 'ALTER TABLE t ALTER a TYPE TEXT'],
  [view('SELECT ulid()'), "CREATE FUNCTION ulid() RETURNS TEXT LANGUAGE sql AS 'SELECT 1::text'"],
  [view('SELECT NULL::string'), "CREATE TYPE string AS ENUM ('a')"],
  [view('SELECT 1 AS x FROM pg_class'), 'CREATE TABLE pg_class (id INT)'],
  [view('SELECT a, udt_name FROM t, information_schema.columns'), 'DROP TABLE t'],
  ['ALTER TABLE t ADD CHECK (t.a > 0)', 'ALTER TABLE t RENAME TO other'],
  ["CREATE FUNCTION f(x state) RETURNS INT LANGUAGE sql AS 'SELECT 1'", 'ALTER TYPE state RENAME TO other'],
]) {
  test(`changes are rejected after ${definition}`, async () => {
    await setUp(definition!);
    for (const change of rejected) {
      await fails(change);
      await fails(`DO $$ BEGIN ${change}; END $$`);
    }
  });
}

test('a replacement cannot rename a column of a view', async () => {
  const change = 'CREATE OR REPLACE VIEW v AS SELECT 1 AS y';
  await setUp(view('SELECT 1 AS x; CREATE VIEW w AS SELECT x FROM v'));
  await fails(change, '42P16');
  await fails(`DO $$ BEGIN ${change}; END $$`, '42P16');
});

for (const drop of [
  'DROP TABLE t CASCADE',
  'ALTER TABLE t DROP a CASCADE',
  'DROP TYPE state CASCADE',
  'DROP FUNCTION twice CASCADE',
  'DROP SEQUENCE counter CASCADE',
  'DROP VIEW v, middle, above',
  'DROP VIEW v, middle CASCADE',
]) {
  test(`${drop} drops exactly the dependent views`, async () => {
    const schema = await setUp(`CREATE VIEW v AS SELECT twice(a), s, nextval('counter') FROM t;
      CREATE VIEW middle AS SELECT 1 AS x FROM v; CREATE VIEW above AS SELECT * FROM middle;
      CREATE VIEW apart AS WITH t AS (SELECT a FROM u) SELECT a FROM t`);
    await run(drop);
    assert.deepEqual(await run(`SELECT viewname FROM pg_views WHERE schemaname = '${schema}'`), [['apart']]);
  });
}

test('a replacement cannot change the element type of a column', async () => {
  await setUp(view('SELECT ARRAY[1] AS x'));
  await fails("CREATE OR REPLACE VIEW v AS SELECT ARRAY['a'] AS x", '42P16');
  await run('CREATE VIEW w AS SELECT a * 1.5 AS x FROM t; CREATE OR REPLACE VIEW w AS SELECT a * 1.25 AS x FROM t');
});

test('DROP COLUMN drops exactly the constraints and indexes that use the column', async () => {
  await setUp(`CREATE TABLE w (time TEXT, precision INT, x TIMESTAMPTZ, n INT PRIMARY KEY, z INT);
    ALTER TABLE w ADD CHECK (n::double precision > 0), ADD CHECK (z > 0);
    CREATE UNIQUE INDEX ON w (((x AT TIME ZONE 'UTC')::date)) WHERE n > 0; INSERT INTO w (n) VALUES (9)`);
  await run('ALTER TABLE w DROP time, DROP precision, DROP CONSTRAINT w_z_check');
  await fails('INSERT INTO w VALUES (now(), -1)', '23514');
  await fails('INSERT INTO w VALUES (now(), 1), (now(), 2)', '23505');
  await run('ALTER TABLE w DROP n');
  await run('INSERT INTO w VALUES (now()), (now())');
});

test('DROP COLUMN CASCADE drops the triggers that use the column', async () => {
  for (const definition of [
    trigger('OF a', ''),
    trigger('', 'WHEN (NEW.a > 0)'),
    trigger('OF a', 'WHEN (NEW.a > 0)'),
  ]) {
    await setUp(definition);
    await run('ALTER TABLE t DROP a CASCADE');
    await run('DROP FUNCTION pass');
  }
});

test('an exception handler does not hide a change that PostgreSQL would make', async () => {
  await setUp(`${policy('t.a > 0')}; ALTER TABLE t ADD UNIQUE (s)`);
  for (const change of ['ALTER TABLE t RENAME TO z', renameLabel]) {
    await fails(`DO $$ BEGIN ${change}; EXCEPTION WHEN OTHERS THEN NULL; END $$`);
  }
});

test('DROP NAMESPACE needs CASCADE if another namespace depends on it', async () => {
  for (const definition of [
    'ALTER TABLE u ADD s @.state',
    'ALTER TABLE u ADD FOREIGN KEY (k) REFERENCES @.t',
    'CREATE TRIGGER g BEFORE INSERT ON u FOR EACH ROW EXECUTE FUNCTION @.pass()',
    'CREATE VIEW v AS SELECT id FROM @.t',
  ]) {
    const used = await setUp("CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'");
    const user = await setUp(definition.replace('@', used));
    await fails(`DROP NAMESPACE ${used}`);
    await run(`DROP NAMESPACE ${used} CASCADE`);
    await run('INSERT INTO u VALUES (5, 5)');
    await run(`DROP NAMESPACE ${user}`);
  }
});

test('a new definition conflicts with a concurrent change of its meaning', async () => {
  const other = await connect();
  const pair = [view('SELECT id FROM t WHERE EXISTS (SELECT 1 FROM u WHERE k = id)'), 'ALTER TABLE u ADD id INT'];
  for (const [first, second] of [pair, [...pair].reverse()]) {
    await run(`SET search_path = ${await setUp('')}`, other);
    await run(`BEGIN; ${first}`);
    await run(second!, other);
    await fails('COMMIT', '40001');
  }
});

test('a view follows a renamed label in the argument of a function', async () => {
  await setUp("CREATE FUNCTION label(x state) RETURNS TEXT LANGUAGE sql AS 'SELECT x::text'");
  await run(`${view("SELECT label('done')")}; ${renameLabel}`);
  assert.deepEqual(await run('SELECT * FROM v'), [['closed']]);
});

test('pg_depend lists the columns that a view uses', async () => {
  await setUp(view('SELECT b FROM t, u WHERE b > id'));
  const rows = await run(`SELECT c.relname, refobjsubid FROM pg_depend JOIN pg_rewrite r ON r.oid = objid
    JOIN pg_class c ON c.oid = refobjid WHERE ev_class = 'v'::regclass AND deptype = 'n' ORDER BY 1, 2`);
  assert.deepEqual(rows.map(String), ['t,1', 't,3', 'u,0']);
});

test('a string does not make a body atomic', async () => {
  await setUp('SELECT 1');
  await run(`CREATE FUNCTION highest() RETURNS INT LANGUAGE sql
    AS $$ SELECT max(a) FROM t WHERE ' /* BEGIN ATOMIC */ AS ' <> '' $$`);
  await run('ALTER FUNCTION highest() SET search_path = public');
});

test('a BEGIN ATOMIC body keeps its meaning', async () => {
  await setUp('SELECT 1');
  await run('CREATE FUNCTION top() RETURNS INT LANGUAGE sql BEGIN ATOMIC SELECT max(a) FROM t; END');
  await run(`CREATE FUNCTION reset(n INT) RETURNS INT LANGUAGE sql BEGIN ATOMIC
    UPDATE u SET a = n; SELECT max(b) FROM t; END`);
  await run('CREATE VIEW v AS SELECT top()');
  for (const change of ['t RENAME a TO c', 't RENAME b TO c', 'u RENAME a TO c', 't RENAME TO former', 't DROP a']) {
    await fails(`ALTER TABLE ${change}`);
  }
  await fails('ALTER TABLE t ALTER a TYPE text');
  await fails('DROP TABLE u');
  await run('ALTER TABLE t ADD z INT; ALTER TABLE t RENAME s TO status; DROP TABLE u CASCADE');
  await fails('SELECT reset(1)', '42883');
  assert.deepEqual(await run('SELECT * FROM v'), [['20']]);
  await run('DROP TABLE t CASCADE');
  await fails('SELECT * FROM v', '42P01');
});

test('the column list of a view names the columns of * by position', async () => {
  await setUp('CREATE VIEW v (a, k) AS SELECT * FROM u');
  for (const change of ['SELECT 1', 'ALTER TABLE u ADD c INT', 'ALTER TABLE u RENAME k TO id']) {
    await run(change);
    assert.deepEqual(await run('SELECT a, k FROM v'), [['1', '10']]);
  }
});

for (const condition of [
  "a = 10 AND s NOT IN ('done')",
  'twice(b) = 4 AND current_user() IS NOT NULL',
  'a IN (SELECT u.a FROM u)',
  "EXISTS (SELECT 1 FROM u x WHERE x.a = 5 * b) AND s = 'open'::state",
]) {
  test(`a policy admits the same rows after renames: ${condition}`, async () => {
    const schema = await setUp(`${policy(condition)}; ALTER TABLE t ALTER b SET DEFAULT 1 + nextval('counter')`);
    await run(`GRANT USAGE ON SCHEMA ${schema} TO PUBLIC`);
    await run(`CREATE USER ${schema} WITH PASSWORD 'a long secret 1' ROLE user`);
    for (const change of [...changes.slice(2, -1), 'ALTER TABLE u RENAME TO members']) await run(change);
    assert.deepEqual(await run(`EXECUTE AS USER '${schema}' (SELECT id FROM former)`), [['1']]);
    assert.deepEqual(await run('INSERT INTO former (id) VALUES (3) RETURNING a'), [['2']]);
  });
}

test('a rename replaces columns, and not the keywords that are spelled like them', async () => {
  const day = "(time AT TIME ZONE 'UTC')::date";
  const schema = await setUp(`CREATE DOMAIN word AS TEXT CHECK (VALUE <> E'\\' value');
    CREATE TABLE e (time TIMESTAMPTZ CHECK (${day} > date '2000-01-01'), zone word,
      date DATE GENERATED ALWAYS AS (${day}) STORED);
    CREATE UNIQUE INDEX ON e ((${day})) WHERE zone <> 'zone';
    CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER g BEFORE INSERT ON e FOR EACH ROW WHEN (NEW.zone = 'skip' AND NEW.time AT TIME ZONE 'UTC' IS NULL)
      EXECUTE FUNCTION skip()`);
  await run('ALTER TABLE e RENAME time TO "Sent at"; ALTER TABLE e RENAME zone TO z; ALTER TABLE e RENAME date TO d');

  assert.deepEqual(await run("INSERT INTO e VALUES ('2020-01-02', 'a'), (NULL, 'skip') RETURNING d"), [['2020-01-02']]);
  await fails("INSERT INTO e VALUES ('2020-01-02 10:00', 'b')", '23505');
  await fails("INSERT INTO e VALUES ('1990-01-02', 'b')", '23514');
  await fails("INSERT INTO e VALUES (NULL, ''' value')", '23514');
  await run(`ALTER TABLE ${schema}.e DROP CONSTRAINT e_time_check`);
});

test('over HTTP, a script can drop a namespace or a table, and create the table again with other columns', async () => {
  await run(
    'CREATE NAMESPACE again; CREATE NAMESPACE inputs; CREATE TABLE again.t (a INT); CREATE TABLE inputs.pairs (a INT, b INT)',
  );
  await run('INSERT INTO inputs.pairs VALUES (1, 2)');
  for (const drop of ['DROP NAMESPACE again CASCADE; CREATE NAMESPACE again', 'DROP TABLE again.t']) {
    await server
      .root()
      .all(`${drop}; CREATE TABLE again.t (a INT, b INT); INSERT INTO again.t SELECT * FROM inputs.pairs`);
    await server.root().all(`${drop}; CREATE TABLE again.t (a INT); INSERT INTO again.t VALUES (1)`);
  }

  // A syntax error is still found before any statement runs.
  for (const typo of ['SELECT FROM WHERE', 'CREATE USER', 'STORAGE FLUSH', 'ALTER TABLE again.t']) {
    await server.root().fail(`DROP TABLE again.t; ${typo}`);
    await run('SELECT a FROM again.t');
  }
});
