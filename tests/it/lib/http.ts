// An HTTP client that runs statements as one user, with helpers that assert on the response.
import assert from 'node:assert/strict';
import http from 'node:http';
import { assertBodyDescribed } from './described.js';
import { withKeyring } from './auto_keyring.js';

export type DataType =
  | string
  | { Embedding: number }
  | { Decimal: { precision: number; scale: number; unconstrained?: true } }
  | { Array: DataType };
export interface Column {
  name: string;
  data_type: DataType;
  index: number;
  flags?: string[];
  hidden?: boolean;
}
export type Row = Record<string, unknown>;
export interface Result {
  schema?: Column[];
  rows?: unknown[][];
  row_count: number;
  message?: string;
  notice?: string;
  job_ids?: string[];
  namespace_id?: string;
  as_user: string;
}
export interface SqlError {
  code: string;
  sqlstate: string;
  message: string;
  retryable?: boolean;
  details?: string;
  position?: number;
  hint?: string;
  statement?: number;
  schema?: string;
  table?: string;
  column?: string;
  constraint?: string;
  detail?: string;
}
export interface Reply {
  http: number;
  headers: Pick<Headers, 'get'>;
  status: string;
  results: Result[];
  took: number;
  error?: SqlError | null;
}

// Idle connections close before the server would close them, so a request never races with that.
const agent = new http.Agent({ keepAlive: true, timeout: 4000 });

/** Closes all keep-alive connections. Call it before a test that exhausts the server's connection limit. */
export const closeConnections = (): void => agent.destroy();

/** The part of a fetch() response that the tests use. The body has already arrived. */
export interface HttpResponse {
  status: number;
  ok: boolean;
  headers: Pick<Headers, 'get'>;
  text(): Promise<string>;
  json: Response['json'];
}

/** Sends a POST request with node:http, which needs a fraction of the processor time of fetch(). */
export function postText(
  url: string,
  headers: Record<string, string>,
  body: string,
  signal?: AbortSignal,
): Promise<HttpResponse> {
  return new Promise((done, fail) => {
    const options = { method: 'POST', agent, signal, headers: { 'user-agent': 'node', ...headers } };
    const request = http.request(url, options, (reply) => {
      const chunks: Buffer[] = [],
        status = reply.statusCode!;
      const text = async () => Buffer.concat(chunks).toString();
      const get = (name: string) => reply.headers[name.toLowerCase()]?.toString() ?? null;
      reply
        .on('data', (chunk: Buffer) => chunks.push(chunk))
        .on('error', fail)
        .on('end', () =>
          done({ status, ok: status < 300, headers: { get }, text, json: async () => JSON.parse(await text()) }),
        );
    });
    request.on('error', fail).end(body);
  });
}

/** Returns true if postText() failed because the server was not listening or closed the connection. */
export const isNetworkError = (error: unknown): boolean =>
  ['ECONNREFUSED', 'ECONNRESET', 'EPIPE'].includes((error as NodeJS.ErrnoException).code ?? '');

export class Client {
  constructor(
    private readonly base: () => string,
    private readonly bearer: () => string,
    readonly user: string,
  ) {}
  get url(): string {
    return this.base();
  }
  get token(): string {
    return this.bearer();
  }

  async post(
    path: string,
    body: unknown,
    headers: Record<string, string> = {},
    signal?: AbortSignal,
  ): Promise<HttpResponse> {
    return await postText(
      this.url + path,
      { 'content-type': 'application/json', authorization: `Bearer ${this.token}`, ...headers },
      typeof body === 'string' ? body : JSON.stringify(body),
      signal,
    );
  }

  async sql(sql: string, params?: unknown[], namespace?: string): Promise<Reply> {
    const body: Row = { sql: process.env.KL_IT_ENCRYPT ? await withKeyring(this, sql) : sql };
    if (params !== undefined) {
      body.params = params;
    }
    if (namespace !== undefined) {
      body.namespace_id = namespace;
    }
    const reply = await this.post('/v1/api/sql', body);
    const text = await reply.text();
    let json: Omit<Reply, 'http' | 'headers'>;
    try {
      json = JSON.parse(text);
    } catch {
      throw new Error(
        `the response is not JSON (${reply.status}): ${text.slice(0, 500)}\nstatement: ${sql.slice(0, 500)}`,
      );
    }
    assertBodyDescribed('POST', '/v1/api/sql', reply.status, json);
    return { http: reply.status, headers: reply.headers, ...json };
  }

  // Sends a request that must succeed, and returns the results of all its statements.
  async all(sql: string, params?: unknown[], namespace?: string): Promise<Result[]> {
    const reply = await this.sql(sql, params, namespace);
    if (reply.status !== 'success' || reply.http !== 200) {
      throw new Error(
        `as ${this.user}: ${reply.http} ${JSON.stringify(reply.error)}\nstatement: ${sql.slice(0, 1000)}`,
      );
    }
    return reply.results;
  }
  // Sends a request that must succeed with exactly one result, and returns that result.
  async ok(sql: string, params?: unknown[], namespace?: string): Promise<Result> {
    const results = await this.all(sql, params, namespace);
    assert.equal(results.length, 1, `expected one result for: ${sql}`);
    return results[0];
  }
  async message(sql: string, params?: unknown[]): Promise<string> {
    const result = await this.ok(sql, params);
    assert.equal(typeof result.message, 'string', `expected a message for: ${sql}`);
    return result.message!;
  }
  async rows(sql: string, params?: unknown[], namespace?: string): Promise<unknown[][]> {
    const result = await this.ok(sql, params, namespace);
    assert.ok(Array.isArray(result.rows), `expected rows for: ${sql}`);
    return result.rows!;
  }
  // Returns the rows as objects keyed by column name. The payloads of topic messages are decoded to strings.
  async objects(sql: string, params?: unknown[]): Promise<Row[]> {
    const result = await this.ok(sql, params);
    assert.ok(result.schema && result.rows, `expected rows for: ${sql}`);
    const isMessage = result.schema!.some((c) => c.name === 'topic_id');
    const read = (type: unknown, v: unknown) =>
      isMessage && type === 'Bytes' ? Buffer.from(v as number[]).toString() : v;
    return result.rows!.map((r) => Object.fromEntries(result.schema!.map((c, i) => [c.name, read(c.data_type, r[i])])));
  }
  async value(sql: string, params?: unknown[]): Promise<unknown> {
    const rows = await this.rows(sql, params);
    assert.equal(rows.length, 1, `expected one row for: ${sql}`);
    assert.equal(rows[0].length, 1, `expected one column for: ${sql}`);
    return rows[0][0];
  }
  // Asserts that a request fails with a 5xx status, which indicates a failure of the server or a service that it uses.
  async fail5xx(sql: string, message: RegExp): Promise<void> {
    const reply = await this.sql(sql);
    assert.ok(
      reply.http >= 500 && reply.error,
      `${reply.http} ${JSON.stringify(reply.results).slice(0, 500)}\nstatement: ${sql}`,
    );
    assert.match(reply.error.message, message);
  }
  // Asserts that a request fails with a 4xx status and, if specified, a matching code and message. Returns the error.
  async fail(sql: string, code?: string | string[], message?: RegExp, params?: unknown[]): Promise<SqlError> {
    const reply = await this.sql(sql, params);
    if (reply.status !== 'error' || !reply.error) {
      assert.fail(
        `as ${this.user}: must fail, but: ${JSON.stringify(reply.results).slice(0, 500)}\nstatement: ` +
          `${sql.slice(0, 1000)}`,
      );
    }
    const where = `${reply.http} ${JSON.stringify(reply.error)}\nstatement: ${sql.slice(0, 1000)}`;
    assert.ok(reply.http >= 400, where);
    assert.ok(reply.http < 500, `unexpected server error: ${where}`);
    assert.deepEqual(reply.results, [], where);
    if (code !== undefined) {
      assert.ok([code].flat().includes(reply.error!.code), `expected code ${code}: ${where}`);
    }
    if (message !== undefined) {
      assert.match(reply.error!.message, message, where);
    }
    return reply.error!;
  }
}

// The prefix of an error that occurred while a statement sent through asSecond() was executing.
export const runtimePrefix = 'Statement 2 failed: ';
/**
 * Returns a client that sends each statement as the second one of its request. An execution error then starts with
 * `runtimePrefix`, which distinguishes it from an error in parsing or binding.
 */
export function asSecond(client: Client): Client {
  const second: Client = Object.create(client);
  second.sql = async (sql, params, namespace) => {
    const reply = await client.sql(`SELECT 1; ${sql}`, params, namespace);
    reply.results.shift();
    return reply;
  };
  return second;
}
