// A Kysely dialect that compiles PostgreSQL's SQL and sends it through a KalamDB client instead of a connection pool.
import { plain, type SqlResponse } from '@kalamdb/client';
import { PostgresAdapter, PostgresQueryCompiler, type DatabaseConnection, type Dialect } from 'kysely';
import { introspector } from './introspect.js';

/**
 * The client method that this package uses. It is a property, whose parameters the compiler compares strictly, so that
 * a client that accepts only declared queries is rejected.
 */
export interface Queryable {
  query: (sql: string, params?: unknown[], options?: { signal?: AbortSignal }) => Promise<Pick<SqlResponse, 'results'>>;
}

/** Migrations run one statement at a time and take no lock, so they must be run from a single process. */
class Adapter extends PostgresAdapter {
  override get supportsTransactionalDdl(): boolean {
    return false;
  }
  override async acquireMigrationLock(): Promise<void> {}
  override async releaseMigrationLock(): Promise<void> {}
}

/**
 * Returns a Kysely dialect that runs queries through `client`. Streaming and Kysely's own transactions are not
 * supported and throw.
 *
 *     import type { Schema } from './kalam';   // kalam types > kalam.ts
 *     const db = new Kysely<Database>({ dialect: kalamDialect(client) });
 */
export function kalamDialect(client: Queryable): Dialect {
  const connection: DatabaseConnection = {
    async executeQuery<R>({ sql, parameters }: { sql: string; parameters: readonly unknown[] }, options?: object) {
      const [result] = (await client.query(sql, [...parameters], options)).results;
      return result && 'schema' in result
        ? { rows: result.rows.map(plain<R>(result.schema)) }
        : { rows: [], numAffectedRows: BigInt(result?.row_count ?? 0) };
    },
    // biome-ignore lint/correctness/useYield: Kysely requires a generator
    async *streamQuery() {
      throw new Error('streaming is not supported; use execute() or a live query');
    },
  };
  const unsupported = async () => {
    throw new Error(
      'cannot retry a Kysely transaction after a conflict; use client.transaction((tx) => …) ' +
        'with a new Kysely({ dialect: kalamDialect(tx) })',
    );
  };
  const nothing = async () => undefined;
  return {
    createAdapter: () => new Adapter(),
    createQueryCompiler: () => new PostgresQueryCompiler(),
    createIntrospector: introspector,
    createDriver: () => ({
      init: nothing,
      acquireConnection: async () => connection,
      releaseConnection: nothing,
      destroy: nothing,
      beginTransaction: unsupported,
      commitTransaction: unsupported,
      rollbackTransaction: unsupported,
    }),
  };
}
