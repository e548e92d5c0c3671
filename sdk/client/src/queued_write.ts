// A queued write, its states, and the record in which it is stored and announced to other tabs.
//
//     unsent ----> attempted ----> committed, which removes the write
//        ^             |      \--> refused
//        \-------------/           unless it is repeatable, also if its key has expired
//       the attempt has not run
//
// Every version reads the records of all earlier ones, and shares its own with tabs of version 0.2.0 and later, so their
// fields never change. Only this file names the fields of an attempt.
import { KalamError } from './errors.js';
import type { SqlRequest } from './messages.js';
import type { RecordKey, Records } from './storage.js';
import type { NativeFile, StoredFile } from './uploads.js';
import type { RowWrite } from './writes.js';

/** A write that is waiting in the queue, or that the server has rejected. */
export interface QueuedWrite {
  /** The write's idempotency key. */
  readonly key: string;
  /** The user who made the write. */
  readonly user: string;
  readonly request: SqlRequest;
  /** The table and the values, if the request writes a single row. */
  readonly row?: RowWrite;
  /** The files of `queryWithFiles`. */
  readonly files?: Readonly<Record<string, StoredFile | NativeFile>>;
  readonly createdAt: Date;
}

/** What a write's requests may have done on the server. */
export type Delivery = { is: 'unsent' } | Attempt | { is: 'refused'; error: KalamError };

export type Attempt =
  /** The times of the first attempt. That of the server is absent if it was unknown, or version 0.1.0 made it. */
  | { is: 'attempted'; deviceMs: number; serverMs?: number }
  /** The write may have been attempted at an unknown time, or has ended without a record of that. */
  | { is: 'unrepeatable' };

export interface Stored<D extends Delivery = Delivery> extends QueuedWrite {
  delivery: D;
  /** The generated key of the record, which determines the order of the writes. It is absent until it is stored. */
  id?: RecordKey;
  /** The token epoch of the user; see owner.ts. */
  epoch?: number;
  /** A hash of the request, if the application has chosen the key, which another tab could then use too. */
  digest?: number;
  /** True if the application has declared that it is harmless to apply the write again. */
  isRepeatable?: boolean;
  /** The columns that an insert had before updates were merged into it. Versions up to 0.3.0 did not record them. */
  insertColumns?: readonly string[];
  /** The columns by which those updates have identified the row. */
  keyColumns?: readonly string[];
  claimedBy?: string;
  claimedUntil?: number;
  /** The server's time in the last response before the write was made, if its tab had received one. */
  notBefore?: number;
}

/** Returns true for a write of any user that has been neither committed nor rejected. */
export const isPending = (write?: Stored) => write !== undefined && write.delivery.is !== 'refused';

export const isAttempted = (write: Stored): write is Stored<Attempt> =>
  isPending(write) && write.delivery.is !== 'unsent';

export const returnsRow = ({ request }: Stored) => request.sql!.endsWith('RETURNING *');

/** Returns the packed error of a rejected write. */
export const errorOf = (write?: Stored) => (write?.delivery.is === 'refused' ? write.delivery.error : undefined);

/** Converts an error to a plain object, because storage and messages between tabs do not preserve its class. */
export const packed = ({ code, message, ...more }: KalamError) => ({ ...more, code, message }) as KalamError;
export const unpacked = (error: KalamError) => new KalamError(error.code, error.message, error);

// ---- records ----

/** An attempt, in a write's record or beside the session. It is empty if there was none. */
export interface AttemptRecord {
  sentAt?: number;
  serverSentAt?: number;
}

/**
 * Versions 0.2.0 and 0.3.0 stored an unsent write with a placeholder in `sentAt`, and its claim and keys in
 * `unsentState`. If those no longer match, version 0.1.0 may have sent the write, so `sentAt` counts as an attempt.
 */
export type WriteRecord = Omit<Stored, 'delivery'> & AttemptRecord & { error?: KalamError; unsentState?: string };

/** A time at which every version considers a key expired. */
const LONG_AGO_MS = 1;

export const toAttemptRecord = (attempt: Attempt): AttemptRecord =>
  attempt.is === 'attempted'
    ? { sentAt: attempt.deviceMs, serverSentAt: attempt.serverMs }
    : { sentAt: LONG_AGO_MS, serverSentAt: LONG_AGO_MS };

export function fromAttemptRecord({ sentAt, serverSentAt }: AttemptRecord): Attempt | undefined {
  if (sentAt === LONG_AGO_MS) {
    return { is: 'unrepeatable' };
  }
  return sentAt ? { is: 'attempted', deviceMs: sentAt, serverMs: serverSentAt } : undefined;
}

/** Converts a write for the storage and for other tabs. */
export function toRecord({ delivery, ...write }: Stored): WriteRecord {
  switch (delivery.is) {
    case 'unsent':
      return write;
    case 'refused':
      return { ...write, error: delivery.error };
    default:
      return { ...write, ...toAttemptRecord(delivery) };
  }
}

/** Reverses `toRecord`. */
export function fromRecord({ sentAt, serverSentAt, unsentState, error, ...write }: WriteRecord): Stored {
  const isPlaceholder = unsentState === JSON.stringify([write.claimedUntil, write.row?.keys]);
  const attempt = isPlaceholder ? undefined : fromAttemptRecord({ sentAt, serverSentAt });
  const delivery: Delivery = error ? { is: 'refused', error } : (attempt ?? { is: 'unsent' });
  return { ...write, delivery, createdAt: new Date(write.createdAt) }; // the storage may hold the date as a string
}

/** The user of a corrupt write, which is shown to all users because its owner is unknown. */
export const UNKNOWN_USER = '?';

/** Reads a write. If the record is corrupt, returns its copy from `loaded`, or else an empty rejected write. */
export async function readWrite(records: Records, id: RecordKey, loaded: Stored[]): Promise<Stored | undefined> {
  try {
    const record = (await records.get(id)) as WriteRecord | undefined;
    return record && fromRecord({ ...record, id });
  } catch (cause) {
    const error = packed(cause as KalamError);
    if (error.code !== 'CORRUPT') {
      throw cause;
    }
    const empty = { id, key: `corrupt ${id}`, user: UNKNOWN_USER, request: {}, createdAt: new Date(0), error };
    return loaded.find((one) => one.id === id) ?? fromRecord(empty);
  }
}

/**
 * Replaces the record `before` with `write`, and returns the write as it is stored. Either may be absent. A write that
 * another tab has removed is not stored again, and a recorded attempt is retained.
 */
export async function saveWrite(records: Records, before?: Stored, write?: Stored): Promise<Stored | undefined> {
  if (!before) {
    return write && { ...write, id: write.id ?? (await records.add(toRecord(write))) };
  }
  const { id, delivery, claimedBy } = before;
  const after = write && { ...write, id, ...(isAttempted(before) && isPending(write) && { delivery, claimedBy }) };
  await (after ? records.put(id!, toRecord(after)) : records.delete(id!));
  return after;
}
