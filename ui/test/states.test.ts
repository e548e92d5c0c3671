// Tests a page during a server outage. The page must keep its data, show a banner, and recover automatically.
//
// Options: { list: 'test-long' }
import { test } from 'node:test';
import { loadSampleData } from './lib/sample.js';
import { logIn, startServer } from './lib/ui.js';

const server = await startServer();
await loadSampleData(server);

test('the overview keeps its data while the server is down, and recovers after a restart', async () => {
  const { page, check } = await logIn(server, 'overview', { expected: /Failed to load|ERR_|WebSocket/ });
  await page.getByRole('heading', { name: 'Healthy' }).waitFor();
  await page.getByRole('img', { name: /^Memory/ }).waitFor();
  await server.stop();
  await page.getByText('The server is not responding').waitFor();
  await page.getByRole('heading', { name: 'Not responding' }).waitFor();
  await page.getByRole('img', { name: /^Memory/ }).waitFor();
  await page.getByRole('alert').waitFor({ state: 'detached' });
  await server.restart();
  await page.getByRole('heading', { name: 'Healthy' }).waitFor();
  check();
});
