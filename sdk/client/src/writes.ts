// Writes of single rows, as all watches of their table show them until the server has told of them.
import type { Row, SqlRequest, SqlResponse } from './messages.js';
import { tableParts, writeRow } from './statements.js';
import { byColumn } from './values/columns.js';

/** One row that is written. */
export interface RowWrite {
  /** Its idempotency key. A row whose primary key the server makes has it as `$key`. */
  readonly id: string;
  readonly kind: 'insert' | 'update' | 'remove';
  readonly table: string;
  /** Columns as they were given. */
  readonly values: Readonly<Record<string, unknown>>;
  /** The columns that identify an existing row. */
  readonly keys: Readonly<Record<string, unknown>>;
  /** As in `SqlRequest`: strings for JSON columns are values. Writes that older versions have queued may lack it. */
  readonly json_strings?: boolean;
  /** The insert that makes the row, when its answer is needed to know them. */
  readonly after?: string;
  /** When it was made, in milliseconds since 1970. */
  readonly at: number;
}

export interface WriteListener {
  began(write: RowWrite): void;
  /** `row` as the server has it; null when nothing was written, undefined when it did not say. */
  ended(write: RowWrite, row?: Row | null): void;
}

export interface Writes extends WriteListener {
  /** Tells of a write that is sent at once. */
  during(write: RowWrite, send: () => Promise<SqlResponse>): Promise<SqlResponse>;
  /** The same for all ways to write it. */
  nameOf(table: string): string;
  /** Hears of the writes to one table. */
  follow(table: string, listener: WriteListener): () => void;
}

/** `returns`: it asks for the row, which takes the right to read it. */
export const rowRequest = ({ kind, table, values, keys, json_strings }: RowWrite, returns = true): SqlRequest => {
  const { sql, params } = writeRow(kind, table, values, keys);
  return { sql: returns ? `${sql} RETURNING *` : sql, params, json_strings };
};

/** The row of an answer to such a request. */
export function writtenRow({ results: [result] }: SqlResponse): Row | null | undefined {
  return !result || !('schema' in result) ? undefined
    : result.rows[0] ? byColumn(result.schema, (cell) => cell)(result.rows[0]) : null;
}

export function createWrites(namespace = 'default'): Writes {
  const listeners = new Map<WriteListener, string>();
  function nameOf(table: string): string {
    try {
      return [namespace, ...tableParts(table)].slice(-2).join('.');
    } catch {
      return table; // of a SELECT that the server will refuse
    }
  }
  const others = (table: string) => [...listeners].filter(([, name]) => name === nameOf(table));
  const began: Writes['began'] = (write) => others(write.table).forEach(([listener]) => listener.began(write));
  const ended: Writes['ended'] = (write, row) =>
    others(write.table).forEach(([listener]) => listener.ended(write, row));
  return {
    began,
    ended,
    nameOf,
    async during(write, send) {
      began(write);
      let row: Row | null | undefined = null;
      try {
        const answer = await send();
        row = writtenRow(answer);
        return answer;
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
