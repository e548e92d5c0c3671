// The writes on this device that are waiting for the server or were rejected. All tabs see the same writes, because
// every change is stored on the device and then announced to this tab and the others.
import type { Tokens } from './auth.js';
import type { Database } from './database.js';
import { KalamError } from './errors.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import type { QueuedWrite } from './offline.js';
import type { RecordKey, Records } from './storage.js';
import { unref } from './timers.js';
import { writtenRow, type Writes } from './writes.js';

export interface Stored extends QueuedWrite {
  /** The generated key of the record, which determines the order of the writes. */
  id?: RecordKey;
  error?: KalamError;
  claimedBy?: string;
  claimedUntil?: number;
  /** The time of the first attempt that may have reached the server. It is stored before that attempt. */
  sentAt?: number;
}

/** Thrown if a write was removed, or changed by another tab, while this tab was sending it. */
export class Superseded extends Error {}

const versionOf = (write?: Stored) => String([write?.key, write?.error?.code]);

/** A change to one write in the outbox. If `write` is absent, the write was removed. */
export interface Update {
  key: string;
  /** The record key of a removed write, in case this tab has not loaded that write. */
  id?: RecordKey;
  write?: Stored;
  answer?: SqlResponse;
  error?: KalamError;
}

interface Caller {
  done(answer: SqlResponse): void;
  fail(error: unknown): void;
  /** Reports the progress of an upload. */
  fetch?: typeof fetch;
  /** True if the caller has declared that the write needs no idempotency key. */
  isRepeatable?: boolean;
}

export interface Outbox {
  /** The current user. When offline, this is the last user who used the device. */
  user: string | undefined;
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
   * Returns the current user according to the credentials. If they are unavailable, falls back to the device's last
   * user, and rejects if there is none.
   */
  uid(): Promise<string>;
  /** Loads the writes and metadata that earlier pages have stored. */
  load(): Promise<void>;
  /** Stores and announces the updates. Throws `Superseded` instead if the device no longer holds `expected`. */
  change(updates: readonly Update[], durability?: 'strict', expected?: Stored): Promise<void>;
  /** Announces changes that are already stored to this tab and the others. */
  emit(updates: readonly Update[]): void;
}

/** Converts an error to a plain object, because storage and messages between tabs do not preserve its class. */
export const packed = ({ code, message, ...more }: KalamError) => ({ ...more, code, message }) as KalamError;
export const unpacked = (error: KalamError) => new KalamError(error.code, error.message, error);

/**
 * Matches comments and string literals, which are ignored when classifying a statement, and captures quoted names,
 * which are preserved.
 */
const IGNORED = /("(?:[^"]|"")*")|--.*|\/\*[^]*?\*\/|'(?:[^']|'')*'/g;
/** Matches an INSERT, UPDATE or DELETE, and captures its table. */
const WRITES = new RegExp(
  '^\\s*(?:with\\b[^]*?\\b)?(?:insert\\s+into|delete\\s+from|update(?=[^]*\\sset\\b))\\s+' +
    '((?:"(?:[^"]|"")*"|[^\\s("])+)',
  'i',
);

/** Returns the target table of each statement, or '' for a statement that is not a write. */
export const tablesOf = ({ sql = '', statements = [{ sql }] }: SqlRequest) =>
  statements.map((one) => WRITES.exec(one.sql.replace(IGNORED, (_, name?: string) => name ?? ' '))?.[1] ?? '');

/** The user of a corrupt write, which is shown to all users because its owner is unknown. */
export const UNKNOWN_USER = '?';

/**
 * Reads an existing write, whose date the storage may have converted to a string. If the record is corrupt, returns
 * its copy from `loaded`, or else an empty rejected write.
 */
export async function readWrite(records: Records, id: RecordKey, loaded: Stored[] = []): Promise<Stored> {
  const write = (await records.get(id).catch((error: KalamError) => {
    if (error.code !== 'CORRUPT') {
      throw error;
    }
    const empty = { key: `corrupt ${id}`, user: UNKNOWN_USER, request: {}, createdAt: 0, error: packed(error) };
    return loaded.find((one) => one.id === id) ?? empty;
  })) as Stored;
  return { ...write, id, createdAt: new Date(write.createdAt) };
}

/** Creates the outbox. `changed` is called with it after every change. */
export function createOutbox(
  name: string,
  tokens: Tokens,
  database: Database,
  writes: Writes,
  changed: (outbox: Outbox) => void,
): Outbox {
  const known = new Map<string, Stored>();
  const callers = new Map<string, Caller>();
  const channel = database.isShared && typeof BroadcastChannel === 'function' ? new BroadcastChannel(name) : undefined;
  unref(channel);
  const isWaiting = (write?: Stored) => write && !write.error && write.user === outbox.user;

  function apply({ key, write, answer, error = write?.error }: Update): void {
    const before = known.get(key);
    if (write) {
      known.set(key, write); // an existing write retains its position in the map
    } else {
      known.delete(key);
    }
    const { row } = write ?? before ?? {};
    if (row && isWaiting(write) && !isWaiting(before)) {
      writes.began(row);
    } else if (row && isWaiting(before) && !isWaiting(write)) {
      writes.ended(row, answer ? writtenRow(answer) : null);
    }
    changed(outbox);
    const caller = callers.get(key);
    if (caller && (answer || error)) {
      callers.delete(key);
      answer ? caller.done(answer) : caller.fail(unpacked(error!));
    }
  }
  if (channel) {
    channel.onmessage = ({ data }: MessageEvent<Update[]>) => data.forEach(apply);
  }

  const outbox: Outbox = {
    user: undefined,
    callers,
    streams: [],
    all: () => [...known.values()],
    waiting: () => outbox.all().filter(isWaiting),
    refused: () => outbox.all().filter((write) => write.error && [outbox.user, UNKNOWN_USER].includes(write.user)),

    async uid() {
      try {
        const found = await tokens.user();
        if (found !== outbox.user) {
          outbox.user = found;
          database.write('user', found).catch(() => undefined);
          changed(outbox);
        }
      } catch (error) {
        if ((error as KalamError).code === 'NOT_LOGGED_IN') {
          // the user has logged out, as opposed to being offline
          outbox.user = undefined;
          changed(outbox);
        }
        if (outbox.user === undefined || tokens.session > 0) {
          throw error;
        }
      }
      return outbox.user!;
    },

    async load() {
      const found = await database.change('writes', async (all) =>
        Promise.all((await all.keys()).map((id) => readWrite(all, id))),
      );
      found.forEach((write) => known.has(write.key) || known.set(write.key, write));
      outbox.user ??= (await database.read('user')) as string | undefined;
      outbox.streams = ((await database.read('streams')) as string[] | undefined) ?? [];
      if (known.size > 0) {
        await outbox.uid();
        changed(outbox);
      }
    },

    async change(updates, durability, expected) {
      const ids = await database.change(
        'writes',
        async (all) => {
          // A corrupt record is replaced.
          if (
            expected &&
            versionOf((await all.get(expected.id!).catch(() => expected)) as Stored) !== versionOf(expected)
          ) {
            return undefined;
          }
          return Promise.all(
            updates.map(async ({ key, write, id = write?.id ?? known.get(key)?.id }) => {
              if (!id) {
                return write && all.add(write);
              }
              await (write ? all.put(id, write) : all.delete(id));
              return id;
            }),
          );
        },
        durability,
      );
      if (!ids) {
        throw new Superseded();
      }
      outbox.emit(updates.map((one, i) => (one.write ? { ...one, write: { ...one.write, id: ids[i] } } : one)));
    },

    emit(updates) {
      channel?.postMessage(updates);
      updates.forEach(apply);
    },
  };
  return outbox;
}
