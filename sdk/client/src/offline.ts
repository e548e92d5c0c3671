// Writes that outlive a lost connection, and the page, with the rows that watches showed last.
//
// A write is in IndexedDB before the page hears of it (outbox.ts), and is sent in its turn (sender.ts). A refused one
// stays until the application has dealt with it. Nothing is sent or shown as another user than the one who wrote it.
// Passwords and tokens are not kept here.
import type { Core } from './core.js';
import { createDatabase, createKeptRows } from './database.js';
import { KalamError, tell } from './errors.js';
import { aborted, encode, newKey, withParams, type RequestOptions } from './http.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import { createOutbox, packed, tablesOf, unpacked, type Outbox, type Stored } from './outbox.js';
import { createSender, MOST } from './sender.js';
import type { Device } from './store.js';
import { createWrites, rowRequest, type RowWrite } from './writes.js';

/** A write that waits, or was refused. */
export interface QueuedWrite {
  /** Its idempotency key. */
  readonly key: string;
  /** Its author. */
  readonly user: string;
  readonly request: SqlRequest;
  /** The `table` and `values`, when a single row is written. */
  readonly row?: RowWrite;
  readonly createdAt: Date;
}

/** It stays until `retry` or `discard` is called with it. */
export interface RefusedWrite extends QueuedWrite {
  readonly error: KalamError;
}

export interface QueueOptions {
  /** The server refuses a write for good. Who still waits for it gets the error besides. */
  onConflict?: (write: QueuedWrite, error: KalamError) => void;
  /** How many wait now. */
  onPending?: (count: number) => void;
  /** False: the rows that watches show are not kept on this device. */
  rows?: boolean;
}

export interface WriteQueue {
  /** How many writes of this user wait. */
  readonly pending: number;
  /** The writes of this user that the server has refused, oldest first: the same array until that changes. */
  readonly refused: readonly RefusedWrite[];
  /** Calls back whenever one of the two changes. */
  subscribe(listener: () => void): () => void;
  /** Sends a refused write again, behind those that wait. Of a single row, some values may be others. */
  retry(write: RefusedWrite, changes?: object): Promise<void>;
  discard(write: QueuedWrite): Promise<void>;
  /** For `createClient`. */
  attach(core: Pick<Core, 'servers' | 'namespace' | 'tokens' | 'run'>): AttachedQueue | undefined;
}

export interface AttachedQueue extends Device {
  run: Core['run'];
  /** Removes what is kept of a user: by itself of the last one. */
  clear(user?: string): Promise<void>;
  /** Another user has logged in, or none. */
  resume(): void;
}

/** A new write as it is kept: with values that JSON has, those of a row also by their columns. */
async function toStored(
  user: string, key: string, statements: SqlRequest, namespace?: string, row?: RowWrite): Promise<Stored> {
  const request = JSON.parse(encode({ namespace_id: namespace, ...(await withParams(statements)) })) as SqlRequest;
  const params = [...(request.params ?? [])]; // of a row: its values, then its keys
  const take = (of: object) => Object.fromEntries(Object.keys(of).map((name) => [name, params.shift()]));
  return {
    key, user, request, createdAt: new Date(),
    ...(row && { row: { ...row, values: take(row.values), keys: take(row.keys) } }),
  };
}

type Served = Parameters<WriteQueue['attach']>[0];
type Attached = AttachedQueue & Pick<WriteQueue, 'retry' | 'discard'>;

function attachQueue(
  core: Served, { onConflict, rows: keepsRows = true }: QueueOptions, changed: (outbox: Outbox) => void): Attached {
  const { servers, namespace, tokens, run } = core;
  const name = `kalamdb ${servers.name}`;
  const database = createDatabase(name);
  const writes = createWrites(namespace);
  const outbox = createOutbox(name, tokens, database, writes, changed);
  const { callers, who } = outbox;
  const rows = createKeptRows(database, tokens, who);
  const sendAll = createSender(core, outbox, database, onConflict);
  const loaded = outbox.load().then(() => void sendAll(), () => undefined);

  /** Stores a write behind all others, in the place of a refused one. */
  async function add(statements: SqlRequest, key: string, row?: RowWrite, refusal?: Stored): Promise<void> {
    const write = await toStored(await who(), key, statements, namespace, row);
    if (outbox.waiting().length >= MOST) {
      throw new KalamError('QUEUE_FULL', `${MOST} writes wait already`);
    }
    await outbox.change([...(refusal ? [{ key: refusal.key }] : []), { key, write }], 'strict');
  }

  /** Without a place to wait a write may still arrive, unless it would overtake others. */
  async function sendUnstored(cause: unknown, send: () => Promise<SqlResponse>): Promise<SqlResponse> {
    const answer = outbox.waiting().length > 0 ? undefined : await send().catch((error: KalamError) => {
      if (error.code !== 'NETWORK') {
        throw error;
      }
    });
    if (answer) {
      return answer;
    }
    throw new KalamError('NOT_STORED', `the write cannot be sent or stored: ${(cause as Error)?.message || cause}`,
      { cause });
  }

  const answerTo = (key: string, signal?: AbortSignal) => new Promise<SqlResponse>((done, fail) => {
    const stop = () => {
      if (callers.delete(key)) {
        outbox.change([{ key }]).catch(() => undefined);
      }
      fail(aborted(signal!));
    };
    callers.set(key, { done, fail });
    signal?.addEventListener('abort', stop, { once: true });
    if (signal?.aborted) {
      stop();
    }
    void sendAll();
  });

  let added: Promise<unknown> = loaded; // the write before
  async function runQueued(statements: SqlRequest, options: RequestOptions = {}): Promise<SqlResponse> {
    const { signal, row, idempotencyKey: key = row?.id ?? newKey() } = options;
    const tables = tablesOf(statements);
    if (tables.includes('')) {
      return run(statements, options);
    }
    const sendNow = (more?: RequestOptions) => {
      const sending = () => run(statements, { signal, ...more });
      return row ? writes.during(row, sending) : sending();
    };
    const adding = added.then(async () => {
      const isStream = tables.some((table) => outbox.streams.includes(table));
      await (isStream || add(statements, key, row));
      return isStream;
    });
    added = adding.catch(() => undefined);
    try {
      if (await adding) {
        return await sendNow();
      }
    } catch (cause) {
      if (cause instanceof KalamError) {
        throw cause;
      }
      return sendUnstored(cause, () => sendNow({ idempotencyKey: key }));
    }
    return answerTo(key, signal);
  }

  return {
    run: runQueued,
    writes,

    async waiting() {
      await loaded;
      await who();
      return outbox.waiting().flatMap(({ row }) => row ?? []);
    },

    load: async (question) => (keepsRows ? rows.load(question) : void (await rows.clear(await who()))),
    save: async (question, kept) => void (keepsRows && await rows.save(question, kept)),

    resume: () => void loaded.then(who).then(sendAll, () => undefined),

    async clear(named) {
      await loaded;
      const user = named ?? outbox.user; // whoever comes next may be known already
      if (user === undefined) {
        return;
      }
      const mine = outbox.all().filter((write) => write.user === user);
      await rows.clear(user);
      await database.write('user', undefined);
      const error = new KalamError('DISCARDED', 'Its writer has logged out');
      await outbox.change(mine.map(({ key, id }) => ({ key, id, error: packed(error) })), 'strict');
      mine.filter((write) => !write.error).forEach((write) => tell(onConflict, write, error));
      outbox.user = outbox.user === user ? undefined : outbox.user;
    },

    discard: ({ key }) =>
      outbox.change([{ key, error: packed(new KalamError('DISCARDED', 'The write was discarded')) }]),

    async retry(write, changes) {
      const refusal = outbox.refused().find(({ key }) => key === write.key);
      if (!refusal) {
        return; // another tab has dealt with it
      }
      if (changes && !refusal.row) {
        throw new KalamError('INVALID_INPUT', 'Only the write of a single row has values that can be changed');
      }
      const key = newKey();
      const { row: old, request } = refusal;
      const row = old && { ...old, id: key, values: { ...old.values, ...changes }, at: Date.now() };
      await add(row ? rowRequest(row, request.sql!.endsWith('RETURNING *')) : request, key, row, refusal);
      void sendAll();
    },
  };
}

/**
 *     const queue = createQueue({ onConflict: (write, error) => … });
 *     const client = createClient({ url, authProvider, queue });
 *
 * From now on every INSERT, UPDATE and DELETE of the client resolves when the server has it, however long that takes.
 */
export function createQueue(options: QueueOptions = {}): WriteQueue {
  const listeners = new Set<() => void>();
  let pending = 0;
  let refused: readonly RefusedWrite[] = [];
  let attached: Attached | undefined;

  function changed(outbox: Outbox): void {
    pending = outbox.waiting().length;
    const found = outbox.refused();
    if (found.length !== refused.length || found.some(({ key }, i) => key !== refused[i]!.key)) {
      refused = found.map((write) => ({ ...write, error: unpacked(write.error!) }));
    }
    tell(options.onPending, pending);
    listeners.forEach((listener) => tell(listener));
  }

  return {
    get pending() {
      return pending;
    },
    get refused() {
      return refused;
    },
    subscribe(listener) {
      const own = () => listener(); // the same function may listen twice
      listeners.add(own);
      return () => void listeners.delete(own);
    },
    retry: async (...call) => attached?.retry(...call),
    discard: async (write) => attached?.discard(write),
    // On a server there is no IndexedDB.
    attach: (core) => (attached = typeof indexedDB === 'undefined' ? undefined : attachQueue(core, options, changed)),
  };
}
