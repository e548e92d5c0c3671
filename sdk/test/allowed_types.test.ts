// Tests that the generated types of a project with listed statements accept only what its migrations allow.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { Server } from '../../tests/it/lib/server.js';
import { assertErrors, createTypedProject } from './lib/typed_project.js';

const PROJECT = '[types]\nts = "kalam.ts"\n[queries]\nallowed = ["queries.ts"]\n';
const START = `CREATE NAMESPACE app;
CREATE TYPE app.mood AS ENUM ('calm', 'glad');
CREATE USER TABLE app.notes (id SERIAL PRIMARY KEY, body TEXT NOT NULL, mood app.mood, photo FILE, "Odd name" TEXT);
CREATE USER TABLE app.tags (id SERIAL PRIMARY KEY, name TEXT);
CREATE USER TABLE app.pins (room INT, id INT, PRIMARY KEY (room, id)); ALLOW DELETE, UPDATE (room) ON app.pins RETURNING;
CREATE USER TABLE plain (id SERIAL PRIMARY KEY);
CREATE FUNCTION app.add(a INT, b INT DEFAULT 1) RETURNS INT LANGUAGE sql AS 'SELECT a + b';
CREATE FUNCTION app.digits() RETURNS TABLE (n INT) LANGUAGE sql AS 'SELECT generate_series(0, 9)';`;

const setup = (t: TestContext, files: Record<string, string>, env?: Record<string, string>) =>
  createTypedProject(t, { 'kalam.toml': PROJECT, 'migrations/1_start.sql': START, ...files }, env);

const QUERIES = `
export const JOINED = 'SELECT n.id FROM app.notes n JOIN app.tags t ON t.id = n.id WHERE n.body = $1';
export const PINS = 'SELECT * FROM app.pins';
export const QUOTED = 'SELECT id FROM App."notes"';
export const TAGS = 'SELECT id FROM app.tags';
export const PLAIN = 'SELECT id FROM plain';
export const IDS = 'SELECT id FROM app.notes';
export const NOTES = 'SELECT * FROM app.notes';`;

// A line with a comment must have an error that contains the comment's text.
const USES = `
import { createClient, type Client, type Watch } from '@kalamdb/client';
import { useKalamClient, useLiveQuery, type LiveQueryResult } from '@kalamdb/react';
import type { AppNotes, BackendSchema, Schema } from './kalam';
import { JOINED } from './queries';
const client = createClient<Schema>({ url: '' });
const untyped: Client = client;

client.insert('app.notes', { body: '', mood: 'calm' });
client.insert('app.notes', { body: '', mood: 'sad' }); // "sad"
client.insert('app.notes', { mood: 'calm' }); // 'body' is missing
client.insert('app.notes', { body: '', 'Odd name': '' }); // ALLOW INSERT ("Odd name") ON app.notes"
const wide = { body: '', id: 1, photo: new Blob() };
client.insert('app.notes', wide); // ALLOW INSERT (id, photo) ON app.notes"
const foreign = { body: '', extra: 1 };
client.insert('app.notes', foreign); // ALLOW INSERT (extra) ON app.notes"
declare const either: { body: string } | { body: string; id?: number };
client.insert('app.notes', either); // ALLOW INSERT (id) ON app.notes"
client.insert('default.plain', {}); // ALLOW INSERT () ON default.plain"
client.update('app.notes', 1, { body: '' });
client.update('app.notes', 1, { mood: 'calm' }); // ALLOW UPDATE (mood) ON app.notes"
client.delete('app.tags', 1);
client.update('app.pins', 1, { room: 2 }); // id is not a key of app.pins
client.watch('SELECT * FROM app.pins', [], { table: 'app.pins' } as const).update(1, { room: 2 });
client.delete('app.pins', 1); // id is not a key of app.pins
client.delete('app.notes', 1); // ALLOW DELETE ON app.notes"
client.call('app.add', { a: 1 });
const both = { a: 1, b: 2 };
client.call('app.add', both); // ALLOW CALL app.add(b)
client.callRows('app.digits', {}); // ALLOW CALL app.digits()

const notes = client.watch('app.notes', { where: { body: '' } });
const body: string = (await notes.insert({ body: '' })).body;
notes.insert(wide); // ALLOW INSERT (id, photo) ON app.notes RETURNING
notes.update(1, { body: '' }); // ALLOW UPDATE (body) ON app.notes RETURNING
notes.remove(1); // ALLOW DELETE ON app.notes RETURNING
const widened: Watch<AppNotes> = notes; // not assignable
client.watch('app.tags'); // ALLOW SELECT ON app.tags
client.preload('app.notes');
client.preload('app.tags'); // ALLOW SELECT ON app.tags
client.subscribe('app.tags', () => {}); // "app.tags"

client.watch('SELECT id FROM App."notes"').insert({ body: '' });
client.watch('SELECT id FROM app.tags').remove(1); // ALLOW DELETE ON app.tags RETURNING
client.watch('SELECT id FROM plain').remove(1); // ALLOW DELETE ON default.plain RETURNING
client.watch(JOINED, ['']).insert({ body: '' }); // pass the option
client.watch(JOINED, [''], { table: 'app.notes' }).insert({ body: '' });
client.watch(JOINED, [''], { table: 'app.tags' }).insert({ name: '' }); // ALLOW INSERT (name) ON app.tags RETURNING
const options = { table: 'app.tags' };
client.watch('SELECT id FROM app.notes', [], options).insert({ body: '' }); // pass the option
client.watch<AppNotes>('SELECT * FROM app.notes').insert({ body: '' }); // pass the option

const hook = useLiveQuery(body ? JOINED : null, [''], { table: 'app.notes' });
const passed: LiveQueryResult<{ id: number }, 'app.notes'> = hook;
hook.insert({ body: '' });
passed.insert(wide); // ALLOW INSERT (id, photo) ON app.notes RETURNING
const first: string = useLiveQuery('app.notes', { limit: 1 }).rows[0].body;
useLiveQuery('app.notes').remove(1); // ALLOW DELETE ON app.notes RETURNING
useLiveQuery('app.tags'); // ALLOW SELECT ON app.tags
useLiveQuery<AppNotes>('app.notes');
useLiveQuery<AppNotes>('app.tags'); // "app.tags"
useKalamClient().delete('app.notes', 1); // ALLOW DELETE ON app.notes"

const backend = createClient<BackendSchema>({ url: '' });
backend.insert('app.notes', wide);
backend.insert('app.notes', { body: 1 }); // 'number'
backend.callRows('app.digits', {});
backend.watch('app.tags').remove(1);
backend.watch('SELECT id FROM app.tags').remove(1);
untyped.watch<AppNotes>(JOINED, [''], { table: 'app.tags' }).remove(1);
`;

test('the types accept only the allowed operations, columns and arguments', async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const allow = `ALLOW INSERT (body, mood) ON app.notes RETURNING; ALLOW SELECT, UPDATE (body) ON app.notes;
    ALLOW DELETE ON app.tags; ALLOW CALL app.add(a);`;
  const env = { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() };
  const p = setup(t, { 'page.ts': USES, 'queries.ts': QUERIES, 'migrations/2_allow.sql': allow }, env);
  await p.run('kalam migrate && cd migrations && kalam types --queries ../queries.ts -o ../kalam.ts');

  assertErrors(USES, p.compile());

  const { token } = await server.createUser('ann');
  assert.match(await p.run(`kalam types --token ${token}`, 1), /cannot read the operations/);
  for (const project of ['', `${PROJECT}[server.security]\nuser_statements = "any"`]) {
    p.write('kalam.toml', project);
    assert.doesNotMatch(await p.run('kalam types --queries queries.ts'), /allowed|KalamPage|table: '/);
  }
});

const FEATURES = `
import type { Client } from '@kalamdb/client';
import type { Schema } from './kalam';
export async function run(client: Client<Schema>) {
  await client.insert('app.notes', { body: 'new', photo: new Blob(['image']), 'Odd name': 'odd' });
  const notes = client.watch('app.notes');
  await client.update('app.notes', 1, { body: 'changed' });
  const all = client.watch('SELECT id, body FROM app.notes');
  const stop = all.subscribe(() => {});
  await all.ready();
  const removed = await all.remove(all.getSnapshot().rows[0]);
  stop();
  return [removed?.body, await client.call('app.add', { a: 1, b: 2 })];
}`;

test('the errors name what production needs, and --check replaces outdated types', async (t) => {
  const p = setup(t, { 'page.ts': FEATURES, 'queries.ts': "export const ALL = 'SELECT id, body FROM app.notes';" });
  await p.run('kalam allow && kalam migrate --check');
  const remedies = p.compile().map((error) => /"(ALLOW .*)"['>]/.exec(error)![1]);
  assert.equal(remedies.length, 5);
  p.write((await p.run('kalam migrate new features')).trim(), remedies.join(';\n'));
  assert.match(await p.run('kalam migrate --check'), /kalam.ts was outdated/);
  assert.deepEqual(p.compile(), []);
  assert.doesNotMatch(await p.run('kalam migrate --check'), /outdated/);

  const server = await Server.start({ config: { 'security.user_statements': 'listed' } });
  t.after(() => server.stop());
  await p.run(`kalam migrate --url ${server.url} --token ${server.rootToken()}`);
  const client = createClient({ url: server.url, auth: Auth.jwt((await server.createUser('ann')).token!) });
  t.after(() => client.disconnect());
  const { run } = await import(join(p.dir, 'page.ts'));
  assert.deepEqual(await run(client), ['changed', 3]);

  p.write((await p.run('kalam migrate new close')).trim(), '-- kalam: allow-breaking\nDISALLOW CALL app.add(b);');
  await p.run('kalam migrate --check');
  assert.match(p.compile().join(''), /ALLOW CALL app.add\(b\)/);
});
