// Parses column type names in the formats of the server and of older tools.
import type { DataType } from '@kalamdb/client';

export type KalamDataTypeKind = Extract<DataType, string> | 'Embedding' | 'Decimal';

export interface KalamDataTypeDescriptor {
  kind: KalamDataTypeKind;
  /** The type as written in CREATE TABLE, such as `DECIMAL(10, 2)`. */
  sqlName: string;
  /** The number of dimensions of an EMBEDDING. */
  dimension?: number;
  /** The precision and scale of a DECIMAL. */
  precision?: number;
  scale?: number;
  /** True for an array, whose elements the other fields describe. */
  isArray?: true;
}

const patterns: [RegExp, KalamDataTypeKind][] = [
  [/^bool/, 'Boolean'],
  [/^(smallint|int2|int16)/, 'SmallInt'],
  [/^(bigint|int8|int64)/, 'BigInt'],
  [/^interval/, 'Interval'],
  [/^int/, 'Int'],
  [/^(double|float8|float64)/, 'Double'],
  [/^(float|real)/, 'Float'],
  [/^(datetime|timestamptz)/, 'DateTime'],
  [/^timestamp/, 'Timestamp'],
  [/^date/, 'Date'],
  [/^time/, 'Time'],
  [/^json/, 'Json'],
  [/^(bytes|bytea|blob|(large)?binary)/, 'Bytes'],
  [/^uuid/, 'Uuid'],
  [/^inet/, 'Inet'],
  [/^file/, 'File'],
  [/^embedding/, 'Embedding'],
  [/^(decimal|numeric)/, 'Decimal'],
];

/** Parses a type such as `BigInt`, `DECIMAL(10, 2)` or `{ Embedding: 384 }`. An unknown type is treated as `Text`. */
export function parseKalamDataType(type: unknown): KalamDataTypeDescriptor {
  const element = typeof type === 'string' ? /^(.+)\[\]$/.exec(type)?.[1] : (type as { Array?: unknown } | null)?.Array;
  if (element) {
    const parsed = parseKalamDataType(element);
    return { ...parsed, sqlName: `${parsed.sqlName}[]`, isArray: true };
  }
  const text = (typeof type === 'string' ? type : (JSON.stringify(type) ?? '')).toLowerCase();
  const name = text.replace(/^\W+/, '');
  const kind = patterns.find(([pattern]) => pattern.test(name))?.[1] ?? 'Text';
  const [first = NaN, second = 0] = (/\D(\d+)\D+(\d+)?/.exec(text)?.slice(1) ?? []).filter(Boolean).map(Number);
  if (kind === 'Embedding' && first > 0) {
    return { kind, sqlName: `EMBEDDING(${first})`, dimension: first };
  }
  if (kind === 'Decimal' && /unconstrained|^numeric$/.test(text)) {
    return { kind, sqlName: 'NUMERIC' };
  }
  if (kind === 'Decimal' && first > 0) {
    return { kind, sqlName: `DECIMAL(${first}, ${second})`, precision: first, scale: second };
  }
  return { kind, sqlName: kind === 'Float' ? 'REAL' : kind.toUpperCase() };
}
