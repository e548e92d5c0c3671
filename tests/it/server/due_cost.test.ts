// Tests that the users whose data expires or is purged together share commits.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob, jobOf } from '../lib/cold.js';
import { populate, populationConfig, storeWorkOf } from '../lib/population.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, test } from '../lib/test.js';
import { workOf } from '../lib/work.js';

const [FEW, MANY] = [20, 220];
const config = {
  ...populationConfig,
  'flush.default_time_interval': 3600,
  'storage.durability': 'async',
  'storage.user_shards': 1,
};

/** Starts a server on which each user has history, a tombstone, a stored response and a stream that expires. */
async function start(users: number) {
  const clock = adjustableClock();
  const server = await Server.start({ config, env: clock.env });
  const root = server.root();
  await root.all(`CREATE USER TABLE notes (id INT PRIMARY KEY) WITH (HISTORY = '1 day');
    CREATE USER TABLE drafts (id INT PRIMARY KEY)`);
  const sessions = await populate(server, users, async (client, { access_token }) => {
    const sql = 'INSERT INTO notes VALUES (1); INSERT INTO drafts VALUES (1), (2)';
    assert.ok((await client.post('/v1/api/sql', { sql }, { 'idempotency-key': 'first' })).ok);
    await client.ok('DELETE FROM drafts WHERE id = 1');
    const headers = { authorization: `Bearer ${access_token}`, 'stream-ttl': '86400' };
    assert.equal((await fetch(`${server.url}/v1/streams/log`, { method: 'PUT', headers })).status, 201);
  });
  await settle(server);

  const sum = async (sql: string) => {
    const counts = await Promise.all(sessions.map(({ user }) => root.value(`EXECUTE AS USER '${user.id}' (${sql})`)));
    return counts.reduce<number>((total, count) => total + Number(count), 0);
  };
  return { server, root, clock, sum };
}

describe('work for many users', { concurrency: true }, () => {
  test('expiry needs no commit for each user', async () => {
    const expire = async (users: number) => {
      const { server, clock, sum } = await start(users);
      await using _ = server;
      const tombstones = () => sum('SELECT count(*) FROM drafts WHERE _deleted');
      const changes = () => sum('SELECT count(*) FROM system.changes');
      assert.deepEqual([await tombstones(), await changes()], [users, users]);
      const work = await storeWorkOf(server, () => clock.advance({ days: 8 }, server));
      clock.set(-8 * 24); // Queries hide the tombstones and changes that have expired, but are still stored.
      assert.deepEqual([await tombstones(), await changes()], [0, 0]);
      return work;
    };
    const [few, many] = await Promise.all([expire(FEW), expire(MANY)]);
    const report = JSON.stringify({ few, many });
    assert.ok(many.commits - few.commits < (MANY - FEW) / 4, report);
    assert.ok(many.keys - few.keys < 50 * (MANY - FEW), report);
  });

  test("a purge needs no commit for each user's history, and reads no user's keys for a SHARED table", async () => {
    const { server, root } = await start(MANY);
    await using _ = server;
    const purge = async (table: string) => {
      await awaitJob(root, jobOf(await root.message(`PURGE TABLE ${table}`))!);
    };
    await root.all(`CREATE SHARED TABLE posts (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day');
      CREATE INDEX ON posts USING gin (to_tsvector('english', body)); INSERT INTO posts VALUES (1, 'one')`);
    await settle(server);

    const { keys } = await workOf(server, () => purge('posts'));
    assert.ok(keys < MANY, `${keys} keys`);
    const { commits } = await storeWorkOf(server, () => purge('notes'));
    assert.ok(commits < MANY / 8, `${commits} commits`);
  });
});
