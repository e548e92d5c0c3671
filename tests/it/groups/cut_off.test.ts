// Tests that a group without contact to group 0 ends the subscriptions that depend on SHARED tables, and no others.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Auth, core, createClient } from '@kalamdb/client';
import { findLeader, readiness } from '../lib/cluster.js';
import { nodeId, type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { shardOf } from '../lib/moves.js';
import { eventually, sleep } from '../lib/random.js';
import { becomes, openSocket } from '../lib/realtime.js';
import type { Server } from '../lib/server.js';
import { supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { brief, PASSWORD, query, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const links = new Links();
let cluster: Sharded, root: Client, ann: Client;
const idsOf = (group: number) => [0, 1, 2].map((index) => nodeId(group, index));
const errorsOf = ({ messages }: Socket) => messages.filter((m) => m.type === 'error');

async function subscribe(node: Server, queries: Record<string, string>): Promise<Socket> {
  const socket = await Socket.open(through(node, ann));
  for (const [id, sql] of Object.entries(queries)) {
    socket.subscribe(id, sql);
    const reply = await socket.find((m) => m.subscription_id === id);
    assert.equal(reply.type, 'subscription_ack', JSON.stringify(reply));
  }
  return socket;
}

before(async () => {
  cluster = await startGroups([3, 3], { ...supabaseConfig, 'supabase.user_sql': true }, {}, links);
  root = cluster.groups[0][0].root();
  await root.all(`CREATE SHARED TABLE rooms (id INT PRIMARY KEY); CREATE POLICY p ON rooms USING (true);
    CREATE USER TABLE notes (id INT PRIMARY KEY); CREATE SHARED TABLE posts (id INT PRIMARY KEY);
    CREATE POLICY p ON posts USING (id IN (SELECT id FROM rooms)); INSERT INTO rooms VALUES (1)`);
  ann = await cluster.groups[1][0].createUser('ann');
  await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP 1`);
});
after(() => stopGroups(cluster));

test('subscriptions that depend on SHARED tables end and resume, and the others continue', async (t) => {
  const leader = await findLeader(cluster.groups[1]);
  const node = cluster.groups[1].find((one) => one !== leader)!;
  const client = createClient({ url: node.url, auth: Auth.jwt(ann.token) });
  t.after(() => client.disconnect());
  const [rooms, notes] = ['rooms', 'notes'].map((table) => {
    const watch = client.watch(table);
    t.after(watch.subscribe(() => undefined));
    return () => [watch.getSnapshot().status === 'live', watch.getSnapshot().rows.length];
  });
  await becomes(() => [...rooms(), ...notes()], [true, 1, true, 0]);

  const socket = await subscribe(node, {
    table: 'SELECT * FROM rooms',
    join: 'SELECT id FROM notes JOIN rooms USING (id)',
    policy: 'SELECT * FROM posts',
    own: 'SELECT * FROM notes',
    series: 'SELECT id FROM notes JOIN generate_series(1, 3) g(id) USING (id)',
  });
  const channels = await openSocket(node);
  t.after(() => channels.ws.close());
  for (const table of ['rooms', 'posts', 'notes']) {
    assert.equal((await channels.subscribe(ann.token, table, table)).status, 'ok');
  }
  const failedChannels = () => channels.messages.filter((m) => m.event === 'phx_error').map((m) => m.topic);
  const wire = await Wire.connect(node, { user: 'ann', password: PASSWORD });
  t.after(() => wire.close());
  wire.send(query('SUBSCRIBE TO rooms'));
  let last = brief((await wire.next())!);

  const began = Date.now();
  links.separate(idsOf(0), idsOf(1));
  t.after(() => links.heal());
  await root.ok('INSERT INTO rooms VALUES (2)');
  await eventually(() => assert.deepEqual(rooms(), [false, 1]));
  assert.ok(Date.now() - began < 8000, `${Date.now() - began} ms`);
  await becomes(
    () =>
      errorsOf(socket)
        .map((m) => `${m.subscription_id} ${m.code} ${m.retryable}`)
        .sort(),
    ['join', 'policy', 'table'].map((id) => `${id} CLUSTER_UNAVAILABLE true`),
  );
  await becomes(() => failedChannels().sort(), ['realtime:posts', 'realtime:rooms']);
  while (!last.startsWith('E')) {
    last = brief((await wire.next())!);
  }
  assert.equal(last, 'E 57P03');

  assert.equal((await channels.subscribe(ann.token, 'rooms', 'again')).status, 'error');
  assert.equal(await readiness(node), 'ready');
  await ann.ok('INSERT INTO notes VALUES (1)');
  await client[core].live.sync();
  assert.deepEqual([...rooms(), ...notes()], [false, 1, true, 1]);
  await becomes(channels.ids, [1]);
  await socket.find((m) => m.type === 'change' && m.subscription_id === 'own');

  links.heal();
  await eventually(() => assert.deepEqual(rooms(), [true, 2]));
  assert.equal((await channels.subscribe(ann.token, 'rooms', 'later')).status, 'ok');
  await socket.close();
});

for (const group of [0, 1]) {
  test(`an election in group ${group} ends no subscription`, { list: 'qualify' }, async (t) => {
    const leader = await findLeader(cluster.groups[group]);
    const others = cluster.groups[1].filter((node) => node !== leader);
    // After the previous test, a node refuses the subscription until it has heard from group 0 again.
    const subscribeToRooms = (node: Server) => eventually(() => subscribe(node, { s: 'SELECT * FROM rooms' }));
    const sockets = await Promise.all(others.map(subscribeToRooms));
    await leader.pause(); // requests to a silent leader must time out, which is the slowest case
    t.after(() => process.kill(leader.pid, 'SIGCONT'));
    await sleep(10_000); // longer than a group without contact keeps its subscriptions
    for (const socket of sockets) {
      assert.deepEqual([errorsOf(socket), socket.closed], [[], undefined]);
      await socket.close();
    }
  });
}
