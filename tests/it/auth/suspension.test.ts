// Tests ALTER USER ... NOLOGIN and LOGIN.
import assert from 'node:assert/strict';
import { startGroups, stopGroups, through } from '../lib/groups.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { callAuth } from '../lib/signup.js';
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

  await root.ok('ALTER USER ann WITH NOLOGIN');
  await socket.waitClosed();
  await eventually(async () => assert.equal((await ann.sql('SELECT 1')).http, 401));
  assert.equal(await basic(), 401);
  await assert.rejects(wire.value('SELECT 1'));
  await assert.rejects(Wire.connect(node, login));
  await assert.rejects(agent.rows('SELECT 1'));
  assert.match(JSON.stringify(await callAuth(node, 'login', login)), /is suspended/);
  assert.doesNotMatch(JSON.stringify(await callAuth(node, 'login', { ...login, password: 'wrong' })), /suspended/);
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

test('a suspension applies in other groups', { tier: 'slow' }, async (t) => {
  const cluster = await startGroups([1, 1]);
  t.after(() => stopGroups(cluster));
  await checkSuspension(cluster.groups[0]![0]!, cluster.groups[1]![0]!);
});
