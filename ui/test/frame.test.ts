// Tests the features of every page: the command palette (Ctrl+K), refreshing, and the age shown when Live is off.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import type { Locator, Page } from 'playwright-core';
import { test } from '../../tests/it/lib/test.js';
import { assertAccessible, logIn, startServer } from './lib/ui.js';

const server = await startServer();
await server.root().all('CREATE NAMESPACE f; CREATE TABLE f.rooms (id INT PRIMARY KEY, name TEXT)');
await server.createUser('berta');

async function find(page: Page, typed: string, name: RegExp): Promise<void> {
  await page.keyboard.press('Control+k');
  await page.keyboard.type(typed);
  await page.getByRole('option', { name, selected: true }).waitFor();
  await page.keyboard.press('Enter');
}

test('Ctrl+K opens tables, users and saved queries, and prepares statements', async () => {
  const { page, check } = await logIn(server, 'sql');
  const editor = page.getByRole('textbox', { name: 'SQL' });
  await editor.click();
  await page.keyboard.insertText('SELECT count(*) FROM f.rooms');
  await page.keyboard.press('Control+s');
  await page.getByLabel('Name').fill('how many rooms');
  await page.keyboard.press('Enter');
  await page.getByRole('tab', { name: 'how many rooms' }).waitFor();
  await page.getByRole('link', { name: 'Settings' }).click();

  await find(page, 'f.rooms', /^f\.rooms/);
  await page.getByText('No rows yet').waitFor();
  await find(page, 'berta', /^berta/);
  await page.getByRole('complementary', { name: 'berta' }).waitFor();
  await find(page, 'many rooms', /saved query/);
  await editor.getByText('SELECT count(*) FROM f.rooms').waitFor();
  await find(page, 'flush rooms', /^flush f\.rooms/);
  await editor.getByText('STORAGE FLUSH TABLE f.rooms').waitFor();
  await find(page, 'new user', /^New user/);
  await page.getByRole('dialog', { name: 'Create user' }).waitFor();
  check();
});

test('the sidebar counts subscriptions, and Ctrl+K finds jobs and lists recent choices first', {
  list: 'qualify',
}, async () => {
  const { page, check } = await logIn(server, 'data/f.rooms');
  // The count is at least 1, because the Data page has a subscription of its own.
  await page
    .getByRole('link', { name: 'Live queries' })
    .getByText(/^[1-9]/)
    .waitFor();
  await server.root().all(`CREATE TABLE f.attic (id INT PRIMARY KEY); INSERT INTO f.attic VALUES (1);
    STORAGE FLUSH TABLE f.attic`);
  await find(page, 'flush attic job', /^Flush f\.attic.*job/);
  await page.getByRole('complementary', { name: 'Flush f.attic' }).waitFor();
  await page.keyboard.press('Control+k');
  await page.getByRole('option', { name: /^Flush f\.attic/, selected: true }).waitFor();
  await page.getByRole('option').nth(1).getByText('Overview').waitFor();
  check();
});

test('with Live off, a page shows its age and is refreshed with a shortcut', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'data/f.rooms');
  await page.getByText('No rows yet').waitFor();
  await page.keyboard.press('.');
  await page.getByText(/^updated /).waitFor();
  await assertAccessible(page, 'not live');
  await server.root().ok("INSERT INTO f.rooms VALUES (1, 'kitchen')");
  await page.keyboard.press('r');
  await page.getByRole('gridcell', { name: 'kitchen' }).waitFor();
  check();
});

test('the console works without the APIs that require HTTPS, and with a malformed URL', {
  list: 'qualify',
}, async () => {
  const { page, check } = await logIn(server, 'sql');
  await page.addInitScript({
    content: `delete Crypto.prototype.randomUUID;
    Object.defineProperty(Navigator.prototype, 'clipboard', { value: undefined });`,
  });
  await page.evaluate(() => localStorage.removeItem('kalamdb.sql.tabs'));
  await page.reload();
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.insertText("SELECT 'to be copied'");
  await page.keyboard.press('Control+Enter');
  await page.getByRole('gridcell', { name: 'to be copied' }).click();
  await page.keyboard.press(' ');
  await page.getByRole('button', { name: 'Copy' }).click();
  await page.keyboard.press('Escape');
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.press('Control+a');
  await page.keyboard.press('Control+v');
  await page.getByRole('textbox', { name: 'SQL' }).getByText('to be copied', { exact: true }).waitFor();

  await page.goto(`${server.url}/ui/#/data/100%`);
  await page.reload();
  await page.getByText('Table 100% not found').waitFor();
  check();
});

test('on a wide screen, the detail panel covers neither the list nor the page header', {
  list: 'qualify',
}, async () => {
  const { page, check } = await logIn(server, 'users/berta', { viewport: { width: 1200, height: 800 } });
  const detail = page.getByRole('complementary', { name: 'berta' });
  const boxOf = async (found: Locator) => (await found.boundingBox())!;
  const list = await boxOf(page.getByRole('table', { name: 'Users' }));
  assert.ok(list.x + list.width <= (await boxOf(detail)).x, 'the list is covered');
  await page.getByRole('switch', { name: 'Live' }).click();
  await page.getByRole('button', { name: 'Go to…' }).click();
  await page.keyboard.press('Escape');
  await page.getByRole('table', { name: 'Users' }).getByRole('link', { name: 'alice' }).click();
  await page.getByRole('complementary', { name: 'alice' }).waitFor();

  await page.setViewportSize({ width: 900, height: 800 });
  assert.equal((await boxOf(page.getByRole('complementary', { name: 'alice' }))).y, 0, 'not at full height');
  check();
});
