// Tests that a materialized live query is reevaluated only for commits that affect its read set.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';

const config = {
  'storage.durability': 'async',
  'live.reevaluate_min_interval_ms': 1,
  'rate_limit.max_subscriptions_per_user': 0,
  'rate_limit.max_queries_per_sec': 0,
};
let server: Server;
let root: Client;
let amy: Client;
before(async () => {
  server = await Server.start({ config });
  root = server.root();
  amy = await server.createUser('amy');
});
after(() => server.stop());

// Recreates the test tables. Amy can read every row of `messages`, and the rows of `secrets` in rooms of which she is a
// member.
async function createTables(admin: Client): Promise<void> {
  const columns = 'id INT PRIMARY KEY, room INT, at INT, price DECIMAL(8, 2), body TEXT';
  await admin.all('DROP NAMESPACE IF EXISTS t CASCADE');
  await admin.all(`CREATE NAMESPACE t;
    CREATE TABLE t.rooms (id INT PRIMARY KEY, team INT) WITH (TYPE = 'SHARED');
    CREATE TABLE t.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room)) WITH (TYPE = 'SHARED');
    CREATE TABLE t.messages (${columns}) WITH (TYPE = 'SHARED');
    CREATE TABLE t.secrets (${columns}) WITH (TYPE = 'SHARED');
    CREATE TABLE t.notes (${columns}) WITH (TYPE = 'USER');
    CREATE TABLE t.events (id INT, room INT, made TIMESTAMP DEFAULT NOW()) WITH (TYPE = 'STREAM', TTL_SECONDS = 600);
    CREATE INDEX by_room ON t.messages (room, at);
    CREATE INDEX by_at ON t.notes (at);
    CREATE POLICY everybody ON t.rooms FOR SELECT USING (true);
    CREATE POLICY everybody ON t.members FOR SELECT USING (true);
    CREATE POLICY everybody ON t.messages FOR SELECT USING (true);
    CREATE POLICY members ON t.secrets FOR SELECT
      USING (room IN (SELECT room FROM t.members WHERE user_id = CURRENT_USER()))`);
}

// ---- commits that trigger a reevaluation ----

const rows = (table: string) =>
  `INSERT INTO t.${table} SELECT i, i % 10, i, i, 'text' FROM generate_series(1, 200) AS g(i)`;
const insert = (table: string, id: number, room: number | null, at: number | null) =>
  `INSERT INTO t.${table} VALUES (${id}, ${room}, ${at}, 0, 'new')`;
const writerOf = (sql: string, user: Client, admin: Client) => (/t\.(notes|events)/.test(sql) ? user : admin);

/**
 * Subscribes to `sql` and runs the statements. Asserts that those prefixed with + trigger a reevaluation, and that
 * those prefixed with - do not.
 */
async function expectRuns(sql: string, statements: string[]): Promise<void> {
  const watcher = await Watcher.open(amy, [sql]);
  const runs = async (since: string) => {
    await watcher.check(since);
    return Number(await root.value('SELECT runs FROM system.live WHERE subscription_id = $1', [watcher.copies[0].id]));
  };
  let before = await runs('subscribing');
  for (const line of statements) {
    await writerOf(line, amy, root).all(line.slice(1));
    const now = await runs(line);
    assert.equal(now > before, line[0] === '+', `${sql}\nran ${now - before} times after ${line}`);
    before = now;
  }
  await watcher.socket.close();
}

async function fillTables(): Promise<void> {
  await createTables(root);
  await root.all(`${rows('messages')}; ${rows('secrets')};
    INSERT INTO t.rooms SELECT i, i / 3 FROM generate_series(0, 9) AS g(i);
    INSERT INTO t.members VALUES ('amy', 1), ('amy', 2), ('ben', 3)`);
  await amy.ok(rows('notes'));
}

test('a single-table query reruns only if the old or new row matches its filter, indexed or not', async () => {
  await fillTables();
  await expectRuns('SELECT count(*) AS n, max(at) AS last FROM t.messages WHERE room = 1', [
    `-${insert('messages', 1001, 2, 5)}`,
    `-${insert('messages', 1002, null, 5)}`,
    `+${insert('messages', 1003, 1, 5)}`,
    '+UPDATE t.messages SET room = 1 WHERE id = 1001',
    '+UPDATE t.messages SET room = 2 WHERE id = 1001',
    '-UPDATE t.messages SET room = 3 WHERE id = 1001',
    `-BEGIN; DELETE FROM t.messages WHERE id = 1001; ${insert('messages', 1004, 4, 5)}; COMMIT`,
    '+DELETE FROM t.messages WHERE id = 1003',
    '+ALTER TABLE t.messages DROP COLUMN price',
    "-INSERT INTO t.messages VALUES (1005, 2, 1, 'new')",
    "+INSERT INTO t.messages VALUES (1006, 1, 1, 'new')",
    '+TRUNCATE t.messages',
  ]);
  await expectRuns('SELECT sum(price) AS sum FROM t.notes WHERE room IN (1, 2) AND at BETWEEN 10 AND 20', [
    `-${insert('notes', 1001, 3, 15)}`,
    `-${insert('notes', 1002, 1, 21)}`,
    `+${insert('notes', 1003, 2, 20)}`,
  ]);
  await expectRuns('SELECT body, count(*) AS n FROM t.notes WHERE room IS NULL GROUP BY ROLLUP (body)', [
    `-${insert('notes', 1004, 3, 15)}`,
    `+${insert('notes', 1005, null, 15)}`,
  ]);
  await expectRuns('SELECT count(*) AS n FROM t.events WHERE room = 1', [
    '-INSERT INTO t.events (id, room) VALUES (1, 2)',
    '+INSERT INTO t.events (id, room) VALUES (2, 1)',
  ]);
});

test('a query with LIMIT does not rerun for rows that sort after its spare row', async () => {
  await fillTables();
  await expectRuns('SELECT id FROM t.messages WHERE room = 1 ORDER BY at DESC LIMIT 3', [
    `-${insert('messages', 1001, 1, 160)}`,
    `-${insert('messages', 1002, 2, 500)}`,
    `+${insert('messages', 1003, 1, 500)}`,
    '-DELETE FROM t.messages WHERE id = 151',
    '+DELETE FROM t.messages WHERE id IN (1003, 171, 161)',
    '+DELETE FROM t.messages WHERE id = 1001',
    `+${insert('messages', 1004, 1, null)}`,
  ]);
  await expectRuns('SELECT id FROM t.notes ORDER BY price, id LIMIT 2 OFFSET 1', [
    '-UPDATE t.notes SET price = 4.01 WHERE id = 100',
    '+UPDATE t.notes SET price = 0.5 WHERE id = 100',
  ]);
  await expectRuns('SELECT id FROM t.notes ORDER BY _seq DESC LIMIT 2', [
    '-DELETE FROM t.notes WHERE id = 5',
    '+UPDATE t.notes SET at = 0 WHERE id = 6',
  ]);
});

test('joins and subqueries rerun only for inner rows that match an outer row', async () => {
  await fillTables();
  const statements = (id: number) => [
    `-${insert('messages', id, 7, id)}`,
    `+${insert('messages', id + 1, 4, id)}`,
    '-UPDATE t.rooms SET team = 5 WHERE id = 7',
    '+UPDATE t.rooms SET team = 1 WHERE id = 7',
    `+${insert('messages', id + 2, 7, id + 2)}`,
    '+UPDATE t.rooms SET team = 2 WHERE id = 7',
    `-${insert('messages', id + 3, 7, id + 3)}`,
  ];
  await expectRuns(
    'SELECT count(*) AS n FROM t.rooms r JOIN t.messages m ON m.room = r.id WHERE r.team = 1',
    statements(1000),
  );
  await expectRuns(
    'SELECT count(*) AS n FROM t.messages WHERE room IN (SELECT id FROM t.rooms WHERE team = 1)',
    statements(2000),
  );
  await expectRuns(
    `SELECT id, (SELECT body FROM t.messages WHERE room = r.id ORDER BY at DESC LIMIT 1) AS last
    FROM t.rooms r WHERE team = 1`,
    [...statements(3000), "-UPDATE t.messages SET body = 'old' WHERE id = 14"],
  );
});

test("a query under a policy reruns only for the user's rooms and memberships", async () => {
  await fillTables();
  await expectRuns('SELECT count(*) AS n FROM t.secrets', [
    `-${insert('secrets', 1001, 3, 1)}`,
    "-INSERT INTO t.members VALUES ('ben', 4)",
    `+${insert('secrets', 1002, 2, 1)}`,
    "+INSERT INTO t.members VALUES ('amy', 3)",
    `+${insert('secrets', 1003, 3, 1)}`,
    "+DELETE FROM t.members WHERE user_id = 'amy' AND room = 2",
    `-${insert('secrets', 1004, 2, 1)}`,
  ]);
});

test('a NOW() bound in the read set does not hide a row that is committed later', async () => {
  await createTables(root);
  const watcher = await Watcher.open(amy, ['SELECT count(*) AS n FROM t.events WHERE made <= NOW()']);
  for (let id = 0; id < 3; id++) {
    await amy.ok(`INSERT INTO t.events (id) VALUES (${id})`);
    await watcher.check('an insert');
  }
  await watcher.socket.close();
});

test('a commit during a reevaluation is not missed if only that reevaluation reads its rows', async () => {
  await fillTables();
  const slow = 'length(repeat(body, 50000)) > 0';
  const watcher = await Watcher.open(amy, [`SELECT count(*) AS n FROM t.secrets WHERE ${slow}`]);
  for (const room of [3, 4]) {
    await root.ok(`INSERT INTO t.members VALUES ('amy', ${room})`);
    await root.ok(insert('secrets', 1000 + room, room, 1));
    await watcher.check(`joining room ${room}`);
  }
  await watcher.socket.close();
});

// ---- random commits ----

function randomQueries(r: Random): string[] {
  const room = () => r.int(6);
  const order = () =>
    `${r.pick(['at', 'price', 'body', 'room', '_seq', 'id'])} ${r.pick(['ASC', 'DESC'])} ` +
    r.pick(['', 'NULLS FIRST', 'NULLS LAST']);
  const where = (of = '') =>
    r.pick([
      `${of}room = ${room()}`,
      `${of}room IN (${room()}, ${room()})`,
      `${of}room = ${room()} AND ${of}at >= ${r.int(20)}`,
      `${of}room IS NULL`,
      `${of}at < ${r.int(20)}.5`,
      `(${of}at, ${of}id) > (${r.int(20)}, ${r.int(40)})`,
      `${of}price BETWEEN 1.255 AND ${r.int(10)}`,
      `${of}body > 'message 0${r.int(9)}'`,
      `(${of}room = ${room()} OR ${of}at = ${r.int(20)})`,
      `${of}id = ${r.int(40)}`,
      'true',
    ]);
  return ['messages', 'secrets', 'notes']
    .map((name) => `t.${name}`)
    .flatMap((t) => [
      `SELECT id, at FROM ${t} WHERE ${where()} ORDER BY ${order()}, id LIMIT ${r.range(1, 4)} OFFSET ${r.int(2)}`,
      `SELECT id, body FROM ${t} ORDER BY ${order()}, id DESC LIMIT 3`,
      `SELECT ${r.pick(['count(*)', 'min(at)', 'max(at)', 'max(id)', 'sum(price)'])} AS x FROM ${t} WHERE ${where()}`,
      `SELECT room, count(*) AS n FROM ${t} WHERE ${where()} GROUP BY room ORDER BY room LIMIT 2`,
      `SELECT DISTINCT room FROM ${t} WHERE ${where()} ORDER BY room DESC LIMIT 2`,
      `SELECT id, count(*) OVER () AS n FROM ${t} WHERE ${where()} ORDER BY id LIMIT 2`,
      `SELECT m.id, r.team FROM t.rooms r JOIN ${t} m ON m.room = r.id WHERE r.team = ${r.int(3)}
       ORDER BY m.${order()}, m.id LIMIT 3`,
      `SELECT r.id, m.at FROM t.rooms r LEFT JOIN ${t} m ON m.room = r.id AND ${where('m.')}
       ORDER BY m.at ${r.pick(['ASC', 'DESC'])}, r.id LIMIT 3`,
      `SELECT r.id, (SELECT m.id FROM ${t} m WHERE m.room = r.id ORDER BY m.${order()}, m.id LIMIT 1) AS last
       FROM t.rooms r WHERE r.team = ${r.int(3)}`,
      `SELECT id FROM t.rooms r WHERE ${r.pick(['', 'NOT'])} EXISTS (SELECT FROM ${t} WHERE room = r.id AND ${where()})`,
      `SELECT count(*) AS n FROM ${t} WHERE room ${r.pick(['', 'NOT'])} IN (SELECT id FROM t.rooms WHERE team = 1)`,
      `SELECT a.id, b.id AS other FROM ${t} a JOIN ${t} b ON b.at = a.at WHERE a.room = ${room()} ORDER BY 1, 2 LIMIT 4`,
      `SELECT x.id FROM (SELECT id, at FROM ${t} ORDER BY ${order()}, id LIMIT 5) x WHERE x.at > 5`,
      `SELECT id FROM ${t} WHERE ${where()} UNION SELECT id FROM t.events WHERE room = ${room()}`,
    ]);
}

function randomWrite(r: Random, table = r.pick(['messages', 'secrets', 'notes'])): string {
  const orNull = (value: string | number) => (r.chance(0.1) ? 'NULL' : value);
  const values = {
    room: orNull(r.int(6)),
    at: orNull(r.int(20)),
    price: orNull(r.int(1000) / 100),
    body: orNull(`'${r.pick(['m', 'message 0'])}${r.int(10)}'`),
  };
  const [column, value] = r.pick(Object.entries(values));
  const id = r.int(40);
  const put = `INSERT INTO t.${table} VALUES (${id}, ${Object.values(values).join(', ')}) ON CONFLICT DO NOTHING`;
  const change = `UPDATE t.${table} SET ${column} = ${value} WHERE id = ${id}`;
  return r.pick([
    put,
    put,
    put,
    put,
    change,
    change,
    change,
    `DELETE FROM t.${table} WHERE id = ${id}`,
    `UPDATE t.${table} SET at = at + 1 WHERE room = ${r.int(6)}`,
    `BEGIN; ${put}; ${change}; UPDATE t.${table} SET room = ${r.int(6)} WHERE id = ${id}; COMMIT`,
    `INSERT INTO t.rooms VALUES (${r.int(6)}, ${r.int(3)}) ON CONFLICT (id) DO UPDATE SET team = EXCLUDED.team`,
    `DELETE FROM t.rooms WHERE id = ${r.int(12)}`,
    `INSERT INTO t.members VALUES ('amy', ${r.int(6)}) ON CONFLICT DO NOTHING`,
    `DELETE FROM t.members WHERE room = ${r.int(8)}`,
    `INSERT INTO t.events (id, room) VALUES (${id}, ${r.int(6)})`,
  ]);
}

async function playRounds(r: Random, admin: Client, user: Client, rounds: number): Promise<void> {
  const write = async (sql: string) => {
    const reply = await writerOf(sql, user, admin).sql(sql);
    assert.ok(!reply.error || reply.error.retryable, JSON.stringify(reply));
  };
  await createTables(admin);
  // Inserts enough rows for the partition to be served from the partition cache.
  await user.ok("INSERT INTO t.notes SELECT i, 6 + i % 2, 10, 5, 'm5' FROM generate_series(100, 300) AS g(i)");
  for (let i = 0; i < 150; i++) {
    await write(randomWrite(r));
  }
  await admin.ok('STORAGE FLUSH TABLE t.messages');
  const watcher = await Watcher.open(user, randomQueries(r));
  for (let round = 0; round < rounds; round++) {
    const writes = Array.from({ length: r.range(1, 4) }, () => randomWrite(r));
    await Promise.all(writes.map(write));
    await watcher.check(writes.join('\n'));
  }
  await watcher.socket.close();
}

test('every live result matches a SELECT after random commits', { list: 'test-long' }, async () => {
  const r = seeded('live reads');
  for (let world = 0; world < scaled(1); world++) {
    await playRounds(r, root, amy, 40);
  }
});

test('every live result matches a SELECT on a follower that uses random access paths', {
  list: 'test-long',
}, async () => {
  const r = seeded('live reads at a follower');
  const more = { 'storage.durability': 'sync', 'execution.random_ways': r.range(1, 1000) };
  const nodes = await startCluster({ config: { ...config, ...more } });
  try {
    const leader = await findLeader(nodes);
    const { token, user } = await leader.createUser('amy');
    const follower = nodes.find((node) => node !== leader)!;
    const reader = new Client(
      () => follower.url,
      () => token,
      user,
    );
    await playRounds(r, leader.root(), reader, scaled(15));
  } finally {
    await Promise.all(nodes.map((node) => node.stop()));
  }
});
