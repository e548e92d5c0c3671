// The network between the simulated tabs and the real server: `fetch` and `WebSocket`, with latency and faults.
//
// A request reaches the server in a task of the scheduler, which waits for the response. The task then sends `sync` on
// every real WebSocket and waits for the replies, so the live events of a write always arrive at the same virtual time.
import http from 'node:http';
import RealSocket from 'ws';
import { Emitter, type Owner, type Scheduler } from './scheduler.js';

/** Only `offline` is visible in `navigator.onLine`. With `proxy`, every response is a login page with status 401. */
export const NETWORK_FAULTS = ['offline', 'refuses', 'drops requests', 'drops responses', 'lossy'] as const;
export type NetworkState = 'up' | 'proxy' | (typeof NETWORK_FAULTS)[number];

/** The real server. */
export interface Backend {
  url: string;
  /** Moves the server's clock forward to about this time, in milliseconds since 1970. */
  setTime(time: number): void;
}

interface Reply {
  status: number;
  headers: Record<string, string>;
  text: string;
}

const PROXY_PAGE: Reply = { status: 401, headers: { 'content-type': 'text/html' }, text: '<h1>Please log in</h1>' };
const BARRIER_ID = 2 ** 30;
const agent = new http.Agent({ keepAlive: true, timeout: 4000 });

async function send(url: string, { method = 'GET', headers, body }: RequestInit): Promise<Reply> {
  const form = body instanceof FormData ? new Response(body) : undefined;
  const content = form ? Buffer.from(await form.arrayBuffer()) : (body as string | undefined);
  const all = { ...(headers as Record<string, string>), ...(form && Object.fromEntries(form.headers)) };
  return new Promise((done, fail) => {
    const request = http.request(url, { method, headers: all, agent }, (response) => {
      let text = '';
      response.setEncoding('utf8').on('data', (chunk) => (text += chunk));
      response.on('error', fail);
      response.on('end', () => done({ status: response.statusCode!, headers: response.headers as never, text }));
    });
    request.on('error', fail).end(content);
  });
}

/** Returns the part of a `Response` that the SDK uses. A real one would read its body in real time. */
const toResponse = ({ status, headers, text }: Reply) => ({
  status,
  statusText: '',
  ok: status < 300,
  headers: new Headers(headers),
  text: async () => text,
  json: async () => JSON.parse(text),
});

/** Returns the label of a request's write, or else the start of its SQL, if any. */
function summarize({ body }: RequestInit): string {
  const text = String((body instanceof FormData ? body.get('params') : body) ?? '');
  const [summary = ''] = /\w+#\d+/.exec(text) ?? /(?<="sql":")[^"]{0,24}/.exec(text.replaceAll('\\"', '')) ?? [];
  return summary;
}

/** A WebSocket of a tab, which is relayed to a real one. */
class Socket extends Emitter {
  readyState = 0;
  private real?: RealSocket;
  private isAuthenticated = false;
  /** True if no more packets pass in either direction. */
  private isDead = false;
  private onReply?: (type: string) => void;
  private readonly latencyMs: number;

  constructor(
    private readonly network: Network,
    readonly tab: Owner,
    url: string,
  ) {
    super();
    this.latencyMs = network.latencyMs();
    network.sockets.add(this);
    network.scheduler.after(this.latencyMs, () => this.connect(url));
  }

  send(text: string): void {
    this.network.scheduler.after(this.latencyMs, async () => {
      if (this.isDead) {
        return;
      }
      this.network.updateServerTime();
      this.real!.send(text);
      if (JSON.parse(text).type === 'authenticate') {
        this.isAuthenticated = (await this.reply(/^auth_|^error$/)) === 'auth_success';
      }
      await this.drain();
    });
  }

  close(): void {
    this.readyState = 3;
    this.cut();
  }

  /** Stops all packets, without notifying the tab. */
  cut(): void {
    this.isDead = true;
    this.network.sockets.delete(this);
    this.real?.terminate();
  }

  /** Stops all packets, and notifies the tab. */
  reset(code = 1006, reason = ''): void {
    this.cut();
    this.deliver(() => {
      this.readyState = 3;
      this.network.scheduler.log(this.tab.name, `socket closed with ${code} ${reason}`);
      this.fire('close', { code, reason });
    });
  }

  /** Waits until the server has sent all messages that it owes. */
  async drain(): Promise<void> {
    if (this.isAuthenticated && !this.isDead) {
      this.real!.send(JSON.stringify({ type: 'sync', id: BARRIER_ID }));
      await this.reply(/^barrier$/);
    }
  }

  private reply(types: RegExp): Promise<string> {
    return new Promise((done) => (this.onReply = (type) => (type === 'closed' || types.test(type)) && done(type)));
  }

  private deliver(run: () => void): void {
    this.network.scheduler.after(this.latencyMs, () => this.readyState !== 3 && run(), this.tab);
  }

  private async connect(url: string): Promise<void> {
    const fate = this.network.fate();
    if (this.isDead) {
      return;
    }
    if (fate !== 'up') {
      return this.network.interrupt(this, fate);
    }
    const real = (this.real = new RealSocket(url, { perMessageDeflate: false }));
    real.on('error', () => undefined); // A `close` event follows.
    real.on('open', () => {
      this.deliver(() => {
        this.readyState = 1;
        this.network.scheduler.log(this.tab.name, 'socket opened');
        this.fire('open');
      });
      this.onReply?.('opened');
    });
    real.on('message', (data) => this.receive(String(data)));
    real.on('close', (code, reason) => {
      if (!this.isDead) {
        this.reset(code, String(reason));
      }
      this.onReply?.('closed');
    });
    await this.reply(/^opened$/);
  }

  private receive(data: string): void {
    const { type, id } = JSON.parse(data);
    const isBarrier = type === 'synced' && id === BARRIER_ID;
    if (!isBarrier && !this.isDead) {
      this.deliver(() => {
        this.network.respondedAt = this.network.scheduler.now;
        this.fire('message', { data });
      });
    }
    this.onReply?.(isBarrier ? 'barrier' : type);
  }
}

export class Network {
  state: NetworkState = 'up';
  /** The virtual time at which a tab last received anything from the server. */
  respondedAt = -Infinity;
  /** The summaries of all requests, which include the label of each attempted write. */
  readonly attempted = new Set<string>();
  /** The WebSockets whose packets pass. */
  readonly sockets = new Set<Socket>();
  /** Callbacks that reset the connections whose packets were dropped. */
  private stalled: (() => void)[] = [];

  constructor(
    readonly scheduler: Scheduler,
    private readonly backend: Backend,
  ) {}

  latencyMs(): number {
    return this.scheduler.random.range(2, 120);
  }

  updateServerTime(): void {
    this.backend.setTime(this.scheduler.trueTime);
  }

  /** Returns what happens to a new request or connection. */
  fate(): NetworkState {
    const outcomes = ['up', 'up', 'refuses', 'drops requests', 'drops responses'] as const;
    return this.state === 'lossy' ? this.scheduler.random.pick(outcomes) : this.state;
  }

  /** Changes the state. When the network is up again, the connections that have lost packets are reset. */
  set(state: NetworkState): void {
    this.state = state;
    if (state === 'up') {
      this.stalled.splice(0).forEach((reset) => this.scheduler.after(this.scheduler.random.int(5000), reset));
    } else {
      [...this.sockets].forEach((socket) => this.interrupt(socket, this.fate()));
    }
  }

  /** Applies a fault to a WebSocket. Some are never reset, as if a router had forgotten them. */
  interrupt(socket: Socket, fate: NetworkState): void {
    if (fate.startsWith('drops')) {
      socket.cut();
      if (this.scheduler.random.chance(0.5)) {
        this.stalled.push(() => socket.reset());
      }
    } else if (fate !== 'up') {
      socket.reset();
    }
  }

  /** Waits until the live events of all committed writes are on their way to the tabs. */
  async drain(): Promise<void> {
    for (const socket of [...this.sockets]) {
      await socket.drain();
    }
  }

  /** Closes the WebSockets of a killed tab. */
  release(tab: Owner): void {
    [...this.sockets].filter((socket) => socket.tab === tab).forEach((socket) => socket.close());
  }

  /** Returns the global `WebSocket` of a tab. */
  socketClass(tab: Owner): object {
    return Socket.bind(null, this, tab);
  }

  /** Implements `fetch`. As in a browser, an error does not reveal whether the request has reached the server. */
  fetch(tab: Owner, url: string, init: RequestInit = {}): Promise<object> {
    const { scheduler } = this;
    const { signal } = init;
    const { sleptMs } = scheduler;
    const summary = summarize(init);
    const name = `${new URL(url).pathname.replace('/v1/api/', '')} ${summary}`.trim();
    const log = (outcome: string) => scheduler.log(tab.name, `${name} -> ${outcome}`);
    this.attempted.add(summary);
    return new Promise((done, fail) => {
      signal?.throwIfAborted();
      signal?.addEventListener('abort', () => fail(signal.reason));
      const reset = () => scheduler.after(this.latencyMs(), () => fail(new TypeError('Failed to fetch')), tab);
      const respond = (reply: Reply) => {
        this.respondedAt = reply === PROXY_PAGE ? this.respondedAt : scheduler.now;
        done(toResponse(reply));
      };

      scheduler.after(this.latencyMs(), async () => {
        const fate = sleptMs === scheduler.sleptMs ? this.fate() : 'refuses'; // No packet travels for hours.
        if (fate === 'up' || fate === 'drops responses') {
          this.updateServerTime();
          const reply = await send(url, init);
          await this.drain();
          const replayed = reply.headers['idempotent-replayed'] ? ' (replayed)' : '';
          log(`${reply.status}${replayed}${fate === 'up' ? '' : ', but the response is lost'}`);
          if (fate === 'up') {
            scheduler.after(this.latencyMs(), () => respond(reply), tab);
          } else {
            this.stalled.push(reset);
          }
          return;
        }
        log(fate);
        if (fate === 'proxy') {
          scheduler.after(this.latencyMs(), () => respond(PROXY_PAGE), tab);
        } else if (fate === 'drops requests') {
          this.stalled.push(reset);
        } else {
          reset();
        }
      });
    });
  }
}
