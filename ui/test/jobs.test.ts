// Tests the Jobs and Server log pages. A job that is started in the console must be listed with its result.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from '../../tests/it/lib/test.js';
import { loadSampleData } from './lib/sample.js';
import { assertAccessible, logIn, startServer } from './lib/ui.js';

const server = await startServer({ config: { 'logging.slow_statement_ms': 1 } });
await loadSampleData(server);

test('a flush and a backup are started with forms, and complete', async () => {
  const { page, check } = await logIn(server, 'jobs');
  const dialog = page.getByRole('dialog');
  await page.getByRole('heading', { name: 'No jobs yet' }).waitFor();
  await page.getByRole('button', { name: 'New job' }).click();
  await page.getByRole('menuitem', { name: 'Flush' }).click();
  await dialog.getByLabel('Table').selectOption('shop.orders');
  await dialog.getByRole('button', { name: 'Flush' }).click();
  const jobs = page.getByRole('table', { name: 'Jobs' });
  await jobs.getByRole('row').filter({ hasText: 'Flush shop.orders' }).getByText('completed').waitFor();

  await page.getByRole('button', { name: 'New job' }).click();
  await page.getByRole('menuitem', { name: 'Back up' }).click();
  await dialog.getByLabel('Directory').fill('backups/monday');
  await dialog.getByRole('button', { name: 'Back up' }).click();
  await jobs.getByRole('row').filter({ hasText: 'Back up everything' }).getByText('completed').waitFor();
  assert.ok(existsSync(join(server.dir, 'backups/monday')));

  await jobs.getByRole('link', { name: 'Flush shop.orders' }).click();
  await page.getByRole('complementary').getByRole('button', { name: 'Run again' }).waitFor();
  await page.getByRole('complementary').getByText('2,000 rows, 1 file').waitFor();
  await assertAccessible(page, 'a job');
  check();
});

test('slow statements appear in the log and on the overview, which links to their plans', {
  list: 'qualify',
}, async () => {
  await server.root().sql('SELECT count(*) FROM shop.orders a, shop.orders b WHERE a.id < b.id AND a.id > 5');
  const { page, check } = await logIn(server, 'logs');
  await page.getByRole('button', { name: 'Slow statements' }).click();
  await page.getByRole('searchbox', { name: 'Filter log' }).fill('generate_series');
  await page.getByRole('table', { name: 'Server log' }).getByRole('link').first().click();
  const detail = page.getByRole('complementary', { name: 'Slow statement' });
  await detail.getByRole('button', { name: 'Explain' }).waitFor();
  await page.getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('button', { name: /^SELECT count.*a.id < b.id/ }).click();
  await page.getByText('Enter the parameters above').waitFor();
  await page.getByLabel('$1').fill('5');
  await page.getByLabel('$1').press('Enter');
  await page.getByLabel('Plan', { exact: true }).getByText('shop.orders').first().waitFor();
  check();
});
