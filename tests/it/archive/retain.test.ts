// Tests the table options RETAIN and RETAIN_BY, with which the server deletes old rows.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { adjustableClock, type Clock } from '../lib/clock.js';
import { findLeader, startCluster } from '../lib/cluster.js';
import { checkData, flush } from '../lib/cold.js';
import { hold, replaceableFaults } from '../lib/faults.js';
import { addGroup, groupOf, startGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import type { Servers } from '../lib/settle.js';
import { test } from '../lib/test.js';
import { eventsOf, Socket } from '../lib/ws.js';

const ago = (interval: string) => `now() - interval '${interval}'`;
const retain = (table: string, period = '30 days') =>
  `ALTER TABLE ${table} SET (RETAIN = '${period}', RETAIN_BY = 'at')`;
const ids = async (client: Client, table: string) => (await client.rows(`SELECT id FROM ${table} ORDER BY id`)).flat();
const problems = async (root: Client, kind: string) =>
  (await root.rows('SELECT message FROM system.problems WHERE problem = $1 ORDER BY 1', [kind])).flat();

/** Advances the clock in steps of 20 minutes. */
async function passHours(clock: Clock, servers: Servers, hours: number): Promise<void> {
  for (let step = 0; step < 3 * hours; step++) await clock.advance({ minutes: 20, seconds: 1 }, servers);
}

async function start(schema: string) {
  const clock = adjustableClock();
  const server = await Server.start({
    config: { 'auth.jwt_expiry_hours': 1000 },
    env: { ...clock.env, ...replaceableFaults },
  });
  const root = server.root();
  await root.all(schema);
  const pass = (hours: number) => passHours(clock, server, hours);
  return { server, root, clock, pass, [Symbol.asyncDispose]: () => server.stop() };
}

test('old rows of all users are deleted like any others, but without a caller', async () => {
  await using db = await start(`
    CREATE USER TABLE chats (id INT PRIMARY KEY, at TIMESTAMPTZ) WITH (HISTORY = '1 day'); CREATE INDEX ON chats (at);
    CREATE USER TABLE lines (id INT PRIMARY KEY, chat INT REFERENCES chats ON DELETE CASCADE);
    CREATE USER TABLE audit (id INT PRIMARY KEY, caller UUID);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN INSERT INTO audit VALUES (OLD.id, auth.uid()); RETURN OLD; END $$;
    CREATE TRIGGER note AFTER DELETE ON chats FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TOPIC default.writes; ALTER TOPIC default.writes ADD SOURCE chats ON DELETE WITH (causes = 'write');
    CREATE TOPIC default.aged; ALTER TOPIC default.aged ADD SOURCE lines ON DELETE WITH (causes = 'retention');
    CREATE TOPIC default.undone; ALTER TOPIC default.undone ADD SOURCE chats ON DELETE WITH (causes = 'undo')`);
  const [ann, bob] = [await db.server.createUser('ann'), await db.server.createUser('bob')];
  for (const user of [ann, bob]) {
    await user.all(`INSERT INTO chats VALUES (1, ${ago('40 days')}), (2, NULL), (3, ${ago('29 days 21 hours')});
      INSERT INTO lines VALUES (1, 1), (2, 2)`);
  }
  await flush(db.root, 'default.chats');
  await ann.ok(`INSERT INTO chats VALUES (4, '-infinity'), (5, 'infinity'), (6, ${ago('31 days')}), (7, now())`);
  await db.root.all(`REVOKE DELETE ON chats FROM authenticated; REVOKE INSERT ON audit FROM authenticated;
    CREATE POLICY never ON chats AS RESTRICTIVE FOR DELETE USING (false); ALTER TABLE audit SET (USER_WRITES = '1 per day');
    DROP USER bob`);
  assert.match(await db.root.message(retain('chats')), /RETAIN = '30 days', RETAIN_BY = 'at'/);

  // The hour after the count survives a crash.
  await db.clock.advance({ seconds: 20 }, db.server);
  const counts = "SELECT message FROM system.jobs WHERE job_type = 'retention_count'";
  assert.deepEqual(await db.root.rows(counts), [['Due rows: 4. The deletions begin in an hour']]);
  assert.match(String(await problems(db.root, 'retention_pending')), /will delete 4 rows of table default.chats/);
  await db.server.kill();
  await db.server.start();
  await db.clock.advance({ minutes: 55 }, db.server);
  assert.deepEqual(await ids(ann, 'chats'), [1, 2, 3, 4, 5, 6, 7]);

  await db.clock.advance({ minutes: 6 }, db.server);
  assert.deepEqual(await ids(ann, 'chats'), [2, 3, 5, 7]);
  assert.deepEqual(await ids(ann, 'lines'), [2]);
  assert.deepEqual(await ann.rows('SELECT count(*)::INT, count(caller)::INT FROM audit'), [[3, 0]]);
  const causes = async (topic: string) =>
    (await db.root.objects(`CONSUME FROM default.${topic} FROM EARLIEST`)).map((m) => m.cause);
  assert.deepEqual(await causes('writes'), Array(4).fill('retention'), "they include the dropped user's row");
  assert.deepEqual([await causes('aged'), await causes('undone')], [['retention', 'retention'], []]);
  assert.deepEqual(await problems(db.root, 'retention_pending'), []);

  // Rows become due without a write, and a new row can be due at once.
  const socket = await Socket.open(ann);
  socket.subscribe('s', 'SELECT id FROM chats WHERE id = 3');
  await socket.find((message) => message.type === 'subscription_ack');
  await db.pass(1);
  assert.deepEqual(await ids(ann, 'chats'), [2, 3, 5, 7]);
  await db.pass(2);
  assert.deepEqual(await ids(ann, 'chats'), [2, 5, 7]);
  await eventually(() => assert.deepEqual(eventsOf(socket.messages), ['delete 3']));
  await socket.close();
  await ann.ok(`UPDATE chats SET at = ${ago('1 year')} WHERE id = 2`);
  await db.clock.advance({ minutes: 1 }, db.server);
  assert.deepEqual(await ids(ann, 'chats'), [5, 7]);
  assert.deepEqual(await db.root.rows(counts), [['Due rows: 4. The deletions begin in an hour']]);
  await db.server.stop();
  assert.match(checkData(db.server.dataDir), /no problems/);
});

test('a shorter period can be undone, and a row that is updated during its batch survives', async () => {
  await using db = await start(`
    CREATE TABLE events (at TIMESTAMP, id INT, PRIMARY KEY (at, id)) WITH (RETAIN = '30 days', RETAIN_BY = 'at');
    INSERT INTO events SELECT ${ago('1 day')} * (g + 0.5), g FROM generate_series(28, 31) g`);
  await db.pass(2);
  assert.deepEqual(await ids(db.root, 'events'), [28, 29]);

  await db.root.ok("ALTER TABLE events SET (RETAIN = '1 day')");
  await db.clock.advance({ minutes: 50 }, db.server);
  await db.root.ok("ALTER TABLE events SET (RETAIN = '30 days')");
  await db.pass(2);
  assert.deepEqual(await ids(db.root, 'events'), [28, 29]);

  const batch = await hold([db.server], 'retention.batch');
  await db.root.ok(`INSERT INTO events VALUES (${ago('50 days')}, 1), (${ago('60 days')}, 2)`);
  const advanced = db.clock.advance({ minutes: 1 }, db.server);
  await batch.reached();
  await db.root.ok('UPDATE events SET at = now() WHERE id = 1');
  await batch.release();
  await advanced;
  assert.deepEqual(await ids(db.root, 'events'), [1, 28, 29]);

  await db.root.all(`ALTER TABLE events SET (RETAIN = 'off'); INSERT INTO events VALUES (${ago('1 year')}, 3)`);
  await db.pass(2);
  assert.deepEqual(await ids(db.root, 'events'), [1, 3, 28, 29]);
});

test('rows that cannot be deleted are reported, and stop no others', async () => {
  await using db = await start(`
    CREATE TABLE orders (id INT PRIMARY KEY, at DATE, n INT DEFAULT 0); CREATE INDEX ON orders (at DESC);
    CREATE TABLE invoices (id INT PRIMARY KEY REFERENCES orders ON DELETE RESTRICT);
    INSERT INTO orders SELECT g, current_date - 100 + g / 450 FROM generate_series(1, 1000) g;
    INSERT INTO invoices VALUES (1), (300), (1000);
    CREATE TABLE guarded (id INT PRIMARY KEY, at DATE, n INT DEFAULT 0); CREATE INDEX ON guarded (at);
    INSERT INTO guarded VALUES (1, '2001-01-01'), (2, '2001-01-01');
    CREATE TABLE soft (id INT PRIMARY KEY, at DATE, n INT DEFAULT 0); CREATE INDEX ON soft (at);
    INSERT INTO soft VALUES (1, '2001-01-01');
    CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN IF OLD.id = 1 THEN RAISE 'secret'; END IF; RETURN OLD; END $$;
    CREATE TRIGGER guard BEFORE DELETE ON guarded FOR EACH ROW EXECUTE FUNCTION guard();
    CREATE TABLE attempts (id SERIAL PRIMARY KEY);
    CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN INSERT INTO attempts DEFAULT VALUES; RETURN NULL; END $$;
    CREATE TRIGGER skip BEFORE DELETE ON soft FOR EACH ROW EXECUTE FUNCTION skip();
    ${retain('orders')}; ${retain('guarded')}; ${retain('soft')}`);
  await flush(db.root, 'default.orders');
  await db.pass(2);
  assert.deepEqual([await ids(db.root, 'orders'), await ids(db.root, 'guarded')], [[1, 300, 1000], [1]]);
  assert.deepEqual(await problems(db.root, 'retention_blocked'), [
    'RETAIN could not delete 1 of the old rows of table default.guarded: a trigger or an expression failed with SQLSTATE P0001.',
    'RETAIN could not delete 1 of the old rows of table default.soft: a trigger has skipped the deletion, or the row keeps changing.',
    'RETAIN could not delete 3 of the old rows of table default.orders: ' +
      'the change violates constraint "invoices_id_fkey" on table "invoices".',
  ]);

  const attempts = async () => (await ids(db.root, 'attempts')).length;
  const before = await attempts();
  for (let step = 0; step < 12; step++) await db.clock.advance({ minutes: 5 }, db.server);
  assert.ok((await attempts()) - before <= 2, 'a blocked row is retried every half hour');

  await db.root.all('DELETE FROM invoices WHERE true; DROP TRIGGER guard ON guarded; DROP TABLE soft');
  await db.pass(1);
  assert.deepEqual([await ids(db.root, 'orders'), await ids(db.root, 'guarded')], [[], []]);
  assert.deepEqual(await problems(db.root, 'retention_blocked'), []);
});

test('a clock that was a year ahead neither deletes live rows nor postpones deletions', async () => {
  await using db = await start(`
    CREATE USER TABLE notes (id INT PRIMARY KEY, at TIMESTAMPTZ); CREATE INDEX ON notes (at);
    CREATE USER TABLE late (id INT PRIMARY KEY, at TIMESTAMPTZ); CREATE INDEX ON late (at);
    INSERT INTO notes VALUES (1, now()), (2, ${ago('29 days 12 hours')}); ${retain('notes')}`);
  const ann = await db.server.createUser('ann');
  await db.pass(2);
  db.clock.set(365 * 24);
  await db.pass(1);
  await ann.ok("INSERT INTO notes VALUES (3, '2001-01-01')");
  await db.root.all(`INSERT INTO late VALUES (1, '2001-01-01'); ${retain('late')}`);
  await db.clock.advance({}, db.server);
  db.clock.set(0);
  await db.pass(1);
  assert.deepEqual([await ids(db.root, 'notes'), await ids(ann, 'notes')], [[1, 2], [3]]);

  for (let hour = 0; hour < 27; hour++) await db.clock.advance({ hours: 1 }, db.server);
  assert.deepEqual([await ids(db.root, 'notes'), await ids(ann, 'notes'), await ids(db.root, 'late')], [[1], [], []]);
});

test('the option keeps its column, its index and the rights of users consistent', async () => {
  await using server = await Server.start();
  const root = server.root();
  const rejects = (sql: string, message: RegExp) => root.fail(sql, undefined, message);
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY, owner TEXT, at TIMESTAMPTZ, other DATE);
    CREATE INDEX part ON t (at) WHERE id > 0; CREATE INDEX second ON t (id, at)`);
  await rejects(retain('t'), /must lead the primary key or a B-tree index/);
  await root.ok('CREATE INDEX by_at ON t (at, id)');
  await rejects("ALTER TABLE t SET (RETAIN = '1 day')", /requires a column/);
  await rejects("ALTER TABLE t SET (RETAIN_BY = 'at')", /requires a period/);
  await rejects("ALTER TABLE t SET (RETAIN = '1 day', RETAIN_BY = 'id')", /must be TIMESTAMPTZ, TIMESTAMP or DATE/);
  await rejects("ALTER TABLE t SET (RETAIN = '1 day', RETAIN_BY = 'none')", /does not exist/);
  await rejects("ALTER TABLE t SET (RETAIN = '1 day', RETAIN = '2 days')", /more than once/);
  for (const period of ['1 month', '0 days', '-1 day', '36501 days'])
    await rejects(retain('t', period), /RETAIN must be/);
  await rejects(
    "CREATE STREAM TABLE s (at DATE) WITH (TTL_SECONDS = 9, RETAIN = '1 day', RETAIN_BY = 'at')",
    /only supported for/,
  );

  // Users must not gain deletions through updates.
  const escalates = /could delete rows of table default.t by updating the RETAIN_BY column/;
  await root.ok('CREATE POLICY edit ON t FOR UPDATE TO authenticated USING (owner = current_user_id())');
  await rejects(retain('t'), escalates);
  await root.ok('CREATE POLICY remove ON t FOR DELETE TO authenticated USING (owner = current_user_id())');
  await root.ok(retain('t'));
  for (const sql of [
    'DROP POLICY remove ON t',
    'ALTER POLICY edit ON t USING (true)',
    'CREATE POLICY visitors ON t FOR UPDATE TO anon USING (true)',
    'CREATE POLICY limited ON t AS RESTRICTIVE FOR DELETE USING (id > 0)',
    'REVOKE DELETE ON t FROM authenticated',
    'ALLOW UPDATE (at) ON t',
  ]) {
    await rejects(sql, escalates);
  }
  await root.ok('ALTER TABLE t RENAME COLUMN owner TO author');
  await root.all('REVOKE UPDATE ON t FROM PUBLIC; GRANT UPDATE (other) ON t TO authenticated; DROP POLICY remove ON t');
  await rejects('GRANT UPDATE (at) ON t TO authenticated', escalates);

  await root.ok('DROP INDEX part');
  await rejects('DROP INDEX by_at', /RETAIN_BY/);
  await rejects('ALTER TABLE t DROP COLUMN at CASCADE', /RETAIN_BY/);
  await rejects('ALTER TABLE t ALTER COLUMN at TYPE TIMESTAMP', /RETAIN_BY/);
  await rejects('ALTER TABLE t ALTER COLUMN at TYPE DATE USING at::date', /RETAIN_BY/);
  await root.all(
    'REINDEX TABLE t; CREATE INDEX again ON t (at); DROP INDEX by_at; ALTER TABLE t RENAME COLUMN at TO seen',
  );
  const options = String(await root.value("SELECT options::text FROM system.tables WHERE table_name = 't'"));
  assert.match(options, /"retain_seconds": ?2592000, ?"retain_by": ?"seen"/);

  const definition = String((await root.rows('SHOW CREATE TABLE t'))[0].at(-1));
  assert.match(definition, /SET \(RETAIN = '30 days', RETAIN_BY = 'seen'\)/);
  await root.all(`DROP TABLE t; BEGIN; ${definition}; COMMIT`);
  assert.equal((await root.rows('SHOW CREATE TABLE t'))[0].at(-1), definition);
  await root.all("ALTER TABLE t SET (RETAIN = 'off'); ALTER TABLE t DROP COLUMN seen CASCADE");
});

test('a new leader continues the hour after the count, and deletes', { list: 'test-long' }, async () => {
  const clock = adjustableClock();
  await using nodes = await startCluster({ env: clock.env });
  const first = await findLeader(nodes);
  await first.root().all(`CREATE TABLE t (id INT PRIMARY KEY, at DATE); CREATE INDEX ON t (at);
    INSERT INTO t VALUES (1, '2001-01-01'), (2, current_date); ${retain('t')}`);
  await clock.advance({ minutes: 50 }, nodes);
  await first.kill();
  const root = (await findLeader(nodes.filter((node) => node !== first))).root();
  await clock.advance({ minutes: 5 }, nodes);
  assert.deepEqual(await ids(root, 't'), [1, 2]);
  await clock.advance({ minutes: 6 }, nodes);
  assert.deepEqual(await ids(root, 't'), [2]);
});

test('every Raft group counts and deletes its rows, also after a move', { list: 'test-long' }, async () => {
  const clock = adjustableClock();
  await using cluster = await startGroups([1], {}, { env: clock.env });
  await addGroup(cluster, 1, { env: clock.env });
  const [[node]] = cluster.groups;
  const root = node.root();
  await root.all(`CREATE USER TABLE t (id INT PRIMARY KEY, at DATE); CREATE INDEX ON t (at);
    CREATE TABLE common (id INT PRIMARY KEY, at DATE); CREATE INDEX ON common (at);
    INSERT INTO common VALUES (1, '2001-01-01'), (2, current_date)`);
  const users = await Promise.all(['ann', 'bob', 'cat'].map((id) => node.createUser(id)));
  for (const user of users) await user.ok("INSERT INTO t VALUES (1, '2001-01-01'), (2, current_date)");
  const move = async (user: string) => {
    await root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, user)} TO GROUP 1`);
    await eventually(async () => assert.equal(await groupOf(root, user), 1));
  };
  await move('bob');
  await root.all(`${retain('t')}; ${retain('common')}`);
  await eventually(async () => assert.equal((await problems(root, 'retention_pending')).length, 2));
  assert.match(String(await problems(root, 'retention_pending')), /1 row of table default.common.*3 rows of table/);
  await move('cat');

  await passHours(clock, cluster, 2);
  for (const user of users) assert.deepEqual(await ids(user, 't'), [2]);
  assert.deepEqual(await ids(root, 'common'), [2]);
});
