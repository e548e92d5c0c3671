// Tests clients that have several server URLs. In most tests, proxies in front of one server simulate a cluster.
import assert from 'node:assert/strict';
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'node:net';
import { after, before } from 'node:test';
import { Auth, core, createClient, LogLevel, type Client, type ClientOptions, type LiveEvent } from '@kalamdb/client';
import { WebSocketServer } from 'ws';
import { findLeader, recover, startCluster } from '../../tests/it/lib/cluster.js';
import { eventually, seeded } from '../../tests/it/lib/random.js';
import { Links } from '../../tests/it/lib/links.js';
import { listen } from '../../tests/it/lib/ports.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { Chaos } from './lib/chaos.js';

const random = seeded('servers');
let server: Server;
let proxies: Chaos[];
const clients: Client[] = [];
before(async () => {
  server = await Server.start();
  proxies = await Promise.all([1, 2, 3].map(() => Chaos.start(server.port, random)));
  await server.createUser('ann', 'dba');
  await server.root().all('CREATE NAMESPACE sdk; CREATE TABLE sdk.t (id INT PRIMARY KEY, n INT)');
});
after(async () => {
  await Promise.all(clients.map((client) => client.disconnect()));
  proxies.forEach((proxy) => proxy.stop());
  await server.stop();
});

function create(more?: Partial<ClientOptions>): Client {
  const client = createClient({
    url: proxies.map(({ url }) => url),
    auth: Auth.jwt(server.rootToken()),
    logLevel: LogLevel.None,
    reconnectDelayMs: 10,
    maxReconnectDelayMs: 100,
    ...more,
  });
  clients.push(client);
  return client;
}
const inUse = (client: Client) => proxies.find(({ url }) => url === client[core].servers.url)!;

test('live queries, reads and idempotent writes continue while servers fail one by one', async () => {
  const client = create();
  const seen: number[] = [];
  let highest = 0n;
  await client[core].live.subscribe({ sql: 'SELECT id FROM sdk.t' }, (event: LiveEvent) => {
    for (const { _seq, id } of 'rows' in event ? event.rows : []) {
      assert.ok(BigInt(_seq as string) > highest, `${_seq} after ${highest}`);
      highest = BigInt(_seq as string);
      seen.push(Number(id));
    }
  }).ready;
  let last = 0;
  const write = async () => {
    const id = ++last;
    await client.insert('sdk.t', { id, n: 0 }, { idempotencyKey: `row ${id}` });
    assert.deepEqual(await client.sql`SELECT n FROM sdk.t WHERE id = ${id}`, [{ n: 0 }]);
  };
  const sees = () =>
    eventually(() =>
      assert.deepEqual(
        seen.toSorted((a, b) => a - b),
        Array.from({ length: last }, (_, i) => i + 1),
      ),
    );

  await write();
  for (let i = 0; i < 2; i++) {
    const writing = [write(), write(), write()];
    inUse(client).stop();
    await Promise.all(writing);
    await write();
    await sees();
  }
  inUse(client).stop(); // stop the last proxy that is still running
  await eventually(() => assert.ok(client.isReconnecting()));
  const reading = client.sql`SELECT 'yes' AS it`;
  await server.root().ok(`INSERT INTO sdk.t VALUES (${++last}, 0)`);
  await proxies[1]!.open();
  assert.deepEqual(await reading, [{ it: 'yes' }]);
  await write();
  await sees();
  assert.equal(inUse(client), proxies[1]);
  await Promise.all([proxies[0]!.open(), proxies[2]!.open()]);
});

test('a client connects and logs in at the first server that responds', async () => {
  proxies[0]!.stop();
  const client = create({ auth: Auth.basic('ann', 'Long-Enough-7!') });
  assert.deepEqual(await client.sql`SELECT CURRENT_USER() AS me`, [{ me: 'ann' }]);
  await client.connect();
  await proxies[0]!.open();
});

test('a write without an idempotency key is retried only if it cannot have reached the server', async () => {
  const client = create({ repeatWrites: false });
  await client.query('SELECT 1');
  inUse(client).stop();
  await client.insert('sdk.t', { id: -1, n: 0 });
  const before = inUse(client);
  const writing = client.query(
    'INSERT INTO sdk.t SELECT -2, count(*) ' +
      'FROM generate_series(1, 100000) a(i), generate_series(1, 100000) b(j) WHERE i + j < 0',
  );
  await eventually(async () =>
    assert.equal(
      Number(
        await server.root().value("SELECT count(*) FROM system.queries WHERE sql LIKE 'INSERT INTO sdk.t SELECT%'"),
      ),
      1,
    ),
  );
  before.injectFault('cut');
  await assert.rejects(writing, { code: 'NETWORK', retryable: true });
  assert.notEqual(inUse(client), before);
  await proxies[0]!.open();
});

/** Runs `work`. The first request whose body matches `of` is executed by the server, but its response is dropped. */
async function withLostResponse<T>(of: RegExp, work: () => Promise<T>): Promise<T> {
  const { fetch } = globalThis;
  globalThis.fetch = async (url, init) => {
    const response = await fetch(url, init);
    if (of.test(String(init?.body))) {
      globalThis.fetch = fetch;
      throw new TypeError('fetch failed');
    }
    return response;
  };
  const result = await work();
  assert.equal(globalThis.fetch, fetch, 'no response was dropped');
  return result;
}

test('writes and transactions are applied once when their responses are lost', async () => {
  const client = create();
  const add = 'UPDATE sdk.t SET n = n + 1 WHERE id = -3';
  await client.insert('sdk.t', { id: -3, n: 0 });
  await withLostResponse(/UPDATE/, () => client.query(add));
  await withLostResponse(/UPDATE/, () => client.transaction((tx) => tx.query(add)));
  await withLostResponse(/UPDATE/, () => client.transaction((tx) => tx.query(add).catch(() => undefined)));
  await withLostResponse(/COMMIT/, () => client.transaction((tx) => tx.query(add)));
  assert.deepEqual(await client.sql`SELECT n FROM sdk.t WHERE id = -3`, [{ n: 4 }]);
  const [{ text }] = await client.sql`UPDATE sdk.t SET n = 9 WHERE id = -3 RETURNING repeat('x', 100000) AS text`;
  assert.equal(String(text).length, 100_000, 'a response that is too large to store is still returned');
  // This statement reads a system table and is not transactional, so the client sends it without an idempotency key.
  await client.query('INSERT INTO sdk.t SELECT -4, count(*) FROM system.users');
});

test('after a lost response, the server repeats only a query that cannot write', async () => {
  const client = create();
  await client.query(`CREATE FUNCTION sdk.claim(k INT) RETURNS BOOLEAN LANGUAGE plpgsql AS $$ BEGIN
    IF EXISTS (SELECT FROM sdk.t WHERE id = k) THEN RETURN false; END IF;
    INSERT INTO sdk.t VALUES (k, 0); RETURN true; END $$`);
  const lose = (sql: string) => withLostResponse(/sql/, () => client.sql(sql));
  const add = 'UPDATE sdk.t SET n = n + 1 WHERE id = -20';
  for (const sql of [
    'SELECT g, sdk.claim(g) FROM generate_series(-20, -20) g',
    'SELECT sdk.claim(-21)',
    `/* hidden */ ${add}`,
    `SELECT 1; ${add}`,
    `BEGIN; ${add}; COMMIT`,
    `WITH u AS (${add} RETURNING n) SELECT * FROM u`,
    `DO $$ BEGIN ${add}; END $$`,
    'DROP FUNCTION sdk.claim',
  ]) {
    await assert.rejects(lose(sql), { code: 'NETWORK' }, sql);
  }
  assert.deepEqual(await lose('WITH r AS (SELECT n FROM sdk.t WHERE id = -20) SELECT max(n) n FROM r'), [{ n: 5 }]);
  assert.ok((await lose('SHOW TABLES')).length > 0);
});

test('a transaction restarts after a conflict, without retrying its COMMIT', async () => {
  const client = create();
  const { fetch } = globalThis;
  let [attempts, commits] = [0, 0];
  globalThis.fetch = (url, init) => ((commits += Number(/COMMIT/.test(String(init?.body)))), fetch(url, init));
  await client
    .transaction(async (tx) => {
      await tx.query('UPDATE sdk.t SET n = n + 1 WHERE id = -3');
      await (++attempts === 1 && client.query('UPDATE sdk.t SET n = 20 WHERE id = -3'));
    })
    .finally(() => (globalThis.fetch = fetch));
  assert.deepEqual([attempts, commits], [2, 2]);
});

test('the client fails over from a server that stops responding', async () => {
  const client = create({ pingIntervalMs: 50 });
  await client.connect();
  const silent = inUse(client);
  silent.injectFault('hold');
  await eventually(() => assert.notEqual(inUse(client), silent));
  await client.connect();
});

test('a client that is asked to move skips a server that does not respond', { list: 'test-long' }, async (t) => {
  const [crowded, silent] = [createHttpServer(), createServer((socket) => t.after(() => socket.destroy()))];
  new WebSocketServer({ server: crowded }).on('connection', (ws) =>
    ws.once('message', () => {
      ws.send('{"type":"auth_success","user":"root"}');
      const timer = setInterval(() => ws.send('{"type":"moving","within_ms":0}'), 100);
      ws.on('close', () => clearInterval(timer));
    }),
  );
  const url = [`http://127.0.0.1:${await listen(crowded)}`, `http://127.0.0.1:${await listen(silent)}`, server.url];
  t.mock.method(Math, 'random', () => 0.5); // prevents shuffling of the URLs
  const log: string[] = [];
  const client = create({ url, onConnect: () => log.push('connected'), onDisconnect: () => log.push('lost') });
  await client.connect();
  await eventually(() => assert.deepEqual(log, ['connected', 'connected']));
});

test('a stopping node first moves its clients to another node, and accepts no new clients', async () => {
  const nodes = await startCluster();
  try {
    const root = (await findLeader(nodes)).root();
    await root.all('CREATE NAMESPACE sdk; CREATE TABLE sdk.t (id INT PRIMARY KEY)');
    const log: string[] = [];
    const ann = await nodes[0]!.createUser('ann', 'dba');
    const client = create({
      url: nodes.map(({ url }) => url),
      auth: Auth.jwt(ann.token),
      onDisconnect: ({ message }) => log.push(message),
    });
    const [slow, late] = (await Promise.all([1, 2].map(() => Socket.open(ann, { header: false })))) as [Socket, Socket];
    const authenticate = { type: 'authenticate', method: 'jwt', token: ann.token, moves: true };
    slow.send(authenticate);
    await slow.find(({ type }) => type === 'auth_success');
    const seen: unknown[] = [];
    await client[core].live.subscribe({ sql: 'SELECT id FROM sdk.t' }, (event) => {
      log.push(...(event.type === 'reconnecting' ? [event.type] : []));
      seen.push(...('rows' in event ? event.rows.map((row) => row.id) : []));
    }).ready;
    const writer = nodes[1]!.root();
    let isStopped = false;
    const stopping = nodes[0]!.stop().then(() => (isStopped = true));
    const rejection = slow
      .find(({ type }) => type === 'moving')
      .then(async () => {
        late.send(authenticate);
        await assert.rejects(
          late.find(() => true),
          /connection closed \(1001/,
        );
        slow.ws.close();
      });
    let last = 0;
    while (!isStopped || last < 20) {
      await writer.ok(`INSERT INTO sdk.t VALUES (${last++})`);
    }
    await Promise.all([stopping, rejection]);
    await eventually(() =>
      assert.deepEqual(
        seen,
        Array.from({ length: last }, (_, i) => i),
      ),
    );
    assert.deepEqual(log, []);
    await client.disconnect();
  } finally {
    await Promise.all(nodes.slice(1).map((node) => node.stop()));
  }
});

test('a client that has seen a recovered cluster ignores two nodes from before the recovery', {
  list: 'test-long',
}, async () => {
  const links = new Links();
  const nodes = await startCluster({}, undefined, links);
  const [survivor, old] = [nodes[2]!, nodes.slice(0, 2)];
  const ids = async (at: Server) => (await at.root().rows('SELECT id FROM sdk.t ORDER BY id')).flat();
  try {
    const leader = await findLeader(nodes);
    await leader.root().all("CREATE NAMESPACE sdk; CREATE TABLE sdk.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    const { token } = await leader.createUser('ann', 'dba');
    await ids(survivor); // wait until the node that will be recovered has applied the new table and user
    await Promise.all(nodes.map((node) => node.kill()));
    assert.equal(recover(survivor).status, 0);
    links.isolate(3);
    await Promise.all(nodes.map((node) => node.start()));
    await eventually(() => old[0]!.root().ok('INSERT INTO sdk.t VALUES (-1) ON CONFLICT DO NOTHING'));

    let attempts = 0;
    const client = create({
      url: [survivor, ...old].map(({ url }) => url),
      auth: Auth.jwt(token),
      onError: () => attempts++,
    });
    const seen: unknown[] = [];
    await client[core].live.subscribe(
      { sql: 'SELECT id FROM sdk.t' },
      (event) => void seen.push(...('rows' in event ? event.rows.map((row) => row.id) : [])),
    ).ready;
    await survivor.kill();
    await eventually(() => assert.ok(attempts > 6)); // wait until the client has tried each URL twice
    await assert.rejects(client.insert('sdk.t', { id: 1 }, { idempotencyKey: 'one' }));
    assert.deepEqual(await eventually(() => ids(old[0]!)), [-1]);

    await survivor.start();
    await eventually(() => client.insert('sdk.t', { id: 1 }, { idempotencyKey: 'one' }));
    await eventually(() => assert.deepEqual(seen, [1]));
    links.heal();
    await eventually(() =>
      assert.deepEqual(
        old.map((node) => node.alive()),
        [false, false],
      ),
    );
    await client.disconnect();
  } finally {
    await Promise.all(nodes.map((node) => node.kill()));
  }
});

test('the offline queue and the lock for shared tabs are named after the first URL', async () => {
  const [first, second] = proxies.map(({ url }) => url);
  const browser = await openBrowser();
  const site = await Site.start(
    {
      'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script>',
      'page.js': await bundle(`
      import { Auth, createClient } from '@kalamdb/client';
      import { createQueue } from '@kalamdb/client/offline';
      import { tabs } from '@kalamdb/client/tabs';
      const [token, ...url] = location.hash.slice(1).split(',') as string[];
      const queue = createQueue({ onPending: (count) => (document.title = String(count)) });
      const client = createClient({ url, auth: Auth.jwt(token), queue, share: tabs, logLevel: 5 });
      void client.connect();
      Object.assign(window, { insert: (id: number) => void client.insert('sdk.t', { id, n: 0 }) });`),
    },
    `${first} ${second} ws://127.0.0.1:*`,
  );
  try {
    proxies[0]!.stop();
    proxies[1]!.stop();
    const page = await site.open(browser, `#${server.rootToken()},${first},${second}`);
    await page.waitForFunction(() => 'insert' in window);
    await page.evaluate('insert(-10)');
    await page.waitForFunction(() => document.title === '1');
    await proxies[1]!.open();
    await page.waitForFunction(() => document.title === '0');
    assert.equal(await server.root().value('SELECT count(*) FROM sdk.t WHERE id = -10'), '1');
    const names = await page.evaluate(async () => [
      ...(await indexedDB.databases()).map(({ name }) => name),
      ...(await navigator.locks.query()).held!.map(({ name }) => name),
    ]);
    assert.ok(names.length > 1 && names.every((name) => name!.startsWith(`kalamdb ${first}`)), names.join());
  } finally {
    await proxies[0]!.open();
    site.stop();
    await browser.close();
  }
});
