// The lead moves, again and again, in the middle of work that takes several commits.
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { findLeader, startCluster, untilWhole } from './lib/cluster.js';
import { ended, jobOf } from './lib/cold.js';
import type { Reply } from './lib/http.js';
import { eventually } from './lib/random.js';
import type { Server } from './lib/server.js';

const ROWS = 20_000;
const patience = 60_000;
let nodes: Server[];

const stepDown = () => eventually(() => nodes[0].root().ok('CLUSTER STEPDOWN'), patience);

/** Sent through a follower, which repeats a request of which nothing has happened. The lead moves when `begun` says. */
async function interrupted(sql: string, begun: string): Promise<Reply> {
  const leader = await findLeader(nodes);
  let done = false;
  const reply = nodes.find((n) => n !== leader)!.root().sql(sql).finally(() => done = true);
  while (!done && !(await leader.root().sql(begun)).results[0]?.row_count) {
    continue;
  }
  await leader.root().sql('CLUSTER STEPDOWN');
  return await reply;
}

describe('handovers in the middle of work', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster();
    await untilWhole(nodes);
    await (await findLeader(nodes)).root().all(`CREATE NAMESPACE h;
      CREATE TABLE h.t (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED');
      INSERT INTO h.t SELECT i, 'row ' || i FROM generate_series(1, ${ROWS}) s(i)`);
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('short writes without a key notice nothing', async () => {
    let [id, moves] = [ROWS, 0];
    await Promise.all([...nodes, ...nodes].map(async (node) => {
      while (moves < 6) {
        const { error } = await node.root().sql(`INSERT INTO h.t VALUES (${++id}, 'short')`);
        assert.notEqual(error?.code, 'NOT_LEADER');
      }
    }).concat(eventually(async () => assert.ok(await stepDown() && ++moves === 6), patience)));
    await nodes[0].root().ok(`DELETE FROM h.t WHERE id > ${ROWS}`);
  });

  test('CREATE INDEX does not run into its own index', async () => {
    const reply = await interrupted('CREATE INDEX by_v ON h.t (v)',
      "SELECT 1 FROM system.indexes WHERE index_name = 'by_v'");
    assert.ok([200, 503].includes(reply.http), JSON.stringify(reply.error));
  });

  test('CREATE TABLE AS does not take its own empty table for success', async () => {
    const reply = await interrupted("CREATE TABLE IF NOT EXISTS h.copy WITH (TYPE = 'SHARED') AS SELECT * FROM h.t",
      "SELECT 1 FROM system.tables WHERE table_name = 'copy'");
    if (reply.http === 200) {
      assert.equal(await eventually(() => nodes[0].root().value('SELECT COUNT(*) FROM h.copy'), patience), `${ROWS}`);
    } else {
      assert.equal(reply.http, 503, JSON.stringify(reply.error));
    }
  });

  test('a job is not given up as if it had ended its servers', async () => {
    await eventually(async () => // a process of the same age as the job may be a new one
      assert.ok(Number(await nodes[0].root().value('SELECT MIN(uptime_seconds) FROM system.cluster')) >= 2), patience);
    const id = jobOf(await eventually(() => nodes[0].root().message('STORAGE FLUSH TABLE h.t'), patience))!;
    for (let i = 0; i < 8; i++) {
      await stepDown();
    }
    const job = await eventually(() => ended(nodes[0].root(), id), patience);
    assert.ok(['completed', 'skipped'].includes(String(job.status)), JSON.stringify(job));
  });

  test('JOIN refuses the address of a member', async () => {
    const rpc = await nodes[1].root().value('SELECT rpc_addr FROM system.cluster WHERE is_self') as string;
    await eventually(() =>
      nodes[0].root().fail(`CLUSTER JOIN 4 ${rpc} http://nowhere`, undefined, /is the address of node 2/), patience);
  });
});
