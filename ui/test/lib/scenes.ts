// Defines the screenshots of the console: the page to open, and the actions to perform on it first.
import type { Page } from 'playwright-core';
import type { Server } from '../../../tests/it/lib/server.js';
import { tidyUp } from './agent.js';

export interface Scene {
  /** The part of the URL after `#/`. */
  address: string;
  prepare?: (page: Page, server: Server) => Promise<void>;
  /** Runs before each screenshot of the scene, because the highlight of a changed row fades. */
  each?: (page: Page, server: Server) => Promise<void>;
}

const cell = (page: Page, text: string) => page.getByRole('gridcell', { name: text, exact: true }).first();

async function type(page: Page, sql: string): Promise<void> {
  await page.getByRole('textbox', { name: 'SQL' }).click();
  await page.keyboard.press('Control+A');
  await page.keyboard.insertText(sql);
}
async function write(page: Page, old: string, text: string): Promise<void> {
  await cell(page, old).dblclick();
  await page.locator('.typing textarea').fill(text);
  await page.keyboard.press('Enter');
}
const press = (keys: string, name: string) => async (page: Page) => {
  await page.keyboard.press(keys);
  await page.getByRole('dialog', { name }).waitFor();
};

const talk = [
  'Done. It is on its way.',
  'Thanks! When will it be here?',
  'On Friday, before noon.',
  'And the one from April?',
  'That one is open: 42.50, due on the 30th.',
  'Then I pay it now.',
  'It has just come in. You are all set.',
];
let sent = 0;

export const scenes: Record<string, Scene> = {
  sql: {
    address: 'sql',
    async prepare(page) {
      await type(
        page,
        'SELECT role, content, created_at\nFROM chat.messages\nWHERE conversation_id = $1\n' +
          'ORDER BY created_at DESC',
      );
      await page.getByLabel('$1').fill('42');
      await page.getByRole('switch', { name: 'Live' }).click();
      await cell(page, '2026-0317').waitFor();
    },
    async each(page, server) {
      const role = sent % 2 ? 'user' : 'assistant';
      const text = talk[sent++ % talk.length]!;
      await server
        .root()
        .ok('INSERT INTO chat.messages (conversation_id, role, content, meta) VALUES (42, $1, $2, $3)', [
          role,
          text,
          `{"tokens":${text.length >> 2}}`,
        ]);
      await page.locator('.wet', { hasText: text }).waitFor();
    },
  },
  'sql-error': {
    address: 'sql',
    async prepare(page) {
      await type(page, 'SELECT role FROM chat.messages LIMIT 3;\nSELECT customer, totl FROM shop.orders;\nSELECT 3');
      await page.keyboard.press('Control+Shift+Enter');
      await page.getByRole('alert').waitFor();
    },
  },
  'sql-plan': {
    address: 'sql',
    async prepare(page) {
      await type(page, 'SELECT role, count(*) FROM chat.messages WHERE conversation_id = 42 GROUP BY role');
      await page.keyboard.press('Control+Shift+E');
      await page.getByText('messages_by_conversation').waitFor();
    },
  },
  'sql-delete': {
    address: 'sql',
    async prepare(page) {
      await type(page, "DELETE FROM shop.orders WHERE placed < '2026-06-01'");
      await page.keyboard.press('Control+Enter');
      await page
        .getByRole('dialog')
        .getByText(/\d rows/)
        .waitFor();
    },
  },
  data: { address: 'data/chat.messages', prepare: (page) => cell(page, 'assistant').waitFor() },
  'data-edited': {
    address: 'data/shop.orders',
    async prepare(page) {
      await write(page, '74.02', '79.00');
      await write(page, 'Emeka Okafor', 'Emeka Okafor-Reyes');
      await cell(page, '185.05').click();
      await page.keyboard.press('Delete');
      await page.keyboard.press('Alt+n');
      for (const text of ['2001', 'Ines Duarte', '42.50', '2026-12-22']) {
        await page.keyboard.press('Enter');
        await page.locator('.typing textarea').fill(text);
        await page.keyboard.press('Tab');
      }
    },
  },
  'data-filtered': {
    address: 'data/shop.orders?f=customer:has:Silva&f=total:gt:500&by=total&down',
    prepare: (page) => page.locator('[aria-sort=descending]').waitFor(),
  },
  'data-structure': {
    address: 'data/chat.messages/structure',
    prepare: (page) => page.getByText('CREATE TABLE').waitFor(),
  },
  'data-empty': { address: 'data/chat.unread', prepare: (page) => page.getByText('You have no rows here').waitFor() },
  'data-missing': { address: 'data/no.where', prepare: (page) => page.getByText('Table no.where not found').waitFor() },
  'agents-new': {
    address: 'agents',
    async prepare(page) {
      await page.getByRole('button', { name: 'New token' }).click();
      await page.getByLabel('Name', { exact: true }).fill('assistant');
    },
  },
  'agents-busy': {
    address: 'agents',
    async prepare(page, server) {
      await tidyUp(server, 'alice');
      await page.reload();
      await page.getByText('dentist', { exact: true }).waitFor();
      await page.getByText('asdf').waitFor();
    },
  },
  palette: { address: 'sql', prepare: press('Control+K', 'Command palette') },
  keys: { address: 'data/shop.orders', prepare: press('?', 'Keyboard shortcuts') },
};

const openFirst = (table: string, button: string) => async (page: Page) => {
  await page.getByRole('table', { name: table }).getByRole('link').first().click();
  await page.getByRole('complementary').getByRole('button', { name: button }).first().waitFor();
};

/** Scenes that need the workload of busy.ts. */
export const busyScenes: Record<string, Scene> = {
  'overview-busy': { address: 'overview', prepare: (page) => page.getByText('Failed jobs').waitFor() },
  'live-one': { address: 'live', prepare: openFirst('Live queries', 'Open in SQL') },
  'topics-groups': {
    address: 'topics/chat.events/groups/search',
    prepare: (page) => page.getByText('Last updated').waitFor(),
  },
  'topics-letter': { address: 'topics/chat.failed', prepare: openFirst('Messages', 'Republish') },
  'jobs-failed': { address: 'jobs?failed', prepare: (page) => page.getByText('museum').first().waitFor() },
  'storage-busy': { address: 'storage', prepare: (page) => page.getByText('unreachable').waitFor() },
  'users-one': { address: 'users/ada', prepare: (page) => page.getByText('Storage usage').waitFor() },
  'logs-slow': { address: 'logs', prepare: (page) => page.getByRole('button', { name: 'Slow statements' }).click() },
};
