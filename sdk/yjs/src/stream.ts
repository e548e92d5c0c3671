// The requests for one document (docs/reference/http-streams.md#documents). Reads that wait use the client's WebSocket.
// This module does not depend on Yjs.
import { KalamError, tablePath, type Core } from '@kalamdb/client';
import { fetchOverSocket } from '@kalamdb/client/streams';

/** The table cell that holds a document. */
export interface DocumentTarget {
  /** The table's name as in SQL, such as `app.notes`. */
  table: string;
  column: string;
  /** The value of the row's primary key. */
  key: string | number | bigint;
}

export interface Page {
  /** Identifies the document across snapshots. */
  id: string;
  /** Changes when UNDO or a restore invalidates the offsets. */
  epoch: string;
  updates: Uint8Array[];
  /** The offset after the page. */
  next: string;
  /** True if the page begins at the start of the document. */
  isFirst: boolean;
  isLast: boolean;
  /** The size of the updates between the latest snapshot and `next`. */
  bytesSinceSnapshot: number;
}

const LENGTH_BYTES = 4;
/** Ends a request on a connection that has failed silently. A long poll takes 20 seconds by default. */
const TIMEOUT_MS = 60_000;

function position(offset: string): number {
  const [updates, bytes] = offset.split('_').map(Number);
  return updates! * LENGTH_BYTES + bytes!;
}

function toError(status: number, body: ArrayBuffer): KalamError {
  const more = { status, retryable: status === 429 || status >= 500 };
  try {
    const { error, message } = JSON.parse(new TextDecoder().decode(body));
    return new KalamError((error.code ?? error).toUpperCase(), error.message ?? message, more);
  } catch {
    // A proxy's page with the status 401 does not mean that the session has ended.
    const retryable = more.retryable || status === 401;
    return new KalamError('HTTP_ERROR', `the server responded with status ${status}`, { status, retryable });
  }
}

export class DocumentStream {
  /** The epoch of the content that has been received. The server rejects writes to any other. */
  epoch?: string;
  private poll?: AbortController;
  private readonly path: string;
  private user?: string;

  constructor(
    private readonly core: Core,
    target: DocumentTarget,
    /** Aborts the reads that wait. Other requests complete, so that no edit is lost. */
    private readonly signal: AbortSignal,
  ) {
    const table = tablePath(target.table, core.namespace);
    // The slashes are encoded too, so that a key such as ".." is not resolved as a path segment.
    this.path = `/v1/streams/_documents/${encodeURIComponent(`${table}/${target.column}/${target.key}`)}`;
  }

  /**
   * Waits for the updates after `offset`. The page is empty if none arrive in time, and undefined if the row has no
   * document.
   */
  async read(offset: string): Promise<Page | undefined> {
    if (offset !== '-1' && this.core.live.socket.state !== 'open') {
      // The connection was lost between two reads. Only a read of the whole document waits for the next one.
      throw new KalamError('NETWORK', 'the connection was lost', { retryable: true });
    }
    const { headers, content } = await this.send('GET', { offset, live: 'long-poll', optional: 'true' });
    if (!headers.has('document-id')) {
      return undefined;
    }
    const view = new DataView(content);
    const updates: Uint8Array[] = [];
    for (let at = 0; at < content.byteLength; at += LENGTH_BYTES + view.getUint32(at)) {
      updates.push(new Uint8Array(content, at + LENGTH_BYTES, view.getUint32(at)));
    }
    const next = headers.get('stream-next-offset')!;
    return {
      id: headers.get('document-id')!,
      epoch: headers.get('document-epoch')!,
      updates,
      next,
      isFirst: headers.get('document-restarted') === 'true',
      isLast: headers.has('stream-up-to-date'),
      bytesSinceSnapshot: position(next) - position(headers.get('document-snapshot-offset')!),
    };
  }

  /** Returns the document's free space, and the maximum size of an update. Creates the document if necessary. */
  async limits(): Promise<{ freeBytes: number; updateBytes: number }> {
    if (!this.epoch) {
      await this.put();
    }
    const { headers } = await this.send('GET', { offset: 'now' });
    const limit = (name: string) => Number(headers.get(name) ?? Infinity);
    return { freeBytes: limit('document-free-bytes'), updateBytes: limit('document-max-update-bytes') };
  }

  /** Fails the waiting read with a retryable error. */
  interrupt(): void {
    this.poll?.abort();
  }

  async append(update: Uint8Array): Promise<void> {
    await this.send('POST', {}, new Blob([update as BlobPart]));
  }

  /** Creates the document if necessary, and stores the snapshot and the text in one commit. */
  async put(
    snapshot?: { offset: string; epoch?: string; state: Uint8Array },
    text?: { column: string; value(): string },
  ) {
    const suffix = new Blob([text?.value().replaceAll('\0', '') ?? '']);
    await this.send(
      'PUT',
      {
        ...(snapshot && { snapshot: snapshot.offset }),
        ...(snapshot?.epoch && { epoch: snapshot.epoch }),
        ...(text && { text_column: text.column, text_bytes: String(suffix.size) }),
      },
      new Blob([(snapshot?.state ?? '') as BlobPart, suffix]),
    );
  }

  /** Sends a request, and repeats it once with a new token if the token is rejected. */
  private async send(
    method: string,
    query: Record<string, string>,
    body?: Blob,
    rejected?: string,
  ): Promise<{ headers: Headers; content: ArrayBuffer }> {
    const { servers, tokens } = this.core;
    const params = { ...(this.epoch && { epoch: this.epoch }), ...query };
    const token = await (rejected ? tokens.renew(rejected) : tokens.current());
    if ((this.user ??= tokens.me) !== tokens.me) {
      throw new KalamError('PERMISSION_DENIED', 'the document was opened by another user');
    }

    const { url } = servers;
    const target = `${this.path}?${new URLSearchParams(params)}`;
    const request = new AbortController();
    const stopped = query.live ? this.signal : undefined;
    if (query.live) {
      this.poll = request;
    }
    const abort = () => request.abort();
    const timer = setTimeout(abort, TIMEOUT_MS);
    let response: Response;
    let content: ArrayBuffer;
    stopped?.addEventListener('abort', abort);
    try {
      stopped?.throwIfAborted();
      const { signal } = request;
      const headers = { authorization: `Bearer ${token}` };
      response = await (query.live
        ? fetchOverSocket(this.core, target, token, signal)
        : fetch(url + target, { method, body, headers, signal, cache: 'no-store' }));
      content = await response.arrayBuffer();
    } catch (cause) {
      stopped?.throwIfAborted();
      if (!query.live) {
        servers.leave(url); // the socket fails over by itself
      } else if (!request.signal.aborted) {
        throw cause;
      }
      throw new KalamError('NETWORK', `cannot reach ${url}`, { cause, retryable: true });
    } finally {
      clearTimeout(timer);
      stopped?.removeEventListener('abort', abort);
    }

    if (response.status === 401 && !rejected) {
      return this.send(method, params, body, token);
    }
    if (response.status >= 502) {
      servers.leave(url);
    }
    if (!response.ok) {
      throw toError(response.status, content);
    }
    if (method !== 'GET' && response.status !== 204) {
      // The server confirms every write with 204, so this is a proxy's page.
      const { status } = response;
      throw new KalamError('HTTP_ERROR', `a proxy has responded with status ${status}`, { status, retryable: true });
    }
    return { headers: response.headers, content };
  }
}
