// A proxy that limits the rate at which the server's data reaches a client, so that the server sees a slow reader.
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { Client } from './http.js';
import { listen } from './ports.js';

const tick_ms = 50;

export class Throttle {
  passed = 0; // number of bytes forwarded from the server at the limited rate
  private readonly lines = new Set<Socket>();
  private constructor(
    private readonly listener: Server,
    // rate limit; setting it to Infinity removes the limit permanently for open connections
    public bytesPerSecond: number,
    // if not 0, the proxy reads this much at once, and then nothing until it has forwarded all of it
    private readonly bufferBytes: number,
  ) {}

  static async start(server: Client, bytesPerSecond: number, bufferBytes = 0): Promise<Throttle> {
    const listener = createServer();
    const throttle = new Throttle(listener, bytesPerSecond, bufferBytes);
    listener.on('connection', (near) =>
      throttle.join(near, connect({ port: Number(new URL(server.url).port), host: '127.0.0.1' })),
    );
    await listen(listener);
    return throttle;
  }
  // Returns a client for the same user that connects through this proxy.
  client(of: Client): Client {
    return new Client(
      () => `http://127.0.0.1:${(this.listener.address() as AddressInfo).port}`,
      () => of.token,
      of.user,
    );
  }
  private join(near: Socket, far: Socket): void {
    let credit = 0;
    const source = this.bufferBytes > 0 ? far.pipe(new PassThrough({ writableHighWaterMark: this.bufferBytes })) : far;
    const timer = setInterval(() => {
      if (this.bytesPerSecond === Infinity) {
        clearInterval(timer);
        source.pipe(near);
        return;
      }
      credit = Math.min(credit + (this.bytesPerSecond * tick_ms) / 1000, Math.max(this.bytesPerSecond, 1));
      const most = Math.floor(Math.min(credit, source.readableLength));
      const chunk = most > 0 ? (source.read(most) as Buffer | null) : source.read(0);
      if (chunk) {
        credit -= chunk.length;
        this.passed += chunk.length;
        near.write(chunk);
      }
    }, tick_ms);
    near.pipe(far);
    for (const [one, other] of [
      [near, far],
      [far, near],
    ]) {
      this.lines.add(one);
      one.on('error', () => undefined);
      one.on('close', () => {
        clearInterval(timer);
        this.lines.delete(one);
        other.destroy();
      });
    }
  }
  stop(): void {
    this.lines.forEach((line) => line.destroy());
    this.listener.close();
  }
}
