// One live query as a store for user interfaces, with optimistic writes.
//
// It has a subscription from its first listener until a while after its last one, so that a component that is mounted
// again, or another one with the same query, has the rows at once.
import type { Tokens } from './auth.js';
import { KalamError, tell, unreadable } from './errors.js';
import { encode, newKey, type RequestOptions } from './http.js';
import type { LiveEvent, LiveSource, LiveSubscription } from './live.js';
import type { Column, Row, SqlRequest, SqlResponse, SubscriptionAck } from './messages.js';
import { createOverlay } from './overlay.js';
import { batchOf, createRows, idOf, keysOf } from './rows.js';
import { selects, type Select } from './statements.js';
import { toColumnValues, wrapper } from './values/cell.js';
import { byColumn } from './values/columns.js';
import { plain, type PlainOptions } from './values/plain.js';
import { rowRequest, writtenRow, type RowWrite, type Writes } from './writes.js';

/** A row with two marks that are no columns: loops over its properties and JSON leave them out. */
export type Watched<T> = T & {
  /** Stays as long as the row does, also while it gets its real primary key. */
  readonly $key: string;
  /** It is being written: the server has not answered yet. */
  readonly $pending: boolean;
};

/** Rows stay when the connection goes, and at an error unless it forbids them. `idle`: nothing was asked. */
export type Snapshot<T> = { readonly rows: readonly Watched<T>[] } & (
  | { readonly status: 'idle' | 'loading' | 'live'; readonly error?: undefined; readonly asOf?: undefined }
  /** `asOf`: when the rows were known to be up to date. */
  | { readonly status: 'reconnecting'; readonly error?: undefined; readonly asOf: Date }
  | { readonly status: 'error'; readonly error: KalamError; readonly asOf?: undefined }
);

/** A row of the watch, or its key. */
export type Target = string | number | { readonly $key: string };

export interface Watch<T, New = Partial<T>> {
  /** What is written to, when it is known. */
  readonly table?: string;
  /** Calls back with the snapshot, now and whenever it changes. */
  subscribe(listener: (snapshot: Snapshot<T>) => void): () => void;
  /** The same object until something changes. */
  getSnapshot(): Snapshot<T>;
  /** The first one, also of a page that was rendered on a server. */
  getServerSnapshot(): Snapshot<T>;
  /** Resolves when there are rows, or an error. */
  ready(): Promise<void>;
  /** Loads the rows again, also after an error. Those that are there stay until then. */
  refetch(): void;

  // Each is seen at once, resolves to the row as it was written, and is taken back when the server refuses.
  insert(row: New): Promise<Watched<T>>;
  /** Resolves to undefined when there is no such row any more. */
  update(target: Target, changes: Partial<New>): Promise<Watched<T> | undefined>;
  remove(target: Target): Promise<Watched<T> | undefined>;
}

/** What `preload` gives: plain JSON, to be shown until the rows come. */
export interface Preloaded {
  readonly ack: SubscriptionAck;
  readonly rows: readonly Row[];
  /** Where the live query goes on. */
  readonly seq?: string;
}

/** Writes and rows that are kept on this device: see `offline.ts`. */
export interface Device {
  readonly writes: Writes;
  /** Row writes that wait for the server, in order. */
  waiting(): Promise<readonly RowWrite[]>;
  /** The rows that a watch showed last. */
  load(question: string): Promise<Kept | undefined>;
  /** Without rows, those that were kept go. */
  save(question: string, rows?: Kept): Promise<void>;
}
export interface Kept extends Preloaded {
  /** When they were known to be up to date, in milliseconds since 1970. */
  readonly at: number;
}

export interface WatchSource extends PlainOptions {
  readonly live: LiveSource;
  readonly tokens: Pick<Tokens, 'session' | 'me'>;
  /** Of names without one. */
  readonly namespace?: string;
  readonly device?: Device;
  run(statement: SqlRequest, options?: RequestOptions): Promise<SqlResponse>;
}

export interface Question extends Select {
  cells?: boolean;
  /** What is written to. */
  table?: string;
}

/** How long a subscription outlives its last listener. */
const LINGER_MS = 5000;
/** How often rows are kept on this device, while they change. */
const KEEP_MS = 1000;

/** Those that have a subscription: with its rows they are found again, also when nobody else holds them. */
const running = new Set<unknown>();

/** An acknowledgement for rows that are shown the other way round. */
function turned(ack: SubscriptionAck): SubscriptionAck {
  const order = ack.order?.map((term) => ({ ...term, desc: !term.desc, nulls_first: !term.nulls_first }));
  return { ...ack, ...(order && { order }) };
}

const isSystem = (name: string) => name === '_seq' || name === '_deleted';

export function createWatch<T>(
  source: WatchSource, writes: Writes, question: Question, initial?: Preloaded): Watch<T> {
  const { sql, params, reverse, table, cells } = question;
  const { live, tokens, device, bigint } = source;
  const name = encode({ sql, params });
  const readers = new WeakMap<readonly Column[], (row: Row) => object>();
  const listeners = new Set<(snapshot: Snapshot<T>) => void>();
  let subscription: LiveSubscription | undefined;
  let lingering: ReturnType<typeof setTimeout> | undefined;
  /** All rows come, whatever there is already. */
  let isAnew = false;
  /** What identifies a row in the table, as far as answers have told. */
  let keys = ['id'];
  /** The last write of each row that has no answer yet: the next one waits for it. */
  const unanswered = new Map<string, Promise<SqlResponse>>();
  /** When the rows were known to be complete, unless they are now. */
  let asOf: Date | undefined;
  let ack: SubscriptionAck | undefined;
  let keeping: ReturnType<typeof setTimeout> | undefined;
  let unfollow: (() => void) | undefined;

  function show(row: Row, schema: readonly Column[], $key: string, $pending = false): Watched<T> {
    const read = readers.get(schema) ?? (cells ? wrapper(schema) : plain<object>(schema, { bigint }));
    readers.set(schema, read);
    return Object.defineProperties(read(row), { $key: { value: $key }, $pending: { value: $pending } }) as Watched<T>;
  }

  let session = tokens.session;
  let rows = createRows(show);
  const lay = () => createOverlay(rows, question, () => tokens.me);
  let overlay = lay();
  const take = (event: LiveEvent) => rows.apply(reverse && event.type === 'subscription_ack' ? turned(event) : event);
  if (initial) {
    take(initial.ack);
    take(batchOf(initial.ack, [...initial.rows], initial.seq));
  }
  const first = { status: initial ? 'live' : 'loading', rows: overlay.list() } as Snapshot<T>;
  let snapshot = first;

  function refresh(status: Snapshot<T>['status'] = snapshot.status, error = snapshot.error): void {
    const list = overlay.list();
    if (status !== snapshot.status || error !== snapshot.error || list !== snapshot.rows) {
      snapshot = { status, rows: list, ...(status === 'error' ? { error } : status === 'reconnecting' && { asOf }) } as
        Snapshot<T>;
      listeners.forEach((listener) => tell(listener, snapshot));
    }
  }

  // ---- the subscription ----

  function empty(): void {
    rows = createRows(show);
    overlay = lay();
    asOf = undefined;
  }

  /** After `disconnect` somebody else may be there, who may not see these rows. */
  function hideFromOthers(): void {
    if (session !== tokens.session) {
      session = tokens.session;
      empty();
    }
  }

  function stale(): Snapshot<T>['status'] {
    asOf ??= new Date();
    return rows.schema.length === 0 ? 'loading' : 'reconnecting';
  }

  function hear(event: LiveEvent): void {
    if (session !== tokens.session && event.type !== 'error') { // another user has logged in, or none
      if (event.type === 'reconnecting') {
        hideFromOthers();
        refresh('loading');
        void recall();
      }
      return;
    }
    const resync = isAnew && event.type === 'subscription_ack';
    isAnew &&= !resync;
    const wasComplete = rows.complete;
    take(resync ? { ...event, resync } : event);
    overlay.settle();
    if (event.type === 'error') {
      stop();
      hideFromOthers();
      if (event.error.sqlstate === '42501') { // the table is closed to this user now
        empty();
        device?.save(name).catch(() => undefined);
      }
      refresh('error', event.error);
    } else if (event.type === 'reconnecting') {
      refresh(stale());
      keep(0);
    } else if (!('has_more' in event)) {
      ack = event.type === 'subscription_ack' ? event : ack;
      if (rows.complete) {
        asOf = undefined;
        keep(KEEP_MS);
      }
      refresh(rows.complete ? 'live' : snapshot.status);
      if (rows.complete && !wasComplete) {
        void recall();
      }
    }
  }

  function start(from?: string): void {
    hideFromOthers();
    isAnew = !from;
    subscription = live.subscribe({ sql, params, from }, (event) => {
      try {
        hear(event);
      } catch (cause) {
        hear({ type: 'error', error: unreadable(cause) });
      }
    });
    unfollow ??= writes.follow(table ?? '', { began, ended });
    running.add(watch);
    void recall();
  }

  function stop(): void {
    asOf ??= new Date();
    subscription?.stop();
    subscription = undefined;
    running.delete(watch);
  }

  // ---- what is kept on this device ----

  /** Shows the rows that there were last, until others come, and the writes that wait. */
  async function recall(): Promise<void> {
    const mine = overlay;
    const isEmpty = () => rows.schema.length === 0;
    const kept = isEmpty() ? await device?.load(name).catch(() => undefined) : undefined;
    const waiting = await device?.waiting().catch(() => undefined);
    if (mine !== overlay || !waiting) {
      return;
    }
    if (kept && isEmpty()) {
      take(kept.ack);
      take(batchOf(kept.ack, [...kept.rows]));
      asOf = new Date(kept.at);
      refresh('reconnecting');
    }
    const ours = waiting.filter((write) => table && writes.nameOf(write.table) === writes.nameOf(table));
    ours.forEach((write) => overlay.begin(write, (asOf ?? new Date()).getTime()));
    refresh();
  }

  function keep(afterMs: number): void {
    if (device && !(afterMs && keeping)) {
      clearTimeout(keeping);
      keeping = setTimeout(() => {
        keeping = undefined;
        if (session === tokens.session && ack && rows.complete) {
          const at = (asOf ?? new Date()).getTime();
          device.save(name, { ack, rows: rows.entries.map(({ row }) => row), at }).catch(() => undefined);
        }
      }, afterMs);
    }
  }

  function subscribe(listener: (snapshot: Snapshot<T>) => void): () => void {
    const own = (now: Snapshot<T>) => listener(now); // the same function may listen twice
    clearTimeout(lingering);
    if (!subscription) {
      const isFirst = snapshot === first;
      start(isFirst ? initial?.seq : undefined);
      if (!isFirst) {
        refresh(stale());
      }
    }
    listeners.add(own);
    tell(own, snapshot);
    return () => {
      if (listeners.delete(own) && listeners.size === 0) {
        lingering = setTimeout(() => {
          stop();
          unfollow?.();
          unfollow = undefined;
          overlay = lay(); // what becomes of the writes is not told any more
        }, LINGER_MS);
        (lingering as { unref?(): void }).unref?.();
      }
    };
  }

  // ---- writes ----

  function began(write: RowWrite): void {
    overlay.begin(write);
    refresh();
  }

  /** A write is laid over the rows at most until the live query has told of all that was there when it was answered. */
  function ended(write: RowWrite, row?: Row | null): void {
    const isUntold = overlay.answer(write, row);
    refresh();
    if (isUntold) {
      const end = () => {
        overlay.end(write);
        refresh();
      };
      live.sync().then(end, end);
    }
  }

  async function write(kind: RowWrite['kind'], given: object, target?: Target): Promise<Watched<T> | undefined> {
    if (!table) {
      throw new KalamError('INVALID_INPUT', 'Which table? Name it with `table`');
    }
    const $key = typeof target === 'object' ? target.$key : target?.toString();
    if (kind !== 'insert' && $key === undefined) {
      throw new KalamError('INVALID_INPUT', `${kind} takes a row of the watch, or its key`);
    }
    const names = rows.keys.length > 0 ? rows.keys : keys;
    if (kind !== 'insert' && !selects(sql, names)) {
      throw new KalamError('INVALID_INPUT', `${kind} needs rows with the key of ${table}`);
    }
    const values: Row = Object.fromEntries(Object.entries(toColumnValues(given)).filter(([name]) =>
      !isSystem(name) && !(kind === 'update' && rows.keys.includes(name))));
    const id = newKey();
    const shown = ($key === undefined ? undefined : overlay.find($key)?.shown) ?? target;

    /** By the row as it is shown, or as the answer to its last write has it. */
    function describe(row: unknown = typeof shown === 'object' ? shown : { [names[0]!]: $key }): RowWrite {
      const known = kind === 'insert' ? [] : names.map((name) => [name, (row as Row)[name]]);
      const after = known.every(([, value]) => String(value ?? 'NULL') !== 'NULL') ? undefined : $key; // cells, too
      return {
        id, kind, table: table!, values, keys: after ? {} : Object.fromEntries(known), after, at: Date.now(),
        json_strings: true,
      };
    }

    const isNamed = kind === 'insert' && names.every((name) => values[name] != null);
    const key = $key ?? (isNamed ? idOf(values, names) : id);
    async function send(earlier = unanswered.get(key)): Promise<SqlResponse> {
      const before = await earlier?.catch(() => undefined);
      const change = describe(before && (writtenRow(before) ?? undefined));
      if (change.after) {
        throw new KalamError('NOT_FOUND', `There is no row with the key ${$key}`);
      }
      return source.run(rowRequest(change), { idempotencyKey: id }); // with its key it may be sent again
    }

    const change = describe();
    const sending = device ? source.run(rowRequest(change), { row: change }) : writes.during(change, () => {
      const result = send();
      const forget = () => void (unanswered.get(key) === result && unanswered.delete(key));
      unanswered.set(key, result);
      result.then(forget, forget);
      return result;
    });
    const { results: [answer] } = await sending;
    if (!answer || !('schema' in answer) || !answer.rows[0]) {
      return undefined; // there is no such row any more
    }
    const { schema } = answer;
    const row = byColumn(schema, (cell) => cell)(answer.rows[0]);
    keys = keysOf(schema);
    keys = keys.length > 0 ? keys : ['_seq'];
    return show(row, schema, overlay.keyOf(idOf(row, keys)));
  }

  const watch: Watch<T> = {
    table,
    subscribe,
    getSnapshot: () => snapshot,
    getServerSnapshot: () => first,
    ready: () => new Promise((done) => {
      const end = subscribe(({ status }) => {
        if (status !== 'loading') {
          done();
          queueMicrotask(() => end());
        }
      });
    }),
    refetch() {
      if (listeners.size > 0) { // else there is no rest to be had from it, and the next one begins anew
        stop();
        start();
        refresh(stale());
      } else if (session !== tokens.session) {
        hideFromOthers();
        refresh('loading');
      }
    },
    insert: (row) => write('insert', row) as Promise<Watched<T>>,
    update: (target, changes) => write('update', changes, target),
    remove: (target) => write('remove', {}, target),
  };
  return watch;
}
