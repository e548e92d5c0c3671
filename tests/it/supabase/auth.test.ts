// Tests passwords, sessions and the administration of accounts through Supabase's unmodified client.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { runJob } from '../lib/jobs.js';
import { tokenClient } from '../lib/providers.js';
import { makeTempDir, Server } from '../lib/server.js';
import { authOk } from '../lib/signup.js';
import { connect, publishableKey, secretKey } from '../lib/supabase.js';
import { authConfig, deployments, fails, newPassword, ok, password } from '../lib/supabase_auth.js';
import { describe, longIf, test } from '../lib/test.js';

const config = { ...authConfig, 'auth.confirm_email': false };

async function logIn(server: Server, email: string, secret = password) {
  const { auth } = connect(server);
  return { auth, ...(await ok(auth.signInWithPassword({ email, password: secret }))).session };
}

async function refreshStatus(server: Server, refresh_token: string): Promise<number> {
  const request = { method: 'POST', headers: { apikey: publishableKey }, body: JSON.stringify({ refresh_token }) };
  return (await fetch(`${server.url}/auth/v1/token?grant_type=refresh_token`, request)).status;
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

    test('a user signs up, refreshes and changes the metadata', async () => {
      const { auth } = connect(server);
      const email = 'ann@example.org';
      const { user } = await ok(auth.signUp({ email, password, options: { data: { name: 'Ann', old: 1 } } }));
      assert.deepEqual([user!.email, user!.identities![0].provider], [email, 'email']);
      assert.equal(await server.root().value('SELECT email FROM auth.users WHERE id = $1', [user!.id]), email);

      const data = { name: 'Ann', bio: 'x'.repeat(4000) };
      assert.deepEqual((await ok(auth.updateUser({ data: { bio: data.bio, old: null } }))).user.user_metadata, data);
      await fails(auth.updateUser({ data: { more: data.bio }, password: newPassword }), 400, 'validation_failed');
      await logIn(server, email);
      await ok(
        connect(server, secretKey).auth.admin.updateUserById(user!.id, { app_metadata: { a: 'x'.repeat(3000) } }),
      );

      const { session } = await ok(auth.refreshSession());
      const { claims } = (await ok(auth.getClaims()))!;
      assert.deepEqual([claims.role, claims.aud, claims.user_metadata], ['authenticated', 'authenticated', data]);
      const shown = JSON.parse(
        String(await tokenClient(server, session!.access_token).value('SELECT auth.jwt()::text')),
      );
      for (const key of ['sub', 'role', 'aud', 'email', 'is_anonymous', 'session_id', 'exp', 'app_metadata']) {
        assert.notEqual(claims[key], undefined, key);
        assert.deepEqual(shown[key], claims[key], key);
      }
    });

    test('errors have the codes that clients expect', async () => {
      const { auth } = connect(server);
      const email = 'ben@example.org';
      await fails(auth.signUp({ email, password: 'x' }), 422, 'weak_password');
      const weak = { x: 'length', ['x'.repeat(73)]: 'length', password: 'pwned', 'SCRAM-SHA-256$hashed': 'characters' };
      for (const [candidate, reason] of Object.entries(weak)) {
        const { error } = await auth.signUp({ email, password: candidate });
        assert.deepEqual((error as { reasons?: string[] } | null)?.reasons, [reason]);
      }
      await ok(auth.signUp({ email, password }));
      await fails(auth.signUp({ email, password }), 422, 'user_already_exists');
      await fails(auth.signInWithPassword({ email, password: newPassword }), 400, 'invalid_credentials');
      await fails(
        auth.signInWithPassword({ email: `b@${'long.'.repeat(40)}org`, password }),
        400,
        'invalid_credentials',
      );
      await fails(auth.getUser('invalid'), 401, 'bad_jwt');
      await fails(auth.getUser(secretKey), 401, 'no_authorization');
      await fails(connect(server, 'wrong').auth.signInAnonymously(), 401, 'no_authorization');
      await fails(auth.signUp({ phone: '+15550100', password }), 400, 'validation_failed');
      await fails(auth.signInAnonymously({ options: { captchaToken: 'x' } }), 400, 'validation_failed');
      await fails(auth.signInWithOtp({ email }), 400, 'validation_failed');
      await fails(auth.mfa.enroll({ factorType: 'totp' }), 400, 'validation_failed');
      await fails(auth.resetPasswordForEmail(email), 400, 'validation_failed'); // supabase.url is missing
    });

    test('incomplete and malformed bodies are rejected', async () => {
      const grants = ['password', 'refresh_token', 'pkce', 'id_token', 'x'].map((type) => `token?grant_type=${type}`);
      for (const path of [...grants, '', 'otp', 'recover', 'resend', 'verify', 'callback', 'logout', 'admin/users']) {
        for (const body of ['{}', '[', '{"email": 1}', '{"type": "recovery"}']) {
          const reply = await fetch(`${server.url}/auth/v1/${path}`, {
            method: 'POST',
            headers: { apikey: secretKey },
            body,
          });
          assert.match(await reply.text(), /^\{"code":4\d\d,"error_code":"\w+","msg":".+"\}$/, path + body);
        }
      }
    });

    test('a new password ends only the other sessions', async () => {
      const { auth } = connect(server);
      const email = 'cem@example.org';
      const { user } = await ok(auth.signInAnonymously());
      assert.deepEqual([user!.is_anonymous, user!.identities], [true, []]);
      await ok(auth.updateUser({ email, password }));
      const other = await logIn(server, email);
      assert.deepEqual([other.user.id, other.user.is_anonymous], [user!.id, false]);

      await ok(other.auth.getUser());
      await ok(auth.updateUser({ password: newPassword }));
      await fails(other.auth.getUser(), 401, 'bad_jwt');
      await fails(other.auth.refreshSession(), 400, 'refresh_token_not_found');
      await ok(auth.getUser());
      await ok(auth.refreshSession());
      await logIn(server, email, newPassword);
      await server.root().ok(`ALTER USER '${user!.id}' SET PASSWORD '${password}'`);
      await fails(auth.getUser(), 401, 'bad_jwt');
    });

    test('a logout ends the sessions of its scope', async () => {
      const email = 'dan@example.org';
      await ok(connect(server).auth.signUp({ email, password }));
      for (const [scope, ...expected] of [
        ['local', false, true],
        ['others', true, false],
        ['global', false, false],
      ] as const) {
        const sessions = [await logIn(server, email), await logIn(server, email)];
        await ok(sessions[0].auth.signOut({ scope }));
        for (const [i, { auth, access_token, refresh_token }] of sessions.entries()) {
          assert.equal((await auth.getUser(access_token)).error === null, expected[i], scope);
          assert.equal(await refreshStatus(server, refresh_token), expected[i] ? 200 : 400, scope);
        }
      }
    });

    test('the secret key manages accounts', async () => {
      const { admin } = connect(server, secretKey).auth;
      const email = 'eva@example.org';
      const { id } = (await ok(admin.createUser({ email, password, app_metadata: { plan: 'pro', old: 1 } }))).user;
      await fails(admin.createUser({ email }), 422, 'email_exists');
      await fails(admin.createUser({ id, email: 'other@example.org' }), 422, 'email_exists');
      const eva = await logIn(server, email);
      await fails(eva.auth.admin.listUsers(), 403, 'not_admin');
      await fails(admin.updateUserById(id, { ban_duration: '1h' }), 400, 'validation_failed');
      await fails(admin.updateUserById(id, { app_metadata: { a: 'x'.repeat(3500) } }), 400, 'validation_failed');
      await fails(admin.updateUserById(id, { role: 'dba' }), 400, 'validation_failed');

      await ok(admin.updateUserById(id, { email: `new.${email}`, password: newPassword, app_metadata: { old: null } }));
      await fails(eva.auth.getUser(), 401, 'bad_jwt');
      const { user } = await logIn(server, `new.${email}`, newPassword);
      assert.deepEqual(user.app_metadata, { plan: 'pro', provider: 'email', providers: ['email'] });

      await ok(admin.createUser({ email: 'newest@example.org' }));
      const page = await ok(admin.listUsers({ page: 2, perPage: 1 }));
      assert.deepEqual([page.users, page.total], [[user], (await ok(admin.listUsers())).users.length]);
      await fails(admin.deleteUser(id, true), 400, 'validation_failed');
      await ok(admin.deleteUser(id));
      await fails(admin.getUserById(id), 404, 'user_not_found');
    });

    test('accounts with another role or without a UUID are rejected', async () => {
      const { auth } = connect(server, secretKey);
      const boss = randomUUID();
      for (const [id, role] of [
        [boss, 'dba'],
        ['plain', 'user'],
      ]) {
        const email = `${role}@example.org`;
        await server.root().ok(`CREATE USER '${id}' WITH PASSWORD '${password}' ROLE ${role} EMAIL '${email}'`);
        await fails(auth.signInWithPassword({ email, password }), 400, 'invalid_credentials');
        assert.equal(
          await refreshStatus(server, (await authOk(server, 'login', { email, password })).refresh_token),
          400,
        );
        assert.ok((await ok(auth.admin.listUsers())).users.every((user) => user.id !== id));
      }
      await fails(auth.admin.updateUserById(boss, { password }), 404, 'user_not_found');
      await fails(auth.admin.deleteUser(boss), 404, 'user_not_found');
    });
  });
}

test('enabling the API fills auth.users, and sessions last for session_days', async (t) => {
  const clock = adjustableClock();
  const email = 'ann@example.org';
  const disabled = await Server.start({ config: { ...config, 'supabase.enabled': false } });
  await authOk(disabled, 'signup', { email, password });
  assert.equal((await fetch(`${disabled.url}/auth/v1/user`)).status, 404);
  await disabled.stop();
  const server = await Server.start({
    dir: disabled.dir,
    env: clock.env,
    config,
  });
  t.after(() => server.stop());
  assert.equal(await server.root().value('SELECT email FROM auth.users'), email);

  const [active, unused, ended] = [await logIn(server, email), await logIn(server, email), await logIn(server, email)];
  await ok(ended.auth.signOut({ scope: 'local' }));
  const guest = connect(server).auth;
  await ok(guest.signInAnonymously());
  clock.set(89 * 24);
  await ok(guest.refreshSession());
  await ok(guest.updateUser({ email: 'guest@example.org' }));
  await ok(guest.updateUser({ password })); // without a password, it could not have logged in again
  await ok((await logIn(server, email)).auth.signOut({ scope: 'local' })); // purges expired revocations
  assert.equal(await refreshStatus(server, ended.refresh_token), 400);
  await ok(active.auth.refreshSession());
  await fails(active.auth.updateUser({ password: newPassword }), 400, 'reauthentication_needed');
  await fails(active.auth.updateUser({ email: 'thief@example.org' }), 400, 'reauthentication_needed');
  clock.set(91 * 24);
  await ok(active.auth.refreshSession());
  assert.equal(await refreshStatus(server, unused.refresh_token), 400);
});

test('auth.session_days replaces the default lifetime, also for guests', async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env, config: { ...config, 'auth.session_days': 40 } });
  t.after(() => server.stop());
  const createGuest = async () => (await ok(connect(server).auth.signInAnonymously())).session!.refresh_token;
  const [early, late] = [await createGuest(), await createGuest()];
  clock.set(39 * 24);
  assert.equal(await refreshStatus(server, early), 200);
  clock.set(41 * 24);
  assert.equal(await refreshStatus(server, late), 400);
});

test('a rate limit or a missing leader makes a refresh return 503', { list: 'test-long' }, async (t) => {
  const nodes = await deployments['a follower']({ ...config, 'rate_limit.max_auth_requests_per_ip_per_sec': 2 });
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  const { refresh_token } = (await ok(connect(nodes[0]).auth.signInAnonymously())).session!;
  const statuses = await Promise.all(Array.from({ length: 30 }, () => refreshStatus(nodes[0], refresh_token)));
  assert.deepEqual([...new Set(statuses)].sort(), [200, 503]);
  await Promise.all(nodes.slice(1).map((node) => node.kill()));
  assert.equal(await refreshStatus(nodes[0], refresh_token), 503);
});

test('a backup restores onto a new server that has created its own auth.users', { list: 'test-long' }, async (t) => {
  const options = { config: { ...config, 'storage.backups_path': makeTempDir() } };
  const [source, target] = [await Server.start(options), await Server.start(options)];
  t.after(() => Promise.all([source.stop(), target.stop()]));
  const [email, data] = ['ann@example.org', { name: 'Ann' }];
  await ok(connect(source).auth.signUp({ email, password, options: { data } }));
  await runJob(source.root(), "BACKUP DATABASE TO 'all'");
  await runJob(target.root(), "RESTORE DATABASE FROM 'all'");
  assert.deepEqual((await logIn(target, email)).user.user_metadata, data);
});
