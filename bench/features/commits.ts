// Measures one client's INSERTs beside PostgreSQL's, in TMPDIR and on ext4 with and without a journal. Mounting those
// needs root, or sudo without a password.
//
//   make bench NAME=commits
//
// The servers alternate for KL_BENCH_ROUNDS (5) rounds of KL_BENCH_SECONDS (3).
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { COMMITS_OUTPUT, type CommitResults, commitsTable } from '../../scripts/docs/benchmark_commits.js';
import { asRoot } from '../../tests/it/lib/disks.js';
import { makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { median } from '../lib/compare.js';
import { recordRate } from '../lib/metrics.js';
import { pgbench, startPeer } from '../lib/pgbench.js';

const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 5);
const seconds = Number(process.env.KL_BENCH_SECONDS ?? 3);
const script = join(makeTempDir(), 'insert.sql');
writeFileSync(script, `INSERT INTO notes (body) VALUES ('${'x'.repeat(100)}');\n`);

/** Returns the median rates of both servers, with their data in a directory. */
async function measure(parent: string): Promise<{ kalamdb: number; postgresql: number }> {
  const server = await Server.start({ binary: releaseBinary, dir: makeTempDir(parent) });
  await server.createUser('postgres', 'dba');
  const { peer, port } = await startPeer([], undefined, parent);
  const admins = await Promise.all([server, peer.socket].map((at) => Wire.connect(at, { user: 'postgres' })));
  try {
    for (const admin of admins) await admin.rows('CREATE TABLE notes (id BIGSERIAL PRIMARY KEY, body TEXT)');
    const rates: number[][] = [[], []];
    for (let round = 0; round < rounds; round++) {
      for (const [i, at] of [server.port, port].entries()) {
        rates[i]!.push(await pgbench(at, `--file=${script}`, { clients: 1, seconds }));
      }
    }
    for (const admin of admins) assert.equal(await admin.value('SELECT count(*) = max(id) FROM notes'), 't');
    return { kalamdb: Math.round(median(rates[0]!)), postgresql: Math.round(median(rates[1]!)) };
  } finally {
    for (const admin of admins) admin.close();
    await Promise.all([server.stop(), peer.stop()]);
  }
}

/** Like measure, on a new ext4 file system in a file. */
async function measureOnLoopDevice(features: string): ReturnType<typeof measure> {
  const dir = makeTempDir('/tmp');
  const [image, mounted] = [join(dir, 'image'), join(dir, 'disk')];
  chmodSync(dir, 0o755); // PostgreSQL may run as another user.
  mkdirSync(mounted);
  // The image is written in full, so that a commit never allocates space in the file system below it.
  execFileSync('dd', ['if=/dev/zero', `of=${image}`, 'bs=1M', 'count=1024', 'conv=fsync', 'status=none']);
  asRoot('mkfs.ext4', '-q', '-O', features, '-E', 'nodiscard,lazy_itable_init=0,lazy_journal_init=0', image);
  asRoot('mount', '-o', 'loop', image, mounted);
  try {
    asRoot('chmod', '1777', mounted);
    return await measure(mounted);
  } finally {
    asRoot('umount', '-l', mounted);
    rmSync(image);
  }
}

const data: CommitResults = {
  rounds,
  seconds,
  results: [
    { title: "The machine's own", ...(await measure(tmpdir())) },
    { title: 'ext4 with a journal, on a loop device', ...(await measureOnLoopDevice('has_journal')) },
    { title: 'ext4 without a journal, on a loop device', ...(await measureOnLoopDevice('^has_journal')) },
  ],
};
for (const { title, kalamdb } of data.results) recordRate(`${title}: INSERTs per second`, kalamdb);
mkdirSync(dirname(COMMITS_OUTPUT), { recursive: true });
writeFileSync(COMMITS_OUTPUT, `${JSON.stringify(data, null, 2)}\n`);
console.log(commitsTable(data));
