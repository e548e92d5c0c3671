// The workload "archive" of features/applications.ts: reads of old messages from a table that exceeds the caches.
import assert from 'node:assert/strict';
import { statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ArchiveResult } from '../../scripts/docs/benchmark_archive.js';
import { flush } from '../../tests/it/lib/cold.js';
import { filesBelow } from '../../tests/it/lib/encryption.js';
import { sleep } from '../../tests/it/lib/random.js';
import { makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { median } from './compare.js';
import { pgbench, startPeer } from './pgbench.js';

const ROWS = 500_000;
const ROOMS = 2500;
const BATCH_ROWS = 2000;
const FLUSH_ROWS = 50_000;
const CLIENTS = 4;
const MIB = 1 << 20;
const CACHES = {
  'storage.cold_cache_bytes': 8 * MIB,
  'storage.rocksdb.block_cache_size': 8 * MIB,
  'storage.row_cache_bytes': 4 * MIB,
  'storage.resident_bytes': 4 * MIB,
};
const TABLE = [
  `CREATE TABLE messages (id BIGINT PRIMARY KEY, room INT NOT NULL, author TEXT NOT NULL, body TEXT NOT NULL,
     created_at TIMESTAMPTZ NOT NULL)`,
  'CREATE INDEX messages_by_room ON messages (room, id)',
];
const page = (room: string, id: string) =>
  `SELECT * FROM messages WHERE room = ${room} AND id < ${id} ORDER BY id DESC LIMIT 50`;
const READS = [
  {
    title: 'CPU time for an old page of 50 messages (µs)',
    target: 3,
    script: `\\set room random(0, ${ROOMS - 1})\n\\set id random(${ROWS * 0.4}, ${ROWS})\n${page(':room', ':id')}`,
  },
  {
    title: 'CPU time for one old message by key (µs)',
    target: 3,
    script: `\\set id random(1, ${ROWS})\nSELECT * FROM messages WHERE id = :id`,
  },
];

/** Returns a generator of the same messages in every run. Their words have Zipf's distribution, as in English. */
function messages(): (id: number) => string {
  let state = 1;
  const random = () => {
    state = (state * 48271) % 2147483647;
    return state / 2147483647;
  };
  const below = (n: number) => Math.floor(random() * n);
  const letter = () => 'etaoinshrdlcumwfgypbvk'[Math.floor(22 * random() ** 1.5)];
  const words = Array.from({ length: 20_000 }, (_, rank) =>
    Array.from({ length: 2 + below(2 + Math.log(rank + 1)) }, letter).join(''),
  );
  return (id) => {
    const body = Array.from({ length: 3 + below(45) }, () => words[Math.floor(words.length ** random()) - 1]);
    const time = new Date(1.7e12 + id * 1000 + below(1000)).toISOString();
    return `(${id}, ${below(ROOMS)}, 'user${below(5000)}', '${body.join(' ')}', '${time}')`;
  };
}

/** Loads both servers, and measures the reads and the disk space. */
export async function measureArchive(rounds: number, seconds: number): Promise<ArchiveResult[]> {
  const [server, { peer, port }] = await Promise.all([
    Server.start({ binary: releaseBinary, config: CACHES }),
    startPeer(['shared_buffers=24MB']),
  ]);
  await server.createUser('postgres', 'dba');
  const kalamdb = await Wire.connect(server, { user: 'postgres' });
  const postgres = await Wire.connect(peer.socket, { user: 'postgres' });
  const onBoth = (sql: string) => Promise.all([kalamdb.rows(sql), postgres.rows(sql)]);

  for (const sql of TABLE) await onBoth(sql);
  const message = messages();
  for (let done = 0; done < ROWS; done += BATCH_ROWS) {
    await onBoth(`INSERT INTO messages VALUES ${Array.from({ length: BATCH_ROWS }, (_, i) => message(done + i + 1))}`);
    if ((done + BATCH_ROWS) % FLUSH_ROWS === 0) await flush(server.root(), 'public.messages', 300_000);
  }
  for (const sql of ['VACUUM ANALYZE', 'CHECKPOINT']) await postgres.rows(sql);
  const [ours, theirs] = await onBoth(page('7', `${ROWS / 2}`));
  assert.deepEqual(ours, theirs);

  const results: ArchiveResult[] = [];
  const script = join(makeTempDir(), 'read.sql');
  for (const { title, target, script: text } of READS) {
    writeFileSync(script, `${text};\n`);
    const cpuUs = async (process: { cpuMs(): number }, at: number) => {
      const before = process.cpuMs();
      const rate = await pgbench(at, `--file=${script}`, { clients: CLIENTS, seconds });
      await sleep(200); // PostgreSQL's backends exit, and their time passes to the postmaster
      return ((process.cpuMs() - before) * 1000) / (rate * seconds);
    };
    const measured: [number, number][] = [];
    for (let round = 0; round <= rounds; round++) {
      measured.push([await cpuUs(server, server.port), await cpuUs(peer, port)]);
    }
    const warm = (i: 0 | 1) => Math.round(median(measured.slice(1).map((pair) => pair[i])));
    results.push({ title, target, kalamdb: warm(0), postgresql: warm(1) });
  }

  // Neither write-ahead log is counted. KalamDB's whole hot store is, because it holds the indexes.
  const tableBytes = Number(await postgres.value("SELECT pg_total_relation_size('messages')"));
  kalamdb.close();
  postgres.close();
  await Promise.all([server.stop(), peer.stop()]);
  const files = filesBelow(server.dataDir).filter((file) => /\.(sst|parquet)$/.test(file));
  const fileBytes = files.reduce((sum, file) => sum + statSync(file).size, 0);
  const [ourMiB, theirMiB] = [Math.round(fileBytes / MIB), Math.round(tableBytes / MIB)];
  return [...results, { title: 'Disk space with indexes (MiB)', target: 1, kalamdb: ourMiB, postgresql: theirMiB }];
}
