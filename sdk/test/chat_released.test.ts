// Uses the team chat's page of version 0.1.0 while its project is converted and released again. The archive
// lib/chat_of_0_1_0.tar.gz has that version's page, migrations and kalam.toml, and the sources of its SDK. Never change it.
// Options: { tier: 'slow' }
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { createProject } from '../../tests/it/lib/project.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import { buildPage, openBrowser } from './lib/browser.js';
import { password, signUp, visit } from './lib/team_chat.js';

const config = { 'auth.allow_signup': true, 'auth.confirm_email': false, 'security.user_statements': 'listed' };

test('a page of version 0.1.0 works with the current template', async (t) => {
  const [server, browser] = await Promise.all([Server.start({ config }), openBrowser()]);
  t.after(() => Promise.all([browser.close(), server.stop()]));
  const root = server.root();
  const p = createProject(t, {}, { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() });
  await server.createUser('backend', 'service');
  await p.run(`mkdir old && cd old && tar xzf ${import.meta.dirname}/lib/chat_of_0_1_0.tar.gz && kalam migrate`);

  const old = join(p.dir, 'old');
  const http = createServer(await buildPage(old, { env: { KALAMDB_URL: server.url }, sdk: old }));
  await once(http.listen(0, '127.0.0.1'), 'listening');
  t.after(() => http.close().closeAllConnections());
  const site = `http://127.0.0.1:${(http.address() as AddressInfo).port}/`;

  // Ada's page stays open, and has a queued message with a file during the release.
  const ada = await signUp(browser, site, 'Ada');
  await ada.enter('New room', 'Lisbon');
  const invitation = await ada.invite();
  await ada.page.context().setOffline(true);
  await ada
    .field('Attach a file')
    .setInputFiles({ name: 'plan.txt', mimeType: 'text/plain', buffer: Buffer.from('9') });
  await ada.send('The plan');
  await ada.shows('[aria-busy=true] :is(p, a)', 'The plan', 'plan.txt');
  await p.run('kalam init --template team-chat new && cd new && kalam migrate --prune');
  await ada.page.context().setOffline(false);
  await ada.reads('The plan');

  const first = await signUp(browser, site + invitation, 'Ben');
  await first.button('Join the room').click();
  await first.reads('The plan');
  await first.button('Log out').click();
  await first.button('Log in').waitFor();
  const ben = await visit(browser, site);
  await ben.field('Email').fill('Ben@example.org');
  await ben.enter('Password', password);
  await ben.open('Lisbon');
  assert.equal(await (await fetch((await ben.page.getAttribute('.attachment[href]', 'href'))!)).text(), '9');

  await ben.act('The plan', 'Reply');
  await ben.send('Too early, @Ada');
  await ada.shows('article blockquote', 'The plan');
  await ada.act('The plan', 'Edit');
  await ada.enter('Edited message', 'The new plan');
  await ben.shows('article blockquote', 'The new plan');
  await ben.act('The new plan', '👍');
  await ada.shows('.reaction', '👍 1');
  await ben.page.locator('.reaction').click();
  await ada.shows('.reaction');
  await ben.act('Too early, @Ada', 'Delete');
  await ada.shows('article p', 'The new plan');

  // The SDK of that version replaces the literal LIMIT of a watch with a parameter, which paging raises.
  await root.ok(`INSERT INTO team.messages (room, body)
    SELECT id, 'Note ' || i FROM team.rooms, generate_series(1, 120) i ORDER BY i`);
  await ben.reads('Note 120');
  assert.equal(await ben.message('The new plan').count(), 0);
  await eventually(async () => {
    await ben.page.locator('.older').evaluateAll(([element]) => element?.scrollIntoView());
    assert.equal(await ben.message('The new plan').count(), 1);
  }, 40_000);
  await ada.button('Search').click();
  await ada.enter('Search this room', 'plan');
  await ada.page.locator('.result').click();
  await ada.shows('[aria-current=true] p', 'The new plan');

  await ada.button('Members').click();
  await ada.button('Message Ben').click();
  await ada.page.locator('main h2', { hasText: 'Ben' }).waitFor();
  await ada.send('Only for you');
  await ben.open('Ada');
  await ben.reads('Only for you');

  assert.deepEqual([...ada.errors, ...first.errors, ...ben.errors], []);
  assert.deepEqual(await root.rows('SELECT sql FROM system.unlisted_statements'), []);
});
