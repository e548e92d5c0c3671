// Builds the SQL statements that start background jobs.
import { quoteText } from './catalog.js';
import type { Job } from './jobs.js';

/** The restore point at the end of a backup's log. */
export const LATEST = 'latest';

/**
 * Returns the statement that starts a job. `target` is a table, a namespace, a user, or `t FOR USER 'name'` for one
 * user's rows of a table. The remaining arguments apply to backups and restores. `time` may be `LATEST`.
 */
export function jobSql(type: string, target: string, path = '', storage = '', time = ''): string {
  switch (type) {
    case 'flush':
    case 'compact':
      return `STORAGE ${type.toUpperCase()} TABLE ${target}`;
    default: {
      const source = `${storage && `STORAGE ${quoteText(storage)} `}${quoteText(path)}`;
      const [verb, of = 'database'] = type.split('_');
      const point = time === LATEST ? ' TO LATEST' : time && ` TO TIMESTAMP ${quoteText(time)}`;
      return (
        `${verb} ${of} `.toUpperCase() +
        `${target && `${target} `}${type === 'backup' ? 'TO' : 'FROM'} ${source}${point}`
      );
    }
  }
}

/** Returns the statement that repeats a flush, compaction or backup job, or undefined for other jobs. */
export function rerunSql({ job_type: type, parameters }: Job): string | undefined {
  const { table_id: table, namespace = '', path, storage } = (parameters ?? {}) as Record<string, string | undefined>;
  if ((type === 'flush' || type === 'compact') && table) {
    return jobSql(type, table);
  }
  return type === 'backup' && path ? jobSql(type, namespace ?? '', path, storage) : undefined;
}
