// Compares the extensions pg_trgm and unaccent with PostgreSQL, on both executors. KL_IT_SEED repeats a run.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Postgres } from '../lib/pg.js';
import { scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { run, sync, Wire } from '../lib/wire.js';

const parameters = { database: 'postgres' };
const r = seeded('trigrams');
const PIECES = [...'aaabbcA1   -_éÉß語٣', 'word', 'words', 'two ', 'Straße', 'İ', '😀', 'e\u0301'];
const phrase = (most: number) => `'${Array.from({ length: r.int(most) }, () => r.pick(PIECES)).join('')}'`;
const pairs = Array.from({ length: scaled(500) }, (_, id) => `(${id}, ${phrase(8)}, ${phrase(r.pick([8, 60]))})`);
const schema = [
  'CREATE EXTENSION pg_trgm',
  'CREATE EXTENSION unaccent',
  'CREATE TABLE pairs (id int PRIMARY KEY, a text, b varchar(400))',
  `INSERT INTO pairs VALUES ${pairs}, (-1, NULL, 'a'), (-2, '', '')`,
  `CREATE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE STRICT
    AS $$ SELECT public.unaccent('public.unaccent'::regdictionary, $1) $$`,
];
const conditions = ['%', '<%', '%>', '<<%', '%>>'].map((operator) => `a ${operator} b`);
const statements = [
  ...[
    'similarity(a, b), word_similarity(a, b), public.strict_word_similarity(a, b), word_similarity(b, a)',
    "a <-> b, a <<-> b, a <->> b, a <<<-> b, a <->>> b, a <-> 'word', 'word' <-> b",
    `${conditions}, a % 'word', a % ANY (ARRAY['words', 'two']), a OPERATOR(public.%) b`,
    "unaccent(b), unaccent('unaccent', a), plain(a)",
    // PostgreSQL's order of trigrams depends on whether its machine's bytes are signed.
    process.arch === 'x64' ? 'show_trgm(b)' : 'ARRAY(SELECT unnest(show_trgm(b)) ORDER BY 1)',
  ].map((list) => `SELECT a, b, ${list} FROM pairs ORDER BY id`),
  "SELECT id FROM pairs WHERE b % 'two words' ORDER BY b <-> 'two words', id LIMIT 5",
  "SELECT 'word' % 'words', 'word' <% 'two words', 7 % '4', '7' % 4, 'ab'::char(5) % 'ab', show_limit()",
  "SELECT pg_typeof(similarity('a', 'b')), pg_typeof('a'::text <-> 'b'), pg_typeof(show_trgm(''))",
];
const matches = `SELECT ${conditions.map((c) => `count(*) FILTER (WHERE ${c})`)}, show_limit()
  FROM pairs WHERE id < 99`;
const session = [
  'SET pg_trgm.similarity_threshold = 0.1',
  "SET pg_trgm.word_similarity_threshold = '.250'",
  'SHOW pg_trgm.word_similarity_threshold',
  'BEGIN',
  'SET LOCAL pg_trgm.strict_word_similarity_threshold = 0',
  'COMMIT',
  'SELECT set_limit(0.2)',
  'SHOW pg_trgm.similarity_threshold',
  "SELECT set_config('pg_trgm.similarity_threshold', '1', false)",
  'RESET ALL',
];
const failures = [
  ...['1.5', '-0.1', "'many'", "'NaN'"].map((value) => `SET pg_trgm.similarity_threshold = ${value}`),
  'SELECT set_limit(2)',
  "SELECT unaccent('missing', 'a')",
  'SELECT id <% a FROM pairs',
  'SELECT a % id FROM pairs',
  "CREATE INDEX ON pairs (id) WHERE a % 'word'",
  "CREATE INDEX ON pairs (id) WHERE a % ANY (ARRAY['word'])",
];

describe('trigrams', { skip: Postgres.missing() }, () => {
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

      async function compare(sql: string) {
        const [actual, expected] = await Promise.all([ours.rows(sql), theirs.rows(sql)]);
        for (const [i, row] of expected.entries()) assert.deepEqual(actual[i], row, `${sql}\n${actual[i]}\n${row}`);
        assert.equal(actual.length, expected.length, sql);
      }

      test('functions and operators have the same results', async () => {
        for (const sql of statements) await compare(sql);
        const turn = [run('SELECT a % $1 AS x, a <-> $1 AS y, $2 <% b AS z FROM pairs WHERE id = 1', 'a', 'b'), sync];
        assert.deepEqual(await ours.exec(...turn), await theirs.exec(...turn));
      });

      test('a cached plan follows the thresholds', async () => {
        for (const sql of session) {
          await compare(sql);
          await compare(matches);
        }
      });

      test('errors have the same SQLSTATE', async () => {
        for (const sql of failures) {
          assert.deepEqual((await ours.exec(sql)).slice(-2), (await theirs.exec(sql)).slice(-2), sql);
        }
      });

      if (executor !== 'auto') return;

      test('every character is treated alike', { list: 'test-long' }, async () => {
        const codes = 'generate_series(1, 131071) AS g(i) WHERE i NOT BETWEEN 55296 AND 57343';
        await compare(`SELECT i, unaccent(chr(i)) FROM ${codes} AND unaccent(chr(i)) <> chr(i) ORDER BY i`);

        // PostgreSQL takes the letters from the C library, and only Debian 12's has the server's version of Unicode.
        const { header } = process.report.getReport() as { header: { glibcVersionRuntime: string } };
        const revised = [0];
        if (header.glibcVersionRuntime !== '2.36') {
          const classes = `SELECT i, chr(i) ~ '[[:alnum:]]', upper(chr(i)), lower(chr(i)) FROM ${codes}
            AND i <= ${scaled(13_000)} ORDER BY i`;
          const [actual, expected] = await Promise.all([ours.rows(classes), theirs.rows(classes)]);
          revised.push(...actual.filter((row, i) => String(row) !== String(expected[i])).map(([code]) => Number(code)));
          assert.ok(revised.length < actual.length / 100, `${revised.length} characters have another class`);
        }
        await compare(`SELECT i / 64, sum(similarity('a' || chr(i), 'a' || upper(chr(i)) || ' a')::float8)
          FROM ${codes} AND i <= ${scaled(13_000)} AND i NOT IN (${revised}) GROUP BY 1 ORDER BY 1`);
      });

      test("a user's threshold affects neither policies nor other protocols", async () => {
        const eve = await server.createUser('eve');
        await server.root().all(`CREATE SHARED TABLE notes (body TEXT PRIMARY KEY);
          INSERT INTO notes VALUES ('word'), ('secret');
          CREATE POLICY near ON notes FOR SELECT USING (body % 'words')`);
        const wire = await Wire.connect(server, { user: 'eve', parameters });
        await wire.rows('SET pg_trgm.similarity_threshold = 0');
        assert.deepEqual(await wire.rows("SELECT body FROM notes WHERE body % 'x'"), [['word']]);
        assert.deepEqual(await eve.rows("SELECT body FROM notes WHERE body % 'x'"), []);
        await eve.fail('SELECT set_limit(0)', undefined, /requires a PostgreSQL protocol connection/);
        wire.close();
      });
    });
  }
});
