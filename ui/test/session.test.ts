// Tests the login session across a reload, in several tabs, and when it ends while the user is working.
import assert from 'node:assert/strict';
import { test } from '../../tests/it/lib/test.js';
import { assertAccessible, logIn, open, startServer } from './lib/ui.js';

const server = await startServer();

test('an account that was created with `kalam` can log in before an administrator exists', async () => {
  await server.root().ok("CREATE USER 'erin' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'");
  const { page, check } = await open(server);
  await page.getByText(/No administrator has a password yet. Run "kalam ui"/).waitFor();
  assert.equal(await page.getByLabel('Root password').count(), 0);
  await page.getByLabel('Username').fill('erin');
  await page.getByLabel('Password').fill('Long-Enough-7!');
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('button', { name: 'More' }).waitFor();
  check();
});

test('the session survives a reload and is shared by tabs, and logout ends it in all tabs', async () => {
  const { page, check } = await logIn(server, 'settings');
  await page.reload();
  await page.getByText('server.port', { exact: true }).waitFor();
  const other = await page.context().newPage();
  await other.goto(`${server.url}/ui/#/settings`);
  await other.getByText('server.port', { exact: true }).waitFor();
  await other.getByRole('button', { name: 'More' }).click();
  await other.getByRole('menuitem', { name: 'Log out' }).click();
  await page.getByRole('button', { name: 'Log in' }).waitFor();
  await other.getByRole('button', { name: 'Log in' }).waitFor();
  check();
});

test("a wrong password shows the server's error message", { list: 'qualify' }, async () => {
  await server.createUser('carol', 'dba');
  const { page, check } = await open(server, { expected: /status of 401/ });
  await page.getByLabel('Username').fill('carol');
  await page.getByLabel('Password').fill('guessed');
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('alert').getByText('Invalid credentials').waitFor();
  await assertAccessible(page, 'login');
  check();
});

test('when the session ends, the page prompts for a login and then completes the request', {
  list: 'test-long',
}, async () => {
  const { page, check } = await logIn(server, 'sql', { user: 'dave', expected: /status of 401/ });
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.insertText("SELECT 'still ' || 'here'");
  await server.root().ok("ALTER USER 'dave' SET PASSWORD 'Another-One-8!'");
  await page.keyboard.press('Control+Enter');
  const dialog = page.getByRole('dialog', { name: 'Session expired' });
  await dialog.getByLabel('Password').fill('Another-One-8!');
  await dialog.getByRole('button', { name: 'Log in' }).click();
  await page.getByRole('gridcell', { name: 'still here' }).waitFor();
  check();
});

test('the login code of `kalam ui` works once, and is removed from the URL and the history', async () => {
  const reply = await server.root().post('/v1/api/auth/code', '{}');
  const { code } = (await reply.json()) as { code: string };
  const { page, check } = await open(server, { expected: /status of 401/ });
  await page.goto(`${server.url}/ui/#code=${code}`); // the page is already loaded, so only the fragment changes
  await page.getByRole('button', { name: 'More' }).click();
  await page.getByRole('menuitem', { name: 'Log out' }).waitFor();
  assert.equal(page.url(), `${server.url}/ui/#/`);
  await page.goBack();
  assert.doesNotMatch(page.url(), /code/);

  const { page: other } = await open(server, { expected: /status of 401/, address: 'sql' });
  await other.goto(`${server.url}/ui/#code=${code}`);
  await other.getByText('a code is valid once').waitFor();
  check();
});
