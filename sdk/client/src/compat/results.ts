// Legacy helpers that reorder the columns of a response.
import type { QueryResponse } from '../queries.js';

/** The columns of `system.tables` in display order, with the most informative first. */
export const SYSTEM_TABLES_ORDER = [
  'table_id',
  'table_name',
  'namespace',
  'table_type',
  'created_at',
  'storage_location',
  'storage_id',
  'use_user_storage',
  'flush_policy',
  'schema_version',
  'deleted_retention_hours',
  'access_level',
];

/** Returns `names` with the preferred ones first, in the order of `preferred`. The others retain their order. */
export function sortColumns(names: readonly string[], preferred: readonly string[]): string[] {
  return [...preferred.filter((name) => names.includes(name)), ...names.filter((name) => !preferred.includes(name))];
}

/** Returns a copy of the response whose first result has the preferred columns first, and its rows as arrays. */
export function normalizeQueryResponse(response: QueryResponse, preferred: readonly string[]): QueryResponse {
  const [first, ...others] = response.results ?? [];
  if (!first?.schema) {
    return response;
  }
  const { schema, rows = [] } = first;
  const columns = sortColumns(
    schema.map(({ name }) => name),
    preferred,
  ).map((name) => schema.find((column) => column.name === name)!);
  const cells = (row: unknown[] | Record<string, unknown>) =>
    columns.map((column) => (Array.isArray(row) ? row[schema.indexOf(column)] : row[column.name]) ?? null);
  const result = { ...first, schema: columns.map((column, index) => ({ ...column, index })), rows: rows.map(cells) };
  return { ...response, results: [result, ...others] };
}
