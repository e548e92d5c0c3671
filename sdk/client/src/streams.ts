// `@kalamdb/client/streams`: the address and the credentials of a durable stream (docs/streams.md), in the form that
// the clients of the protocol take.
import { core, type Core } from './core.js';

/** The cell that gets the content of a stream when it is closed. */
export interface StreamTarget {
  /** `namespace.table` */
  table: string;
  column: string;
  /** The row's primary key. */
  key: string | number | bigint;
}

export interface StreamOptions {
  /** At the server that is in use now. */
  url: string;
  /** Called before each request, so that a stream outlasts the token that it began with. */
  headers: { authorization: () => Promise<string> };
}

/**
 *     import { DurableStream, stream } from '@durable-streams/client';
 *     const answer = await stream(streamOptions(client, 'answers/17'));
 *     await DurableStream.create(streamOptions(client, { table: 'app.answers', column: 'body', key: 17 }));
 *
 * Throws a TypeError if a part of the path is empty, `.` or `..`.
 */
export function streamOptions(client: { readonly [core]: Core }, path: string | StreamTarget): StreamOptions {
  const { servers, tokens } = client[core];
  const parts = typeof path === 'string' ? path.split('/') : ['into', path.table, path.column, String(path.key)];
  if (parts.some((part) => /^\.{0,2}$/.test(part))) {
    // A URL resolves dots, also encoded ones: the user's token would go to another route.
    throw new TypeError(`No part of a stream's path may be empty, "." or "..": ${parts.join('/')}`);
  }
  return {
    url: `${servers.url}/v1/streams/${parts.map(encodeURIComponent).join('/')}`,
    headers: { authorization: async () => `Bearer ${await tokens.current()}` },
  };
}
