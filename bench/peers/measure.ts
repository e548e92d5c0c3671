// measure.ts VARIANT USERS SECONDS FILE: measures one variant, checks its pages, and writes the result to FILE.
// features/peers.ts runs it in new namespaces.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { type PeerRun, type Phase, SINGLE_RATE, type Variant } from '../../scripts/docs/benchmark_peers.js';
import { startKalamDb } from './kalamdb.js';
import { startPocketBase } from './pocketbase.js';
import { cpuMsOf, memoryMb } from './processes.js';
import { BODY, createData, type Member, type Message, OUTSIDER, PAGE_ROWS, type Send } from './workload.js';
import { startZero } from './zero.js';

interface Page extends Member {
  rows: readonly Message[];
  onChange?: () => void;
  send: Send;
}

const variant = process.argv[2] as Variant;
const [users, seconds] = process.argv.slice(3, 5).map(Number);
assert.deepEqual(Object.keys(networkInterfaces()), ['lo']);
process.on('SIGINT', () => process.exit(130)); // The first process of a namespace has no default action.
setTimeout(() => assert.fail(`${variant} timed out, or lost a message`), (300 + 5 * seconds) * 1000);

const data = createData(users);
const product = await {
  kalamdb: () => startKalamDb(data, 'query'),
  'kalamdb-filter': () => startKalamDb(data, 'filter'),
  pocketbase: () => startPocketBase(data, 'rule'),
  'pocketbase-publisher': () => startPocketBase(data, 'publisher'),
  zero: () => startZero(data),
}[variant]();
const members = data.members.filter((member) => member !== OUTSIDER);
const rooms = [...new Set(members.map(({ room }) => room))];
const pages: Page[] = [];
const errors: unknown[] = [];

async function openPage(member: Member): Promise<Page> {
  const page: Omit<Page, 'send'> = { ...member, rows: [] };
  const send = await product.open(member, {
    show(rows) {
      assert.ok(member.user !== OUTSIDER.user || rows.length === 0, 'an outsider has read a message');
      page.rows = rows;
      page.onChange?.();
    },
    fail: (error) => errors.push(error),
  });
  return Object.assign(page, { send });
}

/** Sends a message. Returns the milliseconds until the server has confirmed it and all pages of the room show it. */
async function deliver(room: string): Promise<number> {
  const viewers = pages.filter((page) => page.room === room);
  const sender = viewers[Math.floor(Math.random() * viewers.length)];
  const n = data.messages.length;
  data.messages.push({ n, room, sender: sender.user, body: BODY });
  const shown = viewers.map(
    (page) =>
      new Promise<void>((done) => {
        page.onChange = () => page.rows[0]?.n === n && done();
      }),
  );
  const start = performance.now();
  await Promise.all([sender.send(n), ...shown]);
  return performance.now() - start;
}

function checkPages(): void {
  for (const page of pages) {
    const expected = data.messages.filter(({ room }) => room === page.room).slice(-PAGE_ROWS);
    assert.deepEqual(
      page.rows.map(({ n, room, sender, body }) => ({ n, room, sender, body })),
      expected.reverse(),
    );
  }
}

/** Runs one sender for each list of rooms. It visits them in turn, and starts at most one message per `intervalMs`. */
async function runPhase(senders: string[][], intervalMs: number, duration = seconds): Promise<Phase> {
  const times: number[] = [];
  const start = performance.now();
  const elapsed = () => (performance.now() - start) / 1000;
  async function runSender(own: string[]): Promise<void> {
    for (let i = 0; elapsed() < duration; i++) {
      const [ms] = await Promise.all([deliver(own[i % own.length]), intervalMs > 0 && sleep(intervalMs)]);
      times.push(ms);
    }
  }
  const cpuMs = await cpuMsOf(() => Promise.all(senders.map(runSender)));
  const messages = times.length;
  const rate = messages / elapsed();
  checkPages();
  return { messages, rate, cpu_ms: cpuMs / messages, p50_ms: times.sort((a, b) => a - b)[messages >> 1] };
}

// The first two pages also load the servers' code, so they are not measured.
const outsider = await openPage({ user: OUTSIDER.user, room: rooms[0] });
pages.push(await openPage(members[0]));
const openMs = await cpuMsOf(async () => {
  for (const member of members.slice(1)) pages.push(await openPage(member));
});

const eachRoom = rooms.map((room) => [room]);
const warmUpSeconds = variant === 'zero' ? 3 * seconds : seconds / 2; // Only Zero's servers have a JIT compiler.
await runPhase(eachRoom, 0, warmUpSeconds);
const busy = await runPhase(eachRoom, 0);
const single = await runPhase([rooms], 1000 / SINGLE_RATE);
const run: PeerRun = { variant, users, open_ms: openMs / (users - 1), memory_mb: memoryMb(), single, busy };
assert.equal(errors.length, 0, inspect(errors[0]));

// If the rejected message had been stored, the next one would have a duplicate number.
await assert.rejects(outsider.send(data.messages.length), /row-level security|Failed to create record|not a member/);
await deliver(rooms[0]);
checkPages();

writeFileSync(process.argv[5], JSON.stringify(run));
process.exit();
