// Tests logins with an authorization code: against a real provider, both through the API and with kalam, and against a
// fake provider that returns invalid tokens.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { freePort } from '../lib/ports.js';
import {
  challengeOf,
  CLIENT_SECRET,
  FakeProvider,
  getCode,
  tokenClient,
  lacksProvider,
  logInAt,
  makeKey,
  postAuth,
  startProvider,
} from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';

describe('login with a real provider at a follower', { skip: lacksProvider }, () => {
  let nodes: Server[], server: Server, issuer: string, port: number, back: string;
  before(async () => {
    port = await freePort();
    back = `http://127.0.0.1:${port}/callback`;
    issuer = await startProvider([back]);
    nodes = await startCluster({
      config: {
        'oauth.providers.work.issuer': issuer,
        'oauth.providers.work.client_id': 'console',
        'oauth.providers.work.client_secret': CLIENT_SECRET,
        'oauth.providers.work.audience': ['public'],
        'oauth.providers.open.issuer': await startProvider([back]),
        'oauth.providers.open.client_id': 'public',
      },
    });
    const leader = await findLeader(nodes);
    server = nodes.find((node) => node !== leader)!;
  });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  test('a code can be exchanged for a session only once', async () => {
    const { providers } = (await (await fetch(`${server.url}/v1/api/auth/status`)).json()) as { providers: unknown };
    assert.deepEqual(providers, [{ name: 'work' }, { name: 'open' }]);
    for (const provider of ['work', 'open']) {
      const code = await getCode(server, provider, back, 'ada');
      const { access_token, refresh_token, user } = await postAuth(server, 'exchange', code);
      assert.equal((user as { email: string }).email, 'ada@example.org');
      assert.equal(await tokenClient(server, access_token as string).value('SELECT CURRENT_USER()'), `${provider}:ada`);
      assert.equal((await tokenClient(server, refresh_token as string).post('/v1/api/auth/refresh', '')).status, 200);
      assert.match((await postAuth(server, 'exchange', code)).message as string, /invalid_grant/);
    }
    const shown = await server.root().rows("SELECT value FROM system.settings WHERE name LIKE '%work.client_secret'");
    assert.deepEqual(shown, [['****']]);
  });

  test('the exchange fails with a wrong verifier, at another provider, and for a dropped user', async () => {
    for (const wrong of [{ code_verifier: 'x'.repeat(43) }, { iss: undefined }, { provider: 'open' }]) {
      const code = await getCode(server, 'work', back, 'ben');
      assert.equal((await postAuth(server, 'exchange', { ...code, ...wrong })).http, 401, JSON.stringify(wrong));
    }
    assert.equal((await postAuth(server, 'exchange', await getCode(server, 'work', back, 'ben'))).http, 200);
    await server.root().ok("DROP USER 'work:ben'");
    const { message } = await postAuth(server, 'exchange', await getCode(server, 'work', back, 'ben'));
    assert.match(message as string, /was dropped/);
  });

  test('an ID token that an app obtained itself works as a bearer token', async () => {
    const code_verifier = 'v'.repeat(43);
    const client = { client_id: 'public', redirect_uri: back };
    const query = new URLSearchParams({
      ...client,
      response_type: 'code',
      scope: 'openid email',
      code_challenge: challengeOf(code_verifier),
      code_challenge_method: 'S256',
    });
    const code = (await logInAt(`${issuer}/auth?${query}`, 'carol')).searchParams.get('code')!;
    const body = new URLSearchParams({ ...client, grant_type: 'authorization_code', code, code_verifier });
    const reply = await fetch(`${issuer}/token`, { method: 'POST', body });
    const { id_token } = (await reply.json()) as { id_token: string };
    assert.equal(await tokenClient(server, id_token).value('SELECT CURRENT_USER()'), 'work:carol');
  });

  async function kalam(name: string): Promise<{ status: unknown; out: string; errors: string }> {
    const child = spawn(
      cliBinary,
      [
        '-u',
        server.url,
        '--provider',
        'work',
        '--callback-port',
        `${port}`,
        '--csv',
        '-c',
        'SELECT CURRENT_USER() AS me',
      ],
      { env: cleanEnv(server.dir) },
    );
    const [out, ended] = [text(child.stdout), once(child, 'close')];
    let errors = '';
    child.stderr.on('data', (more) => (errors += more));
    const address = await eventually(() => /^(http\S+)\n/m.exec(errors)![1]);
    assert.equal((await fetch(`${back}?code=planted&state=guessed`)).status, 404);
    assert.equal((await fetch(await logInAt(address, name))).status, 200);
    return { status: (await ended)[0], out: await out, errors };
  }

  test('kalam --provider logs in through the browser, and reports a denied login', async () => {
    const { status, out, errors } = await kalam('dave');
    assert.deepEqual([status, out.trim().split(/\s+/)], [0, ['me', 'work:dave']], errors);
    const denied = await kalam('');
    assert.equal(denied.status, 1);
    assert.match(denied.errors, /rejected the login: the user canceled/);
  });
});

test('an ID token from the token endpoint is validated like any other token', async () => {
  const provider = await FakeProvider.start();
  const code_verifier = 'v'.repeat(43);
  const nonce = challengeOf(code_verifier);
  let [status, response, form] = [200, '', ''];
  provider.discovery = {
    authorization_endpoint: `${provider.issuer}/page?tenant=1`,
    token_endpoint: `${provider.issuer}/token`,
    token_endpoint_auth_methods_supported: ['client_secret_post'],
  };
  provider.intercept = (req, res) =>
    req.url === '/token' &&
    Boolean(
      text(req).then((body) => {
        form = body;
        res.writeHead(status).end(response);
      }),
    );
  const server = await Server.start({ config: provider.settings('p', { client_id: 'console', client_secret: 's&' }) });
  const first = { provider: 'p', redirect_uri: 'https://app.example/' };
  const exchange = async (id_token: string) => {
    response = JSON.stringify({ id_token });
    return (await postAuth(server, 'exchange', { ...first, code: 'c', code_verifier })).http;
  };
  try {
    const { url } = await postAuth(server, 'authorize', { ...first, state: 's', code_challenge: nonce });
    assert.match(url as string, /\/page\?tenant=1&response_type=code&/);
    const unknown = await postAuth(server, 'authorize', { ...first, provider: 'q', state: 's', code_challenge: nonce });
    assert.equal(unknown.http, 400);
    const good = { aud: 'console', nonce };
    assert.equal(await exchange(provider.token('ada', good)), 200);
    assert.equal(new URLSearchParams(form).get('client_secret'), 's&');
    for (const wrong of [{ nonce: undefined }, { nonce: 'other' }, { aud: 'app' }, { azp: 'app' }, { iss: 'x' }]) {
      assert.equal(await exchange(provider.token('ada', { ...good, ...wrong })), 401, JSON.stringify(wrong));
    }
    assert.equal(await exchange(provider.token('ada', good, { ...makeKey('ES256'), kid: provider.keys[0].kid })), 401);
    assert.equal(await exchange(''), 401);
    status = 502;
    assert.equal(await exchange(provider.token('ada', good)), 503);
  } finally {
    await server.stop();
  }
});
