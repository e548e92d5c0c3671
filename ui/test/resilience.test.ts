// Tests the console under adverse conditions: floods of rows, hostile names, an unresponsive server, malformed or lost
// responses, and a wrong clock.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { logIn, startServer } from './lib/ui.js';

let server: Server;
before(async () => {
  server = await startServer();
  await server.root().ok('CREATE NAMESPACE e');
});
after(async () => server.stop());

test('the grid keeps a bounded number of rows when thousands are inserted', { list: 'qualify' }, async () => {
  await server.root().all(`CREATE TABLE e.flood (id BIGINT PRIMARY KEY, t TEXT);
    INSERT INTO e.flood VALUES (-1, 'first')`);
  const { page, check } = await logIn(server, 'data/e.flood');
  await page.getByRole('gridcell', { name: 'first' }).waitFor();
  await server.root().ok("INSERT INTO e.flood SELECT i, 'x' FROM generate_series(1, 5000) AS g(i)");
  await page.getByText('5,001 rows').waitFor();
  const grid = page.getByRole('grid');
  assert.ok(Number(await grid.getAttribute('aria-rowcount')) < 2100);
  // Scroll to the end repeatedly, which reloads the evicted rows.
  while (Number(await grid.getAttribute('aria-rowcount')) < 5002) {
    await grid.press('Control+End');
  }
  await grid.press('Control+End');
  await page.getByRole('gridcell', { name: '5000', exact: true }).waitFor();
  check();
});

test('a server that hangs is reported as not responding', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'overview', { expected: /ERR_|Failed to load/ });
  process.kill(server.pid, 'SIGSTOP');
  try {
    await page.getByText('The server is not responding').waitFor({ timeout: 25_000 });
  } finally {
    process.kill(server.pid, 'SIGCONT');
  }
  await page.getByText('The server is not responding').waitFor({ state: 'detached' });
  check();
});

test('a clock that is days ahead does not cause a token refresh for every request', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'settings');
  await page.addInitScript({ content: 'const now = Date.now; Date.now = () => now() + 9 * 86_400_000;' });
  let renewals = 0;
  page.on('request', (request) => (renewals += Number(request.url().endsWith('/refresh'))));
  await page.reload();
  await page.getByText('server.port', { exact: true }).waitFor();
  for (let i = 0; i < 5; i++) {
    const response = page.waitForResponse('**/v1/api/sql*');
    await page.keyboard.press('r');
    await response;
  }
  assert.ok(renewals <= 2, `${renewals} tokens`);
  check();
});

test('a bidirectional control character in a name is made visible in the statement', async () => {
  await server.root().ok("CREATE USER 'a\u202eb' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'");
  const { page, check } = await logIn(server, `users/${encodeURIComponent('a\u202eb')}`);
  await page.getByRole('complementary').getByRole('button', { name: 'Drop user' }).click();
  await page.getByRole('dialog').getByText("'a‹U+202E›b'").waitFor();
  check();
});

test('a malformed response shows an error on the page, and a retry recovers', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'sql');
  const response = { schema: [{ name: 'x', data_type: 'Later', index: 0 }], rows: [[{}]], row_count: 1 };
  await page.route('**/v1/api/sql*', (route) => route.fulfill({ json: { status: 'success', results: [response] } }));
  await page.getByRole('link', { name: 'Settings' }).click();
  await page.getByRole('alert').waitFor();
  await page.unroute('**/v1/api/sql*');
  await page.getByRole('button', { name: 'Try again' }).click();
  await page.getByText('server.port', { exact: true }).waitFor();
  check();
});

test('when the response to a write is lost, the error says that it may have been applied', async () => {
  await server.root().ok('CREATE TABLE e.unsure (id INT PRIMARY KEY)');
  const { page, check } = await logIn(server, 'sql', { expected: /ERR_FAILED/ });
  await page.route('**/v1/api/sql*', async (route) => {
    if (!/INSERT/.test(route.request().postData()!)) {
      return route.continue();
    }
    await route.fetch();
    return route.abort();
  });
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.insertText('INSERT INTO e.unsure VALUES (1)');
  await page.keyboard.press('Control+Enter');
  await page.getByText('The statement may have been applied').waitFor();
  assert.equal((await server.root().sql('SELECT id FROM e.unsure')).results[0]!.rows!.length, 1);
  check();
});
