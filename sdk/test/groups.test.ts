// Tests the client with a sharded cluster of two groups. Each test begins with only Ann's shard in group 1.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, beforeEach, type TestContext, test } from 'node:test';
import { Auth, type Client, type ClientOptions, core, createClient, LogLevel } from '@kalamdb/client';
import { readStream } from '@kalamdb/client/streams';
import { Streams } from '../../tests/it/lib/durable.js';
import { startGroups, stopGroups } from '../../tests/it/lib/groups.js';
import { scrape } from '../../tests/it/lib/metrics.js';
import { shardOf } from '../../tests/it/lib/moves.js';
import { eventually } from '../../tests/it/lib/random.js';

const cluster = await startGroups([1, 1]);
const [[zero], [one]] = cluster.groups;
const root = zero.root();
await root.all('CREATE USER TABLE u (id INT PRIMARY KEY); CREATE SHARED TABLE s (id INT PRIMARY KEY)');
const ann = await zero.createUser('ann', 'service');
const admin = await zero.createUser('boss', 'dba');
const moveAnn = async (group: number) => root.ok(`CLUSTER MOVE SHARD ${await shardOf(root, 'ann')} TO GROUP ${group}`);
beforeEach(() => moveAnn(1));
after(() => stopGroups(cluster));

function create(t: TestContext, more?: Partial<ClientOptions>): Client {
  const options = { url: zero.url, auth: Auth.jwt(ann.token), logLevel: LogLevel.None, reconnectDelayMs: 10 };
  const client = createClient({ ...options, ...more });
  t.after(() => client.disconnect());
  return client;
}

/** Returns the URL, up to the group prefix, to which the client sends its next statement. */
async function routeOf(client: Client): Promise<string> {
  let route = '';
  const spy: typeof fetch = (url, init) => {
    [route] = String(url).split('/v1/');
    return fetch(url, init);
  };
  await client[core].request('/v1/api/sql', { sql: 'SELECT id FROM u' }, { fetch: spy });
  return route;
}

test("statements use the URL and the prefix of the user's group", async (t) => {
  const client = create(t, { url: [zero.url, 'http://127.0.0.1:1', one.url] });
  await eventually(async () => assert.equal(await routeOf(client), `${one.url}/g/1`));
  await moveAnn(0);
  await eventually(async () => assert.equal(await routeOf(client), `${zero.url}/g/0`));
});

test('the prefix is dropped if it does not lead to the group, and can be disabled', async (t) => {
  const [client, plain] = [create(t), create(t, { directRouting: false })];
  for (const prefix of ['', '/g/1', '', '']) {
    assert.deepEqual([await routeOf(client), await routeOf(plain)], [zero.url + prefix, zero.url]);
  }
});

test('a transaction follows its data, and restarts after a move', async (t) => {
  const client = create(t, { url: one.url });
  let attempts = 0;
  await client.transaction((tx) => tx.query('INSERT INTO s VALUES ($1)', [++attempts]));
  assert.deepEqual(await ann.rows('SELECT id FROM s'), [[1]]);

  await client.transaction(async (tx) => {
    await tx.query('INSERT INTO u VALUES ($1)', [-++attempts]);
    await moveAnn(0);
  });
  assert.deepEqual(await ann.rows('SELECT id FROM u WHERE id < 0'), [[-attempts]]);
});

test('a stream is read over the WebSocket without gaps or duplicates while its shard moves', async (t) => {
  const streams = new Streams(zero, ann.token);
  let expected = 'x'.repeat(200_000);
  await streams.create('answer', expected);
  // The second reader's socket stays in group 0, which forwards its reads while the shard is in group 1.
  const readers = [create(t), create(t, { prefix: '/g/0' })].map((client) => readStream(client, 'answer'));
  for (const group of [0, 1]) {
    for (const reader of readers) {
      assert.ok((await reader.next()).value === expected);
    }
    const waiting = readers.map((reader) => reader.next());
    await moveAnn(group);
    await streams.append('answer', 'a');
    expected += 'a';
    assert.ok((await Promise.all(waiting)).every(({ value }) => value === expected));
    await streams.append('answer', 'b');
    expected += 'b';
  }
});

test('live queries follow a shard without gaps or duplicates', async (t) => {
  const sql = 'SELECT id FROM u WHERE id > 0';
  const own = create(t, { url: one.url });
  await own.query(sql); // the WebSocket will use a prefix, which the first move makes outdated
  const delegate = create(t, { auth: Auth.jwt(admin.token) });
  const follow = (client: Client, sql: string) => {
    const ids: unknown[] = [];
    const { live } = client[core];
    const { stop } = live.subscribe({ sql }, (event) => 'rows' in event && ids.push(...event.rows.map(({ id }) => id)));
    return { ids, stop, sync: live.sync };
  };
  const followers = [follow(own, sql), follow(delegate, `EXECUTE AS USER 'ann' (${sql})`)];
  const written: number[] = [];
  const write = () => ann.ok('INSERT INTO u VALUES ($1)', [written.push(written.length + 1)]);

  for (const group of [1, 0, 1, 0, 1]) {
    await write();
    await moveAnn(group);
    await write();
    for (const { ids, sync } of followers) {
      await sync();
      assert.deepEqual(ids, written);
    }
  }

  await own.disconnect();
  const connections = async () => (await scrape(one.url)).get('connections{protocol="websocket"}');
  await eventually(async () => assert.equal(await connections(), 1));
  followers[1].stop();
  await eventually(async () => assert.equal(await connections(), 0));
  assert.ok(delegate.isConnected());
});
