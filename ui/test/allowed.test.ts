// Tests the page Allowed statements.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { assertAccessible, logIn, startServer } from './lib/ui.js';

test('the page shows the entries, and the rejected requests without their literals', async () => {
  const server = await startServer({ config: { 'security.user_statements': 'listed' } });
  await server.root().ok("ALLOW STATEMENT clock AS 'SELECT now()'");
  await server.root().all('CREATE USER TABLE t (id INT PRIMARY KEY); REVOKE ALL ON t FROM PUBLIC; ALLOW DELETE ON t');
  const ann = await server.createUser('ann');
  await ann.ok('SELECT now()');
  await ann.sql("SELECT upper('secret one')");
  await ann.sql("SELECT upper('secret two')");
  await ann.sql('SELECT * FROM "t"');

  const { page, check } = await logIn(server, 'allowed');
  await page
    .getByRole('table', { name: 'Rejected requests' })
    .getByRole('row', { name: /upper.* ann 2 / })
    .waitFor();
  assert.doesNotMatch(await page.content(), /secret/);
  await page.getByRole('row', { name: /ALLOW DELETE.* privilege is required/ }).waitFor();
  await page.getByRole('link', { name: /FROM "t"/ }).click();
  await page.getByText(/^ALLOW SELECT ON/).waitFor();
  await page.getByRole('link', { name: 'default.clock' }).click();
  await page.getByText(/^ALLOW STATEMENT/).waitFor();
  await assertAccessible(page);
  check();
});
