// Tests a cluster whose disks fill up. No node may exit, operations that need no space must continue, and the others
// must resume automatically when space is freed.
//
// Options: { list: 'test-long' }
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { after, afterEach, before, describe, test } from 'node:test';
import { assertSameData, findLeader } from '../lib/cluster.js';
import { lowFreeBytes, mib, startOnSmallDisks, withoutSmallDisks, type SmallDisk } from '../lib/disks.js';
import { filesBelow } from '../lib/files.js';
import { Inserts } from '../lib/inserts.js';
import { eventually, full, seeded } from '../lib/random.js';
import type { Server } from '../lib/server.js';

let nodes: Server[];
let disks: SmallDisk[];
let inserts: Inserts | undefined;
const soon = <T>(probe: () => Promise<T> | T) => eventually(probe);
const diskOf = (node: Server) => disks[nodes.indexOf(node)];
const idOf = (node: Server) => String(nodes.indexOf(node) + 1);
const ready = async (node: Server) => (await (await fetch(`${node.url}/health/ready`)).json()) as { status: string };
const count = (node: Server) => node.root().value('SELECT count(*) FROM default.t');
const fullNodeIds = async (node: Server) =>
  (await node.root().rows("SELECT subject FROM system.problems WHERE problem = 'server_full' ORDER BY 1")).flat();

let spare = 0; // ID of the row that deleteOne() deleted last; it deletes the rows -1, -2, ... in turn
async function deleteOne(node: Server): Promise<void> {
  const id = --spare;
  await soon(() => node.root().ok(`DELETE FROM default.t WHERE id = ${id}`));
  assert.deepEqual(await soon(() => node.root().rows(`SELECT id FROM default.t WHERE id = ${id}`)), []);
}

/**
 * Fills all disks while the nodes are paused, so that the filler file cannot take reserved space that a node releases.
 */
async function fillWhilePaused(): Promise<void> {
  await Promise.all(nodes.map((node) => node.pause()));
  try {
    await Promise.all(disks.map((disk) => disk.fill()));
  } finally {
    nodes.forEach((node) => process.kill(node.pid, 'SIGCONT'));
  }
}

async function assertDiskFull(node: Server, sql = "UPDATE default.t SET v = 'no' WHERE id = 0"): Promise<string> {
  const { http, error } = await node.root().sql(sql);
  assert.deepEqual([http, error?.code, error?.retryable], [507, 'DISK_FULL', true], JSON.stringify(error));
  return error!.message;
}

describe('a cluster on small disks', { skip: withoutSmallDisks() }, () => {
  before(async () => {
    ({ nodes, disks } = await startOnSmallDisks());
    await soon(
      async () =>
        await (await findLeader(nodes))
          .root()
          .all(
            "CREATE TABLE IF NOT EXISTS default.t (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED');" +
              "INSERT INTO default.t SELECT -i, 'spare' FROM generate_series(0, 2000) AS g(i) ON CONFLICT DO NOTHING",
          ),
    );
  });
  afterEach(async () => {
    await inserts?.stop();
    assert.deepEqual(
      nodes.filter((n) => !n.alive()).map((n) => n.log()),
      [],
    );
    disks.forEach((disk) => disk.removeFiller());
    for (const node of nodes) {
      await soon(async () => assert.deepEqual(await fullNodeIds(node), []));
      await soon(() => node.root().ok("UPDATE default.t SET v = 'again' WHERE id = 0"));
    }
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('a leader that is low on space transfers leadership, and no write is rejected', async () => {
    const leader = await findLeader(nodes);
    inserts = new Inserts(nodes, 'default.t');
    await diskOf(leader).fill(lowFreeBytes);
    await soon(async () => assert.notEqual(await findLeader(nodes), leader));
    await inserts.awaitMore();
    await inserts.check();
    assert.equal(inserts.rejected.size, 0);
    assert.deepEqual(await fullNodeIds(await findLeader(nodes)), [idOf(leader)]);
  });

  test('a node with a full disk forwards reads, restarts, votes, and later catches up', async () => {
    const full = await findLeader(nodes);
    const applied = async (node: Server) =>
      Number(await node.root().value('SELECT last_applied_log FROM system.cluster WHERE is_self'));
    inserts = new Inserts(nodes, 'default.t');
    await diskOf(full).fill();
    await soon(async () => assert.deepEqual(await ready(full), { status: 'disk_full' }));
    await inserts.awaitMore(20);
    await inserts.check();
    assert.equal(inserts.rejected.size, 0);
    const leader = await findLeader(nodes);
    assert.ok((await applied(full)) < (await applied(leader)));
    assert.match(
      String(await leader.root().value('SELECT keep_running FROM system.cluster WHERE is_self')),
      new RegExp(`node ${idOf(full)} has a full disk`),
    );

    for (const end of [() => full.stop(), () => full.kill()]) {
      await diskOf(full).fill();
      await end();
      await diskOf(full).fill();
      await full.start();
    }
    await diskOf(full).fill();
    const rows = await soon(() => count(leader));
    assert.equal(await soon(() => count(full)), rows);
    await leader.kill();
    const third = nodes.find((n) => n.alive() && n !== full)!;
    assert.equal(await soon(() => count(third)), rows);
    await soon(() => assertDiskFull(third));
    await leader.start();

    diskOf(full).removeFiller();
    const last = await applied(third);
    await soon(async () => assert.ok((await applied(full)) >= last));
    await soon(async () => assert.deepEqual(await ready(full), { status: 'ready' }));
  });

  test('if two nodes are low on space, writes fail but reads and deletes succeed', async () => {
    await Promise.all([disks[0].fill(lowFreeBytes), disks[1].fill(lowFreeBytes)]);
    await soon(async () => assert.equal(await findLeader(nodes), nodes[2]));
    for (const node of nodes) {
      await soon(async () => assert.match(await assertDiskFull(node), /the disk is full on these nodes: 1, 2$/));
      await deleteOne(node);
    }
  });

  test('if all disks fill up at once under load, reads and deletes still succeed', async () => {
    const reserve = (node: Server) => statSync(join(node.dataDir, 'rocksdb.reserve')).size;
    await soon(() => assert.ok(nodes.every((n) => reserve(n) > 16 * mib)));
    inserts = new Inserts(nodes, 'default.t', 2000);
    await inserts.awaitMore();
    await fillWhilePaused();
    await soon(() => assert.ok(inserts!.rejected.size > 0));
    await inserts.check();
    for (const node of nodes) {
      await deleteOne(node);
    }

    // Also use up the disk space reserved by rocksdb.reserve. A new leader must still be able to commit its Raft
    // barrier entry.
    for (const node of nodes) {
      await soon(async () => {
        await Promise.all(disks.map((disk) => disk.fill()));
        assert.ok(nodes.every((n) => reserve(n) < 16 * mib));
        await assertDiskFull(node, `DELETE FROM default.t WHERE id = ${--spare}`);
      });
    }
    const rows = await soon(() => count(nodes[0]));
    await Promise.all(nodes.map((n) => n.kill()));
    await Promise.all(disks.map((disk) => disk.fill()));
    await Promise.all(nodes.map((n) => n.start()));
    for (const node of nodes) {
      assert.equal(await soon(() => count(node)), rows);
    }
  });

  test('no write is lost when disks fill and empty at random while RocksDB writes files', async () => {
    const random = seeded('cluster disks');
    await soon(() =>
      nodes[0]
        .root()
        .ok("CREATE TABLE IF NOT EXISTS default.big (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED')"),
    );
    inserts = new Inserts(nodes, 'default.big', full ? 20_000 : 100_000);
    for (let round = 0; round < (full ? 20 : 3); round++) {
      await inserts.awaitMore(random.range(1, 20));
      const some = disks.filter((_, i) => i === round % 3 || random.range(0, 2) > 0);
      await Promise.all(some.map((disk) => disk.fill()));
      await soon(async () => assert.notDeepEqual(await fullNodeIds(nodes[round % 3]), []));
      some.forEach((disk) => disk.removeFiller());
    }
    await inserts.awaitMore(1);
    await inserts.check();
  });

  test('when table data fills the disks, DROP TABLE frees the space', async () => {
    const stored = (node: Server) =>
      filesBelow(join(node.dataDir, 'rocksdb')).reduce(
        (sum, file) => sum + statSync(resolve(node.dataDir, 'rocksdb', file)).size,
        0,
      );
    await Promise.all(disks.map((disk) => disk.fill(80 * mib)));
    inserts = new Inserts(nodes, 'default.big', 500_000);
    await eventually(() => assert.ok(inserts!.rejected.size > 10 && nodes.every((n) => stored(n) > 16 * mib)));
    await inserts.check();
    // A node with a full disk would not receive the DROP TABLE. Let all nodes catch up, and then leave each of them low
    // on space.
    disks.forEach((disk) => disk.removeFiller());
    await assertSameData(nodes);
    await soon(async () => {
      await Promise.all(disks.map((disk) => disk.fill(lowFreeBytes)));
      await assertDiskFull(nodes[0]);
    });
    await soon(() => nodes[0].root().ok('DROP TABLE IF EXISTS default.big'));
    await eventually(() =>
      assert.deepEqual(
        nodes.map(stored).filter((bytes) => bytes > 8 * mib),
        [],
      ),
    );
  });
});
