// `@kalamdb/client/small`: a minimal `createClient` for size-sensitive pages. It has only queries, and live queries
// with plain objects. Packages that build on `client[core]` also work with it.
import type { AllowedSql } from './allowed.js';
import { core, createCore, type Core, type CoreOptions } from './core.js';
import { KalamError } from './errors.js';
import type { RequestOptions } from './http.js';
import type { LiveQuery } from './live.js';
import type { SqlResponse } from './messages.js';
import { createRows } from './rows.js';
import type { AnyTables, Tables } from './schema.js';
import { plain, type PlainOptions } from './values/plain.js';

export { Auth } from './auth.js';
export { KalamError };

export interface SmallLiveOptions extends Omit<LiveQuery, 'sql'> {
  /** Called if the server rejects or ends the query. */
  onError?: (error: KalamError) => void;
}

/** `S` is the `Schema` type that `kalam types` generates. */
export interface SmallClient<S extends Tables<S> = AnyTables> {
  /** Runs SQL with values for $1, $2 and so on, and returns the server's response. Rejects with a `KalamError`. */
  query(
    sql: AllowedSql<S>,
    params?: readonly unknown[],
    options?: Omit<RequestOptions, 'reason'>,
  ): Promise<SqlResponse>;
  /**
   * Calls `callback` with all rows, initially and after every change. Resolves to a function that ends the query, or
   * rejects with a `KalamError`.
   */
  live<T = Record<string, unknown>>(
    sql: AllowedSql<S>,
    callback: (rows: readonly T[]) => void,
    options?: SmallLiveOptions,
  ): Promise<() => void>;
  /** Ends all live queries and closes the connection. */
  disconnect(): void;
  readonly [core]: Core;
}

/**
 * Creates a minimal client. Throws a `TypeError` unless the options have `url`, and either `auth` or `authProvider`.
 */
export function createClient<S extends Tables<S> = AnyTables>(options: CoreOptions & PlainOptions): SmallClient<S> {
  const server = createCore(options);
  return {
    query: (sql, params, more) => server.run({ sql, params: params?.slice() }, more),
    async live<T>(sql: string, callback: (rows: readonly T[]) => void, { onError, ...query }: SmallLiveOptions = {}) {
      let read: ReturnType<typeof plain<T>>;
      const rows = createRows((row) => read(row));
      const subscription = server.live.subscribe({ ...query, sql }, (event) => {
        if (event.type === 'subscription_ack') {
          read = plain<T>(event.schema, options);
        } else if (event.type === 'error' && event.error.code !== 'DISCONNECTED') {
          onError?.(event.error);
        }
        if (rows.apply(event)) {
          callback(rows.list());
        }
      });
      await subscription.ready;
      return () => subscription.stop();
    },
    disconnect: server.disconnect,
    [core]: server,
  };
}
