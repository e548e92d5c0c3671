// Legacy aliases of `live` and `liveEvents`, and methods that report on subscriptions.
import type { AllowedSql, Selectable } from '../allowed.js';
import type { LiveCalls } from '../callbacks.js';
import type { Unsubscribe } from '../client.js';
import type { LiveEventsOptions, LiveOptions, SubscriptionEvent } from '../events.js';
import type { AnyTables } from '../schema.js';
import { tableParts } from '../statements.js';
import type { RowData } from '../values/cell.js';
import type { SeqId } from '../values/seq.js';

type Listener = (event: SubscriptionEvent) => void;

export interface OlderLiveCalls<S = AnyTables> {
  liveTable<T = RowData>(
    table: Selectable<S>,
    callback: (rows: T[]) => void,
    options?: LiveOptions<T>,
  ): Promise<Unsubscribe>;
  subscribe(table: Selectable<S>, callback: Listener, options?: LiveEventsOptions): Promise<Unsubscribe>;
  subscribeWithSql(sql: AllowedSql<S>, callback: Listener, options?: LiveEventsOptions): Promise<Unsubscribe>;
  unsubscribeAll(): Promise<void>;
  getSubscriptionCount(): number;
  isSubscribedTo(tableOrSql: string): boolean;
  getLastSeqId(id: string): SeqId | undefined;
  getLastVersionId(id: string): SeqId | undefined;
  /** Has no effect, because the server sends all batches automatically. */
  requestNextBatch(id: string): Promise<void>;
}

export function createOlderLiveCalls(calls: LiveCalls): OlderLiveCalls {
  function all(table: string): string {
    tableParts(table); // validates the name and throws if it is not a table name
    return `SELECT * FROM ${table}`;
  }
  const liveTable: OlderLiveCalls['liveTable'] = async (table, ...more) => calls.live(all(table), ...more);
  const last = (id: string) => calls.getSubscriptions().find((s) => s.id === id)?.lastSeqId;
  return {
    liveTable,
    subscribe: async (table, ...more) => calls.liveEvents(all(table), ...more),
    subscribeWithSql: calls.liveEvents,
    unsubscribeAll: async () => calls.getSubscriptions().forEach(({ id }) => void calls.unsubscribe(id)),
    getSubscriptionCount: () => calls.getSubscriptions().length,
    isSubscribedTo: (text) =>
      calls.getSubscriptions().some(({ tableName: sql }) => sql === text || sql === `SELECT * FROM ${text}`),
    getLastSeqId: last,
    getLastVersionId: last,
    requestNextBatch: async () => undefined,
  };
}
