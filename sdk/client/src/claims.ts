// Selects the queued write that a tab sends next, and ensures that no write is applied twice.
//
// The server applies a key at most once, but forgets it after a day. Repeating a write is therefore harmless, also from
// several tabs, if no attempt starts over 23 hours after the first one. The server's clock measures that time. Every
// page that could send the write must learn the time of the first attempt, so it is recorded before that attempt:
//
//     state                                                the first attempt is recorded
//     stored      the storage works                        in the write's record
//     unreadable  it may be stored, and the storage fails  beside the session; if that fails too, the write waits
//     private     it is only in this tab's memory          in memory, and it is stored together with the write
//     removed     by another tab, without notice           nowhere: this tab sends it only to obtain the response
//
// If a write is unreadable or removed, another tab may have made an attempt that this tab cannot read. The earliest time
// of such an attempt then counts as the first one.
//
// A tab claims a stored write for a few seconds. That only avoids redundant requests, so any doubtful claim is ignored.
import { MAX_LATE_MS } from './attempt.js';
import type { Database } from './database.js';
import { newKey } from './http.js';
import type { Outbox } from './outbox.js';
import { isAttempted, isPending, readWrite, toRecord, type Attempt, type Stored } from './queued_write.js';
import type { Records } from './storage.js';
import { stopwatch } from './timers.js';

const CLAIM_MS = 5000;
const KEY_LIFETIME_MS = 23 * 3_600_000; // leaves an hour for delays

export interface Claim {
  /**
   * `first` means that no earlier attempt can have reached the server. With `replay`, the write is no longer stored,
   * and is sent only to obtain its response.
   */
  is: 'first' | 'retry' | 'replay';
  write: Stored<Attempt>;
}

/** A write to send, `wait` if the next write cannot be sent yet, or `idle` if there is none. */
type Next = Claim | { is: 'wait' } | { is: 'idle' };

/** Returns true for the writes of the user whose token is sent. */
type Filter = (write: Stored) => boolean;

export interface Claims {
  /** Claims the user's next write and records its attempt. `date` is the server's time. Rejects if that fails. */
  next(isOwn: Filter, date?: number): Promise<Next>;
  /** Removes the record of a first attempt that has certainly not run, unless another tab has made one too. */
  markUnsent(write: Stored): Promise<void>;
}

/** Returns the milliseconds since a first attempt. Uses the device's clock if a server time is unknown. */
export function ageOf(attempt: Attempt, date?: number): number {
  if (attempt.is === 'unrepeatable') {
    return 2 * KEY_LIFETIME_MS;
  }
  return Math.abs(date && attempt.serverMs ? date - attempt.serverMs : Date.now() - attempt.deviceMs);
}

/** Returns true if the server may have forgotten the key. */
export const hasExpired = (attempt: Attempt, date?: number) => ageOf(attempt, date) >= KEY_LIFETIME_MS;

const attemptAt = (date?: number): Attempt => ({ is: 'attempted', deviceMs: Date.now(), serverMs: date });

export function createClaims(outbox: Outbox, database: Database): Claims {
  const me = newKey();
  let seen: { claimedUntil: number; age(): number } | undefined; // the last claim of another tab

  const isMine = ({ claimedBy = me }: Stored) => claimedBy === me;

  /** Claims a write, and sets its first attempt unless it has one. */
  function claim(write: Stored, attempt: Attempt): Claim {
    const held = database.isShared && { claimedBy: me, claimedUntil: Date.now() + CLAIM_MS };
    return isAttempted(write)
      ? { is: 'retry', write: { ...write, ...held } }
      : { is: 'first', write: { ...write, ...held, delivery: attempt } };
  }

  /** Returns true if another tab holds a claim. However the wall clock moves, a claim lasts at most CLAIM_MS. */
  function isTaken(write: Stored): boolean {
    const { claimedUntil = 0 } = write;
    if (seen?.claimedUntil !== claimedUntil) {
      seen = { claimedUntil, age: stopwatch() };
    }
    const leftMs = claimedUntil - Date.now();
    return !isMine(write) && leftMs > 0 && leftMs <= CLAIM_MS && seen.age() < CLAIM_MS;
  }

  /** Adds the attempt that is recorded beside the session. If that is unreadable, assumes the earliest possible one. */
  function withRecordedAttempt(write: Stored): Stored {
    try {
      const delivery = database.readAttempt(write.key);
      return delivery ? { ...write, delivery } : write;
    } catch {
      return { ...write, delivery: outbox.earliestAttempt(write) };
    }
  }

  /** Claims the user's first stored write. */
  async function claimStored(records: Records, isOwn: Filter, date?: number): Promise<Next> {
    const loaded = outbox.all();
    for (const id of await records.keys()) {
      const stored = (await readWrite(records, id, loaded))!;
      if (isOwn(stored) && isPending(stored)) {
        if (isTaken(stored)) {
          return { is: 'wait' };
        }
        const claimed = claim(withRecordedAttempt(stored), attemptAt(date));
        if (JSON.stringify(claimed.write.delivery) !== JSON.stringify(stored.delivery) || database.isShared) {
          await records.put(id, toRecord(claimed.write));
        }
        return claimed;
      }
    }
    return { is: 'idle' };
  }

  /**
   * Returns the earliest attempt that another tab can have made unnoticed. The device's clock is trusted only for a few
   * minutes. `notBefore` is safe, but it may be days older than a new write, so the later of the two times applies. The
   * server would reject a write whose first attempt seems to precede the creation of its account.
   */
  function unseenAttempt(write: Stored, date?: number): Attempt {
    const unseenMs = outbox.ageOf(write);
    if (unseenMs > MAX_LATE_MS) {
      return outbox.earliestAttempt(write);
    }
    const serverMs = date && Math.min(date, Math.max(date - unseenMs, write.notBefore ?? 0));
    return { is: 'attempted', deviceMs: Date.now() - unseenMs, serverMs };
  }

  /** Claims an unreadable write, and records its attempt beside the session. */
  async function claimUnreadable(known: Stored, date?: number): Promise<Next> {
    const { is, write } = claim(
      withRecordedAttempt(known),
      database.isShared ? unseenAttempt(known, date) : attemptAt(date),
    );
    if (isAttempted(known) && isMine(known)) {
      return { is: 'retry', write }; // this tab has recorded the attempt, whereas another tab could withdraw its record
    }
    if (is === 'first' && hasExpired(write.delivery, date)) {
      return { is: 'wait' }; // only the storage can show that the write was never attempted
    }
    await database.writeAttempt(write.key, write.delivery).catch((error) => {
      if (is === 'first') {
        database.removeAttempt(write.key);
      }
      throw error;
    });
    return { is: database.isShared ? 'retry' : is, write };
  }

  /** Claims a write without the database, which has failed or no longer has the write. */
  async function claimInMemory(known: Stored, date?: number): Promise<Next> {
    if (outbox.isPersistent) {
      return { ...claim(withRecordedAttempt(known), unseenAttempt(known, date)), is: 'replay' };
    }
    return outbox.locate(known) === 'private' ? claim(known, attemptAt(date)) : claimUnreadable(known, date);
  }

  async function next(isOwn: Filter, date?: number): Promise<Next> {
    const idle: Next = { is: 'idle' };
    const first = () => outbox.all().find((write) => isOwn(write) && isPending(write));
    const step = (find: () => Promise<Next>) =>
      outbox.exclusively(async () => {
        const found = await find();
        if ('write' in found) {
          outbox.remember(found.write);
        }
        return found;
      });
    const fromStorage = async () =>
      outbox.isPersistent
        ? outbox.transact((records) => claimStored(records, isOwn, date), 'strict').catch(() => idle)
        : idle;

    async function fromMemory(): Promise<Next> {
      if (outbox.isPersistent && first()) {
        // This tab has missed a change, or the storage has just recovered.
        await outbox.reload().catch(() => undefined);
        const stored = await fromStorage();
        if (stored.is !== 'idle') {
          return stored;
        }
      }
      const write = first();
      return write ? claimInMemory(write, date) : idle;
    }
    // Between the two steps, the outbox applies the messages that have arrived from other tabs.
    const stored = await step(fromStorage);
    return stored.is === 'idle' ? step(fromMemory) : stored;
  }

  const markUnsent = ({ key }: Stored) =>
    outbox.exclusively(async () => {
      const known = outbox.all().find((write) => write.key === key);
      if (!known || !isAttempted(known)) {
        return;
      }
      outbox.remember({ ...known, delivery: { is: 'unsent' } });
      if (!database.isShared) {
        database.removeAttempt(key);
      }
      if (outbox.isPersistent) {
        await outbox.transact(async (records) => {
          const stored = await readWrite(records, known.id!, [known]);
          if (stored?.key === key && isAttempted(stored) && isMine(stored)) {
            await records.put(known.id!, toRecord({ ...stored, delivery: { is: 'unsent' } }));
          }
        });
      }
    });

  return { next, markUnsent };
}
