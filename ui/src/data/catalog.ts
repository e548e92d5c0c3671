// The catalog of namespaces, tables and columns, shared by all pages. It is reloaded after DDL statements, when the
// browser tab becomes visible, and when `useCatalog` detects a change.
import { signal } from '@preact/signals';
import type { DataType } from '@kalamdb/client';
import { useEffect } from 'preact/hooks';
import { client, refreshes } from '../app/server.js';
import { isAdmin } from '../app/session.js';

export interface TableColumn {
  name: string;
  type: DataType;
  key: boolean;
  nullable: boolean;
  /** The column's default value or expression. */
  default?: string;
}
export interface Table {
  namespace: string;
  name: string;
  /** The table type: `user`, `shared`, `stream`, `view` or `system`. */
  kind: string;
  /** If true, each user has private rows: it is a USER table, or a STREAM table without `SCOPE = 'SHARED'`. */
  isPartitioned: boolean;
  comment?: string;
  /** The access level of a SHARED table, such as `PUBLIC`. */
  accessLevel?: string;
  /**
   * If true, policies grant users access to rows. If false, row-level security is disabled and users have no access.
   */
  rowSecurity?: boolean;
  /** Retention period for earlier row versions, in seconds. */
  historySeconds?: number;
  /** Whether UNDO reverts a change without the rows that it wrote to this table. */
  ignoresHistory?: boolean;
  /** The table's quotas for each user: a rate such as `20 per minute`, and a size. */
  userWrites?: string;
  userBytes?: number;
  columns: TableColumn[];
}

export const tables = signal<Table[] | undefined>();

interface TableRow {
  namespace_id: string;
  table_name: string;
  table_type: string;
  table_comment: string | null;
  access_level: string | null;
  options: {
    scope?: string;
    row_security?: boolean;
    history_seconds?: number;
    ignores_history?: boolean;
    user_writes?: string;
    user_bytes?: number;
  } | null;
  columns: {
    column_name: string;
    data_type: DataType;
    is_nullable: boolean;
    is_primary_key: boolean;
    default_value: 'None' | Record<string, unknown>;
  }[];
}

function toDefault(value: TableRow['columns'][number]['default_value']): string | undefined {
  if (typeof value !== 'object' || value === null) {
    return undefined;
  }
  const [kind, content] = Object.entries(value)[0]!;
  return kind === 'FunctionCall' ? `${(content as { name: string }).name}()` : String(content);
}

export async function readCatalog(): Promise<void> {
  const found = await client.sql<TableRow>('SHOW TABLES');
  const next = found.map(
    ({ namespace_id, table_name, table_type, table_comment, access_level, options, columns }): Table => ({
      namespace: namespace_id,
      name: table_name,
      kind: table_type,
      isPartitioned: table_type === 'user' || (table_type === 'stream' && options?.scope !== 'SHARED'),
      comment: table_comment ?? undefined,
      accessLevel: access_level?.toUpperCase(),
      rowSecurity: options?.row_security,
      historySeconds: options?.history_seconds || undefined,
      ignoresHistory: options?.ignores_history,
      userWrites: options?.user_writes,
      userBytes: options?.user_bytes,
      columns: columns.map((column) => ({
        name: column.column_name,
        type: column.data_type,
        key: column.is_primary_key,
        nullable: column.is_nullable,
        default: toDefault(column.default_value),
      })),
    }),
  );
  if (JSON.stringify(next) !== JSON.stringify(tables.peek())) {
    tables.value = next;
  }
}

/** Returns true for system tables and for tables in the internal `dba` namespace. */
export const isSystem = ({ kind, namespace }: Pick<Table, 'kind' | 'namespace'>) =>
  kind === 'system' || namespace === 'dba';

export const isSystemColumn = (name: string) => name === '_seq' || name === '_deleted';

const refresh = () => void (document.hidden || !tables.peek() || readCatalog().catch(() => undefined));
document.addEventListener('visibilitychange', refresh);
refreshes.subscribe(refresh);

const WATCH_MS = 5000;
const VERSION = "SELECT metric_value FROM system.stats WHERE metric_name = 'catalog_version'";

/**
 * Loads the catalog. For dba and system, which can read the catalog version, also polls for changes by other clients.
 */
export function useCatalog(): void {
  useEffect(() => {
    let version: unknown;
    const poll = async () => {
      const [now] = isAdmin() && !document.hidden ? await client.sql<{ metric_value: string }>(VERSION) : [];
      if (now && now.metric_value !== version) {
        await readCatalog();
        version = now.metric_value;
      }
    };
    void readCatalog().catch(() => undefined);
    const timer = setInterval(() => void poll().catch(() => undefined), WATCH_MS);
    return () => clearInterval(timer);
  }, []);
}

/** The reserved keywords, as in src/catalog/names.c. */
const reserved = new Set(
  `all analyse analyze and any array as asc asymmetric authorization binary both case cast check collate collation
  column concurrently constraint create cross current_catalog current_date current_role current_schema
  current_time current_timestamp current_user default deferrable desc distinct do else end except false fetch for
  foreign freeze from full grant group having ilike in initially inner intersect into is isnull join lateral
  leading left like limit localtime localtimestamp natural not notnull null offset on only or order outer overlaps
  placing primary references returning right select session_user similar some symmetric table tablesample then to
  trailing true union unique user using variadic verbose when where window with`.split(/\s+/),
);

/** Returns an identifier that follows a dot, where a keyword needs no quotes. */
const quoteLabel = (name: string) => (/^[a-z_][a-z0-9_]*$/.test(name) ? name : `"${name.replaceAll('"', '""')}"`);
/** Returns an SQL identifier, quoted if necessary. */
export const quoteName = (name: string) => (reserved.has(name) ? `"${name}"` : quoteLabel(name));
export const quoteText = (text: string) => `'${text.replaceAll("'", "''")}'`;
/** Returns SQL that a user has typed, so that a final line comment cannot hide the text that follows it. */
export const typedSql = (sql: string) => (sql.includes('--') ? `${sql}\n` : sql);
/** Quotes both parts of a qualified name such as `chat.events`, if necessary. Only the second part can contain dots. */
export function quotePath(path: string): string {
  const [namespace, name] = path.split(/\.(.*)/, 2);
  return name === undefined ? quoteName(path) : fullName({ namespace: namespace!, name });
}
/** Returns a qualified name with only the necessary quotes. The server accepts the namespace `default` without them. */
export const fullName = ({ namespace, name }: Pick<Table, 'namespace' | 'name'>) =>
  `${namespace === 'default' ? namespace : quoteName(namespace)}.${quoteLabel(name)}`;
