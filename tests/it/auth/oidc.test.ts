// Tests tokens from identity providers: which tokens are accepted, key rotation, providers that misbehave, and
// clusters.
import assert from 'node:assert/strict';
import { createHmac, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import type { Client } from '../lib/http.js';
import { freePort } from '../lib/ports.js';
import { encode, FakeProvider, tokenClient, makeKey, now, postAuth, publicJwk, signJwt } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { type Config, Server } from '../lib/server.js';
import { startWithStoppedClock } from '../lib/stopped_clock.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const NOTES = "CREATE NAMESPACE app; CREATE TABLE app.notes (id BIGINT PRIMARY KEY) WITH (TYPE = 'USER')";
const userOf = (client: Client) => client.value('SELECT CURRENT_USER()');
const denied = (client: Client, reason?: RegExp) => client.fail('SELECT 1', 'INVALID_CREDENTIALS', reason);

/** Opens a WebSocket, sends an authenticate message, and subscribes without waiting for the response. */
async function follow(client: Client): Promise<Socket> {
  const socket = await Socket.open(client, { header: false });
  socket.send({ type: 'authenticate', method: 'jwt', token: client.token });
  socket.subscribe('notes', 'SELECT id FROM app.notes');
  return socket;
}

async function withServer(config: Config, run: (server: Server) => Promise<void>): Promise<void> {
  const server = await Server.start({ config });
  try {
    await run(server);
  } finally {
    await server.stop();
  }
}

describe('tokens', () => {
  const rsa = makeKey('RS256');
  const weak = makeKey('RS256', 1024);
  const [forEncryption, forPss] = [
    { ...rsa, kid: 'encrypts' },
    { ...rsa, kid: 'pss alone' },
  ];
  let server: Server, root: Client, one: FakeProvider, two: FakeProvider;
  const as = (token: string) => tokenClient(server, token);

  before(async () => {
    [one, two] = [await FakeProvider.start('/'), await FakeProvider.start('/auth/v1')];
    one.keys.push(rsa, makeKey('ES384'), makeKey('EdDSA'));
    one.published = [
      { kty: 'oct', kid: 'shared', k: encode('secret') },
      { kty: 'EC' },
      publicJwk(weak),
      { ...publicJwk(forEncryption), use: 'enc' },
      { ...publicJwk(forPss), alg: 'PS256' },
      ...one.keys.map(publicJwk),
    ];
    server = await Server.start({
      config: one.settings('one', { issuer: one.issuer.slice(0, -1) }),
      env: {
        KALAMDB_OAUTH_PROVIDERS_NO_2_ISSUER: two.issuer,
        KALAMDB_OAUTH_PROVIDERS_NO_2_AUDIENCE: 'authenticated,app',
        KALAMDB_OAUTH_PROVIDERS_NO_2_AUTHORIZED_PARTIES: 'https://app.example',
      },
    });
    root = server.root();
    await root.all(NOTES);
  });
  after(() => server.stop());
  const ofTwo = (sub: string) => as(two.token(sub, { aud: 'authenticated', azp: 'https://app.example' }));

  test('the first request creates an account with role user, regardless of the claims', async () => {
    const ada = as(one.token('auth0|ada', { role: 'system', token_type: 'access', email: 'ada@example.org' }));
    await Promise.all([1, 2, 3, 4, 5].map((id) => ada.ok('INSERT INTO app.notes VALUES ($1)', [id])));
    await ada.fail('SELECT * FROM system.users', 'PERMISSION_DENIED');
    const [account] = await root.objects("SELECT * FROM system.users WHERE user_id = 'one:auth0|ada'");
    assert.deepEqual([account.role, account.auth_type, account.email], ['user', 'oauth', 'ada@example.org']);
    assert.equal(await root.value("SELECT count(*)::int FROM system.audit_log WHERE target = 'user:one:auth0|ada'"), 1);
    assert.deepEqual(await ofTwo('auth0|ada').rows('SELECT id FROM app.notes'), []);
    await server.restart();
    assert.equal((await ada.rows('SELECT id FROM app.notes')).length, 5);
  });

  test('an unverified email address is not stored', async () => {
    const token = one.token('eve', { email: 'ada@example.org', email_verified: false });
    const me = await fetch(`${server.url}/v1/api/auth/me`, { headers: { authorization: `Bearer ${token}` } });
    const { user } = (await me.json()) as { user: { id: string; email: string | null } };
    assert.deepEqual([user.id, user.email ?? null], ['one:eve', null]);
    const seen = "SELECT auth.email(), auth.jwt() ->> 'email', auth.jwt() ->> 'sub'";
    assert.deepEqual(await as(token).rows(seen), [[null, null, 'eve']]);
    const verified = as(one.token('eve', { email: 'eve@example.org', email_verified: true }));
    assert.equal(await verified.value('SELECT auth.email()'), 'eve@example.org');
  });

  test('a UUID subject is used as the user id, and a subject that is not a valid id is hashed', async () => {
    const uuid = randomUUID();
    assert.equal(await userOf(ofTwo(uuid)), uuid);
    // An uppercase UUID subject gets the provider's prefix. Otherwise auth.uid() could equal the UUID of another
    // account.
    const upper = `A${uuid.slice(1).toUpperCase()}`;
    assert.equal(await userOf(ofTwo(upper)), `no_2:${upper}`);
    const odd = await Promise.all(['../root', 'a\nb', 'x'.repeat(255)].map((sub) => userOf(as(one.token(sub)))));
    assert.equal(new Set(odd).size, 3);
    odd.forEach((id) => assert.match(id as string, /^one~[0-9a-f]{64}$/));
    assert.equal(await userOf(as(one.token('root'))), 'one:root');
  });

  test('every algorithm, a list of audiences and a small clock skew are accepted', async () => {
    const keys = [...one.keys, ...['RS384', 'RS512', 'PS256', 'PS384', 'PS512'].map((alg) => ({ ...rsa, alg }))];
    for (const key of keys) {
      const token = one.token('ben', { aud: ['other', 'app'], nbf: now() + 30 }, key);
      assert.equal(await userOf(as(token)), 'one:ben', key.alg);
    }
    await userOf(as(signJwt(one.keys[0], one.claims('ben'), { kid: undefined, typ: 'at+jwt' })));
  });

  test('forged and invalid tokens are rejected, and create no account', async () => {
    const [key, foreign] = [one.keys[0], makeKey('ES256')];
    const claims = one.claims('mallory');
    const [head, , signature] = one.token('ben').split('.');
    const byMac = (alg: string, kid: string, secret: string | Buffer) => {
      const signed = `${encode({ alg, kid })}.${encode(claims)}`;
      return `${signed}.${createHmac(`sha${alg.slice(2)}`, secret)
        .update(signed)
        .digest('base64url')}`;
    };
    const pem = rsa.publicKey.export({ format: 'pem', type: 'spki' });
    const hostile: Record<string, string> = {
      'no signature': `${encode({ alg: 'none' })}.${encode(claims)}.`,
      'none, with a signature': signJwt(key, claims, { alg: 'none' }),
      'the public key as a secret': byMac('HS256', rsa.kid, pem),
      'the public key as an HS512 secret': byMac('HS512', rsa.kid, pem),
      'a published secret': byMac('HS512', 'shared', 'secret'),
      'another payload': `${head}.${encode(claims)}.${signature}`,
      'a signature of zeros': `${head}.${encode(claims)}.${Buffer.alloc(64).toString('base64url')}`,
      'another key with a known key id': signJwt({ ...foreign, kid: key.kid }, claims),
      'an embedded key': signJwt(foreign, claims, { jwk: publicJwk(foreign), kid: undefined }),
      'the key of another provider': signJwt(two.keys[0], claims, { jku: `${new URL(two.issuer).origin}/keys` }),
      'a key of another type': signJwt(rsa, claims, { kid: key.kid }),
      'a short key': signJwt(weak, claims),
      'a key for encryption': signJwt(forEncryption, claims),
      'a key for another algorithm': signJwt(forPss, claims),
      crit: signJwt(key, claims, { crit: ['exp'] }),
      'a logout token': signJwt(key, claims, { typ: 'logout+jwt' }),
      'an event': one.token('mallory', { events: {} }),
      'a duplicate claim': signJwt(key, JSON.stringify(claims).replace('{', '{"\\u0073ub":"ben",')),
      'four parts': `${one.token('mallory')}.${signature}`,
      'too long': one.token('mallory', { filler: 'x'.repeat(8192) }),
      'our own issuer': one.token('root', { iss: 'kalamdb', role: 'system', token_type: 'access' }),
    };
    const wrong = {
      iss: [undefined, `${one.issuer}x`, `${one.issuer}/`, [one.issuer]],
      aud: [undefined, 'other', 'application', [], ['other'], { app: 1 }, [['app']]],
      exp: [undefined, null, `${now() + 600}`, 1e300],
      nbf: [now() + 600],
      iat: [now() + 600],
      sub: [undefined, '', 7, 'ben\0', 'x'.repeat(256)],
    };
    for (const [name, values] of Object.entries(wrong)) {
      values.forEach((value, i) => (hostile[`${name} ${i}`] = one.token('mallory', { [name]: value })));
    }
    const accounts = await root.value('SELECT count(*) FROM system.users');
    for (const [label, token] of Object.entries(hostile)) {
      const { http, error } = await as(token).sql('SELECT 1');
      assert.deepEqual([http, error?.code], [401, 'INVALID_CREDENTIALS'], label);
    }
    await as(one.token('mallory', { exp: now() - 120 })).fail('SELECT 1', 'TOKEN_EXPIRED');
    await denied(as(one.token('mallory', { aud: 'other' })), /oauth\.providers\.one\.audience/);
    await denied(as(two.token('mallory')), /authorized_parties/);
    await denied(as(two.token('mallory', { azp: 'https://evil.example' })), /authorized_parties/);
    assert.equal(await root.value('SELECT count(*) FROM system.users'), accounts);
  });

  test('only the issuer of an account can log in to it, and no provider can log in to a local account', async () => {
    const [first, local, bare] = [randomUUID(), randomUUID(), randomUUID()];
    await userOf(as(one.token(first)));
    await server.createUser(local);
    await server.createUser('one:carol', 'dba');
    await root.ok(`CREATE USER '${bare}' WITH OAUTH`);
    for (const client of [ofTwo(first), ofTwo(local), ofTwo(bare), as(one.token('carol'))]) {
      await denied(client, /does not belong to this provider/);
    }
    assert.equal((await postAuth(server, 'login', { user: first, password: '' })).http, 401);
    for (const old of ['', " OLD PASSWORD ''"]) {
      await as(one.token(first)).fail(`ALTER USER CURRENT_USER SET PASSWORD 'Long-Enough-7!'${old}`);
    }
  });

  test('an administrator can create accounts in advance and change their roles', async () => {
    await root.ok(`CREATE USER 'one:boss' WITH OAUTH '{"issuer": "${one.issuer}"}' ROLE dba`);
    const boss = as(one.token('boss'));
    await boss.ok('SELECT * FROM system.users');
    await root.ok("ALTER USER 'one:boss' SET ROLE user");
    await boss.fail('SELECT * FROM system.users', 'PERMISSION_DENIED');
  });

  test('a dropped user cannot log in, even after erasure', async () => {
    const dave = as(one.token('dave'));
    const socket = await Socket.open(dave);
    await root.ok("DROP USER 'one:dave'");
    await denied(dave, /was dropped/);
    assert.equal((await socket.waitClosed()).code, 1008);
    await root.ok("RESTORE USER 'one:dave'");
    await userOf(dave);
    await root.ok("DROP USER 'one:dave' IMMEDIATELY");
    await eventually(() => denied(dave, /does not exist/));
    assert.deepEqual(await root.rows("SELECT 1 FROM system.users WHERE user_id = 'one:dave'"), []);
  });

  test('logout revokes only the token that was used', async () => {
    const [phone, laptop] = [as(one.token('erin', { jti: '1' })), as(one.token('erin', { jti: '2' }))];
    await userOf(phone);
    assert.equal((await phone.post('/v1/api/auth/logout', '')).status, 200);
    await denied(phone, /revoked by a logout/);
    await userOf(laptop);
    assert.equal((await laptop.post('/v1/api/auth/refresh', '')).status, 401);
  });

  test('WebSocket: messages wait for account creation, and the connection expires with its latest token', async () => {
    const [short, prolonged] = await Promise.all(['fay', 'gus'].map((sub) => follow(as(one.token(sub)))));
    for (const socket of [short, prolonged]) {
      assert.deepEqual(
        (await socket.take(2)).map((m) => m.type),
        ['auth_success', 'subscription_ack'],
      );
    }
    const exp = now() + 3;
    short.send({ type: 'authenticate', method: 'jwt', token: one.token('fay', { exp }) });
    prolonged.send({ type: 'authenticate', method: 'jwt', token: one.token('gus', { exp }) });
    prolonged.send({ type: 'authenticate', method: 'jwt', token: one.token('gus') });
    assert.deepEqual(await short.waitClosed(), { code: 1008, reason: 'Token expired' });
    await as(one.token('gus')).ok('INSERT INTO app.notes VALUES (1)');
    await prolonged.find((m) => m.type === 'change');
    prolonged.send({ type: 'authenticate', method: 'jwt', token: one.token('another user') });
    assert.equal((await prolonged.waitClosed()).code, 1008);
    const wrong = await follow(as(one.token('fay', { aud: 'other' })));
    assert.match(JSON.stringify(await wrong.find((m) => m.type === 'auth_error')), /not intended for this server/);
  });

  test("policies can use the token's claims and the user id", async () => {
    await root.all(`CREATE TABLE app.plans (id BIGINT PRIMARY KEY, team TEXT, owner UUID) WITH (TYPE = 'SHARED');
      ALTER TABLE app.plans ENABLE ROW LEVEL SECURITY;
      CREATE POLICY of_team ON app.plans FOR SELECT
        USING (team = auth.jwt() -> 'org' ->> 'team' OR owner = auth.uid())`);
    const id = randomUUID();
    await root.ok("INSERT INTO app.plans VALUES (1, 'red', NULL), (2, 'blue', NULL), (3, NULL, $1)", [id]);
    const claims = one.claims(id, { org: { team: 'red' }, filler: 'x'.repeat(5000) });
    const [red, blue] = [as(signJwt(one.keys[0], claims)), as(one.token(id, { org: { team: 'blue' } }))];
    const plans = 'SELECT id::int FROM app.plans ORDER BY id';
    assert.deepEqual(JSON.parse((await red.value('SELECT auth.jwt()::text')) as string), claims);
    assert.deepEqual(
      [await red.rows(plans), await blue.rows(plans)],
      [
        [[1], [3]],
        [[2], [3]],
      ],
    );
    await as(one.token('no uuid')).fail(plans, undefined, /use current_user_id\(\)/);
    const socket = await Socket.open(blue);
    socket.subscribe('plans', 'SELECT id, team FROM app.plans', {});
    const first = JSON.stringify(await socket.find((m) => m.type === 'initial_data_batch'));
    assert.deepEqual([first.includes('blue'), first.includes('"red"')], [true, false], first);
    await socket.close();
  });

  test('system.settings lists the providers', async () => {
    assert.equal(
      await root.value("SELECT value FROM system.settings WHERE name = 'oauth.providers.no_2.issuer'"),
      two.issuer,
    );
  });
});

describe('keys and providers', { concurrency: true }, () => {
  test('an unknown key id triggers a rate-limited key fetch', { singleGroup: 'server internals' }, async () => {
    const provider = await FakeProvider.start();
    const config = provider.settings('p', { client_id: 'app', audience: [] });
    await using clock = await startWithStoppedClock({ config });
    const { server } = clock;
    await userOf(tokenClient(server, provider.token('ada')));
    await denied(tokenClient(server, provider.token('ada', { aud: 'other' })));
    provider.keys.unshift(makeKey('ES256'));
    await userOf(tokenClient(server, provider.token('ada')));
    await Promise.all(
      Array.from({ length: 60 }, () =>
        denied(
          tokenClient(server, provider.token('ada', {}, makeKey('ES256'))),
          /not signed with any key of provider p/,
        ),
      ),
    );
    assert.ok(provider.keyFetches <= 5, `${provider.keyFetches} fetches`);
  });

  test('cached keys survive a provider outage, and are dropped when the provider withdraws them', async () => {
    const provider = await FakeProvider.start();
    await withServer({ ...provider.settings('p'), 'oauth.key_refresh_secs': 1 }, async (server) => {
      const ada = tokenClient(server, provider.token('ada'));
      await userOf(ada);
      provider.intercept = (_, res) => Boolean(res.writeHead(500).end());
      await eventually(() => assert.match(server.log(), /provider p: could not fetch keys.*status 500/));
      await userOf(tokenClient(server, provider.token('ben')));
      await userOf(ada);
      provider.keys = [makeKey('ES256')];
      provider.intercept = undefined;
      await eventually(() => denied(ada));
    });
  });

  test('a misbehaving provider causes a 503 for its own users and does not affect others', {
    list: 'test-long',
  }, async () => {
    const good = await FakeProvider.start();
    const trouble: Record<string, [Partial<FakeProvider>, RegExp]> = {
      silent: [{ intercept: () => true }, /the request timed out/],
      huge: [{ intercept: (_, res) => Boolean(res.end(' '.repeat(1 << 20))) }, /response exceeds the limit/],
      html: [{ intercept: (_, res) => Boolean(res.end('<html>')) }, /not a JSON object/],
      moved: [
        { intercept: (req, res) => Boolean(res.writeHead(302, { location: good.issuer + req.url }).end()) },
        /redirects are not followed/,
      ],
      liar: [{ discovery: { issuer: good.issuer } }, /"issuer" .* does not match/],
      plain: [{ discovery: { jwks_uri: 'http://localhost:80@example.org/keys' } }, /must be an https/],
      file: [{ discovery: { jwks_uri: 'file:///etc/passwd' } }, /must be an https/],
      dead: [{ issuer: `http://127.0.0.1:${await freePort()}` }, /connect/],
    };
    const all = await Promise.all(
      Object.entries(trouble).map(async ([name, [overrides, logged]]) => ({
        name,
        logged,
        provider: Object.assign(await FakeProvider.start(), overrides),
      })),
    );
    const config = Object.assign(good.settings('good'), ...all.map(({ name, provider }) => provider.settings(name)));
    await withServer(config, async (server) => {
      let isDone = false;
      const pending = all.map(({ provider }) => tokenClient(server, provider.token('ada')).sql('SELECT 1'));
      void pending[0].then(() => (isDone = true));
      (await follow(tokenClient(server, all[0].provider.token('gone')))).ws.terminate();
      await userOf(tokenClient(server, good.token('ada')));
      assert.equal(isDone, false);
      for (const [i, { name, logged }] of all.entries()) {
        const { http, error } = await pending[i];
        assert.deepEqual([http, error?.message.includes(`provider ${name} cannot be reached`)], [503, true], name);
        assert.match(
          server
            .log()
            .split('\n')
            .find((line) => line.includes(`provider ${name}:`)) ?? '',
          logged,
        );
      }
      const socket = await follow(tokenClient(server, all[1].provider.token('ada')));
      assert.equal((await socket.waitClosed()).code, 1013);
    });
  });

  test('a provider that hangs does not delay shutdown', { singleGroup: 'server internals' }, async () => {
    const provider = Object.assign(await FakeProvider.start(), { intercept: () => true });
    await withServer(provider.settings('p'), async (server) => {
      const socket = await follow(tokenClient(server, provider.token('ada')));
      await server.root().ok('SELECT 1');
      await server.stop();
      assert.ok([1001, 1013].includes((await socket.waitClosed()).code));
      assert.doesNotMatch(server.log(), /the request timed out/);
    });
  });

  test("jwks_uri skips discovery, Google's issuer needs no scheme, and auto_provision can be disabled", async () => {
    const provider = await FakeProvider.start();
    const issuer = 'https://accounts.google.com';
    const settings = provider.settings('google', { issuer, jwks_uri: `${provider.issuer}/keys` });
    await withServer({ ...settings, 'oauth.auto_provision': false }, async (server) => {
      const ada = tokenClient(server, provider.token('1', { iss: 'accounts.google.com' }));
      await denied(ada, /"google:1" does not exist/);
      await server.root().ok(`CREATE USER 'google:1' WITH OAUTH '{"issuer": "${issuer}"}'`);
      await userOf(ada);
      server.configure({ 'oauth.providers.google.enabled': false });
      await server.restart();
      await denied(ada);
    });
  });

  test('the settings of docs/guides/identity-providers.md start a server', async () => {
    const page = readFileSync(new URL('../../../docs/guides/identity-providers.md', import.meta.url), 'utf8');
    const config = Object.fromEntries(
      [...page.matchAll(/^```toml\n\[(.+)\]\n([^`]+)/gm)].flatMap(([, table, lines]) =>
        [...lines.matchAll(/^(\w+) = ([^#\n]+)/gm)].map(([, key, value]) => [`${table}.${key}`, JSON.parse(value)]),
      ),
    );
    const server = await Server.start({ config, env: { https_proxy: `http://127.0.0.1:${await freePort()}` } });
    await eventually(() => assert.equal(server.log().match(/could not fetch keys.*127\.0\.0\.1/g)?.length, 10));
    await server.stop();
  });

  test('the server does not start with unsafe provider settings', async () => {
    const p = 'oauth.providers.p';
    const wrong: [Config, RegExp][] = [
      [{ [`${p}.issuer`]: 'https://id.example' }, /p\.audience or client_id is required/],
      [{ [`${p}.issuer`]: 'http://id.example', [`${p}.client_id`]: 'a' }, /p\.issuer must be an https/],
      [{ 'oauth.providers.Pp.issuer': 'https://id.example' }, /lowercase letters/],
      [{ [`${p}.isuer`]: 'https://id.example' }, /unknown key oauth\.providers\.p\.isuer/],
    ];
    await Promise.all(wrong.map(([config, reason]) => assert.rejects(Server.start({ config }), reason)));
  });
});

test('in a cluster, any node can create the account, and it is created once', { list: 'test-long' }, async () => {
  const provider = await FakeProvider.start();
  const nodes = await startCluster({
    each: (id) => ({ config: provider.settings('p', { audience: id === 3 ? ['app', 'more'] : ['app'] }) }),
  });
  try {
    const leader = await findLeader(nodes);
    const [first, second] = nodes.filter((node) => node !== leader);
    await leader.root().all(NOTES);
    await eventually(async () =>
      assert.equal(
        await nodes[0].root().value('SELECT settings_differ FROM system.cluster WHERE node_id = 3'),
        'oauth.providers',
      ),
    );
    const ada = provider.token('ada');
    await Promise.all(nodes.map((node, id) => tokenClient(node, ada).ok('INSERT INTO app.notes VALUES ($1)', [id])));
    assert.deepEqual(await leader.root().rows("SELECT action FROM system.audit_log WHERE target = 'user:p:ada'"), [
      ['CREATE_USER'],
    ]);

    const headers = { authorization: `Bearer ${provider.token('ben')}` };
    assert.equal((await fetch(`${first.url}/v1/api/auth/me`, { headers })).status, 200);
    await (await Socket.open(tokenClient(first, provider.token('by header')))).close();
    const socket = await follow(tokenClient(first, provider.token('carol')));
    await socket.find((m) => m.type === 'subscription_ack');
    await tokenClient(second, provider.token('carol')).ok('INSERT INTO app.notes VALUES (1)');
    await socket.find((m) => m.type === 'change');
    await leader.root().ok("DROP USER 'p:carol'");
    await denied(tokenClient(second, provider.token('carol'))); // the follower may receive the drop only now
    await denied(tokenClient(second, provider.token('carol')), /was dropped/);
    assert.equal((await socket.waitClosed()).code, 1008);
    await tokenClient(first, ada).post('/v1/api/auth/logout', '');
    await denied(tokenClient(second, ada)); // a follower may receive the logout only during this request
    await denied(tokenClient(second, ada), /revoked by a logout/);

    await leader.stop();
    assert.equal(await eventually(() => userOf(tokenClient(first, provider.token('dave')))), 'p:dave');
    await assertSameData([first, second]);
  } finally {
    await Promise.all(nodes.map((node) => node.stop()));
  }
});
