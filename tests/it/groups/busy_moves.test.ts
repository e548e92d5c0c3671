// Tests that shard moves and ordinary work do not disturb each other.
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { armRunning, hold, replaceableFaults } from '../lib/faults.js';
import { download, reference, storedName, uploadOk } from '../lib/files.js';
import { addGroup, type Sharded, stopGroups, through, untilActive } from '../lib/groups.js';
import type { Client, Reply } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { scrape } from '../lib/metrics.js';
import { shardOf, startEightShards, verifying } from '../lib/moves.js';
import { eventually } from '../lib/random.js';
import { makeStorageDir, type Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';

const clock = adjustableClock();
let cluster: Sharded, zero: Server, one: Server, root: Client, ann: Client, shard: number;
const move = (group: number) => root.ok(`CLUSTER MOVE SHARD ${shard} TO GROUP ${group}`);
const hasProblem = (name: string) =>
  eventually(async () => assert.ok((await root.rows('SELECT problem FROM system.problems')).flat().includes(name)));

before(async () => {
  const config = {
    'cluster.move_bytes_per_sec': 1 << 20,
    'auth.jwt_expiry_hours': 24,
  };
  cluster = await startEightShards(config, { ...verifying(), ...replaceableFaults, ...clock.env });
  [[zero], [one]] = [cluster.groups[0], await addGroup(cluster, 1, { env: { ...verifying(), ...clock.env } })];
  root = zero.root();
  ann = await zero.createUser('ann');
  shard = await shardOf(root, 'ann');
  await root.all(`CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, body TEXT);
    CREATE TOPIC a.work WITH (visibility_timeout_seconds = 600); ALTER TOPIC a.work ADD SOURCE a.t ON INSERT`);
});
after(() => stopGroups(cluster));

test('leases, delays and delivery counts move with a shard', async () => {
  await ann.ok('INSERT INTO a.t (id) VALUES (1), (2), (3)');
  const consume = (worker: string) => root.objects(`CONSUME FROM a.work GROUP 'g' CONSUMER '${worker}' FROM EARLIEST`);
  const [, delayed, due] = await consume('first');
  const nack = (m: typeof due, delay: string) =>
    root.ok(`NACK a.work GROUP 'g' CONSUMER 'first' PARTITION ${m.partition_id} OFFSET ${m.offset} ${delay}`);
  await nack(delayed, 'DELAY 600');
  await nack(due, 'DELAY 0');

  await move(1);
  await move(0);
  await move(1);
  const again = await consume('second');
  assert.deepEqual(
    again.map((m) => [m.offset, Number(m.delivery_count)]),
    [[due.offset, 2]],
  );
});

test('BACKUP starts in group 0, whichever server receives it', async () => {
  const id = jobOf(await one.root().message(`BACKUP DATABASE TO '${makeStorageDir()}/b'`))!;
  assert.equal((await awaitJob(root, id)).status, 'completed');
});

test('an export can be downloaded after its user has moved', async () => {
  await awaitJob(root, /UE-\w+/.exec(await ann.message('EXPORT USER DATA'))![0]);
  await move(0);
  const { pathname } = new URL(String((await ann.objects('SHOW EXPORT'))[0].download_url));
  const statusOf = async (url: string) => {
    const response = await fetch(url, { headers: { authorization: `Bearer ${ann.token}` } });
    await response.arrayBuffer();
    return response.status;
  };
  for (const node of [zero, one]) {
    assert.equal(await statusOf(node.url + pathname), 200);
    assert.equal(await statusOf(node.url + pathname.replace(/-20(?=\d{6})/, '-19')), 404);
  }
});

test('the retry of a COMMIT finds its outcome after a move', async () => {
  const post = async (body: object, headers = {}) =>
    (await (await ann.post('/v1/api/sql', body, headers)).json()) as Reply & { transaction_id: string };
  const { transaction_id } = await post({ sql: 'BEGIN; INSERT INTO a.t VALUES (4)', keep_transaction: true });
  const commit = () => post({ sql: 'COMMIT', transaction_id }, { 'idempotency-key': transaction_id });
  assert.equal((await commit()).status, 'success');
  await move(1);
  assert.equal((await commit()).status, 'success');
});

test('a transaction that needs two groups fails at once', async () => {
  await root.ok('CREATE SEQUENCE a.common');
  const sql = "BEGIN; SELECT nextval('a.common'); EXECUTE AS USER 'ann' (INSERT INTO a.t VALUES (5)); COMMIT";
  assert.equal((await root.fail(sql)).sqlstate, '0A000');
});

test('DROP COLUMN releases the files of rows in other groups', async () => {
  await root.ok('CREATE USER TABLE a.old (id INT PRIMARY KEY, f FILE)');
  await move(1);
  await uploadOk(ann, "INSERT INTO a.old VALUES (1, FILE('f'))", { f: 'content' });
  const file = await reference(ann, 'SELECT f FROM a.old');
  const status = async () => (await download(ann, one.url, 'a.old', { sub: file.sub, at: storedName(file) })).status;
  assert.equal(await status(), 200);
  await root.ok('ALTER TABLE a.old DROP COLUMN f');
  await eventually(async () => assert.equal(await status(), 404));
});

test('an upload that a move interrupts leaves no second file', async () => {
  await root.ok('CREATE USER TABLE a.scans (f FILE)');
  await move(0);
  const uploads = () => ann.rows("SELECT uploads FROM system.user_stats WHERE table_name = 'scans'");
  const sql = "INSERT INTO a.scans SELECT FILE('f') WHERE pg_sleep(0.001)::text IS DISTINCT FROM 'x'";
  const held = await hold([zero], 'sql.sleep');
  const upload = uploadOk(ann, sql, { f: 'content' });
  await held.reached();
  await move(1);
  await armRunning([zero], [verifying().KALAMDB_FAULT]); // releases the upload
  await upload;
  assert.deepEqual(await uploads(), [['1']]);
});

test("reltuples is unknown after the user's shard has left the connection's group", async () => {
  await move(0);
  const wire = await Wire.connect(zero, { user: 'ann', password: PASSWORD });
  const sql = "SELECT reltuples FROM pg_class WHERE oid = 'a.scans'::regclass";
  assert.equal(await wire.value(sql), '1');
  await move(1);
  assert.equal(await wire.value(sql), '-1');
  wire.close();
});

test('an agent in another group can query what only group 0 has', async () => {
  const boss = await zero.createUser('overseer', 'dba');
  const own = await shardOf(root, 'overseer');
  await root.ok(`CLUSTER MOVE SHARD ${own} TO GROUP 1`);
  for (const [i, node] of [zero, one].entries()) {
    const agent = await Agent.create(through(node, boss), `agent${i}`);
    await agent.ok('query', { sql: 'SELECT count(*) FROM system.sessions' });
  }
  if (own !== shard) await root.ok(`CLUSTER MOVE SHARD ${own} TO GROUP 0`);
});

test("an agent's watch follows its user's shard", async () => {
  const agent = await Agent.create(ann);
  const sql = 'SELECT id FROM a.old';
  const { cursor } = await agent.ok('watch', { sql, seconds: 0 });
  const watched = agent.ok('watch', { sql, since: cursor, seconds: 50 });
  await eventually(async () => assert.equal(await root.value('SELECT count(*) FROM system.live'), '1'));
  await move(0);
  await ann.ok('INSERT INTO a.old VALUES (4)');
  assert.deepEqual((await watched).rows, [['put', 4]]);
});

test('temporary tables and erasures let a move finish, and it does not displace a scheduled backup', {
  list: 'qualify',
}, async () => {
  const backups = makeStorageDir();
  const untilBackups = (n: number) =>
    eventually(async () => {
      assert.ok(readdirSync(backups).filter((name) => name.endsWith('Z')).length >= n);
      assert.equal((await root.objects('SHOW BACKUP SCHEDULES'))[0].status, 'active');
      assert.deepEqual(
        await root.rows("SELECT 1 FROM system.jobs WHERE job_type LIKE 'backup%' AND finished_at IS NULL"),
        [],
      );
    });
  await ann.ok("INSERT INTO a.t SELECT i, repeat('x', 500000) FROM generate_series(10, 25) i");
  await root.all(`CREATE USER 'erased' WITH PASSWORD '${PASSWORD}';
    CREATE BACKUP SCHEDULE daily TO '${backups}' EVERY '1 day' KEEP 1 WITH LOG`);
  assert.notEqual(await shardOf(root, 'erased'), shard);
  await zero.createUser('admin', 'dba');
  await untilBackups(1);
  const [scheduled] = readdirSync(backups);

  const moved = move(1);
  await hasProblem('backup_log_paused');
  await root.ok("DROP USER 'erased' IMMEDIATELY");
  const wire = await Wire.connect(zero, { user: 'admin', password: PASSWORD });
  await wire.rows('CREATE TEMPORARY TABLE staging (id INT); DROP TABLE staging');
  wire.close();
  await moved;
  assert.equal((await scrape(zero.url)).get('cluster_moves_total{result="aborted"}'), 0);
  await eventually(async () => assert.ok(await root.value('SELECT done_at FROM system.erasures')));

  await untilBackups(2);
  assert.ok(readdirSync(backups).includes(scheduled));
  await root.ok('DROP BACKUP SCHEDULE daily');
});

test('more STREAM rows than fit in one message move with a shard, and reach a restarted group', {
  list: 'qualify',
}, async () => {
  await root.all(`CREATE STREAM TABLE a.own (id INT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 600);
    CREATE TABLE a.drafts (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 600)`);
  await ann.ok('DELETE FROM a.t WHERE TRUE');
  await one.stop();
  for (let i = 0; i < 20; i++) {
    const writer = await zero.createUser(`writer${i}`, 'service');
    await writer.ok(`INSERT INTO a.drafts SELECT ${4 * i} + n, repeat('x', 900000) FROM generate_series(1, 4) n`);
  }
  await one.start();
  await untilActive([zero, one], 1);
  await eventually(async () => assert.equal(await one.root().value('SELECT count(*) FROM a.drafts'), '80'));

  for (let i = 0; i < 74; i++) {
    await through(one, ann).ok(`INSERT INTO a.own VALUES (${i}, repeat('x', 900000))`);
  }
  await move(0);
  assert.equal(await ann.value('SELECT sum(length(body)) FROM a.own'), `${74 * 900000}`);
});

test('a rebalance that makes no progress is a problem', { list: 'qualify' }, async () => {
  await one.kill();
  await root.ok('CLUSTER REBALANCE SHARDS');
  let hours = 0;
  await eventually(async () => {
    clock.set((hours += 0.2));
    assert.ok((await root.rows('SELECT problem FROM system.problems')).flat().includes('rebalance_stalled'));
  });
});
