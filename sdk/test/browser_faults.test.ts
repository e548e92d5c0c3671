// Tests the unchanged pages of both templates in real tabs, on a device whose network, clock or storage fails.
// If SCREENSHOTS names a directory, the tests save pictures of the pages there.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { RequestListener } from 'node:http';
import { join, resolve } from 'node:path';
import { after, before, type TestContext } from 'node:test';
import { Auth, createClient, type FileRef } from '@kalamdb/client';
import type { Browser, Page } from 'playwright-core';
import { adjustableClock } from '../../tests/it/lib/clock.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { describe, longIf, test } from '../../tests/it/lib/test.js';
import { startAssistant } from './lib/assistant_template.js';
import { buildPage, bundle, openBrowser } from './lib/browser.js';
import { type Network, startDevice } from './lib/browser_device.js';
import { createChat, password } from './lib/team_chat.js';

const until = <T>(check: () => T | Promise<T>) => eventually(check);

let browser: Browser;
before(async () => {
  browser = await openBrowser();
});
after(() => browser.close());

// ---- the templates ----

interface Template {
  server: Server;
  servePage: RequestListener;
  /** The number of messages that the page lets a user send without a connection. */
  burst: number;
  /** Selects the text of each of the user's messages, and of those that are still being sent. */
  selectors: { all: string; pending: string };
  /** Prepares an empty conversation for a new user, and returns the path of its page. */
  prepare(user: string, number: number): Promise<string>;
  /** Returns a query for the texts of a user's messages, in order. */
  query(user: string): string;
  stop(): Promise<unknown>;
}

async function startChatTemplate(env: Record<string, string>): Promise<Template> {
  const server = await Server.start({ config: { 'security.user_statements': 'listed' }, env });
  const { dir } = await createChat({ after }, server);
  return {
    server,
    servePage: await buildPage(dir),
    burst: 2,
    selectors: { all: 'article p', pending: 'article[aria-busy=true] p' },
    async prepare(user, room) {
      await server.root().all(`INSERT INTO team.people VALUES ('${user}', 'Ada');
        INSERT INTO team.rooms (id, name) VALUES (${room}, 'Lisbon');
        INSERT INTO team.members (user_id, room) VALUES ('${user}', ${room})`);
      return `/#room=${room}`;
    },
    query: (user) => `SELECT body FROM team.messages WHERE sender = '${user}' ORDER BY id`,
    stop: () => server.stop(),
  };
}

async function startAssistantTemplate(env: Record<string, string>): Promise<Template> {
  const { server, dir, model, stop } = await startAssistant('typescript', env);
  model.respond((call) => call.end('Done'));
  const packages = resolve(import.meta.dirname, '../../build/deps/clients/assistant-web');
  return {
    server,
    servePage: await buildPage(dir, { packages }),
    burst: 1,
    selectors: { all: '.question', pending: '.question[aria-busy=true]' },
    prepare: async () => `/#chat=${crypto.randomUUID()}`,
    query: (user) => `EXECUTE AS USER '${user}' (SELECT parts -> 0 ->> 'text' FROM app.prompts ORDER BY position)`,
    stop,
  };
}

// ---- a user ----

/** Selects warnings, and the button that the assistant shows until it has replied. */
const UNFINISHED = 'footer :is([role=status], [role=alert], [aria-label=Stop])';

const composer = (tab: Page) => tab.getByLabel('Message', { exact: true });

async function screenshot(t: TestContext, tab: Page): Promise<void> {
  if (process.env.SCREENSHOTS) {
    await tab.screenshot({ path: join(process.env.SCREENSHOTS, `${t.fullName.replace(/\W+/g, '-')}.png`) });
  }
}

/** Ends a tab's process, so that none of its handlers runs. */
async function kill(tab: Page): Promise<void> {
  const tools = await tab.context().newCDPSession(tab);
  const crashed = tab.waitForEvent('crash');
  tools.send('Page.crash').catch(() => {}); // it never responds
  await crashed;
  await tab.close();
}

let users = 0;

/** Logs in a new user on a new device, and sends a first message. `earlyTab` is opened before the account exists. */
async function startUser(t: TestContext, template: Template, { hasEarlyTab = false } = {}) {
  const { server, servePage, burst, selectors, prepare, query } = template;
  const number = ++users;
  const name = `user${number}`;
  const path = await prepare(name, number);
  const device = await startDevice(t, browser, server, servePage);
  // A message must not appear twice even for a moment.
  await device.context.addInitScript(`new MutationObserver(() => {
    const shown = [...document.querySelectorAll('${selectors.all}')].map((one) => one.textContent);
    if (new Set(shown).size < shown.length) throw new Error('a message is shown twice: ' + shown);
  }).observe(document, { childList: true, subtree: true })`);
  const earlyTab = hasEarlyTab ? await device.openTab(path) : undefined;
  await earlyTab?.getByLabel('Email').waitFor();
  await server.root().ok(`CREATE USER '${name}' PASSWORD '${password}' EMAIL '${name}@example.org'`);
  const sent: string[] = [];
  const texts = (tab: Page, selector: string) => tab.locator(selector).allTextContents();

  const user = {
    ...device,
    sent,
    earlyTab,
    tab: await device.openTab(path),
    openTab: () => device.openTab(path),
    async type(tab: Page) {
      sent.push(`Message ${sent.length + 1}`);
      await composer(tab).fill(sent.at(-1)!);
    },
    async send(tab: Page, count = burst) {
      for (let i = 0; i < count; i++) {
        await user.type(tab);
        await tab.getByRole('button', { name: 'Send', exact: true }).click();
      }
    },
    /** Waits until a tab shows each message once and in order, of which the last `pending` are still being sent. */
    shows: (tab: Page, pending = 0) =>
      until(async () => {
        assert.deepEqual(await texts(tab, selectors.all), sent);
        assert.deepEqual(await texts(tab, selectors.pending), sent.slice(sent.length - pending));
      }),
    /** Waits until the network's fault has affected a request that matches. */
    hasTried: (pattern: RegExp) => until(() => assert.match(device.affected.join('\n'), pattern)),
    /** Sends messages from the first tab on a faulty network, and waits until it has tried to deliver them. */
    async sendDespite(fault: Network) {
      device.setNetwork(fault);
      await user.send(user.tab);
      if (fault === 'drops responses') {
        // The live query may already show the message as sent.
        await user.hasTried(/Message 2/);
        await until(async () => assert.deepEqual(await texts(user.tab, selectors.all), sent));
      } else {
        await user.hasTried(/api\/(sql|auth)/);
        await user.shows(user.tab, burst);
      }
    },
    /** Waits until the tabs show each message as sent, and no warning. The table must then have each one once. */
    async isCurrent(...tabs: Page[]) {
      for (const tab of tabs) {
        await user.shows(tab);
        await until(async () => assert.deepEqual(await texts(tab, UNFINISHED), []));
      }
      assert.deepEqual((await server.root().rows(query(name))).flat(), sent);
      assert.deepEqual(device.errors, []);
    },
    /** Works like `isCurrent`, after the stored queue has emptied, so that nothing can be repeated later. */
    async isSettled(...tabs: Page[]) {
      await user.shows(tabs[0]);
      await until(async () => assert.equal(await device.readStore('writes'), '[]'));
      await user.isCurrent(...tabs);
    },
  };
  await user.tab.getByLabel('Email').fill(`${name}@example.org`);
  await user.tab.getByLabel('Password').fill(password);
  await user.tab.getByRole('button', { name: 'Log in' }).click();
  await until(async () => assert.equal(await user.tab.locator('.thread .empty').count(), 1));
  await user.send(user.tab, 1);
  await user.isSettled(user.tab);
  return user;
}

// ---- the scenarios ----

for (const [title, startTemplate] of [
  ['the team chat', startChatTemplate],
  ['the assistant', startAssistantTemplate],
] as const) {
  describe(title, { list: longIf(startTemplate === startAssistantTemplate) }, () => {
    const clock = adjustableClock();
    let template: Template;
    before(async () => {
      template = await startTemplate(clock.env);
    });
    after(() => template.stop());

    // The scenarios mostly wait for the SDK's timers.
    describe('on a faulty device', { concurrency: 3 }, () => {
      test("a proxy's page with the status 401 ends no session", async (t) => {
        const user = await startUser(t, template);
        await user.sendDespite('responds with 401');
        await user.hasTried(/auth\/refresh/);
        await screenshot(t, user.tab);

        user.setNetwork('works');
        await user.isSettled(user.tab);
      });

      test('a renewal in another tab preserves the text that is being typed', { list: 'test-long' }, async (t) => {
        const user = await startUser(t, template);
        await user.type(user.tab);
        const field = (await composer(user.tab).elementHandle())!;
        const other = await user.openTab();
        await user.setFaults({ hours: 25 }); // every token seems to have expired, so each new page renews it
        for (let i = 0; i < 3; i++) {
          const { refresh_token } = await user.readSession();
          await other.reload();
          await until(async () => assert.notEqual((await user.readSession()).refresh_token, refresh_token));
        }

        assert.equal(await field.inputValue(), user.sent.at(-1));
        await field.press('Enter'); // fails if the page has replaced the field
        await user.isSettled(user.tab, other);
      });

      for (const fault of ['refuses requests', 'drops requests', 'drops responses'] as const) {
        test(`the network ${fault}`, { list: 'test-long' }, async (t) => {
          const user = await startUser(t, template);
          const other = await user.openTab();
          await user.shows(other);
          await user.sendDespite(fault);
          await screenshot(t, user.tab);

          user.setNetwork('works');
          await user.isSettled(user.tab, other);
        });
      }

      test('another tab finishes the writes of a killed one', { list: 'test-long' }, async (t) => {
        const user = await startUser(t, template);
        const other = await user.openTab();
        await user.shows(other);
        await user.sendDespite('drops responses');
        await kill(user.tab);

        user.setNetwork('works');
        await user.isSettled(other);
      });

      test('a tab that is suspended in a transaction does not stop the others', { list: 'test-long' }, async (t) => {
        // The server rejects a retry whose first attempt precedes the account, so the tab's age must not count as that.
        const user = await startUser(t, template, { hasEarlyTab: true });
        const other = user.earlyTab!;
        await user.shows(other);
        // A tab shows rows before it has read the queue. Until then, it ignores the writes that other tabs announce, and
        // it cannot read the queue while the suspended transaction locks it.
        await until(async () => assert.ok(await other.evaluate('window.hasReadQueue')));
        const tools = await user.context.newCDPSession(user.tab);
        const suspended = new Promise((done) => tools.once('Debugger.paused', done));
        await tools.send('Debugger.enable');
        const sending = user.send(user.tab, 1);
        await suspended;
        await user.isCurrent(other);
        await user.send(other);
        await user.isCurrent(other);
        await screenshot(t, other);

        await tools.send('Debugger.disable');
        await sending;
        await user.isSettled(user.tab, other);
        await user.send(user.tab);
        await user.isSettled(user.tab, other);
      });

      for (const storage of ['fails', 'hangs', 'finishes late', 'is full'] as const) {
        test(`IndexedDB ${storage}`, { list: 'test-long' }, async (t) => {
          const user = await startUser(t, template);
          const other = await user.openTab();
          await user.shows(other);
          await user.sendDespite('refuses requests');
          await user.setFaults({ storage });
          user.setNetwork('works');
          await user.isCurrent(user.tab, other);
          await user.send(user.tab);
          await user.isCurrent(user.tab);

          // The next page starts with the fault, and finds the first messages in the queue when it ends.
          await user.tab.reload();
          await user.shows(user.tab);
          await user.send(user.tab);
          await user.isCurrent(user.tab);
          await screenshot(t, user.tab);
          await user.setFaults({});
          await user.isSettled(user.tab, other);
        });
      }

      for (const hours of [-1, 48]) {
        test(`the clock steps by ${hours} hours after an attempt`, { list: 'test-long' }, async (t) => {
          const user = await startUser(t, template);
          await user.sendDespite('drops responses');
          await user.tab.close();

          await user.setFaults({ hours });
          user.setNetwork('works');
          const tab = await user.openTab();
          await user.isSettled(tab);
          await user.setFaults({}); // the clock is corrected while the page is open
          await user.send(tab);
          await user.isSettled(tab);
        });
      }
    });

    // This test is the last one, because it advances the server's clock.
    test('after days offline, only an attempted message is in doubt', { list: 'test-long' }, async (t) => {
      const hours = 72;
      const [offline, unlucky] = await Promise.all([startUser(t, template), startUser(t, template)]);
      await until(async () => assert.match(await offline.readStore('rows'), /body\W+Message 1|status\W+done/));
      offline.setNetwork('refuses requests');
      await offline.tab.reload(); // the new page has never reached the server
      await offline.sendDespite('refuses requests');
      await unlucky.sendDespite('drops responses');
      await Promise.all([offline.tab.close(), unlucky.tab.close()]);
      await clock.advanceTo(hours, template.server);

      // The token has expired, and the request that renews it never ends.
      offline.setNetwork('drops requests');
      await offline.setFaults({ hours, hasNoTimeouts: true });
      const cached = await offline.openTab();
      await offline.shows(cached, template.burst);
      await cached.close();
      offline.setNetwork('works');
      await offline.setFaults({ hours });
      await offline.isSettled(await offline.openTab());

      unlucky.setNetwork('works');
      await unlucky.setFaults({ hours });
      const tab = await unlucky.openTab();
      assert.match(await tab.locator(':has(> .refused)').innerText(), /may have been applied[^]*Message 2/);
      await unlucky.shows(tab);
      await screenshot(t, tab);
      await tab.getByRole('button', { name: 'Discard' }).click();
      await unlucky.isSettled(tab);
    });
  });
}

// ---- data of an earlier version ----

test('a session, a cache and a queue that version 0.1.0 stored still work', { list: 'test-long' }, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.createUser('ann');
  await server.root().ok('CREATE USER TABLE notes (id SERIAL PRIMARY KEY, body TEXT, photo FILE)');
  const script = await bundle("import './lib/notes_page.js'");
  const device = await startDevice(t, browser, server, (request, response) => {
    const [type, text] =
      request.url === '/' ? ['html', '<script type=module src=js></script>'] : ['javascript', script];
    response.writeHead(200, { 'content-type': `text/${type}` }).end(text);
  });

  // That version stored this for the same page. Message 1 is cached, 2 was attempted, and 4 has a file.
  const stored = JSON.parse(readFileSync(join(import.meta.dirname, 'lib/browser_of_0_1_0.json'), 'utf8'));
  const ann = createClient({ url: server.url, auth: Auth.basic('ann', password) });
  const { access_token, refresh_token } = await ann.login();
  await device.restore({ ...stored, session: { ...stored.session, access_token, refresh_token } });
  await device.setFaults({ hours: (Date.parse(stored.recordedAt) - Date.now()) / 3_600_000 });
  const [[, attempted]] = stored.writes;
  await ann.insert('notes', { body: 'Message 1' });
  await ann.query(attempted.request.sql, attempted.request.params, { idempotencyKey: attempted.key });

  device.setNetwork('refuses requests');
  const tab = await device.openTab();
  const shows = (...lines: string[]) =>
    until(async () => assert.deepEqual((await tab.textContent('body'))!.split('\n'), lines));
  const queued = ['Message 2', 'Message 3', 'Message 4'];
  await shows('ann: 3 waiting, 0 refused', 'Message 1', ...queued.map((text) => `${text} (pending)`));

  device.setNetwork('works');
  await shows('ann: 0 waiting, 0 refused', 'Message 1', ...queued);
  const rows = await ann.sql<{ body: string; photo: FileRef | null }>`SELECT * FROM notes ORDER BY id`;
  assert.deepEqual(
    rows.map(({ body, photo }) => (photo ? `${body} with ${photo.size} bytes` : body)),
    ['Message 1', 'Message 2', 'Message 3', 'Message 4 with 4 bytes'],
  );
  assert.deepEqual(device.errors, []);
});
