// Tests OAuth for clients of /mcp: the metadata documents, the consent page, and attacks by a hostile client or with a
// stolen code.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import '../lib/assert.js';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { REDIRECT_URI, PASSWORD, SignIn, consent, register } from '../lib/oauth.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const clock = adjustableClock();
let server: Server;
let alice: Client;

before(async () => {
  server = await Server.start({ env: clock.env });
  alice = await server.createUser('alice');
});
after(() => server.stop());

const listTools = (token?: string) =>
  fetch(`${server.url}/mcp`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) },
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'tools/list' }),
  });
const json = async (url: string) => (await (await fetch(url)).json()) as Record<string, unknown>;

test('a 401 response points to the OAuth metadata documents', async () => {
  const [nothing, wrong] = [await listTools(), await listTools(`kalam_${'0'.repeat(80)}`)];
  const document = `${server.url}/.well-known/oauth-protected-resource/mcp`;
  assert.deepEqual([nothing.status, wrong.status], [401, 401]);
  assert.equal(nothing.headers.get('www-authenticate'), `Bearer scope="read write", resource_metadata="${document}"`);
  assert.match(wrong.headers.get('www-authenticate')!, /^Bearer error="invalid_token", /);
  const resource = await json(document);
  assert.deepEqual([resource.resource, resource.authorization_servers], [`${server.url}/mcp`, [server.url]]);
  assert.deepEqual(await json(`${server.url}/.well-known/oauth-protected-resource`), resource);
  const issuer = await json(`${server.url}/.well-known/oauth-authorization-server`);
  assert.equal(issuer.issuer, server.url);
  assert.deepEqual(issuer.code_challenge_methods_supported, ['S256']);
  assert.deepEqual(issuer.scopes_supported, ['read', 'write', 'write:shared', 'define', 'topic']);
});

test('a sign-in creates an ordinary agent token, which its owner can list and drop', async () => {
  const s = await SignIn.begin(server.url, { client_name: "Alice's editor" }, { state: 'a b&c=ü' });
  const back = await s.allow('alice');
  assert.equal(back.origin + back.pathname, REDIRECT_URI);
  assert.deepEqual([back.searchParams.get('state'), back.searchParams.get('iss')], ['a b&c=ü', server.url]);
  const token = await s.exchange({ resource: `${server.url}/mcp` });
  assert.deepEqual([token.token_type, token.scope, token.expires_in], ['Bearer', 'read write', 90 * 86400]);
  assert.equal((await listTools(token.access_token)).status, 200);
  const [row] = await alice.objects('SELECT token_id, name, created_by FROM system.tokens');
  assert.match(String(row!.name), /^Alice's editor \([0-9a-f]{6}\)$/);
  assert.equal(row!.created_by, 'alice');
  await alice.ok(`DROP TOKEN '${row!.token_id}'`);
  assert.equal((await listTools(token.access_token)).status, 401);
});

test('a token has only the scopes that were requested, approved and permitted for the account', async () => {
  const scopeOf = async (scope: string, boxes: string[]) => {
    const s = await SignIn.begin(server.url, {}, { scope });
    await s.allow('alice', boxes);
    return (await s.exchange()).scope;
  };
  assert.equal(await scopeOf('read', ['write', 'shared']), 'read');
  assert.equal(await scopeOf('read write', []), 'read');
  assert.equal(await scopeOf('write:shared', ['shared']), 'read');
  assert.equal(await scopeOf('write:shared define', ['write', 'shared', 'define']), 'read write write:shared');
  assert.equal(await scopeOf('openid offline_access', ['write']), 'read write');
});

test('the consent page names the client and its redirect target, runs no scripts, and cannot be framed', async () => {
  const client = { client_name: '<script>"\u202eevil\n', redirect_uris: ['https://evil.example/cb'] };
  const s = await SignIn.begin(server.url, client, { scope: 'write:shared' });
  const reply = await fetch(`${s.url}&x='"><b>`);
  const page = await reply.text();
  assert.match(reply.headers.get('content-security-policy')!, /default-src 'none'.*frame-ancestors 'none'/);
  assert.deepEqual(
    ['x-frame-options', 'cache-control'].map((h) => reply.headers.get(h)),
    ['DENY', 'no-store'],
  );
  assert.match(page, /<bdi>&#60;script&#62;&#34;evil<\/bdi>/);
  assert.match(page, /the website <b>evil\.example<\/b>/);
  assert.match(page, /name="write" checked>.*\n.*name="shared">/);
  assert.doesNotMatch(page, /<script|\{\{|name="define"/);
  const denied = await consent(s.url, { deny: '1' });
  assert.match(denied.headers.get('location')!, /^https:\/\/evil\.example\/cb\?error=access_denied&iss=/);
});

test('registration rejects unsafe redirect URIs', async () => {
  const invalid = [
    'http://evil.example/',
    'http://localhost.evil.example/',
    'http://localhost@evil.example/',
    'http://127.0.0.1:80@evil.example/',
    'https://good.example@evil.example/',
    'https://good.example\\@evil.example/',
    'https://a.example/#x',
    'https:evil.example',
    '//evil.example',
    'javascript:alert(1)',
    'JavaScript:alert(1)',
    'data:text/html,x',
    'file:///etc/passwd',
    'https://a.example/\r\nset-cookie: a=b',
    '',
    5,
    `https://a.example/${'x'.repeat(512)}`,
  ];
  const cases = [...invalid.map((uri) => [REDIRECT_URI, uri]), [], Array(9).fill(REDIRECT_URI), REDIRECT_URI];
  for (const redirect_uris of cases) {
    assert.equal((await register(server.url, { redirect_uris })).error, 'invalid_redirect_uri', String(redirect_uris));
  }
  assert.equal((await register(server.url, { grant_types: ['password'] })).error, 'invalid_client_metadata');
});

test('an invalid authorization request gets an error page and no redirect, also when the form is posted', async () => {
  const uris = [REDIRECT_URI, 'https://app.example/cb', 'editor://signed-in'];
  const s = await SignIn.begin(server.url, { redirect_uris: uris });
  const id = s.url.searchParams.get('client_id')!;
  const statuses = async (change: Record<string, string>) => {
    const url = new URL(s.url);
    Object.entries(change).forEach(([name, value]) => url.searchParams.set(name, value));
    const posted = await consent(url, { user: 'alice', password: PASSWORD });
    return [(await fetch(url, { redirect: 'manual' })).status, posted.status];
  };
  for (const redirect_uri of [...uris, 'http://127.0.0.1:50123/back', 'http://127.0.0.1/back']) {
    assert.deepEqual(await statuses({ redirect_uri }), [200, 303], redirect_uri);
  }
  const others = [
    'https://app.example/cb/',
    'https://app.example/cb?x',
    'https://app.example:8443/cb',
    '',
    'https://app.example/cb/../x',
    'https://APP.example/cb',
    'http://localhost:7777/back',
    'http://127.0.0.1:7777/b',
  ];
  const wrong: Record<string, string>[] = [
    ...others.map((redirect_uri) => ({ redirect_uri })),
    { client_id: id.slice(0, 4) + (id[4] === 'A' ? 'B' : 'A') + id.slice(5) },
    { client_id: 'https://app.example/c' },
    { code_challenge_method: 'plain' },
    { code_challenge: '' },
    { response_type: 'token' },
    { resource: 'https://other.example/mcp' },
    { resource: `${server.url}0/mcp` },
    { state: 'x'.repeat(5000) },
  ];
  for (const change of wrong) {
    assert.deepEqual(await statuses(change), [400, 400], JSON.stringify(change).slice(0, 200));
  }
});

test('an authorization code works only for its client, and only once', async () => {
  const s = await SignIn.begin(server.url);
  const other = await register(server.url, { client_name: 'Other' });
  await s.allow('alice');
  const wrong: [Record<string, string>, string][] = [
    [{ code_verifier: 'x'.repeat(43) }, 'invalid_grant'],
    [{ code_verifier: '' }, 'invalid_grant'],
    [{ client_id: other.client_id! }, 'invalid_grant'],
    [{ code_verifier: s.url.searchParams.get('code_challenge')! }, 'invalid_grant'],
    [{ code: other.client_id! }, 'invalid_grant'],
    [{ redirect_uri: 'http://127.0.0.1:1/back' }, 'invalid_grant'],
    [{ client_id: s.code }, 'invalid_client'],
    [{ resource: 'https://other.example' }, 'invalid_target'],
    [{ grant_type: 'refresh_token' }, 'unsupported_grant_type'],
  ];
  for (const [change, error] of wrong) {
    assert.equal((await s.exchange(change)).error, error, JSON.stringify(change));
  }
  assert.equal((await listTools(s.code)).status, 401);
  const { access_token } = await s.exchange();
  assert.equal((await listTools(access_token)).status, 200);
  await server.restart();
  assert.match((await s.exchange()).error_description!, /already used/);
  assert.equal((await listTools(access_token)).status, 401, 'the first use may have been an attacker');
  assert.equal((await s.exchange()).error, 'invalid_grant');

  await s.allow('alice');
  const racing = await Promise.all(Array.from({ length: 8 }, () => s.exchange()));
  assert.equal(racing.filter((t) => t.access_token).length, 1);
});

test('an authorization code expires after a minute or when the password changes', {
  singleGroup: 'clock jump',
}, async () => {
  const s = await SignIn.begin(server.url);
  await server.root().ok(`CREATE USER 'bob' WITH PASSWORD '${PASSWORD}' ROLE 'user' EMAIL 'bob@example.com'`);
  await s.allow('Bob@example.com');
  clock.set(2 / 60);
  assert.match((await s.exchange()).error_description!, /older than one minute/);
  await s.allow('bob');
  await server.root().ok("ALTER USER 'bob' SET PASSWORD 'Another-One-8!'");
  assert.match((await s.exchange()).error_description!, /account has changed/);
});

test('password attempts on the consent page are throttled like logins', async () => {
  const s = await SignIn.begin(server.url);
  const guess = (user: string, password: string) => consent(s.url, { user, password });
  const [unknown, known] = [await guess('nobody', 'x'), await guess('alice', 'x')];
  for (const reply of [unknown, known]) {
    assert.equal(reply.status, 403);
    assert.match(await reply.text(), /Incorrect user name or password/);
  }
  for (let i = 0; (await guess('alice', `wrong ${i}`)).status !== 429; i++) {
    assert.ok(i < 20, 'attempts are not throttled');
  }
  const right = await guess('alice', PASSWORD);
  assert.deepEqual([right.status, right.headers.get('location')], [429, null]);
});
