/**
 * An error from the server, the network or the client. Programs should test `code` or `sqlstate`; `message` is for
 * people.
 */
export class KalamError extends Error {
  /** `AbortError` if a signal aborted the call, because other libraries test for that name. Otherwise `KalamError`. */
  declare readonly name: string;
  /** PostgreSQL's five-character SQLSTATE, such as `42P01`. */
  declare readonly sqlstate?: string;
  /** The HTTP status, or 0 if there was no HTTP response. */
  readonly status: number = 0;
  /** The position of the error in the statement, in bytes starting at 1. */
  declare readonly position?: number;
  /** The number of the failed statement, starting at 1, if the request had several statements. */
  declare readonly statement?: number;
  /** More information, such as the duplicate key. It omits values that the caller may not read. */
  declare readonly detail?: string;
  /** The namespace of `table`. */
  declare readonly schema?: string;
  /** The table whose constraint was violated. For a foreign key, this is the referencing table. */
  declare readonly table?: string;
  /** The column whose `NOT NULL` constraint was violated. */
  declare readonly column?: string;
  /** The name of the violated constraint or unique index. */
  declare readonly constraint?: string;
  /** Advice on how to fix the error. */
  declare readonly hint?: string;
  /** True if the same request may succeed later. */
  readonly retryable: boolean = false;
  /** The time to wait before a retry in milliseconds, if the server specified one. */
  declare readonly retryAfterMs?: number;
  /** The id of the request in the server's log. */
  declare readonly requestId?: string;
  /** In a sharded cluster, the group in which the request or its transaction must be retried. */
  declare readonly group?: number;

  constructor(
    /**
     * A server error code such as `NOT_FOUND`, or a client code such as `NETWORK` (no response arrived) or `ABORTED` (a
     * signal aborted the call).
     */
    readonly code: string,
    message: string,
    { cause, ...more }: Partial<Omit<KalamError, 'name' | 'code' | 'message'>> = {},
  ) {
    super(message, cause === undefined ? undefined : { cause });
    this.name = code === 'ABORTED' ? 'AbortError' : 'KalamError';
    Object.assign(this, more);
  }

  override toString(): string {
    return `${this.name} ${this.code}: ${this.message}`;
  }
}

export const aborted = (signal: AbortSignal) =>
  new KalamError('ABORTED', 'the call was aborted', { cause: signal.reason });

/** Wraps an exception that was thrown while the client processed a message from the server. */
export const unreadable = (cause: unknown) => new KalamError('UNREADABLE', String(cause), { cause });

/**
 * Invokes an application callback. If it throws, the exception is reported as uncaught and does not interrupt the
 * client.
 */
export function notify<A extends unknown[]>(callback: ((...args: A) => void) | undefined, ...args: A): void {
  try {
    callback?.(...args);
  } catch (error) {
    setTimeout(() => {
      throw error;
    });
  }
}

/** Returns the error of a request that is not sent because its user is no longer logged in. */
export const userChanged = () => new KalamError('DISCARDED', 'the user has changed');

/** Converts the reason for not repeating a write, because an earlier attempt may have been applied. */
export const outcomeUnknown = ({ code, message }: KalamError) =>
  new KalamError('OUTCOME_UNKNOWN', `the write may have been applied, and cannot be repeated: ${message}`, {
    status: 409,
    detail: code,
    hint: 'Check the data, and then retry or discard the write.',
  });
