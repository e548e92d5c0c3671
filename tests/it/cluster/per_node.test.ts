// Tests state that is local to each node of a cluster: running queries, transactions and subscriptions, audit and
// session records, read staleness, and search indexes.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { json } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { eventually, seeded } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

const random = seeded('cluster each');
const links = new Links();
const FOREVER = 'SELECT SUM(i % 7) FROM generate_series(1, 1000000000000) g(i)';
let nodes: Server[];
let ann: Client;

const at = (node: Server, user = ann) =>
  new Client(
    () => node.url,
    () => user.token,
    'ann',
  );
const idOf = (node: Server) => nodes.indexOf(node) + 1;
async function roles(): Promise<{ leader: Server; others: Server[] }> {
  const leader = await findLeader(nodes);
  return { leader, others: nodes.filter((n) => n !== leader) };
}
async function post(client: Client, body: object, headers: Record<string, string> = {}) {
  const reply = await client.post('/v1/api/sql', body, headers);
  const { results, error } = (await reply.json()) as { results: { rows: unknown[][] }[]; error?: { message: string } };
  return { status: reply.status, rows: results?.[0]?.rows, message: error?.message ?? '' };
}
const everywhere = (sql: string, rows: unknown[][]) =>
  eventually(async () => {
    for (const node of nodes) {
      assert.deepEqual(await node.root().rows(sql), rows);
    }
  });

describe('each node of a cluster', { concurrency: false }, () => {
  before(async () => {
    const config = { 'cluster.replication_timeout_ms': 2000 };
    nodes = await startCluster({ config: { ...config, 'cluster.election_timeout_ms': 1500 } }, undefined, links);
    const leader = await findLeader(nodes);
    await leader.root().all("CREATE NAMESPACE e; CREATE TABLE e.t (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    ann = await leader.createUser('ann');
  });
  after(async () => {
    links.heal();
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test("lists and kills a user's own queries on all nodes", async () => {
    const bob = await nodes[0].createUser('bob');
    const running = post(at(nodes[1]), { sql: FOREVER }, { 'x-request-id': 'long-one' });
    await everywhere("SELECT query_id, node_id FROM system.queries WHERE user_id = 'ann'", [['long-one', '2']]);
    assert.deepEqual(await at(nodes[2], bob).rows("SELECT 1 FROM system.queries WHERE user_id = 'ann'"), []);
    await at(nodes[2], bob).fail("KILL QUERY 'long-one'", undefined, /not found/);
    await eventually(() => at(nodes[2]).ok("KILL QUERY 'long-one'"));
    assert.match((await running).message, /cancel/i);
    await everywhere(
      "SELECT COUNT(*) > 0 FROM system.audit_log WHERE action = 'KILL_QUERY' AND actor_user_id = 'ann'",
      [[true]],
    );
  });

  test('lists the transactions of all nodes', async () => {
    const { leader, others } = await roles();
    const reply = await at(others[0]).post('/v1/api/sql', {
      sql: 'BEGIN; INSERT INTO e.t VALUES (0)',
      keep_transaction: true,
    });
    const { transaction_id } = (await reply.json()) as { transaction_id: string };
    await everywhere('SELECT owner_id, node_id FROM system.transactions', [['ann', `${idOf(leader)}`]]);
    assert.equal((await post(at(others[1]), { sql: 'ROLLBACK', transaction_id })).status, 200);
  });

  test('audits live queries run as another user, and lists and kills them on all nodes', async () => {
    const sockets: Socket[] = [];
    for (const node of nodes) {
      const socket = await Socket.open(at(node, await nodes[0].createUser(`service${idOf(node)}`, 'service')));
      socket.subscribe('s', "EXECUTE AS USER 'ann' (SELECT id FROM e.t)");
      await socket.find((m) => m.type === 'subscription_ack');
      sockets.push(socket);
    }
    await at(nodes[0]).ok('INSERT INTO e.t VALUES (1)');
    await Promise.all(sockets.map((s) => s.find((m) => m.type === 'change')));
    await everywhere(
      "SELECT DISTINCT actor_user_id FROM system.audit_log WHERE actor_user_id LIKE 'service%' AND " +
        "subject_user_id = 'ann' ORDER BY 1",
      [['service1'], ['service2'], ['service3']],
    );
    await everywhere('SELECT COUNT(DISTINCT connection_id), SUM(node_id)::INT FROM system.live', [['3', 6]]);
    const id = await eventually(() => nodes[0].root().value('SELECT live_id FROM system.live WHERE node_id = 3'));
    await eventually(() => nodes[1].root().ok(`KILL LIVE QUERY '${String(id)}'`));
    await sockets[2].find((m) => m.type === 'error');
    await everywhere('SELECT node_id FROM system.live ORDER BY 1', [['1'], ['2']]);
    await Promise.all(sockets.map((s) => s.close()));
  });

  test('reports session activity to the leader', async () => {
    const { leader, others } = await roles();
    const cat = await leader.createUser('cat');
    const opened = Date.now();
    // activity is recorded with a resolution of one second
    await eventually(() => assert.ok(Date.now() > opened + 1000));
    await at(others[0], cat).ok('SELECT 1');
    await eventually(async () =>
      assert.equal(
        await leader.root().value("SELECT last_seen_at > opened_at FROM system.sessions WHERE user_id = 'cat'"),
        true,
      ),
    );
  });

  test('handles the requests that X-Kalam-Node addresses to it', async () => {
    const sql = 'SELECT node_id FROM system.cluster WHERE is_self';
    for (const [i, node] of nodes.entries()) {
      for (const named of ['1', '2', '3']) {
        const headers = { 'x-kalam-node': named };
        assert.deepEqual(
          (await post(node.root(), { sql }, headers)).rows.map(([id]) => String(id)),
          [named],
        );
        assert.equal((await post(at(node), { sql: `INSERT INTO e.t VALUES (${i + 1}${named})` }, headers)).message, '');
      }
    }
    for (const [named, message] of [
      ['7', /node 7 is not in this cluster/],
      ['two', /must be a node_id/],
    ] as const) {
      const reply = await post(nodes[0].root(), { sql }, { 'x-kalam-node': named });
      assert.equal(reply.status, 400);
      assert.match(reply.message, message);
    }
  });

  test('does not leak the previous request to an unauthenticated client if forwarding fails', async () => {
    // one connection, so both requests use the same event loop
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    const details = async (headers: Record<string, string>) => {
      const sent = request(`${nodes[0].url}/v1/api/sql`, {
        method: 'POST',
        agent,
        headers: { 'content-type': 'application/json', ...headers },
      });
      const [reply] = await once(sent.end('{"sql": "SELECT confidential"}'), 'response');
      return ((await json(reply)) as { error: { details?: string } }).error.details;
    };
    assert.equal(await details({ authorization: `Bearer ${nodes[0].rootToken()}` }), 'SELECT confidential');
    assert.equal(await details({ 'x-kalam-node': 'two' }), undefined);
    agent.destroy();
  });

  test('serves only stale reads while isolated, and does not block cluster-wide listings', async () => {
    const {
      leader,
      others: [isolated],
    } = await roles();
    const sql = 'SELECT id FROM e.t WHERE id >= 100';
    const client = createClient({ url: isolated.url, auth: Auth.jwt(ann.token) });
    await at(leader).ok('INSERT INTO e.t VALUES (100)');
    assert.deepEqual(await at(isolated).rows(sql), [[100]]);
    links.isolate(idOf(isolated));
    await at(leader).ok('INSERT INTO e.t VALUES (101)');
    assert.deepEqual((await post(at(isolated), { sql, max_staleness_ms: -1 })).rows, [[100]]);
    assert.equal((await client.queryAll(sql, [], { maxStalenessMs: 600_000 })).length, 1);
    const [recent] = await Promise.all([
      post(at(isolated), { sql, max_staleness_ms: 1 }),
      leader.root().ok('SELECT * FROM system.live'),
      isolated.root().ok('SELECT * FROM system.queries'),
    ]);
    // The isolated node must return an error or the leader's result, not its own stale rows.
    assert.notDeepEqual(recent.rows, [[100]]);
    assert.equal((await post(at(isolated), { sql, max_staleness_ms: -2 })).status, 400);
    links.heal();
    await eventually(async () =>
      assert.equal((await post(at(isolated), { sql, max_staleness_ms: 500 })).rows?.length, 2),
    );
    await client.disconnect();
  });

  test('stops serving reads as soon as it is an isolated leader', async () => {
    const { leader } = await roles();
    links.isolate(idOf(leader));
    assert.equal((await post(at(leader), { sql: 'SELECT id FROM e.t' })).status, 503);
    links.heal();
    await eventually(() => Promise.all(nodes.map((n) => at(n).ok('DELETE FROM e.t WHERE TRUE'))));
  });

  test('uses text, GIN and vector indexes, also after a leader change', { timeout: 300_000 }, async () => {
    const vector = () => `[${Array.from({ length: 4 }, () => random.next().toFixed(4))}]`;
    const root = nodes[0].root();
    let n = 0;
    const add = (count: number) =>
      root.ok(
        `INSERT INTO e.docs VALUES ${Array.from(
          { length: count },
          () => `(${++n}, '${n % 500 === 0 ? 'rare' : 'common'} word', '${vector()}')`,
        )}`,
      );
    const text = "SELECT id FROM e.docs WHERE body @@ 'rare' ORDER BY id";
    const like = "SELECT id FROM e.docs WHERE body ILIKE '%RAR%' ORDER BY id";
    const near = 'SELECT id FROM e.docs ORDER BY e <-> $1 LIMIT 1';
    const rowsRead = async (node: Server, sql: string, params?: unknown[]) =>
      Number(/Rows read: (\d+)/.exec(String(await node.root().rows(`EXPLAIN ANALYZE ${sql}`, params)))?.[1]);
    const check = async (node: Server, removed: number[]) => {
      await eventually(async () => {
        // the searches themselves trigger the index updates
        assert.ok((await rowsRead(node, text)) < 300 && (await rowsRead(node, near, [vector()])) < 1000);
        assert.ok((await rowsRead(node, like)) < 300);
      });
      const rare = Array.from({ length: n / 500 }, (_, i) => (i + 1) * 500).filter((id) => !removed.includes(id));
      assert.deepEqual((await node.root().rows(text)).flat(), rare);
      assert.deepEqual((await node.root().rows(like)).flat(), rare);
      for (const id of [1, n - 1]) {
        const e = await node.root().value(`SELECT e FROM e.docs WHERE id = ${id}`);
        assert.deepEqual(await node.root().rows(near, [e]), [[id]]);
      }
    };
    await root.all(`CREATE TABLE e.docs (id INT PRIMARY KEY, body TEXT, e EMBEDDING(4)) WITH (TYPE = 'SHARED');
      CREATE INDEX ON e.docs USING text (body); CREATE INDEX ON e.docs USING hnsw (e vector_l2_ops);
      CREATE INDEX ON e.docs USING gin (body gin_trgm_ops)`);
    await add(4500);
    const { leader, others } = await roles();
    await check(others[0], []);
    await eventually(() => root.ok(`CLUSTER TRANSFER LEADER ${idOf(others[0])}`));
    await root.all(`DELETE FROM e.docs WHERE id = 500;
      UPDATE e.docs SET body = 'common' WHERE id = 1000; UPDATE e.docs SET e = '[9, 9, 9, 9]' WHERE id = 1`);
    await add(500);
    for (const node of [leader, ...others]) {
      await check(node, [500, 1000]);
    }
  });
});
