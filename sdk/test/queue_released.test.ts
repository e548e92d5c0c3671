// Tests the offline queue in a browser whose tabs run both this SDK and that of version 0.1.0, from
// lib/chat_of_0_1_0.tar.gz. The tabs do not share a connection, so they cannot detect each other.
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { after, type TestContext } from 'node:test';
import type { Page } from 'playwright-core';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeTempDir, Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { bundle, openBrowser } from './lib/browser.js';
import { startDevice } from './lib/browser_device.js';
import { password } from './lib/team_chat.js';

const PAGE = `import { createClient } from '@kalamdb/client';
  import { createQueue } from '@kalamdb/client/offline';
  window.queue = createQueue();
  window.client = createClient({ url: location.origin, queue });`;

const old = makeTempDir();
execFileSync('tar', ['xzf', join(import.meta.dirname, 'lib/chat_of_0_1_0.tar.gz'), '-C', old]);
const scripts: Record<string, string> = {
  '/new.js': await bundle(PAGE),
  '/old.js': await bundle(PAGE, { tsconfig: join(old, 'tsconfig.json') }),
};
const browser = await openBrowser();
after(() => browser.close());

const until = (check: () => unknown) => eventually(check);
const holds = (tab: Page, condition: string) => until(async () => assert.ok(await tab.evaluate(condition), condition));
const write = (tab: Page, body: string) =>
  tab.evaluate(`void client.insert('notes', { body: '${body}' }).catch(() => {})`);
const IS_IN_DOUBT = "queue.refused.map(({ error }) => error.code).join() === 'OUTCOME_UNKNOWN' && queue.pending === 0";

/** Opens a tab of each version, in which the same user is logged in. */
async function start(t: TestContext) {
  const clock = adjustableClock();
  const server = await Server.start({ env: clock.env });
  t.after(() => server.stop());
  await server.createUser('ann');
  await server.root().ok('CREATE USER TABLE notes (id SERIAL PRIMARY KEY, body TEXT)');
  const device = await startDevice(t, browser, server, ({ url }, response) => {
    const [type, text] =
      url! in scripts ? ['javascript', scripts[url!]] : ['html', `<script type=module src=${url}.js></script>`];
    response.writeHead(200, { 'content-type': `text/${type}` }).end(text);
  });
  const newTab = await device.openTab('/new');
  await newTab.evaluate(`client.login({ user: 'ann', password: '${password}' })`);
  const oldTab = await device.openTab('/old');
  await holds(oldTab, "client.currentUser() && !('persistent' in queue)");

  const bodies = async () => (await (await server.login('ann')).rows('SELECT body FROM notes ORDER BY id')).flat();
  const hasStored = (...texts: string[]) => until(async () => assert.deepEqual(await bodies(), texts));
  /** Queues a write without a network. */
  async function queue(tab: Page, body: string) {
    device.setNetwork('refuses requests');
    await tab.reload(); // Without a recent response, a new tab records no attempt.
    await write(tab, body);
    await until(async () => assert.ok((await device.readStore('writes')).includes(body)));
  }
  /** Lets so much time pass that the server forgets its idempotency keys, and ends all faults. */
  async function passDays() {
    await clock.advanceTo(72, server);
    await device.setFaults({ hours: 72 });
    device.setNetwork('works');
  }
  return { device, newTab, oldTab, bodies, hasStored, queue, passDays };
}

test('an old tab does not repeat a write that a new tab has sent without its storage', async (t) => {
  const { device, newTab, oldTab, bodies, hasStored, queue, passDays } = await start(t);
  await queue(newTab, 'Message 1');
  await device.setFaults({ storage: 'fails' });
  device.setNetwork('works');
  await hasStored('Message 1');
  await newTab.close();

  await passDays();
  await oldTab.evaluate("client.insert('notes', { body: 'Message 2' })");
  assert.deepEqual(await bodies(), ['Message 1', 'Message 2']);
  await holds(oldTab, IS_IN_DOUBT);
});

test("a new tab without storage does not send an old tab's write", async (t) => {
  const { device, newTab, oldTab, bodies, hasStored, queue, passDays } = await start(t);
  // Version 0.1.0 records an attempt unless the browser reports that it is offline.
  await oldTab.addInitScript("Object.defineProperty(navigator, 'onLine', { value: false })");
  await queue(oldTab, 'Message 1');
  await holds(newTab, 'queue.pending === 1');
  await oldTab.close();
  await device.setFaults({ storage: 'fails' });
  device.setNetwork('works');
  await holds(newTab, '!queue.persistent');
  // Each round of the queue that finds no recent response starts with a probe, so a second one proves a full round.
  await newTab.waitForRequest(/auth\/me/);
  await newTab.waitForRequest(/auth\/me/);
  assert.deepEqual(await bodies(), []);
  await newTab.close();

  await passDays();
  await device.openTab('/old');
  await hasStored('Message 1');
});

test('a new tab does not repeat its write after an old tab has sent it', async (t) => {
  const { device, newTab, oldTab, bodies, hasStored, queue, passDays } = await start(t);
  await queue(newTab, 'Message 1');
  await Promise.all([newTab.close(), oldTab.close()]);
  device.setNetwork('drops responses');
  const sender = await device.openTab('/old');
  await hasStored('Message 1');
  await sender.close();

  await passDays();
  await holds(await device.openTab('/new'), IS_IN_DOUBT);
  assert.deepEqual(await bodies(), ['Message 1']);
});

test('a write that no tab has attempted is sent days later, although an old tab was open', async (t) => {
  const { device, newTab, oldTab, hasStored, queue, passDays } = await start(t);
  await queue(newTab, 'Message 1');
  await holds(oldTab, 'queue.pending === 1');
  await newTab.close();

  await passDays();
  await device.openTab('/new');
  await hasStored('Message 1');
});
