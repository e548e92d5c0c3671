// Tests DO, functions and triggers against PostgreSQL, and together with partitions and backups.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { awaitJob, jobOf } from './lib/cold.js';
import type { Client } from './lib/http.js';
import { Postgres } from './lib/pg.js';
import { Server } from './lib/server.js';
import { ENDLESS, Wire, brief, copyData, copyDone, fieldsOf, query, run, sync } from './lib/wire.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
});
after(() => server.stop());

const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
const state = async (sql: string, client = root) => (await client.sql(sql)).error?.sqlstate;

/** Returns the rows, command tags, SQLSTATE, raised message and transaction status that `sql` produces. */
async function outcome(wire: Wire, sql: string) {
  wire.send(query(sql), ...(sql.startsWith('COPY') ? [copyData('20\t\\N\n21\tskip\n'), copyDone] : []));
  const messages = (await wire.until()).filter((m) => 'DCEZ'.includes(m.letter));
  const error = messages.filter((m) => m.letter === 'E').map(fieldsOf)[0];
  return { text: messages.map(brief).join('|') + (error?.C === 'P0001' ? error.M : ''), message: error?.M };
}

test('rows, command tags and SQLSTATEs match PostgreSQL', { skip: Postgres.missing() }, async (t) => {
  const postgres = await Postgres.start();
  t.after(() => postgres.stop());
  const [ours, theirs] = [await connect(), await Wire.connect(postgres.socket, { user: 'postgres' })];
  const differences = [];
  for (const sql of readFileSync(new URL('routines.sql', import.meta.url), 'utf8').trim().split(/\n(?! )/)) {
    const [actual, expected] = [await outcome(ours, sql), await outcome(theirs, sql)];
    if (actual.text !== expected.text) {
      differences.push(`${sql}\n  ${actual.text} (${actual.message})\n  expected ${expected.text}`);
    }
  }
  assert.ok(differences.length === 0, differences.join('\n'));
});

test('unsupported constructs are rejected by name, and handlers cannot hide them', async () => {
  for (const [body, name] of [
    ['LOOP END LOOP;', 'LOOP'], ["EXECUTE 'SELECT 1';", 'EXECUTE'], ['COMMIT;', 'COMMIT'],
    ['SAVEPOINT s;', 'transaction control'], ['DECLARE r record; BEGIN END;', 'RECORD'], ['GRANT a TO b;', 'GRANT'],
    ["RAISE '%', ARRAY[1];", 'array'],
  ]) {
    const { error } = await root.sql(`DO $$ BEGIN CREATE SCHEMA never; ${body} EXCEPTION WHEN OTHERS THEN END $$`);
    assert.equal(error?.sqlstate, '0A000', body);
    assert.match(error.message, new RegExp(name));
  }
  assert.equal(await state('USE never'), '3F000');
  for (const [body, name] of [['RETURN (SELECT 1);', /subquery/], ['RETURN later();', /recursion/]] as const) {
    await root.ok(`CREATE OR REPLACE FUNCTION later() RETURNS int LANGUAGE plpgsql AS 'BEGIN ${body} END'`);
    assert.match((await root.sql('SELECT later()')).error!.message, name);
  }
  assert.match((await root.sql('SELECT later() FROM pg_class')).error!.message, /needs DuckDB/);
  assert.equal(await state(`DO $$ ${'BEGIN '.repeat(100)}${'END; '.repeat(100)} $$`), '54000');
});

test('DO sends notices, works in the extended protocol, and obeys the statement timeout', async () => {
  const wire = await connect();
  assert.match((await wire.exec(run("DO $$ BEGIN RAISE NOTICE 'hi'; END $$"), sync)).join('|'), /N 00000\|C DO\|Z I/);
  await wire.rows('SET statement_timeout = 100');
  assert.deepEqual(await wire.exec(`DO $$ BEGIN PERFORM (${ENDLESS}); EXCEPTION WHEN OTHERS THEN END $$`),
    ['E 57014', 'Z I']);
});

test('routines run as the caller, and survive a restart and a restore', async () => {
  const job = async (sql: string) => await awaitJob(root, jobOf(await root.message(sql))!);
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
  await root.ok('DROP NAMESPACE app');
  await job("RESTORE DATABASE app FROM 'b/app'");
  await ann.ok('DELETE FROM app.notes WHERE true');
  await job("RESTORE TABLE app.notes FOR USER 'ann' FROM 'b/app'");
  await server.restart();
  await ann.ok("INSERT INTO app.notes VALUES (2, '+')");
  assert.deepEqual(await ann.rows('SELECT v FROM app.notes ORDER BY id'), [['-ann'], ['+ann']]);
  assert.deepEqual(await bob.rows('SELECT v FROM app.notes'), [['-bob']]);
});
