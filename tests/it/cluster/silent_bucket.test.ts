// Tests a follower that applies changes of archived rows whose files it has not downloaded.
import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';
import { findLeader, startCluster } from '../lib/cluster.js';
import { flush } from '../lib/cold.js';
import { FaultyStore } from '../lib/faultystore.js';
import { Client } from '../lib/http.js';
import { startGcs } from '../lib/objectstores.js';
import { becomes, disconnect, watch } from '../lib/realtime.js';
import type { Server } from '../lib/server.js';
import { connect, publishableKey, supabaseConfig } from '../lib/supabase.js';
import { test } from '../lib/test.js';
import { Watcher } from '../lib/watcher.js';

let nodes: Server[], leader: Server, follower: Server;
let store: Awaited<ReturnType<typeof startGcs>>, proxy: FaultyStore;
let ann: Client; // connects to the follower

before(async () => {
  store = await startGcs();
  proxy = await FaultyStore.start(String(store.config.endpoint));
  nodes = await startCluster({
    config: {
      ...supabaseConfig,
      'supabase.user_sql': true,
      'storage.resident_bytes': 0,
      'storage.credentials_secret': 'fedcba98'.repeat(8),
    },
  });
  leader = await findLeader(nodes);
  follower = nodes.find((node) => node !== leader)!;
  await leader.root().ok(`CREATE STORAGE far TYPE gcs BUCKET '${store.bucket}'
    CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify({ endpoint: proxy.endpoint })}'`);
  const { token } = await leader.createUser('ann');
  ann = new Client(
    () => follower.url,
    () => token,
    'ann',
  );
});
afterEach(() => proxy.heal());
after(async () => {
  await Promise.all(nodes.map((node) => node.stop()));
  await proxy.stop();
  await store.stop();
});

/** Creates a table with the rows 1 to 20 in room 1, and row 0 in a hidden room. */
async function create(table: string): Promise<void> {
  await leader.root().all(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, room INT) WITH (STORAGE_ID = 'far');
    CREATE POLICY visible ON ${table} USING (room > 0);
    INSERT INTO ${table} SELECT i, least(i, 1) FROM generate_series(0, 20) s(i)`);
  assert.equal(await ann.value(`SELECT count(*) FROM ${table}`), '20');
}

/** Archives the rows, so that only the leader has a copy of their file. */
async function archive(table: string): Promise<void> {
  await flush(leader.root(), `public.${table}`);
  await leader.root().rows(`SELECT * FROM ${table}`);
}

test('edits of hidden archived rows do not keep resyncing a subscriber', async (t) => {
  await leader.root().all(`CREATE SHARED TABLE hidden (id INT PRIMARY KEY, room INT) WITH (STORAGE_ID = 'far');
    CREATE POLICY visible ON hidden USING (room > 0);
    INSERT INTO hidden SELECT i, 0 FROM generate_series(1, 1000) s(i)`);
  await archive('hidden');
  await leader.root().ok('INSERT INTO hidden VALUES (0, 7)');
  const watcher = await Watcher.open(ann, ['SELECT id, _seq FROM hidden WHERE room = 7']);
  t.after(() => watcher.socket.close());
  let id = 0;
  const editResyncs = async () => {
    const { resyncs } = watcher.copies[0];
    await leader.root().ok(`UPDATE hidden SET room = -1 WHERE id = ${++id}`);
    await watcher.check('an edit');
    return watcher.copies[0].resyncs > resyncs;
  };

  await proxy.inject({ kind: 'delay', ms: 700 }); // the download outlasts the follower's wait
  while (await editResyncs()) assert.ok(id < 990, 'the follower never downloads the file');
  for (let i = 0; i < 10; i++) assert.equal(await editResyncs(), false);
});

test('a follower applies the log while a bucket is silent, and its subscribers catch up', async (t) => {
  await create('silent');
  const watcher = await Watcher.open(ann, ['SELECT id, room, _seq FROM silent WHERE room = 1']);
  t.after(() => watcher.socket.close());
  await archive('silent');
  await proxy.inject({ kind: 'hang' });
  for (let id = 1; id <= 10; id++) {
    await leader.root().ok(`UPDATE silent SET room = 2 WHERE id = ${id}`);
  }
  await leader.root().ok('DELETE FROM silent WHERE id = 11 RETURNING room');
  assert.equal(await follower.root().value('SELECT room FROM silent WHERE id = 10'), 2);
  await becomes(() => watcher.copies[0].snapshot().length, 9);

  await proxy.heal();
  await watcher.check('the outage');
});

test('a channel receives the old versions from the bucket, under its policies', async (t) => {
  await create('healthy');
  const client = connect(follower, publishableKey, ann.token);
  t.after(() => disconnect([client]));
  const { events, states } = await watch(client, 'healthy');
  await archive('healthy');
  await leader.root().all(`BEGIN; DELETE FROM healthy WHERE id <= 1; UPDATE healthy SET room = 2 WHERE id = 2; COMMIT`);
  await becomes(
    () => events,
    [
      ['DELETE', {}, { id: 1 }],
      ['UPDATE', { id: 2, room: 2 }, { id: 2, room: 1 }],
    ],
  );
  assert.deepEqual(states, []);
});

test('a channel does not need the bucket for updates that it does not receive', async (t) => {
  await create('unrelated');
  const client = connect(follower, publishableKey, ann.token);
  t.after(() => disconnect([client]));
  const { ids, states } = await watch(client, 'unrelated', { filter: 'room=lt.2' });
  await archive('unrelated');
  await proxy.inject({ kind: 'status', status: 403, code: 'AccessDenied' });
  await leader.root().ok('UPDATE unrelated SET room = -1 WHERE id = 0'); // fails the policy
  await leader.root().ok('UPDATE unrelated SET room = 2 WHERE id = 1'); // fails the filter
  await leader.root().ok('UPDATE unrelated SET room = 1 WHERE id = 1');
  await becomes(ids, [1]);
  assert.deepEqual(states, []);
});

test('subscribers get an error if a deleted row is unavailable', async (t) => {
  await create('denied');
  const client = connect(follower, publishableKey, ann.token);
  const { states } = await watch(client, 'denied', { filter: 'room=eq.1' });
  const watcher = await Watcher.open(ann, ['SELECT id, room FROM denied WHERE room = 1']);
  t.after(() => Promise.all([disconnect([client]), watcher.socket.close()]));
  await flush(leader.root(), 'public.denied');
  await proxy.inject({ kind: 'status', status: 403, code: 'AccessDenied' });
  await leader.root().ok('DELETE FROM denied WHERE id = 1'); // the leader does not read the row
  await watcher.socket.find((message) => message.type === 'error');
  await becomes(() => states[0], 'CHANNEL_ERROR');
});
