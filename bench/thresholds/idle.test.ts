// Checks the memory and the CPU time of an idle server.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { sleep } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';

test('an idle server uses little memory and CPU time', async (t) => {
  await using server = await Server.start();
  await server.root().ok('SELECT 1');
  const status = readFileSync(`/proc/${server.pid}/status`, 'utf8');
  const ownKb = Number(/RssAnon:\s+(\d+)/.exec(status)![1]); // excludes the pages of the executable and its libraries
  await sleep(2000); // the watchdog keeps sampling for this long after the last statement
  const before = server.threadCpuNs(); // cpuMs() is too coarse: it rounds user and system time to 10 ms each
  await sleep(2000);
  const usedMs = (server.threadCpuNs() - before) / 1e6;
  t.diagnostic(`${ownKb} kB of memory, and ${usedMs} ms of CPU time in two seconds`);
  assert.ok(usedMs <= 20);
  assert.ok(ownKb < 8 * 1024);
});
