// A low-level WebSocket client that can send arbitrary bytes, including invalid frames. It validates every frame that
// it receives against RFC 6455.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { connect, type Socket as TcpSocket } from 'node:net';
import { assertDescribed } from './described.js';
import { eventually } from './random.js';
import type { Message } from './ws.js';

export const op = { cont: 0, text: 1, binary: 2, close: 8, ping: 9, pong: 10 } as const;

export interface Frame {
  op: number;
  payload: Buffer;
}
export interface FrameOptions {
  fin?: boolean;
  mask?: boolean;
  rsv?: number;
  length?: number; // payload length to put in the header, regardless of the actual length
  lengthBytes?: 0 | 2 | 8; // size of the extended length field; the default is the shortest valid size
}

function shortestLengthBytes(length: number): 0 | 2 | 8 {
  if (length < 126) {
    return 0;
  }
  return length < 65536 ? 2 : 8;
}

export function encode(opcode: number, payload: Buffer | string, options: FrameOptions = {}): Buffer {
  const body = Buffer.from(payload as string);
  const length = options.length ?? body.length;
  const masked = options.mask !== false;
  const more = options.lengthBytes ?? shortestLengthBytes(length);
  const head = Buffer.alloc(2 + more);
  head[0] = (options.fin === false ? 0 : 0x80) | ((options.rsv ?? 0) << 4) | opcode;
  head[1] = (masked ? 0x80 : 0) | { 0: length, 2: 126, 8: 127 }[more];
  if (more === 2) {
    head.writeUInt16BE(length, 2);
  } else if (more === 8) {
    head.writeBigUInt64BE(BigInt(length), 2);
  }
  const key = randomBytes(4);
  return masked ? Buffer.concat([head, key, body.map((b, i) => b ^ key[i & 3])]) : Buffer.concat([head, body]);
}

export function closePayload(code: number, reason: Buffer | string = ''): Buffer {
  const body = Buffer.alloc(2);
  body.writeUInt16BE(code);
  return Buffer.concat([body, Buffer.from(reason as string)]);
}

// Overrides for the headers of a valid handshake. An undefined value omits the header, and an array repeats it.
export type Headers = Record<string, string | string[] | undefined>;
export function upgradeRequest(path: string, headers: Headers = {}, start = `GET ${path} HTTP/1.1`): string {
  const all: Headers = {
    Host: 'x',
    Upgrade: 'websocket',
    Connection: 'Upgrade',
    'Sec-WebSocket-Version': '13',
    'Sec-WebSocket-Key': randomBytes(16).toString('base64'),
    ...headers,
  };
  const lines = Object.entries(all).flatMap(([name, value]) =>
    value === undefined ? [] : [value].flat().map((v) => `${name}: ${v}\r\n`),
  );
  return `${start}\r\n${lines.join('')}\r\n`;
}

export class Raw {
  readonly frames: Frame[] = [];
  ended = false;
  head = ''; // status line and headers of the handshake response
  private buffer = Buffer.alloc(0);
  private constructor(readonly tcp: TcpSocket) {
    tcp.setNoDelay(true);
    tcp.on('data', (d: Buffer) => {
      this.buffer = Buffer.concat([this.buffer, d]);
      this.parse();
    });
    tcp.on('close', () => (this.ended = true));
    tcp.on('error', () => (this.ended = true));
  }

  // Opens a TCP connection without sending anything.
  static connect(port: number): Raw {
    return new Raw(connect(port, '127.0.0.1'));
  }
  // Sends a handshake, followed by `more` in the same write. Returns when the server responds or disconnects.
  static async request(port: number, request: string, more: Buffer = Buffer.alloc(0)): Promise<Raw> {
    const raw = Raw.connect(port);
    raw.write(Buffer.concat([Buffer.from(request, 'latin1'), more]));
    await eventually(() => assert.ok(raw.head !== '' || raw.ended, 'no response to the handshake'));
    return raw;
  }
  static async open(port: number, headers: Headers = {}, path = '/v1/ws'): Promise<Raw> {
    return await Raw.request(port, upgradeRequest(path, headers));
  }
  static async signedIn(port: number, token: string, path = '/v1/ws'): Promise<Raw> {
    const raw = await Raw.open(port, { Authorization: `Bearer ${token}` }, path);
    await raw.message((m) => m.type === 'auth_success');
    return raw;
  }

  get status(): number {
    return Number(/^HTTP\/1\.1 (\d+)/.exec(this.head)?.[1] ?? 0);
  }
  header(name: string): string | undefined {
    return new RegExp(`^${name}: *(.*?) *\r$`, 'im').exec(this.head)?.[1];
  }

  private parse(): void {
    if (this.head === '') {
      const end = this.buffer.indexOf('\r\n\r\n');
      if (end < 0) {
        return;
      }
      this.head = this.buffer.toString('latin1', 0, end + 2);
      this.buffer = this.buffer.subarray(end + 4);
    }
    while (this.status === 101 && this.takeFrame()) {
      // Each call in the loop condition parses one frame, until no complete frame remains.
    }
  }
  private takeFrame(): boolean {
    const b = this.buffer;
    const short = b.length < 2 ? 0 : b[1] & 0x7f;
    const extendedBytes = short === 126 ? 2 : 8;
    const at = short < 126 ? 2 : 2 + extendedBytes;
    if (b.length < at) {
      return false;
    }
    let length = short;
    if (short === 126) {
      length = b.readUInt16BE(2);
    } else if (short === 127) {
      length = Number(b.readBigUInt64BE(2));
    }
    assert.equal(b[1] & 0x80, 0, 'the server must not mask frames');
    assert.equal(b[0] & 0xf0, 0x80, 'reserved bits and fragments are not expected');
    assert.ok(Object.values(op).includes((b[0] & 15) as 0), `opcode ${b[0] & 15}`);
    assert.ok(short < 126 || length > (short === 126 ? 125 : 65535), `length ${length} is not minimally encoded`);
    assert.ok(!this.frames.some((f) => f.op === op.close), 'no frame may follow a close frame');
    if (b.length < at + length) {
      return false;
    }
    this.frames.push({ op: b[0] & 15, payload: Buffer.from(b.subarray(at, at + length)) });
    this.buffer = b.subarray(at + length);
    return true;
  }

  write(bytes: Buffer): void {
    this.tcp.write(bytes);
  }
  send(opcode: number, payload: Buffer | string, options: FrameOptions = {}): void {
    this.write(encode(opcode, payload, options));
  }
  json(message: unknown): void {
    this.send(op.text, JSON.stringify(message));
  }
  messages(): Message[] {
    const messages = this.frames
      .filter((f) => f.op === op.text)
      .map((f) => JSON.parse(f.payload.toString()) as Message);
    messages.forEach((m) => assertDescribed(m, 'ServerMessage'));
    return messages;
  }
  async message(match: (m: Message) => boolean): Promise<Message> {
    return await eventually(() => {
      const found = this.messages().find(match);
      assert.ok(found, `no message matches ${match}; received ${JSON.stringify(this.messages())}`);
      return found;
    });
  }
  async frame(opcode: number): Promise<Frame> {
    return await eventually(() => {
      const found = this.frames.find((f) => f.op === opcode);
      assert.ok(
        found,
        `no frame with opcode ${opcode}; received ` +
          JSON.stringify(this.frames.map((f) => [f.op, f.payload.toString().slice(0, 100)])),
      );
      return found;
    });
  }
  // Waits for the server's close frame, and returns its code (1005 if it has none) and reason.
  async closeFrame(): Promise<{ code: number; reason: string }> {
    const { payload } = await this.frame(op.close);
    return { code: payload.length >= 2 ? payload.readUInt16BE(0) : 1005, reason: payload.subarray(2).toString() };
  }
  // Asserts that the server sends a close frame with one of `codes`, and disconnects after the client's close frame.
  // Returns the close reason.
  async closes(codes: number[]): Promise<string> {
    const { code, reason } = await this.closeFrame();
    assert.ok(codes.includes(code), `close code ${code} (${reason}), expected ${codes}`);
    this.send(op.close, closePayload(code));
    await eventually(() => assert.ok(this.ended, 'the connection is still open'));
    return reason;
  }
  // Sends a ping and waits for its pong. This shows that the server has processed all earlier frames and that the
  // connection is still usable.
  async ping(): Promise<void> {
    const mark = randomBytes(8).toString('hex');
    this.send(op.ping, mark);
    await eventually(() =>
      assert.ok(
        this.frames.some((f) => f.op === op.pong && f.payload.toString() === mark),
        'no pong',
      ),
    );
  }
  end(): void {
    this.tcp.destroy();
  }
}
