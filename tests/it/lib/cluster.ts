// Helpers that start and inspect a cluster of three nodes.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { Links } from './links.js';
import { freePort } from './ports.js';
import { eventually, PATIENCE_MS } from './random.js';
import { cleanEnv, Server, serverBinary, type StartOptions } from './server.js';

export const SECRET = '0123456789abcdef'.repeat(4);

/** Makes `await using` stop the nodes that `nodes` then returns, and returns `owner`. */
export function stoppingWith<T extends object>(owner: T, nodes: () => Server[]): T & AsyncDisposable {
  const value = () => Promise.all(nodes().map((node) => node.stop()));
  return Object.defineProperty(owner, Symbol.asyncDispose, { value }) as T & AsyncDisposable;
}

/**
 * Starts three nodes, or `options.size`. `options.each` returns the options that are specific to one node. `reach` maps
 * a node's port to the API URL that the other nodes use, so that a test can insert a proxy. If `links` is set, all
 * cluster RPC traffic passes through it.
 */
export async function startCluster(
  options: StartOptions & { size?: number; each?: (id: number) => StartOptions } = {},
  reach = async (port: number) => `http://127.0.0.1:${port}`,
  links: Pick<Links, 'address'> | undefined = process.env.KL_IT_LINK_DELAY_MS ? new Links() : undefined,
): Promise<Server[] & AsyncDisposable> {
  const members: { id: number; port: number; rpc: number; api: string }[] = [];
  for (let id = 1; id <= (options.size ?? 3); id++) {
    const port = await freePort();
    members.push({ id, port, rpc: await freePort(), api: await reach(port) });
  }
  const peers = async (self: number) =>
    await Promise.all(
      members
        .filter(({ id }) => id !== self)
        .map(async (p) => `${p.id}@${(await links?.address(self, p.id, p.rpc)) ?? `127.0.0.1:${p.rpc}`}@${p.api}`),
    );
  const nodes = await Promise.all(
    members.map(
      async ({ id, port, rpc, api }) =>
        await Server.start({
          ...options,
          ...options.each?.(id),
          port,
          config: {
            'auth.jwt_secret': SECRET,
            'cluster.node_id': id,
            'cluster.rpc_addr': `127.0.0.1:${rpc}`,
            'cluster.api_addr': api,
            'cluster.peers': await peers(id),
            ...options.config,
            ...options.each?.(id).config,
          },
        }),
    ),
  );
  return stoppingWith(nodes, () => nodes);
}

export async function findLeader(nodes: Server[]): Promise<Server> {
  return await eventually(async () => {
    for (const node of nodes.filter((n) => n.alive())) {
      const rows = await node.root().rows('SELECT is_self FROM system.cluster WHERE is_leader');
      if (rows[0]?.[0] === true) {
        return node;
      }
    }
    throw new Error('the cluster has no leader');
  });
}

/**
 * Transfers leadership to `node`, and waits until `observer` reports it as the leader. Before that, `observer` may
 * still return NOT_LEADER.
 */
export async function makeLeader(node: Server, observer = node): Promise<void> {
  await eventually(async () => {
    const [[id]] = (await node.root().rows('SELECT node_id FROM system.cluster WHERE is_self')) as [[string]];
    await node.root().rows(`CLUSTER TRANSFER LEADER ${id}`);
    assert.deepEqual(await observer.root().rows('SELECT node_id FROM system.cluster WHERE is_leader'), [[id]]);
  });
}

/**
 * Asserts that the nodes have identical data at one log entry, and returns the digest. Writes may continue meanwhile.
 * Waits for nodes that lag behind, and ignores cluster members that are not in `nodes`.
 */
export async function assertSameData(nodes: Server[], patienceMs = PATIENCE_MS): Promise<string> {
  const rows = await eventually(async () => {
    const ids = await Promise.all(
      nodes.map(async (node) =>
        String((await node.root().rows('SELECT node_id FROM system.cluster WHERE is_self'))[0][0]),
      ),
    );
    const all = await (await findLeader(nodes)).root().rows('SELECT node_id, digest, error FROM system.digests');
    const wanted = all.filter(([id]) => ids.includes(String(id)));
    assert.deepEqual(
      wanted.map(([, , error]) => error),
      nodes.map(() => null),
    );
    return wanted;
  }, patienceMs);
  assert.equal(new Set(rows.map(([, digest]) => digest)).size, 1, `the digests differ: ${JSON.stringify(rows)}`);
  return String(rows[0][1]);
}

/** Runs `kalamdb-server --cluster-recover` on the data directory of a stopped node. */
export function recover({ dir, dataDir }: Server, ...options: string[]): { status: number | null; text: string } {
  const args = ['--config', join(dir, 'server.toml'), '--data', dataDir, '--cluster-recover', ...options];
  const { status, stdout, stderr } = spawnSync(serverBinary, args, { env: cleanEnv(dir), encoding: 'utf8' });
  return { status, text: stdout + stderr };
}

/** Returns the status that /health/ready reports. */
export async function readiness(node: Server): Promise<string> {
  return ((await (await fetch(`${node.url}/health/ready`)).json()) as { status: string }).status;
}

/** Returns the subjects of a node's problems of one kind. */
export async function problemSubjects(node: Server, problem: string): Promise<unknown[]> {
  return (await node.root().rows(`SELECT subject FROM system.problems WHERE problem = '${problem}' ORDER BY 1`)).flat();
}

/** Waits until every node is ready and reports all nodes as active. */
export async function untilHealthy(nodes: Server[]): Promise<void> {
  for (const node of nodes) {
    await eventually(async () => {
      const active = await node.root().value("SELECT COUNT(*) FROM system.cluster WHERE status = 'active'");
      const ready = await fetch(`${node.url}/health/ready`);
      const body = await ready.text();
      if (Number(active) !== nodes.length || !ready.ok) {
        throw new Error(`${node.url} reports ${active} active nodes, and its readiness check returns ${body}`);
      }
    });
  }
}

/**
 * Starts an additional node that is not in the configuration of any other node, and has `seedNode` as its only peer.
 */
export async function startExtraNode(
  id: number,
  seedNode: Server,
  options: StartOptions = {},
): Promise<{ node: Server; rpc: string }> {
  const [port, rpc] = [await freePort(), `127.0.0.1:${await freePort()}`];
  const peer = (await seedNode
    .root()
    .value("SELECT node_id || '@' || rpc_addr || '@' || api_addr FROM system.cluster WHERE is_self")) as string;
  const own = { 'auth.jwt_secret': SECRET, 'cluster.node_id': id, 'cluster.rpc_addr': rpc, 'cluster.peers': [peer] };
  return { node: await Server.start({ ...options, port, config: { ...own, ...options.config } }), rpc };
}

/**
 * Starts one server with `options`. With KL_IT_NODES=3, starts a cluster with default options instead, and returns the
 * leader last.
 */
export async function startOneOrThree(options: StartOptions = {}): Promise<Server[]> {
  if (process.env.KL_IT_NODES !== '3') {
    return [await Server.start(options)];
  }
  const nodes = await startCluster();
  const leader = await findLeader(nodes);
  return [...nodes.filter((n) => n !== leader), leader];
}
