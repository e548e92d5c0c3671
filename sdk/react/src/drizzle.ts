// What is needed of Drizzle's tables and conditions, by their own methods: who does not use Drizzle has none of it.
export interface DrizzleTable {
  readonly $inferSelect: Record<string, unknown>;
  readonly $inferInsert: Record<string, unknown>;
}

/** A condition or an order. */
export interface Fragment {
  getSQL(): unknown;
}

interface Column {
  name: string;
  getSQLType(): string;
  mapFromDriverValue(value: unknown): unknown;
  mapToDriverValue(value: unknown): unknown;
}

interface Sql {
  toQuery(config: object): { sql: string; params: unknown[] };
}

type Values = Record<string, unknown>;

const of = <T>(table: DrizzleTable, symbol: string) => (table as never as Record<symbol, T>)[Symbol.for(symbol)];
const columnsOf = (table: DrizzleTable) => of<Record<string, Column>>(table, 'drizzle:Columns');
/** `ns.table` is two names. */
const quote = (name: string) => name.split('.').map((part) => `"${part.replaceAll('"', '""')}"`).join('.');

export function tableName(table: string | DrizzleTable): string {
  if (typeof table === 'string') {
    return table;
  }
  const schema = of<string | undefined>(table, 'drizzle:Schema');
  return (schema ? `${schema}.` : '') + of<string>(table, 'drizzle:Name');
}

/** Converts a field for `insert` and `update`. They take the value of a JSON column, but Drizzle produces its text. */
function toColumnValue(column: Column, field: unknown): unknown {
  const value = field == null ? field : column.mapToDriverValue(field);
  return typeof value === 'string' && /^jsonb?$/i.test(column.getSQLType()) ? JSON.parse(value) : value;
}

/** Values by the names of the columns, as they are sent. */
export function toColumns(table: string | DrizzleTable, values: Values): Values {
  return typeof table === 'string' ? values : Object.fromEntries(Object.entries(values).map(([field, value]) => {
    const column = columnsOf(table)[field];
    return column ? [column.name, toColumnValue(column, value)] : [field, value];
  }));
}

/** A row of the server as the table declares it. */
export function toFields(table: DrizzleTable, row: Values): Values {
  return Object.fromEntries(Object.entries(columnsOf(table)).map(([field, column]) => {
    const value = row[column.name] ?? null;
    return [field, value === null ? null : column.mapFromDriverValue(value)];
  }));
}

/** The table's rows, in SQL. */
export function toSelect(
  table: DrizzleTable, where?: Fragment, orderBy: readonly Fragment[] = [], limit?: number,
): { sql: string; params: unknown[] } {
  const params: unknown[] = [];
  const config = {
    casing: { getColumnCasing: (column: Column) => column.name },
    escapeName: quote,
    escapeParam: (i: number) => `$${i}`,
    escapeString: (value: string) => `'${value.replaceAll("'", "''")}'`,
    paramStartIndex: { value: 1 }, // counts on
  };
  const text = (fragment: Fragment) => {
    const query = (fragment.getSQL() as Sql).toQuery(config);
    params.push(...query.params);
    return query.sql;
  };
  const columns = Object.values(columnsOf(table)).map((column) => quote(column.name));
  const sql = `SELECT ${columns} FROM ${quote(tableName(table))}` +
    (where ? ` WHERE ${text(where)}` : '') +
    (orderBy.length > 0 ? ` ORDER BY ${orderBy.map(text)}` : '') +
    (limit === undefined ? '' : ` LIMIT ${Number(limit)}`);
  return { sql, params };
}
