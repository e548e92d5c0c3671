// Tests the storage adapter for React Native. offline.test.ts covers IndexedDB.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '@kalamdb/client';
import { createQueue, openAsyncStorage, type AsyncItems } from '@kalamdb/client/offline';
import { bundle } from './lib/browser.js';
import { application, checkRestarts, createItems } from './lib/native.js';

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
  for (let limit = 0; limit < 7; limit++) {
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
    assert.equal(hasCommitted, limit >= 4);
    assert.deepEqual([disk.size, ...values], hasCommitted ? [4, long, 'c'] : [3, 'a', 'b']);
  }
});

test('with the globals of React Native, offline writes survive a restart and are applied once', async (t) =>
  checkRestarts(t, await bundle(application, { format: 'iife' })));
