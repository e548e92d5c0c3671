// Tests the offline queue on a device whose storage fails, whose clock moves, or whose files cannot be sent.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test, type TestContext } from 'node:test';
import {
  Auth,
  type ClientOptions,
  core,
  createClient,
  type DeviceStorage,
  type FileRef,
  LogLevel,
} from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { PASSWORD } from '../../tests/it/lib/wire.js';
import { createItems } from './lib/native.js';
import { nextTurn, shortenTimers } from './lib/timers.js';

const server = await Server.start();
after(() => server.stop());
const ann = await server.createUser('ann');
await server.root().ok('CREATE USER TABLE notes (id SERIAL PRIMARY KEY, body TEXT, photo FILE, doc JSON)');
const bodies = async () => (await ann.rows('SELECT body FROM notes ORDER BY id')).flat();

const HOUR = 3_600_000;
const never = () => new Promise<never>(() => {});
const ignore = () => undefined;

/**
 * Replaces the network, and shortens the timers of the queue. `serverMs` shifts the time that the server reports. While
 * `fault` is `lose`, writes commit and their pages receive no response until the test ends.
 */
async function setUp(t: TestContext, shortMs: Record<number, number> = { 5000: 300 }) {
  await ann.ok('DELETE FROM notes WHERE TRUE');
  const net = { fault: '' as '' | 'offline' | 'lose', serverMs: 0, nFailed: 0, sent: [] as string[] };
  const { fetch } = globalThis;
  shortenTimers(t, (ms) => shortMs[ms - (ms % 100)] ?? ms);
  t.mock.method(globalThis, 'fetch', async (url: string, init?: RequestInit) => {
    const { fault } = net;
    if (fault === 'offline') {
      net.nFailed++;
      throw new TypeError('Network request failed');
    }
    // A request that still waited would be hedged through the network of a later test.
    const ended = fault === 'lose' && new Promise((done) => t.after(done));
    const response = await fetch(url, init);
    if (new Headers(init?.headers).has('idempotency-key')) {
      const text = (init!.body as FormData).get?.('params') ?? init!.body;
      net.sent.push(/\["(\w+)"/.exec(String(text))?.[1] ?? '');
      await ended;
    }
    const date = new Date(Date.parse(response.headers.get('date')!) + net.serverMs).toUTCString();
    return new Response(response.body, { status: response.status, headers: { date } });
  });
  return net;
}

/** Opens a page on a copy of a device. Its database fails as `fault` specifies, and its items if `areItemsFull`. */
async function open(
  t: TestContext,
  from?: { disk: Map<string, string>; items?: Map<string, string> },
  more?: Partial<ClientOptions>,
) {
  const device = {
    disk: new Map(from?.disk),
    items: new Map(from?.items),
    fault: '' as '' | 'fail' | 'hang' | 'commit late',
    delay: Promise.resolve(),
    nTransactions: 0,
    areItemsFull: false,
  };
  const { openDatabase } = await openAsyncStorage(createItems(device.disk));
  const storage: DeviceStorage = {
    getItem: (key) => device.items.get(key) ?? null,
    setItem(key, value) {
      assert.ok(!device.areItemsFull);
      device.items.set(key, value);
    },
    removeItem: (key) => void device.items.delete(key),
    openDatabase: (name) => ({
      isShared: true,
      maxCachedChars: 1 << 20,
      async change(store, work) {
        device.nTransactions++;
        await device.delay; // also lets a test set a fault before the page loads
        const { fault } = device;
        assert.notEqual(fault, 'fail');
        await (fault === 'hang' && never());
        const result = await openDatabase!(name).change(store, work);
        return fault === 'commit late' ? never() : result;
      },
    }),
  };
  // The pages are on different devices, so they must not exchange messages.
  const { BroadcastChannel } = globalThis;
  Object.assign(globalThis, { BroadcastChannel: undefined });
  const queue = createQueue();
  const client = createClient({
    url: server.url,
    auth: Auth.jwt(ann.token!),
    storage,
    queue,
    logLevel: LogLevel.None,
    ...more,
  });
  Object.assign(globalThis, { BroadcastChannel });
  t.after(async () => {
    // A remaining write would be sent through the network of a later test.
    device.fault = '';
    await Promise.allSettled(queue.waiting.map(queue.discard));
    await client.disconnect();
  });
  const write = (body: string, more?: object) => client.insert('notes', { body, ...more });
  const refused = () => queue.refused.map(({ row, error }) => `${row!.values.body} ${error.code}`);
  return Object.assign(device, { client, queue, write, refused });
}

type Page = Awaited<ReturnType<typeof open>>;

/** Returns the page's device as it is now, but without claims, as if the page had been closed a while ago. */
const afterClosing = ({ disk, items }: Page) => ({
  disk: new Map([...disk].map(([name, text]) => [name, text.replace(/(?<="claimedUntil":)\d+/, '0')])),
  items: new Map(items),
});

/** Returns a device with a stored write that was never attempted. Its page has stopped, and the network is down. */
async function queueOffline(t: TestContext, net: Awaited<ReturnType<typeof setUp>>, body: string, more?: object) {
  net.fault = 'offline';
  const { nFailed } = net;
  const key = crypto.randomUUID();
  const page = await open(t);
  page.client.insert('notes', { body, ...more }, { idempotencyKey: key }).catch(ignore);
  await eventually(() => assert.ok(net.nFailed > nFailed && page.queue.pending === 1));
  const device = afterClosing(page);
  await page.queue.discard({ key } as never);
  return device;
}

const { now } = Date;

/** Sets the device's clock `ms` ahead of the true time. */
function moveClock(t: TestContext, ms: number) {
  t.after(() => Object.assign(Date, { now }));
  Date.now = () => now() + ms;
}

// ---- clocks ----

test('a write that was made offline is sent at any age', async (t) => {
  const net = await setUp(t);
  const device = await queueOffline(t, net, 'old');
  moveClock(t, 48 * HOUR);
  Object.assign(net, { fault: '', serverMs: 48 * HOUR });
  const page = await open(t, device);
  await page.write('new');
  assert.deepEqual([await bodies(), page.refused()], [['old', 'new'], []]);
});

for (const [deviceHours, serverHours, isRepeated] of [
  [48, 22, true],
  [0, 24, false],
] as const) {
  test(`an attempt expires by the server's clock: ${serverHours} hours, ${deviceHours} on the device`, async (t) => {
    const net = await setUp(t);
    const first = await open(t);
    net.fault = 'lose';
    first.write('lost').catch(ignore);
    await eventually(() => assert.equal(net.sent.length, 1));

    moveClock(t, deviceHours * HOUR);
    Object.assign(net, { fault: '', serverMs: serverHours * HOUR, sent: [] });
    const second = await open(t, afterClosing(first));
    await second.write('next');
    assert.deepEqual(net.sent, isRepeated ? ['lost', 'next'] : ['next']);
    assert.deepEqual(
      [await bodies(), second.refused()],
      [['lost', 'next'], isRepeated ? [] : ['lost OUTCOME_UNKNOWN']],
    );
  });
}

test('a later page sends a repeatable write whose key has expired', async (t) => {
  const net = await setUp(t);
  const page = await open(t);
  await page.write('old');
  net.fault = 'offline';
  page.client.sql("UPDATE notes SET body = 'new' WHERE body = 'old'", [], { repeatable: true }).catch(ignore);
  await eventually(() => assert.ok(net.nFailed > 0));
  const device = afterClosing(page);
  await page.queue.discard(page.queue.waiting[0]);

  moveClock(t, 48 * HOUR);
  Object.assign(net, { fault: '', serverMs: 48 * HOUR });
  const { queue } = await open(t, device);
  await eventually(async () => assert.deepEqual([await bodies(), queue.pending], [['new'], 0]));
  assert.deepEqual(queue.refused, []);
});

test('a cached response to the probe does not hide that a key has expired', async (t) => {
  const net = await setUp(t);
  const { fetch } = globalThis;
  const cache = new Map<unknown, Response>();
  globalThis.fetch = async (url, init) =>
    init?.method === 'GET'
      ? cache
          .set(url, cache.get(url) ?? (await fetch(url, init)))
          .get(url)!
          .clone()
      : fetch(url, init);
  const first = await open(t);
  net.fault = 'lose';
  first.write('lost').catch(ignore);
  await eventually(() => assert.equal(net.sent.length, 1));

  Object.assign(net, { fault: '', serverMs: 48 * HOUR, sent: [] });
  const second = await open(t, afterClosing(first));
  await second.write('next');
  assert.deepEqual([net.sent, second.refused()], [['next'], ['lost OUTCOME_UNKNOWN']]);
});

test('the claim of a closed page does not last longer if the clock is set back', async (t) => {
  const net = await setUp(t);
  const first = await open(t);
  net.fault = 'lose';
  first.write('one').catch(ignore);
  await eventually(() => assert.equal(net.sent.length, 1));
  moveClock(t, -HOUR);
  net.fault = '';
  await (await open(t, first)).write('two');
  assert.deepEqual(await bodies(), ['one', 'two']);
});

test('an attempt is not withdrawn if its copy may have committed while the original was rejected', async (t) => {
  const net = await setUp(t, { 5000: 300, 8000: 20 });
  const { fetch } = globalThis;
  let nRequests = 0;
  globalThis.fetch = async (url, init) => {
    if (net.fault || !new Headers(init?.headers).has('idempotency-key')) {
      return fetch(url, init);
    }
    if (nRequests++ > 0) {
      await fetch(url, init);
      net.fault = 'offline';
      return never();
    }
    await eventually(() => assert.equal(net.fault, 'offline'));
    throw new TypeError('fetch failed', { cause: { code: 'UND_ERR_CONNECT_TIMEOUT' } });
  };
  const url = server.url.replace('127.0.0.1', 'localhost'); // the client does not know yet that it is standalone
  const first = await open(t, undefined, { url });
  first.write('hedged').catch(ignore);
  await eventually(() => assert.ok(net.nFailed > 0));
  const device = afterClosing(first);
  await first.queue.discard(first.queue.waiting[0]);

  globalThis.fetch = fetch;
  Object.assign(net, { fault: '', serverMs: 25 * HOUR, sent: [] });
  const second = await open(t, device, { url });
  await second.write('next');
  assert.deepEqual([net.sent, second.refused()], [['next'], ['hedged OUTCOME_UNKNOWN']]);
});

for (const hours of [1, 24]) {
  test(`a queue of version 0.2.0 is delivered once after ${hours} hours, unless its attempts have expired`, async (t) => {
    const net = await setUp(t);
    // The first write has an attempt in its record, and the second beside the session. The third has none.
    const text = readFileSync(join(import.meta.dirname, 'lib/stored_by_0_2_0.json'), 'utf8');
    const { disk, items, at } = JSON.parse(text.replaceAll('kalamdb URL', `kalamdb ${server.url}`));
    const rekeyed = (entries: string[][]) =>
      new Map(entries.map((entry) => entry.map((part) => part.replaceAll('KEY', `key${hours}`)) as [string, string]));
    net.serverMs = at + hours * HOUR - Date.now();
    const { fetch } = globalThis;
    // The real server is younger than these attempts, so it would reject their age.
    globalThis.fetch = (url, init) => fetch(String(url).replace(/key_age_s=\d+/, ''), init);
    const page = await open(t, { disk: rekeyed(disk), items: rekeyed(items) }, { auth: Auth.basic('ann', PASSWORD) });
    await page.write('new');
    const attempted = ['recorded', 'noted'];
    assert.deepEqual(await bodies(), [...(hours < 23 ? attempted : []), 'unsent', 'new']);
    assert.deepEqual(page.refused(), [
      'invalid SQL_EXECUTION_ERROR',
      ...(hours < 23 ? [] : attempted.map((body) => `${body} OUTCOME_UNKNOWN`)),
    ]);
  });
}

test('a write of version 0.2.0 counts as attempted if version 0.1.0 claimed it over a day ago', async (t) => {
  const net = await setUp(t);
  const text = readFileSync(join(import.meta.dirname, 'lib/stored_by_0_2_0.json'), 'utf8')
    .replaceAll('kalamdb URL', `kalamdb ${server.url}`)
    .replaceAll('\\"unsentState', '\\"claimedUntil\\":1,$&');
  const page = await open(t, { disk: new Map(JSON.parse(text).disk) }, { auth: Auth.basic('ann', PASSWORD) });
  await page.write('new');
  assert.deepEqual([net.sent, page.refused().at(-1)], [['new'], 'unsent OUTCOME_UNKNOWN']);
});

// ---- storage ----

for (const fault of ['fail', 'hang', 'commit late'] as const) {
  test(`writes are sent from memory if transactions ${fault}, and not again a day later`, async (t) => {
    const net = await setUp(t);
    const page = await open(t);
    net.fault = 'offline';
    const writes = [page.write('one')];
    await eventually(() => assert.equal(page.queue.pending, 1));
    page.fault = fault;
    writes.push(page.write('two'), page.write('three'));
    await eventually(() => assert.deepEqual([page.queue.pending, page.queue.persistent], [3, false]));
    assert.match(JSON.stringify(page.queue.waiting.map(({ request }) => request)), /one.*two.*three/);
    net.fault = '';
    await Promise.all(writes);
    await eventually(() => assert.deepEqual(page.queue.waiting, []));
    assert.deepEqual(await bodies(), ['one', 'two', 'three']);

    Object.assign(net, { serverMs: 24 * HOUR, sent: [] });
    const later = await open(t, afterClosing(page));
    await later.write('four');
    assert.deepEqual(net.sent, ['four']);
    const stored = fault === 'commit late' ? ['one', 'two'] : ['one'];
    assert.deepEqual(
      later.refused(),
      stored.map((body) => `${body} OUTCOME_UNKNOWN`),
    );

    page.fault = '';
    await eventually(() => assert.ok(page.queue.persistent));
    assert.doesNotMatch([...page.disk.values()].join(), /INSERT/);
    assert.deepEqual([page.items.size, net.sent], [0, ['four']]);
  });
}

test('a stored write waits while its attempt cannot be recorded, and later writes are stored in order', async (t) => {
  const net = await setUp(t);
  const page = await open(t);
  net.fault = 'offline';
  const writes = [page.write('one')];
  await eventually(() => assert.equal(page.queue.pending, 1));
  Object.assign(page, { fault: 'fail', areItemsFull: true });
  net.fault = '';
  await eventually(() => assert.ok(!page.queue.persistent));
  writes.push(page.write('two'));
  await assert.rejects(page.queue.discard({ key: /"key":"(\w+)"/.exec([...page.disk.values()].join())![1] } as never), {
    code: 'NOT_STORED',
  });
  assert.deepEqual(net.sent, []);

  net.fault = 'offline';
  page.fault = '';
  await eventually(() => assert.ok(page.queue.persistent));
  assert.match([...page.disk.values()].join(), /"two"/);
  net.fault = '';
  await Promise.all(writes); // the queue now sends in the order of the stored records
  assert.deepEqual(net.sent, ['one', 'two']);
});

/** Queues writes offline until they fill AsyncStorage exactly, and then three more. Returns a promise for each. */
async function fillStorage(t: TestContext, net: Awaited<ReturnType<typeof setUp>>, nStored: number) {
  const disk = new Map<string, string>();
  const items = createItems(disk);
  let maxChars = 0;
  let mayGrow = true;
  async function setItem(name: string, text: string) {
    const nChars = [...new Map(disk).set(name, text)].join().length;
    assert.ok(mayGrow || nChars <= maxChars, 'the disk is full');
    maxChars = Math.max(maxChars, nChars);
    await items.setItem(name, text);
  }
  net.fault = 'offline';
  const { client, queue } = await open(t, undefined, { storage: await openAsyncStorage({ ...items, setItem }) });
  // Long keys make the records of a few attempts as large as those of many.
  const write = (body: string) => client.insert('notes', { body }, { idempotencyKey: crypto.randomUUID().repeat(7) });
  const writes = Array.from({ length: nStored }, (_, i) => write(`m${i}`));
  await eventually(() => assert.equal(queue.pending, nStored));
  mayGrow = false;
  writes.push(...[1, 2, 3].map(() => write('x'.repeat(20_000))));
  await eventually(() => assert.deepEqual([queue.pending, queue.persistent], [nStored + 3, false]));
  return { disk, queue, writes };
}

test('a queue that has filled AsyncStorage is sent completely', async (t) => {
  const net = await setUp(t);
  const { disk, queue, writes } = await fillStorage(t, net, 30);
  net.fault = '';
  await Promise.all(writes);
  assert.deepEqual(
    (await bodies()).slice(0, -3),
    [...Array(30).keys()].map((i) => `m${i}`),
  );
  await eventually(() => assert.ok(queue.persistent));
  assert.doesNotMatch([...disk].join(), /INSERT| sent /);
});

test('a write can be discarded from a full AsyncStorage', async (t) => {
  const net = await setUp(t);
  const { disk, queue, writes } = await fillStorage(t, net, 1);
  const discarded = assert.rejects(writes[0], { code: 'DISCARDED' });
  await queue.discard({ key: /"key":"([\w-]+)"/.exec([...disk.values()].join())![1] } as never);
  assert.doesNotMatch([...disk.values()].join(), /m0/);
  net.fault = '';
  await Promise.all([discarded, ...writes.slice(1)]);
});

test('a tab without storage does not send an old write, which another tab may have sent', async (t) => {
  const net = await setUp(t);
  const page = await open(t);
  net.fault = 'offline';
  const writing = page.write('old');
  await eventually(() => assert.equal(page.queue.pending, 1));
  page.fault = 'fail';
  moveClock(t, 48 * HOUR);
  Object.assign(net, { fault: '', serverMs: 48 * HOUR });
  await eventually(() => assert.ok(!page.queue.persistent));
  assert.deepEqual([net.sent, page.items.size], [[], 0]);
  page.fault = '';
  await writing;
  assert.deepEqual(await bodies(), ['old']);
});

for (const [deviceHours, serverHours, sent] of [
  [22, 25, []],
  [30, 0, ['second']],
] as const) {
  test(`a tab without storage uses the server's clock: ${serverHours} hours, ${deviceHours} on the device`, async (t) => {
    const net = await setUp(t);
    const page = await open(t);
    await page.write('first');
    Object.assign(net, { fault: 'offline', sent: [] });
    moveClock(t, 60_000); // the response is no longer recent, so the queue probes before an attempt
    const writing = page.write('second');
    await eventually(() => assert.ok(net.nFailed > 0));
    page.fault = 'fail';
    moveClock(t, deviceHours * HOUR);
    Object.assign(net, { fault: '', serverMs: serverHours * HOUR });
    await eventually(() => assert.ok(!page.queue.persistent));
    await eventually(() => assert.deepEqual([net.sent, page.items.size], [sent, sent.length]));
    page.fault = '';
    await writing;
    assert.deepEqual(await bodies(), ['first', 'second']);
  });
}

test("a tab without storage does not trust the device's clock for a write that precedes all responses", async (t) => {
  const net = await setUp(t);
  net.fault = 'offline';
  const page = await open(t);
  const writing = page.write('old');
  await eventually(() => assert.ok(net.nFailed > 0));
  page.fault = 'fail';
  moveClock(t, HOUR); // the device has slept for 25 hours, and its clock was then set back by a day
  Object.assign(net, { fault: '', serverMs: 25 * HOUR });
  await eventually(() => assert.ok(!page.queue.persistent));
  assert.deepEqual([net.sent, page.items.size], [[], 0]);
  page.fault = '';
  await writing;
  assert.deepEqual(await bodies(), ['old']);
});

test('a tab without storage sends a new write although the last response is days old', async (t) => {
  const net = await setUp(t);
  const page = await open(t);
  await page.write('first');
  moveClock(t, 48 * HOUR);
  net.serverMs = 48 * HOUR;
  page.fault = 'commit late';
  await page.write('second');
  assert.deepEqual(await bodies(), ['first', 'second']);
});

test('a tab without storage sends the write of an account that is newer than the tab', async (t) => {
  const net = await setUp(t);
  const newcomer = await server.createUser('newcomer');
  const auth = Auth.jwt(newcomer.token!);
  const first = await open(t, undefined, { auth });
  await first.write('first');
  net.fault = 'offline';
  moveClock(t, 60_000); // the response is no longer recent, so the queue probes before an attempt
  first.client.insert('notes', { body: 'second' }, { idempotencyKey: 'second' }).catch(ignore);
  await eventually(() => assert.ok(net.nFailed > 0));
  const device = afterClosing(first);
  await first.queue.discard({ key: 'second' } as never);

  moveClock(t, -60_000); // this page is opened before the account is created
  const second = await open(t, device, { auth });
  await eventually(() => assert.equal(second.queue.pending, 1));
  moveClock(t, 0);
  second.fault = 'fail';
  net.fault = '';
  await eventually(() => assert.equal(second.queue.pending, 0));
  assert.deepEqual(second.refused(), []);
  assert.deepEqual((await newcomer.rows('SELECT body FROM notes ORDER BY id')).flat(), ['first', 'second']);
});

test("if the record of an attempt is unreadable, the server's clock measures the age of the write", async (t) => {
  const net = await setUp(t);
  const first = await open(t);
  await first.write('first');
  net.fault = 'lose';
  first.client.insert('notes', { body: 'lost' }, { idempotencyKey: 'unreadable' }).catch(ignore);
  await eventually(() => assert.equal(net.sent.length, 2));

  Object.assign(net, { fault: '', serverMs: 25 * HOUR, sent: [] });
  const items = new Map([[`kalamdb ${server.url} sent unreadable`, '{']]);
  const second = await open(t, { ...afterClosing(first), items });
  await second.write('next');
  assert.deepEqual([net.sent, second.refused()], [['next'], ['lost OUTCOME_UNKNOWN']]);
});

test('a page sends new writes although it cannot read the stored ones, and sends those later', async (t) => {
  const net = await setUp(t);
  const device = await queueOffline(t, net, 'unread');
  net.fault = '';
  const page = await open(t, device);
  Object.assign(page, { fault: 'fail', areItemsFull: true });
  await page.write('new');
  page.fault = '';
  await eventually(async () => assert.deepEqual(await bodies(), ['new', 'unread']));
});

test('a write that waits for the storage is not sent as the next user', async (t) => {
  const net = await setUp(t);
  const bob = await server.createUser('bob');
  let user = ann;
  const page = await open(t, undefined, { authProvider: () => Auth.jwt(user.token!) });
  page.fault = 'hang';
  const writing = page.write('private');
  user = bob;
  await page.client.disconnect();
  await assert.rejects(writing, { code: 'DISCARDED' });
  assert.deepEqual(net.sent, []);
});

for (const [status, body, headers] of [
  [500, { message: 'Internal server error' }, { 'x-request-id': 'gateway' }],
  [500, { error: { code: 500, message: 'Internal server error' } }, { 'x-request-id': 'gateway' }],
  [403, { error: 'forbidden', message: 'Sign in to the VPN' }, {}],
  [200, { status: 'maintenance' }, { 'x-request-id': 'gateway' }],
  [403, { error: 'forbidden', message: 'A proxy also hides the request id' }, { hides: 'id' }],
] as const) {
  test(`a gateway's response ${status} ${JSON.stringify(body)} neither refuses nor completes a write`, async (t) => {
    await ann.ok('DELETE FROM notes WHERE TRUE');
    const page = await open(t);
    await page.write('first');
    page.client[core].servers.hidesId = 'hides' in headers;
    t.mock.method(globalThis, 'fetch', async () => Response.json(body, { status, headers }), { times: 1 });
    await page.client.sql`INSERT INTO notes (body) VALUES ('second')`;
    assert.deepEqual(await bodies(), ['first', 'second']);
  });
}

test("the last user's data appears if the provider is offline, but not if it denies the login", async (t) => {
  await setUp(t);
  const first = await open(t);
  await first.write('cached');
  await assert.rejects(first.write('refused', { missing: 1 }));
  await first.client[core].device!.save('query', { rows: [], at: Date.now() } as never);
  const start = (error: Error) =>
    open(t, first, { authProvider: () => Promise.reject(error), authProviderMaxAttempts: 1 });

  const offline = await start(new TypeError('Load failed')); // Safari's message
  assert.ok(await offline.client[core].device!.load('query'));
  assert.equal(offline.queue.refused.length, 1);

  const denied = await start(new Error('not signed in'));
  await assert.rejects(denied.client[core].device!.load('query'), { code: 'AUTH_PROVIDER' });
  await assert.rejects(denied.write('of a stranger'), { code: 'AUTH_PROVIDER' });
  assert.deepEqual([denied.queue.pending, denied.refused()], [0, []]);
  await denied.client.logout({ discardWrites: true }).catch(ignore);
  assert.doesNotMatch([...denied.disk.values()].join(), /refused|query/);
});

test("refused writes disappear when the provider returns another user's credentials", async (t) => {
  const cy = await server.createUser('cy');
  let user = ann;
  const page = await open(t, undefined, { authProvider: () => Auth.jwt(user.token!) });
  await assert.rejects(page.write('private', { missing: 1 }));
  for (const next of [cy, ann]) {
    user = next;
    await page.client.disconnect();
    await page.client.sql`SELECT 1`;
    assert.equal(page.queue.refused.length, user === ann ? 1 : 0);
  }
});

test('writes that precede a login with an email address are shown, and sent in order', async (t) => {
  const net = await setUp(t);
  await server.root().ok("CREATE USER dee WITH PASSWORD 'Long-Enough-7!' EMAIL 'dee@example.org'");
  net.fault = 'offline';
  const page = await open(t, undefined, { auth: Auth.basic('dee@example.org', 'Long-Enough-7!') });
  page.write('refused', { missing: 1 }).catch(ignore);
  page.write('early').catch(ignore);
  await eventually(() => assert.equal(page.queue.pending, 2));
  net.fault = '';
  await page.client.accessToken();
  await page.write('late');
  assert.deepEqual(net.sent, ['refused', 'early', 'late']);
  assert.deepEqual(page.refused(), ['refused SQL_EXECUTION_ERROR']);
  await page.client.logout({ discardWrites: true });
  assert.doesNotMatch([...page.disk.values()].join(), /refused/);
});

test('a logout before the login with an email address deletes the data of earlier pages', async (t) => {
  const net = await setUp(t);
  await server.root().ok("CREATE USER eli WITH PASSWORD 'Long-Enough-7!' EMAIL 'eli@example.org'");
  const auth = Auth.basic('eli@example.org', 'Long-Enough-7!');
  const first = await open(t, undefined, { auth });
  await first.client.accessToken();
  await assert.rejects(first.write('refused', { missing: 1 }));
  await first.client[core].device!.save('query', { rows: [], at: Date.now() } as never);
  net.fault = 'offline';
  const second = await open(t, first, { auth });
  assert.equal(await second.client[core].device!.load('query'), undefined);
  await second.client.logout({ discardWrites: true }).catch(ignore);
  assert.doesNotMatch([...second.disk].join(), /refused|query|eli/);
});

test('a write that follows a slow logout is pending until it commits', async (t) => {
  const net = await setUp(t, {});
  const page = await open(t);
  await page.write('before');
  net.fault = 'offline';
  const { nTransactions } = page;
  let release!: () => void;
  page.delay = new Promise((done) => (release = done));
  const leaving = page.client.logout().catch(ignore);
  await eventually(() => assert.ok(page.nTransactions > nTransactions));

  // The provider returns the same user again.
  await page.client.accessToken();
  const writing = page.write('after');
  await nextTurn(); // runs the microtasks that queue the write behind the logout, which nothing else reveals
  release();
  await leaving;
  assert.equal(page.queue.pending, 1);

  net.fault = '';
  await writing;
  assert.deepEqual([page.queue.pending, await bodies()], [0, ['before', 'after']]);
});

test('an idempotency key that no header can hold is rejected at once, or refused if it is stored', async (t) => {
  const net = await setUp(t);
  const { disk } = await queueOffline(t, net, 'stored');
  const page = await open(t, {
    disk: new Map([...disk].map(([name, text]) => [name, text.replace('"key":"', '"key":"ключ')])),
  });
  for (const idempotencyKey of ['ключ', 'a\nb']) {
    await assert.rejects(page.client.insert('notes', { body: 'bad' }, { idempotencyKey }), { code: 'INVALID_INPUT' });
  }
  net.fault = '';
  await page.write('good');
  assert.deepEqual([await bodies(), page.refused()], [['good'], ['stored INVALID_INPUT']]);
});

test('a queue and a cache of version 0.1.0 still work', async (t) => {
  await setUp(t);
  await server.root().ok('CREATE USER TABLE old (id SERIAL PRIMARY KEY, body TEXT, photo FILE)');
  // That version wrote these items: a cached row, a rejected write, an attempted write, and a write with a file.
  const items = readFileSync(join(import.meta.dirname, 'lib/stored_by_0_1_0.json'), 'utf8')
    .replaceAll('kalamdb URL', `kalamdb ${server.url}`)
    .replace(/17990731\d{5}/g, String(Date.now()));
  let isOffline = true;
  const authProvider = () => (isOffline ? Promise.reject(new Error('offline')) : Auth.jwt(ann.token!));
  const page = await open(t, { disk: new Map(Object.entries<string>(JSON.parse(items))) }, { authProvider });
  const watch = page.client.watch<{ body: string }>('old', { orderBy: 'id' });
  const shown: string[] = [];
  t.after(watch.subscribe(({ rows }) => shown.push(rows.map(({ body }) => body).join())));
  await eventually(() => assert.equal(shown.at(-1), 'cached,attempted,waiting'));

  isOffline = false;
  await eventually(() => assert.equal(page.queue.pending, 0));
  const rows = await page.client.sql<{ body: string; photo: FileRef | null }>`SELECT * FROM old ORDER BY id`;
  assert.deepEqual(
    rows.flatMap(({ body, photo }) => [body, photo?.size]),
    ['attempted', undefined, 'waiting', 4],
  );
  assert.deepEqual(
    page.queue.refused.map(({ error }) => error.sqlstate),
    ['23502'],
  );
});

// ---- files ----

/** Imitates the forms of React Native, and with `isExpo` the fetch of Expo. `files` has the contents by URI. */
function imitateNative(t: TestContext, files: Map<string, string>, isExpo: boolean): void {
  type Part = string | { uri: string; name: string; type: string; bytes(): Uint8Array<ArrayBuffer> };
  class NativeForm {
    private parts: [string, Part][] = [];
    append(name: string, part: Part) {
      this.parts.push([name, part]);
    }
    getParts() {
      return this.parts;
    }
  }
  const { fetch, FormData } = globalThis;
  t.after(() => Object.assign(globalThis, { FormData }));
  Object.assign(globalThis, { FormData: NativeForm });
  // The mock of `setUp` restores the global when the test ends.
  globalThis.fetch = async (url, init) => {
    if (String(url).startsWith('file:')) {
      return files.has(String(url)) ? new Response(files.get(String(url))) : Promise.reject(new TypeError('failed'));
    }
    if (!(init?.body instanceof NativeForm)) {
      return fetch(url, init);
    }
    const body = new FormData();
    for (const [name, part] of init.body.getParts()) {
      if (typeof part === 'string') {
        body.set(name, part);
      } else {
        body.set(name, new File([isExpo ? part.bytes() : files.get({ ...part }.uri)!], part.name, part));
      }
    }
    return fetch(url, { ...init, body });
  };
}

const photo = { uri: 'file:///cat.txt', name: 'cat.txt', type: 'text/plain' };

for (const isExpo of [false, true]) {
  test(`native files are uploaded directly and after a restart, ${isExpo ? 'with' : 'without'} Expo`, async (t) => {
    const net = await setUp(t);
    imitateNative(t, new Map([[photo.uri, 'meow']]), isExpo);
    const device = await queueOffline(t, net, 'queued', { photo, doc: photo });
    net.fault = '';
    const direct = createClient({ url: server.url, auth: Auth.jwt(ann.token!) });
    for (const client of [(await open(t, device)).client, direct]) {
      await client.queryWithFiles("INSERT INTO notes (photo, doc) VALUES (FILE('f'), $1)", { f: photo }, [photo]);
    }
    await direct.insert('notes', { photo, doc: photo });
    await assert.rejects(direct.insert('notes', { photo: { ...photo, uri: 'file:///gone' } }), /cannot read the file/);

    const rows = await direct.sql<{ photo: FileRef; doc: unknown }>`SELECT * FROM notes`;
    assert.deepEqual(
      rows.map((row) => [row.photo.name, row.photo.mime, row.photo.size, row.doc]),
      Array(4).fill([photo.name, photo.type, 4, photo]),
    );
  });
}

test('outside React Native, a value with a URI is not read', async (t) => {
  await setUp(t);
  const client = createClient({ url: server.url, auth: Auth.jwt(ann.token!) });
  await assert.rejects(client.insert('notes', { photo: { ...photo, uri: `${server.url}/health` } }), { status: 400 });
});

test('an unreadable file refuses its write, whose outcome is unknown after an attempt', async (t) => {
  const net = await setUp(t);
  const files = new Map([[photo.uri, 'meow']]);
  imitateNative(t, files, false);
  const first = await open(t);
  net.fault = 'lose';
  first.write('attempted', { photo }).catch(ignore);
  first.write('unsent', { photo }).catch(ignore);
  await eventually(() => assert.deepEqual([net.sent.length, first.queue.pending], [1, 2]));

  files.clear();
  net.fault = '';
  const second = await open(t, afterClosing(first));
  await second.write('next');
  assert.deepEqual(second.refused(), ['attempted OUTCOME_UNKNOWN', 'unsent INVALID_INPUT']);
  assert.deepEqual(await bodies(), ['attempted', 'next']);
});

test('a file that is never read refuses its write, and the queue continues', async (t) => {
  await setUp(t, { 60000: 1 });
  imitateNative(t, new Map(), false);
  const { fetch } = globalThis;
  globalThis.fetch = (url, init) => (url === photo.uri ? never() : fetch(url, init));
  const page = await open(t);
  await Promise.all([assert.rejects(page.write('photo', { photo }), /cannot read the file/), page.write('text')]);
  assert.deepEqual([await bodies(), page.refused()], [['text'], ['photo INVALID_INPUT']]);
});

test('if a lookup is rejected after an attempt, the outcome is unknown', async (t) => {
  const net = await setUp(t);
  const first = await open(t);
  const file = new File(['meow'], 'cat.txt');
  net.fault = 'lose';
  first.write('attempted', { photo: file }).catch(ignore);
  first.write('unsent', { photo: file }).catch(ignore);
  await eventually(() => assert.deepEqual([net.sent.length, first.queue.pending], [1, 2]));

  await server.root().ok('ALTER TABLE notes RENAME COLUMN photo TO picture');
  t.after(() => server.root().ok('ALTER TABLE notes RENAME COLUMN picture TO photo'));
  net.fault = '';
  const second = await open(t, afterClosing(first));
  await second.write('next');
  const [attempted, unsent] = second.queue.refused;
  assert.deepEqual([attempted.error.code, unsent.error.sqlstate], ['OUTCOME_UNKNOWN', '42703']);
  assert.deepEqual(await bodies(), ['attempted', 'next']);
});

test('an exception from building the body refuses the write, but a failed lookup is retried', async (t) => {
  const net = await setUp(t);
  const page = await open(t);
  const file = new File(['meow'], 'cat.txt');
  const { mock } = t.mock.method(FormData.prototype, 'set', () => {
    throw new Error('binary parts are not supported');
  });
  await Promise.all([assert.rejects(page.write('photo', { photo: file }), /binary parts/), page.write('text')]);
  assert.deepEqual(page.refused(), ['photo INVALID_INPUT']);
  mock.restore();

  net.fault = 'offline';
  await page.queue.retry(page.queue.refused[0]);
  await eventually(() => assert.ok(net.nFailed > 0));
  net.fault = '';
  await eventually(async () => assert.deepEqual([await bodies(), page.refused()], [['text', 'photo'], []]));
});
