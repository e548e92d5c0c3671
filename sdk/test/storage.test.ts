// Tests the storage adapter for React Native. offline.test.ts covers IndexedDB.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { createQueue, openAsyncStorage, type AsyncItems } from '@kalamdb/client/offline';
import { eventually } from '../../tests/it/lib/random.js';
import { bundle } from './lib/browser.js';
import { application, checkRestarts, createItems } from './lib/native.js';

/** Makes the queue's probes succeed, without the header `Date`, and passes the other requests to `send`. */
const withProbes = (send: (url: string, init: RequestInit) => Promise<Response>) => (url: string, init: RequestInit) =>
  url.includes('/auth/me') ? Promise.resolve(Response.json({ user: { role: 'user' } })) : send(url, init);

test('a queue without storage, and a storage that was not opened, are rejected', () => {
  const url = 'http://127.0.0.1:1';
  const items = createItems(new Map());
  assert.throws(() => createClient({ url, queue: createQueue() }), /needs IndexedDB/);
  assert.throws(() => createClient({ url, storage: items as never }), /is asynchronous/);
  assert.throws(() => createClient({ url, storage: openAsyncStorage(items) as never }), /is asynchronous/);
});

test('a transaction is atomic and leaves no garbage, at whichever write the storage fails', async () => {
  const open = async (items: AsyncItems) => (await openAsyncStorage(items)).openDatabase!('test');
  const long = '😀'.repeat(200_000);
  for (let limit = 0; limit < 9; limit++) {
    const disk = new Map<string, string>();
    let remaining = Infinity;
    const database = await open(createItems(disk, async () => assert.ok(remaining-- > 0, 'the disk has failed')));
    const [a, b] = await database.change('writes', (all) => Promise.all([all.add('a'), all.add('b')]));
    remaining = limit;
    const hasCommitted = await database
      .change('writes', (all) => Promise.all([all.delete(a), all.add('c'), all.put(b, long)]))
      .then(
        () => true,
        () => false,
      );

    const reopened = await open(createItems(disk));
    const values = await reopened.change('writes', async (all) => Promise.all((await all.keys()).map(all.get)));
    assert.equal(hasCommitted, limit >= 5);
    assert.deepEqual([disk.size, ...values], hasCommitted ? [4, long, 'c'] : [3, 'a', 'b']);
  }
});

test('a transaction has committed if the write of the index fails after taking effect', async () => {
  const items = createItems(new Map());
  const setItem = (key: string, value: string) =>
    items.setItem(key, value).then(() => assert.doesNotMatch(key, /index/));
  const database = (await openAsyncStorage({ ...items, setItem })).openDatabase!('test');
  const key = await database.change('writes', (all) => all.add('a'));
  assert.equal(await database.change('writes', (all) => all.get(key)), 'a');
});

test('an unreadable row cache is discarded, and the session and the queue remain', async () => {
  for (const read of [async () => '{"cou', async () => 'null', () => Promise.reject(new Error('row too big'))]) {
    const disk = new Map([['kalamdb:session:user', 'ann']]);
    const items = createItems(disk);
    const before = (await openAsyncStorage(items)).openDatabase!('test');
    const key = await before.change('writes', (all) => all.add('queued'));
    await before.change('rows', (all) => all.add('cached'));

    const getItem = (name: string) => (disk.has(name) && name.endsWith(' rows') ? read() : items.getItem(name));
    const storage = await openAsyncStorage({ ...items, getItem });
    const { change } = storage.openDatabase!('test');
    assert.deepEqual([storage.getItem('user'), await change('writes', (all) => all.get(key))], ['ann', 'queued']);
    assert.deepEqual([await change('rows', (all) => all.keys()), disk.size], [[], 3]);
  }
});

test('a corrupt write is reported, and later writes are sent', async (t) => {
  const send = t.mock.fn((..._: unknown[]) => new Promise<Response>(() => {}));
  t.mock.method(globalThis, 'fetch', withProbes(send));
  async function start(disk: Map<string, string>) {
    const queue = createQueue();
    const auth = Auth.jwt(`x.${btoa('{"sub":"u1","iss":"kalamdb"}')}.x`);
    const storage = await openAsyncStorage(createItems(disk));
    return { queue, client: createClient({ url: 'http://127.0.0.1:1', auth, queue, storage }) };
  }
  const disk = new Map<string, string>();
  const { client } = await start(disk);
  for (const body of ['x'.repeat(600_000), 'second']) {
    client.query('INSERT INTO t VALUES ($1)', [body]).catch(() => undefined);
  }
  await eventually(() => assert.ok(send.mock.callCount() === 1 && [...disk.values()].join().includes('second')));

  // Without its middle chunk, the first write is still valid JSON.
  const { queue } = await start(new Map([...disk].filter(([, value]) => !/^x+$/.test(value))));
  await eventually(() => assert.equal(send.mock.callCount(), 2));
  assert.ok(JSON.stringify(send.mock.calls[1].arguments).includes('second'));
  await assert.rejects(queue.retry(queue.refused[0]), { code: 'CORRUPT' });
  await queue.discard(queue.refused[0]);
  assert.deepEqual(queue.refused, []);
});

test('a write is not sent again after its key has expired, unless it has never reached the server', async (t) => {
  const refused = () => Promise.reject(new TypeError('fetch failed', { cause: { code: 'ECONNREFUSED' } }));
  const lost = () => new Promise<Response>(() => {});
  const now = Date.now;
  let hours = 0;
  t.mock.method(Date, 'now', () => now() + hours * 3_600_000);

  /** Fails the first of two writes. Returns the writes that are sent and refused after a later restart. */
  async function restartAfter(delayHours: number, outcome: () => Promise<Response>) {
    const [disk, sent] = [new Map<string, string>(), [] as string[]];
    let copy: Map<string, string> | undefined;
    let isWaiting = false; // the first client has stopped retrying
    const send = t.mock.fn(async (_: string, init: RequestInit) => {
      if (!JSON.stringify(init.headers ?? {}).includes('restarted')) {
        isWaiting = !!copy || outcome === lost;
        return copy ? lost() : outcome();
      }
      sent.push(...(String(init.body).match(/first|second/) ?? []));
      return Response.json({ status: 'success', results: [{ row_count: 1 }] });
    });
    const { mock } = t.mock.method(globalThis, 'fetch', withProbes(send));
    async function start(items: Map<string, string>, signature: string) {
      const queue = createQueue();
      const auth = Auth.jwt(`x.${btoa('{"sub":"u1","iss":"kalamdb"}')}.${signature}`);
      const storage = await openAsyncStorage(createItems(items));
      return { queue, client: createClient({ url: 'http://127.0.0.1:1', auth, queue, storage }) };
    }
    const { client } = await start(disk, 'x');
    for (const body of ['first', 'second']) {
      client.query('INSERT INTO t VALUES ($1)', [body]).catch(() => undefined);
    }
    await eventually(() => {
      const stored = [...disk.values()].join();
      assert.ok(send.mock.callCount() > 0 && stored.includes('second'));
      assert.ok(outcome === lost || !stored.includes('sentAt'));
      copy = new Map(disk);
    });

    hours += delayHours;
    const { queue } = await start(copy!, 'restarted');
    await eventually(() => assert.ok(isWaiting && sent.includes('second')));
    mock.restore();
    return [sent, queue.refused.map(({ request, error }) => [request.params, error.code])];
  }
  assert.deepEqual(await restartAfter(22, lost), [['first', 'second'], []]);
  assert.deepEqual(await restartAfter(24, lost), [['second'], [[['first'], 'OUTCOME_UNKNOWN']]]);
  assert.deepEqual(await restartAfter(1000, refused), [['first', 'second'], []]);
});

test('with the globals of React Native, offline writes survive a restart and are applied once', async (t) =>
  checkRestarts(t, await bundle(application, { format: 'iife' })));
