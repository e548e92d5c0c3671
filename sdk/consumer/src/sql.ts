// Statements that a worker runs as itself or as another user, either immediately or in the transaction that
// acknowledges a message.
import { plain, type QueryResponse, type SqlStatement } from '@kalamdb/client';

/**
 * Runs one statement. As a template tag it returns the rows as plain objects, and as a function it returns the whole
 * response:
 *
 *     const [order] = await sql<{ paid: boolean }>`SELECT paid FROM shop.orders WHERE id = ${id}`;
 *     const response = await sql('SELECT paid FROM shop.orders WHERE id = $1', [id]);
 */
export interface Sql {
  <T extends object = Record<string, unknown>>(text: TemplateStringsArray, ...values: unknown[]): Promise<T[]>;
  (text: string, params?: readonly unknown[]): Promise<QueryResponse>;
}

/**
 * Collects the statements of a transaction. They are sent in one request, so their results are not available to the
 * program.
 */
export interface Transaction {
  /** Adds a statement that runs as the worker's own account. */
  sql(text: TemplateStringsArray, ...values: unknown[]): void;
  sql(text: string, params?: readonly unknown[]): void;
  /** Returns a `sql` function whose statements run as `user`, so that the rows they write belong to that user. */
  asUser(user: string): Pick<Transaction, 'sql'>;
}

type Text = string | TemplateStringsArray;

export const quote = (text: string) => `'${text.replaceAll("'", "''")}'`;

export function statement(text: Text, values: unknown[], user?: string): SqlStatement {
  const plain = typeof text === 'string';
  const params = plain ? [...((values[0] as unknown[] | undefined) ?? [])] : values;
  const sql = plain ? text : text.reduce((all, part, i) => `${all}$${i}${part}`);
  // The id is a literal, because as a parameter it would replace a missing one. The newline ends a trailing comment.
  return { sql: user === undefined ? sql : `EXECUTE AS USER ${quote(user)} STRICT (${sql}\n)`, params };
}

export function createSql(query: (sql: string, params?: unknown[]) => Promise<QueryResponse>, user?: string): Sql {
  return (async (text: Text, ...values: unknown[]) => {
    const { sql, params } = statement(text, values, user);
    const response = await query(sql, params);
    const { schema = [], rows = [] } = response.results[0] ?? {};
    return typeof text === 'string' ? response : rows.map(plain(schema));
  }) as Sql;
}

export function createTransaction(statements: SqlStatement[]): Transaction {
  const as = (user?: string) => ({
    sql: (text: Text, ...values: unknown[]) => void statements.push(statement(text, values, user)),
  });
  return { ...as(), asUser: as };
}
