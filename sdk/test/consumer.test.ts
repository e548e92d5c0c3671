// Tests topic consumers against a real server, including failing handlers, killed workers and server restarts.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { after, before, test, type TestContext } from 'node:test';
import type { KalamError } from '@kalamdb/client';
import {
  Auth,
  createConsumerClient,
  runConsumer,
  type ConsumerClient,
  type RunConsumerOptions,
} from '@kalamdb/consumer';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import type { Client } from '../../tests/it/lib/http.js';
import { eventually, jitter, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { type HeldTimers, holdTimers } from './lib/timers.js';

interface Job {
  id: string;
  room: string;
}

const clock = adjustableClock();
let server: Server;
let root: Client;
let client: ConsumerClient;
before(async () => {
  server = await Server.start({ env: clock.env });
  root = server.root();
  await root.all(`CREATE NAMESPACE work;
    CREATE TABLE work.jobs (id BIGINT PRIMARY KEY, room TEXT) WITH (TYPE = 'USER');
    CREATE TABLE work.done (id BIGINT PRIMARY KEY, by_whom TEXT) WITH (TYPE = 'USER')`);
  await server.createUser('ann');
  await server.createUser('bob');
  await server.createUser('worker', 'service');
  client = createConsumerClient({ url: server.url, auth: Auth.basic('worker', 'Long-Enough-7!') });
});
after(async () => {
  await client.disconnect();
  await server.stop();
});

/** Creates a topic that receives a message for every row that is later inserted into work.jobs. */
async function createTopic(topic: string, options = ''): Promise<void> {
  await root.all(`CREATE TOPIC ${topic} ${options}; ALTER TOPIC ${topic} ADD SOURCE work.jobs ON INSERT`);
}
const add = (...jobs: [id: number, room: string][]) =>
  root.all(`EXECUTE AS USER 'ann' (INSERT INTO work.jobs VALUES ${jobs.map(([id, room]) => `(${id}, '${room}')`)})`);
const doneBy = (user: string) => root.rows(`EXECUTE AS USER '${user}' (SELECT id FROM work.done ORDER BY id)`);

type Options = Omit<RunConsumerOptions<Job>, 'client' | 'name' | 'groupId'> & { client?: ConsumerClient };
/** Runs a consumer until the assertion `enough` passes, and then stops the consumer. */
async function workUntil(enough: () => unknown, options: Options): Promise<void> {
  const stop = new AbortController();
  const running = runConsumer<Job>({
    client,
    name: 'test',
    groupId: 'g',
    start: 'earliest',
    stopSignal: stop.signal,
    ...options,
  });
  try {
    const exited = running.then(() => assert.fail('the consumer exited early'));
    await Promise.race([eventually(() => stop.signal.aborted || enough()), exited]);
  } finally {
    stop.abort();
  }
  await running;
}

const LEASE_SECONDS = 600;
const holdRenewals = (t: TestContext) => holdTimers(t, /consumer\/src\/consumer\./);

/** Advances the server's time by more than a lease, and lets the worker renew its leases on schedule. */
async function outlastLease(renewals: HeldTimers): Promise<void> {
  const isPlanned = () => eventually(() => assert.equal(renewals.size, 1));
  await isPlanned();
  for (const endMs = renewals.nowMs + 1200 * LEASE_SECONDS; renewals.nowMs < endMs; await isPlanned()) {
    await clock.advance({ seconds: (renewals.nextMs - renewals.nowMs) / 1000 }, server);
    renewals.fireNext();
  }
}

/** Returns the signals of the fetches whose responses a worker has not handled yet. */
function trackFetches(t: TestContext): Set<AbortSignal> {
  const pending = new Set<AbortSignal>();
  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit = {}) => {
    if (String(url).endsWith('/consume')) {
      pending.add(init.signal!);
    }
    try {
      const response = await fetch(url, init);
      await response.clone().text();
      return response;
    } finally {
      setImmediate(() => pending.delete(init.signal!));
    }
  });
  return pending;
}

test('consumeBatch() decodes and leases messages, and ack() acknowledges them', async () => {
  await createTopic('work.batches', 'PARTITIONS 3');
  await add([1, 'a'], [2, 'b']);
  const request = { topic: 'work.batches', group_id: 'g' } as const;
  const { messages, has_more } = await client.consumeBatch<Job>(request);
  assert.equal(has_more, false);
  assert.deepEqual(
    messages.map((m) => [m.offset, m.key, m.op, m.user, m.payload.room, m.payload.id]),
    [
      [0, '1', 'Insert', 'ann', 'a', '1'],
      [1, '2', 'Insert', 'ann', 'b', '2'],
    ],
  );
  assert.deepEqual((await client.consumeBatch(request)).messages, [], 'the messages are leased');
  const last = messages.at(-1)!;
  assert.deepEqual(await client.ack(last.topic, last.group_id, last.partition_id, last.offset), {
    success: true,
    acknowledged_offset: 1,
  });
});

test('a row in a message has the same values as in a query result', async () => {
  await root.all(`CREATE TOPIC work.values; CREATE TABLE work.all_types (id BIGINT PRIMARY KEY, at TIMESTAMP,
      day DATE, clock TIME, "when" DATETIME, extra JSON, raw BYTES, ratio DOUBLE, price DECIMAL(10, 2), code UUID,
      ok BOOLEAN, nothing DATE);
    ALTER TOPIC work.values ADD SOURCE work.all_types ON INSERT;
    ALTER TOPIC work.values ADD SOURCE work.all_types ON UPDATE WITH (payload = 'diff');
    CREATE TOPIC work.pairs; ALTER TOPIC work.pairs ADD SOURCE work.all_types ON UPDATE WITH (payload = 'both');
    INSERT INTO work.all_types VALUES (1, '2026-01-31 10:00', '2026-01-31', '10:00', '2026-01-31 10:00+02', '{"a":[1]}',
      '\\x0102', 'NaN', 1.5, '00000000-0000-0000-0000-000000000001', TRUE, NULL)`);
  const admin = createConsumerClient({ url: server.url, auth: Auth.jwt(server.rootToken()) });
  const [before] = await admin.sql<Record<string, unknown>>`SELECT * FROM work.all_types`;
  await admin.sql`UPDATE work.all_types SET at = ${new Date(0)} WHERE id = 1`;
  const {
    messages: [inserted, updated],
  } = await admin.consumeBatch({
    topic: 'work.values',
    group_id: 'g',
    start: 'earliest',
  });
  const {
    messages: [pair],
  } = await admin.consumeBatch({ topic: 'work.pairs', group_id: 'g', start: 'earliest' });
  await admin.disconnect();
  const { _table, ...row } = inserted!.payload;
  assert.ok(before!.at instanceof Date);
  assert.deepEqual(row, before);
  assert.deepEqual(updated!.payload._changes, { at: { old: before!.at, new: new Date(0) } });
  assert.deepEqual((pair!.payload._old as typeof before)!.at, before!.at);
});

test('consumer().run() acknowledges automatically, and stop() aborts a long poll immediately', async (t) => {
  const fetches = trackFetches(t);
  await root.all("CREATE TOPIC work.texts; PUBLISH TO work.texts KEY 'k' VALUE 'no JSON'");
  const consumer = client.consumer<string>({ topic: 'work.texts', group_id: 'g', start: 'earliest', auto_ack: true });
  const seen: unknown[] = [];
  const running = consumer.run((context) => void seen.push([context.message.payload, context.message.key]));
  await eventually(async () =>
    assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'work.texts'"), '0'),
  );
  const poll = await eventually(() => [...fetches].at(-1) ?? assert.fail('the consumer is not polling'));
  consumer.stop();
  assert.ok(poll.aborted, 'stop() waits for the poll to time out');
  await running;
  assert.deepEqual(seen, [['no JSON', 'k']]);
});

test('consumer().run(): an ack covers all earlier messages, and a failed message is redelivered', async () => {
  await root.all(Array.from({ length: 5 }, (_, i) => `PUBLISH TO work.texts VALUE '${i}'`).join(';'));
  const seen: unknown[] = [];
  const run = () =>
    client.consumer<number>({ topic: 'work.texts', group_id: 'g' }).run(async ({ message, ack }) => {
      seen.push(message.payload);
      if (message.payload === 3) {
        await ack();
      }
      if (message.payload === 4) {
        throw new Error('no');
      }
    });
  await assert.rejects(run(), /no/);
  await assert.rejects(run(), /no/);
  assert.deepEqual(seen, [0, 1, 2, 3, 4, 4]);
});

test('consumer().run(): an ack covers the handled messages of a fair topic, unless they have moved', async () => {
  await root.all(`CREATE USER TABLE work.turns (id INT PRIMARY KEY); CREATE TOPIC work.fair WITH (fair = true);
    ALTER TOPIC work.fair ADD SOURCE work.turns ON INSERT; INSERT INTO work.turns VALUES (0), (1);
    EXECUTE AS USER 'ann' (INSERT INTO work.turns VALUES (2))`);
  const consumer = client.consumer({ topic: 'work.fair', group_id: 'g', start: 'earliest', batch_size: 1 });
  const seen: number[] = [];
  await consumer.run(async ({ message, ack }) => {
    if (seen.push(message.offset) === 3) {
      // Another consumer takes over offset 0.
      await root.all("ALTER TOPIC work.fair SET GROUP 'g' EARLIEST; CONSUME FROM work.fair GROUP 'g'");
      await root.all("NACK work.fair GROUP 'g' OFFSET 1; NACK work.fair GROUP 'g' OFFSET 2");
      await ack();
      consumer.stop();
    }
  });
  assert.deepEqual(seen, [0, 2, 1]);
  assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'work.fair'"), '1');
});

test('a failing handler is retried, then onFailed is called and the message is acknowledged', async () => {
  await createTopic('work.tries');
  await add([10, 'a'], [11, 'a']);
  const log: string[] = [];
  await workUntil(() => assert.equal(log.length, 7), {
    topic: 'work.tries',
    retry: { initialBackoffMs: 1 },
    onRetry: ({ attempt, runKey }) => log.push(`again ${attempt} ${runKey}`),
    onChange(context, change) {
      log.push(`${change.data.id} ${context.attempt}/${context.maxAttempts}`);
      if (change.data.id === '10') {
        throw new Error('no');
      }
    },
    onFailed: (context, change) => void log.push(`failed ${change.data.id} ${context.error}`),
  });
  assert.deepEqual(log, [
    '10 1/3',
    'again 1 test:work.tries:0:0',
    '10 2/3',
    'again 2 test:work.tries:0:0',
    '10 3/3',
    'failed 10 Error: no',
    '11 1/3',
  ]);
  assert.deepEqual((await client.consumeBatch({ topic: 'work.tries', group_id: 'g' })).messages, []);
});

test('a poison message does not block other messages, and moves to the dead-letter topic', async () => {
  await root.all('CREATE TOPIC work.dead');
  await createTopic('work.poison', "WITH (max_deliveries = 2, dead_letter = 'work.dead')");
  await add([20, 'poison'], [21, 'a'], [22, 'a']);
  const done: string[] = [];
  const errors: string[] = [];
  const dead = () => root.objects('CONSUME FROM work.dead FROM EARLIEST');
  await workUntil(async () => assert.deepEqual([done.length, (await dead()).length], [2, 1]), {
    topic: 'work.poison',
    retry: { maxAttempts: 2, initialBackoffMs: 1, maxBackoffMs: 1 },
    onChange({ attempt }, { data }) {
      if (data.room === 'poison') {
        throw new Error(`attempt ${attempt}`);
      }
      done.push(data.id);
    },
    onError: ({ error }) => errors.push(`${error}`),
  });
  assert.deepEqual(done, ['21', '22']);
  assert.deepEqual(errors, ['Error: attempt 2', 'Error: attempt 2'], 'one error per delivery');
  assert.equal(JSON.parse((await dead())[0]!.payload as string).payload.id, '20');
});

test('messages are processed concurrently, but in order for each key', async () => {
  await createTopic('work.rooms', 'PARTITIONS 2');
  await add(...Array.from({ length: 30 }, (_, i): [number, string] => [100 + i, 'abc'[i % 3]!]));
  const busy = new Set<string>();
  const seen = new Map<string, number[]>();
  const random = seeded('processing times');
  let maxBusy = 0;
  await workUntil(() => assert.equal([...seen.values()].flat().length, 30), {
    topic: 'work.rooms',
    concurrency: 3,
    orderBy: (message) => message.payload.room,
    async onChange(_, { data: { id, room } }) {
      assert.ok(!busy.has(room));
      busy.add(room);
      maxBusy = Math.max(maxBusy, busy.size);
      await eventually(() => assert.ok(maxBusy >= 3));
      await jitter(random, 3);
      seen.set(room, [...(seen.get(room) ?? []), Number(id)]);
      busy.delete(room);
    },
  });
  assert.equal(maxBusy, 3);
  for (const ids of seen.values()) {
    assert.deepEqual(
      ids,
      ids.toSorted((a, b) => a - b),
    );
  }
});

test('a graceful stop does not count as a delivery of the waiting messages', async () => {
  await createTopic('work.restarts');
  await root.ok('ALTER TOPIC work.restarts SET (max_deliveries = 1)');
  await add(...Array.from({ length: 100 }, (_, i): [number, string] => [30_000 + i, 'a']));
  const seen: number[] = [];
  const leased = () =>
    root.value(`SELECT sum(in_flight)::int FROM system.topic_groups WHERE topic_id = 'work.restarts'`);
  for (const isStopped of [true, true, false]) {
    let release = () => {};
    const released = new Promise<void>((done) => (release = done));
    await workUntil(
      async () => {
        assert.equal(isStopped ? await leased() : seen.length, isStopped ? 100 - seen.length : 100);
        setTimeout(release); // after the worker has been stopped
      },
      {
        topic: 'work.restarts',
        concurrency: 20,
        orderBy: (message) => message.payload.room,
        async onChange(_, { data: { id } }) {
          await (isStopped && released);
          seen.push(Number(id));
        },
      },
    );
  }
  assert.deepEqual(seen, seen.toSorted());
});

test('a backlog of one key leaves the other handlers working, and only 1000 payloads are stored', async (t) => {
  const renewals = holdRenewals(t);
  await createTopic('work.backlog', `WITH (visibility_timeout_seconds = ${LEASE_SECONDS})`);
  const backlog = (first: number, n: number) => Array.from({ length: n }, (_, i): [number, string] => [first + i, 'a']);
  await add(...backlog(10_000, 60), [20_000, 'b'], ...backlog(10_060, 1040), [20_001, 'b']);
  const seen: number[] = [];
  const fetched = new WeakSet<object>();
  let nReadAgain = 0;
  await workUntil(() => assert.equal(seen.length, 1102), {
    topic: 'work.backlog',
    concurrency: 2,
    orderBy: ({ payload }) => fetched.add(payload) && payload.room,
    async onChange(_, { data, offset, message }) {
      if (offset === 0) {
        await eventually(() => assert.equal(seen.length, 2));
        await outlastLease(renewals);
      }
      nReadAgain += Number(!fetched.has(data));
      seen.push(Number(data.id) * message.delivery_count);
    },
  });
  assert.deepEqual(seen, [20_000, 20_001, ...backlog(10_000, 1100).map(([id]) => id)]);
  assert.equal(nReadAgain, 99);
  assert.equal(await root.value(`SELECT sum(lag)::int FROM system.topic_groups WHERE topic_id = 'work.backlog'`), 0);
});

test('a service account with FOR, which cannot read a message again, stores its backlog up to the limit', async (t) => {
  await createTopic('work.bound');
  await root.ok("CREATE USER 'bound' PASSWORD 'Long-Enough-7!' ROLE service FOR 'ann'");
  const bound = createConsumerClient({ url: server.url, auth: Auth.basic('bound', 'Long-Enough-7!') });
  t.after(() => bound.disconnect());
  await add(...Array.from({ length: 1200 }, (_, i): [number, string] => [70_000 + i, 'a']));
  const leased = () => root.value(`SELECT sum(in_flight)::int FROM system.topic_groups WHERE topic_id = 'work.bound'`);
  const consumer = bound.consumer<Job>({
    topic: 'work.bound',
    group_id: 'bound',
    start: 'earliest',
    concurrency: 2,
    order_by: ({ payload }) => payload.room,
  });
  const seen: number[] = [];
  const fetches = trackFetches(t);
  await consumer.run(async ({ message: { offset } }) => {
    if (offset === 0) {
      await eventually(async () => assert.ok(Number(await leased()) > 1001));
      await eventually(() => assert.equal(fetches.size, 0)); // a worker without the limit would keep fetching
      assert.ok(Number(await leased()) <= 1101);
    }
    if (seen.push(offset) === 1200) {
      consumer.stop();
    }
  });
  assert.deepEqual(seen, [...Array(1200).keys()]);
});

test('a stopping worker releases a large backlog without counting its delivery', async () => {
  await createTopic('work.released');
  await add(...Array.from({ length: 1100 }, (_, i): [number, string] => [50_000 + i, 'a']), [60_000, 'b']);
  const stop = new AbortController();
  await runConsumer<Job>({
    client,
    name: 'test',
    topic: 'work.released',
    groupId: 'g',
    start: 'earliest',
    stopSignal: stop.signal,
    concurrency: 2,
    orderBy: ({ payload }) => payload.room,
    onChange: async (_, { data }) => void (data.room === 'b' ? stop.abort() : await once(stop.signal, 'abort')),
  });
  const next = () => client.consumeBatch({ topic: 'work.released', group_id: 'g', batch_size: 1000 });
  const messages = [...(await next()).messages, ...(await next()).messages];
  assert.deepEqual([messages.length, messages.filter((m) => m.delivery_count > 1)], [1099, []]);
});

test('asUser() adds no parameter, and allows no second statement', async () => {
  await root.all("CREATE TOPIC work.strict; SELECT pg_notify('work.strict', '{}')");
  const errors: unknown[] = [];
  await workUntil(() => assert.equal(errors.length, 2), {
    topic: 'work.strict',
    async onChange({ asUser }) {
      for (const text of ['SELECT $1', 'SELECT 1); SELECT (current_user']) {
        errors.push(await asUser('ann').sql(text).catch(String));
      }
    },
  });
  assert.match(errors.join(), /parameter[^]*after the closing/i);
});

test('a handler that times out for ten minutes releases its message', async (t) => {
  await root.all("CREATE TOPIC work.timeouts; SELECT pg_notify('work.timeouts', '{}')");
  const now = Date.now;
  let calls = 0;
  const released = async () => assert.match(String(await root.rows('SELECT * FROM system.topic_groups')), /too slow/);
  await workUntil(released, {
    topic: 'work.timeouts',
    retry: { maxAttempts: 1, initialBackoffMs: 1 },
    onRetry() {},
    onError: () => t.mock.restoreAll(),
    onChange() {
      if (++calls === 3) {
        t.mock.method(Date, 'now', () => now() + 601_000);
      }
      throw Object.assign(new Error('too slow'), { name: 'KalamError', code: 'NETWORK' });
    },
  });
  assert.equal(calls, 3);
});

test('once() applies its writes exactly once, despite a killed worker and a server restart', async () => {
  await createTopic('work.once', 'WITH (visibility_timeout_seconds = 1)');
  await add([200, 'a'], [201, 'a'], [202, 'a'], [203, 'a']);
  const worker = fork(
    new URL('./consumer_worker.ts', import.meta.url),
    [server.url, server.rootToken(), 'work.once', 'g'],
    { execArgv: ['--import=tsx'] },
  );
  assert.deepEqual((await once(worker, 'message'))[0], 0);
  worker.kill('SIGKILL');
  await once(worker, 'exit');
  let restarted: Promise<void> | undefined;
  const retried: unknown[] = [];
  await workUntil(async () => assert.deepEqual(await doneBy('ann'), [['200'], ['201'], ['202'], ['203']]), {
    topic: 'work.once',
    onConnectionRetry: ({ error }) => retried.push(error),
    async onChange(context, { user, data }) {
      const [row] = await context.asUser(user).sql<Job>`SELECT id, room FROM work.jobs WHERE id = ${data.id} -- one`;
      assert.equal(row!.room, 'a');
      if (data.id === '201') {
        restarted ??= server.restart();
      }
      await context.once((tx) => {
        tx.asUser(user).sql`INSERT INTO work.done VALUES (${data.id}, ${context.runKey}); -- a comment`;
      });
    },
    onError: () => undefined, // ignore errors, because a leased message is delivered again after the restart
  });
  assert.ok(restarted);
  await restarted;
  await assert.rejects(
    workUntil(() => assert.fail(), { topic: 'work.nowhere', onChange: () => undefined }),
    { code: 'NOT_FOUND', message: "Topic 'work.nowhere' does not exist" },
  );
});

test('once() does not repeat its writes when the response is lost', async () => {
  await createTopic('work.lost');
  await add([250, 'a']);
  const { fetch } = globalThis;
  let lost = 0;
  globalThis.fetch = async (url, init) => {
    const response = await fetch(url, init);
    if (lost < 1 && String(init?.body).includes('INSERT INTO work.done')) {
      lost++;
      throw new TypeError('fetch failed');
    }
    return response;
  };
  let calls = 0;
  try {
    await workUntil(
      async () =>
        assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'work.lost'"), '0'),
      {
        topic: 'work.lost',
        onChange: ({ once }, { data }) => {
          calls++;
          return once((tx) => tx.asUser('bob').sql`INSERT INTO work.done VALUES (${data.id}, 'once')`);
        },
        onError: ({ error }) => assert.fail(`${error}`),
      },
    );
  } finally {
    globalThis.fetch = fetch;
  }
  assert.deepEqual([lost, calls, await doneBy('bob')], [1, 1, [['250']]]);
});

test('once() does not acknowledge the message if a statement fails', async () => {
  await createTopic('work.all');
  await add([300, 'a']);
  const errors: string[] = [];
  await workUntil(async () => assert.equal(errors.length, 1), {
    topic: 'work.all',
    retry: { maxAttempts: 1 },
    onChange: ({ once }) =>
      once((tx) => {
        tx.sql('INSERT INTO work.done VALUES ($1, $2)', [300, 'worker']);
        tx.sql`INSERT INTO work.nothing VALUES (1)`;
      }),
    onError: ({ error }) => errors.push((error as Error).message),
  });
  assert.match(errors[0]!, /^Statement 2 failed: .*work\.nothing/, 'the number excludes the ACK statement');
  assert.deepEqual(await doneBy('worker'), []);
  assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'work.all'"), '1');
});

test('a running worker renews its leases, however long messages wait or take to process', async (t) => {
  const renewals = holdRenewals(t);
  await createTopic('work.slow', `WITH (visibility_timeout_seconds = ${LEASE_SECONDS})`);
  await add(...Array.from({ length: 8 }, (_, i): [number, string] => [400 + i, 'a']));
  const calls: string[] = [];
  await workUntil(() => assert.ok(calls.length >= 8), {
    topic: 'work.slow',
    async onChange(_, { data }) {
      calls.push(data.id);
      if (data.id === '401') {
        await outlastLease(renewals);
      }
    },
  });
  assert.deepEqual(
    calls,
    Array.from({ length: 8 }, (_, i) => `${400 + i}`),
  );
  assert.equal(await root.value("SELECT lag FROM system.topic_groups WHERE topic_id = 'work.slow'"), '0');
});

test('a worker recovers when its topic is recreated and its password is changed', async () => {
  await server.createUser('changing', 'service', 'First-Secret-7!');
  await createTopic('work.anew');
  let password = 'First-Secret-7!';
  const other = createConsumerClient({ url: server.url, authProvider: () => Auth.basic('changing', password) });
  const done: string[] = [];
  const statuses: number[] = [];
  await workUntil(
    async () => {
      const groups = await root.rows("SELECT lag FROM system.topic_groups WHERE topic_id = 'work.anew'");
      if (done.length === 0 && groups.length === 1 && groups[0]![0] === '0') {
        await add([500, 'a']);
        await eventually(() => assert.equal(done.length, 1));
      } else if (done.length === 1 && statuses.length === 0) {
        await root.all('DROP TOPIC IF EXISTS work.anew');
      } else if (statuses.includes(404) && !statuses.includes(401)) {
        await root.all("ALTER USER 'changing' SET PASSWORD 'Second-Secret-7!'");
      } else if (statuses.includes(401) && password.startsWith('First')) {
        password = 'Second-Secret-7!';
        await createTopic('work.anew');
        await add([501, 'a']);
      }
      assert.deepEqual(done, ['500', '501']);
    },
    {
      client: other,
      topic: 'work.anew',
      start: 'latest',
      onChange: (_, { data }) => void done.push(data.id),
      connectionRetry: { initialBackoffMs: 10 },
      onConnectionRetry: ({ error }) => statuses.push((error as KalamError).status),
    },
  );
  await other.disconnect();
});

test('a handler can throw any value', async () => {
  const thrown = [undefined, null, 'a text', Symbol('s'), Object.create(null)];
  await createTopic('work.thrown');
  await add(...thrown.map((_, i): [number, string] => [600 + i, 'a']));
  const errors: unknown[] = [];
  let calls = 0;
  await workUntil(() => assert.equal(errors.length, thrown.length), {
    topic: 'work.thrown',
    retry: { maxAttempts: 2, initialBackoffMs: 1 },
    onChange(_, { data }) {
      calls++;
      throw thrown[Number(data.id) - 600];
    },
    onError: ({ error }) => errors.push(error),
  });
  assert.deepEqual(errors, thrown);
  assert.equal(calls, 2 * thrown.length);
});

test('a published message with a field named row reaches the handler whole', async () => {
  await root.all(`CREATE TOPIC work.seats; PUBLISH TO work.seats VALUE '{"row": 3, "seat": 14}'`);
  const received: unknown[] = [];
  await workUntil(() => assert.equal(received.length, 1), {
    topic: 'work.seats',
    onChange: (_, { data }) => void received.push(data),
  });
  assert.deepEqual(received, [{ row: 3, seat: 14 }]);
});

// This function is only type-checked, never run. It verifies that wrong names are compile errors.
export function typed(): void {
  void runConsumer<Job>({
    client,
    name: 'n',
    topic: 't',
    groupId: 'g',
    onChange(context, change) {
      change.data.room satisfies string;
      // @ts-expect-error: no such column
      change.data.rooom;
      // @ts-expect-error: no such method
      context.asUser('u').sqll;
    },
  });
  // @ts-expect-error: the topic is missing
  void client.consumeBatch({ group_id: 'g' });
}
