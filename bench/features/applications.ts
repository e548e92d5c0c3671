// Runs pgbench, sysbench and a chat transaction against KalamDB and PostgreSQL, with 32 clients and with one.
//
//   make bench NAME=applications [ARGS='tpcb-like chat-user']
//
// The servers alternate for KL_BENCH_ROUNDS (3) rounds of KL_BENCH_SECONDS (5).
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname } from 'node:path';
import {
  APPLICATIONS_OUTPUT,
  type ApplicationResults,
  applicationsTable,
  type Measurement,
} from '../../scripts/docs/benchmark_applications.js';
import { archiveTable } from '../../scripts/docs/benchmark_archive.js';
import { sleep } from '../../tests/it/lib/random.js';
import { startKalamDB, startPostgres, WORKLOADS } from '../lib/applications.js';
import { measureArchive } from '../lib/archive_reads.js';
import { median } from '../lib/compare.js';
import { isComparison, recordCost, recordRate } from '../lib/metrics.js';

const CLIENTS = 32;
const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);
const seconds = Number(process.env.KL_BENCH_SECONDS ?? 5);
const NAMES = [...Object.keys(WORKLOADS), 'archive'];
const names = process.argv.length > 2 ? process.argv.slice(2) : NAMES;
const date = new Date().toISOString().slice(0, 10);
const data: ApplicationResults = { date, cores: availableParallelism(), rounds, seconds, results: [] };

for (const name of names) {
  if (name === 'archive') {
    data.archive = await measureArchive(rounds, seconds);
    for (const { title, kalamdb } of data.archive) recordCost(title, kalamdb);
    continue;
  }
  const workload = WORKLOADS[name];
  assert.ok(workload, `unknown workload "${name}": the names are ${NAMES.join(', ')}`);
  console.error(`measuring ${name}`);
  const targets = await Promise.all([startKalamDB(workload), ...(isComparison ? [] : [startPostgres(workload)])]);
  for (const target of targets) await workload.run(target, { clients: CLIENTS, seconds }); // warms up the caches

  for (const clients of workload.clients ?? [CLIENTS, 1]) {
    const measured = targets.map((): Measurement[] => []);
    for (let round = 0; round < rounds; round++) {
      for (const [i, target] of targets.entries()) {
        const before = target.server.cpuMs();
        const started = performance.now();
        const rate = await workload.run(target, { clients, seconds });
        const elapsed = workload.overruns ? (performance.now() - started) / 1000 : seconds;
        await sleep(200); // PostgreSQL's backends exit, and their time passes to the postmaster
        measured[i]!.push({ per_second: rate, cpu_us: ((target.server.cpuMs() - before) * 1000) / (rate * elapsed) });
      }
    }
    for (const { per_second, cpu_us } of measured[0]) {
      recordRate(`${name}, ${clients} client(s): per second`, per_second);
      recordCost(`${name}, ${clients} client(s): CPU time, µs`, cpu_us);
    }
    const [kalamdb, postgresql] = measured.map((all) => ({
      per_second: Math.round(median(all.map((m) => m.per_second))),
      cpu_us: Math.round(median(all.map((m) => m.cpu_us))),
    }));
    const target = clients === CLIENTS ? workload.target : undefined;
    const { title, cpuTarget: cpu_target } = workload;
    data.results.push({ title, clients, target, cpu_target, kalamdb: kalamdb!, postgresql: postgresql! });
  }

  for (const target of targets) {
    const [row] = await target.admin.rows(workload.invariant(target));
    assert.equal(row![0], row![1], `${name} has left inconsistent rows`);
    target.admin.close();
    await target.server.stop();
  }
}

if (!isComparison) {
  mkdirSync(dirname(APPLICATIONS_OUTPUT), { recursive: true });
  writeFileSync(APPLICATIONS_OUTPUT, `${JSON.stringify(data, null, 2)}\n`);
  console.log(applicationsTable(data));
  if (data.archive) console.log(`\n${archiveTable(data.archive)}`);
}
