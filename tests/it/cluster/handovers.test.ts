// Tests repeated leadership changes during operations that span several commits.
//
// Options: { list: 'test-long' }
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Reply } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const ROWS = 20_000;
const timeoutMs = 60_000;
let nodes: Server[];

const stepDown = () => eventually(() => nodes[0].root().ok('CLUSTER STEPDOWN'), timeoutMs);

/**
 * Sends `sql` through a follower, which retries a request only if it has had no effect. Makes the leader step down as
 * soon as the query `begun` returns a row.
 */
async function interrupted(sql: string, begun: string): Promise<Reply> {
  const leader = await findLeader(nodes);
  let done = false;
  const reply = nodes
    .find((n) => n !== leader)!
    .root()
    .sql(sql)
    .finally(() => (done = true));
  while (!done && !(await leader.root().sql(begun)).results[0]?.row_count) {}
  await leader.root().sql('CLUSTER STEPDOWN');
  return await reply;
}

describe('leadership changes during an operation', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster();
    await untilHealthy(nodes);
    await (await findLeader(nodes)).root().all(`CREATE NAMESPACE h;
      CREATE TABLE h.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED');
      INSERT INTO h.t SELECT i, 'row ' || i FROM generate_series(1, ${ROWS}) s(i)`);
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('short writes without an idempotency key never fail with NOT_LEADER', async () => {
    let [id, moves] = [ROWS, 0];
    await Promise.all(
      [...nodes, ...nodes]
        .map(async (node) => {
          while (moves < 6) {
            const { error } = await node.root().sql(`INSERT INTO h.t VALUES (${++id}, 'short')`);
            assert.notEqual(error?.code, 'NOT_LEADER');
          }
        })
        .concat(eventually(async () => assert.ok((await stepDown()) && ++moves === 6), timeoutMs)),
    );
    await nodes[0].root().ok(`DELETE FROM h.t WHERE id > ${ROWS}`);
  });

  test('an interrupted CREATE INDEX does not conflict with its own index', async () => {
    const reply = await interrupted(
      'CREATE INDEX by_v ON h.t (v)',
      "SELECT 1 FROM system.indexes WHERE index_name = 'by_v'",
    );
    assert.ok([200, 503].includes(reply.http), JSON.stringify(reply.error));
  });

  test('an interrupted CREATE TABLE AS does not report its empty table as a success', async () => {
    const reply = await interrupted(
      "CREATE TABLE IF NOT EXISTS h.copy WITH (TYPE = 'SHARED') AS SELECT * FROM h.t",
      "SELECT 1 FROM system.tables WHERE table_name = 'copy'",
    );
    if (reply.http === 200) {
      assert.equal(await eventually(() => nodes[0].root().value('SELECT COUNT(*) FROM h.copy'), timeoutMs), `${ROWS}`);
    } else {
      assert.equal(reply.http, 503, JSON.stringify(reply.error));
    }
  });

  test('a job that is interrupted by leadership changes is not treated as causing crashes', async () => {
    // Wait until every node has been up for two seconds. A node that started at about the same time as the job could be
    // mistaken for one that crashed and restarted during it.
    await eventually(
      async () => assert.ok(Number(await nodes[0].root().value('SELECT MIN(uptime_seconds) FROM system.cluster')) >= 2),
      timeoutMs,
    );
    const id = jobOf(await eventually(() => nodes[0].root().message('STORAGE FLUSH TABLE h.t'), timeoutMs))!;
    for (let i = 0; i < 8; i++) {
      await stepDown();
    }
    const job = await eventually(() => awaitJob(nodes[0].root(), id), timeoutMs);
    assert.ok(['completed', 'skipped'].includes(String(job.status)), JSON.stringify(job));
  });

  test('CLUSTER JOIN rejects the address of an existing member', async () => {
    const rpc = (await nodes[1].root().value('SELECT rpc_addr FROM system.cluster WHERE is_self')) as string;
    await eventually(
      () => nodes[0].root().fail(`CLUSTER JOIN 4 ${rpc} http://nowhere`, undefined, /is already used by node 2/),
      timeoutMs,
    );
  });
});
