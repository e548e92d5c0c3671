// Tests that a token with NAMESPACE cannot reach other namespaces through system tables, changes or durable streams.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Streams } from '../lib/durable.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

let server: Server, ann: Client, doctor: Agent, shopper: Agent;
before(async () => {
  server = await Server.start();
  await server.root().all(`
    CREATE USER TABLE health.notes (id INT PRIMARY KEY, body TEXT) WITH (USER_WRITES = '100 per day');
    CREATE USER TABLE shop.cart (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '1 day')`);
  ann = await server.createUser('ann');
  doctor = await Agent.create(ann, 'health', "NAMESPACE = 'health'");
  shopper = await Agent.create(ann, 'shopper', "NAMESPACE = 'shop'");
});
after(() => server.stop());

test("system tables show neither other tokens' calls nor other namespaces", async () => {
  const { change_id } = await doctor.write("INSERT INTO notes VALUES (1, 'diabetes')", 'Stores diabetes');
  await shopper.write("INSERT INTO cart VALUES (1, 'milk')", 'Buys milk');
  const post = (sql: string, reason: string) => ann.post('/v1/api/sql', { sql, reason });
  await post("INSERT INTO shop.cart VALUES (2, 'tea')", 'Buys tea');
  await post('BEGIN; INSERT INTO shop.cart VALUES (3); INSERT INTO health.notes VALUES (3); COMMIT', 'For diabetes');

  for (const [name] of await server.root().rows("SELECT table_name FROM system.tables WHERE namespace_id = 'system'")) {
    const outcome = await shopper.call('query', { sql: `SELECT * FROM system.${name}` });
    assert.doesNotMatch(JSON.stringify(outcome), /diabetes|health/, String(name));
  }
  assert.deepEqual(await shopper.rows('SELECT reason FROM system.changes'), [['Buys milk'], ['Buys tea']]);
  assert.deepEqual(await shopper.rows('SELECT DISTINCT token_name FROM system.calls'), [['shopper']]);
  assert.deepEqual(await shopper.rows('SELECT table_name FROM system.user_stats'), [['cart']]);
  assert.match(await shopper.fails('query', { sql: `SHOW CHANGE ${change_id}` }), /not found/);
  assert.match(await shopper.fails('query', { sql: 'SELECT * FROM system.requests' }), /only namespace shop/);

  const free = await Agent.create(ann, 'free');
  assert.equal((await free.rows('SELECT reason FROM system.changes')).length, 4);
  assert.equal((await free.rows('SELECT DISTINCT token_name FROM system.calls')).length, 3);
});

test('only its own streams and those of its namespace are accessible', async () => {
  const [own, streams] = [new Streams(server, ann.token), new Streams(server, shopper.secret)];
  const hidden = ['into/health.notes/body/9', 'health/log', 'diary', 'shop', 'shopping/list'];
  const open = ['into/shop.cart/body/9', 'shop/list'];
  for (const path of [...hidden, ...open]) await own.create(path, 'text');
  for (const path of hidden) {
    await streams.expect(403, 'GET', `${path}?offset=-1`);
    await streams.expect(403, 'HEAD', path);
    await streams.expect(403, 'POST', path, 'more');
    await streams.expect(403, 'PUT', path);
    await streams.expect(403, 'DELETE', path);
    await streams.expect(403, 'PUT', 'shop/fork', undefined, { 'stream-forked-from': `/v1/streams/${path}` });
    assert.equal(await own.read(path), 'text');
  }
  for (const path of open) {
    await streams.append(path, '!');
    assert.equal(await streams.read(path), 'text!');
  }
  await streams.create('scratch', 'mine');
  assert.equal(await streams.read('scratch'), 'mine');
  assert.deepEqual(
    (await shopper.rows('SELECT path FROM system.streams ORDER BY path')).flat(),
    [...open, 'scratch'].sort(),
  );
});
