// Tests the statements that start on an event loop or a writer thread, and move to the query pool if they are costly.
//
// Options: { list: 'test-long' }
import assert from 'node:assert/strict';
import { after, before, beforeEach } from 'node:test';
import { flush } from '../lib/cold.js';
import { eventually } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { query, Wire } from '../lib/wire.js';
import { assertInPool, workOf } from '../lib/work.js';

let server: Server;
let db: Wire;
const connect = () => Wire.connect(server, { user: 'admin' });
const setTrigger = (body: string) =>
  db.rows(`CREATE OR REPLACE FUNCTION on_message() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    UPDATE rooms SET n = n + 1 WHERE id = NEW.room; ${body} RETURN NULL; END $$`);
const SEND = 'INSERT INTO messages (room) VALUES (1) RETURNING id';

before(async () => {
  server = await Server.start({ config: { 'execution.writers': 8, 'storage.resident_bytes': 0 } });
  await server.createUser('admin', 'dba');
  db = await connect();
  await db.rows(`CREATE TABLE many AS SELECT i AS id, 0 AS n FROM generate_series(1, 3000) i;
    CREATE USER TABLE notes (id SERIAL PRIMARY KEY)`);
});
beforeEach(async () => {
  await setTrigger('');
  await db.rows(`DROP TABLE IF EXISTS messages, rooms;
    CREATE TABLE rooms (id INT PRIMARY KEY, n INT);
    CREATE TABLE messages (id SERIAL PRIMARY KEY, room INT REFERENCES rooms);
    CREATE TRIGGER on_message AFTER INSERT ON messages FOR EACH ROW EXECUTE FUNCTION on_message();
    INSERT INTO rooms VALUES (1, 0)`);
});
after(() => server.stop());

for (const [name, wrap] of [
  ['in a transaction', (sql: string) => `BEGIN; ${sql}; COMMIT`],
  ['without a transaction', (sql: string) => sql],
] as const) {
  const singleGroup = name === 'without a transaction' ? 'earlier test' : undefined;
  test(`concurrent short triggers on one row do not need the query pool, ${name}`, { singleGroup }, async () => {
    const wires = await Promise.all(Array.from({ length: 8 }, connect));
    const { threads, sharedSteps } = await workOf(server, () =>
      Promise.all(
        wires.map(async (wire) => {
          for (let i = 0; i < 40; i++) await wire.rows(wrap(SEND));
        }),
      ),
    );
    assert.equal(await db.value('SELECT n FROM rooms'), '320');
    assert.ok(threads.query < sharedSteps / 4, JSON.stringify(threads));
    wires.forEach((wire) => wire.close());
  });

  for (const [reason, body] of [
    ['many rows', 'UPDATE many SET n = n + 1;'],
    ['many rows, under a handler', 'BEGIN UPDATE many SET n = n + 1; EXCEPTION WHEN OTHERS THEN RAISE $e$no$e$; END;'],
    ['a slow expression', "PERFORM md5(repeat('x', 5000000 + NEW.id));"],
    ['another partition', 'INSERT INTO notes DEFAULT VALUES;'],
    ['an archived row', ''],
  ]) {
    const inherited = reason === 'an archived row' ? 'earlier test' : singleGroup;
    const needs = reason === 'another partition' ? 'wide transaction' : inherited;
    test(`a trigger that needs ${reason} takes effect once and leaves no gap in the ids, ${name}`, {
      singleGroup: needs,
    }, async () => {
      await setTrigger(body!);
      if (!body) await flush(server.root(), 'public.rooms');
      for (let i = 0; i < 2; i++) await db.rows(wrap(SEND));
      assert.deepEqual(await db.rows('SELECT id FROM messages ORDER BY id'), [['1'], ['2']]);
      assert.equal(await db.value('SELECT n FROM rooms'), '2');
    });
  }

  test(`expensive statements do their work in the query pool, ${name}`, {
    singleGroup: 'earlier test',
  }, async () => {
    await db.rows(`CREATE OR REPLACE FUNCTION spread() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.n < 12 THEN UPDATE rooms SET n = NEW.n + 1 WHERE id = 1; UPDATE rooms SET n = NEW.n + 1 WHERE id = 1; END IF;
        RETURN NULL; END $$;
      CREATE TRIGGER spread AFTER UPDATE ON rooms FOR EACH ROW EXECUTE FUNCTION spread()`);
    for (const sql of [
      'UPDATE rooms SET n = 0 WHERE id = 1',
      "DELETE FROM many WHERE md5(repeat('x', 20000 + id)) = ''",
      'INSERT INTO rooms SELECT 2, count(*) FROM many a, many b WHERE a.id + b.id * a.id = 7',
    ]) {
      await assertInPool(server, () => db.rows(wrap(sql)));
    }
  });
}

test('a failing trigger on a writer thread rolls back only its own statement', {
  singleGroup: 'earlier test',
}, async () => {
  await setTrigger("IF NEW.id % 2 = 0 THEN RAISE 'even'; END IF;");
  await Promise.all(Array.from({ length: 40 }, () => server.root().sql(SEND)));
  const [[n, count, even]] = await db.rows(
    'SELECT (SELECT n FROM rooms), count(*), count(*) FILTER (WHERE id % 2 = 0) FROM messages',
  );
  assert.deepEqual([n, even], [count, '0']);
  assert.notEqual(count, '0');
});

test('transactions that span writer threads share their syncs', { singleGroup: 'earlier test' }, async () => {
  const syncs = async () => {
    const response = await fetch(`${server.url}/metrics`, {
      headers: { authorization: `Bearer ${server.root().token}` },
    });
    const counts = [...(await response.text()).matchAll(/commit_commands_count\S* (\d+)/g)];
    return counts.reduce((sum, [, n]) => sum + Number(n), 0);
  };
  const wires = await Promise.all(
    Array.from({ length: 24 }, async (_, i) => {
      await server.createUser(`s${i}`, 'service');
      return Wire.connect(server, { user: `s${i}` });
    }),
  );

  // A busy machine can interrupt the event loops between two requests, so a round may have to be repeated.
  const used: number[] = [];
  while (Math.min(...used) > wires.length / 3) {
    assert.ok(used.length < 20, `syncs per round: ${used}`);
    for (const [i, wire] of wires.entries()) {
      await wire.rows(
        `BEGIN; INSERT INTO notes DEFAULT VALUES; INSERT INTO rooms VALUES (${used.length * 100 + i + 2})`,
      );
    }
    const before = await syncs();
    await server.pause(); // so that the requests arrive together
    wires.forEach((wire) => wire.send(query('COMMIT')));
    process.kill(server.pid, 'SIGCONT');
    await Promise.all(wires.map((wire) => wire.until()));
    used.push((await syncs()) - before);
  }
  assert.ok(Math.min(...used) > 0);
  assert.equal(await db.value('SELECT count(*) FROM rooms'), `${1 + used.length * wires.length}`);
});

test('an abandoned attempt leaves no settings behind', { singleGroup: 'earlier test' }, async () => {
  const next = "set_config('app.n', (current_setting('app.n')::int + 1)::text, true)::int";
  await db.rows(`BEGIN; INSERT INTO rooms SELECT i, 0 FROM generate_series(2, 100) i; SET LOCAL app.n = 0;
    UPDATE rooms SET n = ${next} + 0 * length(md5(repeat('x', 30000 + id))); COMMIT`);
  assert.deepEqual(await db.rows('SELECT min(n), max(n) FROM rooms'), [['1', '100']]);
});

test('ids that are given back do not collide with those of other clients', {
  singleGroup: 'earlier test',
}, async () => {
  await setTrigger("PERFORM md5(repeat('x', NEW.id % 2 * 1500000));");
  await db.rows('INSERT INTO rooms SELECT i, 0 FROM generate_series(2, 6) i');
  await Promise.all(
    Array.from({ length: 6 }, async (_, room) => {
      const wire = await connect();
      for (let i = 0; i < 15; i++) await wire.rows(`BEGIN; INSERT INTO messages (room) VALUES (${room + 1}); COMMIT`);
      wire.close();
    }),
  );
  assert.equal(await db.value('SELECT count(DISTINCT id) FROM messages'), '90');
});

test('validation evaluates a costly index expression only in the query pool', {
  singleGroup: 'earlier test',
}, async () => {
  await db.rows(`CREATE TABLE pages (id INT PRIMARY KEY); INSERT INTO pages VALUES (0);
    CREATE UNIQUE INDEX ON pages (md5(repeat('x', 900000 + id)))`);
  const other = await connect();
  for (const [i, last] of ['SELECT id FROM pages WHERE id = 0; COMMIT', 'COMMIT'].entries()) {
    await db.rows('BEGIN; SELECT id FROM pages WHERE id = 0 FOR KEY SHARE');
    await other.rows(`INSERT INTO pages SELECT ${i * 100} + i FROM generate_series(1, 30) i`);
    await assertInPool(server, () => db.rows(last));
  }
});

test('a statement that waits for a row does not block the ids of the transaction that holds it', {
  singleGroup: 'earlier test',
}, async () => {
  await db.rows(`BEGIN; ${SEND}`);
  const second = (await connect()).rows(`BEGIN; ${SEND}; COMMIT`);
  const waiting = "SELECT count(*) FROM system.queries WHERE state = 'waiting'";
  await eventually(async () => assert.equal(await server.root().value(waiting), '1'));
  await db.rows(`${SEND}; COMMIT`);
  await second;
  assert.equal(await db.value('SELECT n FROM rooms'), '3');
});
