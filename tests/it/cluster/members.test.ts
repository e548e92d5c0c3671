// Tests the CLUSTER statements for leadership and membership changes, and what kalam and the system tables report about
// them.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { findLeader, makeLeader, startExtraNode, startCluster } from '../lib/cluster.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, type Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const config = { 'cluster.election_timeout_ms': 1000 };
let nodes: Server[];
const idOf = (node: Server) => nodes.indexOf(node) + 1;

/** Returns a string such as "1 active" for each member that the node `at` knows. */
async function statuses(at: Server): Promise<unknown[]> {
  return (await at.root().rows("SELECT node_id || ' ' || status FROM system.cluster ORDER BY node_id")).flat();
}

async function allActive(ids: number[]): Promise<void> {
  for (const id of ids) {
    const expected = ids.map((i) => `${i} active`);
    await eventually(async () => assert.deepEqual(await statuses(nodes[id - 1]), expected));
  }
}

function kalam(at: Server, ...args: string[]): { status: number | null; text: string } {
  const { status, stdout, stderr } = spawnSync(cliBinary, ['-p', String(at.port), ...args], {
    env: cleanEnv(at.dir),
    encoding: 'utf8',
  });
  return { status, text: stdout + stderr };
}

const rpcOf = async (node: Server) =>
  (await node.root().value('SELECT rpc_addr FROM system.cluster WHERE is_self')) as string;

describe('cluster membership', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster({ config });
    await allActive([1, 2, 3]);
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.alive() && n.stop()));
  });

  test('TRANSFER LEADER moves leadership to the named node, through any node', async () => {
    for (const [target, id] of [
      [0, 2],
      [0, 3],
      [2, 1],
      [0, 1],
    ]) {
      assert.deepEqual(await eventually(() => nodes[target].root().objects(`CLUSTER TRANSFER LEADER ${id}`)), [
        {
          action: 'transfer-leader',
          group_id: 'meta',
          success: true,
          error: null,
          snapshot_index: null,
          target_node_id: String(id),
          upto: null,
          snapshots_dir: null,
        },
      ]);
      assert.equal(idOf(await findLeader(nodes)), id);
    }
    await nodes[1].root().fail('CLUSTER TRANSFER-LEADER 7', undefined, /node 7 is not in the cluster/);
    const audit = await nodes[2].root().rows("SELECT details FROM system.audit_log WHERE action = 'CLUSTER'");
    assert.ok(audit.flat().includes('CLUSTER TRANSFER LEADER 3'), JSON.stringify(audit));
  });

  test('STEPDOWN and TRIGGER ELECTION make another node the leader', async () => {
    for (const sql of ['CLUSTER STEPDOWN', 'CLUSTER TRIGGER ELECTION', 'cluster trigger-election']) {
      const old = await findLeader(nodes);
      const [row] = await eventually(() => old.root().objects(sql));
      assert.notEqual(row.target_node_id, String(idOf(old)));
      assert.equal(row.target_node_id, String(idOf(await findLeader(nodes))));
    }
  });

  test('CLUSTER statements require an administrator, and errors show the correct syntax', async () => {
    const root = nodes[0].root();
    const ann = await eventually(() => nodes[0].createUser('ann', 'service'));
    await ann.fail('CLUSTER STEPDOWN', 'PERMISSION_DENIED', /Admin privileges .* cluster operations/);
    await root.fail('CLUSTER LEAVE', undefined, /CLUSTER LEAVE is not supported yet.*CLUSTER REMOVE/);
    assert.match((await root.fail('CLUSTER STEP-DOWN', 'INVALID_SQL')).hint!, /TRANSFER LEADER, STEPDOWN, .*, CLEAR/);
    assert.match((await root.fail('CLUSTER JOIN 127.0.0.1:9001', 'INVALID_SQL')).hint!, /^CLUSTER JOIN 4 /);
    await root.fail('CLUSTER JOIN 4 nowhere http://nowhere', undefined, /"nowhere": expected host:port/);
    await root.fail('CLUSTER JOIN 2 127.0.0.1:1 http://nowhere', undefined, /node 2 is already a member, at 127/);
    await root.fail('BEGIN; CLUSTER STEPDOWN; COMMIT', undefined, /cluster is not allowed in a transaction/);
  });

  test('kalam shows the cluster, transfers leadership and checks whether a node can stop', async () => {
    assert.match(kalam(nodes[1], 'cluster').text, /node_id[^]*leader[^]*\(3 rows\)/);
    assert.match(kalam(nodes[1], '-c', '\\cluster list groups').text, /group_type[^]*user_data/);
    await eventually(() => assert.equal(kalam(nodes[1], '-c', '\\cluster transfer-leader 3').status, 0));
    assert.equal(idOf(await findLeader(nodes)), 3);
    await eventually(() =>
      assert.deepEqual(kalam(nodes[0], 'cluster', 'can-stop', '2'), {
        status: 0,
        text: 'Node 2 can be stopped safely.\n',
      }),
    );
    assert.equal(kalam(nodes[0], 'cluster', 'can-stop', '9').status, 1);
  });

  test('a duplicate node ID is logged with both addresses, even for a copied data directory', async () => {
    await nodes[2].stop();
    const copy = makeTempDir();
    cpSync(nodes[2].dataDir, join(copy, 'data'), { recursive: true });
    await nodes[2].start();
    await allActive([1, 2, 3]);
    for (const dir of [undefined, copy]) {
      const { node, rpc } = await startExtraNode(3, nodes[0], { config, dir });
      const duplicateError = new RegExp(
        `duplicate node id 3: used by the servers at ${await rpcOf(nodes[2])} and ${rpc}`,
      );
      for (const each of [node, nodes[2], nodes[0]]) {
        await eventually(() => assert.match(each.log(), duplicateError));
      }
      await node.kill();
    }
  });

  test('while a node is down, no node can join and no other node can be removed or stopped', async () => {
    await makeLeader(nodes[0]);
    await nodes[0]
      .root()
      .all(
        "CREATE NAMESPACE m; CREATE TABLE m.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); " +
          'INSERT INTO m.t VALUES (1)',
      );
    await nodes[1].kill();
    await eventually(async () => assert.deepEqual(await statuses(nodes[0]), ['1 active', '2 offline', '3 active']));
    const { node, rpc } = await startExtraNode(4, nodes[0], { config });
    nodes.push(node);
    const { hint } = await eventually(() =>
      nodes[0].root().fail(`CLUSTER JOIN 4 ${rpc} ${node.url}`, undefined, /node 2 has not responded for \d+s/),
    );
    assert.match(hint!, /Start that node, or run CLUSTER REMOVE 2 first/);
    await eventually(() => nodes[0].root().fail('CLUSTER REMOVE 3', undefined, /node 3 would leave no quorum/));
    const rejected = kalam(nodes[0], 'cluster', 'can-stop', '3');
    assert.equal(rejected.status, 1);
    assert.match(rejected.text, /node 3 cannot be stopped safely: node 2 is not responding/);
    await eventually(() =>
      assert.match(node.log(), /is not in cluster.peers of node 1: to add it, run CLUSTER JOIN 4 /),
    );
  });

  test('a node that no configuration lists can replace a removed node', async () => {
    const four = nodes[3];
    await eventually(() => nodes[2].root().ok('CLUSTER REMOVE 2'));
    const rpc = await rpcOf(four);
    assert.deepEqual(await eventually(() => nodes[2].root().objects(`CLUSTER JOIN 4 RPC ${rpc} API '${four.url}'`)), [
      { action: 'join', node_id: '4', rpc_addr: rpc, api_addr: four.url, rebalance_requested: true },
    ]);
    await allActive([1, 3, 4]);
    await makeLeader(four);
    await eventually(() => nodes[2].root().ok('INSERT INTO m.t VALUES (2) ON CONFLICT DO NOTHING'));
    assert.deepEqual(await four.root().rows('SELECT id FROM m.t ORDER BY id'), [[1], [2]]);
  });

  test('the new member is found after a full restart, and the removed node is notified', {
    list: 'test-long',
  }, async () => {
    const three = [nodes[0], nodes[2], nodes[3]];
    await Promise.all(three.map((n) => n.kill()));
    await Promise.all(three.map((n) => n.start()));
    await allActive([1, 3, 4]);
    await nodes[1].start().catch(() => undefined); // the node may exit before it starts listening
    assert.equal((await nodes[1].wait()).code, 1);
    assert.match(nodes[1].log(), /node 2 was removed from the cluster/);
    await assert.rejects(nodes[1].start(), /kalamdb-server: node 2 was removed from the cluster.*CLUSTER JOIN 2/);
  });

  test('a removed node stays out even with an empty data directory, until CLUSTER JOIN', {
    list: 'test-long',
  }, async () => {
    rmSync(nodes[1].dataDir, { recursive: true });
    await nodes[1].start();
    await eventually(() =>
      assert.match(nodes[1].log(), /the peer rejected the connection: node 2 was removed from the cluster of/),
    );
    assert.deepEqual(await statuses(nodes[0]), ['1 active', '3 active', '4 active']);
    const rpc = await rpcOf(nodes[1]);
    await eventually(() => nodes[0].root().ok('CLUSTER JOIN $1 $2 $3', [2, rpc, nodes[1].url]));
    await allActive([1, 2, 3, 4]);
  });

  test('a leader that is removed transfers leadership first', { list: 'test-long' }, async () => {
    await makeLeader(nodes[3]);
    await nodes[3].root().ok('CLUSTER REMOVE 4');
    assert.equal((await nodes[3].wait()).code, 1);
    await allActive([1, 2, 3]);
    await eventually(() => nodes[1].root().ok('INSERT INTO m.t VALUES (3) ON CONFLICT DO NOTHING'));
    assert.deepEqual(await nodes[1].root().rows('SELECT id FROM m.t ORDER BY id'), [[1], [2], [3]]);
  });

  // This test is long because each join waits nine seconds for a response.
  test('failed joins of unreachable nodes do not use up member slots', { list: 'qualify' }, async () => {
    const root = (await findLeader(nodes)).root();
    await Promise.all(
      [11, 12, 13, 14, 15, 16, 17].map((id) =>
        root.fail(`CLUSTER JOIN ${id} 127.0.0.1:${id} http://127.0.0.1:${id}`, undefined, /cannot join/),
      ),
    );
  });
});
