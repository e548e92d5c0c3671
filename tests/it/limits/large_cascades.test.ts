// Tests that RETAIN and erasures run a cascade in batches if it exceeds the memory for one transaction.
// Options: { list: 'test-long', singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { adjustableClock } from '../lib/clock.js';
import { erase } from '../lib/erasure.js';
import type { Client } from '../lib/http.js';
import { withMemory } from '../lib/memory_limit.js';
import { eventually } from '../lib/random.js';
import { isSanitized, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const ROWS = 50_000;
const ANN = '00000000-0000-4000-8000-000000000001';
const wrapper = withMemory(256);
const config = { 'server.workers': 2, 'execution.writers': 1, 'auth.jwt_expiry_hours': 1000 };

const children = `
  CREATE TABLE threads (id INT PRIMARY KEY, room INT REFERENCES rooms ON DELETE CASCADE);
  CREATE TABLE lines (id INT PRIMARY KEY, thread INT REFERENCES threads ON DELETE CASCADE, body TEXT);
  CREATE INDEX ON lines (thread);
  CREATE TABLE links (id INT PRIMARY KEY, room INT REFERENCES rooms ON DELETE SET NULL);
  CREATE TABLE holds (thread INT PRIMARY KEY REFERENCES threads)`;

async function fillRoom(root: Client, room: number, rows: number): Promise<void> {
  await root.all(`INSERT INTO threads VALUES (${room}, ${room}); INSERT INTO links VALUES (${room}, ${room})`);
  for (let at = room * ROWS; at < room * ROWS + rows; at += 2000) {
    await root.ok(`INSERT INTO lines SELECT g, ${room}, repeat('x', 200) FROM generate_series(${at}, ${at + 1999}) g`);
  }
}
const lines = (root: Client) => root.rows('SELECT thread, count(*)::INT FROM lines GROUP BY 1 ORDER BY 1');
const links = async (root: Client) => (await root.rows('SELECT room FROM links ORDER BY id')).flat();

test('RETAIN deletes a large cascade, but no part of a protected one', {
  skip: isSanitized,
  list: 'test-long',
}, async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ config, wrapper, env: clock.env });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE TABLE rooms (id INT PRIMARY KEY, at TIMESTAMPTZ); CREATE INDEX ON rooms (at); ${children};
    INSERT INTO rooms VALUES (1, '2020-01-01'), (2, '2020-01-02'), (3, now())`);
  for (const room of [1, 2, 3]) await fillRoom(root, room, room < 3 ? ROWS : 2000);
  await root.ok('INSERT INTO holds VALUES (1)');
  await root.fail('DELETE FROM rooms WHERE id = 2', undefined, /memory/);

  await root.ok("ALTER TABLE rooms SET (RETAIN = '30 days', RETAIN_BY = 'at')");
  await eventually(async () => {
    await clock.advance({ minutes: 21 }, server);
    assert.deepEqual(await root.rows('SELECT id FROM rooms ORDER BY id'), [[1], [3]]);
  });
  assert.deepEqual(await lines(root), [
    [1, ROWS],
    [3, 2000],
  ]);
  assert.deepEqual(await links(root), [1, null, 3]);
});

for (const [name, founder, options] of [
  ['an owned row', 'UUID', "WITH (OWNER_COLUMN = 'founder')"],
  ['the account', 'UUID REFERENCES auth.users ON DELETE CASCADE', ''],
]) {
  test(`an erasure deletes a large cascade from ${name}`, { skip: isSanitized }, async (t) => {
    const server = await Server.start({ config, wrapper });
    t.after(() => server.stop());
    const root = server.root();
    const bob = ANN.replace(/1$/, '2');
    for (const user of [ANN, bob]) await server.createUser(user);
    await root.all(`CREATE TABLE rooms (id INT PRIMARY KEY, founder ${founder}) ${options}; ${children};
      ALTER TABLE threads ADD author UUID DEFAULT '${bob}' REFERENCES auth.users ON DELETE CASCADE;
      INSERT INTO rooms VALUES (1, '${ANN}'), (2, '${bob}')`);
    await fillRoom(root, 1, ROWS);
    await fillRoom(root, 2, 2000);
    await root.fail('DELETE FROM rooms WHERE id = 1', undefined, /memory/);

    assert.deepEqual((await erase(root, ANN)).kept, []);
    assert.deepEqual(await root.rows('SELECT id FROM rooms'), [[2]]);
    assert.deepEqual(await lines(root), [[2, 2000]]);
    assert.deepEqual(await links(root), [null, 2]);
  });
}
