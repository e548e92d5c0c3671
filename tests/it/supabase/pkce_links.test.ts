// Tests PKCE links that a mail scanner opens first, or that other requests for the address dispute.
import assert from 'node:assert/strict';
import { createHash, randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { Server } from '../lib/server.js';
import { authFails, bearer, callAuth, lastToken, mailsTo } from '../lib/signup.js';
import { connect, publishableKey } from '../lib/supabase.js';
import { deployments, fails, lastLink, newPassword, ok, password } from '../lib/supabase_auth.js';
import { codeOf, config, fragment, open, openMail, withCookies } from '../lib/supabase_links.js';
import { describe, longIf, test } from '../lib/test.js';

const proxy = { 'security.trusted_proxy_ranges': ['127.0.0.1/32'] };
const scanner = '203.0.113.9';
const [own, evil] = [{ data: { name: 'Ann' } }, { data: { team: 'evil' } }];
const logIn = (server: Server, email: string, secret = password) =>
  connect(server).auth.signInWithPassword({ email, password: secret });
const account = (server: Server, email: string) =>
  server.root().rows(`SELECT auth_data LIKE '%"email_proved":%true%' FROM system.users WHERE email = $1`, [email]);
const isProved = async (server: Server, email: string) => (await account(server, email))[0][0] === true;
const assertEnded = async (server: Server, link: URL) =>
  assert.equal(fragment(await open(server, link)).error_code, 'otp_expired');

for (const [name, start] of Object.entries(deployments)) {
  describe(name, { list: longIf(name !== 'one server') }, () => {
    let nodes: Server[];
    let server: Server;
    let origin: Server; // Another group's copy of an account can lag after a link has been opened.
    before(async () => {
      nodes = await start({ ...config, ...proxy });
      [server, origin] = [nodes[0], nodes.at(-1)!];
    });
    after(() => Promise.all(nodes.map((node) => node.stop())));

    async function create(email: string): Promise<string> {
      const id = randomUUID();
      await server.root().ok(`CREATE USER '${id}' WITH PASSWORD '${password}' ROLE user EMAIL '${email}'`);
      return id;
    }

    /** Requests a link with PKCE. Returns it with a function that exchanges a code in the requester's browser. */
    async function request(kind: 'login' | 'recovery' | 'signup', email: string, options = {}, secret = password) {
      const jar = new Map<string, string>();
      const auth = withCookies(server, jar);
      const calls = {
        login: () => auth.signInWithOtp({ email, options }),
        recovery: () => auth.resetPasswordForEmail(email),
        signup: () => auth.signUp({ email, password: secret, options }),
      };
      const before = (await mailsTo(server, email)).length;
      assert.ifError((await calls[kind]()).error);
      assert.equal((await mailsTo(server, email)).length, before + 1);
      const exchange = (target: URL) => withCookies(nodes.at(-1)!, new Map(jar)).exchangeCodeForSession(codeOf(target));
      return { link: await lastLink(server, email), exchange };
    }

    test('a link for a login or recovery has no effect until one of its codes is exchanged', async () => {
      for (const kind of ['login', 'recovery'] as const) {
        const email = `scanned-${kind}@example.org`;
        await ok(connect(server).auth.signUp({ email, password }));
        await openMail(server, email, scanner); // The address is unproved, so the exchange discards the password.
        const { link, exchange } = await request(kind, email);
        const targets = [await open(server, link, scanner), await open(server, link), await open(server, link)];
        assert.ok(
          !Buffer.from(codeOf(targets[0]), 'base64url')
            .toString('hex')
            .includes(link.searchParams.get('token')!.slice(32)),
        );
        await ok(logIn(server, email));

        const results = await Promise.all(targets.map(exchange));
        const codes = results.map(({ error }) => error?.code ?? 'ok').sort();
        assert.deepEqual(codes, ['flow_state_not_found', 'flow_state_not_found', 'ok']);
        await fails(logIn(server, email), 400, 'invalid_credentials');
        await assertEnded(server, link);
      }

      const { link, exchange } = await request('login', 'new@example.org');
      await open(server, link, scanner);
      assert.deepEqual(await account(origin, 'new@example.org'), []);
      await ok(exchange(await open(server, link)));
    });

    test('verifyOtp and a change of the account end a link and its codes', async () => {
      const changes = [
        '',
        'NOLOGIN',
        'SET ROLE dba',
        `SET PASSWORD '${newPassword}'`,
        "SET EMAIL 'moved-$@example.org'",
      ];
      for (const kind of ['login', 'recovery', 'signup'] as const) {
        for (const [i, change] of changes.entries()) {
          const email = `ended-${kind}-${i}@example.org`;
          if (kind !== 'signup') {
            await create(email);
          }
          const { link, exchange } = await request(kind, email);
          const target = await open(server, link);
          if (change === '') {
            const type = kind === 'recovery' ? kind : 'email';
            await ok(connect(server).auth.verifyOtp({ type, token_hash: await lastToken(server, email) }));
          } else {
            const id = await origin.root().value('SELECT user_id FROM system.users WHERE email = $1', [email]);
            await origin.root().ok(`ALTER USER '${id}' ${change.replace('$', kind)}`);
          }
          await fails(exchange(target), 404, 'flow_state_not_found');
          await assertEnded(server, link);
        }
      }
    });

    test('an undisputed sign-up takes effect when first opened, and a later code proves it', async () => {
      const email = 'undisputed@example.org';
      const { link, exchange } = await request('signup', email, own);
      const first = await open(server, link, scanner);
      await ok(logIn(server, email));
      assert.equal(await isProved(origin, email), false);
      const token = await lastToken(server, email);
      await authFails(callAuth(server, 'confirm', { token, password: newPassword }), 400, 'invalid_token');

      await ok(connect(server).auth.signInWithOtp({ email })); // A stranger's request has no effect on the exchange.
      assert.deepEqual((await ok(exchange(await open(server, link, scanner)))).user.user_metadata, own.data);
      assert.equal(await isProved(origin, email), true);
      await ok(logIn(server, email));
      await fails(exchange(first), 404, 'flow_state_not_found');
      await assertEnded(server, link);
    });

    test("the token of a stranger's opened link never shares the account with the owner", async () => {
      const email = 'prepared@example.org';
      await ok(withCookies(server, undefined, '203.0.113.66').signUp({ email, password }));
      const token_hash = await lastToken(server, email);
      await openMail(server, email, scanner);
      const owner = connect(server).auth;
      await ok(owner.signUp({ email, password: newPassword }));
      await ok(owner.verifyOtp({ type: 'signup', token_hash }));
      await fails(logIn(server, email), 400, 'invalid_credentials');
    });

    test("the exchange of a disputed link gives the account its own request's metadata and password", async () => {
      const { auth } = connect(server);
      const disputes: Record<string, (email: string) => Promise<unknown>> = {
        unsent: (email) => ok(auth.signInWithOtp({ email, options: { shouldCreateUser: false } })),
        login: (email) => request('login', email, evil),
        signup: (email) => request('signup', email, evil, newPassword),
      };
      for (const [dispute, send] of Object.entries(disputes)) {
        for (const kind of ['login', 'signup'] as const) {
          const email = `disputed-${dispute}-${kind}@example.org`;
          await send(email);
          const { link, exchange } = await request(kind, email, own); // within a minute
          await send(email);
          for (const mail of await mailsTo(server, email)) {
            codeOf(await open(server, new URL(mail.link!), scanner));
          }
          assert.deepEqual(await account(origin, email), []);

          assert.deepEqual((await ok(exchange(await open(server, link)))).user.user_metadata, own.data);
          assert.equal(await isProved(origin, email), true);
          assert.equal((await logIn(server, email)).error === null, kind === 'signup');
          await fails(logIn(server, email, newPassword), 400, 'invalid_credentials');
        }
      }
    });

    test("a leaked code does not let a stranger's sign-up pass for the owner's", async () => {
      const email = 'leaked@example.org';
      const { auth } = connect(server);
      await ok(auth.signInWithOtp({ email, options: { shouldCreateUser: false } }));
      const { link, exchange } = await request('signup', email, own);
      const leaked = Buffer.from(codeOf(await open(server, link, scanner)), 'base64url').toString('latin1');
      // The challenge in a code follows its length, which is the character '+'.
      const code_challenge = /\+([\w-]{43})\0/.exec(leaked)![1];
      const body = JSON.stringify({ email, password: newPassword, code_challenge, code_challenge_method: 's256' });
      const init = { method: 'POST', headers: { apikey: publishableKey }, body };
      assert.equal((await fetch(`${server.url}/auth/v1/signup?redirect_to=myapp://login`, init)).status, 200);

      await fails(exchange(await openMail(server, email)), 400, 'bad_code_verifier');
      await ok(exchange(await open(server, link)));
      await fails(logIn(server, email, newPassword), 400, 'invalid_credentials');
    });

    test("without an exchange, the owner's sign-up after a stranger's works, but stays disputed", async () => {
      const { auth } = connect(server);
      const strangers = await request('signup', 'implicit@example.org', evil, newPassword);
      await ok(auth.signUp({ email: 'implicit@example.org', password, options: own }));
      const { access_token } = fragment(await openMail(server, 'implicit@example.org'));
      assert.deepEqual((await ok(auth.getUser(access_token))).user.user_metadata, {});
      await assertEnded(server, strangers.link);

      const email = 'verified@example.org';
      await request('signup', email, own);
      await request('signup', email, evil, newPassword);
      const { user } = await ok(auth.verifyOtp({ type: 'signup', token_hash: await lastToken(server, email) }));
      assert.deepEqual(user!.user_metadata, {});
      await fails(logIn(server, email, newPassword), 400, 'invalid_credentials');
    });

    test('a link for a new address takes effect when opened, or if it is disputed, when exchanged', async () => {
      const code_verifier = 'v'.repeat(43);
      const code_challenge = createHash('sha256').update(code_verifier).digest('base64url');
      const send = async (method: string, path: string, body: object, headers = {}) => {
        const init = { method, headers: { apikey: publishableKey, ...headers }, body: JSON.stringify(body) };
        const reply = await fetch(`${server.url}/auth/v1/${path}`, init);
        assert.equal(reply.status, 200, await reply.text());
      };
      for (const isDisputed of [false, true]) {
        const email = `change-${isDisputed}@example.org`;
        await create(`old-${email}`);
        const session = bearer((await ok(logIn(server, `old-${email}`))).session.access_token);
        await send('PUT', 'user', { email, code_challenge, code_challenge_method: 's256' }, session);
        const link = await lastLink(server, email);
        if (isDisputed) {
          await request('signup', email, evil, newPassword);
        }
        codeOf(await open(server, link, scanner));
        assert.equal((await account(origin, email)).length, isDisputed ? 0 : 1);
        await send('POST', 'token?grant_type=pkce', { auth_code: codeOf(await open(server, link)), code_verifier });
        assert.equal(await isProved(origin, email), true);
        await ok(logIn(server, email));
        await assertEnded(server, link);
      }
    });
  });
}

test("a resent link, or one that completes a dropped request, gives the owner no stranger's password", async (t) => {
  const clock = adjustableClock();
  const limits = { ...proxy, 'rate_limit.max_signups_per_ip_per_hour': 1 };
  const server = await Server.start({ config: { ...config, ...limits }, env: clock.env });
  t.after(() => server.stop());
  let clients = 0;
  const newClient = () => withCookies(server, undefined, `198.51.100.${++clients}`);
  const attack = (email: string) => ok(newClient().signUp({ email, password: newPassword, options: evil }));
  async function complete(owner: ReturnType<typeof newClient>, email: string) {
    const target = await openMail(server, email, `198.51.100.${clients}`);
    assert.deepEqual((await ok(owner.exchangeCodeForSession(codeOf(target)))).user.user_metadata, {});
    await fails(logIn(server, email, newPassword), 400, 'invalid_credentials');
  }

  const [flooded, resent] = ['flooded@example.org', 'resent@example.org'];
  for (let i = 0; i < 4; i++) {
    await attack(flooded);
  }
  const owner = newClient();
  await ok(owner.signUp({ email: flooded, password, options: own }));
  assert.equal((await mailsTo(server, flooded)).length, 1 + 3);
  await complete(owner, flooded);

  await attack(resent);
  await ok(newClient().signInWithOtp({ email: resent, options: { shouldCreateUser: false } }));
  clock.set(0.1);
  const resender = newClient();
  await ok(resender.resend({ type: 'signup', email: resent }));
  await complete(resender, resent);
});
