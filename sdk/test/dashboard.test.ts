// Tests examples/dashboard in a browser.
// Also in test-long and qualify: features
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { openBrowser } from './lib/browser.js';
import { startExample } from './lib/example.js';

test('the totals on the dashboard match a SELECT', async (t) => {
  const [server, browser] = await Promise.all([Server.start(), openBrowser()]);
  t.after(() => Promise.all([browser.close(), server.stop()]));
  const example = await startExample('dashboard', server);
  const page = await browser.newPage();
  page.on('pageerror', (error) => console.error(error));
  try {
    await page.goto(example.url);
    await page.locator('#items rect').nth(2).waitFor();
  } finally {
    example.stop(); // stops the inserts of new sales
  }
  await eventually(async () => {
    const [[sold, revenue]] = await server.root().rows('SELECT count(*), sum(price) FROM cafe.sales');
    assert.equal(await page.textContent('#sold'), String(sold));
    assert.equal(await page.textContent('#revenue'), `€${revenue}`);
  });
});
