// Tests changing the current user's password in the console, which must stay logged in.
import { test } from 'node:test';
import { logIn, open, PASSWORD, startServer } from './lib/ui.js';

const server = await startServer();

test('a user changes the password, and the old password no longer works', async () => {
  // Changing the password revokes the client's token, so one request fails with 401 before the client gets a new token.
  const { page, check } = await logIn(server, 'jobs', { expected: /401/ });
  const dialog = page.getByRole('dialog', { name: 'Change password' });
  await page.getByRole('button', { name: 'More' }).click();
  await page.getByRole('menuitem', { name: 'Change password' }).click();
  await dialog.getByLabel('Current password').fill(PASSWORD);
  await dialog.getByLabel('New password').fill(`${PASSWORD}8`);
  await dialog.getByRole('button', { name: 'Change password' }).click();
  await dialog.waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'Audit log' }).click();
  await page.getByRole('table', { name: 'Audit log' }).getByText('create user').waitFor();
  check();

  const other = await open(server, { expected: /401/ });
  await other.page.getByLabel('Username').fill('alice');
  await other.page.getByLabel('Password').fill(PASSWORD);
  await other.page.getByRole('button', { name: 'Log in' }).click();
  await other.page.getByRole('alert').filter({ hasText: /\w/ }).waitFor();
  await other.page.getByLabel('Password').fill(`${PASSWORD}8`);
  await other.page.getByRole('button', { name: 'Log in' }).click();
  await other.page.getByRole('navigation', { name: 'Pages' }).waitFor();
  other.check();
});
