// A proxy in front of an object store that records requests and injects faults on demand.
import { createServer, request as send, type IncomingMessage, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { deliverLate } from './links.js';
import { listen } from './ports.js';

export type StoreFault =
  | { kind: 'status'; status: number; code: string; only?: RegExp } // responds to matching requests with this error
  | { kind: 'stall' | 'truncate' | 'damage' } // stalls, truncates or corrupts the bodies of GET responses
  | { kind: 'clock'; offMs: number } // offsets the store's clock, against which S3 request times are checked
  | { kind: 'delay'; ms: number } // simulates a slow link
  | { kind: 'hang' } // never responds
  | { kind: 'refuse' }; // refuses connections

const skewedMs = 15 * 60_000;

// Recognizes the periodic requests that check whether the store is reachable, and whether it has restored copies.
const isProbe = (url?: string) =>
  url?.endsWith('/kalamdb-is-it-there') || /[?&]prefix=[^&]*restored\.\.(&|$)/.test(url ?? '');

function signedAt(request: IncomingMessage): number {
  const [, y, m, d, h, i, s] = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/.exec(String(request.headers['x-amz-date']))!;
  return Date.UTC(Number(y), Number(m) - 1, Number(d), Number(h), Number(i), Number(s));
}

export class FaultyStore {
  readonly requests: string[] = []; // all requests received so far, such as "GET /bucket/path"
  private fault?: StoreFault;
  private left = 0;
  private readonly stalled = new Set<() => void>();
  private readonly sockets = new Set<Socket>();
  private readonly server = createServer(
    (request, response) => void this.serve(request, response).catch(() => response.destroy()),
  );
  private port?: number;
  private constructor(private readonly target: URL) {
    this.server.on('connection', (socket) => {
      this.sockets.add(socket);
      socket.on('close', () => this.sockets.delete(socket));
    });
  }

  static async start(endpoint: string): Promise<FaultyStore> {
    const proxy = new FaultyStore(new URL(endpoint));
    await proxy.listen();
    return proxy;
  }

  get endpoint(): string {
    return `http://127.0.0.1:${this.port}${this.target.pathname.replace(/\/$/, '')}`;
  }

  // Returns the number of GET and HEAD requests so far, excluding health probes.
  get reads(): number {
    return this.requests.filter((r) => /^(GET|HEAD)/.test(r) && !isProbe(r)).length;
  }

  // Injects a fault into the next `times` requests to which it applies, or until heal() is called.
  async inject(fault: StoreFault, times = Infinity): Promise<void> {
    const refused = this.fault?.kind === 'refuse';
    this.fault = fault;
    this.left = times;
    if (fault.kind === 'refuse') {
      await this.close();
    } else if (refused) {
      await this.listen();
    }
  }
  async heal(): Promise<void> {
    const refused = this.fault?.kind === 'refuse';
    this.fault = undefined;
    this.stalled.forEach((release) => release());
    if (refused) {
      await this.listen();
    }
  }
  async stop(): Promise<void> {
    if (this.server.listening) {
      await this.close();
    }
  }

  private async listen(): Promise<void> {
    this.port = await listen(this.server, this.port);
  }
  private async close(): Promise<void> {
    const closed = new Promise((done) => this.server.close(done));
    this.sockets.forEach((socket) => socket.destroy());
    await closed;
  }

  private take(...kinds: StoreFault['kind'][]): StoreFault | undefined {
    if (this.fault === undefined || !kinds.includes(this.fault.kind) || this.left === 0) {
      return undefined;
    }
    this.left--;
    return this.fault;
  }

  private refusal(request: IncomingMessage): { status: number; code: string } | undefined {
    if (this.fault?.kind === 'status' && this.fault.only?.test(`${request.method} ${request.url}`) === false) {
      return undefined;
    }
    const fault = this.take('status', 'clock');
    if (fault?.kind === 'clock') {
      return Math.abs(signedAt(request) - Date.now() - fault.offMs) > skewedMs
        ? { status: 403, code: 'RequestTimeTooSkewed' }
        : undefined;
    }
    return fault?.kind === 'status' ? fault : undefined;
  }

  private async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    this.requests.push(`${request.method} ${request.url}`);
    for await (const chunk of request) {
      chunks.push(chunk as Buffer);
    }
    if (this.take('hang')) {
      return;
    }
    const delay = this.take('delay');
    if (delay?.kind === 'delay') {
      await new Promise<void>((done) => deliverLate(delay.ms, done));
    }
    // Health probes are exempt from a fault that is injected a limited number of times, so that they do not use up its
    // count.
    const spared = isProbe(request.url) && this.left !== Infinity;
    const refusal = spared ? undefined : this.refusal(request);
    if (refusal) {
      response.writeHead(refusal.status, { 'content-type': 'application/xml' });
      response.end(
        request.method === 'HEAD' ? '' : `<Error><Code>${refusal.code}</Code><Message>No.</Message></Error>`,
      );
      return;
    }
    const { hostname, port } = this.target;
    const onward = send(
      { hostname, port, method: request.method, path: request.url, headers: request.headers },
      (upstream) => void this.pass(request, upstream, response).catch(() => response.destroy()),
    );
    onward.on('error', () => response.destroy());
    onward.end(Buffer.concat(chunks));
  }

  private async pass(request: IncomingMessage, upstream: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of upstream) {
      chunks.push(chunk as Buffer);
    }
    const body = Buffer.concat(chunks);
    const half = body.length >> 1;
    const fault = request.method === 'GET' && half > 0 ? this.take('stall', 'truncate', 'damage') : undefined;
    response.writeHead(upstream.statusCode!, upstream.headers);
    if (fault?.kind === 'damage') {
      body[half]! ^= 1;
    }
    if (fault?.kind === 'truncate') {
      response.write(body.subarray(0, half), () => response.destroy());
    } else if (fault?.kind === 'stall') {
      response.write(body.subarray(0, half));
      const release = () => response.destroy();
      this.stalled.add(release);
      response.on('close', () => this.stalled.delete(release));
    } else {
      response.end(body);
    }
  }
}
