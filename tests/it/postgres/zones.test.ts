// Compares time zones in the native executor with PostgreSQL.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { compareNative } from '../lib/pgnative.js';
import { Server } from '../lib/server.js';

// Returns a query that converts a series of times in both directions, and has one checksum for each zone.
function conversions(zones: string[], from: string, to: string, step: string): string {
  return `SELECT z, md5(string_agg(concat(t AT TIME ZONE z, t::TIMESTAMP AT TIME ZONE z, date_trunc('hour', t, z),
      date_trunc('day', t, z), date_trunc('month', t, z)), '' ORDER BY t))
    FROM (VALUES ${zones.map((zone, i) => `(${i}, '${zone}')`)}) v(i, z),
      generate_series(TIMESTAMPTZ '${from}', '${to}', '${step}') t GROUP BY i, z ORDER BY i`;
}

const changing = ['europe/DUBLIN', 'America/New_York', 'Australia/Lord_Howe', 'America/Nuuk', 'America/Santiago'];
const fixed = `UTC Z +02 -05:30 UTC+3 Etc/GMT-14 <+03>-3 HST AKST AKDT PST PDT MST MDT CST CDT EST EDT AST ADT NST NDT
  BRT WET BST WAT CET CEST MET MEST EET EEST IST SAST EAT PKT HKT AWST JST KST ACST ACDT AEST AEDT NZST NZDT`;

compareNative(
  'time zones match PostgreSQL',
  ['CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(5))', 'INSERT INTO t VALUES (1)'],
  {
    'skipped and repeated times': [2024, 2090].flatMap((year) => [
      conversions(changing, `${year}-03-08`, `${year}-04-08`, '30 minutes'),
      conversions(changing, `${year}-10-25`, `${year}-11-08`, '30 minutes'),
    ]),
    'a skipped day': [conversions(['Pacific/Apia'], '2011-12-28', '2012-01-02', '1 hour')],
    'all regions': [conversions(Intl.supportedValuesOf('timeZone'), '1850-01-01', '2100-01-01', '125 months')],
    'abbreviations and POSIX specifications': [
      conversions([...fixed.split(/\s+/), 'EST5EDT', 'A-1B,M3.5.0,M10.5.0/3'], '2026-01-01', '2027-01-01', '50 days'),
    ],
    'untyped arguments': [
      "SELECT date_trunc('day', '2026-07-01 23:30+05', 'Asia/Tokyo'), '2026-07-01 23:30+05' AT TIME ZONE 'Asia/Tokyo'",
    ],
    'pg_typeof and current_schema': [
      "SELECT pg_typeof(now() AT TIME ZONE 'Japan')::TEXT, pg_typeof(v)::TEXT, current_schema, current_schema() FROM t",
    ],
  },
  ['Mars/Olympus', 'Europe', '../zoneinfo/Japan', 'zone.tab', '+200'].map((z) => `SELECT now() AT TIME ZONE '${z}'`),
);

test('stored values cannot depend on the time zone database', async () => {
  const server = await Server.start({ env: { TZDIR: '/nonexistent' } });
  const root = server.root();
  const local = "(at AT TIME ZONE 'Europe/Paris')";
  await root.ok('CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMPTZ)');
  await root.ok("CREATE INDEX in_utc ON t ((at AT TIME ZONE 'UTC'))");
  for (const sql of [
    `CREATE INDEX in_paris ON t (${local})`,
    `ALTER TABLE t ADD here TIMESTAMP GENERATED ALWAYS AS ${local} STORED`,
  ]) {
    assert.match((await root.sql(sql)).error?.message ?? '', /immutable/i, sql);
  }
  assert.match(JSON.stringify((await root.sql("SELECT now() AT TIME ZONE 'Japan'")).error), /Install the tzdata/);
  await server.stop();
});
