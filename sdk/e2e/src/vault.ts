// The unlocked keys of this device, by user. A browser stores them in IndexedDB and shares them among its tabs. Without
// IndexedDB, they are only in memory. A key is used only while its user is logged in.
import type { KalamError, KeysHost } from '@kalamdb/client';
import { decrypt, encrypt, fromHex, importKey, random, type DataKey } from './cell.js';

/** The plaintext of a slot. `key` is the data key in hexadecimal. */
export interface Bundle {
  version: 1;
  key: string;
}

export interface Unlocked extends DataKey {
  /** The bundle, which is needed to add a slot, encrypted with `deviceKey`. */
  readonly bundle: string;
  readonly deviceKey: DataKey;
  /** True if the server has a different key. This key then still decrypts, but must not encrypt cells. */
  readonly isObsolete?: boolean;
  /** The keys that this device had before a reset. They serve only to recover the values of rejected writes. */
  readonly replaced?: readonly DataKey[];
}

/** Returns the replaced key that has encrypted a cell, if this device had it. */
export const replacedKeyOf = (key: Unlocked | undefined, cell: unknown) =>
  key?.replaced?.find(({ id }) => typeof cell === 'string' && cell.startsWith(`\\x01${id}`));

export async function fromBundle(bundle: Bundle): Promise<Unlocked> {
  const deviceKey = await importKey(random(32));
  const key = await importKey(fromHex(bundle.key));
  return { ...key, deviceKey, bundle: await encrypt(deviceKey, JSON.stringify(bundle)) };
}
export const toBundle = ({ deviceKey, bundle }: Unlocked) => decrypt<Bundle>(deviceKey, bundle);

export interface Vault {
  /** Returns the current user's key, or undefined if it is locked. Never rejects. */
  current(): Promise<Unlocked | undefined>;
  store(user: string, key: Unlocked): Promise<void>;
  /** Deletes a user's key. The default is the current user. */
  clear(user?: string): Promise<void>;
  /** Callbacks that are invoked when this or another tab has stored a key. */
  readonly onUnlock: Set<() => void>;
}

/** The record that names the most recent user. It is a number, so that it cannot be a user's id. */
const LAST_USER = 0;

/** Runs one request in its own transaction. Resolves to undefined if IndexedDB is unavailable. */
async function access<T>(name: string, work: (store: IDBObjectStore) => IDBRequest<T>): Promise<T | undefined> {
  const database = await new Promise<IDBDatabase>((done, fail) => {
    const opening = indexedDB.open(name, 1);
    opening.onupgradeneeded = () => opening.result.createObjectStore('keys');
    opening.onsuccess = () => done(opening.result);
    opening.onerror = fail;
  }).catch(() => undefined);
  return (
    database &&
    new Promise((done, fail) => {
      const transaction = database.transaction('keys', 'readwrite', { durability: 'strict' });
      database.close(); // IndexedDB defers the close until the transaction has ended
      const request = work(transaction.objectStore('keys'));
      transaction.oncomplete = () => done(request.result);
      transaction.onabort = () => fail(transaction.error);
    })
  );
}

export function createVault({ servers, tokens }: KeysHost): Vault {
  const name = `kalamdb keys ${servers.name}`;
  const loaded = new Map<string, Promise<Unlocked | undefined>>();
  const onUnlock = new Set<() => void>();
  let lastUser: string | undefined;

  const channel = typeof indexedDB === 'undefined' ? undefined : new BroadcastChannel(name);
  channel?.addEventListener('message', ({ data: { user, key } }: MessageEvent<{ user: string; key?: Unlocked }>) =>
    adopt(user, key),
  );

  function adopt(user: string, key?: Unlocked): void {
    loaded.set(user, Promise.resolve(key));
    if (key) {
      onUnlock.forEach((callback) => callback());
    }
  }

  /** Records the most recent user, and that user's email address, by which a later page may log out before a login. */
  function putUser(all: IDBObjectStore, user: string): IDBRequest {
    tokens.ids.forEach((id, login) => id === user && login !== id && all.put(id, [login!]));
    return all.put(user, LAST_USER);
  }

  async function remove(user: string): Promise<void> {
    adopt(user);
    channel?.postMessage({ user });
    await access(name, (all) => all.delete(user));
  }

  const storedUser = () => access<string>(name, (all) => all.get(LAST_USER)).catch(() => undefined);

  /** Returns the current user. Like the offline queue, assumes the last user if a page starts offline. */
  async function currentUser(): Promise<string | undefined> {
    const { session } = tokens;
    try {
      const user = await tokens.user();
      if (user !== lastUser) {
        lastUser = user;
        access(name, (all) => putUser(all, user)).catch(() => undefined);
      }
      return user;
    } catch (error) {
      return session === 0 && (error as KalamError).retryable ? storedUser() : undefined;
    }
  }

  return {
    onUnlock,
    async current() {
      const user = await currentUser();
      if (user === undefined) {
        return undefined;
      }
      if (!loaded.has(user)) {
        loaded.set(
          user,
          access<Unlocked>(name, (all) => all.get(user)).catch(() => void loaded.delete(user)),
        );
      }
      return loaded.get(user);
    },
    async store(user, key) {
      lastUser = user;
      adopt(user, key);
      channel?.postMessage({ user, key });
      // If storage is full, the key lasts until the page closes. An error here would lose a new recovery code.
      await access(name, (all) => {
        putUser(all, user);
        return all.put(key, user);
      }).catch(() => undefined);
    },
    async clear(named) {
      const user = named ?? tokens.me ?? lastUser ?? (await currentUser()) ?? (await storedUser());
      if (user === undefined) {
        return;
      }
      await remove(user);
      const id = await access<string | undefined>(name, (all) => all.get([user]));
      if (id !== undefined) {
        await remove(id);
      }
    },
  };
}
