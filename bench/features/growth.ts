// Measures how the cost of an operator's statements grows with the number of users. See README.md.
//
//   make bench NAME=growth [ARGS='[--users 10000,100000] [--dir DIRECTORY] [--server FILE] [PATTERN]']
import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { adjustableClock, type Clock } from '../../tests/it/lib/clock.js';
import { untilErased } from '../../tests/it/lib/erasure.js';
import { workSoFar } from '../../tests/it/lib/population.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { load, userId } from '../lib/growth_data.js';
import { isComparison, recordCost } from '../lib/metrics.js';

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    users: { type: 'string', default: '10000,100000' },
    dir: { type: 'string', default: makeTempDir() },
    server: { type: 'string', default: releaseBinary },
  },
});
// An older server cannot open the databases of a newer one, so each build needs its own.
assert.ok(
  !isComparison || !process.argv.some((arg) => /^--(dir|server)/.test(arg)),
  'AGAINST excludes --dir and --server',
);
const sizes = options.users.split(',').map(Number);
const selected = new RegExp(positionals[0] ?? '', 'i');

const QUIET_MS = 300;
const QUIET_CPU_NS = 3e6;
const DUE_POLLS_MS = 2500; // The server polls its due list every second, starting one second after it opens.
const NOISE_SECONDS = 0.05; // A cheaper job counts as this much in a ratio.
const HOUR_MS = 3_600_000;

const CONFIG = {
  'auth.allow_anonymous': true,
  'rate_limit.max_signups_per_ip_per_hour': 0,
  'execution.statement_timeout_ms': HOUR_MS,
  'execution.transaction_timeout_ms': HOUR_MS,
};

type Step = string | ((server: Server, clock: Clock) => Promise<unknown>);
interface Job {
  name: string;
  /** Whether the job concerns all users, or only one user or SHARED table. */
  scope: 'all' | 'one';
  /** The most seconds of CPU time with 100,000 users. */
  target?: number;
  /** Runs before the measurement. */
  prepare?: Step;
  run: Step;
}

const one = (name: string, run: Step, more: Partial<Job> = {}): Job => ({ name, scope: 'one', run, ...more });
const all = (name: string, run: Step, more: Partial<Job> = {}): Job => ({ name, scope: 'all', run, ...more });

const table = (kind: string, name: string): string => `CREATE ${kind} app.${name} (id INT PRIMARY KEY, n INT)`;
const filled = (name: string): string =>
  `${table('TABLE', name)}; INSERT INTO app.${name} SELECT g, g FROM generate_series(1, 100) g`;

const restart = (server: Server): Promise<void> => server.restart();

async function backUp(server: Server): Promise<void> {
  if (!existsSync(join(server.dataDir, 'backups/all')) && !existsSync(join(server.dir, 'backups/all'))) {
    await server.root().ok(`BACKUP DATABASE TO 'backups/all'`);
  }
}

async function erase(server: Server, index: number): Promise<void> {
  await server.root().ok(`DROP USER '${userId(index)}' IMMEDIATELY`);
  await untilErased(server.root(), userId(index), HOUR_MS);
}

/** Moves the clock past the retention of the history, and checks in a sample of users that the server removes it. */
async function expire(server: Server, clock: Clock): Promise<void> {
  const root = server.root();
  const query = (i: number) => root.value(`EXECUTE AS USER '${userId(10 + i)}' (SELECT count(*) FROM system.changes)`);
  const changes = async () => (await Promise.all(Array.from({ length: 50 }, (_, i) => query(i)))).map(Number);
  assert.ok((await changes()).every((count) => count > 0));

  const { commits } = await workSoFar(server);
  clock.set(8 * 24);
  await eventually(async () => assert.ok((await workSoFar(server)).commits > commits + 10));
  await untilNothingIsDue(server); // The scrub begins only after a pause, and must not count toward the next job.

  // A longer retention would show the changes that have expired, but are still stored.
  await root.ok(`ALTER TABLE app.notes SET (HISTORY = '30 days')`);
  assert.ok((await changes()).every((count) => count === 0));
}

// The jobs run in this order on one database, so those that change all rows come last.
const JOBS: Job[] = [
  one('Restart the server', restart, { prepare: restart }), // The first restart replays the log of the load.
  one('Create a user', `CREATE USER 'newcomer'`),
  one('Drop and reactivate a user', `DROP USER '${userId(0)}'; RESTORE USER '${userId(0)}'`),
  one('Preview an erasure', `EXPLAIN DROP USER '${userId(0)}'`),
  one('Export a user', `EXECUTE AS USER '${userId(0)}' (EXPORT USER DATA)`),
  one('Back up a user', `BACKUP USER '${userId(0)}' TO 'backups/one'`),
  one('List problems and metrics', 'SELECT * FROM system.problems; SELECT * FROM system.stats'),
  one('Create a table', table('USER TABLE', 'created')),
  one('Add a column', 'ALTER TABLE app.conversations ADD pinned BOOLEAN DEFAULT false'),
  one('Rename a column', 'ALTER TABLE app.conversations RENAME title TO subject FORCE'),
  one('Create a policy', 'CREATE POLICY visible ON app.plans FOR SELECT USING (id > 0)'),
  one('SHARED: index an empty table', 'CREATE INDEX ON app.s1 (n)', { prepare: table('TABLE', 's1'), target: 0.05 }),
  one('SHARED: drop an empty table', 'DROP TABLE app.s2', { prepare: table('TABLE', 's2'), target: 0.05 }),
  one('SHARED: drop an index', 'DROP INDEX app.i3', { prepare: `${filled('s3')}; CREATE INDEX i3 ON app.s3 (n)` }),
  one('SHARED: add a check', 'ALTER TABLE app.s4 ADD CHECK (n > 0)', { prepare: filled('s4') }),
  one('SHARED: add a foreign key', 'ALTER TABLE app.s5 ADD FOREIGN KEY (n) REFERENCES app.plans', {
    prepare: filled('s5'),
  }),
  one('SHARED: add a random column', 'ALTER TABLE app.s6 ADD link UUID DEFAULT gen_random_uuid()', {
    prepare: filled('s6'),
  }),
  one('SHARED: change a type', 'ALTER TABLE app.s7 ALTER n TYPE TEXT USING n::text', { prepare: filled('s7') }),
  one('SHARED: truncate', 'TRUNCATE app.s8', { prepare: filled('s8') }),
  one('SHARED: flush', 'STORAGE FLUSH TABLE app.s9', { prepare: filled('s9') }),
  one('SHARED: compact', 'STORAGE COMPACT TABLE app.s10', { prepare: `${filled('s10')}; STORAGE FLUSH TABLE app.s10` }),
  one('SHARED: show statistics', 'SHOW STATS FOR TABLE app.plans'),
  all('USER: index an empty table', 'CREATE INDEX ON app.u1 (n)', { prepare: table('USER TABLE', 'u1'), target: 1 }),
  all('USER: drop an empty table', 'DROP TABLE app.u2', { prepare: table('USER TABLE', 'u2'), target: 1 }),
  all('USER: delete from an empty table', 'DELETE FROM app.u3 WHERE n > 0', { prepare: table('USER TABLE', 'u3') }),
  all('Count all messages', 'EXECUTE AS ALL USERS (SELECT count(*) FROM app.messages)', { target: 1.5 }),
  all('List all users', 'SELECT count(DISTINCT role) FROM system.users'),
  all('Measure all tables', 'SELECT * FROM system.table_stats'),
  all('Measure all users', 'SELECT count(*) FROM system.user_stats'),
  all('Back up the database', backUp, { target: 6 }),
  all('Verify the backup', `VERIFY BACKUP FROM 'backups/all'`, { prepare: backUp }),
  one('Restore a user', `RESTORE USER '${userId(1)}' FROM 'backups/all'`, { prepare: backUp, target: 1 }),
  one('Restore a table of a user', `RESTORE TABLE app.notes FOR USER '${userId(2)}' FROM 'backups/all' INTO app.r1`, {
    prepare: backUp,
  }),
  one('SHARED: restore a table', `RESTORE TABLE app.plans FROM 'backups/all' INTO app.r2`, { prepare: backUp }),
  all('Restore a USER table', `RESTORE TABLE app.conversations FROM 'backups/all' INTO app.r3`, { prepare: backUp }),
  // The first erasure also compacts the level 0 files of the load, which span all users.
  one('Erase a user', (server) => erase(server, 3), { target: 1 }),
  one('Erase a user again', (server) => erase(server, 4), { target: 1 }),
  all('Create an index', 'CREATE INDEX ON app.messages (sent_at)', { target: 2 }),
  all('Drop an index', 'DROP INDEX app.by_body', { prepare: 'CREATE INDEX by_body ON app.notes (body)' }),
  all('Add a check', 'ALTER TABLE app.messages ADD CHECK (conversation >= 0)'),
  all('Add a foreign key', 'ALTER TABLE app.messages ADD FOREIGN KEY (conversation) REFERENCES app.conversations'),
  all('Expire history and responses', expire, { target: 10 }),
  all('Add a random column', 'ALTER TABLE app.notes ADD link UUID DEFAULT gen_random_uuid()', { target: 4 }),
  all('Update a row of each user', `EXECUTE AS ALL USERS (UPDATE app.notes SET body = body || '.' WHERE id = 0)`),
  all('Purge a table', 'PURGE TABLE app.notes'),
  all('Drop a table', 'DROP TABLE app.messages'),
];

/** Waits until the server has no unfinished job, and its threads are idle. Throws if a job has failed. */
async function untilQuiet(server: Server): Promise<void> {
  const jobs = (statuses: string): Promise<unknown[][]> =>
    server.root().rows(`SELECT job_type, message FROM system.jobs WHERE status IN (${statuses})`);
  do {
    for (let before = -Infinity; -before + (before = server.threadCpuNs()) > QUIET_CPU_NS;) {
      await sleep(QUIET_MS);
    }
  } while ((await jobs(`'new', 'queued', 'running', 'retrying'`)).length > 0);
  assert.deepEqual(await jobs(`'failed'`), []);
}

/** Waits until the due list has no work. It commits each group of keys, so polls must pass without a commit. */
async function untilNothingIsDue(server: Server): Promise<void> {
  for (let before = -1; before !== (before = (await workSoFar(server)).commits);) {
    await sleep(DUE_POLLS_MS);
    await untilQuiet(server);
  }
}

/** Returns a data directory with that many users, which it builds unless an earlier run has left it. */
async function database(users: number): Promise<string> {
  const dataDir = join(options.dir, String(users));
  if (!existsSync(dataDir)) {
    mkdirSync(options.dir, { recursive: true });
    rmSync(`${dataDir}.new`, { recursive: true, force: true });
    const config = { ...CONFIG, 'storage.durability': 'async' };
    const server = await Server.start({ binary: options.server, config, dataDir: `${dataDir}.new` });
    await load(server, users);
    await untilQuiet(server);
    await server.stop();
    renameSync(`${dataDir}.new`, dataDir);
  }
  return dataDir;
}

/** Runs the jobs on a copy of the database. Returns the server's seconds of CPU time for each, with background work. */
async function measure(jobs: Job[], users: number): Promise<number[]> {
  const [dir, clock] = [makeTempDir(), adjustableClock()];
  cpSync(await database(users), join(dir, 'data'), { recursive: true });
  await using server = await Server.start({ binary: options.server, config: CONFIG, dir, env: clock.env });
  const perform = async (step: Step): Promise<void> => {
    await (typeof step === 'string' ? server.root().all(step) : step(server, clock));
    await untilQuiet(server);
  };

  // The checks for archiving are due an hour after the load, and must not count toward a job. The ids of a copy also
  // begin ten seconds ahead of the clock, and a start within that time reads each user's last change.
  clock.set(2);
  const seconds: number[] = [];
  await untilNothingIsDue(server);
  for (const job of jobs) {
    if (job.prepare !== undefined) await perform(job.prepare);
    const [pid, startMs] = [server.pid, server.cpuMs()];
    await perform(job.run);
    seconds.push((server.cpuMs() - (server.pid === pid ? startMs : 0)) / 1000);
    recordCost(`${users} users: ${job.name}: CPU time, s`, Math.max(seconds.at(-1)!, NOISE_SECONDS));
    console.error(`${users} users: ${job.name}: ${seconds.at(-1)} s`);
  }
  return seconds;
}

const jobs = JOBS.filter(({ name }) => selected.test(name));
const results: number[][] = [];
for (const users of sizes) results.push(await measure(jobs, users));

console.log(
  `\n| Job | ${sizes.map((users) => `${users.toLocaleString('en-US')} users`).join(' | ')} | Ratio | Missed |`,
);
console.log(`|---|${'---:|'.repeat(sizes.length + 1)}---|`);
for (const [i, { name, scope, target = Infinity }] of jobs.entries()) {
  const seconds = results.map((result) => result[i]);
  const ratio = Math.max(seconds.at(-1)!, NOISE_SECONDS) / Math.max(seconds[0], NOISE_SECONDS);
  const limit = scope === 'one' ? 2 : (1.2 * sizes.at(-1)!) / sizes[0];
  const missed = [ratio > limit && `ratio ${limit}`, seconds[sizes.indexOf(100_000)] > target && `${target} s`];
  const cells = [name, ...seconds.map((s) => s.toFixed(2)), ratio.toFixed(1), missed.filter(Boolean).join(', ')];
  console.log(`| ${cells.join(' | ')} |`);
}
