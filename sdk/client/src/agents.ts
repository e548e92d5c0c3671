// `@kalamdb/client/agents`: the tokens of a user's agents, their calls and changes, and undo. Each call is one
// statement of docs/agents.md or docs/history.md, or reads a system relation.
import { core, type Core } from './core.js';
import { KalamError } from './errors.js';
import type { RequestOptions } from './http.js';
import type { Column, RowsResult, SqlResponse } from './messages.js';
import { watchPending, type Pending, type PendingOptions, type PendingWatch } from './pending.js';
import type { JsonValue } from './values/cell.js';
import { plainValue } from './values/plain.js';

export type { Pending, PendingOptions, PendingSnapshot, PendingWatch } from './pending.js';

/**
 * `read`: what the user may read. `write`: the user's own rows. `write:shared`: rows that others can read too.
 * `define`: new tables, columns and indexes. `topic`: standing queries and messages. docs/agents.md has their limits.
 */
export type Scope = 'read' | 'write' | 'write:shared' | 'define' | 'topic';

/** Rows an hour; null: no limit. A new token has 100,000 and 10,000. */
export interface Budget {
  maxReads?: number | null;
  maxWrites?: number | null;
}

export interface TokenOptions extends Budget {
  /** `read` has to be among them. Without this: `read` and `write`. */
  scope?: readonly Scope[];
  /** How long it lasts, such as `'30 days'`; without this, 90 days. */
  expires?: string;
  /** Of names without one. */
  namespace?: string;
}

export interface Token {
  tokenId: string;
  userId: string;
  name: string;
  scope: Scope[];
  namespaceId: string;
  /** Rows an hour; null: no limit. */
  maxReads: number | null;
  maxWrites: number | null;
  createdBy: string;
  createdAt: Date;
  /** Null: never. */
  expiresAt: Date | null;
  usedAt: Date | null;
  /** Its changes up to this moment were looked at. */
  keptAt: Date | null;
}

export interface NewToken extends Pick<Token, 'tokenId' | 'userId' | 'name' | 'scope' | 'expiresAt'> {
  /** `kalam_…`, for `Authorization: Bearer`. The server keeps only its hash: it cannot be asked for again. */
  secret: string;
}

/** One call of a tool. `reason`, `arguments` and `error` hold an agent's text: never show them as HTML. */
export interface Call {
  callId: string;
  calledAt: Date;
  tokenId: string;
  tokenName: string;
  tool: string;
  reason: string | null;
  /** JSON text; that of a long call is cut short, and no JSON then. */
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
  /** The user who asked for it; empty once that user is erased. */
  actor: string;
  /** Null: no agent made it. */
  tokenId: string | null;
  tokenName: string | null;
  reason: string | null;
  /** `namespace.table` */
  tables: string[];
  /** Numbers of rows. */
  inserted: number;
  updated: number;
  deleted: number;
  isUndo: boolean;
  /** The change that took it back. */
  undoneBy: string | null;
}

/** By column, as `to_json()` writes them; BIGINT and DECIMAL are text. */
type Values = Record<string, JsonValue>;

export interface ChangedRow {
  /** `namespace.table`; null in the outcome of an undo, if the table was dropped. */
  tableName: string | null;
  /** Null for a table without a primary key. */
  key: Values | null;
  operation: 'insert' | 'update' | 'delete';
  /** Null for an insert, and when a policy hides it. */
  before: Values | null;
  /** Null for a delete, and when a policy hides it. */
  after: Values | null;
}

export interface UndoneRow extends Pick<ChangedRow, 'tableName' | 'key'> {
  /** `restored`: the old values are back. `removed`: it was an insert. `returned`: it was a delete. */
  outcome: 'restored' | 'removed' | 'returned' | 'skipped';
  /** Why it was skipped, or what else there is to know. */
  detail: string | null;
}

export interface Undone {
  /** An undo is a change, and can be undone; absent: no row changed. */
  changeId?: string;
  rows: UndoneRow[];
}

export interface ListOptions extends RequestOptions {
  /** Of one token, by its name or id. */
  token?: string;
  /** Only those before this `changeId` or `callId`: the next page. */
  before?: string;
  /** 100 */
  limit?: number;
}

export interface ChangesOptions extends ListOptions {
  /** Leaves out the changes that the user made in person, undos excepted. */
  byAgents?: boolean;
}

/** A `token` is a name or an id. Calls are rejected with a `KalamError`. */
export interface Agents {
  /** By name. */
  tokens(options?: RequestOptions): Promise<Token[]>;
  createToken(name: string, options?: TokenOptions): Promise<NewToken>;
  setBudget(token: string, budget: Budget): Promise<void>;
  /** The token opens nothing from now on. Its calls and changes stay. */
  dropToken(token: string): Promise<void>;

  /** The newest first. */
  calls(options?: ListOptions): Promise<Call[]>;
  /** The newest first. */
  changes(options?: ChangesOptions): Promise<Change[]>;
  /** The rows of a change, before and after. */
  rowsOf(changeId: string, options?: RequestOptions): Promise<ChangedRow[]>;

  /** Takes a change back in one transaction. Rows that were changed since are left alone, and listed as `skipped`. */
  undo(changeId: string, options?: RequestOptions): Promise<Undone>;
  /**
   * The same for all that a token did since a moment: a Date, or a text such as `'10 minutes ago'`. Without `since`:
   * since its changes were last kept. A change of which no row went back goes on waiting.
   */
  undoAll(which: { token: string; since?: Date | string }, options?: RequestOptions): Promise<Undone>;
  /**
   * The changes that an entry of `pending()` counts wait no longer; later ones do. With a token in its place: all so
   * far, seen or not. They can still be undone.
   */
  keep(seen: Pick<Pending, 'tokenId' | 'until'> | string): Promise<void>;
  /** Changes that were neither kept nor undone: an entry for each token that has some, by name. */
  pending(options?: RequestOptions): Promise<Pending[]>;
  /** The same as a store. It asks while it has listeners, and at once after each act of this object. */
  watchPending(options?: PendingOptions): PendingWatch;
}

export interface AgentsOptions {
  /** For administrators: the agents of this user. Else one's own. */
  user?: string;
}

const quote = (text: string) => `'${text.replaceAll("'", "''")}'`;

/** BIGINT columns are text if they are ids, and else counts. */
function cellOf({ name, data_type: type }: Column, value: unknown): unknown {
  const cell = plainValue(value as never, type);
  return cell === null ? null
    : name === 'scope' || name === 'tables' ? String(cell).split(/,\s*/).filter(Boolean)
    : name === 'operation' ? String(cell).toLowerCase()
    : type === 'BigInt' && !/_(id|by)$/.test(name) ? Number(cell)
    : cell;
}

function rowsIn<T>({ results: [result] }: SqlResponse): T[] {
  const { schema, rows } = result as RowsResult;
  const names = schema.map(({ name }) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase()));
  return rows.map((row) => Object.fromEntries(schema.map((column, i) => [names[i], cellOf(column, row[i])])) as T);
}

/** `(SCOPE = 'read', MAX_READS = 5)`; empty without options. */
function optionList({ scope, expires, namespace, maxReads, maxWrites }: TokenOptions): string {
  const all = { SCOPE: scope?.join(', '), EXPIRES: expires, NAMESPACE: namespace, MAX_READS: maxReads,
    MAX_WRITES: maxWrites };
  const list = Object.entries(all).flatMap(([name, value]) =>
    (value === undefined ? [] : `${name} = ${typeof value === 'string' ? quote(value) : value}`));
  return list.length ? `(${list.join(', ')})` : '';
}

/**
 *     const agents = createAgents(client);
 *     const { secret } = await agents.createToken('assistant', { scope: ['read', 'write'], expires: '30 days' });
 *     …
 *     const { rows } = await agents.undoAll({ token: 'assistant' });
 */
export function createAgents(client: { readonly [core]: Core }, { user }: AgentsOptions = {}): Agents {
  const { run, tokens } = client[core];
  const afterAct = new Set<() => void>();
  const named = (token: string) => quote(token) + (user === undefined ? '' : ` FOR USER ${quote(user)}`);
  const ask = (sql: string, params?: unknown[], options?: RequestOptions) => run(
    { sql: user === undefined ? sql : `EXECUTE AS USER ${quote(user)} (${sql})`, params, reason: options?.reason },
    options);
  const read = async <T>(...call: Parameters<typeof ask>) => rowsIn<T>(await ask(...call));
  /** Also after a failure: a request without an answer may have been carried out. */
  const act = <T>(answer: Promise<T>) => answer.finally(() => afterAct.forEach((refresh) => refresh()));
  const alter = async (sql: string) => void (await act(run({ sql })));
  const undo = async (...call: Parameters<typeof ask>): Promise<Undone> => {
    const answer = await act(ask(...call));
    return { changeId: answer.change_id, rows: rowsIn(answer) };
  };
  function list<T>(relation: string, id: string, condition: string, given: ListOptions = {}): Promise<T[]> {
    const { token, before, limit = 100, ...options } = given;
    const params: unknown[] = [limit];
    const ofToken = token === undefined ? '' : ` AND $${params.push(token)} IN (token_id, token_name)`;
    const earlier = before === undefined ? '' : ` AND ${id} < $${params.push(before)}`;
    const sql = `SELECT * FROM system.${relation} WHERE ${condition}${ofToken}${earlier} ORDER BY ${id} DESC LIMIT $1`;
    return read<T>(sql, params, options);
  }

  /** For each token, the moment after which its changes wait. As text, since a Date would lose the microseconds. */
  const keptUntil = (options?: RequestOptions) => read<{ tokenId: string; name: string; since: string }>(
    `SELECT token_id, name, CAST(coalesce(kept_at, TIMESTAMP '1970-01-01') AS TEXT) AS since
      FROM system.tokens WHERE user_id = current_user()`, [], options);

  /** Two statements in place of a join, which would take the analytical executor for each poll of each user. */
  async function pending(options?: RequestOptions): Promise<Pending[]> {
    const all = await keptUntil(options);
    const waits = all.map((_, i) => `(token_id = $${2 * i + 1} AND changed_at > $${2 * i + 2})`).join(' OR ');
    return all.length === 0 ? [] : read(`SELECT token_id, token_name, count(*) AS changes,
      CAST(sum(inserted + updated + deleted) AS BIGINT) AS rows, max(changed_at) AS last_at,
      CAST(max(changed_at) AS TEXT) AS until
      FROM system.changes WHERE undone_by IS NULL AND NOT is_undo AND (${waits})
      GROUP BY token_id, token_name ORDER BY token_name`, all.flatMap((one) => [one.tokenId, one.since]), options);
  }

  async function lastKept(token: string, options?: RequestOptions): Promise<string> {
    const found = (await keptUntil(options)).find(({ tokenId, name }) => token === tokenId || token === name);
    if (!found) {
      throw new KalamError('NOT_FOUND', `There is no token ${quote(token)}. For one that was dropped, give \`since\``);
    }
    return found.since;
  }

  return {
    tokens: (options) => read('SELECT * FROM system.tokens WHERE user_id = current_user() ORDER BY name', [], options),
    async createToken(name, options = {}) {
      const given = optionList(options);
      return rowsIn<NewToken>(await run({ sql: `CREATE TOKEN ${named(name)}${given && ` WITH ${given}`}` }))[0]!;
    },
    setBudget: (token, { maxReads, maxWrites }) =>
      alter(`ALTER TOKEN ${named(token)} SET ${optionList({ maxReads, maxWrites })}`),
    dropToken: (token) => alter(`DROP TOKEN ${named(token)}`),
    calls: (options) => list('calls', 'call_id', 'TRUE', options),
    changes: (options) =>
      list('changes', 'change_id', options?.byAgents ? '(token_id IS NOT NULL OR is_undo)' : 'TRUE', options),
    rowsOf: (changeId, options) => read('SHOW CHANGE $1', [changeId], options),
    undo: (changeId, options) => undo('UNDO $1', [changeId], options),
    undoAll: async ({ token, since }, options) => undo(`UNDO ALL BY TOKEN ${quote(token)} SINCE $1`,
      [since ?? await lastKept(token, { signal: options?.signal })], options),
    keep: (seen) => alter(typeof seen === 'string' ? `ALTER TOKEN ${named(seen)} KEEP CHANGES`
      : `ALTER TOKEN ${named(seen.tokenId)} KEEP CHANGES UNTIL ${quote(seen.until)}`),
    pending,
    watchPending: (options) => watchPending({ pending, tokens, afterAct }, options),
  };
}
