// A WebSocket client over node:http for Node 18 and 20, which have none built in. It implements only the part of the
// browser interface that wire.ts uses.
import { createHash, randomBytes } from 'node:crypto';
import { request as http } from 'node:http';
import { request as https } from 'node:https';
import type { Socket } from 'node:net';

const TEXT = 1,
  BINARY = 2,
  CLOSE = 8,
  PING = 9,
  PONG = 10;

/** The size of a frame's extended length field in bytes, by the value of its 7-bit length field. */
const EXTENDED_LENGTH_BYTES: Record<number, number> = { 126: 2, 127: 8 };

/** Returns the payload length of a frame. The frame's header must be complete. */
function payloadLength(frame: Buffer): number {
  const short = frame[1]! & 127;
  if (short < 126) {
    return short;
  }
  return short === 126 ? frame.readUInt16BE(2) : Number(frame.readBigUInt64BE(2));
}

export class NodeSocket {
  onopen?: () => void;
  onmessage?: (event: { data: string | ArrayBuffer }) => void;
  onclose?: (event: { code: number; reason: string }) => void;
  binaryType = 'arraybuffer';
  private stream?: Socket;
  private unread: Buffer[] = [];
  private size = 0; // total number of bytes in `unread`
  private wanted = 2; // number of buffered bytes needed before parsing can continue
  private parts: Buffer[] = [];
  private kind = TEXT;
  private ended = false;
  private readonly request;

  constructor(url: string) {
    const key = randomBytes(16).toString('base64');
    const accept = createHash('sha1').update(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest('base64');
    const headers = {
      connection: 'Upgrade',
      upgrade: 'websocket',
      'sec-websocket-version': '13',
      'sec-websocket-key': key,
    };
    this.request = (url.startsWith('wss:') ? https : http)(url.replace(/^ws/, 'http'), { headers });
    this.request.on('error', (error) => this.end(1006, error.message));
    this.request.on('response', (r) => this.end(1006, `unexpected status ${r.statusCode}`));
    this.request.on('upgrade', (response, stream: Socket, head) => {
      if (response.headers['sec-websocket-accept'] !== accept) {
        return this.end(1006, 'invalid WebSocket handshake response');
      }
      this.stream = stream;
      stream.on('data', (chunk: Buffer) => this.read(chunk));
      stream.on('error', (error) => this.end(1006, error.message));
      stream.on('close', () => this.end(1006, 'connection closed'));
      stream.on('end', () => this.end(1006, 'connection closed'));
      this.onopen?.();
      this.read(head);
    });
    this.request.end();
  }

  send(text: string): void {
    this.frame(TEXT, Buffer.from(text));
  }

  close(code = 1000): void {
    if (this.stream) {
      this.frame(CLOSE, Buffer.from([code >> 8, code & 255]));
    }
    this.end(code, '');
  }

  private end(code: number, reason: string): void {
    if (!this.ended) {
      this.ended = true;
      if (this.stream) {
        this.stream.destroySoon(); // closes the socket once the buffered data has been written
      } else {
        this.request.destroy();
      }
      queueMicrotask(() => this.onclose?.({ code, reason }));
    }
  }

  private frame(kind: number, body: Buffer): void {
    const mask = randomBytes(4);
    const size = body.length;
    const marker = size < 65536 ? 126 : 127;
    const short = size < 126 ? size : marker;
    const head = Buffer.alloc(2 + (EXTENDED_LENGTH_BYTES[short] ?? 0));
    head[0] = 128 | kind;
    head[1] = 128 | short;
    if (short === 126) {
      head.writeUInt16BE(size, 2);
    } else if (short === 127) {
      head.writeBigUInt64BE(BigInt(size), 2);
    }
    this.stream?.write(Buffer.concat([head, mask, body.map((byte, i) => byte ^ mask[i & 3]!)]));
  }

  // Buffers the received bytes, and processes each frame once it is complete.
  private read(chunk: Buffer): void {
    this.unread.push(chunk);
    this.size += chunk.length;
    while (!this.ended && this.size >= this.wanted) {
      const b = this.unread.length === 1 ? this.unread[0]! : Buffer.concat(this.unread);
      this.unread = [b];
      const start = 2 + (EXTENDED_LENGTH_BYTES[b[1]! & 127] ?? 0);
      this.wanted = start;
      if (b.length >= start) {
        this.wanted += payloadLength(b);
      }
      if (b.length >= this.wanted && b.length >= start) {
        const end = this.wanted;
        this.unread = [b.subarray(end)];
        this.size -= end;
        this.wanted = 2;
        this.onFrame(b[0]! & 15, b[0]! > 127, b.subarray(start, end));
      }
    }
  }

  private onFrame(kind: number, last: boolean, body: Buffer): void {
    if (kind === PING) {
      this.frame(PONG, body);
    } else if (kind === CLOSE) {
      this.frame(CLOSE, body);
      this.end(body.length > 1 ? body.readUInt16BE(0) : 1005, body.toString('utf8', 2));
    } else if (kind < CLOSE) {
      this.kind = kind || this.kind;
      this.parts.push(body);
      if (last) {
        const whole = Buffer.concat(this.parts);
        this.parts = [];
        const data = this.kind === BINARY ? new Uint8Array(whole).buffer : whole.toString();
        this.onmessage?.({ data });
      }
    }
  }
}
