// Tests that an Idempotency-Key remembers a final refusal if the request has max_wait_s.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, before } from 'node:test';
import { startCluster } from '../lib/cluster.js';
import { startGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { test } from '../lib/test.js';

const SCHEMA = `CREATE USER TABLE mine (id INT PRIMARY KEY, photo FILE);
  CREATE TABLE ours (id INT PRIMARY KEY); CREATE POLICY everyone ON ours USING (true)`;
let server: Server;
let ann: Client;
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 2 } });
  ann = await server.createUser('ann');
  await server.root().all(SCHEMA);
});
after(() => server.stop());

interface Refusal {
  code: string;
  sqlstate: string;
  message: string;
  constraint?: string;
}

/** Returns the error of a request, or undefined. */
async function send(client: Client, key: string, sql: string, query = '?max_wait_s=60') {
  const reply = await client.post(`/v1/api/sql${query}`, { sql }, { 'idempotency-key': key });
  return ((await reply.json()) as { error?: Refusal }).error;
}

async function checkRefusals(client: Client): Promise<void> {
  for (const table of ['mine', 'ours']) {
    const insert = `INSERT INTO ${table} (id) VALUES (1)`;
    await client.ok(insert);
    const refusal = await send(client, `${table} final`, insert);
    assert.equal(refusal?.sqlstate, '23505');
    assert.deepEqual(await send(client, `${table} plain`, insert, ''), refusal);
    await client.ok(`DELETE FROM ${table} WHERE id = 1`);

    assert.deepEqual(await send(client, `${table} final`, insert), refusal);
    assert.deepEqual(await send(client, `${table} final`, insert, ''), refusal);
    assert.equal((await send(client, `${table} final`, `${insert}, (2)`))?.code, 'IDEMPOTENCY_KEY_REUSED');
    assert.deepEqual(await client.rows(`SELECT id FROM ${table}`), []);
    assert.equal(await send(client, `${table} plain`, insert), undefined);
  }
}

test('no attempt commits after a refusal, whereas other failed requests run again', () => checkRefusals(ann));

test('a follower stores a refusal', { list: 'test-long' }, async () => {
  await using nodes = await startCluster();
  const user = await nodes[0].createUser('ann');
  await nodes[0].root().all(SCHEMA);
  await checkRefusals(through(nodes[1], user));
});

test('a refusal is stored in both groups', { list: 'test-long' }, async () => {
  await using cluster = await startGroups([1, 1]);
  const [[first], [second]] = cluster.groups;
  await first.root().all(SCHEMA);
  for (const name of ['ann', 'ben', 'cy']) {
    await checkRefusals(through(second, await first.createUser(name)));
    await first.root().ok('DELETE FROM ours WHERE id = 1');
  }
});

test('a refusal before the statement is bound is remembered too', async () => {
  const insert = 'INSERT INTO later VALUES (1)';
  const refusal = await send(ann, 'unbound', insert);
  await server.root().ok('CREATE USER TABLE later (id INT PRIMARY KEY)');
  assert.deepEqual([refusal?.sqlstate, (await send(ann, 'unbound', insert))?.sqlstate], ['42P01', '42P01']);
  assert.equal((await send(ann, 'invalid', insert, '?max_wait_s=soon'))?.code, 'INVALID_INPUT');
  assert.deepEqual(await ann.rows('SELECT * FROM later'), []);
});

function form(sql: string) {
  const body = new FormData();
  body.set('sql', sql);
  body.set('file:a', new Blob(['a']), 'a.txt');
  return body;
}
function upload(key: string, body: FormData) {
  const headers = { authorization: `Bearer ${ann.token}`, 'idempotency-key': key };
  return fetch(`${server.url}/v1/api/sql?max_wait_s=60`, { method: 'POST', headers, body });
}

test('an upload that fails before its statement has the outcome of its first attempt', async () => {
  const insert = form("INSERT INTO albums VALUES (1, FILE('a'))");
  assert.equal((await upload('upload', insert)).status, 400);
  await server.root().ok('CREATE USER TABLE albums (id INT PRIMARY KEY, photo FILE)');
  assert.deepEqual([(await upload('upload', insert)).status, await ann.rows('SELECT id FROM albums')], [400, []]);

  assert.equal((await upload('committed', insert)).status, 200);
  await server.root().ok('ALTER TABLE albums RENAME TO photos');
  assert.equal((await (await upload('committed', insert)).json()).error.committed, true);
});

test('a failed query in a multipart request is refused again', async () => {
  const body = new FormData();
  body.set('sql', `SELECT 1 / 0 -- ${'long '.repeat(60_000)}`);
  for (let i = 0; i < 2; i++) assert.equal((await (await upload('query', body)).json()).error.sqlstate, '22012');
});

test('an upload that a disconnection has cut off can be sent again', async () => {
  const insert = form("INSERT INTO mine VALUES (50, FILE('a'))");
  const encoded = new Response(insert);
  const [type, bytes] = [encoded.headers.get('content-type'), await encoded.text()];
  const socket = connect(server.port, '127.0.0.1');
  socket.end(`POST /v1/api/sql?max_wait_s=60 HTTP/1.1\r
Host: localhost\r
Authorization: Bearer ${ann.token}\r
Idempotency-Key: cut\r
Content-Type: ${type}\r
Content-Length: ${bytes.length}\r
\r
${bytes.slice(0, -20)}`);
  await once(socket.resume(), 'close');
  await settle(server);
  assert.equal((await upload('cut', insert)).status, 200);
});

test('a retry that is no longer allowed receives the response of the committed attempt', async () => {
  await using listed = await Server.start({ config: { 'security.user_statements': 'listed' } });
  const user = await listed.createUser('ann');
  await listed.root().all(`${SCHEMA}; ALLOW INSERT (id) ON mine`);
  const insert = 'INSERT INTO mine DEFAULT VALUES';
  await listed.root().ok('ALTER TABLE mine ALTER id SET DEFAULT 1');
  assert.equal(await send(user, 'committed', insert), undefined);
  await listed.root().ok('DISALLOW INSERT ON mine');
  assert.equal(await send(user, 'committed', insert), undefined);
  assert.equal((await send(user, 'new', insert))?.sqlstate, '42501');
});

test('an erasure removes the texts of a refusal, but the request remains refused', async () => {
  const insert = 'INSERT INTO ours VALUES (7)';
  await ann.ok(insert);
  assert.equal((await send(ann, 'erased', insert))?.sqlstate, '23505');
  await ann.ok('DELETE FROM ours WHERE id = 7');
  await server.createUser('gone');
  await server.root().ok('DROP USER gone IMMEDIATELY');
  await eventually(async () => assert.match((await send(ann, 'erased', insert))!.message, /earlier attempt/));
  assert.equal((await send(ann, 'erased', insert))?.sqlstate, '23505');
});
