// Checks that the console's memory use does not grow with live data. Replays an hour of changes, at three per second,
// as fast as possible.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { logIn, startServer } from '../../ui/test/lib/ui.js';

const CHANGES = 10_800;
const ROWS = 500;
/** The number of rows that each statement changes. */
const STEP = 60;

const server = await startServer();

/** Returns the page's heap size in bytes after a full garbage collection. */
async function heapOf(page: Page): Promise<number> {
  const debug = await page.context().newCDPSession(page);
  await debug.send('HeapProfiler.enable');
  for (let i = 0; i < 3; i++) {
    // Objects with finalizers need an additional collection.
    await debug.send('HeapProfiler.collectGarbage');
  }
  const { usedSize } = (await debug.send('Runtime.getHeapUsage')) as { usedSize: number };
  await debug.detach();
  return usedSize;
}

/** Inserts, updates and deletes rows while keeping their number constant, and waits until the page has caught up. */
async function play(page: Page, from: number, to: number): Promise<void> {
  const root = server.root();
  for (let n = from; n < to; n += 3 * STEP) {
    const first = n / 3;
    const next = first + ROWS;
    await root.all(`
      INSERT INTO m.feed SELECT i, 'message ' || i, i % 7 FROM generate_series(${next}, ${next + STEP - 1}) AS g(i);
      UPDATE m.feed SET n = n + 1 WHERE id >= ${next - STEP} AND id < ${next};
      DELETE FROM m.feed WHERE id < ${first + STEP}`);
  }
  // This marker row sorts first, so it is always visible.
  await root.ok("INSERT INTO m.feed VALUES ($1, 'the last one', 0)", [-to]);
  await page.getByRole('gridcell', { name: String(-to), exact: true }).waitFor({ timeout: 60_000 });
}

async function assertFlat(page: Page, check: () => void): Promise<void> {
  await play(page, 0, CHANGES / 10);
  const early = await heapOf(page);
  await play(page, CHANGES / 10, CHANGES);
  const late = await heapOf(page);
  assert.ok(late < early * 1.1, `${early} bytes after a tenth, ${late} at the end`);
  check();
}

async function makeFeed(): Promise<void> {
  await server.root().all(`DROP NAMESPACE IF EXISTS m CASCADE; CREATE NAMESPACE m;
    CREATE TABLE m.feed (id BIGINT PRIMARY KEY, t TEXT, n INT);
    INSERT INTO m.feed SELECT i, 'message ' || i, i % 7 FROM generate_series(0, ${ROWS - 1}) AS g(i)`);
}

test("the data page's memory use does not grow while a table changes", async () => {
  await makeFeed();
  const { page, check } = await logIn(server, 'data/m.feed');
  await page.getByText(`${ROWS} rows`).waitFor();
  await page.getByRole('grid').focus();
  while (Number(await page.getByRole('grid').getAttribute('aria-rowcount')) <= ROWS) {
    await page.keyboard.press('Control+End');
  }
  await page.keyboard.press('Control+Home');
  await assertFlat(page, check);
});

test("the SQL editor's memory use does not grow while a live query receives events", async () => {
  await makeFeed();
  const { page, check } = await logIn(server, 'sql');
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.insertText('SELECT * FROM m.feed ORDER BY id');
  await page.getByRole('switch', { name: 'Live' }).click();
  await page.getByText(`${ROWS} rows`).waitFor();
  await assertFlat(page, check);
});
