// Tests that a function has the same abilities, whichever form its call has.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let admin: Client;
let wire: Wire;
let other: Wire;
before(async () => {
  server = await Server.start();
  admin = await server.createUser('admin', 'dba');
  [wire, other] = await Promise.all([0, 1].map(() => Wire.connect(server, { user: 'admin' })));
  await admin.all(`CREATE SHARED TABLE parents (id INT PRIMARY KEY);
    CREATE SHARED TABLE children (id INT REFERENCES parents DEFERRABLE);
    CREATE SHARED TABLE names (name TEXT);
    CREATE SHARED TABLE seats (id INT PRIMARY KEY, n INT); INSERT INTO seats VALUES (1, 0), (2, 0);
    CREATE FUNCTION descend(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
      PERFORM 1 FROM seats; IF n = 0 THEN RETURN 1; END IF; RETURN descend(n - 1); END $$`);
});
after(async () => {
  wire.close();
  other.close();
  await server.stop();
});

let keys = 0;
/** Returns the first value of the first result that has rows, or throws an error that starts with the SQLSTATE. */
async function http(sql: string, hasKey = false): Promise<unknown> {
  const response = await admin.post('/v1/api/sql', { sql }, hasKey ? { 'idempotency-key': `key ${keys++}` } : {});
  const { results, error } = (await response.json()) as {
    results: { rows?: unknown[][] }[];
    error?: { sqlstate: string; message: string };
  };
  if (error) throw new Error(`${error.sqlstate} ${error.message}`);
  return results.find(({ rows }) => rows)!.rows![0][0];
}

async function overWire(sql: string): Promise<unknown> {
  try {
    return await wire.value(sql);
  } catch (error) {
    await wire.exec('ROLLBACK');
    throw error;
  }
}

const forms: Record<string, () => Promise<unknown>> = {
  bare: () => http('SELECT f()'),
  'with a key': () => http('SELECT f()', true),
  'in an expression': () => http('SELECT f() + 0'),
  'in FROM': () => http('SELECT * FROM f()'),
  CALL: () => http('CALL p(NULL)'),
  'CALL with a key': () => http('CALL p(NULL)', true),
  'in a transaction': () => http('BEGIN; SELECT f(); COMMIT'),
  'in an open transaction': () => http('BEGIN; SAVEPOINT s; SELECT f() + 0; COMMIT'),
  'over the PostgreSQL protocol': () => overWire('SELECT f()'),
  'in a PostgreSQL transaction': () => overWire('BEGIN; SELECT f(); COMMIT'),
  'in a serializable transaction': () => overWire('BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT f() + 0; COMMIT'),
};

/** Defines the function f and the procedure p. With EXECUTE, a call that is a whole statement could run DDL. */
async function define(body: string, mayRunDdl = false): Promise<void> {
  const block = `DECLARE line TEXT; BEGIN r := 1; ${mayRunDdl ? "EXECUTE 'SELECT 1';" : ''} ${body}; END`;
  await admin.all(`CREATE OR REPLACE FUNCTION f(OUT r INT) LANGUAGE plpgsql AS $$ ${block} $$;
    CREATE OR REPLACE PROCEDURE p(INOUT r INT) LANGUAGE plpgsql AS $$ ${block} $$`);
}

// Each body leaves 1 in `r`, or fails with the SQLSTATE.
const abilities: [name: string, body: string, sqlstate?: string][] = [
  ['lock a table', "LOCK TABLE names; INSERT INTO names VALUES ('a')"],
  ['lock several tables', 'LOCK parents, children IN SHARE MODE NOWAIT; LOCK names IN ACCESS SHARE MODE'],
  [
    'defer constraints',
    `SET CONSTRAINTS ALL DEFERRED; INSERT INTO children VALUES (1); INSERT INTO parents VALUES (1);
      DELETE FROM children; DELETE FROM parents`,
  ],
  ['not commit a deferred violation', 'SET CONSTRAINTS ALL DEFERRED; INSERT INTO children VALUES (1)', '23503'],
  [
    'check deferred constraints',
    `r := 0; BEGIN SET CONSTRAINTS ALL DEFERRED; INSERT INTO children VALUES (1); SET CONSTRAINTS ALL IMMEDIATE;
      EXCEPTION WHEN foreign_key_violation THEN r := 1; END`,
  ],
  [
    'truncate several tables',
    `INSERT INTO parents VALUES (1); INSERT INTO children VALUES (1); TRUNCATE parents, children;
      r := 1 + (SELECT count(*) FROM parents) + (SELECT count(*) FROM children)`,
  ],
  ['read pg_class', "SELECT count(*) INTO r FROM pg_class WHERE relname = 'seats'"],
  ['read information_schema', "SELECT count(*) INTO r FROM information_schema.tables WHERE table_name = 'seats'"],
  ['read a system table', "SELECT count(*) INTO r FROM system.users WHERE user_id = 'admin'"],
  [
    'combine catalogs with tables',
    `DELETE FROM names; INSERT INTO names SELECT relname::text FROM pg_class WHERE relname = 'seats';
      SELECT count(*) INTO r FROM names JOIN pg_class ON relname = name`,
  ],
  ['explain', 'EXPLAIN DELETE FROM seats WHERE id = 1 INTO line; r := (SELECT count(*) FROM seats) - 1'],
  [
    'explain with ANALYZE',
    "r := 0; FOR line IN EXPLAIN ANALYZE SELECT * FROM seats LOOP r := r + (line = 'Rows returned: 2')::int; END LOOP",
  ],
  ['run a statement without an effect', 'ANALYZE seats'],
  ['recurse for 64 levels', 'r := descend(62)'],
  ['not recurse for 65 levels', 'r := descend(63)', '54001'],
];
for (const [name, body, sqlstate] of abilities) {
  test(`in every form of call, a function can ${name}`, async () => {
    for (const mayRunDdl of [false, true]) {
      await define(body, mayRunDdl);
      for (const [form, call] of Object.entries(forms)) {
        const outcome = await call().then(String, (error: Error) => error.message);
        assert.match(outcome, new RegExp(sqlstate ? `^${sqlstate} ` : '^1$'), `${form}, ${mayRunDdl}: ${outcome}`);
      }
    }
  });
}

test('a function that runs DDL has the same limit on recursion, and its caller can run DDL too', async () => {
  await admin.ok(`CREATE FUNCTION dig(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    IF n > 0 THEN RETURN dig(n - 1); END IF; CREATE TABLE dug (id INT); DROP TABLE dug; RETURN 1; END $$`);
  await define('r := dig(62)');
  assert.equal(await forms.bare(), 1);
  await assert.rejects(forms['with a key'](), /0A000 .*not supported in this function call/);
  await define('r := dig(63)');
  await assert.rejects(forms.bare(), /54001/);
});

const awaitWaiter = () =>
  eventually(async () => assert.equal(Number(await admin.value('SELECT count(*) FROM system.lock_waits')), 1));

test("in every form of call, LOCK TABLE waits for a writer, and the function then sees the writer's rows", async () => {
  await define("LOCK TABLE names; SELECT count(*) INTO r FROM names WHERE name = 'late'; DELETE FROM names");
  for (const [form, call] of Object.entries(forms).filter(([form]) => !/open|serializable/.test(form))) {
    await other.rows("BEGIN; INSERT INTO names VALUES ('late')");
    const calling = call();
    await awaitWaiter();
    await other.rows('COMMIT');
    assert.equal(String(await calling), '1', form);
  }
});

test('a failed block releases its locks, even one for which the call has waited, and keeps earlier ones', async () => {
  await define(`UPDATE seats SET n = n + 1 WHERE id = 2;
    BEGIN
      PERFORM 1 FROM seats WHERE id = 1 FOR UPDATE; LOCK TABLE names; PERFORM pg_advisory_xact_lock(7);
      PERFORM 1 FROM seats WHERE id = 2 FOR UPDATE; RAISE 'failed';
    EXCEPTION WHEN raise_exception THEN NULL; END`);
  for (const call of ['SELECT f()', 'SELECT f() + 0', 'CALL p(NULL)']) {
    await other.rows('BEGIN; SELECT 1 FROM seats WHERE id = 1 FOR UPDATE');
    const calling = wire.rows(`BEGIN; ${call}`);
    await awaitWaiter();
    await other.rows('COMMIT');
    await calling;

    await other.rows('BEGIN; SELECT 1 FROM seats WHERE id = 1 FOR UPDATE NOWAIT; LOCK names NOWAIT');
    assert.equal(await other.value('SELECT pg_try_advisory_xact_lock(7)'), 't');
    await assert.rejects(other.rows('SELECT 1 FROM seats WHERE id = 2 FOR UPDATE NOWAIT'), /55P03/);
    await Promise.all([other.rows('ROLLBACK'), wire.rows('COMMIT')]);
  }
});

test('the commit of a call empties a table with ON COMMIT DELETE ROWS', async () => {
  await wire.rows('CREATE TEMP TABLE scratch (id INT) ON COMMIT DELETE ROWS');
  await define('INSERT INTO scratch VALUES (1); SELECT count(*) INTO r FROM scratch');
  for (const call of ['SELECT f()', 'SELECT f() + 0', 'CALL p(NULL)']) {
    assert.equal(await wire.value(call), '1');
    assert.equal(await wire.value('SELECT count(*) FROM scratch'), '0', call);
  }
});
