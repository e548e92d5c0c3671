// Proxies for the traffic between cluster nodes, with which a test can simulate network partitions. There is one proxy
// for each direction in which a node can connect to another. A partition does not close connections: it pauses them,
// and the buffered data arrives when the partition heals.
import { connect, createServer, type Socket } from 'node:net';
import { freePort, listen } from './ports.js';

interface Connection {
  near: Socket;
  far: Socket;
  from: number;
  to: number;
}

export class Links {
  private readonly lines = new Set<Connection>();
  private readonly cut = new Set<string>(); // blocked directions; "1>2" means that no data passes from node 1 to node 2

  /** Starts a proxy to node `to`, which listens on `port`, and returns the address that node `from` must connect to. */
  async address(from: number, to: number, port: number): Promise<string> {
    const listener = createServer({ noDelay: true }, (near) => {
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
    return `127.0.0.1:${await listen(listener, await freePort())}`;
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
  heal(): void {
    this.cut.clear();
    this.lines.forEach((line) => this.join(line));
  }
}
