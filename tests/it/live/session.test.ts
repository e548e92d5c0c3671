// Tests the authentication of long-lived WebSocket connections: tokens that expire, are renewed or are revoked, users
// that are changed or dropped, and unresponsive peers.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { op, Raw } from '../lib/frames.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { type Options, test } from '../lib/test.js';
import type { Message } from '../lib/ws.js';

const secret = 'a-secret-that-only-this-test-knows-0123456789';
const password = 'Long-Enough-7!';
const JUMPS: Options = { singleGroup: 'timing' }; // after a jump, the groups consider each other silent
const clock = adjustableClock();
const CHECK_S = 64; // the server checks each connection at least this often
const HEARTBEAT_S = 1800;
const AUTH_TIMEOUT_S = 100;
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({
    env: clock.env,
    config: {
      'auth.jwt_secret': secret,
      'websocket.auth_timeout_secs': AUTH_TIMEOUT_S,
      'websocket.client_timeout_secs': 2 * HEARTBEAT_S,
      'websocket.heartbeat_interval_secs': HEARTBEAT_S,
    },
  });
  root = server.root();
  await root.all("CREATE NAMESPACE s; CREATE TABLE s.t (id INT PRIMARY KEY) WITH (TYPE='USER')");
});
after(async () => {
  await server.stop();
});

async function advance(seconds: number): Promise<void> {
  await settle(server);
  clock.jump({ seconds });
  await settle(server);
}
// Returns a token like those that the server issues, which expires after `seconds`.
function token(user: string, seconds: number, more: Record<string, unknown> = {}): string {
  const now = Math.floor(clock.now() / 1000);
  const part = (x: unknown) => Buffer.from(JSON.stringify(x)).toString('base64url');
  const text =
    `${part({ alg: 'HS256', typ: 'JWT' })}.` +
    part({ sub: user, iss: 'kalamdb', exp: now + seconds, iat: now, role: 'user', token_type: 'access', ...more });
  return `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
}
const open = (bearer: string) => Raw.signedIn(server.port, bearer);
async function assertReceivesChanges(raw: Raw, client: Client): Promise<void> {
  const id = `s${Math.random()}`;
  raw.json({ type: 'subscribe', subscription: { id, sql: 'SELECT * FROM s.t' } });
  await raw.message((m) => m.type === 'subscription_ack' && m.subscription_id === id);
  await client.ok('INSERT INTO s.t VALUES (1)');
  await raw.message((m) => m.type === 'change' && m.subscription_id === id);
  await client.ok('DELETE FROM s.t WHERE id = 1');
}
const isOpen = (raw: Raw) => !raw.ended && !raw.frames.some((f) => f.op === op.close);
const successes = (raw: Raw) => raw.messages().filter((m) => m.type === 'auth_success');
async function authenticate(raw: Raw, bearer: string): Promise<Message> {
  const before = successes(raw).length;
  raw.json({ type: 'authenticate', method: 'jwt', token: bearer });
  return await eventually(() => {
    assert.ok(successes(raw).length > before, JSON.stringify(raw.messages()));
    return successes(raw)[before];
  });
}

test('an expired token closes the connection with TOKEN_EXPIRED', JUMPS, async () => {
  const client = await server.createUser('ella');
  const raw = await open(token('ella', 600));
  await assertReceivesChanges(raw, client);
  await advance(600);
  assert.equal((await raw.message((m) => m.type === 'error')).code, 'TOKEN_EXPIRED');
  assert.match(await raw.closes([1008]), /expired/i);
  const late = await Raw.open(server.port, { Authorization: `Bearer ${token('ella', -1)}` });
  assert.match((await late.message((m) => m.type === 'auth_error')).message as string, /expired/i);
  await late.closes([1008]);
});

test('large messages are rejected before authentication and accepted after it', async () => {
  const raw = await Raw.open(server.port);
  raw.json({ type: 'authenticate', method: 'jwt', token: 'x'.repeat(20_000) });
  await raw.message((m) => m.code === 'MESSAGE_TOO_LARGE');
  raw.json({ type: 'authenticate', method: 'jwt', token: root.token });
  raw.json({ type: 'subscribe', subscription: { id: 's', sql: 'SELECT * FROM s.t'.padEnd(20_000) } });
  await raw.message((m) => m.type === 'subscription_ack');
  raw.end();
});

test('a newer token of the same user extends the session', JUMPS, async () => {
  const client = await server.createUser('nora');
  const raw = await open(token('nora', 600));
  raw.json({ type: 'subscribe', subscription: { id: 'kept', sql: 'SELECT * FROM s.t' } });
  await raw.message((m) => m.type === 'subscription_ack');
  assert.equal((await authenticate(raw, token('nora', 3600))).user, 'nora');
  await advance(600); // the first token expires
  await raw.ping();
  assert.ok(isOpen(raw), 'the connection outlives its first token');
  await client.ok('INSERT INTO s.t VALUES (7)');
  await raw.message((m) => m.type === 'change' && m.subscription_id === 'kept');
  raw.end();
});

test('a session cannot be extended with an expired, forged or refresh token, or that of another user', async () => {
  await server.createUser('olga');
  await server.createUser('otto');
  const good = token('olga', 3600);
  for (const other of [
    token('otto', 3600),
    token('olga', -100),
    token('olga', 3600, { token_type: 'refresh' }),
    `${good.slice(0, -4)}AAAA`,
    '',
    'x',
  ]) {
    const raw = await open(good);
    raw.json({ type: 'authenticate', method: 'jwt', token: other });
    await raw.message((m) => m.type === 'auth_error');
    await raw.closes([1008]);
  }
});

test('a role change invalidates the old token, and a new token continues the session', JUMPS, async () => {
  const client = await server.createUser('rosa');
  const raw = await open(client.token);
  const idle = await open(client.token);
  const thief = await open(client.token);
  await assertReceivesChanges(raw, client);
  await root.message("ALTER USER 'rosa' SET ROLE 'service'");
  for (const r of [raw, idle, thief]) {
    await r.message((m) => m.type === 'error' && m.code === 'AUTH_REQUIRED');
    r.json({ type: 'subscribe', subscription: { id: 'old', sql: 'SELECT * FROM s.t' } });
    assert.equal((await r.message((m) => m.type === 'error' && m.subscription_id === 'old')).code, 'AUTH_REQUIRED');
  }
  const now = await server.login('rosa');
  assert.equal((await authenticate(raw, now.token)).role, 'service');
  await assertReceivesChanges(raw, now);
  const other = await server.createUser('rudi');
  thief.json({ type: 'authenticate', method: 'jwt', token: other.token });
  await thief.message((m) => m.type === 'auth_error');
  await thief.closes([1008]);
  await advance(AUTH_TIMEOUT_S + CHECK_S);
  await idle.closes([1008]);
  await raw.ping();
  assert.ok(isOpen(raw));
  raw.end();
});

test('a new token is accepted right after a role change, before the periodic session check', JUMPS, async () => {
  const client = await server.createUser('rita');
  for (const role of ['service', 'user', 'service']) {
    const raw = await open((await server.login('rita')).token);
    await root.message(`ALTER USER 'rita' SET ROLE '${role}'`);
    const now = await server.login('rita');
    assert.equal((await authenticate(raw, now.token)).role, role);
    await assertReceivesChanges(raw, now);
    await advance(CHECK_S);
    await raw.ping();
    assert.ok(isOpen(raw));
    raw.end();
  }
  assert.equal((await client.sql('SELECT 1')).http, 401);
});

test('a password change requires a new token, like a role change', async () => {
  const client = await server.createUser('paul');
  const raw = await open(client.token);
  await root.message("ALTER USER 'paul' SET PASSWORD 'Another-Long-8!'");
  await raw.message((m) => m.type === 'error' && m.code === 'AUTH_REQUIRED');
  await authenticate(raw, (await server.login('paul', 'Another-Long-8!')).token);
  raw.end();
});

test('revoking a token closes its connections and no others', async () => {
  const first = await server.createUser('lena');
  const second = await server.login('lena', password);
  const [a, b, c] = [await open(first.token), await open(first.token), await open(second.token)];
  const reply = await fetch(`${server.url}/v1/api/auth/logout`, {
    method: 'POST',
    headers: { authorization: `Bearer ${first.token}` },
  });
  assert.equal(reply.status, 200);
  a.json({ type: 'subscribe', subscription: { id: 'late', sql: 'SELECT * FROM s.t' } });
  await a.closes([1008]);
  await b.closes([1008]);
  assert.ok(!a.messages().some((m) => m.type === 'subscription_ack'), 'not even the next message is served');
  await assertReceivesChanges(c, second);
  c.end();
});

test("dropping a user closes all of the user's connections", async () => {
  const client = await server.createUser('dirk');
  const raws = await Promise.all(Array.from({ length: 20 }, () => open(client.token)));
  const stays = await open(root.token);
  await root.message("DROP USER 'dirk'");
  await Promise.all(raws.map((r) => r.closes([1008])));
  assert.ok(isOpen(stays), 'the local root token is never revoked');
  stays.end();
});

test('an unresponsive peer is disconnected', JUMPS, async () => {
  const client = await server.createUser('gabi');
  const raw = await Raw.signedIn(server.port, client.token);
  raw.json({ type: 'subscribe', subscription: { id: 'dead', sql: 'SELECT * FROM s.t' } });
  await raw.message((m) => m.type === 'subscription_ack');
  const live = () => root.value("SELECT COUNT(*) FROM system.live WHERE user_id = 'gabi'");
  assert.equal(await live(), '1');
  raw.tcp.pause(); // the kernel still accepts data, but the client does not respond
  await advance(HEARTBEAT_S + 1);
  await advance(HEARTBEAT_S + 1);
  await eventually(async () => assert.equal(await live(), '0'));
  raw.tcp.resume();
  assert.equal((await raw.closeFrame()).reason, 'Heartbeat timeout');
  assert.ok(
    raw.frames.some((f) => f.op === op.ping),
    'the server sent a ping first',
  );
  await advance(CHECK_S);
  await eventually(() => assert.ok(raw.ended, 'the connection closes without a reply to the close frame'));
});
