// Builds SQL: quoted table and column names, the SELECT for a table, and single-row writes.
import type { SqlRequest } from './messages.js';

/**
 * Splits a table name into its parts by SQL's rules: `chat.Messages` gives `chat` and `messages`, and `"Chat"` gives
 * `Chat`. Throws a `TypeError` for an invalid name.
 */
export function tableParts(table: string): string[] {
  const parts = [...table.matchAll(/(?:^|\.)(?:"((?:[^"]|"")+)"|([\p{L}\d_$]+))/gu)];
  if (parts.length < 1 || parts.length > 2 || parts.map(([part]) => part).join('') !== table) {
    throw new TypeError(`invalid table name: ${table}`);
  }
  return parts.map(([, quoted, plain]) => quoted?.replaceAll('""', '"') ?? plain!.toLowerCase());
}

export const quote = (name: string) => `"${name.replaceAll('"', '""')}"`;
export const quoteTable = (table: string) => tableParts(table).map(quote).join('.');

/** Returns the keys of an object in sorted order, so that generated SQL always matches the same allowed statement. */
export const namesOf = (values: object = {}) => Object.keys(values).sort();
/** Returns the values of an object in the order of `namesOf`. */
export const valuesOf = (values: object = {}): unknown[] => namesOf(values).map((name) => values[name as never]);

/** Returns a table as `namespace.table` without quotes, which is its form in the path of a stream. */
export function tablePath(table: string, namespace = 'default'): string {
  return [namespace, ...tableParts(table)].slice(-2).join('.');
}

export interface TableQuery<Row = Record<string, unknown>> {
  /** Equality conditions by column. Null matches NULL, and an array matches any of its values. */
  where?: { readonly [Column in keyof Row]?: unknown };
  /** The sort columns, such as `created_at` or `priority DESC, created_at`. */
  orderBy?: string;
  /** Selects this many rows from the start of the order. */
  limit?: number;
  /** Selects this many rows from the end of the order, or the newest rows if there is no `orderBy`. */
  last?: number;
}

/** What the client knows about the condition that a query imposes on the rows of a table. */
export interface Filter {
  /** Equality conditions by column of the table, as in `TableQuery`. */
  where: Readonly<Record<string, unknown>>;
  /** True if the result has every row that satisfies them, up to its limit. */
  isWhole: boolean;
}

export interface Select {
  sql: string;
  params: readonly unknown[];
  filter?: Filter;
  /** The maximum number of rows. */
  limit?: number;
  /** If the query has pages, the index of its LIMIT in `params`. That value includes one spare row. */
  limitAt?: number;
  /** True if the rows must be displayed in the reverse of the statement's order. */
  reverse?: boolean;
}

const TERM = /^\s*("(?:[^"]|"")+"|[\p{L}_][\p{L}\d_$]*)(?:\s+(asc|desc))?\s*$/iu;

function orderTerms(orderBy: string, reverse: boolean): string {
  return orderBy
    .split(',')
    .map((text) => {
      const [, column, direction = 'asc'] = TERM.exec(text) ?? [];
      if (!column) {
        throw new TypeError(`orderBy must list columns with ASC or DESC: ${orderBy}`);
      }
      return `${column} ${(direction.toLowerCase() === 'desc') === reverse ? 'ASC' : 'DESC'}`;
    })
    .join(', ');
}

export function selectFrom(table: string, { where = {}, orderBy, limit, last }: TableQuery): Select {
  const params: unknown[] = [];
  const conditions = namesOf(where).map((column) => {
    const value = where[column];
    if (value === undefined) {
      throw new TypeError(`where.${column} is undefined; use null for NULL`);
    }
    if (value === null) {
      return `${quote(column)} IS NULL`;
    }
    params.push(value);
    return `${quote(column)} = ${Array.isArray(value) ? `ANY($${params.length})` : `$${params.length}`}`;
  });
  const reverse = last !== undefined;
  const order = orderBy ?? (reverse ? '_seq' : undefined);
  const maxRows = last ?? limit;
  if (maxRows !== undefined && !(Number.isInteger(maxRows) && maxRows >= 0)) {
    throw new TypeError(`invalid row limit: ${maxRows}`);
  }
  const sql =
    `SELECT *, _seq FROM ${quoteTable(table)}` +
    (conditions.length > 0 ? ` WHERE ${conditions.join(' AND ')}` : '') +
    (order ? ` ORDER BY ${orderTerms(order, reverse)}` : '') +
    (maxRows === undefined ? '' : ` LIMIT $${params.push(maxRows)}`);
  return { ...limitOf(sql, params), filter: { where, isWhole: true }, reverse };
}

/** Replaces strings, comments and the contents of parentheses with spaces. */
function outermost(sql: string): string {
  let depth = 0;
  return sql.replace(/"[^"]*"|'[^']*'|--.*|\/\*[^]*?\*\/|[^]/g, (token) => {
    depth += Number(token === '(') - Number(token === ')');
    return depth > 0 || (token.length > 1 && token[0] !== '"') ? ' ' : token;
  });
}

/**
 * Returns the limit of a SELECT, and its position if the query has pages. Paging changes the limit, so it must be a
 * parameter that has no other use. The text is never changed, because it must match an allowed statement.
 */
export function limitOf(sql: string, params: readonly unknown[]): Select {
  const [, head = '', mark, digits] = /^([^]*\blimit\s+)(\$?)(\d+)[\s;]*$/i.exec(sql) ?? [];
  const limitAt = Number(digits) - 1;
  const limit = Number((mark ? params[limitAt] : digits) ?? NaN);
  const isInComment = /--.*$/.test(head.replace(/'[^'\n]*'|"[^"\n]*"/g, ''));
  if (!Number.isSafeInteger(limit) || limit < 0 || isInComment) {
    return { sql, params };
  }
  if (!mark || !limit || new RegExp(`\\$${digits}\\b`).test(head) || !/\border\s+by\b/i.test(outermost(head))) {
    return { sql, params, limit };
  }
  return { sql, params: Object.assign([...params], { [limitAt]: limit + 1 }), limit, limitAt };
}

/**
 * Returns true if a SELECT returns these table columns under their own names. An expression that is aliased to a
 * column's name does not count, because using its value as a key could identify the wrong row.
 */
export const selects = (sql: string, columns: readonly string[]): boolean =>
  columns.length > 0 &&
  columns.every(
    (name) =>
      name === '_seq' ||
      new RegExp(`(select|distinct|[,.])\\s*(\\*|"?${name.replace(/\W/g, '\\$&')}"?)\\s*(,|from\\b)`, 'i').test(sql),
  );

/**
 * Returns the conditions `column = $n` and `column IS NULL` that the outermost WHERE clause of a SELECT imposes on
 * `table`. It omits those that it cannot recognize with certainty.
 */
export function filterOf({ sql, params, limit }: Select, table: string): Filter {
  const outer = outermost(sql);
  const [, from = '', where] =
    /\bfrom\b([^]*?)(?:\bwhere\b([^]*?))?(?:\b(?:group|order|limit)\b|;|$)/i.exec(outer) ?? [];
  if (/\b(or|case|between)\b/i.test(where ?? '') || /\b(union|intersect|except)\b/i.test(outer)) {
    return { where: {}, isWhole: false };
  }

  const words = from.trim().split(/[\s,]+(?:as\s+)?/i);
  const qualifiers = [undefined, table.split('.').at(-1), words[words.indexOf(table) + 1]];
  const terms = where?.split(/\band\b/i) ?? [];
  const conditions = terms.flatMap((text) => {
    const [, qualifier, quoted, plain, n] =
      /^\s*(?:(\w+)\.)?(?:"(\w+)"|(\w+))(?:\s*=\s*\$(\d+)|\s+is\s+null)\s*$/i.exec(text) ?? [];
    const column = quoted ?? plain?.toLowerCase();
    // Each condition is a list of the allowed values, and `= NULL` allows none.
    const allowed = n ? [params[Number(n) - 1]].filter((value) => value != null) : [null];
    return column && qualifiers.includes(qualifier) ? [[column, allowed]] : [];
  });
  const known = Object.fromEntries(conditions) as Filter['where'];

  const readsOnlyTable = words[0] === table && words.length <= 2 && !/[,)]/.test(from);
  const omitsRows =
    !/^\s*select\b/i.test(outer) ||
    /\b(distinct|group|having|offset|fetch)\b/i.test(outer) ||
    (limit === undefined && /\blimit\b/i.test(outer));
  return { where: known, isWhole: readsOnlyTable && !omitsRows && Object.keys(known).length === terms.length };
}

/** Builds the statement that inserts a row, or that updates or deletes the row with these `keys`. */
export function writeRow(
  kind: 'insert' | 'update' | 'remove',
  table: string,
  values: object,
  keys: object = {},
): SqlRequest {
  const names = namesOf(values).map(quote);
  if (kind === 'update' && names.length === 0) {
    throw new TypeError('update() requires at least one column value');
  }
  const params = [...valuesOf(values), ...valuesOf(keys)];
  // NaN and the infinities are sent as strings. The cast to DOUBLE keeps a JSON column from storing them as strings.
  const marks = params.map((value, i) => `$${i + 1}${typeof value === 'number' && !isFinite(value) ? '::DOUBLE' : ''}`);
  const equal = (columns: object) => namesOf(columns).map((name) => `${quote(name)} = ${marks.shift()}`);
  const target = quoteTable(table);
  if (kind === 'insert') {
    return { sql: `INSERT INTO ${target} ${names.length ? `(${names}) VALUES (${marks})` : 'DEFAULT VALUES'}`, params };
  }
  const head = kind === 'update' ? `UPDATE ${target} SET ${equal(values)}` : `DELETE FROM ${target}`;
  return { sql: `${head} WHERE ${equal(keys).join(' AND ')}`, params };
}
