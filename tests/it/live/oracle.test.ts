// Randomized test of live queries. It generates schemas, statements and subscriptions, while clients connect,
// disconnect, resume from arbitrary positions and read slowly. After each round of writes, the rows that each client
// has built from its messages must equal the result of a SELECT.
//
// A step is one statement or one client action. A failure prints the messages that the subscription received since its
// rows were last correct, and the statements of that period.
//
// Options: { singleGroup: 'wide transaction' }
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Copy } from '../lib/copy.js';
import type { Client, Reply, Result } from '../lib/http.js';
import { Generator, materializedKinds, type Query } from '../lib/liverandom.js';
import { jitter, PATIENCE_MS, type Random, scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket, type Message, type SubscribeOptions } from '../lib/ws.js';

const steps = scaled(3000);
const stepsPerWorld = 5000; // steps before a new schema is generated
const stepsPerRound = 400; // steps between two checks of the subscribers' rows
const copiesPerConnection = 8;

let server: Server;
let root: Client;
let users: Client[];
before(async () => {
  // Durability is tested elsewhere, so commits need not be synced.
  server = await Server.start({
    config: { 'storage.durability': 'async', 'rate_limit.max_subscriptions_per_user': 0 },
  });
  root = server.root();
  users = [];
  for (const name of ['amy', 'ben', 'cid']) {
    users.push(await server.createUser(name, 'dba'));
  }
});
after(async () => {
  await server.stop();
});

// ---- event log since the last comparison ----

interface Event {
  at: number; // position among all events
  text: string;
}
let eventCount = 0;
const statements: (Event & { user: string })[] = [];
function note(user: string, request: string[], suffix = ''): void {
  const at = ++eventCount;
  statements.push(...request.map((text, i) => ({ at, user, text: i === request.length - 1 ? text + suffix : text })));
}

class Watched extends Copy {
  log: Event[] = [];
  constructor(
    readonly conn: Connection,
    id: string,
    readonly query: Query,
    options: SubscribeOptions | null,
  ) {
    super(conn.client, id, query.sql, query.mode, options);
    this.stream = query.over.some((t) => t.kind === 'STREAM');
  }
  override take(m: Message): void {
    this.log.push({ at: ++eventCount, text: JSON.stringify(m) });
    super.take(m);
  }
  override subscribe(): void {
    this.log.push({
      at: ++eventCount,
      text: `subscribes with ${JSON.stringify(this.options)} from ${this.cursor}`,
    });
    super.subscribe();
  }
}

// Returns a short timeline for a failure report: the messages about the incorrect rows, the points at which the client
// disconnected, and the statements that may have changed those rows.
function timeline(copy: Watched, wrong: string[]): string {
  const found = (pattern: RegExp) =>
    wrong.map((text) => pattern.exec(text)?.[1]).filter((x) => x !== undefined) as string[];
  const ids = found(/"id":"(\d+)"/);
  const marks = [...ids, ...found(/"_seq":"(\d+)"/)].map((mark) => `"${mark}"`);
  const messages = copy.log.filter((e, i) => {
    const broken = copy.log[i + 1]?.text.startsWith('subscribes');
    return (
      broken ||
      !/^{"type":"(change|initial)/.test(e.text) ||
      marks.length === 0 ||
      marks.some((mark) => e.text.includes(mark))
    );
  });
  const touches = (s: Event & { user: string }) => {
    const mentions = copy.query.over.some(
      (t) =>
        new RegExp(`${t.name}\\b`).test(s.text) &&
        (t.kind === 'SHARED' || s.user === copy.client.user || s.user === root.user),
    );
    const elsewhere =
      / id = \d+$/.test(s.text) ||
      s.text.includes(' VALUES (') ||
      (s.text.includes('id < 12 AND') && ids.every((id) => Number(id) >= 12));
    return (
      mentions &&
      (ids.length === 0 || !elsewhere || ids.some((id) => new RegExp(` id = ${id}$|\\(${id}, `).test(s.text)))
    );
  };
  const events = [
    ...messages.map((e) => ({ ...e, text: `  <- ${e.text.replace(/"schema":.*]/, '"schema":…')}` })),
    ...statements.filter(touches).map((e) => ({ ...e, text: `${e.user}: ${e.text}` })),
  ];
  events.sort((x, y) => x.at - y.at);
  const texts = events.map((e) => `${e.at} ${e.text.length > 700 ? `${e.text.slice(0, 700)}…` : e.text}`);
  return (
    texts.length > 100 ? [...texts.slice(0, 20), `… ${texts.length - 100} more …`, ...texts.slice(-80)] : texts
  ).join('\n');
}

// ---- a connection with its subscriptions ----

class Connection {
  socket!: Socket;
  copies: Watched[] = [];
  cutAfter = Infinity; // number of messages after which the connection is dropped
  cuts = 0;
  private names = 0;
  private syncs = 0;
  constructor(
    readonly world: World,
    readonly client: Client,
    readonly slow: boolean,
    readonly compress: boolean,
  ) {}

  async open(): Promise<void> {
    this.socket = await Socket.open(this.client, { path: `/v1/ws?compress=${this.compress}`, keep: false });
    this.socket.onMessage = (m) => {
      total.messages++;
      if (--this.cutAfter < 0) {
        this.socket.drop();
      } else if (m.type === 'error' && !this.copies.some((c) => c.id === m.subscription_id)) {
        this.world.faults.push(`${JSON.stringify(m)} for a subscription that no longer exists`);
      }
    };
  }
  private options(query: Query): SubscribeOptions | null {
    const r = this.world.random;
    const dice = r.next();
    if (query.kind === 'plain' && dice < 0.2) {
      return dice < 0.1 ? null : { last_rows: r.range(0, 10) };
    }
    return dice < 0.5 ? { batch_size: r.range(1, 9) } : {};
  }
  add(id = `s${this.names++}`): void {
    const query = this.world.query();
    const copy = new Watched(this, id, query, this.options(query));
    copy.resumed = this.slow || !this.world.steady;
    this.copies.push(copy);
    copy.attach(this.socket);
  }
  remove(copy: Watched): void {
    this.socket.handlers.delete(copy.id);
    this.copies.splice(this.copies.indexOf(copy), 1);
  }
  // Waits until the subscriptions of this connection have received every change that is committed now.
  async sync(): Promise<void> {
    const id = ++this.syncs;
    await new Promise<void>((done, fail) => {
      const timer = setTimeout(
        () => fail(new Error(`no response to the sync request of ${this.client.user}`)),
        PATIENCE_MS,
      );
      this.socket.handlers.set('', (m) => {
        if (m.type === 'synced' && m.id === id) {
          clearTimeout(timer);
          done();
        }
      });
      this.socket.send({ type: 'sync', id });
    });
  }
  async reopen(): Promise<void> {
    this.socket.drop();
    this.cutAfter = Infinity;
    this.cuts++;
    await this.open();
    for (const copy of this.copies) {
      total.resumes += copy.cursor === undefined ? 0 : 1;
      copy.attach(this.socket);
    }
  }
}

const total = { steps: 0, statements: 0, failed: 0, messages: 0, resumes: 0, resyncs: 0, comparisons: 0 };

// ---- a schema with its writers and subscribers ----

class World {
  readonly faults: string[] = [];
  readonly generator: Generator;
  private readonly conns: Connection[] = [];
  // True while no subscriber is expected to fall behind. A subscriber that falls behind receives merged changes, as it
  // does after a resume.
  steady = true;
  private writing = 0;
  constructor(
    readonly random: Random,
    readonly namespace: string,
  ) {
    this.generator = new Generator(random, namespace);
  }
  // Returns a query for a new subscription. It often repeats an existing query, possibly of another user, to check that
  // the server shares state only between equivalent subscriptions.
  query(): Query {
    const others = this.conns.flatMap((conn) => conn.copies);
    if (others.length > 0 && this.random.chance(0.3)) {
      return this.random.pick(others).query;
    }
    return this.generator.query(this.random.chance(0.6) ? 'plain' : this.random.pick(materializedKinds));
  }

  async open(): Promise<void> {
    await root.message(`CREATE NAMESPACE ${this.namespace}`);
    for (const sql of this.generator.schema()) {
      await root.message(sql);
    }
    for (const [i, user] of [...users, ...users].entries()) {
      const conn = new Connection(this, user, i >= users.length, i % 3 === 1);
      this.conns.push(conn);
      await conn.open();
      for (let n = 0; n < copiesPerConnection; n++) {
        conn.add();
      }
    }
  }
  async close(): Promise<void> {
    this.conns.forEach((conn) => conn.socket.drop());
    await root.message(`DROP NAMESPACE ${this.namespace} CASCADE`);
  }

  // ---- writers ----

  private async write(user: Client, n: number): Promise<void> {
    this.writing++;
    while (n > 0) {
      const request = this.generator.request(Math.min(n, this.random.pick([1, 3, 12, 30])));
      const reply = await user.sql(request.join(';\n'));
      const ran = reply.status === 'success' ? request.length : this.failed(reply, request.length);
      note(user.user, request.slice(0, ran), reply.error ? ` -> ${reply.error.message}` : '');
      const done = request.slice(0, ran).filter((sql) => !/^(BEGIN|COMMIT|ROLLBACK)$/.test(sql)).length;
      n -= done;
      total.steps += done;
      total.statements += done;
    }
    this.writing--;
  }
  private allowCatchUp(): void {
    this.steady = false;
    this.conns.forEach((conn) => conn.copies.forEach((copy) => (copy.resumed = true)));
  }
  // Pauses the slow connections and writes many rows, so that their subscribers have to catch up from storage.
  private async flood(): Promise<void> {
    this.allowCatchUp();
    const slow = this.conns.filter((conn) => conn.slow);
    slow.forEach((conn) => conn.socket.ws.pause());
    const conn = this.random.pick(slow);
    const tables = conn.copies.flatMap((c) => c.query.over).filter((t) => t.kind !== 'STREAM');
    if (tables.length > 0) {
      const sql = this.generator.flood(this.random.pick(tables));
      await conn.client.all(sql.join(';\n'));
      note(conn.client.user, sql);
      total.steps += sql.length;
      total.statements += sql.length;
    }
  }
  // Returns the number of statements that a failed request attempted. Records a test failure unless the error is a
  // duplicate key, or concerns an administrator's empty partition.
  private failed(reply: Reply, most: number): number {
    const { message, details } = reply.error!;
    total.failed++;
    if (reply.http >= 500 || !/already exists|your own empty partition/.test(message)) {
      this.faults.push(`${reply.http} ${message}: ${details}`);
    }
    return Number(/^Statement (\d+) failed/.exec(message)?.[1] ?? most);
  }

  // ---- clients ----

  private async act(conn: Connection): Promise<void> {
    const r = this.random;
    const dice = r.next();
    const copy = conn.copies.length > 0 ? r.pick(conn.copies) : undefined;
    if (dice < 0.25 || copy === undefined) {
      conn.cutAfter = r.int(25); // Drops the connection at an arbitrary message.
    } else if (dice < 0.35) {
      await conn.reopen();
    } else if (dice < 0.5 && !copy.awaitingAck) {
      copy.subscribe(); // Reusing the id replaces the subscription, which resumes from its cursor.
    } else if (dice < 0.6 && !copy.awaitingAck && this.steady) {
      conn.remove(copy);
      // Reuses the subscription id for another query. This is unsafe while an ALTER TABLE may still cause a new
      // acknowledgment of the old query.
      conn.add(copy.id);
    } else if (dice < 0.85) {
      conn.socket.unsubscribe(copy.id);
      conn.remove(copy);
      conn.add();
    } else if (dice < 0.98 || copy.query.kind !== 'plain') {
      if (conn.slow) {
        conn.socket.ws.pause();
      }
    } else {
      await this.alter(copy);
    }
  }
  private async alter(copy: Watched): Promise<void> {
    const sql = this.generator.alter(copy.query.over[0]);
    // After the ALTER, subscribers that are still loading receive their remaining rows as if they had resumed.
    this.allowCatchUp();
    await root.message(sql);
    note(root.user, [sql]);
  }
  private async disturb(): Promise<void> {
    while (this.writing > 0) {
      const conn = this.random.pick(this.steady ? this.conns : this.conns.filter((l) => !l.slow));
      if (conn.socket.closed || conn.cutAfter < 0) {
        await conn.reopen();
      }
      await this.act(conn);
      total.steps++;
      await jitter(this.random, 4);
    }
  }

  async round(n: number, flood: boolean): Promise<void> {
    const work = users.flatMap((user) => [0, 1].map(() => this.write(user, Math.ceil(n / users.length / 2))));
    await Promise.all([...work, this.disturb(), flood ? this.flood() : undefined]);
    for (const conn of this.conns) {
      conn.socket.ws.resume();
      if (conn.socket.closed || conn.cutAfter !== Infinity) {
        await conn.reopen();
      }
    }
    for (const user of users) {
      await this.compare(
        this.conns.filter((conn) => conn.client === user),
        user,
      );
    }
    this.steady = true;
    statements.length = 0;
    assert.deepEqual(this.faults.slice(0, 5), []);
  }

  // ---- comparison with SELECT results ----

  private async compare(conns: Connection[], user: Client): Promise<void> {
    const copies = conns.flatMap((conn) => conn.copies);
    const results = copies.length > 0 ? await user.all(copies.map((c) => c.query.check).join(';\n')) : [];
    await Promise.all(conns.map((conn) => conn.sync()));
    for (const [i, copy] of copies.entries()) {
      const rows = copy.snapshot();
      const wanted = rowsOf(results[i], copy);
      if (!copy.ready || !same(rows, wanted) || copy.error || copy.anomalies.length > 0) {
        this.fail(copy, rows, wanted);
      }
      total.comparisons++;
      total.resyncs += copy.resyncs;
      copy.resyncs = 0;
      copy.log = [];
    }
  }
  private fail(copy: Watched, rows: string[], wanted: string[]): never {
    const missing = [...wanted];
    const extra: string[] = [];
    for (const text of rows) {
      // Each row consumes one expected row, so that duplicates are counted correctly.
      const at = missing.indexOf(text);
      if (at < 0) {
        extra.push(text);
      } else {
        missing.splice(at, 1);
      }
    }
    const tables = copy.query.over.map(
      (t) =>
        `${t.name} (${t.kind}, key: ${t.key.join(', ') || 'none'}: ` +
        `${t.columns.map((c) => `${c.name} ${c.type}`).join(', ')})`,
    );
    assert.fail(
      [
        `${copy.client.user} ${copy.id}: ${copy.sql}`,
        `options ${JSON.stringify(copy.options)}, rows above ${copy.floor}, ready: ${copy.ready}, slow: ` +
          `${copy.conn.slow}, error: ${JSON.stringify(copy.error)}`,
        ...new Set(tables),
        ...copy.anomalies.slice(0, 3),
        `${missing.length} rows missing:`,
        ...missing.slice(0, 5),
        `${extra.length} rows extra or different:`,
        ...extra.slice(0, 5),
        'events since the rows were last correct:',
        timeline(copy, [...missing.slice(0, 5), ...extra.slice(0, 5)]),
      ].join('\n'),
    );
  }
}

function same(a: string[], b: string[]): boolean {
  return a.length === b.length && a.every((text, i) => text === b[i]);
}
function rowsOf(result: Result, { floor, hasSeq }: Copy): string[] {
  const columns = result
    .schema!.map((c, i) => ({ name: c.name, i }))
    .filter((c) => c.name !== '_deleted' && (hasSeq || c.name !== '_seq'))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  const seq = columns.find((c) => c.name === '_seq')?.i;
  const rows =
    floor > 0n && seq !== undefined ? result.rows!.filter((row) => BigInt(row[seq] as string) > floor) : result.rows!;
  return rows.map((row) => JSON.stringify(Object.fromEntries(columns.map((c) => [c.name, row[c.i]])))).sort();
}

test(`subscribed rows match SELECT results over ${steps} random steps`, async () => {
  const random = seeded('live oracle');
  const more = () => total.steps < steps;
  for (let n = 0; more(); n++) {
    const world = new World(random, `w${n}`);
    const end = Math.min(steps, total.steps + stepsPerWorld);
    await world.open();
    for (let round = 0; total.steps < end && more(); round++) {
      await world.round(Math.min(stepsPerRound, end - total.steps), round % 10 === 5);
    }
    await world.close();
  }
  const stats = Object.fromEntries(
    await root.rows("SELECT metric_name, metric_value FROM system.stats WHERE metric_name LIKE 'live_%'"),
  );
  console.log(`${JSON.stringify(total)}; ${JSON.stringify(stats)}`);
  assert.ok(total.comparisons > 0 && total.resumes > 0 && total.messages > total.steps, 'too few events');
});
