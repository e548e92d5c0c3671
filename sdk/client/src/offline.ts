// `@kalamdb/client/offline`: a write queue that survives lost connections and page reloads, and a cache of the last
// rows of watches.
//
// Unless the storage fails, a write is stored on the device before the page displays it (outbox.ts). Writes are sent in
// order (sender.ts). A write that the server rejects is retained until the application retries or discards it. A write
// is only ever sent or shown as the user who made it. Passwords and tokens are not stored.
import { kindOf, tablesOf } from './classify.js';
import type { Core, LogoutOptions } from './core.js';
import { createDatabase, createRowCache } from './database.js';
import { aborted, KalamError, notify, userChanged } from './errors.js';
import { checkKey, encode, newKey, withParams, type RequestOptions } from './http.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import { createOutbox, keyReused, type Outbox } from './outbox.js';
import { hashOf, isSameOwner } from './owner.js';
import {
  errorOf,
  isPending,
  packed,
  returnsRow,
  UNKNOWN_USER,
  unpacked,
  type QueuedWrite,
  type Stored,
} from './queued_write.js';
import { createEpochLookup, createSender, MAX_QUEUED, reach, type SenderOptions } from './sender.js';
import { normalize } from './servers.js';
import { namesOf } from './statements.js';
import type { DeviceStorage } from './storage.js';
import type { Device } from './store.js';
import { stopwatch } from './timers.js';
import { createTurns } from './turns.js';
import {
  fileColumnsOf,
  sizeOfFiles,
  toStoredFile,
  withValues,
  type NativeFile,
  type StoredFile,
  type WithFiles,
} from './uploads.js';
import { createWrites, rowRequest, splitInsert } from './writes.js';

export { openAsyncStorage, type AsyncItems } from './async_storage.js';
export type { QueuedWrite };

/** The limit on the size of a user's queued files, which each tab also holds in memory. */
const MAX_FILES_MB = 100;

/** A write that the server has rejected. It is retained until it is passed to `retry` or `discard`. */
export interface RefusedWrite extends QueuedWrite {
  readonly error: KalamError;
}

export interface QueueOptions extends SenderOptions {
  /** Called with the number of waiting writes whenever the queue changes. */
  onPending?: (count: number) => void;
  /** Set to false to disable caching the rows of watches on this device. */
  rows?: boolean;
}

export interface WriteQueue {
  /** The number of the current user's writes that are waiting to be committed. */
  readonly pending: number;
  /** Those writes, oldest first. The array stays the same until the list changes. */
  readonly waiting: readonly QueuedWrite[];
  /**
   * The current user's writes that the server has rejected, oldest first. The array stays the same until the list
   * changes.
   */
  readonly refused: readonly RefusedWrite[];
  /** False while the device's storage fails. New writes are then held in memory, and are lost if the page closes. */
  readonly persistent: boolean;
  /** Calls `listener` whenever one of these properties changes. Returns a function that removes the listener. */
  subscribe(listener: () => void): () => void;
  /**
   * Adds a rejected write to the end of the queue again. For a single-row write, `changes` replaces some of the written
   * values. Passing `changes` for any other write causes an `INVALID_INPUT` error.
   */
  retry(write: RefusedWrite, changes?: object): Promise<void>;
  /**
   * Removes a write from the queue. If its promise is still pending, it rejects with the code `DISCARDED`. Like
   * `retry`, it rejects if the write is stored and the storage fails.
   */
  discard(write: QueuedWrite): Promise<void>;
  /** Connects the queue to a client. Only `createClient` calls this. */
  attach(core: Host): AttachedQueue;
}

export interface AttachedQueue extends Device {
  run: Core['run'];
  /**
   * Deletes a user's cached rows, and hides or deletes the queued writes. Returns true if some of those remain. The
   * default is the most recent user.
   */
  clear(options: LogoutOptions & { user?: string }): Promise<boolean>;
  /** Returns a promise if new writes are not stored yet. A logout would reject them. */
  storing(): Promise<unknown> | undefined;
  /** Resolves when the user's earlier writes have ended. Rejects if the user changes or the signal is aborted first. */
  drain(signal?: AbortSignal): Promise<void>;
  /** Resumes sending without a backoff, after a login, a logout or `connect()`. */
  resume(): void;
}

/**
 * Converts a new write to its stored form, which contains only JSON values. For a single-row write, the converted
 * values are also stored by column.
 */
async function toStored(
  user: string,
  key: string,
  statements: SqlRequest,
  { row, files }: WithFiles,
  namespace?: string,
): Promise<Stored> {
  const nValues = Object.keys(row?.values ?? {}).length;
  const values = statements.params?.map((value, i) =>
    i < nValues && value instanceof Blob ? toStoredFile(value) : value,
  );
  const converted = await withParams({ ...statements, params: values });
  const request = JSON.parse(encode({ namespace_id: namespace, ...converted })) as SqlRequest;
  const stored: Record<string, StoredFile | NativeFile> = {};
  for (const [name, file] of Object.entries(files ?? {})) {
    stored[name] = await toStoredFile(file);
  }

  // The parameters of a single-row write are the column values followed by the key values.
  const params = [...(request.params ?? [])];
  const take = (of: object) => Object.fromEntries(namesOf(of).map((name) => [name, params.shift()]));
  return {
    key,
    user,
    request,
    createdAt: new Date(),
    delivery: { is: 'unsent' },
    ...(files && { files: stored }),
    ...(row?.kind === 'insert' && { insertColumns: namesOf(row.values) }),
    ...(row && {
      row: {
        ...row,
        fileColumns: fileColumnsOf(row, statements.params),
        values: take(row.values),
        keys: take(row.keys),
      },
    }),
  };
}

const contentOf = ({ request, files }: Stored) => JSON.stringify([request, files]);

type Host = Pick<Core, 'servers' | 'namespace' | 'tokens' | 'run' | 'keys'> & { storage?: DeviceStorage | null };
type Attached = AttachedQueue & Pick<WriteQueue, 'retry' | 'discard'>;

const databaseName = (url: string) => `kalamdb ${normalize(url)}`;

/**
 * Returns the id of the last user of a queue for `url` in this browser. Returns undefined after a logout, or if the
 * storage fails. It needs no client, so a service worker can call it.
 */
export async function readLastUser(url: string): Promise<string | undefined> {
  const reading = createDatabase(databaseName(url)).read('user');
  return (await reading.catch(() => undefined)) as string | undefined;
}

function attachQueue(
  core: Host,
  { onConflict, waitForQuota, rows: cacheRows = true }: QueueOptions,
  changed: (outbox: Outbox) => void,
): Attached {
  const { servers, namespace, tokens, run } = core;
  const name = databaseName(servers.name);
  const database = createDatabase(name, core.storage);
  const writes = createWrites(namespace);
  const outbox = createOutbox(name, tokens, database, writes, createEpochLookup(servers), () => {
    turns.advance();
    changed(outbox);
  });
  const turns = createTurns(outbox, tokens);
  const { callers, uid } = outbox;
  const rows = createRowCache(database, tokens, async () => {
    const user = await identify();
    return outbox.isPresumed ? undefined : { user, epoch: outbox.epoch };
  });
  const sendAll = createSender(core, outbox, database, writes, turns, { onConflict, waitForQuota });
  outbox.onWork = () => {
    if (outbox.all().length > 0 && !outbox.isLoggedOut) {
      void uid().then(
        () => sendAll(true),
        (error: KalamError) => void (error.retryable && sendAll()),
      );
    }
  };
  tokens.onToken = (isOther, token) => {
    outbox.verify(token).catch(() => undefined);
    loaded.then(recordLogins).catch(() => undefined);
    uid().then(
      () => isOther && outbox.onWork!(),
      () => undefined,
    );
  };
  const loaded = outbox.load().then(
    () => void sendAll(),
    () => undefined,
  );

  /** Works like `uid`, but first tries to tie presumed credentials to their account, which takes a request. */
  async function identify(): Promise<string> {
    const user = await uid();
    if (!outbox.isPresumed) {
      return user;
    }
    await tokens
      .current()
      .then(outbox.verify)
      .catch(() => undefined);
    return uid();
  }

  /** Stores the current user's email address, which is all that a later page knows before it has logged in. */
  async function recordLogins(): Promise<void> {
    for (const [login, id] of tokens.ids) {
      if (id === tokens.me && login !== id && outbox.logins.get(login) !== id) {
        await database.write('logins', [...outbox.logins.set(login, id)]);
      }
    }
  }

  /** Returns the id of a user, followed by the email addresses under which the user's data may also be stored. */
  function namesOfUser(user: string): string[] {
    const id = outbox.logins.get(user) ?? user;
    return [id, ...([...outbox.logins.keys()].filter((login) => outbox.logins.get(login) === id) as string[])];
  }

  /**
   * Converts a new write, which replaces `rejected` if that is set. Throws a `KalamError` if the write must not be
   * sent, and another error if it only cannot be queued.
   */
  async function prepare(
    user: string,
    statements: SqlRequest,
    key: string,
    parts: WithFiles,
    rejected?: Stored,
  ): Promise<Stored> {
    const others = outbox.all().filter((other) => other !== rejected && tokens.isSameUser(other.user, user));
    if (sizeOfFiles([parts]) > 0 && sizeOfFiles([parts, ...others]) > MAX_FILES_MB << 20) {
      throw new RangeError(`the queued files exceed the limit of ${MAX_FILES_MB} MB`);
    }
    const write = { ...(await toStored(user, key, statements, parts, namespace)), notBefore: servers.date };
    if (!tokens.isSameUser(user, await uid())) {
      throw userChanged();
    }
    return outbox.stamp(write);
  }

  /** Returns the waiting write that `write` repeats, if any. Throws like `prepare` if a different one has its key. */
  function findOriginal(write: Stored): Stored | undefined {
    const other = outbox.all().find(({ key }) => key === write.key);
    if (other && !isSameOwner(tokens, other, write)) {
      throw new Error("another user's queued write has the same idempotency key");
    }
    if (!other || !isPending(other)) {
      return undefined;
    }
    if (contentOf(other) !== contentOf(write)) {
      throw keyReused();
    }
    return other;
  }

  /**
   * Stores a write at the end of the queue. If `rejected` is set, removes that write in the same transaction. If the
   * application has chosen the key, throws if another tab has just stored a different write with that key. `next` is
   * stored after the write.
   */
  async function add(write: Stored, rejected?: Stored, next?: Stored): Promise<void> {
    if (outbox.waiting().length >= MAX_QUEUED) {
      throw new KalamError('QUEUE_FULL', `${MAX_QUEUED} writes are queued`);
    }
    const reusesKey = (other: Stored) =>
      other.key === write.key && isPending(other) && contentOf(other) !== contentOf(write);
    const additions = (next ? [write, next] : [write]).map((one) => ({ key: one.key, write: one }));
    const storing = outbox.change([...(rejected ? [{ key: rejected.key }] : []), ...additions], {
      durability: 'strict',
      mustPersist: !!rejected,
      conflictsWith: write.digest === undefined ? undefined : reusesKey,
    });
    // Without `mustPersist`, only a conflict makes the change fail.
    await storing.catch((error) => Promise.reject(rejected ? error : keyReused()));
  }

  /**
   * Sends a write directly if it cannot be queued, as when its files are too large. Throws `NOT_STORED` if it would
   * overtake queued writes, or if the server is unreachable. That code implies that the write was never sent.
   */
  async function sendUnstored(cause: unknown, send: () => Promise<SqlResponse>): Promise<SqlResponse> {
    const isReachable = () =>
      tokens
        .current()
        .then((token) => reach(servers, token))
        .then(
          () => true,
          (error: KalamError) => error.code !== 'NETWORK',
        );
    if (outbox.waiting().length === 0 && (await isReachable())) {
      return send();
    }
    throw new KalamError('NOT_STORED', `the write cannot be sent or stored: ${(cause as Error)?.message || cause}`, {
      cause,
    });
  }

  const awaitResponse = ({ key, digest }: Stored, age: () => number, { signal, fetch }: RequestOptions) =>
    new Promise<SqlResponse>((done, fail) => {
      const stop = () => {
        callers.get(key)?.fail(aborted(signal!));
        if (callers.delete(key)) {
          outbox.change([{ key }]).catch(() => undefined);
        }
        fail(aborted(signal!));
      };
      const earlier = callers.get(key); // has made the same write
      callers.set(key, {
        age,
        digest,
        fetch,
        ...earlier,
        done: (response) => [earlier?.done(response), done(response)],
        fail: (error) => [earlier?.fail(error), fail(error)],
      });
      signal?.addEventListener('abort', stop, { once: true });
      if (signal?.aborted) {
        stop();
      }
      void sendAll();
    });

  /**
   * Sends a copy of a repeatable write from a hidden page, which may close before the queue has stored the write. The
   * browser completes a `keepalive` request in any case. The copy must not overtake queued writes.
   */
  function sendBeforeClose(
    statements: SqlRequest,
    { repeatable, idempotencyKey, files, signal }: RequestOptions,
    user: string,
  ): void {
    const isHarmless = repeatable && !idempotencyKey && outbox.waiting().length === 0;
    if (isHarmless && !files && globalThis.document?.hidden) {
      const lasting: typeof fetch = (url, init) => fetch(url, { ...init, keepalive: true });
      run(statements, { repeatable, signal, owner: { user }, fetch: lasting }).catch(() => undefined);
    }
  }

  let added: Promise<unknown> = loaded; // settles when the previous write has been stored, which preserves the order
  let isAdding = false;
  let isLoaded = false;
  void loaded.then(() => (isLoaded = true));
  const mayOvertake = () => !isLoaded || isAdding || outbox.all().some(isPending);

  /** Calls `send` after the user's earlier writes, for a request that cannot be queued. */
  async function inTurn<T>(send: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (!mayOvertake()) {
      return send();
    }
    const { session } = tokens;
    // The response is wrapped in an object, because the next write must not wait for it.
    const taking = added.then(async () => {
      await (outbox.all().some(isPending) && identify());
      return { response: session === tokens.session ? turns.take(send, signal) : Promise.reject(userChanged()) };
    });
    append(taking);
    return (await taking).response;
  }

  /** Makes later writes wait until `step` has settled. */
  function append(step: Promise<unknown>): void {
    isAdding = true;
    const last: Promise<unknown> = step.catch(() => undefined).then(() => (isAdding = added !== last));
    added = last;
  }

  /** Sends a request that cannot be queued. A query overtakes waiting writes only if the server finds it read-only. */
  async function runUnqueued(statements: SqlRequest, options: RequestOptions): Promise<SqlResponse> {
    const { session } = tokens;
    const sendInTurn = () => inTurn(() => run(statements, options), options.signal);
    if (kindOf(statements) !== 'query' || options.files || !mayOvertake()) {
      return sendInTurn();
    }
    return run({ ...statements, read_only: true }, options).catch((error: KalamError) => {
      if (error.sqlstate !== '25006' || error.status !== 400) {
        throw error;
      }
      return session === tokens.session ? sendInTurn() : Promise.reject(userChanged());
    });
  }

  async function runQueued(statements: SqlRequest, options: RequestOptions = {}): Promise<SqlResponse> {
    const { signal, row, files, fetch, idempotencyKey: key = row?.id ?? newKey() } = options;
    checkKey(key);
    const kind = options.isCall ? 'write' : kindOf(statements);
    if (kind !== 'write') {
      return kind === 'read' ? run(statements, options) : runUnqueued(statements, options);
    }
    const tables = tablesOf(statements);
    const age = stopwatch();
    // The user may change while the write waits for the storage. Without credentials, the storage has the last user.
    const { session } = tokens;
    const user = uid().catch((error) =>
      loaded.then(() => (session === tokens.session ? uid() : Promise.reject(error))),
    );
    user.catch(() => undefined);
    const sendNow = async (more?: RequestOptions) => {
      const owner = { user: await user };
      if (!tokens.isSameUser(owner.user, await uid())) {
        throw userChanged(); // the next user's watches must not show the row either
      }
      const sending = () => run(statements, { signal, row, files, fetch, owner, ...more });
      return row ? writes.during(row, sending) : sending();
    };
    // The response is wrapped in an object, because the next write must not wait for it.
    const adding = added.then(async () => {
      if (tables.some((table) => outbox.streams.includes(table))) {
        return { response: sendNow() };
      }
      sendBeforeClose(statements, options, await user);
      const write = await prepare(await user, statements, key, options);
      write.digest = options.idempotencyKey ? hashOf([write.request, write.files]) : undefined;
      write.isRepeatable = options.repeatable && !options.idempotencyKey;
      const original = findOriginal(write);
      if (original) {
        const earlierMs = Math.abs(+write.createdAt - +original.createdAt);
        return { response: awaitResponse(write, () => age() + earlierMs, options) };
      }
      await add(write);
      return { response: awaitResponse(write, age, options) };
    });
    append(adding);
    return adding.then(
      ({ response }) => response,
      (cause) =>
        cause instanceof KalamError
          ? Promise.reject(cause)
          : sendUnstored(cause, () => sendNow({ idempotencyKey: key })),
    );
  }

  return {
    run: runQueued,
    writes,
    user: () => outbox.user,
    drain: (signal) => inTurn(async () => undefined, signal),
    storing: () => (isAdding ? added : undefined),

    async waiting() {
      await loaded;
      await uid();
      return outbox.waiting().flatMap(({ row }) => row ?? []);
    },

    async load(queryKey) {
      await loaded; // without credentials, the user is known only after the outbox has loaded
      return cacheRows ? rows.load(queryKey) : void (await rows.clear(await uid()));
    },
    save: async (queryKey, cached) => void (cacheRows && (await rows.save(queryKey, cached))),

    resume: () =>
      void loaded.then(uid).then(
        () => sendAll(true),
        () => undefined,
      ),

    async clear({ user: named, discardWrites }) {
      outbox.isLoggedOut ||= named === undefined; // the provider would log the user in again
      await loaded;
      // Read the user before the cleanup, because another user may log in while it runs.
      const user = named ?? outbox.lastUser;
      if (user === undefined) {
        return false;
      }
      // Each step runs even if the storage fails for another. The reloads find unread writes, and report a failure.
      const reload = async () => (outbox.isPersistent ? undefined : outbox.reload());
      const names = namesOfUser(user);
      const { epoch } = outbox;
      const erasing = Promise.all([
        ...names.map(rows.clear),
        database.write('user', undefined),
        database.write('account', undefined),
      ]);
      erasing.catch(() => undefined);
      const mine = await outbox.exclusively(async () => {
        await reload().catch(() => undefined);
        return outbox.all().filter((write) => names.some((name) => tokens.isSameUser(write.user, name)));
      });
      if (discardWrites) {
        const error = new KalamError('DISCARDED', 'the user has logged out');
        await outbox.change(
          mine.map(({ key, id }) => ({ key, id, error: packed(error) })),
          { durability: 'strict' },
        );
        mine.filter(isPending).forEach((write) => notify(onConflict, write, error));
      } else {
        // An email address may pass to another user before the next login, so the writes get the id that it has had.
        const addressed = mine.filter((write) => write.user !== names[0] && tokens.ids.get(write.user) === names[0]);
        const updates = addressed.map((write) => ({ key: write.key, write: { ...write, user: names[0]!, epoch } }));
        await (updates.length > 0 && outbox.change(updates)); // even an empty change waits for the storage
      }
      if (outbox.lastUser === user) {
        outbox.user = outbox.lastUser = undefined;
        turns.advance();
        changed(outbox);
        // If the storage was slow, the user may have logged in and written again.
        void added.then(outbox.onWork);
      }
      const hasWrites = !discardWrites && mine.length > 0;
      if (!hasWrites && names.length > 1) {
        names.forEach((name) => outbox.logins.delete(name));
        await database.write('logins', [...outbox.logins]);
      }
      await erasing;
      await outbox.exclusively(reload);
      return hasWrites;
    },

    discard: ({ key }) =>
      outbox.change([{ key, error: packed(new KalamError('DISCARDED', 'the write was discarded')) }], {
        durability: 'strict',
        mustPersist: true,
      }),

    async retry(write, changes) {
      const rejected = outbox.refused().find(({ key }) => key === write.key);
      if (!rejected) {
        return; // another tab has already retried or discarded this write
      }
      if (rejected.user === UNKNOWN_USER) {
        throw unpacked(errorOf(rejected)!);
      }
      if (changes && !rejected.row) {
        throw new KalamError('INVALID_INPUT', '`changes` requires a single-row write');
      }
      const key = newKey();
      const { row: old, request } = rejected;
      const { code, detail, sqlstate, column } = errorOf(rejected)!; // the reason for an unknown outcome is in `detail`
      const isResealed = old && (changes || [code, detail].includes('LOCKED'));
      const revised = isResealed && core.keys ? await core.keys.revise(old, changes ?? {}) : changes;
      const row = old && { ...withValues(old, { values: { ...revised } }), id: key, at: Date.now() };

      // A user may be allowed to update a column but not to insert it, so merged updates become a separate write.
      const { user, files, insertColumns, keyColumns } = rejected;
      const isRequired = (name: string) => name === column && sqlstate === '23502';
      const merged = insertColumns
        ? namesOf(old!.values).filter((name) => !insertColumns.includes(name) && !isRequired(name))
        : [];
      const [first, update] = merged.length > 0 ? splitInsert(row!, merged, keyColumns) : [row];
      const statements = first ? rowRequest(first, returnsRow(rejected) || !!update?.after) : request;
      const retried = await prepare(user, statements, key, { row: first, files }, rejected);
      const next = update && (await prepare(user, rowRequest(update, false), update.id, { row: update }, rejected));
      await add({ ...retried, insertColumns: insertColumns && retried.insertColumns }, rejected, next);
      void sendAll();
    },
  };
}

const hasSameKeys = (a: readonly { key: string }[], b: readonly { key: string }[]) =>
  a.length === b.length && a.every(({ key }, i) => key === b[i]!.key);

/**
 * Creates an offline queue for the `queue` option of `createClient`:
 *
 *     const queue = createQueue({ onConflict: (write, error) => … });
 *     const client = createClient({ url, authProvider, queue });
 *
 * Each INSERT, UPDATE, DELETE and MERGE of that client resolves when the server has committed it, however long that
 * takes. A write fails with `QUEUE_FULL` if 1,000 are already waiting, and with `NOT_STORED` if its files can be
 * neither queued nor sent. `createClient` throws a `TypeError` if there is neither IndexedDB nor a `storage` with a
 * database.
 */
export function createQueue(options: QueueOptions = {}): WriteQueue {
  const listeners = new Set<() => void>();
  let waiting: readonly QueuedWrite[] = [];
  let persistent = true;
  let refused: readonly RefusedWrite[] = [];
  let attached: Attached | undefined;

  function changed(outbox: Outbox): void {
    const queued = outbox.waiting();
    waiting = hasSameKeys(queued, waiting) ? waiting : queued;
    persistent = outbox.isPersistent;
    const found = outbox.refused();
    if (!hasSameKeys(found, refused)) {
      refused = found.map((write) => ({ ...write, error: unpacked(errorOf(write)!) }));
    }
    notify(options.onPending, waiting.length);
    listeners.forEach((listener) => notify(listener));
  }

  return {
    get pending() {
      return waiting.length;
    },
    get waiting() {
      return waiting;
    },
    get persistent() {
      return persistent;
    },
    get refused() {
      return refused;
    },
    subscribe(listener) {
      const own = () => listener(); // a new wrapper per call, so that the same listener can be registered twice
      listeners.add(own);
      return () => void listeners.delete(own);
    },
    retry: async (...call) => attached?.retry(...call),
    discard: async (write) => attached?.discard(write),
    attach: (core) => (attached = attachQueue(core, options, changed)),
  };
}
