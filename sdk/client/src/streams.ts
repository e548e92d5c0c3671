// `@kalamdb/client/streams`: reads a durable stream (docs/guides/durable-streams.md), or builds its URL and credentials
// for other clients of the Durable Streams protocol.
import { core, type Core } from './core.js';
import type { KalamError } from './errors.js';
import { pause } from './http.js';

const RETRY_MS = 500;

/** The table cell that receives the content of a stream when the stream is closed. */
export interface StreamTarget {
  /** The table as `namespace.table`. */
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

function routeOf(path: string | StreamTarget): string {
  const parts = typeof path === 'string' ? path.split('/') : ['into', path.table, path.column, String(path.key)];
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
  const { servers, tokens } = client[core];
  return {
    url: servers.url + routeOf(path),
    headers: { authorization: async () => `Bearer ${await tokens.current()}` },
  };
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
  const route = routeOf(path);
  let offset = '-1';
  let text = '';
  let decoder = new TextDecoder();
  let isClosed = false;

  // This replaces the POST of `request`, which still selects the server, renews the token and decodes errors.
  const poll: typeof fetch = async (url, init) => {
    const query = new URLSearchParams({ offset, live: 'long-poll', wait: 'true', ...(writer && { writer }) });
    const page = await fetch(`${String(url).split('?')[0]}?${query}`, { headers: init!.headers, signal });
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
      await client[core].request(route, {}, { signal, fetch: poll });
    } catch (error) {
      if ((error as KalamError).code === 'STREAM_RESTARTED') {
        [offset, text, decoder] = ['-1', '', new TextDecoder()];
      } else if ((error as KalamError).retryable) {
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
