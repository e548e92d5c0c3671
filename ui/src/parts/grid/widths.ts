// Computes the column widths of a grid.
import type { Column } from '@kalamdb/client';
import { toCell, typeName } from '../../data/values.js';
import type { GridProps } from './props.js';

const PADDING = 28;
/** Extra padding of the first column, which aligns its text with the page's text. */
const INDENT = 6;
/** Widths to which text and JSON columns can shrink when space is short. */
const MIN_WIDTHS: Partial<Record<string, number>> = { Text: 240, Json: 140 };
const WIDTH_MAX = 420;
/** Number of rows that are sampled for the widths. MEASURED_CELLS reduces it for tables with many columns. */
const MEASURED_ROWS = 60;
const MEASURED_CELLS = 10_000;

export const sum = (all: readonly number[]) => all.reduce((a, b) => a + b, 0);

export const measuredRows = (columns: readonly Column[]) =>
  Math.min(MEASURED_ROWS, Math.ceil(MEASURED_CELLS / columns.length));

/**
 * Computes column widths that fit the first rows, and gives any remaining space to columns with long text. If space is
 * short, hides the type names in the header, and also shrinks long text columns if that avoids horizontal scrolling.
 *
 * `longest` holds the maximum length seen in each column. It only grows, so that columns do not shrink as rows change.
 */
export function measure({ columns, rows, cell, order }: GridProps, available: number, longest: number[]) {
  const measured = Math.min(rows, measuredRows(columns));
  const texts = columns.map(({ data_type: type }, column) => {
    for (let row = 0; row < measured; row++) {
      longest[column] = Math.max(longest[column]!, toCell(cell(row, column), type).length);
    }
    return longest[column]! * 7.25;
  });
  const make = (typed: boolean) =>
    columns.map(({ name, data_type: type }, i) => {
      const wide = name.match(/[mw]/gi)?.length ?? 0;
      const title = name.length * 7.7 + wide * 5 + (typed ? typeName(type).length * 6.4 + 6 : 0) + (order ? 18 : 0);
      return Math.ceil(Math.min(Math.max(title, texts[i]!) + PADDING, WIDTH_MAX)) + (i === 0 ? INDENT : 0);
    });

  const full = make(true);
  const left = available - sum(full);
  if (left >= 0) {
    const wanted = texts.map((text) => Math.max(0, text + PADDING - WIDTH_MAX));
    const share = Math.min(1, left / Math.max(1, sum(wanted)));
    return { widths: full.map((width, i) => width + Math.floor(wanted[i]! * share)), typed: true };
  }
  const widths = make(false);
  const spare = widths.map((width, i) => Math.max(0, width - (MIN_WIDTHS[String(columns[i]!.data_type)] ?? width)));
  const part = Math.max(0, sum(widths) - available) / Math.max(1, sum(spare));
  return { widths: part > 1 ? widths : widths.map((width, i) => Math.floor(width - spare[i]! * part)), typed: false };
}
