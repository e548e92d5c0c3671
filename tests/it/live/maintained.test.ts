// Tests the live queries whose results are updated from the changed rows, or shared among the users that a policy
// admits. The test server also compares each such update with a complete run.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { Client } from '../lib/http.js';
import { eventually, scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';

const config = {
  'live.reevaluate_min_interval_ms': 1,
  'rate_limit.max_subscriptions_per_user': 0,
  'rate_limit.max_queries_per_sec': 0,
};
const NAMES = ['amy', 'ben', 'cat'];
let server: Server;
let root: Client;
let users: Client[];
before(async () => {
  server = await Server.start({ config: { ...config, 'execution.writers': 3, 'server.workers': 4 } });
  root = server.root();
  users = await Promise.all(NAMES.map((name) => server.createUser(name)));
});
after(() => server.stop());

async function createChat(admin: Client): Promise<void> {
  const mine = 'SELECT room FROM c.members WHERE user_id = CURRENT_USER()';
  await admin.all(`DROP NAMESPACE IF EXISTS c CASCADE; CREATE NAMESPACE c;
    CREATE TABLE c.people (id INT PRIMARY KEY, name TEXT, visits INT);
    CREATE TABLE c.rooms (id INT PRIMARY KEY, owner TEXT, at INT);
    CREATE TABLE c.members (user_id TEXT, room INT, seen INT, PRIMARY KEY (user_id, room));
    CREATE TABLE c.messages (id INT PRIMARY KEY, room INT, sender INT, at INT, price DECIMAL(8, 2), body TEXT);
    CREATE TABLE c.reactions (message INT, emoji INT, PRIMARY KEY (message, emoji));
    CREATE USER TABLE c.marks (room INT PRIMARY KEY, seen INT);
    CREATE INDEX ON c.messages (room, id);
    CREATE POLICY see ON c.people FOR SELECT USING (TRUE);
    CREATE POLICY see ON c.members FOR SELECT USING (room IN (${mine}));
    CREATE POLICY see ON c.rooms FOR SELECT USING (owner = CURRENT_USER() OR id IN (${mine}));
    CREATE POLICY see ON c.messages FOR SELECT USING (room IN (${mine}));
    CREATE POLICY see ON c.reactions FOR SELECT USING (EXISTS (SELECT FROM c.messages m WHERE m.id = message));
    INSERT INTO c.people SELECT i, 'name ' || i, 0 FROM generate_series(0, 5) i;
    INSERT INTO c.rooms SELECT i, 'nobody', i FROM generate_series(0, 4) i;
    INSERT INTO c.members SELECT u, r, 0 FROM unnest(ARRAY['amy', 'ben', 'cat']) u, generate_series(0, 2) r;
    INSERT INTO c.messages SELECT i, i % 5, i % 6, i % 20, i, 'old' FROM generate_series(1, 300) i`);
}

const post = (id: number, room: number, body = 'new') =>
  `INSERT INTO c.messages VALUES (${id}, ${room}, 1, 1, 1, '${body}')`;
const NEWEST = 'SELECT id, body FROM c.messages WHERE room = 1 ORDER BY id DESC LIMIT 5';
const INBOX = `SELECT r.id, last.id AS latest, last.body,
    (SELECT count(*) FROM c.messages WHERE room = r.id AND id > m.seen) AS unread
  FROM c.members m JOIN c.rooms r ON r.id = m.room
  LEFT JOIN LATERAL (SELECT id, body FROM c.messages WHERE room = r.id ORDER BY id DESC LIMIT 1) last ON TRUE
  WHERE m.user_id = CURRENT_USER() ORDER BY latest DESC NULLS LAST, r.id LIMIT 2`;

/** Returns some columns of system.live for each of a watcher's queries. */
async function statusOf(watcher: Watcher, columns: string): Promise<unknown[][]> {
  const rows = await root.rows(`SELECT subscription_id, ${columns} FROM system.live`);
  return watcher.copies.map(({ id }) => rows.find((row) => row[0] === id)!.slice(1));
}

test("a chat's queries never run completely for a message, an edit, a deletion or a read mark", async () => {
  await createChat(root);
  const expected: Record<string, [string, boolean]> = {
    [NEWEST]: ['rows', true],
    [`SELECT * FROM (${NEWEST}) x ORDER BY id`]: ['rows', true],
    'SELECT id FROM c.messages ORDER BY id DESC LIMIT 5 OFFSET 2': ['rows', false],
    [`SELECT m.id, p.name FROM c.people p JOIN c.messages m ON p.id = m.sender WHERE room = 1
      ORDER BY m.id DESC LIMIT 5`]: ['join', true],
    [`SELECT x.room, count(*) AS n FROM c.members m JOIN c.messages x ON x.room = m.room AND x.id > m.seen
      WHERE m.user_id = CURRENT_USER() GROUP BY x.room`]: ['join', false],
    [INBOX]: ['join', false],
    'SELECT count(*) AS n, sum(price) AS total FROM c.messages WHERE room = 1': ['aggregate', true],
    'SELECT sender, count(*) AS n FROM c.messages GROUP BY sender HAVING count(*) > 1': ['aggregate', false],
  };
  const watcher = await Watcher.open(users[0], Object.keys(expected));
  for (let id = 1000; id < 1045; id++) await root.ok(post(id, 1));
  for (const write of [
    "UPDATE c.messages SET body = 'edited', price = NULL WHERE id = 1044",
    'DELETE FROM c.messages WHERE id > 1040',
    'UPDATE c.members SET seen = 1010 WHERE TRUE',
    "UPDATE c.people SET name = 'renamed' WHERE TRUE",
    post(2000, 2),
  ]) {
    await root.ok(write);
    await watcher.check(write);
  }
  assert.deepEqual(
    await statusOf(watcher, 'maintenance, shared, complete_runs, fallback_reason'),
    Object.values(expected).map((status) => [...status, '1', null]),
  );
  await watcher.socket.close();
});

test('a row that returns to a page is evaluated again without a complete run', async () => {
  await createChat(root);
  const join = `SELECT x.id, x.body, p.name, (SELECT count(*) FROM c.people WHERE id <= x.sender) AS n
    FROM c.messages x LEFT JOIN c.people p ON p.id = x.sender WHERE room = 1 ORDER BY x.id DESC LIMIT 5`;
  const watcher = await Watcher.open(users[0], [join, `${join} OFFSET 2`]);
  for (const write of [
    `${post(1000, 1)}; ${post(1001, 1)}; ${post(1002, 1)}`,
    'DELETE FROM c.messages WHERE id > 1000',
    `${post(1003, 1)}; ${post(1004, 1)}`,
    'BEGIN; DELETE FROM c.messages WHERE id >= 1000; DELETE FROM c.people WHERE id = 5; COMMIT',
  ]) {
    await root.all(write);
    await watcher.check(write);
  }
  assert.deepEqual((await statusOf(watcher, 'complete_runs')).flat(), ['1', '1']);
  await watcher.socket.close();
});

test('a stored outer row retains values of every representation', async () => {
  await createChat(root);
  await root.all(`CREATE TABLE c.kinds (id SMALLINT PRIMARY KEY, b BOOLEAN, f REAL, d DOUBLE PRECISION, n DECIMAL(38, 2),
      i INTERVAL, t TEXT, x BYTEA, u UUID, a INT[], j JSONB, v VECTOR(3));
    INSERT INTO c.kinds VALUES (1, TRUE, 1.5, -2.5, -123456789012345678901234567890.25, '1 month 2 days 3 seconds', '',
      'abcdefghi', gen_random_uuid(), '{1,NULL}', '{"a": 1}', '[1,2,3]');
    INSERT INTO c.kinds (id) VALUES (2)`);
  const watcher = await Watcher.open(root, [
    'SELECT id, b, f, d, n, i, t, x, u, a, j, v, (SELECT name FROM c.people WHERE id = k.id) FROM c.kinds k',
  ]);
  await root.ok("UPDATE c.people SET name = 'renamed' WHERE TRUE");
  await watcher.check('an update');
  assert.deepEqual(await statusOf(watcher, 'maintenance, complete_runs'), [['join', '1']]);
  await watcher.socket.close();
});

test('all outer rows depend on the reads of the state that they share', async () => {
  await createChat(root);
  await root.all(`CREATE TABLE c.muted (room INT PRIMARY KEY, level INT); INSERT INTO c.muted VALUES (2, 1);
    CREATE POLICY see ON c.muted FOR SELECT USING (TRUE);
    CREATE FUNCTION c.is_open(id INT) RETURNS BOOLEAN LANGUAGE plpgsql STABLE AS
      'BEGIN RETURN NOT EXISTS (SELECT FROM c.muted WHERE room = id); END';
    CREATE TABLE c.lookups (id INT PRIMARY KEY); CREATE TABLE c.calls (id INT PRIMARY KEY);
    CREATE POLICY see ON c.lookups FOR SELECT USING (NOT EXISTS (SELECT FROM c.muted WHERE room = id));
    CREATE POLICY see ON c.calls FOR SELECT USING (c.is_open(id));
    INSERT INTO c.lookups SELECT id FROM c.rooms; INSERT INTO c.calls SELECT id FROM c.rooms`);
  const open = 'NOT EXISTS (SELECT FROM c.muted WHERE room = r.id)';
  const count = '(SELECT count(*) FROM c.muted WHERE room = r.id)';
  const newest = (from: string, output = 'r.id') =>
    `SELECT x.id, ${output} AS value FROM c.messages x ${from} ORDER BY x.id DESC LIMIT 50`;
  const each = (output: string) => newest('', output);
  const queries = [
    // hashed tables, with subqueries in their conditions or keys
    newest(`JOIN c.rooms r ON r.id = x.room WHERE ${open}`),
    newest(`LEFT JOIN c.rooms r ON r.at = x.room AND ${open}`),
    newest(`LEFT JOIN c.rooms r ON r.at = x.room AND ${count} = 0`),
    newest(`LEFT JOIN c.rooms r ON r.at + ${count} = x.room AND r.id = 2`),
    newest(`LEFT JOIN c.rooms r ON r.at >= x.room AND r.at <= x.room AND ${open}`),
    each(`(SELECT r.id FROM c.rooms r WHERE r.at = x.room AND ${open})`),
    // derived tables, WITH items, set operations and lists
    newest(`LEFT JOIN (SELECT id FROM c.rooms LIMIT 9) r ON r.id = x.room AND ${open}`),
    newest(`LEFT JOIN (SELECT id FROM c.rooms r WHERE ${open} LIMIT 9) r ON r.id = x.room`),
    `WITH w AS MATERIALIZED (SELECT id FROM c.rooms)
      ${newest(`LEFT JOIN w r ON r.id = x.room AND ${open} LEFT JOIN w ON w.id = x.sender`)}`,
    newest('LEFT JOIN (SELECT id FROM c.rooms EXCEPT SELECT room FROM c.muted) r ON r.id = x.room'),
    newest(`LEFT JOIN generate_series(0, 4) r (id) ON r.id = x.room AND ${open}`),
    newest('LEFT JOIN unnest(ARRAY(SELECT room FROM c.muted)) r (id) ON r.id = x.room'),
    // cached results of subqueries
    each('(SELECT count(*) FROM c.muted)'),
    each(`x.room IN (SELECT id FROM c.rooms r WHERE ${open})`),
    each('x.room > ALL (SELECT room FROM c.muted)'),
    each('(SELECT level FROM c.muted WHERE room = x.id / 100)'),
    // the lookups, sets and functions of policies
    newest('LEFT JOIN c.lookups r ON r.id = x.room'),
    newest('LEFT JOIN c.calls r ON r.id = x.room'),
  ];
  const watcher = await Watcher.open(users[0], queries);
  for (const write of [
    'DELETE FROM c.muted WHERE room = 2',
    'INSERT INTO c.muted VALUES (1, 1), (2, 2)',
    post(1000, 1),
    'DELETE FROM c.muted WHERE room = 1',
    'UPDATE c.muted SET room = 0 WHERE room = 2',
    'DELETE FROM c.muted WHERE room = 0',
  ]) {
    await root.ok(write);
    await watcher.check(write);
  }
  assert.deepEqual((await statusOf(watcher, 'maintenance')).flat(), Array(queries.length).fill('join'));
  await watcher.socket.close();
});

test('system.live explains complete runs, and an error outside the result does not end a subscription', async () => {
  await createChat(root);
  const expected = {
    'SELECT id, rank() OVER (ORDER BY at) AS n FROM c.messages': 'has a window function',
    'SELECT avg(at) AS mean FROM c.messages': 'has groups or aggregates that cannot be adjusted',
    "SELECT count(*) AS n FROM c.messages WHERE now() > '2000-01-01'": 'reads the clock',
    'SELECT id, 10 / (id - 291) AS n FROM c.messages WHERE room = 1 ORDER BY id DESC LIMIT 1':
      'fails on a row outside the result',
    'SELECT id, repeat(body, 100000) AS long FROM c.messages ORDER BY id LIMIT 1 OFFSET 100': 'needs too much memory',
  };
  const watcher = await Watcher.open(users[0], Object.keys(expected));
  await root.ok(post(1000, 1));
  await watcher.check('an insert');
  assert.deepEqual(
    await statusOf(watcher, 'maintenance, fallback_reason'),
    Object.values(expected).map((reason) => ['complete', reason]),
  );
  await watcher.socket.close();
});

test("maintained state counts toward its user's memory, and only toward that user's", async (t) => {
  const small = await Server.start({ config: { ...config, 'limits.user_memory_bytes': 16 << 20 } });
  t.after(() => small.stop());
  const admin = small.root();
  await createChat(admin);
  // Each result has one row, but its state includes the 5 MB before the offset.
  const page = (i: number) => `SELECT id, repeat(body, 17000) AS long FROM c.messages ORDER BY id LIMIT 1 OFFSET ${i}`;
  const amy = await Watcher.open(await small.createUser('amy'), [100, 101, 102, 103, 104, 105].map(page));
  const ben = await Watcher.open(await small.createUser('ben'), [page(100)]);
  await admin.ok(post(0, 1));
  await Promise.all([amy.check('an insert'), ben.check('an insert')]);

  const reasons = async (user: string) =>
    (await admin.rows('SELECT fallback_reason FROM system.live WHERE user_id = $1', [user])).flat();
  const fallbacks = (await reasons('amy')).filter((reason) => reason === 'exceeds the memory budget').length;
  assert.equal(fallbacks, 5, 'the state leaves half of the memory to statements');
  assert.deepEqual(await reasons('ben'), [null]);

  // Maintenance resumes without a change to the rows, and the problem ends with the last query that lacks memory.
  const overBudget = "SELECT message FROM system.problems WHERE problem = 'live_over_budget'";
  const problems = async () => (await Promise.all(small.nodes.map((node) => node.root().rows(overBudget)))).flat();
  assert.match(String(await problems()), /^5 live queries run completely/);
  const ids = await admin.rows(
    "SELECT live_id FROM system.live WHERE user_id = 'amy' ORDER BY fallback_reason NULLS FIRST",
  );
  await admin.ok(`KILL LIVE QUERY '${ids[0][0]}'`);
  await eventually(async () => assert.match(String(await problems()), /^4 live queries/));
  assert.equal((await reasons('amy')).filter((reason) => reason === null).length, 1);
  await amy.socket.close();
  await eventually(async () => assert.deepEqual(await problems(), []));

  // Each of these needs about 120 KB, so all of them fit into 8 MB only if they are charged about that much.
  const lists = Array.from(
    { length: 48 },
    (_, i) => `SELECT x.id, repeat(x.body, 500) AS long, p.name, ${i} AS n FROM c.messages x
      LEFT JOIN c.people p ON p.id = x.sender WHERE room = 1 ORDER BY x.id DESC LIMIT 50`,
  );
  await (await Watcher.open(await small.createUser('cat'), lists)).check('subscribing');
  assert.deepEqual(await reasons('cat'), Array(48).fill(null));
});

test('a shared result stays maintained although its first subscriber has no memory left', async (t) => {
  const small = await Server.start({
    config: { ...config, 'limits.user_memory_bytes': 16 << 20, 'server.workers': 4 },
  });
  t.after(() => small.stop());
  const admin = small.root();
  await createChat(admin);
  const page = (i: number) =>
    `SELECT id, repeat(body, 30000) AS long FROM c.messages WHERE room = 1 ORDER BY id LIMIT 1 OFFSET ${i}`;
  const states = (user: string) =>
    admin.rows('SELECT shared, fallback_reason FROM system.live WHERE user_id = $1 AND query = $2', [user, page(50)]);
  const amy = await small.createUser('amy');
  await (await Watcher.open(amy, [page(51)])).check('subscribing');
  await (await Watcher.open(amy, [page(50)])).check('subscribing');
  assert.deepEqual(await states('amy'), [[true, 'exceeds the memory budget']]);

  const ben = await Watcher.open(await small.createUser('ben'), [page(50)]);
  await eventually(async () => assert.deepEqual(await states('ben'), [[true, null]]));
  await admin.ok(post(0, 1));
  await ben.check('an insert');
});

test('a member receives nothing from a shared result after the commit that removes the member', async () => {
  for (const [removed, name] of NAMES.entries()) {
    await createChat(root);
    const watchers: Watcher[] = [];
    for (const user of users) watchers.push(await Watcher.open(user, [NEWEST]));
    const status = (await Promise.all(watchers.map((w) => statusOf(w, 'node_id, complete_runs')))).flat();
    const joined = status.filter(([node], i) => status.findIndex(([other]) => other === node) < i);
    assert.equal(joined.at(-1)![1], '0', 'it has joined an existing result on its server');
    await root.all(`${post(1000, 1)}; BEGIN; ${post(1001, 1, 'secret')};
      DELETE FROM c.members WHERE user_id = '${name}'; COMMIT; ${post(1002, 1, 'secret')}`);
    watchers.push(await Watcher.open(users[removed], [NEWEST]));
    for (const [i, watcher] of watchers.entries()) {
      await watcher.check(`removing ${name}`);
      assert.equal(JSON.stringify(watcher.socket.messages).includes('secret'), i !== removed && i < users.length);
      assert.equal(watcher.copies[0].resyncs, 0);
    }
    await root.ok(`INSERT INTO c.members VALUES ('${name}', 1)`);
    for (const watcher of watchers) await watcher.check(`adding ${name}`);
    await Promise.all(watchers.map(({ socket }) => socket.close()));
  }
});

test("an outsider's subscriptions cause no run of the members' result", async () => {
  await createChat(root);
  await root.ok("DELETE FROM c.members WHERE user_id = 'cat'");
  const member = await Watcher.open(users[0], [NEWEST]);
  await member.check('subscribing');
  const runs = await statusOf(member, 'runs');
  const outsider = await Watcher.open(users[2], [NEWEST, NEWEST]);
  await outsider.check('subscribing');
  assert.deepEqual(await statusOf(member, 'runs'), runs);
  await Promise.all([member.socket.close(), outsider.socket.close()]);
});

test('a removed member of a large shared result receives only deletions', async () => {
  await createChat(root);
  await root.ok("UPDATE c.messages SET body = repeat('x', 60000) WHERE room = 1 AND id > 270");
  const watchers = await Promise.all(users.map((user) => Watcher.open(user, [NEWEST])));
  await root.ok("DELETE FROM c.members WHERE user_id = 'cat'");
  for (const watcher of watchers) await watcher.check('a removal');
  assert.deepEqual(
    watchers.map(({ copies }) => copies[0].resyncs),
    [0, 0, 0],
  );
  await Promise.all(watchers.map(({ socket }) => socket.close()));
});

test('large values in a change cost about as much as a complete run', { list: 'test-long' }, async () => {
  await createChat(root);
  await root.ok("INSERT INTO c.messages SELECT i, i, 1, 1, 1, 'old' FROM generate_series(1000, 20000) i");
  await root.ok("INSERT INTO c.rooms SELECT i, 'nobody', i FROM generate_series(1000, 8000) i");
  const lookups = [...'abcd'].map(
    (body) => `(SELECT id FROM c.messages WHERE room = r.id AND body = '${body}') ${body}`,
  );
  const watcher = await Watcher.open(root, [`SELECT id, ${lookups} FROM c.rooms r`]);
  await watcher.check('subscribing');
  const first = Number(await statusOf(watcher, 'run_us'));
  await root.ok(`INSERT INTO c.messages SELECT -i, 1000, 1, 1, 1, repeat('a', least(i - 1, 1) * 900000 + 1)
    FROM generate_series(1, 4) i`);
  await watcher.check('large values');
  const total = Number(await statusOf(watcher, 'run_us'));
  assert.ok(total < 10 * first, `${total} µs in total, and ${first} µs for the first run`);
  await watcher.socket.close();
});

test('a result that depends on its caller is not shared, also after a policy has changed', async () => {
  await createChat(root);
  await root.all(`CREATE FUNCTION c.me() RETURNS TEXT LANGUAGE sql STABLE AS 'SELECT current_user_id()';
    CREATE VIEW c.signed WITH (security_invoker) AS SELECT *, CURRENT_USER() AS who FROM c.messages`);
  await users[0].ok('INSERT INTO c.marks VALUES (1, 7)');
  const values = [
    'CURRENT_USER()',
    "auth.jwt() ->> 'sub'",
    'c.me()',
    '(SELECT seen FROM c.marks)',
    '(SELECT count(*) FROM c.rooms)',
    '(SELECT max(who) FROM c.signed WHERE room = 1)',
  ];
  const queries = [NEWEST, ...values.map((value) => NEWEST.replace('body', `${value} AS x`))];
  const watchers = await Promise.all(users.map((user) => Watcher.open(user, queries)));
  assert.deepEqual((await statusOf(watchers[1], 'shared')).flat(), [true, ...values.map(() => false)]);
  await root.all(`CREATE POLICY own ON c.messages AS RESTRICTIVE FOR SELECT USING (body IN ('old', CURRENT_USER()));
    ${post(1000, 1, 'amy')}; ${post(1001, 1, 'ben')}`);
  for (const watcher of watchers) await watcher.check('a new policy');
  assert.doesNotMatch(JSON.stringify(watchers[2].socket.messages), /amy|ben/);
  await Promise.all(watchers.map(({ socket }) => socket.close()));
});

test('a subscriber sees whole transactions, also if they span writer threads', {
  singleGroup: 'wide transaction',
}, async () => {
  await createChat(root);
  await root.ok('CREATE POLICY edit ON c.people FOR UPDATE USING (TRUE)');
  await users[0].ok('INSERT INTO c.marks SELECT i, 0 FROM generate_series(0, 5) i');
  const sql = 'SELECT (SELECT sum(visits) FROM c.people) + (SELECT sum(seen) FROM c.marks) AS total';
  const watcher = await Watcher.open(users[0], [sql]);
  const transfer = async (id: number) => {
    for (let i = 0; i < scaled(60); i++) {
      await users[0].all(`BEGIN; UPDATE c.people SET visits = visits + 1 WHERE id = ${id};
        UPDATE c.marks SET seen = seen - 1 WHERE room = ${id}; COMMIT`);
    }
  };
  await Promise.all([0, 1, 2, 3].map(transfer));
  await watcher.check('the transfers');
  assert.equal(watcher.copies[0].changes, 0);
  assert.deepEqual(await statusOf(watcher, 'maintenance, runs > 1'), [['aggregate', true]]);
  await watcher.socket.close();
});

// ---- random changes ----

/** Returns queries whose results do not depend on the order of tied rows, which therefore select only sort keys. */
function randomQueries(r: Random): string[] {
  const direction = () => `${r.pick(['ASC', 'DESC'])} ${r.pick(['', 'NULLS FIRST', 'NULLS LAST'])}`;
  const column = () => `x.${r.pick(['at', 'price', 'body', 'sender', 'id', '_seq'])}`;
  const key = () => `${column()} ${direction()}`;
  const limit = () => `LIMIT ${r.pick([0, 1, 2, 3, 5, 8, 30])} ${r.chance(0.3) ? `OFFSET ${r.int(4)}` : ''}`;
  const where = () =>
    r.pick([`x.room = ${r.int(3)}`, `x.room = ${r.int(4)} AND x.at > 4`, 'x.at < 9', 'x.at IS NULL', 'TRUE']);
  const join = () => r.pick(['JOIN', 'LEFT JOIN']);
  const total = () =>
    r.pick([
      'count(*)',
      'count(x.id)',
      'count(x.at)',
      'sum(x.at)',
      'sum(x.price)',
      'max(x.id)',
      'min(x.at)',
      'avg(x.at)',
      'sum(x.id) FILTER (WHERE x.at = 3)',
    ]);
  const mine = 'm.user_id = CURRENT_USER()';
  return [
    INBOX,
    NEWEST,
    `SELECT x.id, x.body FROM c.messages x WHERE ${where()} ORDER BY ${key()}, x.id ${limit()}`,
    `SELECT ${column()} AS tied FROM c.messages x WHERE ${where()} ORDER BY 1 ${direction()} ${limit()}`,
    `SELECT x.id, upper(x.body) AS loud FROM c.messages x WHERE ${where()}`,
    `SELECT x.id, p.name FROM c.messages x ${join()} c.people p ON p.id = x.sender WHERE ${where()}
      ORDER BY ${key()}, ${r.pick(['', 'p.name,'])} x.id ${limit()}`,
    `SELECT x.id, y.body, (SELECT count(*) FROM c.reactions WHERE message = x.id) AS n FROM c.messages x
      LEFT JOIN c.messages y ON y.id = x.at WHERE ${where()} ORDER BY x.id DESC ${limit()}`,
    `SELECT x.id, y.body, (SELECT max(at) FROM c.messages WHERE room = x.room AND sender = x.sender) AS n
      FROM c.messages x LEFT JOIN c.messages y ON y.id = x.at AND y.room = x.room WHERE x.room = ${r.int(3)}
      ORDER BY x.id DESC ${limit()}`,
    `SELECT x.id, (SELECT name FROM c.people WHERE id = x.sender) AS name, (SELECT max(at) FROM c.rooms) AS top
      FROM c.messages x WHERE x.room IN (SELECT id FROM c.rooms WHERE at > 1) ORDER BY ${key()}, x.id ${limit()}`,
    `SELECT x.id FROM c.messages x WHERE ${where()} AND ${r.pick(['', 'NOT'])} EXISTS
      (SELECT FROM c.people WHERE id = x.sender AND visits > 3) ORDER BY x.id DESC ${limit()}`,
    `SELECT x.id, r.owner FROM c.messages x ${join()} c.rooms r ON r.id = x.room AND ${r.pick(['', 'NOT'])} EXISTS
      (SELECT FROM c.people WHERE id = r.id AND visits > 3) ORDER BY x.id DESC ${limit()}`,
    `SELECT x.id FROM c.members m JOIN c.messages x ON x.room = m.room AND x.id > m.seen WHERE ${mine}
      ORDER BY ${key()}, x.id ${limit()}`,
    `SELECT ${r.pick(['m.room', 'x.room', 'x.sender', 'm.seen'])} AS k, ${total()} AS a, ${total()} AS b FROM c.members m
      ${join()} c.messages x ON x.room = m.room AND x.id > m.seen WHERE ${mine} GROUP BY 1`,
    `SELECT r.id, r.owner, ${total()} AS n FROM c.rooms r LEFT JOIN c.marks k ON k.room = r.id
      ${join()} c.messages x ON x.room = r.id AND x.id > coalesce(k.seen, 0) GROUP BY r.id
      ORDER BY ${r.pick(['n', 'r.at'])} ${direction()}, r.id ${limit()}`,
    `SELECT r.id, (SELECT ${total()} FROM c.messages x WHERE x.room = r.id AND x.at > r.at) AS n FROM c.rooms r
      ORDER BY r.at ${direction()}, r.id ${limit()}`,
    `SELECT DISTINCT ON (r.id) r.id, x.body FROM c.rooms r ${join()} c.messages x ON x.room = r.id ORDER BY r.id, x.id DESC`,
    `SELECT ${total()} AS a, ${total()} AS b FROM c.messages x WHERE ${where()}`,
    `SELECT ${total()} AS n FROM c.members m JOIN c.messages x ON x.room = m.room AND x.id > m.seen WHERE ${mine}`,
    `SELECT ${column()} AS k, ${total()} AS n FROM c.messages x WHERE ${where()} GROUP BY 1 HAVING count(*) > ${r.int(3)}
      ORDER BY 2, 1 ${r.pick(['', limit()])}`,
    `SELECT x.id, x.body, count(*) AS n FROM c.members m JOIN c.messages x ON x.room = m.room WHERE x.at = 3 GROUP BY x.id`,
    'SELECT emoji, count(*) AS n FROM c.reactions GROUP BY emoji',
    `SELECT y.id, p.name FROM (SELECT x.id, x.sender FROM c.messages x WHERE ${where()} ORDER BY ${key()}, x.id ${limit()}) y
      ${join()} c.people p ON p.id = y.sender ORDER BY y.id`,
  ];
}

/** Returns a function that generates writes of single rows, mostly at the newest end of the messages. */
function randomWrites(r: Random): () => string {
  let last = 300;
  return () => {
    const orNull = (value: string | number) => (r.chance(0.1) ? 'NULL' : value);
    const values = {
      room: orNull(r.int(4)),
      sender: orNull(r.int(7)),
      at: orNull(r.int(20)),
      price: orNull(r.int(99) / 4),
      body: orNull(`'b${r.int(9)}'`),
    };
    const [column, value] = r.pick(Object.entries(values));
    const order = r.pick(['id DESC', 'id DESC', 'id', 'at DESC', 'price', '_seq DESC']);
    const some = `(SELECT id FROM c.messages ORDER BY ${order} OFFSET ${r.int(10)} LIMIT 1)`;
    const member = `user_id = '${r.pick(NAMES)}' AND room = ${r.int(4)}`;
    if (r.chance(0.02)) {
      const add = `INSERT INTO c.members VALUES ('${r.pick(NAMES)}', ${r.int(4)}, 0) ON CONFLICT DO NOTHING`;
      return r.pick([
        add,
        add,
        `DELETE FROM c.members WHERE ${member}`,
        `DELETE FROM c.people WHERE id = ${r.int(7)}`,
        `UPDATE c.rooms SET owner = '${r.pick(NAMES)}' WHERE id = ${r.int(5)}`,
      ]);
    }
    if (r.chance(0.7)) {
      return r.pick([
        `INSERT INTO c.messages VALUES (${++last}, ${Object.values(values).join(', ')})`,
        `UPDATE c.messages SET ${column} = ${value} WHERE id = ${some}`,
        `DELETE FROM c.messages WHERE id = ${some}`,
      ]);
    }
    return r.pick([
      `UPDATE c.members SET seen = ${orNull(last - r.int(60))} WHERE ${member}`,
      `UPDATE c.rooms SET at = ${orNull(r.int(6))} WHERE id = ${r.int(5)}`,
      `INSERT INTO c.people VALUES (${r.int(7)}, 'n', 0) ON CONFLICT (id) DO UPDATE SET ${r.pick(['name', 'visits'])} = '${r.int(9)}'`,
      `INSERT INTO c.reactions VALUES (${last - r.int(20)}, ${r.int(3)}) ON CONFLICT DO NOTHING`,
      `EXECUTE AS USER 'amy' (INSERT INTO c.marks VALUES (${r.int(4)}, 0) ON CONFLICT (room) DO UPDATE SET seen = ${last - r.int(60)})`,
    ]);
  };
}

/** Commits 25 random writes per round from concurrent clients, and compares the results after each round. */
async function playRounds(
  r: Random,
  admin: Client,
  watchers: Watcher[],
  next: () => string,
  rounds: number,
): Promise<void> {
  const rare = [
    'STORAGE FLUSH TABLE c.messages',
    'ALTER TABLE c.messages ADD extra INT; ALTER TABLE c.messages DROP extra',
    'DROP INDEX IF EXISTS c.by_at; CREATE INDEX by_at ON c.messages (at)',
  ];
  for (let round = 0; round < rounds; round++) {
    const scripts = Array.from({ length: 5 }, () => {
      const script = Array.from({ length: 5 }, next).join(';\n');
      return r.chance(0.3) && !script.includes('EXECUTE') ? `BEGIN; ${script}; COMMIT` : script;
    });
    if (r.chance(0.1)) scripts.push(r.pick(rare));
    for (const reply of await Promise.all(scripts.map((script) => admin.sql(script)))) {
      assert.ok(!reply.error || reply.error.retryable, JSON.stringify(reply));
    }
    await watchers[round % watchers.length].check(scripts.join('\n'));
    watchers.forEach(({ socket }) => (socket.messages.length = 0));
  }
}

test('maintained results equal a new SELECT after random changes', async () => {
  const r = seeded('maintained results');
  for (let world = 0; world < scaled(1); world++) {
    await createChat(root);
    const queries = randomQueries(r);
    const watchers = await Promise.all([users[0], users[1], root].map((user) => Watcher.open(user, queries)));
    await playRounds(r, root, watchers, randomWrites(r), 40);
    await Promise.all(watchers.map(({ socket }) => socket.close()));
  }
});

test('maintained results on followers continue through a failover', { list: 'test-long' }, async () => {
  const r = seeded('maintained results in a cluster');
  const nodes = await startCluster({ config });
  const leader = await findLeader(nodes);
  const followers = nodes.filter((node) => node !== leader);
  await createChat(leader.root());
  const { token, user } = await leader.createUser('amy');
  const [queries, next] = [randomQueries(r), randomWrites(r)];
  const watchers = await Promise.all(
    followers.map((node) =>
      Watcher.open(
        new Client(
          () => node.url,
          () => token,
          user,
        ),
        queries,
      ),
    ),
  );
  await playRounds(r, leader.root(), watchers, next, 20);
  await leader.kill();
  await eventually(() => followers[0].root().ok('UPDATE c.rooms SET at = 1 WHERE id = 1'));
  await playRounds(r, followers[0].root(), watchers, next, 20);
  await Promise.all(watchers.map(({ socket }) => socket.close()));
  await Promise.all(followers.map((node) => node.stop()));
});
