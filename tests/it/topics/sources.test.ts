// Checks that every kind of write publishes exactly one message per changed row, and that offsets have no gaps, even
// with several writer threads.
//
// Options: { singleGroup: 'topic order' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob } from '../lib/cold.js';
import type { Client, Row } from '../lib/http.js';
import { createProject } from '../lib/project.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const partitions = 2;
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: { 'execution.writers': 3 } });
  root = server.root();
  await root.all(`CREATE NAMESPACE s;
    CREATE TABLE s.own (id BIGINT PRIMARY KEY, v INT) WITH (TYPE = 'USER');
    CREATE TABLE s.pool (id BIGINT PRIMARY KEY, v INT) WITH (TYPE = 'SHARED');
    CREATE TABLE s.signs (id BIGINT PRIMARY KEY, v INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    CREATE TOPIC s.log PARTITIONS ${partitions}`);
  for (const table of ['own', 'pool', 'signs']) {
    for (const op of ['INSERT', 'UPDATE', 'DELETE']) {
      await root.ok(`ALTER TOPIC s.log ADD SOURCE s.${table} ON ${op}`);
    }
  }
});
after(async () => {
  await server.stop();
});

const next = new Array<number>(partitions).fill(0);
// For each partition whose next message must skip ahead, the end of the offsets that a restore has discarded.
const discardedEnds = new Map<number, number>();
// Returns the messages that were published since the last call.
async function newMessages(): Promise<Row[]> {
  const all: Row[] = [];
  for (let p = 0; p < partitions; p++) {
    for (let rows: Row[] = [{}]; rows.length > 0;) {
      rows = await root.objects(`CONSUME FROM s.log PARTITION ${p} FROM ${next[p]} LIMIT 1000`);
      if (rows.length > 0 && discardedEnds.has(p)) {
        next[p] = Number(rows[0].offset);
        assert.ok(next[p] >= discardedEnds.get(p)!, 'no offset is reused');
        discardedEnds.delete(p);
      }
      rows.forEach((m) => assert.equal(Number(m.offset), next[p]++, 'offsets without a gap'));
      all.push(...rows);
    }
  }
  return all;
}
const summarize = (m: Row) => {
  const row = JSON.parse(m.payload as string) as Row;
  return `${m.op} ${String(row._table).slice(2)} ${row.id} ${row.v}`;
};
async function assertPublishes(sql: string, ...expected: string[]): Promise<void> {
  await root.all(sql);
  assert.deepEqual((await newMessages()).map(summarize).sort(), expected.sort(), sql.slice(0, 200));
}
const series = (from: number, n: number) => Array.from({ length: n }, (_, i) => from + i);

test('rows that many users write on several threads are published in order', async () => {
  const users = await Promise.all(series(0, 12).map((i) => server.createUser(`u${i}`)));
  await Promise.all(
    users.map(async (user, u) => {
      for (let i = 0; i < 25; i++) {
        await user.ok(`INSERT INTO s.own VALUES (${i}, ${u})`);
      }
    }),
  );
  const messages = await newMessages();
  assert.equal(messages.length, 12 * 25);
  for (const user of users) {
    const mine = messages.filter((m) => m.user_id === user.user);
    const ids = mine.map((m) => (JSON.parse(m.payload as string) as Row).id);
    assert.deepEqual(ids, series(0, 25).map(String), 'in the order in which the user wrote');
  }
});

test('each kind of statement publishes its changes', async () => {
  await assertPublishes('INSERT INTO s.own VALUES (1, 1), (2, 2)', 'insert own 1 1', 'insert own 2 2');
  await assertPublishes('INSERT INTO s.pool VALUES (1, 10), (3, 30)', 'insert pool 1 10', 'insert pool 3 30');
  await assertPublishes('UPDATE s.own SET v = p.v FROM s.pool p WHERE p.id = own.id', 'update own 1 10');
  await assertPublishes(
    `INSERT INTO s.own VALUES (2, 5), (3, 5) ON CONFLICT (id) DO UPDATE SET v = excluded.v`,
    'update own 2 5',
    'insert own 3 5',
  );
  await assertPublishes('INSERT INTO s.own VALUES (2, 6), (4, 6) ON CONFLICT DO NOTHING', 'insert own 4 6');
  await assertPublishes('BEGIN; UPDATE s.own SET v = 7 WHERE id = 4; DELETE FROM s.own WHERE id = 3; ROLLBACK');
  await assertPublishes(
    'BEGIN; UPDATE s.own SET v = 7 WHERE id = 4; DELETE FROM s.pool WHERE id = 3; COMMIT',
    'update own 4 7',
    'delete pool 3 30',
  );
  await assertPublishes('UPDATE s.own SET v = 0 WHERE id = 99; DELETE FROM s.own WHERE id = 99');
  await assertPublishes('INSERT INTO s.signs VALUES (1, 1)', 'insert signs 1 1');
  await assertPublishes('DELETE FROM s.own WHERE id > 2', 'delete own 4 7', 'delete own 3 5');
});

test('large statements publish every row', { list: 'test-long' }, async () => {
  const rows = series(1000, 10_000);
  await assertPublishes(
    `INSERT INTO s.own VALUES ${rows.map((id) => `(${id}, 0)`).join(', ')}`,
    ...rows.map((id) => `insert own ${id} 0`),
  );
  const more = series(100_000, 20_000);
  await assertPublishes(
    'INSERT INTO s.own SELECT i, 1 FROM generate_series(100000, 119999) AS g(i)',
    ...more.map((id) => `insert own ${id} 1`),
  );
  await assertPublishes('UPDATE s.own SET v = 2 WHERE id >= 100000', ...more.map((id) => `update own ${id} 2`));
  await assertPublishes('DELETE FROM s.own WHERE id >= 100000', ...more.map((id) => `delete own ${id} 2`));
});

test("erasing a user removes the user's messages", async () => {
  const eve = await server.createUser('eve');
  await eve.ok('INSERT INTO s.own VALUES (1, 666)');
  assert.deepEqual(
    (await newMessages()).map((m) => m.user_id),
    ['eve'],
  );
  const all = async () =>
    (
      await Promise.all(
        series(0, partitions).map((p) => root.objects(`CONSUME FROM s.log PARTITION ${p} FROM ${next[p] - 1}`)),
      )
    ).flat();
  assert.ok((await all()).some((m) => m.user_id === 'eve'));
  await root.ok("DROP USER 'eve'");
  await root.ok("RESTORE USER 'eve'");
  assert.ok(
    (await all()).some((m) => m.user_id === 'eve'),
    'a restored user keeps all messages',
  );
  await root.ok("DROP USER 'eve' IMMEDIATELY");
  await eventually(async () => assert.ok(!(await all()).some((m) => m.user_id === 'eve')));
});

test('a restored table remains a source of the topics of the table that it replaces', {
  list: 'test-long',
}, async () => {
  const run = async (sql: string) => {
    const job = await awaitJob(root, /Job ID: (.*)$/.exec(await root.message(sql))![1]!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
  };
  await assertPublishes('INSERT INTO s.pool VALUES (50, 1)', 'insert pool 50 1');
  await run("BACKUP DATABASE s TO 'backups/s'");
  const endsInBackup = [...next];
  await assertPublishes('DELETE FROM s.pool WHERE id = 50', 'delete pool 50 1');
  await run("RESTORE DATABASE s FROM 'backups/s'");
  assert.deepEqual(await newMessages(), [], 'restored rows are not published');
  await assertPublishes('UPDATE s.pool SET v = 2 WHERE id = 50', 'update pool 50 2');
  await assertPublishes('INSERT INTO s.own VALUES (50, 1)', 'insert own 50 1');
  await server.restart();
  await assertPublishes('INSERT INTO s.own VALUES (51, 1)', 'insert own 51 1');
  await root.ok('DROP TOPIC s.log');
  await run("RESTORE DATABASE s FROM 'backups/s'");
  next.forEach((end, p) => discardedEnds.set(p, end));
  next.splice(0, partitions, ...endsInBackup);
  assert.deepEqual(await newMessages(), [], 'a recreated topic ends where it did in the backup');
  await assertPublishes(
    'INSERT INTO s.own VALUES (52, 1); UPDATE s.pool SET v = 5 WHERE id = 50',
    'insert own 52 1',
    'update pool 50 5',
  );
});

test('a source publishes a write for all users by default, unless it is a migration', async (t) => {
  await root.all(`CREATE USER TABLE s.due (id INT PRIMARY KEY, n INT); CREATE TOPIC s.plain; CREATE TOPIC s.mirror;
    ALTER TOPIC s.plain ADD SOURCE s.due ON UPDATE;
    ALTER TOPIC s.mirror ADD SOURCE s.due ON UPDATE WITH (causes = 'migration')`);
  await root.ok('INSERT INTO s.due VALUES (1, 0)');
  const update = 'EXECUTE AS ALL USERS (UPDATE s.due SET n = n + 1 WHERE TRUE);';
  await root.ok(update);
  const files = { 'migrations/1_fill.sql': `-- kalam: no-transaction\n${update}` };
  await createProject(t, files, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() }).run('kalam migrate');

  const causes = async (topic: string) => (await root.objects(`CONSUME FROM ${topic}`)).map((m) => m.cause);
  assert.deepEqual([await causes('s.plain'), await causes('s.mirror')], [['all_users'], ['all_users', 'migration']]);
});
