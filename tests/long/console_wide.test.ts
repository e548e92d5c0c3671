// Checks that the data grid renders only the visible cells of a table with 1,000 columns and 10,000 rows.
//
// Runs alone: it measures rendering time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { cell } from '../../ui/test/lib/grid.js';
import { logIn, startServer } from '../../ui/test/lib/ui.js';
import { assertTiming } from '../it/lib/random.js';

interface TraceEvent {
  name: string;
  pid: number;
  tid: number;
  /** The thread's processor time, in microseconds. */
  tdur?: number;
  args: { name?: string };
}

/** Scrolls down and then to the right, and returns the processor time of the longest task, in milliseconds. */
async function scroll(page: Page): Promise<number> {
  const browser = page.context().browser()!;
  await browser.startTracing(page, { categories: ['toplevel', '__metadata'] });
  await page.getByRole('grid').evaluate(async (grid) => {
    for (let i = 0; i < 100; i++) {
      grid.scrollBy(i < 50 ? { top: 120 } : { left: 120 });
      await new Promise(requestAnimationFrame);
    }
  });
  const trace = JSON.parse(String(await browser.stopTracing())) as { traceEvents: TraceEvent[] };
  const threadOf = ({ pid, tid }: TraceEvent) => `${pid} ${tid}`;
  const pages = trace.traceEvents.filter(({ args }) => args.name === 'CrRendererMain').map(threadOf);
  const tasks = trace.traceEvents.filter((event) => /RunTask$/.test(event.name) && pages.includes(threadOf(event)));
  assert.ok(tasks.length > 100);
  return Math.max(...tasks.map(({ tdur = 0 }) => tdur)) / 1000;
}

test('a table with 1,000 columns scrolls about as smoothly as one with three', async () => {
  const server = await startServer();
  const names = Array.from({ length: 999 }, (_, i) => `c${i + 1}`);
  await server.root().all(`CREATE NAMESPACE w; CREATE TABLE w.three (id INT PRIMARY KEY, a INT, b INT);
    CREATE TABLE w.wide (id INT PRIMARY KEY, ${names.map((name) => `${name} INT`).join()});
    INSERT INTO w.three SELECT n, n, n FROM generate_series(1, 10000) AS g(n);
    INSERT INTO w.wide (id, c1, c500, c999) SELECT n, n, -n, 7 * n FROM generate_series(1, 10000) AS g(n)`);
  const { page, check } = await logIn(server, 'data/w.three');
  await page.getByText('10,000 rows').waitFor();
  const plain = await scroll(page);
  await page.goto(`${server.url}/ui/#/data/w.wide`);
  await cell(page, 'NULL').first().waitFor();
  const wide = await scroll(page);
  assertTiming(wide < Math.max(100, 4 * plain), `${wide} ms, with three columns ${plain} ms`);

  const grid = page.getByRole('grid');
  await grid.focus();
  await page.keyboard.press('Control+Home');
  await page.keyboard.press('End');
  await cell(page, '7').and(page.locator('.chosen')).waitFor();
  assert.equal(await cell(page, '7').getAttribute('aria-colindex'), '1000');
  assert.ok((await page.getByRole('gridcell').count()) < 1500);
  await page.keyboard.type('-1');
  await grid.evaluate((one) => (one.scrollLeft = 0)); // The edit must survive when its cell scrolls out of view.
  await cell(page, '1').first().waitFor();
  await page.keyboard.type('2');
  await page.keyboard.press('Enter');
  await page.getByText('1 row to save').waitFor();
  await cell(page, '-12').waitFor();
  check();
});
