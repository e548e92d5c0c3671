// Tests system.problems and the matching metrics, which warn an operator about problems before they affect users.
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { getPriority } from 'node:os';
import { join } from 'node:path';
import { before, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { flush } from '../lib/cold.js';
import { FaultyStore } from '../lib/faultystore.js';
import type { Client, Row } from '../lib/http.js';
import { scrape } from '../lib/metrics.js';
import { startGcs } from '../lib/objectstores.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';

const clock = adjustableClock();
let server: Server;
let root: Client;
before(async () => {
  server = await Server.start({
    env: { ...clock.env, KALAMDB_STORAGE_CREDENTIALS_SECRET: 's'.repeat(32) },
    config: { 'jobs.max_retries': 0 },
  });
  root = server.root();
  await root.all(`CREATE NAMESPACE p; CREATE TABLE p.t (id INT PRIMARY KEY); CREATE TOPIC p.events;
    ALTER TOPIC p.events ADD SOURCE p.t ON INSERT`);
});

const problems = () => root.objects('SELECT * FROM system.problems');
const findProblem = async (problem: string): Promise<Row | undefined> =>
  (await problems()).find((row) => row.problem === problem);
const metricValue = async (problem: string) =>
  (await scrape(server.url)).families
    .find(({ name }) => name === 'kalamdb_problems')!
    .samples.find(({ labels }) => labels.problem === problem)!.value;

test('a healthy server reports no problems', async () => {
  assert.deepEqual(await problems(), []);
  assert.equal(await metricValue('group_unread'), 0);
});

test('unconsumed messages are reported until they are acknowledged', async () => {
  await root.all("INSERT INTO p.t VALUES (1); CONSUME FROM p.events GROUP 'mailer' FROM EARLIEST LIMIT 1");
  await root.ok("ACK p.events GROUP 'mailer' UPTO OFFSET 0");
  await root.ok('INSERT INTO p.t VALUES (2), (3), (4)');
  assert.equal(await findProblem('group_unread'), undefined, 'a group has a grace period');
  clock.set(1);
  const found = (await findProblem('group_unread'))!;
  assert.equal(found.severity, 'critical');
  assert.equal(found.message, '3 messages in p.events await delivery: group mailer is not consuming');
  assert.equal(found.page, 'topics/p.events/groups/mailer');
  assert.equal((await root.objects(String(found.look_at)))[0]!.lag, '3');
  assert.equal(await metricValue('group_unread'), 1);
  await root.all("CONSUME FROM p.events GROUP 'mailer' LIMIT 10; ACK p.events GROUP 'mailer' UPTO OFFSET 3");
  assert.equal(await findProblem('group_unread'), undefined);
});

test('an unreachable storage and the resulting job failure are reported', async () => {
  const attic = join(server.dir, 'attic');
  await root.all(`CREATE STORAGE attic TYPE filesystem BASE_DIRECTORY '${attic}';
    CREATE TABLE p.old (id INT PRIMARY KEY) WITH (STORAGE_ID = 'attic'); INSERT INTO p.old VALUES (1)`);
  await flush(root, 'p.old');
  renameSync(attic, `${attic}-away`);
  writeFileSync(attic, 'no folder');
  await root.ok('STORAGE CHECK attic');
  await eventually(async () =>
    assert.match(String((await findProblem('storage_away'))?.message), /attic cannot be reached/),
  );
  await root.all('INSERT INTO p.old VALUES (2); STORAGE FLUSH TABLE p.old');
  const first = await eventually(
    async () => (await findProblem('job_failed')) ?? assert.fail('the flush has not failed'),
  );
  assert.match(String(first.message), /^Job flush.* failed: ./);
  await root.ok('STORAGE FLUSH TABLE p.old');
  // The second failed job replaces the first in system.problems, but `since` stays the same.
  await eventually(async () => {
    const failures = (await problems()).filter(({ problem }) => problem === 'job_failed');
    assert.deepEqual(
      failures.map(({ subject, since }) => [subject === first.subject, since]),
      [[false, first.since]],
    );
  });
  rmSync(attic);
  renameSync(`${attic}-away`, attic);
  await root.ok('STORAGE CHECK attic');
  await eventually(async () => assert.equal(await findProblem('storage_away'), undefined));
  await root.ok('STORAGE FLUSH TABLE p.old');
  await eventually(async () => assert.equal(await findProblem('job_failed'), undefined));
});

test('a failed scheduled backup is reported with its cause', async () => {
  const shelf = join(server.dir, 'shelf');
  mkdirSync(shelf);
  await root.ok(`CREATE BACKUP SCHEDULE nightly TO '${shelf}/x' EVERY '1 day'`);
  rmSync(shelf, { recursive: true });
  writeFileSync(shelf, 'no folder');
  await root.ok('ALTER BACKUP SCHEDULE nightly RUN');
  await eventually(async () =>
    assert.match(String((await findProblem('backup_failed'))?.message), /nightly failed: ./),
  );
  await root.ok('DROP BACKUP SCHEDULE nightly');
  assert.equal(await findProblem('backup_failed'), undefined);
});

test('jobs and compactions keep a share of a busy CPU', async () => {
  const SCHED_IDLE = 5;
  await root.ok('INSERT INTO p.t VALUES (5)');
  await flush(root, 'p.t');
  const threads = readdirSync(`/proc/${server.pid}/task`).flatMap((id) => {
    try {
      const [, name, rest] = /\((.*)\) (.*)/.exec(readFileSync(`/proc/${server.pid}/task/${id}/stat`, 'utf8'))!;
      return { name, nice: Number(rest.split(' ')[16]), policy: Number(rest.split(' ')[38]) };
    } catch {
      return []; // The thread has exited.
    }
  });
  for (const prefix of ['jobs-', 'rocksdb:low']) {
    const found = threads.filter(({ name }) => name.startsWith(prefix));
    assert.ok(found.length > 0, prefix);
    for (const { nice, policy } of found) {
      assert.notEqual(policy, SCHED_IDLE, prefix);
      assert.equal(nice, Math.min(getPriority(server.pid) + 7, 19), prefix);
    }
  }
});

test('the manual has a procedure for every problem and every alert', async () => {
  const read = (name: string) => readFileSync(join(import.meta.dirname, '../../../docs/operating', name), 'utf8');
  const rows = [...read('troubleshooting.md').matchAll(/^\| (`[^|]+) \|/gm)];
  const documented = rows.flatMap(([, names]) => names.match(/\w+/g)!);
  const { families } = await scrape(server.url);
  const problems = families.find(({ name }) => name === 'kalamdb_problems')!.samples.map((s) => s.labels.problem);
  const alerts = read('alerts.yml').match(/(?<=alert: )\w+/g)!;
  assert.deepEqual(documented.sort(), [...problems, ...alerts].sort());
});

test('a backup or flush that does not finish is reported', async (t) => {
  clock.set(0); // The object store rejects tokens from the future.
  const store = await startGcs();
  const proxy = await FaultyStore.start(String(store.config.endpoint));
  t.after(() => Promise.all([server.kill(), proxy.stop(), store.stop()]));
  await root.all(`CREATE STORAGE slow TYPE gcs BUCKET '${store.bucket}'
      CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify({ endpoint: proxy.endpoint })}';
    CREATE TABLE p.far (id INT PRIMARY KEY) WITH (STORAGE_ID = 'slow'); INSERT INTO p.far VALUES (1)`);
  await root.ok("CREATE BACKUP SCHEDULE hourly TO 'storage://slow/backups' EVERY '1 hour'");
  await proxy.inject({ kind: 'hang' });
  await root.ok('STORAGE FLUSH TABLE p.far');
  await eventually(async () =>
    assert.equal(await root.value("SELECT count(*) FROM system.jobs WHERE status = 'running'"), '2'),
  );
  const overdue = async () =>
    (
      await root.rows("SELECT message FROM system.problems WHERE problem IN ('job_overdue', 'backup_late') ORDER BY 1")
    ).flat();
  assert.deepEqual(await overdue(), []);
  clock.set(3);
  assert.deepEqual(await overdue(), [
    'Backup schedule hourly has not created a backup yet',
    'Job backup has not finished within an hour',
    'Job flush p.far has not finished within an hour',
  ]);
});
