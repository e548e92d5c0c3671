// Tests results that have no columns, or ordinary columns that are named like system columns.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

let server: Server;
before(async () => {
  server = await Server.start();
  await server.root().all('CREATE TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (1)');
});
after(() => server.stop());

test('a live query without columns sends empty objects', async () => {
  const socket = await Socket.open(server.root());
  socket.subscribe('a', 'SELECT FROM notes a JOIN notes b USING (id)', {});
  assert.deepEqual((await socket.find((m) => m.type === 'initial_data_batch')).rows, [{}]);
  await socket.close();
});

test('a routine omits only the system columns that * adds', async () => {
  for (const [query, fields] of [
    ['SELECT 1 AS U&"\\005fseq", 2 AS _deleted', /\(1,2\)/],
    ['SELECT * FROM notes WHERE _seq > 0 AND _deleted = FALSE', /\(1\)/],
    ['SELECT * FROM notes a LEFT JOIN notes b ON a._seq = b._seq /* _deleted */', /\(1,1\)/],
  ] as const) {
    await server.root().fail(`DO $$DECLARE r record; BEGIN ${query} INTO r; RAISE '%', r; END$$`, undefined, fields);
  }
});

test('CREATE TABLE AS does not drop a column because of its name', async () => {
  await server.root().fail('CREATE TABLE copy AS SELECT id, 5 AS _seq FROM notes', undefined, /reserved/);
  await server.root().ok('CREATE TABLE copy (id, n) AS SELECT id, 5::int AS _seq FROM notes');
  assert.deepEqual(await server.root().rows('SELECT id, n FROM copy'), [[1, 5]]);
});
