// Classifies the errors of a model's provider.
import { APICallError } from 'ai';

const REASONS: Record<number, string> = {
  401: 'The model provider rejected the API key',
  404: 'The model provider does not have the configured model',
  429: "The model provider's rate limit or budget is exhausted",
};

/** The codes of errors that occur before a request is sent. */
const NOT_CONNECTED = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH|UND_ERR_CONNECT_TIMEOUT)$/;
const MAX_CAUSES = 10;

/** Returns the HTTP status with which the provider has responded, or 0. */
const statusOf = (error: unknown) => (APICallError.isInstance(error) && error.statusCode) || 0;

/** Returns true if the request may have exceeded the model's context. Providers word that error differently. */
export const mayBeTooLarge = (error: unknown) => [400, 413].includes(statusOf(error));

/** Returns true for a rate limit, an error of the provider's server, and a failed connection. */
export function isTransient(error: unknown): boolean {
  const status = statusOf(error);
  const isDisconnected = status < 400 && APICallError.isInstance(error) && error.isRetryable;
  return status === 429 || status >= 500 || isDisconnected;
}

/** Returns true if the provider cannot have charged for the attempt, because it has rejected it or never received it. */
export function isUncharged(error: unknown): boolean {
  const status = statusOf(error);
  if (status !== 0) {
    return status >= 400 && status < 500;
  }
  let cause = error;
  for (let depth = 0; cause instanceof Error && depth < MAX_CAUSES; depth++, cause = cause.cause) {
    const { code = '', syscall } = cause as NodeJS.ErrnoException;
    if (syscall === 'connect' || NOT_CONNECTED.test(code)) {
      return true;
    }
  }
  return false;
}

/** Returns the milliseconds that the header Retry-After requests, as a number or a date. Returns 0 without one. */
export function retryAfterMs(error: unknown): number {
  const value = (APICallError.isInstance(error) && error.responseHeaders?.['retry-after']) || '0';
  const ms = Number.isNaN(Number(value)) ? Date.parse(value) - Date.now() : Number(value) * 1000;
  return ms > 0 ? ms : 0;
}

/** Logs a provider's error, which can quote the key, and returns a message that users may see. */
export function explainModelError(error: unknown): string {
  console.error('the model failed:', error instanceof Error ? error.message : error);
  const status = statusOf(error);
  return status >= 400
    ? `${REASONS[status] ?? 'The model provider reported an error'} (HTTP ${status}).`
    : 'The connection to the model failed.';
}
