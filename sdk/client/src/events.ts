// The options and callback arguments of the subscriptions in callbacks.ts.
import type { BatchControl, Column } from './messages.js';
import type { RowData } from './values/cell.js';
import type { SeqId } from './values/seq.js';

interface Event<Type extends string> {
  type: Type;
  subscription_id: string;
  // The fields of all message types are optional here, so that a program can read them without checking `type` first.
  schema?: Column[];
  resync?: boolean;
  batch_control?: BatchControl;
  change_type?: ChangeTypeRaw;
  rows?: RowData[];
  old_values?: RowData[];
  code?: string;
  message?: string;
}

export type ChangeTypeRaw = 'insert' | 'update' | 'delete';

/** The last event of a subscription that ended with an error. */
export interface SubscriptionErrorEvent extends Event<'error'> {
  code: string;
  message: string;
  sqlstate?: string;
  hint?: string;
}

/** A message of a subscription. Its rows consist of `KalamCellValue` cells. */
export type SubscriptionEvent =
  | (Event<'subscription_ack'> & { total_rows: number; schema: Column[]; batch_control: BatchControl })
  | (Event<'initial_data_batch'> & { rows: RowData[]; batch_control: BatchControl })
  | (Event<'change'> & { change_type: ChangeTypeRaw })
  | SubscriptionErrorEvent;

/** The position that a subscription has reached. Pass `lastSeqId` as the option `from` to resume there. */
export interface LiveCheckpoint {
  subscriptionId: string;
  lastSeqId: SeqId;
}

/** Options that every subscription accepts. */
export interface LiveEventsOptions {
  /** Values for the parameters $1, $2 and so on. */
  params?: readonly unknown[];
  /** Limits the initial result to this many of the newest rows. With 0, only changes are sent. */
  lastRows?: number;
  /** The maximum number of rows in one message. */
  batchSize?: number;
  /** Resumes after this `_seq`, so that only later changes are sent. */
  from?: SeqId | bigint | number | string;
  /** Ends the subscription when aborted. */
  signal?: AbortSignal;
  /** Called if the subscription ends with an error. An error before the acknowledgement rejects the call instead. */
  onError?: (event: SubscriptionErrorEvent) => void;
  /** Called whenever the callback has received everything up to a new position. */
  onCheckpoint?: (checkpoint: LiveCheckpoint) => void;

  /** Another spelling of `lastRows`. */
  last_rows?: number;
  /** Another spelling of `batchSize`. */
  batch_size?: number;
  /** The options `last_rows`, `batch_size` and `from` as a nested object. */
  subscriptionOptions?: Pick<LiveEventsOptions, 'last_rows' | 'batch_size' | 'from'>;
}

export type LiveGetKey<T> = string | string[] | ((row: T) => string | null | undefined);

export interface LiveOptions<T = RowData> extends LiveEventsOptions {
  /** Converts each row before it is passed to the callback. Called once for each version of a row. */
  mapRow?: (row: RowData) => T;
  /** The maximum number of rows: the first ones by ORDER BY, or the newest ones if the query has no order. */
  limit?: number;
  /**
   * The columns or the function that give a row's key. If several rows have the same key, only the last one is
   * returned.
   */
  getKey?: LiveGetKey<T>;
}

export interface SubscriptionInfo {
  id: string;
  /** The SQL of the query, despite the field's name. */
  tableName: string;
  createdAt: Date;
  lastSeqId?: SeqId;
  closed: boolean;
}
