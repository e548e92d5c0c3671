// Tests that requests about one user, pages of system tables and monitoring do the same work for 200 and 2,000 users.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { populate, populationConfig, storeWorkOf, type Work } from '../lib/population.js';
import { Server } from '../lib/server.js';
import { authOk, bearer, clientOf, type Session } from '../lib/signup.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({ config: populationConfig });
  root = server.root();
  await root.ok("CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  await server.createUser('ann');
  await root.ok("ALTER USER 'ann' SET EMAIL 'ann@example.org'");
});
after(async () => await server.stop());

const addUsers = (count: number) => populate(server, count, (client) => client.ok('INSERT INTO notes VALUES (1), (2)'));
const sessionId = ({ access_token: token }: Session) =>
  JSON.parse(Buffer.from(token.split('.')[1], 'base64url').toString()).sid;

const statements = [
  ...['users', 'sessions', 'tokens', 'quotas', 'erasures', 'user_stats', 'live', 'exports'].map(
    (table) => `SELECT * FROM system.${table} WHERE user_id = ':id'`,
  ),
  "SELECT * FROM system.manifest WHERE scope = ':id'",
  "SELECT * FROM system.users WHERE user_id LIKE ':id%'",
  "SELECT * FROM system.users WHERE email = 'ann@example.org'",
  "SELECT * FROM system.users WHERE email ILIKE 'AN%' LIMIT 101",
  "SELECT email FROM system.users WHERE user_id = ':id' UNION SELECT email FROM system.users WHERE email ILIKE 'a%'",
  "SELECT * FROM system.users WHERE user_id >= '2' ORDER BY user_id LIMIT 50",
  'SELECT * FROM system.sessions ORDER BY user_id LIMIT 50',
  ...['stats', 'problems', 'cluster'].map((table) => `SELECT * FROM system.${table}`),
  "KILL SESSION ':session' FOR USER ':id'",
  "DROP USER ':id'",
];
const requests: Record<string, (session: Session) => Promise<unknown>> = {
  ...Object.fromEntries(
    statements.map((sql) => [
      sql,
      (one: Session) => root.ok(sql.replace(':id', one.user.id).replace(':session', sessionId(one))),
    ]),
  ),
  'sessions of a page': (one) =>
    root.ok('SELECT user_id, count(*) FROM system.sessions WHERE user_id = ANY($1) GROUP BY user_id', [
      [one.user.id, 'ann'],
    ]),
  'sessions of subscribers': (one) =>
    root.ok(
      `SELECT * FROM (VALUES ('x')) AS l(id)
    LEFT JOIN (SELECT * FROM system.sessions WHERE user_id = ANY($1)) AS s ON s.session_id = l.id`,
      [[one.user.id]],
    ),
  read: (one) => clientOf(server, one).ok('SELECT * FROM notes ORDER BY _seq DESC LIMIT 50'),
  insert: (one) => clientOf(server, one).ok('INSERT INTO notes VALUES (3)'),
  signup: () => authOk(server, 'anonymous'),
  'a change of administrators': () => root.all("ALTER USER 'ann' SET ROLE dba; ALTER USER 'ann' SET ROLE user"),
  logout: (one) => authOk(server, 'logout', {}, bearer(one.access_token)),
  status: async () => await (await fetch(`${server.url}/v1/api/auth/status`)).text(),
  metrics: () => scrape(server.url),
};

/** Returns the least work of each request among several users, which excludes the work of concurrent timers. */
async function measure(users: Session[]): Promise<Map<string, Work>> {
  const least = new Map<string, Work>();
  for (const [name, request] of Object.entries(requests)) {
    const runs: Work[] = [];
    for (const user of users.splice(-5)) {
      await clientOf(server, user).ok('SELECT 1'); // caches the token
      runs.push(await storeWorkOf(server, () => request(user)));
    }
    const min = (field: keyof Work) => Math.min(...runs.map((run) => run[field]));
    least.set(name, { keys: min('keys'), commits: min('commits') });
  }
  return least;
}

test('requests visit the same keys and need the same commits for 200 and 2,000 users', {
  singleGroup: 'server internals',
}, async () => {
  const few = await measure(await addUsers(200));
  const many = await measure(await addUsers(1800));
  for (const [name, { keys, commits }] of many) {
    assert.equal(commits, few.get(name)!.commits, name);
    // A page may step over the records of the five sessions that DROP USER has ended.
    assert.ok(Math.abs(keys - few.get(name)!.keys) <= 10, `${name}: ${few.get(name)!.keys} and ${keys} keys`);
  }
});

test("a logout does not check other users' connections", async () => {
  const users = await addUsers(300);
  const sockets = await Promise.all(users.map((one) => Socket.open(clientOf(server, one))));
  const keys: number[] = [];
  for (const i of [0, 1]) {
    keys.push(
      (
        await storeWorkOf(server, async () => {
          await requests.logout(users[i]);
          assert.equal((await sockets[i].waitClosed()).code, 1008);
        })
      ).keys,
    );
  }
  assert.ok(Math.min(...keys) < 150, `${keys} keys`);
  await Promise.all(sockets.map((socket) => socket.close()));
});

test('system.table_stats samples more than 2,000 users, and system.user_stats does not', {
  singleGroup: 'server internals',
}, async () => {
  const [stats] = await root.objects("SELECT * FROM system.table_stats WHERE table_name = 'notes'");
  assert.equal(stats.is_estimate, true);
  assert.ok(Math.abs(Number(stats.partitions) - 2300) < 25, `${stats.partitions} partitions`);
  assert.ok(Math.abs(Number(stats.rows) - 4610) < 60, `${stats.rows} rows`);
  assert.equal(await root.value('SELECT count(*) FROM system.user_stats'), '2300');
});

test('the sample of system.table_stats does not grow with the number of users', {
  singleGroup: 'server internals',
}, async () => {
  const sample = async () => {
    await server.restart(); // empties the cache
    root = server.root();
    return (await storeWorkOf(server, () => root.ok('SELECT * FROM system.table_stats'))).keys;
  };
  const few = await sample();
  await addUsers(1000);
  const many = await sample();
  assert.ok(many < few + 500, `${few} and ${many} keys`);
});

test('LIMIT ends the scans of partitions and roles', { singleGroup: 'server internals' }, async () => {
  await root.ok("CREATE TABLE old (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  await populate(server, 60, (client) => client.ok('INSERT INTO old VALUES (1)'));
  await flush(root, 'default.old');
  await addUsers(3000); // DuckDB reads up to two chunks of 2,048 rows
  const keys = async (sql: string) => (await storeWorkOf(server, () => root.ok(sql))).keys;
  const leastKeys = async (sql: string) => Math.min(await keys(sql), await keys(sql));
  for (const select of [
    'SELECT * FROM system.user_stats #',
    'SELECT * FROM system.manifest #',
    'SELECT rolname FROM pg_roles #',
    'SELECT user_id, sum(rows) FROM (SELECT * FROM system.user_stats #) AS s GROUP BY 1 ORDER BY 2 DESC',
  ]) {
    const [some, all] = [await leastKeys(select.replace('#', 'LIMIT 2')), await leastKeys(select.replace('#', ''))];
    assert.ok(some < all * 0.75, `${select}: ${some} and ${all} keys`);
  }
  assert.equal(await root.value('SELECT count(*) FROM system.manifest'), '60');
  assert.equal(await root.value("SELECT count(*) FROM system.user_stats WHERE table_name = 'old' AND rows = 1"), '60');
  assert.equal(
    await root.value('SELECT count(*) FROM pg_roles WHERE rolcanlogin AND pg_get_userbyid(oid) = rolname'),
    await root.value('SELECT count(*) FROM system.users WHERE deleted_at IS NULL'),
  );
});
