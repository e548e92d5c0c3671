// Tests that a restore shows the SHARED rows of an erased user to no client, and leaves them in no file.
// Also in test-long: encrypted
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { rmSync } from 'node:fs';
import { Auth, createClient } from '@kalamdb/client';
import { findLeader, startCluster } from '../lib/cluster.js';
import { awaitJob, flush } from '../lib/cold.js';
import { erase } from '../lib/erasure.js';
import { filesWith } from '../lib/files.js';
import { recoverNode, start } from '../lib/group_recovery.js';
import { startGroups, stopGroups } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';
import { soon } from '../lib/webhooks.js';
import { Socket } from '../lib/ws.js';

const [ann, noise] = [randomUUID(), randomBytes(4096)];
const posts = 'SELECT id, editor FROM c.posts ORDER BY id';
const remaining = [[2, null]];
const filesWithNoise = (servers: Server[]) =>
  servers.flatMap(({ dataDir }) => filesWith(dataDir, (content) => content.includes(noise.subarray(2000, 2016))));
const messages = async (root: Client) =>
  (await root.objects('CONSUME FROM c.results FROM EARLIEST LIMIT 100')).map((m) => `${m.op} ${m.key}`);

async function run(root: Client, sql: string, status = 'completed') {
  const job = await awaitJob(root, /Job ID: (\S+)$/.exec(await root.message(sql))![1]!);
  assert.equal(job.status, status, JSON.stringify(job));
  assert.doesNotMatch(String(job.message), /files may still/);
}

/** Backs up posts that Ann wrote or edited, and a reply that precedes its post. Erases her, and returns the backup. */
async function setUp(root: Client): Promise<string> {
  const backup = `${makeTempDir()}/backup`;
  const post = (id: number) => `(${id}, '${ann}', NULL, NULL, 'secret', X'${noise.toString('hex')}')`;
  await root.all(`CREATE USER '${ann}'; CREATE NAMESPACE c;
    CREATE TABLE c.posts (id INT PRIMARY KEY, author UUID REFERENCES auth.users ON DELETE CASCADE,
      editor UUID REFERENCES auth.users ON DELETE SET NULL, parent INT REFERENCES c.posts ON DELETE CASCADE,
      body TEXT, raw BYTEA);
    CREATE POLICY everyone ON c.posts FOR SELECT USING (true);
    CREATE VIEW c.bodies WITH (security_invoker = true) AS SELECT body FROM c.posts;
    CREATE FUNCTION c.peek() RETURNS text LANGUAGE sql SECURITY DEFINER AS 'SELECT max(body) FROM c.posts';
    GRANT EXECUTE ON FUNCTION c.peek() TO authenticated;
    INSERT INTO c.posts VALUES ${post(1)}, (2, NULL, '${ann}', NULL, 'public', NULL)`);
  await flush(root, 'c.posts');
  await root.ok(`INSERT INTO c.posts VALUES (3, NULL, NULL, 4, 'secret reply', NULL), ${post(4)}`);
  await run(root, `BACKUP DATABASE c TO '${backup}'`);
  await erase(root, ann);
  await root.all(`CREATE TOPIC c.results;
    ALTER TOPIC c.results ADD SOURCE c.posts ON INSERT WITH (causes = 'write, restore')`);
  return backup;
}

/** Runs each kind of restore, and then checks that the topic's source has published no erased row. */
async function restoreAll(root: Client, backup: string, servers: Server[]) {
  const before = await messages(root);
  for (const sql of ['DATABASE c FROM $', 'TABLE c.posts FROM $ INTO c.copy']) {
    await run(root, `RESTORE ${sql.replace('$', `'${backup}'`)}`);
    assert.deepEqual(await root.rows(posts), remaining);
    assert.deepEqual(filesWithNoise(servers), [], sql);
  }
  await root.ok('INSERT INTO c.posts (id) VALUES (5)');
  await eventually(async () =>
    assert.match(String((await messages(root)).slice(before.length)), /^(insert 2,)*insert 5$/),
  );
}

test('restores hide and scrub erased rows, also after a failure', async (t) => {
  const server = await Server.start({ env: { KALAMDB_FAULT: 'restore.erase:2' } });
  t.after(() => server.stop());
  const backup = await setUp(server.root());
  const socket = await Socket.open(await server.createUser('ben'));
  await server.root().ok("UPDATE c.posts SET body = 'edited' WHERE id = 2");
  socket.subscribe('s', 'SELECT id, body FROM c.posts');
  await socket.find((m) => JSON.stringify(m).includes('subscription_ack'));
  await run(server.root(), `RESTORE TABLE c.posts FROM '${backup}'`);
  await socket.find((m) => JSON.stringify(m).includes('public'));
  await socket.sync();
  assert.doesNotMatch(JSON.stringify(socket.messages), /secret/);
  await socket.close();
  assert.deepEqual(await server.root().rows(posts), remaining);
  assert.deepEqual(filesWithNoise([server]), []);

  const before = await messages(server.root());
  await run(server.root(), `RESTORE DATABASE c FROM '${backup}'`, 'failed');
  assert.equal(filesWithNoise([server]).length > 0, !process.env.KL_IT_ENCRYPT);
  server.arm('');
  await server.restart();
  const [root, ben] = [server.root(), await server.login('ben')];
  for (const sql of [posts, 'SELECT * FROM c.bodies', 'SELECT c.peek()']) {
    await ben.fail(sql, 'PERMISSION_DENIED');
    await root.fail(sql, 'PERMISSION_DENIED');
  }
  for (const sql of [
    `CREATE TABLE leak AS ${posts}`,
    'DO $$ BEGIN PERFORM 1 FROM c.posts; END $$',
    'ALTER TABLE c.posts SET ACCESS LEVEL PUBLIC',
    'ALTER TABLE c.posts ALTER body TYPE INT USING body::int',
    'CREATE UNIQUE INDEX ON c.posts (body)',
  ]) {
    await root.fail(sql, 'PERMISSION_DENIED', /is closed/);
  }
  await assert.rejects(run(root, `BACKUP DATABASE TO '${backup}-closed'`), /is closed/);
  const closed = "SELECT subject FROM system.problems WHERE message LIKE 'Table % is closed%'";
  assert.deepEqual(await root.rows(closed), [['c.posts']]);
  const live = await Socket.open(root);
  live.subscribe('s', 'SELECT id, body FROM c.posts');
  await live.find((m) => JSON.stringify(m).includes('"error"'));
  await live.close();
  assert.deepEqual(await messages(root), before);

  await restoreAll(root, backup, [server]);
  assert.deepEqual(await root.rows(closed), []);
  assert.deepEqual(await ben.rows('SELECT c.peek(), max(body) FROM c.bodies'), [['public', 'public']]);
});

test('a repeated restore scrubs the closed table that it replaces, even if its cleanup is late', async (t) => {
  const server = await Server.start({ env: { KALAMDB_FAULT: 'restore.erase:1' } });
  t.after(() => server.stop());
  const backup = await setUp(server.root());
  await run(server.root(), `RESTORE DATABASE c FROM '${backup}'`, 'failed');
  const unfinished = 'SELECT job_id FROM system.jobs WHERE finished_at IS NULL';
  await eventually(async () => assert.deepEqual(await server.root().rows(unfinished), []));

  server.arm('cleanup.begin:1');
  await server.restart();
  await run(server.root(), `RESTORE DATABASE c FROM '${backup}'`);
  assert.deepEqual(filesWithNoise([server]), []);
});

test('a backup, and then a dump, reserve an erased name on other servers', async (t) => {
  const [first, second, third] = await Promise.all([Server.start(), Server.start(), Server.start()]);
  t.after(() => Promise.all([first, second, third].map((server) => server.stop())));
  const dir = makeTempDir();
  const kalam = (at: Server, ...args: string[]) =>
    execFileSync(cliBinary, ['-p', String(at.port), '--token', at.rootToken(), ...args], {
      cwd: dir,
      env: cleanEnv(dir),
      stdio: 'pipe',
    });
  await first.root().all('CREATE USER leaver; CREATE USER dropped; DROP USER dropped');
  await erase(first.root(), 'leaver');
  await run(first.root(), `BACKUP DATABASE TO '${dir}/all'`);
  await run(second.root(), `RESTORE DATABASE FROM '${dir}/all'`);
  kalam(second, 'dump', '-o', 'all.sql');
  kalam(third, '-f', 'all.sql');
  assert.deepEqual(
    filesWith(dir, (content) => content.includes('leaver')),
    [],
  );
  for (const root of [second.root(), third.root()]) {
    await root.fail('CREATE USER leaver', undefined, /belonged to an erased user/);
    await root.fail('CREATE USER dropped', undefined, /erased user|was dropped/);
    await root.ok('CREATE USER leaver REUSE NAME');
  }
  await third.root().fail('CREATE USER abc RESERVED DIGEST', undefined, /64 lowercase hex digits/);
  const service = await third.createUser('backend', 'service');
  await third.root().ok('ALTER USER backend CREATEROLE');
  await service.fail(`CREATE USER ${'a'.repeat(64)} RESERVED DIGEST`, 'PERMISSION_DENIED');
});

test('the restore of one namespace reserves erased and dropped names', async (t) => {
  const [first, second] = await Promise.all([Server.start(), Server.start()]);
  t.after(() => Promise.all([first.stop(), second.stop()]));
  const backup = `${makeTempDir()}/all`;
  await first
    .root()
    .all('CREATE SCHEMA app; CREATE USER active; CREATE USER leaver; CREATE USER dropped; DROP USER dropped');
  await erase(first.root(), 'leaver');
  await run(first.root(), `BACKUP DATABASE TO '${backup}'`);
  await run(second.root(), `RESTORE DATABASE app FROM '${backup}'`);
  for (const name of ['leaver', 'dropped']) await second.root().fail(`CREATE USER ${name}`, undefined, /erased user/);
  await second.root().ok('CREATE USER active');
});

test('partial backups and restores reserve names, but not those of other tenants', async (t) => {
  const first = await Server.start();
  t.after(() => first.stop());
  await first.root().all(`CREATE SHARED TABLE app.members (who TEXT); CREATE USER a_active; CREATE USER a_leaver;
    CREATE USER b_leaver; CREATE USER b_dropped; DROP USER b_dropped`);
  await Promise.all(['a_leaver', 'b_leaver'].map((name) => erase(first.root(), name)));
  for (const [saved, restored] of [
    ['DATABASE', 'TABLE app.members'],
    ['DATABASE app', 'DATABASE app'],
    ["USER 'a_%'", "USER 'a_%'"],
  ]) {
    const second = await Server.start();
    t.after(() => second.stop());
    const [root, backup] = [second.root(), `${makeTempDir()}/part`];
    await run(first.root(), `BACKUP ${saved} TO '${backup}'`);
    await root.ok('CREATE SCHEMA app');
    await run(root, `RESTORE ${restored} FROM '${backup}'`);
    await root.fail('CREATE USER a_leaver', undefined, /erased user/);
    if (saved.startsWith('USER')) {
      await root.all('CREATE USER b_leaver; CREATE USER b_dropped');
    } else {
      await root.fail('CREATE USER b_dropped', undefined, /erased user/);
      await root.ok('CREATE USER a_active');
    }
  }
});

test("a tenant's reserved names survive a second move", async (t) => {
  const servers = await Promise.all([Server.start(), Server.start(), Server.start()]);
  t.after(() => Promise.all(servers.map((server) => server.stop())));
  await servers[0].root().all('CREATE USER a_active; CREATE USER a_leaver');
  await erase(servers[0].root(), 'a_leaver');
  for (const i of [0, 1]) {
    const backup = `${makeTempDir()}/tenant`;
    await run(servers[i].root(), `BACKUP USER 'a_%' TO '${backup}'`);
    await run(servers[i + 1].root(), `RESTORE USER 'a_%' FROM '${backup}'`);
  }
  await servers[2].root().fail('CREATE USER a_leaver', undefined, /erased user/);
});

test('a rebuilt group 0 keeps reserved names, closed tables and pending scrubs', { list: 'qualify' }, async (t) => {
  const { cluster, zero, one, root } = await start(t, 3, 'restore.erase:1');
  const backup = await setUp(root);
  await root.ok(`CREATE USER '${createHash('sha256').update('leaver').digest('hex')}' RESERVED DIGEST`);
  const address = String(await one.root().value('SELECT rpc_addr FROM system.cluster WHERE is_self'));
  const leader = await findLeader(cluster.groups[1]);
  const absent = cluster.groups[1].find((node) => node !== leader && node !== one)!;
  await absent.kill(); // keeps the scrub job waiting
  await run(root, `RESTORE DATABASE c FROM '${backup}'`, 'failed');
  await soon(() => one.root().fail(posts, 'PERMISSION_DENIED', /is closed/));
  await zero.kill();
  await absent.start();

  rmSync(zero.dataDir, { recursive: true });
  zero.arm('');
  await recoverNode(zero, '--from', address);
  await soon(() => root.fail(posts, 'PERMISSION_DENIED', /is closed/));
  await soon(() => root.fail('CREATE USER leaver', undefined, /erased user/));
  const scrubs = "SELECT status FROM system.jobs WHERE job_type = 'scrub'";
  await soon(async () => assert.deepEqual(await root.rows(scrubs), [['completed']]));
  await run(root, `RESTORE DATABASE c FROM '${backup}'`);
  assert.deepEqual(await root.rows(posts), remaining);
  assert.deepEqual(filesWithNoise(cluster.groups.flat()), []);
  assert.deepEqual(await root.rows(scrubs), [['completed']]);
});

test('a job scrubs the rows that a failed restore has loaded', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const root = server.root();
  const backup = await setUp(root);
  await root.ok('CREATE TABLE d.likes (post INT REFERENCES c.posts)');
  await run(root, `RESTORE DATABASE c FROM '${backup}'`, 'failed');
  const id = await root.value("SELECT job_id FROM system.jobs WHERE job_type = 'scrub'");
  assert.equal((await awaitJob(root, String(id))).status, 'completed');
  assert.deepEqual(filesWithNoise([server]), []);
});

test('live queries wait for closed tables, and receive no erased row', async (t) => {
  const server = await Server.start({ env: { KALAMDB_FAULT: 'restore.erase:1' } });
  t.after(() => server.stop());
  const root = server.root();
  const backup = await setUp(root);
  await root.all(`INSERT INTO c.posts (id) VALUES (5); CREATE TABLE d.links (id INT PRIMARY KEY, label TEXT);
    CREATE POLICY linked ON d.links FOR SELECT USING (id IN (SELECT id FROM c.posts));
    INSERT INTO d.links VALUES (1, 'secret'), (2, 'kept'), (5, 'lost')`);
  const all = 'SELECT id, body, _seq FROM c.posts';
  const queries = [all, `${all} ORDER BY id DESC LIMIT 2`, 'SELECT count(*) AS n, max(body) AS last FROM c.bodies'];
  queries.push('SELECT id, label, _seq FROM d.links');
  const ben = await server.createUser('ben');
  const client = createClient({ url: server.url, auth: Auth.jwt(ben.token!) });
  t.after(() => client.disconnect());
  const pages = client.watch('c.posts', { orderBy: 'id', last: 1 });
  pages.subscribe(() => undefined);
  await pages.ready();
  const watcher = await Watcher.open(ben, queries);
  watcher.socket.subscribe('changes', all);
  await watcher.check('subscribing');

  await run(root, `RESTORE DATABASE c FROM '${backup}'`, 'failed');
  const loading = pages.loadMore();
  await eventually(() => assert.equal(pages.getSnapshot().status, 'reconnecting'));
  await run(root, `RESTORE DATABASE c FROM '${backup}'`);
  await loading;
  assert.deepEqual(
    pages.getSnapshot().rows.map(({ id }) => id),
    [2],
  );
  await watcher.check('the restore');
  await root.ok('INSERT INTO c.posts (id) VALUES (6)');
  await watcher.check('an insert');
  assert.doesNotMatch(JSON.stringify(watcher.socket.messages), /secret|"error"/);

  await root.ok('ALTER TABLE c.posts SET ACCESS LEVEL DBA');
  await eventually(() => assert.ok(watcher.copies.slice(0, 3).every((copy) => copy.error !== undefined)));
  await watcher.socket.close();
});

test('restores scrub erased rows on every node', { list: 'test-long' }, async (t) => {
  const cluster = await startGroups([3, 1]);
  t.after(() => stopGroups(cluster));
  const nodes = cluster.groups.flat();
  const root = nodes[0].root();
  const backup = await setUp(root);
  await run(root, `RESTORE TABLE c.posts FROM '${backup}'`);
  assert.deepEqual(filesWithNoise(nodes), []);
  await restoreAll(root, backup, nodes);
});

test('a node that was offline during a restore is scrubbed when it returns', { list: 'test-long' }, async (t) => {
  const nodes = await startCluster();
  t.after(() => Promise.all(nodes.map((node) => node.stop())));
  const leader = await findLeader(nodes);
  const [root, absent] = [leader.root(), nodes.find((node) => node !== leader)!];
  const backup = await setUp(root);
  await absent.kill();
  await assert.rejects(run(root, `RESTORE DATABASE c FROM '${backup}'`), /until the job scrub completes/);
  const state = "SELECT message FROM system.jobs WHERE job_type = 'scrub'";
  await eventually(async () => assert.equal(await root.value(state), 'Waiting: a server is offline'));
  await absent.start();
  const id = await root.value("SELECT job_id FROM system.jobs WHERE job_type = 'scrub'");
  assert.equal((await awaitJob(root, String(id))).status, 'completed');
  assert.deepEqual(filesWithNoise(nodes), []);
});

test('a restore in place changes nothing if its rows reference an erased row of another table', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const [root, backup] = [server.root(), `${makeTempDir()}/backup`];
  await root.all(`CREATE USER '${ann}';
    CREATE TABLE posts (id INT PRIMARY KEY, author UUID REFERENCES auth.users ON DELETE CASCADE);
    CREATE TABLE likes (id INT PRIMARY KEY, post INT REFERENCES posts ON DELETE CASCADE);
    INSERT INTO posts VALUES (1, '${ann}'); INSERT INTO likes VALUES (1, 1)`);
  await run(root, `BACKUP DATABASE TO '${backup}'`);
  await erase(root, ann);
  await root.ok('INSERT INTO likes VALUES (2, NULL)');
  await run(root, `RESTORE TABLE likes FROM '${backup}'`, 'failed');
  assert.match(String(await root.rows("SELECT * FROM system.jobs WHERE status = 'failed'")), /foreign key/);
  assert.deepEqual(await root.rows('SELECT id FROM likes'), [[2]]);
});
