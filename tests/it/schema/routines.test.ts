// Tests DO, functions and triggers against PostgreSQL, and together with partitions and backups.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { Postgres } from '../lib/pg.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { assertUnreadCount, unreadSchema } from '../lib/unread_count.js';
import {
  ENDLESS,
  Wire,
  bind,
  brief,
  copyData,
  copyDone,
  describe,
  execute,
  fieldsOf,
  parse,
  query,
  rowOf,
  run,
  sync,
} from '../lib/wire.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
});
after(() => server.stop());

const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
const job = async (sql: string) => await awaitJob(root, jobOf(await root.message(sql))!);
const state = async (sql: string, client = root) => (await client.sql(sql)).error?.sqlstate;

/** Returns the notices that start with "raised", the rows, tags, SQLSTATE, raised error and transaction status that `sql` produces. */
async function outcome(wire: Wire, sql: string) {
  wire.send(query(sql), ...(sql.startsWith('COPY') ? [copyData('20\t\\N\n21\tskip\n'), copyDone] : []));
  const all = await wire.until();
  const messages = all.filter((m) => 'DCEZ'.includes(m.letter));
  const raised = all
    .filter((m) => m.letter === 'N')
    .map(fieldsOf)
    .filter((n) => n.M.startsWith('raised'))
    .map((n) => `${[n.S, n.C, n.M, n.D, n.H].join(' ')}|`);
  const error = messages.filter((m) => m.letter === 'E').map(fieldsOf)[0];
  const text = raised.join('') + messages.map(brief).join('|') + (error?.C === 'P0001' ? error.M : '');
  return { text, message: error?.M, sqlstate: error?.C, rows: messages.filter((m) => m.letter === 'D').map(rowOf) };
}

/** Returns true for a statement that can start stored code, and that itself has the same meaning over HTTP. */
function suitsHttp(sql: string) {
  const own = sql.replace(/\$\$[^]*?\$\$/g, '').replace(/;$/, '');
  const canCall = /^(DO |CALL|INSERT|(UPDATE|DELETE) [^]*WHERE|SELECT (\* FROM )?[\w.]+\()/.test(own);
  return canCall && !/;|pg_|current_|information_schema/.test(own);
}

/** Runs a statement over HTTP, and describes how its error, or its NULLs, strings, numbers and Booleans, differ. */
async function differenceOverHttp(client: Client, sql: string, expected: Awaited<ReturnType<typeof outcome>>) {
  const { error, results } = await client.sql(sql);
  if (
    error?.sqlstate !== expected.sqlstate ||
    (error?.sqlstate === 'P0001' && !error.message.includes(expected.message))
  ) {
    return `${error?.sqlstate} ${error?.message}`;
  }
  const rows = results?.[0]?.rows ?? [];
  const types = results?.[0]?.schema?.map((column) => (column.name.startsWith('_') ? '' : column.data_type)) ?? [];
  const matches = (row: unknown[], i: number) =>
    row.every((value, k) => {
      const position = types.slice(0, k).filter(Boolean).length; // PostgreSQL has no system columns
      const [type, cell] = [String(types[k]), expected.rows[i][position]?.toString() ?? null];
      if (type === '' || String(value).startsWith('{"')) return true; // HTTP sends a record as JSON
      if (value === null || cell === null) return value === cell;
      if (/^(Decimal|Double|SmallInt)/.test(type)) return Number(value) === Number(cell);
      return (
        !/^(Text|Int|BigInt|Boolean)$/.test(type) || cell === (type === 'Boolean' ? String(value)[0] : String(value))
      );
    });
  return error || (rows.length === expected.rows.length && rows.every(matches)) ? undefined : JSON.stringify(rows);
}

test('rows, command tags and SQLSTATEs match PostgreSQL over both protocols', {
  skip: Postgres.missing(),
}, async (t) => {
  const postgres = await Postgres.start();
  t.after(() => postgres.stop());
  const [ours, theirs] = [await connect(), await Wire.connect(postgres.socket, { user: 'postgres' })];
  const differences = [];
  const listings = [
    `SELECT event_object_table, trigger_name, event_manipulation, action_orientation, action_timing
    FROM information_schema.triggers ORDER BY 1, 2, 3`,
    `SELECT routine_name, routine_type FROM information_schema.routines
    WHERE routine_schema = 'public' AND routine_name NOT LIKE 'uuid%' ORDER BY 1, 2`,
  ];
  const statements = [
    'routines.sql',
    'row_functions.sql',
    'routine_features.sql',
    'overloads.sql',
    'function_paths.sql',
    'writes.sql',
    'migration_statements.sql',
    'migration_forms.sql',
    'migration_steps.sql',
    'domains.sql',
    'dialect.sql',
    'session_meaning.sql',
  ]
    .map((name) => readFileSync(new URL(name, import.meta.url), 'utf8'))
    .join('')
    .trim()
    .split(/\n(?! )/);

  // The second server receives a statement over HTTP unless it may depend on the state of the connection.
  const second = await Server.start();
  t.after(() => second.stop());
  const mixed = await Wire.connect(second, { user: 'token', password: second.rootToken() });
  let [isIdle, hasState, overHttp] = [true, false, 0];
  for (const sql of [...statements, ...listings]) {
    const [actual, expected] = [await outcome(ours, sql), await outcome(theirs, sql)];
    if (actual.text !== expected.text) {
      differences.push(`${sql}\n  ${actual.text} (${actual.message})\n  expected ${expected.text}`);
    }

    let difference;
    if (isIdle && !hasState && suitsHttp(sql)) {
      difference = await differenceOverHttp(second.root(), sql, expected);
      overHttp++;
    } else {
      const { text } = await outcome(mixed, sql);
      difference = text === expected.text ? undefined : text;
    }
    if (difference !== undefined) {
      differences.push(`${sql}\n  with HTTP ${difference}\n  expected ${expected.text}`);
    }
    isIdle = /Z ?I/.test(expected.text);
    hasState = /(^|; )SET (?!LOCAL)|^CREATE TEMP/.test(sql) || (hasState && !/\bRESET |^DROP TABLE twin/.test(sql));
  }
  assert.ok(differences.length === 0, differences.join('\n'));
  assert.ok(overHttp > 100, `${overHttp} statements`);
});

test('a policy and a reloaded view keep the meaning of their session', async () => {
  const { text } = await outcome(
    await connect(),
    `SET TIME ZONE 'Asia/Tokyo'; CREATE SHARED TABLE zoned (sent timestamptz, note text);
    INSERT INTO zoned VALUES ('2026-03-31 23:00', '2026-07-01 12:00+02'), ('2026-04-01 08:00', '2026-07-01 12:00+02');
    CREATE POLICY early ON zoned USING (sent < '2026-04-01' AND note::timestamp::time = '12:00');
    CREATE VIEW local_hour AS SELECT note::timestamp::time::text AS t FROM zoned`,
  );
  assert.match(text, /CREATE VIEW/);
  const definition = await root.value(
    "SELECT view_definition FROM information_schema.views WHERE table_name = 'local_hour'",
  );
  await root.ok("CREATE USER 'kei'");
  await root.ok(`CREATE VIEW reloaded WITH (security_invoker = true) AS ${definition}`);
  assert.equal(await root.value("EXECUTE AS USER 'kei' (SELECT string_agg(t, ',') FROM reloaded)"), '12:00:00');

  await root.ok('CREATE VIEW http_hour AS SELECT note::timestamp::time::text AS t FROM zoned');
  assert.match((await outcome(await connect(), 'TABLE http_hour')).text, /^D 12:00:00\|D 12:00:00\|/);
});

test('over HTTP, a local timeout applies to later statements or is rejected', async () => {
  await root.ok(
    'CREATE FUNCTION hurry() RETURNS int LANGUAGE plpgsql AS $$ BEGIN SET LOCAL statement_timeout = 50; RETURN 1; END $$',
  );
  for (const sql of ['SELECT hurry()', 'SELECT hurry() + 1', 'DO $$ BEGIN SET LOCAL statement_timeout = 50; END $$']) {
    await root.ok(sql);
    assert.equal(await state(`BEGIN; ${sql}; SELECT 1; COMMIT`), '0A000', sql);
    assert.equal(
      await state(`BEGIN; CREATE TABLE hurried (n int); ${sql}; ${ENDLESS}; COMMIT /* kalam: migration */`),
      '57014',
      sql,
    );
  }
  assert.equal(await state('BEGIN; SELECT hurry() + 1; SELECT 1; COMMIT /* kalam: migration */'), '0A000');
  assert.equal(await state("SELECT set_config('statement_timeout', '1s', true)"), '0A000');
  assert.deepEqual(await root.rows("SELECT set_config('work_mem', '8MB', true), current_setting('work_mem')"), [
    ['8MB', '8MB'],
  ]);
});

test('CREATE TABLE AS shows its table only with all rows, while its source changes', async () => {
  await root.ok('CREATE SHARED TABLE origin AS SELECT i FROM generate_series(1, 30000) g (i)');
  let isDone = false;
  const copy = root
    .ok('CREATE SHARED TABLE duplicate AS SELECT i FROM origin WHERE i > 0')
    .finally(() => (isDone = true));
  while (!isDone) {
    await root.ok('INSERT INTO origin VALUES (1)');
    const { error, results } = await root.sql('SELECT count(*) FROM duplicate');
    assert.ok(error?.sqlstate === '42P01' || Number(results?.[0].rows?.[0][0]) >= 30000);
  }
  await copy;
});

test('a temporary function is private to its connection, and no definition can depend on it', async () => {
  const [own, other] = [await connect(), await connect()];
  await outcome(own, 'CREATE FUNCTION pg_temp.mine() RETURNS int RETURN 41; CREATE SHARED TABLE lasting (n int)');
  const { text } = await outcome(own, "SELECT namespace_id FROM system.routines WHERE name = 'mine'");
  for (const call of ['pg_temp.mine()', `${/pg_temp_\d+/.exec(text)![0]}.mine()`]) {
    assert.match((await outcome(own, `SELECT ${call}`)).text, /41/);
    assert.match((await outcome(other, `SELECT ${call}`)).text, /42883|3F000/);
    for (const sql of [
      `CREATE VIEW outliving AS SELECT ${call}`,
      `CREATE TABLE outliving (n int DEFAULT ${call})`,
      `ALTER TABLE lasting ADD CHECK (n > ${call})`,
      `CREATE POLICY outliving ON lasting USING (n = ${call})`,
      `CREATE TRIGGER outliving AFTER INSERT ON lasting EXECUTE FUNCTION ${call}`,
    ]) {
      assert.match((await outcome(own, sql)).text, /0A000|42883/, sql);
    }
  }
  assert.deepEqual(await root.rows("SELECT name FROM system.routines WHERE name = 'mine'"), []);
});

test('unsupported constructs are rejected by name, and handlers cannot hide them', async () => {
  for (const [body, name] of [
    ['ASSERT true;', 'ASSERT'],
    ["EXECUTE AS USER 'ann' (SELECT 1);", 'EXECUTE AS'],
    ['EXECUTE AS ALL USERS (SELECT 1);', 'EXECUTE AS'],
    ["DECLARE r RECORD; BEGIN FOR r IN EXECUTE 'SELECT 1; SELECT 2' LOOP END LOOP; END;", 'exactly one statement'],
    ['COMMIT;', 'COMMIT'],
    ['SAVEPOINT s;', 'transaction control'],
    ['DECLARE c CURSOR FOR SELECT 1; BEGIN END;', 'CURSOR'],
    ['GRANT a TO b;', 'GRANT'],
    ['DECLARE a int[]; BEGIN a[1] := 1; END;', 'part of a value'],
    ["PERFORM set_config('role', 'ann', true);", 'set_config'],
  ]) {
    const { error } = await root.sql(`DO $$ BEGIN CREATE SCHEMA never; ${body} EXCEPTION WHEN OTHERS THEN END $$`);
    assert.equal(error?.sqlstate, '0A000', body);
    assert.match(error.message, new RegExp(name));
  }
  assert.equal(await state('USE never'), '3F000');
  await root.ok("CREATE FUNCTION later() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN later(); END'");
  assert.equal(await state('SELECT later() + 1'), '54001');
  assert.match((await root.sql('SELECT later()')).error!.message, /recursion/);
  assert.match((await root.sql('SELECT later() FROM pg_class')).error!.message, /recursion/);
  assert.equal(await state(`DO $$ ${'BEGIN '.repeat(100)}${'END; '.repeat(100)} $$`), '54000');
});

test('a user cannot bypass a DELETE trigger with TRUNCATE', async () => {
  await root.all(`CREATE NAMESPACE books; CREATE USER TABLE books.accounts (id INT PRIMARY KEY);
    CREATE USER TABLE books.ledger (id INT REFERENCES books.accounts);
    CREATE FUNCTION books.keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'append only'; END $$;
    CREATE TRIGGER keep BEFORE DELETE ON books.ledger FOR EACH ROW EXECUTE FUNCTION books.keep()`);
  const user = await server.createUser('clerk');
  await user.all('INSERT INTO books.accounts VALUES (1); INSERT INTO books.ledger VALUES (1)');
  for (const sql of ['TRUNCATE books.ledger', 'TRUNCATE books.accounts CASCADE']) {
    await root.all('INSERT INTO books.accounts VALUES (2) ON CONFLICT DO NOTHING; INSERT INTO books.ledger VALUES (2)');
    assert.deepEqual([await state(sql, user), await state(sql)], ['42501', undefined]);
  }
});

test('a TRUNCATE trigger fires for a user, in a transaction and after a restart', async () => {
  await root.all(`CREATE USER TABLE books.journal (id INT PRIMARY KEY);
    CREATE TRIGGER keep BEFORE TRUNCATE ON books.journal EXECUTE FUNCTION books.keep()`);
  await server.restart();
  root = server.root();
  const user = await server.createUser('auditor');
  await user.ok('INSERT INTO books.journal VALUES (1)');
  for (const sql of ['TRUNCATE books.journal', 'BEGIN; TRUNCATE books.journal; COMMIT']) {
    assert.equal(await state(sql, user), 'P0001', sql);
  }
  assert.deepEqual(await user.rows('SELECT id FROM books.journal'), [[1]]);
});

test('lock_timeout in a block or function limits its wait for a lock', async () => {
  await root.all(`CREATE SHARED TABLE contested (id INT PRIMARY KEY, n INT); INSERT INTO contested VALUES (1, 0);
    CREATE FUNCTION impatient() RETURNS int LANGUAGE plpgsql AS $$
    BEGIN SET LOCAL lock_timeout = 20; UPDATE contested SET n = 2 WHERE id = 1; RETURN 1; END $$`);
  const [holder, waiter] = [await connect(), await connect()];
  await holder.rows('BEGIN; UPDATE contested SET n = 1 WHERE id = 1');
  for (const sql of [
    'DO $$ BEGIN SET LOCAL lock_timeout = 20; ALTER TABLE contested ADD COLUMN m INT; END $$',
    'DO $$ BEGIN SET LOCAL lock_timeout = 20; UPDATE contested SET n = 2 WHERE id = 1; END $$',
    'SELECT impatient() + 1',
  ]) {
    assert.deepEqual([(await outcome(waiter, sql)).sqlstate, await state(sql)], ['55P03', '55P03'], sql);
  }
  await holder.rows('ROLLBACK');
});

test('the compilation of a routine is bounded', async () => {
  const variables = Array.from({ length: 2001 }, (_, i) => `v${i} int;`).join('');
  await root.fail(`DO $$ DECLARE ${variables} BEGIN END $$`, undefined, /at most 2000 declarations/);

  const define = (i: number, result: string) =>
    root.ok(`CREATE OR REPLACE FUNCTION deep.f${i}() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN ${result}; END'`);
  await root.all(`CREATE NAMESPACE deep; CREATE TABLE deep.parents (id INT PRIMARY KEY);
    CREATE TABLE deep.children (id INT REFERENCES deep.parents ON DELETE CASCADE);
    INSERT INTO deep.parents VALUES (1); INSERT INTO deep.children VALUES (1);
    CREATE FUNCTION deep.t() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM deep.f0(); RETURN OLD; END';
    CREATE /* kalam: unchecked */ TRIGGER t BEFORE DELETE ON deep.children
      FOR EACH ROW EXECUTE FUNCTION deep.t()`);
  for (let i = 0; i <= 12; i++) {
    await define(
      i,
      i < 12
        ? Array(5)
            .fill(`deep.f${i + 1}()`)
            .join(' + ')
        : '1',
    );
  }
  const wire = await connect();
  await wire.rows('SET statement_timeout = 100');
  assert.match((await outcome(wire, 'DELETE FROM deep.parents WHERE id = 1')).text, /57014/);
  await root.ok('DROP NAMESPACE deep CASCADE');
});

test('a variable gives its name to an output column', async () => {
  await root.fail(
    `DO $$ DECLARE n int = 5; j text; BEGIN
    SELECT row_to_json(s) INTO j FROM (SELECT n) s; RAISE '%', j; END $$`,
    undefined,
    /\{"n":5\}/,
  );
});

test('the result of a data-modifying WITH item hides no table outside its scope', async () => {
  await root.all('CREATE TABLE hidden (id INT); INSERT INTO hidden VALUES (100); CREATE TABLE other (id INT)');
  await root.ok('CREATE VIEW shown AS SELECT id FROM hidden');
  const item = 'hidden AS (INSERT INTO other VALUES (1) RETURNING id)';
  assert.equal(await root.value(`WITH ${item} SELECT * FROM shown`), 100);
  assert.equal(await state(`WITH r AS (SELECT id FROM hidden), ${item} SELECT * FROM r`), '0A000');
});

test('DO sends notices, works in the extended protocol, and obeys the statement timeout', async () => {
  const wire = await connect();
  assert.match((await wire.exec(run("DO $$ BEGIN RAISE NOTICE 'hi'; END $$"), sync)).join('|'), /N 00000\|C DO\|Z I/);
  await wire.rows('SET statement_timeout = 100');
  assert.deepEqual(await wire.exec(`DO $$ BEGIN PERFORM (${ENDLESS}); EXCEPTION WHEN OTHERS THEN END $$`), [
    'E 57014',
    'Z I',
  ]);
});

test('notices are sent once, although their statement starts again, and their size is limited', async () => {
  await root.all(`CREATE SHARED TABLE noted (id INT PRIMARY KEY, n INT); INSERT INTO noted VALUES (1, 0);
    CREATE FUNCTION say(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'raised %', n; RETURN n; END $$`);
  const [holder, waiter] = [await connect(), await connect()];
  const count = async (sql: string) => (await outcome(waiter, sql)).text.split('raised').length - 1;

  // These exceed the budgets of the event loop and the writer thread.
  const slow = "length(repeat('x', say(1) * 30000000))";
  assert.equal(await count(`SELECT ${slow}`), 1);
  assert.equal(await count(`UPDATE noted SET n = ${slow} WHERE id = 1`), 1);
  assert.equal(await count(`DO $$ BEGIN PERFORM say(0); UPDATE noted SET n = ${slow} WHERE id = 1; END $$`), 2);

  for (const end of ['', '; SELECT 1']) {
    await holder.exec('BEGIN; UPDATE noted SET n = 2 WHERE id = 1');
    const waiting = count(`UPDATE noted SET n = say(3) WHERE id = 1${end}`);
    const waiters = 'SELECT count(DISTINCT waiting_id) FROM system.lock_waits WHERE waited_ms >= 5';
    await eventually(async () => assert.equal(await root.value(waiters), '1'));
    await holder.exec('COMMIT');
    assert.equal(await waiting, 1);
  }

  const flood = await waiter.exec('SELECT count(say(i)) FROM generate_series(1, 20000) i');
  assert.equal(flood.filter((line) => line === 'N 01000').length, 1);
  assert.ok(flood.length > 1000 && flood.length < 5000, `${flood.length} messages`);

  const results = await root.all('BEGIN; SELECT say(1), say(2); UPDATE noted SET n = say(4) WHERE id = 1; COMMIT');
  assert.equal(results[1].notice, 'raised 1\nraised 2');
  assert.equal(results[2].message, 'Updated 1 row(s). Notice: raised 4');
});

test('overloads have their own privileges, and a new one cannot capture the call of a definition', async () => {
  await root.all(`CREATE NAMESPACE over; CREATE SHARED TABLE over.docs (id INT PRIMARY KEY);
    INSERT INTO over.docs VALUES (1), (2);
    CREATE FUNCTION over.may(n BIGINT) RETURNS BOOLEAN STABLE RETURN n = 1;
    CREATE FUNCTION over.may(n TEXT) RETURNS BOOLEAN STABLE RETURN true;
    CREATE POLICY some_rows ON over.docs USING (over.may(id));
    REVOKE EXECUTE ON FUNCTION over.may(TEXT) FROM public`);
  const user = await server.createUser('overloader');
  assert.equal(await user.value('SELECT over.may(1)'), true);
  assert.equal(await state("SELECT over.may('1')", user), '42501');

  const capture = 'CREATE FUNCTION over.may(n INT) RETURNS BOOLEAN STABLE RETURN true';
  assert.equal(await state(capture), '2BP01');
  await root.ok('CREATE FUNCTION over.other(n INT) RETURNS BOOLEAN STABLE RETURN true');
  assert.equal(await state('ALTER FUNCTION over.other RENAME TO may'), '2BP01');
  assert.deepEqual(await user.rows('SELECT id FROM over.docs'), [[1]]);
  await root.all('CREATE VIEW over.seen AS SELECT over.may(id) FROM over.docs; DROP POLICY some_rows ON over.docs');
  assert.equal(await state(capture), '2BP01');

  await root.all('DROP VIEW over.seen; CREATE FUNCTION over.may(n INT) RETURNS BOOLEAN RETURN NULL::boolean');
  assert.deepEqual(await root.rows('SELECT over.may(1), over.may(10000000000)'), [[null, false]]);
});

test('CALL works over HTTP and in the extended protocol, with the privileges of the caller', async () => {
  await root.all(`CREATE NAMESPACE proc; CREATE USER TABLE proc.log (n INT);
    CREATE PROCEDURE proc.add(k INT) LANGUAGE sql AS 'INSERT INTO proc.log VALUES (k)';
    CREATE PROCEDURE proc.sum(INOUT k BIGINT) LANGUAGE sql AS 'SELECT k + sum(n) FROM proc.log'`);
  const user = await server.createUser('caller');
  assert.equal(await user.message('CALL proc.add($1)', [2]), 'CALL');
  await user.all('BEGIN; CALL proc.add(3); COMMIT');
  assert.equal(await root.message("EXECUTE AS USER 'caller' (CALL proc.add(4))"), 'CALL');
  assert.equal(Number(await user.value('CALL proc.sum(1)')), 10);

  const wire = await connect();
  const messages = await wire.exec(parse('CALL proc.add($1)'), bind(['7']), describe('P'), execute(), sync);
  assert.equal(messages.join('|'), '1|2|n|C CALL|Z I');
  await root.ok('REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA proc FROM public');
  await user.ok('CALL proc.add(1)');
  await root.ok('REVOKE EXECUTE ON ALL PROCEDURES IN SCHEMA proc FROM public');
  assert.equal(await state('CALL proc.add(1)', user), '42501');
});

test('routines run as the caller, and survive a restart and a restore', async () => {
  await root.all(`CREATE NAMESPACE app; CREATE USER TABLE app.notes (id INT PRIMARY KEY, v TEXT);
    CREATE FUNCTION app.sign() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN NEW.v = NEW.v || current_user; RETURN NEW; END';
    CREATE TYPE app.kind AS ENUM ('a');
    CREATE TRIGGER sign BEFORE INSERT ON app.notes FOR EACH ROW EXECUTE FUNCTION app.sign()`);
  const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
  const block = "DO $$ BEGIN DELETE FROM app.notes WHERE true; INSERT INTO app.notes VALUES (1, '-'); END $$";
  await ann.ok(block);
  await bob.all(`BEGIN; ${block}; COMMIT`);
  assert.equal(await state('DO $$ BEGIN DROP TRIGGER sign ON app.notes; END $$', ann), '42501');
  assert.equal(await state('SELECT * FROM system.routines', ann), '42501');
  assert.equal(await ann.value("SELECT prosrc FROM pg_proc WHERE proname = 'sign'"), '');
  assert.equal(await state(`EXECUTE AS USER 'ann' (${block})`), '0A000');

  const definitions = await root.rows("SELECT definition FROM system.routines WHERE namespace_id = 'app'");
  await root.all(`DROP FUNCTION app.sign CASCADE; ${definitions.join(';')}`);
  await job("BACKUP DATABASE app TO 'b/app'");
  await root.ok('DROP NAMESPACE app CASCADE');
  await job("RESTORE DATABASE app FROM 'b/app'");
  await ann.ok('DELETE FROM app.notes WHERE true');
  await job("RESTORE TABLE app.notes FOR USER 'ann' FROM 'b/app'");
  await server.restart();
  await ann.ok("INSERT INTO app.notes VALUES (2, '+')");
  assert.deepEqual(await ann.rows('SELECT v FROM app.notes ORDER BY id'), [['-ann'], ['+ann']]);
  assert.deepEqual(await bob.rows('SELECT v FROM app.notes'), [['-bob']]);
});

test('a function accesses tables atomically, and only as its caller may', async () => {
  await root.all(`CREATE NAMESPACE fn; CREATE SHARED TABLE fn.secret (n INT);
    CREATE USER TABLE fn.t (n INT PRIMARY KEY, up INT REFERENCES fn.t DEFERRABLE INITIALLY DEFERRED);
    CREATE FUNCTION fn.size() RETURNS int LANGUAGE sql AS 'SELECT count(*) FROM fn.t';
    CREATE FUNCTION fn.peek() RETURNS int LANGUAGE sql AS 'SELECT count(*) FROM system.routines';
    CREATE FUNCTION fn.wipe() RETURNS void LANGUAGE sql AS 'DROP TABLE fn.secret';
    CREATE FUNCTION fn.add(k int) RETURNS int LANGUAGE plpgsql SET search_path = fn
      AS 'BEGIN INSERT INTO t VALUES (k, 1); RETURN size(); END';
    CREATE USER tenant WITH PASSWORD 'Long-Enough-7!' ROLE service FOR 'e%'`);
  const [eve, tenant, wire] = [await server.createUser('eve'), await server.login('tenant'), await connect()];
  assert.equal(await state('SELECT fn.add(2)', eve), '23503');
  assert.deepEqual(
    (await wire.exec('SELECT fn.add(2)')).filter((m) => /^[CE]/.test(m)),
    ['E 23503'],
  );
  assert.deepEqual(await eve.objects('SELECT * FROM fn.add($1) AS n', [1]), [{ n: 1 }]);
  await eve.all('BEGIN; SELECT fn.add(2); COMMIT; BEGIN; SELECT fn.add(3); ROLLBACK');
  await eve.post('/v1/api/sql', { sql: 'SELECT fn.add(4); SELECT 1 / 0', transaction: true });
  assert.match((await wire.exec(run('SELECT fn.add($1)', '1'), sync)).join('|'), /D 1\|C SELECT 1\|Z I/);
  assert.equal(await state('BEGIN READ ONLY; SELECT fn.add(5); COMMIT', eve), '25006');
  for (const client of [eve, tenant]) {
    assert.equal(await state('SELECT fn.wipe()', client), '42501');
    assert.equal(await state('SELECT fn.peek()', client), '42501');
    assert.ok(await state('SELECT fn.peek() + 1', client));
  }
  for (const sql of [
    'EXPLAIN ANALYZE SELECT fn.add(5)',
    'EXECUTE AS ALL USERS (SELECT fn.add(5))',
    'CREATE TABLE fn.copy AS SELECT fn.add(5)',
  ]) {
    assert.match((await root.sql(sql)).error?.message ?? sql, /accesses tables.*not supported/);
  }
  assert.ok(await state('SUBSCRIBE TO (SELECT n, fn.size() FROM fn.t)', eve));
  await root.ok("CREATE FUNCTION fn.roll() RETURNS float8 LANGUAGE sql AS 'SELECT random() FROM fn.t'");
  assert.deepEqual(
    [await state('SELECT fn.roll()'), await state('SELECT fn.roll() FROM fn.t')],
    [undefined, undefined],
  );
  const agent = await Agent.create(eve);
  assert.match(await agent.fails('query', { sql: 'SELECT fn.add(5)' }), /use the write tool/);
  assert.deepEqual(await agent.rows('SELECT fn.size()'), [[2]]);
  assert.deepEqual(await Promise.all([eve, root].map((client) => client.value('SELECT fn.size()'))), [2, 1]);
});

test('a function writes exactly once with an Idempotency-Key, an agent or EXECUTE AS USER', async () => {
  const kim = await server.createUser('kim');
  await root.all(`CREATE NAMESPACE once; CREATE SHARED TABLE once.secret (n INT);
    CREATE USER TABLE once.t (n INT PRIMARY KEY, body TEXT CHECK (body <> 'bad')) WITH (USER_WRITES = '9 per day');
    CREATE FUNCTION once.put(k INT, s TEXT) RETURNS INT LANGUAGE sql AS 'INSERT INTO once.t VALUES (k, s) RETURNING n';
    CREATE FUNCTION once.next(s TEXT) RETURNS INT LANGUAGE plpgsql AS $$ DECLARE k INT; BEGIN
      IF s = 'nothing' THEN RETURN 0; END IF;
      SELECT count(*) + 1 INTO k FROM once.t;
      BEGIN PERFORM once.put(-1, 'undone'); PERFORM once.put(-2, 'bad'); EXCEPTION WHEN check_violation THEN END;
      k := once.put(s => s, k => k);
      IF s = 'secret' THEN INSERT INTO once.secret VALUES (1); END IF;
      IF s = 'ddl' THEN DROP TABLE once.secret; END IF;
      IF s = 'loop' THEN PERFORM once.next(s); END IF;
      RETURN k;
    END $$`);
  const call = async (key: string, s: string, client = kim, sql = 'SELECT once.next(s => $1)') => {
    const reply = await client.post('/v1/api/sql', { sql, params: [s] }, { 'idempotency-key': key });
    const { error, results } = JSON.parse(await reply.text());
    return String(error?.message ?? results[0].rows);
  };
  const results = await Promise.all([...'abcabcabc'].map((key) => call(key, 'x')));
  assert.deepEqual(results.sort().join(''), '111222333');
  assert.equal(await call('d', 'nothing'), '0');
  assert.match(await call('e', 'secret'), /denied/);
  assert.match(await call('e', 'loop'), /limited to 64 levels/);
  assert.match(await call('e', 'ddl', root), /not supported in this function call/);
  for (const args of ["k => 1, 's'", '1, k => 2', "k => 1, z => 's'"]) {
    await kim.fail(`SELECT once.put(${args})`, undefined, /does not accept these arguments/);
  }

  const asKim = (s: string) => `EXECUTE AS USER 'kim' (SELECT once.next(${s}))`;
  assert.deepEqual([await root.value(asKim("'x'")), await root.value(asKim("'nothing'"))], [4, 0]);
  assert.deepEqual([await call('f', 'x', root, asKim('$1')), await call('f', 'x', root, asKim('$1'))], ['5', '5']);
  await root.fail(asKim("'secret'"), 'PERMISSION_DENIED');
  await root.fail(`BEGIN READ ONLY; ${asKim("'x'")}; COMMIT`, undefined, /read-only/);
  await root.all(`BEGIN; ${asKim("'x'")}; ROLLBACK`);
  await root.all(`BEGIN; ${asKim("'x'")}; SAVEPOINT s; ${asKim("'x'")}; ROLLBACK TO s; COMMIT`);

  const { change_id } = await (await Agent.create(kim)).write("SELECT once.next('x')", 'test');
  assert.equal(await kim.value('SELECT max(n) FROM once.t'), 7);
  await kim.ok(`UNDO ${change_id}`);
  assert.deepEqual([await call('g', 'x'), await call('h', 'x')], ['7', '8']);
  assert.match(await call('i', 'x'), /USER_WRITES/);
  await kim.fail("SELECT once.next('x')", 'QUOTA_EXCEEDED');
  assert.equal(await root.value('SELECT count(*) FROM once.t'), '0');
});

/** Defines a trigger function without the checks at creation, so that those during a write are tested. */
const defineFunction = (name: string, body: string) =>
  root.ok(
    `CREATE /* kalam: unchecked */ OR REPLACE FUNCTION ${name}() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN ${body}; RETURN NULL; END $$`,
  );

test("the guide's unread count is live, stays in its partition, and survives a restore", async () => {
  await root.all(unreadSchema);
  const [cat, dan] = [await server.createUser('cat'), await server.createUser('dan')];
  const unread = (client: Client) => client.rows('SELECT unread FROM chat.conversations');
  const insert = 'INSERT INTO chat.messages (conversation_id) VALUES (1)';
  await assertUnreadCount(cat, 1);
  await Promise.all(Array.from({ length: 20 }, () => dan.ok(insert)));
  await dan.all(`BEGIN; ${insert}; COMMIT; BEGIN; ${insert}; ROLLBACK`);
  await root.ok(`EXECUTE AS USER 'dan' (${insert})`);
  assert.equal(
    (await dan.post('/v1/api/copy?sql=COPY chat.messages (conversation_id) FROM STDIN', '1\n1\n')).status,
    200,
  );
  assert.deepEqual(await Promise.all([cat, dan, root].map(unread)), [[[1]], [[24]], []]);

  await job("BACKUP DATABASE chat TO 'b/chat'");
  await root.ok('DROP NAMESPACE chat CASCADE');
  await job("RESTORE DATABASE chat FROM 'b/chat'");
  await job("RESTORE TABLE chat.messages FOR USER 'cat' FROM 'b/chat'");
  await server.restart();
  await assertUnreadCount(cat, 2);

  await root.ok('CREATE SHARED TABLE chat.secrets (n INT)');
  for (const [body, sqlstate] of [
    ["EXECUTE $q$EXECUTE AS USER 'dan' (DELETE FROM chat.conversations WHERE true)$q$", '42601'],
    ['SET ROLE dan', '0A000'],
    ['INSERT INTO chat.secrets VALUES (1)', '42501'],
    ['PERFORM * FROM system.routines', '42501'],
    ['UPDATE chat.conversations SET unread = (SELECT count(*) FROM chat.messages) WHERE true', undefined],
  ] as const) {
    await defineFunction('chat.count_unread', body);
    assert.equal(await state(insert, cat), sqlstate, body);
  }
  assert.deepEqual(await Promise.all([cat, dan].map(unread)), [[[3]], [[24]]]);
});

test('AFTER triggers span shards, notify, and reject what they cannot do', {
  singleGroup: 'wide transaction',
}, async () => {
  await defineFunction('fire', "INSERT INTO fired VALUES (1); NOTIFY done; PERFORM pg_notify('done', TG_OP)");
  await root.all(`CREATE USER TABLE owner (id INT PRIMARY KEY); CREATE SHARED TABLE fired (n INT);
    CREATE USER TABLE source (id INT REFERENCES owner ON DELETE CASCADE); INSERT INTO owner VALUES (1), (2);
    CREATE STREAM TABLE typing (n INT) WITH (TTL_SECONDS = 3600);
    CREATE TRIGGER fire AFTER INSERT OR DELETE ON source EXECUTE FUNCTION fire()`);
  const [wire, listener] = [await connect(), await connect()];
  await listener.rows('LISTEN done');
  await root.ok('DELETE FROM owner WHERE id = 2');
  await listener.until('A');
  assert.match((await listener.until('A')).at(-1)!.body.toString(), /DELETE/);
  for (const [rows, result] of [
    [0, 'C COPY 0'],
    [2000, 'C COPY 2000'],
    [4000, 'C COPY 4000'],
  ] as const) {
    wire.send(query('COPY source FROM STDIN'), copyData('1\n'.repeat(rows)), copyDone);
    assert.equal((await wire.until()).map(brief).at(-2), result);
  }
  for (const [body, message] of [
    ['INSERT INTO source VALUES (1)', /16 levels/],
    ['DROP TABLE fired', /other than SELECT/],
    ['INSERT INTO typing VALUES (1)', /STREAM/],
  ] as const) {
    await defineFunction('fire', `INSERT INTO fired VALUES (1); ${body}; RETURN NULL; EXCEPTION WHEN OTHERS THEN NULL`);
    assert.match((await root.sql('INSERT INTO source VALUES (1)')).error?.message ?? body, message);
  }
  await defineFunction('fire', `PERFORM (${ENDLESS})`);
  await listener.rows('UNLISTEN *; SET statement_timeout = 100');
  assert.deepEqual((await listener.exec('INSERT INTO source VALUES (1)')).slice(-2), ['E 57014', 'Z I']);
  assert.deepEqual(await wire.rows('SELECT count(*), (SELECT count(*) FROM source) FROM fired'), [['4', '6000']]);
});

test("a trigger's statement waits for a row lock, and loses no update", async () => {
  await defineFunction('add_one', 'BEGIN UPDATE total SET n = n + 1 WHERE id = 1; EXCEPTION WHEN OTHERS THEN END');
  await root.all(`CREATE TABLE total (id INT PRIMARY KEY, n INT); INSERT INTO total VALUES (1, 0);
    CREATE TYPE size AS ENUM ('s'); CREATE TABLE added (id INT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, s size,
      j JSONB, u UUID, e VECTOR(2), b BYTEA, f FILE, at TIMESTAMPTZ NOT NULL DEFAULT now(), ok BOOLEAN);
    CREATE TRIGGER add_one AFTER INSERT ON added EXECUTE FUNCTION add_one()`);
  await Promise.all(
    [0, 1, 2, 3].map(async (i) => {
      const wire = await connect();
      const insert = 'INSERT INTO added DEFAULT VALUES';
      for (const sql of i % 2 ? ['BEGIN', insert, insert, 'COMMIT'] : [insert, insert]) {
        await wire.rows(sql);
      }
      wire.send(query('COPY added FROM STDIN'), copyDone);
      assert.equal((await wire.until()).map(brief).at(-2), 'C COPY 0');
    }),
  );
  assert.equal(await root.value('SELECT n FROM total'), 12);
});

test('a volatile function cannot read a table whose changes are delayed by a join', async () => {
  await root.all(`CREATE TABLE deck (place INT); INSERT INTO deck VALUES (1), (2);
    CREATE FUNCTION next_place() RETURNS INT LANGUAGE sql AS 'SELECT max(place) + 1 FROM deck'`);
  assert.equal(
    await state('UPDATE deck SET place = next_place() FROM generate_series(1, 2) i WHERE place = i'),
    '0A000',
  );
  assert.equal(await state('INSERT INTO deck VALUES (next_place()) UNION ALL VALUES (next_place())'), '0A000');
  assert.deepEqual(await root.rows('SELECT place FROM deck ORDER BY 1'), [[1], [2]]);
});

test('the settings of PL/pgSQL are rejected instead of ignored', async () => {
  const wire = await connect();
  assert.deepEqual(await wire.exec("SET plpgsql.extra_errors = 'all'"), ['E 0A000', 'Z I']);
});

test('a block cannot assign the _seq of an uncommitted row', async () => {
  await root.ok('CREATE TABLE stamped (n BIGINT)');
  for (const rest of [
    'RETURNING _seq INTO x',
    '; SELECT _seq INTO x FROM stamped',
    '; x := (SELECT max(_seq) FROM stamped)',
  ]) {
    assert.equal(await state(`DO $$ DECLARE x BIGINT; BEGIN INSERT INTO stamped VALUES (1) ${rest}; END $$`), '0A000');
  }
});

test('a volatile subquery cannot be assigned to several columns', async () => {
  await root.ok('CREATE TABLE drawn (a DOUBLE, b DOUBLE)');
  for (const query of ['SELECT random(), drawn.a', 'SELECT x, x FROM (SELECT random() AS x) s']) {
    await root.fail(`UPDATE drawn SET (a, b) = (${query}) WHERE TRUE`, undefined, /volatile function/);
  }
});

test("a rename cannot change the meaning of an argument's default", async () => {
  await root.all(`CREATE TYPE octave AS ENUM ('low', 'high'); CREATE SEQUENCE octaves;
    CREATE FUNCTION octave_of(t octave DEFAULT 'low', n bigint DEFAULT nextval('octaves')) RETURNS text LANGUAGE sql AS 'SELECT t::text'`);
  assert.equal(await state("ALTER TYPE octave RENAME VALUE 'low' TO 'deep'"), '2BP01');
  assert.equal(await state('ALTER SEQUENCE octaves RENAME TO sounds'), '2BP01');
  await root.ok("ALTER TYPE octave RENAME VALUE 'high' TO 'shrill'");
});

test('DROP IF EXISTS finds a long name that the other protocol has created', async () => {
  const [wire, long] = [await connect(), 'n'.repeat(70)];
  await wire.rows(`CREATE TABLE long_names (a int CONSTRAINT c${long} CHECK (a > 0));
    CREATE UNIQUE INDEX i${long} ON long_names (a); CREATE POLICY p${long} ON long_names USING (true)`);
  await root.all(`DROP POLICY IF EXISTS p${long} ON long_names; DROP INDEX IF EXISTS i${long};
    ALTER TABLE long_names DROP CONSTRAINT IF EXISTS c${long}; CREATE POLICY q${long} ON long_names USING (true)`);
  await wire.rows(`DROP POLICY IF EXISTS q${long} ON long_names; INSERT INTO long_names VALUES (0), (0)`);
  assert.deepEqual(await root.rows("SELECT policyname FROM pg_policies WHERE tablename = 'long_names'"), []);
  wire.close();
});

test("a policy stores the value of a function's timestamp argument", async () => {
  const wire = await connect();
  await wire.rows("SET TIME ZONE 'Asia/Tokyo'");
  await wire.rows(`CREATE TABLE cutoffs (t timestamptz);
    CREATE FUNCTION is_before(a timestamptz, b timestamptz) RETURNS bool IMMUTABLE RETURN a < b;
    CREATE POLICY p ON cutoffs USING (false); ALTER POLICY p ON cutoffs USING (is_before(t, '2024-01-01'))`);
  assert.match(String(await root.value("SELECT qual FROM pg_policies WHERE tablename = 'cutoffs'")), /12-31.15:00/);
  wire.close();
});

test('a PL/pgSQL body accepts CURRENT_USER with parentheses', async () => {
  await root.ok(`CREATE FUNCTION caller_twice() RETURNS TEXT LANGUAGE plpgsql AS $$
    DECLARE a TEXT := CURRENT_USER(); b TEXT;
    BEGIN SELECT current_user ( ) INTO b WHERE CURRENT_USER() IN (a); RETURN a || b || ' CURRENT_USER()'; END $$`);
  assert.equal(await root.value('SELECT caller_twice()'), 'rootroot CURRENT_USER()');
  for (const unterminated of ["'", '`', '/*', '$a$', 'CURRENT_USER(']) {
    assert.equal((await root.fail(`DO $$ BEGIN PERFORM ${unterminated} $$`)).sqlstate, '42601');
  }
});
