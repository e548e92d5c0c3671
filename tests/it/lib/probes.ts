// Helpers for the tests of permissions: the lists of statements and routes, read from the server's source, and a
// function that sends a request through any protocol and returns the response as a string.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type Client, postText, type Row } from './http.js';
import { Agent } from './mcp.js';
import { eventually } from './random.js';
import type { Server } from './server.js';
import { publishableKey } from './supabase.js';
import { fieldsOf, query, Wire, type WireError } from './wire.js';
import { type Message, Socket } from './ws.js';
import { unzip } from './zip.js';

export const source = (path: string) => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');

/** Returns the groups of each match in a source file, joined by `separator`. Fails if there is no match. */
export function scan(path: string, pattern: RegExp, separator = ' '): string[] {
  const found = [...source(path).matchAll(pattern)].map((match) => match.slice(1).join(separator));
  assert.ok(found.length > 0, `the format of ${path} has changed`);
  return found;
}

export const KINDS = scan('api/statements.def', /^KL_STATEMENT\((\w+)/gm);
export const ROUTES = scan('src/net/routes.c', /^ {4}\{"(\/[^"]*)", [A-Z]/gm);

/** A request has one of the fields `sql`, `route`, `subscribe`, `socket`, `wire` and `mcp`. */
export interface Request {
  kind?: string; // expected plan kind, without the KL_PLAN_ prefix; checked against the server's log
  sql?: string;
  topic?: Row; // arguments that request the same operation as `sql` from the MCP tool `topic`
  route?: [method: string, path: string, body?: unknown];
  headers?: Record<string, string>; // additional headers of `route`
  subscribe?: string; // query to subscribe to over a WebSocket
  socket?: Message; // another message to send over a WebSocket; {token} is the caller's token
  wire?: string; // statements to send over the PostgreSQL protocol
  mcp?: [method: string, params: Row];
}
export interface Login {
  token: string;
  agent?: Agent; // if set, `sql` is sent to /mcp
  isLocal?: true; // Otherwise, HTTP requests have a header with the address of a remote client.
}
export interface Outcome {
  error?: string; // the error code, or the HTTP status of a route
  text: string;
  requestId?: string | null;
}

export const titleOf = ({ sql, subscribe, wire, route, socket, mcp }: Request) =>
  sql ?? subscribe ?? wire ?? route?.slice(0, 2).join(' ') ?? JSON.stringify(socket ?? mcp);

/** Sends the request, after applying `expand` to its strings. */
export async function send(
  server: Server,
  { token, agent, isLocal }: Login,
  request: Request,
  expand = (text: string) => text,
): Promise<Outcome> {
  const { sql, topic, route, headers, subscribe, socket, wire, mcp }: Request = JSON.parse(
    JSON.stringify(request),
    (_, value) => (typeof value === 'string' ? expand(value.replace('{token}', token)) : value),
  );
  const allHeaders = {
    authorization: `Bearer ${token}`,
    apikey: publishableKey,
    'content-type': 'application/json',
    ...(!isLocal && { 'x-forwarded-for': '192.0.2.1' }),
    ...headers,
  };
  if (route) {
    return await sendToRoute(server, route, allHeaders);
  }
  if (subscribe || socket) {
    const subscription = { id: 's', sql: subscribe, options: {} };
    return await sendOverSocket(server, token, socket ?? { type: 'subscribe', subscription });
  }
  if (wire) {
    return await sendOverWire(server, token, wire);
  }
  if (mcp) {
    const reply = await new Agent(() => server.url, token).request(...mcp);
    const text = await reply.text();
    const { result } = JSON.parse(text);
    return { error: result ? result.structuredContent?.error : String(reply.status), text };
  }
  if (agent) {
    return await callTool(agent, sql!, topic);
  }
  const reply = await postText(`${server.url}/v1/api/sql`, allHeaders, JSON.stringify({ sql }));
  const { results, error } = (await reply.json()) as { results: unknown; error?: { code: string } };
  return { error: error?.code, text: JSON.stringify([results, error]), requestId: reply.headers.get('x-request-id') };
}

/** Sends an HTTP request. If the response is a ZIP archive, returns the content of its files. */
async function sendToRoute(
  server: Server,
  [method, path, body]: NonNullable<Request['route']>,
  headers: Record<string, string>,
): Promise<Outcome> {
  const text = typeof body === 'string' ? body : JSON.stringify(body ?? undefined);
  const reply = await (method === 'POST'
    ? postText(server.url + path, headers, text ?? '')
    : fetch(server.url + path, { method, headers, body: text }));
  const isArchive = reply instanceof Response && reply.headers.get('content-type') === 'application/zip';
  return {
    error: reply.ok ? undefined : String(reply.status),
    text: isArchive ? [...unzip(Buffer.from(await reply.arrayBuffer())).values()].join() : await reply.text(),
    requestId: reply.headers.get('x-request-id'),
  };
}

/**
 * Sends the statements to the MCP tool `write`. If its response recommends the tool `define`, calls that next;
 * otherwise calls the tool `topic` if `topicArguments` is set.
 */
async function callTool(agent: Agent, text: string, topicArguments?: Row): Promise<Outcome> {
  const statements = text
    .split('; ')
    .filter((s) => s !== 'BEGIN' && s !== 'COMMIT')
    .map((s) => ({ sql: s }));
  let { structured } = await agent.call('write', { statements, reason: 'a test' });
  if (structured.note.includes('use the define tool')) {
    ({ structured } = await agent.call('define', { sql: text }));
  } else if (topicArguments) {
    ({ structured } = await agent.call('topic', topicArguments));
  }
  return { error: structured.error, text: JSON.stringify(structured) };
}

async function sendOverWire(server: Server, token: string, text: string): Promise<Outcome> {
  let wire: Wire;
  try {
    wire = await Wire.connect(server, { user: 'token', password: token });
  } catch (e) {
    return { error: (e as WireError).fields.C, text: String(e) };
  }
  wire.send(query(text));
  const messages = await wire.until();
  wire.close();
  const error = messages.find((m) => m.letter === 'E');
  return { error: error && fieldsOf(error).C, text: messages.map((m) => m.body).join() };
}

/** Opens a WebSocket, and sends the token in a message. Also returns the server's response to that message. */
export async function authenticate(server: Server, token: string): Promise<[Socket, Message]> {
  const socket = await Socket.open({ url: server.url, token } as Client, { header: false });
  socket.send({ type: 'authenticate', method: 'jwt', token });
  return [socket, await socket.find((m) => m.type.startsWith('auth_'))];
}

async function sendOverSocket(server: Server, token: string, message: Message): Promise<Outcome> {
  let [socket, last] = await authenticate(server, token);
  if (last.type === 'auth_success') {
    socket.send(message);
    last = await socket.find((m) => ['error', 'initial_data_batch', 'stream_page'].includes(m.type));
  }
  await socket.close();
  const error = last.type === 'auth_error' ? '403' : (last.code as string | undefined);
  return { error, text: JSON.stringify(last) };
}

export async function jobsFinished(root: Client): Promise<void> {
  await eventually(async () =>
    assert.deepEqual(
      await root.rows("SELECT job_id FROM system.jobs WHERE lower(status) IN ('queued', 'running')"),
      [],
    ),
  );
}

/** Asserts that the debug log has the plan kinds of these lines, which start with a request id and a kind. */
export async function assertPlanKinds(server: Server, expectedLines: string[]): Promise<void> {
  await eventually(() => {
    const lines = readFileSync(server.logFile, 'utf8').matchAll(/request (\S+): statement \d+ has plan kind (\d+)/g);
    const bound = new Set([...lines].map(([, id, kind]) => `${id} ${KINDS[Number(kind)]}`));
    assert.deepEqual(
      expectedLines.filter((line) => !bound.has(line.split(' ', 2).join(' '))),
      [],
    );
  });
}
