// Starts servers with a version of the template team-chat, and creates the data of team_chat_workload.ts.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseStatements } from '../../tests/it/lib/chat_load.js';
import { findLeader, startCluster, untilHealthy } from '../../tests/it/lib/cluster.js';
import { flushAll } from '../../tests/it/lib/cold.js';
import type { Client, Reply, Row } from '../../tests/it/lib/http.js';
import { type Config, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { BODY, forEach, range, UNREAD, type Workload } from './team_chat_workload.js';

export const CLIENTS = 4; // requests in progress
export const WAIT_MS = 600_000;
const MESSAGE_BYTES = 300; // with its keys
const BATCH_ROWS = 5000;

/** Prints a step or a single result, because a full run takes many minutes. */
export const progress = (text: string) => console.error(`[${process.uptime().toFixed(0).padStart(4)} s] ${text}`);

/** Returns a configuration whose cache holds a third of that many messages. */
export const smallCache = (messages: number) => ({ 'storage.resident_bytes': (messages * MESSAGE_BYTES) / 3 });

/** How a version of the page sends its read marks. */
interface Marks {
  intervalMs: number;
  /** True if the page sends a mark and then pauses, and false if it waits before each mark. */
  sendsFirst: boolean;
  /** The column of a message that the statement takes. */
  column: 'id' | 'number';
  /** A repeatable write has no idempotency key. */
  repeatable: boolean;
}

/** A version of the template. */
export class Variant {
  readonly migrations: string[];
  readonly statements: Record<string, string>;
  readonly marks: Marks;
  readonly heartbeatMs: number;
  /** The page's TRIM_SENT_AT, which has no effect without the statement `trim_sent`. */
  readonly trimsSentAt: number;
  /** True if the page follows one room besides the open one. */
  readonly preloads: boolean;
  /** The page sends no typing indicators in a larger room. */
  readonly maxTypingMembers: number;

  constructor(
    readonly name: string,
    dir: string,
  ) {
    const readAll = (path: string) =>
      readdirSync(join(dir, path))
        .sort()
        .map((file) => readFileSync(join(dir, path, file), 'utf8'));
    this.migrations = readAll('migrations');
    this.statements = parseStatements(this.migrations.join('\n'));
    const page = readAll('web/src').join('\n');
    const constant = (name: string) =>
      Number(new RegExp(`${name} = ([\\d_]+)`).exec(page)?.[1].replaceAll('_', '') ?? 0);
    this.heartbeatMs = constant('HEARTBEAT_MS');
    this.trimsSentAt = constant('TRIM_SENT_AT') || 1;
    this.preloads = page.includes('usePreload');
    this.maxTypingMembers = Number(/MAX_TYPING_MEMBERS = (\d+)/.exec(page)?.[1] ?? Infinity);
    this.marks = {
      intervalMs: constant('MARK_READ_MS'),
      sendsFirst: page.includes('sendAndPause'),
      column: this.statements.mark_read.includes('team.messages') ? 'id' : 'number',
      repeatable: /MARK_READ,.*repeatable: true/.test(page),
    };
  }

  /** Starts servers with the template's schema, and returns the leader first. The quotas are raised, but counting them
   * remains part of the work. */
  async start(more: Config = {}, size = 1): Promise<Server[]> {
    const config = { 'security.user_statements': 'listed', 'performance.keepalive_timeout': 86_400, ...more };
    const options = { binary: releaseBinary, config };
    const nodes = size > 1 ? await startCluster({ ...options, size }) : [await Server.start(options)];
    if (size > 1) await untilHealthy(nodes);
    const server = size > 1 ? await findLeader(nodes) : nodes[0];
    await server.createUser('backend', 'service');
    for (const migration of this.migrations) await server.root().all(migration);
    await server.root().all(`ALTER TABLE team.messages SET (USER_WRITES = '100000 per minute, 1000000 per day');
      ALTER TABLE team.reactions SET (USER_WRITES = '100000 per minute')`);
    return [server, ...nodes.filter((node) => node !== server)];
  }
}

/** The users and rooms of one database. */
export class Team {
  readonly clients: Client[] = [];
  readonly rooms: { id: string; invitation: string }[] = [];
  readonly server: Server;

  constructor(
    readonly nodes: Server[],
    readonly variant: Variant,
    readonly workload: Workload,
  ) {
    this.server = nodes[0];
  }

  /** Creates the users, the rooms, `history` messages in each, and the read marks. The large room has no members yet. */
  async populate(history: number): Promise<void> {
    const { users, rooms, roomsOf } = this.workload;
    progress(`${this.variant.name}: creating ${users} users and ${rooms * history} messages`);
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

    for (let rows = 0, batch = Math.ceil(BATCH_ROWS / rooms); rows < history; rows += batch) {
      await root.ok(`INSERT INTO team.messages (room, sender, body) SELECT id, 'u' || n, ${BODY}
        FROM (SELECT id, row_number() OVER (ORDER BY id) - 1 AS n FROM team.rooms) r,
          generate_series(1, ${Math.min(batch, history - rows)}) i ORDER BY i, n`);
    }
    await forEach(range(users), CLIENTS, (user) => {
      const marks = roomsOf(user).flatMap((room, i) =>
        UNREAD[i] < history ? [`(${this.rooms[room].id}, ${history - UNREAD[i]})`] : [],
      );
      return root.ok(`EXECUTE AS USER 'u${user}' (INSERT INTO team.marks VALUES ${marks})`);
    });
    // The sender of a room's history has read it, so its page would remove those numbers.
    await forEach(range(this.variant.statements.trim_sent ? rooms : 0), CLIENTS, (user) =>
      this.run(user, 'trim_sent', this.rooms[user].id, history),
    );
  }

  addMembers(memberships: number[][]) {
    const values = memberships.map(([user, room]) => `('u${user}', ${this.rooms[room].id})`);
    return this.server.root().ok(`INSERT INTO team.members (user_id, room) VALUES ${values}`);
  }

  /** Adds a user without a page, who joins five rooms and writes in them. Returns the user's name. */
  async addGuest(): Promise<string> {
    const guest = this.clients.length;
    const name = `guest${guest}`;
    this.clients.push(await this.server.createUser(name));
    await this.run(guest, 'add_profile', name);
    for (const room of this.workload.roomsOf(guest)) {
      const { id, invitation } = this.rooms[room];
      await this.run(guest, 'join_room', invitation);
      const message = await this.run(guest, 'send_message', null, `Hello from ${name}`, null, id);
      await this.markRead(guest, message);
      await this.run(this.workload.viewersOf(room)[0], 'react', id, message.id, '🎉');
    }
    return name;
  }

  archive() {
    progress(`${this.variant.name}: archiving`);
    const tables = [...this.variant.migrations.join('\n').matchAll(/CREATE (?:USER )?TABLE ([\w.]+)([^;]*)/g)];
    return flushAll(
      this.server.root(),
      tables.filter(([, , rest]) => !rest.includes("'STREAM'")).map(([, name]) => name),
      WAIT_MS,
    );
  }

  markRead(user: number, message: Row) {
    return this.run(user, 'mark_read', message.room, message[this.variant.marks.column]);
  }

  /** Runs an allowed statement, and returns its first row. Like the SDK, it adds an idempotency key to most writes. */
  async run(user: number, name: string, ...params: unknown[]): Promise<Row> {
    const isKeyless =
      ['start_typing', 'trim_sent'].includes(name) || (name === 'mark_read' && this.variant.marks.repeatable);
    const headers = isKeyless ? undefined : { 'idempotency-key': randomUUID() };
    const sql = this.variant.statements[name];
    const response = await this.clients[user].post('/v1/api/sql', { sql, params }, headers);
    const { results, error } = (await response.json()) as Reply;
    assert.ok(response.ok, `${name} failed: ${JSON.stringify(error)}`);
    const [{ schema, rows }] = results;
    return Object.fromEntries((rows?.[0] ?? []).map((value, i) => [schema![i].name, value]));
  }

  stop() {
    return Promise.all(this.nodes.map((node) => node.stop()));
  }
}
