// Tests the login session across a reload, in several tabs, and when it ends while the user is working.
import assert from 'node:assert/strict';
import { test } from '../../tests/it/lib/test.js';
import { assertAccessible, logIn, open, PASSWORD, startServer, submit } from './lib/ui.js';

const server = await startServer();

/** A page sends requests until it has reloaded after a logout, so the server may reject its last requests. */
const AFTER_LOGOUT = /status of 401/;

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
  check();
  await other.getByRole('button', { name: 'More' }).click();
  await other.getByRole('menuitem', { name: 'Log out' }).click();
  await page.getByRole('button', { name: 'Log in' }).waitFor();
  await other.getByRole('button', { name: 'Log in' }).waitFor();
  check(AFTER_LOGOUT);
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

test('drafts, history and saved queries belong to one account, and a password is never stored', async () => {
  await server.createUser('gina', 'user', PASSWORD);
  const { page, check } = await logIn(server, 'sql', { user: 'frank' });
  const editor = page.getByRole('textbox', { name: 'SQL' });
  const storage = () => page.evaluate(() => JSON.stringify([{ ...localStorage }, { ...sessionStorage }]));
  async function switchTo(user: string, password = PASSWORD): Promise<string> {
    await page.getByRole('button', { name: 'More' }).click();
    await page.getByRole('menuitem', { name: 'Log out' }).click();
    await page.getByLabel('Username').fill(user);
    await page.getByLabel('Password').fill(password);
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByRole('button', { name: 'Saved queries and history' }).click();
    await page.getByRole('heading', { name: 'History' }).waitFor();
    return `${await page.locator('.cm-content').textContent()} ${await page.getByRole('dialog').textContent()}`;
  }
  await editor.click();
  await page.keyboard.insertText("SELECT 'private', $1");
  await page.getByLabel('$1').fill('Hidden-Param-1');
  await page.keyboard.press('Enter');
  await page.getByRole('gridcell', { name: 'private' }).waitFor();
  await submit(page, 'Save query', { Name: 'mine' });

  await page.getByRole('button', { name: 'New query' }).click();
  await editor.click();
  await page.keyboard.insertText("CREATE USER 'hal' WITH PASSWORD 'Hidden-Word-9!' ROLE 'user'");
  await page.keyboard.press('Control+Enter');
  await page.getByRole('status').filter({ hasText: 'hal' }).waitFor();
  await page.getByText('not kept after a reload').waitFor();
  await page.getByRole('button', { name: 'Save query' }).click();
  await page.keyboard.press('Enter');
  await page.getByText('so it cannot be saved').waitFor();
  await page.keyboard.press('Escape');
  assert.doesNotMatch(await storage(), /Hidden/);
  check();

  assert.doesNotMatch(await switchTo('gina'), /private|mine|hal/);
  assert.equal(await page.locator('[role=tab]').count(), 1);
  await page.keyboard.press('Escape');
  await submit(page, 'Save query', { Name: 'local' }); // only an administrator's queries are saved on the server
  assert.doesNotMatch(await switchTo('hal', 'Hidden-Word-9!'), /local/);
  await page.keyboard.press('Escape');
  await switchTo('frank');
  await page.getByRole('dialog').getByRole('button', { name: /^mine/ }).waitFor();
  await page
    .getByRole('dialog')
    .getByRole('button', { name: /^SELECT 'private'/ })
    .waitFor();
  check(AFTER_LOGOUT);
});

test('a failed logout shows a warning, and can be retried', { list: 'test-long' }, async () => {
  const { page, check } = await logIn(server, 'settings', { expected: /ERR_FAILED/ });
  const { value: token } = (await page.context().cookies()).find(({ name }) => name === 'kalamdb_auth')!;
  const status = async () =>
    (await fetch(`${server.url}/v1/api/auth/me`, { headers: { authorization: `Bearer ${token}` } })).status;
  await page.route('**/auth/logout', (route) => route.abort());
  await page.getByRole('button', { name: 'More' }).click();
  await page.getByRole('menuitem', { name: 'Log out' }).click();
  const warning = page.getByRole('dialog', { name: 'Logout failed' });
  await warning.waitFor();
  await assertAccessible(page, 'failed logout');
  assert.equal(await status(), 200);
  check();

  await page.unroute('**/auth/logout');
  await warning.getByRole('button', { name: 'Try again' }).click();
  await page.getByRole('button', { name: 'Log in' }).waitFor();
  assert.equal(await status(), 401);
  check(AFTER_LOGOUT);
});
