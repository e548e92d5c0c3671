// Tests the snapshot that an open transaction keeps while it only reads, and the events that end it.
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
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

test('key lookups in a transaction share only the latest committed rows through the row cache', async (t) => {
  const own = await Server.start({ config: { 'server.workers': 1 } });
  t.after(() => own.stop());
  const admin = await own.createUser('admin', 'dba');
  await admin.all(schema);
  const [first, second] = await Promise.all([1, 2].map(() => Wire.connect(own, { user: 'admin' })));
  const read = 'SELECT n FROM accounts WHERE id = 1';
  const hits = () => second.value("SELECT metric_value FROM system.stats WHERE metric_name = 'row_cache_hits'");
  async function expectValues(inTransaction: string | undefined, outside: string): Promise<void> {
    for (let i = 0; i < 3; i++) {
      assert.equal((await first.rows(read))[0]?.[0], inTransaction);
      assert.equal(await second.value(read), outside);
    }
  }

  await eventually(async () => {
    await first.rows('ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ');
    const earlier = await hits();
    for (let i = 0; i < 3; i++) await first.rows(read);
    assert.notEqual(await hits(), earlier);
  });
  await second.rows(pay);
  await expectValues('0', '1');
  await first.rows(`COMMIT; BEGIN; ${pay}`);
  await expectValues('2', '1');
  await first.rows('DELETE FROM accounts WHERE id = 1');
  await expectValues(undefined, '1');
  await first.rows('ROLLBACK; BEGIN');
  await expectValues('1', '1');
  first.close();
  second.close();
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

const receipts = (by: Client) => by.value('SELECT count(done_at)::INT FROM system.erasures');
const articles = `CREATE TABLE articles (author TEXT PRIMARY KEY) WITH (OWNER_COLUMN = 'author');
  CREATE POLICY everyone ON articles USING (true); INSERT INTO articles VALUES ('eve'), ('fay')`;
const authors = 'SELECT author FROM articles ORDER BY 1';

test("erasures delete their rows, end users' snapshots, and wait for those of administrators", {
  singleGroup: 'wide transaction',
}, async () => {
  const eve = await server.createUser('eve');
  await eve.all('INSERT INTO notes VALUES (101)');
  await flush(root, 'default.notes');
  await eve.all('INSERT INTO notes VALUES (102)');
  await root.all(`${articles}; CREATE USER fay`);
  const notes = 'EXECUTE AS ALL USERS (SELECT id FROM notes WHERE id > 100 ORDER BY id)';
  const dump = await Wire.connect(server, { user: 'admin' });
  await dump.rows("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; EXECUTE AS USER 'eve' (SELECT 1 FROM notes)");
  const untrusted = await OpenTransaction.begin(await server.createUser('reader'), `BEGIN READ ONLY; ${authors}`);
  const undeclared = await OpenTransaction.begin(root, `BEGIN; ${total}`);

  for (const user of ['eve', 'fay']) {
    await root.message(`DROP USER ${user} IMMEDIATELY`);
    await eventually(async () => assert.ok(!(await root.rows(authors)).flat().includes(user)));
  }
  await untrusted.fails(authors, '72000');
  assert.equal(String(await dump.rows(authors)), 'eve,fay');
  assert.equal(String(await dump.rows(notes)), '101,102');
  assert.deepEqual(await root.rows(notes), []);
  await undeclared.all(`${total}; ${pay}; COMMIT`);
  assert.equal(await receipts(root), 0);
  dump.close();
  await eventually(async () => assert.equal(await receipts(root), 2));
});

const agingConfig = {
  'execution.snapshot_max_age_ms': 180_000,
  'execution.transaction_idle_ms': 86_400_000,
  'execution.transaction_timeout_ms': 86_400_000,
};

test('an erasure waits for snapshots and cursors only for the maximum age', async () => {
  const clock = adjustableClock();
  await using own = await Server.start({ config: agingConfig, env: clock.env });
  await own.root().all(`${articles}; CREATE USER eve`);
  await own.createUser('reader');
  const [holder, idle] = await Promise.all([1, 2].map(() => Wire.connect(own, { user: 'reader' })));
  await holder.rows(`DECLARE c CURSOR WITH HOLD FOR ${authors}`);
  await idle.rows(authors);
  const snapshot = await OpenTransaction.begin(own.root(), `BEGIN READ ONLY; ${authors}`);
  await own.root().message('DROP USER eve IMMEDIATELY');
  // The erasure waits for the readers in several steps.
  await eventually(async () => {
    await clock.advance({ seconds: 181 }, own);
    assert.equal(await receipts(own.root()), 1);
  });
  assert.match(String((await holder.next())?.body), /57P01.*erased user/);
  await snapshot.fails(authors, '72000');
  assert.equal(String(await idle.rows(authors)), 'fay');
  idle.close();
});

test('a snapshot has a maximum age', async () => {
  const clock = adjustableClock();
  await using own = await Server.start({ config: agingConfig, env: clock.env });
  await own.root().all(schema);
  const declared = await OpenTransaction.begin(own.root(), `BEGIN READ ONLY; ${total}`);
  const undeclared = await OpenTransaction.begin(own.root(), `BEGIN; ${total}`);
  await clock.advance({ seconds: 181 }, own); // lets the snapshots expire
  await declared.fails(total, '72000');
  await undeclared.all(total);
  await own.root().all(pay);
  await clock.advance({ seconds: 181 }, own); // lets the new snapshot expire
  await undeclared.fails(total, '40001');
});
