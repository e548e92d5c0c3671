// Tests that a node never advertises a wildcard address, at which another machine would reach itself.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type AddressInfo } from 'node:net';
import { test } from 'node:test';
import { SECRET } from '../lib/cluster.js';
import { freePort } from '../lib/ports.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

/** Returns a port that is free on all interfaces. The reservation of freePort() would prevent listening on them. */
async function wildcardPort(): Promise<number> {
  const probe = createServer().listen(0, '0.0.0.0');
  await once(probe, 'listening');
  const { port } = probe.address() as AddressInfo;
  await once(probe.close(), 'close');
  return port;
}

test('a node that listens on all interfaces advertises the address at which it is reached', async (t) => {
  const [port, rpcPort] = [await freePort(), await wildcardPort()];
  const config = {
    'auth.jwt_secret': SECRET,
    'cluster.rpc_addr': `0.0.0.0:${rpcPort}`,
    'cluster.peers': [`1@127.0.0.1:${rpcPort}@http://[::]:${port}`],
  };
  const first = await Server.start({ port, config });
  t.after(() => first.kill());
  await eventually(() => first.root().ok('CREATE NAMESPACE IF NOT EXISTS n'));
  const rpc = `127.0.0.1:${await freePort()}`;
  const node = await Server.start({
    port: await wildcardPort(),
    config: {
      'server.host': '0.0.0.0',
      'auth.jwt_secret': SECRET,
      'cluster.node_id': 2,
      'cluster.rpc_addr': rpc,
      'cluster.peers': [`1@127.0.0.1:${rpcPort}@${first.url}`],
    },
  });
  t.after(() => node.kill());

  const url = `http://127.0.0.1:${node.port}`;
  await assert.rejects(first.root().ok(`CLUSTER JOIN 2 '${rpc}' 'http://0.0.0.0:${node.port}'`), /wildcard/);
  await first.root().ok(`CLUSTER JOIN 2 '${rpc}' '${url}'`);
  const addresses = [
    [`127.0.0.1:${rpcPort}`, first.url],
    [rpc, url],
  ];
  for (const server of [first, node]) {
    const sql = 'SELECT rpc_addr, api_addr FROM system.cluster ORDER BY node_id';
    await eventually(async () => assert.deepEqual(await server.root().rows(sql), addresses));
  }
});

test('a configuration that has only a wildcard for a node is rejected', async () => {
  for (const [rpc, peer] of [
    ['0.0.0.0:9188', '2@10.0.0.2:9188@http://10.0.0.2:8080'],
    ['127.0.0.1:9188', '2@10.0.0.2:9188@http://0.0.0.0:8080'],
    ['127.0.0.1:9188', '2@[::]:9188@http://10.0.0.2:8080'],
  ]) {
    const config = { 'auth.jwt_secret': SECRET, 'cluster.rpc_addr': rpc, 'cluster.peers': [peer] };
    await assert.rejects(Server.start({ config }), /wildcard address/);
  }
});
