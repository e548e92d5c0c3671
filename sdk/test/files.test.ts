// Tests file uploads on the current, the oldest and the newest version of Node, and in a page on another origin.
import { after, before, beforeEach } from 'node:test';
import { Server } from '../../tests/it/lib/server.js';
import { slowIf, test } from '../../tests/it/lib/test.js';
import { openBrowser } from './lib/browser.js';
import { nodes, runInPage, runOnNode } from './lib/program.js';

let server: Server;
before(async () => {
  server = await Server.start();
  await server.root().ok('CREATE NAMESPACE sdk');
});
beforeEach(async () => {
  await server.root().all(`DROP TABLE IF EXISTS sdk.docs;
    CREATE TABLE sdk.docs (id INT PRIMARY KEY, scan FILE) WITH (TYPE = 'USER')`);
});
after(async () => {
  await server.stop();
});

for (const [name, node] of [['this Node', process.execPath] as const, ...nodes]) {
  test(`uploads on ${name}`, { tier: slowIf(name !== 'this Node') }, () =>
    runOnNode(node, 'upload_program', server, '--no-warnings'),
  );
}

test('uploads in a page', { tier: 'slow' }, async () => {
  const browser = await openBrowser();
  try {
    await runInPage(browser, 'upload_program', server);
  } finally {
    await browser.close();
  }
});
