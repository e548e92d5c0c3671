// Waits until test servers have finished their background work. tests/servers/settle.c is the other end.
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { eventually } from './random.js';
import { type Server, SETTLE_SOCKET } from './server.js';

/** One server, or all nodes of a cluster or of its groups. */
export type Servers = Server | Server[] | { groups: Server[][] };

export interface Survey {
  busy: string;
  progress: number;
  group: number;
  leads: boolean;
  feed: number;
  /** The index of the last log entry that the node has applied. The system tables show it only after a delay. */
  applied: number;
}

/** Returns the nodes that are running, including the hidden one of the jobs `moving/`. */
export function runningNodes(servers: Servers): Server[] {
  const all = 'groups' in servers ? servers.groups.flat() : [servers].flat();
  return all.flatMap((server) => server.nodes).filter((node) => node.alive());
}

/** Sends a command to a test server, and returns its response. */
export function ask<T>(node: Server, command: 'settle' | 'work'): Promise<T> {
  return json(connect(join(node.dir, SETTLE_SOCKET)).end(command[0])) as Promise<T>;
}

/** Waits for each node to be idle, and returns their progress. Throws if one stays busy, or waits for another. */
async function survey(nodes: Server[]): Promise<number[]> {
  const all = await Promise.all(nodes.map((node) => ask<Survey>(node, 'settle')));
  for (const [i, { busy, group, feed }] of all.entries()) {
    assert.equal(busy, '', `${nodes[i].url} does not settle: ${busy}`);
    assert.ok(
      all.some((other) => other.group === group && other.leads),
      `none of the nodes leads group ${group}`,
    );
    assert.equal(feed, all[0].feed, 'the groups have different global data');
  }
  return all.map(({ progress }) => progress);
}

/**
 * Waits until the running nodes have run all timers and jobs that are due, their event loops have handled the input
 * that had arrived, their writers and thread pools are idle, and every node has applied all commits. Work that is due
 * later does not count.
 */
export async function settle(servers: Servers): Promise<void> {
  const nodes = runningNodes(servers);
  await eventually(async () => {
    if (nodes.every((node) => node.alive())) {
      const progress = await survey(nodes);
      if (nodes.length > 1) {
        assert.deepEqual(await survey(nodes), progress, 'the nodes keep working');
      }
    }
  });
  assert.ok(
    nodes.every((node) => node.alive()),
    'a node has ended while it was settling',
  );
}
