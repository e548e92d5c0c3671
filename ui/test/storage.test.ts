// Tests the Storage page (disk usage, archive files and the health of storages) and the Settings page.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { uploadOk } from '../../tests/it/lib/files.js';
import { populate, populationConfig } from '../../tests/it/lib/population.js';
import { test } from '../../tests/it/lib/test.js';
import { loadSampleData } from './lib/sample.js';
import { assertAccessible, logIn, startServer } from './lib/ui.js';

const server = await startServer();
await loadSampleData(server);

test('flushed rows appear as an archive file with column statistics', async () => {
  const { page, check } = await logIn(server, 'storage');
  const tables = page.getByRole('table', { name: 'Tables' });
  await tables.getByRole('row', { name: /shop\.orders .* 0 B archived, .* 2,000 1$/ }).waitFor();
  await page.goto(`${server.url}/ui/#/data/shop.orders/storage`);
  await page.getByRole('button', { name: 'Flush' }).click();
  await page.getByRole('button', { name: 'Flush table' }).click();
  await page.getByText('2,000 rows in 1 file').waitFor();
  await page.getByRole('link', { name: 'Storage' }).first().click();
  await tables.getByRole('link', { name: 'shop.orders' }).click();
  await page.getByRole('complementary').getByText('2,000 rows in 1 file').waitFor();
  await assertAccessible(page, 'files of a table');
  await page.getByRole('button', { name: /parquet$/ }).click();
  const values = page.getByRole('dialog').getByRole('table', { name: 'Values' });
  await values.getByRole('row', { name: /^placed 2026-03-01 2026-12-\d\d 0$/ }).waitFor();
  await values.getByRole('row', { name: /^note A present.* Ring twice 1,600$/ }).waitFor();
  await assertAccessible(page, 'values of a file');
  check();
});

test('the usage by user lists the user with the largest uploads first', { list: 'qualify' }, async () => {
  const scan = new File([Buffer.alloc(3_000_000, 'scan')], 'scan.txt');
  await server.root().ok("CREATE TABLE shop.scans (id INT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER')");
  await uploadOk(await server.createUser('zoe'), "INSERT INTO shop.scans VALUES (1, FILE('scan'))", { scan });
  const { page, check } = await logIn(server, 'storage');
  await page.getByText('Uploaded files 3.0 MB').waitFor();
  await page.getByRole('button', { name: 'By user' }).click();
  await page.getByRole('table', { name: 'Users' }).getByRole('link').first().click();
  await page.getByRole('complementary', { name: 'zoe' }).getByRole('row', { name: 'shop.scans 1 3.0 MB' }).waitFor();
  check();
});

test('a storage is created, checked and dropped', async () => {
  const { page, check } = await logIn(server, 'storage');
  const dialog = page.getByRole('dialog');
  await page.getByRole('button', { name: 'New storage' }).click();
  await dialog.getByLabel('Name').fill('second');
  await dialog.getByLabel('Location').fill(`${server.dir}/second`);
  await dialog.getByRole('button', { name: 'Create storage' }).click();
  await page.getByRole('row', { name: /second healthy/ }).waitFor();
  await page.getByRole('link', { name: 'second' }).click();
  await page.getByText(/ of .* GB/).waitFor();
  await page.getByRole('button', { name: 'Drop storage' }).click();
  await dialog.getByLabel('Type second to confirm').fill('second');
  await dialog.getByRole('button', { name: 'Drop storage' }).click();
  await page.getByRole('link', { name: 'second' }).waitFor({ state: 'detached' });
  const {
    results: [left],
  } = await server.root().sql('SELECT storage_id FROM system.storages');
  assert.deepEqual(left!.rows, [['local']]);
  check();
});

test('changed settings are listed first, and each shows its configuration snippet', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'settings');
  const settings = page.getByRole('table', { name: 'Server settings' });
  await settings.getByText(/^Changed: \d+ settings$/).waitFor();
  await settings.getByRole('link', { name: 'auth.bcrypt_cost' }).click();
  const detail = page.getByRole('complementary', { name: 'auth.bcrypt_cost' });
  assert.match(await detail.getByLabel('Configuration').innerText(), /^\[auth\]\s+bcrypt_cost = 4$/);
  await assertAccessible(page, 'a setting');
  check();
});

test('with many users, the pages read a limited number of partitions', async () => {
  const large = await startServer({ config: populationConfig });
  await large.root().all('CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT)');
  await populate(large, 2000);
  await (await large.createUser('zoe')).ok('INSERT INTO a.t VALUES (1)');
  const { page, check } = await logIn(large, 'storage');
  await page.getByRole('button', { name: 'By user' }).click();
  await page.getByRole('table', { name: 'Users' }).getByRole('link', { name: 'zoe' }).waitFor();
  await page.getByText('at most 5,000 partitions are examined').waitFor();
  await page.goto(`${large.url}/ui/#/data/a.t`);
  await page.getByRole('table', { name: 'Users with rows' }).getByRole('link', { name: 'zoe' }).waitFor();
  await page.goto(`${large.url}/ui/#/data/a.t/storage`);
  await page.getByText('No archived rows').waitFor();
  check();
});
