// Builds the SQL statements that start background jobs.
import { quoteText } from './catalog.js';
import type { Job } from './jobs.js';

/**
 * Returns the statement that starts a job. `target` is a table, a namespace, a user, or `t FOR USER 'name'` for one
 * user's rows of a table. The remaining arguments apply to backups and restores.
 */
export function jobSql(type: string, target: string, path = '', storage = '', time = ''): string {
  switch (type) {
    case 'flush':
    case 'compact':
      return `STORAGE ${type.toUpperCase()} TABLE ${target}`;
    default: {
      const source = `${storage && `STORAGE ${quoteText(storage)} `}${quoteText(path)}`;
      const [verb, of = 'database'] = type.split('_');
      return (
        `${verb} ${of} `.toUpperCase() +
        `${target && `${target} `}${type === 'backup' ? 'TO' : 'FROM'} ${source}${
          time && ` TO TIMESTAMP ${quoteText(time)}`
        }`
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
