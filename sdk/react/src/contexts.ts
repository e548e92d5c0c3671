// The object form of live queries, which returns a context with rows, state and write methods. `useLiveQuery` with an
// SQL string is simpler.
import type { Client, KalamError, RowData, Snapshot, Watch } from '@kalamdb/client';
import { useMemo, useRef, useSyncExternalStore, type ReactNode } from 'react';
import { useKalamClient } from './context.js';
import { tableName, toFields, toSelect, type DrizzleTable, type Fragment } from './drizzle.js';
import { useMutationActions, type MutationActions, type MutationState } from './mutations.js';

interface CommonOptions {
  /** The maximum number of rows, counted from the start of the result. */
  limit?: number;
  /** Accepted for older applications and ignored, because the server reports the columns that identify a row. */
  getKey?: unknown;
  /**
   * Accepted for older applications and ignored, because a query restarts whenever its SQL or its parameters change.
   */
  deps?: readonly unknown[];
}
export interface SqlDefinition extends CommonOptions {
  query: string;
}
export interface TableDefinition<T extends DrizzleTable> extends CommonOptions {
  table: T;
  where?(table: T): Fragment | undefined;
  orderBy?(table: T): Fragment | readonly Fragment[];
}
export type LiveQueryDefinition = SqlDefinition | TableDefinition<DrizzleTable>;

export interface QueryState<R> {
  rows: R[];
  loading: boolean;
  connected: boolean;
  status: Snapshot<R>['status'];
  error?: Error;
}

export interface LiveQueryContext<R> extends MutationActions {
  rows: R[];
  state: QueryState<R> & MutationState;
  refetch(): Promise<void>;
}

export type LiveQueriesContext<Q extends Record<string, DrizzleTable>> = {
  [K in keyof Q]: LiveQueryContext<Q[K]['$inferSelect']>;
} & MutationActions & {
    state: { loading: boolean; connected: boolean } & MutationState;
    refetch(): Promise<void>;
  };

export interface ContextOptions<C, S> {
  /** The client to use instead of the one from `KalamProvider`. */
  client?: Client;
  /** Maps the context to the value that the hook returns. */
  select?(context: C): S;
}

type Row = Record<string, unknown>;

function toWatch(client: Client, definition: LiveQueryDefinition): Watch<Row> {
  if ('query' in definition) {
    return client.watch(definition.query, [], { cells: true });
  }
  const { table, where, orderBy, limit } = definition;
  const { sql, params } = toSelect(table, where?.(table), [orderBy?.(table) ?? []].flat() as Fragment[], limit);
  return client.watch(sql, params, { table: tableName(table) });
}

/** Combines several watches into one store. */
function combine(watches: readonly Watch<Row>[]) {
  const reader = (read: (watch: Watch<Row>) => Snapshot<Row>) => {
    let last: readonly Snapshot<Row>[] = [];
    return () => {
      const next = watches.map(read);
      last = next.every((snapshot, i) => snapshot === last[i]) ? last : next;
      return last;
    };
  };
  return {
    watches,
    subscribe(listener: () => void) {
      const stops = watches.map((watch) => watch.subscribe(listener));
      return () => stops.forEach((stop) => stop());
    },
    getSnapshot: reader((watch) => watch.getSnapshot()),
    getServerSnapshot: reader((watch) => watch.getServerSnapshot()),
    /** Caches the Drizzle form of each row, keyed by the watch's row object. */
    memo: new WeakMap<Row, Row>(),
  };
}

function useContexts(definitions: readonly LiveQueryDefinition[], explicit?: Client) {
  const client = useKalamClient(explicit);
  // Equal queries share one watch, so this returns the same watch objects on every render.
  const watches = definitions.map((definition) => toWatch(client, definition));
  const storeRef = useRef<ReturnType<typeof combine>>(undefined);
  const last = storeRef.current;
  const isSame = last?.watches.length === watches.length && last.watches.every((watch, i) => watch === watches[i]);
  const store = (storeRef.current = isSame ? last : combine(watches));
  const snapshots = useSyncExternalStore(store.subscribe, store.getSnapshot, store.getServerSnapshot);
  const mutations = useMutationActions(client, store.watches);

  function toRows({ rows }: Snapshot<Row>, definition: LiveQueryDefinition): Row[] {
    if ('query' in definition) {
      return rows.slice(0, definition.limit);
    }
    return rows.map((row) => {
      const memo = store.memo.get(row) ?? toFields(definition.table, row);
      store.memo.set(row, memo);
      return memo;
    });
  }

  return useMemo(() => {
    const { inserting, updating, deleting, error, ...actions } = mutations;
    const contexts = snapshots.map((snapshot, i): LiveQueryContext<Row> => {
      const { status } = snapshot;
      const rows = toRows(snapshot, definitions[i]!);
      const state = {
        rows,
        status,
        inserting,
        updating,
        deleting,
        error: (snapshot.error as KalamError | undefined) ?? error,
        loading: status === 'loading' || status === 'reconnecting',
        connected: status === 'live',
      };
      return { ...actions, rows, state, refetch: async () => store.watches[i]!.refetch() };
    });
    return { contexts, mutations: { inserting, updating, deleting, error }, actions };
  }, [store, snapshots, mutations]);
}

export function useLiveContext(definition: LiveQueryDefinition & ContextOptions<never, unknown>): unknown {
  const [context] = useContexts([definition], definition.client).contexts;
  return definition.select ? definition.select(context as never) : context;
}

/**
 * Runs several live queries on Drizzle tables. Returns a context for each name, and their combined `state`:
 *
 *     const { messages, typing, state } = useLiveQueries({ queries: {
 *       messages: { table: messages, where: (t) => eq(t.room, room) },
 *       typing: { table: typing },
 *     } });
 */
export function useLiveQueries<Q extends Record<string, DrizzleTable>, S = LiveQueriesContext<Q>>(
  options: { queries: { [K in keyof Q]: TableDefinition<Q[K]> } } & ContextOptions<LiveQueriesContext<Q>, S>,
): S {
  const { queries, client, select } = options;
  const { contexts, mutations, actions } = useContexts(Object.values(queries), client);
  const context = useMemo(
    () => ({
      ...Object.fromEntries(Object.keys(queries).map((name, i) => [name, contexts[i]])),
      ...actions,
      state: {
        ...mutations,
        loading: contexts.some((one) => one.state.loading),
        connected: contexts.every((one) => one.state.connected),
        error: contexts.find((one) => one.state.error)?.state.error,
      },
      refetch: async () => void contexts.forEach((one) => one.refetch()),
    }),
    [contexts],
  );
  return (select ? select(context as never) : context) as S;
}

/** Returns the part of a context that `select` picks. */
export const useLiveSelection = <C, S>(context: C, select: (context: C) => S): S => select(context);

type Children<C> = { children(context: C): ReactNode; client?: Client };

/** Runs a live query, and renders the result of calling `children` with its context. */
export function LiveQuery(props: SqlDefinition & Children<LiveQueryContext<RowData>>): ReactNode;
export function LiveQuery<T extends DrizzleTable>(
  props: TableDefinition<T> & Children<LiveQueryContext<T['$inferSelect']>>,
): ReactNode;
export function LiveQuery({ children, ...definition }: LiveQueryDefinition & Children<never>): ReactNode {
  return children(useLiveContext(definition) as never);
}

/** Runs several live queries like `useLiveQueries`, and renders the result of calling `children` with the context. */
export function LiveQueries<Q extends Record<string, DrizzleTable>>({
  children,
  ...options
}: { queries: { [K in keyof Q]: TableDefinition<Q[K]> } } & Children<LiveQueriesContext<Q>>): ReactNode {
  return children(useLiveQueries<Q>(options));
}
