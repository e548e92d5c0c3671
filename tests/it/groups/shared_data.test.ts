// Tests the features that combine global data with the data of a user in another group. Ann's shard is in group 1.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { findLeader } from '../lib/cluster.js';
import { addGroup, type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, type Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

let cluster: Sharded, zero: Server, root: Client, ann: Client, admin: Client;
const receive = (socket: Socket, text: RegExp) => socket.find((m) => text.test(JSON.stringify(m)));

async function subscribe(client: Client, sql: string, options = {}): Promise<Socket> {
  const socket = await Socket.open(client);
  socket.subscribe('s', sql, options);
  await receive(socket, /subscription_ack/);
  return socket;
}

before(async () => {
  cluster = await startGroups([1, 3]);
  [zero] = cluster.groups[0];
  root = zero.root();
  await root.all(`CREATE NAMESPACE a; CREATE USER TABLE a.u (id INT PRIMARY KEY);
    CREATE SHARED TABLE a.s (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    CREATE STREAM TABLE a.own (id INT) WITH (TTL_SECONDS = 600);
    CREATE STREAM TABLE a.typing (id INT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 600, SCOPE = 'SHARED');
    CREATE POLICY see ON a.typing FOR SELECT USING (id IN (SELECT -id FROM a.s)); INSERT INTO a.s VALUES (-1)`);
  ann = through(cluster.groups[1][0], await zero.createUser('ann'));
  admin = through(cluster.groups[1][0], await zero.createUser('dan', 'dba'));
  for (const [shard] of await root.rows("SELECT shard_id FROM system.users WHERE user_id IN ('ann', 'dan')")) {
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
  }
  await ann.ok('INSERT INTO a.u VALUES (1)');
});
after(() => stopGroups(cluster));

test('every node has the current rows of a shared STREAM table', async () => {
  const clients = cluster.groups[1].map((node) => through(node, ann));
  const sockets = await Promise.all(clients.map((client) => subscribe(client, 'SELECT id, body FROM a.typing')));
  const write = async (body: string) => {
    await Promise.all([
      root.ok('INSERT INTO a.typing (id, body) VALUES (1, $1)', [body]),
      ann.ok('INSERT INTO a.own VALUES (1)'),
    ]);
    const expected = await root.rows('SELECT body, _seq FROM a.typing WHERE id = 1');
    for (const [i, client] of clients.entries()) {
      assert.deepEqual(await client.rows('SELECT body, t._seq FROM a.typing t JOIN a.u USING (id)'), expected);
      await receive(sockets[i], new RegExp(body));
    }
  };
  for (let i = 0; i < 5; i++) {
    await write(`key ${i}`);
  }
  await root.ok('DELETE FROM a.typing WHERE id = 1');
  await Promise.all(sockets.map((socket) => receive(socket, /"delete"/)));
  await root.ok('ALTER TABLE a.typing ADD COLUMN n INT');
  await write('altered');
  await (await findLeader(cluster.groups[1])).root().ok('CLUSTER STEPDOWN');
  await findLeader(cluster.groups[1]);
  await write('new leader');
  await zero.restart();
  await eventually(async () => assert.deepEqual(await ann.rows('SELECT id FROM a.typing'), []));
  root = zero.root();
  await write('restarted');
  await Promise.all(sockets.map((socket) => socket.close()));
});

test("a topic's source follows DDL from the feed", async () => {
  await root.all('CREATE TOPIC a.t; ALTER TOPIC a.t ADD SOURCE a.u ON INSERT');
  await root.ok('ALTER TABLE a.u ADD COLUMN extra INT');
  await ann.ok('INSERT INTO a.u VALUES (2, 7)');
  const messages = await root.objects('CONSUME FROM a.t FROM EARLIEST');
  assert.deepEqual(
    messages.map((m) => JSON.parse(m.payload as string).extra),
    [7],
  );
});

test('a join with a SHARED table follows the feed, and resumes with all rows', async () => {
  await root.all('CREATE USER TABLE a.p (id INT PRIMARY KEY, body TEXT); INSERT INTO a.s VALUES (1), (2)');
  // A subscription with such a policy would need a second cursor.
  const policy = 'CREATE POLICY listed ON a.p AS RESTRICTIVE USING (id IN (SELECT id FROM a.s))';
  await root.fail(policy, undefined, /cannot read other tables/);
  const sql = 'SELECT p.id, body FROM a.p p JOIN a.s s ON s.id = p.id';
  const socket = await subscribe(ann, sql);
  await ann.ok("INSERT INTO a.p VALUES (1, 'kept'), (2, 'hidden')");
  await receive(socket, /"hidden"[,}\]]/);
  await root.ok('DELETE FROM a.s WHERE id = 2');
  await receive(socket, /"delete"/);
  await ann.ok("UPDATE a.p SET body = 'again' WHERE id = 1");
  const resumed = await subscribe(ann, sql, { from: await ann.value('SELECT max(_seq) FROM a.p') });
  await receive(resumed, /again/);
  await Promise.all([socket.close(), resumed.close()]);
});

test("SHOW CHANGE and UNDO read only the history in the user's group", async () => {
  const remote = through(zero, ann);
  const { change_id } = await (await Agent.create(remote)).write('INSERT INTO a.u (id) VALUES (70)');
  assert.equal((await remote.rows(`SHOW CHANGE ${change_id}`)).length, 1);
  await remote.fail('SHOW CHANGE 5', undefined, /change 5 not found/);
  await remote.ok(`UNDO ${change_id}`);
  assert.deepEqual(await ann.rows('SELECT id FROM a.u WHERE id = 70'), []);
});

test("a migration does not drop a column that has another group's values", async () => {
  await root.ok('CREATE USER TABLE a.m (id INT PRIMARY KEY, old TEXT, new TEXT)');
  await ann.ok("INSERT INTO a.m (id, old) VALUES (1, 'kept')");
  for (const client of [root, admin]) {
    await client.fail('UPDATE a.m SET new = old WHERE TRUE; ALTER TABLE a.m DROP COLUMN old', undefined, /other users/);
    await client.fail('SELECT count(old) FROM a.m; ALTER TABLE a.m DROP COLUMN old', undefined, /other users/);
  }
  const wire = await Wire.connect(cluster.groups[1][0], { user: 'dan' });
  await wire.rows('BEGIN; SELECT count(old) FROM a.m');
  await assert.rejects(wire.rows('ALTER TABLE a.m DROP COLUMN old'), /after a query/);
  wire.close();
  assert.equal(await ann.value('SELECT old FROM a.m'), 'kept');
});

test('sync reports stale SHARED tables while group 0 is unavailable', async () => {
  const [shared, own] = [await subscribe(ann, 'SELECT * FROM a.s'), await subscribe(ann, 'SELECT * FROM a.u')];
  const sync = (socket: Socket, id: number) => {
    socket.send({ type: 'sync', id });
    return receive(socket, new RegExp(`"synced","id":${id}`));
  };
  assert.deepEqual(await sync(shared, 1), { type: 'synced', id: 1 });
  await zero.stop();
  assert.deepEqual(await sync(shared, 2), { type: 'synced', id: 2 });
  assert.equal(shared.messages.filter((m) => m.type === 'error').length, 1);
  await receive(shared, /SHARED tables may be stale/);
  assert.deepEqual(await sync(own, 3), { type: 'synced', id: 3 });
  assert.equal(own.messages.filter((m) => m.type === 'error').length, 0);
  await eventually(async () => {
    shared.messages.length = 0; // A ping relies on an earlier contact with group 0 for only a second.
    await sync(shared, 0);
    assert.equal(shared.messages.filter((m) => m.type === 'error').length, 1);
  });
  await Promise.all([shared.close(), own.close()]);
});

test('while group 0 is unavailable, a write reads no stale rows, and a partial batch is not retryable', async () => {
  const replies = await Promise.all([
    ann.sql('DELETE FROM a.m WHERE id NOT IN (SELECT id FROM a.s)'),
    admin.sql('INSERT INTO a.m (id) VALUES (80); SELECT count(*) FROM system.jobs'),
  ]);
  assert.deepEqual(
    replies.map((reply) => reply.error?.code),
    ['CLUSTER_UNAVAILABLE', 'COMMIT_UNKNOWN'],
    JSON.stringify(replies),
  );
});

test('CREATE STORAGE requires every group to see the location', async () => {
  const create = (id: string, path: string) => `CREATE STORAGE ${id} TYPE filesystem BASE_DIRECTORY '${path}'`;
  await zero.start();
  await eventually(() => zero.root().ok(create('common', makeStorageDir())));
  // This path is a different directory for each server.
  await zero.root().fail(create('private', '/proc/self/cwd/private'), undefined, /group 1 cannot read a file/);
  assert.match(await zero.root().message('CLUSTER UPGRADE'), /already uses format/);
});

test('a group with a wrong clock uses the time of group 0', async () => {
  const clock = adjustableClock();
  const [node] = await addGroup(cluster, 1, { env: clock.env });
  clock.set(-24);
  await eventually(() => assert.match(node.log(), /uses the time of group 0/));
  const seconds = Number(await node.root().value('SELECT extract(epoch FROM now())'));
  assert.ok(Math.abs(seconds - Date.now() / 1000) < 600, `${seconds}`);
});
