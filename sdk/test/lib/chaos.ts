// A TCP proxy that simulates an unreliable network between a client and the server, for both HTTP and WebSocket. It
// forwards bytes with an optional delay, and injects faults into open connections.
import { connect, createServer, type Server as Listener, type Socket } from 'node:net';
import { freePort, listen } from '../../../tests/it/lib/ports.js';
import { sleep, type Random } from '../../../tests/it/lib/random.js';

/**
 * The kinds of fault:
 * - `cut` closes both sides of the connection immediately.
 * - `tear` forwards a part of the server's next data to the client, and then closes the connection.
 * - `leaveClient` and `leaveServer` half-close the connection, so that only the named side sees the end of the stream.
 * - `hold` stops forwarding data, and notifies neither side.
 */
export const troubles = ['cut', 'tear', 'leaveClient', 'leaveServer', 'hold'] as const;
export type Trouble = (typeof troubles)[number];

interface Line {
  client: Socket;
  server: Socket;
  /** Number of bytes that are still forwarded to the client before the connection is closed. */
  left: number;
  held: boolean;
}

export class Chaos {
  /** Maximum random delay for each chunk of data, in milliseconds. */
  delayMs = 0;
  private readonly lines = new Set<Line>();
  private constructor(
    private readonly listener: Listener, private readonly port: number, private readonly random: Random) {}

  static async start(port: number, random: Random): Promise<Chaos> {
    const listener = createServer({ allowHalfOpen: true, noDelay: true });
    const chaos = new Chaos(listener, await freePort(), random);
    listener.on('connection', (client) => chaos.join(client, port));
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
    for (const { client, server } of this.lines) {
      client.destroy();
      server.destroy();
    }
  }

  private join(client: Socket, port: number): void {
    const server = connect({ port, host: '127.0.0.1', allowHalfOpen: true, noDelay: true });
    client.on('error', () => undefined);
    server.on('error', () => client.destroy());
    server.on('connect', () => {
      if (!this.listener.listening) {
        client.destroy();
      }
      const line: Line = { client, server, left: Infinity, held: false };
      this.lines.add(line);
      this.carry(line, client, server);
      this.carry(line, server, client);
    });
  }

  private carry(line: Line, from: Socket, to: Socket): void {
    from.on('data', async (data) => {
      from.pause();
      if (this.delayMs > 0) {
        await sleep(this.random.int(this.delayMs + 1));
      }
      if (line.held) {
        return;
      }
      const part = to === line.client ? data.subarray(0, line.left) : data;
      to.write(part);
      if (part.length < data.length) {
        to.end();
        from.destroy();
      } else {
        line.left -= to === line.client ? part.length : 0;
        from.resume();
      }
    });
    from.on('end', () => void (line.held || to.end()));
    from.on('close', () => {
      this.lines.delete(line);
      void (line.held || to.destroySoon());
    });
  }

  /** Injects the fault into all healthy connections, and returns their number. */
  trouble(kind: Trouble): number {
    const lines = [...this.lines].filter((line) => !line.held && line.left === Infinity);
    for (const line of lines) {
      if (kind === 'cut') {
        line.client[line.client.writableEnded ? 'destroy' : 'resetAndDestroy'](); // Node hangs on a reset after end()
        line.server.destroy();
      } else if (kind === 'tear') {
        line.left = this.random.int(100);
      } else if (kind === 'leaveClient') {
        line.client.end();
      } else if (kind === 'leaveServer') {
        line.server.end();
      } else {
        line.held = true;
      }
    }
    return lines.length;
  }
}
