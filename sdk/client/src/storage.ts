// The interface through which a client keeps its session, queued writes and cached rows on the device. indexed_db.ts
// implements the records for browsers, and async_storage.ts implements everything for React Native.
import { KalamError } from './errors.js';

/** The `storage` option of a client. The three methods hold the session, and are synchronous as in `localStorage`. */
export interface DeviceStorage {
  getItem(key: string): string | null;
  setItem(key: string, value: string): void;
  removeItem(key: string): void;
  /** Resolves when the items are stored, or rejects. Without it, an item counts as stored when `setItem` returns. */
  flush?(): Promise<void>;
  /** Opens the database for the offline queue and the row cache. Without this method, they use IndexedDB. */
  openDatabase?(name: string): DeviceDatabase;
}

export interface DeviceDatabase {
  /** True if other tabs use the same records, so that the client must coordinate with them. */
  readonly isShared: boolean;
  /** The size limit of the row cache for all users together, in characters of JSON. */
  readonly maxCachedChars: number;
  /**
   * Runs `work` in an atomic, serializable transaction on one store, and resolves to its result after the commit.
   * `work` awaits only the methods of `records`. With `strict`, the commit should also survive a power failure.
   * A rejection means that nothing has changed, unless the error's `code` is `OUTCOME_UNKNOWN`.
   */
  change<T>(store: 'writes' | 'rows', work: (records: Records) => Promise<T>, durability?: 'strict'): Promise<T>;
}

export type RecordKey = number | string | (number | string)[];

/** The records of one store during a transaction. Values may be stored as JSON. */
export interface Records {
  /** Returns all keys. Those that `add` has generated are in ascending order. */
  keys(): Promise<RecordKey[]>;
  /** Returns a value, or undefined if the key does not exist. */
  get(key: RecordKey): Promise<unknown>;
  /** Stores a value under a positive number that exceeds all previously generated keys, and returns that key. */
  add(value: unknown): Promise<RecordKey>;
  put(key: RecordKey, value: unknown): Promise<unknown>;
  delete(key: RecordKey): Promise<unknown>;
}

/** Returns the error of an operation on the storage that may have taken effect, or may still do so. */
export const unconfirmed = () => new KalamError('OUTCOME_UNKNOWN', 'the storage of this device is not responding');

/** Returns the result of an operation on the storage, or rejects with `OUTCOME_UNKNOWN` at the deadline. */
export const withDeadline = <T>(operation: Promise<T>, ms = 5000) =>
  new Promise<T>((done, fail) => {
    const timer = setTimeout(() => fail(unconfirmed()), ms);
    void operation.then(done, fail).then(() => clearTimeout(timer));
  });
