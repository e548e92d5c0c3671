// Tests that a blocked log stops neither the clients, nor the other destination, nor a shutdown.
//
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { BlockableLog } from '../lib/blockable_log.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

test('a blocked log drops lines, and reports their number', async (t) => {
  const log = new BlockableLog();
  t.after(() => log.close());
  const server = await Server.start({ config: { ...log.config, 'logging.requests': 'all', 'logging.level': 'info' } });
  t.after(() => server.kill());
  const root = server.root();
  const problem = async () =>
    String(await root.rows("SELECT message FROM system.problems WHERE problem = 'log_blocked'"));
  await root.ok('CREATE TABLE t (id SERIAL PRIMARY KEY)');
  assert.equal(await problem(), '');

  log.block();
  const request = () => root.post(`/v1/api/${'x'.repeat(2000)}`, {});
  while (!/[1-9]\d* log lines/.test(await problem())) {
    for (let i = 0; i < 20; i++) await Promise.all(Array.from({ length: 20 }, request));
  }
  await root.ok('INSERT INTO t DEFAULT VALUES');
  await eventually(async () => assert.match(await problem(), /^A write to the log file has been blocked for \d+ s/));
  assert.match(server.log(), /\/v1\/api\/sql.*\n$/);

  log.unblock();
  const [, dropped] = await eventually(
    () => /dropped (\d+) lines, because the log file/.exec(log.text) ?? assert.fail(),
  );
  assert.equal(
    await problem(),
    `Recent writes to the log file were too slow, and ${dropped} log lines have been dropped`,
  );

  log.block();
  await server.stop();
});
