// `@kalamdb/client/streams`: builds the URL and credentials of a durable stream (docs/guides/durable-streams.md), in
// the form that clients of the Durable Streams protocol accept.
import { core, type Core } from './core.js';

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
  const parts = typeof path === 'string' ? path.split('/') : ['into', path.table, path.column, String(path.key)];
  if (parts.some((part) => /^\.{0,2}$/.test(part))) {
    // URLs resolve dot segments, even percent-encoded ones, which would send the user's token to a different route.
    throw new TypeError(`stream path has an empty, "." or ".." segment: ${parts.join('/')}`);
  }
  return {
    url: `${servers.url}/v1/streams/${parts.map(encodeURIComponent).join('/')}`,
    headers: { authorization: async () => `Bearer ${await tokens.current()}` },
  };
}
