// Legacy descriptors, which define a live query separately from the code that starts it.
import type { LiveGetKey } from '../events.js';
import { KalamCellValue, type RowData } from '../values/cell.js';

export type LiveProjectionDirection = 'asc' | 'desc';
export interface LiveProjectionOrder {
  column: string;
  direction: LiveProjectionDirection;
}

/** The sorting, limit and mapping that the client applies to the rows of a subscription. */
export interface LiveProjectionPlan<T = unknown> {
  orderBy?: LiveProjectionOrder[];
  limit?: number;
  projectRow?: (row: T) => T;
}

export type LiveQueryDescriptorMode = 'sql' | 'drizzle';
export interface LiveQueryDescriptor<T = RowData> {
  mode: LiveQueryDescriptorMode;
  name?: string;
  sourceSql: string;
  /** The SQL that is sent to the server. */
  subscriptionSql: string;
  projection: LiveProjectionPlan<T>;
  tableName?: string;
  getKey?: LiveGetKey<T>;
  mapRow?: (row: RowData) => T;
}
export type LiveQueryDescriptorInput<T = RowData> = Omit<LiveQueryDescriptor<T>, 'subscriptionSql' | 'projection'> &
  Partial<LiveQueryDescriptor<T>>;
export type RawSqlLiveDescriptorOptions<T = RowData> = Pick<LiveQueryDescriptor<T>, 'name' | 'getKey' | 'mapRow'> & {
  limit?: number;
};
export interface NormalizedLiveSql {
  sourceSql: string;
  subscriptionSql: string;
  tableName?: string;
  projection: Omit<LiveProjectionPlan, 'projectRow'>;
}

export class LiveQueryDescriptorError extends Error {
  override readonly name = 'LiveQueryDescriptorError';
}

export function createLiveQueryDescriptor<T = RowData>(input: LiveQueryDescriptorInput<T>): LiveQueryDescriptor<T> {
  const subscriptionSql = (input.subscriptionSql ?? input.sourceSql).trim();
  if (!subscriptionSql) {
    throw new LiveQueryDescriptorError('a live query needs a SELECT');
  }
  return { projection: {}, ...input, sourceSql: input.sourceSql.trim(), subscriptionSql };
}

const COLUMN = /^(?:"?[\w$]+"?\.)*"?([\w$]+)"?(?:\s+(asc|desc))?$/i;

/** Parses a sort order such as `created_at DESC, id`. Throws a `LiveQueryDescriptorError` if a term is not a column. */
export function parseLiveOrderBy(orderBy: string): LiveProjectionOrder[] {
  return orderBy
    .split(',')
    .map((term) => term.trim())
    .filter(Boolean)
    .map((term) => {
      const [, column, direction = 'asc'] = COLUMN.exec(term) ?? [];
      if (!column) {
        throw new LiveQueryDescriptorError(`invalid sort column: ${term}`);
      }
      return { column, direction: direction.toLowerCase() as LiveProjectionDirection };
    });
}

/**
 * Trims a query and extracts its table name. The SQL is otherwise unchanged, because the server applies ORDER BY and
 * LIMIT. Throws a `LiveQueryDescriptorError` if it is not a query.
 */
export function normalizeLiveSql(sql: string, limit?: number): NormalizedLiveSql {
  const sourceSql = sql.trim().replace(/[;\s]+$/, '');
  if (!/^(select|with|execute)\b/i.test(sourceSql)) {
    throw new LiveQueryDescriptorError('a live query needs a SELECT');
  }
  const tableName = /\bfrom\s+([\w$".]+)/i.exec(sourceSql)?.[1]?.replaceAll('"', '');
  return { sourceSql, subscriptionSql: sourceSql, tableName, projection: { limit } };
}

export function createRawSqlLiveDescriptor<T = RowData>(
  sql: string,
  { limit, ...options }: RawSqlLiveDescriptorOptions<T> = {},
): LiveQueryDescriptor<T> {
  return createLiveQueryDescriptor<T>({ mode: 'sql', ...options, ...normalizeLiveSql(sql, limit) });
}

function valueOf(row: unknown, column: string): unknown {
  const value = (row as Record<string, unknown>)[column];
  if (!(value instanceof KalamCellValue)) {
    return value;
  }
  return value.type === 'Text' ? value.asString() : (value.asBigInt() ?? value.asFloat() ?? value.asString());
}

/** Compares two values. NULL sorts after all other values, as in SQL. */
function compare(a: unknown, b: unknown): number {
  if (a == null) {
    return b == null ? 0 : 1;
  }
  if (b == null || a < b) {
    return -1;
  }
  return a > b ? 1 : 0;
}

export function projectLiveRows<T>(
  rows: readonly T[],
  { orderBy = [], limit, projectRow }: LiveProjectionPlan<T> = {},
): T[] {
  const shown = projectRow ? rows.map(projectRow) : [...rows];
  if (orderBy.length > 0) {
    shown.sort((a, b) => {
      for (const { column, direction } of orderBy) {
        const found = compare(valueOf(a, column), valueOf(b, column));
        if (found !== 0) {
          return direction === 'desc' ? -found : found;
        }
      }
      return 0;
    });
  }
  return shown.slice(0, limit);
}
