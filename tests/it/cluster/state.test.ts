// Tests how a cluster reports its state (system tables, metrics and the WebSocket authentication response), and the
// CLUSTER statements that run on every node.
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { authOk, bearer } from '../lib/signup.js';
import { Socket } from '../lib/ws.js';

const OUTCOME = ['action', 'group_id', 'success', 'error', 'snapshot_index', 'target_node_id', 'upto', 'snapshots_dir'];
const CLEARED = [
  'action',
  'snapshots_dir',
  'snapshots_dir_exists',
  'total_snapshots_found',
  'total_size_bytes',
  'snapshots_cleared',
  'cleared_size_bytes',
  'error_count',
  'error',
  'node_id',
];

test('a standalone server accepts the CLUSTER statements that need no other node', async () => {
  const server = await Server.start();
  const root = server.root();
  try {
    for (const sql of ['SNAPSHOT', 'REBALANCE', 'PURGE 10', 'TRANSFER LEADER 1']) {
      const rows = await root.objects(`CLUSTER ${sql}`);
      assert.deepEqual(
        rows.map((row) => [Object.keys(row), row.success]),
        [[OUTCOME, true]],
        sql,
      );
    }
    const [cleared] = await root.objects('CLUSTER CLEAR');
    assert.deepEqual([Object.keys(cleared), cleared.snapshots_cleared], [CLEARED, '0']);
    for (const sql of ['STEPDOWN', 'TRIGGER ELECTION', 'TRANSFER LEADER 2', 'JOIN 2 a:1 http://a', 'REMOVE 1']) {
      await root.fail(`CLUSTER ${sql}`, undefined, /this server is not part of a cluster/);
    }
    const socket = await Socket.open(root);
    assert.ok(!('cluster' in (await socket.find((m) => m.type === 'auth_success'))));
    await socket.close();
  } finally {
    await server.stop();
  }
});

describe('three nodes', { concurrency: false }, () => {
  let nodes: Server[];
  const byNode = (rows: Record<string, unknown>[], key: string) => rows.sort((a, b) => Number(a[key]) - Number(b[key]));
  const metric = async (node: Server, name: string) =>
    (await scrape(node.url)).families
      .flatMap((f) => f.samples)
      .filter((s) => s.name === `kalamdb_cluster_${name}`)
      .map((s) => s.value);

  before(async () => {
    nodes = await startCluster({ config: { 'cluster.election_timeout_ms': 1500 } });
    await makeLeader(nodes[0]);
    await nodes[1].root().all("CREATE NAMESPACE s; CREATE TABLE s.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('end a session on every node after a logout', async () => {
    const { token } = await nodes[0].createUser('leaver');
    const clients = nodes.map(
      (node) =>
        new Client(
          () => node.url,
          () => token,
          'leaver',
        ),
    );
    await eventually(() => Promise.all(clients.map((client) => client.ok('SELECT 1'))));
    const sockets = await Promise.all(clients.map((client) => Socket.open(client)));
    await authOk(nodes[0], 'logout', {}, bearer(token));
    for (const [i, socket] of sockets.entries()) {
      assert.equal((await socket.waitClosed()).code, 1008);
      assert.equal((await clients[i].post('/v1/api/sql', { sql: 'SELECT 1' })).status, 401);
    }
  });

  test('report one leader and client-usable addresses in system.cluster', async () => {
    const leader = await findLeader(nodes);
    for (const at of nodes) {
      await eventually(async () => {
        const rows = await at.root().objects('SELECT * FROM system.cluster ORDER BY node_id');
        assert.deepEqual(
          rows.map((r) => [r.node_id, r.role, r.status, r.api_addr, r.is_self, r.is_leader, r.groups_leading]),
          nodes.map((n, i) => [
            String(i + 1),
            n === leader ? 'leader' : 'follower',
            'active',
            n.url,
            n === at,
            n === leader,
            n === leader ? rows[0].total_groups : 0,
          ]),
        );
        for (const row of rows) {
          const unknown = Object.keys(row).filter((name) => row[name] === null && name !== 'snapshot_index');
          assert.deepEqual(unknown, ['catchup_progress_pct', 'settings_differ', 'keep_running']);
          assert.deepEqual([row.replication_lag, row.last_applied_log], ['0', row.leader_last_log_index]);
        }
      });
    }
  });

  test('accept the same token and return rows in the same order', async () => {
    const { token } = await nodes[2].createUser('ann', 'dba');
    const clients = nodes.map(
      (n) =>
        new Client(
          () => n.url,
          () => token,
          'ann',
        ),
    );
    for (const [i, id] of [5, 3, 9, 1, 7, 2].entries()) {
      await clients[i % 3].ok(`INSERT INTO s.t VALUES (${id})`);
    }
    const [first, ...others] = await Promise.all(clients.map((client) => client.rows('SELECT * FROM s.t')));
    assert.equal(first.length, 6);
    assert.deepEqual(others, [first, first]);
  });

  test('do not repeat the first statements of a request if the leader changes midway', async () => {
    await nodes[0].root().ok('CREATE TABLE s.twice (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT)');
    const leader = await findLeader(nodes);
    const reply = await nodes
      .find((n) => n !== leader)!
      .root()
      .sql('INSERT INTO s.twice (n) VALUES (1); CLUSTER STEPDOWN; INSERT INTO s.twice (n) VALUES (2)');
    assert.deepEqual(await eventually(() => leader.root().rows('SELECT n FROM s.twice')), [[1]]);
    assert.equal(reply.error?.code, 'COMMIT_UNKNOWN');
    assert.match(reply.error.message, /^Statement 3 failed: .* before this one were executed/);
  });

  test('flush their stores on CLUSTER SNAPSHOT and report it in system.cluster_groups', async () => {
    const rows = byNode(await eventually(() => nodes[1].root().objects('CLUSTER SNAPSHOT')), 'target_node_id');
    assert.deepEqual(
      rows.map((r) => [r.action, r.target_node_id, r.success, Number(r.snapshot_index) > 5]),
      ['1', '2', '3'].map((id) => ['snapshot', id, true, true]),
    );
    const leader = await findLeader(nodes);
    const id = nodes.indexOf(leader) + 1;
    await eventually(async () => {
      const groups = await leader.root().objects('SELECT * FROM system.cluster_groups ORDER BY group_id');
      const [{ group_id: first, group_type: type, vote, current_term: term, ...meta }] = groups;
      assert.equal(new Set(groups.map((g) => g.group_id)).size, 258);
      assert.deepEqual([first, type, meta.state, meta.current_leader], ['10', 'meta', 'leader', String(id)]);
      assert.deepEqual(typeof vote === 'string' ? JSON.parse(vote) : vote, { term: Number(term), node_id: id });
      assert.ok(Number(meta.snapshot) >= Number(rows[id - 1].snapshot_index));
      assert.deepEqual([meta.committed, meta.last_applied], [meta.last_log_index, meta.last_log_index]);
      assert.ok(Number(meta.millis_since_quorum_ack) < 1500);
    });
  });

  test('delete leftover checkpoints on CLUSTER CLEAR', async () => {
    const directory = join(nodes[2].dataDir, 'raft', 'out');
    mkdirSync(join(directory, '1', '7'), { recursive: true });
    writeFileSync(join(directory, '1', '7', '000001.sst'), 'twelve bytes');
    const rows = byNode(await eventually(() => nodes[0].root().objects('CLUSTER CLEAR')), 'node_id');
    assert.deepEqual(Object.values(rows[2]), ['clear', directory, true, '1', '12', '1', '12', '0', null, '3']);
    assert.deepEqual([rows[0].snapshots_cleared, existsSync(directory)], ['0', false]);
  });

  test('export the cluster metrics', async () => {
    await makeLeader(nodes[0]);
    await nodes[1].root().ok('DELETE FROM s.t WHERE id = 9');
    for (const name of [
      'is_leader',
      'term',
      'elections_total',
      'commit_index',
      'applied_index',
      'commit_seconds_count',
      'log_sync_seconds_count',
      'log_bytes',
    ]) {
      assert.ok((await metric(nodes[0], name))[0] > 0, name);
    }
    for (const [name, series] of Object.entries({
      peer_lag_entries: 2,
      peer_rtt_seconds: 2,
      clock_offset_seconds: 2,
      read_wait_seconds_count: 1,
      commit_unknown_total: 1,
      moved_clients_total: 1,
      files_missing: 1,
    })) {
      await eventually(async () => assert.equal((await metric(nodes[0], name)).length, series, name));
    }
    assert.ok((await metric(nodes[1], 'forwarded_total'))[0] > 0);
  });

  test('send the cluster ID and node list to a client that authenticates', async () => {
    const infos = await Promise.all(
      nodes.map(async (node) => {
        const socket = await Socket.open(node.root());
        const { cluster } = (await socket.find((m) => m.type === 'auth_success')) as unknown as {
          cluster: { id: string; incarnation: number; nodes: { node_id: number; url: string }[] };
        };
        await socket.close();
        return { ...cluster, nodes: byNode(cluster.nodes, 'node_id') };
      }),
    );
    const expected = { id: infos[0].id, incarnation: 1, nodes: nodes.map(({ url }, i) => ({ node_id: i + 1, url })) };
    assert.deepEqual(infos, [expected, expected, expected]);
  });

  test('purge the log while a node is down, then send it a snapshot and move clients to it', async () => {
    const { token } = await nodes[0].login('ann');
    await nodes[2].kill();
    const clients = Array.from({ length: 40 }, () =>
      createClient({ url: [nodes[0].url, nodes[2].url], auth: Auth.jwt(token), logLevel: LogLevel.None }),
    );
    try {
      await Promise.all(clients.map((client) => client.connect()));
      const root = nodes[0].root();
      const committed = Number(await root.value('SELECT committed FROM system.cluster_groups LIMIT 1'));
      await eventually(() =>
        root.all([10, 11, 12].map((id) => `INSERT INTO s.t VALUES (${id}) ON CONFLICT DO NOTHING`).join(';')),
      );
      await eventually(async () =>
        assert.equal((await root.objects(`CLUSTER PURGE ${committed + 2}`))[0].upto, String(committed + 2)),
      );
      const outcomes = byNode(await root.objects('CLUSTER REBALANCE'), 'target_node_id');
      assert.deepEqual(
        outcomes.map((r) => r.error),
        [null, null, 'node 3 is not responding'],
      );
      await nodes[2].start();
      await eventually(() => assert.match(nodes[2].log(), /starting a snapshot transfer/));
      const websockets = async () =>
        Number(
          await nodes[2].root().value("SELECT metric_value FROM system.stats WHERE metric_name = 'websocket_sessions'"),
        );
      await eventually(async () => assert.ok((await websockets()) >= 3));
      assert.ok((await metric(nodes[0], 'moved_clients_total'))[0] >= 3);
      assert.equal(await nodes[2].root().value('SELECT count(*) FROM s.t WHERE id >= 10'), '3');
    } finally {
      await Promise.all(clients.map((client) => client.disconnect()));
    }
  });
});
