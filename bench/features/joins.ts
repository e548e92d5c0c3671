// Measures the CPU time of joins in which only one of many filtered tables is selective, in KalamDB and PostgreSQL.
//
//   make bench NAME=joins [ARGS='cached uncached']
//
// The servers alternate for KL_BENCH_ROUNDS (3) rounds. KL_BENCH_PLANS=1 also prints KalamDB's plans.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { helpDeskTables, SELECTIVE_FILTERS, ticketsWhere } from '../../tests/it/lib/help_desk.js';
import type { Config } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { startKalamDB, startPostgres, type Target } from '../lib/applications.js';
import { median } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';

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

// These queries run as a user from whom policies hide some rows.
const selective = (n: number) => ticketsWhere(SELECTIVE_FILTERS['non-unique index']!(n), 3, 3);
const USER_QUERIES: typeof QUERIES = {
  policy: selective,
  'policy, join in FROM': (n) => `SELECT count(*) FROM (${selective(n)} LIMIT 100) s`,
  'policy, join in WITH': (n) => `WITH s AS MATERIALIZED (${selective(n)}) SELECT count(*) FROM s`,
  'policy, join in ARRAY': (n) => `SELECT cardinality(ARRAY(${selective(n)}))`,
  'policy, join in EXISTS': (n) => `SELECT EXISTS (${selective(n)} AND t.id > 55000)`,
  'policy, join in IN': (n) => `SELECT label FROM tickets WHERE id IN (${selective(n)})`,
  'policy, correlated join': (n) =>
    `SELECT cardinality(ARRAY(${ticketsWhere(['contact', 'x.company = l.id'], 3, 3)})) FROM labels l
     WHERE l.id BETWEEN ${n} AND ${n + 4}`,
  'policy, filter in IN': (n) =>
    ticketsWhere(['label', `t.contact IN (SELECT id FROM contacts WHERE company = ${n})`], 3, 3),
  'policy, filter in EXISTS': (n) =>
    ticketsWhere(['label', `EXISTS (SELECT FROM contacts c WHERE c.id = t.contact AND company = ${n})`], 3, 3),
};

async function setUp({ admin }: Target): Promise<void> {
  for (const sql of helpDeskTables(60_000, 5000)) await admin.rows(sql);
  for (const table of ['orgs', 'agents', 'channels', 'contacts', 'labels', 'tickets']) {
    await admin.rows(`ALTER TABLE ${table} ENABLE ROW LEVEL SECURITY; GRANT SELECT ON ${table} TO PUBLIC`);
    await admin.rows(`CREATE POLICY visible ON ${table} USING (id % 50 <> 49)`);
  }
}

const connectReader = (to: { port: number }) =>
  Wire.connect(to, { user: 'reader', parameters: { database: 'postgres' } });

async function postgresTarget(db: Wire) {
  await db.rows('SET max_parallel_workers_per_gather = 0');
  const backend = `/proc/${await db.value('SELECT pg_backend_pid()')}/schedstat`;
  return { db, cpuNs: () => Number.parseInt(readFileSync(backend, 'utf8'), 10) };
}

const postgres = await startPostgres({ setUp });
await postgres.admin.rows('CREATE USER reader');
const theirAdmin = await postgresTarget(postgres.admin);
const theirReader = await postgresTarget(await connectReader({ port: postgres.port }));

for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(CONFIGS)) {
  assert.ok(CONFIGS[name], `unknown configuration "${name}": the names are ${Object.keys(CONFIGS).join(', ')}`);
  const config = { ...CONFIGS[name], 'flush.default_row_limit': 1_000_000 };
  const kalamdb = await startKalamDB({ setUp, config, staysHot: true });
  await kalamdb.server.createUser('reader');
  const reader = await connectReader(kalamdb);

  // Loads the caches.
  for (let n = 0; n < RUNS; n++) {
    for (const query of Object.values(QUERIES)) await kalamdb.admin.rows(query(n));
  }

  for (const [title, query] of Object.entries({ ...QUERIES, ...USER_QUERIES })) {
    const [db, peer] = title in USER_QUERIES ? [reader, theirReader] : [kalamdb.admin, theirAdmin];
    const targets = [{ db, cpuNs: () => kalamdb.server.threadCpuNs() }, peer];
    assert.deepEqual((await db.rows(query(1))).sort(), (await peer.db.rows(query(1))).sort());
    const costs = targets.map((): number[] => []);
    for (let round = 0; round < rounds; round++) {
      for (const [i, { db, cpuNs }] of targets.entries()) {
        const before = cpuNs();
        for (let n = 0; n < RUNS; n++) await db.rows(query(n));
        costs[i]!.push((cpuNs() - before) / 1000 / RUNS);
      }
    }
    const [ours, theirs] = costs.map(median) as [number, number];
    recordCost(`${name}, ${title}: CPU time, µs`, ours);
    console.log(
      `${name}, ${title}: ${ours.toFixed(0)} us, PostgreSQL ${theirs.toFixed(0)}: ${(ours / theirs).toFixed(2)} times`,
    );
    if (process.env.KL_BENCH_PLANS) {
      const explain = `EXPLAIN ANALYZE ${query(1)}`;
      console.log(
        (await kalamdb.admin.rows(db === reader ? `EXECUTE AS USER 'reader' (${explain})` : explain)).join('\n'),
      );
    }
  }
  reader.close();
  kalamdb.admin.close();
  await kalamdb.server.stop();
}
theirReader.db.close();
postgres.admin.close();
await postgres.server.stop();
