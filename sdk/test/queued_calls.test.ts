// Tests queued calls of functions that cannot run with an idempotency key.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { Auth, createClient } from '@kalamdb/client';
import { createQueue, openAsyncStorage } from '@kalamdb/client/offline';
import { Server } from '../../tests/it/lib/server.js';
import { createItems } from './lib/native.js';

const server = await Server.start();
after(() => server.stop());
await server.root().all(`CREATE USER TABLE visits (name TEXT);
  CREATE FUNCTION visit(who TEXT) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO visits VALUES (who); RETURN repeat('x', 100000); END $$;
  CREATE FUNCTION count_sessions() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO visits VALUES ('system'); RETURN (SELECT count(*) FROM system.sessions); END $$;
  CREATE FUNCTION add_table() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
    CREATE TABLE added (name TEXT); RETURN 1; END $$`);
const ann = await server.createUser('ann', 'dba');
const storage = await openAsyncStorage(createItems(new Map()));
const client = createClient({ url: server.url, auth: Auth.jwt(ann.token!), storage, queue: createQueue() });

test('a queued function can use system tables and DDL', async () => {
  assert.equal(await client.call('count_sessions', {}), 1);
  assert.equal(await client.call('add_table', {}), 1);
  assert.deepEqual(await ann.rows('SELECT name FROM added'), []);
});

for (const lost of ['request', 'response', 'transaction']) {
  test(`a call with a large result commits once if the ${lost} of its COMMIT is lost`, async (t) => {
    const { fetch } = globalThis;
    let commits = 0;
    t.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
      if (!String(init.body).includes('"COMMIT"') || commits++ > 0) {
        return fetch(url, init);
      }
      if (lost !== 'request') {
        await (lost === 'response' ? fetch(url, init) : server.restart());
      }
      throw new TypeError('fetch failed');
    });
    assert.equal(await client.call('visit', { who: lost }), 'x'.repeat(100_000));
    assert.ok(commits > 1);
    assert.deepEqual(await ann.rows('SELECT name FROM visits WHERE name = $1', [lost]), [[lost]]);
  });
}

test('a queued write can return a large binary value', async () => {
  await ann.ok('CREATE USER TABLE blobs (content BYTES)');
  await client.query('INSERT INTO blobs VALUES ($1) RETURNING *', [new Uint8Array(100_000)]);
  assert.equal(await ann.value('SELECT sum(length(content))::int FROM blobs'), 100_000);
});
