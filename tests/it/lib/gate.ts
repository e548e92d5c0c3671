// Proxies between the nodes of a cluster that can pause one node's snapshot transfer without affecting other traffic.
import { existsSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { freePort, listen } from './ports.js';

// Chunks of at least this size are file data. A node receives no log entries while it fetches files, and all other
// messages are smaller.
const FILE_BYTES = 8192;

export class Gate {
  private readonly held = new Set<() => void>();
  private fetcher = 0;
  private dir = '';
  private left = Infinity;

  /** Starts a proxy to node `to`, which listens on `port`, and returns the address that node `from` must connect to. */
  async address(from: number, _to: number, port: number): Promise<string> {
    const listener = createServer({ noDelay: true }, (near) => {
      const far = connect({ port, host: '127.0.0.1', noDelay: true });
      for (const [one, other] of [
        [near, far],
        [far, near],
      ]) {
        one.on('error', () => undefined);
        one.on('close', () => other.end().resume()).pipe(other);
      }
      far.on('data', ({ length }) => {
        if (length >= FILE_BYTES && from === this.fetcher && existsSync(this.dir) && (this.left -= length) < 0) {
          far.unpipe(near).pause();
          this.held.add(() => (near.destroyed ? far.destroy() : far.pipe(near)));
        }
      });
    });
    return `127.0.0.1:${await listen(listener, await freePort())}`;
  }

  /**
   * Pauses the transfer after node `id` has received `bytes` more bytes of files. Bytes are counted only while `dir`,
   * the directory that receives the files, exists.
   */
  hold(id: number, dir: string, bytes: number): void {
    this.dir = dir;
    this.fetcher = id;
    this.left = bytes;
  }
  get holds(): boolean {
    return this.held.size > 0;
  }
  release(): void {
    this.left = Infinity;
    this.held.forEach((resume) => resume());
    this.held.clear();
  }
}
