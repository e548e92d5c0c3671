// Tests login sessions: who can see them, what ends them, and whether they survive a restart.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

const password = 'Long-Enough-7!';
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  for (const [name, role] of [
    ['ann', 'user'],
    ['bob', 'user'],
    ['dora', 'dba'],
  ]) {
    await root.ok(`CREATE USER '${name}' WITH PASSWORD '${password}' ROLE '${role}'`);
  }
});
after(async () => await server.stop());

interface Login {
  client: Client;
  id: string;
  refresh(): Promise<Response>;
}
async function logIn(user: string, agent = 'a test'): Promise<Login> {
  const headers = { 'content-type': 'application/json', 'user-agent': agent };
  const reply = await fetch(`${server.url}/v1/api/auth/login`, {
    method: 'POST',
    headers,
    body: JSON.stringify({ user, password }),
  });
  assert.equal(reply.status, 200);
  const tokens = (await reply.json()) as Record<string, string>;
  const { sid } = JSON.parse(Buffer.from(tokens.access_token!.split('.')[1]!, 'base64url').toString());
  return {
    client: new Client(
      () => server.url,
      () => tokens.access_token!,
      user,
    ),
    id: sid,
    refresh: () =>
      fetch(`${server.url}/v1/api/auth/refresh`, {
        method: 'POST',
        headers: { authorization: `Bearer ${tokens.refresh_token}`, 'user-agent': 'a later test' },
      }),
  };
}
const ids = async (client: Client, where = 'true') =>
  (await client.rows(`SELECT session_id FROM system.sessions WHERE ${where} ORDER BY opened_at`)).map(([id]) => id);

test('a session and its origin are visible to its user and to administrators', async () => {
  const ann = await logIn('ann', 'Mozilla/5.0 (X11)');
  const bob = await logIn('bob', 'ü'.repeat(300));
  assert.deepEqual(await ids(ann.client), [ann.id]);
  assert.deepEqual(await ids(bob.client), [bob.id]);
  assert.deepEqual(await ids(root, "user_id IN ('ann', 'bob')"), [ann.id, bob.id]);
  const [row] = await ann.client.objects('SELECT * FROM system.sessions');
  assert.deepEqual(
    [row.user_id, row.state, row.client_addr, row.user_agent],
    ['ann', 'active', '127.0.0.1', 'Mozilla/5.0 (X11)'],
  );
  const days = await ann.client.value("SELECT expires_at - last_seen_at > INTERVAL '6 days' FROM system.sessions");
  assert.equal(days, true);
});

test('neither Basic authentication nor a failed login creates a session', async () => {
  const before = await ids(root);
  const basic = `Basic ${Buffer.from(`dora:${password}`).toString('base64')}`;
  assert.equal((await root.post('/v1/api/sql', { sql: 'SELECT 1' }, { authorization: basic })).status, 200);
  assert.equal((await root.post('/v1/api/auth/login', { user: 'dora', password: 'no' })).status, 401);
  assert.deepEqual(await ids(root), before);
});

test('a token refresh continues the session', async () => {
  const dora = await logIn('dora');
  assert.equal((await dora.refresh()).status, 200);
  const [row] = await root.objects(`SELECT * FROM system.sessions WHERE session_id = '${dora.id}'`);
  assert.equal(row.user_agent, 'a later test');
  assert.ok(String(row.last_seen_at) > String(row.opened_at));
  assert.equal((await dora.client.post('/v1/api/auth/logout', '')).status, 200);
  assert.deepEqual(await ids(root, "user_id = 'dora'"), []);
});

test('KILL SESSION ends a session and its connections; only administrators can kill those of others', async () => {
  const [one, two, dora] = [await logIn('bob'), await logIn('bob'), await logIn('dora')];
  const socket = await Socket.open(two.client);
  await one.client.fail(`KILL SESSION '${dora.id}'`, 'SQL_EXECUTION_ERROR', /session "\w+" not found/);
  assert.equal(await one.client.message(`KILL SESSION '${two.id}'`), `Session killed: ${two.id}`);
  assert.equal((await two.client.post('/v1/api/sql', { sql: 'SELECT 1' })).status, 401);
  assert.equal((await two.refresh()).status, 401);
  await eventually(() => assert.ok(socket.closed));
  assert.equal((await ids(one.client)).includes(two.id), false);
  await dora.client.ok('KILL SESSION $1', [one.id]);
  assert.equal((await one.client.post('/v1/api/sql', { sql: 'SELECT 1' })).status, 401);
  assert.deepEqual(
    await root.rows(`SELECT actor_user_id, details FROM system.audit_log
    WHERE action = 'KILL_SESSION' AND target = 'session:${one.id}'`),
    [['dora', "of user 'bob'"]],
  );
  await dora.client.fail(`KILL SESSION '${one.id}'`, 'SQL_EXECUTION_ERROR', /not found/);
});

test('a password change, a role change and DROP USER end sessions, but a restart does not', async () => {
  const eve = await server.createUser('eve');
  const old = await logIn('eve');
  await server.restart();
  assert.ok((await ids(eve)).includes(old.id));
  for (const change of ["PASSWORD 'Another-One-8!'", "ROLE 'service'", `PASSWORD '${password}'`]) {
    await root.ok(`ALTER USER 'eve' SET ${change}`);
    assert.deepEqual(await ids(root, "user_id = 'eve'"), []);
    await server.login('eve', change.includes(password) ? password : 'Another-One-8!');
    assert.equal((await ids(root, "user_id = 'eve'")).length, 1);
  }
  await root.ok("ALTER USER 'eve' SET ROLE 'user'");
  const again = await logIn('eve');
  assert.deepEqual(await ids(again.client), [again.id]);
  await root.ok("DROP USER 'eve'");
  assert.deepEqual(await ids(root, "user_id = 'eve'"), []);
});

test("KILL SESSION FOR USER searches only that user's sessions", async () => {
  await root.ok(`CREATE USER 'fay' WITH PASSWORD '${password}' ROLE 'user'`);
  const [fay, gus] = [await logIn('fay'), await server.createUser('gus')];
  await root.fail(`KILL SESSION '${fay.id}' FOR USER 'gus'`, undefined, /not found/);
  await gus.fail(`KILL SESSION '${fay.id}' FOR USER 'fay'`, undefined, /not found/);
  await root.fail(`KILL SESSION '${fay.id}' FOR USER '${'x'.repeat(200)}'`, undefined, /too long/);
  await root.ok(`KILL SESSION '${fay.id}' FOR USER 'fay'`);
  assert.deepEqual(await ids(root, "user_id = 'fay'"), []);
});
