// Helpers that read and edit the data grid as a user would.
import type { Page } from 'playwright-core';

export const cell = (page: Page, text: string | RegExp) => page.getByRole('gridcell', { name: text, exact: true });

/** Returns the text of all rendered cells, row by row. */
export const shown = (page: Page) =>
  page
    .getByRole('grid')
    .locator('.body [role=row]')
    .evaluateAll((rows) => rows.map((row) => [...row.children].map((one) => one.textContent)));

/** Replaces the value of the cell that shows `old` with `text`, without saving. */
export async function write(page: Page, old: string, text: string): Promise<void> {
  await cell(page, old).dblclick();
  await page.locator('.typing textarea').fill(text);
  await page.keyboard.press('Enter');
}

/** Saves the pending edits, and waits until the confirmation dialog has closed. */
export async function send(page: Page): Promise<void> {
  await page.keyboard.press('Control+s');
  await page.getByRole('dialog').getByRole('button', { name: /^Save/ }).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}
