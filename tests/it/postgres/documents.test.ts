// Compares tsvector columns, ranking, JSON paths and jsonb with PostgreSQL, on both executors. Also tests the parts of
// pgvector that depend on the PostgreSQL protocol.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { Server } from '../lib/server.js';
import { Wire, bind, execute, int32, parse, run, sync } from '../lib/wire.js';

const parameters = { database: 'postgres' };
const numbers = '0 -0.0 0e5 0e-3 100 1E+2 100.00 0.001e5 -1.50e-3 -0.0015 70e-1 10.01 1e60 1e-60'.split(' ');
const schema = [
  'CREATE TABLE numbers (id int PRIMARY KEY, value jsonb)',
  `INSERT INTO numbers VALUES ${numbers.map((number, id) => `(${id}, '${number}')`)}`,
  `ALTER TABLE numbers ADD extra jsonb DEFAULT '{"b":1,"a":2}'`,
  'CREATE TABLE pages (id int PRIMARY KEY, words tsvector, score float DEFAULT 1766754321.125)',
  `INSERT INTO pages (id, words) VALUES (1, 'rat:3,9B cat:1A,2,7 fat:4C,8 cat:2B'), (2, 'cat rat'), (3, ''), (4, NULL),
    (5, $$'it''s':2 'a b' c\\\\d:1a cats:5 cat:6$$),
    (6, setweight(to_tsvector('english', 'Fat cats'), 'A') || to_tsvector('english', 'The cat ate a fat rat'))`,
  'CREATE TABLE docs (id int PRIMARY KEY, body jsonb)',
  `INSERT INTO docs VALUES (1, '{"title": "Garden", "k": 1, "a": [1, 2, {"b": 3}, [4]]}'),
    (2, '{"a":[1,2,{"b":3},[4]],"k":0,"k":1,"title":"G\\u0061rden"}'), (3, '{"title": "Title deed", "k": "the x of"}'),
    (4, '[{"k": null}, {"k": 2.5e1, "a": true}, "a\\n\\"b\\/"]'), (5, '7'), (6, NULL), (7, '{"k": [0, "x"], "a b": {}}')`,
];
const searches = ['cat', 'cat & rat', 'cat | fat', 'fat <-> rat', 'cat:AB', 'ca:*', 'cat:D & fat', 'rat & !dog'];
const paths = [
  '$',
  'lax $.k',
  '$.*',
  '$."a b"',
  '$.a[*]',
  '$.a.b',
  '$.a[0]',
  '$[last]',
  '$.a ? (@ > 1)',
  '$ ? (exists(@.a) && !(@.k == 1)).k',
  '$.k == $value',
  '$.k != $value',
  '$.k == null',
  '$.k >= -1.5 || $.title < "H"',
  '$.k > 0 && $.a == true',
  '$.a[*] == $list',
];
const ranks = (query: string) =>
  ['ts_rank', 'ts_rank_cd']
    .flatMap((rank) => [
      ...[0, 1, 6, 56].map((flags) => `${rank}(words, ${query}, ${flags})`),
      `${rank}('{0.3, -1, 0.5, 0.9}', words, ${query})`,
    ])
    .map((rank) => `round(${rank}::float8 * 99991)::int`);
const variables = `'{"value": 1, "list": [9, 4]}'`;
const statements = [
  `SELECT words, length(words), strip(words), setweight(words, 'b'), words || words, words || 'x:1', words::text, score
    FROM pages ORDER BY id`,
  "SELECT id FROM pages WHERE words = 'rat cat'",
  "SELECT 'a:*ba & !(b|c)'::tsquery, 'pg_catalog.english'::regconfig, to_tsquery('english'::regconfig, 'cats:A')",
  "SELECT id FROM pages, to_tsquery('english', 'rats') q WHERE words @@ q ORDER BY ts_rank_cd(words, q) DESC, id",
  ...searches.map((q) => `SELECT words @@ '${q}', ${ranks(`'${q}'::tsquery`)} FROM pages ORDER BY id`),
  "SELECT body, to_tsvector('english', body) FROM docs ORDER BY id",
  "SELECT id FROM docs WHERE to_tsvector('english', body) @@ to_tsquery('english', 'title')",
  'SELECT count(DISTINCT body) FROM docs',
  'SELECT value, extra FROM numbers ORDER BY id',
  `SELECT id FROM docs JOIN (VALUES ('{"a b":{},"k":[0,"x"]}'::jsonb)) v(body) USING (body)`,
  "SELECT extra FROM numbers EXCEPT SELECT json_build_object('b', 1, 'a', 2)::jsonb",
  'SELECT a.id, b.id FROM numbers a, numbers b WHERE a.value IS NOT DISTINCT FROM b.value ORDER BY 1, 2',
  "SELECT nullif(value, '100'), nullif('0', value), nullif(value, NULL) FROM numbers ORDER BY id",
  ...[
    "body IN ('7.0', '8')",
    "'7.0' IN (body, body -> 'k')",
    "body = ANY('{7.0,8}')",
    "body <> ALL('{7.0,NULL}'::jsonb[])",
    "body = ANY(ARRAY['7.0']::jsonb[])",
    'body IN (SELECT value FROM numbers)',
    "CASE body WHEN '8' THEN false WHEN '7.0' THEN true END",
    "(id, body) IN ((5, '7.0'), (1, '8'))",
    '(id + 5, body) IN (SELECT id, value FROM numbers)',
    'body NOT IN (SELECT DISTINCT value FROM numbers)',
    `body IN (SELECT '7.0'::jsonb UNION SELECT '{"a b":{},"k":[0.0,"x"]}')`,
    "'7.00' IN (SELECT d.body FROM docs d WHERE d.id = docs.id)",
  ].flatMap((is) => [`SELECT ${is} FROM docs ORDER BY id`, `SELECT id FROM docs WHERE ${is} ORDER BY id`]),
  ...['||', '&&', '<->'].map(
    (op) => `SELECT q ${op} 'a:*', '!b' ${op} q, q ${op} plainto_tsquery('english', 'the'), q::text || 'x',
      words @@ (q ${op} 'rat'::tsquery) FROM pages, to_tsquery('english', 'fat | dogs') q ORDER BY id`,
  ),
  'SELECT min(id), count(*) FROM docs GROUP BY body ORDER BY 1',
  `SELECT body IN ('7', '{"a b":{},"k":[0,"x"]}'), body IS DISTINCT FROM ' 7', nullif(body -> 'k', '[0,"x"]')
    FROM docs ORDER BY id`,
  `SELECT jsonb_exists(body, 'k'), jsonb_exists_any(body, ARRAY['a', 'z']), jsonb_exists_all(body, '{k,title}'),
    body @? '$.a', body @@ '$.k == 1', body @@ '$.k' FROM docs ORDER BY id`,
  `SELECT id, item FROM docs, jsonb_path_query(body, '$.k ? (@ >= $value)', ${variables}) item ORDER BY id`,
  "SELECT jsonb_path_query(body, '$.a[*]') FROM docs WHERE id = 4",
  "SELECT jsonb_path_query(body, '$.k', '{}', true) FROM docs WHERE id = 4",
  ...paths.map((path) => {
    const calls = ['query_array', 'query_first', 'exists', 'match'].map(
      (name) => `jsonb_path_${name}(body, '${path}'::jsonpath, ${variables}, true)`,
    );
    return `SELECT ${calls} FROM docs ORDER BY id`;
  }),
];
const failures = [
  `ALTER TABLE docs ADD bad jsonb DEFAULT '"\\u0000"'`,
  `INSERT INTO docs VALUES (9, '{"a": "\\u0000"}')`,
  `UPDATE docs SET body = '{"\\u0000": 1}'`,
  "SELECT jsonb_path_match(body, '$.k') FROM docs",
  "SELECT jsonb_path_exists(body, '$missing', '{}') FROM docs",
  "SELECT jsonb_path_exists(body, '$', '[]') FROM docs",
  ...['$.', '@', '$ ? (1)', '$[', '$ && $', '$."a'].map((path) => `SELECT '${path}'::jsonpath`),
];

// Applies the JSON functions to each kind of value, and to valid and invalid paths.
const kinds = ['null', '1', '"[1]"', '[]', '{}', '[{"a": 1}]', '[[2], "a"]', '[null]', '{"a": [1], "NULL": 2}'];
const keyLists = ['{}', '{a}', '{0}', '{a,a}', '{0,a}', '{NULL}', '{a,NULL}', '{9999999999}', `{${'b,'.repeat(200)}a}`];
const uses = [
  ...['json', 'jsonb'].flatMap((type) => [
    ...['array_elements', 'array_elements_text', 'each', 'each_text', 'object_keys', 'array_length'].map(
      (name) => `count(x) FROM ${type}_${name}(@::${type}) x`,
    ),
    ...['to_record', 'to_recordset'].map((name) => `a FROM ${type}_${name}(@::${type}) AS (a text)`),
  ]),
  "'a' NOT IN (SELECT jsonb_array_elements_text(@))",
  `@ ?| ARRAY[${"'b', ".repeat(200)}NULL, 'a']`,
  'jsonb_build_object(@, 1)',
  ...keyLists
    .flatMap((keys) => [
      ...['?|', '?&', '#>', '#-', '-'].map((operator) => `@ ${operator} '${keys}'::text[]`),
      ...[true, false].map((creates) => `jsonb_set(@, '${keys}', '7', ${creates})`),
    ])
    .concat('@ - 0', "@ - 'a'")
    .map((expression) => `(${expression})::text::jsonb`),
];
const mismatches = [
  ...kinds.flatMap((json) => uses.map((use) => `SELECT ${use.replace('@', `'${json}'::jsonb`)}`)),
  // A condition on the outer row protects the function.
  "SELECT count(*) FROM docs, jsonb_array_elements(body) WHERE jsonb_typeof(body) = 'array'",
  'SELECT count(*) FROM docs LEFT JOIN LATERAL jsonb_each(body) ON true WHERE id < 4',
  'SELECT count(*) FROM docs JOIN pages USING (id), jsonb_each(body) WHERE words IS NOT NULL AND pages.id < 5',
  "SELECT count(*) FROM docs WHERE jsonb_typeof(body) = 'array' AND EXISTS (SELECT FROM jsonb_array_elements(body))",
  "SELECT jsonb_object_keys(body) FROM docs WHERE jsonb_typeof(body) = 'object' ORDER BY 1",
];

describe('documents', { skip: Postgres.missing() }, () => {
  let postgres: Postgres, theirs: Wire;
  before(async () => {
    postgres = await Postgres.start();
    theirs = await Wire.connect(postgres.socket, { user: 'postgres', parameters });
    for (const sql of schema) await theirs.rows(sql);
  });
  after(() => postgres.stop());

  for (const executor of ['auto', 'duckdb']) {
    describe(`with the executor ${executor}`, () => {
      let server: Server, ours: Wire;
      before(async () => {
        server = await Server.start({ config: { 'execution.executor': executor } });
        await server.createUser('admin', 'dba');
        ours = await Wire.connect(server, { user: 'admin', parameters });
        for (const sql of schema) await ours.rows(sql);
      });
      after(() => server.stop());

      test('queries return the same rows as in PostgreSQL', async () => {
        const wrong: string[] = [];
        for (const sql of statements) {
          const expected = JSON.stringify(await theirs.rows(sql));
          const actual = await ours.rows(sql).then(JSON.stringify, String);
          if (actual !== expected) wrong.push(`${sql}\n${actual}\n${expected}`);
        }
        assert.ok(wrong.length === 0, wrong.join('\n\n'));
      });

      test('JSON functions reject the same values and paths as in PostgreSQL', async () => {
        const wrong: string[] = [];
        for (const sql of mismatches) {
          const [actual, expected] = await Promise.all(
            [ours, theirs].map((wire) => wire.rows(sql).then(JSON.stringify, (error) => error.fields.C)),
          );
          if (actual !== expected) wrong.push(`${sql}: ${actual}, expected ${expected}`);
        }
        assert.ok(wrong.length === 0, wrong.join('\n'));
      });

      test('errors have the same SQLSTATE as in PostgreSQL', async () => {
        for (const sql of failures) {
          assert.deepEqual((await ours.exec(sql)).slice(-2), (await theirs.exec(sql)).slice(-2), sql);
        }
      });

      test('languages, queries and paths can be parameters', async () => {
        const sql = `SELECT to_tsvector($1::regconfig, $2) @@ $3::tsquery AS a, $4::tsvector AS b,
          jsonb_path_match(body, $5::jsonpath, $6::jsonb) AS c FROM docs WHERE id = 1`;
        const turn = [run(sql, 'english', 'Cats', 'cat', 'b a:1', '$.k == $v', '{"v": 1}'), sync];
        assert.deepEqual(await ours.exec(...turn), await theirs.exec(...turn));
      });

      test('an array parameter matches jsonb values in any spelling', async () => {
        for (const array of ['$1', '$1::jsonb[]']) {
          const sql = `SELECT body = ANY(${array}) AS found FROM docs ORDER BY id`;
          const turn = [run(sql, `{7.0,${JSON.stringify('{"a b":{},"k":[0,"x"]}')}}`), sync];
          assert.deepEqual(await ours.exec(...turn), await theirs.exec(...turn));
        }
      });

      test('a tsvector has the binary format of PostgreSQL', async () => {
        const value = Buffer.from('0000000261000002c001000562000000', 'hex');
        const sql = 'SELECT words, $1::tsvector::text FROM pages ORDER BY id';
        const turn = [parse(sql), bind([value], '', '', [1]), execute(), sync];
        assert.deepEqual(await ours.exec(...turn), await theirs.exec(...turn));
      });

      test('an array parameter can be assigned and cast to a vector', async () => {
        await ours.rows('CREATE TABLE points (fixed vector(2), free vector)');
        const arrays: [number, string | Buffer][] = [
          [1022, '{3.0,4}'],
          [1007, Buffer.concat([1, 0, 23, 2, 1, 4, 3, 4, 4].map(int32))],
          [16390, Buffer.from('000200004040000040800000', 'hex')],
          [0, '[3,4]'],
        ];
        for (const [oid, value] of arrays) {
          for (const sql of [
            'INSERT INTO points VALUES ($1, $1) RETURNING vector_norm(fixed) + vector_norm(free)',
            'SELECT (fixed <-> $1::vector) + (free <=> $1) - ($1::vector(2) <#> free) - 15 FROM points LIMIT 1',
          ]) {
            const replies = await ours.exec(parse(sql, '', [oid]), bind([value]), execute(), sync);
            assert.ok(replies.includes('D 10'), `${oid}: ${sql}: ${replies}`);
          }
        }
      });

      test('a value with a NUL escape cannot become jsonb', async () => {
        await ours.rows(`CREATE TABLE old (j json); INSERT INTO old VALUES ('"\\u0000"')`);
        await assert.rejects(ours.rows('ALTER TABLE old ALTER j TYPE jsonb'), /22P05/);
      });

      test('an index with a cast to jsonb can be a conflict target', async () => {
        const key = "(coalesce(j, '{}'::jsonb) ->> 'k')";
        await ours.rows(`CREATE TABLE tags (j jsonb); CREATE UNIQUE INDEX ON tags (${key})`);
        await ours.rows(`INSERT INTO tags VALUES ('{"k":1}'), ('{"k":1}') ON CONFLICT (${key}) DO NOTHING`);
        assert.deepEqual(await ours.rows('SELECT j FROM tags'), [['{"k": 1}']]);
      });

      test('a vector is an array in JSON', async () => {
        assert.deepEqual(await ours.rows("SELECT to_json(v) FROM (VALUES ('[1,2]'::vector)) t(v)"), [['[1,2]']]);
      });

      test('the size of a path is limited', async () => {
        await assert.rejects(ours.rows(`SELECT '${'('.repeat(9999)}'::jsonpath`), /64 levels/);
        await assert.rejects(ours.rows(`SELECT '$${'.a'.repeat(9999)}'::jsonpath`), /500 parts/);
      });

      test('the catalog describes vector as the clients of pgvector expect', async () => {
        await ours.rows('CREATE TABLE items (id int PRIMARY KEY, fixed public.vector(2), free vector)');
        assert.deepEqual(
          await ours.rows(`SELECT t.oid > 16383, typnamespace::regnamespace, extversion, to_regtype('bit')::oid
            FROM pg_type t, pg_extension WHERE t.oid = to_regtype('vector') AND extname = 'vector'`),
          [['t', 'public', '0.6.2', '1560']],
        );
        assert.deepEqual(
          await ours.rows(`SELECT data_type, format_type(atttypid, atttypmod)
            FROM information_schema.columns JOIN pg_attribute ON attname = column_name
            WHERE udt_name = 'vector' AND table_name = 'items' AND attrelid = 'items'::regclass ORDER BY attnum`),
          [
            ['USER-DEFINED', 'vector(2)'],
            ['USER-DEFINED', 'vector'],
          ],
        );
      });
    });
  }
});
