// Orders the requests that may write, but cannot be stored in the offline queue. Such a request waits in memory for the
// user's earlier writes. If it has had to wait, this tab sends no later write until it has ended.
import type { Tokens } from './auth.js';
import { aborted, userChanged } from './errors.js';
import type { Outbox } from './outbox.js';
import { isPending } from './queued_write.js';

export interface Turns {
  /** Calls `send` after the writes that are waiting now. Rejects if the user changes or the signal is aborted first. */
  take<T>(send: () => Promise<T>, signal?: AbortSignal): Promise<T>;
  /** Starts the requests whose earlier writes have ended. Call it after each change of the outbox. */
  advance(): void;
  /** Returns the promises of the requests that precede all waiting writes. */
  running(): Promise<unknown>[];
}

export function createTurns(outbox: Outbox, tokens: Tokens): Turns {
  const waiting = new Set<() => void>();
  const running = new Set<Promise<unknown>>();

  function take<T>(send: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const { session } = tokens;
    const { user } = outbox;
    const earlier = new Set(outbox.waiting().map(({ key }) => key));
    if (earlier.size === 0) {
      return send();
    }
    return new Promise((done, fail) => {
      function check(): void {
        const isObsolete = outbox.isLoggedOut || session !== tokens.session || !tokens.isSameUser(user, outbox.user);
        if (
          !signal?.aborted &&
          !isObsolete &&
          outbox.all().some((write) => isPending(write) && earlier.has(write.key))
        ) {
          return;
        }
        waiting.delete(check);
        signal?.removeEventListener('abort', check);
        if (signal?.aborted || isObsolete) {
          return fail(signal?.aborted ? aborted(signal) : userChanged());
        }
        const sending: Promise<unknown> = send()
          .then(done, fail)
          .then(() => running.delete(sending));
        running.add(sending);
      }
      waiting.add(check);
      signal?.addEventListener('abort', check);
      check();
    });
  }

  return { take, advance: () => waiting.forEach((check) => check()), running: () => [...running] };
}
