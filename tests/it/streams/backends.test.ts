// Tests the parts of /v1/streams/ that a backend needs: user_id, restarts, waiting readers and shared rows.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { checkData } from '../lib/cold.js';
import { CLOSE, JSON_TYPE, Streams } from '../lib/durable.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const clock = adjustableClock();
let server: Server, root: Client, annSql: Client;
let ann: Streams, bob: Streams, backend: Streams;

before(async () => {
  server = await Server.start({ config: { 'durable_streams.long_poll_seconds': 1 }, env: clock.env });
  root = server.root();
  await root.all(`CREATE NAMESPACE app;
    CREATE USER TABLE app.replies (id INT PRIMARY KEY, body TEXT);
    CREATE POLICY writer ON app.replies AS RESTRICTIVE FOR INSERT WITH CHECK (auth.actor() = 'backend');
    CREATE USER TABLE app.notes (id INT PRIMARY KEY, parts JSON);
    CREATE SHARED TABLE app.wall (id INT PRIMARY KEY, reader TEXT, body TEXT);
    CREATE POLICY own ON app.wall FOR ALL USING (reader = CURRENT_USER)`);
  annSql = await server.createUser('ann');
  ann = new Streams(server, annSql.token);
  bob = new Streams(server, (await server.createUser('bob')).token);
  backend = new Streams(server, (await server.createUser('backend', 'service')).token);
});

after(async () => {
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found/);
});

test("a service account writes a user's stream, and other users and agents cannot", async () => {
  await backend.create('draft?user_id=ann', 'one');
  await backend.append('draft?user_id=ann', ' two');
  assert.equal(await ann.read('draft'), 'one two');
  await backend.expect(404, 'GET', 'draft');
  await backend.expect(400, 'PUT', 'draft?user_id=');
  assert.match((await backend.expect(404, 'GET', 'missing?user_id=ann')).text, /missing.* does not exist/);
  const [{ secret }] = await annSql.objects("CREATE TOKEN 'helper' WITH (SCOPE = 'read, write')");
  const agent = new Streams(server, secret as string);
  for (const method of ['PUT', 'GET', 'DELETE']) {
    await bob.expect(403, method, 'draft?user_id=ann');
    await agent.expect(403, method, 'draft?user_id=bob');
    await backend.expect(403, method, 'draft?user_id=root');
  }
  await agent.expect(403, 'PUT', 'draft?restart=true');
  const audit = "SELECT target FROM system.audit_log WHERE action = 'EXECUTE_AS_USER' AND actor_user_id = 'backend'";
  await eventually(async () => assert.deepEqual(await root.rows(audit), [['user:ann']]));
});

test('a user cannot add text to a row that only the backend may write', async () => {
  const path = 'into/app.replies/body/1';
  await ann.create(path, 'forged');
  await backend.expect(403, 'PUT', `${path}?user_id=ann`);
  await backend.expect(403, 'POST', `${path}?user_id=ann`, 'real', CLOSE);
  await backend.create(`${path}?user_id=ann&restart=true`, 'real');
  await ann.expect(403, 'POST', path, 'forged');
  await backend.append(`${path}?user_id=ann`, ' reply', CLOSE);
  assert.equal(await annSql.value('SELECT body FROM app.replies'), 'real reply');
});

test('a restart notifies readers and fences the earlier writer', async () => {
  const { headers } = await ann.create('answer?restart=true', 'abc');
  const offset = headers.get('stream-next-offset')!;
  const events = await ann.fetch('GET', 'answer?offset=-1&live=sse');
  const second = await ann.create('answer?restart=true', 'xyz');
  assert.match(await events.text(), /data:abc\n[^y]*event: restart\ndata:{}\nid:0+_0+\n\n$/);
  assert.match((await ann.expect(409, 'GET', `answer?offset=${offset}`)).text, /stream_restarted/);
  const resumed = await ann.expect(200, 'GET', 'answer?offset=-1&live=sse', undefined, { 'last-event-id': offset });
  assert.match(resumed.text, /^event: restart/);
  await ann.expect(409, 'POST', 'answer', 'def', { 'stream-id': headers.get('stream-id')! });
  await ann.append('answer', '!', { 'stream-id': second.headers.get('stream-id')!, ...CLOSE });
  assert.equal(await ann.read('answer'), 'xyz!');
  await ann.create('answer?restart=true');
  assert.equal(await ann.read('answer'), '');
  await ann.expect(409, 'PUT', 'fork', undefined, { 'stream-forked-from': 'answer' });
  await ann.expect(400, 'POST', 'answer?restart=true', 'x');
});

test('a restarted JSON stream writes only its new messages to the row', async () => {
  const path = 'into/app.notes/parts/1';
  await ann.create(path, '1', JSON_TYPE);
  await ann.create(`${path}?restart=true`, undefined, JSON_TYPE);
  await ann.append(path, '2', { ...JSON_TYPE, ...CLOSE });
  assert.equal(await annSql.value('SELECT parts::text FROM app.notes'), '[2]');
});

test('a reader can wait for a stream that does not exist yet', { pausesMoves: true }, async () => {
  const path = 'late?offset=-1&wait=true&live=';
  const [, events] = await Promise.all([
    ann.expect(204, 'GET', `${path}long-poll`),
    ann.expect(200, 'GET', `${path}sse`),
  ]);
  assert.equal(events.text, '');
  const reader = eventually(async () => assert.equal((await ann.expect(200, 'GET', `${path}long-poll`)).text, 'here'));
  await ann.expect(400, 'GET', 'late?wait=true');
  await ann.create('late', 'here');
  await reader;
});

test('system.requests shows a valid traceparent header', { singleGroup: 'server internals' }, async () => {
  const valid = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
  for (const traceparent of [valid, 'secret']) {
    await ann.expect(404, 'GET', 'traced', undefined, { traceparent });
  }
  const shown = await root.rows("SELECT traceparent FROM system.requests WHERE path LIKE '%/traced' ORDER BY 1");
  assert.deepEqual(shown, [[valid], [null]]);
});

test('the users who can see a SHARED row can read its stream', async () => {
  const path = 'into/app.wall/body/1';
  await root.ok("INSERT INTO app.wall VALUES (1, 'ann', NULL)");
  await backend.create(path, 'news');
  assert.equal((await ann.expect(200, 'GET', `${path}?writer=backend`)).text, 'news');
  await bob.expect(404, 'GET', `${path}?writer=backend&offset=-1&live=long-poll&wait=true`);
  await ann.expect(400, 'POST', `${path}?writer=backend`, 'forged');
  await bob.expect(404, 'GET', 'into/app.notes/parts/1?writer=ann');

  await backend.create('into/app.wall/body/2', 'private');
  await annSql.ok("INSERT INTO app.wall VALUES (2, 'ann', NULL)");
  await ann.expect(404, 'GET', 'into/app.wall/body/2?writer=backend');

  await backend.create('into/app.wall/body/2?restart=true', 'for ann');
  await ann.expect(200, 'GET', 'into/app.wall/body/2?writer=backend');
  await root.all("DELETE FROM app.wall WHERE id = 2; INSERT INTO app.wall VALUES (2, 'bob', NULL)");
  await bob.expect(404, 'GET', 'into/app.wall/body/2?writer=backend');

  const poll = ann.fetch('GET', `${path}?writer=backend&offset=now&live=long-poll`);
  await root.ok("UPDATE app.wall SET reader = 'bob' WHERE id = 1");
  await backend.append(path, ' for bob', CLOSE);
  assert.notEqual((await poll).status, 200);
  assert.equal((await bob.expect(200, 'GET', `${path}?writer=backend`)).text, 'news for bob');
  await clock.advanceTo(1 / 60, server);
  await bob.expect(404, 'GET', `${path}?writer=backend`);
});
