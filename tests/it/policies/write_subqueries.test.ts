// Tests subqueries on a table with a membership policy, in each clause of a write to another table or to the same one.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Server } from '../lib/server.js';
import { PASSWORD, Wire } from '../lib/wire.js';

let server: Server;
let ann: Wire;
before(async () => {
  server = await Server.start();
  await server.createUser('ann');
  await server.root().all(`
    CREATE TABLE members (who TEXT, room INT, PRIMARY KEY (who, room));
    CREATE POLICY own ON members USING (who = current_user);
    CREATE TABLE messages (id INT PRIMARY KEY, room INT);
    CREATE INDEX ON messages (room, id);
    CREATE POLICY see ON messages USING (room IN (SELECT room FROM members WHERE who = current_user));
    CREATE USER TABLE private_marks (room INT PRIMARY KEY, n INT);
    CREATE TABLE shared_marks (room INT PRIMARY KEY, n INT);
    CREATE POLICY open ON shared_marks USING (TRUE);
    INSERT INTO members VALUES ('ann', 1), ('ann', 2);
    INSERT INTO messages SELECT g, 1 + g % 3 FROM generate_series(1, 30) g`);
  ann = await Wire.connect(server, { user: 'ann', password: PASSWORD });
});
after(() => {
  ann.close();
  return server.stop();
});

const count = '(SELECT count(*) FROM messages m WHERE m.room = k.room AND m.id > 0)';
for (const table of ['private_marks', 'shared_marks']) {
  const insert = `INSERT INTO ${table} AS k VALUES (1, 0), (2, 0), (3, 0)`;
  for (const sql of [
    `${insert} RETURNING ${count}`,
    `${insert}; UPDATE ${table} k SET n = 1 RETURNING ${count}`,
    `${insert}; DELETE FROM ${table} k RETURNING ${count}`,
    `${insert}; ${insert} ON CONFLICT (room) DO UPDATE SET n = ${count} RETURNING n`,
    `${insert}; ${insert} ON CONFLICT (room) DO UPDATE SET n = 10 WHERE ${count} > 0; SELECT n FROM ${table}`,
  ]) {
    test(sql, async () => {
      assert.deepEqual((await ann.rows(`BEGIN; ${sql}; ROLLBACK`)).flat().sort(), ['0', '10', '10']);
    });
  }
}

test('RETURNING sees the memberships that the statement deletes', async () => {
  assert.deepEqual(await ann.rows(`BEGIN; DELETE FROM members k RETURNING ${count}; ROLLBACK`), [['10'], ['10']]);
});

test('policies do not see the changes of a WITH item', async () => {
  const join = "WITH i AS (INSERT INTO members VALUES ('ann', 3) RETURNING room)";
  await assert.rejects(ann.rows(`${join} INSERT INTO messages SELECT 99, room FROM i`), /42501/);
  const leave = 'WITH d AS (DELETE FROM members) DELETE FROM messages WHERE id = 1 RETURNING id';
  assert.deepEqual(await ann.rows(`BEGIN; ${leave}; ROLLBACK`), [['1']]);
});

test('a source query that calls a function has its own policy state, also after a WITH item', async () => {
  await server.root().ok(`CREATE FUNCTION mark(r INT) RETURNS INT LANGUAGE plpgsql AS $$
    BEGIN INSERT INTO shared_marks VALUES (r, 0); RETURN r; END $$`);
  const insert = (offset: number) => `WITH i AS (INSERT INTO members VALUES ('ann', 3))
    INSERT INTO messages SELECT 100 + room, mark(room + ${offset}) FROM members RETURNING room`;
  assert.deepEqual(await ann.rows(`BEGIN; ${insert(0)}; ROLLBACK`), [['1'], ['2']]);
  await assert.rejects(ann.rows(insert(1)), /42501/);
});
