// The device database of a browser. Each store is an IndexedDB object store, which all tabs share.
import type { DeviceDatabase, RecordKey, Records } from './storage.js';

export const settled = <T>(request: IDBRequest<T>): Promise<T> =>
  new Promise((done, fail) => {
    request.onsuccess = () => done(request.result);
    request.onerror = () => fail(request.error);
  });

const recordsOf = (store: IDBObjectStore): Records => ({
  keys: () => settled(store.getAllKeys()) as Promise<RecordKey[]>,
  get: (key) => settled(store.get(key)),
  add: (value) => settled(store.add(value)) as Promise<RecordKey>,
  put: (key, value) => settled(store.put(value, key)),
  delete: (key) => settled(store.delete(key)),
});

export const openIndexedDb = (name: string): DeviceDatabase => ({
  isShared: true,
  maxCachedChars: 20 << 20,
  async change(store, work, durability) {
    // The database is opened for each use, because browsers may close a connection that stays open for long.
    const opening = indexedDB.open(name, 2);
    opening.onupgradeneeded = ({ oldVersion }) => {
      if (oldVersion < 1) {
        opening.result.createObjectStore('writes', { autoIncrement: true });
      }
      opening.result.createObjectStore('rows');
    };
    const database = await settled(opening);
    const transaction = database.transaction(store, 'readwrite', { durability: durability ?? 'relaxed' });
    database.close(); // IndexedDB defers the close until the transaction has ended

    const committed = new Promise<void>((done, fail) => {
      transaction.oncomplete = () => done();
      transaction.onabort = () => fail(transaction.error);
    });
    const working = work(recordsOf(transaction.objectStore(store)));
    working.catch(() => transaction.abort()).catch(() => undefined); // a failed request may already have aborted it
    const [result] = await Promise.all([working, committed]);
    return result;
  },
});
