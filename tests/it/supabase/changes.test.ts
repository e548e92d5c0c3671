// Tests postgres_changes: messages, callers, limits and rejections. changes_random.test.ts compares policies with
// PostgreSQL.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, afterEach, before } from 'node:test';
import type { SupabaseClient } from '@supabase/supabase-js';
import type { Client } from '../lib/http.js';
import { FakeProvider, now } from '../lib/providers.js';
import { becomes, disconnect, join, openSocket, watch } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { connect, dataOf, publishableKey, secretKey } from '../lib/supabase.js';
import { authConfig, ok, password } from '../lib/supabase_auth.js';
import { test } from '../lib/test.js';

let server: Server;
let root: Client;
let token: string;
let provider: FakeProvider;
let ada: SupabaseClient, backend: SupabaseClient;

before(async () => {
  provider = await FakeProvider.start();
  server = await Server.start({
    config: {
      ...authConfig,
      ...provider.settings('idp'),
      'oauth.enabled': true,
      'oauth.auto_provision': true,
      'auth.confirm_email': false,
      'websocket.max_subscriptions_per_connection': 12,
    },
  });
  root = server.root();
  token = (await server.createUser('ada')).token;
  ada = connect(server, publishableKey, token);
  backend = connect(server, secretKey);
});
afterEach(() => disconnect([ada, backend]));
after(() => server.stop());

const define = (table: string, columns = 'body TEXT', policy = 'true') =>
  root.all(
    `CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, ${columns}); CREATE POLICY p ON ${table} USING (${policy})`,
  );

test('a change has the fields that typed clients need, and the values of /rest/v1', async () => {
  await define('typed', 'n BIGINT, at TIMESTAMPTZ, tags TEXT[], doc JSONB, v vector(2)');
  const socket = await openSocket(server);
  assert.deepEqual(await socket.subscribe(token, 'typed'), {
    status: 'ok',
    response: { postgres_changes: [{ id: 1, event: '*', schema: 'public', table: 'typed' }] },
  });
  assert.equal((await socket.find('event', 'system')).status, 'ok');
  const row = { id: 1, n: 2, at: new Date(), tags: ['a'], doc: { a: [1] }, v: [1, 0.5] };
  const record = await dataOf(ada.from('typed').insert(row).select().single());

  const { commit_timestamp, ...data } = (await socket.find('event', 'postgres_changes')).data;
  const types = { id: 'int4', n: 'int8', at: 'timestamptz', tags: '_text', doc: 'jsonb', v: 'vector' };
  const columns = Object.entries(types).map(([name, type]) => ({ name, type }));
  assert.deepEqual(data, { schema: 'public', table: 'typed', type: 'INSERT', errors: null, columns, record });
  assert.equal(new Date(commit_timestamp).toISOString(), commit_timestamp);

  assert.equal((await socket.find('ref', socket.send('heartbeat', {}))).status, 'ok');
  socket.send('phx_leave', {});
  await socket.find('event', 'phx_close');
  assert.deepEqual(await root.rows('SELECT * FROM system.live'), []);
  socket.ws.send('[]');
  assert.equal((await once(socket.ws, 'close'))[0], 1007);
});

test('filters convert their values, and select limits the columns', async () => {
  await define('filtered', 'body TEXT, u UUID, b BOOLEAN, at TIMESTAMPTZ, j JSONB');
  const u = crypto.randomUUID();
  const filters = [
    'id=in.(2,3)',
    `u=eq.${u}`,
    `u=in.(${u})`,
    'b=eq.true',
    'at=gt.2020-01-01T00:00:00Z',
    'u=not.is.null',
    `body=eq."it's, $1"`,
    'body=ilike.IT%',
    'id=gt.0,id=neq.1',
    'j->a->0=eq.1',
    'j->>k=eq.x=y,j->a=not.is.null',
  ];
  const all = await Promise.all(filters.map((filter) => watch(ada, 'filtered', { filter, select: ['b'] })));
  await root.ok(
    `INSERT INTO filtered VALUES (1, '', NULL, false, '2019-01-01', '{}'),
      (2, 'it''s, $1', '${u}', true, now(), '{"a": [1], "k": "x=y"}')`,
  );
  await becomes(
    () => all.map((one) => one.events),
    filters.map(() => [['INSERT', { id: 2, b: true }, {}]]),
  );
});

test('a membership applies from its own commit until its removal', async () => {
  await define('members', 'login TEXT');
  await define('messages', 'room INT', 'room IN (SELECT id FROM members WHERE login = current_user_id())');
  const { ids, states } = await watch(ada, 'messages');
  const all = await watch(backend, 'messages');
  await root.all(`INSERT INTO messages VALUES (1, 1);
    BEGIN; INSERT INTO members VALUES (1, 'ada'), (2, 'ada'); INSERT INTO messages VALUES (2, 1); COMMIT`);
  await becomes(ids, [2]);
  await root.all(`BEGIN; DELETE FROM members WHERE id = 1; INSERT INTO messages VALUES (3, 1); COMMIT;
    INSERT INTO messages VALUES (4, 1); DELETE FROM messages WHERE id = 2; INSERT INTO messages VALUES (5, 2)`);
  await becomes(ids, [2, 5]);
  await becomes(all.ids, [1, 2, 3, 4, undefined, 5]);
  assert.deepEqual(states, []);
});

test('a deletion sends the key if the user could read the row before the commit', async () => {
  await define('guests', 'login TEXT');
  await root.ok(`CREATE FUNCTION is_guest(r INT) RETURNS BOOLEAN LANGUAGE plpgsql STABLE AS $$ BEGIN
    FOR i IN 1..1 LOOP RETURN EXISTS (SELECT FROM guests WHERE id = r AND login = current_user_id());
    END LOOP; END $$`);
  const policies = ['room IN (SELECT id FROM guests WHERE login = current_user_id())', 'is_guest(room)'];
  for (const [i, policy] of policies.entries()) {
    const notes = `notes${i}`;
    await define(notes, 'room INT, body TEXT', policy);
    await root.all(`DELETE FROM guests WHERE true; INSERT INTO guests VALUES (1, 'ada'), (2, 'ada'), (3, 'ada');
      INSERT INTO ${notes} VALUES (10, 1), (11, 1), (20, 2), (21, 2), (30, 3), (31, 3), (40, 4), (90, 9), (91, 9)`);
    const all = await watch(ada, notes, { select: ['id'] });
    const deletions = await watch(ada, notes, { event: 'DELETE', filter: 'room=in.(1,2,3,4,9)' });
    for (const statements of [
      `UPDATE ${notes} SET room = NULL WHERE id = 30; DELETE FROM ${notes} WHERE id IN (30, 90)`,
      `DELETE FROM guests WHERE id = 1; DELETE FROM ${notes} WHERE id = 10`,
      `DELETE FROM ${notes} WHERE id = 11`,
      `INSERT INTO guests VALUES (4, 'ada'); DELETE FROM ${notes} WHERE id = 40`,
      // The user has never been able to read the keys 22, 23 and 91.
      `DELETE FROM guests WHERE id = 2; UPDATE ${notes} SET body = '' WHERE id = 20;
        UPDATE ${notes} SET id = 22 WHERE id = 21; INSERT INTO ${notes} VALUES (23, 2);
        UPDATE ${notes} SET room = 2 WHERE id = 91; DELETE FROM ${notes} WHERE room = 2 AND id <> 22;
        DELETE FROM ${notes} WHERE id = 22`,
      `INSERT INTO guests VALUES (5, 'ada'); INSERT INTO ${notes} VALUES (50, 5); DELETE FROM ${notes} WHERE id = 50`,
      `DELETE FROM ${notes} WHERE id = 31`,
    ]) {
      await root.all(`BEGIN; ${statements}; COMMIT`);
    }
    const deleted = (...ids: number[]) => ids.map((id) => ['DELETE', {}, { id }]);
    await becomes(() => all.events, [...deleted(30, 10, 20, 21), ['INSERT', { id: 50 }, {}], ...deleted(50, 31)]);
    await becomes(() => deletions.events, deleted(30, 10, 20, 21, 31));
  }
});

test('a deletion of many large rows tests the policies on their whole values', async () => {
  await define('removed', 'body TEXT', "body LIKE 'shown%'");
  await root.ok(`INSERT INTO removed SELECT g, CASE WHEN g % 2 = 0 THEN 'shown' ELSE 'hidden' END || repeat(md5(g::TEXT), 16384)
    FROM generate_series(1, 40) g`);
  const { events } = await watch(ada, 'removed');
  await root.ok('DELETE FROM removed WHERE TRUE');
  const shown = Array.from({ length: 20 }, (_, i) => ['DELETE', {}, { id: 2 * i + 2 }]);
  await becomes(() => events, shown);
});

test('an update of many large rows tests the policies on their old versions', async () => {
  await define('revealed', 'n INT, body TEXT', 'n % 2 = 0');
  await root.ok('INSERT INTO revealed SELECT g, g, repeat(md5(g::TEXT), 16384) FROM generate_series(1, 40) g');
  const { events } = await watch(ada, 'revealed', { select: ['id', 'n'] });
  await root.ok("UPDATE revealed SET n = 0, body = '' WHERE TRUE");
  const expected = Array.from({ length: 40 }, (_, i) => (i % 2 === 1 ? i + 1 : undefined));
  await becomes(() => events.map(([, , old]) => (old as { n?: number }).n), expected);
});

test('a row for which a policy raises an error is hidden, whether or not it matches the filter', async () => {
  await root.all(`CREATE FUNCTION must_be_open(body TEXT) RETURNS BOOLEAN LANGUAGE plpgsql STABLE AS
    $$ BEGIN IF body <> '1' THEN RAISE EXCEPTION 'denied'; END IF; RETURN true; END $$`);
  for (const [i, policy] of ['body::int = 1', 'must_be_open(body)'].entries()) {
    await define(`failing${i}`, 'body TEXT, pin INT', policy);
    const { ids, states } = await watch(ada, `failing${i}`, { filter: 'pin=gte.7' });
    await root.all(`INSERT INTO failing${i} VALUES (1, 'x', 7); INSERT INTO failing${i} VALUES (2, '1', 7)`);
    await becomes(ids, [2]);
    assert.deepEqual(states, []);
  }
});

test('a new token applies without a lost or repeated change', async () => {
  await define('busy', 'reader TEXT', 'reader IS NULL OR reader = current_user_id()');
  const tokens = [token, (await server.createUser('ben')).token];
  const socket = await openSocket(server);
  await socket.subscribe(token, 'busy');
  const ids = Array.from({ length: 100 }, (_, i) => i);
  for (const id of ids) {
    setImmediate(() => socket.send('access_token', { access_token: tokens[id % 2] }));
    await root.ok(`INSERT INTO busy VALUES (${id})`);
  }
  await socket.find('ref', socket.send('heartbeat', {}));
  await becomes(() => root.rows(`SELECT user_id FROM system.live WHERE table_name = 'busy'`), [['ben']]);
  await root.ok(`INSERT INTO busy VALUES (100, 'ada'), (101, 'ben')`);
  await becomes(socket.ids, [...ids, 101]);

  socket.send('access_token', { access_token: 'invalid' });
  await socket.find('event', 'phx_close');
  socket.ws.close();
});

test("a provider's token supplies the claims until it expires", { list: 'test-long' }, async () => {
  await define('teams', 'team TEXT', `team = auth.jwt() ->> 'team'`);
  const socket = await openSocket(server);
  assert.equal((await socket.subscribe(provider.token('kim', { team: 'a' }), 'teams')).status, 'ok');
  await root.ok(`INSERT INTO teams VALUES (1, 'b'), (2, 'a')`);
  await becomes(socket.ids, [2]);

  socket.send('access_token', { access_token: provider.token('kim', { team: 'b', exp: now() + 4 }) });
  await becomes(() => root.rows(`SELECT changes::int FROM system.live WHERE table_name = 'teams'`), [[0]]);
  await root.ok(`INSERT INTO teams VALUES (3, 'a'), (4, 'b')`);
  await socket.find('event', 'phx_close');
  assert.deepEqual(socket.ids(), [2, 4]);
  socket.ws.close();
});

test('no change is lost while memberships keep changing', async () => {
  await define('seats', 'login TEXT');
  await define('posts', 'room INT', 'EXISTS (SELECT FROM seats s WHERE s.id = room AND login = current_user_id())');
  const { ids, states } = await watch(ada, 'posts');
  const expected = Array.from({ length: 1200 }, (_, i) => i);
  const steps = expected.slice(0, 200).map(
    (i) => `INSERT INTO posts VALUES (-1 - ${i}, ${i});
    INSERT INTO seats VALUES (${i}, 'ada'); INSERT INTO posts VALUES (${i}, ${i});
    DELETE FROM seats WHERE id = ${i}; UPDATE posts SET room = 0 WHERE id = ${i};`,
  );
  await root.all(`${steps.join('')} BEGIN; INSERT INTO seats VALUES (0, 'ada');
    INSERT INTO posts SELECT i, 0 FROM generate_series(200, 1199) i; COMMIT`);
  await becomes(() => [states, ids()], [[], expected]);
});

test('a logout closes only the channels of its session', async () => {
  await define('shared');
  const eve = connect(server);
  const { session } = await ok(eve.auth.signUp({ email: 'eve@example.org', password }));
  const [socket, idle] = [await openSocket(server), await openSocket(server)];
  await idle.subscribe(session!.access_token, 'shared');
  await socket.subscribe(session!.access_token, 'shared', 'eve');
  await socket.subscribe(token, 'shared', 'ada');
  await eve.auth.signOut({ scope: 'local' });
  await idle.find('event', 'phx_close');

  await root.ok('INSERT INTO shared VALUES (1), (2)');
  await socket.find('event', 'phx_close');
  await becomes(socket.ids, [1, 2]);
  socket.ws.close();
  idle.ws.close();
});

test('a revoked privilege or a new policy ends the channel', async () => {
  await define('grants');
  await root.all(`INSERT INTO grants VALUES (1); CREATE FUNCTION is_granted() RETURNS boolean LANGUAGE plpgsql STABLE AS
    'BEGIN FOR i IN 1..1 LOOP RETURN EXISTS (SELECT FROM grants); END LOOP; END'`);
  const statements = [
    'REVOKE SELECT ON guarded0 FROM authenticated',
    'ALTER POLICY p ON guarded1 USING (false)',
    'ALTER POLICY p ON grants USING (false)',
    `CREATE OR REPLACE FUNCTION is_granted() RETURNS boolean LANGUAGE sql STABLE AS 'SELECT false'`,
    'REVOKE USAGE ON SCHEMA public FROM PUBLIC, authenticated',
  ];
  for (const [i, sql] of statements.entries()) {
    await define(`guarded${i}`, 'body TEXT', 'is_granted()');
    const socket = await openSocket(server);
    await socket.subscribe(token, `guarded${i}`);
    await root.all(`${sql}; INSERT INTO guarded${i} VALUES (1)`);
    await socket.find('event', 'phx_error');
    assert.deepEqual(socket.ids(), []);
    socket.ws.close();
  }
  await root.ok('GRANT USAGE ON SCHEMA public TO PUBLIC');
});

test('a slow client receives a prefix of the changes, and then an error', async () => {
  await define('large');
  const socket = await openSocket(server);
  await socket.subscribe(token, 'large');
  socket.ws.pause();
  for (let id = 0; (await root.rows('SELECT 1 FROM system.live')).length > 0; id++) {
    assert.ok(id < 500);
    await root.ok(`INSERT INTO large VALUES (${id}, repeat('x', 200000))`);
  }
  socket.ws.resume();
  await socket.find('event', 'phx_error');
  assert.deepEqual(socket.ids(), [...socket.ids().keys()]);
  assert.equal((await socket.subscribe(token, 'large')).status, 'ok');
  socket.ws.close();
});

test('unauthorized and unsupported joins are rejected', async () => {
  await define('plain');
  await root.all(`CREATE SHARED TABLE closed (id INT PRIMARY KEY); CREATE VIEW viewed AS SELECT * FROM plain;
    CREATE USER TABLE own (id INT PRIMARY KEY)`);
  for (const [options, reason] of [
    [{ table: undefined }, /without a schema and a table/],
    [{ table: 'closed' }, /CREATE POLICY/],
    [{ table: 'viewed' }, /view/],
    [{ table: 'plain; --' }, /does not exist/],
    [{ schema: 'auth', table: 'users' }, /supabase.schemas/],
    [{ filter: 'nope=eq.1' }, /nope/],
    [{ filter: 'id=eq.x' }, /x/],
    [{ filter: 'body=match.a' }, /match/],
    [{ select: ['nope'] }, /nope/],
    [{ event: 'TRUNCATE' }, /event/],
    [{ where: 'id=eq.1' }, /where/],
  ] as const) {
    await assert.rejects(watch(ada, 'plain', options), reason, JSON.stringify(options));
  }
  await assert.rejects(watch(backend, 'own'), /Permission denied/);
  await assert.rejects(join(ada.channel('secret', { config: { private: true } })), /no policy of realtime.messages/);
  await assert.rejects(openSocket(server, 'apikey=wrong'), /401/);
  await assert.rejects(openSocket(server, `apikey=${publishableKey}&vsn=3.0.0`), /400/);

  const socket = await openSocket(server, `apikey=${secretKey}`);
  assert.match((await socket.subscribe(publishableKey, 'plain')).response.reason, /public_access/);
  assert.match((await socket.subscribe(root.token, 'plain')).response.reason, /role user/);
  assert.equal((await socket.subscribe('invalid', 'plain')).status, 'error');
  for (let i = 0; i <= 12; i++) {
    assert.equal((await socket.subscribe(token, 'plain', `${i}`)).status, i < 12 ? 'ok' : 'error');
  }
  socket.ws.close();
});

test('a client that joins with the key before it has read its session is asked to join again', async () => {
  const socket = await openSocket(server);
  await socket.subscribe('invalid', 'plain');
  await socket.subscribe(publishableKey, 'plain');
  assert.match((await socket.find('event', 'phx_error')).reason, /public_access/);
  assert.deepEqual(
    socket.messages.map((m) => `${m.ref} ${m.event}`),
    ['1 phx_reply', '2 phx_reply', '2 phx_error'],
  );
  socket.ws.close();
});
