// Device storage on top of React Native's AsyncStorage, which can replace only one item atomically.
//
//     kalamdb:session:<key>        a session
//     kalamdb:index:<store>        the JSON of an `Index`
//     kalamdb:chunk:<store>:<n>    a part of a record's JSON
//
// A transaction writes new chunks, commits by replacing the index, and then removes the chunks that it has replaced.
// A crash therefore leaves only unreferenced chunks, which the next start removes. Operations run one at a time, and
// only one process may use the items. A write that hangs therefore blocks all later operations, which it could
// otherwise overwrite. A read that hangs is abandoned.
import { KalamError } from './errors.js';
import { unconfirmed, withDeadline, type DeviceStorage, type RecordKey, type Records } from './storage.js';

/** The methods of `@react-native-async-storage/async-storage` that the client uses. */
export interface AsyncItems {
  getItem(key: string): Promise<string | null>;
  setItem(key: string, value: string): Promise<unknown>;
  removeItem(key: string): Promise<unknown>;
  getAllKeys(): Promise<readonly string[]>;
}

interface Index {
  /** The last number that was used for a key or a chunk. */
  counter: number;
  /** The JSON of each key, with the numbers of its value's chunks. */
  records: [string, number[]][];
}

const SESSION = 'kalamdb:session:';
const INDEX = 'kalamdb:index:';
const CHUNK = 'kalamdb:chunk:';
/** Android can write an item of more than 2 MB, but cannot read it. */
const CHUNK_CHARS = 1 << 18;
/** Android limits all items to 6 MB by default, and the cache must leave space for the queue. */
const MAX_CACHED_CHARS = 1 << 20;
/** The space that a transaction leaves free. A full queue can be sent only if its attempts can be recorded. */
const SPARE_CHARS = 1 << 13;

const chunkName = (store: string, chunk: number) => `${CHUNK}${store}:${chunk}`;
const chunksOf = ({ records }: Index) => records.flatMap(([, chunks]) => chunks);

const read = (items: AsyncItems, name: string) => withDeadline(items.getItem(name));

async function readIndex(items: AsyncItems, store: string): Promise<Index> {
  const text = await read(items, INDEX + store);
  return text ? (JSON.parse(text) as Index) : { counter: 0, records: [] };
}

function parseRecord(chunks: (string | null)[]): unknown {
  try {
    // The remaining chunks could be valid JSON if one is missing from the middle of a string.
    return JSON.parse(chunks.includes(null) ? '' : chunks.join(''));
  } catch {
    throw new KalamError('CORRUPT', 'a record in the storage of this device is corrupt');
  }
}

/** Runs one transaction. No other may be in progress. */
async function transact<T>(items: AsyncItems, store: string, work: (records: Records) => Promise<T>): Promise<T> {
  const before = await readIndex(items, store);
  const records = new Map(before.records);
  const added = new Map<number, string>();
  let { counter } = before;

  async function put(key: RecordKey, value: unknown): Promise<RecordKey> {
    const text = JSON.stringify(value);
    const chunks: number[] = [];
    for (let start = 0, end = 0; start < text.length; start = end) {
      end = start + CHUNK_CHARS;
      end += Number(text.codePointAt(end - 1)! > 0xffff); // UTF-8 cannot store half of a surrogate pair
      added.set(++counter, text.slice(start, end));
      chunks.push(counter);
    }
    records.set(JSON.stringify(key), chunks);
    return key;
  }
  async function get(key: RecordKey): Promise<unknown> {
    const parts = records.get(JSON.stringify(key))?.map((n) => added.get(n) ?? read(items, chunkName(store, n)));
    return parts && parseRecord(await Promise.all(parts));
  }
  const remove = (chunks: number[]) => Promise.allSettled(chunks.map((n) => items.removeItem(chunkName(store, n))));

  // Collect the changes in memory.
  const result = await work({
    keys: async () => [...records.keys()].map((key) => JSON.parse(key) as RecordKey),
    get,
    put,
    add: (value) => put(++counter, value),
    delete: async (key) => records.delete(JSON.stringify(key)),
  });
  if (added.size === 0 && records.size === before.records.length) {
    return result;
  }

  if (added.size > 0) {
    added.set(++counter, ' '.repeat(SPARE_CHARS)); // no record uses this chunk, so it is removed after the commit
  }
  const after: Index = { counter, records: [...records] };
  let mayHaveCommitted = false;
  try {
    for (const [n, text] of added) {
      await items.setItem(chunkName(store, n), text);
    }
    mayHaveCommitted = true;
    await items.setItem(INDEX + store, JSON.stringify(after));
  } catch (error) {
    // A failed write may have taken effect. If the index is unreadable too, the next start removes the unused chunks.
    const index = mayHaveCommitted && (await read(items, INDEX + store).catch(() => Promise.reject(unconfirmed())));
    if (index !== JSON.stringify(after)) {
      await remove([...added.keys()]);
      throw error;
    }
  }

  const used = new Set(chunksOf(after));
  await remove([...chunksOf(before), ...added.keys()].filter((n) => !used.has(n)));
  return result;
}

/** Removes the chunks that a crash has left and any unreadable row cache, and returns the stored sessions. */
async function recover(items: AsyncItems): Promise<Map<string, string | null>> {
  const names = await withDeadline(items.getAllKeys());
  const unused = new Set(names.filter((name) => name.startsWith(CHUNK)));
  const sessions = new Map<string, string | null>();
  for (const name of names) {
    if (name.startsWith(SESSION)) {
      sessions.set(name.slice(SESSION.length), await read(items, name));
    } else if (name.startsWith(INDEX)) {
      const store = name.slice(INDEX.length);
      try {
        chunksOf(await readIndex(items, store)).forEach((n) => unused.delete(chunkName(store, n)));
      } catch (error) {
        if (!store.endsWith(' rows')) {
          throw error; // unlike the row cache, the queue must not be discarded
        }
        await items.removeItem(name);
      }
    }
  }
  await Promise.allSettled([...unused].map((name) => items.removeItem(name)));
  return sessions;
}

function createStorage(items: AsyncItems, sessions: Map<string, string | null>): DeviceStorage {
  const saved = new Map(sessions);
  let last: Promise<unknown> = Promise.resolve();

  /** Saves the sessions that have changed. After a failure, the next operation tries again. */
  async function saveSessions(): Promise<void> {
    for (const [key, value] of sessions) {
      if (value !== saved.get(key)) {
        await (value === null ? items.removeItem(SESSION + key) : items.setItem(SESSION + key, value));
        saved.set(key, value);
      }
    }
  }
  function inOrder<T>(task: () => Promise<T>): Promise<T> {
    const result = last
      .then(saveSessions)
      .catch((error) => console.warn('cannot store the KalamDB session:', error))
      .then(task);
    last = result.catch(() => undefined);
    return result;
  }
  function setItem(key: string, value: string | null): void {
    sessions.set(key, value);
    void inOrder(async () => undefined);
  }

  return {
    getItem: (key) => sessions.get(key) ?? null,
    setItem,
    removeItem: (key) => setItem(key, null),
    flush: () => inOrder(saveSessions),
    openDatabase: (name) => ({
      isShared: false,
      maxCachedChars: MAX_CACHED_CHARS,
      change: (store, work) => inOrder(() => transact(items, `${name} ${store}`, work)),
    }),
  };
}

const opened = new WeakMap<AsyncItems, Promise<DeviceStorage>>();

/**
 * Loads the stored session, and resolves to the `storage` option of a client. Repeated calls return the same storage.
 *
 *     const client = createClient({ url, storage: await openAsyncStorage(AsyncStorage), queue: createQueue() });
 */
export function openAsyncStorage(items: AsyncItems): Promise<DeviceStorage> {
  let opening = opened.get(items);
  if (!opening) {
    opening = recover(items).then((sessions) => createStorage(items, sessions));
    opened.set(items, opening);
    opening.catch(() => opened.delete(items));
  }
  return opening;
}
