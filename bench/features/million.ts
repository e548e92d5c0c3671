// Measures how the server's costs depend on the number of users. See README.md.
//
//   make bench NAME=million [ARGS='[--users N] [--messages N] [--dir DIRECTORY] [PART...]']
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { SCALE_OUTPUT, type Scale } from '../../scripts/docs/benchmark_users.js';
import { Client, postText } from '../../tests/it/lib/http.js';
import { Postgres } from '../../tests/it/lib/pg.js';
import { Server, releaseBinary } from '../../tests/it/lib/server.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { logIn, stopAll } from '../../ui/test/lib/ui.js';
import { isComparison, recordCost } from '../lib/metrics.js';

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: { users: { type: 'string' }, messages: { type: 'string' }, dir: { type: 'string' } },
});
const users = Number(options.users ?? 1_000_000),
  messages = Number(options.messages ?? 20);
const SAMPLE = 1000; // the number of users who send the measured requests
const IDLE_SECONDS = 20;
const COLUMNS = 'room INT, body TEXT, sent_at TIMESTAMP DEFAULT now()';

assert.ok(!isComparison || !options.dir, 'AGAINST excludes --dir, because each build needs its own database');
if (options.dir) mkdirSync(options.dir, { recursive: true });
const server = await Server.start({
  binary: releaseBinary,
  dir: options.dir,
  config: {
    'auth.allow_anonymous': true,
    'rate_limit.max_signups_per_ip_per_hour': 0,
    'flush.check_interval_seconds': 1,
    // These are the server's defaults, which the test library would disable.
    'flush.default_row_limit': 10_000,
    'flush.default_time_interval': 3600,
  },
});
const root = server.root();

// ---- measuring ----

const below = (n: number) => Math.floor(Math.random() * n);
function print(label: string, value: number, unit: string): void {
  console.log(`${label.padEnd(64)} ${value.toLocaleString('en-US', { maximumSignificantDigits: 3 })} ${unit}`);
  if (label !== 'users') recordCost(`${state.count} users: ${label.trim()}${unit && `, ${unit}`}`, value);
}
const processValue = (file: string, name: string) =>
  Number(new RegExp(`${name}:\\s*(\\d+)`).exec(readFileSync(`/proc/${server.pid}/${file}`, 'utf8'))![1]);

async function storeBytes(): Promise<number> {
  return Number(/^kalamdb_store_disk_bytes (\d+)/m.exec(await (await fetch(`${server.url}/metrics`)).text())![1]);
}

async function elapsedMs(work: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await work();
  return performance.now() - start;
}

/** Runs `work` several times in sequence, and returns the server's mean CPU time in milliseconds. */
async function cpuMs(count: number, work: (i: number) => Promise<unknown>): Promise<number> {
  const start = server.threadCpuNs();
  for (let i = 0; i < count; i++) await work(i);
  return (server.threadCpuNs() - start) / 1e6 / count;
}

/** Waits until RocksDB has finished the compactions that earlier writes caused. */
async function settle(): Promise<void> {
  for (let before = -1; before !== (before = server.threadCpuNs('rocksdb'));) await sleep(2000);
}

async function waitForJobs(): Promise<void> {
  const count = (statuses: string) => root.value(`SELECT count(*)::int FROM system.jobs WHERE status IN (${statuses})`);
  while (await count(`'new', 'queued', 'running', 'retrying'`)) await sleep(200);
  assert.equal(await count(`'failed'`), 0);
}

// ---- loading ----

interface Account {
  id: string;
  token: string;
}
const stateFile = `${server.dir}/users.json`;
const state: { count: number; sample: Account[] } = existsSync(stateFile)
  ? JSON.parse(readFileSync(stateFile, 'utf8'))
  : { count: 0, sample: [] };
const clientOf = ({ id, token }: Account) =>
  new Client(
    () => server.url,
    () => token,
    id,
  );
const sampled = (i: number) => clientOf(state.sample[i % state.sample.length]!);

// A message is a random excerpt of 130 bytes from a text whose words have a skewed distribution.
const words = Array.from({ length: 5000 }, () => below(36 ** (2 + below(6))).toString(36));
const corpus = Array.from({ length: 2_000_000 }, () => words[Math.floor(words.length ** Math.random()) - 1]).join(' ');
function body(): string {
  const start = below(corpus.length - 130);
  return corpus.slice(start, start + 130);
}
const insert = (count: number) =>
  `INSERT INTO messages (room, body) VALUES ${Array.from({ length: count }, () => `(${below(4)}, '${body()}')`)}`;

async function signUp(): Promise<Account> {
  const response = await postText(`${server.url}/v1/api/auth/anonymous`, {}, '');
  if (!response.ok) throw new Error(await response.text());
  const { user, access_token } = (await response.json()) as { user: { id: string }; access_token: string };
  return { id: user.id, token: access_token };
}

/** Adds users with their messages until there are `total`, and keeps a uniform sample of them (Algorithm R). */
async function load(total: number): Promise<void> {
  for (const table of state.count === 0 ? ['messages', 'drafts', 'notes', 'reactions', 'summaries'] : []) {
    await root.all(`CREATE USER TABLE ${table} (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), ${COLUMNS});
      CREATE INDEX ON ${table} (room, id)`);
  }
  const ms = await elapsedMs(() =>
    Promise.all(
      Array.from({ length: 128 }, async () => {
        while (state.count < total) {
          const index = state.count++,
            account = await signUp(),
            slot = index < SAMPLE ? index : below(index + 1);
          const response = await clientOf(account).post('/v1/api/sql', { sql: insert(messages) });
          if (!response.ok) throw new Error(await response.text());
          if (slot < SAMPLE) state.sample[slot] = account;
          if (index % 50_000 === 49_999) console.error(`loaded ${index + 1} users`);
        }
      }),
    ),
  );
  writeFileSync(stateFile, JSON.stringify(state));
  print(`\nLoading up to ${total} users`, ms / 1000, 's');
}

// ---- parts ----

/** Restarts the server, and measures the costs that must not depend on the number of users. */
async function costs(): Promise<Scale['stages'][number]> {
  await server.kill();
  const recovery_ms = await elapsedMs(() => server.start());
  await settle();
  await server.restart();
  const startup_ms = server.threadCpuNs() / 1e6;
  await settle();
  return {
    users: state.count,
    recovery_ms,
    startup_ms,
    idle_percent: (await cpuMs(IDLE_SECONDS, () => sleep(1000))) / 10,
    idle_mb: (processValue('status', 'VmRSS') * 1024) / 1e6,
    newest_ms: await cpuMs(SAMPLE, (i) => sampled(i).ok('SELECT * FROM messages ORDER BY id DESC LIMIT 50')),
    insert_ms: await cpuMs(SAMPLE, (i) => sampled(i).ok(insert(1))),
    status_ms: await cpuMs(200, async () => (await fetch(`${server.url}/v1/api/auth/status`)).text()),
    metric_ms: await cpuMs(200, () =>
      root.value(`SELECT metric_value FROM system.stats WHERE metric_name = 'total_users'`),
    ),
    user_ms: await cpuMs(200, (i) => root.value('SELECT role FROM system.users WHERE user_id = $1', [sampled(i).user])),
    page_ms: await cpuMs(200, (i) =>
      root.ok('SELECT * FROM system.users WHERE user_id >= $1 ORDER BY user_id LIMIT 50', [sampled(i).user]),
    ),
  };
}

async function scale(): Promise<void> {
  const result: Scale = { date: new Date().toISOString().slice(0, 10), messages, stages: [] };
  for (const total of [...[1e3, 1e4, 1e5].filter((n) => n >= state.count && n < users), users]) {
    await load(total);
    const stage = await costs();
    result.stages.push(stage);
    Object.entries(stage).forEach(([key, value]) => print(key, value, ''));
  }
  print('Size of the store, including the accounts', (await storeBytes()) / users / messages, 'bytes per message');
  mkdirSync(dirname(SCALE_OUTPUT), { recursive: true });
  const round = (_: string, value: unknown) => (typeof value === 'number' ? Number(value.toPrecision(3)) : value);
  writeFileSync(SCALE_OUTPUT, `${JSON.stringify(result, round, 2)}\n`);
}

/** Measures the time from reloading a page of the console until the last of its first responses. */
async function consolePages(): Promise<void> {
  const { page, check } = await logIn(server, 'sql', { user: `admin${Date.now()}` });
  let lastResponse = 0;
  page.on('requestfinished', () => (lastResponse = performance.now()));
  for (const [title, address] of [
    ['Overview', ''],
    ['Users', 'users'],
  ]) {
    await page.goto('about:blank');
    const start = performance.now();
    await page.goto(`${server.url}/ui/#/${address}`, { waitUntil: 'networkidle' });
    print(`The console's ${title} page`, lastResponse - start, 'ms');
    await page.getByRole('heading', { name: title, exact: true }).first().waitFor();
  }
  check();
  await stopAll();
}

async function connections(): Promise<void> {
  const sockets: Socket[] = [];
  for (const count of [0, 18_000]) {
    while (sockets.length < count) sockets.push(await Socket.open(sampled(sockets.length)));
    const accounts = await Promise.all(Array.from({ length: 200 }, signUp));
    const logOut = async (i: number) => assert.ok((await clientOf(accounts[i]!).post('/v1/api/auth/logout', '')).ok);
    print(`A logout with ${count} connections`, await cpuMs(accounts.length, logOut), 'ms of CPU');
  }
  print(
    'A client that reconnects and subscribes',
    await cpuMs(SAMPLE, async (i) => {
      const socket = await Socket.open(sampled(i));
      socket.subscribe('s', 'SELECT * FROM messages', {});
      await socket.find(({ type }) => type === 'initial_data_batch');
      await socket.close();
    }),
    'ms of CPU',
  );
  sockets.forEach((socket) => socket.drop());
}

async function stream(): Promise<void> {
  await root.ok(`CREATE TABLE readings (id BIGINT PRIMARY KEY, value DOUBLE PRECISION)
    WITH (TYPE = 'STREAM', TTL_SECONDS = 3600, MAX_BUFFER = 1000000)`);
  const rows = (first: number) => Array.from({ length: 1000 }, (_, i) => `(${first + i}, ${below(1000)}.5)`);
  print(
    'INSERT into a STREAM table',
    await cpuMs(1000, (i) => root.ok(`INSERT INTO readings VALUES ${rows(i * 1000)}`)),
    'µs of CPU per row',
  );
  print(
    `The newest of its ${await root.value('SELECT count(*) FROM readings')} rows`,
    await cpuMs(100, () => root.value('SELECT id FROM readings ORDER BY _seq DESC LIMIT 1')),
    'ms of CPU',
  );
  await root.ok('DROP TABLE readings');
  await waitForJobs();
}

/** PostgreSQL gets the rows of at most 100,000 users, so the results are per row. */
async function index(): Promise<void> {
  const ms = await elapsedMs(() => root.ok('CREATE INDEX ON messages (sent_at)'));
  print('CREATE INDEX', (ms * 1000) / state.count / messages, 'µs per row');
  const postgres = await Postgres.start(['fsync=on', 'statement_timeout=0']),
    pg = await postgres.connect();
  const rows = Math.min(state.count, 100_000) * messages;
  await pg.ok(`CREATE TABLE messages (owner UUID, id BIGINT, ${COLUMNS});
    INSERT INTO messages SELECT md5((i / ${messages})::text)::uuid, i, i % 4, '${body()}', clock_timestamp()
      FROM generate_series(1, ${rows}) i;
    ALTER TABLE messages ADD PRIMARY KEY (owner, id); CREATE INDEX ON messages (owner, room, id)`);
  const size = await pg.ok(`SELECT pg_total_relation_size('messages')`);
  print('Size in PostgreSQL', Number(size.rows[0]![0]) / rows, 'bytes per message');
  print(
    'CREATE INDEX in PostgreSQL',
    ((await elapsedMs(() => pg.ok('CREATE INDEX ON messages (owner, sent_at)'))) * 1000) / rows,
    'µs per row',
  );
  pg.close();
  await postgres.stop();
}

async function erase(): Promise<void> {
  const leaving = state.sample.splice(0, 50),
    size = await storeBytes(),
    before = processValue('io', 'wchar');
  writeFileSync(stateFile, JSON.stringify(state));
  print(
    '50 erasures',
    (await elapsedMs(async () => {
      await Promise.all(leaving.map(({ id }) => root.ok(`DROP USER '${id}' IMMEDIATELY`)));
      while (await root.value('SELECT count(*)::int FROM system.erasures WHERE done_at IS NULL')) await sleep(500);
    })) / 1000,
    's',
  );
  print('Bytes written for them', (processValue('io', 'wchar') - before) / size, 'times the store');
}

async function drop(): Promise<void> {
  async function medianReadMs(goesOn: (count: number) => boolean): Promise<number> {
    const times: number[] = [];
    while (goesOn(times.length)) {
      times.push(await elapsedMs(() => sampled(times.length).ok('SELECT * FROM notes')));
      await sleep(10);
    }
    return times.sort((a, b) => a - b)[times.length >> 1]!;
  }
  print('Reading another table before DROP TABLE', await medianReadMs((count) => count < 300), 'ms');
  let isDropping = true;
  const reads = medianReadMs(() => isDropping);
  const ms = await cpuMs(1, () => root.ok('DROP TABLE messages').then(waitForJobs));
  isDropping = false;
  print('Reading another table during DROP TABLE', await reads, 'ms');
  print('DROP TABLE and its cleanup', (ms * 1000) / state.count / messages, 'µs of CPU per row');
}

const parts: Record<string, () => Promise<void>> = {
  scale,
  console: consolePages,
  connections,
  stream,
  index,
  erase,
  drop,
};
for (const name of positionals.length > 0 ? positionals : Object.keys(parts)) {
  assert.ok(name in parts, `unknown part "${name}": the parts are ${Object.keys(parts).join(', ')}`);
  if (name !== 'scale' && state.count < users) await load(users);
  await settle();
  await parts[name]!();
}
await server.stop();
