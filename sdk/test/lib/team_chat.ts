// Runs the template team-chat with the SDK's sources, so that no packages have to be downloaded.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { type AddressInfo, connect, createServer as createTcpServer, type Socket } from 'node:net';
import { join, resolve } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { build } from 'esbuild';
import type { Browser, BrowserContextOptions, Page } from 'playwright-core';
import { eventually, PATIENCE_MS } from '../../../tests/it/lib/random.js';
import { cleanEnv, cliBinary, makeTempDir, type Server } from '../../../tests/it/lib/server.js';
import { buildPage } from './browser.js';

const root = resolve(import.meta.dirname, '../../..');
const bundling = { bundle: true, tsconfig: join(root, 'tsconfig.json'), nodePaths: [join(root, 'node_modules')] };
export const password = 'Long-Enough-7!';

/** Returns the queries and rows that the SDK has cached, which it does with a delay. */
export const READ_CACHE = `indexedDB.databases().then((all) => Promise.all(all.map(({ name }) => new Promise((done) => {
  indexedDB.open(name).onsuccess = ({ target: { result: db } }) => {
    if (!db.objectStoreNames.contains('rows')) return done(db.close());
    const store = db.transaction('rows').objectStore('rows');
    const [keys, rows] = [store.getAllKeys(), store.getAll()];
    rows.onsuccess = () => done([keys.result, rows.result], db.close());
  };
})))).then(String)`;

/** Creates a project, and applies its migration to the server. */
export async function createChat(t: { after(cleanup: () => unknown): void }, server: Server) {
  const dir = makeTempDir();
  const read = (path: string) => readFileSync(join(dir, path), 'utf8');
  const env = cleanEnv(dir, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  const kalam = (...args: string[]) => String(execFileSync(cliBinary, args, { cwd: dir, env }));
  kalam('init', '--template', 'team-chat');
  await server.createUser('backend', 'service');
  kalam('migrate');

  async function startBackend(more: Record<string, string> = {}) {
    const outfile = join(dir, 'backend.cjs');
    const nodePaths = ['assistant-web', 'web-push'].map((set) => join(root, 'build/deps/clients', set, 'node_modules'));
    await build({ ...bundling, nodePaths, entryPoints: [join(dir, 'backend/main.ts')], platform: 'node', outfile });
    const login = { KALAMDB_URL: server.url, KALAMDB_USER: 'backend', KALAMDB_PASSWORD: password, BACKEND_PORT: '0' };
    const child = spawn(process.execPath, [outfile], { env: { ...login, ...more }, stdio: ['ignore', 2, 'pipe'] });
    child.stderr!.on('data', (text) => process.stderr.write(text));
    t.after(() => child.kill('SIGKILL'));
    return child;
  }

  /** Serves a page that connects to `node`, and returns its URL. */
  async function serve(node: { url: string } = server): Promise<string> {
    const respond = await buildPage(dir, { env: { KALAMDB_URL: node.url } });
    const http = createServer(respond).listen(0, '127.0.0.1');
    await once(http, 'listening');
    t.after(() => http.close().closeAllConnections());
    return `http://127.0.0.1:${(http.address() as AddressInfo).port}/`;
  }
  return { dir, read, kalam, startBackend, serve };
}

/** Opens a new page, in which no user is logged in. */
export async function visit(browser: Browser, url: string, options: BrowserContextOptions = {}) {
  return await drive(await browser.newPage({ viewport: { width: 1040, height: 650 }, ...options }), url, options);
}

/** Opens a URL in a page whose context has these options. */
export async function drive(page: Page, url: string, options: BrowserContextOptions) {
  const button = (label: string) => page.getByRole('button', { name: label, exact: true });
  const field = (label: string) => page.getByLabel(label, { exact: true });
  const user = {
    page,
    button,
    field,
    /** Uncaught exceptions, and errors in the console other than those of the network. */
    errors: [] as string[],
    /** The WebSocket messages that the page has received. */
    received: '',
    async enter(label: string, text: string) {
      await field(label).fill(text);
      await field(label).press('Enter');
    },
    /** Sends a message. On a touch screen, Enter would start a new line. */
    async send(text: string) {
      await field('Message').fill(text);
      await (options.hasTouch ? button('Send').click() : field('Message').press('Enter'));
    },
    message: (text: string) => page.locator('article', { has: page.locator('p').getByText(text, { exact: true }) }),
    /** Presses a button in the toolbar of a message. */
    async act(text: string, action: string) {
      await user.message(text).click({ position: { x: 5, y: 15 } });
      await user.message(text).getByRole('button', { name: action, exact: true }).click();
    },
    texts: (selector: string) => page.locator(selector).allTextContents(),
    shows: (selector: string, ...texts: string[]) =>
      eventually(async () => assert.deepEqual(await user.texts(selector), texts)),
    /** Waits until the newest stored messages have these texts. */
    reads: (...texts: string[]) =>
      user.shows(`article:nth-last-child(-n + ${texts.length} of [aria-busy=false]) p`, ...texts),
    /** Opens a room from the inbox, which a phone shows only if no room is open. */
    async open(room: string) {
      await page.locator('nav .list a').first().waitFor({ state: 'attached' });
      if (await button('Back').isVisible()) await button('Back').click();
      await page.locator('nav .list b').getByText(room, { exact: true }).click();
      await page.locator('main h2', { hasText: room }).waitFor();
    },
    /** Returns the fragment of the open room's invitation link. */
    async invite() {
      await button('Members').click();
      const { hash } = new URL(await field('Invitation link').inputValue());
      await button('Close').click();
      await page.locator('aside').waitFor({ state: 'detached' });
      return hash;
    },
    async screenshot(file: string) {
      if (process.env.SCREENSHOTS) {
        await page.mouse.click(200, 2);
        await page.screenshot({ path: join(process.env.SCREENSHOTS, `${file}.png`) });
      }
    },
  };
  page.setDefaultTimeout(PATIENCE_MS);
  page.on('dialog', (dialog) => dialog.accept());
  page.on('pageerror', (error) => user.errors.push(String(error)));
  page.on('console', (line) => {
    if (line.type() === 'error' && !/^(Failed to load resource|WebSocket connection)/.test(line.text())) {
      user.errors.push(line.text());
    }
  });
  page.on('websocket', (socket) =>
    socket.on('framereceived', ({ payload }) => {
      user.received += typeof payload === 'string' ? payload : gunzipSync(payload);
    }),
  );

  await page.goto(url);
  return user;
}

/** Logs a user in, on a device whose connection to the server can be cut. Its page still loads meanwhile. */
export async function openDevice(
  t: { after(cleanup: () => unknown): void },
  { browser, server, chat }: { browser: Browser; server: Server; chat: Awaited<ReturnType<typeof createChat>> },
  email: string,
  options: BrowserContextOptions = {},
) {
  const sockets = new Set<Socket>();
  const relay = createTcpServer((near) => {
    if (!network.isOnline) return void near.destroy();
    const far = connect(server.port, '127.0.0.1');
    sockets.add(near);
    for (const [from, to] of [
      [near, far],
      [far, near],
    ]) {
      from.setNoDelay().pipe(to);
      from.on('error', () => {}).on('close', () => (to.destroy(), sockets.delete(near)));
    }
  }).listen(0, '127.0.0.1');
  await once(relay, 'listening');
  t.after(() => (relay.close(), sockets.forEach((socket) => socket.destroy())));
  const network = {
    isOnline: true,
    async setOnline(isOnline: boolean) {
      network.isOnline = isOnline;
      if (isOnline) await user.page.evaluate("dispatchEvent(new Event('online'))");
      else sockets.forEach((socket) => socket.destroy());
      const notice = user.page.getByText('Reconnecting.');
      await notice.waitFor({ state: isOnline ? 'detached' : 'attached' });
    },
  };
  const site = await chat.serve({ url: `http://127.0.0.1:${(relay.address() as AddressInfo).port}` });
  const user = await visit(browser, site, options);
  await user.field('Email').fill(email);
  await user.enter('Password', password);
  await user.page.locator('nav').waitFor();
  return Object.assign(user, { site, network });
}

/** Signs up a user in a new page. */
export async function signUp(browser: Browser, url: string, name: string, options: BrowserContextOptions = {}) {
  const user = await visit(browser, url, options);
  await user.button('Create an account').click();
  await user.field('Email').fill(`${name}@example.org`);
  await user.enter('Password', password);
  await user.enter('Your name', name);
  return user;
}
