// Rows in JavaScript's own values, as `kalam types` describes them.
import type { Cell, Column, DataType, Row } from '../messages.js';
import { byColumn } from './columns.js';
import { parsed, toBigInt, toBytes, toDate, toDay, toTime } from './convert.js';
import { FileRef } from './file.js';

export interface PlainOptions {
  /** What a BIGINT becomes: text, which JSON can hold, or BigInt. */
  bigint?: 'string' | 'bigint';
}

/** One cell of a column of that type. */
export function plainValue(value: Cell, type?: DataType, options: PlainOptions = {}): unknown {
  if (value === null) {
    return null;
  }
  switch (type) {
    case 'BigInt':
      return options.bigint === 'bigint' ? toBigInt(value) : value;
    case 'Float':
    case 'Double':
      return Number(value); // NaN and infinities come as text
    case 'Timestamp':
    case 'DateTime':
      return toDate(value, type);
    case 'Date':
      return toDay(value)?.toISOString().split('T')[0];
    case 'Time':
      return toTime(value);
    case 'Json':
      return parsed(value);
    case 'Bytes':
      return toBytes(value);
    case 'File':
      return FileRef.from(value);
    default:
      return value;
  }
}

/** Makes typed objects of rows with these columns. */
export function plain<T = Record<string, unknown>>(
  schema: readonly Column[], options: PlainOptions = {},
): (row: readonly Cell[] | Row) => T {
  return byColumn(schema, (value, type) => plainValue(value, type, options)) as (row: readonly Cell[] | Row) => T;
}
