// Tests DDL inside transactions: a migration is atomic, and no other transaction sees part of it.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { test } from '../lib/test.js';
import { OpenTransaction, post } from '../lib/transaction.js';
import { eventually, jitter, seeded } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { type Change, Socket } from '../lib/ws.js';

const random = seeded('definitions in transactions');
let server: Server;
let root: Client;
let ann: Client;
before(async () => {
  // Locks expire at once, so that validation has to detect the conflicts.
  server = await Server.start({ config: { 'execution.row_lock_idle_ms': 1, 'execution.writers': 3 } });
  root = server.root();
  await root.message('CREATE NAMESPACE app');
  ann = await server.createUser('ann', 'service');
});
after(async () => {
  await server.stop();
});

// Returns the namespaces, tables and indexes that the system tables list.
async function definitions(): Promise<unknown> {
  return [
    await root.rows('SELECT name, options FROM system.namespaces ORDER BY 1'),
    await root.rows('SELECT namespace_id, table_name, version FROM system.tables ORDER BY 1, 2'),
    await root.rows('SELECT namespace_id, table_name, index_name FROM system.indexes ORDER BY 1, 2, 3'),
  ];
}

const migration = `
  CREATE TABLE app.orders (id BIGINT PRIMARY KEY, customer TEXT NOT NULL, total INT);
  ALTER TABLE app.orders ADD COLUMN state TEXT NOT NULL DEFAULT 'new';
  ALTER TABLE app.orders ADD CONSTRAINT total_is_positive CHECK (total >= 0);
  CREATE INDEX orders_by_customer ON app.orders (customer);
  INSERT INTO app.orders (id, customer, total) VALUES (1, 'eve', 3), (2, 'bob', 5);
  CREATE UNIQUE INDEX one_state ON app.orders (customer, state);
  CREATE VIEW app.large AS SELECT id, total FROM app.orders WHERE total > 4;
  INSERT INTO app.versions VALUES ('001_orders')`;

test('a migration in one request commits tables, columns, constraints, indexes and rows atomically', async () => {
  await root.message('CREATE TABLE app.versions (name TEXT PRIMARY KEY)');
  const before = await definitions();
  const twice = `BEGIN; ${migration}; INSERT INTO app.versions VALUES ('001_orders'); COMMIT`;
  assert.equal((await root.fail(twice)).sqlstate, '23505');
  await root.all(`BEGIN; ${migration}; ROLLBACK`);
  assert.deepEqual(await definitions(), before);
  await root.all(`BEGIN; ${migration}; COMMIT`);
  assert.deepEqual(await root.rows('SELECT id, customer, total, state FROM app.orders ORDER BY id'), [
    ['1', 'eve', 3, 'new'],
    ['2', 'bob', 5, 'new'],
  ]);
  assert.deepEqual(await root.rows('SELECT * FROM app.large'), [['2', 5]]);
  assert.equal((await root.fail("INSERT INTO app.orders (id, customer, total) VALUES (3, 'a', -1)")).sqlstate, '23514');
  assert.equal((await root.fail("INSERT INTO app.orders (id, customer) VALUES (3, 'eve')")).sqlstate, '23505');
  const plan = (await root.rows("EXPLAIN SELECT id FROM app.orders WHERE customer = 'eve'")).flat().join('\n');
  assert.match(plan, /orders_by_customer|one_state/);
  await server.restart();
  assert.deepEqual(await root.rows("SELECT id FROM app.orders WHERE customer = 'bob'"), [['2']]);
});

test('after a restart and a transaction that only alters a table, a new table starts empty', async () => {
  await root.all('CREATE TABLE app.first (id INT PRIMARY KEY); INSERT INTO app.first VALUES (1)');
  await server.restart();
  await root.all('BEGIN; ALTER TABLE app.first ADD COLUMN x INT; COMMIT');
  await root.all('CREATE TABLE app.second (id INT PRIMARY KEY); CREATE INDEX ON app.first (x)');
  assert.deepEqual(await root.rows('SELECT * FROM app.second'), []);
  await root.all('DROP TABLE app.first; DROP TABLE app.second');
});

test('a transaction over several requests sees its own DDL, and other transactions do not', {
  singleGroup: 'wide transaction',
}, async () => {
  const open = await OpenTransaction.begin(
    root,
    "BEGIN; CREATE TABLE app.notes (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'USER')",
  );
  await open.all("INSERT INTO app.notes VALUES (1, 'a'); ALTER TABLE app.notes RENAME COLUMN body TO title");
  await open.all('CREATE INDEX ON app.notes (title)');
  assert.deepEqual(await open.rows("SELECT id, title FROM app.notes WHERE title = 'a'"), [[1, 'a']]);
  assert.deepEqual(
    await open.rows('SELECT n.title, count(*) FROM app.notes n JOIN app.notes m USING (id) GROUP BY 1'),
    [['a', '1']],
  );
  const columns =
    'SELECT column_name FROM information_schema.columns ' +
    "WHERE table_name = 'notes' AND column_name NOT LIKE '\\_%'";
  assert.deepEqual(await open.rows(columns), [['id'], ['title']]);
  assert.deepEqual(await root.rows(columns), []);
  assert.equal((await root.fail('SELECT * FROM app.notes')).sqlstate, '42P01');
  assert.equal((await root.fail('DROP TABLE app.notes')).sqlstate, '42P01');
  await root.message('CREATE TABLE app.meanwhile (id INT PRIMARY KEY)');
  await open.all('INSERT INTO app.meanwhile VALUES (1)');
  await open.all('COMMIT');
  assert.deepEqual(await root.rows('SELECT id, title FROM app.notes'), [[1, 'a']]);
  assert.deepEqual(await ann.rows('SELECT id, title FROM app.notes'), []);
  assert.deepEqual(await root.rows('SELECT id FROM app.meanwhile'), [[1]]);
});

test('ROLLBACK TO a savepoint rolls back both DDL and rows', async () => {
  const open = await OpenTransaction.begin(root, 'BEGIN; CREATE TABLE app.s (id INT PRIMARY KEY, a TEXT)');
  await open.all("INSERT INTO app.s VALUES (1, 'x'); SAVEPOINT one");
  await open.all("ALTER TABLE app.s ADD COLUMN b INT DEFAULT 7; INSERT INTO app.s VALUES (2, 'y', 8)");
  await open.all('DROP TABLE app.versions');
  await open.fails('SELECT * FROM app.versions', '42P01');
  await open.all('ROLLBACK TO one');
  assert.deepEqual(await open.rows('SELECT id, a FROM app.s'), [[1, 'x']]);
  await open.all('SAVEPOINT two; DROP TABLE app.s; CREATE TABLE app.s (id INT PRIMARY KEY)');
  await open.all('INSERT INTO app.s VALUES (5); ROLLBACK TO two; ALTER TABLE app.s ADD COLUMN c INT; RELEASE two');
  await open.all('INSERT INTO app.s VALUES (3, NULL, 9); COMMIT');
  assert.deepEqual(await root.rows('SELECT id, a, c FROM app.s ORDER BY id'), [
    [1, 'x', null],
    [3, null, 9],
  ]);
  assert.deepEqual(await root.rows('SELECT count(*) FROM app.versions'), [['1']]);
});

test('the second of two transactions that alter a table conflicts, and DDL on other tables does not', async () => {
  await root.all('CREATE TABLE app.t (id INT PRIMARY KEY); INSERT INTO app.t VALUES (1)');
  const one = await OpenTransaction.begin(root, 'BEGIN; ALTER TABLE app.t ADD COLUMN a INT');
  const two = await OpenTransaction.begin(root, 'BEGIN; ALTER TABLE app.t ADD COLUMN b INT');
  const three = await OpenTransaction.begin(root, 'BEGIN; CREATE TABLE app.three (id INT PRIMARY KEY)');
  const reader = await OpenTransaction.begin(root, 'BEGIN; INSERT INTO app.t VALUES (2)');
  await one.all('COMMIT');
  await two.fails('COMMIT', '40001');
  await reader.fails('COMMIT', '40001');
  await three.all('COMMIT');
  assert.deepEqual(await root.rows('SELECT id, a FROM app.t'), [[1, null]]);
  const same = await Promise.all(
    [1, 2, 3, 4].map(
      async () =>
        await post(root, {
          sql: 'BEGIN; CREATE TABLE app.race (id INT PRIMARY KEY); INSERT INTO app.race VALUES (1); COMMIT',
        }),
    ),
  );
  assert.equal(same.filter((a) => a.status === 'success').length, 1);
  for (const lost of same.filter((a) => a.status !== 'success')) {
    assert.match(lost.error!.sqlstate, /^(40001|42P07)$/);
  }
  assert.deepEqual(await root.rows('SELECT id FROM app.race'), [[1]]);
});

test('ROLLBACK TO does not hide a conflict with concurrent DDL', async () => {
  for (const change of [
    'CREATE INDEX ON app.late (y)',
    'DROP TABLE app.late',
    'ALTER TABLE app.late ADD CONSTRAINT positive CHECK (y > 0)',
  ]) {
    for (const own of ['CREATE TABLE app.own (id INT PRIMARY KEY)', 'ALTER TABLE app.late ALTER COLUMN y TYPE INT']) {
      await root.all('CREATE TABLE app.late (id INT PRIMARY KEY, y INT); INSERT INTO app.late VALUES (1, 1)');
      const open = await OpenTransaction.begin(root, `BEGIN; ${own}; INSERT INTO app.late VALUES (7, 0)`);
      await root.all(change);
      await open.all('SAVEPOINT s');
      await open.fails('SELECT * FROM app.nothing', '42P01');
      await open.all('ROLLBACK TO s');
      await open.fails('COMMIT', '40001');
      await root.all('DROP TABLE IF EXISTS app.late');
    }
  }
});

test('UPDATE and DELETE can use an index that was created in the same transaction', async () => {
  await root.all(`BEGIN; CREATE TABLE app.fresh (id INT PRIMARY KEY, y INT, z INT UNIQUE);
    CREATE INDEX ON app.fresh (y);
    INSERT INTO app.fresh VALUES (1, 5, 1), (2, 6, 2), (3, 7, 3);
    DELETE FROM app.fresh WHERE y > 6;
    UPDATE app.fresh SET y = 9 WHERE y > 5; DELETE FROM app.fresh WHERE z = 1; COMMIT`);
  assert.deepEqual(await root.rows('SELECT id, y, z FROM app.fresh'), [[2, 9, 2]]);
  await root.all('DROP TABLE app.fresh');
});

test('the commit fails if a concurrently written row violates the new definition', async () => {
  await root.all(
    'CREATE TABLE app.fit (id INT PRIMARY KEY, n INT, s TEXT); ' +
      'INSERT INTO app.fit SELECT n, n, n::TEXT FROM generate_series(1, 100) g(n)',
  );
  const changes = [
    ['ALTER TABLE app.fit ALTER COLUMN n SET NOT NULL', 'NULL', "'1'", '23502'],
    ['ALTER TABLE app.fit ADD CONSTRAINT c CHECK (n > 0)', '0', "'1'", '23514'],
    ['ALTER TABLE app.fit ALTER COLUMN s TYPE INT USING s::INT', '1', "'one'", '22P02'],
    ['CREATE UNIQUE INDEX ON app.fit (s)', '7', "'7'", '23505'],
  ];
  for (const [i, [sql, n, s, sqlstate]] of changes.entries()) {
    const wrong = await OpenTransaction.begin(root, `BEGIN; ${sql}`);
    await root.all(`INSERT INTO app.fit VALUES (${1000 + i}, ${n}, ${s})`);
    await wrong.fails('COMMIT', '40001');
    // Retrying the transaction reports the offending row.
    assert.equal((await root.fail(`BEGIN; ${sql}; COMMIT`)).sqlstate, sqlstate, sql);
    await root.all(`DELETE FROM app.fit WHERE id = ${1000 + i}`);
    const right = await OpenTransaction.begin(root, `BEGIN; ${sql}`);
    if (!sql!.includes('UNIQUE')) {
      // building a unique index conflicts with any concurrent insert
      await root.all(`INSERT INTO app.fit VALUES (${2000 + i}, 5, '${2000 + i}')`);
    }
    await right.all('COMMIT');
  }
  assert.equal((await root.fail('INSERT INTO app.fit VALUES (5000, NULL, 1)')).sqlstate, '23502');
  assert.equal((await root.fail('INSERT INTO app.fit VALUES (5000, 1, 7)')).sqlstate, '23505');
});

test('readers see rows and definitions change together', async () => {
  await root.all(
    'CREATE TABLE app.seen (id INT PRIMARY KEY, c0 INT); ' +
      'INSERT INTO app.seen SELECT n, 0 FROM generate_series(1, 200) g(n)',
  );
  let done = false;
  const reads = [
    'SELECT * FROM app.seen',
    'SELECT * FROM app.seen WHERE id = 7',
    'SELECT max(id) FROM app.seen GROUP BY id % 3',
  ];
  const readers = reads.map(async (sql) => {
    for (let n = 0; !done || n === 0; n++) {
      const { schema, rows } = (await root.all(sql))[0]!;
      const column = schema!.findIndex((c) => /^c\d+$/.test(c.name));
      const round = column < 0 ? 0 : Number(schema![column]!.name.slice(1));
      assert.ok(column < 0 || rows!.every((r) => r[column] === round), sql);
    }
  });
  for (let n = 1; n <= 30; n++) {
    await root.all(
      `BEGIN; ALTER TABLE app.seen ADD COLUMN c${n} INT; UPDATE app.seen SET c${n} = ${n} WHERE TRUE; ` +
        `ALTER TABLE app.seen DROP COLUMN c${n - 1}; COMMIT`,
    );
  }
  done = true;
  await Promise.all(readers);
});

test('a transaction can drop a table with its rows and give its name to another table', async () => {
  await root.all(
    'CREATE TABLE app.old (id INT PRIMARY KEY, a TEXT); ' +
      "INSERT INTO app.old SELECT n, 'x' FROM generate_series(1, 30000) g(n)",
  );
  await root.all(
    'BEGIN; CREATE TABLE app.new (id INT PRIMARY KEY, b TEXT); ' +
      'INSERT INTO app.new SELECT id, a || id FROM app.old; DROP TABLE app.old; ' +
      'ALTER TABLE app.new RENAME TO old; COMMIT',
  );
  assert.deepEqual(await root.rows('SELECT b FROM app.old WHERE id = 30000'), [['x30000']]);
  assert.equal((await root.fail('SELECT * FROM app.new')).sqlstate, '42P01');
  await eventually(async () =>
    assert.deepEqual(
      await root.rows("SELECT status FROM system.jobs WHERE job_type = 'cleanup' AND status <> 'completed'"),
      [],
    ),
  );
});

test('live queries work on tables that a transaction creates or alters', async () => {
  await root.all('CREATE TABLE app.live (id INT PRIMARY KEY); INSERT INTO app.live VALUES (1)');
  const socket = await Socket.open(root);
  socket.subscribe('old', 'SELECT * FROM app.live');
  await socket.take(1, 'old');
  await root.all(
    "BEGIN; ALTER TABLE app.live ADD COLUMN a TEXT DEFAULT 'd'; INSERT INTO app.live VALUES (2, 'e'); " +
      'CREATE TABLE app.born (id INT PRIMARY KEY); INSERT INTO app.born VALUES (1); COMMIT',
  );
  await eventually(() => {
    const received = socket.messages.filter((m) => m.subscription_id === 'old') as Change[];
    assert.ok(
      received.some((m) => m.rows?.some((r) => r.id === 2 && r.a === 'e')),
      JSON.stringify(received),
    );
  });
  socket.subscribe('new', 'SELECT id FROM app.born', { last_rows: 10 });
  await root.all('INSERT INTO app.born VALUES (2)');
  await eventually(() => {
    const received = socket.messages.filter((m) => m.subscription_id === 'new') as Change[];
    assert.deepEqual([...new Set(received.flatMap((m) => m.rows ?? []).map((r) => r.id))].sort(), [1, 2]);
  });
  await socket.close();
});

test('a topic receives the rows of the transaction that creates it', async () => {
  const setup =
    'BEGIN; CREATE TABLE app.source (id INT PRIMARY KEY, a TEXT); CREATE TOPIC app.news; ' +
    "ALTER TOPIC app.news ADD SOURCE app.source ON INSERT; INSERT INTO app.source VALUES (1, 'x'); " +
    `PUBLISH TO app.news VALUE '{"id":0}'`;
  await root.all(`${setup}; ROLLBACK`);
  await root.all(`${setup}; COMMIT`);
  await root.all("BEGIN; ALTER TABLE app.source ADD COLUMN b INT; INSERT INTO app.source VALUES (2, 'y', 5); COMMIT");
  const messages = await root.objects("CONSUME FROM app.news GROUP 'g' FROM EARLIEST LIMIT 10");
  assert.deepEqual(messages.map((m) => JSON.parse(String(m.payload)).id).sort(), [0, 1, 2]);
  await root.all('BEGIN; DROP TOPIC app.news; DROP TABLE app.source; COMMIT');
  assert.deepEqual(await root.rows("SELECT topic_id FROM system.topics WHERE name = 'news'"), []);
});

test('statements that cannot be rolled back are rejected in a transaction, and the error names them', async () => {
  for (const sql of [
    "CREATE USER 'x' WITH PASSWORD 'Long-Enough-7!' ROLE 'user'",
    "DROP USER 'ann'",
    "CREATE STORAGE x TYPE 'filesystem' NAME 'x' BASE_DIRECTORY '/tmp/x'",
  ]) {
    const error = await root.fail(`BEGIN; ${sql}; COMMIT`);
    assert.match(error.message, /^(Statement 2 failed: )?\w+ (user|storage) is not allowed in a transaction/, sql);
    assert.match(error.hint ?? '', /before BEGIN or after COMMIT/);
  }
  assert.match(
    (await root.fail('BEGIN READ ONLY; CREATE NAMESPACE ro; COMMIT')).message,
    /not allowed in this transaction/,
  );
});

test('kill -9 around COMMIT leaves all of a migration or nothing', async () => {
  for (let round = 0; round < 6; round++) {
    const name = `app.k${round}`;
    const open = await OpenTransaction.begin(root, `BEGIN; CREATE TABLE ${name} (id INT PRIMARY KEY, v TEXT)`);
    await open.all(
      `INSERT INTO ${name} SELECT n, 'v' FROM generate_series(1, 2000) g(n); ` +
        `CREATE INDEX ON ${name} (v); INSERT INTO app.versions VALUES ('${name}')`,
    );
    const committed = open.send('COMMIT').then(
      (a) => a.status === 'success',
      () => false,
    );
    await jitter(random, 11); // kill the server at a random point in the commit
    await server.kill();
    const acknowledged = await committed;
    await server.start();
    const exists = (await root.rows(`SELECT name FROM app.versions WHERE name = '${name}'`)).length === 1;
    assert.ok(exists || !acknowledged, `${name} was committed`);
    if (exists) {
      assert.deepEqual(await root.rows(`SELECT count(*) FROM ${name} WHERE v = 'v'`), [['2000']]);
    } else {
      assert.equal((await root.fail(`SELECT * FROM ${name}`)).sqlstate, '42P01');
    }
  }
});
