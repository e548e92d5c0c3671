// `live`, `liveEvents` and `subscribe`: subscriptions that invoke a callback. Their rows consist of `KalamCellValue`
// cells.
import type { AllowedSql, Selectable } from './allowed.js';
import type { Unsubscribe } from './client.js';
import { KalamError } from './errors.js';
import type {
  LiveEventsOptions,
  LiveOptions,
  SubscriptionErrorEvent,
  SubscriptionEvent,
  SubscriptionInfo,
} from './events.js';
import type { LiveEvent, LiveQuery, LiveSource, LiveSubscription } from './live.js';
import type { Row } from './messages.js';
import { createRows } from './rows.js';
import type { AnyTables } from './schema.js';
import { tableParts } from './statements.js';
import { wrapper, type RowData } from './values/cell.js';
import { withRows } from './values/columns.js';
import { SeqId } from './values/seq.js';

export interface LiveCalls<S = AnyTables> {
  /**
   * Calls `callback` with all rows of the query, initially and after every change. When the server has acknowledged the
   * subscription, resolves to a function that ends it. Rejects with a `KalamError` if the server rejects the query.
   */
  live<T = RowData>(sql: AllowedSql<S>, callback: (rows: T[]) => void, options?: LiveOptions<T>): Promise<Unsubscribe>;
  /** Calls `callback` with each message of the subscription. Resolves and rejects like `live`. */
  liveEvents(
    sql: AllowedSql<S>,
    callback: (event: SubscriptionEvent) => void,
    options?: LiveEventsOptions,
  ): Promise<Unsubscribe>;
  /** Another name of `liveEvents`. */
  subscribeWithSql(
    sql: AllowedSql<S>,
    callback: (event: SubscriptionEvent) => void,
    options?: LiveEventsOptions,
  ): Promise<Unsubscribe>;
  /** Works like `liveEvents`, for all rows and columns of a table. */
  subscribe(
    table: Selectable<S>,
    callback: (event: SubscriptionEvent) => void,
    options?: LiveEventsOptions,
  ): Promise<Unsubscribe>;
  /** Lists the open subscriptions that these methods have started. */
  getSubscriptions(): SubscriptionInfo[];
  getSubscriptionCount(): number;
  /** Ends the subscription with this id. Does nothing if the id is unknown. */
  unsubscribe(id: string): Promise<void>;
  /** Ends all subscriptions that `getSubscriptions` lists. */
  unsubscribeAll(): Promise<void>;
}

type ToCells = (row: Row) => RowData;

function toQuery(sql: string, options: LiveEventsOptions): LiveQuery {
  const { params, from, lastRows, last_rows, batchSize, batch_size } = { ...options, ...options.subscriptionOptions };
  return {
    sql,
    params,
    lastRows: lastRows ?? last_rows,
    batchSize: batchSize ?? batch_size,
    from: from === undefined ? from : String(SeqId.from(from)),
  };
}

const toErrorEvent = (id: string, { code, message, sqlstate, hint }: KalamError): SubscriptionErrorEvent => ({
  type: 'error',
  subscription_id: id,
  code,
  message,
  sqlstate,
  hint,
});

/**
 * Returns a function that computes the key by which rows are deduplicated; the last row with a key wins. Without a key
 * option, every row is distinct.
 */
function keyOf<T>({ getKey: key }: LiveOptions<T>): (cells: RowData, row: T) => unknown {
  if (typeof key === 'function') {
    return (cells, row) => key(row) ?? cells;
  }
  return key ? (cells) => JSON.stringify([key].flat().map((column) => cells[column])) : (cells) => cells;
}

export function createLiveCalls(source: LiveSource): LiveCalls {
  const open = new Map<string, { sql: string; createdAt: Date; subscription: LiveSubscription; stop: Unsubscribe }>();

  /**
   * Starts a subscription. `listener` returns true if the application has now received everything up to this event, so
   * that its position can be reported as a checkpoint to resume from.
   */
  async function start(
    sql: string,
    options: LiveEventsOptions,
    listener: (event: LiveEvent, toCells: ToCells, id: string) => boolean,
  ): Promise<Unsubscribe> {
    let toCells = wrapper();
    let last: string | undefined;

    function onEvent(event: LiveEvent): void {
      if (event.type === 'subscription_ack') {
        toCells = wrapper(event.schema);
      } else if (event.type === 'error') {
        void stop();
        if (!subscription.schema || event.error.code === 'DISCONNECTED') {
          // Do not emit an error event, because either the subscribe call rejects with this error or the application
          // has disconnected.
          return;
        }
      }
      const isDelivered = listener(event, toCells, id);
      if (event.type === 'error') {
        options.onError?.(toErrorEvent(id, event.error));
      } else if (isDelivered && subscription.lastSeq && subscription.lastSeq !== last) {
        last = subscription.lastSeq;
        options.onCheckpoint?.({ subscriptionId: id, lastSeqId: SeqId.from(last) });
      }
    }

    const subscription = source.subscribe(toQuery(sql, options), onEvent);
    const { id } = subscription;
    const stop = async () => {
      subscription.stop();
      open.delete(id);
      options.signal?.removeEventListener('abort', stop);
    };
    open.set(id, { sql, createdAt: new Date(), subscription, stop });
    options.signal?.addEventListener('abort', stop);
    if (options.signal?.aborted) {
      void stop();
    }
    try {
      await subscription.ready;
    } catch (cause) {
      const { code, message } = cause as KalamError;
      throw new KalamError(code, `Subscription failed (${code}): ${message}`, { ...(cause as KalamError), cause });
    }
    return stop;
  }

  const liveEvents: LiveCalls['liveEvents'] = (sql, callback, options = {}) =>
    start(sql, options, (event, toCells, id) => {
      if (event.type !== 'reconnecting') {
        callback(
          event.type === 'error' ? toErrorEvent(id, event.error) : (withRows(event, toCells) as SubscriptionEvent),
        );
      }
      return true;
    });

  return {
    live<T>(sql: string, callback: (rows: T[]) => void, options: LiveOptions<T> = {}) {
      const { limit = Infinity, mapRow } = options;
      const key = keyOf(options);
      let toCells: ToCells;
      const rows = createRows((row): [unknown, T] => {
        const cells = toCells(row);
        const shown = mapRow ? mapRow(cells) : (cells as T);
        return [key(cells, shown), shown];
      });
      let isOrdered = false;
      return start(sql, options, (event, wrap) => {
        toCells = wrap;
        isOrdered = event.type === 'subscription_ack' ? event.order !== undefined : isOrdered;
        const isDelivered = rows.apply(event);
        if (isDelivered) {
          const all = [...new Map(rows.list()).values()];
          const from = isOrdered ? 0 : Math.max(0, all.length - limit);
          callback(all.slice(from, from + limit));
        }
        return isDelivered;
      });
    },

    liveEvents,
    subscribeWithSql: liveEvents,
    async subscribe(table, ...more) {
      tableParts(table); // throws if it is not a table name
      return liveEvents(`SELECT * FROM ${table}`, ...more);
    },

    getSubscriptions: () =>
      [...open].map(
        ([
          id,
          {
            sql,
            createdAt,
            subscription: { lastSeq },
          },
        ]) => ({ id, tableName: sql, createdAt, lastSeqId: lastSeq ? SeqId.from(lastSeq) : undefined, closed: false }),
      ),
    getSubscriptionCount: () => open.size,
    unsubscribe: async (id) => open.get(id)?.stop(),
    unsubscribeAll: async () => open.forEach(({ stop }) => void stop()),
  };
}
