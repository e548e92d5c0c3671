// Tests a rolling upgrade to the next server version, a rollback, and CLUSTER UPGRADE, while clients write. The next
// version is tests/servers/next_format.c. After CLUSTER UPGRADE, it writes log entries, frames and records that the
// current version cannot read.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { assertSameData, findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { backOff, eventually } from '../lib/random.js';
import { build, serverBinary, type Server } from '../lib/server.js';

const oldBinary = serverBinary,
  newBinary = join(build, 'tests/kalamdb-server-next');

describe('a cluster during a rolling upgrade', { concurrency: false }, () => {
  const acknowledged: number[] = [];
  let nodes: Server[],
    writers: Promise<void>[],
    next = 0,
    done = false;

  async function write(): Promise<void> {
    for (let at = 0; !done; at = (at + 1) % nodes.length) {
      await backOff(); // also in the long lists, so that restarts get enough CPU time
      const id = next++;
      try {
        await nodes[at].root().ok(`INSERT INTO u.t VALUES (${id})`);
        acknowledged.push(id);
      } catch {
        // the node is being restarted
      }
    }
  }
  const waitForWrites = (n = acknowledged.length + 10) => eventually(() => assert.ok(acknowledged.length >= n));
  const waitUntilAllActive = () =>
    eventually(async () =>
      assert.deepEqual(
        await (await findLeader(nodes)).root().rows("SELECT COUNT(*) FROM system.cluster WHERE status = 'active'"),
        [['3']],
      ),
    );
  async function restart(node: Server, program: string): Promise<void> {
    await node.stop();
    node.binary = program;
    await node.start();
    await eventually(() => node.root().rows('SELECT COUNT(*) FROM u.t'));
    await waitUntilAllActive();
    await waitForWrites();
  }
  async function roll(program: string): Promise<void> {
    for (const node of nodes.filter((n) => n.binary !== program)) {
      await restart(node, program);
    }
  }
  const upgrade = async () => {
    const reply = await nodes[0].root().sql('CLUSTER UPGRADE');
    return reply.error?.message ?? reply.results[0].message!;
  };
  const expectUpgradeResult = (text: RegExp) => eventually(async () => assert.match(await upgrade(), text));
  let backups = 0;
  const runJob = () =>
    eventually(async () => {
      const root = nodes[0].root();
      const job = await awaitJob(root, jobOf(await root.message(`BACKUP DATABASE TO 'backup-${backups++}'`))!);
      assert.equal(job.status, 'completed');
      return String(job.job_id);
    });
  const hasNewFormat = (node: Server) =>
    readdirSync(join(node.dataDir, 'raft'))
      .filter((n) => n.startsWith('log-'))
      .some((name) => readFileSync(join(node.dataDir, 'raft', name)).includes(Buffer.from('\xffnext', 'latin1')));

  before(async () => {
    nodes = await startCluster({ config: { 'cluster.replace_after_ms': 1000 } });
    await eventually(() =>
      nodes[0]
        .root()
        .all('CREATE NAMESPACE IF NOT EXISTS u; ' + 'CREATE SHARED TABLE IF NOT EXISTS u.t (id BIGINT PRIMARY KEY)'),
    );
    writers = [write(), write()];
  });
  after(async () => {
    done = true;
    await Promise.all(nodes.filter((n) => n.alive()).map((n) => n.stop()));
  });

  test('keeps its format while a node runs the old version or is down', async () => {
    await expectUpgradeResult(/already uses format 29, the newest that its nodes support/);
    await restart(nodes[0], newBinary);
    await expectUpgradeResult(
      /cannot upgrade the cluster from format 29: node [23] runs an older version, .*; node [23] runs an older version/,
    );
    await restart(nodes[1], newBinary);
    await nodes[2].stop();
    await expectUpgradeResult(/cannot upgrade the cluster from format 29: node 3 is not responding$/);
    await restart(nodes[2], newBinary);
  });

  test('can roll back to the old version, which reads everything that the new one wrote', async () => {
    const job = await runJob();
    assert.deepEqual(nodes.map(hasNewFormat), [false, false, false]);
    await roll(oldBinary);
    for (const node of nodes) {
      assert.equal((await eventually(() => awaitJob(node.root(), job))).status, 'completed');
    }
  });

  test('writes the new format after CLUSTER UPGRADE', async () => {
    await roll(newBinary);
    await expectUpgradeResult(/upgraded from format 29 to 30|already uses format 30/);
    await runJob();
    await waitForWrites();
    await eventually(() => assert.deepEqual(nodes.map(hasNewFormat), [true, true, true]));
    await expectUpgradeResult(/already uses format 30, the newest/);
  });

  test('rejects the old version after the upgrade, with or without data', async () => {
    const node = nodes[2];
    await eventually(() => node.root().rows('SELECT COUNT(*) FROM u.t'));
    await node.kill();
    node.binary = oldBinary;
    await assert.rejects(
      node.start(),
      /the database has format 30, but the newest format that this server supports is 29/,
    );
    rmSync(node.dataDir, { recursive: true });
    await node.start();
    await eventually(() => assert.match(node.log(), /uses format 30, but node 3 supports formats only up to 29/));
  });

  test('sends a snapshot to a node with the new version and no data', async () => {
    await restart(nodes[2], newBinary);
    await assertSameData(nodes);
  });

  test('has lost no acknowledged write', async () => {
    done = true;
    await Promise.all(writers);
    for (const node of nodes) {
      const rows = await eventually(() => node.root().rows(`SELECT id FROM u.t LIMIT ${next}`));
      const stored = new Set(rows.map(([id]) => Number(id)));
      assert.deepEqual(
        acknowledged.filter((id) => !stored.has(id)),
        [],
      );
    }
  });
});
