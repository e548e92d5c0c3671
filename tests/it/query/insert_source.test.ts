// Tests how INSERT assigns the outputs of its source query to columns.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let db: Wire;
before(async () => {
  server = await Server.start();
  db = await Wire.connect(server, { user: 'token', password: server.rootToken() });
  await db.rows(`CREATE TABLE pairs (a INT, b INT); INSERT INTO pairs VALUES (3, 4);
    CREATE TABLE t (a INT DEFAULT 7, b INT, c BOOLEAN DEFAULT true, d INT, id INT GENERATED ALWAYS AS IDENTITY)`);
});
after(() => server.stop());

for (const [source, expected] of [
  ['SELECT * FROM (SELECT 1, 2) s', '1,2,t,'],
  ['SELECT * FROM unnest((SELECT array_agg(p) FROM pairs p)) q(a)', '3,4,t,'],
  ["SELECT *, 'no', '5' FROM pairs", '3,4,f,5'],
  ["SELECT (p).*, 'no' FROM pairs p", '3,4,f,'],
  ["SELECT p.*, 'no', s.* FROM pairs p, (SELECT 9) s", '3,4,f,9'],
  ['SELECT *, NULL FROM pairs UNION SELECT *, NULL FROM pairs', '3,4,,'],
  ['VALUES (DEFAULT, (SELECT b FROM pairs), NULL, DEFAULT, DEFAULT)', '7,4,,'],
  ['VALUES (DEFAULT, (SELECT 1), false), (NULL, DEFAULT, DEFAULT)', '7,1,f,;,,t,'],
]) {
  test(`inserts ${source}`, async () => {
    assert.equal((await db.rows(`INSERT INTO t ${source} RETURNING a, b, c, d`)).join(';'), expected);
  });
}

test('rejects a source that does not fit the columns', async () => {
  for (const [source, error] of [
    ['(a) SELECT * FROM pairs', /more expressions/],
    ['(a, b, c) SELECT * FROM pairs', /more target columns/],
    ['(a, id) VALUES ((SELECT 1), DEFAULT), (2, 3)', /"id"/],
    ['VALUES (DEFAULT) LIMIT 1', /not supported here/],
  ] as const) {
    await assert.rejects(db.rows(`INSERT INTO t ${source}`), error);
  }
});
