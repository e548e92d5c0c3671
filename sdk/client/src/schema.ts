// Types for an application's tables, in the form that `kalam types` generates:
//
//     import type { Schema } from './kalam.js';
//     const client = createClient<Schema>({ … });
import type { WithTemporal } from './values/temporal.js';

/**
 * Maps each table name to the type of its rows (`row`) and the type that an INSERT accepts (`new`). The key of a
 * function ends in `()`. Its `new` has the arguments, and its `row` has the member `result` or `rows`.
 */
export type Tables<S> = { [Name in keyof S]: { row: object; new: object } };

/** The schema of a client without a type argument, in which every table name is valid. */
export type AnyTables = Record<string, { row: Record<string, unknown>; new: object }>;

export type TableName<S> = Exclude<keyof S, `${string}()`> & string;

type WithoutParentheses<Key> = Key extends `${infer Name}()` ? Name : never;
export type FunctionName<S> = string extends keyof S ? string : WithoutParentheses<keyof S>;
export type FunctionArguments<S, Name extends string> =
  S extends Record<`${Name}()`, { new: infer Arguments }> ? WithTemporal<Arguments> : object;
export type FunctionResult<S, Name extends string> =
  S extends Record<`${Name}()`, { row: { result: infer Result } }> ? Result : unknown;
export type FunctionRows<S, Name extends string> =
  S extends Record<`${Name}()`, { row: { rows: infer Rows } }> ? Rows : Record<string, unknown>[];

/** A string with whitespace, which a table's name lacks. */
export type SqlLike = `${string}${' ' | '\n'}${string}`;

/**
 * A string that can be SQL. If the schema is known, a string without whitespace is excluded, because it would be a
 * table name.
 */
export type SqlText<S, Text extends string> = string extends keyof S | Text
  ? Text
  : Text extends SqlLike
    ? Text
    : never;

declare global {
  /** Maps the text of each query to its `params` and `row`. The output of `kalam types --queries` extends it. */
  interface KalamQueries {}
}

/** The row type of a query, as in `RowOf<typeof MESSAGES>`. It is `Otherwise` if the query has no generated types. */
export type RowOf<Text, Otherwise = Record<string, unknown>> = Text extends keyof KalamQueries
  ? KalamQueries[Text] extends { row: infer Row }
    ? Row
    : never
  : Otherwise;

/**
 * The arguments that follow a query. If it has generated types, they are its parameters and the options. Otherwise,
 * `Params` is the type of the first.
 */
export type QueryArguments<Text, Params, Options> = Text extends keyof KalamQueries
  ? KalamQueries[Text] extends { params: infer Known }
    ? [] extends Known
      ? [params?: Readonly<WithTemporal<Known>>, options?: Options]
      : [params: Readonly<WithTemporal<Known>>, options?: Options]
    : never
  : [params?: Params, options?: Options];

type ParamsOf<Text> = Text extends keyof KalamQueries
  ? KalamQueries[Text] extends { params: infer Known }
    ? Readonly<WithTemporal<Known>>
    : never
  : readonly unknown[];

/** The parameters of a transaction: one list for each of its statements. */
export type TransactionParams<Texts> = { readonly [Index in keyof Texts]: ParamsOf<Texts[Index]> };
