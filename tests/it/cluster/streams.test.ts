// Tests STREAM tables in a cluster. Every node has their rows, and the rows survive a leader failure.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { Links } from '../lib/links.js';
import { eventually, full, scaled, sleep } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { Socket, type Ack, type Batch, type Change } from '../lib/ws.js';

const links = new Links();
let nodes: Server[];
let ann: Client;

const at = (node: Server, user = ann) =>
  new Client(
    () => node.url,
    () => user.token,
    'ann',
  );
const ids = async (client: Client, table: string) =>
  (await client.rows(`SELECT id FROM s.${table} ORDER BY id`)).map(([id]) => id);
const range = (from: number, n: number) => Array.from({ length: n }, (_, i) => from + i);

/** A client-side copy of a table, built only from the messages of a live query. */
class Copy {
  readonly rows = new Map<unknown, unknown>();
  readonly faults: string[] = [];
  inOrder = true; // whether _seq must increase; rows that a policy newly exposes keep their older _seq
  private seq = 0n;
  private constructor(readonly socket: Socket) {}

  static async open(client: Client, table: string): Promise<Copy> {
    const copy = new Copy(await Socket.open(client));
    copy.socket.handlers.set('s', (m) => copy.take(m as Ack & Batch & Change));
    copy.socket.subscribe('s', `SELECT * FROM s.${table}`, {});
    await copy.socket.find((m) => m.type === 'subscription_ack');
    return copy;
  }
  private take(m: Ack & Batch & Change): void {
    if (m.type === 'subscription_ack') {
      this.rows.clear();
    } else if (m.type === 'error') {
      this.faults.push(JSON.stringify(m));
    }
    for (const row of (m.change_type === 'delete' ? m.old_values : m.rows) ?? []) {
      const wrong =
        m.type === 'change' &&
        ((this.inOrder && BigInt(String(row._seq)) <= this.seq) ||
          this.rows.has(row.id) !== (m.change_type !== 'insert'));
      if (wrong) {
        this.faults.push(JSON.stringify(m));
      }
      this.seq = m.type === 'change' ? BigInt(String(row._seq)) : this.seq;
      m.change_type === 'delete' ? this.rows.delete(row.id) : this.rows.set(row.id, row.v);
    }
  }
  async waitForRows(rows: unknown[][]): Promise<void> {
    await eventually(() => assert.deepEqual(this.rows, new Map(rows as [unknown, unknown][])));
    assert.deepEqual(this.faults, []);
  }
}

async function create(table: string, options = 'TTL_SECONDS = 600'): Promise<void> {
  await nodes[0].root().ok(`CREATE TABLE s.${table} (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'STREAM', ${options})`);
  await Promise.all(nodes.map((n) => ids(n.root(), table))); // waits until every node knows the table
}

describe('STREAM tables in a cluster', { concurrency: false }, () => {
  before(async () => {
    const config = { 'cluster.election_timeout_ms': 1000, 'cluster.lease_reads': true };
    nodes = await startCluster({ config }, undefined, links);
    const leader = await findLeader(nodes);
    await leader.root().ok('CREATE NAMESPACE s');
    ann = await leader.createUser('ann');
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('a row written on one node is immediately visible on all, and only to its user', async () => {
    await create('found');
    for (let id = 0; id < 30; id++) {
      await at(nodes[id % 3]).ok(`INSERT INTO s.found VALUES (${id}, 'v')`);
      for (const node of nodes) {
        assert.deepEqual(await ids(at(node), 'found'), range(0, id + 1));
      }
    }
    for (const node of nodes) {
      assert.deepEqual(await ids(node.root(), 'found'), []);
    }
  });

  test('live queries on every node see replaced keys, deletes, evictions and expiry', async () => {
    await create('told', 'TTL_SECONDS = 600, MAX_BUFFER = 3');
    await create('brief', 'TTL_SECONDS = 1');
    const copies = await Promise.all(nodes.map((n) => Copy.open(at(n), 'told')));
    const brief = await Promise.all(nodes.map((n) => Copy.open(at(n), 'brief')));
    await at(nodes[0]).ok("INSERT INTO s.brief VALUES (1, 'soon gone')");
    for (const [sql, rows] of [
      [
        "INSERT INTO s.told VALUES (1, 'a'), (2, 'b'), (1, 'c')",
        [
          [2, 'b'],
          [1, 'c'],
        ],
      ],
      [
        "INSERT INTO s.told VALUES (3, 'd'), (4, 'e')",
        [
          [1, 'c'],
          [3, 'd'],
          [4, 'e'],
        ],
      ],
      [
        'DELETE FROM s.told WHERE id = 3',
        [
          [1, 'c'],
          [4, 'e'],
        ],
      ],
    ] as [string, unknown[][]][]) {
      await at(nodes[1]).ok(sql);
      for (const [i, node] of nodes.entries()) {
        assert.deepEqual(await at(node).rows('SELECT id, v FROM s.told ORDER BY _seq'), rows);
        await copies[i].waitForRows(rows);
      }
    }
    for (const [i, copy] of brief.entries()) {
      await copy.socket.find((m) => m.change_type === 'delete');
      await copy.waitForRows([]);
      assert.deepEqual(await ids(at(nodes[i]), 'brief'), []);
    }
    await Promise.all([...copies, ...brief].map((c) => c.socket.close()));
  });

  test('rows are deleted with their table or user, and survive ALTER TABLE', async () => {
    await create('gone');
    await at(nodes[0]).ok("INSERT INTO s.gone VALUES (1, 'old')");
    await nodes[1].root().ok('DROP TABLE s.gone');
    await create('gone');
    await at(nodes[2]).ok("INSERT INTO s.gone VALUES (2, 'new')");
    await nodes[1].root().ok('ALTER TABLE s.gone ADD COLUMN more INT');
    await at(nodes[2]).ok("INSERT INTO s.gone VALUES (3, 'newer', 7)");
    await (await nodes[0].createUser('bob')).ok("INSERT INTO s.gone VALUES (4, 'his', 8)");
    await nodes[0].root().ok("DROP USER 'bob' IMMEDIATELY");
    const next = await eventually(() => nodes[0].recreateUser('bob'));
    for (const node of nodes) {
      assert.deepEqual(await at(node).rows('SELECT id, more FROM s.gone ORDER BY id'), [
        [2, null],
        [3, 7],
      ]);
      assert.deepEqual(await ids(at(node, next), 'gone'), []);
    }
  });

  test('a shared stream is on every node, and a new leader knows the author of each row', async () => {
    await create('ours', "SCOPE = 'SHARED', TTL_SECONDS = 600, MAX_BUFFER = 2");
    await nodes[0].root().all(`CREATE TABLE s.shown (v TEXT PRIMARY KEY); INSERT INTO s.shown VALUES ('ann');
      CREATE POLICY open ON s.ours USING (v IN (SELECT v FROM s.shown)) WITH CHECK (v = CURRENT_USER())`);
    const cy = await nodes[0].createUser('cy'),
      leader = await findLeader(nodes);
    await Promise.all(nodes.map((n) => ids(at(n), 'ours'))); // waits until every node knows the policy
    const copies = await Promise.all(nodes.map((n) => Copy.open(at(n), 'ours')));
    copies.forEach((c) => (c.inOrder = false));
    await at(nodes[2], cy).ok("INSERT INTO s.ours VALUES (2, 'cy'), (3, 'cy')");
    await at(nodes[1]).ok("INSERT INTO s.ours VALUES (1, 'ann')");
    await Promise.all(copies.map((c) => c.waitForRows([[1, 'ann']])));
    await nodes[0].root().ok("INSERT INTO s.shown VALUES ('cy')");
    await Promise.all(
      copies.map((c) =>
        c.waitForRows([
          [1, 'ann'],
          [2, 'cy'],
          [3, 'cy'],
        ]),
      ),
    );
    await makeLeader(nodes.find((n) => n !== leader)!);
    await eventually(() => at(nodes[0], cy).ok("INSERT INTO s.ours VALUES (4, 'cy')"));
    for (const node of nodes) {
      assert.deepEqual(await ids(at(node), 'ours'), [1, 3, 4]);
    }
    await nodes[0].root().ok("DROP USER 'cy' IMMEDIATELY");
    await Promise.all(copies.map((c) => c.waitForRows([[1, 'ann']])));
    await Promise.all(copies.map((c) => c.socket.close()));
  });

  test('a returning node gets all rows, which survive two leader changes', { timeout: 120_000 }, async () => {
    await create('kept');
    // The rows fill several chunks of the transfer between nodes, but stay below a query's read limit.
    const text = 'x'.repeat(full ? 300_000 : 20_000),
      n = 150;
    const offline = nodes[(nodes.indexOf(await findLeader(nodes)) + 1) % 3];
    await offline.kill();
    for (let id = 0; id < n; id++) {
      await eventually(async () => at(await findLeader(nodes)).ok('INSERT INTO s.kept VALUES ($1, $2)', [id, text]));
    }
    await offline.start();
    const stale = async (node: Server) => {
      // counts the node's local rows without contacting the leader
      const reply = await at(node).post('/v1/api/sql', { sql: 'SELECT COUNT(*) FROM s.kept', max_staleness_ms: -1 });
      return Number(((await reply.json()) as { results: { rows: unknown[][] }[] }).results[0].rows[0][0]);
    };
    const allHave = (count: number) =>
      eventually(async () => assert.deepEqual(await Promise.all(nodes.map(stale)), [count, count, count]));
    for (const [i, end] of (['kill', 'stop'] as const).entries()) {
      await allHave(n + i);
      const leader = await findLeader(nodes),
        other = nodes.find((x) => x !== leader)!;
      await leader[end]();
      await eventually(() => at(other).ok(`INSERT INTO s.kept VALUES (${n + i}, 'later')`));
      assert.deepEqual((await at(other).rows('SELECT id FROM s.kept ORDER BY _seq')).flat(), range(0, n + i + 1));
      await leader.start();
    }
    await allHave(n + 2);
  });

  test('a follower that has just restarted gets all rows before it becomes the leader', async () => {
    await create('restarted', 'TTL_SECONDS = 86400'); // The full test takes more than ten minutes.
    await at(nodes[0]).ok("INSERT INTO s.restarted VALUES (1, 'a'), (2, 'b')");
    for (let round = 0; round < scaled(3); round++) {
      const leader = await findLeader(nodes),
        index = (nodes.indexOf(leader) + 1) % 3;
      await eventually(async () => assert.deepEqual(await ids(at(nodes[index]), 'restarted'), [1, 2]));
      await nodes[index].kill();
      await Promise.all([
        nodes[index].start(),
        eventually(() => leader.root().ok(`CLUSTER TRANSFER LEADER ${index + 1}`)),
      ]);
      assert.deepEqual(await eventually(() => ids(at(nodes[index]), 'restarted')), [1, 2]);
    }
  });

  test('no row is lost when leadership is transferred under load', { timeout: 120_000 }, async () => {
    await create('handed');
    const acknowledged: number[] = [],
      text = 'z'.repeat(full ? 5000 : 2000);
    let next = 0,
      done = false;
    const writers = range(0, 6).map(async (i) => {
      while (!done && next < 9000) {
        // stay within the capacity of the STREAM table's buffer
        const id = next++;
        if ((await at(nodes[i % 3]).sql('INSERT INTO s.handed VALUES ($1, $2)', [id, text])).http === 200) {
          acknowledged.push(id);
        }
      }
    });
    for (let i = 0; i < (full ? 30 : 6); i++) {
      const before = acknowledged.length;
      await eventually(() => nodes[0].root().ok(`CLUSTER TRANSFER LEADER ${(i % 3) + 1}`));
      await eventually(() => assert.ok(acknowledged.length > before + 20 || next >= 9000));
    }
    done = true;
    await Promise.all(writers);
    for (const node of nodes) {
      const found = new Set(await ids(at(node), 'handed'));
      assert.deepEqual(
        acknowledged.filter((id) => !found.has(id)),
        [],
      );
    }
  });

  test('the synced message arrives after all rows that were written before the sync', async () => {
    await create('synced');
    const leader = await findLeader(nodes),
      copy = await Copy.open(at(nodes.find((x) => x !== leader)!), 'synced');
    // large, so that the follower learns the leader's log position before it receives the rows.
    const text = 'w'.repeat(500_000);
    for (let id = 0; id < 10; id++) {
      await at(leader).ok('INSERT INTO s.synced VALUES ($1, $2)', [id, text]);
      await copy.socket.sync();
      assert.equal(copy.rows.size, id + 1);
    }
    await copy.socket.close();
  });

  test('synced waits for a query that runs again because of a STREAM row', async () => {
    await create('counted');
    const leader = await findLeader(nodes);
    for (const node of [leader, nodes.find((x) => x !== leader)!]) {
      const socket = await Socket.open(at(node));
      socket.subscribe('s', 'SELECT max(v) AS v FROM s.counted', {});
      await socket.find((m) => m.type === 'subscription_ack');
      for (let id = 0; id < 3; id++) {
        const v = `row ${Number(node !== leader)}${id}`;
        await at(leader).ok('INSERT INTO s.counted VALUES ($1, $2)', [id, v]);
        socket.send({ type: 'sync', id: id + 1 });
        const synced = await socket.find((m) => m.type === 'synced' && m.id === id + 1);
        assert.ok(JSON.stringify(socket.messages.slice(0, socket.messages.indexOf(synced))).includes(v), v);
      }
      await socket.close();
    }
  });

  test("live queries converge on the new leader's rows, also on the isolated old leader", async () => {
    await create('moved');
    const copies = await Promise.all(nodes.map((n) => Copy.open(at(n), 'moved')));
    const old = await findLeader(nodes),
      other = nodes.find((x) => x !== old)!;
    await at(old).ok("INSERT INTO s.moved VALUES (1, 'before'), (2, 'before')");
    await Promise.all(
      copies.map((c) =>
        c.waitForRows([
          [1, 'before'],
          [2, 'before'],
        ]),
      ),
    );
    links.isolate(nodes.indexOf(old) + 1);
    // The isolated leader accepts this row while its lease lasts, but never replicates it.
    await at(old).sql("INSERT INTO s.moved VALUES (3, 'lost')");
    await eventually(async () => {
      assert.notEqual(await findLeader(nodes.filter((x) => x !== old)), old);
      await at(other).all("DELETE FROM s.moved WHERE id IN (1, 3); INSERT INTO s.moved VALUES (4, 'after')");
    });
    links.heal();
    await eventually(() => at(old).ok("INSERT INTO s.moved VALUES (2, 'again')"));
    await Promise.all(
      copies.map((c) =>
        c.waitForRows([
          [2, 'again'],
          [4, 'after'],
        ]),
      ),
    );
    await Promise.all(copies.map((c) => c.socket.close()));
  });

  test('heavy traffic causes no election, and all nodes have the same rows', { timeout: 300_000 }, async () => {
    await create('heavy');
    const leader = await findLeader(nodes),
      text = 'y'.repeat(500_000);
    const term = () => leader.root().value('SELECT current_term FROM system.cluster WHERE is_self');
    const first = await term();
    await Promise.all(
      range(0, 4).map(async (id) => {
        for (let i = 0; i < (full ? 1000 : 25); i++) {
          await at(leader).ok('INSERT INTO s.heavy VALUES ($1, $2)', [id * 10 + (i % 10), `${i} ${text}`]);
        }
      }),
    );
    const all = await Promise.all(nodes.map((n) => at(n).rows('SELECT id, _seq, LENGTH(v) FROM s.heavy ORDER BY id')));
    assert.equal(all[0].length, 40);
    assert.deepEqual(all, [all[0], all[0], all[0]]);
    assert.equal(await term(), first);
  });
});

describe('a follower that cannot copy the STREAM rows', () => {
  let leader: Server, lagging: Server;
  before(async () => {
    const env: Record<string, string> = {};
    nodes = await startCluster({ each: (id) => (id === 3 ? { env } : {}) });
    [leader, , lagging] = nodes;
    await makeLeader(leader);
    await leader.root().ok('CREATE NAMESPACE s');
    ann = await leader.createUser('ann');
    await create('late');
    await lagging.stop();
    env.KALAMDB_FAULT = 'relay.receive:1+';
    await lagging.start();
    await at(leader).ok("INSERT INTO s.late VALUES (1, 'a')");
  });
  after(() => Promise.all(nodes.map((n) => n.stop())));

  test('cannot become the leader through a transfer', async () => {
    const { error } = await leader.root().sql('CLUSTER TRANSFER LEADER 3');
    assert.equal(error?.message, 'node 3 has not finished copying the rows of STREAM tables');
    assert.equal(await findLeader(nodes), leader);
    assert.deepEqual(await ids(at(lagging), 'late'), [1]);
  });

  test('does not confirm a sync', async () => {
    const copy = await Copy.open(at(lagging), 'late');
    copy.socket.send({ type: 'sync', id: 1 });
    await sleep(1500); // outlasts the timeout of the server's first wait for the missing STREAM rows
    assert.deepEqual(
      copy.socket.messages.filter((m) => m.type === 'synced'),
      [],
    );
    await copy.socket.close();
  });
});
