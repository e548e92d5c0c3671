// Casts strings in a column to each type, with the default executor, with DuckDB and on PostgreSQL 15. The values must
// match, and a cast that fails on one must fail on all. The exceptions are the accepted string formats and value ranges
// that docs/reference/differences.md lists.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { asSecond } from '../lib/http.js';
import { Postgres } from '../lib/pg.js';
import { compare } from '../lib/pgcompare.js';
import { Server } from '../lib/server.js';

const missing = Postgres.missing();
const executors = ['auto', 'duckdb'];
let servers: Server[] = [];
let postgres: Postgres;
before(async () => {
  if (missing === undefined) {
    [postgres, ...servers] = await Promise.all([
      Postgres.start(),
      ...executors.map((e) => Server.start({ config: { 'execution.executor': e } })),
    ]);
  }
});
after(async () => {
  await Promise.all([postgres?.stop(), ...servers.map((s) => s.stop())]);
});

const types = [
  'SMALLINT',
  'INT',
  'BIGINT',
  'REAL',
  'DOUBLE PRECISION',
  'NUMERIC(8,2)',
  'BOOLEAN',
  'DATE',
  'TIME',
  'TIMESTAMP',
  'TIMESTAMPTZ',
  'INTERVAL',
  'UUID',
  'INET',
  'BYTEA',
  'JSONB',
];
const texts = [
  '',
  ' ',
  ' 12 ',
  '-7.5',
  '+5',
  '.5',
  '5.',
  '1e3',
  '+.5e-1',
  '1e400',
  '1e-400',
  '1_000',
  '1,5',
  '0099',
  '--5',
  '5 5',
  '32768',
  '-32769',
  '2147483648',
  '9223372036854775808',
  '123456789.555',
  'NaN',
  'Infinity',
  '0x1F',
  'T',
  'tr',
  'of',
  'off',
  'on',
  'y',
  'n',
  'True ',
  '1',
  '2',
  'null',
  '2024-2-3',
  '2024-02-30',
  '20240105',
  '99991231',
  '12000-01-01',
  'epoch',
  'Jan 5 2024',
  '2024-366',
  '10:00',
  '1:2:3',
  '24:00',
  '24:01',
  '12:60',
  '10:11:12.1234567',
  '10:11 PM',
  '2024-02-29 10:11:12.5',
  '2024-02-29T10:11:12Z',
  '2024-02-29 10:11:12 +05:30',
  '2024-02-29 25:00',
  '1 day',
  '1-2',
  '1-2-3',
  '1 mon -3 days 04:05',
  'P1Y2M3DT4H',
  '3 hours ago',
  '@ 1 year',
  '1.5 days',
  '5 fortnights',
  'a0eebc999c0b4ef8bb6d6bb9bd380a11',
  '{A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11}',
  '00000000-0000-0000-0000-00000000000G',
  '\\x4142',
  '\\x4',
  '\\x4G',
  'a\\\\b',
  'a\\b',
  '192.168.1.5/24',
  '010.1.2.003',
  ' 10.0.0.1 ',
  '10.1/16',
  '10.1/24',
  '10/8',
  '10.1',
  '1.2.3.4.5',
  '1.2.3.256',
  '1.2.3.4/33',
  '1.2.3.4/',
  '1.2.3.4/08',
  '::',
  '2001:DB8::1/32',
  '::ffff:1.2.3.4',
  '1:2:3:4:5:6:7:8/128',
  'fe80::1/129',
  '1::2::3',
  'fe80::1%eth0',
  '[1, {"a": null}]',
  '{a: 1}',
  '"x',
];
const dates = ['DATE', 'TIMESTAMP', 'TIMESTAMPTZ'];
// The known differences: for each string, the target types for which the result differs from PostgreSQL's.
const knownDifferences: Record<string, string[]> = {
  '12000-01-01': dates,
  '2024-02-29T10:11:12Z': ['TIME'],
  NaN: ['NUMERIC(8,2)'],
  '0x1F': ['REAL', 'DOUBLE PRECISION'],
};

test('casts from strings give the same results as in PostgreSQL', { skip: missing }, async () => {
  const pg = await postgres.connect();
  const clients = servers.map((s) => asSecond(s.root()));
  const quoted = (text: string) => `'${text.replace(/'/g, "''")}'`;
  const rows = `INSERT INTO t VALUES ${texts.map((text, i) => `(${i}, ${quoted(text)})`).join(', ')}`;
  await pg.ok(`CREATE SCHEMA l; SET search_path = l; CREATE TABLE t (id INT, x TEXT); ${rows}`);
  for (const c of clients) {
    await c.message('CREATE NAMESPACE l');
    await c.ok("CREATE TABLE t (id INT, x TEXT) WITH (TYPE = 'SHARED')", undefined, 'l');
    await c.ok(rows, undefined, 'l');
  }
  const wrong: string[] = [];
  let excused = 0;
  for (const [i, text] of texts.entries()) {
    for (const type of types) {
      const sql = `SELECT CAST(x AS ${type}) AS v FROM t WHERE id = ${i}`;
      const [theirs, ...mine] = await Promise.all([pg.query(sql), ...clients.map((c) => c.sql(sql, undefined, 'l'))]);
      mine.forEach((reply, k) => {
        const bothFail = reply.status === 'error' && theirs.error !== undefined; // the messages are not compared
        const matches = bothFail || compare(reply, theirs, { strict: true, sorted: true, sql }).kind === 'same';
        if (matches === (knownDifferences[text] ?? []).includes(type)) {
          wrong.push(
            `${executors[k]}: ${quoted(text)}::${type}: ` +
              JSON.stringify(reply.results[0]?.rows ?? reply.error?.message) +
              `, PostgreSQL ${JSON.stringify(theirs.error?.message ?? theirs.rows)}` +
              `${matches ? ', though listed as different' : ''}`,
          );
        }
        excused += Number(!matches);
      });
    }
  }
  console.log(`${texts.length * types.length} casts on both executors, ${excused} results differ as documented`);
  assert.deepEqual(wrong, []);
});
