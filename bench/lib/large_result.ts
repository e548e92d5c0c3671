// Workloads of features/applications.ts: one client reads a whole table, whose rows KalamDB has archived.
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { pgBin } from '../../tests/it/lib/pg.js';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { PASSWORD } from '../../tests/it/lib/wire.js';
import type { Workload } from './applications.js';
import { pgbench } from './pgbench.js';

export const ROWS = 500_000;
const BATCH = 50_000;
const ROOMS = 2500;

function runQuery(sql: string): Workload['run'] {
  return async ({ port }, { seconds }) => {
    const script = join(makeTempDir(), 'read.sql');
    writeFileSync(script, `${sql};\n`);
    return ((await pgbench(port, `--file=${script}`, { clients: 1, seconds })) * ROWS) / 1000;
  };
}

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
  run: runQuery('SELECT id, room, author, body, created_at FROM messages'),
  invariant: () => `SELECT count(*), ${ROWS} FROM messages`,
};

/** Copies the table once per round, with psql, because pgbench does not support COPY. */
const copyOut = (format: 'text' | 'csv'): Workload => ({
  ...LARGE_RESULT,
  title: `COPY TO STDOUT as ${format} from archived rows, per 1,000 rows`,
  async run({ port }) {
    const sql = `COPY messages TO STDOUT (FORMAT ${format})`;
    const args = ['-X', '-h', '127.0.0.1', '-p', `${port}`, '-U', 'postgres', '-o', '/dev/null', '-c', sql];
    const started = performance.now();
    await promisify(execFile)(`${pgBin}/psql`, args, { env: { PGPASSWORD: PASSWORD, PGSSLMODE: 'disable' } });
    return ROWS / (performance.now() - started);
  },
});

export const LARGE_RESULT_WORKLOADS: Record<string, Workload> = {
  'large-result': LARGE_RESULT,
  'large-limit': {
    ...LARGE_RESULT,
    title: 'A large LIMIT on archived rows, per 1,000 scanned rows',
    run: runQuery(`SELECT * FROM messages WHERE id % 5 < 3 LIMIT ${(ROWS * 3) / 5}`),
  },
  'copy-text': copyOut('text'),
  'copy-csv': copyOut('csv'),
};
