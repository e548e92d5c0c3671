// Tests a three-node cluster: a write that one node accepts is visible on all of them and survives the loss of any
// node.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { after, before } from 'node:test';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import { checkData } from '../lib/cold.js';
import { Client } from '../lib/http.js';
import { eventually, pace } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Socket, type Change } from '../lib/ws.js';

let nodes: Server[];
const leader = () => findLeader(nodes);

/** Runs a query on every node, checks that the results are equal, and returns the rows. */
async function queryAllNodes(sql: string): Promise<unknown[][]> {
  const results = await Promise.all(nodes.map((n) => eventually(() => n.root().rows(sql))));
  for (const result of results) {
    assert.deepEqual(result, results[0]);
  }
  return results[0];
}

describe('a three-node cluster', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster({ config: { 'cluster.replace_after_ms': 1000 } });
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('shows on every node what was written on the leader', async () => {
    const root = (await leader()).root();
    await root.all(
      'CREATE NAMESPACE c; ' +
        "CREATE TABLE c.t (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED'); INSERT INTO c.t VALUES (0, 'first')",
    );
    for (let i = 1; i <= 20; i++) {
      // each write must be visible immediately, not just eventually
      await root.ok(`INSERT INTO c.t VALUES (${i}, 'v${i}')`);
      assert.deepEqual(await queryAllNodes('SELECT COUNT(*), MAX(id) FROM c.t'), [[String(i + 1), String(i)]]);
    }
    await queryAllNodes('SELECT namespace_id, table_name, version, options FROM system.tables ORDER BY 1, 2');
  });

  test('accepts writes on every node', async () => {
    for (const [i, node] of nodes.entries()) {
      await node.root().ok(`INSERT INTO c.t VALUES (${-10 - i}, 'elsewhere')`);
    }
    assert.deepEqual(await queryAllNodes("SELECT COUNT(*) FROM c.t WHERE v = 'elsewhere'"), [['3']]);
  });

  test('delivers every change exactly once to live queries on every node', async () => {
    const root = (await leader()).root();
    const received = nodes.map(() => [] as string[]);
    const sockets = await Promise.all(nodes.map((n) => Socket.open(n.root())));
    for (const [i, socket] of sockets.entries()) {
      socket.subscribe('s', 'SELECT id, v FROM c.t WHERE id >= 100 AND id < 200');
      await socket.find((m) => m.type === 'subscription_ack');
      socket.handlers.set('s', (m) => {
        const { change_type: type, rows, old_values: old } = m as Change;
        received[i].push(...(rows ?? old ?? []).map((row) => `${type} ${String(row.id)}`));
      });
    }
    const expected: string[] = [];
    for (let id = 100; id < 120; id++) {
      await root.all(`INSERT INTO c.t VALUES (${id}, 'new'); UPDATE c.t SET v = 'old' WHERE id = ${id}`);
      expected.push(`insert ${id}`, `update ${id}`);
    }
    await root.ok('DELETE FROM c.t WHERE id = 100');
    expected.push('delete 100');
    for (const list of received) {
      await eventually(() => assert.deepEqual(list, expected));
    }
    await Promise.all(sockets.map((s) => s.close()));
  });

  test('erases a user on every node', async () => {
    const first = await leader();
    await first.root().ok("CREATE TABLE c.own (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')");
    const at = async (user: Client) =>
      await Promise.all(
        nodes.map(async (n) => {
          const client = new Client(
            () => n.url,
            () => user.token,
            'dora',
          ); // a token is valid on every node
          return [
            ...(await client.rows('SELECT v FROM c.own WHERE id = 1')),
            ...(await client.rows('SELECT id FROM c.own')),
          ];
        }),
      );
    const dora = await first.createUser('dora');
    await dora.ok("INSERT INTO c.own VALUES (1, 'mine')");
    for (let i = 0; i < 2; i++) {
      // the second round reads from the caches
      assert.deepEqual(
        await at(dora),
        nodes.map(() => [['mine'], [1]]),
      );
    }
    await first.root().ok("DROP USER 'dora' IMMEDIATELY");
    await eventually(async () =>
      assert.deepEqual(await first.root().rows('SELECT done_at IS NOT NULL FROM system.erasures'), [[true]]),
    );
    for (const node of nodes) {
      const client = new Client(
        () => node.url,
        () => dora.token,
        'dora',
      );
      await eventually(async () => assert.equal((await client.sql('SELECT 1')).http, 401));
    }
    // A new user with the same name sees none of the erased rows.
    assert.deepEqual(
      await at(await first.recreateUser('dora')),
      nodes.map(() => []),
    );
  });

  test('loses no acknowledged write when the leader is killed', async () => {
    const acknowledged: number[] = [];
    let next = 1000,
      done = false;
    const write = async () => {
      for (let at = 0; !done;) {
        await pace();
        const id = next++;
        const reply = await nodes[at]
          .root()
          .sql(`INSERT INTO c.t VALUES (${id}, 'w')`)
          .catch(() => undefined);
        if (reply?.http === 200) {
          acknowledged.push(id);
        } else {
          // the outcome is unknown, so continue with a new row on another node
          at = (at + 1) % nodes.length;
        }
      }
    };
    const writers = Array.from({ length: 8 }, write);
    const written = (n: number) => eventually(() => assert.ok(acknowledged.length >= n));
    for (let round = 1; round <= 2; round++) {
      await written(acknowledged.length + 200);
      const killed = await leader();
      await killed.kill();
      await written(acknowledged.length + 200);
      await killed.start();
    }
    done = true;
    await Promise.all(writers);
    const ids = new Set((await queryAllNodes('SELECT id FROM c.t ORDER BY id')).map(([id]) => Number(id)));
    assert.deepEqual(
      acknowledged.filter((id) => !ids.has(id)),
      [],
    );
  });

  test('reports on every node which node ran a job', async () => {
    const first = await leader();
    await first.root().ok(`BACKUP DATABASE TO 'backups/all'`);
    const [[self]] = await first.root().rows('SELECT node_id FROM system.cluster WHERE is_self');
    const jobs = "SELECT node_id FROM system.jobs WHERE job_type = 'backup' AND status = 'completed'";
    await eventually(async () => assert.deepEqual(await queryAllNodes(jobs), [[self]]));
  });

  test('recovers after all nodes have stopped', async () => {
    const before = await queryAllNodes('SELECT COUNT(*) FROM c.t');
    await Promise.all(nodes.map((n) => n.stop()));
    await Promise.all(nodes.map((n) => n.start()));
    assert.deepEqual(await queryAllNodes('SELECT COUNT(*) FROM c.t'), before);
    await (await leader()).root().ok("INSERT INTO c.t VALUES (-2, 'last')");
  });

  test('sends all data to a node that lost its disk', async () => {
    const rows = 'SELECT id, v FROM c.t ORDER BY id';
    const before = await queryAllNodes(rows);
    const lost = await leader();
    await lost.kill();
    rmSync(lost.dataDir, { recursive: true });
    await lost.start();
    assert.deepEqual(await queryAllNodes(rows), before);
    await eventually(async () => {
      // the wiped node must also become a voter again
      const members = await (await leader()).root().rows('SELECT role, status FROM system.cluster ORDER BY 1');
      assert.deepEqual(members, [
        ['follower', 'active'],
        ['follower', 'active'],
        ['leader', 'active'],
      ]);
    });
  });

  test('computes digests that show that all nodes have the same data', async () => {
    const before = await assertSameData(nodes);
    assert.match(before, /^[0-9a-f]{32}$/);
    await (await leader()).root().ok("UPDATE c.t SET v = 'Last' WHERE id = -2");
    const after = await assertSameData(nodes);
    assert.notEqual(after, before);
    const first = await leader(),
      [stopped, other] = nodes.filter((n) => n !== first);
    await stopped.stop();
    assert.match(checkData(stopped.dataDir), new RegExp(`^digest ${after} at log index \\d+$`, 'm'));
    const digests = 'SELECT digest, error IS NULL FROM system.digests ORDER BY 1';
    const rows = await eventually(() => other.root().rows(digests));
    assert.deepEqual(rows, [
      [after, true],
      [after, true],
      [null, false],
    ]);
    await stopped.start();
    await assertSameData(nodes);
  });

  test('exports metrics about leadership and peers', async () => {
    const metrics = (await (await fetch(`${(await leader()).url}/metrics`)).text()).split('\n');
    assert.ok(metrics.includes('kalamdb_cluster_is_leader 1'));
    assert.equal(metrics.filter((line) => /^kalamdb_cluster_peer_up\{peer="\d"\} 1$/.test(line)).length, 2);
    assert.equal(metrics.filter((line) => /^kalamdb_cluster_peer_lag_entries\{/.test(line)).length, 2);
  });
});

describe('a leader whose store fails', { list: 'test-long' }, () => {
  test('exits, and another node becomes the leader', { timeout: 120_000 }, async () => {
    const servers = await startCluster({ env: { KALAMDB_FAULT: 'cluster.store:40' } }); // fails a leader's 40th commit
    const first = await findLeader(servers);
    await first.root().ok("CREATE TABLE default.f (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    let id = 0,
      reply;
    do {
      reply = await first.root().sql(`INSERT INTO default.f VALUES (${++id})`);
    } while (reply.http === 200);
    assert.match(JSON.stringify(reply), /COMMIT_UNKNOWN/);
    assert.equal((await first.wait()).code, 1);
    await first.start();
    for (const server of servers) {
      // every node has all rows, including the one that the old leader failed to store
      const count = () => server.root().rows('SELECT COUNT(*), MAX(id) FROM default.f');
      await eventually(async () => assert.deepEqual(await count(), [[String(id), id]]));
    }
    await Promise.all(servers.map((s) => s.stop()));
  });
});
