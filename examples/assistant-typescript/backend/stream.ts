// Writes text to a user's durable stream, which the page follows while a reply grows.
import { randomUUID } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import type { Client } from '@kalamdb/client';
import { streamOptions } from '@kalamdb/client/streams';

const OUTAGE_MS = 600_000;

/** Creates the stream, or discards the text of an earlier attempt. */
export async function restartStream(db: Client, user: string, path: string) {
  /** Sends a request, and repeats it while the server is unavailable. */
  async function send(method: string, query: string, more = {}, body?: string): Promise<Response> {
    const deadline = Date.now() + OUTAGE_MS;
    while (Date.now() < deadline) {
      const { url, headers } = streamOptions(db, path);
      const response = await fetch(`${url}?user_id=${encodeURIComponent(user)}${query}`, {
        method,
        headers: { 'content-type': 'text/plain', authorization: await headers.authorization(), ...more },
        body,
      }).catch(() => undefined);
      const text = await response?.text().catch(() => '');
      if (response?.ok) {
        return response;
      }
      if (response && response.status < 500 && response.status !== 429) {
        throw new Error(`${method} of stream ${path} failed with status ${response.status}: ${text}`);
      }
      await setTimeout(500);
    }
    throw new Error(`timed out writing stream ${path}`);
  }

  const created = await send('PUT', '&restart=true');
  // The sequence number makes an append idempotent, so a repeated request does not duplicate text.
  const producer = {
    'stream-id': created.headers.get('stream-id')!,
    'producer-id': randomUUID(),
    'producer-epoch': '0',
  };
  let sequence = 0;
  return {
    /** Appends text. Wait for the result before the next call. */
    write: (text: string) => send('POST', '', { ...producer, 'producer-seq': String(sequence++) }, text),
    delete: () => send('DELETE', ''),
  };
}
