// Tests that backups contain history, durable streams, agent tokens and the call log, and that BACKUP USER covers a
// single tenant.
// Also in test-long: encrypted
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { checkData, awaitJob, flush, jobOf, verifyBackup } from '../lib/cold.js';
import { CLOSE, Streams } from '../lib/durable.js';
import { uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, Server } from '../lib/server.js';

const backups = makeTempDir();
const USERS = ['acme-1', 'acme-2', 'other'];
const agents = new Map<string, Agent>();
const backedUp = new Map<string, unknown>();
const env = { KALAMDB_FAULT: '' };
let first: Server, second: Server;

async function run(server: Server, sql: string, status = 'completed'): Promise<string> {
  const job = await awaitJob(server.root(), jobOf(await server.root().message(sql))!);
  assert.equal(job.status, status, JSON.stringify(job));
  return JSON.stringify(job);
}

/** Restarts the server with the injected fault `fault` (KALAMDB_FAULT), and runs a statement whose job triggers it. */
async function crashDuring(server: Server, sql: string, fault: string): Promise<void> {
  env.KALAMDB_FAULT = fault;
  await server.restart();
  env.KALAMDB_FAULT = '';
  await server
    .root()
    .sql(sql)
    .catch(() => undefined); // the crash may precede the response
  assert.equal((await server.wait()).signal, 'SIGKILL');
}

/** Starts the server, and waits until its latest restore has completed. */
async function resumeRestore(server: Server): Promise<void> {
  await server.start();
  const job = await server
    .root()
    .value("SELECT job_id FROM system.jobs WHERE job_type LIKE 'restore%' ORDER BY created_at DESC LIMIT 1");
  assert.equal((await awaitJob(server.root(), String(job))).status, 'completed');
}

const streamsOf = (server: Server, user: Client) => new Streams(server, user.token!);
const notesOf = (user: Client) => user.rows('SELECT id, body FROM app.notes ORDER BY id');

/** Returns everything that a user can see of their own data, including each earlier state. */
async function stateOf(server: Server, name: string): Promise<unknown> {
  const user = await server.login(name);
  const changes = await user.objects(
    "SELECT *, changed_at::TEXT AS as_of_time FROM system.changes WHERE tables LIKE '%notes%' ORDER BY change_id",
  );
  const past = [];
  for (const { change_id, as_of_time } of changes) {
    past.push(
      await user.rows(`SHOW CHANGE ${change_id}`),
      await user.rows('SELECT id, body FROM app.notes ORDER BY id AS OF $1', [as_of_time]),
    );
  }
  const streams = [];
  for (const [path] of await user.rows('SELECT path FROM system.streams ORDER BY path')) {
    streams.push([path, await streamsOf(server, user).read(String(path))]);
  }
  return {
    notes: await notesOf(user),
    changes,
    past,
    streams,
    calls: await user.rows('SELECT * FROM system.calls ORDER BY call_id'),
    tokens: await user.rows('SELECT token_id FROM system.tokens'),
  };
}

before(async () => {
  [first, second] = await Promise.all([Server.start({ env }), Server.start()]);
  await first.root().all(`CREATE NAMESPACE app;
    CREATE TABLE app.notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER', HISTORY = '30 days');
    CREATE TABLE app.tags (note INT REFERENCES app.notes ON DELETE CASCADE) WITH (TYPE = 'USER');
    CREATE TABLE app.board (id INT PRIMARY KEY) WITH (HISTORY = '1 day'); CREATE POLICY p ON app.board USING (TRUE)`);
  for (const [i, name] of USERS.entries()) {
    const user = await first.createUser(name);
    const agent = await Agent.create(user);
    agents.set(name, agent);
    await user.all(`INSERT INTO app.notes VALUES (1, 'of ${name}'), (2, 'two'); INSERT INTO app.tags VALUES (1);
      INSERT INTO app.board VALUES (${i})`);
    await user.ok(`UNDO ${(await agent.write('DELETE FROM app.notes WHERE id = 2')).change_id}`);
    await agent.write('DELETE FROM app.notes WHERE id = 1', 'tidy up');
    await streamsOf(first, user).create('answer', name);
    await streamsOf(first, user).create('fork', '!', { 'stream-forked-from': '/v1/streams/answer', ...CLOSE });
    backedUp.set(name, await stateOf(first, name));
  }
  await run(first, `BACKUP DATABASE TO '${backups}/all'`);
  await run(first, `BACKUP USER 'acme-%' TO '${backups}/acme'`);
});
after(() => Promise.all([first.stop(), second.stop()]));

/** Checks that the agent's token works and that its DELETE can be undone, including the row deleted by cascade. */
async function undoAgentDeletion(server: Server, name: string): Promise<void> {
  const user = await server.login(name);
  assert.deepEqual(await user.rows("UNDO ALL BY TOKEN 'assistant'").then((rows) => rows.map((r) => [r[0], r[2]])), [
    ['app.notes', 'returned'],
    ['app.tags', 'returned'],
  ]);
  const agent = agents.get(name)!.at(server);
  assert.deepEqual(await agent.rows('SELECT body FROM app.notes WHERE id = 1'), [[`of ${name}`]]);
}

test("a tenant can be moved to another server without other users' data", async () => {
  const verified = verifyBackup(join(backups, 'acme')).stdout;
  assert.match(
    verified,
    /Backup of the users acme-%[^]*8 change\(s\) in history, \d+ call\(s\), 4 durable stream\(s\), 2 agent token\(s\)/,
  );
  assert.equal(spawnSync('grep', ['-r', 'other', join(backups, 'acme')]).status, 1);
  await run(second, `RESTORE USER 'acme-%' FROM '${backups}/acme'`);
  assert.deepEqual(await second.root().rows("SELECT user_id FROM system.users WHERE role = 'user' ORDER BY 1"), [
    ['acme-1'],
    ['acme-2'],
  ]);
  assert.deepEqual(await stateOf(second, 'acme-2'), backedUp.get('acme-2'));
  await undoAgentDeletion(second, 'acme-2');
});

test('restoring a tenant fails if the target table lacks one of its columns', async (t) => {
  const newServer = await Server.start();
  t.after(() => newServer.stop());
  const restore = `RESTORE USER 'acme-%' FROM '${backups}/acme'`;
  await newServer.root().all("CREATE NAMESPACE app; CREATE TABLE app.notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
  assert.match(await run(newServer, restore, 'failed'), /body.* does not exist in table app.notes/);
  await newServer.root().ok('ALTER TABLE app.notes ADD COLUMN body TEXT');
  await run(newServer, restore);
  assert.deepEqual(await notesOf(await newServer.login('acme-1')), [[2, 'two']]);
});

test('RESTORE USER follows a renamed table, reports a dropped one, and rejects an ambiguous one', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, ada] = [server.root(), await server.createUser('ada')];
  const create = (name: string, type = 'USER') => `CREATE TABLE ${name} (id INT PRIMARY KEY) WITH (TYPE = '${type}');`;
  const restore = (user = 'ada') => `RESTORE USER '${user}' FROM '${backups}/renamed'`;
  await root.all(create('chats') + create('drafts') + create('extras'));
  await ada.ok('INSERT INTO chats VALUES (1)');
  await run(server, `BACKUP DATABASE TO '${backups}/renamed'`);
  await root.all('ALTER TABLE chats RENAME TO talks; DROP TABLE drafts, extras');
  for (const user of ['ada', 'a%']) {
    await ada.ok('DELETE FROM talks WHERE TRUE');
    assert.match(await run(server, restore(user)), /skipped the missing table default.drafts and 1 more/);
    assert.deepEqual(await ada.rows('SELECT id FROM talks'), [[1]]);
  }
  await run(server, `RESTORE TABLE chats FOR USER 'ada' FROM '${backups}/renamed'`);
  assert.match(await run(server, restore(), 'failed'), /since it was renamed to default.talks/);
  await root.ok('DROP TABLE chats');
  for (const [ddl, error] of [
    [create('chats'), /since it was renamed to default.talks/],
    [`DROP TABLE chats; ${create('drafts', 'SHARED')}`, /is a USER table, unlike/],
    ['DROP TABLE drafts; ALTER TABLE talks RENAME TO drafts', /also corresponds to default.drafts/],
  ] as const) {
    await root.all(ddl);
    assert.match(await run(server, restore(), 'failed'), error);
  }
  await run(server, `RESTORE DATABASE FROM '${backups}/renamed'`);
  await root.ok('ALTER TABLE chats RENAME TO talks');
  assert.match(await run(server, restore(), 'failed'), /may have been renamed to default.talks/);
  await root.all(create('chats'));
  assert.match(await run(server, restore(), 'failed'), /may have been renamed to default.talks/);
});

test('a restore into an existing table advances its sequences durably, and never moves them back', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, ada] = [server.root(), await server.createUser('ada')];
  const restore = () => run(server, `RESTORE USER 'ada' FROM '${backups}/serial'`);
  const next = (column: string) => ada.value(`INSERT INTO bills (note) VALUES ('') RETURNING ${column}`);
  await root.ok("CREATE TABLE bills (n SERIAL, note TEXT) WITH (TYPE = 'USER')");
  await ada.all("INSERT INTO bills (note) VALUES ('a'), ('b'); DELETE FROM bills WHERE n = 2");
  await run(server, `BACKUP USER 'ada' TO '${backups}/serial'`);
  await root.ok('ALTER TABLE bills RENAME n TO m');
  await ada.ok("SELECT setval(pg_get_serial_sequence('bills', 'm'), 1)");
  for (const expected of [3, 4]) {
    await restore();
    assert.equal(await next('m'), expected);
  }
  await root.all("DROP TABLE bills; CREATE TABLE bills (note TEXT, n SERIAL) WITH (TYPE = 'USER')");
  await restore();
  await server.restart();
  assert.equal(await next('n'), 3);
});

test('a tenant keeps its history on a server that already has its tables, with other columns', async (t) => {
  const [from, to] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([from.stop(), to.stop()]));
  const create = (name: string, columns: string) =>
    `CREATE TABLE ${name} (${columns}) WITH (TYPE = 'USER', HISTORY = '1 day');`;
  const common = create('tags', 'tag TEXT') + create('docs', 'id INT PRIMARY KEY, f FILE');
  await from.root().all(create('notes', 'id SMALLINT PRIMARY KEY, body TEXT') + common + create('odd', 'n INT'));
  await to
    .root()
    .all(
      common +
        create('notes', 'body TEXT, n INT NOT NULL DEFAULT 7, id INT PRIMARY KEY') +
        create('odd', 'n INT NOT NULL'),
    );
  let ada = await from.createUser('ada');
  await ada.all('INSERT INTO odd VALUES (NULL); DELETE FROM odd WHERE TRUE');
  await uploadOk(ada, 'INSERT INTO docs VALUES (1, FILE("f"))', { f: 'content' });
  const state = (asOf = '') =>
    Promise.all(
      ['id, body FROM notes', 'tag FROM tags', 'id, f FROM docs'].map((query) =>
        ada.rows(`SELECT ${query} ORDER BY 1 ${asOf}`),
      ),
    );
  const steps = [];
  for (const sql of [
    "INSERT INTO notes VALUES (1, 'a'), (2, 'b'), (3, 'c'); INSERT INTO tags VALUES ('x'), ('y')",
    "UPDATE notes SET body = 'B' WHERE id = 2; UPDATE tags SET tag = 'z' WHERE tag = 'y'",
    'DELETE FROM notes WHERE id = 1; DELETE FROM docs WHERE id = 1',
  ]) {
    const [before, time] = [await state(), await ada.value('SELECT clock_timestamp()::TEXT')];
    await ada.all(`BEGIN; ${sql}; COMMIT`);
    steps.unshift({ before, time, change: await ada.value('SELECT max(change_id) FROM system.changes') });
  }
  await flush(from.root(), 'default.tags');
  await run(from, `BACKUP USER 'ada' TO '${backups}/history'`);
  assert.match(await run(to, `RESTORE USER 'ada' FROM '${backups}/history'`), /omitted 2 row change/);
  await to.restart();
  ada = await to.login('ada');
  for (const { before, time, change } of steps) {
    assert.deepEqual(await state(`AS OF '${time}'`), before);
    await ada.ok(`UNDO ${change}`);
    assert.deepEqual(await state(), before);
  }
  await to.stop();
  assert.match(checkData(to.dataDir), /: no problems found$/);
});

test('UNDO reports the rows of a change whose history was not restored', async (t) => {
  const [from, to] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([from.stop(), to.stop()]));
  const create = (name: string, history = ", HISTORY = '1 day'") =>
    `CREATE TABLE ${name} (id INT PRIMARY KEY) WITH (TYPE = 'USER'${history});`;
  await from.root().all(create('existing') + create('created') + create('bare'));
  await to.root().all(create('existing') + create('bare', ''));
  let ada = await from.createUser('ada');
  const changes = [
    ['existing', 'bare'],
    ['created', 'bare'],
    ['existing', 'created'],
    ['existing', 'created', 'bare'],
  ];
  for (const [i, tables] of changes.entries()) {
    await ada.all(`BEGIN; ${tables.map((table) => `INSERT INTO ${table} VALUES (${i});`).join('')} COMMIT`);
  }
  const ids = await ada.rows('SELECT change_id FROM system.changes ORDER BY 1');
  await run(from, `BACKUP USER 'ada' TO '${backups}/partial'`);
  await run(to, `RESTORE USER 'ada' FROM '${backups}/partial'`);
  ada = await to.login('ada');
  for (const [i, tables] of changes.entries()) {
    assert.deepEqual(
      (await ada.rows(`UNDO ${ids[i][0]}`)).map(([, , outcome, detail]) => detail ?? outcome),
      tables.map((table) => (table === 'bare' ? '1 row(s): the history of their table was not restored' : 'removed')),
    );
  }
});

test('AS OF fails before the start of a restored history, and if the history was omitted', async (t) => {
  const [from, to] = await Promise.all([
    Server.start(),
    Server.start({ env: { KALAMDB_FAULT: 'restore.history_size:2' } }),
  ]);
  t.after(() => Promise.all([from.stop(), to.stop()]));
  const create = (name: string, extra = '', history = ", HISTORY = '1 day'") =>
    `CREATE TABLE ${name} (id INT PRIMARY KEY, n INT${extra}) WITH (TYPE = 'USER'${history});`;
  await to
    .root()
    .all(create('big') + create('late') + create('rewritten') + create('stamped', ', stamp TIMESTAMP DEFAULT now()'));
  await from.root().all(create('big') + create('late', '', '') + create('rewritten') + create('stamped'));
  const [omitted, copied] = [
    ['big', 'stamped'],
    ['late', 'rewritten'],
  ];
  const tables = [...omitted, ...copied];
  const other = await to.createUser('other');
  let ada = await from.createUser('ada');
  await ada.all(tables.map((table) => `INSERT INTO ${table} VALUES (1, 1)`).join(';'));
  const early = await ada.value('SELECT clock_timestamp()::TEXT');
  await from.root().ok("ALTER TABLE late SET (HISTORY = '1 day')");
  await from.root().ok('ALTER TABLE rewritten ALTER n TYPE INT USING n * 10 DISCARD HISTORY');
  const later = await ada.value('SELECT clock_timestamp()::TEXT');
  await ada.all(tables.map((table) => `UPDATE ${table} SET n = 2 WHERE id = 1`).join(';'));
  await run(from, `BACKUP USER 'ada' TO '${backups}/start'`);
  assert.match(await run(to, `RESTORE USER 'ada' FROM '${backups}/start'`), /omitted 4 row change/);
  ada = await to.login('ada');
  const now = await ada.value('SELECT clock_timestamp()::TEXT');
  for (const table of tables) {
    const asOf = (time: unknown) => `SELECT n FROM ${table} AS OF '${time}'`;
    assert.equal((await ada.fail(asOf(omitted.includes(table) ? later : early))).sqlstate, '72000');
    assert.deepEqual(await ada.rows(asOf(now)), [[2]]);
    assert.deepEqual(await other.rows(asOf(early)), []);
    if (copied.includes(table)) {
      assert.deepEqual(await ada.rows(asOf(later)), [[table === 'late' ? 1 : 10]]);
    }
  }
  await to.stop();
  assert.match(checkData(to.dataDir), /: no problems found$/);
});

test('a restore of the history does not increase the quota usage', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, ada] = [server.root(), await server.createUser('ada')];
  const create = "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER', HISTORY = '1 day')";
  await root.ok(create);
  await ada.ok("INSERT INTO notes VALUES (1, repeat('x', 30000))");
  await run(server, `BACKUP USER 'ada' TO '${backups}/quota'`);
  await root.all(`DROP TABLE notes; ${create}`);
  await run(server, `RESTORE USER 'ada' FROM '${backups}/quota'`);
  await root.ok("ALTER USER ada SET STORAGE LIMIT '1 MB'"); // the usage is measured when a limit is set
  assert.equal(Math.round(Number(await ada.value('SELECT history_bytes FROM system.quotas')) / 1000), 30);
});

test('a restore that resumes after a crash does not repeat the users that it has finished', async (t) => {
  const newServer = await Server.start({ env });
  t.after(() => newServer.stop());
  for (const restore of [`RESTORE USER 'acme-%' FROM '${backups}/acme'`, `RESTORE DATABASE FROM '${backups}/all'`]) {
    await crashDuring(newServer, restore, 'restore.activity:2!');
    // With this injected fault, the server crashes again if the resumed job restores more than the remaining users.
    env.KALAMDB_FAULT = `restore.activity:${restore.includes('acme') ? 2 : USERS.length + 1}!`;
    await resumeRestore(newServer);
    assert.deepEqual(await stateOf(newServer, 'acme-2'), backedUp.get('acme-2'));
  }
  env.KALAMDB_FAULT = '';
});

test('restoring an administrator completes the setup of a new server', async (t) => {
  const newServer = await Server.start({ config: { 'auth.root_password': '' } });
  t.after(() => newServer.stop());
  const needsSetup = async () =>
    ((await (await fetch(`${newServer.url}/v1/api/auth/status`)).json()) as { needs_setup: boolean }).needs_setup;
  await first.createUser('admin', 'dba');
  await run(first, `BACKUP USER 'admin' TO '${backups}/admin'`);
  assert.equal(await needsSetup(), true);
  await run(newServer, `RESTORE USER 'admin' FROM '${backups}/admin'`);
  assert.equal(await needsSetup(), false);
});

test("a restore on another server recovers all of a user's data", async () => {
  await run(second, `RESTORE DATABASE FROM '${backups}/all'`);
  assert.deepEqual(await stateOf(second, 'other'), backedUp.get('other'));
  const other = await second.login('other');
  await other.ok('INSERT INTO app.board VALUES (9)');
  assert.equal(await other.value("SELECT count(*) FROM system.changes WHERE tables = 'app.board'"), '2');
  await undoAgentDeletion(second, 'other');
});

test('a restore on the same server resets history and streams, and keeps later calls', async () => {
  await undoAgentDeletion(first, 'other');
  const other = await first.login('other');
  await streamsOf(first, other).append('answer', ' and more');
  await streamsOf(first, other).create('later');
  const calls = await other.rows('SELECT * FROM system.calls ORDER BY call_id');
  await run(first, `RESTORE DATABASE FROM '${backups}/all'`);
  assert.deepEqual(await stateOf(first, 'other'), { ...backedUp.get('other')!, calls });
  await undoAgentDeletion(first, 'other');
});

test('restoring a tenant does not affect other users', async () => {
  const users = await Promise.all(USERS.map((name) => first.login(name)));
  const otherUsersState = async () => [
    await stateOf(first, 'other'),
    await first.root().rows('SELECT * FROM app.board ORDER BY id'),
  ];
  for (const restore of [`RESTORE DATABASE FROM '${backups}/acme'`, `RESTORE USER 'acme-%' FROM '${backups}/all'`]) {
    for (const user of users) {
      await user.ok("UPDATE app.notes SET body = 'later' WHERE id = 2");
      await streamsOf(first, user).append('answer', '+');
    }
    const untouched = await otherUsersState();
    await run(first, restore);
    assert.deepEqual(await otherUsersState(), untouched);
    for (const user of users.slice(0, 2)) {
      assert.deepEqual([await notesOf(user), await streamsOf(first, user).read('answer')], [[[2, 'two']], user.user]);
    }
  }
  assert.match(await run(first, `RESTORE USER 'other' FROM '${backups}/acme'`, 'failed'), /no user that matches/);
  assert.match(await run(first, `RESTORE DATABASE app FROM '${backups}/acme'`, 'failed'), /cannot restore a namespace/);
  assert.match(await run(first, `BACKUP USER 'none-%' TO '${backups}/none'`, 'failed'), /no user matches/);
  for (const caller of [users[0], await first.createUser('service', 'service')]) {
    await caller.fail(`BACKUP USER 'acme-1' TO '${backups}/own'`, 'PERMISSION_DENIED');
  }
});

test('a point-in-time restore replays history, streams, calls and tokens', async () => {
  const root = first.root();
  await root.ok(`CREATE BACKUP SCHEDULE logged TO '${backups}' EVERY '1 day' WITH LOG`);
  const path = await eventually(async () => {
    const last = await root.value('SELECT last_backup FROM system.backup_schedules');
    assert.ok(last);
    return last;
  });
  const late = await first.createUser('late');
  const agent = await Agent.create(late);
  await agent.write("INSERT INTO app.notes VALUES (1, 'in time')");
  await streamsOf(first, late).create('answer', 'in time');
  const [state, timestamp] = [await stateOf(first, 'late'), await root.value('SELECT now()::TEXT')];
  await agent.write("UPDATE app.notes SET body = 'too late' WHERE id = 1");
  await streamsOf(first, late).append('answer', 'too late');
  await first.stop(); // a clean shutdown writes the rest of the backup's log
  await run(second, `RESTORE DATABASE FROM '${path}' TO TIMESTAMP '${timestamp}'`);
  assert.deepEqual(await stateOf(second, 'late'), state);
});

test('a restore erases the rows and the history of an erased user in SHARED tables again', async () => {
  await first.start();
  const root = first.root();
  await root.all(`CREATE NAMESPACE chat; CREATE USER gone;
    CREATE TABLE chat.posts (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author', HISTORY = '1 day');
    INSERT INTO chat.posts VALUES (1, 'gone'), (2, 'gone'), (3, 'other')`);
  const timestamp = await root.value('SELECT clock_timestamp()::TEXT');
  await root.ok('DELETE FROM chat.posts WHERE id = 2');
  await run(first, `BACKUP DATABASE chat TO '${backups}/chat'`);
  await run(first, 'DROP USER gone IMMEDIATELY');
  const assertErased = async (target: string) => {
    for (const rest of ['', `AS OF '${timestamp}'`]) {
      assert.deepEqual(await root.rows(`SELECT DISTINCT author FROM chat.posts ${rest}`), [['other']], target + rest);
    }
    assert.deepEqual(await root.rows("SELECT id FROM chat.posts WHERE _deleted = TRUE AND author = 'gone'"), []);
  };
  for (const target of ['DATABASE chat', 'TABLE chat.posts']) {
    const restore = `RESTORE ${target} FROM '${backups}/chat'`;
    await run(first, restore);
    await assertErased(target);

    await crashDuring(first, restore, 'restore.erase:1!');
    await resumeRestore(first);
    await assertErased(`${target} after a crash`);
  }
  // An empty table receives the history of the backup.
  await root.all(`DROP TABLE chat.posts;
    CREATE TABLE chat.posts (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author', HISTORY = '1 day')`);
  await run(first, `RESTORE TABLE chat.posts FROM '${backups}/chat'`);
  const changes = await root.rows("SELECT change_id FROM system.changes WHERE tables = 'chat.posts'");
  assert.equal(changes.length, 3);
  for (const [id] of changes) {
    assert.doesNotMatch(JSON.stringify(await root.rows(`SHOW CHANGE ${id}`)), /gone/);
  }
  await first.stop();
});

test('an erased user stays erased, and both data directories are consistent', async () => {
  const root = second.root();
  await root.ok("DROP USER 'other' IMMEDIATELY");
  await eventually(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));
  await run(second, `RESTORE DATABASE FROM '${backups}/all'`);
  assert.equal(await root.value("SELECT count(*) FROM system.changes WHERE actor = 'other'"), '0');
  await second.recreateUser('other');
  assert.deepEqual(await stateOf(second, 'other'), {
    notes: [],
    changes: [],
    past: [],
    streams: [],
    calls: [],
    tokens: [],
  });
  await second.stop();
  for (const server of [first, second]) {
    assert.match(checkData(server.dataDir), /: no problems found$/);
  }
});
