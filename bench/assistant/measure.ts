// measure.ts SIDE OPTIONS FILE: measures one side, checks its pages, and writes the result to FILE.
// features/assistant.ts runs it in new namespaces.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { AssistantOptions, AssistantRun } from '../../scripts/docs/benchmark_assistant.js';
import { cpuMsOf, memoryMb, startProcess } from '../peers/processes.js';
import { type Exchange, Page } from './page.js';
import { createUsers, fail, forEachConcurrently, HISTORY, REPLY_MS, type Side } from './workload.js';

/** One of this many replies is interrupted. */
const INTERRUPT_EVERY = 50;
/** The cost of an exchange depends on the rate, so the sides are comparable only if both sustain it. */
const RATE_TOLERANCE = 0.15;
/** The memory is an average, because that of the gateway varies with its garbage collection. */
const MEMORY_SAMPLES = 10;

const [sideName, optionsJson, file] = process.argv.slice(2);
const options: AssistantOptions = JSON.parse(optionsJson);
const durationMs = options.seconds * 1000;
process.on('SIGINT', () => process.exit(130)); // The first process of a namespace has no default action.

const users = createUsers(options.users);
const side: Side = await (await import(`./${sideName}.js`)).start(users);
const worker = [process.execPath, '--import=tsx', 'bench/assistant/worker.ts', sideName, side.address];
startProcess(worker, process.cwd(), { TMPDIR: tmpdir() });

const sleepUntil = (time: number) => sleep(Math.max(0, time - performance.now()));
const ofEachServer = <T>(read: (server: Side['servers'][string]) => T) =>
  Object.fromEntries(Object.entries(side.servers).map(([name, server]) => [name, read(server)]));

/** Returns the CPU time in milliseconds during `work`: by process name, and of all servers. */
async function measureCpu(work: () => Promise<unknown>) {
  const servers = Object.values(side.servers).map(({ processName }) => processName);
  const names = [...servers, 'worker'];
  const working = Promise.resolve().then(work); // starts after the first samples
  const times = await Promise.all(names.map((name) => cpuMsOf(() => working, name)));
  const byName = Object.fromEntries(names.map((name, i) => [name, times[i]]));
  return { byName, servers: servers.reduce((sum, name) => sum + byName[name], 0) };
}

// The first exchange also waits for the worker.
const first = await Page.open(side, users[0]);
await first.exchange();
const pages = [first];
const opening = await measureCpu(() =>
  forEachConcurrently(users.slice(1), async (user) => pages.push(await Page.open(side, user))),
);

// The users take turns at a steady rate, regardless of how fast the replies are.
const waiting = [...pages];
const completed: Exchange[] = [];
let isSending = true;
async function sendPrompts(): Promise<void> {
  const started: Promise<unknown>[] = [];
  const start = performance.now();
  for (let n = 0; isSending; n++) {
    const page = waiting.shift() ?? fail(new Error('all users are waiting for a reply: the rate is too high'));
    const interrupt = n % INTERRUPT_EVERY === 0;
    const onCompleted = (exchange: Exchange) => {
      completed.push(exchange);
      waiting.push(page);
    };
    started.push(page.exchange({ interrupt }).then(onCompleted, fail));
    await sleepUntil(start + ((n + 1) * 1000) / options.rate);
  }
  await Promise.all(started);
}

// The measurement begins and ends under the same load, after the gateway's compiler has warmed up.
const sending = sendPrompts();
await sleep(REPLY_MS + durationMs / 2);
const skipped = completed.length;
const receivedBefore = Page.received;
const memory = ofEachServer(() => 0);
const busyStart = performance.now();
const busy = await measureCpu(async () => {
  for (let sample = 1; sample <= MEMORY_SAMPLES; sample++) {
    await sleepUntil(busyStart + (sample * durationMs) / MEMORY_SAMPLES);
    for (const name in memory) memory[name] += memoryMb(side.servers[name].processName) / MEMORY_SAMPLES;
  }
});
const exchanges = Page.received - receivedBefore;
const measured = completed.slice(skipped);
isSending = false;
await sending;
const rate = exchanges / options.seconds;
assert.ok(
  Math.abs(rate / options.rate - 1) <= RATE_TOLERANCE,
  `the pages received ${rate.toFixed(1)} replies per second instead of ${options.rate}: lower --rate`,
);
assert.ok(Object.values(memory).every(Boolean), 'the processes of a server were not found');

await pages[0].exchange({ meanwhile: (prompt) => side.checkIsolation(pages[1].user, pages[0].user, prompt) });

// A new page loads the conversation from the database.
await forEachConcurrently(
  pages.filter(({ user }) => user.messages.length > HISTORY),
  async (page) => {
    page.close();
    (await Page.open(side, page.user)).close();
  },
);

const firstTokenMs = measured.map((exchange) => exchange.firstTokenMs).sort((a, b) => a - b);
const run: AssistantRun = {
  versions: ofEachServer(({ version }) => version),
  exchanges: Math.round(exchanges),
  resumed: completed.filter(({ wasResumed }) => wasResumed).length,
  cpu_ms: ofEachServer(({ processName }) => busy.byName[processName] / exchanges),
  memory_mb: memory,
  worker_cpu_ms: busy.byName.worker / exchanges,
  open_cpu_ms: opening.servers / (users.length - 1),
  first_token_p50_ms: firstTokenMs[Math.floor(measured.length * 0.5)],
  first_token_p99_ms: firstTokenMs[Math.floor(measured.length * 0.99)],
};
assert.ok(run.resumed > 0, 'no reply was resumed');
writeFileSync(file, JSON.stringify(run));
process.exit();
