// Tests that RETAIN and erasures run a cascade in batches if it exceeds the memory for one transaction.
// Options: { list: 'test-long', singleGroup: 'server internals' }
import assert from 'node:assert/strict';
import { adjustableClock } from '../lib/clock.js';
import { awaitJob } from '../lib/cold.js';
import { erase } from '../lib/erasure.js';
import type { Client } from '../lib/http.js';
import { withMemory } from '../lib/memory_limit.js';
import { eventually } from '../lib/random.js';
import { isSanitized, makeTempDir, Server } from '../lib/server.js';
import { test } from '../lib/test.js';

const ROWS = 80_000;
const ANN = '00000000-0000-4000-8000-000000000001';
const BOB = '00000000-0000-4000-8000-000000000002';
const wrapper = withMemory(256);
const config = { 'server.workers': 2, 'execution.writers': 1, 'auth.jwt_expiry_hours': 1000 };

const children = `
  CREATE TABLE threads (id INT PRIMARY KEY, room INT REFERENCES rooms ON DELETE CASCADE);
  CREATE TABLE lines (id INT PRIMARY KEY, thread INT REFERENCES threads ON DELETE CASCADE, body TEXT);
  CREATE INDEX ON lines (thread);
  CREATE TABLE links (id INT PRIMARY KEY, room INT REFERENCES rooms ON DELETE SET NULL);
  CREATE TABLE holds (thread INT PRIMARY KEY REFERENCES threads)`;

async function fillThread(root: Client, id: number, rows: number): Promise<void> {
  for (let at = id * ROWS; at < id * ROWS + rows; at += 2000) {
    await root.ok(`INSERT INTO lines SELECT g, ${id}, repeat('x', 200) FROM generate_series(${at}, ${at + 1999}) g`);
  }
}
async function fillRoom(root: Client, room: number, rows: number): Promise<void> {
  await root.all(`INSERT INTO threads VALUES (${room}, ${room}); INSERT INTO links VALUES (${room}, ${room})`);
  await fillThread(root, room, rows);
}
const lines = (root: Client) => root.rows('SELECT thread, count(*)::INT FROM lines GROUP BY 1 ORDER BY 1');
const links = async (root: Client) => (await root.rows('SELECT room FROM links ORDER BY id')).flat();

test('RETAIN deletes a large cascade, but no part of a protected one', {
  skip: isSanitized,
  list: 'test-long',
}, async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ config, wrapper, env: clock.env });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE TABLE rooms (id INT PRIMARY KEY, at TIMESTAMPTZ); CREATE INDEX ON rooms (at); ${children};
    INSERT INTO rooms VALUES (1, '2020-01-01'), (2, '2020-01-02'), (3, now())`);
  for (const room of [1, 2, 3]) await fillRoom(root, room, room < 3 ? ROWS : 2000);
  await root.ok('INSERT INTO holds VALUES (1)');
  await root.fail('DELETE FROM rooms WHERE id = 2', undefined, /memory/);

  await root.ok("ALTER TABLE rooms SET (RETAIN = '30 days', RETAIN_BY = 'at')");
  await eventually(async () => {
    await clock.advance({ minutes: 21 }, server);
    assert.deepEqual(await root.rows('SELECT id FROM rooms ORDER BY id'), [[1], [3]]);
  });
  assert.deepEqual(await lines(root), [
    [1, ROWS],
    [3, 2000],
  ]);
  assert.deepEqual(await links(root), [1, null, 3]);
});

for (const [name, founder, options] of [
  ['an owned row', 'UUID', "WITH (OWNER_COLUMN = 'founder')"],
  ['the account', 'UUID REFERENCES auth.users ON DELETE CASCADE', ''],
]) {
  test(`an erasure deletes a large cascade from ${name}`, { skip: isSanitized }, async (t) => {
    const server = await Server.start({ config, wrapper });
    t.after(() => server.stop());
    const root = server.root();
    for (const user of [ANN, BOB]) await server.createUser(user);
    await root.all(`CREATE TABLE rooms (id INT PRIMARY KEY, founder ${founder}) ${options}; ${children};
      ALTER TABLE threads ADD author UUID DEFAULT '${BOB}' REFERENCES auth.users ON DELETE CASCADE;
      INSERT INTO rooms VALUES (1, '${ANN}'), (2, '${BOB}')`);
    await fillRoom(root, 1, ROWS);
    await fillRoom(root, 2, 2000);
    await root.fail('DELETE FROM rooms WHERE id = 1', undefined, /memory/);

    assert.deepEqual((await erase(root, ANN)).kept, []);
    assert.deepEqual(await root.rows('SELECT id FROM rooms'), [[2]]);
    assert.deepEqual(await lines(root), [[2, 2000]]);
    assert.deepEqual(await links(root), [null, 2]);
  });
}

test('RETAIN searches a cycle of keys for protected rows at every level', { skip: isSanitized }, async (t) => {
  const clock = adjustableClock();
  const server = await Server.start({ config, wrapper, env: clock.env });
  t.after(() => server.stop());
  const root = server.root();
  await root.all(`CREATE TABLE comments (id INT PRIMARY KEY, parent INT REFERENCES comments ON DELETE CASCADE,
      at TIMESTAMPTZ);
    CREATE INDEX ON comments (at);
    CREATE TABLE lines (id INT PRIMARY KEY, thread INT REFERENCES comments ON DELETE CASCADE, body TEXT);
    CREATE INDEX ON lines (thread);
    CREATE TABLE holds (comment INT PRIMARY KEY REFERENCES comments);
    CREATE TABLE pins (id INT PRIMARY KEY, comment INT NOT NULL REFERENCES comments ON DELETE SET NULL)`);

  // Each root has a chain of replies, and then a newer reply with too many lines.
  const held = { id: 100, depth: 2 };
  const pinned = { id: 200, depth: 1 };
  const tooDeep = { id: 300, depth: 60 };
  const circular = { id: 400, depth: 25 };
  for (const { id, depth } of [held, pinned, tooDeep, circular]) {
    await root.all(`INSERT INTO comments VALUES (${id}, NULL, '2020-01-01'::timestamptz + interval '${id} hours');
      INSERT INTO comments SELECT g, g - 1, NULL FROM generate_series(${id + 1}, ${id + depth}) g`);
    if (id === circular.id) await root.ok(`UPDATE comments SET parent = ${id + depth} WHERE id = ${id}`);
    await root.ok(`INSERT INTO comments VALUES (${id + 99}, ${id}, NULL)`);
    await fillThread(root, id + 99, ROWS);
  }
  await root.all('INSERT INTO holds VALUES (102), (360); INSERT INTO pins VALUES (1, 201)');
  await root.fail(`DELETE FROM comments WHERE id = ${circular.id}`, undefined, /memory/);

  await root.ok("ALTER TABLE comments SET (RETAIN = '30 days', RETAIN_BY = 'at')");
  await eventually(async () => {
    await clock.advance({ minutes: 21 }, server);
    assert.deepEqual(await root.rows(`SELECT id FROM comments WHERE id >= ${circular.id}`), []);
  });
  assert.deepEqual(await lines(root), [
    [199, ROWS],
    [299, ROWS],
    [399, ROWS],
  ]);
});

test('an erasure deletes no part of a large cascade that ON_ERASE or the guard forbids', {
  skip: isSanitized,
}, async (t) => {
  const server = await Server.start({ config, wrapper });
  t.after(() => server.stop());
  const root = server.root();
  for (const user of [ANN, BOB]) await server.createUser(user);
  await root.all(`CREATE TABLE rooms (id INT PRIMARY KEY, founder UUID REFERENCES auth.users ON DELETE CASCADE);
    ${children};
    CREATE TABLE notes (id INT PRIMARY KEY, line INT REFERENCES lines ON DELETE CASCADE, author UUID,
      reader UUID REFERENCES auth.users) WITH (OWNER_COLUMN = 'author', ON_ERASE = 'KEEP');
    CREATE TABLE invoices (payer UUID PRIMARY KEY REFERENCES auth.users);
    INSERT INTO invoices VALUES ('${ANN}');
    INSERT INTO rooms VALUES (1, '${ANN}'), (2, '${ANN}'), (3, '${ANN}')`);
  for (const room of [1, 2, 3]) await fillRoom(root, room, ROWS);
  await root.ok(`INSERT INTO notes VALUES (1, ${ROWS}, '${ANN}', NULL), (2, ${2 * ROWS}, NULL, '${BOB}'),
    (3, ${3 * ROWS}, NULL, NULL)`);

  const { kept } = await erase(root, ANN);
  assert.deepEqual(await lines(root), [
    [1, ROWS],
    [2, ROWS],
  ]);
  assert.deepEqual(await links(root), [1, 2, null]);
  assert.deepEqual(await root.rows('SELECT id FROM rooms ORDER BY id'), [[1], [2]]);
  assert.match(kept.find(({ table }) => table.endsWith('rooms'))!.reason, /would cascade to .*notes/);
});

test("a large account's erasure keeps the same rows of others as a small one's", { skip: isSanitized }, async (t) => {
  const server = await Server.start({ config, wrapper });
  t.after(() => server.stop());
  const root = server.root();
  const owner = 'UUID REFERENCES auth.users ON DELETE CASCADE';
  const restricted = 'UUID REFERENCES auth.users ON DELETE RESTRICT';
  await server.createUser(BOB);
  await root.all(`CREATE TABLE posts (id INT PRIMARY KEY, author ${owner}, body TEXT);
    CREATE TABLE rooms (id INT PRIMARY KEY, founder ${owner});
    CREATE TABLE replies (id INT PRIMARY KEY, room INT REFERENCES rooms ON DELETE CASCADE, author ${owner});
    CREATE TABLE orders (id INT PRIMARY KEY, buyer ${owner}, payer ${restricted});
    CREATE TABLE items (id INT PRIMARY KEY REFERENCES orders ON DELETE CASCADE, packer ${restricted},
      checker UUID REFERENCES auth.users)`);

  // A statement checks RESTRICT after the cascades of the same depth, and NO ACTION after all of them.
  const cases = [
    { table: 'items', column: 'packer', isKept: true },
    { table: 'items', column: 'checker', isKept: false },
    { table: 'orders', column: 'payer', isKept: false },
  ];
  let id = 10;
  for (const { table, column, isKept } of cases) {
    for (const posts of [0, ROWS]) {
      const user = `${ANN.slice(0, -2)}${++id}`;
      await server.createUser(user);
      await root.all(`INSERT INTO rooms VALUES (${id}, '${user}'); INSERT INTO replies VALUES (${id}, ${id}, '${BOB}');
        INSERT INTO orders VALUES (${id}, '${user}'); INSERT INTO items VALUES (${id});
        UPDATE ${table} SET ${column} = '${user}' WHERE id = ${id}`);
      for (let at = 0; at < posts; at += 2000) {
        await root.ok(`INSERT INTO posts SELECT g, '${user}', repeat('x', 200)
          FROM generate_series(${at}, ${at + 1999}) g`);
      }
      if (posts > 0) await root.fail('DELETE FROM posts WHERE TRUE', undefined, /memory/);

      await erase(root, user);
      const counts = ['replies', 'orders'].map((name) => `(SELECT count(*)::INT FROM ${name} WHERE id = ${id})`);
      const left = await root.rows(`SELECT ${counts}, count(*)::INT FROM posts`);
      assert.deepEqual(left, [[Number(isKept), 0, 0]], `${column}, ${posts} posts`);
    }
  }
});

test('a restore skips the triggers of batches that write to other tables', { skip: isSanitized }, async (t) => {
  const server = await Server.start({ config, wrapper });
  t.after(() => server.stop());
  const root = server.root();
  const backup = `${makeTempDir()}/backup`;
  const run = async (sql: string) => {
    const job = await awaitJob(root, /Job ID: (\S+)$/.exec(await root.message(sql))![1]!);
    assert.equal(job.status, 'completed', JSON.stringify(job));
    assert.doesNotMatch(String(job.message), /had to be kept/);
  };
  await server.createUser(ANN);
  await root.all(`CREATE NAMESPACE audit; CREATE TABLE audit.log (id UUID PRIMARY KEY);
    CREATE TABLE rooms (id INT PRIMARY KEY, founder UUID) WITH (OWNER_COLUMN = 'founder'); ${children};
    CREATE FUNCTION log_line() RETURNS trigger LANGUAGE plpgsql AS
      $$ BEGIN INSERT INTO audit.log VALUES (gen_random_uuid()); RETURN OLD; END $$;
    CREATE TRIGGER logged AFTER DELETE ON lines FOR EACH ROW WHEN (OLD.id % 1000 = 0) EXECUTE FUNCTION log_line();
    INSERT INTO rooms VALUES (1, '${ANN}')`);
  await fillRoom(root, 1, ROWS);
  await root.fail('DELETE FROM rooms WHERE id = 1', undefined, /memory/);
  await run(`BACKUP DATABASE "default" TO '${backup}'`);
  await erase(root, ANN);

  await run(`RESTORE DATABASE "default" FROM '${backup}'`);
  assert.deepEqual(await root.rows('SELECT id FROM rooms'), []);
  assert.deepEqual(await lines(root), []);
  assert.deepEqual(await root.rows('SELECT count(*)::INT FROM audit.log'), [[ROWS / 1000]]);
});
