// Helpers that start a sharded cluster. Group N has the node ids from 4 * N + 1 on.
import assert from 'node:assert/strict';
import { SECRET, stoppingWith } from './cluster.js';
import { Client } from './http.js';
import type { Links } from './links.js';
import { freePort } from './ports.js';
import { eventually } from './random.js';
import { type Config, makeStorageDir, Server, type StartOptions } from './server.js';
import { ask, type Survey, settle } from './settle.js';

export interface Sharded {
  /** The nodes of each group. */
  groups: Server[][];
  /** The settings that all nodes share. */
  config: Config;
  /** If set, all traffic between the nodes passes through it. */
  links?: Links;
}

/** Returns the id of a group's node, where `index` starts at 0. */
export const nodeId = (group: number, index: number) => 4 * group + index + 1;

/** Starts the nodes of a group, without waiting until it has joined and without adding it to `cluster.groups`. */
export async function launchGroup(
  cluster: Sharded,
  group: number,
  size: number,
  options: StartOptions = {},
): Promise<Server[]> {
  const members = [];
  for (let i = 0; i < size; i++) {
    const [id, port, rpc] = [nodeId(group, i), await freePort(), await freePort()];
    const linked = await cluster.links?.attach(id, [port, rpc]);
    const libraries = `${linked?.LD_PRELOAD} ${options.env?.LD_PRELOAD ?? ''}`;
    const env = linked ? { ...options.env, ...linked, LD_PRELOAD: libraries } : options.env;
    members.push({ id, port, rpc, env });
  }
  const peers = members.map(({ id, port, rpc }) => `${id}@127.0.0.1:${rpc}@http://127.0.0.1:${port}`);
  cluster.config['cluster.group0_peers'] ??= peers;
  const config = { ...cluster.config, 'cluster.group_id': group, 'cluster.peers': peers, ...options.config };
  return await Promise.all(
    members.map(
      async ({ id, port, env }) =>
        await Server.start({ ...options, port, env, config: { 'cluster.node_id': id, ...config } }),
    ),
  );
}

/** Waits until each of the nodes reports the group as active. */
export async function untilActive(nodes: Server[], group: number): Promise<void> {
  for (const node of nodes) {
    await eventually(async () => {
      const rows = await node.root().rows(`SELECT status FROM system.raft_groups WHERE group_id = ${group}`);
      assert.deepEqual(rows, [['active']], node.log());
    });
  }
}

/** Starts the next group with `size` nodes, and waits until it is active. */
export async function addGroup(cluster: Sharded, size = 1, options: StartOptions = {}): Promise<Server[]> {
  const group = cluster.groups.length;
  const nodes = await launchGroup(cluster, group, size, options);
  await untilActive(nodes, group);
  cluster.groups.push(nodes);
  return nodes;
}

/** Starts one group for each element of `sizes`, which is its number of nodes. Group 0 owns all shards. */
export async function startGroups(
  sizes: number[],
  config: Config = {},
  group0: StartOptions = {},
  links?: Links,
): Promise<Sharded & AsyncDisposable> {
  const cluster: Sharded = {
    groups: [],
    links,
    config: { 'auth.jwt_secret': SECRET, 'storage.local_url': makeStorageDir(), ...config },
  };
  const [first] = await addGroup(cluster, sizes[0], group0);
  await eventually(() => first.root().ok('CLUSTER ENABLE SHARDING'));
  for (const size of sizes.slice(1)) {
    await addGroup(cluster, size);
  }
  return stoppingWith(cluster, () => cluster.groups.flat());
}

/** Stops all nodes that are running. */
export async function stopGroups({ groups }: Sharded): Promise<void> {
  await Promise.all(
    groups
      .flat()
      .filter((node) => node.alive())
      .map((node) => node.stop()),
  );
}

/** Returns a client that sends the same login to another node. */
export const through = (node: Server, client: Client) =>
  new Client(
    () => node.url,
    () => client.token,
    client.user,
  );

/** Returns the group that owns a user's shard, which is 0 without sharding. */
export async function groupOf(root: Client, user: string): Promise<number> {
  const sql = 'SELECT group_id FROM system.users LEFT JOIN system.shards USING (shard_id) WHERE user_id = $1';
  return Number(await root.value(sql, [user]));
}

/** Returns the number of log entries that the only node of a group has applied, once it is idle. */
export async function appliedCommits(node: Server): Promise<number> {
  await settle(node);
  return (await ask<Survey>(node, 'settle')).applied;
}
