// Visits every page in the sidebar, in both themes, on an empty server and on one with data. No page may violate WCAG
// or log an error in the browser console. New pages are included automatically.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from '../../tests/it/lib/test.js';
import { loadSampleData } from './lib/sample.js';
import { assertAccessible, logIn, startServer, type Ui } from './lib/ui.js';

const server = await startServer();

test('each CSS class is defined in only one file, because loaded styles are never unloaded', () => {
  const src = join(import.meta.dirname, '../src');
  const files = readdirSync(src, { recursive: true })
    .map(String)
    .filter((name) => name.endsWith('.css'));
  const owners = new Map<string, string>();
  for (const file of files) {
    for (const [, name] of readFileSync(join(src, file), 'utf8').matchAll(/^(\.[\w-]+) \{$/gm)) {
      assert.equal(owners.get(name!) ?? file, file, `${name} is in ${file} too`);
      owners.set(name!, file);
    }
  }
  assert.equal(owners.get('.grid'), 'parts/grid/grid.css');
});

async function visitAll({ page, check }: Ui, label: string): Promise<void> {
  const links = page.getByRole('navigation', { name: 'Pages' }).getByRole('link');
  const names = (await links.allTextContents()).slice(1); // the first link is the logo
  assert.ok(names.length > 0);
  for (const name of names) {
    await links
      .filter({ has: page.getByText(name, { exact: true }) })
      .last()
      .click();
    await page.getByRole('heading', { name, exact: true, level: 1 }).waitFor();
    await page.getByText('Loading', { exact: true }).first().waitFor({ state: 'detached' });
    await assertAccessible(page, `${label}, ${name}:`);
  }
  check();
}

test('all pages are accessible on an empty server, in the light theme', { list: 'qualify' }, async () => {
  await visitAll(await logIn(server, '', { colorScheme: 'light' }), 'empty, light');
});

test('all pages are accessible on a server with data, in the dark theme', async () => {
  await loadSampleData(server);
  await visitAll(await logIn(server, '', { colorScheme: 'dark' }), 'used, dark');
});

test('the console is accessible for a user without privileges, on a narrow screen', async () => {
  const ui = await logIn(server, '', { user: 'bob', role: 'user', viewport: { width: 390, height: 800 } });
  await assertAccessible(ui.page, 'bob');
  await ui.page.getByRole('button', { name: 'Pages' }).click();
  await assertAccessible(ui.page, 'drawer');
  ui.check();
});
