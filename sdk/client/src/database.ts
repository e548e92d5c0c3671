// The device's IndexedDB database. The object store `writes` holds queued writes in order, and the object store `rows`
// caches the last results of live queries that were started with `watch`.
import type { Tokens } from './auth.js';
import type { CachedRows } from './store.js';

export const settled = <T>(request: IDBRequest<T>): Promise<T> =>
  new Promise((done, fail) => {
    request.onsuccess = () => done(request.result);
    request.onerror = () => fail(request.error);
  });

export interface Database {
  /**
   * Runs `work` in a transaction on one object store, and resolves to its result when the transaction has committed.
   */
  change<T>(
    store: 'writes' | 'rows',
    work: (all: IDBObjectStore) => Promise<T>,
    durability?: IDBTransactionDurability,
  ): Promise<T>;
  /** Reads a metadata entry: `user` is the last user on this device, and `streams` lists the known STREAM tables. */
  read(entry: 'user' | 'streams'): Promise<unknown>;
  write(entry: 'user' | 'streams', value: unknown): Promise<void>;
}

export function createDatabase(name: string): Database {
  // The database is opened for each use, because browsers may close a connection that stays open for long.
  const change: Database['change'] = async (store, work, durability = 'relaxed') => {
    const opening = indexedDB.open(name, 2);
    opening.onupgradeneeded = ({ oldVersion }) => {
      if (oldVersion < 1) {
        opening.result.createObjectStore('writes', { autoIncrement: true });
      }
      // This object store holds both cached query results, keyed by `RowsKey`, and metadata, keyed by name.
      opening.result.createObjectStore('rows');
    };
    const database = await settled(opening);
    const transaction = database.transaction(store, 'readwrite', { durability });
    database.close(); // IndexedDB defers the close until the transaction has ended
    const committed = new Promise<void>((done, fail) => {
      transaction.oncomplete = () => done();
      transaction.onabort = () => fail(transaction.error);
    });
    const [result] = await Promise.all([work(transaction.objectStore(store)), committed]);
    return result;
  };
  return {
    change,
    read: (entry) => change('rows', (all) => settled(all.get(entry))),
    write: async (entry, value) => void (await change('rows', (all) => settled(all.put(value, entry)))),
  };
}

/**
 * The key of a cached result: the user, the query, the time at which the rows were current, and the size of the rows.
 * Eviction therefore needs to read only the keys.
 */
type RowsKey = [string, string, number, number];

/** The size limit of the row cache for all users together, in characters of JSON. */
const MAX_CHARS = 20 << 20;
const MAX_AGE_MS = 30 * 86_400_000;

export interface RowCache {
  load(queryKey: string): Promise<CachedRows | undefined>;
  save(queryKey: string, cached?: CachedRows): Promise<void>;
  clear(user: string): Promise<void>;
}

export function createRowCache(
  { change }: Database,
  tokens: Pick<Tokens, 'session'>,
  getUser: () => Promise<string>,
): RowCache {
  const keysOf = async (all: IDBObjectStore) => ((await settled(all.getAllKeys())) as RowsKey[]).filter(Array.isArray);
  return {
    async load(queryKey) {
      const user = await getUser();
      return change('rows', async (all) => {
        const key = (await keysOf(all)).find(
          ([of, query, at]) => of === user && query === queryKey && at > Date.now() - MAX_AGE_MS,
        );
        return key && (JSON.parse((await settled(all.get(key))) as string) as CachedRows);
      });
    },
    async save(queryKey, cached) {
      const { session } = tokens;
      const user = await getUser();
      const text = JSON.stringify(cached ?? '');
      await change('rows', async (all) => {
        const keys = (await keysOf(all)).sort((a, b) => b[2] - a[2]);
        if (session !== tokens.session) {
          return; // the user has logged out in the meantime
        }
        let length = text.length;
        for (const key of keys) {
          const [of, query, at, chars] = key;
          const isObsolete = (of === user && query === queryKey) || at < Date.now() - MAX_AGE_MS;
          length += isObsolete ? 0 : chars;
          if (isObsolete || length > MAX_CHARS) {
            all.delete(key);
          }
        }
        if (cached && text.length < MAX_CHARS) {
          all.put(text, [user, queryKey, cached.at, text.length] satisfies RowsKey);
        }
      });
    },
    clear: (user) => change('rows', (all) => settled(all.delete(IDBKeyRange.bound([user], [user, []])))),
  };
}
