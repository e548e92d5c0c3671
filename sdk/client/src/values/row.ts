import { KalamCellValue, wrapRowMap, type RowData } from './cell.js';
import { byColumn } from './columns.js';
import { BoundFileRef, type FileRef, type FileRefContext } from './file.js';

const toValues = byColumn([], (value) => (value instanceof KalamCellValue ? value.toJson() : value) as unknown);

/** A row that is bound to its server and table, so that its files have download URLs. */
export class KalamRow<T extends object = Record<string, unknown>> {
  /** The row's raw values, as the server sent them. */
  readonly data: T;
  readonly #row: Record<string, unknown>;
  readonly #context: FileRefContext;
  #cells?: RowData;

  /** Wraps a row, which can contain either raw values or `KalamCellValue` cells. */
  constructor(row: T | RowData, context: FileRefContext) {
    this.#row = row as Record<string, unknown>;
    this.#context = context;
    this.data = toValues(this.#row) as T;
  }

  get typedData(): RowData {
    return (this.#cells ??= wrapRowMap(this.#row));
  }
  /** Returns the cell of a column, or a NULL cell if the row has no such column. */
  cell(column: keyof T): KalamCellValue {
    return this.typedData[column as string] ?? KalamCellValue.from(null);
  }
  file(column: keyof T): BoundFileRef | null {
    const file = this.cell(column).asFile();
    return file && new BoundFileRef(file, this.#context);
  }
}

export function wrapRows<T extends object = Record<string, unknown>>(
  rows: readonly (T | RowData)[],
  context: FileRefContext,
): KalamRow<T>[] {
  return rows.map((row) => new KalamRow<T>(row, context));
}

/** Returns the file reference in a cell or a raw value, or null if it contains none. */
export const parseFileRef = (value: unknown): FileRef | null => KalamCellValue.from(value).asFile();
export const parseFileRefs = (values: readonly unknown[]): FileRef[] => values.flatMap((v) => parseFileRef(v) ?? []);
