// Tests how policies appear in listings, EXPLAIN and `kalam`, and that dumps and backups preserve them.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { awaitJob, jobOf } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { PATIENCE_MS } from '../lib/random.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';

const MEMBER = 'room IN (SELECT room FROM s.members WHERE who = current_user_id())';
let server: Server, root: Client, ann: Client;

function kalam(at: Server, ...args: string[]): string {
  const r = spawnSync(cliBinary, ['-p', String(at.port), ...args], {
    cwd: at.dir,
    env: cleanEnv(at.dir),
    encoding: 'utf8',
    timeout: PATIENCE_MS,
  });
  assert.equal(r.status, 0, `kalam ${args.join(' ')}: ${r.stderr}`);
  return r.stdout;
}
async function job(sql: string): Promise<string> {
  const { status, message } = await awaitJob(root, jobOf(await root.message(sql))!);
  assert.equal(status, 'completed', String(message));
  return String(message);
}
const explain = async (sql: string) => (await root.rows(`EXECUTE AS USER 'ann' (EXPLAIN ${sql})`)).join('\n');
const seen = async (table: string) => String(await ann.rows(`SELECT id FROM ${table} ORDER BY id`));

before(async () => {
  server = await Server.start();
  [root, ann] = [server.root(), await server.createUser('ann')];
  await root.all(`CREATE NAMESPACE s;
    CREATE TABLE s.posts (id INT PRIMARY KEY, room INT, draft BOOLEAN);
    CREATE INDEX by_room ON s.posts (room);
    COMMENT ON TABLE s.posts IS 'no statement;\nCREATE POLICY x';
    CREATE TABLE s.members (who TEXT, room INT, PRIMARY KEY (who, room));
    CREATE TABLE s.news (id INT PRIMARY KEY) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO s.posts VALUES (1, 1, FALSE), (2, 1, TRUE), (3, 2, FALSE), (4, 3, FALSE);
    INSERT INTO s.members VALUES ('ann', 1); INSERT INTO s.news VALUES (1);
    CREATE POLICY "Members ""read""; all." ON s.posts FOR SELECT TO anon, authenticated USING (${MEMBER} -- why
    );
    CREATE POLICY published ON s.posts AS RESTRICTIVE USING (NOT draft) WITH CHECK (TRUE);
    CREATE POLICY own ON s.members FOR INSERT WITH CHECK (who = CURRENT_USER());
    ALTER TABLE s.members DISABLE ROW LEVEL SECURITY`);
});
after(() => server.stop());

test('pg_policies and SHOW POLICIES list the policies', async () => {
  const posts = [
    ['s', 'posts', 'Members "read"; all.', 'PERMISSIVE', '{anon,authenticated}', 'SELECT', MEMBER, null],
    ['s', 'posts', 'published', 'RESTRICTIVE', '{public}', 'ALL', 'NOT draft', 'TRUE'],
  ];
  assert.deepEqual(await root.rows('SHOW POLICIES ON s.posts'), posts);
  assert.deepEqual(
    await root.rows(`SELECT schemaname, tablename, policyname, permissive, roles, cmd, qual, with_check
    FROM system.pg_policies WHERE pg_policies.tablename = 'posts' ORDER BY policyname`),
    posts,
  );
  assert.deepEqual(await root.rows('SELECT tablename, count(*) FROM pg_catalog.pg_policies GROUP BY 1 ORDER BY 1'), [
    ['members', '1'],
    ['posts', '2'],
  ]);
  assert.equal((await root.objects('SHOW POLICIES ON s.members'))[0].with_check, 'who = CURRENT_USER()');
  await root.fail('SHOW POLICIES ON s.nothing', undefined, /not found/);

  for (const sql of ['SHOW POLICIES', 'SELECT * FROM system.pg_policies']) {
    // Users see no policy expressions, and no policies of tables that they cannot access.
    assert.deepEqual(
      await ann.rows(sql),
      posts.map((row) => [...row.slice(0, 6), null, null]),
    );
  }
  assert.deepEqual(await ann.rows('SELECT DISTINCT tablename, qual, with_check FROM pg_policies'), [
    ['posts', null, null],
  ]);
  assert.deepEqual(await ann.rows('SHOW POLICIES ON s.members'), []);
});

test('users can discover a table to which policies give them access', async () => {
  assert.match(String(await ann.rows('SHOW TABLES IN s')), /"row_security":true/);
  assert.match(String(await ann.rows('DESCRIBE s.posts')), /draft/);
  assert.match(String(await ann.rows('SELECT table_name FROM information_schema.columns')), /posts/);
  kalam(server, 'types', '--token', ann.token, '-o', 'types.ts');
  assert.match(readFileSync(join(server.dir, 'types.ts'), 'utf8'), /s\.posts/);
  assert.match((await ann.fail('SELECT * FROM s.post')).hint!, /Perhaps you meant s\.posts/);
  assert.match((await ann.fail('SELECT * FROM posts')).hint!, /Perhaps you meant s\.posts\. Use the qualified name/);
  assert.equal((await ann.fail('SELECT * FROM s.member')).hint, undefined);
});

test('EXPLAIN lists the policies, and EXPLAIN (POLICIES) counts the rows that each allows', async () => {
  const both = 'for SELECT: "Members "read"; all." AND "published"';
  assert.equal(
    await explain('SELECT id FROM s.posts'),
    `Native select from s.posts
  Partition: shared
  Access: index by_room: room IN (the caller's set of s.members)
  Policies ${both}
  Order: id; sorted`,
  );
  assert.match(
    await explain('SELECT room FROM s.posts GROUP BY ROLLUP (room)'),
    /set of s\.members\)\n {2}Policies for SELECT/,
  );
  assert.ok(
    (await explain('UPDATE s.posts SET draft = TRUE WHERE id = 1')).endsWith(`
  Policies for UPDATE: no policy allows any row
  Policies ${both}
  Changed rows, policies for UPDATE: no policy allows any row
  Changed rows, policies ${both}`),
  );

  const counts = async (sql: string) => (await explain(`(POLICIES) ${sql}`)).split(/ ms\n/)[1];
  const all = 'Policies on s.posts allow 1 of 4 rows\n  "Members "read"; all.": 2\n  "published", restrictive: 3';
  assert.equal(await counts('SELECT id FROM s.posts'), all);
  assert.equal(await counts('SELECT a.id FROM s.posts a, s.posts b, s.news'), all);
  assert.equal(
    await counts('SELECT room FROM s.posts WHERE id = 2'),
    'Policies on s.posts allow 0 of 1 rows ' +
      'that match the filter\n  "Members "read"; all.": 1\n  "published", restrictive: 0',
  );
  assert.match(await counts('SELECT * FROM s.news'), /no table of this statement/);
  assert.match(String(await root.rows('EXPLAIN (POLICIES) SELECT * FROM s.posts')), /bypasses them.*EXECUTE AS USER/);
  await root.fail('EXPLAIN (POLICIES) DELETE FROM s.posts WHERE TRUE', undefined, /changes rows/);
  const service = await server.createUser('sven', 'service');
  await service.fail("EXECUTE AS USER 'ann' (EXPLAIN (POLICIES) SELECT * FROM s.posts)", 'PERMISSION_DENIED');
});

test('\\d shows the policies of a table', () => {
  const text = kalam(server, '--format', 'table', '-c', '\\d s.posts');
  assert.match(text, /s\.posts, type shared.*, row-level security\n/);
  assert.match(text, /published\W+restrictive\W+ALL\W+public\W+NOT draft\W+TRUE/);
  assert.match(kalam(server, '--format', 'table', '-c', '\\d s.members'), /disabled \(users have no access\)/);
});

test('a dump creates policies after all tables, and restores them unchanged', async (t) => {
  assert.ok(
    String(await root.rows('SHOW CREATE TABLE s.posts')).endsWith(`;
ALTER TABLE s.posts ENABLE ROW LEVEL SECURITY;
CREATE POLICY published ON s.posts AS RESTRICTIVE FOR ALL USING (NOT draft) WITH CHECK (TRUE);
CREATE POLICY "Members ""read""; all." ON s.posts FOR SELECT TO anon, authenticated USING (${MEMBER})`),
  );
  const other = await Server.start();
  t.after(() => other.stop());
  kalam(server, 'dump', '-o', 'all.sql');
  kalam(other, '-f', join(server.dir, 'all.sql'));
  assert.equal(kalam(other, 'dump'), kalam(server, 'dump').replaceAll(' /* had a password */', ''));
  assert.deepEqual(await other.root().rows("EXECUTE AS USER 'ann' (SELECT id FROM s.posts)"), [[1]]);
  await other.root().fail("EXECUTE AS USER 'ann' (INSERT INTO s.members VALUES ('ann', 2))");
});

test('backups contain policies, and restoring a single table never widens access', async () => {
  const policies = await root.rows('SHOW POLICIES');
  await job("BACKUP DATABASE TO 'all'");
  await root.all(`DROP POLICY published ON s.posts; ALTER TABLE s.members ENABLE ROW LEVEL SECURITY;
    CREATE POLICY visible ON s.members FOR SELECT USING (who = CURRENT_USER());
    ALTER TABLE s.news ENABLE ROW LEVEL SECURITY`);

  await job("RESTORE TABLE s.posts FROM 'all'"); // An in-place restore keeps the current policies.
  assert.equal(await seen('s.posts'), '1,2');
  for (const name of ['s.posts', 's.news']) {
    assert.match(await job(`RESTORE TABLE ${name} FROM 'all' INTO ${name}_old`), /users have no access/);
    await ann.fail(`SELECT * FROM ${name}_old`, 'PERMISSION_DENIED');
  }
  await root.ok('ALTER TABLE s.posts_old ENABLE ROW LEVEL SECURITY');
  assert.equal(await seen('s.posts_old'), '1');

  // Once members.room is renamed, `room` in the restored policy's subquery would refer to the column of `posts`, which
  // would make every post visible.
  await root.all('DROP TABLE s.posts; DROP TABLE s.posts_old; ALTER TABLE s.members RENAME COLUMN room TO room_id');
  assert.match(await job("RESTORE TABLE s.posts FROM 'all'"), /users have no access/);
  await ann.fail('SELECT * FROM s.posts', 'PERMISSION_DENIED');

  await job("RESTORE DATABASE s FROM 'all'");
  assert.deepEqual(await root.rows('SHOW POLICIES'), policies);
  assert.deepEqual([await seen('s.posts'), await seen('s.news')], ['1', '1']);
  await ann.fail("INSERT INTO s.members VALUES ('ann', 2)", 'PERMISSION_DENIED');
});

test("a restore cannot break another namespace's policy, and a service cannot recreate its table", async () => {
  await root.all('CREATE NAMESPACE lists; CREATE NAMESPACE docs; CREATE TABLE lists.other (id INT PRIMARY KEY)');
  await job("BACKUP DATABASE lists TO 'before'");
  await root.all(`CREATE TABLE lists.readers (who TEXT PRIMARY KEY); INSERT INTO lists.readers VALUES ('ann');
    CREATE TABLE docs.pages (id INT PRIMARY KEY); INSERT INTO docs.pages VALUES (1);
    CREATE POLICY readers ON docs.pages USING (current_user_id() IN (SELECT who FROM lists.readers))`);
  await root.ok('ALTER TABLE docs.pages FORCE ROW LEVEL SECURITY');
  await job("BACKUP DATABASE TO 'after'");
  const failed = await awaitJob(root, jobOf(await root.message("RESTORE DATABASE lists FROM 'before'"))!);
  assert.match(Object.values(failed).join(), /failed.*policy "readers" on table docs.pages/);
  await job("RESTORE DATABASE lists FROM 'after'");
  assert.equal(await seen('docs.pages'), '1');

  await root.all('DROP TABLE docs.pages; DROP TABLE lists.readers');
  await job("RESTORE DATABASE docs FROM 'after'");
  const service = await server.createUser('acme', 'service');
  const again = 'CREATE TABLE lists.readers (who TEXT PRIMARY KEY)';
  assert.match((await service.sql(again)).error!.message, /policy "readers"/);
  await root.ok(again);
});
