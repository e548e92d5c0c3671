// Measures connectors against wrk, kcat and `kalam import`. See bench/README.md.
//
//   make bench NAME=connectors [ARGS='insert webhook to-kafka from-kafka']
//
// KL_BENCH_SECONDS (1) is the duration of each variant in a round, and scales the number of messages.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Broker } from '../../tests/clients/kafka.js';
import { listen } from '../../tests/it/lib/ports.js';
import { Server, build, cleanEnv, cliBinary, releaseBinary } from '../../tests/it/lib/server.js';
import { compare } from '../lib/compare.js';
import { recordCost } from '../lib/metrics.js';

const run = promisify(execFile);
const seconds = Number(process.env.KL_BENCH_SECONDS ?? 1);
const REQUESTS = Math.ceil(30_000 * seconds),
  MESSAGES = Math.ceil(200_000 * seconds);
const BODY = 'x'.repeat(100);
const row = (id: number) => ({ id: String(id), body: BODY });
const event = (id: number) =>
  JSON.stringify({ type: 'b.t.insert', timestamp: '2026-01-31T10:00:00.500000Z', data: { row: row(id) } });

const server = await Server.start({ binary: releaseBinary }),
  root = server.root();
const receiver = createServer((request, response) => {
  request.resume().on('end', () => request.url === '/hang' || response.end());
});
const url = `http://127.0.0.1:${await listen(receiver)}`;
const hook = (path = '') =>
  `CREATE CONNECTOR b.c FROM TABLE b.t TO WEBHOOK '${url}/${path}' WITH (private = true, concurrency = 8)`;
let broker: Broker | undefined;

/** Replaces the namespace b with one that has the empty table b.t, and runs the statements. */
const reset = (sql = '') =>
  root.all(`DROP NAMESPACE IF EXISTS b CASCADE; CREATE NAMESPACE b;
  CREATE SHARED TABLE b.t (id BIGINT PRIMARY KEY, body TEXT); ${sql}`);

function writeLines(name: string, count: number, line: (i: number) => string): string {
  const path = join(server.dir, name);
  writeFileSync(path, Array.from({ length: count }, (_, i) => `${line(i)}\n`).join(''));
  return path;
}

/** Returns the microseconds that the work takes for each of `count` items. */
async function timeEach(count: number, work: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await work();
  return ((performance.now() - start) * 1000) / count;
}

/** Starts the connector with the statement, and returns its microseconds per message. */
const timeConnector = (sql: string, count: number) =>
  timeEach(count, async () => {
    await root.ok(sql);
    for (let done = 0; done < count;) {
      await sleep(10);
      const [status] = await root.objects('SELECT state, done, last_error FROM system.connectors');
      assert.equal(status!.state, 'running', String(status!.last_error));
      done = Number(status!.done);
    }
  });

async function timeBacklog(create: string, count: number): Promise<number> {
  await reset(`${create}; ALTER CONNECTOR b.c PAUSE`);
  for (let first = 0; first < count; first += 20_000) {
    await root.ok(`INSERT INTO b.t SELECT i, '${BODY}'
      FROM generate_series(${first + 1}, ${Math.min(first + 20_000, count)}) AS g(i)`);
  }
  return timeConnector('ALTER CONNECTOR b.c RESUME', count);
}

async function timeInsert(setup: string): Promise<number> {
  await reset(setup);
  const { stdout } = await run(join(build, 'bench/kl_load'), [
    '--port',
    String(server.port),
    '--mode',
    'sql',
    '--tokens',
    writeLines('tokens', 1, () => root.token),
    '--connections',
    '1',
    '--warmup-ms',
    '200',
    '--duration-ms',
    String(seconds * 1000),
    '--first-id',
    '100000000',
    '--stride',
    '1000000',
    '--sql',
    `INSERT INTO b.t VALUES ({n:12}, '${BODY}')`,
    '--expect',
    '"row_count":1',
  ]);
  return 1e6 / Number(/throughput=([\d.]+)/.exec(stdout)![1]);
}

const parts: Record<string, () => Promise<void>> = {
  insert: () =>
    compare('INSERT with one client: time per statement', {
      'with a topic': () =>
        timeInsert("CREATE TOPIC b.c; ALTER TOPIC b.c ADD SOURCE b.t ON INSERT WITH (payload = 'both')"),
      'with a webhook (target: 1.10)': () => timeInsert(hook()),
      'with a webhook that hangs (target: 1.10)': () => timeInsert(hook('hang')),
    }),

  async webhook() {
    const script = writeLines('post.lua', 1, () => `wrk.method = 'POST'; wrk.body = [[${event(1)}]]`);
    await compare('Webhooks with 8 connections: time per request', {
      async wrk() {
        const { stdout } = await run('wrk', ['-t1', '-c8', `-d${Math.ceil(seconds)}`, '-s', script, url]);
        return 1e6 / Number(/Requests\/sec: +([\d.]+)/.exec(stdout)![1]);
      },
      'connector (target: 2.00)': () => timeBacklog(hook(), REQUESTS),
    });

    await reset(hook());
    const delays = [];
    for (let id = 0; id < 200; id++) {
      const arrived = timeEach(1, () => once(receiver, 'request'));
      await root.ok(`INSERT INTO b.t VALUES (${id}, '${BODY}')`);
      delays.push(await arrived);
      await sleep(5);
    }
    const median = delays.sort((a, b) => a - b)[delays.length / 2]! / 1000;
    recordCost('From sending an INSERT to its webhook: p50, ms', median);
    console.log(`From sending an INSERT to its webhook: p50 ${median.toFixed(2)} ms (target: 5 ms from the commit)`);
  },

  async 'to-kafka'() {
    const kafka = (broker ??= await Broker.start());
    const file = writeLines('events', MESSAGES, (id) => `{"id":"${id}"}|${event(id)}`);
    await kafka.createTopic('out');
    await compare('To Kafka: time per message', {
      kcat: () =>
        timeEach(MESSAGES, () =>
          kafka.kcat([
            '-P',
            '-t',
            'out',
            '-K',
            '|',
            '-X',
            'enable.idempotence=true',
            '-H',
            'kalam-id=msg_0123456789abcdef_0_10000',
            '-l',
            file,
          ]),
        ),
      'connector (target: 2.00)': () =>
        timeBacklog(`CREATE CONNECTOR b.c FROM TABLE b.t TO KAFKA '${kafka.address}' WITH (topic = 'out')`, MESSAGES),
    });
  },

  async 'from-kafka'() {
    const kafka = (broker ??= await Broker.start());
    const file = writeLines('rows.jsonl', MESSAGES, (id) => JSON.stringify(row(id)));
    await kafka.createTopic('in');
    await kafka.kcat(['-P', '-t', 'in', '-l', file]);
    await compare('From Kafka: time per row', {
      async 'kalam import'() {
        await reset();
        return timeEach(MESSAGES, () =>
          run(cliBinary, ['import', file, 'b.t', '--url', server.url, '--token', root.token], {
            env: cleanEnv(server.dir),
          }),
        );
      },
      async 'connector (target: 1.43)'() {
        await reset();
        return timeConnector(
          `CREATE CONNECTOR b.c FROM KAFKA '${kafka.address}' TO TABLE b.t WITH (topic = 'in')`,
          MESSAGES,
        );
      },
    });
  },
};

for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts)) {
  assert.ok(name in parts, `unknown part "${name}": the parts are ${Object.keys(parts).join(', ')}`);
  await parts[name]!();
}
await server.stop();
receiver.closeAllConnections();
