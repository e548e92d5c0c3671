// Tests the push notifications of the template team-chat, with its backend and a local push service.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { TestContext } from 'node:test';
import { createClient, LogLevel } from '@kalamdb/client';
import { ADD_DEVICE, MUTE, PUSH_KEY, UNMUTE } from '../../examples/team-chat/web/src/queries.js';
import { awaitJob } from '../../tests/it/lib/cold.js';
import { erase } from '../../tests/it/lib/erasure.js';
import { filesWith } from '../../tests/it/lib/files.js';
import { runJob } from '../../tests/it/lib/group_recovery.js';
import { addGroup, stopGroups } from '../../tests/it/lib/groups.js';
import { Agent } from '../../tests/it/lib/mcp.js';
import { shardOf, startEightShards } from '../../tests/it/lib/moves.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { unzip } from '../../tests/it/lib/zip.js';
import { type Device, startPushService } from './lib/push_service.js';
import { createChat, password } from './lib/team_chat.js';

const APPLE = 'https://web.push.apple.com';
const config = { 'auth.allow_signup': true, 'auth.confirm_email': false, 'security.user_statements': 'listed' };
const bodiesOf = ({ received }: Device) => received.map(({ body }) => body).sort();

/** Starts a chat in which Ada has created a room. `join` adds a member, who has a direct conversation with her. */
async function start(t: TestContext, existing?: Server) {
  const server = existing ?? (await Server.start({ config }));
  t.after(() => server.stop());
  const [chat, service, root] = [await createChat(t, server), await startPushService(t), server.root()];
  await root.ok("ALTER TABLE team.messages SET (USER_WRITES = 'off')");

  async function login(user: string) {
    const client = createClient({ url: server.url, logLevel: LogLevel.None });
    const { access_token } = await client.login({ user, password });
    const { sid } = JSON.parse(Buffer.from(access_token.split('.')[1], 'base64url').toString());
    async function add(device = service.subscribe(), session: string = sid) {
      await client.sql(ADD_DEVICE as string, [device.endpoint, device.keys.p256dh, device.keys.auth, session]);
      return device;
    }
    const send = (room: unknown, body: string) => client.insert('team.messages', { room, body });
    return { client, sid, add, send };
  }
  async function create(name: string) {
    await server.createUser(name.toLowerCase());
    const user = await login(name.toLowerCase());
    await user.client.insert('team.people', { name });
    return user;
  }
  const ada = await create('Ada');
  const room = await ada.client.call('team.create_room', { title: 'Lisbon' });
  async function join(name: string) {
    const user = await create(name);
    const code = await root.value('SELECT invitation FROM team.rooms WHERE id = $1', [room]);
    await user.client.call('team.join_room', { code });
    return { ...user, direct: await user.client.call('team.open_direct', { person: 'ada' }) };
  }
  const untilSent = () =>
    eventually(async () => {
      const open = "SELECT sum(lag + in_flight) FROM system.topic_groups WHERE group_id = 'push'";
      assert.equal(await root.value(open), '0');
    });
  const owners = async () => (await root.rows('SELECT user_id FROM team.devices ORDER BY 1')).flat();
  const startBackend = () => chat.startBackend(service.env);
  return { server, chat, root, service, ada, room, login, join, untilSent, owners, startBackend };
}

test('a push reaches only members who want it, in sessions that are still active', async (t) => {
  const { root, service, ada, room, login, join, untilSent, owners, startBackend } = await start(t);
  const names = ['Ben', 'Muter', 'Leaver', 'Blocker', 'Changer', 'Banned', 'Out', 'Deleted', 'Dropped'];
  const users = [];
  for (const name of names) users.push(await join(name));
  const [ben, muter, leaver, blocker, changer, , out, deleted] = users;
  const [phone, ...others] = await Promise.all(users.map((user) => user.add()));
  const [own, tablet] = [await ada.add(), await (await login('out')).add(service.subscribe(APPLE))];
  assert.deepEqual(await ben.client.sql(PUSH_KEY as string), [{ key: null }]);

  // Everything changes after the messages were sent, but before the backend reads them.
  for (const { direct } of users) await ada.send(direct, 'Lunch?');
  const mention = names.map((name) => `@${name}`).join(' ');
  await ada.send(room, mention);
  await ada.send(room, 'For nobody in particular');
  await ada.send(ben.direct, 'Both, @Ben');
  await ada.send(ben.direct, 'A mistake');
  await root.ok("DELETE FROM team.messages WHERE body = 'A mistake'");
  for (const id of [room, muter.direct]) await muter.client.sql(MUTE as string, [id]);
  await leaver.client.call('team.leave_direct', { room_id: leaver.direct });
  await leaver.client.call('team.remove_member', { room_id: room, member: 'leaver' });
  await blocker.client.call('team.block_person', { other: 'ada' });
  await changer.client.changePassword(password, 'Another-Password-8!');
  await out.client.logout();
  await deleted.client.deleteAccount(password);
  await root.all("ALTER USER 'banned' NOLOGIN; DROP USER 'dropped'");

  await ada.add(service.subscribe('https://push.example.org'));
  await ben.send(ben.direct, 'Hello');
  let log = '';
  (await startBackend()).stderr!.on('data', (text) => (log += text));
  await untilSent();
  assert.match(log, /removed a device of ada at push.example.org: its host is not in SERVICES/);
  assert.match(log, /removed a device of out at [\w.]+: its session has ended/);
  assert.deepEqual(bodiesOf(own), ['Hello']);
  assert.deepEqual(bodiesOf(phone), [mention, 'Both, @Ben', 'Lunch?']);
  const message = await root.value('SELECT id FROM team.messages WHERE body = $1', [mention]);
  assert.deepEqual(
    phone.received.find(({ body }) => body === mention),
    { user: 'ben', room, message, title: 'Ada in Lisbon', body: mention },
  );
  assert.equal(phone.received.find(({ body }) => body === 'Lunch?')!.title, 'Ada');
  assert.deepEqual(bodiesOf(tablet), [mention, 'Lunch?']);
  assert.deepEqual(others.flatMap(bodiesOf), []);
  assert.deepEqual(await owners(), ['ada', 'ben', 'blocker', 'leaver', 'muter', 'out']);
  assert.deepEqual(await ben.client.sql(PUSH_KEY as string), [{ key: [...service.signers].join() }]);

  await muter.client.sql(UNMUTE as string, [muter.direct]);
  await ada.send(muter.direct, 'Hello again');
  await eventually(() => assert.deepEqual(bodiesOf(others[0]), ['Hello again']));
});

test('the backend requests only push services, and a user controls only her devices', {
  list: 'test-long',
}, async (t) => {
  const { root, service, ada, join, untilSent, owners, startBackend } = await start(t);
  const [ben, eve, mal] = [await join('Ben'), await join('Eve'), await join('Mal')];
  await startBackend();
  const forbidden = `http://fcm.googleapis.com https://example.org https://127.0.0.1 https://[::1] https://2130706433
    https://fcm.googleapis.com.example.org https://evilfcm.googleapis.com https://evilpush.apple.com
    https://fcm.googleapis.com@example.org https://user:secret@fcm.googleapis.com https://fcm.googleapis.com:8443
    https://example.org\\@fcm.googleapis.com https://example.org#.push.apple.com https://example.org?.push.apple.com
    https://example.org/.push.apple.com file://fcm.googleapis.com fcm.googleapis.com`.split(/\s+/);
  for (const origins of [forbidden.slice(0, 10), forbidden.slice(10)]) {
    for (const origin of origins) await eve.add(service.subscribe(origin));
    await ada.send(eve.direct, 'Hello');
    await untilSent();
    assert.deepEqual([service.requests, await owners()], [[], []]);
  }

  // A redirect is not followed, and a subscription that has expired is removed.
  const statuses = [307, 404, 410];
  for (const status of statuses) {
    const device = await eve.add(service.subscribe(APPLE));
    device.respond = (response) => response.writeHead(status, { location: 'https://fcm.googleapis.com/next' }).end();
  }
  await ada.send(eve.direct, 'Hello');
  await untilSent();
  assert.deepEqual([service.requests.length, await owners()], [statuses.length, ['eve']]);

  // Eve registers Ben's endpoint, even with his session, and then more devices than she can have.
  const phone = await ben.add();
  await eve.add(phone, ben.sid);
  await ada.send(eve.direct, 'For Eve');
  await untilSent();
  await eve.add(phone);
  await Promise.all(Array.from({ length: 15 }, () => eve.add()));
  assert.deepEqual(await owners(), ['ben', ...Array(10).fill('eve')]);
  await ada.send(ben.direct, 'For Ben');
  await untilSent();
  assert.deepEqual(bodiesOf(phone), ['For Ben']);

  // These jobs fail and wait for another attempt, so the test waits for a later one.
  const addresses = ['127-0-0-1', '10-1-2-3', '169-254-169-254', '192-168-0-1', '0-0-0-0', '0--1', 'fd00--1'];
  for (const name of [...addresses, 'fe80--1', '0--ffff-7f00-1']) {
    await mal.add(service.subscribe(`https://${name}.push.apple.com`));
  }
  const last = await mal.add(service.subscribe('https://db5p.notify.windows.com'));
  last.respond = (response) => response.writeHead(last.received.length === 1 ? 503 : 201).end();
  service.requests.length = 0;
  await ada.send(mal.direct, 'Hello');
  await eventually(() => assert.equal(last.received.length, 2));
  assert.deepEqual(new Set(service.requests), new Set([last.endpoint.slice('https://'.length)]));

  // Even if users could send any statement, they could read neither the private key nor a device.
  for (const table of ['team.push_keys', 'team.devices']) {
    const { status, results } = await root.sql(`EXECUTE AS USER 'eve' (SELECT * FROM ${table})`);
    assert.ok(status === 'error' || results[0].rows!.length === 0, table);
  }
});

test('pushes arrive through a crash of the backend, which keeps its keys', { list: 'test-long' }, async (t) => {
  const { service, ada, room, join, untilSent, startBackend } = await start(t);
  const ben = await join('Ben');
  const phone = await ben.add();
  const accept = phone.respond;
  phone.respond = () => {};
  const backend = await startBackend();
  await ada.send(ben.direct, 'Lunch?');
  await ada.send(room, 'Hi @Ben');
  await eventually(() => assert.equal(phone.received.length, 2));
  backend.kill('SIGKILL');
  await once(backend, 'exit');

  const first = phone.received.splice(0);
  phone.respond = accept;
  await startBackend();
  await untilSent();
  assert.deepEqual(bodiesOf(phone), ['Hi @Ben', 'Lunch?']);
  assert.deepEqual(new Set(phone.received), new Set(first)); // The message's id is the notification's tag.
  assert.equal(service.signers.size, 1);
});

test("a user's silent endpoints delay no other user", { list: 'test-long' }, async (t) => {
  const { root, service, ada, join, startBackend } = await start(t);
  const [ben, eve, mal] = [await join('Ben'), await join('Eve'), await join('Mal')];
  const phone = await ben.add();
  let [opened, closed] = [0, 0];
  for (let i = 0; i < 10; i++) {
    (await eve.add()).respond = (response) => void (opened++, response.on('close', () => closed++));
    await mal.add(service.subscribe('https://silent.push.apple.com'));
  }
  await startBackend();
  await ada.send(mal.direct, 'Hello');
  // These are more jobs than the worker runs at once.
  for (let i = 0; i < 120; i++) await ada.send(eve.direct, `Note ${i}`);
  await eventually(() => assert.ok(opened >= 20));
  await ada.send(ben.direct, 'Lunch?');
  await eventually(() => assert.deepEqual(bodiesOf(phone), ['Lunch?']));
  // A worker that waited for the silent requests would have let hundreds of them time out first.
  assert.ok(opened >= 20 && opened - closed <= 20 && closed <= 40, `${opened} requests, ${closed} timeouts`);
  assert.equal(await root.value("SELECT count(*) FROM team.devices WHERE user_id = 'eve'"), '10');
});

test('a push has no text or name if the backend cannot check the session', { list: 'test-long' }, async (t) => {
  const { root, ada, join, untilSent, startBackend } = await start(t);
  const ben = await join('Ben');
  const phone = await ben.add();
  await root.ok("ALTER USER 'ben' SET ROLE 'dba'"); // A service account cannot act for an administrator.
  await ada.send(ben.direct, 'Lunch?');
  const message = await root.value('SELECT id FROM team.messages');
  await startBackend();
  await untilSent();
  assert.deepEqual(phone.received, [{ user: 'ben', room: ben.direct, message }]);
});

test('a session is checked if its user is in another group', { list: 'test-long' }, async (t) => {
  const cluster = await startEightShards(config);
  t.after(() => stopGroups(cluster));
  const { root, ada, login, join, untilSent, owners, startBackend } = await start(t, cluster.groups[0][0]);
  const ben = await join('Ben');
  await addGroup(cluster);
  const shard = await shardOf(root, 'ben');
  await eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`));
  const [phone, tablet] = [await ben.add(), await (await login('ben')).add()];
  await startBackend();
  await ada.send(ben.direct, 'Lunch?');
  await untilSent();
  assert.deepEqual([phone, tablet].map(bodiesOf), [['Lunch?'], ['Lunch?']]);

  await ben.client.logout();
  await ada.send(ben.direct, 'At noon?');
  await untilSent();
  await root.ok("ALTER USER 'ben' NOLOGIN");
  await ada.send(ben.direct, 'A secret');
  await untilSent();
  assert.deepEqual([phone, tablet].map(bodiesOf), [['Lunch?'], ['At noon?', 'Lunch?']]);
  assert.deepEqual(await owners(), []);
});

test('an erasure removes a device from every file, also from the jobs', { list: 'test-long' }, async (t) => {
  const { server, root, service, ada, join, untilSent, startBackend } = await start(t);
  const [ben, eve] = [await join('Ben'), await join('Eve')];
  const [phone, other] = [await ben.add(), await eve.add()];
  for (const { direct } of [ben, eve]) await ada.send(direct, 'Lunch?');
  const holders = () => filesWith(server.dataDir, (file) => file.includes(phone.keys.auth));
  assert.notDeepEqual(holders(), []);
  await erase(root, 'ben');
  assert.deepEqual(holders(), []);
  await startBackend();
  await untilSent();
  assert.deepEqual([service.requests.length, bodiesOf(other)], [1, ['Lunch?']]);
});

test('a restore does not resume the pushes of a session that has ended', { list: 'test-long' }, async (t) => {
  const { root, ada, login, join, untilSent, owners, startBackend } = await start(t);
  const ben = await join('Ben');
  const [phone, tablet] = [await ben.add(), await (await login('ben')).add()];
  await startBackend();
  await ada.send(ben.direct, 'Lunch?');
  await untilSent();
  const path = `${makeTempDir()}/backup`;
  await runJob(root, `BACKUP DATABASE TO '${path}'`);
  await ben.client.logout();
  const expected = ['Lunch?'];
  for (const scope of ['DATABASE team', 'DATABASE']) {
    assert.equal((await runJob(root, `RESTORE ${scope} FROM '${path}'`)).status, 'completed');
    expected.push(`Restored the ${scope}`);
    await ada.send(ben.direct, expected.at(-1)!);
    await eventually(() => assert.deepEqual(bodiesOf(tablet), expected.toSorted()));
    await eventually(async () => assert.deepEqual(await owners(), ['ben']));
    assert.deepEqual(bodiesOf(phone), ['Lunch?']);
  }
});

test('failing devices leave one job each, and registrations have a quota', { list: 'test-long' }, async (t) => {
  const { root, service, ada, join, owners, startBackend } = await start(t);
  const [eve, mal] = [await join('Eve'), await join('Mal')];
  const invalid = service.subscribe();
  invalid.keys.p256dh = 'A'.repeat(87);
  await mal.add(invalid);
  const failing = await eve.add();
  failing.respond = (response) => response.writeHead(503).end();
  await eve.add(service.subscribe('https://10-0-0-1.push.apple.com'));
  // These are more jobs than can run for one user, so some are also postponed.
  for (let i = 0; i < 30; i++) await ada.send(eve.direct, `Note ${i}`);
  await ada.send(mal.direct, 'Hello');
  await startBackend();
  const open = "SELECT sum(lag + in_flight) FROM system.topic_groups WHERE group_id = 'push'";
  await eventually(async () => assert.equal(await root.value(open), '2'));
  assert.deepEqual(await owners(), ['eve', 'eve']);
  failing.respond = (response) => response.writeHead(201).end();
  failing.received.length = 0;
  await eventually(() => assert.deepEqual(bodiesOf(failing), ['Note 29']));

  const phone = await mal.add();
  for (let i = 0; i < 110; i++) await mal.add(phone); // An unchanged registration is free.
  await assert.rejects(async () => {
    for (let i = 0; i < 110; i++) await mal.add();
  }, /100/);
});

test('the backend does not start with a contact that push services reject', { list: 'test-long' }, async (t) => {
  const { chat } = await start(t);
  const backend = await chat.startBackend({ PUSH_CONTACT: 'you@example.org' });
  assert.deepEqual(await once(backend, 'exit'), [1, null]);
});

test('no export or agent reveals the private key, and an agent cannot add a device', {
  list: 'test-long',
}, async (t) => {
  const server = await Server.start({ config: { ...config, 'security.user_statements': 'any' } });
  const { root, ada, startBackend } = await start(t, server);
  const phone = await ada.add();
  await startBackend();
  await eventually(async () => assert.equal(await root.value('SELECT count(*) FROM team.push_keys'), '1'));
  const key = String(await root.value('SELECT private_key FROM team.push_keys'));

  const user = await server.login('ada');
  const agent = await Agent.create(user, 'agent', "SCOPE = 'read, write, write:shared'");
  await user.fail('SELECT * FROM team.push_keys', 'PERMISSION_DENIED');
  await assert.rejects(agent.rows('SELECT * FROM team.push_keys'), /push_keys/);
  // An agent's device would receive messages after its token was dropped.
  const { p256dh, auth } = phone.keys;
  const call = `SELECT team.add_device('${phone.endpoint}0', '${p256dh}', '${auth}', '${ada.sid}')`;
  await assert.rejects(agent.write(call), /an agent cannot/);
  await awaitJob(root, /UE-\w+/.exec(await user.message('EXPORT USER DATA'))![0]);
  const [{ download_url }] = (await user.objects('SHOW EXPORT')) as [{ download_url: string }];
  const zip = await fetch(new URL(download_url, server.url), { headers: { authorization: `Bearer ${user.token}` } });
  const exported = [...unzip(Buffer.from(await zip.arrayBuffer())).values()].join();
  assert.ok(exported.includes(phone.endpoint));
  assert.ok(!exported.includes(key) && !server.log().includes(key));
});
