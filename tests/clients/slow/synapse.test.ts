// Runs the Matrix chat server Synapse without modification. Users register, send, synchronize, search and redact, also
// after their rows have been archived and both servers have restarted. The same steps run on PostgreSQL, to validate the
// test and to compare the CPU time of a message.
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { flushAll } from '../../it/lib/cold.js';
import { Postgres } from '../../it/lib/pg.js';
import { eventually } from '../../it/lib/random.js';
import { releaseBinary, Server } from '../../it/lib/server.js';
import { Wire } from '../../it/lib/wire.js';
import { installed, missing, Workspace } from '../example.js';

const MESSAGES = 300;
const skip = missing('synapse');

interface Database {
  /** The arguments of psycopg2.connect(). They can change with a restart. */
  args(): Record<string, string | number>;
  connect(): Promise<Wire>;
  cpuMs(): number;
  /** Archives all rows if the database can, and restarts it. */
  restart(): Promise<void>;
}

async function freePort(): Promise<number> {
  const listener = createServer().listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const { port } = listener.address() as AddressInfo;
  await once(listener.close(), 'close');
  return port;
}

class Synapse {
  private readonly workspace = new Workspace(0);
  private process?: ChildProcess;
  private port = 0;
  private transactions = 0;

  constructor(private readonly database: Database) {}

  async start(): Promise<void> {
    const unlimited = { per_second: 10_000, burst_count: 10_000 };
    this.port = await freePort();
    const config = {
      server_name: 'example.test',
      report_stats: false,
      signing_key: 'ed25519 a_test AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA',
      macaroon_secret_key: 'only for this test',
      trusted_key_servers: [],
      media_store_path: 'media',
      listeners: [{ port: this.port, bind_addresses: ['127.0.0.1'], type: 'http', resources: [{ names: ['client'] }] }],
      database: { name: 'psycopg2', allow_unsafe_locale: true, args: this.database.args() },
      background_updates: { sleep_enabled: false },
      enable_registration: true,
      enable_registration_without_verification: true,
      bcrypt_rounds: 4,
      rc_message: unlimited,
      rc_registration: unlimited,
    };
    this.workspace.write('homeserver.yaml', JSON.stringify(config));

    const log = openSync(join(this.workspace.dir, 'log'), 'a');
    const command = ['-m', 'synapse.app.homeserver', '--config-path', 'homeserver.yaml'];
    this.process = spawn(installed('synapse', 'bin/python'), command, {
      cwd: this.workspace.dir,
      stdio: ['ignore', log, log],
    });
    await eventually(async () => this.process!.exitCode !== null || (await this.call('GET', '../versions')), 300_000);
    assert.equal(this.process.exitCode, null, this.workspace.read('log').slice(-3000));
  }

  async stop(): Promise<void> {
    if (this.process?.exitCode === null && this.process.kill()) {
      await once(this.process, 'exit');
    }
  }

  /** Returns the lines of the log that report a failed statement or an unexpected exception. */
  errors(): string[] {
    return this.workspace.read('log').match(/.*(psycopg2\.errors|SQL FAIL| - (ERROR|CRITICAL) - ).*/g) ?? [];
  }

  async call(method: string, path: string, token?: string, body?: object): Promise<any> {
    const response = await fetch(`http://127.0.0.1:${this.port}/_matrix/client/v3/${path}`, {
      method,
      headers: token ? { authorization: `Bearer ${token}` } : {},
      body: body && JSON.stringify(body),
    });
    const text = await response.text();
    assert.ok(response.ok, `${method} ${path}: ${text}\n${this.errors().slice(-5).join('\n')}`);
    return JSON.parse(text);
  }

  async register(username: string): Promise<string> {
    const body = { username, password: 'correct horse', auth: { type: 'm.login.dummy' } };
    return (await this.call('POST', 'register', undefined, body)).access_token;
  }

  async send(token: string, room: string, body: string): Promise<string> {
    const path = `rooms/${room}/send/m.room.message/${this.transactions++}`;
    return (await this.call('PUT', path, token, { msgtype: 'm.text', body })).event_id;
  }

  async redact(token: string, room: string, event: string): Promise<void> {
    await this.call('PUT', `rooms/${room}/redact/${event}/${this.transactions++}`, token, {});
  }

  async search(token: string, term: string): Promise<string[]> {
    const found = await this.call('POST', 'search', token, {
      search_categories: { room_events: { search_term: term } },
    });
    return found.search_categories.room_events.results.map((r: any) => r.result.content.body).filter(Boolean);
  }
}

/** Registers a user who joins the room, and checks sending, synchronization, search and redaction. */
async function converse(synapse: Synapse, host: string, room: string, guestName: string): Promise<void> {
  const guest = await synapse.register(guestName);
  await synapse.call('POST', `join/${room}`, guest, {});
  const { next_batch: since } = await synapse.call('GET', 'sync', guest);

  const text = `green teas for ${guestName}`;
  const event = await synapse.send(host, room, text);
  const { rooms } = await synapse.call('GET', `sync?since=${since}&timeout=30000`, guest);
  assert.equal(rooms.join[room].timeline.events.at(-1).content.body, text);
  await synapse.call('POST', `rooms/${room}/receipt/m.read/${event}`, guest, {});

  assert.deepEqual(await synapse.search(guest, `tea ${guestName}`), [text]);
  await synapse.redact(host, room, event);
  assert.deepEqual((await synapse.call('GET', `rooms/${room}/event/${event}`, guest)).content, {});
  assert.deepEqual(await synapse.search(guest, `tea ${guestName}`), []);
}

async function runChat(t: TestContext, database: Database): Promise<void> {
  const synapse = new Synapse(database);
  t.after(() => synapse.stop());
  await synapse.start();
  const wire = await database.connect();
  await eventually(
    async () => assert.deepEqual(await wire.rows('SELECT update_name FROM background_updates'), []),
    300_000,
  );
  wire.close();

  const ann = await synapse.register('ann');
  const { room_id: room } = await synapse.call('POST', 'createRoom', ann, { preset: 'public_chat', name: 'Tea' });
  await converse(synapse, ann, room, 'bob');

  const before = database.cpuMs();
  for (let i = 0; i < MESSAGES; i++) {
    await synapse.send(ann, room, `message number${i}`);
  }
  t.diagnostic(`CPU time of the database per message: ${((database.cpuMs() - before) / MESSAGES).toFixed(2)} ms`);

  await synapse.stop();
  await database.restart();
  await synapse.start();
  const { chunk } = await synapse.call('GET', `rooms/${room}/messages?dir=b&limit=${MESSAGES}`, ann);
  assert.deepEqual(
    chunk.map((event: any) => event.content.body).reverse(),
    Array.from({ length: MESSAGES }, (_, i) => `message number${i}`),
  );
  assert.deepEqual(await synapse.search(ann, 'number7'), ['message number7']);
  await converse(synapse, ann, room, 'cyd');
  assert.deepEqual(synapse.errors(), []);
}

test('Synapse runs on KalamDB', { skip }, async (t) => {
  const server = await Server.start({ binary: releaseBinary }); // the self-checks would count as CPU time
  t.after(() => server.stop());
  const login = { user: 'app', password: 'SecureKey123!' };
  await server.root().ok(`CREATE USER 'app' WITH PASSWORD '${login.password}' ROLE 'dba'`);
  await runChat(t, {
    args: () => ({ ...login, host: '127.0.0.1', port: server.port, dbname: 'kalam' }),
    connect: () => Wire.connect(server, login),
    cpuMs: () => server.cpuMs(),
    async restart() {
      const tables = await server.root().rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public'");
      await flushAll(
        server.root(),
        tables.map(([name]) => `public.${name}`),
      );
      await server.restart();
    },
  });
});

test('Synapse runs on PostgreSQL', { skip: skip ?? Postgres.missing() }, async (t) => {
  const postgres = await Postgres.start();
  t.after(() => postgres.stop());
  await runChat(t, {
    args: () => ({ user: 'postgres', host: postgres.dir, dbname: 'postgres' }),
    connect: () => Wire.connect(postgres.socket, { user: 'postgres' }),
    cpuMs: () => postgres.cpuMs(),
    restart: async () => {},
  });
});
