// Benchmarks vector searches with filters, joins and policies, compared with pgvector's iterative scans. Prints the
// server's CPU time per search, the recall of the ten nearest rows, and the number of results with too few rows.
//
//   make bench NAME=search
//
// KL_BENCH_PGVECTOR is the directory of the programs of a PostgreSQL with pgvector 0.8 or later; without it, there is
// no baseline. KL_BENCH_VECTORS is a file with one JSON array per line, whose first 100 lines are the queries; the
// default is 20,000 generated vectors of 128 floats. KL_BENCH_ONLY is a pattern that selects filters by name.
import { readFileSync } from 'node:fs';
import { Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { embeddings } from '../lib/embeddings.js';
import { recordCost, recordRate } from '../lib/metrics.js';
import { startPeer } from '../lib/pgbench.js';

const { KL_BENCH_PGVECTOR: peerBin, KL_BENCH_VECTORS: file, KL_BENCH_ONLY: only = '' } = process.env;
const [QUERIES, LIMIT, DOCS, RECALL] = [100, 10, 1000, 0.95];
const SHARES = [1, 10, 100, 500, 900]; // per thousand rows

const lines = file ? readFileSync(file, 'utf8').trim().split('\n') : undefined;
const vectors: number[][] =
  lines?.map((l) => JSON.parse(l)) ?? Array.from({ length: 20_000 + QUERIES }, embeddings(128));
const queries = vectors.splice(0, QUERIES);

function dot(a: number[], b: number[]): number {
  let sum = 0;
  for (let i = 0; i < a.length; i++) sum += a[i] * b[i];
  return sum;
}
const lengths = vectors.map((v) => Math.sqrt(dot(v, v)));

/** Returns the IDs of all rows in the order of their cosine distance. */
function rank(query: number[]): number[] {
  const scores = vectors.map((v, id) => dot(v, query) / lengths[id]);
  return [...vectors.keys()].sort((a, b) => scores[b] - scores[a]);
}
const rankings = queries.map(rank);

// A row's document is independent of its vector. Its topic is the rank of its distance from the first row.
const docs = vectors.map((_, id) => id % DOCS);
const topics = vectors.map(() => 0);
rank(vectors[0]).forEach((id, at) => (topics[id] = Math.floor((at * DOCS) / vectors.length)));
const tags = (doc: number) => JSON.stringify({ source: 'web', shares: SHARES.filter((share) => doc < share) });

interface Filter {
  /** The filter passes the rows whose value is below the share. */
  values: number[];
  clause?(share: number): string;
  policy?(share: number): string;
  inSubquery?: boolean;
}
const FILTERS: Record<string, Filter> = {
  indexed: { values: docs, clause: (n) => `WHERE doc < ${n}` },
  jsonb: { values: docs, clause: (n) => `WHERE meta @> '{"shares": [${n}]}'` },
  gin: { values: docs, clause: (n) => `WHERE tags @> '{"shares": [${n}]}'` },
  join: { values: docs, clause: (n) => `JOIN docs d ON d.id = c.doc WHERE d.n < ${n}` },
  policy: { values: docs, policy: (n) => `doc IN (SELECT id FROM docs WHERE n < ${n})` },
  'join and policy': {
    values: docs,
    clause: (n) => `JOIN docs d ON d.id = c.doc WHERE d.n < ${n}`,
    policy: () => 'topic >= 0',
  },
  'nested join and policy': {
    values: docs,
    clause: (n) => `JOIN docs d ON d.id = c.doc WHERE d.n < ${n}`,
    policy: () => 'topic >= 0',
    inSubquery: true,
  },
  correlated: { values: topics, clause: (n) => `WHERE topic < ${n}` },
  'correlated join': { values: topics, clause: (n) => `JOIN docs d ON d.id = c.topic WHERE d.n < ${n}` },
  'correlated policy': { values: topics, policy: (n) => `topic < ${n}` },
};

async function setUp(to: { port: number }) {
  const admin = await Wire.connect(to, { user: 'postgres' });
  await admin.rows('SET statement_timeout = 0; CREATE EXTENSION IF NOT EXISTS vector');
  await admin.rows(`CREATE TABLE docs (id INT PRIMARY KEY, n INT);
    CREATE TABLE chunks (id INT PRIMARY KEY, doc INT, topic INT, meta JSONB, tags JSONB, e vector(${queries[0].length}))`);
  await admin.rows(`INSERT INTO docs SELECT i, i FROM generate_series(0, ${DOCS - 1}) i`);
  const rows = docs.map(
    (doc, id) => `(${id}, ${doc}, ${topics[id]}, '${tags(doc)}', '${tags(doc)}', '[${vectors[id]}]')`,
  );
  for (let i = 0; i < rows.length; i += 100) await admin.rows(`INSERT INTO chunks VALUES ${rows.slice(i, i + 100)}`);
  for (const sql of [
    'CREATE INDEX ON chunks (doc)',
    'CREATE INDEX ON chunks USING gin (tags)',
    'CREATE INDEX ON chunks USING hnsw (e vector_cosine_ops) WITH (m = 16, ef_construction = 128)',
    'ALTER TABLE chunks ENABLE ROW LEVEL SECURITY',
    'CREATE POLICY visible ON chunks USING (true)',
    'CREATE POLICY visible ON docs USING (true)',
    'GRANT SELECT ON chunks, docs TO PUBLIC',
    'VACUUM ANALYZE',
  ]) {
    await admin.rows(sql);
  }
  for (let i = 0; i < 20; i++) await admin.rows('SELECT sum(topic) FROM chunks WHERE doc < 500'); // fills the caches
  return { admin, reader: await Wire.connect(to, { user: 'reader', parameters: { database: 'postgres' } }) };
}

async function startPgvector() {
  const { peer, port } = await startPeer(['hnsw.iterative_scan=relaxed_order', 'maintenance_work_mem=512MB'], peerBin);
  await (await peer.connect()).ok('CREATE USER reader');
  return { peer, ...(await setUp({ port })) };
}

async function measure(db: Wire, searches: string[], expected: number[][], cpuNs: () => number) {
  for (const sql of searches.slice(0, 10)) await db.rows(sql);
  let [hits, short] = [0, 0];
  const start = cpuNs();
  for (const [i, sql] of searches.entries()) {
    const rows = await db.rows(sql);
    hits += rows.filter(([id]) => expected[i].includes(Number(id))).length;
    short += Number(rows.length < expected[i].length);
  }
  const [us, recall] = [(cpuNs() - start) / 1000 / QUERIES, hits / expected.flat().length];
  return { us, recall, text: `${us.toFixed(0).padStart(6)} us, recall ${recall.toFixed(3)}, ${short} short` };
}

/** Measures pgvector with the first of several values of hnsw.ef_search that reaches the recall. */
async function measurePgvector(db: Wire, searches: string[], expected: number[][]) {
  const backend = `/proc/${await db.value('SELECT pg_backend_pid()')}/schedstat`;
  for (let ef = 40; ; ef *= 2) {
    await db.rows(`SET hnsw.ef_search = ${ef}`);
    const result = await measure(db, searches, expected, () => parseInt(readFileSync(backend, 'utf8'), 10));
    if (result.recall >= RECALL || ef >= 320) return { ...result, ef };
  }
}

const server = await Server.start();
await server.createUser('postgres', 'dba');
await server.createUser('reader');
const [ours, theirs] = await Promise.all([setUp(server), peerBin ? startPgvector() : undefined]);

console.log(`${vectors.length} x ${queries[0].length} with filters: CPU time per search`);
for (const [name, filter] of Object.entries(FILTERS).filter(([name]) => name.match(only))) {
  for (const share of SHARES) {
    const expected = rankings.map((ids) => ids.filter((id) => filter.values[id] < share).slice(0, LIMIT));
    const clause = filter.clause?.(share) ?? '';
    const searches = queries
      .map((q) => `SELECT c.id FROM chunks c ${clause} ORDER BY e <=> '[${q}]' LIMIT ${LIMIT}`)
      .map((sql) => (filter.inSubquery ? `SELECT id FROM (${sql}) nearest ORDER BY id` : sql));
    const role = filter.policy ? 'reader' : 'admin';
    for (const db of filter.policy ? [ours, theirs] : []) {
      await db?.admin.rows(`ALTER POLICY visible ON chunks USING (${filter.policy!(share)})`);
    }
    const result = await measure(ours[role], searches, expected, () => server.threadCpuNs());
    recordCost(`${name}, ${share / 10}%: CPU time, µs`, result.us);
    recordRate(`${name}, ${share / 10}%: recall`, result.recall);
    const peer = theirs && (await measurePgvector(theirs[role], searches, expected));
    const baseline = peer ? `; pgvector ${peer.text}, ef ${peer.ef}; ratio ${(result.us / peer.us).toFixed(2)}` : '';
    console.log(`${`${name}, ${share / 10}%`.padEnd(28)} ${result.text}${baseline}`);
  }
}
await Promise.all([server.stop(), theirs?.peer.stop()]);
process.exit(0);
