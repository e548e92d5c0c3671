// Tests that a search in a serializable transaction conflicts with the changes in its range, and with no others.
//
// Options: { singleGroup: 'routing' }
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Server } from '../lib/server.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let root: Client, alice: Client, admin: Wire, member: Wire;

before(async () => {
  server = await Server.start();
  root = server.root();
  alice = await server.createUser('alice');
  await server.createUser('admin', 'dba');
  admin = await Wire.connect(server, { user: 'admin' });
  member = await Wire.connect(server, { user: 'alice' });
  await root.all(`CREATE TABLE m (id INT PRIMARY KEY, room INT, n INT); CREATE INDEX ON m (room, id);
    CREATE TABLE members (who TEXT, room INT, PRIMARY KEY (who, room));
    CREATE TABLE keyless (id INT, room INT, n INT); CREATE TABLE log (n INT);
    CREATE POLICY own ON members USING (who = CURRENT_USER());
    CREATE POLICY rooms ON m USING (room IN (SELECT room FROM members WHERE who = CURRENT_USER()));
    CREATE POLICY everyone ON log USING (true);
    CREATE FUNCTION total(r INT) RETURNS INT LANGUAGE plpgsql AS $$ DECLARE s INT; BEGIN
      SELECT sum(n) INTO s FROM m WHERE room = r; RETURN s; END $$`);
});
after(() => {
  admin.close();
  member.close();
  return server.stop();
});

/** Gives room r the rows 10r to 10r + 4, and makes alice a member of room 1. */
const reset = () =>
  admin.rows(`DELETE FROM m; DELETE FROM members; DELETE FROM keyless; INSERT INTO members VALUES ('alice', 1);
    INSERT INTO m SELECT g, g / 10, 0 FROM generate_series(10, 29) g WHERE g % 10 < 5;
    INSERT INTO keyless SELECT id, room, n FROM m`);

/** Checks which of the concurrent changes make a transaction fail that has run `search`, and has written. */
async function check(wire: Wire, search: string, related: string[], unrelated: string[], archived = false) {
  for (const change of [...related, unrelated.join(';')]) {
    await reset();
    if (archived) {
      await flush(root, 'default.m');
    }
    await wire.rows(`BEGIN ISOLATION LEVEL SERIALIZABLE; ${search}; INSERT INTO log VALUES (1)`);
    await root.all(change);
    assert.equal((await wire.exec('COMMIT')).at(-2), related.includes(change) ? 'E 40001' : 'C COMMIT', change);
  }
}

const changesOf = (room: number, table = 'm') => [
  `INSERT INTO ${table} VALUES (${room}9, ${room}, 0)`,
  `DELETE FROM ${table} WHERE id = ${room}0`,
  `UPDATE ${table} SET room = 7 WHERE id = ${room}1; UPDATE ${table} SET room = 8 WHERE id = ${room}1`,
  `UPDATE ${table} SET room = ${room}, n = 1 WHERE id = 24`,
];

for (const search of [
  'SELECT count(*) FROM m WHERE room = 1',
  'SELECT (SELECT sum(n) FROM m WHERE m.room = members.room) FROM members',
  "SELECT id FROM members JOIN m USING (room) WHERE who = 'alice'",
  'SELECT total(1) + 1',
  'DELETE FROM m WHERE room IN (1, 3) AND n + 0 = 5',
  'UPDATE m SET n = 1 WHERE room IN (SELECT room FROM members) AND n + 0 = 5',
  'INSERT INTO log VALUES (0) RETURNING (SELECT max(n) FROM m WHERE room = 1)',
]) {
  test(`${search} depends on one room`, async () => {
    await check(admin, search, changesOf(1), changesOf(2));
    await check(member, search, changesOf(1), changesOf(2));
  });
}

test('a row can leave the range from an archive, or without a primary key', async () => {
  await check(admin, 'SELECT n FROM m WHERE room = 1', changesOf(1).slice(1, 3), changesOf(2), true);
  await check(admin, 'SELECT n FROM keyless WHERE room = 1', changesOf(1, 'keyless'), changesOf(2, 'keyless'));
});

test('bounds and LIMIT narrow the range', async () => {
  const related = ['INSERT INTO m VALUES (15, 1)', 'DELETE FROM m WHERE id = 13', 'UPDATE m SET id = 1 WHERE id = 14'];
  for (const clause of ['id BETWEEN 13 AND 16', 'room = 1 ORDER BY id DESC LIMIT 2']) {
    await check(admin, `SELECT n FROM m WHERE ${clause}`, related, ['DELETE FROM m WHERE id IN (12, 20)']);
  }
});

test("a scan under a membership policy depends on the caller's rooms and memberships", async () => {
  const related = [...changesOf(1), "INSERT INTO members VALUES ('alice', 2)"];
  for (const search of ['SELECT sum(n) FROM m', 'DELETE FROM m WHERE n + 0 = 5']) {
    await check(member, search, related, [...changesOf(2), "INSERT INTO members VALUES ('bob', 1)"]);
  }
});

test('a conflict does not reveal whether a hidden value satisfies a condition', async () => {
  const hidden = ['INSERT INTO m VALUES (29, 2, 5)', 'INSERT INTO m VALUES (25, 2, 0)'];
  for (const clause of ['n = 5', 'id > 27']) {
    await check(member, `SELECT n FROM m WHERE room = 2 AND ${clause}`, hidden, ['INSERT INTO m VALUES (39, 3, 5)']);
  }
});

test('a conflict does not confirm a guess for a column without an index', async () => {
  await root.all(`CREATE TABLE invitations (who TEXT, code INT);
    CREATE POLICY own ON invitations USING (who = CURRENT_USER() OR code < 0)`);
  const hidden = [1, 3].map((code) => `INSERT INTO invitations VALUES ('bob', ${code})`);
  for (const guess of ['IN (1, 2)', "= ANY ('{1,2}'::int[])", 'IN (SELECT generate_series(1, 2))']) {
    await check(member, `SELECT * FROM invitations WHERE code ${guess}`, hidden, changesOf(2));
  }
});

test("a user's slow writes finish while other rows keep changing", async () => {
  await reset();
  await root.ok('INSERT INTO m SELECT g, 1, 0 FROM generate_series(100, 6000) g');
  const slow = "md5(repeat(m.id::text, 200)) = md5(repeat('6000', 200))";
  for (const [statement, busy] of [
    [`UPDATE m SET n = n + 1 WHERE ${slow}`, 10],
    [`UPDATE m SET n = n + 1 FROM members x WHERE x.room = m.room AND ${slow}`, 20],
    [`UPDATE m SET n = n + (SELECT count(*) FROM m WHERE room = 1 AND ${slow}) WHERE id = 6000`, 20],
  ] as const) {
    let isDone = false;
    const traffic = (async () => {
      while (!isDone) {
        await root.ok(`UPDATE m SET n = n + 1 WHERE id = ${busy}`);
      }
    })();
    try {
      await alice.ok(statement);
    } finally {
      isDone = true;
      await traffic;
    }
  }
  assert.equal(await root.value('SELECT n FROM m WHERE id = 6000'), 3);
});
