// Runs the team chat through the SDK on three servers, and injects one partial failure at a time. README.md lists
// what it checks. KL_IT_FAULTS='hung disk, leader' selects the faults with a regular expression.
// Runs alone: it measures the time of each recovery.
// Also in qualify: scenarios KL_IT_FAULTS=leader$
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Auth, type ClientOptions, createClient } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { createItems } from '../../sdk/test/lib/native.js';
import { createChat, password } from '../../sdk/test/lib/team_chat.js';
import { firingAlerts, scrapeAll } from '../it/lib/alerts.js';
import { BlockableLog } from '../it/lib/blockable_log.js';
import { assertSameData, findLeader, SECRET, untilHealthy } from '../it/lib/cluster.js';
import { awaitJob, flush } from '../it/lib/cold.js';
import { SmallDisk } from '../it/lib/disks.js';
import { flipBit } from '../it/lib/encryption.js';
import { addressOf, CLIENTS, enterNamespaces, Network, startProxy } from '../it/lib/network.js';
import { startS3 } from '../it/lib/objectstores.js';
import { preload } from '../it/lib/preload.js';
import { eventually, sleep } from '../it/lib/random.js';
import { makeStorageDir, makeTempDir, Server } from '../it/lib/server.js';

enterNamespaces();

const IDS = [1, 2, 3];
const [API_PORT, RPC_PORT] = [8080, 9090];
const FAULT_MS = 25_000;
const SEND_INTERVAL_MS = 500;
const MESSAGES_PER_ATTACHMENT = 10;
const JOB_PAUSE_MS = 8000;
const SLOW_SYNC_MS = 500;
const LIMITS_MS = { write: 10_000, queue: 20_000, stale: 8000, staleIfSilent: 20_000 };
const RECOVERY_MS = 120_000;

const network = await Network.create(IDS);
const urls = IDS.map((id) => `http://${addressOf(id)}:${API_PORT}`);
const disks = IDS.map(() => new SmallDisk(512));
const logs = IDS.map(() => new BlockableLog());
const flags = makeTempDir();
const bucket = await startS3();
const bucketPort = await startProxy(() => ({ host: '127.0.0.1', port: +new URL(String(bucket.config.endpoint)).port }));

// ---- the servers ----

async function startServers(): Promise<Server[]> {
  const slowSync = preload('slow_sync.c');
  const servers = await Promise.all(
    IDS.map((id) =>
      Server.start({
        host: addressOf(id),
        port: API_PORT,
        wrapper: network.on(id),
        dataDir: join(disks[id - 1].path, 'data'),
        env: { ...slowSync, KL_BLOCK_SYNC: join(flags, `hung-${id}`), KL_DELAY_SYNC: join(flags, `slow-${id}`) },
        config: {
          ...logs[id - 1].config,
          'auth.jwt_secret': SECRET,
          'auth.root_password': password,
          'cluster.node_id': id,
          'cluster.peers': IDS.map((peer) => `${peer}@${addressOf(peer)}:${RPC_PORT}@${urls[peer - 1]}`),
          'logging.level': 'info',
          'logging.requests': 'all', // so that every request meets a blocked log
          'metrics.public': true,
          'rate_limit.enable_connection_protection': false,
          'security.user_statements': 'listed',
          'storage.credentials_secret': SECRET,
          'storage.write_buffer_bytes': 16 * 2 ** 20,
        },
      }),
    ),
  );

  // The root token works only on its own machine, so the test uses an administrator's token instead.
  const { token } = await eventually(() => servers[0].login('root', password));
  for (const server of servers) server.rootToken = () => token;
  await untilHealthy(servers);
  return servers;
}

const isReady = (url: string) =>
  fetch(`${url}/health/ready`, { signal: AbortSignal.timeout(1000) }).then(
    async (response) => (await response.text()) !== undefined && response.ok,
    () => false,
  );

/** Starts a load balancer that sends new connections to the ready servers in turn, and returns its URL. */
async function startBalancer(): Promise<string> {
  const ready = new Set(IDS);
  const check = async (id: number) => ((await isReady(urls[id - 1])) ? ready.add(id) : ready.delete(id));
  setInterval(() => IDS.forEach(check), 1000).unref();
  let turn = 0;
  const port = await startProxy(() => ({ host: addressOf([...ready][turn++ % ready.size] ?? 1), port: API_PORT }));
  return `http://${addressOf(CLIENTS)}:${port}`;
}

// ---- the pages ----

const queries = readFileSync(join(import.meta.dirname, '../../examples/team-chat/web/src/queries.ts'), 'utf8');
const MESSAGES = /const MESSAGES = `(.*?)`/s.exec(queries)![1];

/** The ids of the acknowledged messages by their text. */
const acknowledged = new Map<string, bigint>();

/** The texts of the messages whose attachments have not been downloaded yet. */
const uncheckedAttachments: string[] = [];
const attachmentOf = (body: string) => `${body}\n`.repeat(2000);

/** Checks that every server returns the new attachments. */
async function checkAttachments(servers: Server[]): Promise<void> {
  for (const body of uncheckedAttachments.splice(0)) {
    const sql = `SELECT FILE_URL(attachment, 600) FROM team.messages WHERE id = ${acknowledged.get(body)}`;
    for (const server of servers) {
      const response = await fetch(new URL(String(await server.root().value(sql)), server.url));
      assert.equal(await response.text(), attachmentOf(body), `${server.url}, "${body}": status ${response.status}`);
    }
  }
}

/** A user who sends messages through the offline queue, and measures how long it waits and shows old rows. */
class Page {
  readonly worst = { queueMs: 0, staleMs: 0 };
  private readonly client;
  private readonly messages;
  private readonly sending = new Set<Promise<unknown>>();
  private missing?: { id: bigint; since: number };
  private sent = 0;

  constructor(
    readonly name: string,
    options: Pick<ClientOptions, 'url' | 'storage'>,
    private readonly room: unknown,
  ) {
    this.client = createClient({ ...options, auth: Auth.basic(name, password), queue: createQueue(), logLevel: 5 });
    this.messages = this.client.watch<{ id: string; body: string }>(MESSAGES, [room, 50], { table: 'team.messages' });
    this.messages.subscribe(() => undefined);
  }

  send(): void {
    const [body, began] = [`${this.name} ${this.sent++}`, Date.now()];
    const attachment = this.sent % MESSAGES_PER_ATTACHMENT === 0 ? new File([attachmentOf(body)], 'notes.txt') : null;
    if (attachment) uncheckedAttachments.push(body);
    const row = { attachment, body, reply_to: null, room: this.room };
    const work = this.messages.insert(row as never).then(({ id }) => {
      acknowledged.set(body, BigInt(id));
      this.worst.queueMs = Math.max(this.worst.queueMs, Date.now() - began);
      this.sending.delete(work);
    });
    this.sending.add(work);
  }

  /** Measures the time for which the page has claimed to be live without an acknowledged message of another page. */
  observe(): void {
    const { status, rows } = this.messages.getSnapshot();
    const shows = (id: bigint) => rows.some((row) => !row.body.startsWith(this.name) && BigInt(row.id ?? 0) >= id);
    const other = [...acknowledged].findLast(([body]) => !body.startsWith(this.name))?.[1] ?? 0n;
    if (status !== 'live' || (this.missing && shows(this.missing.id))) this.missing = undefined;
    if (status === 'live' && other > 0n && !shows(other)) this.missing ??= { id: other, since: Date.now() };
    this.worst.staleMs = Math.max(this.worst.staleMs, this.missing ? Date.now() - this.missing.since : 0);
  }

  /** Starts reads of the bucket, which may fail. */
  readArchive(): void {
    for (let i = 0; i < 4; i++) this.client.sql('SELECT * FROM team.old').catch(() => undefined);
  }

  drained = () => Promise.all(this.sending);

  assertShows(bodies: unknown[]): void {
    const { status, rows } = this.messages.getSnapshot();
    assert.deepEqual([status, rows.map(({ body }) => body)], ['live', bodies], this.name);
  }

  close = () => this.client.disconnect();
}

// ---- the jobs ----

const jobs = {
  async flush(server: Server): Promise<void> {
    assert.ok(await flush(server.root(), 'team.messages', RECOVERY_MS), 'there was nothing to flush');
  },
  async backup(server: Server): Promise<void> {
    const dir = makeStorageDir();
    const message = await server.root().message(`BACKUP DATABASE TO '${dir}/backup'`);
    const job = await awaitJob(server.root(), /BK-\w+/.exec(message)![0], RECOVERY_MS);
    assert.equal(job.status, 'completed', JSON.stringify(job));
    rmSync(dir, { recursive: true });
  },
};

/** Repeats each job until the time `until`, and retries failures. Records how long its first success took. */
async function repeatJobs(server: Server, until: number, firstMs: Record<string, number>): Promise<void> {
  const began = Date.now();
  const loops = Object.entries(jobs).map(async ([name, run]) => {
    while (Date.now() < until) {
      await eventually(() => run(server), RECOVERY_MS);
      firstMs[name] ??= Date.now() - began;
      await sleep(Math.max(0, Math.min(JOB_PAUSE_MS, until - Date.now()))); // limits the load
    }
  });
  await Promise.all(loops);
}

// ---- the faults ----

interface Fault {
  inject(id: number, server: Server): unknown;
  /** The kinds of problem of which one must be reported. */
  problems: RegExp;
  /** Returns the servers that must accept writes; by default, all others. */
  healthy?(id: number): number[];
  meanwhile?(page: Page): void;
  /** The server does not respond to clients. */
  isSilent?: boolean;
  /** The fault is not repeated for a follower, because it needs a leader or affects all servers. */
  needsLeader?: boolean;
  /** The problem is not critical, so its alert fires only after an hour. */
  isWarning?: boolean;
  /** The injected delay. Each limit grows by five times this value. */
  delayMs?: number;
  /** The job that cannot complete during the fault. */
  blockedJob?: keyof typeof jobs;
}

const others = (id: number) => IDS.filter((other) => other !== id);

/** Changes one bit in the largest table file of the store, and has the server read it. */
async function corrupt(_: number, server: Server): Promise<void> {
  const dir = join(server.dataDir, 'rocksdb');
  const files = readdirSync(dir).filter((name) => name.endsWith('.sst'));
  const [{ path, size }] = files
    .map((name) => ({ path: join(dir, name), size: statSync(join(dir, name)).size }))
    .sort((a, b) => b.size - a.size);
  flipBit(path, Math.floor(size / 2));
  assert.equal((await server.root().sql('SELECT count(body) FROM filler')).error?.sqlstate, 'XX001');
}

const slowDown = (id: number) => writeFileSync(join(flags, `slow-${id}`), String(SLOW_SYNC_MS));
const slowDisk = { healthy: () => IDS, problems: /disk_slow/, isWarning: true, delayMs: SLOW_SYNC_MS };

const faults: Record<string, Fault> = {
  'full partition': { inject: (id) => network.separate([id], others(id)), problems: /server_away/ },
  'cannot send': { inject: (id) => network.lose([id], others(id)), problems: /server_away/ },
  'cannot receive': { inject: (id) => network.lose(others(id), [id]), problems: /server_away/ },
  'partial partition': {
    inject: (id) => network.separate([id], [others(id)[0]]),
    healthy: (id) => others(id).slice(1),
    problems: /server_away/,
  },
  'silent server': {
    inject: (id) => network.separate([id], [...others(id), CLIENTS]),
    problems: /server_away/,
    isSilent: true,
  },
  'hung disk': { inject: (id) => writeFileSync(join(flags, `hung-${id}`), ''), problems: /disk_stalled/ },
  'slow disk': { ...slowDisk, inject: slowDown },
  'three slow disks': { ...slowDisk, inject: () => IDS.forEach(slowDown), needsLeader: true },
  'blocked log': { inject: (id) => logs[id - 1].block(), healthy: () => IDS, problems: /log_blocked/, isWarning: true },
  'full disk': { inject: (id) => disks[id - 1].fill(), problems: /server_full|disk_full/ },
  'corrupt disk': { inject: corrupt, problems: /store_repaired/ },
  'unreachable API address': {
    inject: (id) => network.lose(others(id), [id], API_PORT),
    problems: /cannot_forward/,
    needsLeader: true,
  },
  'silent bucket': {
    inject: () => network.lose(IDS, [CLIENTS], bucketPort),
    meanwhile: (page) => page.readArchive(),
    healthy: () => IDS,
    problems: /storage_away/,
    blockedJob: 'backup',
    needsLeader: true,
  },
};

function heal(): void {
  network.heal();
  for (const id of IDS) {
    rmSync(join(flags, `hung-${id}`), { force: true });
    rmSync(join(flags, `slow-${id}`), { force: true });
    rmSync(join(disks[id - 1].path, 'data/raft/repaired'), { force: true });
    disks[id - 1].removeFiller();
    logs[id - 1].unblock();
  }
}

/** Runs a statement on one server, and returns its rows, or undefined if it fails or times out. */
async function attempt(server: Server, sql: string, graceMs = 0): Promise<string[][] | undefined> {
  const response = await fetch(`${server.url}/v1/api/sql`, {
    method: 'POST',
    headers: { authorization: `Bearer ${server.rootToken()}`, 'content-type': 'application/json' },
    body: JSON.stringify({ sql }),
    signal: AbortSignal.timeout(2000 + graceMs),
  }).catch(() => undefined);
  const reply = await response?.json().catch(() => undefined);
  return response?.ok ? (reply?.results[0].rows ?? []) : undefined;
}

async function problemsOf(servers: Server[]): Promise<string[]> {
  const all = await Promise.all(servers.map((server) => attempt(server, 'SELECT problem FROM system.problems')));
  return [...new Set(all.flatMap((rows) => rows?.flat() ?? []))].sort();
}

/** Returns the longest time for which no write to the server succeeded. */
async function measureWrites(server: Server, until: number, graceMs: number): Promise<number> {
  let [worstMs, last] = [0, Date.now()];
  while (Date.now() < until) {
    const isWritten = await attempt(server, 'INSERT INTO probes VALUES (1)', graceMs);
    worstMs = Math.max(worstMs, Date.now() - last);
    last = isWritten ? Date.now() : last;
    await sleep(200); // limits the load
  }
  return worstMs;
}

test('the team chat survives partial failures', async (t) => {
  const servers = await startServers();
  const pages: Page[] = [];
  t.after(async () => {
    await Promise.all(pages.map((page) => page.close()));
    await Promise.all([bucket.stop(), ...servers.map((server) => server.kill())]);
    for (const log of logs) log.close();
  });
  const root = servers[0].root();
  await createChat(t, servers[0]);
  const endpoint = `http://${addressOf(CLIENTS)}:${bucketPort}`;
  const config = JSON.stringify({ ...bucket.config, endpoint, allow_http: true });
  await root.all(`ALTER TABLE team.messages SET (USER_WRITES = '100000 per minute, 1000000 per day');
    CREATE STORAGE cold TYPE s3 BUCKET '${bucket.bucket}' CREDENTIALS '${JSON.stringify(bucket.credentials)}'
      CONFIG '${config}';
    CREATE TABLE team.old (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold', ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO team.old VALUES (1); ALLOW STATEMENT old AS $$SELECT * FROM team.old$$;
    CREATE TABLE probes (n INT); CREATE TABLE filler (id INT PRIMARY KEY, body TEXT);
    INSERT INTO filler SELECT n, md5(n::text) || md5((-n)::text) FROM generate_series(1, 100000) n`);
  await flush(root, 'team.old', RECOVERY_MS);

  // Three users have all URLs, and begin with different servers. Three others have only that of the load balancer.
  const balancer = await startBalancer();
  let room: unknown, invitation: unknown;
  for (const i of [0, 1, 2, 3, 4, 5]) {
    const name = `${i < 3 ? 'direct' : 'balanced'}${i}`;
    const user = await servers[0].createUser(name);
    await user.ok('INSERT INTO "team"."people" ("name") VALUES ($1)', [name]);
    room ??= await user.value('SELECT "team"."create_room"("title" => $1) r', ['Room']);
    invitation ??= await root.value('SELECT invitation FROM team.rooms');
    await user.ok('SELECT "team"."join_room"("code" => $1) r', [invitation]);
    const url = i < 3 ? [...urls.slice(i), ...urls.slice(0, i)] : balancer;
    pages.push(new Page(name, { url, storage: await openAsyncStorage(createItems(new Map())) }, room));
  }

  /** Runs `work` while the pages send messages. Afterward, checks the stored messages and what each page shows. */
  async function whileChatting(work: () => Promise<void>): Promise<void> {
    for (const page of pages) Object.assign(page.worst, { queueMs: 0, staleMs: 0 });
    const sender = setInterval(() => pages.forEach((page) => page.send()), SEND_INTERVAL_MS);
    const observer = setInterval(() => pages.forEach((page) => page.observe()), 100);
    try {
      await work();
    } finally {
      clearInterval(sender);
      heal();
      await Promise.all(pages.map((page) => page.drained()));
      await untilHealthy(servers);
      clearInterval(observer);
    }
    const stored = await root.rows('SELECT body, id FROM team.messages ORDER BY id DESC');
    assert.deepEqual(stored.map(String).sort(), [...acknowledged].map(String).sort());
    await checkAttachments(servers);
    const bodies = stored.slice(0, 50).map(([body]) => body);
    await eventually(() => pages.forEach((page) => page.assertShows(bodies)), LIMITS_MS.queue);
    await eventually(async () => assert.deepEqual(await problemsOf(servers), []), RECOVERY_MS);
    assert.deepEqual(firingAlerts([await scrapeAll(urls)]), []);
  }

  async function restartAll(meanwhile?: () => Promise<unknown>): Promise<void> {
    for (const server of servers) {
      await server.stop();
      await meanwhile?.();
      await server.start();
      await untilHealthy(servers);
      await meanwhile?.();
    }
  }

  const selected = new RegExp(process.env.KL_IT_FAULTS ?? '');
  for (const [kind, fault] of Object.entries(faults)) {
    for (const role of fault.needsLeader ? ['leader'] : ['leader', 'follower']) {
      if (!selected.test(`${kind}, ${role}`)) continue;
      await t.test(`${kind}, ${role}`, async () => {
        if (fault.inject === corrupt) await restartAll(); // writes the stores' files, and empties the caches
        const id = servers.indexOf(await findLeader(servers)) + 1;
        const victim = role === 'leader' ? id : others(id).at(-1)!;
        const problems = new Set<string>();
        let scrape = await scrapeAll(urls);
        const graceMs = 5 * (fault.delayMs ?? 0);
        const jobMs: Record<string, number> = {};
        let stalledJobs: string[] = [];
        let writeMs = 0;
        await whileChatting(async () => {
          await fault.inject(victim, servers[victim - 1]);
          const until = Date.now() + FAULT_MS;
          const healthy = fault.healthy?.(victim) ?? others(victim);
          const writes = Promise.all(healthy.map((other) => measureWrites(servers[other - 1], until, graceMs)));
          const maintenance = repeatJobs(servers[healthy[0] - 1], until, jobMs);
          pages.forEach((page) => fault.meanwhile?.(page));
          const isReported = () => [...problems].some((problem) => fault.problems.test(problem));
          const pendingJobs = () => Object.keys(jobs).filter((name) => name !== fault.blockedJob && !(name in jobMs));
          // A fault can be repaired automatically, so the alerts are evaluated for the last time of its problem.
          while (Date.now() < until || ((!isReported() || pendingJobs().length > 0) && Date.now() < until + 60_000)) {
            const [current, latest] = await Promise.all([problemsOf(servers), scrapeAll(urls)]);
            for (const problem of current) problems.add(problem);
            scrape = current.some((problem) => fault.problems.test(problem)) ? latest : scrape;
            await sleep(500); // polling interval
          }
          writeMs = Math.max(...(await writes));
          stalledJobs = pendingJobs();
          heal();
          await maintenance;
        });
        // promtool blocks this process, so it runs after the pages have finished measuring.
        const alerts = firingAlerts([scrape], fault.isWarning ? 62 : 2);

        const [queueMs, staleMs] = (['queueMs', 'staleMs'] as const).map((key) => pages.map((page) => page.worst[key]));
        console.log(`${kind}, ${role}: write ${writeMs} ms; queue ${queueMs} ms; stale ${staleMs} ms`);
        console.log(`  problems: ${[...problems].join(', ')}; alerts: ${alerts.join(', ')}`);
        console.log(`  first flush ${jobMs.flush} ms; first backup ${jobMs.backup} ms`);
        const staleLimitMs = LIMITS_MS[fault.isSilent ? 'staleIfSilent' : 'stale'];
        assert.ok(writeMs <= LIMITS_MS.write + graceMs, 'a healthy server did not accept a write in time');
        assert.ok(Math.max(...queueMs) <= LIMITS_MS.queue + graceMs, 'a queue did not resume in time');
        assert.ok(Math.max(...staleMs) <= staleLimitMs + graceMs, 'a page was stale');
        assert.deepEqual(stalledJobs, [], 'a job did not complete during the fault');
        assert.match([...problems].join(), fault.problems);
        assert.ok(alerts.includes(fault.isWarning ? 'KalamDBWarning' : 'KalamDBProblem'), 'the alert has not fired');
      });
    }
  }

  if (selected.test('rolling restart')) {
    await t.test('a rolling restart fires no alert', async () => {
      // The scrapes count as 15 seconds apart, so each restart takes that long.
      const scrapes = [await scrapeAll(urls)];
      await whileChatting(() => restartAll(async () => scrapes.push(await scrapeAll(urls))));
      assert.deepEqual(firingAlerts(scrapes), []);
    });
  }
  await assertSameData(servers);
});
