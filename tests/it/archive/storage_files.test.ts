// Tests data files in storages: COPY .. TO STORAGE, and reading them with read_parquet, read_csv and read_json.
import assert from 'node:assert/strict';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const columns = `id BIGINT PRIMARY KEY, name TEXT, n INT, at TIMESTAMP, tz DATETIME, d DATE, tm TIME, j JSON, b BYTES,
  u UUID, dec DECIMAL(10,2), e EMBEDDING(3), f DOUBLE, ok BOOLEAN, ip INET`;
const values = `(1, 'one, "x"', 5, '2024-01-02 03:04:05.5', '2024-01-02 03:04:05Z', '2024-01-02', '03:04:05',
  '{"a":[1,2]}', '\\xdead', '00000000-0000-0000-0000-000000000001', 12.50, '[1,2,3]', 1.5, true,
  '10.0.0.5/8'), (2, ${Array(14).fill('NULL').join(', ')}),
  (3, '', 0, ${Array(10).fill('NULL').join(', ')}, false, '::1')`;
const names = 'id, name, n, at, tz, d, tm, j, b, u, dec, e, f, ok, ip';
const all = (table: string) => `SELECT ${names} FROM ${table} ORDER BY id`;

describe('files in storages', { concurrency: false }, () => {
  const lake = join(makeStorageDir(), 'lake');
  let server: Server;
  let root: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    await root.all(`CREATE STORAGE lake TYPE filesystem BASE_DIRECTORY '${lake}'; CREATE NAMESPACE s`);
    await root.ok(`CREATE TABLE s.t (${columns}) WITH (TYPE = 'SHARED')`);
    await root.ok(`INSERT INTO s.t VALUES ${values}`);
  });
  after(() => server.stop());

  for (const extension of ['parquet', 'csv', 'csv.gz', 'tsv', 'json', 'jsonl.zst']) {
    test(`rows survive a round trip through ${extension}`, async () => {
      let reader = 'read_csv';
      if (extension.startsWith('j')) {
        reader = 'read_json';
      } else if (extension === 'parquet') {
        reader = 'read_parquet';
      }
      const name = `back_${extension.replace('.', '_')}`;
      assert.equal((await root.ok(`COPY s.t TO STORAGE 'lake' 'all/t.${extension}'`)).message, 'Copied 3 row(s)');
      await root.ok(`CREATE TABLE s.${name} (${columns}) WITH (TYPE = 'SHARED')`);
      await root.ok(`INSERT INTO s.${name} SELECT * FROM ${reader}(STORAGE 'lake', '/all/t.${extension}')`);
      assert.deepEqual(await root.rows(all(`s.${name}`)), await root.rows(all('s.t')));
    });
  }

  test('arrays survive a round trip', async () => {
    await root.ok("CREATE TABLE s.arrays (j JSONB[], n NUMERIC(30,5)[], t TEXT[]) WITH (TYPE = 'SHARED')");
    const row = `SELECT ARRAY['"1"', 'null', NULL]::jsonb[] AS j, ARRAY[123456789012345.67891] AS n, ARRAY['"', NULL] AS t`;
    for (const file of ['arrays.parquet', 'arrays.json', 'arrays.csv']) {
      await root.all(`COPY (${row}) TO STORAGE 'lake' '${file}'; COPY s.arrays FROM STORAGE 'lake' '${file}'`);
      assert.deepEqual(
        await root.rows('DELETE FROM s.arrays WHERE TRUE RETURNING j, n, t'),
        await root.rows(row),
        file,
      );
    }
  });

  test('JSON strings survive a round trip, and a JSON null does or causes a notice', async () => {
    await root.ok('CREATE TABLE s.scalars (a JSONB, "B" JSON, t TEXT, n JSONB)');
    const row = `SELECT '"123"'::jsonb AS a, '"s"'::json AS "B", 's' AS t, 'null'::jsonb AS n`;
    for (const format of ['json', 'csv', 'parquet']) {
      const { message } = await root.ok(`COPY (${row}) TO STORAGE 'lake' 'scalars.${format}'`);
      assert.equal(/Notice: the JSON value null/.test(String(message)), format === 'json');
      await root.ok(`COPY s.scalars FROM STORAGE 'lake' 'scalars.${format}'`);
      assert.deepEqual(await root.rows('DELETE FROM s.scalars WHERE TRUE RETURNING a::text, "B"::text, t, n::text'), [
        ['"123"', '"s"', 's', format === 'json' ? null : 'null'],
      ]);
    }
  });

  test('JSON files keep every digit', async () => {
    const n = '123456789012345.678912345';
    const row = `SELECT '${n}'::numeric AS a, '[\n${n}]'::json AS a, ${n} AS "B""", NULL::json AS j, NULL::int AS i`;
    await root.ok(`COPY (${row} FROM generate_series(1, 2)) TO STORAGE 'lake' 'digits.json'`);
    const object = `{"a":${n},"a_1":[${n}],"B\\"":${n},"j":null,"i":null}`;
    assert.equal(readFileSync(join(lake, 'digits.json'), 'utf8'), `[\n\t${object},\n\t${object}\n]\n`);
  });

  test('a file is replaced atomically', async () => {
    const copy = (rows: string, more = '') => `COPY (${rows}) TO STORAGE 'lake' 'place/p.csv' ${more}`;
    await root.ok(copy('SELECT 1 AS a'));
    await root.fail(
      copy('SELECT 2 AS a'),
      'SQL_EXECUTION_ERROR',
      /file "place\/p.csv" already exists in storage "lake"/,
    );
    const late = 'SELECT 1 / (i - 300000) AS a FROM generate_series(1, 300000) AS g(i)';
    await root.fail(copy(late, '(OVERWRITE)'), 'SQL_EXECUTION_ERROR', /division by zero/);
    await root.fail(
      `SET statement_timeout = 50;
      ${copy('SELECT i AS a FROM generate_series(1, 3000000000) AS g(i)', '(OVERWRITE)')}`,
      undefined,
      /timeout/,
    );
    assert.equal(readFileSync(join(lake, 'place/p.csv'), 'utf8'), 'a\n1\n');
    await root.ok(copy('SELECT 2 AS a', '(OVERWRITE, HEADER false)'));
    assert.equal(readFileSync(join(lake, 'place/p.csv'), 'utf8'), '2\n');
    assert.deepEqual(readdirSync(join(lake, 'place')), ['p.csv']);
    assert.deepEqual(
      readdirSync(join(server.dataDir, 'tmp')).filter((f) => f.startsWith('files-')),
      [],
    );
  });

  test('only one of several concurrent writers of a file succeeds, and a crash leaves no partial file', {
    tier: 'slow',
  }, async () => {
    const slow = (to: string, rows: number) =>
      `COPY (SELECT i FROM generate_series(1, ${rows}) AS g(i)) TO STORAGE 'lake' 'race/${to}.parquet'`;
    const replies = await Promise.all([1, 2, 3].map(() => root.sql(slow('r', 300_000))));
    assert.equal(replies.filter((r) => !r.error).length, 1);
    assert.equal(await root.value("SELECT count(*) FROM read_parquet(STORAGE 'lake', 'race/r.parquet')"), '300000');
    const lost = root
      .sql(
        `COPY (SELECT i, md5(i::text) FROM generate_series(1, 1000000) AS g(i)) TO STORAGE 'lake' 'race/gone.csv.gz'`,
      )
      .catch(() => undefined);
    const temporary = join(server.dataDir, 'tmp');
    const files = () => readdirSync(temporary, { recursive: true }) as string[];
    await eventually(() => assert.ok(files().some((f) => f.endsWith('out.csv.gz'))));
    await server.kill();
    await lost;
    await server.start();
    assert.deepEqual(readdirSync(join(lake, 'race')), ['r.parquet']);
    assert.deepEqual(readdirSync(temporary), []);
  });

  test('COPY .. FROM STORAGE loads a table', async () => {
    await root.ok(`CREATE TABLE s.into (${columns}) WITH (TYPE = 'SHARED')`);
    for (const extension of ['csv', 'tsv', 'json', 'parquet']) {
      assert.equal((await root.ok(`COPY s.into FROM STORAGE 'lake' 'all/t.${extension}'`)).row_count, 3, extension);
      assert.deepEqual(await root.rows(all('s.into')), await root.rows(all('s.t')));
      await root.ok('DELETE FROM s.into WHERE TRUE');
    }
    writeFileSync(join(lake, 'few.csv'), '7;007\n8;\n');
    await root.ok("COPY s.into (id, name) FROM STORAGE 'lake' 'few.csv' (HEADER false, DELIMITER ';')");
    assert.deepEqual(await root.rows('SELECT id, name, n FROM s.into ORDER BY id'), [
      ['7', '007', null],
      ['8', null, null],
    ]);
    await root.fail("COPY s.into FROM STORAGE 'lake' 'few.csv'", 'INVALID_SQL', /but table s.into has 15/);
    await root.fail(
      "COPY s.into (id) FROM STORAGE 'lake' 'all/t.csv' (OVERWRITE)",
      'INVALID_SQL',
      /applies only to COPY .. TO/,
    );
  });

  test('decimals keep every digit, or the file is rejected', async () => {
    const wanted = [
      ['1', '1234567890123456789012345678.0123456789'],
      ['2', '0.1000000000'],
    ];
    await root.all('CREATE TABLE s.exact (id BIGINT PRIMARY KEY, price DECIMAL(38, 10))');
    for (const extension of ['csv', 'json', 'jsonl', 'parquet']) {
      await root.ok(`INSERT INTO s.exact VALUES (1, ${wanted[0]![1]}), (2, 0.1)`);
      await root.ok(`COPY s.exact TO STORAGE 'lake' 'exact.${extension}'`);
      await root.ok('DELETE FROM s.exact WHERE TRUE');
      await root.ok(`COPY s.exact FROM STORAGE 'lake' 'exact.${extension}'`);
      assert.deepEqual(await root.rows('SELECT id, price FROM s.exact ORDER BY id'), wanted, extension);
      await root.ok('DELETE FROM s.exact WHERE TRUE');
    }
    assert.deepEqual(await root.rows("SELECT price FROM read_json(STORAGE 'lake', 'exact.json', all_text => true)"), [
      [wanted[0]![1]],
      ['0.1000000000'],
    ]);
    copyFileSync(join(import.meta.dirname, '../data/wide_decimal.parquet'), join(lake, 'wide.parquet'));
    await root.fail(
      "SELECT * FROM read_parquet(STORAGE 'lake', 'wide.parquet')",
      undefined,
      /column "price" has decimals with 40 digits, but the maximum is 38/,
    );
  });

  test('options are applied to the file, and invalid ones are rejected', async () => {
    const copy = (path: string, options: string) =>
      `COPY (SELECT 1 AS a, 'x;y' AS b) TO STORAGE 'lake' 'o/${path}' ${options}`;
    await root.ok(copy('a.csv', "WITH (FORMAT csv, HEADER, DELIMITER ';')"));
    assert.equal(readFileSync(join(lake, 'o/a.csv'), 'utf8'), 'a;b\n1;"x;y"\n');
    assert.deepEqual(await root.rows("SELECT * FROM read_csv(STORAGE 'lake', 'o/a.csv', delimiter => ';')"), [
      ['1', 'x;y'],
    ]);
    assert.deepEqual(
      await root.rows("SELECT * FROM read_csv(STORAGE 'lake', 'o/a.csv', header => false, all_text => true)"),
      [
        ['a', 'b'],
        ['1', 'x;y'],
      ],
    );
    await root.ok(copy('a.json', ''));
    assert.deepEqual(JSON.parse(readFileSync(join(lake, 'o/a.json'), 'utf8')), [{ a: 1, b: 'x;y' }]);
    await root.ok(copy('a.parquet', '(COMPRESSION gzip)'));
    for (const [path, options, message] of [
      ['a.txt', '', /must end in/],
      ['a', '', /must end in/],
      ['a.parquet.gz', '', /must end in/],
      ['b.csv', '(FORMAT parquet)', /does not match the file extension/],
      ['b.csv', '(COMPRESSION gzip)', /applies only to Parquet/],
      ['b.parquet', '(COMPRESSION brotli9)', /COMPRESSION must be/],
      ['b.parquet', '(HEADER)', /HEADER applies only to CSV/],
      ['b.csv', "(DELIMITER ';;')", /a single ASCII character/],
      ['b.csv', '(ENCODING utf8)', /not "ENCODING"/],
      ['b.csv', '(OVERWRITE', /syntax error/],
    ] as const) {
      await root.fail(copy(path, options), 'INVALID_SQL', message);
    }
  });

  test('a pattern reads several files as one table', async () => {
    for (const month of ['01', '02', '12']) {
      const rows = `SELECT ${Number(month)} AS id, 'm${month}' AS label`;
      await root.ok(`COPY (${rows}) TO STORAGE 'lake' '2026/${month}/m.parquet'`);
    }
    await root.ok("COPY (SELECT 99 AS id, 'late' AS label, 1.5 AS more) TO STORAGE 'lake' '2026/extra.parquet'");
    const ids = async (pattern: string) =>
      (await root.rows("SELECT id FROM read_parquet(STORAGE 'lake', $1) ORDER BY id", [pattern])).flat().map(Number);
    assert.deepEqual(await ids('2026/0?/*.parquet'), [1, 2]);
    assert.deepEqual(await ids('2026/*.parquet'), [99]);
    assert.deepEqual(await ids('2026/**'), [1, 2, 12, 99]);
    assert.deepEqual(await ids('/2026/**/m.parquet'), [1, 2, 12]);
    await root.fail("SELECT * FROM read_parquet(STORAGE 'lake', '2027/*')", 'SQL_EXECUTION_ERROR', /no file in/);
    await root.ok("CREATE TABLE s.months AS SELECT * FROM read_parquet(STORAGE 'lake', '2026/**') ORDER BY id");
    assert.deepEqual(await root.rows('SELECT id, label, more FROM s.months WHERE id > 10 ORDER BY id'), [
      ['12', 'm12', null],
      ['99', 'late', '1.5'],
    ]);
    assert.deepEqual(
      await root.rows(`SELECT f.label, t.name FROM read_parquet(STORAGE 'lake', '2026/**') f
      JOIN s.t ON t.id = f.id ORDER BY f.id`),
      [
        ['m01', 'one, "x"'],
        ['m02', null],
      ],
    );
    await root.fail(
      "INSERT INTO s.months (id) SELECT * FROM read_parquet(STORAGE 'lake', '2026/**')",
      'INVALID_SQL',
      /INSERT has more expressions than target columns/,
    );
  });

  test('nested values are read as JSON, and 128-bit numbers as decimals', async () => {
    mkdirSync(join(lake, 'n'), { recursive: true });
    writeFileSync(join(lake, 'n/n.jsonl'), '{"id":1,"tags":["a","b"],"who":{"name":"x"}}\n{"id":2}\n');
    assert.deepEqual(
      await root.objects("SELECT id, tags, who, who->>'name' AS name FROM read_json(STORAGE 'lake', 'n/n.jsonl')"),
      [
        { id: '1', tags: '["a","b"]', who: '{"name":"x"}', name: 'x' },
        { id: '2', tags: null, who: null, name: null },
      ],
    );
    writeFileSync(join(lake, 'n/big.csv'), 'n\n170141183460469231731687303715884105\n');
    const { schema } = await root.ok("SELECT n FROM read_csv(STORAGE 'lake', 'n/big.csv')");
    assert.notEqual(schema![0].data_type, 'Text');
  });

  test('read_json returns NULL only for a null or missing value', async () => {
    const read = async (lines: string[], options = '') => {
      writeFileSync(join(lake, 'odd.json'), lines.join('\n'));
      return (await root.rows(`SELECT * FROM read_json(STORAGE 'lake', 'odd.json'${options})`)).flat();
    };
    for (const values of [
      ['{"x":1}', '{"x":NaN}'],
      ['[1]', '[2,]'],
      ['[1]', 'NaN'],
    ]) {
      const lines = [...values, 'null'].map((value) => `{"a/b":${value}}`);
      await assert.rejects(read(lines), /a\/b.* contains invalid JSON/);
      assert.deepEqual(await read(lines, ', all_text => true'), [...values, null]);
    }
    assert.deepEqual(await read(['{"a":1.5}', '{"a":NaN}', '{"a":Infinity}']), [1.5, 'NaN', 'Infinity']);
    assert.deepEqual(await read(['{"json":[1]}', '{"json":null}', '{}']), ['[1]', null, null]);
    assert.deepEqual(await read(['{"json":1}', '[1]', '{}']), ['{"json":1}', '[1]', '{}']);
  });

  test('a pattern reads 1,000 JSON files, and nested values are unchanged', { tier: 'slow' }, async () => {
    const nested = [{ a: { at: '2024-01-02T03:04:05Z' } }, { b: [{ x: 1 }, { y: null }], c: '"#,\t\n\\' }, {}, null];
    const rows = nested.map((o, id) => ({ id, o }));
    mkdirSync(join(lake, 'days'));
    writeFileSync(join(lake, 'days/0.json'), JSON.stringify(rows, null, '\t'));
    writeFileSync(join(lake, 'days/1.json'), '[]');
    for (let i = 2; i < 1000; i++) {
      writeFileSync(
        join(lake, `days/${i}.jsonl`),
        JSON.stringify({ id: i + 2, last: i === 999 ? '"#,\t' : undefined }),
      );
    }
    const from = (name: string) => `FROM read_json(STORAGE 'lake', 'days/${name}')`;
    for (const name of ['0.json', '*']) {
      const read = await root.rows(`SELECT o::TEXT, o IS NULL ${from(name)} WHERE id < 4 ORDER BY id`);
      assert.deepEqual(
        read.map(([o, isNull]) => [JSON.parse(String(o)), isNull]),
        nested.map((o) => [o, o === null]),
      );
    }
    assert.deepEqual(await root.rows(`SELECT count(*), max(id), max(last) ${from('*')}`), [['1002', '1001', '"#,\t']]);
    writeFileSync(join(lake, 'days/1.json'), '[{"id": oops}]');
    await root.fail(`SELECT * ${from('*')}`, undefined, /days\/1.json/);
  });

  test('only dba and system roles can access files, and not through EXECUTE AS USER', async () => {
    const read = "SELECT * FROM read_csv(STORAGE 'lake', 'o/a.csv')";
    const copy = "COPY (SELECT 1 AS a) TO STORAGE 'lake' 'role.csv'";
    const clients = [await server.createUser('ann'), await server.createUser('work', 'service')];
    const dba = await server.createUser('boss', 'dba');
    for (const sql of [read, copy, `INSERT INTO s.t (id) ${read}`, `CREATE TABLE s.x AS ${read}`]) {
      for (const client of clients) {
        await client.fail(sql, ['PERMISSION_DENIED', 'SQL_EXECUTION_ERROR'], /[Pp]ermission|privileges|role/);
      }
      await root.fail(`EXECUTE AS USER 'ann' (${sql})`);
      await root.fail(`EXECUTE AS USER 'boss' (${sql})`);
    }
    await dba.ok(read);
    await dba.ok(copy);
    await root.fail(`CREATE VIEW s.v AS ${read}`, 'INVALID_SQL', /a view cannot read files/);
    await root.fail(`SUBSCRIBE TO ${read}`, undefined, /read_csv is not allowed in a subscription/);
  });

  test("DuckDB's other file functions are not available", async () => {
    for (const from of [
      "read_text('/etc/passwd')",
      "read_blob('/etc/passwd')",
      "glob('/*')",
      "read_csv('/etc/passwd')",
      "read_parquet('/etc/passwd')",
      "read_csv_auto('/etc/passwd')",
      "parquet_metadata('x')",
      "sniff_csv('/etc/passwd')",
      "read_json_auto('x')",
      "read_ndjson(STORAGE 'lake', 'x')",
      "pg_catalog.read_csv(STORAGE 'lake', 'o/a.csv')",
      "'/etc/passwd'",
      '"/etc/passwd"',
      "read_csv(STORAGE 'lake')",
      "read_csv(STORAGE 'lake', 1)",
      "read_csv(STORAGE 'lake', 'o/a.csv', filename => true)",
      "read_csv(ARRAY['/etc/passwd'], 'x')",
    ]) {
      await root.fail(`SELECT * FROM ${from}`);
    }
    await root.fail("SELECT read_csv(STORAGE 'lake', 'o/a.csv')");
    await root.fail("COPY s.t TO '/tmp/x.csv'");
    await root.fail("COPY s.t TO PROGRAM 'sh'");
  });
});
