// The WebSocket of Node 18 and 20, which have none built in. The build bundles `ws` into this module, so that the package
// has no dependencies. Browser bundles get no_socket.ts instead.
import { WebSocket } from 'ws';

export class NodeSocket extends WebSocket {
  constructor(url: string) {
    super(url, { maxPayload: 0, perMessageDeflate: false }); // The server limits and compresses its messages itself.
  }

  /** Does not wait for the server's close frame, because a silent server would keep the process alive. */
  override close(code?: number, reason?: string | Buffer): void {
    super.close(code, reason);
    this.terminate();
  }
}
