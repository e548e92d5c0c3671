// Tests how connections are distributed among the event loops.
import assert from 'node:assert/strict';
import { scrape } from '../lib/metrics.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

const LOOPS = 8;

test('consecutive connections are served by different event loops', async () => {
  await using server = await Server.start({ config: { 'server.workers': LOOPS } });
  await server.createUser('admin', 'dba');
  await server.root().ok('CREATE TABLE t (id INT PRIMARY KEY)');
  const wires: Wire[] = [];
  while (wires.length < 2 * LOOPS) wires.push(await Wire.connect(server, { user: 'admin' }));

  // Each loop has its own plan cache, so a miss shows that a loop runs the query for the first time.
  const misses = async () => (await scrape(server.url)).get('plan_cache_misses_total');
  const missed: boolean[] = [];
  for (const wire of wires) {
    const before = await misses();
    await wire.rows('SELECT id FROM t WHERE id = 1');
    missed.push((await misses()) > before);
    wire.close();
  }
  assert.deepEqual(missed, [...Array(LOOPS).fill(true), ...Array(LOOPS).fill(false)]);
});
