// Column builders for the types that Drizzle's PostgreSQL dialect lacks.
import { FileRef, type FileRefData } from '@kalamdb/client';
import { customType } from 'drizzle-orm/pg-core';

const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

/** A BYTES column, whose values are of type `Uint8Array`. */
export const bytes = customType<{ data: Uint8Array; driverData: unknown }>({
  dataType: () => 'bytes',
  toDriver: (value) => `\\x${hex(value)}`,
  // In nested rows, the server sends bytes as a hex string instead of an array.
  fromDriver: (value) =>
    typeof value === 'string'
      ? Uint8Array.from(value.slice(2).match(/../g) ?? [], (pair) => parseInt(pair, 16))
      : Uint8Array.from(value as number[]),
});

/**
 * A BIGINT column whose values are strings, which lose no digits. Drizzle's own `bigint` returns a number or a bigint.
 */
export const int64 = customType<{ data: string; driverData: unknown }>({
  dataType: () => 'bigint',
  fromDriver: String,
});

const vector = customType<{ data: number[]; driverData: unknown; config: { dimensions: number } }>({
  dataType: (config) => `embedding(${config?.dimensions})`,
  toDriver: (value) => JSON.stringify(value),
  fromDriver: (value) => value as number[],
});
/** An EMBEDDING column with this many dimensions, whose values are arrays of numbers. */
export const embedding = <N extends string>(name: N, dimensions: number) => vector(name, { dimensions });

/** A FILE column, whose values are of type `FileRef`. Upload the file itself with `client.queryWithFiles`. */
export const file = customType<{ data: FileRef; driverData: unknown }>({
  dataType: () => 'file',
  toDriver: (value: FileRefData) => JSON.stringify(value),
  fromDriver: (value) => FileRef.from(value)!,
});
