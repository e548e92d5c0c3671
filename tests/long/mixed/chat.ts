// The team chat of the mixed load: its accounts, rooms and pages, and the ways in which a client sends a request.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import type { TestContext } from 'node:test';
import { createChat } from '../../../sdk/test/lib/team_chat.js';
import { pageQueries, parseStatements } from '../../it/lib/chat_load.js';
import { Copy } from '../../it/lib/copy.js';
import { through } from '../../it/lib/groups.js';
import type { Client, Reply } from '../../it/lib/http.js';
import { eventually, type Random, sleep } from '../../it/lib/random.js';
import type { Server } from '../../it/lib/server.js';
import { isInDoubt, isTransient, PASSWORD, Wire, WireError } from '../../it/lib/wire.js';
import { type Message, Socket } from '../../it/lib/ws.js';
import { type Excuses, Ledger } from './ledger.js';

const MEMBERS = 8;
const VIEWERS = 6;
const RETRY_MS = 60_000;

// The template has hardly any USER tables, so these add a trigger, a topic and large rows in the users' partitions.
const SCHEMA = [
  ...['messages', 'reactions', 'members'].map(
    (table) => `ALTER TABLE team.${table} SET (USER_WRITES = '100000 per minute')`,
  ),
  'CREATE USER TABLE team.notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT, body TEXT)',
  'CREATE USER TABLE team.totals (id INT PRIMARY KEY, n BIGINT, sum BIGINT)',
  'CREATE USER TABLE team.pictures (id INT PRIMARY KEY, version INT, body TEXT)',
  `CREATE FUNCTION team.total() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO team.totals
      VALUES (1, (TG_OP <> 'DELETE')::int - (TG_OP <> 'INSERT')::int, coalesce(NEW.n, 0) - coalesce(OLD.n, 0))
      ON CONFLICT (id) DO UPDATE SET n = totals.n + excluded.n, sum = totals.sum + excluded.sum;
    RETURN NULL;
  END $$`,
  'CREATE TRIGGER total AFTER INSERT OR UPDATE OR DELETE ON team.notes FOR EACH ROW EXECUTE FUNCTION team.total()',
  'CREATE TOPIC team.edits WITH (visibility_timeout_seconds = 1)',
  'ALTER TOPIC team.edits ADD SOURCE team.notes ON INSERT',
  'ALTER TOPIC team.edits ADD SOURCE team.messages ON UPDATE',
];

export interface RequestOptions {
  params?: unknown[];
  /** Sends an idempotency key, and repeats the request until it succeeds or fails permanently, as the SDK's queue does. */
  keyed?: boolean;
  excuses?: Excuses;
}

/** The live queries of one open page, which share a socket. */
export interface Page {
  client: Client;
  copies: Copy[];
  socket?: Socket;
  connectedAt: number;
}

export class Chat {
  readonly ledger = new Ledger();
  readonly root: Client;
  readonly members: Client[] = [];
  readonly rooms: string[] = [];
  readonly pages: Page[] = [];
  /** An account with large rows, whose subscriptions read slowly. */
  slowReader!: Client;
  private readonly idleSessions = new Map<string, { wire: Wire; began: number }>();

  private constructor(
    readonly nodes: Server[],
    readonly random: Random,
    /** The template's statements, by name. */
    readonly statements: Record<string, string>,
  ) {
    this.root = nodes[0].root();
  }

  static async start(t: TestContext, nodes: Server[], random: Random): Promise<Chat> {
    const project = await createChat(t, nodes[0]);
    const chat = new Chat(nodes, random, parseStatements(project.read('migrations/allowed.sql')));
    for (const sql of SCHEMA) {
      await chat.root.ok(sql);
    }
    for (let i = 0; i < MEMBERS; i++) {
      chat.members.push(await chat.addUser(`member${i}`, nodes[i % nodes.length]));
    }
    for (const title of ['First', 'Second']) {
      const room = String(await chat.members[0].value(chat.statements.create_room, [title]));
      chat.rooms.push(room);
      await Promise.all(chat.members.map((member) => chat.join(member, room)));
    }
    chat.slowReader = await chat.addUser('slow', nodes[0]);
    await chat.slowReader.ok(
      'INSERT INTO team.pictures SELECT i, 0, repeat(md5(i::text), 300) FROM generate_series(1, 150) i',
    );
    for (const [i, member] of chat.members.slice(0, VIEWERS).entries()) {
      chat.pages.push(chat.pageOf(member, chat.rooms[i % 2]));
      await chat.connect(chat.pages[i]);
    }
    return chat;
  }

  /** Creates an account with a profile, whose client uses `node`. */
  async addUser(name: string, node: Server): Promise<Client> {
    const create = `CREATE USER IF NOT EXISTS '${name}' WITH PASSWORD '${PASSWORD}'`;
    await this.repeat(this.root, create);
    const client = through(node, await eventually(() => this.nodes[0].login(name), RETRY_MS));
    await this.request(client, this.statements.add_profile, { params: [name], keyed: true });
    return client;
  }

  async join(client: Client, room: string): Promise<void> {
    const [params] = await this.repeat(this.root, `SELECT invitation FROM team.rooms WHERE id = ${room}`);
    await this.request(client, this.statements.join_room, { params, keyed: true });
  }

  /** Returns the rows of a statement's result. If it fails, records the error and returns undefined. */
  async request(client: Client, sql: string, options: RequestOptions = {}): Promise<unknown[][] | undefined> {
    const { params, keyed, excuses = [] } = options;
    const headers: Record<string, string> = keyed ? { 'idempotency-key': randomUUID() } : {};
    const deadline = performance.now() + RETRY_MS;
    for (;;) {
      const began = performance.now();
      const { results, error } = (await (await client.post('/v1/api/sql', { sql, params }, headers)).json()) as Reply;
      if (!error) {
        return results.at(-1)!.rows ?? [];
      }

      // An unknown outcome is not permanent, because a client with a key learns the outcome by repeating the request.
      const isUnknown = isInDoubt(error.sqlstate) && this.nodes.length > 1;
      const isRetryable = error.retryable === true || isUnknown;
      this.ledger.failed(sql.slice(0, 28), began, { code: error.sqlstate, message: error.message, isRetryable }, [
        ...excuses,
        ...excusesOf(client.user),
      ]);
      if (!keyed || !isRetryable) {
        return undefined;
      }
      assert.ok(performance.now() < deadline, `still failing after ${RETRY_MS} ms: ${error.message}`);
      await sleep(100); // backs off
    }
  }

  /** Repeats an idempotent statement until it succeeds, and returns its rows. */
  repeat(client: Client, sql: string): Promise<unknown[][]> {
    return eventually(async () => (await this.request(client, sql)) ?? assert.fail(`keeps failing: ${sql}`), RETRY_MS);
  }

  /** Runs statements in a PostgreSQL session. The session is closed if it fails or leaves its transaction open. */
  async converse(user: string, statements: string[]): Promise<void> {
    let { wire, began = performance.now() } = this.idleSessions.get(user) ?? {};
    this.idleSessions.delete(user);
    try {
      wire ??= await Wire.connect(this.random.pick(this.nodes), { user, password: PASSWORD });
      for (const sql of statements) {
        await wire.rows(sql);
        await sleep(this.random.int(8));
      }
      if (/COMMIT|ROLLBACK/.test(statements.at(-1)!) && !this.idleSessions.has(user)) {
        this.idleSessions.set(user, { wire, began });
        return;
      }
    } catch (error) {
      assert.ok(error instanceof WireError, error as Error);
      const { C: code, M: message } = error.fields;
      // A single server has no reason to close a connection.
      const isRetryable = /^40(001|P01)/.test(code) || (isTransient(code) && this.nodes.length > 1);
      this.ledger.failed('session', began, { code, message, isRetryable }, [
        [/^28000$/, 'changed claims', user], // A session keeps its claims, so the server ends it.
        ...excusesOf(user),
      ]);
    }
    wire?.close();
  }

  /** Opens a new socket for a page. Each live query resumes from its cursor, unless it has failed. */
  async connect(page: Page): Promise<void> {
    const closed = page.socket?.closed;
    if (closed !== undefined) {
      // The code 1013 means that the server is busy or behind, and 1001 that the user's shard has moved.
      const isRetryable = closed.code === 1013 || (closed.code === 1001 && this.nodes.length > 1);
      this.ledger.failed('socket', page.connectedAt, { code: `${closed.code}`, message: closed.reason, isRetryable });
    }
    page.socket?.drop();
    for (const copy of page.copies.filter(({ error }) => error !== undefined)) {
      this.subscriptionFailed(page, copy.error!);
      copy.cursor = undefined;
    }

    page.connectedAt = performance.now();
    page.socket = await this.openSocket(page.client);
    for (const copy of page.copies) {
      copy.attach(page.socket);
    }
  }

  openSocket(client: Client): Promise<Socket> {
    return eventually(() => Socket.open(client, { path: '/v1/ws', keep: false }), RETRY_MS);
  }

  /** Reconnects the pages whose socket has closed, or that have lost a live query. */
  async repairPages(): Promise<void> {
    for (const page of this.pages) {
      if (page.socket!.closed || page.copies.some(({ error }) => error !== undefined)) {
        await this.connect(page);
      }
    }
  }

  closeSessions(): void {
    this.idleSessions.forEach(({ wire }) => wire.close());
    this.idleSessions.clear();
  }

  private subscriptionFailed({ client, connectedAt }: Page, error: Message): void {
    const failure = { code: String(error.code), message: String(error.message), isRetryable: error.retryable === true };
    const killed: Excuses = [[/./, 'killed live query', `${client.user} ${error.subscription_id}`]];
    this.ledger.failed('live query', connectedAt, failure, /kill/i.test(failure.message) ? killed : []);
  }

  private pageOf(client: Client, room: string): Page {
    const copyOf = (id: string, sql: string) => new Copy(client, id, sql, 'auto');
    const ofTemplate = pageQueries(this.statements, room)
      .filter(([name]) => name !== 'presence')
      .map(([name, params]) =>
        Object.assign(copyOf(name, this.statements[name]), { params, stream: name === 'typing' }),
      );
    const others = [
      copyOf('notes', 'SELECT id, n, body FROM team.notes'),
      copyOf('groups', 'SELECT n, count(*) AS c FROM team.notes GROUP BY n'),
      copyOf('plain', `SELECT id, body FROM team.messages WHERE room = ${this.rooms[0]}`),
    ];
    return { client, copies: [...ofTemplate, ...others], connectedAt: 0 };
  }
}

/** Returns the errors that any request of a user may have. */
const excusesOf = (user: string): Excuses => [
  [/^57014$/, 'killed query', user],
  [/^57014$|^25P02$/, 'killed transaction', user],
  [/^28|^42501$|^42704$|^23503$|^57014$/, 'erased user', user],
];
