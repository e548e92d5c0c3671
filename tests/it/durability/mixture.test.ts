// Stress test that creates and drops tables, columns, indexes, views and users while other clients write, read,
// subscribe, flush and run backups. The result of each statement depends on timing and is not checked. The test fails
// on an internal error, a server crash, or an inconsistent data directory.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkData } from '../lib/cold.js';
import { eventually, scaled, seeded, sleep } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { Socket } from '../lib/ws.js';

test('a random concurrent workload causes no internal error or corruption', { timeout: 300_000 }, async () => {
  const random = seeded('mixture');
  const server = await Server.start({ config: { 'user_management.deletion_grace_period_days': 0 } });
  const root = server.root();
  await root.message('CREATE NAMESPACE c');
  const r = (below: number) => random.int(below);
  const t = () => `c.t${r(4)}`;
  const types = [
    "'USER'",
    "'SHARED'",
    "'USER', FLUSH_POLICY = 'rows:100'",
    "'STREAM', TTL_SECONDS = 5",
    "'SHARED', FLUSH_POLICY = 'rows:200'",
  ];
  const insert = () => {
    const first = r(5000);
    return (
      `INSERT INTO ${t()} (id, v, n) SELECT i, 'v' || i, i % 7 FROM generate_series(${first}, ${first + r(300)}` +
      ') AS g(i) ON CONFLICT (id) DO UPDATE SET n = EXCLUDED.n + 1'
    );
  };
  const statements = [
    () =>
      `CREATE TABLE IF NOT EXISTS ${t()} (id BIGINT PRIMARY KEY, v TEXT, n INT) WITH (TYPE = ` +
      `${random.pick(types)})`,
    () => `CREATE TABLE ${t()} AS SELECT * FROM ${t()}`,
    () => `DROP TABLE IF EXISTS ${t()} CASCADE`,
    () => `TRUNCATE TABLE ${t()}`,
    () => `ALTER TABLE ${t()} ADD COLUMN x${r(5)} INT`,
    () => `ALTER TABLE ${t()} DROP COLUMN x${r(5)}`,
    () => `ALTER TABLE ${t()} ALTER COLUMN n TYPE BIGINT`,
    () => `CREATE INDEX i${r(3)} ON ${t()} (n)`,
    () => `CREATE UNIQUE INDEX u${r(3)} ON ${t()} (v)`,
    () => `DROP INDEX c.i${r(3)}`,
    ...[insert, insert, insert, insert, insert, insert],
    () => `UPDATE ${t()} SET n = n + 1 WHERE id < ${r(5000)}`,
    () => `DELETE FROM ${t()} WHERE id = ${r(5000)}`,
    () => `DELETE FROM ${t()} WHERE n = ${r(7)}`,
    () =>
      `BEGIN; UPDATE ${t()} SET n = 1 WHERE id = ${r(5000)}; INSERT INTO ${t()} (id, v) VALUES (${r(9000)}` +
      `, 'x'); SELECT count(*) FROM ${t()}; ${random.pick(['COMMIT', 'ROLLBACK'])}`,
    () => `SELECT n, count(*) FROM ${t()} GROUP BY n`,
    () => `SELECT * FROM ${t()} ORDER BY v LIMIT 10`,
    () => `SELECT * FROM ${t()} a JOIN ${t()} b USING (id) WHERE a.n = ${r(7)}`,
    () => `SELECT * FROM ${t()} WHERE id = ${r(5000)}`,
    () => `EXPLAIN ANALYZE SELECT count(*) FROM ${t()}`,
    () => `CREATE OR REPLACE VIEW c.v AS SELECT n, count(*) AS k FROM ${t()} GROUP BY n`,
    () => 'SELECT * FROM c.v',
    () => `SELECT * FROM system.${random.pick(['tables', 'live', 'jobs', 'stats', 'manifest', 'indexes'])}`,
    () => 'STORAGE FLUSH ALL',
    () => `STORAGE COMPACT TABLE ${t()}`,
    () => `BACKUP DATABASE c TO 'backup-${r(1_000_000)}'`,
    () => `CREATE USER 'u${r(3)}' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'`,
    () => `DROP USER 'u${r(3)}'`,
    () => `EXECUTE AS USER 'u${r(3)}' (INSERT INTO ${t()} (id, v, n) VALUES (${r(5000)}, 'as', 1))`,
    () => 'EXPORT USER DATA',
  ];
  const queries = [
    () => `SELECT * FROM ${t()}`,
    () => `SELECT * FROM ${t()} WHERE n = 3`,
    () => `SELECT n, count(*) FROM ${t()} GROUP BY n`,
    () => `SELECT * FROM ${t()} ORDER BY id DESC LIMIT 5`,
    () => 'SELECT * FROM c.v',
  ];
  const internal: string[] = [];
  let left = scaled(1200);
  const going = () => left > 0 && server.alive();
  const clients = Array.from({ length: 8 }, async () => {
    while (going()) {
      left--;
      const sql = random.pick(statements)();
      const { error } = await root.sql(sql);
      if (error && /INTERNAL|CORRUPT|STORAGE/.test(error.code)) {
        internal.push(`${sql}: ${error.code} ${error.message}`);
      }
    }
  });
  const subscribers = Array.from({ length: 4 }, async () => {
    while (going()) {
      const socket = await Socket.open(root);
      queries.forEach((query, i) => socket.subscribe(`s${i}`, query(), r(3) > 0 ? {} : { last_rows: 5 }));
      await sleep(r(800));
      await socket.close();
    }
  });
  await Promise.all([...clients, ...subscribers]);
  assert.deepEqual(internal, []);
  await server.kill();
  assert.match(checkData(server.dataDir), /no problems found$/, 'after a kill');
  await server.start();
  await eventually(async () =>
    assert.equal(await root.value('SELECT count(*) FROM system.jobs WHERE finished_at IS NULL'), '0'),
  );
  await server.stop();
  assert.match(checkData(server.dataDir), /no problems found$/, 'after a stop');
});
