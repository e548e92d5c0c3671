// Twenty-four hostile accounts and four visitors attack together for a minute (../it/lib/attackers.ts), in both
// configurations that are recommended for the internet, with the default rate limits. An honest user connects, sends and
// receives ten times per second. The test checks "Attacks from many accounts" in docs/concepts/limits.md.
// Runs alone: it measures that user's latency.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { loadavg } from 'node:os';
import { test, type TestContext } from 'node:test';
import type WebSocket from 'ws';
import {
  attack,
  attackShared,
  binding,
  type Caller,
  open,
  phoenix,
  post,
  postToRoom,
  receive,
  SECRET,
  statements,
  type Target,
} from '../it/lib/attackers.js';
import { uploadOk } from '../it/lib/files.js';
import { assertTiming, eventually, sleep } from '../it/lib/random.js';
import { Server } from '../it/lib/server.js';
import { authOk, clientOf } from '../it/lib/signup.js';
import { connect, dataOf, secretKey, supabaseConfig } from '../it/lib/supabase.js';

const SECONDS = 60;
const EVERY_MS = 100;
const MEDIAN_MS = 250;
const P99_MS = 1000;
const PRIVATE_P99_MS = 5000; // private broadcasts are commits, which wait behind those of the floods
const QUOTA = 1000; // more than the honest user's posts

/** Starts a server, and creates the accounts and their data before the rate limits and the restrictions of SQL apply. */
async function deploy(t: TestContext, isSupabase: boolean) {
  const server = await Server.start({
    config: {
      ...(isSupabase && { ...supabaseConfig, 'supabase.public_access': true, 'supabase.user_sql': true }),
      'auth.allow_signup': true,
      'auth.confirm_email': false,
      'performance.max_connections': 1000,
      'security.trusted_proxy_ranges': ['127.0.0.1'],
    },
  });
  t.after(() => server.stop());
  await server.root().all(`
    CREATE SHARED TABLE messages (id TEXT PRIMARY KEY, owner TEXT DEFAULT current_user_id(), body TEXT, meta JSONB);
    CREATE INDEX ON messages (owner);
    CREATE POLICY own ON messages USING (owner = current_user_id());
    CREATE SHARED TABLE documents (id SERIAL PRIMARY KEY, owner TEXT DEFAULT current_user_id(), body TEXT, apikey TEXT,
      expires_at TIMESTAMPTZ DEFAULT now() + interval '1 day');
    CREATE POLICY own ON documents USING (owner = current_user_id() AND expires_at > now());
    CREATE SHARED TABLE pages (id INT PRIMARY KEY, body TEXT);
    CREATE POLICY everyone ON pages FOR SELECT USING (true);
    INSERT INTO pages SELECT i, (SELECT string_agg(md5(i || ' ' || j), '') FROM generate_series(1, 1000) j)
      FROM generate_series(1, 50) i;
    CREATE USER TABLE files (id INT PRIMARY KEY, file FILE);
    CREATE SHARED TABLE counters (id INT PRIMARY KEY, total INT);
    INSERT INTO counters VALUES (1, 0);
    CREATE SHARED TABLE posts (id SERIAL PRIMARY KEY, room INT, number INT, body TEXT CHECK (length(body) <= 8000))
      WITH (USER_WRITES = '${QUOTA} per day');
    CREATE POLICY send ON posts FOR INSERT WITH CHECK (room = 1);
    CREATE FUNCTION number_post() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
      BEGIN UPDATE counters SET total = total + 1 WHERE id = 1 RETURNING total INTO NEW.number; RETURN NEW; END $$;
    CREATE TRIGGER number_post BEFORE INSERT ON posts FOR EACH ROW EXECUTE FUNCTION number_post()`);
  for (const [name, sql] of isSupabase ? [] : Object.entries(statements)) {
    await server.root().ok(`ALLOW STATEMENT ${name} AS $$${sql}$$`);
  }
  if (!isSupabase) {
    // This creates auth.users, through which the claims are changed.
    await server.root().ok('CREATE SHARED TABLE profiles (id UUID PRIMARY KEY REFERENCES auth.users)');
  }
  const users = [];
  for (let i = 0; i < 25; i++) {
    // An account without a password would be deleted by its own attempts to guess one.
    const { session } = await authOk(server, 'signup', { email: `u${i}@example.org`, password: 'Long-Enough-7!' });
    users.push(clientOf(server, session!));
  }
  if (isSupabase) {
    await server.root().all(`
      CREATE POLICY topics ON realtime.messages TO authenticated
        USING (realtime.topic() = 'open' OR auth.uid() = '${users.at(-1)!.user}');
      CREATE FUNCTION shout(topic TEXT) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN PERFORM realtime.send('{}', 'forged', topic) FROM generate_series(1, 200); END $$`);
  }
  const sharers: Caller[] = [];
  for (const [i, user] of users.splice(0, 4).entries()) {
    await uploadOk(user, "INSERT INTO files VALUES (1, FILE('a'))", { a: Buffer.alloc(8 << 20) });
    const link = String(await user.value('SELECT FILE_URL(file, 3600) FROM files'));
    sharers.push({ address: `203.0.113.${101 + i}`, token: user.token, link });
    if (i % 2 === 0) {
      await user.ok(`INSERT INTO posts (room) SELECT 1 FROM generate_series(1, ${QUOTA})`);
    }
  }
  server.configure({
    ...(isSupabase ? { 'supabase.user_sql': false } : { 'security.user_statements': 'listed' }),
    'rate_limit.max_queries_per_sec': 1000,
    'rate_limit.max_messages_per_sec': 1000,
    'rate_limit.max_auth_requests_per_ip_per_sec': 20,
  });
  await server.restart();
  if (isSupabase) {
    await eventually(() => server.root().ok('SELECT * FROM dba.realtime_presences'));
  }
  return { server, users, sharers };
}

async function subscribe(target: Target, caller: Caller): Promise<WebSocket> {
  const ws = await open(target, caller);
  const config = { broadcast: { self: true }, postgres_changes: [binding('messages'), binding('documents')] };
  ws.send(
    target.isSupabase
      ? phoenix('honest', 'phx_join', { access_token: caller.token, config })
      : JSON.stringify({ type: 'subscribe', subscription: { id: 's', sql: statements.watch } }),
  );
  await receive(ws, target.isSupabase ? 'phx_reply' : 'subscription_ack');
  return ws;
}

/**
 * Joins a private topic. `echo` sends a broadcast, and waits for it, with little work for each flooding message. After a
 * loss, it joins again as a client does, and repeats the broadcasts that have not returned.
 */
async function joinPrivately(target: Target, caller: Caller, topic: string) {
  const ws = await open(target, caller);
  const config = { private: true, broadcast: { self: true } };
  const join = phoenix(topic, 'phx_join', { access_token: caller.token, config });
  ws.send(join);
  await receive(ws, 'phx_reply');

  const echoes = new EventEmitter().setMaxListeners(0);
  const send = (event: string) =>
    ws.send(phoenix(topic, 'broadcast', { event, payload: topic === 'honest' ? SECRET : null }));
  const channel = {
    ws,
    strangers: 0,
    losses: 0,
    echo(n: number) {
      send(`echo ${n}`);
      return once(echoes, `echo ${n}`, { signal: AbortSignal.timeout(10_000) });
    },
  };
  ws.on('message', (data: Buffer) => {
    if (data.includes('"echo ')) {
      echoes.emit(JSON.parse(`${data}`).payload.event);
    } else if (data.includes('"phx_error"')) {
      channel.losses++;
      ws.send(join);
    } else if (data.includes('"status":"ok"')) {
      (echoes.eventNames() as string[]).filter((name) => name !== 'error').forEach(send);
    } else {
      channel.strangers++;
    }
  });
  return channel;
}

async function run(t: TestContext, isSupabase: boolean): Promise<void> {
  const { server, users, sharers } = await deploy(t, isSupabase);
  const target = { url: server.url, isSupabase };
  const honest = { address: '198.51.100.1', token: users.pop()!.token };
  const ws = await subscribe(target, honest);
  // Only the honest user may use the first topic, and every account may use the second.
  const [own, shared] = await Promise.all(
    (isSupabase ? ['honest', 'open'] : []).map((topic) => joinPrivately(target, honest, topic)),
  );
  const { admin } = connect(server, secretKey).auth;
  const callers = Array.from({ length: 24 }, (_, i) => ({ address: `203.0.113.${i + 1}`, token: users[i]?.token }));
  const env = { ...process.env, KL_IT_ATTACKERS: JSON.stringify({ target, callers: [...callers, ...sharers] }) };
  const attackers = fork(process.argv[1], { env, stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
  t.after(() => attackers.kill('SIGKILL'));
  await once(attackers, 'message');

  // Latency counts from the time at which a round was due, so a stall affects every round during it.
  const latencies: Record<string, number[]> = {};
  const failures: string[] = [];
  const pending: Promise<unknown>[] = [];
  let evictions = 0; // A full server can close a connection before it has logged in.
  const start = performance.now();
  for (let i = 0; i < (SECONDS * 1000) / EVERY_MS; i++) {
    const due = start + i * EVERY_MS;
    await sleep(due - performance.now());
    const measure = (name: string, step: Promise<unknown>) =>
      pending.push(
        step.then(
          () => (latencies[name] ??= []).push(performance.now() - due),
          (error) => failures.push(`${name} in round ${i}: ${error.message}`),
        ),
      );

    const row = { id: `row ${i}.`, body: SECRET };
    const sent = isSupabase
      ? post(target, honest, '/rest/v1/messages', row)
      : post(target, honest, '/v1/api/sql', { sql: statements.send, params: [row.id, row.body] });
    const assertOk = async (response: Awaited<typeof sent>) => assert.ok(response.ok, await response.text());
    measure('send', sent.then(assertOk));
    if (i % 5 === 0) {
      measure('post', postToRoom(target, honest, 1, 'Hello').then(assertOk));
    }
    measure('receive', receive(ws, row.id));
    measure(
      'connect',
      subscribe(target, honest)
        .catch(() => {
          evictions++;
          return subscribe(target, honest);
        })
        .then((other) => other.close()),
    );
    if (isSupabase) {
      ws.send(phoenix('honest', 'broadcast', { event: `event ${i}.` }));
      measure('broadcast', receive(ws, `event ${i}.`));
      measure('private broadcast', own.echo(i));
      measure('private broadcast beside floods', shared.echo(i));
    }
    const update = isSupabase
      ? dataOf<unknown>(admin.updateUserById(users[i % 20].user, { app_metadata: { i } }))
      : server.root().ok(`UPDATE auth.users SET raw_app_meta_data = '{"i": ${i}}' WHERE id = '${users[i % 20].user}'`);
    pending.push(update.catch((error) => failures.push(`a change of claims: ${error.message}`)));
  }
  await Promise.all(pending);
  attackers.send('report');
  const [counts] = await once(attackers, 'message');
  attackers.kill('SIGKILL');
  ws.terminate();
  own?.ws.terminate();
  shared?.ws.terminate();

  t.diagnostic(`load average ${loadavg()[0].toFixed(1)}; attackers: ${JSON.stringify(counts)}`);
  t.diagnostic(`losses beside floods: ${shared?.losses ?? 0}`);
  const slow = Object.entries(latencies).filter(([name, ms]) => {
    const [p50, p99, max] = [0.5, 0.99, 1].map((p) => ms.sort((a, b) => a - b)[Math.floor((ms.length - 1) * p)]);
    t.diagnostic(`${name}: p50 ${p50.toFixed()} ms, p99 ${p99.toFixed()} ms, maximum ${max.toFixed()} ms`);
    return p50 >= MEDIAN_MS || p99 >= (name.startsWith('private') ? PRIVATE_P99_MS : P99_MS);
  });
  assert.deepEqual(failures.slice(0, 10), [], `${failures.length} failures: ${failures.slice(0, 10).join('\n')}`);
  assert.ok(evictions <= latencies.connect.length / 100, `${evictions} connections needed a second attempt`);
  assert.deepEqual([counts.leaks, own?.strangers ?? 0, own?.losses ?? 0], [undefined, 0, 0]);

  // The attacks must have reached the server's expensive paths, instead of being rejected as invalid.
  const success = isSupabase ? 201 : 200;
  const minimums = {
    'closed connections': 100,
    'token guesses': 100,
    planning: 100,
    ...(!isSupabase && { 'planning: subscribed': 100 }), // a costly join is replaced before it completes
    'filters and renewals: subscribed': 10,
    [`messages: ${success}`]: 1000,
    [`large writes: ${success}`]: 20,
    ...(isSupabase && { broadcasts: 100, floods: 100, 'private trespasses': 100, 'private floods': 100 }),
    ...(isSupabase && { 'floods from SQL: 204': 100, 'forged broadcasts: 403': 50 }),
    'unread results: stalled': 50,
    ...(!isSupabase && { 'compressed results: stalled': 50 }),
    'downloads: stalled': 100,
    'posts: 53400': 50, // the quota
    'posts: 23514': 50, // the CHECK
    'posts: 42501': 50, // the policy
  };
  for (const [name, minimum] of Object.entries(minimums)) {
    assert.ok(counts[name] >= minimum, `the attack is too weak: ${name} is ${counts[name]}`);
  }
  assert.ok(!shared || shared.losses > 0, 'the attack is too weak: no flood has exceeded its limit');
  for (const name of ['planning', 'filters and renewals', 'token guesses', 'messages', 'large writes']) {
    assert.ok((counts[`${name}: failed`] ?? 0) < counts[name], `most rounds failed: ${name}`);
  }
  assert.deepEqual(
    Object.keys(counts).filter((name) => /: 500$|: invalid$|^messages: 401|^account deletions: 200/.test(name)),
    [],
  );
  assertTiming(slow.length === 0, `too slow: ${slow.map(([name]) => name)}`);
}

if (process.env.KL_IT_ATTACKERS === undefined) {
  test('an honest user is served during attacks on allowed statements', (t) => run(t, false));
  test('an honest user is served during attacks on the Supabase API', (t) => run(t, true));
} else {
  const { target, callers } = JSON.parse(process.env.KL_IT_ATTACKERS) as { target: Target; callers: Caller[] };
  const counts = {};
  callers.forEach((caller) => (caller.link ? attackShared : attack)(target, caller, counts));
  process.on('message', () => process.send!(counts)).on('disconnect', () => process.exit());
  process.send!('started');
}
