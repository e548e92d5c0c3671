// Exports a query result as a file.
import type { Cell, Column } from '@kalamdb/client';
import { quoteName, quoteText } from '../../data/catalog.js';
import { saved } from '../../data/saved.js';
import { save, toCsv, escapeFormula } from '../../data/save.js';
import { isNumber, toText } from '../../data/values.js';

export interface Exported {
  columns: readonly Column[];
  rows: number;
  cell: (row: number, column: number) => Cell;
  /** The statement that produced the result. */
  sql: string;
}

type Writer = (result: Exported) => string;

/** Returns the name of the first table in a query's FROM clause. */
export const tableOf = (sql: string) => /\bFROM\s+([\w."]+)/i.exec(sql)?.[1];

const textsOf = ({ columns, rows, cell }: Exported) =>
  Array.from({ length: rows }, (_, row) =>
    columns.map(({ data_type }, column) => toText(cell(row, column), data_type)),
  );

const csv: Writer = (result) => toCsv([result.columns.map(({ name }) => name), ...textsOf(result)]);
const sheet: Writer = (result) =>
  toCsv([result.columns.map(({ name }) => name), ...textsOf(result)].map((texts) => texts.map(escapeFormula)));

/**
 * Writes the rows as JSON. Large numbers remain strings, as the server sends them, and JSON values are copied as is.
 */
const json: Writer = ({ columns, rows, cell }) => {
  const part = (value: Cell, type: Column['data_type']) => {
    if (type === 'Json' && value !== null) {
      return String(value);
    }
    return JSON.stringify(/^(Timestamp|DateTime|Date|Time)$/.test(String(type)) ? toText(value, type) : value);
  };
  const objects = Array.from({ length: rows }, (_, row) =>
    columns
      .map(({ name, data_type: type }, column) => `${JSON.stringify(name)}:${part(cell(row, column), type)}`)
      .join(),
  );
  return `[\n  ${objects.map((one) => `{${one}}`).join(',\n  ')}\n]\n`;
};

const markdown: Writer = (result) => {
  const row = (texts: (string | null)[]) =>
    `| ${texts.map((text) => (text ?? '').replaceAll('|', '\\|').replace(/\r?\n/g, '<br>')).join(' | ')} |\n`;
  const bar = result.columns.map(({ data_type }) => (isNumber(data_type) ? '---:' : '---'));
  return row(result.columns.map(({ name }) => name)) + `|${bar.join('|')}|\n` + textsOf(result).map(row).join('');
};

const insert: Writer = (result) => {
  const { columns, sql } = result;
  const table = tableOf(sql) ?? 'table_name';
  const literal = (text: string | null, i: number) => {
    if (text === null) {
      return 'NULL';
    }
    const type = columns[i]!.data_type;
    if (isNumber(type) && /^-?[\d.]+$/.test(text)) {
      return text;
    }
    return type === 'Boolean' ? text.toUpperCase() : quoteText(text);
  };
  const names = columns.map(({ name }) => quoteName(name)).join(', ');
  return textsOf(result)
    .map((texts) => `INSERT INTO ${table} (${names}) VALUES (${texts.map(literal).join(', ')});\n`)
    .join('');
};

export const formats = {
  'CSV for spreadsheets': { write: sheet, end: 'csv', type: 'text/csv' },
  CSV: { write: csv, end: 'csv', type: 'text/csv' },
  JSON: { write: json, end: 'json', type: 'application/json' },
  Markdown: { write: markdown, end: 'md', type: 'text/markdown' },
  INSERT: { write: insert, end: 'sql', type: 'application/sql' },
} as const;

/** Downloads a result. The file is named after the saved query, or else after the query's table or tab. */
export function download(format: keyof typeof formats, result: Exported, query: string): void {
  const { write, end, type } = formats[format];
  const isSaved = saved.value.some(({ name }) => name === query);
  const name = (isSaved ? query : (tableOf(result.sql) ?? query)).replace(/[\\/:*?"<>|\p{Cc}]+/gu, ' ').trim();
  save(`${name || 'result'}.${end}`, type, write(result));
}
