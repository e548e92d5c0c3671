// Tests a client that is created without credentials: login, logout, and what happens to live queries and to the data
// in the browser when the user changes.
import assert from 'node:assert/strict';
import { after, before, type TestContext } from 'node:test';
import { Auth, core, createClient, type Client, type ClientOptions, type User, type Watch } from '@kalamdb/client';
import { createQueue, openAsyncStorage, type WriteQueue } from '@kalamdb/client/offline';
import type { Page } from 'playwright-core';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { lastToken } from '../../tests/it/lib/signup.js';
import { test } from '../../tests/it/lib/test.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { createItems } from './lib/native.js';
import { nextTurn } from './lib/timers.js';

const password = 'Long-Enough-7!';
const [ann, ben] = ['ann', 'ben'].map((name) => ({ email: `${name}@example.org`, password }));
let server: Server;
before(async () => {
  server = await Server.start({ config: { 'auth.allow_signup': true, 'auth.allow_anonymous': true } });
  await server.root().ok("CREATE TABLE default.notes (body TEXT PRIMARY KEY) WITH (TYPE = 'USER')");
  for (const name of ['ann', 'ben']) {
    await server.root().all(`CREATE USER ${name} WITH PASSWORD '${password}' EMAIL '${name}@example.org';
      EXECUTE AS USER ${name} (INSERT INTO notes VALUES ('of ${name}'))`);
  }
});
after(() => server.stop());

function connect(t: TestContext, options: Partial<ClientOptions> = {}): Client {
  const client = createClient({ url: server.url, logLevel: 5, ...options });
  t.after(() => client.disconnect());
  return client;
}

function createStorage() {
  const items = new Map<string, string>();
  return {
    items,
    getItem: (key: string) => items.get(key) ?? null,
    setItem: (key: string, value: string) => void items.set(key, value),
    removeItem: (key: string) => void items.delete(key),
  };
}

const me = async (client: Client) => (await client.sql`SELECT CURRENT_USER() AS id`)[0]!.id;

test('live queries wait for a login, switch users with it, and never show rows of the previous user', async (t) => {
  const client = connect(t);
  const users: (string | undefined)[] = [];
  client.onUser((user) => users.push(user?.id));
  await assert.rejects(me(client), { code: 'NOT_LOGGED_IN' });
  const watch = client.watch<{ body: string }>('notes');
  const seen = { watch: [] as string[], live: [] as string[] };
  const foreignRows: string[] = [];
  const show = (where: keyof typeof seen, bodies: string[]) => {
    seen[where] = bodies;
    foreignRows.push(...bodies.filter((body) => !body.startsWith(`of ${client.currentUser()?.id}`)));
  };
  watch.subscribe(({ rows }) =>
    show(
      'watch',
      rows.map(({ body }) => body),
    ),
  );
  const live = client.live('SELECT body FROM notes', (rows) =>
    show(
      'live',
      rows.map(({ body }) => String(body)),
    ),
  );
  const both = (...bodies: string[]) => assert.deepEqual(seen, { watch: bodies, live: bodies });

  await client.login(ann);
  await live;
  await eventually(() => both('of ann'));
  await assert.rejects(client.login({ ...ben, password: 'guessed' }), { status: 401 });
  both('of ann');
  await client.login(ben);
  both();
  await eventually(() => both('of ben'));
  const sessions = () => server.root().rows('SELECT user_id FROM system.sessions');
  await eventually(async () => assert.deepEqual(await sessions(), [['ben']]));
  const leaving = client.logout();
  both();
  await leaving;
  assert.deepEqual([watch.getSnapshot().status, await sessions()], ['loading', []]);
  await client.login({ user: 'ann', password });
  await eventually(() => both('of ann'));
  assert.deepEqual([users, foreignRows], [[undefined, 'ann', 'ben', undefined, 'ann'], []]);
  await client.logout();
});

test('logout clears the rows of a watch that has failed', async (t) => {
  const client = connect(t);
  await server.root().all(`CREATE TABLE default.gone (id INT PRIMARY KEY) WITH (TYPE = 'USER');
    EXECUTE AS USER ann (INSERT INTO gone VALUES (1))`);
  await client.login(ann);
  const watch = client.watch('gone');
  watch.subscribe(() => undefined);
  await watch.ready();
  await server.root().ok('DROP TABLE gone');
  await eventually(() => assert.deepEqual([watch.getSnapshot().status, watch.getSnapshot().rows.length], ['error', 1]));
  await client.logout();
  assert.deepEqual(watch.getSnapshot().rows, []);
});

test('a watch logs its error unless a listener reads it or the client has disconnected', async (t) => {
  const logged: string[] = [];
  const client = connect(t, { logLevel: undefined, logListener: ({ message }) => logged.push(message) });
  await client.login(ann);
  const watches = ['handled', 'ignored', 'notes'].map((table) => client.watch(table));
  watches[0].subscribe(({ error }) => error);
  watches[1].subscribe(({ rows }) => rows);
  await Promise.all(watches.map((watch) => watch.ready()));
  await client.disconnect();
  await new Promise((done) => setTimeout(done)); // errors are logged by timers without a delay, which run before this one
  assert.match(logged.join('\n'), /^SELECT .*ignored.*: .*NOT_FOUND.*$/);
});

test('watched rows stay visible when an anonymous user signs up', async (t) => {
  const client = connect(t);
  const account = { email: 'cem@example.org', password };
  const [{ user }, again] = await Promise.all([client.loginAnonymously(), client.loginAnonymously()]);
  assert.deepEqual([user.is_anonymous, again.user.id], [true, user.id]);
  const watch = client.watch<{ body: string }>('notes');
  await watch.insert({ body: 'early' });
  await watch.ready();
  const counts = new Set<number>();
  watch.subscribe(({ rows }) => counts.add(rows.length));
  assert.equal((await client.signUp({ email: account.email })).session, null);
  await client.confirmEmail(await lastToken(server, account.email), password);
  const { id, email, is_anonymous } = client.currentUser() as User;
  assert.deepEqual([id, email, is_anonymous], [user.id, account.email, undefined]);
  await eventually(() => assert.equal(watch.getSnapshot().status, 'live'));
  assert.deepEqual([...counts], [1]);

  await client.changePassword(password, 'Another-One-8!');
  assert.equal(await me(client), id);
  const elsewhere = connect(t);
  await elsewhere.forgotPassword(account.email);
  await elsewhere.resetPassword(await lastToken(server, account.email), password);
  assert.equal(await me(elsewhere), id);
  await eventually(() => assert.deepEqual([client.currentUser(), watch.getSnapshot().rows], [null, []]));
});

test('no tab is logged out if the old session is rejected before the response to a new password arrives', async (t) => {
  await server.root().ok(`CREATE USER cat WITH PASSWORD '${password}'`);
  const storage = createStorage();
  await connect(t, { storage }).login({ user: 'cat', password });
  const tabs = [connect(t, { storage }), connect(t, { storage })];
  const users = new Set<string | undefined>();
  for (const tab of tabs) {
    tab.onUser((user) => users.add(user?.id));
  }

  const { fetch } = globalThis;
  const rejected = new Set<Response>();
  let queries: Promise<unknown>[] = [];
  t.mock.method(globalThis, 'fetch', async (...call: Parameters<typeof fetch>) => {
    const response = await fetch(...call);
    if (response.url.endsWith('/refresh')) {
      await response.clone().text();
      rejected.add(response);
    } else if (response.url.endsWith('/password')) {
      queries = tabs.map(me);
      await eventually(() => assert.ok(rejected.size >= tabs.length));
      await nextTurn(); // the tabs need no I/O to read those responses
    }
    return response;
  });
  await tabs[0].changePassword(password, 'Another-One-8!');
  assert.deepEqual([await Promise.all(queries), [...users], storage.items.size], [['cat', 'cat'], ['cat'], 1]);
});

test('loginAnonymously() reuses a session, also while offline, and replaces one that is rejected', async (t) => {
  const config = { 'auth.allow_anonymous': true };
  const first = await Server.start({ config });
  const options = { url: first.url, storage: createStorage() };
  const logIn = async () => (await connect(t, options).loginAnonymously()).user.id;
  const id = await logIn();
  const online = await logIn();
  await first.stop();
  assert.deepEqual([online, await logIn()], [id, id]);

  const reset = await Server.start({ config, port: first.port });
  t.after(() => reset.stop());
  const newId = await logIn();
  assert.notEqual(newId, id);
  assert.equal(await me(connect(t, options)), newId);
});

test('a session is restored from storage, and refreshed when its token is rejected', async (t) => {
  const storage = createStorage();
  await connect(t, { storage }).login(ann);
  const [[key, stored]] = storage.items;
  assert.doesNotMatch(stored, new RegExp(password));
  storage.setItem(key, stored.replace('","refresh_token"', 'spoilt$&'));
  const [one, other] = [connect(t, { storage }), connect(t, { storage })];
  assert.equal(one.currentUser()?.id, 'ann');
  assert.deepEqual(await Promise.all([me(one), me(other)]), ['ann', 'ann']);
  await one.logout();
  assert.equal(storage.items.size, 0);
  await assert.rejects(me(other), { code: 'NOT_LOGGED_IN' });
});

test('another tab finds a session at every step of a renewal', async (t) => {
  const storage = createStorage();
  const found = new Set<string | undefined>();
  const observed =
    <A extends unknown[]>(change: (...args: A) => void) =>
    (...args: A) => {
      change(...args);
      found.add(connect(t, { storage }).currentUser()?.id);
    };
  const client = connect(t, {
    storage: { ...storage, setItem: observed(storage.setItem), removeItem: observed(storage.removeItem) },
  });
  await client.refreshToken((await client.login(ann)).refresh_token);
  assert.deepEqual([...found], ['ann']);
  await client.logout();
});

test('if a session cannot be stored, it remains in memory and the previous one is removed', async (t) => {
  const storage = createStorage();
  const client = connect(t, { storage });
  await client.login(ann);
  t.mock.method(storage, 'setItem', () => assert.fail('the storage is full'));
  await client.login(ben);
  assert.deepEqual([await me(client), storage.items.size], ['ben', 0]);
  await client.logout();
});

test("a guest's account survives a failure to store its renewal, or to read the storage", async (t) => {
  const storage = createStorage();
  const client = connect(t, { storage });
  const { user, refresh_token } = await client.loginAnonymously();
  const full = t.mock.method(storage, 'setItem', () => assert.fail('the storage is full'));
  const renewed = await client.refreshToken(refresh_token);
  assert.equal(connect(t, { storage }).currentUser()?.id, user.id);
  full.mock.restore();
  await eventually(() => assert.deepEqual([...storage.items.values()], [JSON.stringify(renewed)]));

  t.mock.method(storage, 'getItem', () => assert.fail('the storage is broken'));
  assert.equal((await client.loginAnonymously()).user.id, user.id);
});

test('a guest renews with the stored token until a newer one is stored', async (t) => {
  const storage = createStorage();
  const client = connect(t, { storage });
  const { user, refresh_token } = await client.loginAnonymously();
  t.mock.method(storage, 'setItem', () => assert.fail('the storage is full'));
  const presented: unknown[] = [];
  let isExpired = false;
  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', (...[url, init]: Parameters<typeof fetch>) => {
    const headers = new Headers(init?.headers);
    if (String(url).endsWith('/refresh')) {
      presented.push(headers.get('authorization'));
      isExpired = false;
    } else if (isExpired) {
      headers.set('authorization', 'Bearer expired');
    }
    return fetch(url, { ...init, headers });
  });
  isExpired = true;
  assert.equal(await me(client), user.id);
  isExpired = true;
  await me(client).catch(() => undefined); // within a minute, the server repeats the rejected access token
  assert.deepEqual(presented, [`Bearer ${refresh_token}`, `Bearer ${refresh_token}`]);
});

test('a logout fails while the storage retains the session', async (t) => {
  const disk = new Map<string, string>();
  const items = createItems(disk);
  const local = createStorage();
  t.mock.method(console, 'warn', () => undefined);
  for (const [storage, backend, stored] of [
    [await openAsyncStorage(items), items, disk],
    [local, local, local.items],
  ] as const) {
    const client = connect(t, { storage });
    await client.login(ann);
    await eventually(() => assert.equal(stored.size, 1));
    const broken = t.mock.method(backend, 'removeItem', () => assert.fail('the storage is broken'));
    await assert.rejects(client.logout(), { code: 'NOT_STORED' });
    await assert.rejects(me(client), { code: 'NOT_LOGGED_IN' });
    broken.mock.restore();
    await client.logout();
    assert.equal(stored.size, 0);
  }
});

test('cached rows do not wait for the renewal of a token, and disappear if it is rejected', async (t) => {
  async function start(disk: Map<string, string>) {
    const client = connect(t, { storage: await openAsyncStorage(createItems(disk)), queue: createQueue() });
    const watch = client.watch<{ body: string }>('notes');
    watch.subscribe(() => undefined);
    return { client, bodies: () => watch.getSnapshot().rows.map(({ body }) => body) };
  }
  const disk = new Map<string, string>();
  const first = await start(disk);
  await first.client.login(ann);
  await eventually(() => assert.match([...disk.values()].join(), /of ann/));
  await eventually(() => assert.match([...disk].filter(([key]) => key.includes('index')).join(), /notes/));
  const saved = new Map(disk);
  await first.client.logout();

  const { fetch } = globalThis;
  const now = Date.now;
  let release = () => {};
  const released = new Promise<void>((done) => (release = done));
  t.mock.method(globalThis, 'fetch', (...call: Parameters<typeof fetch>) => released.then(() => fetch(...call)));
  t.mock.method(Date, 'now', () => now() + 25 * 3_600_000);
  const nextDay = await start(saved);
  await eventually(() => assert.deepEqual(nextDay.bodies(), ['of ann']));
  release();
  await eventually(() => assert.deepEqual([nextDay.client.currentUser(), nextDay.bodies()], [null, []]));
});

test("a proxy's page with the status 401 ends neither the session nor a watch", async (t) => {
  const storage = createStorage();
  const client = connect(t, { storage });
  await client.login(ann);
  let page = '';
  const proxy = t.mock.method(globalThis, 'fetch', async () => new Response(page, { status: 401 }));
  const common = ['{"error":"Unauthorized","message":"Log in"}', '{"error":{"code":"TOKEN_EXPIRED"}}'];
  for (page of [
    '<h1>Log in</h1>',
    'null',
    ...common,
    '{"error":"unauthorized"}',
    '{"error":"unauthorized","message":"Log in"}',
  ]) {
    const once = connect(t, { storage, authProviderMaxAttempts: 1 });
    await assert.rejects(me(once), { code: 'HTTP_ERROR', status: 401, retryable: true });
    assert.equal(once.currentUser()?.id, 'ann');
  }

  const other = connect(t, { auth: Auth.basic('ann', password), maxReconnectDelayMs: 10 });
  const watch = other.watch('notes');
  watch.subscribe(() => undefined);
  await eventually(() => assert.ok(other.getReconnectAttempts() > 5));
  proxy.mock.restore();
  await eventually(() => assert.equal(watch.getSnapshot().status, 'live'));
  assert.equal(await me(client), 'ann');
  await client.logout();
});

test("a portal's JSON with the status 200 does not replace the session", async (t) => {
  const client = connect(t, { storage: createStorage() });
  await client.login(ann);
  t.mock.method(globalThis, 'fetch', async () => Response.json({ status: 'maintenance' }), { times: 1 });
  await assert.rejects(client.login(ben), { code: 'HTTP_ERROR', status: 200 });
  assert.equal(await me(client), 'ann');
});

test("the server's rejection ends a session even if a proxy removes X-Request-ID", async (t) => {
  const storage = createStorage();
  const first = connect(t, { storage });
  await first.login(ann);
  const saved = [...storage.items];
  await first.logout();
  saved.forEach((item) => storage.setItem(...item));

  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', async (...call: Parameters<typeof fetch>) => {
    const { body, status } = await fetch(...call);
    return new Response(body, { status });
  });
  await assert.rejects(me(connect(t, { storage })), { code: 'NOT_LOGGED_IN' });
});

test('a write of one user is not retried with the credentials of the next user', async (t) => {
  const client = connect(t);
  await client.login(ann);
  const { fetch } = globalThis;
  t.mock.method(
    globalThis,
    'fetch',
    async (...call: Parameters<typeof fetch>) => {
      await client.logout();
      await client.login(ben);
      return fetch(...call);
    },
    { times: 1 },
  );
  await assert.rejects(client.insert('notes', { body: 'late' }), { status: 401 });
  assert.deepEqual(await client.sql`SELECT body FROM notes`, [{ body: 'of ben' }]);
});

test('a client with credentials rejects login() with an account', async (t) => {
  const client = connect(t, { auth: Auth.basic('ann', password) });
  await assert.rejects(client.login(ben), /require a client created without `auth`/);
  assert.equal((await client.login()).user.id, 'ann');
});

declare const client: Client, queue: WriteQueue, notes: Watch<{ body: string }>;

test('all tabs share one user, and logout removes the data of that user from the browser', {
  list: 'test-long',
}, async (t) => {
  const script = await bundle(`
    import { createClient } from '@kalamdb/client';
    import { createQueue } from '@kalamdb/client/offline';
    import { tabs } from '@kalamdb/client/tabs';
    const queue = createQueue();
    const client = createClient({ url: '${server.url}', queue, share: tabs, logLevel: 5 });
    const notes = client.watch('notes');
    notes.subscribe(({ rows }) => (document.body.textContent = rows.map((row) => row.body).join()));
    Object.assign(window, { client, queue, notes });`);
  const html = '<!doctype html><script type="module" src="page.js"></script><body>';
  const site = await Site.start({ 'index.html': html, 'page.js': script }, server.url);
  const browser = await openBrowser();
  t.after(() => browser.close().then(() => site.stop()));
  const one = await site.open(browser);
  const two = await one.context().newPage();
  await two.goto(site.url);
  const shows = (page: Page, text: string) =>
    eventually(async () => assert.equal(await page.textContent('body'), text));
  const stored = () =>
    one.evaluate(async () => {
      const opening = indexedDB.open((await indexedDB.databases())[0]!.name!);
      await new Promise((done) => (opening.onsuccess = done));
      return JSON.stringify(
        await Promise.all(
          ['writes', 'rows'].map(
            (store) =>
              new Promise((done) => {
                const reading = opening.result.transaction(store).objectStore(store).getAll();
                reading.onsuccess = () => done(reading.result);
              }),
          ),
        ),
      );
    });

  await one.evaluate((account) => client.login(account), ann);
  await shows(one, 'of ann');
  await shows(two, 'of ann');
  await eventually(async () => assert.match(await stored(), /of ann/));
  await two.evaluate((account) => client.login(account), ben);
  await shows(one, 'of ben');
  await shows(two, 'of ben');
  assert.doesNotMatch(await stored(), /of ann/);

  // When the server revokes the session, the user's rows are hidden, and queued writes wait for the next login.
  await eventually(async () => assert.match(await stored(), /of ben/));
  await two.close();
  await one.route('**/v1/api/sql*', (route) => route.abort());
  await one.evaluate(() => void notes.insert({ body: 'waited' }));
  await one.waitForFunction(() => queue.pending === 1);
  await server.root().all('DROP USER ben; RESTORE USER ben');
  await one.waitForFunction(() => client.currentUser() === null && queue.pending === 0);
  await one.unroute('**/v1/api/sql*');
  const later = await one.context().newPage();
  await later.goto(site.url);
  await later.evaluate(() => client.insert('notes', { body: 'of no user' }).catch(() => undefined));
  assert.deepEqual([await later.textContent('body'), await later.evaluate(() => queue.pending)], ['', 0]);
  await later.close();
  await one.evaluate((account) => client.login(account), ben);
  await one.waitForFunction(() => notes.getSnapshot().rows.filter((row) => !row.$pending).length === 2);

  await one.evaluate(() => client.logout());
  await shows(one, '');
  assert.doesNotMatch(await stored(), /ben/);
  assert.equal(await one.evaluate(() => localStorage.length), 0);
});

test("a gateway's JSON with the status 200 does not complete a change of the account", async (t) => {
  const client = connect(t);
  await client.loginAnonymously();
  const { mock } = t.mock.method(globalThis, 'fetch');
  const cases = [
    [() => client.deleteAccount(), { message: 'Back soon' }, {}],
    [() => client.deleteAccount(), { status: 'maintenance' }, { 'x-request-id': 'gateway' }],
    [() => client.updateUser({ data: { theme: 'dark' } }), { status: 'maintenance' }, {}],
    [() => client.updateUser({ data: { theme: 'dark' } }), { status: 'maintenance' }, { 'x-request-id': 'gateway' }],
    [() => client[core].request('/v1/api/topics/ack', {}), { status: 'maintenance' }, { 'x-request-id': 'gateway' }],
  ] as const;
  for (const [change, body, headers] of cases) {
    mock.mockImplementationOnce(async () => Response.json(body, { headers }));
    await assert.rejects(change, { code: 'HTTP_ERROR', status: 200 });
  }
  await client.deleteAccount();
  assert.equal(client.currentUser(), null);
});

test("a gateway's JSON neither deletes an account nor ends a session as a page's first response", async (t) => {
  const storage = createStorage();
  await connect(t, { storage }).login(ann);
  let respond = () => Response.json({ message: 'Back soon' });
  t.mock.method(globalThis, 'fetch', async () => Object.defineProperty(respond(), 'type', { value: 'cors' }));
  const client = connect(t, { storage });
  await assert.rejects(client.deleteAccount(), { code: 'HTTP_ERROR' });
  respond = () => Response.json({ error: 'unauthorized', message: 'Sign in to the VPN' }, { status: 401 });
  await assert.rejects(me(client), { code: 'HTTP_ERROR' });
  assert.ok(client.currentUser());
});
