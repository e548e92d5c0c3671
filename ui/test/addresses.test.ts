// Tests that email addresses are shown in place of generated user IDs, and that the Structure page lists foreign keys.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from '../../tests/it/lib/test.js';
import { logIn, open, PASSWORD, startServer } from './lib/ui.js';

const ID = '0192f3a4-5b6c-7d8e-9f01-23456789abcd';
const EMAIL = 'ann@example.org';

const server = await startServer();
await server.root().all(`CREATE NAMESPACE app; CREATE USER '${ID}' WITH PASSWORD '${PASSWORD}' EMAIL '${EMAIL}';
  CREATE USER TABLE app.lists (id INT PRIMARY KEY, title TEXT);
  CREATE USER TABLE app.items (id INT PRIMARY KEY, list INT REFERENCES app.lists ON DELETE CASCADE);
  EXECUTE AS USER '${ID}' (INSERT INTO app.lists VALUES (1, 'Groceries'))`);

test('an administrator sees and enters email addresses, and can drop a foreign key', async () => {
  const { page, check } = await logIn(server, 'data/app.lists');
  await page.getByRole('link', { name: EMAIL }).waitFor();
  await page.getByRole('button', { name: 'As user…' }).click();
  await page.getByRole('dialog').getByLabel('User', { exact: true }).fill('Ann@example.org');
  await page.getByRole('button', { name: 'Show rows' }).click();
  await page.getByText(`Rows of ${EMAIL}`).waitFor();
  await page.getByText('Groceries').waitFor();

  for (const address of ['audit', 'data/app.lists?everybody']) {
    await page.goto(`${server.url}/ui/#/${address}`);
    await page.getByText(EMAIL, { exact: true }).first().waitFor();
  }
  await page.goto(`${server.url}/ui/#/users/${EMAIL}`);
  await page.getByRole('complementary', { name: EMAIL }).getByText(ID, { exact: true }).waitFor();

  await page.goto(`${server.url}/ui/#/data/app.lists/structure`);
  const keys = page.getByRole('table', { name: 'Foreign keys' });
  assert.match(await keys.innerText(), /items_list_fkey[^]*FOREIGN KEY \(list\) REFERENCES app\.lists\(id\)/);
  await keys.getByRole('link', { name: 'app.items' }).click();
  await page.getByRole('button', { name: 'Drop items_list_fkey' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Drop foreign key' }).click();
  await page.getByText('No foreign keys from or to this table').waitFor();
  check();
});

test('a user logs in with an email address, which is then shown as the user name', { list: 'qualify' }, async () => {
  const { page } = await open(server);
  await page.getByLabel('Username').fill(EMAIL);
  await page.getByLabel('Password').fill(PASSWORD);
  await page.getByRole('button', { name: 'Log in' }).click();
  await page.getByText(EMAIL, { exact: true }).waitFor();
});
