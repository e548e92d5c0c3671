// Tests `kalam import`, `kalam export` and `\copy`. Values must be preserved exactly, invalid rows must be saved to a
// separate file, and no row may be imported twice.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { gunzipSync, gzipSync } from 'node:zlib';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary, makeTempDir } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
const root = () => server.root();
const path = (name: string) => join(server.dir, name);
const columns = `id BIGINT PRIMARY KEY, small SMALLINT, price DECIMAL(38, 10), ratio DOUBLE, ok BOOLEAN, body TEXT,
  note TEXT NOT NULL, day DATE, at TIMESTAMP, seen DATETIME, clock TIME, meta JSON, raw BYTES, vec EMBEDDING(3),
  key UUID`;
const texts = `SELECT id::TEXT, small::TEXT, price::TEXT, ratio::TEXT, ok::TEXT, body, note, day::TEXT, at::TEXT,
  seen::TEXT, clock::TEXT, meta::TEXT, raw::TEXT, vec::TEXT, key::TEXT FROM`;

before(async () => {
  server = await Server.start();
  await root().all(`CREATE NAMESPACE f; CREATE TABLE f.csv (${columns}); CREATE TABLE f.jsonl (${columns});
    CREATE TABLE f.json (${columns})`);
  await server.createUser('uma');
});
after(() => server.stop());

function kalam(args: string[], input = '') {
  const r = spawnSync(cliBinary, ['-p', String(server.port), ...args], {
    cwd: server.dir,
    env: cleanEnv(server.dir),
    input,
    encoding: 'utf8',
    timeout: PATIENCE_MS,
  });
  assert.equal(r.signal, null, `kalam ${args.join(' ')} ended by ${r.signal}: ${r.stderr}`);
  return { status: r.status, out: r.stdout, err: r.stderr };
}
function write(name: string, text: string): string {
  writeFileSync(path(name), text);
  return path(name);
}
function must(...args: string[]) {
  const r = kalam(args);
  assert.equal(r.status, 0, r.err);
  return r;
}
const mustImport = (...args: string[]) => must('import', ...args);

const uuid = '5f0c2f4e-8d1b-4a53-9d0e-0c6f5c1a2b3c';
const wanted = [
  [
    '-9223372036854775808',
    '-32768',
    '-1234567890123456789012345678.0123456789',
    '-1e-300',
    'false',
    '',
    '',
    '0001-01-01',
    '0001-01-01 00:00:00',
    '2026-01-31 21:59:59+00:00',
    '00:00:00.000001',
    '[1, {"a": null}]',
    '\\x00ff0a',
    '[0.1,-2,3.5]',
    uuid,
  ],
  [
    '9007199254740993',
    null,
    '0.1000000000',
    '0.1',
    'true',
    'a "quote", it\'s\r\ntwo lines\\n',
    ' x ',
    null,
    '9999-12-31 23:59:59.999999',
    null,
    null,
    '{"a":1.10,"b":"ü"}',
    null,
    null,
    null,
  ],
];

describe('import preserves values of every type', () => {
  const check = async (table: string) => {
    const rows = await root().rows(`${texts} ${table} ORDER BY id`);
    // JSON values and timestamps with a time zone have several valid spellings, so they are compared after parsing.
    const normalize = (r: unknown[]) =>
      r.map((v, i) => {
        if (i === 11 && v) {
          return JSON.parse(v as string);
        }
        return i === 9 && v ? Date.parse(String(v).replace(/\+00$/, 'Z')) : v;
      });
    assert.deepEqual(rows.map(normalize), wanted.map(normalize));
  };
  test('from CSV', async () => {
    mustImport(
      write(
        'all.csv',
        `\ufeffid,small,price,ratio,ok,body,note,day,at,seen,clock,meta,raw,vec,key
-9223372036854775808,-32768,-1234567890123456789012345678.0123456789,-1e-300,f,"",,0001-01-01,\
0001-01-01 00:00:00,\
2026-01-31T23:59:59+02:00,00:00:00.000001,"[1, {""a"": null}]",\\x00ff0a,"[0.1,-2,3.5]",${uuid}

9007199254740993,,0.1,0.1,t,"a ""quote"", it's\r\ntwo lines\\n"," x ",,\
9999-12-31 23:59:59.999999,,,"{""a"":1.10,""b"":""ü""}",,,`,
      ),
      'f.csv',
    );
    await check('f.csv');
  });
  const first = {
    id: 0,
    small: -32768,
    price: 0,
    ratio: -1e-300,
    ok: false,
    body: '',
    note: '',
    day: '0001-01-01',
    at: '0001-01-01 00:00:00',
    seen: '2026-01-31T23:59:59+02:00',
    clock: '00:00:00.000001',
    meta: [1, { a: null }],
    raw: '\\x00ff0a',
    vec: [0.1, -2, 3.5],
    key: uuid,
  };
  // These numbers have more digits than a JavaScript number can hold.
  const one = JSON.stringify(first)
    .replace('"id":0', '"id":-9223372036854775808')
    .replace('"price":0', '"price":-1234567890123456789012345678.0123456789');
  const two =
    '{"price":"0.1","ratio":0.1,"ok":true,"body":"a \\"quote\\", it\'s\\r\\ntwo lines\\\\n","note":" x ",' +
    '"meta":{"a":1.10,"b":"\\u00fc"},"id":9007199254740993,"day":null,"at":253402300799999999}';
  test('from JSON lines', async () => {
    mustImport(write('all.jsonl', `${one}\n\n${two}\r\n`), 'f.jsonl');
    await check('f.jsonl');
  });
  test('from a JSON array', async () => {
    mustImport(write('all.json', `[\n ${one.replace(',', ',\n   ')},\n${two}]\n`), 'f.json');
    await check('f.json');
  });
});

describe('import --create', () => {
  test('infers the column types from the values', async () => {
    const file = write(
      'new.csv',
      `id,Order Date,zip,price,exact,ok,at,seen,meta,key,none
1,2026-01-31,01234,5,1.25,true,2026-01-31 10:00,2026-01-31T10:00:00Z,{},${uuid},
2,2026-02-01,99999,5.5,0.12345678901234567890,FALSE,2026-01-31 10:00:01.5,2026-01-31 10:00:00+02,[1],${uuid},\n`,
    );
    assert.match(kalam(['import', file, 'f.made']).err, /table "f\.made" does not exist[^]*--create/);
    assert.match(kalam(['import', file, 'f.made', '--create', 'user']).err, /--yes/);
    assert.match(mustImport(file, 'f.made', '--create', 'user', '--yes').out, /^Imported 2 rows into f\.made/);
    const types = await root().rows(`SELECT column_name, data_type FROM system.columns
      WHERE namespace_id = 'f' AND table_name = 'made' AND column_name NOT LIKE '\\_%' ORDER BY ordinal`);
    assert.deepEqual(
      types.map(([name, type]) => `${name} ${type}`.toLowerCase()),
      [
        'id bigint',
        'order_date date',
        'zip text',
        'price double',
        'exact text',
        'ok boolean',
        'at timestamp',
        'seen datetime',
        'meta json',
        'key uuid',
        'none text',
      ],
    );
    assert.deepEqual(await root().rows('SELECT id, zip, exact FROM f.made WHERE id = 2'), [
      ['2', '99999', '0.12345678901234567890'],
    ]);
    // A second import must also map the header "Order Date" to the column order_date.
    mustImport(file, 'f.made', '--skip-existing');
    assert.equal(await root().value('SELECT count(*) FROM f.made'), '2');
    assert.match(
      mustImport(file, 'f.made', '--skip-existing').out,
      /^Imported 0 rows into f\.made, 2 already existed/m,
    );
    assert.match(kalam(['import', file, 'f.made']).err, /2 of them have a key that already exists.*--skip-existing/);
  });
  test('works for a service account in an existing namespace', async () => {
    await root().ok("CREATE USER 'svc' WITH PASSWORD 'Long-Enough-7!' ROLE 'service'");
    const options = ['--user', 'svc', '--password', 'Long-Enough-7!', '--create', 'user', '--yes'];
    assert.doesNotMatch(mustImport(write('svc.csv', 'id\n1\n'), 'f.svc', ...options).err, /NAMESPACE/);
  });
  test('adds a primary key if the file has none', async () => {
    mustImport(write('keyless.csv', 'who\nAnn\nBob\n'), 'f.keyless', '--create', 'shared', '--yes');
    await root().ok("UPDATE f.keyless SET who = 'Anna' WHERE who = 'Ann'");
    assert.deepEqual(await root().rows('SELECT who FROM f.keyless ORDER BY id'), [['Anna'], ['Bob']]);
  });
  test('creates the namespace, and infers the type JSON for nested values', async () => {
    const file = write('nested.jsonl', '{"a":{"b":[1]},"c":{}}\n{"a":{},"c":"x"}\n{"a":[2],"c":"y"}\n');
    mustImport(file, 'new_one.t', '--create', 'shared', '--yes');
    assert.deepEqual(await root().rows("SELECT a ->> 'b', pg_typeof(a), pg_typeof(c) FROM new_one.t WHERE c = '{}'"), [
      ['[1]', 'json', 'text'],
    ]);
  });
});

describe('invalid rows', () => {
  test('are reported with their line numbers and saved to a .rejected file', async () => {
    await root().all('CREATE TABLE f.strict (id INT PRIMARY KEY, n INT CHECK (n < 100), body TEXT)');
    const good = Array.from({ length: 2500 }, (_, i) => `${i + 10},1,"two\nlines"`).join('\n');
    const file = write('bad.csv', `id,n,body\n1,1,a\n2,x,b\n3,1\n4,100,d\n${good}\n5,1,"e"\n1,2,again\n`);
    const r = kalam(['import', file, 'f.strict']);
    assert.equal(r.status, 1);
    assert.match(r.out, /^Imported 2502 rows/);
    const errors = new Map(
      r.err
        .split('\n')
        .filter((l) => l.startsWith(file))
        .map((l) => l.slice(file.length + 1).split(/: (.*)/) as [string, string]),
    );
    assert.match(errors.get('3')!, /^n: invalid input syntax for type int.*"x"/);
    assert.match(errors.get('4')!, /^row has 2 values for 3 columns/);
    assert.match(errors.get('5')!, /check/i);
    // two lines have the same key, and the one inserted second is rejected
    assert.match((errors.get('2') ?? errors.get('5007'))!, /Primary key/);
    assert.equal(errors.size, 4);
    const twice = errors.has('2') ? '1,1,a' : '1,2,again';
    assert.deepEqual(
      readFileSync(`${file}.rejected`, 'utf8').trim().split('\n').sort(),
      [twice, '2,x,b', '3,1', '4,100,d', 'id,n,body'].sort(),
    );
    const fixed = write(
      'bad.csv.rejected',
      readFileSync(`${file}.rejected`, 'utf8')
        .replace('2,x,b', '2,7,b')
        .replace('3,1\n', '3,1,c\n')
        .replace('100', '99')
        .replace(`${twice}\n`, ''),
    );
    mustImport(fixed, 'f.strict');
    assert.equal(await root().value('SELECT count(*) FROM f.strict'), '2505');
  });
  test("are reported with the server's hint", async () => {
    await root().all('CREATE TABLE f.notes (body JSON)');
    const { err } = kalam(['import', write('notes.csv', 'body\nhello\n'), 'f.notes']);
    assert.match(err, /\. JSON strings and keys must be in double quotes/);
  });

  test('an unterminated quote rejects only its own line', async () => {
    await root().all('CREATE TABLE f.quote (id INT, body TEXT)');
    const r = kalam(['import', write('quote.csv', 'id,body\n1,a\n2,"b\n3,c\n'), 'f.quote']);
    assert.match(r.err, /:3: unterminated quoted field/);
    assert.deepEqual(await root().rows('SELECT id, body FROM f.quote ORDER BY id'), [
      [1, 'a'],
      [3, 'c'],
    ]);
  });
  test('an invalid JSON line rejects only that line', async () => {
    await root().all('CREATE TABLE f.lines (id INT, body TEXT)');
    const r = kalam(['import', '-', 'f.lines', '--format', 'jsonl'], '{"id":1}\n{"id":2,"body":"\n{"id":3}\n7\n');
    assert.equal(r.err.match(/^standard input:[24]: row is not a JSON object$/gm)?.length, 2, r.err);
    assert.equal(await root().value('SELECT sum(id) FROM f.lines'), '4');
  });
  test('an unknown column is reported before any row is imported', async () => {
    const r = kalam(['import', write('other.csv', 'id,colour\n1,red\n'), 'f.lines']);
    assert.equal(r.status, 1);
    assert.match(r.err, /other\.csv: the table has no column that matches "colour"[^]*id, body/);
  });
});

describe('import sources and options', () => {
  test('supports --no-header, semicolon delimiters, --null and --as', async () => {
    await root().all("CREATE TABLE f.own (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')");
    mustImport(write('own.csv', 'a;1\n\\N;2\n;3\n'), 'f.own (body, id)', '--no-header', '--null', '\\N', '--as', 'uma');
    const uma = await server.login('uma');
    assert.deepEqual(await uma.rows('SELECT id, body FROM f.own ORDER BY id'), [
      [1, 'a'],
      [2, null],
      [3, ''],
    ]);
    assert.equal(await root().value('SELECT count(*) FROM f.own'), '0');
  });
  test('reads the encodings and line endings of Excel on Windows and on old Macs', async () => {
    await root().all('CREATE TABLE f.excel (id INT PRIMARY KEY, body TEXT)');
    writeFileSync(path('windows.csv'), Buffer.from('id;body\r\n1;M\xfcller\r\n2;\x80 5\r\n', 'latin1'));
    assert.match(kalam(['import', 'windows.csv', 'f.excel']).err, /windows\.csv:2: row is not valid UTF-8/);
    mustImport('windows.csv', 'f.excel', '--encoding', 'windows-1252');
    writeFileSync(path('unicode.tsv'), Buffer.from('\ufeffid\tbody\r\n3\tŁódź\r\n', 'utf16le'));
    mustImport('unicode.tsv', 'f.excel');
    const bad = kalam(['import', write('mac.csv', 'id,body\r4,"two\nlines"\rx,y\r'), 'f.excel']);
    assert.match(bad.err, /mac\.csv:3: id: invalid input/);
    assert.equal(readFileSync(path('mac.csv.rejected'), 'utf8'), 'id,body\nx,y\n');
    assert.deepEqual(await root().rows('SELECT id, body FROM f.excel ORDER BY id'), [
      [1, 'Müller'],
      [2, '€ 5'],
      [3, 'Łódź'],
      [4, 'two\nlines'],
    ]);
  });
  test('reads and writes gzip files, and rejects a truncated one', async () => {
    await root().all('CREATE TABLE f.packed (n INT)');
    const packed = gzipSync('n\n' + Array.from({ length: 3000 }, (_, i) => `${i}\n`).join(''));
    writeFileSync(path('packed.csv.gz'), packed);
    mustImport('packed.csv.gz', 'f.packed');
    assert.equal(await root().value('SELECT sum(n) FROM f.packed'), '4498500');
    must('export', 'SELECT n FROM f.packed ORDER BY n', 'again.csv.gz');
    assert.deepEqual(gunzipSync(readFileSync(path('again.csv.gz'))), gunzipSync(packed));
    writeFileSync(path('cut.csv.gz'), packed.subarray(0, packed.length / 2));
    assert.match(kalam(['import', 'cut.csv.gz', 'f.packed']).err, /compressed file is truncated/);
  });
  test('downloads a file from a URL, follows redirects and reports HTTP errors', async () => {
    await root().all('CREATE TABLE f.web (n INT)');
    const text = 'n\n' + Array.from({ length: 30_000 }, (_, i) => `${i}\n`).join('');
    const web = createServer((request, reply) => {
      if (request.url === '/moved.csv?a=1') {
        reply.writeHead(302, { location: '/n.csv.gz' }).end();
      } else if (request.url === '/n.csv.gz') {
        reply.end(gzipSync(text));
      } else if (request.url === '/n.parquet') {
        reply.end(readFileSync(path('n.parquet')));
      } else if (request.url === '/cut.csv') {
        reply.writeHead(200, { 'content-length': String(text.length) });
        reply.write(text.slice(0, 100_000), () => reply.destroy());
      } else {
        reply.writeHead(request.url === '/round.csv' ? 301 : 404, { location: '/round.csv' }).end();
      }
    }).listen(0, '127.0.0.1');
    await once(web.unref(), 'listening');
    const url = `http://127.0.0.1:${(web.address() as AddressInfo).port}`;
    const get = async (name: string) => {
      const child = spawn(cliBinary, ['-p', String(server.port), 'import', url + name, 'f.web'], {
        cwd: server.dir,
        env: cleanEnv(server.dir),
        stdio: ['ignore', 'ignore', 'pipe'],
      });
      let err = '';
      child.stderr.on('data', (piece) => (err += piece));
      return [(await once(child, 'close'))[0], err] as [number, string];
    };
    assert.deepEqual(await get('/moved.csv?a=1'), [0, '']);
    assert.equal(await root().value('SELECT sum(n) FROM f.web'), '449985000');
    must('export', 'f.web', 'n.parquet');
    assert.deepEqual(await get('/n.parquet'), [0, '']);
    assert.equal(await root().value('SELECT sum(n) FROM f.web'), '899970000');
    const link = join(makeTempDir(), 'link.parquet');
    symlinkSync(path('n.parquet'), link);
    must('import', link, 'f.web');
    assert.equal(await root().value('SELECT count(*) FROM f.web'), '90000');
    for (const [name, expected] of [
      ['/cut.csv', /middle of its response|connection lost/],
      ['/no.csv', /status 404/],
      ['/round.csv', /too many redirects \(maximum 5\)/],
    ] as const) {
      const [code, err] = await get(name);
      assert.equal(code, 1);
      assert.match(err, expected);
    }
    web.close();
  });
  test('imports into and exports from a STREAM table', async () => {
    await root().all("CREATE TABLE f.live (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600)");
    mustImport(write('live.csv', 'id,body\n1,a\n2,b\n'), 'f.live');
    assert.equal(must('export', 'f.live', '-', '--format', 'csv').out, 'id,body\n1,a\n2,b\n');

    // An import into a STREAM table fails if it is mistaken for another type, because it then has an idempotency key.
    await root().all("CREATE TABLE typing (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600)");
    for (const name of ['typing', 'TYPING', 'public.typing', '"default"."typing"']) {
      mustImport(write('typing.csv', 'n\n1\n'), name);
    }
    assert.equal(await root().value('SELECT count(*) FROM typing'), '4');
  });
  test('repeating an import with the same --continue id inserts no duplicates', async () => {
    await root().all('CREATE TABLE f.log (n INT)');
    const file = write('log.csv', 'n\n' + Array.from({ length: 3456 }, (_, i) => `${i}\n`).join(''));
    mustImport(file, 'f.log', '--continue', 'ab12');
    mustImport(file, 'f.log', '--continue', 'ab12');
    assert.deepEqual(await root().rows('SELECT count(*), sum(n) FROM f.log'), [['3456', '5970240']]);
    mustImport(file, 'f.log');
    assert.equal(await root().value('SELECT count(*) FROM f.log'), '6912');
  });
});

describe('an interrupted import', { list: 'test-long' }, () => {
  const rows = 60_000;
  const text = 'n,body\n' + Array.from({ length: rows }, (_, i) => `${i},${'x'.repeat(60)}\n`).join('');
  const start = (...args: string[]) => {
    const child = spawn(cliBinary, ['-p', String(server.port), 'import', ...args], {
      cwd: server.dir,
      env: cleanEnv(server.dir),
      stdio: ['pipe', 'ignore', 'pipe'],
    });
    let err = '';
    child.stderr.on('data', (piece) => (err += piece));
    child.stdin.on('error', () => undefined);
    return { child, end: once(child, 'close').then(([code]) => ({ code: code as number, err })) };
  };
  const complete = (table: string) => async () =>
    assert.deepEqual(await root().rows(`SELECT count(*), count(DISTINCT n), sum(n) FROM ${table}`), [
      [String(rows), String(rows), String((rows * (rows - 1)) / 2)],
    ]);

  test('resumes after Ctrl+C without duplicating rows', async () => {
    await root().all('CREATE TABLE f.stopped (n INT, body TEXT)'); // no primary key, so duplicates would be stored
    const { child, end } = start('-', 'f.stopped', '--format', 'csv');
    child.stdin.write(text.slice(0, text.length / 2)); // leaves stdin open
    await eventually(async () => assert.notEqual(await root().value('SELECT count(*) FROM f.stopped'), '0'));
    child.kill('SIGINT');
    const { code, err } = await end;
    assert.equal(code, 130, err);
    assert.match(err, /more may have been imported/);
    const id = /--continue ([0-9a-f]+)/.exec(err)?.[1];
    assert.ok(id, err);
    const again = kalam(['import', '-', 'f.stopped', '--format', 'csv', '--continue', id], text);
    assert.equal(again.status, 0, again.err);
    await complete('f.stopped')();
  });
  test('resumes when the server is restarted', async () => {
    await root().all('CREATE TABLE f.again (n INT, body TEXT)');
    const { child, end } = start(write('again.csv', text), 'f.again');
    child.stdin.end();
    await eventually(async () => assert.notEqual(await root().value('SELECT count(*) FROM f.again'), '0'));
    await server.stop();
    await server.start();
    const { code, err } = await end;
    assert.equal(code, 0, err);
    await complete('f.again')();
  });
  test('resumes when the server is killed and restarted', async () => {
    await root().all('CREATE TABLE f.killed (n INT, body TEXT)');
    const { child, end } = start(write('killed.csv', text), 'f.killed');
    child.stdin.end();
    await eventually(async () => assert.notEqual(await root().value('SELECT count(*) FROM f.killed'), '0'));
    await server.kill();
    assert.equal(child.exitCode, null, 'the import finished before the server was killed');
    await server.start();
    const { code, err } = await end;
    assert.equal(code, 0, err);
    await complete('f.killed')();
  });
});

describe('export', () => {
  test('a time in early 1970 survives a round trip, but a number of milliseconds is rejected', async () => {
    await root().all(`CREATE TABLE f.early (at TIMESTAMP PRIMARY KEY, list TIMESTAMPTZ[]);
      INSERT INTO f.early VALUES ('1970-01-01 00:00:01.000002', '{1970-01-02Z}')`);
    for (const format of ['json', 'csv', 'parquet']) {
      must('export', 'f.early', `early.${format}`);
      await root().ok('DELETE FROM f.early WHERE true');
      mustImport(`early.${format}`, 'f.early');
      assert.deepEqual(await root().rows('SELECT at, list FROM f.early'), [[1_000_002, [86_400e6]]]);
    }
    const lines = '{"at": 1799162400000}\n{"at": 1799162400000000, "list": [1799162400000]}\n';
    const { status, out, err } = kalam(['import', write('millis.jsonl', lines), 'f.early']);
    assert.equal(status, 1);
    assert.match(out, /^Imported 0 rows/);
    assert.match(err, /:1: at: the time 1799162400000 is a number without a unit.*--time-unit ms/);
    assert.match(err, /:2: list: .*too small for a timestamp.*\. Send the time as an ISO 8601/);
  });

  for (const format of ['csv', 'tsv', 'json', 'jsonl', 'parquet', 'text']) {
    test(`${format} preserves every value in a round trip`, async () => {
      await root().all(`DROP TABLE IF EXISTS f.back; CREATE TABLE f.back (${columns})`);
      assert.match(must('export', 'f.csv', `back.${format}`).out, /^Exported 2 rows/);
      mustImport(`back.${format}`, 'f.back');
      const all = async (table: string) => (await root().rows(`${texts} ${table} ORDER BY id`)).map((r) => r.join('|'));
      assert.deepEqual(await all('f.back'), await all('f.csv'));
    });
  }
  test('a row whose text is longer than the largest stored row survives a round trip', {
    list: 'test-long',
  }, async () => {
    await root().all(`CREATE TABLE f.large (raw BYTES); CREATE TABLE f.larger (raw BYTES);
      INSERT INTO f.large VALUES (convert_to(repeat('ab', 5 << 20), 'UTF8'))`);
    must('export', 'f.large', 'large.csv');
    mustImport('large.csv', 'f.larger');
    assert.equal(await root().value('SELECT count(*) FROM f.large JOIN f.larger USING (raw)'), '1');
  });
  test('pages through a table with a composite key, a condition and a column list', async () => {
    await root().all('CREATE TABLE f.pages (a TEXT, b INT, c TEXT, PRIMARY KEY (a, b))');
    const rows = Array.from({ length: 45_000 }, (_, i) => `it's ${i % 7},${i},${'x'.repeat(i % 5)}`);
    mustImport(write('pages.csv', `a,b,c\n${rows.join('\n')}\n`), 'f.pages');
    assert.match(must('export', 'f.pages (c, b) WHERE b >= 10 -- most', 'some.csv').out, /^Exported 44990 rows/);
    const lines = readFileSync(path('some.csv'), 'utf8').trimEnd().split('\n');
    assert.equal(lines[0], 'c,b');
    assert.deepEqual(
      lines.slice(1).sort(),
      rows
        .slice(10)
        .map((r) => r.split(','))
        .map(([, b, c]) => `${c},${b}`)
        .sort(),
    );
  });
  test('an empty table can be exported and imported', async () => {
    await root().all('CREATE TABLE f.empty (n INT)');
    for (const format of ['csv', 'json', 'jsonl', 'parquet', 'text']) {
      assert.match(must('export', 'f.empty', `empty.${format}`).out, /^Exported 0 rows/);
      assert.match(mustImport(`empty.${format}`, 'f.empty').out, /^Imported 0 rows/);
    }
    assert.match(
      kalam(['import', 'empty.jsonl', 'f.void', '--create', 'shared', '--yes']).err,
      /cannot create a table from .*, because it has no rows/,
    );
    assert.match(kalam(['import', '-', 'f.empty', '--format', 'csv']).err, /has no header line/);
  });
  test('writes the result of a query to standard output', () => {
    const r = must('export', "SELECT 1 AS a, 'x;y' AS b, NULL AS c", '-', '--format', 'csv', '--delimiter', ';');
    assert.equal(r.out, 'a;b;c\n1;"x;y";\n');
  });
  test('leaves an existing file unchanged if it fails', () => {
    const file = write('kept.csv', 'mine');
    assert.equal(kalam(['export', 'f.missing', file]).status, 1);
    assert.equal(kalam(['export', 'SELECT 1/0', file]).status, 1);
    assert.equal(readFileSync(file, 'utf8'), 'mine');
  });
});

describe('\\copy', () => {
  test("accepts psql's syntax", async () => {
    await root().all('CREATE TABLE f.c (id INT PRIMARY KEY, body TEXT, n INT)');
    write('with.csv', 'n,id,body\n7,1,a\n');
    write('without.csv', '2,b,8\n3,,\n');
    write('some.txt', '4;-\n');
    const r = kalam(
      ['-f', '-'],
      `\\copy f.c FROM 'with.csv' WITH (FORMAT csv, HEADER match)
\\copy f.c from 'without.csv' csv;
\\copy f.c (id, body) from some.txt with csv delimiter as ';' null '-'
\\copy (SELECT id, n FROM f.c WHERE id < 3 ORDER BY id) TO 'out.csv' CSV HEADER
\\copy f.c to 'out.jsonl'
\\copy f.c (body) TO stdout CSV
`,
    );
    assert.equal(r.status, 0, r.err);
    assert.match(r.out, /\na\nb\n\n\n$/);
    assert.equal(readFileSync(path('out.csv'), 'utf8'), 'id,n\n1,7\n2,8\n');
    assert.equal(
      readFileSync(path('out.jsonl'), 'utf8'),
      '{"id":1,"body":"a","n":7}\n{"id":2,"body":"b","n":8}\n{"id":3,"body":null,"n":null}\n' +
        '{"id":4,"body":null,"n":null}\n',
    );
    for (const [line, expected] of [
      ['f.c', /requires a table/],
      ["f.c TO 'x.csv' BINARY", /format "BINARY" not recognized/],
      ["f.c FROM PROGRAM 'ls'", /does not support PROGRAM/],
    ] as const) {
      assert.match(kalam(['-c', `\\copy ${line}`]).err, expected);
    }
  });
  test("COPY with the rows in a script, in PostgreSQL's text format", async () => {
    const script = write(
      'data.sql',
      `CREATE TABLE f.pg (id INT PRIMARY KEY, body TEXT, raw BYTES);

-- Data; of a table
COPY f.pg (id, body, raw) FROM stdin;
1\ta\\tb\\\\c\\nd\t\\\\x00ff
2\t\\N\t\\N
3\t\\x41\\102;--'\t
x\ty\tz
\\.

COPY f.pg (id) FROM stdin;
\\.
INSERT INTO f.pg (id) VALUES (4);
`,
    );
    const r = kalam(['-f', script]);
    assert.match(r.err, /data\.sql:8: id: invalid input syntax/);
    assert.equal(r.status, 1);
    assert.equal(await root().value('SELECT count(*) FROM f.pg'), '3'); // a script stops at its first error
    writeFileSync(script, readFileSync(script, 'utf8').replace('x\ty\tz\n', ''));
    await root().all('DROP TABLE f.pg');
    must('-f', script);
    assert.deepEqual(await root().rows('SELECT id, body, raw::TEXT FROM f.pg ORDER BY id'), [
      [1, 'a\tb\\c\nd', '\\x00ff'],
      [2, null, null],
      [3, "AB;--'", '\\x'],
      [4, null, null],
    ]);
    assert.equal(must('-c', 'COPY f.pg (id, body) TO STDOUT').out, "1\ta\\tb\\\\c\\nd\n2\t\\N\n3\tAB;--'\n4\t\\N\n");
    assert.equal(kalam(['-c', 'COPY f.pg (id) FROM STDIN'], '5\n6\n').status, 0);
  });
});
