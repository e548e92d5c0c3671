// `watch` and `preload`: live queries as stores. Callers with the same query share one store.
import type { AllowedSource, AllowedWatch, TableOf, WatchedTable } from './allowed.js';
import { KalamError, notify } from './errors.js';
import { withFilter } from './follow.js';
import { encode } from './http.js';
import type { SubscriptionAck } from './messages.js';
import { createRows } from './rows.js';
import type { AnyTables, QueryArguments, RowOf, SqlText, TableName, Tables } from './schema.js';
import { limitOf, selectFrom, type TableQuery } from './statements.js';
import { createWrites } from './writes.js';
import { createWatch, type Preloaded, type WatchSpec, type Snapshot, type Watch, type WatchSource } from './store.js';

export type { Preloaded, Snapshot, Target, Watch, Watched } from './store.js';
export type { TableQuery } from './statements.js';

export interface WatchOptions<Table extends string = string> {
  /** The table to write to. Required for writes if the SQL names several tables. */
  table?: Table | (string & {}); // a caller's type argument keeps `Table` from being inferred
  /** A result of `preload`, which is displayed until the live rows arrive. */
  initial?: Preloaded;
  /** If true, rows consist of `KalamCellValue` cells, as in `live`, instead of plain values. */
  cells?: boolean;
  /**
   * For SQL that ends in `LIMIT $n`: the same query without the limit, in which `$n` is an inclusive bound for the
   * first sort column, or NULL for all rows. While the first page changes, the watch follows this cheaper query.
   */
  follow?: string;
}

/** The values for `$1`, `$2` and so on in a SELECT, or the filter, order and limit for a table. */
export type WatchQuery = readonly unknown[] | TableQuery;

export interface WatchCalls<S extends Tables<S> = AnyTables> {
  /**
   * Returns a store with the current rows of a SELECT or a table. The same query returns the same store.
   *
   *     client.watch('SELECT id, body FROM chat.messages WHERE room = $1', [room]);
   *     client.watch('chat.messages', { where: { room }, orderBy: 'created_at', last: 50 });
   *
   * If `source` is null, the watch is idle and sends nothing. Throws a `TypeError` if the table name or `query` is
   * invalid. Errors from the server appear in the snapshot, and are logged unless the application reads its `error`.
   */
  watch<T = Record<string, unknown>, Text extends string = string, Table extends string = never>(
    source: AllowedSource<S, SqlText<S, Text>, T> | null,
    ...rest: QueryArguments<Text, WatchQuery, WatchOptions<Table>>
  ): AllowedWatch<S, TableOf<Text, Table>, RowOf<Text, T>>;
  watch<Name extends TableName<S> | (string & {})>(
    table: WatchedTable<S, Name>,
    query?: TableQuery<S[Name & keyof S]['row']>,
    options?: WatchOptions,
  ): AllowedWatch<S, Name, S[Name & keyof S]['row'], Watch<S[Name & keyof S]['row'], S[Name & keyof S]['new']>>;
  /** Fetches the current rows of a query once, for the `initial` option of a watch. Rejects with a `KalamError`. */
  preload<Text extends string>(source: AllowedSource<S, Text>, query?: WatchQuery): Promise<Preloaded>;
}

const IDLE: Snapshot<never> = { status: 'idle', rows: [], hasMore: false };

async function reject(): Promise<never> {
  throw new KalamError('INVALID_INPUT', 'the query is null');
}

const idle: Watch<never> = {
  subscribe(listener) {
    notify(listener, IDLE);
    return () => undefined;
  },
  getSnapshot: () => IDLE,
  getServerSnapshot: () => IDLE,
  ready: async () => undefined,
  refetch: () => undefined,
  loadMore: async () => undefined,
  insert: reject,
  update: reject,
  remove: reject,
};

/** Builds the description of a watch. A `source` is SQL if it has whitespace outside quotes, or else a table name. */
function toSpec(source: string, query: WatchQuery = [], table?: string): WatchSpec {
  const isList = Array.isArray(query);
  if (!/\s/.test(source.trim().replace(/"[^"]*"/g, ''))) {
    return { ...selectFrom(source.trim(), isList ? {} : (query as TableQuery)), table: source.trim() };
  }
  if (!isList) {
    throw new TypeError('SQL parameters must be an array');
  }
  const [only, more] = source.matchAll(/\b(?:from|join)\s+((?:"[^"]+"|[\p{L}\d_$.])+)/giu);
  return { ...limitOf(source, query), table: table ?? (more ? undefined : only?.[1]) };
}

export function createWatches(source: WatchSource, onUser?: (listener: () => void) => void): WatchCalls {
  const writes = source.device?.writes ?? createWrites(source.namespace);
  const stores = new Map<string, WeakRef<Watch<never>>>();
  let sweepSize = 0;

  /** Removes the entries of collected stores whenever the map has doubled. React Native lacks FinalizationRegistry. */
  function sweep(): void {
    if (stores.size > sweepSize) {
      stores.forEach((held, key) => held.deref() ?? stores.delete(key));
      sweepSize = 2 * stores.size;
    }
  }

  // After the user changes, a watch with an active subscription resets itself and is already loading. Watches that have
  // stopped or failed do not, so they are refetched here.
  onUser?.(() =>
    stores.forEach((held) => {
      const store = held.deref();
      if (store && store.getSnapshot().status !== 'loading') {
        store.refetch();
      }
    }),
  );

  return {
    watch: (<T>(from: string | null, query?: WatchQuery, { table, initial, cells, follow }: WatchOptions = {}) => {
      if (from === null) {
        return idle;
      }
      const spec = { ...toSpec(from, query, table), cells };
      const key = encode([spec, follow, source.tokens.session]);
      let store = stores.get(key)?.deref() as Watch<T> | undefined;
      if (!store) {
        const { limit, limitAt, filter } = spec;
        if (follow && (limitAt === undefined || filter)) {
          throw new TypeError('follow requires SQL with ORDER BY and LIMIT $n');
        }
        const live = follow ? withFilter(source.live, follow, limitAt!, limit! + 1) : source.live;
        store = createWatch<T>(source, live, writes, spec, initial);
        stores.set(key, new WeakRef(store as Watch<never>));
        sweep();
      }
      return store;
    }) as WatchCalls['watch'],

    preload(from, query) {
      const { sql, params } = toSpec(from, query);
      const rows = createRows();
      return new Promise((done, fail) => {
        let ack: SubscriptionAck;
        const subscription = source.live.subscribe({ sql, params }, (event) => {
          if (event.type === 'subscription_ack') {
            ack = event;
          } else if (event.type === 'error') {
            fail(event.error);
          }
          if (rows.apply(event)) {
            done({ ack, rows: rows.entries.map(({ row }) => row), seq: subscription.lastSeq });
            subscription.stop();
          }
        });
      });
    },
  };
}
