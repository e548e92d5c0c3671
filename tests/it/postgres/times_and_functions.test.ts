// Compares interval columns, date and time input, JSON paths and other common functions with PostgreSQL.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { Postgres } from '../lib/pg.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { bind, cancelRequest, execute, parse, sync, Wire } from '../lib/wire.js';

const words = (text: string) => text.trim().split(/\s*(?:;|\n)\s*/);

const times = words(`Jan 5 2024; 5 January 2024 10:00 PST; Mon Feb 10 17:32:01 1997; January 8, 1999; 1/8/1999; 01/02/03
  18/1/1999; 19990108; 990108; 1999.008; 2024-366; J2451187; 1999-Jan-08; 08-Jan-99; Jan-08-1999; 99-Jan-08; 99 Jan 08
  08 Jan 1999; 1999 08 Jan; 1999 01 08; 01 08 99; 1999/02/10 17:32:01; 2001.12.27 04:05:06.789-08; Sept 9 69; Feb 30 2024
  20011227 040506+08; 20011227T040506.789-08; 2001-12-27T04:05:06Z; 2001-12-27 T 04:05; 2001-12-27 0405; 2001-12-27 10:11.5
  Feb 10 5:32PM 1997; 2024-01-05 12:00 am; 2024-01-05 13:00 pm; Tuesday, 5 March 2024 at 10:00 GMT; Mon 2024-01-08
  Fri, 05 Jan 2024 10:00:00 +0100; Wed Jul 11 10:51:14 America/New_York 2001; 2001-07-11 10:51 GMT+4; 2001-07-11 10:51 PST8PDT
  2024-01-05 10:00 Mars/Base; 2024-01-05 10:00+16; 2024-01-05 10:00 +530; 2024-01-05 10:00 UTC EST; Jan 2024; Jan Feb 5 2024
  10:11 PM; 040506; 040506.789-08; T040506; 04:05 PST; 04:05 America/New_York; 2003-03-07 15:36:39 America/New_York; 24:00
  2024-01-05 23:59:60; 1; 12; 2024; infinity; -infinity; +infinity; 2024-01-05 AD; 0097-02-16; 5.1.2024; 10:00 2024-01-05`);

const numbers = words(`-34,338,492|99G999G999; -34,338,492.654,878|99G999G999D999G999; <564646.654564>|999999.999999PR
  0.00001-|9.999999S; 5.01-|FM9.999999S; 5.01-|FM9.999999MI; 5 4 4 4 4 8 . 7 8|9 9 9 9 9 9 . 9 9; .01|FM9.99; .0|99999999.99999999
  0|99.99; .-01|S99.99; .01-|99.99S; 34,50|999,99; 123,000|999G; 123456|999G999; $1234.56|L9,999.99; $1,234.56|L99,999.99
  1234.56|L99,999.99; 42nd|99th; 1,234|FM9,999; 12345|99.99; 1.239|9.99; abc|999; +12|SG99; 12-|99MI; é12|ü99; 1|; 12|9S9S`);

const documents = [
  '{"a": [1, -2.5, {"b": "abc"}], "c": {"b": "Abd\\nx", "d": null}, "n": "1.50"}',
  '[1, 2, 0, "x", [3, 4]]',
  '7',
];
const paths =
  words(`$.a; $.a.b; $.*; $[*]; $[0]; $[1 to last, 0]; $[last - 1]; $[1.9]; $[9]; $["a"]; $.**; $.**{1 to 2}.b
  $.**{last}; $.type(); $.*.type(); $.size(); $.a.size(); $.n.double(); $.c.b.double(); $.a[0 to 1].abs(); $.a[1].floor()
  $.a[1].ceiling(); $.abs(); $.keyvalue().key; $.c.keyvalue().value; -$[0 to 2]; +$; $[0] + 2 * $[1] - .5; $[0] / 3; 1 / $[2]
  (7 % -4.).abs(); $ + 1; $[*] ? (2 / @ > 0); $[*] ? ((2 / @ > 0) is unknown); $ ? (@[*] > 1); $[*] > 1; ($[0] == 1).type()
  $.**.b ? (@ starts with "ab"); $.** ? (@ starts with $prefix); $.**.b ? (@ like_regex "^ab" flag "i"); $ ? (exists (@.a.b))
  $.**.b ? (@ like_regex "d.x" flag "s"); $.**.b ? (@ like_regex "^x" flag "m"); $.**.b ? (@ like_regex "." flag "q")
  $[*] ? (!(@ == 1) && @ < 3 || @ == "\\x78"); $missing; last; @; $.a(); 1a; $ like_regex "("; $ like_regex "a" flag "z"`);

describe('times and functions', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, server: Server, ours: Wire, theirs: Wire;
  const connect = (user: string) => Wire.connect(server, { user });
  before(async () => {
    [postgres, server] = await Promise.all([Postgres.start(), Server.start()]);
    await server.createUser('admin', 'dba');
    ours = await connect('admin');
    theirs = await Wire.connect(postgres.socket, { user: 'postgres', parameters: { TimeZone: 'UTC' } });
  });
  after(() => Promise.all([postgres.stop(), server.stop()]));

  /** Compares the rows, tags and SQLSTATEs of each statement. */
  async function compare(statements: (string | Buffer)[]) {
    const differences = [];
    for (const sql of statements) {
      const outcome = async (wire: Wire) => (await wire.exec(sql)).filter((m) => /^[DdCE]/.test(m)).join('|');
      const [actual, expected] = await Promise.all([ours, theirs].map(outcome));
      if (actual !== expected) differences.push(`${sql}\n  ${actual}\n  expected ${expected}`);
    }
    assert.ok(differences.length === 0, differences.join('\n'));
  }

  test('statements have the same results', async () => {
    const script = readFileSync(new URL('times_and_functions.sql', import.meta.url), 'utf8');
    await compare(script.trim().split(/\n(?! )/));
  });

  test('intervals and infinite values have the same binary format', async () => {
    const bytes = (hex: string) => Buffer.from(hex, 'hex');
    const binary = (sql: string, ...values: Buffer[]) =>
      Buffer.concat([parse(sql), bind(values, '', '', [1]), execute(), sync]);
    await compare([
      binary('INSERT INTO spans (id, a) VALUES (9, $1)', bytes('ffffffffffffffff00000002fffffffd')),
      binary('SELECT *, a::text FROM spans ORDER BY id'),
      binary(
        'INSERT INTO ends VALUES ($1, $2, $3)',
        ...['80000000', '7fffffffffffffff', '8000000000000000'].map(bytes),
      ),
      binary('SELECT *, ends::text FROM ends ORDER BY d, t'),
    ]);
  });

  test('dates and times are parsed alike', () =>
    compare([
      ...times.flatMap((text) => ['date', 'timestamp', 'timestamptz'].map((type) => `SELECT ${type} '${text}'`)),
      // A TIME also accepts a date that a T follows, which PostgreSQL rejects.
      ...times.filter((text) => !/^2001-12-27 ?T|^2024-366/.test(text)).map((text) => `SELECT time '${text}'`),
    ]));

  test('numbers are parsed alike', () =>
    compare(numbers.map((pair) => `SELECT to_number('${pair.replace('|', "', '")}')`)));

  test('JSON paths have the same items and errors in both modes', () =>
    compare(
      paths
        .flatMap((path) => documents.flatMap((json) => ['lax', 'strict'].map((m) => `'${json}', '${m} ${path}'`)))
        .flatMap((args) => [
          `SELECT jsonb_path_query_array(${args}, '{"prefix": "A"}')`,
          `SELECT jsonb_path_query_array(${args}, '{"prefix": 1}', true), jsonb_path_exists(${args}, '{"prefix": 1}', true)`,
        ]),
    ));

  test('the cost of a password hash is limited', async () => {
    for (const salt of [
      "gen_salt('bf', 15)",
      "'$2a$31$abcdefghijklmnopqrstuu'",
      "'_zzzzj2zz'",
      "'$6$rounds=999999999$a'",
    ]) {
      await assert.rejects(ours.rows(`SELECT crypt('x', ${salt})`), /at most 14|algorithm of this salt/);
    }
  });

  test('crypt is rejected in expressions that the writer evaluates', async () => {
    await ours.rows('CREATE TABLE hashed (id INT PRIMARY KEY, t TEXT); CREATE TOPIC public.hashes');
    for (const sql of [
      "ALTER TABLE hashed ADD CHECK (crypt(t, 'ab') <> '')",
      "ALTER TABLE hashed ADD h TEXT GENERATED ALWAYS AS (crypt(t, 'ab')) STORED",
      "CREATE INDEX ON hashed (crypt(t, 'ab'))",
      "CREATE DOMAIN slow AS TEXT CHECK (crypt(VALUE, 'ab') <> '')",
      "ALTER TOPIC public.hashes ADD SOURCE hashed ON INSERT WHERE crypt(t, 'ab') = ''",
    ]) {
      await assert.rejects(ours.rows(sql), /volatile|immutable/i, sql);
    }
    await ours.rows('DROP TOPIC public.hashes; DROP TABLE hashed');
  });

  test('a sleep lasts, and ends at the timeout', async () => {
    const clock = adjustableClock();
    const config = { 'execution.statement_timeout_ms': 0, 'execution.transaction_timeout_ms': 0 };
    await using own = await Server.start({ config, env: clock.env });
    const wire = await Wire.connect(own, { user: 'token', password: own.root().token });
    let hasEnded = false;
    const lasted = wire
      .value("SELECT clock_timestamp() - now() >= '1000 s' FROM pg_sleep(1000)")
      .finally(() => (hasEnded = true));
    await eventually(() => {
      clock.jump({ seconds: 100 });
      assert.ok(hasEnded, 'the sleep does not end');
    });
    assert.equal(await lasted, 't');
    wire.close();

    await ours.rows("SET statement_timeout = '50ms'");
    assert.ok((await ours.exec('SELECT pg_sleep(1000)')).includes('E 57014'));
    await ours.rows('RESET statement_timeout');
  });

  test('sleeps are limited, delay no other user, and can be canceled', async (t) => {
    const own = await Server.start({ config: { 'execution.query_threads': 2 } });
    t.after(() => own.stop());
    const users = [...'abcdefgh'].map((letter) => `user_${letter}`);
    for (const user of users) await own.createUser(user);
    await own.root().ok('CREATE USER TABLE public.notes (n int)');
    const [other, ...sleepers] = await Promise.all(
      [users[7], ...users.slice(0, 7), ...users.slice(0, 7)].map((user) => Wire.connect(own, { user })),
    );

    // Of 14 sleeps in reads and writes, five exceed the limit for users, which leaves some to administrators.
    const errors: string[] = [];
    const sleeps = sleepers.map(async (wire, i) => {
      const sql = i % 2 ? 'SELECT pg_sleep(1000)' : 'INSERT INTO notes VALUES (length(pg_sleep(1000)::text))';
      errors.push(...(await wire.exec(sql)).filter((m) => m.startsWith('E')));
    });
    await eventually(async () => assert.deepEqual(errors, Array(5).fill('E 53400')));
    await own.root().ok('SELECT pg_sleep(0.001)');
    await other.rows('INSERT INTO notes SELECT generate_series(1, 20000)');
    assert.equal(await other.value('SELECT count(*) FROM notes'), '20000');

    for (const wire of sleepers) (await Wire.open(own)).send(cancelRequest(wire.id, wire.key));
    await Promise.all(sleeps);
    assert.deepEqual(errors.slice(5), Array(9).fill('E 57014'));
  });
});
