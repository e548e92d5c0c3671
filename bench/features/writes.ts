// Measures what limits the writes to SHARED tables on many cores and across a network.
//
//   make bench NAME=writes [ARGS='trigger transaction subscribers network']
//
// The first three parts report each thread's CPU time. They take the medians of KL_BENCH_ROUNDS (3) rounds of
// KL_BENCH_SECONDS (3).
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { chatWithAssistant } from '../../tests/it/lib/chat_schema.js';
import { eventually } from '../../tests/it/lib/random.js';
import { cpuNs, type Server } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { startKalamDB, WORKLOADS } from '../lib/applications.js';
import { median } from '../lib/compare.js';
import { recordCost, recordRate } from '../lib/metrics.js';
import { type Load, pgbench } from '../lib/pgbench.js';
import { measureRoundTrips } from '../lib/round_trips.js';

const rounds = Number(process.env.KL_BENCH_ROUNDS ?? 3);
const seconds = Number(process.env.KL_BENCH_SECONDS ?? 3);
const ROOMS = 8;
const MEMBERS = 8;
const BODY = 'x'.repeat(100);
const chat = WORKLOADS['chat-shared'];

type Target = Awaited<ReturnType<typeof startKalamDB>>;
/** Runs a workload, and returns its writes per second. */
type Run = (load: Load) => Promise<number>;

function insertInto({ server }: Target, rooms: number, target: string): Run {
  const script = join(server.dir, 'insert.sql');
  writeFileSync(script, `\\set room random(0, ${rooms - 1})\nINSERT INTO ${target} VALUES (:room, 'u0', '${BODY}');\n`);
  return (load) => pgbench(server.port, `--file=${script}`, load);
}

async function withSubscribers(target: Target): Promise<Run> {
  const root = target.server.root();
  await root.all(chatWithAssistant);
  let delivered = 0;
  for (let i = 0; i < ROOMS * MEMBERS; i++) {
    const socket = await Socket.open(await target.server.createUser(`u${i}`), { path: '/v1/ws' });
    await root.ok('INSERT INTO team.members VALUES ($1, $2)', [i % ROOMS, `u${i}`]);
    socket.subscribe('s', `SELECT * FROM team.messages WHERE room = ${i % ROOMS}`);
    await socket.sync();
    // Parsing the events would take more CPU time than the server needs.
    socket.ws.removeAllListeners('message').on('message', (data: Buffer) => {
      for (let at = 0; (at = data.indexOf('"body"', at + 1)) > 0;) delivered++;
    });
  }
  const insert = insertInto(target, ROOMS, 'team.messages (room, sender, body)');
  return async (load) => {
    const before = delivered;
    const rate = await insert(load);
    await eventually(() => assert.equal(delivered - before, load.clients * load.transactions! * MEMBERS));
    return rate;
  };
}

/** Returns the CPU time of each thread in microseconds. Threads with the same name are added up. */
function threadTimes(server: Server): Record<string, number> {
  const times: Record<string, number> = {};
  for (const thread of server.threads('')) {
    const name = readFileSync(`${thread}/comm`, 'utf8').trim();
    times[name] = (times[name] ?? 0) + cpuNs([thread]) / 1000;
  }
  return times;
}

/** Returns the rate, and the CPU time per write of each thread and in total. */
async function sample(server: Server, run: Run, load: Load) {
  const before = threadTimes(server);
  const rate = await run(load);
  const threads = threadTimes(server);
  for (const name in threads) {
    threads[name] = (threads[name] - (before[name] ?? 0)) / (load.clients * load.transactions!);
  }
  return { rate, threads, total: Object.values(threads).reduce((a, b) => a + b) };
}
type Sample = Awaited<ReturnType<typeof sample>>;

function report(label: string, samples: Sample[]): void {
  const of = (value: (s: Sample) => number) => median(samples.map(value));
  const total = of((s) => s.total);
  const shares = Object.keys(samples[0].threads)
    .map((name) => ({ name, us: of((s) => s.threads[name] ?? 0) }))
    .filter(({ us }) => us >= total / 100)
    .sort((a, b) => b.us - a.us)
    .map(({ name, us }) => `${name} ${us.toFixed(1)} us (${((100 * us) / total).toFixed(0)}%)`);
  console.log(`  ${label}: ${of((s) => s.rate).toFixed(0)} per second, ${total.toFixed(1)} us of CPU time each`);
  console.log(`    ${shares.join(', ')}`);
}

async function measureThreads(title: string, prepare: (target: Target) => Run | Promise<Run>): Promise<void> {
  const config = { 'execution.writers': 4, 'server.workers': 4 };
  const target = await startKalamDB({ ...chat, config });
  const run = await prepare(target);
  console.log(title);
  for (const clients of [64, 1]) {
    const rate = await run({ clients, seconds, transactions: clients > 1 ? 50 : 500 });
    const load = { clients, seconds, transactions: Math.ceil((rate * seconds) / clients) };
    const samples: Sample[] = [];
    for (let round = 0; round < rounds; round++) samples.push(await sample(target.server, run, load));
    for (const { rate, total } of samples) {
      recordRate(`${title}, ${clients} client(s): per second`, rate);
      recordCost(`${title}, ${clients} client(s): CPU time, µs`, total);
    }
    report(`${clients} client(s)`, samples);
  }
  target.admin.close();
  await target.server.stop();
}

const parts: Record<string, () => Promise<void>> = {
  trigger: () =>
    measureThreads('INSERT with a trigger', (target) => insertInto(target, 1000, 'messages (room, author, body)')),
  transaction: () => measureThreads('Chat transaction', (target) => (load) => chat.run(target, load)),
  subscribers: () => measureThreads('INSERT with eight subscribers', withSubscribers),
  network: () => measureRoundTrips(seconds),
};
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts)) {
  assert.ok(name in parts, `the parts are ${Object.keys(parts).join(', ')}`);
  await parts[name]();
}
