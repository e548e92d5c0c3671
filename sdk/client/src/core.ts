// The core of a client: access to one database as one user. All client methods and the other packages build on it.
import {
  claims,
  createTokens,
  type AuthCredentials,
  type AuthProvider,
  type Credentials,
  type Tokens,
} from './auth.js';
import { userChanged, type KalamError } from './errors.js';
import { encode, isKeyless, newKey, post, type PostOptions, type RequestOptions } from './http.js';
import type { KeyHooks, KeyProvider } from './keys.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import type { AttachedQueue, WriteQueue } from './offline.js';
import { createServers, type Servers } from './servers.js';
import type { SocketOptions } from './socket.js';
import { tableParts } from './statements.js';
import type { DeviceStorage } from './storage.js';
import { createConnection, type Connection } from './subscriptions.js';
import { stopwatch } from './timers.js';
import { toBody } from './uploads.js';

/**
 * The key of a client's low-level interface, `client[core]`. It is meant for other packages, and applications do not
 * need it.
 *
 *     const { live, request } = client[core];
 *     const subscription = live.subscribe({ sql }, (event) => …);
 *     await request('/v1/api/topics/ack', { topic_id, … }, { signal });
 */
export const core: unique symbol = Symbol.for('@kalamdb/client/core') as never;

export interface CoreOptions extends SocketOptions {
  /**
   * The server's `http://` or `https://` URL, or several URLs of the same database. If one fails, the client fails over
   * to the next.
   */
  url: string | readonly string[];
  /**
   * Supplies credentials before every connection, and when a token has expired. If neither this nor `auth` is set,
   * users log in with `login()`.
   */
  authProvider?: AuthProvider;
  /** Fixed credentials. Ignored if `authProvider` is set. */
  auth?: AuthCredentials;
  /** The maximum number of calls to `authProvider` after errors that look transient. The default is 3. */
  authProviderMaxAttempts?: number;
  /**
   * The delay in milliseconds before `authProvider` is first retried. It doubles with each attempt. The default is 250.
   */
  authProviderInitialBackoffMs?: number;
  /** The maximum delay between calls to `authProvider` in milliseconds. The default is 2000. */
  authProviderMaxBackoffMs?: number;
  /**
   * Adds an idempotency key to each INSERT, UPDATE and DELETE, so that it can be sent again if no response arrives. The
   * default is true if there are several URLs.
   */
  repeatWrites?: boolean;
  /**
   * The milliseconds after which an attempt at a request fails with `NETWORK`, or 0 for no limit. Uploads and polls get
   * more time. The default is 300000, or 60000 for a response to begin at the only URL of a cluster.
   */
  requestTimeoutMs?: number;
  /** In a sharded cluster, prefers the URLs and the path prefix of the user's group. The default is true. */
  directRouting?: boolean;
  /** The default namespace for unqualified table names. */
  namespace?: string;
  /**
   * An offline queue from `createQueue()` in `@kalamdb/client/offline`. It stores writes until the server is reachable.
   */
  queue?: WriteQueue;
  /**
   * Storage for the queue, and for the session of a client that has no credentials. A browser uses IndexedDB and
   * `localStorage` by default. With null, the session is held in memory only.
   */
  storage?: DeviceStorage | null;
  /** The result of `createKeys()` in `@kalamdb/e2e`, which encrypts and decrypts columns on this device. */
  keys?: KeyProvider;
}

export interface Core {
  readonly servers: Servers;
  /** The default namespace for unqualified table names. */
  readonly namespace?: string;
  readonly live: Connection;
  readonly tokens: Tokens;
  /**
   * Sends an authenticated POST request with a JSON or form body, and resolves to the parsed response. Rejects with a
   * `KalamError`.
   */
  request<T>(path: string, body: unknown, options?: PostOptions): Promise<T>;
  run(statements: SqlRequest, options?: RequestOptions): Promise<SqlResponse>;
  /** The offline queue and row cache, if the client has a queue. */
  readonly device?: AttachedQueue;
  /** The hooks of end-to-end encryption, if the client has keys. */
  readonly keys?: KeyHooks;
  /**
   * Callbacks that send buffered writes, which the client's `logout` awaits briefly. A callback returns undefined if it
   * has nothing to send.
   */
  readonly beforeLogout: Set<() => Promise<unknown> | undefined>;
  /** Ends all live queries and closes the connection. The next call invokes `authProvider` and connects again. */
  disconnect(): void;
  /**
   * Disconnects and ends the session. Also deletes the tokens and cached rows, and hides or deletes the queued writes,
   * so that the next user of the browser cannot see them.
   */
  logout(options?: LogoutOptions): Promise<void>;
}

export interface LogoutOptions {
  /**
   * Deletes the user's waiting and refused writes from the offline queue. Otherwise, they are hidden until that user
   * logs in again on this device, and their promises remain pending. After `loginAnonymously()`, they are always deleted.
   */
  discardWrites?: boolean;
}

// Matches a single statement that changes rows.
const WRITES = /^\s*(insert|update|delete)\b[^;]*;?\s*$/i;

/** Creates the core. `account` supplies the credentials if the options have neither `auth` nor `authProvider`. */
export function createCore(options: CoreOptions, account?: Credentials): Core {
  const { auth, authProvider = auth && (() => auth), namespace } = options;
  const provider = authProvider ? () => authProvider() : account;
  if (!options.url?.length || !provider) {
    throw new TypeError(`createClient needs ${options.url?.length ? '`authProvider` or `auth`' : '`url`'}`);
  }
  const servers = createServers(options.url, options.directRouting, options.requestTimeoutMs);
  const tokens = createTokens(servers, provider, {
    maxAttempts: options.authProviderMaxAttempts,
    initialBackoffMs: options.authProviderInitialBackoffMs,
    maxBackoffMs: options.authProviderMaxBackoffMs,
  });

  async function request<T>(path: string, body: unknown, more?: PostOptions): Promise<T> {
    const token = await tokens.current();
    const { sub } = claims(token);
    const owner = more?.owner ?? {};
    const mayChangeUser = authProvider && !owner.user;
    if (owner.user && !tokens.isSameUser(owner.user, sub)) {
      throw userChanged();
    }
    owner.user = sub;
    const sending = { ...more, keyAge: stopwatch() };
    try {
      return await post<T>(servers, path, body, { ...sending, token });
    } catch (error) {
      const next = (error as KalamError).status === 401 ? await tokens.renew(token) : token;
      if (next === token || (!mayChangeUser && claims(next).sub !== sub)) {
        throw error; // Do not retry if there is no new token, or if the new token belongs to a different user.
      }
      owner.user = claims(next).sub;
      return post<T>(servers, path, body, { ...sending, token: next });
    }
  }

  async function run(statements: SqlRequest, more?: RequestOptions): Promise<SqlResponse> {
    const { sql = '' } = statements;
    const { signal, owner = {} } = more ?? {}; // another user may log in during a lookup, or before a retry
    const params = statements.params && (await Promise.all(statements.params));
    const values = { namespace_id: namespace, max_staleness_ms: more?.maxStalenessMs, ...statements, params };
    const body = await toBody(values, more ?? {}, (lookup) => run(lookup, { signal, owner }));
    const isForm = body instanceof FormData;
    await keys?.verify(isForm ? values : body);
    const repeatable = more?.repeatable || undefined; // false would also prevent a retry with a key
    const ownKey =
      !more?.idempotencyKey &&
      !repeatable &&
      (options.repeatWrites ?? servers.others) &&
      (more?.isCall || WRITES.test(sql));
    const send = async (idempotencyKey?: string) => {
      // The server decides whether a statement can be repeated. It would certainly reject a batch or a plain write.
      const readRetry: PostOptions['readRetry'] = sql && !isForm && !WRITES.test(sql) ? {} : undefined;
      const sending = { ...more, owner, repeatable, idempotencyKey, readRetry, isKeyOptional: true };
      const response = await request<SqlResponse>('/v1/api/sql', body, sending).catch((error: KalamError) => {
        // The failure of a retry reveals nothing about the outcome of the first attempt.
        throw error.code === 'ABORTED' ? error : (readRetry?.after ?? error);
      });
      await keys?.confirm(isForm ? values : body);
      return response;
    };
    try {
      return await send(ownKey ? newKey() : more?.idempotencyKey);
    } catch (error) {
      if (!isKeyless(error as KalamError) && !(ownKey && (error as { key_rejected?: boolean }).key_rejected)) {
        // The request is retried without its idempotency key only for a STREAM table, or if a generated key caused
        // the error. This happens if the statement reads a system table, or calls a function that runs DDL.
        throw error;
      }
      return send();
    }
  }

  const keys: KeyHooks | undefined = options.keys?.attach({
    servers,
    namespace,
    tokens,
    run,
    encode,
    tableParts,
    reload: (id) => live.reload(id),
  });
  const live = createConnection(servers, options, tokens, keys?.socket);
  const device = options.queue?.attach({ servers, namespace, tokens, run, keys, storage: options.storage });
  const runQueued = device?.run ?? run;
  return {
    servers,
    namespace,
    tokens,
    live,
    request,
    keys,
    device: device && (keys?.device(device) ?? device),
    run: keys?.run(runQueued) ?? runQueued,
    beforeLogout: new Set(device && [device.storing]),
    disconnect() {
      tokens.forget();
      live.close();
    },
    async logout(options) {
      const clearing = [device?.clear({ discardWrites: options?.discardWrites }), keys?.clear()];
      const ending = tokens.logout();
      live.close();
      await Promise.all([...clearing, ending]);
    },
  };
}
