// Tests locks, scheduled jobs, quotas, privileges, migrations, encryption, documents, and the error of a rejected
// WebSocket.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { masterKey } from '../../tests/it/lib/encryption.js';
import { Wire } from '../../tests/it/lib/wire.js';
import { createProject } from '../../tests/it/lib/project.js';
import { eventually } from '../../tests/it/lib/random.js';
import { makeStorageDir } from '../../tests/it/lib/server.js';
import { assertAccessible, logIn, startServer, submit } from './lib/ui.js';

const server = await startServer({
  config: { 'encryption.master_key': masterKey('a'), 'execution.row_lock_idle_ms': 120_000 },
});
const root = server.root();

test('a job is scheduled, reported when it fails, corrected, paused and deleted', async () => {
  const { page, check } = await logIn(server, 'schedules');
  await page.getByText('No scheduled jobs').waitFor();
  await submit(page, 'New job', { Name: "ada's", Schedule: '1 seconds', Command: 'SELECT 1 / 0' });
  await page.getByRole('row', { name: /ada's.*failed/ }).waitFor();
  await page.getByRole('link', { name: 'Overview' }).last().click();
  await page.getByRole('link', { name: 'Open scheduled jobs' }).click();
  await page.getByRole('link', { name: "ada's" }).click();
  await page.getByText('Last error: division by zero').waitFor();
  await assertAccessible(page);

  const command = "-- fixed\nSELECT 'ok'";
  await submit(page, 'Edit', { Command: command });
  await submit(page, 'Pause');
  assert.deepEqual(await root.rows('SELECT schedule, command, active FROM cron.job'), [['1 seconds', command, false]]);
  await submit(page, 'Delete');
  await page.getByText('No scheduled jobs').waitFor();
  check();
});

test("quotas and privileges are changed, and a user's page shows the usage", async () => {
  await root.all(`CREATE NAMESPACE app; CREATE USER ada;
    CREATE USER TABLE app.notes (id INT PRIMARY KEY) WITH (USER_BYTES = '1537 kB')`);
  const { page, check } = await logIn(server, 'data/app.notes/structure');
  await submit(page, 'Set quotas', { 'Written rows': '2 per day' });
  await page.getByText('2 per day', { exact: true }).waitFor();
  assert.match(String(await root.rows('SHOW CREATE TABLE app.notes')), /USER_BYTES = '1537 kB'/); // shown as 1.5 MB

  await root.ok('REVOKE UPDATE, DELETE, TRUNCATE ON app.notes FROM authenticated');
  await page.getByRole('button', { name: 'Grant or revoke' }).click();
  await page.getByLabel('Privilege', { exact: true }).selectOption('UPDATE');
  await page.getByRole('textbox', { name: 'Columns' }).fill('id');
  await page.getByRole('button', { name: 'Change privileges' }).click();
  await page.getByText('SELECT, INSERT, UPDATE (id)', { exact: true }).waitFor();

  await root.ok("EXECUTE AS USER 'ada' (INSERT INTO app.notes VALUES (1), (2))");
  await page.goto(`${server.url}/ui/#/users/ada`);
  await page.getByRole('row', { name: 'app.notes 2 of 2 rows per day' }).waitFor();
  await submit(page, 'Set storage limit', { Limit: '200 MB' });
  const account = page.getByRole('row', { name: /^All data .* of 200 MB/ });
  await account.waitFor();
  await assertAccessible(page);
  await submit(page, 'Set storage limit', { Limit: 'none' });
  await account.waitFor({ state: 'detached' });
  check();
});

test('the console reports an incomplete migration and a missing keyring', async (t) => {
  const files = {
    'migrations/001_notes.sql': 'CREATE NAMESPACE notes',
    'migrations/002_backfill.sql': '-- kalam: no-transaction\nCREATE NAMESPACE drafts; SELECT 1 / 0;',
  };
  const project = createProject(t, files, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  assert.match(await project.run('kalam migrate', 1), /division by zero/);
  const { page, check } = await logIn(server, 'migrations');
  await page.getByRole('row', { name: /^001_notes.sql 1 root \d{4}-/ }).waitFor();
  await page.getByText('002_backfill.sql is incomplete').waitFor();
  await assertAccessible(page);

  await page.getByRole('link', { name: 'Storage' }).click();
  await page.getByRole('table', { name: 'Encryption' }).getByRole('cell', { name: 'on', exact: true }).waitFor();
  await page.getByText('Backups fail until').waitFor();
  await assertAccessible(page);
  const keyring = makeStorageDir();
  await root.ok(`ALTER ENCRYPTION SET KEYRING TO '${keyring}'`);
  await page.keyboard.press('r');
  await page.getByText(keyring).waitFor();
  check();
});

test('a live query shows an error while its WebSocket is rejected, and then starts', async () => {
  await root.ok('CREATE SHARED TABLE default.t (id INT PRIMARY KEY)');
  const { page, check } = await logIn(server, 'sql');
  let isRejected = true;
  await page.routeWebSocket(/v1\/ws/, (socket) => (isRejected ? socket.close() : socket.connectToServer()));
  await page.reload();
  await page.getByRole('textbox', { name: 'SQL' }).fill('SUBSCRIBE TO default.t');
  await page.keyboard.press('Control+Enter');
  await page.getByRole('alert').getByText('cannot open the WebSocket').waitFor();
  isRejected = false;
  await page.getByText('0 rows', { exact: true }).waitFor();
  check();
});

test('the holder of a lock is shown and killed, and the waiter is not listed as running', async () => {
  await root.all(
    'CREATE SHARED TABLE default.hits (id INT PRIMARY KEY, n INT); INSERT INTO default.hits VALUES (1, 0)',
  );
  const [holder, waiter] = [await server.createUser('ben', 'service'), await server.createUser('wendy', 'service')];
  const { page, check } = await logIn(server, 'overview');

  const sql = 'BEGIN; SELECT n FROM default.hits FOR UPDATE; UPDATE default.hits SET n = 100 WHERE id = 1';
  assert.equal((await holder.post('/v1/api/sql', { sql, keep_transaction: true })).status, 200);
  const update = waiter.ok('UPDATE default.hits SET n = n + 1 WHERE id = 1');
  await eventually(async () =>
    assert.equal(await root.value('SELECT max(waited_ms) > 500 FROM system.lock_waits'), true),
  );
  await page.keyboard.press('r');
  await page.getByRole('row', { name: /^ben transaction .* idle for .* row wendy / }).waitFor();
  const section = (name: string) => page.locator('section', { has: page.getByRole('heading', { name }) });
  await section('Waiting for a lock').getByText('UPDATE default.hits').waitFor();
  assert.equal(await section('Running now').getByText('UPDATE default.hits').count(), 0);
  await assertAccessible(page);

  await submit(page, 'Kill holder');
  await update;
  assert.equal(await root.value('SELECT n FROM default.hits'), 1);

  const [locker, blocked] = await Promise.all([1, 2].map(() => Wire.connect(server, { user: 'ben' })));
  await locker.rows('SELECT pg_advisory_lock(7)');
  await blocked.rows('SET statement_timeout = 0');
  const locked = blocked.rows('SELECT pg_advisory_lock(7)');
  await page.getByRole('row', { name: /connection \d+ advisory / }).waitFor();
  await submit(page, 'Kill holder');
  await locked;
  locker.close();
  blocked.close();
  check();
});

test('a document shows its size, and is downloaded whole', async () => {
  await root.ok('CREATE TABLE default.docs (id TEXT PRIMARY KEY, content DOCUMENT)');
  await root.ok("INSERT INTO default.docs VALUES ('a/b', NULL)");
  for (let i = 0; i < 3; i++) {
    await fetch(`${server.url}/v1/streams/_documents/default.docs/content/a/b`, {
      method: 'POST',
      body: 'x'.repeat(699_996),
      headers: { authorization: `Bearer ${root.token}` },
    });
  }
  const { page, check } = await logIn(server, 'data/default.docs');
  await page.getByRole('gridcell', { name: /^Document/ }).dblclick();
  await page.getByText(/Document of 2(\.\d+)? MB/).waitFor();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Download' }).click();
  assert.equal(readFileSync(await (await download).path()).length, 2_100_000);
  await assertAccessible(page);
  check();
});
