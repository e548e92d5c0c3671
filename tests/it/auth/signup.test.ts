// Tests accounts that users create by signing up, and accounts that a service account creates for them.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { filesWith } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { callAuth, bearer, clientOf, authOk, lastToken, mailsTo, authFails, type Session } from '../lib/signup.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const [password, another] = ['Long-Enough-7!', 'Another-One-8!'];
const open = { 'auth.allow_signup': true, 'auth.allow_anonymous': true };
const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/;
const NOTES = "CREATE TABLE default.notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')";

async function runJob(root: Client, sql: string): Promise<string> {
  const job = await awaitJob(root, jobOf(await root.message(sql))!);
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return JSON.stringify(job);
}

test('sign-up is disabled by default, and login by email address works', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const email = 'ann@example.org';
  await server.root().ok(`CREATE USER ann WITH PASSWORD '${password}' EMAIL 'Ann@Example.org'`);
  await authFails(callAuth(server, 'signup', { email: 'new@example.org', password }), 403, 'forbidden');
  await authFails(callAuth(server, 'anonymous'), 403, 'forbidden');
  await authFails(callAuth(server, 'recover', { email }), 403, 'forbidden');
  assert.deepEqual(await server.root().rows('SELECT user_id FROM system.users ORDER BY 1'), [['ann'], ['root']]);
  assert.equal((await authOk(server, 'login', { email: 'ANN@example.org', password })).user.id, 'ann');
  await authFails(callAuth(server, 'login', { email, password: another }), 401, 'unauthorized');
  await authFails(callAuth(server, 'login', { email: 'nobody@example.org', password }), 401, 'unauthorized');
  assert.equal((await callAuth(server, 'login', { email, user: 'ann', password })).http, 400);

  // Once the topic auth.mails exists, users that an administrator created can set their own passwords.
  await server.root().all(`CREATE NAMESPACE auth; CREATE TOPIC auth.mails; CREATE USER bob EMAIL 'bob@example.org'`);
  await authOk(server, 'recover', { email: 'bob@example.org' });
  await authOk(server, 'reset', { token: await lastToken(server, 'bob@example.org'), password });
  await server.login('bob');
});

describe('with email confirmation', () => {
  const clock = adjustableClock();
  let server: Server;
  let root: Client;
  let hours = 0;
  const advanceMinutes = (minutes: number) => clock.advanceTo((hours += minutes / 60), server);
  before(async () => {
    server = await Server.start({ config: open, env: clock.env });
    root = server.root();
    await root.ok(NOTES);
  });
  after(() => server.stop());

  async function signUp(email: string): Promise<Session> {
    await authOk(server, 'signup', { email, password });
    return await authOk(server, 'confirm', { token: await lastToken(server, email), password });
  }
  async function resetToken(email: string): Promise<string> {
    await authOk(server, 'recover', { email });
    return await lastToken(server, email);
  }

  test('an account exists once its email is confirmed, and the token survives a crash', async () => {
    const email = 'ann@example.org';
    assert.equal((await authOk(server, 'signup', { email: 'Ann@Example.ORG', password })).session, null);
    await authFails(callAuth(server, 'login', { email, password }), 401, 'unauthorized');
    await server.kill();
    await server.start();
    const [mail, ...more] = await mailsTo(server, email);
    assert.deepEqual([mail.type, more], ['confirm', []]);
    assert.match(mail.user_id, UUID);
    const forged = mail.token.slice(0, -1) + (mail.token.endsWith('0') ? '1' : '0');
    for (const token of [forged, mail.token.slice(0, 32), 'x'.repeat(64), '']) {
      await authFails(callAuth(server, 'confirm', { token, password }), 400, 'invalid_token');
    }
    await authFails(callAuth(server, 'reset', { token: mail.token, password }), 400, 'invalid_token');
    const responses = await Promise.all(
      [1, 2, 3, 4].map(() => callAuth(server, 'confirm', { token: mail.token, password })),
    );
    assert.deepEqual(responses.map(({ http }) => http).sort(), [200, 400, 400, 400]);
    const { user } = await authOk(server, 'login', { email, password });
    assert.deepEqual([user.id, user.role, user.email, user.is_anonymous], [mail.user_id, 'user', email, undefined]);
  });

  test("an attacker's sign-up neither blocks an address nor sets its password", async () => {
    const email = 'victim@example.org';
    await authOk(server, 'signup', { email, password: another });
    await authOk(server, 'signup', { email });
    const token = await lastToken(server, email);
    await advanceMinutes(2);
    await authOk(server, 'signup', { email, password: another });
    assert.equal((await callAuth(server, 'confirm', { token })).http, 400);
    await authFails(callAuth(server, 'confirm', { token, password: 'short' }), 400, 'weak_password');
    await authOk(server, 'confirm', { token, password });
    await authFails(
      callAuth(server, 'confirm', { token: await lastToken(server, email), password }),
      409,
      'user_exists',
    );
    await authFails(callAuth(server, 'login', { email, password: another }), 401, 'unauthorized');
    await authOk(server, 'login', { email, password });
  });

  test("opening a link never upgrades an attacker's anonymous account", async () => {
    const [attacker, owner] = [await authOk(server, 'anonymous'), await authOk(server, 'anonymous')];
    const tokenFor = async (email: string, { access_token }: Session) => {
      await authOk(server, 'signup', { email, password: another }, bearer(access_token));
      return await lastToken(server, email);
    };
    const confirm = async (token: string, headers?: object) =>
      (await authOk(server, 'confirm', { token, password }, headers)).user.id;
    const reject = async (token: string, headers?: object) =>
      assert.equal((await callAuth(server, 'confirm', { token, password }, headers)).error, 'wrong_device');
    await reject(await tokenFor('gus@example.org', attacker));
    await authOk(server, 'signup', { email: 'gus@example.org' });
    assert.notEqual(await confirm(await lastToken(server, 'gus@example.org')), attacker.user.id);
    // Opening a confirmation link that the attacker requested does not attach its email address to the victim's
    // anonymous account.
    const planted = await tokenFor('stranger@example.org', attacker);
    await reject(planted, bearer(owner.access_token));
    // The attacker and the address's owner sign up within the same minute, and the owner opens the link that the
    // attacker requested.
    const wrong = await tokenFor('hal@example.org', attacker);
    assert.notEqual(await tokenFor('hal@example.org', owner), wrong);
    assert.equal(await confirm(wrong, bearer(owner.access_token)), owner.user.id);
  });

  test('an anonymous user who repeats a sign-up confirms any of the emails with the latest password', async () => {
    for (const [minutes, opened] of [
      [0, 0],
      [2, 0],
      [2, 2],
    ]) {
      const [guest, email] = [await authOk(server, 'anonymous'), `repeat-${minutes}-${opened}@example.org`];
      for (const given of [another, password, undefined]) {
        await authOk(server, 'signup', { email, password: given }, bearer(guest.access_token));
        await advanceMinutes(minutes);
      }
      const { token } = (await mailsTo(server, email))[opened];
      assert.equal((await authOk(server, 'confirm', { token, password })).user.id, guest.user.id, email);
    }
  });

  test("the latest password of another anonymous user does not unlock the first user's account", async () => {
    for (const minutes of [0, 2]) {
      const email = `rival-${minutes}@example.org`;
      const [guest, rival] = [await authOk(server, 'anonymous'), await authOk(server, 'anonymous')];
      await authOk(server, 'signup', { email, password: another }, bearer(guest.access_token));
      const token = await lastToken(server, email);
      await advanceMinutes(minutes);
      await authOk(server, 'signup', { email, password }, bearer(rival.access_token));
      assert.equal((await callAuth(server, 'confirm', { token, password })).error, 'wrong_device', email);
      // The link stays valid for the first device.
      const { user } = await authOk(server, 'confirm', { token, password }, bearer(guest.access_token));
      assert.equal(user.id, guest.user.id, email);
    }
  });

  test('many anonymous accounts can neither flood a mailbox nor block its owner', async () => {
    const email = 'flooded@example.org';
    let owner!: Session;
    for (let i = 0; i < 7; i++) {
      owner = await authOk(server, 'anonymous');
      await authOk(server, 'signup', { email }, bearer(owner.access_token));
    }
    const mails = await mailsTo(server, email);
    assert.equal(mails.length, 5);
    const { user } = await authOk(server, 'confirm', { token: mails[0].token, password }, bearer(owner.access_token));
    assert.equal(user.id, owner.user.id);
  });

  test('an invalid address, a weak password and extra fields such as a role are rejected', async () => {
    const wrong = [
      '',
      'ann',
      '@example.org',
      'ann@',
      'a@b@c',
      'a b@c.org',
      'a@b.org\r\nBcc: c@d.org',
      '<a@b.org>',
      'a,b@c.org',
      'a..b@c.org',
      'ä@b.org',
      `${'a'.repeat(65)}@b.org`,
    ];
    for (const email of wrong) {
      await authFails(callAuth(server, 'signup', { email, password }), 400, 'invalid_email');
    }
    const email = 'weak@example.org';
    await authFails(callAuth(server, 'signup', { email, password: 'demo123' }), 400, 'weak_password');
    for (const more of [{ role: 'dba' }, { user: 'admin' }, { id: 'admin' }]) {
      assert.equal((await callAuth(server, 'signup', { email, password, ...more })).http, 400);
    }
    assert.deepEqual(await mailsTo(server, email), []);
  });

  test('no response reveals whether an address has an account', async () => {
    const email = 'bob@example.org';
    await signUp(email);
    assert.deepEqual(
      await callAuth(server, 'signup', { email, password: another }),
      await callAuth(server, 'signup', { email: 'not-bob@example.org', password: another }),
    );
    assert.deepEqual(
      (await mailsTo(server, email)).map(({ type }) => type),
      ['confirm', 'exists'],
    );
    await authFails(
      callAuth(server, 'confirm', { token: await lastToken(server, email), password }),
      400,
      'invalid_token',
    );
    await authFails(callAuth(server, 'login', { email, password: another }), 401, 'unauthorized');
    assert.deepEqual(
      await callAuth(server, 'recover', { email }),
      await callAuth(server, 'recover', { email: 'nobody@example.org' }),
    );
    assert.deepEqual(await mailsTo(server, 'nobody@example.org'), []);
  });

  test('a reset token works only once, and the reset ends all sessions', async () => {
    const email = 'cem@example.org';
    const before = await signUp(email);
    const socket = await Socket.open(clientOf(server, before));
    const token = await resetToken(email);
    await authFails(callAuth(server, 'reset', { token, password: 'short' }), 400, 'weak_password');
    const now = await authOk(server, 'reset', { token, password: another });
    assert.equal(await clientOf(server, now).value('SELECT CURRENT_USER()'), before.user.id);
    await authFails(callAuth(server, 'reset', { token, password }), 400, 'invalid_token');
    assert.equal((await clientOf(server, before).sql('SELECT 1')).http, 401);
    await authFails(callAuth(server, 'refresh', undefined, bearer(before.refresh_token)), 401, 'unauthorized');
    await socket.find((m) => m.code === 'AUTH_REQUIRED');
    socket.drop();
    await authFails(callAuth(server, 'login', { email, password }), 401, 'unauthorized');
    await authOk(server, 'login', { email, password: another });
    assert.equal(await root.value("SELECT count(*) FROM system.audit_log WHERE action = 'RESET_PASSWORD'"), '1');
  });

  test('an address gets one email per minute; a token survives a newer one, and expires in an hour', async () => {
    const email = 'dora@example.org';
    await signUp(email);
    const first = await resetToken(email);
    assert.equal(await resetToken(email), first);
    await advanceMinutes(2);
    const second = await resetToken(email);
    await authOk(server, 'reset', { token: first, password });
    await authFails(callAuth(server, 'reset', { token: second, password }), 400, 'invalid_token');
    const unused = await resetToken(email);
    await authOk(server, 'signup', { email: 'late@example.org', password });
    await advanceMinutes(61);
    await authFails(callAuth(server, 'reset', { token: unused, password }), 400, 'invalid_token');
    await authFails(
      callAuth(server, 'confirm', { token: await lastToken(server, 'late@example.org'), password }),
      400,
      'invalid_token',
    );
    const third = await resetToken(email);
    await advanceMinutes(59);
    await authOk(server, 'reset', { token: third, password });
  });

  test('changing an account invalidates its reset token', async () => {
    const changes = [
      `ALTER USER $1 SET PASSWORD '${another}'`,
      "ALTER USER $1 SET EMAIL 'moved@example.org'",
      'ALTER USER $1 SET ROLE dba',
      'DROP USER $1',
    ];
    for (const [i, change] of changes.entries()) {
      const { user } = await signUp(`eve${i}@example.org`);
      const token = await resetToken(user.email!);
      await root.ok(change, [user.id]);
      await authFails(callAuth(server, 'reset', { token, password }), 400, 'invalid_token');
    }
  });

  test('email cannot give access to an administrator, a service account or an account of another issuer', async () => {
    await root.all(`CREATE USER boss WITH PASSWORD '${password}' ROLE dba EMAIL 'boss@example.org';
      CREATE USER bot WITH PASSWORD '${password}' ROLE service EMAIL 'bot@example.org';
      CREATE USER guest WITH OAUTH '{}' EMAIL 'guest@example.org'`);
    for (const email of ['boss@example.org', 'bot@example.org', 'guest@example.org']) {
      await authOk(server, 'recover', { email });
      assert.deepEqual(await mailsTo(server, email), []);
    }
    await advanceMinutes(2);
    await authOk(server, 'signup', { email: 'boss@example.org', password: another });
    assert.deepEqual(await mailsTo(server, 'boss@example.org'), []);
    assert.match((await signUp('guest@example.org')).user.id, UUID); // signing up creates a separate account
  });

  test('an anonymous user keeps the id, rows and session after signing up', async () => {
    const email = 'finn@example.org';
    const guest = await authOk(server, 'anonymous');
    const client = clientOf(server, guest);
    assert.match(guest.user.id, UUID);
    assert.deepEqual([guest.user.role, guest.user.email, guest.user.is_anonymous], ['user', null, true]);
    await client.ok('INSERT INTO notes VALUES (7)');
    await authFails(callAuth(server, 'login', { user: guest.user.id, password: '' }), 401, 'unauthorized');
    await client.fail(`ALTER USER CURRENT_USER SET PASSWORD '${password}' OLD PASSWORD ''`, 'PERMISSION_DENIED');
    assert.equal((await callAuth(server, 'signup', { email, password }, bearer('no.such.token'))).http, 401);
    await authOk(server, 'signup', { email, password }, bearer(guest.access_token));
    await authOk(server, 'signup', { email: 'finn2@example.org', password }, bearer(guest.access_token));
    await authOk(server, 'confirm', { token: await lastToken(server, email), password });
    const token = await lastToken(server, 'finn2@example.org');
    await authFails(callAuth(server, 'confirm', { token, password }), 400, 'invalid_token');
    const finn = await authOk(server, 'login', { email, password });
    assert.deepEqual([finn.user.id, finn.user.is_anonymous], [guest.user.id, undefined]);
    assert.deepEqual(await clientOf(server, finn).rows('SELECT id FROM notes'), [[7]]);
    assert.equal((await authOk(server, 'refresh', undefined, bearer(guest.refresh_token))).user.email, email);
    await authFails(
      callAuth(server, 'signup', { email: 'finn3@example.org', password }, bearer(finn.access_token)),
      409,
      'user_exists',
    );
  });

  test('service accounts that are bound with FOR cannot access auth.mails', async () => {
    await root.ok(`CREATE USER acme WITH PASSWORD '${password}' ROLE service FOR 'acme-%'`);
    const [acme, mailer] = [await server.login('acme'), await server.createUser('mailer', 'service')];
    const statements = [
      "CONSUME FROM auth.mails GROUP 'acme' FROM EARLIEST",
      'CONSUME FROM auth.mails FROM EARLIEST',
      "PUBLISH TO auth.mails VALUE '{}'",
      "BEGIN; PUBLISH TO auth.mails VALUE '{}'; COMMIT",
    ];
    for (const sql of statements) {
      await acme.fail(sql, 'PERMISSION_DENIED', /may act only for "acme-%"/);
    }
    const topic_id = 'auth.mails';
    assert.equal((await acme.post('/v1/api/topics/consume', { topic_id, group_id: 'acme' })).status, 403);
    assert.equal((await acme.post('/v1/api/topics/publish', { topic_id, value: '{}' })).status, 403);
    const socket = await Socket.open(acme);
    socket.send({ type: 'consume', consume: { id: 'c', topic_id, group_id: 'acme', start: 'Earliest' } });
    assert.match(String((await socket.find((m) => m.type === 'error')).message), /emails of all users/);
    socket.drop();
    assert.ok((await mailer.rows("CONSUME FROM auth.mails GROUP 'mailer' FROM EARLIEST")).length > 0);
  });

  test("erasure removes the user's email address from the data directory", async () => {
    const [email, pending] = ['canary-one@example.org', 'canary-two@example.org'];
    const { user } = await signUp(email);
    await resetToken(email);
    const guest = await authOk(server, 'anonymous');
    await authOk(server, 'signup', { email: pending, password }, bearer(guest.access_token));
    const token = await lastToken(server, pending);
    const holding = () => filesWith(server.dataDir, (content) => content.includes('canary-'));
    assert.notDeepEqual(holding(), []);
    for (const { id } of [user, guest.user]) {
      await runJob(root, `DROP USER '${id}' IMMEDIATELY`);
    }
    await eventually(() => assert.deepEqual(holding(), []));
    await authFails(callAuth(server, 'confirm', { token, password }), 400, 'invalid_token');
    assert.notEqual((await signUp(email)).user.id, user.id);
  });
});

describe('without email confirmation', () => {
  let server: Server;
  let root: Client;
  const signUp = async (email: string, headers?: object) =>
    (await authOk(server, 'signup', { email, password }, headers)).session!;
  const idOf = async (email: string) => (await callAuth(server, 'login', { email, password })).user?.id;
  before(async () => {
    server = await Server.start({
      config: {
        ...open,
        'auth.confirm_email': false,
        'rate_limit.max_signups_per_ip_per_hour': 3,
        'security.trusted_proxy_ranges': ['127.0.0.1'],
      },
    });
    root = server.root();
  });
  after(() => server.stop());

  test('only one of several concurrent sign-ups with the same address succeeds', async () => {
    const emails = ['ann@example.org', 'Ann@example.org', 'ANN@example.org', 'ann@EXAMPLE.org'];
    const responses = await Promise.all(emails.map((email) => callAuth(server, 'signup', { email, password })));
    assert.deepEqual(responses.map(({ http }) => http).sort(), [200, 409, 409, 409]);
    const session = responses.find(({ http }) => http === 200)!.session!;
    assert.equal(await clientOf(server, session).value('SELECT CURRENT_USER()'), await idOf(emails[0]));
    await root.fail("CREATE USER other EMAIL 'ANN@example.org'", undefined, /another account already has this email/);
    await root.fail("ALTER USER root SET EMAIL 'ANN@example.org'", undefined, /another account already has this email/);
  });

  test('login by address reflects ALTER, DROP and RESTORE USER', async () => {
    const { id } = (await signUp('bob@example.org')).user;
    await root.ok("ALTER USER $1 SET EMAIL 'rob@example.org'", [id]);
    assert.deepEqual([await idOf('bob@example.org'), await idOf('rob@example.org')], [undefined, id]);
    await root.all(`DROP USER '${id}'; RESTORE USER '${id}'`);
    assert.equal(await idOf('rob@example.org'), id);
    await root.ok('DROP USER $1', [id]);
    const next = (await signUp('rob@example.org')).user.id;
    assert.match(await root.message('RESTORE USER $1', [id]), /without its email address/);
    assert.equal(await idOf('rob@example.org'), next);
  });

  test('addresses are restored from a backup, on the same server and on a new one', async (t) => {
    const { id } = (await signUp('cem@example.org')).user;
    const guest = await authOk(server, 'anonymous');
    await runJob(root, "BACKUP DATABASE TO 'backups/all'");
    await root.ok("ALTER USER $1 SET EMAIL 'since@example.org'", [id]);
    const newer = await signUp('cem@example.org');
    assert.match(
      await runJob(root, "RESTORE DATABASE FROM 'backups/all'"),
      new RegExp(`; 1 account.s. lost their email address.*${newer.user.id}`),
    );
    assert.equal(await clientOf(server, newer).value('SELECT auth.email()'), null);
    assert.deepEqual([await idOf('cem@example.org'), await idOf('since@example.org')], [id, undefined]);
    const target = await Server.start();
    t.after(() => target.stop());
    await runJob(target.root(), `RESTORE DATABASE FROM '${join(server.dir, 'backups/all')}'`);
    assert.equal((await authOk(target, 'login', { email: 'cem@example.org', password })).user.id, id);
    assert.equal(
      await target.root().value('SELECT auth_type FROM system.users WHERE user_id = $1', [guest.user.id]),
      'anonymous',
    );
  });

  test('sign-ups are limited per IP address and hour', async () => {
    const from = (ip: string) => ({ 'x-forwarded-for': ip });
    await authOk(server, 'anonymous', undefined, from('203.0.113.1'));
    await signUp('dora@example.org', from('203.0.113.1'));
    await authOk(server, 'recover', { email: 'dora@example.org' }, from('203.0.113.1'));
    await authFails(callAuth(server, 'anonymous', undefined, from('203.0.113.1')), 429, 'rate_limited');
    await authOk(server, 'anonymous', undefined, from('203.0.113.2'));
    await authOk(server, 'login', { email: 'dora@example.org', password }, from('203.0.113.1'));
  });

  test('an explicit refresh token takes precedence over the cookie of another login', async () => {
    const [mine, other] = [await authOk(server, 'anonymous'), await authOk(server, 'anonymous')];
    const headers = { ...bearer(mine.refresh_token), cookie: `kalamdb_refresh=${other.refresh_token}` };
    assert.equal((await authOk(server, 'refresh', undefined, headers)).user.id, mine.user.id);
  });

  test('CREATEROLE lets a service account create and drop its own users, and nothing more', async () => {
    await root.all(`CREATE USER acme WITH PASSWORD '${password}' ROLE service FOR 'acme-%';
      CREATE USER 'acme-bot' ROLE service; CREATE USER stranger`);
    const acme = await server.login('acme');
    assert.match((await acme.fail("CREATE USER 'acme-1'", 'PERMISSION_DENIED')).hint!, /CREATEROLE/);
    await acme.fail(`ALTER USER acme CREATEROLE PASSWORD '${another}' OLD PASSWORD '${password}'`, 'PERMISSION_DENIED');
    await root.fail('ALTER USER stranger CREATEROLE', undefined, /CREATEROLE applies only to service accounts/);
    await root.ok('ALTER USER acme WITH CREATEROLE');
    await acme.ok(`CREATE USER 'acme-1' WITH PASSWORD '${password}' EMAIL 'one@acme.example'`);
    assert.equal(await idOf('one@acme.example'), 'acme-1');
    const forbidden = [
      'CREATE USER other',
      'CREATE USER IF NOT EXISTS stranger',
      'DROP USER stranger',
      'DROP USER IF EXISTS nobody',
      "CREATE USER 'acme-2' ROLE service",
      "CREATE USER 'acme-2' ROLE dba",
      "CREATE USER 'acme-2' WITH OAUTH '{}'",
      "DROP USER 'acme-bot'",
      "ALTER USER 'acme-1' SET ROLE dba",
      `ALTER USER 'acme-1' SET PASSWORD '${another}'`,
      "RESTORE USER 'acme-1'",
    ];
    for (const sql of forbidden) {
      await acme.fail(sql, 'PERMISSION_DENIED');
    }
    await acme.fail("EXECUTE AS USER 'acme-1' (CREATE USER 'acme-2')");
    await acme.ok("DROP USER 'acme-1' IMMEDIATELY");
    assert.equal(await idOf('one@acme.example'), undefined);
    await server.restart();
    assert.deepEqual(await root.rows('SELECT user_id FROM system.users WHERE create_role'), [['acme']]);
    await root.ok('ALTER USER acme NOCREATEROLE');
    await acme.fail("CREATE USER 'acme-2'", 'PERMISSION_DENIED');
  });
});

test('in a cluster, any node handles any step, and a token survives a leader change', {
  list: 'test-long',
}, async (t) => {
  const nodes = await startCluster({ config: open });
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const [one, two] = nodes.filter((node) => node !== leader) as [Server, Server];
  const email = 'ann@example.org';
  await eventually(() => mailsTo(one, email)); // wait until the first leader has created the topic for account emails
  await leader.root().ok(NOTES);
  const guest = await authOk(one, 'anonymous');
  await clientOf(two, guest).ok('INSERT INTO notes VALUES (7)');
  await authOk(two, 'signup', { email, password }, bearer(guest.access_token));
  await authOk(one, 'confirm', { token: await lastToken(two, email), password });
  await authOk(two, 'recover', { email });
  await assertSameData(nodes);

  await leader.kill();
  await findLeader([one, two]);
  await eventually(() => authOk(one, 'login', { email, password }));
  const token = await lastToken(one, email);
  const ann = await authOk(two, 'reset', { token, password: another });
  await authFails(callAuth(one, 'reset', { token, password }), 400, 'invalid_token');
  for (const node of [one, two]) {
    assert.deepEqual(await clientOf(node, ann).rows('SELECT id FROM notes'), [[7]]);
    assert.equal((await clientOf(node, guest).sql('SELECT 1')).http, 401);
  }
});
