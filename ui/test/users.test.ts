// Tests the Users page: creating, changing, dropping and restoring accounts, downloading exports, and ending sessions.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from '../../tests/it/lib/test.js';
import { assertAccessible, logIn, startServer } from './lib/ui.js';
import { authOk } from '../../tests/it/lib/signup.js';

const server = await startServer({ config: { 'auth.allow_anonymous': true } });

test('an account is created, changed, dropped, restored and erased', async () => {
  const { page, check } = await logIn(server, 'users');
  const dialog = page.getByRole('dialog');
  const act = async (name: string) => {
    await dialog.getByRole('button', { name, exact: true }).click();
    await dialog.waitFor({ state: 'detached' });
  };
  await page.getByRole('button', { name: 'New user' }).click();
  await dialog.getByLabel('Name').fill("o'dora");
  const password = await dialog.getByLabel('Password').inputValue();
  await act('Create user');
  const panel = page.getByRole('complementary', { name: "o'dora" });
  await panel.waitFor();
  const dora = await server.login("o'dora", password);

  await panel.getByRole('button', { name: 'Change role' }).click();
  await dialog.getByLabel('Role').selectOption('service');
  await act('Change role');
  await page.getByRole('row', { name: /o'dora service/ }).waitFor();

  await dora.sql('EXPORT USER DATA').catch(() => undefined);
  await assertAccessible(page, 'detail');
  await panel.getByRole('button', { name: 'Suspend' }).click();
  await act('Suspend');
  await page.getByRole('row', { name: /o'dora service suspended/ }).waitFor();
  await panel.getByRole('button', { name: 'Allow login' }).click();
  await act('Allow login');
  await panel.getByRole('button', { name: 'Drop user' }).click();
  await dialog.getByText('The account can be restored for 30 days').waitFor();
  await act('Drop user');
  await panel.getByRole('button', { name: 'Restore' }).click();
  await act('Restore');
  await server.login("o'dora", password);

  await server.root().all(`CREATE TABLE topics (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author');
    CREATE TABLE replies (topic INT REFERENCES topics);
    INSERT INTO topics SELECT i, 'o''dora' FROM generate_series(1, 1201) i; INSERT INTO replies VALUES (1)`);
  await panel.getByRole('button', { name: 'Erase now' }).click();
  await dialog.getByRole('row', { name: 'default.topics 1,200 0 1' }).waitFor();
  await dialog.getByText('replies_topic_fkey').waitFor();
  assert.ok(await dialog.getByRole('button', { name: 'Erase now' }).isDisabled());
  await dialog.getByLabel("Type o'dora to confirm").fill("o'dora");
  await act('Erase now');
  await page.getByRole('link', { name: "o'dora" }).waitFor({ state: 'detached' });
  check();
});

test('a user data export can be downloaded', { list: 'test-long' }, async () => {
  const erin = await server.createUser('erin');
  await erin.ok('EXPORT USER DATA');
  const { page, check } = await logIn(server, 'users/erin');
  const download = page.waitForEvent('download');
  await page.getByRole('link', { name: 'Download' }).click();
  assert.equal(
    readFileSync(await (await download).path())
      .subarray(0, 2)
      .toString(),
    'PK',
  );
  check();
});

test('an administrator ends the session of another user', { list: 'qualify' }, async () => {
  const gina = await server.createUser('gina');
  const { page, check } = await logIn(server, 'users/gina');
  const sessions = page.getByRole('table', { name: 'Sessions' });
  await sessions
    .getByRole('row', { name: /node 127\.0\.0\.1/ })
    .getByRole('button', { name: 'End session' })
    .click();
  await page.getByRole('dialog').getByRole('button', { name: 'End session' }).click();
  await page.getByText('No active sessions').waitFor();
  assert.equal((await gina.post('/v1/api/sql', { sql: 'SELECT 1' })).status, 401);
  check();
});

test('the list has pages, and finds users on any of them', { list: 'test-long' }, async () => {
  await server.createUser('zed');
  await server.root().ok("ALTER USER 'zed' SET EMAIL 'Last_one@example.org'");
  for (let i = 0; i < 110; i++) {
    await authOk(server, 'anonymous', {});
  }
  const { page, check } = await logIn(server, 'users/zed');
  await page.getByRole('complementary', { name: 'zed' }).waitFor();
  const zed = page.getByRole('table', { name: 'Users' }).getByRole('link', { name: 'zed' });
  await page.getByRole('button', { name: 'Next' }).click();
  await zed.waitFor();
  await page.getByRole('button', { name: 'Previous' }).click();
  await zed.waitFor({ state: 'detached' });
  for (const [typed, state] of [
    ['ze', 'visible'],
    ['z_', 'detached'],
    ['last_', 'visible'],
  ] as const) {
    await page.getByLabel('Start of name or email').fill(typed);
    await zed.waitFor({ state });
  }
  check();
});
