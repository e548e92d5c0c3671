// Measures the time from the first byte of a request to the last byte of its response. Requests are built in advance
// and responses are not parsed, so the client's overhead is small and the same for both servers.
import { once } from 'node:events';
import { createConnection, type Socket } from 'node:net';
import { asText, withLiterals, type Statement } from '../../tests/it/lib/app/draw.js';
import { bind, close, describe, execute, message, parse, query, sync, type Wire } from '../../tests/it/lib/wire.js';

/** The modes in which a statement can be sent. A statement over HTTP is compared with a prepared one on PostgreSQL. */
export const sendModes = ['prepared', 'unnamed', 'literals', 'transaction', 'http'] as const;
export type SendMode = (typeof sendModes)[number];

/** Runs a statement once, and returns the elapsed milliseconds. */
export type Run = () => Promise<number>;

const [IDLE, FAILED] = ['I', 'E'].map((state) => message('Z', Buffer.from(state)));
export const median = (values: number[]) => values.toSorted((a, b) => a - b)[values.length >> 1];
export const geometricMean = (values: number[]) =>
  Math.exp(values.reduce((sum, v) => sum + Math.log(v), 0) / values.length);

function exchange(socket: Socket, request: Buffer, isLast: (chunk: Buffer) => boolean): Promise<number> {
  return new Promise((done, fail) => {
    const closed = () => fail(new Error('the server has closed the connection'));
    const onData = (chunk: Buffer) => {
      const now = performance.now();
      if (isLast(chunk)) {
        socket.off('data', onData).off('close', closed);
        const failed = chunk.includes('SERROR\0') || /^HTTP\/1.1 [^2]/.test(chunk.toString('latin1', 0, 10));
        failed ? fail(new Error(`${chunk.toString()}\nfor ${request.toString()}`)) : done(now - start);
      }
    };
    socket.on('data', onData).on('close', closed);
    const start = performance.now();
    socket.write(request);
  });
}

/** Times statements on a dedicated PostgreSQL protocol connection. It holds one prepared statement at a time. */
export class WireTimer {
  constructor(private readonly wire: Wire) {
    wire.socket.removeAllListeners('data');
  }
  private send(...messages: Buffer[]): Run {
    const request = Buffer.concat(messages);
    return () => {
      let tail: Buffer = Buffer.alloc(0);
      return exchange(this.wire.socket, request, (chunk) => {
        tail = (chunk.length >= 6 ? chunk : Buffer.concat([tail, chunk])).subarray(-6);
        return tail.equals(IDLE) || tail.equals(FAILED);
      });
    };
  }
  async prepare(s: Statement, manner: SendMode): Promise<Run> {
    const values = s.values.map(asText);
    if (manner === 'literals') {
      return this.send(query(withLiterals(s)));
    }
    if (manner === 'unnamed') {
      return this.send(parse(s.sql), bind(values), describe('P'), execute(), sync);
    }
    await this.send(close('S', 's'), parse(s.sql, 's'), sync)();
    const run = [bind(values, 's'), execute()];
    const word = (sql: string) => [parse(sql), bind(), execute()];
    return this.send(...(manner === 'transaction' ? [...word('BEGIN'), ...run, ...word('COMMIT')] : run), sync);
  }
}

export class HttpTimer {
  private constructor(
    readonly socket: Socket,
    private readonly token: string,
    private readonly namespace: string,
  ) {}
  static async connect(port: number, token: string, namespace: string): Promise<HttpTimer> {
    const socket = createConnection({ port, host: '127.0.0.1', noDelay: true });
    await once(socket, 'connect');
    return new HttpTimer(socket, token, namespace);
  }
  prepare(s: Statement): Run {
    const body = JSON.stringify({ sql: s.sql, params: s.values, namespace_id: this.namespace });
    const request = Buffer.from(
      `POST /v1/api/sql HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n` +
        `Authorization: Bearer ${this.token}\r\nContent-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`,
    );
    return () => {
      let left: number | undefined; // bytes remaining in the response; NaN if it is chunked
      return exchange(this.socket, request, (chunk) => {
        if (left === undefined) {
          const head = chunk.toString('latin1', 0, chunk.indexOf('\r\n\r\n') + 4);
          left = head.length + Number(/^content-length: (\d+)/im.exec(head)?.[1]);
        }
        left -= chunk.length;
        return left <= 0 || (Number.isNaN(left) && chunk.subarray(-5).toString() === '0\r\n\r\n');
      });
    };
  }
}

/**
 * Runs the statements in alternation, and returns the median time of each. Stops after `maxTurns` turns or when
 * `budgetMs` has elapsed, but runs at least 3 turns. The first third of the turns is a warmup and is discarded.
 */
export async function medians(runs: Run[], budgetMs: number, maxTurns = 45): Promise<number[]> {
  const times = runs.map((): number[] => []);
  const end = performance.now() + budgetMs;
  for (let turn = 0; turn < 3 || (turn < maxTurns && performance.now() < end); turn++) {
    for (const [i, run] of runs.entries()) {
      times[i].push(await run());
    }
  }
  return times.map((all) => median(all.slice(Math.floor(all.length / 3))));
}
