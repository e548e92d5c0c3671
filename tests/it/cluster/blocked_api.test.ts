// Tests a cluster in which replication works, but some nodes cannot reach the api_addr of another.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';
import { findLeader, problemSubjects, readiness, SECRET, untilHealthy } from '../lib/cluster.js';
import { Links } from '../lib/links.js';
import { freePort } from '../lib/ports.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const apis = new Links();
let nodes: Server[], leader: Server, followers: Server[];
const idOf = (node: Server) => nodes.indexOf(node) + 1;
const becomes = (actual: () => Promise<unknown>, expected: unknown) =>
  eventually(async () => assert.deepEqual(await actual(), expected));
const blocked = () => Promise.all(nodes.map((node) => problemSubjects(node, 'cannot_forward')));
const write = (node: Server) => node.root().ok('INSERT INTO t DEFAULT VALUES');

/** Starts three nodes. `apiOf` returns the host and port at which one node expects the API of another. */
async function start(apiOf: (from: number, to: number, ports: number[]) => Promise<string>): Promise<Server[]> {
  const ids = [1, 2, 3];
  const [ports, rpcs] = [await Promise.all(ids.map(() => freePort())), await Promise.all(ids.map(() => freePort()))];
  return await Promise.all(
    ids.map(async (id) => {
      const peers = ids.map(async (to) => `${to}@127.0.0.1:${rpcs[to - 1]}@http://${await apiOf(id, to, ports)}`);
      const config = { 'auth.jwt_secret': SECRET, 'cluster.node_id': id, 'cluster.peers': await Promise.all(peers) };
      return await Server.start({ port: ports[id - 1], config });
    }),
  );
}

async function heal(): Promise<void> {
  apis.heal();
  await untilHealthy(nodes);
  await becomes(blocked, [[], [], []]);
  leader = await findLeader(nodes);
  followers = nodes.filter((node) => node !== leader);
}

before(async () => {
  nodes = await start((from, to, ports) => apis.address(from, to, ports[to - 1]));
  await heal();
  await leader.root().ok('CREATE SHARED TABLE t (id SERIAL PRIMARY KEY)');
});
afterEach(heal);
after(() => Promise.all(nodes.map((node) => node.stop())));

test('a leader to which no follower can forward is replaced', async () => {
  apis.separate(followers.map(idOf), [idOf(leader)]);
  // A write that was sent fails with an unknown outcome, and one that still needed a connection is retried.
  await write(followers[0]).catch((error) => assert.match(String(error), /FORWARD_FAILED|CLUSTER_UNAVAILABLE/));

  // The proxies also block the old leader's own connections, so only the other nodes can write.
  await eventually(() => Promise.all(followers.map(write)));
  assert.notEqual(await findLeader(nodes), leader);
  assert.deepEqual(await Promise.all(followers.map(readiness)), ['ready', 'ready']);
  assert.ok((await problemSubjects(followers[0], 'cannot_forward')).includes(String(idOf(leader))));
});

test('a single follower that cannot forward is not ready, and the leader stays', async () => {
  apis.separate([idOf(followers[0])], [idOf(leader)]);
  await becomes(() => readiness(followers[0]), 'cannot_forward');
  assert.deepEqual(await Promise.all([leader, followers[1]].map(readiness)), ['ready', 'ready']);
  assert.equal(await findLeader(nodes), leader);
  const messages = await leader.root().rows("SELECT message FROM system.problems WHERE problem = 'cannot_forward'");
  assert.match(String(messages), RegExp(`Server ${idOf(followers[0])} cannot forward .* server ${idOf(leader)} at`));
  await write(followers[1]);
});

test('an address that leads to the wrong node is reported', { list: 'qualify' }, async (t) => {
  const confused = await start(async (from, to, ports) => `127.0.0.1:${ports[(to === 3 ? from : to) - 1]}`);
  t.after(() => Promise.all(confused.map((node) => node.stop())));
  await becomes(() => problemSubjects(confused[0], 'cannot_forward'), ['3']);
  await eventually(() => Promise.all(confused.map((node) => node.root().ok('CREATE NAMESPACE IF NOT EXISTS n'))));
});
