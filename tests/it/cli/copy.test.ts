// Tests COPY ... FROM STDIN, which reads rows from the request body. Invalid rows are reported. The progress of an
// import survives a failure of the client or the server, so that no row is lost or duplicated.
import assert from 'node:assert/strict';
import http from 'node:http';
import { after, before } from 'node:test';
import { gzipSync } from 'node:zlib';
import { Copy } from '../lib/copy.js';
import { assertBodyDescribed } from '../lib/described.js';
import type { Client, Reply } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann');
  await server.createUser('bob');
  await root.all('CREATE NAMESPACE c');
});
after(() => server.stop());

const address = (sql: string, rest = '') => `/v1/api/copy?sql=${encodeURIComponent(sql)}${rest}`;
type CopyReply = Omit<Reply, 'headers'>;
async function copy(client: Client, sql: string, body: string, key?: string, rest = ''): Promise<CopyReply> {
  const reply = await client.post(address(sql, rest), body, {
    'content-type': 'text/plain',
    ...(key === undefined ? {} : { 'idempotency-key': key }),
  });
  const json = (await reply.json()) as Reply;
  assertBodyDescribed('POST', '/v1/api/copy', reply.status, json);
  return { ...json, http: reply.status };
}
async function copied(client: Client, sql: string, body: string, key?: string, rest = '') {
  const reply = await copy(client, sql, body, key, rest);
  assert.equal(reply.http, 200, JSON.stringify(reply.error));
  return { rows: reply.results[0]!.row_count, skipped: reply.results[1]?.rows ?? [] };
}
// Starts a COPY request and leaves its body open. Returns the request and a promise of the response text.
function begin(client: Client, sql: string, rest = '', headers = {}) {
  const request = http.request(server.url + address(sql, rest), {
    method: 'POST',
    headers: { authorization: `Bearer ${client.token}`, ...headers },
  });
  const response = new Promise<string>((done, fail) =>
    request.on('error', fail).on('response', (r) => {
      let all = '';
      r.on('data', (piece) => (all += piece)).on('end', () => done(all));
    }),
  );
  return { request, response };
}
const lines = (n: number, from = 0) => Array.from({ length: n }, (_, i) => `${from + i},${'x'.repeat(40)}\n`).join('');
const sums = (n: number) => [[String(n), String(n), String((n * (n - 1)) / 2)]];
const found = (table: string) => root.rows(`SELECT count(*), count(DISTINCT n), sum(n) FROM ${table}`);

describe('formats', () => {
  const table = '(id INT PRIMARY KEY, body TEXT, n DECIMAL(5, 1) DEFAULT 7, meta JSON)';
  const expectedRows = [
    [1, 'a,"b"', '1.5', '{"x":[1]}'],
    [2, null, '7.0', null],
  ];
  const texts: [string, string][] = [
    ['(FORMAT csv, HEADER match)', '\ufeffMeta,ID,body,N\r\n"{""x"":[1]}",1,"a,""b""",1.5\r\n'],
    ["(FORMAT csv, DELIMITER ';', QUOTE '''', NULL '-')", '1;\'a,"b"\';1.5;\'{"x":[1]}\'\n'],
    ['WITH CSV HEADER', 'any,names,at,all\n1,"a,""b""",1.5,"{""x"":[1]}"\n'],
    ['', '1\ta,"b"\t1.5\t{"x":[1]}\n\\.\nwhat follows the end is not read'],
    ['(FORMAT jsonl)', '{"body":"a,\\"b\\"","n":1.5,"meta":{"x":[1]},"Id":1}'],
    ['(FORMAT json)', '[{"body":"a,\\"b\\"",\n"n":1.5,"meta":{"x":[1]},"id":1}]'],
  ];
  for (const [options, text] of texts) {
    test(options || 'text', async () => {
      await root.all(`DROP TABLE IF EXISTS c.f; CREATE TABLE c.f ${table}`);
      assert.deepEqual(await copied(root, `COPY c.f FROM STDIN ${options}`, text), { rows: 1, skipped: [] });
      assert.deepEqual(await copied(root, 'COPY c.f (id) FROM STDIN', '2\n'), { rows: 1, skipped: [] });
      assert.deepEqual(await root.rows('SELECT id, body, n, meta FROM c.f ORDER BY id'), expectedRows);
    });
  }
  test('ENCODING is applied, and a row with an invalid character is rejected', async () => {
    await root.all('CREATE TABLE c.words (id INT PRIMARY KEY, body TEXT)');
    const text = Buffer.from('1,M\xfcller\r2,\x81\r3,\x80\r', 'latin1');
    const sql = "COPY c.words FROM STDIN (FORMAT csv, ENCODING 'WIN1252', ON_ERROR ignore)";
    const reply = await fetch(server.url + address(sql), {
      method: 'POST',
      headers: { authorization: `Bearer ${root.token}` },
      body: text,
    });
    const { results } = (await reply.json()) as Reply;
    assert.deepEqual(results[1]!.rows, [['2', '2', 'row is not valid UTF-8', '22021']]);
    assert.deepEqual(await root.rows('SELECT id, body FROM c.words'), [
      [1, 'Müller'],
      [3, '€'],
    ]);
  });
  test('a JSON row with a NUL or an unpaired surrogate is rejected', async () => {
    const rows = ['a\\u0000b', '\\ud800', '\\ud83d\\ude00'].map((body, i) => `{"id":${10 + i},"body":"${body}"}`);
    const { skipped } = await copied(root, 'COPY c.words FROM STDIN (FORMAT jsonl, ON_ERROR ignore)', rows.join('\n'));
    assert.deepEqual(
      skipped.map(([, line]) => line),
      ['1', '2'],
    );
    assert.match(String(skipped[0]![2]), /^body: unsupported Unicode escape sequence/);
    assert.deepEqual(await root.rows('SELECT body FROM c.words WHERE id >= 10'), [['\u{1f600}']]);
  });
  test('errors name the invalid option, table or column', async () => {
    for (const [sql, expected] of [
      ['COPY c.f FROM STDIN (FORMAT binary)', /"binary" not recognized/],
      ["COPY c.f FROM STDIN (ENCODING 'EBCDIC')", /"EBCDIC" is not a valid encoding/],
      ['COPY c.f FROM STDIN (FORCE_NULL (id))', /option "FORCE_NULL" not recognized/],
      ['COPY c.f FROM STDIN (FORMAT json, HEADER)', /HEADER is not available/],
      ["COPY c.f FROM '/etc/passwd'", /can only read FROM STDIN$/],
      ['COPY c.f (nope) FROM STDIN', /Column 'nope' does not exist/],
      ['COPY c.nope FROM STDIN', /not found/],
      ['SELECT 1', /accepts only a single COPY/],
      ['COPY c.f FROM STDIN (FORMAT csv, HEADER match)', /"x", which is not a target/],
    ] as const) {
      const reply = await copy(root, sql, 'x,id\n');
      assert.match(reply.error?.message ?? 'no error', expected);
    }
    const reply = await root.sql('COPY c.f FROM STDIN');
    assert.match(reply.error!.message, /body of POST \/v1\/api\/copy/);
  });
});

describe('invalid rows', () => {
  const text = '1,1\nx,2\n3,300\n4,4,4\n5,\n1,6\n"7,7\n8,8\n';
  before(() => root.all('CREATE TABLE c.bad (id INT PRIMARY KEY, n INT CHECK (n < 100), UNIQUE (n))'));
  test('the first invalid row stops the import, and earlier rows stay', async () => {
    const reply = await copy(root, 'COPY c.bad FROM STDIN CSV', text);
    assert.equal(reply.http, 400);
    assert.match(reply.error!.message, /line 2: id: invalid input syntax/);
    assert.match(reply.error!.hint!, /^1 rows have already been inserted/);
    await root.all('DELETE FROM c.bad WHERE TRUE');
    const check = await copy(root, 'COPY c.bad FROM STDIN CSV', '1,1\n2,300\n3,3\n');
    assert.match(check.error!.message, /line 2: .*check/i);
    assert.deepEqual(await root.rows('SELECT id FROM c.bad'), [[1]]);
    await root.all('DELETE FROM c.bad WHERE TRUE');
  });
  test('ON_ERROR ignore skips and reports invalid rows', async () => {
    const { rows, skipped } = await copied(root, 'COPY c.bad FROM STDIN (FORMAT csv, ON_ERROR ignore)', `${text}9,8\n`);
    assert.equal(rows, 3);
    assert.deepEqual(
      skipped.map(([row, line]) => [row, line]),
      [
        ['2', '2'],
        ['3', '3'],
        ['4', '4'],
        ['6', '6'],
        ['7', '7'],
        ['9', '9'],
      ],
    );
    assert.match(String(skipped[5]![2]), /unique constraint/);
    assert.deepEqual(await root.rows('SELECT id, n FROM c.bad ORDER BY id'), [
      [1, 1],
      [5, null],
      [8, 8],
    ]);
  });
  test('REJECT_LIMIT limits the number of skipped rows', async () => {
    const sql = 'COPY c.bad FROM STDIN (FORMAT csv, REJECT_LIMIT 2)';
    const reply = await copy(root, sql, '1,50\n1,51\n20,20\n1,52\n21,21\n');
    assert.match(reply.error!.message, /line 4: Primary key/);
    assert.equal(reply.error!.sqlstate, '23505');
    assert.deepEqual(await root.rows('SELECT id FROM c.bad WHERE id >= 20'), [[20]]);
  });
  test('constraint violations and parse errors both count toward REJECT_LIMIT', async () => {
    await root.all('CREATE TABLE c.both (id INT PRIMARY KEY)');
    const ids = Array.from({ length: 3000 }, (_, i) => `${i}\n`).join('');
    const reply = await copy(root, 'COPY c.both FROM STDIN (REJECT_LIMIT 3)', `0\n0\n${ids}x\ny\n`);
    assert.match(reply.error?.message ?? JSON.stringify(reply.results), /line 3004: id: invalid input/);
    assert.equal(reply.error!.sqlstate, '22P02');
  });
  test('ON_CONFLICT ignore skips rows that already exist', async () => {
    assert.deepEqual(await copied(root, 'COPY c.bad FROM STDIN (FORMAT csv, ON_CONFLICT ignore)', '1,1\n30,30\n'), {
      rows: 1,
      skipped: [],
    });
  });
});

describe('table types and permissions', () => {
  test('rows of a USER table belong to the caller, or to the user of an authorized EXECUTE AS', async () => {
    await root.all("CREATE TABLE c.own (n INT) WITH (TYPE = 'USER')");
    await copied(ann, 'COPY c.own FROM STDIN', '1\n');
    await copied(root, "EXECUTE AS USER 'ann' (COPY c.own FROM STDIN)", '2\n');
    assert.deepEqual(await ann.rows('SELECT n FROM c.own ORDER BY n'), [[1], [2]]);
    assert.equal(await root.value('SELECT count(*) FROM c.own'), '0');
    assert.equal((await copy(ann, "EXECUTE AS USER 'root' (COPY c.own FROM STDIN)", '2\n')).http, 403);
  });
  test('COPY into a SHARED table requires the same role as INSERT', async () => {
    await root.all("CREATE TABLE c.ours (n INT) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC')");
    assert.equal((await copy(ann, 'COPY c.ours FROM STDIN', '1\n')).http, 403);
  });
  test('a STREAM table accepts rows but rejects an Idempotency-Key', async () => {
    await root.all("CREATE TABLE c.passing (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)");
    assert.equal((await copied(ann, 'COPY c.passing FROM STDIN', '1\n2\n')).rows, 2);
    assert.match((await copy(ann, 'COPY c.passing FROM STDIN', '1\n', 'k')).error!.message, /STREAM/);
  });
});

describe('an import with an Idempotency-Key', () => {
  const sql = (table: string) => `COPY ${table} FROM STDIN (FORMAT csv, ON_ERROR ignore)`;
  test('is applied once, whole or in parts, and a retry reports the skipped rows again', async () => {
    await root.all('CREATE TABLE c.once (n INT, body TEXT)');
    const text = `${lines(2500)}x,y\n${lines(500, 2500)}`;
    const first = await copied(root, sql('c.once'), text, 'k1');
    assert.equal(first.rows, 3000);
    assert.equal(first.skipped.length, 1);
    assert.deepEqual(await copied(root, sql('c.once'), text, 'k1'), first);
    assert.deepEqual(await copied(root, sql('c.once'), lines(5, 3000), 'k1', '&rows_before=3001'), {
      rows: 3005,
      skipped: [],
    });
    assert.deepEqual(await found('c.once'), sums(3005));
    assert.match(
      (await copy(root, sql('c.once'), '1,1\n', 'k1', '&rows_before=4000')).error!.message,
      /starts after row 4000/,
    );
    assert.equal((await copy(root, 'COPY c.once FROM STDIN', '', 'k1')).error!.code, 'IDEMPOTENCY_KEY_REUSED');
    await root.all('DROP TABLE c.once; CREATE TABLE c.once (n INT, body TEXT)');
    const recreated = await copied(root, sql('c.once'), text, 'k1');
    assert.equal(recreated.rows, 3000, 'a recreated table does not inherit the progress of the import');
  });
  test('rejects reuse of the key by another request, including the same COPY for another user', async () => {
    await root.all("CREATE TABLE c.mine (n INT, body TEXT) WITH (TYPE = 'USER')");
    await root.all('CREATE TABLE c.stranger (n INT, body TEXT)');
    const as = (user: string) => `EXECUTE AS USER '${user}' (COPY c.mine FROM STDIN (FORMAT csv))`;
    assert.equal((await copied(root, as('ann'), lines(5), 'k5')).rows, 5);
    assert.equal((await copied(root, as('ann'), lines(5), 'k5')).rows, 5);
    for (const another of [as('bob'), 'COPY c.mine FROM STDIN (FORMAT csv)', sql('c.stranger')]) {
      const { http: status, error } = await copy(root, another, lines(5), 'k5');
      assert.deepEqual([status, error?.code], [422, 'IDEMPOTENCY_KEY_REUSED'], another);
    }
    assert.equal(Number(await root.value('SELECT count(*) FROM c.mine')), 0);
    assert.equal(Number(await root.value('SELECT count(*) FROM c.stranger')), 0);
  });
  test('does not store errors that quote other rows', async () => {
    await root.all(`CREATE TABLE c.names (name TEXT); INSERT INTO c.names VALUES ('Ann'); CREATE TABLE c.seats (n INT);
      CREATE FUNCTION c.taken() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.n = 1 THEN RAISE 'taken by %', (SELECT name FROM c.names); END IF; RETURN NEW; END $$;
      CREATE TRIGGER taken BEFORE INSERT ON c.seats FOR EACH ROW EXECUTE FUNCTION c.taken()`);
    assert.match(String((await copied(root, sql('c.seats'), '1\n2\n', 'k6')).skipped), /taken by Ann/);
    const { rows, skipped } = await copied(root, sql('c.seats'), '1\n2\n', 'k6');
    assert.deepEqual([rows, String(skipped)], [1, '1,1,the row was rejected in an earlier attempt,P0001']);
  });
  test('can be retried after skipping 999 rows with long errors', async () => {
    await root.all('CREATE TABLE c.faults (n INT, body TEXT)');
    const text = lines(10_000).replace(/^\d+0(?=,)/gm, `${'x'.repeat(300)}`),
      left = 1000 - 1;
    const first = await copied(root, sql('c.faults'), text, 'k4');
    assert.deepEqual([first.rows, first.skipped.length], [10_000 - left, left]);
    assert.deepEqual(await copied(root, sql('c.faults'), text, 'k4'), first);
  });
  test('inserts each row once when it is sent several times concurrently', async () => {
    await root.all('CREATE TABLE c.two (n INT, body TEXT)');
    const text = lines(30_000);
    const replies = await Promise.all([1, 2, 3].map(() => copy(root, sql('c.two'), text, 'k2')));
    for (const r of replies) {
      assert.ok(r.http === 200 || (r.http === 503 && r.error?.retryable), JSON.stringify(r.error));
    }
    assert.equal((await copied(root, sql('c.two'), text, 'k2')).rows, 30_000);
    assert.deepEqual(await found('c.two'), sums(30_000));
  });
  test('resumes after a client disconnect and after a server crash', { list: 'test-long' }, async () => {
    await root.all('CREATE TABLE c.cut (n INT, body TEXT)');
    const text = lines(60_000);
    const half = async (end: (request: http.ClientRequest) => void | Promise<void>, least: number) => {
      const request = http.request(server.url + address(sql('c.cut')), {
        method: 'POST',
        headers: { authorization: `Bearer ${root.token}`, 'idempotency-key': 'k3' },
      });
      request.on('error', () => undefined);
      request.write(text.slice(0, text.length / 2));
      await eventually(async () => assert.ok(Number(await root.value('SELECT count(*) FROM c.cut')) > least));
      await end(request);
      request.destroy();
    };
    await half((request) => void request.destroy(), 0);
    await half(() => server.kill(), 0);
    await server.start();
    assert.equal((await copied(root, sql('c.cut'), text, 'k3')).rows, 60_000);
    assert.deepEqual(await found('c.cut'), sums(60_000));
  });
});

test('ADD COLUMN during COPY fails the import only if it changes the target columns', async () => {
  for (const [columns, expected] of [
    ['(n, body)', /"row_count":40000/],
    ['', /columns of the table changed/],
  ] as const) {
    await root.all('DROP TABLE IF EXISTS c.alter; CREATE TABLE c.alter (n INT, body TEXT)');
    const { request, response } = begin(root, `COPY c.alter ${columns} FROM STDIN CSV`);
    request.write(lines(20_000));
    await eventually(async () => assert.notEqual(await root.value('SELECT count(*) FROM c.alter'), '0'));
    await root.all(`ALTER TABLE c.alter ADD COLUMN more INT`);
    request.end(lines(20_000, 20_000));
    assert.match(await response, expected);
  }
});

test('live queries and topics receive the imported rows, and other users can write during the import', async () => {
  await root.all(`CREATE TABLE c.seen (n INT PRIMARY KEY, body TEXT); CREATE TOPIC c.news;
    ALTER TOPIC c.news ADD SOURCE c.seen ON INSERT`);
  await root.all("CREATE TABLE c.other (n INT) WITH (TYPE = 'USER')");
  const rows = new Copy(root, 'seen', 'SELECT n FROM c.seen WHERE n >= 29000');
  await rows.connect();
  let busy = true,
    written = 0;
  const others = (async () => {
    for (; busy; written++) await ann.ok('INSERT INTO c.other VALUES (1)');
  })();
  // The import stays open until the other user has written several rows after the import's first commit.
  const { request, response } = begin(root, 'COPY c.seen FROM STDIN CSV');
  try {
    request.write(lines(29_000));
    await eventually(async () => assert.notEqual(await root.value('SELECT count(*) FROM c.seen'), '0'));
    const earlier = written;
    await eventually(() => assert.ok(written - earlier > 3, `${written - earlier} rows written by the other user`));
  } finally {
    request.end(lines(1000, 29_000));
    await response.finally(() => (busy = false));
  }
  await others;
  assert.match(await response, /"row_count":30000\b/);
  await eventually(() => assert.equal(rows.rows.size, 1000));
  assert.deepEqual(rows.anomalies, []);
  rows.socket?.close();
  const [last] = await root.objects("CONSUME FROM c.news GROUP 'g' FROM OFFSET 29999 LIMIT 1");
  assert.equal(JSON.parse(last!.payload as string).n, 29_999);
});

test('system.queries shows the progress of an import', { list: 'test-long' }, async () => {
  await root.all('CREATE TABLE c.half (n INT PRIMARY KEY, body TEXT)');
  const text = lines(60_000),
    sql = 'COPY c.half FROM STDIN CSV';
  const seen = () => root.value("SELECT progress FROM system.queries WHERE sql LIKE 'COPY c.half%'");
  for (const [rest, headers, percent] of [
    ['', { 'content-length': text.length }, [30, 50]],
    ['&percent=62', {}, [62, 62]],
    ['', {}, [null, null]],
  ] as const) {
    const { request, response } = begin(root, sql, rest, headers);
    request.write(text.slice(0, text.length / 2));
    await eventually(async () => {
      const found = (await seen()) as number;
      assert.ok(found === percent[0] || (found >= percent[0]! && found <= percent[1]!), `${found} %`);
    });
    request.end(text.slice(text.length / 2));
    assert.match(await response, /success/);
    await root.ok('DELETE FROM c.half WHERE TRUE');
  }
});

test('an import that stops early responds without waiting for the rest of the body', async () => {
  await root.all('CREATE TABLE c.early (n INT, body TEXT)');
  const row = '1\tx\n',
    more = row.repeat(100_000);
  for (const [text, expected] of [
    [`${row}wrong\n`, /line 2: row has 1 value/],
    [`${row}\\.\n`, /"row_count":1/],
  ] as const) {
    const { request, response } = begin(root, 'COPY c.early FROM STDIN');
    request.write(text + more); // sends more than one chunk, without ending the request body
    assert.match(await response, expected);
    request.write(more);
    request.destroy();
  }
  assert.equal(await root.value('SELECT count(*) FROM c.early'), '2');
});

test('a gzip body is accepted, and an import fails if its user is dropped', async () => {
  await root.all("CREATE TABLE c.rights (n INT, body TEXT) WITH (TYPE = 'USER')");
  const packed = await fetch(server.url + address('COPY c.rights FROM STDIN CSV'), {
    method: 'POST',
    headers: { authorization: `Bearer ${ann.token}`, 'content-encoding': 'gzip' },
    body: gzipSync(lines(3000)),
  });
  assert.equal(((await packed.json()) as Reply).results[0]!.row_count, 3000);
  const { request, response } = begin(ann, 'COPY c.rights FROM STDIN CSV');
  request.write(lines(20_000));
  await eventually(async () => assert.ok(Number(await ann.value('SELECT count(*) FROM c.rights')) > 3000));
  await root.all("DROP USER 'ann'");
  request.end(lines(20_000));
  assert.match(await response, /"INVALID_CREDENTIALS"|was dropped/);
});
