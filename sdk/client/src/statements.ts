// The SQL that is put together here: names of tables and columns, the SELECT of a table, and writes of single rows.
import type { SqlRequest } from './messages.js';

/** `chat.Messages` is `chat` and `messages`, `"Chat"` is `Chat`: as in SQL. */
export function tableParts(table: string): string[] {
  const parts = [...table.matchAll(/(?:^|\.)(?:"((?:[^"]|"")+)"|([\p{L}\d_$]+))/gu)];
  if (parts.length < 1 || parts.length > 2 || parts.map(([part]) => part).join('') !== table) {
    throw new TypeError(`Not the name of a table: ${table}`);
  }
  return parts.map(([, quoted, plain]) => quoted?.replaceAll('""', '"') ?? plain!.toLowerCase());
}

export const quote = (name: string) => `"${name.replaceAll('"', '""')}"`;
export const quoteTable = (table: string) => tableParts(table).map(quote).join('.');

export interface TableQuery<Row = Record<string, unknown>> {
  /** Columns and their values; null is NULL, and a list means any of its values. */
  where?: { readonly [Column in keyof Row]?: unknown };
  /** `created_at`, or `priority DESC, created_at`. */
  orderBy?: string;
  /** Only the first rows in that order, so many. */
  limit?: number;
  /** Only the last ones, so many. Without `orderBy`: the newest. */
  last?: number;
}

export interface Select {
  sql: string;
  params: readonly unknown[];
  /** Columns and their values, as those of `TableQuery`. */
  where?: Readonly<Record<string, unknown>>;
  /** So many rows at most. */
  limit?: number;
  /** The rows are to be shown the other way round. */
  reverse?: boolean;
}

const TERM = /^\s*("(?:[^"]|"")+"|[\p{L}_][\p{L}\d_$]*)(?:\s+(asc|desc))?\s*$/iu;

function orderTerms(orderBy: string, reverse: boolean): string {
  return orderBy.split(',').map((text) => {
    const [, column, direction = 'asc'] = TERM.exec(text) ?? [];
    if (!column) {
      throw new TypeError(`orderBy takes columns, each with ASC or DESC: ${orderBy}`);
    }
    return `${column} ${(direction.toLowerCase() === 'desc') === reverse ? 'ASC' : 'DESC'}`;
  }).join(', ');
}

export function selectFrom(table: string, { where = {}, orderBy, limit, last }: TableQuery): Select {
  const params: unknown[] = [];
  const conditions = Object.entries(where).map(([column, value]) => {
    if (value === undefined) {
      throw new TypeError(`where.${column} is undefined; null stands for NULL`);
    }
    if (value === null) {
      return `${quote(column)} IS NULL`;
    }
    params.push(value);
    return `${quote(column)} = ${Array.isArray(value) ? `ANY($${params.length})` : `$${params.length}`}`;
  });
  const reverse = last !== undefined;
  const order = orderBy ?? (reverse ? '_seq' : undefined);
  const most = last ?? limit;
  if (most !== undefined && !(Number.isInteger(most) && most >= 0)) {
    throw new TypeError(`Not a number of rows: ${most}`);
  }
  const sql = `SELECT *, _seq FROM ${quoteTable(table)}` +
    (conditions.length > 0 ? ` WHERE ${conditions.join(' AND ')}` : '') +
    (order ? ` ORDER BY ${orderTerms(order, reverse)}` : '') + (most === undefined ? '' : ` LIMIT ${most}`);
  return { sql, params, where, limit: most, reverse };
}

/** Whether a SELECT has these columns as the table has them. Another one of that name would be that of other rows. */
export const selects = (sql: string, columns: readonly string[]): boolean => columns.length > 0 &&
  columns.every((name) => name === '_seq' ||
    new RegExp(`(select|distinct|[,.])\\s*(\\*|"?${name.replace(/\W/g, '\\$&')}"?)\\s*(,|from\\b)`, 'i').test(sql));

/** Writes a new row, or the one with these `keys`. */
export function writeRow(
  kind: 'insert' | 'update' | 'remove', table: string, values: object, keys: object = {}): SqlRequest {
  const names = Object.keys(values).map(quote);
  if (kind === 'update' && names.length === 0) {
    throw new TypeError('update() requires at least one column value');
  }
  const params = [...Object.values(values), ...Object.values(keys)];
  // NaN and the infinities are sent as strings. The cast keeps a JSON column from storing them as such.
  const marks = params.map((value, i) =>
    `$${i + 1}${typeof value === 'number' && !Number.isFinite(value) ? '::DOUBLE' : ''}`);
  const equal = (columns: object) => Object.keys(columns).map((name) => `${quote(name)} = ${marks.shift()}`);
  const target = quoteTable(table);
  if (kind === 'insert') {
    return { sql: `INSERT INTO ${target} ${names.length ? `(${names}) VALUES (${marks})` : 'DEFAULT VALUES'}`, params };
  }
  const head = kind === 'update' ? `UPDATE ${target} SET ${equal(values)}` : `DELETE FROM ${target}`;
  return { sql: `${head} WHERE ${equal(keys).join(' AND ')}`, params };
}
