// The changes that wait for a look, as a store for user interfaces. System relations have no live queries, so it
// polls: one request at a time, and none while the page is hidden or nobody listens.
import type { Tokens } from './auth.js';
import { tell, type KalamError } from './errors.js';

/** The changes of one token that were neither kept nor undone. */
export interface Pending {
  tokenId: string;
  tokenName: string;
  /** Commits. */
  changes: number;
  /** Rows that they inserted, updated or deleted; one that two of them changed counts twice. */
  rows: number;
  /** The time of the newest. */
  lastAt: Date;
  /** The same to the microsecond, for `keep`. */
  until: string;
}

export interface PendingSnapshot {
  status: 'loading' | 'ready' | 'error';
  /** After an error: the last answer, unless another user is there now. */
  pending: readonly Pending[];
  error?: KalamError;
}

export interface PendingOptions {
  /** Milliseconds from one answer to the next request: 2000. */
  everyMs?: number;
}

export interface PendingWatch {
  /** The same object until something has changed. */
  getSnapshot(): PendingSnapshot;
  /** Calls back after each change. Returns the function that ends it. */
  subscribe(listener: (snapshot: PendingSnapshot) => void): () => void;
  /** Asks now, if there are listeners: call it when a live query shows that rows have changed. */
  refresh(): void;
}

interface Source {
  pending(): Promise<Pending[]>;
  tokens: Pick<Tokens, 'session'>;
  /** Each is called after an undo, and after a token was changed. */
  afterAct: Set<() => void>;
}

export function watchPending(source: Source, { everyMs = 2000 }: PendingOptions = {}): PendingWatch {
  const { tokens, afterAct } = source;
  const listeners = new Set<(snapshot: PendingSnapshot) => void>();
  let snapshot: PendingSnapshot = { status: 'loading', pending: [] };
  let shownSession = tokens.session;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isAsking = false;
  let isWanted = false; // the answer under way may be older than the change that was signalled

  async function refresh(): Promise<void> {
    clearTimeout(timer);
    isWanted = isAsking;
    if (isAsking || !listeners.size) {
      return;
    }
    const { session } = tokens;
    isAsking = true;
    const next = await source.pending().then(
      (pending): PendingSnapshot => ({ status: 'ready', pending }),
      (error: KalamError): PendingSnapshot =>
        ({ status: 'error', pending: session === shownSession ? snapshot.pending : [], error }));
    isAsking = false;
    if (session !== tokens.session) {
      return refresh(); // the answer was for the user before
    }
    shownSession = session;
    if (JSON.stringify(next) !== JSON.stringify(snapshot)) {
      snapshot = next;
      listeners.forEach((listener) => tell(listener, next));
    }
    if (isWanted) {
      return refresh();
    }
    if (listeners.size && !isAsking) {
      timer = setTimeout(refreshIfSeen, everyMs);
    }
  }
  const refreshIfSeen = () => void (globalThis.document?.hidden || refresh());

  return {
    getSnapshot: () => snapshot,
    refresh: () => void refresh(),
    subscribe(listener) {
      if (listeners.add(listener).size === 1) {
        afterAct.add(refresh);
        globalThis.document?.addEventListener('visibilitychange', refreshIfSeen);
        void refresh();
      }
      return () => {
        if (listeners.delete(listener) && !listeners.size) {
          afterAct.delete(refresh);
          globalThis.document?.removeEventListener('visibilitychange', refreshIfSeen);
          clearTimeout(timer);
        }
      };
    },
  };
}
