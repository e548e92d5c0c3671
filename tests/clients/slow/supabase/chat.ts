// Uses the chat with supabase-js. The arguments are the URL and the publishable key.
import assert from 'node:assert/strict';
import { eventually } from '../../../it/lib/random.js';
import { connect, dataOf } from '../../../it/lib/supabase.js';
import { ok, password } from '../../../it/lib/supabase_auth.js';

const [url, key] = process.argv.slice(2);
const [ada, ben] = [connect({ url }, key), connect({ url }, key)];

const email = 'ada@example.org';
const { user } = await ok(ada.auth.signUp({ email, password, options: { data: { name: 'Ada' } } }));
console.log('signed up:', user!.email, user!.user_metadata.name);
console.log('wrong password:', (await ben.auth.signInWithPassword({ email, password: 'wrong' })).error?.code);
await ok(ben.auth.signInAnonymously());
await ok(ada.auth.signOut());
const first = (await ok(ada.auth.signInWithPassword({ email, password }))).session;
const second = (await ok(ada.auth.refreshSession())).session!;
console.log('refreshed:', first.refresh_token !== second.refresh_token, (await ok(ada.auth.getUser())).user.email);

const room = await dataOf(ada.rpc('open_room', { wanted: 'lobby' }));
const rows = ['one', 'two'].map((body) => ({ room, body }));
console.log('inserted:', (await dataOf(ada.from('messages').insert(rows).select())).length);
await dataOf(ada.from('messages').update({ body: 'edited' }).eq('body', 'two'));
const newest = await dataOf(
  ada.from('messages').select('*, profiles(name), rooms(title)').order('id', { ascending: false }).limit(1).single(),
);
console.log('embedded:', newest.body, newest.profiles.name, newest.rooms.title);
await dataOf(ada.from('messages').delete().in('body', ['one', 'a,b']));
console.log('after deletion:', (await ada.from('messages').select('*', { count: 'exact' })).count);
const denied = await ben.from('messages').insert(rows);
console.log('nonmember:', (await dataOf(ben.from('messages').select())).length, denied.error?.code);

await dataOf(ada.from('folders').insert({ id: 1, title: 'letters' }));
for (const body of ['first', 'second']) {
  await dataOf(ada.from('drafts').upsert({ id: 1, folder: 1, body }));
}
const [folder] = await dataOf(ada.from('folders').select('title, drafts(body)'));
const counts = await Promise.all([ada, ben].map((client) => dataOf(client.rpc('count_drafts'))));
console.log('drafts:', folder.title, folder.drafts[0].body, ...counts);

const changes: string[] = [];
const binding = { event: '*', schema: 'public', table: 'messages', filter: `room=eq.${room}` } as const;
const channel = ada.channel('room').on('postgres_changes', binding, (change) => {
  changes.push(`${change.eventType} ${change.eventType === 'DELETE' ? change.old.id : change.new.body}`);
});
await new Promise((resolve) => channel.subscribe(resolve));
await dataOf(ada.from('messages').insert({ id: 100, room, body: 'live' }));
await dataOf(ada.from('messages').update({ body: 'changed' }).eq('id', 100));
await dataOf(ada.from('messages').delete().eq('id', 100));
await eventually(() => assert.equal(changes.length, 3));
console.log('changes:', changes.join(', '));
await ada.removeAllChannels();

const [files, path] = [ada.storage.from('files'), `${room}/note.txt`];
await dataOf(files.upload(path, 'first'));
await dataOf(files.upload(path, new Blob(['second']), { upsert: true }));
const [{ name }] = await dataOf(files.list(`${room}`));
const signed = await fetch((await dataOf(files.createSignedUrl(path, 60))).signedUrl);
console.log('file:', name, await (await dataOf(files.download(path))).text(), await signed.text());
console.log("nonmember's download:", (await ben.storage.from('files').download(path)).error?.statusCode);
await dataOf(files.remove([path]));
console.log('after removal:', (await dataOf(files.list(`${room}`))).length);
