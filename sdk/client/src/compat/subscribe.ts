// Legacy aliases of `live` and `liveEvents`, and methods that report on subscriptions.
import type { LiveCalls } from '../callbacks.js';
import type { Unsubscribe } from '../client.js';
import type { LiveEventsOptions, LiveOptions, SubscriptionEvent } from '../events.js';
import { tableParts } from '../statements.js';
import type { QueryCalls } from '../queries.js';
import type { RowData } from '../values/cell.js';
import type { KalamRow } from '../values/row.js';
import type { SeqId } from '../values/seq.js';
import { LiveQueryController, type LiveQueryControllerOptions } from './controller.js';
import type { LiveQueryDescriptor } from './descriptor.js';

/** A subscription message as `subscribeRows` delivers it. */
export class KalamChange<T extends object = Record<string, unknown>> {
  /** `insert`, `update` or `delete` for a change, and otherwise the type of the message. */
  readonly type: string;
  readonly rows: KalamRow<T>[];
  readonly oldValues: KalamRow<T>[];

  constructor(
    readonly raw: SubscriptionEvent,
    wrap: (row: RowData) => KalamRow<T>,
  ) {
    this.type = raw.change_type ?? raw.type;
    this.rows = (raw.rows ?? []).map(wrap);
    this.oldValues = (raw.old_values ?? []).map(wrap);
  }
}

type Listener = (event: SubscriptionEvent) => void;

export interface OlderLiveCalls {
  liveTable<T = RowData>(table: string, callback: (rows: T[]) => void, options?: LiveOptions<T>): Promise<Unsubscribe>;
  liveTableRows: OlderLiveCalls['liveTable'];
  subscribe(table: string, callback: Listener, options?: LiveEventsOptions): Promise<Unsubscribe>;
  subscribeWithSql(sql: string, callback: Listener, options?: LiveEventsOptions): Promise<Unsubscribe>;
  subscribeRows<T extends object = Record<string, unknown>>(
    table: string,
    callback: (change: KalamChange<T>) => void,
    options?: LiveEventsOptions,
  ): Promise<Unsubscribe>;
  unsubscribeAll(): Promise<void>;
  getSubscriptionCount(): number;
  isSubscribedTo(tableOrSql: string): boolean;
  getLastSeqId(id: string): SeqId | undefined;
  getLastVersionId(id: string): SeqId | undefined;
  /** Has no effect, because the server sends all batches automatically. */
  requestNextBatch(id: string): Promise<void>;
  createLiveQueryController<T = RowData>(
    descriptor: LiveQueryDescriptor<T>,
    options?: LiveQueryControllerOptions,
  ): LiveQueryController<T>;
}

export function createOlderLiveCalls(calls: LiveCalls, wrapRow: QueryCalls['wrapRow']): OlderLiveCalls {
  function all(table: string): string {
    tableParts(table); // validates the name and throws if it is not a table name
    return `SELECT * FROM ${table}`;
  }
  const liveTable: OlderLiveCalls['liveTable'] = async (table, ...more) => calls.live(all(table), ...more);
  const last = (id: string) => calls.getSubscriptions().find((s) => s.id === id)?.lastSeqId;
  return {
    liveTable,
    liveTableRows: liveTable,
    subscribe: async (table, ...more) => calls.liveEvents(all(table), ...more),
    subscribeWithSql: calls.liveEvents,
    subscribeRows: async <T extends object>(
      table: string,
      callback: (change: KalamChange<T>) => void,
      options?: LiveEventsOptions,
    ) =>
      calls.liveEvents(
        all(table),
        (event) => callback(new KalamChange(event, (row) => wrapRow<T>(row, table))),
        options,
      ),
    unsubscribeAll: async () => calls.getSubscriptions().forEach(({ id }) => void calls.unsubscribe(id)),
    getSubscriptionCount: () => calls.getSubscriptions().length,
    isSubscribedTo: (text) =>
      calls.getSubscriptions().some(({ tableName: sql }) => sql === text || sql === `SELECT * FROM ${text}`),
    getLastSeqId: last,
    getLastVersionId: last,
    requestNextBatch: async () => undefined,
    createLiveQueryController: (descriptor, options) => new LiveQueryController(calls, descriptor, options),
  };
}
