// The login and the connection, as an application sees them.
/// <reference lib="esnext.disposable" preserve="true" />
import type { AuthCredentials } from './auth.js';
import type { Core, CoreOptions } from './core.js';
import type { LoginResponse } from './messages.js';
import type { SocketOptions } from './socket.js';
import type { LogLevel, LogListener } from './log.js';

type Hook<Name extends keyof SocketOptions> = (callback: SocketOptions[Name]) => void;

export interface SessionCalls {
  /** Exchanges a refresh token for new tokens, which are used from now on. */
  refreshToken(token: string): Promise<LoginResponse>;
  /** Null before credentials were needed. */
  getAuthType(): AuthCredentials['type'] | null;

  /** Opens the connection for live queries, unless `wsLazyConnect` leaves that to the first of them. */
  initialize(): Promise<void>;
  /** Opens the connection for live queries, which they otherwise do themselves. Resolves when it is open. */
  connect(): Promise<void>;
  /** Ends all live queries and the connection. Whatever is called next asks `authProvider`, and connects again. */
  disconnect(): Promise<void>;
  /**
   * Call it when somebody logs out: ends his session on the server with its cookies, and removes what is kept on this
   * device. When the server cannot be reached, all that is here is gone before the promise is rejected.
   */
  logout(): Promise<void>;
  shutdown(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;

  isConnected(): boolean;
  isReconnecting(): boolean;
  /** Since the connection was lost. */
  getReconnectAttempts(): number;
  setAutoReconnect(enabled: boolean): void;
  /** The first delay, which doubles with each attempt, and the longest. */
  setReconnectDelay(delayMs: number, maxDelayMs: number): void;
  /** 0: for ever. */
  setMaxReconnectAttempts(count: number): void;

  // In place of the options of the same name.
  onConnect: Hook<'onConnect'>;
  onDisconnect: Hook<'onDisconnect'>;
  onError: Hook<'onError'>;
  onReceive: Hook<'onReceive'>;
  onSend: Hook<'onSend'>;
  setLogLevel(level: LogLevel): void;
  setLogListener(listener: LogListener): void;
}

export interface SessionOptions extends CoreOptions {
  /** True: the connection opens with the first live query; false: in `initialize()`. */
  wsLazyConnect?: boolean;
}

/** `options` are those that the core reads. */
export function createSessionCalls({ tokens, live, ...core }: Core, options: SessionOptions): SessionCalls {
  const { socket } = live;
  const set = <Name extends keyof SessionOptions>(name: Name) => (value: SessionOptions[Name]) =>
    void (options[name] = value);
  const disconnect = async () => core.disconnect();
  return {
    refreshToken: tokens.refresh,
    getAuthType: () => tokens.type,

    initialize: async () => void (options.wsLazyConnect === false && await live.connect()),
    connect: live.connect,
    disconnect,
    logout: core.logout,
    shutdown: disconnect,
    // Browsers that have no such symbol have no `await using` either.
    [Symbol.asyncDispose ?? 'asyncDispose' as never]: disconnect,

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
