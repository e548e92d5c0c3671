// Tests a node that stops responding while its connections stay open, as after a network failure or a hang. Other nodes
// and clients must not wait for it.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Links } from '../lib/links.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const links = new Links();
let nodes: Server[];
before(async () => {
  nodes = await startCluster({ config: { 'cluster.replication_timeout_ms': 60_000 } }, undefined, links);
  await (await findLeader(nodes)).root().ok("CREATE TABLE default.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
});
after(async () => {
  await Promise.all(nodes.map((n) => n.stop()));
});

/** Inserts a row through `node` with an idempotency key, so that the request can be retried on a new leader. */
async function insert(node: Server, id: number): Promise<void> {
  const sql = `INSERT INTO default.t VALUES (${id})`;
  const reply = await node.root().post('/v1/api/sql', { sql }, { 'idempotency-key': `row ${id}` });
  assert.equal(reply.status, 200, await reply.text());
}
const ids = async (node: Server) => (await node.root().rows('SELECT id FROM default.t ORDER BY id')).flat();

test('writes on other nodes do not wait for an isolated leader', { timeout: 40_000 }, async () => {
  const leader = await findLeader(nodes);
  const others = nodes.filter((n) => n !== leader);
  links.isolate(nodes.indexOf(leader) + 1);
  await Promise.all(others.map((n, i) => insert(n, i)));
  assert.deepEqual(await ids(others[0]), [0, 1]);
  links.heal();
  assert.deepEqual(await eventually(() => ids(leader)), [0, 1]);
});

test('writes on other nodes do not wait for a paused leader', { timeout: 40_000 }, async () => {
  const leader = await findLeader(nodes);
  const others = nodes.filter((n) => n !== leader);
  await leader.pause();
  try {
    await Promise.all(others.map((n, i) => insert(n, 10 + i)));
  } finally {
    process.kill(leader.pid, 'SIGCONT');
  }
  assert.deepEqual(await eventually(() => ids(leader)), [0, 1, 10, 11]);
});

test('an erasure that an isolated leader could not commit can be retried', { timeout: 90_000 }, async () => {
  const leader = nodes[0];
  // Check through another node, because a node that was just paused may still consider itself the leader.
  await makeLeader(leader, nodes[1]);
  const drop = "DROP USER 'bob' IMMEDIATELY";
  await leader.createUser('bob');
  links.isolate(nodes.indexOf(leader) + 1);
  const [failed] = await Promise.all([leader.root().sql(drop), insert(nodes.find((n) => n !== leader)!, 15)]);
  links.heal();
  assert.equal(failed.http, 503);
  await makeLeader(leader);
  assert.match(await eventually(() => leader.root().message(drop)), /is being erased. Job ID/);
});

test('clients of an isolated node fail over to another node', { timeout: 40_000 }, async () => {
  const leader = await findLeader(nodes);
  const { token } = await leader.createUser('ann', 'dba');
  const isolated = nodes.find((n) => n !== leader)!;
  const disconnects: string[] = [];
  const client = createClient({
    url: [isolated, leader].map(({ url }) => url),
    auth: Auth.jwt(token),
    logLevel: LogLevel.None,
    pingIntervalMs: 0, // no pings, so the client cannot detect the failure by itself
    onDisconnect: ({ message }) => disconnects.push(message),
  });
  const watch = client.watch<{ id: number }>('SELECT id FROM default.t WHERE id >= 20 ORDER BY id');
  const stop = watch.subscribe(() => undefined);
  await watch.ready();
  links.isolate(nodes.indexOf(isolated) + 1);
  await insert(leader, 20);
  await eventually(() =>
    assert.deepEqual(
      watch.getSnapshot().rows.map(({ id }) => id),
      [20],
    ),
  );
  assert.deepEqual(disconnects, []);
  links.heal();
  stop();
  await client.disconnect();
});
