// Tests that a lagging node never returns stale results: it first waits for everything that the cluster has committed.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { PATIENCE_MS } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { Socket, type Message } from '../lib/ws.js';

const links = new Links();
let nodes: Server[];
let leader: Server;
let late: Server;
before(async () => {
  const config = { 'cluster.replication_timeout_ms': PATIENCE_MS, 'server.workers': 1 };
  nodes = await startCluster({ config }, undefined, links);
  leader = await findLeader(nodes);
  late = nodes.find((node) => node !== leader)!;
});
after(async () => {
  await Promise.all(nodes.map((node) => node.stop()));
});

/** Runs `commit`, and withholds its log entries from the lagging node until `request` has reached that node. */
async function lagging<T, U>(commit: () => Promise<T>, request: (committed: T) => Promise<U>): Promise<U> {
  links.isolate(nodes.indexOf(late) + 1, { sends: true });
  const response = request(await commit());
  // The node has one event loop, so it reads a request before a later probe. A WebSocket needs several round trips.
  for (let probe = 0; probe < 4; probe++) {
    await (await fetch(`${late.url}/health`)).text();
  }
  links.heal();
  return await response;
}
const atLate = ({ token, user }: Client) =>
  new Client(
    () => late.url,
    () => token,
    user,
  );
const types = (messages: Message[]) => messages.map(({ type }) => type);

test('a lagging node authenticates a user who was just created', async () => {
  const socket = await Socket.open(late.root(), { header: false });
  const [me, other] = await lagging(
    () => leader.createUser('ann'),
    (ann) => {
      socket.send({ type: 'authenticate', method: 'jwt', token: ann.token });
      return Promise.all([
        fetch(`${late.url}/v1/api/auth/me`, { headers: { authorization: `Bearer ${ann.token}` } }),
        Socket.open(atLate(ann)),
        socket.find(({ type }) => type === 'auth_success'),
      ]);
    },
  );
  assert.equal(me.status, 200);
  await Promise.all([socket.close(), other.close()]);
});

test('a lagging node rejects a user who was just dropped', async () => {
  const bob = atLate(await leader.createUser('bob'));
  await late.root().ok('SELECT 1'); // waits until the lagging node has applied the creation of bob
  await bob.ok('SELECT 1');
  assert.equal(
    (
      await lagging(
        () => leader.root().ok("DROP USER 'bob'"),
        () => bob.sql('SELECT 1'),
      )
    ).http,
    401,
  );
});

test('a live query finds a new table, and sync waits for a write made on another node', async () => {
  const socket = await Socket.open(late.root());
  await lagging(
    () => leader.root().ok("CREATE TABLE default.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')"),
    () => {
      socket.subscribe('t', 'SELECT id FROM default.t');
      socket.send({ type: 'sync', id: 1 });
      return socket.find(({ type }) => type === 'synced');
    },
  );
  assert.deepEqual(types(socket.messages).slice(0, 2), ['auth_success', 'subscription_ack']);
  const from = socket.messages.length;
  await lagging(
    () => leader.root().ok('INSERT INTO default.t VALUES (1)'),
    () => {
      socket.send({ type: 'sync', id: 2 });
      return socket.find(({ type }) => type === 'synced', from);
    },
  );
  assert.deepEqual(types(socket.messages.slice(from)), ['change', 'synced']);
  await socket.close();
});

test('a WebSocket is closed if too many messages queue up while the node lags', async () => {
  const socket = await Socket.open(late.root(), { header: false });
  links.isolate(nodes.indexOf(late) + 1, { sends: true });
  for (let i = 0; i < 10; i++) {
    socket.send({ type: 'ping', padding: 'x'.repeat(10_000) });
  }
  await assert.rejects(
    socket.find(() => false),
    /connection closed \(1013 /,
  );
  links.heal();
});
