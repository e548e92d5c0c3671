// A leader that falls silent while its connections last: a cable is pulled, or the machine hangs. Nobody waits for it.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { findLeader, makeLeader, startCluster } from './lib/cluster.js';
import { Links } from './lib/links.js';
import { eventually } from './lib/random.js';
import type { Server } from './lib/server.js';

const links = new Links();
let nodes: Server[];
before(async () => {
  nodes = await startCluster({ config: { 'cluster.replication_timeout_ms': 60_000 } }, undefined, links);
  await (await findLeader(nodes)).root().ok("CREATE TABLE default.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
});
after(async () => {
  await Promise.all(nodes.map((n) => n.stop()));
});

/** Of an INSERT at another server, sent with a key as the leader fell silent. */
async function insert(node: Server, id: number): Promise<void> {
  const sql = `INSERT INTO default.t VALUES (${id})`;
  const reply = await node.root().post('/v1/api/sql', { sql }, { 'idempotency-key': `row ${id}` });
  assert.equal(reply.status, 200, await reply.text());
}
const ids = async (node: Server) => (await node.root().rows('SELECT id FROM default.t ORDER BY id')).flat();

test('writes at the others do not wait for a leader that is cut off', { timeout: 40_000 }, async () => {
  const leader = await findLeader(nodes);
  const others = nodes.filter((n) => n !== leader);
  links.isolate(nodes.indexOf(leader) + 1);
  await Promise.all(others.map((n, i) => insert(n, i)));
  assert.deepEqual(await ids(others[0]), [0, 1]);
  links.heal();
  assert.deepEqual(await eventually(() => ids(leader), 30_000), [0, 1]);
});

test('nor for one that is stopped', { timeout: 40_000 }, async () => {
  const leader = await findLeader(nodes);
  const others = nodes.filter((n) => n !== leader);
  process.kill(leader.pid, 'SIGSTOP');
  try {
    await Promise.all(others.map((n, i) => insert(n, 10 + i)));
  } finally {
    process.kill(leader.pid, 'SIGCONT');
  }
  assert.deepEqual(await eventually(() => ids(leader), 30_000), [0, 1, 10, 11]);
});

test('an erasure that a cut-off leader could not commit can be asked of it again', { timeout: 90_000 }, async () => {
  const leader = nodes[0];
  await makeLeader(leader, nodes[1]); // one that was stopped a moment ago may still believe that it leads
  const drop = "DROP USER 'bob' IMMEDIATELY";
  await leader.createUser('bob');
  links.isolate(nodes.indexOf(leader) + 1);
  const [failed] = await Promise.all([leader.root().sql(drop), insert(nodes.find((n) => n !== leader)!, 15)]);
  links.heal();
  assert.equal(failed.http, 503);
  await makeLeader(leader);
  assert.match(await eventually(() => leader.root().message(drop), 30_000), /is being erased. Job ID/);
});

test('clients of a server that is cut off go on at another one', { timeout: 40_000 }, async () => {
  const leader = await findLeader(nodes);
  const { token } = await leader.createUser('ann', 'dba');
  const cut = nodes.find((n) => n !== leader)!;
  const told: string[] = [];
  const client = createClient({
    url: [cut, leader].map(({ url }) => url), auth: Auth.jwt(token), logLevel: LogLevel.None,
    pingIntervalMs: 0, // it does not find out by itself
    onDisconnect: ({ message }) => told.push(message),
  });
  const watch = client.watch<{ id: number }>('SELECT id FROM default.t WHERE id >= 20 ORDER BY id');
  const stop = watch.subscribe(() => undefined);
  await watch.ready();
  links.isolate(nodes.indexOf(cut) + 1);
  await insert(leader, 20);
  await eventually(() => assert.deepEqual(watch.getSnapshot().rows.map(({ id }) => id), [20]), 30_000);
  assert.deepEqual(told, []);
  links.heal();
  stop();
  await client.disconnect();
});
