// Compares rows as values with PostgreSQL. type_matrix.test.ts covers each type as a field.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { ServerPair, runQuery, same, type Pair } from '../lib/pgpair.js';
import { Wire } from '../lib/wire.js';

const SCHEMA = `
  CREATE TYPE mood AS ENUM ('sad', 'ok');
  CREATE TABLE t (id int PRIMARY KEY, name varchar(8), code char(3), m mood, doc jsonb, tags text[]);
  INSERT INTO t VALUES (1, 'a "b"', 'x', 'ok', 'null', '{a,"b c"}'), (2, '', NULL, 'sad', '{"n": 1.0}', '{}'),
    (3, NULL, NULL, NULL, NULL, NULL);
  CREATE TABLE edge (a int NOT NULL, b int NOT NULL, PRIMARY KEY (a, b));
  INSERT INTO edge VALUES (1, 2), (2, 3), (3, 1);
  CREATE VIEW v AS SELECT id, t FROM t;
  CREATE FUNCTION span(e edge) RETURNS int LANGUAGE sql AS 'SELECT e.b - $1.a';
  CREATE FUNCTION flip(e edge) RETURNS edge LANGUAGE sql IMMUTABLE STRICT AS 'SELECT e.b, (e).a';
  CREATE FUNCTION follow(e edge) RETURNS edge LANGUAGE sql STABLE AS 'SELECT * FROM edge WHERE a = e.b';
  CREATE FUNCTION start(edge) RETURNS t LANGUAGE sql STABLE AS 'SELECT t FROM t WHERE id = $1.a';
  CREATE FUNCTION ends(e edge[]) RETURNS SETOF int LANGUAGE sql STABLE AS 'SELECT b FROM unnest(e)';
  CREATE FUNCTION link(e edge) RETURNS edge LANGUAGE sql AS 'INSERT INTO edge VALUES ($1.a, e.b) RETURNING *';
  CREATE FUNCTION named(s text) RETURNS t LANGUAGE sql STABLE AS 'SELECT id, s, code, m, doc, tags FROM t WHERE id = 1';
  CREATE FUNCTION retitle(n int) RETURNS t LANGUAGE plpgsql AS $$ DECLARE r t; e edge; BEGIN
    SELECT * INTO e FROM link((n, 9));
    UPDATE t SET name = e.b WHERE id = e.a RETURNING * INTO r;
    RETURN r;
  END $$`;

const STATEMENTS = {
  output: [
    'SELECT t, ROW(t.*), ROW(), ROW(NULL), (t, true), ARRAY[(id, name), (0, NULL)], pg_typeof(t) FROM t ORDER BY id',
    "SELECT concat(t), format('%L', t), t || '!'::text, num_nulls(t) FROM t ORDER BY id",
    'SELECT t, t IS NULL, t IS NOT NULL, to_json(t) FROM edge LEFT JOIN t ON id = a + 1 ORDER BY a',
    'SELECT r, r IS NULL FROM edge LEFT JOIN (SELECT id, ROW(name) r FROM t) s ON id = a + 1 ORDER BY a',
    "SELECT r, row_to_json(r) FROM (VALUES (ROW(1)), (ROW('a', 2.50)), (NULL)) s(r)",
    'SELECT to_json(array_agg(t ORDER BY id)), jsonb_agg(DISTINCT (m, code)) FROM t',
    `SELECT json_each('{"a":1}')`,
    'BEGIN; UPDATE t SET name = ROW(id, m) RETURNING name, (id, code); ROLLBACK',
  ],
  fields: [
    'SELECT (t).*, (t).doc IS NULL FROM v ORDER BY id',
    'SELECT (r).code, length((r).code) FROM (SELECT t FROM t UNION SELECT t FROM t) s(r) ORDER BY (r).m',
    'SELECT (lag(t) OVER (ORDER BY id)).tags[1], (coalesce(t, t)).id, (SELECT t).name FROM t ORDER BY id',
    'SELECT (r).a FROM edge, LATERAL (VALUES (edge), (NULL)) s(r) ORDER BY 1',
    'SELECT (r).a, r, count(*) FROM (SELECT edge r FROM edge OFFSET 0) s GROUP BY ROLLUP (r) ORDER BY r',
    'SELECT to_json(e), (e).x, (e).* FROM edge e(x, y) ORDER BY x',
    'SELECT *, u FROM unnest(ARRAY(SELECT t FROM t ORDER BY id)) u',
    "SELECT * FROM unnest(ARRAY[(1, 'a'::text), (2, 'b'::text)]) u(n int, s text)",
    'SELECT (unnest(array_agg(edge ORDER BY a))).b FROM edge',
  ],
  comparisons: [
    'SELECT t IN (SELECT u FROM t u WHERE id > 1), t > (SELECT u FROM t u WHERE id = 2) FROM t ORDER BY id',
    'SELECT (id, m) = ANY (ARRAY[(3, NULL::mood)]), (id, m) IN ((3, NULL::mood)) FROM t ORDER BY id',
    'SELECT a FROM edge WHERE NOT (a, b) = ANY (ARRAY[(1, 2), (2, NULL::int)]) ORDER BY a',
    'SELECT (a, b) = ANY (ARRAY(SELECT (a, b) FROM edge WHERE a > 1)), greatest((a, b), (2, 2)) FROM edge ORDER BY a',
    'SELECT DISTINCT (m, code) FROM t ORDER BY (m, code) DESC',
    "SELECT edge = '(1,2)'::edge, edge IS DISTINCT FROM NULL, edge BETWEEN (1, 3) AND (3, 0) FROM edge ORDER BY a",
    'SELECT edge = ROW(a) FROM edge',
    'SELECT edge = 1 FROM edge',
    `WITH RECURSIVE w(b, path, cycle) AS (SELECT b, ARRAY[(a, b)], false FROM edge UNION ALL
       SELECT e.b, path || (e.a, e.b), (e.a, e.b) = ANY (path) FROM w JOIN edge e ON e.a = w.b WHERE NOT cycle)
     SELECT * FROM w ORDER BY path`,
  ],
  'row types': [
    `SELECT NULL::t, (NULL::records.t).*, (1.6, '2')::edge, '{"(1,)",NULL}'::edge[], to_json(ARRAY[(1, 2)]::edge[])`,
    String.raw`SELECT ' (1,"a""\\"b,y,ok,"[1,2]",{}) '::t, ROW(1)::record`,
    ...['(1)', '(1,2,3)', '(1,2)x', '1,2', '(1,"2)', '(1,x)'].map((text) => `SELECT '${text}'::edge`),
    "SELECT '(1,123456789,,,,)'::t",
    "SELECT '(1)'::record",
    'SELECT ROW(1)::edge',
    'SELECT (1, now())::edge',
  ],
  functions: [
    'SELECT span(e), flip(e), follow(e), (start(e)).code, span(follow(flip(e))) FROM edge e ORDER BY a',
    "SELECT span((1, 5)), span('(1,)'), flip(NULL), follow((0, 0)), follow((0, 0)) IS NULL",
    'SELECT * FROM flip((1, 2))',
    'SELECT * FROM follow((1, 2))',
    'SELECT n.b, s.code FROM edge e, follow(e) n, start(n) s ORDER BY e.a',
    'SELECT * FROM ends(ARRAY(SELECT e FROM edge e)) ORDER BY 1',
    'SELECT span(t) FROM t',
    "SELECT named('short')",
    "SELECT named('much too long')",
    ...['link((7, 8))', '* FROM link((7, 8))', '* FROM retitle(1)', 'retitle(5)'].map(
      (s) => `BEGIN; SELECT ${s}; ROLLBACK`,
    ),
    'BEGIN; SET LOCAL search_path = public; SELECT records.flip((1, 2)); ROLLBACK',
    'DROP TABLE edge',
  ],
  populate: [
    `SELECT * FROM json_populate_record(NULL::t, '{"id":"1","code":"a","doc":"s","tags":["x",null],"other":0}')`,
    `SELECT jsonb_populate_record(t, '{"name":[1,2],"m":null}'), json_populate_record(t, NULL) FROM t ORDER BY id`,
    `SELECT * FROM jsonb_populate_recordset((7, 8)::edge, '[{"a":1},{}]') WITH ORDINALITY`,
    `SELECT json_populate_recordset(NULL::edge, '[{"b":1},{}]')`,
    `BEGIN; INSERT INTO edge SELECT * FROM json_populate_recordset(NULL::edge, '[{"a":5,"b":6}]') RETURNING *; ROLLBACK`,
    ...['[]', '{"m":"x"}', '{"code":"long"}', '{"tags":{}}'].map((j) => `SELECT json_populate_record(NULL::t, '${j}')`),
    "SELECT json_populate_record(1, '{}')",
  ],
};

describe('records', { skip: Postgres.missing() }, () => {
  let servers: ServerPair, pair: Pair;
  before(async () => {
    servers = await ServerPair.start();
    pair = await servers.connect('records');
    await pair.ok(SCHEMA);
  });
  after(() => servers.stop());
  const stateOf = async (sql: string, wire = pair.here) => (await runQuery(wire, { sql, simple: true })).error?.C;

  for (const [topic, statements] of Object.entries(STATEMENTS)) {
    statements.forEach((sql, i) => test(`${topic} ${i + 1}`, async () => void (await same(pair, sql))));
  }

  test('have the OIDs and the binary format of PostgreSQL', async () => {
    const sql = 'SELECT (id, name, code, doc, tags, ROW(id)), ARRAY[(id, $1::text), NULL] FROM t ORDER BY id';
    const [here, there] = await pair.runQuery({ sql, values: ['x'], binary: true });
    assert.equal(here.rows.length, 3);
    assert.deepEqual(here, there);
  });

  test('are read from a parameter', async () => {
    const sql = 'SELECT ($1::edge).b, $2::edge[], ($3, 1)::edge';
    const [here, there] = await pair.runQuery({ sql, values: ['(1,2)', '{"(3,4)"}', '5'] });
    assert.deepEqual([here.error, here.rows], [undefined, there.rows]);
  });

  test('are returned by a function that writes, also over HTTP', async () => {
    await pair.ok(`CREATE TABLE log (n int PRIMARY KEY, s text);
      CREATE FUNCTION append(int) RETURNS log LANGUAGE sql AS $$ INSERT INTO records.log VALUES ($1, 'x') RETURNING * $$`);
    const [here, there] = await pair.runQuery({ sql: 'SELECT * FROM append($1)', values: ['1'] });
    assert.deepEqual(here, there);
    assert.deepEqual(await servers.server.root().rows('SELECT * FROM records.append(2)'), [[2, 'x']]);
    assert.deepEqual(await servers.server.root().rows('SELECT records.append(3)'), [['{"n":3,"s":"x"}']]);
  });

  test('are expanded by * in INSERT', async () => {
    await pair.ok('CREATE TABLE loaded (k text, v text)');
    for (const source of [
      `jsonb_populate_recordset(NULL::loaded, '[{"k":"a","v":"b"}]') q`,
      `jsonb_each_text('{"a":"b"}') q(x)`,
      "unnest(ARRAY['a']) q, (SELECT 'b') r",
    ]) {
      const [here, there] = await pair.runQuery({ sql: `INSERT INTO loaded SELECT * FROM ${source} RETURNING k, v` });
      assert.deepEqual(here, there, source);
    }
  });

  test('report the missing features of functions as unsupported', async () => {
    await pair.ok("CREATE FUNCTION edges() RETURNS SETOF edge LANGUAGE sql AS 'SELECT e FROM edge e'");
    assert.equal(await stateOf('SELECT * FROM edges()'), '0A000');
    assert.equal(await stateOf('DO $$ DECLARE e edge; BEGIN PERFORM e.*; END $$'), '0A000');
  });

  test('are not stored, and have a limited depth', async () => {
    assert.equal(await stateOf('CREATE TABLE copied AS SELECT t FROM t'), '0A000');
    assert.equal(await stateOf('CREATE POLICY p ON t USING ((NULL::edge).a = id)'), '0A000');
    assert.notEqual(await stateOf('CREATE TABLE checked (n int CHECK ((NULL::edge).a = n))'), undefined);
    assert.notEqual(await stateOf('CREATE UNIQUE INDEX ON edge ((ROW(a, b)))'), undefined);
    const nested = 'WITH RECURSIVE w(r) AS (SELECT NULL::record UNION ALL SELECT ROW(r) FROM w) SELECT count(r) FROM w';
    assert.equal(await stateOf(nested), '54000');
  });

  test('a row type follows its table, on which a view depends', async () => {
    await pair.ok(
      'CREATE TABLE shape (a int, b int); CREATE VIEW parsed AS SELECT (json_populate_record(NULL::shape, \'{"a":1}\')).a',
    );
    for (const sql of [
      'SELECT (NULL::shape).*',
      'ALTER TABLE shape ADD c int',
      'SELECT (NULL::shape).*',
      'ALTER TABLE shape DROP a',
      'DROP TABLE shape',
      'ALTER TABLE shape RENAME TO form',
      'SELECT * FROM parsed',
    ]) {
      await same(pair, sql);
    }
  });

  test('a row type does not reveal a hidden table', async () => {
    await servers.server.createUser('bob');
    const bob = await Wire.connect(servers.server, { user: 'bob' });
    assert.equal(await stateOf('SELECT (NULL::system.users).*'), undefined);
    assert.equal(await stateOf('SELECT (NULL::system.users).*', bob), '42704');
    bob.close();
  });
});
