// A legacy class that tracks the rows and status of one live query. New code should use `watch`.
import type { LiveCalls } from '../callbacks.js';
import type { Unsubscribe } from '../client.js';
import type { LiveEventsOptions } from '../events.js';
import type { RowData } from '../values/cell.js';
import type { SeqId } from '../values/seq.js';
import { projectLiveRows, type LiveQueryDescriptor } from './descriptor.js';

export type LiveQueryControllerStatus = 'idle' | 'loading' | 'live' | 'reconnecting' | 'error' | 'disposed';

export interface LiveQueryControllerSnapshot<T = RowData> {
  rows: T[];
  loading: boolean;
  connected: boolean;
  status: LiveQueryControllerStatus;
  error?: Error;
  lastSeqId?: SeqId;
  lastVersionId?: SeqId;
}

export type LiveQueryControllerListener<T = RowData> = (snapshot: LiveQueryControllerSnapshot<T>) => void;
/** The options of a subscription without `signal`, because `dispose()` ends the query. */
export type LiveQueryControllerOptions = Omit<LiveEventsOptions, 'signal'>;

/**
 * Runs a live query and notifies listeners of its rows and status:
 *
 *     const query = new LiveQueryController(client, createRawSqlLiveDescriptor('SELECT … FROM chat.messages'));
 *     query.subscribe(({ rows, status }) => render(rows, status));
 *     await query.start();
 */
export class LiveQueryController<T = RowData> {
  #snapshot: LiveQueryControllerSnapshot<T> = { rows: [], loading: false, connected: false, status: 'idle' };
  readonly #listeners = new Set<LiveQueryControllerListener<T>>();
  /** Aborts the current subscription. */
  #abort = new AbortController();

  constructor(
    private readonly client: Pick<LiveCalls, 'live'>,
    readonly descriptor: LiveQueryDescriptor<T>,
    private readonly options: LiveQueryControllerOptions = {},
  ) {}

  getSnapshot(): LiveQueryControllerSnapshot<T> {
    return this.#snapshot;
  }

  subscribe(listener: LiveQueryControllerListener<T>): Unsubscribe {
    this.#listeners.add(listener);
    return async () => void this.#listeners.delete(listener);
  }

  #show(status: LiveQueryControllerStatus, more: Partial<LiveQueryControllerSnapshot<T>> = {}): void {
    const loading = status === 'loading' || status === 'reconnecting';
    this.#snapshot = { ...this.#snapshot, error: undefined, loading, connected: status === 'live', status, ...more };
    this.#listeners.forEach((listener) => listener(this.#snapshot));
  }

  /**
   * Starts or restarts the query. Resolves when the server has acknowledged or rejected it; in the second case, the
   * snapshot contains the error.
   */
  async start(): Promise<void> {
    this.#abort.abort();
    const { signal } = (this.#abort = new AbortController());
    this.#show(this.#snapshot.rows.length > 0 ? 'reconnecting' : 'loading');
    const { subscriptionSql, projection, getKey, mapRow } = this.descriptor;
    try {
      await this.client.live<T>(
        subscriptionSql,
        (rows) => this.#show('live', { rows: projectLiveRows(rows, projection) }),
        {
          ...this.options,
          getKey,
          mapRow,
          signal,
          onError: (event) => {
            this.#show('error', { error: new Error(event.message) });
            this.options.onError?.(event);
          },
          onCheckpoint: (checkpoint) => {
            const { lastSeqId, lastVersionId } = checkpoint;
            this.#show(this.#snapshot.status, { lastSeqId, lastVersionId });
            this.options.onCheckpoint?.(checkpoint);
          },
        },
      );
    } catch (error) {
      if (!signal.aborted) {
        this.#show('error', { error: error as Error });
      }
    }
  }

  refetch(): Promise<void> {
    return this.start();
  }

  async dispose(): Promise<void> {
    this.#abort.abort();
    this.#show('disposed');
    this.#listeners.clear();
  }
}
