// Runs the examples of the cluster pages in docs/operating against three real nodes. Each ```sql block runs in kalam
// and each ```sh block in a shell, as scripts/test-pages.sh does for other pages. A block must succeed, and must print
// the contents of the ```text block that follows it, if there is one.
//
// A new section needs no change here, unless it assumes failed or new nodes. In that case, add it to `scenes`.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { startExtraNode, startCluster } from '../lib/cluster.js';
import { eventually } from '../lib/random.js';
import { build, cleanEnv, type Server } from '../lib/server.js';

interface Block {
  kind: string;
  text: string;
  prints?: string;
}

function blocksOf(section: string): Block[] {
  const block = /^(<!-- not tried.*\n)?```(sql|sh)\n([^]*?)^```\n(?:\n?```text\n([^]*?)^```)?/gm;
  return [...section.matchAll(block)]
    .filter(([, notTried]) => !notTried)
    .map(([, , kind, text, prints]) => ({ kind, text, prints }));
}

const page = ['setup', 'behavior', 'maintenance', 'recovery']
  .map((name) => readFileSync(new URL(`../../../docs/operating/cluster-${name}.md`, import.meta.url), 'utf8'))
  .join('\n');
const sections = page.split(/^## /m).map((text) => ({ heading: text.split('\n')[0], blocks: blocksOf(text) }));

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
    await eventually(async () => assert.deepEqual(await servers(), Array(3).fill(['active', null])), 60_000);
  }
}

function run({ kind, text, prints }: Block): void {
  const [home] = nodes;
  const input = [...substitutions].reduce((result, [theirs, ours]) => result.replaceAll(theirs, ours), text);
  const env = cleanEnv(home.dir, { PATH: `${build}:${process.env.PATH}`, KALAMDB_URL: home.url });
  const [command, ...args] = kind === 'sql' ? ['kalam'] : ['bash', '-eo', 'pipefail'];
  const { status, stdout, stderr } = spawnSync(command, args, { input, env, cwd: home.dir, encoding: 'utf8' });
  assert.equal(status, 0, `${input}${stdout}${stderr}`);
  if (prints) {
    const pattern = prints
      .trim()
      .replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
      .replaceAll('…', '[^]*');
    assert.match(stdout.trim(), new RegExp(`^${pattern}$`));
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
      await eventually(async () => nodes[0].alive() && (await nodes[0].root().ok('CLUSTER REBALANCE')), 30_000);
      blocks.forEach(run);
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
