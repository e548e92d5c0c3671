// Tests policies that read tables with policies, where they differ from PostgreSQL or use features that it lacks.
// postgres.test.ts compares the rest.
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import { Copy } from '../lib/copy.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  server = await Server.start({ config: { 'storage.durability': 'async' } });
  root = server.root();
  ann = await server.createUser('ann');
});
after(() => server.stop());

// Ann owns room 1, and is a member of rooms 2 and 3. Each room has one message with the same id.
beforeEach(() =>
  root.all(`DROP NAMESPACE IF EXISTS t CASCADE; CREATE NAMESPACE t;
    CREATE TABLE t.rooms (id INT PRIMARY KEY, owner TEXT);
    CREATE TABLE t.members (who TEXT, room INT, active BOOLEAN, PRIMARY KEY (who, room));
    CREATE TABLE t.messages (id INT PRIMARY KEY, room INT, body TEXT DEFAULT 'hello')
      WITH (HISTORY = '1 day', SHARE_HISTORY = true);
    INSERT INTO t.rooms VALUES (1, 'ann'), (2, 'ben'), (3, 'ben'), (4, 'ben');
    INSERT INTO t.members VALUES ('ann', 2, TRUE), ('ann', 3, FALSE),
      ('ben', 1, TRUE), ('ben', 3, TRUE), ('ben', 4, TRUE);
    INSERT INTO t.messages (id, room) SELECT id, id FROM t.rooms;
    CREATE POLICY see ON t.messages USING (EXISTS (SELECT FROM t.rooms r WHERE r.id = room))`),
);

const joined = '(SELECT room FROM t.members WHERE who = current_user)';
const owned = '(SELECT id FROM t.rooms WHERE owner = current_user_id())';
const visible = async (from = 't.messages') => (await ann.rows(`SELECT room FROM ${from} ORDER BY 1`)).flat();
async function assertRecursion(client: Client, sql: string): Promise<void> {
  const error = await client.fail(sql);
  assert.equal(error.sqlstate, '42P17', error.message);
  assert.match(error.hint!, /SECURITY DEFINER/);
}

test('a table without row-level security is read completely, and needs no privilege', async () => {
  await root.ok('REVOKE SELECT ON t.rooms FROM authenticated');
  assert.deepEqual(await visible(), [1, 2, 3, 4]);
  await ann.fail('SELECT * FROM t.rooms', 'PERMISSION_DENIED');
  await root.ok('ALTER TABLE t.rooms ENABLE ROW LEVEL SECURITY');
  await ann.fail('SELECT * FROM t.messages', 'PERMISSION_DENIED', /table rooms/);
});

test('a new table has all privileges, and any policy hides its rows from other policies', async () => {
  await root.ok('CREATE POLICY add ON t.rooms FOR INSERT WITH CHECK (TRUE)');
  await ann.ok("INSERT INTO t.rooms VALUES (5, 'ann')");
  assert.deepEqual(await visible(), []);
});

test('only the subqueries on a cycle skip permissive policies, and none skips restrictive ones', async () => {
  await root.all(`CREATE POLICY see ON t.rooms USING (id IN ${joined});
    CREATE POLICY manage ON t.members USING (room IN ${owned})`);
  assert.deepEqual([await visible(), await visible('t.members')], [[2, 3], [1]]);
  await root.ok('CREATE POLICY active ON t.members AS RESTRICTIVE USING (active)');
  assert.deepEqual(await visible(), [2]);
  await root.ok(`ALTER POLICY see ON t.messages USING (room IN ${joined})`);
  assert.deepEqual(await visible(), []);
});

test('every statement that would create another cycle fails', async () => {
  const always = 'CREATE OR REPLACE FUNCTION t.f(r INT) RETURNS BOOLEAN LANGUAGE sql';
  const body = "AS 'SELECT EXISTS (SELECT FROM t.messages WHERE room = r)'";
  const back = 'USING (id IN (SELECT room FROM t.messages))';
  for (const sql of [
    'CREATE POLICY p ON t.members USING (room IN (SELECT room FROM t.members))',
    'CREATE POLICY p ON t.members USING (room IN (SELECT room FROM t.members WHERE who = current_user OR active))',
    `CREATE POLICY p ON t.members AS RESTRICTIVE USING (room IN ${joined})`,
    'CREATE POLICY p ON t.rooms USING (id IN (SELECT room FROM t.messages WHERE body = current_user))',
    `CREATE POLICY p ON t.rooms USING (TRUE); ALTER POLICY p ON t.rooms ${back}`,
    `ALTER TABLE t.rooms DISABLE ROW LEVEL SECURITY; CREATE POLICY p ON t.rooms ${back};
      ALTER TABLE t.rooms ENABLE ROW LEVEL SECURITY`,
    `${always} AS 'SELECT TRUE'; CREATE POLICY p ON t.rooms USING (t.f(id)); ${always} ${body}`,
    `${always} SECURITY DEFINER ${body}; CREATE POLICY p ON t.rooms USING (t.f(id));
      ALTER FUNCTION t.f SECURITY INVOKER`,
  ]) {
    await assertRecursion(root, `BEGIN; ${sql}; COMMIT`);
  }
  await root.ok(`CREATE POLICY p ON t.rooms FOR DELETE ${back}`);
});

test('a cycle through a function reveals no row that the policies hide', async () => {
  await root.all(`CREATE FUNCTION t.is_member(r INT) RETURNS BOOLEAN RETURN r IN ${joined};
    CREATE POLICY see ON t.members USING (CASE WHEN who = current_user THEN active ELSE t.is_member(room) END)`);
  await assertRecursion(ann, 'SELECT * FROM t.members');
  await root.ok('CREATE POLICY own ON t.members USING (who = current_user)');
  assert.deepEqual(await visible('t.members'), [2, 3, 3]);
});

test('plans and live queries follow a change to a policy that they skip', async () => {
  await root.all(`CREATE TABLE t.invitations (who TEXT, room INT);
    CREATE POLICY see ON t.rooms USING (id IN ${joined});
    CREATE POLICY see ON t.members USING (room IN (SELECT room FROM t.invitations WHERE who = current_user));
    CREATE POLICY see ON t.invitations USING (room IN ${owned})`);
  const copy = new Copy(ann, 'q', 'SELECT * FROM t.messages');
  await copy.connect();
  assert.deepEqual([await visible(), copy.rows.size], [[2, 3], 2]);

  await root.ok('DROP POLICY see ON t.invitations'); // opens the cycle
  await copy.socket!.sync();
  assert.deepEqual([await visible(), copy.rows.size], [[], 0]);
  copy.disconnect();
});

test('searches and history apply nested policies', async () => {
  await root.ok('CREATE POLICY own ON t.rooms USING (owner = current_user)');
  assert.deepEqual(await visible("t.messages WHERE body @@ 'hello'"), [1]);
  const now = await root.value('SELECT now()::text');
  await root.ok('DELETE FROM t.messages WHERE TRUE');
  assert.deepEqual(await ann.rows(`SELECT room FROM t.messages AS OF '${now}'`), [[1]]);
});

test('the conditions of a subquery never see a hidden row', async () => {
  await root.all(`CREATE POLICY own ON t.rooms USING (owner = current_user);
    ALTER POLICY see ON t.messages USING (room IN (SELECT id FROM t.rooms WHERE 1 / (id - 4) < 1))`);
  assert.deepEqual(await visible(), [1]);
});

test('DISABLE does not open the tables whose policies read the table', async () => {
  await root.all('CREATE POLICY own ON t.rooms USING (FALSE); ALTER TABLE t.rooms DISABLE ROW LEVEL SECURITY');
  await ann.fail('SELECT * FROM t.messages', 'PERMISSION_DENIED', /disabled/);
});
