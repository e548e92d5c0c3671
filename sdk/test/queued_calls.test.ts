// Tests queued calls of functions, and queued writes whose responses are too large to store.
import assert from 'node:assert/strict';
import { after, test, type TestContext } from 'node:test';
import { Auth, core, createClient } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { createItems } from './lib/native.js';

const server = await Server.start();
after(() => server.stop());
await server.root().all(`CREATE USER TABLE visits (name TEXT);
  CREATE FUNCTION visit(who TEXT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO visits VALUES (who); RETURN repeat('x', 100000); END $$;
  CREATE FUNCTION count_sessions() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO visits VALUES ('system'); RETURN (SELECT count(*) FROM system.sessions); END $$;
  CREATE FUNCTION add_table() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    CREATE TABLE added (name TEXT); RETURN 1; END $$`);
const ann = await server.createUser('ann', 'dba');
const storage = await openAsyncStorage(createItems(new Map()));
const client = createClient({ url: server.url, auth: Auth.jwt(ann.token!), storage, queue: createQueue() });

test('a queued function can use system tables, but not DDL', async () => {
  assert.equal(await client.call('count_sessions', {}), 1);
  await assert.rejects(client.call('add_table', {}), { sqlstate: '0A000' });
});

/** Makes the first request that contains `text` fail, either before or after it reaches the server. */
function lose(t: TestContext, text: string, part: string) {
  const { fetch } = globalThis;
  const { mock } = t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    if (!String(init.body).includes(text)) {
      return fetch(url, init);
    }
    mock.restore();
    await (part === 'response' && (await fetch(url, init)).text());
    throw new TypeError('fetch failed');
  });
}

for (const [lost, result] of [
  ['request', 'x'.repeat(100_000)],
  ['response', undefined],
] as const) {
  test(`a call with a large result commits once if its ${lost} is lost`, async (t) => {
    lose(t, 'visit', lost);
    assert.equal(await client.call('visit', { who: lost }), result);
    assert.deepEqual(await ann.rows('SELECT name FROM visits WHERE name = $1', [lost]), [[lost]]);
  });
}

test('a query marks a lost result, and returns no partial row', async (t) => {
  await ann.ok('CREATE USER TABLE pages (id SERIAL PRIMARY KEY, body TEXT)');
  for (const n of [1, 2]) {
    lose(t, 'pages', 'response');
    const sql = "INSERT INTO pages (body) SELECT repeat('x', 100000) FROM generate_series(1, $1::int) RETURNING *";
    const { lost, results } = await client.query(sql, [n]);
    assert.deepEqual([lost, results.length, results[0].rows], [true, 1, undefined]);
  }
  assert.equal(await ann.value('SELECT count(*)::int FROM pages'), 3);
});

test('under allowed statements, queued changes find a large row whose response was lost', async (t) => {
  const listed = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => listed.stop());
  const bob = await listed.createUser('bob');
  const stored = (table: string) => listed.root().rows(`EXECUTE AS USER 'bob' (SELECT length(body), n FROM ${table})`);
  const storage = await openAsyncStorage(createItems(new Map()));
  const queue = createQueue();
  const user = createClient({ url: listed.url, auth: Auth.jwt(bob.token!), storage, queue });
  t.after(() => user.disconnect());

  for (const [table, key, definition] of [
    ['keyed', 'id', 'id SERIAL PRIMARY KEY,'],
    ['keyless', '_seq', ''],
  ]) {
    await listed.root().all(`CREATE USER TABLE ${table} (${definition} body TEXT, n INT);
      ALLOW STATEMENT ${table}_select AS 'SELECT *, _seq FROM "${table}"';
      ALLOW STATEMENT ${table}_insert AS 'INSERT INTO "${table}" ("body") VALUES ($1) RETURNING *';
      ALLOW STATEMENT ${table}_update AS 'UPDATE "${table}" SET "n" = $1 WHERE "${key}" = $2 RETURNING *';
      ALLOW STATEMENT ${table}_delete AS 'DELETE FROM "${table}" WHERE "${key}" = $1 RETURNING *'`);
    const watch = user.watch<{ body: string; n: number }>(table, {});
    t.after(watch.subscribe(() => undefined));
    await watch.ready();
    const body = 'x'.repeat(1_000_000);
    const whole = await watch.insert({ body });
    assert.equal(whole!.body, body);
    await watch.remove(whole!);

    for (const removes of [true, false]) {
      await eventually(() => assert.equal(watch.getSnapshot().rows.length, 0));
      const inserting = watch.insert({ body });
      const loseInsert = await holdResponse(t, 'INSERT');
      const pending = watch.getSnapshot().rows.find((row) => row.$pending)!;
      const changes = [watch.update(pending, { n: 7 }), removes && watch.remove(pending)];
      await eventually(() => assert.equal(queue.pending, removes ? 3 : 2));
      lose(t, 'UPDATE', 'response');
      loseInsert(new TypeError('fetch failed'));
      assert.equal(await inserting, undefined);
      await Promise.all(changes);
      assert.deepEqual([await stored(table), queue.refused], [removes ? [] : [[body.length, 7]], []]);
    }
    const shown = () => watch.getSnapshot().rows.map((row) => [row.body.length, row.n, !!row.$pending]);
    await eventually(() => assert.deepEqual(shown(), [[body.length, 7, false]]));
  }
});

test('a queued write can return a large binary value', async () => {
  await ann.ok('CREATE USER TABLE blobs (content BYTES)');
  await client.query('INSERT INTO blobs VALUES ($1) RETURNING *', [new Uint8Array(100_000)]);
  assert.equal(await ann.value('SELECT sum(length(content))::int FROM blobs'), 100_000);
});

await ann.all(`CREATE USER TABLE own (name TEXT, id TEXT DEFAULT gen_random_uuid()::text, doc JSON);
  CREATE SHARED TABLE common (name TEXT, id TEXT DEFAULT gen_random_uuid()::text);
  CREATE TABLE pings (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60);
  CREATE FUNCTION add_common(who TEXT) RETURNS TEXT LANGUAGE sql AS $$
    INSERT INTO common (name) VALUES (who) RETURNING id || repeat(' ', 100000) $$`);

/** Opens a client. Clients with the same items act like tabs whose claims have expired and whose messages are late. */
async function openTab(items = createItems(new Map())) {
  const queue = createQueue();
  const storage = await openAsyncStorage(items);
  return { queue, tab: createClient({ url: server.url, auth: Auth.jwt(ann.token!), storage, queue }) };
}

/** Delays the response to the first request that contains `text`. Resolves to a function that delivers it. */
function holdResponse(t: TestContext, text: string) {
  const { fetch } = globalThis;
  return new Promise<(error?: Error) => void>((held) => {
    const { mock } = t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
      const response = await fetch(url, init);
      if (String(init.body).includes(text)) {
        mock.restore();
        await new Promise<void>((done, fail) => held((error) => (error ? fail(error) : done())));
      }
      return response;
    });
  });
}

test('two tabs commit a call with a large result once', async (t) => {
  const items = createItems(new Map());
  const calling = (await openTab(items)).tab.call('add_common', { who: 'tabs' });
  const resumeFirst = await holdResponse(t, 'add_common');
  const [resumeSecond] = await Promise.all([holdResponse(t, 'add_common'), openTab(items)]);
  resumeFirst();
  const id = String(await calling).trim();
  resumeSecond();
  assert.deepEqual(await ann.rows("DELETE FROM common WHERE name = 'tabs' RETURNING id"), [[id]]);
});

test('a reload does not repeat a call with a large result', async (t) => {
  const disk = new Map<string, string>();
  void (await openTab(createItems(disk))).tab.call('add_common', { who: 'before' });
  await holdResponse(t, 'add_common');
  const { tab, queue } = await openTab(createItems(new Map(disk)));
  await tab.call('add_common', { who: 'after' });
  assert.deepEqual(await ann.rows('SELECT name FROM common ORDER BY name'), [['after'], ['before']]);
  assert.deepEqual([queue.pending, queue.refused], [0, []]);
});

test('an insert with an unknown outcome is refused, even if its row was deleted meanwhile', async (t) => {
  await ann.ok('CREATE USER TABLE drafts (id SERIAL PRIMARY KEY, body TEXT)');
  const disk = new Map<string, string>();
  const first = await openTab(createItems(disk));
  t.after(() => first.tab.disconnect());
  const drafts = first.tab.watch('drafts', { orderBy: 'id' });
  t.after(drafts.subscribe(() => undefined));
  await drafts.ready();
  const { fetch } = globalThis;
  const { mock } = t.mock.method(globalThis, 'fetch', (url: string, init: RequestInit) =>
    init.body ? new Promise<Response>(() => {}) : fetch(url, init),
  );
  drafts.insert({ body: 'lost' }).catch(() => undefined);
  await eventually(() => assert.ok(mock.calls.some((call) => call.arguments[1]!.body)));
  mock.restore();
  assert.equal(drafts.getSnapshot().rows.length, 1);
  drafts.remove(drafts.getSnapshot().rows[0]).catch(() => undefined);
  await eventually(() => assert.match([...disk.values()].join(), /"after"/));

  const backdate = (text: string) => text.replace(/(?<="serverSentAt":)\d+/, (ms) => `${+ms - 23.5 * 3_600_000}`);
  const { queue } = await openTab(createItems(new Map([...disk].map(([name, text]) => [name, backdate(text)]))));
  await eventually(() => assert.equal(queue.refused[0]?.error.code, 'OUTCOME_UNKNOWN'));
  assert.deepEqual([queue.pending, queue.refused[0].row!.values], [0, { body: 'lost' }]);
});

test('a tab that takes over a call commits it', async (t) => {
  async function open(disk: Map<string, string>) {
    const own = await openAsyncStorage(createItems(disk));
    const storage = { ...own, openDatabase: (name: string) => ({ ...own.openDatabase!(name), isShared: true }) };
    const queue = createQueue();
    return { queue, tab: createClient({ url: server.url, auth: Auth.jwt(ann.token!), storage, queue }) };
  }
  const disk = new Map<string, string>();
  (await open(disk)).tab.call('add_common', { who: 'taken' }).catch(() => undefined);
  await holdResponse(t, 'add_common');
  const expired = [...disk].map(([name, text]) => [name, text.replace(/(?<="claimedUntil":)\d+/, '0')] as const);
  const { tab, queue } = await open(new Map(expired));
  await tab.insert('visits', { name: 'next' });
  const count = await ann.value("SELECT count(*)::int FROM common WHERE name = 'taken'");
  assert.deepEqual([count, queue.refused.length], [1, 0]);
});

for (const name of ['visit', 'missing']) {
  test(`a discarded call of ${name} is not stored again`, async (t) => {
    const disk = new Map<string, string>();
    const { tab, queue } = await openTab(createItems(disk));
    const calling = tab.call(name, { who: 'secret' }, { idempotencyKey: name });
    const resume = await holdResponse(t, 'secret');
    await Promise.all([queue.discard({ key: name } as never), assert.rejects(calling, { code: 'DISCARDED' })]);
    resume();
    await tab.insert('visits', { name: 'next' });
    assert.doesNotMatch([...disk.values()].join(), /secret/);
  });
}

test('a write to a stream reports a lost response', async (t) => {
  const writing = (await openTab()).tab.insert('pings', { n: 1 });
  (await holdResponse(t, 'pings'))(new TypeError('fetch failed'));
  await assert.rejects(writing, { code: 'NETWORK' });
});

test('a table is still queued after a batch that also writes to a stream', async (t) => {
  const { tab, queue } = await openTab();
  const statements = [{ sql: 'INSERT INTO pings VALUES (2)' }, { sql: "INSERT INTO visits VALUES ('batch')" }];
  await tab[core].run({ statements });
  void tab.query(statements[1].sql);
  const resume = await holdResponse(t, 'visits');
  assert.equal(queue.pending, 1);
  resume();
  await eventually(() => assert.equal(queue.pending, 0));
});

test('a watch inserts large rows and JSON that resembles a file, with and without a queue', async (t) => {
  for (const one of [client, createClient({ url: server.url, auth: Auth.jwt(ann.token!) })]) {
    t.after(() => one.disconnect());
    for (const doc of [{ $kalamFile: 'aGk=' }, ['x'.repeat(100_000)]]) {
      assert.deepEqual((await one.watch<{ doc: unknown }>('own', {}).insert({ doc })).doc, doc);
    }
  }
});

test('a repeatable write is sent without a key, and again if its response is lost', async (t) => {
  await ann.ok('CREATE USER TABLE marks (room INT PRIMARY KEY, seen INT)');
  const mark = 'INSERT INTO marks VALUES (1, $1) ON CONFLICT (room) DO UPDATE SET seen = $1 WHERE marks.seen < $1';
  const direct = createClient({ url: server.url, auth: Auth.jwt(ann.token!), repeatWrites: true });
  const { fetch } = globalThis;
  let hasKey: boolean[] = [];
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    const response = await fetch(url, init);
    if (String(init.body).includes('INSERT') && hasKey.push(new Headers(init.headers).has('idempotency-key')) === 1) {
      throw new TypeError('fetch failed');
    }
    return response;
  });
  const keysOf = async (write: () => Promise<unknown>) => {
    hasKey = [];
    await write();
    return hasKey;
  };

  const repeatable = true;
  assert.deepEqual(await keysOf(() => direct.sql(mark, [1], { repeatable })), [false, false]);
  assert.deepEqual(await keysOf(() => direct.sql(mark, [1], { repeatable: false })), [true, true]);
  assert.deepEqual(await keysOf(() => client.sql(mark, [2], { repeatable })), [false, true]);
  assert.deepEqual(await keysOf(() => client.sql(mark, [3], { repeatable, idempotencyKey: 'mark' })), [true, true]);
  assert.deepEqual(await keysOf(() => client.sql(mark, [4])), [true, true]);
  assert.equal(await ann.value('SELECT seen FROM marks'), 4);

  // The queue still does not repeat a write to a STREAM table.
  await ann.ok("CREATE TABLE beats (n INT) WITH (TYPE = 'STREAM', TTL_SECONDS = 60)");
  const beat = () => client.sql('INSERT INTO beats VALUES (1)', [], { repeatable });
  await assert.rejects(keysOf(beat), { code: 'NETWORK' });
  assert.deepEqual(await ann.rows('SELECT n FROM beats'), [[1]]);
});
