// An hour of live data, three changes a second, played at once: what the page holds does not grow with it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { enter, startServer } from '../../ui/test/lib/ui.js';

const CHANGES = 10_800;
const ROWS = 500;
/** Rows that one statement changes. */
const STEP = 60;

const server = await startServer();

/** Bytes that are left when all garbage has been collected. */
async function heapOf(page: Page): Promise<number> {
  const debug = await page.context().newCDPSession(page);
  await debug.send('HeapProfiler.enable');
  for (let i = 0; i < 3; i++) { // what waits for a finalizer goes one round later
    await debug.send('HeapProfiler.collectGarbage');
  }
  const { usedSize } = await debug.send('Runtime.getHeapUsage') as { usedSize: number };
  await debug.detach();
  return usedSize;
}

/** Rows come, change and go; there are always as many. */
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
  await root.ok("INSERT INTO m.feed VALUES ($1, 'the last one', 0)", [-to]); // at the top, where everybody sees it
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

test('the rows of a table', async () => {
  await makeFeed();
  const { page, check } = await enter(server, 'data/m.feed');
  await page.getByText(`${ROWS} rows`).waitFor();
  await page.getByRole('grid').focus();
  while (Number(await page.getByRole('grid').getAttribute('aria-rowcount')) <= ROWS) {
    await page.keyboard.press('Control+End');
  }
  await page.keyboard.press('Control+Home');
  await assertFlat(page, check);
});

test('a live query, and the events that it has told', async () => {
  await makeFeed();
  const { page, check } = await enter(server, 'sql');
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.insertText('SELECT * FROM m.feed ORDER BY id');
  await page.getByRole('switch', { name: 'Live' }).click();
  await page.getByText(`${ROWS} rows`).waitFor();
  await assertFlat(page, check);
});
