// Tests placement by tag, and runs the examples of docs/operating/scale-out-placement.md. The rows of placed users
// contain a random marker, which must never appear in a file of a group without their tag.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { masterKey } from '../lib/encryption.js';
import type { TestContext } from 'node:test';
import { awaitJob, flush, objectsIn } from '../lib/cold.js';
import { erase } from '../lib/erasure.js';
import { filesWith, uploadOk } from '../lib/files.js';
import { recoverNode, runJob } from '../lib/group_recovery.js';
import { addGroup, type Sharded, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf, startEightShards } from '../lib/moves.js';
import { startGcs } from '../lib/objectstores.js';
import { readPage, runBlock, sectionsOf } from '../lib/pages.js';
import { eventually } from '../lib/random.js';
import { cleanEnv, makeTempDir, Server, serverBinary } from '../lib/server.js';
import { authFails, authOk, bearer, callAuth, lastToken } from '../lib/signup.js';
import { test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const CONFIG = {
  'auth.allow_signup': true,
  'auth.allow_anonymous': true,
  'auth.signup_placements': ['eu', 'mars'],
  'storage.credentials_secret': 'secret of this test'.repeat(2),
};
const SCHEMA = `CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, v TEXT, f FILE) WITH (HISTORY = '1 day');
  CREATE TOPIC a.log; ALTER TOPIC a.log ADD SOURCE a.t ON INSERT WITH (payload = 'full')`;

const soon = <T>(check: () => Promise<T>) => eventually(check);
const until = (root: Client, sql: string, rows: unknown[][]) =>
  soon(async () => assert.deepEqual(await root.rows(sql), rows));
const untilArrived = (root: Client) => until(root, 'SELECT sum(pending_shards) = 0 FROM system.placements', [[true]]);
const untilShares = (root: Client, shares: number[]) =>
  soon(async () =>
    assert.deepEqual((await root.rows('SELECT shards FROM system.raft_groups ORDER BY group_id')).flat(), shares),
  );

async function rejects(root: Client, sql: string, message: RegExp): Promise<void> {
  assert.equal((await root.fail(sql, undefined, message)).sqlstate, '55000', sql);
}

async function completes(root: Client, sql: string): Promise<string> {
  const job = await runJob(root, sql);
  assert.equal(job.status, 'completed', JSON.stringify(job));
  return String(job.message);
}

/** Random text does not compress, so it also appears literally in compressed files. */
const newMarker = () => randomBytes(15).toString('base64url');
const filesOf = (dir: string, marker: string) => filesWith(dir, (content) => content.includes(marker));

/** Asserts that exactly these nodes have the marker on their disks. The Raft logs also retain deleted rows. */
function assertOnlyIn(cluster: Sharded, marker: string, expected: Server[]): void {
  for (const node of cluster.groups.flat()) {
    const files = [...new Set([node.dir, node.dataDir].flatMap((dir) => filesOf(dir, marker)))];
    assert.equal(files.length > 0, expected.includes(node), `${node.url}: ${files}`);
  }
}

/** Starts groups with these tags. The first group has none, and placement `eu` has four of the eight shards. */
async function start(t: TestContext, tags: string[], storage = '', config = {}) {
  const cluster = await startEightShards({ ...CONFIG, ...config });
  t.after(() => stopGroups(cluster));
  const [[zero]] = cluster.groups;
  const root = zero.root();
  const addTagged = async (tag: string, size = 1) => {
    const nodes = await addGroup(cluster, size);
    await soon(() => root.ok(`CLUSTER ALTER GROUP ${cluster.groups.length - 1} SET TAG '${tag}'`));
    return nodes[0];
  };
  for (const tag of tags) {
    await addTagged(tag);
  }
  if (storage) {
    await root.ok(`CREATE STORAGE frankfurt TYPE filesystem BASE_DIRECTORY '${storage}'`);
  }
  await root.ok(`CLUSTER CREATE PLACEMENT 'eu' SHARDS 4 ${storage && "STORAGE 'frankfurt'"}`);
  await root.ok("CLUSTER ALTER PLACEMENT 'eu' ADD PREFIX 'acme:'");
  await untilArrived(root);
  return { cluster, zero, root, addTagged, nodes: cluster.groups.flat() };
}

/** Creates users that cover all shards of the placement, and writes the marker through group 0. */
async function plant(zero: Server, marker: string): Promise<string[]> {
  const root = zero.root();
  const ids: string[] = [];
  for (const shards = new Set<number>(); shards.size < 4;) {
    const user = await zero.createUser(`acme:${ids.length}`);
    const body = { sql: 'INSERT INTO a.t (id, v) VALUES (1, $1) RETURNING v', params: [marker] };
    assert.equal((await user.post('/v1/api/sql', body, { 'idempotency-key': 'k' })).status, 200);
    ids.push(user.user);
    shards.add(await shardOf(root, user.user));
  }
  return ids;
}

async function assertRows(root: Client, ids: string[], marker: string): Promise<void> {
  for (const id of ids) {
    await until(root, `EXECUTE AS USER '${id}' (SELECT v FROM a.t WHERE id = 1)`, [[marker]]);
  }
}

test('the examples of the guide place users, and no statement violates the placement', async (t) => {
  const cluster = await startEightShards(CONFIG);
  t.after(() => stopGroups(cluster));
  const [[zero], [one]] = [cluster.groups[0], await addGroup(cluster)];
  const root = zero.root();
  await rejects(root, "CLUSTER CREATE PLACEMENT 'eu' SHARDS 2", /no active group has the tag/);
  await root.fail("CLUSTER ALTER GROUP 1 SET TAG 'E U'", undefined, /a tag must have/);

  const storage = makeTempDir();
  const substitutions = new Map(Object.entries({ '/mnt/frankfurt': storage, 'SHARDS 64': 'SHARDS 2' }));
  for (const { heading, blocks } of sectionsOf(readPage('scale-out-placement'))) {
    if (heading === 'Create placed users') {
      await untilArrived(root);
    }
    blocks.forEach((block) => runBlock(zero, block, substitutions));
  }

  const shard = await shardOf(root, 'acme:ann');
  await root.ok('CREATE USER TABLE named (id INT PRIMARY KEY)');
  const insert = 'EXECUTE AS ALL USERS (INSERT INTO named (_user, id) VALUES ($1, $2))';
  await root.ok(insert, ['acme:ann', 1]); // the caller's own shard is in the other group
  await one.root().ok(insert, ['acme:ann', 2]);
  await root.all("BEGIN; EXECUTE AS ALL USERS (INSERT INTO named (_user, id) VALUES ('acme:ann', 3)); COMMIT");
  await assert.rejects(root.ok(insert, ['acme:'.padEnd(500, 'x'), 4]), /not found|invalid|does not exist/i);
  assert.deepEqual(await root.rows("EXECUTE AS USER 'acme:ann' (SELECT id FROM named ORDER BY id)"), [[1], [2], [3]]);
  await root.ok('DROP TABLE named');

  await rejects(root, `CLUSTER MOVE SHARD ${shard} TO GROUP 0`, /group 0 does not have that tag/);
  for (const sql of ['DRAIN GROUP 1', 'REMOVE GROUP 1 FORCE', 'ALTER GROUP 1 DROP TAG']) {
    await rejects(root, `CLUSTER ${sql}`, /needs an active group other than group 1/);
  }
  for (const [change, message] of [
    ["ADD PREFIX 'acme:x'", /overlaps/],
    ["ADD PREFIX 'ac'", /overlaps/],
    ["ADD PREFIX 'ro'", /user "root" has the prefix/],
    ["DROP PREFIX 'acme:'", /user "acme:ann" has the prefix/],
  ] as const) {
    await rejects(root, `CLUSTER ALTER PLACEMENT 'eu' ${change}`, message);
  }
  await rejects(root, "CLUSTER DROP PLACEMENT 'eu'", /user "acme:ann" has the prefix/);
  await root.fail('DROP STORAGE frankfurt', undefined, /placement "eu" uses it/);

  // The placement survives the email confirmation.
  await root.all(SCHEMA);
  const email = 'eve@example.org';
  await authFails(callAuth(one, 'signup', { email, placement: 'us' }), 403, 'forbidden');
  await authFails(callAuth(one, 'signup', { email, placement: 'mars' }), 409, 'placement_unavailable');
  const guest = bearer((await authOk(one, 'anonymous')).access_token);
  await authFails(callAuth(one, 'signup', { email, placement: 'eu' }, guest), 400, 'invalid_input');
  await authOk(one, 'signup', { email, placement: 'eu' });
  const { user } = await authOk(one, 'confirm', { token: await lastToken(zero, email), password: 'A-long-password-1' });
  assert.equal(user.id.slice(0, 8), await root.value('SELECT uuid_prefix FROM system.placements'));

  const marker = newMarker();
  await root.ok(`EXECUTE AS USER '${user.id}' (INSERT INTO a.t (id, v) VALUES (1, '${marker}'))`);
  await flush(root, 'a.t');
  await assertRows(one.root(), [user.id], marker);
  assertOnlyIn(cluster, marker, [one]);
  assert.notDeepEqual(filesOf(storage, marker), []);
  assert.deepEqual(filesOf(String(cluster.config['storage.local_url']), marker), []);

  await t.test('rows without an account keep their prefix', async () => {
    // One user has a hot row in group 1, and the other an archived row in group 0.
    await root.ok("CLUSTER ALTER PLACEMENT 'eu' ADD PREFIX 'hot:'");
    const source = await Server.start();
    await source.root().all(SCHEMA);
    await (await source.createUser('cold:1')).ok("INSERT INTO a.t (id, v) VALUES (1, 'orphan')");
    await flush(source.root(), 'a.t');
    await (await source.createUser('hot:1')).ok("INSERT INTO a.t (id, v) VALUES (1, 'orphan')");
    const backup = `${makeTempDir()}/all`;
    await completes(source.root(), `BACKUP DATABASE TO '${backup}'`);
    await source.stop();
    await completes(root, `RESTORE TABLE a.t FROM '${backup}' INTO a.copy`);

    await root.all(
      "CLUSTER ALTER PLACEMENT 'eu' ADD PREFIX 'cold:2'; CLUSTER ALTER PLACEMENT 'eu' DROP PREFIX 'cold:2'",
    );
    for (const [id, change] of [
      ['hot:1', "DROP PREFIX 'hot:'"],
      ['cold:1', "ADD PREFIX 'cold:1'"],
    ]) {
      const sql = `CLUSTER ALTER PLACEMENT 'eu' ${change}`;
      await rejects(root, sql, new RegExp(`user "${id}" has data but no account`));
      await root.ok(`CREATE USER '${id}'`);
      await until(root, `EXECUTE AS USER '${id}' (SELECT v FROM a.copy)`, [['orphan']]);
      await root.ok(`DROP USER '${id}' IMMEDIATELY`);
      await soon(() => root.ok(sql));
    }
  });
});

test('an account cannot be created before its shard has arrived, and dropped accounts keep their prefix', {
  list: 'qualify',
}, async (t) => {
  const { zero, root, nodes } = await start(t, ['eu', 'us']);
  nodes[2].arm('move.ready:1+');
  await nodes[2].restart();
  await root.ok("CLUSTER CREATE PLACEMENT 'us' SHARDS 1");
  await root.ok("CLUSTER ALTER PLACEMENT 'us' ADD PREFIX 'yank:'");
  await rejects(
    root,
    "CREATE USER 'yank:1' WITH PASSWORD 'A-long-password-1' ROLE user",
    /not in a group with that tag/,
  );
  nodes[2].arm('');
  await nodes[2].restart();
  await untilArrived(root);
  const user = await zero.createUser('yank:1');
  await user.fail("CLUSTER DROP PLACEMENT 'us'", 'PERMISSION_DENIED');

  await root.ok("DROP USER 'yank:1'");
  await rejects(root, "CLUSTER ALTER PLACEMENT 'us' DROP PREFIX 'yank:'", /has the prefix/);
  await root.ok("DROP USER 'yank:1' IMMEDIATELY");
  await soon(() => root.ok("CLUSTER ALTER PLACEMENT 'us' DROP PREFIX 'yank:'"));
  await root.all("CLUSTER DROP PLACEMENT 'us'; CLUSTER ALTER GROUP 2 DROP TAG");
  await until(nodes[1].root(), 'SELECT tag, count(*) FROM system.shards GROUP BY 1 ORDER BY 1', [
    ['eu', '4'],
    [null, '4'],
  ]);
});

test('the errors of jobs reveal no values to group 0 or to a log', { list: 'qualify' }, async (t) => {
  const { cluster, zero, root, nodes } = await start(t, ['eu']);
  const marker = newMarker();
  await root.all(`${SCHEMA}; CREATE EXTENSION pg_cron; CREATE FUNCTION a.quote(v TEXT) RETURNS TEXT LANGUAGE plpgsql
    AS $$BEGIN RAISE EXCEPTION 'no %', v USING ERRCODE = '42501'; END$$`);
  const [user] = await plant(zero, marker);

  for (const value of ['a.quote(v)', 'current_setting(v)', 'v::int::text']) {
    await root.fail(`EXECUTE AS ALL USERS (UPDATE a.t SET v = ${value} WHERE true)`, undefined, /error \w+ in group 1/);
  }
  for (const command of [
    `EXECUTE AS USER '${user}' (UPDATE a.t SET id = v::int WHERE true)`,
    'EXECUTE AS ALL USERS (SELECT v::int FROM a.t)',
  ]) {
    await root.ok("SELECT cron.schedule('1 seconds', $1)", [command]);
  }
  await until(root, "SELECT count(DISTINCT jobid)::int FROM cron.job_run_details WHERE return_message ~ '22P02'", [
    [2],
  ]);

  assertOnlyIn(cluster, marker, [nodes[1]]);
  nodes.forEach((node) => assert.ok(!node.log().includes(marker)));
});

test("exports still expire in the storage after a restore of another database's backup", {
  list: 'test-long',
}, async (t) => {
  const [storage, backups] = [makeTempDir(), makeTempDir()];
  const config = { 'encryption.master_key': masterKey('1') };
  const { zero, root, nodes } = await start(t, ['eu'], storage, config);
  const other = await Server.start();
  t.after(() => other.stop());
  for (const name of ['acme:ann', 'acme:bob']) {
    const user = through(nodes[1], await zero.createUser(name));
    await awaitJob(root, /UE-\w+/.exec(await user.message('EXPORT USER DATA'))![0]);
  }
  await other.createUser('guest');
  await completes(other.root(), `BACKUP USER 'guest' TO '${backups}/guest'`);
  await completes(root, `RESTORE USER 'guest' FROM '${backups}/guest'`);

  const exports = () => filesWith(storage, (_, path) => path.endsWith('.zip'));
  const [old, recent] = exports();
  renameSync(join(storage, old), join(storage, old.replace(/\/\d{8}-/, '/20200101-')));
  // A rotation runs the sweep, which otherwise takes ten minutes. The restore's own encryption job must end first.
  await soon(() => completes(root, 'ALTER ENCRYPTION ROTATE'));
  assert.deepEqual(exports(), [recent]);
});

test('an export that an earlier format stored without the suffix of the id is downloaded and erased', {
  list: 'test-long',
}, async (t) => {
  const storage = makeTempDir();
  const { zero, root, nodes } = await start(t, ['eu'], storage);
  await root.all(SCHEMA);
  const ann = through(nodes[1], await zero.createUser('acme:Ann'));
  await awaitJob(root, /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0]);
  const url = String((await ann.objects('SHOW EXPORT'))[0].download_url);
  const [directory] = readdirSync(join(storage, 'exports'));
  renameSync(join(storage, 'exports', directory), join(storage, 'exports/acme:Ann'));
  rmSync(join(nodes[1].dataDir, 'exports', directory), { recursive: true });

  assert.equal((await fetch(url, { headers: bearer(String(ann.token)) })).status, 200);
  await erase(root, 'acme:Ann');
  assert.deepEqual(objectsIn(storage), []);
});

test('a rebalance, a drain and a removal keep rows, files and exports within the tag', {
  list: 'qualify',
}, async (t) => {
  const storage = makeTempDir();
  const { cluster, zero, root, addTagged, nodes } = await start(t, ['eu', 'us'], storage);
  const [, one] = nodes;
  const marker = newMarker();
  await root.all(SCHEMA);
  const ids = await plant(zero, marker);
  const ann = through(one, await zero.createUser('acme:ann'));
  await uploadOk(ann, `INSERT INTO a.t VALUES (2, '${marker}', FILE("f"))`, { f: new File([marker], 'f') });
  await awaitJob(root, /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0]);
  const exported = new URL(String((await ann.objects('SHOW EXPORT'))[0].download_url)).pathname;
  await root.fail('EXECUTE AS ALL USERS (UPDATE a.t SET id = v::int WHERE true)', undefined, /22P02 in group 1/);

  const three = await addTagged('eu');
  await addGroup(cluster);
  await root.ok('CLUSTER REBALANCE SHARDS');
  await untilShares(root, [2, 2, 0, 2, 2]);
  await rejects(root, "CLUSTER ALTER GROUP 1 SET TAG 'us'", /still has shards/);
  assertOnlyIn(cluster, marker, [one, three]);

  await root.ok('CLUSTER DRAIN GROUP 1');
  await untilShares(root, [2, 0, 0, 4, 2]);
  await root.ok('CLUSTER REMOVE GROUP 1');
  await one.wait();
  await three.restart();
  await assertRows(root, ids, marker);

  // Only the storage still has the export.
  const response = await fetch(zero.url + exported.replace(/^\/g\/\d+/, ''), { headers: bearer(String(ann.token)) });
  assert.ok(String(unzip(Buffer.from(await response.arrayBuffer())).get('a.t.jsonl')).includes(marker));
  assertOnlyIn(cluster, marker, [one, three]);
  assert.deepEqual(filesOf(String(cluster.config['storage.local_url']), marker), []);

  const annsFiles = () => filesWith(storage, (_, path) => path.includes('ann'));
  assert.equal(annsFiles().length, 2);
  await root.ok("DROP USER 'acme:ann' IMMEDIATELY");
  await until(root, 'SELECT done_at IS NOT NULL FROM system.erasures', [[true]]);
  assert.deepEqual(annsFiles(), []);
  await flush(root, 'a.t');
  await three.stop();
  const check = ['--config', `${three.dir}/server.toml`, '--data', three.dataDir, '--check'];
  assert.match(execFileSync(serverBinary, check, { env: cleanEnv(three.dir), encoding: 'utf8' }), /no problems/);
});

test('a node that receives a snapshot has the placements', { list: 'qualify' }, async (t) => {
  const { zero, root, cluster, addTagged } = await start(t, ['eu']);
  const marker = newMarker();
  await root.all(SCHEMA);
  const ids = await plant(zero, marker);
  await addTagged('eu', 3);
  await root.ok('CLUSTER DRAIN GROUP 1');
  await untilShares(root, [4, 0, 4]);

  const [wiped, other] = cluster.groups[2];
  await wiped.kill();
  rmSync(wiped.dataDir, { recursive: true });
  await soon(async () => assert.ok(Number((await other.root().objects('CLUSTER PURGE 100000'))[0].upto) > 1));
  await wiped.start();
  const shards = 'SELECT user_id, shard_id, placement FROM system.users ORDER BY 1';
  await until(wiped.root(), shards, await root.rows(shards));
  await assertRows(wiped.root(), ids, marker);
});

test('lost shards are restored only within the tag, also after group 0 is rebuilt', { list: 'qualify' }, async (t) => {
  const { cluster, zero, root, addTagged, nodes } = await start(t, ['eu', 'us']);
  const [, one, two] = nodes;
  const marker = newMarker();
  await root.all(SCHEMA);
  const ids = await plant(zero, marker);
  const backup = `${makeTempDir()}/all`;
  await completes(root, `BACKUP DATABASE TO '${backup}'`);

  await one.kill();
  await rejects(root, 'CLUSTER REMOVE GROUP 1 FORCE', /needs an active group/);
  const three = await addTagged('eu');
  await soon(() => root.ok('CLUSTER REMOVE GROUP 1 FORCE'));
  await rejects(root, "CLUSTER ALTER PLACEMENT 'eu' ADD PREFIX 'new:'", /while shards are lost/);
  await completes(root, `RESTORE SHARDS FROM '${backup}'`);
  await assertRows(root, ids, marker);
  assertOnlyIn(cluster, marker, [one, three]);

  // Group 0 receives the placement's shards as lost, but cannot fill them.
  const address = String(await two.root().value('SELECT rpc_addr FROM system.cluster WHERE is_self'));
  await Promise.all([zero.kill(), three.kill()]);
  rmSync(zero.dataDir, { recursive: true });
  await recoverNode(zero, '--from', address);
  await soon(() => root.ok('CLUSTER REMOVE GROUP 3 FORCE'));
  await until(root, "SELECT count(*) FROM system.shards WHERE tag = 'eu' AND state = 'lost' AND group_id = 0", [['4']]);
  await soon(async () => rejects(root, `CLUSTER RESET SHARD ${await shardOf(root, ids[0])}`, /not in a group with/));
  assert.match(JSON.stringify(await runJob(root, `RESTORE SHARDS FROM '${backup}'`)), /not in a group with that tag/);

  const four = await addTagged('eu');
  await untilArrived(root);
  await completes(root, `RESTORE SHARDS FROM '${backup}'`);
  await assertRows(root, ids, marker);
  assertOnlyIn(cluster, marker, [one, three, four]);
});

test('a restore from a bucket needs the placement, and stages no rows in other groups', {
  list: 'qualify',
}, async (t) => {
  const store = await startGcs();
  t.after(() => store.stop());
  const bucket = `CREATE STORAGE bucket TYPE gcs BUCKET '${store.bucket}'
    CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`;
  const restore = "RESTORE DATABASE FROM STORAGE 'bucket' 'all'";
  const source = await start(t, ['eu'], makeTempDir());
  const [marker, archived, plain] = [newMarker(), newMarker(), newMarker()];
  await source.root.all(`${SCHEMA}; ${bucket}`);
  await (await source.zero.createUser('acme:ann')).ok(`INSERT INTO a.t (id, v) VALUES (1, '${archived}')`);
  await flush(source.root, 'a.t');
  const ids = await plant(source.zero, marker);
  await (await source.zero.createUser('bob')).ok(`INSERT INTO a.t (id, v) VALUES (1, '${plain}')`);
  await completes(source.root, "BACKUP DATABASE TO STORAGE 'bucket' 'all'");
  const directory = `${makeTempDir()}/all`;
  await completes(source.root, `BACKUP DATABASE TO '${directory}'`);
  assert.ok(JSON.parse(readFileSync(`${directory}/backup.json`, 'utf8')).placements[0].prefixes.includes('acme:'));
  await stopGroups(source.cluster);

  const cluster = await startEightShards(CONFIG);
  t.after(() => stopGroups(cluster));
  const [[zero], [one], [two]] = [cluster.groups[0], await addGroup(cluster), await addGroup(cluster)];
  const root = zero.root();
  await root.ok(bucket);
  assert.match(JSON.stringify(await runJob(root, restore)), /the backup has placement/);

  // The placement gets other shards and another storage than in the backup.
  const storage = makeTempDir();
  await root.all(`CREATE STORAGE paris TYPE filesystem BASE_DIRECTORY '${storage}'; CLUSTER MOVE SHARD 7 TO GROUP 2;
    CLUSTER ALTER GROUP 2 SET TAG 'eu'; CLUSTER CREATE PLACEMENT 'eu' SHARDS 1 STORAGE 'paris';
    CLUSTER ALTER PLACEMENT 'eu' ADD PREFIX 'acme:'; CLUSTER REBALANCE SHARDS`);
  await untilShares(root, [4, 3, 1]);

  // Staged files exist only while the restore runs, so they are searched at each of its requests to the bucket.
  const restoreAndWatch = async (target: Client, watched: Server[]) => {
    const staged = new Set<string>();
    store.gcs.onRequest = () => {
      for (const node of watched) {
        try {
          filesOf(`${node.dataDir}/tmp`, marker).forEach((path) => staged.add(path));
        } catch {} // A directory was removed while it was listed.
      }
    };
    return { message: await completes(target, restore), staged: [...staged] };
  };
  const { message, staged } = await restoreAndWatch(root, [zero, one]);
  assert.deepEqual(staged, []);
  assert.match(message, new RegExp(`omitted ${ids.length + 1} topic message`));
  await assertRows(root, ids, marker);
  await assertRows(root, ['acme:ann'], archived);
  assert.notDeepEqual(filesOf(storage, archived), []);
  assertOnlyIn(cluster, marker, [two]);
  const messages = await root.objects('CONSUME FROM a.log FROM EARLIEST LIMIT 100');
  assert.deepEqual(
    messages.map(({ payload }) => JSON.parse(String(Buffer.from(payload as number[]))).v),
    [plain],
  );

  await root.ok(`EXECUTE AS USER '${ids[0]}' (DELETE FROM a.t WHERE true)`);
  await completes(root, `RESTORE USER '${ids[0]}' FROM '${directory}'`);
  await assertRows(root, ids, marker);
  assertOnlyIn(cluster, marker, [two]);

  // A server without placements does stage the rows, which shows that the search would find them.
  const single = await Server.start({ config: CONFIG });
  t.after(() => single.stop());
  await single.root().ok(bucket);
  assert.notDeepEqual((await restoreAndWatch(single.root(), [single])).staged, []);
  await assertRows(single.root(), ids, marker);
});
