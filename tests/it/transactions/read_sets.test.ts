// Tests that a serializable transaction depends on what its statements have read, even if they were rolled back, and
// that these dependencies do not make single statements fail.
//
// Options: { singleGroup: 'routing' }
import assert from 'node:assert/strict';
import { after, before, beforeEach, test } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let root: Client, alice: Client, wire: Wire;

before(async () => {
  server = await Server.start();
  root = server.root();
  alice = await server.createUser('alice');
  await server.createUser('admin', 'dba');
  wire = await Wire.connect(server, { user: 'admin' });
  await root.all(`CREATE TABLE t (id INT PRIMARY KEY, name TEXT UNIQUE, n INT CHECK (n >= 0));
    CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES t); CREATE TABLE log (n INT);
    CREATE POLICY everyone ON t USING (true);
    CREATE FUNCTION attempt(command TEXT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
      EXECUTE command; RAISE 'undo'; EXCEPTION WHEN OTHERS THEN RETURN 0; END $$`);
});
beforeEach(() => reset());
after(() => {
  wire.close();
  return server.stop();
});

const reset = () =>
  wire.rows(`ROLLBACK; TRUNCATE child, t; INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0);
    INSERT INTO child VALUES (1, 2)`);

/** Returns true if the transaction that runs `steps` fails because of the concurrent statement `change`. */
async function conflicts(steps: string[], change: string): Promise<boolean> {
  await reset();
  await wire.rows('BEGIN ISOLATION LEVEL SERIALIZABLE');
  for (const step of steps) {
    await wire.exec(step);
  }
  await root.ok(change);
  const outcome = (await wire.exec('INSERT INTO log VALUES (1); COMMIT')).at(-2)!;
  assert.match(outcome, /E 40001|C COMMIT/);
  return outcome === 'E 40001';
}

const UPDATE = 'UPDATE t SET n = 5 WHERE id = 1';
const DELETE = 'DELETE FROM t WHERE id = 1';
const INSERT = "INSERT INTO t VALUES (3, 'c', 0)";
const UNRELATED = "INSERT INTO t VALUES (99, 'z', 0)";

for (const [statement, change, scans] of [
  ['SELECT 1 / n FROM t WHERE id = 1', UPDATE, false],
  ['SELECT 1 / sum(n) FROM t', UPDATE, true],
  ['UPDATE t SET n = n - 1 WHERE id = 1', UPDATE, false],
  ['UPDATE t SET n = n - 1 WHERE n = 0', DELETE, true],
  ['INSERT INTO log SELECT 1 / n FROM t WHERE id = 1', UPDATE, false],
  ['INSERT INTO t VALUES (1)', DELETE, false],
  ["INSERT INTO t VALUES (4, 'a')", DELETE, false],
  ['INSERT INTO t VALUES (3)', INSERT, false],
  ["INSERT INTO t VALUES (4, 'c')", INSERT, false],
  ['UPDATE t SET id = 3 WHERE id = 1', INSERT, false],
  ["UPDATE t SET name = 'a' WHERE id = 2", DELETE, false],
  ['INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1', UPDATE, false],
  ["INSERT INTO t VALUES (4, 'a') ON CONFLICT (name) DO UPDATE SET n = t.n + 1", UPDATE, false],
  ['INSERT INTO child VALUES (2, 3)', INSERT, false],
  ['INSERT INTO child VALUES (2, 1)', DELETE, false],
  ['DELETE FROM t WHERE id = 2', 'DELETE FROM child WHERE id = 1', false],
  [DELETE, 'INSERT INTO child VALUES (2, 1)', false],
] as const) {
  test(`a rollback keeps the reads of ${statement}`, async () => {
    const call = `SELECT attempt($$${statement}$$)`;
    for (const steps of [['SAVEPOINT s', statement, 'ROLLBACK TO s'], [call], [`${call} + 1`]]) {
      assert.equal(await conflicts(steps, change), true, steps[0]);
      assert.equal(await conflicts(steps, UNRELATED), scans, steps[0]);
    }
  });
}

test('a rollback keeps the reads of DDL', async () => {
  await assert.rejects(wire.rows('ALTER TABLE t ADD CHECK (id <> 1)'), /23514 check constraint "t_id_check"/);
  for (const [ddl, change] of [
    ['ALTER TABLE t ADD CHECK (id <> 1)', DELETE],
    ['ALTER TABLE t ADD CHECK (id <> 3)', INSERT],
    ['ALTER TABLE t ALTER n TYPE INT USING 1 / (id - 1)', DELETE],
    ['CREATE UNIQUE INDEX ON t (n)', DELETE],
    ['ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES t', DELETE],
  ]) {
    const steps = ['SAVEPOINT s', ddl, 'ROLLBACK TO s'];
    assert.equal(await conflicts(steps, change), true, ddl);
    assert.equal(await conflicts(steps, 'INSERT INTO log VALUES (0)'), false, ddl);
  }
});

test('a rollback keeps the reads of DDL on an empty table and on a USER table', async () => {
  await root.all('CREATE TABLE vacant (n INT); CREATE USER TABLE mine (n INT)');
  const steps = (table: string) => ['SAVEPOINT s', `ALTER TABLE ${table} ADD CHECK (n > 0)`, 'ROLLBACK TO s'];
  assert.equal(await conflicts(steps('vacant'), 'INSERT INTO vacant VALUES (0)'), true);

  const run = (all: string[]) =>
    wire.rows(`ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE; ${all.join(';')}; INSERT INTO log VALUES (1); COMMIT`);
  await assert.rejects(run(steps('mine')), /0A000 .* over all users/);
  await run([...steps('mine').slice(0, 2), 'SAVEPOINT later', 'ROLLBACK TO later']);
});

test('an insert that changes nothing depends only on the existing row', async () => {
  for (const action of ['(id) DO NOTHING', '(name) DO NOTHING', '(id) DO UPDATE SET n = 1 WHERE t.n > 0']) {
    const steps = [`INSERT INTO t VALUES (1, 'a') ON CONFLICT ${action}`];
    assert.equal(await conflicts(steps, DELETE), true, action);
    assert.equal(await conflicts(steps, UNRELATED), false, action);
  }
});

test("a user's concurrent writes to one row all succeed over HTTP", async () => {
  const statements = [
    'UPDATE t SET n = n + 1 WHERE id = 1',
    'UPDATE t SET n = (SELECT max(n) + 1 FROM t) WHERE id = 1',
    'INSERT INTO t (id, n) SELECT 1, n + 1 FROM t WHERE id = 1 ON CONFLICT (id) DO UPDATE SET n = excluded.n',
    'WITH u AS (UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n) SELECT n FROM u',
  ];
  await Promise.all(
    Array.from({ length: 16 }, async (_, client) => {
      for (let i = 0; i < 10; i++) {
        await alice.ok(statements[client % statements.length]);
      }
    }),
  );
  assert.equal(await root.value('SELECT n FROM t WHERE id = 1'), 160);
});

test('a long scan does not restart because of rows that it would not match', async () => {
  await root.all('CREATE SEQUENCE attempts; INSERT INTO t (id, n) SELECT g, 0 FROM generate_series(3, 10000) g');
  let isDone = false;
  const traffic = (async () => {
    while (!isDone) {
      await root.ok('UPDATE t SET n = n + 1 WHERE id = 1');
    }
  })();
  try {
    const scan = "UPDATE t SET n = nextval('attempts') WHERE md5(id::text) = md5('10000') RETURNING n";
    assert.equal(await root.value(scan), 1);
  } finally {
    isDone = true;
    await traffic;
  }
});
