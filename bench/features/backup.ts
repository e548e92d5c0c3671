// Measures the p99 latency of INSERT under full load, with and without a running backup.
//
//   make bench NAME=backup
//
// 64 clients insert without pausing. KL_BENCH_SECONDS (5) is the duration of each run.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { awaitJob } from '../../tests/it/lib/cold.js';
import { build, makeStorageDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';

const USERS = 16;
const seconds = Number(process.env.KL_BENCH_SECONDS ?? 5);

const server = await Server.start({ binary: releaseBinary });
const root = server.root();
const tokens = join(server.dir, 'tokens');
await root.ok('CREATE USER TABLE t (id BIGINT PRIMARY KEY, body TEXT)');
for (let i = 0; i < USERS; i++) {
  const user = await server.createUser(`u${i}`);
  await user.ok('INSERT INTO t SELECT i, repeat(md5(i::text), 4) FROM generate_series(1, 50000) AS g(i)');
  writeFileSync(tokens, `${user.token}\n`, { flag: 'a' });
}

let firstId = 0;
/** Runs the clients, and returns their p99 latency in microseconds. */
async function insert(): Promise<number> {
  firstId += 1e9;
  const options =
    `--port ${server.port} --mode sql --connections 64 --warmup-ms 200 --duration-ms ${seconds * 1000} ` +
    `--first-id ${firstId} --stride 10000000 --expect "row_count":1`;
  const sql = `INSERT INTO t VALUES ({n:12}, '${'x'.repeat(100)}')`;
  const args = [...options.split(' '), '--tokens', tokens, '--sql', sql];
  const { stdout } = await promisify(execFile)(join(build, 'bench/kl_load'), args);
  return Number(/\bp99_us=([\d.]+)/.exec(stdout)![1]);
}

/** Runs the clients during consecutive full backups. */
async function insertDuringBackups(): Promise<number> {
  const dir = makeStorageDir();
  let isInserting = true;
  const latency = insert().finally(() => (isInserting = false));
  for (let n = 0; isInserting; n++) {
    const message = await root.message(`BACKUP DATABASE TO '${dir}/${n}'`);
    assert.equal((await awaitJob(root, /BK-\w+/.exec(message)![0], 600_000)).status, 'completed');
  }
  rmSync(dir, { recursive: true });
  return await latency;
}

await compare('INSERT: p99 latency', {
  'without a backup': insert,
  'during a backup (target: at most 2.00)': insertDuringBackups,
});
await server.stop();
