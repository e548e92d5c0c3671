// Measures costs that must not grow with the number of shards or sessions, and those of allowed statements and the
// Supabase API.
//
//   make bench NAME=overheads [ARGS='shards sessions listed supabase realtime broadcasts']
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { Agent, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { Client } from '../../tests/it/lib/http.js';
import { chatConfig, createChat, createMember, enter } from '../../tests/it/lib/private_channels.js';
import { sleep } from '../../tests/it/lib/random.js';
import { becomes, openSocket } from '../../tests/it/lib/realtime.js';
import { build, makeTempDir, releaseBinary, Server } from '../../tests/it/lib/server.js';
import { publishableKey, supabaseConfig } from '../../tests/it/lib/supabase.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { compare } from '../lib/compare.js';

const CLIENTS = 64;
const INSERTS = 500; // for each client in one round
const SESSIONS = 8000;
const SUBSCRIBERS = 1000;
const MEMBERS = 10;
const CHANGES = 20; // in one round

async function run(program: string, options: Record<string, string | number>): Promise<void> {
  const args = Object.entries(options).flatMap(([name, value]) => [`--${name}`, `${value}`]);
  await promisify(execFile)(join(build, 'bench', program), args);
}

async function startWithShards(shards: number) {
  const server = await Server.start({
    binary: releaseBinary,
    config: { 'storage.user_shards': shards, 'execution.writers': 1 },
  });
  const dir = makeTempDir();
  const common = { port: server.port, tokens: join(dir, 'tokens') };
  writeFileSync(join(dir, 'root'), server.rootToken());
  await run('kl_bench_setup', { ...common, 'root-token': join(dir, 'root'), users: CLIENTS, rows: 1000 });

  async function insert(): Promise<number> {
    const before = server.threadCpuNs('writer');
    const load = { connections: CLIENTS, 'warmup-ms': 0, requests: INSERTS };
    await run('kl_load', { ...common, ...load, mode: 'insert', table: 'bench.messages', expect: 'Inserted 1 row' });
    return (server.threadCpuNs('writer') - before) / 1000 / (CLIENTS * INSERTS);
  }
  return { server, insert };
}

async function shards(): Promise<void> {
  const [few, many] = await Promise.all([8, 256].map(startWithShards));
  await compare("The writer's CPU time per INSERT (target: 1.03)", {
    '8 shards': few.insert,
    '256 shards': many.insert,
  });
  await Promise.all([few.server.stop(), many.server.stop()]);
}

async function sessions(): Promise<void> {
  const server = await Server.start({
    binary: releaseBinary,
    config: { 'auth.allow_anonymous': true, 'server.workers': 1 },
  });
  await server.root().all(`
    CREATE SHARED TABLE rooms (id INT PRIMARY KEY, name TEXT);
    INSERT INTO rooms VALUES (1, 'lobby');
    CREATE POLICY everyone ON rooms FOR SELECT USING (true)`);
  const agent = new Agent({ keepAlive: true, maxSockets: CLIENTS });
  const post = (path: string, body = '', headers = {}) =>
    new Promise<string>((resolve, reject) => {
      const options = { agent, method: 'POST', headers: { 'content-type': 'application/json', ...headers } };
      request(`${server.url}/v1/api/${path}`, options, (response) => resolve(text(response)))
        .on('error', reject)
        .end(body);
    });
  const logins = await Promise.all(Array.from({ length: SESSIONS }, () => post('auth/anonymous')));
  const headers = logins.map((login) => ({ authorization: `Bearer ${JSON.parse(login).access_token}` }));
  const query = JSON.stringify({ sql: 'SELECT name FROM rooms WHERE id = 1' });

  async function lookUp(users: number): Promise<number> {
    const before = server.threadCpuNs();
    await Promise.all(headers.map(async (_, i) => assert.match(await post('sql', query, headers[i % users]), /lobby/)));
    return (server.threadCpuNs() - before) / 1000 / SESSIONS;
  }
  await compare('CPU time per key lookup (target: 1.3)', {
    '8 sessions': () => lookUp(8),
    [`${SESSIONS} sessions`]: () => lookUp(SESSIONS),
  });
  agent.destroy();
  await server.stop();
}

async function startWithStatements(mode: string) {
  const server = await Server.start({ binary: releaseBinary, config: { 'security.user_statements': mode } });
  const sql = 'SELECT id, body FROM notes WHERE id = $1';
  await server.root().all(`CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    ALLOW STATEMENT one_note AS $$${sql}$$`);
  const tokens = join(makeTempDir(), 'tokens');
  writeFileSync(tokens, (await server.createUser('ada')).token!);
  await server.root().ok("EXECUTE AS USER 'ada' (INSERT INTO notes VALUES (1, 'hello'))");

  async function lookUp(): Promise<number> {
    const load = { port: server.port, tokens, connections: 8, 'warmup-ms': 0, requests: 5000 };
    const body = JSON.stringify({ sql, params: [1] });
    const before = server.threadCpuNs();
    await run('kl_load', { ...load, mode: 'raw', path: '/v1/api/sql', body, expect: 'hello' });
    return (server.threadCpuNs() - before) / 1000 / (load.connections * load.requests);
  }
  return { server, lookUp };
}

async function listed(): Promise<void> {
  const [open, restricted] = await Promise.all(['any', 'listed'].map(startWithStatements));
  await compare('CPU time per key lookup (target: 1.03)', { any: open.lookUp, listed: restricted.lookUp });
  await Promise.all([open.server.stop(), restricted.server.stop()]);
}

async function supabase(): Promise<void> {
  const config = { ...supabaseConfig, 'supabase.user_sql': true };
  const server = await Server.start({ binary: releaseBinary, config });
  await server.root().all(`
    CREATE SHARED TABLE messages (id BIGSERIAL PRIMARY KEY, sender TEXT DEFAULT current_user_id(), room INT, body TEXT,
      sent_at TIMESTAMPTZ DEFAULT now());
    CREATE POLICY own ON messages USING (sender = current_user_id())`);
  const agent = new Agent({ keepAlive: true, maxSockets: 16 });
  const { token } = await server.createUser('ada');
  const common = { apikey: publishableKey, authorization: `Bearer ${token}`, 'content-type': 'application/json' };

  const cpuUs =
    (path: string, body?: object, more = {}) =>
    async () => {
      const options = { agent, method: body ? 'POST' : 'GET', headers: { ...common, ...more } };
      const send = () =>
        new Promise<string>((resolve, reject) => {
          request(server.url + path, options, (response) => resolve(text(response)))
            .on('error', reject)
            .end(JSON.stringify(body));
        });
      const before = server.threadCpuNs();
      await Promise.all(Array.from({ length: SESSIONS }, async () => assert.match(await send(), /hello/)));
      return (server.threadCpuNs() - before) / 1000 / SESSIONS;
    };
  await compare('CPU time per INSERT (target: 1.5)', {
    SQL: cpuUs('/v1/api/sql', {
      sql: 'INSERT INTO messages (room, body) VALUES ($1, $2) RETURNING *',
      params: [1, 'hello'],
    }),
    REST: cpuUs('/rest/v1/messages?select=*', { room: 1, body: 'hello' }, { prefer: 'return=representation' }),
  });
  await compare('CPU time per key lookup (target: 1.5)', {
    SQL: cpuUs('/v1/api/sql', { sql: 'SELECT * FROM messages WHERE id = $1', params: [100] }),
    REST: cpuUs('/rest/v1/messages?select=*&id=eq.100'),
  });
  agent.destroy();
  await server.stop();
}

async function realtime(): Promise<void> {
  const config = { ...supabaseConfig, 'supabase.user_sql': true, 'auth.allow_anonymous': true };
  const server = await Server.start({ binary: releaseBinary, config });
  const root = server.root();
  await root.all(`CREATE SHARED TABLE members (login TEXT DEFAULT current_user_id(), room INT,
      PRIMARY KEY (login, room));
    CREATE POLICY own ON members USING (login = current_user_id())`);
  for (const table of ['native', 'channels']) {
    await root.all(`CREATE SHARED TABLE ${table} (id BIGSERIAL PRIMARY KEY, room INT, body TEXT, sent_at TIMESTAMPTZ DEFAULT now());
      CREATE POLICY joined ON ${table} USING (room IN (SELECT room FROM members))`);
  }

  let received = 0;
  for (let i = 0; i < SUBSCRIBERS; i++) {
    const login = await fetch(`${server.url}/v1/api/auth/anonymous`, { method: 'POST' });
    const { access_token } = JSON.parse(await login.text());
    const user = new Client(
      () => server.url,
      () => access_token,
      'visitor',
    );
    await user.ok('INSERT INTO members (room) VALUES (1)');
    const [native, channel] = [await Socket.open(user), await openSocket(server)];
    native.subscribe('room', 'SELECT * FROM native');
    await Promise.all([native.sync(), channel.subscribe(user.token, 'channels'), channel.find('event', 'system')]);
    for (const { ws } of [native, channel]) {
      ws.removeAllListeners('message').on('message', () => received++);
    }
  }

  const cpuUs = (table: string) => async () => {
    const before = server.threadCpuNs();
    for (let i = 0; i < CHANGES; i++) {
      received = 0;
      await root.ok(`INSERT INTO ${table} (room, body) VALUES (1, 'hello')`);
      await becomes(() => received, SUBSCRIBERS);
    }
    return (server.threadCpuNs() - before) / 1000 / CHANGES;
  };
  await compare(`CPU time per change with ${SUBSCRIBERS} subscribers (target: 1.5)`, {
    'live queries': cpuUs('native'),
    channels: cpuUs('channels'),
  });
  await server.stop();
}

async function broadcasts(): Promise<void> {
  const server = await Server.start({ binary: releaseBinary, config: chatConfig });
  await createChat(server);
  await server.root().all(`CREATE TABLE watched (id INT PRIMARY KEY, room TEXT, version INT DEFAULT 0);
    CREATE POLICY joined ON watched USING (room IN (SELECT room FROM members));
    ALTER POLICY everyone ON posts USING (room IN (SELECT room FROM members))`);

  let [received, ids] = [0, 0];
  let onComplete = () => {};
  const members = await Promise.all(Array.from({ length: MEMBERS }, () => createMember(server, 'room')));
  for (const member of members) {
    const { socket } = await enter(server, member, 'room');
    await socket.subscribe(member.token, 'watched', 'changes');
    await socket.find('event', 'system');
    socket.ws.removeAllListeners('message').on('message', () => ++received % MEMBERS === 0 && onComplete());
  }

  // Each change waits for its recipients, so that no work is shared between changes.
  const cpuUs = (table: string) => async () => {
    const before = server.threadCpuNs();
    for (let i = 0; i < INSERTS; i++, await sleep(1)) {
      const delivered = new Promise<void>((resolve) => (onComplete = resolve));
      await members[i % MEMBERS].ok(`INSERT INTO ${table} (id, room) VALUES ($1, 'room')`, [ids++]);
      await delivered;
    }
    return (server.threadCpuNs() - before) / 1000 / INSERTS;
  };
  await compare(`CPU time per change with ${MEMBERS} members (target: 1.5)`, {
    postgres_changes: cpuUs('watched'),
    "a trigger's broadcast": cpuUs('posts'),
  });
  await server.stop();
}

const parts: Record<string, () => Promise<void>> = { shards, sessions, listed, supabase, realtime, broadcasts };
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts)) {
  assert.ok(name in parts, `the parts are ${Object.keys(parts).join(', ')}`);
  await parts[name]();
}
