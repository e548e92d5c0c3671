// Crosses every endpoint that can wait with every loss of access. Each cell has its own account. `connections` has
// those that receive changes, `pending` the requests that wait once, and `bodies` those whose client can delay its
// body. The last test compares these tables with the server's source.
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob } from '../lib/cold.js';
import { Streams } from '../lib/durable.js';
import { type Hold, hold, replaceableFaults } from '../lib/faults.js';
import { reference, storedName, uploadOk } from '../lib/files.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { enter } from '../lib/private_channels.js';
import { FakeProvider, tokenClient } from '../lib/providers.js';
import { eventually } from '../lib/random.js';
import { openSocket } from '../lib/realtime.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { authOk, clientOf } from '../lib/signup.js';
import { connect, dataOf, publishableKey, secretKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { PASSWORD, query, Wire } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const GRACE = { seconds: 5 };
/** A Supabase channel applies new claims within GRACE. Every other loss takes effect immediately. */
const CLAIMS_ARE_DELAYED = /^channel[^:]*: claims/;

/** An account, and the key of the row in `notes` that it can see at first. */
type Cell = { user: Client; id: string; key: number };
type Connection = { write(text: string): Promise<unknown>; received(): string };
interface Kind<T> {
  covers: string[]; // route handlers without their prefix, types of WebSocket messages, and source files
  isService?: boolean; // the cell has a service account, to which no policy applies
  survives?: RegExp; // the losses that do not affect this kind
  open(cell: Cell): Promise<T>;
}

const clock = adjustableClock();
let server: Server;
let provider: FakeProvider;
let backend: Streams;
let service: Client;
let keys = 0;
const cleanups: (() => unknown)[] = [];
const root = (sql: string) => server.root().all(sql);
const updater = (key: number) => (text: string) => root(`UPDATE notes SET body = '${text}' WHERE id = ${key}`);
const noteOf = (key: number) => `SELECT id, body FROM notes WHERE id = ${key}`;
const as = (id: string, sql: string) => `EXECUTE AS USER '${id}' (${sql})`;
const bearer = (token: string) => ({ authorization: `Bearer ${token}`, apikey: publishableKey });

/** Calls `next` until it returns undefined or fails. Returns a function that returns its results so far. */
function repeat(next: (signal: AbortSignal) => Promise<string | undefined>): () => string {
  const stop = new AbortController();
  let text = '';
  async function run() {
    for (let more: string | undefined = ''; more !== undefined; more = await next(stop.signal)) {
      text += more;
    }
  }
  run().catch(() => undefined);
  cleanups.push(() => stop.abort());
  return () => text;
}

/** Repeats a long poll until it fails. */
function poll(user: Client, path: string): () => string {
  let offset = '-1';
  return repeat(async (signal) => {
    const url = `${server.url}/v1/streams/${path}&live=long-poll&offset=${offset}`;
    const response = await fetch(url, { headers: bearer(user.token), signal });
    offset = response.headers.get('stream-next-offset')!;
    return response.ok ? await response.text() : undefined;
  });
}

async function connectSocket(user: Client): Promise<Socket> {
  const socket = await Socket.open(user);
  cleanups.push(() => socket.drop());
  return socket;
}

async function subscribe(user: Client, key: number, sql: string): Promise<Connection> {
  const socket = await connectSocket(user);
  socket.subscribe('s', sql);
  await socket.sync();
  return { write: updater(key), received: () => JSON.stringify(socket.messages) };
}

/** Runs statements on a PostgreSQL connection, without waiting for the last one. */
async function openSession(user: Client, ...statements: string[]): Promise<() => string> {
  const wire = await Wire.connect(server, { user: 'token', password: user.token });
  cleanups.push(() => wire.close());
  for (const sql of statements.slice(0, -1)) {
    await wire.rows(sql);
  }
  let text = '';
  wire.socket.on('data', (chunk) => (text += chunk));
  wire.send(query(statements.at(-1)!));
  return () => text;
}

async function listen(user: Client, channel: string): Promise<() => string> {
  const received = await openSession(user, `LISTEN "${channel}"`);
  await eventually(() => assert.match(received(), /LISTEN/));
  return received;
}

async function createTopic(key: number) {
  const topic_id = `work.t${key}`;
  await root(`CREATE TOPIC ${topic_id}`);
  return { topic_id, write: (text: string) => root(`PUBLISH TO ${topic_id} VALUE '${text}'`) };
}
const payloadsOf = (messages: unknown = []) => (messages as { payload: string }[]).map((m) => atob(m.payload)).join();

async function pollTopic({ user, key }: Cell, headers = {}): Promise<Connection> {
  const { topic_id, write } = await createTopic(key);
  const body = { topic_id, group_id: 'g', start: 'Earliest', timeout_seconds: 20 };
  const received = repeat(async (signal) => {
    const response = await user.post('/v1/api/topics/consume', body, headers, signal);
    return response.status === 200 ? payloadsOf(JSON.parse(await response.text()).messages) : undefined;
  });
  return { write, received };
}

/** Joins a channel. With `other`, then joins a second channel of the same connection as that account. */
async function joinChannel({ user, key }: Cell, other?: Cell): Promise<Connection> {
  const socket = await openSocket(server);
  cleanups.push(() => socket.ws.terminate());
  const binding = { event: '*', schema: 'public', table: 'notes', filter: `id=eq.${key}` };
  const join = socket.send('phx_join', { access_token: user.token, config: { postgres_changes: [binding] } });
  assert.equal((await socket.find('ref', join)).status, 'ok');
  if (other !== undefined) {
    const second = socket.send('phx_join', { access_token: other.user.token }, 'other');
    assert.equal((await socket.find('ref', second)).status, 'ok');
  }
  return { write: updater(key), received: () => JSON.stringify(socket.messages) };
}

/** A backend acts as a user whatever happens to that user's credentials. */
const CREDENTIALS = /logout|password|suspension/;
const POLICIES = /claims|membership/;

const connections: Record<string, Kind<Connection>> = {
  socket: {
    covers: ['ws_upgrade', 'subscribe', 'sync', 'ws_messages.c'],
    open: ({ user, key }) => subscribe(user, key, noteOf(key)),
  },
  'socket as the user': {
    covers: [],
    survives: CREDENTIALS,
    open: ({ id, key }) => subscribe(service, key, as(id, noteOf(key))),
  },
  'socket as the user, with LIMIT': {
    covers: [],
    survives: CREDENTIALS,
    open: ({ id, key }) => subscribe(service, key, as(id, `${noteOf(key)} ORDER BY id LIMIT 5`)),
  },
  'socket of a backend as a user': {
    covers: [],
    isService: true,
    async open({ user }) {
      const { id, key } = await createCell();
      return subscribe(user, key, as(id, noteOf(key)));
    },
  },
  channel: {
    covers: ['realtime_upgrade', 'realtime_socket.c', 'realtime_channel.c'],
    open: (cell) => joinChannel(cell),
  },
  'channel beside that of another account': {
    covers: [],
    open: async (cell) => joinChannel(cell, await createCell()),
  },
  broadcast: {
    covers: ['realtime_room.c'],
    survives: POLICIES,
    async open({ user, key }) {
      const socket = await openSocket(server);
      cleanups.push(() => socket.ws.terminate());
      const join = socket.send('phx_join', { access_token: user.token }, `room${key}`);
      assert.equal((await socket.find('ref', join)).status, 'ok');
      const write = (text: string) =>
        service.post(
          '/realtime/v1/api/broadcast',
          { messages: [{ topic: `room${key}`, event: 'e', payload: { text } }] },
          { ...bearer(secretKey), apikey: secretKey },
        );
      return { write, received: () => JSON.stringify(socket.messages) };
    },
  },
  'channel that is private': {
    covers: [],
    async open({ user, key }) {
      const { socket } = await enter(server, user, `${key}`);
      cleanups.push(() => socket.ws.terminate());
      const write = (text: string) => root(`SELECT realtime.send('"${text}"', 'e', '${key}')`);
      return { write, received: () => JSON.stringify(socket.messages) };
    },
  },
  'channel that is private, with presences': {
    covers: [],
    async open({ user, key }) {
      const { socket } = await enter(server, user, `${key}`, { presence: {} });
      const sender = await openSocket(server, `apikey=${secretKey}`);
      cleanups.push(() => [socket, sender].forEach(({ ws }) => ws.terminate()));
      await sender.find('ref', sender.send('phx_join', { config: { private: true } }, `${key}`));
      const track = (text: string) => sender.send('presence', { event: 'track', payload: { text } }, `${key}`);
      return { write: (text) => sender.find('ref', track(text)), received: () => JSON.stringify(socket.messages) };
    },
  },
  'channel that is private, as a sender': {
    covers: [],
    async open({ user, key }) {
      const { socket } = await enter(server, user, `${key}`);
      const receiver = await openSocket(server, `apikey=${secretKey}`);
      cleanups.push(() => [socket, receiver].forEach(({ ws }) => ws.terminate()));
      await receiver.find('ref', receiver.send('phx_join', { config: { private: true } }, `${key}`));
      const write = async (text: string) => socket.send('broadcast', { event: 'e', payload: { text } }, `${key}`);
      return { write, received: () => JSON.stringify(receiver.messages) };
    },
  },
  events: {
    covers: [],
    survives: POLICIES, // server-sent events carry only the caller's own streams
    async open({ user, id }) {
      const path = `own?user_id=${encodeURIComponent(id)}`;
      await backend.create(path);
      const reader = await new Streams(server, user.token).follow('own');
      cleanups.push(() => reader.cancel().catch(() => undefined));
      // The stream of a dropped account rejects the write.
      return { write: async (text) => (await backend.fetch('POST', path, text)).text(), received: () => reader.text };
    },
  },
  stream: {
    covers: ['stream', 'durable_read.c'],
    async open({ user, key }) {
      const path = `into/public.notes/body/${key}`;
      await backend.create(path);
      return { write: (text) => backend.append(path, text), received: poll(user, `${path}?writer=backend`) };
    },
  },
  'stream as the user': {
    covers: [],
    survives: CREDENTIALS,
    async open({ id, key }) {
      const path = `into/public.notes/body/${key}`;
      await backend.create(path);
      const received = poll(service, `${path}?writer=backend&user_id=${id}`);
      return { write: (text) => backend.append(path, text), received };
    },
  },
  'stream on a socket': {
    covers: ['read_stream'],
    async open({ user, key }) {
      const path = `into/public.notes/body/${key}`;
      await backend.create(path);
      const socket = await connectSocket(user);
      let [offset, n] = ['-1', 0];
      const received = repeat(async () => {
        const url = `/v1/streams/${path}?writer=backend&live=long-poll&offset=${offset}`;
        const subscription_id = `r${++n}`;
        socket.send({ type: 'read_stream', subscription_id, url, token: user.token });
        const page = await socket.find((m) => m.subscription_id === subscription_id);
        offset = (page.headers as Record<string, string>)['stream-next-offset'];
        return (page.status as number) < 300 ? atob((page.data as string) ?? '') : undefined;
      });
      return { write: (text) => backend.append(path, text), received };
    },
  },
  document: {
    covers: [],
    async open({ user, key }) {
      const path = `_documents/public.notes/content/${key}`;
      await backend.append(path, 'empty');
      return { write: (text) => backend.append(path, text), received: poll(user, `${path}?`) };
    },
  },
  session: {
    covers: ['pg_upgrade', 'pg_migration', 'pg_feeds.c'], // both routes only carry such a session
    open: async ({ user, key }) => ({
      write: updater(key),
      received: await openSession(user, `SUBSCRIBE TO ${noteOf(key)}`),
    }),
  },
  'session with SET ROLE': {
    covers: [],
    survives: CREDENTIALS,
    open: async ({ id, key }) => ({
      write: updater(key),
      received: await openSession(service, `SET ROLE "${id}"`, `SUBSCRIBE TO ${noteOf(key)}`),
    }),
  },
  'LISTEN on a channel': {
    covers: [],
    isService: true,
    open: async ({ user, key }) => ({
      write: (text) => root(`SELECT pg_notify('c${key}', '${text}')`),
      received: await listen(user, `c${key}`),
    }),
  },
  'LISTEN on a topic': {
    covers: [],
    isService: true,
    async open({ user, key }) {
      const { topic_id, write } = await createTopic(key);
      return { write, received: await listen(user, topic_id) };
    },
  },
  'topic poll': { covers: ['topic_consume', 'topic_route.c'], isService: true, open: (cell) => pollTopic(cell) },
  'topic poll with a password': {
    covers: [],
    isService: true,
    survives: /logout/,
    open: (cell) => pollTopic(cell, { authorization: `Basic ${btoa(`${cell.id}:${PASSWORD}`)}` }),
  },
  'topic consumer': {
    covers: ['consume', 'ws_consume.c'],
    isService: true,
    async open({ user, key }) {
      const { topic_id, write } = await createTopic(key);
      const socket = await connectSocket(user);
      socket.send({ type: 'consume', consume: { id: 'c', topic_id, group_id: 'g' } });
      await socket.find((m) => m.type === 'consume_ack');
      return { write, received: () => socket.messages.map((m) => payloadsOf(m.messages)).join() };
    },
  },
  "agent's watch": {
    covers: ['mcp', 'watch.c'],
    survives: /logout/,
    async open({ user, key }) {
      const agent = await Agent.create(user);
      let since = '0';
      const received = repeat(async (signal) => {
        const { isError, structured } = await agent.call('watch', { sql: noteOf(key), since }, signal);
        since = structured.cursor!;
        return isError ? undefined : JSON.stringify(structured);
      });
      return { write: updater(key), received };
    },
  },
  "agent's listener": {
    covers: [],
    survives: /logout|membership/,
    async open({ user, id }) {
      const response = await (await Agent.create(user)).listen({ resourceSubscriptions: ['kalam://live/public.own'] });
      const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
      cleanups.push(() => reader.cancel().catch(() => undefined));
      const events = repeat(async () => (await reader.read()).value);
      const written: string[] = [];
      return {
        write: (text) => server.root().sql(as(id, `INSERT INTO own VALUES (${written.push(text)})`)),
        // A notification has no rows, so it stands for the next write.
        received: () => written.slice(0, events().split('resources/updated').length - 1).join(),
      };
    },
  },
};

/** Locks the row until the returned function has written to it, once `start` has made a statement wait for it. */
async function waitForLock({ id, key }: Cell, start: (sql: string) => Promise<() => Promise<string>>, waiter = id) {
  const holder = await Wire.connect(server, { user: 'token', password: service.token });
  cleanups.push(() => holder.close());
  await holder.rows('BEGIN');
  await holder.rows(`UPDATE notes SET body = 'late-row' WHERE id = ${key}`);
  const result = await start(`UPDATE notes SET org = org WHERE id = ${key} RETURNING body`);
  const waits = `SELECT 1 FROM system.lock_waits WHERE waiting_user IN ('${waiter}', '${id}')
    AND blocking_pid = ${await holder.value('SELECT pg_backend_pid()')}`;
  await eventually(async () => assert.equal((await server.root().rows(waits)).length, 1));
  return async () => {
    await holder.rows('COMMIT');
    return await result();
  };
}

const send = (user: Client, sql: string) => {
  const reply = user.sql(sql);
  return async () => JSON.stringify(await reply);
};

let sleeps: Promise<Hold>;
let sleepers = 0;

/** Starts a request that sleeps before it runs `sql`. All sleeps end when the last of their rows has been written. */
async function sleepBefore(user: Client, key: number, sql: string) {
  if (sleepers++ === 0) {
    sleeps = hold(server.nodes, 'sql.sleep');
  }
  const held = await sleeps;
  const result = send(user, `SELECT pg_sleep(0.001) AS sleep${key}_; ${sql}`);
  const running = `SELECT 1 FROM system.queries WHERE user_id = '${user.user}' AND sql LIKE '%sleep${key}\\_%'`;
  await eventually(async () => assert.equal((await server.root().rows(running)).length, 1));
  return async () => {
    await updater(key)('late-row');
    if (--sleepers === 0) {
      await held.release();
    }
    return await result();
  };
}

const LARGE_BYTES = 24 << 20; // more than the kernel buffers for a connection

/** Starts a download without reading it. The returned function reads the rest. */
async function stall(path: string, headers = {}) {
  const response = await new Promise<IncomingMessage>((done, fail) =>
    request(server.url + path, { headers, agent: false }, done)
      .on('error', fail)
      .end(),
  );
  assert.equal(response.statusCode, 200);
  response.on('error', () => undefined);
  return async () => {
    await new Promise((done) => (response.destroyed ? done(0) : response.on('close', done).resume()));
    return response.complete ? 'late-row' : '';
  };
}

/** `open` makes a request wait, and returns a function that writes to the row and returns what the request receives. */
const pending: Record<string, Kind<() => Promise<string>> & { losses?: RegExp }> = {
  'lock wait': { covers: ['sql'], open: (cell) => waitForLock(cell, async (sql) => send(cell.user, sql)) },
  'lock wait as the user': {
    covers: [],
    survives: CREDENTIALS,
    open: (cell) => waitForLock(cell, async (sql) => send(service, as(cell.id, sql)), 'backend'),
  },
  'lock wait of a session': {
    covers: [],
    open: (cell) =>
      waitForLock(cell, async (sql) => {
        const received = await openSession(cell.user, sql);
        return async () => {
          await eventually(() => assert.match(received(), /UPDATE \d|ERROR|FATAL/));
          return received();
        };
      }),
  },
  'lock wait of the Supabase API': {
    covers: ['supabase_rest'],
    open: (cell) =>
      waitForLock(cell, async () => {
        const notes = connect(server, publishableKey, cell.user.token).from('notes');
        const reply = Promise.resolve(notes.update({ org: 'acme' }).eq('id', cell.key).select('body'));
        return async () => JSON.stringify(await reply);
      }),
  },
  // The server allows only a few sleeps at a time.
  'later statement': {
    covers: [],
    losses: /^(nothing|claims|logout|password)$/,
    open: ({ user, key }) => sleepBefore(user, key, noteOf(key)),
  },
  'later statement as the user': {
    covers: [],
    losses: /^(nothing|claims|deletion)$/,
    open: ({ id, key }) => sleepBefore(service, key, as(id, noteOf(key))),
  },
  'next page of a live query': {
    covers: [],
    losses: /^(unrelated claims|claims)$/,
    async open({ user, key }) {
      const socket = await connectSocket(user);
      const sql = `${noteOf(key)} AND 0 < (SELECT count(*) FROM generate_series(1, $1::int) a,
        generate_series(1, $1::int) b WHERE a + b > 0) ORDER BY id LIMIT 5`;
      const load = (size: number) =>
        socket.send({
          type: 'subscribe',
          subscription: { id: 's', sql, params: [size], options: { keep_rows: true } },
        });
      load(1);
      await socket.sync();
      load(2500); // the next request waits for this slow run
      load(2);
      return async () => {
        await socket.sync();
        await updater(key)('late-row');
        await socket.sync();
        return JSON.stringify(socket.messages);
      };
    },
  },
  'download of a file': {
    covers: ['file', 'file_route.c', 'download.c'],
    losses: /nothing|logout/,
    async open({ user }) {
      const file = await reference(user, 'SELECT content FROM large');
      return stall(`/v1/files/public/large/${file.sub}/${storedName(file)}`, bearer(user.token));
    },
  },
  'download of an export': {
    covers: ['export', 'export_route.c'],
    losses: /logout/,
    async open({ user }) {
      await uploadOk(user, "INSERT INTO own VALUES (1, FILE('a'))", { a: randomBytes(LARGE_BYTES / 2) });
      await awaitJob(server.root(), /UE-\w+/.exec(await user.message('EXPORT USER DATA'))![0]);
      const [{ download_url }] = await user.objects('SHOW EXPORT');
      return stall(new URL(download_url as string).pathname, bearer(user.token));
    },
  },
  'download from a signed URL': {
    covers: ['bucket_route'],
    losses: /logout|suspension/,
    survives: /logout/,
    async open({ user }) {
      const bucket = connect(server, publishableKey, user.token).storage.from('files');
      return stall((await dataOf(bucket.createSignedUrl('large', 600))).signedUrl.slice(server.url.length));
    },
  },
};

const PADDING = ' '.repeat(100_000); // the server reads a shorter body before it authenticates the request
const topicBody = (fields: object) => JSON.stringify({ topic_id: 'work.late', group_id: 'g', ...fields }) + PADDING;
const formBody = `--b\r\ncontent-disposition: form-data; name="sql"\r\n\r\nSELECT 1${PADDING}\r\n--b--\r\n`;

/** For each route that accepts a long body: its handler, and a request's method, path, content type and body. */
const bodies: [string, string, string, string][] = [
  ['sql', 'POST /v1/api/sql', 'application/json', JSON.stringify({ sql: 'SELECT 1' }) + PADDING],
  ['sql', 'POST /v1/api/sql', 'multipart/form-data; boundary=b', formBody],
  ['copy', 'POST /v1/api/copy?sql=COPY%20lines(line)%20FROM%20STDIN', 'text/plain', `${PADDING}\n`],
  ['split', 'POST /v1/api/split', 'application/json', JSON.stringify({ script: 'SELECT 1' }) + PADDING],
  ['supabase_rest', 'POST /rest/v1/lines', 'application/json', `{"line": "a"}${PADDING}`],
  ['mcp', 'POST /mcp', 'application/json', `{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}${PADDING}`],
  ['bucket_route', 'POST /storage/v1/object/files/{key}', 'text/plain', PADDING],
  ['stream', 'PUT /v1/streams/late', 'text/plain', PADDING],
  ['topic_consume', 'POST /v1/api/topics/consume', 'application/json', topicBody({ timeout_seconds: 0 })],
  ['topic_publish', 'POST /v1/api/topics/publish', 'application/json', topicBody({ value: 'a' })],
  ['topic_ack', 'POST /v1/api/topics/ack', 'application/json', topicBody({ offset: 0 })],
  ['topic_nack', 'POST /v1/api/topics/nack', 'application/json', topicBody({ offset: 0 })],
  ['topic_renew', 'POST /v1/api/topics/renew', 'application/json', topicBody({ messages: [] })],
];

/** The endpoints that deliver nothing that is written after their request has arrived. */
const NEVER_WAITS = new RegExp(
  '^(welcome|openapi|sdk|ui|metrics|health|health_(live|ready|leader)|cluster_health|mux_upgrade|account_route|' +
    'realtime_(broadcast|write)|oauth_(resource|server|register|authorize|consent|token)|' +
    'auth_(login|code|authorize|exchange|refresh|logout|password|signup|anonymous|confirm|recover|reset|change_email|' +
    'confirm_change|metadata|delete_account|me|setup|status)|authenticate|unsubscribe|ack|nack|ping)$',
);

const setOrg = (id: string, org: string) =>
  root(`UPDATE auth.users SET raw_app_meta_data = '{"org": "${org}"}' WHERE id = '${id}'`);

const losses: Record<string, (cell: Cell) => Promise<unknown>> = {
  // These two cells show that a connection survives a change that keeps the access.
  nothing: async () => undefined,
  'unrelated claims': ({ id }) =>
    root(`UPDATE auth.users SET raw_user_meta_data = '{"theme": "dark"}' WHERE id = '${id}'`),
  claims: ({ id }) => setOrg(id, 'none'),
  "claims of a provider's account": ({ id }) => setOrg(id, 'none'),
  membership: ({ id }) => root(`DELETE FROM members WHERE member = '${id}'`),
  logout: async ({ user }) => assert.equal((await user.post('/v1/api/auth/logout', '')).status, 200),
  password: ({ id }) => root(`ALTER USER '${id}' SET PASSWORD 'Another-Long-8!'`),
  role: ({ id }) => root(`ALTER USER '${id}' SET ROLE 'dba'`),
  suspension: ({ id }) => root(`ALTER USER '${id}' NOLOGIN`),
  deletion: ({ id }) => root(`DROP USER '${id}'`),
};

/** Opens a cell for each combination of a kind and a loss that applies to it. */
async function openCells<T>(name: string, kind: Kind<T> & { losses?: RegExp }) {
  const applies = (loss: string) => (kind.losses?.test(loss) ?? true) && !(kind.isService && POLICIES.test(loss));
  const open = async (loss: string) => {
    const cell = kind.isService ? await createServiceCell() : await createCell(/provider/.test(loss));
    const keeps = /nothing|unrelated/.test(loss) || kind.survives?.test(loss) === true;
    return { name: `${name}: ${loss}`, keeps, lose: () => losses[loss](cell), opened: await kind.open(cell) };
  };
  return await Promise.all(Object.keys(losses).filter(applies).map(open));
}

async function createServiceCell(): Promise<Cell> {
  const id = randomUUID();
  return { id, key: ++keys, user: await server.createUser(id, 'service') };
}

async function createCell(hasProvider = false): Promise<Cell> {
  const key = ++keys;
  const signUp = async () => await authOk(server, 'signup', { email: `u${key}@example.org`, password: PASSWORD });
  const user = hasProvider
    ? tokenClient(server, provider.token(`u${key}`))
    : clientOf(server, (await signUp()).session!);
  const id = String(await user.value('SELECT current_user_id()'));
  await setOrg(id, 'acme');
  await root(`INSERT INTO notes (id, org) VALUES (${key}, 'acme'); INSERT INTO members VALUES ('${id}', ${key})`);
  return { user, id, key };
}

before(async () => {
  provider = await FakeProvider.start('/');
  server = await Server.start({
    env: { ...clock.env, ...replaceableFaults },
    config: {
      ...supabaseConfig,
      ...provider.settings('one'),
      'oauth.providers.one.uuid_ids': true,
      'supabase.user_sql': true,
      'auth.allow_signup': true,
      'files.max_size_bytes': LARGE_BYTES,
      'auth.confirm_email': false,
      'rate_limit.max_auth_requests_per_ip_per_sec': 0,
    },
  });
  await eventually(() => root('SELECT * FROM auth.users'));
  await root(`CREATE SHARED TABLE members (member TEXT PRIMARY KEY, note INT);
    CREATE POLICY own ON members FOR SELECT USING (member = current_user_id());
    CREATE SHARED TABLE notes (id INT PRIMARY KEY, org TEXT, body TEXT, content DOCUMENT);
    CREATE POLICY see ON notes USING (org = auth.jwt() -> 'app_metadata' ->> 'org'
      AND id IN (SELECT note FROM members WHERE member = current_user_id()));
    CREATE POLICY see ON realtime.messages USING (EXISTS (SELECT FROM notes WHERE id = realtime.topic()::int));
    CREATE USER TABLE own (id INT PRIMARY KEY, content FILE);
    CREATE USER TABLE lines (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), line TEXT);
    CREATE SHARED TABLE large (id INT PRIMARY KEY, content FILE);
    CREATE POLICY see ON large FOR SELECT USING (true);
    CREATE NAMESPACE work; CREATE TOPIC work.late`);
  await eventually(() => root("INSERT INTO storage.buckets (id, name) VALUES ('files', 'files')"));
  await root('CREATE POLICY every ON storage.objects TO authenticated USING (true)');
  service = await server.createUser('backend', 'service');
  backend = new Streams(server, service.token);
});

after(async () => {
  await Promise.all(cleanups.map((cleanup) => cleanup()));
  await server.stop();
});

test('no connection receives a row that is written after its user lost access', async () => {
  const all: Awaited<ReturnType<typeof openCells<Connection>>> = [];
  for (const [name, kind] of Object.entries(connections)) {
    all.push(...(await openCells(name, kind)));
  }
  const namesOf = (cells: typeof all) => cells.map((cell) => cell.name);
  const withText = (text: string) => namesOf(all.filter((cell) => cell.opened.received().includes(text)));
  await Promise.all(all.map((cell) => cell.opened.write('first-row')));
  await eventually(async () => assert.deepEqual(withText('first-row'), namesOf(all)));

  await Promise.all(
    all.map(async (cell) => {
      await cell.lose();
      if (!cell.keeps && !CLAIMS_ARE_DELAYED.test(cell.name)) {
        await cell.opened.write('early-row');
      }
    }),
  );

  // The jump would end a channel that has not applied its new claims yet. A delivery makes it notice them, and the next
  // one follows its new subscriptions.
  const kept = all.filter((cell) => cell.keeps);
  const expected = namesOf(kept);
  const deliverToKept = async (text: string) => {
    await Promise.all(kept.map((cell) => cell.opened.write(text)));
    await eventually(async () => assert.deepEqual(withText(text), expected));
    await settle(server);
  };
  await deliverToKept('second-row');
  await deliverToKept('third-row');
  clock.jump(GRACE);
  await settle(server);
  assert.deepEqual(withText('early-row'), []);
  await Promise.all(all.map((cell) => cell.opened.write('late-row')));
  await eventually(async () => assert.deepEqual(withText('late-row'), expected));

  // A forbidden row could arrive after the permitted ones, so wait for one more delivery to each of those.
  await settle(server);
  await deliverToKept('last-row');
  assert.deepEqual([withText('early-row'), withText('late-row')], [[], expected]);
});

test('a request that is pending when its user loses access receives nothing more', async () => {
  const content = Buffer.alloc(LARGE_BYTES);
  await uploadOk(server.root(), "INSERT INTO large VALUES (1, FILE('a'))", { a: content });
  await dataOf(connect(server, secretKey).storage.from('files').upload('large', content));

  const wrong = [];
  for (const [name, kind] of Object.entries(pending)) {
    const cells = await openCells(name, kind);
    const finish = async (cell: (typeof cells)[0]) => ({ ...cell, text: await cell.opened() });
    await Promise.all(cells.map((cell) => cell.lose()));
    const finished = await Promise.all(cells.map(finish));
    wrong.push(...finished.filter((cell) => cell.text.includes('late-row') !== cell.keeps));
  }
  assert.deepEqual(
    wrong.map((cell) => `${cell.name}: ${cell.text}`),
    [],
  );
});

test('a request whose body arrives after a new password is rejected', async () => {
  async function isRejected([handler, route, type, body]: (typeof bodies)[0], loss: string) {
    const cell = /^topic/.test(handler) ? await createServiceCell() : await createCell();
    const token = handler === 'mcp' ? (await Agent.create(cell.user)).secret : cell.user.token;
    const [method, path] = route.replace('{key}', String(cell.key)).split(' ');
    const headers = { ...bearer(token), 'content-type': type, 'content-length': body.length, expect: '100-continue' };
    const sending = request(server.url + path, { method, headers, agent: false }).on('error', () => undefined);
    const response = new Promise<IncomingMessage>((done) => sending.on('response', done));
    await new Promise((done) => sending.on('continue', done)); // the server has accepted the token
    await losses[loss](cell);
    sending.end(body);
    const reply = await response;
    return reply.statusCode === 401 || /InvalidJWT/.test(String(await reply.toArray()));
  }
  await Promise.all(
    bodies.map(async (entry) => {
      const outcomes = [await isRejected(entry, 'nothing'), await isRejected(entry, 'password')];
      assert.deepEqual(outcomes, [false, true], `${entry[1]} as ${entry[2]}`);
    }),
  );
});

test('every endpoint that can wait has an entry', () => {
  const src = new URL('../../../src/', import.meta.url);
  const source = (path: string) => readFileSync(new URL(path, src), 'utf8');
  const routes = [...source('net/routes.c').matchAll(/^ {4}\{[^,]+, [A-Z| ]+, kl_net__(\w+),([^}]*)\}/gm)];
  const messageTable = /\} messages\[\] = \{.*?\n\};/s.exec(source('net/ws/ws_messages.c'))![0];
  const messages = [...messageTable.matchAll(/\{"(\w+)",/g)].map((m) => m[1]);
  const waits = /\b(kl_engine_topic|kl_engine_listen|kl_durable_wait|kl_live_client_new|kl_net__download)\(/;
  const files = readdirSync(src, { recursive: true, encoding: 'utf8' })
    .filter((path) => /^(net|mcp|pgwire|supabase)\/.*\.c$/.test(path) && waits.test(source(path)))
    .map((path) => path.split('/').at(-1)!);

  // The comparison also fails if a pattern above no longer finds its endpoints.
  const sorted = (names: string[]) => [...new Set(names)].sort();
  const withBodies = routes.filter((m) => m[2].includes('LONG_BODY')).map((m) => m[1]);
  assert.deepEqual(sorted(bodies.map(([handler]) => handler)), sorted(withBodies));
  const covered = [...Object.values(connections), ...Object.values(pending)].flatMap((kind) => kind.covers);
  const endpoints = [...routes.map((m) => m[1]), ...messages].filter((name) => !NEVER_WAITS.test(name));
  assert.deepEqual(sorted([...covered, ...withBodies]), sorted([...endpoints, ...files]));
});
