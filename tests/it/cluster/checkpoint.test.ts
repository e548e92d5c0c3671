// Tests snapshot transfer to nodes that are too far behind to catch up from the log, while clients write and a
// supervisor probes health. With KL_IT_SCALE=100, 10 GB are written while one node is down.
//
// Options: { list: 'test-long' }
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { after, afterEach, before } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { assertSameData, findLeader, makeLeader, startCluster } from '../lib/cluster.js';
import { flushAll } from '../lib/cold.js';
import { Gate } from '../lib/gate.js';
import { Client } from '../lib/http.js';
import { eventually, full, long } from '../lib/random.js';
import { Server, type Config } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

const MB = 1 << 20;
const missedBytes = (full ? 10_240 : 128) * MB;
const timeoutMs = 60_000 + (missedBytes / MB) * 1000;
const small: Config = {
  'cluster.log_keep_bytes': MB / 4,
  'cluster.replace_after_ms': 1500,
  'storage.write_buffer_bytes': 4 * MB,
  'logging.level': 'info',
};

const logOf = (node: Server) => readFileSync(node.logFile, 'utf8');
const installCount = (node: Server) => logOf(node).split('installed the snapshot').length - 1;
const until = (condition: () => unknown, ms = timeoutMs) =>
  eventually(async () => assert.ok(await condition(), String(condition)), ms);

/** Requests a health endpoint over a new connection, as a supervisor would. */
function probe(node: Server, path: string): Promise<{ http?: number; status?: string; percent?: number }> {
  return new Promise((done, fail) => {
    get(node.url + path, { agent: false, signal: AbortSignal.timeout(30_000) }, async (reply) => {
      await reply.toArray().then((body) => done({ http: reply.statusCode, ...JSON.parse(body.join('')) }), fail);
    }).on('error', fail);
  });
}

/** Background load for every node: a writer, a reader that checks each acknowledged row, and a liveness probe. */
class Load {
  private static next = 0;
  private readonly acknowledged: number[] = [];
  private readonly failures: string[] = [];
  private readonly down = new Set<Server>();
  private readonly loops: Promise<void>[];
  private done = false;

  constructor(private readonly nodes: Server[]) {
    this.loops = nodes.flatMap((node, i) => [this.write(node, nodes[(i + 1) % nodes.length]), this.supervise(node)]);
  }

  private async write(node: Server, reader: Server): Promise<void> {
    for (; !this.done; await sleep(long ? 10 : 50)) {
      // the pause leaves CPU time for the snapshot transfer
      const id = Load.next++;
      if (
        (
          await node
            .root()
            .sql(`INSERT INTO c.small VALUES (${id})`)
            .catch(() => null)
        )?.http === 200
      ) {
        this.acknowledged.push(id);
        const read = await reader
          .root()
          .sql(`SELECT id FROM c.small WHERE id = ${id}`)
          .catch(() => null);
        if (read && (read.http === 200 ? read.results[0].row_count !== 1 : read.http < 500 && read.http !== 401)) {
          this.failures.push(`${reader.url} does not have row ${id}: ${JSON.stringify(read)}`);
        }
      }
    }
  }

  // Probes liveness. A connection accepted just before the node restarts may be reset, but none may be refused.
  private async supervise(node: Server): Promise<void> {
    for (; !this.done; await sleep(long ? 10 : 50)) {
      // probe often enough to reach a node while it is restarting
      const wasUp = !this.down.has(node);
      const result = await probe(node, '/health/live').then(
        ({ http }) => http,
        (e) => e.code,
      );
      if (result !== 200 && result !== 'ECONNRESET' && wasUp && !this.down.has(node)) {
        this.failures.push(`${node.url}/health/live: ${result}`);
      }
    }
  }

  async kill(node: Server): Promise<void> {
    this.down.add(node);
    await node.kill();
  }
  async start(node: Server): Promise<void> {
    await node.start();
    this.down.delete(node);
  }

  /**
   * Checks that all nodes are active and have the same data under load, that no acknowledged write was lost, and that
   * no temporary snapshot files remain.
   */
  async assertConsistent(): Promise<void> {
    await eventually(async () => {
      const members = await (await findLeader(this.nodes)).root().rows('SELECT status FROM system.cluster');
      assert.deepEqual(members.flat(), ['active', 'active', 'active']);
    }, timeoutMs);
    const count = this.acknowledged.length;
    await until(() => this.acknowledged.length > count);
    await assertSameData(this.nodes, timeoutMs);
    const wanted = [...this.acknowledged];
    const ids = await eventually(() => this.nodes[0].root().rows('SELECT id FROM c.small LIMIT 1000000'), timeoutMs);
    const found = new Set(ids.map(([id]) => Number(id)));
    assert.deepEqual(
      wanted.filter((id) => !found.has(id)),
      [],
    );
    assert.deepEqual(this.failures, []);
    for (const node of this.nodes) {
      await until(() => !['in', 'old', 'filled'].some((name) => existsSync(join(node.dataDir, 'raft', name))));
    }
  }

  async stop(): Promise<void> {
    this.done = true;
    await Promise.all(this.loops);
    await Promise.all(this.nodes.map((node) => node.stop()));
  }
}

async function createTables(node: Server): Promise<void> {
  await eventually(
    () =>
      node.root().all(`CREATE NAMESPACE IF NOT EXISTS c;
    CREATE TABLE IF NOT EXISTS c.small (id BIGINT PRIMARY KEY) WITH (TYPE = 'SHARED');
    CREATE TABLE IF NOT EXISTS c.large (id TEXT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')`),
    timeoutMs,
  );
}

/** Writes 16 KB rows that compress poorly. Their keys ascend, so that RocksDB does not need to merge files. */
async function writeLarge(node: Server, bytes: number): Promise<void> {
  const rows = bytes >= 64 * MB ? 256 : 32;
  const texts = Array.from({ length: rows }, () => randomBytes(12_288).toString('base64'));
  const sql = `INSERT INTO c.large VALUES ${texts.map((_, i) => `($1 || '-${1000 + i}', $${i + 2})`).join()}`;
  for (let written = 0; written < bytes; written += rows * 16_384) {
    // Each retry uses new keys, because a failed attempt may still have written its rows.
    await eventually(() => node.root().ok(sql, [String(process.hrtime.bigint()).padStart(20, '0'), ...texts]));
  }
}

/** Writes until every running node has purged the entries that are in the log now. */
async function outrunLog(nodes: Server[], bytes = 0): Promise<void> {
  const leader = await findLeader(nodes);
  const logIndex = async (node: Server, column: string) =>
    Number(await node.root().value(`SELECT ${column} FROM system.cluster_groups LIMIT 1`));
  // Add a margin, because the reported index can be slightly stale.
  const last = (await logIndex(leader, 'last_log_index')) + 10;
  await writeLarge(leader, bytes);
  for (const node of nodes.filter((n) => n.alive())) {
    while ((await logIndex(node, 'purged')) <= last) {
      await writeLarge(leader, MB / 2);
      await sleep(100); // nodes check their log size only once per second
    }
  }
}

describe('a node receives a snapshot', { timeout: 600_000 }, () => {
  const gate = new Gate(),
    env: Record<string, string> = {};
  let nodes: Server[], load: Load;
  before(async () => {
    nodes = await startCluster({ config: small, env }, undefined, gate);
    await createTables(nodes[0]);
    await writeLarge(nodes[0], 4 * MB);
    load = new Load(nodes);
  });
  afterEach(() => gate.release());
  after(() => load.stop());

  /**
   * Restarts a follower after the log has been purged, and pauses its snapshot transfer midway. Returns the follower.
   */
  async function startPartialTransfer(): Promise<Server> {
    const leader = await findLeader(nodes),
      lagging = nodes.find((n) => n !== leader)!;
    await load.kill(lagging);
    await outrunLog(nodes);
    // Pause the snapshot transfer after 1.5 MB, which is more than one chunk.
    gate.hold(nodes.indexOf(lagging) + 1, join(lagging.dataDir, 'raft', 'in'), 1.5 * MB);
    await load.start(lagging);
    await until(() => gate.holds);
    return lagging;
  }

  test('after missing more than the log retains, and forwards requests meanwhile', async () => {
    const lagging = await startPartialTransfer(),
      { pid } = lagging,
      id = nodes.indexOf(lagging) + 1;
    await eventually(async () => {
      const { http, status, percent } = await probe(lagging, '/health/ready');
      assert.deepEqual([http, status, percent! > 0 && percent! < 100], [503, 'filling', true]);
      assert.deepEqual(
        await (await findLeader(nodes))
          .root()
          .rows(`SELECT status, catchup_progress_pct FROM system.cluster WHERE node_id = ${id}`),
        [['catching_up', percent]],
      );
    }, timeoutMs);
    await eventually(() => lagging.root().ok('CREATE TABLE IF NOT EXISTS c.meanwhile (id INT PRIMARY KEY)'), timeoutMs);
    assert.equal(await eventually(() => lagging.root().value('SELECT COUNT(*) FROM c.meanwhile'), timeoutMs), '0');
    assert.equal((await probe(lagging, '/v1/files/c/large/f/1')).http, 503);
    assert.equal((await probe(lagging, '/v1/api/auth/status')).http, 200);
    const graph = join(lagging.dataDir, 'vectors', 'of-the-old-store');
    mkdirSync(join(graph, '..'), { recursive: true });
    writeFileSync(graph, '');
    gate.release();
    await load.assertConsistent();
    assert.deepEqual([installCount(lagging), lagging.pid, lagging.alive(), existsSync(graph)], [1, pid, true, false]);
    assert.equal(readFileSync(`/proc/${pid}/comm`, 'utf8'), 'kalamdb-server\n');
    await until(async () => (await probe(lagging, '/health/ready')).http === 200);
    await until(() => nodes.every((n) => !existsSync(join(n.dataDir, 'raft', 'out', String(id)))));
  });

  test('after being killed during the transfer, and reuses the downloaded files', { list: 'qualify' }, async () => {
    for (let round = 1; ; round++) {
      // retry if the leader has compacted the downloaded files in the meantime
      const lagging = await startPartialTransfer(),
        dir = join(lagging.dataDir, 'raft', 'in');
      while (existsSync(dir) && !readdirSync(dir).some((name) => name.endsWith('.sst'))) {
        gate.release();
        gate.hold(nodes.indexOf(lagging) + 1, dir, MB / 2);
        await until(() => gate.holds || !existsSync(dir));
      }
      await load.kill(lagging);
      const seen = logOf(lagging).length;
      gate.release();
      await load.start(lagging);
      await load.assertConsistent();
      if (/KB, of which [1-9]\d* KB are already downloaded/.test(logOf(lagging).slice(seen))) {
        break;
      }
      assert.ok(round < 5, 'the node downloads all files again in every round');
    }
  });

  test('when the leader fails during the transfer', { list: 'qualify' }, async () => {
    const lagging = await startPartialTransfer(),
      leader = await findLeader(nodes);
    const installedBefore = installCount(lagging);
    await load.kill(leader);
    gate.release();
    // The lagging node gets its snapshot from the third node, which it has helped to elect.
    await until(() => installCount(lagging) > installedBefore);
    await eventually(() => lagging.root().ok('DELETE FROM c.meanwhile WHERE id = 1'), timeoutMs);
    await load.start(leader);
    await load.assertConsistent();
  });

  test('despite a crash at every step of the installation', async () => {
    const leader = await findLeader(nodes),
      lagging = nodes.find((n) => n !== leader)!;
    await load.kill(lagging);
    await outrunLog(nodes);
    for (const step of ['file:3', 'mark:1', 'move:1', 'move:2', 'log:1', 'unmark:1']) {
      env.KALAMDB_FAULT = `fill.${step}!`;
      await lagging.start().catch(() => undefined);
      assert.equal((await lagging.wait()).signal, 'SIGKILL', step);
    }
    delete env.KALAMDB_FAULT;
    await load.start(lagging);
    await load.assertConsistent();
  });

  const losses = ['node 1 has an empty disk, and does not create a second cluster', 'it replaces a dead leader'];
  for (const [index, scenario] of losses.slice(0, long ? 2 : 1).entries()) {
    test(`when ${scenario}`, async () => {
      const lost = nodes[index],
        installedBefore = installCount(lost);
      // Purge the logs, because a restarted node can serve any entry that is still in its log files.
      await outrunLog(nodes);
      await makeLeader(nodes[1]);
      const { token } = await nodes[1].createUser(`user${index}`);
      // a client for a user that the node does not know once its data directory has been wiped
      const user = new Client(
        () => lost.url,
        () => token,
        'user',
      );
      const others = nodes.filter((n) => n !== lost).map((node) => ({ node, seen: logOf(node).length }));
      await load.kill(lost);
      rmSync(lost.dataDir, { recursive: true });
      await load.start(lost);
      await until(async () => (await probe(lost, '/health/ready')).status === 'filling');
      assert.notEqual(await eventually(() => lost.root().value('SELECT COUNT(*) FROM c.large'), timeoutMs), '0');
      assert.match(String((await eventually(() => user.sql('SELECT COUNT(*) FROM c.large'))).http), /^(200|50[23])$/);
      await until(() => installCount(lost) > installedBefore);
      await load.assertConsistent();
      // There must never be four voters, so the old member is removed before the new one is added. A step can be
      // repeated after a leader change.
      const changePattern = new RegExp(`node ${index + 1} (is now a non-voter|is no longer a member|is now a voter)`);
      const steps = others
        .flatMap(({ node, seen }) => logOf(node).slice(seen).split('\n'))
        .sort()
        .flatMap((line) => changePattern.exec(line)?.[1] ?? []);
      assert.deepEqual(
        steps.filter((step, i) => step !== steps[i - 1]),
        ['is now a non-voter', 'is no longer a member', 'is now a non-voter', 'is now a voter'],
      );
    });
  }
});

test('a node catches up after missing a large volume of writes', {
  list: 'qualify',
  timeout: 4 * timeoutMs,
}, async (t) => {
  const keep = Math.min(missedBytes / 8, 1024 * MB);
  const nodes = await startCluster({
    config: { 'cluster.log_keep_bytes': keep, 'execution.statement_timeout_ms': 0, 'logging.level': 'info' },
  });
  await createTables(nodes[0]);
  const load = new Load(nodes),
    leader = await findLeader(nodes),
    lagging = nodes.find((n) => n !== leader)!;
  t.after(() => load.stop());
  await load.kill(lagging);
  await outrunLog(nodes, missedBytes);
  const dir = join(leader.dataDir, 'raft');
  await until(() => readdirSync(dir).reduce((n, f) => n + statSync(join(dir, f)).size, 0) < keep + 320 * MB);
  const since = Date.now();
  await load.start(lagging);
  await until(async () => installCount(lagging) > 0 && (await probe(lagging, '/health/ready')).http === 200);
  t.diagnostic(`${missedBytes / MB} MB: ready after ${Date.now() - since} ms`);
  await load.assertConsistent();
  assert.equal(installCount(lagging), 1);
});

describe('a standalone server', { timeout: 300_000 }, () => {
  async function startSingle(): Promise<Server> {
    const single = await Server.start({ config: { 'execution.writers': 3 } });
    await createTables(single);
    return single;
  }

  test('becomes a three-node cluster through a configuration change', async (t) => {
    const single = await startSingle();
    await writeLarge(single, 2 * MB);
    await flushAll(single.root(), ['c.large']); // these rows are now in a Parquet file outside RocksDB
    await writeLarge(single, MB);
    const users = await Promise.all(['ann', 'bob', 'eve', 'joe'].map((name) => single.createUser(name)));
    await Promise.all(users.map((user) => user.ok(`INSERT INTO c.large VALUES ('own', '${user.user}')`)));
    await single.kill(); // after the kill, the server's latest rows exist only in RocksDB's write-ahead log
    const nodes = await startCluster({ config: small, each: (id) => ({ dir: id === 2 ? single.dir : undefined }) });
    const load = new Load(nodes);
    t.after(() => load.stop());
    await load.assertConsistent();
    assert.deepEqual(nodes.map(installCount), [1, 0, 1]);
    const haveFiles = 'SELECT COUNT(*) FROM system.cluster WHERE files_missing = 0';
    await until(async () => (await nodes[1].root().value(haveFiles)) === '3');
    await load.kill(nodes[1]);
    await eventually(async () => {
      assert.equal(await nodes[2].root().value('SELECT SUM(LENGTH(v)) FROM c.large'), String(3 * MB));
      const ann = await nodes[0].login('ann');
      await ann.ok("UPDATE c.large SET v = 'Ann' WHERE id = 'own' AND v = 'ann'");
      assert.deepEqual(await ann.rows('SELECT id, v FROM c.large'), [['own', 'Ann']]);
    }, timeoutMs);
    await assert.rejects(Server.start({ dir: single.dir }), /belongs to a cluster node/);
    await load.start(nodes[1]);
    await load.assertConsistent();
  });

  test('cannot be merged with the data of another standalone server', async (t) => {
    const [one, other] = [await startSingle(), await startSingle()];
    const digest = await other.root().value('SELECT digest FROM system.digests');
    await Promise.all([one.stop(), other.stop()]);
    const dirs = [one.dir, undefined, other.dir];
    const nodes = await startCluster({ config: small, each: (id) => ({ dir: dirs[id - 1] }) });
    t.after(() => Promise.all(nodes.map((node) => node.stop())));
    for (const node of [nodes[0], nodes[2]]) {
      await until(() => /nodes 1 and 3 both have data from a standalone server/.test(logOf(node)));
      assert.equal((await probe(node, '/health/ready')).status, 'no_leader');
    }
    await nodes[2].stop();
    const aside = join(other.dir, 'aside');
    renameSync(nodes[2].dataDir, aside);
    await nodes[2].start();
    await assertSameData(nodes);
    await nodes[2].stop();
    rmSync(nodes[2].dataDir, { recursive: true });
    renameSync(aside, nodes[2].dataDir);
    await nodes[2].start();
    await until(() =>
      /node 3 has data from a standalone server, but node \d is already in a cluster/.test(logOf(nodes[2])),
    );
    await nodes[2].stop();
    await other.start(); // the standalone server's data must be unchanged
    assert.equal(await other.root().value('SELECT digest FROM system.digests'), digest);
    await other.stop();
  });
});
