// Tests @kalamdb/yjs against a server, with the schema of its guide, and examples/editor in a browser.
// Also in test-long and qualify: features
import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach } from 'node:test';
import { Auth, createClient, LogLevel, type Client } from '@kalamdb/client';
import { createKeys } from '@kalamdb/e2e';
import { KalamProvider, type ProviderOptions } from '@kalamdb/yjs';
import * as Y from 'yjs';
import { eventually, jitter, scaled, seeded } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { settle } from '../../tests/it/lib/settle.js';
import { test } from '../../tests/it/lib/test.js';
import { bundle, openBrowser, Site } from './lib/browser.js';
import { Chaos } from './lib/chaos.js';
import { blocks } from './lib/documents.js';
import { startExample } from './lib/example.js';

const random = seeded('yjs');
const users: { client: Client; network: Chaos; token: string }[] = [];
const providers: KalamProvider[] = [];
let server: Server;
let key = 0;
let lastPoll = ''; // the latest long poll of any editor

function open(user: number, doc = new Y.Doc(), options?: ProviderOptions): KalamProvider {
  providers.push(new KalamProvider(users[user].client, { table: 'app.docs', column: 'content', key }, doc, options));
  return providers.at(-1)!;
}
const textOf = (provider: KalamProvider) => provider.doc.getText().toString();
const request = (init?: RequestInit) =>
  fetch(`${server.url}/v1/streams/_documents/app.docs/content/${key}`, {
    ...init,
    headers: { authorization: `Bearer ${users[0].token}` },
  });

function type(provider: KalamProvider, text: string): Promise<void> {
  provider.doc.getText().insert(provider.doc.getText().length, text);
  return provider.synced();
}
async function storedText(): Promise<string> {
  const reader = open(2);
  await reader.synced();
  reader.destroy();
  return textOf(reader);
}

before(async () => {
  server = await Server.start({ config: { 'durable_streams.max_stream_bytes': 10_000_000 } });
  await server.root().all(blocks('docs/guides/documents.md', 'sql'));
  await server
    .root()
    .all('ALTER TABLE app.docs ADD COLUMN short VARCHAR(3); ALTER TABLE app.docs ADD COLUMN other DOCUMENT');
  for (const name of ['u0', 'u1', 'u2']) {
    const { token } = await server.createUser(name);
    const network = await Chaos.start(server.port, random);
    const onSend = (text: string) => void (text.includes('long-poll') && (lastPoll = text));
    const client = createClient({ url: network.url, auth: Auth.jwt(token), logLevel: LogLevel.None, onSend });
    users.push({ client, network, token });
  }
});
beforeEach(() =>
  server.root().all(`INSERT INTO app.docs (id) VALUES ('${++key}');
  INSERT INTO app.members VALUES ('u0', '${key}'), ('u1', '${key}'), ('u2', '${key}')`),
);
afterEach(() => Promise.all(providers.splice(0).map((provider) => provider.destroy())));
after(async () => {
  for (const { client, network } of users) {
    await client.disconnect();
    network.stop();
  }
  await server.stop();
});

test("a proxy's page with the status 200 does not complete an append", async (t) => {
  const editor = open(0);
  await type(editor, 'a');
  const { mock } = t.mock.method(globalThis, 'fetch');
  mock.mockImplementationOnce(async () => new Response('Sign in'));
  await type(editor, 'b');
  assert.equal(await storedText(), 'ab');
});

test('destroy sends the last edit and its readable copy, and no later change', async () => {
  const doc = new Y.Doc();
  const text = doc.getText();
  const editor = open(0, doc, { text: { column: 'plain', value: () => text.toString() } });
  await type(editor, 'a');
  for (let i = 0; i < 100; i++) {
    text.insert(text.length, 'b'); // so many updates are encoded from the document
  }
  const destroyed = editor.destroy();
  text.delete(0, text.length);
  assert.equal(await destroyed, true);
  const expected = 'a'.padEnd(101, 'b');
  assert.equal(await storedText(), expected);
  assert.equal(await server.root().value(`SELECT plain FROM app.docs WHERE id = '${key}'`), expected);
});

test('destroying a Y.Doc that is still loading sends its edits and their older state', async () => {
  const doc = new Y.Doc();
  doc.getText().insert(0, 'a');
  const editor = open(0, doc);
  doc.getText().insert(1, 'b');
  doc.destroy();
  assert.equal(await editor.destroy(), true);
  assert.equal(await storedText(), 'ab');
});

test('destroy repeats a failed request, and reports a rejected edit', async (t) => {
  const [editor, removed] = [open(0), open(1)];
  await Promise.all([type(editor, 'a'), removed.synced()]);
  const { mock } = t.mock.method(globalThis, 'fetch');
  mock.mockImplementationOnce(() => Promise.reject(new TypeError('fetch failed')));
  editor.doc.getText().insert(1, 'b');
  assert.equal(await editor.destroy(), true);

  await server.root().ok(`DELETE FROM app.members WHERE user_id = 'u1' AND document = '${key}'`);
  removed.doc.getText().insert(0, 'c');
  assert.equal(await removed.destroy(), false);
  assert.equal(await storedText(), 'ab');
});

test('a logout sends the last edit, of an open provider and of one that was just destroyed', async () => {
  await server.root().all(`CREATE USER 'leaver' WITH PASSWORD 'Long-Enough-7!';
    INSERT INTO app.members VALUES ('leaver', '${key}')`);
  const client = createClient({ url: server.url, logLevel: LogLevel.None });
  for (const text of ['open', 'destroyed']) {
    await client.login({ user: 'leaver', password: 'Long-Enough-7!' });
    const editor = new KalamProvider(client, { table: 'app.docs', column: 'content', key }, new Y.Doc());
    await editor.synced();
    editor.doc.getText().insert(0, text);
    if (text === 'destroyed') {
      void editor.destroy();
    }
    await client.logout();
    assert.equal(client.currentUser(), null);
    assert.equal(await editor.destroy(), true);
  }
  await client.disconnect();
  assert.equal(await storedText(), 'destroyedopen');
});

test('three clients converge after random edits, disconnections, reloads and compactions', async () => {
  const editors = [open(0), open(1), open(2)];
  const expected = new Set<string>();
  const compactions: Promise<boolean>[] = [];
  await Promise.all(editors.map((editor) => editor.synced()));
  await request({ method: 'POST', body: new Uint8Array([255]) }); // a malformed update
  for (let step = 0; step < scaled(300); step++) {
    const user = random.int(3);
    const text = editors[user].doc.getText();
    if (text.length > 0 && random.chance(0.3)) {
      const at = random.int(text.length);
      expected.delete(text.toString()[at]);
      text.delete(at, 1);
    } else {
      const unique = String.fromCharCode(0x100 + step);
      expected.add(unique);
      text.insert(random.int(text.length + 1), unique);
    }

    if (random.chance(0.04)) {
      users[user].network.injectFault('cut');
    } else if (random.chance(0.1)) {
      compactions.push(editors[user].compact().catch(() => false));
    } else if (random.chance(0.02)) {
      const saved = new Y.Doc();
      Y.applyUpdate(saved, Y.encodeStateAsUpdate(editors[user].doc));
      editors[user].destroy();
      editors[user] = open(user, saved);
    }
    await jitter(random, 8); // interleaves the edits with requests
  }
  await Promise.all(editors.map((editor) => editor.synced()));
  assert.ok((await Promise.all(compactions)).includes(true));
  const late = open(0);
  await late.synced();
  assert.deepEqual([...textOf(late)].sort(), [...expected].sort());
  await eventually(() =>
    assert.deepEqual(
      editors.map(textOf),
      editors.map(() => textOf(late)),
    ),
  );
});

test('a typed document of 20,000 characters opens with less than 50 KB', { list: 'test-long' }, async () => {
  // Each keystroke is stored as its own Yjs item, as it is when a person types.
  const typed = new Y.Doc();
  const keystrokes: Uint8Array[] = [];
  typed.on('update', (update) => keystrokes.push(update));
  for (let length = 0; length < 19_999; length++) {
    if (random.chance(0.02)) {
      typed.getText().insert(length, '?');
      typed.getText().delete(length, 1);
    }
    typed.getText().insert(length, random.pick([...'abcdefgh ']));
  }
  while (keystrokes.length > 0) {
    await request({ method: 'POST', body: new Uint8Array(Y.mergeUpdates(keystrokes.splice(0, 300))) });
  }
  const size = async () => (await (await request()).arrayBuffer()).byteLength;
  assert.ok((await size()) > 100_000);

  const writer: KalamProvider = open(1, new Y.Doc(), { text: { column: 'plain', value: () => textOf(writer) } });
  await writer.synced();
  writer.doc.getText().insert(0, '!');
  await eventually(async () => assert.ok((await size()) < 50_000));
  const reader = open(2);
  await reader.synced();
  assert.equal(textOf(reader).length, 20_000);
  assert.deepEqual(await server.root().rows(`SELECT plain FROM app.docs WHERE id = '${key}'`), [[textOf(reader)]]);
});

test('offline edits are sent as one update', async () => {
  const editor = open(0);
  await editor.synced();
  users[0].network.stop();
  await eventually(() => assert.equal(editor.getSnapshot().status, 'reconnecting'));
  for (let i = 0; i < 500; i++) {
    editor.doc.getText().insert(i, 'x');
  }
  assert.equal(editor.getSnapshot().unsent, 500);
  await users[0].network.open();
  await editor.synced();
  const page = Buffer.from(await (await request()).arrayBuffer());
  assert.equal(4 + page.readUInt32BE(), page.length);
});

test('a removed member receives no more edits or cursors', async () => {
  const [writer, member, removed] = [0, 1, 2].map((user) => open(user, new Y.Doc(), { presence: 'app.cursors' }));
  const view = (provider: KalamProvider) => [textOf(provider), provider.awareness.getStates().get(writer.doc.clientID)];
  writer.doc.getText().insert(0, 'a');
  writer.awareness.setLocalState({ at: 1 });
  await eventually(() => assert.deepEqual(view(removed), ['a', { at: 1 }]));

  await server.root().ok(`DELETE FROM app.members WHERE user_id = 'u2' AND document = '${key}'`);
  writer.doc.getText().insert(1, 'b'.repeat(100));
  for (let i = 0; i < 99; i++) {
    writer.doc.getText().delete(1, 1);
  }
  writer.awareness.setLocalState({ at: 2 });
  await eventually(() => assert.deepEqual(view(member), ['ab', { at: 2 }]));
  await eventually(() => assert.equal(removed.getSnapshot().status, 'error'));
  assert.deepEqual(view(removed), ['a', undefined]);
  await assert.rejects(removed.synced(), { status: 404 });
  writer.destroy();
  await eventually(() => assert.deepEqual(view(member), ['ab', undefined]));
});

test('an open editor loses no edits when a snapshot is undone', async () => {
  const editor = open(0);
  await type(editor, 'hello');
  await eventually(async () => assert.ok(await editor.compact()));
  await type(editor, '1');
  // The editor waits at the offset that will be reused.
  const end = (await request({ method: 'HEAD' })).headers.get('stream-next-offset');
  await eventually(() => assert.ok(lastPoll.includes(`offset=${end}&`), `${lastPoll} is not at ${end}`));
  await settle(server);
  const [{ id }] = await users[0].client.sql`SELECT max(change_id) AS id FROM system.changes`;
  await users[0].client.query(`UNDO ${id}`);
  await type(editor, '2');
  assert.equal(await storedText(), 'hello12');
});

test('an open editor does not write to the next document of its row', async () => {
  const old = open(0);
  await type(old, 'old');
  await server
    .root()
    .all(`BEGIN; DELETE FROM app.docs WHERE id = '${key}'; INSERT INTO app.docs (id) VALUES ('${key}'); COMMIT`);
  await type(open(1), 'new');
  await assert.rejects(type(old, '!'), /document was deleted/);
  assert.equal(await storedText(), 'new');
});

test('an exception in an observer is logged, and synchronization continues', async (t) => {
  const log = t.mock.method(console, 'error', () => undefined);
  const [writer, reader] = [open(0), open(1)];
  reader.doc.getText().observe(() => assert.fail('observer'));
  for (const text of 'ab') {
    await type(writer, text);
    await eventually(() => assert.equal(textOf(reader), textOf(writer)));
  }
  assert.equal(log.mock.callCount(), 2);
});

test('a rejected text is reported with its error, and does not prevent a snapshot', async () => {
  const editor = open(0, new Y.Doc(), { text: { column: 'short', value: () => 'long' } });
  await type(editor, 'a');
  await eventually(async () => assert.ok(await editor.compact()));
  assert.match(editor.getSnapshot().error!.message, /too long/);
});

test('the text is sent again after a network error, and never to an encrypted column', {
  list: 'test-long',
}, async (t) => {
  const send = fetch;
  let attempts = 0;
  t.mock.method(globalThis, 'fetch', (url: string, init: RequestInit) =>
    String(url).includes('text_column') && attempts++ === 0 ? Promise.reject(new TypeError('lost')) : send(url, init),
  );
  const text = { column: 'plain', value: () => 'copy' };
  await type(open(0, new Y.Doc(), { text }), 'a');
  const copy = () => server.root().rows(`SELECT plain FROM app.docs WHERE id = '${key}'`);
  assert.deepEqual(await copy(), [['copy']], 'synced() waits for the text');
  text.value = () => 'later';
  providers[0].doc.getText().insert(0, 'b');
  await eventually(async () => assert.deepEqual(await copy(), [['later']]));

  const client = createClient({ url: server.url, keys: createKeys({ 'app.docs': { columns: ['Plain'] } }) });
  const target = { table: 'app.docs', column: 'content', key };
  assert.throws(() => new KalamProvider(client, target, new Y.Doc(), { text }), /is encrypted/);
});

test('saving resumes when an oversized paste is deleted', async () => {
  const editor = open(0);
  const history = new Y.UndoManager(editor.doc.getText());
  editor.doc.getText().insertEmbed(0, { image: 'x'.repeat(4_300_000) });
  await assert.rejects(editor.synced(), { status: 413 });
  editor.doc.getText().delete(0, 1);
  await type(editor, 'small');
  assert.equal(await storedText(), 'small');
  history.destroy();
});

test('edits from before a reload are saved even if they exceed the limit of an update together', {
  list: 'test-long',
}, async () => {
  const doc = new Y.Doc();
  for (let i = 0; i < 5; i++) {
    doc.getArray('pictures').push([String(i).repeat(900_000)]);
  }
  doc.clientID++;
  doc.getText().insert(0, `ab${'😀'.repeat(1_100_001)}`);
  doc.getText().delete(0, 2);
  await open(0, doc).synced();
  const reader = open(1);
  await reader.synced();
  assert.ok(textOf(reader) === doc.getText().toString());
  assert.ok(reader.doc.getArray('pictures').toArray().join() === doc.getArray('pictures').toArray().join());
});

test('no part is stored of an edit that exceeds the limit of the document', async () => {
  const editor = open(0);
  await type(editor, 'small');
  await assert.rejects(type(editor, 'x'.repeat(10_000_000)), { status: 413, message: /max_stream_bytes/ });
  assert.equal((await storedText()).length, 5);
});

test('no part is stored of an edit whose last value exceeds the limit of an update', async () => {
  const editor = open(0);
  await type(editor, 'small');
  editor.doc.transact(() => {
    editor.doc.getText().insert(0, 'caption');
    editor.doc.getArray('pictures').push([new Uint8Array(5_000_000)]);
  });
  await assert.rejects(editor.synced(), { status: 413, message: /max_append_bytes/ });
  assert.equal(await storedText(), 'small');
});

test('the namespaces public and default have the same documents', async () => {
  const { client } = users[0];
  await server.root().ok('CREATE USER TABLE public.notes (id INT PRIMARY KEY, content DOCUMENT)');
  await client.insert('public.notes', { id: key });
  for (const table of ['public.notes', 'default.notes']) {
    providers.push(new KalamProvider(client, { table, column: 'content', key }, new Y.Doc()));
    await type(providers.at(-1)!, 'a');
  }
  await eventually(() => assert.deepEqual(providers.map(textOf), ['aa', 'aa']));
});

test('a new document is read over the WebSocket, without a failed request', async (t) => {
  const requests = t.mock.method(globalThis, 'fetch');
  const [writer, reader] = [open(0), open(1)];
  await type(writer, 'a');
  await eventually(() => assert.equal(textOf(reader), 'a'));
  assert.ok(requests.mock.calls.every(({ arguments: [url] }) => !String(url).includes('live=')));
  const failed = `SELECT status FROM system.requests WHERE status >= 400 AND path LIKE '%content%2F${key}'`;
  assert.deepEqual(await server.root().rows(failed), []);
});

test('the names of tables can contain dots and need quotes', async () => {
  const { client } = users[0];
  const [table, presence] = ['app."Notes"', 'app."Cursors v1.2"'];
  await server.root().all(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, content DOCUMENT);
    CREATE TABLE ${presence} (document TEXT, client BIGINT, state BYTES, PRIMARY KEY (document, client))
      WITH (TYPE = 'STREAM', TTL_SECONDS = 10)`);
  await client.insert(table, { id: key });
  const [first, second] = [table, '"app"."Notes"'].map(
    (name) => new KalamProvider(client, { table: name, column: 'content', key }, new Y.Doc(), { presence }),
  );
  providers.push(first, second);
  await type(first, 'a');
  await eventually(() => assert.equal(textOf(second), 'a'));
  await eventually(() => assert.ok(second.awareness.getStates().has(first.doc.clientID)));
});

test('a document that is open in seven tabs does not delay other requests', { list: 'qualify' }, async (t) => {
  // No long poll ends during the test, so a request that waited for a connection would never be sent.
  const patient = await Server.start({ config: { 'durable_streams.long_poll_seconds': 300 } });
  await patient.root().ok('CREATE USER TABLE docs (id INT PRIMARY KEY, content DOCUMENT)');
  const user = await patient.createUser('tabs');
  await user.ok('INSERT INTO docs VALUES (1, NULL)');
  const script = await bundle(`
    import { Auth, createClient } from '@kalamdb/client';
    import { tabs } from '@kalamdb/client/tabs';
    import { KalamProvider } from '@kalamdb/yjs';
    import * as Y from 'yjs';
    const share = location.search ? tabs : undefined;
    const client = createClient({ url: '${patient.url}', auth: Auth.jwt('${user.token}'), share });
    const text = new Y.Doc().getText();
    const provider = new KalamProvider(client, { table: 'docs', column: 'content', key: 1 }, text.doc);
    text.observe(() => (document.title = String(text.length)));
    await provider.synced();
    text.insert(0, 'x');`);
  const html = '<!doctype html><title></title><script type="module" src="page.js"></script>';
  const site = await Site.start({ 'index.html': html, 'page.js': script }, patient.url);
  const browser = await openBrowser();
  t.after(() => Promise.all([site.stop(), browser.close(), patient.stop()]));

  // The last two tabs share one WebSocket.
  const context = await browser.newContext();
  for (let n = 1; n <= 9; n++) {
    await (await context.newPage()).goto(`${site.url}/${n > 7 ? '?share' : ''}`);
    for (const page of context.pages()) {
      await page.waitForFunction((title) => document.title === title, String(n), { polling: 50 });
    }
  }
  const health = (url: string) => fetch(url, { signal: AbortSignal.timeout(20_000) }).then(({ ok }) => ok);
  assert.ok(await context.pages()[0].evaluate(health, `${patient.url}/health`));
});

test('an update is split if the server or a proxy has a lower limit', async (t) => {
  const send = fetch;
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) =>
    (init.body as Blob)?.size > 30_000 ? new Response('', { status: 413 }) : send(url, init),
  );
  await type(open(0), 'x'.repeat(100_000));
  assert.equal((await storedText()).length, 100_000);
});

test('a new provider for the same Y.Doc has a visible cursor', async () => {
  const options = { presence: 'app.cursors' };
  const [first, other] = [0, 1].map((user) => open(user, new Y.Doc(), options));
  const shows = (state?: object) =>
    eventually(() => assert.deepEqual(other.awareness.getStates().get(first.doc.clientID), state));
  for (let at = 0; at <= 200; at++) {
    first.awareness.setLocalState({ at });
  }
  await shows({ at: 200 });
  first.destroy();
  await shows(undefined);
  await server.root().ok(`DELETE FROM app.cursors WHERE document = '${key}'`); // as if the rows had expired
  open(0, first.doc, options).awareness.setLocalState({ at: 0 });
  await shows({ at: 0 });
});

test("the guide's cursor table rejects the cursors of another document column", async () => {
  const target = { table: 'app.docs', column: 'other', key };
  const other = new KalamProvider(users[0].client, target, new Y.Doc(), { presence: 'app.cursors' });
  providers.push(other);
  await eventually(() => assert.match(String(other.getSnapshot().error), /one_document_column/));
  assert.deepEqual(await server.root().rows(`SELECT client FROM app.cursors WHERE document = '${key}'`), []);
});

test('documents with the same key have separate cursors', async () => {
  await server.root().ok('ALTER TABLE app.cursors DROP CONSTRAINT one_document_column');
  const options = { presence: 'app.cursors' };
  providers.push(new KalamProvider(users[0].client, { table: 'app.docs', column: 'other', key }, new Y.Doc(), options));
  const cursors = () => server.root().rows(`SELECT client FROM app.cursors WHERE document = '${key}'`);
  await eventually(async () => assert.equal((await cursors()).length, 1));
  const [first, second] = [1, 2].map((user) => open(user, new Y.Doc(), options));
  await eventually(() => assert.ok(first.awareness.getStates().has(second.doc.clientID)));
  assert.equal(first.awareness.getStates().size, 2);
});

test('two users of the example editor see the edits and cursors of each other', { list: 'test-long' }, async (t) => {
  const [example, browser] = await Promise.all([startExample('editor', server), openBrowser()]);
  t.after(() => Promise.all([example.stop(), browser.close()]));
  const [first, second] = await Promise.all(
    ['maya', 'noah'].map(async (user) => {
      const page = await browser.newPage();
      await page.goto(`${example.url}/?user=${user}`);
      await page.locator('#state', { hasText: 'Saved' }).waitFor();
      return page;
    }),
  );
  await first.locator('.cm-content').pressSequentially('\nAgenda');
  await second.locator('.cm-line + .cm-line', { hasText: 'Agenda' }).waitFor();
  await second.locator('.cm-ySelectionInfo', { hasText: 'maya' }).waitFor();
  await first.locator('#people li', { hasText: 'noah' }).waitFor();
});
