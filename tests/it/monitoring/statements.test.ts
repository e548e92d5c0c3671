// Tests system.statements, and live queries in the slow statement log.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { PASSWORD, Wire, run, sync } from '../lib/wire.js';
import { Socket } from '../lib/ws.js';

const server = await Server.start({ config: { 'logging.slow_statement_ms': 1 } });
after(() => server.stop());
const root = server.root();
await root.ok('CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT)');
const ann = await server.createUser('ann');
const totals = (pattern: string) =>
  root.rows('SELECT sql, live, calls::int FROM system.statements WHERE sql LIKE $1 AND total_ms >= max_ms', [pattern]);

test('each execution counts once, without its literals', async () => {
  const insert = (id: number) => `INSERT INTO t VALUES (${id}, 'SECRET')`;
  await ann.ok(insert(1));
  await ann.all(`BEGIN; ${insert(2)}; ${insert(3)}; COMMIT`);
  await root.ok(`EXECUTE AS USER 'ann' (${insert(4)})`);
  const wire = await Wire.connect(server, { user: 'ann', password: PASSWORD });
  await wire.exec(`${insert(5)}; ${insert(6)}`);
  await wire.exec(run(insert(7)), sync);
  await wire.exec(`DO $$ BEGIN ${insert(8)}; END $$`);
  await wire.exec(`WITH w AS (${insert(9)} RETURNING id) SELECT * FROM w`);
  wire.close();
  assert.deepEqual(await totals('INSERT INTO t %'), [['INSERT INTO t VALUES (?, ?)', false, 7]]);
  assert.deepEqual(await totals('DO %'), [['DO ?', false, 1]]);
  assert.deepEqual(
    (await totals('WITH w %')).map((row) => row[2]),
    [1],
  );
  assert.deepEqual([await totals('%SECRET%'), await totals(`%${PASSWORD}%`)], [[], []]);
});

test('only administrators see the totals', async () => {
  for (const client of [ann, await server.createUser('backend', 'service')]) {
    await client.fail('SELECT * FROM system.statements', 'PERMISSION_DENIED');
  }
});

test('both kinds of live query are ranked and logged', async () => {
  await ann.ok("INSERT INTO t SELECT i, repeat('x', 200) FROM generate_series(100, 10000) i");
  const socket = await Socket.open(ann);
  for (const list of ['id', 'count(*)']) {
    const sql = `SELECT ${list} FROM t WHERE md5(body) = ?`;
    socket.subscribe(list.slice(0, 2), sql.replace('?', "'SECRET'"), { batch_size: 100 });
    await eventually(async () => {
      assert.deepEqual(await totals(sql), [[sql, true, 1]]);
      const lines = server.log().split('\n');
      assert.match(lines.find((line) => line.includes(`request live, ok: ${sql}`)) ?? '', /user ann,/);
    });
  }
  await socket.close();
});

test('a live query that does not depend on its user is logged as shared', async () => {
  await root.all('CREATE TABLE ours (id INT PRIMARY KEY); INSERT INTO ours SELECT generate_series(1, 100)');
  const socket = await Socket.open(root);
  socket.subscribe('q', 'SELECT max(md5(repeat(id::text, 20000))) FROM ours', {});
  await eventually(async () => assert.match(server.log(), /user \(shared\), rows 1, request live/));
  await socket.close();
});

test('an erasure removes only the statements that name the user', async () => {
  await server.createUser('han');
  await root.all(['han', 'HAN', 'of_han', 'channel', 'hand'].map((name) => `SELECT 1 AS ${name}`).join(';'));
  await root.ok("DROP USER 'han' IMMEDIATELY");
  await eventually(async () => {
    const remaining = (await totals('SELECT ? AS %')).map(([sql]) => sql);
    assert.deepEqual(remaining.sort(), ['SELECT ? AS channel', 'SELECT ? AS hand']);
  });
});

test('many cheap statements neither grow the table nor evict an expensive one', async () => {
  await ann.all(Array.from({ length: 3000 }, (_, i) => `SELECT 1 AS c${i}`).join(';'));
  assert.equal(await root.value('SELECT count(*)::int FROM system.statements'), 1024);
  assert.equal((await totals('%FROM generate_series%')).length, 1);
});
