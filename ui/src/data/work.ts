// Background jobs and statements that run, as system.jobs and system.queries tell of them.
import { userName } from './users.js';
import { bytes, count } from './words.js';

export interface Job {
  job_id: string;
  job_type: string;
  status: string;
  parameters: Record<string, unknown> | null;
  message: string | null;
  exception_trace: string | null;
  retry_count: number;
  max_retries: number;
  /** In percent, while it runs. */
  progress: number | null;
  /** When one that failed is tried again. */
  next_try_at: Date | null;
  created_at: Date;
  updated_at: Date;
  started_at: Date | null;
  finished_at: Date | null;
}

const titles: Record<string, string> = {
  flush: 'Flush', compact: 'Compact', cleanup: 'Remove', backup: 'Back up', restore: 'Restore', user_export: 'Export',
  user_cleanup: 'Erase', restore_table: 'Restore', backup_cleanup: 'Remove old backups of',
};

/** `Flush chat.messages` */
export function titleOf({ job_type: type, parameters }: Job): string {
  const { table_id: table, user_id: user, namespace, id, schedule } = parameters ?? {};
  const what = table ?? (user ? userName(String(user)) : namespace) ??
    (type === 'backup' || type === 'restore' ? 'everything' : id ?? schedule);
  return [titles[type] ?? type, what].filter(Boolean).join(' ');
}

export const isActive = ({ status }: Pick<Job, 'status'>) => /^(queued|running|retrying)$/.test(status);

/** What it does, or did, in fewer words than the server's: `10,500 rows, 5 files`. */
export const doingOf = ({ message }: Pick<Job, 'message'>): string => (message ?? '')
  .replace(/ \(\d+ %\)$/, '')
  .replace(/^Backed up (.*) in \S.*$/, '$1')
  .replace(/^(?:Flushed|Compaction completed:).*?\((.*)\)$/, '$1')
  .replace(/(\d+) bytes/g, (_, n) => bytes(Number(n)))
  .replace(/\d{4,}(?= (?:rows|files))/g, (n) => count(Number(n)))
  .replaceAll('(s)', 's')
  .replace(/\b1 (row|file|table|namespace)s\b/g, '1 $1');

export interface Running {
  query_id: string;
  user_id: string;
  sql: string;
  started_at: Date;
  state: string;
  /** Of a COPY, in percent, as far as anybody knows. */
  progress: number | null;
}

const RUNNING = 'SELECT query_id, user_id, sql, started_at, state, progress FROM system.queries WHERE';
/** Statements that take longer than a moment. */
export const slowRunning = `${RUNNING} age_ms > 500 ORDER BY started_at LIMIT 5`;
/** Imports and exports: work as jobs do, though nobody finds them there. */
export const copiesRunning = `${RUNNING} sql ILIKE 'COPY %' ORDER BY started_at LIMIT 20`;
