// CLUSTER …: the lead moves, servers join and leave, and what kalam and the system relations say of it.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, startCluster } from './lib/cluster.js';
import { eventually } from './lib/random.js';
import type { Server } from './lib/server.js';

let nodes: Server[];
const idOf = (node: Server) => nodes.indexOf(node) + 1;

/** Of each server that is known there: "1 active". */
async function statuses(at: Server): Promise<unknown[]> {
  return (await at.root().rows("SELECT node_id || ' ' || status FROM system.cluster ORDER BY node_id")).flat();
}

async function allActive(ids: number[]): Promise<void> {
  for (const id of ids) {
    await eventually(async () => assert.deepEqual(await statuses(nodes[id - 1]), ids.map((i) => `${i} active`)), 60_000);
  }
}

describe('the servers of a cluster', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster({ config: { 'cluster.election_timeout_ms': 1000 } });
    await allActive([1, 2, 3]);
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('hand the lead to the one that is named, whichever is asked', async () => {
    for (const [asked, id] of [[0, 2], [0, 3], [2, 1], [0, 1]]) {
      assert.deepEqual(await eventually(() => nodes[asked].root().objects(`CLUSTER TRANSFER LEADER ${id}`)), [{
        action: 'transfer-leader', group_id: 'meta', success: true, error: null, snapshot_index: null,
        target_node_id: String(id), upto: null, snapshots_dir: null,
      }]);
      assert.equal(idOf(await findLeader(nodes)), id);
    }
    await nodes[1].root().fail('CLUSTER TRANSFER-LEADER 7', undefined, /The cluster has no node 7/);
    const audit = await nodes[2].root().rows("SELECT details FROM system.audit_log WHERE action = 'CLUSTER'");
    assert.ok(audit.flat().includes('CLUSTER TRANSFER LEADER 3'), JSON.stringify(audit));
  });

  test('elect another one when the leader steps down', async () => {
    for (const sql of ['CLUSTER STEPDOWN', 'CLUSTER TRIGGER ELECTION', 'cluster trigger-election']) {
      const old = await findLeader(nodes);
      const [row] = await eventually(() => old.root().objects(sql));
      assert.notEqual(row.target_node_id, String(idOf(old)));
      assert.equal(row.target_node_id, String(idOf(await findLeader(nodes))));
    }
  });
});
