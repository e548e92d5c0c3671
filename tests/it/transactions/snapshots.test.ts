// Tests the snapshot that an open transaction keeps while it only reads, and the events that end it.
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { OpenTransaction } from '../lib/transaction.js';
import { Wire } from '../lib/wire.js';

const total = 'SELECT sum(n)::INT FROM accounts';
const pay = 'UPDATE accounts SET n = n + 1 WHERE id = 1';
const schema = 'CREATE TABLE accounts (id INT PRIMARY KEY, n INT); INSERT INTO accounts VALUES (1, 0), (2, 0)';

let server: Server, root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  await server.createUser('admin', 'dba');
  await root.all(`${schema}; CREATE TABLE other (id INT PRIMARY KEY);
    CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')`);
});
after(() => server.stop());

test('a transaction that only reads sees one snapshot, over both protocols', async () => {
  const wire = await Wire.connect(server, { user: 'admin' });
  for (const [i, mode] of ['READ ONLY', ''].entries()) {
    const open = await OpenTransaction.begin(root, `BEGIN ${mode}; ${total}`);
    await wire.rows(`BEGIN ISOLATION LEVEL REPEATABLE READ ${mode}; ${total}`);
    await root.all(`${pay}; INSERT INTO other VALUES (${i})`);
    await wire.rows('LOCK TABLE accounts IN ACCESS SHARE MODE');
    for (const sql of [
      total,
      'SELECT n FROM accounts WHERE id = 1',
      'SELECT count(*)::INT FROM other',
      'SELECT sum(n)::INT FROM accounts FULL JOIN other USING (id)',
    ]) {
      assert.deepEqual(await open.rows(sql), [[i]], sql);
      assert.equal(await wire.value(sql), `${i}`, sql);
    }
    await Promise.all([open.all('COMMIT'), wire.rows('COMMIT')]);
  }
  wire.close();
});

test('the first write fails if data that was read from the snapshot has changed', async () => {
  const open = await OpenTransaction.begin(root, 'BEGIN; SELECT count(*) FROM other');
  await root.all(pay);
  await open.all('SELECT n FROM accounts WHERE id = 1');
  await open.fails('INSERT INTO other VALUES (9)', '40001');
  await open.all('ROLLBACK');
});

test('a transaction can read a table that was created after its snapshot', async () => {
  const open = await OpenTransaction.begin(root, `BEGIN READ ONLY; ${total}`);
  await root.all('CREATE TABLE later (id INT PRIMARY KEY)');
  assert.deepEqual(await open.rows('SELECT id FROM later'), []);
  await open.all('COMMIT');
});

test('a snapshot does not preserve a revoked membership', async () => {
  await root.all(`CREATE TABLE members (name TEXT PRIMARY KEY, room INT); INSERT INTO members VALUES ('bob', 1);
    CREATE TABLE posts (id INT PRIMARY KEY, room INT); INSERT INTO posts VALUES (1, 1);
    CREATE POLICY member ON posts USING (room IN (SELECT room FROM members WHERE name = CURRENT_USER))`);
  const bob = await server.createUser('bob');
  const unread = await OpenTransaction.begin(bob, 'BEGIN READ ONLY; SELECT id FROM notes');
  const reading = await OpenTransaction.begin(bob, 'BEGIN READ ONLY');
  assert.deepEqual(await reading.rows('SELECT id FROM posts'), [[1]]);
  await root.all("DELETE FROM members WHERE name = 'bob'");
  assert.deepEqual(await unread.rows('SELECT id FROM posts'), []);
  await reading.fails('SELECT id FROM posts', '40001');
  await Promise.all([unread.all('COMMIT'), reading.all('ROLLBACK')]);
});

test('obsolete archive files are kept for a snapshot, and removed although newer snapshots exist', async () => {
  const files = () => readdirSync(server.dataDir, { recursive: true }).filter((f) => `${f}`.endsWith('.parquet'));
  const count = 'SELECT count(*)::INT FROM events';
  await root.all('CREATE TABLE events (id INT PRIMARY KEY); INSERT INTO events VALUES (1), (2)');
  await flush(root, 'default.events');
  const obsolete = files();
  const first = await OpenTransaction.begin(root, `BEGIN READ ONLY; ${total}`);
  await root.all('DELETE FROM events WHERE id = 1; INSERT INTO events VALUES (3), (4)');
  await flush(root, 'default.events');
  await root.all('STORAGE COMPACT TABLE default.events');
  const running = "SELECT 1 FROM system.jobs WHERE status IN ('queued', 'running')";
  await eventually(async () => assert.deepEqual(await root.rows(running), []));
  assert.deepEqual(await first.rows(count), [[2]]);
  assert.ok(files().includes(obsolete[0]));
  const second = await OpenTransaction.begin(root, `BEGIN READ ONLY; ${total}`);
  await first.all('COMMIT');
  await root.all('INSERT INTO events VALUES (5)');
  await flush(root, 'default.events');
  await root.all('STORAGE COMPACT TABLE default.events'); // a compaction ends by removing obsolete files
  await eventually(async () => assert.ok(!files().includes(obsolete[0])));
  assert.deepEqual(await second.rows(count), [[3]]);
  await second.all('COMMIT');
});

test('an erasure ends all snapshots', async () => {
  await (await server.createUser('eve')).all('INSERT INTO notes VALUES (1)');
  const notes = "EXECUTE AS USER 'eve' (SELECT id FROM notes)";
  const reading = await OpenTransaction.begin(root, `BEGIN READ ONLY; ${notes}`);
  const unrelated = await OpenTransaction.begin(root, `BEGIN READ ONLY; ${total}`);
  const undeclared = await OpenTransaction.begin(root, `BEGIN; ${total}`);
  await root.message("DROP USER 'eve' IMMEDIATELY");
  await eventually(async () =>
    assert.deepEqual(await root.rows('SELECT count(*) FROM system.erasures WHERE done_at IS NOT NULL'), [['1']]),
  );
  for (const open of [reading, unrelated]) {
    await open.fails(total, '72000');
    await open.all('ROLLBACK');
  }
  await undeclared.all(`${total}; ${pay}; COMMIT`);
});

test('a snapshot has a maximum age', async () => {
  const own = await Server.start({ config: { 'execution.snapshot_max_age_ms': 1 } });
  await own.root().all(schema);
  const declared = await OpenTransaction.begin(own.root(), `BEGIN READ ONLY; ${total}`);
  const undeclared = await OpenTransaction.begin(own.root(), `BEGIN; ${total}`);
  await sleep(2); // lets the snapshots expire
  await declared.fails(total, '72000');
  await undeclared.all(total);
  await own.root().all(pay);
  await sleep(2); // lets the new snapshot expire
  await undeclared.fails(total, '40001');
  await own.stop();
});
