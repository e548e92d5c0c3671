// Tests uploads, flushes and exports while followers apply the log, but cannot store files.
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before } from 'node:test';
import { findLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { flush } from '../lib/cold.js';
import { filesBelow, upload, uploadOk } from '../lib/files.js';
import { preload } from '../lib/preload.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let nodes: Server[], leader: Server, followers: Server[];
let lastId = 0;
const dir = makeTempDir();
const flagOf = (node: Server) => join(dir, String(nodes.indexOf(node) + 1));
const stall = (node: Server) => writeFileSync(flagOf(node), '');
const resume = (node: Server) => rmSync(flagOf(node), { force: true });
const stored = (node: Server) => filesBelow(join(node.dataDir, 'storage')).filter((path) => !path.startsWith('.'));
const insert = () => `INSERT INTO docs VALUES (${++lastId}, FILE("doc"))`;
const attach = () => uploadOk(leader.root(), insert(), { doc: `content ${lastId}` });

async function recover(): Promise<void> {
  followers.forEach(resume);
  await eventually(() => assert.deepEqual(followers.map(stored), [stored(leader), stored(leader)]));
}

before(async () => {
  const env = preload('stalled_replicas.c');
  nodes = await startCluster({
    config: { 'flush.check_interval_seconds': 1 }, // also the interval at which obsolete files are deleted
    each: (id) => ({ env: { ...env, KL_BLOCK_REPLICAS: join(dir, String(id)) } }),
  });
  await untilHealthy(nodes);
  leader = await findLeader(nodes);
  followers = nodes.filter((node) => node !== leader);
  await leader.root().ok('CREATE SHARED TABLE docs (id INT PRIMARY KEY, doc FILE)');
});
afterEach(recover);
after(() => Promise.all(nodes.map((node) => node.stop())));

test('either follower completes the quorum, and the other one gets the files later', async () => {
  for (const [slow, healthy] of [followers, [followers[1], followers[0]]]) {
    stall(slow);
    const earlier = stored(slow);
    await Promise.all(Array.from({ length: 6 }, attach));
    assert.deepEqual([stored(slow), stored(healthy)], [earlier, stored(leader)]);
    await flush(leader.root(), 'public.docs');
    await recover();
  }
});

test('an export completes with a quorum, and the slow follower gets it later', async () => {
  const copies = () => followers.map((node) => filesBelow(join(node.dataDir, 'exports')).length);
  const ann = await leader.createUser('ann');
  stall(followers[0]);
  const id = /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0];
  // The limit is below the 30 seconds for which the leader waits for a node that the quorum needs.
  const status = `SELECT status FROM system.jobs WHERE job_id = '${id}'`;
  await eventually(async () => assert.equal(await leader.root().value(status), 'completed'));
  assert.deepEqual(copies(), [0, 1]);
  const listed = async (node: Server) => {
    const rows = await node.root().rows('SELECT job_id, status, download_url FROM system.exports');
    return rows.map(([job, state, url]) => [job, state, String(url).replace(/.*\/v1/, '')]);
  };
  assert.equal((await listed(leader)).length, 1);
  for (const node of followers)
    await eventually(async () => assert.deepEqual(await listed(node), await listed(leader)));
  resume(followers[0]);
  await eventually(() => assert.deepEqual(copies(), [1, 1]));
});

test('uploads wait for a quorum without delaying queries', async () => {
  followers.forEach(stall);
  const [files, rows] = [stored(leader).length, lastId];
  const uploads = Promise.all(Array.from({ length: 8 }, attach));
  await eventually(() => assert.ok(stored(leader).length >= files + 4));
  // This query is too long for an event loop.
  assert.equal(await leader.root().value('SELECT count(md5(i::text)) FROM generate_series(1, 50000) s(i)'), '50000');
  assert.equal(await leader.root().value('SELECT count(*) FROM docs'), String(rows));
  resume(followers[1]);
  await uploads;
});

test('an upload fails if no follower stores it, and leaves no file', { list: 'qualify' }, async () => {
  const earlier = stored(leader);
  followers.forEach(stall);
  const reply = await upload(leader.root(), insert(), { doc: 'alone' });
  assert.equal(reply.http, 503);
  assert.match(reply.error!.message, /has not stored it in time/);
  followers.forEach(resume);
  await eventually(() => assert.deepEqual(nodes.map(stored), [earlier, earlier, earlier]));
});
