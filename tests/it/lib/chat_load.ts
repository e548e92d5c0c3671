// Simulates the users of the template team-chat, with the statements that its migrations allow.
//
// Each user is a member of five rooms and has one of them open, so a room has ten members and two viewers. One of the
// viewers never reconnects, because the snapshot after a reconnection would hide a lost event.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { HEARTBEAT_MS, MARK_READ_MS, MAX_ID, REACTIONS_PAGE } from '../../../examples/team-chat/web/src/queries.js';
import { canonical, Copy } from './copy.js';
import { through } from './groups.js';
import type { Client, Reply, Row } from './http.js';
import { eventually, type Random, sleep } from './random.js';
import type { Server } from './server.js';
import { Socket } from './ws.js';

const ROOMS = 100;
const USERS = 2 * ROOMS;
const ROOMS_PER_USER = 5;
const PAGE_ROWS = 50;
const MAX_ACTIONS = 256; // in progress at one time
const WAIT_MS = 60_000;
export const P99_MS = 200; // the delivery time that limits the capacity

interface Room {
  id: string;
  invitation: string;
  members: Client[];
  viewers: User[];
  /** The id of each acknowledged message by its number, except for those of guests. */
  acknowledged: Map<number, string>;
  newest?: string;
  /** The highest `number` of an acknowledged message. */
  total: number;
}

interface User {
  client: Client;
  room: Room;
  reconnects: boolean;
  copies: Copy[];
  /** The scheduled time of each message that the user has yet to receive, by its body. */
  awaited: Map<string, number>;
  /** The timer of the delayed read mark. */
  timer?: NodeJS.Timeout;
  heartbeat?: NodeJS.Timeout;
}

const bodyOf = (n: number) =>
  `#${n} ${n % 100 ? 'about' : '@assistant'} topic${n % 47} `.padEnd(40 + (n % 120), 'word ');
const p99 = (values: number[]) => Float64Array.from(values).sort()[Math.floor(values.length * 0.99)];

/** The SQL that the SDK generates for the page's calls and writes. */
const GENERATED = {
  create_room: 'SELECT "team"."create_room"("title" => $1) r',
  join_room: 'SELECT "team"."join_room"("code" => $1) r',
  add_profile: 'INSERT INTO "team"."people" ("name") VALUES ($1)',
  start_typing: 'INSERT INTO "team"."typing" ("room") VALUES ($1)',
  send_message:
    'INSERT INTO "team"."messages" ("attachment","body","reply_to","room") VALUES ($1,$2,$3,$4) RETURNING *',
};

/** Returns the statements that the SDK generates and those of `allowed.sql`, by name. */
export const parseStatements = (allowed: string): Record<string, string> => ({
  ...GENERATED,
  ...Object.fromEntries(
    [...allowed.matchAll(/ALLOW STATEMENT .*?\.auto_(\w+)_\w+ AS\s+\$\$(.*?)\$\$/gs)].map(([, name, sql]) => [
      name,
      sql,
    ]),
  ),
});

/** Returns the name and the parameters of each live query of a page that shows `room` and its members. */
export const pageQueries = (statements: Record<string, string>, room: string): [string, unknown[]][] =>
  Object.entries({
    profile: [],
    rooms: [],
    inbox: [],
    marks: [],
    sent: [],
    remaining: [],
    mutes: [],
    mentions: [],
    messages: [room, PAGE_ROWS],
    reactions: [room, `${MAX_ID}`, REACTIONS_PAGE],
    members: [room],
    typing: [room],
    presence: [room],
  }).filter(([name]) => name in statements);

/**
 * Multiplies the rate of messages by `factor` until the p99 delivery time reaches P99_MS. A rate must fail twice,
 * because one stall is not a limit. Returns the highest rate that passed, or 0.
 */
export async function findCapacity(firstRate: number, factor: number, measureP99: (rate: number) => Promise<number>) {
  for (let capacity = 0, rate = firstRate; ; capacity = rate, rate = Math.round(rate * factor)) {
    if ((await measureP99(rate)) >= P99_MS && (await measureP99(rate)) >= P99_MS) return capacity;
  }
}

export class ChatLoad {
  readonly counts = { messages: 0, reconnections: 0, retries: 0 };
  private readonly statements: Record<string, string>;
  private readonly rooms: Room[] = [];
  private readonly users: User[] = [];
  private readonly actions = new Set<Promise<unknown>>();
  private failure: unknown;
  private accounts = 0;
  private latencies = { send: [] as number[], delivery: [] as number[] };

  /**
   * The users are distributed evenly over `nodes`.
   * `allowed` is the text of `allowed.sql`.
   */
  constructor(
    private readonly nodes: Server[],
    private readonly random: Random,
    allowed: string,
  ) {
    this.statements = parseStatements(allowed);
  }

  /** Creates the users and their rooms, with a total of `history` old messages. */
  async populate(history: number): Promise<void> {
    const root = this.nodes[0].root();
    for (let u = 0; u < USERS; u++) {
      const client = await this.createUser(`u${u}`);
      if (u < ROOMS) {
        const [{ r: id }] = await this.run(client, 'create_room', [`Room ${u}`]);
        const invitation = String(await root.value('SELECT invitation FROM team.rooms WHERE id = $1', [id]));
        this.rooms.push({ id: String(id), invitation, members: [], viewers: [], acknowledged: new Map(), total: 0 });
      }
      const user: User = {
        client,
        room: this.rooms[u % ROOMS],
        reconnects: u >= ROOMS,
        copies: [],
        awaited: new Map(),
      };
      user.room.viewers.push(user);
      this.users.push(user);
    }
    for (let rows = 0; rows < history; rows += ROOMS) {
      await root.ok(`INSERT INTO team.messages (room, sender, body)
        SELECT room, user_id, repeat(md5(random()::text) || ' ', 3) FROM team.members`);
    }
    for (const [u, { client }] of this.users.entries()) {
      for (let i = 0; i < ROOMS_PER_USER; i++) {
        const room = this.rooms[(u + i) % ROOMS];
        await this.run(client, 'join_room', [room.invitation]);
        room.members.push(client);
      }
    }
  }

  /** Subscribes every user to the live queries of the page, and starts the heartbeats at random times. */
  async openPages(): Promise<void> {
    for (const user of this.users) {
      user.copies = pageQueries(this.statements, user.room.id).map(([name, params]) =>
        Object.assign(new Copy(user.client, name, this.statements[name], 'auto'), {
          params,
          stream: ['typing', 'presence'].includes(name),
        }),
      );
      await this.connect(user);
      const beat = () => {
        this.inBackground(this.run(user.client, 'heartbeat', []));
        user.heartbeat = setTimeout(beat, HEARTBEAT_MS);
      };
      if ('heartbeat' in this.statements) user.heartbeat = setTimeout(beat, this.random.int(HEARTBEAT_MS));
    }
  }

  closePages(): void {
    for (const { copies, timer, heartbeat } of this.users) {
      clearTimeout(heartbeat);
      clearTimeout(timer);
      copies[0]?.disconnect();
    }
  }

  /**
   * Sends `rate` messages per second, and waits for their delivery. Returns their number and the p99 latencies. A
   * latency starts at the scheduled time, so a stall counts for every message that it delays.
   */
  async drive(rate: number, seconds: number) {
    this.latencies = { send: [], delivery: [] };
    const began = performance.now();
    let sent = 0;
    for (; performance.now() < began + seconds * 1000; sent++) {
      const due = began + (sent * 1000) / rate;
      if (due > performance.now()) await sleep(due - performance.now());
      while (this.actions.size >= MAX_ACTIONS) await sleep(1); // limits the connections during a stall
      assert.ifError(this.failure);
      this.inBackground(this.act(due));
    }
    await this.untilDelivered(this.users.filter(({ reconnects }) => !reconnects));
    return { sent, sendMs: p99(this.latencies.send), deliveryMs: p99(this.latencies.delivery) };
  }

  /** Drops the connections of five users, who resume their subscriptions within a second. */
  async reconnectSome(): Promise<void> {
    const first = this.random.range(ROOMS, USERS - 5);
    await Promise.all(
      this.users.slice(first, first + 5).map(async (user) => {
        user.copies[0].disconnect();
        await sleep(this.random.int(1000)); // simulates the outage
        await this.connect(user);
        this.counts.reconnections++;
      }),
    );
  }

  /** Adds a user who joins some rooms and writes in them. The caller must erase that user before verify(). */
  async addGuest(name: string): Promise<void> {
    const client = await this.createUser(name);
    for (let i = 0; i < ROOMS_PER_USER; i++) {
      const room = this.random.pick(this.rooms);
      await this.run(client, 'join_room', [room.invitation]);
      const id = await this.send(client, room, `#${name} ${i}`, performance.now());
      await this.run(client, 'mark_read', [room.id, room.total]);
      await this.run(room.viewers[0].client, 'react', [room.id, id, '🎉']);
      await this.untilDelivered(room.viewers);
    }
  }

  /** Asserts that the table and the subscribers have the acknowledged messages, and that each question has one reply. */
  async verify(): Promise<void> {
    const root = this.nodes[0].root();
    for (const { heartbeat } of this.users) clearTimeout(heartbeat);
    await this.untilDelivered(this.users);
    await eventually(() => assert.ok(this.users.every(({ timer }) => !timer)), WAIT_MS);
    while (this.actions.size > 0) await Promise.all(this.actions);
    for (const { id, acknowledged } of this.rooms) {
      const select = async (value: string, filter: string) =>
        (await root.rows(`SELECT ${value} FROM team.messages WHERE room = $1 AND ${filter}`, [id])).flat().sort();
      const messages = [...acknowledged].map(([n, message]) => `${message} ${bodyOf(n)}`).sort();
      assert.deepEqual(await select("id || ' ' || body", "body LIKE '#%'"), messages);
      const questions = messages.filter((text) => text.includes('@assistant')).map((text) => text.split(' ')[0]);
      await eventually(
        async () => assert.deepEqual(await select('reply_to', "sender = 'backend'"), questions),
        WAIT_MS,
      );
    }
    for (const copy of this.users.flatMap(({ copies }) => copies)) {
      await eventually(async () => {
        const rows = copy.snapshot().map((row) => ({ ...JSON.parse(row), _seq: undefined }));
        assert.deepEqual(canonical(rows), canonical(await copy.client.objects(copy.sql, copy.params)));
      });
      assert.deepEqual(copy.anomalies, [], `${copy.id} of ${copy.client.user}`);
    }
    assert.ifError(this.failure);
  }

  private async createUser(name: string): Promise<Client> {
    const node = this.nodes[this.accounts++ % this.nodes.length];
    const client = through(node, await this.nodes[0].createUser(name));
    await this.run(client, 'add_profile', [name]);
    return client;
  }

  /** Runs an allowed statement, and returns its rows. It has an idempotency key if the page would send one. */
  private async run(client: Client, name: string, params: unknown[]): Promise<Row[]> {
    const isKeyless = ['start_typing', 'heartbeat', 'search', 'mark_read'].includes(name);
    const headers = isKeyless ? undefined : { 'idempotency-key': randomUUID() };
    for (const deadline = Date.now() + WAIT_MS; ; this.counts.retries++) {
      const response = await client.post('/v1/api/sql', { sql: this.statements[name], params }, headers);
      const { results, error } = (await response.json()) as Reply;
      if (response.ok) {
        const [{ schema, rows }] = results;
        return (rows ?? []).map((row) => Object.fromEntries(row.map((value, i) => [schema![i].name, value])));
      }
      const mayRepeat = error?.retryable || error?.sqlstate === '40003'; // each statement has a key or is repeatable
      assert.ok(mayRepeat && Date.now() < deadline, `${name} failed: ${JSON.stringify(error)}`);
      await sleep(100); // backs off
    }
  }

  private inBackground(work: Promise<unknown>): void {
    const action = work.catch((error) => (this.failure ??= error)).finally(() => this.actions.delete(action));
    this.actions.add(action);
  }

  /** Has a random user type and send a message, and sometimes react or search. */
  private async act(due: number): Promise<void> {
    const { client, room } = this.random.pick(this.users);
    const n = ++this.counts.messages;
    this.inBackground(this.run(client, 'start_typing', [room.id]));
    room.newest = await this.send(client, room, bodyOf(n), due);
    room.acknowledged.set(n, room.newest);
    // A member opens the room and catches up.
    await this.run(this.random.pick(room.members), 'mark_read', [room.id, room.total]);
    if (this.random.chance(0.1)) {
      const reaction = [room.id, room.newest, '👍'];
      await this.run(client, 'react', reaction);
      if (this.random.chance(0.2)) await this.run(client, 'unreact', reaction);
    }
    if (this.random.chance(0.002)) await this.run(client, 'search', [room.id, `topic${n % 47}`, null]);
  }

  /** Sends a message, which is sometimes a reply, and returns its id. */
  private async send(client: Client, room: Room, body: string, due: number): Promise<string> {
    for (const { awaited } of room.viewers) awaited.set(body, due);
    const quoted = this.random.chance(0.1) ? room.newest : null;
    const [{ id, number }] = await this.run(client, 'send_message', [null, body, quoted, room.id]);
    room.total = Math.max(room.total, Number(number));
    this.latencies.send.push(performance.now() - due);
    return String(id);
  }

  private async connect(user: User): Promise<void> {
    const socket = await Socket.open(user.client, { path: '/v1/ws', keep: false });
    socket.onMessage = (message) => {
      if (message.type === 'error') this.failure ??= new Error(JSON.stringify(message));
      if (message.subscription_id === 'messages') this.receive(user, (message.rows ?? []) as Row[]);
    };
    for (const copy of user.copies) copy.attach(socket);
    for (const copy of user.copies) await copy.untilReady();
  }

  /** Records the arrival of messages, and marks them as read. */
  private receive(user: User, rows: Row[]): void {
    const { awaited, reconnects } = user;
    for (const { body } of rows) {
      const due = awaited.get(String(body));
      if (due === undefined) continue;
      awaited.delete(String(body));
      if (!reconnects) this.latencies.delivery.push(performance.now() - due);
      user.timer ??= setTimeout(() => this.sendMark(user), MARK_READ_MS);
    }
  }

  private sendMark(user: User): void {
    user.timer = undefined;
    this.inBackground(this.run(user.client, 'mark_read', [user.room.id, user.room.total]));
  }

  /** Waits until the users have received the messages that were sent before this call. */
  private async untilDelivered(users: User[]): Promise<void> {
    for (const [{ client, awaited }, bodies] of users.map((user) => [user, [...user.awaited.keys()]] as const)) {
      await eventually(() => {
        const missing = bodies.find((body) => awaited.has(body));
        assert.ok(!missing || this.failure, `${client.user} has not received the message "${missing}"`);
      }, WAIT_MS);
    }
    assert.ifError(this.failure);
  }
}
