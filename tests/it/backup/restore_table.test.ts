// Tests RESTORE TABLE, which restores one table, or one user's rows of it, from a backup.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { checkData, awaitJob, flush } from '../lib/cold.js';
import { download, storedName, uploadOk, type Reference } from '../lib/files.js';
import type { Client, Row } from '../lib/http.js';
import { eventually, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const jobOf = (message: string) => /Job ID: (\S+)$/.exec(message)![1]!;
async function runJob(root: Client, sql: string): Promise<Row> {
  const job = await awaitJob(root, jobOf(await root.message(sql)));
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return job;
}
async function assertJobFails(root: Client, sql: string, expected: RegExp): Promise<void> {
  const job = await awaitJob(root, jobOf(await root.message(sql)));
  assert.equal(job.status, 'failed', JSON.stringify(job));
  assert.match(String(job.exception_trace), expected);
}

describe('RESTORE TABLE', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  let ann: Client;
  let bob: Client;
  before(async () => {
    server = await Server.start();
    root = server.root();
    ann = await server.createUser('ann');
    bob = await server.createUser('bob');
    await root.all(`CREATE NAMESPACE c;
      CREATE TABLE c.notes (id INT PRIMARY KEY, body TEXT, code INT UNIQUE, gone TEXT, n SMALLINT)
        WITH (TYPE = 'USER');
      CREATE INDEX notes_body ON c.notes (body);
      CREATE TABLE c.items (id INT PRIMARY KEY, name TEXT) WITH (TYPE = 'SHARED');
      CREATE TABLE c.log (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600);
      INSERT INTO c.items SELECT i, 'i' || i FROM generate_series(1, 3000) AS g(i)`);
    for (const user of [ann, bob]) {
      await user.ok(`INSERT INTO c.notes SELECT i, '${user.user} ' || i, i, 'x', i FROM generate_series(1, 2500) g(i)`);
    }
    await flush(root, 'c.notes'); // archives the rows, of which one is then updated and one deleted
    await ann.ok("UPDATE c.notes SET body = 'changed' WHERE id = 7");
    await ann.ok('DELETE FROM c.notes WHERE id = 8');
    await ann.ok("INSERT INTO c.notes VALUES (9000, 'hot', 9000, 'x', 1)");
    await runJob(root, "BACKUP DATABASE TO 'b/all'");
  });
  after(async () => {
    await server.stop();
    assert.match(checkData(server.dataDir), /no problems found$/);
  });
  const count = (client: Client, table = 'c.notes') => client.value(`SELECT count(*) FROM ${table}`);

  test("restores one user's rows in place and notifies the user's live query", async () => {
    await ann.ok('DELETE FROM c.notes WHERE id > 3');
    await ann.ok("INSERT INTO c.notes VALUES (10001, 'since', 1001, 'x', 1)");
    await bob.ok('DELETE FROM c.notes WHERE id > 100');
    const socket = await Socket.open(ann);
    socket.subscribe('s', 'SELECT id, body FROM c.notes WHERE id IN (7, 10001)');
    await socket.take(1, 's');
    const job = await runJob(root, "RESTORE TABLE c.notes FOR USER 'ann' FROM 'b/all'");
    assert.equal(job.message, 'Restored 2500 row(s) of c.notes');
    assert.match(JSON.stringify(await socket.take(3, 's')), /since.*changed/);
    await socket.close();
    assert.equal(await count(ann), '2500');
    assert.deepEqual(await ann.rows('SELECT id FROM c.notes WHERE id IN (7, 8, 9000, 10001) ORDER BY id'), [
      [7],
      [9000],
    ]);
    assert.deepEqual(await ann.rows("SELECT id FROM c.notes WHERE body = 'changed'"), [[7]]);
    await ann.fail('INSERT INTO c.notes (id, code) VALUES (1, 5000)', undefined, /Primary key violation/);
    await ann.fail('INSERT INTO c.notes (id, code) VALUES (5000, 9000)', undefined, /violates unique constraint/);
    assert.equal(await count(bob), '100', 'other users keep their rows');
  });

  test('restores into a new table, and restores a dropped table', async () => {
    await runJob(root, "RESTORE TABLE c.notes FOR USER 'bob' FROM 'b/all' INTO c.notes_old");
    assert.deepEqual([await count(bob, 'c.notes_old'), await count(ann, 'c.notes_old')], ['2500', '0']);
    assert.deepEqual(await bob.rows("SELECT id FROM c.notes_old WHERE body = 'bob 77'"), [[77]]);
    await bob.ok('INSERT INTO c.notes SELECT * FROM c.notes_old WHERE id > 100');
    assert.equal(await count(bob), '2500');
    await runJob(root, "RESTORE TABLE c.notes FROM 'b/all' INTO c.all_users");
    assert.deepEqual([await count(bob, 'c.all_users'), await count(ann, 'c.all_users')], ['2500', '2500']);
    await root.all('DROP TABLE c.items; DROP TABLE c.notes_old; DROP TABLE c.all_users');
    await runJob(root, "RESTORE TABLE c.items FROM 'b/all'");
    assert.equal(await count(root, 'c.items'), '3000');
  });

  test('restores a SHARED table in place', async () => {
    await root.ok('DELETE FROM c.items WHERE id > 10');
    await root.ok("UPDATE c.items SET name = 'wrong' WHERE TRUE");
    await runJob(root, "RESTORE TABLE c.items FROM 'b/all'");
    assert.deepEqual(await root.rows("SELECT count(*), sum(id) FROM c.items WHERE name = 'i' || id"), [
      ['3000', '4501500'],
    ]);
  });

  test('maps restored rows to the current columns of the table', async () => {
    await root.all(`ALTER TABLE c.notes RENAME COLUMN body TO words;
      ALTER TABLE c.notes ADD COLUMN late INT DEFAULT 5; ALTER TABLE c.notes ALTER COLUMN n TYPE BIGINT`);
    await root.ok('CREATE INDEX notes_late ON c.notes (late)');
    await ann.ok('DELETE FROM c.notes WHERE TRUE');
    await runJob(root, "RESTORE TABLE c.notes FOR USER 'ann' FROM 'b/all'");
    assert.deepEqual(await ann.rows('SELECT id, words, code, n, late FROM c.notes WHERE id = 7'), [
      [7, 'changed', 7, '7', 5],
    ]);
    assert.equal(await ann.value('SELECT count(*) FROM c.notes WHERE late = 5'), '2500');
    await root.ok('ALTER TABLE c.notes DROP COLUMN gone');
    await assertJobFails(root, "RESTORE USER 'ann' FROM 'b/all'", /gained column "late" and lost column "gone".*INTO/);
    await root.all('DROP INDEX c.notes_late; ALTER TABLE c.notes DROP COLUMN late');
    await runJob(root, "RESTORE TABLE c.notes FOR USER 'ann' FROM 'b/all'");
    assert.deepEqual(await ann.rows('SELECT words, code, n FROM c.notes WHERE id = 7'), [['changed', 7, '7']]);
    // If the table was dropped and recreated, columns are matched by name.
    await root.all(`DROP TABLE c.notes;
      CREATE TABLE c.notes (body TEXT, id BIGINT PRIMARY KEY, other TEXT DEFAULT 'd') WITH (TYPE = 'USER')`);
    await assertJobFails(root, "RESTORE USER 'ann' FROM 'b/all'", /gained column "other" and lost column/);
    await root.ok('ALTER TABLE c.notes ADD code INT, ADD n INT, ADD gone TEXT');
    await runJob(root, "RESTORE TABLE c.notes FOR USER 'ann' FROM 'b/all'");
    assert.deepEqual(await ann.rows('SELECT body, id, other FROM c.notes WHERE id = 7'), [['changed', '7', 'd']]);
  });

  test('restores files together with their rows', async () => {
    const create = "CREATE TABLE c.docs (id BIGINT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER')";
    const texts = async () =>
      await Promise.all(
        (await ann.rows('SELECT scan FROM c.docs ORDER BY id')).map(async ([scan]) => {
          const ref = JSON.parse(scan as string) as Reference;
          return await (await download(ann, ann.url, 'c.docs', { sub: ref.sub, at: storedName(ref) })).text();
        }),
      );
    await root.ok(create);
    for (const [i, text] of ['one', 'two', 'one'].entries()) {
      // the third file has the same content as the first
      await uploadOk(ann, "INSERT INTO c.docs VALUES ($1, FILE('a'))", { a: new File([text], `${i}.txt`) }, [i]);
    }
    await runJob(root, "BACKUP DATABASE c TO 'b/docs'");
    await ann.ok('DELETE FROM c.docs WHERE id > 0'); // the deleted rows' files are retained for a while
    await runJob(root, "RESTORE TABLE c.docs FOR USER 'ann' FROM 'b/docs'");
    assert.deepEqual(await texts(), ['one', 'two', 'one']);
    await root.ok('DROP TABLE c.docs'); // dropping the table deletes its uploaded files
    await root.ok(create);
    await runJob(root, "RESTORE TABLE c.docs FOR USER 'ann' FROM 'b/docs'");
    await eventually(async () =>
      assert.equal(
        await root.value("SELECT count(*) FROM system.jobs WHERE job_type = 'cleanup' AND finished_at IS NULL"),
        '0',
      ),
    );
    assert.deepEqual(await texts(), ['one', 'two', 'one']);
    await runJob(root, "RESTORE TABLE c.docs FROM 'b/docs' INTO c.docs_old");
    assert.equal(await count(ann, 'c.docs_old'), '3');
  });

  test('publishes no messages to topics that have the table as a source', async () => {
    await root.all('CREATE TOPIC c.changes; ALTER TOPIC c.changes ADD SOURCE c.items ON INSERT');
    await root.ok("INSERT INTO c.items VALUES (5000, 'told')");
    await runJob(root, "RESTORE TABLE c.items FROM 'b/all'");
    await root.ok("INSERT INTO c.items VALUES (5001, 'told')");
    assert.equal(await root.value("SELECT messages FROM system.topics WHERE topic_id = 'c.changes'"), '2');
  });

  test('does not restore an erased user', async () => {
    const gone = await server.createUser('gone');
    await root.ok("CREATE TABLE c.own (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    await gone.ok('INSERT INTO c.own VALUES (1)');
    await runJob(root, "BACKUP DATABASE c TO 'b/own'");
    assert.equal((await awaitJob(root, jobOf(await root.message("DROP USER 'gone' IMMEDIATELY")))).status, 'completed');
    await assertJobFails(
      root,
      "RESTORE TABLE c.own FOR USER 'gone' FROM 'b/own' INTO c.own_old",
      /erased since the backup/,
    );
    await server.recreateUser('gone');
    await assertJobFails(root, "RESTORE TABLE c.own FOR USER 'gone' FROM 'b/own'", /erased since the backup/);
  });

  test('rejects invalid restores', async () => {
    for (const [sql, expected] of [
      ["RESTORE TABLE c.own FROM 'b/own'", /FOR USER or INTO is required/],
      ["RESTORE TABLE c.items FOR USER 'ann' FROM 'b/all'", /SHARED table/],
      ["RESTORE TABLE c.log FROM 'b/all'", /backups contain only the rows of USER and SHARED tables/],
      ["RESTORE TABLE c.items FROM 'b/all' INTO c.own", /already exists/],
      ["RESTORE TABLE c.items FROM 'b/all' INTO nowhere.x", /Namespace 'nowhere' does not exist/],
      ["RESTORE TABLE c.items FROM 'b/none'", /directory .* does not exist/],
      ["RESTORE TABLE other.items FROM 'b/all' INTO c.x", /no namespace "other"/],
    ] as [string, RegExp][]) {
      await root.fail(sql, undefined, expected);
    }
    await ann.fail("RESTORE TABLE c.own FOR USER 'ann' FROM 'b/own'", 'PERMISSION_DENIED', /restore operations/);
    await assertJobFails(root, "RESTORE TABLE c.never FROM 'b/all'", /has no table c\.never/);
    await assertJobFails(root, "RESTORE TABLE c.own FOR USER 'bob' FROM 'b/own'", /no rows of user "bob"/);
  });

  test('a restore that is interrupted by a crash is atomic and runs exactly once', { list: 'test-long' }, async () => {
    const random = seeded('restore table kill');
    const restore = "RESTORE TABLE c.items FROM 'b/all'";
    const from = performance.now();
    await runJob(root, restore);
    const durationMs = Math.ceil(performance.now() - from);
    for (let i = 0; i < scaled(3); i++) {
      await root.ok('DELETE FROM c.items WHERE id > 1');
      const id = jobOf(await root.message(restore));
      await sleep(random.int(durationMs)); // kills the server at a random point of the restore
      await server.kill();
      await server.start();
      assert.ok(['1', '3000'].includes(String(await count(root, 'c.items'))));
      assert.equal((await awaitJob(root, id)).status, 'completed');
      assert.equal(await count(root, 'c.items'), '3000');
      await root.ok('INSERT INTO c.items VALUES (9999)');
      await server.kill();
      await server.start();
      assert.equal(await count(root, 'c.items'), '3001', 'later writes are kept');
    }
    await eventually(async () =>
      assert.equal(
        await root.value("SELECT count(*) FROM system.jobs WHERE job_type = 'cleanup' AND finished_at IS NULL"),
        '0',
      ),
    );
  });
});

test('a restore adds no rows that violate a concurrently validated constraint', async (t) => {
  const server = await Server.start({ env: { KALAMDB_FAULT: 'restore.await_ddl:1' } });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1);
    ALTER TABLE t ADD CONSTRAINT c CHECK (id < 0) NOT VALID`);
  await runJob(root, "BACKUP DATABASE TO 'b'");
  await root.ok('TRUNCATE t');
  const job = jobOf(await root.message("RESTORE TABLE t FROM 'b'"));
  await eventually(async () =>
    assert.match(
      String(await root.value('SELECT message FROM system.jobs WHERE job_id = $1', [job])),
      /Waiting for DDL/,
    ),
  );
  await root.ok('ALTER TABLE t VALIDATE CONSTRAINT c');
  assert.match(JSON.stringify(await awaitJob(root, job)), /violates check constraint/);
  assert.equal(await root.value('SELECT count(*)::int FROM t'), 0);
});

test('RESTORE USER deletes the rows of a user who had none in the backup', async () => {
  await using server = await Server.start();
  const root = server.root();
  const [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
  await root.ok('CREATE USER TABLE notes (id INT PRIMARY KEY)');
  await bob.ok('INSERT INTO notes VALUES (1)');
  await runJob(root, "BACKUP DATABASE TO 'b/empty'");
  const later = await server.createUser('later');
  for (const user of [ann, bob, later]) await user.ok('INSERT INTO notes VALUES (2)');

  await runJob(root, "RESTORE USER 'ann' FROM 'b/empty'");
  await assertJobFails(root, "RESTORE USER 'later' FROM 'b/empty'", /has no rows of user "later"/);
  const counts = await Promise.all([ann, bob, later].map((user) => user.value('SELECT count(*)::INT FROM notes')));
  assert.deepEqual(counts, [0, 2, 1]);
});
