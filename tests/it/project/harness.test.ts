// Tests the diagnostics of the test helpers.
import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { test } from 'node:test';
import { Server } from '../lib/server.js';

test('the exit status and log of a server are printed, unless the test has killed it', async (t) => {
  const printed = t.mock.method(console, 'error', () => undefined).mock;
  const server = await Server.start();
  await server.kill();
  assert.equal(printed.callCount(), 0);

  await server.start();
  appendFileSync(server.logFile, 'the last line\n');
  process.kill(server.pid, 'SIGKILL');
  await server.wait();
  assert.match(String(printed.calls[0].arguments[0]), /exited with SIGKILL.*the last line/s);
});
