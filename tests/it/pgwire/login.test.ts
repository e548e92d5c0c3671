// Tests authentication over the PostgreSQL protocol: who can log in, by which method, and when a session ends.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { TLSSocket } from 'node:tls';
import { createCertificate } from '../lib/certificate.js';
import { adjustableClock } from '../lib/clock.js';
import { SECRET } from '../lib/cluster.js';
import { encode, op, Raw, upgradeRequest } from '../lib/frames.js';
import { pgBin } from '../lib/pg.js';
import { eventually } from '../lib/random.js';
import { Server, makeTempDir } from '../lib/server.js';
import { authFails, callAuth } from '../lib/signup.js';
import {
  PASSWORD,
  Wire,
  brief,
  int32,
  message,
  remoteAddress,
  sslRequest,
  startup,
  text,
  type Login,
} from '../lib/wire.js';

const dir = makeTempDir();
const [cert, key] = [join(dir, 'cert.pem'), join(dir, 'key.pem')];
const certify = (name: string) => createCertificate(name, dir);
const PSQL = `${pgBin}/psql`;
const remote = { skip: remoteAddress ? false : 'this machine has no address but loopback' };

const clock = adjustableClock();
let server: Server;
before(async () => {
  certify('first');
  server = await Server.start({
    config: {
      'server.tls_cert': cert,
      'server.tls_key': key,
      'auth.jwt_secret': SECRET,
      'postgres.max_connections_per_user': 8,
    },
    env: clock.env,
  });
  await server.createUser('alice');
});
after(() => server.stop());

/** Logs in, and returns the session's user and the authentication method that the server requested. */
async function visit(login: Login, to = server): Promise<string> {
  const wire = await Wire.connect(to, login);
  const user = await wire.value('SELECT current_user');
  wire.close();
  return `${user} by ${{ 'R 3': 'password', 'R 10': 'SCRAM' }[brief(wire.greeting[0])]}`;
}
const ending = async (wire: Wire) => (await wire.until('none')).map(brief);

test('the server reports 13 parameters at startup, and applies those that the client sent', async () => {
  const wire = await Wire.connect(server, {
    user: 'alice',
    parameters: {
      application_name: 'app',
      client_encoding: "'utf-8'",
      TimeZone: 'Asia/Tokyo',
      options: '-c app.tenant=a\\ b --lock-timeout=2000',
      nonsense: '1',
    },
  });
  assert.deepEqual(wire.parameters, {
    application_name: 'app',
    client_encoding: 'UTF8',
    DateStyle: 'ISO, MDY',
    default_transaction_read_only: 'off',
    in_hot_standby: 'off',
    integer_datetimes: 'on',
    IntervalStyle: 'postgres',
    is_superuser: 'off',
    server_encoding: 'UTF8',
    server_version: '15.0',
    session_authorization: 'alice',
    standard_conforming_strings: 'on',
    TimeZone: 'Asia/Tokyo',
  });
  assert.equal(wire.greeting.filter((m) => m.letter === 'N').length, 1);
  assert.deepEqual(await wire.rows('SET lock_timeout = 1; RESET ALL; SHOW lock_timeout; SHOW app.tenant'), [
    ['2s'],
    ['a b'],
  ]);
  await assert.rejects(wire.rows("SET TIME ZONE 'Asia/Edo'"), (e: any) => /pg_timezone_names/.test(e.fields.H));
  wire.close();
});

test('a newer protocol version is negotiated down; an older one and replication are rejected', async () => {
  const wire = await Wire.open(server);
  wire.send(message('', int32(80877104)));
  assert.equal(String(await wire.bytes(1)), 'N');
  wire.send(startup({ user: 'alice', '_pq_.more': '1' }, (3 << 16) + 2));
  await wire.authenticate({ user: 'alice' });
  assert.deepEqual(wire.greeting[0], {
    letter: 'v',
    body: Buffer.concat([int32(3 << 16), int32(1), text('_pq_.more')]),
  });
  wire.close();
  for (const first of [startup({ user: 'alice' }, 2 << 16), startup({ user: 'alice', replication: 'database' })]) {
    const rejected = await Wire.open(server);
    rejected.send(first);
    assert.deepEqual(await ending(rejected), ['E 0A000']);
  }
});

test('an unknown database is rejected after authentication', async () => {
  const connect = (database: string, password = PASSWORD) =>
    Wire.connect(server, { user: 'alice', password, parameters: { database } });
  for (const name of ['kalam', 'kalamdb', 'postgres', 'alice', '']) {
    const wire = await connect(name);
    assert.equal(await wire.value('SELECT current_database()'), name || 'alice');
    await wire.rows(`SELECT 1 FROM ${name || 'alice'}.pg_catalog.pg_am`);
    wire.close();
  }
  for (const name of ['kalam_test', 'public', 'root']) {
    await assert.rejects(connect(name), new RegExp(`3D000.*database "${name}" does not exist`));
  }
  await assert.rejects(connect('kalam_test', 'wrong'), /28P01/);
});

test('postgres.database_names applies to connections and to three-part names', async (t) => {
  const shop = await Server.start({ config: { 'postgres.database_names': ['shop'] } });
  t.after(() => shop.stop());
  await shop.createUser('admin', 'dba');
  await assert.rejects(Wire.connect(shop, { user: 'admin', parameters: { database: 'postgres' } }), /3D000/);
  const wire = await Wire.connect(shop, { user: 'admin', parameters: { database: 'shop' } });
  for (const sql of [
    'CREATE TABLE shop.public.t (id SERIAL PRIMARY KEY)',
    'INSERT INTO shop.public.t VALUES (1)',
    'SELECT (SELECT id FROM shop.public.t)',
    "SELECT nextval('shop.public.t_id_seq')",
    'DELETE FROM shop.public.t',
    'TRUNCATE shop.public.t',
    'CREATE VIEW v AS SELECT id FROM shop.public.t',
    'DROP TABLE IF EXISTS shop.public.t CASCADE',
  ]) {
    await assert.rejects(wire.rows(sql.replace('shop', 'shop_test')), /0A000.*cross-database/, sql);
    await wire.rows(sql);
  }
  wire.close();
});

test('an unknown user is indistinguishable from a wrong password', async () => {
  await server.root().ok("CREATE USER 'passwordless'");
  const salts = [];
  for (const user of ['nobody', 'nobody', 'passwordless', 'alice']) {
    const wire = await Wire.open(server);
    wire.send(startup({ user }));
    await assert.rejects(
      wire.authenticate({ user, password: 'wrong' }),
      /28P01 password authentication failed for user/,
    );
    assert.deepEqual(wire.greeting.map(brief), ['R 10', 'R 11']);
    salts.push(/,s=(.{24}),i=4096$/.exec(wire.greeting[1].body.toString())![1]);
  }
  assert.equal(salts[0], salts[1]);
  assert.equal(new Set(salts).size, 3);
});

test('after five wrong passwords, even the correct one is throttled, also over HTTP', async () => {
  await server.createUser('guessed');
  for (let i = 0; i < 5; i++) await assert.rejects(visit({ user: 'guessed', password: `guess ${i}` }), /28P01/);
  await assert.rejects(visit({ user: 'guessed' }), /too many wrong passwords/);
  await assert.rejects(server.login('guessed'), /429/);
});

test('the throttle does not reveal whether an email address has an account, or which one', async () => {
  await server.root().ok(`CREATE USER petra PASSWORD '${PASSWORD}' EMAIL 'petra@example.org'`);
  for (const email of ['nobody@example.org', 'petra@example.org']) {
    for (let i = 0; i < 5; i++) {
      const guess = { email: i % 2 ? email : email.toUpperCase(), password: `guess ${i}` };
      await authFails(callAuth(server, 'login', guess), 401, 'unauthorized');
    }
    await authFails(callAuth(server, 'login', { user: email, password: PASSWORD }), 429, 'rate_limited');
    await assert.rejects(visit({ user: email }), /too many wrong passwords/, email);
  }
  assert.equal(await visit({ user: 'petra' }), 'petra by SCRAM');
});

test('a token is accepted as the password of the user name "token"', async () => {
  const { token } = await server.login('alice');
  assert.equal(await visit({ user: 'token', password: token }), 'alice by password');
  assert.equal(await visit({ user: 'token', password: server.rootToken() }), 'root by password');
  assert.equal(await visit({ user: 'root', password: server.rootToken() }), 'root by password');
  await assert.rejects(visit({ user: 'root', password: token }), /28P01/);
  await assert.rejects(visit({ user: 'token', password: `${token}x` }), /28P01/);
});

test('a remote client needs TLS to send a token, and can never use the root token', remote, async () => {
  const { token } = await server.login('alice');
  const from = remoteAddress;
  assert.equal(await visit({ user: 'alice', from }), 'alice by SCRAM');
  await assert.rejects(
    visit({ user: 'token', password: token, from }),
    /28000 token authentication over a network requires TLS/,
  );
  assert.equal(await visit({ user: 'token', password: token, from, tls: true }), 'alice by password');
  await assert.rejects(visit({ user: 'token', password: server.rootToken(), from, tls: true }), /28P01/);
});

test('SCRAM binds to the certificate, and data sent before the TLS handshake is rejected', async () => {
  const wire = await Wire.connect(server, { user: 'alice', tls: true });
  assert.match(wire.greeting[0].body.toString(), /SCRAM-SHA-256-PLUS/);
  assert.equal((await wire.value("SELECT repeat('x', 1000000)"))!.length, 1_000_000);
  wire.close();
  await assert.rejects(visit({ user: 'alice', tls: true, binding: Buffer.alloc(32) }), /28000 .*channel binding/);
  const downgraded = await Wire.open(server);
  await downgraded.startTls();
  downgraded.send(startup({ user: 'alice' }), message('p', text('SCRAM-SHA-256'), int32(9), Buffer.from('y,,n=,r=a')));
  assert.deepEqual(await ending(downgraded), ['R 10', 'E 08P01']);
  const stuffed = await Wire.open(server);
  stuffed.send(sslRequest, startup({ user: 'alice' }));
  assert.deepEqual(await ending(stuffed), ['E 08P01']);
});

test('psql can log in with channel_binding=require', { skip: !existsSync(PSQL) && 'psql 15 is not installed' }, () => {
  const to = `host=127.0.0.1 port=${server.port} user=alice sslmode=require channel_binding=require`;
  const { stdout, stderr } = spawnSync(PSQL, ['-XAtc', 'SELECT 6 * 7', to], { env: { PGPASSWORD: PASSWORD } });
  assert.equal(`${stdout}${stderr}`, '42\n');
});

test('a new certificate is loaded without a restart, and an invalid one is ignored', async () => {
  const subject = async () => {
    const wire = await Wire.open(server);
    await wire.startTls();
    const name = (wire.socket as TLSSocket).getPeerCertificate().subject.CN;
    wire.close();
    return name;
  };
  writeFileSync(key, 'half a key');
  await eventually(async () => {
    assert.equal(await subject(), 'first');
    assert.match(server.log(), /keeping the previous certificate/);
  });
  certify('second');
  await eventually(async () => assert.equal(await subject(), 'second'));
});

test('a session ends on DROP USER, a password change, logout or token expiry', async () => {
  const [, , leaving] = await Promise.all(['dropped', 'changed', 'leaving'].map((id) => server.createUser(id)));
  const now = Math.floor(Date.now() / 1000);
  const signed = [
    { alg: 'HS256', typ: 'JWT' },
    { sub: 'alice', iss: 'kalamdb', exp: now + 60, iat: now, role: 'user', token_type: 'access' },
  ]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  const short = `${signed}.${createHmac('sha256', SECRET).update(signed).digest('base64url')}`;
  const [stays, ...doomed] = await Promise.all(
    [
      { user: 'leaving' },
      { user: 'dropped' },
      { user: 'changed' },
      { user: 'token', password: leaving.token },
      { user: 'token', password: short },
    ].map((l) => Wire.connect(server, l)),
  );
  await server.root().all("DROP USER 'dropped'; ALTER USER 'changed' SET PASSWORD 'Another-One-8!'");
  assert.deepEqual(await doomed[1].exec('SELECT 1'), ['E 28000']);
  await leaving.post('/v1/api/auth/logout', {});
  clock.set(1 / 60); // The short-lived token expires.
  assert.deepEqual(await Promise.all(doomed.map(ending)), [['E 28000'], [], ['E 28000'], ['E 28000']]);
  assert.equal(await stays.value('SELECT 1'), '1');
  stays.close();
  assert.equal(await visit({ user: 'changed', password: 'Another-One-8!' }), 'changed by SCRAM');
});

test('a login adopts the claims that change during its SCRAM exchange, but fails if the password does', async () => {
  await server.createUser('busy');
  const logInDuring = async (change: string) => {
    const wire = await Wire.open(server);
    wire.send(startup({ user: 'busy' }));
    await once(wire.socket, 'data'); // The server has read the account, and sent its challenge.
    await server.root().ok(`ALTER USER 'busy' SET ${change}`);
    await wire.authenticate({ user: 'busy' });
    return wire;
  };
  const wire = await logInDuring("EMAIL 'busy@example.org'");
  assert.equal(await wire.value("SELECT auth.jwt() ->> 'email'"), 'busy@example.org');
  wire.close();
  await assert.rejects(logInDuring("PASSWORD 'Another-One-8!'"), /28P01/);
});

test('a user has a limited number of connections', async () => {
  await server.createUser('pool');
  const pool = await Promise.all(Array.from({ length: 8 }, () => Wire.connect(server, { user: 'pool' })));
  await assert.rejects(visit({ user: 'pool' }), /53300 .*postgres.max_connections_per_user/);
  assert.equal(await visit({ user: 'alice' }), 'alice by SCRAM');
  pool.forEach((wire) => wire.close());
  await eventually(() => visit({ user: 'pool' }));
});

test('an imported hash looks like a missing account, and gets a SCRAM verifier at its first login', async () => {
  const old = await Server.start();
  const hash = await old.root().value(`SELECT crypt('${PASSWORD}', gen_salt('bf', 4))`);
  await old.root().ok(`CREATE USER 'a' WITH PASSWORD HASH '${hash}'`);
  await (remoteAddress && assert.rejects(visit({ user: 'a', from: remoteAddress }, old), /28P01/));
  await assert.rejects(visit({ user: 'a', password: 'wrong' }, old), /28P01/);
  await assert.rejects(visit({ user: 'a' }, old), /28P01/);
  await old.login('a');
  assert.equal(await visit({ user: 'a' }, old), 'a by SCRAM');
  await old.stop();
});

test('TLS can be required, and the PostgreSQL protocol can be disabled', remote, async () => {
  server.configure({ 'postgres.require_tls': true });
  await server.restart();
  await assert.rejects(visit({ user: 'alice', from: remoteAddress }), /28000 this server requires TLS/);
  assert.equal(await visit({ user: 'alice', from: remoteAddress, tls: true }), 'alice by SCRAM');
  server.configure({ 'postgres.enabled': false });
  await server.restart();
  const wire = await Wire.open(server);
  wire.send(startup({ user: 'alice' }));
  assert.equal(String(await wire.bytes(5)), 'HTTP/');
  wire.close();
});

// The relay between groups takes over its connection in the same way, and its startup message can arrive as early.
test('a startup message that arrives before an upgrade has completed is not lost', async (t) => {
  const request = upgradeRequest('/v1/ws/migration', { Authorization: `Bearer ${server.root().token}` });
  const raw = await Raw.request(server.port, request, encode(op.binary, startup({ user: 'root' })));
  t.after(() => raw.end());
  assert.equal(raw.status, 101);
  const output = () => Buffer.concat(raw.frames.map(({ payload }) => payload));
  await eventually(() => assert.ok(output().includes(message('Z', Buffer.from('I')))));
});
