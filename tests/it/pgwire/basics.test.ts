// Tests the PostgreSQL protocol message by message: each conversation must produce the same responses from KalamDB and
// from PostgreSQL.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { type Turn, testLikePostgres } from '../lib/converse.js';
import { Server } from '../lib/server.js';
import {
  Wire, bind, close, describe, execute, fieldsOf, flush, int16, int32, message, parse, query, run, sync, text,
} from '../lib/wire.js';

const ids = 'SELECT id FROM t ORDER BY id';
const insert = (id: number) => `INSERT INTO t VALUES (${id}, 'x')`;

const conversations: Record<string, Turn[]> = {
  'simple queries': ['SELECT 1 AS a, NULL::text AS b', '', ' ; /* nothing */', `${ids}; SELECT 2 AS two;`,
    'SELECT nope',
    'SELEC 1', "SELECT 'open", "UPDATE t SET v = 'y' WHERE id = 1 RETURNING v", 'DELETE FROM t WHERE id > 100'],
  'statements of one Query are one transaction': [`${insert(4)}; ${insert(1)}; ${insert(5)}`, ids,
    `${insert(4)}; COMMIT; ${insert(5)}; SELECT 1 / 0`, ids, `${insert(6)}; BEGIN; ${insert(7)}`, 'ROLLBACK', ids,
    'CREATE TABLE later (id INT PRIMARY KEY); INSERT INTO later VALUES (1); SELECT id FROM later; DROP TABLE later',
    'CREATE TABLE never (id INT PRIMARY KEY); SELECT 1 / 0', 'SELECT id FROM never'],
  'transaction blocks': ['COMMIT', 'ROLLBACK', 'BEGIN', 'BEGIN', insert(4), ids, insert(4), 'SELECT 1',
    'SHOW TimeZone', '',
    [parse('SELECT 1'), sync], 'COMMIT', ids, 'START TRANSACTION', insert(4), 'END', 'BEGIN WORK', insert(5), 'ABORT',
    ids,
    'BEGIN', 'SELECT nope', 'ROLLBACK', 'BEGIN nonsense', 'BEGIN', insert(6), 'COMMIT AND CHAIN', insert(7),
    'ROLLBACK AND NO CHAIN', 'COMMIT AND CHAIN', ids],
  savepoints: ['SAVEPOINT a', 'ROLLBACK TO a', 'BEGIN', 'SAVEPOINT a', insert(4), 'SAVEPOINT "B"', insert(1),
    'RELEASE a',
    'ROLLBACK TO SAVEPOINT "B"', ids, 'SHOW nothing_there', 'ROLLBACK TO nope', 'ROLLBACK TO a', insert(5),
    'RELEASE SAVEPOINT a', 'COMMIT', ids],
  'transaction modes': ['SHOW TRANSACTION ISOLATION LEVEL', 'BEGIN READ ONLY', ids, insert(4), 'ROLLBACK',
    'BEGIN ISOLATION LEVEL SERIALIZABLE, READ WRITE', 'SHOW transaction_isolation', insert(4), 'COMMIT AND CHAIN',
    'SHOW transaction_isolation', 'COMMIT', 'SHOW transaction_isolation', 'SET TRANSACTION READ ONLY', 'BEGIN', ids,
    'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE', 'ROLLBACK', 'BEGIN', insert(5), 'SET TRANSACTION READ ONLY',
    insert(6), 'ROLLBACK', 'SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY', insert(5),
    'CREATE TABLE no (id INT PRIMARY KEY)', 'BEGIN READ WRITE', insert(5), 'COMMIT', ids],
  'writes in a read-only transaction': ['CREATE TABLE counted (id SERIAL PRIMARY KEY)',
    'BEGIN READ ONLY', [run("SELECT nextval('counted_id_seq')"), sync], 'ROLLBACK',
    'BEGIN READ ONLY', [run("SELECT setval('counted_id_seq', 50)"), sync], 'ROLLBACK',
    'BEGIN READ ONLY', 'SELECT id FROM counted FOR UPDATE', 'ROLLBACK',
    'BEGIN', 'LOCK counted', 'INSERT INTO counted DEFAULT VALUES RETURNING id', 'COMMIT', 'DROP TABLE counted'],
  'names that resemble a notice': ['CREATE TABLE "skips_Notice" (id INT PRIMARY KEY)', 'DROP TABLE "skips_Notice"'],
  settings: ["SET application_name = 'one'", 'SHOW application_name', 'BEGIN', 'SET application_name TO two',
    "SET LOCAL statement_timeout = '90s'", 'SHOW statement_timeout', 'SAVEPOINT a', 'SET application_name = three',
    'ROLLBACK TO a', 'COMMIT', "SET lock_timeout = 120000; SHOW lock_timeout",
    'SET application_name = four; SELECT 1 / 0',
    'SET LOCAL application_name = five', "SELECT set_config('application_name', 'six', false)",
    "SELECT set_config('app.tenant', 'a', true), current_setting('application_name')", "SET app.user_id = 7",
    "SELECT current_setting('app.user_id'), current_setting('app.none', true)", 'SHOW app.user_id', 'RESET app.user_id',
    'SHOW app.user_id', 'SET nothing_there = 1', "SET server_version = '1'", "SET statement_timeout = 'long'",
    "SET TIME ZONE 'UTC'", "SET search_path TO 'Other', public", 'SHOW search_path', ids, 'SET x', 'RESET ALL',
    'SHOW lock_timeout', 'SET client_min_messages = error', 'COMMIT', 'DISCARD ALL', 'COMMIT',
    [parse('SHOW DateStyle'), describe('S'), bind(), execute(), sync]],
  'PREPARE and EXECUTE': ['PREPARE one (int) AS SELECT v FROM t WHERE id = $1', 'EXECUTE one (1 + 1)', 'EXECUTE one',
    "EXECUTE one ('x')", 'PREPARE one AS SELECT 1', 'PREPARE bad AS SELECT nope',
    'PREPARE put AS INSERT INTO t VALUES ($1, $2)',
    'EXECUTE put (4, NULL)', [bind(['4'], 'one'), execute(), sync],
    [parse('EXECUTE one (3)'), bind(), describe('P'), execute(), sync],
    'DEALLOCATE one', 'EXECUTE one (1)', 'DEALLOCATE one', [parse(ids, 'S_1'), sync], 'EXECUTE "S_1"', 'DEALLOCATE ALL',
    [bind([], 'S_1'), sync], 'BEGIN', 'DISCARD ALL', 'ROLLBACK'],
  'statements and portals': [[parse('SELECT id, v FROM t WHERE id = $1'), describe('S'), sync],
    [bind(['2']), describe('P'), execute(), sync], [bind([int32(3)], '', '', [1, 0]), describe('P'), execute(), sync],
    [bind([null]), execute(), execute(), sync],
    [parse('INSERT INTO t VALUES ($1, $2)', 'put', [21]), describe('S', 'put'), sync],
    [bind([int16(4), 'four'], 'put'), describe('P'), execute(), sync], [parse('SELECT 1', 'put'), sync],
    [bind(['5', 'five'], 'put'), execute(), execute(), sync],
    [close('S', 'put'), close('S', 'put'), close('P', 'none'), sync],
    [parse(''), describe('S'), bind(), describe('P'), execute(), sync], [parse('SELECT 1; SELECT 2'), sync],
    [bind(), sync],
    [execute('none'), sync], [describe('S', 'none'), sync], ids],
  'invalid extended-query messages': [[parse('SELECT id FROM t WHERE id = $1', 's'), sync], [bind([], 's'), sync],
    [bind(['x'], 's'), sync], [bind(['1'], 's', '', [0, 0]), sync],
    [bind(['1'], 's', 'p'), bind(['1'], 's', 'p'), sync],
    [message('B', text(''), text('s'), int16(0), int16(1), int32(100)), sync],
    [message('D', Buffer.from('X'), text('')), sync],
    [message('E', text('')), sync], [bind(['1'], 's'), execute(), sync]],
  pipelines: [[run(insert(4)), run(insert(1)), run(insert(5)), query('SELECT 1'), sync], ids,
    [run(insert(4)), run(ids), run(insert(5)), sync], [run('BEGIN'), run(insert(6)), sync],
    [run('COMMIT'), run(insert(7)), run('SELECT nope'), sync],
    { send: [run(insert(8)), flush], until: 'C' }, { send: [parse('SELECT nope'), flush], until: 'E' },
    [run(ids), sync], ids],
  'suspended portals': [[parse(ids, 's'), bind([], 's', 'a'), execute('a', 2), execute('a', 1), execute('a', 1),
    execute('a'), sync],
    [execute('a'), sync], 'BEGIN', [bind([], 's', 'a'), bind([], 's', 'b'), execute('a', 1), execute('b', 2), sync],
    insert(4),
    [close('S', 's'), execute('b', 2), execute('a', 1), sync], 'COMMIT', [execute('a'), sync]],
  'ALTER TABLE after a statement is prepared': [[parse('SELECT * FROM t WHERE id = 1', 'all'), parse(ids, 'ids'),
    sync],
    'BEGIN', 'ALTER TABLE t ADD COLUMN w INT', [bind([], 'all'), execute(), sync], 'ROLLBACK',
    [bind([], 'all'), execute(), sync],
    'ALTER TABLE t ADD COLUMN w INT', [bind([], 'all'), execute(), sync], [bind([], 'all'), execute(), sync],
    [bind([], 'ids'), execute(), sync]],
};

let server: Server;
before(async () => {
  server = await Server.start();
  await server.createUser('admin', 'dba');
});
after(() => server.stop());

testLikePostgres(() => server, conversations);

test('the position of an error is counted in characters from the start of the query string', async () => {
  const wire = await Wire.connect(server, { user: 'admin' });
  for (const sql of ["SELECT 'größe'; SELECT nope", "/* é */ SET application_name nope"]) {
    wire.send(query(sql));
    const error = (await wire.until()).find((m) => m.letter === 'E')!;
    assert.equal(+fieldsOf(error).P, sql.indexOf('nope') + 1);
  }
  wire.close();
});
