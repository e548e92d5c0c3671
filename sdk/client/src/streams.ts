// `@kalamdb/client/streams`: reads a durable stream (docs/guides/durable-streams.md), or builds its URL and credentials
// for other clients of the Durable Streams protocol.
import { core, type Core } from './core.js';
import { KalamError } from './errors.js';
import { pause } from './http.js';
import { tablePath } from './statements.js';

const POLL_MS = 60_000; // at least as long as the server delays the response to a poll
const RETRY_MS = 500;
const AGENT_TOKEN_PREFIX = 'kalam_';

/** The table cell that receives the content of a stream when the stream is closed. */
export interface StreamTarget {
  /** The table's name as in SQL, such as `app.notes`. */
  table: string;
  column: string;
  /** The value of the row's primary key. */
  key: string | number | bigint;
}

export interface StreamOptions {
  /** The stream's URL on the server that the client is currently using. */
  url: string;
  /** `authorization` is called before each request, so that a stream continues after its first token expires. */
  headers: { authorization: () => Promise<string> };
}

function routeOf(path: string | StreamTarget, namespace?: string): string {
  const parts =
    typeof path === 'string'
      ? path.split('/')
      : ['into', tablePath(path.table, namespace), path.column, String(path.key)];
  if (parts.some((part) => /^\.{0,2}$/.test(part))) {
    // URLs resolve dot segments, even percent-encoded ones, which would send the user's token to a different route.
    throw new TypeError(`stream path has an empty, "." or ".." segment: ${parts.join('/')}`);
  }
  return `/v1/streams/${parts.map(encodeURIComponent).join('/')}`;
}

/**
 * Returns the URL and headers for a durable stream of the client's user:
 *
 *     import { DurableStream, stream } from '@durable-streams/client';
 *     const response = await stream(streamOptions(client, 'answers/17'));
 *     await DurableStream.create(streamOptions(client, { table: 'app.answers', column: 'body', key: 17 }));
 *
 * Throws a `TypeError` if a segment of the path is empty, `.` or `..`.
 */
export function streamOptions(client: { readonly [core]: Core }, path: string | StreamTarget): StreamOptions {
  const { servers, tokens, namespace } = client[core];
  return {
    url: servers.url + routeOf(path, namespace),
    headers: { authorization: async () => `Bearer ${await tokens.current()}` },
  };
}

/**
 * Performs a GET request for `url`, a path under `/v1/streams/` with its query, over the client's WebSocket. A waiting
 * request then occupies none of the browser's six HTTP connections. Rejects with a `KalamError` if there is no
 * response. It is meant for other packages.
 */
export async function fetchOverSocket(
  { live }: Core,
  url: string,
  token: string,
  signal?: AbortSignal,
): Promise<Response> {
  const parts = await live.read(url, token, signal);
  const { status, headers } = parts[0]!;
  const text = parts.map(({ data }) => atob(data)).join('');
  const body = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) {
    body[i] = text.charCodeAt(i);
  }
  return new Response(text ? body : null, { status, headers });
}

export interface ReadStreamOptions {
  /** Ends the iteration with the error `ABORTED`. */
  signal?: AbortSignal;
  /** The user that streams into a SHARED row, if that is not the client's user. */
  writer?: string;
}

/**
 * Follows a text stream until it is closed, and yields its whole text after each change. Waits for a stream that does
 * not exist yet, and resumes after an outage. If the stream is restarted, the text starts again from an empty string.
 *
 * Throws a `KalamError` if the stream is deleted or access is denied.
 */
export async function* readStream(
  client: { readonly [core]: Core },
  path: string | StreamTarget,
  { signal, writer }: ReadStreamOptions = {},
): AsyncGenerator<string> {
  const route = routeOf(path, client[core].namespace);
  let offset = '-1';
  let text = '';
  let decoder = new TextDecoder();
  let isClosed = false;

  // This replaces the POST of `request`, which still selects the server, renews the token and decodes errors.
  const poll: typeof fetch = async (url, init) => {
    const query = new URLSearchParams({ offset, live: 'long-poll', wait: 'true', ...(writer && { writer }) });
    const { headers } = init as { headers: Record<string, string> };
    const token = headers.authorization!.slice('Bearer '.length);
    // An agent cannot open a WebSocket.
    const page = await (token.startsWith(AGENT_TOKEN_PREFIX)
      ? fetch(`${String(url).split('?')[0]}?${query}`, { headers, signal: init!.signal })
      : fetchOverSocket(client[core], `${route}?${query}`, token, signal));
    if (!page.ok) {
      return page;
    }
    text += decoder.decode(await page.arrayBuffer(), { stream: true });
    offset = page.headers.get('stream-next-offset')!;
    isClosed = page.headers.has('stream-closed');
    return new Response('{}', { headers: page.headers });
  };

  while (!isClosed) {
    const before = text;
    try {
      const usesSocket = !(await client[core].tokens.current()).startsWith(AGENT_TOKEN_PREFIX);
      await client[core].request(route, {}, { signal, fetch: poll, usesSocket, waitMs: POLL_MS });
    } catch (thrown) {
      // `request` wraps the errors of the socket as network errors.
      const { cause } = thrown as KalamError;
      const error = cause instanceof KalamError ? cause : (thrown as KalamError);
      if (error.code === 'STREAM_RESTARTED') {
        [offset, text, decoder] = ['-1', '', new TextDecoder()];
      } else if (error.retryable) {
        await pause(RETRY_MS * (1 + Math.random()), signal);
      } else {
        throw error;
      }
    }
    if (text !== before) {
      yield text;
    }
  }
}
