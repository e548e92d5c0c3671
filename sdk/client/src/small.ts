// `createClient` for pages that count every kilobyte: queries and live queries with plain objects, and nothing besides.
// What is built on `client[core]` works with it too.
import { core, createCore, type Core, type CoreOptions } from './core.js';
import { KalamError } from './errors.js';
import type { RequestOptions } from './http.js';
import type { LiveQuery } from './live.js';
import type { SqlResponse } from './messages.js';
import { createRows } from './rows.js';
import { plain, type PlainOptions } from './values/plain.js';

export { Auth } from './auth.js';
export { KalamError };

export interface SmallLiveOptions extends Omit<LiveQuery, 'sql'> {
  /** The server has refused or ended the query. */
  onError?: (error: KalamError) => void;
}

export interface SmallClient {
  query(sql: string, params?: readonly unknown[], options?: Omit<RequestOptions, 'reason'>): Promise<SqlResponse>;
  /** Calls back with all rows, now and after every change. Resolves to the function that ends it. */
  live<T = Record<string, unknown>>(
    sql: string, callback: (rows: readonly T[]) => void, options?: SmallLiveOptions): Promise<() => void>;
  /** Ends all live queries and the connection. */
  disconnect(): void;
  readonly [core]: Core;
}

export function createClient(options: CoreOptions & PlainOptions): SmallClient {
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
