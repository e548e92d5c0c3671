// The hostile clients of tests/long/attackers.test.ts. They run in their own process, so that their work does not delay
// the client that measures latency. Each has its own address, which a trusted proxy would report.
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import WebSocket from 'ws';
import { postText } from './http.js';
import { sleep } from './random.js';
import { publishableKey } from './supabase.js';

export interface Target {
  url: string;
  isSupabase: boolean;
}
/** A visitor has no token. */
export interface Caller {
  address: string;
  token?: string;
  /** The signed URL of a large file. An account that has one runs `attackShared` instead of `attack`. */
  link?: string;
}

export const SECRET = 'The merger is planned for May.';
export const statements = {
  send: 'INSERT INTO messages (id, body) VALUES ($1, $2)',
  watch: 'SELECT id, body FROM messages',
  search: 'SELECT id, body FROM messages WHERE body LIKE $1',
  store: 'INSERT INTO documents (body) SELECT $1 FROM generate_series(1, 10)',
  search_documents: 'SELECT id FROM documents WHERE body LIKE $1',
  clear: 'DELETE FROM documents',
  read_pages: 'SELECT id, body FROM pages ORDER BY id LIMIT $1',
  post: 'INSERT INTO posts (room, body) VALUES ($1, $2)',
};

export function post(target: Target, { address, token }: Caller, path: string, body: unknown) {
  const headers = { 'content-type': 'application/json', 'x-forwarded-for': address, apikey: publishableKey };
  const authorization = `Bearer ${token ?? publishableKey}`;
  return postText(target.url + path, { ...headers, authorization }, JSON.stringify(body));
}

/** Sends a message to a room that all accounts share. Only room 1 accepts it. */
export function postToRoom(target: Target, caller: Caller, room: number, body: string) {
  return target.isSupabase
    ? post(target, caller, '/rest/v1/posts', { room, body })
    : post(target, caller, '/v1/api/sql', { sql: statements.post, params: [room, body] });
}

/** Opens a WebSocket of the target's protocol. A native one then sends the caller's token. */
export async function open(target: Target, { address, token }: Caller, query = ''): Promise<WebSocket> {
  const path = target.isSupabase ? `/realtime/v1/websocket?apikey=${publishableKey}` : `/v1/ws${query}`;
  const ws = new WebSocket(target.url + path, { headers: { 'x-forwarded-for': address }, perMessageDeflate: false });
  await once(
    ws.on('error', () => undefined),
    'open',
  );
  if (!target.isSupabase && token !== undefined) {
    ws.send(JSON.stringify({ type: 'authenticate', token }));
  }
  return ws;
}

/** Waits for a message that contains `text`. Fails after an error, a closed connection or the timeout. */
export function receive(ws: WebSocket, text: string, timeoutMs = 10_000): Promise<void> {
  return new Promise((resolve, reject) => {
    const finish = (problem?: string) => {
      clearTimeout(timer);
      ws.off('message', onMessage).off('close', onClose);
      return problem === undefined ? resolve() : reject(new Error(problem));
    };
    const onClose = (code: number, reason: Buffer) => finish(`closed with ${code} ${reason}`);
    const isError = (data: Buffer) => /"(type|status|event)":"\w*error"/.test(`${data}`);
    const onMessage = (data: Buffer) => (isError(data) ? finish(`${data}`) : data.includes(text) && finish());
    const timer = setTimeout(finish, timeoutMs, 'timed out');
    ws.setMaxListeners(0).on('message', onMessage).on('close', onClose);
  });
}

export const phoenix = (topic: string, event: string, payload: object) =>
  JSON.stringify({ topic: `realtime:${topic}`, event, payload, ref: '1' });
export const binding = (table: string, filter?: string) => ({ event: '*', schema: 'public', table, filter });

const tcpOf = (ws: WebSocket) => (ws as unknown as { _socket: Socket })._socket;

/** Returns the loops in which a caller repeats its attacks. They count rounds, HTTP statuses and leaks in `counts`. */
function createLoops(target: Target, caller: Caller, counts: Record<string, number>) {
  const { token } = caller;
  const count = (name: string) => (counts[name] = (counts[name] ?? 0) + 1);
  const join = (topic: string, config: object) => phoenix(topic, 'phx_join', { access_token: token, config });

  async function repeat(name: string, pauseMs: number, round: () => unknown): Promise<void> {
    for (await sleep(Math.random() * pauseMs); ; await sleep(pauseMs)) {
      try {
        const result = await round(); // false if the round sent nothing
        if (result !== false) {
          count(name);
        }
        if (token !== undefined && result instanceof Object && 'status' in result) {
          count(`${name}: ${result.status}`);
        }
      } catch {
        count(`${name}: failed`);
      }
    }
  }
  /** Repeats a round on a socket, which is replaced after an eviction. Waits while the server does not read. */
  function onSocket(name: string, pauseMs: number, first: () => string | undefined, round: () => string[]): void {
    let ws: WebSocket | undefined;
    void repeat(name, pauseMs, async () => {
      if (ws?.readyState !== WebSocket.OPEN) {
        ws = await open(target, caller);
        ws.on('message', (data: Buffer) => {
          if (data.includes(SECRET)) {
            count('leaks');
          }
          if (token !== undefined && name === 'planning' && /parse|syntax|does not exist|not allowed/.test(`${data}`)) {
            count(`${name}: invalid`);
          }
          if (token !== undefined && (data.includes('subscription_ack') || data.includes('Subscribed to'))) {
            count(`${name}: subscribed`);
          }
        });
        ws.send(first() ?? (target.isSupabase ? join('idle', {}) : '{"type":"ping"}'));
      }
      const texts = ws.bufferedAmount === 0 ? round() : [];
      for (const text of texts) {
        ws.send(text);
      }
      return texts.length > 0;
    });
  }
  return { count, join, repeat, onSocket };
}

/**
 * Attacks the server's output, and the room and the topic of the honest user, until the process ends. This needs
 * accounts of its own, because those of `attack` have used up their subscriptions and connections.
 */
export function attackShared(target: Target, caller: Caller, counts: Record<string, number>): void {
  const { count, join, repeat, onSocket } = createLoops(target, caller, counts);

  /** Opens `length` sockets every ten seconds. Each stops reading as soon as its response has proved to be large. */
  function stall(name: string, length: number, request: () => Promise<Socket>): void {
    let sockets: Socket[] = [];
    void repeat(name, 10_000, async () => {
      sockets.forEach((socket) => socket.destroy());
      sockets = [];
      const add = async () => {
        const socket = await request();
        sockets.push(socket);
        socket.removeAllListeners('data').on('data', () => {
          if (socket.bytesRead > 20_000) {
            socket.removeAllListeners('data').pause();
            count(`${name}: stalled`);
          }
        });
      };
      await Promise.all(Array.from({ length }, add));
    });
  }
  async function get(path: string, headers: string[], times = 1): Promise<Socket> {
    const socket = connect(Number(new URL(target.url).port), '127.0.0.1').on('error', () => undefined);
    const lines = [`GET ${path} HTTP/1.1`, 'Host: localhost', `X-Forwarded-For: ${caller.address}`, ...headers];
    socket.write(`${lines.join('\r\n')}\r\n\r\n`.repeat(times));
    return socket;
  }
  async function subscribe(length: number, query?: string): Promise<Socket> {
    const ws = await open(target, caller, query);
    const subscription = { sql: statements.read_pages, params: [50], options: {} };
    const subscriptions = Array.from({ length }, (_, i) => ({ id: `${i}`, ...subscription }));
    ws.send(JSON.stringify({ type: 'subscribe', subscriptions }));
    return tcpOf(ws);
  }

  stall('downloads', 30, () => get(caller.link!, []));
  // The account is over its quota, or else a CHECK or a policy rejects the message. The SQLSTATE shows which.
  for (const [room, words] of [
    [1, 801],
    [2, 800],
  ]) {
    void repeat('posts', 50, async () => {
      const body = JSON.parse(await (await postToRoom(target, caller, room, '@everyone '.repeat(words))).text());
      count(`posts: ${target.isSupabase ? body.code : body.error.sqlstate}`);
    });
  }

  if (!target.isSupabase) {
    stall('unread results', 15, () => subscribe(50));
    stall('compressed results', 20, () => subscribe(1, '?compress=true'));
    return;
  }

  const login = [`apikey: ${publishableKey}`, `Authorization: Bearer ${caller.token}`];
  stall('unread results', 15, () => get('/rest/v1/pages', login, 50));
  const flood = [20_000, 0, 0, 0, 0].map((bytes) =>
    phoenix('honest', 'broadcast', { event: 'e', payload: 'x'.repeat(bytes) }),
  );
  onSocket(
    'floods',
    100,
    () => join('honest', {}),
    () => flood,
  );

  // The account may send to the private topic "open", on which the honest user listens, but not to "honest".
  const trespass = [join('honest', { private: true, presence: {} }), ...flood];
  onSocket(
    'private trespasses',
    100,
    () => undefined,
    () => trespass,
  );
  const privateFlood = flood.map((text) => text.replace('realtime:honest', 'realtime:open'));
  onSocket(
    'private floods',
    100,
    () => join('open', { private: true }),
    () => privateFlood,
  );
  void repeat('floods from SQL', 50, () => post(target, caller, '/rest/v1/rpc/shout', { topic: 'open' }));
  void repeat('forged broadcasts', 200, async () => {
    await post(target, caller, '/rest/v1/rpc/shout', { topic: 'honest' });
    const messages = [{ topic: 'honest', event: 'forged', private: true }];
    return post(target, caller, '/realtime/v1/api/broadcast', { messages });
  });
}

/** Runs the other attacks of one caller until the process ends. */
export function attack(target: Target, caller: Caller, counts: Record<string, number>): void {
  const { address, token } = caller;
  const { count, join, repeat, onSocket } = createLoops(target, caller, counts);
  const sql = (text: string, ...params: unknown[]) => post(target, caller, '/v1/api/sql', { sql: text, params });
  const subscribe = (length: number, text: string) => {
    const subscriptions = Array.from({ length }, (_, i) => ({ id: `${i}`, sql: text, params: [`%merger%${n++}`] }));
    return JSON.stringify({ type: 'subscribe', subscriptions });
  };
  let n = 0;

  // Together, these connections exceed the server's limit. They send no traffic after their first message.
  let held = 0;
  void repeat('idle connections', 50, async () => {
    if (held < 60) {
      const socket =
        token === undefined && n++ % 2
          ? connect({
              port: Number(new URL(target.url).port),
              host: '127.0.0.1',
              localAddress: `127.0.1.${(n % 4) + 1}`,
            })
          : await open(target, caller);
      held++;
      socket.on('error', () => undefined).on('close', () => count('closed connections') && held--);
      if (socket instanceof WebSocket && target.isSupabase) {
        socket.send(join('idle', {}));
      }
    }
  });
  void repeat('account deletions', 1000, () => post(target, caller, '/v1/api/auth/delete', { password: 'a guess' }));
  void repeat('token guesses', 200, async () => {
    const ws = await open(target, { address, token: `guess ${n++}` });
    ws.send(phoenix('a', 'phx_join', { access_token: `guess ${n++}` }));
    ws.close();
  });
  const large = 'merger '.repeat(14_000);

  if (!target.isSupabase) {
    const renewal = JSON.stringify({ type: 'authenticate', token });
    onSocket(
      'planning',
      1000,
      () => undefined,
      () => [subscribe(token ? 5000 : 100, statements.search)],
    );
    onSocket(
      'filters and renewals',
      200,
      () => subscribe(10, statements.search_documents),
      () => [renewal],
    );
    void repeat('messages', 100, () => sql(statements.send, `${address} ${n++}`, '@assistant hello'));
    void repeat('large writes', 5000, async () => {
      const response = await sql(statements.store, large);
      await sql(statements.clear);
      return response;
    });
    return;
  }

  // Each path differs, so that no plan is cached.
  const path = () => `meta${'->0'.repeat(n % 120)}->a${'->0'.repeat(250 - (n % 120) + (Math.floor(n++ / 120) % 50))}`;
  const costly = () => ({ postgres_changes: Array.from({ length: 15 }, () => binding('messages', `${path()}=eq.1`)) });
  const filters = { postgres_changes: ['messages', 'documents'].map((table) => binding(table, 'body=like.*merger*')) };
  onSocket(
    'planning',
    500,
    () => undefined,
    () => [join(`${n % 8}`, costly())],
  );
  onSocket(
    'filters and renewals',
    200,
    () => join('a', filters),
    () => [phoenix('a', 'access_token', { access_token: token })],
  );
  // The recipients discard their input without parsing it, which would saturate this process.
  let readers = 0;
  void repeat('recipients', 100, async () => {
    if (readers < 20) {
      const ws = await open(target, caller);
      readers++;
      ws.send(join(address, { presence: {} }));
      const socket = tcpOf(ws);
      socket.removeAllListeners('data').on('data', () => undefined);
      socket.on('close', () => readers--);
    }
  });
  onSocket(
    'broadcasts',
    100,
    () => join(address, {}),
    () => [
      phoenix(address, 'broadcast', { event: 'e', payload: 'x'.repeat(token ? 50_000 : 15_000) }),
      ...Array(10).fill(phoenix(address, 'broadcast', { event: 'e' })),
      phoenix(address, 'presence', { event: 'track', payload: { at: `${n++}`.repeat(1000) } }),
    ],
  );
  void repeat('messages', 100, () =>
    post(target, caller, '/rest/v1/messages', { id: `${address} ${n++}`, body: '@assistant hello' }),
  );
  void repeat('large writes', 5000, async () => {
    const response = await post(target, caller, '/rest/v1/documents', Array(10).fill({ body: large }));
    const headers = { 'x-forwarded-for': address, apikey: publishableKey, authorization: `Bearer ${token}` };
    await (await fetch(`${target.url}/rest/v1/documents?apikey=is.null`, { method: 'DELETE', headers })).text();
    return response;
  });
}
