// Tests system.requests, which records each request and its outcome with all values redacted. Also covers who can see
// which rows, and the request lines in the log.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { before, test } from 'node:test';
import type { Client, Row } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
let alice: Client;
before(async () => {
  const config = { 'logging.requests': 'failed', 'logging.format': 'json', 'logging.slow_statement_ms': 200 };
  server = await Server.start({ config });
  root = server.root();
  await root.all(`CREATE NAMESPACE r; CREATE TABLE r.t (id INT PRIMARY KEY, v TEXT NOT NULL) WITH (TYPE = 'USER')`);
  alice = await server.createUser('alice', 'user');
});

const newest = async (client: Client): Promise<Row> =>
  (await client.objects("SELECT * FROM system.requests WHERE sql NOT LIKE '%system.requests%' LIMIT 1"))[0]!;

test('a failed statement is recorded with its error and without its values', async () => {
  const cases: [sql: string, redacted: string, error: RegExp, params?: unknown[]][] = [
    ["INSERT INTO r.t VALUES (1, 'SECRET'), (1, 'SECRET')", 'INSERT INTO r.t VALUES (?, ?), (?, ?)', /./],
    ["SELECT 'SECRET'::int", 'SELECT ?::int', /invalid input syntax for type integer: "\.\.\."/],
    ['SELECT $1::int', 'SELECT $1::int', /invalid input syntax for type integer: "\.\.\."/, ['SECRET']],
    ["INSERT INTO r.t VALUES (2, 'it's SECRET')", 'INSERT INTO r.t VALUES (?,...', /Unterminated/],
    ["INSERT INTO r.t VALUES (2, 'it's SECRET', 'that's SECRET')", 'INSERT INTO r.t VALUES (?,...', /./],
    ['INSERT INTO r.t VALUES (2, NULL)', 'INSERT INTO r.t VALUES (?, NULL)', /'v'|"v"/],
    ['SELECT * FROM r.nowhere', 'SELECT * FROM r.nowhere', /r\.nowhere/],
  ];
  for (const [sql, redacted, error, params] of cases) {
    const reply = await alice.sql(sql, params);
    assert.equal(reply.status, 'error', sql);
    const row = await newest(root);
    assert.equal(row.user_id, 'alice');
    assert.equal(row.request_id, reply.headers.get('x-request-id'));
    assert.equal(row.status, reply.http);
    assert.equal(row.error_code, reply.error!.code);
    assert.equal(row.sql, redacted);
    assert.match(String(row.error), error);
    assert.doesNotMatch(JSON.stringify(row), /SECRET/);
  }
});

test('a login with a wrong password is recorded with its user name', async () => {
  const login = { user: 'alice', password: 'SECRET' };
  const reply = await fetch(`${server.url}/v1/api/auth/login`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(login),
  });
  assert.equal(reply.status, 401);
  const [row] = await root.objects("SELECT * FROM system.requests WHERE path LIKE '%/login' LIMIT 1");
  assert.deepEqual([row!.user_id, row!.status, row!.sql], ['alice', 401, null]);
  assert.doesNotMatch(JSON.stringify(row), /SECRET/);
});

test('a rejected live query is recorded', async () => {
  const socket = await Socket.open(alice);
  socket.subscribe('s', "SELECT missing FROM r.t WHERE v = 'SECRET'", {});
  await socket.take(1, 's');
  const row = await newest(root);
  assert.deepEqual([row.user_id, row.path, row.sql], ['alice', '/v1/ws', 'SELECT missing FROM r.t WHERE v = ?']);
  assert.match(String(row.error), /missing/);
  await socket.close();
});

test('a consumer that disconnects while waiting for messages is not recorded as a failure', async () => {
  await root.message('CREATE TOPIC r.news');
  const clientErrors = () => root.rows("SELECT metric_value FROM system.stats WHERE metric_name = 'http_4xx_total'");
  const before = await clientErrors();
  const body = JSON.stringify({ topic_id: 'r.news', group_id: 'g', timeout_seconds: 20 });
  const socket = connect(server.port, '127.0.0.1');
  socket.end(
    `POST /v1/api/topics/consume HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer ${root.token}\r\n` +
      `content-type: application/json\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
  );
  let response = '';
  for await (const piece of socket) {
    response += String(piece);
  }
  assert.match(response, /^HTTP\/1.1 200 /);
  assert.deepEqual(await clientErrors(), before);
  assert.deepEqual(await root.rows("SELECT error FROM system.requests WHERE path LIKE '%/consume'"), []);
});

test('users see their own requests, and administrators see all', async () => {
  const bob = await server.createUser('bob', 'user');
  await bob.fail('SELECT bobs_own FROM r.t');
  assert.deepEqual(new Set((await alice.rows('SELECT user_id FROM system.requests')).flat()), new Set(['alice']));
  assert.ok((await root.rows("SELECT 1 FROM system.requests WHERE sql LIKE '%bobs_own%'")).length > 0);
});

test('fast successful requests do not evict failed ones', async () => {
  await alice.fail('SELECT before_many FROM r.t');
  await Promise.all(Array.from({ length: 200 }, () => alice.rows('SELECT * FROM r.t WHERE id = 1')));
  const found = await root.rows("SELECT 1 FROM system.requests WHERE sql LIKE 'SELECT before_many%'");
  assert.equal(found.length, 1);
});

test('logging.requests writes one JSON line for each failed request', async () => {
  const id = (await alice.sql("SELECT wrong FROM r.t WHERE v = 'SECRET'")).headers.get('x-request-id');
  const lines = readFileSync(server.logFile, 'utf8')
    .split('\n')
    .filter((line) => line.includes(id!));
  assert.equal(lines.length, 1);
  const line = JSON.parse(lines[0]!);
  assert.deepEqual(
    [line.target, line.user_id, line.status, line.sql],
    ['request', 'alice', 400, 'SELECT wrong FROM r.t WHERE v = ?'],
  );
  assert.doesNotMatch(lines[0]!, /SECRET/);
});

test('a live read is not logged as failed if its stream is deleted, but one of an unknown stream is', async () => {
  const headers = { authorization: `Bearer ${alice.token}`, 'content-type': 'text/plain' };
  const send = (method: string, path: string, body?: string) =>
    fetch(`${server.url}/v1/streams/${path}`, { method, headers, body });
  const offset = (await send('PUT', 'draft', 'a')).headers.get('stream-next-offset');
  const following = send('GET', `draft?live=long-poll&offset=${offset}`);
  await send('DELETE', 'draft');
  const responses = [await following, await send('GET', 'unknown?live=long-poll&offset=-1')];
  await eventually(() => {
    const log = readFileSync(server.logFile, 'utf8');
    const outcomes = responses.map(({ status, headers }) => `${status} ${log.includes(headers.get('x-request-id')!)}`);
    assert.deepEqual(outcomes, ['404 false', '404 true']);
  });
});
