// Tests authentication in the client: tokens that expire during use, changes of user, and retryable responses.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, before, test } from 'node:test';
import { Auth, core, createClient, type AuthCredentials, type Row } from '@kalamdb/client';
import { createClient as createSmallClient } from '@kalamdb/client/small';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { createTokens } from '../client/src/auth.js';
import { createServers } from '../client/src/servers.js';
import { holdTime, holdTimers } from './lib/timers.js';

const secret = 'a-secret-that-only-this-test-knows-0123456789';
const password = 'Long-Enough-7!';
let server: Server;
before(async () => {
  server = await Server.start({ config: { 'auth.jwt_secret': secret } });
  const root = server.root();
  await root.all("CREATE NAMESPACE s; CREATE TABLE s.t (id INT PRIMARY KEY) WITH (TYPE='USER')");
  await server.createUser('ann');
  await server.createUser('ben');
});
after(() => server.stop());

const realNow = Date.now; // the server rejects a token that was issued in its future

// Returns an access token in the server's format that expires after the given number of seconds.
function token(user: string, seconds: number, role = 'user'): string {
  const now = Math.floor(Date.now() / 1000);
  const part = (x: unknown) => Buffer.from(JSON.stringify(x)).toString('base64url');
  const text =
    `${part({ alg: 'HS256', typ: 'JWT' })}.` +
    part({
      sub: user,
      iss: 'kalamdb',
      exp: now + seconds,
      iat: Math.min(now, Math.floor(realNow() / 1000)),
      role,
      token_type: 'access',
    });
  return `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
}

// Creates a client with a live query on s.t. `seen` has the rows and counts auth provider calls and disconnects.
async function follow(provide: () => AuthCredentials, url = server.url) {
  const seen = { calls: 0, disconnected: 0, rows: [] as Row[] };
  const client = createClient({
    url,
    authProvider: async () => (seen.calls++, provide()),
    pingIntervalMs: 0,
    onDisconnect: () => seen.disconnected++,
    logLevel: 5,
  });
  await client.live('SELECT id FROM s.t', (rows) => void (seen.rows = rows as unknown as Row[]));
  const ids = () => seen.rows.map((row) => Number(row.id)).join();
  return { client, seen, ids };
}

test('a token is renewed on the open connection before it expires', async (t) => {
  const clock = adjustableClock();
  await using own = await Server.start({ config: { 'auth.jwt_secret': secret }, env: clock.env });
  await own.root().all("CREATE NAMESPACE s; CREATE USER TABLE s.t (id INT PRIMARY KEY); CREATE USER 'ann'");
  const time = holdTime(t, /client\/src\/socket\./);
  const { client, seen, ids } = await follow(() => Auth.jwt(token('ann', 3600)), own.url);
  t.after(() => client.disconnect());

  // The client renews a token in its last minute. The server's clock follows, and passes the first token's expiry.
  for (const calls of [2, 3]) {
    await time.advance(3_570_000);
    await eventually(() => assert.deepEqual([seen.calls, seen.disconnected], [calls, 0]));
    await clock.advance({ seconds: 3570 }, own);
  }
  await client.query('INSERT INTO s.t VALUES (1)');
  await eventually(() => assert.equal(ids(), '1'));
  assert.equal(seen.disconnected, 0);
});

test('the renewal of a token is not delayed if the clock is set back', async (t) => {
  const ticks = holdTimers(t, /client\/src\/socket\./);
  const tokens = [token('ann', 60), token('ann', 3600)];
  const { client, seen } = await follow(() => Auth.jwt(tokens.length > 1 ? tokens.shift()! : tokens[0]));
  t.after(() => client.disconnect());
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() - 3_600_000);
  ticks.fireNext();
  await eventually(() => assert.equal(seen.calls, 2));
  assert.equal(seen.disconnected, 0);
});

test('after a change of role or user, subscriptions continue with the rows of the current user', async () => {
  let credentials: AuthCredentials = Auth.basic('ann', password);
  const { client, seen, ids } = await follow(() => credentials);
  await client.query('INSERT INTO s.t VALUES (1)');
  await eventually(() => assert.equal(ids(), '1'));
  await server.root().message("ALTER USER 'ann' SET ROLE 'service'");
  await eventually(() => assert.equal(seen.disconnected, 1));
  await client.query('INSERT INTO s.t VALUES (2)');
  await eventually(() => assert.equal(ids(), '1,2'));

  credentials = Auth.basic('ben', password);
  await server.root().message("ALTER USER 'ann' SET ROLE 'user'");
  await eventually(() => assert.equal(ids(), ''));
  await client.query('INSERT INTO s.t VALUES (3)');
  await eventually(() => assert.equal(ids(), '3'));
  await client.disconnect();
});

test('queries and subscriptions fail immediately with invalid credentials', async () => {
  const client = createClient({ url: server.url, auth: Auth.basic('ann', 'guessed'), logLevel: 5 });
  await assert.rejects(client.query('SELECT 1'), { name: 'KalamError', status: 401 });
  await assert.rejects(
    client.live('SELECT id FROM s.t', () => undefined),
    { status: 401 },
  );
  const stale = createClient({ url: server.url, auth: Auth.jwt(token('ann', -1000)), logLevel: 5 });
  await assert.rejects(stale.query('SELECT 1'), { code: 'TOKEN_EXPIRED' });
  await assert.rejects(
    stale.live('SELECT id FROM s.t', () => undefined),
    { code: 'INVALID_CREDENTIALS' },
  );
});

// Starts an HTTP server that replies to each request with the next of `responses`, and records the requests.
async function scripted(responses: [status: number, body: unknown, headers?: Record<string, string>][]) {
  const calls: { request: IncomingMessage; atMs: number; body: string }[] = [];
  const listener = createServer((request, response) => {
    const call = { request, atMs: Date.now(), body: '' };
    calls.push(call);
    request.on('data', (chunk) => (call.body += chunk));
    const [status, body, headers] = responses.shift() ?? [200, { status: 'success', results: [], took: 1 }];
    request.on('end', () => response.writeHead(status, headers).end(JSON.stringify(body)));
  });
  await new Promise<void>((done) => listener.listen(0, '127.0.0.1', done));
  const url = `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
  return { url, calls, close: () => listener.close(), client: createClient({ url, auth: Auth.jwt('t'), logLevel: 5 }) };
}

const overloaded = {
  status: 'error',
  results: [],
  error: { code: 'OVERLOADED', message: 'Try again', retryable: true },
};

test('reads and writes with an idempotency key are retried after a 503, but other writes are not', async () => {
  const again = { 'retry-after': '1' };
  const { calls, client, close } = await scripted([
    [503, overloaded, again],
    [200, { status: 'success', results: [], took: 1 }],
    [503, overloaded],
    [503, overloaded],
    [200, { status: 'success', results: [], took: 1 }],
  ]);
  await client.query('SELECT 1');
  assert.equal(calls.length, 2);
  assert.ok(calls[1]!.atMs - calls[0]!.atMs >= 990);
  await assert.rejects(client.query('INSERT INTO t VALUES (1)'), { code: 'OVERLOADED', retryable: true });
  assert.equal(calls.length, 3);
  await client.query('INSERT INTO t VALUES (1)', [], { idempotencyKey: 'k1' });
  assert.equal(calls.length, 5);
  assert.equal(calls[4]!.request.headers['idempotency-key'], 'k1');
  close();
});

test('a function call is retried only as a read, and fails with its first error if it can write', async (t) => {
  const writes = {
    status: 'error',
    results: [],
    error: { code: 'SQL_EXECUTION_ERROR', sqlstate: '25006', message: 'It writes' },
  };
  const { calls, client, close } = await scripted([
    [503, overloaded],
    [400, writes],
    [503, overloaded],
    [400, writes],
  ]);
  t.after(close);
  await assert.rejects(client.query('SELECT app.pay(1)'), { code: 'OVERLOADED' });
  await assert.rejects(client.query('select * from "pay" (1)'), { code: 'OVERLOADED' });
  const marks = calls.map(({ body }) => JSON.parse(body).read_only);
  assert.deepEqual(marks, [undefined, true, undefined, true]);
});

test('after disconnect(), neither the old token nor a pending token request is reused', async () => {
  await server.createUser('eve'); // use a new user, because an earlier test changes ann's role
  let name = 'eve';
  let respond = () => {};
  const provide = () => {
    const credentials = Auth.jwt(token(name, 600));
    return new Promise<AuthCredentials>((done) => (respond = () => done(credentials)));
  };
  const currentUser = async (client: { query(sql: string): Promise<unknown> }) => {
    const pending = client.query('SELECT CURRENT_USER() AS me') as Promise<{ results: { rows: unknown[][] }[] }>;
    await new Promise(setImmediate);
    respond();
    return (await pending).results[0]!.rows[0]![0];
  };
  for (const create of [createClient, createSmallClient]) {
    const client = create({ url: server.url, authProvider: provide });
    name = 'eve';
    assert.equal(await currentUser(client), 'eve');
    await client.disconnect();
    const early = client.query('SELECT 1'); // starts as eve, and is still pending when ben logs in
    await new Promise(setImmediate);
    const respondEarly = respond;
    await client.disconnect();
    name = 'ben';
    assert.equal(await currentUser(client), 'ben');
    respondEarly();
    await early;
    assert.equal(await currentUser(client), 'ben');
  }
});

test('a rejected token is not reused, even by a caller that was already waiting for a token', async () => {
  const login = (access_token: string): [number, unknown] => [200, { access_token, user: { role: 'user' } }];
  const { url, close } = await scripted([login('first'), login('second')]);
  const tokens = createTokens(createServers(url), async () => Auth.basic('ann', password));
  assert.equal(await tokens.renew(), 'first');
  assert.deepEqual(await Promise.all([tokens.renew(), tokens.renew('first')]), ['second', 'second']);
  close();
});

test('logout revokes the token, and the next call invokes the auth provider again', async () => {
  let name = 'ann';
  const client = createClient({ url: server.url, authProvider: () => Auth.basic(name, password) });
  const me = () => client.sql<{ me: string }>`SELECT CURRENT_USER() AS me`;
  assert.deepEqual(await me(), [{ me: 'ann' }]);
  const old = await client[core].tokens.current();
  const asAnn = () => fetch(`${server.url}/v1/api/auth/me`, { headers: { authorization: `Bearer ${old}` } });
  assert.equal((await asAnn()).status, 200);
  await client.logout();
  assert.equal((await asAnn()).status, 401);
  name = 'ben';
  assert.deepEqual(await me(), [{ me: 'ben' }]);
  await client.disconnect();
});

test('user names with non-ASCII characters are decoded from the token', async () => {
  const tokens = createTokens(createServers(server.url), () => Auth.jwt(token('Jürgen 😀', 600)));
  await tokens.renew();
  assert.equal(await tokens.user(), 'Jürgen 😀');
});

test('the user stays known while a rejected token cannot be replaced', async () => {
  const valid = [token('ann', 60)];
  const tokens = createTokens(createServers(server.url), () => Auth.jwt(valid.pop() ?? assert.fail('no token')));
  await assert.rejects(tokens.renew(await tokens.current()));
  assert.equal(tokens.me, 'ann');
});

test('an aborted call rejects, and the server cancels the query', async () => {
  const client = createClient({ url: server.url, authProvider: () => Auth.jwt(server.rootToken()) });
  const slow = 'SELECT COUNT(*) FROM generate_series(1, 100000) a(i), generate_series(1, 100000) b(j) WHERE i + j < 0';
  const running = () =>
    server.root().value("SELECT COUNT(*) FROM system.queries WHERE sql LIKE 'SELECT COUNT(*) FROM gen%'");
  const controller = new AbortController();
  const call = client.query(slow, [], { signal: controller.signal });
  await eventually(async () => assert.equal(Number(await running()), 1));
  controller.abort();
  await assert.rejects(call, { name: 'AbortError', code: 'ABORTED' });
  await eventually(async () => assert.equal(Number(await running()), 0));
});

test('accessToken() replaces a token that is about to expire, and reuses a valid one', async () => {
  const [expiring, valid] = [token('ann', 30), token('ann', 3600)];
  const supply = [expiring, valid];
  const client = createClient({ url: server.url, authProvider: () => Auth.jwt(supply.shift()!) });
  for (const expected of [expiring, valid, valid]) {
    assert.equal(await client.accessToken(), expected);
  }
});
