// The public methods that manage the login and the connection.
/// <reference lib="esnext.disposable" preserve="true" />
import type { AuthCredentials } from './auth.js';
import type { Core, CoreOptions } from './core.js';
import type { LoginResponse } from './messages.js';
import type { SocketOptions } from './socket.js';
import type { LogLevel, LogListener } from './log.js';

type Hook<Name extends keyof SocketOptions> = (callback: SocketOptions[Name]) => void;

export interface SessionCalls {
  /** Returns a current access token, with which the application's own backend can authenticate the user. */
  accessToken(): Promise<string>;
  /** Exchanges a refresh token for new tokens, which later requests use. */
  refreshToken(token: string): Promise<LoginResponse>;
  /** Returns the type of the credentials, or null if none have been needed yet. */
  getAuthType(): AuthCredentials['type'] | null;

  /** Opens the connection for live queries if `wsLazyConnect` is false. Otherwise does nothing. */
  initialize(): Promise<void>;
  /**
   * Opens the connection for live queries, and resolves when it is open. This is optional, because the first live query
   * also opens it. If the connection or the offline queue is waiting to retry, it tries at once. Call this when the
   * application becomes active or its network returns.
   */
  connect(): Promise<void>;
  /** Ends all live queries and closes the connection. The next call invokes `authProvider` and connects again. */
  disconnect(): Promise<void>;
  /**
   * Logs the user out: ends the session on the server, and deletes its cookies and the user's data on this device. If
   * the server is unreachable, the local data is still deleted and the promise rejects.
   */
  logout(): Promise<void>;
  /** An alias of `disconnect`. */
  shutdown(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;

  isConnected(): boolean;
  isReconnecting(): boolean;
  /** Returns the number of connection attempts since the connection was lost, or since `connect()`. */
  getReconnectAttempts(): number;
  setAutoReconnect(enabled: boolean): void;
  /**
   * Sets the initial reconnect delay, which doubles with each attempt, and the maximum delay. Both are in milliseconds.
   */
  setReconnectDelay(delayMs: number, maxDelayMs: number): void;
  /** Sets the maximum number of reconnect attempts. 0 means unlimited. */
  setMaxReconnectAttempts(count: number): void;

  // Each of these methods replaces the corresponding callback or logging option of the client.
  onConnect: Hook<'onConnect'>;
  onDisconnect: Hook<'onDisconnect'>;
  onError: Hook<'onError'>;
  onReceive: Hook<'onReceive'>;
  onSend: Hook<'onSend'>;
  setLogLevel(level: LogLevel): void;
  setLogListener(listener: LogListener): void;
}

export interface SessionOptions extends CoreOptions {
  /** If true (the default), the first live query opens the connection. If false, `initialize()` opens it. */
  wsLazyConnect?: boolean;
}

/** Creates the session methods. `options` must be the object that the core reads, because the setters modify it. */
export function createSessionCalls(
  { tokens, live, ...core }: Core,
  options: SessionOptions,
): Omit<SessionCalls, 'logout'> {
  const { socket } = live;
  const set =
    <Name extends keyof SessionOptions>(name: Name) =>
    (value: SessionOptions[Name]) =>
      void (options[name] = value);
  const disconnect = async () => core.disconnect();
  return {
    accessToken: tokens.current,
    refreshToken: tokens.refresh,
    getAuthType: () => tokens.type,

    initialize: async () => void (options.wsLazyConnect === false && (await live.connect())),
    connect() {
      socket.retry();
      core.device?.resume();
      return live.connect();
    },
    disconnect,
    shutdown: disconnect,
    // The fallback key is never used, because browsers that lack Symbol.asyncDispose do not support `await using`
    // either.
    [Symbol.asyncDispose ?? ('asyncDispose' as never)]: disconnect,

    isConnected: () => socket.state === 'open',
    isReconnecting: () => socket.attempts > 0,
    getReconnectAttempts: () => socket.attempts,
    setAutoReconnect: set('reconnect'),
    setReconnectDelay(delayMs, maxDelayMs) {
      options.reconnectDelayMs = delayMs;
      options.maxReconnectDelayMs = maxDelayMs;
    },
    setMaxReconnectAttempts: set('maxReconnectAttempts'),

    onConnect: set('onConnect'),
    onDisconnect: set('onDisconnect'),
    onError: set('onError'),
    onReceive: set('onReceive'),
    onSend: set('onSend'),
    setLogLevel: set('logLevel'),
    setLogListener: set('logListener'),
  };
}
