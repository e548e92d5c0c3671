// Benchmarks vector search. First, an exact scan finds the ten nearest of one user's 10,000 embeddings of 768 floats,
// compared with a program that only reads the same bytes (bare_vectors). Then a vector index searches 100,000
// embeddings of 384 floats, compared with the index library alone (bare_hnsw).
//
//   make bench NAME=search
//
// KL_BENCH_SECONDS (5) is the duration of each measurement.
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Server, build, makeTempDir } from '../../tests/it/lib/server.js';
import { embeddings } from '../lib/embeddings.js';
import { recordCost, recordRate } from '../lib/metrics.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 5);
const token = join(makeTempDir(), 'token');

// Runs a benchmark program, and returns the name=value results that it prints.
async function run(program: string, ...args: string[]): Promise<Record<string, number>> {
  const { stdout } = await promisify(execFile)(join(build, 'bench', program), args, { maxBuffer: 1 << 24 });
  return Object.fromEntries([...stdout.matchAll(/(\w+)=([-\d.]+)/g)].map((m) => [m[1]!, Number(m[2])]));
}
const show = (label: string, us: number) =>
  console.log(`${label.padEnd(56)} ${recordCost(`${label}, ms`, us / 1000).toFixed(2)} ms`);

const vector = (dim: number) => Array.from({ length: dim }, () => (Math.random() - 0.5).toFixed(5));

async function exact(server: Server): Promise<void> {
  const [rows, dim] = [10_000, 768];
  const root = server.root();
  await root.ok('CREATE NAMESPACE v');
  await root.ok(`CREATE TABLE v.notes (id BIGINT PRIMARY KEY, topic INT, embedding EMBEDDING(${dim}))
    WITH (TYPE = 'USER')`);
  for (let i = 0; i < rows; i += 125) {
    const values = Array.from({ length: 125 }, (_, k) => `(${i + k}, ${k % 10}, '[${vector(dim)}]')`);
    await root.ok(`INSERT INTO v.notes VALUES ${values}`);
  }
  // kl_load replaces the {r:...} placeholder with a random number, so that the query vector differs between requests.
  const query = `[{r:7:1000000:9999999}e-7, -${vector(dim - 1).map((x) => x.replace('-', ''))}]`;
  const medianLatency = async (where: string) => {
    const { p50_us } = await run(
      'kl_load',
      '--mode',
      'sql',
      '--port',
      String(server.port),
      '--tokens',
      token,
      '--connections',
      '1',
      '--duration-ms',
      String(seconds * 1000),
      '--expect',
      '"row_count":10',
      '--sql',
      `SELECT id FROM v.notes ${where} ORDER BY embedding <=> '${query}' LIMIT 10`,
    );
    return p50_us!;
  };
  const bare = await run('bare_vectors', '--rows', String(rows), '--dim', String(dim));
  show('10,000 x 768, exact: nearest ten, p50 over HTTP', await medianLatency(''));
  show('with WHERE topic = 3', await medianLatency('WHERE topic = 3'));
  show('a bare scan of the same bytes', bare.scan_us!);
  show('a bare scan with distances', bare.distance_us!);
}

async function indexed(server: Server): Promise<void> {
  const [rows, dim] = [Number(process.env.KL_BENCH_ROWS ?? 100_000), 384];
  const embed = embeddings(dim),
    root = server.root();
  await root.ok(`CREATE TABLE v.pages (id BIGINT PRIMARY KEY, embedding EMBEDDING(${dim})) WITH (TYPE = 'SHARED')`);
  for (let i = 0; i < rows; i += 250) {
    const values = Array.from({ length: 250 }, (_, k) => `(${i + k}, '[${embed()}]')`);
    await root.ok(`INSERT INTO v.pages VALUES ${values}`);
  }
  const begin = performance.now();
  // Build the index through kl_load, which has no client timeout.
  await run(
    'kl_load',
    '--mode',
    'sql',
    '--port',
    String(server.port),
    '--tokens',
    token,
    '--connections',
    '1',
    '--requests',
    '1',
    '--sql',
    'SET statement_timeout = 0; CREATE INDEX ON v.pages USING hnsw (embedding)',
  );
  const built = (performance.now() - begin) / rows;
  let hits = 0;
  for (let i = 0; i < 100; i++) {
    const q = embed();
    const ids = async (order: string) =>
      (await root.rows(`SELECT id FROM v.pages ORDER BY ${order} LIMIT 10`, [q])).map((r) => r[0]);
    // this expression cannot use the index, so the result is exact
    const all = new Set(await ids('0 + (embedding <=> $1)'));
    hits += (await ids('embedding <=> $1')).filter((id) => all.has(id)).length;
  }
  const bare = await run('bare_hnsw', '--rows', String(rows), '--dim', String(dim));
  const query = embed().map((x, i) => (i === 0 ? '{r:4:1000:9999}e-4' : x));
  const { p50_us } = await run(
    'kl_load',
    '--mode',
    'sql',
    '--port',
    String(server.port),
    '--tokens',
    token,
    '--connections',
    '1',
    '--duration-ms',
    String(seconds * 1000),
    '--expect',
    '"row_count":10',
    '--sql',
    `SELECT id FROM v.pages ORDER BY embedding <=> '[${query}]' LIMIT 10`,
  );
  recordRate('recall with an index', hits / 1000);
  console.log(`${rows} x ${dim} with an index: recall ${hits / 1000}; the library alone ${bare.recall}`);
  show('nearest ten, p50 over HTTP', p50_us!);
  show('search in the library alone', bare.search_us!);
  show('CREATE INDEX, per row', built * 1000);
  show('insert into the library alone, per row', bare.add_us!);
}

console.log(`load average before the run: ${loadavg()[0]!.toFixed(1)}`);
const server = await Server.start();
writeFileSync(token, server.rootToken());
await exact(server);
await indexed(server);
await server.stop();
process.exit(0);
