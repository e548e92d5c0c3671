// The public value types and conversion functions.
export { KalamCellValue, wrapRowMap, wrapper, type JsonValue, type RowData } from './cell.js';
export { BoundFileRef, FileRef, type FileRefContext, type FileRefData } from './file.js';
export { plain, plainValue, type PlainOptions } from './plain.js';
export { KalamRow, parseFileRef, parseFileRefs, wrapRows } from './row.js';
export { SeqId } from './seq.js';
