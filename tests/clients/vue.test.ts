// Compiles the component of the Vue guide, and shows it to a member of a room and to an outsider.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';
import { bundle, openBrowser, Site } from '../../sdk/test/lib/browser.js';
import { blocks } from '../../sdk/test/lib/documents.js';
import { eventually } from '../it/lib/random.js';
import { Server } from '../it/lib/server.js';
import { installed, missing } from './example.js';

test('the Vue component follows its room, which only members can see', { skip: missing('vue') }, async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const migration = join(import.meta.dirname, '../../examples/team-chat/migrations/0001_start.sql');
  await server.root().all(readFileSync(migration, 'utf8'));
  const [ada, eve] = await Promise.all(['ada', 'eve'].map((name) => server.createUser(name)));
  await ada.ok("INSERT INTO team.people (name) VALUES ('Ada')");
  const lisbon = await ada.value("SELECT team.create_room('Lisbon')");
  const oslo = await ada.value("SELECT team.create_room('Oslo')");

  const { parse, compileScript } = createRequire(installed('vue', 'package.json'))('vue/compiler-sfc');
  const { descriptor } = parse(blocks('docs/guides/vue.md', 'vue'));
  const program = `${compileScript(descriptor, { id: 'room', inlineTemplate: true, genDefaultAs: 'Room' }).content}
    import { Auth, createClient } from '@kalamdb/client';
    import { createApp, h } from 'vue';
    const client = createClient({ url: '${server.url}', auth: Auth.jwt(location.search.slice(1)) });
    const room = shallowRef('${lisbon}');
    onhashchange = () => (room.value = location.hash.slice(1));
    createApp(() => h(Room, { client, room: room.value })).mount('main');`;
  const files = {
    'index.html': '<!doctype html><main></main><script type="module" src="page.js"></script>',
    'page.js': await bundle(program, { nodePaths: [installed('vue', 'node_modules')] }),
  };
  const [site, browser] = await Promise.all([Site.start(files, server.url), openBrowser()]);
  t.after(() => Promise.all([site.stop(), browser.close()]));

  const page = await site.open(browser, `?${ada.token}`);
  const shows = (...texts: string[]) =>
    eventually(async () => assert.deepEqual(await page.locator('li').allTextContents(), texts));
  await page.click('button');
  await eventually(async () => assert.equal(await ada.value('SELECT count(*) FROM team.messages'), '1'));
  await ada.ok("INSERT INTO team.messages (room, body) VALUES ($1, 'Olá'), ($2, 'Hei')", [lisbon, oslo]);
  await shows('Olá', 'Hello from Vue');
  await page.evaluate(`location.hash = '${oslo}'`);
  await shows('Hei');

  const outside = await site.open(browser, `?${eve.token}`);
  await outside.locator('ul[aria-busy=false]').waitFor({ state: 'attached' });
  assert.equal(await outside.locator('li, p').count(), 0);
  assert.deepEqual(site.errors, []);
});
