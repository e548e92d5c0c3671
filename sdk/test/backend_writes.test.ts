// Tests how a backend stores a model's output for a user: in a durable stream, in a transaction, and as JSON.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { Auth, core, createClient } from '@kalamdb/client';
import { readStream, streamOptions, writeStream } from '@kalamdb/client/streams';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { holdTime, shortenTimers } from './lib/timers.js';

const server = await Server.start();
after(() => server.stop());
await server.root().all(`CREATE NAMESPACE app;
  CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT, tags TEXT[], parts JSON, normal JSONB);
  CREATE FUNCTION app.caller() RETURNS TEXT LANGUAGE sql AS $$ SELECT CURRENT_USER $$`);
const connect = ({ token }: { token?: string }) => createClient({ url: server.url, auth: Auth.jwt(token!) });
const backend = connect(await server.createUser('backend', 'service'));
const ann = connect(await server.createUser('ann'));
const options = { user: 'ann', restart: true, ttlSeconds: 3600 };

async function read(path: string, method = 'GET') {
  const { url, headers } = streamOptions(ann, path);
  return fetch(url, { method, headers: { authorization: await headers.authorization() } });
}
const textOf = async (path: string) => (await read(path)).text();

test('a stream writer sends its first piece alone, and paces the later ones', async (t) => {
  const out = await writeStream(backend, 'paced', options);
  const { mock } = t.mock.method(globalThis, 'fetch');
  const appends = () => mock.calls.flatMap((call) => call.arguments[1]?.body ?? []);
  const time = holdTime(t, /client\/src\/http\./);
  await out.write('first');
  await out.flush();
  assert.deepEqual(appends(), [new TextEncoder().encode('first')]);

  // The first interval ends inside a surrogate pair.
  const units = '🎉'.repeat(15).split('');
  for (const sent of [1, 2]) {
    for (const unit of units.splice(0, 15)) {
      await out.write(unit);
      await time.advance(6);
    }
    await time.advance(9);
    assert.equal(appends().length, sent);
    await time.advance(1);
    await eventually(() => assert.equal(appends().length, sent + 1));
  }
  await out.flush();
  assert.equal(await textOf('paced'), `first${'🎉'.repeat(15)}`);

  await out.close();
  const { headers } = await read('paced', 'HEAD');
  assert.deepEqual([headers.get('stream-closed'), headers.get('stream-ttl')], ['true', '3600']);
  await assert.rejects(out.write('late'), TypeError);
  await assert.rejects(writeStream(backend, 'paced', { user: '' }), TypeError);
});

test('a stream writer sets no negative timer if the interval ends between two readings of the clock', async (t) => {
  const out = await writeStream(backend, 'punctual', options);
  let nowMs = 0;
  let stepMs = 0;
  t.mock.method(performance, 'now', () => (nowMs += stepMs));
  await out.write('a');
  await out.flush();

  const delays: number[] = [];
  shortenTimers(t, (ms) => {
    delays.push(ms);
    return ms;
  });
  stepMs = 60;
  await out.write('b');
  await out.flush();
  assert.deepEqual(
    delays.filter((ms) => ms < 0),
    [],
  );
  assert.equal(await textOf('punctual'), 'ab');
});

test('a large write waits for the server, and lost responses duplicate nothing', async (t) => {
  const out = await writeStream(backend, 'large', options);
  const original = fetch;
  let losses = 5; // more than the retries of an ordinary request
  t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    const response = await original(url, init);
    return init.body && losses-- > 0
      ? new Response('', { status: 502, headers: { 'retry-after': '0.001' } })
      : response;
  });
  await out.write('€'.repeat(100_000));
  assert.equal(await textOf('large'), '€'.repeat(100_000));
});

test("a proxy's page with the status 200 completes no request of a stream writer", async (t) => {
  const { mock } = t.mock.method(globalThis, 'fetch');
  const intercept = () =>
    mock.mockImplementationOnce(async () => new Response('Sign in', { headers: { 'x-request-id': 'gateway' } }));
  await backend.sql`SELECT 1`;
  intercept();
  const out = await writeStream(backend, 'portal', options);
  intercept();
  await out.write('text');
  await out.flush();
  assert.equal(await textOf('portal'), 'text');
  intercept();
  await out.delete();
  assert.equal((await read('portal')).status, 404);
});

test("a proxy's page with the status 200 is not read as the text of a stream", async (t) => {
  const out = await writeStream(ann, 'polled');
  await out.write('text');
  await out.close();
  await ann.sql`SELECT 1`;
  t.after(() => ann.disconnect());
  const page = { status: 200, headers: {}, data: btoa('Sign in') };
  t.mock.method(ann[core].live, 'read', async () => [page], { times: 1 });
  const texts: string[] = [];
  for await (const text of readStream(ann, 'polled')) {
    texts.push(text);
  }
  assert.deepEqual(texts, ['text']);
});

test('a logout sends the text that a writer has queued', async () => {
  await server.root().ok("CREATE USER 'leaver' WITH PASSWORD 'Long-Enough-7!'");
  const client = createClient({ url: server.url });
  const login = () => client.login({ user: 'leaver', password: 'Long-Enough-7!' });
  await login();
  const out = await writeStream(client, 'left');
  await out.write('a');
  await out.flush();
  await out.write('b');
  await client.logout();
  await out.flush();

  await login();
  const { url, headers } = streamOptions(client, 'left');
  assert.equal(await (await fetch(url, { headers: { authorization: await headers.authorization() } })).text(), 'ab');
});

test('a restart fences the earlier writer, and a deletion discards unsent text', async () => {
  const old = await writeStream(backend, 'twice', options);
  const out = await writeStream(backend, 'twice', options);
  await old.write('stale');
  for (const call of [old.flush, () => old.write('more'), old.close]) {
    await assert.rejects(call, { code: 'STREAM_RESTARTED' });
  }
  assert.equal(await textOf('twice'), '');
  await out.write('a');
  await out.write('b');
  await out.delete();
  await out.delete();
  assert.equal((await read('twice')).status, 404);
});

test('tx.asUser() writes to the partition of the user, in the same transaction', async () => {
  await backend.transaction(async (tx) => {
    const user = tx.asUser('ann');
    await user.insert('app.notes', { id: 1, body: 'a' });
    await user.update('app.notes', 1, { body: 'b' });
    assert.deepEqual([await user.call('app.caller', {}), await tx.call('app.caller', {})], ['ann', 'backend']);
    assert.deepEqual(await ann.sql`SELECT id FROM app.notes`, []);
    assert.throws(() => tx.asUser(''), TypeError);
  });
  const failing = backend.transaction(async (tx) => {
    await tx.asUser('ann').sql`DELETE FROM app.notes WHERE id = ${1} -- a comment`;
    throw new RangeError();
  });
  await assert.rejects(failing, RangeError);
  assert.deepEqual(await ann.sql`SELECT body FROM app.notes`, [{ body: 'b' }]);
  await assert.rejects(
    ann.transaction((tx) => tx.asUser('backend').sql`SELECT 1`),
    { sqlstate: '42501' },
  );
});

test('only a JSON column accepts U+0000', async () => {
  const parts = [{ 'k\0': 'a\0b' }];
  await backend.insert('app.notes', { id: 2, parts });
  assert.deepEqual(await backend.sql`SELECT parts FROM app.notes WHERE id = 2`, [{ parts }]);
  for (const values of [{ body: 'a\0' }, { tags: ['a\0'] }, { normal: parts }]) {
    await assert.rejects(backend.insert('app.notes', { id: 3, ...values }), { sqlstate: '22P05' });
  }
  await assert.rejects(backend.sql`SELECT ${parts}::json, ${'a\0'}`, { sqlstate: '22P05' });
});

test("reading a stream over the WebSocket retains the server's time, which the offline queue needs", async (t) => {
  t.after(() => ann.disconnect());
  const out = await writeStream(ann, 'dated');
  await out.write('text');
  await out.close();
  for await (const text of readStream(ann, 'dated')) {
    assert.equal(text, 'text');
  }
  assert.ok(ann[core].servers.date && ann[core].servers.contact?.date);
});
