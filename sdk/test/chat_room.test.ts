// Tests an open room of the template team-chat in Chromium, with a mouse and with touch.
// If SCREENSHOTS names a directory, the tests save pictures of the pages there, in both themes.
import assert from 'node:assert/strict';
import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Locator } from 'playwright-core';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { openBrowser } from './lib/browser.js';
import { ORDINARY_TEXT, TYPED_TEXT } from './lib/ordinary_text.js';
import { createChat, openDevice, READ_CACHE, signUp } from './lib/team_chat.js';

const config = { 'auth.allow_signup': true, 'auth.confirm_email': false, 'security.user_statements': 'listed' };
const SCREENS = { desktop: {}, phone: { viewport: { width: 390, height: 760 }, isMobile: true, hasTouch: true } };
type Screen = keyof typeof SCREENS;
const SQL = /\/api\/sql/; // A repeated request has a query string.

/** Opens the room Lisbon for Ada. Its other member, Ben, has no page. */
async function start(t: TestContext, screen: Screen) {
  const [browser, server] = await Promise.all([openBrowser(), Server.start({ config })]);
  t.after(() => Promise.all([browser.close(), server.stop()]));
  const chat = await createChat(t, server);
  const site = await chat.serve();
  const ada = await signUp(browser, site, 'Ada', SCREENS[screen]);
  const { page } = ada;
  await ada.enter('New room', 'Lisbon');
  await ada.field('Message').waitFor();
  const root = server.root();
  const me = await root.value('SELECT id FROM team.people');
  await root.all(`INSERT INTO team.people (id, name) VALUES ('ben', 'Ben');
    INSERT INTO team.members (room, user_id) SELECT id, 'ben' FROM team.rooms`);

  const isInView = (element: Locator) =>
    element.evaluate((one) => {
      const [box, view] = [one, one.closest('.thread')!].map((it) => it.getBoundingClientRect());
      return box.top >= view.top - 1 && box.bottom <= view.bottom + 1;
    });
  const press = (element: Locator) => (screen === 'phone' ? element.tap() : element.click());
  /** Opens the toolbar of a message, as the screen's user would. */
  const point = (text: string) => ada.message(text).locator('p')[screen === 'phone' ? 'tap' : 'hover']();
  return {
    ...ada,
    screen,
    root,
    site,
    /** Opens the room on a second device, whose connection can be cut. The first one returns to the inbox. */
    async switchDevice() {
      await page.goto(`${site}#`);
      const device = await openDevice(t, { browser, server, chat }, 'Ada@example.org', SCREENS[screen]);
      await device.open('Lisbon');
      return device;
    },
    dir: chat.dir,
    press,
    point,
    async choose(text: string, action: string) {
      await point(text);
      await press(ada.message(text).getByRole('button', { name: action, exact: true }));
    },
    /** Stores messages from Ben. */
    post: (...texts: string[]) =>
      root.ok("INSERT INTO team.messages (room, sender, body) SELECT id, 'ben', unnest($1::text[]) FROM team.rooms", [
        texts,
      ]),
    stores: (sql: string, ...rows: unknown[][]) => eventually(async () => assert.deepEqual(await root.rows(sql), rows)),
    seen: `EXECUTE AS USER '${me}' (SELECT seen::int FROM team.marks)`,
    sees: (element: Locator) => eventually(async () => assert.ok(await isInView(element), `${element}`)),
    async leave() {
      await page.goto(`${site}#`);
      await ada.shows('main');
    },
    async capture(name: string) {
      for (const colorScheme of process.env.SCREENSHOTS ? (['dark', 'light'] as const) : []) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: join(process.env.SCREENSHOTS!, `room-${name}-${screen}-${colorScheme}.png`) });
      }
    },
  };
}
type Room = Awaited<ReturnType<typeof start>>;
const notes = (name: string, count: number) => Array.from({ length: count }, (_, i) => `${name} ${i + 1}`);
const NEWEST = 'SELECT body FROM team.messages ORDER BY id DESC LIMIT 1';

const FORMATTED = {
  '**a** *b* _c_ ~~d~~ `*e*` (**_f_**).':
    '<p><strong>a</strong> <em>b</em> <em>c</em> <s>d</s> <code>*e*</code> (<strong><em>f</em></strong>).</p>',
  '这是**重点**内容': '<p>这是<strong>重点</strong>内容</p>',
  '_@Ben_ `@Ben`': '<p><em><mark class="other">@Ben</mark></em> <code>@Ben</code></p>',
  'Run\n```sh\n  ls *a*\n```\nnow': '<p>Run</p><pre><code>  ls *a*</code></pre><p>now</p>',
  '``` js \n*a*\n``` done': '<pre><code>*a*</code></pre><p> done</p>',
  'see:```one\n*a*```': '<p>see:</p><pre><code>one\n*a*</code></pre>',
  '> Theirs\nMine': '<blockquote>Theirs</blockquote><p>Mine</p>',
  '- a\n- **b**\nThanks': '<ul><li>a</li><li><strong>b</strong></li></ul><p>Thanks</p>',
  '1. a\n2. b': '<ol><li>a</li><li>b</li></ol>',
};

async function checkText({ page, post, send, field, button, shows, stores, choose, press, capture }: Room) {
  const newest = (count: number, property: 'innerText' | 'innerHTML') =>
    page
      .locator('.markdown')
      .evaluateAll((all, [n, key]) => all.slice(-n).map((one) => (one as HTMLElement)[key]), [
        count,
        property,
      ] as const);
  for (const texts of [ORDINARY_TEXT, TYPED_TEXT]) {
    await post(...texts);
    await eventually(async () => assert.deepEqual(await newest(texts.length, 'innerText'), texts));
  }
  await post(...Object.keys(FORMATTED));
  const html = Object.values(FORMATTED);
  await eventually(async () => assert.deepEqual(await newest(html.length, 'innerHTML'), html));
  await capture('text');
  await send('\n    indented \n');
  await stores(NEWEST, ['    indented']);
  await send('Jose\u0301');
  await stores(NEWEST, ['Jos\u00e9']);
  for (const [text, ...names] of [['请问@b', '@Ben'], ['ada@b'], ['(@Be', '@Ben'], ['＠B', '@Ben'], ['a/@b']]) {
    await field('Message').fill(text);
    await shows('.suggestions button', ...names);
  }
  await field('Message').clear();

  // The limit counts characters as the database does, and an emoji has two code units.
  const complaint = 'The limit is 8,000 characters. Remove 1000 of them.';
  await field('Message').focus();
  await page.keyboard.insertText('x'.repeat(9000));
  await shows('[role=alert]', complaint);
  assert.deepEqual([(await field('Message').inputValue()).length, await button('Send').isDisabled()], [9000, true]);
  await capture('long');
  await send('😂'.repeat(8000));
  await stores(NEWEST, ['😂'.repeat(8000)]);
  await send('Short');
  await page.locator('[aria-busy=false]').getByText('Short').waitFor();
  await choose('Short', 'Edit');
  await field('Edited message').fill('');
  await page.keyboard.insertText('x'.repeat(9000));
  await shows('[role=alert]', complaint);
  assert.ok(await button('Save').isDisabled());
  await press(button('Cancel'));
}

async function checkToolbar({ page, screen, root, post, message, reads, point, choose, shows, stores, capture }: Room) {
  await post('Before', 'Lunch?', 'After');
  await reads('Before', 'Lunch?', 'After');
  const toolbar = message('Lunch?').getByRole('toolbar');
  if (screen === 'phone') {
    const { x, y, width, height } = (await message('Lunch?').boundingBox())!;
    for (const left of [0.3, 0.5, 0.65, 0.8, 0.92]) {
      for (const state of ['visible', 'hidden'] as const) {
        await page.touchscreen.tap(x + width * left, y + height * 0.45);
        await toolbar.waitFor({ state });
        await shows('.reaction, .chip');
      }
    }
  }
  await root.ok(`INSERT INTO team.reactions (room, message, emoji, sender)
    SELECT room, id, '🎉', 'ben' FROM team.messages WHERE body = 'Lunch?'`);
  await choose('Lunch?', '🎉');
  await stores('SELECT emoji, count(*)::int FROM team.reactions GROUP BY emoji', ['🎉', 2]);
  await point('Lunch?');
  await message('Lunch?').getByText('🎉 Ada, Ben').waitFor();
  assert.equal(await page.getByRole('toolbar').count(), 1);
  await capture('toolbar');
}

async function checkUnread(room: Room) {
  const { page, post, leave, open, message, button, shows, sees, press, stores, seen, root, capture } = room;
  const total = async () => [Number(await root.value('SELECT max(number) FROM team.messages'))];
  // 700 are too many to load at once. The 400 reach a list that is still subscribed, and lags behind the inbox.
  for (const count of room.screen === 'phone' ? [700, 300, 400] : [300]) {
    await shows('.unread');
    await leave();
    const before = await total();
    await stores(seen, before);
    if (count === 700) await page.reload(); // A list that has loaded older messages would keep all new ones.
    await post(...notes(`Of ${count}:`, count));
    await shows('.unread', '99+');
    await open('Lisbon');
    await shows('.new + article p', `Of ${count}: 1`);
    await sees(page.locator('.new'));
    await sees(message(`Of ${count}: 1`));
    await capture(`unread-${count}`);
    await shows('.unread, .context b', '99+', '99+ new');
    await stores(seen, before);
    assert.equal(await message(`Of ${count}: ${count}`).count(), count === 700 ? 0 : 1);
    await press(button('Back to the newest'));
    await sees(message(`Of ${count}: ${count}`));
    await shows('.unread, .context');
    await stores(seen, await total());
  }

  await page.locator('.thread').evaluate((thread) => thread.scrollBy(0, -300));
  await button('Back to the newest').waitFor();
  await post('Meanwhile');
  await shows('.context b', '1 new');
  await capture('scrolled');
  await press(button('Go to the first unread'));
  await sees(message('Meanwhile'));
  await shows('.unread, .context');
}

/** Messages that have not been on the screen stay unread, however they have reached the list. */
async function checkUnseen(room: Room) {
  const { page, site, root, post, leave, message, button, shows, sees, press, stores, seen } = room;
  const total = async () => [Number(await root.value('SELECT max(number) FROM team.messages'))];
  let before: number[] | undefined;
  async function readFrom(user: Pick<Room, 'page' | 'button' | 'shows'>, first: string, count: string) {
    await user.shows('.new + article p', first);
    await sees(user.page.locator('.new'));
    await user.shows('.mention, .unread, .context b', '@', count, `${count} new`);
    await (before ? stores(seen, before) : stores(seen));
    await press(user.button('Back to the newest'));
    await user.shows('.mention, .unread, .context');
    await user.page.evaluate("document.dispatchEvent(new Event('visibilitychange'))"); // sends the mark
    await stores(seen, (before = await total()));
  }
  await post('@Ada first', ...notes('Watching', 40));
  await readFrom(room, '@Ada first', '41');

  await page.locator('.thread').evaluate((thread) => thread.scrollBy(0, -300));
  await button('Back to the newest').waitFor();
  await post('@Ada scrolled', ...notes('Scrolled', 59));
  await press(button('Go to the first unread'));
  await readFrom(room, '@Ada scrolled', '60');

  // A notification's link leads to an early message, which takes a request, or to the newest one.
  for (const position of [5, 300]) {
    const text = `Link to ${position}: ${position}`;
    await leave();
    await post(`@Ada ${position}`, ...notes(`Link to ${position}:`, 300));
    await shows('.unread', '99+');
    const link = "SELECT '#room=' || max(room) || '&message=' || max(id) FROM team.messages WHERE body = $1";
    await page.goto(site + (await root.value(link, [text])));
    await shows('article[aria-current=true] p', text);
    await sees(message(text));
    if (position === 300) await press(button('Go to the first unread'));
    await readFrom(room, `@Ada ${position}`, '99+');
  }

  const device = await room.switchDevice();
  await device.reads('Link to 300: 300');
  await device.network.setOnline(false);
  await post('@Ada urgent', ...notes('Missed', 120));
  await device.network.setOnline(true);
  await readFrom(device, '@Ada urgent', '99+');
  assert.deepEqual(device.errors, []);
}

/** The inbox has a message that the room's list has not received, because the device has held it back. */
async function checkBehind({ post, switchDevice }: Room) {
  const { page, network, reads, shows, open } = await switchDevice();
  await post('Received');
  await reads('Received');
  await shows('.unread');
  await page.addInitScript(`const { send } = WebSocket.prototype;
    WebSocket.prototype.send = function (data) {
      if (!sessionStorage.hold || !data.includes('number FROM team.messages')) send.call(this, data);
    }`);
  await eventually(async () => assert.match(await page.evaluate<string>(READ_CACHE), /"body":"Received"/));
  await page.evaluate("sessionStorage.hold = 'yes'; location.hash = ''");
  await page.reload();
  await post('Held');
  await shows('.unread', '1');
  await network.setOnline(false);
  await open('Lisbon');
  await shows('[role=log] p', 'Received', 'Newer messages are not on this device yet.');
  await shows('.unread', '1');
  await page.evaluate('sessionStorage.clear()');
  await network.setOnline(true);
  await shows('[role=log] p', 'Received', 'Held');
  await shows('.unread');
}

async function checkEdits(room: Room) {
  const { page, root, post, send, reads, choose, field, button, press, shows, leave, open } = room;
  await send('At 9');
  await reads('At 9');
  await choose('At 9', 'Edit');
  await field('Edited message').fill('At 11');
  await leave();
  await open('Lisbon');
  assert.equal(await field('Edited message').inputValue(), 'At 11');
  await root.ok("DELETE FROM team.messages WHERE body = 'At 9'");
  await shows('nav .list small:text("At 9")');
  await press(button('Save'));
  await shows('.refused :is(p, blockquote)', 'This message has been deleted, or can no longer be edited.', 'At 11');
  await press(button('Discard'));

  // The list shows that a quoted message has been deleted, also in a reply that is not on the screen.
  await post('Gone');
  await root.ok(`INSERT INTO team.messages (room, sender, body, reply_to)
    SELECT room, 'ben', 'Reply', id FROM team.messages WHERE body = 'Gone'`);
  await shows('article blockquote', 'Gone');
  await root.ok(`INSERT INTO team.messages (room, sender, body) SELECT r.id, p.id, 'Filler'
    FROM team.rooms r, team.people p, generate_series(1, 40) WHERE p.name = 'Ada'`);
  await reads('Filler');
  await root.ok("DELETE FROM team.messages WHERE body = 'Gone'");
  await shows('article blockquote', 'Deleted message');
  await root.ok('DELETE FROM team.messages WHERE TRUE');

  // A draft's reply follows its message, also if that is not among the newest ones.
  await post('Regretted');
  await choose('Regretted', 'Reply');
  await shows('.chip', 'Reply to Ben: Regretted');
  assert.doesNotMatch(await page.evaluate('JSON.stringify(localStorage)'), /Regretted|At 11/);
  await root.ok(`INSERT INTO team.messages (room, sender, body) SELECT r.id, p.id, 'Own'
    FROM team.rooms r, team.people p, generate_series(1, 60) WHERE p.name = 'Ada'`);
  await page.reload();
  await reads('Own');
  await shows('.chip', 'Reply to Ben: Regretted');
  await root.ok("DELETE FROM team.messages WHERE body = 'Regretted'");
  await shows('.chip', 'Reply to a deleted message');
  await field('Message').press('Escape');
  await shows('.chip');
  for (const panel of ['Search', 'Members']) {
    await press(button(panel));
    await shows('aside h2', panel);
    await page.keyboard.press('Escape');
    await shows('aside');
  }

  for (const name of ['a.txt', 'b.txt']) {
    await field('Attach a file').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.from('1') });
  }
  await shows('[role=alert], .chip', 'A message can have one file, so only b.txt is attached.', 'b.txt');
}

async function checkQuotes({ page, root, post, message, button, reads, shows, sees, press, capture }: Room) {
  await post('Far', ...notes('Early', 400), 'Near', ...notes('Late', 40));
  for (const text of ['Near', 'Far']) {
    await root.ok(`INSERT INTO team.messages (room, sender, body, reply_to)
      SELECT room, 'backend', 'About ${text}', id FROM team.messages WHERE body = '${text}'`);
  }
  await reads('About Near', 'About Far');
  await press(button('Back to the newest'));
  await shows('.unread');
  await page.reload();
  await shows('.quote > *', 'Ben', 'Near', 'Ben', 'Far');
  await capture('quotes');
  for (const text of ['Near', 'Near', 'Far']) {
    assert.equal(await message('Far').count(), 0);
    await press(message(`About ${text}`).locator('.quote'));
    await shows('article[aria-current=true] p', text);
    await sees(message(text));
    await press(button('Back to the newest'));
    await sees(message('About Far'));
  }
}

async function checkOffline(room: Room) {
  const { page, post, send, reads, choose, shows, stores, press, button, message, enter, capture } = room;
  const reactions = "SELECT emoji FROM team.reactions r JOIN team.messages m ON m.id = r.message WHERE body = 'Vote'";
  await post('Vote');
  await reads('Vote');
  await choose('Vote', '👀');
  await stores(reactions, ['👀']);

  await page.route(SQL, (route) => route.abort());
  await choose('Vote', '👍');
  await press(button('👀 1'));
  await shows('article:last-of-type .reaction', '👍 1');
  await choose('Vote', 'Reply');
  await send('Kept');
  await send('Regretted');
  await shows('[aria-busy=true] :is(.quote, p)', 'BenVote', 'Kept', 'Regretted');
  await press(message('Regretted').getByText('Cancel sending'));
  await shows('[aria-busy=true] p, .refused', 'Kept');
  await capture('offline');
  await page.reload();
  await message('Vote').getByRole('button', { name: '👍 1' }).waitFor();
  assert.equal(await button('👀 1').count(), 0);
  await press(button('Search'));
  await enter('Search this room', 'vote');
  await shows('[role=alert]', 'There is no connection to the server. Try again later.');
  await press(button('Close'));
  await stores(reactions, ['👀']);

  await page.unroute(SQL);
  await send('Online');
  await reads('Vote', 'Kept', 'Online');
  await stores(reactions, ['👍']);
  await stores("SELECT body FROM team.messages WHERE body IN ('Kept', 'Regretted')", ['Kept']);
}

async function checkDraft(room: Room) {
  const { page, dir, post, reads, choose, field, button, press, shows, stores, leave, open, capture } = room;
  const huge = join(dir, 'film.mp4');
  writeFileSync(huge, '');
  truncateSync(huge, (100 << 20) + 1);
  await field('Attach a file').setInputFiles(huge);
  await shows('[role=alert], .chip', 'The file film.mp4 is larger than 100 MB.');

  await post('A view?');
  await reads('A view?');
  await choose('A view?', 'Reply');
  await field('Message').fill('A panorama');
  const size = await field('Message').evaluate(async (input) => {
    const canvas = new OffscreenCanvas(2000, 200);
    const pen = Object.assign(canvas.getContext('2d')!, { strokeStyle: 'teal', lineWidth: 60 });
    pen.strokeRect(0, 0, 2000, 200);
    const clipboardData = new DataTransfer();
    clipboardData.items.add(new File([await canvas.convertToBlob()], 'vista é.png', { type: 'image/png' }));
    input.dispatchEvent(new ClipboardEvent('paste', { clipboardData, bubbles: true }));
    return clipboardData.files[0].size;
  });
  const hasDraft = async () => {
    await shows('[role=alert], .chip', 'Reply to Ben: A view?', 'vista é.png');
    assert.equal(await field('Message').inputValue(), 'A panorama');
  };
  const countFiles = () =>
    page.evaluate(async () => {
      const names = (await caches.keys()).filter((name) => name.startsWith('drafts'));
      return (await Promise.all(names.map(async (name) => (await caches.open(name)).keys()))).flat().length;
    });
  await hasDraft();
  await eventually(async () => assert.equal(await countFiles(), 1));
  await leave();
  await open('Lisbon');
  await hasDraft();
  await page.reload();
  await hasDraft();
  await capture('draft');
  await press(button('Send'));
  await stores(
    `SELECT q.body, m.attachment ->> 'name', m.attachment ->> 'mime', (m.attachment ->> 'size')::int
      FROM team.messages m JOIN team.messages q ON q.id = m.reply_to WHERE m.body = 'A panorama'`,
    ['A view?', 'vista é.png', 'image/png', size],
  );
  await page.waitForFunction(() => document.querySelector('img')?.naturalWidth === 2000);
  const fit = await page
    .locator('img')
    .evaluate((img) => [getComputedStyle(img).objectFit, img.clientWidth <= img.parentElement!.clientWidth]);
  assert.deepEqual(fit, ['scale-down', true]);
  await capture('picture');
  await page.reload();
  await reads('A panorama');
  await shows('.chip');

  // The draft of another account with the same name is deleted.
  await page.evaluate(() => {
    const key = Object.keys(localStorage).find((one) => one.endsWith(' account'))!;
    localStorage[key] = 'an erased account';
    localStorage[key.replace('inbox', 'draft').replace('account', '0')] = 'Inherited';
  });
  await page.reload();
  await reads('A panorama');
  assert.doesNotMatch(await page.evaluate('JSON.stringify(localStorage)'), /Inherited/);

  // A logout deletes all parts of a draft.
  await choose('A view?', 'Reply');
  await field('Attach a file').setInputFiles({ name: 'secret.txt', mimeType: 'text/plain', buffer: Buffer.from('1') });
  await eventually(async () => assert.equal(await countFiles(), 1));
  await leave();
  await press(button('Log out'));
  await button('Log in').waitFor();
  await eventually(async () => assert.equal(await countFiles(), 0));
  assert.doesNotMatch(await page.evaluate('JSON.stringify(localStorage)'), /secret|A view/);
}

/** A list that stays open follows a filter whose bound moves, and shows the reactions and quotations of its rows. */
async function checkBusy({ page, root, send, reads, shows, stores, message, capture }: Room) {
  await send('Quoted');
  await reads('Quoted');
  const filters = "SELECT query FROM system.live WHERE query LIKE '%team.messages%id >= coalesce%'";
  const bounds = new Set<unknown>();
  // Each round waits for the list, so that the server reports it as a change of its own.
  for (let round = 0; bounds.size < 2; round++) {
    assert.ok(round < 40, 'the bound has not moved');
    const texts = notes(`Round ${round}:`, round < 5 ? 1 : 20);
    await root.ok(
      `INSERT INTO team.messages (room, sender, body)
        SELECT room, user_id, unnest($1::text[]) FROM team.members WHERE name = 'Ada'`,
      [texts],
    );
    await reads(texts.at(-1)!);
    for (const [query] of await root.rows(filters)) bounds.add(query);
  }

  assert.equal(await page.locator('article').count(), 50);
  await shows('.unread');

  // The oldest message's reactions follow more than a page of others.
  await page.goto('about:blank');
  await root.all(`INSERT INTO team.messages (room, sender, body, reply_to)
      SELECT room, 'ben', 'Reply', id FROM team.messages WHERE body = 'Quoted';
    INSERT INTO team.reactions SELECT room, id, '🎉', 'user' || i
      FROM (SELECT room, id FROM team.messages ORDER BY id DESC LIMIT 50) m, generate_series(1, 5) i`);
  await page.goBack();
  await eventually(async () => {
    await page.locator('.thread').evaluate((thread) => thread.scrollTo({ top: 0 }));
    assert.deepEqual(await page.locator('.quote > *').allTextContents(), ['Ada', 'Quoted']);
  });
  await shows('.reaction', ...Array(50).fill('🎉 5'));
  await capture('busy');
  await root.ok("UPDATE team.messages SET body = 'Edited' WHERE body = 'Quoted'");
  await shows('.quote blockquote', 'Edited');
  await root.ok("DELETE FROM team.messages WHERE body = 'Edited'");
  await message('Reply').getByText('Deleted message').waitFor();
  await stores('SELECT count(*)::int FROM team.reactions', [250]);
}

async function checkTyping({ page, root, field, send, reads, press, button, shows }: Room) {
  const join = (from: number, to: number) =>
    root.all(`INSERT INTO team.people SELECT 'u' || i, 'User ' || i FROM generate_series(${from}, ${to}) i;
      INSERT INTO team.members (room, user_id)
        SELECT id, 'u' || i FROM team.rooms, generate_series(${from}, ${to}) i`);
  let requests = 0;
  page.on('request', (request) => request.postData()?.includes('typing') && requests++);
  for (const [from, members, expected] of [
    [3, 100, 1],
    [101, 101, 0],
  ]) {
    await join(from, members);
    await page.reload(); // resets the interval between indicators
    await field('Message').waitFor();
    await press(button('Members'));
    await page.locator('aside').getByText(`User ${members}`).waitFor();
    await press(button('Close'));
    await shows('aside');
    requests = 0;
    await send(`To ${members}`);
    await reads(`To ${members}`);
    await eventually(() => assert.equal(requests, expected));
  }
}

async function checkKeyboard({ page, post, reads, field, button, shows, stores }: Room) {
  const links = notes('https://example.org/', 50).map((text) => text.replace(' ', ''));
  await post(...links, 'First', 'Second');
  await reads('First', 'Second');
  await button('Back to the newest').click();
  await shows('.unread');
  await page.reload();
  await reads('First', 'Second');
  const hasFocus = () => field('Message').evaluate((input) => input === document.activeElement);
  assert.ok(await hasFocus());

  // Only one message is a stop, with the five buttons of its toolbar.
  await button('Members').focus();
  for (let presses = 0; !(await hasFocus()); presses++) {
    assert.ok(presses < 8);
    await page.keyboard.press('Tab');
  }
  for (const key of ['Shift+Tab', 'Shift+Tab', 'ArrowUp', 'Tab', 'Enter']) await page.keyboard.press(key);
  await stores("SELECT emoji FROM team.reactions r JOIN team.messages m ON m.id = r.message WHERE body = 'First'", [
    '👍',
  ]);
}

async function run(t: TestContext, screen: Screen, ...checks: ((room: Room) => Promise<void>)[]) {
  const room = await start(t, screen);
  for (const check of checks) await check(room);
  assert.deepEqual(room.errors, []);
  await room.stores('SELECT sql FROM system.unlisted_statements');
}

const long = { list: 'test-long' } as const;
test('a phone: the toolbar, offline changes and drafts', (t) =>
  run(t, 'phone', checkToolbar, checkOffline, checkDraft));
test('a desktop: ordinary text, the keyboard and unread messages', (t) =>
  run(t, 'desktop', checkText, checkKeyboard, checkUnread));
test('a desktop: messages that were never on the screen', (t) => run(t, 'desktop', checkUnseen));
test('a desktop: typing indicators end above 100 members', (t) => run(t, 'desktop', checkTyping));
test('a desktop: a busy room', long, (t) => run(t, 'desktop', checkBusy));
test('a phone: a busy room', long, (t) => run(t, 'phone', checkBusy));
test('a desktop: a list that is behind the inbox', long, (t) => run(t, 'desktop', checkBehind));
test('a desktop: edits and replies to deleted messages', long, (t) => run(t, 'desktop', checkEdits));
test('a phone: messages that were never on the screen', long, (t) => run(t, 'phone', checkUnseen));
test('a phone: ordinary text, unread messages and quotations', long, (t) =>
  run(t, 'phone', checkText, checkUnread, checkQuotes),
);
test('a desktop: the toolbar, quotations, offline changes and drafts', long, (t) =>
  run(t, 'desktop', checkToolbar, checkQuotes, checkOffline, checkDraft),
);
