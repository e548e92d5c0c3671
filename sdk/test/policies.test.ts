// Tests watches on tables with policies. Rows appear and disappear when a membership changes, and optimistic writes
// that a policy rejects are rolled back.
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import { Auth, createClient, LogLevel, type Client, type Watch } from '@kalamdb/client';
import { eventually, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { Chaos } from './lib/chaos.js';

interface Post {
  id: number;
  room: number;
  author: string;
  body: string;
}
let server: Server;
let chaos: Chaos;
let token: string;
let client: Client;
const root = (sql: string) => server.root().all(sql);
const join = (room: number) => root(`INSERT INTO p.members VALUES ('ada', ${room})`);
const remove = (room: number) => root(`DELETE FROM p.members WHERE room = ${room}`);

before(async () => {
  server = await Server.start();
  chaos = await Chaos.start(server.port, seeded('policies'));
  token = (await server.createUser('ada')).token;
});
beforeEach(async () => {
  await client?.disconnect();
  const mine = 'room IN (SELECT room FROM p.members WHERE user_id = CURRENT_USER())';
  await root(`DROP NAMESPACE IF EXISTS p CASCADE;
    CREATE TABLE p.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
    CREATE TABLE p.posts (id INT PRIMARY KEY, room INT, author TEXT DEFAULT CURRENT_USER(), body TEXT);
    CREATE POLICY see ON p.posts FOR SELECT USING (${mine});
    CREATE POLICY say ON p.posts FOR INSERT WITH CHECK (${mine} OR room = 0);
    CREATE POLICY edit ON p.posts FOR UPDATE USING (${mine} AND author = CURRENT_USER());
    INSERT INTO p.posts VALUES (1, 1, 'ben', 'a'), (2, 2, 'ben', 'b'), (3, 1, 'ada', 'c'), (4, 2, 'ben', 'd')`);
  client = createClient({ url: chaos.url, auth: Auth.jwt(token), logLevel: LogLevel.None });
});
after(async () => {
  await client.disconnect();
  chaos.stop();
  await server.stop();
});

const bodies = (watch: Watch<Post>) =>
  watch
    .getSnapshot()
    .rows.map(({ body }) => body)
    .join('');
async function follow(...query: [string, object?]): Promise<Watch<Post>> {
  const watch = client.watch<Post>(...query);
  watch.subscribe(() => undefined);
  await watch.ready();
  return watch;
}

test('rows appear and disappear with a membership, even while the client is disconnected', async () => {
  // Cover three kinds of live query: one that identifies rows by primary key, one that the server re-evaluates, and one
  // that identifies rows by _seq.
  const watches = await Promise.all([
    follow('p.posts', { orderBy: '_seq' }),
    follow('p.posts', { last: 3 }),
    follow('SELECT body FROM p.posts ORDER BY body'),
  ]);
  const show = (all: string) => eventually(() => assert.deepEqual(watches.map(bodies), [all, all.slice(-3), all]));
  await join(2);
  await show('bd');
  await root(`INSERT INTO p.posts VALUES (5, 2, 'ben', 'e')`);
  await join(1);
  await show('abcde');
  await root(`BEGIN; UPDATE p.posts SET body = 'x' WHERE id = 2; DELETE FROM p.members WHERE room = 2; COMMIT`);
  await show('ac');

  chaos.stop();
  await eventually(() => assert.equal(watches[0].getSnapshot().status, 'reconnecting'));
  await root(`DELETE FROM p.posts WHERE id = 2`);
  await Promise.all([remove(1), join(2)]);
  await chaos.open();
  await show('de');
});

test('an optimistic write is rolled back if a policy rejects it or it matches no row', async () => {
  await join(1);
  const posts = await follow('p.posts', { orderBy: 'id' });
  const rejected = posts.insert({ id: 5, room: 2, body: 'e' });
  assert.equal(bodies(posts), 'ace');
  await assert.rejects(rejected, { sqlstate: '42501', retryable: false });
  await assert.rejects(posts.update(3, { author: 'ben', body: 'x' }), { sqlstate: '42501' });
  const unmatched = [posts.update(1, { body: 'x' }), posts.remove(3)];
  assert.equal(bodies(posts), 'x');
  assert.deepEqual(await Promise.all(unmatched), [undefined, undefined]);
  assert.equal(bodies(posts), 'ac');

  // The policies allow inserting into room 0, but not reading from it.
  await assert.rejects(posts.insert({ id: 6, room: 0 }), { sqlstate: '42501' });
  await client.insert('p.posts', { id: 6, room: 0, body: 'f' });
  assert.equal(bodies(posts), 'ac');
});

test('a write that races with the removal of the membership leaves no row in the watch', async () => {
  const posts = await follow('p.posts');
  for (let id = 10; id < 20; id++) {
    await join(1);
    await Promise.allSettled([posts.insert({ id, room: 1, body: 'e' }), posts.update(3, { body: 'x' }), remove(1)]);
    await eventually(() => assert.equal(bodies(posts), ''));
  }
});

test('disabling row-level security fails the watches and clears their rows', async () => {
  await join(1);
  const watches = await Promise.all([follow('p.posts'), follow('p.posts', { last: 3 })]);
  await root('ALTER TABLE p.posts DISABLE ROW LEVEL SECURITY');
  for (const watch of watches) {
    await eventually(() => assert.equal(watch.getSnapshot().error?.sqlstate, '42501'));
    assert.equal(bodies(watch), '');
  }
});
