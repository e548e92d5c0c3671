// A TCP proxy that simulates an unreliable network between a client and the server, for both HTTP and WebSocket. It
// forwards bytes with an optional delay, and injects faults into open connections.
import { connect, createServer, type Server as Listener, type Socket } from 'node:net';
import { freePort, listen } from '../../../tests/it/lib/ports.js';
import { jitter, type Random } from '../../../tests/it/lib/random.js';

/**
 * The kinds of fault:
 * - `cut` closes both sides of the connection immediately.
 * - `tear` forwards a part of the server's next data to the client, and then closes the connection.
 * - `leaveClient` and `leaveServer` half-close the connection, so that only the named side sees the end of the stream.
 * - `hold` stops forwarding data, and notifies neither side.
 */
export const faultKinds = ['cut', 'tear', 'leaveClient', 'leaveServer', 'hold'] as const;
export type FaultKind = (typeof faultKinds)[number];

interface Link {
  client: Socket;
  server: Socket;
  /** Number of bytes that are still forwarded to the client before the connection is closed. */
  remaining: number;
  held: boolean;
}

export class Chaos {
  /** Maximum random delay for each chunk of data, in milliseconds. */
  delayMs = 0;
  /** If true, new connections are accepted, but transfer nothing. */
  holdsNew = false;
  private readonly links = new Set<Link>();
  private constructor(
    private readonly listener: Listener,
    private readonly port: number,
    private readonly random: Random,
  ) {}

  static async start(port: number, random: Random): Promise<Chaos> {
    const listener = createServer({ allowHalfOpen: true, noDelay: true });
    const chaos = new Chaos(listener, await freePort(), random);
    listener.on('connection', (client) => chaos.accept(client, port));
    await chaos.open();
    return chaos;
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  /** Starts accepting connections. It can be called again after `stop`. */
  async open(): Promise<void> {
    await listen(this.listener, this.port);
  }
  /** Simulates a server crash: drops all open connections and refuses new ones. */
  stop(): void {
    this.listener.close();
    for (const { client, server } of this.links) {
      client.destroy();
      server.destroy();
    }
  }

  private accept(client: Socket, port: number): void {
    const server = connect({ port, host: '127.0.0.1', allowHalfOpen: true, noDelay: true });
    client.on('error', () => undefined);
    server.on('error', () => client.destroy());
    server.on('connect', () => {
      if (!this.listener.listening) {
        client.destroy();
      }
      const link: Link = { client, server, remaining: Infinity, held: this.holdsNew };
      this.links.add(link);
      this.forward(link, client, server);
      this.forward(link, server, client);
    });
  }

  private forward(link: Link, from: Socket, to: Socket): void {
    from.on('data', async (data: Buffer) => {
      from.pause();
      if (this.delayMs > 0) {
        await jitter(this.random, this.delayMs);
      }
      if (link.held) {
        return;
      }
      const part = to === link.client ? data.subarray(0, link.remaining) : data;
      to.write(part);
      if (part.length < data.length) {
        to.end();
        from.destroy();
      } else {
        link.remaining -= to === link.client ? part.length : 0;
        from.resume();
      }
    });
    from.on('end', () => void (link.held || to.end()));
    from.on('close', () => {
      this.links.delete(link);
      void (link.held || to.destroySoon());
    });
  }

  /** Returns true if the proxy discards the data of a client's socket. */
  holds({ localPort, remotePort }: Socket): boolean {
    return (
      remotePort === this.port && [...this.links].some((link) => link.held && link.client.remotePort === localPort)
    );
  }

  /** Injects the fault into all healthy connections, and returns their number. */
  injectFault(kind: FaultKind): number {
    const links = [...this.links].filter((link) => !link.held && link.remaining === Infinity);
    for (const link of links) {
      if (kind === 'cut') {
        // Reset the connection, unless end() has been called on the socket, in which case a reset would make Node hang.
        link.client[link.client.writableEnded ? 'destroy' : 'resetAndDestroy']();
        link.server.destroy();
      } else if (kind === 'tear') {
        link.remaining = this.random.int(100);
      } else if (kind === 'leaveClient') {
        link.client.end();
      } else if (kind === 'leaveServer') {
        link.server.end();
      } else {
        link.held = true;
      }
    }
    return links.length;
  }
}
