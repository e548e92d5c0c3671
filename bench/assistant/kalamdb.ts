// The assistant on KalamDB, with the features and SDK calls of the assistant template: a USER table, a fair topic, a
// live query and a durable stream for each reply.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { Auth, createClient, LogLevel } from '@kalamdb/client';
import { readStream, writeStream } from '@kalamdb/client/streams';
import { createConsumerClient, runConsumer } from '@kalamdb/consumer';
import { releaseBinary, Server } from '../../tests/it/lib/server.js';
import {
  CONCURRENCY,
  fail,
  forEachConcurrently,
  generate,
  HISTORY,
  type Message,
  type Side,
  STREAM_GRACE_SECONDS,
  type StoredMessage,
  type User,
} from './workload.js';

const PASSWORD = 'Long-Enough-7!';
const STREAM_TTL_SECONDS = 3600;

/** The defaults that test servers change. Only logins stay cheap and unlimited, which speeds up the setup. */
const DEFAULTS = {
  'rate_limit.max_queries_per_sec': 1000,
  'rate_limit.max_messages_per_sec': 1000,
  'logging.level': 'info',
  'flush.default_row_limit': 10_000,
  'flush.default_time_interval': 3600,
  'execution.statement_timeout_ms': 30_000,
  'execution.transaction_timeout_ms': 10_000,
};

const TABLES = `
  CREATE NAMESPACE app;
  CREATE USER TABLE app.messages (
    id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), conversation INT NOT NULL, role TEXT NOT NULL DEFAULT 'user',
    body TEXT NOT NULL);
  CREATE INDEX ON app.messages (conversation, id);
  REVOKE INSERT, UPDATE, DELETE ON app.messages FROM authenticated;
  GRANT INSERT (conversation, body) ON app.messages TO authenticated;
  CREATE USER 'backend' WITH PASSWORD '${PASSWORD}' ROLE 'service'`;
const QUEUE = `
  CREATE TOPIC app.failed;
  CREATE TOPIC app.work
    WITH (fair = true, visibility_timeout_seconds = 10, max_deliveries = 10, dead_letter = 'app.failed');
  ALTER TOPIC app.work ADD SOURCE app.messages ON INSERT WHERE role = 'user'`;
const CONVERSATION = 'SELECT id, role, body FROM app.messages WHERE conversation = $1 ORDER BY id';
const SEND = 'INSERT INTO app.messages (conversation, body) VALUES ($1, $2)';

const streamOf = (prompt: string) => `replies/${prompt}`;

export async function start(users: User[]): Promise<Side> {
  // Linux can divide the CPU time between sessions, and the peer's servers have their own.
  const server = await Server.start({ binary: releaseBinary, port: 8080, wrapper: ['setsid'], config: DEFAULTS });
  const { url } = server;
  const root = server.root();
  await root.all(TABLES);
  const tokens = new Map<User, string>();
  await forEachConcurrently(users, async (user) => {
    tokens.set(user, (await server.createUser(user.name)).token);
    const rows = user.messages.map(({ role, body }) => `(${user.conversation}, '${role}', '${body}')`);
    await root.ok(
      `EXECUTE AS USER '${user.name}' (INSERT INTO app.messages (conversation, role, body) VALUES ${rows})`,
    );
  });
  await root.all(QUEUE);
  const version = execFileSync(releaseBinary, ['--version'], { encoding: 'utf8' }).split(/\s/)[1];

  return {
    servers: { KalamDB: { processName: 'kalamdb-server', version } },
    address: url,

    async open(user, { show, connected }) {
      const token = tokens.get(user)!;
      const client = createClient({ url, auth: Auth.jwt(token), onConnect: connected, logLevel: LogLevel.Error });
      const watch = client.watch<StoredMessage>(CONVERSATION, [user.conversation]);
      const unsubscribe = watch.subscribe(({ status, rows, error }) => {
        if (status === 'live') show(rows);
        else if (status === 'error') fail(error);
      });
      await watch.ready();
      return {
        token,
        send: (body) => client.query(SEND, [user.conversation, body]),
        async follow(prompt, onText, signal) {
          try {
            for await (const text of readStream(client, streamOf(prompt), { signal })) onText(text);
          } catch (error) {
            if (!signal.aborted) fail(error);
          }
        },
        close() {
          unsubscribe();
          void client.disconnect();
        },
      };
    },

    async checkIsolation(outsider, owner, prompt) {
      const token = tokens.get(outsider)!;
      const client = createClient({ url, auth: Auth.jwt(token) });
      const denied = { sqlstate: '42501' };
      assert.deepEqual(await client.sql(CONVERSATION, [owner.conversation]), []);
      for (const [sql, params] of [
        [`EXECUTE AS USER '${owner.name}' (${CONVERSATION})`, [owner.conversation]],
        [`EXECUTE AS USER '${owner.name}' (${SEND})`, [owner.conversation, 'text']],
        [
          "INSERT INTO app.messages (conversation, role, body) VALUES ($1, 'assistant', 'text')",
          [outsider.conversation],
        ],
      ] as const) {
        await assert.rejects(client.query(sql, [...params]), denied);
      }

      const statusOf = async (bearer: string, query: string, init = {}) => {
        const headers = { authorization: `Bearer ${bearer}`, 'content-type': 'text/plain' };
        return (await fetch(`${url}/v1/streams/${streamOf(prompt)}?${query}`, { headers, ...init })).status;
      };
      assert.equal(await statusOf(tokens.get(owner)!, 'offset=-1'), 200);
      assert.equal(await statusOf(token, 'offset=-1'), 404);
      assert.equal(await statusOf(token, `offset=-1&user_id=${owner.name}`), 403);
      assert.equal(await statusOf(token, `user_id=${owner.name}`, { method: 'POST', body: 'text' }), 403);
      const wronglySigned = tokens.get(owner)!.replace(/[^.]+$/, token.split('.')[2]);
      assert.equal(await statusOf(wronglySigned, 'offset=-1'), 401);
    },
  };
}

export async function runWorker(url: string): Promise<void> {
  const client = createConsumerClient({ url, auth: Auth.basic('backend', PASSWORD) });
  await runConsumer<{ id: string; conversation: number }>({
    client,
    name: 'assistant',
    topic: 'app.work',
    groupId: 'replies',
    start: 'earliest',
    concurrency: CONCURRENCY,
    retry: { maxAttempts: 1 },
    onError: ({ error }) => fail(error),
    async onChange(job, { data: { id, conversation }, user }) {
      const newest = await job.asUser(user).sql<Message>`
        SELECT role, body FROM app.messages WHERE conversation = ${conversation} ORDER BY id DESC LIMIT ${HISTORY}`;
      const stream = await writeStream(client, streamOf(id), { user, restart: true, ttlSeconds: STREAM_TTL_SECONDS });
      const body = await generate(newest, (text) => stream.write(text).then(stream.flush));
      await job.once(
        (tx) => tx.asUser(user).sql`
          INSERT INTO app.messages (conversation, role, body) VALUES (${conversation}, 'assistant', ${body})`,
      );
      setTimeout(() => stream.delete().catch(fail), STREAM_GRACE_SECONDS * 1000);
    },
  });
}
