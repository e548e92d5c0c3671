// Tests the loss of two of three nodes. The survivor reports the lost quorum, is recovered with --cluster-recover, and
// rejects the other two when they return with old data.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { readdirSync, rmSync } from 'node:fs';
import { after, before } from 'node:test';
import { findLeader, makeLeader, recover, startCluster } from '../lib/cluster.js';
import { flush } from '../lib/cold.js';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import type { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const startedAt = new Date().setMilliseconds(0);
let nodes: Server[];
const ids = async (at: Server) => (await at.root().rows('SELECT id FROM r.t ORDER BY id')).flat();
const insert = (at: Server, id: number) =>
  eventually(() => at.root().ok(`INSERT INTO r.t VALUES (${id}) ON CONFLICT DO NOTHING`));

describe('a cluster that has lost its quorum', { concurrency: false }, () => {
  let survivor: Server;
  let lost: Server[];
  before(async () => {
    nodes = await startCluster({ config: { 'cluster.replication_timeout_ms': PATIENCE_MS } });
    [survivor, lost] = [nodes[2], nodes.slice(0, 2)];
    await makeLeader(nodes[0]);
    await nodes[0].root().all("CREATE NAMESPACE r; CREATE TABLE r.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    await insert(survivor, 1);
    assert.deepEqual(await ids(survivor), [1]);
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.alive() && n.stop()));
  });

  test('cannot be recovered while a node is running', async () => {
    assert.match(recover(survivor).text, /is in use by another server/);
    await survivor.kill();
    const { status, text } = recover(survivor);
    assert.match(text, /node 1 is still running at 127.0.0.1:\d+: stop all nodes before a recovery/);
    assert.equal(status, 1);
    await insert(lost[0], 2); // the survivor never receives this row
    await Promise.all(lost.map((n) => n.kill()));
  });

  test('reports which nodes are down, its own log position, and what to do', async () => {
    survivor.configure({ 'cluster.replication_timeout_ms': 2000 }); // ends the waits for a quorum, until the next start
    await survivor.start();
    const noQuorum = new RegExp(
      'the cluster has no quorum: node 1 has not responded for at least \\d+s, node 2 has ' +
        'not responded for at least \\d+s\\. Restart these nodes\\. .* --cluster-recover .*: ' +
        'node 3 has term \\d+, index \\d+',
    );
    await eventually(() => assert.match(survivor.log(), noQuorum));
    const root = survivor.root();
    assert.match(
      (await root.value("SELECT message FROM system.problems WHERE problem = 'no_majority'")) as string,
      noQuorum,
    );
    await Promise.all(['SELECT * FROM r.t', 'INSERT INTO r.t VALUES (9)'].map((sql) => root.fail5xx(sql, noQuorum)));
  });

  test('continues with one node after a recovery, which reports what may be lost', async () => {
    const [, position] = /node 3 has (term \d+, index \d+)/.exec(survivor.log())!;
    await survivor.stop();
    survivor.configure({ 'cluster.replication_timeout_ms': PATIENCE_MS });
    const stoppedAt = Date.now();
    const { status, text } = recover(survivor);
    assert.match(text, /^Node 3 is now the only server of cluster "cluster", with incarnation 2\./);
    assert.ok(text.includes(position), text);
    assert.doesNotMatch(text, /Warning/);
    const lastWrite = Date.parse(/last write was at (\S+)\.\n/.exec(text)![1]);
    assert.ok(startedAt <= lastWrite && lastWrite <= stoppedAt, text);
    assert.equal(status, 0);
    await survivor.start();
    await insert(survivor, 3);
    assert.deepEqual(await ids(survivor), [1, 3]);
  });

  test('permanently rejects nodes that return with data from before the recovery', { list: 'test-long' }, async () => {
    // the nodes may exit before they start listening
    await Promise.all(lost.map((n) => n.start().catch(() => undefined)));
    for (const [i, old] of lost.entries()) {
      const staleDataError = new RegExp(
        `node ${i + 1} has data from before the recovery of its cluster \\(incarnation 1; node 3 has 2`,
      );
      await eventually(() => assert.ok(!old.alive()));
      assert.equal((await old.wait()).code, 1);
      assert.match(old.log(), staleDataError);
      await eventually(() => assert.match(survivor.log(), staleDataError));
    }
    await survivor.kill(); // stop the survivor, so that the old nodes must remember the recovery on their own
    for (const old of lost) {
      await assert.rejects(old.start(), /kalamdb-server: node \d has data from before the recovery/);
      assert.equal(recover(old).status, 1);
    }
    await survivor.start();
  });

  test('accepts those nodes again once their data directories are empty', { list: 'test-long' }, async () => {
    await eventually(async () =>
      // purge the log, so that the wiped nodes need a snapshot transfer
      assert.ok(Number((await survivor.root().objects('CLUSTER PURGE 1000'))[0].upto) > 1),
    );
    for (const old of lost) {
      rmSync(old.dataDir, { recursive: true });
      await old.start();
    }
    const statuses = async () => (await survivor.root().rows('SELECT status FROM system.cluster')).flat();
    await eventually(async () => assert.deepEqual(await statuses(), ['active', 'active', 'active']));
    const digests = await eventually(() => survivor.root().rows('SELECT DISTINCT digest, error FROM system.digests'));
    assert.deepEqual(digests, [[digests[0][0], null]]);
    assert.match(lost[0].log(), /starting a snapshot transfer/);
    await survivor.kill();
    await insert(await findLeader(nodes), 4);
    for (const node of lost) {
      assert.deepEqual(await eventually(() => ids(node)), [1, 3, 4]);
    }
  });
});

test('a recovery reports missing archived files', { list: 'test-long' }, async (t) => {
  const pair = await startCluster({ size: 2 });
  const stop = () => Promise.all(pair.map((n) => n.alive() && n.stop()));
  t.after(stop);
  const node = await findLeader(pair);
  await node.root().all('CREATE TABLE r.t (id INT PRIMARY KEY); INSERT INTO r.t VALUES (1)');
  await flush(node.root(), 'r.t');
  await stop();
  assert.doesNotMatch(recover(node).text, /Warning/);

  const files = readdirSync(node.dataDir, { recursive: true, encoding: 'utf8' });
  files.filter((file) => file.endsWith('.parquet')).forEach((file) => rmSync(`${node.dataDir}/${file}`));
  const { status, text } = recover(node);
  assert.match(text, /table r\.t: file \S+ in storage "local" is missing\nWarning: 1 file/);
  assert.equal(status, 0);
});
