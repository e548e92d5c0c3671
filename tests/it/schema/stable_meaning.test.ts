// Tests statements whose meaning must not silently depend on later settings, schema changes or the length of a name.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { bind, execute, parse, sync, Wire } from '../lib/wire.js';

let server: Server, db: Wire;
before(async () => {
  server = await Server.start();
  db = await Wire.connect(server, { user: 'token', password: server.rootToken() });
});
after(() => server.stop());

test('a prepared timestamp literal is rejected in another time zone', async () => {
  await db.rows(`SET TIME ZONE 'Asia/Tokyo'; PREPARE one AS SELECT '2024-01-01'::timestamptz;
    PREPARE list AS SELECT '{2024-01-01}'::timestamptz[];
    PREPARE fixed AS SELECT '2024-01-01 00:00Z'::timestamptz, DATE '2024-01-01', '1', '{}'`);
  await db.exec(parse("SELECT now() > '2024-01-01'", 'parsed'), sync);
  await db.rows("EXECUTE one; SET TIME ZONE 'UTC'; EXECUTE fixed");
  for (const name of ['one', 'list']) await assert.rejects(db.rows(`EXECUTE ${name}`), /time zone has changed/);
  assert.match(String(await db.exec(bind([], 'parsed'), execute(), sync)), /0A000 prepare again/);
});

test('a long name matches as a parameter or a variable', async () => {
  const long = 'n'.repeat(70);
  const count = 'SELECT count(*) FROM pg_constraint WHERE conname';
  await db.rows(`CREATE TABLE named (a int CONSTRAINT ${long} CHECK (a > 0));
    PREPARE equal AS ${count} = $1; PREPARE listed AS ${count} IN ($1, 'a'); PREPARE among AS ${count} = ANY ($1);
    CREATE FUNCTION inlined(n name) RETURNS bigint STABLE LANGUAGE sql AS '${count} = n';
    CREATE FUNCTION by_name(t text) RETURNS bigint LANGUAGE plpgsql
    AS $$ DECLARE n name = t; BEGIN RETURN (${count} = n); END $$`);
  for (const sql of [
    `EXECUTE equal('${long}')`,
    `EXECUTE listed('${long}')`,
    `EXECUTE among('{a,${long}}')`,
    `SELECT inlined('${long}')`,
    `SELECT by_name('${long}')`,
    `${count} = '${long}'::name`,
  ]) {
    assert.equal(await db.value(sql), '1', sql);
  }
});

test('DDL cannot break a * in BEGIN ATOMIC, or the default of a domain', async () => {
  await db.rows(`CREATE TABLE pairs (a int, b int); CREATE SEQUENCE ids; CREATE DOMAIN id AS bigint DEFAULT nextval('ids');
    CREATE FUNCTION all_pairs() RETURNS TABLE (x int, y int) BEGIN ATOMIC SELECT * FROM pairs; END`);
  for (const sql of [
    'ALTER TABLE pairs ADD c int',
    'ALTER TABLE pairs DROP b',
    'ALTER SEQUENCE ids RENAME TO keys',
    'DROP SEQUENCE ids',
  ]) {
    await assert.rejects(db.rows(sql), /depends on/, sql);
  }

  await db.rows('CREATE SCHEMA other; CREATE SEQUENCE other.ids START 100; CREATE TABLE other.t (id id)');
  assert.equal(await db.value('INSERT INTO other.t DEFAULT VALUES RETURNING id'), '1');
  await db.rows('ALTER DOMAIN id DROP DEFAULT; DROP SEQUENCE ids');
});
