// The types of live queries. `subscriptions.ts` implements LiveSource over one connection, and `rows.ts` turns the
// events into the current rows. `watch.ts` and the framework packages build on both.
import type { Change, Column, InitialDataBatch, SubscriptionAck } from './messages.js';
import type { KalamError } from './errors.js';

/** A live query. Identical queries share one subscription on the server. */
export interface LiveQuery {
  /** The SELECT statement. */
  sql: string;
  /** Values for the parameters $1, $2 and so on. */
  params?: readonly unknown[];
  /** Resumes after this `_seq`: the initial result contains only the rows that have changed since then. */
  from?: string;
  /** Limits the initial result to this many of the newest rows. With 0, only changes are sent. */
  lastRows?: number;
  /** The maximum number of rows in one message. */
  batchSize?: number;
  /** Prevents sharing, which `setParams` requires. @internal */
  isExclusive?: boolean;
}

/**
 * An event of a subscription. Events arrive in commit order, without gaps or duplicates, even if the connection is
 * lost. A lost connection produces `reconnecting` and then a new `subscription_ack`. The rows that changed in the
 * meantime follow, or all rows if the acknowledgement has `resync` set.
 */
export type LiveEvent =
  | SubscriptionAck
  | InitialDataBatch
  | Change
  | { type: 'reconnecting' }
  /** The final event, sent if the subscription was rejected or has ended with an error. */
  | { type: 'error'; error: KalamError };

export interface LiveSubscription {
  /** The `subscription_id` that the subscription's events carry. */
  readonly id: string;
  /** The columns of the result, or undefined until the server has acknowledged the subscription. */
  readonly schema: readonly Column[] | undefined;
  /** The highest `_seq` received so far. Pass it as `from` to resume. */
  readonly lastSeq: string | undefined;
  /** Resolves when the server has acknowledged the subscription, and rejects if it fails or is stopped before that. */
  readonly ready: Promise<void>;
  /** Changes the parameters of an exclusive, re-evaluated query. The differences arrive as changes. @internal */
  setParams?(params: readonly unknown[]): void;
  /** Ends the subscription. No event is delivered after this call, and calling it again has no effect. */
  stop(): void;
}

export interface LiveSource {
  /** Starts a live query. `listener` is never called before this method has returned. */
  subscribe(query: LiveQuery, listener: (event: LiveEvent) => void): LiveSubscription;
  /**
   * Resolves when the listeners have received every change that was committed before this call. If the connection is
   * lost, it resolves once the next connection has caught up. Rejects if the client is disconnected. It does not wait
   * for a live query that the server has ended with `CLUSTER_UNAVAILABLE`.
   */
  sync(): Promise<void>;
}
