// Tests that the Structure tab shows the definitions of triggers, functions and sequences.
import { test } from 'node:test';
import { assertAccessible, logIn, startServer } from './lib/ui.js';

test('a trigger, its function and a sequence expand to their definitions', async () => {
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
  await assertAccessible(page);
  check();
});
