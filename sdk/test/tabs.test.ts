// Tests several browser tabs that share one connection.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { bundle, openBrowser, Site } from './lib/browser.js';

let server: Server;
let browser: Browser;
let site: Site;
before(async () => {
  server = await Server.start();
  browser = await openBrowser();
  await server.root().all('CREATE NAMESPACE sdk; CREATE TABLE sdk.notes (id INT PRIMARY KEY, body TEXT)');
  const script = await bundle(`
    import { Auth, createClient } from '@kalamdb/client';
    import { tabs } from '@kalamdb/client/tabs';
    const [url, token] = location.hash.slice(1).split(',') as [string, string];
    const client = createClient({ url, authProvider: async () => Auth.jwt(token), share: tabs });
    Object.assign(globalThis, { client });
    await client.live('SELECT id, body FROM sdk.notes',
      (rows) => (document.title = rows.map((row) => row.id!.asInt()).join()));`);
  site = await Site.start(
    { 'index.html': '<!doctype html><title></title><script type="module" src="page.js"></script>', 'page.js': script },
    server.url,
  );
});
after(async () => {
  site.stop();
  await browser.close();
  await server.stop();
});

const shows = (pages: Page[], title: string) =>
  Promise.all(pages.map((page) => page.waitForFunction((wanted) => document.title === wanted, title)));

async function connections(): Promise<number> {
  const text = await (await fetch(`${server.url}/metrics`)).text();
  return Number(/^kalamdb_connections\{protocol="websocket"\} (\d+)/m.exec(text)?.[1]);
}

test('all tabs share one connection, and another tab takes it over without losing events', async () => {
  const ann = await server.createUser('ann', 'dba');
  await ann.ok("INSERT INTO sdk.notes VALUES (1, 'x')");
  const address = `${site.url}/#${server.url},${ann.token}`;
  const context = await browser.newContext();
  const pages: Page[] = [];
  for (let i = 0; i < 3; i++) {
    const page = await context.newPage();
    await page.goto(address);
    pages.push(page);
    await shows(pages, '1');
  }
  assert.equal(await connections(), 1);
  assert.equal((await ann.rows('SELECT live_id FROM system.live')).length, 3);

  await ann.ok("INSERT INTO sdk.notes VALUES (2, 'x')");
  await shows(pages, '1,2');
  await pages.shift()!.close();
  await ann.ok("INSERT INTO sdk.notes VALUES (3, 'x')");
  await shows(pages, '1,2,3');
  assert.equal(await connections(), 1);

  await pages.pop()!.close(); // close a follower tab; the leader tab must end its subscriptions
  await eventually(async () => assert.equal((await ann.rows('SELECT live_id FROM system.live')).length, 1));
  await ann.ok("INSERT INTO sdk.notes VALUES (4, 'x')");
  await shows(pages, '1,2,3,4');

  await server.restart();
  await ann.ok("INSERT INTO sdk.notes VALUES (5, 'x')");
  await shows(pages, '1,2,3,4,5');
  await context.close();
});

test('if the shared connection is silent, the waiting requests of every tab end', async (t) => {
  const bob = await server.createUser('bob', 'dba');
  await bob.all("TRUNCATE sdk.notes; INSERT INTO sdk.notes VALUES (1, 'x')");
  const context = await browser.newContext();
  t.after(() => context.close());
  const pages = [await context.newPage(), await context.newPage()];
  for (const page of pages) {
    await page.goto(`${site.url}/#${server.url},${bob.token}`);
    await shows([page], '1');
  }

  let held = 0;
  await context.route('**/v1/api/sql*', () => void held++);
  const writes = pages.map((page) => page.evaluate("client.insert('sdk.notes', { id: 2 }).catch((e) => e.message)"));
  await eventually(() => assert.equal(held, 2));

  // The device wakes up a minute later on another network. Only the first tab has a socket that can notice it.
  for (const page of [...pages].reverse()) {
    await page.evaluate(
      "{ const { now } = Date; Date.now = () => now() + 60000; dispatchEvent(new Event('online')); }",
    );
  }
  for (const message of await Promise.all(writes)) {
    assert.match(String(message), /lost its connection; the request may have run/);
  }
});

test('a tab takes over from a suspended leader, which then follows it and repeats nothing', async (t) => {
  const cay = await server.createUser('cay', 'dba');
  await cay.all("TRUNCATE sdk.notes; INSERT INTO sdk.notes VALUES (1, 'x')");
  const context = await browser.newContext();
  t.after(() => context.close());
  const pages = [await context.newPage(), await context.newPage(), await context.newPage()];
  for (const page of pages) {
    // Pings are counted, so a short interval only makes the test faster.
    await page.addInitScript('{ const real = setInterval; setInterval = (run, ms) => real(run, ms / 4); }');
    await page.goto(`${site.url}/#${server.url},${cay.token}`);
    await shows([page], '1');
    await page.evaluate(`window.ids = [];
      client.subscribeWithSql('SELECT id FROM sdk.notes', ({ type, rows = [] }) => ids.push(...rows.map(({ id }) => +id)))
        .then(() => undefined)`);
  }
  const received = (ids: number[], by: Page[]) =>
    eventually(() => Promise.all(by.map(async (page) => assert.deepEqual(await page.evaluate('ids'), ids))));
  await received([1], pages);

  const [older, ...others] = pages;
  const tools = await context.newCDPSession(older);
  await tools.send('Debugger.enable');
  const paused = new Promise((done) => tools.once('Debugger.paused', done));
  const resumed = older.evaluate('debugger');
  await paused;
  await cay.ok("INSERT INTO sdk.notes VALUES (2, 'x')");
  await received([1, 2], others);

  await tools.send('Debugger.resume');
  await resumed;
  await cay.ok("INSERT INTO sdk.notes VALUES (3, 'x')");
  await received([1, 2, 3], pages);
  await eventually(async () => assert.equal(await connections(), 1));
  await cay.ok("INSERT INTO sdk.notes VALUES (4, 'x')");
  await received([1, 2, 3, 4], pages);
  await eventually(async () => assert.equal((await cay.rows('SELECT live_id FROM system.live')).length, 6));
});
