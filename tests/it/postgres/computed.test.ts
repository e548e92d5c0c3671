// Compares generated columns, and indexes with expressions and other clauses, with PostgreSQL: their entries in the
// catalog, their errors, and random statements on hot and archived rows.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before, describe, test } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import { Postgres } from '../lib/pg.js';
import { same, ServerPair } from '../lib/pgpair.js';
import { scaled, seeded } from '../lib/random.js';
import { serverBinary } from '../lib/server.js';

const COLUMNS = 'id int PRIMARY KEY, a int, b int, s text, f boolean, d numeric(6,2), j jsonb';

describe('computed values', { skip: Postgres.missing() }, () => {
  let servers: ServerPair;
  before(async () => {
    servers = await ServerPair.start();
  });
  after(async () => {
    await servers.stop();
    execFileSync(serverBinary, ['--check', '--data', servers.server.dataDir], { stdio: 'pipe' });
  });

  test('the catalog shows indexes as they were declared', async () => {
    const pair = await servers.connect('shown');
    await pair.ok(`CREATE TABLE t (${COLUMNS})`);
    for (const index of [
      '(a, b DESC)',
      '(a DESC NULLS LAST, b NULLS FIRST) INCLUDE (s, j)',
      '(s COLLATE "C" text_pattern_ops) WITH (fillfactor = 70)',
      '(lower("t".s), (a + b)) WHERE (shown.t.b IS NULL) -- comment',
      "((j ->> 'k'::text))",
      '(sha256((s)::bytea))',
      'USING hash (s)',
      'USING brin (a, b)',
      'USING gin (j)',
      'USING gin (j jsonb_path_ops) WHERE a > 1',
    ]) {
      await same(pair, `CREATE INDEX ON t ${index}`);
    }
    const shown = `SELECT pg_get_indexdef(c.oid), pg_get_indexdef(c.oid, 2, true), amname, reloptions, indnatts,
      indnkeyatts, indkey, indoption, pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid)
      FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am m ON m.oid = relam
      WHERE indrelid = 't'::regclass ORDER BY relname`;
    await same(pair, shown);
    await pair.ok('ALTER TABLE t RENAME b TO "Bee"');
    await same(pair, shown);

    await pair.here.rows('ALTER TABLE t ALTER "Bee" TYPE bigint');
    await same(pair, shown);

    const definition = (await pair.here.rows('SHOW CREATE TABLE t'))[0].at(-1);
    await pair.here.rows(`DROP TABLE t; ${definition}`);
    await same(pair, shown);
    await pair.ok('ALTER TABLE t DROP a');
    await same(pair, shown);
  });

  test('queries use the indexes that apply to them', async () => {
    const { here } = await servers.connect('used');
    await here.rows(`CREATE TABLE t (${COLUMNS}, v vector(2));
      CREATE INDEX by_key ON t ((j ->> 'k'));
      CREATE INDEX by_number ON t (((j ->> 'n')::numeric));
      CREATE INDEX by_state ON t (a) WHERE s IN ('new', 'due') AND NOT f;
      CREATE INDEX by_words ON t USING gin (to_tsvector('english', coalesce(s, '')));
      CREATE INDEX by_vector ON t USING ivfflat (v vector_cosine_ops) WITH (lists = 10)`);
    for (const [clause, index] of [
      ["WHERE j ->> 'k' = 'x'", 'by_key'],
      ["WHERE j ->> 'l' = 'x'"],
      ["WHERE (j ->> 'n')::numeric = 1.5", 'by_number'],
      ["WHERE s = 'due' AND f = false", 'by_state'],
      ["WHERE s = 'due' AND f = true"],
      ["WHERE s = 'old' AND NOT f AND a = 1"],
      ["WHERE to_tsvector('english', s) @@ to_tsquery('cat')", 'by_words'],
      ["ORDER BY v <=> '[1,2]' LIMIT 1", 'by_vector'],
    ]) {
      const plan = (await here.rows(`EXPLAIN SELECT id FROM t ${clause}`)).join('\n');
      assert.equal(/by_\w+/.exec(plan)?.[0], index, plan);
    }
    assert.equal(
      await here.value("SELECT pg_get_indexdef('by_vector'::regclass)"),
      "CREATE INDEX by_vector ON used.t USING ivfflat (v vector_cosine_ops) WITH (lists='10')",
    );
  });

  test('invalid uses of indexes are rejected', async () => {
    const pair = await servers.connect('rejected');
    await pair.ok(`CREATE TABLE t (${COLUMNS}); CREATE UNIQUE INDEX ON t (a) WHERE b = 1;
      CREATE TABLE child (parent int REFERENCES t, f boolean); CREATE INDEX ON child (parent) WHERE f;
      INSERT INTO t (id, a, s) VALUES (1, 0, 'x'), (2, 0, 'X'); INSERT INTO child VALUES (1, false)`);
    for (const sql of [
      'CREATE INDEX ON t (now())',
      'CREATE INDEX ON t ((s::date))',
      'CREATE INDEX ON t (a) WHERE s = current_user',
      'CREATE INDEX ON t (sum(a))',
      'CREATE INDEX ON t (lower(nope))',
      'CREATE INDEX ON t ((1 / a))',
      'SELECT 1; CREATE INDEX ON t ((1 / a))',
      'CREATE INDEX ON t USING gin (s)',
      'CREATE UNIQUE INDEX ON t USING hash (s)',
      'CREATE UNIQUE INDEX ON t (lower(s))',
      'ALTER TABLE t ADD UNIQUE USING INDEX t_a_idx',
      'CREATE TABLE other (a int REFERENCES t (a))',
      'DELETE FROM t WHERE id = 1',
      'INSERT INTO t (id) VALUES (3) ON CONFLICT (a) DO NOTHING',
      'INSERT INTO t (id) VALUES (3) ON CONFLICT (a) WHERE b = 2 DO NOTHING',
    ]) {
      assert.ok(await same(pair, sql), sql);
    }
  });

  test('generated columns', async () => {
    const pair = await servers.connect('generated');
    await pair.ok(`CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1);
      CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (t.a * 2) STORED NOT NULL UNIQUE CHECK (g < 99),
        a int, p int REFERENCES p ON DELETE SET NULL, orphan boolean GENERATED ALWAYS AS (p IS NULL) STORED);
      CREATE TABLE child (g int REFERENCES t (g));
      CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a = NEW.a + 1; RETURN NEW; END'`);
    for (const sql of [
      'INSERT INTO t VALUES (1, DEFAULT, 1, 1), (2, DEFAULT, 2, 1) RETURNING *',
      'INSERT INTO t VALUES (3, 6, 3)',
      'INSERT INTO t SELECT 3, 6, 3',
      ...['NULL', '1', '50', '2000000000'].map((a) => `INSERT INTO t (id, a) VALUES (3, ${a})`),
      'INSERT INTO t (id, a) VALUES (3, 2) ON CONFLICT (g) DO UPDATE SET a = excluded.g RETURNING g',
      'INSERT INTO t (id, a) VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET g = 1',
      'UPDATE t SET g = 1 WHERE id = 1',
      'UPDATE t SET g = DEFAULT WHERE id = 1 RETURNING g',
      'INSERT INTO child VALUES (2); UPDATE t SET a = 9 WHERE id = 1',
      'DELETE FROM p WHERE id = 1',
      'CREATE TRIGGER bump BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION bump()',
      'INSERT INTO t (id, a) VALUES (4, 20); UPDATE t SET a = 30 WHERE id = 1',
      'DROP TRIGGER bump ON t',
      'ALTER TABLE t ADD x int GENERATED ALWAYS AS (g + 1) STORED',
      'ALTER TABLE t ADD x timestamptz GENERATED ALWAYS AS (now()) STORED',
      'ALTER TABLE t ADD x int GENERATED ALWAYS AS (p) STORED NOT NULL',
      'ALTER TABLE t ADD x varchar(1) GENERATED ALWAYS AS (a::text) STORED',
      'ALTER TABLE t ALTER g SET DEFAULT 1',
      'ALTER TABLE t DROP a',
      'ALTER TABLE t RENAME a TO b; UPDATE t SET b = 7 WHERE id = 1',
      `SELECT column_default, is_generated, generation_expression FROM information_schema.columns
        WHERE table_schema = 'generated' AND table_name = 't' ORDER BY ordinal_position`,
      "SELECT attgenerated FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum",
      'ALTER TABLE t ALTER g DROP EXPRESSION; UPDATE t SET g = 1 WHERE id = 1',
    ]) {
      await same(pair, sql);
      await same(pair, 'SELECT * FROM t ORDER BY id');
    }

    // These are the statements of a dump.
    const definition = (await pair.here.rows('SHOW CREATE TABLE t'))[0].at(-1);
    await pair.here.rows(`DROP TABLE child, t; ${definition}`);
    const load = 'INSERT INTO t OVERRIDING SYSTEM VALUE VALUES (1, 2, 1, NULL, false) RETURNING orphan';
    assert.equal(await pair.here.value(load), 't');
  });

  for (const type of ['SHARED', 'USER']) {
    test(`random statements on a ${type} table`, async () => {
      const r = seeded(`computed ${type}`, type.length);
      const schema = `random_${type.toLowerCase()}`;
      const pair = await servers.connect(schema);
      await pair.here.rows(`CREATE TABLE t (${COLUMNS}) WITH (TYPE = '${type}')`);
      await pair.there.rows(`CREATE TABLE t (${COLUMNS})`);

      const int = () => `${r.int(6)}`;
      const text = () => `'${r.pick(['x', 'X', 'y', 'Y', 'z', ''])}'`;
      const decimal = () => `${r.int(8) / 4}`;
      const json = () => `'{"k": "${r.pick(['x', 'y', 'z'])}", "l": "x"}'`;
      const values = { a: int, b: int, s: text, f: () => `${r.chance(0.5)}`, d: decimal, j: json };
      const orNull = (value: () => string) => (r.chance(0.2) ? 'NULL' : value());
      const keys = Object.entries({
        a: int,
        b: int,
        g: int,
        '(a + b)': int,
        '(a + 1)': int,
        '(a + 2)': int,
        'lower(s)': text,
        "coalesce(s, '')": text,
        "(j ->> 'k')": text,
        "(j ->> 'l')": text,
        '(d * 2)': decimal,
        'coalesce(d, 1)': decimal,
      });
      const predicates = [
        'true',
        'f',
        'NOT f',
        'f = false',
        'f = true',
        'b IS NULL',
        'a IS NOT NULL',
        'b = 1',
        'b = 2',
        'b IN (1, 2)',
        'b NOT IN (1, 2)',
        "s <> 'x'",
        "s <> 'y'",
        '(f OR b = 1)',
        'a > 2 AND f',
      ];
      const draw = () => {
        const parts = [...new Set([r.pick(keys), r.pick(keys)])];
        return { parts, key: parts.map(([sql]) => sql).join(), predicate: r.pick(predicates) };
      };
      const indexes = [draw(), draw(), draw(), draw()];
      const condition = () => {
        const { parts, predicate } = r.pick(indexes);
        const tests = parts
          .slice(0, r.int(3))
          .map(
            ([sql, v]) => `${sql} ${r.pick([`= ${v()}`, `= ${v()}`, `>= ${v()}`, `IN (${v()}, ${v()})`, 'IS NULL'])}`,
          );
        return [r.chance(0.7) ? predicate : r.pick(predicates), ...tests].join(' AND ');
      };
      let id = 0;
      const insert = () => `INSERT INTO t VALUES (${id++}, ${Object.values(values).map(orNull)})`;
      const assignment = ([column, value] = r.pick(Object.entries(values))) => `${column} = ${orNull(value)}`;
      const statements = [
        insert,
        () => `${insert()} ON CONFLICT DO NOTHING`,
        () => `${insert()} ON CONFLICT (${indexes[0].key}) WHERE ${indexes[0].predicate}
          DO UPDATE SET ${assignment()} RETURNING id, g`,
        () => `UPDATE t SET ${assignment()} WHERE id = ${r.int(id + 1)}`,
        () => `DELETE FROM t WHERE ${condition()} AND id % 6 = ${int()}`,
        () => `SELECT id, g FROM t WHERE ${condition()} ORDER BY id`,
        () => `SELECT id FROM t WHERE ${condition()} OR ${condition()} ORDER BY id`,
        () => `SELECT id FROM t WHERE ${condition()} ORDER BY ${r.pick(['a', 'b DESC'])}, id LIMIT 3`,
        () => `SELECT ${r.pick(['count(*)', 'min(a), max(a)'])} FROM t WHERE ${condition()}`,
        () => `SELECT count(*), count(id) FROM (SELECT a AS x FROM t) o LEFT JOIN t ON a = x AND ${condition()}`,
      ];
      for (let round = 0; round < scaled(8); round++) {
        const generation = r.pick(['a + b', 'coalesce(a, length(s))', 'd * 3', 'CASE WHEN f THEN a ELSE b END']);
        await pair.ok('ALTER TABLE t DROP COLUMN IF EXISTS g');
        await pair.ok(`ALTER TABLE t ADD g int GENERATED ALWAYS AS (${generation}) STORED`);
        for (const i of indexes.keys()) {
          indexes[i] = draw();
          const { key, predicate } = indexes[i];
          const where = predicate === 'true' ? '' : `WHERE ${predicate}`;
          const create = `CREATE ${i === 0 ? 'UNIQUE' : ''} INDEX i${i} ON t (${key}) ${where}`;
          await pair.ok(`DROP INDEX IF EXISTS i${i}`);
          if (await same(pair, create)) {
            await pair.ok(`DELETE FROM t WHERE ${predicate}`);
            await pair.ok(create);
          }
        }
        for (let i = 0; i < 50; i++) {
          const sql = r.pick(statements)();
          assert.equal((await same(pair, r.chance(0.2) ? `${insert()}; ${sql}` : sql)) ?? '23505', '23505', sql);
        }
        if (round % 2 === 1) {
          const root = servers.server.root();
          await awaitJob(root, jobOf(await root.message(`STORAGE FLUSH TABLE ${schema}.t`))!);
        }
      }
    });
  }
});
