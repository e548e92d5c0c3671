// Runs one chat with each pinned version of supabase-js, because an application keeps the version in its lock file.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';
import type { RealtimeChannel, SupabaseClient } from '@supabase/supabase-js';
import { becomes, disconnect } from '../../it/lib/realtime.js';
import { Server } from '../../it/lib/server.js';
import { dataOf, publishableKey, supabaseConfig } from '../../it/lib/supabase.js';
import { ok, password } from '../../it/lib/supabase_auth.js';
import { installed, missing, root } from '../example.js';

const read = (path: string) => readFileSync(join(root, path), 'utf8');
const pins: Record<string, string> = JSON.parse(read('tests/clients/pins/supabase-js/package.json')).dependencies;
const versionOf = (name: string) => pins[name].split('@').at(-1)!;

/** Subscribes as an application does, which leaves it to the client to send the token. */
const subscribe = (channel: RealtimeChannel) =>
  new Promise<void>((resolve, reject) => {
    channel.subscribe((state, error) => (state === 'SUBSCRIBED' ? resolve() : reject(error ?? new Error(state))));
  });

async function chat(ada: SupabaseClient, ben: SupabaseClient): Promise<void> {
  const email = 'ada@example.org';
  await ok(ada.auth.signUp({ email, password, options: { data: { name: 'Ada' } } }));
  await ok(ben.auth.signUp({ email: 'ben@example.org', password }));
  assert.equal((await ada.auth.signOut()).error, null);
  await ok(ada.auth.signInWithPassword({ email, password }));
  await ok(ada.auth.refreshSession());
  assert.equal((await ok(ada.auth.getUser())).user.email, email);

  const room = await dataOf(ada.rpc('open_room', { wanted: 'lobby' }));
  const otherRoom = await dataOf(ben.rpc('open_room', { wanted: 'attic' }));
  await dataOf(ada.from('messages').insert({ room, body: 'first' }));
  const history = (client: SupabaseClient) => dataOf(client.from('messages').select('body, profiles(name)'));
  assert.deepEqual(await history(ada), [{ body: 'first', profiles: { name: 'Ada' } }]);
  assert.deepEqual(await history(ben), []);

  const [adas, bens] = [ada, ben].map((client) => {
    const changes: string[] = [];
    const typing: unknown[] = [];
    const channel = client
      .channel('lobby')
      .on('postgres_changes', { event: 'INSERT', schema: 'public', table: 'messages' }, (c) => changes.push(c.new.body))
      .on('broadcast', { event: 'typing' }, ({ payload }) => typing.push(payload));
    return { channel, changes, typing };
  });
  await Promise.all([subscribe(adas.channel), subscribe(bens.channel)]);

  // Version 2.50 reports the subscription before it sends its token, so wait for a reply that follows the token.
  assert.equal(await bens.channel.track({ name: 'Ben' }), 'ok');
  assert.equal(await adas.channel.track({ name: 'Ada' }), 'ok');
  await adas.channel.send({ type: 'broadcast', event: 'typing', payload: { name: 'Ada' } });
  await becomes(() => bens.typing, [{ name: 'Ada' }]);
  await dataOf(ada.from('messages').insert({ room, body: 'for Ada' }));
  await dataOf(ben.from('messages').insert({ room: otherRoom, body: 'for Ben' }));
  await becomes(() => [adas.changes, bens.changes], [['for Ada'], ['for Ben']]);

  const [files, path] = [ada.storage.from('files'), `${room}/note.txt`];
  await dataOf(files.upload(path, 'first'));
  await dataOf(files.upload(path, new Blob(['second']), { upsert: true }));
  assert.equal(await (await dataOf(files.download(path))).text(), 'second');
  assert.equal((await ben.storage.from('files').download(path)).data, null);
}

for (const name of Object.keys(pins)) {
  test(`supabase-js ${versionOf(name)}`, { skip: missing('supabase-js'), timeout: 60_000 }, async (t) => {
    const { createClient } = createRequire(installed('supabase-js', 'package.json'))(name);
    const config = { ...supabaseConfig, 'auth.allow_signup': true, 'auth.confirm_email': false };
    const server = await Server.start({ config });
    const options = { auth: { persistSession: false, autoRefreshToken: false } };
    const clients: SupabaseClient[] = [1, 2].map(() => createClient(server.url, publishableKey, options));
    t.after(async () => {
      await disconnect(clients);
      await server.stop();
    });
    await server.root().all(read('tests/clients/slow/supabase/schema.sql'));
    await chat(clients[0], clients[1]);
  });
}

test('the manual lists the tested versions, which include that of the other tests', () => {
  const versions = Object.keys(pins).map(versionOf);
  const [, section] = read('docs/guides/from-supabase.md').split('## Supported clients');
  assert.deepEqual(section.match(/\b2\.\d+\.\d+/g), versions);
  assert.equal(versions.at(-1), JSON.parse(read('package.json')).devDependencies['@supabase/supabase-js']);
});
