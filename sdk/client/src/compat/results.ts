// The columns of an answer in an order of one's own.
import type { QueryResponse } from '../queries.js';

/** Columns of `system.tables`, those first that tell most. */
export const SYSTEM_TABLES_ORDER = [
  'table_id', 'table_name', 'namespace', 'table_type', 'created_at', 'storage_location', 'storage_id',
  'use_user_storage', 'flush_policy', 'schema_version', 'deleted_retention_hours', 'access_level',
];

/** The preferred names that there are, in their order, then the others as they stood. */
export function sortColumns(names: readonly string[], preferred: readonly string[]): string[] {
  return [...preferred.filter((name) => names.includes(name)), ...names.filter((name) => !preferred.includes(name))];
}

/** The first result with its columns in this order, its rows as arrays. */
export function normalizeQueryResponse(response: QueryResponse, preferred: readonly string[]): QueryResponse {
  const [first, ...others] = response.results ?? [];
  if (!first?.schema) {
    return response;
  }
  const { schema, rows = [] } = first;
  const columns = sortColumns(schema.map(({ name }) => name), preferred)
    .map((name) => schema.find((column) => column.name === name)!);
  const cells = (row: unknown[] | Record<string, unknown>) => columns.map((column) =>
    (Array.isArray(row) ? row[schema.indexOf(column)] : row[column.name]) ?? null);
  const result = { ...first, schema: columns.map((column, index) => ({ ...column, index })), rows: rows.map(cells) };
  return { ...response, results: [result, ...others] };
}
