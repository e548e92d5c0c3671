// The public value types and conversion functions.
export { KalamCellValue, wrapper, type JsonValue, type RowData } from './cell.js';
export { FileRef, type FileRefData } from './file.js';
export { plain, plainValue, type PlainOptions } from './plain.js';
export { SeqId } from './seq.js';
export type { TemporalTimestamp, WithTemporal } from './temporal.js';
