// The device's IndexedDB database. The store `writes` holds queued writes in order, and the store `rows` caches the
// last rows of watches.
import type { Tokens } from './auth.js';
import type { Kept } from './store.js';

export const settled = <T>(request: IDBRequest<T>): Promise<T> => new Promise((done, fail) => {
  request.onsuccess = () => done(request.result);
  request.onerror = () => fail(request.error);
});

export interface Database {
  /**
   * Runs `work` in a transaction on one object store, and resolves to its result when the transaction has committed.
   */
  change<T>(
    store: 'writes' | 'rows', work: (all: IDBObjectStore) => Promise<T>, durability?: IDBTransactionDurability,
  ): Promise<T>;
  /** Reads a metadata entry: `user` is the last user on this device, and `streams` lists the known STREAM tables. */
  read(note: 'user' | 'streams'): Promise<unknown>;
  write(note: 'user' | 'streams', value: unknown): Promise<void>;
}

export function createDatabase(name: string): Database {
  // The database is opened for each use, because browsers may close a connection that stays open for long.
  const change: Database['change'] = async (store, work, durability = 'relaxed') => {
    const opening = indexedDB.open(name, 2);
    opening.onupgradeneeded = ({ oldVersion }) => {
      if (oldVersion < 1) {
        opening.result.createObjectStore('writes', { autoIncrement: true });
      }
      opening.result.createObjectStore('rows'); // cached rows are keyed by RowsKey, and metadata by its name
    };
    const database = await settled(opening);
    const transaction = database.transaction(store, 'readwrite', { durability });
    database.close(); // takes effect when the transaction has ended
    const committed = new Promise<void>((done, fail) => {
      transaction.oncomplete = () => done();
      transaction.onabort = () => fail(transaction.error);
    });
    const [result] = await Promise.all([work(transaction.objectStore(store)), committed]);
    return result;
  };
  return {
    change,
    read: (note) => change('rows', (all) => settled(all.get(note))),
    write: async (note, value) => void (await change('rows', (all) => settled(all.put(value, note)))),
  };
}

/**
 * The key of a cached result: the user, the query, the time at which the rows were current, and their length. Eviction
 * can therefore work from the keys alone.
 */
type RowsKey = [string, string, number, number];

/** The size limit of the row cache for all users together, in characters of JSON. */
const MOST = 20 << 20;
const OLDEST_MS = 30 * 86_400_000;

export interface KeptRows {
  load(question: string): Promise<Kept | undefined>;
  save(question: string, kept?: Kept): Promise<void>;
  clear(user: string): Promise<void>;
}

export function createKeptRows(
  { change }: Database, tokens: Pick<Tokens, 'session'>, who: () => Promise<string>): KeptRows {
  const keysOf = async (all: IDBObjectStore) => ((await settled(all.getAllKeys())) as RowsKey[]).filter(Array.isArray);
  return {
    async load(question) {
      const user = await who();
      return change('rows', async (all) => {
        const key = (await keysOf(all)).find(([of, query, at]) =>
          of === user && query === question && at > Date.now() - OLDEST_MS);
        return key && (JSON.parse((await settled(all.get(key))) as string) as Kept);
      });
    },
    async save(question, kept) {
      const { session } = tokens;
      const user = await who();
      const text = JSON.stringify(kept ?? '');
      await change('rows', async (all) => {
        const keys = (await keysOf(all)).sort((a, b) => b[2] - a[2]);
        if (session !== tokens.session) {
          return; // the user has logged out in the meantime
        }
        let length = text.length;
        for (const key of keys) {
          const [of, query, at, letters] = key;
          const isOver = (of === user && query === question) || at < Date.now() - OLDEST_MS;
          length += isOver ? 0 : letters;
          if (isOver || length > MOST) {
            all.delete(key);
          }
        }
        if (kept && text.length < MOST) {
          all.put(text, [user, question, kept.at, text.length] satisfies RowsKey);
        }
      });
    },
    clear: (user) => change('rows', (all) => settled(all.delete(IDBKeyRange.bound([user], [user, []])))),
  };
}
