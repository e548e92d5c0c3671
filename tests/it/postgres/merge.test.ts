// Tests MERGE, and subqueries in RETURNING, together with policies, partitions, history and concurrent clients.
// tests/it/schema/writes.sql compares their results with PostgreSQL's.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Wire, run, sync } from '../lib/wire.js';
import { type Change, Socket } from '../lib/ws.js';

let server: Server;
let root: Client, ann: Client, bob: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  [ann, bob] = [await server.createUser('ann'), await server.createUser('bob')];
});
after(() => server.stop());

const state = async (client: Client, sql: string) => (await client.sql(sql)).error?.sqlstate;
const ids = async (client: Client, table: string) => (await client.rows(`SELECT id FROM ${table} ORDER BY id`)).flat();

/** Creates a SHARED table with the rows 1 to 4. Users can see rows 1 and 2, and can change the odd rows. */
const createGuarded = (name: string) =>
  root.all(`CREATE SHARED TABLE ${name} (id INT PRIMARY KEY, n INT);
    CREATE POLICY s ON ${name} FOR SELECT USING (id <= 2);
    CREATE POLICY i ON ${name} FOR INSERT WITH CHECK (n > 0);
    CREATE POLICY u ON ${name} FOR UPDATE USING (id % 2 = 1) WITH CHECK (n > 0);
    CREATE POLICY d ON ${name} FOR DELETE USING (id % 2 = 1);
    INSERT INTO ${name} VALUES (1, 1), (2, 2), (3, 3), (4, 4)`);

test('a joined UPDATE or DELETE applies SELECT policies only if it reads its table', async () => {
  await createGuarded('m.joined');
  const from = '(VALUES (1)) v (k) WHERE k = 1';
  assert.equal(await ann.message(`UPDATE m.joined SET n = 7 FROM ${from}`), 'Updated 2 row(s)');
  assert.equal(await ann.message(`UPDATE m.joined SET n = n + 1 FROM ${from}`), 'Updated 1 row(s)');
  assert.deepEqual(await ann.rows(`UPDATE m.joined SET n = 9 FROM ${from} RETURNING k`), [[1], [1]]);
  assert.deepEqual(await ann.rows(`UPDATE m.joined SET n = 8 FROM ${from} RETURNING (SELECT id)`), [[1]]);
  for (const reads of ['j._seq > 0', 'j IS NOT NULL', 'EXISTS (SELECT WHERE j.n > 0)']) {
    await ann.ok(`DELETE FROM m.joined j USING ${from} AND ${reads}`);
    assert.deepEqual(await ids(root, 'm.joined'), [2, 3, 4]);
  }
  assert.equal(await ann.message('DELETE FROM m.joined USING m.joined o WHERE o.id = 3'), 'Deleted 0 row(s)');

  await root.ok('REVOKE SELECT ON m.joined FROM PUBLIC');
  assert.equal(await state(ann, `DELETE FROM m.joined USING ${from} AND id = 3`), '42501');
  await ann.ok(`DELETE FROM m.joined USING ${from}`);
  assert.deepEqual(await ids(root, 'm.joined'), [2, 4]);
});

test('MERGE fails where a policy would make UPDATE or DELETE skip a row', async () => {
  await createGuarded('m.guarded');
  const merge = (id: number, action: string) =>
    `MERGE INTO m.guarded t USING (SELECT ${id} AS k) v ON t.id = k WHEN ${action}`;
  for (const [id, action, expected] of [
    [2, 'MATCHED THEN UPDATE SET n = 5', '42501'],
    [2, 'MATCHED THEN DELETE', '42501'],
    [2, 'MATCHED AND n = 0 THEN DELETE', undefined],
    [1, 'MATCHED THEN UPDATE SET n = 0', '42501'],
    [1, 'MATCHED THEN UPDATE SET n = (SELECT count(*) FROM m.guarded)', undefined],
    [3, 'MATCHED THEN DELETE', undefined],
    [3, 'NOT MATCHED THEN INSERT VALUES (k, 1)', '23505'],
    [5, 'NOT MATCHED THEN INSERT VALUES (k, 0)', '42501'],
    [5, 'NOT MATCHED THEN INSERT VALUES (k, 5)', undefined],
  ] as const) {
    assert.equal(await state(ann, merge(id, action)), expected, action);
  }
  assert.deepEqual((await root.rows('SELECT n FROM m.guarded ORDER BY id')).flat(), [2, 2, 3, 4, 5]);
  assert.equal(await ann.value('UPDATE m.guarded SET n = 1 WHERE id = 1 RETURNING (SELECT max(id) FROM m.guarded)'), 2);

  await root.ok('REVOKE DELETE ON m.guarded FROM PUBLIC');
  assert.equal(await state(ann, merge(9, 'MATCHED THEN DELETE')), '42501');
});

test("MERGE changes one user's archived rows in one change, which live queries and UNDO see", async () => {
  await root.ok("CREATE TABLE m.own (id INT PRIMARY KEY, n INT) WITH (TYPE = 'USER', HISTORY = '1 day')");
  for (const user of [ann, bob]) {
    await user.ok('INSERT INTO m.own VALUES (1, 1), (2, 2)');
  }
  await flush(root, 'm.own');
  const socket = await Socket.open(ann);
  socket.subscribe('own', 'SELECT * FROM m.own');
  await socket.take(1, 'own');

  const merge = `MERGE INTO m.own t USING generate_series(1, 3) k ON id = k WHEN MATCHED AND n = 1 THEN DELETE
    WHEN MATCHED THEN UPDATE SET n = (SELECT count(*) * 10 FROM m.own) WHEN NOT MATCHED THEN INSERT VALUES (k, 0)`;
  const reply = await ann.sql(merge);
  assert.equal(reply.results?.[0].message, 'Merged 3 row(s)');
  assert.deepEqual((await ann.rows('SELECT n FROM m.own ORDER BY id')).flat(), [20, 0]);
  assert.deepEqual(await ids(bob, 'm.own'), [1, 2]);
  const changes = (await socket.take(4, 'own')).slice(1) as Change[];
  assert.deepEqual(changes.map((change) => change.change_type).sort(), ['delete', 'insert', 'update']);
  await socket.close();

  await ann.ok(`UNDO ${await ann.value('SELECT max(change_id) FROM system.changes')}`);
  assert.deepEqual((await ann.rows('SELECT n FROM m.own ORDER BY id')).flat(), [1, 2]);
  await root.ok(`EXECUTE AS USER 'bob' (${merge})`);
  assert.deepEqual(await ids(bob, 'm.own'), [2, 3]);
  assert.deepEqual(await ids(ann, 'm.own'), [1, 2]);
});

test('concurrent MERGE statements lose no update', async () => {
  await root.all(
    'CREATE SHARED TABLE m.counter (id INT PRIMARY KEY, n INT); CREATE POLICY p ON m.counter USING (TRUE)',
  );
  const merge = `MERGE INTO m.counter USING (SELECT $1::int AS k) v ON id = k
    WHEN MATCHED THEN UPDATE SET n = n + $2 WHEN NOT MATCHED THEN INSERT VALUES (k, $2)`;
  await Promise.all(
    ['ann', 'bob', 'ann', 'bob'].map(async (user) => {
      const wire = await Wire.connect(server, { user });
      for (let i = 0; i < 20; i++) {
        assert.match((await wire.exec(run(merge, String(i % 2), '1'), sync)).join(), /MERGE 1/);
      }
      wire.close();
    }),
  );
  assert.deepEqual((await root.rows('SELECT n FROM m.counter')).flat(), [40, 40]);
});

test('unsupported forms are rejected', async () => {
  await root.all(`CREATE STREAM TABLE m.live (id INT PRIMARY KEY) WITH (TTL_SECONDS = 60);
    CREATE USER TABLE m.mine (id INT PRIMARY KEY, n INT)`);
  const upsert = 'INSERT INTO m.mine VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING';
  for (const sql of [
    'MERGE INTO m.live USING m.mine s ON TRUE WHEN MATCHED THEN DELETE',
    'INSERT INTO m.live VALUES (1) RETURNING (SELECT count(*) FROM m.mine)',
    'EXECUTE AS ALL USERS (MERGE INTO m.mine USING (SELECT 1) s ON TRUE WHEN MATCHED THEN DELETE)',
    'EXECUTE AS ALL USERS (DELETE FROM m.mine WHERE TRUE RETURNING (SELECT count(*) FROM m.mine))',
    `${upsert} xmax`,
    `${upsert} xmax = 1`,
    `${upsert} xmin = 0`,
    `${upsert} (SELECT id FROM m.mine FOR UPDATE)`,
    `WITH w AS (SELECT random() AS r) ${upsert} (SELECT r FROM w)`,
    'UPDATE m.mine SET n = 1 WHERE TRUE RETURNING xmax = 0',
    'SELECT a.ctid FROM m.mine a, m.mine b',
  ]) {
    assert.equal(await state(root, sql), '0A000', sql);
  }
});
