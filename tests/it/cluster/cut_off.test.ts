// Tests that a node which has lost its leader ends its subscriptions, and that an election ends none.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, afterEach, before } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { findLeader, readiness, startCluster, untilHealthy } from '../lib/cluster.js';
import { Streams } from '../lib/durable.js';
import { Links } from '../lib/links.js';
import { eventually, sleep } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import type { Server } from '../lib/server.js';
import { secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { brief, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const links = new Links();
let nodes: Server[], leader: Server, followers: Server[];
const idOf = (node: Server) => nodes.indexOf(node) + 1;

async function heal(): Promise<void> {
  links.heal();
  await untilHealthy(nodes);
  leader = await findLeader(nodes);
  followers = nodes.filter((node) => node !== leader);
}

async function subscribe(node: Server): Promise<Socket> {
  const socket = await Socket.open(node.root());
  socket.subscribe('s', 'SELECT * FROM t');
  await socket.find((m) => m.type === 'subscription_ack');
  return socket;
}

before(async () => {
  nodes = await startCluster({ config: { ...supabaseConfig, 'server.workers': 1 } }, undefined, links);
  await heal();
  await leader.root().all('CREATE SHARED TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)');
});
afterEach(heal);
after(() => Promise.all(nodes.map((node) => node.stop())));

test('an isolated follower ends the subscriptions of every protocol, and the SDK resumes', async (t) => {
  const [node] = followers;
  const { token } = await leader.createUser('admin', 'dba');
  const client = createClient({ url: node.url, auth: Auth.jwt(token) });
  t.after(() => client.disconnect());
  const watch = client.watch('t');
  t.after(watch.subscribe(() => undefined));
  const shown = () => [watch.getSnapshot().status === 'live', watch.getSnapshot().rows.length];
  await eventually(() => assert.deepEqual(shown(), [true, 1]));

  const socket = await subscribe(node);
  const channel = await openSocket(node, `apikey=${secretKey}`);
  assert.equal((await channel.subscribe(undefined, 't')).status, 'ok');
  const channelClosed = once(channel.ws, 'close');
  const [listener, idle] = await Promise.all([1, 2].map(() => Wire.connect(node, { user: 'admin' })));
  await listener.exec('LISTEN news');

  links.isolate(idOf(node));
  await leader.root().ok('INSERT INTO t VALUES (2)');
  assert.equal((await socket.waitClosed()).code, 1013);
  assert.equal((await channelClosed)[0], 1013);
  assert.equal(brief((await listener.next())!), 'E 57P01');
  assert.equal(await readiness(node), 'no_leader');
  await assert.rejects(Socket.open(node.root()), /503/);
  await eventually(() => assert.deepEqual(shown(), [false, 1]));

  links.heal();
  await eventually(() => assert.deepEqual(shown(), [true, 2]));
  assert.equal(await idle.value('SELECT count(*) FROM t'), '2');
  idle.close();
});

test('an isolated follower keeps no HTTP connections, so that a load balancer can replace them', async () => {
  const [node] = followers;
  const request = async () => {
    const socket = connect(node.port, '127.0.0.1');
    const closed = once(socket, 'close');
    socket.write('GET /health/live HTTP/1.1\r\nHost: node\r\n\r\n');
    return { head: String(await once(socket, 'data')), closed };
  };
  const idle = await request();
  assert.match(idle.head, /Connection: keep-alive/);
  await subscribe(node); // An event loop watches for the isolation only while it has work.

  const began = Date.now();
  links.isolate(idOf(node));
  await idle.closed;
  assert.ok(Date.now() - began < 15_000);
  assert.match((await request()).head, /Connection: close/);
});

test('an isolated follower ends the live reads of durable streams within five seconds', async () => {
  const [node] = followers;
  const streams = new Streams(node, (await leader.createUser('reader')).token);
  await streams.create('s', 'one');
  const polls = ['s?offset=now', 'missing?offset=-1&wait=true'].map((target) =>
    streams.expect(503, 'GET', `${target}&live=long-poll`),
  );
  const events = await streams.follow('s');
  await sleep(500); // lets the polls pass the read barrier

  const began = Date.now();
  links.isolate(idOf(node));
  const [responses] = await Promise.all([Promise.all(polls), events.ended]);
  assert.ok(Date.now() - began < 5000, `${Date.now() - began} ms`);
  for (const { text } of responses) {
    assert.match(text, /not receiving the cluster's changes/);
  }

  await heal();
  await streams.append('s', 'two');
  assert.equal((await streams.expect(200, 'GET', `s?offset=${events.offset}&live=long-poll`)).text, 'two');
});

const partitions: Record<string, [() => Server, (id: number) => void]> = {
  'an isolated leader': [() => leader, (id) => links.isolate(id)],
  'a follower that cannot send': [() => followers[0], (id) => links.isolate(id, { receives: true })],
  'a follower that reaches only the other follower': [() => followers[0], (id) => links.separate([id], [idOf(leader)])],
};
for (const [name, [choose, cut]] of Object.entries(partitions)) {
  test(`${name} ends its subscriptions, and the other nodes keep theirs`, { list: 'qualify' }, async () => {
    const sockets = await Promise.all(nodes.map(subscribe));
    const node = choose();
    cut(idOf(node));
    assert.equal((await sockets[nodes.indexOf(node)].waitClosed()).code, 1013);
    assert.equal(await readiness(node), 'no_leader');
    for (const socket of sockets.filter((_, i) => nodes[i] !== node)) {
      await socket.sync();
      await socket.close();
    }
  });
}

test('an election ends no subscription', async () => {
  const sockets = await Promise.all(followers.map(subscribe));
  await leader.kill();
  await sleep(5000); // the time within which a node without a leader ends them
  for (const socket of sockets) {
    await socket.sync();
    await socket.close();
  }
  await leader.start();
});
