// Measures the CPU time and the delivery of messages in the template team-chat, with the template's own migrations and
// statements. lib/team_chat_workload.ts describes the data, and bench/README.md the parts and options.
//
//   make bench NAME=team_chat [ARGS='--quick --template DIR PART...']
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import {
  DELIVERY_OUTPUT,
  type DeliveryResults,
  type LoadRun,
  TEMPLATE_OUTPUT,
  type TemplateResults,
} from '../../scripts/docs/benchmark_chat.js';
import { MIN_CHANGES } from '../../sdk/client/src/follow.js';
import { P99_MS, pageQueries } from '../../tests/it/lib/chat_load.js';
import { eventually, sleep } from '../../tests/it/lib/random.js';
import type { Config } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { inMeasuredSource, isComparison, recordCost, recordRate } from '../lib/metrics.js';
import { measurePostgres } from '../lib/team_chat_postgres.js';
import { DELIVERY_PARTS, JOBS, measureDelivery, measureMaintenance, measureSending } from '../lib/team_chat_rates.js';
import { CLIENTS, progress, smallCache, Team, Variant, WAIT_MS } from '../lib/team_chat_setup.js';
import {
  bodyOf,
  type Costs,
  forEach,
  HISTORY,
  LARGE_INTERVAL_MS,
  OPERATIONS,
  range,
  Workload,
} from '../lib/team_chat_workload.js';

const COST_PARTS = ['new', 'aged', 'large'];
const DEFAULT_PARTS = [...COST_PARTS, 'sending', ...DELIVERY_PARTS];
const PARTS = [...DEFAULT_PARTS, 'maintenance'];
const QUIET_MS = 100; // twice the minimum interval between a live query's evaluations
const MESSAGES_PER_TURN = 15; // 200 pages follow another room every 30 seconds, at 100 messages per second
const PRELOADED = ['messages', 'reactions'];
const TYPING_MS = 4000; // until an indicator has expired

/** A team with pages that measure single operations. The pages count messages without parsing them. */
class Chat extends Team {
  private readonly sockets: Socket[] = [];
  private sent = 0;
  private undelivered = 0; // rows that the message lists have yet to receive
  private receivedAt = 0;
  private failure?: string;

  /** Restarts the server, and returns the cost of opening a page. */
  async reopen(config: Config = {}): Promise<number> {
    this.closePages();
    this.server.configure(config);
    await this.server.restart();
    return this.measure(this.workload.users, CLIENTS, async (user) => {
      const socket = await Socket.open(this.clients[user], { path: '/v1/ws', keep: false });
      this.sockets[user] = socket;
      socket.ws.removeAllListeners('message').on('message', (data: Buffer) => this.receive(socket, data));
      await this.subscribe(user, pageQueries(this.variant.statements, this.rooms[user % this.workload.rooms].id));
    });
  }

  closePages(): void {
    for (const socket of this.sockets.splice(0)) socket.drop();
  }

  /** Returns the cost of a message in a small room, with its typing indicator and read marks. A page that throttles its
   * marks also marks the sender's own message. */
  async measureMessages(): Promise<number> {
    const work = async () => {
      const n = this.sent;
      const { sender, room, reader } = this.workload.message(n);
      await this.send(sender, room, 2, this.variant.marks.intervalMs > 0 ? [reader, sender] : [reader]);
      if (this.variant.preloads && n % MESSAGES_PER_TURN === 0) {
        for (const name of PRELOADED.filter((one) => one in this.variant.statements)) {
          this.sockets[n % this.workload.users].unsubscribe(`preload ${name}`);
        }
        await this.preload(n % this.workload.users, 2 + (n % 2));
      }
    };
    await forEach(range(this.variant.preloads ? this.workload.users : 0), CLIENTS, (user) => this.preload(user, 1));
    await this.measure(this.workload.users / 4, CLIENTS, work, TYPING_MS); // warms up
    return this.measure(this.workload.users, CLIENTS, work, TYPING_MS);
  }

  /** Fills the large room, measures its operations, and empties it again. */
  async measureLargeRoom(): Promise<Costs> {
    const { rooms: room, large } = this.workload;
    const { id } = this.rooms[room];
    this.closePages();
    await this.addMembers(range(large.members).map((user) => [user, room]));
    await this.reopen();

    const queries = pageQueries(this.variant.statements, id).filter(([, params]) => params.length > 0);
    const largeOpen = await this.measure(large.viewers, CLIENTS, (user) => {
      for (const [name] of queries) this.sockets[user].unsubscribe(name);
      return this.subscribe(user, queries);
    });
    const period = Math.max(1, Math.round(this.variant.marks.intervalMs / LARGE_INTERVAL_MS));
    const send = async (n: number) => {
      await this.send(
        n,
        room,
        large.viewers,
        range(large.viewers).filter((user) => (user + n) % period === 0),
      );
      await this.untilQuiet();
      if (n + 1 === MIN_CHANGES && this.variant.statements.follow_messages) await this.follow(id, range(large.viewers));
    };
    const largeMessage = await this.measure(large.messages, 1, send, TYPING_MS);
    const largeJoin = await this.measure(large.joins, 1, async (n) => {
      await this.run(large.members + n, 'join_room', this.rooms[room].invitation);
      await this.untilQuiet();
    });
    this.closePages();
    await this.server.root().ok('DELETE FROM team.members WHERE room = $1', [id]);
    return { largeOpen, largeMessage, largeJoin };
  }

  /** Returns the CPU time per call of `work`, including its effects on the pages within `lingerMs`. */
  private async measure(count: number, width: number, work: (i: number) => Promise<unknown>, lingerMs = 0) {
    const before = this.server.cpuMs();
    await forEach(range(count), width, work);
    await sleep(lingerMs);
    await this.untilQuiet();
    return (this.server.cpuMs() - before) / count;
  }

  /** Waits until all messages are delivered, and the server has sent nothing and been almost idle for an interval. */
  private async untilQuiet(): Promise<void> {
    await eventually(async () => {
      const [began, before] = [performance.now(), this.server.threadCpuNs()];
      await sleep(QUIET_MS);
      const isIdle = this.receivedAt < began && this.server.threadCpuNs() - before < (QUIET_MS * 1e6) / 20;
      assert.ok(this.failure || (isIdle && this.undelivered === 0), `${this.undelivered} messages are not delivered`);
    }, WAIT_MS);
    assert.equal(this.failure, undefined);
  }

  private receive(socket: Socket, data: Buffer): void {
    const text = data.toString('latin1');
    this.receivedAt = performance.now();
    if (text.startsWith('{"type":"error"')) this.failure ??= text;
    if (text.startsWith('{"type":"synced"')) socket.ws.emit('synced');
    if (text.startsWith('{"type":"change","subscription_id":"messages"')) {
      this.undelivered -= text.split('"old_values"')[0].match(/"body":"#/g)?.length ?? 0;
    }
  }

  /** Switches the pages' lists to the filter, as the SDK does. The small rooms get too few messages for that. */
  private async follow(room: string, users: number[]): Promise<void> {
    const oldest = 'SELECT id FROM team.messages WHERE room = $1 ORDER BY id DESC OFFSET 50 LIMIT 1';
    const bound = await this.server.root().value(oldest, [room]);
    await forEach(users, CLIENTS, (user) => {
      this.sockets[user].unsubscribe('messages');
      return this.subscribe(user, [['messages', [room, bound], 'follow_messages']]);
    });
  }

  /** Lets a page follow the user's room number `i`, which is not the open one. */
  private preload(user: number, i: number): Promise<void> {
    const { id } = this.rooms[this.workload.roomsOf(user)[i]];
    const queries = pageQueries(this.variant.statements, id).filter(([name]) => PRELOADED.includes(name));
    return this.subscribe(
      user,
      queries.map(([name, params]) => [`preload ${name}`, params, name]),
    );
  }

  /** Subscribes a page to statements, and waits for their rows. */
  private async subscribe(user: number, queries: [id: string, params: unknown[], name?: string][]): Promise<void> {
    const socket = this.sockets[user];
    for (const [id, params, name = id] of queries) {
      const sql = this.variant.statements[name];
      const subscription = { id, sql, params, options: { deltas: true } };
      socket.send({ type: 'subscribe', subscription });
    }
    socket.send({ type: 'sync', id: 1 });
    await once(socket.ws, 'synced', { signal: AbortSignal.timeout(WAIT_MS) });
  }

  private async send(sender: number, room: number, viewers: number, readers: number[]): Promise<void> {
    const { id } = this.rooms[room];
    const body = bodyOf(this.sent++);
    this.undelivered += viewers;
    const { rooms, large, membersOf } = this.workload;
    const members = room === rooms ? large.members : membersOf(room).length;
    if (members <= this.variant.maxTypingMembers) await this.run(sender, 'start_typing', id);
    const message = await this.run(sender, 'send_message', null, body, null, id);
    await forEach(readers, CLIENTS, (reader) => this.markRead(reader, message));
  }
}

async function measureCosts(variant: Variant, workload: Workload): Promise<Costs> {
  const { name } = variant;
  const chat = new Chat(await variant.start(), variant, workload);
  const costs: Costs = {};
  function record(more: Costs) {
    Object.assign(costs, more);
    for (const [key, ms] of Object.entries(more)) {
      progress(`${name}: ${OPERATIONS[key as keyof Costs]}: ${ms.toFixed(2)} ms`);
    }
  }
  await chat.populate(HISTORY);
  if (workload.parts.includes('new')) {
    progress(`${name}: measuring new data`);
    record({ reopen: await chat.reopen() });
    record({ message: await chat.measureMessages() });
  }
  if (workload.parts.includes('large')) {
    progress(`${name}: measuring the large room`);
    record(await chat.measureLargeRoom());
  }
  if (workload.parts.includes('aged')) {
    progress(`${name}: measuring aged data`);
    await chat.archive();
    record({ reopenAged: await chat.reopen(smallCache(workload.rooms * HISTORY)) });
    record({ aged: await chat.measureMessages() });
  }
  chat.closePages();
  await chat.stop();
  return costs;
}

/** Prints a line of a table. The other columns also show the first value divided by theirs. */
function printRow(label: string, values: (number | undefined)[], digits = 2): void {
  const [first] = values;
  if (first === undefined) return;
  const cell = (value: number, i: number) =>
    value.toFixed(digits).padStart(10) + (i > 0 ? ` (${(first / value).toFixed(2)})` : '');
  console.log(label.padEnd(40) + values.map((value, i) => (value ? cell(value, i) : '').padEnd(18)).join(''));
}

function printHeader(title: string, columns: string[]): void {
  console.log(`${title}; in parentheses, the first column divided by that one`);
  console.log(''.padEnd(40) + columns.map((name) => name.padStart(10).padEnd(18)).join(''));
}

function save(file: string, results: TemplateResults | DeliveryResults): void {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, `${JSON.stringify(results, null, 2)}\n`);
}

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    quick: { type: 'boolean', default: false },
    users: { type: 'string' },
    rate: { type: 'string' },
    seconds: { type: 'string' },
    nodes: { type: 'string' },
    jobs: { type: 'string' },
    template: { type: 'string' },
    'only-other': { type: 'boolean', default: false },
    'no-postgres': { type: 'boolean', default: false },
  },
});
const parts = positionals.length > 0 ? positionals : DEFAULT_PARTS;
assert.ok(
  parts.every((name) => PARTS.includes(name)),
  `the parts are ${PARTS.join(', ')}`,
);
const isSelected = (names: readonly string[]) => names.some((name) => parts.includes(name));
const jobs = options.jobs?.split(',') ?? JOBS;
assert.ok(
  jobs.every((name) => JOBS.includes(name)),
  `the jobs are ${JOBS.join(', ')}`,
);
const [users, rate, seconds, nodes] = (['users', 'rate', 'seconds', 'nodes'] as const).map((name) => {
  if (options[name] === undefined) return undefined;
  assert.match(options[name], /^[1-9]\d*$/, `--${name} must be a positive integer`);
  return Number(options[name]);
});
assert.ok(!users || (users >= 200 && users % 8 === 0), '--users must be a multiple of 8, and at least 200');
const workloads = (users || options.quick ? [users ?? 200] : [200, 2000]).map((count) => new Workload(count, parts));
const load = { isQuick: options.quick, rate, seconds };

const variants = options['only-other'] ? [] : [new Variant('this', inMeasuredSource('examples/team-chat'))];
if (options.template) variants.push(new Variant('other', resolve(options.template)));
assert.ok(variants.length > 0, '--only-other needs --template');

async function reportCosts(workload: Workload): Promise<void> {
  const columns = new Map<string, Costs>();
  for (const variant of variants) {
    columns.set(variant.name, {
      ...(isSelected(COST_PARTS) && (await measureCosts(variant, workload))),
      ...(isSelected(['sending']) && (await measureSending(variant, load))),
    });
  }
  const { users: pages, large } = workload;
  if (isSelected(COST_PARTS)) {
    if (!options['no-postgres'] && !isComparison) {
      progress('measuring PostgreSQL');
      columns.set('PostgreSQL', await measurePostgres(workload));
    }
    console.log(`${pages} pages; the large room has ${large.members} members and ${large.viewers} viewers`);
  }
  printHeader('Milliseconds of CPU time per operation', [...columns.keys()]);
  const cpu_ms: Record<string, number> = {};
  for (const [key, label] of Object.entries(OPERATIONS) as [keyof Costs, string][]) {
    const costs = [...columns.values()].map((column) => column[key]);
    printRow(label, costs, 3);
    if (costs[0] !== undefined) cpu_ms[label] = recordCost(`${label}: CPU time, ms`, costs[0]);
  }
  save(TEMPLATE_OUTPUT, { pages, large, cpu_ms });
}

async function reportDelivery(): Promise<void> {
  const results: DeliveryResults = { history: options.quick ? 20_000 : 200_000, limit_ms: P99_MS, sizes: [] };
  for (const workload of workloads) {
    const columns: Partial<Record<string, LoadRun>>[] = [];
    for (const variant of variants) columns.push(await measureDelivery(variant, workload, results.history, load));
    printHeader(
      `${workload.users} pages on aged data`,
      variants.map(({ name }) => name),
    );
    for (const part of DELIVERY_PARTS.filter((name) => columns[0][name])) {
      const [name, { rate, p99_ms, cpu_ms }] = [`${workload.users} pages, ${part}`, columns[0][part]!];
      recordRate(`${name}: messages per second`, rate);
      recordCost(`${name}: p99 delivery time, ms`, p99_ms);
      recordCost(`${name}: CPU time per message, ms`, cpu_ms);
      const values = (of: (run: LoadRun) => number) => columns.map((column) => of(column[part]!));
      printRow(
        `${part}: messages per second`,
        values((run) => run.rate),
        0,
      );
      printRow(
        '  p99 delivery time, ms',
        values((run) => run.p99_ms),
      );
      printRow(
        "  server's CPU time per message, ms",
        values((run) => run.cpu_ms),
      );
      printRow(
        "  client's CPU time, relative to that",
        values((run) => run.client_ms / run.cpu_ms),
      );
    }
    results.sizes.push({ pages: workload.users, ...columns[0] });
  }
  save(DELIVERY_OUTPUT, results);
}

if (isSelected([...COST_PARTS, 'sending'])) await reportCosts(workloads.at(-1)!);
if (isSelected(DELIVERY_PARTS)) await reportDelivery();
if (isSelected(['maintenance'])) {
  for (const size of nodes ? [nodes] : [1, 3]) {
    const shared = { ...load }; // Both variants run at the rate of the first.
    for (const variant of variants) shared.rate = await measureMaintenance(variant, size, jobs, shared);
  }
}
