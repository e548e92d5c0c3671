// A store of the agent changes that are pending review, for user interfaces. It polls, because system relations do not
// support live queries. At most one request is in flight, and polling pauses while the page is hidden or there are no
// listeners.
import type { Tokens } from './auth.js';
import { notify, type KalamError } from './errors.js';

/** A summary of one agent token's changes that were neither accepted with `keep` nor undone. */
export interface Pending {
  tokenId: string;
  tokenName: string;
  /** The number of commits by this token that have not been accepted or undone. */
  changes: number;
  /** The number of rows that were inserted, updated or deleted. A row that two commits changed counts twice. */
  rows: number;
  /** The time of the newest change. */
  lastAt: Date;
  /** The time of the newest change as a string with microsecond precision, which `keep` uses. */
  until: string;
}

export interface PendingSnapshot {
  status: 'loading' | 'ready' | 'error';
  /** One entry per token. After an error this is the last successful result, unless the user has changed. */
  pending: readonly Pending[];
  error?: KalamError;
}

export interface PendingOptions {
  /** The delay between a response and the next request in milliseconds. The default is 2000. */
  everyMs?: number;
}

export interface PendingWatch {
  /** Returns the current state. The object stays the same until the state changes. */
  getSnapshot(): PendingSnapshot;
  /** Calls `listener` after every change. Returns a function that removes the listener. */
  subscribe(listener: (snapshot: PendingSnapshot) => void): () => void;
  /** Polls immediately if there are listeners. Call it when a live query shows that rows have changed. */
  refresh(): void;
}

interface Source {
  pending(): Promise<Pending[]>;
  tokens: Pick<Tokens, 'session'>;
  /** Callbacks that are invoked after an undo, and after a token is altered or dropped. */
  onAction: Set<() => void>;
}

export function watchPending(source: Source, { everyMs = 2000 }: PendingOptions = {}): PendingWatch {
  const { tokens, onAction } = source;
  const listeners = new Set<(snapshot: PendingSnapshot) => void>();
  let snapshot: PendingSnapshot = { status: 'loading', pending: [] };
  let shownSession = tokens.session;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isFetching = false;
  let isStale = false; // a refresh was requested during a poll, whose response may already be stale

  async function refresh(): Promise<void> {
    clearTimeout(timer);
    isStale = isFetching;
    if (isFetching || !listeners.size) {
      return;
    }
    const { session } = tokens;
    isFetching = true;
    const next = await source.pending().then(
      (pending): PendingSnapshot => ({ status: 'ready', pending }),
      (error: KalamError): PendingSnapshot => ({
        status: 'error',
        pending: session === shownSession ? snapshot.pending : [],
        error,
      }),
    );
    isFetching = false;
    if (session !== tokens.session) {
      return refresh(); // the user changed during the request, so discard the response and fetch again
    }
    shownSession = session;
    if (JSON.stringify(next) !== JSON.stringify(snapshot)) {
      snapshot = next;
      listeners.forEach((listener) => notify(listener, next));
    }
    if (isStale) {
      return refresh();
    }
    if (listeners.size && !isFetching) {
      timer = setTimeout(refreshIfVisible, everyMs);
    }
  }
  const refreshIfVisible = () => void (globalThis.document?.hidden || refresh());

  return {
    getSnapshot: () => snapshot,
    refresh: () => void refresh(),
    subscribe(listener) {
      if (listeners.add(listener).size === 1) {
        onAction.add(refresh);
        globalThis.document?.addEventListener('visibilitychange', refreshIfVisible);
        void refresh();
      }
      return () => {
        if (listeners.delete(listener) && !listeners.size) {
          onAction.delete(refresh);
          globalThis.document?.removeEventListener('visibilitychange', refreshIfVisible);
          clearTimeout(timer);
        }
      };
    },
  };
}
