// Lists schemas, tables and columns for Kysely's migrations and for type generators.
import { sql, type DatabaseIntrospector, type Kysely, type SchemaMetadata, type TableMetadata } from 'kysely';

interface FoundColumn {
  schema: string;
  table: string;
  isView: boolean;
  name: string;
  dataType: string;
  isNullable: boolean;
  preset: string | null;
}

export const introspector = (db: Kysely<any>): DatabaseIntrospector => ({
  getSchemas: async () =>
    (await sql<SchemaMetadata>`SELECT schema_name AS name FROM information_schema.schemata`.execute(db)).rows,
  async getTables(options) {
    const { rows } = await sql<FoundColumn>`
SELECT table_schema AS schema, table_name AS table, table_type = 'VIEW' AS "isView", column_name AS name,
udt_name AS "dataType", is_nullable = 'YES' AS "isNullable", column_default AS preset
FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
WHERE table_schema NOT IN ('information_schema', 'pg_catalog', 'system', 'dba')
ORDER BY table_schema, table_name, ordinal_position`.execute(db);
    const tables: (TableMetadata & { columns: object[] })[] = [];
    for (const { schema, table, isView, preset, ...column } of rows) {
      let last = tables.at(-1);
      if (last?.name !== table || last.schema !== schema) {
        tables.push((last = { schema, name: table, isView, isForeign: false, columns: [] }));
      }
      last.columns.push({ ...column, hasDefaultValue: !!preset, isAutoIncrementing: /snowflake/i.test(preset!) });
    }
    return tables.filter(({ name }) => options?.withInternalKyselyTables || !/^kysely_migration/.test(name));
  },
});
