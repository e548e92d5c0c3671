// Kafka for tests of connectors: kcat as the client, and librdkafka's mock cluster as a broker.
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import type { Client } from './http.js';
import { PATIENCE_MS } from './random.js';
import { soon, untilConnector } from './webhooks.js';

export interface Message {
  partition: number;
  key: string | null;
  payload: string;
  headers: string[];
}

export class Kafka {
  address = '';

  async kcat(args: string[], input = ''): Promise<string> {
    const run = promisify(execFile)('kcat', ['-b', this.address, ...args], {
      maxBuffer: 1 << 28,
      timeout: PATIENCE_MS,
    });
    run.child.stdin!.end(input || undefined);
    return (await run).stdout;
  }

  /** Sends objects as JSON, and strings of the form `key|value`, in which an empty value is NULL. */
  async produce(topic: string, messages: (object | string)[], ...options: string[]): Promise<void> {
    const lines = messages.map((message, i) =>
      typeof message === 'string' ? message : `${i}|${JSON.stringify(message)}`,
    );
    await this.kcat(['-P', '-t', topic, '-K', '|', '-Z', ...options], `${lines.join('\n')}\n`);
  }

  async consume(topic: string): Promise<Message[]> {
    const lines = await this.kcat(['-C', '-t', topic, '-e', '-J', '-X', 'fetch.wait.max.ms=10']);
    return lines
      .split('\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line));
  }
}

/** Returns true if the server's and the mock broker's librdkafka has topic ids, as Debian 13's does, but not 12's. */
export function hasTopicIds(): boolean {
  const library = process.env.KALAMDB_KAFKA_LIBRARY || 'librdkafka.so.1';
  const program = 'import ctypes, sys; print(hasattr(ctypes.CDLL(sys.argv[1]), "rd_kafka_TopicDescription_topic_id"))';
  return execFileSync('python3', ['-c', program, library], { encoding: 'utf8' }).trim() === 'True';
}

export const API = { PRODUCE: 0, FETCH: 1, LIST_OFFSETS: 2 };
export const ERROR = {
  OFFSET_OUT_OF_RANGE: 1,
  NOT_LEADER: 6,
  MESSAGE_TOO_LARGE: 10,
  TOPIC_AUTHORIZATION_FAILED: 29,
  INVALID_RECORD: 87,
};

/** Yields the requests or responses of a connection, each with its length. */
async function* framesOf(socket: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let rest = Buffer.alloc(0);
  for await (const chunk of socket) {
    rest = Buffer.concat([rest, chunk]);
    while (rest.length >= 4 && rest.length >= 4 + rest.readInt32BE()) {
      const end = 4 + rest.readInt32BE();
      yield rest.subarray(0, end);
      rest = rest.subarray(end);
    }
  }
}

/** Returns for each record of a Produce request whether it has a key. The request has one uncompressed batch. */
function findKeys(request: Buffer): boolean[] {
  // The batch has format 2, and only up to three bytes of empty tags follow it.
  let at = request.findIndex(
    (_, i) => request[i + 16] === 2 && [0, 3].includes(request.length - i - 12 - request.readInt32BE(i + 8)),
  );
  const count = request.readInt32BE(at + 57);
  at += 61;
  function varint(): number {
    let value = 0;
    for (let shift = 0, more = true; more; shift += 7) {
      more = request[at]! >= 128;
      value |= (request[at++]! & 127) << shift;
    }
    return (value >> 1) ^ -(value & 1);
  }
  return Array.from({ length: count }, () => {
    const end = varint() + at;
    const [, , , keyLength] = [at++, varint(), varint(), varint()];
    at = end;
    return keyLength >= 0;
  });
}

export class MockKafka extends Kafka {
  private child = spawn('python3', [join(import.meta.dirname, 'kafka_mock.py')], { stdio: ['pipe', 'pipe', 'ignore'] });
  private lines = createInterface(this.child.stdout)[Symbol.asyncIterator]();

  static async start(): Promise<MockKafka> {
    const kafka = new MockKafka();
    kafka.address = (await kafka.lines.next()).value!;
    assert.ok(kafka.address, 'the mock broker did not start');
    return kafka;
  }

  /** Calls rd_kafka_mock_NAME. */
  async call(name: string, ...args: (string | number)[]): Promise<void> {
    this.child.stdin.write(`${JSON.stringify([name, ...args])}\n`);
    await this.lines.next();
  }

  /**
   * Starts a proxy through which all topics appear compacted, because librdkafka's mock validates no records. Like
   * Kafka's LogValidator, it rejects a whole batch if one record has no key.
   */
  async compacted(t: { after(cleanup: () => unknown): void }) {
    const port = Number(this.address.split(':')[1]);
    const encode = (n: number) => Buffer.from([...Buffer.from('127.0.0.1'), 0, 0, n >> 8, n & 255]);
    const batchSizes: number[] = [];
    const proxy = createServer(async (client) => {
      const broker = connect(port, '127.0.0.1');
      for (const socket of [client, broker]) socket.on('error', () => undefined);
      const responses = framesOf(broker);
      try {
        for await (const request of framesOf(client)) {
          const keys = request.readInt16BE(4) === API.PRODUCE ? findKeys(request) : [];
          if (keys.length > 0) batchSizes.push(keys.length);
          if (keys.includes(false)) await this.call('push_request_errors', API.PRODUCE, 1, ERROR.INVALID_RECORD);
          broker.write(request);
          const response: Buffer = (await responses.next()).value;
          const advertised = response.indexOf(encode(port));
          if (advertised >= 0) encode(ownPort).copy(response, advertised);
          client.write(response);
        }
      } catch {
        client.destroy(); // One side has closed its connection.
      }
      broker.destroy();
    });
    t.after(() => proxy.close());
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const ownPort = (proxy.address() as AddressInfo).port;
    return { address: `127.0.0.1:${ownPort}`, batchSizes };
  }

  stop(): void {
    this.child.stdin.end();
  }
}

/**
 * Reads the topic `once` into a table without a key, where a repeated message would be a second row. Each disruption
 * happens while a part of the messages is being applied. Some messages violate a constraint, and become dead letters.
 */
export async function assertExactlyOnce(
  kafka: Kafka,
  root: () => Client,
  count: number,
  disruptions: (() => Promise<unknown>)[],
): Promise<void> {
  await root().all(`CREATE NAMESPACE once; CREATE TOPIC once.dead;
    CREATE SHARED TABLE once.t (n INT CHECK (n % 100 <> 99));
    CREATE CONNECTOR once.c FROM KAFKA '${kafka.address}' TO TABLE once.t
      WITH (topic = 'once', dead_letter = 'once.dead')`);
  let total = 0;
  for (const disrupt of disruptions) {
    const first = total;
    const sent = kafka.produce(
      'once',
      Array.from({ length: count }, () => ({ n: total++ })),
    );
    await soon(async () => assert.ok(Number(await root().value('SELECT max(n) FROM once.t')) > first));
    await Promise.all([sent, disrupt()]);
  }
  await kafka.produce(
    'once',
    Array.from({ length: 100 }, () => ({ n: total++ })),
  );
  const rejected = total / 100,
    done = total - rejected;
  await untilConnector(root(), 'once.c', { state: 'running', done, given_up: rejected, lag: 0 });
  const [counts] = await root().rows('SELECT count(*), count(DISTINCT n) FROM once.t');
  assert.deepEqual(counts!.map(Number), [done, done]);
  assert.equal((await root().rows('CONSUME FROM once.dead FROM EARLIEST LIMIT 1000')).length, rejected);
}
