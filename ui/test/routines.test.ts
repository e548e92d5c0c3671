// Tests the definitions and actions of triggers, functions and sequences in the Structure tab.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertAccessible, logIn, startServer, submit } from './lib/ui.js';

test('a trigger, its function and a sequence expand to their definitions and actions', async () => {
  const server = await startServer();
  await server.root().all(`CREATE NAMESPACE shop;
    CREATE SEQUENCE shop.numbers INCREMENT 5;
    CREATE TABLE shop.orders (id INT PRIMARY KEY, updated_at TIMESTAMP);
    CREATE FUNCTION shop.touch() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN NEW.updated_at = now(); RETURN NEW; END $$;
    CREATE TRIGGER touched BEFORE UPDATE ON shop.orders FOR EACH ROW EXECUTE FUNCTION shop.touch()`);
  const { page, check } = await logIn(server, 'data/shop.orders/structure');
  const definitions = { touched: /BEFORE UPDATE ON/, touch: /NEW.updated_at = now/, numbers: /INCREMENT BY 5/ };
  for (const [name, definition] of Object.entries(definitions)) {
    await page.locator('summary').getByText(name, { exact: true }).click();
    await page.getByLabel(name, { exact: true }).getByText(definition).waitFor();
  }
  await page
    .getByLabel('CREATE TABLE')
    .getByText(/^CREATE .*TABLE shop.orders.*;\s*CREATE TRIGGER "touched" /s)
    .waitFor();
  await page.getByText('authenticated', { exact: true }).waitFor(); // the privileges are checked too
  await assertAccessible(page);

  const state = () => server.root().rows('SELECT tgenabled FROM pg_catalog.pg_trigger');
  await submit(page, 'Disable');
  await page.locator('summary', { hasText: 'touched disabled' }).waitFor();
  assert.deepEqual(await state(), [['D']]);
  await submit(page, 'Enable');
  assert.deepEqual(await state(), [['O']]);
  await page.locator('summary').getByText('touch', { exact: true }).click();
  await submit(page, 'Drop', { 'Type touched to confirm': 'touched' });
  await page.getByText('No triggers.').waitFor();

  await server.root().ok('CREATE FUNCTION shop.touch(n INT) RETURNS INT LANGUAGE sql AS $$ SELECT n $$');
  await page.reload();
  await page.locator('summary').getByText('touch', { exact: true }).last().click();
  await page.getByRole('button', { name: 'Drop', exact: true }).click();
  await page.getByLabel('Arguments').selectOption('(n integer)');
  await page.getByLabel('Type touch to confirm').fill('touch');
  await page.getByRole('button', { name: 'Drop function' }).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  assert.deepEqual(await server.root().rows('SELECT result_type FROM system.routines'), [['trigger']]);
  check();
});
