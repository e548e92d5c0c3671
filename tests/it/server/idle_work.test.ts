// Startup and an idle server cost the same for 200 and for 2,000 users.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { populate, populationConfig, storeWorkOf, workSoFar } from '../lib/population.js';
import { Server } from '../lib/server.js';
import { authOk, bearer } from '../lib/signup.js';

test('startup and idle work do not depend on the number of users', async (t) => {
  const flushes = { 'flush.check_interval_seconds': 1, 'flush.default_time_interval': 3600 };
  const clock = adjustableClock();
  await using server = await Server.start({ env: clock.env, config: { ...populationConfig, ...flushes } });
  const twoFlushChecks = async () => {
    await clock.advance({ seconds: 1 }, server);
    await clock.advance({ seconds: 1 }, server);
  };
  await server.root().all(`CREATE NAMESPACE a;
    CREATE TABLE a.t (id INT PRIMARY KEY, f FILE) WITH (TYPE = 'USER', HISTORY = '1 day');
    CREATE TOPIC a.topic; ALTER TOPIC a.topic ADD SOURCE a.t ON INSERT`);
  const measure = async (moreUsers: number) => {
    await populate(server, moreUsers, async (client, session) => {
      const sql = 'INSERT INTO a.t (id) VALUES (1), (2); DELETE FROM a.t WHERE id = 1';
      assert.equal((await client.post('/v1/api/sql', { sql }, { 'idempotency-key': 'k' })).status, 200);
      await authOk(server, 'refresh', undefined, bearer(session.refresh_token));
    });
    await server.restart();
    return { startup: await workSoFar(server), idle: await storeWorkOf(server, twoFlushChecks) };
  };
  const [few, many] = [await measure(200), await measure(1800)];
  t.diagnostic(JSON.stringify({ few, many }));
  // The margins allow for timers that fire more often in one run. Visiting each user once would add 1,800 keys.
  for (const phase of ['startup', 'idle'] as const) {
    assert.ok(few[phase].keys > 0 && many[phase].keys <= few[phase].keys + 300, `keys during ${phase}`);
    assert.ok(many[phase].commits <= few[phase].commits + 2, `commits during ${phase}`);
  }
});
