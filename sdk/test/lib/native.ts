// Runs the example of the React Native guide in a context that has only the globals of React Native 0.81.
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { createContext, runInContext } from 'node:vm';
import type { Client } from '@kalamdb/client';
import type { AsyncItems, WriteQueue } from '@kalamdb/client/offline';
import { eventually } from '../../../tests/it/lib/random.js';
import { Server } from '../../../tests/it/lib/server.js';
import { blocks } from './documents.js';

/** The application's source. AsyncStorage is a global, because its package needs a native module. */
export const application = `${blocks('docs/guides/frontends.md#react-native', 'js').replace(/import AsyncStorage.*/, '')}
globalThis.openClient = openClient;`;

/** Returns an AsyncStorage that stores UTF-8 in `disk`, and awaits `beforeWrite` before each change. */
export const createItems = (disk: Map<string, string>, beforeWrite = async () => {}): AsyncItems => ({
  getAllKeys: async () => [...disk.keys()],
  getItem: async (key) => disk.get(key) ?? null,
  setItem: (key, value) => beforeWrite().then(() => disk.set(key, Buffer.from(value).toString())),
  removeItem: (key) => beforeWrite().then(() => disk.delete(key)),
});

/** Starts the application. After `kill`, its timers, requests and writes to storage have no effect. */
async function launch(t: TestContext, script: string, url: string, disk: Map<string, string>, send: typeof fetch) {
  let isAlive = true;
  const whileAlive = () => new Promise<void>((done) => isAlive && done());
  const untilKilled = (start: (run: () => void, ms: number) => NodeJS.Timeout) => (run: () => void, ms: number) =>
    start(() => isAlive && run(), ms).unref();
  const context = createContext({
    ...{ console, atob, btoa, URL, TextEncoder, AbortController, Headers, Response, WebSocket },
    ...{ performance, queueMicrotask, clearTimeout, clearInterval },
    setTimeout: untilKilled(setTimeout),
    setInterval: untilKilled(setInterval),
    fetch: (to: string, init: RequestInit) => whileAlive().then(() => send(to, init)),
    // React Native has these classes, but without most of their standard methods.
    Blob: class {},
    FormData: class {},
    AbortSignal: class {},
    AsyncStorage: createItems(disk, whileAlive),
  });
  runInContext('delete this.FinalizationRegistry; delete this.WebAssembly; window = self = global = this', context);
  runInContext(script, context);

  const { client, queue } = (await context.openClient(url)) as { client: Client; queue: WriteQueue };
  const kill = () => {
    isAlive = false;
    return client.disconnect();
  };
  t.after(kill);
  const notes = client.watch('app.notes', { orderBy: 'id' });
  const bodies = () => notes.getSnapshot().rows.map(({ body }) => body);
  const shows = (text: string) => eventually(() => assert.equal(bodies().join(), text));
  notes.subscribe(() => undefined);
  return { client, queue, kill, shows, bytes: runInContext('new Uint8Array([1, 2, 3]).subarray(1)', context) };
}

/** Verifies that the bundled `application` keeps its offline writes across restarts, and applies them once. */
export async function checkRestarts(t: TestContext, script: string): Promise<void> {
  const server = await Server.start();
  t.after(() => server.stop());
  await server.root().all(`CREATE NAMESPACE app; CREATE USER 'ada' WITH PASSWORD 'SecureKey123!';
    CREATE USER TABLE app.notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT, data BYTES)`);
  const disk = new Map<string, string>();
  const stored = () => [...disk.values()].join('\n');

  const first = await launch(t, script, server.url, disk, fetch);
  await first.client.login({ user: 'ada', password: 'SecureKey123!' });
  assert.equal((await first.client.loginAnonymously()).user.id, 'ada');
  await first.client.insert('app.notes', { body: 'online' });
  await eventually(() => assert.match(stored(), /subscription_ack.*online/));
  await server.kill();
  void first.client.insert('app.notes', { body: 'one', data: first.bytes });
  void first.client.insert('app.notes', { body: 'two' });
  await first.shows('online,one,two');
  await first.kill();

  // The application starts offline. Later, its first write commits, but the response never arrives.
  let hasCommitted = false;
  const second = await launch(t, script, server.url, disk, async (to, init) => {
    const response = await fetch(to, init);
    hasCommitted = response.ok && init?.method === 'POST';
    return hasCommitted ? new Promise(() => undefined) : response;
  });
  assert.equal(second.client.currentUser()?.id, 'ada');
  await second.shows('online,one,two');
  await server.start();
  await eventually(() => assert.ok(hasCommitted));
  assert.equal(second.queue.pending, 2);
  await second.kill();

  const third = await launch(t, script, server.url, disk, fetch);
  await third.client.insert('app.notes', { body: 'three' });
  await third.shows('online,one,two,three');
  const rows = await third.client.sql`SELECT body, data FROM app.notes ORDER BY id`;
  assert.equal(rows.map(({ body, data }) => `${body}${data ?? ''}`).join(' '), 'online one2,3 two three');
  await third.client.logout();
  assert.doesNotMatch(stored(), /ada|online|token/);
}
