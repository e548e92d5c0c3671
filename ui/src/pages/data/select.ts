// What is looked at, and the statements that read it: pages by key, never by OFFSET, so that the thousandth page is as
// quick as the first and rows that come meanwhile shift nothing.
import type { DataType, OrderKey, Row } from '@kalamdb/client';
import { fullName, quoteName, quoteText, type Table } from '../../data/catalog.js';
import { isNumber, toText } from '../../data/values.js';

export const operators = {
  eq: '=', ne: '≠', lt: '<', gt: '>', has: 'contains', in: 'in', null: 'is null', some: 'is not null',
} as const;
export type Operator = keyof typeof operators;
export const takesValue = (is: Operator) => is !== 'null' && is !== 'some';

export interface Filter {
  column: string;
  is: Operator;
  value: string;
}

export interface View {
  table: Table;
  filters: readonly Filter[];
  /** Else by key. */
  by?: string;
  down: boolean;
  /** Whose rows, when not our own. */
  asUser?: string;
  /** The rows as they were at this moment, in ISO 8601: they are neither followed nor written. */
  asOf?: string;
}

/**
 * As it is written in a statement. Numbers of any size stay the digits that they are. Those of a FLOAT are quoted: as a
 * number 0.1 is a DOUBLE, which no FLOAT equals.
 */
export function literal(text: string | null, type?: DataType): string {
  if (text === null) {
    return 'NULL';
  }
  return type && type !== 'Float' && isNumber(type) && /^-?\d+(\.\d+)?$/.test(text) ? text : quoteText(text);
}

/** The columns that a row is known by. Without a primary key its version has to do. */
export function keysOf({ columns }: Table): string[] {
  const keys = columns.filter(({ key }) => key).map(({ name }) => name);
  return keys.length > 0 ? keys : ['_seq'];
}

/** Views, and what the server itself keeps, have no versions: nothing can be followed or written there. */
export const hasVersions = ({ kind }: Table) => /^(user|shared|stream)$/.test(kind);

const typeOf = ({ columns }: Table, name: string) =>
  name === '_seq' ? 'BigInt' : columns.find((column) => column.name === name)?.type;

function condition(table: Table, { column, is, value }: Filter): string {
  const name = quoteName(column);
  const type = typeOf(table, column);
  switch (is) {
    case 'has':
      return `${type === 'Text' ? name : `CAST(${name} AS TEXT)`} ILIKE ` +
        literal(`%${value.replace(/[\\%_]/g, '\\$&')}%`);
    case 'in':
      return `${name} IN (${value.split(',').map((one) => literal(one.trim(), type)).join(', ')})`;
    case 'null':
      return `${name} IS NULL`;
    case 'some':
      return `${name} IS NOT NULL`;
    default:
      return `${name} ${{ eq: '=', ne: '<>', lt: '<', gt: '>' }[is]} ${literal(value, type)}`;
  }
}

const where = (parts: string[]) => (parts.length > 0 ? ` WHERE ${parts.join(' AND ')}` : '');
export const as = (user: string | undefined, sql: string) =>
  user === undefined ? sql : `EXECUTE AS USER ${literal(user)} (${sql})`;

/** A SELECT for the user and the moment of a view. */
const inView = ({ asUser, asOf }: View, sql: string) =>
  as(asUser, asOf ? `${sql} AS OF TIMESTAMP ${quoteText(asOf)}` : sql);

/** Everything that is looked at: to be followed, or counted. */
export const allSql = (view: View, what = '*') => inView(view,
  `SELECT ${what} FROM ${fullName(view.table)}${where(view.filters.map((filter) => condition(view.table, filter)))}`);

/** How the rows are sorted: what is missing comes last, whichever way the others go. */
export function orderOf({ table, by, down }: View): OrderKey[] {
  const keys = hasVersions(table) ? keysOf(table) : [];
  const names = by === undefined || by === keys[0] ? keys : [by, ...keys.filter((key) => key !== by)];
  return names.map((column) => ({ column, desc: down, nulls_first: false }));
}

/** Where the next page begins. Rows without a value in the column that sorts are read after all others. */
export interface Cursor {
  nulls: boolean;
  last?: Row;
}

export const canBeNull = ({ table, by }: View) => hasVersions(table) &&
  table.columns.some(({ name, key, nullable }) => name === by && nullable && !key);

export function pageSql(view: View, { nulls, last }: Cursor, limit: number): string {
  const { table, filters, by, down } = view;
  const names = orderOf(view).map(({ column }) => column).filter((name) => !nulls || name !== by);
  const parts = filters.map((filter) => condition(table, filter));
  if (canBeNull(view)) {
    parts.push(`${quoteName(by!)} IS ${nulls ? '' : 'NOT '}NULL`);
  }
  const after = ([name, ...rest]: string[]): string => {
    const [column, sign] = [quoteName(name!), down ? '<' : '>'];
    const value = valueOf(table, last!, name!);
    return rest.length === 0 ? `${column} ${sign} ${value}`
      : `${column} ${sign}= ${value} AND (${column} ${sign} ${value} OR (${after(rest)}))`;
  };
  if (last) {
    parts.push(after(names));
  }
  const order = names.map((name) => `${quoteName(name)}${down ? ' DESC' : ''}`).join(', ');
  const sorted = order && ` ORDER BY ${order}`;
  return inView(view, `SELECT * FROM ${fullName(table)}${where(parts)}${sorted} LIMIT ${limit}`);
}

const valueOf = (table: Table, row: Row, name: string) => {
  const type = typeOf(table, name)!;
  return literal(toText(row[name], type), type);
};

/** Tells one row from the others. */
export const isRow = (table: Table, row: Row, names = keysOf(table)) =>
  names.map((name) => `${quoteName(name)} = ${valueOf(table, row, name)}`).join(' AND ');

/** One row as it is now. */
export const rowSql = ({ table, asUser }: View, row: Row) =>
  as(asUser, `SELECT * FROM ${fullName(table)} WHERE ${isRow(table, row)}`);
