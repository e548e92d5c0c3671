// Tests COPY, cursors and advisory locks over the PostgreSQL protocol, by comparison with PostgreSQL and with several
// concurrent connections.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { type Turn, testLikePostgres } from '../lib/converse.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import {
  Wire,
  bind,
  brief,
  copyData,
  copyDone,
  copyFail,
  describe,
  execute,
  fieldsOf,
  flush,
  int16,
  int32,
  parse,
  query,
  run,
  sync,
} from '../lib/wire.js';

const rows = 'SELECT id, v FROM t ORDER BY id';
const copy = (sql: string, ...pieces: (string | Buffer)[]) => [query(sql), ...pieces.map(copyData), copyDone];
const head = Buffer.concat([Buffer.from('PGCOPY\n\xff\r\n\0', 'latin1'), int32(0), int32(0)]);
const tuple = (...fields: (Buffer | null)[]) =>
  Buffer.concat([int16(fields.length), ...fields.flatMap((f) => (f ? [int32(f.length), f] : [int32(-1)]))]);
const bytewise = (data: string | Buffer) => [...Buffer.from(data)].map((byte) => Buffer.from([byte]));
const awkward = `VALUES ('a,b', ''), ('say "x"', NULL), (E'tab\\t\\\\ \\n\\r', 'N'), ('\\.', 'größe')`;
const typed = `SELECT true, 1::int2, 2::int4, -3::int8, 0.1::float4, 1e-7::float8, 12.50::numeric(6, 2), 'é'::text,
  '\\x00ff'::bytea, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid, DATE '2024-02-29', TIME '01:02:03.5',
  TIMESTAMP '1999-12-31 23:59:59.000001', TIMESTAMPTZ '2024-01-01 12:00+02', INTERVAL '1 month 2 days 3 seconds',
  '[1, "a"]'::jsonb, ARRAY[1, NULL, 3], ARRAY['a b', 'NULL', '{"\\', ''], ARRAY[DATE '2024-01-01'], '{}'::int[],
    NULL::int`;
const hundreds = 'SELECT i::int AS i FROM generate_series(1, 200) g(i) ORDER BY 1';
const fetches = (...dirs: string[]) => dirs.map((dir) => `${/^MOVE/.test(dir) ? '' : 'FETCH '}${dir} c`);

const conversations: Record<string, Turn[]> = {
  'COPY FROM as text': [
    copy('COPY t FROM STDIN', '4\tx\\ty\n5\t\\N\n6', '\t\\101\\\\\n\\.\nrest'),
    rows,
    copy('COPY t (v, id) FROM STDIN', ...bytewise('größe\t7\r\n\t8\r\n')),
    copy('COPY t (id) FROM STDIN', '9'),
    copy('COPY t FROM STDIN'),
    copy("COPY t FROM STDIN WITH DELIMITER AS '|' NULL AS 'nil'", '10|nil\n'),
    copy("COPY t FROM STDIN (HEADER match, ENCODING 'LATIN1')", Buffer.from('id\tv\n11\t\xe9\n', 'latin1')),
    rows,
  ],
  'COPY FROM as CSV': [
    copy('COPY t FROM STDIN CSV HEADER', ...bytewise('id,v\n4,"a\n""b"""\n5,\n6,""\n\\.\n')),
    copy('COPY t FROM STDIN (FORMAT csv, FORCE_NOT_NULL (v))', '7,\n'),
    copy("COPY t FROM STDIN (FORMAT 'csv', FORCE_NULL (v), QUOTE '''', DELIMITER ';')", "8;''\n9;'a;b'\n"),
    rows,
  ],
  'COPY FROM in binary': [
    copy('COPY t FROM STDIN BINARY', ...bytewise(Buffer.concat([head, tuple(int32(4), Buffer.from('x')), int16(-1)]))),
    copy('COPY t FROM STDIN (FORMAT binary)', head, tuple(int32(5), null), tuple(int32(6), Buffer.alloc(0))),
    rows,
    copy('COPY t FROM STDIN BINARY', head, tuple(int32(7))),
    copy('COPY t FROM STDIN BINARY', head, int16(2), int32(4)),
    rows,
  ],
  'COPY is atomic': [
    copy('COPY t FROM STDIN', '4\tx\nfive\tx\n'),
    copy('COPY t FROM STDIN', '4\tx\n5\n'),
    copy('COPY t FROM STDIN', '4\tx\ty\n'),
    copy('COPY t FROM STDIN', Buffer.from('4\t\xff\n', 'latin1')),
    copy('COPY t FROM STDIN', Array.from({ length: 4500 }, (_, i) => `${i + 4}\tx\n`).join(''), '1\tagain\n'),
    [query('COPY t FROM STDIN'), copyData('4\tx\n'), copyFail('no')],
    copy('COPY t FROM STDIN; SELECT 1 / 0', '4\tx\n'),
    'COPY nope FROM STDIN',
    'COPY t (nope) FROM STDIN',
    'COPY t FROM STDIN (FORMAT xml)',
    rows,
  ],
  'COPY in transactions': [
    'BEGIN',
    'TRUNCATE t',
    copy('COPY t FROM STDIN WITH (FREEZE ON)', '4\tx\n'),
    'SAVEPOINT a',
    copy('COPY t FROM STDIN', '5\tx\n4\tx\n'),
    'COPY t FROM STDIN',
    'ROLLBACK TO a',
    'COPY t TO STDOUT',
    'COMMIT',
    'BEGIN',
    copy('COPY t FROM STDIN', '6\tx\n'),
    'ROLLBACK',
    'BEGIN READ ONLY',
    'COPY t FROM STDIN',
    'ROLLBACK',
    rows,
    'CREATE TABLE made (id INT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, "A b" INT DEFAULT 7, c VARCHAR(2))',
    copy('COPY made (c) FROM STDIN', 'x\ny\n'),
    copy('COPY made FROM STDIN', '9\t1\tz\n'),
    copy('COPY made (c) FROM STDIN', 'long\n'),
    'COPY (SELECT * FROM made ORDER BY id) TO STDOUT',
    'DROP TABLE made',
  ],
  'COPY by the extended protocol': [
    { send: [parse('COPY t FROM STDIN'), bind(), describe('P'), execute(), sync], until: 'G' },
    [copyData('4\tx\n'), flush, copyDone, sync],
    [run('COPY t FROM STDIN'), sync, copyData('x\tx\n'), copyDone, sync],
    [run('COPY t FROM STDIN'), copyFail('no'), run(rows), sync],
    [parse(`COPY (${rows}) TO STDOUT`), describe('S'), bind(), execute('', 1), sync],
  ],
  'COPY TO': [
    `COPY (${rows}) TO STDOUT`,
    'DELETE FROM t WHERE id > 1',
    'COPY t TO STDOUT (HEADER)',
    'COPY t (v) TO STDOUT CSV HEADER',
    `COPY (${awkward}) TO STDOUT`,
    `COPY (${awkward}) TO STDOUT (FORMAT csv, NULL 'N')`,
    "COPY (SELECT '\\.') TO STDOUT CSV",
    `COPY (${awkward}) TO STDOUT WITH CSV DELIMITER ';' ESCAPE '\\' FORCE QUOTE *`,
    'COPY t TO STDOUT (FORMAT csv, FORCE_QUOTE (id))',
    `COPY (${typed}) TO STDOUT BINARY`,
    'COPY (SELECT 1 WHERE false) TO STDOUT BINARY',
    'COPY (DELETE FROM t WHERE id = 1) TO STDOUT',
    "COPY (UPDATE t SET v = 'y' RETURNING v) TO STDOUT",
    'COPY (SELECT nope) TO STDOUT',
    'COPY (COMMIT) TO STDOUT',
    "COPY t TO STDOUT (QUOTE 'x')",
    "COPY t TO STDOUT (DELIMITER 'ab')",
    'COPY t (id) TO STDOUT (FORMAT csv, FORCE_QUOTE (v))',
    rows,
  ],
  'FETCH and MOVE in every direction': [
    'BEGIN',
    `DECLARE c SCROLL CURSOR FOR ${hundreds}`,
    ...fetches(
      '0',
      'PRIOR',
      '',
      'NEXT FROM',
      '2 IN',
      'FORWARD 0',
      'MOVE 0',
      'BACKWARD 2',
      'BACKWARD 5',
      'MOVE FORWARD 126',
      '4',
      '-3',
      'RELATIVE -62',
      'RELATIVE 0',
      'ABSOLUTE 64',
      'ABSOLUTE -2',
      'FORWARD ALL',
      'NEXT',
      'MOVE 0',
      'PRIOR',
      '1',
      'LAST',
      'FIRST',
      'ABSOLUTE 0',
      'ABSOLUTE 999',
      'MOVE BACKWARD ALL',
      'MOVE ALL',
      'ABSOLUTE -999',
      'MOVE RELATIVE 5',
      'MOVE LAST',
    ),
    'CLOSE c',
    'DECLARE c SCROLL CURSOR FOR SELECT 1 WHERE false',
    ...fetches('ALL', 'LAST', 'BACKWARD 1'),
    'CLOSE c',
    `DECLARE c NO SCROLL CURSOR FOR ${rows}`,
    ...fetches('ABSOLUTE 2', 'MOVE 0', 'ALL', 'ALL', 'PRIOR'),
    'ROLLBACK',
  ],
  'cursors end with their transaction, unless they are held': [
    `DECLARE c CURSOR FOR ${rows}`,
    'FETCH c',
    'CLOSE c',
    `DECLARE c CURSOR FOR ${rows}; FETCH c`,
    'FETCH c',
    'BEGIN',
    `DECLARE c CURSOR WITH HOLD FOR ${rows}`,
    `DECLARE d CURSOR WITHOUT HOLD FOR ${rows}`,
    'DELETE FROM t WHERE id = 2',
    'FETCH c',
    'COMMIT',
    'FETCH d',
    'FETCH c',
    'BEGIN',
    `DECLARE "D" CURSOR WITH HOLD FOR ${rows}`,
    'SAVEPOINT a',
    `DECLARE e CURSOR FOR ${rows}`,
    `DECLARE c CURSOR FOR ${rows}`,
    'ROLLBACK TO a',
    'FETCH "D"',
    'FETCH e',
    'ROLLBACK',
    'FETCH "D"',
    'FETCH c',
    'DECLARE f CURSOR WITH HOLD FOR SELECT nope',
    'DECLARE f CURSOR WITH HOLD FOR DELETE FROM t',
    'CLOSE ALL',
    'FETCH c',
    'SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *',
  ],
  'cursors are portals': [
    'BEGIN',
    [
      parse('DECLARE c CURSOR FOR SELECT id, v FROM t WHERE id >= $1 ORDER BY id'),
      describe('S'),
      bind(['1']),
      describe('P'),
      execute(),
      sync,
    ],
    [describe('P', 'c'), sync],
    [parse('FETCH 1 FROM c'), bind([], '', '', [1]), describe('P'), execute(), sync],
    [execute('c', 1), sync],
    'FETCH c',
    [parse(rows), bind([], '', 'p'), sync],
    'MOVE FORWARD 2 p',
    [execute('p'), sync],
    `DECLARE b BINARY CURSOR FOR SELECT id, v, ARRAY[id] AS a FROM t ORDER BY id`,
    'FETCH b',
    [run('FETCH b'), sync],
    'COMMIT',
  ],
  'advisory locks of one connection': [
    [run('SELECT pg_advisory_unlock(1)'), sync],
    'SET client_min_messages = error',
    'SELECT pg_advisory_lock(1)',
    'select PG_CATALOG.pg_try_advisory_lock(1) AS "Got"',
    'SELECT pg_advisory_unlock(1), pg_advisory_unlock_shared(1) b, pg_advisory_unlock(0, 1)',
    'SELECT pg_advisory_unlock(1), pg_advisory_unlock(1)',
    "SELECT pg_advisory_xact_lock(hashtext('a'))",
    "SELECT hashtextextended(repeat('x', i::int), (i - 9) * 3000000000) FROM generate_series(0, 30) g(i) ORDER BY i",
    "SELECT hashtext(left('größer als vierundzwanzig Zeichen', i::int)) FROM generate_series(0, 30) g(i) ORDER BY i",
    'WITH k AS (SELECT 77 AS n) SELECT pg_try_advisory_lock(n) FROM k',
    'SELECT pg_advisory_unlock(77)',
    'SELECT pg_try_advisory_lock(NULL), pg_advisory_lock(1, NULL)',
    'SELECT * FROM pg_try_advisory_lock_shared(-9223372036854775807)',
    'SELECT pg_advisory_xact_lock((SELECT max(id) FROM t) + 1)::text',
    'SELECT pg_advisory_unlock(4)',
    'SELECT pg_advisory_lock()',
    [
      parse('SELECT pg_try_advisory_xact_lock($1, $2), pg_advisory_lock($3)'),
      describe('S'),
      bind([int32(1), '2', '3'], '', '', [1]),
      execute(),
      sync,
    ],
    'BEGIN',
    'SELECT pg_advisory_lock(5)',
    'ROLLBACK',
    'SELECT pg_advisory_unlock(5)',
    'SELECT pg_advisory_unlock_all()',
    'SELECT pg_advisory_unlock(3)',
  ],
};

let server: Server;
const wires: Wire[] = [];
const connect = async (user = 'alice') => wires[wires.push(await Wire.connect(server, { user })) - 1];
before(async () => {
  server = await Server.start();
  await Promise.all([
    server.createUser('admin', 'dba'),
    server.createUser('other', 'dba'),
    server.createUser('alice'),
    server.createUser('bob'),
  ]);
});
after(() => (wires.forEach((w) => w.close()), server.stop()));

testLikePostgres(() => server, conversations);

test("COPY uses the user's partition, reports the failing line, and cannot access server files", async () => {
  const [admin, alice, bob] = await Promise.all(['admin', 'alice', 'bob'].map(connect));
  await admin.rows('CREATE USER TABLE notes (id INT PRIMARY KEY, v TEXT)');
  const lines = Array.from({ length: 20000 }, (_, i) => `${i}\tnote ${i}\n`);
  assert.deepEqual((await alice.exec(...copy('COPY notes FROM STDIN', ...lines))).slice(1), ['C COPY 20000', 'Z I']);
  assert.deepEqual((await bob.exec('COPY notes TO STDOUT')).slice(1), ['c', 'C COPY 0', 'Z I']);
  assert.deepEqual((await alice.exec('COPY notes TO STDOUT')).slice(1, -3).sort(), lines.map((l) => `d ${l}`).sort());
  bob.send(...copy('COPY notes FROM STDIN', '1\ta\nx\tb\n'));
  assert.equal(fieldsOf((await bob.until())[1]).W, 'COPY notes, line 2, column id');
  for (const sql of ["COPY notes FROM '/etc/passwd'", "COPY notes TO PROGRAM 'id'", "COPY (SELECT 1) TO '/tmp/x'"]) {
    assert.deepEqual(await admin.exec(sql), ['E 42501', 'Z I']);
  }
  bob.send(query('COPY notes FROM STDIN'), copyData(lines.join('')));
  await eventually(async () => assert.equal(await admin.value('SELECT count(*) FROM system.transactions'), '1'));
  bob.close();
  await eventually(async () => assert.equal(await admin.value('SELECT count(*) FROM system.transactions'), '0'));
  assert.equal(await (await connect('bob')).value('SELECT count(*) FROM notes'), '0');
});

test('under small limits, COPY uses smaller batches, and fails atomically if a row does not fit', async (t) => {
  const small = await Server.start({
    config: { 'limits.user_memory_bytes': 4 << 20, 'limits.max_result_bytes': 65536, 'execution.max_parameters': 50 },
  });
  t.after(() => small.stop());
  await small.createUser('admin', 'dba');
  const wire = await Wire.connect(small, { user: 'admin' });
  const lines = (from: number, n: number) => Array.from({ length: n }, (_, i) => `${from + i}\t${'x'.repeat(1000)}\n`);
  await wire.rows('CREATE TABLE t (id INT PRIMARY KEY, v TEXT)');
  assert.equal((await wire.exec(...copy('COPY t FROM STDIN', ...lines(0, 100))))[1], 'C COPY 100');
  const endless = Array.from({ length: 100 }, () => 'x'.repeat(65536));
  assert.match((await wire.exec(...copy('COPY t FROM STDIN', ...lines(100, 100), ...endless)))[1], /^E 5/);
  assert.equal(await wire.value('SELECT count(*) FROM t'), '100');
  assert.equal((await wire.exec('COPY t TO STDOUT')).at(-2), 'C COPY 100');
  wire.close();
});

const tries = async (wire: Wire, key: number | string, suffix = '') =>
  (await wire.value(`SELECT pg_try_advisory_xact_lock${suffix}(${key})`)) === 't';
/**
 * Requests an exclusive advisory lock on the connection `wire`, and returns once the request is queued. A queued
 * request blocks even shared requests that are compatible with the holder, which is how the connection `onlooker`
 * detects it.
 */
async function beginWaiting(wire: Wire, key: number, onlooker: Wire): Promise<void> {
  wire.send(query(`SELECT pg_advisory_lock(${key})`));
  await eventually(async () => assert.ok(!(await tries(onlooker, key, '_shared'))));
}

test("an exclusive advisory lock has only one holder among a user's connections", async () => {
  const [a, b, bob, admin, other] = await Promise.all(['alice', 'alice', 'bob', 'admin', 'other'].map(connect));
  await a.rows('SELECT pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock_shared(2)');
  assert.deepEqual(
    [
      await tries(b, 1),
      await tries(b, 1, '_shared'),
      await tries(b, '0, 1'),
      await tries(b, 2),
      await tries(b, 2, '_shared'),
    ],
    [false, false, true, false, true],
  );
  assert.ok(await tries(bob, 1));
  await admin.rows('SELECT pg_advisory_lock(1)');
  assert.ok(!(await tries(other, 1)), 'administrators share one lock space');
  await a.rows('SELECT pg_advisory_unlock(1)');
  assert.ok(!(await tries(b, 1)));
  await a.rows('DISCARD ALL');
  assert.ok(await tries(b, 1));

  await a.rows('BEGIN; SELECT pg_advisory_xact_lock(3)');
  await a.rows('SAVEPOINT s; SELECT pg_advisory_xact_lock(4), pg_advisory_xact_lock(3)');
  await a.rows('ROLLBACK TO s; SELECT pg_advisory_unlock_all()');
  assert.deepEqual([await tries(b, 3), await tries(b, 4)], [false, true]);
  await a.rows('COMMIT');
  assert.ok(await tries(b, 3));
  assert.deepEqual(await a.exec('SELECT i FROM generate_series(1, 2) g(i) WHERE pg_try_advisory_lock(i)'), [
    'E 0A000',
    'Z I',
  ]);
  const hundred = (from: number) => `SELECT ${Array.from({ length: 100 }, (_, i) => `pg_advisory_lock(${from + i})`)};`;
  await a.rows(Array.from({ length: 10 }, (_, i) => hundred(1000 + 100 * i)).join(''));
  assert.deepEqual(await a.exec('SELECT pg_advisory_lock(9)'), ['E 54000', 'Z I']);
});

test('waiting for an advisory lock ends with the lock, a timeout, a cancel request or a deadlock', async () => {
  const [a, b, c] = await Promise.all([connect(), connect(), connect()]);
  await a.rows('SELECT pg_advisory_lock_shared(10)');
  assert.deepEqual(await b.exec("SET lock_timeout = '20ms'; SELECT pg_advisory_lock(10)"), ['C SET', 'E 55P03', 'Z I']);
  assert.deepEqual(await b.exec("SET statement_timeout = '200ms'; SELECT pg_advisory_lock(10)"), [
    'C SET',
    'E 57014',
    'Z I',
  ]);
  await beginWaiting(b, 10, c);
  await b.cancel(server);
  assert.deepEqual((await b.until()).map(brief), ['E 57014', 'Z I']);
  assert.ok(await tries(c, 10, '_shared'));

  await b.rows('SELECT pg_advisory_lock(11)');
  await beginWaiting(b, 10, c);
  assert.deepEqual(await a.exec('SELECT pg_advisory_lock(11)'), ['E 40P01', 'Z I']);
  a.close();
  assert.deepEqual((await b.until()).map(brief).slice(-2), ['C SELECT 1', 'Z I']);
  assert.ok(!(await tries(c, 10, '_shared')));
});
