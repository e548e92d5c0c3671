// One attempt of an HTTP request. It ends with a response, when its server or its connection is silent, or at its
// deadline.
//
// Behind a load balancer, the probes of liveness.ts reach healthy servers while a request still waits for a dead one.
// A request that is safe to repeat is therefore hedged: the client sends copies of it, and the first success wins. The
// original keeps running, so a statement that is merely slow does not start from the beginning. The offline queue
// hedges its requests to every server, because a lost one would delay all later writes.
import { aborted, KalamError } from './errors.js';
import { livenessOf } from './liveness.js';
import type { Servers } from './servers.js';
import { stopwatch, unref } from './timers.js';

export interface Attempt<T> {
  /** The size of the request's body. */
  bytes: number;
  /** The time for which the server may delay its response on purpose. */
  waitMs?: number;
  signal?: AbortSignal;
  /** Sends the request or a copy of it, and calls `onHeaders` when its response begins. */
  send(signal: AbortSignal, isCopy: boolean, onHeaders: () => void): Promise<T>;
  /** Whether copies may be sent. The server may reject a `read_only` copy although the original is still running. */
  copies: 'none' | 'read_only' | 'equal';
  /** True if copies are sent even without a load balancer. */
  isHedged?: boolean;
  /** True if the request can be sent again only with proof that it never connected. */
  isUnsafe: boolean;
}

/** The longest delay of a request with an idempotency key. A device that has slept for longer must not send it. */
export const MAX_LATE_MS = 600_000;

const COPY_AFTER_MS = [8000, 16_000, 32_000];
const SUSPECT_MS = 8000; // the time that a request gets, from its start, if the client's WebSocket has died
const CONNECT_TIMEOUT_MS = 15_000; // Node's fetch reports a missing connection after 10 seconds, or later under load
const BALANCED_TIMEOUT_MS = 60_000;
const TIMEOUT_MS = 300_000;
const BYTES_PER_MS = 16; // the slowest upload that meets its deadline
const LARGE_BYTES = 65_536;
const MAX_TIMER_MS = 2 ** 31 - 1;

const isNode = () => (globalThis as { process?: { versions?: { node?: string } } }).process?.versions?.node;

/** Runs an attempt at `url`. Rejects with `NETWORK` if its outcome is unknown. */
export function runAttempt<T>({ others, timeoutMs, requests }: Servers, url: string, attempt: Attempt<T>): Promise<T> {
  const { bytes, waitMs = 0, signal, copies } = attempt;
  if (signal?.aborted) {
    return Promise.reject(aborted(signal));
  }
  const liveness = livenessOf(url);
  const running = new Set<AbortController>();
  let timer: ReturnType<typeof setTimeout> | undefined;
  let suspectTimer: typeof timer;
  let connectTimer: typeof timer;
  let hasHeaders = false;
  let hasEquals = false; // true once a copy that can commit has been sent
  let failure: KalamError | undefined; // the original's error, which is final only if no copy succeeds
  const age = stopwatch();

  return new Promise<T>((done, fail) => {
    function end(): void {
      unwatch();
      requests.delete(suspect);
      clearTimeout(timer);
      clearTimeout(suspectTimer);
      clearTimeout(connectTimer);
      signal?.removeEventListener('abort', onAbort);
      running.forEach((request) => request.abort());
    }
    function reject(error: KalamError): void {
      fail(error);
      end();
    }
    const onAbort = () => reject(aborted(signal!));
    const abandon = (reason: string) =>
      reject(new KalamError('NETWORK', `${url} ${reason}; the request may have run`, { retryable: true }));

    /** Abandons the request, but first gives Node the time to report that an unsafe one has never connected. */
    function abandonSilent(reason: string): void {
      const leftMs = CONNECT_TIMEOUT_MS - age();
      if (attempt.isUnsafe && !hasHeaders && leftMs > 0 && isNode()) {
        connectTimer ??= setTimeout(() => abandon(reason), leftMs);
      } else {
        abandon(reason);
      }
    }
    const unwatch = liveness.watch({
      isLarge: bytes > LARGE_BYTES,
      onSilence: () => abandonSilent('is not responding'),
    });
    signal?.addEventListener('abort', onAbort);

    // After a network change, the probes succeed on new connections, while this request waits on an old one.
    function suspect(): void {
      const leftMs = SUSPECT_MS + waitMs + bytes / BYTES_PER_MS - age();
      suspectTimer ??= setTimeout(
        () => abandonSilent('lost its connection'),
        Math.min(MAX_TIMER_MS, Math.max(0, leftMs)),
      );
    }
    requests.add(suspect);

    function start(isCopy: boolean): void {
      const request = new AbortController();
      running.add(request);
      hasEquals ||= isCopy && copies === 'equal';
      const onHeaders = () => {
        hasHeaders ||= !isCopy;
        liveness.responded();
      };
      attempt
        .send(request.signal, isCopy, onHeaders)
        .finally(() => running.delete(request))
        .then(
          (result) => {
            done(result);
            end();
          },
          (error: KalamError) => {
            if (!isCopy) {
              failure = error;
            }
            // The error may show that this request has not run, but another one may have, or may still succeed.
            if (hasEquals && (failure ? error.retryable || error.status === 401 : !error.retryable && !hasHeaders)) {
              abandon('did not respond');
            } else if (failure && !(hasEquals && running.size)) {
              reject(failure);
            }
          },
        );
    }

    /** Waits for the next time at which a copy is sent or a deadline applies, and then acts. */
    function schedule(elapsedMs: number, delayMs: number): void {
      const times = [...COPY_AFTER_MS, BALANCED_TIMEOUT_MS, TIMEOUT_MS, timeoutMs ?? 0];
      const nextMs = Math.min(...times.filter((ms) => ms > elapsedMs));
      const act = () => {
        const isBalanced = others === 0 && !liveness.isStandalone && !hasHeaders;
        if (nextMs >= ((timeoutMs ?? (isBalanced ? BALANCED_TIMEOUT_MS : TIMEOUT_MS)) || Infinity)) {
          return abandon(`did not respond within ${nextMs / 1000} seconds`);
        }
        const mayBeLost = isBalanced || (attempt.isHedged && !hasHeaders);
        if (mayBeLost && copies !== 'none' && COPY_AFTER_MS.includes(nextMs) && age() < MAX_LATE_MS) {
          start(true);
        }
        schedule(nextMs, 0);
      };
      if (nextMs < MAX_TIMER_MS) {
        timer = unref(setTimeout(act, Math.min(MAX_TIMER_MS, nextMs - elapsedMs + delayMs)));
      }
    }

    start(false);
    schedule(0, waitMs + bytes / BYTES_PER_MS);
  });
}
