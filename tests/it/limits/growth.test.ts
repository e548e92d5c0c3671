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

  test('updates the rows of users whose ids differ in length, in small, large and deleted partitions', async () => {
    const all = (sql: string) => `EXECUTE AS ALL USERS (${sql})`;
    await root.all(`CREATE USER TABLE sizes (id INT PRIMARY KEY, n INT DEFAULT 0, body TEXT);
      ${all("INSERT INTO sizes (id) SELECT g FROM generate_series(1, 3) g WHERE CURRENT_USER ~ '^u.*[17]$'")};
      ${all("INSERT INTO sizes (id) SELECT g FROM generate_series(4, 100) g WHERE CURRENT_USER = 'u17'")};
      ${all("INSERT INTO sizes (_user, id, body) VALUES ('u27', 4, repeat('x', 40000))")};
      ${all("DELETE FROM sizes WHERE id = 2 OR CURRENT_USER LIKE '%1'")};
      BEGIN;
      EXECUTE AS USER 'u37' (INSERT INTO sizes (id) VALUES (4));
      ${all('UPDATE sizes SET n = n + 1 WHERE n = 0 AND id <> 3')};
      ${all('UPDATE sizes SET n = n + 10 WHERE TRUE')};
      COMMIT`);
    assert.deepEqual(await root.rows(all('SELECT n, count(*)::int FROM sizes GROUP BY n ORDER BY n')), [
      [10, 100],
      [11, 100 + 97 + 1 + 1],
    ]);
  });

  test('counts a write for all users toward the quotas of the few who have or had one', async () => {
    const usage = async (user: string) =>
      Number(
        await root.value(`EXECUTE AS USER '${user}' (SELECT used_bytes FROM system.quotas WHERE table_name IS NULL)`),
      );
    await root.all(`CREATE USER TABLE counted (id INT PRIMARY KEY, body TEXT);
      ALTER USER u998 SET STORAGE LIMIT 1000000; ALTER USER u999 SET STORAGE LIMIT 1000000;
      EXECUTE AS USER 'u998' (INSERT INTO counted VALUES (0)); EXECUTE AS USER 'u999' (INSERT INTO counted VALUES (0))`);
    const before = [await usage('u998'), await usage('u999')];
    await root.all(`ALTER USER u999 SET STORAGE LIMIT NONE;
      EXECUTE AS ALL USERS (INSERT INTO counted SELECT 1, repeat('x', 1000));
      ALTER USER u999 SET STORAGE LIMIT 1000000`);
    assert.ok((await usage('u998')) > before[0] + 1000);
    assert.ok((await usage('u999')) > before[1] + 1000);
  });
});

describe('a write to the partitions of all users', { concurrency: false }, () => {
  const SIZES = [300, 1200];
  const servers: Server[] = [];
  const values = (users: number) =>
    [1, 2].flatMap((id) => Array.from({ length: users }, (_, i) => `('u${i}', ${id}, ${id})`)).join();

  before(async () => {
    for (const users of SIZES) {
      const server = await Server.start({ config: { 'storage.durability': 'async', 'storage.user_shards': 2 } });
      servers.push(server);
      await server.root().all(`${Array.from({ length: users }, (_, i) => `CREATE USER 'u${i}'`).join(';')};
        CREATE USER TABLE t (id INT PRIMARY KEY, n INT) WITH (HISTORY = '1 day')`);
    }
  });
  after(() => Promise.all(servers.map((server) => server.stop())));

  // The number limits the work for each user, in seeks.
  const statements: [string, number, (users: number) => string][] = [
    ['INSERT', 9, (users) => `EXECUTE AS ALL USERS (INSERT INTO t (_user, id, n) VALUES ${values(users)})`],
    ['a random default', 6, () => 'ALTER TABLE t ADD link UUID DEFAULT gen_random_uuid()'],
    ['a serial column', 7, () => 'ALTER TABLE t ADD number SERIAL'],
    ['UPDATE', 6, () => 'EXECUTE AS ALL USERS (UPDATE t SET n = n + 1 WHERE TRUE)'],
    ['UPDATE by key', 6, () => 'BEGIN; EXECUTE AS ALL USERS (UPDATE t SET n = 0 WHERE id = 1); COMMIT'],
    ['a migration', 13, () => 'BEGIN; ALTER TABLE t ADD CHECK (id > 0); CREATE UNIQUE INDEX ON t (n); COMMIT'],
    ['USING', 24, () => "ALTER TABLE t ALTER n TYPE TEXT USING n || '.' DISCARD HISTORY"],
    ['DELETE', 7, () => 'EXECUTE AS ALL USERS (DELETE FROM t WHERE TRUE)'],
  ];
  for (const [name, seeks, statement] of statements) {
    test(`costs the same for each user at two sizes: ${name}`, async () => {
      const steps: number[] = [];
      for (const [i, server] of servers.entries()) {
        const { threads } = await workOf(server, () => server.root().all(statement(SIZES[i])));
        steps.push(Math.round((threads.loop + threads.query) / SIZES[i]));
      }
      const [small, large] = steps;
      assert.ok(large < 1.2 * small && large < seeks * SEEK_STEPS, `${small} and ${large} steps for each user`);
    });
  }
});

test('a large write to tiny partitions reads no row again for the history', async () => {
  await using server = await Server.start({ config: { 'storage.durability': 'async' } });
  const root = server.root();
  await root.all(`${Array.from({ length: USERS }, (_, i) => `CREATE USER 'u${i}'`).join(';')};
    CREATE TABLE filler (body TEXT)`);
  const steps: number[] = [];
  for (const [table, history] of Object.entries({ plain: 'off', recorded: '1 day' })) {
    await root.all(`CREATE USER TABLE ${table} (id INT PRIMARY KEY, body TEXT) WITH (HISTORY = '${history}');
      EXECUTE AS ALL USERS (INSERT INTO ${table} SELECT 1, CURRENT_USER)`);
    await settle(server);
    // The filler takes the transaction beyond the size up to which it keeps all old rows.
    const update = `BEGIN; INSERT INTO filler SELECT repeat('x', 1000000) FROM generate_series(1, 17);
      EXECUTE AS ALL USERS (UPDATE ${table} SET body = upper(body) WHERE TRUE); COMMIT`;
    steps.push((await workOf(server, () => root.all(update))).threads.query);
  }
  assert.ok(steps[1] < steps[0] + USERS * SEEK_STEPS, `${steps.join(' and ')} steps`);

  const asUser = (sql: string) => root.value(`EXECUTE AS USER 'u399' (${sql})`);
  assert.equal(await asUser('SELECT body FROM recorded'), 'U399');
  const inserted = await asUser('SELECT min(changed_at)::TEXT FROM system.changes');
  assert.equal(await asUser(`SELECT body FROM recorded AS OF '${inserted}'`), 'u399');
});
