// Tests requests whose server stops responding without closing its connections. Proxies in front of one node simulate
// the others. The tests mostly wait, so they run concurrently.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type AddressInfo } from 'node:net';
import { after, before, type TestContext } from 'node:test';
import { Auth, createClient, LogLevel, type ClientOptions } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { findLeader, startCluster } from '../../tests/it/lib/cluster.js';
import { eventually, seeded, sleep } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { describe, test } from '../../tests/it/lib/test.js';
import { PASSWORD } from '../../tests/it/lib/wire.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { createItems } from './lib/native.js';
import { Chaos } from './lib/chaos.js';

const UNKNOWN = { code: 'NETWORK', message: /may have run/ };
let servers: Server[];
let server: Server;
before(async () => {
  servers = await startCluster({ config: { 'execution.query_threads': 32 } });
  server = await findLeader(servers);
  await server.createUser('ann');
  await server.root().all('CREATE NAMESPACE sdk; CREATE TABLE sdk.t (id BIGSERIAL PRIMARY KEY, word TEXT)');
});
after(() => Promise.all(servers.map((node) => node.stop())));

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

describe('requests without a response', { concurrency: true }, () => {
  test('a busy client sends no copy of a slow request to a single server', async (t) => {
    const single = await Server.start({ config: { 'execution.query_threads': 4 } });
    const client = createClient({ url: single.url, auth: Auth.jwt(single.rootToken()), logLevel: LogLevel.None });
    const traffic = setInterval(() => client.sql('SELECT 1'), 300);
    t.after(() => client.disconnect().then(() => single.stop()));
    const slow = client.sql('SELECT pg_sleep(9.5)').finally(() => clearInterval(traffic));
    await sleep(8700); // a copy would have started after eight seconds
    const running = await single.root().rows('SELECT * FROM system.queries');
    await slow;
    assert.equal(running.filter((row) => String(row).includes('pg_sleep')).length, 1);
  });

  /** Creates a client of a new single server, which has written a row through a proxy. */
  async function connectToSingle(t: TestContext, more: Partial<ClientOptions>) {
    const single = await Server.start({ config: { 'execution.transaction_timeout_ms': 30_000 } });
    await single.root().ok('CREATE USER TABLE t (id INT PRIMARY KEY)');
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
    proxy.injectFault('hold');
    await Promise.all([2, 3].map((id) => client.insert('t', { id })));
    assert.equal(await countRows(), '3');
  });

  test('a write is not refused while a copy of it can still commit', async (t) => {
    const storage = await openAsyncStorage(createItems(new Map()));
    const { client, single, countRows } = await connectToSingle(t, { queue: createQueue(), storage });
    await single.root().all(`CREATE SEQUENCE runs;
      CREATE FUNCTION fail_once() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('runs') = 1 THEN PERFORM pg_sleep(11); RAISE 'the first run fails'; END IF;
        PERFORM pg_sleep(4);
        RETURN 2;
      END $$`);
    await client.sql('INSERT INTO t SELECT fail_once()');
    assert.equal(await countRows(), '2');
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
      const { client, proxy, countRows } = await connectToSingle(t, { pingIntervalMs: 500, repeatWrites });
      const watch = client.watch('SELECT * FROM t');
      t.after(watch.subscribe(() => undefined));
      await watch.ready();

      proxy.injectFault('hold');
      const write = client.insert('t', { id: 2 });
      await (repeatWrites ? write : assert.rejects(write, UNKNOWN));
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
    await Promise.all(
      [insert, `SELECT 1; ${insert}`, 'CREATE NAMESPACE unsent'].map(async (sql) => {
        const client = createClient({ url, auth: Auth.jwt(server.rootToken()), repeatWrites: false });
        await client.sql(sql).finally(() => client.disconnect());
      }),
    );
    assert.equal(await count('unsent'), '2');
  });

  for (const [name, n] of Object.entries({ 'with several URLs': 2, 'behind a load balancer': 1 })) {
    test(`${name}, the queue and its watch resume`, async (t) => {
      const storage = await openAsyncStorage(createItems(new Map()));
      const { client, proxy } = await connect(t, n, { queue: createQueue(), storage, pingIntervalMs: 4000 });
      const watch = client.watch('SELECT * FROM sdk.t WHERE word = $1', [name]);
      t.after(watch.subscribe(() => undefined));
      await watch.ready();
      loseServer(proxy, n === 1);
      await Promise.all([1, 2].map(() => client.insert('sdk.t', { word: name })));
      assert.equal(await count(name), '2');
      await server.root().ok('INSERT INTO sdk.t (word) VALUES ($1)', [name]);
      await eventually(() => assert.equal(watch.getSnapshot().rows.length, 3));
    });

    test(`${name}, queries and logins succeed`, async (t) => {
      const [reader, user] = [await connect(t, n), await connect(t, n, { auth: Auth.basic('ann', PASSWORD) })];
      loseServer(reader.proxy, n === 1);
      loseServer(user.proxy, n === 1);
      const [rows, login] = await Promise.all([reader.client.sql('SELECT 1 AS n'), user.client.login()]);
      assert.deepEqual([rows[0].n, typeof login.access_token], [1, 'string']);
    });

    test(`${name}, an unsafe request is not sent again`, async (t) => {
      const { client, proxy } = await connect(t, n, n === 1 ? { requestTimeoutMs: 10_000 } : {});
      const word = `unsafe ${n}`;
      await new Promise(setImmediate); // the connection returns to the pool
      loseServer(proxy, n === 1);
      await assert.rejects(client.sql(`SELECT 1; INSERT INTO sdk.t (word) VALUES ('${word}')`), UNKNOWN);
      assert.equal(await count(word), '0');
    });

    test(`${name}, a slow write completes once`, async (t) => {
      const { client } = await connect(t, n, { repeatWrites: true });
      const [keyed, plain] = [`keyed ${n}`, `plain ${n}`];
      await Promise.all([
        client.sql(`INSERT INTO sdk.t (word) SELECT '${keyed}' FROM (SELECT pg_sleep(9)) s`),
        client.sql(`SELECT pg_sleep(9); INSERT INTO sdk.t (word) VALUES ('${plain}')`),
      ]);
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
