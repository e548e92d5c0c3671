// The endpoints that can send a large response, as raw requests whose responses the test reads at its own pace.
import { randomBytes } from 'node:crypto';
import { connect, type Socket } from 'node:net';
import { Streams } from './durable.js';
import { uploadOk } from './files.js';
import { encode, op, Raw } from './frames.js';
import type { Client } from './http.js';
import { Agent } from './mcp.js';
import type { Server } from './server.js';
import { publishableKey } from './supabase.js';
import { query, Wire } from './wire.js';

const ROWS = 100;
const text = (bytes: number) => randomBytes(bytes / 2).toString('hex');

/** A user, her agent and a worker that may consume topics. Each endpoint has about 3 MB to send to one of them. */
export class Owner {
  private constructor(
    readonly client: Client,
    readonly agent: Agent,
    readonly worker: Client,
    readonly fileUrl: string,
  ) {}

  static async create(server: Server): Promise<Owner> {
    await server.root().all(`CREATE USER TABLE public.big (id INT PRIMARY KEY, n INT, body TEXT);
      CREATE USER TABLE public.files (id INT PRIMARY KEY, file FILE); CREATE TOPIC public.log`);
    const [eve, worker] = [await server.createUser('eve'), await server.createUser('worker', 'service')];
    const streams = new Streams(server, eve.token);
    await streams.create('big');
    for (let id = 0; id < ROWS; id++) {
      const body = text(32_000);
      await Promise.all([
        eve.ok('INSERT INTO public.big VALUES ($1, 0, $2)', [id, body]),
        worker.post('/v1/api/topics/publish', { topic_id: 'public.log', value: body }),
        streams.append('big', body),
      ]);
    }
    await uploadOk(eve, "INSERT INTO public.files VALUES (1, FILE('a'))", { a: text(3_200_000) });
    const fileUrl = String(await eve.value('SELECT FILE_URL(file, 600) FROM public.files'));
    return new Owner(eve, await Agent.create(eve), worker, fileUrl);
  }
}

export interface Endpoint {
  /** Opens a socket, and requests `n` large responses on it. Returns the socket paused and without data listeners. */
  open(port: number, owner: Owner, n: number): Promise<Socket>;
  /** Causes the output, if the requests only subscribe to it. */
  provoke?(owner: Owner): Promise<unknown>;
}

function takeOver(socket: Socket, requests: Buffer[]): Socket {
  socket.removeAllListeners('data').pause().write(Buffer.concat(requests));
  return socket;
}

let ids = 0;
const times = (n: number, request: (id: string) => Buffer) => Array.from({ length: n }, () => request(`r${++ids}`));
const frame = (message: unknown) => encode(op.text, JSON.stringify(message));

function webSocket(message: (id: string, owner: Owner) => unknown, path = '/v1/ws'): Endpoint {
  return {
    async open(port, owner, n) {
      const { tcp } = await Raw.signedIn(port, owner.client.token, path);
      const requests = times(n, (id) => frame(message(id, owner)));
      return takeOver(tcp, requests);
    },
  };
}

function http(
  path: string | ((owner: Owner) => string),
  body?: unknown,
  token = (owner: Owner) => owner.client.token,
): Endpoint {
  return {
    async open(port, owner, n) {
      const content = body === undefined ? '' : JSON.stringify(body);
      const request = [
        `${content ? 'POST' : 'GET'} ${typeof path === 'string' ? path : path(owner)} HTTP/1.1`,
        'Host: localhost',
        `Authorization: Bearer ${token(owner)}`,
        `apikey: ${publishableKey}`,
        'Accept: application/json, text/event-stream, */*',
        'Content-Type: application/json',
        `Content-Length: ${content.length}`,
        '',
        content,
      ];
      const socket = connect(port, '127.0.0.1').on('error', () => undefined);
      return takeOver(socket, Array(n).fill(Buffer.from(request.join('\r\n'))));
    },
  };
}

function postgres(sql: string): Endpoint {
  return {
    open: async (port, _, n) =>
      takeOver((await Wire.connect({ port }, { user: 'eve' })).socket, Array(n).fill(query(sql))),
  };
}

export const ALL = 'SELECT * FROM public.big';
export const PAGE = `${ALL} ORDER BY id LIMIT 50`;
const subscribe = (sql: string, options?: object) => (id: string) => ({
  type: 'subscribe',
  subscription: { id, sql, options },
});

const call = { name: 'query', arguments: { sql: 'SELECT left(body, 150) FROM public.big' } };
const mcp = http('/mcp', { jsonrpc: '2.0', id: 1, method: 'tools/call', params: call }, (owner) => owner.agent.secret);

async function updateRows({ client }: Owner): Promise<void> {
  for (let id = 0; id < ROWS; id += 10) {
    await client.ok(`UPDATE public.big SET n = n + 1 WHERE id >= ${id} AND id < ${id + 10}`);
  }
}

export const endpoints: Record<string, Endpoint> = {
  'the result of a re-run query': webSocket(subscribe(PAGE, {})),
  'a compressed result': webSocket(subscribe(PAGE, {}), '/v1/ws?compress=true'),
  'the changes of a re-run query': { ...webSocket(subscribe(PAGE)), provoke: updateRows },
  'the initial rows of a subscription': webSocket(subscribe(ALL, {})),
  'the changes of a subscription': { ...webSocket(subscribe(ALL)), provoke: updateRows },
  'a durable stream on a WebSocket': webSocket((subscription_id, { client }) => ({
    type: 'read_stream',
    subscription_id,
    token: client.token,
    url: '/v1/streams/big?offset=-1',
  })),
  'Supabase Realtime': {
    async open(port, { client }, n) {
      const { tcp } = await Raw.open(port, {}, `/realtime/v1/websocket?apikey=${publishableKey}`);
      const config = { postgres_changes: [{ event: '*', schema: 'public', table: 'big' }] };
      const payload = { access_token: client.token, config };
      const joins = times(n, (ref) => frame({ topic: `realtime:${ref}`, event: 'phx_join', payload, ref }));
      return takeOver(tcp, joins);
    },
    provoke: updateRows,
  },
  'SQL over HTTP': http('/v1/api/sql', { sql: ALL }),
  'Supabase REST': http('/rest/v1/big'),
  'a durable stream': http('/v1/streams/big?offset=-1'),
  'server-sent events': http('/v1/streams/big?offset=-1&live=sse'),
  'a topic poll': http(
    '/v1/api/topics/consume',
    { topic_id: 'public.log', partition_id: 0, start: 'Earliest' },
    (owner) => owner.worker.token,
  ),
  'a file': http((owner) => owner.fileUrl),
  MCP: { open: (port, owner, n) => mcp.open(port, owner, 5 * n) }, // a response has at most 20 KB
  'a PostgreSQL query': postgres(ALL),
  'COPY TO': postgres('COPY public.big TO STDOUT'),
  'SUBSCRIBE over the PostgreSQL protocol': postgres(`SUBSCRIBE TO ${PAGE}`),
};
