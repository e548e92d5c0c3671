// Types that restrict a page to the queries that it declares, and to the writes, calls and table watches that the
// migrations allow.
//
// In a project with listed statements, each entry of the generated `Schema` has a member `allowed`:
//
//     allowed: { INSERT: 'room' | 'body'; DELETE: never; RETURNING: 'INSERT' }
//
// Its keys are the allowed operations, with their columns or arguments. If a use is not allowed, the type of its
// parameter is the text of the missing ALLOW statement, so that the compiler's error contains it. The key
// NO_ID marks a table in which the column `id` is not a key.
//
// The global `KalamPage` has the texts of the declared queries and transactions. Every parameter of the SDK that takes
// SQL must have one of the types AllowedSql, AllowedSource, AllowedTransaction and Undeclarable.
import type { AnyTables, SqlLike, SqlText, TableName } from './schema.js';
import type { Target, Watch, Watched } from './store.js';
import type { WithTemporal } from './values/temporal.js';

declare global {
  /**
   * Has the members `schema`, `queries` and `transactions` in a project with listed statements. The output of
   * `kalam types` extends it.
   */
  interface KalamPage {}
}

/** The schema for code that receives no typed client, such as a React hook. */
export type PageSchema = KalamPage extends { schema: infer S } ? S : AnyTables;

/** True if `S` is the browser's schema of a project with listed statements. */
export type IsListed<S> = string extends keyof S
  ? false
  : [keyof S] extends [never]
    ? false
    : S[keyof S] extends { allowed: object }
      ? true
      : false;

type PageQuery = KalamPage[keyof KalamPage & 'queries'];
type PageTransaction = KalamPage[keyof KalamPage & 'transactions'];

/** The declared queries. The compiler's error prints this alias with its argument, instead of all their texts. */
type DeclaredQuery<Remedy> = PageQuery | Remedy;

type DeclareQuery = 'export the query as a constant from a file of queries.allowed in kalam.toml';
export type DeclareTransaction =
  'export the statements as an array, as const, from a file of queries.allowed in kalam.toml';

/**
 * The type of a parameter that takes SQL. `Text` is `string` if the method does not infer it, or if the caller has
 * specified the row type.
 *
 * Here and below, the template literal makes the compiler compare two clients by their methods instead of their schemas,
 * so that a `Client<S>` is a `Client`.
 */
export type AllowedSql<S, Text extends string = string> = `${IsListed<S>}` extends 'false'
  ? Text
  : Text extends PageQuery
    ? Text
    : DeclaredQuery<DeclareQuery>;

/** The type of the array of a transaction's SQL strings. */
export type AllowedTransaction<S, Texts> = `${IsListed<S>}` extends 'false'
  ? Texts
  : Texts extends PageTransaction
    ? Texts
    : DeclareTransaction;

/**
 * The type of a parameter whose SQL cannot be declared, such as a tagged template. It is a subtype of `Plain`, its type
 * in a plain `Client`, so that a `Client<S>` remains assignable to that.
 */
export type Undeclarable<
  S,
  Valid,
  Remedy extends string = DeclareQuery,
  Plain = Valid,
> = `${IsListed<S>}` extends 'false' ? Valid : Plain & Record<Remedy, never>;

/** The type of a method that cannot be called until the developer follows `_Remedy`. */
export interface NotAllowed<_Remedy extends string> extends Record<never, never> {}

/** The compiler replaces type parameters with `any` when it checks that a `Client<S>` is a `Client`. */
type IsAny<T> = 0 extends 1 & T ? true : false;

type Operation = 'INSERT' | 'UPDATE' | 'DELETE' | 'SELECT' | 'CALL';
type Returning = '' | ' RETURNING';

/** The allowed columns in a tuple, or false if the operation is not allowed. */
type Entry<S, Name extends string, Op extends Operation, R extends Returning> =
  S extends Record<Op extends 'CALL' ? `${Name}()` : Name, { allowed: infer Allowed }>
    ? Op extends keyof Allowed & (R extends '' ? Op : Allowed[keyof Allowed & 'RETURNING'])
      ? [Allowed[Op]]
      : false
    : false;

/** `Valid`, unless the client's method for `Op` would find its row by a column `id` that is not a key. */
type ById<S, Name extends string, Op extends string, Valid> = Op extends 'UPDATE' | 'DELETE'
  ? S extends Record<Name, { allowed: { NO_ID: never } }>
    ? `id is not a key of ${Name}; write SQL, or use a watch`
    : Valid
  : Valid;

/** The columns of any member of a union, without the properties that a watch adds to its rows. */
type Columns<Given> = Given extends unknown ? Exclude<keyof Given & string, keyof Watched<unknown>> : never;

type LastOf<Union> = (Union extends unknown ? (f: () => Union) => void : never) extends (f: infer All) => void
  ? All extends () => infer Last
    ? Last & string
    : never
  : never;
type Quoted<Name extends string> = Name extends Lowercase<Name> & (Name extends SqlLike ? never : Name)
  ? Name
  : `"${Name}"`;
type List<Names, Last extends string = LastOf<Names>> = [Names] extends [never]
  ? ''
  : [Exclude<Names, Last>] extends [never]
    ? Quoted<Last>
    : `${List<Exclude<Names, Last>>}, ${Quoted<Last>}`;

type Statement<Name extends string, Op extends Operation, Names, R extends Returning> = Op extends 'CALL'
  ? `ALLOW CALL ${Name}(${List<Names>})`
  : `ALLOW ${Op} (${List<Names>}) ON ${Name}${R}`;

/**
 * The type of a row or of a call's arguments. It accepts `Valid` if all properties of `Given`, the type of the caller's
 * value, are allowed.
 */
export type AllowedValues<S, Name extends string, Op extends Operation, Valid, Given, R extends Returning = ''> =
  IsListed<S> extends false
    ? Valid
    : IsAny<Given> extends true
      ? Given
      : Entry<S, Name, Op, R> extends [infer Allowed]
        ? [Columns<Given>] extends [Allowed]
          ? [Given] extends [Valid]
            ? ById<S, Name, `${Op}${R}`, Given>
            : Valid
          : Statement<Name, Op, Exclude<Columns<Given>, Allowed>, R>
        : Statement<Name, Op, Columns<Given>, R>;

/** The type of a table's name in an operation without columns. */
export type AllowedTable<S, Name extends string, Op extends 'DELETE' | 'SELECT'> =
  IsListed<S> extends false
    ? Name
    : Entry<S, Name, Op, ''> extends false
      ? `ALLOW ${Op} ON ${Name}`
      : ById<S, Name, Op, Name>;

/**
 * The type of a table's name in `watch`. The compiler reports only the error of that overload, because it is the last
 * one, so it also names the remedy for an undeclared query. `Name` is `any` if the caller has specified that row type.
 */
export type WatchedTable<S, Name extends string> = unknown extends Name
  ? AnySource<S, string>
  : Name extends TableName<S>
    ? AllowedTable<S, Name, 'SELECT'>
    : SqlText<S, Name> extends AllowedSql<S, Name>
      ? TableName<S>
      : DeclareQuery;

/** The names of the tables that can be watched. */
export type Selectable<S> =
  IsListed<S> extends false
    ? string
    : { [Name in keyof S & string]: Entry<S, Name, 'SELECT', ''> extends false ? never : Name }[keyof S & string];

type DeclaredSource<S, Remedy> = Selectable<S> | DeclaredQuery<Remedy>;

/** Every table and query that can be watched. `Sql` is the type of a query if it need not be declared. */
type AnySource<S, Sql> = `${IsListed<S>}` extends 'false' ? Selectable<S> | Sql : DeclaredSource<S, DeclareQuery>;

/**
 * The type of a string that is SQL or a table's name. The compiler does not infer `Text` if the caller has specified
 * the row type `T`. The indirect use of `Text` makes its inference many times faster if there are hundreds of queries.
 */
export type AllowedSource<S, Text extends string, T = Record<string, unknown>> = Source<S, Each<Text>, T>;

type Each<Text extends string> = Text extends unknown ? Text : never;
type Source<S, Text extends string, T> =
  IsListed<S> extends false
    ? Text
    : string extends Text
      ? AnySource<S, Record<string, unknown> extends T ? Text : SqlLike>
      : Text extends SqlLike
        ? AllowedSql<S, Text>
        : AllowedTable<S, Text, 'SELECT'>;

/** The table that a watch of `Text` writes to, given its option `table`. It is `string` if that is not known. */
export type TableOf<Text extends string, Table extends string> = [Table] extends [never]
  ? Text extends keyof KalamQueries
    ? KalamQueries[Text] extends { table: infer Only extends string }
      ? Only
      : string
    : Text
  : Table;

type NameTheTable = "pass the option { table: 'namespace.table' } as const, and no type argument";

interface TableWrites<S, Name extends string, T, New> {
  insert<Given>(row: AllowedValues<S, Name, 'INSERT', WithTemporal<New>, Given, ' RETURNING'>): Promise<Watched<T>>;
  update<Given>(
    target: Target,
    changes: AllowedValues<S, Name, 'UPDATE', Partial<WithTemporal<New>>, Given, ' RETURNING'>,
  ): Promise<Watched<T> | undefined>;
  remove: Entry<S, Name, 'DELETE', ' RETURNING'> extends false
    ? NotAllowed<`ALLOW DELETE ON ${Name} RETURNING`>
    : Watch<T>['remove'];
}

type WriteMethod = 'insert' | 'update' | 'remove';

/** A watch with rows of type `T`, whose writes are those that `S` allows for the table `Name`. */
export type AllowedWatch<S, Name extends string, T, Unrestricted = Watch<T>> =
  IsListed<S> extends false
    ? Unrestricted
    : unknown extends Name // only if it is `any`; see IsAny
      ? Unrestricted
      : Omit<Watch<T>, WriteMethod> &
          ([Name] extends [keyof S]
            ? TableWrites<S, Name, T, S[Name] extends { new: infer New } ? New : never>
            : Record<WriteMethod, NotAllowed<NameTheTable>>);
