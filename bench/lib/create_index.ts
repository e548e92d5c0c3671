// Workloads of features/applications.ts: each round creates one more index on a large table.
import type { Workload } from './applications.js';
import { LARGE_RESULT, ROWS } from './large_result.js';

const createIndex = (rows: 'hot' | 'archived'): Workload => ({
  ...LARGE_RESULT,
  title: `CREATE INDEX on ${rows} rows, per 1,000 rows`,
  config: { ...LARGE_RESULT.config, ...(rows === 'hot' && { 'flush.check_interval_seconds': 0 }) },
  staysHot: rows === 'hot',
  async run({ admin }) {
    const started = performance.now();
    await admin.rows('CREATE INDEX ON messages (room, id)');
    return ROWS / (performance.now() - started);
  },
});

export const INDEX_WORKLOADS = {
  'index-hot': createIndex('hot'),
  'index-archived': createIndex('archived'),
};
