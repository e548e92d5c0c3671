// Compares a sample of each kind of object (../lib/objects.ts) after every operation that copies a database.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { copyByBackup, copyByDump } from '../lib/copies.js';
import { addGroup, type Sharded, startGroups, stopGroups } from '../lib/groups.js';
import { shardOf } from '../lib/moves.js';
import { createSamplesOf, readSamples, SAMPLES, type State, USERS } from '../lib/objects.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const namesIn = (path: string, pattern: RegExp) =>
  [...readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8').matchAll(pattern)].map(([, name]) =>
    name.toLowerCase(),
  );
const KINDS = namesIn('src/system/pg_catalog/objects.def', /^[A-Z]+\((\w+)/gm);
const DUMPED = namesIn('src/system/pg_catalog/objects.def', /^(?!OMITTED)[A-Z]+\((\w+)/gm);

const config = { 'storage.credentials_secret': 'secret of this test'.repeat(2) };

async function createSamples(server: Server): Promise<State> {
  await createSamplesOf(server, Object.keys(SAMPLES));
  return await readSamples(server, KINDS);
}

async function assertSamples(server: Server, original: State, kinds = KINDS): Promise<void> {
  assert.deepEqual(await readSamples(server, kinds), Object.fromEntries(kinds.map((kind) => [kind, original[kind]])));
}

async function startSingle(t: TestContext): Promise<Server> {
  const server = await Server.start({ config });
  t.after(() => server.stop());
  return server;
}

// Adds a group that owns the shard of `user`, and returns its node.
async function addGroupFor(cluster: Sharded, user: string): Promise<Server> {
  const [node] = await addGroup(cluster);
  const root = cluster.groups[0][0].root();
  const shard = await shardOf(root, user);
  await eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`));
  return node;
}

async function testDump(t: TestContext, name: string, from: Server, original: State, start = startSingle) {
  await t.test(name, async (t) => {
    const copy = await start(t);
    const omissions = await copyByDump(from, copy, USERS);
    for (const kind of KINDS.filter((kind) => !DUMPED.includes(kind))) {
      assert.match(omissions, new RegExp(kind.replaceAll('_', ' ')));
    }
    await assertSamples(copy, original, DUMPED);
  });
}

async function testRestore(t: TestContext, from: Server, original: State) {
  await t.test('a restore', async (t) => {
    const copy = await startSingle(t);
    await copyByBackup(from, copy);
    await assertSamples(copy, original);
  });
}

test('each kind of object is listed and has a sample', () => {
  assert.deepEqual(Object.keys(SAMPLES).sort(), [...new Set(KINDS)].sort());
  const required = [
    ...namesIn('api/statements.def', /^KL_STATEMENT\(CREATE_(?!TABLE_AS)(\w+)/gm),
    ...namesIn('src/sql/depend/depend.h', /^ +KL_DEFINITION_(?!COLUMN)(\w+),/gm),
  ];
  assert.ok(required.includes('connector') && required.includes('policy'));
  for (const kind of required) {
    assert.ok(KINDS.includes(kind), `objects.def lacks the kind ${kind}`);
  }
});

test('the samples of a single server survive', async (t) => {
  const server = await startSingle(t);
  const original = await createSamples(server);
  await testDump(t, 'a dump', server, original);
  await testRestore(t, server, original);
});

test('the samples of a cluster survive', { list: 'qualify' }, async (t) => {
  const nodes = await startCluster({ config });
  t.after(() => Promise.all(nodes.filter((node) => node.alive()).map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const original = await createSamples(leader);
  await testDump(t, 'a dump between followers', nodes.find((node) => node !== leader)!, original, async (t) => {
    const copies = await startCluster({ config });
    t.after(() => Promise.all(copies.map((node) => node.stop())));
    const first = await findLeader(copies);
    return copies.find((node) => node !== first)!;
  });

  await t.test('a failover', async () => {
    await leader.kill();
    await assertSamples(await findLeader(nodes), original);
  });
  await testRestore(t, await findLeader(nodes), original);
});

test('the samples of a sharded cluster survive', { list: 'qualify' }, async (t) => {
  const cluster = await startGroups([1], config);
  t.after(() => stopGroups(cluster));
  const [[zero]] = cluster.groups;
  const original = await createSamples(zero);
  const one = await addGroupFor(cluster, USERS[1]);
  await t.test('the addition of a group, in group 0', () => assertSamples(zero, original));
  await t.test('the addition of a group, in the new group', () => assertSamples(one, original));

  await testDump(t, 'a dump through group 0', zero, original);
  await testDump(t, 'a dump through group 1 into two groups', one, original, async (t) => {
    const copy = await startGroups([1], config);
    t.after(() => stopGroups(copy));
    await copy.groups[0][0].createUser(USERS[0]);
    return await addGroupFor(copy, USERS[0]);
  });
  await testRestore(t, zero, original);
});
