// Measures the CPU time of joins in which only one of many filtered tables is selective, in KalamDB and PostgreSQL.
//
//   make bench NAME=joins [ARGS='cached uncached']
//
// The servers alternate for KL_BENCH_ROUNDS (3) rounds. KL_BENCH_PLANS=1 also prints KalamDB's plans.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { helpDeskTables, SELECTIVE_FILTERS, ticketsWhere } from '../../tests/it/lib/help_desk.js';
import type { Config } from '../../tests/it/lib/server.js';
import { startKalamDB, startPostgres, type Target } from '../lib/applications.js';
import { median } from '../lib/compare.js';

const RUNS = 20;
const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);
const CONFIGS: Record<string, Config> = { cached: {}, uncached: { 'storage.resident_bytes': 64 << 10 } };

const QUERIES: Record<string, (n: number) => string> = {
  'two tables': (n) => `SELECT c.name FROM tickets t JOIN contacts c ON c.id = t.contact WHERE t.id < ${n + 50}`,
  'two tables, wide range': (n) =>
    `SELECT max(t.org) FROM contacts c JOIN tickets t ON t.id = c.id WHERE c.id < ${n + 400}`,
  'two tables, no index': (n) => `SELECT t.org FROM contacts c JOIN tickets t ON t.id = c.id WHERE c.name = 'n${n}'`,
};
for (const others of [3, 6]) {
  for (const [name, filter] of Object.entries(SELECTIVE_FILTERS)) {
    QUERIES[`${others + 2} tables, ${name}`] = (n) => ticketsWhere(filter(n), others, others);
  }
}

async function setUp({ admin }: Target): Promise<void> {
  for (const sql of helpDeskTables(60_000, 5000)) await admin.rows(sql);
}

const postgres = await startPostgres({ setUp });
await postgres.admin.rows('SET max_parallel_workers_per_gather = 0');
const backend = `/proc/${await postgres.admin.value('SELECT pg_backend_pid()')}/schedstat`;

for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(CONFIGS)) {
  assert.ok(CONFIGS[name], `unknown configuration "${name}": the names are ${Object.keys(CONFIGS).join(', ')}`);
  const config = { ...CONFIGS[name], 'flush.default_row_limit': 1_000_000 };
  const kalamdb = await startKalamDB({ setUp, config, staysHot: true });
  const targets = [
    { db: kalamdb.admin, cpuNs: () => kalamdb.server.threadCpuNs() },
    { db: postgres.admin, cpuNs: () => Number.parseInt(readFileSync(backend, 'utf8'), 10) },
  ];

  // Loads the caches.
  for (let n = 0; n < RUNS; n++) {
    for (const query of Object.values(QUERIES)) await kalamdb.admin.rows(query(n));
  }

  for (const [title, query] of Object.entries(QUERIES)) {
    assert.deepEqual((await kalamdb.admin.rows(query(1))).sort(), (await postgres.admin.rows(query(1))).sort());
    const costs = targets.map((): number[] => []);
    for (let round = 0; round < rounds; round++) {
      for (const [i, { db, cpuNs }] of targets.entries()) {
        const before = cpuNs();
        for (let n = 0; n < RUNS; n++) await db.rows(query(n));
        costs[i]!.push((cpuNs() - before) / 1000 / RUNS);
      }
    }
    const [ours, theirs] = costs.map(median) as [number, number];
    console.log(
      `${name}, ${title}: ${ours.toFixed(0)} us, PostgreSQL ${theirs.toFixed(0)}: ${(ours / theirs).toFixed(2)} times`,
    );
    if (process.env.KL_BENCH_PLANS) console.log((await kalamdb.admin.rows(`EXPLAIN ANALYZE ${query(1)}`)).join('\n'));
  }
  kalamdb.admin.close();
  await kalamdb.server.stop();
}
postgres.admin.close();
await postgres.server.stop();
