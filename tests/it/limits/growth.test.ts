// Tests that the work of an operator's statement depends on the data that it touches. `make bench NAME=growth` measures
// the same with 100,000 users.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { settle } from '../lib/settle.js';
import { describe, test } from '../lib/test.js';
import { type Work, workOf } from '../lib/work.js';

const USERS = 1000;
const SEEK_STEPS = 2000;

describe('a database with many users', { concurrency: false }, () => {
  let server: Server;
  let root: Client;
  const work = (sql: string): Promise<Work> =>
    workOf(server, async () => {
      await root.all(sql);
      await settle(server);
    });

  before(async () => {
    server = await Server.start({ config: { 'storage.durability': 'async', 'storage.user_shards': 2 } });
    root = server.root();
    await root.all(Array.from({ length: USERS }, (_, i) => `CREATE USER 'u${i}'`).join(';'));
    await root.all(`CREATE USER TABLE notes (id INT PRIMARY KEY, n INT) WITH (HISTORY = '1 day');
      CREATE INDEX ON notes (n);
      EXECUTE AS ALL USERS (INSERT INTO notes SELECT g, g FROM generate_series(1, 3) g WHERE CURRENT_USER LIKE 'u%');
      CREATE TABLE parents (id INT PRIMARY KEY); INSERT INTO parents VALUES (1), (2)`);
    await settle(server);
  });
  after(() => server.stop());

  const sharedStatements = [
    'CREATE INDEX ON # (n, id)',
    'CREATE INDEX ON # USING gin (to_tsvector($$english$$, body))',
    'DROP INDEX #_n',
    'ALTER TABLE # ADD CHECK (n > 0)',
    'BEGIN; ALTER TABLE # ALTER n SET NOT NULL; COMMIT',
    'ALTER TABLE # ADD FOREIGN KEY (n) REFERENCES parents',
    'ALTER TABLE # ADD link UUID DEFAULT gen_random_uuid()',
    'DELETE FROM # WHERE TRUE; ALTER TABLE # ALTER n TYPE TEXT USING n::text',
    "ALTER TABLE # SET (HISTORY = '1 day'); ALTER TABLE # SET (DELETED_RETENTION_HOURS = 1)",
    'STORAGE FLUSH TABLE default.#',
    'DROP TABLE #',
  ];
  for (const [i, statement] of sharedStatements.entries()) {
    test(`reads no user's keys for a SHARED table: ${statement}`, async () => {
      await work(`CREATE TABLE s${i} (id INT PRIMARY KEY, n INT, body TEXT); CREATE INDEX s${i}_n ON s${i} (n);
        INSERT INTO s${i} VALUES (1, 1, 'one'), (2, 2, 'two')`);
      const { keys } = await work(statement.replaceAll('#', `s${i}`));
      assert.ok(keys < USERS / 2, `${keys} keys`);
    });
  }

  test('indexes and drops an empty USER table without a seek for each user', async () => {
    await work('CREATE USER TABLE unused (id INT PRIMARY KEY, n INT)');
    const index = await work('CREATE INDEX unused_n ON unused (n)');
    assert.ok(index.steps < USERS * SEEK_STEPS, `${index.steps} steps`);
    await work('DROP INDEX unused_n');
    const { keys } = await work('DROP TABLE unused');
    assert.ok(keys < USERS * 20, `${keys} keys`); // Each user has 3 rows, 3 entries and 4 keys of history.
  });

  test('indexes rows without reading them again on the writer', async () => {
    const { keys } = await work('CREATE INDEX ON notes (n, id)');
    assert.ok(keys < USERS * 3 * 1.5, `${keys} keys`);
  });

  test('writes a new column and a new type for each user, with hot or archived rows', async () => {
    await root.all(`CREATE USER TABLE mixed (id INT PRIMARY KEY, n INT);
      EXECUTE AS ALL USERS (INSERT INTO mixed SELECT 1, 1 WHERE CURRENT_USER ~ '^u[12].?$')`);
    await flush(root, 'default.mixed');
    await root.all(`EXECUTE AS ALL USERS (INSERT INTO mixed SELECT 2, 2 WHERE CURRENT_USER ~ '^u[23].?$');
      ALTER TABLE mixed ADD link UUID DEFAULT gen_random_uuid();
      ALTER TABLE mixed ALTER n TYPE TEXT USING n || CURRENT_USER`);
    const counts = await root.rows(`EXECUTE AS ALL USERS
      (SELECT count(*)::int, count(DISTINCT link)::int, count(*) FILTER (WHERE n = id || _user)::int FROM mixed)`);
    assert.deepEqual(counts, [[44, 44, 44]]);
  });
});
