// Tests the React hooks in a browser, in strict mode, against a real server.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { createClient, type Client, type Preloaded } from '@kalamdb/client';
import type { Browser, Page } from 'playwright-core';
import { renderToString } from 'react-dom/server';
import { Agent } from '../../tests/it/lib/mcp.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { App, sceneOf, type Scene } from './lib/react_app.js';

declare global {
  function show(url: string, token: string, name: Scene, initial?: Preloaded): void;
  function unmount(): void;
  const counts: { rows: number; lists: number };
}

const html = (root = '') =>
  `<!doctype html><title>Test</title><div id="root">${root}</div><script type="module" src="/app.js"></script>`;
const files: Record<string, string> = { 'index.html': html() };
let server: Server;
let client: Client;
let browser: Browser;
let site: Site;
let page: Page;
before(async () => {
  server = await Server.start();
  client = createClient({ url: server.url, auth: { type: 'jwt', token: server.rootToken() } });
  await client.query('CREATE NAMESPACE app; CREATE TABLE app.notes (id INT PRIMARY KEY, body TEXT)');
  files['app.js'] = await bundle(`import './lib/react_app.js'`);
  site = await Site.start(files, server.url);
  browser = await openBrowser();
  page = await site.open(browser);
});
after(async () => {
  await browser.close();
  site.stop();
  await client.disconnect();
  await server.stop();
});

async function begin(scene: Scene, ...bodies: string[]): Promise<void> {
  await client.query('DELETE FROM app.notes WHERE TRUE');
  for (const [i, body] of bodies.entries()) {
    await client.insert('app.notes', { id: i + 1, body });
  }
  site.errors.length = 0;
  await page.reload();
  const args = [server.url, server.rootToken(), scene] as const;
  await page.evaluate((all) => show(...all), args);
}
const texts = () => page.locator('li').allTextContents();
const status = (text: string) => page.locator('p', { hasText: text }).waitFor();

test('useLiveQuery uses one subscription in strict mode, and shows inserts and optimistic writes', async () => {
  await begin('list', 'one');
  await status('live');
  assert.deepEqual(await texts(), ['one']);
  await client.insert('app.notes', { id: 2, body: 'two' });
  await page.locator('li', { hasText: 'two' }).waitFor();
  await page.getByText('Write').click();
  await page.locator('li:not(.pending)', { hasText: 'written here' }).waitFor();
  assert.deepEqual(await texts(), ['one', 'two', 'written here']);
  const [{ n }] = await client.sql<{ n: string }>('SELECT count(*) AS n FROM system.live');
  assert.equal(n, '1');
  assert.deepEqual(site.errors, []);
});

test("an agent's pending changes appear with its rows, and disappear after an undo", async () => {
  await client.query("CREATE TABLE app.own (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')");
  const [{ secret }] = await client.sql<{ secret: string }>`CREATE TOKEN 'helper' WITH (SCOPE = 'read, write')`;
  await begin('review');
  await status('ready: 0 rows, 0 agents');
  await new Agent(() => server.url, secret).write("INSERT INTO app.own VALUES (1, 'one'), (2, 'two')", 'why');
  await status('ready: 2 rows, 1 agents');
  await page.getByText('Undo 1 by helper').click();
  await status('ready: 0 rows, 0 agents');
  assert.deepEqual(site.errors, []);
});

test('a null query stays idle, an error has its code, and Suspense waits for the rows', async () => {
  await begin('idle');
  await status('idle');
  await begin('missing');
  await status('error NOT_FOUND');
  await begin('suspense', 'one');
  await status('live');
  assert.deepEqual(await texts(), ['one']);
  assert.equal(await page.locator('i').count(), 0);
  assert.deepEqual(site.errors, []);
});

test('a server-rendered page hydrates without a mismatch, and then receives changes', async () => {
  await begin('list', 'rendered');
  const preloaded = await client.preload('SELECT id, body FROM app.notes ORDER BY id');
  const initial = JSON.parse(JSON.stringify(preloaded)) as Preloaded;
  const rendered = renderToString(App({ client, children: sceneOf('hydrated', initial) }));
  assert.match(rendered, /<li class="">rendered<\/li>/);
  await client.insert('app.notes', { id: 2, body: 'meanwhile' });
  files['index.html'] = html(rendered);
  await page.reload();
  files['index.html'] = html();
  await page.locator('li', { hasText: 'rendered' }).waitFor();
  const args = [server.url, server.rootToken(), 'hydrated', initial] as const;
  await page.evaluate((all) => show(...all), args);
  await page.locator('li', { hasText: 'meanwhile' }).waitFor();
  assert.deepEqual(await texts(), ['rendered', 'meanwhile']);
  assert.deepEqual(site.errors, []);
});

test('a component can be unmounted while loading, and hidden and shown again', { list: 'test-long' }, async () => {
  await begin('list', 'one');
  await page.evaluate(() => unmount());
  await begin('list', 'one');
  await page.locator('#toggle').click();
  await page.locator('#toggle').click();
  await status('live');
  await page.locator('#toggle').click();
  await client.insert('app.notes', { id: 2, body: 'while hidden' });
  await page.locator('#toggle').click();
  await page.locator('li', { hasText: 'while hidden' }).waitFor();
  assert.deepEqual(site.errors, []);
});

test('in a list of 10,000 rows, only the changed row is rendered again', { list: 'test-long' }, async () => {
  await begin('list');
  await status('live');
  const values = Array.from({ length: 10_000 }, (_, i) => `(${i + 1}, 'row ${i + 1}')`);
  await page.evaluate(() => unmount());
  await client.query(`INSERT INTO app.notes VALUES ${values.join()}`);
  await page.reload();
  const args = [server.url, server.rootToken(), 'list'] as const;
  await page.evaluate((all) => show(...all), args);
  await page.locator('li', { hasText: 'row 10000' }).waitFor();
  const before = await page.evaluate(() => ({ ...counts }));
  await client.update('app.notes', 5000, { body: 'changed' });
  await page.locator('li', { hasText: 'changed' }).waitFor();
  const now = await page.evaluate(() => ({ ...counts }));
  assert.deepEqual([now.rows - before.rows, now.lists - before.lists], [2, 2], 'strict mode renders twice');
});

test('the names of tables and columns can contain dots and need quotes', async () => {
  const name = 'app."Notes v1.2"';
  await client.query(`CREATE TABLE ${name} ("n.id" INT PRIMARY KEY)`);
  await client.insert(name, { 'n.id': 1 });
  assert.equal((await client.preload(name, { where: { 'n.id': 1 } })).rows[0]!['n.id'], 1);
  assert.equal(client.watch(name).table, name);
});
