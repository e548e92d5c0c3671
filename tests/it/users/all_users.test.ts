// Tests queries over all users. The reference is a SHARED table that holds what each user's own query returns.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { bind, execute, parse, PASSWORD, sync, Wire } from '../lib/wire.js';

let server: Server, root: Client;
const users = [
  'a',
  'acme',
  'acme-',
  'acme.1',
  ...Array.from({ length: 36 }, (_, i) => `${['abc', 'acme', 'zeta'][i % 3]}-${i ** 2}`),
];
const all = (sql: string) => `EXECUTE AS ALL USERS (${sql})`;
const OWNERS = 'SELECT DISTINCT _user FROM app.messages ORDER BY 1';
const COUNT = 'SELECT count(*) FROM app.messages';
const connect = () => Wire.connect(server, { user: 'token', password: server.rootToken() });
const explain = async (sql: string) => (await root.rows(all(`EXPLAIN ANALYZE ${sql}`))).join('\n');

/** Runs a statement as every nth user. */
const asEvery = (n: number, sql: string) =>
  root.all(
    users
      .filter((_, i) => i % n === 0)
      .map((user) => `EXECUTE AS USER '${user}' (${sql})`)
      .join(';'),
  );
const insert = (from: number, to: number) => `INSERT INTO app.messages (id, chat, body)
  SELECT i, i % 3, current_user || i FROM generate_series(${from}, ${to}) AS g(i)`;
async function flush(): Promise<void> {
  const job = await awaitJob(root, jobOf(await root.message('STORAGE FLUSH TABLE app.messages'))!);
  assert.equal(job.status, 'completed');
}

before(async () => {
  server = await Server.start();
  root = server.root();
  await root.all(`CREATE USER TABLE app.chats (id INT PRIMARY KEY, title TEXT UNIQUE);
    CREATE USER TABLE app.messages (id INT PRIMARY KEY, chat INT, body TEXT);
    CREATE INDEX by_chat ON app.messages (chat);
    CREATE USER TABLE app.log (line TEXT);
    CREATE SHARED TABLE copied.messages (id INT, chat INT, body TEXT, n INT, owner TEXT, PRIMARY KEY (owner, id));
    CREATE SHARED TABLE copied.chats (id INT, title TEXT, owner TEXT, PRIMARY KEY (owner, id));
    ${users.map((user) => `CREATE USER '${user}'`).join(';')}`);
  await asEvery(1, "INSERT INTO app.chats VALUES (0, 'general'), (1, current_user)");
  await asEvery(3, "INSERT INTO app.log VALUES ('x')");
  await asEvery(2, insert(1, 6));
  await asEvery(40, insert(100, 2300)); // more than one row group
  await flush();
  await root.ok('ALTER TABLE app.messages ADD COLUMN n INT DEFAULT 7');
  await asEvery(4, 'UPDATE app.messages SET n = 1 WHERE id IN (1, 2, 2200)');
  await asEvery(8, 'DELETE FROM app.messages WHERE id = 6');
  await flush();
  await asEvery(3, insert(7, 9));
  await asEvery(6, 'UPDATE app.messages SET n = NULL WHERE id IN (2, 3, 8)');
  await asEvery(5, 'DELETE FROM app.messages WHERE id IN (4, 9)');
  for (const [table, columns] of [
    ['messages', 'id, chat, body, n'],
    ['chats', 'id, title'],
  ]) {
    const rows = (await asEvery(1, `SELECT ${columns}, current_user FROM app.${table} LIMIT 9999`))
      .flatMap((result) => result.rows!)
      .map((row) => `(${JSON.stringify(row).slice(1, -1).replaceAll('"', "'")})`);
    await root.ok(`INSERT INTO copied.${table} VALUES ${rows.join()}`);
  }
});
after(() => server.stop());

const expected = (sql: string) => root.rows(sql.replaceAll('app.', 'copied.').replace(/\b_user\b/g, 'owner'));

test("a query over hot and archived rows equals the users' own results", async () => {
  for (const sql of [
    'SELECT _user, id, chat, body, n FROM app.messages ORDER BY 1, 2 LIMIT 9999',
    COUNT,
    OWNERS,
    'SELECT chat, count(*), count(DISTINCT _user), sum(n) FROM app.messages GROUP BY 1 ORDER BY 1',
    'SELECT _user, sum(id) FROM app.messages GROUP BY ROLLUP (_user) ORDER BY 1',
    'SELECT min(id), max(id), min(_user), max(_user), count(DISTINCT _user) FROM app.messages',
    'SELECT _user FROM app.messages WHERE id = 2 ORDER BY 1',
    'SELECT _user, id FROM app.messages WHERE chat = 1 AND n IS NOT NULL ORDER BY _user DESC, id LIMIT 5',
    "SELECT count(*) FROM app.chats WHERE title = 'general'",
    "SELECT body FROM app.messages WHERE _user = 'acme-' AND id = 1",
    `SELECT count(*) FROM app.messages WHERE _user IN ('a', 'a', 'acme-', '', NULL, '${'x'.repeat(300)}')`,
    "SELECT count(*) FROM app.messages WHERE _user > 'a' AND _user <= 'acme-16'",
    "SELECT count(*) FROM app.messages WHERE _user = 'a' OR _user LIKE 'z%' OR _user IS NULL",
    'SELECT count(*) FROM app.messages WHERE _user = NULL',
    `SELECT count(*) FROM app.messages m JOIN app.chats c ON c.id = m.chat
      WHERE m._user IS NOT NULL AND c._user IS NOT NULL`,
    'SELECT count(*) FROM app.messages JOIN app.chats USING (_user, id)',
    `SELECT c._user, c.title, count(m.id) FROM app.chats c
      LEFT JOIN app.messages m ON m._user = c._user AND m.chat = c.id GROUP BY c._user, c.id ORDER BY 1, 2`,
    'SELECT _user FROM app.chats c WHERE NOT EXISTS (SELECT FROM app.messages m WHERE m._user = c._user) ORDER BY 1',
    `SELECT user_id, (SELECT max(id) FROM app.messages WHERE _user = user_id) FROM system.users ORDER BY 1`,
    'WITH m AS (SELECT * FROM app.messages) SELECT _user, rank() OVER (ORDER BY _user) FROM m WHERE id = 7 ORDER BY 1',
  ]) {
    assert.deepEqual(await root.rows(all(sql)), await expected(sql), sql);
  }
  assert.deepEqual(Object.keys((await root.objects(all('SELECT * FROM app.log')))[0]), [
    'line',
    '_user',
    '_seq',
    '_deleted',
  ]);
  await root.fail(all('SELECT title FROM app.chats GROUP BY id'), undefined, /GROUP BY/);
});

test('conditions narrow the scan, and DuckDB groups its rows', { singleGroup: 'exact output' }, async () => {
  assert.match(await explain(`${COUNT} WHERE _user = 'acme-'`), /all users[^]*Rows read: 6\n[^]*files read: 1\n/);
  assert.match(await explain(`${COUNT} WHERE id = 2300`), /files read: 1\n/);
  assert.match(
    await explain("SELECT chat FROM app.messages WHERE _user = 'acme-' GROUP BY 1"),
    /DuckDB[^]*Rows read: 6\n/,
  );
});

test('_user works in searches, whole rows, set operations and LATERAL', async () => {
  for (const sql of [
    "SELECT _user FROM app.chats WHERE title @@ 'general' ORDER BY 1",
    "SELECT row_to_json(c) ->> '_user' FROM app.chats c ORDER BY 1",
    'SELECT _user FROM app.chats EXCEPT SELECT _user FROM app.messages ORDER BY 1',
    'SELECT DISTINCT ON (_user) _user, id FROM app.messages ORDER BY _user, id DESC',
    `SELECT c._user, m.id FROM app.chats c,
      LATERAL (SELECT id FROM app.messages WHERE _user = c._user ORDER BY id DESC LIMIT 1) m ORDER BY 1, 2`,
  ]) {
    assert.deepEqual(await root.rows(all(sql)), await expected(sql), sql);
  }
});

test('a service account needs the permission, and reads only the users that it may act as', async () => {
  let reports = await server.createUser('acme-reports', 'service');
  const dba = await server.createUser('acme-dba', 'dba'),
    user = await server.createUser('acme-gone');
  const denied = (client: Client) => client.fail(all(OWNERS), undefined, /may not read the rows of all users/);
  const owners = await expected(OWNERS);
  await denied(reports);
  await denied(user);
  await root.fail("ALTER USER 'acme-gone' ALL USERS READ", undefined, /only to service accounts/);
  await reports.fail(`ALTER USER CURRENT_USER PASSWORD '${PASSWORD}' OLD PASSWORD '${PASSWORD}' ALL USERS READ`);
  for (const client of [root, dba, user]) await client.ok(insert(1, 1));
  await root.all("DROP USER 'acme-gone'; ALTER USER 'acme-reports' ALL USERS READ");
  assert.deepEqual(await reports.rows(all(OWNERS)), owners);
  assert.equal((await dba.rows(all(OWNERS))).length, owners.length + 1);
  assert.equal((await root.rows(all(OWNERS))).length, owners.length + 2);
  for (const client of [root, dba]) await client.ok('TRUNCATE app.messages');

  for (const pattern of ['acme-%', '%-16', 'a%6', 'a']) {
    await root.ok(`ALTER USER 'acme-reports' FOR '${pattern}'`);
    reports = await server.login('acme-reports');
    assert.deepEqual(
      await reports.rows(all(OWNERS)),
      await expected(OWNERS.replace('ORDER', `WHERE _user LIKE '${pattern}' ORDER`)),
    );
    assert.deepEqual(await reports.rows(all("SELECT id FROM app.chats WHERE _user = 'zeta-4'")), []);
  }
  await root.ok("ALTER USER 'acme-reports' ALL USERS NONE");
  await denied(reports);

  const permission = () => root.value("SELECT all_users FROM system.users WHERE user_id = 'loader'");
  await root.ok("CREATE USER 'loader' ROLE 'service' ALL USERS WRITE");
  assert.equal(await permission(), 'write');
  await root.all("ALTER USER 'loader' ROLE 'user'; ALTER USER 'loader' ROLE 'service'");
  assert.equal(await permission(), 'none');
});

test('each statement has one audit entry, without its values', { singleGroup: 'wide transaction' }, async () => {
  const sql = all("SELECT count(*) AS audited FROM app.messages WHERE body = 'private'");
  await root.all(`${sql}; ${sql}; BEGIN; ${sql}; COMMIT`);
  const entries = () => root.rows("SELECT action, details FROM system.audit_log WHERE details LIKE '%audited%'");
  await eventually(async () => assert.ok((await entries()).length >= 3));
  assert.deepEqual(
    (await entries()).map(([action]) => action),
    Array(3).fill('EXECUTE_AS_ALL_USERS'),
  );
  assert.doesNotMatch((await entries()).join(), /private/);
});

test('the first statement of a transactional request with a savepoint has one audit entry', {
  singleGroup: 'wide transaction',
}, async () => {
  const [first, last] = ['opening', 'closing'].map((name) => all(`SELECT count(*) AS ${name} FROM app.messages`));
  await root.post('/v1/api/sql', { sql: `${first}; SAVEPOINT s; ${last}`, transaction: true });
  const entries = (name: string) => root.value(`SELECT count(*) FROM system.audit_log WHERE details LIKE '%${name}%'`);
  await eventually(async () => assert.equal(await entries('closing'), '1'));
  assert.equal(await entries('opening'), '1');
});

test('statements that cannot cover all users are rejected', async () => {
  await root.all(`CREATE VIEW app.titled AS SELECT title FROM app.messages m JOIN app.chats c ON c.id = m.chat;
    CREATE FUNCTION app.total() RETURNS BIGINT LANGUAGE sql AS '${COUNT}';
    CREATE STREAM TABLE app.typing (id INT) WITH (TTL_SECONDS = 3600)`);
  const wire = await connect();
  await wire.rows("SET kalam.users = 'all'");
  for (const sql of [
    'INSERT INTO app.typing VALUES (1)',
    'DELETE FROM app.messages WHERE _user IN (SELECT user_id FROM system.users)',
    'DO $$ BEGIN DELETE FROM app.messages WHERE TRUE; END $$',
    'EXPLAIN DELETE FROM app.messages WHERE TRUE',
    'TRUNCATE app.messages',
    'WITH gone AS (DELETE FROM app.messages WHERE TRUE RETURNING id) SELECT * FROM gone',
    'CREATE TABLE app.clone AS SELECT id FROM app.messages',
    'CREATE VIEW app.clone AS SELECT id FROM app.messages',
    'SELECT * FROM app.titled',
    'SELECT app.total()',
    'SELECT id, app.total() FROM app.chats',
    'SELECT * FROM app.typing',
    'SELECT * FROM app.messages FOR UPDATE',
    `SELECT * FROM app.messages AS OF '${new Date().toISOString()}'`,
    'SELECT * FROM app.messages WHERE _deleted = TRUE',
    'EXPLAIN (POLICIES) SELECT * FROM app.messages',
    'SUBSCRIBE TO app.messages',
  ]) {
    const error = /all users|accesses tables is not supported/i;
    await root.fail(all(sql), undefined, error);
    await assert.rejects(wire.rows(sql), error, sql);
  }
  await root.fail(all('DROP TABLE app.log'), undefined, /all users/);
  await root.fail(`EXECUTE AS USER 'a' (${all(COUNT)})`, undefined, /nested/);
});

test('kalam.users applies to prepared statements and COPY, and plans are not shared between modes', async () => {
  const wire = await connect(),
    total = String((await expected(COUNT))[0][0]);
  await wire.exec(parse(COUNT, 'count'), sync);
  for (const [mode, count] of [
    ['own', '0'],
    ['all', total],
    ['own', '0'],
    ['ALL', total],
  ]) {
    await wire.rows(`SET kalam.users = '${mode}'`);
    assert.equal(await wire.value(COUNT), count);
    assert.match((await wire.exec(bind([], 'count'), execute(), sync))[1], new RegExp(`\\b${count}\\b`));
  }
  assert.equal(await wire.value(`EXECUTE AS USER 'acme-' (${COUNT})`), '6');
  assert.match((await wire.exec('COPY app.log TO STDOUT')).join(), /COPY 14/);
  await assert.rejects(wire.rows("SET kalam.users = 'some'"), /invalid value/);
  await wire.rows('SET ROLE a');
  await assert.rejects(wire.rows(COUNT), /may not read/);
  await wire.rows('DISCARD ALL');
  assert.equal(await wire.value(COUNT), '0');
  assert.match((await wire.exec(parse(all(`${COUNT} WHERE _user = $1`)), bind(['acme-']), execute(), sync))[2], /6/);
});

test('a transaction reads its snapshot and its own changes', { singleGroup: 'wide transaction' }, async () => {
  const wire = await connect(),
    lines = all('SELECT count(*) FROM app.log');
  const write = "EXECUTE AS USER 'a' (INSERT INTO app.log VALUES ('y'))";
  await wire.rows('BEGIN ISOLATION LEVEL REPEATABLE READ');
  assert.equal(await wire.value(lines), '14');
  await root.ok(write);
  assert.equal(await wire.value(lines), '14');
  await assert.rejects(wire.rows(write), /serializable transaction/);
  await wire.rows('ROLLBACK');
  await root.fail(`BEGIN; ${write}; ${lines}; COMMIT`, undefined, /serializable transaction/);

  await wire.rows(`BEGIN; ${write}; EXECUTE AS USER 'acme-' (DELETE FROM app.messages WHERE id = 1)`);
  assert.equal(await wire.value(lines), '16');
  assert.equal(await wire.value(all(`${COUNT} WHERE _user = 'acme-'`)), '5');
  await wire.rows('COMMIT');
});

test("an administrator's empty result has a notice if other users have rows", async () => {
  const notice = async (sql: string) => ((await root.ok(sql)) as { notice?: string }).notice;
  for (const sql of ['SELECT * FROM app.log', 'SELECT chat FROM app.messages GROUP BY chat, ROLLUP (id)']) {
    assert.match((await notice(sql)) ?? '', /is a USER table.*EXECUTE AS ALL USERS/);
  }
  await root.ok('CREATE USER TABLE app.unused (id INT PRIMARY KEY)');
  const none = 'SELECT * FROM app.messages WHERE n = 99';
  for (const sql of ['SELECT * FROM app.unused', all(none), `EXECUTE AS USER 'a' (${none})`]) {
    assert.equal(await notice(sql), undefined);
  }
  assert.deepEqual(
    (await (await connect()).exec(none)).map((message) => message[0]),
    ['T', 'N', 'C', 'Z'],
  );
});
