// Calls that send a statement. `query` gives the answer as the server has sent it, `sql` typed objects, and the others
// rows of cells.
import type { Core } from './core.js';
import { newKey, type RequestOptions } from './http.js';
import type { Column, SqlError, SqlRequest, SqlResponse, SqlResult } from './messages.js';
import type { AnyTables, TableName, Tables } from './schema.js';
import { tableParts } from './statements.js';
import { inTransaction, type TransactionOptions } from './transaction.js';
import { toColumnValues, wrapper, type JsonValue, type RowData } from './values/cell.js';
import { byColumn } from './values/columns.js';
import { plain, type PlainOptions } from './values/plain.js';
import { KalamRow } from './values/row.js';
import { rowRequest, type RowWrite } from './writes.js';

type Params = readonly unknown[];

/** Of a statement that has rows, or of one that has a message instead. */
export interface QueryResult {
  schema?: Column[];
  /** Arrays, in the order of `schema`. */
  rows?: JsonValue[][];
  /** The same as objects, made when they are first read. */
  named_rows?: Record<string, JsonValue>[];
  row_count: number;
  message?: string;
  /** The user whose rows were read, or as whom it ran. */
  as_user?: string;
}

export interface QueryResponse {
  status: 'success' | 'error';
  /** One for each statement. */
  results: QueryResult[];
  /** Milliseconds from the request's arrival to its answer. */
  took?: number;
  /** The number by which `UNDO` takes the last commit back; absent: it kept no history. */
  changeId?: string;
  error?: Pick<SqlError, 'code' | 'message' | 'details'>;
}

/** One result for each statement of a transaction, and the number of its commit. */
export type Results = QueryResult[] & Pick<QueryResponse, 'changeId'>;

/** What the server answers, as the types of either have it. */
export type Answer = SqlResponse & QueryResponse;

export interface QueryCalls<S extends Tables<S> = AnyTables> {
  query(sql: string, params?: Params, options?: RequestOptions): Promise<Answer>;
  /**
   * Rows as plain objects: a TIMESTAMP is a Date, a BIGINT text.
   *
   *     const open = await client.sql<{ id: string }>`SELECT id FROM chat.messages WHERE room = ${room}`;
   */
  sql<T = Record<string, unknown>>(text: TemplateStringsArray, ...values: unknown[]): Promise<T[]>;
  sql<T = Record<string, unknown>>(text: string, params?: Params, options?: RequestOptions): Promise<T[]>;
  /** The first row, or null. */
  queryOne(sql: string, params?: Params, options?: RequestOptions): Promise<RowData | null>;
  queryAll(sql: string, params?: Params, options?: RequestOptions): Promise<RowData[]>;
  /** Rows that know their table, so that their files have addresses. */
  queryRows<T extends object = Record<string, JsonValue>>(
    sql: string, table: string, params?: Params, options?: RequestOptions): Promise<KalamRow<T>[]>;
  wrapRow<T extends object = Record<string, JsonValue>>(row: T | RowData, table: string): KalamRow<T>;
  /** Runs one statement as another user. */
  executeAsUser(sql: string, user: string, params?: Params, options?: RequestOptions): Promise<Answer>;
  insert<Name extends TableName<S>>(table: Name, row: S[Name]['new'], options?: RequestOptions): Promise<Answer>;
  /** Changes columns of the row with this `id`. */
  update<Name extends TableName<S>>(
    table: Name, id: unknown, changes: Partial<S[Name]['new']>, options?: RequestOptions): Promise<Answer>;
  delete(table: TableName<S>, id: unknown, options?: RequestOptions): Promise<void>;
  /**
   * Runs all of them, or none:
   *
   *     await client.transaction([
   *       sql`UPDATE shop.stock SET n = n - 1 WHERE id = ${id}`,
   *       sql`INSERT INTO shop.orders (item) VALUES (${id})`,
   *     ]);
   */
  transaction(statements: readonly Statement[], options?: RequestOptions): Promise<Results>;
  /**
   * The same when the program has to think in between. What `work` does through `tx` is committed at its end, and
   * rolled back when it throws. When others have changed what it has read, it runs again, up to five times: so it
   * should change nothing else.
   *
   *     const left = await client.transaction(async (tx) => {
   *       const [{ n }] = await tx.sql<{ n: number }>`SELECT n FROM shop.stock WHERE id = ${id}`;
   *       await tx.update('shop.stock', id, { n: n - 1 });
   *       return n - 1;
   *     });
   */
  transaction<T>(work: (tx: Transaction<S>) => T, options?: TransactionOptions): Promise<Awaited<T>>;
}

/** The calls of a client, inside a transaction. */
export type Transaction<S extends Tables<S> = AnyTables> = Omit<QueryCalls<S>, 'transaction'>;

/** As `sql` makes it, or the compiler of a query builder. */
export interface Statement {
  sql: string;
  params?: Params;
  /** `params` */
  parameters?: Params;
}

/** A statement with its values apart. */
export const sql = (text: TemplateStringsArray, ...params: unknown[]): Statement =>
  ({ sql: text.reduce((before, part, i) => `${before}$${i}${part}`), params });

function addNamedRows(result: SqlResult): void {
  let rows: Record<string, JsonValue>[] | undefined;
  if ('schema' in result) {
    const toObject = byColumn<JsonValue>(result.schema, (value) => value);
    Object.defineProperty(result, 'named_rows', { get: () => (rows ??= result.rows.map(toObject)) });
  }
}

export function createQueryCalls<S extends Tables<S>>(
  core: Pick<Core, 'servers' | 'namespace' | 'run' | 'request'>, options: PlainOptions,
): QueryCalls<S> {
  const { servers, namespace = 'default', run } = core;
  async function ask(request: SqlRequest, more?: RequestOptions): Promise<Answer> {
    const answer: Answer = await run({ ...request, reason: more?.reason }, more);
    answer.results.forEach(addNamedRows);
    if (answer.change_id) {
      answer.changeId = (answer.results as Results).changeId = answer.change_id;
    }
    return answer;
  }
  const query: QueryCalls['query'] = (sql, params, more) => ask({ sql, params: params?.slice() }, more);

  /** With a queue, watches show the row meanwhile. */
  function write(
    kind: RowWrite['kind'], table: string, given: object, keys: RowWrite['keys'], more?: RequestOptions,
  ): Promise<Answer> {
    const id = more?.idempotencyKey ?? newKey();
    const row = { id, kind, table, values: toColumnValues(given), keys, at: Date.now(), json_strings: true };
    return ask(rowRequest(row, false), { ...more, row });
  }

  /** The rows of the first statement, as `read` makes them. */
  async function rows<T>(
    read: (schema: readonly Column[]) => (row: unknown[]) => T, ...call: Parameters<typeof query>): Promise<T[]> {
    const [result] = (await query(...call)).results;
    return result?.schema && result.rows ? result.rows.map(read(result.schema)) : [];
  }
  const queryAll: QueryCalls['queryAll'] = (...call) => rows(wrapper, ...call);

  function contextOf(table: string) {
    const parts = tableParts(table);
    return { baseUrl: servers.url, namespace: parts.length > 1 ? parts[0]! : namespace, table: parts.at(-1)! };
  }

  return {
    query,
    sql<T>(text: TemplateStringsArray | string, ...values: unknown[]): Promise<T[]> {
      const read = (schema: readonly Column[]) => plain<T>(schema, options);
      return typeof text === 'string'
        ? rows(read, text, ...(values as [Params?, RequestOptions?]))
        : rows(read, sql(text).sql, values);
    },
    queryAll,
    queryOne: async (...call) => (await queryAll(...call))[0] ?? null,
    async queryRows<T extends object>(sql: string, table: string, ...more: [Params?, RequestOptions?]) {
      const context = contextOf(table);
      return (await queryAll(sql, ...more)).map((row) => new KalamRow<T>(row, context));
    },
    wrapRow: <T extends object>(row: T | RowData, table: string) => new KalamRow<T>(row, contextOf(table)),

    async executeAsUser(sql, user, params, more) {
      const statement = sql.trim().replace(/[;\s]+$/, '');
      if (!statement || !user.trim()) {
        throw new TypeError('executeAsUser needs a statement and a user');
      }
      return query(`EXECUTE AS USER '${user.trim().replaceAll("'", "''")}' (${statement})`, params, more);
    },

    insert: async (table, row, more) => write('insert', table, row, {}, more),
    update: async (table, id, changes, more) => write('update', table, changes, { id }, more),
    delete: async (table, id, more) => void (await write('remove', table, {}, { id }, more)),

    async transaction<T>(given: readonly Statement[] | ((tx: Transaction<S>) => T), more?: RequestOptions) {
      if (typeof given === 'function') {
        return inTransaction(core, (run) => {
          // A second one would be committed by itself.
          const { transaction: _, ...tx } = createQueryCalls<S>({ ...core, run }, options);
          return given(tx);
        }, more) as never;
      }
      const statements = given.map(({ sql, params, parameters = params }) => ({ sql, params: parameters?.slice() }));
      return (await ask({ transaction: true, statements }, more)).results as never;
    },
  };
}
