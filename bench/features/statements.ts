// Measures the cost of short statements on a PostgreSQL connection, against PostgreSQL: pipelines of one INSERT for each
// row (executemany), INSERTs of many rows, and reads by key. The servers run in alternation, and the medians over the
// rounds are compared.
//
//   make bench NAME=statements
//
// KL_BENCH_ROUNDS (5) is the number of rounds, and KL_BENCH_SECONDS (1) the duration of each run of pgbench.
import assert from 'node:assert/strict';
import { cpuNs, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { bind, execute, parse, sync, Wire } from '../../tests/it/lib/wire.js';
import { recordCost, recordRate } from '../lib/metrics.js';
import { pgbench, pgbenchTables, startPeer } from '../lib/pgbench.js';

const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 5);
const seconds = Number(process.env.KL_BENCH_SECONDS ?? 1);
const median = (values: number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1]!;

interface Side {
  db: Wire;
  port: number;
  cpuNs: () => number;
}

const [server, { peer, port }] = await Promise.all([Server.start({ binary: releaseBinary }), startPeer()]);
await server.createUser('postgres', 'dba');
const [db, peerDb] = await Promise.all([server, peer.socket].map((to) => Wire.connect(to, { user: 'postgres' })));
const backend = `/proc/${await peerDb!.value('SELECT pg_backend_pid()')}`;
const ours: Side = { db: db!, port: server.port, cpuNs: () => server.threadCpuNs() };
const theirs: Side = { db: peerDb!, port, cpuNs: () => cpuNs([backend]) };

/** Returns the median result of each function. They run in alternation, after a round that warms the caches. */
async function alternate(...runs: (() => Promise<number>)[]): Promise<number[]> {
  const results = runs.map((): number[] => []);
  for (let round = 0; round <= rounds; round++) {
    for (const [i, run] of runs.entries()) results[i]!.push(await run());
  }
  return results.map((all) => median(all.slice(1)));
}

/** Sends each batch of messages with a Sync, and returns the server's CPU time in microseconds. */
async function cpuUs(side: Side, batches: Buffer[][]): Promise<number> {
  const before = side.cpuNs();
  for (const batch of batches) {
    const responses = await side.db.exec(Buffer.concat(batch), sync);
    assert.ok(!responses.some((response) => response.startsWith('E')), responses.at(-2));
  }
  return (side.cpuNs() - before) / 1000;
}

function report(label: string, [a, b]: number[], baseline: string, target: string, record = recordCost): void {
  record(label, a);
  console.log(`${label}: ${a!.toFixed(1)}, ${baseline} ${b!.toFixed(1)}: ${(a! / b!).toFixed(2)} times (${target})`);
}

let nextId = 0;
const values = (rows: number): string[] =>
  Array.from({ length: rows }, () => [`${nextId++}`, '7', 'ann', 'hello']).flat();
const insert = (rows: number): string =>
  `INSERT INTO notes VALUES ${Array.from({ length: rows }, (_, i) => `(${[1, 2, 3, 4].map((k) => `$${4 * i + k}`)})`)}`;

for (const side of [ours, theirs]) {
  await side.db.rows('CREATE TABLE notes (id BIGINT PRIMARY KEY, room INT, author TEXT, body TEXT)');
  await cpuUs(side, [[parse(insert(1), 'one'), parse(insert(200), 'many')]]);
  for (const sql of pgbenchTables(1)) await side.db.rows(sql);
}
await theirs.db.rows('VACUUM ANALYZE');

for (const rows of [2000, 20_000]) {
  const pipeline = (side: Side) => async () =>
    (await cpuUs(side, [Array.from({ length: rows }, () => [bind(values(1), 'one'), execute()]).flat()])) / rows;
  const times = await alternate(pipeline(ours), pipeline(theirs));
  report(`executemany of ${rows} rows, CPU µs per row`, times, 'PostgreSQL', 'target: at most 1.2');
}

const repeat = (batch: () => Buffer[]) => async () => (await cpuUs(ours, Array.from({ length: 30 }, batch))) / 30;
const times = await alternate(
  repeat(() => [parse(insert(200)), bind(values(200)), execute()]),
  repeat(() => [bind(values(200), 'many'), execute()]),
);
report('unnamed INSERT of 200 rows, CPU µs', times, 'named', 'target: at most 1.5');

for (const [clients, target] of [
  [1, 1.1],
  [32, 1.5],
] as const) {
  const rates = await alternate(...[ours, theirs].map((side) => () => pgbench(side.port, '-S', { clients, seconds })));
  report(
    `SELECT by key with ${clients} client(s), per second`,
    rates,
    'PostgreSQL',
    `target: at least ${target}`,
    recordRate,
  );
}

ours.db.close();
theirs.db.close();
await Promise.all([server.stop(), peer.stop()]);
