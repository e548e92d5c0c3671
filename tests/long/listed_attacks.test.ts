// Attacks each template with its own allowed requests, from 1, 30 and 100 accounts (../it/lib/listed_attackers.ts). It
// checks "Attacks from many accounts" in docs/concepts/limits.md.
// KL_IT_TEMPLATE, KL_IT_ACCOUNTS and KL_IT_ATTACK_SECONDS (30) select one template, one number and each run's duration.
// Runs alone: it measures how much CPU time the server uses while a message waits.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { test, type TestContext } from 'node:test';
import { type Caller, open, post, receive } from '../it/lib/attackers.js';
import { parseStatements } from '../it/lib/chat_load.js';
import { Client } from '../it/lib/http.js';
import { attack, type Message, type Plan, type Report } from '../it/lib/listed_attackers.js';
import { abbreviate, findCostliestTexts, Generator, readEntries, sampleRows } from '../it/lib/listed_requests.js';
import { assertTiming, type Random, seeded, sleep } from '../it/lib/random.js';
import { Server } from '../it/lib/server.js';
import { Socket } from '../it/lib/ws.js';

const SECONDS = Number(process.env.KL_IT_ATTACK_SECONDS ?? 30);
const ACCOUNTS = process.env.KL_IT_ACCOUNTS ? [Number(process.env.KL_IT_ACCOUNTS)] : [1, 30, 100];
const VISIT_MS = 250;
const VISITS = (SECONDS * 1000) / VISIT_MS;
const BUDGET_MB = 128;
const FEW_ACCOUNTS = 30; // More attackers can exhaust the memory budget.
const RETRY_MS = 1000;
const WAIT_CPU_MS = 100;
const CHEAP_RESULTS = 1000;
const SUBSCRIPTIONS_PER_SOCKET = 100;
const TIMEOUT_MS = 30_000;
const PASSWORD = 'Long-Enough-7!';
const examples = resolve(import.meta.dirname, '../../examples');

interface Statement {
  sql: string;
  params: unknown[];
}
/** The ordinary use of a template. Nothing here selects what is attacked. */
interface Application {
  namespace: string;
  /** Gives a new account its profile and memberships. The first account is honest. */
  join(account: Client): Promise<void>;
  /** Gives an attacker some rows of its own. */
  populate(account: Client, random: Random): Promise<void>;
  watch(): Statement;
  send(text: string): Statement;
}

function teamChat(statements: Record<string, string>): Application {
  let room: unknown, invitation: unknown;
  const send = (text: string, to = room) => ({ sql: statements.send_message, params: [null, text, null, to] });
  return {
    namespace: 'team',
    async join(account) {
      await account.ok(statements.add_profile, [account.user]);
      room ??= await account.value(statements.create_room, ['General']);
      invitation ??= await account.value('SELECT invitation FROM team.rooms');
      await account.ok(statements.join_room, [invitation]);
    },
    async populate(account, random) {
      const own = await account.value(statements.create_room, ['Private']);
      for (const to of [room, room, ...Array(random.range(1, 7)).fill(own)]) {
        const { sql, params } = send(`${randomUUID()} `.repeat(200), to);
        const [{ id }] = await account.objects(sql, params);
        await account.ok(statements.react, [to, id, '👍']);
      }
    },
    watch: () => ({ sql: statements.messages, params: [room, 50] }),
    send,
  };
}

function assistant(statements: Record<string, string>): Application {
  const conversation = randomUUID();
  const send = (text: string) => ({
    sql: 'INSERT INTO "app"."prompts" ("id","conversation","parts") VALUES ($1,$2,$3) RETURNING *',
    params: [randomUUID(), conversation, [{ type: 'text', text }]],
  });
  return {
    namespace: 'app',
    join: async () => {},
    async populate(account) {
      const { sql, params } = send('word '.repeat(1600));
      await account.ok(sql, params);
      await account.ok("INSERT INTO app.memories (body) SELECT repeat('word ', 200) FROM generate_series(1, 40)");
      await account.ok("INSERT INTO app.notes (name, body) VALUES ('note', 'word')");
    },
    watch: () => ({ sql: statements.exchanges, params: [conversation] }),
    send,
  };
}

const applications: Record<string, typeof teamChat> = { 'team-chat': teamChat, 'common/assistant': assistant };

/** Starts a server with a template and its accounts, which are created before the limits and the lists apply. */
async function deploy(t: TestContext, template: string, attackers: number) {
  // The caches are outside the budget, so they are small.
  const server = await Server.start({
    config: {
      'limits.memory_bytes': BUDGET_MB << 20,
      'storage.resident_bytes': 16 << 20,
      'storage.row_cache_bytes': 4 << 20,
      'storage.write_buffer_bytes': 8 << 20,
      'storage.rocksdb.block_cache_size': 8 << 20,
      'security.trusted_proxy_ranges': ['127.0.0.1'],
    },
  });
  t.after(() => server.stop());
  const root = server.root();
  const directory = join(examples, template, 'migrations');
  const read = (file: string) => readFileSync(join(directory, file), 'utf8');
  const migrations = readdirSync(directory).sort().map(read);
  await server.createUser('backend', 'service');
  for (const sql of migrations) {
    await root.all(sql);
  }
  assert.ok(template in applications, `describe the ordinary use of ${template} in this file`);
  const app = applications[template](parseStatements(read('allowed.sql')));
  const addAccount = async (name: string) => {
    const account = await server.createUser(name, 'user', PASSWORD);
    await app.join(account);
    return account;
  };

  // The honest members take turns, so that none of them exceeds a quota.
  const members = [await addAccount('honest0')];
  const quota = Number(await members[0].value("SELECT min(limit_writes) FROM system.quotas WHERE period = 'minute'"));
  while (members.length * quota < VISITS) {
    members.push(await addAccount(`honest${members.length}`));
  }
  const random = seeded(`${template} with ${attackers}`);
  const limits = migrations.join().matchAll(/length\(.*?(?:<=|BETWEEN \d+ AND) (\d+)/g);
  const bounds = [...new Set([...limits].map(([, n]) => Number(n)))];
  const entries = await readEntries(root);

  // A third of the attackers exceed their quotas during the attack, and a third never do. The others already have.
  // Those come last, because a quota starts again after a minute.
  const accounts: Plan['accounts'] = [];
  for (let i = 0; i < attackers; i++) {
    const account = await addAccount(`hostile${i}`);
    await app.populate(account, random);
    const rows = await sampleRows(root, account, app.namespace);
    const third = Math.floor((3 * i) / attackers);
    accounts.push({ token: account.token, rows, keepsQuotas: third === 1 });
    for (const entry of i === 0 ? entries : []) {
      await findCostliestTexts(server, account, entry, new Generator(random, rows, bounds));
    }
    if (third === 2) {
      const messages = Array.from({ length: quota }, () => app.send('spam'));
      await Promise.all(messages.map(({ sql, params }) => account.sql(sql, params)));
    }
  }

  server.configure({
    'security.user_statements': 'listed',
    'rate_limit.max_queries_per_sec': 1000,
    'rate_limit.max_messages_per_sec': 1000,
    'rate_limit.max_auth_requests_per_ip_per_sec': 20,
  });
  await server.restart();
  const plan: Plan = { url: server.url, seed: random.seed, seconds: SECONDS, entries, bounds, quota, accounts };
  return { server, app, members, plan };
}

/** Logs in, subscribes, sends a message and receives it. Each step is passed to `measure`. */
async function visit(server: Server, app: Application, user: string, measure: Measure): Promise<void> {
  const target = { url: server.url, isSupabase: false };
  const caller: Caller = { address: '198.51.100.1' };
  const request = async (path: string, body: object) => {
    const response = await post(target, caller, path, body);
    assert.ok(response.ok, `${response.status} ${await response.text()}`);
    return (await response.json()) as { access_token?: string };
  };
  const login = await measure('log in', () => request('/v1/api/auth/login', { user, password: PASSWORD }));
  caller.token = login.access_token;
  const ws = await measure('connect', () => open(target, caller));
  try {
    ws.send(JSON.stringify({ type: 'subscribe', subscription: { id: 's', ...app.watch(), options: {} } }));
    await measure('subscribe', () => receive(ws, 'initial_data_batch', TIMEOUT_MS));
    const text = randomUUID();
    await Promise.all([
      measure('receive', () => receive(ws, text, TIMEOUT_MS)),
      measure('send', () => request('/v1/api/sql', app.send(text))),
    ]);
  } finally {
    ws.terminate();
  }
}
type Measure = <T>(step: string, run: () => Promise<T>) => Promise<T>;

function readMemoryMb(server: Server, field: 'VmRSS' | 'VmHWM'): number {
  const status = readFileSync(`/proc/${server.pid}/status`, 'utf8');
  return Math.round(Number(new RegExp(`${field}:\\s+(\\d+)`).exec(status)![1]) / 1024);
}

/** Asserts that the attack has reached the server's expensive paths, instead of being rejected as invalid. */
async function assertEffective(server: Server, { entries }: Plan, { outcomes }: Report): Promise<void> {
  assert.deepEqual(await server.root().rows('SELECT * FROM system.unlisted_statements'), []);
  const having = (pattern: RegExp) =>
    entries.filter(({ name }) => Object.keys(outcomes[name]).some((outcome) => pattern.test(outcome))).length;
  assert.ok(having(/ ok$/) >= entries.length / 2, 'most entries never read or wrote a row');
  for (const pattern of [/request ok/, /keyed ok/, /subscription ok/, /53400/]) {
    assert.ok(having(pattern) > 0, `no outcome matches ${pattern}`);
  }
}

function printEntries(t: TestContext, { entries }: Plan, { outcomes, slowest }: Report): void {
  for (const { name, statements } of entries) {
    const texts = statements.flatMap(({ parameters }) => parameters.flatMap(({ costliest }) => costliest ?? []));
    const parts = [
      JSON.stringify(outcomes[name]),
      `${slowest[name]?.ms.toFixed()} ms with [${slowest[name]?.params}]`,
      ...texts.map(({ text, ms }) => `${ms.toFixed(1)} ms of CPU time with ${abbreviate([text])}`),
    ];
    t.diagnostic(`${name}: ${parts.join('; ')}`);
  }
}

/** Lets an honest member visit every VISIT_MS, and returns the errors. A visit is retried after the status 503. */
async function visitAll(
  server: Server,
  app: Application,
  members: Client[],
  measure: Measure,
  retries = 0,
): Promise<string[]> {
  const failures: string[] = [];
  const attempt = (user: string, left: number): Promise<unknown> =>
    visit(server, app, user, measure).catch(({ message }: Error) =>
      left > 0 && /: 503 .*"retryable":true/.test(message)
        ? sleep(RETRY_MS).then(() => attempt(user, left - 1))
        : failures.push(message),
    );
  const visits: Promise<unknown>[] = [];
  const start = performance.now();
  for (let i = 0; i < VISITS; i++) {
    await sleep(start + i * VISIT_MS - performance.now());
    const { user } = members[i % members.length];
    visits.push(attempt(user, retries));
  }
  await Promise.all(visits);
  return failures;
}

/** One account subscribes to many cheap results, all of which change as fast as a trusted account can write. */
async function runWithChangingResults(t: TestContext): Promise<void> {
  const { server, app, members, plan } = await deploy(t, 'team-chat', 1);
  const root = server.root();
  const room = await root.value("SELECT id FROM team.rooms WHERE name = 'Private'");
  await root.ok("UPDATE team.messages SET body = 'short' WHERE room = $1", [room]);
  const id = await root.value('SELECT max(id) FROM team.messages WHERE room = $1', [room]);
  const attacker = new Client(
    () => server.url,
    () => plan.accounts[0].token,
    'hostile0',
  );
  const changed = new Set<string>();
  for (let first = 0; first < CHEAP_RESULTS; first += SUBSCRIPTIONS_PER_SOCKET) {
    const socket = await Socket.open(attacker, { path: '/v1/ws', keep: false });
    t.after(() => socket.drop());
    for (let i = first; i < first + SUBSCRIPTIONS_PER_SOCKET; i++) {
      socket.handlers.set(`${i}`, ({ type }) => type === 'change' && changed.add(`${i}`));
      socket.send({ type: 'subscribe', subscription: { id: `${i}`, sql: app.watch().sql, params: [room, 1 + i] } });
    }
  }

  let isWriting = true;
  async function write(): Promise<void> {
    while (isWriting) await root.ok('UPDATE team.messages SET body = $1 WHERE id = $2', [randomUUID(), id]);
  }
  const writing = write();
  const waits: number[] = [];
  const failures = await visitAll(server, app, members, async (step, act) => {
    const cpuMs = server.cpuMs();
    const result = await act();
    if (step === 'send' || step === 'receive') waits.push(server.cpuMs() - cpuMs);
    return result;
  });
  isWriting = false;
  await writing;

  t.diagnostic(`the longest wait of a message was ${Math.max(...waits)} ms of CPU time`);
  assert.deepEqual([failures, changed.size], [[], CHEAP_RESULTS]);
  assertTiming(Math.max(...waits) <= WAIT_CPU_MS, `a message waited for ${Math.max(...waits)} ms of CPU time`);
}

async function run(t: TestContext, template: string, accounts: number): Promise<void> {
  const { server, app, members, plan } = await deploy(t, template, accounts);
  const startMb = readMemoryMb(server, 'VmRSS');
  const env = { ...process.env, KL_IT_ATTACKERS: '1' };
  const child = fork(process.argv[1], { env, stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
  t.after(() => child.kill('SIGKILL'));
  const waves: { names: string[]; startMb: number }[] = [];
  const reported = new Promise<Report>((done, fail) => {
    child.on('exit', () => fail(new Error('the attackers have exited')));
    child.on('message', (message: Message) => {
      if ('report' in message) {
        done(message.report);
      } else if (server.alive()) {
        waves.push({ names: message.wave, startMb: readMemoryMb(server, 'VmRSS') });
      }
    });
  });
  child.send(plan);
  await Promise.race([once(child, 'message'), reported]);

  const waits: Record<string, { cpuMs: number; ms: number; wave: string[] }[]> = {};
  const measure: Measure = async (step, act) => {
    const [cpuMs, ms, wave] = [server.cpuMs(), performance.now(), waves.at(-1)!.names];
    const result = await act().catch((error) => {
      throw new Error(`${step}, during ${wave.join(' and ')}: ${error.message}`);
    });
    (waits[step] ??= []).push({ cpuMs: server.cpuMs() - cpuMs, ms: performance.now() - ms, wave });
    return result;
  };
  const visits = visitAll(server, app, members, measure, accounts > FEW_ACCOUNTS ? 10 : 0);
  const report = await reported;
  child.kill('SIGKILL');
  const failures = await visits;
  assert.ok(server.alive(), `the server has exited during ${waves.at(-1)!.names}: ${server.log()}`);
  const growthMb = readMemoryMb(server, 'VmHWM') - startMb;

  printEntries(t, plan, report);
  t.diagnostic(`growth in MB before each wave: ${waves.map((w) => `${w.names[0]} ${w.startMb - startMb}`).join(', ')}`);
  for (const [step, all] of Object.entries(waits)) {
    all.sort((a, b) => b.cpuMs - a.cpuMs);
    const longest = all.slice(0, 3).map((w) => `${w.cpuMs} (${w.ms.toFixed()} elapsed) during ${w.wave.join(' and ')}`);
    t.diagnostic(`${step}, in ms of CPU time: median ${all[all.length >> 1].cpuMs}; longest ${longest.join('; ')}`);
  }

  const maxGrowthMb = (accounts > FEW_ACCOUNTS ? 3 : 2) * BUDGET_MB;
  await t.test(`the server grows by at most ${maxGrowthMb} MB`, (check) => {
    check.diagnostic(`it grew by ${growthMb} MB`);
    assert.ok(growthMb <= maxGrowthMb, `it grew by ${growthMb} MB`);
  });
  await t.test('honest members log in, subscribe and send', () => {
    assert.ok(failures.length === 0, `${failures.length} visits failed:\n${failures.slice(0, 10).join('\n')}`);
  });
  if (accounts === 1) {
    await t.test(`a message waits for at most ${WAIT_CPU_MS} ms of CPU time`, () => {
      const [{ cpuMs, wave }] = waits.send;
      assertTiming(cpuMs <= WAIT_CPU_MS, `one waited for ${cpuMs} ms during ${wave.join(' and ')}`);
    });
  }
  await t.test('no request causes an internal error', () => assert.deepEqual(report.internalErrors.slice(0, 10), []));
  await t.test('the attack is effective', () => assertEffective(server, plan, report));
}

if (process.env.KL_IT_ATTACKERS === undefined) {
  const templates = readdirSync(examples, { recursive: true, encoding: 'utf8' }).filter((name) =>
    existsSync(join(examples, name, 'migrations/allowed.sql')),
  );
  for (const template of process.env.KL_IT_TEMPLATE ? [process.env.KL_IT_TEMPLATE] : templates) {
    for (const accounts of ACCOUNTS) {
      test(`${template} withstands its listed requests from ${accounts} accounts`, (t) => run(t, template, accounts));
    }
  }
  test(`team-chat withstands an account with ${CHEAP_RESULTS} cheap results that all change`, runWithChangingResults);
} else {
  process.once('message', (plan: Plan) => void attack(plan)).on('disconnect', () => process.exit());
}
