// The contents of the device's database. The store `writes` holds queued writes in order. The store `rows` holds the
// last results of watches, keyed by `RowsKey`, and metadata, keyed by name.
import type { Tokens } from './auth.js';
import { openIndexedDb } from './indexed_db.js';
import type { DeviceDatabase, DeviceStorage, Records } from './storage.js';
import type { CachedRows } from './store.js';

export interface Database extends DeviceDatabase {
  /** Reads a metadata entry: `user` is the last user on this device, and `streams` lists the known STREAM tables. */
  read(entry: 'user' | 'streams'): Promise<unknown>;
  write(entry: 'user' | 'streams', value: unknown): Promise<void>;
}

/** Opens the database of `storage`, or else IndexedDB. Throws a `TypeError` if neither exists. */
export function createDatabase(name: string, storage?: DeviceStorage | null): Database {
  if (!storage?.openDatabase && typeof indexedDB === 'undefined') {
    throw new TypeError('`queue` needs IndexedDB, or the option `storage: await openAsyncStorage(AsyncStorage)`');
  }
  const database = storage?.openDatabase?.(name) ?? openIndexedDb(name);
  return {
    isShared: database.isShared,
    maxCachedChars: database.maxCachedChars,
    change: database.change.bind(database),
    read: (entry) => database.change('rows', (all) => all.get(entry)),
    async write(entry, value) {
      await database.change('rows', (all) => (value === undefined ? all.delete(entry) : all.put(entry, value)));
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

export function createRowCache(
  { change, maxCachedChars }: Database,
  tokens: Pick<Tokens, 'session'>,
  getUser: () => Promise<string>,
): RowCache {
  const keysOf = async (all: Records) => ((await all.keys()) as RowsKey[]).filter(Array.isArray);
  return {
    async load(queryKey) {
      const user = await getUser();
      return change('rows', async (all) => {
        const key = (await keysOf(all)).find(
          ([of, query, at]) => of === user && query === queryKey && at > Date.now() - MAX_AGE_MS,
        );
        return key && (JSON.parse((await all.get(key)) as string) as CachedRows);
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
