// The workloads of features/applications.ts that search GIN indexes. Each search returns about 10 of 20,000 rows.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeTempDir } from '../../tests/it/lib/server.js';
import type { Workload } from './applications.js';
import { pgbench } from './pgbench.js';

const ROWS = 20_000;
const VALUES = 2000; // the number of distinct values that are searched for

interface Search {
  title: string;
  type: string;
  operatorClass?: string;
  /** The value of the indexed column in row i. */
  value: string;
  /** Returns the condition that selects the rows with i % VALUES = n, which is an SQL expression. */
  condition(n: string): string;
}

function searching({ title, type, operatorClass = '', value, condition }: Search): Workload {
  return {
    title,
    target: 1,
    async setUp({ admin }) {
      await admin.rows(`CREATE TABLE items (id INT PRIMARY KEY, name TEXT, value ${type})`);
      await admin.rows(`INSERT INTO items SELECT i, 'item ' || i, ${value} FROM generate_series(1, ${ROWS}) AS g(i)`);
      if (operatorClass) await admin.rows('CREATE EXTENSION IF NOT EXISTS pg_trgm');
      await admin.rows(`CREATE INDEX ON items USING gin (value ${operatorClass})`);
    },
    run({ port }, load) {
      const script = join(makeTempDir(), 'search.sql');
      writeFileSync(script, `\\set n random(0, ${VALUES - 1})\nSELECT id, name FROM items WHERE ${condition(':n')};\n`);
      return pgbench(port, `--file=${script}`, load);
    },
    invariant: () => `SELECT count(*), ${ROWS / VALUES} FROM items WHERE ${condition('7')}`,
  };
}

export const GIN_WORKLOADS: Record<string, Workload> = {
  'gin-jsonb': searching({
    title: 'GIN search, jsonb',
    type: 'JSONB',
    value: `jsonb_build_object('customer', 'c' || i % ${VALUES}, 'status', 'open', 'total', i % 977,
      'labels', jsonb_build_array('l' || i % 7, 'l' || i % 31), 'address', jsonb_build_object('city', 'city ' || i % 50))`,
    condition: (n) => `value @> ('{"status": "open", "customer": "c' || ${n} || '"}')::jsonb`,
  }),
  'gin-tsvector': searching({
    title: 'GIN search, tsvector',
    type: 'TSVECTOR',
    value: `to_tsvector('english', 'The invoice for order w' || i % ${VALUES} || ' was sent to customer c' || i % 977 ||
      ' on Monday, and the payment of batch b' || i % 31 || ' is expected within thirty days')`,
    condition: (n) => `value @@ websearch_to_tsquery('english', 'invoice w' || ${n})`,
  }),
  'gin-array': searching({
    title: 'GIN search, array',
    type: 'TEXT[]',
    value: `ARRAY['t' || i % ${VALUES}, 'g' || i % 7, 'h' || i % 31]`,
    condition: (n) => `value && ARRAY['t' || ${n}]`,
  }),
  'gin-trigram': searching({
    title: 'GIN search, trigrams',
    type: 'TEXT',
    operatorClass: 'gin_trgm_ops',
    value: `'Invoice ' || upper(left(md5((i % ${VALUES})::text), 10)) || ' for customer ' || left(md5((-i)::text), 6)`,
    condition: (n) => `value ILIKE '%' || left(md5((${n})::int::text), 8) || '%'`,
  }),
};
