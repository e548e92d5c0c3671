// Tests the statements of functions and triggers together with policies, locks and memory limits.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { isSanitized, Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Wire } from '../lib/wire.js';

let server: Server;
let root: Client, eve: Client;

before(async () => {
  server = await Server.start();
  root = server.root();
  eve = await server.createUser('eve');
  await server.createUser('postgres', 'dba');
});
after(() => server.stop());

const state = async (sql: string, client = root) => (await client.sql(sql)).error?.sqlstate;

for (const kind of ['shared', 'user']) {
  const singleGroup = kind === 'user' ? 'wide transaction' : undefined;
  test(`the policies of a ${kind} table still see a row that a function has updated`, { singleGroup }, async () => {
    const isListed = `EXISTS (SELECT FROM ${kind}_list l WHERE l.id = current_user)`;
    const using = kind === 'user' ? 'AS RESTRICTIVE FOR INSERT WITH CHECK' : 'USING';
    await root.all(`CREATE SHARED TABLE ${kind}_list (id TEXT PRIMARY KEY, n INT);
      INSERT INTO ${kind}_list VALUES ('eve', 0);
      CREATE FUNCTION ${kind}_seen() RETURNS INT LANGUAGE sql SECURITY DEFINER
        AS 'UPDATE ${kind}_list SET n = n + 1 WHERE TRUE RETURNING 1';
      GRANT EXECUTE ON FUNCTION ${kind}_seen TO authenticated;
      CREATE FUNCTION ${kind}_see() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM ${kind}_seen(); RETURN NEW; END';
      CREATE ${kind} TABLE ${kind}_denied (id INT PRIMARY KEY); INSERT INTO ${kind}_denied VALUES (1);
      CREATE POLICY p ON ${kind}_denied ${using} (NOT ${isListed});
      CREATE ${kind} TABLE ${kind}_allowed (id INT); CREATE POLICY p ON ${kind}_allowed ${using} (${isListed});
      CREATE TRIGGER see BEFORE INSERT ON ${kind}_allowed FOR EACH ROW EXECUTE FUNCTION ${kind}_see()`);
    for (const rest of ['+ 1)', ') ON CONFLICT (id) DO UPDATE SET id = 1 RETURNING id']) {
      await eve.fail(`INSERT INTO ${kind}_denied VALUES (${kind}_seen() ${rest}`, undefined, /polic/);
    }
    await eve.ok(`INSERT INTO ${kind}_allowed VALUES (1), (2)`);
  });
}

test('after a trigger has locked a row, it reads what earlier holders committed', async () => {
  await root.all(`CREATE TABLE room (id INT PRIMARY KEY); INSERT INTO room VALUES (1);
    CREATE TABLE bookings (work BIGINT, n BIGINT);
    CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      PERFORM 1 FROM room WHERE id = 1 FOR UPDATE; NEW.n := (SELECT count(*) FROM bookings); RETURN NEW; END $$;
    CREATE TRIGGER book BEFORE INSERT ON bookings FOR EACH ROW EXECUTE FUNCTION book()`);
  const [slow, fast] = await Promise.all([1, 2].map(() => Wire.connect(server, { user: 'postgres' })));
  const insert = "INSERT INTO bookings SELECT count(*) FROM generate_series(1, 100000) g WHERE md5(g::text) > ''";
  for (const sql of [insert, `BEGIN; ${insert}; COMMIT`]) {
    let isDone = false;
    const running = slow.rows(sql).finally(() => {
      isDone = true;
    });
    for (let i = 0; i < 5 && !isDone; i++) await fast.rows('INSERT INTO bookings VALUES (0)');
    await running;
  }
  assert.equal(await fast.value('SELECT count(*) - count(DISTINCT n) FROM bookings'), '0');
  [slow, fast].forEach((wire) => wire.close());
});

test('nested statements do not multiply the memory of a large transaction', { list: 'test-long' }, async () => {
  await root.all(`CREATE USER TABLE heap (s TEXT); CREATE USER TABLE one (n INT);
    CREATE FUNCTION descend(x INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN
      IF x = 0 THEN RETURN 0; END IF; RETURN (SELECT descend(x - 1) FROM one); END $$`);
  const fill = "INSERT INTO one VALUES (1); INSERT INTO heap SELECT repeat('x', 300000) FROM generate_series(1, 100)";
  const peakMiB = () => Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${server.pid}/status`, 'utf8'))![1]) / 1024;
  const earlier = peakMiB();
  await eve.all(`BEGIN; ${fill}; SELECT descend(60) FROM one; COMMIT`);
  assert.ok(peakMiB() - earlier < (isSanitized ? 1500 : 400), 'a copy for each level would take 1,800 MB');
});

test('a function is rejected where it would miss writes, or write for rows that are not needed', async () => {
  await root.all(`CREATE TABLE t (id INT); INSERT INTO t VALUES (1), (2), (3); CREATE TABLE log (n INT);
    CREATE FUNCTION total() RETURNS BIGINT LANGUAGE sql AS 'SELECT sum(id) FROM t';
    CREATE FUNCTION logged(a INT) RETURNS INT LANGUAGE sql AS 'INSERT INTO log VALUES (a) RETURNING n'`);
  for (const sql of [
    'DELETE FROM t WHERE total() > 3',
    'SELECT id FROM t UNION ALL SELECT logged(5) LIMIT 1',
    'SELECT * FROM (SELECT id, logged(id) FROM t) q WHERE id = 2',
    'WITH q AS (SELECT logged(id) FROM t) SELECT * FROM q LIMIT 1',
  ]) {
    assert.equal(await state(sql), '0A000', sql);
  }
});
