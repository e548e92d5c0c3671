// One database, as one user: what all calls of a client have in common, and other packages build on.
import { claims, createTokens, type AuthCredentials, type AuthProvider, type Credentials, type Tokens }
  from './auth.js';
import type { KalamError } from './errors.js';
import { isKeyless, newKey, post, withParams, type PostOptions, type RequestOptions } from './http.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import type { AttachedQueue, WriteQueue } from './offline.js';
import { createServers, type Servers } from './servers.js';
import type { SocketOptions } from './socket.js';
import { createConnection, type Connection } from './subscriptions.js';

/**
 * `client[core]`: what other packages build on, and applications do not need.
 *
 *     const { live, request } = client[core];
 *     const subscription = live.subscribe({ sql }, (event) => …);
 *     await request('/v1/api/topics/ack', { topic_id, … }, { signal });
 */
export const core: unique symbol = Symbol.for('@kalamdb/client/core') as never;

export interface CoreOptions extends SocketOptions {
  /** `http://…` or `https://…`. Several lead to the same database: when one fails, the client goes on by the next. */
  url: string | readonly string[];
  /** Says who we are; asked before every connection, and when a token has ended. Without this and `auth`: `login()`. */
  authProvider?: AuthProvider;
  auth?: AuthCredentials;
  /** How often `authProvider` is asked when it fails for a reason that looks temporary: 3. */
  authProviderMaxAttempts?: number;
  /** 250 */
  authProviderInitialBackoffMs?: number;
  /** 2000 */
  authProviderMaxBackoffMs?: number;
  /**
   * Gives each INSERT, UPDATE and DELETE an idempotency key, so that it is sent again when its answer does not come.
   * True with several addresses.
   */
  repeatWrites?: boolean;
  /** Of names without one. */
  namespace?: string;
  /** `createQueue()` of `@kalamdb/client/offline`: writes wait for the connection. */
  queue?: WriteQueue;
}

export interface Core {
  readonly servers: Servers;
  /** Of names without one. */
  readonly namespace?: string;
  readonly live: Connection;
  readonly tokens: Tokens;
  /** A POST as this user; a path, and JSON or a form. */
  request<T>(path: string, body: unknown, options?: PostOptions): Promise<T>;
  run(statements: SqlRequest, options?: RequestOptions): Promise<SqlResponse>;
  /** With a queue. */
  readonly device?: AttachedQueue;
  /** Ends all live queries and the connection. Whatever is called next asks `authProvider`, and connects again. */
  disconnect(): void;
  /** The same for good: whoever comes next at this browser finds neither tokens, nor rows, nor writes. */
  logout(): Promise<void>;
}

/** One statement that changes nothing. */
const READS = /^\s*(select|show|describe|values)\b[^;]*;?\s*$/i;
/** One statement that changes rows. */
const KEYLESS_MAX = 100;
const WRITES = /^\s*(insert|update|delete)\b[^;]*;?\s*$/i;

/** `account`: says who we are when the options do not. */
export function createCore(options: CoreOptions, account?: Credentials): Core {
  const { auth, authProvider = auth && (() => auth), namespace } = options;
  const provider = authProvider ? () => authProvider() : account;
  if (!options.url?.length || !provider) {
    throw new TypeError(`createClient needs ${options.url?.length ? '`authProvider` or `auth`' : '`url`'}`);
  }
  const servers = createServers(options.url);
  const tokens = createTokens(servers, provider, {
    maxAttempts: options.authProviderMaxAttempts,
    initialBackoffMs: options.authProviderInitialBackoffMs,
    maxBackoffMs: options.authProviderMaxBackoffMs,
  });

  async function request<T>(path: string, body: unknown, more?: PostOptions): Promise<T> {
    const token = await tokens.current();
    try {
      return await post<T>(servers, path, body, { ...more, token });
    } catch (error) {
      const next = (error as KalamError).status === 401 ? await tokens.fresh(token) : token;
      if (next === token || (!authProvider && claims(next).sub !== claims(token).sub)) {
        throw error; // it is never repeated as a user who has logged in since
      }
      return post<T>(servers, path, body, { ...more, token: next });
    }
  }

  /** Texts of writes that can have no key: those to STREAM tables. */
  const keyless = new Set<string | undefined>();
  async function run(statements: SqlRequest, more?: RequestOptions): Promise<SqlResponse> {
    const { sql = '' } = statements;
    const body = { namespace_id: namespace, max_staleness_ms: more?.maxStalenessMs, ...(await withParams(statements)) };
    const ownKey = !more?.idempotencyKey && (options.repeatWrites ?? servers.others) && WRITES.test(sql);
    const send = (idempotencyKey?: string) => request<SqlResponse>('/v1/api/sql', body,
      { repeatable: READS.test(sql) || undefined, ...more, idempotencyKey });
    try {
      return await send(keyless.has(statements.sql) ? undefined : ownKey ? newKey() : more?.idempotencyKey);
    } catch (cause) {
      const error = cause as KalamError;
      if (isKeyless(error)) {
        if (keyless.size >= KEYLESS_MAX) {
          keyless.clear(); // each is found out again by one refusal
        }
        keyless.add(statements.sql);
      } else if (!ownKey || !(error.message + error.hint).includes('Idempotency-Key')) {
        throw error; // else the key was in the way: the answer is too long to be kept, or a system table is read
      }
      return send();
    }
  }

  const live = createConnection(servers, options, tokens);
  const device = options.queue?.attach({ servers, namespace, tokens, run });
  return {
    servers, namespace, tokens, live, request, device,
    run: device?.run ?? run,
    disconnect() {
      tokens.forget();
      live.close();
    },
    async logout() {
      const clearing = device?.clear();
      const ending = tokens.logout();
      live.close();
      await Promise.all([clearing, ending]);
    },
  };
}
