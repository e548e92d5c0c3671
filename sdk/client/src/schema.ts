// Types for an application's tables, in the form that `kalam types` generates:
//
//     import type { Schema } from './kalam.js';
//     const client = createClient<Schema>({ … });

/** Maps each table name to the type of its rows (`row`) and the type that an INSERT accepts (`new`). */
export type Tables<S> = { [Name in keyof S]: { row: object; new: object } };

/** The schema of a client without a type argument, in which every table name is valid. */
export type AnyTables = Record<string, { row: Record<string, unknown>; new: object }>;

export type TableName<S> = keyof S & string;

/**
 * A string that can be SQL. If the schema is known, a string without whitespace is excluded, because it would be a
 * table name.
 */
export type SqlText<S, Text extends string> =
  string extends keyof S | Text ? Text : Text extends `${string}${' ' | '\n'}${string}` ? Text : never;
