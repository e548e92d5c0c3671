// Tests configuration changes in a cluster: rotating the secret, changing addresses, and settings that differ between
// nodes.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { freePort } from '../lib/ports.js';
import { eventually, pace } from '../lib/random.js';
import { Server, type Config } from '../lib/server.js';
import { test } from '../lib/test.js';

const [oldSecret, newSecret] = ['old', 'new'].map((word) => `${word} secret `.repeat(6));
const secrets = (secret: string, previous = ''): Config => ({
  'auth.jwt_secret': secret,
  'auth.jwt_previous_secret': previous,
});
let nodes: Server[];
const soon = <T>(probe: () => Promise<T> | T) => eventually(probe);
const ready = (node: Server) => soon(async () => assert.equal((await fetch(`${node.url}/health/ready`)).status, 200));
const at = (node: Server, token: string) =>
  new Client(
    () => node.url,
    () => token,
    'ann',
  );
const count = (node: Server) => soon(() => node.root().value('SELECT count(*) FROM default.t'));

before(async () => {
  nodes = await startCluster({ config: secrets(oldSecret) });
  const leader = await findLeader(nodes);
  await soon(() =>
    leader.root().ok("CREATE TABLE IF NOT EXISTS default.t (id TEXT PRIMARY KEY) WITH (TYPE = 'SHARED')"),
  );
  await leader.createUser('ann', 'dba');
});
after(async () => {
  await Promise.all(nodes.map((n) => n.stop()));
});

/**
 * Runs a statement, and retries it with the same idempotency key while the response is 503, as the SDK does during a
 * leader change.
 */
async function succeed(client: Client, sql: string): Promise<void> {
  const key = { 'idempotency-key': randomUUID() };
  const { status, text } = await eventually(async () => {
    const reply = await client
      .post('/v1/api/sql', { sql }, sql.startsWith('INSERT') ? key : {})
      .catch((error: Error) => error);
    if (reply instanceof Error) {
      return { status: 0, text: String(reply) }; // A network error is not retried.
    }
    const text = await reply.text();
    assert.notEqual(reply.status, 503, text);
    return { status: reply.status, text };
  });
  assert.equal(status, 200, text);
}

test('the secret can be rotated one node at a time without client errors', async () => {
  const tokens = [(await nodes[0].login('ann')).token];
  const serving = new Set(nodes);
  let rows = 0;
  let turn = Promise.resolve();
  let stopped = false;
  const useAll = async () => {
    for (const node of [...serving]) {
      for (const token of [tokens[0], tokens.at(-1)!]) {
        await succeed(at(node, token), `INSERT INTO default.t VALUES ('${rows++}')`);
        await succeed(at(node, token), 'SELECT count(*) FROM default.t');
      }
    }
  };
  const load = (async () => {
    while (!stopped) {
      await pace();
      await (turn = useAll());
    }
  })();
  load.catch(() => undefined); // ignore the rejection here, because errors are reported where `turn` is awaited
  const roll = async (config: Config) => {
    for (const node of nodes) {
      serving.delete(node);
      await turn;
      node.configure(config);
      await node.restart();
      await ready(node);
      serving.add(node);
      tokens.push((await soon(() => node.login('ann'))).token);
      await turn;
      await useAll();
    }
  };
  try {
    await roll(secrets(oldSecret, newSecret));
    await roll(secrets(newSecret, oldSecret));
    // Stop using all but the newest token, as if the others had expired.
    const [oldToken] = tokens.splice(0, tokens.length - 1);
    await roll(secrets(newSecret));
    assert.equal((await at(nodes[0], oldToken).sql('SELECT 1')).http, 401);
  } finally {
    stopped = true;
  }
  await load;
  assert.equal(await count(nodes[0]), String(rows));
});

test('a node with a different secret is reported by all nodes', { list: 'test-long' }, async () => {
  nodes[2].configure(secrets(oldSecret));
  await nodes[2].restart();
  for (const node of nodes) {
    await soon(() => assert.match(node.log(), /has a different secret: auth\.jwt_secret must be the same/));
    const problems = "SELECT message FROM system.problems WHERE problem = 'server_away'";
    await soon(async () => assert.match(String(await node.root().rows(problems)), /is rejected: .*auth\.jwt_secret/));
  }
  await count(nodes[0]);
  nodes[2].configure(secrets(newSecret));
});

test('settings that differ between nodes are reported', { list: 'test-long' }, async () => {
  const names = 'storage.credentials_secret, auth.jwt_expiry_hours';
  const differ = (node: Server) => node.root().rows('SELECT settings_differ FROM system.cluster ORDER BY node_id');
  nodes[2].configure({ 'storage.credentials_secret': 'only here '.repeat(4), 'auth.jwt_expiry_hours': 5 });
  await nodes[2].restart();
  await soon(async () => assert.deepEqual(await differ(nodes[0]), [[null], [null], [names]]));
  await soon(async () => assert.deepEqual(await differ(nodes[2]), [[names], [names], [null]]));
  assert.deepEqual(
    await nodes[0].root().rows("SELECT subject, message FROM system.problems WHERE problem = 'settings_differ'"),
    [['3', `Server 3 has different settings from this server: ${names}`]],
  );
  assert.ok(nodes[0].log().includes(`these settings must be the same on all nodes, but differ on node 3: ${names}`));

  nodes[2].configure({ 'storage.credentials_secret': '', 'auth.jwt_expiry_hours': 24 });
  await nodes[2].restart();
  await soon(async () => assert.deepEqual(await differ(nodes[0]), [[null], [null], [null]]));
});

test('all nodes can change their addresses at once', async () => {
  const rows = Number(await count(nodes[0]));
  await Promise.all(nodes.map((n) => n.stop()));
  const addresses = await Promise.all(
    nodes.map(async (_, i) => ({ rpc: `127.0.0.${i + 2}:${await freePort()}`, port: await freePort() })),
  );
  const peers = addresses.map(({ rpc, port }, i) => `${i + 1}@${rpc}@http://127.0.0.1:${port}`);
  await Promise.all(
    nodes.map((node, i) => {
      const { rpc, port } = addresses[i];
      node.configure(
        { 'cluster.peers': peers, 'cluster.rpc_addr': rpc, 'cluster.api_addr': `http://127.0.0.1:${port}` },
        port,
      );
      return node.start();
    }),
  );
  for (const [i, node] of nodes.entries()) {
    await succeed(node.root(), `INSERT INTO default.t VALUES ('moved ${i}')`);
    assert.equal(await count(node), String(rows + i + 1));
    assert.deepEqual(
      await node.root().rows('SELECT rpc_addr, api_addr FROM system.cluster ORDER BY node_id'),
      addresses.map(({ rpc }, k) => [rpc, nodes[k].url]),
    );
  }
});

test('a two-node cluster logs a warning at startup', { list: 'test-long' }, async () => {
  const server = await Server.start({
    config: {
      ...secrets(newSecret),
      'cluster.rpc_addr': `127.0.0.1:${await freePort()}`,
      'cluster.peers': [`2@127.0.0.1:${await freePort()}@http://127.0.0.1:1`],
    },
  });
  await server.stop();
  assert.match(server.log(), /a cluster of two servers, which stops if either one fails/);
  assert.doesNotMatch(nodes[0].log(), /two servers/);
});
