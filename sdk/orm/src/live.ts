// Live queries for Drizzle tables, and running Drizzle queries as another user.
import { plainValue, type DataType, type SqlResult } from '@kalamdb/client';
import { getTableColumns, type SQL } from 'drizzle-orm';
import { QueryBuilder, type PgColumn, type PgTable } from 'drizzle-orm/pg-core';
import type { Queryable } from './driver.js';
import { splitNames } from './statement.js';

type Row = Record<string, unknown>;
type Stop = () => Promise<void>;

export interface LiveTableOptions<T extends PgTable> {
  where?: SQL | ((table: T) => SQL | undefined);
  orderBy?: SQL | PgColumn | ((table: T) => SQL | PgColumn);
  limit?: number;
  /** Options for the client's `live` method, such as `lastRows` and `from`. */
  subscriptionOptions?: object;
  onError?(error: unknown): void;
}

/** An event of a subscription, with rows in the form that the Drizzle table declares. */
export interface TableSubscriptionEvent<R> {
  type: string;
  change_type?: string;
  rows?: R[];
  /** For an update, the previous values of the changed columns. For a delete, the deleted row or its key. */
  old_values?: Partial<R>[];
}

// These are properties for the same reason as in `Queryable`.
export interface LiveClient {
  live: (sql: string, callback: (rows: Row[]) => void, options?: object) => Promise<Stop>;
}
export interface EventClient {
  liveEvents: (sql: string, callback: (event: TableSubscriptionEvent<Row>) => void, options?: object) => Promise<Stop>;
}

const types: Record<string, DataType> = {
  timestamp: 'Timestamp',
  date: 'Date',
  time: 'Time',
  json: 'Json',
  jsonb: 'Json',
};

function reader<T extends PgTable>(table: T): (row: Row) => T['$inferSelect'] {
  const columns = Object.entries(getTableColumns(table) as Record<string, PgColumn>);
  const read = (column: PgColumn, cell: { toJson?(): unknown } | null) => {
    // Only the first word of a type such as `timestamp (3) with time zone` is used.
    const scalar = types[column.getSQLType().split(/\W/)[0]!];
    const type = scalar && column.dataType === 'array' ? { Array: scalar } : scalar;
    const value = plainValue(typeof cell?.toJson === 'function' ? cell.toJson() : cell, type);
    return value === null ? null : column.mapFromDriverValue(value);
  };
  return (row) =>
    Object.fromEntries(
      columns
        .filter(([, { name }]) => name in row)
        .map(([field, column]) => [field, read(column, row[column.name] as null)]),
    ) as T['$inferSelect'];
}

function queryOf<T extends PgTable>(table: T, options: LiveTableOptions<T>): { sql: string; options: object } {
  const { where, orderBy, limit, subscriptionOptions, onError } = options;
  const of = <V>(option: V | ((table: T) => V)) =>
    typeof option === 'function' ? (option as (table: T) => V)(table) : option;
  const query = new QueryBuilder()
    .select()
    .from(table as PgTable)
    .where(of(where))
    .$dynamic();
  if (orderBy) {
    query.orderBy(of(orderBy));
  }
  if (limit !== undefined) {
    query.limit(limit);
  }
  const { sql, params } = query.toSQL();
  return { sql: splitNames(sql), options: { ...subscriptionOptions, params, ...(onError && { onError }) } };
}

/**
 * Calls `callback` with all rows, initially and after every change. Resolves to a function that ends the subscription.
 */
export function liveTable<T extends PgTable>(
  client: LiveClient,
  table: T,
  callback: (rows: T['$inferSelect'][]) => void,
  options: LiveTableOptions<T> = {},
): Promise<Stop> {
  const read = reader(table);
  const query = queryOf(table, options);
  return client.live(query.sql, (rows) => callback(rows.map(read)), query.options);
}

/**
 * Calls `callback` with each event of a subscription to the table. Resolves to a function that ends the subscription.
 */
export function subscribeTable<T extends PgTable>(
  client: EventClient,
  table: T,
  callback: (event: TableSubscriptionEvent<T['$inferSelect']>) => void,
  options: LiveTableOptions<T> = {},
): Promise<Stop> {
  const read = reader(table);
  const query = queryOf(table, options);
  return client.liveEvents(
    query.sql,
    (event) =>
      callback({
        ...event,
        ...(event.rows && { rows: event.rows.map(read) }),
        ...(event.old_values && { old_values: event.old_values.map(read) }),
      }),
    query.options,
  );
}

/** Runs a Drizzle query or an SQL string as another user, so that the rows it writes belong to that user. */
export function executeAsUser(
  client: Queryable,
  query: string | { toSQL(): { sql: string; params: unknown[] } },
  user: string,
): Promise<{ results: SqlResult[] }> {
  const { sql, params } = typeof query === 'string' ? { sql: query, params: [] } : query.toSQL();
  return client.query(`EXECUTE AS USER '${user.replaceAll("'", "''")}' STRICT (${splitNames(sql)}\n)`, params);
}
