// The assistant on PostgreSQL (peer.sql), Redis and a WebSocket gateway (gateway.mjs). The servers and the worker are
// connected by Unix sockets.
//
// The worker sends each batch of tokens to a Redis stream and to the user's channel, in one round trip. That costs less
// than a blocking XREAD for each reply. Redis delivers the published copy only after it has synced the stream's entry.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Postgres } from '../../tests/it/lib/pg.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { INSTALLED, startProcess, startServer } from '../peers/processes.js';
import { type Batch, connect, type GatewayMessage, openPage } from './peer_client.js';
import { CONCURRENCY, fail, generate, HISTORY, type Side, STREAM_GRACE_SECONDS, type User } from './workload.js';

const MODULES = join(INSTALLED, 'gateway');
const PORT = 8080;
const GATEWAY = `ws://127.0.0.1:${PORT}`;
const TOKEN_SECONDS = 86_400;
const POLL_MS = 5000; // finds the jobs whose lease has expired

interface Job {
  prompt: string;
  conversation: number;
  attempt: number;
  user_id: string;
}

function signToken({ name }: User, secret: string): string {
  const encode = (value: object) => Buffer.from(JSON.stringify(value)).toString('base64url');
  const exp = Math.floor(Date.now() / 1000) + TOKEN_SECONDS;
  const signed = `${encode({ alg: 'HS256', typ: 'JWT' })}.${encode({ sub: name, exp })}`;
  return `${signed}.${createHmac('sha256', secret).update(signed).digest('base64url')}`;
}

export async function start(users: User[]): Promise<Side> {
  // The generic plans are right for all users, and spare each call the planner.
  const settings = ['fsync=on', 'statement_timeout=0', 'plan_cache_mode=force_generic_plan', 'random_page_cost=1.1'];
  const postgres = await Postgres.start(settings, undefined, tmpdir());
  const admin = await postgres.connect();
  const run = async (sql: string) => assert.equal((await admin.query(sql)).error, undefined);
  await run(readFileSync(join(import.meta.dirname, 'peer.sql'), 'utf8'));
  for (const { name, conversation, messages } of users) {
    const rows = messages.map(({ role, body }) => `('${name}', ${conversation}, '${role}', '${body}')`);
    await run(`INSERT INTO messages (user_id, conversation, role, body) VALUES ${rows}`);
  }
  for (const sql of ['VACUUM ANALYZE messages', 'CHECKPOINT']) await run(sql);
  const postgresVersion = (await admin.query('SHOW server_version')).rows[0][0]!.split(' ')[0];
  admin.close();

  const dir = makeTempDir();
  const redisSocket = join(dir, 'redis.sock');
  const durability = ['--appendonly', 'yes', '--appendfsync', 'always', '--save', ''];
  startProcess(['redis-server', '--port', '0', '--unixsocket', redisSocket, '--logfile', 'log', ...durability], dir);
  await eventually(() => assert.ok(existsSync(redisSocket)));
  const redisVersion = /v=(\S+)/.exec(execFileSync('redis-server', ['--version'], { encoding: 'utf8' }))![1];

  const secret = crypto.randomUUID();
  const env = { MODULES, PORT, SECRET: secret, POSTGRES_DIR: postgres.dir, REDIS_SOCKET: redisSocket };
  // By default, V8's young generation grows to tens of megabytes, which saves the gateway no CPU time.
  const gateway = [process.execPath, '--max-semi-space-size=1', join(import.meta.dirname, 'gateway.mjs')];
  await startServer(gateway, dir, `http://127.0.0.1:${PORT}`, { ...env, NODE_ENV: 'production' });

  return {
    servers: {
      PostgreSQL: { processName: 'postgres', version: postgresVersion },
      Redis: { processName: 'redis-server', version: redisVersion },
      Gateway: { processName: 'gateway', version: `Node ${process.versions.node}` },
    },
    address: JSON.stringify([postgres.dir, redisSocket]),
    open: (user, listener) => openPage(GATEWAY, signToken(user, secret), user.conversation, listener),

    async checkIsolation(outsider, owner, prompt) {
      async function readAs(token: string): Promise<GatewayMessage[]> {
        const received: GatewayMessage[] = [];
        const { socket, request } = await connect(GATEWAY, token, (message) => received.push(message));
        await request({ type: 'resume', prompt, index: 0 });
        await request({ type: 'load', conversation: owner.conversation, after: 0 });
        socket.close();
        return received.filter(({ text, messages }) => text || messages?.length);
      }
      assert.ok((await readAs(signToken(owner, secret))).some(({ index }) => index === 0));
      assert.deepEqual(await readAs(signToken(outsider, secret)), []);
      await assert.rejects(readAs(signToken(owner, 'another secret')), /code 4401/);

      // No request of the gateway can name a user or a role, so the database's own rules are checked directly.
      const session = await postgres.connect();
      await session.query(`SET ROLE gateway; SET "app.user" = '${outsider.name}'`);
      assert.equal((await session.query(`SELECT FROM messages WHERE user_id = '${owner.name}'`)).tag, 'SELECT 0');
      for (const insert of [
        `(user_id, conversation, body) VALUES ('${owner.name}', ${owner.conversation}, 'text')`,
        `(user_id, conversation, role, body) VALUES ('${outsider.name}', ${outsider.conversation}, 'assistant', '')`,
      ]) {
        assert.equal((await session.query(`INSERT INTO messages ${insert}`)).error?.code, '42501');
      }
      session.close();
    },
  };
}

export async function runWorker(address: string): Promise<void> {
  const [host, redisSocket] = JSON.parse(address);
  const require = createRequire(`${MODULES}/`);
  const [pg, Redis] = [require('pg'), require('ioredis')];
  const options = { host, database: 'postgres', user: 'worker' };
  const pool = new pg.Pool({ ...options, max: 4, idleTimeoutMillis: 0 });
  const listener = new pg.Client(options);
  const redis = new Redis(redisSocket, { enableAutoPipelining: true });
  const call = async (name: string, text: string, values: unknown[]) => (await pool.query({ name, text, values })).rows;

  async function reply({ prompt, conversation, attempt, user_id: user }: Job): Promise<void> {
    const newest = await call('newest', 'SELECT * FROM newest_messages($1, $2, $3)', [user, conversation, HISTORY]);
    const key = `${user}:${prompt}`;
    if (attempt > 1) await redis.del(key);
    const body = await generate(newest, (text, index) => {
      const batch = JSON.stringify({ prompt, index, text } satisfies Batch);
      // The explicit id prevents a retry from repeating a batch.
      return Promise.all([redis.xadd(key, `1-${index}`, 'b', batch), redis.publish(user, batch)]);
    });
    const [{ id }] = await call('store', 'SELECT store_reply($1, $2, $3) AS id', [prompt, attempt, body]);
    const stored = JSON.stringify({ conversation, messages: [{ id, role: 'assistant', body }] });
    await Promise.all([redis.publish(user, stored), redis.expire(key, STREAM_GRACE_SECONDS)]);
  }

  let running = 0;
  let isClaiming = false;
  let mayHaveJobs = false;
  async function claim(): Promise<void> {
    if (isClaiming) return;
    isClaiming = true;
    while (mayHaveJobs && running < CONCURRENCY) {
      mayHaveJobs = false;
      const free = CONCURRENCY - running;
      // The listener's backend is already awake.
      const { rows } = await listener.query({ name: 'claim', text: 'SELECT * FROM claim_jobs($1)', values: [free] });
      mayHaveJobs ||= rows.length === free;
      running += rows.length;
      for (const job of rows) reply(job).then(onReplied, fail);
    }
    isClaiming = false;
  }
  function onReplied(): void {
    running--;
    claim().catch(fail);
  }
  function wake(): void {
    mayHaveJobs = true;
    claim().catch(fail);
  }

  await listener.connect();
  listener.on('notification', wake);
  await listener.query('LISTEN jobs');
  setInterval(wake, POLL_MS);
  wake();
}
