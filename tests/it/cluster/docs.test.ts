// Runs the examples of the cluster pages in docs/operating against three real nodes.
//
// A new section needs no change here, unless it assumes failed or new nodes. In that case, add it to `scenes`.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { startExtraNode, startCluster } from '../lib/cluster.js';
import { readPage, runBlock, sectionsOf } from '../lib/pages.js';
import { eventually } from '../lib/random.js';
import type { Server } from '../lib/server.js';

const page = ['setup', 'behavior', 'maintenance', 'recovery'].map((name) => readPage(`cluster-${name}`)).join('\n');
const sections = sectionsOf(page);

let nodes: Server[];
/** Maps addresses and paths in the page to their values in this test. */
const substitutions = new Map<string, string>();

/** Setup for the sections that do not start from three healthy nodes. These sections run last, in this order. */
const scenes: Record<string, () => Promise<void>> = {
  async 'Add or remove a server'() {
    await nodes[1].kill();
    const { node, rpc } = await startExtraNode(4, nodes[0]);
    nodes.push(node);
    substitutions.set('10.0.0.4:9188', rpc).set('http://10.0.0.4:8080', node.url);
  },
  async 'Recover from the loss of a majority'() {
    await Promise.all(nodes.map((node) => node.alive() && node.kill()));
  },
};

async function waitUntilHealthy(): Promise<void> {
  for (const node of nodes.filter((n) => n.alive())) {
    const servers = () => node.root().rows('SELECT status, keep_running FROM system.cluster');
    await eventually(async () => assert.deepEqual(await servers(), Array(3).fill(['active', null])));
  }
}

describe('the cluster pages', { concurrency: false }, () => {
  before(async () => {
    nodes = await startCluster({ config: { 'cluster.election_timeout_ms': 1500 } });
    substitutions.set('/etc/kalamdb/server.toml', join(nodes[0].dir, 'server.toml'));
  });
  after(async () => {
    await Promise.all(nodes.map((node) => node.alive() && node.stop()));
  });

  const sceneIndex = (heading: string) => Object.keys(scenes).indexOf(heading);
  const tried = sections
    .filter(({ blocks }) => blocks.length > 0)
    .sort((a, b) => sceneIndex(a.heading) - sceneIndex(b.heading));
  for (const { heading, blocks } of tried) {
    test(`${heading} (${blocks.length})`, async () => {
      await waitUntilHealthy();
      await scenes[heading]?.();
      // Blocks are not retried, so wait until there is a leader.
      await eventually(async () => nodes[0].alive() && (await nodes[0].root().ok('CLUSTER REBALANCE')));
      blocks.forEach((block) => runBlock(nodes[0], block, substitutions));
    });
  }

  test('every code block and every section with a setup is found', () => {
    const written = page.match(/^```(sql|sh)$/gm)!.length - (page.match(/^<!-- not tried/gm)?.length ?? 0);
    assert.equal(tried.flatMap(({ blocks }) => blocks).length, written);
    assert.deepEqual(
      tried.slice(-Object.keys(scenes).length).map(({ heading }) => heading),
      Object.keys(scenes),
    );
  });
});
