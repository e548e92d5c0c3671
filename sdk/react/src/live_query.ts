// `useLiveQuery`, which accepts SQL or a table name.
import type {
  AllowedSource,
  AllowedWatch,
  Client,
  PageSchema,
  Preloaded,
  QueryArguments,
  RowOf,
  Snapshot,
  TableOf,
  TableQuery,
} from '@kalamdb/client';
import { useMemo, useSyncExternalStore } from 'react';
import { useAnyClient } from './context.js';

export interface LiveQueryOptions<Table extends string = string> {
  /** The client to use instead of the one from `KalamProvider`. */
  client?: Client;
  /** If true, the component suspends while the rows load, and the nearest `<Suspense>` shows its fallback. */
  suspense?: boolean;
  /** A result of `client.preload`, which is used for the first render. */
  initial?: Preloaded;
  /** The table to write to. Required for writes if the SQL names several tables. */
  table?: Table | (string & {}); // a caller's type argument keeps `Table` from being inferred
  /** A query without a limit that keeps the first page current, as in `client.watch`. */
  follow?: string;
}

type Query = readonly unknown[] | TableQuery;

/**
 * The current snapshot of a watch, together with its write methods, `refetch` and `loadMore`. In a project with listed
 * statements, the writes are those that the migrations allow for `Table`.
 */
export type LiveQueryResult<T, Table extends string = string> = Snapshot<T> &
  Pick<AllowedWatch<PageSchema, Table, T>, 'insert' | 'update' | 'remove' | 'refetch' | 'loadMore'>;

/** The row type of a table of the page's schema, or else of a query. */
type Row<Text extends string, T> = string extends keyof PageSchema | Text
  ? RowOf<Text, T>
  : PageSchema extends Record<Text, { row: infer Known }>
    ? Known
    : RowOf<Text, T>;

/**
 * Returns the current rows of a SELECT or a table, and renders the component again when they change:
 *
 *     const { rows, insert } = useLiveQuery<Message>('SELECT id, body FROM chat.messages WHERE room = $1', [room]);
 *     const { rows } = useLiveQuery<Message>('chat.messages', { where: { room }, orderBy: 'created_at', last: 50 });
 *
 * Without a type argument, the parameters and rows have the types that `kalam types` has generated for the text.
 * If `sql` is null, the status is `idle` and nothing is sent. Errors from the server appear in `status` and `error`.
 * Unchanged rows retain their object identity, so they work with `memo`.
 */
export function useLiveQuery<T = Record<string, unknown>, Text extends string = string, Table extends string = never>(
  sql: AllowedSource<PageSchema, Text, T> | null,
  ...rest: QueryArguments<Text, Query, LiveQueryOptions<Table>>
): LiveQueryResult<Row<Text, T>, TableOf<Text, Table>>;
export function useLiveQuery(sql: string | null, query?: Query, options: LiveQueryOptions = {}): object {
  const watch = useAnyClient(options.client).watch(sql, query, options); // equal queries share one watch
  const snapshot = useSyncExternalStore(watch.subscribe, watch.getSnapshot, watch.getServerSnapshot);
  if (options.suspense && snapshot.status === 'loading') {
    throw watch.ready();
  }
  return useMemo(() => {
    const { insert, update, remove, refetch, loadMore } = watch;
    // Spreading the snapshot would read `error`, which marks the error as handled.
    const properties = Object.getOwnPropertyDescriptors(snapshot);
    return Object.defineProperties({ insert, update, remove, refetch, loadMore }, properties);
  }, [watch, snapshot]);
}
