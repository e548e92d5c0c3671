// Every page that the bar on the left leads to: no violation of WCAG in either theme, on an empty server and on one
// that is used, and nothing in the console. A new page is tested without a line here.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fill } from './lib/sample.js';
import { assertAccessible, enter, startServer, type Ui } from './lib/ui.js';
import { longTest } from '../../tests/it/lib/long.js';

const server = await startServer();

test('a page styles nothing of another: what it has loaded stays', () => {
  const src = join(import.meta.dirname, '../src');
  const files = readdirSync(src, { recursive: true }).map(String).filter((name) => name.endsWith('.css'));
  const owners = new Map<string, string>();
  for (const file of files) {
    for (const [, name] of readFileSync(join(src, file), 'utf8').matchAll(/^(\.[\w-]+) \{$/gm)) {
      assert.equal(owners.get(name!) ?? file, file, `${name} is in ${file} too`);
      owners.set(name!, file);
    }
  }
  assert.equal(owners.get('.grid'), 'parts/grid/grid.css');
});

async function visitAll({ page, check }: Ui, what: string): Promise<void> {
  const links = page.getByRole('navigation', { name: 'Pages' }).getByRole('link');
  const names = (await links.allTextContents()).slice(1); // the first is the brand
  assert.ok(names.length > 0);
  for (const name of names) {
    await links.filter({ hasText: name }).last().click();
    await page.getByRole('heading', { name, exact: true, level: 1 }).waitFor();
    await page.getByText('Loading', { exact: true }).first().waitFor({ state: 'detached' });
    await assertAccessible(page, `${what}, ${name}:`);
  }
  check();
}

longTest('an empty server, in light colours', async () => {
  await visitAll(await enter(server, '', { colorScheme: 'light' }), 'empty, light');
});

test('a server that is used, in dark colours', async () => {
  await fill(server);
  await visitAll(await enter(server, '', { colorScheme: 'dark' }), 'used, dark');
});

test('somebody without rights, on a narrow screen', async () => {
  const ui = await enter(server, '', { user: 'bob', role: 'user', viewport: { width: 390, height: 800 } });
  await assertAccessible(ui.page, 'bob');
  await ui.page.getByRole('button', { name: 'Pages' }).click();
  await assertAccessible(ui.page, 'drawer');
  ui.check();
});
