// A minimal client for /mcp, protocol revision 2026-07-28, which creates agent tokens and calls tools. The official
// clients are tested in tests/clients.
import assert from 'node:assert/strict';
import { postText, type Client, type HttpResponse, type Row } from './http.js';
import { hasMovingShards } from './test.js';

export const REVISION = '2026-07-28';

/** The structuredContent of a tool's result. docs/reference/mcp.md lists the members that each tool returns. */
export interface Structured {
  note: string;
  error?: string;
  columns?: string[];
  rows?: unknown[][] | number;
  more?: boolean;
  change_id?: string | null;
  returning?: { columns: string[]; rows: unknown[][] }[];
  cursor?: string;
  reset?: boolean;
  [member: string]: unknown;
}
export interface Outcome {
  http: number;
  bytes: number; // size of the whole response body
  isError: boolean; // true for a tool error, a protocol error or an HTTP error
  text: string; // text content for the model, or the error message
  structured: Structured;
}

export class Agent {
  private next = 1;
  constructor(
    private readonly base: () => string,
    readonly secret: string,
    readonly id = '',
  ) {}

  /**
   * Creates a token for `user` and returns an agent that uses it. `options` is the content of the WITH (...) clause.
   */
  static async create(user: Client, name = 'assistant', options = "SCOPE = 'read, write'"): Promise<Agent> {
    const [token] = await user.objects(`CREATE TOKEN '${name}' WITH (${options})`);
    return new Agent(() => user.url, token.secret as string, token.token_id as string);
  }

  /** Returns an agent that uses this token with another server. */
  at(server: { url: string }): Agent {
    return new Agent(() => server.url, this.secret, this.id);
  }

  private headers(more: Record<string, string>): Record<string, string> {
    return {
      'content-type': 'application/json',
      accept: 'application/json, text/event-stream',
      authorization: `Bearer ${this.secret}`,
      ...more,
    };
  }

  /** Returns the body and the protocol headers of a request. */
  private message(method: string, params: Row): [string, Record<string, string>] {
    const _meta = {
      'io.modelcontextprotocol/protocolVersion': REVISION,
      'io.modelcontextprotocol/clientCapabilities': {},
    };
    const name = params.name ?? params.uri;
    return [
      JSON.stringify({ jsonrpc: '2.0', id: this.next++, method, params: { ...params, _meta } }),
      { 'mcp-protocol-version': REVISION, 'mcp-method': method, ...(name ? { 'mcp-name': String(name) } : {}) },
    ];
  }

  async post(body: unknown, headers: Record<string, string> = {}, signal?: AbortSignal): Promise<HttpResponse> {
    const text = typeof body === 'string' ? body : JSON.stringify(body);
    return await postText(`${this.base()}/mcp`, this.headers(headers), text, signal);
  }

  async request(method: string, params: Row = {}, signal?: AbortSignal): Promise<HttpResponse> {
    return await this.post(...this.message(method, params), signal);
  }

  /** Sends subscriptions/listen. The body of the response is a stream of events. */
  async listen(notifications: Row): Promise<Response> {
    const [body, headers] = this.message('subscriptions/listen', { notifications });
    return await fetch(`${this.base()}/mcp`, { method: 'POST', headers: this.headers(headers), body });
  }

  /** Sends a request that must succeed, and returns its result. */
  async result<T = Row>(method: string, params: Row = {}): Promise<T> {
    const response = (await (await this.request(method, params)).json()) as { result?: T };
    assert.ok(response.result, `${method}: ${JSON.stringify(response)}`);
    return response.result;
  }

  async call(name: string, args: Row = {}, signal?: AbortSignal): Promise<Outcome> {
    using stack = new DisposableStack();
    if (hasMovingShards && name === 'watch' && args.since === undefined) {
      stack.defer(await (await import('./moving.js')).pauseMoves()); // a move ends a watch that has no cursor
    }
    const reply = await this.request('tools/call', { name, arguments: args }, signal);
    const body = await reply.text();
    const { result, error, message } = JSON.parse(body);
    const text: string = result?.content[0].text ?? error.message ?? message;
    return {
      http: reply.status,
      bytes: Buffer.byteLength(body),
      isError: !result || result.isError === true,
      text,
      structured: result?.structuredContent ?? { note: text, error: String(error.code ?? error) },
    };
  }

  /** Calls a tool that must succeed, and returns its structured content. */
  async ok(name: string, args: Row = {}): Promise<Structured> {
    const outcome = await this.call(name, args);
    assert.ok(!outcome.isError, `${name} ${JSON.stringify(args).slice(0, 500)}: ${outcome.http} ${outcome.text}`);
    return outcome.structured;
  }

  /** Calls a tool that must fail, and returns the error text. */
  async fails(name: string, args: Row = {}): Promise<string> {
    const outcome = await this.call(name, args);
    assert.ok(outcome.isError, `${name} ${JSON.stringify(args).slice(0, 500)} did not fail: ${outcome.text}`);
    return outcome.text;
  }

  async rows(sql: string, params?: unknown[]): Promise<unknown[][]> {
    return (await this.ok('query', { sql, params })).rows as unknown[][];
  }

  /** Runs the statements in one transaction, using the `write` tool. */
  async write(sql: string | string[], reason = 'a test'): Promise<Structured> {
    return await this.ok('write', { statements: [sql].flat().map((text) => ({ sql: text })), reason });
  }
}
