// A watch: one live query as a store for user interfaces, with optimistic writes.
//
// The subscription starts with the first listener and ends a few seconds after the last one is removed. A component
// that is mounted again, or another component with the same query, therefore gets the rows immediately.
import type { Tokens } from './auth.js';
import { KalamError, notify, unreadable } from './errors.js';
import { encode, newKey, type RequestOptions } from './http.js';
import type { LiveEvent, LiveSource, LiveSubscription } from './live.js';
import { log, LogLevel, type LogOptions } from './log.js';
import type { Column, Row, SqlRequest, SqlResponse, SubscriptionAck } from './messages.js';
import { createOverlay } from './overlay.js';
import { createPages, type Pages } from './pages.js';
import { batchOf, createRows, idOf, keysOf, type Rows } from './rows.js';
import { filterOf, selects, type Select } from './statements.js';
import { unref } from './timers.js';
import type { NativeFile } from './uploads.js';
import { isPendingFile, rowOfPendingFile, toColumnValues, wrapper } from './values/cell.js';
import { PENDING } from './values/columns.js';
import type { FileRef } from './values/file.js';
import { plain, type PlainOptions } from './values/plain.js';
import type { WithTemporal } from './values/temporal.js';
import { toParam } from './values/convert.js';
import { rowRequest, writtenRow, type RowWrite, type Writes } from './writes.js';

/** A row of a watch. Copies, loops and JSON.stringify skip its extra properties, except for a true `$pending`. */
export type Watched<T> = T & {
  /** A stable key for the row. It does not change when a new row receives its real primary key. */
  readonly $key: string;
  /** True while the row has an optimistic write that the server has not confirmed. */
  readonly $pending: boolean;
  /** True if an encrypted value is undefined, because this device does not have its key. */
  readonly $locked?: boolean;
  /** The reason why an encrypted value of the row could not be decrypted. */
  readonly $error?: KalamError;
};

/**
 * The state of a watch. `rows` is retained while reconnecting, and after an error unless the user may no longer read
 * the table. The status is `idle` if the query is null. `hasMore` is true if `loadMore` would add rows.
 */
export type Snapshot<T> = { readonly rows: readonly Watched<T>[]; readonly hasMore: boolean } & (
  | { readonly status: 'idle' | 'loading' | 'live'; readonly error?: undefined; readonly asOf?: undefined }
  /** `asOf` is the time at which the rows were last known to be current. */
  | { readonly status: 'reconnecting'; readonly error?: undefined; readonly asOf: Date }
  | { readonly status: 'error'; readonly error: KalamError; readonly asOf?: undefined }
);

/** Identifies a row to write: a row of the watch, or its key. */
export type Target = string | number | { readonly $key: string };

/** The values of a write. A FILE column also accepts a `Blob` or a `NativeFile`. */
type Values<T> = { [Name in keyof T]?: T[Name] | (FileRef extends T[Name] ? Blob | NativeFile : never) };

export interface Watch<T, New = Values<T>> {
  /** The table that `insert`, `update` and `remove` write to, if it is known. */
  readonly table?: string;
  /**
   * Calls `listener` with the snapshot, immediately and after every change. Returns a function that removes the
   * listener.
   */
  subscribe(listener: (snapshot: Snapshot<T>) => void): () => void;
  /** Returns the current snapshot. The object stays the same until something changes. */
  getSnapshot(): Snapshot<T>;
  /** Returns the initial snapshot, for server-side rendering and hydration. */
  getServerSnapshot(): Snapshot<T>;
  /** Resolves when the status is no longer `loading`. It also resolves after an error, and never rejects. */
  ready(): Promise<void>;
  /** Reloads the rows, which also recovers from an error. The current rows remain until the new ones arrive. */
  refetch(): void;
  /**
   * Adds the next `count` rows to a query that has an order and a limit. The default is that limit. From then on, new
   * rows extend the list instead of displacing others. Resolves when the rows are in the snapshot, which waits for a
   * connection. Calls during a load share that load. Rejects with a `KalamError`.
   *
   * SQL must end in `LIMIT $n`, with a parameter that it uses nowhere else.
   */
  loadMore(count?: number): Promise<void>;

  /**
   * Inserts a row optimistically: it is visible immediately, and the promise resolves to the row as the server stored
   * it. If the server rejects the write, it is rolled back and the promise rejects with a `KalamError`. If an erasure
   * has removed the response of a retried insert, the row is stored, but the promise resolves to undefined.
   */
  insert(row: WithTemporal<New>): Promise<Watched<T>>;
  /** Updates a row optimistically, like `insert`. Resolves to undefined if the row no longer exists. */
  update(target: Target, changes: Partial<WithTemporal<New>>): Promise<Watched<T> | undefined>;
  /** Deletes a row optimistically, like `insert`. Resolves to the deleted row, or to undefined if there was none. */
  remove(target: Target): Promise<Watched<T> | undefined>;
}

/** The result of `preload`. It is plain JSON, and a watch displays it until the live rows arrive. */
export interface Preloaded {
  readonly ack: SubscriptionAck;
  readonly rows: readonly Row[];
  /** The `_seq` from which the live query resumes. */
  readonly seq?: string;
}

/** The offline queue and row cache on this device. `offline.ts` implements it. */
export interface Device {
  /** Returns the user whose writes are shown. Unlike `Tokens.me`, it is known before the client has a token. */
  user(): string | undefined;
  readonly writes: Writes;
  /** Returns the single-row writes that are waiting for the server, in order. */
  waiting(): Promise<readonly RowWrite[]>;
  /** Returns the cached rows of a query, if any. */
  load(queryKey: string): Promise<CachedRows | undefined>;
  /** Caches the rows of a query, or deletes its cached rows if `rows` is undefined. */
  save(queryKey: string, rows?: CachedRows): Promise<void>;
}
export interface CachedRows extends Preloaded {
  /** The time at which the rows were last known to be current, in milliseconds since 1970. */
  readonly at: number;
  /** Replaces `rows` in storage if the query has encrypted columns. */
  readonly encrypted?: string;
}

export interface WatchSource {
  readonly live: LiveSource;
  readonly tokens: Pick<Tokens, 'session' | 'me'>;
  /** The default namespace for unqualified table names. */
  readonly namespace?: string;
  readonly device?: Device;
  readonly options: LogOptions & PlainOptions;
  run(statement: SqlRequest, options?: RequestOptions): Promise<SqlResponse>;
}

export interface WatchSpec extends Select {
  cells?: boolean;
  /** The table that the watch's insert, update and remove methods write to. */
  table?: string;
}

/** How long a subscription continues after its last listener is removed. */
const LINGER_MS = 5000;
/** The interval at which changing rows are saved to the cache on this device. */
const SAVE_MS = 1000;

/**
 * Strong references to the watches that have a subscription, so that they can be reused even if no caller holds them.
 */
const running = new Set<unknown>();

/** Returns a copy of the acknowledgement with its sort order reversed. */
function reversed(ack: SubscriptionAck): SubscriptionAck {
  const order = ack.order?.map((term) => ({ ...term, desc: !term.desc, nulls_first: !term.nulls_first }));
  return { ...ack, ...(order && { order }) };
}

export function createWatch<T>(
  source: WatchSource,
  live: WatchSource['live'],
  writes: Writes,
  spec: WatchSpec,
  initial?: Preloaded,
): Watch<T> {
  const { sql, params, reverse, table, cells } = spec;
  const { tokens, device, options } = source;
  const name = encode({ sql, params });
  const readers = new WeakMap<readonly Column[], (row: Row) => object>();
  const listeners = new Set<(snapshot: Snapshot<T>) => void>();
  let subscription: LiveSubscription | undefined;
  let lingering: ReturnType<typeof setTimeout> | undefined;
  /** true if the next acknowledgement is followed by all rows, which replace the current ones */
  let needsResync = false;
  /** the table's key columns, as learned from the responses to writes */
  let keys = ['id'];
  /** the latest unconfirmed write of each row; the next write to that row waits for it */
  const inFlight = new Map<string, Promise<SqlResponse>>();
  /** the time at which the rows were last current; undefined while they are live */
  let asOf: Date | undefined;
  let ack: SubscriptionAck | undefined;
  let saveTimer: ReturnType<typeof setTimeout> | undefined;
  let unfollow: (() => void) | undefined;
  /** the latest error of the subscription, and the timer that logs it unless the application reads it first */
  let failure: KalamError | undefined;
  let logTimer: ReturnType<typeof setTimeout> | undefined;

  function show(row: Row, schema: readonly Column[], $key: string, $pending = false): Watched<T> {
    const read = readers.get(schema) ?? (cells ? wrapper(schema) : plain<object>(schema, options));
    readers.set(schema, read);
    const mark = { value: $pending, enumerable: $pending };
    const shown = read(row);
    for (const file of $pending ? Object.values(shown).filter(isPendingFile) : []) {
      rowOfPendingFile.set(file, { $key, id: (shown as Row).id });
    }
    return Object.defineProperties(shown, { $key: { value: $key }, $pending: mark, [PENDING]: mark }) as Watched<T>;
  }

  function newRows(): Rows<Watched<T>> {
    const all = createRows(show, (name) => !table || name === writes.nameOf(table));
    if (spec.limitAt === undefined) {
      return all;
    }
    pages = createPages(all, spec, {
      setParams(values) {
        subscription?.setParams?.(values);
        return subscription ? live.sync() : Promise.resolve();
      },
      changed: () => refresh(),
    });
    return pages.rows;
  }

  let session = tokens.session;
  let pages: Pages<Watched<T>> | undefined;
  let rows = newRows();
  const query = { name, limit: spec.limit, filter: spec.filter ?? filterOf(spec, table ?? '') };
  const newOverlay = () => createOverlay(rows, query, () => device?.user() ?? tokens.me, pages?.visible);
  let overlay = newOverlay();
  const take = (event: LiveEvent) => rows.apply(reverse && event.type === 'subscription_ack' ? reversed(event) : event);
  if (initial) {
    take(initial.ack);
    take(batchOf(initial.ack, [...initial.rows], initial.seq));
  }
  const first = {
    status: initial ? 'live' : 'loading',
    rows: overlay.list(),
    hasMore: !!pages?.hasMore,
  } as Snapshot<T>;
  let snapshot = first;

  function refresh(status: Snapshot<T>['status'] = snapshot.status): void {
    const error = failure;
    const list = overlay.list();
    const hasMore = !!pages?.hasMore;
    if (status !== snapshot.status || list !== snapshot.rows || hasMore !== snapshot.hasMore) {
      snapshot = (
        status === 'error'
          ? {
              status,
              rows: list,
              hasMore,
              get error() {
                clearTimeout(logTimer);
                return error;
              },
            }
          : { status, rows: list, hasMore, ...(status === 'reconnecting' && { asOf }) }
      ) as Snapshot<T>;
      listeners.forEach((listener) => notify(listener, snapshot));
    }
  }

  // ---- subscription ----

  function empty(): void {
    pages?.cancel(new KalamError('ABORTED', 'the user has changed'));
    rows = newRows();
    overlay = newOverlay();
    asOf = undefined;
  }

  /** Clears the rows if the session has changed, because a different user may have logged in and must not see them. */
  function clearIfUserChanged(): void {
    if (session !== tokens.session) {
      session = tokens.session;
      empty();
    }
  }

  function stale(): Snapshot<T>['status'] {
    asOf ??= new Date();
    return rows.schema.length === 0 ? 'loading' : 'reconnecting';
  }

  function onEvent(event: LiveEvent): void {
    // The user has logged out, or another user has logged in.
    if (session !== tokens.session && event.type !== 'error') {
      if (event.type === 'reconnecting') {
        clearIfUserChanged();
        if (pages) {
          subscription?.setParams?.(params);
        }
        refresh('loading');
        void restore();
      }
      return;
    }
    const resync = needsResync && event.type === 'subscription_ack';
    needsResync &&= !resync;
    const wasComplete = rows.complete;
    take(resync ? { ...event, resync } : event);
    overlay.settle();
    if (event.type === 'error') {
      stop();
      // The pages may have exceeded the server's limit on the size of a result.
      const canRetry = event.error.code === 'SUBSCRIPTION_FAILED' && pages?.shrink();
      pages?.cancel(event.error);
      if (canRetry) {
        start();
        return refresh(stale());
      }
      failure = event.error;
      clearIfUserChanged();
      if (failure.sqlstate === '42501') {
        // the user may no longer read the table
        empty();
        device?.save(name).catch(() => undefined);
      }
      if (failure.code !== 'DISCONNECTED') {
        logTimer = setTimeout(() => log(options, LogLevel.Error, `${sql}: ${failure}`));
      }
      refresh('error');
    } else if (event.type === 'reconnecting') {
      refresh(stale());
      scheduleSave(0);
    } else if (!('has_more' in event)) {
      ack = event.type === 'subscription_ack' ? event : ack;
      if (rows.complete) {
        asOf = undefined;
        scheduleSave(SAVE_MS);
      }
      refresh(rows.complete ? 'live' : snapshot.status);
      if (rows.complete && !wasComplete) {
        void restore();
      }
    }
  }

  function start(from?: string): void {
    clearIfUserChanged();
    needsResync = !from;
    subscription = live.subscribe({ sql, params: pages?.params ?? params, from, isExclusive: !!pages }, (event) => {
      try {
        onEvent(event);
      } catch (cause) {
        onEvent({ type: 'error', error: unreadable(cause) });
      }
    });
    unfollow ??= writes.follow(table ?? '', { began, ended });
    running.add(watch);
    void restore();
  }

  function stop(): void {
    asOf ??= new Date();
    subscription?.stop();
    subscription = undefined;
    running.delete(watch);
  }

  // ---- offline cache ----

  /** Shows the cached rows if none have arrived yet, and applies the writes that are waiting in the offline queue. */
  async function restore(): Promise<void> {
    const mine = overlay;
    const isEmpty = () => rows.schema.length === 0;
    const cached = isEmpty() ? await device?.load(name).catch(() => undefined) : undefined;
    const waiting = await device?.waiting().catch(() => undefined);
    if (mine !== overlay || !waiting) {
      return;
    }
    if (cached && isEmpty()) {
      take(cached.ack);
      take(batchOf(cached.ack, [...cached.rows]));
      asOf = new Date(cached.at);
      refresh('reconnecting');
    }
    const queued = waiting.filter((write) => table && writes.nameOf(write.table) === writes.nameOf(table));
    queued.forEach((write) => overlay.begin(write, currentUntil()));
    refresh();
  }

  function scheduleSave(afterMs: number): void {
    if (device && !(afterMs && saveTimer)) {
      clearTimeout(saveTimer);
      saveTimer = setTimeout(() => {
        saveTimer = undefined;
        if (session === tokens.session && ack && rows.complete) {
          const at = (asOf ?? new Date()).getTime();
          device.save(name, { ack, rows: rows.entries.map(({ row }) => row), at }).catch(() => undefined);
        }
      }, afterMs);
    }
  }

  function subscribe(listener: (snapshot: Snapshot<T>) => void): () => void {
    // a new wrapper per call, so that the same listener can be registered twice
    const own = (now: Snapshot<T>) => listener(now);
    clearTimeout(lingering);
    if (!subscription) {
      const isFirst = snapshot === first;
      start(isFirst ? initial?.seq : undefined);
      if (!isFirst) {
        refresh(stale());
      }
    }
    listeners.add(own);
    notify(own, snapshot);
    return () => {
      if (listeners.delete(own) && listeners.size === 0) {
        lingering = setTimeout(() => {
          stop();
          pages?.shrink();
          unfollow?.();
          unfollow = undefined;
          overlay = newOverlay(); // drop the optimistic writes, because their outcomes are no longer reported
        }, LINGER_MS);
        unref(lingering);
      }
    };
  }

  // ---- optimistic writes ----

  /** Returns the time up to which the rows reflect writes. Live rows may reflect any, even if the clock was set back. */
  const currentUntil = () => asOf?.getTime() ?? Infinity;

  function began(write: RowWrite, isOld?: boolean): void {
    overlay.begin(write, isOld ? currentUntil() : 0);
    refresh();
  }

  /**
   * Handles the response to a write. The optimistic row is removed at the latest when the live query has delivered
   * every change that was committed before the response.
   */
  function ended(write: RowWrite, row?: Row | null): void {
    const awaitsEvent = overlay.ack(write, row);
    refresh();
    if (awaitsEvent) {
      const end = () => {
        overlay.end(write);
        refresh();
      };
      live
        .sync()
        .then(() => pages?.resizing)
        .then(end, end);
    }
  }

  async function write(kind: RowWrite['kind'], input: object, target?: Target): Promise<Watched<T> | undefined> {
    if (!table) {
      throw new KalamError('INVALID_INPUT', 'writes need the `table` option');
    }
    const $key = typeof target === 'object' ? target.$key : target?.toString();
    if (kind !== 'insert' && $key === undefined) {
      throw new KalamError('INVALID_INPUT', `${kind} requires a watched row or its key`);
    }
    const names = rows.keys.length > 0 ? rows.keys : keys;
    if (kind !== 'insert' && (names.some(rows.isMisnamed) || !selects(sql, names))) {
      throw new KalamError('INVALID_INPUT', `${kind} requires the key columns of ${table}`);
    }
    const shown = ($key === undefined ? undefined : overlay.find($key)?.shown) ?? target;
    // An update need not repeat the row's key, or a file that an earlier write to the row uploads.
    const isRetained = (name: string, value: unknown) =>
      rows.keys.includes(name) || (isPendingFile(value) && rowOfPendingFile.get(value)?.$key === $key);
    const values: Row = Object.fromEntries(
      Object.entries(toColumnValues(input)).filter(
        ([name, value]) => name !== '_seq' && name !== '_deleted' && !(kind === 'update' && isRetained(name, value)),
      ),
    );
    const id = newKey();

    /**
     * Builds the write. Its key values come from `row`, which is either the displayed row or the row that the server
     * returned for the previous write to that row.
     */
    function describe(row: unknown = typeof shown === 'object' ? shown : { [names[0]!]: $key }): RowWrite {
      const known = kind === 'insert' ? [] : names.map((name) => [name, (row as Row)[name]]);
      // If a key column is NULL, identify the row by its `$key` instead. The values are compared as strings, which also
      // detects a NULL that is wrapped in a KalamCellValue.
      const after = known.every(([, value]) => String(value ?? 'NULL') !== 'NULL') ? undefined : $key;
      return {
        id,
        kind,
        table: table!,
        values,
        keys: after ? {} : Object.fromEntries(known),
        after,
        origin: name,
        at: Date.now(),
        json_strings: true,
      };
    }

    const isNamed = kind === 'insert' && names.every((name) => values[name] != null);
    const key = $key ?? (isNamed ? idOf(values, names) : id);
    async function send(earlier = inFlight.get(key)): Promise<SqlResponse> {
      const before = await earlier?.catch(() => undefined);
      const change = describe(before && (writtenRow(before, toParam) ?? undefined));
      if (change.after) {
        throw new KalamError('NOT_FOUND', `no row has the key ${$key}`);
      }
      return source.run(rowRequest(change), { idempotencyKey: id, row: change });
    }

    const change = describe();
    const sending = device
      ? source.run(rowRequest(change), { row: change })
      : writes.during(change, () => {
          const result = send();
          const forget = () => void (inFlight.get(key) === result && inFlight.delete(key));
          inFlight.set(key, result);
          result.then(forget, forget);
          return result;
        });
    const {
      results: [outcome],
    } = await sending;
    if (!outcome || !('schema' in outcome) || !outcome.rows[0]) {
      return undefined; // the row no longer exists, or the response is lost
    }
    const { schema } = outcome;
    const row = Object.fromEntries(schema.map(({ name }, i) => [name, outcome.rows[0]![i]]));
    keys = keysOf(schema);
    keys = keys.length > 0 ? keys : ['_seq'];
    return show(row, schema, overlay.keyOf(idOf(row, keys)));
  }

  const watch: Watch<T> = {
    table,
    subscribe,
    getSnapshot: () => snapshot,
    getServerSnapshot: () => first,
    ready: () =>
      new Promise((done) => {
        const end = subscribe(({ status }) => {
          if (status !== 'loading') {
            done();
            queueMicrotask(() => end());
          }
        });
      }),
    refetch() {
      if (listeners.size > 0) {
        // without listeners nothing is reloaded; the next listener starts a new subscription
        stop();
        start();
        refresh(stale());
      } else if (session !== tokens.session) {
        clearIfUserChanged();
        refresh('loading');
      }
    },
    async loadMore(count) {
      if (!pages) {
        throw new KalamError('INVALID_INPUT', 'loadMore requires ORDER BY and LIMIT $n, not a literal limit');
      }
      const end = subscribe(() => undefined); // starts the subscription if necessary, and keeps it running
      try {
        if (snapshot.status === 'loading') {
          await watch.ready();
        }
        if (snapshot.error) {
          throw snapshot.error;
        }
        await pages.loadMore(count);
      } finally {
        end();
      }
    },
    insert: (row) => write('insert', row) as Promise<Watched<T>>,
    update: (target, changes) => write('update', changes, target),
    remove: (target) => write('remove', {}, target),
  };
  return watch;
}
