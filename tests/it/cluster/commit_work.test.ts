// Tests commit work that exceeds its budget in a cluster: followers clear STREAM partitions.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { scrape } from '../lib/metrics.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

let nodes: Server[];
before(async () => {
  nodes = await startCluster();
});
after(() => Promise.all(nodes.map((node) => node.kill())));

test('followers clear a truncated STREAM partition', async () => {
  const root = (await findLeader(nodes)).root();
  const untilRows = (n: number) =>
    eventually(async () => {
      for (const node of nodes) {
        assert.equal((await scrape(node.url)).get('stream_rows'), n);
      }
    });
  await root.all(`CREATE TABLE s (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    INSERT INTO s SELECT i FROM generate_series(1, 2500) g(i)`);
  await untilRows(2500);
  await root.all('DELETE FROM s WHERE TRUE; INSERT INTO s VALUES (1)');
  await untilRows(1);
});
