// Runs pgbench against KalamDB and PostgreSQL with the same tables, 64 clients over TCP, prepared statements and
// synchronous commits. The servers run in alternation, and the medians over the rounds are compared. KalamDB's per-user
// query rate limit is disabled. It is measured with hot rows, with archived rows (the state that a table without a
// FLUSH_POLICY reaches over time), and with a cache that holds only half of the archived rows.
//
//   make bench NAME=pgwire
//
// KL_BENCH_SECONDS (5) is the duration of each run, KL_BENCH_ROUNDS (3) the number of rounds, and KL_BENCH_SCALE (10)
// pgbench's scale factor.
import { loadavg } from 'node:os';
import { flush } from '../../tests/it/lib/cold.js';
import { Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { recordRate } from '../lib/metrics.js';
import { pgbench, pgbenchTables, startPeer } from '../lib/pgbench.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 5);
const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);
const scale = Number(process.env.KL_BENCH_SCALE ?? 10);
const CLIENTS = 64;
const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1]!;

console.log(`load average before the run: ${loadavg()[0]!.toFixed(1)}`);
const [server, { peer, port: peerPort }] = await Promise.all([Server.start(), startPeer()]);
await server.createUser('postgres', 'dba');
const [ours, theirs] = await Promise.all([server, peer.socket].map((to) => Wire.connect(to, { user: 'postgres' })));
for (const sql of pgbenchTables(scale)) {
  await Promise.all([ours!.rows(sql), theirs!.rows(sql)]);
}
await theirs!.rows('VACUUM ANALYZE');
await theirs!.rows('CHECKPOINT');

async function compare(state: string): Promise<void> {
  const sides = [server.port, peerPort];
  console.log(state);
  for (const [script, label] of [
    ['-S', 'one row by its key'],
    ['-N', 'UPDATE, SELECT and INSERT in a transaction'],
  ]) {
    const rates = sides.map((): number[] => []);
    for (let round = -1; round < rounds; round++) {
      // round -1 warms the caches
      for (const [i, port] of sides.entries()) {
        rates[i]!.push(await pgbench(port, script!, { clients: CLIENTS, seconds }));
      }
    }
    const [a, b] = rates.map((all) => median(all.slice(1))) as [number, number];
    recordRate(`${state}, pgbench ${script}: per second`, a);
    console.log(
      `  pgbench ${script}, ${label}: ${a.toFixed(0)} per second, PostgreSQL ${b.toFixed(0)}: ` +
        `${(a / b).toFixed(2)} times (target: at least 1.0)`,
    );
  }
}

await compare('hot rows');
ours!.close();
for (const megabytes of [256, 64]) {
  await flush(server.root(), 'default.pgbench_accounts');
  server.configure({ 'storage.cold_cache_bytes': megabytes << 20, 'storage.resident_bytes': megabytes << 20 });
  await server.restart();
  await compare(`archived rows, caches of ${megabytes} MiB each`);
}
const sums = await server
  .root()
  .rows('SELECT (SELECT sum(abalance) FROM pgbench_accounts), ' + '(SELECT sum(delta) FROM pgbench_history)');
if (sums[0]![0] !== sums[0]![1]) {
  throw new Error(`an update was lost: balances and history add up to ${sums[0]!.join(' and ')}`);
}
theirs!.close();
await Promise.all([server.stop(), peer.stop()]);
