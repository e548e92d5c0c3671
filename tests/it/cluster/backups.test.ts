// Tests backup and restore in a cluster while leadership moves between nodes. Paths are relative and each node has its
// own base directory, so no node can see another's backups, as if they ran on separate machines.
//
// Options: { list: 'test-long' }
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { after, before } from 'node:test';
import { keyringOf } from '../lib/auto_keyring.js';
import { assertSameData, makeLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { download, filesBelow, storedName, uploadOk, type Reference } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

describe('cluster backups', { concurrency: false }, () => {
  let nodes: Server[], ann: Client;
  // Node 1 always stays up. The election timeout is long because an unplanned leader change would put backups on a
  // different node than the tests expect.
  const root = () => nodes[0].root();
  const transferLeadership = (id: number) => makeLeader(nodes[id - 1], nodes[0]);
  async function run(sql: string, at = root()): Promise<string> {
    const job = await awaitJob(at, jobOf(await at.message(sql))!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
    return String(job.message);
  }
  const holders = (path: string) => nodes.filter((n) => existsSync(join(n.dir, path))).map((n) => nodes.indexOf(n) + 1);
  const stateAt = async (admin: Client) =>
    JSON.stringify([
      await admin.rows('SELECT id, v FROM b.s ORDER BY id'),
      await admin.rows("EXECUTE AS USER 'ann' (SELECT id, v FROM b.u ORDER BY id)"),
    ]);
  const state = () => stateAt(root());
  let changes = 0;
  async function change(): Promise<void> {
    const id = ++changes;
    await root().all(`INSERT INTO b.s VALUES (${id}, 'new'); UPDATE b.s SET v = 'before ${id}' WHERE id < ${id};
      DELETE FROM b.s WHERE id = ${id - 3}`);
    await ann.ok(`INSERT INTO b.u VALUES (${id}, 'hers')`);
  }
  async function rejoin(node: Server): Promise<void> {
    await node.start();
    await assertSameData(nodes);
  }

  before(async () => {
    nodes = await startCluster({ config: { 'cluster.election_timeout_ms': 1000 } });
    await transferLeadership(2);
    await root().all(`CREATE NAMESPACE b; CREATE SHARED TABLE b.s (id INT PRIMARY KEY, v TEXT);
      CREATE INDEX ON b.s (v); CREATE TABLE b.u (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')`);
    ann = await nodes[0].createUser('ann');
    await change();
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test('are stored on the leader, and a later leader restores them from there', async () => {
    const expected = await state();
    assert.match(await run("BACKUP DATABASE TO 'first'"), /in first at node 2$/);
    assert.deepEqual(holders('first'), [2]);
    await transferLeadership(3);
    await root().fail("BACKUP DATABASE TO 'first'", undefined, /not empty: node 2 has a backup at that path/);
    await root().fail(
      "RESTORE DATABASE FROM 'none'",
      undefined,
      /no other node of the cluster has a backup at that path/,
    );
    await change();
    await run("RESTORE TABLE b.s FROM 'first'");
    await run("RESTORE USER 'ann' FROM 'first'");
    assert.equal(await state(), expected);
    await change();
    await run("RESTORE DATABASE FROM 'first'");
    for (const node of nodes) {
      assert.deepEqual(await node.root().rows("SELECT id FROM b.s WHERE v = 'new'"), [[1]]);
    }
    assert.equal(await state(), expected);
    await assertSameData(nodes);
    assert.deepEqual(filesBelow(join(nodes[2].dataDir, 'tmp')), []);
  });

  test('wait until a former leader has left a directory that the nodes share', async () => {
    const directory = makeStorageDir();
    // This lock stands in for the former leader's run of the job, and ends when its input is closed.
    const holder = spawn('flock', [join(directory, 'backup.json.partial'), 'sh', '-c', 'echo locked; cat']);
    await once(holder.stdout, 'data');
    const completed = run(`BACKUP DATABASE TO '${directory}'`);
    const running = "SELECT count(*) FROM system.jobs WHERE job_type = 'backup' AND status = 'running'";
    await eventually(async () => assert.equal(await root().value(running), '1'));
    holder.stdin.end();
    await completed;
  });

  test('are reported as possibly stored on a node that is down', async () => {
    await nodes[1].stop();
    await eventually(() =>
      root().fail("RESTORE DATABASE FROM 'first'", undefined, /node 2 is not responding, and may have the backup/),
    );
    await rejoin(nodes[1]);
  });

  test('contain no cluster secrets, and can move to a standalone server and back', async () => {
    const member = readFileSync(join(nodes[1].dataDir, 'raft/member'));
    const secrets = [member.subarray(5, 13), member.subarray(17, 25), Buffer.from('0123456789abcdef'.repeat(4))];
    const directory = join(nodes[1].dir, 'first');
    for (const file of filesBelow(directory)) {
      assert.deepEqual(
        secrets.filter((bytes) => readFileSync(join(directory, file)).includes(bytes)),
        [],
        file,
      );
    }
    const single = await Server.start();
    await run(`RESTORE DATABASE FROM '${join(nodes[1].dir, 'first')}'`, single.root());
    assert.equal(await stateAt(single.root()), await state());
    await single.root().ok("INSERT INTO b.s VALUES (-1, 'alone')");
    await run("BACKUP DATABASE TO 'single'", single.root());
    cpSync(join(single.dir, 'single'), join(nodes[0].dir, 'single'), { recursive: true }); // node 1 is not the leader
    const keyring = keyringOf('single', single.dir);
    await run(`RESTORE DATABASE FROM 'single' ${keyring ? `KEYRING '${keyring}'` : ''}`);
    assert.equal(await state(), await stateAt(single.root()));
    await single.stop();
    await assertSameData(nodes);
  });

  const newest = (name: string, other = '', ms = 60_000) =>
    eventually(async () => {
      const [row] = await root().objects(`SELECT * FROM system.backup_schedules WHERE name = '${name}'`);
      assert.ok(row.last_backup && row.last_backup !== other && row.status === 'active', JSON.stringify(row));
      return String(row.last_backup);
    }, ms);
  async function runNextBackup(name: string, last = ''): Promise<string> {
    await root().ok(`ALTER BACKUP SCHEDULE ${name} RUN`);
    return await newest(name, last);
  }

  test('that a schedule no longer retains are deleted on every node', async () => {
    const retained = () => nodes.map((n) => (existsSync(join(n.dir, 'kept')) ? readdirSync(join(n.dir, 'kept')) : []));
    await root().ok("CREATE BACKUP SCHEDULE kept TO 'kept' EVERY '30 days' AT '03:00' KEEP 1");
    const first = await runNextBackup('kept');
    await transferLeadership(1);
    await nodes[2].stop();
    const second = await runNextBackup('kept', first);
    await rejoin(nodes[2]);
    // Node 3 was down during the second backup, so it still retains the first.
    assert.deepEqual(retained(), [[basename(second)], [], [basename(first)]]);
    await transferLeadership(2);
    const third = await runNextBackup('kept', second);
    await eventually(() => assert.deepEqual(retained(), [[], [basename(third)], []]));
  });

  // With encryption, the keyring replaces the receipts.
  if (!process.env.KL_IT_ENCRYPT) {
    test('are restored with the erasure receipts on the node that has them', async (t) => {
      const lost = await Server.start();
      t.after(() => lost.stop());
      const dir = join(nodes[2].dir, 'found');
      await lost.root().all(`CREATE NAMESPACE lost; CREATE USER leaver;
      CREATE TABLE lost.posts (author TEXT PRIMARY KEY) WITH (OWNER_COLUMN = 'author');
      INSERT INTO lost.posts VALUES ('leaver'), ('root'); CREATE BACKUP SCHEDULE s TO '${dir}' EVERY '30 days' WITH LOG`);
      const last = () => lost.root().value('SELECT last_backup FROM system.backup_schedules');
      await eventually(async () => assert.ok(await last()));
      await lost.root().ok('DROP USER leaver IMMEDIATELY');
      await eventually(() => assert.deepEqual(holders('found/s.erasures'), [3]));
      await run(`RESTORE DATABASE lost FROM 'found/${basename(String(await last()))}' WITHOUT LOG`);
      assert.deepEqual(await root().rows('SELECT author FROM lost.posts'), [['root']]);
    });
  }

  test('WITH LOG can restore any timestamp, regardless of the leader at that time', async () => {
    const snapshots: [string, string][] = [];
    const docsAt = async (node: Server) =>
      await Promise.all(
        (await ann.rows('SELECT doc FROM b.f ORDER BY id')).map(async ([doc]) => {
          const ref = JSON.parse(String(doc)) as Reference;
          return await (await download(ann, node.url, 'b.f', { ...ref, at: storedName(ref) })).text();
        }),
      );
    async function recordSnapshot(): Promise<void> {
      await change();
      await uploadOk(ann, `INSERT INTO b.f VALUES (${snapshots.length}, FILE("doc"))`, { doc: `${snapshots.length}` });
      snapshots.push([String(await root().value('SELECT CAST(NOW() AS TEXT)')), await state()]);
    }
    await root().ok("CREATE BACKUP SCHEDULE logged TO 'logged' EVERY '30 days' WITH LOG");
    const from = await newest('logged');
    await root().ok("CREATE TABLE b.f (id INT PRIMARY KEY, doc FILE) WITH (TYPE = 'USER')");
    await recordSnapshot();
    await flush(root(), 'b.s');
    await transferLeadership(3);
    await recordSnapshot();
    // This restore closes the current file of the backup's log.
    await run(`RESTORE TABLE b.s FROM '${from}' TO TIMESTAMP '${snapshots[1][0]}' INTO b.restored`);
    await recordSnapshot();
    await nodes[2].kill(); // some of this node's commits are not in the backup's log yet
    await transferLeadership(1);
    await recordSnapshot();
    const later = await runNextBackup('logged', from);
    await rejoin(nodes[2]);
    await transferLeadership(3);
    await change();
    assert.deepEqual([holders(from), holders(later)], [[2], [1]]);
    for (const [timestamp, expected] of snapshots) {
      await run(`RESTORE DATABASE FROM '${from}' TO TIMESTAMP '${timestamp}'`);
      assert.equal(await state(), expected, `the state of ${timestamp}`);
    }
    await nodes[2].kill(); // the other nodes must have copies of the files that this node restored
    await transferLeadership(1);
    assert.deepEqual(await docsAt(nodes[1]), ['0', '1', '2', '3']);
    await rejoin(nodes[2]);
    await change();
    await run(`RESTORE USER 'ann' FROM '${from}' TO TIMESTAMP '${snapshots[0][0]}'`);
    assert.deepEqual(JSON.parse(await state())[1], JSON.parse(snapshots[0][1])[1]);
    await assertSameData(nodes);
  });

  test('WITH LOG retain the Raft entries that they need, without blocking an erasure', {
    list: 'qualify',
  }, async () => {
    const from = await newest('logged'),
      bob = await nodes[0].createUser('bob');
    await bob.ok("INSERT INTO b.u VALUES (1, 'his')");
    await change();
    const [timestamp, expected] = [String(await root().value('SELECT CAST(NOW() AS TEXT)')), await state()];
    await root().ok("DROP USER 'bob' IMMEDIATELY"); // erasure must purge the Raft log
    await eventually(async () =>
      assert.equal(await root().value('SELECT done_at IS NOT NULL FROM system.erasures'), true),
    );
    await transferLeadership(2);
    await change();
    await run(`RESTORE DATABASE FROM '${from}' TO TIMESTAMP '${timestamp}'`);
    assert.equal(await state(), expected);
    assert.deepEqual(await root().rows("SELECT user_id FROM system.users WHERE user_id = 'bob'"), []);
  });

  test('WITH LOG start a new backup if the server with the newest one stays down', { list: 'qualify' }, async () => {
    await transferLeadership(3);
    const last = await runNextBackup('logged', await newest('logged')),
      holder = nodes[2];
    assert.deepEqual(holders(last), [3]);
    await holder.kill();
    // a new backup on another node takes one minute to appear
    assert.notDeepEqual(holders(await newest('logged', last, 120_000)), [3]);
    await rejoin(holder);
  });
});

test('a schedule WITH LOG starts a new backup when a standalone server becomes a cluster', async () => {
  const single = await Server.start();
  const newest = async (at: Server) => await at.root().value('SELECT last_backup FROM system.backup_schedules');
  await single.root().ok("CREATE BACKUP SCHEDULE logged TO 'logged' EVERY '30 days' WITH LOG");
  await eventually(async () => assert.ok(await newest(single)));
  const alone = await newest(single);
  await single.stop();
  const nodes = await startCluster({ each: (id) => (id === 1 ? { dir: single.dir } : {}) });
  // Creating a cluster resets the log positions, so the schedule must start a new backup.
  await eventually(async () => assert.notEqual(await newest(nodes[0]), alone));
  assert.match(
    nodes.map((n) => n.log()).join(),
    /starting a new backup because the backup log cannot be continued: the cluster was created or recovered/,
  );
  await Promise.all(nodes.map((n) => n.stop()));
});
