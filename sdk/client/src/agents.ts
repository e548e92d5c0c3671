// `@kalamdb/client/agents`: manages the tokens of a user's agents, lists their calls and changes, and undoes changes.
// The methods run the statements of docs/guides/agents.md and docs/guides/history.md, or read system relations.
// Values are parameters, so that applications can list these statements (docs/reference/sdk-agents.md).
import { core, type Core } from './core.js';
import { KalamError } from './errors.js';
import type { RequestOptions } from './http.js';
import type { Column, RowsResult, SqlResponse } from './messages.js';
import { watchPending, type Pending, type PendingOptions, type PendingWatch } from './pending.js';
import type { JsonValue } from './values/cell.js';
import { plainValue } from './values/plain.js';
import type { TemporalTimestamp } from './values/temporal.js';

export type { Pending, PendingOptions, PendingSnapshot, PendingWatch } from './pending.js';

/**
 * A permission of a token. docs/guides/agents.md describes the limits of each.
 *
 * - `read`: read everything that the user may read.
 * - `write`: write the user's own rows.
 * - `write:shared`: write rows that other users can also read.
 * - `define`: create tables, columns and indexes.
 * - `topic`: publish and consume messages.
 */
export type Scope = 'read' | 'write' | 'write:shared' | 'define' | 'topic';

/** Limits in rows per hour; null means unlimited. A new token may read 100,000 rows and write 10,000. */
export interface Budget {
  maxReads?: number | null;
  maxWrites?: number | null;
}

export interface TokenOptions extends Budget {
  /** The token's permissions, which must include `read`. The default is `read` and `write`. */
  scope?: readonly Scope[];
  /** The token's lifetime as an interval, such as `'30 days'`. The default is 90 days. */
  expires?: string;
  /** The only namespace that the token can access. Without it, the token can access all namespaces. */
  namespace?: string;
}

export interface Token {
  tokenId: string;
  userId: string;
  name: string;
  scope: Scope[];
  namespaceId: string;
  /** The read and write budgets in rows per hour, or null if unlimited. */
  maxReads: number | null;
  maxWrites: number | null;
  createdBy: string;
  createdAt: Date;
  /** The expiry time, or null if the token never expires. */
  expiresAt: Date | null;
  usedAt: Date | null;
  /**
   * The time up to which the user has marked the token's changes as reviewed with `keep`, or null if the user has never
   * done so.
   */
  keptAt: Date | null;
}

export interface NewToken extends Pick<Token, 'tokenId' | 'userId' | 'name' | 'scope' | 'expiresAt'> {
  /** The bearer token, `kalam_…`. It cannot be retrieved later, because the server stores only its hash. */
  secret: string;
}

/**
 * One logged tool call. `reason`, `arguments` and `error` contain untrusted text from an agent, so never render them as
 * HTML.
 */
export interface Call {
  callId: string;
  calledAt: Date;
  tokenId: string;
  tokenName: string;
  tool: string;
  reason: string | null;
  /** The tool's arguments as JSON text. Long arguments are truncated, and are then not valid JSON. */
  arguments: string;
  rowsRead: number;
  rowsWritten: number;
  changeId: string | null;
  error: string | null;
}

/** One commit that can be undone. */
export interface Change {
  changeId: string;
  changedAt: Date;
  /** The user who requested the change, or an empty string if that user has been erased. */
  actor: string;
  /** The token of the agent that made the change, or null if no agent made it. */
  tokenId: string | null;
  tokenName: string | null;
  reason: string | null;
  /** The changed tables, each as `namespace.table`. */
  tables: string[];
  /** The numbers of rows that were inserted, updated and deleted. */
  inserted: number;
  updated: number;
  deleted: number;
  isUndo: boolean;
  /** The id of the change that undid this one, or null. */
  undoneBy: string | null;
}

/** Values by column name, in the format of `to_json()`. BIGINT and DECIMAL values are strings. */
type Values = Record<string, JsonValue>;

export interface ChangedRow {
  /** The table as `namespace.table`. It is null in the result of an undo if the table was dropped. */
  tableName: string | null;
  /** The row's primary key columns, or null if the table has no primary key. */
  key: Values | null;
  operation: 'insert' | 'update' | 'delete';
  /** The row before the change. Null for an insert, or if a policy hides the row. */
  before: Values | null;
  /** The row after the change. Null for a delete, or if a policy hides the row. */
  after: Values | null;
}

export interface UndoneRow extends Pick<ChangedRow, 'tableName' | 'key'> {
  /**
   * `restored` if an update was reverted, `removed` if an inserted row was deleted, `returned` if a deleted row was
   * inserted again, and `skipped` if the row was left unchanged.
   */
  outcome: 'restored' | 'removed' | 'returned' | 'skipped';
  /** The reason why the row was skipped, or another note about its outcome. */
  detail: string | null;
}

export interface Undone {
  /** The id of the undo's own commit, which can be undone in turn. Absent if no row changed. */
  changeId?: string;
  rows: UndoneRow[];
}

export interface ListOptions extends RequestOptions {
  /** Returns only the entries of the token with this name or id. */
  token?: string;
  /** Returns only the entries before this `changeId` or `callId`. Use it to fetch the next page. */
  before?: string;
  /** The maximum number of entries. The default is 100. */
  limit?: number;
}

export interface ChangesOptions extends ListOptions {
  /** Omits the changes that were not made by an agent, except for undos. */
  byAgents?: boolean;
}

/** A `token` argument is a token's name or id. Every method that fails rejects with a `KalamError`. */
export interface Agents {
  /** Lists the user's tokens, sorted by name. */
  tokens(options?: RequestOptions): Promise<Token[]>;
  /** Creates a token. The result contains its secret, which is returned only this once. */
  createToken(name: string, options?: TokenOptions): Promise<NewToken>;
  /** Changes a token's budgets. A budget that is omitted stays unchanged. */
  setBudget(token: string, budget: Budget): Promise<void>;
  /** Revokes a token immediately. Its logged calls and changes are retained. */
  dropToken(token: string): Promise<void>;

  /** Lists logged tool calls, newest first. */
  calls(options?: ListOptions): Promise<Call[]>;
  /** Lists the commits that have history, newest first. */
  changes(options?: ChangesOptions): Promise<Change[]>;
  /** Returns the rows of a change, with their values before and after it. */
  rowsOf(changeId: string, options?: RequestOptions): Promise<ChangedRow[]>;

  /**
   * Undoes a change in one transaction. Rows that were changed again later are left unchanged and reported as
   * `skipped`.
   */
  undo(changeId: string, options?: RequestOptions): Promise<Undone>;
  /**
   * Undoes all changes that a token made after `since`, which is a timestamp or a string such as `'10 minutes ago'`. The
   * default is the time up to which `keep` has marked the token's changes as reviewed. A change remains pending review
   * if none of its rows could be reverted.
   */
  undoAll(
    which: { token: string; since?: Date | TemporalTimestamp | string },
    options?: RequestOptions,
  ): Promise<Undone>;
  /**
   * Marks changes as reviewed, so that they are no longer pending. They can still be undone. Pass an entry of
   * `pending()` to mark exactly the changes that the entry summarizes, or a token to mark all of that token's changes
   * so far.
   */
  keep(seen: Pick<Pending, 'tokenId' | 'until'> | string): Promise<void>;
  /**
   * Summarizes the changes that were neither accepted with `keep` nor undone. Returns one entry for each token that has
   * such changes, sorted by token name.
   */
  pending(options?: RequestOptions): Promise<Pending[]>;
  /**
   * Returns the result of `pending()` as a store. The store polls while it has listeners, and refreshes immediately
   * after this object undoes changes or alters a token.
   */
  watchPending(options?: PendingOptions): PendingWatch;
}

export interface AgentsOptions {
  /** The user whose agents an administrator wants to manage. The default is the client's own user. */
  user?: string;
}

const MAX_ID = '9223372036854775807';

const quote = (text: string) => `'${text.replaceAll("'", "''")}'`;

/**
 * Converts a cell of a system relation to its JavaScript value. BIGINT ids stay strings, and BIGINT counts become
 * numbers.
 */
function cellOf({ name, data_type: type }: Column, value: unknown): unknown {
  const cell = plainValue(value as never, type);
  if (cell === null) {
    return null;
  }
  if (name === 'scope' || name === 'tables') {
    return String(cell).split(/,\s*/).filter(Boolean);
  }
  if (name === 'operation') {
    return String(cell).toLowerCase();
  }
  return type === 'BigInt' && !/_(id|by)$/.test(name) ? Number(cell) : cell;
}

function rowsIn<T>({ results: [result] }: SqlResponse): T[] {
  const { schema, rows } = result as RowsResult;
  const names = schema.map(({ name }) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase()));
  return rows.map((row) => Object.fromEntries(schema.map((column, i) => [names[i], cellOf(column, row[i])])) as T);
}

/**
 * Formats token options as SQL, such as `(SCOPE = $2, MAX_READS = NULL)`, and appends their values to `params`. Returns
 * an empty string if none is set.
 */
function optionList({ scope, expires, namespace, maxReads, maxWrites }: TokenOptions, params: unknown[]): string {
  const all = {
    SCOPE: scope?.join(', '),
    EXPIRES: expires,
    NAMESPACE: namespace,
    MAX_READS: maxReads,
    MAX_WRITES: maxWrites,
  };
  const list = Object.entries(all).flatMap(([name, value]) =>
    value === undefined ? [] : `${name} = ${value === null ? 'NULL' : `$${params.push(value)}`}`,
  );
  return list.length ? `(${list.join(', ')})` : '';
}

/**
 * Returns the methods that manage the agents of the client's user.
 *
 *     const agents = createAgents(client);
 *     const { secret } = await agents.createToken('assistant', { scope: ['read', 'write'], expires: '30 days' });
 *     …
 *     const { rows } = await agents.undoAll({ token: 'assistant' });
 */
export function createAgents(client: { readonly [core]: Core }, { user }: AgentsOptions = {}): Agents {
  const { run, tokens } = client[core];
  const onAction = new Set<() => void>();
  const named = user === undefined ? '$1' : `$1 FOR USER ${quote(user)}`;
  const execute = (sql: string, params?: unknown[], options?: RequestOptions) =>
    run(
      { sql: user === undefined ? sql : `EXECUTE AS USER ${quote(user)} (${sql})`, params, reason: options?.reason },
      options,
    );
  const read = async <T>(...call: Parameters<typeof execute>) => rowsIn<T>(await execute(...call));
  /**
   * Waits for a request to settle, and then refreshes the stores that list unreviewed changes. The refresh also follows
   * a failure, because a request without a response may still have been executed.
   */
  const mutate = <T>(response: Promise<T>) => response.finally(() => onAction.forEach((refresh) => refresh()));
  const alter = async (sql: string, params: unknown[]) => void (await mutate(run({ sql, params })));
  const undo = async (...call: Parameters<typeof execute>): Promise<Undone> => {
    const response = await mutate(execute(...call));
    return { changeId: response.change_id, rows: rowsIn(response) };
  };
  function list<T>(relation: string, id: string, condition: string, settings: ListOptions = {}): Promise<T[]> {
    const { token = null, before = MAX_ID, limit = 100, ...options } = settings;
    const sql = `SELECT * FROM system.${relation} WHERE ${condition}($1::text IS NULL OR $1 IN (token_id, token_name))
      AND ${id} < $2 ORDER BY ${id} DESC LIMIT $3`;
    return read<T>(sql, [token, before, limit], options);
  }

  /**
   * Returns, for each token, the time after which its changes are pending review. The time is a string, because a
   * `Date` would lose the microseconds.
   */
  const keptUntil = (options?: RequestOptions) =>
    read<{ tokenId: string; name: string; since: string }>(
      `SELECT token_id, name, CAST(coalesce(kept_at, TIMESTAMP '1970-01-01') AS TEXT) AS since
      FROM system.tokens WHERE user_id = current_user()`,
      [],
      options,
    );

  /**
   * Summarizes the pending changes. It uses two statements instead of a join, because a join would run in the server's
   * more expensive analytical executor on every poll of every user.
   */
  async function pending(options?: RequestOptions): Promise<Pending[]> {
    const all = await keptUntil(options);
    return all.length === 0
      ? []
      : read(
          `SELECT token_id, token_name, count(*) AS changes,
      CAST(sum(inserted + updated + deleted) AS BIGINT) AS rows, max(changed_at) AS last_at,
      CAST(max(changed_at) AS TEXT) AS until
      FROM system.changes WHERE undone_by IS NULL AND NOT is_undo
      AND changed_at > ($2::timestamp[])[array_position($1::text[], token_id)]
      GROUP BY token_id, token_name ORDER BY token_name`,
          [all.map((one) => one.tokenId), all.map((one) => one.since)],
          options,
        );
  }

  async function lastKept(token: string, options?: RequestOptions): Promise<string> {
    const found = (await keptUntil(options)).find(({ tokenId, name }) => token === tokenId || token === name);
    if (!found) {
      throw new KalamError('NOT_FOUND', `token ${quote(token)} not found; pass \`since\` if it was dropped`);
    }
    return found.since;
  }

  return {
    tokens: (options) => read('SELECT * FROM system.tokens WHERE user_id = current_user() ORDER BY name', [], options),
    async createToken(name, options = {}) {
      const params = [name];
      const settings = optionList(options, params);
      const sql = `CREATE TOKEN ${named}${settings && ` WITH ${settings}`}`;
      return rowsIn<NewToken>(await run({ sql, params }))[0]!;
    },
    setBudget(token, { maxReads, maxWrites }) {
      const params = [token];
      return alter(`ALTER TOKEN ${named} SET ${optionList({ maxReads, maxWrites }, params)}`, params);
    },
    dropToken: (token) => alter(`DROP TOKEN ${named}`, [token]),
    calls: (options) => list('calls', 'call_id', '', options),
    changes: (options) =>
      list('changes', 'change_id', options?.byAgents ? '(token_id IS NOT NULL OR is_undo) AND ' : '', options),
    rowsOf: (changeId, options) => read('SHOW CHANGE $1', [changeId], options),
    undo: (changeId, options) => undo('UNDO $1', [changeId], options),
    undoAll: async ({ token, since }, options) =>
      undo(
        'UNDO ALL BY TOKEN $1 SINCE $2',
        [token, since ?? (await lastKept(token, { signal: options?.signal }))],
        options,
      ),
    keep: (seen) =>
      typeof seen === 'string'
        ? alter(`ALTER TOKEN ${named} KEEP CHANGES`, [seen])
        : alter(`ALTER TOKEN ${named} KEEP CHANGES UNTIL $2`, [seen.tokenId, seen.until]),
    pending,
    watchPending: (options) => watchPending({ pending, tokens, onAction }, options),
  };
}
