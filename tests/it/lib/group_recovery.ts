// Helpers for the loss of a group's data. An old copy of the data directory of a group's only node represents a survivor
// that has fallen behind.
import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { recover } from './cluster.js';
import { awaitJob, jobOf } from './cold.js';
import { addGroup, stopGroups } from './groups.js';
import type { Client } from './http.js';
import { shardOf, startEightShards } from './moves.js';
import { readPage, runBlock, sectionsOf } from './pages.js';
import { makeTempDir, type Server } from './server.js';
import { soon } from './webhooks.js';

export const LOST = /the data of shard \d was lost/;
export const READ = 'SELECT id FROM a.t ORDER BY id';
export const untilIds = (user: Client, ids: number[]) =>
  soon(async () => assert.deepEqual((await user.rows(READ)).flat(), ids));
export const runJob = async (root: Client, sql: string) => await awaitJob(root, jobOf(await root.message(sql))!);

/** Starts two groups. Ann has one row, and is still in group 0. */
export async function start(t: TestContext, size = 1, fault = '', faultInOne = '') {
  const config = {
    'cluster.replication_timeout_ms': 3000,
    'storage.credentials_secret': 'secret of this test'.repeat(2),
  };
  const cluster = await startEightShards(config, { KALAMDB_FAULT: fault });
  t.after(() => stopGroups(cluster));
  const [[zero]] = cluster.groups;
  const root = zero.root();
  await root.all(
    "CREATE NAMESPACE a; CREATE TABLE a.t (id SERIAL PRIMARY KEY, n INT UNIQUE) WITH (TYPE = 'USER', HISTORY = '1 day')",
  );
  const ann = await zero.createUser('ann');
  await ann.ok('INSERT INTO a.t (n) VALUES (1)');
  const [one] = await addGroup(cluster, size, { env: { KALAMDB_FAULT: faultInOne } });
  const shard = await shardOf(root, 'ann');
  const move = (group: number) => soon(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`));
  return { cluster, zero, one, root, ann, shard, move };
}

export async function recoverNode(node: Server, ...options: string[]): Promise<void> {
  const { status, text } = recover(node, ...options);
  assert.equal(status, 0, text);
  await node.start();
}

/** Copies a node's data, and returns a function that recovers (or only starts) the node from that copy. */
export async function saveCopy(
  node: Server,
  resume: (node: Server) => Promise<void> = recoverNode,
): Promise<() => Promise<void>> {
  const copy = makeTempDir();
  await node.stop();
  cpSync(node.dataDir, copy, { recursive: true });
  await node.start();
  return async () => {
    await node.kill();
    rmSync(node.dataDir, { recursive: true });
    cpSync(copy, node.dataDir, { recursive: true });
    await resume(node);
  };
}

export function runSection(node: Server, heading: string, substitutions: Record<string, string> = {}): void {
  const [block] = sectionsOf(readPage('scale-out-recovery')).find((section) => section.heading === heading)!.blocks;
  runBlock(node, block, new Map(Object.entries(substitutions)));
}

export const startNode = async (node: Server) => await node.start();

/** Waits until a node reports a critical problem. */
export const untilProblem = (node: Server, message: RegExp) =>
  soon(async () =>
    assert.match(
      String(await node.root().rows("SELECT message FROM system.problems WHERE severity = 'critical'")),
      message,
    ),
  );
