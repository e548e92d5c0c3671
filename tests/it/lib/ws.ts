// A WebSocket client that records messages in order of arrival and decompresses gzip frames.
import { once } from 'node:events';
import { gunzipSync } from 'node:zlib';
import WebSocket from 'ws';
import { assertDescribed } from './described.js';
import type { Client, Column, Row } from './http.js';
import { PATIENCE_MS } from './random.js';

export interface Message {
  type: string;
  subscription_id?: string;
  [field: string]: unknown;
}
export interface Ack extends Message {
  schema: Column[];
  total_rows: number;
  order?: { column: string; desc: boolean; nulls_first: boolean; hidden?: boolean }[];
  resync?: boolean;
  batch_control: { batch_num: number; has_more: boolean; status: string; last_seq_id?: string | null };
}
export interface Batch extends Message {
  rows: Row[];
  batch_control: Ack['batch_control'];
}
export interface Change extends Message {
  change_type: 'insert' | 'update' | 'delete';
  rows?: Row[];
  old_values?: Row[];
}
export interface SubscribeOptions {
  from?: number | string;
  last_rows?: number;
  batch_size?: number;
  flush_events?: boolean;
  deltas?: boolean;
}

export interface OpenOptions {
  path?: string; // request path; defaults to /v1/ws?compress=true
  // true (the default) sends the token with the upgrade request; false leaves authentication to the test
  header?: boolean;
  headers?: Record<string, string>;
  keep?: boolean; // true (the default) stores messages for find() and take(); false avoids memory growth in long tests
}

export class Socket {
  readonly messages: Message[] = [];
  readonly raw: { text: string; binary: boolean }[] = [];
  onMessage: ((m: Message) => void) | undefined;
  readonly handlers = new Map<string, (m: Message) => void>(); // message handlers, keyed by subscription ID
  private keep = true;
  private dropped = false;
  private syncs = 0;
  closed: { code: number; reason: string } | undefined;
  private readonly waiting = new Set<() => void>();
  private constructor(readonly ws: WebSocket) {
    ws.on('message', (data: Buffer, binary: boolean) => {
      if (!this.dropped) {
        this.read((binary ? gunzipSync(data) : data).toString('utf8'), binary);
      }
    });
    ws.on('close', (code, reason) => {
      this.closed = { code, reason: reason.toString() };
      this.wake();
    });
    ws.on('error', () => undefined);
  }
  private read(text: string, binary: boolean): void {
    const message = JSON.parse(text) as Message;
    assertDescribed(message, 'ServerMessage');
    if (this.keep) {
      this.raw.push({ text, binary });
      if (this.raw.length > 200) {
        this.raw.shift();
      }
    }
    this.onMessage?.(message);
    this.handlers.get(message.subscription_id ?? '')?.(message);
    if (this.keep) {
      this.messages.push(message);
      this.wake();
    }
  }
  private wake(): void {
    for (const w of [...this.waiting]) {
      w();
    }
  }

  static async open(client: Client, options: OpenOptions = {}): Promise<Socket> {
    const headers: Record<string, string> = { ...options.headers };
    if (options.header !== false) {
      headers.authorization = `Bearer ${client.token}`;
    }
    const url = client.url.replace(/^http/, 'ws') + (options.path ?? '/v1/ws?compress=true');
    const ws = new WebSocket(url, { headers, perMessageDeflate: false });
    const socket = new Socket(ws);
    await new Promise<void>((done, fail) => {
      ws.once('open', done);
      ws.once('error', fail);
      ws.once('unexpected-response', (_req, res) => fail(new Error(`upgrade refused: ${res.statusCode}`)));
    });
    if (options.header !== false) {
      await socket.find((m) => m.type === 'auth_success');
    }
    socket.keep = options.keep ?? true;
    return socket;
  }

  send(message: unknown): void {
    this.ws.send(typeof message === 'string' ? message : JSON.stringify(message));
  }
  subscribe(id: string, sql: string, options?: SubscribeOptions | null): void {
    this.send({ type: 'subscribe', subscription: { id, sql, ...(options === undefined ? {} : { options }) } });
  }
  /** Waits until the socket has received all committed changes. */
  async sync(): Promise<void> {
    const [id, from] = [++this.syncs, this.messages.length];
    this.send({ type: 'sync', id });
    await this.find((m) => m.type === 'synced' && m.id === id, from);
  }
  /** Sends a ping frame and waits for its pong, which follows all messages that the server had sent. */
  async ping(): Promise<void> {
    this.ws.ping();
    await once(this.ws, 'pong', { signal: AbortSignal.timeout(PATIENCE_MS) });
  }
  unsubscribe(id: string): void {
    this.send({ type: 'unsubscribe', subscription_id: id });
  }

  private async until(ready: () => boolean, what: () => string): Promise<void> {
    if (ready()) {
      return;
    }
    await new Promise<void>((done, fail) => {
      const check = () => {
        if (ready()) {
          finish();
          done();
        } else if (this.closed) {
          finish();
          fail(new Error(`connection closed (${this.closed.code} ${this.closed.reason}) while ${what()}`));
        }
      };
      const timer = setTimeout(() => {
        finish();
        fail(
          new Error(
            `timed out while ${what()}; last messages: ` + `${JSON.stringify(this.messages.slice(-5)).slice(0, 2000)}`,
          ),
        );
      }, PATIENCE_MS);
      const finish = () => {
        clearTimeout(timer);
        this.waiting.delete(check);
      };
      this.waiting.add(check);
      check();
    });
  }

  // Waits for the first matching message at index `from` or later, and returns it. No messages are removed.
  async find(match: (m: Message) => boolean, from = 0): Promise<Message> {
    let at = from;
    let found: Message | undefined;
    await this.until(
      () => {
        while (found === undefined && at < this.messages.length) {
          const m = this.messages[at++];
          if (match(m)) {
            found = m;
          }
        }
        return found !== undefined;
      },
      () => `waiting for a message that matches ${match}`,
    );
    return found!;
  }
  // Waits for `n` messages at index `from` or later, and returns them. If `id` is set, only that subscription's
  // messages count.
  async take(n: number, id?: string, from = 0): Promise<Message[]> {
    const of = () => this.messages.slice(from).filter((m) => id === undefined || m.subscription_id === id);
    await this.until(
      () => of().length >= n,
      () => `waiting for ${n} messages of ${id ?? 'any subscription'}, have ${of().length}`,
    );
    return of().slice(0, n);
  }
  async waitClosed(): Promise<{ code: number; reason: string }> {
    if (!this.closed) {
      await new Promise<void>((done, fail) => {
        const timer = setTimeout(
          () => fail(new Error(`not closed; last: ${JSON.stringify(this.messages.slice(-3))}`)),
          PATIENCE_MS,
        );
        this.ws.once('close', () => {
          clearTimeout(timer);
          setImmediate(done);
        });
      });
    }
    return this.closed!;
  }
  async close(): Promise<void> {
    if (!this.closed) {
      this.ws.close();
      this.ws.resume(); // A paused socket would never read the server's close frame.
      await this.waitClosed();
    }
  }
  // Terminates the connection abruptly, and discards messages that have not been processed yet.
  drop(): void {
    this.dropped = true;
    this.ws.terminate();
  }
}

/** Summarizes the rows and resyncs in the messages of a subscription that selects `id`, as in "insert 7". */
export function eventsOf(messages: Message[]): string[] {
  return messages.flatMap((message) => {
    const rows = (message.rows ?? message.old_values ?? []) as Row[];
    return message.resync ? ['resync'] : rows.map(({ id }) => `${message.change_type ?? 'row'} ${id}`);
  });
}
