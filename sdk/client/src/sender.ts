// Sends the writes of the outbox one at a time, in the order in which they were made, across all rows and tabs. Each
// write has an idempotency key or is declared `repeatable`, so sending it twice is harmless. A tab claims the first
// write for a limited time. If that tab closes, the claim expires and another tab continues.
//
// The server forgets a key after one day. A write that may have reached it that long ago is reported instead of sent.
import { claims } from './auth.js';
import type { Core } from './core.js';
import type { Database } from './database.js';
import { KalamError, notify } from './errors.js';
import { isKeyless, isUnsent, mayHaveRun, newKey, pause, post } from './http.js';
import type { SqlResponse } from './messages.js';
import type { QueueOptions } from './offline.js';
import { packed, readWrite, Superseded, tablesOf, type Outbox, type Stored } from './outbox.js';
import { keysOf } from './rows.js';
import type { Records } from './storage.js';
import { toBody, withValues } from './uploads.js';
import { rowRequest, rowResult, writtenRow, type RowWrite, type Writes } from './writes.js';

/** The maximum number of waiting writes per user, and of rejected writes that are retained. */
export const MAX_QUEUED = 1000;
const CLAIM_MS = 5000; // how long a tab's claim on a write lasts; it is safe for two tabs to send the same write
const MAX_DELAY_MS = 5000;
const KEY_LIFETIME_MS = 23 * 3_600_000; // leaves an hour for delays and for changes of the clocks

interface Claim {
  write: Stored;
  token: string;
  /** True if the write is no longer stored, and is sent only to obtain its response. */
  isRemoved?: boolean;
  /** True if this claim has set `write.sentAt`. */
  isFirst?: boolean;
}

/** Returns the columns that identify the row in a response. */
function keyColumns(response: SqlResponse): string[] {
  const result = rowResult(response);
  const keys = result && 'schema' in result ? keysOf(result.schema) : [];
  return keys.length > 0 ? keys : ['_seq'];
}

/**
 * Returns true if the error is a permanent rejection by the server. Errors from a proxy or a captive portal do not
 * count, except for 413 (request too large). Neither does a quota that resets within a minute. A longer wait is
 * reported, because it would delay all later writes.
 */
const isPermanent = ({ status, retryable, code, retryAfterMs }: KalamError) =>
  status >= 400 &&
  status !== 401 &&
  !retryable &&
  !(retryAfterMs! <= 60_000) &&
  (code !== 'HTTP_ERROR' || status === 413);

/** Returns a copy of `write` with a different row, and the statement that writes this row. */
const withRow = (write: Stored, row: RowWrite): Stored => ({
  ...write,
  row,
  request: { ...write.request, ...rowRequest(row, write.request.sql!.endsWith('RETURNING *')) },
});

/**
 * Removes a committed write from the outbox, and updates the keys of later queued writes to the same row from the
 * response. This is needed if the server generated the key, or if rows are identified by `_seq`, which every write
 * changes.
 */
async function finish(outbox: Outbox, { key, id, row }: Stored, answer: SqlResponse): Promise<void> {
  const written = row && writtenRow(answer);
  const follows = ({ row: other }: Stored) =>
    other !== undefined &&
    (other.after === row!.id ||
      ('_seq' in other.keys && other.table === row!.table && other.keys._seq === row!.keys._seq));
  const later = written ? outbox.all().filter((write) => write.key !== key && follows(write)) : [];
  await outbox.change([
    { key, id, answer },
    ...later.map((write) => {
      const keys = Object.fromEntries(keyColumns(answer).map((name) => [name, written![name]]));
      return { key: write.key, write: withRow(write, { ...write.row!, keys, after: undefined }) };
    }),
  ]);
}

/** Returns true if `change` is an update or a delete whose key equals the values of `insert`. */
function hasKeyOf(insert: RowWrite | undefined, change: RowWrite, nameOf: Writes['nameOf']): boolean {
  const text = (value: unknown) => (typeof value === 'string' ? value : JSON.stringify(value));
  const keys = Object.entries(change.keys);
  return (
    insert?.kind === 'insert' &&
    nameOf(insert.table) === nameOf(change.table) &&
    keys.length > 0 &&
    keys.every(([name, value]) => text(insert.values[name]) === text(value))
  );
}

/** Returns the waiting changes to the row that a write inserts, until another write inserts the same key. */
function changesTo({ key, user, row: insert }: Stored, outbox: Outbox, nameOf: Writes['nameOf']): Stored[] {
  const waiting = outbox.all().filter((other) => other.user === user && other.key !== key && other.row && !other.error);
  return waiting.filter(({ row }, i) =>
    row!.after
      ? row!.after === insert!.id
      : hasKeyOf(insert, row!, nameOf) && !waiting.slice(0, i).some((other) => hasKeyOf(other.row, row!, nameOf)),
  );
}

/**
 * Marks a write as rejected and retains it for its user. If it is an insert, later changes to the row are merged into
 * it, and a later delete discards it. Returns the rejected write.
 */
async function markRejected(
  outbox: Outbox,
  write: Stored,
  error: KalamError,
  nameOf: Writes['nameOf'],
): Promise<Stored> {
  const { key, id, row } = write;
  const later = row?.kind === 'insert' ? changesTo(write, outbox, nameOf) : [];
  const revised = later.reduce((all, other) => withRow(all, withValues(all.row!, other.row!)), write);
  const rejected = { ...revised, error: packed(error) };
  // A delete cannot name a generated key that is unknown, so the user must learn that the row may remain.
  const isUnknown = error.code === 'OUTCOME_UNKNOWN';
  const isRemoved = later.some(({ row }) => row!.kind === 'remove' && !(isUnknown && row!.after));
  const before = outbox.refused();
  // If a row with this key may exist, the changes that name the key are still sent.
  const mayExist = error.sqlstate === '23505' || isUnknown;
  const merged = later.filter((other) => other.row!.after || !mayExist);
  const dropped = [...merged, ...(before.length < MAX_QUEUED ? [] : before.slice(0, 1))];
  await outbox.change(
    [
      { key, id, error: rejected.error, ...(!isRemoved && { write: rejected }) },
      ...dropped.map((other) => ({ key: other.key, error: rejected.error })),
    ],
    undefined,
    write,
  );
  return rejected;
}

/**
 * Returns a function that sends all waiting writes. Its promise resolves when none is left, or immediately if sending
 * is already in progress.
 */
export function createSender(
  { servers, tokens, run, keys }: Pick<Core, 'servers' | 'tokens' | 'run' | 'keys'>,
  outbox: Outbox,
  database: Database,
  { nameOf }: Writes,
  onConflict: QueueOptions['onConflict'],
): (skipsBackoff?: boolean) => Promise<void> {
  const { callers } = outbox;
  const me = newKey();
  let isSending = false;
  let isNew = false; // a write was queued since this tab last tried to claim one for sending
  let uncertain: { key: string; error: KalamError } | undefined; // the last write that may have run although it has failed
  let wake = () => {};
  globalThis.addEventListener?.('online', () => wake());

  const claimed = (write: Stored): Stored =>
    database.isShared ? { ...write, claimedBy: me, claimedUntil: Date.now() + CLAIM_MS } : write;

  /**
   * Claims the next write for this tab to send. Returns `busy` if another tab holds the claim, or undefined if there is
   * no write.
   */
  async function claim(): Promise<Claim | 'busy' | undefined> {
    if (callers.size === 0 && !outbox.all().some((write) => !write.error)) {
      return undefined; // nothing to send, so do not request credentials
    }
    const token = await tokens.current();
    const owner = claims(token).sub ?? '';
    const take = async (all: Records, mayArrive: boolean): Promise<Claim | 'busy' | undefined> => {
      for (const id of await all.keys()) {
        const write = await readWrite(all, id, outbox.all());
        if (write.user === owner && !write.error) {
          if (write.claimedBy !== me && write.claimedUntil! > Date.now()) {
            return 'busy';
          }
          const isFirst = mayArrive && !write.sentAt;
          if (isFirst) {
            write.sentAt = Date.now();
          }
          if (isFirst || database.isShared) {
            await all.put(id, claimed(write));
          }
          return { write, token, isFirst };
        }
      }
      // Another tab may have sent one of this tab's writes without announcing the response. Send the write again: its
      // idempotency key makes the server return the stored response.
      const write = outbox.all().find((one) => callers.has(one.key) && one.user === owner && !one.error);
      return write && { write: { sentAt: write.createdAt.getTime(), ...write }, token, isRemoved: true };
    };
    // If the storage is too full to record the time, the queue must still drain.
    return database
      .change('writes', (all) => take(all, globalThis.navigator?.onLine !== false), 'strict')
      .catch(() => database.change('writes', (all) => take(all, false)));
  }

  /** Removes `sentAt` after a first attempt that has certainly not run, unless another tab has made one too. */
  const markUnsent = ({ id }: Stored) =>
    database.change('writes', async (all) => {
      const stored = (await all.get(id!)) as Stored | undefined;
      if (stored && (stored.claimedBy ?? me) === me) {
        await all.put(id!, { ...stored, sentAt: undefined });
      }
    });

  /** Throws `OUTCOME_UNKNOWN` if the server may have applied the write, and then forgotten its key. */
  async function checkKey({ key, sentAt }: Stored, token: string): Promise<void> {
    if (!sentAt || Date.now() - sentAt < KEY_LIFETIME_MS || callers.get(key)?.isRepeatable) {
      return;
    }
    // Wait until the server is reachable, or else each later write would be attempted and expire in turn.
    await post(servers, '/v1/api/sql', { sql: 'SELECT 1' }, { token }).catch(
      (error) => isPermanent(error) || Promise.reject(error),
    );
    throw new KalamError('OUTCOME_UNKNOWN', 'the write may have been applied, and its idempotency key has expired', {
      status: 409,
      hint: 'Check the data, and then retry or discard the write.',
    });
  }

  /** Returns true if a write may be sent to a STREAM table, whose rows are transient and must not be repeated. */
  const isRecent = ({ key, createdAt }: Stored) =>
    callers.has(key) && key !== uncertain?.key && Date.now() - createdAt.getTime() <= CLAIM_MS;

  /** Records the request's table as a stream. If it has several tables, some of them may be ordinary ones. */
  function rememberStream({ request }: Stored): void {
    const [table, ...others] = new Set(tablesOf(request));
    if (table && others.length === 0 && !outbox.streams.includes(table)) {
      outbox.streams = [...outbox.streams, table];
      database.write('streams', outbox.streams).catch(() => undefined);
    }
  }

  const isForStream = ({ request }: Stored) => tablesOf(request).some((table) => outbox.streams.includes(table));

  /**
   * Removes a write to a STREAM table from the queue. Reports `error` if the write has already failed, and otherwise
   * sends it if it is recent.
   */
  async function dequeue(write: Stored, error?: KalamError): Promise<void> {
    const { key, id, request, row } = write;
    rememberStream(write);
    await database.change('writes', (all) => all.delete(id!));
    const reason =
      key === uncertain?.key
        ? uncertain.error
        : (error ?? new KalamError('DROPPED', 'the queued write to a STREAM table has expired'));
    const sending = !error && isRecent(write) ? run(request, { row }) : Promise.reject(reason);
    outbox.emit([
      await sending.then(
        (answer) => ({ key, answer }),
        (cause) => ({ key, error: packed(cause) }),
      ),
    ]);
  }

  /** Sends a write so that it takes effect once. A renewed token is not used, because its user could differ. */
  async function sendIdempotent(write: Stored, token: string): Promise<SqlResponse> {
    const request: Core['request'] = (path, body, more) =>
      post(servers, path, body, { ...more, token, repeatable: false });
    const body = await toBody(write.request, write, (lookup) => request('/v1/api/sql', lookup, { isIdempotent: true }));
    const { fetch, isRepeatable } = callers.get(write.key) ?? {};
    const isKeyOptional = isRecent(write);
    const content = body instanceof FormData || isKeyOptional ? body : { ...body, skip_streams: true };
    // A late write always has its key, because only then does the server skip a STREAM table.
    const idempotencyKey = isRepeatable && isKeyOptional ? undefined : write.key;
    const options = { idempotencyKey, isKeyOptional, isIdempotent: isRepeatable, fetch };
    const response = await request<SqlResponse>('/v1/api/sql', content, options);
    if (response.key_ignored) {
      rememberStream(write);
    }
    return response;
  }

  /** Sends one write. Returns true if the outcome is final. Otherwise returns false or throws, and must be retried. */
  async function send({ write, token, isRemoved, isFirst }: Claim): Promise<boolean> {
    let hasResponse = false;
    try {
      if (write.row?.after) {
        throw new KalamError('NOT_FOUND', 'the write depends on a queued insert that returned no row', { status: 404 });
      }
      await checkKey(write, token);
      await keys?.verify(write.request);
      const response = await sendIdempotent(write, token);
      hasResponse = true;
      if (response.skipped) {
        await dequeue(write);
        return true;
      }
      await keys?.confirm(write.request);
      await finish(outbox, write, response);
    } catch (cause) {
      if (cause instanceof Superseded && !isRemoved) {
        return false;
      }
      const error =
        cause instanceof Superseded
          ? new KalamError('DISCARDED', 'another tab has removed the write', { status: 409 })
          : (cause as KalamError);
      if (isKeyless(error)) {
        await dequeue(write);
      } else if ((error as { key_ignored?: boolean }).key_ignored || (isPermanent(error) && isForStream(write))) {
        await dequeue(write, error);
      } else if (isPermanent(error) && isRemoved) {
        outbox.emit([{ key: write.key, error: packed(error) }]);
      } else if (isPermanent(error)) {
        notify(onConflict, await markRejected(outbox, write, error, nameOf), error);
      } else {
        uncertain = mayHaveRun(error) ? { key: write.key, error } : uncertain;
        if (isFirst && !hasResponse && (isUnsent(error) || [401, 429].includes(error.status))) {
          await markUnsent(write).catch(() => undefined);
        }
        await (error.status === 401 && tokens.renew(token));
        return false;
      }
    }
    return true;
  }

  return async (skipsBackoff) => {
    if (skipsBackoff) {
      wake();
    }
    isNew = true;
    if (isSending) {
      return;
    }
    isSending = true;
    let next: Awaited<ReturnType<typeof claim>>;
    for (let delayMs = 250; isNew || next; ) {
      isNew = false;
      next = await claim().catch(() => 'busy' as const); // without credentials nothing can be sent, so retry later
      if (typeof next === 'object' && (await send(next).catch(() => false))) {
        delayMs = 250;
      } else if (next) {
        await Promise.race([pause(delayMs), new Promise<void>((done) => (wake = done))]);
        delayMs = Math.min(MAX_DELAY_MS, 2 * delayMs);
      }
    }
    isSending = false;
  };
}
