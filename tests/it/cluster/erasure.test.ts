// Tests erasure in a cluster. When the erasure is reported as done, no file in any node's data directory may contain
// the user's data.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import { filesBelow, filesWith, uploadOk } from '../lib/files.js';
import { Client } from '../lib/http.js';
import { eventually, pace } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';

const timeoutMs = 60_000;
let nodes: Server[];

const at = (node: Server, user: Client) =>
  new Client(
    () => node.url,
    () => user.token,
    'user',
  );
const nameOf = (node: Server) => `server ${nodes.indexOf(node) + 1}`;

/** A user's marker data: incompressible bytes, and a word for locations that store strings verbatim. */
class Canary {
  readonly bytes = randomBytes(96);
  readonly word = `canary${randomBytes(12).toString('hex')}`;
  constructor(
    readonly id: string,
    readonly user: Client,
  ) {}

  /** Returns the node's files that contain the marker in their content or name, or that are in the user's directory. */
  foundAt(node: Server): string[] {
    return filesWith(
      node.dataDir,
      (content, path) =>
        path.includes(this.word) ||
        path.includes(`/${this.id}/`) ||
        content.includes(this.word) ||
        content.includes(this.bytes.subarray(16, 48)),
    );
  }
}

/**
 * Creates a user and stores the marker in hot, archived and replaced rows, keys, topic messages, an upload, an export,
 * and every node's cache.
 */
async function plantCanary(id: string): Promise<Canary> {
  const leader = await findLeader(nodes);
  const c = new Canary(id, await leader.createUser(id));
  const user = at(leader, c.user),
    values = `'${c.word}', X'${c.bytes.toString('hex')}'`;
  await user.all(`INSERT INTO e.notes VALUES ('cold', ${values}), ('changed', ${values});
    INSERT INTO e.far VALUES ('cold', ${values})`);
  await flush(leader.root(), 'e.notes');
  await flush(leader.root(), 'e.far');
  await user.all(`UPDATE e.notes SET word = 'x', raw = X'00' WHERE id = 'changed';
    INSERT INTO e.notes VALUES ('${c.word}', ${values})`);
  await uploadOk(user, 'INSERT INTO e.docs VALUES (1, FILE("doc"))', { doc: new File([c.bytes], `${c.word}.bin`) });
  await awaitJob(leader.root(), /UE-\w+/.exec(await user.message('EXPORT USER DATA'))![0]);
  for (const node of nodes) {
    assert.deepEqual(await at(node, c.user).rows('SELECT word FROM e.far'), [[c.word]]);
    await eventually(() =>
      assert.deepEqual(
        ['cache', 'exports', 'raft', 'storage'].filter((f) => !c.foundAt(node).some((path) => path.startsWith(f))),
        [],
      ),
    );
  }
  return c;
}

const receipt = async (node: Server, c: Canary) =>
  (await node.root().rows(`SELECT done_at IS NOT NULL, outstanding FROM system.erasures WHERE user_id = '${c.id}'`))[0];

async function assertErased(c: Canary): Promise<void> {
  for (const node of nodes) {
    await eventually(
      async () =>
        assert.deepEqual(
          await receipt(node, c),
          [true, null],
          JSON.stringify(
            await node.root().rows("SELECT status, exception_trace FROM system.jobs WHERE job_type = 'user_cleanup'"),
          ),
        ),
      timeoutMs,
    );
  }
  assert.deepEqual(
    nodes.map((n) => c.foundAt(n)),
    [[], [], []],
  );
}

describe('an erasure in a cluster', { concurrency: false }, () => {
  let control: Canary;
  before(async () => {
    nodes = await startCluster({ config: { 'jobs.retry_backoff_ms': 100, 'cluster.replace_after_ms': 1000 } });
    await (await findLeader(nodes)).root().all(`CREATE NAMESPACE e;
      CREATE STORAGE far TYPE filesystem BASE_DIRECTORY '${makeTempDir()}';
      CREATE TABLE e.notes (id TEXT PRIMARY KEY, word TEXT, raw BYTES) WITH (TYPE = 'USER');
      CREATE INDEX notes_word ON e.notes (word);
      CREATE TABLE e.far (id TEXT PRIMARY KEY, word TEXT, raw BYTES) WITH (TYPE = 'USER', STORAGE_ID = 'far');
      CREATE TABLE e.docs (id INT PRIMARY KEY, doc FILE) WITH (TYPE = 'USER');
      CREATE TABLE e.points (id INT PRIMARY KEY, e EMBEDDING(2)) WITH (TYPE = 'USER');
      CREATE INDEX near ON e.points USING hnsw (e vector_l2_ops) WITH (m = 4, ef_construction = 16);
      CREATE TOPIC e.log; ALTER TOPIC e.log ADD SOURCE e.notes ON INSERT WITH (payload = 'full')`);
    await nodes[0].root().ok(`CREATE BACKUP SCHEDULE s TO '${makeTempDir()}' EVERY '30 days' WITH LOG`);
    control = await plantCanary('stays');
  });
  after(async () => {
    await Promise.all(nodes.map((n) => n.stop()));
  });

  test("removes all of the user's data from every node during concurrent writes", async () => {
    const ann = await plantCanary('ann');
    const graphs = (node: Server) => filesBelow(join(node.dataDir, 'vectors'));
    await at(nodes[0], ann.user).ok(
      `INSERT INTO e.points VALUES ${Array.from({ length: 4100 }, (_, i) => `(${i}, '[${i},${i % 7}]')`).join()}`,
    );
    await Promise.all(
      nodes.map((node) =>
        eventually(async () => {
          await at(node, ann.user).ok("SELECT id FROM e.points ORDER BY e <-> '[1,1]' LIMIT 1");
          assert.equal(graphs(node).length, 1);
        }, timeoutMs),
      ),
    );
    let done = false;
    const writes = (async () => {
      for (let i = 0; !done; i++) {
        await pace();
        await at(nodes[1], control.user).sql(`INSERT INTO e.notes VALUES ('${i}', 'other', NULL)`);
      }
    })();
    await nodes[2].root().ok("DROP USER 'ann' IMMEDIATELY");
    await assertErased(ann).finally(() => (done = true));
    await writes;
    assert.deepEqual(nodes.map(graphs), [[], [], []]);
  });

  test('removes several users together', async () => {
    const users = [await plantCanary('one'), await plantCanary('two')];
    await nodes[0].root().all('DROP USER one IMMEDIATELY; DROP USER two IMMEDIATELY');
    for (const user of users) await assertErased(user);
  });

  test('removes rows and files from SHARED tables on every node, and notifies subscribers', async () => {
    const root = (await findLeader(nodes)).root(),
      dan = new Canary('dan', await nodes[0].createUser('dan'));
    await root.all(`CREATE TABLE e.posts (id INT PRIMARY KEY, sender TEXT DEFAULT CURRENT_USER(), doc FILE)
        WITH (OWNER_COLUMN = 'sender');
      CREATE POLICY open ON e.posts USING (TRUE)`);
    await control.user.ok('INSERT INTO e.posts (id) VALUES (1)');
    await uploadOk(dan.user, 'INSERT INTO e.posts (id, doc) VALUES (2, FILE("doc"))', {
      doc: new File([dan.bytes], 'dans.bin'),
    });
    await flush(root, 'e.posts');
    await dan.user.ok('INSERT INTO e.posts (id) VALUES (3)');
    await Promise.all(nodes.map((n) => n.root().ok('SELECT 1 FROM e.posts'))); // waits until every node knows the table
    const copies = nodes.map((n) => new Copy(at(n, control.user), 'c', 'SELECT * FROM e.posts'));
    await Promise.all(copies.map((c) => c.connect()));
    await root.ok("DROP USER 'dan' IMMEDIATELY");
    await assertErased(dan);
    for (const [i, node] of nodes.entries()) {
      await eventually(() =>
        assert.deepEqual(
          [...copies[i].rows.values()].map((r) => r.id),
          [1],
        ),
      );
      copies[i].disconnect();
      assert.deepEqual(await node.root().rows('SELECT id FROM e.posts'), [[1]]);
      assert.deepEqual(await node.root().rows('SELECT id FROM e.posts WHERE _deleted = TRUE'), []);
    }
  });

  test('reports a node that is down, and completes under a new leader when it returns', async () => {
    const bob = await plantCanary('bob');
    const leader = await findLeader(nodes);
    const [other, offline] = nodes.filter((n) => n !== leader);
    await offline.kill();
    await leader.root().ok("DROP USER 'bob' IMMEDIATELY");
    await eventually(async () => assert.deepEqual(await receipt(other, bob), [false, nameOf(offline)]), timeoutMs);
    for (const node of [leader, other]) {
      // Ignore raft/ and rocksdb/. While a node is offline, the other nodes retain their Raft logs for it, and RocksDB
      // still holds the names of files for that node.
      assert.deepEqual(
        bob.foundAt(node).filter((path) => !/^(raft|rocksdb)\//.test(path)),
        [],
      );
    }
    await leader.restart();
    await offline.start();
    await assertErased(bob);
  });

  test("preserves other users' data and the ability to restore an empty node", async () => {
    const lost = nodes[0];
    await lost.kill();
    rmSync(lost.dataDir, { recursive: true });
    // Simulates an export that was left behind when the node was wiped.
    const left = join(lost.dataDir, 'exports', 'ann');
    mkdirSync(left, { recursive: true });
    writeFileSync(join(left, 'old.zip'), '');
    await lost.start();
    for (const directory of ['storage', 'exports']) {
      const files = (node: Server) => filesBelow(join(node.dataDir, directory));
      await eventually(() => assert.deepEqual(files(lost), files(nodes[1])), timeoutMs);
    }
    for (const node of nodes) {
      await eventually(
        async () =>
          assert.deepEqual(await at(node, control.user).rows("SELECT word FROM e.notes WHERE id = 'cold'"), [
            [control.word],
          ]),
        timeoutMs,
      );
    }
    await nodes[1].root().ok("DROP USER 'stays' IMMEDIATELY");
    await assertErased(control);
  });
});
