// Tests the forgiving reader with files as people export them. Each file is imported twice: by `kalam import`, and by
// inspect_import and COPY, as the console does it. Both must give the same rows and errors.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import type { Reply } from '../lib/http.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
const root = () => server.root();
const path = (name: string) => join(server.dir, name);
before(async () => {
  server = await Server.start();
});
after(() => server.stop());

function kalam(...args: string[]) {
  const r = spawnSync(cliBinary, ['-p', String(server.port), ...args], {
    cwd: server.dir,
    env: cleanEnv(server.dir),
    encoding: 'utf8',
  });
  assert.equal(r.signal, null, r.stderr);
  return { status: r.status, out: r.stdout, err: r.stderr };
}

let tables = 0;
async function create(columns: string): Promise<string> {
  const table = `t${++tables}`;
  await root().ok(`CREATE SHARED TABLE ${table} (${columns.replaceAll('SELF', table)})`);
  return table;
}

/** Returns the rows of a table as sorted lines, with a vertical bar between the values. */
async function linesOf(table: string): Promise<string[]> {
  const { schema } = await root().ok(`SELECT * FROM ${table} LIMIT 0`);
  const shown = schema!.filter(({ name }) => !/^(_|generated)/.test(name));
  const list = shown.map(({ name }) => `coalesce("${name}"::text, 'NULL')`);
  return (await root().rows(`SELECT concat_ws('|', ${list.join(', ')}) FROM ${table}`)).map(String).sort();
}

type Options = Record<string, string | string[]>;
interface Outcome {
  /** The error that stopped the import, with its hint, and then each rejected row as "line: reason". */
  problems: string[];
  notes: string;
  rows: string[];
}

async function withKalam(table: string, name: string, options: Options): Promise<Outcome> {
  const flags = Object.entries(options).flatMap(([option, all]) =>
    [all].flat().flatMap((value) => (value === 'true' ? [`--${option}`] : [`--${option}`, value])),
  );
  const { status, out, err } = kalam('import', name, table, ...flags);
  const rejected = [...err.matchAll(new RegExp(`^${name}:(\\d+: .*)`, 'gm'))].map(([, text]) => text!);
  const stopped = /^error: (.*)(?:\n *hint: (.*))?/im.exec(err);
  assert.equal(status, err === '' ? 0 : 1, err);
  return {
    problems: stopped ? [`${stopped[1]} ${stopped[2] ?? ''}`] : rejected.sort(),
    notes: out.replace(/^Imported .*\n/m, ''),
    rows: await linesOf(table),
  };
}

async function withServer(table: string, name: string, options: Options): Promise<Outcome> {
  const file = readFileSync(path(name));
  const { schema } = await root().ok(`SELECT * FROM ${table} LIMIT 0`);
  const request = JSON.stringify({ name, size: file.length, options, columns: schema });
  const sql = "SELECT inspect_import(decode($1, 'base64'), $2::json)::text";
  const found = JSON.parse((await root().value(sql, [file.toString('base64'), request])) as string);
  if (found.error) {
    return { problems: [`${found.error} ${found.hint}`], notes: '', rows: await linesOf(table) };
  }
  const columns = found.columns.map((column: { name: string }) => `"${column.name}"`).join(', ');
  const layout = JSON.stringify(found.layout).replaceAll("'", "''");
  const copy = `COPY ${table} (${columns}) FROM STDIN (LAYOUT '${layout}', ON_ERROR ignore)`;
  const response = await fetch(`${server.url}/v1/api/copy?sql=${encodeURIComponent(copy)}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${root().token}` },
    body: file,
  });
  const reply = (await response.json()) as Reply;
  assert.equal(response.status, 200, JSON.stringify(reply.error));
  const problems = (reply.results[1]?.rows ?? []).map(([, line, reason]) => `${line}: ${reason}`);
  return { problems: problems.sort(), notes: found.notes, rows: await linesOf(table) };
}

interface Expected {
  name?: string;
  options?: Options;
  rows?: string[];
  problems?: RegExp[];
  notes?: RegExp;
}
async function check(columns: string, content: string | Buffer, expected: Expected): Promise<void> {
  const { name = 'm.csv', options = {}, rows = [], problems = [], notes } = expected;
  writeFileSync(path(name), content);
  const found = await withKalam(await create(columns), name, options);
  assert.deepEqual(found.rows, [...rows].sort(), found.problems.join('\n'));
  assert.equal(found.problems.length, problems.length, found.problems.join('\n'));
  problems.forEach((pattern, i) => assert.match(found.problems[i]!, pattern));
  assert.match(found.notes, notes ?? /^/);
  assert.deepEqual(await withServer(await create(columns), name, options), found);
}

const messages = 'id INT PRIMARY KEY, body TEXT';
const times = 'id INT PRIMARY KEY, sent_at TIMESTAMP';
const prices = 'id INT PRIMARY KEY, price DOUBLE';

describe('the dialect of a file', () => {
  const rows = ['1|Hi, all', '2|Zoë'];
  const variations: [string, string | Buffer, RegExp?][] = [
    ['semicolons and CRLF', 'id;body\r\n1;Hi, all\r\n2;Zoë\r\n', /delimited by semicolons/],
    ['CR line ends', 'id\tbody\r1\tHi, all\r2\tZoë'],
    ['a sep= line', 'sep=|\nid|body\n1|Hi, all\n2|Zoë\n'],
    ['a title with commas', 'Chat, 5 May, by Ann\nid;body\n1;Hi, all\n2;Zoë\n', /skipping 1 line above the header/],
    ['a padded title and cleared rows', 'Chat,\n,\nid,body\n1,"Hi, all"\n,\n  \n2,Zoë\n,\n\n'],
    ['a trailing delimiter', 'id,body,\n1,"Hi, all",\n2,Zoë,\n'],
    ['a trailing delimiter in the rows only', 'id,body\n1,"Hi, all",\n2,Zoë,\n'],
    ['an empty first column', ',id,body\n,1,"Hi, all"\n,2,Zoë\n'],
    ['spaces after delimiters', 'id, "body"\n1, "Hi, all"\n2, Zoë\n'],
    ['UTF-16', Buffer.from('\ufeffid\tbody\r\n1\tHi, all\r\n2\tZoë\r\n', 'utf16le')],
  ];
  for (const [title, content, notes] of variations) {
    test(`${title} give the rows of a clean file`, () => check(messages, content, { rows, notes }));
  }
  test('a .tsv file can have another delimiter, but one column keeps its commas', async () => {
    const name = 'm.tsv';
    await check(messages, 'id;body\n1;Hi, all\n2;Zoë\n', { name, rows, notes: /delimited by semicolons/ });
    await check('body TEXT', 'body\nHi, all\nYes, please\n', { name, rows: ['Hi, all', 'Yes, please'] });
  });
  test('quotes that may join the rows of a file with tabs stop the import', async () => {
    const text = 'id\tbody\n1\t"Never give up\n\n2\tHi\n3\t27"\n';
    const problems = [/:2: each line of a quoted field is a full row.*--format csv --delimiter/];
    await check(messages, text, { name: 'm.tsv', problems });
    await check(messages, text, { name: 'm.txt', problems });
    const options = { format: 'csv', delimiter: '\\t' };
    await check(messages, text, { name: 'm.tsv', options, rows: ['1|Never give up\n\n2\tHi\n3\t27'] });
    await check(messages, 'id\tbody\n1\t"a\nb"\n', { name: 'm.tsv', rows: ['1|a\nb'] });
  });
  test('"" is NULL in a column that has no empty value', async () => {
    const columns = 'n INT, at TIMESTAMP, u UUID, j JSONB, body TEXT, b BYTEA';
    const rows = ['NULL|NULL|NULL|NULL||\\x'];
    await check(columns, '"n","at","u","j","body","b"\n"","","","","",""\n', { rows });
    await check(columns, '{"n":"","at":"","u":"","body":"","b":""}', { name: 'm.json', rows });
  });
  test('a quote is text unless it encloses the field', () =>
    check(messages, 'id,body\n1,27" wide\n2,She said "no"\n3,"No" she said\n4,"open\n5,32" wide\n6,"a "b" c"\n', {
      rows: ['1|27" wide', '2|She said "no"', '3|"No" she said', '5|32" wide'],
      problems: [/^5: unterminated quoted field/, /^7: .*not doubled/],
    }));
  test('a value after a trailing delimiter rejects its row', () =>
    check(messages, 'id,body,\n1,a,\n2,b,c\n', { rows: ['1|a'], problems: [/^3: row has a value in field 3/] }));
  test('two equally good delimiters stop the import', () =>
    check('a TEXT, b TEXT', 'x,y;z\n', {
      options: { 'no-header': 'true' },
      problems: [/commas or by semicolons.*--delimiter/],
    }));
  test('invalid bytes stop the import, unless an option names their encoding', async () => {
    const file = Buffer.from('id,body\n1,a\n2,Zo\xeb\n', 'latin1');
    await check(messages, file, { problems: [/m\.csv:3: row is not valid UTF-8.*--encoding/] });
    await check(messages, file, { options: { encoding: 'WIN1252' }, rows: ['1|a', '2|Zoë'] });
    await check(messages, '\ufeffid,body\n2,Zoë\n', { options: { encoding: 'WIN1252' }, rows: ['2|Zoë'] });
  });
  test('a row without values is kept by an option, or if kalam export may have written it', async () => {
    const columns = 'a TEXT, b INT';
    await check(columns, 'a,b\nx,1\n,\n', { rows: ['x|1', 'NULL|NULL'], notes: /--empty-rows skip/ });
    await check(columns, 'a,b\r\nx,1\r\n,\r\n', { rows: ['x|1'] });
    await check(columns, 'B,A\n1,x\n,\n', { options: { 'empty-rows': 'keep' }, rows: ['x|1', 'NULL|NULL'] });
    assert.match(kalam('import', 'm.csv', await create(columns)).out, /Imported 1 rows .*, skipped 1 empty rows/);
  });
});

describe('dates and times', () => {
  const april = ['1|2026-04-03 22:00:00', '2|2026-04-13 00:00:00'];
  test('the sample decides the order', async () => {
    await check(times, 'id,sent_at\n1,3.4.2026 22:00\n2,13.4.2026\n', { rows: april, notes: /day first/ });
    await check(times, 'id,sent_at\n1,"4/3/26, 10:00\u202fPM"\n2,Mon 4/13/26\n', { rows: april, notes: /month first/ });
    const lines = '{"id":1,"sent_at":"03/04/2026 22:00"}\n{"id":2,"sent_at":"13/04/2026"}\n';
    await check(times, lines, { name: 'm.jsonl', rows: april });
  });
  test('an undecided or mixed order stops the import, unless an option names it', async () => {
    await check(times, 'id,sent_at\n1,03/04/2026\n', { problems: [/m\.csv:2: sent_at: the order .*--date-order/] });
    await check(times, 'id,sent_at\n1,26/04/13\n', { problems: [/dmy, mdy or ymd/] });
    const mixed = 'id,sent_at\n1,03/04/2026 22:00\n2,13/04/2026\n3,04/14/2026\n';
    await check(times, mixed, { problems: [/m\.csv:4: .*line 3 have different orders/] });
    await check(times, mixed, {
      options: { 'date-order': 'dmy' },
      rows: april,
      problems: [/^4: .*order of day and month/],
    });
  });
  test('a date after the sample cannot decide the order', async () => {
    const table = await create(`${times}, body TEXT`);
    writeFileSync(path('long.csv'), `id,sent_at,body\n1,,${'x'.repeat(8 << 20)}\n2,03/04/2026,\n3,13/04/2026,\n`);
    assert.equal(kalam('import', 'long.csv', table).err.match(/--date-order/g)?.length, 2);
    assert.equal(await root().value(`SELECT count(*) FROM ${table}`), '1');
  });
  test('a number needs a unit, and the error suggests one', async () => {
    for (const [unit, number] of [
      ['s', '1704629915.25'],
      ['ms', '1704629915250'],
      ['ns', '1704629915250000000'],
      ['excel', '45298.512908'],
    ] as const) {
      const rows = [`1|2024-01-07 12:18:35.25${unit === 'excel' ? '1' : ''}`];
      const problems = [new RegExp(`without a unit.*--time-unit ${unit}\\.`)];
      await check(times, `{"id":1,"sent_at":${number}}`, { name: 'm.jsonl', problems });
      await check(times, `id,sent_at\n1,${number}\n`, { options: { 'time-unit': unit }, rows });
    }
    await check('day DATE', 'day\n20260131\n', { rows: ['2026-01-31'] });
    await check('day DATE', '{"day":20260131}', { name: 'm.json', rows: ['2026-01-31'] });
    await check('day DATE', '{"day":46053}', { name: 'm.json', problems: [/--time-unit excel/] });
    await check('day DATE', '{"day":20484}', {
      name: 'm.json',
      options: { 'time-unit': 'days' },
      rows: ['2026-01-31'],
    });
  });
  test('a unit belongs to a column', async () => {
    const columns = 'created TIMESTAMP, day DATE';
    const rows = ['2024-01-07 12:18:35|2026-01-31'];
    for (const unit of ['s', 'created=s']) {
      await check(columns, 'created,day\n1704629915,20260131\n', { options: { 'time-unit': unit }, rows });
    }
    const mixed = 'created,day\n1704629915,1769817600000\n';
    await check(columns, mixed, { options: { 'time-unit': 's' }, problems: [/:2: day: .*out of range.*COLUMN=ms/] });
    await check(columns, mixed, { options: { 'time-unit': ['s', 'Day=ms'] }, rows });
    await check(columns, mixed, { options: { 'time-unit': 'dya=ms' }, problems: [/"dya", which is not a date/] });
  });
  test('an implausible time is rejected', async () => {
    for (const unit of ['ms', 'sent_at=ms']) {
      const problems = [/:3: sent_at: .*within a year of 1970.*COLUMN=s\./];
      await check(times, 'id,sent_at\n1,0\n2,1704629915\n', { options: { 'time-unit': unit }, problems });
    }
    const births = 'id,sent_at\n1,631152000\n2,86400\n';
    const rows = ['1|1990-01-01 00:00:00', '2|1970-01-02 00:00:00'];
    await check(times, births, { options: { 'time-unit': 's' }, rows: rows.slice(0, 1), problems: [/^3: .*1970/] });
    const options = { 'time-unit': 'sent_at=s' };
    await check(times, births, { options, rows });
    await check(times, 'id,sent_at\n2,86400\n', { name: 'm.csv.rejected', options, rows: rows.slice(1) });

    const mixed = { options: { 'time-unit': 'sent_at=ms' }, rows: rows.slice(0, 1), problems: [/^3: .*1970/] };
    await check(times, 'id,sent_at\n1,631152000000\n2,1767583930\n', mixed);
    const problems = [/:2: sent_at: .*out of range/];
    await check(times, 'id,sent_at\n1,20260131103000\n', { options: { 'time-unit': 'ms' }, problems });
    await check(times, 'id,sent_at\n1,253402214400\n', { options, rows: ['1|9999-12-31 00:00:00'] });
  });
  test('a date without separators is rejected unless its order is certain', async () => {
    const problems = [/may be a date without separators (?!.*--time-unit)/];
    for (const value of [
      '310126',
      '310126 10:30',
      '01022026',
      '31012026',
      '202601',
      '202601311030',
      '20260131103000',
    ]) {
      await check(times, `id,sent_at\n1,${value}\n`, { options: { 'date-order': 'dmy' }, problems });
    }
    await check(times, '{"id":1,"sent_at":20260131103000}', { name: 'm.jsonl', problems });
    await check('day DATE', 'day\n260131\n', { problems: [/--date-order ymd/] });
    await check('day DATE', 'day\n260131\n', { options: { 'date-order': 'ymd' }, rows: ['2026-01-31'] });
    await check('day DATE', 'day\n20260131\n', { options: { 'date-order': 'dmy' }, rows: ['2026-01-31'] });
  });
  test('microseconds need a unit in CSV', () =>
    check(times, 'id,sent_at\n1,1704629915250000\n', { problems: [/without a unit.*--time-unit us/] }));
  test('a number for an interval is rejected in JSON, or if a unit is named', async () => {
    const problems = [/^2: v: the interval 5400000 is a number without a unit/];
    const rows = ['01:30:00'];
    await check('v INTERVAL', '{"v":"5400000 ms"}\n{"v":5400000}\n', { name: 'm.jsonl', rows, problems });
    await check('v INTERVAL', 'v\n5400000\n01:30\n', { options: { 'time-unit': 'ms' }, rows, problems });
    await check('v INTERVAL[]', '\n{"v":[5400000]}\n', { name: 'm.jsonl', problems });
  });
  test('the elements of an array are read like single values', async () => {
    const name = 'm.jsonl';
    const options = { 'date-order': 'dmy' };
    await check(
      'd DATE[], t TIMESTAMPTZ[], o TEXT[], n TIMESTAMP[], j JSON[]',
      '{"d":["03/02/2026",null],"t":["2026-01-31 10:00 UTC+3",{"$date":0}],"o":[{"$oid":"65a1"},"$"],' +
        '"n":[1704629915000000],"j":[{"$oid":1}]}',
      {
        name,
        options,
        rows: [
          '{2026-02-03,NULL}|{"2026-01-31 07:00:00+00","1970-01-01 00:00:00+00"}|{65a1,$}|' +
            '{"2024-01-07 12:18:35"}|{"{\\"$oid\\":1}"}',
        ],
      },
    );
    await check('d DATE[]', 'd\n{03/02/2026}\n', { options, rows: ['{2026-02-03}'] });
    await check('d DATE[]', 'd\n{310126}\n', { options, problems: [/without separators/] });
    await check('d DATE[]', '{"d":[46053]}', { name, options: { 'time-unit': 'excel' }, rows: ['{2026-01-31}'] });
    await check('d DATE[]', '{"d":["03/02/2026"]}', { name, problems: [/--date-order/] });
  });
  test('an offset after another abbreviation must agree with it', () =>
    check('at TIMESTAMPTZ', 'at\n2026-01-31 10:00 EST-05:00\n31-Jan-2026 16:00 CET+01:00\n2026-01-31 10:00 EST+5\n', {
      rows: ['2026-01-31 15:00:00+00', '2026-01-31 15:00:00+00'],
      problems: [/^4: at: the zone and the offset/],
    }));
  test('an offset after UTC or GMT has the sign of ISO 8601', async () => {
    const values = [
      '23.12.2025 14:05:00 UTC+03:00',
      '2025-12-23 06:05 GMT-5',
      '2025-12-23T16:35:00utc +5:30',
      'Tue Dec 23 2025 12:05:00 GMT+0100 (Central European Standard Time)',
      '2025-12-23 16:05 Etc/GMT-5',
      '2025-12-23 11:05 UTC',
    ];
    await check('at TIMESTAMPTZ', `at\n${values.join('\n')}\n`, { rows: values.map(() => '2025-12-23 11:05:00+00') });
    assert.equal(await root().value("SELECT '2025-12-23 06:05 GMT-5'::timestamptz::text"), '2025-12-23 01:05:00+00');
  });
});

describe('numbers', () => {
  test('the other columns decide an ambiguous separator, unless they disagree', async () => {
    const columns = 'a DOUBLE, b DOUBLE, c DOUBLE';
    await check(columns, 'a,b\n"1,200",2.5\n', { rows: ['1200|2.5|NULL'], notes: /a: .*point, as in the other/ });
    await check(columns, 'a;b\n1,200;2,5\n', { rows: ['1.2|2.5|NULL'], notes: /a: .*comma, as in the other/ });
    await check(columns, 'a;b;c\n1,200;2,5;2.5\n', { problems: [/a: .*may group thousands/] });
  });
  test('the column decides the decimal separator', async () => {
    const rows = ['1|1234', '2|-1.5', '3|1234567.25'];
    await check(prices, 'id;price\n1.0;1.234\n2;\u22121,5\n3;1\u00a0234\u00a0567,25\n', {
      rows,
      notes: /decimal comma/,
    });
    await check(prices, 'id,price\n1,"1,234"\n2,-1.5\n3,"1,234,567.25"\n', { rows });
    await check(prices, 'id,price\n1,1.234\n', { rows: ['1|1.234'] });
  });
  test('one separator before three digits is ambiguous', async () => {
    const problems = [/m\.csv:2: .*may group thousands.*--decimal/];
    await check(prices, 'id;price\n1;1.234\n', { problems });
    await check(prices, 'id\tprice\r\n1\t1.234\r\n', { problems });
    await check(prices, 'id,price\n1,"1,234"\n', { problems });
    await check(prices, 'id,price\n1.000,1\n', { problems });
    await check(prices, 'id;price\n1.000;1,234\n', { options: { decimal: 'comma' }, rows: ['1000|1.234'] });
  });
  test('a decimal comma in another column makes a point before three digits ambiguous', () =>
    check(`${prices}, n DOUBLE`, 'id\tprice\tn\n1\t1,5\t12.000\n', {
      problems: [/m\.csv:2: n: .*may group thousands/],
    }));
  test('a fraction does not become an integer', () =>
    check(prices, '{"id":1.000}\n{"id":2.5}\n', {
      name: 'm.jsonl',
      rows: ['1|NULL'],
      problems: [/^2: id: invalid input/],
    }));
});

describe('column names', () => {
  const columns = 'sent_at INT, done BOOLEAN, überschrift TEXT';
  const rows = ['1|true|a'];
  test('match regardless of case and punctuation', async () => {
    await check(columns, 'Überschrift,Done?,SENTAT\na,yes,1\n', { rows, notes: /"Done\?" is imported into done/ });
    await check(columns, '{"sentAt":1,"Done?":true,"Überschrift":"a"}', { name: 'm.json', rows });
  });
  test('options rename and skip columns', async () => {
    const options = { rename: ['ts=sent_at', 'Title=überschrift'], 'skip-column': 'x' };
    await check(columns, 'ts,x,done,title\n1,0,t,a\n', { problems: [/no column that matches "ts".*--rename/] });
    await check(columns, 'ts,x,done,Title\n1,0,t,a\n', { options, rows });
    await check(columns, 'ts,done,Title\n1,t,a\n', { options, problems: [/has no column "x"/] });
    const object = '{"ts":1,"x":[],"done":true,"Title":"a"}';
    await check(columns, object, { name: 'm.json', options, rows });
    await check(columns, '{"ts":1}', { name: 'm.json', options, problems: [/has no column "Title"/] });
    await check(columns, object, { name: 'm.json', options: { ...options, 'skip-column': '*' }, rows });
  });
  test('the exact name wins if unknown names are skipped', async () => {
    const expected = { options: { 'skip-column': '*' }, rows: ['m1'], notes: /^"_id" is skipped\n$/ };
    await check('id TEXT', '_id,id\nx,m1\n', expected);
    await check('id TEXT', '{"_id":"x","id":"m1"}', { ...expected, name: 'm.json' });
    await check('id TEXT', '{"id":"m1","_id":"x"}\n{"_id":"y"}', { ...expected, name: 'm.json', rows: ['m1', 'NULL'] });
  });
  test('the error for a decomposed name explains the difference', () =>
    check('"größe" INT', 'größe\n1\n'.normalize('NFD'), { problems: [/accents are separate characters.*--rename/] }));
  test('a long name matches its truncated column', async () => {
    const long = `${'Are you satisfied '.repeat(4)}?`;
    await check(`"${long}" INT`, `${long}\n5\n`, { rows: ['5'] });
    await check(`${long.slice(0, -2).replaceAll(' ', '_')} INT`, `{"${long}":5}`, { name: 'm.json', rows: ['5'] });
  });
  test('two keys for one column reject their row', () =>
    check(columns, '{"sentAt":1,"sent_at":2}', { name: 'm.json', problems: [/^1: row has more than one value/] }));
});

describe('JSON', () => {
  const name = 'm.json';
  const array = '[{"id":1,"body":"a"},\n{"id":2}]';
  const rows = ['1|a', '2|NULL'];
  test('a file that is cut off imports nothing', async () => {
    for (const cut of [array.slice(0, -1), array.slice(0, -3), '[{"id":1,"body":\n{"id":2}\n']) {
      await check(messages, cut, { name, problems: [/JSON is incomplete/] });
    }
    await check(messages, `{"all":${array},"n":2`, {
      name,
      options: { array: 'all' },
      problems: [/JSON is incomplete/],
    });
  });
  test('the error for an invalid object quotes the invalid text', () =>
    check(messages, '[{"id":1,"body":"é", "x":NaN},\n{"id":2}]', {
      name,
      rows: ['2|NULL'],
      problems: [/syntax at 'NaN}'/],
    }));
  test('an option selects the array of an object', async () => {
    const file = `{"all":1,"x":["]",{"all":[1]}],"data":{"y":{"all":[7]},"all":${array}},"z":"}"}`;
    await check(messages, file, { name, problems: [/is one object.*--array data\.all /] });
    await check(messages, file, { name, options: { array: 'data.all' }, rows });
    await check(messages, file, { name, options: { array: 'data.none' }, problems: [/has no array "data\.none"/] });
  });
  test("MongoDB's wrappers are removed, except in a JSON column", () =>
    check(
      'id TEXT, a TIMESTAMPTZ, b TIMESTAMPTZ, n BIGINT, d NUMERIC, j JSON',
      `{"_id":{"$oid":"65a1"},"a":{"$date":"2026-01-31T10:00:00.000Z"},"b":{"$date":{"$numberLong":"-1500"}},
        "n":{"$numberLong":"9007199254740993"},"d":{"$numberDecimal":"1.234"},"j":{"$oid":"1"}}`,
      { name, rows: ['65a1|2026-01-31 10:00:00+00|1969-12-31 23:59:58.5+00|9007199254740993|1.234|{"$oid":"1"}'] },
    ));
  test('a key that only resembles a wrapper stays', () =>
    check('v TEXT', '{"v":{"$numberOfItems":"3"}}', { name, rows: ['{"$numberOfItems":"3"}'] }));
  test('an option replaces the characters that text cannot contain', async () => {
    const columns = 'body TEXT, j JSONB';
    const options = { 'replace-invalid': 'true' };
    const text = String.raw`{"body":"a\u0000 \ud83d\ude00\\u0000"}
      {"j":["\ud83d\ud83d\ude00\ude00"]}`;
    await check(columns, text, {
      name,
      problems: [/^1: body: .*U\+0000.*--replace-invalid/, /^2: j: .*--replace-invalid/],
    });
    await check(columns, text, { name, options, rows: ['a\ufffd 😀\\u0000|NULL', 'NULL|["\ufffd😀\ufffd"]'] });
    await check(columns, 'body\na\0b\n', { problems: [/^2: body: .*--replace-invalid/] });
    await check(columns, 'body\na\0b\n', { options, rows: ['a\ufffdb|NULL'] });
  });
  test('a nested object in a .jsonl file is not a row', () =>
    check('id INT, body JSON', '{"id":1,"body":[\n{"id":2}\n]}\n', { name: 'm.jsonl', rows: ['1|[\n{"id":2}\n]'] }));
  test('only an empty CSV field is the empty string of a NOT NULL column', async () => {
    const columns = 'id INT, body TEXT NOT NULL';
    const problems = [/^\d: .*null/i];
    await check(columns, 'id,body\n1,\n', { rows: ['1|'] });
    await check(columns, 'id,body\n1,\\N\n', { options: { null: '\\N' }, problems });
    await check(columns, '1\t\\N\n', { name: 'm.text', problems });
    await check(columns, '{"id":1,"body":null}', { name, problems });
  });
});

describe('a table that references itself', () => {
  const columns = 'id INT PRIMARY KEY, parent INT REFERENCES SELF, next INT REFERENCES SELF';
  const n = 2500;
  const chain = Array.from({ length: n }, (_, i) => [i, i + 1 < n ? i + 1 : '', '']);
  const cycle = [
    [-1, 0, -2],
    [-2, -2, -1],
  ];
  const file = `id,parent,next\n${[cycle[0], ...chain, cycle[1]].join('\n')}\n`;
  const rows = [...chain, ...cycle].map((row) => row.map((value) => (value === '' ? 'NULL' : value)).join('|'));
  test('receives parents before their replies', () => check(columns, file, { rows }));
  test('receives a cycle before the rows that reference it', () => {
    const all = [...chain.map(([id]) => [id, -1]), [-1, -2], [-2, -1]];
    return check(columns, `id,parent\n${all.join('\n')}`, { rows: all.map((row) => `${row.join('|')}|NULL`) });
  });
  test('can be resumed, and can be loaded by \\copy and from Parquet', async () => {
    const [table, other, third] = [await create(columns), await create(columns), await create(columns)];
    writeFileSync(path('replies.csv'), file);
    await root().ok(`ALTER TABLE ${table} ADD UNIQUE (parent, next)`);
    for (let i = 0; i < 2; i++) {
      assert.equal(kalam('import', 'replies.csv', table, '--continue', 'ab').err, '');
    }
    writeFileSync(path('replies.csv'), file);
    assert.match(kalam('import', 'replies.csv', table, '--continue', 'ab').err, /its file or its options have changed/);
    assert.equal(kalam('-c', `\\copy ${other} FROM 'replies.csv' CSV HEADER`).err, '');
    assert.equal(kalam('export', table, 'replies.parquet').status, 0);
    assert.equal(kalam('import', 'replies.parquet', third).err, '');
    for (const one of [table, other, third]) {
      assert.deepEqual(await linesOf(one), [...rows].sort());
    }
  });
});

describe('kalam import', () => {
  /** Imports a file whose only invalid row has the id "#2", corrects that row, and runs the same command. */
  async function corrects(columns: string, name: string, content: Buffer, ...options: string[]): Promise<string[]> {
    const table = await create(columns);
    writeFileSync(path(name), content);
    assert.match(kalam('import', name, table, ...options).err, /1 rejected rows were saved/);
    const rejected = readFileSync(path(`${name}.rejected`), 'latin1');
    writeFileSync(path(`${name}.rejected`), rejected.replace('#', ' '), 'latin1');
    assert.equal(kalam('import', `${name}.rejected`, table, ...options).err, '');
    return linesOf(table);
  }
  test('the file of rejected rows keeps the decisions and the encoding', async () => {
    const columns = 'id INT, day DATE, price DOUBLE, body TEXT';
    const text = 'Report\nid;day;price;body\n1;13/04/2026;1,5;é\n#2;03/04/2026;1.234;é\n';
    const rows = ['1|2026-04-13|1.5|é', '2|2026-04-03|1234|é'];
    assert.deepEqual(await corrects(columns, 'a.csv', Buffer.from(text, 'latin1'), '--encoding', 'WIN1252'), rows);
    assert.deepEqual(
      await corrects(columns, 'a.csv', Buffer.from(`\ufeff${text}`, 'utf16le'), '--skip-lines', '1'),
      rows,
    );
    assert.deepEqual(await corrects('id INT', 'a.csv', Buffer.from('id\n#2\n')), ['2']);
    assert.ok(!existsSync(path('a.csv.rejected.options')));
    const object = Buffer.from('{"a":{"b":[{"n":1},{"n":"#2"}]}}');
    assert.deepEqual(await corrects('id INT', 'a.json', object, '--array', 'a.b', '--rename', 'n=id'), ['1', '2']);
  });
  test('files of rejected rows with different decisions cannot be imported together', async () => {
    const table = await create(times);
    writeFileSync(path('gb.csv'), 'id,sent_at\n1,13/04/2026\nx,03/04/2026\n');
    writeFileSync(path('us.csv'), 'id,sent_at\n2,04/13/2026\nx,03/04/2026\n');
    kalam('import', 'gb.csv', table);
    kalam('import', 'us.csv', table);
    assert.match(kalam('import', 'gb.csv.rejected', 'us.csv.rejected', table).err, /have different saved options/);
  });
  test('a malformed row keeps its number if it is corrected before the import is resumed', async () => {
    const table = await create('n INT');
    for (const lines of ['{"n":1}\n{"n":2\n{"n":3}\n', '{"n":1}\n{"n":2}\n{"n":3}\n{"n":4}\n']) {
      writeFileSync(path('n.jsonl'), lines);
      assert.match(kalam('import', 'n.jsonl', table, '--continue', 'ef').err, /n\.jsonl:2: /);
    }
    assert.equal(kalam('import', 'n.jsonl.rejected', table).err, '');
    assert.deepEqual(await linesOf(table), ['1', '2', '3', '4']);
  });
  test('names the violated constraint when it aborts', async () => {
    writeFileSync(path('many.csv'), `n\n${'1\n'.repeat(1200)}`);
    const { err } = kalam('import', 'many.csv', await create('n INT CHECK (n > 1)'));
    assert.match(err, /aborted after 1000 rejected rows: .*violates check constraint/);
  });
  test('creates one table from several files, which decide together', async () => {
    writeFileSync(path('1.json'), '[{"id":1,"sentAt":"03/04/2026"}]');
    writeFileSync(path('2.csv'), 'Export\n\nid;Price;Sent at;tags;Version\n2;1,5;13/04/2026;1,2,3;1.2.24\n');
    const { out, status } = kalam(
      'import',
      '1.json',
      '2.csv',
      'joined',
      '--create',
      'shared',
      '--yes',
      '--continue',
      'cd',
    );
    assert.equal(status, 0);
    assert.match(out, /sent_at: dates have the day first[^]*Imported 2 rows/);
    assert.equal(kalam('import', '1.json', '2.csv', 'joined', '--create', 'shared', '--continue', 'cd').err, '');
    assert.deepEqual(await linesOf('joined'), ['1|2026-04-03|NULL|NULL|NULL', '2|2026-04-13|1.5|1,2,3|1.2.24']);
  });
  test('--create applies --date-order to short years, and rejects --time-unit', async () => {
    writeFileSync(path('short.csv'), 'id,day\n1,03.04.26\n');
    const command = ['import', 'short.csv', 'short', '--create', 'shared', '--yes'];
    assert.match(kalam(...command, '--time-unit', 's').err, /--time-unit requires an existing table/);
    assert.equal(kalam(...command, '--date-order', 'dmy').status, 0);
    assert.deepEqual(await linesOf('short'), ['1|2026-04-03']);
  });
  test('--create accepts long and similar names, quoted empty numbers, and a separator of another column', async () => {
    writeFileSync(path('new.csv'), `_id;id;${'é'.repeat(40)};a;b\nx;1;"";1,200;2,5\ny;2;"7";1,300;1\n`);
    assert.equal(kalam('import', 'new.csv', 'alike', '--create', 'shared', '--yes').err.includes('rror'), false);
    assert.deepEqual(await root().rows(`SELECT _id, (${'é'.repeat(31)} + 1)::int, a FROM alike ORDER BY id`), [
      ['x', null, 1.2],
      ['y', 8, 1.3],
    ]);
  });
  test('--create finds the keys after an invalid character', async () => {
    writeFileSync(path('nul.jsonl'), '{"id":1,"a":"\\u0000","b":2}');
    assert.match(kalam('import', 'nul.jsonl', 'nul', '--create', 'shared', '--yes').err, /--replace-invalid/);
    assert.equal(kalam('import', 'nul.jsonl.rejected', 'nul', '--replace-invalid').err, '');
    assert.deepEqual(await linesOf('nul'), ['1|\ufffd|2']);
  });
  test('stops at a header of dates or numbers that no table confirms', async () => {
    const command = ['import', 'log.csv', 'log', '--create', 'shared', '--yes'];
    const problem = /log\.csv:1: this line may be a row[^]*--no-header[^]*--skip-lines 0/;
    for (const first of ['2026-01-30 10:00', '30/01/2026', '2025', '31 Jan 2026', '"Jan 31, 2026"']) {
      writeFileSync(path('log.csv'), `name,${first}\nAnn,5\n`);
      assert.match(kalam(...command).err, problem);
    }
    assert.match(kalam('import', 'log.csv', `${await create(messages)} (body, id)`).err, problem);
    assert.equal(kalam(...command, '--skip-lines', '0').status, 0);
  });
  test('creates no table from a file whose header is ambiguous', async () => {
    for (const text of [
      'body\nHi, all\nYes, please\n',
      ',name\nDE,Germany\n',
      'Exported,today\n\nname,city\nAnn,Oslo\n',
    ]) {
      writeFileSync(path('one.csv'), text);
      assert.match(
        kalam('import', 'one.csv', 'one', '--create', 'shared', '--yes').err,
        /may be the header[^]*--skip-lines/,
      );
    }
    assert.equal((await root().sql('SELECT 1 FROM one')).error?.sqlstate, '42P01');
  });
});

test('inspect_import ignores the decisions in its options, and reads unclosed quotes in linear time', async () => {
  const inspect = async (text: string, request: object) => {
    const sql = "SELECT inspect_import(convert_to($1, 'UTF8'), $2::json)::text";
    return JSON.parse((await root().value(sql, [text, JSON.stringify(request)])) as string);
  };
  const columns = [{ name: 'a', data_type: 'Text' }];
  const found = await inspect('x\n', { name: 'a.text', columns, options: { fields: 'c'.repeat(40) } });
  assert.deepEqual([found.layout.fields, found.rows], [undefined, [['x']]]);
  assert.deepEqual((await inspect(`a\n${'a","b\n'.repeat(100_000)}`, { name: 'a.csv', columns })).rows, []);
  assert.match((await inspect('PK\x03\x04', { name: 'a.csv' })).error, /is compressed, or is a spreadsheet/);
});

test('\\copy infers nothing, and has the options of psql', async () => {
  for (const [options, text, rows] of [
    ["(DELIMITER ',', HEADER false)", '1,a\n', ['1|a']],
    ['CSV', '1,Done ;) Bye ;)\n', ['1|Done ;) Bye ;)']],
    ["(FORMAT csv, HEADER, DELIMITER E'\\t', QUOTE '''')", "x\ty\n1\t'a\t''b'\n", ["1|a\t'b"]],
    ['(FORMAT csv, HEADER match)', 'body,id\na,1\n', ['1|a']],
    ['', 'Body,ID\na"b"c,1\n', ['1|abc']],
    ['(FORMAT tsv)', 'id\tbody\n1\t27"\n2\t32"\n', ['1|27"', '2|32"']],
    ['(FORMAT text, HEADER)', 'id\tbody\n1\t\\N\n', ['1|NULL']],
  ] as const) {
    const table = await create(messages);
    writeFileSync(path('c.csv'), text);
    assert.equal(kalam('-c', `\\copy ${table} FROM 'c.csv' ${options}`).err, '', options);
    assert.deepEqual(await linesOf(table), rows);
  }
  const out = kalam('-c', `\\copy (SELECT 'a,''b' AS "c,") TO stdout (FORMAT csv, HEADER, QUOTE '''')`).out;
  assert.equal(out, "'c,'\n'a,''b'\n");
});

test('\\copy writes nothing if it would swap the day and month of some dates', async () => {
  const table = await create('day DATE');
  writeFileSync(path('c.csv'), 'day\n03/02/2026\n31/01/2026\n');
  for (const script of [`\\copy ${table} FROM 'c.csv'`, `COPY ${table} FROM STDIN;\n31/01/2026\n03/02/2026\n\\.\n`]) {
    assert.match(kalam('-c', script).err, /day: this date has the day first[^]*--date-order dmy/);
  }
  writeFileSync(path('c.csv'), 'day\n03/02/2026\n01/31/2026\n');
  assert.equal(kalam('-c', `\\copy ${table} FROM 'c.csv'`).err, '');
  assert.deepEqual(await linesOf(table), ['2026-01-31', '2026-03-02']);
});

test('\\copy compares the dates of all columns', async () => {
  const table = await create('a DATE, b DATE');
  writeFileSync(path('c.csv'), 'a,b\n31/01/2026,\n,04/02/2026\n');
  assert.match(kalam('-c', `\\copy ${table} FROM 'c.csv'`).err, /:2: a: this date has the day first.* line 3/);
  assert.deepEqual(await linesOf(table), []);
});

test('\\copy stops at quotes that may join the rows of a TSV file, unless the format is CSV', async () => {
  const table = await create(messages);
  writeFileSync(path('c.tsv'), 'id\tbody\n0\tHi\n1\t"Never give up\n2\t27"\n');
  assert.match(kalam('-c', `\\copy ${table} FROM 'c.tsv'`).err, /:3: each line of a quoted field[^]*FORMAT csv/);
  assert.deepEqual(await linesOf(table), []);
  assert.equal(kalam('-c', `\\copy ${table} FROM 'c.tsv' (FORMAT csv, DELIMITER E'\\t', HEADER)`).err, '');
  assert.deepEqual(await linesOf(table), ['0|Hi', '1|Never give up\n2\t27']);
});
