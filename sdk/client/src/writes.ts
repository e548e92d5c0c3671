// Single-row writes, and their distribution to all watches of the table, which show them optimistically.
import type { Row, SqlRequest, SqlResponse, SqlResult } from './messages.js';
import { tableParts, writeRow } from './statements.js';
import { byColumn } from './values/columns.js';
import type { toParam } from './values/convert.js';

/** A write of a single row. */
export interface RowWrite {
  /** The write's idempotency key. It is also the `$key` of an inserted row whose primary key the server generates. */
  readonly id: string;
  readonly kind: 'insert' | 'update' | 'remove';
  readonly table: string;
  /** The values to write, by column, as the caller passed them. */
  readonly values: Readonly<Record<string, unknown>>;
  /** The columns whose `Blob` the queue has replaced with a `StoredFile`. */
  readonly fileColumns?: readonly string[];
  /** The key columns and values that identify an existing row. */
  readonly keys: Readonly<Record<string, unknown>>;
  /**
   * If true, a string for a JSON column is stored as a JSON string instead of being parsed, as in `SqlRequest`. Writes
   * that older SDK versions have queued may lack this field.
   */
  readonly json_strings?: boolean;
  /** The id of the insert that creates the row, if `keys` will only be known from that insert's response. */
  readonly after?: string;
  /** The query of the watch whose method made the write, if any. */
  readonly origin?: string;
  /** The time at which the write was made, in milliseconds since 1970. */
  readonly at: number;
}

export interface WriteListener {
  /** Called when a write begins, or with `isOld` when this tab learns of one that may already have been applied. */
  began(write: RowWrite, isOld?: boolean): void;
  /**
   * Called when a write has finished. `row` is the stored row, null if nothing was written, or undefined if the
   * response has no row data.
   */
  ended(write: RowWrite, row?: Row | null): void;
}

export interface Writes extends WriteListener {
  /** Runs `send` for a write that is not queued, and notifies the table's listeners before and after. */
  during(write: RowWrite, send: () => Promise<SqlResponse>): Promise<SqlResponse>;
  /** Returns the normalized `namespace.table`, which is equal for all spellings of a table name. */
  nameOf(table: string): string;
  /** Adds a listener for the writes to one table. Returns a function that removes the listener. */
  follow(table: string, listener: WriteListener): () => void;
}

/**
 * Builds the request for a write. If `returns` is true, it adds `RETURNING *`, which requires permission to read the
 * row.
 */
export const rowRequest = ({ kind, table, values, keys, json_strings }: RowWrite, returns = true): SqlRequest => {
  const { sql, params } = writeRow(kind, table, values, keys);
  return { sql: returns ? `${sql} RETURNING *` : sql, params, json_strings };
};

/**
 * Splits an insert into one without `columns`, and an update that sets them. The update identifies the row by the values
 * of `keyColumns`. If one is missing, the insert must return its row.
 */
export function splitInsert(
  row: RowWrite,
  columns: readonly string[],
  keyColumns: readonly string[] = [],
): [RowWrite, RowWrite] {
  const select = (test: (name: string) => boolean) =>
    Object.fromEntries(Object.entries(row.values).filter(([name]) => test(name)));
  const values = select((name) => !columns.includes(name));
  const hasKey = keyColumns.length > 0 && keyColumns.every((name) => values[name] != null);
  const update: RowWrite = {
    ...row,
    id: `${row.id} update`,
    kind: 'update',
    values: select((name) => columns.includes(name)),
    ...(hasKey ? { keys: select((name) => keyColumns.includes(name)) } : { after: row.id }),
  };
  return [{ ...row, values }, update];
}

/** Returns the result of a `rowRequest`. If that was lost, returns the one with only the row's key, if any. */
export const rowResult = ({ results, key }: SqlResponse & { key?: SqlResult }): SqlResult | undefined =>
  key ?? results[0];

/**
 * Returns the row from the response to a `rowRequest`: null if no row was written, or undefined if the request had no
 * RETURNING. If the response was lost, the row has only its key and `_seq`.
 */
export function writtenRow(response: SqlResponse, convert: typeof toParam = (cell) => cell): Row | null | undefined {
  const result = rowResult(response);
  if (!result || !('schema' in result)) {
    return undefined;
  }
  return result.rows[0] ? (byColumn(result.schema, convert)(result.rows[0]) as Row) : null;
}

export function createWrites(namespace = 'default'): Writes {
  const listeners = new Map<WriteListener, string>();
  function nameOf(table: string): string {
    try {
      return [namespace, ...tableParts(table)].slice(-2).join('.');
    } catch {
      return table; // Return an invalid table name unchanged. It comes from a SELECT that the server will reject.
    }
  }
  const listenersOf = (table: string) => [...listeners].filter(([, name]) => name === nameOf(table));
  const began: Writes['began'] = (write, isOld) =>
    listenersOf(write.table).forEach(([listener]) => listener.began(write, isOld));
  const ended: Writes['ended'] = (write, row) =>
    listenersOf(write.table).forEach(([listener]) => listener.ended(write, row));
  return {
    began,
    ended,
    nameOf,
    async during(write, send) {
      began(write);
      let row: Row | null | undefined = null;
      try {
        const response = await send();
        row = writtenRow(response);
        return response;
      } finally {
        ended(write, row);
      }
    },
    follow(table, listener) {
      listeners.set(listener, nameOf(table));
      return () => void listeners.delete(listener);
    },
  };
}
