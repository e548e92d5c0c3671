// Tests that a trusted account's statement fails if it would use only that account's empty partition.
// Options: { singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { cleanEnv, cliBinary, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { PASSWORD, Wire } from '../lib/wire.js';

const EMPTY = /only your own empty partition of USER table default.orders/;
let server: Server, root: Client, ann: Client, backend: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  [ann, backend] = [await server.createUser('ann'), await server.createUser('backend', 'service')];
  await root.all(`CREATE USER TABLE orders (id INT PRIMARY KEY, price INT); CREATE USER TABLE unused (id INT);
    CREATE FUNCTION raise_prices() RETURNS void LANGUAGE plpgsql AS $$ BEGIN UPDATE orders SET price = 9; END $$`);
  await ann.ok('INSERT INTO orders VALUES (1, 5)');
});
after(() => server.stop());

const connect = () => Wire.connect(server, { user: 'backend', password: PASSWORD });
const writes = [
  'UPDATE orders SET price = price * 100 WHERE TRUE',
  'DELETE FROM orders WHERE price > 0 RETURNING id',
  'TRUNCATE orders',
  'BEGIN; UPDATE orders SET price = 0 WHERE TRUE; COMMIT',
  'UPDATE orders SET price = n FROM (SELECT 7) s (n) WHERE price < n',
  'MERGE INTO orders USING (SELECT 1) s (k) ON id = k WHEN MATCHED THEN DELETE',
  'WITH gone AS (DELETE FROM orders WHERE TRUE RETURNING id) INSERT INTO unused SELECT id FROM gone',
  'SELECT raise_prices()',
];

test("an administrator's write without a whole key fails", async () => {
  for (const sql of [...writes, 'DO $$ BEGIN DELETE FROM orders; END $$']) {
    assert.match(JSON.stringify(await root.fail(sql, undefined, EMPTY)), /EXECUTE AS ALL USERS/, sql);
  }
  assert.deepEqual(await ann.rows('SELECT price FROM orders'), [[5]]);
});

test("a backend's write fails after DDL in its session, unless it has chosen its users", async () => {
  const db = await connect();
  await db.rows('CREATE TEMP TABLE scratch (n INT); DROP TABLE scratch');
  await db.rows('BEGIN; LOCK TABLE unused; DO $$ BEGIN DELETE FROM orders; END $$; COMMIT');
  for (const sql of writes) await db.rows(sql);
  await db.rows('CREATE TABLE IF NOT EXISTS unused (id INT)');
  for (const sql of writes) {
    await assert.rejects(db.rows(sql), EMPTY, sql);
    await db.exec('ROLLBACK');
  }
  await db.rows("SET kalam.users = 'own'");
  for (const sql of writes) await db.rows(sql);
  await db.rows("SET kalam.users = 'all'");
  await assert.rejects(db.rows('SELECT raise_prices()'), /cannot write table default.orders over all users/);
  await backend.fail(`CREATE TABLE versions (n INT); ${writes[0]}`, undefined, EMPTY);
  await backend.ok(writes[0]);
});

test('a write is allowed by its key, by a named user, by own rows, or if the table is empty', async () => {
  await root.ok('UPDATE orders SET price = 1 WHERE id = 1');
  await root.ok("EXECUTE AS USER 'root' (TRUNCATE orders)");
  await root.ok('TRUNCATE unused');
  await root.all('BEGIN; INSERT INTO orders VALUES (1, 1); DELETE FROM orders WHERE TRUE; COMMIT');
  await root.ok('MERGE INTO orders USING (SELECT 1) s (k) ON id = k WHEN NOT MATCHED THEN INSERT VALUES (k, 1)');
  await root.ok('TRUNCATE orders');

  await root.all(`CREATE USER TABLE resets (id INT);
    CREATE FUNCTION reset() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM orders; RETURN NULL; END $$;
    CREATE TRIGGER reset AFTER INSERT ON resets FOR EACH ROW EXECUTE FUNCTION reset()`);
  await root.ok('INSERT INTO resets VALUES (1)');
  assert.deepEqual(await ann.rows('SELECT price FROM orders'), [[5]]);
});

test("a backend's export fails, with kalam and with COPY", async () => {
  const kalam = (...args: string[]) =>
    spawnSync(cliBinary, ['-p', String(server.port), '--token', backend.token, 'export', ...args], {
      env: cleanEnv(server.dir),
      encoding: 'utf8',
    });
  for (const source of ['orders', 'SELECT sum(price) FROM orders']) {
    const failed = kalam(source, '-', '--format', 'csv');
    assert.notEqual(failed.status, 0);
    assert.match(failed.stderr, EMPTY);
    assert.match(failed.stderr, /--all-users/);
  }
  assert.equal(kalam('orders', '-', '--format', 'csv', '--as', 'ann').stdout.trim(), 'id,price\n1,5');
  await root.ok('ALTER USER backend ALL USERS READ');
  assert.match(kalam('orders', '-', '--format', 'csv', '--all-users').stdout, /ann/);
  assert.equal(kalam('unused', '-', '--format', 'csv').status, 0);

  const db = await connect();
  await assert.rejects(db.rows('COPY orders TO STDOUT'), EMPTY);
  await db.rows("SET kalam.users = 'own'; COPY orders TO STDOUT");
});

test('a backend can import into its empty partition', async () => {
  const file = join(server.dir, 'orders.csv');
  writeFileSync(file, 'id,price\n3,4\n');
  const args = ['-p', String(server.port), '--token', backend.token, 'import', file, 'orders'];
  const { status, stderr } = spawnSync(cliBinary, args, { env: cleanEnv(server.dir), encoding: 'utf8' });
  assert.equal(status, 0, stderr);
  assert.deepEqual(await backend.rows('SELECT id FROM orders'), [[3]]);
});
