// Tests table locks, and the concurrent changes that must not fail an open transaction.
// Also in qualify: tsan
import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach } from 'node:test';
import { flush } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { describe, test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let a: Wire, b: Wire, c: Wire, alice: Wire, bob: Wire;

/** Runs `statement`, which must wait until `release` has run, and returns its result. */
async function waitsFor<T>(statement: Promise<T>, release: () => Promise<unknown>): Promise<T> {
  const count = 'SELECT count(DISTINCT waiting_id) FROM system.lock_waits WHERE waited_ms >= 5';
  await eventually(async () => assert.equal(await server.root().value(count), '1'));
  await release();
  return statement;
}
const commit = (wire: Wire) => () => wire.rows('COMMIT');
const errorOf = async (wire: Wire, sql: string) => (await wire.exec(sql)).find((message) => message.startsWith('E'));

before(async () => {
  server = await Server.start({ config: { 'execution.row_lock_idle_ms': 600_000 } });
  await Promise.all([server.createUser('admin', 'dba'), server.createUser('alice'), server.createUser('bob')]);
});
beforeEach(async () => {
  const users = ['admin', 'admin', 'admin', 'alice', 'bob'];
  [a, b, c, alice, bob] = await Promise.all(users.map((user) => Wire.connect(server, { user })));
  await a.rows(`DROP SCHEMA public CASCADE`);
  await a.rows(`CREATE TABLE messages (id INT PRIMARY KEY, room INT); INSERT INTO messages VALUES (1, 1), (2, 1);
    CREATE TABLE members (name TEXT, room INT, last_read INT, PRIMARY KEY (name, room));
    INSERT INTO members VALUES ('alice', 1, 0), ('bob', 1, 0);
    CREATE POLICY member ON messages USING (room IN (SELECT room FROM members WHERE name = current_user));
    CREATE TABLE notes (id INT PRIMARY KEY) WITH (TYPE = 'USER')`);
});
afterEach(() => [a, b, c, alice, bob].forEach((wire) => wire.close()));
after(() => server.stop());

test('system.lock_waits names the holder of a lock, and KILL TRANSACTION rolls it back', {
  singleGroup: 'rejected statement',
}, async () => {
  const [holder, waiter] = await Promise.all([a, b].map((wire) => wire.value('SELECT pg_backend_pid()')));
  for (const [statement, type] of [
    ['UPDATE messages SET room = room + 10 WHERE id = 1', 'row'],
    ['LOCK messages', 'table'],
  ]) {
    await a.rows(`BEGIN; INSERT INTO messages VALUES (3, 1); ${statement}`);
    await waitsFor(b.rows('UPDATE messages SET room = room + 1 WHERE id = 1'), async () => {
      const [[id, ...wait], ...others] = await c.rows(`SELECT blocking_transaction_id, blocking_user, blocking_pid,
        waiting_pid, lock_type, blocking_idle_ms >= 0 FROM system.lock_waits`);
      assert.deepEqual([wait, others], [['admin', holder, waiter, type, 't'], []]);
      assert.equal(await c.value(`SELECT pg_blocking_pids(${waiter})`), `{${holder}}`);
      assert.equal(await alice.value(`SELECT pg_blocking_pids(${waiter})`), '{}');
      assert.equal(await errorOf(alice, 'SELECT * FROM system.lock_waits'), 'E 42501');
      assert.equal(await errorOf(alice, `KILL TRANSACTION '${id}'`), 'E 42501');
      await c.rows(`KILL TRANSACTION '${id}'`);
    });
    assert.equal(await errorOf(a, 'INSERT INTO messages VALUES (4, 1)'), 'E 57014');
    assert.equal(await errorOf(a, 'INSERT INTO messages VALUES (4, 1)'), 'E 25P02');
    await a.exec('COMMIT');
  }
  assert.deepEqual(await c.rows('SELECT count(*), max(room) FROM messages'), [['2', '3']]);
});

describe('LOCK TABLE', () => {
  test('excludes a second holder, which then sees the changes of the first', {
    singleGroup: 'wide transaction',
  }, async () => {
    for (const [id, level] of ['READ COMMITTED', 'SERIALIZABLE'].entries()) {
      const seed = `BEGIN ISOLATION LEVEL ${level}; LOCK members;
        INSERT INTO notes SELECT ${id} WHERE NOT EXISTS (SELECT 1 FROM notes WHERE id = ${id})`;
      await a.rows(seed);
      assert.ok((await waitsFor(b.exec(`${seed}; COMMIT`), commit(a))).includes('C INSERT 0 0'));
    }
  });

  test('makes every kind of write wait, but no query', async () => {
    for (const sql of [
      'INSERT INTO messages VALUES (3, 1)',
      'INSERT INTO messages SELECT id + 10, room FROM messages',
      'BEGIN; DELETE FROM messages WHERE id = 3; COMMIT',
    ]) {
      await a.rows('BEGIN; LOCK messages IN SHARE MODE');
      await b.rows('SELECT * FROM messages');
      await waitsFor(server.root().all(sql), commit(a));
    }
  });

  test('lets a user lock only their own partition', async () => {
    await alice.rows('BEGIN; LOCK notes');
    await bob.rows('BEGIN; LOCK notes; INSERT INTO notes VALUES (1); COMMIT');
    await waitsFor(a.rows("EXECUTE AS USER 'alice' (INSERT INTO notes VALUES (1))"), commit(alice));
    assert.equal(await errorOf(alice, 'BEGIN; LOCK messages IN SHARE MODE'), 'E 42501');

    await a.rows('BEGIN; LOCK notes');
    await waitsFor(bob.rows('INSERT INTO notes VALUES (2)'), commit(a));
  });
});

describe('DDL', () => {
  test('waits for the transactions that have written its table, without blocking single writes', async () => {
    for (const [i, ddl] of [
      'CREATE INDEX CONCURRENTLY ON messages (room)',
      'ALTER TABLE messages ADD COLUMN body TEXT',
      'CREATE TABLE likes (message INT REFERENCES messages)',
      'DROP TABLE likes',
    ].entries()) {
      await a.rows(`BEGIN; INSERT INTO messages VALUES (${10 + i}, 2)`);
      await waitsFor(b.rows(ddl), async () => {
        await c.rows(`SET lock_timeout = 1`);
        await c.rows(`INSERT INTO messages VALUES (${20 + i}, 2)`);
        await a.rows('COMMIT');
      });
    }
    assert.equal(await a.value('SELECT count(*) FROM messages WHERE room = 2'), '8');
  });

  test('resolves its table again after a wait', { singleGroup: 'routing' }, async () => {
    for (const [i, sql] of ['DROP TABLE t', 'BEGIN; CREATE TABLE other (id INT); LOCK t'].entries()) {
      await a.rows(`CREATE TABLE t (id INT); COMMIT; BEGIN; ALTER TABLE t RENAME TO kept${i}`);
      assert.equal(await waitsFor(errorOf(b, sql), commit(a)), 'E 42P01');
    }
  });

  test('sees the changes for which it has waited', async () => {
    await a.rows('BEGIN; DELETE FROM messages WHERE id = 2');
    await waitsFor(b.rows('ALTER TABLE messages ADD CHECK (id < 2)'), commit(a));
    await a.rows('BEGIN; INSERT INTO messages VALUES (0)');
    await waitsFor(b.rows('TRUNCATE messages'), commit(a));
    assert.deepEqual(await a.rows('SELECT * FROM messages'), []);
  });

  test('obeys lock_timeout', async () => {
    await a.rows('BEGIN; DELETE FROM messages');
    await b.rows('SET lock_timeout = 10');
    assert.equal(await errorOf(b, 'DROP TABLE messages'), 'E 55P03');
    assert.equal(await errorOf(b, 'BEGIN; DROP TABLE messages'), 'E 55P03');
    await a.rows('COMMIT');
  });

  test('in a transaction makes writers wait for the new definition', async () => {
    await a.rows('BEGIN; ALTER TABLE messages ADD COLUMN n INT DEFAULT 7; UPDATE messages SET n = id');
    const rows = await waitsFor(alice.rows('INSERT INTO messages VALUES (3, 1) RETURNING *'), () =>
      a.rows('CREATE UNIQUE INDEX ON messages (n); COMMIT'),
    );
    assert.deepEqual(rows, [['3', '1', '7']]);
  });

  test('does not affect a transaction if it only comments, or extends a table that a policy reads', async () => {
    await alice.rows('BEGIN; INSERT INTO messages VALUES (3, 1)');
    for (const ddl of [
      "COMMENT ON TABLE messages IS 'x'",
      'ALTER TABLE members ADD n INT',
      'CREATE INDEX ON members (n)',
    ]) {
      await b.rows(ddl);
    }
    await alice.rows('INSERT INTO messages VALUES (4, 1); COMMIT');
  });

  test('ends the snapshot of a transaction that only reads only if it rewrites the rows', async () => {
    await a.rows('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT * FROM messages');
    await b.rows('DELETE FROM messages WHERE id = 1');
    await b.rows('ALTER TABLE messages ADD n INT DEFAULT 7; CREATE INDEX ON messages (room)');
    assert.deepEqual(await a.rows('SELECT count(*), sum(n) FROM messages WHERE room = 1'), [['2', '14']]);

    await b.rows('ALTER TABLE messages ADD number SERIAL');
    assert.equal(await errorOf(a, 'SELECT number FROM messages'), 'E 40001');
  });
});

describe('a flush', () => {
  test('does not fail a transaction', async () => {
    await a.rows('BEGIN; INSERT INTO messages VALUES (0, 1); UPDATE messages SET room = 2 WHERE id = 1');
    await b.rows('INSERT INTO messages VALUES (3, 1); DELETE FROM messages WHERE id = 2');
    await flush(server.root(), 'default.messages');
    assert.equal((await a.rows('COMMIT; SELECT * FROM messages ORDER BY id')).join(' '), '0,1 1,2 3,1');
  });

  test('does not hide a conflict', async () => {
    for (const [own, other, later = ''] of [
      ['INSERT INTO messages VALUES (3, 1)', 'INSERT INTO messages VALUES (3, 2)'],
      ['UPDATE messages SET room = 2 WHERE id = 1', 'DELETE FROM messages WHERE id = 1'],
      [
        'INSERT INTO messages VALUES (2, 2) ON CONFLICT (id) DO UPDATE SET room = 2',
        'UPDATE messages SET room = 3 WHERE id = 2',
        'DELETE FROM messages WHERE id = 2',
      ],
    ]) {
      await a.rows(`BEGIN ISOLATION LEVEL SERIALIZABLE; ${own}`);
      await b.rows(other);
      await flush(server.root(), 'default.messages');
      await b.rows(later);
      assert.equal(await errorOf(a, 'COMMIT'), 'E 40001', other);
    }
  });
});

describe('under a policy with a subquery', () => {
  const unrelated = `UPDATE members SET last_read = last_read + 1; DELETE FROM members WHERE name = 'bob';
    INSERT INTO members VALUES ('bob', 1, 0)`;
  const revoke = "DELETE FROM members WHERE name = 'alice' AND room = 1";

  test("a write fails only if the caller's access changes", async () => {
    await alice.rows('BEGIN; INSERT INTO messages VALUES (3, 1); SELECT * FROM messages');
    await b.rows(unrelated);
    await alice.rows('COMMIT; BEGIN; INSERT INTO messages VALUES (4, 1)');
    await b.rows(unrelated);
    await flush(server.root(), 'default.members');
    await b.rows(revoke);
    assert.equal(await errorOf(alice, 'COMMIT'), 'E 40001');
  });

  test("a snapshot lasts until the caller's access changes", async () => {
    await alice.rows('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT * FROM messages');
    await b.rows(`${unrelated}; DELETE FROM messages WHERE id = 1`);
    assert.equal(await alice.value('SELECT count(*) FROM messages'), '2');
    await b.rows(revoke);
    assert.deepEqual(await alice.exec('SELECT * FROM messages'), ['E 40001', 'Z E']);
  });
});

test('VALIDATE CONSTRAINT neither blocks nor fails writers', async () => {
  await a.rows(`CREATE TABLE rooms (id INT PRIMARY KEY); INSERT INTO rooms VALUES (1);
    ALTER TABLE messages ADD CONSTRAINT in_room FOREIGN KEY (room) REFERENCES rooms NOT VALID;
    ALTER TABLE messages ADD CONSTRAINT positive CHECK (id > 0) NOT VALID`);
  for (const [i, name] of ['in_room', 'positive'].entries()) {
    await b.rows(`BEGIN; INSERT INTO rooms VALUES (1${i}); INSERT INTO messages VALUES (1${i}, 1${i})`);
    await a.rows(`BEGIN; ALTER TABLE messages VALIDATE CONSTRAINT ${name}`);
    await c.rows(`INSERT INTO rooms VALUES (2${i}); INSERT INTO messages VALUES (2${i}, 2${i})`);
    await waitsFor(c.rows(`COMMENT ON TABLE messages IS '${name}'`), commit(a));
    await b.rows('COMMIT');
    assert.equal(await a.value(`SELECT convalidated FROM pg_constraint WHERE conname = '${name}'`), 't');
  }
  assert.equal(await a.value('SELECT count(*) FROM messages'), '6');
});

test('nextval() waits for an uncommitted ALTER SEQUENCE', async () => {
  await a.rows("CREATE SEQUENCE ids; CREATE TABLE rooms (id INT DEFAULT nextval('ids'), n SERIAL)");
  for (const [i, [sequence, sql]] of [
    ['ids', 'INSERT INTO rooms DEFAULT VALUES RETURNING id'],
    ['ids', 'BEGIN; INSERT INTO rooms DEFAULT VALUES RETURNING id; COMMIT'],
    ['ids', "INSERT INTO messages VALUES (nextval('ids')) RETURNING id"],
    ['ids', "INSERT INTO messages SELECT nextval('ids') FROM members LIMIT 1 RETURNING id"],
    ['ids', "SELECT nextval('ids')"],
    ['ids', "BEGIN; DELETE FROM rooms; SELECT nextval('ids') FROM members LIMIT 1; COMMIT"],
    ['rooms_n_seq', "SELECT nextval('rooms_n_seq')"],
  ].entries()) {
    await a.rows(`BEGIN; ALTER SEQUENCE ${sequence} RESTART WITH ${i + 1}00`);
    assert.deepEqual(await waitsFor(b.rows(sql), commit(a)), [[`${i + 1}00`]], sql);
  }
  await a.rows('BEGIN; ALTER SEQUENCE ids RESTART');
  assert.equal(await errorOf(b, "SET lock_timeout = 10; SELECT nextval('ids')"), 'E 55P03');
});

test('a transaction keeps the lock of nextval()', async () => {
  await a.rows('CREATE SEQUENCE ids');
  for (const ddl of ['ALTER SEQUENCE ids RESTART', 'DROP SEQUENCE ids']) {
    assert.equal(await a.value("BEGIN; SELECT nextval('ids')"), '1');
    await waitsFor(b.rows(ddl), async () => assert.equal(await a.value("SELECT nextval('ids'); COMMIT"), '2'));
  }
});

test('nextval() waits for an uncommitted drop of its sequence', async () => {
  await a.rows("CREATE SEQUENCE ids; CREATE TABLE rooms (id INT DEFAULT nextval('ids'))");
  for (const [ddl, sql, expected] of [
    ['DROP SEQUENCE ids CASCADE; CREATE SEQUENCE ids', 'INSERT INTO rooms DEFAULT VALUES RETURNING id', null],
    ['DROP SEQUENCE ids; CREATE SEQUENCE ids START 10 OWNED BY rooms.id', "SELECT nextval('ids')", '10'],
    ['DROP TABLE rooms; CREATE SEQUENCE ids START 20', "BEGIN; SELECT nextval('ids'); COMMIT", '20'],
  ] as const) {
    await a.rows(`BEGIN; ${ddl}`);
    assert.equal(await waitsFor(b.value(sql), commit(a)), expected, ddl);
  }
});
