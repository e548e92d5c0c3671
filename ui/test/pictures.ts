// Usage: tsx ui/test/pictures.ts [NAME...]
//
// Writes the screenshots of the console that README.md and docs/ use to docs/pictures.
import { mkdirSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { busy } from './lib/busy.js';
import { shrink } from './lib/png.js';
import { loadSampleData } from './lib/sample.js';
import { scenes, type Scene } from './lib/scenes.js';
import { logIn, startServer, stopAll } from './lib/ui.js';

const pictures: Record<string, Scene & { theme: 'light' | 'dark'; busy?: boolean }> = {
  sql: {
    ...scenes.sql!,
    theme: 'light',
    async each(page, to) {
      for (let i = 0; i < 5; i++) {
        // repeat the scene's action, so that the activity graph has data
        await scenes.sql!.each!(page, to);
        await page.waitForTimeout(300 + 400 * (i % 3));
      }
      await scenes.sql!.each!(page, to);
    },
  },
  data: { ...scenes['data-edited']!, theme: 'dark' },
  agents: { ...scenes['agents-busy']!, theme: 'light' },
  overview: {
    address: 'overview',
    theme: 'light',
    busy: true,
    // Wait until the charts have enough samples to show a curve.
    prepare: (page) => page.waitForTimeout(60_000),
  },
  live: { address: 'live', theme: 'dark', busy: true, prepare: (page) => page.waitForTimeout(10_000) },
};

const out = resolve('docs/pictures');
mkdirSync(out, { recursive: true });
const server = await startServer();
await loadSampleData(server);
const { page: first } = await logIn(server, 'settings', {
  viewport: { width: 1280, height: 760 },
  deviceScaleFactor: 1.5,
});
let load: Awaited<ReturnType<typeof busy>> | undefined;
for (const [name, scene] of Object.entries(pictures)) {
  if (process.argv.length > 2 && !process.argv.includes(name)) {
    continue;
  }
  load ??= scene.busy ? await busy(server, { faults: false }) : undefined;
  const page = await first.context().newPage();
  await page.emulateMedia({ colorScheme: scene.theme });
  await page.goto(`${server.url}/ui/#/${scene.address}`);
  await page.getByRole('heading', { level: 1 }).waitFor();
  await scene.prepare?.(page, server);
  await scene.each?.(page, server);
  const png = shrink(await page.screenshot());
  writeFileSync(`${out}/${name}.png`, png);
  console.log(`docs/pictures/${name}.png: ${Math.round(png.length / 1000)} KB`);
  await page.close();
}
await load?.stop();
await stopAll();
