// Runs programs that were written for three earlier versions of the client against the current client and server. They
// run on the current, the oldest and the newest version of Node, and in a page with a strict Content-Security-Policy.
// The repository's type check verifies that they still compile.
import assert from 'node:assert/strict';
import { after, before, beforeEach } from 'node:test';
import type { Browser } from 'playwright-core';
import { Server } from '../../tests/it/lib/server.js';
import { test } from '../../tests/it/lib/test.js';
import * as kalamLink from './generations/kalam_link.js';
import { runProgram } from './generations/lib.js';
import * as v04 from './generations/v04.js';
import * as v08 from './generations/v08.js';
import { openBrowser } from './lib/browser.js';
import { nodes, runInPage, runOnNode } from './lib/program.js';

const programs = { kalam_link: kalamLink, v04, v08 };

let server: Server;
let browser: Browser;
before(async () => {
  [server, browser] = await Promise.all([Server.start(), openBrowser()]);
  await server.root().ok(`CREATE USER admin WITH PASSWORD 'Admin-Pass-1' ROLE 'dba'`);
});
beforeEach(async () => {
  await server.root().all(`DROP NAMESPACE IF EXISTS chat CASCADE; CREATE NAMESPACE chat;
    CREATE TABLE chat.messages (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), conversation_id BIGINT DEFAULT 1,
      room TEXT, role TEXT, content TEXT, created_at TIMESTAMP DEFAULT NOW());
    CREATE TABLE chat.typing_events (id INT PRIMARY KEY, who TEXT);
    CREATE TABLE chat.letters (id TEXT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER');
    CREATE TABLE chat.notes (id TEXT PRIMARY KEY, body TEXT);
    CREATE TABLE chat.inbox (id BIGINT PRIMARY KEY, body TEXT)`);
});
after(async () => {
  await browser.close();
  await server.stop();
});

for (const [name, program] of Object.entries(programs)) {
  test(`${name} on this Node`, () => runProgram(program, server.url, server.rootToken()));
  for (const [other, node] of nodes) {
    test(`${name} on ${other}`, { tier: 'slow' }, () => runOnNode(node, `generations/${name}`, server));
  }
  test(`${name} in a page`, { tier: 'slow' }, async () => {
    assert.deepEqual(await runInPage(browser, `generations/${name}`, server), []);
  });
}
