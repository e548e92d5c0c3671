// Measures the server's CPU time for the operations of the template team-chat, with the template's own migrations and
// statements. lib/team_chat_workload.ts describes the data, and bench/README.md the parts and options.
//
//   make bench NAME=team_chat [ARGS='--quick --template DIR --server FILE new aged large sustained maintenance']
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { TEMPLATE_OUTPUT, type TemplateResults } from '../../scripts/docs/benchmark_chat.js';
import { ChatLoad, findCapacity, P99_MS, pageQueries, USERS, parseStatements } from '../../tests/it/lib/chat_load.js';
import { awaitJob, flushAll } from '../../tests/it/lib/cold.js';
import { erase } from '../../tests/it/lib/erasure.js';
import type { Client, Reply } from '../../tests/it/lib/http.js';
import { eventually, Random, sleep } from '../../tests/it/lib/random.js';
import { type Config, makeStorageDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { measurePostgres } from '../lib/team_chat_postgres.js';
import {
  BODY,
  bodyOf,
  type Costs,
  forEach,
  HISTORY,
  LARGE_INTERVAL_MS,
  OPERATIONS,
  range,
  UNREAD,
  Workload,
} from '../lib/team_chat_workload.js';

const COST_PARTS = ['new', 'aged', 'large'];
const DEFAULT_PARTS = [...COST_PARTS, 'sustained'];
const PARTS = [...DEFAULT_PARTS, 'maintenance'];
const MESSAGE_BYTES = 300; // with its keys
const CLIENTS = 4; // requests in progress
const QUIET_MS = 100; // twice the minimum interval between a live query's evaluations
const TYPING_MS = 4000; // until an indicator has expired
const WAIT_MS = 600_000;
const REWRITE_SECONDS = 60; // before an erasure can rewrite a table's archived files again

/** Prints a step or a single result, because a full run takes many minutes. */
const progress = (text: string) => console.error(`[${process.uptime().toFixed(0).padStart(4)} s] ${text}`);

/** A version of the template, and the server that runs it. */
class Variant {
  readonly migrations: string[];
  readonly statements: Record<string, string>;
  /** How the page sends its read marks. A repeatable write has no idempotency key. */
  readonly marks: { intervalMs: number; repeatable: boolean };

  constructor(
    readonly dir: string,
    readonly binary: string,
  ) {
    const read = (...path: string[]) => readFileSync(join(dir, ...path), 'utf8');
    this.migrations = readdirSync(join(dir, 'migrations'))
      .sort()
      .map((name) => read('migrations', name));
    this.statements = parseStatements(this.migrations.join('\n'));
    const page = readdirSync(join(dir, 'web/src'))
      .map((name) => read('web/src', name))
      .join('\n');
    const intervalMs = Number(/MARK_READ_MS = (\d+)/.exec(page)?.[1] ?? 0);
    this.marks = { intervalMs, repeatable: /MARK_READ,.*repeatable: true/.test(page) };
  }

  /** Starts a server with the template's schema. The quotas are raised, but counting them remains part of the work. */
  async start(config: Config = {}): Promise<Server> {
    const server = await Server.start({
      binary: this.binary,
      config: { 'security.user_statements': 'listed', ...config },
    });
    await server.createUser('backend', 'service');
    for (const migration of this.migrations) await server.root().all(migration);
    await server.root().all(`ALTER TABLE team.messages SET (USER_WRITES = '100000 per minute, 1000000 per day');
      ALTER TABLE team.reactions SET (USER_WRITES = '100000 per minute')`);
    return server;
  }

  archive(server: Server) {
    const tables = [...this.migrations.join('\n').matchAll(/CREATE (?:USER )?TABLE ([\w.]+)([^;]*)/g)];
    return flushAll(
      server.root(),
      tables.filter(([, , rest]) => !rest.includes("'STREAM'")).map(([, name]) => name),
      WAIT_MS,
    );
  }
}

/** The users of one server, and their pages. The pages count messages without parsing them. */
class Chat {
  private readonly clients: Client[] = [];
  private readonly rooms: { id: string; invitation: string }[] = [];
  private readonly sockets: Socket[] = [];
  private sent = 0;
  private undelivered = 0; // rows that the message lists have yet to receive
  private receivedAt = 0;
  private failure?: string;

  constructor(
    private readonly server: Server,
    private readonly variant: Variant,
    private readonly workload: Workload,
  ) {}

  /** Creates the users, the rooms, their history and the read marks. The large room has no members yet. */
  async populate(): Promise<void> {
    const { users, rooms, roomsOf } = this.workload;
    const root = this.server.root();
    await root.ok(`INSERT INTO team.rooms (name) SELECT 'Room' FROM generate_series(0, ${rooms})`);
    for (const [id, invitation] of await root.rows('SELECT id, invitation FROM team.rooms ORDER BY id')) {
      this.rooms.push({ id: String(id), invitation: String(invitation) });
    }
    await forEach(range(users), CLIENTS, async (user) => {
      this.clients[user] = await this.server.createUser(`u${user}`);
    });
    await root.ok(`INSERT INTO team.people SELECT 'u' || u, 'User ' || u FROM generate_series(0, ${users - 1}) u`);
    await this.addMembers(range(users).flatMap((user) => roomsOf(user).map((room) => [user, room])));

    const history = new Map(this.rooms.map(({ id }) => [id, [] as unknown[]]));
    for (let rows = 0; rows < HISTORY; rows++) {
      const added = await root.rows(`INSERT INTO team.messages (room, sender, body) SELECT id, 'u' || n, ${BODY}
        FROM (SELECT id, row_number() OVER (ORDER BY id) - 1 AS n FROM team.rooms) r RETURNING room, id`);
      for (const [room, id] of added) history.get(String(room))!.push(id);
    }
    await forEach(range(users), CLIENTS, async (user) => {
      for (const [i, room] of roomsOf(user).entries()) {
        const { id } = this.rooms[room];
        const seen = history.get(id)!.at(-1 - UNREAD[i]);
        if (seen) await this.run(user, 'mark_read', id, seen);
      }
    });
  }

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
    const work = () => {
      const { sender, room, reader } = this.workload.message(this.sent);
      return this.send(sender, room, 2, this.variant.marks.intervalMs > 0 ? [reader, sender] : [reader]);
    };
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

  /** Subscribes a page to statements, and waits for their rows. */
  private async subscribe(user: number, queries: [string, unknown[]][]): Promise<void> {
    const socket = this.sockets[user];
    for (const [id, params] of queries) {
      const subscription = { id, sql: this.variant.statements[id], params, options: { deltas: true } };
      socket.send({ type: 'subscribe', subscription });
    }
    socket.send({ type: 'sync', id: 1 });
    await once(socket.ws, 'synced', { signal: AbortSignal.timeout(WAIT_MS) });
  }

  private async send(sender: number, room: number, viewers: number, readers: number[]): Promise<void> {
    const { id } = this.rooms[room];
    const body = bodyOf(this.sent++);
    this.undelivered += viewers;
    await this.run(sender, 'start_typing', id);
    const [[message]] = await this.run(sender, 'send_message', null, body, null, id);
    await forEach(readers, CLIENTS, (reader) => this.run(reader, 'mark_read', id, message));
  }

  private addMembers(memberships: number[][]) {
    const values = memberships.map(([user, room]) => `('u${user}', ${this.rooms[room].id})`);
    return this.server.root().ok(`INSERT INTO team.members (user_id, room) VALUES ${values}`);
  }

  /** Runs an allowed statement. Like the SDK's queue, it adds an idempotency key to most writes. */
  private async run(user: number, name: string, ...params: unknown[]): Promise<unknown[][]> {
    const isKeyless = name === 'start_typing' || (name === 'mark_read' && this.variant.marks.repeatable);
    const headers = isKeyless ? undefined : { 'idempotency-key': randomUUID() };
    const response = await this.clients[user].post(
      '/v1/api/sql',
      { sql: this.variant.statements[name], params },
      headers,
    );
    const { results, error } = (await response.json()) as Reply;
    assert.ok(response.ok, `${name} failed: ${JSON.stringify(error)}`);
    return results[0].rows ?? [];
  }
}

/** Returns a configuration whose cache holds a third of that many messages. */
const smallCache = (messages: number) => ({ 'storage.resident_bytes': (messages * MESSAGE_BYTES) / 3 });

async function measureCosts(name: string, variant: Variant, workload: Workload): Promise<Costs> {
  progress(`${name}: creating ${workload.users} users and their messages`);
  const server = await variant.start();
  const chat = new Chat(server, variant, workload);
  const costs: Costs = {};
  function record(more: Costs) {
    Object.assign(costs, more);
    for (const [key, ms] of Object.entries(more)) {
      progress(`${name}: ${OPERATIONS[key as keyof Costs]}: ${ms.toFixed(2)} ms`);
    }
  }
  await chat.populate();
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
    await variant.archive(server);
    record({ reopenAged: await chat.reopen(smallCache(workload.rooms * HISTORY)) });
    record({ aged: await chat.measureMessages() });
  }
  chat.closePages();
  await server.stop();
  return costs;
}

/** Starts a server on which the soak test's users have that many archived messages, and opens their pages. */
async function startAged(variant: Variant, history: number) {
  progress(`creating and archiving ${history} messages`);
  const server = await variant.start(smallCache(history));
  const load = new ChatLoad([server], new Random(1), variant.migrations.join('\n'), variant.marks);
  await load.populate(history);
  await variant.archive(server);
  await load.openPages();
  return { server, load };
}

/** Returns the highest rate of messages that the users receive in time, and the last attempt at each rate. */
async function measureCapacity(server: Server, load: ChatLoad, isQuick: boolean) {
  const [seconds, factor] = isQuick ? [1, 2] : [5, 1.15];
  const { capacity, steps } = await findCapacity(100, factor, async (rate) => {
    const before = server.cpuMs();
    const { sent, deliveryMs } = await load.drive(rate, seconds);
    progress(`${rate} messages per second: p99 ${deliveryMs.toFixed(1)} ms`);
    return { rate, p99_ms: deliveryMs, cpu_ms: (server.cpuMs() - before) / sent };
  });
  return { capacity, seconds, steps };
}

async function measureSustained(variant: Variant, isQuick: boolean) {
  const history = isQuick ? 20_000 : 200_000;
  const { server, load } = await startAged(variant, history);
  const result = await measureCapacity(server, load, isQuick);
  load.closePages();
  await server.stop();
  return { ...result, history };
}

/** Prints the p99 delivery time without a job, during backups and during erasures. The rate defaults to a quarter of
 * the capacity. Each erased user has archived messages. */
async function measureMaintenance(variant: Variant, isQuick: boolean, fixedRate?: number): Promise<void> {
  const [history, rounds, idleSeconds] = isQuick ? [20_000, 1, 3] : [1_000_000, 3, REWRITE_SECONDS];
  const guests = range(rounds).map((round) => `guest${round}`);
  const { server, load } = await startAged(variant, history);
  for (const guest of guests) await load.addGuest(guest);
  await variant.archive(server);
  const root = server.root();
  const rate = fixedRate ?? (await measureCapacity(server, load, isQuick)).capacity / 4;
  assert.ok(rate > 0, 'the rate must be positive; set one with --rate');
  await load.drive(rate, 2); // warms up

  const dir = makeStorageDir();
  const jobs: Record<string, (guest: string) => Promise<unknown>> = {
    none: () => sleep(idleSeconds * 1000),
    backup: async (guest) => {
      const message = await root.message(`BACKUP DATABASE TO '${dir}/${guest}'`);
      const job = await awaitJob(root, /BK-\w+/.exec(message)![0], WAIT_MS);
      assert.equal(job.status, 'completed', JSON.stringify(job));
    },
    erasure: (guest) => erase(root, guest),
  };
  const results = new Map(Object.keys(jobs).map((name) => [name, [] as { p99: number; seconds: number }[]]));
  for (const guest of guests) {
    for (const [name, job] of Object.entries(jobs)) {
      let isDone = false;
      const [{ sent, deliveryMs }] = await Promise.all([
        load.drive(rate, Infinity, () => isDone),
        job(guest).finally(() => (isDone = true)),
      ]);
      progress(`${name}: p99 ${deliveryMs.toFixed(1)} ms`);
      results.get(name)!.push({ p99: deliveryMs, seconds: sent / rate });
    }
  }
  load.closePages();
  await server.stop();

  const median = (name: string) => Float64Array.from(results.get(name)!, ({ p99 }) => p99).sort()[rounds >> 1];
  console.log(`${history} archived messages, ${rate} messages per second; median p99 delivery time, and each round`);
  for (const [name, runs] of results) {
    const each = runs.map(({ p99, seconds }) => `${p99.toFixed(1)} ms in ${seconds.toFixed(1)} s`).join(', ');
    const ratio = (median(name) / median('none')).toFixed(2);
    console.log(`${name.padEnd(8)}${median(name).toFixed(1).padStart(8)} ms (${ratio})   ${each}`);
  }
}

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    quick: { type: 'boolean', default: false },
    users: { type: 'string' },
    rate: { type: 'string' },
    template: { type: 'string' },
    server: { type: 'string' },
    'no-postgres': { type: 'boolean', default: false },
  },
});
const parts = positionals.length > 0 ? positionals : DEFAULT_PARTS;
assert.ok(
  parts.every((name) => PARTS.includes(name)),
  `the parts are ${PARTS.join(', ')}`,
);
const workload = new Workload(Number(options.users ?? (options.quick ? 200 : 2000)), parts);
assert.ok(workload.users >= 200 && workload.users % 8 === 0, '--users must be a multiple of 8, and at least 200');

const template = resolve(import.meta.dirname, '../../examples/team-chat');
const variants = new Map([['this', new Variant(template, releaseBinary)]]);
if (options.template || options.server) {
  variants.set('other', new Variant(resolve(options.template ?? template), resolve(options.server ?? releaseBinary)));
}

const columns = new Map<string, Costs>();
if (parts.some((name) => COST_PARTS.includes(name))) {
  for (const [name, variant] of variants) columns.set(name, await measureCosts(name, variant, workload));
  if (!options['no-postgres']) {
    progress('measuring PostgreSQL');
    columns.set('PostgreSQL', await measurePostgres(workload));
  }

  const { users, large } = workload;
  console.log(`${users} pages; the large room has ${large.members} members and ${large.viewers} viewers`);
  console.log('Milliseconds of CPU time per operation; in parentheses, the first column divided by that one');
  console.log(''.padEnd(32) + [...columns.keys()].map((name) => name.padStart(10).padEnd(18)).join(''));
  for (const [key, label] of Object.entries(OPERATIONS) as [keyof Costs, string][]) {
    const costs = [...columns.values()].map((column) => column[key]!);
    if (costs[0] === undefined) continue;
    const ratio = (ms: number, i: number) => (i > 0 ? ` (${(costs[0] / ms).toFixed(2)})` : '').padEnd(8);
    console.log(label.padEnd(32) + costs.map((ms, i) => ms.toFixed(2).padStart(10) + ratio(ms, i)).join(''));
  }
}
for (const [name, variant] of parts.includes('sustained') ? variants : []) {
  const { capacity, ...search } = await measureSustained(variant, options.quick);
  console.log(`${name}: ${capacity} messages per second on aged data, with a p99 delivery time below ${P99_MS} ms`);
  if (name === 'this') {
    const { users: pages, large } = workload;
    const costs = Object.entries(columns.get(name) ?? {}).map(([key, ms]) => [OPERATIONS[key as keyof Costs], ms]);
    const results: TemplateResults = {
      ...search,
      users: USERS,
      limit_ms: P99_MS,
      pages,
      large,
      cpu_ms: Object.fromEntries(costs),
    };
    mkdirSync(dirname(TEMPLATE_OUTPUT), { recursive: true });
    writeFileSync(TEMPLATE_OUTPUT, `${JSON.stringify(results, null, 2)}\n`);
  }
}
for (const [name, variant] of parts.includes('maintenance') ? variants : []) {
  console.log(`${name}:`);
  await measureMaintenance(variant, options.quick, options.rate ? Number(options.rate) : undefined);
}
