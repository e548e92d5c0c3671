// Tests the limit on the values of a shared sequence that a user discards.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const QUOTA = 'QUOTA_EXCEEDED';
const clock = adjustableClock();
let server: Server;
let root: Client, bob: Client, eve: Client;
before(async () => {
  const config = { 'execution.statement_timeout_ms': 0, 'execution.transaction_timeout_ms': 0 };
  server = await Server.start({ config, env: clock.env });
  [root, bob, eve] = [server.root(), await server.createUser('bob'), await server.createUser('eve')];
  await root.all(`CREATE FUNCTION next_id() RETURNS bigint SECURITY DEFINER LANGUAGE plpgsql
    AS $$BEGIN RETURN nextval('t_id_seq'); END$$; GRANT EXECUTE ON FUNCTION next_id TO PUBLIC`);
});
after(() => server.stop());

const create = (writes: string, id = 'SERIAL') =>
  root.all(`DROP TABLE IF EXISTS t; CREATE SHARED TABLE t (k INT PRIMARY KEY, id ${id}, CHECK (k >= 0));
    CREATE POLICY everyone ON t USING (TRUE); ALTER TABLE t SET (USER_WRITES = '${writes}'); INSERT INTO t VALUES (0)`);
const skip = (rows: number) => `INSERT INTO t SELECT 0 FROM generate_series(1, ${rows}) ON CONFLICT DO NOTHING`;

for (const sql of [
  skip(1000),
  'INSERT INTO t VALUES (0) ON CONFLICT (k) DO UPDATE SET k = 0 WHERE FALSE',
  'INSERT INTO t VALUES (-1)',
  'INSERT INTO t SELECT generate_series(1, 3)',
  'BEGIN; INSERT INTO t VALUES (1); ROLLBACK',
  'BEGIN; SAVEPOINT s; INSERT INTO t VALUES (1); ROLLBACK TO s; COMMIT',
  "DO 'BEGIN FOR i IN 1..20 LOOP BEGIN INSERT INTO t VALUES (0); EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; END'",
  'UPDATE t SET id = DEFAULT, k = -1 WHERE k = 0',
  'MERGE INTO t USING (SELECT -1 AS k) s ON t.k = s.k WHEN NOT MATCHED THEN INSERT (k) VALUES (s.k)',
  'SELECT next_id()',
]) {
  test(`USER_WRITES limits the values that are discarded by ${sql}`, async () => {
    await create('2 per hour');
    for (let i = 0; i < 20; i++) await eve.sql(sql);
    await eve.fail('INSERT INTO t VALUES (1)', QUOTA, /USER_WRITES.*16 unused sequence values per hour/);
    assert.ok(Number(await bob.value('INSERT INTO t VALUES (1) RETURNING id')) <= 18);
  });
}

test('committed rows and backends are not counted, and the count ends with its period', async () => {
  await root.ok('CREATE SEQUENCE ids');
  await create('20 per minute', "INT DEFAULT nextval('ids')");
  await root.ok(skip(1000));
  await eve.ok(skip(60));
  for (let k = 1; k <= 20; k++) await eve.ok(`INSERT INTO t VALUES (${k})`);
  await eve.fail(skip(11), QUOTA, /70 unused/);
  await clock.advanceTo(0.02, server);
  await eve.ok(skip(60));
});

test('a table without USER_WRITES has a daily limit', { list: 'test-long' }, async () => {
  await create('off');
  await eve.ok(skip(500_000));
  await eve.fail(skip(500_001), QUOTA, /1000000 unused sequence values per day/);
  await bob.ok('INSERT INTO t VALUES (1)');
});

test('the daily limit of a small sequence is a fraction of its values', async () => {
  await create('off', 'SMALLSERIAL');
  await eve.fail(skip(40_000), QUOTA, /2047 unused sequence values per day/);
  await bob.ok('INSERT INTO t VALUES (1)');
});
