// Tests that a resume leads to a resync if the client's rows have changed without a new _seq: after a change of a
// definition, and after a loss of commits.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { Copy, canonical } from '../lib/copy.js';
import { addGroup, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf, startEightShards } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { OpenTransaction } from '../lib/transaction.js';

/** Returns a client that has loaded the query's rows and disconnected. */
async function loaded(client: Client, sql = 'SELECT * FROM t'): Promise<Copy> {
  const copy = new Copy(client, 'rows', sql, 'auto');
  await copy.connect();
  copy.disconnect();
  return copy;
}

/** Resumes a clone of the client, checks its rows and its number of resyncs, and returns it disconnected. */
async function resume(from: Copy, resyncs: number, client = from.client): Promise<Copy> {
  const copy = Object.assign(from.clone('rows'), { client });
  await copy.connect();
  try {
    assert.equal(copy.resyncs, resyncs, `resyncs of ${copy.sql}`);
    const rows = canonical(await client.objects(copy.sql)).map(withoutSeq);
    await eventually(() => assert.deepEqual(copy.snapshot().map(withoutSeq).sort(), rows.sort()));
  } finally {
    copy.disconnect();
  }
  return copy;
}

const withoutSeq = (row: string) => JSON.stringify({ ...JSON.parse(row), _seq: undefined });

describe('definitions', { concurrency: false }, () => {
  let server: Server, root: Client, ann: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    ann = await server.createUser('ann');
  });
  after(() => server.stop());

  const changes = {
    'a new column': 'ALTER TABLE t ADD COLUMN n INT DEFAULT 7',
    'a changed policy': 'ALTER POLICY p ON t USING (id = 1)',
    'a function that a policy calls': `CREATE OR REPLACE FUNCTION allows(i INT) RETURNS BOOLEAN
      LANGUAGE sql IMMUTABLE AS 'SELECT i = 1'`,
    'a renamed label': "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
    'a table that is renamed to the name': 'DROP TABLE t; ALTER TABLE other RENAME TO t',
    'a table that is created again': `DROP TABLE t; CREATE SHARED TABLE t (id INT PRIMARY KEY);
      CREATE POLICY p ON t FOR SELECT USING (TRUE)`,
  };
  const createTables = () =>
    root.all(`DROP TABLE IF EXISTS t; DROP TABLE IF EXISTS other; DROP TYPE IF EXISTS mood;
      CREATE TYPE mood AS ENUM ('sad');
      CREATE OR REPLACE FUNCTION allows(i INT) RETURNS BOOLEAN LANGUAGE sql IMMUTABLE AS 'SELECT i > 0';
      CREATE SHARED TABLE t (id INT PRIMARY KEY, m mood); CREATE POLICY p ON t FOR SELECT USING (allows(id));
      CREATE SHARED TABLE other (id INT PRIMARY KEY); CREATE POLICY p ON other FOR SELECT USING (TRUE);
      INSERT INTO t VALUES (1, 'sad'), (2, 'sad'); INSERT INTO other VALUES (3)`);

  for (const [name, sql] of Object.entries(changes)) {
    test(`${name} invalidates the cursors from before its commit`, async () => {
      await createTables();
      const open = await OpenTransaction.begin(root);
      await open.all(sql);
      const copy = await resume(await loaded(ann), 0); // the second cursor is later than the statement
      await open.all('COMMIT');
      await resume(await resume(copy, 1), 0);
    });
  }

  test('a resume follows a function in its filter, and TRUNCATE', async () => {
    await createTables();
    const filtered = await loaded(root, 'SELECT * FROM other WHERE allows(id)');
    await root.ok(changes['a function that a policy calls']);
    await resume(filtered, 1);

    const all = await loaded(root, 'SELECT * FROM other');
    await root.ok('TRUNCATE other');
    await resume(all, 0);
  });

  test('a changed role invalidates the cursors of its user', async () => {
    await createTables();
    await root.ok('ALTER POLICY p ON t USING (id = 1)');
    const [demoted, other] = [await loaded(await server.createUser('bob', 'dba')), await loaded(ann)];
    await root.ok("ALTER USER bob SET ROLE 'user'");
    await resume(demoted, 1, await server.login('bob'));
    await resume(other, 0);
  });

  test('a new account with the same name invalidates the cursors, but a new address does not', async () => {
    await createTables();
    await root.ok('ALTER POLICY p ON t USING (id = 1)');
    const copy = await loaded(await server.createUser('eve', 'dba'));
    await root.ok("ALTER USER eve SET EMAIL 'eve@example.com'");
    await resume(copy, 0);
    await root.ok('DROP USER eve IMMEDIATELY');
    await resume(await resume(copy, 1, await eventually(() => server.recreateUser('eve'))), 0);
  });
});

test('a group invalidates the cursors that it issued before an ALTER TABLE arrived, also after a move', {
  list: 'qualify',
}, async () => {
  const cluster = await startEightShards({ 'cluster.replication_timeout_ms': 3000 });
  try {
    const [first] = cluster.groups[0];
    const root = first.root();
    const atFirst = await first.createUser('ann');
    const shard = await shardOf(root, 'ann');
    await root.all('CREATE USER TABLE t (id INT PRIMARY KEY); CREATE USER TABLE other (id INT PRIMARY KEY)');
    const [second] = await addGroup(cluster);
    const ann = through(second, atFirst);
    await root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 1`);
    await ann.ok('INSERT INTO other VALUES (1)');

    second.arm('groups.feed:1+');
    await second.restart();
    await root.ok('ALTER TABLE t ADD COLUMN n INT DEFAULT 7');
    await eventually(() => ann.ok('INSERT INTO t (id) VALUES (1) ON CONFLICT DO NOTHING'));
    const [stale, other] = [await loaded(ann), await loaded(ann, 'SELECT * FROM other')];
    assert.deepEqual(stale.snapshot().map(withoutSeq), ['{"id":1}']);

    second.arm('move.verify:1+');
    await second.restart();
    await eventually(() => ann.ok('SELECT n FROM t'));
    const current = await resume(await resume(stale, 1), 0);
    await resume(other, 0);

    await eventually(() => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP 0`));
    await resume(stale, 1, atFirst);
    await resume(current, 0, atFirst);
    await resume(other, 0, atFirst);
  } finally {
    await stopGroups(cluster);
  }
});

describe('durability = "async"', { concurrency: false }, () => {
  let server: Server, root: Client;
  before(async () => {
    server = await Server.start({ config: { 'storage.durability': 'async' } });
    root = server.root();
    await root.all('CREATE USER TABLE t (id SERIAL PRIMARY KEY, n INT); INSERT INTO t (n) VALUES (1)');
  });
  after(() => server.stop());

  /** Commits a row, and replaces the data directory with an earlier copy. Returns a client that has the lost row. */
  async function loseCommit(stopBeforeCopy: () => Promise<void>): Promise<Copy> {
    const saved = join(makeTempDir(), 'data');
    await stopBeforeCopy();
    cpSync(server.dataDir, saved, { recursive: true });
    rmSync(join(saved, 'copy-marker')); // a snapshot of the file system is not detected as a copy
    await server.start();
    await root.ok('INSERT INTO t (n) VALUES (-1)');
    const copy = await loaded(root);

    await server.kill();
    rmSync(server.dataDir, { recursive: true });
    cpSync(saved, server.dataDir, { recursive: true });
    return copy;
  }

  test('cursors survive a clean restart, unless the data directory is an older copy', async () => {
    const early = await loaded(root);
    const lost = await loseCommit(() => server.stop());
    await server.start();
    await root.ok('INSERT INTO t (n) VALUES (2)');
    const current = await resume(lost, 1);

    await server.restart();
    await resume(early, 0);
    await resume(current, 0);
    await resume(lost, 1);
  });

  test('a crash invalidates cursors, but not after a change to "sync"', async () => {
    const lost = await loseCommit(() => server.kill());
    server.configure({ 'storage.durability': 'sync' });
    await server.start();
    const current = await resume(lost, 1);

    await server.kill();
    await server.start();
    await resume(current, 0);
    await resume(lost, 1);
  });
});
