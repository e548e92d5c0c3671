// Proxies between the servers of a cluster that can hold up the files which one of them fetches, and nothing else.
import { existsSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { freePort, listen } from './ports.js';

const FILE_BYTES = 8192; // at once. Once a server fetches files it gets no entries, and all else is shorter

export class Gate {
  private readonly held = new Set<() => void>();
  private fetcher = 0;
  private folder = '';
  private left = Infinity;

  /** Where server `from` reaches server `to`, which listens at `port`. */
  async address(from: number, to: number, port: number): Promise<string> {
    const listener = createServer({ noDelay: true }, (near) => {
      const far = connect({ port, host: '127.0.0.1', noDelay: true });
      for (const [one, other] of [[near, far], [far, near]]) {
        one.on('error', () => undefined);
        one.on('close', () => other.end().resume()).pipe(other);
      }
      far.on('data', ({ length }) => {
        if (length >= FILE_BYTES && from === this.fetcher && existsSync(this.folder) && (this.left -= length) < 0) {
          far.unpipe(near).pause();
          this.held.add(() => (near.destroyed ? far.destroy() : far.pipe(near)));
        }
      });
    });
    return `127.0.0.1:${await listen(listener, await freePort())}`;
  }

  /** Server `id` gets so many more bytes of files, which it fetches into `folder`. */
  hold(id: number, folder: string, bytes: number): void {
    this.folder = folder;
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
