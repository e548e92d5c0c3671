// Tests ALTER USER ... NOLOGIN and LOGIN.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { uploadOk } from '../lib/files.js';
import { startGroups, stopGroups, through } from '../lib/groups.js';
import { Agent } from '../lib/mcp.js';
import { FakeProvider, tokenClient } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';
import { authFails, authOk, bearer, callAuth, clientOf, lastToken, mailsTo } from '../lib/signup.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

/** Suspends a user at `server` while the user is connected to `node`. */
async function checkSuspension(server: Server, node: Server): Promise<void> {
  const root = server.root();
  const login = { user: 'ann', password: PASSWORD };
  await root.ok('CREATE USER TABLE notes (id INT PRIMARY KEY)');
  const ann = through(node, await server.createUser('ann'));
  await ann.ok('INSERT INTO notes VALUES (1)');
  const [socket, wire, agent] = [await Socket.open(ann), await Wire.connect(node, login), await Agent.create(ann)];
  const basic = async () => {
    const headers = { authorization: `Basic ${btoa(`ann:${PASSWORD}`)}`, 'content-type': 'application/json' };
    return (await fetch(`${node.url}/v1/api/sql`, { method: 'POST', headers, body: '{"sql":"SELECT 1"}' })).status;
  };
  assert.equal(await basic(), 200);
  await ann.fail(`ALTER USER ann NOLOGIN PASSWORD '${PASSWORD}' OLD PASSWORD '${PASSWORD}'`, 'PERMISSION_DENIED');
  await root.fail('ALTER USER root NOLOGIN', undefined, /cannot be suspended/);
  await (await server.createUser('dan', 'dba')).fail('ALTER USER dan NOLOGIN', undefined, /cannot be suspended/);

  await root.ok('ALTER USER ann WITH NOLOGIN');
  await socket.waitClosed();
  await eventually(async () => assert.equal((await ann.sql('SELECT 1')).http, 401));
  assert.equal(await basic(), 401);
  await assert.rejects(wire.value('SELECT 1'), /28000/);
  await assert.rejects(Wire.connect(node, login), /28P01/);
  await assert.rejects(agent.rows('SELECT 1'), /401 Invalid credentials/);
  assert.match(JSON.stringify(await callAuth(node, 'login', login)), /is suspended/);
  assert.doesNotMatch(JSON.stringify(await callAuth(node, 'login', { ...login, password: 'wrong' })), /suspended/);
  await root.fail("CREATE TOKEN 'late' FOR USER 'ann'", undefined, /suspended user/);
  assert.deepEqual(await root.rows('SELECT user_id FROM system.users WHERE suspended'), [['ann']]);
  assert.equal(await root.value("SELECT rolcanlogin FROM pg_catalog.pg_roles WHERE rolname = 'ann'"), false);
  assert.deepEqual(await root.rows("EXECUTE AS USER 'ann' (SELECT id FROM notes)"), [[1]]);

  await root.ok('ALTER USER ann LOGIN');
  assert.equal((await ann.sql('SELECT 1')).http, 401);
  assert.deepEqual(await (await node.login('ann')).rows('SELECT id FROM notes'), [[1]]);
}

test('a suspended user loses all access, and keeps all data', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await checkSuspension(server, server);
});

test('a suspension covers refreshes, links, resets and providers, and survives a restart and a dump', async (t) => {
  const provider = await FakeProvider.start('/');
  const server = await Server.start({ config: { ...provider.settings('one'), 'auth.allow_signup': true } });
  t.after(() => server.stop());
  const [root, email, password] = [server.root(), 'ann@example.org', PASSWORD];
  await authOk(server, 'signup', { email });
  const session = await authOk(server, 'confirm', { token: await lastToken(server, email), password });
  await authOk(server, 'recover', { email });
  const token = await lastToken(server, email);

  const [ann, ada] = [clientOf(server, session), tokenClient(server, provider.token('ada'))];
  await root.ok('CREATE USER TABLE docs (id INT PRIMARY KEY, scan FILE)');
  await uploadOk(ann, "INSERT INTO docs VALUES (1, FILE('a'))", { a: 'text' });
  const link = await ann.value('SELECT FILE_URL(scan, 600) FROM docs');
  assert.equal(await (await fetch(server.url + link)).text(), 'text');
  await ada.ok('SELECT 1');

  const assertLockedOut = async () => {
    await ada.fail('SELECT 1', 'INVALID_CREDENTIALS');
    assert.equal((await fetch(server.url + link)).status, 404);
    await authFails(callAuth(server, 'refresh', undefined, bearer(session.refresh_token)), 401, 'unauthorized');
    await authFails(callAuth(server, 'login', { email, password }), 401, 'unauthorized');
    await authFails(callAuth(server, 'reset', { token, password }), 400, 'invalid_token');
    await authOk(server, 'recover', { email });
    assert.equal((await mailsTo(server, email)).length, 2);
  };
  await root.all(`ALTER USER '${session.user.id}' NOLOGIN; ALTER USER 'one:ada' NOLOGIN`);
  await assertLockedOut();
  await server.restart();
  await assertLockedOut();

  await root.ok('DROP TABLE docs');
  const args = ['-p', String(server.port), '--token', server.rootToken(), 'dump'];
  const dump = execFileSync(cliBinary, args, { env: cleanEnv(server.dir), encoding: 'utf8' });
  assert.equal(dump.match(/CREATE USER .* NOLOGIN/g)?.length, 2);
});

test('a suspension applies in other groups', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  await checkSuspension(cluster.groups[0]![0]!, cluster.groups[1]![0]!);
});
