// The writes on this device that are waiting for the server or were rejected. All tabs see the same writes, because
// every change is stored on the device and then announced to this tab and the others.
//
// If the storage fails, the outbox stops being persistent. Changes then apply in memory without waiting for it,
// and new writes stay private to this tab. Every few seconds, `reload` tries to store those changes and to read the
// writes that this tab has missed. claims.ts describes when a write may be sent meanwhile.
import { MAX_LATE_MS } from './attempt.js';
import { claims, type Tokens } from './auth.js';
import type { Database } from './database.js';
import { KalamError } from './errors.js';
import type { SqlResponse } from './messages.js';
import type { Fetch } from './node_fetch.js';
import { hashOf, isReplaced, isServerToken, ownerOf, type Owner } from './owner.js';
import {
  errorOf,
  fromRecord,
  isAttempted,
  isPending,
  readWrite,
  saveWrite,
  toRecord,
  UNKNOWN_USER,
  unpacked,
  type Attempt,
  type Stored,
  type WriteRecord,
} from './queued_write.js';
import type { RecordKey, Records } from './storage.js';
import { stopwatch, unref } from './timers.js';
import { writtenRow, type Writes } from './writes.js';

const RETRY_MS = 5000;
const RELOAD_DEADLINE_MS = 30_000; // a reload may read and write 100 MB

/** Converts the writes of updates to or from the records that tabs exchange. */
const convert = <From, To>(updates: readonly Update<From>[], to: (write: From) => To): Update<To>[] =>
  updates.map((update) => ({ ...update, write: update.write && to(update.write) }));

const superseded = () => new Error('the write was changed or removed meanwhile');

export const keyReused = () =>
  new KalamError('IDEMPOTENCY_KEY_REUSED', 'a different queued write has this idempotency key', { status: 422 });

/** Returns true if two digests for the same key belong to different requests. */
const differ = (a?: number, b?: number) => a !== undefined && b !== undefined && a !== b;

const isInDoubt = (error?: KalamError) => error?.code === 'OUTCOME_UNKNOWN';

const versionOf = (write?: Stored) => String([write?.key, errorOf(write)?.code]);

/** A change to one write in the outbox. If `write` is absent, the write was removed. */
export interface Update<Write = Stored> {
  key: string;
  /** The record key of a removed write, in case this tab has not loaded that write. */
  id?: RecordKey;
  /** The digest of the write that has received `answer`. */
  digest?: number;
  write?: Write;
  answer?: SqlResponse;
  error?: KalamError;
}

interface Caller {
  done(answer: SqlResponse): void;
  fail(error: unknown): void;
  /** Returns the milliseconds since the write was made. */
  age(): number;
  /** The digest of the caller's write. The outbox may hold another tab's write under the same key. */
  digest?: number;
  /** Reports the progress of an upload. */
  fetch?: Fetch;
}

interface ChangeOptions {
  durability?: 'strict';
  /** Makes the change throw if the outbox no longer holds this write. */
  expected?: Stored;
  /** Makes the change throw if it matches a stored write, including one that another tab has not announced yet. */
  conflictsWith?(other: Stored): boolean;
  /** Makes the change throw if it affects a stored write and the storage fails, instead of applying in memory. */
  mustPersist?: boolean;
}

export interface Outbox {
  /** False from a failure of the storage until all changes since then are stored. */
  isPersistent: boolean;
  /** Called if there may be writes to send that no other tab is sending. */
  onWork?: () => void;
  /** The current user. When offline, this is the last user who used the device. */
  user: string | undefined;
  /** True from a logout until `uid` has found a user again. The queue must not request credentials by itself then. */
  isLoggedOut?: boolean;
  /** The token epoch of `user`; see owner.ts. */
  epoch?: number;
  isPresumed?: boolean;
  /** The device's last user, even while the credentials are pending or denied. */
  lastUser?: string;
  /**
   * The id of each email address that has logged in on this device. It serves only to delete data, because an address
   * can pass to another user.
   */
  logins: Map<string | undefined, string>;
  /** Returns the writes of all users, in order. */
  all(): Stored[];
  /** The pending promises of this tab, by the idempotency key of their write. */
  readonly callers: Map<string, Caller>;
  /** The known STREAM tables. Writes to them are never queued: they are sent immediately or fail. */
  streams: readonly string[];
  /** Returns the current user's writes that are waiting for the server. */
  waiting(): Stored[];
  /** Returns the current user's writes that the server has rejected. */
  refused(): Stored[];
  /**
   * Returns the current user according to the credentials. If they are temporarily unavailable, falls back to the
   * device's last user. Otherwise, it rejects.
   */
  uid(): Promise<string>;
  /** Returns the owner of a token, and adopts it. A provider's token takes a request, unless `maxAgeMs` allows the last. */
  verify(token: string, maxAgeMs?: number): Promise<Owner>;
  /** Returns true if a write may be shown to this owner, and sent with the owner's token. */
  owns(owner: Owner, write: Stored): boolean;
  /** Assigns a new write to the current user's account. */
  stamp(write: Stored): Stored;
  /** Assigns the writes that were made under a presumed account to the actual one. */
  restamp(owner: Owner): Promise<void>;
  /** Loads the writes and metadata that earlier pages have stored. */
  load(): Promise<void>;
  /** Stores the updates if possible, and announces them to this tab and the others. */
  change(updates: readonly Update[], options?: ChangeOptions): Promise<void>;
  /** Returns the milliseconds since this tab has made a write, or else since it was opened. */
  ageOf(write: Stored): number;
  /** Returns the earliest time at which any tab can have attempted a write. */
  earliestAttempt(write: Stored): Attempt;
  /** Returns whether a write was stored, exists only in this tab's memory, or was in an unconfirmed transaction. */
  locate(write: Stored): 'stored' | 'private' | 'in doubt';
  /** Runs a task while nothing else changes the outbox in this tab. Only such a task may call the following methods. */
  exclusively<T>(task: () => Promise<T>): Promise<T>;
  /** Runs a transaction on the stored writes. If it rejects, the outbox is no longer persistent. */
  transact<T>(work: (records: Records) => Promise<T>, durability?: 'strict', deadlineMs?: number): Promise<T>;
  /** Stores the changes that exist only in memory, and reads all writes. Rejects like `transact`. */
  reload(deadlineMs?: number): Promise<void>;
  /** Replaces this tab's copy of a write. */
  remember(write: Stored): void;
}

/** Returns the epoch of a token's account, or undefined if a proxy hides it. Reuses a result up to `maxAgeMs`. */
export type EpochLookup = (token: string, maxAgeMs?: number) => Promise<number | undefined>;

/** Creates the outbox. `changed` is called with it after every change. */
export function createOutbox(
  name: string,
  tokens: Tokens,
  database: Database,
  writes: Writes,
  lookUpEpoch: EpochLookup,
  changed: (outbox: Outbox) => void,
): Outbox {
  const known = new Map<string, Stored>();
  const callers = new Map<string, Caller>();
  const unsaved = new Set<string>(); // the keys of the writes that were added, changed or removed only in memory
  const inDoubt = new Set<string>(); // those of them that were part of a transaction with an unknown outcome
  const sinceOpened = stopwatch();
  let hasLoaded = false;
  let last: Promise<unknown> = Promise.resolve();
  let willResume = false;
  let lastAccount: Owner | undefined; // may differ from `lastUser`, because the two are stored separately
  let accountRead: Promise<unknown> | undefined; // resolves when `lastAccount` is loaded
  let verifiedIn: number | undefined; // the session of `tokens` in which the current account was verified
  const presumed = new Map<string, number>(); // the session of each write that this tab made under a presumed account
  const channel = database.isShared && typeof BroadcastChannel === 'function' ? new BroadcastChannel(name) : undefined;
  unref(channel);
  const isWaiting = (write?: Stored) => isPending(write) && outbox.owns(outbox, write!);

  function apply({ key, digest, write, answer, error = errorOf(write) }: Update, isLoaded?: boolean): void {
    const before = known.get(key);
    if (write) {
      known.set(key, write); // an existing write retains its position in the map
    } else {
      known.delete(key);
    }
    const { row } = write ?? before ?? {};
    if (row && isWaiting(write) && !isWaiting(before)) {
      writes.began(row, isLoaded || isAttempted(write!));
    } else if (row && isPending(before) && !isPending(write)) {
      // A watch may show the row even while the current user is unknown. Only its owner's watches get the response.
      writes.ended(row, answer && isWaiting(before) ? writtenRow(answer) : null);
    }
    if (!write) {
      presumed.delete(key);
    }
    const caller = callers.get(key);
    if (caller && (answer || error)) {
      callers.delete(key);
      if (!answer) {
        caller.fail(unpacked(error!));
      } else if (differ(caller.digest, digest)) {
        caller.fail(keyReused());
      } else {
        caller.done(answer);
      }
    }
  }

  function applyAll(updates: readonly Update[]): void {
    updates.forEach((update) => apply(update));
    changed(outbox);
  }

  function announce(updates: readonly Update[]): void {
    channel?.postMessage(convert(updates, toRecord).filter(({ write }) => !write || write.id));
    applyAll(updates);
  }

  /** Announces stored changes. A write that will not be sent again needs no record of its attempt. */
  function announceStored(updates: readonly Update[]): void {
    updates.forEach(({ key, write }) => !isPending(write) && database.removeAttempt(key));
    announce(updates);
  }

  /** Applies changes that could not be stored. A later page must not send a write that has failed or was removed. */
  function announceUnsaved(updates: readonly Update[]): void {
    for (const { key, write, answer } of updates) {
      unsaved.add(key);
      const before = known.get(key);
      if (!answer && !isPending(write) && before && outbox.locate(before) !== 'private') {
        database.writeAttempt(key, { is: 'unrepeatable' }).catch(() => undefined);
      }
    }
    announce(updates);
  }

  /** After a delay, tries the storage again if it has failed, and resumes sending. */
  function resumeLater(): void {
    if (!willResume) {
      willResume = true;
      unref(setTimeout(resume, RETRY_MS));
    }
  }

  /** Stores only the removals. If the storage is full, they free the space that the other changes and attempts need. */
  async function storeRemovals(): Promise<void> {
    const removed = [...unsaved].filter((key) => !known.has(key));
    if (removed.length > 0) {
      await outbox.transact((records) => storeUnsaved(records, removed), 'strict');
      removed.forEach((key) => database.removeAttempt(key));
    }
  }

  async function resume(): Promise<void> {
    if (!outbox.isPersistent) {
      // The first transaction only tests the storage, so that writes do not wait if it still hangs.
      await database
        .change('writes', (records) => records.keys())
        .then(() => outbox.exclusively(() => outbox.reload(RELOAD_DEADLINE_MS).catch(storeRemovals)))
        .catch(() => undefined);
    }
    willResume = false;
    if (!outbox.isPersistent) {
      resumeLater();
    }
    outbox.onWork?.();
  }

  if (channel) {
    channel.onmessage = ({ data }: MessageEvent<Update<WriteRecord>[]>) =>
      outbox.exclusively(async () => {
        // If this tab has a different write with the same key, it still sends that, and the server rejects one of them.
        const related = convert(data, fromRecord).filter(
          ({ key, write, digest = write?.digest }) => !differ(known.get(key)?.digest, digest),
        );
        // Without the stored writes, this tab could send a new write of another tab before its earlier ones.
        applyAll(related.filter(({ key, write }) => hasLoaded || !write || known.has(key)));
        if (outbox.waiting().length > 0) {
          resumeLater(); // the other tab may close before it has sent its writes
        }
      });
  }

  /** Stores updates in one transaction and returns them with their ids, or returns undefined if a condition fails. */
  async function store(records: Records, updates: readonly Update[], { expected, conflictsWith }: ChangeOptions) {
    const loaded = outbox.all();
    if (conflictsWith) {
      const byId = new Map(loaded.map((write) => [write.id, write]));
      const all = await Promise.all((await records.keys()).map((id) => byId.get(id) ?? readWrite(records, id, loaded)));
      if (all.some((write) => conflictsWith(write!))) {
        return undefined;
      }
    }
    const stored: Update[] = [];
    const found = await Promise.all(updates.map(({ id }) => (id ? readWrite(records, id, loaded) : undefined)));
    if (expected && !found.some((write) => versionOf(write) === versionOf(expected))) {
      return undefined;
    }
    for (const [i, update] of updates.entries()) {
      // If the browser has evicted the database, an id may now belong to another write.
      const before = found[i]?.key === update.key ? found[i] : undefined;
      stored.push({ ...update, write: await saveWrite(records, before, update.write) });
    }
    return stored;
  }

  /** Stores the changes that exist only in memory, and returns all stored writes by key. */
  async function storeUnsaved(
    records: Records,
    keys: Iterable<string> = unsaved,
  ): Promise<Map<string, Stored | undefined>> {
    const loaded = outbox.all();
    const found = await Promise.all((await records.keys()).map((id) => readWrite(records, id, loaded)));
    const stored = new Map(found.map((write) => [write!.key, write]));
    for (const key of keys) {
      const before = stored.get(key);
      let write = known.get(key);
      if (write?.delivery.is === 'unsent' && !before && inDoubt.has(key) && database.isShared) {
        write = { ...write, delivery: outbox.earliestAttempt(write) }; // another tab may have sent and removed it
      }
      const isRejectedElsewhere = write && errorOf(before);
      const isRemovedElsewhere = write?.id && !before;
      const isKeyTaken = differ(write?.digest, before?.digest);
      if (!isRejectedElsewhere && !isRemovedElsewhere && !isKeyTaken) {
        stored.set(key, await saveWrite(records, before, write));
      }
    }
    return stored;
  }

  /** Switches to the account that the credentials name. */
  function adoptOwner(owner: Owner): void {
    const before = outbox.waiting();
    const isNewUser = owner.user !== outbox.user;
    outbox.user = outbox.lastUser = owner.user;
    outbox.epoch = owner.epoch;
    outbox.isPresumed = owner.isPresumed;
    lastAccount = owner;
    database.write('account', owner).catch(() => undefined);
    if (isNewUser) {
      database.write('user', owner.user).catch(() => undefined);
    }
    // Watches that were started before a login may show the writes of an erased account with the same name.
    before.forEach((write) => write.row && !isWaiting(write) && writes.ended(write.row, null));
    const revealed = isNewUser ? [] : outbox.waiting().filter((write) => !before.includes(write));
    revealed.forEach(({ row }) => row && writes.began(row, true));
    changed(outbox);
  }

  const outbox: Outbox = {
    isPersistent: true,
    user: undefined,
    callers,
    streams: [],
    logins: new Map(),
    all: () => [...known.values()].sort((a, b) => Number(a.id ?? Infinity) - Number(b.id ?? Infinity)),
    waiting: () => outbox.all().filter(isWaiting),
    refused: () =>
      outbox.all().filter((write) => !isPending(write) && (write.user === UNKNOWN_USER || outbox.owns(outbox, write))),

    async uid() {
      const { session } = tokens;
      try {
        const named = await tokens.identify();
        if (!isServerToken(named)) {
          await accountRead;
          if (session !== tokens.session) {
            return named.sub ?? '';
          }
        }
        const found = ownerOf(named, lastAccount);
        const isSame =
          found.user === outbox.user && found.epoch === outbox.epoch && found.isPresumed === outbox.isPresumed;
        // While a token is replaced, the session continues to show what it has shown.
        const isRenewing = found.isPresumed && verifiedIn === session && found.user === outbox.user;
        if (!isSame && !isRenewing) {
          verifiedIn = undefined;
          adoptOwner(found);
        }
        verifiedIn = found.isPresumed ? verifiedIn : session;
        if (outbox.isLoggedOut && session === tokens.session) {
          outbox.isLoggedOut = false;
          outbox.onWork?.();
        }
      } catch (error) {
        const { retryable } = error as KalamError; // the device is offline, as opposed to logged out
        const mayAssume = retryable && tokens.session === 0;
        if (mayAssume || !retryable) {
          outbox.user = mayAssume ? outbox.lastUser : undefined;
          outbox.epoch = lastAccount?.user === outbox.user ? lastAccount?.epoch : undefined;
          outbox.isPresumed = lastAccount?.isPresumed;
          changed(outbox);
        }
        if (!mayAssume || outbox.user === undefined) {
          throw error;
        }
      }
      return outbox.user!;
    },

    async verify(token, maxAgeMs) {
      const { session } = tokens;
      const named = claims(token);
      if (isServerToken(named)) {
        return ownerOf(named);
      }
      const epoch = await lookUpEpoch(token, maxAgeMs);
      if (epoch === undefined) {
        return ownerOf(named, lastAccount);
      }
      const owner = { user: named.sub ?? '', epoch, claimsHash: hashOf(named) };
      if (
        session === tokens.session &&
        owner.user === (tokens.me ?? '') &&
        hashOf(owner) !== hashOf(lastAccount ?? {})
      ) {
        verifiedIn = session;
        adoptOwner(owner);
      }
      return owner;
    },

    owns: (owner, write) =>
      tokens.isSameUser(write.user, owner.user) &&
      (presumed.get(write.key) === tokens.session || (!owner.isPresumed && !isReplaced(write, owner))),

    stamp(write) {
      if (outbox.isPresumed) {
        presumed.set(write.key, tokens.session);
      }
      return { ...write, epoch: outbox.epoch };
    },

    async restamp(owner) {
      for (const write of owner.isPresumed ? [] : outbox.all()) {
        if (outbox.owns(owner, write) && isReplaced(write, owner)) {
          await outbox.change([{ key: write.key, write: { ...write, epoch: owner.epoch } }], { expected: write });
        }
        presumed.delete(write.key);
      }
    },

    async load() {
      const entries = (['user', 'logins', 'streams'] as const).map(database.read);
      accountRead = database.read('account').then(
        (account) => (lastAccount ??= account as Owner | undefined),
        () => undefined,
      );
      const [user, logins, streams] = await Promise.all(
        [...entries, accountRead, outbox.exclusively(outbox.reload)].map((reading) => reading.catch(() => undefined)),
      );
      outbox.logins = new Map(logins as [string, string][] | undefined);
      outbox.lastUser ??= user as string | undefined;
      outbox.streams = (streams as string[] | undefined) ?? [];
      if (known.size > 0) {
        await outbox.uid();
        changed(outbox);
      }
    },

    change: (changes, { durability, expected, conflictsWith, mustPersist } = {}) =>
      outbox.exclusively(async () => {
        const isRequired =
          mustPersist && changes.some(({ key }) => known.has(key) && outbox.locate(known.get(key)!) !== 'private');
        // A removal does not wait for the unsaved changes, which may not fit into the storage.
        const isRemoval = changes.every(({ key, write }) => !write && known.get(key)?.id);
        if (isRequired && !outbox.isPersistent && !isRemoval) {
          await outbox.reload();
        }
        const updates = changes.map((update) => {
          const id = known.get(update.key)?.id ?? update.id;
          return { ...update, id, write: update.write && { ...update.write, id } };
        });

        function applyInMemory(): void {
          if (expected && versionOf(known.get(expected.key)) !== versionOf(expected)) {
            throw superseded();
          }
          announceUnsaved(updates);
        }

        if (!outbox.isPersistent && !isRequired) {
          return applyInMemory();
        }
        let stored: Update[] | undefined;
        try {
          stored = await outbox.transact((records) => store(records, updates, { expected, conflictsWith }), durability);
        } catch (error) {
          if (isInDoubt(error as KalamError)) {
            updates.forEach(({ key }) => inDoubt.add(key));
          } else if (isRequired) {
            throw error;
          }
          return applyInMemory();
        }
        if (!stored) {
          throw superseded();
        }
        announceStored(stored);
      }),

    ageOf: ({ key }) => (callers.get(key)?.age ?? sinceOpened)(),

    earliestAttempt(write) {
      // Without a time of the server, only the device's clock remains, which is trusted only for a few minutes.
      const isBounded = write.notBefore || (callers.has(write.key) && outbox.ageOf(write) <= MAX_LATE_MS);
      return isBounded
        ? { is: 'attempted', deviceMs: +write.createdAt, serverMs: write.notBefore }
        : { is: 'unrepeatable' };
    },

    locate({ id, key }) {
      if (id) {
        return 'stored';
      }
      return inDoubt.has(key) ? 'in doubt' : 'private';
    },

    exclusively(task) {
      const result = last.then(() => task());
      last = result.catch(() => undefined);
      return result;
    },

    transact: (work, durability, deadlineMs) =>
      database.change('writes', work, durability, deadlineMs).catch((error) => {
        outbox.isPersistent = false;
        changed(outbox);
        resumeLater();
        throw error;
      }),

    async reload(deadlineMs) {
      const stored = await outbox.transact(storeUnsaved, 'strict', deadlineMs).catch((error: KalamError) => {
        unsaved.forEach((key) => isInDoubt(error) && inDoubt.add(key));
        throw error;
      });
      const updateOf = (key: string): Update => ({ key, write: stored.get(key) });
      // If another tab has removed a write whose caller is waiting here, the write remains until its response is known.
      const keys = [...new Set([...known.keys(), ...stored.keys()])].filter(
        (key) => stored.has(key) || !callers.has(key),
      );
      const saved = [...unsaved].filter((key) => stored.has(key));
      hasLoaded = outbox.isPersistent = true;
      unsaved.clear();
      inDoubt.clear();
      keys.forEach((key) => apply(updateOf(key), true));
      announceStored(saved.map(updateOf));
    },

    remember: (write) =>
      known.has(write.key) ? void known.set(write.key, write) : applyAll([{ key: write.key, write }]),
  };
  return outbox;
}
