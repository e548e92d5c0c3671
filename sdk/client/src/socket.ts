// One WebSocket to the server, opened again whenever it is lost: at the next address, when there are several.
//
//          open()          token          auth_success
//     idle ------> asking ------> joining -------------> open
//                   ^  | failed      | refused, late       | lost
//                   |  v             v                     |
//                   +-------------- waiting <--------------+
//
// A server that is about to stop, or is cut off, says so: the next connection then takes the place of this one once it
// is open.
//
// close(), and an error that repeating does not mend, lead from anywhere to idle. Each state has at most one timer,
// which ends with it. A token that comes for an earlier connection is ignored: `current` counts them.
import { timeLeft, type Tokens } from './auth.js';
import { KalamError, tell, unreadable } from './errors.js';
import { encode } from './http.js';
import { parseJson } from './json.js';
import type { ClientMessage, ServerMessage } from './messages.js';
import { log, LogLevel, type LogOptions } from './log.js';
import type { Servers } from './servers.js';
import { openWire, type Wire } from './wire.js';

export type SocketState = 'idle' | 'asking' | 'joining' | 'open' | 'waiting';

const transitions: Record<SocketState, readonly SocketState[]> = {
  idle: ['asking'],
  asking: ['joining', 'waiting', 'idle'],
  joining: ['open', 'waiting', 'idle'],
  open: ['open', 'joining', 'waiting', 'idle'],
  waiting: ['asking', 'idle'],
};

export interface ConnectionError {
  message: string;
  /** The client goes on trying. */
  recoverable: boolean;
}
export interface DisconnectReason {
  message: string;
  /** That of the WebSocket. */
  code?: number;
}

/** What applications may set; changes count from then on. */
export interface SocketOptions extends LogOptions {
  /** 5000. How often the server is asked for a sign of life; 0: never. */
  pingIntervalMs?: number;
  /** Asks the server not to compress messages. */
  disableCompression?: boolean;
  onConnect?: () => void;
  onDisconnect?: (reason: DisconnectReason) => void;
  onError?: (error: ConnectionError) => void;
  /** Each message from the server, as text. */
  onReceive?: (message: string) => void;
  /** Each message to the server, as text. Tokens are left out. */
  onSend?: (message: string) => void;
  /** True. Whether a lost connection is opened again. */
  reconnect?: boolean;
  /** 250. Before the second attempt; doubles with each. */
  reconnectDelayMs?: number;
  /** 30000. The longest delay. */
  maxReconnectDelayMs?: number;
  /** 0: for ever. */
  maxReconnectAttempts?: number;
  /** `tabs` of `@kalamdb/client/tabs`: one connection for all tabs. */
  share?: (create: SocketFactory) => SocketFactory;
}

export interface SocketEvents {
  /** The server knows who we are: messages can be sent. */
  opened(user: string): void;
  message(message: ServerMessage): void;
  /** It was open, and will be opened again. */
  lost(): void;
  /** It will not be opened again by itself. */
  failed(error: KalamError): void;
}

export type SocketFactory =
  (servers: Servers, options: SocketOptions, tokens: Tokens, events: SocketEvents) => Socket;

export interface Socket {
  readonly state: SocketState;
  /** Attempts since it was open last. */
  readonly attempts: number;
  open(): void;
  close(): void;
  /** Only while open. */
  send(message: ClientMessage): void;
}

const PATIENCE = 6; // pings without an answer
const JOIN_MS = 15_000; // the server's answer to an attempt
const MINUTE = 60_000;

export function createSocket(
  servers: Servers, options: SocketOptions, tokens: Tokens, events: SocketEvents): Socket {
  const { others } = servers;
  const mostPatience = others ? 2 : PATIENCE;
  let state: SocketState = 'idle';
  let timer: ReturnType<typeof setTimeout> | undefined;
  let wire: Wire | undefined;
  let next: Wire | undefined; // at another server, to take the place of `wire`
  let dialledAt = 0; // `next`
  let current = 0;
  let attempts = 0;
  let token = '';
  let renewAt = 0;
  let refusals = 0; // since a token was accepted
  let wasAccepted = false;
  let openedAt = 0;
  let heardAt = 0;
  let askedAt = 0; // for the first sign of life that has not come; 0: none
  let patience = mostPatience;
  let url = ''; // of `wire`

  /** How often every address was tried since one was open. */
  const rounds = () => Math.floor(attempts / (others + 1));
  // Where there is another server, one that may be gone is not waited for so long, until all have been tried.
  const joinMs = () => (others ? Math.min(JOIN_MS, 3000 * 2 ** rounds()) : JOIN_MS);

  function enter(next: SocketState, afterMs?: number, then?: () => void): void {
    if (!transitions[state].includes(next)) {
      throw new Error(`A socket that is ${state} cannot become ${next}`);
    }
    if (state === 'idle' || next === 'idle') {
      watchPage(state === 'idle');
    }
    clearTimeout(timer);
    state = next;
    timer = then && setTimeout(then, afterMs);
  }

  async function open(): Promise<void> {
    enter('asking');
    const mine = current;
    try {
      const next = await tokens.fresh(refusals > 0 ? token : undefined);
      if (mine === current) {
        token = next;
        url = servers.url;
        enter('joining', joinMs(), () => leave('The server does not answer'));
        wire = dial(url);
      }
    } catch (error) {
      if (mine === current) {
        refuse(error as KalamError, 0);
      }
    }
  }

  function dial(to: string): Wire {
    const made = openWire(`${to.replace(/^http/, 'ws')}/v1/ws${servers.query || '?'}`, !options.disableCompression, {
      opened: () => authenticate(made),
      message(text) {
        if (made === next) {
          if (!text.includes('"auth_success"')) {
            return; // a refusal, after which it is closed: the old one is still good
          }
          next = undefined;
          drop();
          wire = made;
          url = to;
          enter('joining', joinMs(), () => leave('The server does not answer'));
        }
        try {
          receive(text);
        } catch (cause) {
          fail(unreadable(cause)); // reconnecting would only fetch the same message again
        }
      },
      closed(message, code) {
        if (made === wire) {
          return leave(message, code);
        }
        next = undefined;
        servers.leave(to);
      },
    });
    return made;
  }

  /** Within that time, and not all clients at once. Asked again, it gives up on a server that is silent. */
  function move(withinMs: number): void {
    const mine = current;
    setTimeout(() => {
      if (mine === current && others && (!next || Date.now() - dialledAt > joinMs())) {
        if (next) {
          next.close();
          servers.leave(servers.url);
        }
        servers.leave(url);
        dialledAt = Date.now();
        next = dial(servers.url);
      }
    }, Math.random() * withinMs / 2);
  }

  function receive(text: string): void {
    heardAt = Date.now();
    askedAt = 0;
    tell(options.onReceive, text);
    const message = parseJson(text) as ServerMessage;
    if (message.type === 'auth_success') {
      servers.query = message.cluster?.query ?? '';
      if (state === 'joining') {
        joined(message.user);
      }
    } else if (message.type === 'synced' && message.id === 0) {
      patience = mostPatience;
    } else if (message.type === 'moving') {
      move(message.within_ms);
    } else if (message.type === 'auth_error') {
      refuse(new KalamError('INVALID_CREDENTIALS', message.message, { status: 401 }), 1);
    } else if (message.type === 'error' && /^(TOKEN_EXPIRED|AUTH_REQUIRED)$/.test(message.code)) {
      refusals++;
      lose(message.message, undefined, 0);
    } else {
      events.message(message);
    }
  }

  function joined(user: string): void {
    refusals = 0;
    wasAccepted = true;
    openedAt = heardAt;
    askedAt = 0;
    tick();
    log(options, LogLevel.Info, 'Connected');
    events.opened(user);
    tell(options.onConnect);
  }

  // While open: asks for signs of life, and renews the token in time.
  function tick(): void {
    const everyMs = options.pingIntervalMs ?? 5000;
    if (askedAt && Date.now() - askedAt > patience * everyMs) {
      patience *= 2; // it may be busy with a slow query of ours, which the next connection starts again
      return leave('The server does not answer');
    }
    enter('open', everyMs || MINUTE / 2, tick);
    if (Date.now() > renewAt) {
      renewAt = Infinity;
      // When this fails, the server ends the connection, and the next attempt asks again.
      const mine = current;
      tokens.fresh().then((next) => {
        if (mine === current) {
          token = next;
          authenticate(wire!);
        }
      }, () => undefined);
    }
    if (everyMs) {
      askedAt ||= Date.now();
      send({ type: 'sync', id: 0 });
    }
  }

  function authenticate(by: Wire): void {
    const left = timeLeft(token); // below 0 our clock is wrong, and the server says when it is time
    renewAt = left > 0 ? Date.now() + Math.max(left / 2, left - MINUTE) : Infinity;
    by.send(JSON.stringify({ type: 'authenticate', method: 'jwt', token, moves: others > 0 }));
    tell(options.onSend, '{"type":"authenticate"}');
  }

  function send(message: ClientMessage): void {
    const text = encode(message);
    tell(options.onSend, text);
    wire!.send(text);
  }

  // Credentials that were good once get more attempts: after a night's sleep they may be renewed only now.
  function refuse(error: KalamError, moreAttempts: number): void {
    if (error.retryable || refusals++ < (wasAccepted ? 4 : moreAttempts)) {
      lose(error.message);
    } else {
      fail(error);
    }
  }

  function leave(message: string, code?: number): void {
    servers.leave(url);
    lose(message, code);
  }

  function lose(message: string, code?: number, delayMs?: number): void {
    const wasOpen = state === 'open';
    const backoffMs = () =>
      Math.min(options.maxReconnectDelayMs ?? 30_000, (options.reconnectDelayMs ?? 250) * 2 ** rounds());
    if (wasOpen && Date.now() - openedAt > backoffMs()) {
      attempts = 0; // a server that ends each connection at once is not asked more often for it
    }
    drop();
    if (options.reconnect === false || attempts >= (options.maxReconnectAttempts || Infinity)) {
      fail(new KalamError('NETWORK', message, { retryable: true }));
    } else {
      enter('waiting', delayMs ?? backoffMs() * (0.5 + Math.random() / 2), open);
      attempts++;
      log(options, LogLevel.Warn, `${message}. Connecting again`);
      if (wasOpen) {
        events.lost();
      } else {
        tell(options.onError, { message, recoverable: true });
      }
    }
    if (wasOpen) {
      tell(options.onDisconnect, { message, code });
    }
  }

  function fail(error: KalamError): void {
    close();
    events.failed(error);
    log(options, LogLevel.Error, error.message);
    tell(options.onError, { message: error.message, recoverable: false });
  }

  function drop(): void {
    wire?.close();
    next?.close();
    next = undefined;
    current++;
  }

  function close(): void {
    drop();
    if (state !== 'idle') {
      enter('idle');
    }
    attempts = refusals = 0;
  }

  // The network is back, or the page is shown again: a connection that was silent meanwhile is not to be trusted.
  function wake(): void {
    if (state === 'open' && Date.now() - heardAt > 2 * (options.pingIntervalMs || 5000)) {
      lose('The connection was silent', undefined, 0);
    } else if (state === 'waiting') {
      void open();
    }
  }
  const shown = () => void (document.visibilityState === 'visible' && wake());
  function watchPage(on: boolean): void {
    const change = on ? 'addEventListener' : 'removeEventListener';
    globalThis[change]?.('online', wake);
    globalThis.document?.[change]('visibilitychange', shown);
  }

  return {
    get state() {
      return state;
    },
    get attempts() {
      return state === 'open' ? 0 : attempts;
    },
    open: () => void (state === 'idle' && open()),
    close,
    send,
  };
}
