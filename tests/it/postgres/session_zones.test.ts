// Compares the settings TimeZone and IntervalStyle with PostgreSQL, and tests what stays in UTC.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import { Postgres } from '../lib/pg.js';
import { compareNative } from '../lib/pgnative.js';
import { type Pair, same, ServerPair } from '../lib/pgpair.js';
import { describe, test } from '../lib/test.js';
import { brief, query, Wire } from '../lib/wire.js';

const ZONES = ["'America/New_York'", "'Australia/Lord_Howe'", "'UTC'", '5.75', "'America/Santiago'"];

// The rows surround transitions of these zones. Columns: z has a time zone, l is local, and d is a date.
const TABLE = `CREATE TABLE t (id int PRIMARY KEY, z timestamptz, l timestamp, d date);
  CREATE INDEX by_l ON t (l); CREATE INDEX by_z ON t (z); CREATE INDEX by_d ON t (d);
  INSERT INTO t SELECT row_number() OVER (ORDER BY s), s, s - interval '4 hours', s
  FROM unnest('{1880-01-01,2024-03-10,2024-04-06 12:00,2024-09-08,2024-11-03,2090-07-01}'::timestamp[]) day,
    generate_series(day, day + interval '9 hours', '30 minutes') s;
  INSERT INTO t VALUES (0)`;

// PostgreSQL's index scans and merge joins assume that local times are ordered like their instants, even in a gap.
const UNORDERED = 'DROP INDEX by_l, by_d; SET enable_mergejoin = off';

const EXPRESSIONS = [
  'z, z::text, z::text::timestamptz, z::timestamp, z::date, z::time, date(z)',
  'l::timestamptz, d::timestamptz, l::text::timestamptz, coalesce(l, z), greatest(d, z), nullif(l, z)',
  "z + interval '1 day', z - interval '24 hours', z + interval '-1 month 29 days 1 hour', z - l, d - z, l - d",
  'z = l, z < l, d <= z, l IN (z, d), z BETWEEN d AND l, l NOT BETWEEN d AND z, (l, 1) < (z, 2)',
  'l IS DISTINCT FROM z, CASE l WHEN z THEN 1 END, z = ANY (ARRAY[l]), l = ANY (ARRAY[z])',
  'l IN (SELECT z FROM t), z IN (SELECT l FROM t), z > ALL (SELECT d FROM t WHERE id = 30)',
  ...['hour', 'dow', 'epoch', 'timezone', 'timezone_hour', 'timezone_minute'].map((f) => `extract(${f} FROM z)`),
  "date_trunc('hour', z), date_trunc('day', z), date_trunc('month', d), date_trunc('day', l, 'Asia/Tokyo')",
  "date_bin('5 hours', z, '1800-01-01'), date_bin('5 hours', l, '1800-01-01'), age(z, '1800-01-31')",
  "date_bin('5 hours', z, '1800-01-01 00:00+02'), d AT TIME ZONE 'Asia/Tokyo', z AT TIME ZONE 'Asia/Tokyo'",
  "(z, interval '1 hour') OVERLAPS (l, interval '1 hour')",
  "to_char(z, 'DD HH24:MI TZ tz OF TZH:TZM'), to_char(d, 'HH24 OF'), to_char(l, 'HH24 TZ OF')",
  "to_timestamp(l::text, 'YYYY-MM-DD HH24:MI:SS'), make_timestamptz(2024, 11, 3, id % 24, 30, 0)",
  "concat(z), 'at ' || z, format('%L', z), to_json(z), to_json(ARRAY[z]), row_to_json(t), t::text",
  "ARRAY[z], ARRAY[z]::text, ARRAY[l]::timestamptz[], ARRAY[l]::text::timestamptz[], array_to_string(ARRAY[z], '')",
  "count(*) OVER (ORDER BY z RANGE '1 day' PRECEDING)",
];
const QUERIES = [
  ...EXPRESSIONS.map((list) => `SELECT ${list} FROM t ORDER BY id`),
  'SELECT a.id, b.id FROM t a JOIN t b ON a.z = b.l ORDER BY 1, 2',
  'SELECT id FROM t WHERE l IN (SELECT z FROM t) ORDER BY 1',
  'SELECT z FROM t UNION SELECT l FROM t ORDER BY 1',
  'SELECT z::date, count(*), json_agg(z ORDER BY id) ->> 0 FROM t GROUP BY 1 ORDER BY 1',
  "SELECT id FROM t WHERE z > '2024-11-03 01:30' ORDER BY id",
  "SELECT generate_series(DATE '2024-03-08', DATE '2024-04-09', '1 day')",
  "SELECT '2024-07-01 12:00 Europe/Paris'::timestamptz, '2024-07-01 12:00 PST'::timestamptz, 'epoch'::timestamptz",
  'SELECT localtimestamp = now()::timestamp, current_date = now()::date, localtime = now()::time',
  "SELECT 'today'::timestamptz::time < '02:00', TIMESTAMP '9999-12-31 23:00' > now(), DATE '0001-01-01' < now()",
  ...['2024-03-10 07:00Z', '2024-03-10 07:30Z', '2024-11-03 05:30Z', '2024-09-08 04:00Z'].flatMap((time) =>
    ['l <', 'l <=', 'l =', 'l >', 'd >=', 'd <'].map(
      (test) => `SELECT id FROM t WHERE ${test} '${time}'::timestamptz ORDER BY id`,
    ),
  ),
];

/** Asserts that each statement succeeds with the same result on both servers, and reports all that do not. */
async function allSame(pair: Pair, statements: string[]): Promise<void> {
  const failures: string[] = [];
  for (const sql of statements) {
    const failure = await same(pair, sql).catch((error) => error.message);
    if (failure) {
      failures.push(`${sql}: ${failure.slice(0, 700)}`);
    }
  }
  assert.ok(failures.length === 0, failures.join('\n'));
}

compareNative(
  'accelerated queries',
  [TABLE, UNORDERED, `SET TIME ZONE ${ZONES[0]}`],
  { 'follow the zone': QUERIES },
  ["SELECT (z::text || 'x')::timestamptz FROM t"],
  'duckdb',
);

describe('time settings', { skip: Postgres.missing() }, () => {
  let servers: ServerPair;
  before(async () => {
    servers = await ServerPair.start();
  });
  after(() => servers.stop());

  test('SET accepts names and offsets, and follows transactions', async () => {
    const pair = await servers.connect('names');
    const show = "SHOW TimeZone; SELECT '2024-07-01 12:00Z'::timestamptz";
    const zones = ["'europe/paris'", '-8', "'5.5'", "'+05:30'", "'GMT-03:00'", "'Etc/GMT+5'", "'EST5EDT'", "'CET'"];
    await allSame(pair, [
      ...[...zones, "INTERVAL '-03:30' HOUR TO MINUTE", "INTERVAL '2' HOUR"].map((z) => `SET TIME ZONE ${z}; ${show}`),
      `BEGIN; SET LOCAL TIME ZONE 'Japan'; ${show}; SAVEPOINT a; SET TIME ZONE 1; ROLLBACK TO a; ${show}; COMMIT`,
      show,
      `SELECT set_config('timezone', 'Asia/Kolkata', false); ${show}; RESET timezone; ${show}`,
      "SELECT * FROM pg_timezone_names WHERE name IN ('Europe/Paris', 'America/St_Johns', 'UTC') ORDER BY name",
    ]);
    for (const zone of ["'Mars/Olympus'", "'PST'", '200', "''", "INTERVAL '1 day'"]) {
      assert.equal(await same(pair, `SET TIME ZONE ${zone}`), '22023');
    }
  });

  test('queries follow the zone on hot and archived rows', { list: 'test-long' }, async () => {
    const pair = await servers.connect('reads');
    await pair.ok(TABLE);
    await pair.there.rows(UNORDERED);
    for (const zone of ZONES) {
      await allSame(pair, [`SET TIME ZONE ${zone}`, ...QUERIES]);
    }
    const root = servers.server.root();
    await awaitJob(root, jobOf(await root.message('STORAGE FLUSH TABLE reads.t'))!);
    await allSame(pair, [`SET TIME ZONE ${ZONES[0]}`, ...QUERIES]);
    for (const condition of ['l > now()', 'now() > l', "l BETWEEN now() - interval '1 day' AND now()"]) {
      assert.match(String(await pair.here.rows(`EXPLAIN SELECT * FROM t WHERE ${condition}`)), /by_l/);
    }
  });

  test('writes, parameters, functions and type changes follow the zone', async () => {
    const pair = await servers.connect('writes');
    await allSame(pair, [
      "SET TIME ZONE 'Asia/Tokyo'",
      `CREATE TABLE t (id int PRIMARY KEY, z timestamptz DEFAULT '2024-01-01', l timestamp, s text,
        a timestamptz[] DEFAULT ARRAY['2024-01-02'::timestamptz])`,
      "INSERT INTO t VALUES (1, '2024-07-01 12:00', TIMESTAMPTZ '2024-07-01 12:00Z', to_timestamp(0), '{2024-01-01}')",
      "INSERT INTO t (id, z) VALUES (2, '2024-07-02'), (3, '2024-07-03'); INSERT INTO t (id) VALUES (4) RETURNING *",
      'INSERT INTO t SELECT 5, l, z, z FROM t WHERE id = 1; UPDATE t SET l = z WHERE id = 2',
      `CREATE FUNCTION f(x timestamptz) RETURNS text LANGUAGE plpgsql SET search_path = writes AS $$
        DECLARE l timestamp := x; BEGIN RETURN l || ' ' || x; END $$`,
      'CREATE VIEW v AS SELECT id, z::text, f(z) FROM t',
      'SELECT * FROM t JOIN v USING (id) ORDER BY id',
      "SET TIME ZONE 'Europe/Paris'; SELECT * FROM v ORDER BY id",
      'ALTER TABLE t ALTER l TYPE timestamptz; ALTER TABLE t ALTER s TYPE timestamptz USING s::timestamptz',
      'DROP VIEW v; ALTER TABLE t ALTER z TYPE timestamp; INSERT INTO t (id) VALUES (6)',
      'ALTER TABLE t ALTER s TYPE date; SELECT * FROM t ORDER BY id',
      `CREATE TABLE c (id int PRIMARY KEY, l timestamp DEFAULT now() CHECK (l = localtimestamp),
        m timestamp DEFAULT now() + interval '0 days')`,
      'INSERT INTO c VALUES (1) RETURNING l = localtimestamp, m = l',
    ]);
    const [here, there] = await pair.runQuery({
      sql: 'SELECT $1::timestamptz, $2::timestamptz[]',
      values: ['2024-07-01 12:00', '{2024-01-01}'],
    });
    assert.equal(String(here.rows), '2024-07-01 12:00:00+02,{"2024-01-01 00:00:00+01"}');
    assert.deepEqual(here.rows, there.rows);
  });

  test('a subscription follows the zone, even after it is planned again, but its policy does not', async () => {
    const root = servers.server.root();
    await servers.server.createUser('reader');
    await root.all(`CREATE SHARED TABLE live.t (id int PRIMARY KEY, z timestamptz);
      CREATE POLICY p ON live.t USING (z::date < '2024-01-02')`);
    const sources = [
      "id FROM live.t WHERE z::date = '2024-01-02'",
      "id FROM live.t WHERE z >= '2024-01-02'",
      'max(id) AS id FROM live.t WHERE extract(day FROM z) = 2',
      "id FROM live.t WHERE z >= TIMESTAMPTZ '2024-01-01 15:00Z'",
    ];
    for (const [i, source] of sources.entries()) {
      const insert = (id: number, z: string) => root.ok(`INSERT INTO live.t VALUES (${id}, '${z}')`);
      await root.ok('DELETE FROM live.t WHERE true');
      await insert(1, '2024-01-01 20:00Z');
      await insert(9, '2024-01-02 01:00Z');
      const db = await Wire.connect(servers.server, { user: 'token', password: servers.server.rootToken() });
      await db.rows("SET TIME ZONE 'Asia/Tokyo'; SET ROLE reader");
      db.send(query(`SUBSCRIBE TO SELECT ${source}`));
      const nextId = async (): Promise<string> => {
        const event = brief((await db.until('D')).at(-1)!);
        return /"id":"?(\w+)/.exec(event)?.[1] ?? nextId();
      };
      assert.equal(await nextId(), '1', source);
      await root.ok(`ALTER TABLE live.t ADD c${i} int`);
      await insert(3, '2024-01-01 14:00Z');
      await insert(2, '2024-01-01 16:00Z');
      let id = '1';
      while (id === '1') id = await nextId();
      assert.equal(id, '2', source);
      db.close();
    }

    const db = await Wire.connect(servers.server, { user: 'token', password: servers.server.rootToken() });
    await db.rows("SET TIME ZONE 'Asia/Tokyo'");
    assert.match((await db.exec("SUBSCRIBE TO SELECT id, current_setting('timezone') FROM live.t")).join(), /E 0A000/);
    db.close();
  });

  test('IntervalStyle applies to every text form', async () => {
    const select = "SELECT i, i::text, ARRAY[i], to_json(i), concat(i) FROM (SELECT interval '1 day -2.5 s' AS i) s";
    await allSame(await servers.connect('styles'), [select, 'SET IntervalStyle = iso_8601', select]);
  });

  test('indexes, generated columns and policies stay in UTC, but a literal keeps its zone', async () => {
    const { here } = await servers.connect('stored');
    await here.rows(`SET TIME ZONE 'Asia/Tokyo';
      CREATE SHARED TABLE t (id int PRIMARY KEY, z timestamptz, day date GENERATED ALWAYS AS (z::date) STORED);
      CREATE INDEX by_day ON t ((z::date));
      CREATE INDEX by_utc_day ON t (((z AT TIME ZONE 'UTC')::date));
      CREATE VIEW v AS SELECT id FROM t WHERE z < '2024-01-02';
      CREATE POLICY p ON t USING (z::date = '2024-01-01');
      INSERT INTO t VALUES (1, '2024-01-01 20:00Z'), (2, '2023-12-31 20:00Z')`);
    assert.deepEqual(await here.rows("SELECT id, day FROM t WHERE z::date = '2024-01-02'"), [['1', '2024-01-01']]);
    assert.deepEqual(await here.rows('SELECT id FROM v'), [['2']]);
    const plan = await here.rows("EXPLAIN SELECT id FROM t WHERE (z AT TIME ZONE 'UTC')::date = '2024-01-01'");
    assert.match(String(plan), /by_utc_day/);
    await here.rows("CREATE USER alice WITH PASSWORD 'SecureKey123!'");
    assert.deepEqual(
      await here.rows('GRANT USAGE ON SCHEMA stored TO authenticated; SET ROLE alice; SELECT id FROM stored.t'),
      [['1']],
    );
  });
});
