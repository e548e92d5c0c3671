// Reads Drizzle tables and conditions through their own methods, without importing Drizzle. Applications that do not
// use Drizzle therefore do not depend on it.
export interface DrizzleTable {
  readonly $inferSelect: Record<string, unknown>;
  readonly $inferInsert: Record<string, unknown>;
}

/** A Drizzle condition or sort expression. */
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
const quote = (name: string) => `"${name.replaceAll('"', '""')}"`;
const nameOf = (table: DrizzleTable) => of<string>(table, 'drizzle:Name');
const schemaOf = (table: DrizzleTable) => of<string | undefined>(table, 'drizzle:Schema');

/** Returns the parts of a table's name. Without a schema, as in `pgTable('chat.messages')`, the first dot ends one. */
function partsOf(table: DrizzleTable): string[] {
  const schema = schemaOf(table);
  return schema ? [schema, nameOf(table)] : nameOf(table).split(/\.(.+)/, 2);
}

/** Returns a table's name as in SQL, with quotes only where they are needed. */
export function tableName(table: string | DrizzleTable): string {
  if (typeof table === 'string') {
    return table;
  }
  return partsOf(table)
    .map((part) => (/^[a-z_][a-z\d_]*$/.test(part) ? part : quote(part)))
    .join('.');
}

/**
 * Converts a Drizzle field to the value that the client's `insert` and `update` expect. For a JSON column they expect
 * the parsed value, but Drizzle produces JSON text.
 */
function toColumnValue(column: Column, field: unknown): unknown {
  const value = field == null ? field : column.mapToDriverValue(field);
  return typeof value === 'string' && /^jsonb?$/i.test(column.getSQLType()) ? JSON.parse(value) : value;
}

/**
 * Converts the fields of a Drizzle row to column names and driver values. If `table` is a string, returns `values`
 * unchanged.
 */
export function toColumns(table: string | DrizzleTable, values: Values): Values {
  return typeof table === 'string'
    ? values
    : Object.fromEntries(
        Object.entries(values).map(([field, value]) => {
          const column = columnsOf(table)[field];
          return column ? [column.name, toColumnValue(column, value)] : [field, value];
        }),
      );
}

/** Converts a row from the server to the field names and types that the Drizzle table declares. */
export function toFields(table: DrizzleTable, row: Values): Values {
  return Object.fromEntries(
    Object.entries(columnsOf(table)).map(([field, column]) => {
      const value = row[column.name] ?? null;
      return [field, value === null ? null : column.mapFromDriverValue(value)];
    }),
  );
}

/** Builds the SELECT statement and its parameters for the rows of a Drizzle table. */
export function toSelect(
  table: DrizzleTable,
  where?: Fragment,
  orderBy: readonly Fragment[] = [],
  limit?: number,
): { sql: string; params: unknown[] } {
  const params: unknown[] = [];
  const from = partsOf(table).map(quote).join('.');
  const config = {
    casing: { getColumnCasing: (column: Column) => column.name },
    escapeName: (name: string) => (!schemaOf(table) && name === nameOf(table) ? from : quote(name)),
    escapeParam: (i: number) => `$${i}`,
    escapeString: (value: string) => `'${value.replaceAll("'", "''")}'`,
    paramStartIndex: { value: 1 }, // Drizzle increments this, so numbering continues across fragments
  };
  const text = (fragment: Fragment) => {
    const query = (fragment.getSQL() as Sql).toQuery(config);
    params.push(...query.params);
    return query.sql;
  };
  const columns = Object.values(columnsOf(table)).map((column) => quote(column.name));
  const sql =
    `SELECT ${columns} FROM ${from}` +
    (where ? ` WHERE ${text(where)}` : '') +
    (orderBy.length > 0 ? ` ORDER BY ${orderBy.map(text)}` : '') +
    (limit === undefined ? '' : ` LIMIT $${params.push(Number(limit))}`);
  return { sql, params };
}
