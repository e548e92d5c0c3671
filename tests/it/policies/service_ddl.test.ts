// Tests that a service account cannot change a USER table that has rows of an account for which it may not act.
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';

const changes = [
  'ALTER TABLE notes ADD CHECK (pin <> 1234)',
  'ALTER TABLE notes ADD CHECK (pin <> 1) NOT VALID',
  'ALTER TABLE notes ADD COLUMN extra TEXT',
  'CREATE UNIQUE INDEX ON notes (pin)',
  'DROP INDEX by_pin',
  'CREATE POLICY few ON notes AS RESTRICTIVE USING (pin > 0)',
  'DROP POLICY positive ON notes',
  "COMMENT ON TABLE notes IS 'mine'",
  'REVOKE UPDATE ON notes FROM authenticated',
  'ALTER DOMAIN code ADD CHECK (VALUE <> 1234)',
];

let server: Server, root: Client, service: Client, other: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
  [service, other] = [await server.createUser('acme', 'service'), await server.createUser('globex', 'service')];
  await root.all(`CREATE DOMAIN code AS INT;
    CREATE USER TABLE notes (id INT PRIMARY KEY, pin code);
    CREATE INDEX by_pin ON notes (pin);
    CREATE POLICY positive ON notes AS RESTRICTIVE USING (id > 0)`);
  for (const client of [service, await server.createUser('ann')]) {
    await client.ok('INSERT INTO notes VALUES (1, 7)');
  }
});
after(() => server.stop());

async function assertDenied(): Promise<void> {
  for (const sql of changes.flatMap((change) => [change, `BEGIN; ${change}; COMMIT`])) {
    await service.fail(sql, 'PERMISSION_DENIED', /has rows in it/);
  }
  for (const sql of ['DROP TABLE notes', 'DROP TRIGGER IF EXISTS any_name ON notes']) {
    await service.fail(sql, 'PERMISSION_DENIED');
  }
}

test("another service's rows protect the table", async () => {
  await other.ok('INSERT INTO notes VALUES (1, 1234)');
  await assertDenied();
  await other.ok('DELETE FROM notes WHERE id = 1');
});

test("an administrator's archived rows protect the table", async () => {
  await root.ok('INSERT INTO notes VALUES (1, 1234)');
  await flush(root, 'default.notes');
  await assertDenied();
  await root.ok('DELETE FROM notes WHERE id = 1');
});

test('deleted rows, its own rows and those of users do not restrict a service', async () => {
  for (const sql of changes) {
    await service.ok(sql);
  }
});
