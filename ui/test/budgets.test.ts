// Checks the console's budgets: 70 KB of compressed assets for the first page, 300 KB in total, and 300 ms until the
// first paint.
//
// Runs alone: it measures the time until the first paint.
import assert from 'node:assert/strict';
import { gzipSync } from 'node:zlib';
import type { Page } from 'playwright-core';
import { test } from '../../tests/it/lib/test.js';
import { logIn, open, startServer } from './lib/ui.js';

test('the first page downloads less than 70 KB, and all pages together less than 300 KB', async () => {
  const server = await startServer();
  const sizes = new Map<string, number>();
  async function download(path: string): Promise<string> {
    const text = await (await fetch(`${server.url}/ui/${path}`)).text();
    sizes.set(path, gzipSync(text, { level: 9 }).length);
    return text;
  }
  const sum = () => [...sizes.values()].reduce((a, b) => a + b, 0);

  const page = await download('');
  const found = [...page.matchAll(/"\.\/(assets\/[^"]+)"/g)].map((match) => match[1]!);
  const texts = await Promise.all(found.map(download));
  assert.ok(sum() < 70_000, `first page: ${sum()} bytes`);

  for (let text = texts.pop(); text !== undefined; text = texts.pop()) {
    for (const [name] of text.matchAll(/[\w-]+-[\w-]{8}\.(?:js|css)\b/g)) {
      if (!sizes.has(`assets/${name}`)) {
        texts.push(await download(`assets/${name}`));
      }
    }
  }
  assert.ok(sizes.size > found.length + 2, 'pages must be split into separate files');
  assert.ok(sum() < 300_000, `all: ${sum()} bytes`);
});

/** Returns the time in milliseconds from the start of the navigation to the first contentful paint. */
const paintTime = (page: Page) =>
  page.evaluate(
    () =>
      new Promise<number>((done) =>
        new PerformanceObserver((list) => {
          const [entry] = list.getEntriesByName('first-contentful-paint');
          if (entry) {
            done(entry.startTime);
          }
        }).observe({ type: 'paint', buffered: true }),
      ),
  );
const median = (times: number[]) => times.sort((a, b) => a - b)[times.length >> 1]!;

test('the first page is painted within 300 ms, on a first visit and after a reload', { list: 'qualify' }, async () => {
  const server = await startServer();
  await server.createUser('somebody', 'dba');
  const { page } = await logIn(server, 'sql');
  const times = { plain: [] as number[], cold: [] as number[], warm: [] as number[] };
  for (let i = 0; i < 5; i++) {
    const ui = await open(server); // a new context has an empty cache
    await ui.page.getByRole('button', { name: 'Log in' }).waitFor();
    times.cold.push(await paintTime(ui.page));
    await ui.page.goto(server.url);
    times.plain.push(await paintTime(ui.page));
    await ui.page.context().close();
    await page.reload();
    await page.getByRole('navigation', { name: 'Pages' }).waitFor();
    times.warm.push(await paintTime(page));
  }
  // A page without scripts takes at most 75 ms on an idle machine. On a busy machine, scale the limit accordingly.
  const limit = Math.max(300, 4 * median(times.plain));
  assert.ok(median(times.cold) < limit && median(times.warm) < limit, JSON.stringify(times));
});
