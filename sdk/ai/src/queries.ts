// The rows that a chat needs from the application's queries. The application declares their texts in its query file,
// so that `kalam allow` lists them.
import type { AllowedSql, RowOf } from '@kalamdb/client';

/** A prompt with its reply. The reply's columns are null until the prompt has committed. */
export interface Exchange {
  id: string;
  parent: string | null;
  parts: unknown;
  /** The result of FILE_URL for the prompt's image. */
  link: string | null;
  reply: string | null;
  /** The reply's parts as text, because a JSON value would lose the digits of large integers. */
  reply_parts: string | null;
  status: string | null;
  step: number | null;
  approved: boolean | null;
  error: string | null;
}

/** The entry of a call's writes in `system.changes`. */
export interface Change {
  change_id: string;
  undone_by: string | null;
}

/** A row of the result of `UNDO`. */
export interface Undone {
  table_name: string | null;
  key: unknown;
  outcome: string | null;
  detail: string | null;
}

export interface ChatQueries {
  /** Returns the exchanges of the conversation $1, in the order of their prompts' positions. */
  EXCHANGES: string;
  /** Calls the function `expire` for the prompt $1. */
  EXPIRE: string;
  /** Returns the change whose actor is $1 and whose reason is $2. */
  CHANGE: string;
  /** Undoes the change $1. */
  UNDO: string;
}

/** The columns of `Needed` that `Row` lacks, or has with another type. */
type Mismatched<Row, Needed> = {
  [Column in keyof Needed & string]: Row extends Record<Column, Needed[Column]> ? never : Column;
}[keyof Needed & string];

type Remedy<Column extends string> =
  `the query must return the column ${Column}, with the type that @kalamdb/ai documents`;

/** The type of a declared query that returns `Needed`. Otherwise, the compiler's error contains the column's name. */
export type Returning<S, Text extends string, Needed> = [Mismatched<RowOf<Text, Needed>, Needed>] extends [never]
  ? AllowedSql<S, Text>
  : Remedy<Mismatched<RowOf<Text, Needed>, Needed>>;
