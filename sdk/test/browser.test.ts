// Tests the SDK in a page whose Content-Security-Policy allows only what the SDK needs.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Browser } from 'playwright-core';
import { Server } from '../../tests/it/lib/server.js';
import { bundle, openBrowser, Site } from './lib/browser.js';

let server: Server;
let browser: Browser;
let site: Site | undefined;
before(async () => {
  server = await Server.start();
  browser = await openBrowser();
  await server.root().all('CREATE NAMESPACE sdk; CREATE TABLE sdk.notes (id INT PRIMARY KEY, body TEXT)');
  await server.root().ok("INSERT INTO sdk.notes SELECT i, repeat('x', 100) FROM generate_series(1, 100) AS s(i)");
});
after(async () => {
  site?.stop();
  await browser.close();
  await server.stop();
});

test('queries and live queries work under a strict Content-Security-Policy', async () => {
  const script = await bundle(`
    import { Auth, createClient } from '@kalamdb/client';
    const [url, token] = location.hash.slice(1).split(',') as [string, string];
    const client = createClient({ url, authProvider: async () => Auth.jwt(token) });
    document.title = 'loaded';
    await client.live('SELECT id, body FROM sdk.notes', (rows) => (document.title = String(rows.length)));
    document.addEventListener('click', () => client.query('INSERT INTO sdk.notes VALUES (1000, $1)', ['clicked']));`);
  site = await Site.start(
    { 'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script>', 'page.js': script },
    server.url,
  );
  const page = await site.open(browser, `#${server.url},${server.rootToken()}`);
  await page.waitForFunction(() => document.title === '100');
  await page.click('html');
  await page.waitForFunction(() => document.title === '101');
  assert.deepEqual(site.errors, []);
});
