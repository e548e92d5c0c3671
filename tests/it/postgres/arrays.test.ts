// Compares arrays with PostgreSQL: values, column names and types, both wire formats, parameters and SQLSTATEs. The
// server may use only the native executor.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { Server } from '../lib/server.js';
import { Wire, bind, execute, int32, message, parse, sync, text } from '../lib/wire.js';

const parameters = { database: 'postgres' };
const schema = `CREATE TYPE mood AS ENUM ('sad', 'ok');
  CREATE TABLE posts (id int PRIMARY KEY, tags text, m mood, CHECK (NOT string_to_array(tags, ',') && '{spam}'));
  INSERT INTO posts VALUES (1, 'a,b', 'ok'), (2, '', 'sad'), (3, NULL, NULL), (4, 'b,,c d', 'ok'), (300, 'a,b', 'ok');
  CREATE VIEW tagged AS SELECT id, string_to_array(tags, ',') AS tags FROM posts`;
const literals = {
  bool: '{t,false,NULL}',
  int2: '{-1,32767}',
  int4: '[0:1][-1:0]={{1,-2},{NULL,4}}',
  int8: '{-9223372036854775808}',
  float4: '{0.1,NaN,-0}',
  float8: '{1e300,-Infinity}',
  numeric: '{1.50,-2,0.000000000001}',
  'numeric(4,1)': '{1.25,2}',
  text: String.raw`{"a b", c ,"NULL",null,\NULL,"","\"{\\",é}`,
  varchar: '{}',
  bytea: String.raw`{"\\x00ff",""}`,
  uuid: '{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}',
  date: '{1960-01-02}',
  time: '{10:00}',
  timestamp: '{"2024-01-02 03:04+02"}',
  timestamptz: '{"2024-01-02 03:04+02"}',
  interval: '{"1 mon -2 days 03:00"}',
  inet: '{10.0.0.0/8}',
  jsonb: String.raw`{"null",NULL,"[1,2]","{\"b\":1,\"a\":2}"}`,
};
const flat = ['NULL', "'{}'", "'{1}'", "'{256,1,NULL,1}'", "'[0:1]={1,2}'", "'{1,2}'", "'{-1}'"];
const nested = [...flat, "'{{1,2},{3,4}}'", "'{{1,2}}'", "'{{1},{2}}'"];
const values = (arrays: string[]) => `(VALUES ${arrays.map((array, n) => `(${n}, ${array}::int[])`)})`;
const statements = [
  ...[
    'a[0], a[1], a[-1], a[n], a[NULL], a[2][1], a[1.6]',
    'a[:1], a[2:], a[:], a[3:2], a[-5:99], a[1:NULL], a[2][2:], a[1:1][1:1][1:1]',
    'array_length(a, 1), array_length(a, 2), array_lower(a, 1), array_upper(a, 1), array_upper(a, 0)',
    'array_ndims(a), array_dims(a), cardinality(a), array_replace(a, 1, NULL), array_replace(a, NULL, 7)',
    "array_to_string(a, '-'), array_to_string(a, '', '?'), array_to_string(a, NULL), array_to_json(a), to_json(a)",
    '1 = ANY(a), 2 <> ALL(a), 1.5 < ANY(a), n >= ALL(a), NULL = ANY(a), a IS NULL',
    "a::text, a::text[], a::float8[], a::text::int8[], coalesce(a, '{}'), nullif(a, '{1}'), a IN ('{1}', '{}')",
    'CASE WHEN n > 3 THEN a ELSE ARRAY[0.5] END, ARRAY[a, a], greatest(a, ARRAY[1]), a || a',
  ].map((list) => `SELECT ${list} FROM ${values(nested)} t(n, a) ORDER BY n`),
  `SELECT a || 5, 5 || a, a || NULL, array_append(a, NULL), array_prepend(0.5, a), a || '{8}', array_remove(a, 1),
    array_remove(a, NULL), array_position(a, 1), array_position(a, 1, 3), array_positions(a, 1)
    FROM ${values(flat)} t(n, a) ORDER BY n`,
  `SELECT a = b, a < b, a @> b, a <@ b, a && b FROM ${values(nested)} t(n, a), ${values(nested)} u(k, b) ORDER BY n, k`,
  `SELECT a || b FROM ${values(flat)} t(n, a), ${values(flat)} u(k, b) ORDER BY n, k`,
  `SELECT a, count(*) FROM ${values([...nested, ...flat])} t(n, a) GROUP BY a ORDER BY a DESC`,
  `SELECT min(a), max(a), count(DISTINCT a) FROM ${values(nested)} t(n, a)`,
  `SELECT n, k FROM ${values(nested)} t(n, a) JOIN ${values(flat)} u(k, a) USING (a) ORDER BY n`,
  `SELECT n, x FROM ${values(nested)} t(n, a), unnest(a) x ORDER BY n, x`,
  'SELECT count(DISTINCT a) FROM (VALUES (ARRAY[1.5]), (ARRAY[1.50])) t(a)',
  'SELECT ARRAY[1] UNION SELECT ARRAY[1::bigint] UNION SELECT ARRAY[-1] ORDER BY 1',
  "SELECT ARRAY[1, 2.50, '3'], ARRAY[NULL], ARRAY[]::uuid[], ARRAY[[1, 2]] || ARRAY[3, 4], ARRAY[1, true]::text[]",
  'SELECT 3 = ANY(ARRAY[[1], [3]]), (ARRAY[1.5, 2.25])[2] * 2, ARRAY[count(*)], (array_agg(id))[9] FROM posts',
  "SELECT string_to_array(tags, NULL), string_to_array(tags, ''), string_to_array(tags || ',', ',', '') FROM posts",
  "SELECT regexp_match(tags, '(a)?,(.)'), regexp_split_to_array(tags, '[ ,]') FROM posts ORDER BY id",
  "SELECT tags, 'abc' ~ ANY(tags), 'B' ILIKE ANY(tags), 'a' NOT LIKE ALL(tags), tags[1] FROM tagged ORDER BY id",
  "SELECT 'a' = ANY(tags), count(*) FROM tagged GROUP BY 'a' = ANY(tags) ORDER BY 1",
  'SELECT tag, count(*) FROM (SELECT unnest(tags) AS tag FROM tagged) t GROUP BY tag ORDER BY tag',
  'SELECT array_agg(tags ORDER BY id DESC), array_agg(ARRAY[id, 0] ORDER BY id), array_agg(DISTINCT tags) FROM posts',
  'SELECT lag(ARRAY[id]) OVER (ORDER BY id) FROM posts ORDER BY id',
  'SELECT ARRAY(SELECT ARRAY[id] FROM posts WHERE id < p.id ORDER BY id DESC) FROM posts p ORDER BY id',
  'SELECT (SELECT count(*) FROM posts WHERE id = ANY(ARRAY[p.id] || 1)) FROM posts p ORDER BY id',
  `WITH RECURSIVE r(path) AS (SELECT ARRAY[1] UNION ALL
    SELECT path || id FROM r, posts WHERE id < 4 AND id <> ALL(path)) SELECT path FROM r ORDER BY path`,
  "SELECT id FROM posts WHERE m = ANY('{sad}'::mood[])",
  `SELECT j #>> ARRAY['a', 'b'], j - tags = '{}', j ?| tags
    FROM tagged, (VALUES ('{"a":{"b":1}}'::jsonb)) t(j) ORDER BY id`,
  `UPDATE posts SET tags = array_to_string(array_remove(string_to_array(tags, ','), ''), ',')
    WHERE '' = ANY(string_to_array(tags, ',')) RETURNING ARRAY[tags]`,
  'SELECT 1 WHERE ARRAY[1] IN (SELECT ARRAY[id] FROM posts)',
  `WITH u AS (UPDATE posts SET m = m WHERE id = 1 RETURNING ARRAY[id, 2] AS ids, NULL::text[] AS nothing)
    SELECT *, ids[2] FROM u`,
  `CREATE TABLE picks (id int PRIMARY KEY, n int DEFAULT cardinality(ARRAY[1, 2])); INSERT INTO picks VALUES (1);
    INSERT INTO picks VALUES (1) ON CONFLICT (id) DO UPDATE SET n = (ARRAY[7, 8])[excluded.n] RETURNING n`,
];
const failures = [
  ...['{1', '{1,}', '{{1},2}', '{1,{2}}', '{{1},{2,3}}', '[1:2]={1}', '{x}', '{1}}', '', '{3000000000}'].map(
    (literal) => `SELECT '${literal}'::int[]`,
  ),
  ...[
    'ARRAY[1, true]',
    'ARRAY[[1], [2, 3]]',
    'ARRAY[1] = ARRAY[true]',
    'ARRAY[1] || true',
    'ARRAY[[1]] || 2',
    'ARRAY[[1]] || ARRAY[1, 2]',
    'ARRAY[1]::uuid[]',
    '(ARRAY[1])[true]',
    'array_remove(ARRAY[[1]], 1)',
    'cardinality(1)',
    '1 = ANY(1)',
    "1 + ANY('{1}')",
    "'{happy}'::mood[]",
    'array_agg(NULL::int[])',
  ].map((expression) => `SELECT ${expression}`),
  "INSERT INTO posts VALUES (9, 'a,spam')",
];

describe('arrays', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, server: Server, ours: Wire, theirs: Wire;
  before(async () => {
    [postgres, server] = await Promise.all([
      Postgres.start(),
      Server.start({ config: { 'execution.executor': 'native' } }),
    ]);
    await server.createUser('admin', 'dba');
    ours = await Wire.connect(server, { user: 'admin', parameters });
    theirs = await Wire.connect(postgres.socket, { user: 'postgres', parameters });
    await Promise.all([ours.rows(schema), theirs.rows(schema)]);
  });
  after(() => Promise.all([postgres.stop(), server.stop()]));

  /** Sends each series of messages to both servers, and asserts that it succeeds with the same replies. */
  async function compare(turns: (string | Buffer)[][]) {
    const wrong: string[] = [];
    for (const turn of turns) {
      const [actual, expected] = [await ours.exec(...turn), await theirs.exec(...turn)];
      const at = expected.findIndex((reply, i) => reply !== actual[i] || reply.startsWith('E'));
      if (at >= 0) wrong.push(`${turn[0]}\n${actual[at]}\n${expected[at]}`);
    }
    assert.ok(wrong.length === 0, wrong.join('\n\n'));
  }
  const prepared = (sql: string, args: (string | Buffer | null)[], oids: number[] = [], format = 0) => [
    parse(sql, '', oids),
    message('D', text('S')),
    bind(args, '', '', [format]),
    execute(),
    sync,
  ];

  test('expressions have the same results', () => compare(statements.map((sql) => [sql])));

  test('every element type has the same text and binary format', () =>
    compare(
      Object.entries(literals).flatMap(([type, literal]) =>
        [0, 1].map((format) => prepared(`SELECT $1::${type}[] a, '${literal}'::${type}[] b`, [literal], [], format)),
      ),
    ));

  test('parameters have the same types and values', () =>
    compare([
      prepared('SELECT array_cat(tags[:$1], tags[$1+2:]), array_cat(tags, $2) FROM tagged ORDER BY id', ['0', '{z}']),
      prepared('SELECT id FROM tagged WHERE tags && $1 AND $2 = ANY(tags) AND id < ALL($3)', ['{a}', 'b', '{9}']),
      prepared('SELECT $1, $1[0][2]', [Buffer.concat([2, 1, 23, 1, 0, 2, 1, -1, 4, 7].map(int32))], [1007]),
      ...[1007, 1009, 1022].flatMap((oid) => ['{01}', null].map((a) => prepared('SELECT $1 || $1', [a], [oid]))),
    ]));

  test('columns of every element type have the same values and catalog entries', () => {
    const stored = {
      ...literals,
      int4: '{1}',
      'varchar(2)': '{"ab  "}',
      'time(0)': '{1:2:3.6}',
      json: '{"[1,  2]"}',
    };
    const types = Object.entries(stored);
    return compare([
      [`CREATE TABLE typed (${types.map(([type, literal], i) => `c${i} ${type}[] DEFAULT '${literal}'`)})`],
      ['INSERT INTO typed DEFAULT VALUES'],
      prepared(`INSERT INTO typed VALUES (${types.map((_, i) => `$${i + 1}`)})`, Object.values(stored)),
      ...[0, 1].map((format) => prepared('SELECT * FROM typed', [], [], format)),
      ['COPY typed TO STDOUT'],
      [
        `SELECT format_type(atttypid, atttypmod), attndims FROM pg_attribute
        WHERE attrelid = 'typed'::regclass AND attnum > 0 ORDER BY attnum`,
      ],
      [
        `SELECT data_type::text, udt_name::text FROM information_schema.columns
        WHERE table_name = 'typed' ORDER BY ordinal_position`,
      ],
    ]);
  });

  test('statements change columns in the same way', async () => {
    const changes = [
      `CREATE TABLE lists (id int PRIMARY KEY, a text[] NOT NULL DEFAULT ARRAY[]::text[], n int ARRAY[3],
        CHECK (cardinality(a) < 9))`,
      "INSERT INTO lists VALUES (1, '{x,y}', ARRAY[1.6]), (2, DEFAULT, NULL)",
      "INSERT INTO lists SELECT 3, '{}', array_agg(id ORDER BY id) FROM lists",
      "INSERT INTO lists VALUES (1, '{z}') ON CONFLICT (id) DO UPDATE SET a = lists.a || excluded.a, n[3] = 7",
      "UPDATE lists l SET a[1] = 'first', n[1] = NULL WHERE id = 2",
      "UPDATE lists SET a = array_remove(a, 'z') WHERE 'z' = ANY(a) RETURNING a",
      "ALTER TABLE lists ADD b varchar(3)[] DEFAULT '{1,22}', ADD s text; UPDATE lists SET s = 'p,q'",
      'ALTER TABLE lists ALTER n TYPE bigint[]',
      "ALTER TABLE lists ALTER s TYPE text[] USING string_to_array(s, ',')",
      'CREATE TABLE copied AS SELECT id, n FROM lists; UPDATE copied SET n = n || id',
      'CREATE VIEW viewed AS SELECT id, n FROM copied; SELECT n, n[1] AS head FROM viewed ORDER BY n',
      `CREATE FUNCTION twice(x bigint[]) RETURNS bigint[] LANGUAGE sql AS 'SELECT x || x';
        SELECT twice(n), twice('{1}'), twice(NULL) FROM lists ORDER BY id`,
      `CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n = NEW.n || NEW.id; RETURN NEW; END';
        CREATE TRIGGER mark BEFORE INSERT ON lists FOR EACH ROW EXECUTE FUNCTION mark();
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'DECLARE x int[]; BEGIN
          SELECT n INTO x FROM copied WHERE id = 3; INSERT INTO copied VALUES (NEW.id, x || NEW.n); RETURN NULL; END';
        CREATE TRIGGER keep AFTER INSERT ON lists FOR EACH ROW EXECUTE FUNCTION keep()`,
      "INSERT INTO lists (id, n) VALUES (4, NULL), (5, '{1}'); SELECT * FROM copied ORDER BY id",
      `DO $$ DECLARE ids int[]; more int[] := '{4}'; BEGIN more := more || ids;
        SELECT array_agg(id) INTO ids FROM lists WHERE id = 2;
        IF ids[1] = 2 THEN DELETE FROM lists WHERE id = ANY(ids || more); END IF; END $$`,
      "CREATE TABLE moods (m mood[] DEFAULT ARRAY['ok']::mood[], e mood[] DEFAULT ARRAY[]::mood[])",
      "INSERT INTO moods DEFAULT VALUES; SELECT m::text, e::text FROM moods WHERE 'ok' = ANY(m) ORDER BY moods.m",
      `SELECT column_default::text, udt_name::text FROM information_schema.columns
        WHERE table_name = 'lists' AND column_name = 'b'`,
    ];
    await compare(changes.flatMap((sql) => [[sql], ['SELECT * FROM lists ORDER BY id']]));
    for (const sql of [
      "UPDATE lists SET b = '{long}'",
      "UPDATE lists SET n = '{x}'",
      "UPDATE lists SET a[9] = 'x' WHERE id = 1",
      "UPDATE lists SET a[NULL] = 'x'",
      "UPDATE moods SET m = '{glad}'",
      'ALTER TABLE lists ALTER b TYPE varchar(1)[]',
    ]) {
      assert.deepEqual((await ours.exec(sql)).slice(-2), (await theirs.exec(sql)).slice(-2), sql);
    }
  });

  test('errors have the same SQLSTATE', async () => {
    for (const sql of failures) {
      assert.deepEqual((await ours.exec(sql)).slice(-2), (await theirs.exec(sql)).slice(-2), sql);
    }
  });

  test('arrays and vectors can be cast to each other', async () => {
    const sql = 'SELECT ARRAY[1, 2.5]::vector::real[], ARRAY[id, 0]::vector <-> ARRAY[1, 0] FROM posts WHERE id < 3';
    assert.equal((await ours.rows(sql)).join(' '), '{1,2.5},0 {1,2.5},1');
    await assert.rejects(ours.rows('SELECT ARRAY[1, NULL]::vector'), /finite number/);
  });

  test('= ANY over a computed array uses the primary key', async () => {
    const sql = "SELECT id FROM posts WHERE id = ANY(string_to_array('1,4', ',')::int[])";
    assert.deepEqual(await ours.rows(sql), [['1'], ['4']]);
    assert.match((await ours.rows(`EXPLAIN ${sql}`)).join('\n'), /primary key/i);
  });

  test('arrays of different number types are compared by value', async () => {
    assert.equal(await ours.value('SELECT ARRAY[1.0] IN (SELECT ARRAY[id] FROM posts)'), 't');
  });

  test('a policy can search an array', async () => {
    const root = server.root();
    await root.all(`CREATE NAMESPACE app; CREATE SHARED TABLE app.notes (id INT PRIMARY KEY, readers TEXT);
      INSERT INTO app.notes VALUES (1, 'bob,alice'), (2, 'bob'), (3, NULL);
      CREATE POLICY listed ON app.notes FOR SELECT USING (current_user = ANY(string_to_array(readers, ',')))`);
    const alice = await server.createUser('alice', 'user');
    assert.deepEqual(await alice.rows('SELECT id FROM app.notes'), [[1]]);
  });

  test('a JSON parameter takes the type of the array that the statement expects', async () => {
    const rows = await server.root().rows('SELECT coalesce($1, ARRAY[1]), $2::jsonb[]', [[2], ['{"a":1}', { b: 2 }]]);
    assert.deepEqual(rows, [[[2], ['{"a": 1}', '{"b": 2}']]]);
  });

  test('over HTTP, arrays are JSON', async () => {
    const sql = "SELECT array_append($1, 3), $2::text[] = ARRAY['a'], 2 > ANY($1), ARRAY[[DATE '2024-01-02']]";
    assert.deepEqual(await server.root().rows(sql, [[1, null], ['a']]), [[[1, null, 3], true, true, [[19724]]]]);
  });
});
