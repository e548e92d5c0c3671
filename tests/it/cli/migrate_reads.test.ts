// Tests that `kalam migrate` does not drop rows that were written after one of its queries, even at READ
// COMMITTED.
import assert from 'node:assert/strict';
import { createProject } from '../lib/project.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

// The query fails if the table has a row. The migration then waits at the UPDATE, while a row is inserted.
const DROP_IF_EMPTY = 'SELECT 1 / (1 - count(*)) FROM old; UPDATE gate SET n = n + 1 WHERE id = 1; DROP TABLE old;';

for (const [name, file] of [
  ['a file', `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; ${DROP_IF_EMPTY}`],
  [
    'a block of a file without a transaction',
    `-- kalam: no-transaction\nBEGIN ISOLATION LEVEL READ COMMITTED; ${DROP_IF_EMPTY} COMMIT;`,
  ],
]) {
  test(`${name} keeps a table that gets a row after its first query`, async (t) => {
    const server = await Server.start({ config: { 'execution.row_lock_idle_ms': 600_000 } });
    t.after(() => server.stop());
    const root = server.root();
    await server.createUser('admin', 'dba');
    const holder = await Wire.connect(server, { user: 'admin' });
    await holder.rows(`CREATE TABLE old (id INT PRIMARY KEY); CREATE TABLE gate (id INT PRIMARY KEY, n INT);
      INSERT INTO gate VALUES (1, 0)`);
    await holder.rows('BEGIN; UPDATE gate SET n = 1 WHERE id = 1');

    const env = { KALAMDB_URL: server.url, KALAMDB_TOKEN: server.rootToken() };
    const migrate = createProject(t, { 'migrations/1_drop.sql': file }, env).start('kalam migrate');
    await eventually(async () => assert.equal(await root.value('SELECT count(*) FROM system.lock_waits'), '1'));
    await root.ok('INSERT INTO old VALUES (1)');
    await holder.rows('COMMIT');
    holder.close();

    assert.equal(await migrate.exited, 1, migrate.output);
    assert.match(migrate.output, /division by zero/i);
    assert.equal(await root.value('SELECT count(*) FROM old'), '1');
  });
}
