// Retry policies and exponential backoff.
import type { KalamError } from '@kalamdb/client';

export interface RetryPolicy {
  /** The total number of attempts, including the first. Outages use none, but end a delivery after ten minutes. */
  maxAttempts?: number;
  /**
   * The delay after the first attempt in milliseconds; the default is 300. Each later delay is `multiplier` (default 2)
   * times as long, up to `maxBackoffMs` (default 5000).
   */
  initialBackoffMs?: number;
  maxBackoffMs?: number;
  multiplier?: number;
  /** The largest fraction by which a delay is randomly shortened, from 0 to 1. */
  jitterRatio?: number;
  shouldRetry?(error: unknown, attempt: number): boolean;
}

export function backoffMs(policy: RetryPolicy, attempt: number): number {
  const { initialBackoffMs = 300, maxBackoffMs = 5000, multiplier = 2, jitterRatio = 0 } = policy;
  return Math.min(maxBackoffMs, initialBackoffMs * multiplier ** (attempt - 1)) * (1 - jitterRatio * Math.random());
}

/** Resolves after `ms` milliseconds, or earlier if the signal is aborted. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((done) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', end);
      done();
    };
    const timer = setTimeout(end, ms);
    signal?.addEventListener('abort', end);
    if (signal?.aborted) {
      end();
    }
  });
}

/**
 * Returns true if the server is unreachable or temporarily unavailable. The name is checked because errors of other
 * libraries can also have a `status`.
 */
export function isUnavailable(error: unknown): boolean {
  const { name, code, status } = Object(error) as Partial<KalamError>;
  return name === 'KalamError' && (code === 'NETWORK' || [502, 503, 504, 507].includes(status!));
}

const TRIES = 9;
const TRIES_WHILE_UNAVAILABLE = 130; // about ten minutes, because a restart with much data can take that long

/**
 * Sends an idempotent request, and repeats it a few times after retryable errors. While the server is unavailable, it
 * retries for much longer, unless `stopped` is aborted.
 */
export async function withRetries<T>(request: () => Promise<T>, stopped: AbortSignal): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await request();
    } catch (error) {
      const limit = isUnavailable(error) && !stopped.aborted ? TRIES_WHILE_UNAVAILABLE : TRIES;
      if (attempt > limit || !(error as KalamError).retryable) {
        throw error;
      }
    }
    await pause(backoffMs({ jitterRatio: 0.5 }, attempt));
  }
}
