// Tests the access that is closed until a statement opens it: policies on custom settings, SHARED tables for bound
// accounts, the history of SHARED tables, views without security_invoker, and other namespaces for a token.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';

const DENIED = 'PERMISSION_DENIED';
let server: Server;
let root: Client, ann: Client, backend: Client, acme: Client;

before(async () => {
  server = await Server.start();
  root = server.root();
  await root.all(`CREATE NAMESPACE c; CREATE USER acme WITH PASSWORD '${PASSWORD}' ROLE service FOR 'a%'`);
  [ann, backend, acme] = await Promise.all([
    server.createUser('ann', 'user'),
    server.createUser('backend', 'service'),
    server.login('acme'),
  ]);
});
after(() => server.stop());

const definition = async (name: string) => String((await root.rows(`SHOW CREATE TABLE ${name}`))[0].at(-1));

test('a policy on a custom setting stops a service account until the table has FORCE or NO FORCE', async () => {
  await root.all(`CREATE TABLE c.invoices (id INT PRIMARY KEY, tenant TEXT);
    INSERT INTO c.invoices VALUES (1, 'acme'), (2, 'globex');
    CREATE POLICY tenant ON c.invoices USING (tenant = current_setting('app.tenant'::text, true))`);
  for (const sql of [
    'SELECT * FROM c.invoices',
    'SELECT (SELECT count(*) FROM c.invoices)',
    "INSERT INTO c.invoices VALUES (3, 'acme')",
    'DELETE FROM c.invoices WHERE id = 2',
    'TRUNCATE c.invoices',
  ]) {
    const error = await backend.fail(sql, DENIED, /custom setting/);
    assert.match(JSON.stringify(error), /FORCE ROW LEVEL SECURITY/);
  }
  assert.equal((await root.rows('SELECT id FROM c.invoices')).length, 2);

  await backend.ok('ALTER TABLE c.invoices NO FORCE ROW LEVEL SECURITY');
  await root.all((await definition('c.invoices')).replaceAll('c.invoices', 'c.reloaded'));
  assert.equal((await backend.rows('SELECT id FROM c.invoices UNION ALL SELECT id FROM c.reloaded')).length, 2);

  await backend.ok('ALTER TABLE c.invoices FORCE ROW LEVEL SECURITY');
  const wire = await Wire.connect(server, { user: 'backend', password: PASSWORD });
  await wire.rows("SET app.tenant = 'acme'");
  assert.deepEqual(await wire.rows('SELECT tenant FROM c.invoices'), [['acme']]);
  wire.close();
});

test('a custom setting is found through functions that are replaced later, and through other policies', async () => {
  const define = (name: string) =>
    root.ok(`CREATE OR REPLACE FUNCTION c.setting() RETURNS text STABLE LANGUAGE plpgsql
      AS 'BEGIN /* current_setting(x) */ RETURN current_setting(${name}, true); END'`);
  await define("''request.jwt.claim.tenant''");
  await root.all(`CREATE FUNCTION c.tenant() RETURNS text STABLE LANGUAGE sql AS $$ SELECT c.setting() $$;
    CREATE TABLE c.orders (id INT PRIMARY KEY, tenant TEXT); CREATE TABLE c.lines (id INT PRIMARY KEY);
    CREATE POLICY tenant ON c.orders USING (tenant = c.tenant());
    CREATE POLICY parent ON c.lines USING (id IN (SELECT id FROM c.orders))`);
  for (const [name, isCustom] of [
    ["''TimeZone''", false],
    ["''app.tenant''", true],
    ["''request.jwt.claim.'' || ''tenant''", false],
    ["''app'' || ''.tenant''", true],
  ] as const) {
    await define(name);
    for (const sql of ['SELECT id FROM c.orders', 'SELECT id FROM c.lines']) {
      await (isCustom ? backend.fail(sql, DENIED, /custom setting/) : backend.ok(sql));
    }
  }
});

test('a policy on a custom setting stops a service account that consumes the rows from a topic', async () => {
  await root.all(`CREATE TABLE c.bills (id INT PRIMARY KEY, tenant TEXT);
    CREATE POLICY tenant ON c.bills USING (tenant = current_setting('app.tenant', true));
    CREATE TOPIC c.billing; ALTER TOPIC c.billing ADD SOURCE c.bills ON INSERT WITH (payload = 'full');
    INSERT INTO c.bills VALUES (1, 'acme')`);
  const { hint } = await backend.fail('SELECT * FROM c.bills', DENIED);
  const consume = "CONSUME FROM c.billing GROUP 'workers' FROM EARLIEST";
  assert.equal((await backend.fail(consume, DENIED, /custom setting/)).hint, hint);
  const response = await backend.post('/v1/api/topics/consume', { topic_id: 'c.billing', group_id: 'http' });
  assert.equal(response.status, 403);
  assert.equal((await root.rows('CONSUME FROM c.billing FROM EARLIEST')).length, 1);

  await root.ok('ALTER TOPIC c.billing DROP SOURCE c.bills ON INSERT');
  assert.equal((await backend.fail(consume, DENIED, /custom setting/)).hint, hint);
  await backend.ok('ALTER TABLE c.bills NO FORCE ROW LEVEL SECURITY');
  assert.equal((await backend.rows(consume)).length, 1);
});

test('a policy on a custom setting stops a service account in its own partition of a USER table', async () => {
  await root.all(`CREATE USER TABLE c.memos (id INT PRIMARY KEY, tenant TEXT);
    CREATE TOPIC c.memo_log; ALTER TOPIC c.memo_log ADD SOURCE c.memos ON INSERT WITH (payload = 'full')`);
  await root.ok('ALTER USER backend ALL USERS WRITE');
  await backend.ok("INSERT INTO c.memos VALUES (1, 'acme')");
  await ann.ok("INSERT INTO c.memos VALUES (2, 'globex')");
  await root.ok("CREATE POLICY tenant ON c.memos AS RESTRICTIVE USING (tenant = current_setting('app.tenant', true))");

  assert.deepEqual(await backend.rows("EXECUTE AS USER 'ann' (SELECT id FROM c.memos)"), []);
  assert.equal((await backend.rows('EXECUTE AS ALL USERS (SELECT id FROM c.memos)')).length, 2);
  assert.equal((await backend.rows("CONSUME FROM c.memo_log GROUP 'workers' FROM EARLIEST")).length, 2);
  await backend.ok("EXECUTE AS ALL USERS (INSERT INTO c.memos (_user, id) VALUES ('ann', 4))");
  for (const sql of ["UPDATE c.memos SET tenant = 'none' WHERE id > 0", 'DELETE FROM c.memos WHERE id > 0']) {
    await backend.ok(`EXECUTE AS ALL USERS (${sql})`);
    await backend.fail(sql, DENIED, /custom setting/);
  }
  assert.deepEqual(await backend.rows('EXECUTE AS ALL USERS (SELECT id FROM c.memos)'), []);
  for (const sql of ['SELECT id FROM c.memos', "INSERT INTO c.memos VALUES (3, 'acme')", 'TRUNCATE c.memos']) {
    const error = await backend.fail(sql, DENIED, /custom setting/);
    assert.match(String(error.hint), /EXECUTE AS USER.*SHARED table with FORCE/);
  }
});

test('a bound account has the access of its users to a SHARED table', async () => {
  await root.all(`CREATE TABLE c.plans (id SERIAL PRIMARY KEY, user_id TEXT);
    INSERT INTO c.plans (user_id) VALUES ('ann'), ('gus');
    CREATE TABLE c.prices (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    CREATE TABLE c.typing (id INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60, SCOPE = 'SHARED');
    CREATE TOPIC c.changes; ALTER TOPIC c.changes ADD SOURCE c.plans ON INSERT`);
  for (const sql of [
    'SELECT * FROM c.plans',
    "UPDATE c.plans SET user_id = 'ann' WHERE id = 2",
    'TRUNCATE c.plans',
    "SELECT setval('c.plans_id_seq', 1)",
    'INSERT INTO c.prices VALUES (1)',
    'INSERT INTO c.typing VALUES (1)',
    "CONSUME FROM c.changes GROUP 'acme'",
  ]) {
    assert.equal((await acme.sql(sql)).status, 'error', sql);
    await backend.ok(sql.replace('TRUNCATE', 'SELECT 1 FROM').replace("'ann' WHERE", 'user_id WHERE'));
  }
  await acme.fail('SELECT * FROM c.plans', DENIED);
  await acme.ok('SELECT * FROM c.prices');
  await root.ok("CREATE POLICY backend ON c.plans USING (CURRENT_USER() = 'acme' AND user_id LIKE 'a%')");
  assert.deepEqual(await acme.rows('SELECT user_id FROM c.plans'), [['ann']]);
});

test('the earlier rows and files of a SHARED table need SHARE_HISTORY, but undo does not', async () => {
  await root.all(`CREATE TABLE c.posts (id INT PRIMARY KEY, photo FILE) WITH (HISTORY = '7 days');
    CREATE POLICY everyone ON c.posts USING (true)`);
  await uploadOk(ann, "INSERT INTO c.posts VALUES (1, FILE('p'))", { p: 'secret' });
  const ref = await reference(ann, 'SELECT photo FROM c.posts');
  const status = async (client: Client) =>
    (await download(client, server.url, 'c.posts', { sub: ref.sub, at: storedName(ref) })).status;
  const past = `SELECT id FROM c.posts AS OF TIMESTAMP '${await root.value('SELECT now()::timestamp::text')}'`;
  await ann.ok('DELETE FROM c.posts WHERE id = 1');

  for (const [client, sql] of [
    [ann, past],
    [acme, past],
    [ann, `INSERT INTO c.posts (id) ${past}`],
    [backend, `EXECUTE AS USER 'ann' (${past})`],
  ] as const) {
    assert.match(JSON.stringify(await client.fail(sql, DENIED, /history/)), /SHARE_HISTORY/);
  }
  assert.deepEqual([await backend.rows(past), await status(backend), await status(ann)], [[[1]], 200, 403]);

  await root.ok('ALTER TABLE c.posts SET (SHARE_HISTORY = true)');
  assert.deepEqual([await ann.rows(past), await status(ann)], [[[1]], 200]);
  await root.all((await definition('c.posts')).replaceAll('c.posts', 'c.open_posts'));
  await ann.ok("SELECT id FROM c.open_posts AS OF '0 seconds ago'");
  await root.ok('ALTER TABLE c.posts SET (SHARE_HISTORY = false)');
  await ann.fail(past, DENIED);

  const change = await ann.value('SELECT max(change_id) FROM system.changes');
  await ann.all(`SHOW CHANGE ${change}; UNDO ${change}`);
  assert.equal(await status(ann), 200);
  await root.fail('CREATE USER TABLE c.own (id INT) WITH (SHARE_HISTORY = true)', undefined, /only .* SHARED/);
});

test('a view over a table with policies is closed to users until it has security_invoker', async () => {
  await root.all(`CREATE TABLE c.votes (voter TEXT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO c.votes VALUES ('ann'), ('bob');
    CREATE VIEW c.total AS SELECT (SELECT count(*)::int FROM c.votes) AS n;
    CREATE VIEW c.wrapper WITH (security_invoker) AS SELECT n FROM c.total`);
  assert.equal(await ann.value('SELECT n FROM c.total'), 2);
  await root.ok('CREATE POLICY own ON c.votes USING (voter = CURRENT_USER())');
  for (const sql of ['SELECT n FROM c.total', 'SELECT n FROM c.wrapper', 'SUBSCRIBE TO c.total']) {
    const error = await ann.fail(sql, DENIED, /security_invoker/);
    assert.match(JSON.stringify(error), /ALTER VIEW c.total SET/);
  }
  assert.equal(await backend.value('SELECT n FROM c.total'), 2);
  assert.doesNotMatch(await definition('c.total'), /security_invoker/);

  await root.ok('ALTER VIEW c.total SET (security_invoker = true)');
  await root.all((await definition('c.total')).replace('c.total', 'c.same_total'));
  await root.ok('ALTER TABLE c.votes RENAME TO ballots');
  assert.deepEqual(await ann.rows('SELECT * FROM c.wrapper, c.same_total'), [[1, 1]]);
  await root.ok('CREATE OR REPLACE VIEW c.total AS SELECT count(*)::int AS n FROM c.ballots');
  await ann.fail('SELECT n FROM c.total', DENIED);
});

test('a token with NAMESPACE can access only that namespace', async () => {
  await root.all(`CREATE NAMESPACE other; CREATE USER TABLE other.diary (id SERIAL PRIMARY KEY);
    CREATE TABLE other.members (name TEXT PRIMARY KEY); INSERT INTO other.members VALUES ('dora');
    CREATE FUNCTION other.one() RETURNS int RETURN 1; CREATE TOPIC other.events;
    CREATE TABLE c.board (id INT PRIMARY KEY); INSERT INTO c.board VALUES (1);
    CREATE POLICY members ON c.board USING (CURRENT_USER() IN (SELECT name FROM other.members));
    CREATE VIEW c.diary AS SELECT id FROM other.diary`);
  const dora = await server.createUser('dora', 'dba');
  const scope = "SCOPE = 'read, write, define, topic'";
  const free = await Agent.create(dora, 'free', scope);
  const agent = await Agent.create(dora, 'restricted', `${scope}, NAMESPACE = 'C'`);
  const neighbor = await Agent.create(dora, 'other', `${scope}, NAMESPACE = 'other'`);
  for (const sql of ['SELECT id FROM other.diary', 'SELECT other.one()', 'SELECT id FROM c.diary']) {
    await free.rows(sql);
    assert.match(await agent.fails('query', { sql }), /only namespace c/i);
  }
  assert.match(await agent.fails('watch', { sql: 'SELECT id FROM other.diary' }), /only namespace/);
  const statements = [{ sql: 'INSERT INTO other.diary DEFAULT VALUES' }];
  assert.match(await agent.fails('write', { statements, reason: 'a test' }), /only namespace/);
  assert.match(await agent.fails('topic', { action: 'receive', topic: 'other.events' }), /only namespace/);
  assert.doesNotMatch(JSON.stringify(await agent.result('resources/list')), /other\.diary/);
  assert.deepEqual(await agent.rows('SELECT id FROM board'), [[1]]);
  await neighbor.write('INSERT INTO diary DEFAULT VALUES');
  assert.deepEqual(await dora.rows('SELECT name FROM system.tokens WHERE NOT is_restricted'), [['free']]);
});

test('a watch keeps the namespace of its token when a view or a function is replaced', async () => {
  await root.all(`CREATE NAMESPACE home; CREATE NAMESPACE away;
    CREATE TABLE home.words (word TEXT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    CREATE TABLE away.words (word TEXT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO home.words VALUES ('open'); INSERT INTO away.words VALUES ('secret')`);
  const agent = await Agent.create(ann, 'watcher', "NAMESPACE = 'home'");
  const free = await Agent.create(ann, 'free', "SCOPE = 'read'");
  const untilWatches = (n: number) =>
    eventually(async () => assert.equal(Number(await root.value('SELECT count(*) FROM system.live')), n));
  for (const [sql, object] of [
    ['SELECT word FROM home.latest', 'VIEW home.latest AS'],
    ['SELECT max(home.peek()) FROM home.words', 'FUNCTION home.peek() RETURNS text STABLE RETURN'],
  ]) {
    const define = (ns: string) => root.ok(`CREATE OR REPLACE ${object} (SELECT max(word) AS word FROM ${ns}.words)`);
    await define('home');
    const since = (await agent.ok('watch', { sql, since: '0', seconds: 0 })).cursor;
    await untilWatches(0);
    const watches = [free, agent].map((one) => one.call('watch', { sql, since, seconds: 20 }));
    await untilWatches(2);
    await define('away');
    const [allowed, denied] = await Promise.all(watches);
    assert.match(allowed.text, /secret/);
    assert.match(denied.text, /token "watcher" can access only namespace home/);
  }
});

test('CREATE VIEW names security_invoker if users will be unable to read the view', async () => {
  await root.all(`CREATE TABLE c.polls (id INT PRIMARY KEY); CREATE POLICY everyone ON c.polls USING (true);
    CREATE USER TABLE c.letters (id INT PRIMARY KEY);
    CREATE POLICY small ON c.letters AS RESTRICTIVE FOR SELECT USING (id < 10)`);
  for (const query of ['SELECT id FROM c.polls', 'SELECT id FROM c.letters WHERE id IN (SELECT id FROM c.polls)']) {
    assert.match(await root.message(`CREATE OR REPLACE VIEW c.polled AS ${query}`), /Notice: .*security_invoker/);
    await ann.fail('SELECT * FROM c.polled', DENIED);
    assert.doesNotMatch(
      await root.message(`CREATE OR REPLACE VIEW c.polled WITH (security_invoker) AS ${query}`),
      /Notice/,
    );
  }

  assert.doesNotMatch(await root.message('CREATE VIEW c.mail AS SELECT id FROM c.letters'), /Notice/);
  await ann.ok('INSERT INTO c.letters VALUES (1), (11)');
  await backend.ok('INSERT INTO c.letters VALUES (2)');
  assert.deepEqual(await ann.rows('SELECT id FROM c.mail'), [[1]]);
  assert.deepEqual(await ann.rows('SELECT max(id) FROM c.mail'), [[1]]);
});
