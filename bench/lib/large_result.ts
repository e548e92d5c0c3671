// A workload of features/applications.ts: one client reads a whole table, whose rows KalamDB has archived.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir } from '../../tests/it/lib/server.js';
import type { Workload } from './applications.js';
import { pgbench } from './pgbench.js';

export const ROWS = 500_000;
const BATCH = 50_000;
const ROOMS = 2500;

export const LARGE_RESULT: Workload = {
  title: 'A large result from archived rows, per 1,000 rows',
  clients: [1],
  overruns: true,
  cpuTarget: 1.5,
  // The table does not fit into the caches, so every query reads its files.
  config: { 'storage.resident_bytes': 8 << 20, 'storage.cold_cache_bytes': 8 << 20 },
  async setUp({ admin }) {
    await admin.rows(`CREATE TABLE messages (
      id BIGINT PRIMARY KEY, room INT NOT NULL, author TEXT NOT NULL, body TEXT NOT NULL, created_at TIMESTAMPTZ NOT NULL)`);
    for (let at = 0; at < ROWS; at += BATCH) {
      await admin.rows(`INSERT INTO messages
        SELECT i, i % ${ROOMS}, 'u' || i % 100, md5(i::text) || md5((i * 2)::text) || repeat(' and so on', i % 10),
          TIMESTAMPTZ '2026-01-01 00:00:00+00' + i * INTERVAL '1.001 seconds'
        FROM generate_series(${at + 1}, ${at + BATCH}) AS g(i)`);
    }
  },
  async run({ port }, { seconds }) {
    const script = join(makeTempDir(), 'read.sql');
    writeFileSync(script, 'SELECT id, room, author, body, created_at FROM messages;\n');
    return ((await pgbench(port, `--file=${script}`, { clients: 1, seconds })) * ROWS) / 1000;
  },
  invariant: () => `SELECT count(*), ${ROWS} FROM messages`,
};
