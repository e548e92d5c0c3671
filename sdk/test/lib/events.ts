// Constructors for live query events, for tests that run without a server.
import type {
  BatchControl,
  Change,
  Column,
  ColumnFlag,
  DataType,
  InitialDataBatch,
  Row,
  SubscriptionAck,
} from '../../client/src/messages.js';

const subscription_id = 's';
const control = (more: boolean): BatchControl => ({
  batch_num: 0,
  has_more: more,
  status: more ? 'loading' : 'ready',
  last_seq_id: null,
});

export const column = (name: string, data_type: DataType, ...flags: ColumnFlag[]): Column => ({
  name,
  data_type,
  index: 0,
  flags,
});
/** Returns the `key` that the server sends for these columns. */
function keyOf(schema: Column[]): string[] {
  const flagged = (flag: ColumnFlag) => schema.filter(({ flags }) => flags?.includes(flag));
  return [flagged('pk'), flagged('uq'), schema].find(({ length }) => length > 0)?.map(({ name }) => name) ?? [];
}
export const ack = (schema: Column[], more: Partial<SubscriptionAck> = {}): SubscriptionAck => ({
  type: 'subscription_ack',
  subscription_id,
  total_rows: 0,
  schema,
  key: keyOf(schema),
  batch_control: control(true),
  ...more,
});
export const batch = (rows: Row[], more = false): InitialDataBatch => ({
  type: 'initial_data_batch',
  subscription_id,
  rows,
  batch_control: control(more),
});
export const insert = (...rows: Row[]): Change => ({ type: 'change', subscription_id, change_type: 'insert', rows });
export const update = (row: Row, old: Row): Change => ({
  type: 'change',
  subscription_id,
  change_type: 'update',
  rows: [row],
  old_values: [old],
});
export const remove = (...old_values: Row[]): Change => ({
  type: 'change',
  subscription_id,
  change_type: 'delete',
  old_values,
});
