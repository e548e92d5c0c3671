// Methods that run statements. `query` returns the server's response, `sql` returns typed objects, and `queryOne` and
// `queryAll` return rows of `KalamCellValue` cells.
import type {
  AllowedSql,
  AllowedTable,
  AllowedTransaction,
  AllowedValues,
  DeclareTransaction,
  Undeclarable,
} from './allowed.js';
import type { Core } from './core.js';
import { newKey, type RequestOptions } from './http.js';
import type { Column, SqlError, SqlRequest, SqlResponse, SqlResult } from './messages.js';
import type {
  AnyTables,
  FunctionArguments,
  FunctionName,
  FunctionResult,
  FunctionRows,
  QueryArguments,
  RowOf,
  TableName,
  Tables,
  TransactionParams,
} from './schema.js';
import { namesOf, quote, quoteTable, valuesOf } from './statements.js';
import { inTransaction, type TransactionOptions } from './transaction.js';
import {
  isPendingFile,
  rowOfPendingFile,
  toColumnValues,
  wrapper,
  type JsonValue,
  type RowData,
} from './values/cell.js';
import { byColumn } from './values/columns.js';
import { plain, type PlainOptions } from './values/plain.js';
import type { WithTemporal } from './values/temporal.js';
import { rowRequest, type RowWrite } from './writes.js';

type Params = readonly unknown[];

/** The result of one statement. It has either `schema` and `rows`, or a `message`. */
export interface QueryResult {
  schema?: Column[];
  /** The rows as arrays of values, in the order of `schema`. */
  rows?: JsonValue[][];
  /** The rows as objects keyed by column name. They are created on first access. */
  named_rows?: Record<string, JsonValue>[];
  row_count: number;
  message?: string;
  /** The user whose rows were read, or as whom the statement ran. */
  as_user?: string;
  /** Advice for an administrator whose query found no rows in a USER table, although other users have rows. */
  notice?: string;
}

export interface QueryResponse {
  status: 'success' | 'error';
  /** One result for each statement. */
  results: QueryResult[];
  /** The server's processing time in milliseconds, from the arrival of the request to the response. */
  took?: number;
  /** The id that `UNDO` accepts for the last commit. Absent if the commit recorded no history. */
  changeId?: string;
  /** True if the write has committed, but a retry could not fetch its results, which were too large or are erased. */
  lost?: boolean;
  error?: Pick<SqlError, 'code' | 'message' | 'details'>;
}

/** The results of a transaction's statements, and the change id of its commit. */
export type Results = QueryResult[] & Pick<QueryResponse, 'changeId'>;

/** The server's response, typed as both the wire format and the public `QueryResponse`. */
export type Reply = SqlResponse & QueryResponse;

/** Methods that run statements. If a statement or the request fails, they reject with a `KalamError`. */
export interface QueryCalls<S extends Tables<S> = AnyTables> {
  /** Runs SQL with values for $1, $2 and so on, and returns the server's response with one result per statement. */
  query(sql: AllowedSql<S>, params?: Params, options?: RequestOptions): Promise<Reply>;
  /**
   * Runs a statement and returns its rows as plain objects. A TIMESTAMP is a `Date`, and a BIGINT is a string by
   * default. Each `${…}` is sent as a parameter:
   *
   *     const open = await client.sql<{ id: string }>`SELECT id FROM chat.messages WHERE room = ${room}`;
   */
  sql<T = Record<string, unknown>>(text: Undeclarable<S, TemplateStringsArray>, ...values: unknown[]): Promise<T[]>;
  /** Without a type argument, the parameters and rows have the types that `kalam types` has generated for the text. */
  sql<T = Record<string, unknown>, Text extends string = string>(
    text: AllowedSql<S, Text>,
    ...rest: QueryArguments<Text, Params, RequestOptions>
  ): Promise<RowOf<Text, T>[]>;
  /** Returns the first row as an object of `KalamCellValue` cells, or null if there are no rows. */
  queryOne(sql: AllowedSql<S>, params?: Params, options?: RequestOptions): Promise<RowData | null>;
  /** Returns all rows as objects of `KalamCellValue` cells. */
  queryAll(sql: AllowedSql<S>, params?: Params, options?: RequestOptions): Promise<RowData[]>;
  /** Runs one statement as another user. Rejects with a `TypeError` if the statement or the user is empty. */
  executeAsUser(sql: AllowedSql<S>, user: string, params?: Params, options?: RequestOptions): Promise<Reply>;
  /** Calls an SQL function with named arguments, and returns its result. It is queued and retried like a write. */
  call<Name extends FunctionName<S>, Given = FunctionArguments<S, Name>>(
    name: Name,
    args: AllowedValues<S, Name, 'CALL', FunctionArguments<S, Name>, Given>,
    options?: RequestOptions,
  ): Promise<FunctionResult<S, Name>>;
  /** Works like `call`, for a function that returns a set or a row. Returns the rows as plain objects. */
  callRows<Name extends FunctionName<S>, Given = FunctionArguments<S, Name>>(
    name: Name,
    args: AllowedValues<S, Name, 'CALL', FunctionArguments<S, Name>, Given>,
    options?: RequestOptions,
  ): Promise<FunctionRows<S, Name>>;
  /** Inserts one row. Properties that are undefined are omitted, so their columns get their defaults. */
  insert<Name extends TableName<S>, Given = S[Name]['new']>(
    table: Name,
    row: AllowedValues<S, Name, 'INSERT', WithTemporal<S[Name]['new']>, Given>,
    options?: RequestOptions,
  ): Promise<Reply>;
  /** Updates the row whose column `id` has this value. Rejects with a `TypeError` if `changes` is empty. */
  update<Name extends TableName<S>, Given = S[Name]['new']>(
    table: Name,
    id: unknown,
    changes: AllowedValues<S, Name, 'UPDATE', Partial<WithTemporal<S[Name]['new']>>, Given>,
    options?: RequestOptions,
  ): Promise<Reply>;
  /** Deletes the row whose column `id` has this value. */
  delete<Name extends TableName<S>>(
    table: AllowedTable<S, Name, 'DELETE'>,
    id: unknown,
    options?: RequestOptions,
  ): Promise<void>;
  /**
   * Runs the statements in one request and one transaction, and returns one result for each:
   *
   *     await client.transaction([
   *       sql`UPDATE shop.stock SET n = n - 1 WHERE id = ${id}`,
   *       sql`INSERT INTO shop.orders (item) VALUES (${id})`,
   *     ]);
   */
  transaction(
    statements: Undeclarable<S, readonly Statement[], DeclareTransaction>,
    options?: RequestOptions,
  ): Promise<Results>;
  /**
   * Runs an interactive transaction and returns the result of `work`. Statements sent through `tx` are committed when
   * `work` returns, and rolled back if it throws. After a conflict or a server failure, `work` runs again, up to five
   * times in total, so it must have no other side effects.
   *
   *     const left = await client.transaction(async (tx) => {
   *       const [{ n }] = await tx.sql<{ n: number }>`SELECT n FROM shop.stock WHERE id = ${id}`;
   *       await tx.update('shop.stock', id, { n: n - 1 });
   *       return n - 1;
   *     });
   */
  transaction<T>(
    work: Undeclarable<S, (tx: Transaction<S>) => T, DeclareTransaction, (tx: Transaction) => T>,
    options?: TransactionOptions,
  ): Promise<Awaited<T>>;
  /**
   * Runs an array of SQL strings in one request and one transaction, with one list of parameters for each:
   *
   *     const BUY = ['UPDATE shop.stock SET n = n - 1 WHERE id = $1', 'INSERT INTO shop.orders VALUES ($1)'] as const;
   *     await client.transaction(BUY, [[id], [id]]);
   */
  transaction<const Texts extends readonly string[]>(
    texts: AllowedTransaction<S, Texts>,
    params: TransactionParams<Texts>,
    options?: RequestOptions,
  ): Promise<Results>;
}

/** The statement methods of a client, bound to one transaction. */
export interface Transaction<S extends Tables<S> = AnyTables> extends Omit<QueryCalls<S>, 'transaction'> {
  /**
   * Returns a view of the same transaction whose statements run as `user`. Throws a `TypeError` if the id is empty, or
   * if the client has encryption keys, which belong to its own user.
   */
  asUser(user: string): Transaction<S>;
}

/** A statement with its parameters, from the `sql` template tag or from the compiler of a query builder. */
export interface Statement {
  sql: string;
  params?: Params;
  /** An alias of `params`, which Kysely's compiled queries use. */
  parameters?: Params;
}

/** A template tag that builds a `Statement`. Each `${…}` becomes a parameter. */
export const sql = (text: TemplateStringsArray, ...params: unknown[]): Statement => ({
  sql: text.reduce((before, part, i) => `${before}$${i}${part}`),
  params,
});

/** The id is a literal, because as a parameter it would replace a missing one. The newline ends a trailing comment. */
const asUserSql = (sql: string, user: string) => `EXECUTE AS USER '${user.replaceAll("'", "''")}' STRICT (${sql}\n)`;

function addNamedRows(result: SqlResult): void {
  let rows: Record<string, JsonValue>[] | undefined;
  if ('schema' in result) {
    const toObject = byColumn<JsonValue>(result.schema, (value) => value);
    Object.defineProperty(result, 'named_rows', { get: () => (rows ??= result.rows.map(toObject)) });
  }
}

export function createQueryCalls(
  core: Pick<Core, 'namespace' | 'run' | 'request' | 'keys' | 'device'>,
  options: PlainOptions,
): QueryCalls {
  const { run } = core;
  async function send(request: SqlRequest, more?: RequestOptions): Promise<Reply> {
    const response: Reply = await run({ ...request, reason: more?.reason }, more);
    response.results.forEach(addNamedRows);
    if (response.change_id) {
      response.changeId = (response.results as Results).changeId = response.change_id;
    }
    return response;
  }
  const query: QueryCalls['query'] = (sql, params, more) => send({ sql, params: params?.slice() }, more);

  /** Writes a single row. With an offline queue, watches show the write optimistically. */
  function write(
    kind: RowWrite['kind'],
    table: string,
    input: object,
    keys: RowWrite['keys'],
    more?: RequestOptions,
  ): Promise<Reply> {
    const id = more?.idempotencyKey ?? newKey();
    // A copy of the row itself can describe a file that an earlier write uploads, and which the update retains.
    const isRetained = (value: unknown) =>
      kind === 'update' && isPendingFile(value) && String(rowOfPendingFile.get(value)?.id) === String(keys.id);
    const values = Object.fromEntries(Object.entries(toColumnValues(input)).filter(([, value]) => !isRetained(value)));
    const row = { id, kind, table, values, keys, at: Date.now(), json_strings: true };
    return send(rowRequest(row, false), { ...more, row });
  }

  /** Returns the rows of a request's first statement, converted by `read`. */
  async function rows<T>(
    read: (schema: readonly Column[]) => (row: unknown[]) => T,
    reply: Promise<Reply>,
  ): Promise<T[]> {
    const [result] = (await reply).results;
    return result?.rows?.map(read(result.schema!)) ?? [];
  }
  const read = <T>(schema: readonly Column[]) => plain<T>(schema, options);
  const queryAll: QueryCalls['queryAll'] = (...call) => rows(wrapper, query(...call));

  /** Runs the query that `select` builds from the SQL of a function call. */
  function invoke<T>(select: (call: string) => string, name: string, args: unknown, more?: RequestOptions) {
    const values = toColumnValues(args as object);
    const sql = select(`${quoteTable(name)}(${namesOf(values).map((key, i) => `${quote(key)} => $${i + 1}`)})`);
    return rows(read<T>, send({ sql, params: valuesOf(values), json_strings: true }, { ...more, isCall: true }));
  }

  /** Returns the methods of the transaction that `runInside` belongs to, acting as `user` if there is one. */
  function bindTransaction(runInside: Core['run'], user?: string): Transaction {
    const run: Core['run'] = (request, more) =>
      runInside(user ? { ...request, sql: asUserSql(request.sql!, user) } : request, more);
    // `tx` has no `transaction` method, because a nested transaction would commit independently.
    const { transaction: _, ...tx } = createQueryCalls({ ...core, run }, options);
    return {
      ...tx,
      asUser(id) {
        if (!id || core.keys) {
          throw new TypeError(id ? 'asUser is not supported with encryption keys' : 'asUser needs a user');
        }
        return bindTransaction(runInside, id);
      },
    };
  }

  return {
    query,
    sql: <T>(text: TemplateStringsArray | string, ...values: unknown[]) =>
      rows(
        read<T>,
        typeof text === 'string'
          ? query(text, ...(values as [Params?, RequestOptions?]))
          : query(sql(text).sql, values),
      ),
    queryAll,
    queryOne: async (...call) => (await queryAll(...call))[0] ?? null,

    async executeAsUser(sql, user, params, more) {
      if (!/[^;\s]/.test(sql) || !user.trim()) {
        throw new TypeError('executeAsUser needs a statement and a user');
      }
      return query(asUserSql(sql, user.trim()), params, more);
    },

    call: async (...call) => (await invoke<{ r: never }>((f) => `SELECT ${f} r`, ...call))[0]?.r as never,
    callRows: async (...call) => (await invoke((f) => `SELECT * FROM ${f}`, ...call)) as never,

    insert: async (table, row, more) => write('insert', table, row as object, {}, more),
    update: async (table, id, changes, more) => write('update', table, changes as object, { id }, more),
    delete: async (table, id, more) => void (await write('remove', table, {}, { id }, more)),

    async transaction<T>(input: readonly (Statement | string)[] | ((tx: Transaction) => T), ...rest: unknown[]) {
      const lists = (Array.isArray(rest[0]) ? rest.shift() : []) as Params[];
      const more = rest[0] as RequestOptions | undefined;
      if (typeof input === 'function') {
        return inTransaction(core, (run) => input(bindTransaction(core.keys?.run(run) ?? run)), more) as never;
      }
      const statements = input
        .map((one, i): Statement => (typeof one === 'string' ? { sql: one, params: lists[i] } : one))
        .map(({ sql, params, parameters = params }) => ({ sql, params: parameters?.slice() }));
      return (await send({ transaction: true, statements }, more)).results as never;
    },
  };
}
