// Tests the template team-chat as an application on a phone: built by Vite, behind its Caddyfile, and in the full
// Chromium, because the headless shell has neither notifications nor installation. Chromium subscribes only at Google's
// push service, so a script replaces the subscription, and the test hands each decrypted push to the service worker.
// If SCREENSHOTS names a directory, the tests save pictures of the pages there.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { chromium, type Locator, type Page } from 'playwright-core';
import { freePort } from '../it/lib/ports.js';
import { eventually, sleep } from '../it/lib/random.js';
import { makeTempDir, Server } from '../it/lib/server.js';
import { test } from '../it/lib/test.js';
import { buildPackages } from '../../sdk/build.js';
import { launchOptions } from '../../sdk/test/lib/browser.js';
import { buildRelease, startCaddy } from '../../sdk/test/lib/caddy.js';
import { type Device, startPushService } from '../../sdk/test/lib/push_service.js';
import { createChat, drive, password } from '../../sdk/test/lib/team_chat.js';

const repository = resolve(import.meta.dirname, '../..');
const WAIT_MS = 40_000;
const options = { timeout: 600_000 };
const PHONE = { viewport: { width: 375, height: 700 }, isMobile: true, hasTouch: true };
const config = { 'auth.allow_signup': true, 'auth.confirm_email': false, 'security.user_statements': 'listed' };

/** Creates a project in which Ada and Ben share the rooms Lisbon (1) and Quiet (3), and a direct conversation (2). */
async function start(t: TestContext) {
  execFileSync(join(repository, 'scripts/setup-clients.sh'), ['team-chat-web', 'chromium']);
  const server = await Server.start({ config });
  t.after(() => server.stop());
  const [chat, root, port] = [await createChat(t, server), server.root(), await freePort()];
  symlinkSync(join(repository, 'build/deps/clients/team-chat-web/node_modules'), join(chat.dir, 'node_modules'));
  await buildPackages(join(chat.dir, 'web/node_modules/@kalamdb'));
  await root.all(`CREATE USER 'ada' PASSWORD '${password}' EMAIL 'ada@example.org';
    CREATE USER 'ben' PASSWORD '${password}' EMAIL 'ben@example.org';
    INSERT INTO team.people VALUES ('ada', 'Ada'), ('ben', 'Ben');
    INSERT INTO team.rooms (id, name) VALUES (1, 'Lisbon'), (3, 'Quiet');
    INSERT INTO team.rooms (id, invitation) VALUES (2, NULL);
    INSERT INTO team.members (user_id, room) SELECT p.id, r.id FROM team.people p, team.rooms r WHERE r.id <> 2;
    INSERT INTO team.members (user_id, room, peer) VALUES ('ada', 2, 'ben'), ('ben', 2, 'ada')`);
  const ada = createClient({ url: server.url, auth: Auth.basic('ada', password) });
  const say = (room: number, body: string) => ada.insert('team.messages', { room, body });
  const url = `http://127.0.0.1:${port}/`;
  const untilServed = () => eventually(async () => assert.ok((await fetch(url)).ok), 3 * WAIT_MS);

  /** Starts the proxy, and returns a function that cuts the network off, also for the service worker. */
  async function connect() {
    const caddy = startCaddy(t, chat.dir, port, server);
    await untilServed();
    return Object.assign(() => caddy.kill('SIGKILL') && once(caddy, 'exit'), { caddy });
  }

  const profile = makeTempDir();
  /** Starts a new browser process with the phone's data. */
  async function launch(script = '') {
    const settings = { ...launchOptions('/usr/bin/chromium'), ...PHONE, permissions: ['notifications'] };
    const context = await chromium.launchPersistentContext(profile, settings);
    t.after(() => context.close());
    await context.addInitScript(script);
    const user = await drive(context.pages()[0], url, PHONE);
    async function login(name: string, secret = password) {
      await user.field('Email').fill(`${name}@example.org`);
      await user.enter('Password', secret);
      await user.page.locator('nav .list a').first().waitFor();
    }
    return Object.assign(user, { context, login });
  }
  return { server, chat, root, port, url, say, connect, launch, untilServed };
}

async function screenshot(page: Page, name: string): Promise<void> {
  for (const colorScheme of process.env.SCREENSHOTS ? (['dark', 'light'] as const) : []) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: join(process.env.SCREENSHOTS!, `${name}-${colorScheme}.png`) });
  }
}

/** Waits for a condition in the page. `waitForFunction` would violate the page's content security policy. */
const until = (page: Page, condition: string) =>
  eventually(async () => assert.ok(await page.evaluate(`Boolean(${condition})`), condition), WAIT_MS);

const listCached = (page: Page) =>
  page.evaluate<string[]>(`(async () => {
    const all = await Promise.all((await caches.keys()).map(async (name) => (await caches.open(name)).keys()));
    return all.flat().map(({ url }) => new URL(url).pathname);
  })()`);

/** Returns the rows that the SDK has cached, as JSON. */
const readCachedRows = (page: Page) =>
  page.evaluate<string>(`new Promise((done) => {
    indexedDB.open('kalamdb ' + location.origin).onsuccess = ({ target: { result: database } }) => {
      database.transaction('rows').objectStore('rows').getAll().onsuccess = ({ target }) => done(target.result.join());
      database.close();
    };
  })`);

/** Replaces the browser's subscription with one of the local push service. */
const subscribingTo = ({ endpoint, keys }: Device) => `{
  const subscription = {
    toJSON: () => ({ endpoint: '${endpoint}', keys: ${JSON.stringify(keys)} }),
    unsubscribe: async () => localStorage.removeItem('subscribed'),
  };
  PushManager.prototype.getSubscription = async () => (localStorage.subscribed ? subscription : null);
  PushManager.prototype.subscribe = async ({ applicationServerKey }) => {
    if ((localStorage.subscribed ??= applicationServerKey) !== applicationServerKey) {
      throw new DOMException('a subscription with a different key exists', 'InvalidStateError');
    }
    return subscription;
  };
}`;

/**
 * Runs `cause`, and waits until the service worker has shown a notification. Chromium can drop a notification that it is
 * about to show if a page lists the notifications meanwhile.
 */
async function untilShown(page: Page, cause: () => Promise<unknown>) {
  await page.evaluate('void (window.handled = new Promise((done) => (navigator.serviceWorker.onmessage = done)))');
  await cause();
  await page.evaluate('handled.then(() => {})');
}

/** Returns a function that delivers a push to the page's service worker, and waits until it has been handled. */
async function connectToWorker(page: Page) {
  const cdp = await page.context().newCDPSession(page);
  const updated = new Promise<string>((done) =>
    cdp.on('ServiceWorker.workerRegistrationUpdated', ({ registrations: [one] }) => one && done(one.registrationId)),
  );
  await cdp.send('ServiceWorker.enable');
  const target = { origin: new URL(page.url()).origin, registrationId: await updated };
  return (push: object) =>
    untilShown(page, () => cdp.send('ServiceWorker.deliverPushMessage', { ...target, data: JSON.stringify(push) }));
}

const showsNotifications = (page: Page, ...texts: string[]) =>
  eventually(async () => {
    const shown = await page.evaluate<string[]>(`navigator.serviceWorker.ready
      .then((worker) => worker.getNotifications()).then((all) => all.map(({ title, body }) => title + ': ' + body))`);
    assert.deepEqual(shown.sort(), texts);
  }, WAIT_MS);

test('the chat is installable, opens offline, and keeps its queue through a release', options, async (t) => {
  const { server, chat, root, say, connect, launch } = await start(t);
  buildRelease(chat.dir);
  let disconnect = await connect();
  for (const body of ['Good morning', 'The train leaves at nine', 'Bring a **ticket**, @Ben']) await say(1, body);
  let ben = await launch();
  await screenshot(ben.page, 'login');
  for (const label of ['Create an account', 'Forgot your password?']) {
    await ben.button(label).click();
    await screenshot(ben.page, label.split(' ')[0]);
    await ben.button('Back to login').click();
  }
  await ben.login('ben');
  await until(ben.page, 'navigator.serviceWorker.controller');
  const cdp = await ben.context.newCDPSession(ben.page);
  assert.deepEqual(await cdp.send('Page.getInstallabilityErrors'), { installabilityErrors: [] });

  // The unread room is cached, and is the only one that the page follows.
  await eventually(async () => assert.match(await readCachedRows(ben.page), /The train leaves/), WAIT_MS);
  const subscribed = "SELECT count(*) FROM system.live WHERE query LIKE '%number FROM team.messages%'";
  await eventually(async () => assert.equal(await root.value(subscribed), '1'), WAIT_MS);
  await screenshot(ben.page, 'inbox');
  for (const path of await listCached(ben.page)) {
    assert.match(path, /^\/(assets\/.*|index\.html|registerSW\.js|manifest\.webmanifest|icon-\d+\.png|user)$/);
  }
  await ben.context.close();

  await disconnect();
  ben = await launch();
  await ben.shows('nav .unread', '3');
  await screenshot(ben.page, 'offline-inbox');
  await ben.open('Lisbon');
  await ben.reads('Good morning', 'The train leaves at nine', 'Bring a ticket, @Ben');
  await ben.shows('article:not(.continued) :is(b, p)', 'Ada', 'Good morning');
  await ben.enter('Message', 'In a tunnel');
  await ben.field('Message').pressSequentially('until ten');
  await ben.button('Send').click();
  const photo = readFileSync(join(chat.dir, 'web/public/icon-512.png'));
  await ben.field('Attach a file').setInputFiles({ name: 'view.png', mimeType: 'image/png', buffer: photo });
  await ben.send('The view');
  await ben.shows('[aria-busy=true] .attachment', 'view.png');
  await screenshot(ben.page, 'offline-room');
  for (const panel of ['Members', 'Search']) {
    await ben.button(panel).click();
    await screenshot(ben.page, `offline-${panel}`);
    await ben.button('Close').click();
  }

  await ben.open('Quiet');
  await ben.send('Anybody here?');
  await ben.shows('[aria-busy=true] p', 'Anybody here?');
  await ben.page.reload();
  await ben.shows('[role=log] p', 'The messages of this room are not on this device yet.', 'Anybody here?');
  await screenshot(ben.page, 'offline-uncached');
  await ben.button('Members').click();
  await screenshot(ben.page, 'offline-uncached-Members');
  await ben.context.close();

  // The release happens while the phone has queued writes, and the database is not yet reachable.
  const index = join(chat.dir, 'web/index.html');
  writeFileSync(index, readFileSync(index, 'utf8').replace('Team Chat', 'New Chat'));
  buildRelease(chat.dir);
  ben = await launch();
  await ben.shows('nav h2', 'Team Chat');
  await server.pause();
  try {
    disconnect = await connect();
    await ben.page.reload();
    await ben.shows('nav h2', 'New Chat');
  } finally {
    process.kill(server.pid, 'SIGCONT');
  }
  await ben.open('Quiet');
  await ben.reads('Anybody here?');
  assert.deepEqual(
    await root.rows("SELECT body, attachment ->> 'size' FROM team.messages WHERE sender = 'ben' ORDER BY id"),
    [
      ['In a tunnel\nuntil ten', null],
      ['The view', String(photo.length)],
      ['Anybody here?', null],
    ],
  );
  await ben.open('Lisbon');
  await ben.page.locator('.attachment img[src]').waitFor();
  await ben.button('Mute').click();
  await ben.button('Unmute').waitFor();
  await screenshot(ben.page, 'room');
  for (const panel of ['Members', 'Search']) {
    await ben.button(panel).click();
    await screenshot(ben.page, panel);
    await ben.button('Close').click();
  }

  // A network that never responds delays the stored page only briefly. That page is now the new one.
  await eventually(async () => {
    const stored = "caches.match('/index.html', { ignoreSearch: true }).then((response) => response.text())";
    assert.match(await ben.page.evaluate<string>(stored), /New Chat/);
  }, WAIT_MS);
  disconnect.caddy.kill('SIGSTOP');
  await ben.page.reload();
  await ben.shows('nav h2', 'New Chat');
  await screenshot(ben.page, 'offline-photo');
  await ben.page.evaluate("location.hash = 'settings'");
  await screenshot(ben.page, 'offline-settings');
  disconnect.caddy.kill('SIGCONT');

  // A photo that was shown without a network loads when that returns.
  await disconnect();
  await ben.open('Lisbon');
  await ben.page.waitForEvent('requestfailed', (request) => /FILE_URL/.test(request.postData() ?? ''));
  await connect();
  await ben.page.locator('.attachment img[src]').waitFor();

  // A release removes a statement of the open page.
  const name = /auto_search_[\da-f]+\b/.exec(chat.read('migrations/allowed.sql'))![0];
  await root.ok(`DROP ALLOWED STATEMENT "default".${name}`);
  await ben.open('Lisbon');
  await ben.button('Search').click();
  await ben.enter('Search this room', 'train');
  await ben.button('Reload').waitFor();
  await screenshot(ben.page, 'outdated');
  await Promise.all([ben.page.waitForEvent('load'), ben.button('Reload').click()]);
  assert.deepEqual(ben.errors, []);
});

test('a notification shows its text only to the user who is logged in', options, async (t) => {
  const { chat, root, say, connect, launch } = await start(t);
  buildRelease(chat.dir);
  let disconnect = await connect();
  const service = await startPushService(t);
  const phone = service.subscribe();
  const ben = await launch(subscribingTo(phone));
  const { page } = ben;
  const offer = ben.button('Notify me of direct messages and mentions');
  const sessions = async () => (await root.rows('SELECT session_id FROM team.devices')).flat();

  // The keys exist only after the backend has started.
  await ben.login('ben');
  await until(page, 'navigator.serviceWorker.controller');
  assert.equal(await offer.count(), 0);

  // Until then, the open page passes a mention to the service worker.
  const watching = "SELECT count(*) FROM system.live WHERE query LIKE '%team.mentions%' AND status = 'active'";
  await eventually(async () => assert.equal(await root.value(watching), '1'), WAIT_MS);
  await untilShown(page, () => say(3, 'No push yet, @Ben'));
  await showsNotifications(page, 'Ada mentioned you: No push yet, @Ben');
  await ben.open('Quiet');
  await showsNotifications(page);
  await ben.button('Back').click();

  await chat.startBackend(service.env);
  await eventually(async () => assert.equal(await root.value('SELECT count(*) FROM team.push_keys'), '1'), WAIT_MS);
  await page.reload();
  await offer.waitFor();
  await screenshot(page, 'offer');
  await offer.click();
  await offer.waitFor({ state: 'detached' });
  assert.equal(
    await page.evaluate('localStorage.subscribed'),
    await root.value('SELECT public_key FROM team.push_keys'),
  );

  // A subscription for other keys is useless, so the page offers a new one.
  await page.evaluate(`localStorage.subscribed = '${phone.keys.p256dh}'`);
  await page.reload();
  await offer.click();
  await offer.waitFor({ state: 'detached' });

  const deliver = await connectToWorker(page);
  async function push(room: number, body: string) {
    await say(room, body);
    await eventually(() => assert.equal(phone.received.at(-1)?.body, body), WAIT_MS);
    await deliver(phone.received.at(-1)!);
    return phone.received.at(-1)!;
  }
  await deliver(await push(2, 'Lunch?')); // twice
  await push(1, 'Tickets, @Ben');
  await showsNotifications(page, 'Ada in Lisbon: Tickets, @Ben', 'Ada: Lunch?');

  // A click opens the message, even if it is no longer among the newest. Only a real click could focus the window.
  await root.ok(
    "INSERT INTO team.messages (room, sender, body) SELECT 1, 'ada', 'Note ' || i FROM generate_series(1, 80) i",
  );
  await ben.context.serviceWorkers()[0].evaluate(`registration.getNotifications().then((all) => {
    const notification = all.find(({ body }) => body.startsWith('Tickets'));
    WindowClient.prototype.focus = () => {};
    dispatchEvent(Object.assign(new Event('notificationclick'), { notification, waitUntil() {} }));
  })`);
  await ben.shows('[aria-current=true] p', 'Tickets, @Ben');
  await screenshot(page, 'linked');

  // A reconnection does not return to that message.
  await ben.button('Back to the newest').click();
  await disconnect();
  await page.getByText('Reconnecting. Your messages').waitFor();
  disconnect = await connect();
  await say(1, 'Still here');
  await ben.reads('Still here');
  assert.equal(new URL(page.url()).hash, '#room=1');

  // The notifications of the visible room close.
  await ben.open('Ada');
  await showsNotifications(page);
  await push(2, 'At noon?');
  await screenshot(page, 'direct');
  await push(1, 'Hurry, @Ben');
  await showsNotifications(page, 'Ada in Lisbon: Hurry, @Ben');

  // The device on which the password changes stays registered, with its new session.
  await page.evaluate("location.hash = 'settings'");
  const form = page.locator('form', { has: ben.button('Change password') });
  await form.getByLabel('Password', { exact: true }).fill(password);
  await ben.enter('New password', 'Another-Password-8!');
  await form.getByRole('status').waitFor();
  await screenshot(page, 'settings');
  await eventually(async () => {
    const active = await root.rows("SELECT session_id FROM system.sessions WHERE user_id = 'ben'");
    assert.deepEqual(await sessions(), active.flat());
  }, WAIT_MS);
  const secret = await push(2, 'A secret');

  // The server does not learn of a logout without a network, so the service worker must hide the text.
  await disconnect();
  await ben.button('Back').click();
  await ben.button('Log out').click();
  await showsNotifications(page);
  await until(page, '!localStorage.subscribed');
  await deliver(secret);
  await showsNotifications(page, 'New message: ');

  await connect();
  await ben.login('ada');
  await offer.waitFor();
  await showsNotifications(page);
  await deliver(secret);
  await showsNotifications(page, 'New message: ');
  assert.deepEqual(ben.errors, []);
});

test('a new user joins a room, and a closed conversation stays readable offline', options, async (t) => {
  const { chat, root, say, connect, launch } = await start(t);
  buildRelease(chat.dir);
  const disconnect = await connect();
  await root.ok(`CREATE USER 'cleo' PASSWORD '${password}' EMAIL 'cleo@example.org'`);
  const code = await root.value('SELECT invitation FROM team.rooms WHERE id = 1');
  const user = await launch();
  const { page } = user;
  async function capture(name: string, shown: Locator) {
    await shown.waitFor();
    await screenshot(page, name);
    await until(page, `document.documentElement.scrollWidth === ${PHONE.viewport.width}`);
  }
  await page.evaluate(`location.hash = 'join=${code}'`);
  await capture('invited', page.locator('.invited'));
  await user.button('Forgot your password?').click();
  await user.enter('Email', 'cleo@example.org');
  await capture('forgot-result', page.locator('[role=status], [role=alert]'));
  await user.button('Back to login').click();
  await user.field('Email').fill('cleo@example.org');
  await user.enter('Password', password);
  await capture('introduction', user.field('Your name'));
  await user.enter('Your name', 'Cleo');
  await capture('join', page.getByText('You are invited to Lisbon'));
  await user.button('Join the room').click();
  await capture('joined', user.field('Message'));
  await user.button('Back').click();
  await user.button('Log out').click();

  await say(2, 'Goodbye');
  await root.ok("UPDATE team.members SET status = 'closed' WHERE room = 2");
  await user.login('ben');
  await user.open('Ada');
  await user.reads('Goodbye');
  await capture('closed', user.button('Reopen'));
  await until(page, 'navigator.serviceWorker.controller');
  await disconnect();
  await sleep(3000); // The SDK caches changed rows once a second.
  await page.reload();
  await user.reads('Goodbye');
  await capture('offline-closed', page.getByText('Reconnecting. Your messages'));
  await page.evaluate(`location.hash = 'join=${code}'`);
  await capture('offline-join', page.getByText('There is no connection'));
  assert.deepEqual(user.errors, []);
});

test('in development, the service worker shows pushes and caches no file', options, async (t) => {
  const { server, chat, port, launch, untilServed } = await start(t);
  const env = { ...process.env, KALAMDB_URL: server.url };
  const args = [
    join(chat.dir, 'node_modules/vite/bin/vite.js'),
    '--host',
    '127.0.0.1',
    '--strictPort',
    '--port',
    String(port),
  ];
  const vite = spawn(process.execPath, args, { cwd: join(chat.dir, 'web'), env, stdio: ['ignore', 2, 2] });
  t.after(() => vite.kill('SIGKILL'));
  await untilServed();
  const ben = await launch();
  await ben.login('ben');
  await until(ben.page, 'navigator.serviceWorker.controller');
  await ben.page.reload();
  await eventually(async () => assert.deepEqual(await listCached(ben.page), ['/user']), WAIT_MS);
  await (await connectToWorker(ben.page))({ user: 'ben', room: '2', message: '1', title: 'Ada', body: 'Lunch?' });
  await showsNotifications(ben.page, 'Ada: Lunch?');
  assert.deepEqual(ben.errors, []);
});
