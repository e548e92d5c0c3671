// The contents of the device's database. The store `writes` holds queued writes in order. The store `rows` holds the
// last results of watches, keyed by `RowsKey`, and metadata, keyed by name. If the database fails, the attempts of
// queued writes are recorded beside the session instead, in one item each.
import type { Tokens } from './auth.js';
import { KalamError } from './errors.js';
import { openIndexedDb } from './indexed_db.js';
import { isSameOwner, type Owner } from './owner.js';
import { fromAttemptRecord, toAttemptRecord, type Attempt } from './queued_write.js';
import { withDeadline, type DeviceDatabase, type DeviceStorage, type Records } from './storage.js';
import type { CachedRows } from './store.js';

/**
 * The name of a metadata entry. `user` is the last user on this device, `account` is that user as an `Owner`,
 * `logins` has pairs of an email address and its user's id, and `streams` lists the known STREAM tables.
 */
type Metadata = 'user' | 'account' | 'logins' | 'streams';

export interface Database extends DeviceDatabase {
  /**
   * Adds a deadline to `DeviceDatabase.change`. A late transaction on `writes` is rolled back. If it was already
   * committing, the error's code is `OUTCOME_UNKNOWN`, and it precedes all later transactions.
   */
  change<T>(
    store: 'writes' | 'rows',
    work: (records: Records) => Promise<T>,
    durability?: 'strict',
    deadlineMs?: number,
  ): Promise<T>;
  /** Returns the attempt that is recorded beside the session for a write's key. Throws if it is unreadable. */
  readAttempt(key: string): Attempt | undefined;
  /** Records an attempt beside the session. Rejects unless it is stored. */
  writeAttempt(key: string, attempt: Attempt): Promise<void>;
  /** Removes such a record if possible. */
  removeAttempt(key: string): void;
  read(entry: Metadata): Promise<unknown>;
  write(entry: Metadata, value: unknown): Promise<void>;
}

const notStored = (cause: unknown) =>
  new KalamError('NOT_STORED', `cannot use the storage of this device: ${(cause as Error)?.message || cause}`, {
    cause,
  });

/** Opens the database of `storage`, or else IndexedDB. Throws a `TypeError` if neither exists. */
export function createDatabase(name: string, storage?: DeviceStorage | null): Database {
  if (!storage?.openDatabase && typeof indexedDB === 'undefined') {
    throw new TypeError('`queue` needs IndexedDB, or the option `storage: await openAsyncStorage(AsyncStorage)`');
  }
  const database = storage?.openDatabase?.(name) ?? openIndexedDb(name);
  const itemName = (key: string) => `${name} sent ${key}`;
  // Every user of the database must see the attempts, which would not be so if `storage` were `sessionStorage`.
  let items = storage;
  try {
    items = (!storage?.openDatabase && globalThis.document && localStorage) || storage;
  } catch {
    // The browser denies access to `localStorage`.
  }

  const change: Database['change'] = async (store, work, durability, deadlineMs) => {
    let state: 'working' | 'committing' | 'abandoned' = 'working';
    async function workInTime(records: Records) {
      const result = await work(records);
      if (state === 'abandoned' && store === 'writes') {
        throw new Error(state);
      }
      state = 'committing';
      return result;
    }
    return withDeadline(database.change(store, workInTime, durability), deadlineMs).catch((cause) => {
      if (state === 'committing') {
        throw cause;
      }
      state = 'abandoned';
      throw notStored(cause);
    });
  };
  return {
    isShared: database.isShared,
    maxCachedChars: database.maxCachedChars,
    change,
    read: (entry) => change('rows', (all) => all.get(entry)),
    async write(entry, value) {
      await change('rows', (all) => (value === undefined ? all.delete(entry) : all.put(entry, value)));
    },
    readAttempt: (key) => fromAttemptRecord(JSON.parse(items?.getItem(itemName(key)) ?? '{}')),
    async writeAttempt(key, attempt) {
      items!.setItem(itemName(key), JSON.stringify(toAttemptRecord(attempt)));
      await (items!.flush && withDeadline(items!.flush()));
    },
    removeAttempt(key) {
      try {
        if (items?.getItem(itemName(key))) {
          items.removeItem(itemName(key));
        }
      } catch {
        // A remaining record can only prevent an attempt.
      }
    },
  };
}

/**
 * The key of a cached result: the user, the query, the time at which the rows were current, and the size of the rows.
 * Eviction therefore needs to read only the keys.
 */
type RowsKey = [string, string, number, number];

const MAX_AGE_MS = 30 * 86_400_000;

export interface RowCache {
  load(queryKey: string): Promise<CachedRows | undefined>;
  save(queryKey: string, cached?: CachedRows): Promise<void>;
  clear(user: string): Promise<void>;
}

/** Creates the cache. It is neither read nor written while `getOwner` returns undefined. */
export function createRowCache(
  { change, maxCachedChars }: Database,
  tokens: Pick<Tokens, 'session' | 'isSameUser'>,
  getOwner: () => Promise<(Owner & { user: string }) | undefined>,
): RowCache {
  const keysOf = async (all: Records) => ((await all.keys()) as RowsKey[]).filter(Array.isArray);
  return {
    async load(queryKey) {
      const owner = await getOwner();
      if (!owner) {
        return undefined;
      }
      return change('rows', async (all) => {
        const key = (await keysOf(all)).find(
          ([of, query, at]) => of === owner.user && query === queryKey && at > Date.now() - MAX_AGE_MS,
        );
        if (!key) {
          return undefined;
        }
        const { epoch, ...cached } = JSON.parse((await all.get(key)) as string) as CachedRows & Pick<Owner, 'epoch'>;
        return isSameOwner(tokens, { user: owner.user, epoch }, owner) ? cached : undefined;
      });
    },
    async save(queryKey, cached) {
      const { session } = tokens;
      const owner = await getOwner();
      if (!owner) {
        return;
      }
      const { user, epoch } = owner;
      const text = JSON.stringify(cached ? { ...cached, epoch } : '');
      await change('rows', async (all) => {
        const keys = (await keysOf(all)).sort((a, b) => b[2] - a[2]);
        if (session !== tokens.session) {
          return; // the user has logged out in the meantime
        }
        const fits = text.length < maxCachedChars;
        let length = fits ? text.length : 0;
        for (const key of keys) {
          const [of, query, at, chars] = key;
          const isObsolete = (of === user && query === queryKey) || at < Date.now() - MAX_AGE_MS;
          length += isObsolete ? 0 : chars;
          if (isObsolete || length > maxCachedChars) {
            await all.delete(key);
          }
        }
        if (cached && fits) {
          await all.put([user, queryKey, cached.at, text.length] satisfies RowsKey, text);
        }
      });
    },
    clear: (user) =>
      change('rows', async (all) => {
        await Promise.all((await keysOf(all)).filter(([of]) => of === user).map((key) => all.delete(key)));
      }),
  };
}
