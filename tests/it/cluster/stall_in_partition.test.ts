// Tests a leader whose disk stalls while it reaches only one of its followers. These tests are separate from
// stalled_disks.test.ts, because the proxies would slow down its large commit.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before } from 'node:test';
import { findLeader, readiness, startCluster, untilHealthy } from '../lib/cluster.js';
import { Links } from '../lib/links.js';
import { preload } from '../lib/preload.js';
import { eventually, sleep } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const links = new Links();
const dir = makeTempDir();
let nodes: Server[], leader: Server, followers: Server[];
const idOf = (node: Server) => nodes.indexOf(node) + 1;
const stallFile = (id: number) => join(dir, String(id));

async function heal(): Promise<void> {
  links.heal();
  nodes.forEach((node) => rmSync(stallFile(idOf(node)), { force: true }));
  await untilHealthy(nodes);
  leader = await findLeader(nodes);
  followers = nodes.filter((node) => node !== leader);
}

before(async () => {
  const env = preload('slow_sync.c');
  nodes = await startCluster({ each: (id) => ({ env: { ...env, KL_BLOCK_SYNC: stallFile(id) } }) }, undefined, links);
  await heal();
});
afterEach(heal);
after(() => Promise.all(nodes.map((node) => node.stop())));

test('the leader resigns if its followers reach each other', async () => {
  links.separate([idOf(leader)], [idOf(followers[0])]);
  writeFileSync(stallFile(idOf(leader)), '');
  await eventually(async () => assert.equal(await readiness(leader), 'disk_stalled'));
  await (await findLeader(followers)).root().ok('CREATE SHARED TABLE t (id INT PRIMARY KEY)');
});

test('the leader stays if its followers do not reach each other', { list: 'qualify' }, async () => {
  links.isolate(idOf(followers[0]));
  writeFileSync(stallFile(idOf(leader)), '');
  await sleep(8000); // the duration of the fault
  assert.equal(await readiness(leader), 'ready');
  assert.equal((await fetch(`${leader.url}/health/leader`)).status, 200);
});
