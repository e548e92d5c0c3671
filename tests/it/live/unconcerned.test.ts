// Tests that a write causes no work for the subscriptions that it does not concern.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { scaled, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';

let server: Server;
let root: Client;
let amy: Client;
before(async () => {
  server = await Server.start({
    config: { 'live.reevaluate_min_interval_ms': 1, 'rate_limit.max_queries_per_sec': 0 },
  });
  root = server.root();
  amy = await server.createUser('amy');
});
after(() => server.stop());

const MINE = 'SELECT room FROM c.members WHERE user_id = CURRENT_USER()';
const THROUGH_MESSAGE = 'EXISTS (SELECT FROM c.messages m WHERE m.id = message)';
const REACTIONS = 'SELECT message, emoji, _seq FROM c.reactions';

/** Creates a chat in which Amy is a member of room 1, which has the odd messages. */
async function createChat(messages: number, reactionPolicy = THROUGH_MESSAGE): Promise<void> {
  await root.all(`DROP NAMESPACE IF EXISTS c CASCADE; CREATE NAMESPACE c;
    CREATE TABLE c.rooms (id INT PRIMARY KEY, owner TEXT, at INT);
    CREATE TABLE c.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
    CREATE TABLE c.messages (id BIGINT PRIMARY KEY, room INT); CREATE INDEX ON c.messages (room);
    CREATE TABLE c.reactions (message INT, emoji INT, PRIMARY KEY (message, emoji));
    CREATE POLICY see ON c.rooms USING (owner = CURRENT_USER() OR id IN (${MINE}) OR EXISTS (${MINE} AND room = 3));
    CREATE POLICY see ON c.messages USING (room IN (${MINE}));
    CREATE POLICY see ON c.reactions USING (${reactionPolicy});
    INSERT INTO c.rooms SELECT i, 'zoe', 0 FROM generate_series(0, 4) i;
    INSERT INTO c.members VALUES ('amy', 1);
    INSERT INTO c.messages SELECT i, i % 2 FROM generate_series(1, ${messages}) i`);
}

/** Asserts that the statements cause neither a run of a query nor a read from storage. */
async function assertNoWork(watcher: Watcher, writes: string[]): Promise<void> {
  const work = async (since: string) => {
    await watcher.check(since);
    return root.rows('SELECT query, runs, run_us FROM system.live ORDER BY live_id');
  };
  const expected = await work('earlier writes');
  for (const write of writes) {
    await root.all(write);
    assert.deepEqual(await work(write), expected, write);
  }
}

test('a query under a policy with OR runs only for the rows of its arms', async () => {
  await createChat(0);
  const watcher = await Watcher.open(amy, ['SELECT id FROM c.rooms ORDER BY at DESC, id LIMIT 3']);
  await assertNoWork(watcher, ['UPDATE c.rooms SET at = 9 WHERE id <> 1']);
  await watcher.socket.close();
});

test('a message without reactions does not reload the sets of a policy that reads messages', async () => {
  await createChat(400);
  const watcher = await Watcher.open(amy, [
    REACTIONS,
    `${REACTIONS} WHERE message IN (1, 2, 1001)`,
    `${REACTIONS} WHERE message > 300`,
  ]);
  await assertNoWork(watcher, [
    'INSERT INTO c.messages VALUES (1001, 1), (1002, 0), (0, 1)',
    'INSERT INTO c.reactions VALUES (1001, 1), (1002, 1), (0, 1)',
    'DELETE FROM c.messages WHERE id IN (1, 301)',
    'INSERT INTO c.reactions VALUES (1, 1), (301, 1)',
  ]);
  assert.deepEqual(
    watcher.copies.map((copy) => copy.rows.size),
    [2, 1, 1],
  );
  await root.ok('DELETE FROM c.members WHERE TRUE');
  await watcher.check('leaving the room');
  assert.deepEqual(
    watcher.copies.map((copy) => copy.resyncs),
    [0, 0, 0],
  );
  await watcher.socket.close();
});

test('a large commit reaches only the subscriptions that it concerns', async () => {
  await createChat(10);
  const queries = [1, 2, 3, 4, 5].flatMap((n) => [
    `SELECT count(*) AS n FROM c.messages WHERE id > ${n}`,
    `SELECT id, _seq FROM c.messages WHERE room = 1 AND id > ${n}`,
  ]);
  const watcher = await Watcher.open(amy, queries);
  await assertNoWork(watcher, ['INSERT INTO c.messages SELECT i, 7 FROM generate_series(100, 35000) i']);
  await root.ok('UPDATE c.messages SET room = CASE WHEN id % 5000 = 0 THEN 1 ELSE 8 END WHERE id >= 100');
  await watcher.check('moving some of the rows');
  await watcher.socket.close();
});

test('filters equal a SELECT while the rows that their policies read change at random', async () => {
  const r = seeded('policy sets');
  const policies = [
    THROUGH_MESSAGE,
    `emoji = 0 OR ${THROUGH_MESSAGE}`,
    'NOT EXISTS (SELECT FROM c.members WHERE room = message)',
    'message IN (SELECT id FROM c.messages WHERE room <> emoji)',
  ];
  const write = () => {
    const [id, room] = [r.int(30), r.int(4)];
    return r.pick([
      `INSERT INTO c.messages VALUES (${id}, ${room}) ON CONFLICT DO NOTHING`,
      `INSERT INTO c.messages VALUES (${id}, ${room}) ON CONFLICT (id) DO UPDATE SET room = ${room}`,
      `DELETE FROM c.messages WHERE id = ${id}`,
      `INSERT INTO c.reactions VALUES (${id}, ${r.int(3)}) ON CONFLICT DO NOTHING`,
      `DELETE FROM c.reactions WHERE message = ${id}; DELETE FROM c.messages WHERE id = ${r.pick([id, -1])}`,
      r.pick([
        `INSERT INTO c.members VALUES ('amy', ${room}) ON CONFLICT DO NOTHING`,
        `DELETE FROM c.members WHERE room = ${room}`,
        `INSERT INTO c.rooms VALUES (${room}, 'zoe', 0) ON CONFLICT (id) DO UPDATE SET owner = '${r.pick(['amy', 'zoe'])}', at = ${id}`,
        `DELETE FROM c.rooms WHERE id = ${room}`,
      ]),
    ]);
  };
  for (const policy of policies) {
    await createChat(20, policy);
    const watcher = await Watcher.open(amy, [
      ...['TRUE', 'message = 3', 'message IN (1, 2, 25)', 'message >= 12', 'message = 4 OR emoji = 1'].map(
        (where) => `${REACTIONS} WHERE ${where}`,
      ),
      'SELECT id, at, _seq FROM c.rooms',
      'SELECT id FROM c.rooms ORDER BY at, id LIMIT 2',
      'SELECT count(*) AS n FROM c.reactions',
    ]);
    for (let round = 0; round < scaled(50); round++) {
      const script = Array.from({ length: r.range(1, 4) }, write).join(';\n');
      await root.all(r.chance(0.5) ? `BEGIN; ${script}; COMMIT` : script);
      await watcher.check(`${script}\nunder ${policy}`);
    }
    await watcher.socket.close();
  }
});
