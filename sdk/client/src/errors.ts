/** What the server, or the way to it, has refused. `message` is a sentence for people. */
export class KalamError extends Error {
  /** `AbortError` when a signal has ended the call: other libraries look for that name. */
  declare readonly name: string;
  /** PostgreSQL's five characters. */
  declare readonly sqlstate?: string;
  /** The HTTP status; 0 when there was none. */
  readonly status: number = 0;
  /** Where in the statement, in bytes from 1 on. */
  declare readonly position?: number;
  /** What may help. */
  declare readonly hint?: string;
  /** The same request may succeed later. */
  readonly retryable: boolean = false;
  /** Not before so many milliseconds, when the server has said so. */
  declare readonly retryAfterMs?: number;
  /** Names the request in the server's log. */
  declare readonly requestId?: string;

  constructor(
    /** One of the server's codes, such as `NOT_FOUND`; `NETWORK` when no answer came, `ABORTED` by a signal. */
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

/** Wraps an exception that was thrown while the client processed a message from the server. */
export const unreadable = (cause: unknown) => new KalamError('UNREADABLE', String(cause), { cause });

/** Calls what belongs to the application. An error there is reported as an uncaught one, and stops nothing here. */
export function tell<A extends unknown[]>(callback: ((...args: A) => void) | undefined, ...args: A): void {
  try {
    callback?.(...args);
  } catch (error) {
    setTimeout(() => {
      throw error;
    });
  }
}
