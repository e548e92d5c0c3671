// A request and its answer.
import { KalamError } from './errors.js';
import { parseJson } from './json.js';
import type { ErrorResponse, SqlFailure, SqlRequest, SqlStatement } from './messages.js';
import type { Servers } from './servers.js';
import type { RowWrite } from './writes.js';

/** Options of every call that asks the server something. */
export interface RequestOptions {
  /** Ends the request; the server stops working on it. */
  signal?: AbortSignal;
  /** Names a write: sent again with the same key, it is not done twice. */
  idempotencyKey?: string;
  /** In a cluster: a read may lack what was written in so many milliseconds before, and need not ask the leader. */
  maxStalenessMs?: number;
  /** Why it writes, in at most 500 bytes. `system.changes` shows it, of commits that keep history. */
  reason?: string;
  /** The single row that the statement writes: with a queue, watches show it meanwhile. @internal */
  row?: RowWrite;
}

/** For `idempotencyKey`. crypto.randomUUID is not there on pages without HTTPS. */
export const newKey = () => Array.from({ length: 3 }, () => Math.random().toString(36).slice(2)).join('');

export interface PostOptions extends RequestOptions {
  token?: string;
  /** May be sent again by itself; when it is not said: if it has an idempotency key. */
  repeatable?: boolean;
  /** In place of the global one. */
  fetch?: typeof fetch;
}

const REPEATS = 3;
const PATIENCE_MS = 30_000;

/** The server, or who stands before it, cannot answer now. */
const isGatewayError = (status: number) => status > 501 && status < 505;

/** Another server may be able to. */
export const isAway = ({ retryable, status }: KalamError): boolean =>
  retryable && (status === 0 || isGatewayError(status));

export const aborted = (signal: AbortSignal) =>
  new KalamError('ABORTED', 'The call was aborted', { cause: signal.reason });

/** Resolves after a time; rejects when the signal is aborted. */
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

/** A `Map`, a `Promise` and their like: JSON has `{}` for them, whatever they hold. */
function isOpaque(part: unknown): boolean {
  const prototype = typeof part === 'object' && part && Object.getPrototypeOf(part);
  return prototype && Object.getPrototypeOf(prototype) && !Array.isArray(part) && Object.keys(part!).length === 0;
}

/**
 * JSON as the server reads it: BIGINT as text, typed arrays as arrays of numbers. Throws for values that
 * JSON.stringify makes null, or leaves out: a column would be emptied without a word.
 */
export function encode(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, name: string, part: unknown) {
    const given = this[name]; // `part` is what its toJSON() gives
    if (typeof given === 'bigint') {
      return String(given);
    }
    if (ArrayBuffer.isView(given) && 'length' in given) {
      return [...(given as Uint8Array)];
    }
    const isNumber = typeof given === 'number' || given instanceof Date;
    if (/^(function|symbol)$/.test(typeof given) || (isNumber && !Number.isFinite(+given)) || isOpaque(part)) {
      throw new KalamError('INVALID_INPUT', `not a JSON value: ${String(given).slice(0, 50)}`);
    }
    return part;
  });
}

/**
 * Prepares the values of `$1`, `$2` and so on for `encode`. Promises are awaited. Files and bytes get the JSON form of
 * a Node.js Buffer, which the server reads as BYTES and rejects for columns of other types.
 */
export const toParams = (params: readonly unknown[]): Promise<unknown[]> => Promise.all(params.map(async (given, i) => {
  const value = await given;
  if (value === undefined) {
    throw new KalamError('INVALID_INPUT', `The value of $${i + 1} is undefined: null stands for NULL`);
  }
  if ([Blob, ArrayBuffer, DataView, Uint8Array].some((type) => value instanceof type)) {
    return { type: 'Buffer', data: new Uint8Array(await new Blob([value as Blob]).arrayBuffer()) };
  }
  return typeof value === 'number' && !Number.isFinite(value) ? String(value) : value; // as the server writes them
}));

/** A request whose values can be sent. */
export const withParams = async ({ params, statements, ...more }: SqlRequest): Promise<SqlRequest> => ({
  ...more,
  ...(params && { params: await toParams(params) }),
  ...(statements && { statements: (await Promise.all(statements.map(withParams))) as SqlStatement[] }),
});

/** The write has an idempotency key, and its table cannot keep one: a STREAM. */
export const isKeyless = ({ sqlstate, message }: KalamError): boolean =>
  sqlstate === '0A000' && message.includes('Idempotency-Key');

/** The connection was never there, so that nothing can have run. Node says so; browsers do not. */
const isUnsent = ({ cause }: KalamError): boolean =>
  /CONNREFUSED|NOTFOUND|UNREACH|CONNECT_TIMEOUT/.test((cause as { cause?: { code?: string } })?.cause?.code ?? '');

/**
 * Sends JSON, or a form, and returns the JSON of the answer. Whatever goes wrong is a KalamError. A server that does
 * not answer, or says that it cannot, is left for the next one.
 */
export async function post<T>(
  servers: Servers, path: string, body: unknown, options: PostOptions = {}): Promise<T> {
  const { others } = servers;
  for (let repeat = 0; ; repeat++) {
    const { url } = servers;
    try {
      return await send<T>(url + path + servers.query, body, options);
    } catch (cause) {
      const error = cause as KalamError;
      const { retryable, retryAfterMs = 250 * 2 ** repeat * (1 + Math.random()) } = error;
      const hasNext = isAway(error) && repeat < others;
      const isLost = error.sqlstate === '40001' && (body as SqlRequest).transaction_id; // has to begin again
      const may = options.repeatable ?? (options.idempotencyKey || (hasNext && isUnsent(error)));
      if (isAway(error)) {
        servers.leave(url);
      }
      if (!retryable || !may || isLost || repeat === REPEATS + others || (!hasNext && retryAfterMs > PATIENCE_MS)) {
        throw error;
      }
      await pause(hasNext ? 0 : retryAfterMs, options.signal);
    }
  }
}

async function send<T>(url: string, body: unknown, options: PostOptions): Promise<T> {
  const { signal, token, idempotencyKey, fetch = globalThis.fetch } = options;
  const isForm = body instanceof FormData;
  const headers = {
    ...(!isForm && { 'content-type': 'application/json' }),
    ...(token && { authorization: `Bearer ${token}` }),
    ...(idempotencyKey && { 'idempotency-key': idempotencyKey }),
  };
  const content = isForm ? body : encode(body);
  let response: Response;
  let text: string;
  try {
    response = await fetch(url, { method: 'POST', headers, body: content, signal });
    text = await response.text();
  } catch (cause) {
    if (signal?.aborted) {
      throw aborted(signal);
    }
    // Node says "fetch failed" and has the reason in `cause`.
    const { cause: deeper, message } = cause as Error & { cause?: Error };
    throw new KalamError('NETWORK', `No answer from ${url}: ${deeper?.message || message}`, { cause, retryable: true });
  }
  let answer: unknown;
  try {
    answer = parseJson(text);
  } catch {
    answer = { error: 'http_error', message: `${response.status} ${text.slice(0, 200) || response.statusText}` };
  }
  if (!response.ok || (answer as ErrorResponse).error) {
    throw refusal(response, answer as SqlFailure | ErrorResponse);
  }
  return answer as T;
}

function refusal({ status, headers }: Response, body: SqlFailure | ErrorResponse): KalamError {
  const more = {
    status,
    requestId: headers.get('x-request-id') ?? undefined,
    retryable: status === 429 || isGatewayError(status),
    retryAfterMs: Number(headers.get('retry-after')) * 1000 || undefined,
  };
  if (typeof body.error === 'object') {
    return new KalamError(body.error.code, body.error.message, { ...more, ...body.error });
  }
  const { error, code = String(error).toUpperCase(), message = String(error) } = body as ErrorResponse;
  return new KalamError(code, message, more);
}
