// Tests the links from the subjects of identity providers to existing accounts.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { untilErased } from '../lib/erasure.js';
import { runJob } from '../lib/jobs.js';
import { FakeProvider, tokenClient } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, type Config, Server } from '../lib/server.js';
import { authOk, bearer, callAuth, lastToken } from '../lib/signup.js';
import { connect } from '../lib/supabase.js';
import { deployments, fails, newPassword, ok, password } from '../lib/supabase_auth.js';
import { config as linkConfig } from '../lib/supabase_links.js';
import { longIf, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

let google: FakeProvider;
let other: FakeProvider;
let config: Config;
let server: Server;
before(async () => {
  [google, other] = [await FakeProvider.start('/'), await FakeProvider.start()];
  config = {
    ...linkConfig,
    ...google.settings('google'),
    ...other.settings('other'),
    'oauth.providers.google.uuid_ids': true,
  };
  server = await Server.start({ config });
});
after(() => server.stop());

const identity = (subject: string, provider = google) => `IDENTITY '${subject}' ISSUER '${provider.issuer}'`;
const signIn = (subject: string, claims = {}, node = server) =>
  connect(node).auth.signInWithIdToken({ provider: 'google', token: google.token(subject, claims) });
const idOf = async (subject: string, node = server) => (await ok(signIn(subject, {}, node))).user.id;

async function create(clauses: string, node = server): Promise<string> {
  const id = randomUUID();
  await node.root().ok(`CREATE USER '${id}' ${clauses}`);
  return id;
}

for (const [name, start] of Object.entries(deployments)) {
  test(`a link opens its account until it is dropped, on ${name}`, {
    list: longIf(name !== 'one server'),
  }, async (t) => {
    const nodes = await start({ ...config, 'websocket.auth_timeout_secs': 1 }); // to present another token
    t.after(() => Promise.all(nodes.map((node) => node.stop())));
    const [node, root] = [nodes[0], nodes.at(-1)!.root()];
    const id = await create(`EMAIL 'ann@example.org' ${identity('ann')}`, nodes.at(-1));
    const claims = { email: 'boss@example.org', app_metadata: { admin: true } };
    const { user, session } = await ok(signIn('ann', claims, node));
    assert.deepEqual([user.id, user.email, user.app_metadata.admin], [id, 'ann@example.org', undefined]);

    const direct = tokenClient(node, google.token('ann', claims));
    const seen = "SELECT auth.uid(), auth.jwt() ->> 'sub', auth.email(), auth.jwt() -> 'app_metadata' ->> 'admin'";
    assert.deepEqual(await direct.rows(seen), [[id, id, 'ann@example.org', null]]);
    assert.deepEqual(await root.rows("SELECT user_id, email FROM system.users WHERE role = 'user'"), [
      [id, 'ann@example.org'],
    ]);
    const loggedOut = google.token('ann', { jti: 'second' });
    await tokenClient(node, loggedOut).ok('SELECT 1');
    await callAuth(node, 'logout', undefined, bearer(loggedOut));
    await eventually(async () => assert.equal((await tokenClient(node, loggedOut).sql('SELECT 1')).http, 401));

    const socket = await Socket.open(direct);
    await root.ok(`ALTER USER '${id}' DROP ${identity('ann')}`);
    await socket.waitClosed();
    await fails(connect(node).auth.refreshSession(session), 400, 'refresh_token_not_found');
    assert.notEqual(await direct.value('SELECT auth.uid()'), id);
  });
}

test('neither an address nor another issuer opens the account', async () => {
  const id = await create(`EMAIL 'bo@example.org' ${identity('bo')}`);
  assert.notEqual((await ok(signIn('stranger', { email: 'bo@example.org' }))).user.id, id);
  assert.equal(await tokenClient(server, other.token('bo')).value('SELECT current_user_id()'), 'other:bo');
  await fails(signIn(id), 400, 'invalid_credentials');
});

test('linking needs an administrator, an ordinary account and an unused subject', async () => {
  const [root, id, uuid] = [server.root(), await create(identity('cy')), randomUUID()];
  await Promise.all([idOf('derived'), idOf(uuid), tokenClient(server, other.token('named')).ok('SELECT 1')]);
  for (const clause of [identity('derived'), identity(uuid), identity('named', other)]) {
    await root.fail(`ALTER USER '${id}' ADD ${clause}`, undefined, /already has the account/);
  }
  await root.fail(`ALTER USER '${id}' ADD ${identity('cy')}`, undefined, /already linked/);
  await root.fail(`CREATE USER x IDENTITY 'cy' ISSUER '${google.issuer.slice(0, -1)}'`, undefined, /already linked/);
  await root.fail(`CREATE USER x ROLE dba ${identity('x')}`, 'INVALID_INPUT', /only to the role user/);
  await root.fail("CREATE USER x IDENTITY 'x' ISSUER 'google'", 'INVALID_INPUT', /must be a URL/);
  await root.fail(`CREATE USER x ${identity('')}`, 'INVALID_INPUT', /1 to 255 bytes/);
  await root.fail(`CREATE USER x WITH OAUTH '{"identities": []}'`, undefined, /use the clause IDENTITY/);
  await root.fail(`ALTER USER '${id}' DROP ${identity('x')}`, undefined, /does not have this identity/);
  const many = Array.from({ length: 16 }, (_, i) => `ADD ${identity(`cy${i}`)}`);
  await root.fail(`ALTER USER '${id}' ${many.join(', ')}`, 'INVALID_INPUT', /at most 16/);
  assert.match(JSON.stringify(await root.sql("CREATE USER y IDENTITY 'y' ISSUER 'https://unknown.example'")), /Notice/);

  await root.ok(`CREATE USER backend PASSWORD '${password}' ROLE service CREATEROLE`);
  await (await server.login('backend')).fail(`CREATE USER x ${identity('x')}`, 'PERMISSION_DENIED');
  const change = `ALTER USER eve PASSWORD '${newPassword}' OLD PASSWORD '${password}' ADD ${identity('x')}`;
  await (await server.createUser('eve')).fail(change, 'PERMISSION_DENIED');

  const own = await idOf('derived');
  await root.ok(`ALTER USER '${own}' ADD ${identity('second', other)}`);
  assert.equal(await tokenClient(server, other.token('second')).value('SELECT auth.uid()'), own);
  assert.equal(await idOf('derived'), own);
});

test('each login checks the account, and an erasure removes the link', async () => {
  const [root, id] = [server.root(), await create(identity('di'))];
  const direct = tokenClient(server, google.token('di'));
  for (const [change, undo] of [
    [`ALTER USER '${id}' ROLE dba`, `ALTER USER '${id}' ROLE user`],
    [`ALTER USER '${id}' NOLOGIN`, `ALTER USER '${id}' LOGIN`],
    [`DROP USER '${id}'`, `RESTORE USER '${id}'`],
  ]) {
    assert.equal(await direct.value('SELECT auth.uid()'), id);
    await root.ok(change);
    await fails(signIn('di'), 400, 'invalid_credentials');
    await direct.fail('SELECT 1', 'INVALID_CREDENTIALS');
    await root.ok(undo);
  }
  await root.ok(`DROP USER '${id}' IMMEDIATELY`);
  await untilErased(root, id);
  await root.ok(`CREATE USER '${id}' REUSE NAME`);
  assert.notEqual(await idOf('di'), id);
});

test('the reset of an address removes the links only if it was unproved', async () => {
  const resets = {
    async magic(email: string) {
      await ok(connect(server).auth.signInWithOtp({ email }));
      await ok(connect(server).auth.verifyOtp({ type: 'magiclink', token_hash: await lastToken(server, email) }));
    },
    async native(email: string) {
      await authOk(server, 'recover', { email });
      await authOk(server, 'reset', { token: await lastToken(server, email), password });
    },
  };
  for (const [name, reset] of Object.entries(resets)) {
    for (const state of ['proved', 'unproved']) {
      const [subject, email] = [`${name}-${state}`, `${name}-${state}@example.org`];
      const id = await create(`EMAIL '${email}' EMAIL ${state} ${identity(subject)}`);
      await reset(email);
      assert.equal((await idOf(subject)) === id, state === 'proved', subject);
    }
  }
});

test('a recovery link expels a linked stranger without auth.confirm_email', async (t) => {
  const node = await Server.start({ config: { ...config, 'auth.confirm_email': false } });
  t.after(() => node.stop());
  const [email, { auth }] = ['fay@example.org', connect(node)];
  const id = await create(`EMAIL '${email}' EMAIL UNPROVED ${identity('fay')}`, node);
  await ok(auth.resetPasswordForEmail(email));
  assert.equal((await ok(auth.verifyOtp({ type: 'recovery', token_hash: await lastToken(node, email) }))).user?.id, id);
  assert.notEqual(await idOf('fay', node), id);
});

test('links survive a dump, a restart and a restore', async (t) => {
  const [node, copy] = await Promise.all([Server.start({ config }), Server.start({ config })]);
  t.after(() => Promise.all([node.stop(), copy.stop()]));
  const root = node.root();
  const id = await create(`EMAIL 'gus@example.org' EMAIL UNPROVED ${identity('g"\\us')}`, node);
  const own = await idOf('own', node);
  await root.ok(`ALTER USER '${own}' ADD ${identity('second')}`);
  const args = ['-p', String(node.port), '--token', node.rootToken(), 'dump'];
  const dump = execFileSync(cliBinary, args, { env: cleanEnv(node.dir), encoding: 'utf8' });
  await copy.root().all(dump.match(/^CREATE USER .*/gm)!.join('\n'));
  const accounts = "SELECT user_id, auth_data::jsonb FROM system.users WHERE role = 'user' ORDER BY 1";
  assert.deepEqual(await copy.root().rows(accounts), await root.rows(accounts));
  assert.deepEqual([await idOf('g"\\us', copy), await idOf('second', copy)], [id, own]);

  await runJob(root, "BACKUP DATABASE TO 'all'");
  await root.all(`ALTER USER '${own}' DROP ${identity('second')}; ALTER USER '${id}' ADD ${identity('later')}`);
  const newer = await create(identity('second'), node);
  const sessions = [await ok(signIn('second', {}, node)), await ok(signIn('later', {}, node))];
  assert.equal(sessions[0].user.id, newer);
  await node.restart();
  await runJob(node.root(), "RESTORE DATABASE FROM 'all'");
  assert.deepEqual([await idOf('g"\\us', node), await idOf('second', node)], [id, own]);
  assert.notEqual(await idOf('later', node), id);
  for (const { session } of sessions) {
    await fails(connect(node).auth.refreshSession(session), 400, 'refresh_token_not_found');
  }
});

test('a restore reports a linked subject that has since got its own account', async (t) => {
  const node = await Server.start({ config });
  t.after(() => node.stop());
  const root = node.root();
  await root.ok(`CREATE USER 'acme-1' ${identity('moved')}`);
  await runJob(root, "BACKUP DATABASE TO 'all'");
  await root.ok(`ALTER USER 'acme-1' DROP ${identity('moved')}`);
  const own = await idOf('moved', node);
  await runJob(root, "RESTORE DATABASE FROM 'all'");
  const message = await root.value("SELECT message FROM system.jobs WHERE job_type = 'restore'");
  assert.match(String(message), new RegExp(`warning: restored links hide 1 newer account.*'${own}'`));
  await root.ok(`ALTER USER 'acme-1' DROP ${identity('moved')}`);
  assert.equal(await idOf('moved', node), own);
});

test("a tenant's restore fails if another account has one of its links", { singleGroup: 'exact output' }, async (t) => {
  const copy = await Server.start({ config });
  t.after(() => copy.stop());
  const [root, link] = [copy.root(), identity('hal', other)];
  await server.root().ok(`CREATE USER 'acme-hal' ${link}`);
  await runJob(server.root(), "BACKUP USER 'acme-%' TO 'acme'");
  cpSync(join(server.dir, 'acme'), join(copy.dir, 'acme'), { recursive: true });
  const caller = () => tokenClient(copy, other.token('hal')).value('SELECT current_user_id()');
  const restore = "RESTORE USER 'acme-%' FROM 'acme'";

  await root.all(`CREATE USER holder ${link}; ${restore}`);
  await eventually(async () => {
    const jobs = await root.rows('SELECT message, exception_trace FROM system.jobs');
    assert.match(JSON.stringify(jobs), /one of its identities is linked to user/);
  });
  assert.equal(await caller(), 'holder');
  await root.ok(`ALTER USER holder DROP ${link}`);

  const own = await caller();
  await root.ok(restore);
  await eventually(async () => {
    const jobs = await root.rows('SELECT message, exception_trace FROM system.jobs');
    assert.match(JSON.stringify(jobs), /one of its identities has the account/);
  });
  await root.ok(`DROP USER '${own}' IMMEDIATELY`);
  await untilErased(root, String(own));
  await root.ok(restore);
  await eventually(() => root.ok("ALTER USER 'acme-hal' LOGIN"));
  assert.equal(await caller(), 'acme-hal');
});

test('a restore does not readmit a stranger whom the owner of the address has expelled', async (t) => {
  const node = await Server.start({ config });
  t.after(() => node.stop());
  const [email, { auth }] = ['ida@example.org', connect(node)];
  const id = await create(`PASSWORD '${password}' EMAIL '${email}' EMAIL UNPROVED ${identity('stranger')}`, node);
  await runJob(node.root(), "BACKUP DATABASE TO 'all'");
  await authOk(node, 'recover', { email });
  await authOk(node, 'reset', { token: await lastToken(node, email), password: newPassword });

  await runJob(node.root(), "RESTORE DATABASE FROM 'all'");
  assert.notEqual(await idOf('stranger', node), id);
  await fails(auth.signInWithPassword({ email, password }), 400, 'invalid_credentials');
  assert.equal((await ok(auth.signInWithPassword({ email, password: newPassword }))).user.id, id);
});
