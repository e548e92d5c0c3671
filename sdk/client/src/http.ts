// HTTP requests: JSON encoding, retries, failover between servers, and conversion of errors.
import { runAttempt, type Attempt } from './attempt.js';
import { aborted, KalamError, outcomeUnknown } from './errors.js';
import { parseJson, parseRows } from './json.js';
import type { ErrorResponse, LoginResponse, SqlFailure, SqlRequest, SqlResponse, SqlStatement } from './messages.js';
import { fetchText, type Fetch, type ResponseHeaders, type TextResponse } from './node_fetch.js';
import type { Servers } from './servers.js';
import { stopwatch } from './timers.js';
import type { NativeFile } from './uploads.js';
import { PENDING, TO_PARAM } from './values/columns.js';
import { formatTemporal, temporalClassOf } from './values/temporal.js';
import type { RowWrite } from './writes.js';

/** Options of every method that sends a request to the server. */
export interface RequestOptions {
  /** Aborts the request, which also cancels it on the server. The call rejects with the code `ABORTED`. */
  signal?: AbortSignal;
  /** A unique key for a write, in Latin-1. The server applies a write only once, however often it receives the key. */
  idempotencyKey?: string;
  /**
   * Declares that it is harmless to apply a write again, even after later writes. It is then retried without an
   * idempotency key, for which the server would store a response.
   */
  repeatable?: boolean;
  /**
   * In a cluster, allows a stale read that may miss writes from up to this many milliseconds ago, so that the server
   * need not contact the leader.
   */
  maxStalenessMs?: number;
  /** The reason for a write, in at most 500 bytes. `system.changes` shows it for commits that have history. */
  reason?: string;
  /** The single row that the statement writes. With an offline queue, watches show it optimistically. @internal */
  row?: RowWrite;
  /** True for a function call, which is treated as a write. @internal */
  isCall?: boolean;
  /**
   * The user of all requests that share this object. The first one sets `user` if it is absent. A request fails with
   * `DISCARDED` instead of being sent as another user. @internal
   */
  owner?: { user?: string };
  /** The files that the statement uploads. @internal */
  files?: Readonly<Record<string, Blob | Uint8Array | NativeFile>>;
  /** Replaces the global fetch(). @internal */
  fetch?: Fetch;
}

/** Returns a random idempotency key. crypto.randomUUID is not used because pages without HTTPS lack it. */
export const newKey = () => [1, 2, 3].map(() => Math.random().toString(36).slice(2)).join('');

/** Throws if a key cannot be sent in a header. The error of fetch() would look like a network failure. */
export function checkKey(key = ''): void {
  if (/[^ -~\x80-\xff]/.test(key)) {
    throw new KalamError('INVALID_INPUT', 'an idempotency key must be printable Latin-1', { status: 400 });
  }
}

export interface PostOptions extends RequestOptions {
  token?: string;
  /** Is called before each attempt and each copy. If it returns true, the request fails with `ABORTED` instead. */
  isObsolete?(): boolean;
  /** Replaces POST for a request without a body. */
  method?: 'GET';
  /**
   * Lets an SQL request that may already have run be retried as `read_only`, so that the server runs it only if it
   * cannot write. `after` receives the error of the last attempt that could have written. @internal
   */
  readRetry?: { after?: KalamError };
  /** Lets an SQL request for a STREAM table run without its key, unless it may already have run. @internal */
  isKeyOptional?: boolean;
  /** Returns the milliseconds since the idempotency key may first have been sent. @internal */
  keyAge?(): number;
  /** Makes the key remember a final error. A quota that resets within this many seconds is not final. @internal */
  maxWaitS?: number;
  /** Allows a copy of a request that seems lost, even if it is not `repeatable`. @internal */
  isIdempotent?: boolean;
  /** Sends such copies even if no load balancer can have lost the request. @internal */
  isHedged?: boolean;
  /** The time for which the server may delay its response on purpose. It extends the deadline. @internal */
  waitMs?: number;
  /** True if `fetch` uses the WebSocket, which detects a silent server by itself. @internal */
  usesSocket?: boolean;
}

const QUERY = /^\s*(select|with)\b[^;]*;?\s*$/i;
/** The routes by a field that their successful responses always have. */
const ROUTES = {
  results: /\/api\/sql/,
  user: /\/api\/auth\/(login|refresh|anonymous|confirm|reset|password|me\b)/,
  message: /\/api\/auth\/(logout|signup|recover|email|delete)/,
  data: /\/api\/auth\/metadata/,
  messages: /\/api\/topics\/consume/,
  success: /\/api\/topics\/n?ack/,
  lost: /\/api\/topics\/renew/,
};
const RETRIES = 3;
const MAX_WAIT_MS = 30_000;
const UNKNOWN_FORM_BYTES = 10 << 20; // assumed in React Native, where a form does not list its parts

/** Returns true for the statuses 502 to 504, which mean that the server or a proxy is temporarily unavailable. */
const isGatewayError = (status: number) => status > 501 && status < 505;

/** Returns true if the server is unreachable or unavailable, so that another server may be able to respond. */
export const isUnavailable = ({ retryable, status }: KalamError): boolean =>
  retryable && (status === 0 || isGatewayError(status));

/** Returns true if the server itself has rejected the credentials. A proxy's page can also have the status 401. */
export const isUnauthorized = ({ status, code }: KalamError): boolean => status === 401 && code !== 'HTTP_ERROR';

/** Resolves after `ms` milliseconds, or rejects when the signal is aborted. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((done, fail) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', end);
      return signal?.aborted ? fail(aborted(signal)) : done();
    };
    const timer = setTimeout(end, ms);
    signal?.addEventListener('abort', end);
  });
}

/**
 * Returns true for objects such as a `Map` or a `Promise`, which JSON.stringify writes as `{}` regardless of their
 * content.
 */
function isOpaque(part: unknown): boolean {
  const prototype = typeof part === 'object' && part && Object.getPrototypeOf(part);
  return prototype && Object.getPrototypeOf(prototype) && !Array.isArray(part) && !Object.keys(part!).length;
}

/** Returns true for a long array or typed array that has only finite numbers, and no holes. */
const isLongNumberList = (list: any): list is number[] =>
  list?.length > 32 && list.findIndex?.((n: unknown) => !Number.isFinite(n)) < 0;

/**
 * Encodes a value as JSON for the server: a bigint or a Temporal value becomes a string, and a typed array becomes an
 * array of numbers. Throws `INVALID_INPUT` for values that JSON.stringify would omit or turn into null, because that
 * would silently clear a column.
 */
export function encode(value: unknown): string {
  // A long list of numbers is written separately, because a call of the replacer for each element is slow.
  const lists: string[] = [];
  let marker = '';
  const text = JSON.stringify(value, function (this: Record<string, unknown>, name: string, part: unknown) {
    const raw = this[name]; // the original value; `part` is the result of its toJSON()
    if (isLongNumberList(raw)) {
      lists.push(`[${raw.join()}]`);
      return (marker ||= newKey());
    }
    if (typeof raw === 'bigint') {
      return String(raw);
    }
    if (ArrayBuffer.isView(raw) && 'length' in raw) {
      return [...(raw as Uint8Array)];
    }
    if (Array.isArray(this) && TO_PARAM in Object(raw)) {
      return (raw as { [TO_PARAM](): unknown })[TO_PARAM](); // a parameter, or an element of one
    }
    const temporalClass = temporalClassOf(raw);
    if (temporalClass) {
      const iso = formatTemporal(raw);
      if (!iso) {
        throw new KalamError('INVALID_INPUT', `Temporal.${temporalClass} has no SQL type; use toPlainDate()`);
      }
      return iso;
    }
    const isNumber = typeof raw === 'number' || raw instanceof Date;
    if (typeof raw === 'function' || typeof raw === 'symbol' || (isNumber && !isFinite(+raw)) || isOpaque(part)) {
      throw new KalamError('INVALID_INPUT', `not a JSON value: ${String(raw).slice(0, 50)}`);
    }
    return name === '$pending' && PENDING in this ? undefined : part;
  });
  return marker ? text.replaceAll(`"${marker}"`, () => lists.shift()!) : text;
}

/**
 * Prepares the values of `$1`, `$2` and so on for `encode`. Promises are awaited. Files and bytes get the JSON form of
 * a Node.js Buffer, which the server reads as BYTES and rejects for columns of other types.
 */
export const toParams = (params: readonly unknown[]): Promise<unknown[]> =>
  Promise.all(
    params.map(async (raw, i) => {
      const value = await raw;
      if (value === undefined) {
        throw new KalamError('INVALID_INPUT', `parameter $${i + 1} is undefined; use null for NULL`);
      }
      // React Native's Blob can neither be created from bytes nor return them.
      const binary = value instanceof Blob ? await new Response(value).arrayBuffer() : value;
      const view = binary instanceof ArrayBuffer ? new Uint8Array(binary) : binary;
      if (view instanceof DataView || view instanceof Uint8Array) {
        return { type: 'Buffer', data: new Uint8Array(view.buffer, view.byteOffset, view.byteLength).slice() };
      }
      // NaN and the infinities are sent as strings, which is how the server writes them.
      return typeof value === 'number' && !isFinite(value) ? String(value) : value;
    }),
  );

/** Returns a copy of the request in which the parameters of all statements are ready for `encode`. */
export const withParams = async ({ params, statements, ...more }: SqlRequest): Promise<SqlRequest> => ({
  ...more,
  params: params && (await toParams(params)),
  statements: statements && ((await Promise.all(statements.map(withParams))) as SqlStatement[]),
});

/** Returns true if a write was rejected because its table is a STREAM, which does not accept idempotency keys. */
export const isKeyless = (error: KalamError): boolean => !!(error as Partial<SqlFailure['error']>).key_unsupported;

/**
 * Returns true if no connection was established, so the request cannot have run. Node reports this, but browsers do
 * not. An established connection can also fail with EHOSTUNREACH or ENETUNREACH, in a read or a write.
 */
export function isUnsent({ cause }: KalamError): boolean {
  const { code = '', syscall = '' } = (cause as { cause?: { code?: string; syscall?: string } })?.cause ?? {};
  return /CONNREFUSED|NOTFOUND|UNREACH|CONNECT_TIMEOUT/.test(code) && !/read|write/.test(syscall);
}

/** Returns true if a failed request may nevertheless have run. */
export const mayHaveRun = (error: KalamError): boolean =>
  (isUnavailable(error) && !isUnsent(error)) || (error.code === 'HTTP_ERROR' && error.status >= 500);

type Content = FormData | string | undefined;

const toContent = (body: unknown): Content => (body instanceof FormData ? body : encode(body));

function sizeOf(content: Content): number {
  if (typeof content !== 'object') {
    return content?.length ?? 0;
  }
  let bytes = 'forEach' in (content as object) ? 0 : UNKNOWN_FORM_BYTES;
  content.forEach?.((part) => (bytes += typeof part === 'string' ? part.length : part.size));
  return bytes;
}

/** Returns which copies of a request are safe. A replaced `fetch` has effects of its own, such as progress reports. */
function copiesOf({
  fetch,
  idempotencyKey,
  repeatable,
  isIdempotent,
  readRetry,
}: PostOptions): Attempt<unknown>['copies'] {
  if (fetch) {
    return 'none';
  }
  if (idempotencyKey || repeatable || isIdempotent) {
    return 'equal';
  }
  return readRetry ? 'read_only' : 'none';
}

/**
 * Posts JSON or a form, and returns the parsed JSON response. Every failure is a `KalamError`. If a server is
 * unreachable or unavailable, the client switches to the next one, and retries the request if that is safe.
 */
export async function post<T>(servers: Servers, path: string, body: unknown, options: PostOptions = {}): Promise<T> {
  checkKey(options.idempotencyKey);
  const { readRetry } = options;
  const isKeyOptional = options.isKeyOptional && options.idempotencyKey && !(body instanceof FormData);
  const copies = copiesOf(options);
  // A query is sent again as `read_only` without delay, although it could call a function that writes.
  const isQuery = readRetry && QUERY.test((body as SqlRequest).sql ?? '');
  const isSafe = options.repeatable || options.idempotencyKey || options.isIdempotent || isQuery;
  const keyAgeS = () => options.idempotencyKey && Math.floor((options.keyAge?.() ?? 0) / 1000);
  const maxWait = options.idempotencyKey && options.maxWaitS !== undefined ? `&max_wait_s=${options.maxWaitS}` : '';
  let uncertain: KalamError | undefined;
  for (let repeat = 0; ; repeat++) {
    const flags = readRetry?.after ? { read_only: true } : isKeyOptional && !uncertain && { key_optional: true };
    const content = flags ? { ...(body as SqlRequest), ...flags } : body;
    const { url, others, prefix } = servers;
    const isRouted = path === '/v1/api/sql';
    // A unique URL bypasses every cache. The queue would take the `Date` of a cached response for the server's time.
    const unique = options.method ? `&_=${newKey()}` : '';
    const onSuccess = (headers: ResponseHeaders) => isRouted && servers.learn(prefix, headers);
    const original = toContent(content);
    const sendOnce = (signal?: AbortSignal, isCopy?: boolean, onHeaders?: () => void) => {
      const sent = isCopy
        ? toContent(copies === 'read_only' ? { ...(body as SqlRequest), read_only: true } : body)
        : original;
      const added = maxWait + (keyAgeS() ? `&key_age_s=${keyAgeS()}` : unique);
      const query = added ? (servers.query || '?') + added : servers.query;
      const target = url + (isRouted ? prefix : '') + path + query;
      return send<T>(servers, target, sent, { ...options, signal }, { onHeaders, onSuccess });
    };
    try {
      const { signal, waitMs, isHedged } = options;
      const isUnsafe = !isSafe && !readRetry?.after;
      const attempt = { bytes: sizeOf(original), waitMs, signal, copies, isHedged, isUnsafe, send: sendOnce };
      return await (options.usesSocket ? sendOnce(signal) : runAttempt(servers, url, attempt));
    } catch (cause) {
      const error = cause as KalamError;
      if (isKeyOptional && uncertain && isKeyless(error)) {
        throw uncertain;
      }
      if (error.sqlstate === '25006' && error.status === 400 && keyAgeS()) {
        throw outcomeUnknown(error); // the server has made the retry read-only, because a restore may have lost its key
      }
      uncertain ??= mayHaveRun(error) ? error : undefined;
      const { retryable, retryAfterMs = 250 * 2 ** repeat * (1 + Math.random()) } = error;
      const hasNext = isUnavailable(error) && repeat < others;
      // After a serialization failure the whole transaction must restart, so its statement is not retried.
      const isLost = error.sqlstate === '40001' && (body as SqlRequest | undefined)?.transaction_id;
      const may = options.repeatable ?? (options.idempotencyKey || (hasNext && isUnsent(error)));
      if (isUnavailable(error)) {
        servers.leave(url);
      }
      const isLast = repeat === RETRIES + others || (!hasNext && retryAfterMs > MAX_WAIT_MS);
      // After a 401, the caller decides whether to retry with another token.
      if (!retryable || error.status === 401 || !(may || readRetry) || isLost || isLast) {
        throw error;
      }
      if (readRetry && !may) {
        readRetry.after ??= error;
      }
      await pause(hasNext ? 0 : retryAfterMs, options.signal);
    }
  }
}

async function send<T>(
  servers: Servers,
  url: string,
  content: Content,
  options: PostOptions,
  { onHeaders, onSuccess }: { onHeaders?(): void; onSuccess(headers: ResponseHeaders): void },
): Promise<T> {
  const { signal, token, idempotencyKey, method = 'POST', fetch = fetchText } = options;
  if (options.isObsolete?.()) {
    throw new KalamError('ABORTED', 'the request is obsolete');
  }
  const isForm = content instanceof FormData;
  const headers = {
    ...(!isForm && { 'content-type': 'application/json' }),
    ...(token && { authorization: `Bearer ${token}` }),
    ...(idempotencyKey && { 'idempotency-key': idempotencyKey }),
  };
  const age = stopwatch();
  let response: TextResponse;
  let text: string;
  try {
    response = await fetch(url, { method, headers, body: content, signal });
    onHeaders?.();
    text = await response.text();
  } catch (cause) {
    if (signal?.aborted) {
      throw aborted(signal);
    }
    // Node's message is only "fetch failed", and the actual reason is in `cause`.
    const { cause: inner, message } = cause as Error & { cause?: Error };
    throw new KalamError('NETWORK', `cannot reach ${url}: ${inner?.message || message}`, { cause, retryable: true });
  }
  let result: unknown;
  try {
    result = ROUTES.results.test(url) ? parseRows(text) : parseJson(text);
  } catch {
    // The response is a proxy's page.
  }
  if (!result || !isFromServer(servers, url, response, result)) {
    result = { error: 'http_error', message: `${response.status} ${text.slice(0, 200) || response.statusText}` };
  } else if (!options.usesSocket) {
    // A response on the WebSocket has no `Date`, so the queue would fall back to the device's clock.
    servers.date = Date.parse(response.headers.get('date')!) || undefined;
    servers.contact = { date: servers.date, age };
  }
  const { committed, message } = (result as Partial<SqlFailure>).error ?? {};
  if (committed) {
    // Only the response is lost. An error would invite the caller to repeat the write with a new key.
    return { status: 'success', results: [{ row_count: 0, message }], lost: true } as T;
  }
  if (!response.ok || (result as ErrorResponse).error) {
    throw toError(response, result as SqlFailure | ErrorResponse);
  }
  onSuccess(response.headers);
  const { lost, results } = result as SqlResponse;
  // In the response to a lease renewal, `lost` is a list instead.
  if (lost === true) {
    // The row has only its key, so the application must not receive it as the result.
    const outcome = { row_count: 1, message: 'the write has committed, but its response was too large to store' };
    return { ...(result as SqlResponse), results: [outcome], key: results[0] } as T;
  }
  return result as T;
}

/**
 * Returns true if the server has sent this JSON, and not a gateway or a captive portal.
 *
 * The server always sends `X-Request-ID`, but a proxy can remove it. Only a body with `results` or a `user` is
 * distinctive enough to reveal that. Any other must have the fields of its route, and also the header if the server's
 * responses have it. Gateways use `message` too, so it needs the header even if that is unknown.
 */
function isFromServer(servers: Servers, url: string, { ok, status, headers }: TextResponse, body: object): boolean {
  const { error, message, results, user } = body as Partial<ErrorResponse & SqlResponse & LoginResponse>;
  const hasId = headers.has('x-request-id');
  if (typeof error === 'string') {
    const isPlausible = status !== 401 || (error === 'unauthorized' && !!message);
    // Without the header, this format never rejects a statement, because the queue would refuse its write.
    return isPlausible && (hasId || (!!servers.hidesId && !ROUTES.results.test(url)));
  }
  if ((ok || error) && (Array.isArray(results) || user?.role)) {
    servers.hidesId = !hasId;
    return true;
  }
  const [field] = Object.entries(ROUTES).find(([, route]) => route.test(url)) ?? [];
  const hasField = !field || (field !== 'results' && field !== 'user' && field in Object(body));
  return ok && !error && hasField && (hasId || (servers.hidesId ?? field !== 'message'));
}

function toError({ status, headers }: TextResponse, body: SqlFailure | ErrorResponse): KalamError {
  const more = {
    status,
    requestId: headers.get('x-request-id') ?? undefined,
    retryable: status === 429 || isGatewayError(status) || (status === 401 && body.error === 'http_error'),
    retryAfterMs: Number(headers.get('retry-after')) * 1000 || undefined,
  };
  if (typeof body.error === 'object') {
    return new KalamError(body.error.code, body.error.message, { ...more, ...body.error });
  }
  const { error, code = String(error).toUpperCase(), message = String(error) } = body as ErrorResponse;
  return new KalamError(code, message, more);
}
