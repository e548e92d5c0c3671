// Runs pgbench's default transaction and a SKIP LOCKED queue against KalamDB and PostgreSQL, with 16 clients, prepared
// statements and synchronous commits. KalamDB archives the tables about once a second. Any failed transaction is an error.
//
//   make bench NAME=locks
//
// KL_BENCH_SECONDS (20) is the duration of each run.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { recordRate } from '../lib/metrics.js';
import { pgbench, pgbenchTables, startPeer } from '../lib/pgbench.js';

const load = { clients: 16, seconds: Number(process.env.KL_BENCH_SECONDS ?? 20) };
const JOBS = 1000;
const queue = join(makeTempDir(), 'queue.sql');
writeFileSync(
  queue,
  `INSERT INTO jobs (payload) VALUES ('work');
BEGIN;
SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED \\gset
DELETE FROM jobs WHERE id = :id;
COMMIT;
`,
);

const [server, { peer, port }] = await Promise.all([
  Server.start({ config: { 'flush.default_row_limit': 500, 'flush.check_interval_seconds': 1 } }),
  startPeer(),
]);
await server.createUser('postgres', 'dba');
const wires = await Promise.all([server, peer.socket].map((to) => Wire.connect(to, { user: 'postgres' })));
for (const sql of [
  ...pgbenchTables(1),
  'CREATE TABLE jobs (id BIGSERIAL PRIMARY KEY, payload TEXT)',
  `INSERT INTO jobs (payload) SELECT 'work' FROM generate_series(1, ${JOBS})`,
  'ANALYZE',
]) {
  await Promise.all(wires.map((wire) => wire.rows(sql)));
}

const root = server.root();
const countFlushes = async () => Number(await root.value("SELECT count(*) FROM system.jobs WHERE job_type = 'flush'"));
for (const [label, script] of [
  ['queue (target: at least 0.8)', `--file=${queue}`],
  ['TPC-B', '--builtin=tpcb-like'],
]) {
  const before = await countFlushes();
  const ours = recordRate(`${label}: per second`, await pgbench(server.port, script!, load));
  const flushes = (await countFlushes()) - before;
  const theirs = await pgbench(port, script!, load);
  console.log(
    `${label}: ${ours.toFixed(0)} per second during ${flushes} flushes, PostgreSQL ${theirs.toFixed(0)}: ` +
      `${(ours / theirs).toFixed(2)} times`,
  );
}

assert.equal(await root.value('SELECT count(*) FROM jobs'), `${JOBS}`);
assert.equal(
  await root.value('SELECT sum(bbalance) FROM pgbench_branches'),
  await root.value('SELECT sum(delta) FROM pgbench_history'),
);
wires.forEach((wire) => wire.close());
await Promise.all([server.stop(), peer.stop()]);
