// Tests that a query that keeps exceeding an event loop's budget starts in the query pool, and thus runs only once.
import assert from 'node:assert/strict';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

test('later runs of a costly query read fewer keys than its first one', async (t) => {
  const server = await Server.start({ config: { 'storage.resident_bytes': 0 } });
  t.after(() => server.stop());
  await server.createUser('admin', 'dba');
  const db = await Wire.connect(server, { user: 'admin' });
  await db.rows(`CREATE TABLE messages (room INT, id INT, PRIMARY KEY (room, id));
    INSERT INTO messages SELECT i % 2, i FROM generate_series(1, 4000) i`);
  const visited = async () =>
    Number(await db.value("SELECT metric_value FROM system.stats WHERE metric_name = 'store_keys_visited_total'"));

  const keys: number[] = [];
  for (let i = 0; i < 12; i++) {
    const initial = await visited();
    assert.equal(
      await db.value('SELECT count(*) FROM (SELECT id FROM messages WHERE room = 1 AND id % 2 = 1 LIMIT 5000) m'),
      '2000',
    );
    keys.push((await visited()) - initial);
  }
  assert.ok(Math.min(...keys) < 0.8 * keys[0]!, `the runs have read ${keys} keys`);
});
