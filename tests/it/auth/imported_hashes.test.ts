// Tests CREATE USER and ALTER USER with PASSWORD HASH.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authFails, authOk, callAuth, clientOf } from '../lib/signup.js';
import { connect } from '../lib/supabase.js';
import { authConfig, deployments, fails, newPassword, ok, password } from '../lib/supabase_auth.js';
import { longIf, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
before(async () => {
  server = await Server.start({ config: { ...authConfig, 'logging.level': 'debug' } });
});
after(() => server.stop());

const hashOf = async (text: string, cost = 4) =>
  String(await server.root().value(`SELECT crypt('${text}', gen_salt('bf', ${cost}))`));
const isProved = async (id: string) =>
  (await server.root().value(`SELECT auth_data ->> 'email_proved' FROM system.users WHERE user_id = '${id}'`)) ===
  'true';

for (const [name, start] of Object.entries(deployments)) {
  test(`the first logins replace the hash and end no session, on ${name}`, {
    list: longIf(name !== 'one server'),
  }, async (t) => {
    const nodes = await start(authConfig);
    t.after(() => Promise.all(nodes.map((node) => node.stop())));
    const [node, id, email] = [nodes[0], randomUUID(), 'ann@example.org'];
    await nodes
      .at(-1)!
      .root()
      .ok(`CREATE USER '${id}' PASSWORD HASH '${await hashOf(password)}' EMAIL '${email}'`);
    await fails(connect(node).auth.signInWithPassword({ email, password: newPassword }), 400, 'invalid_credentials');

    const clients = [connect(node), connect(node), connect(node)];
    await Promise.all(clients.map((client) => ok(client.auth.signInWithPassword({ email, password }))));
    for (const client of clients) {
      assert.equal((await ok(client.auth.refreshSession())).user?.id, id);
    }
    await eventually(async () => (await Wire.connect(node, { user: id, password })).close());
  });
}

test('an imported password of more than 72 bytes works, also after its hash is replaced', async () => {
  const long = 'correct horse '.repeat(6);
  await server.root().ok(`CREATE USER long PASSWORD HASH '${await hashOf(long.slice(0, 72))}'`);
  for (const password of [long, long, long.slice(0, 72)]) {
    await authOk(server, 'login', { user: 'long', password });
  }
  assert.equal((await callAuth(server, 'login', { user: 'long', password: `x${long}` })).http, 401);
  await assert.rejects(server.root().ok(`ALTER USER long PASSWORD '${long}'`), /too long/);
});

test('a hash ends sessions, and makes the address unproved unless the statement says otherwise', async () => {
  const [root, hash] = [server.root(), await hashOf(newPassword)];
  await root.ok(`CREATE USER bo PASSWORD '${password}' EMAIL 'bo@example.org'`);
  const bo = await server.login('bo');
  assert.equal(await isProved('bo'), true);
  await root.ok(`ALTER USER bo PASSWORD HASH '${hash.replace('$2a$', '$2y$')}'`);
  assert.deepEqual([await isProved('bo'), (await bo.sql('SELECT 1')).http], [false, 401]);
  await authFails(callAuth(server, 'login', { user: 'bo', password }), 401, 'unauthorized');
  await clientOf(server, await authOk(server, 'login', { user: 'bo', password: newPassword })).ok('SELECT 1');

  for (const [clauses, expected] of [
    [`PASSWORD HASH '${hash}' EMAIL PROVED`, true],
    [`EMAIL 'b@example.org' PASSWORD HASH '${hash}'`, false],
    ['EMAIL PROVED', true],
    ["EMAIL 'c@example.org' EMAIL UNPROVED", false],
  ] as const) {
    await root.ok(`ALTER USER bo ${clauses}`);
    assert.equal(await isProved('bo'), expected, clauses);
  }
  await root.ok(`CREATE USER cy PASSWORD HASH '${hash}' EMAIL 'cy@example.org'`);
  assert.equal(await isProved('cy'), false);
  await root.fail('CREATE USER di EMAIL PROVED', 'INVALID_INPUT', /with an address/);
});

test('only administrators set hashes and proofs', async () => {
  const hash = await hashOf(password);
  await server.root().ok(`CREATE USER backend PASSWORD '${password}' ROLE service CREATEROLE`);
  const [backend, eve, dba] = [
    await server.login('backend'),
    await server.createUser('eve'),
    await server.createUser('dan', 'dba'),
  ];
  await backend.fail(`CREATE USER x PASSWORD HASH '${hash}'`, 'PERMISSION_DENIED');
  await backend.fail("CREATE USER x EMAIL 'x@example.org' EMAIL PROVED", 'PERMISSION_DENIED');
  await eve.fail(`ALTER USER eve PASSWORD HASH '${hash}' OLD PASSWORD '${password}'`, 'PERMISSION_DENIED');
  await eve.fail(`ALTER USER eve PASSWORD '${password}' OLD PASSWORD '${password}' EMAIL PROVED`, 'PERMISSION_DENIED');
  await dba.fail(`ALTER USER root PASSWORD HASH '${hash}'`, 'PERMISSION_DENIED');
  await dba.ok(`CREATE USER x PASSWORD HASH '${hash}'`);
});

test('other formats are rejected by name, and no hash is disclosed', async () => {
  const [root, secret] = [server.root(), 'SECRETSECRETSECRETSECOSECRETSECRETSECRETSECRETSECRETu'];
  await root.ok(`CREATE USER fay PASSWORD HASH '$2b$04$${secret}'`);
  for (const [clauses, message] of [
    [`HASH '$argon2id$v=19$m=65536,t=3,p=4$${secret}'`, /Argon2/],
    [`HASH '$fbscrypt$v=1$${secret}'`, /Firebase scrypt/],
    [`HASH 'SCRAM-SHA-256$4096:${secret}'`, /SCRAM-SHA-256/],
    [`HASH '$2x$04$${secret}'`, /bcrypt 2x/],
    [`HASH '$2b$05$${secret}'`, /cost 5, which exceeds auth.bcrypt_cost \(4\)/],
    [`HASH '$2b$03$${secret}'`, /not a valid bcrypt hash/],
    [`HASH '$2b$04$!${secret.slice(1)}'`, /not a valid bcrypt hash/],
    [`HASH '$2b$04$${secret} scram:4096:AAAA'`, /not a valid bcrypt hash/],
    ["HASH ''", /not a valid bcrypt hash/],
    [`HASH "$2b$04$${secret}"`, /single quotes/],
    [`HASH $2b$04$${secret}`, /./],
    [`HASH '$2b$04$${secret}`, /./],
    [`'$2b$04$${secret}'`, /already hashed/],
  ] as const) {
    const reply = await root.sql(`ALTER USER fay PASSWORD ${clauses}`);
    assert.match(reply.error?.message ?? '', message, clauses);
    assert.doesNotMatch(JSON.stringify(reply), /SECRET/i, clauses);
  }
  for (const table of ['users', 'queries', 'requests', 'statements', 'audit_log', 'server_logs']) {
    assert.doesNotMatch(JSON.stringify(await root.rows(`SELECT * FROM system.${table}`)), /SECRETSEC/i, table);
  }
  assert.doesNotMatch(server.log(), /SECRETSEC/i);
});

test('a misspelled statement discloses no hash or password', async () => {
  const [root, hash] = [server.root(), '$2b$04$SECRETSECRETSECRETSECO.SECRETSECRETSECRET/SECRETSECRu'];
  for (const sql of [
    `CREATE USER hal PASSWORD_HASH '${hash}'`,
    `CREATE USER hal PASSWORD_HASH "${hash}"`,
    `CREATE USER hal PASSWORD_HASH ${hash}`,
    "CREATE USER hal PASSWORD_HASH '$argon2id$SECRETSECRET'",
    `CREATE USER hal '${hash}'`,
    `CREATE USER hal WITH HASH '${hash}'`,
    `ALTER USER root PASSWORD HASH ('${hash}')`,
    `ALTER USER root PASSWORD HASH '$2b$04$' '${hash}'`,
    `ALTER USER root PASSWORD "${hash}"`,
    "ALTER USER root PASWORD 'SECRETSECRET'",
    "CREATE ROLE hal PASWORD 'SECRETSECRET'",
    `UPDATE auth.users SET encrypted_password = '${hash}'`,
    `INSERT INTO auth.users VALUES (1, '${hash}')`,
  ]) {
    const reply = await root.sql(sql);
    assert.ok(reply.error, sql);
    assert.doesNotMatch(JSON.stringify(reply), /SECRETSEC/i, sql);
  }
  await root.ok('CREATE USER hal PASSWORD HASH $1', [hash]);
  assert.doesNotMatch(JSON.stringify(await root.sql('CREATE USER hal PASSWORD HASH $1', [hash])), /SECRETSEC/i);
  for (const table of ['queries', 'requests', 'statements', 'audit_log', 'server_logs']) {
    assert.doesNotMatch(JSON.stringify(await root.rows(`SELECT * FROM system.${table}`)), /SECRETSEC/i, table);
  }
  assert.doesNotMatch(server.log(), /SECRETSEC/i);
});

test('the hash of an empty password opens no account', async () => {
  await server.root().ok(`CREATE USER gus PASSWORD HASH '${await hashOf('')}'`);
  assert.notEqual((await callAuth(server, 'login', { user: 'gus', password: '' })).http, 200);
  const headers = { authorization: `Basic ${btoa('gus:')}`, 'content-type': 'application/json' };
  const reply = await fetch(`${server.url}/v1/api/sql`, { method: 'POST', headers, body: '{"sql":"SELECT 1"}' });
  assert.equal(reply.status, 401);
});
