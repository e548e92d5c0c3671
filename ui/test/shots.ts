// Usage: tsx ui/test/shots.ts [NAME...]
//
// Writes screenshots of every page to build/ui-shots for visual review, in both themes and at three widths. With
// arguments, it takes only the screenshots whose names start with one of them.
import { mkdirSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Page } from 'playwright-core';
import { busy } from './lib/busy.js';
import { loadSampleData } from './lib/sample.js';
import { busyScenes, scenes, type Scene } from './lib/scenes.js';
import { logIn, open, startServer, stopAll } from './lib/ui.js';

const out = resolve('build/ui-shots');
mkdirSync(out, { recursive: true });
const isChosen = (name: string) => process.argv.length < 3 || process.argv.slice(2).some((one) => name.startsWith(one));
const server = await startServer({ config: { 'logging.slow_statement_ms': 100, 'auth.allow_local_setup': true } });

async function shoot(page: Page, name: string, each?: Scene['each']): Promise<void> {
  for (const colorScheme of ['light', 'dark'] as const) {
    await page.emulateMedia({ colorScheme });
    for (const [width, height] of [
      [1440, 860],
      [900, 700],
      [390, 780],
    ] as const) {
      await page.setViewportSize({ width, height });
      await page.evaluate(() =>
        Promise.all(
          document
            .getAnimations()
            .filter((one) => one instanceof CSSTransition)
            .map((one) => one.finished),
        ).catch(() => undefined),
      ); // wait until the drawer has stopped moving
      await each?.(page, server);
      await page.screenshot({ path: `${out}/${name}-${colorScheme}-${width}.png` });
    }
  }
}

if (isChosen('setup')) {
  const { page } = await open(server);
  await page.getByRole('button').first().waitFor();
  await shoot(page, 'setup');
}
await loadSampleData(server);
const { page: first } = await logIn(server, 'settings');
const links = first.getByRole('navigation', { name: 'Pages' }).locator('a:not(.brand)');
const addresses = await links.evaluateAll((all) => all.map((link) => link.getAttribute('href')!.slice(2)));
const all = { ...Object.fromEntries(addresses.map((address) => [address, { address }])), ...scenes };
const chosen = (some: Record<string, Scene>) => Object.entries(some).filter(([name]) => isChosen(name));

async function visit([name, { address, prepare, each }]: [string, Scene]): Promise<void> {
  const page = await first.context().newPage();
  await page.goto(`${server.url}/ui/#/${address}`);
  await page.getByRole('heading', { level: 1 }).waitFor();
  await page.waitForLoadState('networkidle');
  await prepare?.(page, server);
  await shoot(page, name, each);
  await page.close();
}

for (const scene of chosen(all)) {
  await visit(scene);
}
if (chosen(busyScenes).length > 0) {
  const load = await busy(server, { rate: 5 });
  for (const scene of chosen(busyScenes)) {
    await visit(scene);
  }
  await load.stop();
}
await stopAll();
console.log(out);
