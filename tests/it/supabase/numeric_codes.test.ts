// Tests the numeric codes in emails, and the limits on guessing them, through Supabase's unmodified clients.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { runJob } from '../lib/jobs.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authOk, mailsTo } from '../lib/signup.js';
import { connect, publishableKey } from '../lib/supabase.js';
import { deployments, fails, lastLink, newPassword, ok, password } from '../lib/supabase_auth.js';
import {
  codeOf,
  config as linkConfig,
  fragment,
  from,
  openPage,
  openMail,
  withCookies,
} from '../lib/supabase_links.js';
import { describe, longIf, test } from '../lib/test.js';

const config = { ...linkConfig, 'supabase.numeric_codes': true, 'security.trusted_proxy_ranges': ['127.0.0.1/32'] };
const scanner = '203.0.113.99';
const lastCode = async (server: Server, email: string) => (await mailsTo(server, email)).at(-1)!.code!;
const guess = (server: Server, email: string, token: string, type = 'email') =>
  connect(server).auth.verifyOtp({ type, email, token });
const isWrong = (...call: Parameters<typeof guess>) => fails(guess(...call), 403, 'otp_expired');
const isBlocked = (...call: Parameters<typeof guess>) => fails(guess(...call), 429, 'over_request_rate_limit');
const other = (code: string) => String((Number(code[0]) + 1) % 10) + code.slice(1);
const logIn = (server: Server, email: string) => connect(server).auth.signInWithPassword({ email, password });

/** Requests a magic link, and returns its code. */
async function request(server: Server, email: string, ip?: string): Promise<string> {
  await ok(withCookies(server, undefined, ip).signInWithOtp({ email }));
  return await lastCode(server, email);
}

async function create(server: Server, email: string, role = 'user'): Promise<string> {
  const id = randomUUID();
  await server.root().ok(`CREATE USER '${id}' WITH PASSWORD '${password}' ROLE ${role} EMAIL '${email}'`);
  return id;
}

for (const [name, start] of Object.entries(deployments)) {
  describe(name, { list: longIf(name !== 'one server') }, () => {
    let nodes: Server[];
    let server: Server;
    before(async () => {
      nodes = await start(config);
      [server] = nodes;
    });
    after(() => Promise.all(nodes.map((node) => node.stop())));

    test('a code works once, for its own address and type, and ends its link', async () => {
      const email = 'ann@example.org';
      await ok(withCookies(server).signUp({ email, password, options: { data: { name: 'Ann' } } }));
      const code = await lastCode(server, email);
      assert.match(code, /^\d{8}$/);
      await isWrong(server, 'other@example.org', code);
      await isWrong(server, email, code, 'recovery');
      await fails(guess(server, '', code), 400, 'validation_failed');
      await fails(guess(server, email, code, 'email_change'), 400, 'validation_failed');
      await fails(connect(server).auth.verifyOtp({ type: 'email', token_hash: code }), 403, 'otp_expired');
      const results = await Promise.all([1, 2, 3].map(() => guess(server, 'ANN@example.org', code, 'signup')));
      assert.deepEqual(
        results.flatMap(({ data }) => data.user?.user_metadata ?? []),
        [{ name: 'Ann' }],
      );
      assert.equal(fragment(await openMail(server, email)).error_code, 'otp_expired');
      await ok(logIn(server, email));

      await ok(connect(server).auth.resetPasswordForEmail(email));
      await ok(guess(server, email, await lastCode(server, email), 'recovery'));
      const scanned = await request(server, email);
      codeOf(await openMail(server, email));
      await ok(guess(server, email, scanned, 'magiclink'));
    });

    test('opening a link leaves its code valid, and both still work only once', async () => {
      const { auth } = connect(server);
      const [created, signedUp] = ['scanned-otp@example.org', 'scanned-signup@example.org'];
      for (const [email, type, send] of [
        [created, 'email', () => auth.signInWithOtp({ email: created })],
        [created, 'magiclink', () => auth.signInWithOtp({ email: created })],
        [created, 'recovery', () => auth.resetPasswordForEmail(created)],
        [signedUp, 'signup', () => auth.signUp({ email: signedUp, password })],
      ] as const) {
        assert.ifError((await send()).error);
        const { code, token } = (await mailsTo(server, email)).at(-1)!;
        const scanned = await ok(auth.getUser(fragment(await openMail(server, email, scanner)).access_token));
        assert.equal(fragment(await openMail(server, email)).error_code, 'otp_expired');
        await fails(auth.verifyOtp({ type, token_hash: token }), 403, 'otp_expired');
        assert.equal((await ok(guess(nodes.at(-1)!, email, code!, type))).user!.id, scanned.user.id);
        await isWrong(server, email, code!, type);
      }

      // The code came from the client of the sign-up, so it has proved the address, unlike the scanner.
      await ok(guess(server, signedUp, await request(server, signedUp)));
      await ok(logIn(server, signedUp));
    });

    test('whatever else ends a link also ends its code', async () => {
      const { auth } = connect(server);
      const changes = ['SET ROLE dba', 'NOLOGIN', `SET PASSWORD '${newPassword}'`, "SET EMAIL 'moved@example.org'"];
      for (const [i, change] of changes.entries()) {
        const email = `opened-${i}@example.org`;
        await ok(auth.signInWithOtp({ email }));
        const { user } = await ok(auth.getUser(fragment(await openMail(server, email, scanner)).access_token));
        const code = await lastCode(server, email);
        await server.root().ok(`ALTER USER '${user.id}' ${change}`);
        await isWrong(server, email, code);
      }

      const email = 'verified@example.org';
      await ok(auth.signInWithOtp({ email }));
      const [{ code, token }] = await mailsTo(server, email);
      await ok(auth.verifyOtp({ type: 'email', token_hash: token }));
      await isWrong(server, email, code!);
    });

    test("after a scanner has opened its link, a code still removes a stranger's password", async () => {
      for (const used of ['signup', 'magiclink']) {
        const email = `prepared-${used}@example.org`;
        const body = JSON.stringify({ email, password });
        const headers = { apikey: publishableKey, ...from('203.0.113.1') };
        assert.ok((await fetch(`${server.url}/auth/v1/signup`, { method: 'POST', headers, body })).ok);
        await openMail(server, email, scanner);
        await ok(connect(server).auth.signInWithOtp({ email })); // This request disputes the sign-up.
        await openPage(server, await lastLink(server, email));
        await ok(logIn(server, email));

        const [signup, magiclink] = await mailsTo(server, email);
        await ok(guess(server, email, (used === 'signup' ? signup : magiclink).code!, used));
        await fails(logIn(server, email), 400, 'invalid_credentials');
      }
    });

    test('other emails have no code', async () => {
      const [email, changed] = ['exists@example.org', 'changed@example.org'];
      const { auth } = connect(server);
      await create(server, email);
      await ok(auth.signUp({ email, password }));
      await authOk(server, 'recover', { email });
      await ok(auth.signInAnonymously());
      await ok(auth.updateUser({ email: changed }));
      const mails = [...(await mailsTo(server, email)), ...(await mailsTo(server, changed))];
      assert.deepEqual(
        mails.map(({ type, code }) => code ?? type),
        ['exists', 'reset', 'change'],
      );
    });

    test('a code neither overrides a dispute nor shares an account with a stranger', async () => {
      const [disputed, squatted] = ['disputed@example.org', 'squatted@example.org'];
      const stranger = withCookies(server, undefined, '203.0.113.1');
      await ok(withCookies(server).signUp({ email: disputed, password: newPassword }));
      await ok(stranger.signUp({ email: disputed, password, options: { data: { team: 'evil' } } }));
      assert.deepEqual((await ok(guess(server, disputed, await lastCode(server, disputed)))).user!.user_metadata, {});
      await fails(logIn(server, disputed), 400, 'invalid_credentials');

      await ok(stranger.signUp({ email: squatted, password }));
      await ok(guess(server, squatted, await lastCode(server, squatted)));
      await ok(logIn(server, squatted));
      await ok(guess(server, squatted, await request(server, squatted)));
      await fails(logIn(server, squatted), 400, 'invalid_credentials');
    });

    test('an email is marked if its code will remove the password', async () => {
      const email = 'traveler@example.org';
      await ok(withCookies(server, undefined, '203.0.113.7').signUp({ email, password }));
      await ok(guess(server, email, await lastCode(server, email)));
      await ok(withCookies(server, undefined, '203.0.113.8').resetPasswordForEmail(email));
      await ok(guess(server, email, await request(server, email)));
      await fails(logIn(server, email), 400, 'invalid_credentials');
      await request(server, email);
      assert.deepEqual(
        (await mailsTo(server, email)).map((mail) => mail.resets_credentials),
        [undefined, true, true, undefined],
      );
    });

    test('a code never opens an account that has changed or become privileged', async () => {
      for (const [i, change] of [
        'SET ROLE dba',
        'SET ROLE service',
        'NOLOGIN',
        `SET PASSWORD '${newPassword}'`,
      ].entries()) {
        const email = `changed-${i}@example.org`;
        const forNew = await request(server, email, '203.0.113.2');
        const id = await create(server, email);
        const login = await request(server, email, '203.0.113.3');
        await ok(connect(server).auth.resetPasswordForEmail(email));
        await server.root().ok(`ALTER USER '${id}' ${change}`);
        await isWrong(server, email, forNew);
        await isWrong(server, email, login);
        await isWrong(server, email, await lastCode(server, email), 'recovery');
      }
    });

    test("a request replaces only its own client's code, and an address has at most three", async () => {
      const email = 'three@example.org';
      await create(server, email);
      const codes = [];
      for (const client of [11, 12, 13, 14, 12]) {
        codes.push(await request(server, email, `203.0.113.${client}`));
      }
      assert.equal(codes[3], undefined);
      await isWrong(server, email, codes[1]);
      await ok(guess(server, email, codes[0]));
      for (const code of [await request(server, email, '203.0.113.14'), codes[2], codes[4]]) {
        await ok(guess(server, email, code));
      }
    });

    test('an address gets ten wrong guesses on all nodes, whether or not it has an account', async () => {
      const [member, unknown] = ['member@example.org', 'unknown@example.org'];
      await create(server, member);
      await ok(guess(server, member, await request(server, member))); // A right guess does not count.
      const code = await request(server, member);
      const responses = [];
      for (const email of [member, unknown]) {
        const guesses = Array.from({ length: 16 }, (_, i) =>
          guess(
            nodes[i % nodes.length],
            i % 2 ? email : email.toUpperCase(),
            other(code),
            i % 3 ? 'email' : 'recovery',
          ),
        );
        const errors = (await Promise.all(guesses)).map(({ error }) => `${error!.status} ${error!.message}`).sort();
        assert.deepEqual(
          errors.map((error) => error.slice(0, 3)),
          [...Array(10).fill('403'), ...Array(6).fill('429')],
        );
        responses.push(errors);
      }
      assert.deepEqual(responses[0], responses[1]);
      await isBlocked(server, member, code);
      await isBlocked(server, member, await request(server, member));
      const owner = withCookies(server);
      await ok(owner.signInWithOtp({ email: member }));
      await ok(owner.exchangeCodeForSession(codeOf(await openMail(server, member))));
    });
  });
}

test('codes expire, and guesses outlast right codes, crashes and erasures', async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ config, env: clock.env });
  t.after(() => server.stop());
  const email = 'ann@example.org';
  const id = await create(server, email);
  const expired = await request(server, email);
  clock.set(0.17);
  await isWrong(server, email, expired);

  clock.set(23);
  const code = await request(server, email);
  for (let i = 0; i < 7; i++) {
    await isWrong(server, email, other(code));
  }
  await server.kill();
  await server.restart();
  await ok(guess(server, email, code));
  const erased = await request(server, email);
  await server.root().ok(`DROP USER '${id}' IMMEDIATELY`);
  await eventually(async () => assert.deepEqual(await mailsTo(server, email), []));
  await isWrong(server, email, erased);
  await isWrong(server, email, erased);
  await isBlocked(server, email, erased);

  clock.set(24.2); // Only the first guess has expired.
  await isWrong(server, email, erased);
  await isBlocked(server, email, await request(server, email));
  clock.set(48.3);
  await ok(guess(server, email, await request(server, email)));
});

test('a backup has no codes, and a restore neither revives one nor resets the guesses', async (t) => {
  const [server, copy] = await Promise.all([Server.start({ config }), Server.start({ config })]);
  t.after(() => Promise.all([server.stop(), copy.stop()]));
  const [used, guessed] = ['used@example.org', 'guessed@example.org'];
  await Promise.all([create(server, used), create(server, guessed)]);
  const codes = [await request(server, used), await request(server, guessed)];
  await runJob(server.root(), "BACKUP DATABASE TO 'all'");
  await ok(guess(server, used, codes[0]));
  await Promise.all(Array.from({ length: 10 }, () => isWrong(server, guessed, other(codes[1]))));
  await runJob(server.root(), "RESTORE DATABASE FROM 'all'");
  await isWrong(server, used, codes[0]);
  await isBlocked(server, guessed, codes[1]);

  await runJob(server.root(), `BACKUP DATABASE TO '${copy.dir}/later'`);
  await runJob(copy.root(), "RESTORE DATABASE FROM 'later'");
  assert.deepEqual(await mailsTo(copy, guessed), []);
  await isWrong(copy, guessed, codes[1]);
});

test("each client gets a fiftieth of the database's guesses", async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ config: { ...config, 'supabase.numeric_code_digits': 6 }, env: clock.env });
  t.after(() => server.stop());
  const guessFrom = (ip: string, email: string, token = '000000') =>
    withCookies(server, undefined, ip).verifyOtp({ type: 'email', email, token });
  const email = 'ann@example.org';
  const attackers = [(_: number) => '198.51.100.1', (_: number) => '198.51.100.2', (i: number) => `2001:db8::${i + 1}`];
  for (const [n, ip] of attackers.entries()) {
    await ok(guessFrom(ip(0), email, await request(server, email))); // A right guess does not count.
    const results = await Promise.all(Array.from({ length: 25 }, (_, i) => guessFrom(ip(i), `u${n}-${i}@example.org`)));
    assert.deepEqual(results.map(({ error }) => error!.status).sort(), [...Array(20).fill(403), ...Array(5).fill(429)]);
  }

  // The count is stored, and rejected guesses do not count toward the victim's limit.
  await server.restart();
  const code = await request(server, email);
  for (let i = 0; i < 10; i++) {
    await fails(guessFrom('198.51.100.1', email, code), 429, 'over_request_rate_limit');
  }
  await ok(guessFrom('192.0.2.1', email, code));
  clock.set(24.1);
  await ok(guessFrom('198.51.100.1', email, await request(server, email)));
});

test('the database rejects all codes at its limit, and reports that', { list: 'test-long' }, async (t) => {
  const clock = adjustableClock();
  const settings = { ...config, 'supabase.numeric_code_digits': 6 };
  const server = await Server.start({ config: settings, env: clock.env });
  t.after(() => server.stop());
  const problems = () => server.root().rows("SELECT severity FROM system.problems WHERE problem = 'codes_blocked'");
  const { auth } = connect(server);
  const email = 'ann@example.org';
  const spray = async (first: number) => {
    for (let i = first; i < 999; i += 20) {
      await fails(auth.verifyOtp({ type: 'email', email: `u${i}@example.org`, token: '000000' }), 403, 'otp_expired');
    }
  };
  await Promise.all(Array.from({ length: 20 }, (_, i) => spray(i)));
  await ok(guess(server, email, await request(server, email)));
  assert.deepEqual(await problems(), []);

  const code = await request(server, email);
  assert.match(code, /^\d{6}$/);
  await isWrong(server, email, other(code));
  await server.restart();
  await isBlocked(server, email, code);
  assert.deepEqual(await problems(), [['warning']]);
  await ok(auth.signInWithOtp({ email }));
  await ok(auth.getUser(fragment(await openMail(server, email)).access_token));

  clock.set(24.1);
  assert.deepEqual(await problems(), []);
  await ok(guess(server, email, await request(server, email)));
});

test('codes and guesses survive a failover', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster({ config });
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  await eventually(() => leader.root().ok('SELECT id FROM auth.users'));
  const [guessed, kept] = ['guessed@example.org', 'kept@example.org'];
  const codes = [await request(leader, guessed), await request(leader, kept)];
  for (let i = 0; i < 10; i++) {
    await isWrong(nodes[i % 3], guessed, other(codes[0]));
  }
  await leader.kill();
  const next = await findLeader(nodes.filter((node) => node !== leader));
  await eventually(() => isBlocked(next, guessed, codes[0]));
  await ok(guess(next, kept, codes[1]));
});
