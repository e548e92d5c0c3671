// Tests that the Overview, Live queries and Metrics pages reflect the state of the server.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from '../../tests/it/lib/test.js';
import { Socket } from '../../tests/it/lib/ws.js';
import { loadSampleData } from './lib/sample.js';
import { logIn, startServer } from './lib/ui.js';

const server = await startServer();
await loadSampleData(server);

const QUERY = 'SELECT id, content FROM chat.messages WHERE conversation_id = 42';

test('a live query is listed with its subscribers, and one subscription is killed', async () => {
  const sockets = [];
  for (const name of ['ada', 'ben']) {
    const socket = await Socket.open(await server.createUser(name, 'dba'));
    socket.subscribe('talk', QUERY);
    await socket.find(({ type }) => type === 'subscription_ack');
    sockets.push(socket);
  }
  const { page, check } = await logIn(server, 'live');
  const row = page.getByRole('table', { name: 'Live queries' }).getByRole('row').filter({ hasText: QUERY });
  await row.getByRole('cell', { name: '2', exact: true }).waitFor();
  await server.root().ok("INSERT INTO chat.messages (conversation_id, role, content) VALUES (42, 'user', 'Hello')");
  // The row shows two delivered changes, one per subscriber.
  await row.getByRole('cell', { name: '2', exact: true }).nth(1).waitFor();

  await row.getByRole('link').click();
  const panel = page.getByRole('complementary', { name: 'Live query' });
  await panel.getByRole('row').filter({ hasText: 'ben' }).getByRole('button', { name: 'Kill' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Kill live query' }).click();
  await sockets[1]!.find(({ type }) => type === 'error');
  await panel.getByRole('row').filter({ hasText: 'ben' }).waitFor({ state: 'detached' });
  assert.deepEqual(await server.root().rows('SELECT user_id FROM system.live'), [['ada']]);
  await Promise.all(sockets.map((socket) => socket.close()));
  check();
});

test('without subscriptions, the Live queries page shows its empty state', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'live');
  await page.getByRole('heading', { name: 'No live queries' }).waitFor();
  check();
});

test('the overview draws charts that are labeled with their values', async () => {
  const { page, check } = await logIn(server, 'overview');
  await page.getByRole('heading', { name: 'Healthy' }).waitFor();
  await page.getByRole('img', { name: /^Commits per second/ }).waitFor();
  await page.getByRole('img', { name: /^Memory, last .*: current [^,]*MB,/ }).waitFor();
  check();
});

test('dragging on a chart selects a time range, which links to the server log', { list: 'qualify' }, async () => {
  const { page, check } = await logIn(server, 'metrics');
  const chart = page.getByRole('slider', { name: 'Requests per second, time' });
  const { x, y, width } = (await chart.boundingBox())!;
  await page.mouse.move(x + width * 0.4, y + 40);
  await page.mouse.down();
  await page.mouse.move(x + width * 0.6, y + 40, { steps: 4 });
  await page.mouse.up();
  await page.getByRole('link', { name: 'View server log' }).click();
  await page.getByRole('heading', { name: 'Server log' }).waitFor();
  await page.getByRole('button', { name: /^\d\d:\d\d:\d\d to \d\d:\d\d:\d\d$/ }).waitFor();
  await page.getByRole('button', { name: 'Any time' }).click();
  await page.getByRole('button', { name: 'Any time' }).click();
  await page.getByRole('menuitem', { name: 'Last hour' }).click();
  await page.getByRole('button', { name: /^Since / }).waitFor();
  check();
});
