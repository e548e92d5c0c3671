// A webhook receiver that records its requests, and helpers for tests of connectors.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import { Webhook } from 'standardwebhooks';
import type { Client, Row } from './http.js';
import { eventually } from './random.js';

export const soon = <T>(probe: () => Promise<T> | T) => eventually(probe);
export const makeSecret = (fill: string): string => `whsec_${Buffer.alloc(32, fill).toString('base64')}`;

export interface Request {
  url: string;
  headers: Record<string, string>;
  body: string;
  type: string;
  data: Row & { row: Row };
  at: number;
  status?: number;
}

export class Receiver {
  url = '';
  requests: Request[] = [];
  /** Returns the status of the response, or undefined to leave the request open. */
  respond: (request: Request, response: ServerResponse) => number | undefined = () => 200;
  responseBody = '';

  /** Starts a receiver that closes when the test ends. */
  static async start(t: TestContext): Promise<Receiver> {
    const receiver = new Receiver();
    const server = createServer(
      (incoming, response) =>
        void text(incoming).then(
          (body) => {
            const { url, headers } = incoming;
            const request: Request = { ...JSON.parse(body), url, headers, body, at: Date.now() };
            receiver.requests.push(request);
            request.status = receiver.respond(request, response);
            if (request.status !== undefined) {
              response.writeHead(request.status).end(receiver.responseBody);
            }
          },
          () => response.destroy(),
        ),
    );
    await once(server.listen(0, '127.0.0.1'), 'listening');
    receiver.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    t.after(() => server.close().closeAllConnections());
    return receiver;
  }

  get accepted(): Request[] {
    return this.requests.filter((request) => request.status === 200);
  }

  /** Waits until exactly `count` requests were accepted, and returns them. */
  async until(count: number): Promise<Request[]> {
    await soon(() => assert.equal(this.accepted.length, count));
    return this.accepted;
  }

  /** Checks that each row arrived with n = 0 to `last` in order. Only a row's latest message may be repeated. */
  assertOrdered(rows: number, last: number): void {
    const latest = new Map<string, Request>();
    for (const request of this.accepted) {
      const key = `${request.data.user} ${request.data.row.id}`;
      const previous = latest.get(key);
      if (previous?.headers['webhook-id'] === request.headers['webhook-id']) {
        assert.equal(request.body, previous?.body);
      } else {
        assert.equal(request.data.row.n, previous ? Number(previous.data.row.n) + 1 : 0, key);
      }
      latest.set(key, request);
    }
    assert.deepEqual(
      [...latest.values()].map((request) => request.data.row.n),
      Array(rows).fill(last),
    );
  }
}

export const verify = (secret: unknown, request: Request): unknown =>
  new Webhook(String(secret)).verify(request.body, request.headers);

/** Waits until the connector's row in system.connectors has the expected values. */
export const untilConnector = (root: Client, name: string, expected: Record<string, string | number | RegExp>) =>
  soon(async () => {
    const [row] = await root.objects("SELECT * FROM system.connectors WHERE namespace_id || '.' || name = $1", [name]);
    for (const [column, value] of Object.entries(expected)) {
      const actual = String(row?.[column]);
      assert.ok(value instanceof RegExp ? value.test(actual) : actual === String(value), JSON.stringify(row));
    }
  });
