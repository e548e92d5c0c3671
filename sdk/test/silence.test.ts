// Tests requests whose server stops responding without closing its connections. Proxies in front of one node simulate
// the others. The timers that supervise the requests run on virtual time, except in the tests of the long lists.
import assert from 'node:assert/strict';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { createServer, type AddressInfo, type Socket } from 'node:net';
import { after, before, type TestContext } from 'node:test';
import { Auth, createClient, LogLevel, type ClientOptions } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { backOff, eventually, seeded, sleep } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { describe, test } from '../../tests/it/lib/test.js';
import { PASSWORD } from '../../tests/it/lib/wire.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { createItems } from './lib/native.js';
import { Chaos } from './lib/chaos.js';
import { holdTime, nextTurn } from './lib/timers.js';

const UNKNOWN = { code: 'NETWORK', message: /may have run/ };
// wait_for(n) runs until the test opens the gate n. A sequence is the only state that a running statement sees change.
const GATE = `CREATE SEQUENCE gate;
  CREATE FUNCTION wait_for(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    WHILE nextval('gate') < n::bigint * 1000000000 LOOP PERFORM pg_sleep(0.001); END LOOP;
    RETURN n;
  END $$`;
const openGate = (at: Server, n: number) => at.root().ok(`SELECT setval('gate', ${n * 1e9})`);

// A server rejects an idempotency key that seems to be older than its tables, and the clients' time runs ahead.
const TABLE_AGE = { minutes: 5 };

let servers: Server[];
let server: Server;
before(async () => {
  const clock = adjustableClock();
  servers = await startCluster({ config: { 'execution.query_threads': 32 }, env: clock.env });
  server = await findLeader(servers);
  await server.createUser('ann');
  await server.root().all('CREATE NAMESPACE sdk; CREATE TABLE sdk.t (id BIGSERIAL PRIMARY KEY, word TEXT)');
  await server.root().all(GATE);
  await clock.advance(TABLE_AGE, servers);
});
after(() => Promise.all(servers.map((node) => node.stop())));

/** The unfinished requests of fetch(), with the socket of each one that has been sent. */
const requests = new Map<{ origin: string; path: string }, Socket | undefined>();
subscribe('undici:request:create', ({ request }: any) => requests.set(request, undefined));
subscribe('undici:client:sendHeaders', ({ request, socket }: any) => requests.set(request, socket));
subscribe('undici:request:trailers', ({ request }: any) => requests.delete(request));
subscribe('undici:request:error', ({ request }: any) => requests.delete(request));

const isStatement = ({ path }: { path: string }) => path.startsWith('/v1/api/sql');
const countStatements = (url: string) =>
  [...requests.keys()].filter((request) => request.origin === url && isStatement(request)).length;

/** Replaces the time of the clients. It advances only while no request of `proxies` is about to receive a response. */
function controlTime(t: TestContext, proxies: Chaos[]) {
  const time = holdTime(t, /client\/src\/(attempt|liveness)\./);

  async function awaitResponses(areStatementsSlow: boolean): Promise<void> {
    const isStuck = ([request, socket]: [{ origin: string; path: string }, Socket | undefined]) =>
      request.origin.startsWith('https:') ||
      (socket && ((areStatementsSlow && isStatement(request)) || proxies.some((proxy) => proxy.holds(socket))));
    await eventually(async () => {
      await nextTurn();
      assert.ok([...requests].every(isStuck));
    });
    await nextTurn();
  }

  return {
    /** Advances the time while statements wait at the gate, or for a connection. */
    pass: (ms: number) => time.advance(ms, () => awaitResponses(true)),
    /** Advances the time until `work` settles, which must happen before any default timeout of a request. */
    async until<T>(work: Promise<T>): Promise<T> {
      let isSettled = false;
      void Promise.allSettled([work]).then(() => (isSettled = true));
      for (const endMs = time.nowMs + 50_000; !isSettled; await backOff()) {
        await awaitResponses(false);
        assert.ok(time.nowMs < endMs, 'the client has not given up on the server');
        time.fireNext();
      }
      return work;
    },
  };
}

/** Creates a client with `n` URLs, which has sent a request through the first proxy. */
async function connect(t: TestContext, n: number, more?: Partial<ClientOptions>) {
  const proxies = await Promise.all(Array.from({ length: n }, () => Chaos.start(server.port, seeded('silence'))));
  const url = proxies.map((proxy) => proxy.url);
  const client = createClient({ url, auth: Auth.jwt(server.rootToken()), logLevel: LogLevel.None, ...more });
  t.after(async () => {
    await client.disconnect();
    proxies.forEach((proxy) => proxy.stop());
  });
  await client.sql('SELECT 1');
  return { client, proxy: proxies[0] };
}

/** Simulates a power failure. A load balancer sends new connections to another server. */
function loseServer(proxy: Chaos, isBalanced: boolean): void {
  proxy.holdsNew = !isBalanced;
  proxy.injectFault('hold');
}

const count = async (word: string) => await server.root().value('SELECT count(*) FROM sdk.t WHERE word = $1', [word]);

describe('requests without a response', () => {
  test('a busy client sends no copy of a slow request to a single server', async (t) => {
    const { client, proxy, single } = await connectToSingle(t, {});
    const time = controlTime(t, [proxy]);
    const slow = client.sql('SELECT wait_for(1)');
    for (let ms = 0; ms < 9000; ms += 300) {
      await client.sql('SELECT 1');
      await time.pass(300);
    }
    assert.equal(countStatements(proxy.url), 1); // a copy would have started after eight seconds
    await openGate(single, 1);
    await slow;
  });

  /** Creates a client of a new single server, which has written a row through a proxy. */
  async function connectToSingle(t: TestContext, more: Partial<ClientOptions>) {
    const clock = adjustableClock();
    const single = await Server.start({ config: { 'execution.query_threads': 4 }, env: clock.env });
    await single.root().all(`CREATE USER TABLE t (id INT PRIMARY KEY); ${GATE}`);
    await clock.advance(TABLE_AGE, single);
    const proxy = await Chaos.start(single.port, seeded('silence'));
    const client = createClient({
      url: proxy.url,
      auth: Auth.jwt(single.rootToken()),
      logLevel: LogLevel.None,
      ...more,
    });
    t.after(async () => {
      await client.disconnect();
      proxy.stop();
      await single.stop();
    });
    await client.insert('t', { id: 1 });
    await new Promise(setImmediate); // the connection returns to the pool
    return { client, proxy, single, countRows: () => single.root().value('SELECT count(*) FROM t') };
  }

  test('a lost request to a single server does not block the queue', async (t) => {
    const storage = await openAsyncStorage(createItems(new Map()));
    const { client, proxy, countRows } = await connectToSingle(t, { queue: createQueue(), storage });
    const time = controlTime(t, [proxy]);
    proxy.injectFault('hold');
    await time.until(Promise.all([2, 3].map((id) => client.insert('t', { id }))));
    assert.equal(await countRows(), '3');
  });

  test('a copy of a refused write does not commit', async (t) => {
    const storage = await openAsyncStorage(createItems(new Map()));
    const { client, proxy, single, countRows } = await connectToSingle(t, { queue: createQueue(), storage });
    await single.root().all(`CREATE SEQUENCE runs;
      CREATE FUNCTION fail_once() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('runs') = 1 THEN PERFORM wait_for(1); RAISE 'the first run fails'; END IF;
        RETURN wait_for(2);
      END $$`);
    const time = controlTime(t, [proxy]);
    const refusal = assert.rejects(client.sql('INSERT INTO t SELECT fail_once()'), /the first run fails/);
    const hasStatements = (n: number) => eventually(() => assert.equal(countStatements(proxy.url), n));
    await eventually(async () =>
      assert.match(`${await single.root().rows('SELECT * FROM system.queries')}`, /fail_once/),
    );
    await time.pass(9000);
    await hasStatements(2);
    await openGate(single, 1);
    await hasStatements(1);
    await openGate(single, 2);
    await refusal;
    await hasStatements(0);
    assert.equal(await countRows(), '1');
  });

  test('a request ends if a WebSocket cannot connect meanwhile', { list: 'test-long', timeout: 40_000 }, async (t) => {
    const { client, proxy } = await connectToSingle(t, {});
    loseServer(proxy, false);
    t.after(client.watch('SELECT * FROM t').subscribe(() => undefined));
    const write = client.insert('t', { id: 2 });
    await sleep(1000); // the outage ends before the first probe, so the server seems to be alive
    proxy.holdsNew = false;
    await assert.rejects(write, UNKNOWN);
  });

  for (const repeatWrites of [true, false]) {
    const outcome = repeatWrites ? 'is sent again' : 'reports an unknown outcome';
    test(`after a network change, a write to a single server ${outcome}`, async (t) => {
      let nDisconnects = 0;
      const onDisconnect = () => nDisconnects++;
      const { client, proxy, countRows } = await connectToSingle(t, { pingIntervalMs: 50, onDisconnect, repeatWrites });
      const time = controlTime(t, [proxy]);
      const watch = client.watch('SELECT * FROM t');
      t.after(watch.subscribe(() => undefined));
      await watch.ready();

      proxy.injectFault('hold');
      const write = client.insert('t', { id: 2 });
      const outcome = repeatWrites ? write : assert.rejects(write, UNKNOWN);
      await eventually(() => time.pass(100).then(() => assert.ok(nDisconnects > 0)));
      await time.until<unknown>(outcome);
      assert.equal(await countRows(), repeatWrites ? '2' : '1');
    });
  }

  test('an unsafe request that never connected is sent to the next server', async (t) => {
    // A TLS handshake without a response is a connection that never completes, like one to a server without power.
    const dead = createServer((socket) => t.after(() => socket.destroy())).listen(0, '127.0.0.1');
    t.after(() => dead.close());
    await once(dead, 'listening');
    const url = [`https://127.0.0.1:${(dead.address() as AddressInfo).port}`, server.url];
    const insert = "INSERT INTO sdk.t (word) VALUES ('unsent')";
    const time = controlTime(t, []);
    const sent = Promise.all(
      [insert, `SELECT 1; ${insert}`, 'CREATE NAMESPACE unsent'].map(async (sql) => {
        const client = createClient({ url, auth: Auth.jwt(server.rootToken()), repeatWrites: false });
        await client.sql(sql).finally(() => client.disconnect());
      }),
    );
    await eventually(() => assert.ok(countStatements(url[0]) + countStatements(url[1]) > 0));
    await time.pass(14_000); // The server counts as silent, but only fetch() can report that it never connected.
    await sent;
    assert.equal(await count('unsent'), '2');
  });

  let nGates = 0;
  for (const [name, n] of Object.entries({ 'with several URLs': 2, 'behind a load balancer': 1 })) {
    test(`${name}, the queue and its watch resume`, async (t) => {
      const storage = await openAsyncStorage(createItems(new Map()));
      const { client, proxy } = await connect(t, n, { queue: createQueue(), storage, pingIntervalMs: 200 });
      const time = controlTime(t, [proxy]);
      const watch = client.watch('SELECT * FROM sdk.t WHERE word = $1', [name]);
      t.after(watch.subscribe(() => undefined));
      await watch.ready();
      loseServer(proxy, n === 1);
      await time.until(Promise.all([1, 2].map(() => client.insert('sdk.t', { word: name }))));
      assert.equal(await count(name), '2');
      await server.root().ok('INSERT INTO sdk.t (word) VALUES ($1)', [name]);
      await eventually(() => time.pass(200).then(() => assert.equal(watch.getSnapshot().rows.length, 3)));
    });

    test(`${name}, queries and logins succeed`, async (t) => {
      const [reader, user] = [await connect(t, n), await connect(t, n, { auth: Auth.basic('ann', PASSWORD) })];
      const time = controlTime(t, [reader.proxy, user.proxy]);
      loseServer(reader.proxy, n === 1);
      loseServer(user.proxy, n === 1);
      const [rows, login] = await time.until(Promise.all([reader.client.sql('SELECT 1 AS n'), user.client.login()]));
      assert.deepEqual([rows[0].n, typeof login.access_token], [1, 'string']);
    });

    test(`${name}, an unsafe request is not sent again`, async (t) => {
      const { client, proxy } = await connect(t, n, n === 1 ? { requestTimeoutMs: 10_000 } : {});
      const time = controlTime(t, [proxy]);
      const word = `unsafe ${n}`;
      await new Promise(setImmediate); // the connection returns to the pool
      loseServer(proxy, n === 1);
      await assert.rejects(time.until(client.sql(`SELECT 1; INSERT INTO sdk.t (word) VALUES ('${word}')`)), UNKNOWN);
      assert.equal(await count(word), '0');
    });

    test(`${name}, a slow write completes once`, async (t) => {
      const { client, proxy } = await connect(t, n, { repeatWrites: true });
      const time = controlTime(t, [proxy]);
      const [keyed, plain, gate] = [`keyed ${n}`, `plain ${n}`, ++nGates];
      const writes = Promise.all([
        client.sql(`INSERT INTO sdk.t (word) SELECT '${keyed}' FROM (SELECT wait_for(${gate})) s`),
        client.sql(`SELECT wait_for(${gate}); INSERT INTO sdk.t (word) VALUES ('${plain}')`),
      ]);
      await eventually(() => assert.equal(countStatements(proxy.url), 2));
      await time.pass(9000);
      assert.ok(countStatements(proxy.url) >= 2);
      await openGate(server, gate);
      await writes;
      assert.deepEqual([await count(keyed), await count(plain)], ['1', '1']);
    });
  }

  test('slow requests that use all connections of a browser are not ended', { list: 'test-long' }, async (t) => {
    const { proxy } = await connect(t, 1);
    const browser = await openBrowser();
    t.after(() => browser.close());
    const script = await bundle(`
      import { Auth, createClient } from '@kalamdb/client';
      const client = createClient({ url: '${proxy.url}', auth: Auth.jwt('${server.rootToken()}') });
      Object.assign(window, { sleep: () => client.sql('SELECT 1; SELECT pg_sleep(12)') });`);
    const site = await Site.start(
      { 'index.html': '<!doctype html><script type="module" src="page.js"></script>', 'page.js': script },
      `${proxy.url} ws://127.0.0.1:*`,
    );
    t.after(() => site.stop());
    const page = await site.open(browser, '');
    await page.waitForFunction(() => 'sleep' in window);
    await page.evaluate('Promise.all([1, 2, 3, 4, 5, 6].map(sleep))');
  });
});

test('a write is not sent again if its server becomes unreachable after the connection was established', async (t) => {
  const url = [server.url, server.url.replace('127.0.0.1', 'localhost')];
  const client = createClient({ url, auth: Auth.jwt(server.rootToken()), repeatWrites: false });
  t.after(() => client.disconnect());
  const original = globalThis.fetch;
  t.mock.method(globalThis, 'fetch', async (target: string, init?: RequestInit) => {
    const response = await original(target, init);
    if (target.startsWith(server.url) && String(init?.body).includes('unreachable')) {
      const cause = Object.assign(new Error('read EHOSTUNREACH'), { code: 'EHOSTUNREACH', syscall: 'read' });
      throw new TypeError('fetch failed', { cause });
    }
    return response;
  });
  await assert.rejects(client.sql("INSERT INTO sdk.t (word) VALUES ('unreachable')"), { code: 'NETWORK' });
  assert.equal(await count('unreachable'), '1');
});
