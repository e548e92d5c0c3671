// Tests that a corrupt store never spreads to another node, and that it is repaired from an intact one.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { assertSameData, findLeader, makeLeader, startCluster, untilHealthy } from '../lib/cluster.js';
import { criticalProblems, LOSSES, largestTableFile, MESSAGES, toggleBit } from '../lib/corruption.js';
import { lowFreeBytes, startOnSmallDisks, withoutSmallDisks } from '../lib/disks.js';
import { digestFiles, masterKey } from '../lib/encryption.js';
import { eventually } from '../lib/random.js';
import type { Config, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const READ = 'SELECT max(body) FROM chat.messages';
const logOf = (node: Server) => readFileSync(node.logFile, 'utf8');
const untilLogged = (node: Server, text: RegExp) => eventually(async () => assert.match(logOf(node), text));

/** Starts three nodes whose messages are in table files, and in no cache. `later` applies once those files exist. */
async function start(t: TestContext, config: Config = {}, later: Config = {}): Promise<Server[]> {
  const nodes = await startCluster({
    config: { 'logging.level': 'info', 'cluster.replace_after_ms': 1000, ...config },
  });
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  await untilHealthy(nodes);
  await (await findLeader(nodes)).root().all(`${MESSAGES}; CREATE SHARED TABLE chat.acks (id INT PRIMARY KEY)`);
  await assertSameData(nodes);
  await Promise.all(nodes.map((node) => node.stop()));
  const flushed = nodes.map(largestTableFile);
  for (const node of nodes) {
    node.configure(later);
  }
  await Promise.all(nodes.map((node) => node.start()));
  await untilHealthy(nodes);

  // RocksDB compacts the first file of a column family once, when a snapshot is released. If that compaction had
  // already read the bit that a test changes, it would replace the corrupt file with an intact one.
  await eventually(async () => {
    await Promise.all(nodes.map((node) => node.root().rows('SELECT * FROM chat.acks')));
    assert.deepEqual(flushed.filter(existsSync), []);
  });
  return nodes;
}

/** Corrupts the store of a node, and makes the node notice that. Returns the corrupt file. */
async function corrupt(node: Server): Promise<string> {
  const file = largestTableFile(node);
  toggleBit(file);
  await node.root().fail5xx(READ, /Corruption/);
  return file;
}

async function assertRepaired(nodes: Server[]): Promise<void> {
  await untilHealthy(nodes);
  await assertSameData(nodes);
  for (const node of nodes) {
    await eventually(async () => {
      const isRepaired = /installed the snapshot/.test(logOf(node)) && /the store is corrupt/.test(logOf(node));
      assert.deepEqual(await criticalProblems(node), isRepaired ? ['store_repaired'] : []);
      assert.equal(Number(await node.root().value('SELECT count(body) FROM chat.messages')), 9000);
      assert.ok(!existsSync(join(node.dataDir, 'raft/old')));
    });
  }
}

/** Inserts rows until the returned function is called, which checks that all acknowledged ones exist. */
function writeThrough(node: Server): () => Promise<void> {
  const acknowledged: number[] = [];
  let isDone = false;
  const loop = (async () => {
    for (let id = 0; !isDone; id++) {
      await sleep(5); // limits the load
      const reply = await node
        .root()
        .sql(`INSERT INTO chat.acks VALUES (${id})`)
        .catch(() => null);
      if (reply?.http === 200) {
        acknowledged.push(id);
      }
    }
  })();
  return async () => {
    isDone = true;
    await loop;
    assert.ok(acknowledged.length > 0);
    await eventually(async () => {
      const stored = new Set((await node.root().rows('SELECT id FROM chat.acks')).flat().map(Number));
      assert.deepEqual(
        acknowledged.filter((id) => !stored.has(id)),
        [],
      );
    });
  };
}

const configs: Record<string, Config> = { plain: {}, encrypted: { 'encryption.master_key': masterKey('1') } };
for (const [name, config] of Object.entries(configs)) {
  test(`a corrupt leader yields and is repaired under load, and remains the same member (${name})`, async (t) => {
    const nodes = await start(t, config);
    await makeLeader(nodes[0]);
    const member = readFileSync(join(nodes[0].dataDir, 'raft/member'));
    const assertNoWriteLost = writeThrough(nodes[1]);
    try {
      await corrupt(nodes[0]);
      await untilLogged(nodes[0], /because of this node's corrupt store[^]*installed the snapshot/);
      await assertRepaired(nodes);
    } finally {
      await assertNoWriteLost();
    }
    assert.deepEqual(readFileSync(join(nodes[0].dataDir, 'raft/member')), member);
  });

  test(`a new node does not copy a corruption that the leader has not noticed (${name})`, async (t) => {
    const nodes = await start(t, config);
    await makeLeader(nodes[0]);
    await nodes[2].kill();
    // A new leader keeps its log until it knows the other members' positions, and a node that replays it copies no file.
    await eventually(async () => {
      const [{ upto }] = await nodes[0].root().objects('CLUSTER PURGE 1000000000');
      assert.ok(Number(upto) > 0);
    });
    toggleBit(largestTableFile(nodes[0]));
    rmSync(nodes[2].dataDir, { recursive: true });
    await nodes[2].start();
    await untilLogged(nodes[0], /the store is corrupt[^]*installed the snapshot/);
    await assertRepaired(nodes);
    assert.doesNotMatch(logOf(nodes[2]), /the store is corrupt \(see/);
  });
}

test('a repair that lacks disk space is a problem', { skip: withoutSmallDisks() }, async (t) => {
  const { nodes, disks } = await startOnSmallDisks(256);
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  await makeLeader(nodes[0]);
  const root = nodes[0].root();
  await root.ok('CREATE SHARED TABLE noise (id SERIAL PRIMARY KEY, bytes BYTEA)');
  for (let i = 0; i < 12; i++) {
    await root.ok('INSERT INTO noise (bytes) SELECT gen_random_bytes(1000) FROM generate_series(1, 2000)');
  }
  await eventually(async () => assert.equal(Number(await nodes[2].root().value('SELECT count(*) FROM noise')), 24_000));
  await nodes[2].stop();
  rmSync(largestTableFile(nodes[2]));
  await disks[2].fill(lowFreeBytes);

  const messages = async () =>
    (await root.rows("SELECT message FROM system.problems WHERE problem = 'server_full'")).join();
  const freeSpace = async () => {
    await eventually(async () => assert.match(await messages(), /server 3 has no space for the copy/));
    disks[2].removeFiller();
  };
  await Promise.all([nodes[2].start(), freeSpace()]);
  await eventually(async () => assert.equal(await messages(), ''));
  await untilHealthy(nodes);
});

test('without an intact peer, a node changes nothing, and later keeps the writes that it has acknowledged', async (t) => {
  const nodes = await start(t);
  const [first, second, intact] = nodes;
  await intact.stop();
  await makeLeader(first);
  const [fileOfFirst, fileOfSecond] = [largestTableFile(first), largestTableFile(second)];
  toggleBit(fileOfFirst);
  await corrupt(second); // its attempt to copy the first node reveals the other corruption
  for (const node of [first, second]) {
    await eventually(async () =>
      assert.equal((await criticalProblems(node)).filter((problem) => problem === 'store_corrupt').length, 2),
    );
  }
  await eventually(() => first.root().ok('INSERT INTO chat.acks VALUES (1) ON CONFLICT DO NOTHING'));
  await sleep(1500); // the time in which a wrong repair would complete
  assert.ok(existsSync(fileOfFirst) && existsSync(fileOfSecond));
  assert.doesNotMatch(logOf(first) + logOf(second), /snapshot transfer complete/);

  // The row is now only on a corrupt node.
  await first.kill();
  await intact.start();
  await untilLogged(second, /installed the snapshot/);
  await eventually(async () => assert.deepEqual(await intact.root().rows('SELECT id FROM chat.acks'), [[1]]));
  await first.start();
  await untilLogged(first, /installed the snapshot/);
  await assertRepaired(nodes);
});

test('a node whose compaction fails on a corrupt file is repaired instead of stopping', async (t) => {
  const nodes = await start(t, {}, { 'storage.write_buffer_bytes': 4 << 20 });
  await makeLeader(nodes[0]);
  toggleBit(largestTableFile(nodes[1]));
  for (let i = 0; !logOf(nodes[1]).includes('applies no more changes'); i++) {
    assert.ok(i < 300, 'no compaction has read the file');
    await nodes[0].root().ok('UPDATE chat.messages SET body = md5(body) WHERE TRUE');
  }
  await untilLogged(nodes[1], /installed the snapshot/);
  await assertRepaired(nodes);
});

test('a node that cannot open its store is repaired at startup, and only from an intact peer', async (t) => {
  const nodes = await start(t, { 'encryption.master_key': masterKey('1') });
  await Promise.all(nodes.map((node) => node.stop()));
  rmSync(largestTableFile(nodes[0]));
  const before = digestFiles(join(nodes[0].dataDir, 'rocksdb')).filter((line) => line.includes('.sst'));
  await assert.rejects(nodes[0].start(), /no node with an intact store is reachable/);
  assert.deepEqual(
    digestFiles(join(nodes[0].dataDir, 'rocksdb')).filter((line) => line.includes('.sst')),
    before,
  );

  await Promise.all(nodes.map((node) => node.start()));
  assert.match(logOf(nodes[0]), /installed the snapshot/);
  await assertRepaired(nodes);
});

test('a node whose store has lost files is repaired, although its log is compacted', async (t) => {
  const nodes = await start(t);
  const node = nodes[2];
  const member = readFileSync(join(node.dataDir, 'raft/member'));
  for (const [name, { inflict, error }] of Object.entries(LOSSES)) {
    await eventually(() => node.root().ok('CLUSTER PURGE 1000000000'));
    await node.stop();
    inflict(join(node.dataDir, 'rocksdb'));
    const logged = logOf(node).length;
    await node.start();
    assert.match(logOf(node).slice(logged), new RegExp(`${error.source}[^]*installed the snapshot`), name);
    await assertRepaired(nodes);
  }
  assert.deepEqual(readFileSync(join(node.dataDir, 'raft/member')), member);
});
