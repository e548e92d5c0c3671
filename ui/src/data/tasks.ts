// Builds the SQL statements that start background jobs.
import { quoteText } from './catalog.js';
import type { Job } from './work.js';

/**
 * Returns the statement that starts a job. `target` is a table, a namespace, a user, or `t FOR USER 'name'` for one
 * user's rows of a table. The remaining arguments apply to backups and restores.
 */
export function statementOf(type: string, what: string, path = '', storage = '', moment = ''): string {
  switch (type) {
    case 'flush':
    case 'compact':
      return `STORAGE ${type.toUpperCase()} TABLE ${what}`;
    default: {
      const place = `${storage && `STORAGE ${quoteText(storage)} `}${quoteText(path)}`;
      const [verb, of = 'database'] = type.split('_');
      return `${verb} ${of} `.toUpperCase() + `${what && `${what} `}${type === 'backup' ? 'TO' : 'FROM'} ${place}${
        moment && ` TO TIMESTAMP ${quoteText(moment)}`}`;
    }
  }
}

/** Returns the statement that repeats a flush, compaction or backup job, or undefined for other jobs. */
export function againOf({ job_type: type, parameters }: Job): string | undefined {
  const { table_id: table, namespace = '', path, storage } = (parameters ?? {}) as Record<string, string | undefined>;
  if ((type === 'flush' || type === 'compact') && table) {
    return statementOf(type, table);
  }
  return type === 'backup' && path ? statementOf(type, namespace ?? '', path, storage) : undefined;
}
