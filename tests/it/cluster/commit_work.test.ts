// Tests commit work that exceeds its budget in a cluster: followers clear STREAM partitions, and a new leader finishes
// the backlog of standing queries.
//
// Options: { tier: 'slow' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { Listener, untilCurrent } from '../lib/standing.js';

let nodes: Server[];
before(async () => {
  nodes = await startCluster({ env: { KALAMDB_FAULT: 'standing.backlog:2!' } });
});
after(() => Promise.all(nodes.map((node) => node.kill())));

test('followers clear a truncated STREAM partition', async () => {
  const root = (await findLeader(nodes)).root();
  const untilRows = (n: number) =>
    eventually(async () => {
      for (const node of nodes) {
        assert.equal((await scrape(node.url)).get('stream_rows'), n);
      }
    }, 30_000);
  await root.all(`CREATE TABLE s (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    INSERT INTO s SELECT i FROM generate_series(1, 2500) g(i)`);
  await untilRows(2500);
  await root.all('DELETE FROM s WHERE TRUE; INSERT INTO s VALUES (1)');
  await untilRows(1);
});

test('a new leader publishes the standing query changes that its predecessor left pending', async () => {
  const leader = await findLeader(nodes);
  await leader.root().all(`CREATE TABLE t (id INT PRIMARY KEY) WITH (TYPE = 'USER');
    CREATE TOPIC public.q FROM QUERY (SELECT id FROM t)`);
  await assert.rejects(leader.root().ok('INSERT INTO t SELECT i FROM generate_series(1, 2000) g(i)'));
  await leader.wait();
  const root = (await findLeader(nodes.filter((node) => node !== leader))).root();
  const topic = new Listener(root, 'public.q');
  await eventually(async () => {
    await topic.poll();
    assert.equal(topic.resultOf('q', 'root').size, 2000);
  }, 60_000);
  await untilCurrent(root);
});
