// Measures the overhead that standing queries add to an INSERT that matches none of them. It compares the CPU time of
// the writer threads per row without queries and with 100,000, for several distributions of the queries. It also
// measures the time to add the queries, and to start the server with them.
//
//   make bench NAME=standing
//
// KL_BENCH_QUERIES (100000) is the number of queries, and KL_BENCH_ROWS (200000) the number of rows.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { Server } from '../../tests/it/lib/server.js';

const queries = Number(process.env.KL_BENCH_QUERIES ?? 100_000);
const rows = Number(process.env.KL_BENCH_ROWS ?? 200_000);
const [ROWS_PER_INSERT, ROUNDS, CLIENTS, USERS] = [100, 5, 64, Math.ceil(queries / 10)];

// The queries match values from 10i to 10i + 4, and the rows have 10i + 7, so they fall between the queries and match
// none.
const cases: [string, (i: number) => string, (i: number) => string][] = [
  ['one user, equalities', (i) => `n = ${10 * i}`, () => "FOR USER 'root'"],
  ['one user, ranges', (i) => `n BETWEEN ${10 * i} AND ${10 * i + 4}`, () => "FOR USER 'root'"],
  [
    'one user, a text and a range',
    (i) => `tag = 't${i % 100}' AND n BETWEEN ${10 * i} AND ${10 * i + 4}`,
    () => "FOR USER 'root'",
  ],
  ['for every user, equalities', (i) => `n = ${10 * i}`, () => ''],
  ['other users, ranges', (i) => `n > ${i}`, (i) => `FOR USER 'u${i % USERS}'`],
];

function writersNs(server: Server): number {
  const task = (id: string, file: string) => readFileSync(`/proc/${server.pid}/task/${id}/${file}`, 'utf8');
  return readdirSync(`/proc/${server.pid}/task`)
    .filter((id) => task(id, 'comm').startsWith('writer'))
    .reduce((sum, id) => sum + Number(task(id, 'schedstat').split(' ')[0]), 0);
}

async function sendAll(server: Server, n: number, statement: (i: number) => string): Promise<void> {
  let next = 0;
  await Promise.all(
    Array.from({ length: CLIENTS }, async () => {
      while (next < n) {
        const from = next;
        next = Math.min(n, next + 50);
        await server.root().all(Array.from({ length: next - from }, (_, i) => statement(from + i)).join(';'));
      }
    }),
  );
}

let lastId = 0;
// Inserts `n` rows, and returns the CPU time of the writer threads per row, in microseconds.
async function insert(server: Server, table: string, n: number): Promise<number> {
  const before = writersNs(server);
  const row = () => `(${++lastId}, 't${lastId % 100}', ${10 * Math.floor(Math.random() * queries) + 7})`;
  for (let i = 0; i < n; i += ROWS_PER_INSERT) {
    await server.root().ok(`INSERT INTO ${table} VALUES ${Array.from({ length: ROWS_PER_INSERT }, row).join(',')}`);
  }
  return (writersNs(server) - before) / 1000 / n;
}

const median = (values: number[]) => values.sort((a, b) => a - b)[values.length >> 1]!;
const since = (start: number) => `${((performance.now() - start) / 1000).toFixed(1)} s`;

console.log(`load ${loadavg()[0]!.toFixed(2)}; ${queries} queries; writer CPU time per row, in microseconds`);
for (const [name, condition, ending] of cases) {
  const [plain, server] = [await Server.start(), await Server.start()];
  for (const s of [plain, server]) {
    await s.root().all(`CREATE NAMESPACE b; CREATE TOPIC b.t;
      CREATE TABLE b.rows (id BIGINT PRIMARY KEY, tag TEXT, n BIGINT) WITH (TYPE = 'USER')`);
  }
  await sendAll(server, ending(0).includes("'u") ? USERS : 0, (i) => `CREATE USER 'u${i}' ROLE 'user'`);
  let start = performance.now();
  await sendAll(
    server,
    queries,
    (i) => `ALTER TOPIC b.t ADD QUERY q${i} (SELECT id FROM b.rows WHERE ${condition(i)}) ${ending(i)}`,
  );
  const added = since(start);
  await server.stop();
  start = performance.now();
  await server.start();
  const started = since(start);
  const current = "SELECT count(*) FROM system.topic_queries WHERE state = 'current'";
  assert.equal(Number(await server.root().value(current)), queries);
  const [without, withQueries]: number[][] = [[], []];
  for (let round = 0; round < ROUNDS; round++) {
    // alternate, so that both servers run under the same machine load
    without!.push(await insert(plain, 'b.rows', rows / ROUNDS));
    withQueries!.push(await insert(server, 'b.rows', rows / ROUNDS));
  }
  assert.equal(Number(await server.root().value('SELECT messages FROM system.topics')), 0);
  const [a, b] = [median(without!), median(withQueries!)];
  console.log(
    `${name.padEnd(30)} without ${a.toFixed(2)}, with ${b.toFixed(2)}: ${(b - a).toFixed(2)} more;` +
      ` added in ${added}, started in ${started}`,
  );
  await Promise.all([plain.stop(), server.stop()]);
}
