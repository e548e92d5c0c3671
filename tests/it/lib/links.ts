// Proxies for the traffic between cluster nodes, with which a test can simulate network partitions. There is one proxy
// for each direction in which a node can connect to another. A partition does not close connections: it pauses them,
// and the buffered data arrives when the partition heals.
import { connect, createServer, type Server, type Socket } from 'node:net';
import { freePort, listen } from './ports.js';
import { preload } from './preload.js';

interface Connection {
  near: Socket;
  far: Socket;
  from: number;
  to: number;
}

/** The address at which the proxies for the connections of an attached node listen. */
const hostOf = (id: number) => `127.0.1.${id}`;

/** Simulates the latency of a slow link. No assertion may depend on an upper bound of `delayMs`. */
export function deliverLate(delayMs: number, deliver: () => void): void {
  setTimeout(deliver, delayMs); // timing: a slow link is the subject of these tests
}

/**
 * Starts a proxy to `port` that delays both directions, and returns its port. `onData` is called when data enters the
 * proxy, and returns a callback for its delivery.
 */
export async function delayed(
  port: number,
  delayMs: number,
  onData?: (isFromClient: boolean) => () => void,
): Promise<number> {
  const proxy = createServer({ noDelay: true }, (near) => {
    const far = connect({ port, host: '127.0.0.1', noDelay: true });
    for (const [from, to] of [
      [near, far],
      [far, near],
    ]) {
      from.on('data', (data) => {
        const onDelivery = onData?.(from === near);
        deliverLate(delayMs, () => {
          to.write(data);
          onDelivery?.();
        });
      });
      from.on('close', () => deliverLate(delayMs, () => to.destroy()));
      from.on('error', () => undefined);
    }
  });
  return await listen(proxy.unref(), await freePort());
}

export class Links {
  private readonly lines = new Set<Connection>();
  private readonly cut = new Set<string>(); // blocked directions; "1>2" means that no data passes from node 1 to node 2
  private readonly attached = new Map<number, number[]>(); // the ports of each node
  private readonly deliveries = new Map<number, (() => void)[]>(); // the callbacks for each node's next message
  private preloaded?: Record<string, string>;

  /** `delayMs` delays each direction, so that a leader has several commits in progress. */
  constructor(private readonly delayMs = Number(process.env.KL_IT_LINK_DELAY_MS ?? 0)) {}

  /** Starts a proxy to node `to`, which listens on `port`, and returns the address that node `from` must connect to. */
  async address(from: number, to: number, port: number): Promise<string> {
    return `127.0.0.1:${await listen(await this.proxy(from, to, port), await freePort())}`;
  }

  /**
   * Starts proxies between a node that will listen on `ports` and all attached nodes. Returns an environment in which
   * the node uses them without a change to its configuration; see links.c.
   */
  async attach(id: number, ports: number[]): Promise<Record<string, string>> {
    this.attached.set(id, ports);
    for (const from of this.attached.keys()) {
      for (const [to, portsOfTarget] of this.attached) {
        for (const port of from === id || to === id ? portsOfTarget : []) {
          await listen(await this.proxy(from, to, port), port, hostOf(from));
        }
      }
    }
    this.preloaded ??= preload('links.c');
    return { ...this.preloaded, KL_LINK_HOST: hostOf(id) };
  }

  private async proxy(from: number, to: number, target: number): Promise<Server> {
    const onData = (isFromClient: boolean) => {
      const sender = isFromClient ? from : to;
      const callbacks = this.deliveries.get(sender);
      this.deliveries.delete(sender);
      return () => callbacks?.forEach((done) => done());
    };
    const port = this.delayMs > 0 ? await delayed(target, this.delayMs, onData) : target;
    return createServer({ noDelay: true }, (near) => {
      const line = { near, far: connect({ port, host: '127.0.0.1', noDelay: true }), from, to };
      for (const [one, other] of [
        [near, line.far],
        [line.far, near],
      ]) {
        one.on('error', () => undefined);
        one.on('close', () => {
          this.lines.delete(line);
          other.destroy();
        });
      }
      this.lines.add(line);
      this.join(line);
    });
  }

  private join({ near, far, from, to }: Connection): void {
    for (const [one, other, direction] of [
      [near, far, `${from}>${to}`],
      [far, near, `${to}>${from}`],
    ] as const) {
      if (this.cut.has(direction)) {
        one.unpipe(other).pause();
      } else if (one.listenerCount('data') === 0) {
        // A data listener means that the socket is already piped.
        one.pipe(other);
      }
    }
  }

  /** Blocks all traffic between node `id` and the other nodes, except in a direction that `allow` enables. */
  isolate(id: number, allow: { receives?: boolean; sends?: boolean } = {}): void {
    for (const other of [1, 2, 3].filter((n) => n !== id)) {
      allow.receives || this.cut.add(`${other}>${id}`);
      allow.sends || this.cut.add(`${id}>${other}`);
    }
    this.lines.forEach((line) => this.join(line));
  }

  /** Blocks all traffic between the nodes of `some` and those of `others`. */
  separate(some: number[], others: number[]): void {
    this.block(some, others);
    this.block(others, some);
  }

  /** Blocks the traffic in one direction. */
  block(senders: number[], receivers: number[]): void {
    for (const a of senders) {
      receivers.forEach((b) => this.cut.add(`${a}>${b}`));
    }
    this.lines.forEach((line) => this.join(line));
  }

  /** Waits until the next message that node `id` sends has crossed its link. The links must have a delay. */
  nextDelivery(id: number): Promise<void> {
    return new Promise((done) => this.deliveries.set(id, [...(this.deliveries.get(id) ?? []), done]));
  }

  /** Returns the number of bytes that the partition is holding back. */
  blockedBytes(): number {
    const held = (socket: Socket) => (socket.isPaused() ? socket.readableLength : 0);
    return [...this.lines].reduce((sum, { near, far }) => sum + held(near) + held(far), 0);
  }

  heal(): void {
    this.cut.clear();
    this.lines.forEach((line) => this.join(line));
  }
}
