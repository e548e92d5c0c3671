// Measures the CPU time of a job and of an empty poll in a table that serves as a job queue, in KalamDB and PostgreSQL:
// first in a new table, and again after KL_BENCH_JOBS (1,000,000) jobs.
//
//   make bench NAME=queue [ARGS='delete status']
//
// The servers alternate for KL_BENCH_ROUNDS (3) rounds.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { sleep } from '../../tests/it/lib/random.js';
import { type Config, makeTempDir } from '../../tests/it/lib/server.js';
import { startKalamDB, startPostgres, type Target } from '../lib/applications.js';
import { median } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';
import { pgbench } from '../lib/pgbench.js';

const CLIENTS = 8;
const JOBS_PER_CLIENT = 400;
const POLLS_PER_CLIENT = 1000;
const WAITING = 100; // jobs in the queue while the workers run
const BATCH = 2000;
const age = Number(process.env.KL_BENCH_JOBS ?? 1_000_000);
const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);

interface Queue {
  index?: string;
  config?: Config;
  /** The statement that claims the oldest job. */
  poll: string;
  /** Returns the pgbench script that processes one job. */
  work(poll: string): string;
  /** The statements that process all waiting jobs. */
  drain: string[];
}

const oldest = (clauses: string) => `SELECT id FROM jobs ${clauses} LIMIT 1 FOR UPDATE SKIP LOCKED`;
const enqueue = (n: number) => `INSERT INTO jobs (payload) SELECT 'work' FROM generate_series(1, ${n})`;

const STATUS: Queue = {
  index: '(state, id)',
  poll: `UPDATE jobs SET state = 'running' WHERE id = (${oldest("WHERE state = 'new' ORDER BY id")}) RETURNING id`,
  work: (poll) => `${poll} \\gset\nUPDATE jobs SET state = 'done' WHERE id = :id;`,
  drain: [
    "UPDATE jobs SET state = 'running' WHERE state = 'new'",
    "UPDATE jobs SET state = 'done' WHERE state = 'running'",
  ],
};
const QUEUES: Record<string, Queue> = {
  delete: {
    index: "(run_at, id) WHERE state = 'new'",
    poll: `DELETE FROM jobs WHERE id = (${oldest("WHERE state = 'new' AND run_at <= now() ORDER BY run_at, id")})`,
    work: (poll) => `${poll};`,
    drain: [`DELETE FROM jobs WHERE id > (SELECT max(id) FROM jobs) - ${BATCH}`],
  },
  transaction: {
    poll: oldest('ORDER BY id'),
    work: (poll) => `BEGIN;\n${poll} \\gset\nDELETE FROM jobs WHERE id = :id;\nCOMMIT;`,
    drain: [`DELETE FROM jobs WHERE id > (SELECT max(id) FROM jobs) - ${BATCH}`],
  },
  unindexed: {
    poll: `DELETE FROM jobs WHERE id = (${oldest("WHERE state = 'new' AND run_at <= now() ORDER BY run_at")})`,
    work: (poll) => `${poll};`,
    drain: [`DELETE FROM jobs WHERE id > (SELECT max(id) FROM jobs) - ${BATCH}`],
  },
  status: STATUS,
  uncached: { ...STATUS, config: { 'storage.resident_bytes': 1 << 20 } },
};

type Started = Target & { server: { cpuMs(): number } };

async function runAll(targets: Target[], statements: string[]): Promise<void> {
  for (const sql of statements) await Promise.all(targets.map(({ admin }) => admin.rows(sql)));
}

/** Prints each server's median CPU time for one run of the script. */
async function measure(targets: Started[], label: string, script: string, transactions: number): Promise<void> {
  const file = join(makeTempDir(), 'queue.sql');
  writeFileSync(file, `${script}\n`);
  const costs = targets.map((): number[] => []);
  for (let round = 0; round < rounds; round++) {
    for (const [i, { server, port }] of targets.entries()) {
      const before = server.cpuMs();
      await pgbench(port, `--file=${file}`, { clients: CLIENTS, seconds: 0, transactions });
      await sleep(200); // PostgreSQL's backends exit, and their time passes to the postmaster
      costs[i]!.push(((server.cpuMs() - before) * 1000) / (CLIENTS * transactions));
    }
  }
  const [ours, theirs] = costs.map(median) as [number, number];
  recordCost(`${label}: CPU time, µs`, ours);
  console.log(`${label}: ${ours.toFixed(0)} us, PostgreSQL ${theirs.toFixed(0)}: ${(ours / theirs).toFixed(2)} times`);
}

for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(QUEUES)) {
  const queue = QUEUES[name];
  assert.ok(queue, `unknown queue "${name}": the names are ${Object.keys(QUEUES).join(', ')}`);
  const setUp = async () => {}; // PostgreSQL would choose bad plans if it analyzed the empty table.
  const targets = await Promise.all([startKalamDB({ setUp, config: queue.config }), startPostgres({ setUp })]);
  await runAll(targets, [
    `CREATE TABLE jobs (id BIGSERIAL PRIMARY KEY, state TEXT NOT NULL DEFAULT 'new',
       run_at TIMESTAMPTZ NOT NULL DEFAULT now(), payload TEXT)`,
    ...(queue.index ? [`CREATE INDEX ON jobs ${queue.index}`] : []),
  ]);

  for (const jobs of [0, age]) {
    for (let done = 0; done < jobs; done += BATCH) await runAll(targets, [enqueue(BATCH), ...queue.drain]);
    await runAll(targets, [enqueue(WAITING)]);
    if (jobs > 0) await targets[1].admin.rows('VACUUM jobs');
    const job = `INSERT INTO jobs (payload) VALUES ('work');\n${queue.work(queue.poll)}`;
    await measure(targets, `${name}, after ${jobs} jobs, a job`, job, JOBS_PER_CLIENT);
    for (const { admin } of targets) {
      assert.equal(await admin.value("SELECT count(*) FROM jobs WHERE state <> 'done'"), `${WAITING}`);
    }
    await runAll(targets, queue.drain);
    await measure(targets, `${name}, after ${jobs} jobs, an empty poll`, `${queue.poll};`, POLLS_PER_CLIENT);
  }

  for (const target of targets) {
    target.admin.close();
    await target.server.stop();
  }
}
