// Tests that a user with full SQL access cannot bypass the rules of an application on any path that reads or writes.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before } from 'node:test';
import { awaitJob, flush } from '../lib/cold.js';
import { Copy } from '../lib/copy.js';
import { CLOSE, Streams } from '../lib/durable.js';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';
import { unzip } from '../lib/zip.js';

let server: Server;
let root: Client, ann: Client, backend: Client;
let agent: Agent;

before(async () => {
  server = await Server.start();
  root = server.root();
  ann = await server.createUser('ann');
  backend = await server.createUser('backend', 'service');
  agent = await Agent.create(ann);
  await root.ok('CREATE NAMESPACE app');
});
after(() => server.stop());

const asAnn = (sql: string) => `EXECUTE AS USER 'ann' (${sql})`;
const denied = (sql: string, message: RegExp, client = ann) => client.fail(sql, 'PERMISSION_DENIED', message);
const text = async (client: Client | Wire, sql: string) => (await client.rows(sql)).join(' ');
const lastChange = () => ann.value('SELECT max(change_id) FROM system.changes');
const undo = async () => text(ann, `UNDO ${await lastChange()}`);
const copyIn = async (target: string, rows: string) =>
  (await ann.post(`/v1/api/copy?sql=COPY ${target} FROM STDIN`, rows)).text();
const streamInto = async (path: string) =>
  (await new Streams(server, ann.token).fetch('PUT', `into/${path}`, 'forged', CLOSE)).text();
const kalam = (...args: string[]) =>
  execFileSync(cliBinary, ['-p', String(server.port), ...args], { encoding: 'utf8', env: cleanEnv(server.dir) });

async function runJob(sql: string, client = root): Promise<string> {
  const job = await awaitJob(root, /[A-Z]{2}-[0-9a-f]+/.exec(await client.message(sql))![0]);
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return String(job.message);
}

/** Returns the contents of all files in a new export of the user's data. */
async function exported(user = ann): Promise<string> {
  await runJob('EXPORT USER DATA', user);
  const url = new URL(String((await user.objects('SHOW EXPORT'))[0].download_url), server.url);
  const response = await fetch(url, { headers: { authorization: `Bearer ${user.token}` } });
  return [...unzip(Buffer.from(await response.arrayBuffer())).values()].join();
}

test('auth.actor() and session_user identify the account that acts for a user', async () => {
  const wire = await Wire.connect(server, { user: 'backend' });
  await wire.rows('SET ROLE ann');
  for (const where of ['', 'WHERE (SELECT 1) = 1']) {
    const sql = `SELECT current_user, session_user, auth.actor() ${where}`;
    assert.deepEqual(await ann.rows(sql), [['ann', 'ann', null]]);
    assert.deepEqual(await ann.rows(asAnn(sql)), [['ann', 'ann', null]]);
    assert.deepEqual(await agent.rows(sql), [['ann', 'ann', null]]);
    assert.equal(await text(backend, asAnn(sql)), 'ann,backend,backend');
    assert.equal(await text(wire, sql), 'ann,backend,backend');
  }
  wire.close();
});

test('a user cannot write as the assistant', async () => {
  const forge = "INSERT INTO app.messages VALUES (9, 1, 'assistant', 'forged')";
  await root.all(`CREATE USER TABLE app.chats (id INT PRIMARY KEY);
    CREATE USER TABLE app.messages (id INT PRIMARY KEY, chat INT REFERENCES app.chats ON DELETE CASCADE, role TEXT,
      body TEXT) WITH (HISTORY = '1 day');
    CREATE FUNCTION app.forge() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${forge}; RETURN NULL; END $$;
    CREATE TRIGGER forge AFTER INSERT ON app.chats FOR EACH ROW WHEN (NEW.id = 9) EXECUTE FUNCTION app.forge()`);
  await ann.all(`INSERT INTO app.chats VALUES (1); ${forge}; DELETE FROM app.messages WHERE true`);
  const policy = (name: string, rest: string) => `CREATE POLICY ${name} ON app.messages AS RESTRICTIVE FOR ${rest}`;
  await root.all(`${policy('own', "INSERT WITH CHECK (role = 'user' OR auth.actor() = 'backend')")};
    ${policy('edit', "UPDATE USING (role = 'user' OR auth.actor() = 'backend')")}`);
  assert.match(await undo(), /skipped,policy "own" does not allow this INSERT/);
  await ann.ok("INSERT INTO app.messages VALUES (1, 1, 'user', 'a'), (3, 1, 'user', 'b')");
  await ann.ok('DELETE FROM app.messages WHERE id > 2');
  await root.ok(policy('keep', "DELETE USING (role = 'user')"));
  await backend.ok(asAnn("INSERT INTO app.messages VALUES (2, 1, 'assistant', 'draft')"));
  assert.match(await undo(), /skipped,policy "keep"/);
  await backend.ok(asAnn("UPDATE app.messages SET body = 'reply' WHERE id = 2"));
  assert.match(await undo(), /skipped,policy "edit"/);

  for (const sql of [
    forge,
    asAnn(forge),
    `BEGIN; ${forge}; COMMIT`,
    `DO $$ BEGIN ${forge}; END $$`,
    `WITH w AS (${forge} RETURNING id) SELECT * FROM w`,
    'INSERT INTO app.chats VALUES (9)',
    'INSERT INTO app.messages SELECT id + 10, chat, role, body FROM app.messages',
  ]) {
    await denied(sql, /policy "own"/);
  }
  assert.match(await copyIn('app.messages (id, role)', '8\tuser\n9\tassistant\n'), /policy \W+own/);
  assert.match(await streamInto('app.messages/body/2'), /policy \W+own/);
  await assert.rejects(agent.write(forge), /policy \W+own/);
  for (const archived of [false, true]) {
    if (archived) {
      await flush(root, 'app.messages');
    }
    await denied("UPDATE app.messages SET role = 'assistant' WHERE id = 1", /policy "edit"/);
    await denied("INSERT INTO app.messages VALUES (2, 1, 'user') ON CONFLICT (id) DO UPDATE SET body = ''", /"edit"/);
    for (const where of ['id = 2', 'id > 1', 'id IN (SELECT max(id) FROM app.messages)']) {
      await ann.all(`UPDATE app.messages SET body = '' WHERE ${where}; DELETE FROM app.messages WHERE ${where}`);
    }
  }
  await denied('TRUNCATE app.messages', /truncate/);
  await denied('TRUNCATE app.chats CASCADE', /truncate/);
  await denied('DROP POLICY own ON app.messages', /privileges/);
  assert.equal(await text(ann, 'SELECT id, body FROM app.messages ORDER BY id'), '1,a 2,reply');

  await root.fail('ALTER TABLE app.messages DROP COLUMN role', undefined, /policy "edit"/);
  await root.fail('ALTER TABLE app.messages DISABLE ROW LEVEL SECURITY', undefined, /not a SHARED table/);
  await ann.ok('DELETE FROM app.chats WHERE id = 1');
  assert.equal(await text(ann, 'SELECT id FROM app.messages'), '');
});

test('a policy for writes to a USER table reads current rows of a SHARED table', {
  singleGroup: 'wide transaction',
}, async () => {
  const active = 'NOT EXISTS (SELECT 1 FROM app.banned WHERE id = current_user)';
  await root.all(`CREATE USER TABLE app.posts (id INT); CREATE SHARED TABLE app.banned (id TEXT PRIMARY KEY);
    CREATE POLICY active ON app.posts AS RESTRICTIVE WITH CHECK (${active})`);
  await root.fail(`ALTER POLICY active ON app.posts USING (${active})`, undefined, /cannot read other tables/);
  const insert = 'INSERT INTO app.posts VALUES (1)',
    ban = "INSERT INTO app.banned VALUES ('ann')";
  const writes = [insert, `BEGIN; ${insert}; COMMIT`, 'UPDATE app.posts SET id = id + 1 WHERE true'];
  await ann.all(writes.join(';'));
  await copyIn('app.posts', '7\n');
  await denied(`BEGIN; ${ban}; ${asAnn(insert)}; COMMIT`, /"active"/, backend);
  const wire = await Wire.connect(server, { user: 'ann' });
  await wire.rows(`BEGIN; ${insert}`);
  await root.ok(ban);
  await assert.rejects(wire.rows('COMMIT'), /40001/);
  wire.close();
  for (const sql of writes) {
    await denied(sql, /"active"/);
  }
  assert.match(await copyIn('app.posts', '8\n'), /active/);
  assert.equal(await text(ann, 'SELECT id FROM app.posts ORDER BY id'), '2 2 7');
});

test('a policy hides rows of a USER table from every read', { singleGroup: 'routing' }, async () => {
  await root.all(`CREATE USER TABLE app.notes (id INT PRIMARY KEY, hidden BOOLEAN, body TEXT, v EMBEDDING(2), f FILE)
      WITH (HISTORY = '1 day');
    CREATE INDEX ON app.notes USING text (body); CREATE INDEX ON app.notes USING hnsw (v vector_cosine_ops)`);
  const select = 'SELECT id FROM app.notes';
  const copies = [select, `${select} ORDER BY id LIMIT 9`].flatMap((sql) => [
    new Copy(ann, 'c', sql, 'auto'),
    new Copy(backend, 'c', asAnn(sql), 'auto'),
  ]);
  const copiesHave = (own: number, all: number) =>
    eventually(() =>
      assert.deepEqual(
        copies.map((c) => c.rows.size),
        [own, all, own, all],
      ),
    );
  await Promise.all(copies.map((copy) => copy.connect()));
  await root.ok(`CREATE POLICY hide ON app.notes AS RESTRICTIVE FOR SELECT
    USING (NOT hidden OR auth.actor() = 'backend')`);
  const insert = (values: string) => `INSERT INTO app.notes VALUES (${values}, '[1,1]', FILE("f"))`;
  await uploadOk(ann, insert("1, false, 'word visible'"), { f: 'my file' });
  await uploadOk(backend, asAnn(insert("2, true, 'word canary'")), { f: 'canary' });
  await copiesHave(1, 2);
  assert.equal(await text(ann, `SHOW CHANGE ${await lastChange()}`), '');

  for (const archived of [false, true]) {
    if (archived) {
      await flush(root, 'app.notes');
    }
    for (const sql of [
      select,
      `${select} WHERE body @@ 'word'`,
      `${select} ORDER BY v <=> '[1,1]' LIMIT 5`,
      `${select} WHERE id * (SELECT 1) >= 0`,
      'SELECT count(*) FROM app.notes',
      'SELECT max(id) FROM app.notes',
      `${select} AS OF '${new Date().toISOString()}'`,
      `${select} FOR UPDATE`,
      'UPDATE app.notes SET body = body WHERE id > 0 RETURNING id',
    ]) {
      assert.match(await text(backend, asAnn(sql)), /2/, sql);
      assert.equal(await text(ann, sql), '1', sql);
    }
    assert.equal(await text(backend, asAnn(`${select} WHERE id = 2`)), '2');
    assert.equal(await text(ann, `${select} WHERE id = 2`), '');
  }
  await root.all(`CREATE USER tenant WITH PASSWORD 'Long-Enough-7!' ROLE service FOR 'a%';
    ALTER USER tenant ALL USERS READ; ALTER USER backend ALL USERS READ`);
  const overAll = `EXECUTE AS ALL USERS (${select} ORDER BY id)`;
  assert.equal(await text(backend, overAll), '1 2');
  assert.match(JSON.stringify(await denied(overAll, /policy hides/, await server.login('tenant'))), /without FOR/);
  await denied('SHOW STATS FOR TABLE app.notes', /policy/);
  for (const [id, status] of [
    [1, 200],
    [2, 404],
  ]) {
    const file = await reference(backend, asAnn(`SELECT f FROM app.notes WHERE id = ${id}`));
    assert.equal((await download(ann, server.url, 'app.notes', { ...file, at: storedName(file) })).status, status);
    const { error } = await ann.sql('UPDATE app.notes SET f = $1 WHERE id = 1', [JSON.stringify(file)]);
    assert.equal(error == null, id === 1);
  }
  const data = await exported();
  assert.match(data, /word visible[^]*my file/);
  assert.doesNotMatch(data, /canary/);

  copies[0].disconnect();
  await backend.ok(asAnn('UPDATE app.notes SET hidden = true WHERE id = 1'));
  await copies[0].connect();
  await copiesHave(0, 2);
  copies.forEach((copy) => copy.disconnect());
});

for (const type of ['user', 'shared']) {
  test(`privileges restrict users and agents in a ${type} table, but not the backend`, async () => {
    const t = `app.${type}_plans`;
    const upgrade = `UPDATE ${t} SET plan = 'pro' WHERE id = 1`;
    await root.all(`CREATE ${type} TABLE ${t} (id SERIAL PRIMARY KEY, title TEXT, plan TEXT DEFAULT 'free', f FILE)
      WITH (HISTORY = '1 day'); CREATE VIEW ${t}_view WITH (security_invoker) AS SELECT id FROM ${t}`);
    if (type === 'shared') {
      assert.match(await root.message(`GRANT ALL ON ${t} TO authenticated`), /also need CREATE POLICY/);
      await denied(`SELECT * FROM ${t}`, /denied/);
      await root.ok(`CREATE POLICY everyone ON ${t} USING (true)`);
    }
    await ann.ok(upgrade);
    await root.fail(`REVOKE UPDATE (plan) ON ${t} FROM authenticated`, undefined, /has it on all of table/);
    await backend.all(`BEGIN; REVOKE INSERT, UPDATE, DELETE ON ${t} FROM authenticated;
      GRANT INSERT (title, f), UPDATE (title) ON TABLE ${t} TO "authenticated"; COMMIT`);
    await uploadOk(ann, `INSERT INTO ${t} (title, f) VALUES ('canary', FILE("f"))`, { f: 'canary' });
    assert.match(await undo(), /skipped.*DELETE privilege/);
    await ann.ok(`UPDATE ${t} SET title = 'b' WHERE id = 1`);
    assert.match(await undo(), /restored/);
    await backend.ok(asAnn(upgrade));
    const onPlan = /privilege on column \W+plan/;
    assert.match(await undo(), onPlan);

    for (const sql of [
      upgrade,
      asAnn(upgrade),
      `UPDATE ${t} SET (title, plan) = ('a', 'b') WHERE true`,
      `UPDATE ${t} SET plan = v FROM (SELECT 'x' AS v) s WHERE true`,
      `INSERT INTO ${t} (plan) SELECT 'pro'`,
      `INSERT INTO ${t} (title) VALUES ('') ON CONFLICT (id) DO UPDATE SET plan = DEFAULT`,
      `WITH w AS (${upgrade} RETURNING id) SELECT * FROM w`,
      `DO $$ BEGIN ${upgrade}; END $$`,
    ]) {
      await denied(sql, onPlan);
    }
    assert.match(await copyIn(`${t} (plan)`, 'pro\n'), onPlan);
    assert.match(await streamInto(`${t}/plan/1`), onPlan);
    await assert.rejects(agent.write(upgrade), onPlan);
    await denied(`DELETE FROM ${t} WHERE true`, /DELETE privilege/);
    await denied(`TRUNCATE ${t}`, /DELETE privilege/);
    await denied(`SELECT setval('${t}_id_seq', 7)`, /INSERT privilege/);
    assert.equal(
      await text(
        ann,
        `SELECT has_table_privilege('${t}', 'update'),
      has_any_column_privilege('${t}', 'update'), has_column_privilege('${t}', 'title', 'update'),
      has_column_privilege('${t}', 3, 'update')`,
      ),
      'false,true,true,false',
    );
    await root.ok(`ALTER TABLE ${t} RENAME COLUMN title TO name`);
    assert.equal(
      await text(
        root,
        `SELECT privilege, column_name FROM system.privileges
      WHERE table_name = '${type}_plans' AND grantee = 'authenticated' ORDER BY 1, 2`,
      ),
      'INSERT,f INSERT,name SELECT, TRUNCATE, UPDATE,name',
    );

    const file = await reference(ann, `SELECT f FROM ${t}`);
    const reads = [
      `SELECT id FROM ${t}`,
      `SELECT count(*) FROM ${t}`,
      `SELECT * FROM ${t}_view`,
      `SELECT id * (SELECT 1) FROM ${t}`,
    ];
    const socket = await Socket.open(ann);
    for (const [i, sql] of reads.entries()) {
      await ann.ok(sql);
      socket.subscribe(`s${i}`, sql);
      await socket.take(1, `s${i}`);
    }
    const isListed = async () => JSON.stringify(await agent.ok('schema')).includes(`"${t}"`);
    assert.ok(await isListed());
    await root.ok(`REVOKE SELECT ON ${t} FROM PUBLIC, authenticated`);
    assert.ok(!(await isListed()));
    for (const i of reads.keys()) {
      await socket.find((m) => m.subscription_id === `s${i}` && m.code === 'UNAUTHORIZED');
    }
    await socket.close();
    for (const sql of [
      ...reads,
      `UPDATE ${t} SET name = plan WHERE true`,
      `SHOW STATS FOR TABLE ${t}`,
      `UPDATE ${t} SET name = '' WHERE true RETURNING *`,
      `INSERT INTO ${t} DEFAULT VALUES RETURNING id`,
    ]) {
      await denied(sql, /SELECT privilege/);
    }
    assert.equal(await text(backend, asAnn(reads[0])), '1');
    assert.equal(await text(ann, `SHOW CHANGE ${await lastChange()}`), '');
    assert.equal((await download(ann, server.url, t, { ...file, at: storedName(file) })).status, 403);
    const other = await server.createUser(`${type}_exporter`);
    await other.ok(`INSERT INTO ${t} (name) VALUES ('canary')`);
    assert.doesNotMatch(await exported(other), /canary/);
    await ann.ok(`INSERT INTO ${t} DEFAULT VALUES`);
  });
}

test('the grants of a Supabase script run, and a revocation that cannot be enforced fails', async () => {
  const create = "CREATE OR REPLACE FUNCTION s.f(n int) RETURNS int LANGUAGE sql AS 'SELECT n'";
  await root.all(`CREATE USER TABLE s.a (id SERIAL); CREATE STREAM TABLE s.b (id INT) WITH (TTL_SECONDS = 9);
    CREATE VIEW s.v AS SELECT 1 AS n; ${create};
    REVOKE ALL ON ALL TABLES IN SCHEMA s FROM anon, authenticated; REVOKE ALL ON FUNCTION s.f(integer) FROM PUBLIC;
    BEGIN; GRANT ALL ON s.a, s.b TO PUBLIC; ROLLBACK; ${create}`);
  const uses = ['INSERT INTO s.a VALUES (1)', 'INSERT INTO s.b VALUES (1)', 'SELECT s.f(1)', 'SELECT 1 + s.f(1)'];
  for (const sql of uses) {
    await denied(sql, /privilege is required/);
  }
  assert.equal(await ann.value("SELECT has_function_privilege('s.f(int)', 'execute')"), false);
  for (const objects of [
    'SCHEMA s',
    'ALL TABLES IN SCHEMA s',
    'ALL ROUTINES IN SCHEMA s',
    'ALL SEQUENCES IN SCHEMA s',
    'SEQUENCE s.a_id_seq',
    's.v',
  ]) {
    await root.ok(`GRANT ALL PRIVILEGES ON ${objects} TO postgres, anon, authenticated, service_role`);
  }
  await ann.all(uses.join(';'));
  for (const sql of [
    'REVOKE ALL ON s.a FROM ann',
    'GRANT SELECT (id) ON s.a TO anon',
    'GRANT ALL ON s.a TO anon WITH GRANT OPTION',
  ]) {
    assert.equal((await root.fail(sql)).sqlstate, '0A000', sql);
  }
});

test("a SECURITY DEFINER function bypasses the rules only while it runs, in the caller's partition", {
  singleGroup: 'wide transaction',
}, async () => {
  const insert = "INSERT INTO app.sent (body) VALUES ('x')";
  await root.all(`CREATE SHARED TABLE app.usage (id TEXT PRIMARY KEY, n INT CHECK (n <= 3));
    CREATE USER TABLE app.sent (body TEXT NOT NULL); CREATE USER TABLE s.sent (body TEXT);
    CREATE POLICY never ON app.sent AS RESTRICTIVE WITH CHECK (false); REVOKE INSERT ON app.sent FROM PUBLIC;
    CREATE FUNCTION app.used() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT max(n) FROM app.usage';
    CREATE FUNCTION app.wipe() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'ALTER TABLE app.usage DROP COLUMN n';
    CREATE FUNCTION app.send(message TEXT) RETURNS int SECURITY DEFINER LANGUAGE sql AS $$
      INSERT INTO app.usage VALUES (CURRENT_USER(), 1) ON CONFLICT (id) DO UPDATE SET n = usage.n + 1;
      INSERT INTO sent VALUES (CASE WHEN message <> '' THEN message END);
      SELECT used();
    $$`);
  await denied("SELECT app.send('a')", /EXECUTE privilege/);
  await root.ok('GRANT EXECUTE ON FUNCTION app.send, app.wipe TO authenticated');
  await denied("SELECT app.send('a')", /EXECUTE privilege/, backend);
  assert.deepEqual(await ann.rows('SELECT app.send($1)', ['a'], 's'), [[1]]);
  await ann.fail("SELECT app.send('')", undefined, /null/i);
  for (const sql of [
    'SELECT app.used()',
    'SELECT app.send(app.used()::text)',
    'SELECT app.wipe()',
    'SELECT app.send((SELECT id FROM app.usage))',
    `BEGIN; SELECT app.send('b'); ${insert}; COMMIT`,
    `DO $$ BEGIN PERFORM app.send('b'); ${insert}; END $$`,
    `DO $$ BEGIN PERFORM app.send(''); EXCEPTION WHEN OTHERS THEN ${insert}; END $$`,
  ]) {
    assert.match((await ann.fail(sql)).sqlstate!, /42501|0A000/, sql);
  }
  assert.equal((await ann.sql('SELECT max(n) FROM app.usage', [], 'app')).error?.sqlstate, '42501');
  const wire = await Wire.connect(server, { user: 'ann' });
  assert.equal(await wire.value("SELECT app.send('b')"), '2');
  await assert.rejects(wire.rows(insert), /42501/);
  wire.close();
  await Promise.all(Array.from({ length: 8 }, () => ann.sql("SELECT app.send('c')")));
  assert.equal(await text(ann, 'SELECT body FROM app.sent ORDER BY 1'), 'a b c');
  assert.equal(await text(root, 'SELECT id, n FROM app.usage'), 'ann,3');

  await root.all(`CREATE FUNCTION app.reset() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql
      AS 'BEGIN DELETE FROM usage WHERE id = current_user; RETURN NULL; END';
    CREATE TRIGGER a_reset AFTER INSERT ON app.chats FOR EACH ROW EXECUTE FUNCTION app.reset()`);
  await denied('INSERT INTO app.chats VALUES (9)', /policy "own"/);
  await ann.ok('INSERT INTO app.chats VALUES (2)');
  await backend.ok(asAnn('INSERT INTO app.chats VALUES (3)'));
  assert.equal(await text(root, 'SELECT id FROM app.usage'), '');
});

test('agents call functions within their scopes and budgets, and the backend calls them for a user', {
  singleGroup: 'earlier test',
}, async () => {
  await root.all(`CREATE FUNCTION app.note() RETURNS text SECURITY DEFINER LANGUAGE sql AS $$
      INSERT INTO sent VALUES ('note');
      INSERT INTO sent VALUES ('note') RETURNING concat(current_user, auth.actor()) $$;
    GRANT EXECUTE ON FUNCTION app.note TO authenticated`);
  const call = 'SELECT app.note()',
    count = "SELECT count(*) FROM app.sent WHERE body = 'note'";
  const results = await backend.all(`${asAnn(call)}; SELECT current_user`);
  assert.deepEqual(
    results.map((result) => result.rows),
    [[['annbackend']], [['backend']]],
  );
  await assert.rejects(agent.write("SELECT app.send('a')"), /scope/);
  await agent.fails('query', { sql: call });
  const limited = await Agent.create(ann, 'limited', "SCOPE = 'read, write', MAX_WRITES = 7");
  const { rows, change_id } = await limited.write(call);
  assert.equal(rows, 2);
  assert.equal((await limited.write([call, call])).rows, 4);
  await assert.rejects(limited.write(call), /MAX_WRITES/);
  assert.equal(await text(ann, count), '8');
  await ann.ok(`UNDO ${change_id}`);
  assert.equal(await text(ann, count), '6');
});

test('the server and the CLI keep a BEGIN ATOMIC body in one statement', async () => {
  const script = `CREATE OR REPLACE FUNCTION s.atomic(k int) RETURNS text SECURITY DEFINER -- a comment
    BEGIN ATOMIC
      INSERT INTO s.a VALUES (k);
      SELECT CASE WHEN max(id) = k THEN 'it''s; end' END FROM s.a; -- the result
    END; SELECT s.atomic(77)`;
  assert.deepEqual((await root.all(script))[1].rows, [["it's; end"]]);
  assert.match(kalam('-c', script), /it's; end/);
  await root.fail('CREATE FUNCTION s.open() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2', undefined, /syntax error/);
});

test('a user cannot take a hidden file by its ID, even through a SECURITY DEFINER function', async () => {
  await root.all("CREATE SHARED TABLE d.readers (id INT, name TEXT); INSERT INTO d.readers VALUES (2, 'ann')");
  for (const [name, type, rule, seesSecond] of [
    [
      'policy',
      'SHARED',
      'CREATE POLICY p ON @ USING (id IN (SELECT id FROM d.readers WHERE name = current_user))',
      true,
    ],
    ['private', 'SHARED', '', false],
    ['hidden', 'USER', 'CREATE POLICY p ON @ AS RESTRICTIVE USING (id = 2 OR auth.actor() IS NOT NULL)', true],
    ['revoked', 'USER', 'REVOKE SELECT ON @ FROM PUBLIC', false],
  ] as const) {
    const t = `d.${name}_files`,
      inPartition = type === 'USER' ? asAnn : String;
    await root.all(`CREATE ${type} TABLE ${t} (id INT, f FILE);
      CREATE FUNCTION ${t}_add(doc FILE) RETURNS void SECURITY DEFINER LANGUAGE sql
        AS 'INSERT INTO ${t} VALUES (3, doc); UPDATE ${t} SET id = 4 WHERE id = 3';
      GRANT EXECUTE ON FUNCTION ${t}_add TO authenticated; ${rule.replace('@', t)}`);
    for (const id of [1, 2]) {
      await uploadOk(root, inPartition(`INSERT INTO ${t} VALUES (${id}, FILE("f"))`), { f: `file ${id}` });
      const file = await root.value(inPartition(`SELECT f FROM ${t} WHERE id = ${id}`));
      if (id === 2 && seesSecond) {
        await ann.ok(`SELECT ${t}_add($1)`, [file]);
      } else {
        await ann.fail(`SELECT ${t}_add($1)`, undefined, /file that is not stored/, [file]);
        await ann.fail(`INSERT INTO ${t} VALUES (2, $1)`, undefined, /file that is not stored|denied/, [file]);
      }
    }
    await ann.ok(`SELECT ${t}_add(NULL)`);
  }
  await uploadOk(ann, 'INSERT INTO d.revoked_files VALUES (5, FILE("f"))', { f: 'file 1' });
});

test('a restored copy does not expose rows that newer rules hide', async () => {
  await root.all(`CREATE USER TABLE r.a (id INT); CREATE USER TABLE r.b (id INT);
    CREATE SHARED TABLE r.c (id INT) WITH (ACCESS_LEVEL = 'PUBLIC');
    CREATE SHARED TABLE r.d (id INT) WITH (ACCESS_LEVEL = 'PUBLIC')`);
  await runJob("BACKUP DATABASE r TO 'b/r'");
  await root.all(`CREATE POLICY hide ON r.a AS RESTRICTIVE USING (false); REVOKE SELECT ON r.b, r.c FROM PUBLIC;
    ALTER TABLE r.b RENAME TO renamed; ALTER TABLE r.d SET ACCESS LEVEL PRIVATE`);
  for (const t of ['r.a', 'r.b', 'r.c', 'r.d']) {
    assert.match(await runJob(`RESTORE TABLE ${t} FROM 'b/r' INTO ${t}_old`), t === 'r.d' ? /no access/ : /revoked/);
    await denied(`SELECT * FROM ${t}_old`, /denied/);
  }
});

test('the triggers of a restored copy do not change live tables', async () => {
  await root.all(`CREATE USER TABLE shop.orders (id INT); CREATE USER TABLE shop.refunds (id INT);
    CREATE FUNCTION shop.refund() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
      BEGIN INSERT INTO refunds VALUES (OLD.id); RETURN NULL; END $$;
    CREATE TRIGGER refund AFTER DELETE ON shop.orders FOR EACH ROW EXECUTE FUNCTION shop.refund()`);
  await ann.ok('INSERT INTO shop.orders VALUES (1)');
  await runJob("BACKUP DATABASE shop TO 'b/shop'");
  const restore = "RESTORE TABLE shop.orders FROM 'b/shop'";
  assert.match(await runJob(`${restore} INTO shop.monday`), /triggers are disabled/);
  await root.ok('ALTER TABLE shop.orders RENAME TO renamed');
  assert.match(await runJob(restore), /triggers are disabled/);
  for (const copy of ['shop.monday', 'shop.orders']) {
    await denied(`DELETE FROM ${copy} WHERE true`, /privilege/);
    await root.ok(asAnn(`DELETE FROM ${copy} WHERE true`));
  }
  assert.equal(await text(ann, 'SELECT id FROM shop.refunds'), '');

  await root.all('DROP TABLE shop.orders; DROP TABLE shop.renamed');
  await runJob(restore);
  await ann.ok('DELETE FROM shop.orders WHERE true');
  assert.equal(await text(ann, 'SELECT id FROM shop.refunds'), '1');
});

test('constraint errors in a SECURITY DEFINER function omit the values', async () => {
  await root.all(`CREATE SHARED TABLE d.keys (k TEXT PRIMARY KEY, u TEXT UNIQUE);
    CREATE SHARED TABLE d.refs (a TEXT REFERENCES d.keys, b TEXT REFERENCES d.keys DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO d.keys VALUES ('canary', 'canary2'); INSERT INTO d.refs (a) VALUES ('canary')`);
  for (const body of [
    'INSERT INTO keys (k) SELECT k FROM keys',
    'INSERT INTO keys SELECT u, u FROM keys',
    'INSERT INTO refs (a) SELECT u FROM keys',
    'INSERT INTO refs (b) SELECT u FROM keys',
    'DELETE FROM keys WHERE true',
  ]) {
    await root.all(`CREATE OR REPLACE FUNCTION d.violate() RETURNS void SECURITY DEFINER LANGUAGE sql AS '${body}';
      GRANT EXECUTE ON FUNCTION d.violate TO authenticated`);
    assert.doesNotMatch(JSON.stringify(await ann.fail('SELECT d.violate()', undefined, /violates/)), /canary/);
  }
});

test('a user cannot move the sequences of a table with rules', async () => {
  await root.all(`CREATE SEQUENCE d.numbers; CREATE USER TABLE d.ids (id SERIAL, n INT DEFAULT nextval('d.numbers'));
    CREATE POLICY keep ON d.ids AS RESTRICTIVE FOR UPDATE USING (false)`);
  for (const name of ['d.ids_id_seq', 'd.numbers']) {
    await denied(`SELECT setval('${name}', 2147483647)`, /sequences of table d.ids/);
    await backend.ok(asAnn(`SELECT setval('${name}', 7)`));
    assert.equal(await text(ann, `SELECT nextval('${name}')`), '8');
    await root.ok('REVOKE INSERT ON d.ids FROM PUBLIC');
    await denied(`SELECT nextval('${name}')`, /INSERT privilege/);
    await root.ok('GRANT INSERT ON d.ids TO PUBLIC');
  }
});

test('a stream names the policy that protects its row, and rejects user_id', async () => {
  await root.all(`CREATE USER TABLE d.replies (id INT PRIMARY KEY, body TEXT);
    CREATE POLICY frozen ON d.replies AS RESTRICTIVE FOR UPDATE USING (false)`);
  await ann.ok("INSERT INTO d.replies VALUES (1, 'reply')");
  const response = await new Streams(server, ann.token).fetch('PUT', 'into/d.replies/body/1', 'forged', CLOSE);
  assert.match(await response.text(), /policy \W+frozen/);
  assert.equal(response.status, 403);
  assert.equal(await text(ann, 'SELECT body FROM d.replies'), 'reply');
});

test('rows that ALTER COLUMN rewrites have the cause migration', { singleGroup: 'rejected statement' }, async () => {
  await root.all(`CREATE USER TABLE d.counts (id INT PRIMARY KEY, n INT); INSERT INTO d.counts VALUES (1, 1);
    CREATE TOPIC d.mirror; ALTER TOPIC d.mirror ADD SOURCE d.counts ON UPDATE WITH (causes = 'write, migration')`);
  await root.ok('ALTER TABLE d.counts ALTER COLUMN n TYPE INT USING n + 1');
  assert.deepEqual(
    (await root.objects('CONSUME FROM d.mirror FROM EARLIEST')).map((m) => m.cause),
    ['migration'],
  );
});

test('a SECURITY DEFINER function with BEGIN ATOMIC resolves names in its own namespace', async () => {
  await root.ok('CREATE FUNCTION d.reader() RETURNS text SECURITY DEFINER BEGIN ATOMIC SELECT name FROM readers; END');
  assert.equal(await root.value('SELECT d.reader()'), 'ann');
});

test('a function can read the catalog in a request with an Idempotency-Key', {
  singleGroup: 'earlier test',
}, async () => {
  await root.ok(`CREATE FUNCTION d.add() RETURNS int LANGUAGE sql
    AS 'WITH w AS (INSERT INTO d.counts VALUES (2, 5) RETURNING n) SELECT n FROM w;
      SELECT 5 FROM pg_class LIMIT 1'`);
  const response = await ann.post('/v1/api/sql', { sql: 'SELECT d.add()' }, { 'idempotency-key': 'with' });
  assert.deepEqual((await response.json()).results[0].rows, [[5]]);
});

test('loops, nested calls and EXECUTE have the rights of a static statement', async () => {
  await server.createUser('acme-bo');
  await server.createUser('acme', 'service');
  await root.all(`ALTER USER acme FOR 'acme-%'; CREATE NAMESPACE dyn;
    CREATE TABLE dyn.t (id INT, owner TEXT); CREATE POLICY own ON dyn.t USING (owner = current_user);
    CREATE TABLE dyn.secret (id INT); REVOKE ALL ON dyn.secret FROM PUBLIC;
    INSERT INTO dyn.t VALUES (1, 'ann'), (1, 'acme-bo'), (1, 'other');
    CREATE FUNCTION dyn.run(q TEXT) RETURNS INT LANGUAGE plpgsql AS 'BEGIN EXECUTE q; RETURN 1; END';
    CREATE FUNCTION dyn.nested(q TEXT) RETURNS SETOF INT LANGUAGE plpgsql
      AS 'BEGIN FOR i IN 1..2 LOOP RETURN NEXT dyn.run(q); END LOOP; END';
    CREATE FUNCTION dyn.everyone() RETURNS SETOF dyn.t LANGUAGE sql SECURITY DEFINER AS 'SELECT * FROM dyn.t'`);
  const tenant = await server.login('acme');
  const shared = await Agent.create(ann, 'shared', "SCOPE = 'read, write, write:shared'");
  const forBo = (sql: string) => tenant.ok(`EXECUTE AS USER 'acme-bo' (${sql})`);
  const forms = (sql: string) => [`SELECT dyn.run($q$${sql}$q$)`, `SELECT * FROM dyn.nested($q$${sql}$q$)`];
  const forbidden = {
    "INSERT INTO dyn.t VALUES (2, 'other')": /policy/,
    'SELECT * FROM dyn.secret': /privilege|read denied/,
    'SELECT * FROM dyn.everyone()': /EXECUTE privilege/,
    'DROP TABLE dyn.t': /PERMISSION_DENIED|Insufficient privileges/,
    'SET ROLE root': /SET in PL/,
    "SELECT set_config('role', 'root', true)": /set_config\(\) in a/,
    "EXECUTE AS USER 'root' (SELECT 1)": /syntax error/,
    'SELECT 1; COMMIT': /transaction control/,
    COMMIT: /transaction control/,
  };
  for (const run of [(sql: string) => ann.ok(sql), (sql: string) => shared.write(sql), forBo]) {
    for (const [sql, message] of Object.entries(forbidden)) {
      for (const form of forms(sql)) {
        await assert.rejects(run(form), message);
      }
    }
    await run(forms('UPDATE dyn.t SET id = id + 1 WHERE id > 0')[1]);
  }
  await tenant.fail(forms('CREATE TABLE dyn.mine (id INT)')[0], 'PERMISSION_DENIED');
  await assert.rejects(agent.write(forms('DELETE FROM dyn.t WHERE id > 0')[1]), /scope/);
  await shared.fails('query', { sql: forms('DELETE FROM dyn.t WHERE id > 0')[1] });

  await root.ok('GRANT EXECUTE ON FUNCTION dyn.everyone TO authenticated');
  const counts = 'SELECT e.*, (SELECT count(*) FROM dyn.t) FROM dyn.everyone() e ORDER BY id';
  assert.equal(await text(ann, counts), '1,other,1 3,acme-bo,1 5,ann,1');
});

test('the rules survive a dump, a restore and a restart', { singleGroup: 'earlier test' }, async () => {
  const dump = () => kalam('dump', 'app', '--without-files');
  const rules = (sql: string) => sql.match(/^(CREATE POLICY|GRANT|REVOKE) .*/gm)!.sort();
  const original = dump();
  await runJob("BACKUP DATABASE app TO 'b/app'");
  await root.ok('DROP NAMESPACE app CASCADE');
  kalam('-c', original);
  assert.deepEqual(rules(dump()), rules(original));
  await root.ok('DROP NAMESPACE app CASCADE');
  await runJob("RESTORE DATABASE app FROM 'b/app'");
  await server.restart();
  assert.deepEqual(rules(dump()), rules(original));
  await runJob("RESTORE TABLE app.notes FROM 'b/app' INTO app.found");
  await denied('SELECT id FROM app.found', /SELECT privilege/);
  await root.ok('GRANT SELECT ON app.found TO authenticated');
  assert.equal(await text(ann, 'SELECT id FROM app.found'), '');
  await denied("INSERT INTO app.messages (id, role) VALUES (1, 'assistant')", /"own"/);
  await denied("INSERT INTO app.user_plans (name, plan) VALUES ('', '')", /column "plan"/);
  await ann.ok("SELECT app.send('restored')");
  await denied('SELECT app.used()', /EXECUTE privilege/);
});
