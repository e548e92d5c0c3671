// Tests that the offline queue never confuses two users, or two writes with the same idempotency key.
import assert from 'node:assert/strict';
import { after, beforeEach, type TestContext } from 'node:test';
import { Auth, type ClientOptions, core, createClient, LogLevel } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { FakeProvider } from '../../tests/it/lib/providers.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { createItems } from './lib/native.js';
import { holdTimers, shortenTimers } from './lib/timers.js';

const provider = await FakeProvider.start();
const server = await Server.start({ config: { 'auth.allow_anonymous': true, ...provider.settings('p') } });
after(() => server.stop());
const root = server.root();
const password = 'Long-Enough-7!';
await root.all(`CREATE USER ann WITH PASSWORD '${password}'; CREATE USER ben WITH PASSWORD '${password}';
  CREATE USER TABLE notes (id SERIAL PRIMARY KEY, body TEXT, photo FILE);
  CREATE TABLE typing (body TEXT PRIMARY KEY) WITH (TYPE = 'STREAM', TTL_SECONDS = 600)`);

const ignore = () => undefined;
const bodies = async (user: string, table = 'notes') =>
  (await root.rows(`EXECUTE AS USER '${user}' (SELECT body FROM ${table} ORDER BY body)`)).flat();

let net: {
  /** Matches the URLs that are unreachable. */
  failing?: RegExp;
  /** Runs before the response to a request with this body is delivered. */
  onResponse?(body: string): unknown;
} = {};
beforeEach(() => void (net = {}));
const { fetch } = globalThis;
globalThis.fetch = async (url, init) => {
  if (net.failing?.test(String(url))) {
    throw new TypeError('Network request failed');
  }
  const response = await fetch(url, init);
  await net.onResponse?.(String(init?.body));
  return response;
};

/** Opens a page with an empty device, and logs in. Writes to the storage wait for `page.storing`. */
async function open(t: TestContext, user: string, more?: Partial<ClientOptions>) {
  await root.all(['ann', 'ben'].map((name) => `EXECUTE AS USER '${name}' (DELETE FROM notes WHERE TRUE)`).join(';'));
  const page = {
    disk: new Map<string, string>(),
    storing: Promise.resolve(),
  };
  const queue = createQueue();
  const storage = await openAsyncStorage(createItems(page.disk, () => page.storing));
  const client = createClient({ url: server.url, storage, queue, logLevel: LogLevel.None, ...more });
  t.after(() => client.disconnect());
  const login = (name: string) => client.login({ user: name, password });
  await (more?.authProvider ?? login(user));
  return Object.assign(page, { client, queue, login });
}

type Page = Awaited<ReturnType<typeof open>>;

// ---- a change of the user ----

/** Exceeds the limit of the queue, but not that of the server. */
const video = new Blob(['abc']);
Object.defineProperty(video, 'size', {
  get: (() => {
    let nCalls = 0;
    return () => (nCalls++ < 2 ? 101 << 20 : 3);
  })(),
});

const directWrites: Record<string, (page: Page) => Promise<unknown>> = {
  'to a STREAM table': ({ client }) => client.insert('typing', { body: 'private' }),
  'that is too large for the queue': ({ client }) => client.insert('notes', { body: 'private', photo: video }),
  'from a hidden page': ({ client }) =>
    client.query("INSERT INTO notes (body) VALUES ('private')", [], { repeatable: true }),
};

for (const [name, write] of Object.entries(directWrites)) {
  test(`a write ${name} is not sent as a user who logs in while it waits for the storage`, async (t) => {
    const page = await open(t, 'ann');
    await page.client.insert('typing', { body: name }); // the queue learns the table's type
    Object.assign(globalThis, { document: { hidden: true } });
    t.after(() => Reflect.deleteProperty(globalThis, 'document'));
    let release!: () => void;
    page.storing = new Promise((done) => (release = done));
    page.client.insert('notes', { body: 'first' }).catch(ignore);
    const writing = assert.rejects(write(page), { code: 'DISCARDED' });
    const entering = page.login('ben');
    await eventually(() => assert.equal(page.client.currentUser()?.id, 'ben'));
    release();
    await Promise.all([writing, entering]);
    await page.client.insert('notes', { body: 'own' });
    assert.deepEqual([await bodies('ben'), await bodies('ben', 'typing')], [['own'], []]);
  });
}

test('without a queue, a write is not sent as a user who logs in during the lookup of its columns', async (t) => {
  const page = await open(t, 'ann', { queue: undefined });
  net.onResponse = async (body) => body.includes('LIMIT 0') && page.login('ben');
  await assert.rejects(page.client.insert('notes', { photo: new Blob(['abc']) }), { code: 'DISCARDED' });
  assert.deepEqual(await bodies('ben'), []);
});

test('a write that is too large for the queue is not reported as unsent if its response is lost', async (t) => {
  const page = await open(t, 'ann', { repeatWrites: false });
  const photo = new Blob([new Uint8Array(3)]);
  let isQueueFull = true;
  Object.defineProperty(photo, 'size', { get: () => (isQueueFull ? 101 << 20 : 3) });
  net.onResponse = (body) => {
    isQueueFull = false;
    return body.includes('FormData') && Promise.reject(new TypeError('Network request failed'));
  };
  await assert.rejects(page.client.insert('notes', { body: 'lost', photo }), { code: 'NETWORK' });
  assert.deepEqual(await bodies('ann'), ['lost']);
});

// ---- logouts ----

const stored = ({ disk }: Page) => [...disk.values()].join();

for (const leaves of ['a logout', "another user's login"]) {
  test(`after ${leaves}, unsent writes are hidden, and sent after their user's next login`, async (t) => {
    const page = await open(t, 'ann');
    await page.client.insert('notes', { body: 'cached' });
    const stop = page.client.watch('notes').subscribe(ignore);
    await eventually(() => assert.match(stored(page), /subscription_ack.*cached/));
    stop();
    await assert.rejects(page.client.insert('notes', { missing: 1 }));
    net.failing = /sql|auth\/me/;
    const writes = [page.client.insert('notes', { body: 'kept' })];
    await eventually(() => assert.equal(page.queue.pending, 1));
    if (leaves === 'a logout') {
      writes.push(page.client.insert('notes', { body: 'last' })); // the logout waits until it is stored
      await page.client.logout();
      assert.deepEqual([page.queue.pending, page.queue.refused], [0, []]);
    }

    await page.login('ben');
    assert.doesNotMatch(stored(page), /cached/);
    net.failing = undefined;
    await page.client.insert('notes', { body: 'own' });
    assert.deepEqual([page.queue.pending, page.queue.refused, await bodies('ann')], [0, [], ['cached']]);

    await page.login('ann');
    await Promise.all(writes);
    assert.deepEqual(await bodies('ann'), ['cached', 'kept', 'last'].slice(0, writes.length + 1));
    assert.deepEqual([await bodies('ben'), page.queue.refused.length], [['own'], 1]);
  });
}

const discardingLogouts: Record<string, (page: Page) => Promise<unknown>> = {
  'the option discardWrites': ({ client }) => client.logout({ discardWrites: true }),
  'the deletion of the account': ({ client }) => client.deleteAccount(password),
  "a guest's logout": ({ client }) => client.logout(),
  "a guest's login as another user": (page) => page.login('ben'),
};

for (const [name, leave] of Object.entries(discardingLogouts)) {
  test(`${name} discards unsent writes`, async (t) => {
    const user = `leaver${name.length}`;
    await root.ok(`CREATE USER ${user} WITH PASSWORD '${password}'`);
    const page = await open(t, user);
    if (name.includes('guest')) {
      await page.client.logout();
      await page.client.loginAnonymously();
    }
    const { id } = page.client.currentUser()!;
    net.failing = /sql|auth\/me/;
    const writing = assert.rejects(page.client.insert('notes', { body: 'unsent' }), { code: 'DISCARDED' });
    await eventually(() => assert.match(stored(page), /unsent/));
    await Promise.all([writing, leave(page)]);
    await eventually(() => assert.doesNotMatch([...page.disk].join(), new RegExp(`unsent|${id}`)));
  });
}

test('the queue does not log in by itself after a logout, although the provider could', async (t) => {
  let nCalls = 0;
  const page = await open(t, 'ann', { authProvider: () => Auth.basic('ann', ++nCalls ? password : '') });
  const backoffs = holdTimers(t, /client\/src\/http\./);
  net.failing = /sql|auth\/me/;
  const writing = page.client.insert('notes', { body: 'kept' });
  await eventually(() => assert.ok(backoffs.size > 0));
  await page.client.logout();
  net.failing = undefined;
  const before = nCalls;
  backoffs.fireNext();
  await new Promise(setImmediate); // the queue would call the provider without any I/O
  assert.deepEqual([await bodies('ann'), nCalls, page.queue.pending], [[], before, 0]);

  await page.client.connect();
  await writing;
  assert.deepEqual(await bodies('ann'), ['kept']);
});

test('a request that the logout has made unauthorized does not log the user in again', async (t) => {
  let nCalls = 0;
  const page = await open(t, 'ann', { authProvider: () => Auth.basic('ann', ++nCalls ? password : '') });
  await page.client.accessToken();
  let before: number | undefined;
  let status: number | undefined;
  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    if (before === undefined && String(init.body).includes('raced')) {
      await page.client.logout();
      before = nCalls;
      const response = await fetch(url, init);
      const rejection = new Response(await response.text(), response);
      status = response.status;
      return rejection;
    }
    return fetch(url, init);
  });
  const writing = page.client.insert('notes', { body: 'raced' });
  await eventually(() => assert.equal(status, 401));
  await new Promise(setImmediate);
  assert.deepEqual([nCalls, page.queue.pending], [before, 0]);
  await page.client.connect();
  await writing;
});

test('a write that was kept under an email address is not sent as the next user of that address', async (t) => {
  await root.all(`CREATE USER gil WITH PASSWORD '${password}' EMAIL 'desk@example.org'`);
  let login = 'desk@example.org';
  const page = await open(t, login, { authProvider: () => Auth.basic(login, password) });
  net.failing = /sql|auth\/me/;
  const writing = page.client.insert('notes', { body: 'of gil' });
  await eventually(() => assert.match(stored(page), /of gil/));
  await page.client.accessToken();
  await page.client.logout();

  await root.all("ALTER USER gil SET EMAIL 'gil@example.org'; ALTER USER ben SET EMAIL 'desk@example.org'");
  await page.client.accessToken();
  net.failing = undefined;
  await page.client.insert('notes', { body: 'own' });
  login = 'gil';
  await page.client.disconnect();
  await page.client.accessToken();
  await writing;
  assert.deepEqual([await bodies('ben'), await bodies('gil')], [['own'], ['of gil']]);
});

test("the files of a user who has logged out do not count toward the next user's limit", {
  list: 'test-long',
}, async (t) => {
  const page = await open(t, 'ann');
  const photo = new Blob([new Uint8Array(51 << 20)]);
  const storage = page.client[core].device!;
  net.failing = /sql|auth\/me/;
  for (const user of ['ann', 'ben']) {
    await page.login(user);
    page.client.insert('notes', { photo }).catch(ignore);
    await storage.storing();
    assert.equal(page.queue.pending, 1, user);
  }
  await page.client.logout({ discardWrites: true });
});

// ---- a reused name ----

test('a user who reuses a name does not inherit the writes that a logout has kept', async (t) => {
  const create = `CREATE USER flo WITH PASSWORD '${password}' REUSE NAME`;
  await root.ok(create);
  const page = await open(t, 'flo');
  net.failing = /sql|auth\/me/;
  const writing = assert.rejects(page.client.insert('notes', { body: 'queued' }), { code: 'DISCARDED' });
  await page.client.logout();
  await root.ok('DROP USER flo IMMEDIATELY');
  await eventually(() => root.ok(create));
  net.failing = undefined;
  await Promise.all([page.login('flo'), writing]);
  assert.doesNotMatch(stored(page), /queued/);
});

test('a user who reuses the name of an erased one inherits neither the cache nor the queue', async (t) => {
  const create = `CREATE USER eve WITH PASSWORD '${password}' REUSE NAME`;
  await root.ok(create);
  const pages = [await open(t, 'eve'), await open(t, 'eve')];
  await pages[0].client.insert('notes', { body: 'cached' });
  const stops = pages.map(({ client }) => client.watch('notes').subscribe(ignore));
  await eventually(() => pages.forEach((page) => assert.match(stored(page), /subscription_ack.*cached/)));
  stops.forEach((stop) => stop());
  net.failing = /sql|auth\/(me|refresh)/;
  const writes = pages.map(({ client }) =>
    assert.rejects(client.insert('notes', { body: 'queued' }), { code: 'DISCARDED' }),
  );
  await eventually(() => pages.forEach((page) => assert.match(stored(page), /queued/)));
  await root.ok('DROP USER eve IMMEDIATELY');
  await eventually(() => root.ok(create));

  // The first page still has the erased user's session, whereas the server has rejected that of the second.
  assert.equal(pages[0].client.currentUser()?.id, 'eve');
  await pages[0].login('eve');
  net.failing = undefined;
  await pages[1].client.sql('SELECT 1').catch(ignore);
  assert.equal(pages[1].client.currentUser(), null);
  await pages[1].login('eve');
  for (const page of pages) {
    assert.doesNotMatch(stored(page), /cached|queued/);
    await page.client.insert('notes', { body: 'own' });
  }
  await Promise.all(writes);
  assert.deepEqual(await bodies('eve'), ['own', 'own']);
});

test('a token distinguishes an account from an erased one with its name, but not after a new password', async (t) => {
  const create = `CREATE USER fay WITH PASSWORD '${password}' REUSE NAME`;
  const disk = new Map<string, string>();
  /** Opens a page on a copy of the device, whose requests fail until `net.failing` is cleared. */
  async function start(secret: string | undefined, items = new Map(disk)) {
    const token =
      secret && (await createClient({ url: server.url }).login({ user: 'fay', password: secret })).access_token;
    net.failing = /sql|auth\/me/;
    const authProvider = () => (token ? Auth.jwt(token) : Promise.reject(new Error('offline')));
    const storage = await openAsyncStorage(createItems(items));
    const { client, queue } = await open(t, 'fay', { storage, authProvider, authProviderMaxAttempts: 1 });
    t.after(() => client[core].device!.clear({ discardWrites: true }));
    const cached = await client[core].device!.load('query');
    return { client, queue, sees: [!!cached, queue.pending, queue.refused.length] };
  }
  await root.ok(create);
  const first = await start(password, disk);
  net.failing = undefined;
  await assert.rejects(first.client.insert('notes', { missing: 1 }));
  await first.client[core].device!.save('query', { rows: [], at: Date.now() } as never);
  const offline = await start(undefined, disk);
  offline.client.insert('notes', { body: 'queued' }).catch(ignore);
  await eventually(() => assert.equal(offline.queue.pending, 1));

  await root.ok(`ALTER USER fay SET PASSWORD '${password}2'`);
  assert.deepEqual((await start(`${password}2`)).sees, [true, 1, 1]);

  await root.ok('DROP USER fay IMMEDIATELY');
  await eventually(() => root.ok(create));
  const heir = await start(password);
  assert.deepEqual(heir.sees, [false, 0, 0]);
  net.failing = undefined;
  await heir.client.insert('notes', { body: 'own' });
  assert.deepEqual(await bodies('fay'), ['own']);
});

const logins = {
  'a password': { user: 'gus', clause: `WITH PASSWORD '${password}'`, auth: () => Auth.basic('gus', password) },
  "a provider's token": {
    user: 'p:hal',
    clause: `WITH OAUTH '{"issuer": "${provider.issuer}"}'`,
    auth: () => Auth.jwt(provider.token('hal', { jti: crypto.randomUUID() })),
  },
};

for (const [name, { user, clause, auth }] of Object.entries(logins)) {
  test(`with ${name}, stored data is used only when it is tied to the account`, async (t) => {
    const create = `CREATE USER '${user}' ${clause} REUSE NAME`;
    /** Opens a page, on which `failing` matches the URLs that are unreachable. */
    async function start(items: Map<string, string>, failing: RegExp, credentials = auth()) {
      net.failing = failing;
      const storage = await openAsyncStorage(createItems(items));
      const { client, queue } = await open(t, user, { storage, authProvider: () => credentials });
      const device = client[core].device!;
      const close = () => client.disconnect().then(() => device.clear({ discardWrites: true }));
      t.after(close);
      const sees = [!!(await device.load('query')), queue.pending];
      return { client, queue, device, sees, close };
    }
    /** Returns what a page sees on a copy of the device. */
    async function look(...[items, ...rest]: Parameters<typeof start>) {
      const { sees, close } = await start(new Map(items), ...rest);
      await close();
      return sees;
    }
    await root.ok(create);
    const live = new Map<string, string>();
    const known = auth();
    const first = await start(live, /sql/, known);
    await first.device.save('query', { rows: [], at: Date.now() } as never);
    first.client.insert('notes', { body: 'queued' }).catch(ignore);
    await eventually(() => assert.equal(first.queue.pending, 1));
    const disk = new Map(live);
    await first.close();
    // Version 0.1.0 has stored no epochs.
    const oldDisk = new Map([...disk].map(([key, text]) => [key, text.replace(/,\\?"epoch\\?":\d+/g, '')]));
    assert.deepEqual(
      [await look(disk, /sql/), await look(oldDisk, /sql/)],
      [
        [true, 1],
        [true, 1],
      ],
    );
    assert.deepEqual(await look(disk, /api/, known), known.type === 'jwt' ? [true, 1] : [false, 0]);

    net.failing = undefined;
    await root.ok(`DROP USER '${user}' IMMEDIATELY`);
    await eventually(() => root.ok(create));
    assert.deepEqual(
      [await look(disk, /sql/), await look(oldDisk, /sql/)],
      [
        [false, 0],
        [false, 0],
      ],
    );
    const heir = await start(disk, /api/);
    assert.deepEqual(heir.sees, [false, 0]);
    const writing = heir.client.insert('notes', { body: 'own' });
    await eventually(() => assert.equal(heir.queue.pending, 1));
    net.failing = undefined;
    await Promise.all([heir.client.connect(), writing]);
    assert.deepEqual(await bodies(user), ['own']);
  });
}

test('a user whose session was rejected retains the queue after the next login', async (t) => {
  const page = await open(t, 'ann');
  net.failing = /sql|auth\/me/;
  const writing = page.client.insert('notes', { body: 'queued' });
  await eventually(() => assert.equal(page.queue.pending, 1));
  const headers = { authorization: `Bearer ${await page.client.accessToken()}` };
  await fetch(`${server.url}/v1/api/auth/logout`, { method: 'POST', headers });
  net.failing = undefined;
  await page.client.sql('SELECT 1').catch(ignore);
  assert.equal(page.client.currentUser(), null);
  await page.login('ann');
  await writing;
  assert.deepEqual(await bodies('ann'), ['queued']);
});

// ---- a reused key ----

test('writes with the same key share one outcome, and a different request does not replace the first', async (t) => {
  const page = await open(t, 'ann');
  const write = (body: string) => page.client.insert('notes', { body }, { idempotencyKey: 'same' });
  net.failing = /sql|auth\/me/;
  const writes = [write('first'), write('first')];
  await assert.rejects(write('other'), { code: 'IDEMPOTENCY_KEY_REUSED', status: 422 });
  assert.equal(page.queue.pending, 1);
  net.failing = undefined;
  const [one, two] = await Promise.all(writes);
  assert.deepEqual([one, await bodies('ann')], [two, ['first']]);
});

test('a different write fails if another tab has stored its key, but has not announced it yet', async (t) => {
  const storage = await openAsyncStorage(createItems(new Map()));
  const database = storage.openDatabase!;
  let shared: ReturnType<typeof database>;
  storage.openDatabase = (...call) => (shared ??= database(...call));
  const tabs = [await open(t, 'ann', { storage }), await open(t, 'ann', { storage })];
  const write = (tab: number, body: string) => tabs[tab].client.insert('notes', { body }, { idempotencyKey: 'tabs' });
  net.failing = /sql|auth\/me/;
  const first = write(0, 'first');
  await eventually(() => assert.equal(tabs[0].queue.pending, 1));
  let outcome: unknown;
  write(1, 'other').catch(({ code }) => (outcome = code));
  await eventually(() => assert.equal(outcome, 'IDEMPOTENCY_KEY_REUSED'));
  assert.equal(tabs[1].queue.persistent, true);
  net.failing = undefined;
  await first;
  assert.deepEqual(await bodies('ann'), ['first']);
});

for (const recovers of [false, true]) {
  test(`of two tabs with one key, one fails if its storage ${recovers ? 'had failed' : 'fails'}`, async (t) => {
    const database = (await openAsyncStorage(createItems(new Map()))).openDatabase!('shared');
    shortenTimers(t, (ms) => (ms === 5000 ? 300 : ms));
    async function openTab() {
      const tab = { fails: false };
      const storage = await openAsyncStorage(createItems(new Map()));
      storage.openDatabase = () => ({
        ...database,
        isShared: true,
        change: (...call) => (tab.fails ? Promise.reject(new Error('broken')) : database.change(...call)),
      });
      const page = await open(t, 'ann', { storage });
      t.after(() => {
        tab.fails = false;
        return page.client.logout({ discardWrites: true });
      });
      const write = (body: string) =>
        page.client.insert('notes', { body }, { idempotencyKey: `recovers ${recovers}` }).then(
          () => body,
          ({ code }) => code,
        );
      return Object.assign(tab, { queue: page.queue, write });
    }
    const [one, two] = [await openTab(), await openTab()];
    net.failing = /sql|auth\/me/;
    two.fails = true;
    const writes = [two.write('second')];
    await eventually(() => assert.equal(two.queue.pending, 1));
    writes.push(one.write('first'));
    await eventually(() => assert.equal(one.queue.pending, 1));
    two.fails = !recovers;
    await eventually(() => assert.equal(two.queue.persistent, recovers));
    net.failing = undefined;
    const outcomes = await Promise.all(writes);
    assert.deepEqual(outcomes.sort(), ['IDEMPOTENCY_KEY_REUSED', ...(await bodies('ann'))]);
  });
}

test('aborting one of two writes with the same key rejects both', async (t) => {
  const page = await open(t, 'ann');
  const aborting = new AbortController();
  net.failing = /sql|auth\/me/;
  const writes = [aborting.signal, undefined].map((signal) =>
    assert.rejects(page.client.insert('notes', { body: 'a' }, { idempotencyKey: 'aborted', signal }), {
      code: 'ABORTED',
    }),
  );
  page.client.insert('notes', { body: 'b' }).catch(ignore);
  await eventually(() => assert.equal(page.queue.pending, 2));
  aborting.abort();
  await Promise.all(writes);
  await page.client.logout({ discardWrites: true });
});

test("a write does not replace another user's write with the same key", async (t) => {
  let user = 'ann';
  const page = await open(t, user, { authProvider: () => Auth.basic(user, password) });
  const write = () => page.client.insert('notes', { body: user }, { idempotencyKey: 'welcome' });
  net.failing = /sql|auth\/me/;
  const writing = write();
  await eventually(() => assert.equal(page.queue.pending, 1));
  user = 'ben';
  await page.client.disconnect();
  net.failing = undefined;
  await write();
  user = 'ann';
  await page.client.disconnect();
  await page.client.connect();
  await writing;
  assert.deepEqual([await bodies('ann'), await bodies('ben')], [['ann'], ['ben']]);
});
