// Runs statements one at a time, so that each has its own result and an error skips the remaining ones. The statements
// from BEGIN to COMMIT are sent as one request, because the server ends a transaction with its request.
import type { Column, KalamError, QueryResult } from '@kalamdb/client';
import { client } from '../../app/server.js';
import { offsetOfByte } from './position.js';
import { group, isLimited, isQuery, limitOffset, type Statement } from './statements.js';

/** Row limit for a SELECT without its own LIMIT. */
export const ROWS_MAX = 10_000;
const AS_ALL = 'EXECUTE AS ALL USERS (';
export const asAllUsers = (sql: string) => `${AS_ALL}${sql}\n)`;

export interface Outcome {
  sql: string;
  state: 'waiting' | 'running' | 'done' | 'failed' | 'stopped';
  columns?: Column[];
  /** Index of each displayed column within a row. */
  places?: number[];
  rows?: readonly unknown[][];
  /** The server's message for a statement that returns no rows, or its notice about a result. */
  message?: string;
  asUser?: string;
  /** Execution time on the server, in milliseconds. */
  took?: number;
  /** True if the result was truncated to ROWS_MAX rows. */
  cut?: boolean;
  error?: KalamError;
  /** Offset of the error in the script. */
  place?: number;
}

export interface RunOptions {
  params: readonly string[];
  /** Offset in the script of the text that the statements were parsed from. */
  offset: number;
  /** If true, adds a LIMIT to queries that have none. */
  limited: boolean;
  /** If true, runs the statements over all users. */
  allUsers?: boolean;
  signal: AbortSignal;
  /** Called whenever the state of a statement changes. */
  onUpdate: (outcomes: Outcome[]) => void;
}

/**
 * Returns the columns to display. `SELECT *` includes `_seq` and `_deleted`, which are hidden unless `sql` names them.
 */
export function shownColumns(columns: readonly Column[], sql: string): Column[] {
  const isShown = (name: string) => !/^(_seq|_deleted)$/.test(name) || new RegExp(`\\b${name}\\b`, 'i').test(sql);
  return columns.filter((column) => isShown(column.name));
}

function toOutcome(sql: string, result: QueryResult, took: number, limited: boolean): Outcome {
  const { schema, rows, message, notice, as_user: asUser } = result as QueryResult & { message?: string };
  if (!schema) {
    const text = message?.replace(/\b1 row\(s\)/, '1 row').replace('row(s)', 'rows');
    return { sql, state: 'done', message: text, asUser, took };
  }
  const columns = shownColumns(schema, sql);
  const cut = limited && rows!.length > ROWS_MAX;
  return {
    sql,
    state: 'done',
    columns,
    places: columns.map((column) => schema.indexOf(column)),
    rows: cut ? rows!.slice(0, ROWS_MAX) : rows,
    asUser,
    took,
    cut,
    message: notice,
  };
}

export async function run(statements: Statement[], options: RunOptions): Promise<Outcome[]> {
  const { params, offset, allUsers, signal, onUpdate } = options;
  const outcomes: Outcome[] = statements.map(({ sql }) => ({ sql, state: 'waiting' }));
  let at = 0;
  for (const batch of group(statements)) {
    const [first] = batch;
    const limited = options.limited && batch.length === 1 && isQuery(first!) && !isLimited(first!);
    const written = batch.map((one) => one.sql).join(';\n');
    const cut = limited ? limitOffset(first!) : written.length;
    const limit = limited ? `\nLIMIT ${ROWS_MAX + 1}${cut < written.length ? ' ' : ''}` : '';
    const sql = written.slice(0, cut) + limit + written.slice(cut);
    const here = at;
    at += batch.length;
    const set = (make: (statement: Statement, i: number) => Outcome) => {
      batch.forEach((statement, i) => (outcomes[here + i] = make(statement, i)));
      onUpdate([...outcomes]);
    };

    set((one) => ({ sql: one.sql, state: 'running' }));
    try {
      const paramCount = Math.max(...batch.map((one) => one.params));
      const { results, took } = await client.query(allUsers ? asAllUsers(sql) : sql, params.slice(0, paramCount), {
        signal,
      });
      set((one, i) => toOutcome(one.sql, results[i]!, took, limited));
    } catch (reason) {
      const error = reason as KalamError;
      const prefix = allUsers ? AS_ALL.length : 0;
      let place = error.position && offset + first!.from + offsetOfByte(sql, error.position - prefix);
      const end = offset + first!.from + cut;
      // The error is in the AS OF clause, which the inserted LIMIT has shifted.
      if (cut < written.length && place && place >= end + limit.length) {
        place -= limit.length;
      } else if (limited && place && place > end) {
        // the error is in the added LIMIT
        error.message = 'syntax error at the end of the statement';
        place = end;
      }
      const failed: Pick<Outcome, 'state' | 'error' | 'place'> =
        error.code === 'ABORTED' ? { state: 'stopped' } : { state: 'failed', error, place };
      set((one, i) => ({ sql: one.sql, ...(i === 0 ? failed : { state: 'waiting' }) }));
      break;
    }
  }
  return outcomes;
}
