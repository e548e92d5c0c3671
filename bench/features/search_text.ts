// Benchmarks text search on 100,000 messages of twenty words with a text index, compared with the same rows in
// PostgreSQL with a GIN index on to_tsvector. It searches for a rare word, and for the newest messages with two
// frequent words. Then it measures INSERT with and without the index. Before that, it compares the CPU time of
// searches over the PostgreSQL protocol.
//
//   make bench NAME=search
//
// KL_BENCH_SECONDS (5) is the duration of each measurement.
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Postgres, pgBin } from '../../tests/it/lib/pg.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server, build, makeTempDir } from '../../tests/it/lib/server.js';
import { Wire, bind, execute, parse, sync } from '../../tests/it/lib/wire.js';
import { recordCost, recordRate } from '../lib/metrics.js';
import { startPeer } from '../lib/pgbench.js';

const seconds = Number(process.env.KL_BENCH_SECONDS ?? 5);
const messages = 100_000;
const [dir, token] = [makeTempDir(), join(makeTempDir(), 'token')];

// Word frequencies are skewed, as in natural language. Each of `rare0000` to `rare9999` occurs in ten messages.
const vocabulary = `invoice payment customer running shipped delivery order number please thanks meeting tomorrow
  project budget quickly university happened report attached week discuss deadline moved kitchen weather holiday
  garden window travel ticket flight hotel dinner friend family school doctor music picture letter station market
  summer winter`.split(/\s+/);
const word = () => vocabulary[Math.floor(vocabulary.length * Math.random() ** 3)]!;
const rareWord = (i: number) => `rare${String((i * 7919) % 10_000).padStart(4, '0')}`;
const body = (i: number) => `${Array.from({ length: 19 }, word).join(' ')} ${rareWord(i)}`;

const show = (label: string, value: string) => console.log(`${label.padEnd(60)} ${value}`);
const ms = (us: number) => `${(us / 1000).toFixed(2)} ms`;

async function load(server: Server, sql: string, clients: number): Promise<Record<string, number>> {
  const args = [
    '--mode',
    'sql',
    '--port',
    String(server.port),
    '--tokens',
    token,
    '--connections',
    String(clients),
    '--duration-ms',
    String(seconds * 1000),
    '--sql',
    sql,
  ];
  const text = (await promisify(execFile)(join(build, 'bench', 'kl_load'), args)).stdout;
  return Object.fromEntries([...text.matchAll(/(\w+)=([-\d.]+)/g)].map((m) => [m[1]!, Number(m[2])]));
}
function pgbench(pg: Postgres, script: string): number {
  const file = join(dir, 'search.sql');
  writeFileSync(file, script);
  const args = ['-n', '-M', 'prepared', '-h', pg.dir, '-U', 'postgres', '-T', String(seconds), '-f', file, 'postgres'];
  const text = execFileSync(`${pgBin}/pgbench`, args, { encoding: 'utf8', stdio: 'pipe' });
  return 1000 * Number(/latency average = ([\d.]+) ms/.exec(text)![1]);
}

/** Compares the CPU time per search of 20,000 rows with a GIN expression index. Both servers use TCP and fsync. */
async function compareCpu(): Promise<void> {
  const [server, { peer, port }] = await Promise.all([Server.start(), startPeer()]);
  await server.createUser('postgres', 'dba');
  const [ours, theirs] = await Promise.all([server, { port }].map((to) => Wire.connect(to, { user: 'postgres' })));
  const search = (words: string) =>
    `SELECT id, body FROM notes WHERE to_tsvector('english', body) @@ plainto_tsquery('english', ${words})`;
  const rows = Array.from({ length: 20_000 }, (_, i) => `('${body(i)}')`);
  for (const db of [ours, theirs]) {
    await db.rows('CREATE TABLE notes (id BIGSERIAL PRIMARY KEY, body TEXT)');
    for (let i = 0; i < rows.length; i += 5000) {
      await db.rows(`INSERT INTO notes (body) VALUES ${rows.slice(i, i + 5000)}`);
    }
    await db.rows(`CREATE INDEX ON notes USING gin (to_tsvector('english', body))`);
    await db.exec(parse(search('$1'), 'search'), parse('INSERT INTO notes (body) VALUES ($1)', 'insert'), sync);
  }
  await theirs.rows('VACUUM ANALYZE notes');
  await eventually(async () => {
    assert.match(String(await ours.rows(`EXPLAIN ANALYZE ${search(`'absent'`)}`)), /Rows read: 0/);
  });

  const run = async (db: Wire, name: string, value: string) =>
    assert.match((await db.exec(bind([value], name), execute(), sync)).at(-2)!, /^C /);
  const workloads: Record<string, (db: Wire, i: number) => Promise<unknown>> = {
    'a search with a literal': (db, i) => db.rows(search(`'${rareWord(i)}'`)),
    'a prepared search': (db, i) => run(db, 'search', rareWord(i)),
    'BEGIN, INSERT, a search and COMMIT': async (db, i) => {
      await db.rows('BEGIN');
      await run(db, 'insert', body(i));
      await run(db, 'search', rareWord(i));
      await db.rows('COMMIT');
    },
  };

  // PostgreSQL's figure omits its background processes.
  const backend = `/proc/${await theirs.value('SELECT pg_backend_pid()')}/schedstat`;
  for (const [name, work] of Object.entries(workloads)) {
    const measure = async (db: Wire, cpuNs: () => number) => {
      const [count, start] = [1000 * seconds, cpuNs()];
      for (let i = 0; i < count; i++) await work(db, i);
      return (cpuNs() - start) / 1000 / count;
    };
    const us = recordCost(`${name}: CPU time, µs`, await measure(ours, () => server.cpuMs() * 1e6));
    const peerUs = await measure(theirs, () => parseInt(readFileSync(backend, 'utf8'), 10));
    show(
      `CPU time: ${name}`,
      `${us.toFixed(0)} us, PostgreSQL ${peerUs.toFixed(0)} us, ratio ${(us / peerUs).toFixed(2)}`,
    );
  }
  await Promise.all([server.stop(), peer.stop()]);
}

console.log(`load average before the run: ${loadavg()[0]!.toFixed(1)}`);
await compareCpu();
const [server, pg] = await Promise.all([Server.start(), Postgres.start()]);
writeFileSync(token, server.rootToken());
const [root, peer] = [server.root(), await pg.connect()];
await root.all(`CREATE NAMESPACE t;
  CREATE TABLE t.bare (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT) WITH (TYPE = 'SHARED');
  CREATE TABLE t.m (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT) WITH (TYPE = 'SHARED');
  CREATE INDEX words ON t.m USING text (body)`);
await peer.ok('CREATE SCHEMA t; CREATE TABLE t.m (id BIGINT PRIMARY KEY, body TEXT)');
for (let i = 0; i < messages; i += 5000) {
  const rows = Array.from({ length: 5000 }, (_, k) => `(${i + k}, '${body(i + k)}')`).join(', ');
  await root.ok(`INSERT INTO t.m VALUES ${rows}`);
  await peer.ok(`INSERT INTO t.m VALUES ${rows}`);
}
await peer.ok(`CREATE INDEX ON t.m USING gin (to_tsvector('english', body))`);
await peer.ok('VACUUM ANALYZE t.m');
const started = Date.now();
await eventually(async () => {
  const plan = JSON.stringify(await root.rows(`EXPLAIN ANALYZE SELECT id FROM t.m WHERE body @@ 'rare0001'`));
  if (Number(/Rows read: (\d+)/.exec(plan)![1]) > 300) {
    throw new Error('not indexed yet');
  }
});
show('time to index 100,000 messages after the first search', `${Date.now() - started} ms`);

const rare = await load(server, `SELECT id, body FROM t.m WHERE body @@ 'rare{r:4:0:9999}'`, 1);
show('KalamDB: a rare word, p50 over HTTP', ms(recordCost('a rare word: p50, µs', rare.p50_us)));
show(
  'PostgreSQL: the same, mean, prepared',
  ms(
    pgbench(
      pg,
      `\\set n random(0, 9999)
SELECT id, body FROM t.m WHERE to_tsvector('english', body)
@@ to_tsquery('english', 'rare' || lpad(:n::text, 4, '0'));`,
    ),
  ),
);
const newest = `SELECT id, body FROM t.m WHERE body @@ 'summer winter' ORDER BY id DESC LIMIT 20`;
const frequent = await load(server, newest, 1);
show('KalamDB: the newest 20 with two frequent words', ms(recordCost('two frequent words: p50, µs', frequent.p50_us)));
show(
  'PostgreSQL: the same',
  ms(
    pgbench(
      pg,
      `SELECT id, body FROM t.m WHERE to_tsvector('english', body)
@@ to_tsquery('english', 'summer & winter') ORDER BY id DESC LIMIT 20;`,
    ),
  ),
);

// Measures the INSERT rate while another client searches continuously, which forces the index to stay up to date.
async function insert(table: string): Promise<string> {
  let done = false;
  const sql = `INSERT INTO t.${table} (body) VALUES ('${body(1)}')`;
  const inserting = load(server, sql, 64).finally(() => (done = true));
  while (!done) {
    await root.ok(`SELECT id FROM t.m WHERE body @@ 'rare0001'`);
  }
  return `${Math.round(recordRate(`INSERT into t.${table}: per second`, (await inserting).throughput))} per second`;
}
show('INSERT, 64 clients, without a text index', await insert('bare'));
show('INSERT, 64 clients, with a text index', await insert('m'));
await Promise.all([server.stop(), pg.stop()]);
process.exit(0);
