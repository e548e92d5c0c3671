// Tests erasure with several groups. Once the receipt exists, no file of any group may contain the user's data.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, flush, jobOf } from '../lib/cold.js';
import { filesWith, uploadOk } from '../lib/files.js';
import { addGroup, type Sharded, startGroups, stopGroups, through } from '../lib/groups.js';
import type { Client } from '../lib/http.js';
import { shardOf } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { makeTempDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { unzip } from '../lib/zip.js';

const far = makeTempDir();
const clock = adjustableClock();
let cluster: Sharded, zero: Server, one: Server, root: Client;

const soon = <T>(check: () => Promise<T>) => eventually(check);
const move = (id: string, group: number) =>
  soon(async () => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, id)} TO GROUP ${group}`));
const find = (dir: string, word: string) =>
  filesWith(dir, (content, path) => path.includes(word) || content.includes(word));
const findAll = (word: string) =>
  [...cluster.groups.flat().map((node) => node.dataDir), far, String(cluster.config['storage.local_url'])].flatMap(
    (dir, i) => find(dir, word).map((path) => `${i}: ${path}`),
  );
const jobs = async () =>
  String(
    await root.rows("SELECT message, exception_trace FROM system.jobs WHERE job_type = 'user_cleanup'").catch(String),
  );
const untilReceipt = (id: string, expected: unknown[] = [true, null]) =>
  soon(async () => {
    const rows = await root.rows('SELECT done_at IS NOT NULL, outstanding FROM system.erasures WHERE user_id = $1', [
      id,
    ]);
    assert.deepEqual(rows, [expected]);
  }).catch(async (cause) => assert.fail(`${cause} ${await jobs()}`));

/** Creates a user in group 1, with a random word in the account, the audit log, a row, an index and a topic. */
async function plant(id: string) {
  const word = randomBytes(15).toString('hex');
  const user = await one.createUser(id);
  await root.ok(`ALTER USER '${id}' SET EMAIL '${word}@example.com'`);
  await move(id, 1);
  await root.ok(`EXECUTE AS USER '${id}' (INSERT INTO e.notes (id) VALUES ('${word}'))`);
  await user.ok(`INSERT INTO e.posts VALUES ('${id}')`);
  await user.ok(`INSERT INTO e.typing VALUES ('${id}')`);
  return { user, word };
}

before(async () => {
  const config = { 'jobs.retry_backoff_ms': 100, 'user_management.deletion_grace_period_days': 1 };
  cluster = await startGroups([1], config, { env: clock.env });
  await addGroup(cluster, 1, { env: clock.env });
  [[zero], [one]] = cluster.groups;
  root = zero.root();
  await root.all(`CREATE NAMESPACE e; CREATE STORAGE far TYPE filesystem BASE_DIRECTORY '${far}';
    CREATE TABLE e.notes (id TEXT PRIMARY KEY, doc FILE) WITH (TYPE = 'USER', STORAGE_ID = 'far');
    CREATE TABLE e.posts (owner TEXT PRIMARY KEY)
      WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'public', OWNER_COLUMN = 'owner', ON_ERASE = 'DELETE');
    CREATE POLICY anyone ON e.posts USING (true);
    CREATE STREAM TABLE e.typing (id TEXT PRIMARY KEY) WITH (TTL_SECONDS = 600, SCOPE = 'SHARED');
    CREATE POLICY anyone ON e.typing USING (true);
    CREATE TOPIC e.log; ALTER TOPIC e.log ADD SOURCE e.notes ON INSERT WITH (payload = 'full')`);
});
after(() => stopGroups(cluster));

test('an export has the rows of both groups, and an erasure reaches the owner and a former owner', async () => {
  const [ann, bob] = [await plant('ann'), await plant('bob')];
  await uploadOk(ann.user, `INSERT INTO e.notes VALUES ('doc', FILE("doc"))`, { doc: new File([ann.word], 'doc') });
  await flush(root, 'e.notes');
  await ann.user.ok(`INSERT INTO e.notes (id) VALUES ('hot ${ann.word}')`);
  await awaitJob(root, /UE-\w+/.exec(await through(zero, ann.user).message('EXPORT USER DATA'))![0]);
  const url = String((await ann.user.objects('SHOW EXPORT'))[0].download_url);
  const response = await fetch(url, { headers: { authorization: `Bearer ${ann.user.token}` } });
  const zip = unzip(Buffer.from(await response.arrayBuffer()));
  assert.ok(String(zip.get('e.notes.jsonl')).includes(ann.word));
  assert.deepEqual(String(zip.get('e.posts.jsonl')).match(/ann|bob/g), ['ann']);

  for (const group of [0, 1]) {
    await move('ann', group);
    assert.equal((await ann.user.rows('SELECT * FROM e.notes')).length, 3);
    assert.match(String(find(cluster.groups[group][0].dataDir, ann.word)), /cache/);
  }
  await one.root().ok("DROP USER 'ann' IMMEDIATELY");
  await untilReceipt('ann');
  assert.deepEqual(findAll(ann.word), []);
  assert.match(await jobs(), /Erased 3 rows and 3 files .* 1 rows in SHARED tables/);
  assert.deepEqual(await bob.user.rows('SELECT id, owner FROM e.notes, e.posts'), [[bob.word, 'bob']]);
  assert.deepEqual(await bob.user.rows('SELECT id FROM e.typing'), [['bob']]);

  const successor = await one.recreateUser('ann');
  await successor.ok("INSERT INTO e.notes (id) VALUES ('new')");
  assert.deepEqual(await successor.rows('SELECT id FROM e.notes'), [['new']]);
});

test('a restore that repeats an erasure does not wait for its own cleanup', async () => {
  const run = async (sql: string) => {
    const job = await awaitJob(root, jobOf(await root.message(sql))!, 40_000);
    assert.equal(job.status, 'completed', JSON.stringify(job));
    assert.doesNotMatch(String(job.message), /warning/);
  };
  const backup = `${makeTempDir()}/monday`;
  await (await zero.createUser('gone')).ok("INSERT INTO e.posts VALUES ('gone')");
  await run(`BACKUP DATABASE e TO '${backup}'`);
  await root.ok("DROP USER 'gone' IMMEDIATELY");
  await untilReceipt('gone');
  await run(`RESTORE DATABASE e FROM '${backup}'`);
  assert.deepEqual(await root.rows("SELECT owner FROM e.posts WHERE owner = 'gone'"), []);
});

test('an erasure waits for an offline owner, former owner and follower', { list: 'qualify' }, async () => {
  await addGroup(cluster, 3, { env: clock.env });
  const [cid, dan] = [await plant('cid'), await plant('dan')];
  await move('cid', 2);
  await root.ok(`CREATE BACKUP SCHEDULE s TO '${makeTempDir()}' EVERY '30 days' WITH LOG`);
  await soon(async () => assert.ok(await root.value('SELECT last_backup FROM system.backup_schedules')));
  await one.stop();
  await Promise.all(['cid', 'dan'].map((id) => root.ok(`DROP USER '${id}' IMMEDIATELY`)));
  await untilReceipt('cid', [false, 'group 1, table e.posts']);
  await untilReceipt('dan', [false, 'table e.posts']);
  assert.deepEqual(
    cluster.groups[2].flatMap((node) => find(node.dataDir, cid.word)),
    [],
  );
  assert.notDeepEqual(find(one.dataDir, cid.word), []);

  await cluster.groups[2][2].kill();
  await zero.restart();
  await one.start();
  await untilReceipt('dan', [false, 'group 2, table e.posts']);
  await cluster.groups[2][2].start();
  await untilReceipt('cid');
  await untilReceipt('dan');
  assert.deepEqual([...findAll(cid.word), ...findAll(dan.word)], []);
});

test('the end of the grace period erases a user of another group', { list: 'qualify' }, async () => {
  const { word } = await plant('eve');
  await root.ok("DROP USER 'eve'");
  await stopGroups(cluster);
  assert.notDeepEqual(find(one.dataDir, word), []);
  clock.set(25);
  await Promise.all(cluster.groups.flat().map((node) => node.start()));
  await untilReceipt('eve');
  assert.deepEqual(findAll(word), []);
});
