// Proxies between the servers of a cluster that can hold up the files which one of them fetches, and nothing else.
import { connect, createServer, type Socket } from 'node:net';
import { freePort, listen } from './ports.js';

export class Gate {
  private readonly open = new Map<string, Socket[]>(); // connections of each pair: the oldest one carries the log
  private readonly held = new Set<() => void>();
  private fetcher = 0;
  private left = Infinity;

  /** Where server `from` reaches server `to`, which listens at `port`. */
  async address(from: number, to: number, port: number): Promise<string> {
    const pair = [from, to].sort().join();
    const listener = createServer({ noDelay: true }, (near) => {
      const far = connect({ port, host: '127.0.0.1', noDelay: true });
      const isCall = () => this.open.get(pair)![0] !== near; // both may dial at once, and the first one may be closed
      this.open.set(pair, [...this.open.get(pair) ?? [], near]);
      // At either end: a server notices late that a connection which it keeps for the next question is dead.
      const forget = () => this.open.set(pair, this.open.get(pair)!.filter((socket) => socket !== near));
      for (const [one, other] of [[near, far], [far, near]]) {
        one.on('error', () => undefined).on('end', forget).on('close', forget);
        one.on('close', () => other.end().resume()).pipe(other);
      }
      far.on('data', ({ length }) => {
        if (isCall() && from === this.fetcher && (this.left -= length) < 0) {
          far.unpipe(near).pause();
          this.held.add(() => (near.destroyed ? far.destroy() : far.pipe(near)));
        }
      });
    });
    return `127.0.0.1:${await listen(listener, await freePort())}`;
  }

  /** Server `id` gets so many more bytes of files. */
  hold(id: number, bytes: number): void {
    this.fetcher = id;
    this.left = bytes;
  }
  get holds(): boolean {
    return this.held.size > 0;
  }
  release(): void {
    this.left = Infinity;
    this.held.forEach((goOn) => goOn());
    this.held.clear();
  }
}
