// `events`: the events of a live query as an async iterator.
import type { AllowedSql } from './allowed.js';
import type { LiveEvent, LiveQuery, LiveSource, LiveSubscription } from './live.js';
import type { AnyTables } from './schema.js';
import { withRows } from './values/columns.js';
import { plain, type PlainOptions } from './values/plain.js';

type WithRows<E, T> = E extends unknown ? { [K in keyof E]: K extends 'rows' | 'old_values' ? T[] : E[K] } : never;
/** An event of a live query, with rows of type `T`. There is no error event, because the iterator throws errors. */
export type RowEvent<T> = WithRows<Exclude<LiveEvent, { type: 'error' }>, T>;

const MAX_BUFFERED = 1000;

export interface Iterators<S = AnyTables> {
  /**
   * Iterates over the events of a live query, with rows as plain objects:
   *
   *     for await (const event of client.events('SELECT * FROM chat.messages', { signal })) { … }
   *
   * The iteration ends when the signal is aborted, and throws a `KalamError` if the query fails. If the loop falls
   * 1,000 events behind, the subscription is paused, and later resumes from the same position.
   */
  events<T = Record<string, unknown>>(sql: AllowedSql<S>, options?: EventsOptions): AsyncGenerator<RowEvent<T>, void>;
}
export interface EventsOptions extends Omit<LiveQuery, 'sql'> {
  signal?: AbortSignal;
}

export const createIterators = (source: LiveSource, options: PlainOptions): Iterators => ({
  async *events<T>(sql: string, { signal, ...query }: EventsOptions = {}) {
    const buffered: LiveEvent[] = [];
    let wake = () => {};
    let toRow = plain<T>([], options);
    let subscription: LiveSubscription | undefined;

    function onEvent(event: LiveEvent): void {
      if (buffered.push(event) >= MAX_BUFFERED) {
        query.from = subscription!.lastSeq;
        stop();
      }
      wake();
    }
    function stop(): void {
      subscription?.stop();
      subscription = undefined;
      wake();
    }

    signal?.addEventListener('abort', stop);
    try {
      while (!signal?.aborted) {
        const event = buffered.shift();
        if (event?.type === 'error') {
          throw event.error;
        } else if (event) {
          toRow = event.type === 'subscription_ack' ? plain<T>(event.schema, options) : toRow;
          yield withRows(event, toRow) as RowEvent<T>;
        } else if (subscription) {
          await new Promise<void>((done) => (wake = done));
        } else {
          subscription = source.subscribe({ sql, ...query }, onEvent);
        }
      }
    } finally {
      signal?.removeEventListener('abort', stop);
      stop();
    }
  },
});
