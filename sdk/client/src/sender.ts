// Sends the writes of the outbox one at a time, in the order in which they were made, across all rows and tabs. Each
// write has an idempotency key or is declared `repeatable`. claims.ts selects the write, and explains why it is applied
// at most once.
//
// An attempt is recorded only if the server has just responded. Otherwise, a write that was made offline would count as
// attempted, and could not be sent a day later.
import { MAX_LATE_MS } from './attempt.js';
import { claims } from './auth.js';
import { ageOf, createClaims, hasExpired, type Claim } from './claims.js';
import { tablesOf } from './classify.js';
import type { Core } from './core.js';
import type { Database } from './database.js';
import { KalamError, notify, outcomeUnknown } from './errors.js';
import { encode, isKeyless, isUnsent, mayHaveRun, pause, post, type PostOptions } from './http.js';
import type { MeResponse, SqlRequest, SqlResponse } from './messages.js';
import type { EpochLookup, Outbox } from './outbox.js';
import { isReplaced } from './owner.js';
import { isPending, packed, returnsRow, type QueuedWrite, type Stored } from './queued_write.js';
import { keysOf } from './rows.js';
import type { Contact, Servers } from './servers.js';
import { stopwatch } from './timers.js';
import type { Turns } from './turns.js';
import { toBody, withValues } from './uploads.js';
import { toParam } from './values/convert.js';
import { rowRequest, rowResult, splitInsert, writtenRow, type RowWrite, type Writes } from './writes.js';

/** The maximum number of waiting writes per user, and of rejected writes that are retained. */
export const MAX_QUEUED = 1000;
const RECENT_MS = 5000; // the age up to which a response replaces a probe, and a write to a STREAM table is sent
const MAX_DELAY_MS = 5000;
const MAX_QUOTA_WAIT_S = 60;
const DATE_PRECISION_MS = 1000; // the header `Date` has whole seconds

export interface SenderOptions {
  /** Called when the server rejects a write permanently. If the write's promise is still pending, it also rejects. */
  onConflict?: (write: QueuedWrite, error: KalamError) => void;
  /** Set to false to reject a write whose quota resets within a minute, instead of delaying it and all later ones. */
  waitForQuota?: boolean;
}

/** The result of one attempt. */
type Outcome =
  /** `rest` is an update with the columns that an insert has omitted. */
  | { is: 'committed'; response: SqlResponse; rest?: Stored }
  /** The table is a STREAM table. With `error`, the write has already failed. */
  | { is: 'stream'; error?: KalamError }
  | { is: 'rejected' | 'not run' | 'unknown'; error: KalamError };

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
  !(retryAfterMs! <= MAX_QUOTA_WAIT_S * 1000) &&
  (code !== 'HTTP_ERROR' || status === 413);

/** Requests a token's account. Unlike a statement, that is always allowed. A proxy's rejection yields undefined. */
const probe = (servers: Servers, token: string) =>
  post<MeResponse>(servers, '/v1/api/auth/me', undefined, {
    token,
    method: 'GET',
    isIdempotent: true,
    isHedged: true,
  }).catch((error: KalamError) =>
    isPermanent(error) || [403, 404, 405].includes(error.status) ? undefined : Promise.reject(error),
  );

export function createEpochLookup(servers: Servers): EpochLookup {
  let last: { token: string; age(): number; epoch: Promise<number | undefined> } | undefined;
  return (token, maxAgeMs = Infinity) => {
    if (last?.token !== token || last.age() > maxAgeMs) {
      const epoch = probe(servers, token).then((me) => me && (me.epoch ?? 0));
      last = { token, age: stopwatch(), epoch };
      epoch.catch(() => (last = undefined));
    }
    return last.epoch;
  };
}

/** Returns a recent response of the server, after a probe if necessary. Rejects if the server is unreachable. */
export async function reach(servers: Servers, token: string): Promise<Contact> {
  const before = servers.contact;
  if (before && before.age() < RECENT_MS && globalThis.navigator?.onLine !== false) {
    return before;
  }
  const age = stopwatch();
  servers.contact = undefined;
  await probe(servers, token);
  return servers.contact ?? { age };
}

/** Returns a copy of `write` with a different row, and the statement that writes this row. */
const withRow = <W extends Stored>(write: W, row: RowWrite, returns = returnsRow(write)): W => ({
  ...write,
  row,
  request: { ...write.request, ...rowRequest(row, returns) },
});

/**
 * Removes a committed write from the outbox, and updates the keys of later queued writes to the same row from the
 * response. This is needed if the server generated the key, or if rows are identified by `_seq`, which every write
 * changes. Also adds `rest` to the queue, if it is set.
 */
async function finish(
  outbox: Outbox,
  { key, id, digest, row }: Stored,
  answer: SqlResponse,
  rest?: Stored,
): Promise<void> {
  const written = row && writtenRow(answer, toParam);
  const follows = ({ row: other }: Stored) =>
    other !== undefined &&
    (other.after === row!.id ||
      ('_seq' in other.keys && other.table === row!.table && other.keys._seq === row!.keys._seq));
  const later = written ? outbox.all().filter((write) => write.key !== key && follows(write)) : [];
  const keys = written && Object.fromEntries(keyColumns(answer).map((name) => [name, written[name]]));
  // A write by `_seq` must return its row, because later ones need the new value.
  const changed = [...later, ...(rest ? [rest] : [])].map((write) =>
    keys && follows(write)
      ? withRow(write, { ...write.row!, keys, after: undefined }, returnsRow(write) || '_seq' in keys)
      : write,
  );
  await outbox.change([{ key, id, digest, answer }, ...changed.map((write) => ({ key: write.key, write }))]);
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
function changesTo(write: Stored, outbox: Outbox, nameOf: Writes['nameOf']): Stored[] {
  const { key, user, row: insert } = write;
  const own = outbox.all().filter((other) => other.user === user && !isReplaced(other, write));
  const waiting = own.filter((other) => other.key !== key && other.row && isPending(other));
  return waiting.filter(({ row }, i) =>
    row!.after
      ? row!.after === insert!.id
      : hasKeyOf(insert, row!, nameOf) && !waiting.slice(0, i).some((other) => hasKeyOf(other.row, row!, nameOf)),
  );
}

/**
 * Marks a write as rejected and retains it for its user. If it is an insert, later changes to the row are merged into
 * it until it is retried, and a later delete discards it. Returns the rejected write.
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
  const refusal = { is: 'refused', error: packed(error) } as const;
  const named = later.find((other) => !other.row!.after);
  const rejected = { ...revised, ...(named && { keyColumns: Object.keys(named.row!.keys) }), delivery: refusal };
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
      { key, id, error: refusal.error, ...(!isRemoved && { write: rejected }) },
      ...dropped.map((other) => ({ key: other.key, error: refusal.error })),
    ],
    { expected: write, durability: 'strict' },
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
  turns: Turns,
  { onConflict, waitForQuota = true }: SenderOptions,
): (skipsBackoff?: boolean) => Promise<void> {
  const { callers } = outbox;
  const { next, markUnsent } = createClaims(outbox, database);
  let isSending = false;
  let isNew = false; // a write was queued since this tab last tried to claim one for sending
  let uncertain: { key: string; error: KalamError } | undefined; // the last write that may have run although it has failed
  let wake = () => {};
  globalThis.addEventListener?.('online', () => wake());

  /** Returns true if a write may be sent to a STREAM table, whose rows are transient and must not be repeated. */
  const isRecent = ({ key }: Stored) => key !== uncertain?.key && (callers.get(key)?.age() ?? Infinity) <= RECENT_MS;

  /** Returns true if a write may be sent at any age. Another page may have discarded one that is `unrepeatable`. */
  const mayRepeat = ({ key, isRepeatable, delivery }: Stored) =>
    isRepeatable && (delivery.is !== 'unrepeatable' || callers.has(key));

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
    const { key, id, digest, request, row, user } = write;
    rememberStream(write);
    const reason =
      key === uncertain?.key
        ? uncertain.error
        : (error ?? new KalamError('DROPPED', 'the queued write to a STREAM table has expired'));
    const sending = !error && isRecent(write) ? run(request, { row, owner: { user } }) : Promise.reject(reason);
    await outbox.change([
      await sending.then(
        (answer) => ({ key, id, digest, answer }),
        (cause) => ({ key, id, error: packed(cause) }),
      ),
    ]);
  }

  /** Posts a statement. A renewed token is not used, because its user could differ. */
  const request = (body: unknown, token: string, options: PostOptions) =>
    post<SqlResponse>(servers, '/v1/api/sql', body, { ...options, token, repeatable: false, isHedged: true });

  /** Builds the body of a write. Any exception, except that of a lookup, would recur, and becomes a rejection. */
  async function build(write: Stored, token: string): Promise<SqlRequest | FormData> {
    let lookupError: unknown;
    const lookUp = (query: SqlRequest) =>
      request(query, token, { isIdempotent: true }).catch((error) => {
        lookupError = error;
        throw error;
      });
    try {
      const body = await toBody(write.request, write, lookUp);
      if (write.row?.fileColumns?.length && !(body instanceof FormData)) {
        encode(body); // a file can be too large for JSON
      }
      return body;
    } catch (cause) {
      if (cause === lookupError) {
        throw cause;
      }
      const code = cause instanceof KalamError ? cause.code : 'INVALID_INPUT';
      throw new KalamError(code, `cannot build the request: ${(cause as Error)?.message}`, { status: 400 });
    }
  }

  /** Sends a write so that it takes effect once. */
  async function sendIdempotent(
    { is, write }: Claim,
    body: SqlRequest | FormData,
    token: string,
    contact: Contact,
  ): Promise<SqlResponse> {
    const isRepeatable = mayRepeat(write);
    const isKeyOptional = isRecent(write);
    const content = body instanceof FormData || isKeyOptional ? body : { ...body, skip_streams: true };
    // A late write always has its key, because only then does the server skip a STREAM table.
    const idempotencyKey = isRepeatable && isKeyOptional ? undefined : write.key;
    const retryAge = () => ageOf(write.delivery, contact.date) + contact.age() + DATE_PRECISION_MS;
    const keyAge = is === 'first' ? stopwatch() : retryAge;
    const options = {
      idempotencyKey,
      isKeyOptional,
      maxWaitS: waitForQuota ? MAX_QUOTA_WAIT_S : 0,
      isIdempotent: isRepeatable,
      fetch: callers.get(write.key)?.fetch,
      ...(!isRepeatable && { keyAge }),
    };
    const response = await request(content, token, options);
    if (response.key_ignored) {
      rememberStream(write);
    }
    return response;
  }

  /** Returns the body of a write, or throws if it must not be sent. */
  async function prepare({ is, write }: Claim, token: string, contact: Contact): Promise<SqlRequest | FormData> {
    // A replay needs only the stored response. If its key is too old, the server returns that, but never runs it.
    if (is === 'retry' && hasExpired(write.delivery, contact.date) && !mayRepeat(write)) {
      throw new KalamError('TIMEOUT', 'the idempotency key has expired', { status: 409 });
    }
    if (write.row?.after) {
      throw new KalamError('NOT_FOUND', 'the write depends on a queued insert that returned no row', { status: 404 });
    }
    await keys?.verify(write.request);
    const body = await build(write, token);
    if (contact.age() > MAX_LATE_MS) {
      throw new KalamError('TIMEOUT', 'the device has slept since the key was checked');
    }
    return body;
  }

  /** Returns the outcome of a failed attempt. `otherwise` applies if the error is not final. */
  function classify(write: Stored, error: KalamError, otherwise: 'not run' | 'unknown'): Outcome {
    const isFinal = isPermanent(error) || (!waitForQuota && error.code === 'QUOTA_EXCEEDED');
    if (isKeyless(error)) {
      return { is: 'stream' };
    }
    if ((error as { key_ignored?: boolean }).key_ignored || (isFinal && isForStream(write))) {
      return { is: 'stream', error };
    }
    return { is: isFinal ? 'rejected' : otherwise, error };
  }

  async function attempt(claim: Claim, token: string, contact: Contact): Promise<Outcome> {
    const { write } = claim;
    let body: SqlRequest | FormData;
    try {
      body = await prepare(claim, token, contact);
    } catch (cause) {
      const error = cause as KalamError;
      return classify(write, claim.is !== 'first' && isPermanent(error) ? outcomeUnknown(error) : error, 'not run');
    }
    try {
      const response = await sendIdempotent(claim, body, token, contact);
      if (response.skipped) {
        return { is: 'stream' };
      }
      await keys?.confirm(write.request);
      return { is: 'committed', response };
    } catch (cause) {
      const error = cause as KalamError;
      return classify(write, error, isUnsent(error) || [401, 429].includes(error.status) ? 'not run' : 'unknown');
    }
  }

  /**
   * Works like `attempt`, but also delivers an insert into which version 0.3.0 has merged updates without a record of
   * their columns. The server names one such column in each rejection, and those columns become a separate update. The
   * keys are derived from the write's, and the server remembers each rejection, so every retry takes the same steps.
   */
  async function attemptMerged(claim: Claim, token: string, contact: Contact): Promise<Outcome> {
    const { write } = claim;
    const { key, user, epoch, createdAt, notBefore, request, row } = write;
    const columns: string[] = [];
    let update: RowWrite | undefined;
    let outcome = await attempt(claim, token, contact);
    while (row?.kind === 'insert' && !write.insertColumns && outcome.is === 'rejected') {
      const { sqlstate, column = '' } = outcome.error;
      if (sqlstate !== '42501' || !(column in row.values) || columns.includes(column)) {
        break;
      }
      columns.push(column);
      const parts = splitInsert(row, columns, returnsRow(write) ? [] : ['id']);
      update = parts[1];
      const insert = withRow(
        { ...write, key: `${key} ${columns.length}` },
        parts[0],
        returnsRow(write) || !!update.after,
      );
      outcome = await attempt({ ...claim, write: insert }, token, contact);
    }
    if (!update || outcome.is !== 'committed') {
      return outcome;
    }

    // The update follows the waiting ones, so it must not overwrite their values.
    const later = changesTo(write, outbox, nameOf).map((other) => other.row!);
    const values = Object.entries(update.values).filter(([name]) => !later.some((other) => name in other.values));
    if (values.length === 0 || later.some(({ kind }) => kind === 'remove')) {
      return outcome;
    }
    const rest: Stored = { key: update.id, user, epoch, createdAt, notBefore, request, delivery: { is: 'unsent' } };
    return { ...outcome, rest: withRow(rest, { ...update, values: Object.fromEntries(values) }, false) };
  }

  /** Sends one write, and records its outcome. Rejects if that is not final. */
  async function send(claim: Claim, token: string, contact: Contact): Promise<void> {
    const { write } = claim;
    const outcome = await attemptMerged(claim, token, contact);
    switch (outcome.is) {
      case 'committed':
        return finish(outbox, write, outcome.response, outcome.rest);
      case 'stream':
        return dequeue(write, outcome.error);
      case 'rejected':
        return claim.is === 'replay'
          ? outbox.change([{ key: write.key, error: packed(outcome.error) }])
          : notify(onConflict, await markRejected(outbox, write, outcome.error, nameOf), outcome.error);
      case 'not run':
        await (claim.is === 'first' && markUnsent(write).catch(() => undefined));
        throw outcome.error;
      case 'unknown':
        uncertain = mayHaveRun(outcome.error) ? { key: write.key, error: outcome.error } : uncertain;
        throw outcome.error;
    }
  }

  /** Tries to send the current user's next write. Rejects if it must be tried again. */
  async function sendNext(): Promise<'sent' | 'wait' | 'idle'> {
    const waiting = () => outbox.all().filter(isPending);
    if (waiting().length === 0 || outbox.isLoggedOut) {
      return 'idle'; // do not request credentials
    }
    const token = await tokens.current();
    if (!waiting().some(({ user }) => tokens.isSameUser(user, claims(token).sub ?? ''))) {
      return 'idle';
    }
    try {
      // A provider's token remains valid if its account is replaced, so an old result does not suffice.
      const owner = await outbox.verify(token, RECENT_MS);
      await outbox.restamp(owner);
      const isOwn = (write: Stored) => outbox.owns(owner, write);
      if (!waiting().some(isOwn)) {
        return 'idle';
      }
      const contact = await reach(servers, token);
      if (turns.running().length > 0) {
        await Promise.all(turns.running());
        return 'sent';
      }
      const claim = await next(isOwn, contact.date);
      if (!('write' in claim)) {
        return claim.is;
      }
      await send(claim, token, contact);
      return 'sent';
    } catch (error) {
      await ((error as KalamError).status === 401 && !outbox.isLoggedOut && tokens.renew(token));
      throw error;
    }
  }

  /** Returns true if no write can be sent before another login, which resumes the queue. */
  function needsLogin({ code }: KalamError): boolean {
    const { user, logins } = outbox;
    const idOf = (name?: string) => logins.get(name) ?? name;
    const mayBeOwn = (write: Stored) => tokens.isSameUser(write.user, user) || idOf(write.user) === idOf(user);
    return code === 'NOT_LOGGED_IN' || (user !== undefined && !outbox.all().filter(isPending).some(mayBeOwn));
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
    let outcome = 'idle';
    for (let delayMs = 250; isNew || outcome !== 'idle';) {
      isNew = false;
      outcome = await sendNext().catch((error: KalamError) => (needsLogin(error) ? 'idle' : 'wait'));
      if (outcome === 'sent') {
        delayMs = 250;
      } else if (outcome === 'wait') {
        await Promise.race([pause(delayMs), new Promise<void>((done) => (wake = done))]);
        delayMs = Math.min(MAX_DELAY_MS, 2 * delayMs);
      }
    }
    isSending = false;
  };
}
