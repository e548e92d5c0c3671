// Tests that no request that may write overtakes the offline queue, and what becomes of a refused write.
import assert from 'node:assert/strict';
import { after, beforeEach, type TestContext } from 'node:test';
import { Auth, type Client, core, createClient, LogLevel, sql } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { createItems } from './lib/native.js';

const [server, listed] = await Promise.all([
  Server.start(),
  Server.start({ config: { 'security.user_statements': 'listed' } }),
]);
after(() => Promise.all([server.stop(), listed.stop()]));
const [ann, ben] = [await server.createUser('ann'), await listed.createUser('ben')];
await server.root().all(`CREATE USER TABLE log (id SERIAL PRIMARY KEY, body TEXT UNIQUE);
  CREATE FUNCTION add(t TEXT) RETURNS INT LANGUAGE sql AS 'INSERT INTO log (body) VALUES (t) RETURNING 1';
  CREATE PROCEDURE append(t TEXT) LANGUAGE sql AS 'INSERT INTO log (body) VALUES (t)';
  GRANT EXECUTE ON FUNCTION add TO authenticated; GRANT EXECUTE ON PROCEDURE append TO authenticated`);
await listed.root().all(`CREATE USER TABLE posts (id SERIAL PRIMARY KEY, n INT CHECK (n > 0), a TEXT, b TEXT);
  ALLOW SELECT, INSERT (id, n), UPDATE (a, b) ON posts RETURNING`);

/** `blocked` matches the bodies of the requests that fail, and `sent` has the others. */
let net: { blocked?: RegExp; sent: { url: string; init: RequestInit }[] };
beforeEach(async () => {
  net = { sent: [] };
  await ann.ok('DELETE FROM log WHERE TRUE');
  await listed.root().ok("EXECUTE AS USER 'ben' (DELETE FROM posts WHERE TRUE)");
});
const { fetch } = globalThis;
globalThis.fetch = async (url, init = {}) => {
  if (net?.blocked?.test(String(init.body))) {
    throw new TypeError('Network request failed');
  }
  net?.sent.push({ url: String(url), init });
  return fetch(url, init);
};

async function open(t: TestContext, { url }: Server, token?: string, disk = new Map<string, string>()) {
  const queue = createQueue();
  const storage = await openAsyncStorage(createItems(disk));
  const client = createClient({ url, auth: Auth.jwt(token!), storage, queue, logLevel: LogLevel.None });
  t.after(() => client.disconnect());
  return { client, queue, disk };
}
const ignore = () => undefined;
const bodies = async () => (await ann.rows('SELECT body FROM log ORDER BY id')).flat();

// ---- order ----

const INSERT = "INSERT INTO log (body) VALUES ('second')";
const requests: Record<string, (client: Client) => Promise<unknown>> = {
  'a transaction with a query': (client) => client.transaction([{ sql: INSERT }, sql`SELECT 1`]),
  'a query and then a write': (client) => client.query(`SELECT ';'; ${INSERT}`),
  MERGE: (client) =>
    client.query(`MERGE INTO log USING (SELECT 'second' AS t) s ON body = t
      WHEN NOT MATCHED THEN INSERT (body) VALUES (t)`),
  BEGIN: (client) => client.query(`BEGIN; ${INSERT}; COMMIT`),
  WITH: (client) => client.query(`WITH added AS (${INSERT} RETURNING id) SELECT * FROM added`),
  'a nested comment': (client) => client.query(`/* /* SHOW */ SELECT */ -- SELECT\n${INSERT}`),
  'a function in a query': (client) => client.query("SELECT add('second')"),
  CALL: (client) => client.query("CALL append('second')"),
  'a transaction function': (client) => client.transaction((tx) => tx.query(INSERT)),
};

for (const [name, request] of Object.entries(requests)) {
  test(`${name} does not overtake a waiting write, but a read does`, async (t) => {
    const { client } = await open(t, server, ann.token);
    net.blocked = /first/;
    const writes = [client.insert('log', { body: 'first' }), request(client)];
    await client.query('SHOW NAMESPACES');
    assert.deepEqual(await client.sql`SELECT lower(body) FROM log`, []);
    net.blocked = undefined;
    await Promise.all([client.connect(), ...writes]);
    assert.deepEqual(await bodies(), ['first', 'second']);
  });
}

test('a request that waits in memory keeps its position, and ends if it is aborted or its user leaves', async (t) => {
  const { client, queue, disk } = await open(t, server, ann.token);
  const inBlock = (body: string, signal?: AbortSignal) =>
    client.query(`BEGIN; INSERT INTO log (body) VALUES ('${body}'); COMMIT`, [], { signal });
  const aborting = new AbortController();
  net.blocked = /first/;
  const writes = [
    client.insert('log', { body: 'first' }),
    assert.rejects(inBlock('aborted', aborting.signal), { code: 'ABORTED' }),
    inBlock('second'),
    client.insert('log', { body: 'third' }),
  ];
  await eventually(() => assert.equal(queue.pending, 2));
  assert.doesNotMatch([...disk.values()].join(), /BEGIN/);
  aborting.abort();
  net.blocked = undefined;
  await Promise.all([client.connect(), ...writes]);
  assert.deepEqual(await bodies(), ['first', 'second', 'third']);

  net.blocked = /hidden/;
  client.insert('log', { body: 'hidden' }).catch(ignore);
  const leaving = assert.rejects(inBlock('left'), { code: 'DISCARDED' });
  client.insert('log', { body: 'hidden too' }).catch(ignore);
  await eventually(() => assert.equal(queue.pending, 2));
  await client[core].device!.clear({ discardWrites: true });
  await leaving;
});

// ---- refusals ----

test('a delayed copy of a refused write does not commit', async (t) => {
  const { client } = await open(t, server, ann.token);
  await client.insert('log', { body: 'taken' });
  await assert.rejects(client.insert('log', { body: 'taken' }), { sqlstate: '23505' });
  const { url, init } = net.sent.at(-1)!;
  await ann.ok('DELETE FROM log WHERE TRUE');
  const copy = await fetch(url, { ...init, signal: undefined });
  assert.deepEqual([copy.status, await bodies()], [400, []]);
});

const posts = () => listed.root().rows("EXECUTE AS USER 'ben' (SELECT n, a, b FROM posts)");

/** Leaves a refused insert that has absorbed an update, and returns the device's items. */
async function mergeWrites(t: TestContext, usesWatch: boolean) {
  const { client, queue, disk } = await open(t, listed, ben.token);
  const watch = client.watch('posts');
  await watch.ready();
  net.blocked = /INSERT/;
  const inserting = (usesWatch ? watch.insert({ n: 0 }) : client.insert('posts', { id: 7, n: 0 })).catch(ignore);
  await eventually(() => assert.equal(queue.pending, 1));
  const changes = { a: 'x', b: 'y' };
  const updating = usesWatch ? watch.update(watch.getSnapshot().rows[0], changes) : client.update('posts', 7, changes);
  await eventually(() => assert.equal(queue.pending, 2));
  net.blocked = undefined;
  await Promise.all([client.connect(), inserting, updating.catch(ignore)]);
  return disk;
}

for (const usesWatch of [false, true]) {
  for (const isOld of [false, true]) {
    const writer = `${usesWatch ? 'a watch' : 'the client'} of ${isOld ? 'version 0.3.0' : 'this version'}`;
    test(`a retry delivers the merged insert and update of ${writer}`, async (t) => {
      const items = [...(await mergeWrites(t, usesWatch))];
      const toOld = (text: string) => text.replace(/,"(insert|key)Columns":\[.*?]/g, '');
      const disk = new Map(items.map(([key, text]) => [key, isOld ? toOld(text) : text]));
      const { queue } = await open(t, listed, ben.token, disk);
      await eventually(() => assert.equal(queue.refused.length, 1));
      net.sent = [];
      await queue.retry(queue.refused[0], { n: 1 });
      await eventually(() => assert.equal(queue.pending, 0));
      assert.deepEqual([queue.refused, await posts()], [[], [[1, 'x', 'y']]]);
      assert.equal(net.sent.filter(({ init }) => String(init.body).includes('INSERT')).length, isOld ? 3 : 1);
    });
  }
}

test('a new insert with a column of UPDATE is refused as a whole', async (t) => {
  const { client } = await open(t, listed, ben.token);
  await assert.rejects(client.insert('posts', { id: 1, n: 1, a: 'x' }), { sqlstate: '42501', column: 'a' });
  assert.deepEqual(await posts(), []);
});
